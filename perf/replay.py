"""The CPU time and memory of `log replay` on the full journals of 16 active shards, optionally beside a baseline's.

One broker is loaded until its durable journal has wrapped at 1 GiB, and is killed. Each round replays a copy of its
files with each binary: once as they are, and once without the last third of each durable segment, as after a power
failure. MILLSTREAM (default target/dist/millstream) runs under a limit of 256 MiB, and the baseline under none. It
fails unless all replays write the same segments. It needs 20 GiB of free space.
"""

import argparse
import hashlib
import os
import resource
import statistics
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from tests.harness import MILLSTREAM, Cluster, Failed, free_ports, run_main, wait
from tests.harness.metrics import samples
from .results import summary

JOURNAL_BYTES = 1 << 30
LIMIT_BYTES = 256 << 20
LOAD_SECONDS_MAX = 900


def journaled_bytes(address: str) -> float:
    return sum(samples(address, "millstream_journal_bytes_total"))


def crash(directory: Path, partitions: int, record_bytes: int) -> Path:
    """Returns the log directory of the killed broker."""
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, 0, ["millstream"], voters=1))
        (broker,), metrics = cluster.brokers, f"127.0.0.1:{free_ports(1)[0]}"
        broker.properties |= {
            "num.shards": "16",
            "millstream.shard.active.min": "16",
            "shard.spin.us": "0",
            "millstream.staging.min.writes.per.second": "0",
            "millstream.metrics.listener": metrics,
        }
        cluster.start()
        for topic, settings in ("durable", ["-c", "flush.messages=1"]), ("staged", []):
            cluster.millstream("topics", "create", topic, f"--partitions={partitions}", *settings)
            flags = ["--mode=produce", "--rate=unlimited", "--warmup=0s", f"--duration={LOAD_SECONDS_MAX}s",
                     f"--record-size={record_bytes}", f"--batch-size={4 * record_bytes + 200}"]
            command = [str(MILLSTREAM), "bench", "-b", cluster.bootstrap, "--topic", topic, *flags]
            load = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            stack.callback(load.kill)
        wait("a full journal", lambda: journaled_bytes(metrics) > 1.1 * JOURNAL_BYTES, LOAD_SECONDS_MAX, pause=0.5)
        broker.kill()
        return broker.log_dirs[0]


def segments(log_dir: Path) -> list[Path]:
    return sorted(log_dir.glob("*-[0-9]*/*.log"))


def replay(binary: Path, crashed: Path, copy: Path, loses_power: bool, is_limited: bool) -> tuple[float, int, str]:
    """The CPU seconds, the peak in MiB, and a digest of the partitions' segments."""
    subprocess.run(["rm", "-rf", copy], check=True)
    subprocess.run(["cp", "-a", crashed, copy], check=True)
    for segment in copy.glob("durable-*/*.log") if loses_power else []:
        os.truncate(segment, segment.stat().st_size * 2 // 3)
    os.sync()

    def limit() -> None:
        if is_limited:
            resource.setrlimit(resource.RLIMIT_DATA, (LIMIT_BYTES, LIMIT_BYTES))

    process = subprocess.Popen([binary, "log", "replay", copy], stdout=subprocess.DEVNULL, preexec_fn=limit)
    _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise Failed(f"{binary} log replay ended with the status {status}")
    digest = hashlib.sha256()
    for segment in segments(copy):
        digest.update(segment.read_bytes())
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss >> 10, digest.hexdigest()


def print_costs(label: str, results: list[tuple[float, int, str]]) -> None:
    print(f"{label}: {summary([it[0] for it in results])} s of CPU, peak {max(it[1] for it in results)} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("baseline", type=Path, nargs="?", help="another version's binary, built with the same profile")
    parser.add_argument("--partitions", type=int, default=512, help="of the durable topic, and of the staged one")
    parser.add_argument("--record-bytes", type=int, default=1024, help="a batch has up to four records")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        crashed, copy = crash(Path(name), arguments.partitions, arguments.record_bytes), Path(name) / "copy"
        for kind, pattern in ("durable", "millstream.journal.*[0-9]"), ("staging", "millstream.staging.*/journal"):
            sizes = [path.stat().st_size for path in crashed.glob(pattern)]
            print(f"{len(sizes)} {kind} journals with {sum(sizes) >> 20} MiB")
        for scene, loses_power in ("kill -9", False), ("power failure", True):
            own, baseline = [], []
            for _ in range(arguments.rounds):
                own.append(replay(MILLSTREAM, crashed, copy, loses_power, True))
                if arguments.baseline:
                    baseline.append(replay(arguments.baseline, crashed, copy, loses_power, False))
            if len({digest for _, _, digest in own + baseline}) > 1:
                raise Failed(f"after a {scene}, the replays write different segments")
            print_costs(f"{scene}, this version", own)
            if baseline:
                print_costs(f"{scene}, baseline", baseline)
                ratio = statistics.median(new[0] / old[0] for new, old in zip(own, baseline, strict=True))
                print(f"{scene}, ratio of CPU: {ratio:.2f}")


if __name__ == "__main__":
    run_main(main)
