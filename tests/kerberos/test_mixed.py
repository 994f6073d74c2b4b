"""Apache Kafka and Millstream replicate over GSSAPI through ticket renewals, a key change and an outage of the KDC."""

import time

from tests.harness import START_SECONDS, say, wait
from tests.harness.history import History, Reader, Writer, entries
from .case import KIND, KerberosCase
from .kerberized import ADMIN, KerberizedCluster
from .session import SERVICE

TOPIC = "orders"
TICKET_SECONDS = 20
LIFETIMES = 3


class MixedCluster(KerberosCase):
    """Apache Kafka is the controller. Each broker leads one partition, and no broker restarts."""

    def setUp(self) -> None:
        self.kdc.limit_lifetime(SERVICE, TICKET_SECONDS)
        # Kafka stops renewing for good if it finds its ticket about to expire, so it renews early.
        renewal = {"sasl_kerberos_ticket_renew_window_factor": "0.5", "sasl_kerberos_min_time_before_relogin": "1000"}
        self.cluster = self.start(KerberizedCluster(self.work, self.kdc, ["kafka", KIND, KIND], **renewal))
        self.cluster.create_topic(TOPIC, *self.cluster.brokers)
        self.writer = Writer("writer", self.cluster.bootstrap, TOPIC, 3, 30, **ADMIN, **{"enable.idempotence": True})
        self.reader = Reader("reader", self.cluster.bootstrap, TOPIC, 3, **ADMIN)
        self.addCleanup(self.stop_clients)
        self.writer.begin()

    def stop_clients(self) -> None:
        for client in self.writer, self.reader:
            client.is_over = True
            client.thread.join(30)

    def await_replication(self, when: str) -> None:
        """Until every partition has acknowledged a record that is sent from now on."""
        sent = list(self.writer.sent)

        def is_acknowledged() -> bool:
            self.assertEqual(self.writer.errors, [])
            return all(number + 1 in told for number, told in zip(sent, self.writer.told, strict=True))

        say(f"{when}: replicated after {wait(f'replication {when}', is_acknowledged, START_SECONDS):.1f} s")

    def outlive_tickets(self) -> None:
        """Afterwards the library makes no token from a ticket that was issued before."""
        time.sleep(TICKET_SECONDS + 1)

    def drop_connections(self) -> None:
        for relay in self.cluster.relays.values():
            relay.drop_connections()

    def await_new_logins(self, when: str) -> None:
        self.await_replication(when)
        # Every broker learns of an ACL from the controller.
        self.cluster.allow(when, TOPIC)

    def test_no_acknowledged_record_is_lost(self):
        self.await_replication("at the start")
        for lifetime in range(1, LIFETIMES + 1):
            self.outlive_tickets()
            self.drop_connections()
            self.await_new_logins(f"after lifetime {lifetime}")

        self.kdc.change_key(SERVICE)
        self.kdc.export_key(SERVICE)
        self.drop_connections()
        self.await_new_logins("with tickets for the old key")
        self.outlive_tickets()
        self.drop_connections()
        self.await_new_logins("with the new key")

        with self.kdc.dead():
            self.outlive_tickets()
            self.await_replication("without the KDC")
            self.drop_connections()
            wait("replication stops", lambda: time.monotonic() - max(self.writer.told_at) > 3)
        self.await_new_logins("after the outage")

        self.writer.pause(START_SECONDS)
        history = History(self.writer, self.reader, loses_nothing=True)
        wait("all replicas are equal", lambda: not history.differences(self.cluster.brokers))
        logs = history.logs(self.cluster.brokers[0])
        ends = [sum(1 for _ in entries(log)) for log in logs]
        wait("the reader has read all", lambda: self.reader.next == ends)
        self.assertEqual(history.check(logs) + history.faults(), [])
        say(f"{sum(ends)} records, each acknowledged and read back")
