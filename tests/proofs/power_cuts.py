"""With flush.messages=1, no acknowledged record is lost when a real file system loses its power under load.

The log directory is on a loop device. A cut shuts its file system down without flushing data or its log, so the next
mount finds only what had reached the device. The broker then starts with another number of shards, every third time
after `millstream log replay`. At the end the journals are deleted after a cut, which must lose records.

A second topic has no flush.messages and is always staged. It may lose the end of each log, but must serve the rest as
it was acknowledged, and all that an earlier start found. Some cut must leave records that only a staging journal has.

It needs root, and runs in a mount namespace of its own.

    tests/proofs/power_cuts [CUTS] [ext4|xfs]
"""

import json
import random
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness import MILLSTREAM, Broker, Failed, Missing, prove, require
from tests.harness.namespaces import unshare
from tests.harness.network import shut_down, unmount_when_released
from tests.harness.records import batch_of, split_batches
from tests.harness.wire import Wire

TOPIC = "durable"
PARTITIONS = 24
STAGED_TOPIC, STAGED_PARTITIONS = "staged", 8
PRODUCERS = 4
# The broker sets a batch's offset and leader epoch, which lie before this byte.
UNCHANGED_FROM = 16


class Machine:
    """A disk, and the batches that brokers on it have acknowledged."""

    def __init__(self, directory: Path) -> None:
        self.image, self.mount_point = directory / "image", directory / "disk"
        self.data = self.mount_point / "data"
        self.acknowledged: list[tuple[int, int, bytes]] = []
        # Of the staged topic: each batch by partition and offset, and where the logs ended at the last start.
        self.staged: list[dict[int, bytes]] = [{} for _ in range(STAGED_PARTITIONS)]
        self.staged_ends = [0] * STAGED_PARTITIONS
        self.cuts_with_staged_records = 0
        # The last one bypasses the journal.
        self.batches = [batch_of(200 + 7 * seed, seed) for seed in range(400)] + [batch_of(150_000)]

    def mount(self) -> None:
        run("mount", "-o", "loop", self.image, self.mount_point)

    def start(self, shards: int) -> Broker:
        return Broker([f"log.dirs={self.data}", f"num.shards={shards}", "millstream.journal.bytes=1048576",
                       "millstream.staging.bytes=1048576", "millstream.staging.min.writes.per.second=0",
                       "log.flush.offset.checkpoint.interval.ms=200"])

    def produce(self, port: int) -> None:
        wire = Wire(port)
        try:
            while True:
                batches = {partition: random.choice(self.batches) for partition in random.sample(range(PARTITIONS), 6)}
                for partition, offset in wire.produce(TOPIC, batches, acks=-1).items():
                    self.acknowledged.append((partition, offset, batches[partition]))
                batches = {it: random.choice(self.batches) for it in random.sample(range(STAGED_PARTITIONS), 2)}
                for partition, offset in wire.produce(STAGED_TOPIC, batches).items():
                    self.staged[partition][offset] = batches[partition][UNCHANGED_FROM:]
        finally:
            wire.close()

    def cut_power_under_load(self, broker: Broker) -> None:
        target = len(self.acknowledged) + random.randint(500, 4000)
        with ThreadPoolExecutor(PRODUCERS) as pool:
            producers = [pool.submit(self.produce, broker.port) for _ in range(PRODUCERS)]
            try:
                while len(self.acknowledged) < target:
                    for producer in producers:
                        if producer.done():
                            raise Failed(f"before the cut: {producer.exception()}: {broker.log[-2000:]}")
                    time.sleep(0.002)
                if random.random() < 0.5:
                    # Stands for the kernel's writeback, without which no staging journal reaches the disk.
                    run("sync", "--file-system", self.mount_point)
                shut_down(self.mount_point)
            finally:
                broker.kill()
        unmount_when_released(self.mount_point)
        self.mount()
        segments = [max(it.glob("*.log"), default=None) for it in self.data.glob(f"{STAGED_TOPIC}-*")]
        if segments := [it for it in segments if it]:
            command = [MILLSTREAM, "log", "verify", "--shallow", "--json", *segments]
            report = subprocess.run(command, capture_output=True, check=False).stdout
            self.cuts_with_staged_records += json.loads(report)["staged_bytes"] > 0

    def lost(self, broker: Broker) -> list[tuple[int, int]]:
        """The partition and offset of each acknowledged batch that the broker does not serve."""
        served = [read(broker, TOPIC, partition) for partition in range(PARTITIONS)]
        return [(partition, offset) for partition, offset, batch in self.acknowledged
                if served[partition].get(offset) != batch[UNCHANGED_FROM:]]

    def check_staged_topic(self, broker: Broker) -> None:
        sent = {batch[UNCHANGED_FROM:] for batch in self.batches}
        for partition, known in enumerate(self.staged):
            served, name = read(broker, STAGED_TOPIC, partition), f"{STAGED_TOPIC}-{partition}"
            if list(served) != list(range(len(served))) or len(served) < self.staged_ends[partition]:
                raise Failed(f"{name} has a gap, or ends before {self.staged_ends[partition]}: {broker.log[-3000:]}")
            for offset, batch in served.items():
                if batch not in sent or batch != known.get(offset, batch):
                    raise Failed(f"{name} has another batch at offset {offset}: {broker.log[-3000:]}")
            self.staged[partition], self.staged_ends[partition] = served, len(served)

    def journals(self) -> list[Path]:
        return list(self.data.glob("millstream.journal.*"))


