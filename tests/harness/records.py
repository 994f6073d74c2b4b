"""Builds and splits record batches of magic 2."""

import gzip
import random
import struct
import time
from collections.abc import Iterator, Sequence

HEADER_BYTES = 61
# Attributes of a batch.
GZIP, TRANSACTIONAL = 0x01, 0x10
# The producer id, its epoch and the base sequence.
NO_PRODUCER = -1, -1, -1


def unsigned_varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + unsigned_varint(value >> 7)


def varint(value: int) -> bytes:
    return unsigned_varint(value << 1 ^ value >> 63)


def crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    crc, table = 0xFFFFFFFF, CRC_TABLE
    for byte in data:
        crc = crc >> 8 ^ table[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF


def record(value: bytes | None, offset_delta: int = 0, key: bytes | None = None) -> bytes:
    """A record with the batch's timestamp and no headers."""
    fields = (varint(-1) if it is None else varint(len(it)) + it for it in (key, value))
    body = b"".join([b"\0\0", varint(offset_delta), *fields, b"\0"])
    return varint(len(body)) + body


def batch(records: Sequence[bytes], producer: tuple[int, int, int] = NO_PRODUCER, attributes: int = 0,
          timestamp_ms: int | None = None, base_offset: int = 0, leader_epoch: int = -1) -> bytes:
    """The header is right for that many records, whatever their offset deltas are."""
    timestamp_ms = int(time.time() * 1000) if timestamp_ms is None else timestamp_ms
    checked = struct.pack(">hiqqqhii", attributes, len(records) - 1, *[timestamp_ms] * 2, *producer, len(records))
    checked += gzip.compress(b"".join(records)) if attributes & GZIP else b"".join(records)
    return struct.pack(">qiibI", base_offset, 9 + len(checked), leader_epoch, 2, crc32c(checked)) + checked


def batch_of(size: int, seed: int = 0, key: bytes | None = None) -> bytes:
    """A batch of exactly `size` bytes, with one record of random bytes."""
    for length in range(size - HEADER_BYTES - len(key or b""), -1, -1)[:24]:
        if HEADER_BYTES + len(record(bytes(length), key=key)) == size:
            return batch([record(random.Random(seed).randbytes(length), key=key)])
    raise ValueError(f"no batch has {size} bytes")


def split_batches(data: memoryview) -> Iterator[tuple[int, memoryview]]:
    """Each complete batch of a fetch response, with its base offset."""
    while len(data) >= 12 and len(data) >= (size := 12 + int.from_bytes(data[8:12])):
        yield int.from_bytes(data[:8]), data[:size]
        data = data[size:]
