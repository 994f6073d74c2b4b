"""A data directory with open, prepared, finished and hanging transactions moves to Apache Kafka and back.

Producers stay connected and finish at one broker what they began at the other. Kafka's tools decode the files, and
administer the transactions of both brokers.
"""

import re
import struct
from pathlib import Path

from tests.harness import Cluster, Failed, Node, expect_equal, say, tool, wait
from .driver import Driver
from .fixtures import TIMEOUT_SECONDS, committed_offset, read, start_cluster, txns

TOOLS = "org.apache.kafka.tools."
STATE_PARTITION = "__transaction_state-0"


def expect_match(what: str, text: str, *patterns: str) -> None:
    for pattern in patterns:
        if not re.search(pattern, text):
            raise Failed(f"{what}: no match for {pattern} in\n{text[-3000:]}")


def drop_last_batch(node: Node, partition: str) -> None:
    """Leaves a stopped broker's partition as a crash before its last append would."""
    data = node.log_dirs[0]
    segment = max((data / partition).glob("*.log"))
    content, last, end = segment.read_bytes(), 0, 0
    while end < len(content):
        last = end
        end += 12 + struct.unpack_from(">i", content, end + 8)[0]
    segment.write_bytes(content[:last])
    for name in ".kafka_cleanshutdown", "recovery-point-offset-checkpoint":
        (data / name).unlink(missing_ok=True)


def kafka_transactions(cluster: Cluster, arguments: str) -> str:
    return tool(TOOLS + "TransactionsCommand", "--bootstrap-server", cluster.bootstrap, *arguments.split(),
                seconds=TIMEOUT_SECONDS)


def dump_log(files: Path | str, *options: str) -> str:
    return tool(TOOLS + "DumpLogSegments", "--files", str(files), *options, seconds=TIMEOUT_SECONDS)


def hand_over(cluster: Cluster, clients: list[Driver], successor: str) -> None:
    node = cluster.brokers[0]
    topic, hanging, prepared = (f"{node.kind}-{name}" for name in ("open", "hanging", "prepared"))
    for name in topic, hanging, prepared:
        cluster.millstream("topics", "create", name, "--partitions", "2")
    for partition, client in enumerate(clients):
        for value, end in ("committed", ["commit p"]), ("aborted", ["abort p"]), ("open", []):
            client("begin p", f"send p {topic} {partition} {value}", *end)
        client(f"offsets p {client.library} {topic} 7")
    for name, end, state in (hanging, "abort", "CompleteAbort"), (prepared, "commit", "CompleteCommit"):
        sends = [f"send {name} {name} {partition} value" for partition in range(2)]
        clients[0](f"init {name} {name} 600000", f"begin {name}", *sends, f"{end} {name}")
        wait(state, lambda name=name, state=state: txns(cluster, "describe", name)[0]["state"] == state)
    node.stop(TIMEOUT_SECONDS)

    first = "0" * 20
    data = node.log_dirs[0]
    dumped = dump_log(",".join(f"{data}/{topic}-0/{first}.{kind}" for kind in ("log", "txnindex")),
                      "--deep-iteration")
    expect_match("markers and the transaction index", dumped, r"offset: 1 .*endTxnMarker: COMMIT coordinatorEpoch: \d",
                 r"offset: 3 .*endTxnMarker: ABORT", "firstOffset: 2 lastOffset: 3 lastStableOffset: 4")
    dumped = dump_log(data / STATE_PARTITION / f"{first}.log", "--transaction-log-decoder")
    for state in "Empty", "Ongoing", "PrepareCommit", "CompleteCommit":
        expect_match("the transaction log", dumped, f'"{prepared}".*"transactionStatus":"{state}"')
    for partition in STATE_PARTITION, f"{prepared}-1", f"{hanging}-0", f"{hanging}-1":
        drop_last_batch(node, partition)

    node.kind = successor
    node.start()
    cluster.wait_until_whole()
    wait("the prepared transaction commits", lambda: read(cluster, prepared, 2) == [["value"]] * 2)
    expect_equal("records before the commit", read(cluster, topic, 2), [["committed"]] * 2)
    rows = txns(cluster, "describe", "--topic", f"{topic},{hanging}")
    expect_equal("open transactions", [(row["transactional_id"], row["state"], row["start_offset"]) for row in rows],
           [(client.library, "Ongoing", 4) for client in clients] + [(hanging, "Hanging", 0)] * 2)
    check_tools(cluster, topic, hanging)
    for partition, client in enumerate(clients):
        client(f"send p {topic} {partition} continued", "commit p")
        expect_equal("the committed offset", committed_offset(cluster, client.library, topic), 7)
    wait("the open transactions commit", lambda: read(cluster, topic, 2) == [["committed", "open", "continued"]] * 2)
    say(f"{successor} has taken over open, prepared, finished and hanging transactions")


def check_tools(cluster: Cluster, topic: str, hanging: str) -> None:
    for arguments, pattern in [
        ("list --duration-filter 1 --transactional-id-pattern ja.a", r"State\s+java\s+1\s+\d+\s+Ongoing\s*$"),
        ("describe --transactional-id java", rf"Ongoing\s+600000\s.*{topic}-0"),
        (f"describe-producers --topic {topic} --partition 0", r"\d\s+4\s*$"),
        ("find-hanging --broker-id 1 --max-transaction-timeout 0", rf"\A.*\n({hanging}\s+[01]\s.*\n){{2}}\Z"),
        (f"abort --topic {hanging} --partition 0 --start-offset 0", r"\A\Z"),
    ]:
        expect_match(f"kafka-transactions {arguments}", kafka_transactions(cluster, arguments), pattern)
    cluster.millstream("txns", "abort", "--topic", hanging, "--partition", "1", "--start-offset", "0")
    expect_equal("hanging transactions", txns(cluster, "describe", "--topic", hanging), [])
    expect_equal("their records", read(cluster, hanging, 2), [[], []])


def run(work: Path) -> None:
    with (start_cluster(work, ["millstream"], transaction_state_log_num_partitions="1") as cluster,
          Driver("java", cluster) as java, Driver("librdkafka", cluster) as librdkafka):
        for client in java, librdkafka:
            client(f"init p {client.library} 600000")
        for successor in "kafka", "millstream":
            hand_over(cluster, [java, librdkafka], successor)

        cluster.millstream("topics", "create", "perf", "--partitions", "1")
        java("begin p", "send p perf 0 terminated")
        kafka_transactions(cluster, "forceTerminateTransaction --transactionalId java")
        java.error_of("commit p")
        options = "--topic perf --num-records 5000 --record-size 100 --throughput -1 --transaction-duration-ms 20"
        tool(TOOLS + "ProducerPerformance", "--bootstrap-server", cluster.bootstrap, "--transactional-id", "perf",
             *options.split(), seconds=TIMEOUT_SECONDS)
        wait("the records of kafka-producer-perf-test", lambda: len(read(cluster, "perf", 1)[0]) == 5000)
        say("forceTerminateTransaction and kafka-producer-perf-test passed")
