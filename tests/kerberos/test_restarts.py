"""The property of `cluster check`: after any change, it allows a node's stop if and only if that node then rejoins.

Each case applies one change, asks, restarts the node anyway, and undoes the change. RESTART_CASES sets how many cases
are drawn (default: all), and RESTART_SEED which.
"""

import json
import os
import random
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path

from tests.acls.fixture import acl, exact_filter
from tests.harness import Failed, Node, say, wait
from tests.harness.nodes import wait_until_released
from .case import KerberosCase, millstream_only
from .kdc import qualified, run_tool
from .kerberized import PROTOCOLS, KerberizedCluster, keytab_login, listeners, write_properties
from .session import SERVICE

Change = Callable[[Node], AbstractContextManager[None]]

# A node that is predicted not to rejoin gets this long to prove the opposite. The others take about 2 s.
REFUTATION_SECONDS = 15
REJOIN_SECONDS = 120
BROKER_ACL = acl("broker", "ClusterAction", "Cluster", "kafka-cluster")
INTERNAL_LOGIN = "listener.name.internal.plain.sasl.jaas.config"


def plain_login(password: str, accepted: str, others: str = "") -> str:
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    return f'{module} username="broker" password="{password}" user_broker="{accepted}" {others};'


class Authority:
    """A CA whose files are in a directory of its own."""

    def __init__(self, directory: Path):
        directory.mkdir()
        self.directory, self.key, self.file = directory, directory / "ca.key", directory / "ca.pem"
        run_tool("openssl", "req", "-x509", *self.new_key(self.key), "-out", self.file,
                 "-subj", f"/CN={directory.name}")
        self.certificate = self.file.read_bytes()

    @staticmethod
    def new_key(path: Path) -> list[str | Path]:
        return ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", path]

    def issue(self, host: str = "localhost", days: int = 30) -> tuple[bytes, bytes]:
        """A new key and its certificate."""
        key, request = self.directory / "key", self.directory / "request"
        run_tool("openssl", "req", *self.new_key(key), "-out", request, "-subj", f"/CN={host}",
                 "-addext", f"subjectAltName=DNS:{host}")
        issued = run_tool("openssl", "x509", "-req", "-in", request, "-CA", self.file, "-CAkey", self.key,
                          "-days", str(days), "-copy_extensions", "copy")
        return key.read_bytes(), issued.encode()

    def key_store(self, host: str = "localhost", days: int = 30) -> bytes:
        return b"".join(self.issue(host, days))


@contextmanager
def replaced(path: Path, content: bytes | None) -> Iterator[None]:
    """The file has this content, or is missing."""

    def put(content: bytes | None) -> None:
        if content is None:
            path.unlink(missing_ok=True)
        else:
            path.with_suffix(".new").write_bytes(content)
            path.with_suffix(".new").replace(path)

    original = path.read_bytes() if path.exists() else None
    put(content)
    try:
        yield
    finally:
        put(original)


@contextmanager
def configured(node: Node, name: str, value: str) -> Iterator[None]:
    """The node's properties file has this line, which the running process has not read."""
    original = node.properties
    node.properties = original | {name: value}
    node.command()
    try:
        yield
    finally:
        node.properties = original
        node.command()


