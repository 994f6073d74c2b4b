"""What the operator does, as docs/recovery.md, docs/tiered-storage.md and docs/operations.md describe it.

Each procedure gets a random node, and returns the node that is to lead while the rule is checked.
"""

import shutil
from collections.abc import Callable
from random import Random

from tests.harness import Node, say
from . import copies
from .rounds import SEGMENT_RECORDS, Run, metadata_directories
from .scenario import ARCHIVE, CLUSTER_METADATA, KEYS, MIRROR, PLAIN, SOLE, TIERED


def rebuild(run: Run, node: Node, random: Random) -> Node:
    run.deployment.end(node, random.random() < 0.5)
    run.remove(node, node.log_dirs)
    run.deployment.start(node)
    return node


def refetch(run: Run, node: Node, random: Random) -> Node:
    """While another replica is in sync, stop the broker and remove the partition's directory."""
    names = sorted(name for name, it in run.deployment.partitions().items() if len(it.isrs) == 3)
    run.deployment.end(node, is_killed=False)
    paths = [log_dir / name for name in random.sample(names, 3) for log_dir in node.log_dirs]
    run.remove(node, [it for it in paths if it.exists()])
    run.deployment.start(node)
    return node


def restore_backup(run: Run, node: Node, random: Random) -> Node:
    deployment, backup = run.deployment, node.directory / "backup"
    deployment.end(node, is_killed=False)
    for log_dir in node.log_dirs:
        # A voter's metadata is never restored.
        shutil.copytree(log_dir, backup / log_dir.name, ignore=shutil.ignore_patterns(CLUSTER_METADATA))
    deployment.start(node)
    deployment.await_health()
    run.await_records(SEGMENT_RECORDS, [ARCHIVE, SOLE])
    deployment.end(node, random.random() < 0.5)
    say(f"  node {node.number} is restored from the backup of its last stop")
    with run.oracle.destroying([node]):
        for log_dir in node.log_dirs:
            shutil.rmtree(log_dir)
            (backup / log_dir.name).rename(log_dir)
    deployment.start(node)
    return node


def toggle_tiering(run: Run, node: Node, random: Random) -> Node:
    """Turning tiering off deletes the records that no replica has on its disk."""
    deployment, topics = run.deployment, [ARCHIVE, MIRROR]
    local, remote = copies.on_disks(deployment.nodes), copies.in_bucket(deployment.store, topics)
    for topic in topics:
        deployment.configure("topic", topic, {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    run.await_records(1)
    # Local retention removes uploaded segments of the archive until each broker has the change.
    archived = {it for it in local | set(run.load.committed()) if it.topic == ARCHIVE}
    run.oracle.deleted |= (remote - local) | (archived - copies.on_disks(deployment.nodes))
    run.verify(node)
    say("  tiering is turned on again")
    for topic in topics:
        deployment.configure("topic", topic, TIERED)
    return random.choice(deployment.others(node))


def delete_records(run: Run, node: Node, random: Random) -> Node:
    for topic in random.sample([ARCHIVE, MIRROR, PLAIN, SOLE], 2):
        owed = sorted(it for it in run.oracle.owed() if it.topic == topic)
        offset = owed[int(random.random() * len(owed))].offset
        say(f"  {topic} is deleted before {offset}")
        run.oracle.deleted.update(it for it in run.load.acknowledged[:] if it.topic == topic and it.offset < offset)
        run.deployment.command("topics", "delete-records", topic, "--before", str(offset))
    return node


def move(run: Run, node: Node, random: Random) -> Node:
    """Moves the only replica of a topic to another node, and another topic off the node and back."""
    deployment, topic = run.deployment, random.choice([ARCHIVE, MIRROR, PLAIN, KEYS])
    source = deployment.partitions()[f"{SOLE}-0"].replicas[0]
    say(f"  {SOLE} leaves node {source}, and {topic} leaves node {node.number} and returns")
    deployment.command("cluster", "move", "--execute", "--topic", SOLE, "--empty", str(source))
    deployment.command("cluster", "move", "--execute", "--topic", topic, "--empty", str(node.number), "-r", "2")
    deployment.command("cluster", "move", "--execute", "--topic", topic, "-r", "3")
    return node


def recover(run: Run, node: Node, random: Random) -> Node:
    """The other two voters lose their disks, or their metadata."""
    deployment, lost = run.deployment, run.deployment.others(node)
    for it in *lost, node:
        deployment.end(it, is_killed=True)
    arguments = []
    if random.random() < 0.5:
        for it in lost:
            run.remove(it, it.log_dirs)
            arguments.append(f"--without={it.number}")
    else:
        for it in lost:
            run.remove(it, metadata_directories(it))
            arguments += [f"--directory={log_dir}" for log_dir in it.log_dirs]
    for log_dir in (path for it in deployment.nodes for path in it.log_dirs if path.exists()):
        deployment.offline_command("log", "replay", log_dir)
    deployment.offline_command("cluster", "recover", node.directory / "server.properties", *arguments, "--execute")
    deployment.start(*deployment.nodes)
    return random.choice(deployment.nodes)


def store_outage(run: Run, node: Node, _: Random) -> Node:
    """Producers continue, and segments roll, while the store is down."""
    run.deployment.store.kill()
    run.await_records(SEGMENT_RECORDS, [ARCHIVE, SOLE])
    run.deployment.store.start()
    return node


def verify_tiers(run: Run, node: Node, _: Random) -> Node:
    run.deployment.offline_command("tiers", "verify", node.directory / "server.properties")
    return node


def verify_logs(run: Run, node: Node, _: Random) -> Node:
    run.deployment.end(node, is_killed=False)
    for log_dir in node.log_dirs:
        run.deployment.offline_command("log", "verify", log_dir)
    run.deployment.start(node)
    return node


PROCEDURES: dict[str, Callable[[Run, Node, Random], Node]] = {
    "rebuild": rebuild,
    "refetch": refetch,
    "backup": restore_backup,
    "tiering": toggle_tiering,
    "delete-records": delete_records,
    "move": move,
    "recover": recover,
    "store-outage": store_outage,
    "tiers-verify": verify_tiers,
    "log-verify": verify_logs,
}
