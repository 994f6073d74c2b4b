"""Three combined nodes and their store: starting, ending and watching them, and choosing the leader."""

import json
import re
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, PartitionMetadata

from tests.harness import MILLSTREAM, Cluster, Failed, Node, say, wait
from tests.harness.workloads import PATIENCE_SECONDS, REQUEST_SECONDS
from .load import eager_settings
from .scenario import GROUP_SETTINGS, NODE_SETTINGS, SHARE_GROUP, SMALL_SEGMENTS, SOLE, TOPICS
from .store import Store

MAINTENANCE = "millstream.maintenance.brokers"


class Ended(Failed):
    """A node has ended by itself."""

    def __init__(self, node: Node):
        self.node, self.message = node, "\n".join(node.log.splitlines()[-3:])
        super().__init__(f"{node} has ended:\n{self.message}")


class Deployment:
    def __init__(self, directory: Path):
        self.directory, self.store = directory, Store(directory / "store")
        self.cluster = Cluster(directory, 0, ["millstream"] * 3, voters=3, **NODE_SETTINGS, **self.store.properties)
        self.nodes = self.cluster.brokers
        for node in self.nodes:
            node.properties["log.dirs"] = f"{node.directory}/a,{node.directory}/b"
        self.admin = AdminClient(eager_settings(self.cluster))

    def set_up(self) -> None:
        self.store.start()
        self.start(*self.nodes)
        self.await_health()
        for topic, settings in TOPICS.items():
            flags = [f"--config={name}={value}" for name, value in (SMALL_SEGMENTS | settings).items()]
            replicas = ["-r", "1", "--config=min.insync.replicas=1"] if topic == SOLE else ["-r", "3"]
            self.command("topics", "create", topic, "--if-not-exists", "-p", "1", *replicas, *flags)
        self.configure("group", SHARE_GROUP, GROUP_SETTINGS)

    def close(self) -> None:
        for node in self.nodes:
            node.kill()
        self.store.kill()

    def others(self, node: Node) -> list[Node]:
        return [it for it in self.nodes if it is not node]

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            node.start(wait_for_port=False)

    def end(self, node: Node, is_killed: bool) -> None:
        self.check_processes()
        say(f"  node {node.number} is {'killed' if is_killed else 'stopped'}")
        node.kill() if is_killed else node.stop(PATIENCE_SECONDS)

    def check_processes(self) -> None:
        for node in self.nodes:
            if node.process is not None and node.process.poll() is not None:
                raise Ended(node)

    def check_logs(self) -> None:
        for node in self.nodes:
            if panic := re.search(r".*panicked.*\n.*", node.log):
                raise Failed(f"{node} has panicked: {panic[0]}")

    def await_none(self, what: str, problem: Callable[[], object]) -> None:
        """Waits until there is no problem, while all nodes keep running."""
        last: object = None

        def is_over() -> bool:
            nonlocal last
            self.check_processes()
            return not (last := problem())

        try:
            wait(what, is_over, PATIENCE_SECONDS, 0.1)
        except Ended:
            raise
        except Failed as error:
            raise Failed(f"{error}: {last}") from None

    def run(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        """Runs a command that is given no cluster."""
        return subprocess.run([MILLSTREAM, *arguments], capture_output=True, text=True, timeout=300)

    def failure(self, *arguments: str | Path) -> str | None:
        done = self.run(*arguments)
        return None if done.returncode == 0 else f"status {done.returncode}: {done.stdout}{done.stderr}"

    def offline_command(self, *arguments: str | Path) -> None:
        if failure := self.failure(*arguments):
            raise Failed(f"{' '.join(map(str, arguments))}: {failure}")

    def command(self, *arguments: str) -> None:
        """Repeats a command until the cluster accepts it."""
        self.await_none(" ".join(arguments), lambda: self.failure(*arguments, "-b", self.cluster.bootstrap))

    def configure(self, kind: str, name: str, settings: dict[str, str]) -> None:
        self.command("configs", "alter", kind, name, *(f"--set={key}={value}" for key, value in settings.items()))

    def await_health(self) -> None:
        self.command("cluster", "health", "--wait", "2s")

        def missing_voters() -> str | None:
            done = self.run("cluster", "quorum", "--json", "-b", self.cluster.bootstrap)
            is_whole = done.returncode == 0 and len(json.loads(done.stdout)["voters"]) == len(self.nodes)
            return None if is_whole else done.stdout + done.stderr

        self.await_none("every node is a voter", missing_voters)

    def partitions(self) -> dict[str, PartitionMetadata]:
        """By the name of their directories."""
        found: dict[str, PartitionMetadata] = {}

        def unanswered() -> bool:
            with suppress(KafkaException):
                for name, topic in self.admin.list_topics(timeout=REQUEST_SECONDS).topics.items():
                    found.update({f"{name}-{index}": it for index, it in topic.partitions.items()})
            return not found

        self.await_none("a broker lists the topics", unanswered)
        return found

    def leader(self, topic: str) -> Node:
        """Any node, if the topic has no leader."""
        number = self.partitions()[f"{topic}-0"].leader
        return next((it for it in self.nodes if it.number == number), self.nodes[0])

    def lead(self, node: Node) -> None:
        """Makes the node the leader of all its replicas, until `release_leaders`."""
        self.configure("broker", "default", {MAINTENANCE: ",".join(str(it.number) for it in self.others(node))})

        def followed() -> list[str]:
            partitions = self.partitions().items()
            return [name for name, it in partitions if node.number in it.replicas and it.leader != node.number]

        self.await_none(f"{node} leads", followed)

    def release_leaders(self) -> None:
        self.command("configs", "alter", "broker", "default", "--delete", MAINTENANCE)
