"""Makes the nodes of a cluster resemble production servers: TLS on every listener, 16 shards whose active number
changes, a limit of connections per address, links of limited bandwidth, and a memory limit. The suite adds the disks.

The nodes are Millstream's, and each has its own host of a `Network`.
"""

import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from . import servers
from .network import OWN_HOST, Network, limited
from .nodes import Cluster, Node

# Other nodes need more connections than this. The suite's clients have their own limit.
CONNECTIONS_PER_ADDRESS = 4
SURGE_TIMEOUT = 20


class ServerProfile:
    """Changes the configuration of a cluster that has not started."""

    def __init__(self, cluster: Cluster, network: Network, work: Path):
        self.cluster, self.network = cluster, network
        self.certificate = work / "certificate.pem"
        servers.make_certificate(work, [node.host for node in cluster.nodes])
        for node in cluster.nodes:
            node.properties |= {
                "listeners": node.properties["listeners"].replace("PLAINTEXT", "SSL"),
                "listener.security.protocol.map": "CONTROLLER:SSL,SSL:SSL",
                "security.inter.broker.protocol": "SSL",
                **servers.tls(work),
                **servers.SHARDS,
                "max.connections.per.ip": str(CONNECTIONS_PER_ADDRESS),
                "max.connections.per.ip.overrides": f"{OWN_HOST}:{servers.CLIENT_CONNECTIONS}",
            }
        cluster.client_settings = {"security.protocol": "SSL", "ssl.ca.location": str(self.certificate)}
        cluster.command_config = work / "client.properties"

    @contextmanager
    def limits(self) -> Iterator[None]:
        """The nodes are started and ended within this block."""
        with servers.memory_cgroup() as cgroup, ExitStack() as links:
            for node in self.cluster.nodes:
                # `ip netns exec` would mount another /sys, and so hide the node's cgroup from it.
                node.before = ["nsenter", f"--net=/run/netns/{self.network.spaces[node.host]}"]
                node.cgroup = cgroup
                others = [it for it in self.cluster.nodes if it is not node]
                links.enter_context(limited(node, others, servers.LINK_BYTES_PER_SECOND))
            yield

    def surge(self, node: Node) -> None:
        context = ssl.create_default_context(cafile=self.certificate)
        plain = socket.create_connection((node.host, node.port), SURGE_TIMEOUT)
        servers.surge(context.wrap_socket(plain, server_hostname=node.host), lambda: node.log, SURGE_TIMEOUT)
