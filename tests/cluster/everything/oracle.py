"""The rule: a committed record that any disk or the bucket holds intact is served at its offset, unless a user deleted
it; no aborted record is served; the share group gets every committed record; and committed offsets stay.

A record is given up only when an incident destroys its last copy, so what brokers destroy themselves is still owed.
"""

import json
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import groupby

from confluent_kafka import Consumer, TopicPartition

from tests.harness import Failed, Node, say
from tests.harness.workloads import LEDGER, PATIENCE_SECONDS, Outcome, settled
from . import copies
from .deployment import Deployment
from .load import CONSUMER_GROUP, Load, eager_settings, key_of
from .reader import Reader
from .scenario import KEYS, SOLE, TOPICS, Record


def describe(records: Iterable[Record]) -> str:
    groups = ((topic, [it.offset for it in group]) for topic, group in groupby(sorted(records), lambda it: it.topic))
    return ", ".join(f"{len(offsets)} of {topic} from {offsets[0]} to {offsets[-1]}" for topic, offsets in groups)


def violations(owed: set[Record], served: list[Record], outcome: Callable[[Record], Outcome]) -> list[str]:
    """What is wrong with the records that a read_committed consumer got."""
    latest = {key_of(it.value): it.offset for it in served if it.topic == KEYS}
    offsets = {(it.topic, it.value): it.offset for it in served}
    superseded = {it for it in owed if it.topic == KEYS and latest.get(key_of(it.value), -1) > it.offset}
    kinds = {
        "are not served at their offsets": owed - superseded - set(served),
        "are aborted, and served": {it for it in served if outcome(it) == Outcome.ABORTED},
        # A partition that loses its end forgets its producer's last batches too.
        "are served twice": {it for it in served if offsets[it.topic, it.value] != it.offset and it.topic != SOLE},
    }
    return [f"records {what}: {describe(records)}" for what, records in kinds.items() if records]


class Oracle:
    def __init__(self, deployment: Deployment, load: Load):
        self.deployment, self.load = deployment, load
        self.deleted: set[Record] = set()
        self.destroyed: set[Record] = set()
        # Groups that committed once, so that no later commit hides a loss.
        self.idle_groups: dict[str, int] = {}

    def owed(self) -> set[Record]:
        return set(self.load.committed()) - self.deleted - self.destroyed

    @contextmanager
    def destroying(self, nodes: list[Node]) -> Iterator[None]:
        """Gives up the records whose last copy the block removes from these nodes."""
        before = copies.on_disks(nodes)
        yield
        self.give_up(before)

    def give_up(self, records: set[Record]) -> None:
        """Gives up those of the records that have no copy."""
        # Records move from the disks to the bucket, so this order misses none.
        lost = records - self.destroyed - copies.on_disks(self.deployment.nodes)
        lost -= copies.in_bucket(self.deployment.store, {it.topic for it in lost})
        if lost:
            say(f"  that destroys the last copy of {describe(lost)}")
            self.destroyed |= lost

    def commit_idle_group(self) -> None:
        group, offset = f"idle-{len(self.idle_groups)}", len(self.idle_groups) + 1
        with closing(Consumer({**eager_settings(self.deployment.cluster), "group.id": group})) as consumer:

            def errors() -> list[str]:
                results = consumer.commit(offsets=[TopicPartition(LEDGER, 0, offset)], asynchronous=False)
                return [f"{group} cannot commit: {it.error}" for it in results if it.error]

            require(settled(errors))
        self.idle_groups[group] = offset

    def check(self, may_be_corrupt: bool = False) -> None:
        """`may_be_corrupt`: a segment may have a flipped bit that no broker has found yet. The CRC does not cover
        a batch's offset, so only the reads after the repair must be right."""
        owed = self.owed()
        until = time.monotonic() + PATIENCE_SECONDS
        while wrong := violations(owed, self.read_all(owed), self.load.outcome):
            if not may_be_corrupt or time.monotonic() > until:
                raise Failed("; ".join(wrong))
            time.sleep(1)
        self.check_groups({it for it in owed if it.topic == LEDGER})

    def is_aborted(self, record: Record) -> bool:
        return self.load.outcome(record) == Outcome.ABORTED

    def read_all(self, owed: set[Record]) -> list[Record]:
        with ThreadPoolExecutor(len(TOPICS)) as pool:
            results = pool.map(lambda topic: self.read(topic, [it.offset for it in owed if it.topic == topic]), TOPICS)
            return [record for served in results for record in served]

    def read(self, topic: str, owed: list[int]) -> list[Record]:
        """A consumer may have to wait and to fetch again. It skips only destroyed records, as the manual says."""
        reader, leader = Reader(topic, min(owed), max(owed) + 1), self.deployment.leader(topic)

        def obstacle() -> str | None:
            nonlocal leader
            if (found := reader.step(leader)) is None:
                return None
            following = min((it for it in owed if it >= reader.position), default=reader.position)
            if any(it.topic == topic and reader.position <= it.offset < following for it in self.destroyed):
                reader.position = following
                return None
            leader = self.deployment.leader(topic)
            return f"{found}, at offset {reader.position}"

        while not reader.is_done:
            self.deployment.await_none(f"a consumer of {topic} advances", obstacle)
        return reader.served

    def check_groups(self, owed: set[Record]) -> None:
        share, member = self.load.share_member, self.load.group_member

        def undelivered() -> list[str]:
            missing = owed - share.received
            return [f"the share group does not get {describe(missing)}"] if missing else []

        require(settled(undelivered))
        for name, received in ("share", share.received.copy()), ("consumer", member.received.copy()):
            if aborted := list(filter(self.is_aborted, received)):
                raise Failed(f"the {name} group got aborted records: {describe(aborted)}")
        member.pause()
        expected = {group: {offset} for group, offset in self.idle_groups.items()} | {CONSUMER_GROUP: member.commits}
        require(settled(lambda: self.changed_offsets(expected)))
        member.resume()

    def changed_offsets(self, expected: dict[str, set[int]]) -> list[str]:
        # librdkafka 2.16's admin client crashes its process if it lists offsets while their coordinator moves.
        groups = json.loads(self.deployment.cluster.millstream("groups", "describe", "--json", *expected))["groups"]
        found = {group["group"]: it["offset"] for group in groups for it in group["offsets"]}
        changed = {group: offsets for group, offsets in expected.items() if found.get(group) not in offsets}
        return [f"{group} committed {offsets} and has {found.get(group)}" for group, offsets in changed.items()]


def require(problems: list[str]) -> None:
    if problems:
        raise Failed("; ".join(problems))
