"""A client of prebuilt requests, which costs the machine that it shares with the broker little CPU time."""

import random
import ssl
import struct
from dataclasses import dataclass

from tests.harness import Failed, wire
from tests.harness.records import batch as record_batch, record, split_batches

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
OUT_OF_ORDER_SEQUENCE_NUMBER, SASL_AUTHENTICATION_FAILED = 45, 58
USER, PASSWORD = "app", "current"
# The default of request.timeout.ms.
TIMEOUT_SECONDS = 30
# What a failed request raises.
FAILURES = OSError, Failed


@dataclass(frozen=True)
class Listener:
    port: int
    has_login: bool = False
    tls: ssl.SSLContext | None = None

    def connect(self) -> Client:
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
        return struct.unpack_from(">h", self.ask(SASL_AUTHENTICATE, 1, wire.sized(token)))[0]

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
    value, producer = random.randbytes(value_bytes), (producer_id, min(producer_id, 0), sequence)
    return record_batch([record(value, delta) for delta in range(count)], producer)


def next_offset(records: memoryview, offset: int) -> int:
    """Where a consumer that has fetched these bytes from `offset` continues. The last batch may be incomplete."""
    for base_offset, fetched in split_batches(records):
        offset = base_offset + struct.unpack_from(">i", fetched, 23)[0] + 1
    return offset
