"""Generates the program of a seed.

The seed draws a library for each step, so that every library reads what the others have written. After each compaction,
and at the end, all libraries read the topic. kafka-go has no idempotent or transactional producer and cannot delete
records, so it is not drawn for those steps. Only Java and librdkafka use the group protocol `consumer`.
"""

import random
from dataclasses import dataclass, field
from typing import Any

from .model import FIRST_TIMESTAMP, ROLL_MS, Partition, Record, Topic

LIBRARIES = ["kafka-go", "librdkafka", "java", "franz-go", "sarama"]
WITHOUT_KAFKA_GO = LIBRARIES[1:]
# Runs the steps that wait for a condition: see observer.py.
OBSERVER = "observer"
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
MAX_TIMESTAMP, EARLIEST, LATEST = -3, -2, -1
# The settings that a program changes at any time. None deletes the setting.
CHANGES = {
    "compression.type": [None, "uncompressed", "producer", *CODECS[1:]],
    "index.interval.bytes": [None, "0", "200"],
    "min.insync.replicas": [None, "1"],
    "retention.ms": [None, "-1", "2592000000"],
}
INVALID_SETTINGS = [{"retention.ms": "soon"}, {"cleanup.policy": "shred"}, {"segment.bytes": "1"}, {"retention": "1"},
                    {"min.cleanable.dirty.ratio": "1.5"}, {"compression.type": "none"}, {"min.insync.replicas": "0"}]


@dataclass(frozen=True)
class Step:
    library: str
    request: dict[str, Any]
    # The model's value, if it has one. It lacks the timestamps of records, which a broker may set.
    expected: Any = None
    fails: bool = False
    # What the verdict needs to know of the log.
    reads_gaps: bool = False
    log_start: int = 0

    @property
    def op(self) -> str:
        return self.request["op"]


@dataclass
class Producer:
    name: str
    library: str
    topic: Topic
    # Those that the topic had when the producer was opened.
    partitions: list[Partition]
    guarantee: str
    is_in_transaction: bool = False


@dataclass
class Program:
    seed: int
    steps: list[Step] = field(default_factory=list)
    topics: list[str] = field(default_factory=list)


def generate(seed: int) -> Program:
    return Generator(seed).generate()


