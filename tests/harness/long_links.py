"""Latency between two hosts of a `Network`. Packets are delayed in user space, so the kernel needs no netem."""

import fcntl
import os
import select
import struct
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager

from .network import Network, run

# From linux/if_tun.h.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2


def tunnel(space: str, host: str, peer: str) -> int:
    """Routes the packets for `peer` into the returned file, and takes its packets from there. The MTU is 1,500, and
    segmentation is offloaded as to a network card, so a read returns up to 64 KiB."""
    file, name = os.open("/dev/net/tun", os.O_RDWR), f"{space}-{peer.rpartition('.')[2]}"
    fcntl.ioctl(file, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
    fcntl.ioctl(file, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    run("ip", "link", "set", name, "netns", space)
    run("ip", "-n", space, "link", "set", name, "txqueuelen", "10000", "up")
    run("ip", "-n", space, "route", "add", peer, "dev", name, "src", host)
    return file


def delay(inlet: int, outlet: int, seconds: float, stop: threading.Event) -> None:
    """One direction of the link."""
    flying: deque[tuple[float, bytes]] = deque()
    while not stop.is_set():
        timeout = max(flying[0][0] - time.monotonic(), 0) if flying else 0.1
        if select.select([inlet], [], [], timeout)[0]:
            packet = os.read(inlet, 1 << 17)
            flying.append((time.monotonic() + seconds, packet))
        while flying and flying[0][0] <= time.monotonic():
            os.write(outlet, flying.popleft()[1])


@contextmanager
def long_link(network: Network, a: str, b: str, round_trip_seconds: float) -> Iterator[None]:
    """Delays the packets between two hosts. The suite still reaches both at once."""
    files, stop = [tunnel(network.spaces[a], a, b), tunnel(network.spaces[b], b, a)], threading.Event()
    one_way = round_trip_seconds / 2
    threads = [threading.Thread(target=delay, args=(*ends, one_way, stop)) for ends in (files, files[::-1])]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
        for file in files:
            os.close(file)
