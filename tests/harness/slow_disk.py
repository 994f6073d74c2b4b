"""An ext4 file system on a device that takes a set time for each write of file data, with many writes in flight.

    with slow_disk(path, 2048) as set_delay:
        set_delay(0.1)

A sync of dirty data and a direct write each take one delay, by system call or on an io_uring, and concurrent ones
overlap. Buffered writes, reads and the file system's own journal take none. It needs root and /dev/fuse.

The device is a loop device with direct I/O, which submits its requests asynchronously, on a single FUSE file that this
module serves in another process. A whole file system in FUSE would lock a file against writes while it is synced.
"""

import errno
import mmap
import os
import re
import select
import stat
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .checks import Failed
from .network import run, unmount_when_released
from .paths import ROOT

BLOCK_BYTES = 4096
WRITE_BYTES_MAX = 1 << 20
# Of linux/fuse.h, version 7.31.
GETATTR, OPEN, READ, WRITE, SETXATTR, INIT = 3, 14, 15, 16, 21, 26
WITHOUT_REPLY = FORGET, INTERRUPT, BATCH_FORGET = 2, 36, 42
ASYNC_DIO, MAX_PAGES, FOPEN_DIRECT_IO = 1 << 15, 1 << 22, 1
IN_HEADER, OUT_HEADER, TRANSFER = struct.Struct("=4xIQ24x"), struct.Struct("=IiQ"), struct.Struct("=8xQI20x")
# In seconds. Setting any extended attribute of the FUSE file sets it.
DELAY = struct.Struct("=d")


@contextmanager
def slow_disk(path: Path, megabytes: int) -> Iterator[Callable[[float], None]]:
    """Mounts a new disk without a delay, and yields the function that sets one, in seconds."""
    image, served = path.with_name(f"{path.name}.disk"), path.with_name(f"{path.name}.fuse")
    path.mkdir(parents=True)
    served.touch()
    # All metadata lies before the first free block, or is synced through the journal, which also lies there.
    run("mkfs.ext4", "-q", "-b", str(BLOCK_BYTES), "-J", "size=32", "-E", "packed_meta_blocks=1,lazy_itable_init=0",
        str(image), f"{megabytes}M")
    layout = subprocess.run(["dumpe2fs", image], check=True, capture_output=True, text=True).stdout
    data_start = int(re.search(r"^  Free blocks: (\d+)", layout, re.M)[1]) * BLOCK_BYTES
    with ExitStack() as cleanup:
        with open("/dev/fuse", "r+b", buffering=0) as fuse:
            options = f"fd=0,rootmode={stat.S_IFREG:o},user_id=0,group_id=0"
            subprocess.run(["mount", "-ic", "-t", "fuse", "-o", options, "slow-disk", served], stdin=fuse, check=True)
            cleanup.callback(run, "umount", "--lazy", "--no-canonicalize", str(served))
            # As the last process of a namespace with the disk, a killed server would wait for itself to unmount it.
            command = ["unshare", "--mount", sys.executable, "-m", __name__, image, str(data_start)]
            server = cleanup.enter_context(subprocess.Popen(command, stdin=fuse, cwd=ROOT, start_new_session=True))
            cleanup.callback(server.kill)
        device = subprocess.check_output(["losetup", "--find", "--show", "--direct-io=on", served], text=True).strip()
        try:
            run("mount", "-o", "data=writeback", device, str(path))
        finally:
            # It takes effect when the device is unmounted.
            run("losetup", "--detach", device)
        cleanup.callback(unmount_when_released, path)
        (path / "lost+found").rmdir()

        def set_delay(seconds: float) -> None:
            os.setxattr(served, "user.delay", DELAY.pack(seconds))

        cleanup.callback(set_delay, 0)
        yield set_delay


