"""Sends the same requests to Apache Kafka and to Millstream, as a user for each operation, resource type and pattern,
and compares the responses field by field. Then it compares kafka-acls, and forwarding to either controller."""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from tests.harness import CACHE, ROOT, Failed, say
from tests.harness.nodes import JAVA_LOG, QUICK
from tests.harness.protocol import NO_ID, Connection, encode_request, errors
from .fixture import CLUSTER, DENIALS, OPERATIONS, TYPES, Fixture, acl, acl_filter, new_topic
from .probes import BATCH, NAMES, TOPIC, Probe, broker_probes, controller_probes, forwarded_probes

APPLICABLE = {
    "Topic": "Read Write Create Delete Alter Describe DescribeConfigs AlterConfigs",
    "Group": "Read Delete Describe DescribeConfigs AlterConfigs",
    "Cluster": "Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs IdempotentWrite",
    "TransactionalId": "Write Describe",
    "DelegationToken": "Describe",
    "User": "CreateTokens DescribeTokens",
}
PATTERNS = ["literal", "prefixed", "wildcard"]
# A user has that ACL alone; or also every right on the other types but the cluster; or every right but for a DENY.
MODES = ["alone", "combined", "denied"]
HOSTS = "127.0.0.1 127.0.0.2 127.0.0.0/8 127.0.0.1/32 127.0.0.9/24 127.000.0.0/08 10.0.0.0/8 ::/0 localhost".split()
# Valid and invalid spellings.
RANGES = """10.0.0.1/8 10.0.0.0/33 10.0.0/8 10.0.0.0.0/8 10.0.0.256/8 0010.0.0.0/8 10.0.0.0/008 10.0.0.0/+8 a/b
    2001:db8::/32 ::1/129 ::1/064 ::1/+64 [::1]/64 fe80::1%1/64 ::ffff:10.0.0.0/104""".split()
# An ALLOW and a DENY of Write, where a name that ends in - is a prefix. A producer id needs a topic that is left.
OVERLAPS = [("app-topic", "app-"), ("app-", "app-topic"), ("app-", "app-"), ("app-", "*"), ("*", "hardcode")]
# These users send every version of each request, the others the newest.
EVERY_VERSION = ["root", "nobody", "Group_All_wildcard_alone", "Topic_Describe_prefixed_combined"]

# Free text, and what depends on timing.
IGNORED = {"ErrorMessage", "ThrottleTimeMs"}
# Identifiers, addresses and times of one cluster: only their presence is compared.
OPAQUE = {
    "TopicId",
    "ClusterId",
    "Port",
    "ProducerId",
    "LogDir",
    "TotalBytes",
    "UsableBytes",
    "SessionId",
    "ResponseData",
    "TransactionStartTimeMs",
    "TokenId",
    "Hmac",
    "IssueTimestamp",
    "ExpiryTimestamp",
    "MaxTimestamp",
}
# Differences that do not depend on the caller's rights.
KNOWN = [
    r"Fetch .*AbortedTransactions: Kafka \[\], Millstream None",  # of a partition with an error
    r"Fetch follower .NodeEndpoints: Kafka None, .*",  # the leader's address, for a broker that has no replica
    r"\w+DelegationToken .\w+TimestampMs: Kafka 0, Millstream -1",  # beside an error
    r"ConsumerGroupDescribe \S+Epoch: Kafka 2, Millstream 1",  # a new group's first epoch
    r"CreateTopics .Topics.TopicId: Kafka True, Millstream False",  # of a topic that is only validated
    r"AlterPartition .ErrorCode: Kafka 0, Millstream 77",  # Kafka ignores the broker epoch of an empty request
]

Probes = Callable[[Fixture], Iterator[Probe]]
# The name of a request, its version, and the response.
Response = tuple[str, int, dict]


