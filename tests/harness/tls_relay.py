"""A relay on loopback that knows where TLS records end, and splits or damages them. It has no keys."""

import itertools
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

HOST = "127.0.0.1"
HEADER_BYTES = 5
ALERT, APPLICATION_DATA = 21, 23
# TLS 1.3 hides the type of a record, but not its length: the header, the message, the inner type and the tag.
ALERT_BYTES, KEY_UPDATE_BYTES = (HEADER_BYTES + message + 1 + 16 for message in (2, 5))
JAVA_PADDING_BYTES = 16
# In the header, behind it, in the body, and in the tag.
SPLITS = 1, 3, 5, 7, 1001, -15, -1
# Without a pause, the receiver would find both parts of a record in one read.
SPLIT_SECONDS = 0.0005

# Takes a client's record and the one before it, and returns what the broker gets instead.
Damage = Callable[[bytes, bytes], bytes]


def records(source: socket.socket) -> Iterator[bytes]:
    """The complete records up to the end of the connection."""
    with suppress(OSError), source.makefile("rb") as stream:
        while len(header := stream.read(HEADER_BYTES)) == HEADER_BYTES:
            length = int.from_bytes(header[3:])
            if len(body := stream.read(length)) == length:
                yield header + body


def is_alert(record: bytes) -> bool:
    return record[0] == ALERT or (record[0], len(record)) == (APPLICATION_DATA, ALERT_BYTES)


def is_key_update(record: bytes) -> bool:
    """Application data of the same size is rare, and is mistaken for one."""
    return record[0] == APPLICATION_DATA and len(record) - KEY_UPDATE_BYTES in (0, JAVA_PADDING_BYTES)


def shut_down(link: socket.socket, how: int = socket.SHUT_RDWR) -> None:
    with suppress(OSError):
        link.shutdown(how)


class Direction:
    """What one side of a connection has sent."""

    def __init__(self, sink: socket.socket):
        self.sink, self.splits = sink, itertools.cycle(SPLITS)
        self.bytes = self.key_updates = 0

    def forward(self, record: bytes, is_split: bool) -> None:
        self.bytes += len(record)
        self.key_updates += is_key_update(record)
        with suppress(OSError):
            if is_split:
                at = next(self.splits)
                self.sink.sendall(record[:at])
                time.sleep(SPLIT_SECONDS)
                record = record[at:]
            self.sink.sendall(record)


class Connection:
    """Once it is damaged, its client learns nothing more until `close`, and so cannot retry."""

    def __init__(self, relay: Relay, client: socket.socket):
        self.relay, self.client = relay, client
        self.broker = socket.create_connection((HOST, relay.target))
        self.from_client, self.from_broker = Direction(self.broker), Direction(client)
        self.version: str | None = None
        # What the client has sent since the broker's last response.
        self.request_bytes = 0
        self.is_damaged = self.has_broker_closed = False
        self.after_damage: list[bytes] = []
        for link in client, self.broker:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for carry in self.carry_requests, self.carry_responses:
            threading.Thread(target=carry, daemon=True).start()

    def carry_requests(self) -> None:
        previous = b""
        for record in records(self.client):
            self.request_bytes += len(record)
            sent = record
            if self.relay.damage and self.request_bytes >= self.relay.damage_at:
                damage, self.relay.damage, self.is_damaged = self.relay.damage, None, True
                sent = damage(record, previous)
            self.from_client.forward(sent, self.relay.is_splitting)
            if len(sent) < len(record):
                shut_down(self.broker, socket.SHUT_WR)
            previous = record
        # The broker must close a damaged connection by itself.
        if not self.is_damaged:
            shut_down(self.broker, socket.SHUT_WR)

    def carry_responses(self) -> None:
        for record in records(self.broker):
            if not is_key_update(record):
                self.request_bytes = 0
            if self.version is None:
                # In a ServerHello the cipher suite follows the session id, and only those of TLS 1.3 begin with 0x13.
                self.version = "TLSv1.3" if len(record) > 44 and record[44 + record[43]] == 0x13 else "TLSv1.2"
            if self.is_damaged:
                self.after_damage.append(record)
            else:
                self.from_broker.forward(record, self.relay.is_splitting)
        self.has_broker_closed = True
        if not self.is_damaged:
            shut_down(self.client)

    def close(self) -> None:
        for link in self.client, self.broker:
            shut_down(link)
            link.close()


class Relay:
    """Forwards connections to the port `target`."""

    def __init__(self, target: int):
        self.target, self.listener = target, socket.create_server((HOST, 0))
        self.address = f"{HOST}:{self.listener.getsockname()[1]}"
        self.connections: list[Connection] = []
        self.is_splitting = False
        self.damage: Damage | None = None
        self.damage_at = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                self.connections.append(Connection(self, self.listener.accept()[0]))

    def damage_once(self, damage: Damage, request_bytes: int) -> None:
        """Damages the next record with which a request reaches that size. If less than the record is left, the
        broker's input ends there."""
        self.damage_at, self.damage = request_bytes, damage

    def close(self) -> None:
        shut_down(self.listener)
        self.listener.close()
        for connection in self.connections:
            connection.close()
