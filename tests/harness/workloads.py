"""Loads that remember what the cluster acknowledged: metadata changes, and transactions that consumer groups read.

Each runs between `resume` and `pause`. After `pause`, on a healed cluster, `check` returns what is wrong. A request
that fails or times out may or may not have taken effect, and either is accepted.
"""

import faulthandler
import json
import threading
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress
from enum import Enum
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from .checks import Failed, wait
from .nodes import Cluster

PATIENCE_SECONDS = 90
REQUEST_SECONDS = 10
# The prefix of the topics that `Changes` creates and deletes.
CHANGING = "changing-"
LEDGER, LEDGER_PARTITIONS = "ledger", 3
# For measuring pauses, in which the client must not be what takes long.
IMPATIENT_PRODUCER = {
    "enable.idempotence": True,
    "request.timeout.ms": 1000,
    "socket.timeout.ms": 1000,
    "socket.connection.setup.timeout.ms": 1000,
    "topic.metadata.refresh.interval.ms": 200,
    "metadata.max.age.ms": 900_000,
    "retry.backoff.max.ms": 100,
}


def client_settings(cluster: Cluster) -> dict[str, Any]:
    return {
        "bootstrap.servers": cluster.bootstrap,
        "socket.timeout.ms": REQUEST_SECONDS * 1000,
        "reconnect.backoff.max.ms": 1000,
        "topic.metadata.refresh.interval.ms": 5000,
        "log_level": 0,
        **cluster.client_settings,
    }


def settled(problems: Callable[[], list[str]]) -> list[str]:
    """The problems that outlast the time which metadata and consumers may take to catch up."""
    until = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            found = problems()
        except (KafkaException, Failed) as error:
            found = [str(error)]
        if not found or time.monotonic() > until:
            return found
        time.sleep(0.2)


class Workload(ABC):
    """Repeats `step` on a thread of its own."""

    def __init__(self, cluster: Cluster, interval: float):
        self.cluster, self.interval = cluster, interval
        self.counts: Counter[str] = Counter()
        self.running, self.closed = threading.Event(), threading.Event()
        self.stepping = threading.Lock()
        self.thread = threading.Thread(target=self.repeat, daemon=True)
        self.thread.start()

    @abstractmethod
    def step(self) -> None: ...

    def repeat(self) -> None:
        while not self.closed.wait(self.interval):
            with self.stepping:
                if self.running.is_set():
                    self.step()

    def resume(self) -> None:
        self.running.set()

    def pause(self) -> None:
        self.running.clear()
        if not self.thread.is_alive() or not self.stepping.acquire(timeout=PATIENCE_SECONDS):
            faulthandler.dump_traceback()
            raise Failed(f"{type(self).__name__} has ended or hangs")
        self.stepping.release()

    def close(self) -> None:
        self.closed.set()
        self.thread.join(5)

    def summary(self) -> str:
        return f"{type(self).__name__}: " + ", ".join(f"{count} {what}" for what, count in sorted(self.counts.items()))


class Changes(Workload):
    """Creates topics, sets a property of each once, and deletes most of them after they have been checked."""

    PROPERTY = "retention.bytes"
    KEEP_EVERY = 25

    def __init__(self, cluster: Cluster):
        self.admin = AdminClient(client_settings(cluster))
        self.number = 0
        # The topics that must exist, with the value of PROPERTY if that was acknowledged, too.
        self.present: dict[str, str | None] = {}
        self.deleted: set[str] = set()
        self.to_delete: list[str] = []
        super().__init__(cluster, 0.3)

    def acknowledged(self, what: str, futures: dict[Any, Any]) -> bool:
        try:
            for future in futures.values():
                future.result()
        except KafkaException:
            self.counts["failed requests"] += 1
            return False
        self.counts[what] += 1
        return True

    def step(self) -> None:
        timeouts = {"request_timeout": REQUEST_SECONDS, "operation_timeout": REQUEST_SECONDS}
        self.number += 1
        name, value = f"{CHANGING}{self.number}", str(10**9 + self.number)
        if self.acknowledged("topics created", self.admin.create_topics([NewTopic(name, 1, 3)], **timeouts)):
            self.present[name] = None
            entry = ConfigEntry(self.PROPERTY, value, incremental_operation=AlterConfigOpType.SET)
            resource = ConfigResource("topic", name, incremental_configs=[entry])
            altered = self.admin.incremental_alter_configs([resource], request_timeout=REQUEST_SECONDS)
            if self.acknowledged("settings changed", altered):
                self.present[name] = value
        for name in self.to_delete[:2]:
            self.to_delete.remove(name)
            del self.present[name]
            if self.acknowledged("topics deleted", self.admin.delete_topics([name], **timeouts)):
                self.deleted.add(name)

    def check(self) -> list[str]:
        wrong = settled(self.differences)
        self.to_delete = [it for it in self.present if int(it.removeprefix(CHANGING)) % self.KEEP_EVERY != 1]
        return wrong

    def differences(self) -> list[str]:
        wrong = []
        for node in filter(lambda it: it.process, self.cluster.brokers):
            listed = json.loads(self.cluster.millstream("topics", "list", "--json", "-b", node.address))
            names = {it["name"] for it in listed["topics"]}
            wrong += [f"{node} lacks the topic {it}" for it in sorted(self.present.keys() - names)]
            wrong += [f"{node} has the deleted topic {it}" for it in sorted(self.deleted & names)]
        resources = [ConfigResource("topic", name) for name, value in self.present.items() if value]
        if resources and not wrong:
            for resource, future in self.admin.describe_configs(resources, request_timeout=REQUEST_SECONDS).items():
                found, expected = future.result()[self.PROPERTY].value, self.present[resource.name]
                if found != expected:
                    wrong.append(f"{self.PROPERTY} of {resource.name} was set to {expected} and is {found}")
        return wrong


