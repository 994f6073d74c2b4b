"""What producers were told and consumers have read, held against the logs of all replicas.

Every value names its writer, its partition and its number there, so a log tells by itself what is missing, doubled or
out of order. A log is checked when all replicas have all of it: nothing before that point may ever change again.
"""

import hashlib
import json
import struct
import subprocess
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from . import records
from .checks import Failed, say, wait
from .nodes import Node
from .paths import MILLSTREAM


# -- logs


@dataclass(frozen=True)
class Entry:
    """A record of a log."""

    offset: int
    epoch: int
    # The epoch of its producer.
    run: int
    value: str


def log_bytes(node: Node, topic: str, partition: int, start: int = 0) -> bytes:
    """A partition's log on one node, from the batch with that first offset up to its end: what is reserved behind
    that is left out, and so is what was deleted and lies there yet."""
    paths = node.files(f"{topic}-{partition}/*.log")
    while len(paths) > 1 and int(paths[1].stem) <= start:
        paths.pop(0)
    segments = [path.read_bytes() for path in paths]
    if segments:
        segments[-1] = segments[-1][: sound(segments[-1])]
        segments[0] = segments[0][sound(segments[0], start) :]
    return b"".join(segments)


def has_staged_records(node: Node, topic: str) -> bool:
    """Whether a topic's segments on that node may still lack records that it has."""
    partitions = [path for it in node.staging_log_dirs() for path in it.glob(f"{topic}-*[0-9]")]
    segments = [last for it in partitions if (last := max(it.glob("*.log"), default=None))]
    if not segments:
        return False
    command = [MILLSTREAM, "log", "verify", "--shallow", "--json", *segments]
    report = subprocess.run(command, capture_output=True, check=False).stdout
    return not report or json.loads(report)["staged_bytes"] > 0


def sound(data: bytes, before: int = 1 << 62) -> int:
    """Where the last whole batch ends that begins before that offset."""
    at = 0
    while len(data) - at >= 61 and data[at + 16] == 2 and struct.unpack_from(">q", data, at)[0] < before:
        size = 12 + struct.unpack_from(">i", data, at + 8)[0]
        if size < 61 or at + size > len(data):
            break
        at += size
    return at


def entries(data: bytes) -> Iterator[Entry]:
    """The records of uncompressed batches."""
    at = 0
    while at < len(data):
        base, length, epoch = struct.unpack_from(">qii", data, at)
        run, _, count = struct.unpack_from(">hii", data, at + 51)
        record = at + 61
        for _ in range(count):
            size, body = varint(data, record)
            record = body + size
            _, body = varint(data, body + 1)
            delta, body = varint(data, body)
            key, body = varint(data, body)
            value, body = varint(data, body + max(key, 0))
            yield Entry(base + delta, epoch, run, data[body : body + value].decode())
        at += 12 + length


def varint(data: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), at


# -- clients


@dataclass
class Told:
    """What a producer has sent and was told of it."""

    name: str
    topic: str
    # By partition: how many records.
    sent: list[int]
    # By partition: number -> offset, -1 if the answer did not say.
    told: list[dict[int, int]] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.told = self.told or [{} for _ in self.sent]


@dataclass
class Seen:
    """What a consumer has read. It complains if an offset has two values or is left out."""

    name: str
    # By partition: offset -> value, until it is checked.
    seen: list[dict[int, str]]
    errors: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.next = [0] * len(self.seen)

    def take(self, partition: int, offset: int, value: str) -> None:
        before = self.seen[partition].setdefault(offset, value)
        if before != value:
            self.errors.append(f"{self.name}: offset {offset} of partition {partition} was {before!r} and is {value!r}")
        if offset > self.next[partition]:
            self.errors.append(f"{self.name}: partition {partition} goes on at {offset} behind {self.next[partition]}")
        self.next[partition] = max(self.next[partition], offset + 1)


