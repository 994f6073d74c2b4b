"""The wire client: framing, and hand-built requests in versions without tagged fields.

It needs no Kafka client or jar, and a test knows each byte that it sends. protocol.py adds all other requests.
"""

import socket
import struct
from collections.abc import Mapping, Sequence

from .checks import Failed

PRODUCE, FETCH, METADATA, API_VERSIONS, CREATE_TOPICS, INCREMENTAL_ALTER_CONFIGS = 0, 1, 3, 18, 19, 44


class Wire:
    """One connection to a broker."""

    def __init__(self, port: int, timeout: float | None = 30, host: str = "127.0.0.1"):
        self.socket = socket.create_connection((host, port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.correlation = 0

    def close(self) -> None:
        self.socket.close()

    def ask(self, api: int, version: int, body: bytes) -> memoryview:
        self.send(frame(api, version, self.correlation, body))
        return self.answer()

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def receive(self) -> memoryview:
        """The next response, with its header."""
        return self.read(int.from_bytes(self.read(4)))

    def answer(self) -> memoryview:
        """The next response, after its correlation id."""
        response = self.receive()
        if (correlation := int.from_bytes(response[:4])) != self.correlation:
            raise Failed(f"the response to request {self.correlation} has the correlation id {correlation}")
        self.correlation += 1
        return response[4:]

    def read(self, count: int) -> memoryview:
        data = rest = memoryview(bytearray(count))
        while rest:
            if not (received := self.socket.recv_into(rest)):
                raise ConnectionError("the broker closed the connection")
            rest = rest[received:]
        return data

    def bytes_received(self) -> int:
        """The kernel's count: tcpi_bytes_received of linux/tcp.h."""
        return struct.unpack_from("=Q", self.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 136), 128)[0]

    def create_topic(self, name: str, partitions: int, configs: Sequence[tuple[str, str]] = (),
                     replicas: Sequence[Sequence[int]] = (), replication_factor: int = 1,
                     timeout_ms: int = 30_000) -> None:
        """`replicas` has the brokers of each partition, and replaces the replication factor."""
        counts = (-1, -1, partitions) if replicas else (partitions, replication_factor, 0)
        body = struct.pack(">i", 1) + string(name) + struct.pack(">ihi", *counts)
        for partition, brokers in enumerate(replicas):
            body += struct.pack(f">ii{len(brokers)}i", partition, len(brokers), *brokers)
        body += struct.pack(">i", len(configs)) + b"".join(string(key) + string(value) for key, value in configs)
        response = self.ask(CREATE_TOPICS, 2, body + struct.pack(">i?", timeout_ms, False))
        # The error follows the throttle time, the count of topics and the name.
        if error := struct.unpack_from(">h", response, 8 + len(string(name)))[0]:
            raise Failed(f"creating topic {name}: error {error}")

    def produce(self, topic: str, batches: Mapping[int, bytes], acks: int = 1) -> dict[int, int]:
        """Produces a batch to each partition, and returns their base offsets."""
        return produced(topic, self.ask(PRODUCE, 7, produce_body(topic, batches, acks)))

    def fetch(self, topic: str, offsets: Mapping[int, int], bytes_max: int,
              wait_ms: int = 500) -> dict[int, memoryview]:
        """Fetches at most `bytes_max` of each partition."""
        return fetched(topic, self.ask(FETCH, 4, fetch_body(topic, offsets, bytes_max, wait_ms)))


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def header(api: int, version: int, correlation: int, client: str) -> bytes:
    return struct.pack(">hhi", api, version, correlation) + string(client)


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def frame(api: int, version: int, correlation: int, body: bytes, client: str = "proof") -> bytes:
    return sized(header(api, version, correlation, client) + body)


def produce_body(topic: str, batches: Mapping[int, bytes], acks: int = 1) -> bytes:
    """For versions 3 to 8."""
    body = [struct.pack(">hhii", -1, acks, 30_000, 1), string(topic), struct.pack(">i", len(batches))]
    for partition, batch in batches.items():
        body += [struct.pack(">ii", partition, len(batch)), batch]
    return b"".join(body)


def produced(topic: str, response: memoryview) -> dict[int, int]:
    """The base offset of each partition in a response of version 7."""
    base_offsets = {}
    for partition, error, base_offset in struct.iter_unpack(">ihq16x", response[8 + len(string(topic)) : -4]):
        if error:
            raise Failed(f"producing to {topic}-{partition}: error {error}")
        base_offsets[partition] = base_offset
    return base_offsets


def fetch_body(topic: str, offsets: Mapping[int, int], bytes_max: int, wait_ms: int = 500) -> bytes:
    """For version 4."""
    body = struct.pack(">iiiibi", -1, wait_ms, 1, 2**31 - 1, 0, 1) + string(topic) + struct.pack(">i", len(offsets))
    return body + b"".join(struct.pack(">iqi", partition, offset, bytes_max) for partition, offset in offsets.items())


def fetched(topic: str, response: memoryview) -> dict[int, memoryview]:
    """The records of each partition in a response of version 4."""
    records, rest = {}, response[12 + len(string(topic)) :]
    while rest:
        partition, error, aborted = struct.unpack_from(">ih16xi", rest)
        if error:
            raise Failed(f"fetching {topic}-{partition}: error {error}")
        start = 30 + 16 * max(aborted, 0)
        end = start + max(struct.unpack_from(">i", rest, start - 4)[0], 0)
        records[partition], rest = rest[start:end], rest[end:]
    return records
