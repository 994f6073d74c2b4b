"""Application-like loads from `millstream bench`, on Millstream and on a warmed Apache Kafka in turn.

Unless a row says otherwise: two idempotent producers with acks=all, linger 1 ms and keyed records of 1 KiB, and two
consumers at the end of the log. The systems alternate within each round, in one sweep of `bench` unless a run needs
another program. Tables show the median of the rounds and their range, and count the runs that left the machine no idle
time, whose latencies are partly waits for a CPU.
Clusters have three combined voters. Data lies below TMPDIR: point it at each file system, such as ext4 and XFS.
For sustained figures, use --seconds 900 --page-cache 4.
MILLSTREAM is the binary (default target/dist/millstream). `tests/clients/setup.sh java go` installs Apache Kafka and
franz-go.

`engine` stands for the rows that have targets, and a last table compares their results with those. The floor is
perf/floor, which needs `cc`, OpenSSL's headers and x86-64. The baseline is the `dist` build of commit af249828, which
is built once into the cache, or any binary that BASELINE names. Counting needs Linux perf and root; perf/counters.py
says what counts.

Rows:
"""

import argparse
import json
import math
import os
import platform
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from threading import Event

from tests.harness import CACHE, MILLSTREAM, Cluster, Failed, free_ports, java, processor_seconds, run_main, say
from tests.harness.network import Disk
from tests.harness.nodes import AS_SHIPPED, KAFKA_PROTOCOLS
from . import counters
from .page_cache import Ballast, evict, read_cold, touch_memory
from .results import (
    CALLS, COMMIT_P99, COMMITS, CONSUMED, CPU, FIGURES, FIRST_P99, HIGHEST, P50, P99, PRODUCE_P99, RATE, TYPICAL_P99,
    WRITES, Results, Target, figure, print_table, saturated, summary, values,
)
from .yardsticks import BASELINE, BASELINE_COMMIT, FLOOR, KAFKA, baseline_binary, floor_cluster

# By their names in --systems.
SYSTEMS = {"millstream": "Millstream", "baseline": BASELINE, "floor": FLOOR, "kafka": KAFKA}
CLIENTS = "--producers 2 --consumers 2"
FLUSHED = "--topic-config flush.messages=1"
NEVER = (1 << 63) - 1
# Kafka's controller refuses an operation of more than 10,000 records.
IDLE_TOPIC_PARTITIONS = 2000
# The rules of `bench`, for the runs that are not part of a sweep.
REST_SAMPLE_SECONDS, REST_SAMPLES_MAX, REST_CORES_MAX = 0.25, 20, 0.15
EPOLL = "epoll"
FIRST_SECONDS = 4
NEW_PARTITIONS_SECONDS = 15
# A record's key and header, and the header of a batch that has no other record.
RECORD_OVERHEAD_BYTES = 100
# What a new Kafka broker needs of the ballast.
JVM_GIB = 1.5
# The bulk floor releases its records beyond this size too.
BULK_TAIL = {"millstream.tail.cache.bytes": str(64 << 20)}
RETENTION = f"segment.bytes={64 << 20}", f"retention.bytes={96 << 20}"
SUSTAINED = f"{CLIENTS} -r 60k -p 100 " + " ".join(f"--topic-config {it}" for it in RETENTION)
# Flags of `bench --prebuilt` by case.
BATCHES = {
    "large": "-s 1KiB --batch-size 256KiB -p 16",
    "small": "-s 100 --batch-size 0 -p 64",
    "compressed": "-s 1KiB --batch-size 256KiB -p 16 -z lz4 --compressibility 0.75",
}
BULK_LARGE = f"--prebuilt {BATCHES['large']}"
UNPACED = {"millstream.writeback.bytes": "0", "millstream.backlog.threads": "0"}


@dataclass
class System:
    name: str
    cluster: Cluster
    tls_address: str
    is_warm: bool = False

    @property
    def pids(self) -> str:
        return ",".join(str(node.process.pid) for node in self.cluster.brokers)

    def address(self, tls: bool) -> str:
        return self.tls_address if tls else self.cluster.bootstrap


@dataclass(frozen=True)
class Load:
    """Keyed records at a fixed rate, so that nearly each is a batch of its own."""

    rate: int
    record_bytes: int
    partitions: int
    replicas: int = 1

    def __str__(self) -> str:
        return f"{self.rate:,}/s of {self.record_bytes:,} bytes"

    @property
    def flags(self) -> str:
        replicated = " --topic-config min.insync.replicas=2" * (self.replicas > 1)
        return f"{CLIENTS} -r {self.rate} -s {self.record_bytes} -p {self.partitions}{replicated}"

    def stored_bytes(self, seconds: float) -> int:
        return int(self.rate * seconds * (self.record_bytes + RECORD_OVERHEAD_BYTES) * self.replicas)


LOAD_1K, LOAD_100 = Load(20_000, 1024, 100), Load(50_000, 100, 1000)
LOAD_RF3, LOAD_NEW = Load(10_000, 1024, 100, replicas=3), Load(20_000, 1024, 1000)


def cpu_ticks() -> tuple[int, int]:
    """The idle time of all CPUs, and their whole time."""
    ticks = list(map(int, Path("/proc/stat").read_text().split()[1:9]))
    return ticks[3] + ticks[4], sum(ticks)


def await_rest(systems: list[System]) -> None:
    """Lets a JVM finish compiling and brokers finish deleting, which would take a core from the next run."""
    brokers = [node for system in systems for node in system.cluster.brokers]
    for _ in range(REST_SAMPLES_MAX):
        before = processor_seconds(brokers)
        time.sleep(REST_SAMPLE_SECONDS)
        if processor_seconds(brokers) - before < REST_CORES_MAX * REST_SAMPLE_SECONDS:
            return


def segments(system: System, topic: str) -> list[Path]:
    return [path for node in system.cluster.brokers for path in node.directory.glob(f"data/{topic}-*/*.log")]


class BenchFailed(Failed):
    def __init__(self, message: str, result: dict) -> None:
        super().__init__(message)
        # A sweep still reports the runs that have ended.
        self.result = result