class Writer(Told):
    """Writes numbered records to each partition of a topic."""

    def __init__(self, name: str, bootstrap: str, topic: str, partitions: int, per_second: int, **settings: Any):
        super().__init__(name, topic, [0] * partitions)
        self.per_second = per_second
        self.told_at = [time.monotonic()] * partitions
        # Without an answer for a partition.
        self.longest_pause = 0.0
        self.statistics: dict[str, Any] = {}
        self.running = threading.Event()
        # Held from the check of `running` until `sent` counts the new records.
        self.sending = threading.Lock()
        self.is_over = False
        self.producer = Producer({
            "bootstrap.servers": bootstrap,
            "message.timeout.ms": 0,
            "linger.ms": 5,
            "socket.timeout.ms": 10000,
            "reconnect.backoff.max.ms": 1000,
            "topic.metadata.refresh.interval.ms": 5000,
            "log_level": 0,
            "error_cb": self.heard,
            "statistics.interval.ms": 5000,
            "stats_cb": self.take_statistics,
            **settings,
        })
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def heard(self, error: KafkaError) -> None:
        if error.fatal():
            self.errors.append(f"{self.name}: {error}")

    def take_statistics(self, text: str) -> None:
        self.statistics = json.loads(text)

    def state(self) -> str:
        """Where the client's records are, by its own account."""
        at = [
            f"{it['name']} {it['state']}, {it['waitresp_cnt']} in flight, {it['req_timeouts']} timeouts"
            for it in self.statistics.get("brokers", {}).values()
        ]
        topic = self.statistics.get("topics", {}).get(self.topic, {"partitions": {}})
        for it in topic["partitions"].values():
            at.append(f"{it['partition']}: leader {it['leader']}, queued {it['msgq_cnt']} and {it['xmit_msgq_cnt']}")
        return "; ".join(at)

    def write(self) -> None:
        while not self.is_over:
            if not self.running.is_set():
                self.producer.poll(0.05)
                continue
            with self.sending:
                if not self.running.is_set():
                    continue
                for partition in range(len(self.sent)):
                    try:
                        self.send(partition)
                    except BufferError:
                        break
                    except KafkaException as error:
                        self.errors.append(f"{self.name}: {error}")
                        return
            self.producer.poll(len(self.sent) / self.per_second)
            time.sleep(len(self.sent) / self.per_second)

    def send(self, partition: int) -> None:
        """Queues the partition's next record. The caller holds `sending`."""
        number = self.sent[partition]
        self.producer.produce(
            self.topic,
            partition=partition,
            on_delivery=lambda error, message: self.tell(partition, number, error, message),
            **self.record(partition, number),
        )
        self.sent[partition] += 1

    def record(self, partition: int, number: int) -> dict[str, Any]:
        """The record's fields, as arguments of `Producer.produce`."""
        return {"value": f"{self.name} {partition} {number}"}

    def tell(self, partition: int, number: int, error: KafkaError | None, message: Any) -> None:
        if error is not None:
            self.errors.append(f"{self.name}: record {number} of partition {partition}: {error}")
            return
        now = time.monotonic()
        if self.running.is_set():
            self.longest_pause = max(self.longest_pause, now - self.told_at[partition])
        self.told_at[partition] = now
        self.told[partition][number] = message.offset() if message.offset() is not None else -1

    def begin(self) -> None:
        self.told_at = [time.monotonic()] * len(self.sent)
        self.running.set()

    def pause(self, seconds: float) -> None:
        """Ends writing; returns when every record is answered."""
        with self.sending:
            self.running.clear()
        until = time.monotonic() + seconds
        while sum(self.sent) > sum(map(len, self.told)) and not self.errors:
            if time.monotonic() > until:
                missing = [sent - len(told) for sent, told in zip(self.sent, self.told)]
                why = f"records without an answer after {seconds} s, by partition: {missing}"
                raise Failed(f"{self.name}: {why}; {self.state()}")
            time.sleep(0.05)


class Reader(Seen):
    """Reads everything there is, from the beginning."""

    def __init__(self, name: str, bootstrap: str, topic: str, partitions: int, **settings: Any):
        super().__init__(name, [{} for _ in range(partitions)])
        self.is_over = False
        self.consumer = Consumer({
            "bootstrap.servers": bootstrap,
            "group.id": f"reader-{name}",
            "enable.auto.commit": False,
            "auto.offset.reset": "error",
            "fetch.wait.max.ms": 200,
            "socket.timeout.ms": 10000,
            "reconnect.backoff.max.ms": 1000,
            "topic.metadata.refresh.interval.ms": 5000,
            "log_level": 0,
            **settings,
        })
        self.consumer.assign([TopicPartition(topic, it, 0) for it in range(partitions)])
        self.thread = threading.Thread(target=self.read, daemon=True)
        self.thread.start()

    def read(self) -> None:
        while not self.is_over:
            for message in self.consumer.consume(1000, 0.2):
                error = message.error()
                if error is not None:
                    # The others tell of connections that are down.
                    if error.code() in (KafkaError._AUTO_OFFSET_RESET, KafkaError.OFFSET_OUT_OF_RANGE):
                        self.errors.append(f"{self.name}: partition {message.partition()}: {error}")
                    continue
                self.take(message.partition(), message.offset(), message.value().decode())
        self.consumer.close()


