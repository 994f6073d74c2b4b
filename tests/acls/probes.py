"""Requests for every API. When allowed, each shows that in its response, and leaves the others' responses unchanged."""

from collections.abc import Iterator
from typing import NamedTuple

from tests.harness.protocol import SCHEMAS, Codec, Connection, encode_request, record_batch, versions
from .fixture import Fixture, acl, acl_filter, new_topic

TOPIC, GROUP, TXN, MISSING = "app-topic", "app-group", "app-txn", "app-missing"
# Only `*` matches this topic, so most requests mix allowed and denied ones.
OTHER = "other-topic"
OFFSETS = "__consumer_offsets"
# The creation of this topic fails right after it is authorized.
INVALID = "app-in valid"
# What literal ACLs have to name.
NAMES = {
    "Topic": [TOPIC, MISSING, INVALID, "app-doomed"],
    "Group": [GROUP, MISSING, "app-live"],
    "TransactionalId": [TXN, MISSING],
    "User": ["User:app-owner"],
}
METADATA_TOPIC_ID = (1).to_bytes(16)
BATCH, TRANSACTIONAL_BATCH = record_batch(), record_batch(transactional=True)


class Probe(NamedTuple):
    name: str
    body: dict
    only: str = "0+"

    @property
    def api(self) -> str:
        return self.name.split()[0]

    def versions(self, *connections: Connection) -> list[int]:
        """Those that Kafka's schema has and all these nodes serve."""
        valid = versions(SCHEMAS[f"{self.api}Request"]["validVersions"])
        ranges = [versions(self.only), *(connection.versions.get(self.api, ()) for connection in connections)]
        return [version for version in valid if all(version in each for each in ranges)]


def envelope(request: bytes, user: str, address: bytes = bytes([127, 0, 0, 1])) -> dict:
    principal = bytes(2) + Codec("DefaultPrincipalData", 0).encode({"Type": "User", "Name": user})
    return {"RequestData": request, "RequestPrincipal": principal, "ClientHostAddress": address}


