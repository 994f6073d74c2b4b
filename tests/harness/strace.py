"""Records the system calls of a running process."""

import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .checks import Failed, Missing, require, wait

# The name, the arguments and the result.
Call = tuple[str, str, int]


@contextmanager
def traced(pid: int, names: str) -> Iterator[list[Call]]:
    """Traces these calls in all threads while the block runs. The list is filled when it ends."""
    require("strace")
    calls: list[Call] = []
    with tempfile.NamedTemporaryFile("r", errors="replace", prefix="millstream-strace-") as trace:
        command = ["strace", "-f", "-y", "-s", "0", "-e", f"trace={names}", "-o", trace.name, "-p", str(pid)]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as strace:
            try:
                wait_until_attached(strace, pid)
                yield calls
            finally:
                strace.send_signal(signal.SIGINT)
                strace.communicate()
        calls += parse(trace.read())


def wait_until_attached(strace: subprocess.Popen[str], pid: int) -> None:
    def is_traced(thread: Path) -> bool:
        with suppress(FileNotFoundError, ProcessLookupError):
            status = (thread / "status").read_text()
            # A worker of io_uring makes no system calls, and strace may be unable to attach to it.
            return status.startswith("Name:\tiou-") or f"TracerPid:\t{strace.pid}\n" in status
        return True

    def is_attached() -> bool:
        if strace.poll() is not None:
            raise Missing(f"strace cannot attach: {strace.communicate()[1].strip()}")
        return all(map(is_traced, Path(f"/proc/{pid}/task").iterdir()))

    try:
        wait("strace attaches", is_attached, 20, 0.02)
    except Failed as error:
        raise Missing(error) from None


def parse(trace: str) -> Iterator[Call]:
    """Joins the two lines of a call that another thread's call has interrupted."""
    unfinished = {}
    for line in trace.splitlines():
        thread, _, text = map(str.strip, line.partition(" "))
        if text.endswith("<unfinished ...>"):
            unfinished[thread] = text.removesuffix("<unfinished ...>")
            continue
        if resumed := re.match(r"<\.\.\. \w+ resumed>(.*)", text):
            text = unfinished.pop(thread, "") + resumed[1]
        if call := re.match(r"(\w+)\((.*)\)\s+= (-?\d+|\?)", text):
            yield call[1], call[2], -1 if call[3] == "?" else int(call[3])