def prove(path: Path, delay: float) -> None:
    """Fails unless a new disk at that path behaves as this module says, on this kernel."""
    with slow_disk(path, 256) as set_delay, ThreadPoolExecutor(4) as pool, ExitStack() as files:
        def create(name: str, flags: int) -> int:
            file = os.open(path / name, os.O_WRONLY | os.O_CREAT | flags)
            files.callback(os.close, file)
            return file

        def expect(delays: int, what: str, action: Callable[[], object]) -> None:
            # A busy machine may delay an attempt.
            for _ in range(5):
                began = time.monotonic()
                action()
                if delays <= (took := (time.monotonic() - began) / delay) < delays + 0.5:
                    return
            raise Failed(f"the slow disk takes {took:.2f} delays instead of {delays} for {what}")

        def write_directly(number: int) -> None:
            time.sleep(number * delay / 20)
            os.pwrite(direct, block, number * BLOCK_BYTES)

        def append_during_sync() -> None:
            os.write(buffered, block)
            pool.submit(os.fdatasync, buffered)
            time.sleep(delay / 10)
            os.write(buffered, block)

        block = mmap.mmap(-1, BLOCK_BYTES)
        buffered, direct = create("buffered", 0), create("direct", os.O_DIRECT | os.O_DSYNC)
        os.writev(direct, [block] * 4)
        set_delay(delay)
        expect(1, "a synced append", lambda: (os.write(buffered, block), os.fdatasync(buffered)))
        expect(1, "four direct writes at once", lambda: list(pool.map(write_directly, range(4))))
        expect(0, "an append during a sync", append_during_sync)
        pool.shutdown()


def serve(fuse: int, image: int, data_start: int) -> None:
    """Serves the image as the root of a FUSE mount, and holds back the replies to writes from `data_start` on."""
    request = memoryview(bytearray(WRITE_BYTES_MAX + BLOCK_BYTES))
    held: deque[tuple[float, bytes]] = deque()
    delay = 0.0
    while True:
        while held and held[0][0] <= time.monotonic():
            os.write(fuse, held.popleft()[1])
        if not select.select([fuse], [], [], max(0, held[0][0] - time.monotonic()) if held else None)[0]:
            continue
        body = request[IN_HEADER.size:os.readv(fuse, [request])]
        opcode, unique = IN_HEADER.unpack_from(request)
        error, reply, due = 0, b"", None
        if opcode == WRITE:
            position, _ = TRANSFER.unpack_from(body)
            due = time.monotonic() + delay if position >= data_start else None
            reply = struct.pack("=I4x", os.pwrite(image, body[TRANSFER.size:], position))
        elif opcode == READ:
            position, size = TRANSFER.unpack_from(body)
            reply = os.pread(image, size, position)
        elif opcode == INIT:
            in_flight_max = 4096
            reply = struct.pack("=II4xIHHI4xH34x", 7, 31, ASYNC_DIO | MAX_PAGES, in_flight_max, in_flight_max,
                                WRITE_BYTES_MAX, WRITE_BYTES_MAX // mmap.PAGESIZE)
        elif opcode == GETATTR:
            valid_seconds, inode, links = 86400, 1, 1
            size = os.fstat(image).st_size
            reply = struct.pack("=Q8xQQ44xII20x", valid_seconds, inode, size, stat.S_IFREG | 0o600, links)
        elif opcode == OPEN:
            reply = struct.pack("=8xI4x", FOPEN_DIRECT_IO)
        elif opcode == SETXATTR:
            [delay] = DELAY.unpack(body[-DELAY.size:])
        elif opcode in WITHOUT_REPLY:
            continue
        else:
            error = -errno.ENOSYS
        reply = OUT_HEADER.pack(OUT_HEADER.size + len(reply), error, unique) + reply
        if due:
            held.append((due, reply))
        else:
            os.write(fuse, reply)


if __name__ == "__main__":
    serve(sys.stdin.fileno(), os.open(sys.argv[1], os.O_RDWR), int(sys.argv[2]))