class Generator:
    def __init__(self, seed: int):
        self.random, self.program = random.Random(seed), Program(seed)
        self.producers: list[Producer] = []
        self.names = 0

    def generate(self) -> Program:
        self.create_many()
        topics = [self.create(is_table=True), self.create(is_table=False)]
        weights = {self.write: 12, self.end_transactions: 2, self.compact: 2, self.change_setting: 2, self.grow: 1,
                   self.delete_records: 2, self.seek: 3, self.list_offsets: 3, self.consume: 3, self.reset_group: 1,
                   self.make_mistake: 3}
        for topic in topics:
            self.write(topic)
        for action in self.random.choices(list(weights), list(weights.values()), k=self.random.randint(15, 25)):
            action(self.random.choices(topics, [2, 1])[0])
        self.compact(topics[0])
        self.read_with_all(topics[1])
        for producer in list(self.producers):
            self.close(producer)
        return self.program

    def add(self, library: str | None, op: str, expected: Any = None, fails: bool = False, reads_gaps: bool = False,
            log_start: int = 0, **fields: Any) -> None:
        library = library or self.random.choice(LIBRARIES)
        self.program.steps.append(Step(library, {"op": op, **fields}, expected, fails, reads_gaps, log_start))

    def name(self, kind: str) -> str:
        self.names += 1
        return f"seed{self.program.seed}-{kind}{self.names}"

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    # Topics

    def create_topics(self, names: list[str], partitions: int, replicas: int, settings: dict[str, str]) -> None:
        self.program.topics += names
        self.add(None, "create", dict.fromkeys(names, 0), topics=names, partitions=partitions, replicas=replicas,
                 settings=dict(settings))
        self.add(OBSERVER, "leaders", topics=names, first=0, partitions=partitions)

    def grow_topics(self, names: list[str], before: int, partitions: int) -> None:
        self.add(None, "grow", dict.fromkeys(names, 0), topics=names, partitions=partitions)
        self.add(OBSERVER, "leaders", topics=names, first=before, partitions=partitions)

    def create_many(self) -> None:
        names = [self.name("small") for _ in range(self.random.randint(5, 7))]
        self.create_topics(names, 1, 1, {})
        if self.chance(0.3):
            self.grow_topics(names, 1, 2)

    def create(self, is_table: bool) -> Topic:
        settings = {"message.timestamp.after.max.ms": str(2**63 - 1)}
        if is_table:
            settings |= {"cleanup.policy": self.random.choice(["compact", "compact,delete", "delete"]),
                         "min.cleanable.dirty.ratio": "0", "delete.retention.ms": self.random.choice(["0", "86400000"])}
        partitions = [Partition(index) for index in range(self.random.randint(1, 2 if is_table else 3))]
        topic = Topic(self.name("table" if is_table else "events"), settings, partitions, is_table)
        self.create_topics([topic.name], len(partitions), self.random.randint(1, 3), settings)
        self.add(OBSERVER, "coordinator", group=topic.name)
        return topic

    def grow(self, topic: Topic) -> None:
        before = len(topic.partitions)
        topic.partitions += [Partition(before + it) for it in range(self.random.randint(1, 2))]
        self.grow_topics([topic.name], before, len(topic.partitions))

    def configure(self, topic: Topic, changes: dict[str, str | None]) -> None:
        topic.settings = {name: value for name, value in (topic.settings | changes).items() if value is not None}
        self.add(None, "configure", topic=topic.name, settings=changes)
        self.add(OBSERVER, "settings", topic=topic.name, settings=changes)
        self.add(None, "describe", topic=topic.name, names=list(changes))

    def change_setting(self, topic: Topic) -> None:
        # The broker's timestamps would roll a table's segments at the wrong time.
        choices = CHANGES if topic.is_table else CHANGES | {"message.timestamp.type": ["LogAppendTime", "CreateTime"]}
        self.configure(topic, {it: self.random.choice(choices[it]) for it in self.random.sample(list(choices), 2)})

    def compact(self, topic: Topic) -> None:
        if not topic.is_table:
            return
        self.end_transactions(topic)
        if "compact" not in topic.policy:
            self.configure(topic, {"cleanup.policy": self.random.choice(["compact", "compact,delete"])})
        producer = self.open(topic, "all")
        compacted = [it for it in topic.partitions if it.compact(topic.settings["delete.retention.ms"] == "0")]
        for partition in compacted:
            topic.has_gaps = True
            partition.clock += ROLL_MS
            self.produce(producer, partition, 1)
        self.close(producer)
        for partition in compacted:
            self.add(OBSERVER, "compacted", topic=topic.name, partition=partition.index,
                     offsets=[it.offset for it in partition.records])
        self.read_with_all(topic)

    def delete_records(self, topic: Topic) -> None:
        partition = self.random.choice(topic.partitions)
        offset, is_refused = self.random.randint(0, partition.stable), "delete" not in topic.policy
        self.add(self.random.choice(WITHOUT_KAFKA_GO), "delete_records", fails=is_refused, topic=topic.name,
                 partition=partition.index, offset=offset)
        if not is_refused:
            partition.delete_before(offset)
        self.list_offset(topic, partition, EARLIEST)

    # Producers

    def open(self, topic: Topic, guarantee: str) -> Producer:
        library = self.random.choice(LIBRARIES if guarantee in ("leader", "all") else WITHOUT_KAFKA_GO)
        producer = Producer(self.name("producer"), library, topic, list(topic.partitions), guarantee)
        self.add(library, "open", producer=producer.name, topic=topic.name, guarantee=guarantee,
                 codec=self.random.choice(CODECS))
        self.producers.append(producer)
        return producer

    def close(self, producer: Producer) -> None:
        self.end_transaction(producer)
        self.add(producer.library, "close", producer=producer.name)
        self.producers.remove(producer)

    def record(self, topic: Topic, partition: Partition) -> dict[str, Any]:
        partition.clock += self.random.randint(0, 20)
        # A few keys are overwritten again and again, and the others rarely.
        key = f"key{self.random.randrange(self.random.choice([3, 3, 40]))}"
        return {
            "partition": partition.index,
            "timestamp": partition.clock + self.random.choice([0, 0, 0, 100]),
            "key": None if "compact" not in topic.policy and self.chance(0.1) else key,
            "value": None if self.chance(0.1) else f"{self.random.getrandbits(32):08x} " * self.random.randint(1, 20),
            "header": self.name("trace") if self.chance(0.2) else None,
        }

    def produce(self, producer: Producer, partition: Partition, count: int) -> None:
        records = [self.record(producer.topic, partition) for _ in range(count)]
        offsets = [partition.append(it, producer.name if producer.is_in_transaction else None) for it in records]
        self.add(producer.library, "produce", offsets, producer=producer.name, topic=producer.topic.name,
                 records=records)

    def await_ends(self, topic: Topic) -> None:
        """Markers, and records with acks=1, become visible after the producer has its response."""
        self.add(OBSERVER, "ends", topic=topic.name, ends=[[it.end, it.stable] for it in topic.partitions])

    def write(self, topic: Topic) -> None:
        running = [it for it in self.producers if it.topic is topic]
        if running and self.chance(0.4):
            producer = self.random.choice(running)
        else:
            guarantees = ["leader", "all", "idempotent", "transactional"]
            producer = self.open(topic, self.random.choices(guarantees, [1, 1, 3, 3])[0])
        if producer.guarantee == "transactional" and not producer.is_in_transaction:
            self.add(producer.library, "begin", producer=producer.name)
            producer.is_in_transaction = True
        for _ in range(self.random.randint(1, 4)):
            self.produce(producer, self.random.choice(producer.partitions), self.random.choice([1, 1, 2, 3, 5, 12]))
        if producer.guarantee == "leader":
            self.await_ends(topic)
        if self.chance(0.6):
            self.end_transaction(producer)
        if not producer.is_in_transaction and self.chance(0.5):
            self.close(producer)

    def end_transaction(self, producer: Producer) -> None:
        if producer.is_in_transaction:
            producer.is_in_transaction, commit = False, self.chance(0.6)
            self.add(producer.library, "end", producer=producer.name, commit=commit)
            for partition in producer.partitions:
                partition.end_transaction(producer.name, commit)
            self.await_ends(producer.topic)

    def end_transactions(self, topic: Topic) -> None:
        for producer in self.producers:
            if producer.topic is topic:
                self.end_transaction(producer)

    # Consumers

    def fetch(self, library: str, op: str, topic: Topic, records: list[tuple[int, Record]], **fields: Any) -> None:
        if records:
            expected = [{"partition": index, "offset": it.offset, "key": it.key, "value": it.value, "header": it.header}
                        for index, it in records]
            self.add(library, op, expected, reads_gaps=topic.has_gaps, topic=topic.name,
                     until={index: it.offset for index, it in records},
                     fetch_bytes=self.random.choice([200, 1000, 1 << 20, 1 << 20]), **fields)

    def seek(self, topic: Topic) -> None:
        library, partition = self.random.choice(LIBRARIES), self.random.choice(topic.partitions)
        read_committed = self.chance(0.5)
        if visible := partition.visible(0, library, read_committed):
            last = visible[-1].offset
            # Only the first position may be out of range, because franz-go resets a later one by timestamp.
            starts = [self.random.choice([EARLIEST, self.random.randint(0, last)])]
            starts += [self.random.randint(partition.start, last) for _ in range(self.random.randint(1, 3))]
            records = [(partition.index, it) for start in starts for it in visible if it.offset >= start]
            self.fetch(library, "read", topic, records, partition=partition.index, starts=starts,
                       read_committed=read_committed)

    def join(self, library: str, topic: Topic, group: str, committed: dict[int, int]) -> None:
        read_committed = self.chance(0.5)
        records = [(it.index, record) for it in topic.partitions
                   for record in it.visible(committed.get(it.index, 0), library, read_committed)]
        protocol = self.random.choice(["classic", "consumer"]) if library in ("java", "librdkafka") else "classic"
        self.fetch(library, "consume", topic, records, group=group, protocol=protocol, read_committed=read_committed)
        committed |= {index: it.offset + 1 for index, it in records}

    def read_with_all(self, topic: Topic) -> None:
        for library in LIBRARIES:
            self.join(library, topic, self.name("group"), {})

    def consume(self, topic: Topic) -> None:
        """The libraries take turns in the topic's group. On Kafka, kafka-go may fail at a gap without committing."""
        self.join(self.random.choice(WITHOUT_KAFKA_GO if topic.has_gaps else LIBRARIES), topic, topic.name,
                  topic.committed)
        self.list_committed(topic)

    def reset_group(self, topic: Topic) -> None:
        partition = self.random.choice(topic.partitions)
        offset = topic.committed[partition.index] = self.random.randint(0, partition.end + 3)
        self.add(None, "commit", topic=topic.name, partition=partition.index, group=topic.name, offset=offset)
        self.consume(topic)

    def list_committed(self, topic: Topic) -> None:
        self.add(None, "committed", {str(index): offset for index, offset in topic.committed.items()},
                 topic=topic.name, partitions=len(topic.partitions), group=topic.name)

    def list_offset(self, topic: Topic, partition: Partition, timestamp: int, library: str | None = None) -> None:
        read_committed = self.chance(0.5)
        known = {EARLIEST: partition.start, LATEST: partition.stable if read_committed else partition.end}
        self.add(library, "offset", known.get(timestamp), log_start=partition.start, topic=topic.name,
                 partition=partition.index, timestamp=timestamp, read_committed=read_committed)

    def list_offsets(self, topic: Topic) -> None:
        partition = self.random.choice(topic.partitions)
        self.list_offset(topic, partition, LATEST)
        self.list_offset(topic, partition, MAX_TIMESTAMP, self.random.choice(["java", "librdkafka", "franz-go"]))
        near = self.random.choice([FIRST_TIMESTAMP, partition.clock, *(it.timestamp for it in partition.records)])
        self.list_offset(topic, partition, near + self.random.choice([0, 1, 50]))

    # Errors

    def make_mistake(self, topic: Topic) -> None:
        partition, missing = self.random.choice(topic.partitions), self.name("missing")
        valid = {"topics": [missing], "partitions": 1, "replicas": 1, "settings": {}}
        match self.random.randrange(7):
            case 0:
                self.add(None, "create", fails=True, **valid | self.random.choice([
                    {"topics": [topic.name]}, {"topics": ["not valid"]}, {"replicas": 4}, {"partitions": 0},
                    {"settings": self.random.choice(INVALID_SETTINGS)}]))
            case 1:
                self.add(None, "grow", fails=True, topics=[topic.name, missing],
                         partitions=self.random.randint(1, len(topic.partitions)))
            case 2:
                self.add(None, "configure", fails=True, topic=topic.name, settings=self.random.choice(INVALID_SETTINGS))
            case 3:
                self.add(None, "configure", fails=True, topic=missing, settings={"retention.ms": "1000"})
            case 4:
                self.add(self.random.choice(WITHOUT_KAFKA_GO), "delete_records", fails=True, topic=topic.name,
                         partition=partition.index, offset=partition.end + 1)
            case 5 if "compact" in topic.policy:
                self.produce_invalid(topic, partition, key=None)
            case _:
                self.configure(topic, {"max.message.bytes": "2000"})
                self.produce_invalid(topic, partition, value=self.random.randbytes(4000).hex())
                self.configure(topic, {"max.message.bytes": None})

    def produce_invalid(self, topic: Topic, partition: Partition, **fault: str | None) -> None:
        producer = self.open(topic, self.random.choice(["leader", "all", "idempotent"]))
        self.add(producer.library, "produce", fails=True, producer=producer.name, topic=topic.name,
                 records=[self.record(topic, partition) | fault])
        self.close(producer)
