"""What activating shards costs on real processes, and what an idle broker with many shards has.

step   Brokers with two shards go from a pause to saturation and back, with one replica and with three, buffered and
       durable. Prints when the second shard was active, and the longest wait of any request for a move.
rate   The highest rate of one such broker, beside that with both shards always active, in alternating rounds.
light  Journal syncs and thread sleeps of three brokers under a light durable load, with 16 shards against one.
       A ratio above 2 fails the run.
idle   Threads, journals and memory of a broker with 96 shards, after a light durable load.
sockets
       The most sockets of any broker among ten with 16 active shards, from the creation of their topics until the
       shards share connections. They replicate up to 1,000 records a second. More than 200 sockets fail the run.

In `step` and `rate`, producers write keyed records of 100 bytes to all partitions as fast as they can.
Any failed produce fails the run. MILLSTREAM is the binary (default target/dist/millstream).
"""

import argparse
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tests.harness import MILLSTREAM, Cluster, Failed, Node, free_ports, run_main, wait
from tests.harness.metrics import BY_SHARD, samples

PARTITIONS = 96
# A durable produce mostly waits for the disk, so it takes more producers to keep a shard busy.
PRODUCERS, DURABLE_PRODUCERS = 2, 16
SECONDS_MAX = 30
SOCKETS_MAX = 200
LIGHT_RATIO_MAX = 2
LIGHT_INTERVAL_SECONDS = 0.1
# Longer than the default of millstream.replica.connection.sharing.ms.
SHARING_SECONDS = 45
# Keys and small batches make a request more work for the broker than for its producer.
LINES = "\n".join(f"{key:04}:{'x' * 96}" for key in range(1000))
PRODUCER_FLAGS = ["--quiet", "--key-separator=:", "--batch-bytes=500"]
SETTINGS = {
    "num.shards": "2",
    "millstream.shard.gather.ms": "3000",
    "log.segment.bytes": str(16 << 20),
    "log.retention.bytes": str(16 << 20),
    "log.retention.check.interval.ms": "1000",
    "log.initial.task.delay.ms": "1000",
    "log.segment.delete.delay.ms": "0",
}


@dataclass
class Brokers:
    cluster: Cluster
    directory: Path
    metrics: list[str]

    def samples(self, metric: str) -> list[float]:
        """Those of all brokers, without labels or by shard."""
        return [value for address in self.metrics for value in samples(address, metric, BY_SHARD)]

    def producer(self) -> list[str]:
        return [str(MILLSTREAM), "produce", "load", *PRODUCER_FLAGS, "-b", self.cluster.bootstrap]

    def records(self) -> float:
        return sum(self.samples("kafka_server_brokertopicmetrics_messagesin_total"))


@contextmanager
def brokers(count: int, is_durable: bool, settings: dict[str, str]) -> Iterator[Brokers]:
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), 0, ["millstream"] * count, voters=1) as cluster:
        metrics = [f"127.0.0.1:{port}" for port in free_ports(count)]
        for broker, address in zip(cluster.brokers, metrics, strict=True):
            broker.properties |= SETTINGS | settings | {"millstream.metrics.listener": address}
            if count > 1:
                broker.properties |= {"shard.cpus": "none", "shard.spin.us": "0"}
        cluster.start()
        # One broker leads every partition, so that even on a small machine one of its shards gets busy.
        replicas = ":".join(str(node) for node in range(1, count + 1))
        flags = ["--replica-assignment", ",".join([replicas] * PARTITIONS), *["-c", "flush.messages=1"] * is_durable]
        cluster.eventually("topics", "create", "load", *flags)
        yield Brokers(cluster, Path(name), metrics)


@contextmanager
def load(target: Brokers, count: int = PRODUCERS) -> Iterator[None]:
    with ExitStack() as stack:
        producers = []
        for index in range(count):
            # Further producers must not take the cores of the shards, whose waits are measured.
            nice = ["nice", "-n", "19"] * (index >= PRODUCERS)
            lines = stack.enter_context(subprocess.Popen([*nice, "yes", LINES], stdout=subprocess.PIPE))
            stack.callback(lines.kill)
            producers.append(stack.enter_context(subprocess.Popen(nice + target.producer(), stdin=lines.stdout)))
            stack.callback(producers[-1].kill)
        yield
        if any(producer.poll() is not None for producer in producers):
            raise Failed("a producer has ended")


def step(count: int, is_durable: bool) -> None:
    with brokers(count, is_durable, {}) as target:
        def active() -> float:
            return max(target.samples("millstream_active_shards"))

        wait("one active shard", lambda: active() == 1, SECONDS_MAX)
        with load(target, DURABLE_PRODUCERS if is_durable else PRODUCERS):
            began = time.monotonic()
            wait("two active shards", lambda: active() == 2, SECONDS_MAX, pause=0.05)
            seconds = time.monotonic() - began
            time.sleep(3)
        wait("one active shard", lambda: active() == 1, SECONDS_MAX)
        time.sleep(1)
        failed = sum(target.samples("kafka_server_brokertopicmetrics_failedproducerequests_total"))
        if failed:
            raise Failed(f"{failed:.0f} produces have failed")
        print(f"{count} replicas, {'durable' if is_durable else 'buffered'}: two shards after {seconds:.2f} s; "
              f"{sum(target.samples('millstream_shard_moves_total')):.0f} partitions moved; the longest wait was "
              f"{1000 * max(target.samples('millstream_shard_move_wait_max_seconds')):.1f} ms")


