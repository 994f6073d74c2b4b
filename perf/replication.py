"""What replication waits for and what it writes: three combined nodes of one shard, three replicas, acks=all.

    perf/replication new=target/dist/millstream old=PATH floor
    perf/replication --check --rows syncs,links --seconds 5 --rounds 1

Times are relative to a planted delay of 100 ms, so they depend little on the machine. A steady producer sends a request
with four batches of 1 KiB every 23 ms, without waiting for responses. The systems alternate within each round, and
every run has a new cluster. The table shows the median of the rounds and their range.

Count `bytes` on an idle machine. A broker that stalls gets larger appends, which need less padding and are not staged.

It needs root, /dev/fuse, Linux perf and what `tests/clients/setup.sh python` installs. Data lies below TMPDIR.
MILLSTREAM (default target/dist/millstream) is the command line and, for `bytes`, the generator.

Rows:
"""

import argparse
import json
import math
import signal
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from tests.harness import MILLSTREAM, Cluster, Failed, Node, free_ports, run_main, say, slow_disk, wait, wire
from tests.harness.network import inside
from tests.harness.nodes import KAFKA_PROTOCOLS
from tests.harness.records import batch_of
from tests.harness.slow_links import slow_links
from . import counters
from .results import print_table, summary
from .yardsticks import FLOOR, floor_cluster

NODES, PARTITIONS, RECORD_BYTES = 3, 12, 1024
# Of a sync, and of a round trip.
DELAY_SECONDS = 0.1
# No divisor of the delay, so that requests arrive in every phase of a sync.
STEADY_INTERVAL_SECONDS = 0.023
LONE_INTERVAL_SECONDS = 3 * DELAY_SECONDS
WARMUP_SECONDS = 2
# After a load, until the journal is filled ahead and the checkpoints are written.
SETTLE_SECONDS = 10
DISK_MEGABYTES = 4096
# The default of millstream.journal.bytes.
JOURNAL_BYTES = 128 << 20
SETTINGS = {"min.insync.replicas": "2", "num.shards": "1", "shard.cpus": "none", "shard.spin.us": "0",
            "millstream.metrics.listener": ""}


@dataclass(frozen=True)
class Figure:
    """A line of the table, and its upper limits."""

    title: str
    required: float | None = None
    goal: float | None = None


SYNCS = Figure("Durable median, in syncs", 2, 1.4)
BESIDE = Figure("Delay of a buffered topic beside a durable one, in syncs", 0.25, 0.05)
STEADY = Figure("A steady producer against a lone one, over slow links", 1.2, 1.05)
LONE = Figure("The lone one, in round trips")
BYTES = Figure("Bytes written per durable payload byte and copy", 2.5, 2.3)
FIRST_BYTES = Figure("The same during the journal's first lap")
BYTES_LATENCY = Figure("Mean produce latency after that lap, in ms")
IDLE_CPU = Figure("CPU of an idle broker, in ms per second")
IDLE_WAKEUPS = Figure("Wake-ups of its threads per second")
Figures = dict[Figure, float]


@dataclass
class Run:
    """One measurement of one system. The floor has no `binary`."""

    options: argparse.Namespace
    binary: Path | None
    properties: dict[str, str]
    directory: Path

    def cluster(self, floor_writes_in_flight: int = 1) -> Cluster:
        if not self.binary:
            return floor_cluster(self.directory, NODES, f"-w{floor_writes_in_flight}")
        cluster = Cluster(self.directory, 0, ["millstream"] * NODES, voters=NODES, **SETTINGS | self.properties)
        for node in cluster.brokers:
            node.binary = self.binary
        return cluster

    @contextmanager
    def started(self, cluster: Cluster) -> Iterator[None]:
        with cluster:
            cluster.start()
            if self.binary:
                cluster.wait_until_whole()
            yield
            # A leader that has dropped a follower would wait for less.
            if self.binary and json.loads(cluster.millstream("cluster", "--json"))["under_replicated"]:
                raise Failed("a replica has fallen out of sync")

    @contextmanager
    def on_slow_disks(self, *topics: str) -> Iterator[list[Node]]:
        """Each node has its own disk, which slows down once the topics have had a warm-up."""
        cluster = self.cluster(floor_writes_in_flight=4)
        with ExitStack() as stack:
            disks = [stack.enter_context(slow_disk.slow_disk(it.log_dirs[0], DISK_MEGABYTES)) for it in cluster.brokers]
            stack.enter_context(self.started(cluster))
            for topic in topics:
                create_and_warm(cluster.brokers, topic)
            for set_delay in disks:
                set_delay(DELAY_SECONDS)
            yield cluster.brokers


def batches_for(leader: Node) -> dict[int, bytes]:
    return dict.fromkeys(range(leader.number - 1, PARTITIONS, NODES), batch_of(RECORD_BYTES))


