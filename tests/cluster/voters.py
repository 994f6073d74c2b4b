"""voters [SCENARIO...]: a metadata quorum of real processes through the events of its life, under load.

    tests/cluster/voters                          all scenarios
    tests/cluster/voters failover erased-disk
    tests/cluster/voters --kind kafka failover    Apache Kafka's voters, to check a scenario itself
    tests/cluster/voters --list

After each event, every acknowledged record, topic and setting must be there, and all replicas must be equal.
--keep leaves the directory of a scenario that fails.
"""

import argparse
import json
import os
import re
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.harness import (
    MILLSTREAM, Cluster, Failed, Node, expect_equal, free_ports, say, start_together, stop_together, tool, wait,
)
from tests.harness.history import History, Reader, Writer
from tests.harness.nodes import wait_until_released
from tests.harness.workloads import PATIENCE_SECONDS, Changes, settled

PARTITIONS = 3
# Several election timeouts: an election that is going to happen has happened by then.
NO_ELECTION_SECONDS = 6
# Well below the 30 s for which a stopping broker waits for a controller.
SHUTDOWN_SECONDS = 20
SETTINGS = {
    "min.insync.replicas": "2",
    "broker.session.timeout.ms": "6000",
    "broker.heartbeat.interval.ms": "500",
    "group.initial.rebalance.delay.ms": "0",
    "num.shards": "1",
    "millstream.metrics.listener": "",
}

Scenario = Callable[[Path, str], None]
SCENARIOS: dict[str, Scenario] = {}


def scenario(function: Scenario) -> Scenario:
    SCENARIOS[function.__name__.replace("_", "-")] = function
    return function


class Load:
    """An idempotent producer, a consumer, and a stream of metadata changes."""

    def __init__(self, cluster: Cluster, replicas: int):
        self.cluster = cluster
        cluster.eventually("topics", "create", "load", "-p", str(PARTITIONS), "-r", str(replicas), "--if-not-exists")
        settings = {"enable.idempotence": True, "max.in.flight": 1}
        self.writer = Writer("load", cluster.bootstrap, "load", PARTITIONS, 100, **settings)
        self.reader = Reader("load", cluster.bootstrap, "load", PARTITIONS)
        self.history = History(self.writer, self.reader, loses_nothing=True)
        self.changes = Changes(cluster)
        self.resume()

    def resume(self) -> None:
        self.writer.begin()
        self.changes.resume()

    def wait_for_records(self) -> None:
        """Waits until every partition has acknowledged a new record."""
        sent = list(self.writer.sent)

        def is_acknowledged() -> bool:
            return all(number in told for number, told in zip(sent, self.writer.told, strict=True))

        wait("every partition acknowledges", is_acknowledged, PATIENCE_SECONDS)

    def progresses(self) -> None:
        """Waits until every partition has acknowledged a new record, and the controller a new topic and setting."""
        changed = self.changes.counts["settings changed"]
        self.wait_for_records()
        wait("the metadata changes", lambda: self.changes.counts["settings changed"] > changed + 1, PATIENCE_SECONDS)

    def verify(self) -> None:
        """Needs all brokers running."""
        self.progresses()
        self.changes.pause()
        self.cluster.wait_until_whole()
        self.writer.pause(PATIENCE_SECONDS)
        holders = [it for it in self.cluster.brokers if any(it.files("load-[0-9]"))]
        wrong = settled(lambda: self.history.differences(holders))
        wait("the consumer has read everything", lambda: self.history.has_read_all(holders[0]), PATIENCE_SECONDS)
        wrong += self.history.faults() + self.history.check(self.history.logs(holders[0])) + self.changes.check()
        if wrong:
            raise Failed("; ".join(wrong[:10]))
        self.resume()

    def close(self) -> None:
        self.writer.is_over = self.reader.is_over = True
        self.changes.close()
        self.writer.thread.join(5)
        self.reader.thread.join(5)


@contextmanager
def loaded(cluster: Cluster, replicas: int = 3) -> Iterator[Load]:
    load = Load(cluster, replicas)
    try:
        yield load
        load.verify()
        say(f"    {load.history.records} records; {load.changes.summary()}")
    finally:
        load.close()


def combined(work: Path, kind: str, count: int = 3) -> Cluster:
    return Cluster(work, 0, [kind] * count, voters=count, **SETTINGS)


@contextmanager
def serving(cluster: Cluster) -> Iterator[Load]:
    with cluster:
        cluster.start()
        cluster.wait_until_whole()
        with loaded(cluster) as load:
            load.progresses()
            yield load


def voter_ids(cluster: Cluster) -> list[int]:
    return sorted(it["node"] for it in cluster.quorum()["voters"])


