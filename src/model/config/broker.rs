//! The broker's configuration as typed fields, units in the names.

use super::authorizer::AuthorizerConfig;
use super::cleaner::CleanerConfig;
use super::consumer_groups::ConsumerGroups;
use super::listeners::{self, Listener};
use super::load::{ConfigError, Machine, Note, Settings};
use super::property::{list_elements, without_last_comma};
use super::providers::Outside;
use super::quarantine::QuarantineConfig;
use super::quorum::{Controllers, VoterConfig};
use super::replication::Replication;
use super::security::{self, ListenerSpec};
use super::shard_cpus::ShardCpus;
use super::tiering::RemoteTier;
use super::topic::TopicConfig;
use crate::sorted::SortedMap;
use crate::types::NodeId;
use millstream_formats::internal::ColdSort;
use std::fmt;
use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A broker's settings at its start. Of the properties in the table, those that it uses.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// `node.id`.
    pub node_id: NodeId,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The listeners to open, at least one.
    pub listeners: Vec<Listener>,
    /// What clients are told for each of `listeners`, in the same order. A port of 0 stands for the one
    /// that was bound.
    pub advertised_listeners: Vec<Listener>,
    /// `inter.broker.listener.name`, one of `listeners`.
    pub inter_broker_listener: String,
    /// The listeners by which other brokers reach this node as their controller.
    pub controller_listeners: Vec<Listener>,
    /// What those are told for each, in the same order.
    pub advertised_controller_listeners: Vec<Listener>,
    /// Who decides about this broker.
    pub controllers: Controllers,
    /// On a controller in a quorum of several.
    pub(crate) voter: Option<VoterConfig>,
    /// How it keeps up with them and with other brokers.
    pub replication: Replication,

    /// `socket.request.max.bytes`.
    pub socket_request_bytes_max: u32,
    /// `socket.send.buffer.bytes`; `None` leaves it to the kernel.
    pub socket_send_buffer_bytes: Option<u32>,
    /// `socket.receive.buffer.bytes`; `None` leaves it to the kernel.
    pub socket_receive_buffer_bytes: Option<u32>,
    /// `socket.listen.backlog.size`.
    pub socket_listen_backlog: u32,
    /// `max.connections`.
    pub connections_max: u32,
    /// `max.connections.per.ip`.
    pub connections_per_ip_max: u32,
    /// `max.connections.per.ip.overrides`.
    pub connections_per_ip_overrides: SortedMap<IpAddr, u32>,
    /// `connections.max.idle.ms`; `None` closes none.
    pub connections_idle_ms_max: Option<u64>,
    /// `queued.max.request.bytes`; `None` leaves the bound to the broker.
    pub queued_request_bytes_max: Option<u64>,

    /// `num.shards`.
    pub shards: u16,
    /// `shard.cpus`.
    pub(crate) shard_cpus: ShardCpus,
    /// `shard.spin.us`.
    pub shard_spin_us: u32,
    /// `log.append.mode`.
    pub append_mode: AppendMode,
    /// `fetch.cold.mode`.
    pub fetch_cold_mode: FetchColdMode,
    /// `millstream.produce.validation=records`: compressed batches are inflated and checked record by
    /// record, instead of by header, size and CRC alone.
    pub validate_records: bool,
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads_per_dir: u32,
    /// `millstream.metrics.listener`; `None` if nobody shall watch.
    pub metrics_listener: Option<Address>,

    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// `num.partitions`.
    pub partitions_default: i32,
    /// `default.replication.factor`.
    pub replication_factor_default: i16,

    /// `log.dirs`, at least one, no two alike.
    pub log_dirs: Vec<PathBuf>,
    /// `cordoned.log.dirs`: the indexes of those that take no new partitions (KIP-1066).
    pub cordoned_log_dirs: Vec<usize>,
    /// Where `__cluster_metadata-0` is: `metadata.log.dir`, else the first of `log_dirs`.
    pub metadata_log_dir: PathBuf,
    /// `metadata.log.segment.bytes`.
    pub metadata_segment_bytes: u32,
    /// `metadata.log.segment.ms`.
    pub metadata_segment_ms: i64,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub metadata_bytes_between_snapshots: u64,
    /// `metadata.log.max.snapshot.interval.ms`, 0 for no snapshots by time.
    pub metadata_snapshot_interval_ms: u64,
    /// `metadata.max.retention.bytes`, below 0 for no limit.
    pub metadata_retention_bytes: i64,
    /// `metadata.max.retention.ms`, below 0 for no limit.
    pub metadata_retention_ms: i64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_point_checkpoint_ms: u32,
    /// `log.flush.start.offset.checkpoint.interval.ms`.
    pub log_start_checkpoint_ms: u32,
    /// `log.retention.check.interval.ms`.
    pub retention_check_ms: u64,
    /// `log.initial.task.delay.ms`: how long after the start old segments are looked for first.
    pub initial_task_delay_ms: u64,
    /// `millstream.retention.clock`.
    pub retention_clock: RetentionClock,
    /// Compaction.
    pub cleaner: CleanerConfig,
    /// `millstream.quarantine.*`.
    pub quarantine: QuarantineConfig,
    /// `None` if ACLs are not enforced.
    pub authorizer: Option<AuthorizerConfig>,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_ms: i64,
    /// `quota.window.num`, at least 1.
    pub quota_samples: u32,
    /// `quota.window.size.seconds` in ms, at least 1000.
    pub quota_window_ms: u64,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// `producer.id.expiration.check.interval.ms`, at least 1.
    pub producer_id_expiration_check_ms: u64,
    /// `transaction.max.timeout.ms`, at least 1.
    pub transaction_timeout_ms_max: i32,

    /// `group.min.session.timeout.ms`.
    pub group_session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub group_session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay_ms: i32,
    /// `group.max.size`, at least 1.
    pub group_size_max: i32,
    /// Consumer groups (KIP-848).
    pub consumer_groups: ConsumerGroups,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: i32,
    /// `offsets.retention.minutes` in ms.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`, at least 1.
    pub offsets_retention_check_ms: i64,
    /// `offsets.topic.num.partitions`, at least 1.
    pub offsets_topic_partitions: i32,
    /// `offsets.topic.replication.factor`, at least 1.
    pub offsets_topic_replication_factor: i16,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: u32,
    /// `offsets.topic.compression.codec`, by its number in a batch's attributes.
    pub offsets_topic_codec: u8,
    /// `offsets.commit.timeout.ms`.
    pub offsets_commit_timeout_ms: u64,

    /// `max.request.partition.size.limit`.
    pub partitions_per_page_max: i32,
    /// `fetch.max.bytes`.
    pub fetch_bytes_max: u64,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions_max: u32,

    /// What a topic without settings of its own has.
    pub topic_defaults: TopicConfig,

    /// The security of each listener, shared by all clones.
    pub(super) listener_specs: Vec<Arc<ListenerSpec>>,
    /// Shared by all clones.
    pub(super) shared_security: Arc<security::Shared>,
    /// Where config providers find the secrets that dynamic settings refer to.
    pub(super) outside: Outside,
    pub(super) host: super::Host,
    /// The process's limit on the size of a file.
    pub(super) file_bytes_max: u64,
    pub(super) heartbeats: super::Heartbeats,
    pub(super) remote_tier: Result<Option<Arc<RemoteTier>>, ConfigError>,
    /// What was set in the file or by `--override`, in normal form, unknown names included: the static
    /// configuration that DescribeConfigs reports.
    pub(super) set: SortedMap<String, String>,
    /// The dynamic defaults of all brokers, in normal form.
    pub(super) cluster: SortedMap<String, String>,
    /// This broker's own dynamic settings, in normal form.
    pub(super) own: SortedMap<String, String>,
}

