"""figures [load] [failover] [idle]: clusters of three Millstream brokers beside clusters of three of Apache Kafka's.

    load       throughput, processor time and latency of producers with acks=all, three replicas of each partition
    failover   from the death of a leader to the next acknowledgement
    idle       processor time of brokers that have 4,000 partitions and no clients

Both kinds of brokers have a controller of Apache Kafka; for failover and idle there is also a cluster whose controller is
one of its Millstream brokers. Each cluster runs in each round, and stands still (SIGSTOP) while another one is measured
under load. Apache Kafka's brokers have the settings of its start scripts, and are warm: docs/performance.md has the method.

A figure is the median of the rounds; in brackets are the lowest and the highest. MILLSTREAM and PERF are the binaries
(default target/dist/millstream and target/dist/perf), CACHE holds Kafka's jars. Nothing else should run on the machine.
"""

import argparse
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.harness import ROOT, Cluster, Failed, Node, processor_seconds, say, wait
from tests.harness.nodes import AS_SHIPPED

PERF = Path(os.environ.get("PERF", ROOT / "target/dist/perf")).resolve()
MEASURES = ("load", "failover", "idle")
CLUSTERS = {"millstream": "Millstream", "own": "Millstream, its own controller", "kafka": "Apache Kafka"}

# The topic of `perf load`, which talks to one broker: that one leads all partitions.
TOPIC, PARTITIONS = "perf", 6
# Where replicas are, the preferred leader first.
FIRST_LEADS, FIRST_FOLLOWS = [1, 2, 3], [2, 3, 1]

MEBIBYTE = bytes(1 << 20)

# A cluster that stands still must not be taken for dead when it goes on.
STANDS_STILL = {"broker.session.timeout.ms": "3600000", "replica.lag.time.max.ms": "3600000"}
TWO_IN_SYNC = {"min.insync.replicas": "2"}
LEADERS_STAY = {"auto.leader.rebalance.enable": "false"}
# Logs stay in memory, whatever is written.
DELETES_SOON = {
    "log.initial.task.delay.ms": "2000",
    "log.retention.check.interval.ms": "2000",
    "log.segment.delete.delay.ms": "1000",
}
SHORT_LOGS = {"segment.bytes": str(64 << 20), "retention.bytes": str(128 << 20)}

# A broker is warm when four pieces of the load have brought nothing so many times above the best before them. One that
# is compiled while it runs has longer pieces, and a minute at least.
STILL, RISE = 4, 1.03
PIECE_SECONDS = {"kafka": 5, "millstream": 2}
WARM_SECONDS_LEAST = {"kafka": 60, "millstream": 0}


class Shape(NamedTuple):
    """A load, by the arguments of `perf load`."""

    title: str
    arguments: list[str]
    has_rate: bool = False


SHAPES = [
    Shape("64 connections, sets of 1 KiB", ["-c", "64", "--set-bytes", str(1 << 10)]),
    Shape("16 connections, sets of 16 KiB", ["-c", "16", "--set-bytes", str(16 << 10)]),
    Shape("8 connections, sets of 256 KiB", ["-c", "8", "--set-bytes", str(256 << 10)]),
    Shape("2,000 requests/s of 1 KiB", ["-c", "16", "--set-bytes", str(1 << 10), "--rate", "2000"], True),
]

# A client that says nothing of connections that end.
QUIET = {"log_level": 0}

Figures = dict[str, list[float]]


class Contender:
    """A cluster, and what was measured of it."""

    def __init__(self, which: str, work: Path, **properties: str):
        self.name = CLUSTERS[which]
        self.kind = "kafka" if which == "kafka" else "millstream"
        if self.kind == "millstream":
            # Three brokers share the cores of one machine.
            properties |= {"num.shards": "1", "shard.cpus": "none"}
        self.cluster = Cluster(work / which, 0 if which == "own" else 1, [self.kind] * 3, **properties)
        self.figures: dict[str, Figures] = {}
        for node in self.nodes:
            node.java_options = AS_SHIPPED

    @property
    def nodes(self) -> list[Node]:
        return self.cluster.controllers + self.cluster.brokers

    def signal(self, number: int) -> None:
        for node in self.nodes:
            node.signal(number)

    def note(self, row: str, column: str, value: float) -> None:
        self.figures.setdefault(row, {}).setdefault(column, []).append(value)
        say(f"{self.name}, {row}: {column} {value:,.4g}")


def kernel_seconds(nodes: Iterable[Node]) -> float:
    """The part of their processor time that was the kernel's: `stime` of proc(5)."""
    states = (Path(f"/proc/{node.process.pid}/stat").read_text() for node in nodes if node.process)
    return sum(int(it.rpartition(")")[2].split()[12]) for it in states) / os.sysconf("SC_CLK_TCK")


