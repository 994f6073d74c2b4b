"""mixed [--controllers N] [--brokers KIND,KIND,KIND] [SUITE...]: the suites of tests/clients against a cluster of Apache Kafka's and Millstream's brokers.

Controllers of Apache Kafka, a Millstream broker that every suite is given, one of Kafka and another Millstream broker; three
replicas of everything, of which two have to be there. A suite is what tests/run starts for one broker, and is told by BROKERS
how many there are. Then a consumer in each rack reads the replica there, whoever leads (KIP-392), and every replica of a
partition holds the same bytes. The operator's commands work through each broker.

Without names all suites run; with --brokers kafka,kafka,kafka they prove themselves.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tests.harness import CACHE, MILLSTREAM, ROOT, Cluster, Failed, Node, run_main, say, wait

CLIENTS = ROOT / "tests/clients"


def shell(script: str) -> list[str]:
    return [str(CLIENTS / script)]


def go(package: str, *options: str) -> list[str]:
    return ["go", "-C", str(CLIENTS / "go"), "test", "-count=1", "-timeout=10m", *options, f"./{package}"]


def by_python(environment: str, client: str) -> list[str]:
    return [str(CACHE / environment / "bin/python"), str(CLIENTS / f"python/test_{client}.py")]


OLDEST_GO = ["-modfile=oldest.mod", "-tags=oldest"]
KAFKAJS = ["node", "--test", str(CLIENTS / "node/kafkajs.test.js")]

# By the names of tests/run. Not among them is clients/kafka-go-suite, which compares single brokers.
SUITES: dict[str, list[str]] = {
    "kcat": shell("kcat.sh"),
    "command-line": shell("cli.sh"),
    "kafka-go": go("kafkago"),
    "franz-go": go("franz"),
    "sarama": go("sarama"),
    "confluent-kafka": by_python("venv", "confluent"),
    "kafka-python": by_python("venv", "kafka_python"),
    "aiokafka": by_python("venv", "aiokafka"),
    "kafkajs": KAFKAJS,
    "java": shell("java.sh"),
    "kafka-tools": shell("tools.sh"),
    "settings": shell("settings.sh"),
    "java-4.2": [*shell("java.sh"), "4.2.0"],
    "java-2.1": [*shell("java.sh"), "2.1.0"],
    "java-0.11": [*shell("java.sh"), "0.11.0.0"],
    "kafkajs-1.8": ["env", "KAFKAJS=kafkajs-1.8", *KAFKAJS],
    "kafkajs-1.4": ["env", "KAFKAJS=kafkajs-1.4", *KAFKAJS],
    "oldest-sarama": go("sarama", *OLDEST_GO),
    "oldest-kafka-go": go("kafkago03", *OLDEST_GO),
    "older-confluent": by_python("venv-older", "confluent"),
    "older-kafka-python": by_python("venv-older", "kafka_python"),
    "older-aiokafka": by_python("venv-older", "aiokafka"),
    "oldest-confluent": by_python("venv-oldest", "confluent"),
    "oldest-kafka-python": by_python("venv-oldest", "kafka_python"),
    "oldest-aiokafka": by_python("venv-oldest-aiokafka", "aiokafka"),
}


def run(name: str, cluster: Cluster) -> bool:
    """Runs a suite against the first broker."""
    broker = cluster.brokers[0]
    environment = {
        **os.environ,
        "BROKER": f"127.0.0.1:{broker.port}",
        "BROKER_DIR": str(broker.directory),
        "BROKERS": str(len(cluster.brokers)),
        "CACHE": str(CACHE),
        "MILLSTREAM": str(MILLSTREAM),
        # What Apache Kafka does not answer is not asked: it leads some of the partitions.
        "KIND": "kafka",
    }
    began = time.monotonic()
    done = subprocess.run(SUITES[name], env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
    passed = done.returncode == 0
    say(f"{'ok    ' if passed else 'FAILED'} {name:20} {time.monotonic() - began:4.0f} s")
    if not passed:
        say("".join(f"    {line}\n" for line in done.stdout.splitlines()[-60:]))
    return passed


def read_nearby(cluster: Cluster) -> None:
    """A consumer that tells its rack is sent to the replica there."""
    bootstrap, topic, count = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}, "nearby", len(cluster.brokers)
    admin = AdminClient(bootstrap)
    admin.create_topics([NewTopic(topic, count, count)])[topic].result(30)
    producer = Producer({**bootstrap, "acks": "all", "topic.metadata.refresh.interval.ms": 500})
    for number in range(100 * count):
        producer.produce(topic, str(number), partition=number % count)
    if producer.flush(60):
        raise Failed("records for consumers in racks are not acknowledged")
    for broker in cluster.brokers:
        found: dict[int, int] = {}

        def told(statistics: str) -> None:
            partitions = json.loads(statistics)["topics"].get(topic, {}).get("partitions", {})
            found.update({int(name): it["broker"] for name, it in partitions.items() if int(name) >= 0})

        rack = {"client.rack": broker.properties["broker.rack"], "statistics.interval.ms": 100, "stats_cb": told}
        consumer = Consumer({**bootstrap, "group.id": "none is joined", "enable.auto.commit": False, **rack})
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(count)])
        read: set[str] = set()

        def is_done() -> bool:
            read.update(it.value().decode() for it in consumer.consume(500, 0.2) if it.error() is None)
            return len(read) == 100 * count and set(found.values()) == {broker.number}

        wait(f"a consumer in the rack of {broker} reads there: {found}", is_done, 30)
        consumer.close()
    say("consumers read the replicas in their racks")


def administer(cluster: Cluster) -> None:
    """Kafka's controllers elect leaders and validate features, but would ignore maintenance mode."""
    for broker in cluster.brokers:
        through = "-b", broker.address
        cluster.millstream("cluster", "health", "--wait", "60s", *through)
        cluster.millstream("cluster", "elect", *through)
        cluster.millstream("cluster", "features", "downgrade", "--feature", "share.version=0", "--dry-run", *through)
        if cluster.controllers:
            done = cluster.run("cluster", "maintenance", "enable", "1", *through)
            if done.returncode != 1 or "is not supported" not in done.stderr:
                raise Failed(f"maintenance through {broker}: {done}")
    say("the operator's commands work through every broker")