def users(full: bool) -> list[str]:
    """Without `full`, each operation has every pattern and every mode, but not every pair of them."""
    names = [*EVERY_VERSION, *(f"host_{at}" for at in range(len(HOSTS)))]
    names += [f"overlap_{at}" for at in range(len(OVERLAPS))]
    for kind, applicable in APPLICABLE.items():
        for at, operation in enumerate(OPERATIONS[2:] if full else ["All", *applicable.split()]):
            for shift, mode in enumerate(MODES):
                patterns = PATTERNS if full else [PATTERNS[(at + shift) % 3]]
                names += [f"{kind}_{operation}_{pattern}_{mode}" for pattern in patterns]
    return list(dict.fromkeys(names))


def acls_of(user: str, fixture: Fixture) -> Iterator[dict]:
    match user.split("_"):
        case ["host", at]:
            yield acl(user, "All", "Topic", "app-", prefixed=True, host=HOSTS[int(at)])
        case ["overlap", at]:
            for name, deny in zip(OVERLAPS[int(at)], (False, True), strict=True):
                yield acl(user, "Write", "Topic", name, prefixed=name.endswith("-"), deny=deny)
        case [kind, operation, pattern, mode]:
            names = (NAMES | {"Cluster": [CLUSTER], "DelegationToken": [fixture.token_id]})[kind]
            if kind != "Cluster" and pattern != "literal":
                names = ["*" if pattern == "wildcard" else names[0][:4]]
            yield from (acl(user, operation, kind, name, pattern == "prefixed", mode == "denied") for name in names)
            others = {"alone": [], "combined": TYPES.keys() - {kind, "Cluster"}, "denied": TYPES}[mode]
            yield from (acl(user, "All", other, CLUSTER if other == "Cluster" else "*") for other in others)


def normalize(value, name: str = ""):
    if name in OPAQUE:
        return value not in (None, "", b"", NO_ID, -1)
    # Kafka's defaults and their sources are compared by other suites.
    if name == "Configs":
        return bool(value)
    if isinstance(value, dict):
        return {key: normalize(item, key) for key, item in value.items() if key not in IGNORED}
    if isinstance(value, list):
        return sorted((normalize(item) for item in value), key=repr)
    return value


def differences(left, right, path: str = "") -> Iterator[str]:
    if isinstance(left, dict) and isinstance(right, dict):
        for key in left | right:
            yield from differences(left.get(key), right.get(key), f"{path}.{key}")
    elif isinstance(left, list) and isinstance(right, list) and len(left) == len(right):
        for pair in zip(left, right, strict=True):
            yield from differences(*pair, path)
    elif left != right:
        yield f"{path}: Kafka {left}, Millstream {right}"


class Comparison:
    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.different: set[str] = set()

    def run(self, label: str, user: str, sides: list[tuple[Fixture, int]], probes: Probes) -> None:
        connections = [Connection(port, user) for _, port in sides]
        kafka, tested = (
            list(self.responses(user, fixture, connection, connections, probes))
            for (fixture, _), connection in zip(sides, connections, strict=True)
        )
        self.add(label, user, kafka, tested)

    def add(self, label: str, user: str, kafka: Iterable[Response], tested: Iterable[Response]) -> None:
        for (name, version, expected), (_, _, actual) in zip(kafka, tested, strict=True):
            self.counts["denied" if errors(expected) & DENIALS else "allowed"] += 1
            if expected == actual:
                continue
            for difference in differences(normalize(expected), normalize(actual)):
                line = f"{name} {difference}"
                if line not in self.different and not re.fullmatch("|".join(KNOWN), line):
                    self.different.add(line)
                    say(f"DIFFERENT {label}, {user}, v{version}: {line}")

    @staticmethod
    def responses(
        user: str, fixture: Fixture, connection: Connection, both: list[Connection], probes: Probes
    ) -> Iterator[Response]:
        has_cluster_action = False
        for probe in probes(fixture):
            for version in probe.versions(*both)[0 if user in EVERY_VERSION else -1 :]:
                # Brokers repair their logs with this request. With ClusterAction, Millstream must answer it as Kafka
                # answers a super user; Kafka also demands Read on the topic.
                is_repair = probe.name == "Fetch debugging" and version >= 15 and has_cluster_action
                caller = fixture.admin if is_repair and fixture.node.kind == "kafka" else connection
                response = caller.call(probe.api, probe.body, version)
                if probe.name == "Fetch follower":
                    has_cluster_action = not errors(response) & DENIALS
                if probe.api == "DeleteTopics" and any(topic["ErrorCode"] == 0 for topic in response["Responses"]):
                    fixture.create_topic("app-doomed")
                if probe.api == "CreateAcls" and not errors(response):
                    fixture.wait_for_acl(probe.body["Creations"][-1])
                yield probe.name, version, response


