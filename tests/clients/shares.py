"""Real clients as share consumers.

    shares [--all] [CLIENT...]      scenarios on one broker of $KIND; --all adds expiry, renewal and 50 consumers
    shares --kills N [CLIENT...]    N kills of brokers among three while all clients consume

A client is a program that hosts consumers (go/cmd/shareworker, java/ShareWorker.java, python/share_worker.py). Each
line `NAME QUEUE` of its input starts one, in the group and topic QUEUE. A record's value lists what to do on each
delivery, and the last action repeats: accept, release, reject, work (accept after 5 ms), stall (accept after the lock
has expired), renew (hold the record beyond its lock, then accept) or hang. The program reports, with the time in
microseconds:

    NAME polling TIME
    NAME received|finished|answered|failed TIME PARTITION OFFSET DELIVERY_COUNT

`finished` precedes the acknowledgement; `answered` or `failed` is the broker's response to it.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import itertools
import math
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from tests.harness import CACHE, ROOT, Cluster, Failed, expect, expect_equal, java, say, wait

CLIENTS = {
    "franz-go": [str(CACHE / "bin/shareworker")],
    # It acknowledges on another connection than it fetches on.
    "franz-go-1.21": [str(CACHE / "bin/shareworker-1.21")],
    "librdkafka": [sys.executable, str(ROOT / "tests/clients/python/share_worker.py")],
    "java": java("ShareWorker"),
}
DELIVERY_LIMIT = 5
# A record may wait this long in a client before the application sees it, in seconds.
BUFFERED_SECONDS = 2
SETTINGS = {
    "share_coordinator_state_topic_num_partitions": "3",
    "group_share_min_record_lock_duration_ms": "1000",
    "millstream_metrics_listener": "",
    "num_shards": "2",
}
SINGLE_REPLICAS = [
    ("offsets_topic", "replication_factor"),
    ("share_coordinator_state_topic", "replication_factor"),
    ("share_coordinator_state_topic", "min_isr"),
]


@dataclasses.dataclass
class Delivery:
    """Times are in seconds, and infinite for what has not happened."""

    member: str
    count: int
    received: float
    finished: float = math.inf
    answered: float = math.inf
    failed: float = math.inf


class Queue:
    """A topic, its group and its dead-letter topic, and what has happened to each record."""

    def __init__(self, cluster, name, partitions=1, lock_ms=30_000):
        self.name, self.lock_ms, self.partitions = name, lock_ms, partitions
        self.client = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
        self.scripts, self.polling = {}, {}
        self.deliveries = collections.defaultdict(list)
        admin, replicas = AdminClient(self.client), len(cluster.brokers)
        topics = [
            NewTopic(name, partitions, replicas),
            NewTopic(f"dlq.{name}", 1, replicas, config={"errors.deadletterqueue.group.enable": "true"}),
        ]
        settings = {
            "share.auto.offset.reset": "earliest",
            "share.record.lock.duration.ms": str(lock_ms),
            "errors.deadletterqueue.topic.name": f"dlq.{name}",
            "errors.deadletterqueue.copy.record.enable": "true",
        }
        entries = [ConfigEntry(*it, incremental_operation=AlterConfigOpType.SET) for it in settings.items()]
        group = ConfigResource(ConfigResource.Type.GROUP, name, incremental_configs=entries)
        for future in [*admin.create_topics(topics).values(), *admin.incremental_alter_configs([group]).values()]:
            future.result(60)
        self.producer = Producer(self.client | {"enable.idempotence": True, "batch.num.messages": 5})

    def send(self, scripts):
        def delivered(error, record):
            if not error:
                self.scripts[record.partition(), record.offset()] = record.value().decode()

        for script in scripts:
            self.producer.produce(self.name, script, partition=random.randrange(self.partitions), on_delivery=delivered)
        if self.producer.flush(90):
            raise Failed("records are not produced")

    def note(self, member, event, micros, *record):
        seconds = int(micros) / 1e6
        if event == "polling":
            self.polling[member] = seconds
            return
        partition, offset, count = map(int, record)
        deliveries = self.deliveries[partition, offset]
        if event == "received":
            deliveries.append(Delivery(member, count, seconds))
        else:
            # One poll may return a record twice, from an old leader and from a new one.
            own = [it for it in deliveries if it.member == member and it.count == count]
            for delivery in own:
                if min(delivery.answered, delivery.failed, getattr(delivery, event)) == math.inf:
                    setattr(delivery, event, seconds)

    def action(self, place, delivery):
        script = self.scripts[place].split(",")
        return script[min(delivery.count, len(script)) - 1]

    def counts(self, offset):
        return sorted(delivery.count for delivery in self.deliveries[0, offset])

    def is_answered(self, offset, count):
        return any(it.count == count and it.answered < math.inf for it in self.deliveries[0, offset])

    def dead_letters(self):
        """The value of each letter, by the partition and offset of its original."""
        consumer = Consumer(self.client | {"group.id": "unused", "enable.partition.eof": True, "fetch.wait.max.ms": 10})
        consumer.assign([TopicPartition(f"dlq.{self.name}", 0, 0)])
        letters = {}
        while (letter := consumer.poll(30)) is not None and not letter.error():
            headers = dict(letter.headers())
            place = int(headers["__dlq.errors.partition"]), int(headers["__dlq.errors.offset"])
            letters[place] = letter.value().decode()
        consumer.close()
        return letters


class Host:
    """A process of one client."""

    def __init__(self, cluster, client):
        self.client, self.queues = client, {}
        environment = os.environ | {"BROKER": cluster.bootstrap}
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(CLIENTS[client], stdin=pipe, stdout=pipe, env=environment, text=True)
        self.numbers = itertools.count()
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in self.process.stdout:
            member, *words = line.split()
            if member in self.queues:
                self.queues[member].note(member, *words)
            else:
                say(f"{self.client}: {line.rstrip()}")

    def start(self, queue, count=1):
        for _ in range(count):
            member = f"{self.client}-{self.process.pid}-{next(self.numbers)}"
            self.queues[member] = queue
            os.write(self.process.stdin.fileno(), f"{member} {queue.name}\n".encode())

    def close(self):
        self.process.kill()
        self.process.wait()


def acknowledgements(cluster, host):
    queue = Queue(cluster, f"acknowledgements-{host.client}")
    queue.send(["accept", "release,accept", "reject", "release"])
    host.start(queue)
    wait("the rejected and the exhausted record are dead letters", lambda: len(queue.dead_letters()) == 2, pause=0.2)
    expect_equal("dead letters", queue.dead_letters(), {(0, 2): "reject", (0, 3): "release"})
    wait("the released record is accepted", lambda: queue.is_answered(1, 2))
    wait("the last delivery is reported", lambda: DELIVERY_LIMIT in queue.counts(3))
    counts = [queue.counts(it) for it in range(4)]
    expect_equal("deliveries", counts, [[1], [1, 2], [1], [*range(1, DELIVERY_LIMIT + 1)]])
    seconds = queue.deliveries[0, 0][0].received - min(queue.polling.values())
    say(f"{host.client}: the first record came {seconds * 1000:.0f} ms after the first poll")


def killed_consumer(cluster, host):
    # The lock outlasts the wait below, so only the end of the connection can release the record.
    queue = Queue(cluster, f"killed-{host.client}", lock_ms=60_000)
    queue.send(["hang,accept"])
    with contextlib.closing(Host(cluster, host.client)) as victim:
        victim.start(queue)
        wait("the victim holds the record", lambda: queue.counts(0))
    host.start(queue)
    wait("another consumer accepts it", lambda: any(queue.is_answered(0, count) for count in (2, 3)), 40)


def with_two_consumers(cluster, host, name, script):
    """A queue with short locks and one record, once two consumers have shown that they receive records."""
    queue = Queue(cluster, f"{name}-{host.client}", lock_ms=1000)
    host.start(queue, 2)
    await_all_members(queue, 2)
    queue.send([script])
    return queue, len(queue.scripts) - 1


def await_all_members(queue, count):
    def have_all_received():
        queue.send(["work"] * 5 * count)
        wait("all records are accepted", lambda: all(accepted(queue, place) for place in queue.scripts))
        return len({it.member for place in queue.scripts for it in queue.deliveries[place]}) == count

    wait(f"{count} consumers receive records", have_all_received, 90)


def lock_expiry(cluster, host):
    queue, offset = with_two_consumers(cluster, host, "expiry", "stall,accept")
    wait("the record is delivered again and accepted", lambda: queue.is_answered(offset, 2))
    first, second = queue.deliveries[0, offset]
    expect_equal("the second delivery precedes the end of the first", second.received < first.finished, True)


def renewal(cluster, host):
    if host.client == "librdkafka":
        return say("librdkafka cannot renew locks")
    queue, offset = with_two_consumers(cluster, host, "renewal", "renew,accept")
    wait("the record is accepted", lambda: queue.is_answered(offset, 1))
    expect_equal("deliveries", queue.counts(offset), [1])


def fifty_consumers(cluster, host):
    queue = Queue(cluster, f"fifty-{host.client}")
    with contextlib.closing(Host(cluster, host.client)) as crowd:
        crowd.start(queue, 50)
        await_all_members(queue, 50)
    expect_equal("records with several deliveries", [it for it in queue.scripts if len(queue.deliveries[it]) != 1], [])
    say(f"{host.client}: 50 consumers of one partition accepted {len(queue.scripts)} records once each")


def accepted(queue, place):
    """Whether an application has processed the record. The answer to its acknowledgement may have been lost."""
    deliveries = queue.deliveries[place]
    return any(queue.action(place, it) in ("accept", "work") and it.finished < math.inf for it in deliveries)


def violations(queue, kills):
    """A delivery is void once its leader is killed or its lock has expired, though its client may not know yet."""

    def may_be_void(delivery, at):
        began = delivery.received - BUFFERED_SECONDS
        return any(began <= kill <= at for kill in kills) or at >= began + queue.lock_ms / 1000

    for place in queue.scripts:
        for one, other in itertools.permutations(queue.deliveries[place], 2):
            # `other` is the older one, and has waited in its client.
            if may_be_void(other, one.received):
                continue
            if queue.action(place, one) != "release" and other.received > one.answered:
                yield f"{place} returned after its acknowledgement was answered: {one}, {other}"
            is_held = one.received <= other.received < one.finished and not may_be_void(one, other.received)
            if is_held and one.member != other.member:
                yield f"{place} was held by two members: {one}, {other}"


def check_the_checker(queue):
    """Doctored deliveries of one record must be found."""
    place = next(it for it in queue.scripts if queue.scripts[it] == "work")
    real = queue.deliveries[place]
    for received, text in (100.5, "held by two"), (103, "returned after"):
        queue.deliveries[place] = [Delivery("a", 1, 100, 101, 102), Delivery("b", 2, received)]
        expect(f"the checker finds {text!r}", any(text in it for it in violations(queue, []) if "'b'" in it))
    queue.deliveries[place] = real


def kill_brokers(directory, clients, count):
    settings = {"min_insync_replicas": "2", "auto_leader_rebalance_enable": "false", **SETTINGS}
    with Cluster(directory, 0, ["millstream"] * 3, voters=3, **settings) as cluster, contextlib.ExitStack() as stack:
        cluster.start()
        cluster.wait_until_whole()
        queue = Queue(cluster, "kills", partitions=3, lock_ms=8000)
        hosts = [stack.enter_context(contextlib.closing(Host(cluster, client))) for client in clients]
        for host in hosts:
            host.start(queue, 2)
        await_all_members(queue, 2 * len(hosts))
        stop, kills = threading.Event(), []

        def produce():
            while not stop.wait(0.05):
                queue.send(random.choices(["work", "release,work", "reject", "release"], [14, 3, 2, 1], k=10))

        with concurrent.futures.ThreadPoolExecutor() as pool:
            producing = pool.submit(produce)
            try:
                for victim in itertools.islice(itertools.cycle(cluster.brokers), count):
                    await_progress(queue)
                    kills.append(time.time())
                    victim.kill()
                    # Some brokers return before their partitions have other leaders.
                    if random.random() < 0.7:
                        await_progress(queue)
                    victim.start()
                    cluster.wait_until_whole()
            finally:
                stop.set()
            producing.result()

        def missing():
            letters = queue.dead_letters()
            return [it for it in queue.scripts if not accepted(queue, it) and letters.get(it) != queue.scripts[it]]

        with contextlib.suppress(Failed):
            wait("all records are finished", lambda: not missing(), 90, 1)
        expect_equal("neither accepted nor dead letters", [(it, queue.deliveries[it]) for it in missing()[:10]], [])
        expect_equal("clients that ended", [host.client for host in hosts if host.process.poll() is not None], [])
        stack.close()
        expect_equal("violations", list(violations(queue, kills))[:10], [])
        check_the_checker(queue)
        deliveries = sum(len(queue.deliveries[it]) for it in queue.scripts)
        letters = len(queue.dead_letters())
        say(f"{count} kills: {len(queue.scripts)} records, {deliveries} deliveries, {letters} dead letters")


def await_progress(queue):
    """Until acknowledgements of records produced from now on are answered in every partition."""
    known = set(queue.scripts.copy())

    def has_progress():
        new = queue.scripts.copy().keys() - known
        answered = (it[0] for it in new if any(delivery.answered < math.inf for delivery in queue.deliveries[it]))
        counts = collections.Counter(answered)
        return all(counts[partition] >= 20 for partition in range(queue.partitions))

    wait("every partition makes progress", has_progress, 120, 0.1)


def run_scenarios(directory, clients, scenarios):
    single = {f"{topic}_{name}": "1" for topic, name in SINGLE_REPLICAS}
    with Cluster(directory, 0, [os.environ.get("KIND", "millstream")], **SETTINGS, **single) as cluster:
        cluster.start()
        for client in clients:
            with contextlib.closing(Host(cluster, client)) as host:
                for scenario in scenarios:
                    scenario(cluster, host)
                    say(f"ok {client} {scenario.__name__}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--kills", type=int)
    parser.add_argument("clients", nargs="*", default=["franz-go", "librdkafka", "java"])
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="millstream-shares.") as directory:
        if arguments.kills:
            kill_brokers(Path(directory), arguments.clients, arguments.kills)
        else:
            more = [lock_expiry, renewal, fifty_consumers] if arguments.all else []
            run_scenarios(Path(directory), arguments.clients, [acknowledgements, killed_consumer, *more])


if __name__ == "__main__":
    main()
