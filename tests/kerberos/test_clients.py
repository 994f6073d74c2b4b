"""The Java client, librdkafka and franz-go log in, and ACLs apply to the names that the rules give them."""

from collections.abc import Callable

from .case import KIND, KerberosCase
from .clients import DENIED, OK, REAUTHENTICATE, REFUSED, ROUND_TRIP, Attempt, with_franz_go, with_java, with_kcat
from .kdc import REALM, qualified
from .kerberized import PROTOCOLS, KerberizedCluster

RULES = [
    f"RULE:[2:$1@$0](kafka@{REALM})s/@.*//",
    f"RULE:[1:$1@$0](alice@{REALM})s/.*/orders-team/",
    f"RULE:[2:$2-$1@$0](app-.*@{REALM})s/@.*///L",
]
# By those rules: User:orders-team, User:app-billing, and no name.
ALICE, BILLING, UNMAPPED = "alice", "Billing/app", "mallory"


class Clients(KerberosCase):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.kdc.add(ALICE, BILLING, UNMAPPED)
        cluster = KerberizedCluster(cls.work, cls.kdc, [KIND], sasl_kerberos_principal_to_local_rules=",".join(RULES))
        cls.cluster = cls.start(cluster)
        for topic in "orders", "invoices":
            cls.cluster.create_topic(topic)
        cls.cluster.allow("orders-team", "orders")
        cls.cluster.allow("app-billing", "invoices")
        # Names that the rules do not give.
        for user in ALICE, qualified(ALICE), UNMAPPED, qualified(UNMAPPED):
            cls.cluster.allow(user, "invoices")

    def check(self, client: Callable[..., list[str]], can_reauthenticate: bool) -> None:
        cases = [
            (ROUND_TRIP, "CLIENT", ALICE, "orders", OK),
            (ROUND_TRIP, "SECURE", BILLING, "invoices", OK),
            (ROUND_TRIP, "CLIENT", ALICE, "invoices", DENIED),
            (ROUND_TRIP, "SECURE", BILLING, "orders", DENIED),
        ]
        # Apache Kafka closes the connection after the login, and clients retry until they time out.
        if KIND == "millstream":
            cases.append((ROUND_TRIP, "CLIENT", UNMAPPED, "invoices", REFUSED))
        if can_reauthenticate:
            cases.append((REAUTHENTICATE, "EXPIRING", ALICE, "orders", OK))
        attempts = [
            Attempt(action, self.cluster.address(listener), PROTOCOLS[listener], qualified(principal),
                    str(self.kdc.keytab(principal)), topic)
            for action, listener, principal, topic, _ in cases
        ]
        outcomes = client(self.cluster.certificate, attempts)
        self.assertEqual([(*case[:-1], outcome) for case, outcome in zip(cases, outcomes, strict=True)], cases)

    def test_java(self):
        self.check(with_java, can_reauthenticate=True)

    def test_franz_go(self):
        self.check(with_franz_go, can_reauthenticate=True)

    def test_librdkafka(self):
        self.check(with_kcat, can_reauthenticate=False)
