"""voter-figures [MEASURE...]: three combined Millstream nodes beside three combined Kafka nodes.

    failover   from kill -9 of the active controller's node until every partition has acknowledged a new record;
               with --acks 1, every partition has had a record with acks=1 before
    startup    from starting all nodes after kill -9 until the same, and then the largest node's memory without files
    restart    the longest time without an acknowledgement on any partition of a steady producer, in a rolling restart
    topics     topics of one partition created a second, by 16 clients that send one request at a time

Topics have three replicas and min.insync.replicas=2, and producers use acks=all. Both kinds of nodes have their default
timeouts, and Apache Kafka the JVM options of its start script. The clusters run one after the other. The
producers (franz-go for the failover, librdkafka for the restart) retry after 10 ms and refresh their metadata within
250 ms, so that their own pauses hide little. tests/clients/setup.sh installs what is needed: java, python and go.

A figure is the median of the rounds, with the lowest and the highest in brackets.
Nothing else should run on the machine.
"""

import argparse
import itertools
import math
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from confluent_kafka import ElectionType, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.harness import CACHE, Cluster, Failed, Node, run_main, say, wait
from tests.harness.history import Writer
from tests.harness.nodes import AS_SHIPPED

KINDS = {"millstream": "Millstream", "kafka": "Apache Kafka"}
MEASURES = ("failover", "startup", "restart", "topics")
PATIENCE_SECONDS = 600
PARTITIONS_PER_TOPIC = 100
CREATORS = 16
PRODUCER = {
    "acks": "all",
    "linger.ms": 0,
    "retry.backoff.ms": 10,
    "retry.backoff.max.ms": 10,
    "reconnect.backoff.ms": 10,
    "reconnect.backoff.max.ms": 100,
    "topic.metadata.refresh.interval.ms": 250,
    "metadata.max.age.ms": 900_000,
    "log_level": 0,
}

# A row of the table, and one measurement for it.
Samples = Iterator[tuple[str, float]]


def admin_of(cluster: Cluster) -> AdminClient:
    return AdminClient({"bootstrap.servers": cluster.bootstrap, "socket.timeout.ms": 300_000, "log_level": 0})


def create(admin: AdminClient, name: str, partitions: int) -> None:
    admin.create_topics([NewTopic(name, partitions, 3)], operation_timeout=120)[name].result()


def wait_until_stoppable(cluster: Cluster) -> None:
    for node in cluster.brokers:
        cluster.eventually("cluster", "check", "--stop", str(node.number), seconds=PATIENCE_SECONDS)


def restore_leaders(cluster: Cluster) -> None:
    """Waits until each node leads its third of the partitions again."""
    admin = admin_of(cluster)

    def is_balanced() -> bool:
        admin.elect_leaders(ElectionType.PREFERRED).result()
        topics = admin.list_topics(timeout=60).topics.values()
        return all(it.leader == it.replicas[0] for topic in topics for it in topic.partitions.values())

    wait_until_stoppable(cluster)
    wait("the preferred replicas lead", is_balanced, PATIENCE_SECONDS, 0.5)


def warm_up(cluster: Cluster, options: argparse.Namespace, load: Callable[[], object]) -> None:
    """Runs the load once, and on JVMs for --warm seconds."""
    deadline = time.monotonic() + (options.warm if cluster.brokers[0].kind == "kafka" else 0)
    load()
    while time.monotonic() < deadline:
        load()


@contextmanager
def sweeper(cluster: Cluster, topics: list[str]) -> Iterator[Callable[[], float]]:
    """Yields a function that produces one record to each partition and returns the time until all are acknowledged."""
    command = [CACHE / "bin/sweep", "-brokers", cluster.bootstrap, "-partitions", str(PARTITIONS_PER_TOPIC), *topics]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def sweep() -> float:
            assert process.stdin and process.stdout
            began = time.monotonic()
            print(file=process.stdin, flush=True)
            if not process.stdout.readline():
                raise Failed("records are not acknowledged")
            return time.monotonic() - began

        try:
            yield sweep
        finally:
            process.kill()


def create_partitions(cluster: Cluster, count: int) -> tuple[list[str], int]:
    """Topics with at least so many partitions, and how many they have."""
    admin = admin_of(cluster)
    topics = [f"t{number}" for number in range(math.ceil(count / PARTITIONS_PER_TOPIC))]
    for topic in topics:
        create(admin, topic, PARTITIONS_PER_TOPIC)
    return topics, len(topics) * PARTITIONS_PER_TOPIC


