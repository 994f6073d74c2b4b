"""No rollback after a crash loses an acknowledged record.

A cell is CRASH/LAYOUT/OTHER. All brokers crash under load while some acknowledged records are only in their journals.

A release that reads these journals must serve every record at once. It then crashes in the same way, and this version
must serve every record. Any other broker must refuse each log directory, name the remedy and change no log, also after
its own `log replay`, and this version must then serve every record.

After another crash and this version's `log replay`, the other broker must serve all records, and so must this version
afterwards.

It needs root, and `tests/clients/setup.sh python java previous-release older-releases`.
"""

import argparse
import itertools
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer

from tests.harness import (
    MILLSTREAM, RELEASES, START_SECONDS, Cluster, Failed, Node, say, start_together, stop_together, wait,
)
from tests.harness.network import Disk, inside, unmount_when_released

# `unstaged` is a power cut with staging off, which leaves only the journal of flush.messages.
CRASHES = ["kill", "power-cut", "unstaged"]
# The numbers of dedicated controllers and of brokers.
LAYOUTS = {"single": (0, 1), "combined": (0, 3), "broker": (1, 2)}
# The releases that replay this version's journals.
REPLAYING = ["0.1.5", "0.1.6"]
OTHERS = ["0.1.3", "0.1.4", *REPLAYING, "kafka"]
CELLS = ["/".join(cell) for cell in itertools.product(CRASHES, LAYOUTS, OTHERS)]
PARTITIONS = 6


class Cell:
    def __init__(self, cluster: Cluster, crash: str, other: str):
        self.cluster, self.crash, self.other = cluster, crash, other
        self.disks = [] if crash == "kill" else [Disk(node.log_dirs[0], 1024) for node in cluster.brokers]
        self.acknowledged: dict[str, set[bytes]] = {"buffered": set(), "durable": set()}
        self.numbers = itertools.count()

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error is None:
            self.acknowledged[message.topic()].add(message.value())

    def crash_under_load(self) -> None:
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "acks": "all", "log_level": 0})
        before = sum(map(len, self.acknowledged.values()))

        def produce() -> bool:
            producer.flush(1)
            for topic, partition in itertools.product(self.acknowledged, range(PARTITIONS)):
                value = f"<{next(self.numbers)}>".encode()
                producer.produce(topic, value, partition=partition, on_delivery=self.delivered)
            return sum(map(len, self.acknowledged.values())) > before + 600

        wait("the brokers acknowledge records", produce, START_SECONDS, 0)
        for node in self.cluster.brokers:
            node.signal(signal.SIGSTOP)
        for disk in self.disks:
            write_back(disk.path)
            disk.fail()
        for node in self.cluster.brokers:
            node.kill()
        producer.purge()
        for disk in self.disks:
            disk.remount()

    def lacks_records(self, node: Node, topic: str) -> bool:
        stored = b"".join(path.read_bytes() for path in node.files(f"{topic}-*/*.log"))
        return any(value not in stored for value in self.acknowledged[topic])

    def crash_with_records_in_journals(self, version: str = "this version") -> None:
        """A crash may happen to follow a write of the segments, so this can take several attempts."""
        topics = ["durable"] if self.crash == "unstaged" else list(self.acknowledged)
        for _ in range(20):
            self.crash_under_load()
            if all(self.lacks_records(node, topic) for node in self.cluster.brokers for topic in topics):
                return
            self.start_and_check(version)
        raise Failed("no crash leaves records that only the journals have")

    def start_and_check(self, version: str) -> None:
        stopped = [node for node in self.cluster.brokers if not node.process]
        for node in stopped:
            install(node, version)
        start_together(stopped)
        self.cluster.wait_until_whole()
        for topic, values in self.acknowledged.items():

            def serves_all(topic: str = topic, values: set[bytes] = values) -> bool:
                return values <= set(self.cluster.run("consume", topic, "--exit").stdout.encode().split())

            wait(f"{version} serves all {len(values)} records of '{topic}'", serves_all, 60, 0.3)

    def check_refusals(self, nodes: list[Node]) -> None:
        """Starts these nodes with the other broker. A voter of an earlier release reads its directories only once it
        has a cluster id, so without a running voter only the one that draws that id gets as far as the refusal."""
        before = [(logs_and_journals(node), len(node.log)) for node in nodes]
        for node in nodes:
            install(node, self.other)
            if node.kind == "millstream":
                subprocess.run([node.binary, "log", "replay", node.log_dirs[0]], capture_output=True, check=False)
            node.start(wait_for_port=False)
        processes = [node.process for node in nodes if node.process]
        enough = any if self.other != "kafka" and nodes == self.cluster.voters else all
        wait(f"{self.other} refuses", lambda: enough(it.poll() is not None for it in processes), START_SECONDS)
        for node, process, (files, logged) in zip(nodes, processes, before, strict=True):
            status = process.poll()
            node.kill()
            output = node.log[logged:]
            if status == 0 or status is not None and not ("log replay" in output and "0.1.5" in output):
                raise Failed(f"{node} exits with {status}, or does not name the remedy")
            if logs_and_journals(node) != files:
                raise Failed(f"{node} has changed a log or a journal")

    def roll_back_to_refusing_broker(self) -> None:
        self.check_refusals(self.cluster.brokers)
        if len(self.cluster.voters) > 1:
            # A single node is rolled back beside a running quorum.
            *majority, last = self.cluster.voters
            for node in majority:
                install(node, "this version")
            start_together(majority)
            self.check_refusals([last])

    def run(self) -> None:
        cluster = self.cluster
        cluster.start()
        cluster.wait_until_whole()
        shape = ["-p", str(PARTITIONS), "-r", str(len(cluster.brokers))]
        cluster.millstream("topics", "create", "buffered", *shape)
        cluster.millstream("topics", "create", "durable", *shape, "-c", "flush.messages=1")

        self.crash_with_records_in_journals()
        if self.other in REPLAYING:
            self.start_and_check(self.other)
            self.crash_with_records_in_journals(self.other)
        else:
            self.roll_back_to_refusing_broker()
        self.start_and_check("this version")

        self.crash_with_records_in_journals()
        for node in cluster.brokers:
            cluster.millstream("log", "replay", str(node.log_dirs[0]))
        # Kafka's voters take over a quorum only by a migration, which tests/cluster/migration covers.
        if self.other != "kafka" or len(cluster.voters) == 1:
            self.start_and_check(self.other)
            stop_together(cluster.brokers)
        self.start_and_check("this version")


