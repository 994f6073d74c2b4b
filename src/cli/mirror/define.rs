//! `mirror create`, `alter`, `pause`, `resume` and `delete`.

use super::{all_mirrors, await_change, mirror, run_task};
use crate::client::properties::CommandConfig;
use crate::client::{Client, accepted, address};
use crate::failure::{Failure, warn};
use crate::output::{Out, plural};
use clap::Args;
use millstream_client::admin::NewTopic;
use millstream_client::internal::{
    Deadline, InternalTopic, MirrorDefinition, MirrorState, SecretProperties, mirror_key,
};
use millstream_mirror::{
    MirrorStatus, Outcome, Task, raise_producer_ids, remove, reopen, set_mirror, whole_names,
};
use serde_json::json;
use std::time::Duration;

const NAME_BYTES_MAX: usize = 64;
/// How long `delete` waits for diverged records to be saved.
const REALIGNMENT_WAIT: Duration = Duration::from_secs(10);

/// Begins to copy the topics of another cluster. Run it against the cluster that gets the copy.
#[derive(Args)]
#[command(mut_arg("source", |it| it.required(true)), mut_arg("topics", |it| it.required(true)))]
pub(super) struct Create {
    /// A name for the mirror, of letters, digits, - and _.
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    options: Options,
    /// Also take over topics that exist here and share their history with the source's, as after a failover. What only they
    /// have moves to TOPIC.diverged.
    #[arg(long)]
    failback: bool,
}

/// Changes a mirror. Topics that it has already stay in it.
#[derive(Args)]
pub(super) struct Alter {
    /// The mirror.
    name: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
struct Options {
    /// The source's bootstrap servers, as the brokers reach them.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = address)]
    source: Vec<String>,
    /// Client properties with the source's TLS and SASL settings. Every broker needs the files that they name.
    #[arg(long, value_name = "FILE", value_parser = CommandConfig::read)]
    source_config: Option<CommandConfig>,
    /// A regular expression for the whole names of the topics to copy.
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    topics: Option<String>,
    /// The same for topics to leave out.
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    exclude: Option<String>,
    /// The same for the groups whose offsets follow; '' for none [default: all].
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    groups: Option<String>,
    /// Whether the ACLs of those topics and groups, and of transactional ids, follow.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    acls: Option<bool>,
    /// For new topics [default: the larger of the source's and this cluster's default, as far as there are brokers].
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting for all its topics that takes precedence over the source's. May be repeated.
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = crate::size::property)]
    configs: Vec<(String, String)>,
    /// The bytes per second that each broker may fetch, such as 50M; 0 for no limit.
    #[arg(long, value_name = "BYTES", value_parser = crate::size::bytes::<u64>)]
    throttle: Option<u64>,
    /// The connections from each shard to each of the source's brokers. A long round trip needs more [default: 1].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(MirrorDefinition::CONNECTIONS_MAX)))]
    connections: Option<u32>,
}

fn name(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    match (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err(format!("up to {NAME_BYTES_MAX} letters, digits, - and _")),
    }
}

fn pattern(text: &str) -> Result<String, String> {
    whole_names(text).map(|_| text.to_owned())
}

impl Options {
    fn apply(self, definition: &mut MirrorDefinition) -> Result<(), Failure> {
        if !self.source.is_empty() {
            definition.source = self.source;
        }
        if let Some(config) = self.source_config {
            let mut properties = config.properties_with_password()?;
            properties.retain(|key, _| {
                key == "security.protocol" || key.starts_with("ssl.") || key.starts_with("sasl.")
            });
            definition.security = SecretProperties(properties);
        }
        if let Some((key, _)) = self
            .configs
            .iter()
            .find(|(key, _)| key.starts_with("millstream.mirror"))
        {
            return Err(Failure::new(format!("--config cannot set {key}")));
        }
        let patterns = [
            (self.topics, &mut definition.topics),
            (self.exclude, &mut definition.exclude),
            (self.groups, &mut definition.groups),
        ];
        for (given, pattern) in patterns {
            *pattern = given.unwrap_or(std::mem::take(pattern));
        }
        definition.acls = self.acls.unwrap_or(definition.acls);
        definition.replication_factor = self.replication_factor.or(definition.replication_factor);
        definition.topic_configs.extend(self.configs);
        definition.bytes_per_second = self
            .throttle
            .or(definition.bytes_per_second)
            .filter(|rate| *rate > 0);
        definition.connections = self.connections.unwrap_or(definition.connections);
        Ok(())
    }
}

