"""`millstream doctor` finds nothing on a healthy cluster under load, and each mistake when real clients make it."""

import json
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.harness import MILLSTREAM, Cluster, free_ports, say, wait
from .applications import Applications, applications

KIP_848 = {"group.protocol": "consumer"}
SHORT_SESSION = {"session.timeout.ms": 3000, "heartbeat.interval.ms": 300}
DEADLINE_SECONDS = 150

# The check, the resource's name ("" for the cluster), and a setting or phrase that the finding must contain.
EXPECTED = {
    ("idle_consumers", "crowded-classic", "3 members share 2 partitions"),
    ("idle_consumers", "crowded-consumer", "3 members share 2 partitions"),
    ("session_timeout", "crashing-classic", '"session.timeout.ms"'),
    ("session_timeout", "crashing-consumer", '"consumer.session.timeout.ms"'),
    ("max_poll_interval", "sleepy-classic", "max.poll.interval.ms (3000 ms)"),
    ("max_poll_interval", "sleepy-consumer", "max.poll.interval.ms (3000 ms)"),
    ("growing_lag", "slow", "backlog-0"),
    ("lag_near_retention", "stopped", "9 unread records"),
    ("lag_beyond_page_cache", "slow", "at most 1.0 MB"),
    ("lag_beyond_page_cache", "replay", "missed the page cache"),
    ("hot_partition", "skewed", "100 %"),
    ("small_batches", "chatty", "linger.ms"),
    ("oversized_records", "narrow", "max.message.bytes"),
    ("oversized_records", "short-segments", "segment.bytes"),
    ("oversized_records", "huge-producer", "socket.request.max.bytes"),
    ("weak_replication", "", "unreplicated: replication factor 1"),
    ("weak_replication", "", "lax: replication factor 3, min.insync.replicas 1"),
    ("weak_replication", "", "strict: replication factor 3, min.insync.replicas 3"),
    ("advertised_address", "", "lost-producer"),
    ("blocking_transaction", "forgotten", "blocked-0"),
}
# The kinds of those findings.
KINDS = {
    "idle_consumers", "session_timeout", "max_poll_interval", "growing_lag", "lag_near_retention",
    "lag_beyond_page_cache", "reads_from_disk", "hot_partition", "small_batches", "oversized_records",
    "oversized_requests", "single_replica", "min_isr_too_low", "min_isr_too_high", "stranded_clients",
    "blocking_transaction",
}


def doctor(address: str, *arguments: str) -> dict[str, Any]:
    done = subprocess.run([MILLSTREAM, "doctor", "-b", address, "--json", *arguments], capture_output=True, timeout=300)
    assert done.returncode in (0, 3), done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == (3 if report["findings"] else 0), report
    return report


def create(cluster: Cluster, name: str, partitions: int = 1, *settings: str) -> None:
    """Waits for all replicas: a librdkafka consumer that asks a broker too early misses the topic for minutes."""
    cluster.millstream("topics", "create", name, "-p", str(partitions), *(f"--config={it}" for it in settings))
    # A broker's lag is unknown until it has created its replicas.
    wait(f"all replicas of {name} exist",
         lambda: all(it["lag"] is not None for it in json.loads(cluster.millstream("cluster", "--json"))["brokers"]))


def is_stable(cluster: Cluster, group: str, members: int) -> bool:
    done = subprocess.run([MILLSTREAM, "groups", "members", group, "--json", "-b", cluster.bootstrap],
                          capture_output=True, text=True, timeout=60)
    return done.stdout.count('"client_id"') == members and '"Stable"' in done.stdout


def healthy(cluster: Cluster, running: Applications) -> None:
    create(cluster, "steady", 6)
    running.start(running.produce, "steady", 3000)
    running.start(running.transact, "brisk", "steady", 0.5)
    for group, settings in ("steady-classic", {}), ("steady-consumer", KIP_848):
        for _ in range(2):
            running.start(running.consume, group, "steady", settings)
    for group in "steady-classic", "steady-consumer":
        wait(f"{group} is stable", lambda group=group: is_stable(cluster, group, 2), pause=0.3)
    cluster.wait_until_whole()
    report = doctor(cluster.bootstrap)
    running.check()
    assert (report["brokers"], report["groups"], report["findings"], report["skipped"]) == (3, 2, [], []), report