def broker_probes(fixture: Fixture) -> Iterator[Probe]:
    def named(key: str = "Name", **fields) -> list[dict]:
        return [{key: name, **fields} for name in (TOPIC, MISSING, OTHER)]

    def identified(key: str = "Name", **fields) -> list[dict]:
        return [topic | {"TopicId": fixture.topic_ids.get(topic[key], b"?" * 16)} for topic in named(key, **fields)]

    produce = {"Acks": 1, "TimeoutMs": 30000}
    data = identified(PartitionData=[{"Records": BATCH}])
    yield Probe("Produce one", produce | {"TopicData": data[:1]})
    yield Probe("Produce several", produce | {"TopicData": data})
    yield Probe("Produce invalid acks", produce | {"Acks": 7, "TopicData": data})
    yield Probe("Produce internal", produce | {"TopicData": [data[0] | {"Name": OFFSETS}]}, "3-12")
    data = identified(PartitionData=[{"Index": 7, "Records": TRANSACTIONAL_BATCH}])
    yield Probe("Produce transactional", produce | {"TransactionalId": TXN, "TopicData": data})
    wanted = identified("Topic", Partitions=[{"PartitionMaxBytes": 1}])
    yield Probe("Fetch one", {"Topics": wanted[:1]})
    yield Probe("Fetch several", {"Topics": wanted})
    yield Probe("Fetch session", {"Topics": wanted, "SessionEpoch": 0}, "7+")
    yield Probe("Fetch follower", {"Topics": wanted[:1], "ReplicaId": 7, "ReplicaState": {"ReplicaId": 7}})
    internal = [{"Topic": name, "Partitions": [{"Partition": 99}]} for name in (OFFSETS, "__cluster_metadata")]
    yield Probe("Fetch internal", {"Topics": internal}, "4-12")
    yield Probe("Fetch metadata log", {"Topics": [{"TopicId": METADATA_TOPIC_ID, "Partitions": [{}]}]}, "13+")
    yield Probe("Fetch debugging", {"Topics": wanted[:1], "ReplicaId": -2, "ReplicaState": {"ReplicaId": -2}})
    for replica in -1, 7:
        yield Probe(
            f"ListOffsets replica {replica}", {"ReplicaId": replica, "Topics": named(Partitions=[{"Timestamp": -2}])}
        )
    yield Probe("OffsetForLeaderEpoch", {"Topics": named("Topic", Partitions=[{}])})
    yield Probe("DeleteRecords", {"Topics": named(Partitions=[{}]), "TimeoutMs": 30000})
    yield Probe("DescribeProducers", {"Topics": named(PartitionIndexes=[0])})

    metadata = {
        "AllowAutoTopicCreation": False,
        "IncludeClusterAuthorizedOperations": True,
        "IncludeTopicAuthorizedOperations": True,
    }
    yield Probe("Metadata all", metadata | {"Topics": None}, "1+")
    yield Probe("Metadata all", {"Topics": []}, "0")
    yield Probe("Metadata names", metadata | {"Topics": named()}, "4+")
    yield Probe("Metadata ids", metadata | {"Topics": [topic | {"Name": None} for topic in identified()]}, "12+")
    yield Probe("Metadata internal", metadata | {"Topics": [{"Name": OFFSETS}]}, "4+")
    yield Probe("Metadata creating", {"Topics": [{"Name": INVALID}]})
    yield Probe("DescribeTopicPartitions all", {})
    yield Probe("DescribeTopicPartitions page", {"ResponsePartitionLimit": 1})
    yield Probe("DescribeTopicPartitions names", {"Topics": named()})
    yield Probe("DescribeCluster", {"IncludeClusterAuthorizedOperations": True})

    member = {"GroupId": MISSING, "MemberId": "stranger"}
    yield Probe("FindCoordinator group", {"Key": GROUP, "CoordinatorKeys": [GROUP, "other"]})
    yield Probe("FindCoordinator transaction", {"KeyType": 1, "Key": TXN, "CoordinatorKeys": [TXN, "other"]}, "1+")
    yield Probe("JoinGroup", member | {"SessionTimeoutMs": 1})
    yield Probe("SyncGroup", member | {"ProtocolType": "consumer", "ProtocolName": "range"})
    yield Probe("Heartbeat", member)
    yield Probe("LeaveGroup", member | {"Members": [{"MemberId": "stranger"}]})
    yield Probe("ConsumerGroupHeartbeat", member | {"MemberEpoch": 5})
    yield Probe("ConsumerGroupHeartbeat subscribing", member | {"MemberEpoch": 5, "SubscribedTopicNames": [TOPIC]})
    yield Probe("ConsumerGroupDescribe", {"GroupIds": ["app-live", MISSING], "IncludeAuthorizedOperations": True})
    yield Probe("ShareGroupHeartbeat", member | {"MemberEpoch": 5})
    yield Probe("ShareGroupHeartbeat subscribing", member | {"MemberEpoch": 5, "SubscribedTopicNames": [TOPIC]})
    yield Probe("ShareGroupDescribe", {"GroupIds": ["app-live", MISSING], "IncludeAuthorizedOperations": True})
    # These name a consumer group or a missing topic, so that they create nothing.
    absent = [{"TopicName": MISSING, "Partitions": [0]}]
    yield Probe("DescribeShareGroupOffsets", {"Groups": [{"GroupId": GROUP, "Topics": absent}]})
    yield Probe("AlterShareGroupOffsets", {"GroupId": "app-live", "Topics": [{"TopicName": TOPIC, "Partitions": [{}]}]})
    yield Probe("DeleteShareGroupOffsets", {"GroupId": "app-live", "Topics": [{"TopicName": TOPIC}]})
    yield Probe("StreamsGroupHeartbeat", member | {"MemberEpoch": 5})
    # A valid join, which fails last because the group is of another type.
    join = {"GroupId": "app-live", "MemberId": "stranger", "RebalanceTimeoutMs": 1000, "ProcessId": "process"}
    join |= {f"{role}Tasks": [] for role in ("Active", "Standby", "Warmup")}
    for label, topic in ("allowed", TOPIC), ("other", OTHER), ("internal", OFFSETS):
        topology = {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [topic]}]}
        yield Probe(f"StreamsGroupHeartbeat {label}", join | {"Topology": topology})
    yield Probe("StreamsGroupDescribe", {"GroupIds": ["app-live", MISSING], "IncludeAuthorizedOperations": True})
    yield Probe("StreamsGroupTopologyDescriptionUpdate", member)
    yield Probe("ShareFetch", member | {"ShareSessionEpoch": 5})
    yield Probe("ShareAcknowledge", member | {"ShareSessionEpoch": 5})
    yield Probe("DescribeGroups", {"Groups": [GROUP, MISSING], "IncludeAuthorizedOperations": True})
    yield Probe("ListGroups", {})
    yield Probe("DeleteGroups", {"GroupsNames": ["app-live", MISSING]})
    yield Probe("OffsetCommit", {"GroupId": GROUP, "Topics": identified(Partitions=[{"CommittedOffset": 1}])})
    yield Probe("OffsetDelete", {"GroupId": "app-live", "Topics": named(Partitions=[{}])})
    groups = [{"GroupId": GROUP, "Topics": identified(PartitionIndexes=[0])}]
    yield Probe("OffsetFetch names", {"GroupId": GROUP, "Topics": named(PartitionIndexes=[0]), "Groups": groups})
    yield Probe(
        "OffsetFetch all", {"GroupId": GROUP, "Topics": None, "Groups": [{"GroupId": GROUP, "Topics": None}]}, "2+"
    )

    producer = {"TransactionalId": MISSING, "ProducerId": 999_999}
    partitions = producer | {"Topics": named(Partitions=[0])[:1]}
    yield Probe("InitProducerId idempotent", {"TransactionalId": None})
    yield Probe("InitProducerId transactional", {"TransactionalId": MISSING, "TransactionTimeoutMs": 2**31 - 1})
    yield Probe("AddPartitionsToTxn client", {f"V3AndBelow{name}": value for name, value in partitions.items()}, "0-3")
    for label, topics in ("mixed", named(Partitions=[0])), ("internal", [{"Name": OFFSETS, "Partitions": [0]}]):
        body = {f"V3AndBelow{name}": value for name, value in (producer | {"Topics": topics}).items()}
        yield Probe(f"AddPartitionsToTxn {label}", body, "0-3")
    yield Probe("AddPartitionsToTxn broker", {"Transactions": [partitions]}, "4+")
    yield Probe("AddOffsetsToTxn", producer | {"GroupId": GROUP})
    yield Probe("EndTxn", producer)
    yield Probe(
        "TxnOffsetCommit", producer | {"GroupId": GROUP, "Topics": identified(Partitions=[{"PartitionIndex": 7}])}
    )
    yield Probe("WriteTxnMarkers", {"Markers": [{"Topics": named(PartitionIndexes=[7])}]})
    states = {"GroupId": GROUP, "Topics": [{"TopicId": b"?" * 16, "Partitions": [{"Partition": 7}]}]}
    for api in "Initialize{}", "Read{}", "Write{}", "Delete{}", "Read{}Summary":
        yield Probe(api.format("ShareGroupState"), states)
    yield Probe("FindCoordinator share", {"KeyType": 2, "CoordinatorKeys": ["no share partition"]}, "6+")
    yield Probe("DescribeTransactions", {"TransactionalIds": [TXN, MISSING]})
    yield Probe("ListTransactions", {})

    yield Probe("DescribeLogDirs", {"Topics": []})
    yield Probe("AlterReplicaLogDirs", {"Dirs": [{"Path": "/nowhere", "Topics": named(Partitions=[0])[:1]}]})
    yield Probe("DescribeClientQuotas", {})
    yield Probe("DescribeUserScramCredentials", {"Users": [{"Name": "app-owner"}]})
    yield Probe("DescribeDelegationToken", {"Owners": None})
    yield Probe("ListConfigResources", {"ResourceTypes": [2]})
    yield from shared_probes()
    yield from forwarded_probes(fixture)


