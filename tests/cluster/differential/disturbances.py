"""Scenes with outages, pauses, slow links and crashes. All but the crashes are shorter than Kafka's timeouts."""

import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from tests.harness.network import limited
from .faults import all_cut, cut, distant, inbound_cut, isolated, killed, outbound_cut, paused, peers
from .play import Fault, Play, Scene

Script = Callable[[Play], None]

MIN_ISR_1 = {"min.insync.replicas": "1"}
UNCLEAN = MIN_ISR_1 | {"unclean.leader.election.enable": "true"}
LARGE_BATCHES = {"max.message.bytes": str(10 << 20), "segment.bytes": str(64 << 20)}
LARGE_BATCH_BYTES = 7_000_000
SLOW_BYTES_PER_SECOND = 1_000_000
# Longer than Kafka needs to fail over or to replicate a burst.
RECOVERY_SECONDS = 25
# Longer than a session and than replica.lag.time.max.ms.
LONG_PHASE_SECONDS = 35


def lasting(seconds: float, fault: Callable[[Play], Fault], times: int = 1, apart_seconds: float = 2) -> Script:
    def script(play: Play) -> None:
        play.hold(seconds, fault(play))
        for _ in range(times - 1):
            time.sleep(apart_seconds)
            play.hold(seconds, fault(play))

    return script


def leader_cut(play: Play) -> Fault:
    return cut(play, play.leader)


def follower_cut(play: Play) -> Fault:
    return cut(play, play.follower)


def controller_cut(play: Play) -> Fault:
    return cut(play, play.controller)


def leader_paused(play: Play) -> Fault:
    return paused(play.leader)


def followers_paused(play: Play) -> Fault:
    return paused(play.follower, play.third)


def follower_then_leader_cut(play: Play) -> None:
    """If the first outage shrinks the ISR to the leader, the second leaves only a replica that lacks records."""
    play.hold(3, follower_cut(play))
    play.hold(3, leader_cut(play))


def outage_at_first_acks_1(play: Play, lead_seconds: float) -> None:
    """The first record with acks=1 is sent so long before the outage, or else just after its start."""
    producer = play.producer("1")
    if lead_seconds:
        producer.begin()
        time.sleep(lead_seconds)
    play.hold(2.5, leader_cut(play), producer.begin)


def outage_when_acks_1_returns(play: Play) -> None:
    play.write("1", 10)
    time.sleep(LONG_PHASE_SECONDS)
    outage_at_first_acks_1(play, 0)


def burst(acks: str, count: int, value_bytes: int, slow_followers: int = 2) -> Script:
    """The leader's links are slow until the records are acknowledged and have had the time to cross them."""

    def script(play: Play) -> None:
        producer = play.producer(acks)
        with limited(play.leader, play.nodes[1 : 1 + slow_followers], SLOW_BYTES_PER_SECOND):
            deadline = time.monotonic() + count * play.scene.partitions * value_bytes / SLOW_BYTES_PER_SECOND
            producer.burst(count, value_bytes)
            producer.catches_up(RECOVERY_SECONDS)
            time.sleep(max(deadline - time.monotonic(), 0))

    return script


def large_batch_on_slow_network(play: Play) -> None:
    """Every link is slow, so another leader would not replicate the batch any sooner."""
    producer = play.producer("all")
    with ExitStack() as limits:
        for node in play.nodes:
            limits.enter_context(limited(node, peers(play, node), SLOW_BYTES_PER_SECOND))
        producer.burst(1, LARGE_BATCH_BYTES)
        producer.catches_up(RECOVERY_SECONDS)


def distant_leader_pauses(play: Play) -> None:
    with distant(play, play.leader, 0.4):
        time.sleep(3)
        play.hold(2, leader_paused(play))
        time.sleep(3)


def crash(play: Play, role: str) -> None:
    """The node is restarted once the producer has resumed without it."""
    with killed(getattr(play, role)):
        time.sleep(1)
        play.steady.catches_up(RECOVERY_SECONDS)


def leader_crash_after_commit(play: Play) -> None:
    """Any broker may lose uncommitted records with its leader, so there are none."""
    play.steady.pause(RECOVERY_SECONDS)
    play.write("all", 1)
    with killed(play.leader):
        play.steady.begin()
        time.sleep(1)
        play.steady.catches_up(RECOVERY_SECONDS)


