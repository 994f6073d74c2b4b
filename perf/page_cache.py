"""What the benchmarks do to the machine's memory and page cache."""

import mmap
import os
import re
import tempfile
import time
from pathlib import Path

BALLAST_STEP_BYTES = 64 << 20
READ_BYTES = 1 << 20


def proc_bytes(file: str, key: str) -> int:
    """A size from a file below /proc that counts in KiB."""
    return int(re.findall(rf"{key}:\s*(\d+)", Path("/proc", file).read_text())[0]) << 10


def evict(files: list[Path]) -> None:
    """Drops files from the page cache."""
    for path in files:
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def read_cold(files: list[Path], seconds: float) -> int:
    """Reads files to their ends or until the time is over, and returns the bytes. The calling thread keeps only the CPU
    time that is left from then on."""
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    buffer, total, deadline = bytearray(READ_BYTES), 0, time.monotonic() + seconds
    for path in files:
        with path.open("rb", buffering=0) as file:
            while time.monotonic() < deadline and (count := file.readinto(buffer)):
                total += count
    return total


def touch_memory(directory: Path, size: int) -> None:
    """Fills and frees page cache: a virtual machine returns idle memory to its host, and its next use is slow."""
    block = bytes(1 << 20)
    with tempfile.TemporaryFile(dir=directory) as file:
        for _ in range(size // len(block)):
            file.write(block)


class Ballast:
    """Memory that is held from run to run, so that the page cache stays full."""

    def __init__(self) -> None:
        self.steps: list[mmap.mmap] = []

    def leave(self, wanted: float) -> None:
        """Holds all available memory but so many bytes."""
        available = proc_bytes("meminfo", "MemAvailable")
        count = max(0, len(self.steps) + int((available - wanted) // BALLAST_STEP_BYTES))
        del self.steps[count:]
        flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_POPULATE
        self.steps += [mmap.mmap(-1, BALLAST_STEP_BYTES, flags) for _ in range(count - len(self.steps))]
