"""Eight workers move money between accounts on six partitions while brokers and workers are killed and fenced.

A transfer is one transaction: a debit, a credit in another partition, and the worker's position as a group offset.
Transfers are a function of worker and position, so a read_committed auditor knows the only record that may come next
from each worker in each partition. Partitions get their markers at different times, so money whose other half the
auditor has not read yet is in transit. At the end none may be.
"""

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

from confluent_kafka import ElectionType, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from tests.harness import Cluster, Failed, expect_equal, say, wait
from .driver import ClientError, Driver
from .fixtures import KIND, TIMEOUT_SECONDS, committed_offset, consumer, crash, read, replace, start_cluster, txns

TOPIC, ACCOUNTS = "ledger", 6
# franz-go uses transaction version 2, librdkafka the older protocol.
WORKERS = ["franz-go", "librdkafka"] * 4
# Brokers, and the number of Apache Kafka's controllers.
TOPOLOGIES = {
    "one": ([KIND], 0),
    "three": (["millstream"] * 3, 0),
    "mixed": (["millstream", "millstream", "kafka"], 0),
    "migration": (["kafka"] * 3, 1),
}


def transfer(worker: int, position: int) -> dict[int, int]:
    """The amount by account. Each account is a partition."""
    draw = random.Random(position * len(WORKERS) + worker)
    (source, target), amount = draw.sample(range(ACCOUNTS), 2), draw.randint(1, 1000)
    return {source: -amount, target: amount}


def entries(worker: int, account: int) -> Iterator[tuple[int, int]]:
    """The positions and amounts of a worker's records for an account."""
    for position in itertools.count():
        if amount := transfer(worker, position).get(account):
            yield position, amount


class Worker:
    def __init__(self, number: int, cluster: Cluster, stop: threading.Event):
        self.number, self.cluster, self.stop = number, cluster, stop
        self.name, self.library = f"worker-{number}", WORKERS[number]
        self.position = 0
        self.attempts = 0
        # By position, the last attempt for which a commit was requested.
        self.commits: dict[int, int] = {}
        self.events: Counter[str] = Counter()

    def run(self) -> None:
        while True:
            with Driver(self.library, self.cluster) as client:
                try:
                    client(f"init p {self.name} 120000")
                    self.recover()
                    if self.stop.is_set():
                        return
                    while not self.stop.is_set() and self.attempt(client):
                        time.sleep(0.01)
                except ClientError as error:
                    self.events["client errors"] += 1
                    if "connection refused" not in str(error):
                        say(f"    {error}")
                    time.sleep(0.3)
                    if any(node.process is None for node in self.cluster.brokers) and self.stop.is_set():
                        raise

    def recover(self) -> None:
        """The committed offset tells whether a commit with an unknown outcome has happened."""
        position = committed_offset(self.cluster, self.name, TOPIC)
        if position == self.position + 1 and self.position in self.commits:
            self.position = position
        expect_equal(f"the offset of {self.name}", position, self.position)
        self.commits.pop(position, None)

    def attempt(self, client: Driver) -> bool:
        """Runs one transaction. False if the process is to be killed."""
        self.attempts += 1
        sends = [f"send p {TOPIC} {account} {self.number}:{self.position}:{self.attempts}:{amount}"
                 for account, amount in transfer(self.number, self.position).items()]
        steps = ["begin p", *sends, f"offsets p {self.name} {TOPIC} {self.position + 1}"]
        [outcome] = random.choices(["commits", "aborts", "killed", "fenced"], [85, 11, 2, 2])
        done = random.randint(2, len(steps))
        match outcome:
            case "commits":
                client(*steps)
                self.commits[self.position] = self.attempts
                client("commit p")
                self.position += 1
            case "aborts":
                client(*steps[:done], "abort p")
            case "killed":
                client(*steps[:done])
            case "fenced":
                client(*steps[:done], f"init successor {self.name} 120000")
                client.error_of(*steps[done:], "commit p")
        self.events[outcome] += 1
        return outcome in ("commits", "aborts")


