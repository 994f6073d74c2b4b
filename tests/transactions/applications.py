"""Applications copy a stream of numbers to the topic `output` exactly once, while they and the broker are killed."""

import json
import signal
import subprocess
import urllib.request
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from confluent_kafka import Producer, TopicPartition

from tests.harness import CACHE, Cluster, expect_equal, free_ports, java, say, wait
from .fixtures import KIND, TIMEOUT_SECONDS, consumer, java_program, read, replace, start_cluster, txns

PARTITIONS = 2


class Application:
    """Java's consumer and producer in a read-process-write loop."""

    def __init__(self, work: Path, cluster: Cluster):
        self.work, self.cluster = work, cluster
        # Native libraries are unpacked there, and a killed JVM does not delete them.
        self.options = (f"-Djava.io.tmpdir={work}",)
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 0})

    def command(self) -> list[str]:
        return java_program("Relay", self.cluster.bootstrap)

    def is_configured(self) -> bool:
        return True

    def feed(self, number: int) -> None:
        self.producer.produce("input", str(number), partition=number % PARTITIONS)
        self.producer.poll(0)

    def finish(self, test: Run) -> int:
        """Waits for the results of all numbers so far, and returns their count."""
        count = test.fed
        # Connect commits only when more records arrive.
        test.until("the last output", lambda: test.seen.issuperset(range(count)))
        return count


class Streams(Application):
    protocol = "classic"

    def command(self) -> list[str]:
        arguments = self.cluster.bootstrap, str(self.work / "state"), self.protocol
        return java_program("StreamsJob", *arguments, options=self.options)

    def finish(self, test: Run) -> int:
        def has_counts() -> bool:
            updates = (value.split("=") for values in read(self.cluster, "counts", PARTITIONS) for value in values)
            return {word: int(total) for word, total in updates} == Counter("".join(map(str, range(test.fed))))

        wait("the last joined records", lambda: test.poll() == test.fed, TIMEOUT_SECONDS)
        wait("exact word counts", has_counts, TIMEOUT_SECONDS, 0.5)
        return test.fed


class StreamsGroup(Streams):
    """Two threads in a streams group (KIP-1071). In the end, the running group moves to Apache Kafka and back."""

    protocol = "streams"

    def members(self) -> tuple[int, list[tuple[str, dict]]]:
        """The group's epoch and its members' tasks, once it is stable."""
        described = {}

        def is_stable() -> bool:
            done = self.cluster.run("groups", "members", "streams", "--json")
            described.update(json.loads(done.stdout)["groups"][0] if done.returncode == 0 else {})
            return described.get("state") == "Stable" and len(described["members"]) == 2

        wait("a stable group of two members", is_stable, TIMEOUT_SECONDS)
        return described["epoch"], sorted((it["member"], it["active_tasks"]) for it in described["members"])

    def finish(self, test: Run) -> int:
        node = self.cluster.brokers[0]
        # The members must outlast the start of a JVM.
        self.cluster.millstream("configs", "alter", "group", "streams", "--set", "streams.session.timeout.ms=60000")
        before = self.members()
        for kind in "kafka", "millstream":
            replace(node, kind)
            test.catch_up(f"after the move to {kind}")
            expect_equal(f"the epoch and the members on {kind}", self.members(), before)
        return super().finish(test)


class Flink(Application):
    naming = "INCREMENTING"

    def command(self) -> list[str]:
        directory = self.work / "checkpoints"
        complete = sorted(directory.glob("*/chk-*/_metadata"), key=lambda path: int(path.parent.name[len("chk-"):]))
        arguments = [self.cluster.bootstrap, self.naming, directory, *complete[-1:]]
        return java_program("FlinkJob", *map(str, arguments), jars="flink", options=self.options)


class PoolingFlink(Flink):
    """Finds the transactions to abort with DescribeProducers and ListTransactions."""

    naming = "POOLING"


