"""A full disk never stops the metadata: topics are deleted and their retention is lowered on full disks, also after
restarts, with three voters and with a single controller. Changes that can wait are refused and leave the reserve alone.
A controller that has used up its reserve retries a fence, and a log that is created late gets a leader from Apache
Kafka's controller.

Needs root, for small disks in a mount namespace of its own. tmpfs stands in for ext4 or XFS where those cannot be made.
"""

import contextlib
import errno
import functools
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.harness import MILLSTREAM, Cluster, free_ports, say, start_together, wait
from tests.harness.metrics import samples
from tests.harness.namespaces import unshare

FILE_SYSTEMS = "tmpfs", "ext4", "xfs"
# More than the last block of a segment has room for.
RECORD = "x" * 200_000 + "\n"
SETTINGS = {
    "num_shards": "2",
    "millstream_metrics_listener": "",
    "metadata_log_max_record_bytes_between_snapshots": "4096",
    "log_initial_task_delay_ms": "0",
    "log_retention_check_interval_ms": "2000",
    "log_segment_delete_delay_ms": "0",
}


@contextlib.contextmanager
def mounted(disk, kind):
    disk.mkdir(parents=True)
    image = disk.with_suffix(".image")
    commands = {
        "ext4": f"truncate -s 32M {image} && mkfs.ext4 -q -m 0 -b 4096 {image} && mount -o loop {image} {disk}",
        "xfs": f"truncate -s 300M {image} && mkfs.xfs -q {image} && mount -o loop {image} {disk}",
    }
    if kind not in commands or subprocess.run(commands[kind], shell=True, capture_output=True, check=False).returncode:
        if kind != "tmpfs":
            say(f"tmpfs stands in for {kind}")
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", disk], check=True)
    (disk / ".filler").touch()
    try:
        yield disk
    finally:
        subprocess.run(["umount", "--lazy", disk], check=False)


def cli(node, arguments, text=""):
    command = [MILLSTREAM, *arguments.split(), "-b", node.address]
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True, timeout=60).stdout


def leaders(node, topic):
    described = json.loads(cli(node, f"topics describe {topic} --json"))
    return {partition["leader"] for partition in described["topics"][0]["partitions"]}


def fill(*disks):
    """Takes all free space, as another program might."""
    for disk in disks:
        with (disk / ".filler").open("ab", buffering=0) as filler:
            if (free := shutil.disk_usage(disk).free) > 4 << 20:
                os.posix_fallocate(filler.fileno(), filler.tell(), free - (2 << 20))
            # A sync returns what the file system has set aside for the worst case.
            for _ in range(3):
                try:
                    while True:
                        filler.write(bytes(4096))
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                os.fsync(filler.fileno())


def empty(*disks):
    for disk in disks:
        os.truncate(disk / ".filler", 0)


def large_setting(topic, number, size=6000):
    """The arguments of a metadata change of about that many bytes that may use the reserve."""
    return "configs", "alter", "topic", topic, "--set", f"retention.ms={10**12 + number:0{size}}"


def is_refused(cluster, nodes, *arguments):
    """Whether a change fails because the disks of exactly these nodes are full."""
    numbers = ", ".join(str(number) for number in sorted(node.number for node in nodes))
    done = cluster.run(*arguments)
    reason = re.search(f"metadata disk is full on nodes? {numbers}, so", done.stdout + done.stderr)
    return done.returncode != 0 and reason is not None


def refuses_what_can_wait(cluster):
    """The disks of all controllers are full."""
    # Together these topics are larger than the reserve.
    changes = [f"topics create new-{number} -p 500" for number in range(8)]
    for change in *changes, "configs alter topic kept --set max.message.bytes=999999":
        wait(f"`{change}` is refused", functools.partial(is_refused, cluster, cluster.brokers, *change.split()))
    wait("a user is created", lambda: cluster.run("users", "set", "operator", given="secret\n").returncode == 0)


