"""Applications on confluent-kafka: healthy ones, and one for each mistake that the doctor knows."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from threading import Event
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

from tests.harness import wait

Settings = dict[str, Any]
TIMEOUT_SECONDS = 60
# Joins a group, and exits without leaving it.
CRASHING_CONSUMER = """
import ast, os, sys, confluent_kafka
consumer = confluent_kafka.Consumer(ast.literal_eval(sys.argv[1]))
consumer.subscribe([sys.argv[2]])
while not consumer.assignment():
    consumer.poll(0.1)
os._exit(0)
"""


class Applications:
    """Each application runs on a thread until the context ends."""

    def __init__(self, bootstrap: str, pool: ThreadPoolExecutor):
        self.bootstrap, self.pool = bootstrap, pool
        self.stop = Event()
        self.running: list[Future[None]] = []

    def start(self, application: Callable[..., None], *arguments: Any, **keywords: Any) -> None:
        self.running.append(self.pool.submit(application, *arguments, **keywords))

    def check(self) -> None:
        """Raises the error of an application that has failed."""
        for future in self.running:
            if future.done():
                future.result()

    def settings(self, name: str, overrides: Settings | None) -> Settings:
        return {"bootstrap.servers": self.bootstrap, "client.id": name, "log_level": 0, **(overrides or {})}

    def producer(self, name: str, settings: Settings | None = None) -> Producer:
        return Producer(self.settings(name, settings))

    def consumer(self, group: str, settings: Settings | None = None) -> Consumer:
        return Consumer({"group.id": group, "auto.offset.reset": "earliest", **self.settings(group, settings)})

    def produce(self, topic: str, rate: int, key: str | None = None, settings: Settings | None = None) -> None:
        producer = self.producer(f"{topic}-producer", {"linger.ms": 50, **(settings or {})})
        began, sent = time.monotonic(), 0
        while not self.stop.wait(0.02):
            while sent < (time.monotonic() - began) * rate and len(producer) < 50_000:
                producer.produce(topic, b"x" * 100, key or str(sent))
                sent += 1
            producer.poll(0)
        producer.purge()

    def produce_once(self, topic: str, records: int, size: int, settings: Settings | None = None, age: int = 0) -> None:
        producer = self.producer(f"{topic}-producer", {"message.max.bytes": 10**7, **(settings or {})})
        for _ in range(records):
            producer.produce(topic, b"x" * size, timestamp=int((time.time() - age) * 1000))
        assert producer.flush(TIMEOUT_SECONDS) == 0

    def transact(self, name: str, topic: str, seconds: float) -> None:
        producer = self.producer(name, {"transactional.id": name, "transaction.timeout.ms": 600_000})
        producer.init_transactions(TIMEOUT_SECONDS)
        while not self.stop.is_set():
            producer.begin_transaction()
            producer.produce(topic, b"x", partition=0)
            producer.flush(TIMEOUT_SECONDS)
            self.stop.wait(seconds)
            producer.commit_transaction(TIMEOUT_SECONDS)

    def consume(self, group: str, topic: str, settings: Settings | None = None, batch: int = 10_000) -> None:
        """Reads up to `batch` records ten times a second."""
        with closing(self.consumer(group, settings)) as consumer:
            consumer.subscribe([topic])
            while not self.stop.wait(0.1):
                consumer.consume(batch, 0)

    def consume_one_record(self, group: str, topic: str) -> None:
        with closing(self.consumer(group)) as consumer:
            consumer.subscribe([topic])
            wait(f"{group} gets a record", lambda: consumer.poll(0.1) is not None, TIMEOUT_SECONDS)

    def poll_rarely(self, group: str, topic: str, settings: Settings) -> None:
        with closing(self.consumer(group, {"max.poll.interval.ms": 3000, **settings})) as consumer:
            consumer.subscribe([topic])
            while not self.stop.is_set():
                consumer.poll(0.1)
                if consumer.assignment():
                    self.stop.wait(4.5)

    def crash_twice(self, group: str, topic: str, settings: Settings) -> None:
        settings = self.settings(group, {"group.id": group, **settings})
        for _ in range(2):
            subprocess.run([sys.executable, "-c", CRASHING_CONSUMER, repr(settings), topic], check=True, timeout=120)

    def replay_from_disk(self, topic: str, directories: list[Path]) -> None:
        """Reads the topic again and again, and evicts it from the page cache each time."""
        self.produce_once(topic, 1, 200_000)
        with closing(self.consumer("replay", {"enable.auto.commit": False, "fetch.wait.max.ms": 50})) as consumer:
            for _ in range(30):
                for path in (path for directory in directories for path in directory.glob(f"{topic}-0/*.log")):
                    with path.open("rb") as segment:
                        os.fsync(segment.fileno())
                        os.posix_fadvise(segment.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                consumer.assign([TopicPartition(topic, 0, 0)])
                wait("the replayed record", lambda: consumer.poll(0.1) is not None, TIMEOUT_SECONDS)
                consumer.unassign()


@contextmanager
def applications(bootstrap: str) -> Iterator[Applications]:
    with ThreadPoolExecutor(64) as pool:
        started = Applications(bootstrap, pool)
        try:
            yield started
        finally:
            started.stop.set()
    started.check()
