"""applications [--controllers N] [--brokers KIND,...]: Kafka Streams and Kafka Connect live through work on their cluster.

Numbers come in all the time. Streams' word count reads them, with a repartition topic whose records it deletes and a compacted
changelog; a file sink of Connect reads them, too. Of four brokers one is killed, one loses its disk, one is emptied and filled
again with every topic, the groups' own included, and then each is restarted. At the end every number is in the sink's file and
is counted, and all replicas are in sync.

It needs what tests/clients/setup.sh sets up for java, python and connect.
"""

import argparse
import json
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Consumer

from tests.harness import CACHE, START_SECONDS, Cluster, Failed, free_ports, java, run_main, say, wait
from tests.harness.history import Writer

INPUT, OUTPUT = "streams-plaintext-input", "streams-wordcount-output"
PARTITIONS = 3


def start(command: list[str], path: Path, properties: dict[str, str], running: ExitStack) -> None:
    """Starts a program with these properties, which are written to that path. Its output goes beside them."""
    path.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
    with path.with_suffix(".log").open("wb") as log:
        process = running.enter_context(subprocess.Popen([*command, str(path)], stdout=log, stderr=log))
    running.callback(process.kill)


def start_streams(cluster: Cluster, work: Path, running: ExitStack) -> None:
    properties = {
        "bootstrap.servers": cluster.bootstrap,
        "state.dir": str(work / "state"),
        "commit.interval.ms": "500",
        "repartition.purge.interval.ms": "1000",
    }
    start(java("org.apache.kafka.streams.examples.wordcount.WordCountDemo"), work / "streams.properties", properties, running)


def start_connect(cluster: Cluster, work: Path, running: ExitStack) -> None:
    rest = f"http://127.0.0.1:{free_ports(1)[0]}"
    properties = {
        "bootstrap.servers": cluster.bootstrap,
        "group.id": "connect",
        "listeners": rest,
        **{f"{it}.converter": "org.apache.kafka.connect.storage.StringConverter" for it in ("key", "value")},
        **{f"{it}.storage.topic": f"connect-{it}" for it in ("config", "offset", "status")},
        "offset.flush.interval.ms": "1000",
        "plugin.discovery": "service_load",
        "scheduled.rebalance.max.delay.ms": "0",
    }
    command = java("org.apache.kafka.connect.cli.ConnectDistributed", jars=CACHE / "connect")
    start(command, work / "connect.properties", properties, running)
    sink = {"connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector", "topics": INPUT, "file": str(work / "sunk")}
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{rest}/connectors/sink/config", json.dumps(sink).encode(), headers, method="PUT")

    def is_taken() -> bool:
        try:
            urllib.request.urlopen(request, timeout=30).close()
            return True
        except OSError:
            return False

    wait("Connect takes the sink", is_taken, START_SECONDS, 0.5)


def operate(cluster: Cluster) -> Iterator[str]:
    """Does one thing after the other, and says what it was."""
    _, killed, replaced, emptied = cluster.brokers
    killed.kill()
    killed.start()
    yield f"kill -9 of {killed}"
    replaced.kill()
    replaced.remove_log_dirs()
    if replaced.kind == "kafka":
        cluster.format(replaced)
    replaced.start()
    yield f"an empty disk for {replaced}"
    for what in ("--empty", "--fill"):
        cluster.millstream("cluster", "move", what, str(emptied.number), "--execute")
        yield f"cluster move {what} {emptied.number}"
    for node in cluster.brokers:
        node.stop()
        node.start()
        yield f"restart of {node}"


class Effects:
    """What the applications have made of a writer's records."""

    def __init__(self, cluster: Cluster, writer: Writer, sunk: Path):
        self.writer, self.sunk = writer, sunk
        self.counts: dict[str, int] = {}
        settings = {"group.id": "counts", "auto.offset.reset": "earliest", "log_level": 0}
        self.consumer = Consumer({"bootstrap.servers": cluster.bootstrap, **settings})
        self.consumer.subscribe([OUTPUT])

    def wait(self) -> int:
        """Waits for the effects of all records that are sent by now; returns how many those are. An application may take
        a record twice."""
        sent = list(self.writer.sent)
        lines = {f"{self.writer.name} {partition} {number}" for partition, count in enumerate(sent) for number in range(count)}

        def are_counted() -> bool:
            found = (it for it in self.consumer.consume(10_000, 0.2) if it.error() is None)
            self.counts.update({it.key().decode(): int.from_bytes(it.value(), "big") for it in found})
            return all(self.counts.get(str(number), 0) >= PARTITIONS for number in range(min(sent)))

        wait("the sink has every number", lambda: self.sunk.exists() and lines <= set(self.sunk.read_text().splitlines()), 120, 0.5)
        wait("every number is counted", are_counted, 120)
        return len(lines)


def run(cluster: Cluster, work: Path, running: ExitStack) -> None:
    cluster.start()
    cluster.wait_until_whole()
    for topic in (INPUT, OUTPUT):
        cluster.millstream("topics", "create", topic, "-p", str(PARTITIONS), "-r", "3")
    start_streams(cluster, work, running)
    start_connect(cluster, work, running)
    writer = Writer("numbers", cluster.bootstrap, INPUT, PARTITIONS, 300, **{"enable.idempotence": True})
    writer.begin()
    effects = Effects(cluster, writer, work / "sunk")
    running.callback(effects.consumer.close)
    time.sleep(2)
    effects.wait()
    for done in operate(cluster):
        began = time.monotonic()
        cluster.wait_until_whole()
        say(f"{done}: {effects.wait()} numbers had their effects {time.monotonic() - began:.1f} s later")
    writer.pause(60)
    if writer.errors:
        raise Failed("; ".join(writer.errors[:5]))
    say(f"all {effects.wait()} numbers are in the sink and counted")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--controllers", type=int, default=1, help="of Apache Kafka; 0: the first broker is it")
    parser.add_argument("--brokers", default="kafka,millstream,millstream,millstream")
    arguments = parser.parse_args()
    settings = {"default_replication_factor": "3", "min_insync_replicas": "2", "millstream_metrics_listener": ""}
    with tempfile.TemporaryDirectory(prefix="millstream-applications-") as name, ExitStack() as running:
        work = Path(name)
        cluster = running.enter_context(Cluster(work, arguments.controllers, arguments.brokers.split(","), **settings))
        try:
            run(cluster, work, running)
        except Failed:
            for log in work.glob("*.log"):
                say(f"--- the end of {log.name}\n{log.read_text(errors='replace')[-3000:]}")
            raise


if __name__ == "__main__":
    run_main(main)
