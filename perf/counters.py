"""Counts the system calls and io_uring operations of running processes, with `perf stat` on the kernel's tracepoints.

All threads count, including those that start later. Tracing slows every system call, so a counted run has no CPU time.

- An io_uring_enter is one system call, however many operations it submits.
- An operation counts once, at its submission, whether it then runs inline or in a kernel worker. A multishot operation
  also counts once.
- A write is a positional write, by system call or on a ring; Millstream and the floor write their logs in no other way.
  write(2) and writev(2) mostly signal an eventfd, so they are counted apart. A write to a socket through a ring's WRITE
  or WRITEV would count as a write, and a store into a mapped file does not count.
"""

import shutil
import signal
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from types import TracebackType
from typing import Self

from nodes import Failed

# IORING_OP_WRITEV, WRITE_FIXED, WRITE and WRITEV_FIXED.
RING_WRITES = " || ".join(f"opcode == {opcode}" for opcode in (2, 5, 23, 61))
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


class Counters:
    """Counts between `enable` and `disable`."""

    def __init__(self, pids: Iterable[int]) -> None:
        command = ["perf", "stat", "--field-separator=,", "--delay=-1", "--control=fd:0,1", *EVENT_OPTIONS,
                   "--pid", ",".join(map(str, pids))]
        pipe = subprocess.PIPE
        self.perf = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)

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
            raise Failed(f"perf stat has ended:\n{self.perf.stderr.read()}")

    def finish(self) -> dict[str, int]:
        self.perf.send_signal(signal.SIGINT)
        output = self.perf.stderr.read()
        # A line for each event, in their order, begins with its count, unit and name.
        values = [line.split(",")[0] for line in output.splitlines() if line.count(",") >= 2]
        if len(values) != len(EVENTS) or not all(map(str.isdigit, values)):
            raise Failed(f"perf stat did not count every event:\n{output}")
        counts = dict.fromkeys((name for name, _, _ in EVENTS), 0)
        for (name, _, _), value in zip(EVENTS, values, strict=True):
            counts[name] += int(value)
        return counts