class Committer:
    """Commits ever larger offsets of a group, and notes which it was told are committed."""

    def __init__(self, bootstrap: str, topic: str, partitions: int, **settings: Any):
        self.topic = topic
        self.tried = self.told = 0
        # A request without an answer may be on its way yet, and arrive behind later ones.
        self.unanswered: set[int] = set()
        self.errors: list[str] = []
        self.running = threading.Event()
        self.idle = threading.Event()
        self.is_over = False
        self.partitions = partitions
        self.consumer = Consumer({
            "bootstrap.servers": bootstrap,
            "group.id": "committer",
            "enable.auto.commit": False,
            "socket.timeout.ms": 10000,
            "reconnect.backoff.max.ms": 1000,
            "log_level": 0,
            **settings,
        })
        self.thread = threading.Thread(target=self.commit, daemon=True)
        self.thread.start()

    def at(self, offset: int) -> list[TopicPartition]:
        return [TopicPartition(self.topic, it, offset) for it in range(self.partitions)]

    def commit(self) -> None:
        while not self.is_over:
            if not self.running.wait(0.1):
                self.idle.set()
                continue
            self.tried += 1
            number = self.tried
            try:
                done = self.consumer.commit(offsets=self.at(number), asynchronous=False)
            except KafkaException:
                self.unanswered.add(number)
                continue
            if done and all(it.error is None for it in done):
                self.told = number
            else:
                self.unanswered.add(number)
            time.sleep(0.02)

    def check(self, seconds: float) -> list[str]:
        """What is committed is what was told last, or what was tried without an answer."""
        self.running.clear()
        self.idle.clear()
        until = time.monotonic() + seconds
        if not self.idle.wait(seconds):
            raise Failed(f"offsets of a group are not committed within {seconds} s")
        told = self.told
        while True:
            try:
                found = self.consumer.committed(self.at(-1001), timeout=10)
                break
            except KafkaException as error:
                if time.monotonic() > until:
                    raise Failed(f"the group's offsets are not told within {seconds} s: {error}") from None
        return [
            f"committer: offset {told} of partition {it.partition} was committed, and {it.offset} is"
            for it in found
            if it.error is not None or it.offset != told and it.offset not in self.unanswered
        ]


# -- the checker


@dataclass
class Checked:
    """A partition's log up to where it was checked: it may only grow."""

    # Everything before it is deleted.
    start: int = 0
    size: int = 0
    digest: bytes = field(default_factory=lambda: hashlib.sha256().digest())
    end: int = 0
    # The epoch of its last record; a topic begins with 0.
    epoch: int = 0
    run: int = 0
    # By writer: the next number.
    next: dict[str, int] = field(default_factory=dict)


