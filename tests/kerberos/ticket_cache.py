"""Edits a ticket cache file of version 4, so that MIT's library makes tokens that an acceptor must refuse."""

import io
import struct
import time
from pathlib import Path

# The version, the header's length, and the tag and length of its only field: the client's offset from the KDC's clock.
HEADER = struct.pack(">HHHH", 0x0504, 12, 1, 8)


def read(cache: Path) -> io.BytesIO:
    """Returns the file, positioned at the clock offset."""
    stream = io.BytesIO(cache.read_bytes())
    assert stream.read(len(HEADER)) == HEADER
    return stream


def shift_clock(cache: Path, seconds: int) -> None:
    """Makes the timestamps of this cache's authenticators wrong by so much."""
    stream = read(cache)
    stream.write(struct.pack(">ii", seconds, 0))
    cache.write_bytes(stream.getvalue())


def hide_expiry(cache: Path) -> None:
    """Makes the client use expired tickets. The end time inside a ticket is encrypted, and stays."""
    stream = read(cache)

    def count() -> int:
        return int.from_bytes(stream.read(4))

    def skip_strings(number: int, tag_bytes: int = 0) -> None:
        for _ in range(number):
            stream.read(tag_bytes)
            stream.read(count())

    def skip_principal() -> None:
        stream.read(4)  # name type
        skip_strings(count() + 1)  # realm and components

    stream.read(8)
    skip_principal()
    while stream.tell() < len(stream.getvalue()):
        skip_principal()  # client
        skip_principal()  # server
        skip_strings(1, 2)  # session key
        stream.read(8)  # authentication and start time
        stream.write(struct.pack(">I", int(time.time()) + 3600))
        stream.read(9)  # renewal time and flags
        skip_strings(count(), 2)  # addresses
        skip_strings(count(), 2)  # authorization data
        skip_strings(2)  # tickets
    cache.write_bytes(stream.getvalue())
