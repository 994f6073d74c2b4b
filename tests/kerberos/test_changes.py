"""Keytabs and rules that change under three combined nodes."""

import os
import shutil
import subprocess

from tests.harness import MILLSTREAM, Node, start_together, stop_together, wait
from .case import KerberosCase, millstream_only
from .kerberized import NO_FAILOVER, PROTOCOLS, KerberizedCluster, keytab_login, write_properties
from .session import SERVICE, Session

LOGINS = [f"listener.name.{name.lower()}.gssapi.sasl.jaas.config" for name in PROTOCOLS]
RULES = "sasl.kerberos.principal.to.local.rules"


@millstream_only
class Changes(KerberosCase):
    """Each node has its own copy of the keytab."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.kdc.add("admin")
        cluster = KerberizedCluster(cls.work, cls.kdc, ["millstream"] * 3, voters=3, **NO_FAILOVER)
        cls.keytabs = {node: cls.work / f"{node.number}.keytab" for node in cluster.brokers}
        for node, keytab in cls.keytabs.items():
            shutil.copy(cls.kdc.keytab(SERVICE), keytab)
            node.properties |= dict.fromkeys(LOGINS, keytab_login(keytab, SERVICE))
            node.properties["super.users"] += ";User:svc"
        cls.cluster = cls.start(cluster)

    def alter(self, node: Node, settings: dict[str, str | None]) -> None:
        """Returns when the node has applied the change. None deletes a setting."""
        configs = [{"Name": name, "ConfigOperation": int(it is None), "Value": it} for name, it in settings.items()]
        resource, admin = {"ResourceType": 4, "ResourceName": str(node.number)}, self.cluster.admin(node)
        change = {"Resources": [resource | {"Configs": configs}]}
        [response] = admin.call("IncrementalAlterConfigs", change)["Responses"]
        self.assertEqual(response["ErrorCode"], 0, response)

        def is_applied() -> bool:
            request = {"Resources": [resource | {"ConfigurationKeys": list(settings)}]}
            described = admin.call("DescribeConfigs", request)["Results"][0]["Configs"]
            dynamic = {it["Name"] for it in described if it["ConfigSource"] == 2}
            return dynamic == {name for name, value in settings.items() if value is not None}

        wait(f"{node} has the change", is_applied)

    def restart(self) -> None:
        stop_together(self.cluster.brokers)
        start_together(self.cluster.brokers)
        for node in self.cluster.brokers:
            wait(f"{node} has rejoined", lambda node=node: self.cluster.sees_all_brokers(node))

    def test_restart_uses_a_keytab_that_was_moved_dynamically(self):
        node = self.cluster.brokers[2]
        old, moved = self.keytabs[node], shutil.copy(self.keytabs[node], self.work / "moved.keytab")
        self.alter(node, dict.fromkeys(LOGINS, keytab_login(moved, SERVICE)))
        old.unlink()
        self.restart()
        self.assertTrue(Session(node.port).login(self.kdc.kinit("admin")).is_served())

    def test_deleted_rule_stays_deleted_after_a_restart(self):
        for node in self.cluster.brokers:
            self.alter(node, {RULES: "RULE:[2:$1]s/kafka/svc/,DEFAULT"})
        self.restart()
        for node in self.cluster.brokers:
            self.alter(node, {RULES: None})
            node.properties["super.users"] = "User:kafka;User:admin"
        self.restart()
        for node in self.cluster.brokers:
            self.assertNotRegex(node.log, "User:svc.* denied")

    def test_broken_keytab_is_reported_until_it_is_mended(self):
        def health():
            return self.cluster.run("cluster", "health").stdout

        node = self.cluster.brokers[1]
        keytab, content = self.keytabs[node], self.keytabs[node].read_bytes()
        self.addCleanup(keytab.write_bytes, content)
        keytab.write_bytes(content[:20])
        wait("health names the keytab", lambda: f"broker {node.number} refuses Kerberos logins" in health())
        check = self.cluster.run("cluster", "check", "--stop", str(node.number))
        self.assertIn("would not restart", check.stdout + check.stderr)

        config = write_properties(self.work / "client.properties", self.cluster.client_properties())
        command = [MILLSTREAM, "cluster", "health", "-b", self.cluster.address("CLIENT"), "--command-config", config]
        environment = os.environ | {"KRB5CCNAME": str(self.kdc.kinit("admin"))}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
        self.assertIn(f"broker {node.number} responds, but refuses this client", done.stdout)

        keytab.write_bytes(content)
        wait("the keytab works again", lambda: "Kerberos" not in health())
