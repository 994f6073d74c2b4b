"""A planned move to three combined nodes, while nodes on both sides are killed.

Groups of three libraries and an exactly-once application stop at the source and continue at the destination. They lose
no record, and the move repeats none.
"""

import json
import random
from contextlib import ExitStack
from pathlib import Path

from tests.harness import Cluster, Node, expect_equal, say, start_together, stop_together, wait
from tests.transactions import bank
from tests.transactions.fixtures import TIMEOUT_SECONDS, read
from .clusters import MIRROR, await_copy, check_logs, new_cluster
from .movers import EVENTS, LIBRARIES, PARTITIONS, Bank, Events, Group


def is_fenced(cluster: Cluster, node: Node) -> bool:
    brokers = json.loads(cluster.eventually("cluster", "--json"))["brokers"]
    return all(it["fenced"] for it in brokers if it["id"] == node.number)


def check_in_kafka(cluster: Cluster, events: Events, ledger: Bank) -> None:
    """Apache Kafka opens the promoted directories, and the applications continue."""
    stop_together(cluster.brokers, TIMEOUT_SECONDS)
    for node in cluster.brokers:
        node.kind = "kafka"
    start_together(cluster.brokers)
    cluster.wait_until_whole()
    events.produce(cluster, 100)
    expect_equal(
        "the events", sorted(map(int, sum(read(cluster, EVENTS, PARTITIONS), []))), sorted(events.acknowledged.values())
    )
    ledger.start(cluster)
    ledger.await_progress()
    ledger.stop()
    say(f"Apache Kafka continues in the promoted directories, to {ledger.audit(cluster)} transfers")


def run(work: Path, release: str, source_brokers: int, kills: int, open_in_kafka: bool) -> None:
    with ExitStack() as stack:
        source = stack.enter_context(new_cluster(work / "source", release, source_brokers))
        copy = stack.enter_context(new_cluster(work / "copy", "millstream", 3))
        for cluster in source, copy:
            cluster.start()
            cluster.wait_until_whole()
        source.eventually(
            "topics", "create", EVENTS, "--partitions", str(PARTITIONS), "--config", "retention.ms=123456789"
        )
        events, groups, ledger = Events(), [Group(library) for library in LIBRARIES], Bank(source, 4)
        stack.callback(ledger.stopping.set)
        if release.startswith("3."):
            # The franz-go worker commits offsets only with transaction version 2.
            for worker in ledger.workers:
                worker.library = "librdkafka"
        events.produce(source, 1000)
        ledger.start(source)
        for group in groups:
            stack.callback(group.kill)
            group.start(source)
        copy.millstream("mirror", "create", MIRROR, "--source", source.bootstrap, "--topics", ".*", "-r", "3")
        for number in range(kills):
            ledger.await_progress()
            cluster = (copy, source)[number % 2]
            node = random.choice(cluster.brokers)
            node.kill()
            if node.kind == "kafka" and source_brokers > 1:
                # With an immediate restart, Kafka 4.4 can write both a commit and an abort for one transaction.
                wait(f"{node} is fenced", lambda node=node: is_fenced(source, node), TIMEOUT_SECONDS, 0.5)
            node.start()
            events.produce(source, 200)
            cluster.wait_until_whole()
        ledger.await_progress()
        events.produce(source, 200)
        for group in groups:
            group.await_events(events)
            group.leave()
        # The groups have these still to read.
        events.produce(source, 200)
        ledger.stop()
        say(f"the source has {ledger.audit(source)} transfers")
        before = [group.handled.copy() for group in groups]
        await_copy(copy, PARTITIONS + bank.ACCOUNTS)
        expect_equal("a write to the copy", copy.run("produce", EVENTS, given="x\n").returncode, 1)
        promoted = json.loads(copy.millstream("mirror", "promote", MIRROR, "--json", "--wait", "3m"))
        expect_equal("promoted topics and groups", (promoted["topics"], promoted["groups"]), (2, len(groups) + 4))
        for node in source.brokers:
            node.kill()

        described = copy.millstream("topics", "describe", EVENTS, "--json")
        expect_equal("the copied retention", "123456789" in described, True)
        ledger.start(copy)
        events.produce(copy, 200)
        for group, handled in zip(groups, before, strict=True):
            group.start(copy)
            group.await_events(events)
            group.leave()
            repeated = {record for record, count in group.handled.items() if count > max(handled[record], 1)}
            expect_equal(f"records that {group.library} has read again", repeated, set())
        ledger.await_progress()
        ledger.stop()
        say(
            f"from {release}, through {kills} kills: {len(events.acknowledged)} events for each group, "
            f"and {ledger.audit(copy)} transfers, each exactly once"
        )
        check_logs(source, copy)
        if open_in_kafka:
            check_in_kafka(copy, events, ledger)
