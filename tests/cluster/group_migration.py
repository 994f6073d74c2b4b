"""group-migration directory|rolling [--keep]: open share and streams groups go to Apache Kafka and back.

directory  One node's directory is served by Millstream, Kafka and Millstream.
rolling    Two brokers under Kafka's controller become Millstream and then Kafka again, one at a time. So each role of a
           share group calls each other role on either kind of broker, which is checked.

In each partition a share group's first record stays open, and later ones are accepted or rejected. After every move the
member is still known, exactly the open record returns, with its delivery count, and the lag and the dead letters are
right. Meanwhile a librdkafka share consumer and a Kafka Streams application with a streams group keep running.

MILLSTREAM is the binary (default target/dist/millstream); CACHE has Kafka and the Python client.
"""

import argparse
import itertools
import threading
from base64 import urlsafe_b64encode
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from confluent_kafka import KafkaException, Producer, ShareConsumer

from tests.harness import Cluster, Failed, Node, expect_equal, run_main, say, wait, work_directory
from tests.harness.protocol import Connection, errors
from tests.transactions.applications import Run, StreamsGroup
from tests.transactions.fixtures import TIMEOUT_SECONDS, read

TOPIC, DEAD_LETTERS, PARTITIONS = "jobs", "dlq.jobs", 4
# Each has another partition of __consumer_offsets.
GROUPS = ["a", "b", "c"]
ACCEPT, RELEASE, REJECT = 1, 2, 3
GROUP_KEY, SHARE_KEY = 0, 2
# Errors that pass: unknown topics, moved leaders, and coordinators that have moved or are loading.
RETRIABLE = {3, 5, 6, 14, 15, 16, 74, 100}
SETTINGS = {
    "min.insync.replicas": "1",
    "transaction.state.log.min.isr": "1",
    "transaction.state.log.num.partitions": "2",
    "share.coordinator.state.topic.min.isr": "1",
    "share.coordinator.state.topic.num.partitions": "4",
    # Each kind of broker loads the other's snapshots, from a pruned log.
    "share.coordinator.snapshot.update.records.per.snapshot": "3",
    "share.coordinator.cold.partition.snapshot.interval.ms": "2000",
    "share.coordinator.state.topic.prune.interval.ms": "1000",
    "group.share.delivery.count.limit": "10",
    "group.share.max.session.timeout.ms": "900000",
    "group.share.session.timeout.ms": "900000",
    "group.streams.max.session.timeout.ms": "900000",
    "group.streams.session.timeout.ms": "900000",
    "millstream.metrics.listener": "",
    "num.shards": "2",
}


def connected(node: Node) -> closing[Connection]:
    return closing(Connection(node.port))


def retry(what: str, call: Callable[[], dict]) -> dict:
    """The first response without an error."""
    last: dict = {}

    def succeeds() -> bool:
        last.update(call())
        expect_equal(f"{what}: the errors in {last}", errors(last) - RETRIABLE, set())
        return not errors(last)

    wait(what, succeeds, TIMEOUT_SECONDS, 0.1)
    return last


class Brokers:
    """Finds leaders and coordinators, and notes which kinds of broker have had to work together."""

    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.pairs: set[tuple[str, str, str]] = set()

    def ask(self, api: str, body: dict, node: Node | None = None) -> dict:
        with connected(node or self.cluster.brokers[0]) as connection:
            return connection.call(api, body)

    def topic(self, name: str) -> dict:
        return retry(f"describing {name}", lambda: self.ask("Metadata", {"Topics": [{"Name": name}]}))["Topics"][0]

    def leader(self, topic: str, partition: int) -> Node:
        [leader] = [it["LeaderId"] for it in self.topic(topic)["Partitions"] if it["PartitionIndex"] == partition]
        return self.cluster.brokers[leader - 1]

    def coordinator(self, key_type: int, key: str) -> Node:
        request = {"KeyType": key_type, "CoordinatorKeys": [key]}
        found = retry(f"finding {key}", lambda: self.ask("FindCoordinator", request))
        return self.cluster.brokers[found["Coordinators"][0]["NodeId"] - 1]

    def ask_group(self, group: str, api: str, body: dict) -> dict:
        return retry(f"{api} of {group}", lambda: self.ask(api, body, self.coordinator(GROUP_KEY, group)))

    def note_roles(self, group: str, partition: int) -> None:
        topic_id = urlsafe_b64encode(self.topic(TOPIC)["TopicId"]).decode().rstrip("=")
        state = self.coordinator(SHARE_KEY, f"{group}:{topic_id}:{partition}").kind
        coordinator, leader = self.coordinator(GROUP_KEY, group).kind, self.leader(TOPIC, partition).kind
        self.pairs |= {
            ("group coordinator to share coordinator", coordinator, state),
            ("group coordinator to leader", coordinator, leader),
            ("leader to share coordinator", leader, state),
            ("leader to dead letters", leader, self.leader(DEAD_LETTERS, 0).kind),
        }

    def settle(self) -> None:
        """Until all replicas are in sync, and every broker knows that the preferred ones lead."""

        def is_preferred() -> bool:
            self.ask("ElectLeaders", {"TopicPartitions": None, "TimeoutMs": 30_000})
            views = [self.ask("Metadata", {"Topics": None}, node)["Topics"] for node in self.cluster.brokers]
            partitions = [it for view in views for topic in view for it in topic["Partitions"]]
            return all(it["LeaderId"] == it["ReplicaNodes"][0] for it in partitions)

        self.cluster.wait_until_whole()
        wait("the preferred replicas lead", is_preferred, TIMEOUT_SECONDS, 0.3)


