"""Authorization without Kafka: the walk over all APIs, revocation, forwarding, quotas, the audit log and the CLI."""

import json
import shutil
import struct
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, KafkaError

from tests.harness import Failed, wait
from tests.harness.protocol import API_NAMES, NO_ID, Connection, decode_response, encode_request, errors, leaves
from .fixture import CLUSTER, DENIALS, Fixture, acl, acl_filter, new_topic
from .probes import BATCH, METADATA_TOPIC_ID, TOPIC, broker_probes, controller_probes, envelope

LOGIN_APIS = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
# Listings come back empty instead of failing.
LISTINGS = {
    "Metadata all": "Topics",
    "DescribeTopicPartitions all": "Topics",
    "DescribeTopicPartitions page": "Topics",
    "ListGroups": "Groups",
    "ListTransactions": "TransactionStates",
    "DescribeDelegationToken": "Tokens",
}
RECOVERY_REQUEST = struct.pack(">hhihi", 19795, 0, 1, -1, 1)
INVALID_REQUEST, TOKEN_NOT_FOUND, SESSION_NOT_FOUND, THROTTLED, UNKNOWN_TOPIC_ID = 42, 62, 70, 89, 100


class Authorization(unittest.TestCase):
    def setUp(self) -> None:
        work = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="millstream-acls.")))
        self.cluster = self.enterContext(Fixture(work, "millstream", ["root", "alice", "bob"]))
        self.cluster.start()

    def login(self, user: str) -> Connection:
        return Connection(self.cluster.port, user)

    def expect_log(self, text: str) -> None:
        wait(f"the log has {text}", lambda: text in self.cluster.node.log, 20)

    def revoke(self, **fields) -> None:
        self.cluster.succeed("DeleteAcls", {"Filters": [acl_filter(**fields)]})

    def read_errors(self, port: int, user: str, topic: str) -> set[int]:
        """29 if the user may not read the topic, which does not exist; otherwise 3."""
        return errors(Connection(port, user).call("Fetch", {"Topics": [{"Topic": topic, "Partitions": [{}]}]}, 12))

    def walk(self):
        """Every version of every probe on both kinds of listener. An API without a probe fails the test."""
        self.cluster.populate()
        self.cluster.create_acls(acl("hidden-user", "Read", "Topic", "hidden-topic"))
        for port, source in (self.cluster.port, broker_probes), (self.cluster.controller_port, controller_probes):
            root, probes = Connection(port, "root"), list(source(self.cluster))
            self.assertEqual(root.versions.keys() - LOGIN_APIS - {probe.api for probe in probes}, set())
            yield from ((port, probe, version) for probe in probes for version in probe.versions(root))

    def test_nothing_is_served_before_login(self) -> None:
        for port, probe, version in self.walk():
            connection = Connection(port)
            if version % 2:
                connection.call("SaslHandshake", {"Mechanism": "PLAIN"})
            self.assertIsNone(
                connection.exchange(encode_request(probe.api, version, probe.body)), (probe.name, version)
            )
        self.assertIsNone(Connection(self.cluster.port).exchange(RECOVERY_REQUEST))

    def test_nothing_is_served_or_revealed_without_rights(self) -> None:
        ports = self.cluster.port, self.cluster.controller_port
        connections = {port: (Connection(port, "root"), Connection(port, "bob")) for port in ports}
        for port, probe, version in self.walk():
            with self.subTest(probe=probe.name, version=version, controller=port == ports[1]):
                root, bob = connections[port]
                if probe.name in LISTINGS:
                    # This also fills the cache of encoded responses.
                    self.assertTrue(root.call(probe.api, probe.body, version)[LISTINGS[probe.name]])
                request = encode_request(probe.api, version, probe.body)
                frame = bob.exchange(request)
                for secret in b"hidden", b"secret", b"app-", *self.cluster.topic_ids.values():
                    self.assertTrue(secret in request or secret not in frame, secret)
                response = decode_response(probe.api, version, frame)
                if probe.name in LISTINGS:
                    self.assertEqual(response[LISTINGS[probe.name]], [])
                elif probe.api == "DescribeLogDirs" and version < 3:
                    self.assertEqual(response["Results"], [])
                elif probe.api == "DescribeCluster" and port == ports[0]:
                    self.assertEqual(response["ClusterAuthorizedOperations"], 0)
                elif probe.api in ("RenewDelegationToken", "ExpireDelegationToken"):
                    self.assertEqual(errors(response), {TOKEN_NOT_FOUND})
                elif probe.name == "Fetch metadata log":
                    self.assertEqual(errors(response), {UNKNOWN_TOPIC_ID})
                else:
                    self.assertTrue(errors(response) & DENIALS, response)
                    self.assertLessEqual(errors(response), DENIALS | {INVALID_REQUEST, UNKNOWN_TOPIC_ID})
        self.assertEqual(self.cluster.millstream("consume", TOPIC, "--exit"), "secret\n")
        self.assertNotRegex(self.cluster.node.log, r'"User:bob" from [\d.]+ (?!was denied)')

    def test_unadvertised_apis_are_closed_and_recovery_needs_cluster_action(self) -> None:
        for port in self.cluster.port, self.cluster.controller_port:
            served = Connection(port).versions
            for key in (key for key, name in API_NAMES.items() if name not in served):
                self.assertIsNone(Connection(port, "bob").exchange(struct.pack(">hhih", key, 0, 1, -1) + bytes(64)))
        self.assertIsNone(self.login("bob").exchange(RECOVERY_REQUEST))
        self.cluster.create_acls(acl("bob", "ClusterAction", "Cluster", CLUSTER))
        self.assertIsNotNone(self.login("bob").exchange(RECOVERY_REQUEST))

    def test_claim_of_a_newer_metadata_log_needs_cluster_action(self) -> None:
        partition = {"FetchOffset": 10**6, "LastFetchedEpoch": 99, "HighWatermark": 10**6}
        claim = {
            "ClusterId": self.cluster.admin.call("DescribeCluster", {})["ClusterId"],
            "ReplicaState": {"ReplicaId": 1},
            "Topics": [{"TopicId": METADATA_TOPIC_ID, "Partitions": [partition]}],
        }
        bob = Connection(self.cluster.controller_port, "bob")
        self.assertEqual(errors(bob.call("Fetch", claim)), {31})
        self.cluster.create_acls(acl("bob", "ClusterAction", "Cluster", CLUSTER))
        # From a broker, the same request shows that the controller runs on an outdated disk.
        bob.exchange(encode_request("Fetch", 18, claim))
        self.assertNotEqual(self.cluster.node.process.wait(60), 0)

    def test_denied_request_creates_no_topic(self) -> None:
        self.cluster.create_acls(acl("bob", "Describe", "Topic", "*"))
        bob = self.login("bob")
        self.assertEqual(errors(bob.call("Metadata", {"Topics": [{"Name": "new"}]})), {29})
        for key_type, error in enumerate([30, 53]):
            self.assertEqual(
                errors(bob.call("FindCoordinator", {"KeyType": key_type, "CoordinatorKeys": ["k"]})), {error}
            )
        self.assertEqual(self.cluster.admin.call("Metadata", {"Topics": None})["Topics"], [])

    def test_acl_removed_under_a_running_consumer(self) -> None:
        self.cluster.create_topic(TOPIC)
        read = acl("alice", "Read", "Topic", TOPIC)
        self.cluster.create_acls(read, acl("alice", "Describe", "Topic", TOPIC), acl("alice", "Read", "Group", "g"))
        consumer = Consumer(
            {
                "bootstrap.servers": f"127.0.0.1:{self.cluster.port}",
                "group.id": "g",
                "auto.offset.reset": "earliest",
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": "PLAIN",
                "sasl.username": "alice",
                "sasl.password": "password",
                "log_level": 0,
            }
        )
        self.addCleanup(consumer.close)
        consumer.subscribe([TOPIC])
        self.cluster.produce(TOPIC)
        self.assertEqual(consumer.poll(60).offset(), 0)
        self.revoke(ResourceNameFilter=TOPIC, Operation=read["Operation"])
        self.assertEqual(consumer.poll(60).error(), KafkaError.TOPIC_AUTHORIZATION_FAILED)
        self.cluster.produce(TOPIC)
        denials = self.cluster.node.log.count("in Fetch")
        wait("the consumer has retried", lambda: self.cluster.node.log.count("in Fetch") > denials + 1)
        self.assertEqual([message for message in consumer.consume(100, 0) if not message.error()], [])
        self.expect_log(f'"User:alice" from 127.0.0.1 was denied Read on Topic "{TOPIC}" in Fetch')
        self.cluster.create_acls(read)
        wait(
            "the consumer resumes",
            lambda: (message := consumer.poll(1)) is not None and not message.error() and message.offset() == 1,
        )

    def test_open_fetch_session_and_producer_follow_acl_changes(self) -> None:
        self.cluster.create_topic(TOPIC)
        self.cluster.create_acls(acl("alice", "All", "Topic", "*"))
        alice = self.login("alice")
        produce = {"Acks": 1, "TimeoutMs": 30000, "TopicData": [{"Name": TOPIC, "PartitionData": [{"Records": BATCH}]}]}
        topics = [{"Topic": TOPIC, "Partitions": [{"PartitionMaxBytes": 1}]}]
        session = alice.call("Fetch", {"SessionEpoch": 0, "Topics": topics}, 12)["SessionId"]
        for epoch, is_denied in enumerate([False, True, True, False], 1):
            if is_denied:
                self.cluster.create_acls(acl("*", "All", "Topic", "app", prefixed=True, deny=True))
            else:
                self.revoke(PermissionType=2)
            self.assertEqual(errors(alice.call("Produce", produce, 9)), {29} if is_denied else set())
            response = alice.call("Fetch", {"SessionId": session, "SessionEpoch": epoch}, 12)
            self.assertEqual(
                (errors(response), "secret" in str(response)), ({29}, False) if is_denied else (set(), True)
            )

    def test_fetch_session_is_unknown_to_other_connections(self) -> None:
        self.cluster.create_topic(TOPIC)
        self.cluster.produce(TOPIC)
        root, topics = self.login("root"), [{"Topic": TOPIC, "Partitions": [{"PartitionMaxBytes": 1}]}]
        session = root.call("Fetch", {"SessionEpoch": 0, "Topics": topics}, 12)["SessionId"]
        incremental = {"SessionId": session, "SessionEpoch": 1}
        response = self.login("bob").call("Fetch", incremental, 12)
        self.assertEqual((errors(response), response["Responses"]), ({SESSION_NOT_FOUND}, []))
        self.assertIn("secret", str(root.call("Fetch", incremental, 12)))

    def test_regex_subscription_matches_only_describable_topics(self) -> None:
        self.cluster.populate()
        self.cluster.create_acls(acl("alice", "Read", "Group", "g"), acl("alice", "Read", "Topic", TOPIC))
        alice, assigned = self.login("alice"), []
        beat = {
            "GroupId": "g",
            "MemberId": "m",
            "RebalanceTimeoutMs": 60000,
            "SubscribedTopicRegex": ".*",
            "TopicPartitions": [],
        }

        def is_assigned() -> bool:
            assigned.extend(
                value for name, value in leaves(alice.call("ConsumerGroupHeartbeat", beat)) if name == "TopicId"
            )
            return bool(assigned)

        wait("the member has partitions", is_assigned)
        self.assertEqual(assigned, [self.cluster.topic_ids[TOPIC]])

    def test_envelope_is_judged_by_its_inner_principal_and_address(self) -> None:
        self.cluster.create_acls(
            acl("bob", "ClusterAction", "Cluster", CLUSTER),
            acl("alice", "Create", "Topic", "t", host="0:0:0:0:0:0:0:7"),
        )
        broker = Connection(self.cluster.controller_port, "bob")
        body = {"Topics": [new_topic("t")]}
        for user, host, expected in ("alice", 8, 29), ("bob", 7, 29), ("alice", 7, 0), ("root", 8, 36):
            sealed = broker.call(
                "Envelope", envelope(encode_request("CreateTopics", 7, body), user, NO_ID[1:] + bytes([host]))
            )
            self.assertEqual(
                decode_response("CreateTopics", 7, sealed["ResponseData"])["Topics"][0]["ErrorCode"], expected
            )
        self.assertEqual(errors(broker.call("CreateTopics", body)), {29}, "the connection keeps its own principal")
        self.expect_log('"User:alice" from ::7 created topic "t"')

    def test_mutation_quota_and_automatic_creation_through_another_broker(self) -> None:
        self.cluster.create_acls(acl("*", "All", "Topic", "*"))
        self.cluster.set_quota("alice", "controller_mutation_rate", 0.1)
        _, port = self.cluster.add_broker()
        bob = Connection(port, "bob")
        wait("the topic is created", lambda: not errors(bob.call("Metadata", {"Topics": [{"Name": "auto"}]})))
        self.expect_log('"User:bob" from 127.0.0.1 created topic "auto"')
        response = Connection(port, "alice").call(
            "CreateTopics", {"Topics": [new_topic("auto"), new_topic("a", 12), new_topic("b")]}
        )
        self.assertEqual([topic["ErrorCode"] for topic in response["Topics"]], [36, 0, THROTTLED])
        # The burst is 1.1 partitions, so 10.9 are owed.
        self.assertAlmostEqual(response["ThrottleTimeMs"], 109_000, delta=1)
        self.cluster.succeed("Metadata", {"Topics": [{"TopicId": response["Topics"][1]["TopicId"]}]})
        delete, grow = {"TopicNames": ["a"]}, {"Topics": [{"Name": "a", "Count": 13, "Assignments": None}]}
        self.assertEqual(errors(self.login("alice").call("CreatePartitions", grow)), {THROTTLED})
        self.assertEqual(errors(self.login("alice").call("DeleteTopics", delete, 5)), {THROTTLED})
        old = self.login("alice").call("DeleteTopics", delete, 4)
        self.assertEqual((errors(old), old["ThrottleTimeMs"] > 120_000), (set(), True))
        self.assertEqual(errors(bob.call("CreateTopics", {"Topics": [new_topic("b")]})), set())

    def test_user_quota_binds_only_its_principal(self) -> None:
        self.cluster.create_topic(TOPIC)
        self.cluster.create_acls(acl("*", "Write", "Topic", TOPIC))
        self.cluster.set_quota("alice", "producer_byte_rate", 1)
        produce = {"Acks": 1, "TimeoutMs": 30000, "TopicData": [{"Name": TOPIC, "PartitionData": [{"Records": BATCH}]}]}
        self.assertGreater(self.login("alice").call("Produce", produce, 9)["ThrottleTimeMs"], 0)
        self.assertEqual(self.login("bob").call("Produce", produce, 9)["ThrottleTimeMs"], 0)

    def test_audit_log_escapes_names_hides_secrets_and_is_bounded(self) -> None:
        self.cluster.succeed("CreateTopics", {"Topics": [new_topic("only-validated")], "validateOnly": True})
        self.cluster.millstream("configs", "alter", "broker", "1", "--set", "plugin.password=hunter2")
        self.login("bob").call("DescribeGroups", {"Groups": [f"line\nbreak{number}" for number in range(500)]})
        self.expect_log("further denials on this connection are not logged")
        log = self.cluster.node.log
        self.assertEqual(log.count(r'was denied Describe on Group "line\nbreak'), 100)
        self.assertIn('set "plugin.password" of broker "1" to a hidden value', log)
        self.assertNotRegex(log, "hunter2|only-validated|\nbreak")

    def test_acls_survive_a_restart_and_are_never_ignored_in_silence(self) -> None:
        cluster, node = self.cluster, self.cluster.node
        cluster.create_acls(acl("alice", "Read", "Topic", "closed"))
        cluster.crash()
        node.properties["allow.everyone.if.no.acl.found"] = "true"
        node.start()
        for user, topic, error in ("bob", "closed", 29), ("alice", "closed", 3), ("bob", "open", 3):
            self.assertEqual(
                errors(self.login(user).call("DescribeTopicPartitions", {"Topics": [{"Name": topic}]})), {error}
            )
        del cluster.common["authorizer.class.name"]
        member, _ = cluster.new_broker()
        member.start(wait_for_port=False)
        self.assertNotEqual(member.process.wait(60), 0)
        self.assertIn("authorizer.class.name", member.log)
        node.stop()
        node.properties["authorizer.class.name"] = "com.example.Authorizer"
        self.assertRaisesRegex(Failed, "com.example.Authorizer is not supported", node.start)
        del node.properties["authorizer.class.name"]
        node.properties["millstream.ignore.unsupported"] = "acls"
        node.start()
        self.expect_log("the cluster has ACLs")
        self.assertRaisesRegex(Failed, "authorizer.class.name", cluster.millstream, "acls", "list")

    def test_restarted_broker_serves_nothing_until_its_acls_are_current(self) -> None:
        cluster, read = self.cluster, acl("alice", "Read", "Topic", "t")
        cluster.create_acls(read)
        member, port = cluster.add_broker()
        self.assertEqual(self.read_errors(port, "alice", "t"), {3})
        member.stop()
        cluster.delete_acl(read)
        cluster.node.stop()
        (member.directory / "log").write_text("")
        member.start(wait_for_port=False)

        def first_response() -> set[int]:
            wait("the broker listens", member.is_listening, pause=0.002)
            return self.read_errors(port, "alice", "t")

        with ThreadPoolExecutor() as pool:
            response = pool.submit(first_response)
            wait("the broker misses its controller", lambda: "waiting for a controller" in member.log)
            cluster.node.start()
            self.assertEqual(response.result(), {29})

    def test_acls_survive_the_recovery_of_the_controller(self) -> None:
        cluster, revoked = self.cluster, acl("bob", "Read", "Topic", "t")
        cluster.create_acls(acl("alice", "Read", "Topic", "t"), revoked)
        cluster.delete_acl(revoked)
        member, _ = cluster.add_broker()
        cluster.crash()
        shutil.rmtree(cluster.node.log_dirs[0])
        properties = str(cluster.node.directory / "server.properties")
        cluster.millstream("cluster", "recover", properties, "-b", member.address, "--execute")
        cluster.node.start()
        self.assertEqual([self.read_errors(cluster.port, user, "t") for user in ("alice", "bob")], [{3}, {29}])

    def test_audit_log_has_its_own_level(self) -> None:
        node = self.cluster.node
        node.stop()
        for levels, is_audited in ("warn,millstream::audit=info", True), ("info,millstream::audit=off", False):
            (node.directory / "log").write_text("")
            node.before = ["env", f"RUST_LOG={levels}"]
            node.start()
            self.assertEqual(self.read_errors(self.cluster.port, "bob", "t"), {29})
            node.stop()
            self.assertEqual(("was denied" in node.log, "listening on" in node.log), (is_audited, not is_audited))

    def test_explain_agrees_with_the_broker_when_the_cluster_overrides_a_topic(self) -> None:
        self.cluster.create_acls(acl("*", "Create", "Topic", "t", deny=True), acl("bob", "Create", "Cluster", CLUSTER))
        for user, allowed in ("alice", False), ("bob", True):
            explained = json.loads(self.cluster.millstream("acls", "explain", user, "create", "--topic", "t", "--json"))
            response = self.login(user).call("CreateTopics", {"Topics": [new_topic("t")]})
            self.assertEqual((explained["allowed"], response["Topics"][0]["ErrorCode"] == 0), (allowed, allowed))
            self.assertEqual(explained["acl"]["resource_type"], "Cluster" if allowed else "Topic")

    def test_command_line(self) -> None:
        def acls(arguments: str):
            return json.loads(self.cluster.millstream("acls", *arguments.split(), "--json"))

        self.assertEqual(len(acls("add --allow alice --consumer --topic é --group g --prefixed")), 3)
        deny = "--deny * --operation all --topic * --host ::1"
        denial = acls(f"add {deny}")
        # Other prefixes sort between the matching one and the name.
        acls("add --deny alice --operation read --topic éa --topic ébb --topic ébcd --topic è --prefixed")
        for arguments, allowed, reason in [
            ("alice read --topic ébc", True, 'Read Topic prefix "é"'),
            ("alice read --topic ébcde", False, 'prefix "ébcd"'),
            ("alice describe --topic ébcde", True, "Allow"),
            ("alice read --topic ébc --host ::1", False, 'Deny "User:*"'),
            ("alice write --topic é", False, "no ACL of the resource"),
            ("alice describe-configs --cluster", False, "has no ACLs"),
            ("User:root read --topic x --host ::1", True, "super.users"),
        ]:
            explained = acls(f"explain {arguments}")
            self.assertEqual((explained["allowed"], reason in explained["reason"]), (allowed, True), explained)
        self.assertIn("--host", acls("explain alice read --topic é")["notes"][0])
        self.assertEqual(acls("list --principal bob"), denial)
        self.assertEqual(acls(f"remove {deny}"), denial)
        for arguments, message in [
            (f"remove {deny}", "no such ACL"),
            ("add --allow a --operation write --group g", "not an operation on a Group"),
            ("add --allow a --operation read --topic t --host example.org", "not an IP address"),
            ("add --allow a --operation read --topic t --host 10.0.0.0/8", "4.4-IV1"),
            ("add --allow a --operation read", "no resource"),
        ]:
            self.assertRaisesRegex(Failed, message, acls, arguments)
        self.assertEqual(len(acls("list")), 7)


if __name__ == "__main__":
    unittest.main(warnings="ignore")