class Session:
    """The running systems, and the results of the current row by case and system."""

    def __init__(self, options: argparse.Namespace, work: Path, running: ExitStack):
        self.options, self.work, self.running = options, work, running
        self.systems: list[System] = []
        self.row = ""
        self.ballast = Ballast()
        self.results: Results = {}
        self.finished: dict[str, Results] = {}
        self.baseline = baseline_binary() if BASELINE in options.systems else None
        self.ratios: list[str] = []
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1"
        for arguments in f"{request} -keyout broker.pem -out broker.pem", "x509 -in broker.pem -out trust.pem":
            subprocess.run(["openssl", *arguments.split()], cwd=work, check=True, capture_output=True)
        (work / "tls.properties").write_text(
            f"security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={work}/trust.pem\n")

    @contextmanager
    def start(self, name: str, brokers: int = 1, shards: int = 1, properties: dict[str, str] | None = None,
              tls_everywhere: bool = False, work: Path | None = None) -> Iterator[System]:
        say(f"starting {name}")
        if self.ballast.steps:
            self.limit_page_cache(JVM_GIB * brokers * (name == KAFKA))
        kinds = ["kafka" if name == KAFKA else "millstream"] * brokers
        with tempfile.TemporaryDirectory(dir=work or self.work) as directory, \
                Cluster(Path(directory), 0, kinds, voters=brokers) as cluster:
            for node in cluster.brokers:
                tls, metrics = (f"127.0.0.1:{port}" for port in free_ports(2))
                node.java_options = AS_SHIPPED
                node.properties |= {
                    "offsets.topic.replication.factor": str(brokers),
                    "transaction.state.log.replication.factor": str(brokers),
                    "transaction.state.log.min.isr": "1",
                    "log.segment.delete.delay.ms": "0",
                    "log.initial.task.delay.ms": "1000",
                    "log.retention.check.interval.ms": str(self.options.retention_check * 1000),
                }
                if name != KAFKA:
                    node.properties |= {"num.shards": str(shards), "millstream.metrics.listener": metrics}
                    node.properties |= properties or {}
                    if name.startswith(BASELINE):
                        node.binary = self.baseline
                    else:
                        node.properties |= dict(self.options.set) | (UNPACED if name == "Unpaced" else {})
                    if name == EPOLL:
                        node.properties["millstream.io.backend"] = EPOLL
                    if brokers > 1:
                        node.properties["shard.cpus"] = "none"
                if tls_everywhere:
                    node.properties |= {
                        "inter.broker.listener.name": "SSL",
                        "ssl.truststore.type": "PEM",
                        "ssl.truststore.location": str(self.work / "trust.pem"),
                    }
                if tls_everywhere or {"tls", "highest"} & set(self.options.rows):
                    node.properties |= {
                        "listeners": f"{node.properties['listeners']},SSL://{tls}",
                        "listener.security.protocol.map": f"{KAFKA_PROTOCOLS},SSL:SSL",
                        "ssl.keystore.type": "PEM",
                        "ssl.keystore.location": str(self.work / "broker.pem"),
                    }
            cluster.start()
            cluster.wait_until_whole()
            yield System(name, cluster, tls)

    @contextmanager
    def floor(self, brokers: int = 1, *flags: str, work: Path | None = None) -> Iterator[list[System]]:
        """The floor, if it is among the systems."""
        if FLOOR not in self.options.systems:
            yield []
            return
        with tempfile.TemporaryDirectory(dir=work or self.work) as directory, \
                floor_cluster(Path(directory), brokers, *flags) as cluster:
            cluster.start()
            yield [System(FLOOR, cluster, cluster.bootstrap)]

    def stop_systems(self) -> None:
        self.running.close()
        self.systems = []

    def both(self, brokers: int = 1) -> list[System]:
        """A cluster of each kind. They are kept from row to row while the size stays, so that the JVMs stay warm."""
        if not self.systems or len(self.systems[0].cluster.brokers) != brokers:
            self.stop_systems()
            names = ["Millstream"] + ["Unpaced"] * self.options.unpaced
            names += [name for name in (BASELINE, KAFKA) if name in self.options.systems]
            self.systems = [self.running.enter_context(self.start(name, brokers)) for name in names]
        return self.systems

    def without_kafka(self, brokers: int = 1) -> list[System]:
        return [system for system in self.both(brokers) if system.name != KAFKA]

    def output_path(self, name: str) -> Path:
        return self.options.output / re.sub(r"\W+", "-", name.lower())

    def run_bench(self, target: list[str], flags: str, seconds: float, tls: bool, name: str | None,
                  on_progress: Callable[[str], None], launcher: str = "") -> dict:
        """The JSON of one command. Those with a name are measurements."""
        command = [MILLSTREAM, "bench", "--json", "--timeout=120", f"--duration={seconds}s", *target, *flags.split()]
        if "--warmup" not in flags:
            command += ["--warmup=1s"]
        if tls:
            command += ["--command-config", self.work / "tls.properties"]
        if name and self.options.output:
            command += ["--output", self.output_path(name)]
        command[:0] = launcher.split()
        with tempfile.TemporaryFile() as output, \
                subprocess.Popen(command, stdout=output, stderr=subprocess.PIPE, text=True) as process:
            progress = ""
            try:
                for line in process.stderr:
                    progress = (progress + line)[-1500:]
                    on_progress(line)
                status = process.wait()
            finally:
                process.kill()
            output.seek(0)
            result = json.loads(output.read() or "{}")
        if status != 0:
            raise BenchFailed(f"bench {' '.join(target)} {flags}:\n{progress}", result)
        return result

    def bench(self, system: System, flags: str, seconds: float, tls: bool, name: str | None = None,
              on_progress: Callable[[str], None] = lambda line: None, launcher: str = "") -> dict:
        """One run."""
        target = [f"--name={name or system.name}", f"--broker-pid={system.pids}", "-b", system.address(tls)]
        return self.run_bench(target, flags, seconds, tls, name, on_progress, launcher)

    def sweep(self, cases: dict[str, str], systems: list[System], flags: str, tls: bool = False,
              seconds: float | None = None) -> None:
        """All rounds on all systems. `cases` has the name of each step of a --vary in `flags`, or of the step ""."""
        name = f"{self.row} {' '.join(cases.values())}"
        target = [f"--rounds={self.options.rounds}"]
        for system in systems:
            target += [f"--cluster={system.name}={system.address(tls)}", f"--cluster-pid={system.name}={system.pids}"]
        runs = Path(tempfile.mkdtemp(dir=self.work))
        if self.options.output:
            target += [f"--output-runs={runs}"]

        def on_progress(line: str) -> None:
            if line.startswith(("round ", "warning: ")):
                say(f"{name}, {line.rstrip()}")

        def keep(result: dict) -> None:
            for number, point in enumerate(result.get("points", []), 1):
                case, series = cases[point["step"]], point["series"]
                self.results[case, series] = point["runs"]
                for file in list(runs.glob(f"{number}-*")):
                    kept = self.output_path(f"{self.row} {case} {series} {file.stem.partition('-')[2]}")
                    shutil.move(file, kept.with_suffix(file.suffix))

        try:
            keep(self.run_bench(target, flags, seconds or self.options.seconds, tls, name, on_progress))
        except BenchFailed as error:
            keep(error.result)
            raise

    def bench_beside(self, system: System, flags: str, name: str, files: list[Path],
                     read: Callable[[float], float]) -> dict:
        """Measures while `read` reads the files from the disk, again and again. It gets the seconds that are left, and
        returns its bytes."""
        evict(files)
        begun, ended = Event(), Event()

        def read_until_ended() -> float:
            begun.wait()
            drained, deadline = 0.0, time.monotonic() + self.options.seconds
            while not ended.is_set() and (left := deadline - time.monotonic()) > 0.1:
                drained += read(left)
                evict(files)
            return drained

        with ThreadPoolExecutor(1) as pool:
            reader = pool.submit(read_until_ended)
            try:
                run = self.bench(system, flags, self.options.seconds, False, name,
                                 lambda line: begun.set() if "warm-up" in line else None)
            finally:
                ended.set()
                begun.set()
        return run | {"drained_bytes_per_second": reader.result() / run["seconds"]}

    def bench_beside_drain(self, system: System, flags: str, name: str, topic: str) -> dict:
        def consume(seconds: float) -> float:
            # The reader stands for another machine, so it gets only the CPU time that is left.
            run = self.bench(system, f"--mode consume -t {topic}", seconds, False, launcher="chrt --idle 0")
            return run["consumed"]["bytes_per_second"] * run["seconds"]

        return self.bench_beside(system, flags, name, segments(system, topic), consume)

    def bench_counted(self, system: System, flags: str) -> dict:
        """One run that counts the brokers' operations from the end of the warm-up to the end of the measurement."""
        seconds = math.ceil(self.options.seconds)
        with counters.Counters(node.process.pid for node in system.cluster.brokers) as counting:
            steps = [(self.options.warmup, counting.enable), (self.options.warmup + seconds, counting.disable)]

            def on_progress(line: str) -> None:
                if steps and (elapsed := re.match(r" *(\d+) s ", line)) and int(elapsed[1]) >= steps[0][0]:
                    steps.pop(0)[1]()

            run = self.bench(system, flags, seconds, False, on_progress=on_progress)
            if steps:
                raise Failed(f"{system.name}: the generator did not report the end of its measurement")
            per_record = {name: count / run["produced"]["records"] for name, count in counting.finish().items()}
        return run | {"per_record": per_record, "broker_cpu": None}

    def franz_go(self, system: System, rate: int, warmup: int, *config: str) -> dict:
        """Keyed records of 1 KiB from franz-go, into 100 new partitions with a replica on every broker."""
        brokers, seconds = system.cluster.brokers, self.options.seconds
        system.cluster.millstream("topics", "create", "franz", "-p", "100", "-r", str(len(brokers)),
                                  *(f"--config={it}" for it in config))
        command = [CACHE / "bin/latency", "-broker", brokers[0].address, "-topic=franz", f"-rate={rate}",
                   f"-warmup={warmup}s", f"-duration={seconds}s"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            try:
                time.sleep(warmup)
                before = *cpu_ticks(), processor_seconds(brokers)
                output, errors = process.communicate()
            finally:
                process.kill()
        after = *cpu_ticks(), processor_seconds(brokers)
        idle, whole, cpu = (now - then for now, then in zip(after, before, strict=True))
        if process.returncode != 0:
            raise Failed(f"{system.name}: franz-go:\n{errors}")
        system.cluster.millstream("topics", "delete", "franz")
        us_per_record = cpu * 1e6 / (rate * seconds)
        return json.loads(output) | {"idle_share": idle / whole, "broker_cpu": {"us_per_record": us_per_record}}

    def limit_page_cache(self, extra_gib: float = 0) -> None:
        if self.options.page_cache:
            self.ballast.leave((self.options.page_cache + extra_gib) * (1 << 30))

    def prepare_memory(self, stored_bytes: int = 0) -> None:
        """`stored_bytes` is what a run writes, if that is known. Later runs of a sweep get the memory of the topic that
        their predecessor has deleted."""
        self.limit_page_cache()
        if not self.options.page_cache:
            touch_memory(self.work, stored_bytes)

    def warm(self, case: str, systems: list[System], flags: str, tls: bool = False) -> None:
        for system in systems:
            if system.name == KAFKA:
                seconds = self.options.rewarm if system.is_warm else self.options.warm
                say(f"{self.row} {case}: warming {system.name} for {seconds:g} s")
                # A closed loop fills the disk quickly, so its topic is replaced every few seconds. A run in consume
                # mode ends with its topic, so it is repeated.
                part = 8 if "unlimited" in flags else seconds
                load = re.sub(r"--warmup\S+", "", flags) + " --warmup=0s"
                deadline = time.monotonic() + seconds
                while (left := round(deadline - time.monotonic(), 1)) > 0:
                    self.bench(system, load, min(part, left), tls)
                system.is_warm = True

    def measure(self, case: str, systems: list[System], flags: str, tls: bool = False, stored_bytes: int = 0) -> None:
        """With --keep-topics, all rounds share one topic."""
        self.warm(case, systems, flags, tls)
        if "--keep-topics" in flags:
            for system in systems:
                self.bench(system, flags, 0.01, tls)
        self.prepare_memory(stored_bytes)
        self.sweep({"": case}, systems, flags.replace("--keep-topics", ""), tls)

    def measure_each(self, case: str, systems: list[System], flags: str, run_once: Callable[[System, str], dict],
                     stored_bytes: int = 0) -> None:
        """For runs that need more than `bench`. `run_once` also gets the run's name; `flags` warm Kafka."""
        self.warm(case, systems, flags)
        for number in range(self.options.rounds):
            for system in systems[::-1] if number % 2 else systems:
                say(f"{self.row} {case}, round {number + 1} of {self.options.rounds}: {system.name}")
                await_rest(systems)
                self.prepare_memory(stored_bytes)
                run = run_once(system, f"{self.row} {case} {system.name} {number + 1}")
                self.results.setdefault((case, system.name), []).append(run)

    def flags_and_bytes(self, load: Load) -> tuple[str, int]:
        warmup = self.options.warmup
        return f"{load.flags} --warmup={warmup}s", load.stored_bytes(warmup + self.options.seconds)

    def measure_load(self, systems: list[System], load: Load) -> None:
        flags, stored_bytes = self.flags_and_bytes(load)
        self.measure(str(load), systems, flags, stored_bytes=stored_bytes)

    def count_load(self, systems: list[System], load: Load) -> None:
        if reason := counters.why_unavailable():
            print(f"SKIPPED: {reason}\n", flush=True)
            return
        flags, stored_bytes = self.flags_and_bytes(load)
        self.measure_each("counted", systems, flags, lambda system, _: self.bench_counted(system, flags), stored_bytes)

    def ratio(self, column: str, of: tuple[str, str], to: tuple[str, str], goal: str = "",
              to_column: str = "") -> None:
        """Reports a ratio of two results, if both were measured. A goal is "at most N" or "at least N"."""
        value = figure(self.results.get(of, []), column)
        base = figure(self.results.get(to, []), to_column or column)
        if value is None or not base:
            return
        line = f"{column}, {of[1]} ({of[0]}) / {to[1]} ({to_column or to[0]}): {value / base:.2f}"
        if goal:
            bound = float(goal.split()[-1]) * base
            is_met = value <= bound if "most" in goal else value >= bound
            line += f"; goal {goal}: {'met' if is_met else 'MISSED'}"
        if not all(run["kept_up"] for key in (of, to) for run in self.results[key]):
            line += " (NOT COMPARABLE: a run did not sustain the rate)"
        elif column.endswith(" µs") and any(saturated(self.results[key]) for key in (of, to)):
            line += " (a run had NO IDLE TIME)"
        self.ratios.append(line)

    def against_kafka(self, column: str, case: str, goal: str = "") -> None:
        self.ratio(column, (case, "Millstream"), (case, KAFKA), goal)

    def against_floor(self, column: str, case: str, goal: str = "") -> None:
        self.ratio(column, (case, "Millstream"), (case, FLOOR), goal)

    def print_results(self) -> None:
        if not self.results:
            return
        columns = [name for name in FIGURES if any(figure(runs, name) for runs in self.results.values())]
        rows = [[*key, f"{saturated(runs)} of {len(runs)}" if saturated(runs) else "",
                 *(summary(values(runs, name)) for name in columns)] for key, runs in self.results.items()]
        print_table(["case", "system", "runs without idle time", *columns], rows)
        notes = [f"{system} ({case}): {warning}" for (case, system), runs in self.results.items()
                 for run in runs for warning in run["warnings"] if not re.search("closed loop|was idle for", warning)]
        print("".join(f"- {line}\n" for line in dict.fromkeys(self.ratios + notes)), flush=True)
        self.finished[self.row] = self.results
        self.results, self.ratios = {}, []


def writes(session: Session) -> None:
    """20,000 records/s over 100 partitions: writes and system calls per record"""
    with session.floor() as floor:
        session.count_load(session.without_kafka() + floor, LOAD_1K)


def floor_1k(session: Session) -> None:
    """20,000 records/s over 100 partitions, beside the floor"""
    with session.floor() as floor:
        session.measure_load(session.both() + floor, LOAD_1K)


def floor_100(session: Session) -> None:
    """50,000 records/s of 100 bytes over 1,000 partitions, beside the floor"""
    with session.floor() as floor:
        session.measure_load(session.both() + floor, LOAD_100)


def shards(session: Session) -> None:
    """20,000 records/s over 100 partitions, on one shard and on two"""
    with ExitStack() as running:
        one = [system for system in session.both() if system.name in ("Millstream", BASELINE)]
        two = [running.enter_context(session.start(f"{system.name}, 2 shards", shards=2)) for system in one]
        session.measure_load(one + two, LOAD_1K)


def new_durable(session: Session) -> None:
    """20,000 records/s into 1,000 new, flushed partitions, in two periods of three times --seconds, at most 15 s"""
    seconds = min(NEW_PARTITIONS_SECONDS, 3 * session.options.seconds)

    # Two runs on one topic, because a run's report has percentiles only of its whole and of each second.
    def first_and_next(system: System, _: str) -> dict:
        flags = f"{LOAD_NEW.flags} -t new-durable --keep-topics"
        first = session.bench(system, f"{flags} {FLUSHED} --warmup=0s", seconds, tls=False)
        if not session.options.page_cache:
            touch_memory(session.work, LOAD_NEW.stored_bytes(seconds))
        session.results.setdefault(("next", system.name), []).append(session.bench(system, flags, seconds, tls=False))
        system.cluster.millstream("topics", "delete", "new-durable")
        return first

    session.measure_each("first", session.both(), f"{LOAD_NEW.flags} {FLUSHED}", first_and_next,
                         LOAD_NEW.stored_bytes(seconds))
    session.ratios.append(f"each case lasts {seconds:g} s")


def keyed(session: Session) -> None:
    """20,000 records/s over 100 partitions, on 1, 2 and 16 shards, and on epoll, beside the floor"""
    case = "100 partitions"
    with session.start("2 shards", shards=2) as two, session.start("16 shards", shards=16) as sixteen, \
            session.start(EPOLL) as epoll, session.floor() as floor:
        session.measure(case, [epoll, *session.both(), two, sixteen, *floor], f"{CLIENTS} -r 20k -p 100")
    for column in CPU, P99:
        session.ratio(column, (case, EPOLL), (case, "Millstream"), "at most 1.3")
    session.against_kafka(CPU, case, "at most 0.2")
    session.against_kafka(CPU, case, "at most 0.3", "2 shards")
    session.against_kafka(P99, case, "at most 0.2")


def sustained(session: Session) -> None:
    """60,000 records/s over 100 partitions with 12 GiB of retention; the whole run against its first seconds"""
    case = "60,000/s"
    with session.floor() as floor:
        session.measure(case, session.both() + floor, SUSTAINED)
    for (_, system), runs in session.results.items():
        for run in runs:
            seconds = [it["latency_us"] for it in run["intervals"] if it["phase"] == "measure"]
            p99s = [it["end_to_end"]["p99"] for it in seconds if "end_to_end" in it]
            run["first_seconds_p99_us"] = median(p99s[:FIRST_SECONDS])
        session.ratio(P99, (case, system), (case, system), "at most 1.5" * (system == "Millstream"), FIRST_P99)
    session.against_floor(P99, case, "at most 1.2")
    session.against_kafka(P99, case, "at most 0.1")


def franz(session: Session) -> None:
    """the same load from franz-go"""
    case = "60,000/s"
    with session.floor() as floor:
        session.measure_each(case, session.both() + floor, SUSTAINED,
                             lambda system, _: session.franz_go(system, 60_000, session.options.warmup, *RETENTION))
    for column in TYPICAL_P99, P99:
        session.against_floor(column, case, "at most 1.2")
    session.against_kafka(P99, case, "at most 0.1")


def capacity(session: Session) -> None:
    """the highest rate over 100 partitions with a p99 of at most 100 ms"""
    case, flags = "p99 within 100 ms", f"{CLIENTS} -r 20k -p 100"
    # A rate that has held in a shorter trial often fails in the measurement.
    seconds = min(session.options.seconds, 8)
    with session.floor() as floor:
        systems = session.both() + floor
        session.warm(case, systems, flags)
        session.prepare_memory()
        session.sweep({"": case}, systems, f"{flags} --max-rate --p99 100ms --trial {seconds}s", seconds=seconds)
    session.against_kafka(HIGHEST, case)


def drain(session: Session) -> None:
    """20,000 records/s over 100 partitions, alone, and beside a cold drain or file read of twice --page-cache"""
    systems, flags = session.both(), f"{CLIENTS} -r 20k -p 100"
    fill = f"--mode consume -p 16 --key-distribution none --backlog {2 * (session.options.page_cache or 1)}GiB"
    for system in systems:
        session.bench(system, f"{fill} -t cold --keep-topics", 0.01, tls=False)
    os.sync()
    files = segments(systems[0], "cold")
    with session.floor() as floor:
        session.measure("alone", systems + floor, flags)
        # What the reads cost a server that has no part in them.
        session.measure_each("beside a file reader", systems + floor, flags, lambda system, name: session.bench_beside(
            system, flags, name, files, lambda seconds: read_cold(files, seconds)))
    session.measure_each("beside a drain", systems, flags,
                         lambda system, name: session.bench_beside_drain(system, flags, name, "cold"))
    for system in systems + floor:
        session.ratio(PRODUCE_P99, ("beside a file reader", system.name), ("alone", system.name))
    for system in systems:
        goal = "at most 1.5" * (system.name == "Millstream")
        session.ratio(PRODUCE_P99, ("beside a drain", system.name), ("alone", system.name), goal)
        system.cluster.millstream("topics", "delete", "cold")
    session.against_kafka(PRODUCE_P99, "beside a drain")


def durable(session: Session) -> None:
    """20,000 records/s over 100 partitions without and with flush.messages=1, and flushed over 1,000"""
    # The first append to each new replica syncs its directory, which the warm-up must outlast.
    for case, count, flags in ("buffered", 100, ""), ("flushed", 100, FLUSHED), ("1,000 flushed", 1000, FLUSHED):
        session.measure(case, session.both(), f"{CLIENTS} -r 20k -p {count} {flags} --warmup={session.options.warmup}s")
    for column in P50, CPU:
        session.ratio(column, ("flushed", "Millstream"), ("buffered", "Millstream"), "at most 1.5")
    session.ratio(P50, ("1,000 flushed", "Millstream"), ("flushed", "Millstream"), "at most 1.5")
    session.against_kafka(P50, "flushed")
    session.against_kafka(P99, "flushed", "at most 0.2")


def latency(session: Session) -> None:
    """2,000 records/s into one partition without linger, with one producer and one consumer"""
    with session.floor() as floor:
        session.measure("no linger", session.both() + floor, "-r 2k -p 1 --linger 0ms -t latency --keep-topics")
    session.against_kafka(P50, "no linger")
    session.against_kafka(P99, "no linger", "at most 0.2")


def measure_highest(session: Session, systems: list[System], case: str, flags: str, tls: bool = False,
                    mode: str = "produce") -> None:
    """A closed loop, whose topic retains twice --page-cache, so that every byte reaches the disk."""
    brokers, partitions = len(systems[0].cluster.brokers), int(re.findall(r"-p (\d+)", flags)[0])
    retained = int(2 * (session.options.page_cache or 4) * (1 << 30)) // (partitions * brokers)
    config = f"segment.bytes={64 << 20}", f"retention.bytes={retained}", f"min.insync.replicas={min(brokers, 2)}"
    flags += "".join(f" --topic-config {it}" for it in config)
    session.measure(case, systems, f"--mode {mode} --prebuilt -r unlimited --traces false {flags}", tls)
    for column in RATE if mode == "produce" else CONSUMED, CPU:
        session.against_kafka(column, case)


def highest(session: Session) -> None:
    """the highest rate of prebuilt batches: large, small and compressed; large ones consumed, flushed and with TLS"""
    systems, large = session.both(), BATCHES["large"]
    for case in "large", "small", "compressed":
        measure_highest(session, systems, case, BATCHES[case])
    measure_highest(session, systems, "large, consumed", large, mode="end-to-end")
    measure_highest(session, systems, "large, flushed", f"{large} {FLUSHED}")
    measure_highest(session, systems, "large, TLS", large, tls=True)


def highest_rf3(session: Session) -> None:
    """three brokers and 3 replicas: large and small batches; large ones flushed, and with TLS everywhere"""
    large = BATCHES["large"]
    for case in "large", "small":
        measure_highest(session, session.both(3), case, BATCHES[case])
    measure_highest(session, session.both(3), "large, flushed", f"{large} {FLUSHED}")
    session.stop_systems()
    with ExitStack() as running:
        systems = [running.enter_context(session.start(name, 3, tls_everywhere=True))
                   for name in session.options.systems if name != FLOOR]
        measure_highest(session, systems, "large, TLS", large, tls=True)


def measure_bulk(session: Session, case: str, flags: str, brokers: int = 1, tls: bool = False,
                 work: Path | None = None) -> None:
    """One producer and one consumer, on new clusters that release their pages as under a full page cache."""
    session.stop_systems()
    floor_flags = ["-b", *[f"-t{session.work}/broker.pem"] * tls]
    with ExitStack() as running:
        names = [name for name in ("Millstream", BASELINE) if name in session.options.systems]
        systems = [running.enter_context(session.start(name, brokers, 1, BULK_TAIL, tls, work)) for name in names]
        systems += running.enter_context(session.floor(brokers, *floor_flags, work=work))
        flags += f" --traces false --topic-config min.insync.replicas={min(brokers, 2)}"
        session.sweep({"": case}, systems, flags, tls)
    session.against_floor(CPU, case)


def bulk(session: Session) -> None:
    """160 MB/s in batches of 256 KiB and of 30 KB, beside the floor"""
    measure_bulk(session, "256 KiB", f"{BULK_LARGE} -r 160k")
    measure_bulk(session, "30 KB", "-s 1KiB -p 32 --linger 5ms -r 160k")


def bulk_xfs(session: Session) -> None:
    """the large batches on an image of XFS with its default options, which needs root and mkfs.xfs"""
    if os.geteuid() != 0 or not shutil.which("mkfs.xfs"):
        print("SKIPPED: mounting XFS needs root and mkfs.xfs\n", flush=True)
        return
    # Only one topic exists at a time, but its predecessor may not have been deleted yet.
    disk = Disk(session.work / "xfs", int(3 * 170 * (session.options.seconds + 1)) + 4096, "xfs")
    try:
        measure_bulk(session, "256 KiB", f"{BULK_LARGE} -r 160k", work=disk.path)
    finally:
        disk.unmount()


def bulk_rf3(session: Session) -> None:
    """three brokers, 3 replicas, 60 MB/s in batches of 256 KiB, in plaintext and with TLS everywhere"""
    for case in "plaintext", "TLS":
        measure_bulk(session, case, f"{BULK_LARGE} -r 60k", 3, tls=case == "TLS")


def throughput(session: Session) -> None:
    """the highest rate of small requests, of small records, and of reading from the page cache"""
    produce = "--mode produce -r unlimited"
    for case, flags in (
        ("1 KiB requests", f"{produce} -p 1 --producers 64 --batch-size 0 --max-in-flight 1"),
        ("100-byte records", f"{produce} -p 6 --producers 2 -s 100 --key-distribution none"),
        ("consume", "--mode consume -p 6 --consumers 2 --backlog 2GiB -t backlog --keep-topics"),
    ):
        session.measure(case, session.both(), flags)
        session.against_kafka(CPU, case)


def transactions(session: Session) -> None:
    """transactions of 1, 100 and 10,000 records over 6 partitions, back to back, with read_committed"""
    for size in 1, 100, 10_000:
        case = f"size {size}"
        session.measure(case, session.both(), f"{CLIENTS} -r unlimited -p 6 --transaction-records {size}")
        session.against_kafka(COMMITS, case, "at least 3" if size == 1 else "")
        session.against_kafka(COMMIT_P99, case, "at most 0.2")


def tls(session: Session) -> None:
    """the highest throughput over 6 partitions, in plaintext and with TLS"""
    for case in "plaintext", "TLS":
        session.measure(case, session.both(), f"{CLIENTS} -r unlimited -p 6", tls=case == "TLS")
    for column in RATE, CPU:
        session.against_kafka(column, "TLS", "at most 0.5" if column == CPU else "")
        for system in session.both():
            session.ratio(column, ("TLS", system.name), ("plaintext", system.name))


def saturation(session: Session) -> None:
    """one generator thread against one shard in a closed loop, without consumers"""
    for case, flags in (
        *((f"prebuilt, {case}", f"--prebuilt {flags}") for case, flags in BATCHES.items()),
        ("one record of 100 bytes per batch", "-p 100 --batch-size 0 -s 100"),
        ("one record of 1 KiB per batch", "-p 100 --batch-size 0"),
        ("batches of 16 KiB", "--batch-size 16KiB"),
    ):
        session.measure(case, session.both()[:1], f"--mode produce -r unlimited --producers 16 {flags}")
        busy = median(run["brokers"][0]["shards_busy"][0] for run in session.results[case, "Millstream"])
        session.ratios.append(f"{case}: the shard was busy {busy:.0%} of the time")


def agreement(session: Session) -> None:
    """one producer of 2,000 records/s with linger 20 ms, by bench and by kafka-producer-perf-test"""
    system, rate, seconds = session.both()[0], 2000, session.options.seconds * 2
    flags = f"--mode produce -r {rate} -p 1 -t agreement --keep-topics --key-distribution none --linger 20ms"
    run = session.bench(system, flags, seconds, tls=False)
    warmup = int(rate * session.options.rewarm * 2)
    arguments = f"""--topic agreement --record-size 1024 --throughput {rate} --warmup-records {warmup}
        --num-records {warmup + int(rate * seconds)} --bootstrap-server {system.cluster.bootstrap}
        --command-property linger.ms=20 batch.size=131072""".split()
    done = subprocess.run(java("org.apache.kafka.tools.ProducerPerformance", *arguments),
                          capture_output=True, text=True)
    summary = r"([\d.]+) records/sec.* ([\d.]+) ms avg latency.* (\d+) ms 50th.* (\d+) ms 99th"
    if not (summaries := re.findall(summary, done.stdout)):
        raise Failed(f"kafka-producer-perf-test printed no summary:\n{done.stdout}{done.stderr}")
    latency = run["latency_us"]["produce"]
    print_table(["tool", RATE, "mean ms", "p50 ms", "p99 ms"], [
        ["millstream bench", figure([run], RATE), *(latency[name] / 1000 for name in ("mean", "p50", "p99"))],
        ["kafka-producer-perf-test", *map(float, summaries[-1])],
    ])


def assigned(session: Session) -> None:
    """2,000 records/s into 4 partitions; the consumers are assigned 8, then 2,000"""
    for count in 8, 2000:
        flags = f"{CLIENTS} -r 2k -p {count} --active-partitions 4 -t assigned-{count} --keep-topics"
        session.measure(f"{count} assigned", session.both(), flags)
        session.against_kafka(P99, f"{count} assigned", "at most 0.2")
    session.ratio(CPU, ("2000 assigned", "Millstream"), ("8 assigned", "Millstream"), "at most 1.2")


def replicated(session: Session) -> None:
    """three brokers, 3 replicas, min.insync.replicas=2, 6 partitions: 5,000 records/s, then a closed loop"""
    for system in session.both(3):
        system.cluster.millstream("topics", "create", "replicated", "-p", "6", "-r", "3", "-c", "min.insync.replicas=2")
    session.measure("5,000/s", session.both(3), f"{CLIENTS} -r 5k -t replicated")
    session.against_kafka(P99, "5,000/s", "at most 0.2")
    flags = f"{CLIENTS} -r unlimited -p 6 --topic-config min.insync.replicas=2"
    session.measure("closed loop", session.both(3), flags)
    session.against_kafka(RATE, "closed loop")


def calls_rf3(session: Session) -> None:
    """three brokers, 3 replicas, 10,000 records/s over 100 partitions: writes and system calls per record"""
    session.count_load(session.without_kafka(3), LOAD_RF3)


def durable_rf3(session: Session) -> None:
    """three brokers, 3 replicas, 10,000 records/s over 100 partitions, without and with flush.messages=1"""
    cases = {f"flush.messages={NEVER}": "buffered", "flush.messages=1": "flushed"}
    flags, stored_bytes = session.flags_and_bytes(LOAD_RF3)
    for setting, case in cases.items():
        session.warm(case, session.both(3), f"{flags} --topic-config {setting}")
    session.prepare_memory(stored_bytes)
    session.sweep(cases, session.both(3), f"{flags} --vary topic-config:flush.messages={NEVER},1")
    for case in cases.values():
        session.against_kafka(P50, case)


def floor_rf3(session: Session) -> None:
    """the same from franz-go, beside the floor; flushed after three times --warmup, when the journals have wrapped"""

    def measure(case: str, warmup: int, flush_messages: int) -> None:
        config = "min.insync.replicas=2", f"flush.messages={flush_messages}"
        session.measure_each(case, session.both(3) + floor, f"{LOAD_RF3.flags} --topic-config {config[1]}",
                             lambda system, _: session.franz_go(system, LOAD_RF3.rate, warmup, *config),
                             LOAD_RF3.stored_bytes(warmup + session.options.seconds))

    with session.floor(3) as floor:
        measure("buffered", session.options.warmup, NEVER)
        measure("flushed", 3 * session.options.warmup, 1)


def latency_rf3(session: Session) -> None:
    """three brokers, 3 replicas, 300 records/s into one partition without linger, with one producer and one consumer"""
    for system in session.both(3):
        system.cluster.millstream("topics", "create", "latency", "-p", "1", "-r", "3", "-c", "min.insync.replicas=2")
    flags = "-t latency --linger 0ms"
    # So light a load would take minutes to warm a JVM.
    session.warm("no linger", session.both(3), f"{flags} -r 1k")
    session.prepare_memory()
    session.sweep({"": "no linger"}, session.both(3), f"{flags} -r 300")
    for column in P50, P99:
        session.against_kafka(column, "no linger")


def idle(session: Session) -> None:
    """three brokers, 3 replicas, 1,000 records/s into 6 partitions, beside more and more idle partitions"""
    systems, present = session.both(3), 0
    for count in 0, *sorted(session.options.idle):
        if count > session.options.kafka_idle and systems[-1].name == KAFKA:
            for node in systems.pop().cluster.brokers:
                node.kill()
        for system in systems:
            for first in range(present, count, IDLE_TOPIC_PARTITIONS):
                size = min(IDLE_TOPIC_PARTITIONS, count - first)
                # A run of two records creates the topic and waits until every leader serves.
                flags = f"--mode produce -r 0.1 -p {size} --active-partitions 1 -t idle-{first} --keep-topics"
                session.bench(system, flags, 0.01, tls=False)
            system.cluster.wait_until_whole()
        case, present = f"{count} idle", count
        session.measure(case, systems, f"{CLIENTS} -r 1k -p 6 -t active --keep-topics")
        session.against_kafka(P99, case, "at most 0.2")
        for column in (P50, CPU) if count else ():
            session.ratio(column, (case, "Millstream"), ("0 idle", "Millstream"), "at most 1.2")


# In the order in which they run. Those that leave thousands of partitions come last.
ROWS = {row.__name__: row for row in (
    writes, floor_1k, floor_100, shards, keyed, sustained, franz, capacity, drain, durable, new_durable, latency,
    throughput, transactions, tls, saturation, agreement, assigned, highest, highest_rf3, bulk, bulk_xfs, bulk_rf3,
    replicated, calls_rf3, durable_rf3, floor_rf3, latency_rf3, idle)}


TARGETS = (
    Target(f"Writes per record, {LOAD_1K}", "writes", WRITES, ("counted", "{}"), None, 0.2, 0.1),
    Target(f"CPU against the floor, {LOAD_1K}", "floor_1k", CPU, (str(LOAD_1K), "{}"), (str(LOAD_1K), FLOOR), 1.6, 1.3),
    Target(f"CPU against the floor, {LOAD_100}", "floor_100", CPU,
           (str(LOAD_100), "{}"), (str(LOAD_100), FLOOR), 2.2, 1.5),
    Target("CPU of two shards against one", "shards", CPU,
           (str(LOAD_1K), "{}, 2 shards"), (str(LOAD_1K), "{}"), None, 1.15),
    Target("Three nodes: system calls per record", "calls_rf3", CALLS, ("counted", "{}"), None, 5, 3),
    Target(f"Three nodes: CPU against {BASELINE} (limits for {BASELINE_COMMIT[:8]})", "durable_rf3", CPU,
           ("buffered", "{}"), ("buffered", BASELINE), 0.7, 0.45),
    Target("Three nodes: p50 with flush.messages=1 against without", "durable_rf3", P50,
           ("flushed", "{}"), ("buffered", "{}"), None, 2),
    *(Target(f"Three nodes, franz-go, {case}: {title} against the floor", "floor_rf3", column,
             (case, "{}"), (case, FLOOR), None, goal)
      for title, column, goal in (("p50", P50, 1.3), ("CPU", CPU, 1.25)) for case in ("buffered", "flushed")),
    Target("Three nodes, franz-go, flushed: p99 of the median second against the floor", "floor_rf3", TYPICAL_P99,
           ("flushed", "{}"), ("flushed", FLOOR), None, 1.5),
    Target("New durable partitions: p99 of the first seconds against the next", "new_durable", P99,
           ("first", "{}"), ("next", "{}"), None, 2),
    *(Target(f"Bulk data, {title}: CPU against the floor", row, CPU, (case, "{}"), (case, FLOOR), required, goal)
      for title, row, case, required, goal in (
          ("256 KiB", "bulk", "256 KiB", 1.25, 1.15),
          ("256 KiB on XFS", "bulk_xfs", "256 KiB", 1.3, 1.15),
          ("30 KB", "bulk", "30 KB", None, 1.15),
          ("three copies", "bulk_rf3", "plaintext", 1.3, 1.2),
          ("three copies with TLS", "bulk_rf3", "TLS", 1.25, 1.0))),
    Target("TLS: CPU against Kafka", "tls", CPU, ("TLS", "{}"), ("TLS", KAFKA), None, 0.5),
)


def print_targets(finished: dict[str, Results], systems: list[str]) -> None:
    rows = [
        [target.title, *(target.value(results, name) for name in systems), target.required, target.goal,
         target.verdict(results), *(target.p50(results, name) for name in systems)]
        for target in TARGETS if (results := finished.get(target.row))
    ]
    if rows:
        print("## Targets\n")
        print_table(["", *systems, "required", "goal", "result", *(f"p50 µs, {name}" for name in systems)], rows)


def key_value(text: str) -> tuple[str, str]:
    key, value = text.split("=", 1)
    return key, value


def system_names(text: str) -> list[str]:
    chosen = set(text.split(","))
    if "millstream" not in chosen or chosen - set(SYSTEMS):
        raise argparse.ArgumentTypeError(f"name millstream, and any of {', '.join(list(SYSTEMS)[1:])}")
    return [name for key, name in SYSTEMS.items() if key in chosen]


def parse_options() -> argparse.Namespace:
    rows = "".join(f"  {name:<14}{row.__doc__}\n" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(description=__doc__ + rows, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rows", nargs="*", default=list(ROWS), metavar="ROW", help="or `engine`; default: all")
    systems = "millstream,kafka" + ",floor" * (platform.machine() == "x86_64")
    parser.add_argument("--systems", type=system_names, default=systems, metavar="NAME,...",
                        help=f"some of {','.join(SYSTEMS)} (%(default)s)")
    parser.add_argument("--seconds", type=float, default=4, help="length of each measurement (%(default)s)")
    parser.add_argument("--rounds", type=int, default=2, help="measurements per case and system (%(default)s)")
    parser.add_argument("--warmup", type=int, default=5,
                        help="seconds of load before a measurement of franz, durable and `engine`, but for tls and "
                             "new_durable (5)")
    parser.add_argument("--warm", type=float, default=60, help="seconds of load on a new Kafka (%(default)s)")
    parser.add_argument("--rewarm", type=float, default=6, help="and before each further case (%(default)s)")
    parser.add_argument("--idle", type=int, nargs="+", default=[4000, 10_000], help="idle partitions (4000 10000)")
    parser.add_argument("--kafka-idle", type=int, default=0, metavar="N",
                        help="the most idle partitions that Kafka is measured with; creating them takes long (0)")
    parser.add_argument("--no-kafka", action="store_true", help="leave Apache Kafka out")
    parser.add_argument("--unpaced", action="store_true", help="also measure Millstream without its pacing")
    parser.add_argument("--page-cache", type=float, metavar="GIB", help="hold all other memory")
    parser.add_argument("--retention-check", type=int, default=30, metavar="SECONDS",
                        help="the brokers' interval; shorten it if `highest` would fill the disk (%(default)s)")
    parser.add_argument("--set", type=key_value, action="append", default=[], metavar="KEY=VALUE",
                        help="a property of Millstream")
    parser.add_argument("--output", type=Path, metavar="DIR",
                        help="keep the HTML, JSON and histograms of each run, and the summary of each sweep")
    options = parser.parse_args()
    if "engine" in options.rows:
        options.rows += [target.row for target in TARGETS]
    if options.no_kafka:
        options.systems = [name for name in options.systems if name != KAFKA]
    if unknown := set(options.rows) - {"engine", *ROWS}:
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}")
    if min(options.seconds, options.rounds, options.warmup, options.warm, options.rewarm, *options.idle) <= 0:
        parser.error("times and counts must be above 0")
    if not MILLSTREAM.exists():
        parser.error(f"{MILLSTREAM} does not exist; run `cargo build --profile dist` or set MILLSTREAM")
    return options


def main() -> int:
    options, status = parse_options(), 0
    # A sweep refuses it beside --cluster.
    os.environ.pop("MILLSTREAM_BOOTSTRAP_SERVER", None)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if options.output:
        options.output.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="millstream-workloads-") as work, ExitStack() as running:
        file_system = subprocess.check_output(["df", "--output=fstype", work], text=True).split()[-1]
        print(f"Rounds of {options.seconds:g} s on {file_system}.\n")
        session = Session(options, Path(work), running)
        for name in filter(options.rows.__contains__, ROWS):
            session.row, began = name, time.monotonic()
            print(f"## {name}: {ROWS[name].__doc__}\n", flush=True)
            try:
                ROWS[name](session)
            except Failed as error:
                print(f"FAILED: {error}\n", flush=True)
                status = 1
            session.print_results()
            say(f"{name} took {time.monotonic() - began:.0f} s")
        print_targets(session.finished, options.systems)
    return status


if __name__ == "__main__":
    run_main(main)
