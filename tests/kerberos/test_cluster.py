"""Three combined nodes that log in to each other with GSSAPI, and the command line as their client."""

import json
import os
import subprocess

from tests.harness import MILLSTREAM, wait
from .case import KIND, KerberosCase, millstream_only
from .kdc import qualified, run_tool
from .kerberized import MODULE, NO_FAILOVER, PLAIN_ACCOUNTS, KerberizedCluster, keytab_login, write_properties
from .session import SERVICE, Session


class ThreeNodes(KerberosCase):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.kdc.add("alice", "bob", "admin")
        cluster = KerberizedCluster(cls.work, cls.kdc, [KIND] * 3, voters=3, **NO_FAILOVER)
        cls.configure_like_java(cluster)
        cls.cluster = cls.start(cluster)
        cls.cluster.create_topic("orders")
        cls.cluster.allow("alice", "orders")

    @classmethod
    def configure_like_java(cls, cluster: KerberizedCluster) -> None:
        """The last node has its logins, its service name and the Kerberos configuration only from KAFKA_OPTS."""
        node, jaas = cluster.brokers[-1], cls.work / "server.jaas"
        login = keytab_login(cls.kdc.keytab(SERVICE), SERVICE).replace(";", ' serviceName="kafka";')
        jaas.write_text(f"KafkaServer {{\n    {login}\n    {PLAIN_ACCOUNTS}\n}};\n")
        node.properties = {
            name: value
            for name, value in node.properties.items()
            if not name.endswith(("sasl.jaas.config", "sasl.kerberos.service.name"))
        }
        options = [f"-Djava.security.auth.login.config={jaas}", f"-Djava.security.krb5.conf={cls.kdc.config}"]
        node.java_options += options
        node.before = ["env", "-u", "KRB5_CONFIG", f"KAFKA_OPTS={' '.join(options)}"]

    def command_line(
        self, *arguments: str, properties: dict[str, str], listener: str = "CLIENT", given: str = "", **variables: str
    ) -> subprocess.CompletedProcess[str]:
        properties = self.cluster.client_properties(listener) | properties
        config = write_properties(self.work / "client.properties", properties)
        command = [MILLSTREAM, *arguments, "-b", self.cluster.address(listener), "--command-config", config]
        return subprocess.run(command, input=given, env=os.environ | variables, capture_output=True, text=True,
                              timeout=120)

    def output(self, *arguments: str, **options) -> str:
        done = self.command_line(*arguments, **options)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertNotIn("no effect", done.stderr)
        return done.stdout

    def logins(self, principal: str) -> dict[str, dict]:
        """Each way to give a client its credentials, as options of `command_line`."""
        keytab, cache, jaas = self.kdc.keytab(principal), self.kdc.kinit(principal), self.work / "client.jaas"
        jaas.write_text(f"KafkaClient {{\n    {keytab_login(keytab, principal)}\n}};\n")
        librdkafka = {"sasl.kerberos.keytab": str(keytab), "sasl.kerberos.principal": qualified(principal)}
        from_cache = f"{MODULE} useTicketCache=true"
        return {
            "keytab": {"properties": {"sasl.jaas.config": keytab_login(keytab, principal)}, "listener": "SECURE"},
            "keytab in a JAAS file": {"properties": {}, "KAFKA_OPTS": f"-Djava.security.auth.login.config={jaas}"},
            "keytab as for librdkafka": {"properties": librdkafka},
            "default cache": {"properties": {}, "KRB5CCNAME": f"FILE:{cache}"},
            "default cache by JAAS": {"properties": {"sasl.jaas.config": f"{from_cache};"}, "KRB5CCNAME": str(cache)},
            "named cache": {"properties": {"sasl.jaas.config": f'{from_cache} ticketCache="{cache}";'}},
            "cache by URL": {"properties": {"sasl.jaas.config": f'{from_cache} ticketCache="file:{cache}";'}},
            "cache before a missing keytab": {
                "properties": {"sasl.jaas.config": f'{from_cache} useKeyTab=true keyTab="{keytab}.missing";'},
                "KRB5CCNAME": str(cache),
            },
        }

    def test_every_node_replicates_from_every_other(self):
        cache = self.kdc.kinit("alice")
        for node in self.cluster.brokers:
            topic = f"led-by-{node.number}"
            self.cluster.create_topic(topic, node)
            self.cluster.allow("alice", topic)
            session = Session(node.port).login(cache)
            wait(f"{topic} is replicated", lambda session=session, topic=topic: session.produce(topic) == 0)

    @millstream_only
    def test_rules_that_would_lock_the_nodes_out_are_refused(self):
        def alter(rules):
            setting = {"Name": "sasl.kerberos.principal.to.local.rules", "ConfigOperation": 0, "Value": rules}
            node = self.cluster.brokers[0]
            resource = {"ResourceType": 4, "ResourceName": str(node.number), "Configs": [setting]}
            request = {"Resources": [resource], "ValidateOnly": True}
            return self.cluster.admin(node).call("IncrementalAlterConfigs", request)["Responses"][0]

        self.assertIn("would reject this node's own login", alter("RULE:[1:$1]")["ErrorMessage"])
        self.assertIn("as User:svc: first add", alter("RULE:[2:$1]s/kafka/svc/,DEFAULT")["ErrorMessage"])
        self.assertEqual(alter("RULE:[1:$1],RULE:[2:$1]")["ErrorCode"], 0)

    def test_command_line_logs_in_from_a_keytab_or_a_ticket_cache(self):
        for name, login in self.logins("alice").items():
            with self.subTest(name):
                self.output("produce", "orders", given=name, **login)
                self.assertEqual(self.output("consume", "orders", "--exit", **login).splitlines()[-1], name)

    def test_principal_is_found_in_any_cache_of_a_collection(self):
        collection = f"DIR:{self.work}/collection"
        # The last one's cache becomes the primary.
        for user in "alice", "bob":
            run_tool("env", f"KRB5CCNAME={collection}", "kinit", "-k", "-t", self.kdc.keytab(user), qualified(user))

        def produce(user: str, option: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
            login = {"sasl.jaas.config": f'{MODULE} useTicketCache=true principal="{qualified(user)}" {option};'}
            return self.command_line("produce", "orders", given=user, properties=login, **variables)

        for done in produce("alice", KRB5CCNAME=collection), produce("alice", f'ticketCache="{collection}"'):
            self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("not that of admin", produce("admin", KRB5CCNAME=collection).stderr)

    def test_keytab_login_neither_uses_nor_changes_the_default_cache(self):
        cache = self.kdc.kinit("alice")
        before, as_bob = cache.read_bytes(), self.logins("bob")["keytab"]
        done = self.command_line("produce", "orders", given="denied", KRB5CCNAME=str(cache), **as_bob)
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, "(?i)authoriz")
        self.assertEqual(cache.read_bytes(), before)

    def test_exit_leaves_the_library_to_threads_that_still_use_it(self):
        done = self.command_line("topics", "list", LD_DEBUG="files", **self.logins("alice")["keytab"])
        self.assertEqual((done.returncode, "orders" in done.stdout), (0, True))
        self.assertRegex(done.stderr, "calling init: .*libkrb5")
        self.assertNotRegex(done.stderr, "calling fini: .*libkrb5")

    def test_command_line_without_a_valid_ticket_names_kinit(self):
        for cache in self.work / "absent.cache", self.kdc.kinit("alice", "-l", "-30m"):
            done = self.command_line("topics", "list", properties={}, KRB5CCNAME=str(cache))
            self.assertEqual(done.returncode, 1)
            self.assertIn("kinit", done.stderr)

    def test_command_line_with_an_outdated_keytab_names_the_remedy(self):
        self.kdc.add("carol")
        self.kdc.change_key("carol")
        login = {"sasl.jaas.config": keytab_login(self.kdc.keytab("carol"), "carol")}
        done = self.command_line("topics", "list", properties=login)
        self.assertEqual(done.returncode, 1)
        self.assertIn("current key", done.stderr)

    def test_command_line_names_a_service_that_the_kdc_lacks(self):
        wrong = {"sasl.kerberos.service.name": "wrong"}
        done = self.command_line("topics", "list", properties=wrong, KRB5CCNAME=str(self.kdc.kinit("alice")))
        self.assertEqual(done.returncode, 1)
        self.assertIn("wrong/localhost", done.stderr)

    def test_bench_logs_in_from_a_keytab_or_a_ticket_cache(self):
        logins = self.logins("admin")
        for name in "keytab", "default cache":
            with self.subTest(name):
                run = json.loads(self.output(*"bench --warmup 0 -d 200ms -r 500 -p 3 --json".split(), **logins[name]))
                counts = [run["delivery"][it] for it in ("acknowledged", "consumed", "missing", "duplicates")]
                self.assertEqual(counts, [100, 100, 0, 0])
