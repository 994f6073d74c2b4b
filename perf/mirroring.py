"""What a mirror costs, how far it lags, and what it carries over a long round trip.

Source and copy are single Millstream brokers with one shard. `millstream bench` produces keyed, uncompressed records of
1 KiB over 100 partitions. Figures are the median of the rounds, with their range; a MB is a million bytes of values.
MILLSTREAM is the binary (default target/dist/millstream). `cpu` needs `tests/clients/setup.sh java connect`. `distance`
needs root and `tests/clients/setup.sh python`.

Parts:
"""

import argparse
import json
import os
import selectors
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.harness import (
    CACHE, MILLSTREAM, START_SECONDS, Cluster, Failed, Node, java, processor_seconds, run_main, say, wait,
)
from tests.harness.long_links import long_link
from tests.harness.network import Network, inside
from tests.harness.nodes import AS_SHIPPED
from tests.harness.wire import FETCH, Wire, fetch_body, frame, string

Options = argparse.Namespace

TOPIC, PARTITIONS, RECORD_BYTES = "load", 100, 1024
# The producer's linger: batches of about one record, and of about twenty at the default rate.
LINGERS = "1ms", "100ms"
WARMUP_SECONDS = 3
WATCHED_PARTITIONS = range(0, PARTITIONS, 20)
ROUND_TRIP_SECONDS = 0.05
IDLE_TOPIC_PARTITIONS = 2000
# No load outlives a script that was killed by more than this.
LOAD_SECONDS_MAX = 900
# From asm/socket.h.
SO_TIMESTAMPNS = 35


def summary(values: list[float], digits: int) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})"


def megabytes(records: int) -> float:
    return records * RECORD_BYTES / 1e6


@contextmanager
def broker(kind: str = "millstream", network: Network | None = None) -> Iterator[Cluster]:
    """A running cluster of one node; with a network, in a namespace of its own."""
    properties = {"log_segment_delete_delay_ms": "0", "auto_create_topics_enable": "false"}
    properties |= {"num_shards": "1"} if kind == "millstream" else {"offsets_topic_replication_factor": "1"}
    hosts = [network.host()] if network else None
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), 0, [kind], hosts, **properties) as cluster:
        cluster.brokers[0].java_options = AS_SHIPPED
        if network:
            network.settle(cluster.brokers[0])
        cluster.start()
        cluster.wait_until_whole()
        yield cluster


@contextmanager
def new_source(network: Network | None = None) -> Iterator[Cluster]:
    with broker(network=network) as source:
        source.millstream("topics", "create", TOPIC, f"--partitions={PARTITIONS}")
        yield source


@contextmanager
def load(source: Cluster, rate: int | str, linger: str) -> Iterator[None]:
    command = [str(MILLSTREAM), "bench", "-b", source.bootstrap, f"--topic={TOPIC}", "--mode=produce", f"--rate={rate}",
               f"--record-size={RECORD_BYTES}", f"--linger={linger}", "--warmup=0", f"--duration={LOAD_SECONDS_MAX}s"]
    with tempfile.TemporaryFile("w+") as log, subprocess.Popen(command, stdout=log, stderr=log) as producer:
        try:
            yield
            if producer.poll() is not None:
                log.seek(0)
                raise Failed(f"the load has ended:\n{log.read()[-2000:]}")
        finally:
            producer.kill()


def records(cluster: Cluster) -> int:
    """Those of the topic; 0 until it is served."""
    done = cluster.run("topics", "offsets", TOPIC, "--json")
    return 0 if done.returncode else sum(it["end"] or 0 for it in json.loads(done.stdout)["offsets"])


def create_mirror(source: Cluster, copy: Cluster, *flags: str) -> None:
    copy.millstream("mirror", "create", "bench", f"--source={source.bootstrap}", "--topics=.*", *flags)


def wait_until_copying(copy: Cluster, partitions: int) -> None:
    def is_copying() -> bool:
        found = json.loads(copy.millstream("mirror", "status", "bench", "--json"))["partitions"]
        return sum(it["state"] == "copying" and it["source_end"] is not None for it in found) == partitions

    wait(f"the mirror copies {partitions} partitions", is_copying, START_SECONDS, 0.5)


# -- cpu


