"""`events`, the rebalances of `groups describe`, `clients` and the tips for rpk's spellings, as a user runs them while
brokers stop, hang and return. `timeline kafka` checks that they spare Apache Kafka the requests that it logs as errors.
"""

import json
import re
import shlex
import signal
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.harness import MILLSTREAM, Cluster, expect, expect_equal, run_main, say, wait, work_directory

SETTINGS = {
    "num.shards": "1",
    "shard.spin.us": "0",
    "millstream.metrics.listener": "",
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.min.session.timeout.ms": "3000",
    "group.consumer.session.timeout.ms": "3000",
    "group.consumer.min.heartbeat.interval.ms": "200",
    "group.consumer.heartbeat.interval.ms": "200",
}
HOSTILE_GROUP = "bill\x1b[2J\ning"
# Well below the 30 s that other commands wait for a broker.
HANG_SECONDS_MAX = 20


def document(cluster: Cluster, *arguments: str) -> dict[str, Any]:
    return json.loads(cluster.millstream(*arguments, "--json"))


def events(cluster: Cluster, *arguments: str) -> list[dict[str, Any]]:
    return document(cluster, "events", *arguments)["events"]


@contextmanager
def running(output: Path, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """A command whose stdout and stderr go to `output` with the suffixes .out and .err."""
    with output.with_suffix(".out").open("w") as out, output.with_suffix(".err").open("w") as err:
        with subprocess.Popen([MILLSTREAM, *arguments], stdout=out, stderr=err) as process:
            try:
                yield process
            finally:
                process.kill()


def rebalances_are_listed_with_advice(cluster: Cluster, work: Path) -> None:
    def described(group: str) -> dict[str, Any]:
        return document(cluster, "groups", "describe", group)["groups"][0]

    def causes(group: str) -> list[str]:
        return [it["cause"] for it in events(cluster, "--group", group, "--kind", "rebalance")]

    cluster.millstream("consume", "orders", "--group", HOSTILE_GROUP, "--group-protocol", "classic", "--exit")
    wait("the leave is listed", lambda: causes(HOSTILE_GROUP) == ["join", "leave"])
    expect_equal("the advice after a clean leave", described(HOSTILE_GROUP)["advice"], [])

    consume = "consume", "orders", "--group", "killed", "--client-id", "victim", "-b", cluster.bootstrap
    with running(work / "victim", *consume):
        wait("the join is listed", lambda: causes("killed") == ["join"])
        clients = document(cluster, "clients")["clients"]
        expect(f"the consumer is in {clients}", any(it["client_id"] == "victim" and it["active"] for it in clients))
    wait("the timeout is listed", lambda: causes("killed") == ["join", "session_timeout"])
    expect_equal("the advice", [it["setting"] for it in described("killed")["advice"]], ["consumer.session.timeout.ms"])
    cluster.millstream("configs", "alter", "group", "killed", "--set", "consumer.session.timeout.ms=9000")

    text = cluster.millstream("groups", "describe", "--rebalances", "--regex", "kill.*", "(?s)bill.*")
    expect(f"the member is in {text}", re.search(r"\nkilled .*Z +session_timeout .* 127.0.0.1 +victim\n", text))
    expect(f"the advice comes last in {text}", "consumer.session.timeout.ms" in text.splitlines()[-1])
    for shown in text, cluster.millstream("events"):
        expect(f"the name stays text in {shown}", "\x1b" not in shown and r"bill\u{1b}[2J\ning" in shown)
    expect("a pipe gets one table", "\n\n" not in cluster.millstream("groups", "describe", "killed"))
    expect("only whole names match", "no group matches" in cluster.run("groups", "describe", "-r", "kill").stderr)


def filters_and_the_limit_select_events(cluster: Cluster, work: Path) -> None:
    cluster.millstream("topics", "delete-records", "orders", "--before", "end")
    deletions = "--topic", "orders", "--kind", "records_deleted"
    wait("the deletion is listed", lambda: events(cluster, *deletions))
    timeline = document(cluster, "events", "--limit", "0")
    expect_equal("the gaps", [timeline[it] for it in ("missing", "incomplete", "truncated")], [[], [], False])
    keys = [(it["at_ms"], it["node"], it["id"]) for it in timeline["events"]]
    expect_equal("the order, without copies", keys, sorted(set(keys)))
    expect("the controller's events are there", any(node == 100 for _, node, _ in keys))
    since_ms = keys[-1][0]
    recent = events(cluster, "--since", f"@{since_ms}")
    expect(f"--since selects {recent}", recent and all(it["until_ms"] >= since_ms for it in recent))
    expect_equal("no match", cluster.millstream("events", "--topic", "absent", "--since", "1h"), "no matching events\n")
    limited = cluster.run("events", "--limit", "2")
    expect(f"the limit is named in {limited}", len(limited.stdout.splitlines()) == 3 and "--limit 0" in limited.stderr)

    cluster.millstream("debug", "bundle", "--interval", "1", "--output", str(work / "bundle.tar.gz"))
    with tarfile.open(work / "bundle.tar.gz") as bundle:
        part = next(it for it in bundle if it.name.endswith("/events.json"))
        expect("the bundle has the events", len(json.load(bundle.extractfile(part))["events"]) >= len(keys))


def equivalents_of_rpk_work(cluster: Cluster, _: Path) -> None:
    values = {"TOPIC": "spelled", "COUNT": "3", "KEY=VALUE": "retention.ms=1d", "OFFSET": "0", "ID": "1"}
    cluster.millstream("topics", "create", "spelled")
    for spelling in ("topic add-partitions spelled --num 2", "topic alter-config spelled --set a=b",
                     "topic trim-prefix spelled -o 0", "topic describe spelled -p", "cluster info",
                     "cluster config get a", "cluster connections list", "cluster partitions list"):
        refused = cluster.run(*spelling.split())
        commands = re.findall(r"`millstream (.+?)`", refused.stderr)
        expect(f"an equivalent is named in {refused}", refused.returncode == 2 and commands)
        for command in commands:
            cluster.eventually(*(values.get(word, word) for word in shlex.split(command)), seconds=20)


def follow_outlasts_outages(cluster: Cluster, work: Path) -> None:
    first, second, third = cluster.brokers
    out, err = work / "follow.out", work / "follow.err"

    def followed() -> list[dict[str, Any]]:
        return [json.loads(line) for line in out.read_text().splitlines(keepends=True) if line.endswith("\n")]

    def expect_followed(topic: str, broker: int) -> None:
        """Has this broker record an event."""
        cluster.eventually("topics", "create", topic, "--replica-assignment", str(broker), "--if-not-exists")
        cluster.eventually("produce", topic, "--whole", __file__)
        cluster.eventually("topics", "delete-records", topic, "--before", "end")
        wait(f"the event of {topic} is followed",
             lambda: any(it["kind"] == "records_deleted" and topic in it["message"] for it in followed()))

    oldest_ms = events(cluster, "--limit", "0")[0]["at_ms"]
    with running(work / "follow", "events", "--follow", "--json", "--limit", "1", "-b", second.address) as follower:
        wait("the newest event is printed", followed)
        began_ms = followed()[0]["at_ms"]

        say("the follower's only bootstrap server hangs")
        second.signal(signal.SIGSTOP)
        began = time.monotonic()
        done = cluster.run("events", "--topic", "absent")
        expect("a hanging broker does not hold the command", time.monotonic() - began < HANG_SECONDS_MAX)
        expect(f"the gap is named in {done}", "incomplete" in done.stdout and "of node 2 may be missing" in done.stderr)
        wait("the fencing is followed",
             lambda: any(it["kind"] == "fencing" and it["at_ms"] > began_ms for it in followed()))
        expect_equal("the missing nodes", [it["node"] for it in document(cluster, "events")["missing"]], [2])
        expect_followed("during-hang", first.number)
        second.signal(signal.SIGCONT)
        wait("its return is reported", lambda: "node 2: no longer missing" in err.read_text())
        expect_equal("reports of the outage", err.read_text().count("of node 2 may be missing"), 1)

        say("a broker restarts")
        third.stop()
        third.start()
        expect_followed("after-restart", third.number)
        expect("the follower runs", follower.poll() is None)
    expect(f"no broker is taken for Kafka in {err.read_text()}", "keeps no events" not in err.read_text())
    keys = [(it["at_ms"], it["node"], it["id"], it["revision"]) for it in followed()]
    expect_equal("repeated events", len(keys) - len(set(keys)), 0)
    expect("what the limit left out stays out", all(it["at_ms"] > oldest_ms for it in followed()))


def against_millstream(work: Path) -> None:
    with Cluster(work, 1, ["millstream"] * 3, controller_kind="millstream", **SETTINGS) as cluster:
        cluster.start()
        cluster.wait_until_whole()
        cluster.millstream("topics", "create", "orders", "--partitions", "3", "--replicas", "3")
        cluster.millstream("produce", "orders", given="1\n2\n3\n")
        for scenario in (rebalances_are_listed_with_advice, filters_and_the_limit_select_events,
                         equivalents_of_rpk_work, follow_outlasts_outages):
            say(scenario.__name__)
            scenario(cluster, work)


def against_kafka(work: Path) -> None:
    settings = {"offsets.topic.replication.factor": "1", "group.initial.rebalance.delay.ms": "0"}
    with Cluster(work, 0, ["kafka"], **settings) as cluster:
        cluster.start()
        cluster.eventually("topics", "create", "orders")
        cluster.millstream("produce", "orders", given="1\n")
        cluster.millstream("consume", "orders", "--group", "billing", "--exit")
        done = cluster.run("groups", "describe", "--rebalances", "billing")
        expect_equal("the description", (done.returncode, len(done.stdout.splitlines()), done.stderr), (0, 2, ""))
        group = document(cluster, "groups", "describe", "billing")["groups"][0]
        expect_equal("the rebalances", group["rebalances"], None)
        for arguments in [], ["--follow"]:
            done = cluster.run("events", *arguments)
            expect(f"the reason is in {done}", done.returncode == 1 and "keep no events" in done.stderr)
        expect("Kafka has not been sent DescribeEvents", "10070" not in cluster.brokers[0].log)
        expect("clients says why it fails", "Apache Kafka" in cluster.run("clients").stderr)


def main() -> None:
    with work_directory("timeline") as work:
        (against_kafka if sys.argv[1:] == ["kafka"] else against_millstream)(work)
    say("passed")


if __name__ == "__main__":
    run_main(main)
