//! `configs alter`: single properties, by IncrementalAlterConfigs (KIP-339).

use super::{ALL_BROKERS, Kind};
use crate::client::{Client, Connect, accepted};
use crate::failure::{Failure, warn};
use crate::key_value;
use crate::output::Out;
use crate::size;
use crate::topics::guard::Guard;
use crate::topics::losses::announce;
use clap::Args;
use millstream::internal::unknown_own_property;
use millstream_client::internal::{ConfigChange, ConfigDetails, InternalTopic};
use millstream_doctor::internal::losses::{self, Level};
use serde_json::json;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// Kafka's default, for users who may not describe a broker.
const DEAD_LETTER_PREFIX: &str = "dlq.";

/// Changes the named properties and leaves the others unchanged.
#[derive(Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub(super) struct Alter {
    /// The resource type.
    kind: Kind,

    /// The resource name, a broker id, or `default` for all brokers.
    #[arg(required = true)]
    name: Vec<String>,

    /// Set a property; repeatable, like --delete, --append and --subtract. Sizes and times may have a unit, as in 10G
    /// or 7d.
    #[arg(short, long, value_name = "key=value", group = "change", value_parser = size::property)]
    set: Vec<(String, String)>,

    /// Reset a property to its default.
    #[arg(short, long, value_name = "KEY", group = "change")]
    delete: Vec<String>,

    /// Add values to a list property.
    #[arg(long, value_name = "key=value", group = "change", value_parser = key_value)]
    append: Vec<(String, String)>,

    /// Remove values from a list property.
    #[arg(long, value_name = "key=value", group = "change", value_parser = key_value)]
    subtract: Vec<(String, String)>,

    /// Validate the request and say what it would delete, without changing anything.
    #[arg(long)]
    validate_only: bool,

    #[command(flatten)]
    guard: Guard,
}

impl Alter {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        if self.kind == Kind::Broker {
            let names = self.changes().into_iter().map(|(name, _)| name);
            names.filter_map(unknown_own_property).for_each(warn);
        }
        let mut client = Client::new(connect);
        if self.kind == Kind::Topic {
            let protected = self.guard.protected(&mut client)?;
            for topic in &self.name {
                protected.check_if(topic, |internal| self.endangers(*internal))?;
            }
        }
        let mut out = Out::new(connect.json);
        let mut done = Vec::new();
        for name in &self.name {
            let (to, changes) = (self.kind.home(name)?, self.changes());
            let warn_of = |level, topic| {
                announce(connect, |client| {
                    losses::of_change(client, (level, to), topic, &changes)
                });
            };
            match self.kind {
                Kind::Topic => warn_of(Level::Topic, Some(name.as_str())),
                Kind::Broker if name == ALL_BROKERS => warn_of(Level::AllBrokers, None),
                Kind::Broker => warn_of(Level::Broker, None),
                Kind::BrokerLogger | Kind::ClientMetrics | Kind::Group => {}
            }
            let (kind, wire_name) = (self.kind.wire(), self.kind.wire_name(name));
            let result = client.alter_configs(to, kind, wire_name, &changes, self.validate_only)?;
            let subject = self.kind.called(name);
            if let Err(failure) = accepted(result, &subject) {
                // What was done before it is said first.
                out.flush()?;
                return Err(failure);
            }
            match (out.json, self.validate_only) {
                (true, _) => done.push(json!({ "name": name, "altered": !self.validate_only })),
                (false, true) => out.line(format!("{subject} could be altered"))?,
                (false, false) => out.line(format!("altered {subject}"))?,
            }
        }
        if out.json {
            out.document(&json!({ "configs": done }))?;
        }
        out.flush()?;
        self.warn_of_dead_letter_prefix(&mut client);
        Ok(())
    }

    /// Brokers accept a dead-letter topic to which they will never write.
    fn warn_of_dead_letter_prefix(&self, client: &mut Client) {
        let setting = self.set.iter().find(|(name, _)| name == DEAD_LETTER_TOPIC);
        let topic = setting.map_or("", |(_, topic)| topic.trim());
        if self.kind != Kind::Group || topic.is_empty() {
            return;
        }
        let prefix = dead_letter_prefix(client).unwrap_or_else(|| DEAD_LETTER_PREFIX.to_owned());
        if !topic.starts_with(&prefix) {
            warn(format!(
                "no dead letters can be written to '{topic}': its name must begin with {prefix:?} ({DEAD_LETTER_TOPIC}.prefix)"
            ));
        }
    }

    fn endangers(&self, internal: InternalTopic) -> bool {
        let mut changes = self.changes().into_iter();
        changes.any(|(property, change)| internal.is_endangered_by(property, change))
    }

    fn changes<'a>(&'a self) -> Vec<(&'a str, ConfigChange<'a>)> {
        let with = |change: fn(&'a str) -> ConfigChange<'a>| {
            move |(name, value): &'a (String, String)| (name.as_str(), change(value))
        };
        let set = self.set.iter().map(with(ConfigChange::Set));
        let delete = self.delete.iter().map(|it| (&**it, ConfigChange::Delete));
        let append = self.append.iter().map(with(ConfigChange::Append));
        let subtract = self.subtract.iter().map(with(ConfigChange::Subtract));
        set.chain(delete).chain(append).chain(subtract).collect()
    }
}

/// As the first broker has it.
fn dead_letter_prefix(client: &mut Client) -> Option<String> {
    let broker = super::names(client, Kind::Broker, &[])
        .ok()?
        .into_iter()
        .next()?;
    let (to, key) = (
        Kind::Broker.home(&broker).ok()?,
        format!("{DEAD_LETTER_TOPIC}.prefix"),
    );
    let details = ConfigDetails::default();
    let described =
        client.describe_configs(to, Kind::Broker.wire(), &[&broker], Some(&[&key]), details);
    let property = described.ok()?.pop()?.1.ok()?.pop()?;
    Some(property.value?.to_string())
}
