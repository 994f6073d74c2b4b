"""A cluster under load, and the steps that its incidents share."""

import shutil
from collections.abc import Iterable
from pathlib import Path

from tests.harness import Node, say
from tests.harness.workloads import LEDGER
from .deployment import Deployment
from .load import Load
from .oracle import Oracle
from .scenario import CLUSTER_METADATA, INTERNAL_TOPICS, TOPICS

# More than a segment holds.
SEGMENT_RECORDS = 36


class Run:
    def __init__(self, deployment: Deployment, load: Load):
        self.deployment, self.load = deployment, load
        self.oracle = Oracle(deployment, load)

    def warm_up(self) -> None:
        """Until every kind of file exists."""
        member = self.load.group_member
        self.deployment.await_none("the groups read", lambda: not (member.counts and self.load.share_member.received))
        for topic in INTERNAL_TOPICS:
            self.deployment.configure("topic", topic, {"internal.segment.bytes": "8192"})
        self.await_records(SEGMENT_RECORDS, TOPICS.keys() - {LEDGER})
        self.deployment.await_health()

    def await_records(self, count: int, topics: Iterable[str] = TOPICS) -> None:
        """Until each topic has so many more committed records."""
        since = len(self.load.acknowledged)

        def lagging() -> list[str]:
            counts = self.load.counts(since)
            return [it for it in topics if counts[it] < count]

        self.deployment.await_none("producers make progress", lagging)

    def check(self, may_be_corrupt: bool) -> None:
        self.await_records(1)
        with self.load.idle():
            self.oracle.check(may_be_corrupt)

    def verify(self, node: Node, may_be_corrupt: bool = False) -> None:
        """Checks the rule while the node leads."""
        self.deployment.await_health()
        self.deployment.lead(node)
        self.check(may_be_corrupt)
        self.deployment.release_leaders()
        self.deployment.await_health()
        self.deployment.check_logs()

    def remove(self, node: Node, paths: list[Path]) -> None:
        """Removes directories of a node that has ended."""
        say(f"  node {node.number} loses {' '.join(str(it.relative_to(node.directory)) for it in paths)}")
        with self.oracle.destroying([node]):
            for path in paths:
                shutil.rmtree(path)


def metadata_directories(node: Node) -> list[Path]:
    return [path for it in node.log_dirs for path in it.glob(CLUSTER_METADATA)]