def refusal(cluster: Cluster, *nodes: Node) -> list[str]:
    """The kinds of the reasons that `cluster check` gives against stopping these nodes."""
    command = "cluster", "check", "--json", "--stop", ",".join(str(it.number) for it in nodes)
    until = time.monotonic() + PATIENCE_SECONDS
    # Status 1 is "cannot tell", as during an election.
    while (done := cluster.run(*command)).returncode == 1 and time.monotonic() < until:
        time.sleep(0.1)
    expect_equal(f"the exit status of the check ({done.stdout}{done.stderr})", done.returncode, 3)
    return [it["kind"] for it in json.loads(done.stdout)["reasons"]]


def stop_all(cluster: Cluster) -> None:
    try:
        stop_together(cluster.brokers, SHUTDOWN_SECONDS)
    except subprocess.TimeoutExpired:
        # Kafka's last node may wait for a controller for minutes.
        if cluster.brokers[0].kind != "kafka":
            raise
        for node in cluster.brokers:
            node.kill()


def erase(node: Node) -> None:
    node.kill()
    node.remove_log_dirs()


@scenario
def any_order(work: Path, kind: str) -> None:
    """Nodes start one by one, all stop at once, and a majority serves without the former leader."""
    with combined(work, kind) as cluster:
        for node in reversed(cluster.brokers):
            if kind == "kafka":
                cluster.format(node)
            node.start(wait_for_port=False)
            time.sleep(1.5)
        cluster.wait_until_whole()
        with loaded(cluster) as load:
            load.progresses()
            leader = cluster.active_controller()
            stop_all(cluster)
            start_together([it for it in cluster.brokers if it is not leader])
            cluster.eventually("topics", "create", "by-two", "-r", "2", "--if-not-exists")
            leader.start()


@scenario
def failover(work: Path, kind: str) -> None:
    """The active controller is killed or frozen, and then all nodes are killed at once."""
    with serving(combined(work, kind)) as load:
        cluster = load.cluster
        for _ in range(2):
            leader = cluster.active_controller()
            leader.kill()
            load.progresses()
            leader.start()
            load.verify()
            cluster.wait_until_stoppable(*cluster.voters)
        leader = cluster.active_controller()
        other = next(it for it in cluster.brokers if it is not leader)
        leader.signal(signal.SIGSTOP)
        cluster.eventually("topics", "create", "thaw", "-r", "2", "--if-not-exists", "--timeout=5", "-b", other.address)
        leader.signal(signal.SIGCONT)
        load.verify()
        for node in cluster.brokers:
            node.kill()
        start_together(cluster.brokers)


@scenario
def rolling_restart(work: Path, kind: str) -> None:
    """`cluster check --stop` paces a rolling restart, and refuses a second node while one is down."""
    with serving(combined(work, kind)) as load:
        cluster = load.cluster
        for node in cluster.brokers:
            cluster.wait_until_stoppable(node)
            node.stop()
            load.progresses()
            other = next(it for it in cluster.brokers if it is not node)
            expect_equal("the reasons against a second node", refusal(cluster, other), ["quorum", "under_min_in_sync"])
            node.start()


@scenario
def five_voters(work: Path, kind: str) -> None:
    """Five dedicated controllers survive the loss of two leaders."""
    with serving(Cluster(work, 5, ["millstream"] * 3, controller_kind=kind, **SETTINGS)) as load:
        cluster = load.cluster
        cluster.wait_until_stoppable(cluster.voters[0])
        expect_equal("the reasons against three voters", refusal(cluster, *cluster.voters[:3]), ["quorum"])
        for _ in range(2):
            leader = cluster.quorum()["leader"]
            next(it for it in cluster.voters if it.number == leader).kill()
            load.progresses()
        running = next(it for it in cluster.voters if it.process)
        expect_equal("the reasons against a third voter", refusal(cluster, running), ["quorum"])