def full_followers(cluster, disks):
    """Topics are created while the leader and a majority have room."""
    leader = cluster.quorum()["leader"]
    followers = [(node, disk) for node, disk in zip(cluster.brokers, disks, strict=True) if node.number != leader]
    creations = (("topics", "create", f"probe-{number}", "-p", "1") for number in itertools.count())
    fill(*(disk for _, disk in followers))
    nodes = [node for node, _ in followers]
    wait("two full followers stop creations", lambda: is_refused(cluster, nodes, *next(creations)))

    def creates_beside_a_full_follower():
        # The leader may have changed.
        leader = cluster.quorum()["leader"]
        full = next(disk for node, disk in followers if node.number != leader)
        empty(*(disk for disk in disks if disk != full))
        fill(full)
        return cluster.run(*next(creations)).returncode == 0

    wait("one full follower stops nothing", creates_beside_a_full_follower)


def full_leader(cluster, disks):
    """Another voter takes over and accepts changes. The cluster is unhealthy, and the node can be drained."""
    empty(*disks)
    cluster.eventually("cluster", "health")
    numbers = itertools.count(100)
    leader = cluster.quorum()["leader"]
    disk = next(disk for node, disk in zip(cluster.brokers, disks, strict=True) if node.number == leader)

    def has_handed_over():
        fill(disk)
        # The metadata log first uses up what its segment has allocated.
        cluster.run(*large_setting("kept", next(numbers)))
        return cluster.quorum()["leader"] != leader

    def is_reported_and_drained():
        fill(disk)
        return (
            f"of broker {leader} is full" in cluster.run("cluster", "health").stdout
            and cluster.run("cluster", "maintenance", "enable", str(leader)).returncode == 0
        )

    wait("a full leader hands over", has_handed_over)
    cluster.eventually("configs", "alter", "topic", "kept", "--set", "max.message.bytes=1000100")
    wait("the full node is reported and drained", is_reported_and_drained)


def log_bytes(cluster, topic):
    """What all nodes have of a topic's segments, deleted or not."""
    total = 0
    for node in cluster.brokers:
        with contextlib.suppress(FileNotFoundError):
            total += sum(file.stat().st_size for file in node.files(f"{topic}-*/*.log*"))
            continue
        return None
    return total


def full_disks(work, kinds):
    """Every node is a controller, on a disk of one of these kinds."""
    say(f"full disks: {', '.join(kinds)}")
    count = len(kinds)
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(mounted(work / kind, kind)) for kind in kinds]
        cluster = stack.enter_context(Cluster(work, 0, ["millstream"] * count, voters=count, **SETTINGS))
        nodes = cluster.brokers
        for node, disk in zip(nodes, disks, strict=True):
            node.properties["log.dirs"] = str(disk / "data")
            # No producer runs when the retention is shortened, so no failed append ends its delay.
            node.properties["log.retention.check.interval.ms"] = "2000"
        cluster.start()
        cluster.wait_until_whole()
        for topic, records in ("deleted", 10), ("expired", 10), ("kept", 1):
            cluster.eventually("topics", "create", topic, "-p", "1", "-r", str(count), "--if-not-exists")
            cluster.millstream("produce", topic, given=RECORD * records)

        def change_metadata(first):
            # Each is larger than a block, and makes a snapshot due.
            for number in range(first, first + 3):
                fill(*disks)
                cluster.eventually(*large_setting("kept", number))

        def takes_records():
            return cluster.run("produce", "kept", "--timeout", "2", given=RECORD).returncode == 0

        # The first node finds its disk full after a clean shutdown, the others while they run.
        nodes[0].stop()
        fill(disks[0])
        nodes[0].start()
        cluster.wait_until_whole()
        change_metadata(0)
        assert not takes_records()
        for node in nodes:
            node.kill()
        fill(*disks)
        start_together(nodes)
        change_metadata(10)
        nodes[-1].stop()
        fill(*disks)
        nodes[-1].start()
        change_metadata(20)
        refuses_what_can_wait(cluster)

        cluster.eventually("configs", "alter", "topic", "expired", "--set", "retention.ms=1")
        wait("retention frees the only segment", lambda: log_bytes(cluster, "expired") == 0)
        change_metadata(30)
        cluster.eventually("topics", "delete", "deleted", "--if-exists")
        wait("the deletion frees the topic", lambda: log_bytes(cluster, "deleted") == 0, 90)
        wait("producers resume", takes_records, 90)

        def snapshots():
            return [max(node.log_dirs[0].glob("__cluster_metadata-0/*.checkpoint"), default=None) for node in nodes]

        before = snapshots()
        empty(*disks)
        cluster.eventually(*large_setting("kept", 40))
        wait("snapshots resume", lambda: all(old != new for old, new in zip(before, snapshots(), strict=True)))
        assert cluster.millstream("consume", "kept", "--exit").startswith(RECORD * 2)
        cluster.eventually("topics", "create", "with-room", "-p", "1", "--if-not-exists")
        if count > 1:
            full_followers(cluster, disks)
            full_leader(cluster, disks)


