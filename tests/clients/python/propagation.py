"""Waits until every broker has applied a change of a topic.

An admin response means that the controller has committed the change. Brokers apply it one by one, and a client library
may send each request to a different one, so this module asks each broker on a connection of its own.
"""

import io
import socket
import struct
import time
from typing import Any

METADATA_KEY, METADATA_VERSION = 3, 4
TIMEOUT_SECONDS = 30

Address = tuple[str, int]


def read(stream: io.BytesIO, layout: str) -> tuple[Any, ...]:
    return struct.unpack(f">{layout}", stream.read(struct.calcsize(f">{layout}")))


def read_string(stream: io.BytesIO) -> str:
    return stream.read(max(0, *read(stream, "h"))).decode()


def describe(broker: Address, topic: str) -> tuple[list[Address], int]:
    """The brokers and the topic's partition count, as this broker has them. Does not create the topic."""
    name = topic.encode()
    request = struct.pack(f">hhihih{len(name)}s?", METADATA_KEY, METADATA_VERSION, 0, 0, 1, len(name), name, False)
    with socket.create_connection(broker, TIMEOUT_SECONDS) as connection, connection.makefile("rb") as incoming:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = io.BytesIO(incoming.read(int.from_bytes(incoming.read(4))))
    _correlation_id, _throttle_ms, count = read(response, "iii")
    brokers = []
    for _ in range(count):
        read(response, "i")  # node id
        brokers.append((read_string(response), *read(response, "i")))
        read_string(response)  # rack
    read_string(response)  # cluster id
    read(response, "iih")  # controller id, topic count, error code
    read_string(response)  # name
    _is_internal, partitions = read(response, "?i")
    return brokers, partitions


def wait_for_partitions(bootstrap: str, topic: str, count: int) -> None:
    host, _, port = bootstrap.rpartition(":")
    deadline = time.monotonic() + TIMEOUT_SECONDS
    for broker in describe((host, int(port)), topic)[0]:
        while (found := describe(broker, topic)[1]) != count:
            if time.monotonic() > deadline:
                raise TimeoutError(f"the broker at {broker} has {found} partitions of {topic}, not {count}")
            time.sleep(0.02)
