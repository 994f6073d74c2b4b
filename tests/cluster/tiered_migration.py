"""tiered-migration single|rolling [--compressed] [--keep]: tiered storage changes hands with Apache Kafka.

Kafka with Aiven's plugin fills a store in a directory. Millstream takes over the log directories and the store with
the same server.properties, and then Kafka takes them back. Each adds records, deletes its local segments, and has to
serve everything from the store.

single   One node, with committed and aborted transactions that span segments. At the end it loses its disk, and both
         serve the topic that `millstream tiers restore` brings back.
rolling  Three brokers are replaced one at a time while an idempotent producer writes. The last two begin with
         empty directories, so they start from a segment in the store.

MILLSTREAM is the binary (default target/dist/millstream); CACHE has Kafka, the plugin and the Python client.
"""

import argparse
import json
import time
from pathlib import Path

from confluent_kafka import (
    Consumer,
    ElectionType,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic

from tests.harness import Cluster, Failed, Node, aiven, run_main, say, wait, work_directory
from tests.harness.history import Writer

TOPIC, PARTITIONS = "tiered", 3
SETTINGS = {
    "remote.log.manager.task.interval.ms": "500",
    "log.retention.check.interval.ms": "500",
    "log.initial.task.delay.ms": "0",
    "transaction.state.log.num.partitions": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "offsets.topic.replication.factor": "1",
    "millstream.metrics.listener": "",
    # Replaced disks are given up.
    "millstream.lost.directory.ids": "*",
}
TOPIC_SETTINGS = {"remote.storage.enable": "true", "local.retention.ms": "1000", "segment.bytes": str(1 << 20)}

# By partition: offset -> value.
Records = list[dict[int, str]]


def create_topic(cluster: Cluster, **settings: str) -> AdminClient:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    topic = NewTopic(TOPIC, PARTITIONS, len(cluster.brokers), config={**TOPIC_SETTINGS, **settings})
    admin.create_topics([topic])[TOPIC].result(60)
    return admin


def local_start(node: Node, partition: int) -> int:
    return min((int(it.stem) for it in node.files(f"{TOPIC}-{partition}/*.log")), default=-1)


def wait_until_remote(nodes: list[Node], ends: list[int]) -> None:
    """Until no node has a local record before these offsets."""

    def is_remote() -> bool:
        return all(local_start(node, partition) >= end for node in nodes for partition, end in enumerate(ends))

    wait(f"the records before {ends} are only in the store", is_remote, 180, 0.2)


def read(cluster: Cluster, isolation: str) -> Records:
    consumer = Consumer({
        "bootstrap.servers": cluster.bootstrap,
        "group.id": "unused",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "auto.offset.reset": "error",
        "isolation.level": isolation,
        "check.crcs": True,
        "fetch.wait.max.ms": 100,
        "log_level": 0,
    })
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
    records: Records = [{} for _ in range(PARTITIONS)]
    unfinished, deadline = set(range(PARTITIONS)), time.monotonic() + 180
    while unfinished:
        if time.monotonic() > deadline:
            raise Failed(f"{[len(it) for it in records]} records were read, and partitions {unfinished} did not end")
        for message in consumer.consume(1000, 0.2):
            error = message.error()
            if error is None:
                records[message.partition()][message.offset()] = message.value().decode()
            elif error.code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            elif error.code() == KafkaError._AUTO_OFFSET_RESET:
                raise Failed(f"partition {message.partition()}: {error}")
    consumer.close()
    return records


def check(cluster: Cluster, isolation: str, expected: Records) -> None:
    for partition, (found, wanted) in enumerate(zip(read(cluster, isolation), expected, strict=True)):
        wrong = sorted(offset for offset in found.keys() | wanted.keys() if found.get(offset) != wanted.get(offset))
        if wrong:
            raise Failed(f"{isolation}: {len(wrong)} records of partition {partition} are wrong, from {wrong[0]} on")


def write_transactions(cluster: Cluster, name: str, written: Records, committed: Records) -> None:
    """Each transaction has two thirds of a segment in each partition. Every third is aborted."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "writer", "log_level": 0})
    producer.init_transactions(120)
    delivered: list[tuple[KafkaError | None, Message]] = []
    for transaction in range(6):
        delivered.clear()
        producer.begin_transaction()
        for number in range(700 * PARTITIONS):
            value = f"{name} {transaction} {number}".ljust(1000, ".")
            producer.produce(TOPIC, value, partition=number % PARTITIONS, on_delivery=lambda *it: delivered.append(it))
        producer.flush(120)
        is_committed = transaction % 3 != 1
        (producer.commit_transaction if is_committed else producer.abort_transaction)(120)
        for error, message in delivered:
            if error is not None:
                raise Failed(f"a record was not written: {error}")
            for records in (written, committed) if is_committed else (written,):
                records[message.partition()][message.offset()] = message.value().decode()


def describe_store(store: Path) -> str:
    manifests = [json.loads(path.read_text()) for path in store.rglob("*.rsm-manifest")]
    return f"{len(manifests)} remote segments, {sum(it['compression'] for it in manifests)} of them compressed"


def single(work: Path, is_compressed: bool) -> None:
    properties = aiven.properties(work / "store", 1, is_compressed)
    with Cluster(work, 0, ["kafka"], **SETTINGS, **properties) as cluster:
        node = cluster.brokers[0]
        cluster.start()
        create_topic(cluster)
        written: Records = [{} for _ in range(PARTITIONS)]
        committed: Records = [{} for _ in range(PARTITIONS)]
        for stage, kind in enumerate(["kafka", "millstream", "kafka"]):
            if stage > 0:
                node.stop()
                node.kind = kind
                node.start()
            write_transactions(cluster, f"{kind}-{stage}", written, committed)
            wait_until_remote([node], [max(it) + 1 for it in written])
            check(cluster, "read_uncommitted", written)
            check(cluster, "read_committed", committed)
            say(f"{kind} serves {sum(map(len, written))} records from {describe_store(work / 'store')}")
        if is_compressed and " 0 of them" in describe_store(work / "store"):
            raise Failed("the plugin has compressed nothing")

        node.stop()
        node.remove_log_dirs()
        cluster.format(node)
        node.kind = "millstream"
        node.start()
        for arguments in ["verify"], ["restore", "--execute"]:
            cluster.millstream("tiers", *arguments, str(node.directory / "server.properties"))
        for kind in "millstream", "kafka":
            if kind != node.kind:
                node.stop()
                node.kind = kind
                node.start()
            check(cluster, "read_uncommitted", written)
            check(cluster, "read_committed", committed)
            say(f"{kind} serves the topic that was restored from the store alone")


def settle(cluster: Cluster, admin: AdminClient, writer: Writer) -> None:
    """Until every broker leads a partition, and has copied and deleted what was written before that."""

    def is_led_as_preferred() -> bool:
        try:
            admin.elect_leaders(ElectionType.PREFERRED).result(30)
            topics = admin.list_topics(timeout=10).topics
        except KafkaException:
            return False
        partitions = [it for topic in topics.values() for it in topic.partitions.values()]
        is_whole = all(len(it.isrs) == len(it.replicas) and it.leader == it.replicas[0] for it in partitions)
        return TOPIC in topics and is_whole

    wait("all replicas are in sync", is_led_as_preferred, 180, 0.5)
    sent = list(writer.sent)
    wait_until_remote(cluster.brokers, [count + 1 for count in sent])


def rolling(work: Path, is_compressed: bool) -> None:
    properties = aiven.properties(work / "store", 3, is_compressed)
    with Cluster(work, 1, ["kafka"] * 3, **SETTINGS, **properties) as cluster:
        cluster.start()
        admin = create_topic(cluster, **{"segment.ms": "2000", "min.insync.replicas": "2"})
        # With several requests in flight librdkafka may bump its epoch at a failover, and then writes duplicates.
        strict = {"acks": "all", "enable.idempotence": True, "max.in.flight": 1}
        writer = Writer("writer", cluster.bootstrap, TOPIC, PARTITIONS, 300, **strict)
        writer.begin()
        settle(cluster, admin, writer)
        for kind in "millstream", "kafka":
            for node in cluster.brokers:
                node.stop()
                node.kind = kind
                if node is not cluster.brokers[0]:
                    node.remove_log_dirs()
                    if kind == "kafka":
                        cluster.format(node)
                node.start()
                settle(cluster, admin, writer)
                say(f"broker {node.number} is {kind} now: {describe_store(work / 'store')}")
            writer.pause(60)
            if writer.errors:
                raise Failed("; ".join(writer.errors[:5]))
            expected = [{n: f"writer {at} {n}" for n in range(count)} for at, count in enumerate(writer.sent)]
            check(cluster, "read_committed", expected)
            say(f"{kind} serves all {sum(writer.sent)} records, each once and in order")
            writer.begin()
        writer.is_over = True
        writer.thread.join(30)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mode", choices=["single", "rolling"])
    parser.add_argument("--compressed", action="store_true", help="the plugin compresses what Kafka uploads")
    parser.add_argument("--keep", action="store_true", help="keep the directory")
    arguments = parser.parse_args()
    with work_directory("tiered", arguments.keep) as work:
        {"single": single, "rolling": rolling}[arguments.mode](work, arguments.compressed)


if __name__ == "__main__":
    run_main(main)