def full_while_running(work, kind):
    """A single controller continues in its reserve, whether or not a snapshot has just ended its segment."""
    with mounted(work / kind, kind) as disk, Cluster(work, 0, ["millstream"], **SETTINGS) as cluster:
        [node] = cluster.brokers
        node.properties["log.dirs"] = str(disk / "data")
        cluster.start()
        cluster.eventually("topics", "create", "deleted")
        for number in range(5):
            fill(disk)
            cluster.millstream(*large_setting("deleted", number))
        cluster.millstream("topics", "delete", "deleted")
        node.stop()
        node.start()
        assert "deleted" not in cluster.eventually("topics", "list")


def write_errors(node):
    [count] = samples(node.metrics_address, "kafka_controller_kafkacontroller_metadataerrorcount")
    return count


def full_controller(work, disk):
    with Cluster(work, 0, ["millstream"] * 3, broker_session_timeout_ms="4000",
                 broker_heartbeat_interval_ms="200") as cluster:
        one, two, three = cluster.brokers
        one.properties["log.dirs"] = str(disk)
        one.properties["millstream.metrics.listener"] = f"127.0.0.1:{free_ports(1)[0]}"
        cluster.start()
        wait("all brokers are ready", lambda: all("is ready" in node.log for node in cluster.brokers))
        cli(one, "topics create own --replica-assignment 1")
        cli(one, "produce own", "kept\n")
        # So many partitions that the fence needs a new block.
        cli(one, "topics create others --replica-assignment " + ",".join(["2:3"] * 150))
        wait("broker 3 has the topic", lambda: "others" in cli(three, "topics list"))
        fill(disk)
        numbers = itertools.count()
        for size in 24_000, 600:
            while cluster.run(*large_setting("own", next(numbers), size)).returncode == 0:
                fill(disk)
        failures = write_errors(one)
        two.signal(signal.SIGSTOP)
        wait("the fence fails", lambda: write_errors(one) > failures)
        empty(disk)
        wait("the fence is retried", lambda: leaders(three, "others") == {3})

        # The controller renews its reserve, and the start needs it for the leaders of these partitions.
        reserve = disk / "__cluster_metadata-0/millstream.reserve"
        cluster.eventually("topics", "create", "led", "--replica-assignment", ",".join(["1"] * 150))
        wait("the reserve is renewed", lambda: reserve.exists() and reserve.stat().st_blocks >= 512)
        fill(disk)
        one.kill()
        one.start()
        wait("the node is ready again", lambda: one.log.count("is ready") == 2)
        assert cli(one, "consume own --exit") == "kept\n"


def late_log(work):
    with Cluster(work, 1, ["millstream"]) as cluster:
        cluster.start()
        cluster.wait_until_whole()
        [broker] = cluster.brokers
        obstacle = broker.log_dirs[0] / "late-0"
        obstacle.touch()
        cli(broker, "topics create late -p 1 -r 1")
        wait("the log cannot be created", lambda: "tried again" in broker.log)
        obstacle.unlink()
        wait("the log is created", lambda: "is there now" in broker.log)
        # A request that the controller handles after the broker's reports.
        cli(broker, "topics create barrier -p 1 -r 1")
        cli(broker, "produce barrier", "record\n")
        wait("the partition has a leader", lambda: leaders(broker, "late") == {1})


def main():
    if not unshare("--mount"):
        print("a mount namespace needs root")
        sys.exit(4)
    with tempfile.TemporaryDirectory(prefix="millstream-no-space-") as name:
        work = Path(name)
        full_disks(work / "quorum", FILE_SYSTEMS)
        full_disks(work / "single", FILE_SYSTEMS[-1:])
        for kind in FILE_SYSTEMS:
            full_while_running(work / f"running-{kind}", kind)
        with mounted(work / "disk", "tmpfs") as disk:
            full_controller(work / "own", disk)
        late_log(work / "apache")


if __name__ == "__main__":
    main()
