"""Makes the nodes of a cluster resemble production servers: TLS on every listener, 16 shards whose active number
changes, a limit of connections per address, links of limited bandwidth, and a memory limit. The suite adds the disks.

The nodes are Millstream's, and each has its own host of a `Network`.
"""

import re
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from .checks import Missing, wait
from .network import OWN_HOST, Network, limited
from .nodes import Cluster, Node
from .wire import API_VERSIONS, frame

MEMORY_BYTES = 1 << 30
LINK_BYTES_PER_SECOND = 10_000_000
# Other nodes need more connections than this. The suite's clients share one address, which has its own limit.
CONNECTIONS_PER_ADDRESS, CLIENT_CONNECTIONS = 4, 300
SURGE_SECONDS = 20
SURGE_REQUESTS = 500


@contextmanager
def memory_limit(node: Node, limit: int) -> Iterator[None]:
    """Starts the node in a cgroup of its own. It must have ended when the block does."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in groups:
        parent, file = Path(f"/sys/fs/cgroup/memory{groups['memory']}"), "memory.limit_in_bytes"
    else:
        # In version 2, only the root has both processes and children with limits.
        parent, file = Path("/sys/fs/cgroup", *Path(groups.get("", "/")).parts[1:-1]), "memory.max"
    with ExitStack() as cleanup:
        try:
            group = Path(tempfile.mkdtemp(prefix="millstream-", dir=parent))
            cleanup.callback(wait, f"{group} is removed", lambda: is_removed(group))
            (group / file).write_text(str(limit))
        except OSError as error:
            raise Missing(f"no cgroup with a memory limit: {error}") from None
        cleanup.callback(setattr, node, "before", node.before)
        node.before = ["sh", "-c", f'echo 0 >{group}/cgroup.procs && exec "$@"', "sh", *node.before]
        yield


def is_removed(group: Path) -> bool:
    """The kernel's workers leave a cgroup some time after its process."""
    with suppress(OSError):
        group.rmdir()
    return not group.exists()


class ServerProfile:
    """Changes the configuration of a cluster that has not started."""

    def __init__(self, cluster: Cluster, network: Network, work: Path):
        self.cluster, self.network = cluster, network
        self.certificate, key = work / "certificate.pem", work / "key.pem"
        names = ",".join(f"IP:{node.host}" for node in cluster.nodes)
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node".split()
        subprocess.run([*request, "-addext", f"subjectAltName={names}", "-keyout", key, "-out", self.certificate],
                       check=True, capture_output=True)
        keystore = work / "keystore.pem"
        keystore.write_text(key.read_text() + self.certificate.read_text())
        trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(self.certificate)}
        for node in cluster.nodes:
            node.properties |= {
                "listeners": node.properties["listeners"].replace("PLAINTEXT", "SSL"),
                "listener.security.protocol.map": "CONTROLLER:SSL,SSL:SSL",
                "security.inter.broker.protocol": "SSL",
                "ssl.keystore.type": "PEM",
                "ssl.keystore.location": str(keystore),
                **trust,
                "num.shards": "16",
                "shard.cpus": "none",
                "shard.spin.us": "0",
                "millstream.shard.gather.ms": "1000",
                "max.connections.per.ip": str(CONNECTIONS_PER_ADDRESS),
                "max.connections.per.ip.overrides": f"{OWN_HOST}:{CLIENT_CONNECTIONS}",
            }
        cluster.client_settings = {"security.protocol": "SSL", "ssl.ca.location": str(self.certificate)}
        cluster.command_config = work / "client.properties"
        lines = (f"{name}={value}\n" for name, value in ({"security.protocol": "SSL"} | trust).items())
        cluster.command_config.write_text("".join(lines))

    @contextmanager
    def limits(self) -> Iterator[None]:
        """The nodes are started and ended within this block."""
        with ExitStack() as limits:
            for node in self.cluster.nodes:
                # `ip netns exec` would mount another /sys, and so hide the node's cgroup from it.
                node.before = ["nsenter", f"--net=/run/netns/{self.network.spaces[node.host]}"]
                others = [it for it in self.cluster.nodes if it is not node]
                limits.enter_context(limited(node, others, LINK_BYTES_PER_SECOND))
                limits.enter_context(memory_limit(node, MEMORY_BYTES))
            yield

    def surge(self, node: Node) -> None:
        """Keeps a shard of the node busy until it activates more. It gathers them again some seconds later."""
        before, deadline = self.changes(node)[0], time.monotonic() + SURGE_SECONDS
        context = ssl.create_default_context(cafile=self.certificate)
        requests = frame(API_VERSIONS, 0, 0, b"") * SURGE_REQUESTS
        plain = socket.create_connection((node.host, node.port), SURGE_SECONDS)
        with context.wrap_socket(plain, server_hostname=node.host) as link, link.makefile("rb") as responses:
            link.sendall(requests)
            while self.changes(node)[0] == before and time.monotonic() < deadline:
                link.sendall(requests)
                for _ in range(SURGE_REQUESTS):
                    responses.read(int.from_bytes(responses.read(4)))

    @staticmethod
    def changes(node: Node) -> tuple[int, int]:
        """How often the number of its active shards has risen, and how often it has fallen."""
        found = re.findall(r"active shards changes from (\d+) to (\d+)", node.log)
        rises = sum(int(after) > int(before) for before, after in found)
        return rises, len(found) - rises
