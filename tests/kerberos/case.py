"""The base of the test classes. Each class has a directory, a KDC and clusters of its own."""

import os
import re
import tempfile
import unittest
from pathlib import Path
from typing import TypeVar

from tests.harness import Cluster, Node, say, wait
from .kdc import running_kdc
from .session import SERVICE

KIND = os.environ.get("KIND", "millstream")
millstream_only = unittest.skipUnless(KIND == "millstream", "Apache Kafka differs")
AnyCluster = TypeVar("AnyCluster", bound=Cluster)


class KerberosCase(unittest.TestCase):
    OTHER_REALMS: tuple[str, ...] = ()

    @classmethod
    def setUpClass(cls) -> None:
        cls.work = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="millstream-kerberos.")))
        cls.kdc = cls.enterClassContext(running_kdc(cls.work / "kdc", cls.OTHER_REALMS))
        cls.kdc.add(SERVICE)
        cls.nodes: list[Node] = []

    @classmethod
    def start(cls, cluster: AnyCluster) -> AnyCluster:
        """Starts a cluster that runs until the last test of the class has ended."""
        cls.enterClassContext(cluster)
        cls.nodes += cluster.nodes
        try:
            cluster.start()
        except Exception:
            cls.show_logs()
            raise
        return cluster

    @classmethod
    def show_logs(cls) -> None:
        for node in cls.nodes:
            if node.has_run:
                say(f"--- the end of the log of {node}\n{node.log[-4000:]}")

    def run(self, result: unittest.TestResult) -> None:
        failures = len(result.failures + result.errors)
        super().run(result)
        if len(result.failures + result.errors) > failures:
            self.show_logs()

    def tearDown(self) -> None:
        for node in self.nodes:
            self.assertNotIn("panicked", node.log)
            self.assertIsNone(node.process.poll(), f"{node} has exited")

    def assert_logged(self, node: Node, *patterns: str) -> None:
        """Waits for a line of Millstream's log that matches all patterns."""

        def is_logged() -> bool:
            return any(all(re.search(it, line) for it in patterns) for line in node.log.splitlines())

        if node.kind == "millstream":
            wait(f"{node} logs a line with {patterns}", is_logged, 30)
