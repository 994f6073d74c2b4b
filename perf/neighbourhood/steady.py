"""The steady producer and consumer. Each has a process, so that it never waits for another thread's interpreter lock.

Record n is due at a time that follows from the rate alone, and its latency counts from then. The producer has one
request in flight, and batches the records that have become due meanwhile. So a stall counts for every record that it
delays.
"""

import gc
import math
import multiprocessing
import signal
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import cache
from multiprocessing.connection import Connection

from tests.harness import Failed
from .client import FAILURES, TIMEOUT_SECONDS, Client, Listener, batch, next_offset, produce_request
from .latency import Histogram, Span, Window, sleep_until

RECORD_BYTES = 1024
# The records of the prebuilt batches.
BATCH_RECORDS = [1 << power for power in range(9)]
# No multiple of a neighbour's period, so that logins arrive in every phase of it.
RECONNECT_SECONDS = 0.37
RETRY_BACKOFF_SECONDS = 0.1
FETCH_WAIT_MS, FETCH_BYTES = 500, 1 << 20
PROCESSES = multiprocessing.get_context("fork")


@cache
def steady_batch(count: int) -> bytes:
    return batch(count, RECORD_BYTES)


@dataclass
class History:
    """What one client has done."""

    # For each record that the producer has sent, its offset.
    offsets: list[int] = field(default_factory=list)
    # The consumer's position after each fetch, and the time of that.
    positions: list[tuple[int, float]] = field(default_factory=list)
    # When each connection was begun, and when it was ready.
    connections: list[Span] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)


class Steady:
    def __init__(self, listener: Listener, topic: str, rate: float, reconnects: bool) -> None:
        self.listener, self.topic, self.rate, self.reconnects = listener, topic, rate, reconnects
        self.requests = {count: produce_request(topic, steady_batch(count)) for count in BATCH_RECORDS}
        self.began = time.monotonic()
        # Shared with the clients: no record is due from `end` on, and the last one precedes `end_offset`.
        self.end, self.end_offset, self.give_up = (PROCESSES.RawValue("d", math.inf) for _ in range(3))
        self.position = PROCESSES.RawValue("q", 0)
        self.pipes: list[Connection] = []
        self.producer, self.consumer = History(), History()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Forks, so no other thread may be running."""
        with ExitStack() as stack:
            for client in self.produce, self.consume:
                receiver, sender = PROCESSES.Pipe(duplex=False)
                process = PROCESSES.Process(target=self.run_client, args=(client, sender))
                with sender:
                    process.start()
                stack.callback(process.join)
                stack.callback(process.kill)
                self.pipes.append(stack.enter_context(receiver))
            yield

    def has_delivered(self) -> bool:
        return self.position.value > 0

    def finish(self, is_served: Callable[[], bool]) -> None:
        """Waits for the records that are due by now, as long as the broker runs and no longer than a request may."""
        self.end.value = time.monotonic()
        self.give_up.value = self.end.value + TIMEOUT_SECONDS
        for pipe in self.pipes:
            while not pipe.poll(0.1):
                if not is_served():
                    self.give_up.value = 0
        try:
            self.producer, self.consumer = (pipe.recv() for pipe in self.pipes)
        except EOFError:
            raise Failed("a steady client has crashed") from None

    def failures(self) -> list[str]:
        """Of the whole run, since a neighbour's arrival and departure must not fail a request either."""
        missing = sum(done == math.inf for _, done in self.records())
        return self.producer.failures + self.consumer.failures + [f"{missing:,} records did not arrive"] * bool(missing)

    def end_to_end(self, window: Window) -> Histogram:
        return Histogram(window.due(self.records()))

    def logins(self, window: Window) -> Histogram:
        """Includes those that began earlier, since one login may take the whole window."""
        return Histogram(filter(window.overlap, self.producer.connections + self.consumer.connections))

    def due(self, record: int) -> float:
        return self.began + record / self.rate

    def records(self) -> Iterator[Span]:
        """When each record was due, and when the consumer had it."""
        offsets, positions, record = self.producer.offsets, self.consumer.positions, 0
        while self.due(record) < self.end.value:
            offset = offsets[record] if record < len(offsets) else math.inf
            fetch = bisect_right(positions, (offset, math.inf))
            yield self.due(record), positions[fetch][1] if fetch < len(positions) else math.inf
            record += 1

    def run_client(self, client: Callable[[History], None], result: Connection) -> None:
        # The parent ends it.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        gc.disable()
        history = History()
        client(history)
        result.send(history)

    def repeat(self, history: History, request: Callable[[Client], None], is_done: Callable[[], bool]) -> None:
        """Retries a failed request on a new connection."""
        while not is_done() and time.monotonic() < self.give_up.value:
            began, client = time.monotonic(), None
            try:
                client = self.listener.connect()
                history.connections.append((began, time.monotonic()))
                until = time.monotonic() + RECONNECT_SECONDS if self.reconnects else math.inf
                while not is_done() and time.monotonic() < min(until, self.give_up.value):
                    request(client)
            except FAILURES as error:
                history.failures.append(str(error))
                time.sleep(RETRY_BACKOFF_SECONDS)
            finally:
                if client:
                    client.close()

    def produce(self, history: History) -> None:
        offsets = history.offsets

        def request(client: Client) -> None:
            sleep_until(due := self.due(len(offsets)))
            waiting = 1 + max(0.0, time.monotonic() - due) * self.rate
            count = BATCH_RECORDS[bisect_right(BATCH_RECORDS, waiting) - 1]
            client.send(self.requests[count])
            base_offset = client.acknowledgement(self.topic)
            offsets.extend(range(base_offset, base_offset + count))

        self.repeat(history, request, lambda: self.due(len(offsets)) >= self.end.value)
        self.end_offset.value = offsets[-1] + 1 if offsets else 0

    def consume(self, history: History) -> None:
        position = self.position

        def request(client: Client) -> None:
            records = client.fetch(self.topic, {0: position.value}, FETCH_BYTES, FETCH_WAIT_MS)[0]
            position.value = next_offset(records, position.value)
            history.positions.append((position.value, time.monotonic()))

        self.repeat(history, request, lambda: position.value >= self.end_offset.value)
