"""throttle [--controllers N] [--megabytes N]: replicas that move under a throttle hold its rate, and others are much faster.

A topic moves between brokers of Millstream and of Apache Kafka, in every direction in which Millstream has a part. Only the
Millstream side is throttled, by kafka-configs, so that nobody else can have held the rate. Then kafka-reassign-partitions moves
it under a throttle of its own and takes that back. It needs what tests/clients/setup.sh java sets up.
"""

import argparse
import json
import tempfile
import time
from pathlib import Path

from tests.harness import Cluster, Failed, run_main, say, tool, wait

TOOLS = "org.apache.kafka.tools"
TOPIC = "heavy"
PARTITIONS = 4
# Bytes a second, and how far a move may be from it.
RATE, FACTOR = 2_000_000, 1.5

# From which broker to which, and whose throttle holds: brokers 1 and 2 are Millstream's, 3 is Kafka's.
MOVES = [(1, 2, "leader"), (2, 1, "follower"), (1, 3, "leader"), (3, 1, "follower")]


def configure(cluster: Cluster, kind: str, name: str, change: str, what: str) -> None:
    """By Kafka's own tool."""
    at = ("--bootstrap-server", cluster.brokers[0].address)
    tool(f"{TOOLS}.ConfigCommand", *at, "--alter", "--entity-type", kind, "--entity-name", name, change, what)


def move(cluster: Cluster, target: int) -> float:
    """Moves the topic to that broker alone; returns after how many seconds it was there."""
    began = time.monotonic()
    others = ",".join(str(it.number) for it in cluster.brokers if it.number != target)
    cluster.millstream("cluster", "move", "--empty", others, "--fill", str(target), "-t", TOPIC, "--execute")
    seconds = time.monotonic() - began
    if replicas(cluster) != [[target]] * PARTITIONS:
        raise Failed(f"not on broker {target} alone: {replicas(cluster)}")
    return seconds


def replicas(cluster: Cluster) -> list[list[int]]:
    described = json.loads(cluster.millstream("topics", "describe", TOPIC, "--json"))
    return [partition["replicas"] for partition in described["topics"][0]["partitions"]]


def is_held(how: str, size: int, seconds: float) -> None:
    """Whether so many bytes took as long as they had to."""
    rate = size / seconds
    say(f"{how}: {rate / 1e6:.2f} MB/s for {RATE / 1e6:.2f}")
    if not RATE / FACTOR <= rate <= RATE * FACTOR:
        raise Failed(f"{how}: {rate:.0f} bytes a second are not {RATE}")


def throttled(cluster: Cluster, size: int) -> None:
    for source, target, side in MOVES:
        owner = source if side == "leader" else target
        rate, lists = f"{side}.replication.throttled.rate", f"{side}.replication.throttled.replicas"
        configure(cluster, "topics", TOPIC, "--add-config", f"{lists}=*")
        configure(cluster, "brokers", str(owner), "--add-config", f"{rate}={RATE}")
        how = f"{cluster.brokers[source - 1]} to {cluster.brokers[target - 1]}, throttled by the {side}"
        is_held(how, size, move(cluster, target))
        configure(cluster, "brokers", str(owner), "--delete-config", rate)
        configure(cluster, "topics", TOPIC, "--delete-config", lists)


def by_kafkas_tool(cluster: Cluster, work: Path, size: int) -> None:
    """From broker 1 to 2 with --throttle; --verify takes the throttle back."""
    moves = [{"topic": TOPIC, "partition": index, "replicas": [2]} for index in range(PARTITIONS)]
    plan = work / "move.json"
    plan.write_text(json.dumps({"version": 1, "partitions": moves}))
    command = (f"{TOOLS}.reassign.ReassignPartitionsCommand", "--bootstrap-server", cluster.brokers[0].address)
    json_file = ("--reassignment-json-file", str(plan))
    began = time.monotonic()
    said = tool(*command, "--execute", "--throttle", str(RATE), *json_file)
    if "throttle limit was set to" not in said:
        raise Failed(f"kafka-reassign-partitions --execute: {said}")
    wait("the topic is on broker 2", lambda: replicas(cluster) == [[2]] * PARTITIONS, 120)
    is_held("kafka-reassign-partitions --throttle", size, time.monotonic() - began)
    tool(*command, "--verify", *json_file)
    for what in (("topic", TOPIC), ("broker", "1"), ("broker", "2"), ("broker", "3")):
        left = cluster.millstream("configs", "describe", *what)
        if "throttled" in left:
            raise Failed(f"kafka-reassign-partitions --verify leaves {left}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--controllers", type=int, default=1)
    parser.add_argument("--megabytes", type=int, default=30)
    arguments = parser.parse_args()
    size = arguments.megabytes * 1_000_000
    with tempfile.TemporaryDirectory(prefix="millstream-throttle.") as directory:
        work = Path(directory)
        with Cluster(work, arguments.controllers, ["millstream", "millstream", "kafka"], num_shards="2", millstream_metrics_listener="") as cluster:
            cluster.start()
            at = ("--bootstrap-server", cluster.brokers[0].address)
            wait("all brokers are there", lambda: len(json.loads(cluster.millstream("cluster", "--json"))["brokers"]) == 3)
            assignment = ",".join(["1"] * PARTITIONS)
            tool(f"{TOOLS}.TopicCommand", *at, "--create", "--topic", TOPIC, "--replica-assignment", assignment)
            produce = ("--topic", TOPIC, "--num-records", str(size // 1000), "--record-size", "1000", "--throughput", "-1")
            tool(f"{TOOLS}.ProducerPerformance", *at, *produce)
            seconds = move(cluster, 2)
            say(f"without a throttle: {size / seconds / 1e6:.2f} MB/s")
            if size / seconds < 3 * RATE:
                raise Failed("without a throttle a move is hardly faster")
            move(cluster, 1)
            throttled(cluster, size)
            by_kafkas_tool(cluster, work, size)


if __name__ == "__main__":
    run_main(main)
