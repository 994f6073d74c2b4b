"""Counts the system calls and io_uring operations of running processes, with Linux perf on the kernel's tracepoints.

All threads count, including those that start later. Tracing slows every system call, so a counted run has no CPU time.

- An io_uring_enter is one system call, however many operations it submits.
- An operation counts once, at its submission, whether it then runs inline or in a kernel worker. A multishot operation
  also counts once.
- A write is a positional write, by system call or on a ring; Millstream and the floor write their logs in no other way.
  write(2) and writev(2) mostly signal an eventfd, so they are counted apart. A write to a socket through a ring's WRITE
  or WRITEV would count as a write, and a store into a mapped file does not count.
- Written bytes are the results of those writes, buffered or direct, with their padding. /proc/PID/io cannot tell them:
  its wchar leaves out the ring, and its write_bytes charges whole folios.
"""

import re
import shutil
import signal
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Self

from tests.harness import Failed

# IORING_OP_WRITEV, WRITE_FIXED, WRITE and WRITEV_FIXED.
RING_WRITES = " || ".join(f"opcode == {opcode}" for opcode in (2, 5, 23, 61))
# When a trace ends.
WRITES_IN_FLIGHT_MAX = 32
ATTACH_ATTEMPTS = 5
# The count that a tracepoint adds to, the tracepoint, and its filter.
EVENTS = (
    ("system_calls", "raw_syscalls:sys_enter", ""),
    ("ring_operations", "io_uring:io_uring_submit_req", ""),
    ("writes", "io_uring:io_uring_submit_req", RING_WRITES),
    ("writes", "syscalls:sys_enter_pwrite64", ""),
    ("writes", "syscalls:sys_enter_pwritev", ""),
    ("writes", "syscalls:sys_enter_pwritev2", ""),
    ("stream_writes", "syscalls:sys_enter_write", ""),
    ("stream_writes", "syscalls:sys_enter_writev", ""),
)
EVENT_OPTIONS = [word for _, event, test in EVENTS for word in ["-e", event] + ["--filter", test] * bool(test)]


def why_unavailable() -> str | None:
    if not shutil.which("perf"):
        return "Linux perf is not installed"
    done = subprocess.run(["perf", "stat", *EVENT_OPTIONS, "true"], capture_output=True)
    return "`perf stat` cannot read the kernel's tracepoints, which usually needs root" if done.returncode else None


class Perf:
    """A command of Linux perf, which counts between `enable` and `disable`."""

    def __init__(self, pids: Iterable[int], *arguments: str) -> None:
        command = ["perf", *arguments, "--delay=-1", "--control=fd:0,1", "--pid", ",".join(map(str, pids))]
        pipe = subprocess.PIPE
        # It fails if a thread ends while it attaches, as the workers of a ring do at any time.
        for remaining in reversed(range(ATTACH_ATTEMPTS)):
            self.perf = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
            try:
                self.control("ping")
                break
            except Failed:
                self.perf.wait()
                if not remaining:
                    raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self.perf.kill()
        self.perf.wait()

    def enable(self) -> None:
        self.control("enable")

    def disable(self) -> None:
        self.control("disable")

    def control(self, command: str) -> None:
        with suppress(BrokenPipeError):
            print(command, file=self.perf.stdin, flush=True)
        if "ack" not in self.perf.stdout.readline():
            raise Failed(f"perf has ended:\n{self.perf.stderr.read()}")

    def stop(self) -> str:
        self.perf.send_signal(signal.SIGINT)
        return self.perf.stderr.read()


class Counters(Perf):
    def __init__(self, pids: Iterable[int]) -> None:
        super().__init__(pids, "stat", "--field-separator=,", *EVENT_OPTIONS)

    def finish(self) -> dict[str, int]:
        output = self.stop()
        # A line for each event, in their order, begins with its count, unit and name.
        values = [line.split(",")[0] for line in output.splitlines() if line.count(",") >= 2]
        if len(values) != len(EVENTS) or not all(map(str.isdigit, values)):
            raise Failed(f"perf stat did not count every event:\n{output}")
        counts = dict.fromkeys((name for name, _, _ in EVENTS), 0)
        for (name, _, _), value in zip(EVENTS, values, strict=True):
            counts[name] += int(value)
        return counts


class WrittenBytes(Perf):
    """Adds up the results of all writes, from a trace that it keeps in a file."""

    def __init__(self, pids: Iterable[int], trace: Path) -> None:
        self.trace = trace
        events = ["-e", "io_uring:io_uring_submit_req", "--filter", RING_WRITES, "-e", "io_uring:io_uring_complete"]
        for call in "pwrite64", "pwritev", "pwritev2":
            events += ["-e", f"syscalls:sys_exit_{call}", "--filter", "ret > 0"]
        super().__init__(pids, "record", "--no-buildid", "--no-bpf-event", "-m", "16M", f"--output={trace}", *events)

    def finish(self) -> int:
        output = self.stop()
        command = ["perf", "script", f"--input={self.trace}", "--fields=event,trace", "--show-lost-events"]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode or "PERF_RECORD_LOST" in done.stdout:
            raise Failed(f"perf record did not trace every write:\n{output}{done.stderr}")
        # A completion has no opcode. It is matched with its submission by their ring, request and user data.
        total, in_flight = 0, set()
        for line in done.stdout.splitlines():
            event, fields = line.split(maxsplit=1)
            request = tuple(fields.split(", ")[:3])
            if event.startswith("syscalls:"):
                total += int(fields, 16)
            elif "submit" in event:
                in_flight.add(request)
            elif request in in_flight:
                in_flight.remove(request)
                total += max(0, int(re.search(r"result (-?\d+)", fields)[1]))
        if len(in_flight) > WRITES_IN_FLIGHT_MAX:
            raise Failed(f"the trace has no completion for {len(in_flight)} writes")
        return total