def partitions(brokers: list[Node]) -> list[str]:
    """The directories of partitions that all brokers have."""
    held = [{it.name for it in broker.files("*-[0-9]*") if it.is_dir()} for broker in brokers]
    return sorted(name for name in set.intersection(*held) - {"__cluster_metadata-0"} if not name.endswith("-delete"))


def log(broker: Node, partition: str) -> bytes:
    """All segments of a replica, one behind the other."""
    return b"".join(it.read_bytes() for it in broker.files(f"{partition}/*.log"))


def compare(brokers: list[Node]) -> None:
    """Every replica of a partition holds the same bytes, once the followers have fetched the last of them."""
    names, size = partitions(brokers), 0
    if not names:
        raise Failed("no partition is on every broker")
    for name in names:
        wait(f"the replicas of {name} are equal", lambda: len({log(broker, name) for broker in brokers}) == 1, 20)
        size += len(log(brokers[0], name))
    say(f"{len(names)} partitions of {size >> 20} MiB are the same on {len(brokers)} brokers")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--controllers", type=int, default=3)
    parser.add_argument("--brokers", default="millstream,kafka,millstream")
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=", ".join(SUITES))
    arguments = parser.parse_args()
    names = arguments.suites or list(SUITES)
    if unknown := set(names) - set(SUITES):
        parser.error(f"no suite {', '.join(sorted(unknown))}")
    with tempfile.TemporaryDirectory(prefix="millstream-mixed-") as work:
        settings = {
            "default_replication_factor": "3",
            "offsets_topic_replication_factor": "3",
            "min_insync_replicas": "2",
            # Suites write records with old timestamps, which a retention check would delete.
            "log_initial_task_delay_ms": "3600000",
            "log_retention_check_interval_ms": "3600000",
            "group_initial_rebalance_delay_ms": "0",
            "replica_selector_class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
            "millstream_metrics_listener": "",
        }
        with Cluster(Path(work), arguments.controllers, arguments.brokers.split(","), **settings) as cluster:
            for broker in cluster.brokers:
                broker.properties["broker.rack"] = f"rack-{broker.number}"
            cluster.start()
            # A topic that is created while a broker is still fenced starts without it in its ISR.
            cluster.wait_until_whole()
            with ThreadPoolExecutor(2) as lanes:
                passed = list(lanes.map(lambda name: run(name, cluster), names))
            if not all(passed):
                raise Failed(f"{passed.count(False)} of {len(passed)} suites")
            read_nearby(cluster)
            compare(cluster.brokers)
            administer(cluster)
            for broker in cluster.brokers:
                broker.stop()
    say(f"{len(names)} suites passed")


if __name__ == "__main__":
    run_main(main)
