"""The processes that run steps with the client libraries.

A driver reads steps as lines of JSON, and runs them concurrently. Each has an `id`, a `library`, the `brokers` and an
`op`. The response has the `id`, a `value`, and an `error`: 0, Kafka's error code, or a text.

    op              fields                                                      value
    create          topics partitions replicas settings                         the error of each topic
    grow            topics partitions                                           the same
    configure       topic settings, where null deletes one
    describe        topic names                                                 the value of each setting
    delete_records  topic partition offset
    offset          topic partition timestamp read_committed                    the result of ListOffsets
    open            producer topic codec guarantee
    begin, close    producer
    produce         producer topic records, all for one partition               their offsets
    end             producer commit
    read            topic partition starts until read_committed fetch_bytes     the records
    consume         topic group protocol until read_committed fetch_bytes       the records
    commit          topic partition group offset
    committed       topic partitions group                                      the offset of each partition

`until` has the last offset to wait for in each partition. `read` seeks to each of its `starts` in turn, and reads up to
there. `consume` joins a group, reads up to there, commits and leaves.
"""

import itertools
import json
import subprocess
import sys
import threading
from concurrent.futures import Future
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.harness import CACHE, Failed
from tests.transactions.fixtures import java_program

HERE = Path(__file__).resolve().parent
GO = [str(CACHE / "bin/programs")]
# The drivers give up after two minutes.
TIMEOUT_SECONDS = 300


@dataclass(frozen=True)
class Result:
    value: Any = None
    error: int | str = 0


CRASHED = Result(error="crashed")


class Driver:
    def __init__(self, command: list[str], log: Path):
        with log.open("a") as errors:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors,
                                            encoding="utf-8")
        self.ids, self.lock = itertools.count(), threading.Lock()
        self.pending: dict[int, Future[Result]] = {}
        self.has_ended = False
        self.receiver = threading.Thread(target=self.receive, daemon=True)
        self.receiver.start()

    def receive(self) -> None:
        for response in map(json.loads, self.process.stdout):
            self.pending.pop(response.pop("id")).set_result(Result(**response))
        with self.lock:
            self.has_ended = True
        for result in self.pending.values():
            result.set_result(CRASHED)

    def run(self, request: dict) -> Result:
        with self.lock, suppress(BrokenPipeError):
            if self.has_ended:
                return CRASHED
            number = next(self.ids)
            result = self.pending[number] = Future()
            print(json.dumps(request | {"id": number}), file=self.process.stdin, flush=True)
        try:
            return result.result(TIMEOUT_SECONDS)
        except TimeoutError:
            raise Failed(f"no response within {TIMEOUT_SECONDS} s") from None

    def close(self) -> None:
        self.process.kill()
        self.receiver.join()
        self.process.communicate()


class Drivers(ExitStack):
    """One driver for each language, which all clusters and programs share."""

    def __init__(self, work: Path):
        super().__init__()
        self.work = work
        go = self.start(GO, "go")
        self.drivers = {
            "java": self.start(java_program("Programs", sources=HERE / "java"), "java"),
            "librdkafka": self.start([sys.executable, str(HERE / "librdkafka.py")], "librdkafka"),
            **dict.fromkeys(["kafka-go", "franz-go", "sarama"], go),
        }

    def start(self, command: list[str], name: str) -> Driver:
        return self.enter_context(closing(Driver(command, self.work / f"{name}.log")))

    def run(self, library: str, brokers: list[str], request: dict) -> Result:
        request = request | {"library": library, "brokers": brokers}
        if request["op"] not in ("read", "consume"):
            return self.drivers[library].run(request)
        if library == "kafka-go":
            # Its Reader can panic in a goroutine of its own, which ends the process.
            with closing(Driver(GO, self.work / "kafka-go.log")) as driver:
                result = driver.run(request)
        else:
            result = self.drivers[library].run(request)
        # Only the order within a partition is defined.
        return Result(sorted(result.value or [], key=lambda it: it["partition"]), result.error)