class MirrorMaker(Node):
    """A dedicated MirrorMaker 2 that copies records under their topics' own names, and otherwise has its defaults."""

    def __init__(self, source: Cluster, copy: Cluster) -> None:
        super().__init__("MirrorMaker", 2, copy.brokers[0].directory.with_name("mirror-maker"), ("", 0), {})
        topics = "config.storage", "offset.storage", "status.storage", "checkpoints.topic", "offset-syncs.topic"
        self.properties = {
            "clusters": "source,copy",
            "source.bootstrap.servers": source.bootstrap,
            "copy.bootstrap.servers": copy.bootstrap,
            "source->copy.enabled": "true",
            "source->copy.topics": TOPIC,
            "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
            "emit.heartbeats.enabled": "false",
            "sync.topic.acls.enabled": "false",
            "plugin.discovery": "service_load",
            "replication.factor": "1",
            **{f"{it}.replication.factor": "1" for it in topics},
        }

    def command(self) -> list[str]:
        path = self.directory / "mm2.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in self.properties.items()))
        main = "org.apache.kafka.connect.mirror.MirrorMaker"
        return java(main, str(path), options=AS_SHIPPED, jars=CACHE / "connect")


def measure_copier(name: str, source: Cluster, copy: Cluster, warm: float, options: Options) -> list[float]:
    """Prints a row for each load, and returns their MB per CPU second. All of the copy's nodes count."""
    medians = []
    for linger in LINGERS:
        say(f"{name}, linger {linger}")
        rates, cores, yields = [], [], []
        with load(source, options.rate, linger):
            time.sleep(warm)
            for _ in range(options.rounds):
                count, used, began = records(copy), processor_seconds(copy.nodes), time.monotonic()
                time.sleep(options.seconds)
                count, used = records(copy) - count, processor_seconds(copy.nodes) - used
                seconds = time.monotonic() - began
                rates.append(megabytes(count) / seconds)
                cores.append(used / seconds)
                yields.append(megabytes(count) / used)
            behind = max(records(source) - records(copy), 0) / options.rate
        cells = name, linger, summary(rates, 1), summary(cores, 2), summary(yields, 1), f"{behind:.1f}"
        print(f"| {' | '.join(cells)} |")
        medians.append(statistics.median(yields))
        wait(f"{name} catches up", lambda: records(copy) >= records(source), START_SECONDS, 0.5)
        warm = max(warm / 4, WARMUP_SECONDS)
    return medians


def cpu(options: Options) -> None:
    """MB copied per CPU second of the destination at a fixed rate, beside MirrorMaker 2, whose process counts together
    with its destination broker. The source does not count."""
    if not (CACHE / "connect").is_dir():
        raise Failed("there is no MirrorMaker: run tests/clients/setup.sh java connect")
    print(f"| {options.rate:,} records/s | Linger | Copied, MB/s | Cores | MB per CPU second | Behind at the end, s |")
    print("|---|---|--:|--:|--:|--:|")
    with new_source() as source, broker() as copy:
        create_mirror(source, copy)
        wait_until_copying(copy, PARTITIONS)
        ours = measure_copier("Mirror", source, copy, WARMUP_SECONDS, options)
    with new_source() as source, broker(options.destination) as copy:
        maker = MirrorMaker(source, copy)
        # So that it is counted and ends with the cluster.
        copy.controllers = [maker]
        maker.start(wait_for_port=False)
        source.millstream("produce", TOPIC, given="first\n")
        wait("MirrorMaker copies a record", lambda: records(copy) > 0, START_SECONDS, 0.5)
        name = f"MirrorMaker 2 into {options.destination.title()}"
        theirs = measure_copier(name, source, copy, options.warm, options)
    ratios = (f"{a / b:.1f} times with linger {linger}" for a, b, linger in zip(ours, theirs, LINGERS, strict=True))
    print(f"\nThe mirror's bytes per CPU second over MirrorMaker's: {', '.join(ratios)}\n")


# -- lag