def make_topic(cluster: Cluster, name: str, partitions: int, replicas: list[int], **config: str) -> None:
    """A topic whose partitions all have these replicas."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **QUIET})
    wait("all brokers are there", lambda: len(admin.list_topics(timeout=30).brokers) == len(cluster.brokers))
    topic = NewTopic(name, partitions, replica_assignment=[replicas] * partitions, config=config)
    admin.create_topics([topic], request_timeout=20)[name].result()
    wait_for_replicas(cluster, name, partitions)


def wait_for_replicas(cluster: Cluster, name: str, partitions: int) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **QUIET})

    def is_whole() -> bool:
        topic = admin.list_topics(name, timeout=30).topics[name]
        found = list(topic.partitions.values())
        return len(found) == partitions and all(len(it.isrs) == len(cluster.brokers) for it in found)

    wait(f"all replicas of {name} are in sync", is_whole, 300)


# -- load


def press(contender: Contender, shape: Shape, seconds: float, out: Path) -> dict[str, float]:
    """Runs a load on the first broker; returns what `perf load` counted, and the brokers' processor time."""
    leader, brokers = contender.cluster.brokers[0], contender.cluster.brokers
    command = [str(PERF), "load", leader.address, *shape.arguments, "-p", str(PARTITIONS), "--acks", "all"]
    command += ["--warm-up", "0", "--seconds", str(seconds), "--out", str(out)]
    before, kernel_before = processor_seconds(brokers), kernel_seconds(brokers)
    done = subprocess.run(command, capture_output=True, text=True, timeout=seconds + 60)
    used, in_kernel = processor_seconds(brokers) - before, kernel_seconds(brokers) - kernel_before
    if done.returncode != 0:
        raise Failed(f"{' '.join(command)}: {done.stdout}{done.stderr}")
    [system] = json.loads((out / "load.json").read_text())["systems"]
    [measured] = system["rounds"]
    return {**measured["numbers"], "seconds": measured["seconds"], "cpu_s": used, "kernel_s": in_kernel}


def touch_memory(directory: Path, seconds: float) -> None:
    """Writes as much as a run of so many seconds may write, and deletes it. A virtual machine gives memory that idles back to its host, and
    what is written next is slow."""
    path = directory / "memory"
    with path.open("wb") as file:
        for _ in range(int(600 * seconds)):
            file.write(MEBIBYTE)
    path.unlink()


def warm(contender: Contender, shape: Shape, most: float, out: Path) -> None:
    piece, least = PIECE_SECONDS[contender.kind], WARM_SECONDS_LEAST[contender.kind]
    rates: list[float] = []
    while len(rates) * piece < most:
        rates.append(press(contender, shape, piece, out)["requests_per_s"])
        is_still = len(rates) > STILL and max(rates[-STILL:]) <= RISE * max(rates[:-STILL])
        if is_still and len(rates) * piece >= least:
            break
    say(f"{contender.name}, {shape.title}: warm after {len(rates) * piece} s: " + " ".join(f"{it:,.0f}" for it in rates))


def measure_load(
    work: Path, clusters: list[str], rounds: int, seconds: float, warm_seconds: float, running: ExitStack
) -> list[Contender]:
    contenders = [Contender(which, work, **TWO_IN_SYNC, **STANDS_STILL, **DELETES_SOON) for which in clusters]
    for contender in contenders:
        running.enter_context(contender.cluster).start()
        make_topic(contender.cluster, TOPIC, PARTITIONS, FIRST_LEADS, **SHORT_LOGS)
        touch_memory(work, seconds)
        for shape in SHAPES:
            warm(contender, shape, warm_seconds, work)
        contender.signal(signal.SIGSTOP)
    for number in range(rounds):
        for shape in SHAPES:
            for contender in contenders if number % 2 == 0 else reversed(contenders):
                touch_memory(work, seconds)
                contender.signal(signal.SIGCONT)
                # What the pause has cooled, and what the cluster does when it goes on, is not measured.
                press(contender, shape, PIECE_SECONDS[contender.kind], work)
                take(contender, shape, press(contender, shape, seconds, work))
                contender.signal(signal.SIGSTOP)
    return contenders


def take(contender: Contender, shape: Shape, measured: dict[str, float]) -> None:
    requests = measured["requests_per_s"] * measured["seconds"]
    gigabytes = measured["gigabytes_per_s"] * measured["seconds"]
    if shape.has_rate:
        for column, name in (("p50, us", "p50_us"), ("p99, us", "p99_us"), ("p99.9, us", "p999_us")):
            contender.note(shape.title, column, measured[name])
        contender.note(shape.title, "CPU of a request, us", measured["cpu_s"] / requests * 1e6)
    else:
        contender.note(shape.title, "GB/s", measured["gigabytes_per_s"])
        contender.note(shape.title, "CPU, s/GB", measured["cpu_s"] / gigabytes)
        contender.note(shape.title, "of that in the kernel", measured["kernel_s"] / gigabytes)


# -- failover