class History:
    """A topic, its only writer and its reader.

    A producer with several batches under way may be told that one leaves a gap, because the one before it was refused.
    librdkafka then begins anew, with another epoch, and sends again whatever has no answer: such records may be there
    twice, with `may_begin_anew`."""

    def __init__(self, writer: Told, reader: Seen, loses_nothing: bool, may_begin_anew: bool = False):
        self.writer, self.reader, self.loses_nothing = writer, reader, loses_nothing
        self.may_begin_anew = may_begin_anew
        self.checked = [Checked() for _ in writer.sent]
        self.records = self.lost = self.doubled = 0

    def faults(self) -> list[str]:
        """What clients have noticed by themselves."""
        return self.writer.errors[:5] + self.reader.errors[:5]

    def differences(self, nodes: list[Node]) -> list[str]:
        """Which replicas are not equal, or not complete in their files."""
        topic = self.writer.topic
        found = [f"{topic}: {node} has staged records" for node in nodes if has_staged_records(node, topic)]
        for partition in range(len(self.checked)):
            start = self.checked[partition].start
            try:
                logs = [log_bytes(node, self.writer.topic, partition, start) for node in nodes]
            except FileNotFoundError as error:
                found.append(f"{self.writer.topic}-{partition}: a replica is deleting {error.filename}")
                continue
            if len(set(logs)) > 1:
                sizes = ", ".join(f"{node} {len(log)}" for node, log in zip(nodes, logs))
                found.append(f"{self.writer.topic}-{partition}: {sizes}")
        return found

    def logs(self, node: Node) -> list[bytes]:
        """By partition."""
        return [log_bytes(node, self.writer.topic, at, it.start) for at, it in enumerate(self.checked)]

    def trim(self, admin: AdminClient) -> None:
        """Has the records deleted that were checked."""
        ends = [TopicPartition(self.writer.topic, at, it.end) for at, it in enumerate(self.checked)]

        def is_deleted() -> bool:
            try:
                for result in admin.delete_records(ends).values():
                    result.result(60)
            except KafkaException as error:
                # librdkafka does not retry DeleteRecords when its metadata names a broker that is not the leader.
                if error.args[0].code() not in (KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.LEADER_NOT_AVAILABLE):
                    raise
                admin.list_topics(self.writer.topic, timeout=10)
                return False
            return True

        wait("the leaders have deleted the checked records", is_deleted)
        for checked in self.checked:
            checked.start, checked.size, checked.digest = checked.end, 0, hashlib.sha256().digest()

    def check(self, logs: list[bytes]) -> list[str]:
        """Holds what is new in the logs against what clients were told. All replicas are equal, and nothing writes."""
        wrong: list[str] = []
        for partition, (checked, data) in enumerate(zip(self.checked, logs)):
            where = f"{self.writer.topic}-{partition}"
            if hashlib.sha256(data[: checked.size]).digest() != checked.digest:
                wrong.append(f"{where}: what all replicas had, up to offset {checked.end}, has changed")
                continue
            new = list(entries(data[checked.size :]))
            wrong += self.check_new(where, partition, checked, new)
            checked.size, checked.digest = len(data), hashlib.sha256(data).digest()
            if new:
                checked.end, checked.epoch, checked.run = new[-1].offset + 1, new[-1].epoch, new[-1].run
            self.records += len(new)
        return wrong

    def check_new(self, where: str, partition: int, checked: Checked, new: list[Entry]) -> list[str]:
        wrong = []
        for expected, entry in enumerate(new, checked.end):
            if entry.offset != expected:
                wrong.append(f"{where}: offset {entry.offset} stands where {expected} should")
                break
        numbers = [int(entry.value.split()[2]) for entry in new]
        told, name = self.writer.told[partition], self.writer.name
        first = checked.next.get(name, 0)
        if self.loses_nothing:
            run = checked.run
            for number, entry in zip(numbers, new):
                begins_anew = self.may_begin_anew and entry.run > run
                run = entry.run
                if number < first and begins_anew:
                    first = number
                if number != first:
                    kind = "a gap" if number > first else "a double"
                    wrong.append(f"{where}: {kind} at offset {entry.offset}: record {number} instead of {first}")
                    break
                first += 1
        present = {number: entry.offset for number, entry in zip(numbers, new)}
        self.doubled += len(numbers) - len(present)
        # Where this log has gone on under another leader since it was checked last.
        changes = [
            entry.offset
            for before, entry in zip([checked.epoch, *(it.epoch for it in new)], new)
            if entry.epoch != before
        ]
        for number in range(checked.next.get(name, 0), self.writer.sent[partition]):
            offset = told.get(number)
            if offset is None:
                continue
            if number not in present:
                self.lost += 1
                if self.loses_nothing:
                    wrong.append(f"{where}: record {number} was acknowledged at offset {offset} and is lost")
                elif new and offset <= new[-1].offset and not any(change <= offset for change in changes):
                    wrong.append(f"{where}: record {number}, offset {offset}, is lost though its leader went on")
            elif self.loses_nothing and offset >= 0 and offset != present[number]:
                at = present[number]
                wrong.append(f"{where}: record {number} was acknowledged at offset {offset} and lies at {at}")
        checked.next[name] = self.writer.sent[partition]
        seen = self.reader.seen[partition]
        for entry in new:
            read = seen.pop(entry.offset, None)
            if read != entry.value:
                wrong.append(f"{where}: offset {entry.offset} is {entry.value!r}, and a consumer has read {read!r}")
                break
        if seen:
            wrong.append(f"{where}: a consumer has read what is not there: {sorted(seen.items())[:3]}")
            seen.clear()
        return wrong[:5]

    def has_read_all(self, node: Node) -> bool:
        """Whether the reader has come to the end of the logs."""
        ends = []
        for checked, data in zip(self.checked, self.logs(node)):
            last = None
            for last in entries(data[checked.size :]):
                pass
            end = checked.end if last is None else last.offset + 1
            ends.append(end)
        return all(next >= end for next, end in zip(self.reader.next, ends))


