"""One scene on a running cluster: its topic, its producers, and the count of what is served afterwards."""

import time
import uuid
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field
from typing import Any

from tests.harness import Failed, say, wait
from tests.harness.history import Reader
from .producer import TimedProducer, label_of
from .stage import Settings, Stage, create_topic, delete_topic
from .verdict import Result

PATIENCE_SECONDS = 60
# Producers run for so long before a scene, and again after it, when late elections and deletions take effect.
WARMUP_SECONDS, AFTERMATH_SECONDS = 2, 4
# A fault that a busy machine prolongs by more than this may be one that no broker survives.
OVERRUN_SECONDS = 1.5
ATTEMPTS = 3
# Four segments of the smallest size.
SEGMENT_BYTES, BACKLOG_RECORDS, BACKLOG_RECORD_BYTES = 1 << 20, 400, 10_000

Fault = AbstractContextManager[None]


@dataclass(frozen=True)
class Backlog:
    """Several segments at the start of the log, before any newer record that would keep them from expiring."""

    age_days: int = 1
    # That of all its records. Without one, each has its own.
    key: str | None = None


@dataclass(frozen=True)
class Scene:
    name: str
    script: Callable[[Play], None]
    # Of the producer that runs throughout. With "all" it is idempotent.
    acks: str
    settings: Settings = field(default_factory=dict)
    partitions: int = 1
    replicas: int = 3
    leader_is_controller: bool = False
    backlog: Backlog | None = None


class Play:
    """The replicas are `leader`, `follower` and `third`, in this order. The active controller is `third`, unless the
    scene makes it the leader."""

    def __init__(self, stage: Stage, scene: Scene, cleanup: ExitStack):
        self.stage, self.scene, self.cleanup = stage, scene, cleanup
        self.topic = f"{scene.name.replace('/', '-')}-{uuid.uuid4().hex[:6]}"
        self.settings: Settings = {"min.insync.replicas": "2", "segment.bytes": str(SEGMENT_BYTES)} | scene.settings
        self.controller = stage.active_controller()
        others = [it for it in stage.nodes if it is not self.controller]
        self.nodes = [self.controller, *others] if scene.leader_is_controller else [*others, self.controller]
        self.leader, self.follower, self.third = self.nodes
        self.producers: list[TimedProducer] = []
        self.consumer_settings: dict[str, Any] = {"auto.offset.reset": "earliest"}
        # Records that the scene deletes on purpose.
        self.deleted: set[str] = set()
        self.has_overrun = False
        self.create_topic()
        self.steady = self.producer(scene.acks)

    def create_topic(self) -> None:
        replicas = self.nodes[: self.scene.replicas]
        create_topic(self.controller, self.topic, self.scene.partitions, replicas, self.settings)
        self.stage.wait_until_in_sync(self.topic)
        self.stage.elect_preferred_leaders(self.topic)

    def producer(self, acks: str) -> TimedProducer:
        """A new producer, which knows the topic's leaders and has sent nothing."""
        name = f"p{len(self.producers)}"
        producer = TimedProducer(name, self.stage.cluster.bootstrap, self.topic, self.scene.partitions, acks)
        self.cleanup.callback(producer.close)
        self.producers.append(producer)
        producer.producer.list_topics(self.topic, timeout=PATIENCE_SECONDS)
        return producer

    def write(self, acks: str, count: int, value_bytes: int = 0, **fields: Any) -> TimedProducer:
        """Writes records to each partition. The wait for them does not count."""
        producer = self.producer(acks)
        producer.burst(count, value_bytes, **fields)
        if not producer.catches_up(PATIENCE_SECONDS) or producer.errors:
            raise Failed(f"records are not acknowledged without a fault: {producer.errors[:1]}")
        producer.longest_wait = 0
        return producer

    def write_backlog(self, backlog: Backlog) -> None:
        timestamp = int((time.time() - backlog.age_days * 86400) * 1000)
        fields = {"key": backlog.key} if backlog.key else {}
        self.write("all", BACKLOG_RECORDS, BACKLOG_RECORD_BYTES, timestamp=timestamp, **fields)

    def hold(self, seconds: float, fault: Fault, action: Callable[[], None] | None = None) -> None:
        """Holds a fault for so long. The action runs as soon as the fault is in place."""
        began = time.monotonic()
        with fault:
            if action:
                action()
            time.sleep(seconds)
        self.has_overrun |= time.monotonic() - began > seconds + OVERRUN_SECONDS

    def run(self) -> Result:
        if self.scene.backlog:
            self.write_backlog(self.scene.backlog)
        self.steady.begin()
        wait("the first records are acknowledged", lambda: all(self.steady.told), PATIENCE_SECONDS)
        time.sleep(WARMUP_SECONDS)
        self.steady.longest_wait = 0
        self.scene.script(self)
        time.sleep(AFTERMATH_SECONDS)
        self.stage.wait_until_in_sync(self.topic)
        for producer in self.producers:
            producer.stop()
        stopped = [it for it in self.producers if not it.catches_up(PATIENCE_SECONDS)]
        for producer in stopped:
            say(f"{self.scene.name}: a producer has not resumed: {producer.errors[-1:]}")
        longest_wait = None if stopped else round(max(it.longest_wait for it in self.producers), 2)
        acknowledged = set().union(*(it.acknowledged() for it in self.producers)) - self.deleted
        return Result(len(acknowledged), len(acknowledged - self.served()), longest_wait)

    def served(self) -> set[str]:
        """What a new consumer gets. It reads up to a last record with acks=all, before which no log changes again."""
        ends = [told[0] for told in self.write("all", 1).told]
        reader = Reader(self.topic, self.stage.cluster.bootstrap, self.topic, len(ends), **self.consumer_settings)
        try:
            wait("a consumer reaches the end", lambda: all(map(int.__gt__, reader.next, ends, strict=True)),
                 PATIENCE_SECONDS)
        finally:
            reader.is_over = True
            reader.thread.join(PATIENCE_SECONDS)
        return {label_of(value) for values in reader.seen for value in values.values()}


def play_scene(stage: Stage, scene: Scene) -> Result:
    """A scene whose fault lasted too long is played again."""
    for _ in range(ATTEMPTS):
        with ExitStack() as cleanup:
            play = Play(stage, scene, cleanup)
            result = play.run()
        delete_topic(stage.active_controller(), play.topic)
        if not play.has_overrun:
            break
        say(f"{scene.name}: a fault lasted longer than planned")
    return result
