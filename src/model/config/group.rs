//! A group's own settings: what it may be given, and what holds of it.
//!
//! The broker's settings bound them. Groups keep theirs when the bounds change: what then lies outside
//! counts as the nearest bound, as in Kafka.

use super::broker::BrokerConfig;
use super::group_property;
use super::leftovers::take;
use super::property::{Property, Scope, list_elements};
use crate::sorted::{SortedMap, SortedSet};

/// A group's setting, and the broker's that are its least and its greatest value.
pub(super) type Bounds = (&'static str, Option<&'static str>, Option<&'static str>);

/// In Kafka's order, so that the same fault is reported first.
#[rustfmt::skip] // one setting a line reads as a table
pub(super) const BOUNDS: [Bounds; 15] = [
    ("consumer.heartbeat.interval.ms", Some("group.consumer.min.heartbeat.interval.ms"), Some("group.consumer.max.heartbeat.interval.ms")),
    ("consumer.session.timeout.ms", Some("group.consumer.min.session.timeout.ms"), Some("group.consumer.max.session.timeout.ms")),
    ("consumer.assignment.interval.ms", Some("group.consumer.min.assignment.interval.ms"), Some("group.consumer.max.assignment.interval.ms")),
    ("share.heartbeat.interval.ms", Some("group.share.min.heartbeat.interval.ms"), Some("group.share.max.heartbeat.interval.ms")),
    ("share.session.timeout.ms", Some("group.share.min.session.timeout.ms"), Some("group.share.max.session.timeout.ms")),
    ("share.record.lock.duration.ms", Some("group.share.min.record.lock.duration.ms"), Some("group.share.max.record.lock.duration.ms")),
    ("share.delivery.count.limit", Some("group.share.min.delivery.count.limit"), Some("group.share.max.delivery.count.limit")),
    ("share.partition.max.record.locks", Some("group.share.min.partition.max.record.locks"), Some("group.share.max.partition.max.record.locks")),
    ("share.assignment.interval.ms", Some("group.share.min.assignment.interval.ms"), Some("group.share.max.assignment.interval.ms")),
    ("streams.heartbeat.interval.ms", Some("group.streams.min.heartbeat.interval.ms"), Some("group.streams.max.heartbeat.interval.ms")),
    ("streams.session.timeout.ms", Some("group.streams.min.session.timeout.ms"), Some("group.streams.max.session.timeout.ms")),
    ("streams.num.standby.replicas", None, Some("group.streams.max.standby.replicas")),
    ("streams.assignment.interval.ms", Some("group.streams.min.assignment.interval.ms"), Some("group.streams.max.assignment.interval.ms")),
    ("streams.task.offset.interval.ms", Some("group.streams.min.task.offset.interval.ms"), None),
    ("streams.num.warmup.replicas", None, Some("group.streams.max.warmup.replicas")),
];

/// Whether a group may have these settings; the error is INVALID_CONFIG.
pub fn validate_group(
    broker: &BrokerConfig,
    settings: &SortedMap<String, String>,
) -> Result<(), String> {
    for name in settings.keys() {
        if group_property(name).is_none() {
            return Err(format!("Unknown group config name: {name}"));
        }
    }
    let tags = settings.get(TAGS).map_or("", String::as_str);
    let tags = list_elements(tags);
    if tags.iter().collect::<SortedSet<_>>().len() < tags.len() {
        return Err(format!("{TAGS} must not contain duplicate tag keys."));
    }
    if tags.contains(&"") {
        return Err(format!("Configuration '{TAGS}' values must not be empty."));
    }
    for (name, value) in settings {
        take(group_property(name).expect("just looked up"), value)?;
    }
    for (name, low, high) in BOUNDS {
        let Some(value) = number(settings, name) else {
            continue;
        };
        let bound = |name: Option<&str>| name.map(|name| broker.number::<i64>(name));
        match (bound(low), bound(high)) {
            (Some(low), Some(high)) if !(low..=high).contains(&value) => {
                return Err(format!(
                    "{name} must be in the range {low} to {high} inclusive."
                ));
            }
            (None, Some(high)) if value > high => {
                return Err(format!("{name} must be less than or equal to {high}"));
            }
            (Some(low), None) if value < low => {
                return Err(format!("{name} must be greater than or equal to {low}"));
            }
            _ => {}
        }
    }
    check_assignor(broker, settings)?;
    check_sessions(broker, settings)?;
    match settings.get("errors.deadletterqueue.topic.name") {
        Some(topic) if topic.starts_with("__") => {
            Err("errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'".into())
        }
        _ => Ok(()),
    }
}

/// What holds of a group's own value: in normal form and within the broker's bounds. Nothing if it is
/// not set, or if this release cannot take it.
pub(super) fn in_force(
    property: &Property,
    broker: &BrokerConfig,
    settings: &SortedMap<String, String>,
) -> Option<String> {
    let value = take(property, settings.get(property.name)?).ok()?;
    let Some((_, low, high)) = BOUNDS.iter().find(|(name, ..)| *name == property.name) else {
        return Some(value);
    };
    let mut number: i64 = value.parse().expect("normalised");
    if let Some(low) = low {
        number = number.max(broker.number(low));
    }
    if let Some(high) = high {
        number = number.min(broker.number(high));
    }
    Some(number.to_string())
}

#[doc(hidden)]
impl BrokerConfig {
    /// A group setting's effective value: the group's own within the broker's bounds, else the broker's, else the
    /// default.
    pub fn group_setting<T: std::str::FromStr>(
        &self,
        own: Option<&SortedMap<String, String>>,
        name: &str,
    ) -> T {
        let property = group_property(name).expect("a group setting");
        let own = own.and_then(|own| in_force(property, self, own));
        let of_broker = match property.scope {
            Scope::Group(broker_name) => self.value(broker_name),
            _ => None,
        };
        let text = own.as_deref().or(of_broker).or(property.default);
        match text.unwrap_or_default().parse() {
            Ok(value) => value,
            Err(_) => panic!("the type of {name} in the table is not its field's"),
        }
    }
}

const TAGS: &str = "streams.rack.aware.assignment.tags";

fn number(settings: &SortedMap<String, String>, name: &str) -> Option<i64> {
    settings.get(name)?.trim().parse().ok()
}

fn check_assignor(
    broker: &BrokerConfig,
    settings: &SortedMap<String, String>,
) -> Result<(), String> {
    let Some(name) = settings.get("streams.assignor.name") else {
        return Ok(());
    };
    let known = list_elements(broker.value("group.streams.assignors").unwrap_or(""));
    match known.contains(&name.as_str()) {
        true => Ok(()),
        false => Err(format!(
            "streams.assignor.name '{name}' is not a registered task assignor. Registered assignors \
             are: [{}].",
            known.join(", ")
        )),
    }
}

/// A session outlasts its heartbeat, where the group sets either.
fn check_sessions(
    broker: &BrokerConfig,
    settings: &SortedMap<String, String>,
) -> Result<(), String> {
    for kind in ["consumer", "share", "streams"] {
        let session = format!("{kind}.session.timeout.ms");
        let heartbeat = format!("{kind}.heartbeat.interval.ms");
        let own = [number(settings, &session), number(settings, &heartbeat)];
        let others = [&session, &heartbeat].map(|name| broker.number(&format!("group.{name}")));
        let is_set = own.iter().any(Option::is_some);
        if is_set && own[0].unwrap_or(others[0]) <= own[1].unwrap_or(others[1]) {
            return Err(format!("{session} must be greater than {heartbeat}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> SortedMap<String, String> {
        let owned = pairs.iter().map(|(n, v)| (n.to_string(), v.to_string()));
        owned.collect()
    }

    /// The right side is what Apache Kafka 4.4.0 answers.
    #[test]
    fn a_bad_group_setting_is_refused_in_kafkas_words() {
        let broker = BrokerConfig::of(&[]).unwrap();
        for (name, value, words) in [
            ("foo", "1", "Unknown group config name: foo"),
            (
                "consumer.session.timeout.ms",
                "1",
                "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.",
            ),
            (
                "streams.num.standby.replicas",
                "3",
                "streams.num.standby.replicas must be less than or equal to 2",
            ),
            (
                "streams.task.offset.interval.ms",
                "1",
                "streams.task.offset.interval.ms must be greater than or equal to 15000",
            ),
            (
                "streams.assignor.name",
                "foo",
                "streams.assignor.name 'foo' is not a registered task assignor. Registered assignors are: [sticky].",
            ),
            (
                "streams.rack.aware.assignment.tags",
                "a,a",
                "streams.rack.aware.assignment.tags must not contain duplicate tag keys.",
            ),
            (
                "streams.rack.aware.assignment.tags",
                "zone,,cluster",
                "Configuration 'streams.rack.aware.assignment.tags' values must not be empty.",
            ),
            (
                "share.delivery.count.limit",
                "1",
                "Invalid value 1 for configuration share.delivery.count.limit: Value must be at least 2",
            ),
            (
                "errors.deadletterqueue.topic.name",
                "__x",
                "errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'",
            ),
        ] {
            let refused = validate_group(&broker, &settings(&[(name, value)]));
            assert_eq!(refused.unwrap_err(), words);
        }
        let good = settings(&[("consumer.session.timeout.ms", "50000")]);
        assert_eq!(validate_group(&broker, &good), Ok(()));
    }

    #[test]
    fn an_empty_rack_tag_of_the_broker_is_ignored() {
        let tags = [("group.streams.rack.aware.assignment.tags", "zone,,cluster")];
        let broker = BrokerConfig::of(&tags).unwrap();
        assert_eq!(broker.streams_rack_aware_tags(None), ["zone", "cluster"]);
    }

    #[test]
    fn what_lies_outside_the_brokers_bounds_counts_as_the_nearest() {
        let narrow = [("group.consumer.max.session.timeout.ms", "50000")];
        let broker = BrokerConfig::of(&narrow).unwrap();
        let session = group_property("consumer.session.timeout.ms").unwrap();
        let held = |value: &str| in_force(session, &broker, &settings(&[(session.name, value)]));
        assert_eq!(held("60000").as_deref(), Some("50000"));
        assert_eq!(held(" 46000 ").as_deref(), Some("46000"));
        assert_eq!(held("1").as_deref(), Some("45000"));
        assert_eq!(held("never"), None);
    }
}
