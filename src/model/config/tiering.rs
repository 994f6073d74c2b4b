//! The settings of tiered storage (KIP-405): the broker's, its store, and a topic's.

use super::load::{ConfigError, Note, Settings};
use super::property::list_elements;
use super::topic::effective_value;
use super::{BrokerConfig, IGNORE_UNSUPPORTED, broker_property, topic_property};
use crate::sorted::SortedMap;
use millstream_remote::{RemoteConfig, RemoteStorage};
use std::panic::AssertUnwindSafe;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

/// The name of tiered storage in `millstream.ignore.unsupported`.
pub const TIERED_STORAGE_FEATURE: &str = "tiered-storage";

const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
const METADATA_MANAGER: &str = "remote.log.metadata.manager.class.name";
const METADATA_PREFIX: &str = "remote.log.metadata.manager.impl.prefix";
const STORAGE_PREFIX: &str = "remote.log.storage.manager.impl.prefix";
const TOPIC_ENABLE: &str = "remote.storage.enable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
/// What follows the metadata manager's prefix in the settings of its topic.
const TOPIC_PREFIX: &str = "remote.log.metadata.topic.";
const TOPIC_SETTINGS: [&str; 4] = [
    "num.partitions",
    "replication.factor",
    "min.isr",
    "retention.ms",
];
/// A local retention that is the topic's whole retention.
const AS_RETENTION: i64 = -2;

/// A broker's remote tier, shared by all clones of its configuration.
#[derive(Debug)]
pub(super) struct RemoteTier {
    config: RemoteConfig,
    metadata_topic: MetadataTopic,
    /// A dedicated controller only knows of the store.
    is_served: bool,
    /// Opened on first use. The wrapper keeps the auto traits of the released [`BrokerConfig`].
    storage: AssertUnwindSafe<OnceLock<RemoteStorage>>,
}

/// How `__remote_log_metadata` is created.
#[derive(Debug)]
pub struct MetadataTopic {
    pub partitions: i32,
    pub partitions_property: String,
    pub replication_factor: i16,
    pub factor_property: String,
    pub retention_ms: i64,
    min_isr: Option<i16>,
}

/// The broker's limits and intervals.
#[derive(Clone, Copy, Debug)]
pub struct TieringSettings {
    pub task_interval_ms: u64,
    pub retry_backoff_ms: u64,
    pub retry_backoff_ms_max: u64,
    pub retry_jitter: f64,
    pub copy_bytes_per_second: u64,
    pub copy_quota_window_us: u64,
    pub fetch_bytes_per_second: u64,
    pub fetch_quota_window_us: u64,
    pub copier_threads: usize,
    pub expiration_threads: usize,
    pub reader_threads: usize,
    pub pending_reads_max: usize,
    pub list_offsets_timeout_ms: u64,
    pub index_cache_bytes: u64,
    pub index_cache_ttl_ms: i64,
    pub custom_metadata_bytes_max: usize,
    pub follows_last_tiered_offset: bool,
}

/// The settings of a topic that is tiered, or whose remote segments are to be deleted because it no longer is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicTiering {
    /// `remote.storage.enable`. If not, `remote.log.delete.on.disable` is set.
    pub is_enabled: bool,
    pub is_copy_disabled: bool,
    /// `millstream tiers reclaim` is at work.
    pub is_reclaiming: bool,
    /// The topic's whole retention where it sets no local one; below 0 there is no limit.
    pub local_retention_ms: i64,
    pub local_retention_bytes: i64,
    pub copy_lag_ms: i64,
    pub copy_lag_bytes: i64,
}

impl RemoteTier {
    /// `None` if tiered storage is off, or cannot be served and the operator has accepted that.
    ///
    /// # Errors
    /// Why it cannot be served. Releases without tiered storage accepted such settings, so the broker starts without a
    /// store unless a topic needs it.
    pub(super) fn new(
        settings: &Settings,
        is_broker: bool,
        notes: &mut Vec<Note>,
    ) -> Result<Option<Arc<RemoteTier>>, ConfigError> {
        if !settings.flag(SYSTEM_ENABLE) {
            return Ok(None);
        }
        if !is_broker {
            return Ok(RemoteTier::parse(settings, false).ok().map(Arc::new));
        }
        let ignored = list_elements(settings.get(IGNORE_UNSUPPORTED).unwrap_or(""));
        match RemoteTier::parse(settings, true) {
            Ok(tier) => {
                notes.extend(tier.config.warnings().iter().cloned().map(Note::Warn));
                notes.push(Note::Info(format!(
                    "tiered storage is in {}",
                    tier.config.location()
                )));
                Ok(Some(Arc::new(tier)))
            }
            Err(error) => {
                notes.push(Note::Warn(format!("tiered storage is off: {error}")));
                match ignored.contains(&TIERED_STORAGE_FEATURE) {
                    true => Ok(None),
                    false => Err(error),
                }
            }
        }
    }

