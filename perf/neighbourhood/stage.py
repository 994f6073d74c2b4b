"""What every scene needs: the steady clients, a measurement, and threads for its neighbours."""

import math
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests.harness import Failed, wait
from .client import Listener
from .latency import Histogram, Window, sleep_until
from .server import Server
from .steady import Steady

STEADY_TOPIC = "steady"
# For a new topic and new clients to settle.
SETTLE_SECONDS = 1
# Neighbours stand for other machines, so they yield the CPU to the broker and the steady clients.
NEIGHBOUR_NICE = 10
RECORDS, LOGINS = "records", "logins"


@dataclass
class Measurement:
    """The latency of one kind of operation, and its failed requests."""

    histogram: Histogram
    failures: list[str] = field(default_factory=list)


class Stage:
    """One scene on one broker. The measurements survive a scene that fails its checks."""

    def __init__(self, server: Server, seconds: float, rate: float, scale: float) -> None:
        self.server, self.seconds, self.rate, self.scale = server, seconds, rate, scale
        self.window: Window | None = None
        self.measurements: dict[str, Measurement] = {}
        self.neighbour_cores = 0.0

    def scaled(self, size: int) -> int:
        return math.ceil(size * self.scale)

    @contextmanager
    def steady(self, listener: Listener, reconnects: bool = False, topic: str = STEADY_TOPIC,
               segment_bytes: int = 1 << 30) -> Iterator[None]:
        """Runs the steady clients. They are connected before the block begins."""
        with self.server.topic(topic, segment_bytes=segment_bytes):
            clients = Steady(listener, topic, self.rate, reconnects)
            with clients.running():
                wait("the steady clients run", clients.has_delivered)
                time.sleep(SETTLE_SECONDS)
                yield
                clients.finish(self.server.is_running)
            if self.window:
                self.measurements[RECORDS] = Measurement(clients.end_to_end(self.window), clients.failures())
                if reconnects:
                    self.measurements[LOGINS] = Measurement(clients.logins(self.window))

    def measure(self, seconds_max: float = math.inf) -> Window:
        """Waits while the records that count are due."""
        began, cpu_seconds = time.monotonic(), time.process_time()
        self.window = Window(began, began + min(self.seconds, seconds_max))
        sleep_until(self.window.end)
        self.neighbour_cores = (time.process_time() - cpu_seconds) / self.window.seconds
        return self.window


class Crowd:
    """Neighbours that each run `act` in a thread, with their index. The end of the block waits for them."""

    def __init__(self) -> None:
        self.is_over = threading.Event()
        self.errors: list[Exception] = []

    @contextmanager
    def running(self, count: int, act: Callable[[int], None], nice: int = NEIGHBOUR_NICE) -> Iterator[None]:
        def run(index: int) -> None:
            # On Linux, this affects only the calling thread.
            os.nice(nice)
            try:
                act(index)
            except Exception as error:
                self.errors.append(error)

        threads = [threading.Thread(target=run, args=(index,), daemon=True) for index in range(count)]
        try:
            for thread in threads:
                thread.start()
            yield
        finally:
            self.is_over.set()
        for thread in threads:
            thread.join()

    def ticks(self, period: float, phase: float = 0) -> Iterator[float]:
        """Yields at due times until the end, the first after `phase` periods. Late ones are caught up with."""
        due = time.monotonic() + phase * period
        while not self.is_over.wait(max(0.0, due - time.monotonic())):
            yield due
            due += period

    def check(self) -> None:
        if self.errors:
            raise Failed(f"{len(self.errors)} neighbours have failed, the first with {self.errors[0]!r}")
