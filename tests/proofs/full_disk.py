"""A disk that is full fails what it has no room for, and no more; with room everything goes on by itself.

A broker has its metadata and one log directory on a small disk of the proof's own, and a second log directory
elsewhere. The small disk fills while logs grow, while a segment rolls, while a log is compacted, and while the
metadata log grows. Each time produces are refused with KAFKA_STORAGE_ERROR and the reason, reads, metadata and
the other directory go on, and when records are deleted or the disk has room again the same broker takes what it
had refused. Retention alone makes room, too. Every acknowledged record is read again at the end, before and after a clean stop.

It needs root, for the disk: ext4 on a loop device, or tmpfs. In a mount namespace of its own, so that nothing
stays behind.

    tests/proofs/full_disk
"""

import errno
import os
import shutil
import struct
import subprocess
import tempfile
import time

from tests.harness import MILLSTREAM, Broker, Failed, Missing, prove, require
from tests.harness.namespaces import unshare
from tests.harness.records import batch_of, split_batches
from tests.harness.wire import INCREMENTAL_ALTER_CONFIGS, METADATA, PRODUCE, Wire, produce_body, string

DELETE_RECORDS = 21
STORAGE_ERROR = 56
TOPIC = 2  # of the resources that have settings
DISK_BYTES = 48 << 20
# Enough for each shard to have some in both directories.
PARTITIONS = 8


def proof():
    require("unshare")
    if not unshare("--mount"):
        raise Missing("mounting a small disk needs root")
    with tempfile.TemporaryDirectory(prefix="millstream-full-disk-") as directory:
        small, kind = mount(directory)
        try:
            replay_on_a_full_disk(small)
            return run(small, os.path.join(directory, "large"), kind)
        finally:
            subprocess.run(["umount", "--lazy", small], stderr=subprocess.DEVNULL, check=False)


def mount(directory):
    """A small disk: its directory, and what it is."""
    small = os.path.join(directory, "small")
    os.mkdir(small)
    image = os.path.join(directory, "image")
    with open(image, "wb") as file:
        file.truncate(DISK_BYTES)
    ways = [
        ("ext4", [["mkfs.ext4", "-q", "-m", "0", image], ["mount", "-o", "loop", image, small]]),
        ("tmpfs", [["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", small]]),
    ]
    why = ""
    for kind, commands in ways:
        for command in commands:
            if shutil.which(command[0]) is None:
                why = f"{command[0]} is not installed"
                break
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode != 0:
                why = done.stderr.strip()
                break
        else:
            return small, kind
    raise Missing(f"no small disk can be mounted: {why}")


def replay_on_a_full_disk(small):
    """Records with flush.messages=1 that a kill has left in the journals reach their segments without free space."""
    data = os.path.join(small, "killed")
    overrides = [f"log.dirs={data}", "num.shards=1", "millstream.staging.min.writes.per.second=0"]
    segment, batch = os.path.join(data, "durable-0", f"{0:020}.log"), batch_of(4000)
    with Broker(overrides) as broker:
        disk, acknowledged = Disk(broker, small), {}
        disk.wire.create_topic("durable", 1, [("flush.messages", "1")])
        while not acknowledged or len(acknowledged) * len(batch) - os.path.getsize(segment) < 3 * len(batch):
            acknowledged[disk.wire.produce("durable", {0: batch})[0]] = batch
            if len(acknowledged) > 2000:
                raise Failed(f"nothing is staged: {broker.log[-2000:]}")
        broker.kill()
    disk.fill()
    replay = subprocess.run([MILLSTREAM, "log", "replay", data], capture_output=True, text=True, check=False)
    if replay.returncode != 0:
        raise Failed(f"the replay fails on a full disk: {replay.stderr}")
    disk.give_room()
    with Broker(overrides) as broker:
        disk.wire, disk.acknowledged = Wire(broker.port), {("durable", 0): acknowledged}
        disk.check("durable", 0)
    shutil.rmtree(data)


def run(small, large, kind):
    data = [os.path.join(small, "data"), large]
    overrides = [
        f"log.dirs={','.join(data)}",
        "num.shards=2",
        "log.retention.check.interval.ms=2000",
        "log.initial.task.delay.ms=2000",
        "log.flush.offset.checkpoint.interval.ms=100",
        "log.flush.start.offset.checkpoint.interval.ms=100",
        "log.cleaner.backoff.ms=100",
    ]
    with Broker(overrides) as broker:
        disk = Disk(broker, small)
        try:
            refused, settings = disk.fill_in_every_way()
        except ConnectionError as error:
            raise Failed(f"{error}: {broker.log[-3000:]}") from error
        disk.check_all()
        acknowledged = sum(map(len, disk.acknowledged.values()))
        broker.check_alive()
        broker.stop(20)
        for directory in data:
            if not os.path.exists(os.path.join(directory, ".kafka_cleanshutdown")):
                raise Failed(f"{directory} is not marked as stopped cleanly: {broker.log[-2000:]}")
    with Broker(overrides) as broker:
        disk.wire = Wire(broker.port)
        disk.check_all()
    return (
        f"{kind} was full {len(refused) + 4} times: {sum(refused)} produces and {settings} settings were refused, "
        f"and the {acknowledged} record sets that were acknowledged and not deleted are there"
    )


