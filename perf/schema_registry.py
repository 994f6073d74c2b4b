"""The schema registry's startup and memory, and the CPU time of topics that require schema ids.

- Startup: from the start of the process until the last of 100,000 Avro schemas is served, with `_schemas` in the page
  cache. The memory is the growth of the anonymous resident memory over that of a broker without the listener.
- Required ids: `millstream bench` produces uncompressed batches at a fixed rate to a topic with and one without the
  requirement, in turns. Small records at a high rate are the worst case, because each record is looked at.

MILLSTREAM is the binary (default target/dist/millstream).
"""

import argparse
import json
import statistics
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from tests.harness import Cluster, Node, free_ports, run_main, say, wait
from .page_cache import proc_bytes

LISTENER = "millstream.schema.registry.listener"
SUBJECTS, VERSIONS = 20_000, 5
# The bytes of a record, records per second, and partitions.
LOADS = [(1024, 20_000, 100), (1024, 100_000, 4), (100, 50_000, 100), (100, 500_000, 4)]


def records() -> Iterator[str]:
    """The lines of `_schemas` for `millstream produce`. A schema has about 1 KiB."""
    for index in range(SUBJECTS * VERSIONS):
        number, version = index * 7919 % SUBJECTS, index // SUBJECTS + 1
        names = (f"field_number_{n}" for n in range(12 + version))
        fields = [{"name": name, "type": ["null", "string"], "default": None} for name in names]
        schema = json.dumps({"type": "record", "name": f"Event{number}", "fields": fields}, separators=(",", ":"))
        place = {"subject": f"events-{number}-value", "version": version}
        key, value = {"keytype": "SCHEMA", **place, "magic": 1}, {**place, "id": index + 1, "schema": schema}
        yield "\t".join(json.dumps(part, separators=(",", ":")) for part in (key, value)) + "\n"


def anonymous_mib(node: Node) -> float:
    assert node.process is not None
    return proc_bytes(f"{node.process.pid}/status", "RssAnon") / (1 << 20)


def serves(url: str) -> bool:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url):
            return True
    except OSError:
        return False


def summary(values: list[float], digits: int) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})"


def measure_startup(cluster: Cluster, rounds: int) -> None:
    [node], [port] = cluster.brokers, free_ports(1)
    cluster.millstream("topics", "create", "_schemas", "--partitions=1", "--config=cleanup.policy=compact")
    cluster.millstream("produce", "_schemas", "-K", "\t", given="".join(records()))
    node.stop()
    node.start()
    cluster.wait_until_whole()
    without_mib, seconds, mib = anonymous_mib(node), [], []
    node.properties[LISTENER] = f"127.0.0.1:{port}"
    for _ in range(rounds):
        node.stop()
        began = time.monotonic()
        node.start(wait_for_port=False)
        url = f"http://127.0.0.1:{port}/schemas/ids/{SUBJECTS * VERSIONS}"
        wait("the registry serves its last schema", lambda: serves(url), pause=0.01)  # noqa: B023
        seconds.append(time.monotonic() - began)
        mib.append(anonymous_mib(node) - without_mib)
    print(f"{SUBJECTS * VERSIONS:,} schemas: startup {summary(seconds, 2)} s, memory {summary(mib, 0)} MiB\n")


def measure_required_ids(cluster: Cluster, directory: Path, rounds: int, seconds: float) -> None:
    process = cluster.brokers[0].process
    assert process is not None
    schema, payload = directory / "schema.avsc", directory / "payload"
    schema.write_text('"bytes"')
    registered = json.loads(cluster.millstream("schemas", "register", "load-value", str(schema), "--json"))
    print("| Records | Per second | Partitions | CPU, us | With required ids | Ratio |\n|---|--:|--:|--:|--:|--:|")
    for size, rate, partitions in LOADS:
        say(f"{size} bytes at {rate:,}/s")
        payload.write_bytes((b"\0" + registered["id"].to_bytes(4)).ljust(size, b"x"))
        costs: dict[str, list[float]] = {"false": [], "true": []}
        for is_required in [*costs] * rounds:
            cluster.eventually("topics", "create", "load", f"--partitions={partitions}",
                               f"--config=confluent.value.schema.validation={is_required}")
            report = json.loads(cluster.millstream(
                "bench", "-b", cluster.bootstrap, "--json", "--topic=load", "--mode=produce", f"--rate={rate}",
                f"--payload-file={payload}", f"--broker-pid={process.pid}", "--warmup=1s", f"--duration={seconds}s",
            ))
            costs[is_required].append(report["broker_cpu"]["us_per_record"])
            cluster.millstream("topics", "delete", "load")
        ratio = statistics.median(costs["true"]) / statistics.median(costs["false"])
        cells = " | ".join(summary(values, 2) for values in costs.values())
        print(f"| {size} B | {rate:,} | {partitions} | {cells} | {ratio:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4, help="of each run with a load")
    options = parser.parse_args()
    properties = {"num_shards": "1", "log_segment_delete_delay_ms": "0"}
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), 0, ["millstream"], **properties) as cluster:
        cluster.start()
        cluster.wait_until_whole()
        measure_startup(cluster, options.rounds)
        measure_required_ids(cluster, Path(name), options.rounds, options.seconds)


if __name__ == "__main__":
    run_main(main)
