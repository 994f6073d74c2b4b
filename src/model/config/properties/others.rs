//! Kafka's properties of replication, tiered storage, quotas' windows, metrics and plug-ins, beyond
//! those that the main table has. Those without an effect say why.

use super::super::property::{Property, boolean, class, double, int, list, long, string};
use super::{INTERNAL, LONGEST, METRICS, QUOTAS};

const QUORUM: &str = "controller.quorum.request.timeout.ms takes its place";
const PLUGINS: &str = "there is no JVM to run a plug-in";
const BUILT_IN: &str = "the plug-ins of tiered storage are built in";
const POOLS: &str = "shards tend tiered partitions themselves";
const STARTS: &str = "a start either succeeds or fails by itself";
const UNSTABLE: &str = "there are no unstable APIs or features";

#[rustfmt::skip] // one property per two lines reads as a table
pub(super) const TABLE: &[Property] = &[
    // -- replication
    int("controller.socket.timeout.ms").default("30000").not_needed(QUORUM)
        .doc("How long a request to the controller may take."),
    int("num.replica.alter.log.dirs.threads").high().not_needed("moves between different log directories run at once")
        .doc("Threads that move replicas between log directories."),
    boolean("follower.fetch.last.tiered.offset.enable").default("true").cluster_wide()
        .doc("Whether an empty follower starts after the last tiered offset. In Apache Kafka the default is false."),
    int("replica.fetch.backoff.ms").default("1000").at_least(0)
        .doc("A follower's backoff after a fetch error."),
    string("replica.selector.class")
        .doc("With org.apache.kafka.common.replica.RackAwareReplicaSelector, consumers fetch from a replica in their client.rack."),
    int("replica.socket.receive.buffer.bytes").default("65536").high().not_needed("the kernel sizes it")
        .doc("SO_RCVBUF of a follower's connection."),
    long("socket.connection.setup.timeout.max.ms").default("30000").not_needed("each attempt may take socket.connection.setup.timeout.ms")
        .doc("The longest that connecting to another broker may take after failures."),
    long("socket.connection.setup.timeout.ms").default("10000")
        .doc("How long connecting to another broker may take."),
    long("unclean.leader.election.interval.ms").default("300000").at_least(1).internal()
        .doc("How long after unclean.leader.election.enable is turned on, or a controller takes over, offline partitions get an unclean election."),
    // -- quotas
    int("alter.log.dirs.replication.quota.window.num").default("11").at_least(1).low().later(QUOTAS)
        .doc("The number of samples kept for the throttle of moves between log directories."),
    int("alter.log.dirs.replication.quota.window.size.seconds").default("1").at_least(1).low().later(QUOTAS)
        .doc("The length of a sample for the throttle of moves between log directories."),
    class("client.quota.callback.class").low().later(PLUGINS)
        .doc("The Java class that decides quotas."),
    int("controller.quota.window.num").default("11").at_least(1).low()
        .doc("The number of samples kept for controller mutation quotas."),
    int("controller.quota.window.size.seconds").default("1").at_least(1).low()
        .doc("The length of a sample for controller mutation quotas."),
    int("replication.quota.window.num").default("11").at_least(1).low()
        .doc("The number of samples kept for replication throttles."),
    int("replication.quota.window.size.seconds").default("1").at_least(1).low()
        .doc("The length of a sample for replication throttles."),
    // -- metrics and plug-ins
    list("config.providers").default("").low().cluster_wide()
        .doc("The providers that resolve ${name:path:key} in values; config.providers.NAME.class is Kafka's EnvVar-, File- or DirectoryConfigProvider."),
    long("controller.performance.always.log.threshold.ms").default("2000").at_least(0).internal().later(METRICS)
        .doc("The time from which a slow event of the controller is logged."),
    long("controller.performance.sample.period.ms").default("60000").at_least(100).internal().later(METRICS)
        .doc("How often the controller's slowest event is logged."),
    int("kafka.metrics.polling.interval.secs").default("10").at_least(1).low().later(METRICS)
        .doc("How often Kafka's older reporters are asked."),
    list("kafka.metrics.reporters").default("").low().later(METRICS)
        .doc("Java classes of Kafka's older reporters."),
    list("metric.reporters").default("org.apache.kafka.common.metrics.JmxReporter").low().cluster_wide().later(METRICS)
        .doc("Java classes that report metrics."),
    int("metrics.num.samples").default("2").at_least(1).low().later(METRICS)
        .doc("Samples kept of each metric."),
    string("metrics.recording.level").default("INFO").low().later(METRICS)
        .doc("How much is recorded: INFO, DEBUG or TRACE."),
    long("metrics.sample.window.ms").default("30000").at_least(1).low().later(METRICS)
        .doc("The length of a sample."),
    // -- the metadata log, starts
    int("controller.quorum.fetch.max.bytes").default("1048576").at_least(1).low()
        .doc("The maximum size of a broker's fetch from the metadata log."),
    int("controller.quorum.fetch.snapshot.max.bytes").default("1048576").at_least(1).low()
        .doc("The maximum size of a broker's fetch from a metadata snapshot."),
    long("internal.metadata.delete.delay.millis").default("60000").low().internal().not_needed(INTERNAL)
        .doc("How long deleted files of the metadata log stay."),
    int("internal.metadata.log.segment.bytes").low().internal().not_needed(INTERNAL)
        .doc("Overrides metadata.log.segment.bytes without its lower bound, for tests."),
    int("internal.metadata.max.batch.size.in.bytes").default("8388608").low().internal().not_needed(INTERNAL)
        .doc("The largest batch of metadata records."),
    long("log.initial.task.delay.ms").default("30000").at_least(0).low().internal()
        .doc("How long after a start old segments are looked for first."),
    long("server.max.startup.time.ms").default(LONGEST).at_least(0).internal().not_needed(STARTS)
        .doc("How long a start may take."),
    boolean("unstable.api.versions.enable").default("false").high().internal().not_needed(UNSTABLE)
        .doc("Whether versions of APIs that may still change are served."),
    boolean("unstable.feature.versions.enable").default("false").high().internal().not_needed(UNSTABLE)
        .doc("Whether levels of features that may still change are allowed."),
    // -- tiered storage
    long("millstream.remote.cache.bytes").default("1073741824").at_least(1_048_576)
        .doc("Millstream: the disk space for records that are read from tiered storage, divided among the shards."),
    int("remote.fetch.max.wait.ms").default("500").at_least(1).cluster_wide()
        .doc("How long a fetch waits for tiered records."),
    long("remote.list.offsets.request.timeout.ms").default("30000").at_least(1).cluster_wide()
        .doc("How long a look-up of offsets waits for tiered storage."),
    long("remote.log.index.file.cache.ttl.ms").default("900000").at_least(-1).low().internal()
        .doc("How long an unused index of a tiered segment stays on disk."),
    long("remote.log.index.file.cache.total.size.bytes").default("1073741824").at_least(1).low().cluster_wide()
        .doc("Disk space for indexes of tiered segments."),
    int("remote.log.manager.copier.thread.pool.size").default("10").at_least(1).cluster_wide()
        .doc("Threads that copy segments to tiered storage; a change applies at the next start."),
    long("remote.log.manager.copy.max.bytes.per.second").default(LONGEST).at_least(1).cluster_wide()
        .doc("The most that is copied to tiered storage in a second."),
    int("remote.log.manager.copy.quota.window.num").default("11").at_least(1)
        .doc("The number of samples kept for the copy quota."),
    int("remote.log.manager.copy.quota.window.size.seconds").default("1").at_least(1)
        .doc("The length of a sample for the copy quota."),
    int("remote.log.manager.expiration.thread.pool.size").default("10").at_least(1).cluster_wide()
        .doc("Threads that delete expired tiered segments; a change applies at the next start."),
    long("remote.log.manager.fetch.max.bytes.per.second").default(LONGEST).at_least(1).cluster_wide()
        .doc("The most that is fetched from tiered storage in a second."),
    int("remote.log.manager.fetch.quota.window.num").default("11").at_least(1)
        .doc("The number of samples kept for the remote fetch quota."),
    int("remote.log.manager.fetch.quota.window.size.seconds").default("1").at_least(1)
        .doc("The length of a sample for the remote fetch quota."),
    int("remote.log.manager.follower.thread.pool.size").default("2").at_least(1).cluster_wide().not_needed(POOLS)
        .doc("Threads for tiered partitions that this broker follows."),
    long("remote.log.manager.task.interval.ms").default("30000").at_least(1).low()
        .doc("How often tiered storage is tended."),
    long("remote.log.manager.task.retry.backoff.max.ms").default("30000").at_least(1).low().internal()
        .doc("The longest pause after a failure of tiered storage."),
    long("remote.log.manager.task.retry.backoff.ms").default("500").at_least(1).low().internal()
        .doc("The first pause after a failure of tiered storage."),
    double("remote.log.manager.task.retry.jitter").default("0.2").between(0, 1).low().internal()
        .doc("The share of chance in those pauses."),
    int("remote.log.manager.thread.pool.size").default("2").at_least(1).not_needed(POOLS)
        .doc("Threads that tend tiered storage."),
    int("remote.log.metadata.custom.metadata.max.bytes").default("128").at_least(0).low()
        .doc("The most that a storage plug-in may note of a segment."),
    string("remote.log.metadata.manager.class.name").default("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager")
        .doc("The Java class that keeps track of tiered segments."),
    string("remote.log.metadata.manager.class.path").not_needed(BUILT_IN)
        .doc("The class path of the remote log metadata manager."),
    string("remote.log.metadata.manager.impl.prefix").default("rlmm.config.")
        .doc("The prefix of the remote log metadata manager's properties."),
    string("remote.log.metadata.manager.listener.name").not_needed("brokers reach __remote_log_metadata over the inter-broker listener")
        .doc("The listener that the remote log metadata manager connects to."),
    int("remote.log.reader.max.pending.tasks").default("100").at_least(1)
        .doc("Reads of tiered storage that may wait."),
    int("remote.log.reader.threads").default("10").at_least(1).cluster_wide()
        .doc("Threads that read tiered storage; a change applies at the next start."),
    string("remote.log.storage.manager.class.name")
        .doc("The Java class that stores tiered segments."),
    string("remote.log.storage.manager.class.path").not_needed(BUILT_IN)
        .doc("The class path of the remote storage manager."),
    string("remote.log.storage.manager.impl.prefix").default("rsm.config.")
        .doc("The prefix of the remote storage manager's properties."),
    boolean("remote.log.storage.system.enable").default("false")
        .doc("Whether topics may be tiered. rsm.config.* names the store."),
];