def create_and_warm(nodes: list[Node], topic: str) -> None:
    """The topic named "durable" has flush.messages=1."""
    replicas = [[1 + (partition + it) % NODES for it in range(NODES)] for partition in range(PARTITIONS)]
    with closing(wire.Wire(nodes[0].port)) as admin:
        admin.create_topic(topic, PARTITIONS, [("flush.messages", "1")] * (topic == "durable"), replicas)

    def serves(node: Node) -> bool:
        with closing(wire.Wire(node.port)) as client:
            try:
                return bool(client.produce(topic, batches_for(node), acks=-1))
            except Failed:
                return False

    wait(f"the leaders of '{topic}' serve", lambda: all(map(serves, nodes)))
    latencies(nodes, topic, WARMUP_SECONDS)


def latencies(leaders: list[Node], topic: str, seconds: float,
              interval: float = STEADY_INTERVAL_SECONDS) -> list[float]:
    """Runs a producer for each leader. Returns the time of each request, in delays."""
    count = math.ceil(seconds / interval)

    def produce(leader: Node) -> list[float]:
        body, sent, times = wire.produce_body(topic, batches_for(leader), acks=-1), [], []

        def send() -> None:
            began = time.monotonic()
            for number in range(count):
                time.sleep(max(0, began + number * interval - time.monotonic()))
                sent.append(time.monotonic())
                client.send(wire.frame(wire.PRODUCE, 7, number, body))

        with ThreadPoolExecutor(1) as sender, closing(wire.Wire(leader.port)) as client:
            sender.submit(send)
            for number in range(count):
                wire.produced(topic, client.answer())
                times.append((time.monotonic() - sent[number]) / DELAY_SECONDS)
        return times

    with ThreadPoolExecutor(len(leaders)) as pool:
        return [it for times in pool.map(produce, leaders) for it in times]


def delayed_median(times: list[float]) -> float:
    """Of requests that must each have waited for the planted delay."""
    if min(times) < 1:
        raise Failed(f"a request was acknowledged after {min(times):.2f} of the planted delay")
    return median(times)


def syncs(run: Run) -> Figures:
    """a steady producer for each leader of a durable topic, on the disks of tests/harness/slow_disk.py"""
    with run.on_slow_disks("durable") as nodes:
        return {SYNCS: delayed_median(latencies(nodes, "durable", run.options.seconds))}


def beside(run: Run) -> Figures:
    """on those disks, what 20 durable requests/s add to the median of a steady producer of a buffered topic"""
    # The floor has one topic.
    if not run.binary:
        return {}
    seconds = run.options.seconds
    with run.on_slow_disks("buffered", "durable") as nodes, ThreadPoolExecutor(1) as pool:
        alone = median(latencies(nodes[:1], "buffered", seconds / 4))
        durable = pool.submit(latencies, nodes[:1], "durable", seconds, 1 / 20)
        together = median(latencies(nodes[:1], "buffered", seconds))
        delayed_median(durable.result())
        return {BESIDE: together - alone}


def links(run: Run) -> Figures:
    """the medians of a steady producer and of single requests, with a relay between any two brokers"""
    cluster, targets = run.cluster(), {}
    for node in cluster.brokers:
        relay, port = free_ports(2)
        if run.binary:
            node.properties |= {
                "listeners": f"{node.properties['listeners']},PEERS://{node.host}:{port}",
                "advertised.listeners": f"PLAINTEXT://{node.address},PEERS://{node.host}:{relay}",
                "listener.security.protocol.map": f"{KAFKA_PROTOCOLS},PEERS:PLAINTEXT",
                "inter.broker.listener.name": "PEERS",
            }
        else:
            node.peer_port, port = relay, node.port
        targets[relay] = port
    with slow_links(targets, DELAY_SECONDS), run.started(cluster):
        create_and_warm(cluster.brokers, "buffered")
        leader, seconds = cluster.brokers[:1], run.options.seconds
        lone = delayed_median(latencies(leader, "buffered", max(2, seconds / 4), LONE_INTERVAL_SECONDS))
        return {STEADY: delayed_median(latencies(leader, "buffered", seconds)) / lone, LONE: lone}


def written(run: Run) -> Figures:
    """the brokers' writes (perf/counters.py) for keyed records of 1 KiB over 100 durable partitions, at --rate"""
    if reason := counters.why_unavailable():
        raise Failed(reason)
    cluster, rate = run.cluster(), run.options.rate
    load = f"--json --timeout=120 -t durable --producers 2 --consumers 2 -r {rate} -s {RECORD_BYTES} --warmup=0s"

    def count(seconds: float) -> tuple[int, int, float]:
        """The bytes that a broker writes, the payload, and the mean produce latency in ms."""
        with counters.WrittenBytes((it.process.pid for it in cluster.brokers), run.directory / "trace") as counting:
            counting.enable()
            report = json.loads(cluster.millstream("bench", *load.split(), f"--duration={seconds}s"))
            if not report["kept_up"]:
                say("warning: the rate was not sustained, which lowers the bytes written")
            payload = report["produced"]["records"] * RECORD_BYTES
            return counting.finish() // NODES, payload, report["latency_us"]["produce"]["mean"] / 1000

    with run.started(cluster):
        cluster.millstream("topics", "create", "durable", "-p", "100", "-r", str(NODES), "-c", "flush.messages=1")
        first_bytes = first_payload = 0
        while first_payload < JOURNAL_BYTES:
            total, payload, _ = count(math.ceil((JOURNAL_BYTES - first_payload) / RECORD_BYTES / rate))
            first_bytes, first_payload = first_bytes + total, first_payload + payload
        total, payload, latency_ms = count(run.options.seconds)
    if total < payload:
        raise Failed(f"only {total} written bytes were counted for a payload of {payload}")
    return {BYTES: total / payload, FIRST_BYTES: first_bytes / first_payload, BYTES_LATENCY: latency_ms}