def measure_failover(work: Path, clusters: list[str], rounds: int) -> list[Contender]:
    contenders = [Contender(which, work, **TWO_IN_SYNC, **LEADERS_STAY) for which in clusters]
    for contender in contenders:
        with contender.cluster as cluster:
            cluster.start()
            make_topic(cluster, "failover", 1, FIRST_FOLLOWS)
            # The first rounds warm Kafka's brokers.
            for number in range(rounds + 2):
                died = kill_leader(cluster)
                if number >= 2:
                    contender.note("death of a leader", "to the next acknowledgement, s", died.acknowledged)
                    contender.note("death of a leader", "of that after another broker leads, s", died.acknowledged - died.noticed)
    return contenders


class Death(NamedTuple):
    """Seconds after a leader was killed."""

    # Another broker leads.
    noticed: float
    acknowledged: float


def kill_leader(cluster: Cluster) -> Death:
    """Kills the leader of the topic and starts it again. The first broker, which may be the controller too, comes last
    among the replicas, so it never leads. The client asks a survivor for the new leader all the time: others take up to a
    second longer, which is their own pause between two questions."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **QUIET})

    def leader_of(client: AdminClient) -> int:
        return client.list_topics("failover", timeout=30).topics["failover"].partitions[0].leader

    first = leader_of(admin)
    dying = next(it for it in cluster.brokers if it.number == first)
    survivor = next(it for it in cluster.brokers if it.number != first)
    watcher = AdminClient({"bootstrap.servers": survivor.address, **QUIET})
    leader_of(watcher)
    dying.kill()
    killed = time.monotonic()
    wait("another broker leads", lambda: leader_of(watcher) not in (first, -1), pause=0.005)
    noticed = time.monotonic() - killed
    producer = Producer({"bootstrap.servers": survivor.address, "acks": "all", "linger.ms": 0, **QUIET})
    acknowledged: list[float] = []

    def answered(error: KafkaError | None, _: Message) -> None:
        if error is not None:
            raise Failed(f"not acknowledged: {error}")
        acknowledged.append(time.monotonic() - killed)

    producer.produce("failover", b"x" * 100, partition=0, on_delivery=answered)
    producer.flush(60)
    dying.start()
    wait_for_replicas(cluster, "failover", 1)
    return Death(noticed, acknowledged[0])


# -- idle


def measure_idle(work: Path, clusters: list[str], rounds: int, seconds: float) -> list[Contender]:
    contenders = [Contender(which, work) for which in clusters]
    for contender in contenders:
        with contender.cluster as cluster:
            cluster.start()
            make_topic(cluster, "many", 4_000, FIRST_LEADS)
            time.sleep(60)
            for _ in range(rounds):
                before = processor_seconds(cluster.brokers)
                time.sleep(seconds)
                used = processor_seconds(cluster.brokers) - before
                contender.note("4,000 partitions at rest", "CPU of the three brokers, ms/s", used / seconds * 1e3)
    return contenders


# -- what is printed


def table(contenders: list[Contender]) -> str:
    """A table in Markdown: a row for each figure, a column for each cluster."""
    lines = ["| | | " + " | ".join(it.name for it in contenders) + " |", "|---|---|" + "--:|" * len(contenders)]
    for row, columns in contenders[0].figures.items():
        for column in columns:
            cells = (cell(it.figures[row][column]) for it in contenders)
            lines.append(f"| {row} | {column} | " + " | ".join(cells) + " |")
    return "\n".join(lines)


def cell(values: list[float]) -> str:
    def short(value: float) -> str:
        return f"{value:,.0f}" if value >= 1000 else f"{value:.3g}"

    return f"{short(statistics.median(values))} ({short(min(values))}-{short(max(values))})"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", nargs="*", choices=MEASURES, help="[default: all]")
    parser.add_argument("--clusters", default=",".join(CLUSTERS), help="some of them [default: %(default)s]")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5, help="of each run under load; an idle one has four times as many")
    parser.add_argument("--warm", type=float, default=240, help="most seconds for which a broker is warmed under a load")
    parser.add_argument("--dir", type=Path, help="where the logs go [default: a temporary directory]")
    parsed: Any = parser.parse_args()
    clusters = parsed.clusters.split(",")
    if not set(clusters) <= CLUSTERS.keys():
        parser.error(f"--clusters takes some of {', '.join(CLUSTERS)}")
    work = Path(tempfile.mkdtemp(prefix="millstream-figures-", dir=parsed.dir))
    try:
        for what in parsed.what or MEASURES:
            if what == "load":
                with ExitStack() as running:
                    contenders = measure_load(work / what, clusters, parsed.rounds, parsed.seconds, parsed.warm, running)
            elif what == "failover":
                contenders = measure_failover(work / what, clusters, parsed.rounds)
            else:
                contenders = measure_idle(work / what, clusters, parsed.rounds, parsed.seconds * 4)
            print(table(contenders), flush=True)
    finally:
        shutil.rmtree(work, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