def management_probes(_: Fixture) -> Iterator[Probe]:
    """Invalid ACLs, and every kind of filter."""
    valid = acl("managed", "Read", "Topic", "m")
    changes = [
        {},
        {},
        {"ResourceType": 4},
        {"ResourceType": 99},
        {"ResourceName": ""},
        {"Principal": "managed"},
        {"Operation": 99},
        {"PermissionType": 99},
        {"ResourcePatternType": 99},
        *({"Host": host} for host in ["", *RANGES]),
        {"ResourceName": "*"},
        {"ResourcePatternType": 4},
        {"ResourceName": "mé", "PermissionType": 2},
        {"Operation": 2},
    ]
    for change in changes:
        yield Probe(f"CreateAcls {change}", {"Creations": [valid | change]}, "3")
    filters = [
        {"PatternTypeFilter": pattern, "ResourceNameFilter": name}
        for name in ("mé", "m", "*", None)
        for pattern in (4, 3, 2, 1)
    ]
    for api in "DescribeAcls", "DeleteAcls":
        for fields in [
            {"Operation": 99},
            {"Operation": 2},
            {"HostFilter": "10.0.0.1/8"},
            {"PermissionType": 2},
            *filters,
        ]:
            body = acl_filter(PrincipalFilter="User:managed", **fields)
            yield Probe(f"{api} {fields}", body if api == "DescribeAcls" else {"Filters": [body, body]}, "3")


def revocation(fixture: Fixture) -> Iterator[Response]:
    """One connection and its fetch session, with a partition that has records and an idle one, as rights change."""
    fixture.create_acls(acl("revoked", "All", "Topic", "app-", prefixed=True))
    denial = acl("revoked", "All", "Topic", "*", deny=True)
    connection = Connection(fixture.port, "revoked")
    topics = [{"Topic": name, "Partitions": [{"PartitionMaxBytes": 1}]} for name in (TOPIC, "app-doomed")]
    produce = {"Acks": 1, "TimeoutMs": 30000, "TopicData": [{"Name": TOPIC, "PartitionData": [{"Records": BATCH}]}]}
    session = connection.call("Fetch", {"SessionEpoch": 0, "Topics": topics}, 12)["SessionId"]
    for epoch, change in enumerate([None, fixture.create_acls, None, fixture.delete_acl, None], 1):
        if change:
            change(denial)
        yield f"Fetch {epoch}", 12, connection.call("Fetch", {"SessionId": session, "SessionEpoch": epoch}, 12)
        yield f"Produce {epoch}", 9, connection.call("Produce", produce, 9)
    fixture.create_acls(denial)
    response = connection.exchange(encode_request("Produce", 9, produce | {"Acks": 0}))
    yield "Produce without acks", 9, {"Closed": response is None}


