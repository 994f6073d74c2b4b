//! Both clusters of one mirror, as a broker reaches them.

use crate::cluster::Cluster;
use crate::compare::Compaction;
use crate::reconcile::ledger::Ledger;
use crate::{Result, diverged, schema_ids};
use millstream_client::Config;
use millstream_client::internal::{
    AdminClient, MirrorDefinition, MirrorHost, MirrorTopic, MirrorView, Part, Routing, To,
    TopicState, mirror_topic, resource,
};
use millstream_formats::internal::ColdSort;
use regex::{Regex, RegexBuilder};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SOURCE_TIMEOUT: Duration = Duration::from_secs(8);
const PATTERN_BYTES_MAX: usize = 1 << 20;
const POLICY: &str = "cleanup.policy";
pub(crate) const TOPICS_PER_REQUEST: usize = 200;

/// A regular expression that has to match a whole name.
///
/// # Errors
/// It is malformed or too large.
pub fn whole_names(pattern: &str) -> Result<Regex> {
    let build = |pattern: &str| {
        RegexBuilder::new(pattern)
            .size_limit(PATTERN_BYTES_MAX)
            .build()
    };
    // Checked alone too, so that it cannot close the group around it.
    build(pattern)
        .and_then(|_| build(&format!("^(?:{pattern})$")))
        .map_err(|error| {
            let text = error.to_string();
            let cause = text
                .lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: ");
            format!("'{pattern}' is not a regular expression ({cause}); .* matches all names")
        })
}

/// The topic names that a mirror's patterns select.
pub(crate) struct Selection {
    included: Regex,
    excluded: Regex,
}

impl Selection {
    pub(crate) fn new(definition: &MirrorDefinition) -> Result<Selection> {
        Ok(Selection {
            included: whole_names(&definition.topics)?,
            excluded: whole_names(&definition.exclude)?,
        })
    }

    pub(crate) fn contains(&self, topic: &str) -> bool {
        self.included.is_match(topic) && !self.excluded.is_match(topic)
    }
}

pub(crate) struct Link {
    pub(crate) definition: MirrorDefinition,
    /// Its topics here.
    pub(crate) topics: Vec<MirrorTopic>,
    pub(crate) ledger: Ledger,
    pub(crate) registered_brokers: usize,
    pub(crate) default_replication_factor: i16,
    /// This cluster's.
    pub(crate) schema_id_floor: i32,
    pub(crate) source: Cluster,
    pub(crate) local: Cluster,
    selection: Selection,
    pub(crate) groups: Regex,
}

impl Link {
    /// Loads the security settings, and connects to nothing yet.
    pub(crate) fn new(
        host: &dyn MirrorHost,
        view: &MirrorView,
        definition: MirrorDefinition,
    ) -> Result<Link> {
        let security = definition.security.load();
        let config = Config {
            client_id: "millstream-mirror".into(),
            timeout: SOURCE_TIMEOUT,
            security: security.map_err(|why| {
                format!(
                    "broker {} cannot load the source's settings: {why}",
                    view.node
                )
            })?,
        };
        let own_config = host.client_config();
        let own_config = own_config.map_err(|why| {
            format!(
                "broker {} cannot connect to its own cluster: {why}",
                view.node
            )
        })?;
        let mut brokers = view.active_brokers.clone();
        brokers.cold_sort_by_key(|(node, _)| *node != view.node);
        let addresses = brokers.into_iter().map(|(_, address)| address).collect();
        let source = AdminClient::new(
            Arc::new((config, definition.source.clone())),
            Routing::Rotating,
        );
        let local = AdminClient::new(Arc::new((own_config, addresses)), Routing::InOrder);
        Ok(Link {
            source: Cluster::source(source, &definition.cluster_id),
            local: Cluster::local(local, &view.cluster_id),
            selection: Selection::new(&definition)?,
            groups: whole_names(&definition.groups)?,
            topics: Vec::new(),
            ledger: Ledger::read(&definition.name, &view.settings.0),
            registered_brokers: view.registered_brokers,
            default_replication_factor: view.default_replication_factor,
            schema_id_floor: schema_ids::floor(view),
            definition,
        })
    }

    /// The link of an existing mirror.
    pub(crate) fn of(host: &dyn MirrorHost, name: &str) -> Result<Link> {
        let mut view = current_view(host)?;
        let (definition, topics) = take_mirror(&mut view, name)?;
        Ok(Link {
            topics,
            ..Link::new(host, &view, definition)?
        })
    }

    /// Reads the mirror's settings and topics again. Returns whether the link still fits its definition.
    pub(crate) fn update(&mut self, host: &dyn MirrorHost) -> Result<bool> {
        let mut view = current_view(host)?;
        let (definition, topics) = take_mirror(&mut view, &self.definition.name)?;
        self.ledger = Ledger::read(&definition.name, &view.settings.0);
        self.schema_id_floor = schema_ids::floor(&view);
        let before = std::mem::replace(&mut self.definition, definition);
        (self.topics, self.registered_brokers) = (topics, view.registered_brokers);
        let MirrorDefinition {
            state,
            complete_ms,
            bytes_per_second,
            ..
        } = self.definition;
        Ok(self.definition
            == MirrorDefinition {
                state,
                complete_ms,
                bytes_per_second,
                ..before
            })
    }