class Auditor:
    def __init__(self, workers: list[Worker]):
        self.workers = workers
        self.expected = {key: entries(*key) for key in itertools.product(range(len(workers)), range(ACCOUNTS))}
        self.total = 0
        self.in_transit: dict[tuple[int, int, int], int] = {}
        self.transfers = 0

    def check(self, account: int, value: str) -> None:
        worker, position, attempt, amount = map(int, value.split(":"))
        expect_equal(f"the committed attempt of {value}", attempt, self.workers[worker].commits.get(position))
        expected = next(self.expected[worker, account])
        expect_equal(f"the next record of worker {worker} in account {account}", (position, amount), expected)
        self.total += amount
        if self.in_transit.pop((worker, position, attempt), None) is None:
            self.in_transit[worker, position, attempt] = amount
        else:
            self.transfers += 1
        expect_equal("the total", self.total, sum(self.in_transit.values()))

    def follow(self, cluster: Cluster, stop: threading.Event) -> None:
        with closing(consumer(cluster)) as reader:
            reader.assign([TopicPartition(TOPIC, account, 0) for account in range(ACCOUNTS)])
            while not stop.is_set():
                for message in reader.consume(1000, 0.1):
                    if message.error() is None:
                        self.check(message.partition(), message.value().decode())


def faults(cluster: Cluster, topology: str, kills: int) -> Iterator[None]:
    """Yields after each fault."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})

    def rebalance() -> None:
        if len(cluster.brokers) > 1:
            cluster.wait_until_whole()
            with suppress(KafkaException):
                admin.elect_leaders(ElectionType.PREFERRED).result(TIMEOUT_SECONDS)

    def kill(count: int) -> Iterator[None]:
        for _ in range(count):
            time.sleep(random.uniform(0, 0.3))
            crash(random.choice([node for node in cluster.brokers if node.kind == KIND]))
            rebalance()
            yield

    def migrate(kind: str) -> Iterator[None]:
        for node in migrating:
            replace(node, kind)
            rebalance()
            yield

    migrating = [node for node in cluster.brokers if node.kind != KIND]
    early_kills = kills if topology == "mixed" else 0
    yield from itertools.chain(kill(early_kills), migrate("millstream"), kill(kills - early_kills), migrate("kafka"))


def run(work: Path, topology: str, kills: int) -> None:
    stop_workers, stop_auditor = threading.Event(), threading.Event()
    with ThreadPoolExecutor(len(WORKERS) + 1) as pool, start_cluster(work, *TOPOLOGIES[topology]) as cluster:
        cluster.millstream("topics", "create", TOPIC, "--partitions", str(ACCOUNTS), "--config", "segment.ms=3000")
        workers = [Worker(number, cluster, stop_workers) for number in range(len(WORKERS))]
        auditor = Auditor(workers)
        working = [pool.submit(worker.run) for worker in workers]
        auditing = pool.submit(auditor.follow, cluster, stop_auditor)

        def until(what: str, condition: Callable[[], bool]) -> None:
            def holds() -> bool:
                result = condition()
                for future in (*working, auditing):
                    if future.done():
                        future.result()
                return result

            wait(what, holds, TIMEOUT_SECONDS)

        def await_progress() -> None:
            target = sum(worker.position for worker in workers) + 20
            until("the auditor reads new transfers", lambda: auditor.transfers >= target)

        try:
            until("every worker commits", lambda: all(worker.position for worker in workers))
            for _ in faults(cluster, topology, kills):
                await_progress()
            stop_workers.set()
            until("the workers stop", lambda: all(future.done() for future in working))
            transfers = sum(worker.position for worker in workers)
            until("the auditor reads all transfers", lambda: auditor.transfers >= transfers)
        except Failed as failure:
            # The workers' clients take a while to give up.
            say(f"stopping: {failure}")
            raise
        finally:
            stop_workers.set()
            stop_auditor.set()
        auditing.result()
        expect_equal("open transactions", txns(cluster, "describe", "--all-topics"), [])
        rereader = Auditor(workers)
        for account, values in enumerate(read(cluster, TOPIC, ACCOUNTS)):
            for value in values:
                rereader.check(account, value)
        for reader in auditor, rereader:
            expect_equal("transfers, total, in transit", (reader.transfers, reader.total, reader.in_transit),
                   (transfers, 0, {}))
        events = dict(sum((worker.events for worker in workers), Counter()))
        say(f"bank ({topology}): {transfers} transfers, each exactly once, through {kills} broker kills; {events}")
