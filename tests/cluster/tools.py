"""tools [--controllers N]: Apache Kafka's tools against one cluster, told of its Kafka broker and of a Millstream broker.

Each command of tool-commands.txt is run through either, and both must say the same.
Then kafka-replica-verification compares all replicas, and a broker that was stopped is unregistered through either.
It needs what tests/clients/setup.sh java sets up.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.harness import CACHE, ROOT, Cluster, Failed, Node, java, run_main, say, tool, wait, work_directory
from tests.harness.nodes import JAVA_LOG

CLIENTS, HERE = ROOT / "tests/clients", ROOT / "tests/cluster"
TOOLS = "org.apache.kafka.tools"


def compare(work: Path, sides: dict[str, Node]) -> None:
    """Runs every command through both brokers, in one JVM, and compares what was said."""
    told = []
    for name, broker in sides.items():
        (work / name).mkdir()
        told.append(f"{name}=127.0.0.1:{broker.port}={work / name}")
    options = ["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Dlog4j2.configurationFile={JAVA_LOG}"]
    classes = f"{CACHE}/classes:{CACHE}/jars/*"
    done = subprocess.run(
        ["java", *options, "-cp", classes, "Tools", str(HERE / "tool-commands.txt"), str(work / "out"), *told],
        capture_output=True, text=True,
    )
    if done.returncode != 0:
        raise Failed(f"the commands: {done.stdout[-2000:]}{done.stderr[-2000:]}")
    script = CLIENTS / "python/compare_tools.py"
    if subprocess.run([sys.executable, str(script), os.devnull, str(work / "out")]).returncode != 0:
        raise Failed("the tools' answers differ")


def verify_replicas(brokers: list[Node]) -> None:
    """Kafka's own comparison of what all replicas hold, as fetched from each."""
    addresses = ",".join(f"127.0.0.1:{it.port}" for it in brokers)
    command = java(f"{TOOLS}.ReplicaVerificationTool", "--broker-list", addresses, "--topics-include", "spread.*", "--report-interval-ms", "1000")
    with tempfile.TemporaryFile("w+") as out:
        process = subprocess.Popen(command, stdout=out, stderr=out)
        try:
            said = ""

            def has_told() -> bool:
                nonlocal said
                out.seek(0)
                said = out.read()
                return len(re.findall(r"max lag is 0 for partition", said)) >= 2 or process.poll() is not None

            wait("kafka-replica-verification finds no lag", has_told, 60)
        except Failed as failed:
            raise Failed(f"{failed}:\n{said[-2000:]}") from None
        finally:
            process.kill()
            process.wait()
    if re.search(r"checksum|mismatch|Exception|Error|doesn't match", said) or "max lag is 0" not in said:
        raise Failed(f"kafka-replica-verification: {said[-3000:]}")
    say(f"kafka-replica-verification: {said.splitlines()[-1]}")


def unregister(leaving: Node, through: list[Node]) -> None:
    """A broker that is stopped for good is forgotten, whoever is told so."""
    answers = []
    for broker in through:
        at = f"127.0.0.1:{broker.port}"
        leaving.stop()
        said = tool(f"{TOOLS}.ClusterTool", "unregister", "--id", str(leaving.number), "--bootstrap-server", at)
        time.sleep(1)
        left = tool(f"{TOOLS}.ClusterTool", "list-endpoints", "--include-fenced-brokers", "--bootstrap-server", at)
        answers.append(said + left)
        leaving.start()
        wait(f"{leaving} is back", lambda: f":{leaving.port}" in f"{endpoints(at)}", 60)
    if answers[0] != answers[1] or re.search(rf"^{leaving.number}\s", answers[0], re.MULTILINE):
        raise Failed("kafka-cluster unregister:\n" + "\n".join(answers))
    say(f"kafka-cluster unregister: {answers[0].splitlines()[0]}")


def endpoints(at: str) -> list[str]:
    """Where brokers listen that are not fenced."""
    said = tool(f"{TOOLS}.ClusterTool", "list-endpoints", "--bootstrap-server", at)
    return [":" + line.split()[2] for line in said.splitlines() if line[:1].isdigit()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--controllers", type=int, default=3)
    arguments = parser.parse_args()
    settings = {
        "default_replication_factor": "3",
        "offsets_topic_replication_factor": "3",
        "min_insync_replicas": "2",
        "group_initial_rebalance_delay_ms": "0",
        "log_initial_task_delay_ms": "3600000",
        "log_retention_check_interval_ms": "3600000",
        "millstream_metrics_listener": "",
    }
    with work_directory("compare-tools", os.environ.get("KEEP") == "1") as work:
        with Cluster(work, arguments.controllers, ["kafka", "millstream", "millstream"], **settings) as cluster:
            # The answers name each replica's directory, so the server profile must not add a second one.
            for node in cluster.brokers:
                node.properties["log.dirs"] = str(node.directory / "only")
            cluster.start()
            kafka, tested, third = cluster.brokers
            compare(work, {"kafka": kafka, "tested": tested})
            verify_replicas(cluster.brokers)
            unregister(third, [kafka, tested])


if __name__ == "__main__":
    run_main(main)
