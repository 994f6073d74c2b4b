"""The steps that wait until a change has taken effect on every broker. A program's next step may depend on that."""

import itertools
from collections import Counter
from collections.abc import Callable
from functools import partial

from tests.harness import Cluster, Failed, expect_equal, wait
from tests.harness.protocol import Connection, errors
from .drivers import Drivers
from .generator import EARLIEST, LATEST

TOPIC_RESOURCE, SOURCE_TOPIC = 2, 1
GROUP, TRANSACTION = 0, 1
# A setting without an effect on the programs, which `settings` changes as a barrier.
BARRIER = "flush.messages"
until = partial(wait, seconds=120, pause=0.2)


def converge(what: str, observe: Callable[[], object], expected: object) -> None:
    try:
        until(what, lambda: observe() == expected)
    except Failed:
        expect_equal(what, observe(), expected)


class Observer:
    def __init__(self, cluster: Cluster, drivers: Drivers):
        self.connections = {it.number: Connection(it.port) for it in cluster.brokers}
        self.any = next(iter(self.connections.values()))
        self.read: Callable = partial(drivers.run, "franz-go", [it.address for it in cluster.brokers])
        self.leader_of: dict[tuple[str, int], int] = {}
        self.barriers = itertools.count(10**12)

    def close(self) -> None:
        for it in self.connections.values():
            it.close()

    def metadata(self, connection: Connection, topics: list[str]) -> dict[tuple[str, int], int]:
        """The leader of each partition."""
        request = {"Topics": [{"Name": it} for it in topics], "AllowAutoTopicCreation": False}
        return {(topic["Name"], it["PartitionIndex"]): it["LeaderId"]
                for topic in connection.call("Metadata", request)["Topics"] for it in topic["Partitions"]}

    def end(self, topic: str, partition: int, read_committed: bool = False) -> int:
        """-1 while the leader is not ready."""
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": LATEST}]}]
        request = {"ReplicaId": -1, "IsolationLevel": int(read_committed), "Topics": topics}
        response = self.connections[self.leader_of[topic, partition]].call("ListOffsets", request)
        return response["Topics"][0]["Partitions"][0]["Offset"]

    def leaders(self, topics: list[str], first: int, partitions: int) -> list[int]:
        """Waits for the partitions from `first` on, and returns how many of them each broker leads, sorted."""
        new = list(itertools.product(topics, range(first, partitions)))

        def knows_leaders(connection: Connection) -> bool:
            self.leader_of |= (known := self.metadata(connection, topics))
            return all(known.get(it, -1) >= 0 for it in new)

        for connection in self.connections.values():
            until("each broker knows the leaders", partial(knows_leaders, connection))
        until("the leaders are ready", lambda: all(self.end(*it) == 0 for it in new))
        counts = Counter(self.leader_of[it] for it in new)
        return sorted(counts[it] for it in self.connections)

    def find(self, key: str, kind: int) -> Connection | None:
        """The coordinator, if every broker knows it."""
        request = {"Key": key, "KeyType": kind}
        found = {it.call("FindCoordinator", request, 3)["NodeId"] for it in self.connections.values()}
        return self.connections.get(min(found))

    def coordinator(self, group: str) -> None:
        """Waits for the internal topics, since not every library retries until they are loaded."""
        until("transactions have a coordinator", lambda: self.find(group, TRANSACTION))
        until("the group has a coordinator", lambda: self.find(group, GROUP))
        found, request = self.find(group, GROUP), {"GroupId": group, "Topics": None}
        until("the coordinator is loaded", lambda: not errors(found.call("OffsetFetch", request, 7)))

    def settings(self, topic: str, settings: dict[str, str | None]) -> None:
        """Kafka describes a new value before its logs apply it. They have done so once it describes a later change."""
        resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": topic}

        def are_described(wanted: dict[str, str | None]) -> bool:
            request = {"Resources": [resource | {"ConfigurationKeys": list(wanted)}]}
            results = (it.call("DescribeConfigs", request)["Results"][0] for it in self.connections.values())
            return all(wanted == {it["Name"]: it["Value"] if it["ConfigSource"] == SOURCE_TOPIC else None
                                  for it in result["Configs"]} for result in results)

        until("each broker has the settings", lambda: are_described(settings))
        value = str(next(self.barriers))
        barrier = resource | {"Configs": [{"Name": BARRIER, "ConfigOperation": 0, "Value": value}]}
        response = self.any.call("IncrementalAlterConfigs", {"Resources": [barrier]})
        expect_equal("the barrier's errors", errors(response), set())
        until("each broker has the barrier", lambda: are_described({BARRIER: value}))

    def ends(self, topic: str, ends: list[list[int]]) -> None:
        """Waits for the high watermark and the last stable offset of each partition."""
        indexes = range(len(ends))
        converge("the ends", lambda: [[self.end(topic, it), self.end(topic, it, True)] for it in indexes], ends)

    def compacted(self, topic: str, partition: int, offsets: list[int]) -> None:
        request = {"op": "read", "topic": topic, "partition": partition, "starts": [EARLIEST],
                   "until": {partition: offsets[-1]}, "fetch_bytes": 1 << 20}
        converge("the offsets after compaction", lambda: [it["offset"] for it in self.read(request).value], offsets)

    def delete(self, topics: list[str]) -> None:
        self.any.call("DeleteTopics", {"TopicNames": topics, "TimeoutMs": 120_000}, 5)
        until("the topics are deleted", lambda: not any(self.metadata(it, topics) for it in self.connections.values()))
