"""Relays on loopback that delay a TCP stream. Unlike delayed packets, they leave congestion control out of a figure."""

import asyncio
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial

HOST = "127.0.0.1"


async def carry(source: asyncio.StreamReader, sink: asyncio.StreamWriter, delay: float) -> None:
    """One direction of a connection."""
    in_flight: asyncio.Queue[tuple[float, bytes] | None] = asyncio.Queue()

    async def receive() -> None:
        with suppress(OSError):
            while data := await source.read(1 << 20):
                in_flight.put_nowait((time.monotonic() + delay, data))
        in_flight.put_nowait(None)

    async def deliver() -> None:
        with closing(sink), suppress(OSError):
            sink.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while chunk := await in_flight.get():
                due, data = chunk
                await asyncio.sleep(due - time.monotonic())
                sink.write(data)
                await sink.drain()

    await asyncio.gather(receive(), deliver())


async def relay(port: int, delay: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError, asyncio.CancelledError):
        far_reader, far_writer = await asyncio.open_connection(HOST, port)
        await asyncio.gather(carry(reader, far_writer, delay), carry(far_reader, writer, delay))


@contextmanager
def slow_links(targets: dict[int, int], round_trip_seconds: float) -> Iterator[None]:
    """Listens on each key of `targets`, and forwards its connections to the port that is its value."""
    listeners = {socket.create_server((HOST, port)): target for port, target in targets.items()}
    stopped = threading.Event()

    async def serve() -> None:
        servers = [await asyncio.start_server(partial(relay, target, round_trip_seconds / 2), sock=listener)
                   for listener, target in listeners.items()]
        await asyncio.to_thread(stopped.wait)
        for server in servers:
            server.close()

    with ThreadPoolExecutor(1) as pool:
        served = pool.submit(asyncio.run, serve())
        try:
            yield
        finally:
            stopped.set()
            served.result()