@scenario
def erased_disk(work: Path, kind: str) -> None:
    """A voter without its disk does not vote; it is refilled and then votes again."""
    with serving(combined(work, kind)) as load:
        cluster = load.cluster
        cluster_id = json.loads(cluster.millstream("cluster", "describe", "--json"))["cluster_id"]
        load.verify()

        # Only the leader and the victim have the newest changes. If the erased victim voted for the third node, they
        # would be lost.
        leader = cluster.active_controller()
        victim, stale = (it for it in cluster.brokers if it is not leader)
        stale.stop()
        load.progresses()
        leader.stop()
        erase(victim)
        for node in victim, stale:
            node.start(wait_for_port=False)
        until = time.monotonic() + NO_ELECTION_SECONDS
        while time.monotonic() < until:
            for node in victim, stale:
                done = cluster.run("cluster", "quorum", "--timeout", "1", "-b", node.address)
                if done.returncode == 0:
                    raise Failed(f"an empty and a stale voter have a leader:\n{done.stdout}")
            time.sleep(0.2)
        leader.start()
        load.verify()
        cluster.wait_until_stoppable(*cluster.voters)

        # The refilled voter is needed for the majority that replaces an erased leader.
        leader = cluster.active_controller()
        erase(leader)
        load.progresses()
        leader.start()
        load.verify()
        cluster.wait_until_stoppable(*cluster.voters)
        expect_equal("the voters", voter_ids(cluster), [1, 2, 3])
        for node in cluster.brokers:
            described = json.loads(cluster.millstream("cluster", "describe", "--json", "-b", node.address))
            expect_equal(f"the cluster id of {node}", described["cluster_id"], cluster_id)


@scenario
def kafka_brokers(work: Path, kind: str) -> None:
    """Apache Kafka's brokers live through failovers unfenced, and kafka-metadata-quorum describes the quorum."""
    settings = SETTINGS | {"broker.session.timeout.ms": "9000"}
    with serving(Cluster(work, 3, ["kafka", "kafka", "millstream"], controller_kind=kind, **settings)) as load:
        cluster = load.cluster

        def leader_epochs() -> list[int]:
            [topic] = json.loads(cluster.millstream("topics", "describe", "load", "--json"))["topics"]
            return [it["leader_epoch"] for it in topic["partitions"]]

        before = leader_epochs()
        for end in Node.kill, Node.stop:
            leader = cluster.active_controller()
            end(leader)
            load.progresses()
            leader.start()
            cluster.wait_until_stoppable(*cluster.voters)
        # A broker that had not found the new leader would be fenced when its session expires.
        time.sleep(10)
        expect_equal("the leader epochs", leader_epochs(), before)

        def describe(option: str, node: Node, view: str) -> list[str]:
            main = "org.apache.kafka.tools.MetadataQuorumCommand"
            return tool(main, option, node.address, "describe", view).splitlines()

        leader = cluster.active_controller()
        follower = next(it for it in cluster.voters if it is not leader)
        for option, node in ("--bootstrap-server", cluster.brokers[0]), ("--bootstrap-controller", follower):
            status = dict(line.split(None, 1) for line in describe(option, node, "--status"))
            expect_equal("the leader", status["LeaderId:"].strip(), str(leader.number))
            expect_equal("the voters", sorted(it["id"] for it in json.loads(status["CurrentVoters:"])), [100, 101, 102])
        roles = sorted(it.split()[-1] for it in describe("--bootstrap-server", cluster.brokers[2], "--replication")[1:])
        expect_equal("the roles", roles, ["Follower"] * 2 + ["Leader"] + ["Observer"] * 3)


@scenario
def from_kafka(work: Path, kind: str) -> None:
    """Three combined Apache Kafka nodes are stopped and started as Millstream with unchanged files, and back."""
    with serving(combined(work, "kafka")) as load:
        cluster = load.cluster
        for number, successor in enumerate([kind, "kafka", kind], 1):
            cluster.eventually("groups", "reset", "kept", "--topic", "load", "--to-offset", str(number), "--execute")
            stop_all(cluster)
            for node in cluster.brokers:
                node.kind = successor
            start_together(cluster.brokers)
            load.verify()
            exported = cluster.eventually("groups", "reset", "kept", "--topic", "load", "--to-current", "--export")
            expect_equal("the group's offsets", exported.split(), [f"load,{it},{number}" for it in range(PARTITIONS)])
            say(f"    {successor} serves")


@scenario
def quorum_from_kafka(work: Path, kind: str) -> None:
    """Millstream takes over from three Apache Kafka controllers, and back, while brokers of both kinds keep serving."""
    settings = SETTINGS | {"broker.session.timeout.ms": "9000"}
    with serving(Cluster(work, 3, ["kafka", "millstream", "millstream"], controller_kind="kafka", **settings)) as load:
        cluster = load.cluster
        for successor in kind, "kafka":
            load.progresses()
            stop_together(cluster.voters, SHUTDOWN_SECONDS)
            load.wait_for_records()
            for node in cluster.voters:
                node.kind = successor
            start_together(cluster.voters)
            load.verify()
            say(f"    {successor} controls the cluster")


