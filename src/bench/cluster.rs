//! The topics and groups of a run. Dropping the [`Cluster`] deletes those that the run created, and no others.

use crate::broker_settings::{self, BrokerSettings};
use crate::release::{self, Release};
use crate::settings::{Mode, Settings};
use crate::units::{join_distinct, plural};
use crate::workload::Plan;
use crate::{Properties, Result, interrupt, progress, storage};
use millstream_client::admin::{Admin, NewTopic, OffsetSpec, creation_steps};
use millstream_client::clock::{nanoseconds, now_ns};
use millstream_client::internal::{ConfigChange, ConfigDetails, ConfigProperty, To, resource};
use millstream_client::{Error, Metadata};
use millstream_formats::types::{NodeId, TopicId};
use millstream_formats::wire::ErrorCode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) fn unique_id() -> u32 {
    RandomState::new().hash_one(now_ns()) as u32
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Topic {
    pub(crate) name: String,
    /// Where consumers start, by partition.
    pub(crate) start_offsets: Vec<i64>,
    pub(crate) groups: Vec<String>,
    /// False for an existing topic in consume mode.
    pub(crate) has_producers: bool,
}

pub(crate) struct Cluster {
    pub(crate) admin: Admin,
    pub(crate) run_id: u32,
    pub(crate) is_temporary: bool,
    pub(crate) metadata: Metadata,
    pub(crate) topics: Vec<Topic>,
    /// The different I/O back ends of the Millstream brokers that tell theirs.
    pub(crate) io_backends: BTreeSet<String>,
    /// The addresses of the brokers that keep a history. Others log an error when they are asked for one.
    pub(crate) history_brokers: BTreeMap<i32, String>,
    /// Those of the brokers that report their unwritten bytes.
    pub(crate) writeback_brokers: BTreeMap<i32, String>,
    /// Whether all of the run's topics are known to have `flush.messages=1`.
    pub(crate) syncs_every_record: bool,
    /// Whether any broker keeps events.
    pub(crate) has_events: bool,
    /// The brokers' products and versions, as facts of a report.
    pub(crate) releases: Properties,
    /// The log directories on this machine, each with its broker.
    pub(crate) local_log_dirs: Vec<(i32, PathBuf)>,
    pub(crate) broker_settings: BrokerSettings,
    /// What [`storage::facts`] knows of the brokers on this machine.
    pub(crate) storage: Properties,
    /// False if the cluster is about to be removed, or another process has prepared it.
    needs_cleanup: bool,
    timeout: Duration,
    created: Vec<String>,
    /// Of the created topics, by name. Somebody may replace such a topic with one of their own.
    created_ids: BTreeMap<String, TopicId>,
    /// The share groups that have been given properties.
    configured: Vec<String>,
    keeps_topics: bool,
}

impl Cluster {
    fn connect(plan: &Plan, run_id: u32) -> Result<Cluster> {
        let mut admin = Admin::new(plan.client.clone(), plan.bootstrap.clone());
        Ok(Cluster {
            metadata: admin.cluster()?,
            admin,
            run_id,
            is_temporary: false,
            needs_cleanup: false,
            topics: Vec::new(),
            io_backends: BTreeSet::new(),
            history_brokers: BTreeMap::new(),
            writeback_brokers: BTreeMap::new(),
            syncs_every_record: false,
            has_events: false,
            releases: Properties::new(),
            local_log_dirs: Vec::new(),
            broker_settings: BrokerSettings::default(),
            storage: Properties::new(),
            timeout: plan.client.timeout,
            created: Vec::new(),
            created_ids: BTreeMap::new(),
            configured: Vec::new(),
            keeps_topics: plan.settings.keep_topics,
        })
    }

    /// Joins a run that a coordinator has prepared, and will clean up.
    pub(crate) fn attach(
        plan: &Plan,
        id: &str,
        run_id: u32,
        topics: Vec<Topic>,
    ) -> Result<Cluster> {
        let mut cluster = Cluster::connect(plan, run_id)?;
        if cluster.metadata.cluster_id != id {
            return Err(format!(
                "{} belongs to another cluster than the coordinator's",
                plan.bootstrap.join(",")
            )
            .into());
        }
        cluster.topics = topics;
        cluster.await_topics()?;
        Ok(cluster)
    }

    /// Creates the missing topics and waits until all their leaders serve.
    pub(crate) fn prepare(plan: &Plan, is_temporary: bool) -> Result<Cluster> {
        let settings = &plan.settings;
        let mut cluster = Cluster::connect(plan, unique_id())?;
        cluster.is_temporary = is_temporary;
        cluster.needs_cleanup = !is_temporary;
        let prefix = cluster.topic_prefix(plan)?;
        let names =
            Vec::from_iter((0..settings.topics).map(|index| topic_name(settings, &prefix, index)));
        interrupt::require_cleanup()?;
        let are_new: Vec<bool> = names
            .iter()
            .map(|name| cluster.ensure_topic(plan, name, settings.partitions))
            .collect::<Result<_>>()?;
        if settings.idle_partitions > 0 {
            let name = format!("{prefix}-idle");
            cluster.ensure_topic(plan, &name, settings.idle_partitions)?;
            cluster.offsets(&name, OffsetSpec::Latest)?;
        }
        let is_consume = settings.mode == Mode::Consume;
        for (name, is_new) in names.iter().zip(are_new) {
            let start_offsets = cluster.offsets(
                name,
                if is_consume {
                    OffsetSpec::Earliest
                } else {
                    OffsetSpec::Latest
                },
            )?;
            if settings.active_partitions > Some(start_offsets.len()) {
                return Err(format!(
                    "--active-partitions exceeds the {} of topic {name}",
                    plural(start_offsets.len(), "partition")
                )
                .into());
            }
            let groups: Vec<String> = (0..settings.group_count())
                .map(|index| cluster.client_name(name, index))
                .collect();
            if settings.share_records.is_some() {
                cluster.configure_share_groups(settings, &groups, is_new || is_consume)?;
            }
            cluster.topics.push(Topic {
                name: name.clone(),
                start_offsets,
                groups,
                has_producers: is_new || !is_consume,
            });
        }
        cluster.await_topics()?;
        cluster.describe_topics();
        cluster.describe_brokers();
        cluster.describe_storage(&settings.broker_pid);
        Ok(cluster)
    }

    /// The runs of a sweep never create the same name twice, because brokers delete topics asynchronously.
    fn topic_prefix(&mut self, plan: &Plan) -> Result<String> {
        let Some(topic) = &plan.settings.topic else {
            return Ok(format!("millstream-bench-{:08x}", self.run_id));
        };
        if plan.is_repeated {
            let first = topic_name(&plan.settings, topic, 0);
            let metadata = self.retry(interrupt::check, |admin| admin.metadata(&[&first]))?;
            if !metadata
                .topics
                .get(&first)
                .is_some_and(|topic| topic.error.is_none())
            {
                return Ok(format!("{topic}-{:08x}", self.run_id));
            }
        }
        Ok(topic.clone())
    }

    fn await_topics(&mut self) -> Result<()> {
        let counts = Vec::from_iter(self.topics.iter().map(|topic| topic.start_offsets.len()));
        self.metadata = self.metadata_with(&self.topic_names(), &counts)?;
        Ok(())
    }

    fn describe_topics(&mut self) {
        const FLUSH: &str = "flush.messages";
        let (names, details) = (self.topic_names(), ConfigDetails::default());
        let client = self.admin.client();
        let described =
            client.describe_configs(To::Any, resource::TOPIC, &names, Some(&[FLUSH]), details);
        let properties = described.into_iter().flatten().flat_map(|(_, it)| it.value);
        let synced = properties.filter(|it| &*it.name == FLUSH && it.value.as_deref() == Some("1"));
        self.syncs_every_record = synced.count() == names.len();
    }

    fn describe_brokers(&mut self) {
        let (mut described, mut releases) = (Vec::new(), Vec::new());
        for (&node, address) in &self.metadata.brokers {
            let properties = broker_settings::describe(&mut self.admin, node);
            let known = properties.as_deref().unwrap_or_default();
            let release = Release::of(&mut self.admin, node, &self.metadata.cluster_id, known);
            if release.has_writeback {
                self.writeback_brokers.insert(node, address.clone());
            }
            self.has_events |= release.has_events;
            if release.product == release::MILLSTREAM {
                (self.io_backends).extend(io_backend(&mut self.admin, node, known));
                if known
                    .iter()
                    .any(|it| &*it.name == "millstream.stall.threshold.ms")
                {
                    self.history_brokers.insert(node, address.clone());
                }
            }
            releases.push(release);
            described.extend(properties);
        }
        self.broker_settings = BrokerSettings::merge(&described);
        self.releases = join_distinct(releases.iter().flat_map(|it| {
            [
                (release::PRODUCT, &*it.product),
                (release::VERSION, &*it.version),
            ]
        }));
    }

    /// Asks only the brokers that may run on this machine.
    fn describe_storage(&mut self, broker_pids: &[i32]) {
        let mut log_dirs = Vec::new();
        for (&node, address) in &self.metadata.brokers {
            let is_loopback = address.starts_with("localhost:")
                || address
                    .parse::<SocketAddr>()
                    .is_ok_and(|address| address.ip().is_loopback());
            if (is_loopback || !broker_pids.is_empty())
                && let Ok(described) = self
                    .admin
                    .client()
                    .describe_log_dirs(To::Node(NodeId(node)), Some(&Default::default()))
            {
                for path in described.value.into_iter().map(|it| PathBuf::from(it.path)) {
                    let local =
                        storage::local_path(&path, broker_pids, &self.metadata.cluster_id, node);
                    self.local_log_dirs.extend(local.map(|it| (node, it)));
                    log_dirs.push(path);
                }
            }
        }
        self.storage = storage::facts(&log_dirs, broker_pids, &self.metadata.cluster_id);
    }

    /// Whether the run's topics or the brokers are set to flush records.
    pub(crate) fn flushes(&self, settings: &Settings) -> bool {
        let mut of_topics = settings.topic_config.iter();
        let of_brokers = &self.broker_settings.configured;
        of_topics.any(|(name, _)| matches!(name.as_str(), "flush.messages" | "flush.ms"))
            || ["log.flush.interval.messages", "log.flush.interval.ms"]
                .into_iter()
                .any(|name| of_brokers.contains_key(name))
    }

    /// Where a share group starts and what it reads are properties of the group, not of its members.
    fn configure_share_groups(
        &mut self,
        settings: &Settings,
        groups: &[String],
        reads_all: bool,
    ) -> Result<()> {
        let values = [
            if reads_all { "earliest" } else { "latest" },
            if settings.reads_committed() {
                "read_committed"
            } else {
                "read_uncommitted"
            },
        ];
        for group in groups {
            self.retry(interrupt::check, |admin| {
                alter_share_group(admin, group, values.map(ConfigChange::Set))
            })?;
            self.configured.push(group.clone());
        }
        Ok(())
    }

    /// A group id or transactional id. It starts with the topic, so that one prefixed ACL of each type covers a run.
    pub(crate) fn client_name(&self, topic: &str, index: usize) -> String {
        let run = format!("-{:08x}", self.run_id);
        let run = if topic.contains(&run) { "" } else { &run };
        format!("{topic}{run}-{index}")
    }

    /// An offset of every partition, by topic.
    pub(crate) fn all_offsets(&mut self, spec: OffsetSpec) -> Result<Vec<Vec<i64>>> {
        self.topic_names()
            .iter()
            .map(|name| self.offsets(name, spec))
            .collect()
    }

    pub(crate) fn topic_names(&self) -> Vec<String> {
        self.topics.iter().map(|topic| topic.name.clone()).collect()
    }

    fn offsets(&mut self, topic: &str, spec: OffsetSpec) -> Result<Vec<i64>> {
        self.retry(interrupt::check, |admin| admin.list_offsets(topic, spec))
    }

    /// Waits for metadata in which the topics have at least these partition counts. A broker may lag behind the controller.
    fn metadata_with(&mut self, topics: &[String], counts: &[usize]) -> Result<Metadata> {
        self.retry(interrupt::check, |admin| {
            let metadata = admin.metadata(topics)?;
            for (name, count) in topics.iter().zip(counts) {
                if metadata
                    .topics
                    .get(name)
                    .is_none_or(|topic| topic.partitions.len() < *count)
                {
                    let (operation, code) = (
                        format!("find all partitions of {name}"),
                        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    );
                    return Err(Error::Broker {
                        operation,
                        code,
                        message: None,
                    });
                }
            }
            Ok(metadata)
        })
    }

    /// Creates a topic unless it exists. Returns whether this run created it.
    fn ensure_topic(&mut self, plan: &Plan, name: &str, partitions: usize) -> Result<bool> {
        let settings = &plan.settings;
        let metadata = self.retry(interrupt::check, |admin| admin.metadata(&[name]))?;
        if let Some(topic) = metadata
            .topics
            .get(name)
            .filter(|topic| topic.error.is_none())
        {
            if !settings.topic_config.is_empty() {
                return Err(
                    format!("topic {name} exists, so --topic-config would have no effect").into(),
                );
            }
            if plan.needs_new_topics {
                return Err(format!("topic {name} exists, so --vary would have no effect").into());
            }
            progress(&format!(
                "using the existing topic {name} with {}; it will be kept",
                plural(topic.partitions.len(), "partition")
            ));
            return Ok(false);
        }
        let configs = Vec::from_iter(Properties::from_iter(settings.topic_config.clone()));
        let replication_factor = settings
            .replication_factor
            .unwrap_or(metadata.brokers.len().min(3) as i16);
        let (first, steps) = creation_steps(partitions as i32);
        let topic = NewTopic {
            name,
            partitions: first,
            replication_factor,
            configs: &configs,
        };
        let mut is_uncertain = false;
        let result = self.retry(interrupt::check, |admin| match admin.create_topic(&topic) {
            Ok(()) => Ok(true),
            // A Kafka broker repeats a forwarded request after a controller's failover, so this may follow a success.
            Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
                is_uncertain = true;
                Ok(false)
            }
            Err(error) => {
                is_uncertain |= matches!(error.code(), None | Some(ErrorCode::REQUEST_TIMED_OUT));
                Err(error)
            }
        });
        // After a request without a definite response, only a generated name proves that the topic is ours.
        let is_ours = matches!(result, Ok(true)) || is_uncertain && settings.topic.is_none();
        if is_ours {
            self.created.push(name.to_owned());
        } else if is_uncertain {
            progress(&format!(
                "warning: it is unknown whether this run created topic {name}; it will be kept"
            ));
        }
        result?;
        if is_ours {
            let metadata = self.metadata_with(&[name.to_owned()], &[first as usize])?;
            let id = metadata.topics[name].id;
            (self.created_ids).extend((id != TopicId::default()).then(|| (name.to_owned(), id)));
        }
        for count in steps.filter(|_| is_ours) {
            self.retry(interrupt::check, |admin| admin.grow_topic(name, count))?;
            self.metadata_with(&[name.to_owned()], &[count as usize])?;
        }
        if is_ours && !self.is_temporary {
            progress(&format!(
                "created topic {name} with {}",
                plural(partitions, "partition")
            ));
        }
        Ok(is_ours)
    }

    /// Repeats an operation while its error is retriable, `may_continue` agrees, and the timeout has not passed.
    fn retry<T>(
        &mut self,
        may_continue: fn() -> Result<()>,
        mut operation: impl FnMut(&mut Admin) -> Result<T, Error>,
    ) -> Result<T> {
        let deadline_ns = now_ns() + nanoseconds(self.timeout);
        loop {
            may_continue()?;
            match operation(&mut self.admin) {
                Err(error) if error.is_retriable() && now_ns() < deadline_ns => {
                    std::thread::sleep(RETRY_BACKOFF)
                }
                result => return Ok(result?),
            }
        }
    }

    /// Stops at the first failure, which would probably repeat for every other name after another timeout. `delete` returns
    /// false if it has found nothing to delete.
    fn delete_all(
        &mut self,
        kind: &str,
        names: &[String],
        delete: impl Fn(&mut Admin, &str) -> Result<bool, Error>,
    ) {
        let mut deleted = 0;
        for (index, name) in names.iter().enumerate() {
            match self.retry(|| Ok(()), |admin| delete(admin, name)) {
                Ok(is_deleted) => deleted += usize::from(is_deleted),
                Err(error) => {
                    return progress(&format!(
                        "warning: {error}; clean up with `millstream {kind}s delete {}`",
                        names[index..].join(" ")
                    ));
                }
            }
        }
        if deleted > 0 {
            progress(&format!("deleted {}", plural(deleted, kind)));
        }
    }
}

