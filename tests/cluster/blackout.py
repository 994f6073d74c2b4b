"""blackout [TEST...]: three combined nodes crash together, and two return first. A durable topic loses nothing.

The simulation has the power failures (`blackouts`). These tests add real files that are damaged or replaced meanwhile.
"""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path

from tests.harness import Cluster, Node, start_together, wait

RECORDS = 20
SETTINGS = {
    "min.insync.replicas": "2",
    "broker.session.timeout.ms": "3000",
    "broker.heartbeat.interval.ms": "300",
    "num.shards": "1",
    "millstream.metrics.listener": "",
}


class Blackout(unittest.TestCase):
    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="millstream-blackout.")))
        self.cluster = self.enterContext(Cluster(self.work, 0, ["millstream"] * 3, voters=3, **SETTINGS))
        self.cluster.start()
        self.cluster.wait_until_whole()
        self.survivors, self.produced = self.cluster.brokers[:2], 0
        self.cluster.eventually("topics", "create", "payments", "-p", "1", "-r", "3", "-c", "flush.messages=1")
        self.cluster.wait_until_whole()
        self.produce()

    def produce(self) -> None:
        for _ in range(RECORDS):
            self.cluster.millstream("produce", "payments", given=f"{self.produced}\n")
            self.produced += 1

    def crash(self) -> None:
        for node in self.cluster.brokers:
            node.signal(signal.SIGSTOP)
        for node in self.cluster.brokers:
            node.kill()

    def has_empty_isr(self) -> bool:
        described = json.loads(self.cluster.eventually("topics", "describe", "payments", "--json", "--timeout", "3"))
        [partition] = described["topics"][0]["partitions"]
        return not partition["in_sync"]

    def assert_whole(self) -> None:
        def consumed() -> list[str]:
            return self.cluster.eventually("consume", "payments", "--from-beginning", "--exit").split()

        wait("all records are served", lambda: consumed() == [str(it) for it in range(self.produced)])

    def assert_waits_for_the_third(self) -> None:
        start_together(self.survivors)
        wait("the partition is offline", self.has_empty_isr)
        self.cluster.brokers[2].start()
        self.assert_whole()

    def back_up(self) -> dict[Node, Path]:
        """Copies the running survivors' replicas."""
        copies = {}
        for node in self.survivors:
            [directory] = node.files("payments-0")
            copies[node] = shutil.copytree(directory, self.work / f"backup-{node.number}")
        return copies

    def test_the_third_node_brings_every_record_back(self) -> None:
        self.crash()
        self.assert_waits_for_the_third()
        self.cluster.wait_until_whole()

    def assert_survives(self, *damages: Callable[[Path], None]) -> None:
        """Damages each survivor's journal in its own way."""
        self.crash()
        for node, damage in zip(self.survivors, damages, strict=True):
            [journal] = node.files("millstream.journal.*.[0-9]")
            damage(journal)
        self.assert_waits_for_the_third()

    def test_a_removed_or_shortened_journal_costs_no_record(self) -> None:
        self.assert_survives(Path.unlink, lambda journal: os.truncate(journal, 8192))

    def test_an_emptied_or_corrupt_journal_costs_no_record(self) -> None:
        def corrupt(journal: Path) -> None:
            # As after a power failure, only the journal has the records.
            for segment in journal.parent.glob("payments-0/*.log"):
                os.truncate(segment, 0)
            content = bytearray(journal.read_bytes())
            entries = [at for at in range(0, len(content), 4096) if any(content[at:at + 4096])]
            content[entries[len(entries) // 2] + 20] ^= 1
            journal.write_bytes(content)

        self.assert_survives(lambda journal: os.truncate(journal, 0), corrupt)

    def test_a_restored_directory_costs_no_record(self) -> None:
        copies = self.back_up()
        self.produce()
        self.crash()
        for node, copy in copies.items():
            subprocess.run(["cp", "-a", f"{copy}/.", *node.files("payments-0")], check=True)
        self.assert_waits_for_the_third()

    def test_a_restored_segment_costs_no_record(self) -> None:
        copies = self.back_up()
        self.produce()
        self.crash()
        for node, copy in copies.items():
            subprocess.run(["cp", "-a", *copy.glob("*.log"), *node.files("payments-0")], check=True)
        self.assert_waits_for_the_third()


if __name__ == "__main__":
    unittest.main(verbosity=2)
