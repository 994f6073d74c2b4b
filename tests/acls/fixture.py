"""A node of either kind with an authorizer, and the topics, groups and transactions that the probes refer to.

Users log in on the listeners USERS and OPERATORS (of the controller). The others are plaintext, for the super user.
"""

import socket
from collections.abc import Iterable
from pathlib import Path

from tests.harness import START_SECONDS, Cluster, Failed, Node, free_ports, wait
from tests.harness.nodes import KAFKA_PROTOCOLS
from tests.harness.protocol import Connection, errors, record_batch

TYPES = {"Topic": 2, "Group": 3, "Cluster": 4, "TransactionalId": 5, "DelegationToken": 6, "User": 7}
OPERATIONS = """Unknown Any All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs
    IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit""".split()
CLUSTER = "kafka-cluster"
DENIALS = {29, 30, 31, 53, 65}


def acl(user: str, operation: str, kind: str, name: str, prefixed=False, deny=False, host="*") -> dict:
    return {
        "ResourceType": TYPES[kind],
        "ResourceName": name,
        "ResourcePatternType": 4 if prefixed else 3,
        "Principal": f"User:{user}",
        "Host": host,
        "Operation": OPERATIONS.index(operation),
        "PermissionType": 2 if deny else 3,
    }


def acl_filter(**fields) -> dict:
    anything = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
    return anything | dict.fromkeys(["ResourceNameFilter", "PrincipalFilter", "HostFilter"]) | fields


def exact_filter(entry: dict) -> dict:
    exact = {f"{name}Filter": entry[name] for name in ("ResourceType", "ResourceName", "Principal", "Host")}
    exact |= {name: entry[name] for name in ("Operation", "PermissionType")}
    return exact | {"PatternTypeFilter": entry["ResourcePatternType"]}


def new_topic(name: str, partitions: int = 1) -> dict:
    return {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1}