#[doc(hidden)]
impl BrokerConfig {
    pub fn with_file_bytes_max(mut self, bytes: u64) -> BrokerConfig {
        self.file_bytes_max = bytes;
        self
    }

    pub fn file_bytes_max(&self) -> u64 {
        self.file_bytes_max
    }

    pub fn voter(&self) -> Option<&VoterConfig> {
        self.voter.as_ref()
    }

    pub fn shard_cpus(&self) -> &ShardCpus {
        &self.shard_cpus
    }
}

/// A host and a port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// A name or an address, without the brackets of IPv6. Empty: every address of the machine.
    pub host: String,
    /// The port; 0 lets the kernel choose one.
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        match host.contains(':') {
            true => write!(f, "[{host}]:{port}"),
            false => write!(f, "{host}:{port}"),
        }
    }
}

impl Address {
    /// Reads `host:port`.
    pub fn parse(text: &str) -> Option<Address> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        if bare.is_none() && host.contains([':', '[', ']', '/', ' ']) {
            return None;
        }
        Some(Address {
            host: bare.unwrap_or(host).to_owned(),
            port: port.parse().ok()?,
        })
    }
}

/// `log.append.mode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendMode {
    /// What the file system does better.
    Auto,
    /// Always through io_uring.
    Uring,
    /// Always by a direct write.
    Inline,
}

