"""Starts brokers and controllers, Apache Kafka's or Millstream's, each as a process of its own.

    cluster = Cluster(work, controllers=3, brokers=["kafka", "millstream", "millstream"])
    cluster.start()
    cluster.brokers[1].kill()

Every process ends with its cluster. `Broker` is a single Millstream node with default settings.
"""

import errno
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import uuid
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from . import servers
from .checks import Failed, say, wait
from .paths import CACHE, MILLSTREAM, ROOT
from .ports import free_ports

JAVA_LOG = ROOT / "tests/clients/java/log4j2.xml"

# A JVM on a busy machine.
START_SECONDS = 180

# How a JVM is started that is there for its answers, and how Kafka's own scripts start a broker, for its speed.
QUICK = [f"@{ROOT}/tests/clients/java/quick.options"]
AS_SHIPPED = """-server -Xms1g -Xmx1g -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35
    -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -Djava.awt.headless=true""".split()

# Under the server profile, the nodes of a cluster are loaded in turn with this pause, and at most for so long.
SURGE_SECONDS = 4

KAFKA_PROTOCOLS = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT"


def java(main: str, *arguments: str, options: list[str] = QUICK, jars: Path = CACHE / "jars",
         classes: Path = CACHE / "classes") -> list[str]:
    """The command line of one of Kafka's programs, or of one of ours in `classes`."""
    archive = Path(f"{jars}.jsa")
    if QUICK[0] in options and archive.exists():
        options = [*options, f"-XX:SharedArchiveFile={archive}"]
    options = [*options, "-Xlog:disable", "-Xlog:all=error:stderr", f"-Dlog4j2.configurationFile={JAVA_LOG}"]
    # The jars come first, because their class archive is valid only for a class path that begins with them.
    return ["java", *options, "-cp", f"{jars}/*:{classes}", main, *arguments]


def tool(main: str, *arguments: str, seconds: float = 60, jars: Path = CACHE / "jars") -> str:
    """What one of Kafka's tools prints."""
    if servers.FILES and "--bootstrap-controller" in arguments:
        arguments = ("--command-config", str(servers.FILES / "client.properties"), *arguments)
    done = subprocess.run(java(main, *arguments, jars=jars), capture_output=True, text=True, timeout=seconds)
    if done.returncode != 0:
        raise Failed(f"{main} {' '.join(arguments)}: {done.stdout}{done.stderr}")
    return done.stdout


def wait_until_released(addresses: str) -> None:
    """Waits until nothing listens at any IPv4 `host:port` in the text. The kernel closes a broker's listeners some time
    after its process has ended."""

    def is_released(host: str, port: str) -> bool:
        with socket.socket() as tried:
            tried.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                tried.bind((host, int(port)))
            except OSError as error:
                if error.errno == errno.EADDRNOTAVAIL:
                    # An address of another network namespace cannot be bound from here.
                    tried.settimeout(1)
                    return tried.connect_ex((host, int(port))) != 0
                return error.errno != errno.EADDRINUSE
        return True

    found = re.findall(r"(\d+\.\d+\.\d+\.\d+):(\d+)", addresses)
    wait(f"the ports of {addresses} are released", lambda: all(is_released(*it) for it in found), pause=0.005)


def stop_together(nodes: list[Node], seconds: float = 60) -> None:
    """Sends SIGTERM to all before it waits for any."""
    for node in nodes:
        node.signal(signal.SIGTERM)
    for node in nodes:
        node.wait_for_exit(seconds)


def start_together(nodes: list[Node]) -> None:
    """Starts all before it waits for any: a voter may not listen until it has a quorum."""
    for node in nodes:
        node.start(wait_for_port=False)
    for node in nodes:
        wait(f"{node} listens", node.is_listening, START_SECONDS)


