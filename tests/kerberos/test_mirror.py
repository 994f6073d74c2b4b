"""A mirror logs in to Apache Kafka from a keytab, and goes on through ticket lifetimes and an outage of the KDC."""

import subprocess
import time

from tests.harness import wait
from tests.mirroring.clusters import MIRROR, await_copy, new_cluster, status
from tests.transactions.fixtures import read
from .case import KerberosCase
from .kerberized import KerberizedCluster, keytab_login, write_properties

TOPIC = "orders"
TICKET_SECONDS = 5


class Mirror(KerberosCase):
    def setUp(self) -> None:
        self.kdc.add("mirror")
        self.kdc.limit_lifetime("mirror", TICKET_SECONDS)
        self.source = self.start(KerberizedCluster(self.work / "source", self.kdc, ["kafka"]))
        self.copy = self.start(new_cluster(self.work / "copy", "millstream", 3))
        self.copy.wait_until_whole()
        self.source.create_topic(TOPIC)
        self.source.allow("mirror", TOPIC)
        # The listener whose connections can be dropped.
        self.relay = self.source.relays[self.source.brokers[0], "INTERNAL"]
        self.values: list[str] = []

    def create_mirror(self, principal: str) -> subprocess.CompletedProcess[str]:
        login = {"sasl.jaas.config": keytab_login(self.kdc.keytab("mirror"), principal)}
        renewal = {"sasl.kerberos.min.time.before.relogin": "1000"}
        config = write_properties(self.work / "source.properties", self.source.client_properties() | login | renewal)
        return self.copy.run("mirror", "create", MIRROR, "--source", f"localhost:{self.relay.port}", "--topics", TOPIC,
                             "--source-config", str(config), "--config", "cleanup.policy=delete")

    def produce(self, value: str) -> None:
        self.source.millstream("produce", TOPIC, given=value)
        self.values.append(value)

    def await_records(self) -> None:
        wait(f"the copy has {self.values}", lambda: read(self.copy, TOPIC, 1) == [self.values], 120)

    def outlive_tickets(self) -> None:
        """Afterwards the library makes no token from a ticket that was issued before."""
        time.sleep(TICKET_SECONDS + 1)

    def test_mirror_renews_its_ticket(self):
        self.produce("before the mirror")
        refused = self.create_mirror("nobody")
        self.assertEqual(refused.returncode, 1)
        self.assertIn("nobody", refused.stderr)
        created = self.create_mirror("mirror")
        self.assertEqual(created.returncode, 0, created.stderr)
        await_copy(self.copy, 1)
        self.await_records()

        for lifetime in 1, 2:
            self.outlive_tickets()
            self.relay.drop_connections()
            self.produce(f"after lifetime {lifetime}")
            self.await_records()

        with self.kdc.dead():
            self.outlive_tickets()
            self.produce("without the KDC")
            self.await_records()
            self.relay.drop_connections()
            self.produce("while the mirror cannot log in")
            wait("the mirror waits", lambda: status(self.copy)["partitions"][0]["state"] == "waiting")
        self.await_records()