/// From when on the age of a segment counts, for `retention.ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetentionClock {
    /// From the largest timestamp of its records.
    Records,
    /// From when its last record was appended.
    Appends,
}

impl RetentionClock {
    pub(super) const NAME: &str = "millstream.retention.clock";

    pub(super) fn of(value: Option<&str>) -> RetentionClock {
        match value {
            Some("appends") => RetentionClock::Appends,
            _ => RetentionClock::Records,
        }
    }
}

/// `fetch.cold.mode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchColdMode {
    /// Read into memory, then sent.
    Read,
    /// By splice(2) through a pipe.
    Splice,
}

impl BrokerConfig {
    /// A configuration of these settings over the defaults, on a machine called `localhost` with one
    /// core: for tests and the simulation.
    pub fn of(settings: &[(&str, &str)]) -> Result<BrokerConfig, ConfigError> {
        let overrides: Vec<_> = settings
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect();
        let machine = Machine {
            host_name: || "localhost".into(),
            cores: 1,
            outside: Outside::NOTHING,
        };
        Ok(super::load::load(None, &overrides, &machine)?.config)
    }

    pub(super) fn from_settings(
        settings: Settings,
        machine: &Machine,
        notes: &mut Vec<Note>,
    ) -> Result<BrokerConfig, ConfigError> {
        let node_id = node_id(&settings)?;
        let listeners = listeners::resolve(&settings, node_id, machine, notes)?;
        let voter = VoterConfig::new(&settings, node_id, &listeners)?;
        let controllers = match &voter {
            Some(voter) => Controllers::Others(voter.servers.clone()),
            None => Controllers::new(&settings, node_id, &listeners.controller)?,
        };
        // No other broker can find the controller here.
        let is_alone = controllers == Controllers::Own && listeners.controller.is_empty();
        let log_dirs = log_dirs(&settings, notes)?;
        let topic_defaults = TopicConfig::broker_defaults(&settings)?;
        let shard_cpus = ShardCpus::new(&settings)?;
        super::schema_registry::check(&settings, &listeners.opened)?;
        Ok(BrokerConfig {
            listener_specs: security::resolve(&settings, &listeners, &controllers, notes)?,
            shared_security: Arc::default(),
            outside: machine.outside,
            host: super::Host::default(),
            file_bytes_max: u64::MAX,
            heartbeats: super::Heartbeats::default(),
            remote_tier: RemoteTier::new(&settings, !listeners.opened.is_empty(), notes),
            node_id,
            rack: settings.get("broker.rack").map(str::to_owned),
            listeners: listeners.opened,
            advertised_listeners: listeners.advertised,
            inter_broker_listener: listeners.inter_broker,
            controller_listeners: listeners.controller,
            advertised_controller_listeners: listeners.advertised_controller,
            controllers,
            voter,
            replication: Replication::new(&settings),

            socket_request_bytes_max: settings.number("socket.request.max.bytes"),
            socket_send_buffer_bytes: socket_buffer(&settings, "socket.send.buffer.bytes")?,
            socket_receive_buffer_bytes: socket_buffer(&settings, "socket.receive.buffer.bytes")?,
            socket_listen_backlog: settings.number("socket.listen.backlog.size"),
            connections_max: settings.number("max.connections"),
            connections_per_ip_max: settings.number("max.connections.per.ip"),
            connections_per_ip_overrides: per_ip_overrides(&settings)?,
            connections_idle_ms_max: unless_negative(&settings, "connections.max.idle.ms"),
            queued_request_bytes_max: unless_negative(&settings, "queued.max.request.bytes")
                .filter(|bytes| *bytes > 0),

            shards: settings
                .number_or_null("num.shards")
                .unwrap_or(shard_cpus.default_shards(machine.cores).clamp(1, 1024) as u16),
            shard_cpus,
            shard_spin_us: settings.number("shard.spin.us"),
            append_mode: match settings.get("log.append.mode") {
                Some("uring") => AppendMode::Uring,
                Some("inline") => AppendMode::Inline,
                _ => AppendMode::Auto,
            },
            fetch_cold_mode: match settings.get("fetch.cold.mode") {
                Some("splice") => FetchColdMode::Splice,
                _ => FetchColdMode::Read,
            },
            validate_records: settings.get("millstream.produce.validation") == Some("records"),
            recovery_threads_per_dir: settings.number("num.recovery.threads.per.data.dir"),
            metrics_listener: metrics_listener(&settings)?,

            auto_create_topics: settings.flag("auto.create.topics.enable"),
            delete_topic_enable: settings.flag("delete.topic.enable"),
            partitions_default: settings.number("num.partitions"),
            replication_factor_default: replication_factor(&settings, is_alone, notes)?,

            metadata_log_dir: metadata_log_dir(&settings, &log_dirs, notes)?,
            cordoned_log_dirs: cordoned_log_dirs(
                settings.get(CORDONED_LOG_DIRS).unwrap_or(""),
                &log_dirs,
            )
            .map_err(|why| settings.refuse(CORDONED_LOG_DIRS, why))?,
            log_dirs,
            metadata_segment_bytes: settings.number("metadata.log.segment.bytes"),
            metadata_segment_ms: settings.number("metadata.log.segment.ms"),
            metadata_bytes_between_snapshots: settings
                .number("metadata.log.max.record.bytes.between.snapshots"),
            metadata_snapshot_interval_ms: settings.number("metadata.log.max.snapshot.interval.ms"),
            metadata_retention_bytes: settings.number("metadata.max.retention.bytes"),
            metadata_retention_ms: settings.number("metadata.max.retention.ms"),
            recovery_point_checkpoint_ms: settings
                .number("log.flush.offset.checkpoint.interval.ms"),
            log_start_checkpoint_ms: settings
                .number("log.flush.start.offset.checkpoint.interval.ms"),
            retention_check_ms: settings.number("log.retention.check.interval.ms"),
            initial_task_delay_ms: settings.number("log.initial.task.delay.ms"),
            retention_clock: RetentionClock::of(settings.get(RetentionClock::NAME)),
            cleaner: cleaner(&settings, notes),
            authorizer: AuthorizerConfig::new(&settings)?,
            quarantine: QuarantineConfig::new(|name| settings.number(name)),
            high_watermark_checkpoint_ms: settings
                .number("replica.high.watermark.checkpoint.interval.ms"),
            quota_samples: settings.number("quota.window.num"),
            quota_window_ms: settings.number::<u64>("quota.window.size.seconds") * 1000,
            producer_id_expiration_ms: settings.number("producer.id.expiration.ms"),
            producer_id_expiration_check_ms: settings
                .number("producer.id.expiration.check.interval.ms"),
            transaction_timeout_ms_max: settings.number("transaction.max.timeout.ms"),

            group_session_timeout_ms_min: settings.number("group.min.session.timeout.ms"),
            group_session_timeout_ms_max: settings.number("group.max.session.timeout.ms"),
            group_initial_rebalance_delay_ms: settings.number("group.initial.rebalance.delay.ms"),
            group_size_max: settings.number("group.max.size"),
            consumer_groups: ConsumerGroups::new(&settings)?,
            offset_metadata_bytes_max: settings.number("offset.metadata.max.bytes"),
            offsets_retention_ms: settings.number::<i64>("offsets.retention.minutes") * 60_000,
            offsets_retention_check_ms: settings.number("offsets.retention.check.interval.ms"),
            offsets_topic_partitions: settings.number("offsets.topic.num.partitions"),
            offsets_topic_replication_factor: settings.number("offsets.topic.replication.factor"),
            offsets_topic_segment_bytes: settings.number("offsets.topic.segment.bytes"),
            offsets_topic_codec: settings.number("offsets.topic.compression.codec"),
            offsets_commit_timeout_ms: settings.number("offsets.commit.timeout.ms"),

            partitions_per_page_max: settings.number("max.request.partition.size.limit"),
            fetch_bytes_max: settings.number("fetch.max.bytes"),
            fetch_sessions_max: settings.number("max.incremental.fetch.session.cache.slots"),

            topic_defaults,
            set: both_ids(settings.into_values()),
            cluster: SortedMap::new(),
            own: SortedMap::new(),
        })
    }
}