def slow_requests(cluster: Cluster, running: Applications) -> None:
    """A paused follower delays a produce with acks=all."""
    create(cluster, "delayed")
    producer = running.producer("delayed-producer")
    producer.produce("delayed", b"x")
    assert producer.flush(60) == 0
    leader = producer.list_topics("delayed", 30).topics["delayed"].partitions[0].leader
    follower = cluster.brokers[2 if leader == 2 else 1]

    def is_listed() -> bool:
        follower.signal(signal.SIGSTOP)
        producer.produce("delayed", b"x")
        producer.flush(0.5)
        follower.signal(signal.SIGCONT)
        producer.flush(30)
        listed = json.loads(cluster.millstream("stats", "--slow", "--node", str(leader), "--json"))["slow_requests"]
        return any(
            (it["api"], it["client_id"], it["topic"], it["partition"]) == ("Produce", "delayed-producer", "delayed", 0)
            and it["process_us"] > 250_000
            and it["total_us"] == it["queue_us"] + it["process_us"] + it["send_us"]
            for it in listed
        )

    wait("the delayed produce is among the slowest requests", is_listed, 90)
    say(cluster.millstream("stats", "--slow", "--node", str(leader)))


def make_mistakes(cluster: Cluster, running: Applications, misadvertised: str) -> None:
    # A broker that has the topics below has this earlier change, too.
    cluster.millstream("configs", "alter", "group", "crashing-consumer", "--set", "consumer.session.timeout.ms=3000",
                       "--set", "consumer.heartbeat.interval.ms=300")
    for name in "blocked", "backlog", "chatty", "archive", "lost", "huge":
        create(cluster, name)
    running.start(running.transact, "forgotten", "blocked", 600)
    create(cluster, "pair", 2)
    create(cluster, "skewed", 4)
    create(cluster, "expiring", 1, "retention.ms=3600000")
    create(cluster, "narrow", 1, "max.message.bytes=1000")
    create(cluster, "short-segments", 1, "max.message.bytes=2000000", "segment.bytes=1048576")
    create(cluster, "lax", 1, "min.insync.replicas=1")
    create(cluster, "strict", 1, "min.insync.replicas=3")
    cluster.millstream("topics", "create", "unreplicated", "--replication-factor", "1")
    for protocol, settings, impatient in ("classic", {}, SHORT_SESSION), ("consumer", KIP_848, KIP_848):
        for _ in range(3):
            running.start(running.consume, f"crowded-{protocol}", "pair", settings)
        running.start(running.crash_twice, f"crashing-{protocol}", "pair", impatient)
        running.start(running.poll_rarely, f"sleepy-{protocol}", "pair", impatient)
    running.start(running.produce, "backlog", 1000)
    running.start(running.consume, "slow", "backlog", {"auto.commit.interval.ms": 200}, batch=10)
    running.start(running.produce, "skewed", 2000, key="one")
    running.start(running.produce, "chatty", 500, settings={"linger.ms": 0, "batch.num.messages": 1, "acks": 1})
    running.start(running.produce, "lost", 1, settings={"bootstrap.servers": misadvertised})
    running.start(running.replay_from_disk, "archive", [node.log_dirs[0] for node in cluster.brokers])
    running.start(running.produce_once, "narrow", 1, 2000)
    running.start(running.produce_once, "short-segments", 1, 1_500_000)
    running.start(running.produce_once, "huge", 1, 3_000_000, {"retries": 0})
    running.produce_once("expiring", 10, 10, age=3000)
    running.consume_one_record("stopped", "expiring")


