#!/usr/bin/env python3
"""Sends Apache Kafka and Millstream the same random transactional requests, valid or not, at each transaction.version.

Their answers, the states of their coordinators and partitions, and their transaction logs, as kafka-dump-log decodes
them, must be equal.
The one request that is left out is a producer's own epoch bump during a transaction (see src/control/txn/mod.rs).

It needs `tests/clients/setup.sh java`. MILLSTREAM and CACHE are those of nodes.py.
"""

import argparse
import random
import re
import socket
import struct
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from nodes import Cluster, Failed, Node, say, tool, wait

RETRIABLE = {14, 15, 16, 51}
SETTINGS = {
    "offsets_topic_replication_factor": "1",
    "transaction_state_log_replication_factor": "1",
    "transaction_state_log_min_isr": "1",
    "transaction_state_log_num_partitions": "1",
    "millstream_metrics_listener": "",
}
STEPS_PER_ID = 25

Answer = tuple[int | str, ...]


def text(value: str) -> bytes:
    return bytes([len(value) + 1]) + value.encode()


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def batch(producer: bytes, sequence: int) -> bytes:
    """A transactional batch of one record without key and value."""
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqq", 0x10, 0, now, now) + producer + struct.pack(">ii", sequence, 1) + b"\x0c\0\0\0\1\1\0"
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