@millstream_only
class Restarts(KerberosCase):
    """Three combined nodes with files of their own. All listeners between them have TLS with client certificates. The
    controllers log in with Kerberos, and the brokers with a password, as a user who has ClusterAction by an ACL."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.kdc.add("other")
        cls.ours, cls.theirs = Authority(cls.work / "ours"), Authority(cls.work / "theirs")
        cluster = KerberizedCluster(cls.work, cls.kdc, ["millstream"] * 3, voters=3)
        protocols = PROTOCOLS | {"INTERNAL": "SASL_SSL"}
        for node in cluster.brokers:
            (node.directory / "keystore").write_bytes(cls.ours.key_store())
            (node.directory / "truststore").write_bytes(cls.ours.certificate)
            shutil.copy(cls.kdc.keytab(SERVICE), node.directory / "keytab")
            login = keytab_login(node.directory / "keytab", SERVICE)
            del node.properties["listener.name.internal.gssapi.sasl.jaas.config"]
            node.properties |= {name: login for name in node.properties if name.endswith("gssapi.sasl.jaas.config")}
            node.properties |= {
                "listener.security.protocol.map": ",".join(map(":".join, protocols.items())),
                "listener.name.internal.sasl.enabled.mechanisms": "PLAIN",
                "listener.name.internal.ssl.client.auth": "required",
                "listener.name.controller.ssl.client.auth": "required",
                "sasl.mechanism.inter.broker.protocol": "PLAIN",
                INTERNAL_LOGIN: plain_login("secret", "secret"),
                "ssl.keystore.location": str(node.directory / "keystore"),
                "ssl.truststore.location": str(node.directory / "truststore"),
                "min.insync.replicas": "2",
            }
        cls.cluster = cls.start(cluster)
        cls.cluster.administer("CreateAcls", {"Creations": [BROKER_ACL]})
        cls.cluster.create_topic("orders", *cluster.brokers)

    def changes(self) -> dict[str, Change]:
        def file(name: str, content: Callable[[], bytes | None]) -> Change:
            return lambda node: replaced(node.directory / name, content())

        def setting(name: str, value: str) -> Change:
            return lambda node: configured(node, name, value)

        def merged_keytab() -> bytes:
            # The first two bytes are the format's version.
            return keytab(SERVICE).read_bytes() + keytab("other").read_bytes()[2:]

        ours, theirs, keytab = self.ours, self.theirs, self.kdc.keytab
        return {
            "a renewed certificate": file("keystore", ours.key_store),
            "a certificate of another CA": file("keystore", theirs.key_store),
            "an expired certificate": file("keystore", partial(ours.key_store, days=-1)),
            "a certificate for another host": file("keystore", partial(ours.key_store, "elsewhere")),
            "a certificate for another key": file("keystore", lambda: ours.issue()[0] + ours.issue()[1]),
            "half a key store": file("keystore", lambda: ours.key_store()[:400]),
            "no key store": file("keystore", lambda: None),
            "a key store at a new path": partial(self.other_key_store, "localhost"),
            "a key store for another host at a new path": partial(self.other_key_store, "elsewhere"),
            "another CA beside ours": file("truststore", lambda: theirs.certificate + ours.certificate),
            "an expired entry beside ours": file("truststore", lambda: theirs.issue(days=-1)[1] + ours.certificate),
            "another CA in place of ours": file("truststore", lambda: theirs.certificate),
            "an empty trust store": file("truststore", lambda: b""),
            "no keytab": file("keytab", lambda: None),
            "another principal's keytab": file("keytab", keytab("other").read_bytes),
            "a further principal": file("keytab", merged_keytab),
            "a new key at the KDC only": partial(self.new_key, False),
            "a new key in all keytabs": partial(self.new_key, True),
            "a KDC that is down": lambda _: self.kdc.dead(),
            "a disabled principal": self.disabled_principal,
            "a new password on this node only": setting(INTERNAL_LOGIN, plain_login("new", "new")),
            "a password that it does not accept itself": setting(INTERNAL_LOGIN, plain_login("secret", "new")),
            "a further user": setting(INTERNAL_LOGIN, plain_login("secret", "secret", 'user_new="new"')),
            "an invalid property": setting("num.partitions", "many"),
            "a port that is in use": self.taken_port,
            "another node id": setting("node.id", "7"),
            "no ACL for the brokers": lambda _: self.changed_acl(BROKER_ACL, False),
            "an ACL for a client": lambda _: self.changed_acl(acl("alice", "Read", "Topic", "orders"), True),
            "a log directory that cannot be made": setting("log.dirs", str(ours.file / "data")),
            "another cluster's disk": self.foreign_disk,
            "a file in the log directory": file("data/notes.txt", lambda: b"notes"),
            "a directory in the log directory": self.foreign_directory,
        }

    @contextmanager
    def other_key_store(self, host: str, node: Node) -> Iterator[None]:
        path = node.directory / "other-keystore"
        path.write_bytes(self.ours.key_store(host))
        with configured(node, "ssl.keystore.location", str(path)):
            yield

    @contextmanager
    def new_key(self, is_distributed: bool, _: Node) -> Iterator[None]:
        def distribute() -> None:
            for node in self.cluster.brokers:
                shutil.copy(self.kdc.keytab(SERVICE), node.directory / "keytab.new").replace(node.directory / "keytab")

        self.kdc.change_key(SERVICE)
        self.kdc.export_key(SERVICE)
        if is_distributed:
            distribute()
        try:
            yield
        finally:
            distribute()

    @contextmanager
    def disabled_principal(self, _: Node) -> Iterator[None]:
        self.kdc.admin("modprinc", "-allow_tix", qualified(SERVICE))
        try:
            yield
        finally:
            self.kdc.admin("modprinc", "+allow_tix", qualified(SERVICE))

    @contextmanager
    def changed_acl(self, entry: dict, exists: bool) -> Iterator[None]:
        def put(exists: bool) -> None:
            if exists:
                self.cluster.administer("CreateAcls", {"Creations": [entry]})
            else:
                self.cluster.administer("DeleteAcls", {"Filters": [exact_filter(entry)]})
            for node in filter(lambda it: it.process, self.cluster.brokers):
                connection = self.cluster.admin(node)
                described = partial(connection.call, "DescribeAcls", exact_filter(entry))
                wait(f"{node} has the change", lambda described=described: bool(described()["Resources"]) == exists)

        put(exists)
        try:
            yield
        finally:
            put(not exists)

    def taken_port(self, node: Node) -> AbstractContextManager[None]:
        own, other = (self.cluster.ports[it]["EXPIRING"] for it in (node, self.cluster.brokers[0]))
        return configured(node, "listeners", node.properties["listeners"].replace(f":{own}", f":{other}"))

    def foreign_disk(self, node: Node) -> AbstractContextManager[None]:
        path = node.directory / "foreign"
        path.mkdir(exist_ok=True)
        (path / "meta.properties").write_text(f"version=1\nnode.id={node.number}\ncluster.id={'A' * 22}\n")
        return configured(node, "log.dirs", f"{node.properties['log.dirs']},{path}")

    @contextmanager
    def foreign_directory(self, node: Node) -> Iterator[None]:
        path = node.directory / "data/backup"
        path.mkdir()
        try:
            yield
        finally:
            path.rmdir()

    def ask(self, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
        return self.cluster.run(*arguments, given=given)

    def has_rejoined(self, node: Node) -> bool:
        """It follows the quorum and both other leaders, and leads a partition whose followers are in sync."""
        quorum = self.ask("cluster", "quorum", "--json", "--timeout", "3")
        if quorum.returncode != 0 or any(it["lag"] for it in json.loads(quorum.stdout)["voters"]):
            return False
        self.ask("cluster", "elect", "--topic", "orders", "--timeout", "3")
        states = self.leaders_and_isrs()
        if node.number not in (leader for leader, _ in states) or any(len(isr) < 3 for _, isr in states):
            return False
        # If no ISR shrinks meanwhile, an acknowledgement shows that both followers fetch.
        produce = ("produce", "orders", "--acks", "all", "--timeout", "3", "--partition")
        are_acknowledged = all(self.ask(*produce, str(it), given="x\n").returncode == 0 for it in range(len(states)))
        return are_acknowledged and self.leaders_and_isrs() == states

    def leaders_and_isrs(self) -> list[tuple[int, list[int]]]:
        described = self.cluster.admin(self.cluster.brokers[0]).call("Metadata", {"Topics": [{"Name": "orders"}]})
        return [(it["LeaderId"], it["IsrNodes"]) for it in described["Topics"][0]["Partitions"]]

    def rejoins(self, node: Node, seconds: float) -> bool:
        # The port of a change may never be released.
        wait_until_released(listeners("127.0.0.1", self.cluster.ports[node]))
        node.has_run = False
        node.start(wait_for_port=False)
        until = time.monotonic() + seconds
        while time.monotonic() < until and node.process.poll() is None:
            with suppress(Failed, OSError):
                if self.has_rejoined(node):
                    return True
            time.sleep(0.2)
        return False

    def test_check_allows_a_stop_if_and_only_if_the_node_rejoins(self) -> None:
        seed = int(os.environ.get("RESTART_SEED", random.randrange(1 << 32)))
        draws, changes = random.Random(seed), self.changes()
        names = draws.sample(list(changes), int(os.environ.get("RESTART_CASES", len(changes))))
        say(f"RESTART_SEED={seed}")
        wrong = []
        for name in names:
            # The first node is the one that is asked.
            node = draws.choice(self.cluster.brokers[1:])
            self.cluster.wait_until_stoppable(node)
            with changes[name](node):
                asked = self.ask("cluster", "check", "--stop", str(node.number))
                self.assertIn(asked.returncode, (0, 3), asked.stderr)
                is_allowed = asked.returncode == 0
                node.stop()
                has_rejoined = self.rejoins(node, REJOIN_SECONDS if is_allowed else REFUTATION_SECONDS)
                say(f"{name}: rejoins: {has_rejoined}; {asked.stdout.strip()}")
                if has_rejoined != is_allowed:
                    wrong.append(name)
                if not (has_rejoined and is_allowed):
                    node.kill()
            if node.process is None:
                self.assertTrue(self.rejoins(node, REJOIN_SECONDS), f"after {name} is undone")
        self.assertEqual(wrong, [])

    def test_health_reports_an_outdated_key_that_a_login_has_shown_until_the_keytab_is_corrected(self) -> None:
        node = self.cluster.brokers[0]

        def kinds() -> list[str]:
            return [it["kind"] for it in json.loads(self.ask("cluster", "health", "--json").stdout)["reasons"]]

        self.cluster.eventually("cluster", "health")
        with self.new_key(False, node):
            login = {"sasl.jaas.config": keytab_login(self.kdc.keytab("other"), "other")}
            config = write_properties(self.work / "other.properties", self.cluster.client_properties() | login)
            command = [node.binary, "topics", "list", "-b", self.cluster.address("CLIENT"), "--command-config", config]
            self.assertIn("SASL", subprocess.run(command, capture_output=True, text=True, timeout=120).stderr)
            wait("the cluster is unhealthy", lambda: "failed_restart_trial" in kinds(), 60)
            self.assert_logged(node, "a restart would fail", "keytab")
            rejections = self.kdc.count_logged("PREAUTH_FAILED")
            self.assertEqual(self.ask("cluster", "check", "--stop", str(node.number)).returncode, 3)
            # The two other nodes try their keys once, and this one does not try its key again.
            self.assertLessEqual(self.kdc.count_logged("PREAUTH_FAILED"), rejections + 2)
        self.cluster.eventually("cluster", "health")
        self.assert_logged(node, "a restart would work again")