fn node_id(settings: &Settings) -> Result<NodeId, ConfigError> {
    let node_id: Option<i32> = settings
        .explicit("node.id")
        .map(|_| settings.number("node.id"));
    let broker_id: Option<i32> = settings
        .explicit("broker.id")
        .map(|_| settings.number("broker.id"));
    match (node_id, broker_id) {
        (Some(node), Some(broker)) if node != broker => Err(settings.refuse(
            "broker.id",
            format!("{broker} differs from node.id={node}: set node.id alone"),
        )),
        (None, Some(broker)) if broker < 0 => Err(settings.refuse(
            "broker.id",
            "ids are not generated: set node.id to a number from 0 on",
        )),
        (None, None) => Ok(NodeId(settings.number("node.id"))),
        (Some(id), _) | (None, Some(id)) => Ok(NodeId(id)),
    }
}

/// Kafka reports either name of the id as set when the other is. `broker.id=-1` is the default, and names no id.
fn both_ids(mut set: SortedMap<String, String>) -> SortedMap<String, String> {
    for (one, other) in [("node.id", "broker.id"), ("broker.id", "node.id")] {
        if let Some(id) = set.get(one).filter(|id| *id != "-1").cloned() {
            set.entry(other.into()).or_insert(id);
        }
    }
    set
}

