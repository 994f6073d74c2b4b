"""A cluster with an authorizer, and GSSAPI on every listener.

| Listener   | Protocol       | Notes                                                              |
| CLIENT     | SASL_PLAINTEXT | Also PLAIN, for the super user `admin`                             |
| SECURE     | SASL_SSL       |                                                                    |
| EXPIRING   | SASL_PLAINTEXT | Sessions last SESSION_MS                                           |
| INTERNAL   | SASL_PLAINTEXT | Between brokers, through a relay that can drop its connections     |
| CONTROLLER | SASL_SSL       | Through a relay too                                                |

Unless they are moved, all nodes are at `localhost`, so they share the principal SERVICE.
"""

import re
import subprocess
from contextlib import ExitStack
from pathlib import Path

from tests.acls.fixture import acl, exact_filter
from tests.harness import START_SECONDS, Cluster, Failed, Node, free_ports, wait
from tests.harness.protocol import Connection, errors
from tests.harness.slow_links import slow_links
from .kdc import REALM, Kdc, qualified, run_tool
from .session import SERVICE, Session

MODULE = "com.sun.security.auth.module.Krb5LoginModule required"
PLAIN_ACCOUNTS = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="password";'
# For librdkafka and the command line.
ADMIN = {
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "admin",
    "sasl.password": "password",
}
PROTOCOLS = {
    "CLIENT": "SASL_PLAINTEXT",
    "SECURE": "SASL_SSL",
    "EXPIRING": "SASL_PLAINTEXT",
    "INTERNAL": "SASL_PLAINTEXT",
    "CONTROLLER": "SASL_SSL",
}
SESSION_MS = 2000
# Leaders and ISRs stay as they are while a node is slow or has no ticket.
NO_FAILOVER = {"broker.session.timeout.ms": "120000", "replica.lag.time.max.ms": "120000"}


def keytab_login(keytab: Path, principal: str) -> str:
    return f'{MODULE} useKeyTab=true storeKey=true keyTab="{keytab}" principal="{qualified(principal)}";'


def write_properties(path: Path, properties: dict[str, str]) -> Path:
    path.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
    return path


def listeners(host: str, ports: dict[str, int]) -> str:
    return ",".join(f"{name}://{host}:{port}" for name, port in ports.items())


class Relay:
    """Forwards the connections to one port to another."""

    def __init__(self, port: int, target: int):
        self.port, self.target, self.links = port, target, ExitStack()

    def open(self) -> None:
        self.links.enter_context(slow_links({self.port: self.target}, 0))

    def close(self) -> None:
        self.links.close()

    def drop_connections(self) -> None:
        self.close()
        self.open()


