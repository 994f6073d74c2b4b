"""A mirror reads a source over TLS and SCRAM with only a consumer's rights, and nothing shows its password."""

from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)

from tests.harness import expect_equal, wait
from tests.harness.secured import Security
from tests.transactions.fixtures import committed_offset, read
from .clusters import MIRROR, await_copy, check_logs, new_cluster

TOPIC = "orders"


def grant_reading(admin: AdminClient) -> None:
    acls = [
        AclBinding(kind, name, ResourcePatternType.LITERAL, "User:app", "*", operation, AclPermissionType.ALLOW)
        for kind, name, operation in [
            (ResourceType.TOPIC, TOPIC, AclOperation.READ),
            (ResourceType.TOPIC, TOPIC, AclOperation.DESCRIBE_CONFIGS),
            (ResourceType.GROUP, "*", AclOperation.READ),
        ]
    ]
    for created in admin.create_acls(acls).values():
        created.result(30)


def run(work: Path, release: str) -> None:
    with (
        new_cluster(work / "source", release, 1, ["localhost"]) as source,
        new_cluster(work / "copy", "millstream", 3) as copy,
    ):
        security = Security(source, work)
        source.brokers[0].properties |= {
            "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
            "connections.max.reauth.ms": "2000",
        }
        if release == "millstream":
            source.format_arguments.append("--standalone")
            source.format(source.brokers[0])
        for cluster in source, copy:
            cluster.start()
        copy.wait_until_whole()
        as_admin = ["--command-config", str(security.command_config("admin"))]
        for topic in TOPIC, "private":
            source.eventually("topics", "create", topic, "--partitions", "2", *as_admin)
        settings = {"bootstrap.servers": source.bootstrap, "log_level": 0}
        grant_reading(AdminClient(settings | security.client("admin")))
        source.millstream("produce", TOPIC, "--partition", "0", *as_admin, given="a\nb\nc\n")
        member = Consumer(settings | security.client("app") | {"group.id": "billing"})
        member.commit(offsets=[TopicPartition(TOPIC, 0, 2)], asynchronous=False)
        member.close()

        create = ["mirror", "create", MIRROR, "--source", source.bootstrap, "--topics", ".*", "--source-config"]
        wrong = work / "wrong.properties"
        wrong.write_text(security.command_config("app").read_text().replace("app-secret", "wrong"))
        refused = copy.run(*create, str(wrong))
        expect_equal(f"a wrong password: {refused.stderr}", refused.returncode, 1)
        copy.millstream(*create, str(security.command_config("app")))
        await_copy(copy, 2)
        wait("the offset follows", lambda: committed_offset(copy, "billing", TOPIC) == 2)
        source.millstream("produce", TOPIC, "--partition", "1", *as_admin, given="d\n")
        wait("a new record follows", lambda: read(copy, TOPIC, 2) == [["a", "b", "c"], ["d"]])
        shown = [
            copy.millstream("mirror", "status", MIRROR, "--json"),
            copy.millstream("configs", "describe", "broker", "default", "--json"),
            copy.millstream("configs", "describe", "broker", "1", "--all", "--json"),
        ]
        copy.millstream("mirror", "promote", MIRROR, "--wait", "2m")
        for text in shown + [node.log for node in copy.brokers]:
            expect_equal("the password is shown", "app-secret" in text, False)
        expect_equal("the topic without rights", "private" in copy.millstream("topics", "list"), False)
        check_logs(source, copy)