CONFIGS = [
    (2, TOPIC, "retention.ms"),
    (2, MISSING, "retention.ms"),
    (2, OTHER, "retention.ms"),
    (4, "", "log.retention.ms"),
    (16, "metrics", "interval.ms"),
    (32, GROUP, "consumer.session.timeout.ms"),
]


def shared_probes() -> Iterator[Probe]:
    """Brokers and controllers answer these themselves."""
    yield Probe("DescribeAcls", acl_filter(PrincipalFilter="User:hidden-user"))
    resources = [*CONFIGS, (4, "1", "num.partitions"), (8, "1", "none")]
    resources = [
        {"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": [key]} for kind, name, key in resources
    ]
    yield Probe("DescribeConfigs", {"Resources": resources})


def forwarded_probes(fixture: Fixture) -> Iterator[Probe]:
    patient = {"TimeoutMs": 30000}
    names = [TOPIC, MISSING, OTHER, "twice", "twice"]
    yield Probe(
        "CreateTopics", {"Topics": [new_topic(name) for name in [*names, "__cluster_metadata"]], "validateOnly": True}
    )
    topics = [{"Name": name, "Count": 2, "Assignments": None} for name in names]
    yield Probe("CreatePartitions", patient | {"Topics": topics, "ValidateOnly": True})
    names = ["app-doomed", MISSING]
    yield Probe("DeleteTopics names", patient | {"TopicNames": names, "Topics": [{"Name": name} for name in names]})
    yield Probe(
        "DeleteTopics ids",
        patient | {"Topics": [{"TopicId": fixture.topic_ids["app-doomed"]}, {"TopicId": b"?" * 16}]},
        "6+",
    )
    resources = [
        {"ResourceType": kind, "ResourceName": name, "Configs": [{"Name": key, "Value": "60000"}]}
        for kind, name, key in CONFIGS
    ]
    yield Probe("AlterConfigs", {"Resources": resources, "ValidateOnly": True})
    yield Probe("IncrementalAlterConfigs", {"Resources": resources, "ValidateOnly": True})
    yield Probe("CreateAcls", {"Creations": [acl("app-owner", "Read", "Topic", "")]})
    yield Probe("DeleteAcls", {"Filters": [acl_filter(PrincipalFilter="User:app-owner")]})
    quota = {
        "Entity": [{"EntityType": "user", "EntityName": "app-owner"}],
        "Ops": [{"Key": "producer_byte_rate", "Value": 1}],
    }
    yield Probe("AlterClientQuotas", {"Entries": [quota], "ValidateOnly": True})
    yield Probe("AlterUserScramCredentials", {"Deletions": [{"Name": "app-owner", "Mechanism": 1}]})
    owner = {"OwnerPrincipalType": "User", "OwnerPrincipalName": "app-owner"}
    yield Probe("CreateDelegationToken", owner | {"Renewers": [{"PrincipalType": "Invalid"}]}, "3+")
    yield Probe("RenewDelegationToken", {"Hmac": b"?"})
    yield Probe("ExpireDelegationToken", {"Hmac": b"?"})
    yield Probe("ElectLeaders", {"TopicPartitions": [{"Topic": TOPIC, "Partitions": [0]}]})
    yield Probe("AlterPartitionReassignments", {"Topics": [{"Name": TOPIC, "Partitions": [{}]}]})
    yield Probe("ListPartitionReassignments", {"Topics": [{"Name": TOPIC, "PartitionIndexes": [0]}]})
    yield Probe("UpdateFeatures", {"FeatureUpdates": [{"Feature": "unknown", "MaxVersionLevel": 1}]})
    yield Probe("UnregisterBroker", {"BrokerId": 7})
    for api in "AddRaftVoter", "RemoveRaftVoter":
        yield Probe(api, {"ClusterId": "another", "VoterId": 7})
    yield Probe("DescribeQuorum", {"Topics": [{"TopicName": MISSING, "Partitions": [{}]}]})


def controller_probes(fixture: Fixture) -> Iterator[Probe]:
    yield Probe("Fetch", {"ClusterId": "another"})
    yield Probe("FetchSnapshot", {"ClusterId": "another"})
    yield Probe("BrokerRegistration", {"BrokerId": 7, "ClusterId": "another"})
    for api in "BrokerHeartbeat", "AlterPartition", "AllocateProducerIds", "AssignReplicasToDirs":
        yield Probe(api, {"BrokerId": 7})
    yield Probe("DescribeCluster", {"EndpointType": 2, "IncludeClusterAuthorizedOperations": True})
    inner = encode_request("ListPartitionReassignments", 0, {})
    yield Probe("Envelope", envelope(inner, "root"))
    yield Probe("Envelope without principal", envelope(inner, "root") | {"RequestPrincipal": None})
    yield Probe("Envelope without address", envelope(inner, "root", b""))
    yield Probe("Envelope not forwardable", envelope(encode_request("Metadata", 0, {}), "root"))
    yield from shared_probes()
    yield from forwarded_probes(fixture)