class KerberizedCluster(Cluster):
    """The first `voters` brokers are also controllers. The KDC must have SERVICE."""

    def __init__(self, directory: Path, kdc: Kdc, brokers: list[str], voters: int = 1, **properties: str):
        super().__init__(directory, 0, brokers, voters=voters)
        self.directory, self.kdc = directory, kdc
        self.certificate = directory / "localhost.pem"
        self.make_key_store()
        self.admin_config = write_properties(directory / "admin.properties", ADMIN)
        self.ports: dict[Node, dict[str, int]] = {}
        self.relays: dict[tuple[Node, str], Relay] = {}
        advertised = {node: self.assign_ports(node) for node in self.brokers}
        quorum = ",".join(f"{node.number}@localhost:{advertised[node]['CONTROLLER']}" for node in self.voters)
        login = keytab_login(kdc.keytab(SERVICE), SERVICE)
        for node in self.brokers:
            node.java_options = [*node.java_options, f"-Djava.security.krb5.conf={kdc.config}"]
            node.properties.pop("controller.quorum.bootstrap.servers", None)
            node.properties |= {
                "listeners": listeners("127.0.0.1", self.ports[node]),
                "advertised.listeners": listeners("localhost", advertised[node]),
                "listener.security.protocol.map": ",".join(map(":".join, PROTOCOLS.items())),
                "inter.broker.listener.name": "INTERNAL",
                "controller.quorum.voters": quorum,
                "sasl.enabled.mechanisms": "GSSAPI",
                "sasl.mechanism.inter.broker.protocol": "GSSAPI",
                "sasl.mechanism.controller.protocol": "GSSAPI",
                "sasl.kerberos.service.name": "kafka",
                **{f"listener.name.{name.lower()}.gssapi.sasl.jaas.config": login for name in PROTOCOLS},
                "listener.name.client.sasl.enabled.mechanisms": "GSSAPI,PLAIN",
                "listener.name.client.plain.sasl.jaas.config": PLAIN_ACCOUNTS,
                "listener.name.expiring.gssapi.connections.max.reauth.ms": str(SESSION_MS),
                "connection.failed.authentication.delay.ms": "0",
                "ssl.keystore.type": "PEM",
                "ssl.keystore.location": f"{directory}/keystore.pem",
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": str(self.certificate),
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:kafka;User:admin",
                "auto.create.topics.enable": "false",
                "default.replication.factor": str(len(brokers)),
                "offsets.topic.replication.factor": str(len(brokers)),
                # An acknowledgement then shows that every follower has logged in to the leader.
                "min.insync.replicas": str(len(brokers)),
                "group.initial.rebalance.delay.ms": "0",
                "millstream.metrics.listener": "",
                "num.shards": "2",
                **{name.replace("_", "."): value for name, value in properties.items()},
            }

    def make_key_store(self) -> None:
        key = self.directory / "localhost.key"
        run_tool("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout",
                 key, "-out", self.certificate, "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost")
        (self.directory / "keystore.pem").write_text(key.read_text() + self.certificate.read_text())

    def assign_ports(self, node: Node) -> dict[str, int]:
        """Returns the advertised ports."""
        relayed = ["INTERNAL", "CONTROLLER"] if node in self.voters else ["INTERNAL"]
        self.ports[node] = {"CLIENT": node.port} | {name: free_ports(1)[0] for name in ["SECURE", "EXPIRING", *relayed]}
        relay_ports = {name: free_ports(1)[0] for name in relayed}
        for name, port in relay_ports.items():
            self.relays[node, name] = Relay(port, self.ports[node][name])
        return self.ports[node] | relay_ports

    def move(self, node: Node, host: str, realm: str = REALM) -> None:
        """Has the node advertise its INTERNAL listener at another loopback address, with a new principal for that."""
        principal, port = f"kafka/{host}@{realm}", self.ports[node]["INTERNAL"]
        self.kdc.add(principal)
        for name in "listeners", "advertised.listeners":
            node.properties[name] = re.sub("INTERNAL://[^,]*", f"INTERNAL://{host}:{port}", node.properties[name])
        login = keytab_login(self.kdc.keytab(principal), principal)
        node.properties["listener.name.internal.gssapi.sasl.jaas.config"] = login

    def address(self, listener: str) -> str:
        """A listener of the first broker, by the host name in SERVICE."""
        return f"localhost:{self.ports[self.brokers[0]][listener]}"

    def start(self) -> None:
        for relay in self.relays.values():
            relay.open()
        super().start()
        for node in self.brokers:
            wait(f"{node} sees all brokers", lambda node=node: self.sees_all_brokers(node), START_SECONDS)

    def sees_all_brokers(self, node: Node) -> bool:
        if not node.is_listening():
            return False
        try:
            return len(self.admin(node).call("DescribeCluster", {})["Brokers"]) == len(self.brokers)
        except (Failed, OSError):
            # A broker serves no client until it is unfenced.
            return False

    def __exit__(self, *exception) -> None:
        super().__exit__(*exception)
        for relay in self.relays.values():
            relay.close()

    def run(self, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """Runs the command line as `admin`."""
        return super().run(*arguments, "--command-config", str(self.admin_config), given=given)

    def admin(self, node: Node) -> Session:
        return Session(node.port, "admin")

    def administer(self, api: str, body: dict) -> None:
        response = self.admin(self.brokers[0]).call(api, body)
        if errors(response):
            raise Failed(f"{api}: {response}")

    def create_topic(self, name: str, *leaders: Node, brokers: list[Node] | None = None) -> None:
        """One partition for each leader, by default the first broker, with a replica on `brokers`, by default all."""
        leaders, brokers = leaders or (self.brokers[0],), brokers or self.brokers
        replicas = [[leader.number, *(it.number for it in brokers if it != leader)] for leader in leaders]
        assignments = [{"PartitionIndex": index, "BrokerIds": ids} for index, ids in enumerate(replicas)]
        topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
        self.administer("CreateTopics", {"Topics": [topic], "timeoutMs": 60_000})
        wanted = {"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": [{"Timestamp": -1}]}]}
        connection = self.admin(leaders[0])
        wait(f"{name} has a leader", lambda: not errors(connection.call("ListOffsets", wanted, 7)))

    def allow(self, user: str, topic: str) -> None:
        """Lets the user write and read the topic, and waits until every broker applies that."""
        acls = [acl(user, operation, "Topic", topic) for operation in ("Write", "Read")]
        self.administer("CreateAcls", {"Creations": acls})

        def is_applied(connection: Connection) -> bool:
            return all(connection.call("DescribeAcls", exact_filter(it))["Resources"] for it in acls)

        for node in self.brokers:
            connection = self.admin(node)
            wait(f"{node} has the ACLs", lambda connection=connection: is_applied(connection))

    def client_properties(self, listener: str = "CLIENT") -> dict[str, str]:
        """A GSSAPI client's properties, except its credentials."""
        trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(self.certificate)}
        return {
            "security.protocol": PROTOCOLS[listener],
            "sasl.mechanism": "GSSAPI",
            "sasl.kerberos.service.name": "kafka",
            **(trust if PROTOCOLS[listener] == "SASL_SSL" else {}),
        }
