"""Brokers, Java programs and readers that the transaction suites share."""

import hashlib
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from tests.harness import CACHE, Cluster, Node, expect_equal, java, wait
from tests.harness.nodes import QUICK

HERE = Path(__file__).resolve().parent
KIND = os.environ.get("KIND", "millstream")
# The longest wait for a client or a JVM on a busy machine.
TIMEOUT_SECONDS = 180


@contextmanager
def start_cluster(work: Path, brokers: list[str], controllers: int = 0, **overrides: str) -> Iterator[Cluster]:
    replicas, min_isr = str(len(brokers)), str(min(len(brokers), 2))
    properties = {
        "default_replication_factor": replicas,
        "min_insync_replicas": min_isr,
        "offsets_topic_replication_factor": replicas,
        "transaction_state_log_replication_factor": replicas,
        "transaction_state_log_min_isr": min_isr,
        "transaction_state_log_num_partitions": "6",
        "transaction_abort_timed_out_transaction_cleanup_interval_ms": "200",
        "group_initial_rebalance_delay_ms": "0",
        "millstream_metrics_listener": "",
        "num_shards": "2",
    }
    with Cluster(work, controllers, brokers, **properties | overrides) as cluster:
        cluster.start()
        cluster.wait_until_whole()
        yield cluster
        for node in cluster.brokers:
            expect_equal(f"a panic of {node}", "panicked" in node.log, False)


def crash(node: Node) -> None:
    """Kills a broker with SIGKILL and starts it again."""
    expect_equal(f"the exit status of {node}", node.process.poll(), None)
    node.kill()
    node.start()


def replace(node: Node, kind: str) -> None:
    """Has a broker of another kind take over the node's directory."""
    node.stop(TIMEOUT_SECONDS)
    node.kind = kind
    node.start()


def txns(cluster: Cluster, *arguments: str) -> list[dict[str, Any]]:
    """The rows of `millstream txns list` or `describe`."""
    [rows] = json.loads(cluster.millstream("txns", *arguments, "--json")).values()
    return rows


def java_program(main: str, *arguments: str, jars: str = "jars", options: tuple[str, ...] = (),
                 sources: Path = HERE / "java") -> list[str]:
    """The command line of a program in `sources`, which is compiled on first use."""
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sorted(sources.iterdir()))).hexdigest()[:16]
    classes = CACHE / "transaction-classes" / f"{main}-{digest}"
    if not classes.exists():
        classes.parent.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=classes.parent) as scratch:
            compiled = Path(scratch) / "classes"
            subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", f"{CACHE / jars}/*",
                            "-sourcepath", sources, "-d", compiled, sources / f"{main}.java"], check=True)
            # Another suite may have been faster.
            if not classes.exists():
                compiled.rename(classes)
    return java(main, *arguments, options=[*QUICK, *options], jars=CACHE / jars, classes=classes)


def consumer(cluster: Cluster, group: str = "checker", isolation: str = "read_committed") -> Consumer:
    return Consumer({
        "bootstrap.servers": cluster.bootstrap,
        "group.id": group,
        "isolation.level": isolation,
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "fetch.wait.max.ms": 50,
        "reconnect.backoff.max.ms": 200,
        "log_level": 0,
    })


def read(cluster: Cluster, topic: str, partitions: int, isolation: str = "read_committed") -> list[list[str]]:
    """The values that are visible in each partition."""
    values, unfinished = [[] for _ in range(partitions)], set(range(partitions))
    with closing(consumer(cluster, isolation=isolation)) as reader:
        reader.assign([TopicPartition(topic, partition, 0) for partition in unfinished])

        def is_at_end() -> bool:
            for message in reader.consume(10_000, 0.05):
                if message.error() is None:
                    values[message.partition()].append(message.value().decode())
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
            return not unfinished

        wait(f"reading {topic} to its end", is_at_end, TIMEOUT_SECONDS, 0)
    return values


def committed_offset(cluster: Cluster, group: str, topic: str, isolation: str = "read_committed") -> int:
    """The group's offset of partition 0, or 0. With read_committed it waits for pending offsets (KIP-447)."""
    offsets = []

    def is_fetched() -> bool:
        with closing(consumer(cluster, group, isolation)) as reader:
            try:
                offsets[:] = reader.committed([TopicPartition(topic, 0)], 5)
            except KafkaException:
                return False
        return offsets[0].error is None

    wait(f"fetching the offset of group {group}", is_fetched, TIMEOUT_SECONDS)
    return max(offsets[0].offset, 0)
