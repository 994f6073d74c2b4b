"""The rule: a committed record that any disk or the bucket holds intact is served at its offset, unless a user deleted
it; no aborted record is served; the share group gets every committed record; and committed offsets stay.

A record is given up only when an incident destroys its last copy, so what brokers destroy themselves is still owed.
"""

import json
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import groupby

import copies
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from deployment import Deployment
from load import CONSUMER_GROUP, Load, eager_settings, key_of, record_of
from nodes import Failed, Node, say
from scenario import KEYS, SOLE, TOPICS, Record
from workloads import LEDGER, PATIENCE_SECONDS, Outcome, settled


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
        """`may_be_corrupt`: a segment may have a flipped bit that no broker has found yet. A consumer can meet it
        first, and the CRC does not cover a batch's offset, so only the reads after the repair must be right."""
        owed = self.owed()
        until = time.monotonic() + PATIENCE_SECONDS
        while True:
            served, error = self.read(owed, until)
            require(violations(set(), [it for it in served if self.is_aborted(it)], self.load.outcome))
            wrong = [error] if error else violations(owed, served, self.load.outcome)
            if not wrong or not (error or may_be_corrupt) or time.monotonic() > until:
                break
            time.sleep(0.5)
        require(wrong)
        self.check_groups({it for it in owed if it.topic == LEDGER})

    def is_aborted(self, record: Record) -> bool:
        return self.load.outcome(record) == Outcome.ABORTED

    def read(self, owed: set[Record], until: float) -> tuple[list[Record], str | None]:
        """Reads every topic to its end. Returns the records, and the error that interrupted it, if any."""
        settings = {"group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True}
        settings |= {"enable.partition.eof": True, "fetch.wait.max.ms": 20, "fetch.error.backoff.ms": 100}
        ends = {it.topic: it.offset + 1 for it in sorted(owed)}
        served: list[Record] = []
        positions = dict.fromkeys(TOPICS, 0)

        def skips_destroyed(topic: str) -> bool:
            if (offset := self.after_destroyed(topic, positions[topic], owed)) is not None:
                positions[topic] = offset
                consumer.incremental_unassign([TopicPartition(topic, 0)])
                consumer.incremental_assign([TopicPartition(topic, 0, offset)])
            return offset is not None

        with closing(Consumer(eager_settings(self.deployment.cluster) | settings)) as consumer:
            consumer.incremental_assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in TOPICS])
            while positions:
                self.deployment.check_processes()
                if time.monotonic() > until:
                    return served, f"a consumer stays at {positions}, and the records end at {ends}"
                if (message := consumer.poll(0.2)) is None:
                    for topic in positions:
                        skips_destroyed(topic)
                elif (topic := message.topic()) not in positions:
                    continue
                elif (error := message.error()) is None:
                    served.append(record_of(message))
                    positions[topic] = message.offset() + 1
                elif error.code() == KafkaError._PARTITION_EOF:
                    if message.offset() >= ends.get(topic, 0):
                        del positions[topic]
                elif not skips_destroyed(topic):
                    return served, f"a consumer of {topic} fails at {positions[topic]}: {error.str()}"
        return served, None

    def after_destroyed(self, topic: str, position: int, owed: set[Record]) -> int | None:
        """The next owed offset, if destroyed records lie before it. The manual has consumers skip those."""
        following = min((it.offset for it in owed if it.topic == topic and it.offset >= position), default=position)
        is_gap = any(it.topic == topic and position <= it.offset < following for it in self.destroyed)
        return following if is_gap else None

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
