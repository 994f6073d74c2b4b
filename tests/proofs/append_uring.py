"""With log.append.mode=uring, no thread of the broker writes to a .log file by a system call of its own.

A topic grows under produce, several segments long, while strace watches every call that could write. The
same run with log.append.mode=inline must show such writes, or the witness is blind. Staging is off, because
the broker's disk threads write staged records to their segments.

    tests/proofs/append_uring [MiB]
"""

import re
import sys

from tests.harness import Broker, Failed, prove
from tests.harness.records import batch_of
from tests.harness.strace import traced
from tests.harness.wire import Wire

WRITES = "write,pwrite64,writev,pwritev,pwritev2,sendfile,splice,copy_file_range,vmsplice,tee"
PARTITIONS = 4


def proof():
    mebibytes = int(sys.argv[1]) if len(sys.argv) > 1 else 64
    grown, segments, writes = run("uring", mebibytes)
    if writes:
        raise Failed(f"{len(writes)} writes on .log files, the first: {writes[0]}")
    _, _, seen = run("inline", 4)
    if not seen:
        raise Failed("with log.append.mode=inline no write was seen: the witness is blind")
    return f"{grown} bytes in {segments} segments grew without a write; inline, {len(seen)} writes were seen"


def run(mode, mebibytes):
    with Broker([f"log.append.mode={mode}", "log.segment.bytes=4194304", "millstream.staging.bytes=0"]) as broker:
        wire = Wire(broker.port)
        wire.create_topic("grow", PARTITIONS)
        small, large = batch_of(1000), batch_of(256 << 10)
        sent = 0
        before = sum(segment_sizes(broker))
        with traced(broker.pid, WRITES) as calls:
            while sent < mebibytes << 20:
                for batch in (small, large):
                    wire.produce("grow", dict.fromkeys(range(PARTITIONS), batch))
                    sent += PARTITIONS * len(batch)
        wire.close()
        sizes = segment_sizes(broker)
        grown = sum(sizes) - before
        if grown != sent:
            raise Failed(f"{mode}: {sent} bytes were acknowledged, the files grew by {grown}")
        return grown, len(sizes), [call for call in map(on_log, calls) if call]


def segment_sizes(broker):
    return [path.stat().st_size for path in broker.log_dirs[0].glob("grow-*/*.log")]


def on_log(call):
    name, arguments, result = call
    # The target's name follows its number: sendfile's is the first argument, splice's and
    # copy_file_range's the third; a .log file that is only read from is no write.
    target = arguments.split(", ")[2 if name in ("splice", "copy_file_range") else 0]
    return f"{name}({arguments}) = {result}" if re.search(r"\.log>", target) else None


if __name__ == "__main__":
    prove("append_uring", proof)
