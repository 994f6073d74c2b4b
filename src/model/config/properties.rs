//! The table of properties: Kafka 4.4's names, types, defaults and bounds, and the few of our own.
//! The loader, DescribeConfigs, `millstream config` and the README all read it, so a property that is
//! not here does not exist.
//!
//! Defaults that differ from Kafka's, so that `serve` works without a file: `listeners` is loopback,
//! `log.dir` is `./data`, `node.id` is 1, `process.roles` is both.
//!
//! Of Kafka's properties that Millstream has no use for yet, those that stand in Kafka's sample files
//! or that people set often are listed with a reason; the rest of its families is recognised by
//! prefix in [`FAMILIES`].

mod balancer;
mod coordinators;
mod mirrors;
mod others;
mod schemas;
mod security;

use super::property::{Check, Property, boolean, class, double, int, list, long, short, string};

const STREAMS: &str =
    "streams groups use the built-in sticky assignor, without warm-up tasks or plug-ins";
const TWO_PHASE: &str = "two-phase commit (KIP-939) is not served";
const RESERVED: &str = "disk space is preallocated according to the write rate of each partition";
const QUORUM: &str = "Millstream's voters replicate by Raft, whose timing follows from controller.quorum.election.timeout.ms";
pub(super) const SECURITY: &str = "this security feature is not supported";
const QUOTAS: &str = "the throttle applies, but its window cannot be set";
const METRICS: &str = "metrics are not published through Kafka's reporters";
const INTERNAL: &str = "it is for tests of Apache Kafka itself";
const SHARDS: &str = "shards take the place of Kafka's thread pools: num.shards";
const PURGATORY: &str = "waiting requests are woken by what they wait for, not purged";

const COMPRESSION: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const TIMESTAMP_TYPE: &[&str] = &["CreateTime", "LogAppendTime"];
const LONGEST: &str = "9223372036854775807";
/// The longest array of Java's.
const LARGEST_RECORD: &str = "2147483639";

/// Every property, in the order in which a person would look for them.
pub static PROPERTIES: &[Property] = &ALL;

const TABLES: [&[Property]; 7] = [
    MAIN,
    balancer::TABLE,
    coordinators::TABLE,
    schemas::TABLE,
    mirrors::TABLE,
    security::TABLE,
    others::TABLE,
];

static ALL: [Property;
    MAIN.len()
        + balancer::TABLE.len()
        + coordinators::TABLE.len()
        + schemas::TABLE.len()
        + mirrors::TABLE.len()
        + security::TABLE.len()
        + others::TABLE.len()] = {
    let mut all = [MAIN[0]; _];
    let (mut table, mut count) = (0, 0);
    while table < TABLES.len() {
        let mut at = 0;
        while at < TABLES[table].len() {
            all[count] = TABLES[table][at];
            (at, count) = (at + 1, count + 1);
        }
        table += 1;
    }
    all
};

