"""Secures a cluster the way Kafka's documentation does: stores made by keytool, SASL_SSL on every listener, and ACLs.

Brokers log in to each other with SCRAM, and to controllers with PLAIN from a JAAS file and a client certificate. The
certificate has only a common name, so the nodes must be at `localhost`.
"""

import subprocess
from pathlib import Path

from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)

from .checks import Failed, wait
from .nodes import Cluster

SCRAM = "SCRAM-SHA-512"
SCRAM_LOGIN = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="node" password="node-secret";'
JAAS = """// The nodes' own account.
controller.KafkaServer {
    org.apache.kafka.common.security.plain.PlainLoginModule required
    username="node" password="node-secret"
    user_node="node-secret";
};
"""


class Security:
    """Changes the configuration of a cluster that has not started."""

    def __init__(self, cluster: Cluster, work: Path):
        self.cluster, self.work = cluster, work
        self.make_stores()
        (work / "jaas.conf").write_text(JAAS)
        option = f"-Djava.security.auth.login.config={work}/jaas.conf"
        for user in "node", "admin", "app", "guest":
            cluster.format_arguments += ["--add-scram", f"{SCRAM}=[name={user},password={user}-secret]"]
        for node in cluster.controllers + cluster.brokers:
            node.java_options = [*node.java_options, option]
            node.before = ["env", f"KAFKA_OPTS={option}"]
            node.properties |= {
                "listeners": node.properties["listeners"].replace("PLAINTEXT", "SASL_SSL"),
                "listener.security.protocol.map": "CONTROLLER:SASL_SSL,SASL_SSL:SASL_SSL",
                "ssl.keystore.location": f"{work}/keystore.jks",
                "ssl.keystore.password": "store-secret",
                "ssl.key.password": "key-secret",
                "ssl.truststore.location": f"{work}/truststore.jks",
                "ssl.truststore.password": "store-secret",
                "listener.name.controller.ssl.client.auth": "required",
                "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
                "sasl.mechanism.controller.protocol": "PLAIN",
                "connections.max.reauth.ms": "15000",
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:node;User:admin",
            }
        for node in cluster.brokers:
            node.properties |= {
                "security.inter.broker.protocol": "SASL_SSL",
                "sasl.enabled.mechanisms": SCRAM,
                "sasl.mechanism.inter.broker.protocol": SCRAM,
                "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": SCRAM_LOGIN,
            }

    def make_stores(self) -> None:
        """The key store is JKS. The trust store is PKCS12 despite its name, as keytool makes it by default."""
        keytool = "keytool -J-XX:TieredStopAtLevel=1 -noprompt -storepass store-secret"
        own = f"{keytool} -keystore keystore.jks -storetype JKS -keypass key-secret"
        for command in [
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -subj /CN=ca",
            f"{own} -alias node -genkeypair -keyalg RSA -dname CN=localhost",
            f"{own} -alias node -certreq -file node.csr",
            "openssl x509 -req -in node.csr -CA ca.crt -CAkey ca.key -out node.crt",
            f"{own} -alias ca -importcert -file ca.crt",
            f"{own} -alias node -importcert -file node.crt",
            f"{keytool} -keystore truststore.jks -alias ca -importcert -file ca.crt",
        ]:
            subprocess.run(command.split(), cwd=self.work, check=True, capture_output=True)

    def client(self, user: str) -> dict[str, str]:
        """The settings of a librdkafka client."""
        return {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": f"{self.work}/ca.crt",
            "broker.address.family": "v4",
            "sasl.mechanism": SCRAM,
            "sasl.username": user,
            "sasl.password": f"{user}-secret",
        }

    def command_config(self, user: str) -> Path:
        """A properties file for the command line."""
        path = self.work / f"{user}.properties"
        path.write_text(
            f"security.protocol=SASL_SSL\nssl.truststore.location={self.work}/ca.crt\n"
            f"sasl.mechanism={SCRAM}\nsasl.username={user}\nsasl.password={user}-secret\n"
        )
        return path

    def grant(self, admin: AdminClient, topic: str) -> None:
        """Lets `app` use the topic, and `guest` only see it."""
        acls = [
            AclBinding(kind, name, ResourcePatternType.LITERAL, f"User:{user}", "*", operation, AclPermissionType.ALLOW)
            for user, operation, kind, name in [
                ("guest", AclOperation.DESCRIBE, ResourceType.TOPIC, topic),
                ("app", AclOperation.READ, ResourceType.GROUP, "*"),
                ("app", AclOperation.READ, ResourceType.TOPIC, topic),
                ("app", AclOperation.WRITE, ResourceType.TOPIC, topic),
            ]
        ]
        for created in admin.create_acls(acls).values():
            created.result(30)
        for node in self.cluster.brokers:
            app = AdminClient({"bootstrap.servers": node.address, "log_level": 0, **self.client("app")})
            wait(f"{node} has the ACLs", lambda app=app: topic in app.list_topics(timeout=20).topics)

    def check_denials(self, topic: str, partitions: int) -> None:
        """No leader takes a record from `guest`, and no secret is in a broker's log."""
        errors = []
        for partition in range(partitions):
            # After one denial librdkafka fails the topic's other records without sending them.
            guest = Producer({"bootstrap.servers": self.cluster.bootstrap, "log_level": 0, **self.client("guest")})
            guest.produce(
                topic,
                b"denied",
                partition=partition,
                on_delivery=lambda error, _: errors.append(error and error.code()),
            )
            guest.flush(60)
        if errors != [KafkaError.TOPIC_AUTHORIZATION_FAILED] * partitions:
            raise Failed(f"a user without Write got {errors}")
        for node in self.cluster.brokers:
            if "-secret" in node.log:
                raise Failed(f"the log of {node} holds a password")