def rate(rounds: int, seconds: float) -> None:
    rates: dict[str, list[float]] = {"1": [], "2": []}
    for _ in range(rounds):
        for least, results in rates.items():
            with brokers(1, False, {"millstream.shard.active.min": least}) as target, load(target):
                time.sleep(3)
                before, began = target.records(), time.monotonic()
                time.sleep(seconds)
                results.append((target.records() - before) / (time.monotonic() - began))
    for least, results in rates.items():
        print(f"at least {least} active: {statistics.median(results):,.0f} records/s "
              f"({min(results):,.0f} to {max(results):,.0f})")
    print(f"ratio of the medians: {statistics.median(rates['1']) / statistics.median(rates['2']):.2f}")


def thread_sleeps(node: Node) -> int:
    count = 0
    for path in Path(f"/proc/{node.pid}/task").glob("*/status"):
        with suppress(FileNotFoundError, ProcessLookupError):
            count += int(path.read_text().split("\nvoluntary_ctxt_switches:")[1].split()[0])
    return count


def light_costs(shards: int, seconds: float) -> tuple[float, float]:
    """Syncs and sleeps for each burst of 100 keyed records."""
    burst = "".join(LINES.splitlines(keepends=True)[:100]).encode()
    with brokers(3, True, {"num.shards": str(shards)}) as target:
        def totals() -> tuple[float, int]:
            sleeps = sum(thread_sleeps(it) for it in target.cluster.brokers)
            return sum(target.samples("millstream_journal_commits_total")), sleeps

        with subprocess.Popen(target.producer(), stdin=subprocess.PIPE, bufsize=0) as producer:
            def send(bursts: int) -> None:
                assert producer.stdin is not None
                for _ in range(bursts):
                    producer.stdin.write(burst)
                    time.sleep(LIGHT_INTERVAL_SECONDS)

            bursts = round(seconds / LIGHT_INTERVAL_SECONDS)
            send(bursts)  # The shards gather, and the followers catch up.
            before = totals()
            send(bursts)
            after = totals()
        if producer.returncode != 0:
            raise Failed("the producer has failed")
        return (after[0] - before[0]) / bursts, (after[1] - before[1]) / bursts


def light(seconds: float) -> None:
    one, many = light_costs(1, seconds), light_costs(16, seconds)
    for name, base, cost in zip(["syncs", "sleeps"], one, many, strict=True):
        print(f"{name} for a burst: {cost:.1f} with 16 shards, {base:.1f} with one; ratio {cost / base:.2f}")
        if cost > LIGHT_RATIO_MAX * base:
            raise Failed(f"16 shards have more than {LIGHT_RATIO_MAX} times the {name} of one")


def idle() -> None:
    with brokers(1, True, {"num.shards": "96"}) as target:
        subprocess.run(target.producer(), input=f"{LINES}\n".encode() * 2, check=True)
        time.sleep(15)
        process = target.cluster.brokers[0].process
        assert process is not None
        status = dict(line.split(":\t") for line in Path(f"/proc/{process.pid}/status").read_text().splitlines())
        journals = [path for path in target.directory.rglob("millstream.journal.*") if path.suffix != ".ledger"]
        print(f"96 shards: {status['Threads']} threads, {len(journals)} journals, "
              f"{int(status['RssAnon'].split()[0]) // 1024} MiB of anonymous memory")


def open_sockets(node: Node) -> int:
    count = 0
    for path in Path(f"/proc/{node.pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            count += os.readlink(path).startswith("socket:")
    return count


def sockets(partitions: int) -> None:
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), 0, ["millstream"] * 10, voters=3) as cluster:
        for broker in cluster.brokers:
            broker.properties |= {
                "num.shards": "16", "millstream.shard.active.min": "16", "shard.cpus": "none", "shard.spin.us": "0",
                "broker.session.timeout.ms": "40000",
            }
        cluster.start()
        # This succeeds once all brokers have registered.
        cluster.eventually("topics", "create", "wide", "--partitions", "1", "--replication-factor", "10")
        # The second one stands for the topics of the three coordinators.
        for topic, count in ("load", partitions), ("others", 3 * 50):
            cluster.millstream("topics", "create", topic, "--partitions", str(count), "--replication-factor", "3")
        counts, until = [], time.monotonic() + SHARING_SECONDS
        while time.monotonic() < until:
            cluster.millstream("produce", "load", "--quiet", "--key-separator=:", given=LINES)
            for _ in range(10):
                counts.append(max(open_sockets(it) for it in cluster.brokers))
                time.sleep(0.1)
        print(f"ten brokers of 16 active shards: at most {max(counts)} sockets, and {counts[-1]} in the end")
        if max(counts) > SOCKETS_MAX:
            raise Failed(f"a broker has had more than {SOCKETS_MAX} sockets")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", default="step,rate,light,idle,sockets")
    parser.add_argument("--partitions", type=int, default=192, help="of the row sockets")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=20)
    options = parser.parse_args()
    rows = options.rows.split(",")
    if "step" in rows:
        for count, is_durable in (1, False), (1, True), (3, False), (3, True):
            step(count, is_durable)
    if "rate" in rows:
        rate(options.rounds, options.seconds)
    if "light" in rows:
        light(options.seconds)
    if "idle" in rows:
        idle()
    if "sockets" in rows:
        sockets(options.partitions)


if __name__ == "__main__":
    run_main(main)