class Node:
    """A process with a directory, a configuration and a port; `before` runs it elsewhere (`ip netns exec ...`)."""

    def __init__(self, kind: str, number: int, directory: Path, address: tuple[str, int], properties: dict[str, str]):
        self.kind, self.number, self.directory = kind, number, directory
        self.host, self.port = address
        self.before: list[str] = []
        # Called in the child process before it executes the command.
        self.prepare: Callable[[], None] | None = None
        self.binary = MILLSTREAM
        self.java_options, self.jars = QUICK, CACHE / "jars"
        self.properties = {"node.id": str(number), "log.dirs": str(directory / "data"), **properties}
        self.process: subprocess.Popen[bytes] | None = None
        self.has_run = False
        # Each run has a memory limit, in a cgroup below this one.
        self.cgroup = servers.CGROUP if kind == "millstream" else None
        self.internal_address = f"{self.host}:{free_ports(1)[0]}" if servers.FILES else ""
        directory.mkdir(parents=True, exist_ok=True)

    def __str__(self) -> str:
        return f"{self.kind} {self.number}"

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    @property
    def metrics_address(self) -> str:
        return re.findall(r"metrics at https?://(\S+)/metrics", self.log)[-1]

    @property
    def settings(self) -> dict[str, str]:
        """The properties that it runs with, which the server profile may change."""
        if not servers.FILES or "process.roles" not in self.properties:
            return self.properties
        data = self.directory / "data"
        changed = servers.settings(servers.FILES, self.kind, self.properties, data, self.internal_address)
        return self.properties | changed

    @property
    def log_dirs(self) -> list[Path]:
        return [Path(it) for it in self.settings["log.dirs"].split(",")]

    def files(self, pattern: str) -> list[Path]:
        """The matches in all log directories."""
        return sorted(path for it in self.log_dirs for path in it.glob(pattern))

    def remove_log_dirs(self) -> None:
        for it in self.log_dirs:
            shutil.rmtree(it)

    @property
    def log(self) -> str:
        deadline = time.monotonic() + 10
        while self.is_writing_its_log() and time.monotonic() < deadline:
            time.sleep(0.001)
        return (self.directory / "log").read_text(errors="replace")

    def is_writing_its_log(self) -> bool:
        """Queueing a line wakes Millstream's second thread, which sleeps again once the queue is empty."""
        if self.process is None:
            return False
        threads = Path(f"/proc/{self.process.pid}/task")
        try:
            states = [(threads / it / "stat").read_text() for it in os.listdir(threads)[:2]]
        except OSError:
            return False
        return any(re.search(r"\(log\) [RD]", it) for it in states)

    def staging_log_dirs(self) -> list[Path]:
        """Those with a staging journal, whose segments may lack acknowledged records."""
        return [it for it in self.log_dirs if any(it.glob("millstream.staging.*"))]

    def command(self) -> list[str]:
        text = "".join(f"{name}={value}\n" for name, value in self.settings.items())
        path = self.directory / "server.properties"
        path.write_text(text)
        if self.kind == "millstream":
            return [str(self.binary), "serve", str(path)]
        return java("kafka.Kafka", str(path), options=self.java_options, jars=self.jars)

    def start(self, wait_for_port: bool = True) -> None:
        if self.has_run:
            for name in "listeners", "millstream.metrics.listener":
                wait_until_released(self.settings.get(name, ""))
        self.has_run = True
        command = (servers.limit_memory(self.cgroup) if self.cgroup else []) + self.before + self.command()
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            preexec_fn=self.prepare)
        if wait_for_port:
            wait(f"{self} listens", self.is_listening, START_SECONDS)

    def check_alive(self) -> None:
        if self.process is None or self.process.poll() is not None:
            raise Failed(f"{self} ended with status {self.process and self.process.returncode}:\n{self.log[-3000:]}")

    def is_listening(self) -> bool:
        self.check_alive()
        with socket.socket() as tried:
            tried.settimeout(1)
            return tried.connect_ex((self.host, self.port)) == 0

    def signal(self, number: int) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    def stop(self, seconds: float = 60) -> None:
        """Ends it in order."""
        self.signal(signal.SIGTERM)
        self.wait_for_exit(seconds)

    def wait_for_exit(self, seconds: float) -> None:
        assert self.process is not None
        status = self.process.wait(seconds)
        # A JVM that ends on SIGTERM says 143.
        if status not in (0, 143):
            raise Failed(f"{self} ended with status {status}:\n{self.log[-3000:]}")
        self.process = None

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None


