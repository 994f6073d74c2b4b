"""What Millstream is compared with, besides Apache Kafka: the floor of perf/floor, and a released commit."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.harness import CACHE, ROOT, Cluster, Failed, Node, say

# Release 0.1.3.
BASELINE_COMMIT = "af249828bebb6fcab3765c0947b16ad82f0e6d7e"
# The systems' names in tables.
KAFKA, FLOOR = "Kafka", "floor"
BASELINE = "baseline" if os.environ.get("BASELINE") else BASELINE_COMMIT[:8]


def run(*command: str | Path, directory: Path = ROOT) -> None:
    try:
        subprocess.run(command, cwd=directory, stdout=sys.stderr, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise Failed(f"cannot run {command[0]}: {error}") from None


class Floor(Node):
    def __init__(self, node: Node, cluster: Cluster, binary: Path, flags: list[str]) -> None:
        super().__init__(FLOOR, node.number, node.directory, (node.host, node.port), {})
        self.cluster, self.binary, self.flags = cluster, binary, flags
        # Where the other nodes connect to it.
        self.peer_port = self.port

    def command(self) -> list[str]:
        ports = [f"{node.port}:{node.peer_port}" for node in self.cluster.brokers]
        return [str(self.binary), f"-n{self.number}", *self.flags, str(self.log_dirs[0]), *ports]

    def start(self, wait_for_port: bool = True) -> None:
        """Always waits, because the next node connects to this one."""
        self.log_dirs[0].mkdir(exist_ok=True)
        super().start()


def floor_cluster(directory: Path, nodes: int = 1, *flags: str) -> Cluster:
    """Compiles the floor, and returns a cluster of it that has yet to start. main.c describes the flags."""
    cluster, binary = Cluster(directory, 0, [FLOOR] * nodes), directory / FLOOR
    sources = sorted(ROOT.glob("perf/floor/*.c"))
    run("cc", "-std=c23", "-O2", "-msse4.2", "-mpclmul", "-pthread", *sources, "-o", binary, "-lssl", "-lcrypto")
    cluster.brokers = cluster.voters = [Floor(node, cluster, binary, list(flags)) for node in cluster.brokers]
    return cluster


def baseline_binary() -> Path:
    """The `dist` build of the baseline. The one that tests/clients/setup.sh caches beside it is not optimized."""
    if given := os.environ.get("BASELINE"):
        if not Path(given).is_file():
            raise Failed(f"BASELINE names {given}, which is not a file")
        return Path(given).resolve()
    binary = CACHE / "releases" / BASELINE_COMMIT / "millstream-dist"
    if binary.exists():
        return binary
    say(f"building {binary}, which takes several minutes")
    binary.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=binary.parent) as name:
        source = Path(name)
        run("git", "archive", "--output", source / "source.tar", BASELINE_COMMIT)
        run("tar", "-xf", "source.tar", directory=source)
        compiled = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "dist"
        run(sys.executable, "tests/runner/crates.py", "Cargo.lock", compiled, source / "target/dist")
        run("cargo", "build", "--locked", "--profile=dist", "--target-dir=target", directory=source)
        (source / "target/dist/millstream").rename(binary)
    return binary
