"""balance: day two without Java, under acks=all load.

Three combined nodes grow to five, with a failover of the controller while it copies. One broker enters and leaves
maintenance, one is lost for good, and another is decommissioned. After each step bytes and leaders are within 10 % of
even. In the end every acknowledged record is there, once and in order.
"""

import json
import os
import subprocess
import tempfile
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any

from tests.harness import MILLSTREAM, Cluster, Failed, Node, say, start_together, wait

TOPIC, PARTITIONS, RECORD_BYTES = "orders", 60, 1000
PRELOADED = 30_000
SETTINGS = {
    "num_shards": "2",
    "min_insync_replicas": "2",
    "millstream_metrics_listener": "",
    "millstream_balancer_rebuild_timeout_ms": "5000",
    # The machine's disk may be nearly full, and its latency says nothing.
    "millstream_balancer_disk_max_percent": "100",
    "millstream_balancer_min_bytes_per_second": "8000000",
}


class Load:
    """Numbered records with keys, through one idempotent producer. It fails unless all are acknowledged."""

    def __init__(self, cluster: Cluster):
        command = [MILLSTREAM, "produce", TOPIC, "-b", cluster.bootstrap, "--key-separator", ":", "--acks", "all"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True)
        self.count = 0
        self.write(PRELOADED)
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def write(self, count: int) -> None:
        assert self.process.stdin
        for number in range(self.count, self.count + count):
            self.process.stdin.write(f"{number}:{number:0{RECORD_BYTES}}\n")
        self.process.stdin.flush()
        self.count += count

    def run(self) -> None:
        while not self.stopped.wait(0.02):
            self.write(4)

    def finish(self) -> None:
        self.stopped.set()
        self.thread.join()
        self.process.communicate(timeout=60)
        if self.process.returncode != 0:
            raise Failed("the producer has failed")


class Operator:
    def __init__(self, cluster: Cluster):
        self.cluster = cluster

    def json(self, *arguments: str) -> Any:
        return json.loads(self.cluster.eventually(*arguments, "--json"))

    def partitions(self) -> list[dict[str, Any]]:
        return self.json("topics", "describe", TOPIC)["topics"][0]["partitions"]

    def leaders(self) -> Counter[int]:
        return Counter(partition["leader"] for partition in self.partitions())

    def await_even(self, step: str, nodes: list[Node]) -> None:
        """Judges by the files and the metadata, not by the balancer's own account."""
        began = time.monotonic()
        self.cluster.millstream("cluster", "balance", "--wait")
        wait("the preferred replicas lead", lambda: all(it["leader"] == it["replicas"][0] for it in self.partitions()))
        partitions, leaders = self.partitions(), self.leaders()
        if any(len(it["replicas"]) != 3 or {*it["replicas"]} - {node.number for node in nodes} for it in partitions):
            raise Failed(f"{step}: replicas are missing or misplaced: {partitions}")
        stored = [
            sum(
                path.stat().st_size
                for partition in partitions
                if node.number in partition["replicas"]
                for path in node.files(f"{TOPIC}-{partition['partition']}/*.log")
            )
            for node in nodes
        ]
        led = [leaders[node.number] for node in nodes]
        say(f"{step}: {time.monotonic() - began:.1f} s, bytes {stored}, leaders {led}")
        for values in stored, led:
            mean = sum(values) / len(values)
            if any(abs(value - mean) > mean / 10 for value in values):
                raise Failed(f"{step}: not within 10 % of even")

    def check_records(self, count: int) -> None:
        lines = self.cluster.millstream("consume", TOPIC, "--exit", "--format", "%p %k\\n").splitlines()
        records = [tuple(map(int, line.split())) for line in lines]
        if sorted(number for _, number in records) != list(range(count)):
            raise Failed(f"{len(records)} records are not the {count} that were acknowledged")
        last: dict[int, int] = {}
        for partition, number in records:
            if last.get(partition, -1) > number:
                raise Failed(f"record {number} follows {last[partition]} in partition {partition}")
            last[partition] = number
        say(f"all {count} records are there, in order")


def grow(operator: Operator) -> None:
    cluster = operator.cluster
    start_together(cluster.brokers[3:])
    cluster.wait_until_whole()
    plan = operator.json("cluster", "balance")
    if plan["state"] != "off" or [it["after"]["replicas"] for it in plan["brokers"]].count(0):
        raise Failed(f"the dry run does not fill the new brokers: {plan}")
    cluster.millstream("cluster", "balance", "--enable")
    wait("copies run", lambda: operator.json("cluster", "balance")["throttle_bytes_per_second"] is not None)
    controller = cluster.active_controller()
    controller.kill()
    controller.start()
    cluster.wait_until_whole()
    operator.await_even("five brokers", cluster.brokers)


def maintain(operator: Operator, node: Node) -> None:
    before = [it["replicas"] for it in operator.partitions()]
    operator.cluster.millstream("cluster", "health", "--wait")
    operator.cluster.millstream("cluster", "maintenance", "enable", str(node.number))
    wait(f"{node} leads nothing", lambda: operator.leaders()[node.number] == 0)
    reason = operator.json("cluster", "balance")["reason"]
    if reason != f"broker {node.number} is in maintenance":
        raise Failed(f"the balancer does not wait for the maintenance: {reason}")
    operator.cluster.millstream("cluster", "maintenance", "disable", str(node.number))
    operator.await_even("after maintenance", operator.cluster.brokers)
    if [it["replicas"] for it in operator.partitions()] != before:
        raise Failed("maintenance has moved replicas")


def shrink(operator: Operator) -> None:
    cluster = operator.cluster
    lost = cluster.brokers.pop()
    lost.kill()
    wait(f"{lost} is fenced", lambda: operator.json("cluster", "balance")["brokers"][-1]["state"] != "active")
    operator.await_even("one lost", cluster.brokers)
    cluster.millstream("cluster", "unregister", str(lost.number))

    leaving = cluster.active_controller()
    say(cluster.millstream("cluster", "decommission", str(leaving.number)).rstrip())
    leaving.stop()
    cluster.brokers.remove(leaving)
    registered = [it["id"] for it in operator.json("cluster", "describe")["brokers"]]
    voters = [it["node"] for it in cluster.quorum()["voters"]]
    if registered != [it.number for it in cluster.brokers] or leaving.number in voters:
        raise Failed(f"brokers {registered} and voters {voters} remain")
    operator.await_even("one decommissioned", cluster.brokers)


def main() -> None:
    os.environ["PATH"] = ""
    with (
        tempfile.TemporaryDirectory(prefix="millstream-balance.") as directory,
        Cluster(Path(directory), 0, ["millstream"] * 5, voters=3, **SETTINGS) as cluster,
    ):
        operator, nodes = Operator(cluster), list(cluster.brokers)
        start_together(nodes[:3])
        cluster.eventually("topics", "create", TOPIC, "-p", str(PARTITIONS), "-r", "3", "--if-not-exists")
        load = Load(cluster)
        try:
            grow(operator)
            maintain(operator, nodes[1])
            shrink(operator)
            load.finish()
            operator.check_records(load.count)
        finally:
            load.process.kill()
            for node in nodes:
                node.kill()


if __name__ == "__main__":
    main()