def serve_acks_1(cluster: Cluster, topics: list[str]) -> None:
    """Has every leader acknowledge a record of each of its partitions with acks=1."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **PRODUCER, "acks": 1})
    for topic, partition in itertools.product(topics, range(PARTITIONS_PER_TOPIC)):
        producer.produce(topic, b"x", partition=partition)
    if producer.flush(PATIENCE_SECONDS):
        raise Failed("records with acks=1 are not acknowledged")


def failover(cluster: Cluster, options: argparse.Namespace, count: int) -> Samples:
    topics, count = create_partitions(cluster, count)
    with sweeper(cluster, topics) as sweep:
        warm_up(cluster, options, sweep)
    for _ in range(options.rounds):
        restore_leaders(cluster)
        if options.acks == "1":
            serve_acks_1(cluster, topics)
        with sweeper(cluster, topics) as sweep:
            undisturbed = min(sweep() for _ in range(3))
            leader = cluster.active_controller()
            killed = time.monotonic()
            leader.kill()
            sweep()
            yield f"Failover with {count:,} partitions, s", time.monotonic() - killed
        yield f"One record to each of {count:,} partitions without a failure, s", undisturbed
        leader.start(wait_for_port=False)


def anonymous_megabytes(node: Node) -> float:
    assert node.process
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(status.partition("RssAnon:")[2].split()[0]) * 1024 / 1e6


def startup(cluster: Cluster, options: argparse.Namespace, count: int) -> Samples:
    topics, count = create_partitions(cluster, count)
    with sweeper(cluster, topics) as sweep:
        sweep()
    for _ in range(options.rounds):
        cluster.wait_until_whole()
        for node in cluster.brokers:
            node.kill()
        began = time.monotonic()
        for node in cluster.brokers:
            node.start(wait_for_port=False)
        wait("all nodes listen", lambda: all(map(Node.is_listening, cluster.brokers)), PATIENCE_SECONDS, 0.01)
        with sweeper(cluster, topics) as sweep:
            sweep()
        yield f"Startup with {count:,} partitions, s", time.monotonic() - began
        yield f"Memory of a node with {count:,} partitions, MB", max(map(anonymous_megabytes, cluster.brokers))


def restart(cluster: Cluster, options: argparse.Namespace) -> Samples:
    partitions = 12
    create(admin_of(cluster), "steady", partitions)
    writer = Writer("steady", cluster.bootstrap, "steady", partitions, 200 * partitions, **PRODUCER)
    try:
        for _ in range(options.rounds):
            restore_leaders(cluster)
            writer.begin()
            time.sleep(2)
            writer.longest_pause = 0
            for node in cluster.brokers:
                node.stop()
                node.start()
                wait_until_stoppable(cluster)
            # A pause is measured by the acknowledgement that ends it.
            ended = time.monotonic()
            wait("all partitions acknowledge", lambda since=ended: min(writer.told_at) > since)
            writer.pause(PATIENCE_SECONDS)
            if writer.errors:
                raise Failed(writer.errors[0])
            yield "Longest producer pause in a rolling restart, ms", writer.longest_pause * 1e3
    finally:
        writer.is_over = True
        writer.thread.join()


def topics(cluster: Cluster, options: argparse.Namespace) -> Samples:
    admins = [admin_of(cluster) for _ in range(CREATORS)]
    numbers = itertools.count()

    def create_share(admin: AdminClient) -> list[str]:
        names = [f"t{next(numbers)}" for _ in range(options.topics // CREATORS)]
        for name in names:
            create(admin, name, 1)
        return names

    def create_all() -> list[str]:
        with ThreadPoolExecutor(CREATORS) as pool:
            return list(itertools.chain(*pool.map(create_share, admins)))

    def create_and_delete() -> None:
        for deletion in admins[0].delete_topics(create_all(), operation_timeout=120).values():
            deletion.result()

    warm_up(cluster, options, create_and_delete)
    for _ in range(options.rounds):
        # Brokers open and delete partitions after the response.
        cluster.wait_until_whole()
        time.sleep(5)
        began = time.monotonic()
        count = len(create_all())
        yield "Topics created a second", count / (time.monotonic() - began)


def cell(values: list[float]) -> str:
    def short(value: float) -> str:
        return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"

    return f"{short(statistics.median(values))} ({short(min(values))}-{short(max(values))})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", nargs="*", choices=MEASURES, help="[default: all]")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=list(KINDS))
    parser.add_argument("--partitions", nargs="+", type=int, default=[100, 10_000], help="of failover and startup")
    parser.add_argument("--acks", choices=["all", "1"], default="all", help="of the producers before a failover")
    parser.add_argument("--topics", type=int, default=480, help="created in each round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--warm", type=int, default=60, help="seconds of load on the JVMs before the first round")
    parser.add_argument("--dir", type=Path, help="where the data goes [default: a temporary directory]")
    options = parser.parse_args()
    runs = {
        "failover": [partial(failover, count=count) for count in options.partitions],
        "startup": [partial(startup, count=count) for count in options.partitions],
        "restart": [restart],
        "topics": [topics],
    }
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    # Three nodes share the machine's cores.
    settings = {"min.insync.replicas": "2", "num.shards": "1", "shard.cpus": "none", "millstream.metrics.listener": ""}
    measures = [it for what in options.what or MEASURES for it in runs[what]]
    for measure, kind in itertools.product(measures, options.kinds):
        with (
            tempfile.TemporaryDirectory(prefix="voter-figures-", dir=options.dir) as work,
            Cluster(Path(work), 0, [kind] * 3, voters=3, **settings) as cluster,
        ):
            for node in cluster.brokers:
                node.java_options = AS_SHIPPED
            cluster.start()
            cluster.wait_until_whole()
            for row, value in measure(cluster, options):
                figures[row][kind].append(value)
                say(f"{KINDS[kind]}: {row}: {value:,.4g}")
    print("| | " + " | ".join(KINDS[kind] for kind in options.kinds) + " |")
    print("|---|" + "--:|" * len(options.kinds))
    for row, columns in figures.items():
        print(f"| {row} | " + " | ".join(cell(columns[kind]) for kind in options.kinds) + " |")


if __name__ == "__main__":
    run_main(main)
