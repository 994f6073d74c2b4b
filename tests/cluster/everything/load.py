"""The clients that run through all rounds, at a few dozen records a second, and what they were told."""

import json
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import product
from pathlib import Path
from subprocess import PIPE
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

from tests.harness import MILLSTREAM, Cluster
from tests.harness.workloads import LEDGER, Outcome, Transactor, Workload, client_settings
from .scenario import ARCHIVE, KEYS, MIRROR, PLAIN, SHARE_GROUP, SOLE, Record

INTERVAL_SECONDS = 0.4
BATCH_RECORDS = 3
HOT_KEYS = 8
# The prefix of the values that transactions write, before the transaction's number.
TRANSACTION = "transaction-"
CONSUMER_GROUP = "readers"


def eager_settings(cluster: Cluster) -> dict[str, Any]:
    """For a client that soon finds a restarted node or a new leader."""
    return client_settings(cluster) | {"reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}


def key_of(value: str) -> str:
    """Every other key is unique, so that compaction leaves records in each segment."""
    number = int(value.rpartition("-")[2])
    return str(number % HOT_KEYS if number % 2 else number)


def record_of(message: Message) -> Record:
    return Record(message.topic(), message.offset(), (message.value() or b"").decode(errors="replace"))


class Acknowledgements(list[Record]):
    def on_delivery(self, error: KafkaError | None, message: Message) -> None:
        # The response to a retried batch may lack its offset.
        if error is None and message.offset() is not None and message.offset() >= 0:
            self.append(record_of(message))


class Writer(Workload):
    """An idempotent producer, which is replaced after a fatal error."""

    BACKLOG_MAX = 30

    def __init__(self, cluster: Cluster, topics: list[str], acknowledged: Acknowledgements):
        self.topics, self.acknowledged = topics, acknowledged
        self.producer: Producer | None = None
        self.number = 0
        super().__init__(cluster, INTERVAL_SECONDS)

    def step(self) -> None:
        if self.producer is None:
            self.producer = Producer({**eager_settings(self.cluster), "enable.idempotence": True})
        values = [f"record-{self.number + it}" for it in range(BATCH_RECORDS)]
        self.number += BATCH_RECORDS
        try:
            for topic, value in product(self.topics, values if len(self.producer) < self.BACKLOG_MAX else []):
                self.producer.produce(topic, value, key_of(value), on_delivery=self.acknowledged.on_delivery)
            self.producer.flush(INTERVAL_SECONDS)
        except (KafkaException, SystemError):
            self.producer = None


class Transactions(Transactor):
    def __init__(self, cluster: Cluster, acknowledged: Acknowledgements):
        self.acknowledged = acknowledged
        super().__init__(cluster, INTERVAL_SECONDS)

    def write(self, producer: Producer, number: int) -> None:
        for topic, index in product([LEDGER, [ARCHIVE, MIRROR, PLAIN][number % 3]], range(BATCH_RECORDS)):
            producer.produce(topic, f"{TRANSACTION}{number}-{index}", on_delivery=self.acknowledged.on_delivery)


class ShareMember(Workload):
    """Accepts every record of the ledger with `millstream consume`, which is restarted if it gives up."""

    def __init__(self, cluster: Cluster, log: Path):
        self.log = log
        self.received: set[Record] = set()
        self.process: subprocess.Popen[str] | None = None
        super().__init__(cluster, INTERVAL_SECONDS)

    def step(self) -> None:
        command = [MILLSTREAM, "consume", LEDGER, "--share-group", SHARE_GROUP, "--json", "-b", self.cluster.bootstrap]
        with self.log.open("a") as log, subprocess.Popen(command, stdout=PIPE, stderr=log, text=True) as self.process:
            if self.closed.is_set():
                self.process.kill()
            for record in map(json.loads, self.process.stdout or []):
                self.received.add(Record(LEDGER, record["offset"], record["value"]))

    def close(self) -> None:
        self.closed.set()
        if self.process is not None:
            self.process.kill()
        super().close()


class GroupMember(Workload):
    """Reads the ledger with read_committed, and commits what it has read."""

    def __init__(self, cluster: Cluster):
        self.received: set[Record] = set()
        # The last acknowledged commit, and those in doubt since.
        self.commits: set[int] = set()
        settings = {"group.id": CONSUMER_GROUP, "group.protocol": "consumer", "auto.offset.reset": "earliest"}
        settings |= {"enable.auto.commit": "false", "check.crcs": "true"}
        self.consumer = Consumer(eager_settings(cluster) | settings)
        self.consumer.subscribe([LEDGER])
        super().__init__(cluster, 2 * INTERVAL_SECONDS)

    def step(self) -> None:
        if messages := [it for it in self.consumer.consume(1000, 0) if not it.error()]:
            self.received.update([record_of(it) for it in messages])
            offset = messages[-1].offset() + 1
            self.commits.add(offset)
            with suppress(KafkaException):
                if not self.consumer.commit(messages[-1], asynchronous=False)[0].error:
                    self.commits = {offset}
                    self.counts["commits"] += 1

    def close(self) -> None:
        super().close()
        if not self.thread.is_alive():
            self.consumer.close()


class Load:
    def __init__(self, cluster: Cluster, directory: Path):
        self.acknowledged = Acknowledgements()
        self.transactions = Transactions(cluster, self.acknowledged)
        self.share_member = ShareMember(cluster, directory / "share-member.log")
        self.group_member = GroupMember(cluster)
        writers = [Writer(cluster, topics, self.acknowledged) for topics in ([ARCHIVE, MIRROR, PLAIN, KEYS], [SOLE])]
        self.producers: list[Writer | Transactions] = [self.transactions, *writers]
        self.workloads = [*self.producers, self.share_member, self.group_member]
        for workload in self.workloads:
            workload.resume()

    @contextmanager
    def idle(self) -> Iterator[None]:
        """Producers begin nothing meanwhile, so that a slow check does not add to the work of the next."""
        for workload in self.producers:
            workload.running.clear()
        yield
        for workload in self.producers:
            workload.resume()

    def outcome(self, record: Record) -> Outcome:
        """A record outside a transaction counts as committed."""
        if not record.value.startswith(TRANSACTION):
            return Outcome.COMMITTED
        return self.transactions.outcomes[int(record.value.split("-")[1])]

    def committed(self, since: int = 0) -> list[Record]:
        return [it for it in self.acknowledged[since:] if self.outcome(it) == Outcome.COMMITTED]

    def counts(self, since: int) -> Counter[str]:
        return Counter(it.topic for it in self.committed(since))

    def close(self) -> None:
        for workload in self.workloads:
            workload.closed.set()
        for workload in self.workloads:
            workload.close()
        for workload in self.producers:
            if not workload.thread.is_alive():
                workload.producer = None