class Disk:
    """The broker's small disk, and what it has acknowledged."""

    def __init__(self, broker, small):
        self.broker = broker
        self.small = small
        self.wire = Wire(broker.port)
        self.filler = os.path.join(small, "filler")
        self.number = 0
        # (topic, partition) -> {offset: batch}
        self.acknowledged = {}

    def fill_in_every_way(self):
        """Returns how many produces each filling by records had refused, and how many settings were."""
        for topic, configs in [
            ("grows", [("segment.bytes", "1048576")]),
            ("rolls", [("segment.ms", "300")]),
            (
                "compacts",
                [
                    ("cleanup.policy", "compact"),
                    ("segment.ms", "300"),
                    ("min.cleanable.dirty.ratio", "0.01"),
                    # Longer than it takes to fill the disk.
                    ("min.compaction.lag.ms", "8000"),
                ],
            ),
        ]:
            self.wire.create_topic(topic, PARTITIONS, configs)
        [here, *_], [there, *_] = self.partitions("grows")
        refused = [self.grows(here, there, size) for size in (1_000, 30_000, 300_000)]
        self.rolls()
        self.compacts()
        self.retains()
        settings = self.metadata()
        return refused, settings

    def partitions(self, topic):
        """The partitions of a topic that lie on the small disk, and the others."""
        names = [os.path.join(self.small, "data", f"{topic}-{at}") for at in range(PARTITIONS)]
        is_here = [os.path.isdir(name) for name in names]
        if len(set(is_here)) != 2:
            raise Failed(f"the partitions of {topic} are all in one directory")
        return [[at for at in range(PARTITIONS) if is_here[at] == wanted] for wanted in (True, False)]

    def produce(self, topic, partition, size, acks=1):
        """Produces a batch of that size: None, or the reason why it was refused."""
        self.number += 1
        # Each key once: compaction takes none of them.
        batch = batch_of(size, self.number, str(self.number).encode())
        answer = self.wire.ask(PRODUCE, 8, produce_body(topic, {partition: batch}, acks))
        at = 4 + 2 + len(topic) + 4
        _, error, base, _, _, faults = struct.unpack_from(">ihqqqi", answer, at)
        at += 34
        if error == 0:
            self.acknowledged.setdefault((topic, partition), {})[base] = batch
            return None
        length = struct.unpack_from(">h", answer, at)[0] if faults == 0 else 0
        why = bytes(answer[at + 2 : at + 2 + max(length, 0)]).decode()
        if error != STORAGE_ERROR or "No space left" not in why:
            raise Failed(f"{topic}-{partition} refuses a produce with error {error}, {why!r}")
        return why

    def must_go_on(self, topic, partition, size=2_000):
        """With room a produce is taken, if it is sent again as clients do."""
        deadline = time.monotonic() + 20
        while self.produce(topic, partition, size) is not None:
            self.broker.check_alive()
            if time.monotonic() > deadline:
                raise Failed(f"{topic}-{partition} takes nothing though there is room: {self.broker.log[-3000:]}")
            time.sleep(0.05)

    def fill(self, but=0):
        """Takes all the room that there is, but for so many bytes."""
        with open(self.filler, "ab", buffering=0) as file:
            before, size = -1, 1 << 20
            while file.tell() > before:
                before = file.tell()
                try:
                    while True:
                        file.write(b"\1" * size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                # What was reserved for the worst case comes back when it is written.
                os.fsync(file.fileno())
                size = 4096
            file.truncate(file.tell() - but)

    def give_room(self):
        os.unlink(self.filler)

    def others_go_on(self, there):
        """What needs no room on the small disk."""
        if self.produce("grows", there, 5_000) is not None:
            raise Failed("a log on another disk takes nothing")
        self.wire.ask(METADATA, 4, struct.pack(">i?", -1, False))
        self.broker.check_alive()

    # -- when the disk fills

    def grows(self, here, there, size):
        """Records fill it, and go. Returns how many produces were refused."""
        topic = "grows"
        self.fill(3 << 20)
        refused = 0
        while refused < 20:
            refused += self.produce(topic, here, size) is not None
        self.others_go_on(there)
        self.check(topic, here)
        # The newest stay.
        kept = sorted(self.acknowledged[topic, here])[-2:]
        self.delete_before(topic, here, kept[0])
        self.must_go_on(topic, here, size)
        self.give_room()
        return refused

    def rolls(self):
        """Segments are over, and neither the next ones nor the indexes of these have room."""
        all_here, [there, *_] = self.partitions("rolls")
        for here in all_here:
            self.must_go_on("rolls", here, 200)
        time.sleep(0.35)
        for here in all_here:
            # Files that are written anew leave a block free now and then.
            self.fill()
            if self.produce("rolls", here, 9_000) is None:
                raise Failed("a full disk takes 9,000 bytes")
            self.check("rolls", here)
        self.wait_for("sealing a segment is put off", lambda: self.broker.log)
        self.others_go_on(there)
        self.give_room()
        for here in all_here:
            self.must_go_on("rolls", here)

    def compacts(self):
        """A log is to be compacted, and its copy has no room."""
        [here, *_], [there, *_] = self.partitions("compacts")
        for _ in range(3):
            self.must_go_on("compacts", here, 30_000)
            time.sleep(0.35)
        self.fill()
        self.wait_for("compaction is put off", lambda: self.broker.log)
        self.others_go_on(there)
        self.give_room()
        self.must_go_on("compacts", here)
        checkpoint = os.path.join(self.small, "data", "cleaner-offset-checkpoint")
        self.wait_for(f"compacts {here} ", lambda: os.path.exists(checkpoint) and open(checkpoint).read())

    def retains(self):
        """Records fill it, become too old, and make room for others."""
        self.wire.create_topic("retains", PARTITIONS, [("segment.bytes", "1048576"), ("retention.ms", "3000")])
        [here, *_], _ = self.partitions("retains")
        self.fill(6 << 20)
        while self.produce("retains", here, 100_000) is None:
            pass
        self.must_go_on("retains", here, 100_000)
        # They go on growing old: the other topics say what is kept.
        del self.acknowledged["retains", here]
        self.give_room()

    def wait_for(self, text, source):
        deadline = time.monotonic() + 20
        while text not in (source() or ""):
            self.broker.check_alive()
            if time.monotonic() > deadline:
                raise Failed(f"{text!r} does not come: {self.broker.log[-3000:]}")
            time.sleep(0.02)

    def metadata(self):
        """Settings are changed until the metadata log has used up its reserve. Returns how many were refused."""
        _, [there, *_] = self.partitions("grows")
        refused = 0
        for number in range(1000):
            if number % 50 == 0:
                self.fill()
            # A retention setting may use the reserve, and leading zeros make it large.
            refused += self.configure("grows", "retention.ms", str(10**12 + number).zfill(20_000), may_fail=True) != 0
            if refused and number < 10:
                raise Failed("a full disk refuses changes of settings although the metadata log has a reserve")
            if refused == 3:
                break
        else:
            raise Failed("a full disk takes 1,000 changes of settings")
        self.others_go_on(there)
        self.give_room()
        self.configure("grows", "retention.ms", "-1")
        return refused

    # -- requests

    def delete_before(self, topic, partition, offset):
        body = struct.pack(">i", 1) + string(topic) + struct.pack(">iiqi", 1, partition, offset, 30_000)
        answer = self.wire.ask(DELETE_RECORDS, 1, body)
        _, start, error = struct.unpack_from(">iqh", answer, 4 + 4 + 2 + len(topic) + 4)
        if (start, error) != (offset, 0):
            raise Failed(f"deleting before {offset} of {topic}-{partition} on a full disk: error {error}, start {start}")
        batches = self.acknowledged[topic, partition]
        self.acknowledged[topic, partition] = {at: batch for at, batch in batches.items() if at >= offset}

    def configure(self, topic, name, value, may_fail=False):
        body = struct.pack(">ib", 1, TOPIC) + string(topic) + struct.pack(">i", 1)
        body += string(name) + b"\0" + string(value) + b"\0"
        answer = self.wire.ask(INCREMENTAL_ALTER_CONFIGS, 0, body)
        error = struct.unpack_from(">h", answer, 8)[0]
        if error != 0 and not (may_fail and error == STORAGE_ERROR):
            raise Failed(f"{topic}: {name}={value} is refused with error {error}")
        return error

    # -- what is there

    def check_all(self):
        for topic, partition in self.acknowledged:
            self.check(topic, partition)

    def check(self, topic, partition):
        """Every acknowledged batch is where it was acknowledged, and as it was sent."""
        expected = self.acknowledged[topic, partition]
        offset = min(expected)
        found = {}
        while offset <= max(expected):
            records = self.wire.fetch(topic, {partition: offset}, 4 << 20)[partition]
            if len(records) == 0:
                raise Failed(f"{topic}-{partition} ends at {offset}, and {max(expected)} was acknowledged")
            for base, batch in split_batches(records):
                found[base], offset = batch, base + 1
        for base, batch in expected.items():
            # Base offset and leader epoch lie outside the CRC and are the broker's.
            if found.get(base, b"")[16:] != batch[16:]:
                raise Failed(f"{topic}-{partition} at {base}: not what was acknowledged")


if __name__ == "__main__":
    prove("full_disk", proof)
