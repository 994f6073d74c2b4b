"""Record bytes of 16 KiB and more leave the broker without passing through user space.

What a client received over TCP, as its kernel counts it, less what sendfile and splice put into sockets,
as strace saw it, is the bytes that the broker itself sent: at most 300 per partition of a response. Every
byte received is compared with what was produced.

    tests/proofs/zero_copy [partitions]
"""

import sys

from tests.harness import Broker, Failed, prove
from tests.harness.records import batch_of
from tests.harness.strace import traced
from tests.harness.wire import API_VERSIONS, Wire

OVERHEAD_BYTES_MAX = 300
SIZES = [16 << 10, 64 << 10, 256 << 10, 1 << 20]
BATCHES = 4


def proof():
    partitions = int(sys.argv[1]) if len(sys.argv) > 1 else 6
    verdicts = []
    for shards in (1, 2):
        with Broker([f"num.shards={shards}"]) as broker:
            wire = Wire(broker.port)
            for size in SIZES:
                verdicts.append(f"{measure(broker, wire, partitions, size):.0f}")
            wire.close()
    sizes = "/".join(f"{size >> 10}K" for size in SIZES)
    return f"bytes per partition not sent by sendfile, slices of {sizes} on 1 and 2 shards: {' '.join(verdicts)}"


def measure(broker, wire, partitions, size):
    topic = f"zero-{size}"
    wire.create_topic(topic, partitions)
    batches = {partition: batch_of(size, partition) for partition in range(partitions)}
    for _ in range(BATCHES):
        wire.produce(topic, batches)
    # One batch of each partition at a time, then all of each at once.
    rounds = [(offset, 1) for offset in range(BATCHES)] + [(0, BATCHES)]
    with traced(broker.pid, "sendfile,splice") as calls:
        before = wire.bytes_received()
        responses = 0
        for offset, count in rounds:
            # All partitions have all their data: one response brings all of it.
            records = wire.fetch(topic, dict.fromkeys(batches, offset), size * count)
            responses += 1
            for partition, batch in batches.items():
                check(records.get(partition, b""), batch, offset, count, f"{topic}-{partition}")
        received = wire.bytes_received() - before
        # The shard responds only after strace has seen its last sendfile return.
        wire.ask(API_VERSIONS, 0, b"")
    by_kernel = sum(max(result, 0) for name, arguments, result in calls if to_socket(name, arguments))
    moved = sum(size * count * partitions for _, count in rounds)
    if by_kernel > moved:
        raise Failed(f"sendfile sent {by_kernel} bytes of {moved}")
    overhead = (received - by_kernel) / (responses * partitions)
    if overhead > OVERHEAD_BYTES_MAX:
        raise Failed(
            f"slices of {size} bytes: {received} bytes came, sendfile and splice sent {by_kernel}: "
            f"{overhead:.0f} bytes per partition went another way"
        )
    return overhead


def to_socket(name, arguments):
    if name == "sendfile":
        return True
    # splice(in, offset, out, ...): into a pipe is half of the way.
    target = arguments.split(", ")[2]
    return "socket:" in target or "TCP" in target


def check(records, batch, offset, count, where):
    if len(records) != len(batch) * count:
        raise Failed(f"{where} at {offset}: {len(records)} bytes instead of {len(batch) * count}")
    for at in range(count):
        got = records[at * len(batch) : (at + 1) * len(batch)]
        # The broker sets the base offset and the leader epoch, which lie outside the CRC.
        if got[16:] != batch[16:] or int.from_bytes(got[:8], "big") != offset + at:
            raise Failed(f"{where} at {offset + at}: not what was produced")


if __name__ == "__main__":
    prove("zero_copy", proof)