@scenario
def growth(work: Path, kind: str) -> None:
    """One node grows to three under load; then the first one is removed from the quorum and added again."""
    with Cluster(work, 0, [kind] * 3, voters=3, **SETTINGS | {"min.insync.replicas": "1"}) as cluster:
        nodes, first = cluster.brokers, cluster.brokers[0]
        voters = first.properties["controller.quorum.voters"].split(",")
        addresses = [it.partition("@")[2] for it in voters]
        for node in nodes:
            del node.properties["controller.quorum.voters"]
            known = addresses[:1] if node is first else addresses
            node.properties["controller.quorum.bootstrap.servers"] = ",".join(known)
            if kind == "kafka":
                node.properties["offsets.topic.replication.factor"] = "1"
                cluster.format_arguments = ["--standalone" if node is first else "--no-initial-controllers"]
                cluster.format(node)
        first.start()
        if kind == "millstream":
            voters = [it.partition("@")[0] for it in voters]
        with loaded(cluster, replicas=1) as load:
            wait("the first node acknowledges", lambda: all(load.writer.told), PATIENCE_SECONDS)
            first.stop()
            first.properties["controller.quorum.bootstrap.servers"] = ",".join(addresses)
            start_together(nodes)
            for voter in voters[1:]:
                cluster.eventually("cluster", "quorum", "add", voter)
            expect_equal("the voters", voter_ids(cluster), [1, 2, 3])
            again = json.loads(cluster.millstream("cluster", "quorum", "add", voters[1], "--json"))
            expect_equal("whether adding a voter twice changes anything", again["changed"], False)
            cluster.eventually("cluster", "move", "-r", "3", "--execute")
            load.verify()

            cluster.wait_until_stoppable(first)
            first.kill()
            load.progresses()
            refused = cluster.run("cluster", "quorum", "remove", "2")
            expect_equal(f"the exit status of removing a needed voter ({refused.stderr})", refused.returncode, 3)
            said = cluster.millstream("cluster", "quorum", "remove", "1")
            expect_equal("the removal", said, "removed voter 1; the voters are 2,3\n")
            load.progresses()
            expect_equal("the voters", voter_ids(cluster), [2, 3])
            first.start()
            cluster.eventually("cluster", "quorum", "add", voters[0])

            leader = cluster.active_controller()
            cluster.wait_until_stoppable(leader)
            cluster.millstream("cluster", "quorum", "remove", str(leader.number))
            wait("another voter leads", lambda: cluster.quorum()["leader"] != leader.number)
            expect_equal("the voters", voter_ids(cluster), [it.number for it in nodes if it is not leader])