    /// The source's topics that the patterns select. Those in which brokers keep their own state are never copied. Nor
    /// are the diverged records of a selected topic, because this cluster saves its own under the same name.
    pub(crate) fn selected(&self) -> impl Iterator<Item = &TopicState> {
        let topics = &self.source.topics;
        let is_match = |name: &str| self.selection.contains(name);
        topics.values().filter(move |topic| {
            let origin = topic.name.strip_suffix(diverged::SUFFIX);
            is_match(&topic.name)
                && !topic.holds_broker_state()
                && !origin.is_some_and(|name| is_match(name) && topics.contains_key(name))
        })
    }

    pub(crate) fn has_or_selects(&self, name: &str) -> bool {
        self.topic(name).is_some() || self.selection.contains(name)
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&MirrorTopic> {
        let position = self
            .topics
            .binary_search_by(|topic| topic.name.as_str().cmp(name));
        self.topics.get(position.ok()?)
    }

    /// The source's topic that a mirror topic is a copy of.
    pub(crate) fn original(&self, topic: &MirrorTopic) -> Result<&TopicState> {
        let name = &topic.name;
        let Some(original) = self.source.topics.get(name) else {
            return Err(format!(
                "the source has no topic {name}, or does not show it to the mirror's user"
            ));
        };
        match topic.settings.get(mirror_topic::SOURCE_ID) {
            Some(id) if !original.id.is_zero() && *id != original.id.to_string() => Err(format!(
                "the source's {name} was deleted and created again; delete the copy to mirror the new one"
            )),
            _ => Ok(original),
        }
    }

    /// Whether either side compacts each of these topics.
    pub(crate) fn compactions(&mut self, names: &[&str]) -> Result<BTreeMap<String, Compaction>> {
        let mut compactions = BTreeMap::new();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let read = |admin: &mut AdminClient| {
                admin.config_values(To::Any, resource::TOPIC, names, &[POLICY])
            };
            for (name, outcome) in self.source.call(read)? {
                let here = self.topic(&name).and_then(|it| it.settings.get(POLICY));
                let compacts =
                    |policy: Option<&String>| policy.is_some_and(|it| it.contains("compact"));
                let compaction = match outcome.ok().map(BTreeMap::from_iter) {
                    _ if compacts(here) => Compaction::Yes,
                    Some(settings) if compacts(settings.get(POLICY)) => Compaction::Yes,
                    Some(_) => Compaction::No,
                    None => Compaction::Unknown,
                };
                compactions.insert(name, compaction);
            }
        }
        Ok(compactions)
    }

    /// The same for one.
    pub(crate) fn compaction(&mut self, name: &str) -> Result<Compaction> {
        Ok(self
            .compactions(&[name])?
            .remove(name)
            .unwrap_or(Compaction::Unknown))
    }

    /// A partition of a selected topic that has yet to be created here.
    pub(crate) fn uncreated(&self) -> Option<Part> {
        self.selected().find_map(|original| {
            let count = match self.topic(&original.name) {
                Some(topic) => topic.epochs.len(),
                None if self.local.topics.contains_key(&original.name) => return None,
                None => 0,
            };
            Some(original.part(original.indexes().nth(count)?))
        })
    }

    /// The partitions that both clusters have of the same topics, sorted.
    pub(crate) fn parts(&self) -> Vec<Part> {
        let topics = self
            .topics
            .iter()
            .filter_map(|topic| Some((topic, self.original(topic).ok()?)));
        let parts = topics.flat_map(|(topic, original)| {
            original
                .indexes()
                .take(topic.epochs.len())
                .map(|it| original.part(it))
        });
        parts.collect()
    }
}

pub(crate) fn current_view(host: &dyn MirrorHost) -> Result<MirrorView> {
    host.view()
        .ok_or_else(|| "the broker has no current metadata".to_owned())
}

fn take_mirror(view: &mut MirrorView, name: &str) -> Result<(MirrorDefinition, Vec<MirrorTopic>)> {
    let position = view
        .mirrors
        .iter()
        .position(|(definition, _)| definition.name == name);
    Ok(view
        .mirrors
        .swap_remove(position.ok_or_else(|| format!("there is no mirror named '{name}'"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let pattern = whole_names("orders|pay.*").unwrap();
        assert!(pattern.is_match("orders") && pattern.is_match("payments"));
        assert!(!pattern.is_match("orders-2") && !pattern.is_match("repay"));
        assert!(!whole_names("").unwrap().is_match("orders"));
        assert!(whole_names("*").is_err() && whole_names("a)|(b").is_err());
    }
}
