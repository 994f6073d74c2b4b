"""A broker's startup time and memory with 0, 10,000 and 100,000 remote segments, or with the counts that are given.

The segments are records in `__remote_log_metadata`, as Kafka writes them, with no objects behind them: a start reads
none. All belong to one partition, which is the worst case, because no two fetches run in parallel. The time runs from
the start of the process until the index is loaded, and each figure is the median of three starts.
MILLSTREAM is the binary (default target/dist/millstream).
"""

import base64
import hashlib
import statistics
import struct
import sys
import tempfile
import time
from pathlib import Path

from tests.harness import Cluster, Node, run_main, wait
from .page_cache import proc_bytes

TOPIC = "archive"
STARTS = 3
RECORDS_PER_SEGMENT = 1_000_000
SEGMENTS_PER_EPOCH = 100
DELIMITER = "--next-record--"


def records(topic_id: bytes, number: int) -> list[bytes]:
    """COPY_SEGMENT_STARTED and COPY_SEGMENT_FINISHED of a segment of 1 GiB."""
    segment_id = hashlib.sha256(str(number).encode()).digest()[:16]
    name = bytes([len(TOPIC) + 1]) + TOPIC.encode() + topic_id + struct.pack(">ib16sb", 0, 0, segment_id, 0)
    start, now = number * RECORDS_PER_SEGMENT, int(time.time() * 1000)
    segment = struct.pack(">qqiqq", start, start + RECORDS_PER_SEGMENT - 1, 1, now, now)
    epochs = struct.pack(">biqb", 2, number // SEGMENTS_PER_EPOCH, start, 0)
    return [
        b"\1\0\0" + name + segment + epochs + struct.pack(">ibbb", 1 << 30, 0, 0, 0),
        b"\1\1\0" + name + struct.pack(">iqbbb", 1, now, 0, 1, 0),
    ]


def restart(broker: Node, count: int) -> tuple[float, float]:
    """Seconds until the segments are loaded, and the anonymous resident memory then, in MiB."""
    broker.stop()
    (broker.directory / "log").unlink()
    began = time.monotonic()
    broker.start(wait_for_port=False)
    wait("the load", lambda: f"loaded the metadata of {count} remote segments" in broker.log, pause=0.002)
    seconds = time.monotonic() - began
    assert broker.process is not None
    return seconds, proc_bytes(f"{broker.process.pid}/status", "RssAnon") / (1 << 20)


def measure(directory: Path, count: int) -> None:
    (directory / "bucket").mkdir()
    with Cluster(directory, 0, ["millstream"], voters=1) as cluster:
        (broker,) = cluster.brokers
        broker.properties |= {
            "num.shards": "2",
            "millstream.metrics.listener": "",
            "remote.log.storage.system.enable": "true",
            "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
            "rsm.config.storage.root": str(directory / "bucket"),
            "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
        }
        cluster.start()
        cluster.millstream("topics", "create", TOPIC, "--config=remote.storage.enable=true", "--config=retention.ms=-1")
        wait("the metadata topic", lambda: "loaded the metadata of 0 remote segments" in broker.log)
        text = (broker.log_dirs[0] / f"{TOPIC}-0/partition.metadata").read_text()
        topic_id = base64.urlsafe_b64decode(text.split()[-1] + "==")
        if count:
            values = (value for number in range(count) for value in records(topic_id, number))
            (directory / "records").write_bytes(DELIMITER.encode().join(values))
            cluster.millstream("produce", "__remote_log_metadata", f"--delimiter={DELIMITER}", f"{directory}/records")
        seconds, memory = map(statistics.median, zip(*(restart(broker, count) for _ in range(STARTS)), strict=True))
        print(f"{count:>9,} segments: loaded {seconds * 1000:,.0f} ms after the start, {memory:.1f} MiB")


def main() -> None:
    for count in [int(argument) for argument in sys.argv[1:]] or [0, 10_000, 100_000]:
        with tempfile.TemporaryDirectory() as directory:
            measure(Path(directory), count)


if __name__ == "__main__":
    run_main(main)
