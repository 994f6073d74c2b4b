"""A broker whose system calls are filtered, as in many a container, serves old records without waiting for them.

Three filters (seccomp) in turn: one that does not know cachestat(2), which kernels before 6.5 lack; one that
refuses it and mincore(2), too; and one that has some calls of close(2) fail, as a file system in user space may.
Records that are on the disk only are fetched and compared with what was produced. The broker must have noticed
that they are, and have left the reading to its workers: where nothing tells what is in memory, of all of them.

    tests/proofs/refused_calls [MiB]
"""

import errno
import os
import subprocess
import sys

from tests.harness import Broker, Failed, Missing, prove
from tests.harness.metrics import samples
from tests.harness.records import batch_of
from tests.harness.seccomp import CACHESTAT, refuse
from tests.harness.wire import Wire

CALLS = {"x86_64": {"mincore": 27, "close": 3}, "aarch64": {"mincore": 232, "close": 57}}
BATCH_BYTES = 256 << 10


def proof():
    mebibytes = int(sys.argv[1]) if len(sys.argv) > 1 else 16
    calls = CALLS.get(os.uname().machine)
    if calls is None:
        raise Missing(f"the numbers of the calls on {os.uname().machine} are not known here")
    filters = [
        ("mincore tells", [(CACHESTAT, None, errno.ENOSYS)], 0.01),
        ("neither cachestat nor mincore", [(CACHESTAT, None, errno.EPERM), (calls["mincore"], None, errno.EPERM)], 1),
        # Of descriptors from 40 on: sockets and files that came late.
        ("the broker is ready", [(calls["close"], 40, errno.ENOTCONN)], 0.01),
    ]
    shares = [run(mebibytes, *each) for each in filters]
    return f"{mebibytes} MiB from the disk three times, workers read {', '.join(f'{it:.0%}' for it in shares)} of it"


def run(mebibytes, words, refusals, share_min):
    overrides = ["num.shards=1", "millstream.metrics.listener=127.0.0.1:0"]
    with Broker(overrides, prepare=lambda: refuse(refusals)) as broker:
        if words not in broker.log:
            raise Failed(f"the start does not say {words!r}: {broker.log}")
        wire = Wire(broker.port)
        wire.create_topic("old", 1)
        batches = [batch_of(BATCH_BYTES, seed) for seed in range(4)]
        count = (mebibytes << 20) // BATCH_BYTES
        for at in range(count):
            wire.produce("old", {0: batches[at % 4]})
        forget(broker)
        offset = 0
        while offset < count:
            records = wire.fetch("old", {0: offset}, 1 << 20)[0]
            for at in range(0, len(records), BATCH_BYTES):
                if records[at + 16 : at + BATCH_BYTES] != batches[offset % 4][16:]:
                    raise Failed(f"at {offset}: not what was produced")
                offset += 1
        share = by_workers(broker) / (count * BATCH_BYTES)
        # New connections, whose ends are closed.
        for _ in range(60):
            other = Wire(broker.port)
            other.fetch("old", {0: count - 1}, BATCH_BYTES)
            other.close()
        broker.check_alive()
        wire.close()
        broker.stop()
    if share < share_min:
        raise Failed(f"{words}: workers have read {share:.1%} of the records, the shards waited for the others")
    return share


def forget(broker):
    """Drops the records from the page cache."""
    data = broker.log_dirs[0]
    kind = subprocess.run(["stat", "-f", "-c", "%T", data], capture_output=True, text=True, check=True).stdout
    if kind.strip() == "tmpfs":
        raise Missing(f"{data} is in memory: nothing there is ever on a disk only")
    path = os.path.join(data, "old-0", "0" * 20 + ".log")
    file = os.open(path, os.O_RDONLY)
    os.fsync(file)
    os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
    os.close(file)


def by_workers(broker):
    """Bytes that were read to be sent, or went through a pipe: workers do both."""
    return sum(samples(broker.metrics_address, "millstream_(?:read|spliced)_bytes_total"))


if __name__ == "__main__":
    prove("refused_calls", proof)
