"""What `serve --check` says of Kerberos settings, and the configurations that start without any."""

import subprocess
from pathlib import Path

from tests.harness import Node, free_ports, wait
from tests.harness.protocol import Connection
from .case import KerberosCase, millstream_only
from .kerberized import MODULE, PLAIN_ACCOUNTS, KerberizedCluster, keytab_login
from .session import SERVICE

CLIENT_LOGIN = "listener.name.client.gssapi.sasl.jaas.config"


def check(node: Node) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*node.before, *node.command(), "--check"], capture_output=True, text=True, timeout=60)


@millstream_only
class Check(KerberosCase):
    def setUp(self) -> None:
        self.node = KerberizedCluster(self.work / self.id(), self.kdc, ["millstream"] * 3, voters=3).brokers[0]

    def assert_fails(self, *texts: str | Path) -> None:
        done = check(self.node)
        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
        for text in texts:
            self.assertIn(str(text), done.stderr)

    def test_valid_settings_pass_without_the_kdc(self):
        with self.kdc.dead():
            done = check(self.node)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_missing_keytab_is_named(self):
        missing = self.work / "missing.keytab"
        self.node.properties[CLIENT_LOGIN] = keytab_login(missing, SERVICE)
        self.assert_fails("CLIENT", missing, "correct its path")

    def test_principal_that_the_keytab_lacks_is_named(self):
        self.node.properties[CLIENT_LOGIN] = keytab_login(self.kdc.keytab(SERVICE), "kafka/elsewhere")
        self.assert_fails("CLIENT", "kafka/elsewhere", self.kdc.keytab(SERVICE), "klist")

    def test_listener_needs_a_principal(self):
        for option in "", 'principal="*"':
            login = f'{MODULE} useKeyTab=true storeKey=true keyTab="{self.kdc.keytab(SERVICE)}" {option};'
            self.node.properties[CLIENT_LOGIN] = login
            self.assert_fails("CLIENT", "a principal other than *")

    def test_missing_service_name_is_named(self):
        del self.node.properties["sasl.kerberos.service.name"]
        self.assert_fails("sasl.kerberos.service.name")

    def test_service_name_that_the_kdc_lacks_is_named(self):
        self.node.properties["sasl.kerberos.service.name"] = "kafak"
        self.assert_fails("kafak/", "sasl.kerberos.service.name")

    def test_rules_must_map_the_nodes(self):
        self.node.properties["sasl.kerberos.principal.to.local.rules"] = "RULE:[1:$1]"
        self.assert_fails("sasl.kerberos.principal.to.local.rules", SERVICE)

    def test_principal_that_only_accepts_need_not_log_in(self):
        self.kdc.add("kafka/acceptor")
        login = keytab_login(self.kdc.keytab("kafka/acceptor"), "kafka/acceptor")
        self.kdc.change_key("kafka/acceptor")
        self.node.properties[CLIENT_LOGIN] = login
        self.assert_fails("current key")
        self.node.properties[CLIENT_LOGIN] = login.replace(";", " isInitiator=false;")
        done = check(self.node)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_likely_mistakes_cause_warnings(self):
        self.assertNotRegex(check(self.node).stderr, "advertises|super.users")
        self.node.properties["super.users"] = f"User:{SERVICE}"
        advertised = self.node.properties["advertised.listeners"]
        self.node.properties["advertised.listeners"] = advertised.replace("CLIENT://localhost", "CLIENT://127.0.0.1")
        done = check(self.node)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("listener INTERNAL as User:kafka, who has no ACL", done.stderr)
        self.assertIn("listener CLIENT advertises 127.0.0.1", done.stderr)

    def test_missing_library_names_its_package(self):
        (self.node.directory / "libgssapi_krb5.so.2").touch()
        self.node.before = ["env", f"LD_LIBRARY_PATH={self.node.directory}"]
        self.assert_fails("libgssapi_krb5.so.2", "libgssapi-krb5-2", "krb5-libs")

    def test_invalid_rule_is_named(self):
        self.node.properties["sasl.kerberos.principal.to.local.rules"] = "RULE:[one:$1]"
        self.assert_fails("sasl.kerberos.principal.to.local.rules", "RULE:[one:$1]")


@millstream_only
class GssapiByDefault(KerberosCase):
    """A single node needs no login of its own, so properties whose default is GSSAPI may stay unset."""

    def assert_starts(self, protocol: str, properties: dict[str, str], java_options: str = "") -> None:
        port, controller_port = free_ports(2)
        node = Node("millstream", 1, self.work / self.id(), ("127.0.0.1", port), {
            "listeners": f"CLIENT://127.0.0.1:{port}",
            "inter.broker.listener.name": "CLIENT",
            "listener.security.protocol.map": f"CLIENT:{protocol},CONTROLLER:SASL_PLAINTEXT",
            "millstream.metrics.listener": "",
            "num.shards": "1",
            **properties,
        })
        if "controller.listener.names" in properties:
            node.properties["listeners"] += f",CONTROLLER://127.0.0.1:{controller_port}"
            node.properties["controller.quorum.voters"] = f"1@127.0.0.1:{controller_port}"
        node.before = ["env", f"KAFKA_OPTS={java_options}"]
        done = check(node)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.addCleanup(node.kill)
        node.start()
        connection = Connection(port, None if protocol == "PLAINTEXT" else "admin")
        wait("the broker serves", lambda: connection.call("DescribeCluster", {})["Brokers"])

    def test_inter_broker_mechanism_may_be_unset(self):
        plain = {"sasl.enabled.mechanisms": "PLAIN", "listener.name.client.plain.sasl.jaas.config": PLAIN_ACCOUNTS}
        self.assert_starts("SASL_PLAINTEXT", plain)

    def test_mechanisms_of_the_controller_listener_may_be_unset(self):
        combined = {"process.roles": "broker,controller", "controller.listener.names": "CONTROLLER"}
        self.assert_starts("PLAINTEXT", combined)

    def test_unused_kerberos_module_is_ignored(self):
        jaas, unused = self.work / "server.jaas", keytab_login(self.work / "missing.keytab", SERVICE)
        jaas.write_text(f"KafkaServer {{\n{unused}\n{PLAIN_ACCOUNTS}\n}};\n")
        options = f"-Djava.security.auth.login.config={jaas}"
        self.assert_starts("SASL_PLAINTEXT", {"sasl.enabled.mechanisms": "PLAIN"}, options)
