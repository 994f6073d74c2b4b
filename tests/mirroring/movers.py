"""Applications that run against one cluster, stop, and continue against another."""

import itertools
import os
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from confluent_kafka import Producer

from tests.harness import CACHE, ROOT, Cluster, expect_equal, java, wait
from tests.transactions import bank
from tests.transactions.fixtures import TIMEOUT_SECONDS, read, txns

EVENTS, PARTITIONS = "events", 4
LIBRARIES = ["java", "librdkafka", "franz-go"]


class Events:
    """Numbered records from an idempotent producer, and where each was acknowledged."""

    def __init__(self):
        self.acknowledged: dict[tuple[int, int], int] = {}
        self.numbers = itertools.count()

    def produce(self, cluster: Cluster, count: int) -> None:
        producer = Producer(
            {
                "bootstrap.servers": cluster.bootstrap,
                "enable.idempotence": True,
                "compression.type": "zstd",
                "max.in.flight": 1,
                "reconnect.backoff.max.ms": 200,
                "log_level": 0,
            }
        )
        errors, before = [], len(self.acknowledged)

        def delivered(error, message) -> None:
            if error:
                errors.append(error)
            else:
                self.acknowledged[message.partition(), message.offset()] = int(message.value())

        for number in itertools.islice(self.numbers, count):
            producer.produce(EVENTS, str(number), partition=number % PARTITIONS, on_delivery=delivered)
        producer.flush(TIMEOUT_SECONDS)
        expect_equal("errors, and new offsets", (errors, len(self.acknowledged) - before), ([], count))


class Group:
    """The only member of a group, in the programs that tests/clients/python/groups.py describes."""

    def __init__(self, library: str):
        self.library = library
        self.handled: Counter[tuple[tuple[int, int], int]] = Counter()
        self.process: subprocess.Popen | None = None

    def start(self, cluster: Cluster) -> None:
        address = cluster.brokers[0].address
        command = {
            "java": java("Member", address),
            "librdkafka": [sys.executable, ROOT / "tests/clients/python/member_confluent.py"],
            "franz-go": [CACHE / "bin/member", "franz-go"],
        }[self.library]
        with (cluster.brokers[0].directory.parent / f"group-{self.library}.log").open("a") as log:
            self.process = subprocess.Popen(
                command,
                env={**os.environ, "BROKER": address},
                text=True,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        self.ended: list[str] = []
        threading.Thread(target=self.listen, args=[self.process], daemon=True).start()
        self.tell(
            f"start m group={self.library} topics={EVENTS} strategy=range session=45000 heartbeat=500 poll=300000"
        )

    def tell(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)

    def listen(self, process: subprocess.Popen) -> None:
        for line in process.stdout:
            _, event, *words = line.split()
            if event == "handled":
                for word in words:
                    _, partition, offset, value = word.split("/")
                    self.handled[(int(partition), int(offset)), int(value)] += 1
            elif event != "have":
                self.ended.append(" ".join([event, *words]))

    def await_events(self, events: Events) -> None:
        def has_all() -> bool:
            expect_equal(f"the end of {self.library}", self.ended, [])
            return len(self.handled) >= len(events.acknowledged)

        wait(f"{self.library} reads all events", has_all, TIMEOUT_SECONDS)
        expect_equal(
            f"what only {self.library} or the producer has", self.handled.keys() ^ events.acknowledged.items(), set()
        )

    def leave(self) -> None:
        self.tell("leave m")
        wait(f"{self.library} leaves", lambda: bool(self.ended), TIMEOUT_SECONDS)
        expect_equal(f"the end of {self.library}", self.ended, ["left"])
        self.kill()

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()


class Bank:
    """The exactly-once application of tests/transactions/bank.py. A worker checks its group's offset as it starts."""

    def __init__(self, cluster: Cluster, workers: int):
        cluster.eventually("topics", "create", bank.TOPIC, "--partitions", str(bank.ACCOUNTS))
        self.stopping = threading.Event()
        self.workers = [bank.Worker(number, cluster, self.stopping) for number in range(workers)]
        self.pool = ThreadPoolExecutor(workers)
        self.working: list[Future] = []

    def start(self, cluster: Cluster) -> None:
        self.stopping.clear()
        for worker in self.workers:
            worker.cluster = cluster
        self.working = [self.pool.submit(worker.run) for worker in self.workers]

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            result = condition()
            for future in filter(Future.done, self.working):
                future.result()
            return result

        wait(what, holds, TIMEOUT_SECONDS)

    def await_progress(self) -> None:
        targets = [(worker, worker.position + 5) for worker in self.workers]
        self.until("every worker commits", lambda: all(worker.position >= target for worker, target in targets))

    def stop(self) -> None:
        self.stopping.set()
        self.until("the workers stop", lambda: all(future.done() for future in self.working))

    def audit(self, cluster: Cluster) -> int:
        """Checks that the cluster shows each transfer exactly once, and returns their number."""
        wait("no transaction is open", lambda: not txns(cluster, "describe", "--all-topics"), TIMEOUT_SECONDS)
        auditor, transfers = bank.Auditor(self.workers), sum(worker.position for worker in self.workers)
        for account, values in enumerate(read(cluster, bank.TOPIC, bank.ACCOUNTS)):
            for value in values:
                auditor.check(account, value)
        expect_equal(
            "transfers, total, in transit", (auditor.transfers, auditor.total, auditor.in_transit), (transfers, 0, {})
        )
        return transfers
