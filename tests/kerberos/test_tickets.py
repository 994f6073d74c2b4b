"""Which tickets and tokens a broker accepts, and what it logs about the others."""

import random
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import ClassVar

from tests.harness import wait
from . import ticket_cache
from .case import KIND, KerberosCase, millstream_only
from .gss import Initiator
from .kdc import ENCRYPTION_TYPE, REALM, qualified
from .kerberized import SESSION_MS, KerberizedCluster
from .session import (
    NO_SECURITY_LAYER, SASL_AUTHENTICATION_FAILED, SERVICE, TOPIC_AUTHORIZATION_FAILED, Refused, Session,
)

# The broker's realm trusts the first, and does not know the second.
PARTNER, FOREIGN = "PARTNER.TEST", "FOREIGN.TEST"
# The default of sasl.server.max.receive.size.
RECEIVE_BYTES_MAX = 512 * 1024
# The default of clockskew in krb5.conf.
CLOCK_SKEW_SECONDS = 300
RULES = "sasl.kerberos.principal.to.local.rules"


class TicketCase(KerberosCase):
    """One broker, on which only User:alice may write to the topic `orders`."""

    RULES = "DEFAULT"
    PROPERTIES: ClassVar[dict[str, str]] = {}

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.kdc.add("alice")
        cls.cluster = cls.start(KerberizedCluster(cls.work, cls.kdc, [KIND], **{RULES: cls.RULES}, **cls.PROPERTIES))
        [cls.broker] = cls.cluster.brokers
        cls.cluster.create_topic("orders")
        cls.cluster.allow("alice", "orders")
        cls.alice = cls.kdc.kinit("alice", "-S", SERVICE)

    def connect(self, listener: str = "CLIENT") -> Session:
        return Session(self.cluster.ports[self.broker][listener])

    @contextmanager
    def refusal(self, session: Session, code: int | None = SASL_AUTHENTICATION_FAILED) -> Iterator[None]:
        """Expects the login to fail and the connection to close, while the broker goes on to serve others."""
        with self.assertRaises(Refused) as refused:
            yield
        # Whether Apache Kafka sends the code depends on the class of Java's exception, and on the JVM's options.
        codes = [code] if KIND == "millstream" else [SASL_AUTHENTICATION_FAILED, None]
        self.assertIn(refused.exception.code, codes, refused.exception)
        self.assertFalse(session.is_served())
        self.assertEqual(self.connect().login(self.alice).produce("orders"), 0)