class Watcher:
    """Keeps a fetch waiting at the end of a partition, and notes when the kernel has received each new high watermark.
    That leaves this process's own delays out, unless it is late with the next fetch."""

    def __init__(self, node: Node, partition: int) -> None:
        self.socket, self.partition = Wire(node.port, None, node.host).socket, partition
        self.socket.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        self.ends, self.times_ns = [0], [0]
        self.fetch()

    def fetch(self) -> None:
        """Fetch 4, for a single batch."""
        self.socket.sendall(frame(FETCH, 4, 0, fetch_body(TOPIC, {self.partition: self.ends[-1]}, 1)))

    def receive(self) -> None:
        size, control, _, _ = self.socket.recvmsg(4, socket.CMSG_SPACE(16), socket.MSG_WAITALL)
        if not size:
            raise Failed("a broker has closed a consumer's connection")
        response = self.socket.recv(int.from_bytes(size), socket.MSG_WAITALL)
        # They follow the correlation id, the throttle time, the topic and the partition's index.
        error, end = struct.unpack_from(">hq", response, 20 + len(string(TOPIC)))
        if error:
            raise Failed(f"a fetch has failed with error {error}")
        if end > self.ends[-1]:
            seconds, nanoseconds = struct.unpack("qq", control[0][2])
            self.ends.append(end)
            self.times_ns.append(seconds * 10**9 + nanoseconds)
        self.fetch()

    def readable_ns(self, offset: int) -> int:
        return self.times_ns[bisect_right(self.ends, offset)]


def lag(options: Options) -> None:
    """The time from a record being readable at the source to being readable at the copy, with linger 1 ms. A consumer
    waits on both sides of every twentieth partition; more would take the CPU from the brokers."""
    with new_source() as source, broker() as copy, selectors.DefaultSelector() as selector, ExitStack() as sockets:
        create_mirror(source, copy)
        wait_until_copying(copy, PARTITIONS)
        pairs = [(Watcher(source.brokers[0], it), Watcher(copy.brokers[0], it)) for it in WATCHED_PARTITIONS]
        for watcher in (it for pair in pairs for it in pair):
            selector.register(sockets.enter_context(watcher.socket), selectors.EVENT_READ, watcher)

        def watch(seconds: float) -> list[int]:
            """Returns the source's ends afterwards."""
            until = time.monotonic() + seconds
            while (left := until - time.monotonic()) > 0:
                for key, _ in selector.select(left):
                    key.data.receive()
            return [original.ends[-1] for original, _ in pairs]

        def has_arrived() -> bool:
            watch(0.1)
            return all(copied.ends[-1] >= end for (_, copied), end in zip(pairs, bounds[-1], strict=True))

        with load(source, options.rate, LINGERS[0]):
            bounds = [watch(WARMUP_SECONDS), *(watch(options.seconds) for _ in range(options.rounds))]
            wait("the copy has the measured records", has_arrived, pause=0)
    rounds = []
    for starts, ends in zip(bounds, bounds[1:], strict=False):
        rounds.append([
            (copied.readable_ns(offset) - original.readable_ns(offset)) / 1e6
            for (original, copied), start, end in zip(pairs, starts, ends, strict=True)
            for offset in range(start, end)
        ])
    if min(map(len, rounds)) < 2:
        raise Failed("too few records have reached the watched partitions")
    rates = [len(it) * PARTITIONS / len(pairs) / options.seconds for it in rounds]
    percentiles = [statistics.quantiles(it, n=100, method="inclusive") for it in rounds]
    p50, p99 = (summary([it[percent - 1] for it in percentiles], 2) for percent in (50, 99))
    print("| Records/s, by the sample | Lag p50, ms | p99, ms | Maximum, ms |\n|--:|--:|--:|--:|")
    print(f"| {summary(rates, 0)} | {p50} | {p99} | {max(map(max, rounds)):.1f} |\n")


# -- distance


def round_trip_ms(here: Node, there: Node) -> float:
    """That of a TCP handshake."""
    connect = f"socket.socket().connect(('{there.host}', {there.port}))"
    program = f"import socket, timeit; print(min(timeit.repeat(lambda: {connect}, number=1)))"
    return 1000 * float(subprocess.check_output([*here.before, sys.executable, "-c", program], timeout=30))


