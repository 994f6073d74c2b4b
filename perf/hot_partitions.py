"""How long two hot partitions on one shard take to be on two, and what the shards do before and after.

One broker with two shards; one producer per partition writes records of 1 KiB in batches of 4 KiB as fast as it can.
MILLSTREAM is the binary (default target/dist/millstream). It fails if nothing has moved within 30 s.
"""

import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import IO

from tests.harness import MILLSTREAM, Cluster, Failed, free_ports, run_main, wait
from tests.harness.metrics import BY_SHARD, samples

SECONDS_MAX = 30
SAMPLE_SECONDS = 2
# Time for the connections to follow their partitions.
SETTLE_SECONDS = 3
# A new topic's partitions alternate between the shards.
HOT = ("0", "2")


def describe_load(address: str) -> str:
    def counters() -> list[float]:
        records = samples(address, "kafka_server_brokertopicmetrics_messagesin_total", BY_SHARD)
        return [time.monotonic(), *records, *samples(address, "millstream_shard_busy_seconds_total", BY_SHARD)]

    before = counters()
    time.sleep(SAMPLE_SECONDS)
    seconds, records, *busy = (new - old for old, new in zip(before, counters(), strict=True))
    return f"{records / seconds:,.0f} records/s, shards busy {', '.join(f'{it / seconds:.0%}' for it in busy)}"


def start(stack: ExitStack, command: list[str], stdin: IO[bytes] | None = None) -> subprocess.Popen[bytes]:
    process = stack.enter_context(subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE))
    stack.callback(process.kill)
    return process


def main() -> None:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = stack.enter_context(Cluster(directory, 0, ["millstream"], voters=1))
        (broker,), metrics = cluster.brokers, f"127.0.0.1:{free_ports(1)[0]}"
        broker.properties |= {
            "num.shards": "2",
            "millstream.shard.active.min": "2",
            "millstream.metrics.listener": metrics,
            "log.segment.bytes": str(64 << 20),
            "log.retention.bytes": str(128 << 20),
            "log.retention.check.interval.ms": "1000",
            "log.initial.task.delay.ms": "1000",
            "log.segment.delete.delay.ms": "0",
        }
        cluster.start()
        cluster.millstream("topics", "create", "hot", "--partitions=4")
        began = time.monotonic()
        producers = []
        for partition in HOT:
            lines = start(stack, ["yes", "x" * 1023])
            flags = ["--quiet", "--batch-bytes=4500", "--partition", partition, "-b", cluster.bootstrap]
            producers.append(start(stack, [str(MILLSTREAM), "produce", "hot", *flags], lines.stdout))
        print(f"on one shard: {describe_load(metrics)}")
        wait("a move", lambda: any(samples(metrics, "millstream_shard_moves_total")), SECONDS_MAX, pause=0.1)
        print(f"on two after {time.monotonic() - began:.1f} s")
        time.sleep(SETTLE_SECONDS)
        print(f"on two shards: {describe_load(metrics)}")
        if any(producer.poll() is not None for producer in producers):
            raise Failed("a producer has ended")


if __name__ == "__main__":
    run_main(main)