def complain(wrong: list[str]) -> None:
    for line in wrong[:20]:
        say(f"    {line}")


# -- the checker's own proof


def made_up_log(values: list[str], epochs: list[int] | None = None, runs: list[int] | None = None) -> bytes:
    """A log with a batch for each value."""
    zeros = [0] * len(values)
    return b"".join(
        records.batch([records.record(value.encode())], (7, run, -1), 0, 0, base_offset=offset, leader_epoch=epoch)
        for offset, (value, epoch, run) in enumerate(zip(values, epochs or zeros, runs or zeros))
    )


def prove() -> None:
    """What the checker has to find in histories that are made up, and what it has to let pass."""

    def found(
        values: list[int],
        told: dict[int, int],
        read: list[int] | None = None,
        loses_nothing: bool = True,
        epochs: list[int] | None = None,
        runs: list[int] | None = None,
        before: int = 0,
    ) -> str:
        """What is said of a log with these records, the first of which were there when it was checked before."""
        names = [f"w 0 {it}" for it in values]
        writer, reader = Told("w", "t", [max([*told, -1]) + 1], [told]), Seen("r", [{}])
        history = History(writer, reader, loses_nothing, may_begin_anew=runs is not None)
        if before:
            writer.sent = [before]
            for offset in range(before):
                reader.take(0, offset, f"w 0 {offset}")
            assert not history.check([made_up_log([f"w 0 {it}" for it in range(before)])])
            writer.sent = [max(told) + 1]
        for offset, value in list(enumerate(values if read is None else read))[before:]:
            reader.take(0, offset, f"w 0 {value}")
        return "; ".join(history.check([made_up_log(names, epochs, runs)]) + history.faults())

    whole = {0: 0, 1: 1, 2: 2}
    cases = [
        ("", found([0, 1, 2], whole)),
        ("", found([0, 1, 2], whole, before=1)),
        ("record 2 was acknowledged at offset 2 and is lost", found([0, 1], whole)),
        ("a gap at offset 1", found([0, 2], whole)),
        ("a double at offset 2", found([0, 1, 1, 2], {0: 0, 1: 1, 2: 3})),
        ("a double at offset 2", found([0, 1, 0], {0: 0, 1: 1})),
        ("", found([0, 1, 1, 2], {0: 0, 1: 2, 2: 3}, runs=[0, 0, 1, 1])),
        ("record 1 was acknowledged at offset 1 and lies at 2", found([0, 1, 1], {0: 0, 1: 1}, runs=[0, 0, 1])),
        ("a double at offset 2", found([0, 1, 1, 2], {0: 0, 1: 2, 2: 3}, runs=[0, 0, 0, 0])),
        ("acknowledged at offset 2 and lies at 1", found([0, 1, 2], {0: 0, 1: 2, 2: 1})),
        ("a consumer has read 'w 0 7'", found([0, 1, 2], whole, read=[0, 7, 2])),
        ("a consumer has read what is not there", found([0, 1], {0: 0, 1: 1}, read=[0, 1, 2])),
        ("has changed", found([1, 1, 2], whole, before=1)),
        # With acks=1 a record may go with its leader, and may come twice.
        ("", found([0, 2], whole, loses_nothing=False, epochs=[0, 1])),
        ("", found([1, 2], whole, loses_nothing=False, epochs=[1, 1])),
        ("", found([0, 1, 1, 2], {0: 0, 1: 1, 2: 3}, loses_nothing=False)),
        ("is lost though its leader went on", found([0, 2], whole, loses_nothing=False)),
    ]
    for expected, said in cases:
        if (expected not in said) if expected else said:
            raise AssertionError(f"the checker says {said!r} where it should say {expected!r}")
    reader = Seen("r", [{}])
    reader.take(0, 0, "a")
    reader.take(0, 0, "b")
    reader.take(0, 2, "c")
    two, left_out = reader.errors
    assert "was 'a' and is 'b'" in two and "goes on at 2 behind 1" in left_out
