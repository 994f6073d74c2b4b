"""Sends Apache Kafka and Millstream the same random transactional requests, valid or not, at each transaction.version.

Their answers, the states of their coordinators and partitions, and their transaction logs, as kafka-dump-log decodes
them, must be equal.
The one request that is left out is a producer's own epoch bump during a transaction (see src/control/txn/mod.rs).

It needs `tests/clients/setup.sh java`.
"""

import argparse
import random
import re
import tempfile
from collections.abc import Callable
from pathlib import Path

from tests.harness import Cluster, Failed, Node, say, tool, wait
from tests.harness.protocol import Connection, errors
from tests.harness.records import TRANSACTIONAL, batch, record

RETRIABLE = {14, 15, 16, 51}
SETTINGS = {
    "offsets_topic_replication_factor": "1",
    "transaction_state_log_replication_factor": "1",
    "transaction_state_log_min_isr": "1",
    "transaction_state_log_num_partitions": "1",
    "millstream_metrics_listener": "",
}
STEPS_PER_ID = 25
FEATURE = "transaction.version"

Answer = tuple[object, ...]
# A producer's id and epoch, by the names of their fields.
Producer = dict[str, int]


class Client(Connection):
    """Sends transactional requests about topic `t`."""

    def error(self, api: str, body: dict, version: int) -> Answer:
        return (max(errors(self.call(api, body, version)), default=0),)

    def find(self, key_type: int) -> Answer:
        return self.error("FindCoordinator", {"Key": "any", "KeyType": key_type}, 3)

    def level(self) -> int:
        features = self.call("ApiVersions", {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"}, 4)
        return next((it["MaxVersionLevel"] for it in features.get("FinalizedFeatures", []) if it["Name"] == FEATURE), 0)

    def set_level(self, level: int) -> None:
        update = {"Feature": FEATURE, "MaxVersionLevel": level, "UpgradeType": 2}
        self.call("UpdateFeatures", {"FeatureUpdates": [update]}, 2)
        wait("the level is applied", lambda: self.level() == level)

    def describe(self, name: str) -> tuple[str, int, int, list[tuple[str, int]]]:
        """State, producer id, epoch and partitions."""
        [it] = self.call("DescribeTransactions", {"TransactionalIds": [name]}, 0)["TransactionStates"]
        partitions = sorted((topic["Topic"], index) for topic in it["Topics"] for index in topic["Partitions"])
        return it["TransactionState"], it["ProducerId"], it["ProducerEpoch"], partitions

    def stable_offset(self, group: str) -> Answer:
        request = {"GroupId": group, "Topics": [{"Name": "t", "PartitionIndexes": [0]}], "RequireStable": True}
        response = self.call("OffsetFetch", request, 7)
        return response["ErrorCode"], response["Topics"]

    def producer_state(self, producer_id: int) -> tuple[int, ...]:
        """The epoch, last sequence and transaction's first offset that partition 0 has for a producer."""
        response = self.call("DescribeProducers", {"Topics": [{"Name": "t", "PartitionIndexes": [0]}]}, 0)
        for it in response["Topics"][0]["Partitions"][0]["ActiveProducers"]:
            if it["ProducerId"] == producer_id:
                return it["ProducerEpoch"], it["LastSequence"], it["CurrentTxnStartOffset"]
        return ()

    def write(self, name: str, producer: Producer, number: int, sequence: int) -> Answer:
        """Writes to partition 0. Returns the error code and the offset."""
        records = batch([record(None)], (producer["ProducerId"], producer["ProducerEpoch"], sequence), TRANSACTIONAL)
        data = [{"Name": "t", "PartitionData": [{"Records": records}]}]
        request = {"TransactionalId": name, "Acks": -1, "TimeoutMs": 30_000, "TopicData": data}
        response = self.call("Produce", request, 12 if number % 2 else 10 + number // 2 % 2)
        [partition] = response["Responses"][0]["PartitionResponses"]
        return partition["ErrorCode"], partition["BaseOffset"]

    def act(self, action: str, name: str, producer: Producer, number: int) -> Answer:
        """The error code, and the epoch if the response has one."""
        head, version = {"TransactionalId": name, **producer}, 4 + number % 2
        topics = {"Topics": [{"Name": "t", "Partitions": [number % 3]}]}
        if action == "add":
            fields = {f"V3AndBelow{field}": value for field, value in (head | topics).items()}
            return self.error("AddPartitionsToTxn", fields, 3)
        if action in ("verify", "add implicitly"):
            transaction = head | topics | {"VerifyOnly": action == "verify"}
            return self.error("AddPartitionsToTxn", {"Transactions": [transaction]}, version)
        if action == "add offsets":
            return self.error("AddOffsetsToTxn", head | {"GroupId": name}, 4)
        if action == "commit offset":
            offsets = [{"Name": "t", "Partitions": [{"CommittedOffset": number, "CommittedMetadata": None}]}]
            version = 5 if version == 5 else 3 + number // 2 % 2
            return self.error("TxnOffsetCommit", head | {"GroupId": name, "Topics": offsets}, version)
        if action in ("init", "bump"):
            request = head if action == "bump" else {"TransactionalId": name}
            response = self.call("InitProducerId", request | {"TransactionTimeoutMs": 900_000}, version - 1)
        else:
            response = self.call("EndTxn", head | {"Committed": action == "commit"}, version)
        return response["ErrorCode"], response.get("ProducerEpoch")


def retry(request: Callable[..., Answer], *arguments: object) -> Answer:
    answers = []

    def is_final() -> bool:
        answers.append(request(*arguments))
        return answers[-1][0] not in RETRIABLE and not str(answers[-1][0]).startswith("Prepare")

    wait(f"a final answer to {request.__name__}{arguments}", is_final, pause=0.002)
    return answers[-1]


def exercise(client: Client, name: str, level: int) -> list[str]:
    draw = random.Random(name)
    actions = ["init", "bump", "add", "add", "verify", "add offsets", *["commit offset", "commit", "abort"] * 2]
    actions += ["produce"] * 5
    actions += ["add implicitly"] if level == 2 else []
    state, producer_id, epoch, written, lines = "", 0, 0, (), []
    for step in range(STEPS_PER_ID):
        action = "init" if step == 1 else draw.choice(actions)
        if action == "bump" and state == "Ongoing":
            continue
        number = draw.randrange(1000) * (1 if level == 2 else 2)
        wrong_id, sent_epoch = draw.random() < 0.05, max(0, epoch + draw.choice([0, 0, 0, 0, 0, -1, -1, -2, 1]))
        producer = {"ProducerId": producer_id + wrong_id * 10**9, "ProducerEpoch": sent_epoch}
        if action == "produce":
            expected = written[1] + 1 if written[:1] == (sent_epoch,) else 0
            sequence = max(0, expected + draw.choice([0, 0, 0, 0, -1, 1]))
            answer = retry(client.write, name, producer, number, sequence)
            # Kafka remembers the sequence of a batch that it has not written, and then rejects valid ones above it.
            if sent_epoch > epoch or sequence < expected:
                actions = [action for action in actions if action != "produce"]
            action = f"produce {sequence=}"
        else:
            answer = retry(client.act, action, name, producer, number)
        state, producer_id, epoch, partitions = retry(client.describe, name)
        offset = retry(client.stable_offset, name)
        written = client.producer_state(producer_id)
        lines.append(f"{name}: {action} {number} {sent_epoch=} {wrong_id=}: {answer}, "
                     f"{state} {epoch} {partitions} {offset} {written}")
    return lines


def transaction_log(node: Node) -> list[str]:
    """The records without producer ids and times. Kafka orders partitions by hash, so only their size counts."""
    segment = node.files(f"__transaction_state-0/{0:020}.log")[0]
    dump = tool("org.apache.kafka.tools.DumpLogSegments", "--transaction-log-decoder", "--files", str(segment))
    records = re.findall(r"keySize.*", dump)
    if not records or not all("transactionStatus" in record for record in records):
        raise Failed(f"kafka-dump-log cannot decode the log of {node}:\n{dump[:2000]}")
    return [re.sub(r'(roducerId":|TimestampMs":)\d+|(Partitions":)\[.*\]', r"\1\2", record) for record in records]


def transcript(kind: str, ids: int) -> list[str]:
    with tempfile.TemporaryDirectory() as work, Cluster(Path(work), 0, [kind], **SETTINGS) as cluster:
        cluster.start()
        cluster.millstream("topics", "create", "t", "--partitions", "2")
        client, lines = Client(cluster.brokers[0].port), []
        for key_type in (0, 1):
            retry(client.find, key_type)
        for level in (2, 1, 0):
            client.set_level(level)
            for number in range(ids):
                lines += exercise(client, f"level-{level}-{number}", level)
        return lines + transaction_log(cluster.brokers[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ids", type=int, default=40, help="transactional ids at each level")
    ids = parser.parse_args().ids
    ours, theirs = transcript("millstream", ids), transcript("kafka", ids)
    for at, (our, their) in enumerate(zip(ours, theirs, strict=True)):
        if our != their:
            raise Failed("\n".join(["", *ours[max(0, at - 5):at], f"Millstream: {our}", f"Kafka:      {their}"]))
    say(f"{len(ours)} answers and records are equal")


if __name__ == "__main__":
    main()
