"""Reads a partition from its leader with read_committed, by Fetch requests of its own.

A consumer may meet corruption before the broker does, and librdkafka 2.16 aborts its process on some of it.
"""

import socket
import struct
from io import BytesIO
from typing import Any

from tests.harness import Node
from tests.harness.history import varint
from tests.harness.workloads import REQUEST_SECONDS
from . import copies
from .scenario import Record

FETCH, FETCH_VERSION, READ_COMMITTED = 1, 5, 1
OFFSET_OUT_OF_RANGE = 1
WAIT_MS, BYTES_MAX = 300, 1 << 20
TRANSACTIONAL, ABORT = 0x10, 0


def unpack(layout: str, source: BytesIO) -> tuple[Any, ...]:
    return struct.unpack(layout, source.read(struct.calcsize(layout)))


def is_abort(marker: bytes) -> bool:
    _, position = varint(marker, copies.HEADER_BYTES)
    position += 1
    # The timestamp delta, the offset delta and the key's length precede the key: a version, and a type.
    for _ in range(3):
        _, position = varint(marker, position)
    return struct.unpack_from(">hh", marker, position)[1] == ABORT


def fetch(leader: Node, topic: str, offset: int) -> BytesIO:
    """The response, from the partition's error code on."""
    request = struct.pack(">hhih", FETCH, FETCH_VERSION, 0, 0)
    request += struct.pack(">iiiib", -1, WAIT_MS, 1, BYTES_MAX, READ_COMMITTED)
    request += struct.pack(f">ih{len(topic)}siiqqi", 1, len(topic), topic.encode(), 1, 0, offset, -1, BYTES_MAX)
    with socket.create_connection((leader.host, leader.port), REQUEST_SECONDS) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        with connection.makefile("rb") as stream:
            size = int.from_bytes(stream.read(4))
            if len(body := stream.read(size)) < max(size, 1):
                raise ConnectionError("the broker has closed the connection")
    response = BytesIO(body)
    unpack(f">iiih{len(topic)}sii", response)
    return response


class Reader:
    """Reads from `position` to `end`, and on to the last stable offset."""

    def __init__(self, topic: str, position: int, end: int):
        self.topic, self.position, self.end = topic, position, end
        self.served: list[Record] = []
        self.is_done = False

    def step(self, leader: Node) -> str | None:
        """Fetches once. Returns what has kept it from advancing."""
        try:
            response = fetch(leader, self.topic, self.position)
        except OSError as error:
            return str(error)
        error_code, _, last_stable, log_start, count = unpack(">hqqqi", response)
        if error_code == OFFSET_OUT_OF_RANGE:
            # A consumer would reset its position, and so skip records.
            self.position = max(log_start, self.position + 1)
            self.is_done = self.position >= self.end
            return None
        if error_code:
            return f"error code {error_code}"
        aborted = [unpack(">qq", response) for _ in range(count)]
        before = self.position
        data = response.read(max(unpack(">i", response)[0], 0))
        self.consume(data, aborted)
        self.is_done = self.position >= max(self.end, last_stable)
        if self.is_done or self.position > before:
            return None
        return "a corrupt batch" if data else f"no records, and the last stable offset is {last_stable}"

    def consume(self, data: bytes, aborted: list[tuple[Any, ...]]) -> None:
        """Takes the batches before the first corrupt one. `aborted` has producer ids and first offsets."""
        expected = 0
        for position, batch in copies.batches(data):
            if position != expected:
                return
            expected += len(batch)
            base, attributes, last_delta, producer = struct.unpack_from(">q13xhi16xq", batch)
            begun = [it for it in aborted if it[0] == producer and it[1] <= base + last_delta]
            if attributes & copies.CONTROL and is_abort(batch):
                aborted = [it for it in aborted if it not in begun]
            elif not (begun and attributes & TRANSACTIONAL):
                self.served += [it for it in copies.records(self.topic, batch) if it.offset >= self.position]
            self.position = max(self.position, base + last_delta + 1)