def mutations(fixture: Fixture) -> Iterator[Response]:
    """The first topic overdraws `controller_mutation_rate` for minutes. Only old versions are served after that."""
    fixture.set_quota("limited", "controller_mutation_rate", 0.01)
    # Kafka applies this ACL after the controller has applied the quota.
    fixture.create_acls(acl("limited", "All", "Topic", "limited-", prefixed=True))
    grow = {"Name": "limited-a", "Count": 6, "Assignments": None}
    requests = [
        ("CreateTopics", 7, {"Topics": [new_topic("limited-a", 5)]}),
        ("CreateTopics", 7, {"Topics": [new_topic(name) for name in ("limited-a", "limited-b", "denied")]}),
        ("CreateTopics", 7, {"Topics": [new_topic("limited-b")], "validateOnly": True}),
        ("CreateTopics", 5, {"Topics": [new_topic("limited-b")]}),
        *(("CreatePartitions", version, {"Topics": [grow], "TimeoutMs": 30000}) for version in (3, 2)),
        *(("DeleteTopics", version, {"TopicNames": ["limited-b"], "TimeoutMs": 30000}) for version in (5, 4)),
    ]
    for at, (api, version, body) in enumerate(requests):
        # A throttled connection is not read.
        response = Connection(fixture.port, "limited").call(api, body, version)
        yield f"{api} {at}", version, response | {"Throttled": response["ThrottleTimeMs"] > 0}


def compare_tool(work: Path, kafka: Fixture, tested: Fixture) -> None:
    sides = [f"{name}={side.node.address}={work / name}" for name, side in (("kafka", kafka), ("tested", tested))]
    java = ["java", *QUICK, f"-Dlog4j2.configurationFile={JAVA_LOG}", "-cp", f"{CACHE}/classes:{CACHE}/jars/*"]
    commands = Path(__file__).with_name("tool-commands.txt")
    subprocess.run(
        [*java, f"-Dkafka.brokers={kafka.node.address}", "Tools", commands, work / "out", *sides],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    if subprocess.run(
        [sys.executable, ROOT / "tests/clients/python/compare_tools.py", os.devnull, work / "out"], check=False
    ).returncode:
        raise Failed("the outputs of kafka-acls differ")


def compare(work: Path, names: list[str], **properties: str) -> Comparison:
    comparison, accounts = Comparison(), [*names, "revoked", "limited"]
    with (
        Fixture(work / "kafka", "kafka", accounts, **properties) as kafka,
        Fixture(work / "tested", "millstream", accounts, **properties) as tested,
    ):
        for side in tested, kafka:
            side.start()
            # Address ranges need this version.
            side.succeed("UpdateFeatures", {"FeatureUpdates": [{"Feature": "metadata.version", "MaxVersionLevel": 33}]})
            side.populate()
        compare_tool(work, kafka, tested)
        brokers = [(side, side.port) for side in (kafka, tested)]
        controllers = [(side, side.controller_port) for side in (kafka, tested)]
        comparison.run("without ACLs", "nobody", brokers, broker_probes)
        comparison.run("management", "root", brokers, management_probes)
        for side in kafka, tested:
            side.create_acls(
                *(each for user in names for each in acls_of(user, side)), acl("hidden-user", "Read", "Topic", "t")
            )
        for user in names:
            comparison.run("broker", user, brokers, broker_probes)
            if user in EVERY_VERSION or user.startswith("Cluster"):
                comparison.run("controller", user, controllers, controller_probes)
        comparison.add("revocation", "revoked", revocation(kafka), revocation(tested))
        comparison.add("quota", "limited", mutations(kafka), mutations(tested))
        for side in kafka, tested:
            _, port = side.add_broker()
            for user in names:
                if not user.endswith(("combined", "denied")):
                    comparison.run(f"forwarded to {side.node.kind}", user, [brokers[0], (side, port)], forwarded_probes)
    return comparison


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--full", action="store_true", help="every combination, and allow.everyone.if.no.acl.found")
    full = parser.parse_args().full
    runs = [(users(full), "false")]
    if full:
        few = "root nobody Topic_Read_literal_alone Group_Read_prefixed_alone Cluster_Describe_literal_alone"
        runs.append((few.split(), "true"))
    for names, allow_everyone in runs:
        with tempfile.TemporaryDirectory(prefix="millstream-compare-tools.") as work:
            comparison = compare(Path(work), names, allow_everyone_if_no_acl_found=allow_everyone)
        say(f"{len(names)} users, responses {dict(comparison.counts)}, {len(comparison.different)} differences")
        if comparison.different:
            sys.exit(1)


if __name__ == "__main__":
    main()
