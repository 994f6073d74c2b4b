"""A client of prebuilt requests, which costs the machine that it shares with the broker little CPU time."""

import random
import ssl
import struct
import time
from dataclasses import dataclass

import broker as wire
from nodes import Failed

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
OUT_OF_ORDER_SEQUENCE_NUMBER, SASL_AUTHENTICATION_FAILED = 45, 58
USER, PASSWORD = "app", "current"
# The default of request.timeout.ms.
TIMEOUT_SECONDS = 30
# What a failed request raises.
FAILURES = OSError, Failed, wire.Failed


@dataclass(frozen=True)
class Listener:
    port: int
    has_login: bool = False
    tls: ssl.SSLContext | None = None

    def connect(self) -> "Client":
        """A connection that is ready for requests."""
        client = Client(self)
        try:
            if self.has_login and (error := client.log_in(PASSWORD)):
                raise Failed(f"logging in: error {error}")
        except BaseException:
            client.close()
            raise
        return client


class Client(wire.Wire):
    """A connection that has yet to log in."""

    def __init__(self, listener: Listener) -> None:
        super().__init__(listener.port, TIMEOUT_SECONDS)
        if listener.tls:
            self.socket = listener.tls.wrap_socket(self.socket, server_hostname="127.0.0.1")

    def log_in(self, password: str) -> int:
        """Returns the error code."""
        self.ask(SASL_HANDSHAKE, 1, wire.string("PLAIN"))
        token = f"\0{USER}\0{password}".encode()
        return struct.unpack_from(">h", self.ask(SASL_AUTHENTICATE, 1, struct.pack(">i", len(token)) + token))[0]

    def acknowledgement(self, topic: str) -> int:
        """Reads the response to a `produce_request`, and returns the base offset."""
        self.correlation = 0
        (offset,) = wire.produced(topic, self.answer()).values()
        return offset

    def produce_pipelined(self, topic: str, batches: list[bytes]) -> None:
        """Sends a request for each batch before it reads any response."""
        self.send(b"".join(produce_request(topic, it) for it in batches))
        with self.socket.makefile("rb") as responses:
            for _ in batches:
                if not (response := responses.read(int.from_bytes(responses.read(4), "big"))):
                    raise ConnectionError("the broker closed the connection")
                wire.produced(topic, response[4:])

    def produce_error(self, topic: str, records: bytes) -> int:
        """Produces to partition 0, and returns the error code."""
        response = self.ask(wire.PRODUCE, 7, wire.produce_body(topic, {0: records}, acks=-1))
        return struct.unpack_from(">h", response, 4 + len(wire.string(topic)) + 8)[0]


def produce_request(topic: str, records: bytes, partition: int = 0) -> bytes:
    """A frame with acks=all. Its correlation id is 0, so that it can be sent again and again."""
    return wire.frame(wire.PRODUCE, 7, 0, wire.produce_body(topic, {partition: records}, acks=-1))


def batch(count: int, value_bytes: int, producer_id: int = -1, sequence: int = -1) -> bytes:
    """A batch of so many records with the same random value."""
    rest = wire.varint(-1) + wire.varint(value_bytes) + random.randbytes(value_bytes) + wire.varint(0)
    records = (b"\0\0" + wire.varint(delta) + rest for delta in range(count))
    now_ms, epoch = int(time.time() * 1000), min(producer_id, 0)
    checked = struct.pack(">hiqqqhii", 0, count - 1, now_ms, now_ms, producer_id, epoch, sequence, count)
    checked += b"".join(wire.varint(len(record)) + record for record in records)
    return struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, wire.crc32c(checked)) + checked


def next_offset(records: memoryview, offset: int) -> int:
    """Where a consumer that has fetched these bytes from `offset` continues. The last batch may be incomplete."""
    while len(records) >= 12 and len(records) >= (size := 12 + struct.unpack_from(">i", records, 8)[0]):
        base_offset, last_delta = struct.unpack_from(">q15xi", records)
        offset, records = base_offset + last_delta + 1, records[size:]
    return offset
