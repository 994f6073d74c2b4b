"""Three combined nodes of one broker, each in its own network namespace, and the admin requests of the scenes."""

from pathlib import Path
from typing import Any

from tests.harness import START_SECONDS, Cluster, Failed, Node, wait
from tests.harness.network import Network
from tests.harness.protocol import Connection, errors
from .verdict import KAFKA, MILLSTREAM

Message = dict[str, Any]
# A value of None deletes the setting.
Settings = dict[str, str | None]

TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
POLL_SECONDS = 0.25
DAY_MS = str(24 * 3600 * 1000)
COMMON = {"auto.create.topics.enable": "false", "log.cleaner.dedupe.buffer.size": str(8 << 20)}
PROPERTIES = {
    MILLSTREAM: {
        "num.shards": "1",
        "shard.spin.us": "0",
        "shard.cpus": "none",
        "millstream.metrics.listener": "",
        # Otherwise retention would spare the scenes of a cluster's first 30 s.
        "log.initial.task.delay.ms": "0",
    },
    # Kafka forgives a mistake unless a periodic task happens to run before it is undone. Postponing those tasks gives
    # its usual result every time. Millstream keeps its default intervals.
    KAFKA: {
        "log.initial.task.delay.ms": DAY_MS,
        "log.cleaner.backoff.ms": DAY_MS,
        "unclean.leader.election.interval.ms": DAY_MS,
    },
}


def config_entries(settings: Settings) -> list[Message]:
    return [{"Name": name, "Value": value} for name, value in settings.items()]


def call(node: Node, api: str, body: Message) -> Message:
    return Connection(node.port, host=node.host).call(api, body)


def succeed(node: Node, api: str, body: Message) -> Message:
    response = call(node, api, body)
    if errors(response):
        raise Failed(f"{api} failed on {node}: {response}")
    return response


def metadata(node: Node, *topics: str) -> Message:
    return call(node, "Metadata", {"Topics": [{"Name": it} for it in topics], "AllowAutoTopicCreation": False})


def partitions(node: Node, topic: str) -> list[Message]:
    """The partitions as that node knows them; none if it does not know the topic."""
    return sorted(metadata(node, topic)["Topics"][0]["Partitions"], key=lambda it: it["PartitionIndex"])


def create_topic(node: Node, topic: str, count: int, replicas: list[Node], settings: Settings) -> None:
    assignments = [{"PartitionIndex": at, "BrokerIds": [it.number for it in replicas]} for at in range(count)]
    request = {"Name": topic, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
    succeed(node, "CreateTopics", {"Topics": [request | {"Configs": config_entries(settings)}]})


def delete_topic(node: Node, topic: str) -> None:
    succeed(node, "DeleteTopics", {"Topics": [{"Name": topic}], "TimeoutMs": 30_000})


def alter_settings(node: Node, topic: str | None, settings: Settings) -> None:
    """Changes a topic's settings, or without a topic the defaults of all brokers."""
    entries = [it | {"ConfigOperation": int(it["Value"] is None)} for it in config_entries(settings)]
    resource = {"ResourceType": TOPIC_RESOURCE if topic else BROKER_RESOURCE, "ResourceName": topic or ""}
    succeed(node, "IncrementalAlterConfigs", {"Resources": [resource | {"Configs": entries}]})


def replace_settings(node: Node, topic: str, settings: Settings) -> None:
    """AlterConfigs resets every setting that it does not name."""
    resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "Configs": config_entries(settings)}
    succeed(node, "AlterConfigs", {"Resources": [resource]})


def reassign(node: Node, topic: str, replicas: list[Node] | None) -> None:
    """Moves the first partition. None cancels its reassignment."""
    target = {"PartitionIndex": 0, "Replicas": replicas and [it.number for it in replicas]}
    succeed(node, "AlterPartitionReassignments", {"Topics": [{"Name": topic, "Partitions": [target]}]})


class Stage:
    def __init__(self, network: Network, broker: str, directory: Path):
        self.network, self.directory = network, directory
        hosts = [network.host() for _ in range(3)]
        self.cluster = Cluster(directory, 0, [broker] * 3, hosts, voters=3, **COMMON, **PROPERTIES[broker])
        self.nodes = self.cluster.nodes
        for node in self.nodes:
            network.settle(node)

    def start(self) -> None:
        self.cluster.start()
        self.wait_until_in_sync()

    def active_controller(self) -> Node:
        request = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]}
        leaders: list[Node] = []

        def has_leader() -> bool:
            if not errors(response := call(self.nodes[0], "DescribeQuorum", request)):
                number = response["Topics"][0]["Partitions"][0]["LeaderId"]
                leaders.extend(it for it in self.nodes if it.number == number)
            return bool(leaders)

        wait("the quorum has a leader", has_leader, pause=POLL_SECONDS)
        return leaders[0]

    def wait_until_in_sync(self, *topics: str) -> None:
        """Until every node knows three brokers, and leaders and full ISRs for these topics."""

        def is_in_sync(node: Node) -> bool:
            if node.process is None or node.process.poll() is not None:
                raise Failed(f"{node} has ended")
            try:
                known = metadata(node, *topics)
            except (OSError, Failed):
                # A broker that is starting admits no clients yet.
                return False
            states = [it for topic in known["Topics"] for it in topic["Partitions"]]
            has_full_isrs = all(set(it["IsrNodes"]) == set(it["ReplicaNodes"]) for it in states)
            return len(known["Brokers"]) == len(self.nodes) and has_full_isrs and not errors(known)

        wait("all replicas are in sync", lambda: all(map(is_in_sync, self.nodes)), START_SECONDS, POLL_SECONDS)

    def elect_preferred_leaders(self, topic: str) -> None:
        """A broker that earlier scenes have disturbed may not be given its new partitions at once."""
        node = self.nodes[0]

        def are_elected() -> bool:
            moved = [it["PartitionIndex"] for it in partitions(node, topic) if it["LeaderId"] != it["ReplicaNodes"][0]]
            if moved:
                call(node, "ElectLeaders", {"TopicPartitions": [{"Topic": topic, "Partitions": moved}]})
            return not moved

        wait("the preferred replicas lead", are_elected, pause=POLL_SECONDS)