def install(node: Node, version: str) -> None:
    node.kind = "kafka" if version == "kafka" else "millstream"
    node.binary = RELEASES.get(version, MILLSTREAM)


def write_back(directory: Path) -> None:
    """Stands for the kernel's writeback, without which a power cut may lose buffered records. The segments of the
    durable topic stay unsynced."""
    for path in [directory, *directory.rglob("*")]:
        if not path.parent.name.startswith("durable-"):
            try:
                descriptor = os.open(path, os.O_RDONLY)
            except FileNotFoundError:
                continue
            os.fsync(descriptor)
            os.close(descriptor)


def logs_and_journals(node: Node) -> dict[Path, int]:
    patterns = "buffered-*/*", "durable-*/*", "millstream.journal*", "millstream.staging*/*"
    paths = (path for pattern in patterns for path in node.files(pattern))
    return {path: hash(path.read_bytes()) for path in paths if path.is_file()}


def run_cell(name: str, directory: Path) -> int:
    """Returns the number of acknowledged records."""
    crash, layout, other = name.split("/")
    controllers, brokers = LAYOUTS[layout]
    settings = {
        "num_shards": "2",
        "min_insync_replicas": str(min(brokers, 2)),
        "log_index_size_max_bytes": "65536",
        "log_cleaner_enable": "false",
        "millstream_metrics_listener": "",
        "millstream_journal_bytes": str(4 << 20),
        "millstream_staging_bytes": "0" if crash == "unstaged" else str(4 << 20),
        "millstream_staging_min_writes_per_second": "0",
    }
    # Laid out for Kafka, which needs `controller.quorum.voters`.
    cluster = Cluster(directory, controllers, ["kafka"] * brokers, None, brokers, "millstream", **settings)
    cell = Cell(cluster, crash, other)
    for node in cluster.brokers:
        install(node, "this version")
    try:
        with cluster:
            cell.run()
    finally:
        for disk in cell.disks:
            unmount_when_released(disk.path)
    return sum(map(len, cell.acknowledged.values()))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cells", nargs="*", metavar="CELL", help=f"by default all: {' '.join(CELLS)}")
    cells = parser.parse_args().cells or CELLS
    if unknown := set(cells) - set(CELLS):
        parser.error(f"there is no cell {min(unknown)}")
    failures = 0
    for name in cells:
        with tempfile.TemporaryDirectory(prefix="millstream-rollback-") as directory:
            try:
                say(f"PASS {name}: all {run_cell(name, Path(directory))} records")
            except Failed as error:
                say(f"FAIL {name}: {error}")
                failures += 1
    return 1 if failures else 0


if __name__ == "__main__":
    inside()
    sys.exit(main())