    fn parse(settings: &Settings, is_served: bool) -> Result<RemoteTier, ConfigError> {
        if let Some(error) = &settings.unresolved_plugin_setting {
            return Err(error.clone());
        }
        let manager = settings.get(METADATA_MANAGER);
        if manager != broker_property(METADATA_MANAGER).and_then(|property| property.default) {
            let why = format!(
                "{} is not supported: only Kafka's own, which keeps __remote_log_metadata, is built in",
                manager.unwrap_or_default()
            );
            return Err(settings.refuse(METADATA_MANAGER, why));
        }
        Ok(RemoteTier {
            config: RemoteConfig::from_properties(settings.iter())
                .map_err(|why| settings.refuse(SYSTEM_ENABLE, why))?,
            metadata_topic: MetadataTopic::parse(settings)?,
            is_served,
            storage: AssertUnwindSafe(OnceLock::new()),
        })
    }
}

impl MetadataTopic {
    fn parse(settings: &Settings) -> Result<MetadataTopic, ConfigError> {
        fn number<T: FromStr + Into<i64> + Copy>(
            settings: &Settings,
            name: &str,
            least: i64,
        ) -> Result<Option<T>, ConfigError> {
            let parsed = settings.explicit(name).map(|text| {
                let number = text
                    .trim()
                    .parse::<T>()
                    .ok()
                    .filter(|number| (*number).into() >= least);
                number.ok_or_else(|| {
                    settings.refuse(name, format!("'{text}' is not a number from {least} on"))
                })
            });
            parsed.transpose()
        }
        let prefix = settings.get(METADATA_PREFIX).unwrap_or_default();
        let [partitions, factor, min_isr, retention] =
            TOPIC_SETTINGS.map(|name| format!("{prefix}{TOPIC_PREFIX}{name}"));
        Ok(MetadataTopic {
            partitions: number(settings, &partitions, 1)?.unwrap_or(50),
            partitions_property: partitions,
            replication_factor: number(settings, &factor, 1)?.unwrap_or(3),
            factor_property: factor,
            retention_ms: number(settings, &retention, -1)?.unwrap_or(-1),
            min_isr: number(settings, &min_isr, 1)?,
        })
    }

    /// Kafka's default of 2 belongs to three replicas: with fewer, the loss of one must not stop all uploads.
    pub fn min_isr(&self, replication_factor: i16) -> i16 {
        self.min_isr
            .unwrap_or(if replication_factor >= 3 { 2 } else { 1 })
    }
}

/// Whether a name that the table lacks is a setting of the store or of the metadata topic.
pub(super) fn is_plugin_setting(name: &str, prefixes: &[String; 2]) -> bool {
    let [storage, metadata] = prefixes
        .each_ref()
        .map(|prefix| name.strip_prefix(prefix.as_str()));
    let of_topic = metadata.and_then(|rest| rest.strip_prefix(TOPIC_PREFIX));
    storage.is_some() || of_topic.is_some_and(|rest| TOPIC_SETTINGS.contains(&rest))
}

/// The prefixes for [`is_plugin_setting`], if tiered storage is on. The settings need not be normalised.
pub(super) fn plugin_prefixes(settings: &Settings) -> Option<[String; 2]> {
    let prefix = |name| settings.get(name).unwrap_or_default().trim().to_owned();
    is_true(settings.get(SYSTEM_ENABLE)).then(|| [prefix(STORAGE_PREFIX), prefix(METADATA_PREFIX)])
}

