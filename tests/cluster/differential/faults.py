"""Faults of links and processes, each of which lasts for a `with` block. Links to clients fail only in `isolated`."""

import itertools
import signal
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

from tests.harness import Node
from tests.harness.long_links import long_link
from tests.harness.network import OWN_HOST
from .play import Fault, Play


def peers(play: Play, node: Node) -> list[Node]:
    return [it for it in play.nodes if it is not node]


@contextmanager
def dropped(play: Play, routes: Iterable[tuple[str, str]]) -> Iterator[None]:
    """Drops the packets on these routes, each a destination and a source."""
    try:
        for to, source in routes:
            play.stage.network.drop(to, source)
        yield
    finally:
        play.stage.network.heal(*play.nodes)


def both_ways(node: Node, hosts: list[str]) -> list[tuple[str, str]]:
    return [route for host in hosts for route in ((node.host, host), (host, node.host))]


def cut(play: Play, node: Node, *others: Node) -> Fault:
    """Nothing passes between the node and these others, by default both."""
    return dropped(play, both_ways(node, [it.host for it in others or peers(play, node)]))


def isolated(play: Play, node: Node) -> Fault:
    return dropped(play, both_ways(node, [OWN_HOST, *(it.host for it in peers(play, node))]))


def inbound_cut(play: Play, node: Node) -> Fault:
    return dropped(play, [(node.host, it.host) for it in peers(play, node)])


def outbound_cut(play: Play, node: Node) -> Fault:
    return dropped(play, [(it.host, node.host) for it in peers(play, node)])


def all_cut(play: Play) -> Fault:
    return dropped(play, itertools.permutations([it.host for it in play.nodes], 2))


@contextmanager
def paused(*nodes: Node) -> Iterator[None]:
    try:
        for node in nodes:
            node.signal(signal.SIGSTOP)
        yield
    finally:
        for node in nodes:
            node.signal(signal.SIGCONT)


@contextmanager
def killed(node: Node) -> Iterator[None]:
    node.kill()
    yield
    node.start()


@contextmanager
def distant(play: Play, node: Node, round_trip_seconds: float) -> Iterator[None]:
    with ExitStack() as links:
        for peer in peers(play, node):
            links.enter_context(long_link(play.stage.network, node.host, peer.host, round_trip_seconds))
        yield