def idle(run: Run) -> Figures:
    """brokers without clients, once a buffered and a durable topic have had a warm-up"""
    if not run.binary:
        return {}
    cluster, seconds = run.cluster(), run.options.seconds

    def scheduled() -> dict[Path, list[int]]:
        """By thread: its CPU time and its wait for a CPU in ns, and how often it has run."""
        threads = (path for it in cluster.brokers for path in Path(f"/proc/{it.process.pid}/task").glob("*/schedstat"))
        found = {}
        for path in threads:
            with suppress(OSError):  # the thread has ended
                found[path] = list(map(int, path.read_text().split()))
        return found

    with run.started(cluster):
        for topic in "buffered", "durable":
            create_and_warm(cluster.brokers, topic)
        time.sleep(SETTLE_SECONDS)
        before = scheduled()
        time.sleep(seconds)
        after = scheduled()
    ns, runs = (sum(it[field] - before.get(path, [0] * 3)[field] for path, it in after.items()) for field in (0, 2))
    return {IDLE_CPU: ns / 1e6 / seconds / NODES, IDLE_WAKEUPS: runs / seconds / NODES}


ROWS: dict[str, Callable[[Run], Figures]] = {"syncs": syncs, "beside": beside, "links": links, "bytes": written,
                                             "idle": idle}


def system(text: str) -> tuple[str, Path | None, dict[str, str]]:
    if text == FLOOR:
        return FLOOR, None, {}
    (name, binary), *properties = (it.split("=", 1) for it in text.split(","))
    if not Path(binary).is_file():
        raise argparse.ArgumentTypeError(f"{binary} is not a file")
    return name, Path(binary).resolve(), dict(properties)


def parse_options() -> argparse.Namespace:
    rows = "".join(f"  {name:<8}{row.__doc__}\n" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(description=__doc__ + rows, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("systems", nargs="*", type=system, default=[("Millstream", MILLSTREAM, {})], metavar="SYSTEM",
                        help="NAME=BINARY[,PROPERTY=VALUE...] or `floor`; default: MILLSTREAM")
    parser.add_argument("--rows", type=lambda text: text.split(","), default=list(ROWS), metavar="ROW,...")
    parser.add_argument("--seconds", type=float, default=30, help="length of each measurement (%(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="measurements per row and system (%(default)s)")
    parser.add_argument("--rate", type=int, default=10_000, help="records/s of the row `bytes` (%(default)s)")
    parser.add_argument("--check", action="store_true", help="exit with 1 if the first system misses a required figure")
    options = parser.parse_args()
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}")
    if min(options.seconds, options.rounds, options.rate) <= 0:
        parser.error("times and counts must be above 0")
    if len({name for name, _, _ in options.systems}) < len(options.systems):
        parser.error("two systems have the same name")
    if not MILLSTREAM.exists():
        parser.error(f"{MILLSTREAM} does not exist; run `cargo build --profile dist` or set MILLSTREAM")
    return options


def measure(options: argparse.Namespace) -> Iterator[tuple[str, Figure, float]]:
    if {"syncs", "beside"} & set(options.rows):
        with tempfile.TemporaryDirectory() as directory:
            slow_disk.prove(Path(directory) / "disk", DELAY_SECONDS)
    for row in options.rows:
        for number in range(options.rounds):
            for name, binary, properties in options.systems[::-1] if number % 2 else options.systems:
                with tempfile.TemporaryDirectory(prefix="millstream-replication-") as directory:
                    for figure, value in ROWS[row](Run(options, binary, properties, Path(directory))).items():
                        say(f"round {number + 1} of {options.rounds}, {name}: {figure.title}: {value:.2f}")
                        yield name, figure, value


def main() -> int:
    options = parse_options()
    inside()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    names = [name for name, _, _ in options.systems]
    results: dict[Figure, dict[str, list[float]]] = defaultdict(lambda: {name: [] for name in names})
    for name, figure, value in measure(options):
        results[figure][name].append(round(value, 3))
    print_table([f"Rounds of {options.seconds:g} s", *names, "required", "goal"],
                [[it.title, *map(summary, runs.values()), it.required, it.goal] for it, runs in results.items()])
    missed = [it for it, runs in results.items()
              if it.required and runs[names[0]] and median(runs[names[0]]) > it.required]
    for figure in missed:
        print(f"REQUIRED MISSED by {names[0]}: {figure.title}")
    return int(options.check and bool(missed))


if __name__ == "__main__":
    run_main(main)