fn is_true(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn flag(own: &SortedMap<String, String>, name: &str) -> bool {
    is_true(own.get(name).map(String::as_str))
}

/// Whether a topic's own settings enable remote storage.
pub fn enables_remote_storage(own: &SortedMap<String, String>) -> bool {
    flag(own, TOPIC_ENABLE)
}

impl BrokerConfig {
    fn tier(&self) -> Option<&RemoteTier> {
        self.remote_tier.as_ref().ok()?.as_deref()
    }

    /// Whether topics may be tiered. A controller that is no broker has no store, and goes by the switch alone.
    fn allows_tiered_topics(&self) -> bool {
        self.has_tiered_storage() || !self.is_broker() && self.value(SYSTEM_ENABLE) == Some("true")
    }
}

#[doc(hidden)]
impl BrokerConfig {
    /// Whether this node is a broker with a remote tier.
    pub fn has_tiered_storage(&self) -> bool {
        self.remote_config().is_some()
    }

    /// Why this broker has no store although tiered storage is enabled, unless the operator has accepted that.
    pub fn store_fault(&self) -> Option<&ConfigError> {
        self.remote_tier.as_ref().err()
    }

    pub fn remote_config(&self) -> Option<&RemoteConfig> {
        Some(&self.tier().filter(|it| it.is_served)?.config)
    }

    /// The remote storage that the configuration names, if it enables tiered storage.
    pub fn remote_storage(&self) -> Option<&RemoteStorage> {
        self.remote_config()?;
        self.named_remote_storage()
    }

    /// The store that the properties name, even if they are a dedicated controller's.
    pub fn named_remote_storage(&self) -> Option<&RemoteStorage> {
        let RemoteTier {
            config, storage, ..
        } = self.tier()?;
        Some(storage.get_or_init(|| RemoteStorage::new(config, config.open_store())))
    }

    /// Has the broker use `store` instead of the configured one. It must not have started.
    #[cfg(feature = "mutations")]
    pub fn use_object_store(&self, store: Arc<dyn millstream_remote::ObjectStore>) {
        if let Some(tier) = self.tier() {
            tier.storage
                .get_or_init(|| RemoteStorage::new(&tier.config, store));
        }
    }

    /// Only for a broker with a remote tier.
    pub fn remote_metadata_topic(&self) -> &MetadataTopic {
        &self.tier().expect("tiered storage is on").metadata_topic
    }

    /// Parses the settings at every call.
    pub fn tiering(&self) -> TieringSettings {
        let jitter = self.value("remote.log.manager.task.retry.jitter");
        let window_us = |count: &str, seconds: &str| {
            (self.number::<u64>(count) * self.number::<u64>(seconds)).saturating_mul(1_000_000)
        };
        TieringSettings {
            task_interval_ms: self.number("remote.log.manager.task.interval.ms"),
            retry_backoff_ms: self.number("remote.log.manager.task.retry.backoff.ms"),
            retry_backoff_ms_max: self.number("remote.log.manager.task.retry.backoff.max.ms"),
            retry_jitter: jitter
                .and_then(|text| text.parse().ok())
                .unwrap_or_default(),
            copy_bytes_per_second: self.number("remote.log.manager.copy.max.bytes.per.second"),
            copy_quota_window_us: window_us(
                "remote.log.manager.copy.quota.window.num",
                "remote.log.manager.copy.quota.window.size.seconds",
            ),
            fetch_bytes_per_second: self.number("remote.log.manager.fetch.max.bytes.per.second"),
            fetch_quota_window_us: window_us(
                "remote.log.manager.fetch.quota.window.num",
                "remote.log.manager.fetch.quota.window.size.seconds",
            ),
            copier_threads: self.number("remote.log.manager.copier.thread.pool.size"),
            expiration_threads: self.number("remote.log.manager.expiration.thread.pool.size"),
            reader_threads: self.number("remote.log.reader.threads"),
            pending_reads_max: self.number("remote.log.reader.max.pending.tasks"),
            list_offsets_timeout_ms: self.number("remote.list.offsets.request.timeout.ms"),
            index_cache_bytes: self.number("remote.log.index.file.cache.total.size.bytes"),
            index_cache_ttl_ms: self.number("remote.log.index.file.cache.ttl.ms"),
            custom_metadata_bytes_max: self.number("remote.log.metadata.custom.metadata.max.bytes"),
            follows_last_tiered_offset: self.value("follower.fetch.last.tiered.offset.enable")
                == Some("true"),
        }
    }

    pub fn remote_fetch_wait_ms_max(&self) -> u64 {
        self.number("remote.fetch.max.wait.ms")
    }

    pub fn remote_cache_bytes(&self) -> u64 {
        self.number("millstream.remote.cache.bytes")
    }
}

/// A topic's own settings over a broker's defaults.
struct Effective<'a>(&'a BrokerConfig, &'a SortedMap<String, String>);

impl Effective<'_> {
    fn text(&self, name: &str) -> String {
        let property = topic_property(name).expect("in the table");
        effective_value(self.0, self.1, property).expect("it has a default")
    }

    fn long(&self, name: &str) -> i64 {
        self.text(name).parse().expect("normalised")
    }

    /// `local.retention.ms` or `.bytes`, with its default resolved.
    fn local_retention(&self, unit: &str) -> i64 {
        match self.long(&format!("local.retention.{unit}")) {
            AS_RETENTION => self.long(&format!("retention.{unit}")),
            local => local,
        }
    }

    fn check_local_retention(&self, unit: &str) -> Result<(), String> {
        let (local, whole) = (
            self.local_retention(unit),
            self.long(&format!("retention.{unit}")),
        );
        let why = match local {
            _ if whole < 0 => return Ok(()),
            -1 => format!("Value must not be -1 as retention.{unit} value is set as {whole}."),
            _ if local > whole => {
                format!("Value must not be more than retention.{unit} property value: {whole}")
            }
            _ => return Ok(()),
        };
        Err(format!(
            "Invalid value {local} for configuration local.retention.{unit}: {why}"
        ))
    }

    fn check_copy_lag(&self, unit: &str) -> Result<(), String> {
        let (lag, local) = (
            self.long(&format!("remote.copy.lag.{unit}")),
            self.local_retention(unit),
        );
        if local >= 0 && lag > local {
            return Err(format!(
                "Invalid value {lag} for configuration remote.copy.lag.{unit}: Value must not exceed \
                 local.retention.{unit} (effective value: {local})"
            ));
        }
        Ok(())
    }

    fn check_without_copying(&self, unit: &str) -> Result<(), String> {
        if flag(self.1, COPY_DISABLE)
            && self.local_retention(unit) != self.long(&format!("retention.{unit}"))
        {
            return Err(format!(
                "When `{COPY_DISABLE}` is set to true, the `local.retention.{unit}` and `retention.{unit}` must be set to \
                 the identical value because there will be no more logs copied to the remote storage."
            ));
        }
        Ok(())
    }

    fn is_compacted(&self) -> bool {
        list_elements(&self.text("cleanup.policy")).contains(&"compact")
    }
}

