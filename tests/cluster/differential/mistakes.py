"""Scenes in which an operator makes a mistake and undoes it within seconds, or a producer has a bug."""

import time
from functools import partial
from typing import Any

from tests.harness import wait
from tests.harness.network import limited
from tests.harness.protocol import Connection
from tests.harness.records import GZIP, batch, record
from .disturbances import MIN_ISR_1, SLOW_BYTES_PER_SECOND
from .faults import cut, paused
from .play import PATIENCE_SECONDS, Backlog, Play, Scene
from .stage import POLL_SECONDS, alter_settings, delete_topic, metadata, partitions, reassign, replace_settings

UNDO_SECONDS = 2
HOUR_MS = str(3600 * 1000)


def set_and_undo(play: Play, setting: str, value: str | None, is_default: bool = False) -> None:
    """Changes the topic's setting, or the default of all brokers. None deletes it."""
    topic, before = (None, None) if is_default else (play.topic, play.settings.get(setting))
    alter_settings(play.controller, topic, {setting: value})
    time.sleep(UNDO_SECONDS)
    alter_settings(play.controller, topic, {setting: before})


def wrong_setting(name: str, setting: str, value: str | None, backlog: Backlog, **options: Any) -> Scene:
    """A setting that begins with `log.` is a default of all brokers."""
    script = partial(set_and_undo, setting=setting, value=value, is_default=setting.startswith("log."))
    return Scene(f"undo/{name}", script, "all", backlog=backlog, **options)


def settings_replaced(play: Play) -> None:
    replace_settings(play.controller, play.topic, {"max.message.bytes": "5000000"})
    time.sleep(UNDO_SECONDS)
    replace_settings(play.controller, play.topic, play.settings)


def unclean_elections_enabled(play: Play, is_default: bool) -> None:
    """The mistake is made while the only in-sync replica is fenced, and the other one lacks committed records."""

    def wait_for(what: str, field: str, value: object) -> None:
        wait(what, lambda: partitions(play.controller, play.topic)[0][field] == value, PATIENCE_SECONDS, POLL_SECONDS)

    def broker_count() -> int:
        return len(metadata(play.controller)["Brokers"])

    with cut(play, play.follower, play.leader):
        with paused(play.follower):
            wait("the follower is fenced", lambda: broker_count() == 2, PATIENCE_SECONDS, POLL_SECONDS)
            wait_for("the follower leaves the ISR", "IsrNodes", [play.leader.number])
        wait("the follower is unfenced", lambda: broker_count() == 3, PATIENCE_SECONDS, POLL_SECONDS)
        play.write("all", 100)
        with paused(play.leader):
            wait_for("the partition is offline", "LeaderId", -1)
            set_and_undo(play, "unclean.leader.election.enable", "true", is_default)


def min_isr_raised_in_outage(play: Play) -> None:
    with cut(play, play.follower):
        set_and_undo(play, "min.insync.replicas", "3")


def min_isr_lowered_in_outage(play: Play) -> None:
    """While the minimum is 1, the leader must not commit records alone that the following outage would lose."""
    with cut(play, play.follower):
        set_and_undo(play, "min.insync.replicas", "1")
    play.hold(3, cut(play, play.leader))


def reassignment_cancelled(play: Play) -> None:
    with limited(play.leader, [play.third], SLOW_BYTES_PER_SECOND // 5):
        reassign(play.controller, play.topic, [play.third])
        time.sleep(UNDO_SECONDS)
        reassign(play.controller, play.topic, None)


def reassignment_reversed(play: Play) -> None:
    reassign(play.controller, play.topic, [play.follower])
    time.sleep(UNDO_SECONDS)
    reassign(play.controller, play.topic, play.nodes)


def topic_recreated(play: Play) -> None:
    """The idempotent producer continues its sequence in the new log."""
    play.steady.pause(PATIENCE_SECONDS)
    play.deleted = play.steady.acknowledged()
    delete_topic(play.controller, play.topic)
    wait("the topic is deleted", lambda: not any(partitions(it, play.topic) for it in play.nodes), pause=POLL_SECONDS)
    play.create_topic()
    # The producer refreshes its metadata meanwhile.
    time.sleep(3)
    play.steady.begin()


def wrong_offsets(play: Play) -> None:
    """Another producer does not reset its offset delta between batches. Only the correct records are counted."""
    connection = Connection(play.leader.port, host=play.leader.host)
    for deltas in range(100), range(100, 200):
        records = batch([record(b"x", delta) for delta in deltas], attributes=GZIP)
        data = [{"Name": play.topic, "PartitionData": [{"Index": 0, "Records": records}]}]
        connection.call("Produce", {"Acks": -1, "TimeoutMs": 30_000, "TopicData": data}, version=9)
    play.write("all", 200)
    # A consumer that keeps up fetches batch by batch, and continues after the last offset that it has seen.
    play.consumer_settings["max.partition.fetch.bytes"] = 1


def scenes() -> list[Scene]:
    recent, one_key = Backlog(), Backlog(key="same")
    # Older than the default retention.
    archive = Backlog(age_days=30)
    unclean = partial(Scene, acks="all", settings=MIN_ISR_1, replicas=2)
    return [
        unclean("undo/unclean-topic", partial(unclean_elections_enabled, is_default=False)),
        unclean("undo/unclean-default", partial(unclean_elections_enabled, is_default=True)),
        Scene("undo/settings-replaced", settings_replaced, "all", {"retention.ms": "-1"}, backlog=archive),
        wrong_setting("retention-ms", "retention.ms", HOUR_MS, recent),
        wrong_setting("retention-bytes", "retention.bytes", "1", recent),
        wrong_setting("policy-compact", "cleanup.policy", "compact", one_key),
        wrong_setting("policy-delete", "cleanup.policy", None, archive, settings={"cleanup.policy": "compact"}),
        wrong_setting("default-retention-ms", "log.retention.ms", HOUR_MS, recent),
        wrong_setting("default-retention-bytes", "log.retention.bytes", "1", recent),
        wrong_setting("default-policy-compact", "log.cleanup.policy", "compact", one_key),
        Scene("undo/min-isr-raised", min_isr_raised_in_outage, "all"),
        Scene("undo/min-isr-lowered", min_isr_lowered_in_outage, "all", replicas=2),
        Scene("undo/reassignment-cancelled", reassignment_cancelled, "1", replicas=2, backlog=recent),
        Scene("undo/reassignment-reversed", reassignment_reversed, "all", backlog=recent),
        Scene("client/topic-recreated", topic_recreated, "all"),
        Scene("client/wrong-offsets", wrong_offsets, "all"),
    ]
