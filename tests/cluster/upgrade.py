"""A rolling upgrade from an earlier release under load, and a rolling downgrade back to it.

Each of three nodes is restarted with the other binary, in a cluster of three voters and in one with a single
controller. The order lets the active controller of each version serve nodes of the other. Meanwhile an idempotent
producer writes with acks=all, a consumer reads, a group commits offsets and another producer runs transactions. After
every restart a topic is created, every acknowledged record must be on all replicas exactly once and in order, and
every transaction must be atomic. A third producer writes with acks=1. As in Apache Kafka, it may lose records only
where the leader changes. Its brokers announce its topic in the metadata log, which the earlier release has to read.

It needs `tests/clients/setup.sh python previous-release`, or `older-releases`.
"""

import argparse
import itertools
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import ElectionType, KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from tests.harness import MILLSTREAM, RELEASES, Cluster, Failed, Node, run_main, say, wait, work_directory
from tests.harness.history import Committer, History, Reader, Writer, complain
from tests.harness.workloads import Transactions

TOPIC, PARTITIONS = "load", 6
LEADER_ACKS_TOPIC = "leader-acks"
# The resource under which brokers announce the topics that they serve with acks=1.
ANNOUNCEMENT = b"millstream.acks"
TIMEOUT_SECONDS = 90
SETTINGS = {
    "default_replication_factor": "3",
    "offsets_topic_replication_factor": "3",
    "transaction_state_log_num_partitions": "3",
    "group_initial_rebalance_delay_ms": "0",
    "min_insync_replicas": "2",
    # Each version has to read the other's metadata snapshots as well as its log.
    "metadata_log_max_record_bytes_between_snapshots": "4096",
    "millstream_metrics_listener": "",
}


class Load:
    """The clients, and the check of what they were told."""

    def __init__(self, cluster: Cluster):
        self.nodes = cluster.brokers
        # With several requests in flight, librdkafka may bump its epoch at a failover and duplicate records itself.
        settings = {"acks": "all", "enable.idempotence": True, "max.in.flight": 1}
        self.writers = [
            Writer("writer", cluster.bootstrap, TOPIC, PARTITIONS, 2000, **settings),
            Writer("leader-acks-writer", cluster.bootstrap, LEADER_ACKS_TOPIC, PARTITIONS, 1000, acks=1),
        ]
        self.readers = [Reader(f"{it.topic}-reader", cluster.bootstrap, it.topic, PARTITIONS) for it in self.writers]
        self.committer = Committer(cluster.bootstrap, TOPIC, PARTITIONS)
        self.transactions = Transactions(cluster)
        self.histories = [
            History(writer, reader, loses_nothing=writer.topic == TOPIC)
            for writer, reader in zip(self.writers, self.readers, strict=True)
        ]

    def resume(self) -> None:
        for writer in self.writers:
            writer.longest_pause = 0
            writer.begin()
        self.committer.running.set()
        self.transactions.resume()
        self.wait_for_progress()

    def wait_for_progress(self) -> None:
        """Waits until every partition has acknowledged new records and the group has committed again."""
        goals, commit = [[sent + 100 for sent in writer.sent] for writer in self.writers], self.committer.tried
        for writer, numbers in zip(self.writers, goals, strict=True):
            wait_for_acknowledgements(writer, numbers)
        wait("the group commits", lambda: self.committer.told > commit, TIMEOUT_SECONDS)

    def pause_and_check(self) -> None:
        for writer in self.writers:
            writer.pause(TIMEOUT_SECONDS)
        self.transactions.pause()
        errors = self.committer.check(TIMEOUT_SECONDS) + self.transactions.check()
        for history in self.histories:
            errors += self.check(history)
        if errors:
            complain(errors)
            raise Failed("the logs differ from what clients were told")

    def check(self, history: History) -> list[str]:
        first, topic = self.nodes[0], history.writer.topic
        wait(f"all replicas of '{topic}' are equal", lambda: not history.differences(self.nodes), TIMEOUT_SECONDS)
        wait(f"the consumer reaches the end of '{topic}'", lambda: history.has_read_all(first), TIMEOUT_SECONDS)
        return history.check(history.logs(first)) + history.faults()

    def report(self) -> None:
        for writer, history in zip(self.writers, self.histories, strict=True):
            counts = f"{history.records} records are right, {history.lost} lost"
            say(f"    {writer.topic}: {counts}; longest pause {writer.longest_pause:.1f} s")

    def close(self) -> None:
        self.transactions.close()
        for client in *self.writers, *self.readers, self.committer:
            client.is_over = True
            client.thread.join(10)