def read(broker: Broker, topic: str, partition: int) -> dict[int, bytes]:
    """The unchanged part of each batch, by offset."""
    wire, served, offset = Wire(broker.port), {}, -1
    while records := wire.fetch(topic, {partition: offset + 1}, 8 << 20, wait_ms=0)[partition]:
        for offset, batch in split_batches(records):
            served[offset] = bytes(batch[UNCHANGED_FROM:])
    wire.close()
    return served


def run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Failed(f"{command}: {done.stderr.strip()}")


def cut_repeatedly(machine: Machine, cuts: int) -> str:
    with machine.start(1) as broker:
        Wire(broker.port).create_topic(TOPIC, PARTITIONS, [("flush.messages", "1"), ("segment.bytes", "1048576")])
        Wire(broker.port).create_topic(STAGED_TOPIC, STAGED_PARTITIONS, [("segment.bytes", "1048576")])
        machine.cut_power_under_load(broker)
    cut = replayed = 0
    while cut < cuts or not replayed:
        cut, replayed = cut + 1, machine.cuts_with_staged_records
        if cut > cuts + 20:
            raise Failed("no cut leaves staged records")
        if cut % 3 == 0:
            run(MILLSTREAM, "log", "replay", machine.data)
            if machine.journals() or any(machine.data.glob("millstream.staging.*")):
                raise Failed("`log replay` has left a journal")
        with machine.start(1 + cut % 4) as broker:
            if lost := machine.lost(broker):
                raise Failed(f"cut {cut} has lost {len(lost)} batches, first {lost[0]}: {broker.log[-3000:]}")
            machine.check_staged_topic(broker)
            verified = len(machine.acknowledged)
            machine.cut_power_under_load(broker)
    # A cut just after a checkpoint may find every segment synced.
    for _ in range(5):
        for journal in machine.journals():
            journal.unlink()
        with machine.start(1) as broker:
            if lost := machine.lost(broker):
                return (f"{cut} cuts lost none of {verified} batches, and {replayed} left staged records; "
                        f"one without a replay lost {len(lost)}")
            machine.cut_power_under_load(broker)
    raise Failed("nothing is lost even without the journal, so the cuts prove nothing")


def proof(cuts: str = "50", file_system: str = "ext4") -> str:
    require("unshare")
    require(f"mkfs.{file_system}")
    if not unshare("--mount"):
        raise Missing("a mount namespace needs root")
    with tempfile.TemporaryDirectory(prefix="millstream-power-cuts-") as directory:
        machine = Machine(Path(directory))
        machine.mount_point.mkdir()
        with machine.image.open("wb") as image:
            image.truncate((512 + 24 * int(cuts)) << 20)
        run(f"mkfs.{file_system}", "-q", machine.image)
        try:
            machine.mount()
        except Failed as why:
            raise Missing(f"no loop device can be mounted: {why}") from why
        try:
            return f"{file_system}: {cut_repeatedly(machine, int(cuts))}"
        finally:
            subprocess.run(["umount", "--lazy", machine.mount_point], capture_output=True, check=False)


if __name__ == "__main__":
    prove("power_cuts", lambda: proof(*sys.argv[1:]))
