#!/usr/bin/env python3
"""A broker whose system calls are filtered, as in many a container, serves old records without waiting for them.

Three filters (seccomp) in turn: one that does not know cachestat(2), which kernels before 6.5 lack; one that
refuses it and mincore(2), too; and one that has some calls of close(2) fail, as a file system in user space may.
Records that are on the disk only are fetched and compared with what was produced. The broker must have noticed
that they are, and have left the reading to its workers: where nothing tells what is in memory, of all of them.

    tests/proofs/refused_calls [MiB]
"""

import errno
import os
import re
import struct
import subprocess
import sys
import urllib.request

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
from broker import Broker, Failed, Missing, Wire, batch_of, prove

# x86-64 and aarch64 number them alike from 424 on; the others differ.
CACHESTAT = 451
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
    with Broker(["num.shards=1", "millstream.metrics.listener=127.0.0.1:0"], filter_=program(refusals)) as broker:
        if words not in broker.said():
            raise Failed(f"the start does not say {words!r}: {broker.said()}")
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
    if broker.process.returncode != 0:
        raise Failed(f"it does not stop cleanly: {broker.process.returncode}")
    if share < share_min:
        raise Failed(f"{words}: workers have read {share:.1%} of the records, the shards waited for the others")
    return share


def forget(broker):
    """Drops the records from the page cache."""
    kind = subprocess.run(["stat", "-f", "-c", "%T", broker.data], capture_output=True, text=True, check=True).stdout
    if kind.strip() == "tmpfs":
        raise Missing(f"{broker.data} is in memory: nothing there is ever on a disk only")
    path = os.path.join(broker.data, "old-0", "0" * 20 + ".log")
    file = os.open(path, os.O_RDONLY)
    os.fsync(file)
    os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
    os.close(file)


def by_workers(broker):
    """Bytes that were read to be sent, or went through a pipe: workers do both."""
    address = re.search(r"http://127\.0\.0\.1:\d+/metrics", broker.said()).group(0)
    with urllib.request.urlopen(address, timeout=10) as page:
        text = page.read().decode()
    return sum(float(it) for it in re.findall(r"^millstream_(?:read|spliced)_bytes_total\{.*\} (\S+)$", text, re.M))


# -- seccomp(2)

LOAD, EQUAL, AT_LEAST, RETURN = 0x20, 0x15, 0x35, 0x06
ALLOW, ERROR = 0x7FFF0000, 0x00050000
NUMBER, FIRST_ARGUMENT = 0, 16


def program(refusals):
    """A filter: each of (call, from which first argument on or None, errno) fails, everything else goes through."""
    lines = []
    for call, first, error in refusals:
        rest = [(RETURN, 0, 0, ERROR | error)]
        if first is not None:
            rest = [(LOAD, 0, 0, FIRST_ARGUMENT), (AT_LEAST, 0, len(rest), first), *rest]
        # A jump that is not taken goes on, one that is skips what is left of this call.
        lines += [(LOAD, 0, 0, NUMBER), (EQUAL, 0, len(rest), call), *rest]
    lines.append((RETURN, 0, 0, ALLOW))
    return b"".join(struct.pack("=HBBI", *line) for line in lines)


prove("refused_calls", proof)