/// Has every broker connect to the source, since any may lead a copy.
fn check(client: &mut Client, definition: &MirrorDefinition) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    for node in client.brokers()? {
        outcome = run_task(client, node.0, Task::Check(definition.clone()), None)
            .map_err(|failure| failure.advise(format!("this was broker {node}'s attempt")))?;
    }
    Ok(outcome)
}

fn check_topic_configs(client: &mut Client, definition: &MirrorDefinition) -> Result<(), Failure> {
    let configs = Vec::from_iter(definition.topic_configs.clone());
    let topic = NewTopic {
        name: &format!("millstream-mirror-{}-check", definition.name),
        partitions: 1,
        replication_factor: definition.replication_factor.unwrap_or(1),
        configs: &configs,
    };
    let mut outcomes = client.create_topics(&[topic], &[], true)?.into_iter();
    outcomes.try_for_each(|(_, outcome)| accepted(outcome, "the mirror's topics").map(drop))
}

impl Create {
    pub(super) fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let name = self.name;
        if all_mirrors(client)?.take(&name).is_ok() {
            return Err(Failure::new(format!("the mirror '{name}' exists"))
                .advise("`millstream mirror alter` changes it"));
        }
        let mut definition = MirrorDefinition {
            name: name.clone(),
            groups: ".*".into(),
            failback: self.failback,
            connections: 1,
            ..MirrorDefinition::default()
        };
        self.options.apply(&mut definition)?;
        check_topic_configs(client, &definition)?;
        let found = check(client, &definition)?;
        definition.cluster_id.clone_from(&found.cluster_id);
        raise_producer_ids(client, 0).map_err(Failure::new)?;
        set_mirror(client, &definition.settings()).map_err(Failure::new)?;
        await_change(client, &name, |status| status.is_some())?;
        found.notes.iter().for_each(warn);
        if found.topics == 0 {
            warn(
                "no topic matches yet: the pattern is a regular expression for the whole name, and needs Describe at the source",
            );
        }
        if out.json {
            let document = json!({"name": name, "cluster_id": found.cluster_id, "topics": found.topics, "partitions": found.partitions});
            return out.document(&document);
        }
        let (topics, partitions) = (found.topics as u64, found.partitions as u64);
        let (topics, partitions) = (
            format!("{topics} {}", plural(topics, "topic")),
            format!("{partitions} {}", plural(partitions, "partition")),
        );
        out.line(format!(
            "created mirror '{name}': {topics} with {partitions}"
        ))
    }
}

impl Alter {
    pub(super) fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let before = mirror(client, &self.name)?.definition;
        let (mut after, has_security) = (before.clone(), self.options.source_config.is_some());
        self.options.apply(&mut after)?;
        check_topic_configs(client, &after)?;
        // Without its secrets, which no broker shows, the source cannot be tried.
        if has_security {
            check(client, &after)?;
        }
        // Topics that join now were not complete then.
        if (&after.topics, &after.exclude) != (&before.topics, &before.exclude) {
            after.complete_ms = None;
        }
        let (unchanged, security) = (
            before.settings(),
            mirror_key::of(&self.name, mirror_key::SECURITY),
        );
        let mut changes = after.settings();
        changes.retain(|setting| {
            if setting.0 == security {
                has_security
            } else {
                !unchanged.contains(setting)
            }
        });
        if changes.is_empty() {
            return say(out, &self.name, "unchanged");
        }
        set_mirror(client, &changes).map_err(Failure::new)?;
        say(out, &self.name, "changed")
    }
}

