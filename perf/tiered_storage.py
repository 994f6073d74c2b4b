"""Tiered storage beside Apache Kafka with Aiven's plugin, on a directory store, one system at a time.

read    One broker. A topic is filled, uploaded, and read with the store evicted from the page cache. A producer of
        another topic measures its p99 at rest, during the uploads and during another cold read, both under a quota and
        at full speed. The store's own rate is that of reading its objects cold. The work directory needs room for
        twice --size.
join    Four brokers. A topic with three replicas, a quarter of it local, gets a fourth; at each of --join-sizes.

MILLSTREAM is the binary (default target/dist/millstream). Kafka needs `tests/clients/setup.sh aiven`.
"""

import argparse
import json
import os
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from tests.harness import Cluster, Failed, Node, aiven, processor_seconds, run_main, wait
from tests.harness.nodes import AS_SHIPPED

MIB = 1 << 20
PARTITIONS = 4
SEGMENT_BYTES_MAX = 64 * MIB
STORE_READERS = 4
QUOTA_MIB = 100
SETTLE_SECONDS = 1
PROBE_RATE = "5000"
PATIENCE_SECONDS = 900
SETTINGS = {
    "remote.log.manager.task.interval.ms": "500",
    "remote.log.manager.copy.quota.window.num": "2",
    "remote.log.manager.fetch.quota.window.num": "2",
    "log.retention.check.interval.ms": "500",
    "log.initial.task.delay.ms": "0",
    "log.segment.delete.delay.ms": "0",
    "follower.fetch.last.tiered.offset.enable": "true",
    "millstream.balancer.enable": "false",
    "millstream.metrics.listener": "",
}


def start(cluster: Cluster, store: Path) -> None:
    for node in cluster.brokers:
        node.properties |= SETTINGS | aiven.properties(store)
        node.java_options = AS_SHIPPED
    cluster.start()
    cluster.eventually("topics", "create", "probe", "--partitions=1", "--replication-factor=1")


def bench(cluster: Cluster, *flags: str) -> dict[str, Any]:
    return json.loads(cluster.millstream("bench", "--json", "-b", cluster.bootstrap, *flags))


def producer_p99_ms(cluster: Cluster, seconds: float) -> float:
    flags = ["--mode=produce", "--topic=probe", f"--rate={PROBE_RATE}", "--warmup=0s"]
    return bench(cluster, *flags, f"--duration={seconds * 1000:.0f}ms")["latency_us"]["produce"]["p99"] / 1000


def segments(node: Node, topic: str) -> list[Path]:
    return list(node.log_dirs[0].glob(f"{topic}-*/*.log"))