class Outcome(Enum):
    COMMITTED = "committed"
    # No commit was requested.
    ABORTED = "aborted"
    UNKNOWN = "in doubt"


def atomicity_violations(outcomes: dict[int, Outcome], partitions: list[list[int]]) -> list[str]:
    """Compares the transactions that read_committed shows in each partition with what their producer was told."""
    wrong = []
    for index, numbers in enumerate(partitions):
        if numbers != sorted(set(numbers)):
            wrong.append(f"{LEDGER}-{index} has transactions twice or out of order")
    visible = [set(it) for it in partitions]
    for number, outcome in outcomes.items():
        count = sum(number in it for it in visible)
        allowed = {Outcome.COMMITTED: [len(visible)], Outcome.ABORTED: [0], Outcome.UNKNOWN: [0, len(visible)]}
        if count not in allowed[outcome]:
            wrong.append(f"transaction {number} is {outcome.value} and visible in {count} of {len(visible)} partitions")
    return wrong


class Group:
    """Two read_committed members of a consumer group, and the records that they have read between them."""

    def __init__(self, cluster: Cluster, protocol: str):
        self.name, self.closed = f"ledger-{protocol}", threading.Event()
        # Partition, offset and transaction.
        self.records: set[tuple[int, int, int]] = set()
        settings = {**client_settings(cluster), "group.id": self.name, "group.protocol": protocol}
        settings |= {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 500}
        if protocol == "classic":
            settings |= {"session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}
        self.threads = [threading.Thread(target=self.consume, args=[settings], daemon=True) for _ in range(2)]
        for thread in self.threads:
            thread.start()

    def consume(self, settings: dict[str, Any]) -> None:
        with closing(Consumer(settings)) as consumer:
            consumer.subscribe([LEDGER])
            while not self.closed.is_set():
                for message in consumer.consume(500, 0.2):
                    if not message.error():
                        self.records.add((message.partition(), message.offset(), int(message.value())))

    def differences(self, expected: set[tuple[int, int, int]]) -> list[str]:
        read = self.records.copy()
        kinds = {"has not read": expected - read, "has read uncommitted or lost records": read - expected}
        return [f"group {self.name} {what}: {sorted(records)[:3]}" for what, records in kinds.items() if records]


class Transactor(Workload):
    """Runs numbered transactions and remembers their outcomes; every fifth is aborted."""

    def __init__(self, cluster: Cluster, interval: float):
        self.producer: Producer | None = None
        self.outcomes: dict[int, Outcome] = {}
        super().__init__(cluster, interval)

    @abstractmethod
    def write(self, producer: Producer, number: int) -> None: ...

    def step(self) -> None:
        number = len(self.outcomes) + 1
        self.outcomes[number] = Outcome.ABORTED
        try:
            if self.producer is None:
                self.producer = Producer({**client_settings(self.cluster), "transactional.id": "ledger-writer"})
                self.call(self.producer.init_transactions)
            self.transact(self.producer, number)
        except KafkaException as error:
            self.recover(error)
        self.counts[self.outcomes[number].value] += 1

    def call(self, method: Callable[[float], None]) -> None:
        """librdkafka resumes a transactional call that has timed out, and allows no other call before it has ended."""
        while True:
            try:
                return method(REQUEST_SECONDS)
            except KafkaException as error:
                if not error.args[0].retriable() or self.closed.is_set():
                    raise

    def abort(self, producer: Producer) -> None:
        """librdkafka 2.16 reuses the sequence numbers of the records that an abort purges. If a broker has appended
        those, it drops the next transaction's records as duplicates."""
        while producer.flush(REQUEST_SECONDS) and not self.closed.is_set():
            pass
        self.call(producer.abort_transaction)

    def recover(self, error: KafkaException) -> None:
        assert self.producer is not None
        if not error.args[0].fatal():
            with suppress(KafkaException):
                return self.abort(self.producer)
        # The next producer's initialization ends the transaction one way or the other.
        self.counts[f"producers ended by {error.args[0].name()}"] += 1
        self.producer = None

    def transact(self, producer: Producer, number: int) -> None:
        producer.begin_transaction()
        self.write(producer, number)
        if number % 5 == 0:
            self.abort(producer)
        else:
            self.outcomes[number] = Outcome.UNKNOWN
            self.call(producer.commit_transaction)
            self.outcomes[number] = Outcome.COMMITTED


class Transactions(Transactor):
    """Each transaction writes its number to every partition.

    It commits no offsets: librdkafka 2.16 never sends TxnOffsetCommit if its cached group coordinator has left the
    cluster's metadata. tests/transactions/bank.py covers offsets in transactions."""

    def __init__(self, cluster: Cluster):
        cluster.eventually("topics", "create", LEDGER, "-p", str(LEDGER_PARTITIONS), "-r", "3", "--if-not-exists")
        self.groups = [Group(cluster, "classic"), Group(cluster, "consumer")]
        super().__init__(cluster, 0.05)

    def write(self, producer: Producer, number: int) -> None:
        for partition in range(LEDGER_PARTITIONS):
            producer.produce(LEDGER, str(number), partition=partition)

    def check(self) -> list[str]:
        def commits() -> bool:
            self.step()
            return self.outcomes[len(self.outcomes)] == Outcome.COMMITTED

        # All earlier transactions have ended once a later one is committed.
        wait("a transaction commits", commits, PATIENCE_SECONDS)
        last = len(self.outcomes)
        records = self.read_through(last)
        partitions = [[it[2] for it in sorted(records) if it[0] == index] for index in range(LEDGER_PARTITIONS)]

        def lagging() -> list[str]:
            return [line for group in self.groups for line in group.differences(records)]

        return atomicity_violations(self.outcomes, partitions) or settled(lagging)

    def read_through(self, last: int) -> set[tuple[int, int, int]]:
        """Reads the whole topic again, so that a later loss of what the groups have read is found, too."""
        records: set[tuple[int, int, int]] = set()
        settings = {**client_settings(self.cluster), "group.id": "ledger-audit", "enable.auto.commit": False}
        with closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(LEDGER, index, 0) for index in range(LEDGER_PARTITIONS)])

            def is_through() -> bool:
                messages = [it for it in consumer.consume(100_000, 0.1) if not it.error()]
                records.update((it.partition(), it.offset(), int(it.value())) for it in messages)
                return sum(it[2] == last for it in records) >= LEDGER_PARTITIONS

            # If it never is, the comparison names what is missing.
            with suppress(Failed):
                wait("the last transaction is visible", is_through, PATIENCE_SECONDS, 0)
        return records

    def close(self) -> None:
        for group in self.groups:
            group.closed.set()
        super().close()
        for group in self.groups:
            for thread in group.threads:
                thread.join(1)


def prove() -> None:
    """What `atomicity_violations` must find, and what it must accept."""
    outcomes = {1: Outcome.COMMITTED, 2: Outcome.ABORTED, 3: Outcome.UNKNOWN}
    for partitions, expected in [
        ([[1], [1]], ""),
        ([[1, 3], [1, 3]], ""),
        ([[], []], "1 is committed and visible in 0 of 2"),
        ([[1, 2], [1, 2]], "2 is aborted and visible in 2 of 2"),
        ([[1, 3], [1]], "3 is in doubt and visible in 1 of 2"),
        ([[1, 1], [1]], "twice or out of order"),
    ]:
        found = "; ".join(atomicity_violations(outcomes, partitions))
        assert expected in found and bool(found) == bool(expected), (partitions, found)
