"""A librdkafka producer that knows which records were acknowledged, and how long it had to wait."""

import time
from typing import Any

from confluent_kafka import KafkaError, KafkaException

from tests.harness.history import Writer

RECORDS_PER_SECOND = 50
SETTINGS = {
    "message.max.bytes": 16 << 20,
    # A batch is at most a tenth of the smallest segment, unless one record is larger.
    "batch.size": 100_000,
    "socket.timeout.ms": 60_000,
    "topic.metadata.refresh.interval.ms": 1000,
    "topic.metadata.propagation.max.ms": 60_000,
    "metadata.max.age.ms": 900_000,
    "statistics.interval.ms": 0,
}


def label_of(value: str) -> str:
    """A record's value without its padding."""
    return value.partition(".")[0]


class TimedProducer(Writer):
    """Sends steadily between `begin` and `pause`, and in bursts. It retries without a limit."""

    def __init__(self, name: str, bootstrap: str, topic: str, partitions: int, acks: str):
        self.value_bytes = 0
        # Further arguments of `Producer.produce`.
        self.fields: dict[str, Any] = {}
        # By partition: since when it has records without an acknowledgement, and has received none.
        self.waiting_since: dict[int, float] = {}
        self.longest_wait = 0.0
        settings = SETTINGS | {"acks": acks, "enable.idempotence": acks == "all"}
        super().__init__(name, bootstrap, topic, partitions, RECORDS_PER_SECOND, **settings)

    def label(self, partition: int, number: int) -> str:
        return super().record(partition, number)["value"]

    def record(self, partition: int, number: int) -> dict[str, Any]:
        label = self.label(partition, number)
        return {"key": label, "value": label.ljust(self.value_bytes, "."), **self.fields}

    def write(self) -> None:
        try:
            super().write()
        except (KafkaException, SystemError) as error:
            # `poll` raises the client's fatal errors.
            self.errors.append(f"{self.name}: {error.__cause__ or error}")

    def send(self, partition: int) -> None:
        self.waiting_since.setdefault(partition, time.monotonic())
        super().send(partition)

    def tell(self, partition: int, number: int, error: KafkaError | None, message: Any) -> None:
        super().tell(partition, number, error, message)
        if error is None:
            now = time.monotonic()
            with self.sending:
                self.longest_wait = max(self.longest_wait, now - self.waiting_since.pop(partition, now))
                if number + 1 < self.sent[partition]:
                    self.waiting_since[partition] = now

    def burst(self, count: int, value_bytes: int = 0, **fields: Any) -> None:
        """Queues that many records for each partition."""
        with self.sending:
            self.value_bytes, self.fields = value_bytes, fields
            for _ in range(count):
                for partition in range(len(self.sent)):
                    self.send(partition)
            self.value_bytes, self.fields = 0, {}

    def catches_up(self, seconds: float) -> bool:
        """Waits until each partition has acknowledged the newest record of this moment, or a later one."""
        newest, deadline = [it - 1 for it in self.sent], time.monotonic() + seconds
        while self.thread.is_alive() and time.monotonic() < deadline:
            if all(max(told.copy(), default=-1) >= number for told, number in zip(self.told, newest, strict=True)):
                return True
            time.sleep(0.05)
        return False

    def stop(self) -> None:
        with self.sending:
            self.running.clear()

    def acknowledged(self) -> set[str]:
        return {self.label(partition, number) for partition, told in enumerate(self.told) for number in told.copy()}

    def close(self) -> None:
        self.is_over = True
        self.thread.join()
        self.producer.purge()
        # The callbacks refer to this object, so the client would otherwise run until a garbage collection.
        del self.producer