def find_mistakes(cluster: Cluster, running: Applications) -> None:
    missing, deadline = set(EXPECTED), time.monotonic() + DEADLINE_SECONDS
    kinds = set()
    while missing:
        report = doctor(cluster.bootstrap, "--interval", "6", "--page-cache-mib", "1")
        running.check()
        for finding in report["findings"]:
            name = "" if finding["resource"] == "cluster" else finding["name"]
            assert finding["evidence"] and finding["fix"], finding
            assert not name.startswith(("steady", "brisk")) or finding["check"] == "lag_beyond_page_cache", finding
            found = {it for it in missing if it[:2] == (finding["check"], name) and it[2] in json.dumps(finding)}
            if found:
                say(f"{finding['problem']} {finding['evidence']}")
                kinds.add(finding["kind"])
            missing -= found
        assert not missing or time.monotonic() < deadline, (missing, report)
    assert kinds == KINDS, kinds ^ KINDS


def findings(work: Path) -> None:
    settings = {
        "default.replication.factor": "3",
        "min.insync.replicas": "2",
        "offsets.topic.replication.factor": "3",
        "transaction.state.log.num.partitions": "3",
        "group.initial.rebalance.delay.ms": "0",
        "group.min.session.timeout.ms": "1000",
        "group.consumer.min.session.timeout.ms": "1000",
        "group.consumer.min.heartbeat.interval.ms": "100",
        "socket.request.max.bytes": "2500000",
        "millstream.metrics.listener": "",
        "num.shards": "2",
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT",
    }
    with Cluster(work, 0, ["millstream"] * 3, **settings) as cluster:
        *ports, closed = free_ports(4)
        for node, port in zip(cluster.brokers, ports, strict=True):
            node.properties["listeners"] += f",OUTSIDE://127.0.0.1:{port}"
            node.properties["advertised.listeners"] = f"PLAINTEXT://{node.address},OUTSIDE://127.0.0.1:{closed}"
        misadvertised = f"127.0.0.1:{ports[0]}"
        cluster.start()
        cluster.wait_until_whole()
        with applications(cluster.bootstrap) as running:
            healthy(cluster, running)
            slow_requests(cluster, running)
            make_mistakes(cluster, running, misadvertised)
            find_mistakes(cluster, running)
        report = doctor(misadvertised, "--interval", "1")
        assert [it["name"] for it in report["findings"] if it["resource"] == "broker"] == ["1", "2", "3"], report
        assert report["skipped"], report
        cluster.brokers[2].stop()
        wait("the stopped broker is missed",
             lambda: "unavailable_replicas" in json.dumps(doctor(cluster.bootstrap, "--interval", "1")["findings"]))
        for node in cluster.brokers:
            assert "panicked" not in node.log, node.log


def kafka(work: Path) -> None:
    """With Apache Kafka, the doctor makes the checks that Kafka's APIs allow, and lists the others."""
    settings = {"offsets.topic.replication.factor": "1", "millstream.metrics.listener": ""}
    with Cluster(work, 0, ["millstream", "kafka"], **settings) as cluster:
        cluster.start()
        cluster.wait_until_whole()
        create(cluster, "pair", 2)
        create(cluster, "skewed", 4)
        with applications(cluster.bootstrap) as running:
            running.start(running.produce, "skewed", 2000, key="one")
            # These ids map to all partitions of the offsets topic, so that each broker coordinates a group.
            groups = {"crowded-a", "crowded-b", "crowded-c"}
            for group in [*groups] * 3:
                running.start(running.consume, group, "pair")
            expected = {("idle_consumers", group) for group in groups} | {("hot_partition", "skewed")}

            def is_found() -> bool:
                report = doctor(cluster.brokers[1].address, "--interval", "4")
                reasons = {it["reason"] for it in report["skipped"]}
                return (expected <= {(it["check"], it["name"]) for it in report["findings"]}
                        and reasons == {"broker 2 does not serve Millstream's diagnostics"})

            wait("the findings of Kafka's APIs", is_found, DEADLINE_SECONDS)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="millstream-doctor.") as directory:
        {"findings": findings, "kafka": kafka}[sys.argv[1]](Path(directory))