def follower_cut_then_leader_crash(play: Play) -> None:
    play.hold(3, follower_cut(play))
    crash(play, "leader")


def follower_then_leader_crash(play: Play) -> None:
    """The follower returns first, and lacks whatever the leader has committed without it."""
    with killed(play.follower):
        time.sleep(2)
        play.leader.kill()
    play.steady.catches_up(RECOVERY_SECONDS)
    play.leader.start()


def scenes() -> list[Scene]:
    return [
        Scene("outage/acks-1-returns", outage_when_acks_1_returns, "all"),
        Scene("outage/at-first-acks-1", partial(outage_at_first_acks_1, lead_seconds=0), "all"),
        Scene("outage/after-first-acks-1", partial(outage_at_first_acks_1, lead_seconds=0.1), "all"),
        *(Scene(f"outage/leader-{it}s-acks-1", lasting(it, leader_cut), "1") for it in (1, 2.5, 5, 6, 7)),
        Scene("outage/leader-4s-acks-all", lasting(4, leader_cut), "all"),
        Scene("outage/leader-5s-min-isr-1", lasting(5, leader_cut), "all", MIN_ISR_1),
        Scene("outage/leader-3s-unclean", lasting(3, leader_cut), "1", UNCLEAN),
        Scene("outage/leader-three-times", lasting(2, leader_cut, times=3), "1"),
        Scene("outage/leader-inbound", lasting(3, lambda play: inbound_cut(play, play.leader)), "1"),
        Scene("outage/leader-outbound", lasting(3, lambda play: outbound_cut(play, play.leader)), "1"),
        Scene("outage/leader-and-clients", lasting(3, lambda play: isolated(play, play.leader)), "1"),
        Scene("outage/leader-to-controller", lasting(4, lambda play: cut(play, play.leader, play.controller)), "1"),
        Scene("outage/leading-controller", lasting(5, leader_cut), "1", leader_is_controller=True),
        Scene("outage/following-controller", lasting(4, controller_cut), "all"),
        Scene("outage/follower", lasting(3, follower_cut), "all"),
        Scene("outage/both-followers-acks-1", lasting(6, all_cut), "1"),
        Scene("outage/both-followers-acks-all", lasting(5, all_cut), "all", MIN_ISR_1),
        Scene("outage/follower-then-leader", follower_then_leader_cut, "all", UNCLEAN, replicas=2),
        Scene("pause/leader-acks-1", lasting(6, leader_paused), "1"),
        Scene("pause/leader-three-times", lasting(3, leader_paused, times=3), "all"),
        Scene("pause/leading-controller", lasting(4, leader_paused), "1", leader_is_controller=True),
        Scene("pause/both-followers", lasting(6, followers_paused), "1"),
        Scene("slow/burst-acks-1", burst("1", 1, 900_000), "1", partitions=12),
        Scene("slow/burst-acks-all", burst("all", 1, 600_000), "all", partitions=12),
        Scene("slow/large-batch-acks-1", burst("1", 1, LARGE_BATCH_BYTES), "1", LARGE_BATCHES),
        Scene("slow/large-batch-acks-all", large_batch_on_slow_network, "all", LARGE_BATCHES),
        Scene("slow/one-follower", burst("all", 8, 900_000, slow_followers=1), "1", MIN_ISR_1),
        Scene("slow/latency", lasting(6, lambda play: distant(play, play.leader, 1)), "1"),
        Scene("slow/latency-and-pause", distant_leader_pauses, "1"),
        Scene("kill/leader-acks-1", leader_crash_after_commit, "1"),
        Scene("kill/leading-controller", partial(crash, role="leader"), "all", leader_is_controller=True),
        Scene("kill/following-controller", partial(crash, role="controller"), "1"),
        Scene("kill/leader-after-outage", follower_cut_then_leader_crash, "all", MIN_ISR_1, replicas=2),
        Scene("kill/follower-then-leader-unclean", follower_then_leader_crash, "all", UNCLEAN, replicas=2),
    ]
