"""The parts of the server profile that need no change to a suite or its clients.

`tests/cluster/on-servers` turns them on for all nodes of a `Cluster`. `server_profile` has the whole profile.
"""

import os
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from .checks import Missing, wait
from .wire import API_VERSIONS, frame

# The directory with the certificate and `client.properties`, and the cgroup below which each node gets its own.
FILES, CGROUP = (Path(it) if (it := os.environ.get(name)) else None for name in ("SERVER_FILES", "SERVER_CGROUP"))

MEMORY_BYTES = 1 << 30
LINK_BYTES_PER_SECOND = 10_000_000
# The clients of a suite share one address.
CLIENT_CONNECTIONS = 300
SURGE_REQUESTS = 500
SHARDS = {
    "num.shards": "16",
    "shard.cpus": "none",
    "shard.spin.us": "0",
    "millstream.shard.gather.ms": "1000",
}


def make_certificate(directory: Path, hosts: list[str]) -> None:
    """Writes the files that `trust` and `tls` name, and `client.properties`."""
    certificate, key = directory / "certificate.pem", directory / "key.pem"
    names = ",".join(f"IP:{host}" for host in hosts)
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node".split()
    subprocess.run([*request, "-addext", f"subjectAltName={names}", "-keyout", key, "-out", certificate],
                   check=True, capture_output=True)
    (directory / "keystore.pem").write_text(key.read_text() + certificate.read_text())
    client = {"security.protocol": "SSL"} | trust(directory)
    (directory / "client.properties").write_text("".join(f"{name}={value}\n" for name, value in client.items()))


def trust(directory: Path) -> dict[str, str]:
    return {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(directory / "certificate.pem")}


def tls(directory: Path) -> dict[str, str]:
    return {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(directory / "keystore.pem"), **trust(directory)}


def settings(files: Path, kind: str, properties: dict[str, str], data: Path, internal_address: str) -> dict[str, str]:
    """What the profile changes in a node's properties. A suite's own disks and listeners stay as they are."""
    changed = {"max.connections.per.ip": str(CLIENT_CONNECTIONS)} | (SHARDS if kind == "millstream" else {})
    is_broker = "broker" in properties["process.roles"]
    if is_broker and properties["log.dirs"] == str(data) and not data.is_mount():
        changed["log.dirs"] = f"{data},{data}-2"
    own = {"advertised.listeners", "inter.broker.listener.name", "security.inter.broker.protocol"}
    if own.isdisjoint(properties) and not any("ssl." in name for name in properties):
        changed |= tls(files) | {"listener.security.protocol.map": "CONTROLLER:SSL,INTERNAL:SSL,PLAINTEXT:PLAINTEXT"}
        if is_broker:
            changed["listeners"] = f"{properties['listeners']},INTERNAL://{internal_address}"
            changed["inter.broker.listener.name"] = "INTERNAL"
    return changed


@contextmanager
def memory_cgroup() -> Iterator[Path]:
    """A cgroup for `limit_memory`. All processes below it must have ended when the block does."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in groups:
        parent = Path(f"/sys/fs/cgroup/memory{groups['memory']}")
    else:
        # In version 2, only the root has both processes and children with limits.
        parent = Path("/sys/fs/cgroup", *Path(groups.get("", "/")).parts[1:-1])
    with ExitStack() as cleanup:
        try:
            group = Path(tempfile.mkdtemp(prefix="millstream-", dir=parent))
            cleanup.callback(wait, f"{group} is removed", lambda: is_removed(group))
            if "memory" not in groups:
                (group / "cgroup.subtree_control").write_text("+memory")
        except OSError as error:
            raise Missing(f"no cgroup with a memory limit: {error}") from None
        yield group


def limit_memory(parent: Path) -> list[str]:
    """What precedes a command that is to run in a new cgroup with `MEMORY_BYTES`."""
    group = Path(tempfile.mkdtemp(dir=parent))
    limit = group / "memory.max"
    (limit if limit.exists() else group / "memory.limit_in_bytes").write_text(str(MEMORY_BYTES))
    return ["/bin/sh", "-c", f'echo 0 >{group}/cgroup.procs && exec "$@"', "sh"]


def is_removed(group: Path) -> bool:
    """The kernel's workers leave a cgroup some time after its process."""
    for it in *filter(Path.is_dir, group.iterdir()), group:
        with suppress(OSError):
            it.rmdir()
    return not group.exists()


def shard_changes(log: str) -> tuple[int, int]:
    """How often the number of a node's active shards has risen, and how often it has fallen."""
    found = re.findall(r"active shards changes from (\d+) to (\d+)", log)
    rises = sum(int(after) > int(before) for before, after in found)
    return rises, len(found) - rises


def surge(link: socket.socket, log: Callable[[], str], seconds: float) -> None:
    """Keeps the shard of a connection busy until its node activates more. It gathers them again some seconds later."""
    before, deadline = shard_changes(log())[0], time.monotonic() + seconds
    requests = frame(API_VERSIONS, 0, 0, b"") * SURGE_REQUESTS
    with link, link.makefile("rb") as responses:
        link.sendall(requests)
        while shard_changes(log())[0] == before and time.monotonic() < deadline:
            link.sendall(requests)
            for _ in range(SURGE_REQUESTS):
                responses.read(int.from_bytes(responses.read(4)))