class Broker(Node):
    """Runs during a `with` block, in a temporary directory and on a port that it chooses. Overrides are NAME=VALUE."""

    def __init__(self, overrides: Iterable[str] = (), before: Iterable[str] = (),
                 prepare: Callable[[], None] | None = None):
        self.work = tempfile.TemporaryDirectory(prefix="millstream-broker-", ignore_cleanup_errors=True)
        properties = {"listeners": "PLAINTEXT://127.0.0.1:0", "millstream.metrics.listener": ""}
        properties.update(it.split("=", 1) for it in overrides)
        super().__init__("millstream", 1, Path(self.work.name), ("127.0.0.1", 0), properties)
        self.before, self.prepare = list(before), prepare

    def command(self) -> list[str]:
        overrides = (word for name, value in self.properties.items() for word in ("--override", f"{name}={value}"))
        return [str(self.binary), "serve", *overrides]

    def is_listening(self) -> bool:
        """Reads the log, because a connection would count in the metrics and quotas under test."""
        self.check_alive()
        if "the broker is ready" in (log := self.log) and (listener := re.search(r"listening on \S+:(\d+)", log)):
            self.port = int(listener[1])
        return self.port != 0

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with self.work:
            if self.process is not None:
                with suppress(Failed, subprocess.TimeoutExpired):
                    self.stop(20)
            self.kill()


def processor_seconds(nodes: Iterable[Node]) -> float:
    """What these processes have used since they began."""
    # The clock of a process, as clock_getcpuclockid(3) makes it from the process's id.
    return sum(time.clock_gettime((~node.process.pid << 3) | 2) for node in nodes if node.process)