class Client:
    """Speaks the flexible versions of the transactional APIs, about topic `t`."""

    def __init__(self, node: Node):
        self.stream = socket.create_connection((node.host, node.port), timeout=60).makefile("rwb")

    def call(self, key: int, version: int, body: bytes) -> bytes:
        """The response after its header and throttle time."""
        frame = struct.pack(">hhihx", key, version, 0, -1) + body + b"\0"
        self.stream.write(struct.pack(">i", len(frame)) + frame)
        self.stream.flush()
        return self.stream.read(int.from_bytes(self.stream.read(4)))[9:]

    def find(self, key_type: int) -> Answer:
        return struct.unpack_from(">h", self.call(10, 3, text("any") + bytes([key_type])))

    def set_level(self, level: int) -> None:
        feature = text("transaction.version")
        self.call(57, 2, struct.pack(">ib", 30000, 2) + feature + struct.pack(">hbxx", level, 2))
        finalized = feature + struct.pack(">hh", level + 1, level + 1)
        wait("the level is applied", lambda: finalized not in self.call(18, 4, text("test") + text("1")))

    def describe(self, name: str) -> tuple[str, int, int, int]:
        """State, producer id, epoch and the size of the list of partitions."""
        body = self.call(65, 0, b"\2" + text(name))[4 + len(name):]
        state, rest = body[1:body[0]].decode(), body[body[0]:]
        return state, *struct.unpack_from(">12xqh", rest), len(rest)

    def stable_offset(self, group: str) -> Answer:
        body = self.call(9, 7, text(group) + b"\2" + text("t") + struct.pack(">bixb", 2, 0, 1))
        return int.from_bytes(body[-3:-1]), body[:-3].hex()

    def producer_state(self, producer_id: int) -> tuple[int, ...]:
        """The epoch, last sequence and transaction's first offset that partition 0 has for a producer."""
        body = self.call(61, 0, b"\2" + text("t") + struct.pack(">bix", 2, 0))
        # The entries end three tag bytes before the end, after a header of less than one entry's size.
        entries = struct.iter_unpack(">qii12xqx", body[(len(body) - 3) % 37:-3])
        return next((entry[1:] for entry in entries if entry[0] == producer_id), ())

    def produce(self, name: str, producer: bytes, number: int, sequence: int) -> Answer:
        """Writes to partition 0. Returns the error code and the offset."""
        version, records = 12 if number % 2 else 10 + number // 2 % 2, batch(producer, sequence)
        partitions = struct.pack(">bib", 2, 0, len(records) + 1) + records + b"\0"
        body = text(name) + struct.pack(">hib", -1, 30000, 2) + text("t") + partitions + b"\0"
        return struct.unpack_from(">4xhq", self.call(0, version, body))

    def act(self, action: str, name: str, producer: bytes, number: int) -> Answer:
        """The error code, and the epoch if the response has one."""
        head, version = text(name) + producer, 4 + number % 2
        topics = b"\2" + text("t") + struct.pack(">bix", 2, number % 3)
        if action in ("init", "bump"):
            expected = producer if action == "bump" else struct.pack(">qh", -1, -1)
            body = self.call(22, version - 1, text(name) + struct.pack(">i", 900000) + expected)
            return struct.unpack_from(">h8xh", body)
        if action == "add":
            return struct.unpack(">hxxx", self.call(24, 3, head + topics)[-5:])
        if action in ("verify", "add implicitly"):
            body = self.call(24, version, b"\2" + head + bytes([action == "verify"]) + topics + b"\0")
            return struct.unpack(">hxxxx", body[-6:])
        if action == "add offsets":
            return struct.unpack_from(">h", self.call(25, 4, head + text(name)))
        if action == "commit offset":
            offsets = b"\2" + text("t") + struct.pack(">biqixxx", 2, 0, number, -1)
            body = text(name) + head + struct.pack(">ibx", -1, 1) + offsets
            return struct.unpack(">hxxx", self.call(28, 5 if version == 5 else 3 + number // 2 % 2, body)[-5:])
        body = self.call(26, version, head + bytes([action == "commit"]))
        return struct.unpack_from(">h8xh" if version == 5 else ">h", body)


def retry(request: Callable[..., Answer], *arguments: object) -> Answer:
    answers = []

    def is_final() -> bool:
        answers.append(request(*arguments))
        return answers[-1][0] not in RETRIABLE and not str(answers[-1][0]).startswith("Prepare")

    wait(f"a final answer to {request.__name__}{arguments}", is_final, pause=0.002)
    return answers[-1]


def exercise(client: Client, name: str, level: int) -> list[str]:
    draw = random.Random(name)
    actions = ["init", "bump", "add", "add", "verify", "add offsets", *["commit offset", "commit", "abort"] * 2]
    actions += ["produce"] * 5
    actions += ["add implicitly"] if level == 2 else []
    state, producer_id, epoch, written, lines = "", 0, 0, (), []
    for step in range(STEPS_PER_ID):
        action = "init" if step == 1 else draw.choice(actions)
        if action == "bump" and state == "Ongoing":
            continue
        number = draw.randrange(1000) * (1 if level == 2 else 2)
        wrong_id, sent_epoch = draw.random() < 0.05, max(0, epoch + draw.choice([0, 0, 0, 0, 0, -1, -1, -2, 1]))
        producer = struct.pack(">qh", producer_id + wrong_id * 10**9, sent_epoch)
        if action == "produce":
            expected = written[1] + 1 if written[:1] == (sent_epoch,) else 0
            sequence = max(0, expected + draw.choice([0, 0, 0, 0, -1, 1]))
            answer = retry(client.produce, name, producer, number, sequence)
            # Kafka remembers the sequence of a batch that it has not written, and then rejects valid ones above it.
            if sent_epoch > epoch or sequence < expected:
                actions = [action for action in actions if action != "produce"]
            action = f"produce {sequence=}"
        else:
            answer = retry(client.act, action, name, producer, number)
        state, producer_id, epoch, size = retry(client.describe, name)
        offset = retry(client.stable_offset, name)
        written = client.producer_state(producer_id)
        lines.append(f"{name}: {action} {number} {sent_epoch=} {wrong_id=}: {answer}, "
                     f"{state} {epoch} {size} {offset} {written}")
    return lines


def transaction_log(node: Node) -> list[str]:
    """The records without producer ids and times. Kafka orders partitions by hash, so only their size counts."""
    segment = node.log_dirs[0] / "__transaction_state-0" / f"{0:020}.log"
    dump = tool("org.apache.kafka.tools.DumpLogSegments", "--transaction-log-decoder", "--files", str(segment))
    records = re.findall(r"keySize.*", dump)
    if not records or not all("transactionStatus" in record for record in records):
        raise Failed(f"kafka-dump-log cannot decode the log of {node}:\n{dump[:2000]}")
    return [re.sub(r'(roducerId":|TimestampMs":)\d+|(Partitions":)\[.*\]', r"\1\2", record) for record in records]


def transcript(kind: str, ids: int) -> list[str]:
    with tempfile.TemporaryDirectory() as work, Cluster(Path(work), 0, [kind], **SETTINGS) as cluster:
        cluster.start()
        cluster.millstream("topics", "create", "t", "--partitions", "2")
        client, lines = Client(cluster.brokers[0]), []
        for key_type in (0, 1):
            retry(client.find, key_type)
        for level in (2, 1, 0):
            client.set_level(level)
            for number in range(ids):
                lines += exercise(client, f"level-{level}-{number}", level)
        return lines + transaction_log(cluster.brokers[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ids", type=int, default=40, help="transactional ids at each level")
    ids = parser.parse_args().ids
    ours, theirs = transcript("millstream", ids), transcript("kafka", ids)
    for at, (our, their) in enumerate(zip(ours, theirs, strict=True)):
        if our != their:
            raise Failed("\n".join(["", *ours[max(0, at - 5):at], f"Millstream: {our}", f"Kafka:      {their}"]))
    say(f"{len(ours)} answers and records are equal")


if __name__ == "__main__":
    main()