class Fixture(Cluster):
    def __init__(self, directory: Path, kind: str, users: Iterable[str], **properties: str):
        super().__init__(directory, 0, [kind])
        self.node = self.brokers[0]
        self.port, self.controller_port, quorum_port = free_ports(3)
        accounts = " ".join(f'user_{user}="password"' for user in users)
        jaas = f"org.apache.kafka.common.security.plain.PlainLoginModule required {accounts};"
        self.common = {
            "controller.listener.names": "CONTROLLER,OPERATORS",
            "controller.quorum.voters": f"1@127.0.0.1:{quorum_port}",
            "listener.security.protocol.map": f"{KAFKA_PROTOCOLS},USERS:SASL_PLAINTEXT,OPERATORS:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.users.plain.sasl.jaas.config": jaas,
            "listener.name.operators.plain.sasl.jaas.config": jaas,
            "connection.failed.authentication.delay.ms": "0",
            "delegation.token.secret.key": "key",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS; User:root",
            "offsets.topic.replication.factor": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "transaction.state.log.num.partitions": "1",
            "group.initial.rebalance.delay.ms": "0",
            "group.consumer.session.timeout.ms": "900000",
            "group.consumer.max.session.timeout.ms": "900000",
            "controller.quorum.append.linger.ms": "0",
            "millstream.metrics.listener": "",
            **{name.replace("_", "."): value for name, value in properties.items()},
        }
        self.ports = {
            "PLAINTEXT": self.node.port,
            "USERS": self.port,
            "CONTROLLER": quorum_port,
            "OPERATORS": self.controller_port,
        }
        self.node.properties.pop("controller.quorum.bootstrap.servers", None)
        self.node.properties |= self.common | {
            "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in self.ports.items())
        }
        self.topic_ids: dict[str, bytes] = {}

    def start(self) -> None:
        if self.node.kind == "kafka":
            self.format(self.node)
        self.node.start()
        self.admin = Connection(self.node.port)
        wait("the broker is unfenced", lambda: self.admin.call("DescribeCluster", {})["Brokers"], START_SECONDS)

    def crash(self) -> None:
        """Kills the node. The kernel closes the listeners of an io_uring shortly after its process has ended."""
        self.node.kill()

        def is_closed(port: int) -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) != 0

        wait("the ports are closed", lambda: all(map(is_closed, self.ports.values())))

    def new_broker(self) -> tuple[Node, int]:
        """A Millstream broker, which has to forward, and its port for users."""
        port, user_port = free_ports(2)
        node = self.broker("millstream", 2, self.node.directory.with_name("broker-2"), ("127.0.0.1", port), self.common)
        node.properties["listeners"] += f",USERS://127.0.0.1:{user_port}"
        self.brokers.append(node)
        return node, user_port

    def add_broker(self) -> tuple[Node, int]:
        node, user_port = self.new_broker()
        node.start()
        wait("the second broker is unfenced", lambda: len(self.admin.call("DescribeCluster", {})["Brokers"]) == 2)
        # It learns that later than the controller, and accepts no connections until then.
        wait("the second broker is ready", lambda: "the broker is ready" in node.log)
        return node, user_port

    def succeed(self, api: str, body: dict, version: int | None = None) -> dict:
        """Repeats a request of the super user until leaders and coordinators are ready for it."""
        response = {}

        def is_done() -> bool:
            response.update(self.admin.call(api, body, version))
            return not errors(response)

        try:
            wait(api, is_done, pause=0.005)
        except Failed as failed:
            raise Failed(f"{failed}: {response}") from None
        return response

    def create_topic(self, name: str) -> None:
        topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [{"BrokerIds": [1]}]}
        self.topic_ids[name] = self.succeed("CreateTopics", {"Topics": [topic]})["Topics"][0]["TopicId"]
        self.succeed("Metadata", {"Topics": [{"TopicId": self.topic_ids[name]}]})

    def produce(self, topic: str) -> None:
        data = {"TopicId": self.topic_ids[topic], "PartitionData": [{"Records": record_batch()}]}
        self.succeed("Produce", {"Acks": -1, "TimeoutMs": 30000, "TopicData": [data]})

    def create_acls(self, *acls: dict) -> None:
        self.succeed("CreateAcls", {"Creations": acls})
        self.wait_for_acl(acls[-1])

    def wait_for_acl(self, created: dict) -> None:
        wait("the ACL is applied", lambda: self.admin.call("DescribeAcls", exact_filter(created))["Resources"])

    def delete_acl(self, entry: dict) -> None:
        self.succeed("DeleteAcls", {"Filters": [exact_filter(entry)]})
        wait("the ACL is gone", lambda: not self.admin.call("DescribeAcls", exact_filter(entry))["Resources"])

    def set_quota(self, user: str, key: str, value: float) -> None:
        entry = {"Entity": [{"EntityType": "user", "EntityName": user}], "Ops": [{"Key": key, "Value": value}]}
        self.succeed("AlterClientQuotas", {"Entries": [entry]})
        wanted = {"Components": [{"EntityType": "user", "Match": user}]}
        wait("the quota is applied", lambda: self.admin.call("DescribeClientQuotas", wanted)["Entries"])

    def populate(self) -> None:
        """Resources whose names begin with `app-`, and with `hidden-`, which no request names."""
        self.create_topic("app-doomed")
        self.create_topic("other-topic")
        for prefix in "app", "hidden":
            self.create_topic(f"{prefix}-topic")
            self.produce(f"{prefix}-topic")
        for key_type in 0, 1:
            self.succeed("FindCoordinator", {"KeyType": key_type, "CoordinatorKeys": ["any"]})
        offsets = [{"Name": name, "Partitions": [{"CommittedOffset": 1}]} for name in ("app-topic", "hidden-topic")]
        for prefix in "app", "hidden":
            self.succeed("OffsetCommit", {"GroupId": f"{prefix}-group", "Topics": offsets}, 8)
            producer = self.succeed(
                "InitProducerId", {"TransactionalId": f"{prefix}-txn", "TransactionTimeoutMs": 900000}, 4
            )
            self.succeed(
                "AddPartitionsToTxn",
                {
                    "V3AndBelowTransactionalId": f"{prefix}-txn",
                    "V3AndBelowProducerId": producer["ProducerId"],
                    "V3AndBelowTopics": [{"Name": name, "Partitions": [0]} for name in ("app-topic", "hidden-topic")],
                },
                3,
            )
        beat = {
            "GroupId": "app-live",
            "MemberId": "m",
            "RebalanceTimeoutMs": 900000,
            "SubscribedTopicNames": ["app-topic"],
            "TopicPartitions": [],
        }
        wait(
            "the member has its partition",
            lambda: self.succeed("ConsumerGroupHeartbeat", beat)["Assignment"]["TopicPartitions"],
        )
        self.succeed("ListGroups", {})
        owner = {"OwnerPrincipalType": "User", "OwnerPrincipalName": "app-owner", "MaxLifetimeMs": -1}
        root = Connection(self.port, "root")
        self.token_id = root.call("CreateDelegationToken", owner)["TokenId"]
        wait("the token is known", lambda: root.call("DescribeDelegationToken", {"Owners": None})["Tokens"])
