"""shared-name: controllers whose controller.quorum.bootstrap.servers is one DNS name, as of a headless service.

Each node has a network of its own and binds all its addresses. The voters use TLS with a certificate for that name.
It needs root and what tests/clients/setup.sh python nftables installs.
"""

import os
import tempfile
from pathlib import Path

from tests.harness import Cluster, Failed, Node, network, run_main, say, start_together, stop_together, wait

NAME = "controllers.test"


class Scene:
    def __init__(self, work: Path):
        self.work, self.net = work, network.Network()
        self.resolve_to()
        (work / "nsswitch.conf").write_text("hosts: files\npasswd: files\ngroup: files\n")
        os.environ["RESOLV_MULTI"] = "on"
        for name in "hosts", "nsswitch.conf":
            network.run("mount", "--bind", str(work / name), f"/etc/{name}")
        key, certificate = work / "key.pem", work / "certificate.pem"
        network.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-subj", "/CN=node", "-addext", f"subjectAltName=DNS:{NAME}",
                    "-keyout", str(key), "-out", str(certificate))
        (work / "store.pem").write_text(key.read_text() + certificate.read_text())

    def resolve_to(self, *nodes: Node) -> None:
        """Overwrites the file in one write, so that no lookup sees a part of the addresses."""
        text = "127.0.0.1 localhost\n" + "".join(f"{it.host} {NAME}\n" for it in nodes)
        with os.fdopen(os.open(self.work / "hosts", os.O_WRONLY | os.O_CREAT), "w") as file:
            file.write(text.ljust(511) + "\n")

    def cluster(self, name: str, uses_tls: bool) -> Cluster:
        hosts = [self.net.host() for _ in range(3)]
        settings = {"num.shards": "1", "shard.spin.us": "0", "millstream.metrics.listener": ""}
        # The server profile then leaves the listeners alone. Its certificate lacks the shared name.
        settings["inter.broker.listener.name"] = "PLAINTEXT"
        cluster = Cluster(self.work / name, 0, ["millstream"] * 3, hosts, voters=3, **settings)
        for node in cluster.nodes:
            self.net.settle(node)
            del node.properties["controller.quorum.voters"]
            node.properties |= {
                "controller.quorum.bootstrap.servers": f"{NAME}:9093",
                "listeners": f"PLAINTEXT://{node.address},CONTROLLER://0.0.0.0:9093",
            }
            if uses_tls:
                node.properties |= {
                    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
                    "ssl.keystore.type": "PEM",
                    "ssl.keystore.location": str(self.work / "store.pem"),
                    "ssl.truststore.type": "PEM",
                    "ssl.truststore.location": str(self.work / "certificate.pem"),
                }
        return cluster


def wait_for_three_voters(cluster: Cluster) -> None:
    cluster.wait_until_whole()
    cluster.wait_until_stoppable(*cluster.nodes)


def several_addresses_form_one_quorum(scene: Scene) -> None:
    with scene.cluster("several", uses_tls=True) as cluster:
        scene.resolve_to(*cluster.nodes)
        # As on a host with keepalived, where every address can be bound.
        for node in cluster.nodes:
            network.run(*node.before, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind")
        cluster.start()
        wait_for_three_voters(cluster)
        cluster.active_controller().kill()
        cluster.eventually("topics", "create", "after", "-r", "2", "--if-not-exists")


def wait_for_message(node: Node, message: str) -> None:
    wait(f"{node} logs '{message}'", lambda: message in node.log)


def other_addresses_are_waited_for(scene: Scene) -> None:
    with scene.cluster("late", uses_tls=False) as cluster:
        first, second, third = cluster.nodes
        scene.resolve_to()
        first.start(wait_for_port=False)
        wait_for_message(first, "does not resolve")
        scene.resolve_to(first)
        wait_for_message(first, "lists only this node")
        first.kill()
        second.properties["controller.quorum.auto.join.enable"] = "true"
        scene.resolve_to(second)
        second.start(wait_for_port=False)
        wait_for_message(second, "lists only this node")
        if first.log_dirs[0].exists() or second.log_dirs[0].exists():
            raise Failed("a node has founded a cluster")
        scene.resolve_to(*cluster.nodes)
        start_together([first, third])
        wait_for_three_voters(cluster)


def voter_restarts_whatever_the_name_lists(scene: Scene) -> None:
    with scene.cluster("restart", uses_tls=True) as cluster:
        first = cluster.nodes[0]
        scene.resolve_to(*cluster.nodes)
        cluster.start()
        wait_for_three_voters(cluster)
        first.stop()
        scene.resolve_to()
        first.start(wait_for_port=False)
        wait_for_message(first, "own address is unknown")
        scene.resolve_to(first)
        wait_for_three_voters(cluster)
        first.stop()
        first.properties["advertised.listeners"] = f"PLAINTEXT://{first.address},CONTROLLER://{NAME}:9093"
        first.start()
        wait_for_three_voters(cluster)


def single_controller_keeps_its_directory(scene: Scene) -> None:
    with scene.cluster("single", uses_tls=False) as cluster:
        first = cluster.nodes[0]
        for listed in [first], cluster.nodes, []:
            scene.resolve_to(*listed)
            start_together([first])
            cluster.eventually("produce", "kept")
            stop_together([first])
        if "belongs to a single controller" not in first.log or "metadata quorum" in first.log:
            raise Failed("the node has not stayed a single controller with a warning")


TESTS = (
    several_addresses_form_one_quorum,
    other_addresses_are_waited_for,
    voter_restarts_whatever_the_name_lists,
    single_controller_keeps_its_directory,
)


def main() -> None:
    network.inside()
    with tempfile.TemporaryDirectory(prefix="millstream-name-") as work:
        scene = Scene(Path(work))
        for test in TESTS:
            test(scene)
            say(f"ok {test.__name__}")


if __name__ == "__main__":
    run_main(main)
