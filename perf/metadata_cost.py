"""Measures how the brokers' CPU time for metadata changes grows with the cluster: three brokers, RF 3.

    metadata-cost [--topics 300 3000] [--partitions 1000 10000]

Topics are created one request at a time. For a rejoin, one broker is killed and started again. A cost that grows
linearly is the same per topic or partition at every size.
"""

import argparse
import contextlib
import json
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.harness import Cluster, processor_seconds, wait
from tests.harness.wire import Wire


@contextlib.contextmanager
def running_cluster() -> Iterator[Cluster]:
    with (
        tempfile.TemporaryDirectory(prefix="millstream-") as work,
        Cluster(Path(work), 0, ["millstream"] * 3, num_shards="1", shard_cpus="none") as cluster,
    ):
        cluster.start()
        cluster.wait_until_whole()
        yield cluster


def create_topics(cluster: Cluster, count: int, partitions: int) -> None:
    with contextlib.closing(Wire(cluster.brokers[0].port, timeout=None)) as admin:
        for number in range(count):
            admin.create_topic(f"topic.{number}", partitions, replication_factor=3, timeout_ms=60_000)
    for broker in cluster.brokers:
        log_dir = broker.log_dirs[0]
        wait("the logs exist", lambda at=log_dir: len(list(at.glob("topic.*"))) == count * partitions, 300, 0.3)


def cost(seconds: float, count: int) -> str:
    return f"{seconds:.2f} s of CPU ({seconds / count * 1e6:.0f} us each)"


def measure_creation(topics: int) -> None:
    with running_cluster() as cluster:
        before = processor_seconds(cluster.brokers)
        create_topics(cluster, topics, 1)
        print(f"{topics} topics created: {cost(processor_seconds(cluster.brokers) - before, topics)}", flush=True)


def measure_rejoin(partitions: int) -> None:
    with running_cluster() as cluster:
        create_topics(cluster, 10, partitions // 10)
        cluster.wait_until_whole()
        cluster.brokers[2].kill()
        wait("the broker is fenced", lambda: json.loads(cluster.millstream("cluster", "--json"))["under_replicated"])
        before, started = processor_seconds(cluster.brokers), time.monotonic()
        cluster.brokers[2].start()
        cluster.wait_until_whole()
        cpu, wall = processor_seconds(cluster.brokers) - before, time.monotonic() - started
        print(f"rejoin with {partitions} partitions: {cost(cpu, partitions)}, in sync after {wall:.1f} s", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--topics", type=int, nargs="*", default=[300, 3000])
    parser.add_argument("--partitions", type=int, nargs="*", default=[1000, 10_000])
    options = parser.parse_args()
    for count in options.topics:
        measure_creation(count)
    for count in options.partitions:
        measure_rejoin(count)