impl TopicTiering {
    /// `None` for a topic that has nothing to do with the remote tier.
    pub fn in_force(
        broker: &BrokerConfig,
        own: &SortedMap<String, String>,
    ) -> Option<TopicTiering> {
        let (is_enabled, values) = (enables_remote_storage(own), Effective(broker, own));
        (is_enabled || flag(own, DELETE_ON_DISABLE)).then(|| TopicTiering {
            is_enabled,
            is_copy_disabled: flag(own, COPY_DISABLE),
            is_reclaiming: flag(own, "millstream.remote.reclaim.enable"),
            local_retention_ms: values.local_retention("ms"),
            local_retention_bytes: values.local_retention("bytes"),
            copy_lag_ms: values.long("remote.copy.lag.ms"),
            copy_lag_bytes: values.long("remote.copy.lag.bytes"),
        })
    }
}

/// Kafka's rules for the settings of a tiered topic, in its order and its words.
pub(super) fn check_topic(
    broker: &BrokerConfig,
    own: &SortedMap<String, String>,
) -> Result<(), String> {
    if !enables_remote_storage(own) {
        return Ok(());
    }
    if !broker.allows_tiered_topics() {
        return Err("Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log \
                    storage."
            .into());
    }
    let values = Effective(broker, own);
    if values.is_compacted() {
        return Err("Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty \
                    list."
            .into());
    }
    for check in [
        Effective::check_local_retention,
        Effective::check_copy_lag,
        Effective::check_without_copying,
    ] {
        check(&values, "bytes")?;
        check(&values, "ms")?;
    }
    Ok(())
}

/// Kafka's rule for the defaults of a broker with tiered storage.
pub(super) fn check_defaults(broker: &BrokerConfig) -> Result<(), String> {
    if !broker.allows_tiered_topics() {
        return Ok(());
    }
    let none = SortedMap::new();
    Effective(broker, &none).check_local_retention("bytes")?;
    Effective(broker, &none).check_local_retention("ms")
}

/// Removes the settings of the file that break that rule, which releases without tiered storage accepted. No more than
/// the whole retention can be local anyway.
pub(super) fn fit_defaults(broker: &mut BrokerConfig, notes: &mut Vec<Note>) {
    if !broker.allows_tiered_topics() {
        return;
    }
    for unit in ["bytes", "ms"] {
        let checked = Effective(broker, &SortedMap::new()).check_local_retention(unit);
        if let Err(why) = checked {
            let name = format!("log.local.retention.{unit}");
            notes.push(Note::Warn(format!("{name} is ignored: {why}")));
            broker.set.remove(&name);
        }
    }
}

/// Refuses a change of a topic's settings that would abandon its remote segments.
pub fn check_tiering_change(
    before: &SortedMap<String, String>,
    after: &SortedMap<String, String>,
) -> Result<(), String> {
    if enables_remote_storage(before)
        && !enables_remote_storage(after)
        && !flag(after, DELETE_ON_DISABLE)
    {
        return Err("It is invalid to disable remote storage without deleting remote data. If you want to keep the remote \
                    data and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If \
                    you want to disable remote storage and delete all remote data, please set \
                    `remote.storage.enable=false,remote.log.delete.on.disable=true`."
            .into());
    }
    Ok(())
}