def fill(cluster: Cluster, topic: str, size: int, replicas: int) -> int:
    """Fills a topic that is not tiered yet, and returns the number of its closed segments."""
    segment_bytes = min(max(size // PARTITIONS // 16, MIB), SEGMENT_BYTES_MAX)
    flags = [f"--topic={topic}", f"--partitions={PARTITIONS}", f"--replication-factor={replicas}", "--keep-topics"]
    load = ["--mode=consume", f"--backlog={size}", "--duration=1ms", "--key-distribution=none", "--batch-size=512KiB"]
    bench(cluster, *flags, *load, f"--topic-config=segment.bytes={segment_bytes}")
    os.sync()
    return sum(len(segments(node, topic)) for node in cluster.brokers) // replicas - PARTITIONS


def enable_tiering(cluster: Cluster, topic: str, local_bytes: int) -> None:
    settings = ["remote.storage.enable=true", f"local.retention.bytes={local_bytes}"]
    cluster.millstream("configs", "alter", "topic", topic, *(f"--set={it}" for it in settings))


def set_quota(cluster: Cluster, direction: str, is_limited: bool) -> None:
    name = f"remote.log.manager.{direction}.max.bytes.per.second"
    change = f"--set={name}={QUOTA_MIB * MIB}" if is_limited else f"--delete={name}"
    cluster.millstream("configs", "alter", "broker", "default", change)


def uploaded(store: Path, topic: str) -> int:
    return len(list(store.glob(f"{topic}-*/*/*.rsm-manifest")))


def evict(store: Path) -> None:
    os.sync()
    for path in store.glob("*/*/*"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def store_rate(store: Path) -> float:
    def read(path: Path) -> int:
        buffer = bytearray(MIB)
        with path.open("rb", buffering=0) as file:
            return sum(iter(lambda: file.readinto(buffer), 0))

    objects = sorted(store.glob("*/*/*.log"))
    evict(store)
    began = time.monotonic()
    with ThreadPoolExecutor(STORE_READERS) as pool:
        return sum(pool.map(read, objects)) / (time.monotonic() - began)


def measure_read(kind: str, work: Path, size: int, seconds: float) -> dict[str, str]:
    store = work / "store"
    with Cluster(work, 0, [kind]) as cluster, ThreadPoolExecutor(1) as background:
        start(cluster, store)
        closed = fill(cluster, "cold", size, 1)
        # The first run warms the broker up.
        at_rest = [producer_p99_ms(cluster, seconds) for _ in range(2)][-1]

        latencies = {"produce p99 at rest": f"{at_rest:.2f} ms"}

        def probe(load: str, is_limited: bool, is_running: Callable[[], bool]) -> None:
            time.sleep(SETTLE_SECONDS)
            p99 = producer_p99_ms(cluster, seconds)
            name = f"produce p99, {load}" + (f" at {QUOTA_MIB} MiB/s" if is_limited else "")
            latencies[name] = f"{p99:.2f} ms, {p99 / at_rest:.2f} times" + ("" if is_running() else " (it ended early)")

        set_quota(cluster, "copy", True)
        enable_tiering(cluster, "cold", 1)
        wait("the first upload", lambda: uploaded(store, "cold") > 0, PATIENCE_SECONDS, 0.01)
        for is_limited in True, False:
            set_quota(cluster, "copy", is_limited)
            probe("uploads", is_limited, lambda: uploaded(store, "cold") < closed)
        wait("the uploads", lambda: uploaded(store, "cold") >= closed, PATIENCE_SECONDS, 0.2)
        (broker,) = cluster.brokers
        wait("local retention", lambda: len(segments(broker, "cold")) <= PARTITIONS, PATIENCE_SECONDS, 0.2)

        own_rate = store_rate(store)
        evict(store)
        consume = ["--mode=consume", "--topic=cold"]
        before = processor_seconds([broker])
        read = bench(cluster, *consume, f"--duration={PATIENCE_SECONDS}s")
        cpu_seconds = processor_seconds([broker]) - before
        rate = read["consumed"]["bytes_per_second"]
        if rate * read["seconds"] < 0.99 * size:
            raise Failed(f"{kind} has served {rate * read['seconds']:,.0f} of {size:,} bytes")

        for is_limited in True, False:
            set_quota(cluster, "fetch", is_limited)
            evict(store)
            duration_ms = (SETTLE_SECONDS + seconds + 1) * 1000
            reader = background.submit(bench, cluster, *consume, f"--duration={duration_ms:.0f}ms")
            probe("a cold read", is_limited, reader.running)
            reader.result()
    return {
        "cold read": f"{rate / MIB:,.0f} MiB/s",
        "the store's own rate": f"{own_rate / MIB:,.0f} MiB/s",
        "share of that": f"{rate / own_rate:.0%}",
        "read per CPU second": f"{rate * read['seconds'] / cpu_seconds / MIB:,.0f} MiB",
        **latencies,
    }


def join_seconds(cluster: Cluster, store: Path, topic: str, size: int) -> float:
    closed = fill(cluster, topic, size, 3)
    enable_tiering(cluster, topic, size // PARTITIONS // 4)
    wait("the uploads", lambda: uploaded(store, topic) >= closed, PATIENCE_SECONDS, 0.2)

    def local_bytes() -> int:
        dirs = json.loads(cluster.millstream("cluster", "log-dirs", "--json"))["log_dirs"]
        return sum(it["bytes"] for one in dirs for it in one["partitions"] if it["topic"] == topic)

    wait("local retention", lambda: local_bytes() <= 3 * size // 2, PATIENCE_SECONDS, 0.5)
    began = time.monotonic()
    cluster.millstream("cluster", "move", "--topic", topic, "--replication-factor=4", "--execute")
    return time.monotonic() - began


def measure_join(kind: str, work: Path, sizes: list[int]) -> dict[str, str]:
    store = work / "store"
    with Cluster(work, 0, [kind] * 4) as cluster:
        start(cluster, store)
        cluster.wait_until_whole()
        seconds = {size: join_seconds(cluster, store, f"join{size}", size) for size in sizes}
    return {f"a fourth replica of {size // MIB:,} MiB in sync": f"{it:.1f} s" for size, it in seconds.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    systems, parts = ["millstream", "kafka"], ["read", "join"]
    parser.add_argument("--systems", nargs="+", choices=systems, default=systems)
    parser.add_argument("--only", nargs="+", choices=parts, default=parts)
    parser.add_argument("--size", type=int, default=10240, metavar="MIB", help="of the cold read")
    parser.add_argument("--join-sizes", type=int, nargs="+", default=[128, 1024], metavar="MIB")
    parser.add_argument("--seconds", type=float, default=4, help="of each measurement of latency")
    parser.add_argument("--directory", type=Path, help="for logs and the store; not a tmpfs")
    options = parser.parse_args()
    for part in options.only:
        for kind in options.systems:
            with tempfile.TemporaryDirectory(dir=options.directory) as work:
                if part == "read":
                    figures = measure_read(kind, Path(work), options.size * MIB, options.seconds)
                else:
                    figures = measure_join(kind, Path(work), [it * MIB for it in options.join_sizes])
            for name, value in figures.items():
                print(f"{kind:<12}{name:<42}{value}", flush=True)


if __name__ == "__main__":
    run_main(main)
