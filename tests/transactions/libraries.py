"""Each client library commits, aborts, is fenced, times out, crashes, and outlives a crash of the broker."""

import re
from pathlib import Path

from tests.harness import Cluster, Failed, expect_equal, say, tool, wait
from .driver import Driver
from .fixtures import KIND, committed_offset, crash, read, start_cluster, txns

LONG_MS, SHORT_MS = 300_000, 8000


def run(work: Path, libraries: list[str], transaction_version: int) -> None:
    with start_cluster(work, [KIND]) as cluster:
        if transaction_version < 2:
            tool("org.apache.kafka.tools.FeatureCommand", "--bootstrap-server", cluster.bootstrap,
                 "downgrade", "--feature", f"transaction.version={transaction_version}")
        for library in libraries:
            check(cluster, library)
            say(f"{library}: commit, abort, offsets, fencing, timeout and crashes passed")


def check(cluster: Cluster, library: str) -> None:
    topic = group = library
    cluster.millstream("topics", "create", topic, "--partitions", "2")

    def write(name: str, value: str, offset: int) -> list[str]:
        sends = [f"send {name} {topic} {partition} {value}" for partition in range(2)]
        return [f"begin {name}", *sends, f"offsets {name} {group} {topic} {offset}"]

    def expect_offset(when: str, offset: int, isolation: str = "read_committed") -> None:
        expect_equal(f"{library}: the offset {when}", committed_offset(cluster, group, topic, isolation), offset)

    def expect_fenced(error: str) -> None:
        if not re.search("fence[ds]|epoch|code = 90|INVALID_TXN_STATE|InvalidTxnState", error, re.IGNORECASE):
            raise Failed(f"{library}: expected a fencing error, got {error}")

    with Driver(library, cluster) as client:
        client(f"init first {library} {LONG_MS}", *write("first", "committed", 1))
        expect_equal(f"{library}: records of an open transaction", read(cluster, topic, 2), [[], []])
        expect_offset("of an open transaction", 0, "read_uncommitted")
        client("commit first", *write("first", "aborted", 2), "abort first")
        expect_offset("after a commit and an abort", 1)

        client(*write("first", "fenced", 3))
        client(f"init second {library} {LONG_MS}", *write("second", "successor", 4))
        expect_fenced(client.error_of(f"send first {topic} 0 zombie", "commit first"))
        client("commit second")
        expect_offset("after fencing", 4)

        client(f"init slow {library}-slow {SHORT_MS}", "begin slow", f"send slow {topic} 0 expired")
        wait(f"{library}: the timeout", lambda: not txns(cluster, "describe", "--topic", topic), pause=0.3)
        expect_fenced(client.error_of("commit slow"))

        client(*write("second", "crashed", 5))

    with Driver(library, cluster) as client:
        client(f"init third {library} {LONG_MS}", *write("third", "survivor", 6))
        crash(cluster.brokers[0])
        expect_offset("of an open transaction after a restart", 4, "read_uncommitted")
        client("commit third")
        expect_offset("after the crashes", 6)
        client(*write("third", "end", 7), "commit third")
        for partition in range(2):
            values = client(f"read {topic} {partition}")
            expect_equal(f"{library}: committed records", values, ["committed", "successor", "survivor"])
    written = "committed aborted fenced successor expired crashed survivor end".split()
    expect_equal(f"{library}: all records", read(cluster, topic, 1, "read_uncommitted"), [written])
