//! Kafka's properties of groups, share groups, streams groups and transactions, beyond those that the
//! main table has; and the settings of a group and of a client metrics subscription.

use super::super::property::{Check, Property, boolean, class, int, list, long, string};
use super::{METRICS, STREAMS, TWO_PHASE};

const MIGRATIONS: &[&str] = &["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"];
const PROTOCOLS: &[&str] = &["consumer", "classic", "share", "streams"];
const ASSIGNORS: &[&str] = &[
    "uniform",
    "range",
    "org.apache.kafka.coordinator.group.assignor.UniformAssignor",
    "org.apache.kafka.coordinator.group.assignor.RangeAssignor",
];
const ISOLATIONS: &[&str] = &["read_committed", "read_uncommitted"];
const DAY_MS: i64 = 86_400_000;

const ON_SHARDS: &str = "each shard coordinates the groups of its partitions";
const BY_SIZE: &str =
    "large groups are always assigned in a thread pool, and small ones on their shard";
const GATHERED: &str = "records that arrive during an append join the next batch";
const BUFFERS: &str = "a batch of group records is written from memory of its own";
const STRETCHES: &str = "groups are loaded in small ranges of a fixed size";

#[rustfmt::skip] // one property per two lines reads as a table
pub(super) const TABLE: &[Property] = &[
    // -- groups
    list("group.coordinator.rebalance.protocols").default("classic,consumer,streams").one_of(PROTOCOLS)
        .doc("The enabled group protocols. Share groups depend only on the feature share.version."),
    int("group.coordinator.threads").default("4").at_least(1).high().not_needed(ON_SHARDS)
        .doc("Kafka's threads that run group coordinators."),
    int("group.coordinator.append.linger.ms").default("-1").at_least(-1).not_needed(GATHERED)
        .doc("How long a group coordinator accumulates records before it appends them; -1 is adaptive."),
    int("group.coordinator.background.threads").default("2").at_least(1).high().not_needed(BY_SIZE)
        .doc("Kafka's threads for computing assignments and resolving regular expressions."),
    int("group.coordinator.cached.buffer.max.bytes").default("1048588").at_least(524_288).cluster_wide().not_needed(BUFFERS)
        .doc("The largest buffer that a group coordinator keeps for reuse."),
    int("group.consumer.assignment.interval.ms").default("1000").at_least(0).cluster_wide()
        .doc("The minimum time between two assignments of a consumer group. Small groups wait for it only if it is set."),
    boolean("group.consumer.assignor.offload.enable").default("true").cluster_wide().internal().not_needed(BY_SIZE)
        .doc("Whether consumer groups are assigned on a background thread."),
    list("group.consumer.assignors").default("uniform,range").one_of(ASSIGNORS)
        .doc("The assignors of consumer groups, the default first."),
    int("group.consumer.heartbeat.interval.ms").default("5000").at_least(1)
        .doc("The longest heartbeat interval given to members of consumer groups; it is shorter while there are few members."),
    int("group.consumer.max.assignment.interval.ms").default("15000").at_least(0)
        .doc("The upper bound of a group's consumer.assignment.interval.ms."),
    int("group.consumer.max.heartbeat.interval.ms").default("15000").at_least(1)
        .doc("The upper bound of a consumer group's heartbeat interval."),
    int("group.consumer.max.session.timeout.ms").default("60000").at_least(1)
        .doc("The upper bound of a consumer group's session timeout."),
    int("group.consumer.max.size").default("2147483647").at_least(1)
        .doc("The maximum number of members of a consumer group."),
    string("group.consumer.migration.policy").default("bidirectional").check(Check::OneOfAnyCase(MIGRATIONS))
        .doc("Whether groups may migrate between the classic and the consumer protocol."),
    int("group.consumer.min.assignment.interval.ms").default("0").at_least(0)
        .doc("The lower bound of a group's consumer.assignment.interval.ms."),
    int("group.consumer.min.heartbeat.interval.ms").default("5000").at_least(1)
        .doc("The lower bound of a consumer group's configured heartbeat interval."),
    int("group.consumer.min.session.timeout.ms").default("45000").at_least(1)
        .doc("The lower bound of a consumer group's session timeout."),
    int("group.consumer.regex.refresh.interval.ms").default("600000").at_least(10_000).internal()
        .doc("How often subscriptions by pattern are looked over."),
    int("group.consumer.session.timeout.ms").default("45000").at_least(1)
        .doc("The session timeout of members of consumer groups."),
    int("offsets.commit.timeout.ms").default("5000").at_least(1).high()
        .doc("How long an offset commit waits for replication."),
    int("offsets.load.buffer.size").default("5242880").at_least(1).high().not_needed(STRETCHES)
        .doc("Bytes read at once when a coordinator loads committed offsets."),
    int("offsets.topic.compression.codec").default("0").between(0, 4).high()
        .doc("The compression codec of __consumer_offsets, by its numeric id."),
    // -- streams groups
    long("group.streams.acceptable.recovery.lag").default("10000").at_least(0).internal()
        .doc("How many records a client may have to catch up on and still get an active task."),
    int("group.streams.assignment.interval.ms").default("1000").at_least(0).cluster_wide()
        .doc("The least time between two assignments of a streams group."),
    boolean("group.streams.assignor.offload.enable").default("true").cluster_wide().internal().not_needed(BY_SIZE)
        .doc("Whether streams groups are assigned on a background thread."),
    list("group.streams.assignors").default("sticky").later(STREAMS)
        .doc("The assignors of streams groups, the default first."),
    int("group.streams.heartbeat.interval.ms").default("5000").at_least(1)
        .doc("How often members of streams groups are told to send a heartbeat."),
    int("group.streams.initial.rebalance.delay.ms").default("3000").at_least(0)
        .doc("How long a new streams group waits for more members."),
    int("group.streams.max.assignment.interval.ms").default("15000").at_least(0)
        .doc("The longest assignment interval that a streams group may be given."),
    int("group.streams.max.heartbeat.interval.ms").default("15000").at_least(1)
        .doc("The longest heartbeat interval that a streams group may be given."),
    int("group.streams.max.session.timeout.ms").default("60000").at_least(1)
        .doc("The longest session that a streams group may be given."),
    int("group.streams.max.size").default("2147483647").at_least(1)
        .doc("The most members of one streams group."),
    int("group.streams.max.standby.replicas").default("2").at_least(0)
        .doc("The most standby replicas that a streams group may be given."),
    int("group.streams.max.warmup.replicas").default("20").at_least(0).internal().later(STREAMS)
        .doc("The most warm-up replicas that a streams group may be given."),
    int("group.streams.min.assignment.interval.ms").default("0").at_least(0)
        .doc("The shortest assignment interval that a streams group may be given."),
    int("group.streams.min.heartbeat.interval.ms").default("5000").at_least(1)
        .doc("The shortest heartbeat interval that a streams group may be given."),
    int("group.streams.min.session.timeout.ms").default("45000").at_least(1)
        .doc("The shortest session that a streams group may be given."),
    int("group.streams.min.task.offset.interval.ms").default("15000").at_least(1).internal()
        .doc("The shortest interval of task offsets that a streams group may be given."),
    int("group.streams.num.standby.replicas").default("0").at_least(0)
        .doc("Standby replicas of each task of a streams group."),
    int("group.streams.num.warmup.replicas").default("2").at_least(0).internal().later(STREAMS)
        .doc("The most warm-up replicas of the tasks of a streams group."),
    list("group.streams.rack.aware.assignment.tags").default("").low()
        .doc("Client tags that members of streams groups are warned about if they lack them. The assignor ignores tags."),
    int("group.streams.session.timeout.ms").default("45000").at_least(1)
        .doc("The session timeout of members of streams groups."),
    int("group.streams.task.offset.interval.ms").default("60000").at_least(1).internal()
        .doc("How often a client tells how far its warm-up tasks are."),
    class("group.streams.topology.description.plugin.class").later(STREAMS)
        .doc("The Java class that keeps descriptions of topologies."),
    // -- share groups
    boolean("errors.deadletterqueue.auto.create.topics.enable").default("false").cluster_wide()
        .doc("Whether the dead-letter topics of share groups are created automatically."),
    string("errors.deadletterqueue.topic.name.prefix").default("dlq.").cluster_wide()
        .doc("The required prefix of dead-letter topics; empty allows any name."),
    int("group.share.assignment.interval.ms").default("1000").at_least(0).cluster_wide()
        .doc("The minimum time between two assignments of a share group. Small groups wait for it only if it is set."),
    boolean("group.share.assignor.offload.enable").default("true").cluster_wide().internal().not_needed(BY_SIZE)
        .doc("Whether share groups are assigned on a background thread."),
    list("group.share.assignors").default("simple").not_needed("share groups have one assignor, simple")
        .doc("The assignor of share groups."),
    int("group.share.delivery.count.limit").default("5").between(2, 10)
        .doc("The maximum number of delivery attempts for a record."),
    string("group.share.dlq.manager.class.name").default("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager").internal().not_needed("there is no JVM to run a plug-in")
        .doc("The Java class that writes what share groups cannot deliver."),
    int("group.share.heartbeat.interval.ms").default("5000").at_least(1)
        .doc("The longest heartbeat interval given to members of share groups; it is shorter while there are few members."),
    int("group.share.initialize.retry.interval.ms").default("30000").at_least(1).low().internal().not_needed("a failed initialization is retried at once")
        .doc("How often the start of a share partition is tried again."),
    int("group.share.max.assignment.interval.ms").default("15000").at_least(0)
        .doc("The longest assignment interval that a share group may be given."),
    int("group.share.max.delivery.count.limit").default("10").between(5, 25)
        .doc("The largest number of tries that a share group may be given."),
    int("group.share.max.heartbeat.interval.ms").default("15000").at_least(1)
        .doc("The longest heartbeat interval that a share group may be given."),
    int("group.share.max.partition.max.record.locks").default("4000").between(2000, 10_000)
        .doc("The largest number of locked records that a share group may be given."),
    int("group.share.max.record.lock.duration.ms").default("60000").between(30_000, 3_600_000)
        .doc("The longest lock of a record that a share group may be given."),
    int("group.share.max.session.timeout.ms").default("60000").at_least(1)
        .doc("The longest session that a share group may be given."),
    int("group.share.max.share.sessions").default("2000").at_least(1)
        .doc("Share sessions kept at once."),
    int("group.share.max.size").default("200").between(1, 1000)
        .doc("The most members of one share group."),
    int("group.share.min.assignment.interval.ms").default("0").at_least(0)
        .doc("The shortest assignment interval that a share group may be given."),
    int("group.share.min.delivery.count.limit").default("2").between(2, 5)
        .doc("The smallest number of tries that a share group may be given."),
    int("group.share.min.heartbeat.interval.ms").default("5000").at_least(1)
        .doc("The shortest heartbeat interval that a share group may be given."),
    int("group.share.min.partition.max.record.locks").default("100").between(100, 2000)
        .doc("The smallest number of locked records that a share group may be given."),
    int("group.share.min.record.lock.duration.ms").default("15000").between(1000, 30_000)
        .doc("The shortest lock of a record that a share group may be given."),
    int("group.share.min.session.timeout.ms").default("45000").at_least(1)
        .doc("The shortest session that a share group may be given."),
    int("group.share.partition.max.record.locks").default("2000").between(100, 10_000)
        .doc("The most records of one partition that are locked at once."),
    string("group.share.persister.class.name").default("org.apache.kafka.server.share.persister.DefaultStatePersister").internal().not_needed("there is no JVM to run a plug-in")
        .doc("The Java class that keeps share groups' state."),
    int("group.share.record.lock.duration.ms").default("30000").between(1000, 3_600_000)
        .doc("How long a record is locked for the member that fetched it."),
    int("group.share.session.timeout.ms").default("45000").at_least(1)
        .doc("The session timeout of members of share groups."),
    long("millstream.group.share.redelivery.backoff.ms").default("0").between(0, DAY_MS)
        .doc("The pause before a share group's second delivery of a record, which doubles for each later one; 0 for none."),
    long("millstream.group.share.redelivery.backoff.max.ms").default("300000").between(0, DAY_MS)
        .doc("The length at which the pauses between deliveries stop growing."),
    int("share.coordinator.append.linger.ms").default("-1").at_least(-1).not_needed(GATHERED)
        .doc("How long the share coordinator gathers records before it writes them; -1 adapts."),
    int("share.coordinator.cached.buffer.max.bytes").default("1048588").at_least(524_288).cluster_wide().not_needed(BUFFERS)
        .doc("The largest buffer that the share coordinator keeps to use again."),
    int("share.coordinator.cold.partition.snapshot.interval.ms").default("300000").at_least(1).low().internal()
        .doc("How often quiet share partitions are snapshotted."),
    int("share.coordinator.load.buffer.size").default("5242880").at_least(1).high().not_needed(STRETCHES)
        .doc("Bytes read at once when the share coordinator loads its state."),
    int("share.coordinator.snapshot.update.records.per.snapshot").default("500").between(0, 500)
        .doc("Updates of a share partition between two snapshots of it."),
    int("share.coordinator.state.topic.compression.codec").default("0").between(0, 4).high()
        .doc("The codec of the log of share groups' state, by Kafka's number."),
    int("share.coordinator.state.topic.prune.interval.ms").default("300000").at_least(1).low().internal()
        .doc("How often that log loses what is no longer needed."),
    int("share.coordinator.state.topic.segment.bytes").default("104857600").at_least(1).high()
        .doc("The largest segment file of the log of share groups' state."),
    int("share.coordinator.threads").default("1").at_least(1).not_needed(ON_SHARDS)
        .doc("Kafka's threads that run share coordinators."),
    int("share.coordinator.write.timeout.ms").default("5000").at_least(1).high()
        .doc("How long the share coordinator waits for its records' replicas."),
    int("share.fetch.purgatory.purge.interval.requests").default("1000").not_needed(super::PURGATORY)
        .doc("The purge interval of Kafka's share fetch purgatory."),
    // -- transactions
    int("add.partitions.to.txn.retry.backoff.max.ms").default("100").at_least(0).high()
        .doc("How long a leader keeps retrying to add a partition to a transaction."),
    int("add.partitions.to.txn.retry.backoff.ms").default("20").at_least(1).high()
        .doc("The backoff between a leader's attempts to add a partition to a transaction."),
    int("producer.id.expiration.check.interval.ms").default("600000").at_least(1).low().internal()
        .doc("How often idle producers are looked for."),
    int("transaction.abort.timed.out.transaction.cleanup.interval.ms").default("10000").at_least(1).low()
        .doc("How often timed-out transactions are aborted."),
    int("transaction.remove.expired.transaction.cleanup.interval.ms").default("3600000").at_least(1).low()
        .doc("How often expired transactional ids are removed."),
    int("transaction.state.log.load.buffer.size").default("5242880").at_least(1).high().not_needed("the transaction log is loaded in ranges of a fixed size")
        .doc("Bytes read at once when a coordinator loads transactions."),
    boolean("transaction.two.phase.commit.enable").default("false").low().later(TWO_PHASE)
        .doc("Whether producers may use two-phase commit with an external coordinator."),
    // -- a group's own
    int("consumer.assignment.interval.ms").default("1000").at_least(0).group("group.consumer.assignment.interval.ms")
        .doc("The minimum time between two assignments of this consumer group. A small group waits for it only if it is set here or on the broker."),
    boolean("consumer.assignor.offload.enable").default("true").group("group.consumer.assignor.offload.enable").internal().not_needed(BY_SIZE)
        .doc("Whether this consumer group is assigned on a background thread."),
    int("consumer.heartbeat.interval.ms").default("5000").at_least(1).group("group.consumer.heartbeat.interval.ms")
        .doc("The longest heartbeat interval given to members of this consumer group."),
    int("consumer.session.timeout.ms").default("45000").at_least(1).group("group.consumer.session.timeout.ms")
        .doc("The session timeout of members of this consumer group."),
    boolean("errors.deadletterqueue.copy.record.enable").default("false").group("")
        .doc("Whether dead-letter records include the original key and value."),
    string("errors.deadletterqueue.topic.name").default("").group("")
        .doc("The dead-letter topic of this share group; empty for none."),
    long("millstream.share.redelivery.backoff.ms").default("0").between(0, DAY_MS).group("millstream.group.share.redelivery.backoff.ms")
        .doc("The pause before this share group's second delivery of a record, which doubles for each later one; 0 for none."),
    long("millstream.share.redelivery.backoff.max.ms").default("300000").between(0, DAY_MS).group("millstream.group.share.redelivery.backoff.max.ms")
        .doc("The length at which this share group's pauses between deliveries stop growing."),
    int("share.assignment.interval.ms").default("1000").at_least(0).group("group.share.assignment.interval.ms")
        .doc("The minimum time between two assignments of this share group. A small group waits for it only if it is set here or on the broker."),
    boolean("share.assignor.offload.enable").default("true").group("group.share.assignor.offload.enable").internal().not_needed(BY_SIZE)
        .doc("Whether this share group is assigned on a background thread."),
    string("share.auto.offset.reset").default("latest").check(Check::OffsetReset).group("")
        .doc("Where this share group begins: latest, earliest or by_duration:PnDTnHnMn.nS."),
    int("share.delivery.count.limit").default("5").at_least(2).group("group.share.delivery.count.limit")
        .doc("The maximum number of delivery attempts for a record in this share group."),
    int("share.heartbeat.interval.ms").default("5000").at_least(1).group("group.share.heartbeat.interval.ms")
        .doc("The longest heartbeat interval given to members of this share group."),
    string("share.isolation.level").default("read_uncommitted").one_of(ISOLATIONS).group("")
        .doc("Whether this share group sees records of open and aborted transactions."),
    int("share.partition.max.record.locks").default("2000").at_least(100).group("group.share.partition.max.record.locks")
        .doc("The most records of one partition that are locked at once in this share group."),
    int("share.record.lock.duration.ms").default("30000").at_least(1000).group("group.share.record.lock.duration.ms")
        .doc("How long a record is locked for the member of this share group that fetched it."),
    boolean("share.renew.acknowledge.enable").default("true").group("")
        .doc("Whether members of this share group may renew their locks."),
    int("share.session.timeout.ms").default("45000").at_least(1).group("group.share.session.timeout.ms")
        .doc("The session timeout of members of this share group."),
    long("streams.acceptable.recovery.lag").default("10000").at_least(0).group("group.streams.acceptable.recovery.lag").internal()
        .doc("How many records a client of this streams group may have to catch up on and still get an active task."),
    int("streams.assignment.interval.ms").default("1000").at_least(0).group("group.streams.assignment.interval.ms")
        .doc("The least time between two assignments of this streams group."),
    string("streams.assignor.name").group("group.streams.assignors").later(STREAMS)
        .doc("The assignor of this streams group; by default the first of group.streams.assignors."),
    boolean("streams.assignor.offload.enable").default("true").group("group.streams.assignor.offload.enable").internal().not_needed(BY_SIZE)
        .doc("Whether this streams group is assigned on a background thread."),
    int("streams.heartbeat.interval.ms").default("5000").at_least(1).group("group.streams.heartbeat.interval.ms")
        .doc("How often members of this streams group are told to send a heartbeat."),
    int("streams.initial.rebalance.delay.ms").default("3000").at_least(0).group("group.streams.initial.rebalance.delay.ms")
        .doc("How long this streams group waits for more members when it is new."),
    int("streams.num.standby.replicas").default("0").at_least(0).group("group.streams.num.standby.replicas")
        .doc("Standby replicas of each task of this streams group."),
    int("streams.num.warmup.replicas").default("2").at_least(0).group("group.streams.num.warmup.replicas").internal().later(STREAMS)
        .doc("The most warm-up replicas of the tasks of this streams group."),
    list("streams.rack.aware.assignment.tags").default("").low().group("group.streams.rack.aware.assignment.tags")
        .doc("Client tags that members of this streams group are warned about if they lack them."),
    int("streams.session.timeout.ms").default("45000").at_least(1).group("group.streams.session.timeout.ms")
        .doc("The session timeout of members of this streams group."),
    int("streams.task.offset.interval.ms").default("60000").at_least(1).group("group.streams.task.offset.interval.ms").internal()
        .doc("How often a client of this streams group tells how far its warm-up tasks are."),
    // -- a client metrics subscription's own
    int("interval.ms").default("300000").client_metrics().later(METRICS)
        .doc("How often clients push their metrics."),
    list("match").default("").client_metrics().later(METRICS)
        .doc("Which clients, as selector=expression, ...; empty for all."),
    list("metrics").default("").client_metrics().later(METRICS)
        .doc("The prefixes of the subscribed metric names; * for all, empty for none."),
    int("telemetry.max.bytes").default("1048576").at_least(1).low().later(METRICS)
        .doc("The largest push of metrics, compressed."),
];
