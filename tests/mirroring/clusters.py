"""Sources and destinations, and the state of the mirror between them."""

import json
from pathlib import Path
from typing import Any

from tests.harness import CACHE, Cluster, Failed, expect_equal, wait
from tests.transactions.fixtures import TIMEOUT_SECONDS

MIRROR = "site"
# The jars of each release of Apache Kafka.
SOURCES = {"millstream": None, "4.4": CACHE / "jars", "3.9.1": CACHE / "kafka-versions/3.9.1"}


def new_cluster(work: Path, release: str, brokers: int, hosts: list[str] | None = None) -> Cluster:
    """Combined nodes that have not started."""
    replicas, min_isr = str(brokers), str(min(brokers, 2))
    cluster = Cluster(
        work,
        0,
        ["kafka" if SOURCES[release] else "millstream"] * brokers,
        hosts,
        voters=brokers,
        default_replication_factor=replicas,
        min_insync_replicas=min_isr,
        offsets_topic_replication_factor=replicas,
        transaction_state_log_replication_factor=replicas,
        transaction_state_log_min_isr=min_isr,
        transaction_state_log_num_partitions="6",
        group_initial_rebalance_delay_ms="0",
        auto_create_topics_enable="false",
        millstream_metrics_listener="",
        num_shards="2",
    )
    for node in cluster.brokers:
        node.jars = SOURCES[release] or node.jars
    return cluster


def status(cluster: Cluster) -> dict[str, Any]:
    return json.loads(cluster.eventually("mirror", "status", MIRROR, "--json"))


def await_copy(cluster: Cluster, partitions: int) -> None:
    """Waits until so many partitions are copying, and none is behind."""
    last = {}

    def is_level() -> bool:
        last.update(status(cluster))
        expect_equal("stopped partitions", [it for it in last["partitions"] if it["state"] == "stopped"], [])
        level = [it for it in last["partitions"] if it["state"] == "copying" and it["end"] == it["source_end"]]
        return len(level) == partitions

    try:
        wait("the copy catches up", is_level, TIMEOUT_SECONDS, 0.2)
    except Failed as failure:
        raise Failed(f"{failure}: {last}") from None


def check_logs(*clusters: Cluster) -> None:
    for cluster in clusters:
        for node in cluster.brokers:
            expect_equal(f"a panic of {node}", "panicked" in node.log, False)