class Connect(Application):
    """A file source with exactly.once.source.support=enabled."""

    def __init__(self, work: Path, cluster: Cluster):
        super().__init__(work, cluster)
        self.url = f"http://127.0.0.1:{free_ports(1)[0]}"
        self.source = work / "numbers"
        self.source.touch()

    def command(self) -> list[str]:
        properties = {
            "bootstrap.servers": self.cluster.bootstrap,
            "group.id": "connect",
            "listeners": self.url,
            "exactly.once.source.support": "enabled",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "plugin.discovery": "service_load",
            "session.timeout.ms": 10_000,
            "scheduled.rebalance.max.delay.ms": 0,
            "offset.storage.partitions": 2,
        }
        for store in "config", "offset", "status":
            properties |= {f"{store}.storage.topic": f"connect-{store}", f"{store}.storage.replication.factor": 1}
        path = self.work / "connect.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
        return java("org.apache.kafka.connect.cli.ConnectDistributed", str(path), jars=CACHE / "connect")

    def is_configured(self) -> bool:
        config = {
            "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
            "file": str(self.source),
            "topic": "output",
            "exactly.once.support": "required",
            "transaction.boundary": "interval",
            "transaction.boundary.interval.ms": "1500",
        }
        request = urllib.request.Request(f"{self.url}/connectors/numbers/config", json.dumps(config).encode(),
                                         {"Content-Type": "application/json"}, method="PUT")
        try:
            urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS).close()
        except OSError:
            return False
        return True

    def feed(self, number: int) -> None:
        with self.source.open("a") as source:
            source.write(f"{number}\n")


APPLICATIONS = {
    "relay": Application, "streams": Streams, "streams-group": StreamsGroup, "connect": Connect, "flink": Flink,
    "flink-pooling": PoolingFlink,
}


class Run:
    def __init__(self, application: Application):
        self.application, self.cluster = application, application.cluster
        self.fed = 0
        self.seen: set[int] = set()
        self.reader = consumer(self.cluster)
        self.reader.assign([TopicPartition("output", partition, 0) for partition in range(PARTITIONS)])
        self.start()

    def start(self) -> None:
        with (self.application.work / "application.log").open("a") as log:
            self.process = subprocess.Popen(self.application.command(), stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def close(self) -> None:
        self.kill()
        self.reader.close()

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        """Keeps feeding numbers and reading the output."""

        def step() -> bool:
            expect_equal("the application's exit status", self.process.poll(), None)
            self.application.feed(self.fed)
            self.fed += 1
            self.poll()
            return condition()

        wait(what, step, TIMEOUT_SECONDS, 0)

    def poll(self) -> int:
        for message in self.reader.consume(1000, 0.05):
            if message.error() is None:
                number = int(message.value())
                expect_equal(f"a duplicate of {number}", number in self.seen, False)
                self.seen.add(number)
        return len(self.seen)

    def catch_up(self, when: str) -> None:
        target = self.fed + 20
        self.until(f"output {when}", lambda: len(self.seen) >= target)

    def pause_in_transaction(self) -> bool:
        """Suspends the application if it has uncommitted output."""
        self.process.send_signal(signal.SIGSTOP)
        if any(row["state"] == "Ongoing" for row in txns(self.cluster, "describe", "--topic", "output")):
            return True
        self.process.send_signal(signal.SIGCONT)
        return False


def run(work: Path, name: str) -> None:
    # A killed member of a consumer group or a streams group keeps its partitions for the broker's session timeout.
    sessions = {f"group_{kind}_{name}_timeout_ms": "10000"
                for kind in ("consumer", "streams") for name in ("min_session", "session")}
    with start_cluster(work, [KIND], **sessions) as cluster:
        for topic in "input", "output", "counts":
            cluster.millstream("topics", "create", topic, "--partitions", str(PARTITIONS))
        application = APPLICATIONS[name](work, cluster)
        with closing(Run(application)) as test:
            test.until("the application is configured", application.is_configured)
            test.catch_up("after the start")

            test.until("an open transaction", test.pause_in_transaction)
            test.kill()
            test.start()
            test.catch_up("after the application's crash")

            test.until("an open transaction", test.pause_in_transaction)
            cluster.brokers[0].kill()
            test.process.send_signal(signal.SIGCONT)
            cluster.brokers[0].start()
            test.catch_up("after the broker's crash")

            count = application.finish(test)
        committed, written = (sum(read(cluster, "output", PARTITIONS, isolation), [])
                              for isolation in ("read_committed", "read_uncommitted"))
        numbers = sorted(number for number in map(int, committed) if number < count)
        expect_equal("the committed output", numbers, list(range(count)))
        say(f"{name}: {count} records, each exactly once; {len(written) - len(committed)} uncommitted ones are hidden")