fn metrics_listener(settings: &Settings) -> Result<Option<Address>, ConfigError> {
    const NAME: &str = "millstream.metrics.listener";
    match settings.get(NAME).unwrap_or("").trim() {
        "" => Ok(None),
        text => match Address::parse(text) {
            Some(address) => Ok(Some(address)),
            None => Err(settings.refuse(NAME, format!("'{text}' is not host:port"))),
        },
    }
}

fn log_dirs(settings: &Settings, notes: &mut Vec<Note>) -> Result<Vec<PathBuf>, ConfigError> {
    let name = match settings.get("log.dirs") {
        Some(_) => "log.dirs",
        None => "log.dir",
    };
    let mut dirs = Vec::new();
    for dir in list_elements(settings.get(name).unwrap_or("")) {
        warn_of(settings, name, dir, notes);
        let dir = PathBuf::from(dir);
        if dirs.contains(&dir) {
            return Err(settings.refuse(name, format!("{} stands twice", dir.display())));
        }
        if dir.as_os_str().is_empty() {
            return Err(settings.refuse(name, "an empty name stands between the commas"));
        }
        dirs.push(dir);
    }
    if dirs.is_empty() {
        return Err(settings.refuse(name, "names no directory"));
    }
    for dir in &dirs {
        refuse_within(settings, name, dir, &dirs)?;
    }
    Ok(dirs)
}

