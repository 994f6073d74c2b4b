"""A combined node of either kind, with the same listeners, limit of open files and destination of its log."""

import os
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from perf.yardsticks import KAFKA
from tests.harness import Cluster, Failed, Node, free_ports, wait
from tests.harness.nodes import AS_SHIPPED, KAFKA_PROTOCOLS
from .client import PASSWORD, USER, Listener

OPEN_FILES_MAX = 2048
EXPIRY_CHECK_SECONDS = 1
JAAS = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'


@dataclass
class Server:
    cluster: Cluster
    # Clients do not use the inter-broker listener, which is exempt from some limits.
    plaintext: Listener
    sasl_plaintext: Listener
    sasl_ssl: Listener
    # The broker's stdout and stderr are a pipe, which this process copies to the node's log.
    log_reader: subprocess.Popen[bytes]
    # A descriptor of that pipe, to see how full it is.
    log_pipe: int

    @property
    def node(self) -> Node:
        return self.cluster.brokers[0]

    def is_running(self) -> bool:
        return self.node.process.poll() is None

    def open_files(self) -> int:
        with suppress(OSError):
            return len(os.listdir(f"/proc/{self.node.process.pid}/fd"))
        return 0

    def files(self, topic: str, suffix: str) -> list[Path]:
        """Those of partition 0, by offset."""
        return sorted(self.node.log_dirs[0].glob(f"{topic}-0/*{suffix}"))

    def alter(self, kind: str, name: str, key: str, value: int) -> None:
        self.cluster.millstream("configs", "alter", kind, name, "--set", f"{key}={value}")

    @contextmanager
    def topic(self, name: str, partitions: int = 1, segment_bytes: int = 1 << 30) -> Iterator[str]:
        """A new topic that is being served. Its files are gone before the next scene begins."""
        with closing(self.plaintext.connect()) as admin:
            admin.create_topic(name, partitions, [("segment.bytes", str(segment_bytes))])

            def is_served() -> bool:
                with suppress(Failed):
                    return bool(admin.fetch(name, dict.fromkeys(range(partitions), 0), 1, wait_ms=0))
                return False

            wait(f"'{name}' is served", is_served)
        try:
            yield name
        finally:
            if self.is_running() and self.cluster.run("topics", "delete", name, "--timeout", "10").returncode == 0:
                wait(f"the files of '{name}' are deleted",
                     lambda: not self.is_running() or not any(self.node.log_dirs[0].glob(f"{name}-[0-9]*")))


@contextmanager
def serving(system: str, properties: dict[str, str]) -> Iterator[Server]:
    """`properties` are for Millstream only."""
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millstream-neighbours-")))
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1"
        for arguments in f"{request} -keyout broker.pem -out broker.pem", "x509 -in broker.pem -out trust.pem":
            subprocess.run(["openssl", *arguments.split()], cwd=work, check=True, capture_output=True)

        cluster = Cluster(work, 0, ["kafka" if system == KAFKA else "millstream"])
        node, (plaintext, sasl_plaintext, sasl_ssl, metrics) = cluster.brokers[0], free_ports(4)
        listeners = {"CLIENT": plaintext, "SASL_PLAINTEXT": sasl_plaintext, "SASL_SSL": sasl_ssl}
        node.java_options = AS_SHIPPED
        node.properties["listeners"] += "".join(f",{name}://127.0.0.1:{port}" for name, port in listeners.items())
        node.properties |= {
            "listener.security.protocol.map":
                f"{KAFKA_PROTOCOLS},CLIENT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": JAAS,
            "listener.name.sasl_ssl.plain.sasl.jaas.config": JAAS,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(work / "broker.pem"),
            "log.segment.delete.delay.ms": "0",
            "log.initial.task.delay.ms": "0",
            "producer.id.expiration.check.interval.ms": str(1000 * EXPIRY_CHECK_SECONDS),
        }
        if system != KAFKA:
            node.properties |= {"num.shards": "1", "millstream.metrics.listener": f"127.0.0.1:{metrics}", **properties}

        fifo = work / "log.fifo"
        os.mkfifo(fifo)
        log_pipe = os.open(fifo, os.O_RDWR)
        stack.callback(os.close, log_pipe)
        with (node.directory / "log").open("ab") as log:
            log_reader = stack.enter_context(subprocess.Popen(["cat", fifo], stdout=log))
        stack.callback(log_reader.kill)
        node.before = ["prlimit", f"--nofile={OPEN_FILES_MAX}", "sh", "-c", 'exec "$@" >"$0" 2>&1', str(fifo)]

        stack.enter_context(cluster).start()
        cluster.wait_until_whole()
        if system == KAFKA:
            # The level that Kafka ships with, at which it logs failed logins. The tests' configuration has WARN.
            cluster.millstream("log-level", "set", "info")
        tls = ssl.create_default_context(cafile=work / "trust.pem")
        yield Server(cluster, Listener(plaintext), Listener(sasl_plaintext, True), Listener(sasl_ssl, True, tls),
                     log_reader, log_pipe)