class Tickets(TicketCase):
    OTHER_REALMS = PARTNER, FOREIGN
    RULES = f"RULE:[1:$1@$0](carol@{PARTNER})s/.*/alice/,DEFAULT"

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.kdc.trust(PARTNER)
        cls.kdc.add("bob", "alice/host1", "http/localhost", f"alice@{PARTNER}", f"carol@{PARTNER}")
        cls.kdc.add(f"alice@{FOREIGN}", f"kafka/localhost@{FOREIGN}")

    def test_login_with_and_without_mutual_authentication(self):
        for mutual in False, True:
            session = self.connect().login(self.alice, mutual=mutual)
            self.assertEqual((session.lifetime_ms, session.produce("orders")), (0, 0))

    def test_default_rule_maps_to_the_first_component(self):
        for principal, code in ("alice/host1", 0), ("bob", TOPIC_AUTHORIZATION_FAILED):
            self.assertEqual(self.connect().login(self.kdc.kinit(principal)).produce("orders"), code)

    def test_authorization_id_does_not_change_the_principal(self):
        session = self.connect().login(self.kdc.kinit("bob"), authorization_id="alice@EXAMPLE.TEST")
        self.assertEqual(session.produce("orders"), TOPIC_AUTHORIZATION_FAILED)

    def test_trusted_realm_needs_a_rule(self):
        self.assertEqual(self.connect().login(self.kdc.kinit(f"carol@{PARTNER}")).produce("orders"), 0)
        session, unmapped = self.connect(), self.kdc.kinit(f"alice@{PARTNER}")
        if KIND == "kafka":
            # It maps the principal after the login, and closes the connection at the first request.
            self.assertFalse(session.login(unmapped).is_served())
            return
        with self.refusal(session):
            session.login(unmapped)
        self.assert_logged(self.broker, f"alice@{PARTNER}", "principal.to.local.rules")

    def test_ticket_of_a_foreign_realm_is_refused(self):
        with self.refusal(session := self.connect()):
            session.login(self.kdc.kinit(f"alice@{FOREIGN}"), f"kafka/localhost@{FOREIGN}")

    def test_ticket_for_another_service_is_refused(self):
        with self.refusal(session := self.connect()):
            session.login(self.kdc.kinit("alice"), "http/localhost@EXAMPLE.TEST")
        self.assert_logged(self.broker, "http/localhost")

    def test_expired_ticket_is_refused(self):
        # The KDC issues a ticket with a negative lifetime, so nothing has to wait. The authenticator is fresh.
        valid, expired = (self.kdc.kinit("alice", "-S", SERVICE, "-l", lifetime) for lifetime in ("30m", "-30m"))
        for cache in valid, expired:
            ticket_cache.hide_expiry(cache)
        self.assertEqual(self.connect().login(valid).produce("orders"), 0)
        with self.refusal(session := self.connect()):
            session.login(expired)
        self.assert_logged(self.broker, "(?i)ticket.* expired")

    def test_clock_skew_is_refused_and_logged(self):
        cache = self.kdc.kinit("alice", "-S", SERVICE)
        ticket_cache.shift_clock(cache, 3 * CLOCK_SKEW_SECONDS)
        with self.refusal(session := self.connect()):
            session.login(cache)
        self.assert_logged(self.broker, "(?i)clock skew", "(?i)synchronize|NTP")

    def test_replayed_token_closes_the_connection_without_an_error_code(self):
        # Clients retry then, because a replay can be a false alarm (KAFKA-7119).
        initiator, session = Initiator(self.alice, SERVICE), self.connect()
        token = initiator.step()
        session.finish_login(initiator, session.begin_login(token))
        for listener in "CLIENT", "EXPIRING":
            with self.refusal(replayer := self.connect(listener), None):
                replayer.begin_login(token)
        self.assertEqual(session.produce("orders"), 0)

    @millstream_only
    def test_replay_with_other_unprotected_bytes_is_refused(self):
        def with_other_option(token: bytes) -> bytes:
            # The last of the AP-REQ's options, which has no meaning.
            options = bytes.fromhex("a20703050000000000")
            self.assertIn(options, token)
            return token.replace(options, options[:-1] + b"\x01", 1)

        token = Initiator(self.alice, SERVICE).step()
        self.connect().begin_login(with_other_option(token))
        with self.refusal(replayer := self.connect(), None):
            replayer.begin_login(token)

    def test_malformed_first_token_is_refused(self):
        noise, token = random.Random(1).randbytes, Initiator(self.alice, SERVICE).step()
        for name, malformed in {
            "garbage": noise(600),
            "one byte": b"\x60",
            "overlong length": b"\x60\x84\x7f\xff\xff\xff" + token[4:40],
            "truncated": token[:-20],
            "altered": token[:-1] + bytes([token[-1] ^ 1]),
            "large": token[:4] + noise(RECEIVE_BYTES_MAX // 2),
        }.items():
            with self.subTest(name), self.refusal(session := self.connect()):
                session.begin_login(malformed)

    def test_empty_first_token_is_refused(self):
        with self.refusal(session := self.connect()):
            session.begin_login(b"")

    def test_oversized_token_is_refused(self):
        with self.refusal(session := self.connect(), None):
            session.begin_login(bytes(RECEIVE_BYTES_MAX + 1))

    def test_malformed_last_token_is_refused(self):
        other = Initiator(self.alice, SERVICE)
        other.step()
        for name, make_token in {
            "empty": lambda _: b"",
            "not wrapped": lambda _: NO_SECURITY_LAYER,
            "of another context": lambda _: other.wrap(NO_SECURITY_LAYER),
            "too short": lambda initiator: initiator.wrap(NO_SECURITY_LAYER[:2]),
            "a security layer that was not offered": lambda initiator: initiator.wrap(b"\x04\0\x10\0"),
        }.items():
            with self.subTest(name):
                initiator, session = Initiator(self.alice, SERVICE), self.connect()
                session.begin_login(initiator.step())
                with self.refusal(session):
                    session.authenticate(make_token(initiator))

    def test_nothing_is_served_before_the_last_token(self):
        session = self.connect()
        session.begin_login(Initiator(self.alice, SERVICE).step())
        self.assertFalse(session.is_served())

    def test_session_ends_without_reauthentication(self):
        session = self.connect("EXPIRING").login(self.alice)
        self.assertEqual(session.lifetime_ms, SESSION_MS)
        wait("the session ends", lambda: not session.is_served())

    def test_reauthentication_keeps_the_principal(self):
        bob = self.kdc.kinit("bob")
        self.assertEqual(self.connect("EXPIRING").login(self.alice).login(self.alice).lifetime_ms, SESSION_MS)
        session = self.connect("EXPIRING").login(self.alice)
        with self.refusal(session):
            session.login(bob)


class PrefixedRules(TicketCase):
    PROPERTIES: ClassVar[dict[str, str]] = {
        f"listener.name.client.gssapi.{RULES}": "RULE:[1:$1](bob)s/.*/alice/,DEFAULT",
        f"listener.name.expiring.{RULES}": "",
    }

    def test_rules_with_the_prefix_of_the_mechanism_have_no_effect(self):
        self.kdc.add("bob")
        self.assertEqual(self.connect().login(self.kdc.kinit("bob")).produce("orders"), TOPIC_AUTHORIZATION_FAILED)
        self.assert_logged(self.broker, f"client.gssapi.{RULES} has no effect")

    def test_blank_rules_map_nobody(self):
        session = self.connect("EXPIRING")
        if KIND == "kafka":
            self.assertFalse(session.login(self.alice).is_served())
            return
        with self.refusal(session):
            session.login(self.alice)


class KeyVersions(TicketCase):
    def test_only_the_principals_own_key_fits_another_version_number(self):
        self.kdc.admin("modprinc", "-kvno", "5", SERVICE)
        self.assertEqual(self.connect().login(self.kdc.kinit("alice")).produce("orders"), 0)

        # The keytab has the KDC's next key for the service, but as that of another principal.
        self.kdc.admin("cpw", "-pw", "secret", SERVICE)
        salt = f"{REALM}kafkalocalhost"

        def add_key(principal: str) -> None:
            entry = f"addent -password -p {qualified(principal)} -k 2 -e {ENCRYPTION_TYPE} -s {salt}"
            script = f"{entry}\nsecret\nwkt {self.kdc.keytab(SERVICE)}\n"
            subprocess.run(["ktutil"], input=script, text=True, check=True, capture_output=True)

        add_key("http/localhost")
        with self.refusal(session := self.connect()):
            session.login(self.kdc.kinit("alice"))
        # Principals of one account in Active Directory have the same key.
        add_key(SERVICE)
        self.assertEqual(self.connect().login(self.kdc.kinit("alice")).produce("orders"), 0)


class KeyChange(TicketCase):
    def test_new_key_works_without_a_restart(self):
        established = self.connect().login(self.alice)
        self.kdc.change_key(SERVICE)
        new_ticket = self.kdc.kinit("alice", "-S", SERVICE)
        with self.refusal(session := self.connect()):
            session.login(new_ticket)
        self.assert_logged(self.broker, "kvno 2", "klist -k")

        self.kdc.export_key(SERVICE)
        for session in self.connect().login(new_ticket), self.connect().login(self.alice), established:
            self.assertEqual(session.produce("orders"), 0)
