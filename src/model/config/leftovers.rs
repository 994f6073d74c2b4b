//! Settings in the metadata log that this release cannot take: names that Kafka has removed, values
//! that an older release allowed. An upgraded cluster keeps them for years. Each is ignored alone: all
//! others of its topic, broker or group are in force, and what is described is what is in force.

use super::broker::parse_per_ip_overrides;
use super::dynamic::{BY_LISTENER_ONLY, THROTTLES};
use super::load::removed;
use super::property::{Property, Update};
use super::{broker_property, client_metrics_property, group_property, topic_property};
use crate::sorted::{SortedMap, SortedSet};

/// Kafka's numbers of the resources that have settings.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// A resource with settings of its own: Kafka's number of its kind, its name, what is set.
pub type Configured<'a> = (i8, &'a str, &'a SortedMap<String, String>);

/// What the metadata log holds and this release ignores, one line for each name of a setting.
pub fn leftovers<'a>(resources: impl IntoIterator<Item = Configured<'a>>) -> Vec<String> {
    let mut ignored: SortedMap<(i8, &str), (String, SortedSet<&str>)> = SortedMap::new();
    for (kind, resource, settings) in resources {
        for (name, value) in settings {
            let Some(why) = unfit(kind, name, value) else {
                continue;
            };
            let (_, of) = ignored
                .entry((kind, name))
                .or_insert((why, SortedSet::new()));
            of.insert(resource);
        }
    }
    let lines = ignored.iter();
    lines
        .map(|((kind, name), (why, of))| {
            let (kind, first) = (called(*kind), of.first().expect("it has one"));
            let first = if first.is_empty() { "default" } else { first };
            let others = match of.len() - 1 {
                0 => String::new(),
                others => format!(" and {others} more"),
            };
            format!(
                "{name} of {kind} {first}{others} is ignored, other settings hold: {why} (`millstream \
                 configs alter {kind} {first} --delete {name}` removes it)"
            )
        })
        .collect()
}

/// A dynamic value in normal form.
///
/// # Errors
/// Why this release cannot take it, in Kafka's words.
pub(super) fn take(property: &Property, value: &str) -> Result<String, String> {
    let value = property
        .normalise(value)
        .map_err(|refusal| refusal.to_kafka(property, value))?;
    if property.name == "max.connections.per.ip.overrides" {
        parse_per_ip_overrides(&value).map_err(|why| format!("{}: {why}", property.name))?;
    }
    Ok(value)
}

/// Why this release ignores a setting; nothing if it is in force.
fn unfit(kind: i8, name: &str, value: &str) -> Option<String> {
    let property = match kind {
        TOPIC => topic_property(name),
        GROUP => group_property(name),
        CLIENT_METRICS => client_metrics_property(name),
        BROKER => match broker_property(name) {
            Some(it) if it.update == Update::ReadOnly => {
                return Some("only server.properties can set it".into());
            }
            // Plug-ins have names of their own, and throttles are in no file.
            None if removed(name).is_none() || THROTTLES.contains(&name) => return None,
            // Files and secrets, which are not to be shown.
            _ if BY_LISTENER_ONLY.contains(&name) => return None,
            property => property,
        },
        _ => return None,
    };
    match property {
        Some(property) => take(property, value).err(),
        None => {
            let broker_name = format!("log.{name}");
            let reason = removed(name).or_else(|| removed(&broker_name));
            Some(reason.unwrap_or("this release does not know it").into())
        }
    }
}

/// As the command line calls the kinds.
fn called(kind: i8) -> &'static str {
    match kind {
        TOPIC => "topic",
        BROKER => "broker",
        GROUP => "group",
        _ => "client-metrics",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> SortedMap<String, String> {
        let owned = pairs.iter().map(|(n, v)| (n.to_string(), v.to_string()));
        owned.collect()
    }

    #[test]
    fn each_ignored_name_is_told_once_with_its_reason() {
        let old = settings(&[
            ("cleanup.policy", "compact"),
            ("message.format.version", "2.8"),
        ]);
        let small = settings(&[("segment.bytes", "102400")]);
        let broker = settings(&[
            ("log.message.format.version", "2.8"),
            ("num.partitions", "3"),
            ("plug.in", "x"),
            ("leader.replication.throttled.rate", "5"),
        ]);
        let group = settings(&[("consumer.session.timeout.ms", "never"), ("old", "1")]);
        let lines = leftovers([
            (TOPIC, "a", &old),
            (TOPIC, "b", &old),
            (TOPIC, "c", &old),
            (TOPIC, "d", &small),
            (BROKER, "", &broker),
            (GROUP, "g", &group),
        ]);
        let begins = [
            "message.format.version of topic a and 2 more is ignored, other settings hold: removed in Kafka 4",
            "segment.bytes of topic d is ignored, other settings hold: Invalid value 102400",
            "log.message.format.version of broker default is ignored",
            "num.partitions of broker default is ignored, other settings hold: only server.properties",
            "consumer.session.timeout.ms of group g is ignored",
            "old of group g is ignored, other settings hold: this release does not know it",
        ];
        assert_eq!(lines.len(), begins.len(), "{lines:#?}");
        for (line, begin) in lines.iter().zip(begins) {
            assert!(line.starts_with(begin), "{line}");
        }
        assert!(lines[0].contains("configs alter topic a --delete message.format.version"));
    }
}