class Trial:
    """A run of `cluster dev` with TMPDIR in `work`."""

    def __init__(self, work: Path, *arguments: str, log_name: str = "log"):
        self.log = work / log_name
        command = ["env", f"TMPDIR={work}", str(MILLSTREAM), "cluster", "dev", "--json", *arguments]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)

    def __enter__(self) -> Trial:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def wait_until_ready(self) -> None:
        assert self.process.stdout
        wait("the cluster is ready", lambda: bool(select.select([self.process.stdout], [], [], 0)[0]))
        line = self.process.stdout.readline()
        if not line:
            raise Failed(f"cluster dev ended:\n{self.log.read_text()[-3000:]}")
        self.shown = json.loads(line)

    def run(self, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
        command = [str(MILLSTREAM), *arguments, "-b", self.shown["bootstrap"]]
        return subprocess.run(command, input=given, capture_output=True, text=True)

    def millstream(self, *arguments: str, given: str = "") -> str:
        done = self.run(*arguments, given=given)
        expect_equal(f"the exit status of {' '.join(arguments)} ({done.stderr})", done.returncode, 0)
        return done.stdout

    def first_record(self, topic: str) -> str:
        """`consume` fails on a leaderless partition, and a node may be ready before the others know that it leads."""
        until = time.monotonic() + PATIENCE_SECONDS
        while (done := self.run("consume", topic, "--count", "1")).returncode != 0 and time.monotonic() < until:
            time.sleep(0.1)
        expect_equal(f"the exit status of consume ({done.stderr})", done.returncode, 0)
        return done.stdout

    def end(self, number: signal.Signals, status: int) -> None:
        self.process.send_signal(number)
        expect_equal(f"the exit status after {number.name}", self.process.wait(SHUTDOWN_SECONDS), status)
        wait("no node is left", lambda: not any(is_running(it["pid"]) for it in self.shown["nodes"]))
        # A process shows as ended while its other threads still hold its ports and the lock of its directory.
        for node in self.shown["nodes"]:
            wait_until_released(f"{node['address']} {node['console']} {node['schema_registry']}")


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


@scenario
def dev(work: Path, _: str) -> None:
    """`cluster dev` starts a cluster, restarts a killed node, resumes from --dir, and leaves nothing behind."""
    with Trial(work, "--port", "0") as trial:
        trial.wait_until_ready()
        trial.millstream("produce", "tried", given="hello\n")
        quorum = {}

        def has_leader() -> bool:
            with suppress(Failed):
                quorum.update(json.loads(trial.millstream("cluster", "quorum", "--json")))
            return bool(quorum)

        wait("the quorum has a leader", has_leader)
        expect_equal("the voters", len(quorum["voters"]), 3)
        for node in trial.shown["nodes"]:
            expect_equal("the console's status", urllib.request.urlopen(f"{node['console']}/metrics").status, 200)
            expect_equal("the subjects", json.load(urllib.request.urlopen(f"{node['schema_registry']}/subjects")), [])
        os.kill(trial.shown["nodes"][quorum["leader"] - 1]["pid"], signal.SIGKILL)
        ready = f"node {quorum['leader']} \\| .*the broker is ready"
        wait("the node is restarted", lambda: len(re.findall(ready, trial.log.read_text())) == 2)
        expect_equal("the record", trial.first_record("tried"), "hello\n")
        for node in trial.shown["nodes"]:
            page, token = node["console_link"].split("#token=")
            call = urllib.request.Request(f"{page}api/topics", b"{}", {"X-Millstream-Session": token})
            expect_equal("the printed link's status", urllib.request.urlopen(call).status, 200)
        trial.end(signal.SIGINT, 0)
    expect_equal("what is left", [it.name for it in work.iterdir()], ["log"])

    kept = ("--dir", str(work / "kept"), "--port", "0")
    with Trial(work, *kept) as trial:
        trial.wait_until_ready()
        trial.millstream("produce", "tried", given="kept\n")
        trial.end(signal.SIGKILL, -signal.SIGKILL)
    with Trial(work, *kept) as trial:
        trial.wait_until_ready()
        expect_equal("the record", trial.first_record("tried"), "kept\n")
        for arguments, why in [
            (kept, "failed to start"),
            ((*kept, "--nodes", "1"), "holds a cluster with --nodes 3"),
            (("--port", trial.shown["nodes"][0]["address"].rpartition(":")[2]), "choose another --port"),
            (("--port", "0", "--override", "num.partitions=many"), "num.partitions"),
        ]:
            with Trial(work, *arguments, log_name="refusals") as refused:
                expect_equal(f"the exit status with {arguments}", refused.process.wait(60), 1)
                expect_equal(f"whether the error has '{why}'", why in refused.log.read_text().splitlines()[-1], True)
        trial.end(signal.SIGHUP, 0)
    expect_equal("what is left", sorted(it.name for it in work.iterdir()), ["kept", "log", "refusals"])


@scenario
def dev_ports(work: Path, _: str) -> None:
    """The fourth port of `cluster dev --port` leads to the registry, until a second cluster starts there."""
    while (ports := free_ports(7))[-1] != ports[0] + 6:
        pass
    with Trial(work, "--nodes", "1", "--port", str(ports[0])) as first:
        first.wait_until_ready()
        expect_equal("the subjects", json.load(urllib.request.urlopen(f"http://127.0.0.1:{ports[3]}/subjects")), [])
        with Trial(work, "--nodes", "1", "--port", str(ports[3])) as second:
            second.wait_until_ready()
            for trial in first, second:
                registry = trial.shown["nodes"][0]["schema_registry"]
                expect_equal("the subjects", json.load(urllib.request.urlopen(f"{registry}/subjects")), [])
                trial.end(signal.SIGINT, 0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenarios", nargs="*", choices=SCENARIOS, metavar="SCENARIO")
    parser.add_argument("--kind", choices=["millstream", "kafka"], default="millstream", help="of the voters")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("--keep", action="store_true")
    options = parser.parse_args()
    if options.list:
        print("\n".join(f"{name:18} {function.__doc__}" for name, function in SCENARIOS.items()))
        return 0
    failures = 0
    for name in options.scenarios or SCENARIOS:
        work, began = Path(tempfile.mkdtemp(prefix=f"voters-{name}-")), time.monotonic()
        try:
            SCENARIOS[name](work, options.kind)
            say(f"{name}: passed in {time.monotonic() - began:.0f} s")
        except (Failed, subprocess.TimeoutExpired) as error:
            failures += 1
            lines = [str(it.lineno) for it in traceback.extract_tb(error.__traceback__) if it.filename == __file__]
            say(f"{name}: FAILED at lines {', '.join(lines[1:])}: {error}")
            if options.keep:
                say(f"{name}: its directory is {work}")
                continue
        shutil.rmtree(work)
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