def copy_backlog(source: Cluster, copy: Cluster, connections: int, seconds: float) -> float:
    """MB/s of a new mirror, from its first record until it has all or the time is over."""
    total = records(source)
    create_mirror(source, copy, f"--connections={connections}")
    wait("the mirror copies a record", lambda: records(copy) > 0)
    first = last = records(copy)
    began = time.monotonic()
    while last < total and time.monotonic() - began < seconds:
        time.sleep(0.2)
        last = records(copy)
    if first == total:
        raise Failed("the backlog was copied at once: raise --backlog")
    rate = megabytes(last - first) / (time.monotonic() - began)
    copy.millstream("mirror", "delete", "bench", "--with-topics")
    return rate


def distance(options: Options) -> None:
    """MB/s of a backlog with 50 ms of round trip between two network namespaces, including TCP's slow start. The
    packets are delayed in user space by this script, which shares the CPUs; TCP runs from broker to broker."""
    network = Network()
    with new_source(network) as source, broker(network=network) as copy:
        with load(source, "unlimited", LINGERS[1]):
            wait("the backlog is written", lambda: megabytes(records(source)) >= options.backlog, START_SECONDS, 0.2)
        os.sync()
        [there], [here] = source.brokers, copy.brokers
        with long_link(network, here.host, there.host, ROUND_TRIP_SECONDS):
            print(f"| Connections | MB/s with {round_trip_ms(here, there):.1f} ms of round trip |\n|--:|--:|")
            for connections in options.connections:
                rates = [copy_backlog(source, copy, connections, options.seconds) for _ in range(options.rounds)]
                print(f"| {connections} | {summary(rates, 0)} |")
    print()


# -- idle


def idle(options: Options) -> None:
    """The CPU time of a broker with empty mirrored partitions, beside one that has as many without a mirror."""
    with broker() as source, broker() as copy, broker() as plain:
        for cluster in source, plain:
            for first in range(0, options.idle, IDLE_TOPIC_PARTITIONS):
                count = min(IDLE_TOPIC_PARTITIONS, options.idle - first)
                cluster.millstream("topics", "create", f"idle-{first}", f"--partitions={count}")
            cluster.wait_until_whole()
        create_mirror(source, copy)
        wait_until_copying(copy, options.idle)
        time.sleep(options.idle_seconds / 2)
        clusters = {"Mirrored": copy, "Without a mirror": plain, "The mirror's source": source}
        before, began = [processor_seconds(it.nodes) for it in clusters.values()], time.monotonic()
        time.sleep(options.idle_seconds)
        seconds = time.monotonic() - began
        print(f"| {options.idle:,} idle partitions | CPU over {seconds:.0f} s, % of a core |\n|---|--:|")
        for (name, cluster), used in zip(clusters.items(), before, strict=True):
            print(f"| {name} | {100 * (processor_seconds(cluster.nodes) - used) / seconds:.2f} |")
        wait_until_copying(copy, options.idle)
    print()


PARTS = {part.__name__: part for part in (lag, distance, idle, cpu)}


def main() -> None:
    description = __doc__ + "".join(f"  {name}\n    {part.__doc__}\n" for name, part in PARTS.items())
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help="by default all")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5, help="of each round")
    parser.add_argument("--rate", type=int, default=20_000, help="records/s of `cpu` and `lag`")
    parser.add_argument("--warm", type=float, default=60,
                        help="seconds of the first load before MirrorMaker is measured; the second gets a quarter")
    parser.add_argument("--destination", choices=["millstream", "kafka"], default="millstream", help="MirrorMaker's")
    parser.add_argument("--backlog", type=float, default=1500, help="MB at the source of `distance`")
    parser.add_argument("--connections", type=int, nargs="+", default=[1, 8], help="of the mirror in `distance`")
    parser.add_argument("--idle", type=int, default=10_000, help="partitions of `idle`")
    parser.add_argument("--idle-seconds", type=float, default=30,
                        help="of its one round, after half as long to settle; the coordinator pauses for up to 15")
    options = parser.parse_args()
    if unknown := [it for it in options.parts if it not in PARTS]:
        parser.error(f"there is no part {unknown[0]}")
    parts = options.parts or list(PARTS)
    if "distance" in parts:
        inside()
    sys.stdout.reconfigure(line_buffering=True)
    for name in parts:
        began = time.monotonic()
        PARTS[name](options)
        say(f"{name} took {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    run_main(main)