/// Where the metadata log is: in a directory of its own, else with the first logs.
fn metadata_log_dir(
    settings: &Settings,
    log_dirs: &[PathBuf],
    notes: &mut Vec<Note>,
) -> Result<PathBuf, ConfigError> {
    const NAME: &str = "metadata.log.dir";
    let Some(dir) = settings.get(NAME) else {
        return Ok(log_dirs[0].clone());
    };
    warn_of(settings, NAME, dir, notes);
    let dir = PathBuf::from(dir);
    refuse_within(settings, NAME, &dir, log_dirs)?;
    Ok(dir)
}

/// A log directory is for logs: another one below it would keep the broker from starting.
fn refuse_within(
    settings: &Settings,
    name: &str,
    dir: &Path,
    log_dirs: &[PathBuf],
) -> Result<(), ConfigError> {
    for outer in log_dirs {
        let below = dir.strip_prefix(outer).unwrap_or(Path::new(""));
        let first = below.components().next();
        // No log lies in a hidden directory.
        let is_seen = first.is_some_and(|it| !it.as_os_str().as_bytes().starts_with(b"."));
        if is_seen {
            let why = format!(
                "{} lies in {}, which is for logs only: set one beside it",
                dir.display(),
                outer.display()
            );
            return Err(settings.refuse(name, why));
        }
    }
    Ok(())
}

/// Warns of a path that is probably not what was meant.
fn warn_of(settings: &Settings, name: &str, path: &str, notes: &mut Vec<Note>) {
    if let Some(why) = doubtful(path) {
        let why = format!("'{path}' is taken as it stands: {why}");
        notes.push(Note::Warn(settings.refuse(name, why).to_string()));
    }
}

/// What of a path was probably meant for a shell, an editor or Windows, and what to write instead.
fn doubtful(path: &str) -> Option<String> {
    const BRACKETS: [char; 2] = ['[', ']'];
    const QUOTES: [char; 3] = ['"', '\'', '`'];
    let is_drive = |path: &[u8]| matches!(path, [b'A'..=b'Z' | b'a'..=b'z', b':', ..]);
    let separators = [";", ":/", " /"];
    let why = match path {
        _ if path.starts_with('~') => {
            "no shell makes a home directory of ~: write the whole path, from / on".into()
        }
        _ if path.contains('$') => {
            "no shell fills in variables: write the whole path, or ${env:NAME} with config.providers=env"
                .into()
        }
        _ if path.starts_with('#') => "a remark needs a line of its own: write the path alone".into(),
        _ if path.contains('#') => format!(
            "a remark needs a line of its own: write {}",
            path.split('#').next().unwrap_or_default().trim()
        ),
        _ if path.contains(QUOTES) => {
            format!("quotes are a part of the name: write {}", path.replace(QUOTES, ""))
        }
        _ if is_drive(path.as_bytes()) || path.contains('\\') => {
            "that is a path of Windows: write one of this machine, such as /var/lib/kafka".into()
        }
        _ if path.contains('%') => "% fills in nothing: write the whole path, from / on".into(),
        _ if path.contains("://") || path.starts_with("file:") => {
            "a path is wanted, no URL: write what is behind the colon, from the last / of several on".into()
        }
        _ if path.starts_with(BRACKETS) => format!(
            "brackets are a part of the name: write {}",
            path.replace(BRACKETS, "")
        ),
        _ if separators.iter().any(|it| path.contains(it)) => {
            "several directories are separated by commas".into()
        }
        _ if path.starts_with('=') => format!(
            "the second = is a part of the name: write {}",
            path.trim_start_matches('=').trim()
        ),
        _ if path.contains(char::is_control) => {
            "it has a control character, such as \\t makes one: write the path with / alone".into()
        }
        _ => return None,
    };
    Some(why)
}