fn topic_name(settings: &Settings, prefix: &str, index: usize) -> String {
    if settings.topics == 1 {
        prefix.to_owned()
    } else {
        format!("{prefix}-{index}")
    }
}

fn alter_share_group(
    admin: &mut Admin,
    group: &str,
    [reset, isolation]: [ConfigChange<'_>; 2],
) -> Result<(), Error> {
    let changes = [
        ("share.auto.offset.reset", reset),
        ("share.isolation.level", isolation),
    ];
    let altered = admin
        .client()
        .alter_configs(To::Any, resource::GROUP, group, &changes, false)?;
    altered.check(&format!("configure share group {group}"))
}

/// `None` for other brokers than Millstream's, and without the rights to ask.
fn io_backend(admin: &mut Admin, node: i32, properties: &[ConfigProperty]) -> Option<String> {
    // Apache Kafka logs an error for a request of diagnostics, so only brokers that know the property get one.
    properties
        .iter()
        .find(|property| &*property.name == "millstream.io.backend")?;
    admin
        .client()
        .extended_diagnostics(To::Node(NodeId(node)))
        .ok()?
        .io_backend
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self.needs_cleanup {
            return;
        }
        let groups: Vec<String> = self
            .topics
            .drain(..)
            .flat_map(|topic| topic.groups)
            .collect();
        self.delete_all("group", &groups, |admin, id| {
            admin.delete_group(id).map(|()| true)
        });
        // A group's properties outlive it.
        let mut configured = self.configured.iter();
        let reset =
            |group: &String| alter_share_group(&mut self.admin, group, [ConfigChange::Delete; 2]);
        if let Err(error) = configured.try_for_each(reset) {
            progress(&format!("warning: {error}"));
        }
        if !self.keeps_topics {
            let created = std::mem::take(&mut self.created);
            let ids = std::mem::take(&mut self.created_ids);
            self.delete_all("topic", &created, |admin, name| match ids.get(name) {
                Some(id) => {
                    admin.cluster()?;
                    admin.client().delete_topic_by_id(name, *id)
                }
                None => admin.delete_topic(name).map(|()| true),
            });
        }
    }
}
