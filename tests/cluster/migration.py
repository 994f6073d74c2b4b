"""migration [--controllers N] [--seconds N] [--empty] [--secured] [--keep]: a cluster changes its brokers while it is used.

Three brokers of Apache Kafka become three of Millstream, one at a time and under the same node ids, and then brokers of Kafka
again. Meanwhile an idempotent producer writes with acks=all, a consumer reads everything, and two groups, one by each protocol,
read and commit. Nothing may be lost, doubled or out of order, a group goes on where it was, and in the end all replicas are equal.
The longest time for which a partition acknowledged nothing is printed for each way.

A broker takes over the directory of the one before; with --empty it gets none and fetches everything. It runs under the Python
of CACHE, which has the client. MILLSTREAM is the binary (default target/dist/millstream). With --path other brokers take over in
turn: kafka,kafka shows how long a producer waits while Apache Kafka's brokers are restarted.
With --secured the cluster uses SASL_SSL and ACLs (secured.py); both kinds of broker read the same files.
"""

import argparse
import json
import threading
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, ElectionType, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tests.harness import Cluster, Failed, Node, run_main, say, wait, work_directory
from tests.harness.history import History, Reader, Writer, complain, entries
from tests.harness.secured import Security

TOPIC, PARTITIONS = "load", 6


class Group:
    """Members that read a topic, and commit how far they have come after every few records."""

    def __init__(self, name: str, bootstrap: str, members: int, **settings: str):
        self.name = name
        self.lock = threading.Lock()
        self.errors: list[str] = []
        self.seen: list[dict[int, str]] = [{} for _ in range(PARTITIONS)]
        # What is committed lies between these two: the last answer, and the last request.
        self.told, self.tried = [0] * PARTITIONS, [0] * PARTITIONS
        self.again = 0
        self.is_over = False
        self.settings = {
            "bootstrap.servers": bootstrap,
            "group.id": name,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "fetch.wait.max.ms": 200,
            "reconnect.backoff.max.ms": 1000,
            "log_level": 0,
            **settings,
        }
        self.threads = [threading.Thread(target=self.read, daemon=True) for _ in range(members)]
        for thread in self.threads:
            thread.start()

    def read(self) -> None:
        """The life of one member."""
        consumer, following = Consumer(self.settings), {}

        def revoked(_: Consumer, partitions: list[TopicPartition]) -> None:
            for it in partitions:
                following.pop(it.partition, None)

        consumer.subscribe([TOPIC], on_revoke=revoked, on_lost=revoked)
        while not self.is_over:
            messages = [it for it in consumer.consume(500, 0.2) if it.error() is None]
            for message in messages:
                self.take(following, message)
            # After a failed commit there may be no further messages.
            if any(self.told[partition] < offset for partition, offset in following.items()):
                self.commit(consumer, following)
        consumer.close()

    def take(self, following: dict[int, int], message: Any) -> None:
        partition, offset, value = message.partition(), message.offset(), message.value().decode()
        with self.lock:
            expected = following.get(partition)
            low, high = (self.told[partition], self.tried[partition]) if expected is None else (expected, expected)
            if not low <= offset <= high:
                self.errors.append(f"{self.name}: partition {partition} goes on at {offset}, and not from {low} to {high}")
            before = self.seen[partition].setdefault(offset, value)
            if before != value:
                self.errors.append(f"{self.name}: offset {offset} of partition {partition} was {before!r} and is {value!r}")
            self.again += expected is None and offset in self.seen[partition] and offset < high
        following[partition] = offset + 1

    def commit(self, consumer: Consumer, following: dict[int, int]) -> None:
        with self.lock:
            for partition, offset in following.items():
                self.tried[partition] = max(self.tried[partition], offset)
        offsets = [TopicPartition(TOPIC, partition, offset) for partition, offset in following.items()]
        try:
            committed = consumer.commit(offsets=offsets, asynchronous=False)
        except KafkaException:
            return  # The group has changed, or its coordinator: the next round tries again.
        with self.lock:
            for it in committed or []:
                if it.error is None:
                    self.told[it.partition] = max(self.told[it.partition], it.offset)

    def check(self, logs: list[bytes]) -> list[str]:
        """The group has read all there is, and committed it."""
        wrong = self.errors[:5]
        for partition, log in enumerate(logs):
            held = {entry.offset: entry.value for entry in entries(log)}
            if self.seen[partition] != held:
                wrong.append(f"{self.name}: {len(self.seen[partition])} of {len(held)} records of partition {partition} were read")
        return wrong

    def has_committed(self, ends: list[int]) -> bool:
        return self.told == ends