/// The name of the property.
pub(super) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// The indexes of the log directories that a value names: `*` alone stands for all.
pub(super) fn cordoned_log_dirs(value: &str, log_dirs: &[PathBuf]) -> Result<Vec<usize>, String> {
    let names = list_elements(value).into_iter();
    let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
    if names == ["*"] {
        return Ok((0..log_dirs.len()).collect());
    }
    let mut indexes = Vec::with_capacity(names.len());
    for name in names {
        match log_dirs.iter().position(|path| *path == *name) {
            Some(index) => indexes.push(index),
            None if name == "*" => {
                return Err("\"*\" stands for all: no other value goes with it".into());
            }
            None => return Err(format!("{name} is not in log.dirs")),
        }
    }
    indexes.cold_sort();
    indexes.dedup();
    Ok(indexes)
}

/// What Kafka does not start with is taken, since older releases did so, and warned of.
fn cleaner(settings: &Settings, notes: &mut Vec<Note>) -> CleanerConfig {
    const NAME: &str = "log.cleaner.dedupe.buffer.size";
    let bytes: i64 = settings.number(NAME);
    let threads: i64 = settings.number("log.cleaner.threads");
    if !CleanerConfig::is_enough_for_keys(bytes, threads) {
        let why = format!(
            "{bytes} bytes are less than 1 MiB for each of log.cleaner.threads, which Kafka demands: compaction \
             falls behind or stands still"
        );
        notes.push(Note::Warn(settings.refuse(NAME, why).to_string()));
    }
    CleanerConfig::new(|name| settings.get(name))
}

fn replication_factor(
    settings: &Settings,
    is_alone: bool,
    notes: &mut Vec<Note>,
) -> Result<i16, ConfigError> {
    const NAME: &str = "default.replication.factor";
    let factor: i64 = settings.number(NAME);
    match i16::try_from(factor) {
        Ok(factor) if factor >= 1 => {
            if factor > 1 && is_alone {
                let why = format!(
                    "{factor} replicas need as many brokers, and this one is alone: topics are refused \
                     unless their creator asks for one replica; set it to 1"
                );
                notes.push(Note::Warn(settings.refuse(NAME, why).to_string()));
            }
            Ok(factor)
        }
        _ => Err(settings.refuse(NAME, format!("{factor} is not within 1 to 32767"))),
    }
}

fn socket_buffer(settings: &Settings, name: &str) -> Result<Option<u32>, ConfigError> {
    match settings.number::<i64>(name) {
        -1 => Ok(None),
        bytes if bytes > 0 => Ok(Some(bytes as u32)),
        bytes => Err(settings.refuse(name, format!("{bytes} is neither -1 nor a size in bytes"))),
    }
}

fn per_ip_overrides(settings: &Settings) -> Result<SortedMap<IpAddr, u32>, ConfigError> {
    const NAME: &str = "max.connections.per.ip.overrides";
    parse_per_ip_overrides(settings.get(NAME).unwrap_or(""))
        .map_err(|why| settings.refuse(NAME, why))
}

/// `address:count, ...`, or why it is not.
pub(super) fn parse_per_ip_overrides(text: &str) -> Result<SortedMap<IpAddr, u32>, String> {
    let mut overrides = SortedMap::new();
    for text in list_elements(without_last_comma(text)) {
        let parsed = text.rsplit_once(':').and_then(|(host, count)| {
            let host = host.trim().trim_start_matches('[').trim_end_matches(']');
            Some((host.parse().ok()?, count.trim().parse().ok()?))
        });
        let Some((host, count)) = parsed else {
            return Err(format!("'{text}' is not address:count"));
        };
        overrides.insert(host, count);
    }
    Ok(overrides)
}

fn unless_negative(settings: &Settings, name: &str) -> Option<u64> {
    u64::try_from(settings.number::<i64>(name)).ok()
}
