"""Finds the intact copies of records by reading segments and objects batch by batch, also after damage.

It uses no index, checkpoint, snapshot or remote metadata.
"""

import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress

from crc32c import crc32c

from tests.harness import Node
from tests.harness.history import entries
from .scenario import TOPICS, Record
from .store import Store

HEADER_BYTES, MAGIC_POSITION, ATTRIBUTES_POSITION = 61, 16, 21
CONTROL = 0x20


def batches(data: bytes) -> Iterator[tuple[int, bytes]]:
    """The batches with a valid CRC, and their positions."""
    position = 0
    while (position := data.find(2, position + MAGIC_POSITION) - MAGIC_POSITION) >= 0:
        if len(data) - position < HEADER_BYTES:
            return
        length, _, _, crc = struct.unpack_from(">iibI", data, position + 8)
        batch = data[position : position + 12 + max(length, 0)]
        if len(batch) == 12 + length >= HEADER_BYTES and crc32c(batch[ATTRIBUTES_POSITION:]) == crc:
            yield position, batch
            position += len(batch)
        else:
            position += 1


def records(topic: str, data: bytes) -> Iterator[Record]:
    for _, batch in batches(data):
        if not batch[ATTRIBUTES_POSITION + 1] & CONTROL:
            yield from (Record(topic, it.offset, it.value) for it in entries(batch))


def on_disks(nodes: Iterable[Node]) -> set[Record]:
    found: set[Record] = set()
    for log_dir in (it for node in nodes for it in node.log_dirs):
        for topic in TOPICS:
            for path in log_dir.glob(f"{topic}-0/*.log"):
                # A running node deletes segments.
                with suppress(FileNotFoundError):
                    found.update(records(topic, path.read_bytes()))
    return found


def in_bucket(store: Store, topics: Iterable[str]) -> set[Record]:
    """The records of completely uploaded segments."""
    found: set[Record] = set()
    for topic in topics:
        for key in store.keys(f"{topic}-"):
            if key.endswith(".rsm-manifest"):
                found.update(records(topic, store.get(key.replace(".rsm-manifest", ".log")) or b""))
    return found
