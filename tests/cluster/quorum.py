"""quorum: Millstream brokers keep their place while controllers of Apache Kafka come and go.

Two brokers find three controllers by controller.quorum.bootstrap.servers.
  - The active controller falls silent: the brokers reach its successor before that fences them.
  - All controllers are gone: the brokers serve on, and neither spin nor fill their logs.
  - They are back, and a broker that starts reads their snapshot, in many parts.

It needs what tests/clients/setup.sh java sets up.
"""

import json
import signal
import tempfile
import time
from pathlib import Path

from tests.harness import START_SECONDS, Cluster, Failed, processor_seconds, run_main, say, wait

# Longer than an election and broker.session.timeout.ms after it.
SILENT_SECONDS = 20
GONE_SECONDS = 5


def leader_epochs(cluster: Cluster) -> list[int]:
    """They rise when a leader is fenced."""
    described = json.loads(cluster.millstream("topics", "describe", "kept", "--json"))
    return [it["leader_epoch"] for it in described["topics"][0]["partitions"]]


def make_topic(cluster: Cluster, name: str) -> None:
    """Returns when the first broker knows all that the controllers have decided before."""
    cluster.millstream("topics", "create", name, "-p", "4", "-r", "2")
    wait(f"{name} is known", lambda: name in cluster.millstream("topics", "list"))


def silence_active_controller(cluster: Cluster) -> None:
    before, active = leader_epochs(cluster), cluster.active_controller()
    active.signal(signal.SIGSTOP)
    time.sleep(SILENT_SECONDS)
    make_topic(cluster, "by-the-successor")
    if (after := leader_epochs(cluster)) != before:
        raise Failed(f"brokers were fenced: leader epochs {before}, then {after}")
    say(f"no broker was fenced while {active} was silent")


def end_all_controllers(cluster: Cluster) -> None:
    def lines() -> int:
        return sum(it.log.count("\n") for it in cluster.brokers)

    for node in cluster.controllers:
        node.kill()
    with cluster.surges:
        used, said = processor_seconds(cluster.brokers), lines()
        time.sleep(GONE_SECONDS)
        used, said = processor_seconds(cluster.brokers) - used, lines() - said
    say(f"{GONE_SECONDS} s without controllers: {used:.2f} s of processor time, {said} lines of log")
    if used > GONE_SECONDS / 10 or said > 20:
        raise Failed("the brokers do not pause between their calls")
    cluster.millstream("produce", "kept", given="meanwhile\n")


def start_from_a_snapshot(cluster: Cluster) -> None:
    for node in cluster.controllers:
        if not any(node.log_dirs[0].glob("__cluster_metadata-0/*[1-9]*-*.checkpoint")):
            raise Failed(f"{node} has made no snapshot")
        node.start(wait_for_port=False)
    for node in cluster.controllers:
        wait(f"{node} listens", node.is_listening, START_SECONDS)
    cluster.brokers[0].stop()
    cluster.brokers[0].start()
    cluster.wait_until_whole()
    if (read := sorted(cluster.millstream("consume", "kept", "--exit").split())) != ["before", "meanwhile"]:
        raise Failed(f"after the restart the topic has {read!r}")
    say("a broker has started from the controllers' snapshot")


def main() -> None:
    settings = {"metadata_log_max_record_bytes_between_snapshots": "1000", "millstream_metrics_listener": ""}
    with tempfile.TemporaryDirectory(prefix="millstream-quorum-") as work:
        with Cluster(Path(work), 3, ["millstream"] * 2, **settings) as cluster:
            for broker in cluster.brokers:
                del broker.properties["controller.quorum.voters"]
                broker.properties["controller.quorum.bootstrap.servers"] = ",".join(it.address for it in cluster.controllers)
                broker.properties["controller.quorum.fetch.snapshot.max.bytes"] = "300"
            cluster.start()
            cluster.wait_until_whole()
            make_topic(cluster, "kept")
            # With that the broker has a block of producer ids, which only a controller can give.
            cluster.millstream("produce", "kept", given="before\n")
            silence_active_controller(cluster)
            end_all_controllers(cluster)
            start_from_a_snapshot(cluster)


if __name__ == "__main__":
    run_main(main)
