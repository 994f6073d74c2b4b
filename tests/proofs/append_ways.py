"""With log.append.mode=auto, a shard appends by itself exactly where io_uring would need a worker thread.

The broker runs on ext4, on XFS, and on XFS with lazytime, while strace watches its writes. Where appends stay on the
ring, the broker must go on answering while the file system is frozen.

It needs root, and runs in a mount namespace of its own.

    tests/proofs/append_ways
"""

import os
import tempfile
from pathlib import Path

from tests.harness import Broker, Failed, Missing, prove, require, wait
from tests.harness.namespaces import unshare
from tests.harness.network import Disk
from tests.harness.records import batch_of
from tests.harness.strace import traced
from tests.harness.wire import API_VERSIONS, PRODUCE, Wire, frame, produce_body, produced

MOUNTS = [("ext4", "defaults"), ("xfs", "defaults"), ("xfs", "lazytime")]
TOPIC = "orders"
BATCH = batch_of(64 << 10)
APPENDS = 20
# From this version of Linux on, XFS with lazytime takes writes that must not wait.
LAZY_KERNEL = 7


def count_inline_appends(broker: Broker, wire: Wire, appends: int) -> int:
    with traced(broker.pid, "pwritev") as calls:
        for _ in range(appends):
            wire.produce(TOPIC, {0: BATCH})
    return sum(f"/{TOPIC}-0/" in arguments for _, arguments, _ in calls)


def answer_while_frozen(broker: Broker, wire: Wire, disk: Disk) -> None:
    other = Wire(broker.port)
    disk.freeze()
    try:
        wire.send(frame(PRODUCE, 7, wire.correlation, produce_body(TOPIC, {0: BATCH})))
        wait("the broker notices the stall", lambda: "is stalled" in broker.log)
        other.ask(API_VERSIONS, 0, b"")
    finally:
        disk.thaw()
    produced(TOPIC, wire.answer())


def check(disk: Disk) -> str:
    suits_ring = "lazytime" in disk.mount_options and int(os.uname().release.split(".")[0]) >= LAZY_KERNEL
    with Broker([f"log.dirs={disk.path}/data", "num.shards=1", "millstream.io.backend=io_uring"]) as broker:
        wire = Wire(broker.port)
        wire.create_topic(TOPIC, 1)
        if not suits_ring:
            # Slow writes or many dirty pages send appends to the ring for a while, which must not fill the disk.
            wait(f"{disk.file_system} gets inline appends", lambda: count_inline_appends(broker, wire, 1) > 0)
            return "inline"
        if inline := count_inline_appends(broker, wire, APPENDS):
            raise Failed(f"{inline} appends were inline, although {disk.file_system} takes them on the ring")
        answer_while_frozen(broker, wire, disk)
        return "on the ring"


def proof() -> str:
    require("mkfs.xfs")
    if not unshare("--mount"):
        raise Missing("a mount namespace needs root")
    verdicts = []
    for file_system, options in MOUNTS:
        with tempfile.TemporaryDirectory(prefix="millstream-append-ways-") as directory:
            disk = Disk(Path(directory) / "disk", 400, file_system, options)
            try:
                verdicts.append(f"{file_system} ({options}): {check(disk)}")
            finally:
                disk.unmount()
    return ", ".join(verdicts)


if __name__ == "__main__":
    prove("append_ways", proof)
