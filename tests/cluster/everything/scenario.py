"""The settings of the nodes, and the topics, each of one partition."""

from typing import NamedTuple

from tests.harness.workloads import LEDGER

# Tiered. Its segments leave the disks soon after their upload.
ARCHIVE = "archive"
# Tiered. It keeps all records on the disks too.
MIRROR = "mirror"
# Like ARCHIVE, with one replica.
SOLE = "sole"
PLAIN = "plain"
# Compacted.
KEYS = "keys"
REMOTE_METADATA = "__remote_log_metadata"
INTERNAL_TOPICS = ["__consumer_offsets", "__transaction_state", "__share_group_state", REMOTE_METADATA]
CLUSTER_METADATA = "__cluster_metadata-0"
SHARE_GROUP = "workers"


class Record(NamedTuple):
    """A value is unique within its topic."""

    topic: str
    offset: int
    value: str


TIERED = {"remote.storage.enable": "true"}
RELEASED = {**TIERED, "local.retention.bytes": "1"}
JOURNALED = {"flush.messages": "1"}
# Segments roll within seconds, and have entries in their indexes.
SMALL_SEGMENTS = {"internal.segment.bytes": "1400", "index.interval.bytes": "200"}
TOPICS = {
    ARCHIVE: RELEASED,
    MIRROR: TIERED,
    SOLE: RELEASED,
    PLAIN: JOURNALED,
    KEYS: {**JOURNALED, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.3"},
    # The groups read it, so none of its records is ever deleted.
    LEDGER: {**JOURNALED, **TIERED, "local.retention.bytes": "3000"},
}

GROUP_SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
    "share.record.lock.duration.ms": "3000",
    "share.delivery.count.limit": "10",
}

NODE_SETTINGS = {
    "num.shards": "2",
    "shard.spin.us": "0",
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "auto.create.topics.enable": "false",
    "millstream.metrics.listener": "",
    # Replaced disks are given up.
    "millstream.lost.directory.ids": "*",
    "millstream.journal.bytes": str(1 << 20),
    "millstream.scrub.interval.ms": "10000",
    "millstream.shard.balancing.enable": "true",
    "millstream.balancer.enable": "true",
    # The machine's disk may be fuller than the default limit.
    "millstream.balancer.disk.max.percent": "100",
    # A replica that is still being copied would pass for a surviving copy.
    "millstream.balancer.excluded.topics": SOLE,
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "1000",
    "remote.log.manager.task.retry.backoff.max.ms": "1000",
    "rlmm.config.remote.log.metadata.topic.num.partitions": "2",
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "1000",
    "log.cleaner.backoff.ms": "2000",
    "log.segment.delete.delay.ms": "500",
    "log.flush.offset.checkpoint.interval.ms": "2000",
    "log.flush.start.offset.checkpoint.interval.ms": "2000",
    "replica.fetch.backoff.ms": "100",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "group.share.min.record.lock.duration.ms": "1000",
    "group.share.min.heartbeat.interval.ms": "500",
    "group.share.heartbeat.interval.ms": "500",
    "group.consumer.min.heartbeat.interval.ms": "500",
    "group.consumer.heartbeat.interval.ms": "500",
}
