"""Share groups beside a warm Apache Kafka, with 1 and 100 records per acknowledgement.

One broker runs at a time, with `millstream bench` on the same machine. Four members of one group read four partitions.
Records have 100 bytes. A fetch asks for few bytes, because Kafka's cost grows with the batches that fit into them.

- Backlog: the members drain batches of one acknowledgement each. Only the CPU time during the drain counts.
- Fixed rate: one that Kafka sustains, with a linger that nearly fills a batch. The CPU time includes producing, and the
  p99 runs from a record's due time until a member has it, so it includes the linger.
- First record: from the start of `millstream consume` in a new group, with records waiting.

MILLSTREAM is the binary (default target/dist/millstream). Kafka's jars come from `tests/clients/setup.sh java`.
"""

import argparse
import json
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any, NamedTuple

from tests.harness import MILLSTREAM, Cluster, Failed, run_main, say
from tests.harness.nodes import AS_SHIPPED

RECORD_BYTES = 100
# A batch is full when it has the size of its header and so many records with their framing.
BATCH_HEADER_BYTES, FRAMED_RECORD_BYTES = 61, RECORD_BYTES + 9
FETCH_BATCHES = 4
WARM_SECONDS = 60
JOINS = 3


class Load(NamedTuple):
    per_acknowledgement: int
    backlog_records: int
    rate: int
    linger: str


LOADS = [Load(1, 25_000, 400, "0ms"), Load(100, 1_500_000, 48_000, "2ms")]


def bench(cluster: Cluster, load: Load, *flags: str) -> dict[str, Any]:
    process = cluster.brokers[0].process
    assert process is not None
    batch_bytes = BATCH_HEADER_BYTES + load.per_acknowledgement * FRAMED_RECORD_BYTES
    report: dict[str, Any] = json.loads(cluster.millstream(
        "bench", "-b", cluster.bootstrap, "--json", f"--broker-pid={process.pid}", "--partitions=4", "--consumers=4",
        f"--share-records={load.per_acknowledgement}", f"--record-size={RECORD_BYTES}", "--key-distribution=none",
        f"--batch-size={batch_bytes}", f"--fetch-max-bytes={FETCH_BATCHES * batch_bytes}", *flags,
    ))
    return report


def drain(cluster: Cluster, load: Load, scale: float) -> dict[str, Any]:
    backlog_bytes = int(load.backlog_records * scale) * RECORD_BYTES
    return bench(cluster, load, "--mode=consume", f"--backlog={backlog_bytes}", "--linger=5ms", "--duration=60s")


def steady(cluster: Cluster, load: Load, seconds: float) -> dict[str, Any]:
    pace = f"--rate={load.rate}", f"--linger={load.linger}"
    return bench(cluster, load, *pace, "--warmup=2s", f"--duration={seconds}s")


def first_record_seconds(cluster: Cluster, group: str) -> float:
    cluster.millstream("configs", "alter", "group", group, "--set", "share.auto.offset.reset=earliest")
    command = [str(MILLSTREAM), "consume", "waiting", "--share-group", group, "-n", "1", "-b", cluster.bootstrap]
    began = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as consumer:
        assert consumer.stdout is not None
        if not consumer.stdout.readline():
            raise Failed("the consumer ended without a record")
        return time.monotonic() - began


def measure(kind: str, scale: float) -> dict[str, float]:
    properties = {
        "offsets_topic_replication_factor": "1",
        "share_coordinator_state_topic_replication_factor": "1",
        "share_coordinator_state_topic_min_isr": "1",
    }
    figures = {}
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), 0, [kind], **properties) as cluster:
        cluster.brokers[0].java_options = AS_SHIPPED
        cluster.start()
        cluster.wait_until_whole()
        for load in LOADS:
            name = f"{load.per_acknowledgement} per acknowledgement"
            say(f"{kind}: {name}")
            warm_until = time.monotonic() + (WARM_SECONDS * scale if kind == "kafka" else 0)
            while time.monotonic() < warm_until:
                drain(cluster, load, scale / 2)
                steady(cluster, load, 5 * scale)
            drained, paced = drain(cluster, load, scale), steady(cluster, load, 30 * scale)
            backlog, rate = f"{name}, backlog", f"{name}, {load.rate:,}/s"
            figures |= {
                f"{backlog}: records per CPU second": 1e6 / drained["broker_cpu"]["us_per_record"],
                f"{backlog}: records per second": drained["consumed"]["records_per_second"],
                f"{backlog}: actual records per acknowledgement": drained["records_per_acknowledgement"],
                f"{rate}: records per CPU second": 1e6 / paced["broker_cpu"]["us_per_record"],
                f"{rate}: actual records per acknowledgement": paced["records_per_acknowledgement"],
                f"{rate}: p99, ms": paced["latency_us"]["end_to_end"]["p99"] / 1e3,
            }
        cluster.millstream("topics", "create", "waiting", "--partitions=1")
        cluster.millstream("produce", "waiting", given="record\n")
        joins = [first_record_seconds(cluster, f"new-{index}") for index in range(JOINS)]
        figures["first record, ms"] = statistics.median(joins) * 1e3
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the backlogs and durations")
    scale = parser.parse_args().scale
    ours, theirs = measure("millstream", scale), measure("kafka", scale)
    print("| | Millstream | Apache Kafka | Ratio |\n|---|--:|--:|--:|")
    for name, value in ours.items():
        cells = (f"{figure:,.{0 if figure >= 100 else 2}f}" for figure in (value, theirs[name], value / theirs[name]))
        print(f"| {name} | {' | '.join(cells)} |")


if __name__ == "__main__":
    run_main(main)