def wait_for_acknowledgements(writer: Writer, numbers: list[int]) -> None:
    """Waits until each partition has acknowledged its record of that number."""

    def acknowledged() -> bool:
        if writer.errors:
            raise Failed(writer.errors[0])
        return all(number in told for number, told in zip(numbers, writer.told, strict=True))

    wait(f"every partition of '{writer.topic}' acknowledges records", acknowledged, TIMEOUT_SECONDS)


def snapshot_announcements(cluster: Cluster) -> None:
    """Grows the metadata log until the newest snapshot of every voter has an announcement."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    sizes = itertools.count(1 << 20)

    def has_announcement(node: Node) -> bool:
        newest = max(node.log_dirs[0].glob("__cluster_metadata-0/*.checkpoint"), default=None)
        try:
            return newest is not None and ANNOUNCEMENT in newest.read_bytes()
        except FileNotFoundError:
            return False

    def grow_and_check() -> bool:
        entry = ConfigEntry("max.message.bytes", str(next(sizes)), incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", LEADER_ACKS_TOPIC, incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_SECONDS)
        return all(map(has_announcement, cluster.voters))

    wait("the voters' snapshots have an announcement of acks=1", grow_and_check, TIMEOUT_SECONDS, 0.01)


def wait_for_full_isr(node: Node, topics: list[str]) -> None:
    """Waits until the node knows all topics, with three replicas in every ISR."""
    admin = AdminClient({"bootstrap.servers": node.address, "log_level": 0})

    def is_full() -> bool:
        try:
            known = admin.list_topics(timeout=10).topics
        except KafkaException:
            return False
        partitions = [partition for topic in known.values() for partition in topic.partitions.values()]
        return set(topics) <= set(known) and all(len(partition.isrs) == 3 for partition in partitions)

    wait(f"{node} reports full ISRs", is_full, TIMEOUT_SECONDS, 0.2)


def restarts(cluster: Cluster, previous: Path) -> Iterator[tuple[Node, Path]]:
    """The nodes in their order, each with its next binary."""
    for binary in MILLSTREAM, previous:
        pending = list(cluster.brokers)
        while pending:
            active = cluster.active_controller()
            node = next((node for node in pending if node is not active), active)
            pending.remove(node)
            yield node, binary


def check_maintenance(cluster: Cluster, node: Node) -> None:
    """A controller of 0.1.2 would ignore the mode, so the command is refused through any broker."""
    if cluster.active_controller().binary == RELEASES["0.1.2"]:
        done = cluster.run("cluster", "maintenance", "enable", str(node.number), "-b", node.address)
        if done.returncode != 1 or "is not supported" not in done.stderr:
            raise Failed(f"maintenance under the previous release: {done}")


def roll(cluster: Cluster, previous: Path) -> None:
    topics = [TOPIC, LEADER_ACKS_TOPIC]
    for topic in topics:
        cluster.millstream("topics", "create", topic, "-p", str(PARTITIONS))
    load = Load(cluster)
    try:
        for node, binary in restarts(cluster, previous):
            say(f"{'upgrading' if binary == MILLSTREAM else 'downgrading'} node {node.number}")
            load.resume()
            if all(broker.binary == MILLSTREAM for broker in cluster.brokers):
                snapshot_announcements(cluster)
            if len(cluster.voters) > 1:
                cluster.wait_until_stoppable(node)
            node.stop()
            if cluster.voters != [node]:
                load.wait_for_progress()
            node.binary = binary
            node.start()
            cluster.wait_until_whole()
            topics.append(f"after-restart-{len(topics)}")
            cluster.eventually("topics", "create", topics[-1], "--if-not-exists")
            for broker in cluster.brokers:
                wait_for_full_isr(broker, topics)
            check_maintenance(cluster, node)
            # Both versions have to lead, and to follow each other.
            admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
            admin.elect_leaders(ElectionType.PREFERRED).result(TIMEOUT_SECONDS)
            load.wait_for_progress()
            load.pause_and_check()
            load.report()
    finally:
        load.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keep", action="store_true", help="keep the nodes' directories and logs")
    parser.add_argument("--release", choices=RELEASES, default=list(RELEASES)[-1])
    options = parser.parse_args()
    previous = RELEASES[options.release]
    with work_directory("upgrade", options.keep) as work:
        for name, voters in ("three voters", 3), ("single controller", 1):
            say(f"{name}:")
            with Cluster(work / str(voters), 0, ["millstream"] * 3, voters=voters, **SETTINGS) as cluster:
                for node in cluster.brokers:
                    node.binary = previous
                cluster.start()
                cluster.wait_until_whole()
                roll(cluster, previous)
                for node in reversed(cluster.brokers):
                    node.stop()


if __name__ == "__main__":
    run_main(main)