class Migration:
    def __init__(self, cluster: Cluster, seconds: float, is_emptied: bool, security: Security | None):
        self.cluster, self.seconds, self.is_emptied = cluster, seconds, is_emptied
        self.security = security
        login = security.client("admin") if security else {}
        self.admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0, **login})
        self.cli_login = ["--command-config", str(security.command_config("admin"))] if security else []

    def is_whole(self) -> bool:
        """Every broker has the topic, and says that every replica of every partition is in sync."""
        return all(map(self.is_whole_at, self.cluster.brokers))

    def is_whole_at(self, node: Node) -> bool:
        done = self.cluster.run("topics", "describe", "--json", "-b", node.address, *self.cli_login)
        if done.returncode != 0:
            say(f"    {node} does not describe its topics: {done.stderr.strip()}")
            return False
        topics = {it["name"]: it["partitions"] for it in json.loads(done.stdout)["topics"]}
        partitions = [it for topic in topics.values() for it in topic]
        replicas = len(self.cluster.brokers)
        return TOPIC in topics and all(len(it["in_sync"]) == replicas and it["leader"] is not None for it in partitions)

    def settle(self) -> None:
        """Waits until the cluster is whole, and gives every partition its preferred leader."""
        seconds = wait("all replicas are in sync", self.is_whole, 90)
        try:
            self.admin.elect_leaders(ElectionType.PREFERRED).result(30)
        except KafkaException as error:
            say(f"    no election: {error}")
        time.sleep(self.seconds)
        if not self.is_whole():
            raise Failed("a replica has fallen behind")
        if self.security:
            self.security.check_denials(TOPIC, PARTITIONS)
        say(f"    in sync after {seconds:.1f} s")

    def replace(self, node: Node, kind: str) -> None:
        """The node goes on as a broker of another kind."""
        began = time.monotonic()
        node.stop()
        stopped = time.monotonic() - began
        node.kind = kind
        if self.is_emptied:
            node.remove_log_dirs()
            if kind == "kafka":
                self.cluster.format(node)
        node.start()
        say(f"broker {node.number} is of {kind} now: stopped within {stopped:.1f} s, back after {time.monotonic() - began:.1f} s")
        self.settle()


def run(work: Path, arguments: argparse.Namespace) -> None:
    settings = {
        "default_replication_factor": "3",
        "offsets_topic_replication_factor": "3",
        "min_insync_replicas": "2",
        "group_initial_rebalance_delay_ms": "0",
        "group_consumer_heartbeat_interval_ms": "1000",
        "group_consumer_min_heartbeat_interval_ms": "1000",
        "millstream_metrics_listener": "",
    }
    hosts = ["localhost"] * (arguments.controllers + 3) if arguments.secured else None
    with Cluster(work, arguments.controllers, ["kafka"] * 3, hosts, **settings) as cluster:
        security = Security(cluster, work) if arguments.secured else None
        login = security.client("app") if security else {}
        cluster.start()
        migration = Migration(cluster, arguments.seconds, arguments.empty, security)
        migration.admin.create_topics([NewTopic(TOPIC, PARTITIONS, 3)])[TOPIC].result(30)
        wait("the topic is there", migration.is_whole)
        if security:
            security.grant(migration.admin, TOPIC)
        # With several requests in flight librdkafka may bump its epoch at a failover, and then writes duplicates.
        strict = {"acks": "all", "enable.idempotence": True, "max.in.flight": 1}
        writer = Writer("writer", cluster.bootstrap, TOPIC, PARTITIONS, 2000, **strict, **login)
        reader = Reader("reader", cluster.bootstrap, TOPIC, PARTITIONS, **login)
        groups = [
            Group("classic", cluster.bootstrap, 2, **{"group.protocol": "classic", "session.timeout.ms": "10000"}, **login),
            Group("consumer", cluster.bootstrap, 2, **{"group.protocol": "consumer"}, **login),
        ]
        writer.begin()
        migration.settle()
        for kind in arguments.path.split(","):
            pauses = []
            for node in cluster.brokers:
                writer.longest_pause = 0
                migration.replace(node, kind)
                pauses.append(writer.longest_pause)
            told = ", ".join(f"{it:.2f}" for it in pauses)
            say(f"the longest pause of a producer while each became one of {kind}: {told} s")
        writer.pause(60)

        history = History(writer, reader, loses_nothing=True)
        wait("all replicas are equal", lambda: not history.differences(cluster.brokers), 30)
        logs = history.logs(cluster.brokers[0])
        ends = [sum(1 for _ in entries(log)) for log in logs]
        wait("the reader has read all", lambda: reader.next == ends, 30)
        for group in groups:
            wait(f"group {group.name} has committed all: {group.told} of {ends}", lambda: group.has_committed(ends), 60)
        wrong = history.check(logs) + history.faults() + [it for group in groups for it in group.check(logs)]
        if wrong:
            complain(wrong)
            raise Failed("the history does not hold")
        for client in writer, reader, *groups:
            client.is_over = True
        for thread in (writer.thread, reader.thread, *(it for group in groups for it in group.threads)):
            thread.join(30)
        say(f"{sum(ends)} records, each acknowledged once and read by everyone in order")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--controllers", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5, help="how long each stage serves before the next")
    parser.add_argument("--path", default="millstream,kafka", help="what the brokers become, one kind after the other")
    parser.add_argument("--empty", action="store_true", help="each broker begins with an empty directory")
    parser.add_argument("--secured", action="store_true", help="with TLS, SASL and ACLs")
    parser.add_argument("--keep", action="store_true", help="keep the directory of a run that fails")
    arguments = parser.parse_args()
    with work_directory("migration", keep_on_failure=arguments.keep) as work:
        run(work, arguments)


if __name__ == "__main__":
    run_main(main)