class Member:
    """The only member of a share group, by single requests."""

    def __init__(self, brokers: Brokers, group: str):
        self.brokers, self.group, self.epoch = brokers, group, 0
        self.topic_id = brokers.topic(TOPIC)["TopicId"]
        assigned: list[int] = []

        def has_all() -> bool:
            assignment = self.heartbeat()["Assignment"] or {"TopicPartitions": []}
            assigned.extend(partition for it in assignment["TopicPartitions"] for partition in it["Partitions"])
            return len(set(assigned)) == PARTITIONS

        wait(f"an assignment in {group}", has_all, TIMEOUT_SECONDS, 0.2)

    def heartbeat(self) -> dict:
        request = {"GroupId": self.group, "MemberId": "member", "MemberEpoch": self.epoch}
        request["SubscribedTopicNames"] = [TOPIC] if self.epoch == 0 else None
        response = self.brokers.ask_group(self.group, "ShareGroupHeartbeat", request)
        self.epoch = response["MemberEpoch"]
        return response

    def deliver(self, partition: int, counts: dict[int, int], verdicts: dict[int, int]) -> None:
        """Acquires exactly these offsets with these delivery counts, and acknowledges them."""
        what = f"group {self.group}, partition {partition}"
        acquired: dict[int, int] = {}
        with connected(self.brokers.leader(TOPIC, partition)) as connection:
            epochs = itertools.count()

            def call(api: str, batches: list[dict], **fields: int) -> dict:
                partitions = [{"PartitionIndex": partition, "AcknowledgementBatches": batches}]
                session = {"GroupId": self.group, "MemberId": "member", "ShareSessionEpoch": next(epochs)}
                topics = [{"TopicId": self.topic_id, "Partitions": partitions}]
                return connection.call(api, session | fields | {"Topics": topics})

            def has_all() -> bool:
                limits = {"MaxWaitMs": 200, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": 100, "BatchSize": 100}
                response = retry(what, lambda: call("ShareFetch", [], **limits))
                results = [it for topic in response["Responses"] for it in topic["Partitions"]]
                for it in (it for result in results for it in result["AcquiredRecords"]):
                    acquired.update(dict.fromkeys(range(it["FirstOffset"], it["LastOffset"] + 1), it["DeliveryCount"]))
                return len(acquired) >= len(counts)

            wait(f"the records of {what}", has_all, 25)
            expect_equal(f"the delivery counts of {what}", acquired, counts)
            batches = [{"FirstOffset": offset, "LastOffset": offset, "AcknowledgeTypes": [verdict]}
                       for offset, verdict in sorted(verdicts.items())]
            expect_equal(f"acknowledging in {what}", errors(call("ShareAcknowledge", batches)), set())

    def wait_for_offsets(self, start: int, lag: int) -> None:
        request = {"Groups": [{"GroupId": self.group, "Topics": None}]}
        found: list[tuple[int, int]] = []

        def is_reached() -> bool:
            topics = self.brokers.ask_group(self.group, "DescribeShareGroupOffsets", request)["Groups"][0]["Topics"]
            found[:] = [(it["StartOffset"], it["Lag"]) for topic in topics for it in topic["Partitions"]]
            return found == [(start, lag)] * PARTITIONS

        try:
            wait(f"start offset {start} and lag {lag} in {self.group}", is_reached, 60, 0.2)
        except Failed as failed:
            raise Failed(f"{failed}: {found}") from None

    def reset_and_delete(self) -> None:
        """Leaves. The group is reset to offset 1 and deleted."""
        self.epoch = -1
        self.heartbeat()
        partitions = [{"PartitionIndex": index, "StartOffset": 1} for index in range(PARTITIONS)]
        request = {"GroupId": self.group, "Topics": [{"TopicName": TOPIC, "Partitions": partitions}]}
        self.brokers.ask_group(self.group, "AlterShareGroupOffsets", request)
        self.wait_for_offsets(1, len(read(self.brokers.cluster, TOPIC, 1)[0]) - 1)
        self.brokers.ask_group(self.group, "DeleteGroups", {"GroupsNames": [self.group]})


class Worker(threading.Thread):
    """A real client that accepts every record."""

    def __init__(self, cluster: Cluster):
        super().__init__(daemon=True)
        self.seen: set[tuple[int, int]] = set()
        self.is_over = False
        self.settings = {"bootstrap.servers": cluster.bootstrap, "group.id": "workers", "log_level": 0}
        self.start()

    def run(self) -> None:
        with closing(ShareConsumer(self.settings | {"reconnect.backoff.max.ms": 500})) as consumer:
            consumer.subscribe([TOPIC])
            while not self.is_over:
                try:
                    self.seen.update((it.partition(), it.offset()) for it in consumer.poll(0.5) if not it.error())
                except KafkaException as error:
                    say(f"the share consumer: {error}")

    def close(self) -> None:
        self.is_over = True
        self.join(30)


class Queues:
    """The share groups. Each stage adds three records to each partition, and offset 0 stays open."""

    def __init__(self, cluster: Cluster):
        self.cluster, self.brokers, self.stages = cluster, Brokers(cluster), 0
        cluster.millstream("topics", "create", TOPIC, "--partitions", str(PARTITIONS))
        cluster.millstream("topics", "create", DEAD_LETTERS, "--partitions", "1",
                           "-c", "errors.deadletterqueue.group.enable=true")
        for group in *GROUPS, "workers":
            settings = ["share.auto.offset.reset=earliest", f"errors.deadletterqueue.topic.name={DEAD_LETTERS}",
                        "errors.deadletterqueue.copy.record.enable=true"]
            cluster.eventually("configs", "alter", "group", group, *(word for it in settings for word in ("--set", it)))
        self.members = [Member(self.brokers, group) for group in GROUPS]

    def check_stage(self, is_last: bool) -> None:
        first, self.stages = 3 * self.stages, self.stages + 1
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
        for partition, offset in itertools.product(range(PARTITIONS), range(first, first + 3)):
            producer.produce(TOPIC, f"{partition}@{offset}", partition=partition)
        expect_equal("records that are not produced", producer.flush(TIMEOUT_SECONDS), 0)
        counts = {first: 1, first + 1: 1, first + 2: 1} | {0: self.stages}
        verdicts = {first: ACCEPT, first + 1: REJECT, first + 2: ACCEPT} | {0: ACCEPT if is_last else RELEASE}
        for member in self.members:
            member.heartbeat()
            for partition in range(PARTITIONS):
                member.deliver(partition, counts, verdicts)
                self.brokers.note_roles(member.group, partition)
        for member in self.members:
            if not is_last:
                member.wait_for_offsets(0, 1)
        rejected = [f"{partition}@{3 * stage + 1}" for partition in range(PARTITIONS) for stage in range(self.stages)]
        wait("the dead letters", lambda: len(self.dead_letters()) >= len(rejected) * len(GROUPS), 60, 0.2)
        expect_equal("the dead letters", self.dead_letters(), sorted(rejected * len(GROUPS)))
        # The coordinators of these differ, too.
        for group in "x", "y", "z":
            Member(self.brokers, f"{group}{self.stages}").reset_and_delete()

    def dead_letters(self) -> list[str]:
        return sorted(read(self.cluster, DEAD_LETTERS, 1)[0])


def migrate(work: Path, cluster: Cluster, moves: list[tuple[Node, str]]) -> Brokers:
    cluster.wait_until_whole()
    queues = Queues(cluster)
    for topic in "input", "output", "counts":
        cluster.millstream("topics", "create", topic, "--partitions", "2")
    application = StreamsGroup(work, cluster)
    with ExitStack() as stack:
        worker = stack.enter_context(closing(Worker(cluster)))
        streams = stack.enter_context(closing(Run(application)))
        streams.catch_up("after the start")
        members = application.members()
        for stage, move in enumerate([None, *moves]):
            if move:
                node, kind = move
                node.stop(TIMEOUT_SECONDS)
                node.kind = kind
                node.start()
            queues.brokers.settle()
            queues.check_stage(stage == len(moves))
            records = 3 * PARTITIONS * queues.stages
            wait("the share consumer has every record", lambda n=records: len(worker.seen) == n, TIMEOUT_SECONDS)
            streams.catch_up(f"in stage {stage}")
            expect_equal("the epoch and the members of the streams group", application.members(), members)
            say(f"the groups are intact on {', '.join(map(str, cluster.brokers))}")
    return queues.brokers


def settings(replicas: int) -> dict[str, str]:
    names = ["default", "offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
    return SETTINGS | {f"{name}.replication.factor": str(replicas) for name in names}


def directory(work: Path) -> None:
    with Cluster(work, 0, ["kafka"], **settings(1)) as cluster:
        node = cluster.brokers[0]
        cluster.format(node)
        node.kind = "millstream"
        node.start()
        migrate(work, cluster, [(node, "kafka"), (node, "millstream")])


def rolling(work: Path) -> None:
    kinds = ["millstream", "kafka"]
    with Cluster(work, 1, ["kafka"] * 2, **settings(2)) as cluster:
        cluster.start()
        pairs = migrate(work, cluster, [(node, kind) for kind in kinds for node in cluster.brokers]).pairs
        wanted = set(itertools.product({calls for calls, _, _ in pairs}, kinds, kinds))
        expect_equal("roles that have not met", wanted - pairs, set())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mode", choices=["directory", "rolling"])
    parser.add_argument("--keep", action="store_true", help="keep the directory")
    arguments = parser.parse_args()
    with work_directory("groups", arguments.keep) as work:
        {"directory": directory, "rolling": rolling}[arguments.mode](work)


if __name__ == "__main__":
    run_main(main)
