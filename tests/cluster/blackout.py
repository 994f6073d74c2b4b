"""blackout [TEST...]: three combined nodes crash together, and two return. When does a durable topic come back?

The simulation has the power failures (`blackouts`). These tests cover what only a real file system shows: copies.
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
    """Each test changes `payments`. `control` is left alone, so its election shows when the other's is due."""

    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="millstream-blackout.")))
        self.cluster = self.enterContext(Cluster(self.work, 0, ["millstream"] * 3, voters=3, **SETTINGS))
        self.cluster.start()
        self.cluster.wait_until_whole()
        self.survivors, self.produced = self.cluster.brokers[:2], 0
        for topic in "payments", "control":
            self.cluster.eventually("topics", "create", topic, "-p", "1", "-r", "3", "-c", "flush.messages=1")
            self.await_markers(topic, 3)
        self.produce()

    def await_markers(self, topic: str, count: int) -> None:
        def markers() -> list[Path]:
            return [path for node in self.cluster.brokers for path in node.files(f"{topic}-0/millstream.synced")]

        wait(f"{count} replicas of {topic} have their evidence", lambda: len(markers()) == count)

    def produce(self) -> None:
        for _ in range(RECORDS):
            self.cluster.millstream("produce", "payments", given=f"{self.produced}\n")
            self.produced += 1

    def set_flush_messages(self, value: int) -> None:
        self.cluster.millstream("configs", "alter", "topic", "payments", "--set", f"flush.messages={value}")

    def crash(self) -> None:
        for node in self.cluster.brokers:
            node.signal(signal.SIGSTOP)
        for node in self.cluster.brokers:
            node.kill()

    def has_leader(self, topic: str) -> bool:
        described = json.loads(self.cluster.eventually("topics", "describe", topic, "--json", "--timeout", "3"))
        [partition] = described["topics"][0]["partitions"]
        return partition["leader"] in (it.number for it in self.survivors) and 3 not in partition["in_sync"]

    def recovers_without_the_third(self) -> bool:
        start_together(self.survivors)
        wait("the other topic has a leader", lambda: self.has_leader("control"))
        return self.has_leader("payments")

    def assert_whole(self) -> None:
        def consumed() -> list[str]:
            return self.cluster.eventually("consume", "payments", "--from-beginning", "--exit").split()

        wait("all records are served", lambda: consumed() == [str(it) for it in range(self.produced)])

    def assert_waits_for_the_third(self) -> None:
        self.assertFalse(self.recovers_without_the_third())
        self.cluster.brokers[2].start()
        self.assert_whole()

    def back_up(self) -> dict[Node, Path]:
        """Copies the running survivors' replicas."""
        copies = {}
        for node in self.survivors:
            [directory] = node.files("payments-0")
            copies[node] = shutil.copytree(directory, self.work / f"backup-{node.number}")
        return copies

    def test_two_nodes_bring_every_record_back_without_an_unclean_election(self) -> None:
        self.crash()
        self.assertTrue(self.recovers_without_the_third())
        self.assert_whole()
        self.assertNotIn("unclean leader election", "".join(it.log for it in self.survivors))
        self.cluster.brokers[2].start()
        self.cluster.wait_until_whole()

    def test_evidence_outlasts_a_start_that_finds_no_quorum(self) -> None:
        self.crash()
        for node in self.survivors:
            earlier = node.log.count("the data is in")
            node.start(wait_for_port=False)
            wait("it has started", lambda node=node, earlier=earlier: node.log.count("the data is in") > earlier)
            wait("it has replayed its journal", lambda node=node: not node.files("millstream.journal.*"))
            node.kill()
        self.assertTrue(self.recovers_without_the_third())
        self.assert_whole()

    def test_evidence_follows_flush_messages(self) -> None:
        self.set_flush_messages(1000)
        self.await_markers("payments", 0)
        self.produce()
        self.set_flush_messages(1)
        self.await_markers("payments", 3)
        self.set_flush_messages(1000)
        self.await_markers("payments", 0)
        self.crash()
        self.assert_waits_for_the_third()

    def assert_voided_by(self, *damages: Callable[[Path], None]) -> None:
        """Damages each survivor's journal in its own way."""
        self.crash()
        for node, damage in zip(self.survivors, damages, strict=True):
            [journal] = node.files("millstream.journal.*.[0-9]")
            damage(journal)
            self.assertEqual(len(node.files("*/millstream.synced")), 2)
            self.cluster.run("log", "replay", *map(str, node.log_dirs))
            self.assertEqual(node.files("*/millstream.synced"), [])
        start_together(self.cluster.brokers)
        self.assert_whole()

    def test_a_removed_or_shortened_journal_voids_the_evidence(self) -> None:
        self.assert_voided_by(Path.unlink, lambda journal: os.truncate(journal, 8192))

    def test_an_emptied_or_corrupt_journal_voids_the_evidence(self) -> None:
        def corrupt(journal: Path) -> None:
            # As after a power failure, only the journal has the records.
            for segment in journal.parent.glob("payments-0/*.log"):
                os.truncate(segment, 0)
            content = bytearray(journal.read_bytes())
            entries = [at for at in range(0, len(content), 4096) if any(content[at:at + 4096])]
            content[entries[len(entries) // 2] + 20] ^= 1
            journal.write_bytes(content)

        self.assert_voided_by(lambda journal: os.truncate(journal, 0), corrupt)

    def test_a_restored_directory_is_no_evidence(self) -> None:
        copies = self.back_up()
        self.produce()
        self.crash()
        for node, copy in copies.items():
            subprocess.run(["cp", "-a", f"{copy}/.", *node.files("payments-0")], check=True)
        self.assert_waits_for_the_third()

    def test_a_restored_segment_voids_the_evidence_beside_it(self) -> None:
        copies = self.back_up()
        self.produce()
        self.crash()
        for node, copy in copies.items():
            subprocess.run(["cp", "-a", *copy.glob("*.log"), *node.files("payments-0")], check=True)
        self.assert_waits_for_the_third()


if __name__ == "__main__":
    unittest.main(verbosity=2)