fn say(out: &mut Out, name: &str, state: &str) -> Result<(), Failure> {
    match out.json {
        true => out.document(&json!({"name": name, "result": state})),
        false => out.line(format!("mirror '{name}' is {state}")),
    }
}

fn set_paused(client: &mut Client, name: &str) -> Result<(), Failure> {
    let setting = (
        mirror_key::of(name, mirror_key::STATE),
        Some(MirrorState::Paused.name().to_owned()),
    );
    set_mirror(client, &[setting]).map_err(Failure::new)?;
    await_change(client, name, |status| {
        status.is_none_or(|it| it.definition.state == MirrorState::Paused)
    })
}

pub(super) fn pause(client: &mut Client, name: &str, out: &mut Out) -> Result<(), Failure> {
    if mirror(client, name)?.definition.state == MirrorState::Closing {
        return Err(Failure::new(format!("mirror '{name}' is closing"))
            .advise("promote it, fail it over or resume it"));
    }
    set_paused(client, name)?;
    say(out, name, "paused")
}

pub(super) fn resume(client: &mut Client, name: &str, out: &mut Out) -> Result<(), Failure> {
    let status = mirror(client, name)?;
    reopen(client, &status).map_err(Failure::new)?;
    await_change(client, name, |status| {
        status.is_none_or(|it| it.definition.state == MirrorState::Copying)
    })?;
    say(out, name, "copying")
}

/// Removes a mirror without opening its topics. To keep them, use promote or failover.
#[derive(Args)]
pub(super) struct Delete {
    /// The mirror.
    name: String,
    /// Delete its topics here too. The source is not touched.
    #[arg(long)]
    with_topics: bool,
    /// Also delete _schemas, and topics whose diverged records are not saved yet.
    #[arg(long, requires = "with_topics")]
    force: bool,
}

impl Delete {
    /// Refuses to delete topics without consent.
    fn check(&self, status: &MirrorStatus) -> Result<(), Failure> {
        let refuse = |why: String, flag: &str| {
            Err(Failure::not_safe(why).advise(format!(
                "{flag}; `mirror promote` and `mirror failover` keep the topics"
            )))
        };
        let (name, count) = (&self.name, status.topics.len());
        if count > 0 && !self.with_topics {
            let topics = plural(count as u64, "topic");
            return refuse(
                format!("mirror '{name}' has {count} {topics}"),
                "--with-topics deletes them",
            );
        }
        for topic in status.topics.iter().filter(|_| !self.force) {
            let contents = if topic.is_realigning {
                "may have records that only this cluster has"
            } else if InternalTopic::named(&topic.name).is_some() {
                "holds the registry's schemas"
            } else {
                continue;
            };
            return refuse(format!("{} {contents}", topic.name), "--force deletes it");
        }
        Ok(())
    }

    pub(super) fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let name = &self.name;
        let is_ready = |status: &MirrorStatus| {
            self.force || !self.with_topics || status.topics.iter().all(|it| !it.is_realigning)
        };
        self.check(
            &Deadline::after(REALIGNMENT_WAIT)
                .retry(|| mirror(client, name), |it| !is_ready(it))?,
        )?;
        set_paused(client, name)?;
        // A paused mirror gets no more topics.
        let status = mirror(client, name)?;
        self.check(&status)?;
        for topics in status.topics.chunks(500) {
            for (topic, outcome) in
                client.delete_topics(&Vec::from_iter(topics.iter().map(|it| &it.name)))?
            {
                accepted(outcome, &topic)?;
            }
        }
        remove(client, &status).map_err(Failure::new)?;
        await_change(client, name, |status| status.is_none())?;
        say(out, name, "deleted")
    }
}
