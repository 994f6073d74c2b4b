"""balance-figures: how long the balancer takes to fill a fourth broker, and what that does to the producers' p99.

Each run starts a steady acks=all load, measures its p99 without copies, and enables the balancer: first with the
throttle that follows the latency, then with each fixed rate. The load's own topic is excluded, so only the copies
affect it, and no change of its leaders. The p99 is the clients', over the seconds of the fill.
"""

import argparse
import base64
import json
import os
import struct
import subprocess
import tempfile
import time
import zlib
from collections import Counter
from pathlib import Path
from typing import Any

from tests.harness import MILLSTREAM, Cluster, Failed, wait

# The seconds of the load that are discarded, and those that give the baseline.
WARMUP, BASELINE = 1, 5
MIN, MAX = "millstream.balancer.min.bytes.per.second", "millstream.balancer.max.bytes.per.second"
SETTINGS = {
    "num_shards": "1",
    "min_insync_replicas": "2",
    "log_segment_delete_delay_ms": "0",
    "millstream_metrics_listener": "",
    "millstream_balancer_disk_max_percent": "100",
    "millstream_balancer_excluded_topics": "load",
}


def decode(text: str) -> Counter[int]:
    """The counts of a compressed HdrHistogram, by the lowest value of each bucket."""
    data = zlib.decompress(base64.b64decode(text)[8:])
    _, length, _, digits, lowest = struct.unpack_from(">iiiiq", data)
    half_bits = (2 * 10**digits - 1).bit_length() - 1
    counts: Counter[int] = Counter()
    index = number = shift = 0
    for byte in data[40 : 40 + length]:
        number, shift = number | (byte & 0x7F) << shift, shift + 7
        if byte & 0x80:
            continue
        count, number, shift = (number >> 1) ^ -(number & 1), 0, 0
        if count > 0:
            doublings = max((index >> half_bits) - 1, 0)
            counts[(index - (doublings << half_bits)) << doublings << (lowest.bit_length() - 1)] = count
        index += -count if count < 0 else 1
    return counts


def p99_ms(log: Path, start: float, end: float) -> float:
    """Of the produce latencies in the intervals whose middle is between these times since 1970."""
    counts: Counter[int] = Counter()
    began = 0.0
    for line in log.read_text().splitlines():
        if line.startswith("#[StartTime: "):
            began = float(line.split()[1])
        elif line.startswith("Tag=produce,"):
            _, offset, seconds, _, histogram = line.split(",")
            if start <= began + float(offset) + float(seconds) / 2 <= end:
                counts += decode(histogram)
    above = counts.total() / 100
    for value in sorted(counts, reverse=True):
        above -= counts[value]
        if above < 0:
            return value / 1000
    raise Failed("the fill was too short to measure: raise --megabytes")


def status(cluster: Cluster) -> dict[str, Any]:
    return json.loads(cluster.millstream("cluster", "balance", "--json"))


def received(cluster: Cluster) -> int:
    """The bytes that the fourth broker has of the topic that moves."""
    return sum(file.stat().st_size for file in cluster.brokers[3].log_dirs[0].glob("stored-*[0-9]/*.log"))


def fill(cluster: Cluster, work: Path, arguments: argparse.Namespace, rate: int | None) -> None:
    alter = ("configs", "alter", "broker", "default")
    if rate:
        cluster.millstream(*alter, "--set", f"{MIN}={rate * 10**6}", "--set", f"{MAX}={rate * 10**6}")
    copied = status(cluster)["bytes_to_copy"]
    allowed = min(copied / 1e6 / rate * 1.2 + 4, arguments.seconds) if rate else arguments.seconds
    os.sync()
    flags = f"--mode produce -t load --threads 1 --warmup 0 -r {arguments.rate} -d {WARMUP + BASELINE + allowed:.0f}s"
    command = [MILLSTREAM, "bench", "-b", cluster.bootstrap, "-o", work / "run", *flags.split()]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as load:
        time.sleep(WARMUP + BASELINE)
        began = time.time()
        cluster.millstream("cluster", "balance", "--enable")
        # A command for each look would disturb the producers more than the copies do.
        wait("the copies arrive", lambda: received(cluster) >= 0.98 * copied or load.poll() is not None, 3600, 0.25)
        wait("the fill ends", lambda: status(cluster)["replica_moves"] == 0 or load.poll() is not None, 3600, 0.25)
        ended, is_cut = time.time(), load.poll() is not None
        cluster.millstream("cluster", "balance", "--disable")
    if load.returncode != 0:
        raise Failed("the load has failed")
    log = work / "run.hlog"
    baseline, during = p99_ms(log, began - BASELINE, began - 0.5), p99_ms(log, began, ended)
    name, seconds = f"{rate} MB/s" if rate else "adaptive", f"{'>' if is_cut else ''}{ended - began:.1f}"
    print(f"{name:>10}  {copied / 1e6:6.0f}  {seconds:>7}  {baseline:11.2f}  {during:7.2f}  {during / baseline:5.2f}")
    wait("nothing moves", lambda: status(cluster)["throttle_bytes_per_second"] is None)
    cluster.millstream("cluster", "move", "--empty", "4", "-t", "stored", "--execute")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=1000, help="the size of the topic that moves")
    parser.add_argument("--rate", default="3k", help="the load's records of 1 KiB per second")
    parser.add_argument("--fixed", default="40,80,160,320", help="the fixed rates, in MB/s")
    parser.add_argument("--seconds", type=int, default=30, help="when a fill is given up")
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="millstream-balance.") as directory,
        Cluster(Path(directory), 0, ["millstream"] * 4, **SETTINGS) as cluster,
    ):
        cluster.start()
        cluster.wait_until_whole()
        cluster.millstream("topics", "create", "load", "-p", "12", "-r", "3")
        assignment = ",".join(["1:2:3,2:3:1,3:1:2"] * 4)
        cluster.millstream("topics", "create", "stored", "--replica-assignment", assignment)
        flags = f"--mode produce -t stored --warmup 0 -s 10000 -r 5k -d {arguments.megabytes * 20}ms"
        cluster.millstream("bench", *flags.split())
        print("  THROTTLE      MB  SECONDS  BASELINE-MS   P99-MS  RATIO")
        for rate in [None, *map(int, arguments.fixed.split(","))]:
            fill(cluster, Path(directory), arguments, rate)


if __name__ == "__main__":
    main()