class Cluster:
    """A quorum of controllers of `controller_kind`, and brokers of either kind. Without controllers the first `voters`
    brokers are controllers, too. `hosts` has an address for each node, controllers first; without it all are on
    loopback."""

    def __init__(
        self,
        directory: Path,
        controllers: int,
        brokers: list[str],
        hosts: list[str] | None = None,
        voters: int = 1,
        controller_kind: str = "kafka",
        **properties: str,
    ):
        self.id = urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=").replace("-", "A")
        self.format_arguments: list[str] = []
        # What clients need in order to connect: the settings of librdkafka, and a file for the command lines.
        self.client_settings: dict[str, str] = {}
        self.command_config: Path | None = None
        count = controllers + len(brokers)
        hosts = hosts or ["127.0.0.1"] * count
        ports = free_ports(count + voters)
        addresses = list(zip(hosts, ports, strict=False))
        combined = [] if controllers else [f"{host}:{port}" for host, port in zip(hosts, ports[count:], strict=False)]
        common = {
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": KAFKA_PROTOCOLS,
            **{name.replace("_", "."): value for name, value in properties.items()},
        }
        if controllers:
            quorum = (f"{100 + at}@{host}:{port}" for at, (host, port) in enumerate(addresses[:controllers]))
            common["controller.quorum.voters"] = ",".join(quorum)
        elif voters > 1 or "kafka" in brokers:
            # Kafka's brokers find a controller without a voters record by this name only.
            common["controller.quorum.voters"] = ",".join(f"{1 + at}@{it}" for at, it in enumerate(combined))
        else:
            common["controller.quorum.bootstrap.servers"] = combined[0]
        self.controllers = [
            Node(controller_kind, 100 + at, directory / f"controller-{at}", address, {
                **common,
                "process.roles": "controller",
                "listeners": f"CONTROLLER://{address[0]}:{address[1]}",
            })
            for at, address in enumerate(addresses[:controllers])
        ]
        self.brokers = [
            self.broker(kind, 1 + at, directory / f"broker-{1 + at}", address, common)
            for at, (kind, address) in enumerate(zip(brokers, addresses[controllers:], strict=False))
        ]
        for node, address in zip(self.brokers, combined, strict=False):
            node.properties["process.roles"] = "broker,controller"
            node.properties["listeners"] += f",CONTROLLER://{address}"
        self.voters = self.controllers or self.brokers[:voters]
        self.has_ended = threading.Event()
        # A suite holds this to keep the server profile's load away.
        self.surges = threading.Lock()
        if servers.FILES:
            threading.Thread(target=self.surge_in_turns, daemon=True).start()

    def surge_in_turns(self) -> None:
        """Changes the number of active shards until the cluster ends. A node may be down or cut off at any time."""
        while not self.has_ended.wait(SURGE_SECONDS):
            if running := [it for it in self.brokers if it.process and it.kind == "millstream"]:
                node = random.choice(running)
                with self.surges, suppress(OSError):
                    link = socket.create_connection((node.host, node.port), SURGE_SECONDS)
                    log = partial(Path.read_text, node.directory / "log", errors="replace")
                    servers.surge(link, log, SURGE_SECONDS)

    @staticmethod
    def broker(kind: str, number: int, directory: Path, address: tuple[str, int], common: dict[str, str]) -> Node:
        return Node(kind, number, directory, address, {
            **common,
            "process.roles": "broker",
            "listeners": f"PLAINTEXT://{address[0]}:{address[1]}",
            "offsets.topic.num.partitions": "3",
        })

    @property
    def bootstrap(self) -> str:
        return ",".join(it.address for it in self.brokers)

    @property
    def nodes(self) -> list[Node]:
        return self.controllers + self.brokers

    def format(self, node: Node, release: str | None = None) -> None:
        node.command()
        path = str(node.directory / "server.properties")
        arguments = ["format", "--ignore-formatted", "-t", self.id, "-c", path]
        arguments += ["--release-version", release] if release else []
        tool("kafka.tools.StorageTool", *arguments, *self.format_arguments, jars=node.jars)

    def start(self) -> None:
        # Kafka's nodes know the cluster by its id, which Millstream controllers would draw themselves.
        if any(it.kind == "kafka" for it in self.nodes):
            for node in self.nodes:
                if node.kind == "kafka" or "controller" in node.properties["process.roles"]:
                    self.format(node)
        start_together(self.nodes)

    def millstream(self, *arguments: str, given: str = "") -> str:
        """What the command line prints that asks the first running broker."""
        done = self.run(*arguments, given=given)
        if done.returncode != 0:
            raise Failed(f"{' '.join(arguments)}: {done.stdout}{done.stderr}")
        return done.stdout

    def run(self, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """Runs the command line, which may fail."""
        first = next((it for it in self.brokers if it.process), self.brokers[0])
        environment = {**os.environ, "MILLSTREAM_BOOTSTRAP_SERVER": first.address}
        if self.command_config:
            environment["MILLSTREAM_COMMAND_CONFIG"] = str(self.command_config)
        command = [str(MILLSTREAM), *arguments]
        return subprocess.run(command, input=given, env=environment, capture_output=True, text=True, timeout=300)

    def eventually(self, *arguments: str, seconds: float = 90) -> str:
        """Repeats a command until it succeeds."""
        until = time.monotonic() + seconds
        while True:
            try:
                return self.millstream(*arguments)
            except Failed as error:
                if time.monotonic() > until:
                    raise Failed(f"not within {seconds} s: {error}") from None
            time.sleep(0.1)

    def quorum(self) -> dict[str, Any]:
        """The quorum, once it has a leader."""
        return json.loads(self.eventually("cluster", "quorum", "--json", "--timeout", "5"))

    def wait_until_stoppable(self, *nodes: Node) -> None:
        """Until the cluster can spare each one of these nodes."""
        for node in nodes:
            self.eventually("cluster", "check", "--stop", str(node.number), "--timeout", "5")

    def wait_until_whole(self) -> None:
        """Until every broker serves and every replica is in sync."""

        def is_whole() -> bool:
            try:
                shown = json.loads(self.millstream("cluster", "--json"))
            except Failed:  # the first broker admits no clients yet
                return False
            serving = [it for it in shown["brokers"] if not it["fenced"] and not it["silent"]]
            if any(it["out_of_sync"] for it in serving):
                return False
            return len(serving) == len(self.brokers) and shown["under_replicated"] == shown["offline"] == 0

        wait("all replicas are in sync", is_whole, START_SECONDS, 0.3)

    def active_controller(self) -> Node:
        """The one that decides."""
        if len(self.voters) < 2:
            return self.voters[0]
        if not self.controllers or self.controllers[0].kind == "millstream":
            leader = self.quorum()["leader"]
            return next(it for it in self.voters if it.number == leader)
        asked = ("--bootstrap-controller", self.controllers[0].address)
        status = tool("org.apache.kafka.tools.MetadataQuorumCommand", *asked, "describe", "--status")
        leader = next(line.split()[1] for line in status.splitlines() if line.startswith("LeaderId"))
        return next(it for it in self.controllers if it.number == int(leader))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self.has_ended.set()
        if servers.FILES:
            changes = [servers.shard_changes(it.log) for it in self.brokers if it.has_run]
            say(f"the active shards of each broker rose and fell so often: {changes}")
        for node in self.brokers + self.controllers:
            if error is not None and node.directory.joinpath("log").exists():
                say(f"--- the end of what {node} said\n{node.log[-2000:]}")
            node.kill()
