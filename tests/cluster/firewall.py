"""firewall [CASE...]: three combined nodes under load, while a firewall on one of them blocks a port.

A case is NODE/PORT/DIRECTION/ACTION, and may have wildcards. Without any, all 54 run.

    NODE       leader (of the metadata quorum), follower1, follower2
    PORT       client (also used between brokers), controller, all (the two)
    DIRECTION  in (others' connections to this node's port), out (this node's to theirs), both
    ACTION     reject, drop

    tests/cluster/firewall 'leader/client/*' follower1/controller/out/drop

No broker whose heartbeats can leave is fenced, and every partition acknowledges records again with acks=all while the
rule holds. After its removal all replicas are in sync and hold what was acknowledged.

It needs root and what tests/clients/setup.sh python nftables installs.
"""

import argparse
import fnmatch
import itertools
import re
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness import Cluster, Failed, Node, network, say, wait
from tests.harness.history import History, Reader, Writer
from tests.harness.workloads import PATIENCE_SECONDS, settled

NODES = "leader", "follower1", "follower2"
PORTS = "client", "controller", "all"
CASES = ["/".join(it) for it in itertools.product(NODES, PORTS, ("in", "out", "both"), ("reject", "drop"))]
PARTITIONS = 3
# An election and the default session after it: a broker that is going to be fenced has been by then.
WATCH_SECONDS = 14
SETTINGS = {
    "min.insync.replicas": "2",
    "replica.lag.time.max.ms": "12000",
    # The cases block ports, and brokers reach each other at their clients'.
    "inter.broker.listener.name": "PLAINTEXT",
    "num.shards": "1",
    "shard.spin.us": "0",
    "millstream.metrics.listener": "",
}
PRODUCER = {
    "enable.idempotence": True,
    "request.timeout.ms": 2000,
    "socket.timeout.ms": 3000,
    "socket.connection.setup.timeout.ms": 2000,
    "topic.metadata.refresh.interval.ms": 1000,
    "metadata.max.age.ms": 900_000,
}


def ports_of(node: Node, kind: str) -> list[int]:
    ports = {"client": node.port, "controller": int(node.properties["listeners"].rsplit(":", 1)[1])}
    return [port for name, port in ports.items() if kind in (name, "all")]


def fenced(cluster: Cluster) -> set[int]:
    logs = "".join(node.log for node in cluster.nodes)
    return set(map(int, re.findall(r"broker (\d+) does not answer: it is fenced", logs)))


def block_and_heal(net: network.Network, cluster: Cluster, writer: Writer, case: str) -> float:
    """Returns the longest time for which a partition acknowledged nothing."""
    role, kind, direction, action = case.split("/")
    leader = cluster.active_controller()
    sick = [leader, *(it for it in cluster.brokers if it is not leader)][NODES.index(role)]
    inward = ports_of(sick, kind) if direction != "out" else []
    others = [it for it in cluster.brokers if it is not sick]
    outward = [port for it in others for port in ports_of(it, kind)] if direction != "in" else []
    writer.begin()
    wait("every partition acknowledges", lambda: all(writer.told), PATIENCE_SECONDS)
    net.block(sick, inward, outward, action)
    time.sleep(WATCH_SECONDS)
    sent = list(writer.sent)

    def has_resumed() -> bool:
        return all(number in told for number, told in zip(sent, writer.told, strict=True))

    try:
        wait("every partition resumes", has_resumed, PATIENCE_SECONDS)
    except Failed as error:
        raise Failed(f"{error}; {sick} is blocked; {writer.state()}") from None
    pause = writer.longest_pause
    net.unblock(sick)
    cluster.wait_until_whole()
    silenced = {sick.number} if kind != "client" and outward else set()
    if healthy := fenced(cluster) - silenced:
        raise Failed(f"{sick} is blocked, and brokers {sorted(healthy)} were fenced")
    return pause


def run(net: network.Network, case: str) -> bool:
    hosts = [net.host() for _ in NODES]
    try:
        with (
            tempfile.TemporaryDirectory(prefix="millstream-firewall-") as work,
            Cluster(Path(work), 0, ["millstream"] * 3, hosts, voters=3, **SETTINGS) as cluster,
        ):
            for node in cluster.nodes:
                net.settle(node)
            cluster.start()
            cluster.wait_until_whole()
            cluster.eventually("topics", "create", "load", "-p", str(PARTITIONS), "-r", "3", "--if-not-exists")
            writer = Writer("load", cluster.bootstrap, "load", PARTITIONS, 15, **PRODUCER)
            reader = Reader("load", cluster.bootstrap, "load", PARTITIONS)
            try:
                pause = block_and_heal(net, cluster, writer, case)
                writer.pause(PATIENCE_SECONDS)
                history = History(writer, reader, loses_nothing=True)
                wrong = settled(lambda: history.differences(cluster.brokers))
                first = cluster.brokers[0]
                wait("the consumer has read everything", lambda: history.has_read_all(first), PATIENCE_SECONDS)
                if wrong := wrong + history.faults() + history.check(history.logs(first)):
                    raise Failed("; ".join(wrong[:10]))
            finally:
                writer.is_over = reader.is_over = True
                writer.thread.join(5)
                reader.thread.join(5)
    except Failed as error:
        say(f"FAILED: {case}: {error}")
        return False
    say(f"ok {case}: the longest pause was {pause:.1f} s")
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", default=["*"])
    parser.add_argument("--jobs", type=int, default=4, help="clusters that run side by side")
    options = parser.parse_args()
    for pattern in options.cases:
        if not fnmatch.filter(CASES, pattern):
            parser.error(f"no case matches {pattern}")
    cases = [it for it in CASES if any(fnmatch.fnmatch(it, pattern) for pattern in options.cases)]
    net = network.Network()
    with ThreadPoolExecutor(options.jobs) as pool:
        passed = sum(pool.map(lambda case: run(net, case), cases))
    say(f"{passed} of {len(cases)} cases passed")
    sys.exit(passed < len(cases))


if __name__ == "__main__":
    network.inside()
    main()
