"""A slow or dead KDC holds up only the logins that need a new ticket."""

import socket
import time
from collections.abc import Callable
from contextlib import AbstractContextManager

from tests.harness import wait
from .case import KerberosCase, millstream_only
from .kdc import REALM
from .kerberized import NO_FAILOVER, KerberizedCluster
from .session import REQUEST_TIMED_OUT, SERVICE, Session

TICKET_SECONDS = 3
# MIT's library waits at least twice as long for a KDC that has accepted its connection.
PROMPT_SECONDS = 5


@millstream_only
class Outage(KerberosCase):
    """Each node has one shard. The followers of the second must log in again while the KDC is away; those of the first
    keep their connections."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.kdc.add("alice")
        cls.alice = cls.kdc.kinit("alice", "-S", SERVICE)
        cls.kdc.limit_lifetime(SERVICE, TICKET_SECONDS)
        properties = NO_FAILOVER | {"num.shards": "1", "sasl.kerberos.min.time.before.relogin": "500"}
        cls.cluster = cls.start(KerberizedCluster(cls.work, cls.kdc, ["millstream"] * 3, voters=3, **properties))
        for topic, leader in zip(["connected", "disconnected"], cls.cluster.brokers, strict=False):
            cls.cluster.create_topic(topic, leader)
            cls.cluster.allow("alice", topic)

    def assert_prompt(self, what: str, produce: Callable[[], int]) -> None:
        began = time.monotonic()
        self.assertEqual(produce(), 0, what)
        self.assertLess(time.monotonic() - began, PROMPT_SECONDS, what)

    def check_outage(self, outage: AbstractContextManager, await_failing_login: Callable[[], object]) -> None:
        first, second, _ = self.cluster.brokers
        established, at_second = (Session(node.port).login(self.alice) for node in (first, second))
        wait("all replicate", lambda: established.produce("connected") == at_second.produce("disconnected") == 0)

        def others_are_served() -> None:
            self.assert_prompt("an established connection", lambda: established.produce("connected"))
            self.assert_prompt("a PLAIN login", lambda: self.cluster.admin(first).produce("connected"))
            self.assert_prompt("a GSSAPI login", lambda: Session(first.port).login(self.alice).produce("connected"))

        def serve_for(seconds: float) -> None:
            until = time.monotonic() + seconds

            def is_over() -> bool:
                others_are_served()
                return time.monotonic() > until

            wait("the outage has lasted", is_over)

        with outage:
            # Afterwards every ticket of the nodes has expired. End times are in whole seconds.
            serve_for(TICKET_SECONDS + 1)
            self.cluster.relays[second, "INTERNAL"].drop_connections()
            await_failing_login()
            serve_for(1)
            self.assertEqual(at_second.produce("disconnected", timeout_ms=200), REQUEST_TIMED_OUT)
        wait("the followers have logged in again", lambda: at_second.produce("disconnected", timeout_ms=1000) == 0)

    def test_frozen_kdc_holds_up_only_new_tickets(self):
        self.check_outage(self.kdc.frozen(), lambda: wait("a node waits for the KDC", self.kdc.has_waiting_client))

    def test_failed_renewal_is_reported_until_it_succeeds(self):
        def health():
            return self.cluster.run("cluster", "health").stdout

        with self.kdc.dead():
            wait("health names the expired ticket", lambda: "no valid Kerberos ticket" in health())
            check = self.cluster.run("cluster", "check", "--stop", str(self.cluster.brokers[0].number))
            self.assertEqual(check.returncode, 3)
            self.assertIn("cannot get a new Kerberos ticket", check.stdout + check.stderr)
        wait("the tickets are renewed", lambda: "Kerberos" not in health())

    def test_dead_kdc_holds_up_only_new_tickets(self):
        self.check_outage(self.kdc.dead(), lambda: self.assert_logged(self.cluster.brokers[0], "(?i)contact.* KDC"))


@millstream_only
class WrongKey(KerberosCase):
    def test_rejected_key_is_not_tried_again_until_the_keytab_changes(self):
        self.kdc.limit_lifetime(SERVICE, TICKET_SECONDS)
        properties = NO_FAILOVER | {"sasl.kerberos.min.time.before.relogin": "500"}
        cluster = self.start(KerberizedCluster(self.work, self.kdc, ["millstream"] * 2, **properties))
        # Both nodes have logged in once a write is acknowledged.
        cluster.create_topic("orders", cluster.brokers[1])
        wait("the follower replicates", lambda: cluster.admin(cluster.brokers[1]).produce("orders") == 0)

        def health() -> str:
            return cluster.run("cluster", "health").stdout

        def rejections() -> int:
            return self.kdc.count_logged("PREAUTH_FAILED")

        self.kdc.change_key(SERVICE)
        # A ticket expires after the first retries of its renewal.
        wait("both nodes' tickets have expired", lambda: health().count("no valid Kerberos ticket") == 2)
        self.assertEqual(rejections(), 2)
        self.assertIn("until the keytab changes", health())
        self.kdc.keytab(SERVICE).touch()
        wait("each node tries once more", lambda: rejections() == 4)
        self.kdc.export_key(SERVICE)
        wait("the tickets are renewed", lambda: "Kerberos" not in health())


@millstream_only
class OtherRealm(KerberosCase):
    """The third broker is in another realm than the first two."""

    AWAY = "AWAY.TEST"
    OTHER_REALMS = (AWAY,)
    # The short form of 127.0.0.3, because the library maps no dotted quad to a realm.
    FAR_HOST = "127.3"

    def test_kdc_that_hangs_holds_up_only_the_hosts_of_its_realm(self):
        self.kdc.trust(self.AWAY)
        self.kdc.trust(REALM, by=self.AWAY)
        domains = f"[domain_realm]\n    localhost = {REALM}\n    {self.FAR_HOST} = {self.AWAY}\n"
        self.kdc.configure(self.kdc.config.read_text() + domains)
        self.kdc.limit_lifetime(SERVICE, TICKET_SECONDS)
        properties = NO_FAILOVER | {
            "sasl.kerberos.min.time.before.relogin": "500",
            "sasl.kerberos.principal.to.local.rules": "RULE:[2:$1]",
            "min.insync.replicas": "2",
        }
        cluster = KerberizedCluster(self.work, self.kdc, ["millstream"] * 3, **properties)
        follower, near, far = cluster.brokers
        cluster.move(far, self.FAR_HOST, self.AWAY)
        self.start(cluster)
        for topic, leader in ("near", near), ("far", far):
            cluster.create_topic(topic, leader, brokers=[follower, leader])
            wait(f"{topic} is replicated", lambda it=leader, topic=topic: cluster.admin(it).produce(topic) == 0)

        def renewals() -> int:
            return self.kdc.count_logged("AS_REQ", "ISSUE", f"{SERVICE} for")

        with socket.create_server(("127.0.0.1", 0)) as silent, self.kdc.realm_at(self.AWAY, silent.getsockname()[1]):
            # Three nodes renew. Afterwards no ticket from before the outage is valid.
            before = renewals()
            wait("the renewals go on", lambda: renewals() >= before + 12, 7 * TICKET_SECONDS)
            cluster.relays[near, "INTERNAL"].drop_connections()
            self.assertEqual(cluster.admin(near).produce("near", timeout_ms=1000 * PROMPT_SECONDS), 0)
            # A node has waited for the other realm meanwhile.
            silent.setblocking(False)
            silent.accept()[0].close()


@millstream_only
class Failover(KerberosCase):
    def test_first_connection_to_a_leader_needs_no_kdc(self):
        cluster = KerberizedCluster(self.work, self.kdc, ["millstream"] * 3, **NO_FAILOVER)
        leader = cluster.brokers[2]
        cluster.move(leader, "127.0.0.3")
        self.start(cluster)

        def followers_have_tickets() -> bool:
            return self.kdc.count_logged("TGS_REQ", f"{SERVICE} for kafka/127.0.0.3") >= 2

        wait("the others have tickets for a broker that leads nothing", followers_have_tickets, 20)
        # The KDC logs a request before it responds, and takes one at a time.
        self.kdc.kinit(SERVICE)
        with self.kdc.dead():
            cluster.create_topic("orders", leader)
            self.assertEqual(cluster.admin(leader).produce("orders"), 0)