/// What a person looks for first: the broker's own properties, then the topics'.
#[rustfmt::skip] // one property per two lines reads as a table
const MAIN: &[Property] = &[
    // -- identity
    int("node.id").default("1").at_least(0).high()
        .doc("The id of this broker, unique in its cluster."),
    int("broker.id").default("-1").high()
        .doc("An older name of node.id."),
    list("process.roles").default("broker,controller").one_of(&["broker", "controller"]).high()
        .doc("The node's roles: broker, controller, or both."),
    string("broker.rack")
        .doc("The rack or zone of this broker, reported to clients."),
    list("controller.quorum.voters").default("").high()
        .doc("The voters of the metadata quorum as id@host:port."),
    list("controller.quorum.bootstrap.servers").default("").high()
        .doc("Where a node finds the controllers of its cluster, as host:port."),
    list("controller.listener.names").default("").high()
        .doc("The names of the controller listeners. A controller opens them; a broker connects with the first."),
    // -- listeners
    list("listeners").default("PLAINTEXT://127.0.0.1:9092").high().per_broker()
        .doc("The addresses to bind, as NAME://host:port. An empty host binds all addresses."),
    list("advertised.listeners").high()
        .doc("The addresses that clients are told to use; by default the listeners, with the host name for an empty host."),
    string("listener.security.protocol.map").low().per_broker()
        .default("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT")
        .doc("The security protocol of each listener, as NAME:PROTOCOL."),
    string("inter.broker.listener.name")
        .doc("The inter-broker listener; by default the one named by security.inter.broker.protocol."),
    string("security.inter.broker.protocol").default("PLAINTEXT")
        .one_of(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
        .doc("The inter-broker security protocol, if inter.broker.listener.name is not set."),
    // -- connections
    int("socket.request.max.bytes").default("104857600").at_least(1).high()
        .doc("The maximum request size; a larger request closes the connection."),
    int("socket.send.buffer.bytes").default("102400").high()
        .doc("SO_SNDBUF of a connection; -1 and the default of 102400 let the kernel size it."),
    int("socket.receive.buffer.bytes").default("102400").high()
        .doc("SO_RCVBUF of a connection; -1 and the default of 102400 let the kernel size it."),
    int("socket.listen.backlog.size").default("50").at_least(1)
        .doc("The length of the accept queue, capped by net.core.somaxconn."),
    int("max.connections").default("2147483647").at_least(0).cluster_wide()
        .doc("The maximum number of connections; further ones are closed. Controller listeners are exempt, and so is the inter-broker listener if there is another."),
    int("max.connections.per.ip").default("2147483647").at_least(0).cluster_wide()
        .doc("The maximum number of connections from one address."),
    string("max.connections.per.ip.overrides").default("").cluster_wide()
        .doc("Overrides of max.connections.per.ip, as host:count, ..."),
    int("quota.window.num").default("11").at_least(1).low()
        .doc("The number of samples kept for client quotas."),
    int("quota.window.size.seconds").default("1").at_least(1).low()
        .doc("The length of a sample for client quotas."),
    int("max.connection.creation.rate").default("2147483647").at_least(0).cluster_wide()
        .doc("Connections accepted per second; further ones wait. With a listener prefix, the limit of that listener."),
    long("connections.max.idle.ms").default("600000")
        .doc("How long a connection may be idle before it is closed; negative for no limit."),
    long("queued.max.request.bytes").default("-1")
        .doc("The bytes of requests in memory at which the broker stops reading; -1 for 16 MiB per shard and at least 256 MiB."),
    int("queued.max.requests").default("500").at_least(1).high().not_needed("requests are bounded per connection and in bytes")
        .doc("The size of Kafka's request queue."),
    int("max.request.partition.size.limit").default("2000").at_least(1)
        .doc("The maximum number of partitions in one page of a DescribeTopicPartitions response."),
    int("request.timeout.ms").default("30000").high().not_needed("replica.socket.timeout.ms and controller.quorum.request.timeout.ms take its place")
        .doc("The timeout of the broker's requests to other nodes."),
    // -- shards and engine: Millstream's own
    int("num.shards").between(1, 1024).high()
        .doc("Millstream: the number of shards, each a thread with its own partitions and event loop; by default the available cores, or those in shard.cpus."),
    string("shard.cpus").default("auto")
        .doc("Millstream: the CPUs that shards are pinned to: a list such as 0-3,8; none; or (auto) those that no other broker has taken, unless a CPU quota applies."),
    int("shard.spin.us").default("100").between(0, 10_000)
        .doc("Millstream: how long an idle shard polls before it sleeps, unless many connections keep it busy; 0 sleeps at once."),
    int("millstream.stall.threshold.ms").default("2").between(0, 60_000)
        .doc("Millstream: the shortest stall of a shard that is recorded with its cause. Waits of requests are recorded from five times as long. 0 records neither."),
    string("millstream.io.backend").default("auto").one_of(&["auto", "io_uring", "epoll"])
        .doc("Millstream: how shards wait for sockets and disks: io_uring, epoll, or (auto) io_uring unless it is missing or forbidden."),
    boolean("millstream.shard.balancing.enable").default("true")
        .doc("Millstream: whether partitions move between shards with the load. If not, all shards are always active."),
    int("millstream.shard.active.min").default("1").between(1, 1024)
        .doc("Millstream: the fewest shards that serve partitions and clients, rounded up to a power of two; num.shards or more keeps all active."),
    long("millstream.shard.gather.ms").default("60000").between(1000, 86_400_000)
        .doc("Millstream: how long the load has to be light before the number of active shards is halved."),
    string("log.append.mode").default("auto").one_of(&["auto", "uring", "inline"])
        .doc("Millstream: append through io_uring (under epoll: a disk thread), inline on the shard's thread, or (auto) inline where io_uring would need a worker thread, while the disk keeps up."),
    string("fetch.cold.mode").default("read").one_of(&["read", "splice"])
        .doc("Millstream: how records outside the page cache are sent: read into memory by a worker thread, or spliced through a pipe."),
    int("millstream.writeback.bytes").default("1048576").between(0, 1 << 30)
        .doc("Millstream: after how many appended bytes a segment's writeback starts; 0 leaves writeback and the cache of appended records to Linux."),
    long("millstream.tail.cache.bytes").default("-1").at_least(-1)
        .doc("Millstream: the page cache per log directory for appended records; with -1 they are released only when memory is short."),
    long("millstream.backlog.cache.bytes").default("-1").check(Check::BetweenOrMinusOne(1 << 24, i64::MAX))
        .doc("Millstream: the page cache per log directory for records that fetches load from the disk; with -1 they are released only when memory is short."),
    int("millstream.backlog.threads").default("4").between(0, 256)
        .doc("Millstream: how many reads of cold records run at once in each log directory; 0 leaves read-ahead and their cache to Linux."),
    long("millstream.backlog.bytes.per.second").default("-1").check(Check::BetweenOrMinusOne(1 << 20, i64::MAX))
        .doc("Millstream: how fast fetches load cold records from each log directory; -1 is unlimited."),
    string("millstream.produce.validation").default("records").one_of(&["batch", "records"])
        .doc("Millstream: validate every record, like Kafka, or (batch) only the header and the CRC of a compressed batch."),
    list("millstream.ignore.unsupported").default("").one_of(&["tiered-storage", "acls", "policies", "quota-callback", "transactions"])
        .doc("Millstream: what a node ignores instead of refusing to run, at the cost of records or access control: tiered topics without a supported store, ACLs without an authorizer, policy classes, or a quota callback. The value transactions has no effect."),
    string("millstream.metrics.listener").default("127.0.0.1:9644")
        .doc("Millstream: the HTTP address of the console, /metrics and the probes, as host:port; empty disables it. If the port is in use, the broker runs without it and retries."),
    int("num.network.threads").default("3").at_least(1).high().cluster_wide().not_needed(SHARDS)
        .doc("The number of Kafka's network threads."),
    int("num.io.threads").default("8").at_least(1).high().cluster_wide().not_needed(SHARDS)
        .doc("The number of Kafka's request handler threads."),
    int("background.threads").default("10").at_least(1).high().cluster_wide().not_needed(SHARDS)
        .doc("The number of Kafka's background threads."),
    int("num.recovery.threads.per.data.dir").default("2").at_least(1).high().cluster_wide()
        .doc("The minimum number of threads per log directory for log recovery and other disk work."),
    // -- topics
    boolean("auto.create.topics.enable").default("true").high()
        .doc("Whether a topic is created when a client first requests it."),
    boolean("delete.topic.enable").default("true").high()
        .doc("Whether topics may be deleted."),
    int("num.partitions").default("1").at_least(1)
        .doc("The default number of partitions of a new topic."),
    int("default.replication.factor").default("1")
        .doc("The default replication factor of a new topic; creation fails if there are fewer brokers."),
    int("min.insync.replicas").default("1").at_least(1).high().cluster_wide()
        .doc("The minimum ISR size for produce requests with acks=all."),
    class("create.topic.policy.class.name").low().later("there is no JVM to run a policy class")
        .doc("The Java class that validates topic creation."),
    class("alter.config.policy.class.name").low().later("there is no JVM to run a policy class")
        .doc("The Java class that validates configuration changes."),
    // -- the log
    list("log.dirs").high()
        .doc("The log directories, separated by commas; if not set, log.dir."),
    list("log.dir").default("./data").high()
        .doc("The log directory, if log.dirs is not set."),
    list("cordoned.log.dirs").default("").per_broker()
        .doc("Directories of log.dirs in which no new partitions are placed; * for all."),
    boolean("millstream.auto.format.enable").default("true")
        .doc("Millstream: whether a start formats directories that have no meta.properties. If not, it fails, as in Kafka."),
    list("millstream.lost.directory.ids").default("").cluster_wide()
        .doc("Millstream: the ids of missing log directories whose records are given up, so that their replicas restart empty; * for any."),
    string("metadata.log.dir").high()
        .doc("Where the metadata log is kept; by default the first of log.dirs."),
    int("message.max.bytes").default("1048588").at_least(0).high().cluster_wide()
        .doc("The maximum size of a record batch, after compression."),
    int("max.decompressed.message.bytes").default(LARGEST_RECORD).between(1, 2_147_483_639).cluster_wide()
        .doc("The maximum size of one record after decompression."),
    int("log.segment.bytes").default("1073741824").at_least(1_048_576).high().cluster_wide()
        .doc("The largest segment file."),
    long("log.roll.ms").high().cluster_wide()
        .doc("The time after which a segment rolls; if not set, log.roll.hours."),
    int("log.roll.hours").default("168").at_least(1).high()
        .doc("The time after which a segment rolls."),
    long("log.roll.jitter.ms").high().cluster_wide()
        .doc("The maximum random jitter subtracted from log.roll.ms; if not set, log.roll.jitter.hours."),
    int("log.roll.jitter.hours").default("0").at_least(0).high()
        .doc("The maximum random jitter subtracted from the time until a segment rolls."),
    int("log.index.interval.bytes").default("4096").at_least(0).cluster_wide()
        .doc("Bytes of records between two entries of the offset index."),
    int("log.index.size.max.bytes").default("10485760").at_least(4).cluster_wide()
        .doc("The maximum size of an index file; a full index rolls the segment."),
    string("log.message.timestamp.type").default("CreateTime").one_of(TIMESTAMP_TYPE).cluster_wide()
        .doc("Whether a record's timestamp is the producer's (CreateTime) or the broker's (LogAppendTime)."),
    long("log.message.timestamp.before.max.ms").default(LONGEST).at_least(0).cluster_wide()
        .doc("How much earlier than the broker's clock a CreateTime timestamp may be."),
    long("log.message.timestamp.after.max.ms").default("3600000").at_least(0).cluster_wide()
        .doc("How much later than the broker's clock a CreateTime timestamp may be."),
    long("log.flush.interval.messages").default(LONGEST).at_least(1).high().cluster_wide()
        .doc("The number of records after which a log is flushed to disk."),
    long("log.flush.interval.ms").high().cluster_wide()
        .doc("The time after which records are flushed to disk; if not set, log.flush.scheduler.interval.ms."),
    long("log.flush.scheduler.interval.ms").default(LONGEST).high()
        .doc("The time after which records are flushed to disk, if log.flush.interval.ms is not set."),
    int("log.flush.offset.checkpoint.interval.ms").default("60000").at_least(0).high()
        .doc("How often the recovery points are checkpointed."),
    int("log.flush.start.offset.checkpoint.interval.ms").default("60000").at_least(0).high()
        .doc("How often the log start offsets are checkpointed."),
    long("replica.high.watermark.checkpoint.interval.ms").default("5000").high()
        .doc("How often the high watermarks are checkpointed."),
    boolean("log.preallocate").default("false").cluster_wide().not_needed(RESERVED)
        .doc("Whether a new segment is created at its full size."),
    long("log.segment.delete.delay.ms").default("60000").at_least(0).high().cluster_wide()
        .doc("The delay before the files of a deleted segment, topic or replica are removed."),
    long("log.dir.failure.timeout.ms").default("30000").at_least(1).low().not_needed("every heartbeat reports failed directories, and a broker whose heartbeats fail is fenced")
        .doc("How long a broker keeps running if it cannot report a failed log directory to the controller."),
    string("compression.type").default("producer").one_of(COMPRESSION).high().cluster_wide()
        .doc("The compression codec of stored batches; producer keeps the producer's codec."),
    int("compression.gzip.level").default("-1").check(Check::BetweenOrMinusOne(1, 9)).cluster_wide()
        .doc("The level of gzip, if compression.type is gzip."),
    int("compression.lz4.level").default("9").between(1, 17).cluster_wide()
        .doc("The level of lz4, if compression.type is lz4."),
    int("compression.zstd.level").default("3").between(-131_072, 22).cluster_wide()
        .doc("The level of zstd, if compression.type is zstd."),
    int("fetch.max.bytes").default("57671680").at_least(1024)
        .doc("The maximum size of a fetch response; a single larger batch is still returned."),
    int("max.incremental.fetch.session.cache.slots").default("1000").at_least(0).not_needed("a connection holds its own fetch session, and connections are bounded")
        .doc("The maximum number of incremental fetch sessions."),
    // -- retention and compaction
    list("log.cleanup.policy").default("delete").one_of(&["compact", "delete"]).cluster_wide()
        .doc("Whether old segments are deleted, compacted to the last record of each key, both, or (empty) neither."),
    long("log.retention.ms").high().cluster_wide()
        .doc("How long records are kept; -1 for no limit; if not set, log.retention.minutes."),
    int("log.retention.minutes").high()
        .doc("How long records are kept; if not set, log.retention.hours."),
    int("log.retention.hours").default("168").high()
        .doc("How long records are kept."),
    long("log.retention.bytes").default("-1").high().cluster_wide()
        .doc("The size of a partition above which its oldest segments are deleted; -1 for no limit."),
    long("log.retention.check.interval.ms").default("300000").at_least(1)
        .doc("How often segments are checked for deletion, and how long a shorter retention waits."),
    string("millstream.retention.clock").default("records").one_of(&["records", "appends"]).cluster_wide()
        .doc("Millstream: measure a segment's age from its largest record timestamp, as Kafka does, or (appends) from its last append, which ignores future timestamps."),
    long("millstream.quarantine.retention.ms").default("604800000").at_least(-1)
        .doc("Millstream: how long quarantined records are kept; -1 for no limit. Logs that the metadata does not know expire only if this is set."),
    long("millstream.quarantine.retention.bytes").default("-1").at_least(-1)
        .doc("Millstream: the maximum size of the quarantine per log directory; -1 limits it only by free space. The oldest entries are deleted first."),
    long("millstream.journal.bytes").default("134217728").between(0, 1 << 30)
        .doc("Millstream: the maximum size of a log directory's journal for each active shard, through which partitions with flush.messages share their syncs; 0 for none."),
    long("millstream.staging.bytes").default("67108864").between(0, 1 << 30)
        .doc("Millstream: the maximum size of each shard's staging journal in a log directory, through which small batches share a write under load; 0 for none."),
    long("millstream.staging.min.writes.per.second").default("500").between(0, 1 << 30)
        .doc("Millstream: a shard stages small batches while that saves it so many writes a second; 0 for always."),
    boolean("millstream.replica.push.enable").default("true")
        .doc("Millstream: whether leaders push new records to their in-sync followers. A broker without it fetches, and is fetched from."),
    int("millstream.replica.linger.us").default("2000").between(0, 100_000).later("appends are replicated at once")
        .doc("Millstream 0.1.4: how long a leader on a contended core may gather small batches before it replicates them."),
    int("millstream.replica.linger.contention.percent").default("10").between(0, 100).later("appends are replicated at once")
        .doc("Millstream 0.1.4: the contention from which it does so."),
    int("millstream.file.check.interval.ms").default("30000").at_least(100)
        .doc("Millstream: how often the broker looks for files that were removed or replaced while it has them in use."),
    long("millstream.scrub.interval.ms").default("604800000").at_least(-1)
        .doc("Millstream: how often the closed segments of each log are verified; -1 for never."),
    long("millstream.scrub.bytes.per.second").default("16777216").at_least(1024)
        .doc("Millstream: how many bytes a second the broker reads to verify segments."),
    boolean("log.cleaner.enable").default("true")
        .doc("Whether logs are compacted."),
    int("log.cleaner.threads").default("1").at_least(0).cluster_wide()
        .doc("How many logs may be compacted at once. A backlog raises the number, as far as the memory for keys allows."),
    double("log.cleaner.io.max.bytes.per.second").default("1.7976931348623157E308").cluster_wide()
        .doc("The throttle for the log cleaner's reads and writes."),
    long("log.cleaner.dedupe.buffer.size").default("134217728").cluster_wide()
        .doc("The memory for the log cleaner's offset maps, across all shards."),
    int("log.cleaner.io.buffer.size").default("524288").at_least(0).cluster_wide()
        .doc("The memory for the log cleaner's I/O buffers, across all shards."),
    double("log.cleaner.io.buffer.load.factor").default("0.9").cluster_wide()
        .doc("The maximum load factor of the log cleaner's offset map."),
    long("log.cleaner.backoff.ms").default("15000").at_least(0).cluster_wide()
        .doc("How long the log cleaner sleeps when there is nothing to compact."),
    double("log.cleaner.min.cleanable.ratio").default("0.5").between(0, 1).cluster_wide()
        .doc("The ratio of dirty (uncompacted) bytes above which a log is compacted."),
    long("log.cleaner.delete.retention.ms").default("86400000").at_least(0).cluster_wide()
        .doc("How long a compacted log keeps tombstones."),
    long("log.cleaner.min.compaction.lag.ms").default("0").at_least(0).cluster_wide()
        .doc("The minimum time that a record stays uncompacted."),
    long("log.cleaner.max.compaction.lag.ms").default(LONGEST).at_least(1).cluster_wide()
        .doc("The maximum time that a record stays uncompacted."),
    long("log.remote.copy.lag.bytes").default("-1").at_least(-1).cluster_wide()
        .doc("The bytes that must follow a segment before it is copied to tiered storage; -1 leaves it to log.remote.copy.lag.ms."),
    long("log.remote.copy.lag.ms").default("0").at_least(-1).cluster_wide()
        .doc("The age from which a segment may be copied to tiered storage; -1 leaves it to log.remote.copy.lag.bytes."),
    long("log.local.retention.ms").default("-2").at_least(-2).cluster_wide()
        .doc("How long records stay on local disk once they are in tiered storage."),
    long("log.local.retention.bytes").default("-2").at_least(-2).cluster_wide()
        .doc("The size that stays on local disk once it is in tiered storage."),
    // -- the metadata log
    int("metadata.log.segment.bytes").default("1073741824").at_least(8_388_608).high()
        .doc("The largest segment file of the metadata log."),
    long("metadata.log.segment.ms").default("604800000").high()
        .doc("The time after which a segment of the metadata log rolls."),
    long("metadata.log.max.record.bytes.between.snapshots").default("20971520").at_least(1).high()
        .doc("Bytes of metadata records after which a snapshot is made."),
    long("metadata.log.max.snapshot.interval.ms").default("3600000").at_least(0).high()
        .doc("The time after which a snapshot of the metadata is made."),
    long("metadata.max.retention.bytes").default("104857600").high()
        .doc("The total size of the metadata log and its snapshots above which old ones are deleted."),
    long("metadata.max.retention.ms").default("604800000").high()
        .doc("How long metadata segments and snapshots are kept."),
    int("metadata.max.idle.interval.ms").default("500").at_least(0).low().not_needed(QUORUM)
        .doc("How often an idle controller writes a no-op record."),
    int("controller.quorum.election.timeout.ms").default("1000").at_least(0).high()
        .doc("How long a voter waits for a leader before it starts an election."),
    int("controller.quorum.election.backoff.max.ms").default("1000").at_least(0).high().not_needed(QUORUM)
        .doc("The maximum backoff between elections."),
    int("controller.quorum.fetch.timeout.ms").default("2000").at_least(0).high()
        .doc("The shortest silence after which voters give up their leader, and the leader its quorum."),
    int("controller.quorum.request.timeout.ms").default("2000").at_least(0)
        .doc("The timeout of a request to a controller, after which another one is tried."),
    int("controller.quorum.append.linger.ms").default("25").at_least(0).not_needed(QUORUM)
        .doc("How long the controller accumulates records before it appends them."),
    int("controller.quorum.retry.backoff.ms").default("20").at_least(0).low().not_needed(QUORUM)
        .doc("The backoff before a request between voters is retried."),
    boolean("controller.quorum.auto.join.enable").default("false").low()
        .doc("Whether a controller joins the voters by itself."),
    int("broker.heartbeat.interval.ms").default("2000")
        .doc("How often a broker sends a heartbeat to the controller."),
    int("broker.session.timeout.ms").default("9000")
        .doc("How long a broker may miss heartbeats before it is fenced and its partitions fail over."),
    long("millstream.unclean.recovery.timeout.ms").default("300000").at_least(0)
        .doc("Millstream: how long an election by logs waits for replicas outside the last known ELR."),
    int("initial.broker.registration.timeout.ms").default("60000")
        .doc("How long a starting broker tries to register with a controller before it exits."),
    // -- producers and transactions
    int("producer.id.expiration.ms").default("86400000").at_least(1).low().cluster_wide()
        .doc("How long a partition keeps the state of an idle producer."),
    int("transaction.max.timeout.ms").default("900000").at_least(1).high()
        .doc("The maximum transaction.timeout.ms of a producer."),
    int("transactional.id.expiration.ms").default("604800000").at_least(1).high()
        .doc("The time after which an idle transactional id expires."),
    short("transaction.state.log.replication.factor").default("3").at_least(1).high()
        .doc("The replication factor of __transaction_state."),
    int("transaction.state.log.min.isr").default("2").at_least(1).high()
        .doc("min.insync.replicas of __transaction_state."),
    int("transaction.state.log.num.partitions").default("50").at_least(1).high()
        .doc("The number of partitions of __transaction_state."),
    int("transaction.state.log.segment.bytes").default("104857600").at_least(1).high()
        .doc("The segment size of __transaction_state."),
    boolean("transaction.partition.verification.enable").default("true").low().cluster_wide()
        .doc("Whether a leader verifies with the coordinator that a transaction includes its partition."),
    // -- groups
    short("offsets.topic.replication.factor").default("3").at_least(1).high()
        .doc("The replication factor of __consumer_offsets."),
    int("offsets.topic.num.partitions").default("50").at_least(1).high()
        .doc("The number of partitions of __consumer_offsets."),
    int("offsets.topic.segment.bytes").default("104857600").at_least(1).high()
        .doc("The segment size of __consumer_offsets."),
    int("offsets.retention.minutes").default("10080").at_least(1).high()
        .doc("How long an empty group's offsets are kept."),
    long("offsets.retention.check.interval.ms").default("600000").at_least(1).high()
        .doc("How often offsets are checked for expiry."),
    int("offset.metadata.max.bytes").default("4096").high()
        .doc("The maximum size of the metadata of a committed offset."),
    int("group.initial.rebalance.delay.ms").default("3000")
        .doc("How long an empty group waits for more members before its first rebalance."),
    int("group.min.session.timeout.ms").default("6000")
        .doc("The minimum session timeout of a classic group's member."),
    int("group.max.session.timeout.ms").default("1800000")
        .doc("The maximum session timeout of a classic group's member."),
    int("group.max.size").default("2147483647").at_least(1)
        .doc("The maximum number of members of a classic group."),
    short("share.coordinator.state.topic.replication.factor").default("3").at_least(1).high()
        .doc("Replicas of the log of share groups' state."),
    short("share.coordinator.state.topic.min.isr").default("2").at_least(1).high()
        .doc("min.insync.replicas of the log of share groups' state."),
    int("share.coordinator.state.topic.num.partitions").default("50").at_least(1).high()
        .doc("Partitions of the log of share groups' state."),
    // -- replication
    boolean("unclean.leader.election.enable").default("false").high().cluster_wide()
        .doc("Whether a replica outside the ISR may become leader, which can lose records."),
    boolean("auto.leader.rebalance.enable").default("true").high()
        .doc("Whether leadership returns to the preferred replica automatically."),
    long("leader.imbalance.check.interval.seconds").default("300").at_least(1).high()
        .doc("How often the controller checks for leader imbalance. Unless it is set, leaders also return within seconds of being in sync."),
    list("millstream.maintenance.brokers").default("").at_least(0).cluster_wide()
        .doc("Millstream: the ids of the brokers that lead a partition only if no other replica can. Only the dynamic default of the cluster counts."),
    int("num.replica.fetchers").default("1").at_least(1).high().cluster_wide()
        .doc("The fewest connections over which a follower replicates from one leader, if that many partitions have traffic. More open while one is the limit."),
    long("millstream.replica.connection.sharing.ms").default("30000").at_least(-1)
        .doc("Millstream: after this long with little traffic from a leader, a shard gives up its own connections for one that the shards share; -1 never. Unless it is set, only if several shards are active, and their number times the other brokers exceeds 16."),
    long("replica.lag.time.max.ms").default("30000").high()
        .doc("How long a follower may lag before it is removed from the ISR."),
    int("replica.fetch.max.bytes").default("1048576").at_least(0)
        .doc("The maximum bytes per partition in a follower's fetch."),
    int("replica.fetch.min.bytes").default("1").high()
        .doc("The minimum bytes that a follower's fetch waits for."),
    int("replica.fetch.wait.max.ms").default("500").high()
        .doc("The maximum time that a follower's fetch waits."),
    int("replica.fetch.response.max.bytes").default("10485760").at_least(0)
        .doc("The maximum size of the response to a follower's fetch."),
    int("replica.socket.timeout.ms").default("30000").high()
        .doc("The timeout of a follower's requests."),
    boolean("controlled.shutdown.enable").default("true")
        .doc("Whether a broker moves its leaderships to other replicas before it shuts down."),
    // -- security
    string("authorizer.class.name").default("").low()
        .doc("org.apache.kafka.metadata.authorizer.StandardAuthorizer enforces ACLs."),
    // -- purgatories
    int("fetch.purgatory.purge.interval.requests").default("1000").not_needed(PURGATORY)
        .doc("The purge interval of Kafka's fetch purgatory."),
    int("producer.purgatory.purge.interval.requests").default("1000").not_needed(PURGATORY)
        .doc("The purge interval of Kafka's produce purgatory."),
    int("delete.records.purgatory.purge.interval.requests").default("1").not_needed(PURGATORY)
        .doc("The purge interval of Kafka's DeleteRecords purgatory."),
    // -- topics' own
    list("cleanup.policy").default("delete").one_of(&["compact", "delete"]).topic(&["log.cleanup.policy"])
        .doc("Whether old segments are deleted, compacted to the last record of each key, both, or (empty) neither."),
    int("compression.gzip.level").default("-1").check(Check::BetweenOrMinusOne(1, 9)).topic(&["compression.gzip.level"])
        .doc("The level of gzip, if compression.type is gzip."),
    int("compression.lz4.level").default("9").between(1, 17).topic(&["compression.lz4.level"])
        .doc("The level of lz4, if compression.type is lz4."),
    string("compression.type").default("producer").one_of(COMPRESSION).topic(&["compression.type"])
        .doc("The compression codec of stored batches; producer keeps the producer's codec."),
    int("compression.zstd.level").default("3").between(-131_072, 22).topic(&["compression.zstd.level"])
        .doc("The level of zstd, if compression.type is zstd."),
    long("delete.retention.ms").default("86400000").at_least(0).topic(&["log.cleaner.delete.retention.ms"])
        .doc("How long a compacted log keeps tombstones."),
    boolean("errors.deadletterqueue.group.enable").default("false").topic(&[])
        .doc("Whether share groups may use this topic as a dead-letter queue."),
    long("file.delete.delay.ms").default("60000").at_least(0).topic(&["log.segment.delete.delay.ms"])
        .doc("The delay before the files of a deleted segment are removed."),
    long("flush.messages").default(LONGEST).at_least(1).topic(&["log.flush.interval.messages"])
        .doc("The number of records after which a log is flushed to disk."),
    long("flush.ms").default(LONGEST).at_least(0).topic(&["log.flush.interval.ms", "log.flush.scheduler.interval.ms"])
        .doc("The time after which records are flushed to disk."),
    list("follower.replication.throttled.replicas").default("").check(Check::ThrottledReplicas).topic(&[])
        .doc("Followers whose fetching is throttled, as partition:broker, or * for all."),
    int("index.interval.bytes").default("4096").at_least(0).topic(&["log.index.interval.bytes"])
        .doc("Bytes of records between two entries of the offset index."),
    int("internal.segment.bytes").at_least(1).topic(&[]).internal()
        .doc("Overrides segment.bytes without its lower bound, for tests."),
    list("leader.replication.throttled.replicas").default("").check(Check::ThrottledReplicas).topic(&[])
        .doc("Leaders whose responses to followers are throttled, as partition:broker, or * for all."),
    long("local.retention.bytes").default("-2").at_least(-2).topic(&["log.local.retention.bytes"])
        .doc("The size that stays on local disk once it is in tiered storage."),
    long("local.retention.ms").default("-2").at_least(-2).topic(&["log.local.retention.ms"])
        .doc("How long records stay on local disk once they are in tiered storage."),
    long("max.compaction.lag.ms").default(LONGEST).at_least(1).topic(&["log.cleaner.max.compaction.lag.ms"])
        .doc("The maximum time that a record stays uncompacted."),
    int("max.message.bytes").default("1048588").at_least(0).topic(&["message.max.bytes"])
        .doc("The maximum size of a record batch, after compression."),
    long("message.timestamp.after.max.ms").default("3600000").at_least(0).topic(&["log.message.timestamp.after.max.ms"])
        .doc("How much later than the broker's clock a CreateTime timestamp may be."),
    long("message.timestamp.before.max.ms").default(LONGEST).at_least(0).topic(&["log.message.timestamp.before.max.ms"])
        .doc("How much earlier than the broker's clock a CreateTime timestamp may be."),
    string("message.timestamp.type").default("CreateTime").one_of(TIMESTAMP_TYPE).topic(&["log.message.timestamp.type"])
        .doc("Whether a record's timestamp is the producer's (CreateTime) or the broker's (LogAppendTime)."),
    int("max.decompressed.message.bytes").default(LARGEST_RECORD).between(1, 2_147_483_639).topic(&["max.decompressed.message.bytes"])
        .doc("The maximum size of one record after decompression."),
    boolean("millstream.remote.reclaim.enable").topic(&[]).internal()
        .doc("Set by millstream tiers reclaim while the topic's replicas take condemned remote segments back."),
    int("millstream.restore.leader.epoch").between(1, 1 << 30).topic(&[]).internal()
        .doc("Set by millstream tiers restore while it fills a topic: the topic's first leader epoch."),
    double("min.cleanable.dirty.ratio").default("0.5").between(0, 1).topic(&["log.cleaner.min.cleanable.ratio"])
        .doc("The ratio of dirty (uncompacted) bytes above which a log is compacted."),
    long("min.compaction.lag.ms").default("0").at_least(0).topic(&["log.cleaner.min.compaction.lag.ms"])
        .doc("The minimum time that a record stays uncompacted."),
    int("min.insync.replicas").default("1").at_least(1).topic(&["min.insync.replicas"])
        .doc("The minimum ISR size for produce requests with acks=all."),
    boolean("preallocate").default("false").topic(&["log.preallocate"]).not_needed(RESERVED)
        .doc("Whether a new segment is created at its full size."),
    long("remote.copy.lag.bytes").default("-1").at_least(-1).topic(&["log.remote.copy.lag.bytes"])
        .doc("The bytes that must follow a segment before it is copied to tiered storage; -1 leaves it to remote.copy.lag.ms."),
    long("remote.copy.lag.ms").default("0").at_least(-1).topic(&["log.remote.copy.lag.ms"])
        .doc("The age from which a segment may be copied to tiered storage; -1 leaves it to remote.copy.lag.bytes."),
    boolean("remote.log.copy.disable").default("false").topic(&[])
        .doc("Whether copying to tiered storage stops."),
    boolean("remote.log.delete.on.disable").default("false").topic(&[])
        .doc("Whether tiered data is deleted when tiering is disabled."),
    boolean("remote.storage.enable").default("false").topic(&[])
        .doc("Whether closed segments are copied to tiered storage, so that local ones can go early."),
    long("retention.bytes").default("-1").topic(&["log.retention.bytes"])
        .doc("The size of a partition above which its oldest segments are deleted; -1 for no limit."),
    long("retention.ms").default("604800000").at_least(-1)
        .topic(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"])
        .doc("How long records are kept; -1 for no limit."),
    int("segment.bytes").default("1073741824").at_least(1_048_576).topic(&["log.segment.bytes"])
        .doc("The largest segment file."),
    int("segment.index.bytes").default("10485760").at_least(4).topic(&["log.index.size.max.bytes"])
        .doc("The maximum size of an index file; a full index rolls the segment."),
    long("segment.jitter.ms").default("0").at_least(0).topic(&["log.roll.jitter.ms", "log.roll.jitter.hours"])
        .doc("The maximum random jitter subtracted from segment.ms."),
    long("segment.ms").default("604800000").at_least(1).topic(&["log.roll.ms", "log.roll.hours"])
        .doc("The time after which a segment rolls."),
    boolean("unclean.leader.election.enable").default("false").topic(&["unclean.leader.election.enable"])
        .doc("Whether a replica outside the ISR may become leader, which can lose records."),
];

/// Families of Kafka's properties that have no effect here, by prefix, with the reason. Their members
/// are accepted with a warning.
pub static FAMILIES: &[(&str, &str)] = &[
    (
        "listener.name.",
        "a listener has no such setting, or the value is invalid",
    ),
    ("rsm.config.", "remote.log.storage.system.enable is false"),
    (
        "rlmm.config.",
        "with tiered storage on, only the settings of the metadata topic apply; brokers reach it over the inter-broker listener",
    ),
    ("group.streams.", STREAMS),
    ("transaction.two.phase.", TWO_PHASE),
    ("alter.log.dirs.replication.quota.", QUOTAS),
    ("client.quota.", "there is no JVM to run a quota plug-in"),
    ("metric.", METRICS),
    ("metrics.", METRICS),
    ("kafka.metrics.", METRICS),
    ("confluent.", "it belongs to Confluent's own distribution"),
    ("telemetry.max.bytes", METRICS),
    ("internal.metadata.", INTERNAL),
    ("controller.performance.", METRICS),
    (
        "server.max.startup.time.ms",
        "a start either succeeds or fails by itself",
    ),
    ("unstable.", "there are no unstable APIs or features"),
];

/// Properties of older Kafkas, and what a person who sets one should know.
pub static REMOVED: &[(&str, &str)] = &[
    (
        "zookeeper.connect",
        "there is no ZooKeeper: nodes form a cluster by controller.quorum.voters; remove the line",
    ),
    (
        "zookeeper.",
        "there is no ZooKeeper: the broker keeps its own metadata log; remove the line",
    ),
    (
        "inter.broker.protocol.version",
        "removed in Kafka 4: versions are negotiated",
    ),
    (
        "log.message.format.version",
        "removed in Kafka 4: records are always stored in format v2",
    ),
    (
        "log.message.downconversion.enable",
        "removed in Kafka 4: records are never converted to older formats",
    ),
    (
        "log.message.timestamp.difference.max.ms",
        "removed in Kafka 4: set log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms",
    ),
    ("offsets.commit.required.acks", "removed in Kafka 4"),
    (
        "broker.id.generation.enable",
        "removed in Kafka 4: set node.id",
    ),
    ("reserved.broker.max.id", "removed in Kafka 4: set node.id"),
    (
        "control.plane.listener.name",
        "removed in Kafka 4: controllers have listeners of their own",
    ),
    ("controlled.shutdown.max.retries", "removed in Kafka 4"),
    ("controlled.shutdown.retry.backoff.ms", "removed in Kafka 4"),
    (
        "leader.imbalance.per.broker.percentage",
        "removed in Kafka 4: every preferred leader is restored",
    ),
    (
        "password.encoder.",
        "removed in Kafka 4: passwords in the metadata log are not encrypted",
    ),
    (
        "delegation.token.master.key",
        "removed in Kafka 4: set delegation.token.secret.key",
    ),
    ("auto.include.jmx.reporter", "removed in Kafka 4"),
    ("metrics.jmx.blacklist", "removed in Kafka 4"),
    ("metrics.jmx.whitelist", "removed in Kafka 4"),
    (
        "quota.producer.default",
        "removed in Kafka 3: set a default quota with producer_byte_rate",
    ),
    (
        "quota.consumer.default",
        "removed in Kafka 3: set a default quota with consumer_byte_rate",
    ),
    (
        "replica.lag.max.messages",
        "removed in Kafka 0.9: replica.lag.time.max.ms alone decides which replicas are in sync",
    ),
    ("host.name", "removed in Kafka 3: set listeners"),
    ("port", "removed in Kafka 3: set listeners"),
    (
        "advertised.host.name",
        "removed in Kafka 3: set advertised.listeners",
    ),
    (
        "advertised.port",
        "removed in Kafka 3: set advertised.listeners",
    ),
];
