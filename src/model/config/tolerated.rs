//! Settings that Apache Kafka refuses, but that a release accepted while their feature was missing.
//!
//! They must not keep an upgraded node from starting. Each is replaced by the nearest valid value or its default, with a
//! warning.

use super::broker_property;
use super::group::BOUNDS;
use super::load::{Note, Place, Settings};
use super::property::Refusal;

/// Properties whose bounds are narrower than in an earlier release.
const NARROWED: [&str; 1] = ["share.coordinator.state.topic.compression.codec"];

/// Removes the values that only an earlier release's bounds allow. The settings need not be normalised.
pub(super) fn drop_narrowed(settings: &mut Settings, notes: &mut Vec<Note>) {
    for name in NARROWED {
        let property = broker_property(name).expect("in the table");
        if let Some(value) = settings.explicit(name)
            && let Err(refusal @ (Refusal::Below(_) | Refusal::Above(_))) =
                property.normalise(value)
        {
            let why = refusal.to_user(property, value);
            reset(settings, &[name], &why, notes);
        }
    }
}

/// Makes the normalised settings of share and streams groups consistent.
pub(super) fn fit_groups(settings: &mut Settings, notes: &mut Vec<Note>) {
    for (name, low, high) in BOUNDS {
        if !name.starts_with("consumer.") {
            fit(settings, &format!("group.{name}"), low, high, notes);
        }
    }
    let sessions = "group.share.max.share.sessions";
    fit(
        settings,
        sessions,
        Some("group.share.max.size"),
        None,
        notes,
    );
    for kind in ["share", "streams"] {
        let names = ["", "min.", "max."].map(|bound| {
            ["session.timeout.ms", "heartbeat.interval.ms"]
                .map(|time| format!("group.{kind}.{bound}{time}"))
        });
        let [session, heartbeat] = &names[0];
        if settings.number::<i64>(session) <= settings.number::<i64>(heartbeat) {
            let why = format!("{session} must be greater than {heartbeat}");
            let all: Vec<&str> = names.iter().flatten().map(String::as_str).collect();
            reset(settings, &all, &why, notes);
        }
    }
}

/// Moves a value to the nearest of the bounds that two other properties give it.
fn fit(
    settings: &mut Settings,
    name: &str,
    low: Option<&str>,
    high: Option<&str>,
    notes: &mut Vec<Note>,
) {
    if let (Some(low), Some(high)) = (low, high)
        && settings.number::<i64>(low) > settings.number::<i64>(high)
    {
        let why = format!("{high} must be at least {low}");
        reset(settings, &[low, high], &why, notes);
    }
    let value: i64 = settings.number(name);
    let below = low.filter(|low| value < settings.number::<i64>(low));
    let above = high.filter(|high| value > settings.number::<i64>(high));
    let Some(bound) = below.or(above) else {
        return;
    };
    let nearest: i64 = settings.number(bound);
    let relation = if value < nearest { "least" } else { "most" };
    let why = format!("{value} must be at {relation} {bound}={nearest}: using {nearest}");
    notes.push(Note::Warn(settings.refuse(name, why).to_string()));
    let place = settings.place(name).cloned().unwrap_or(Place::Default);
    settings.set(place, name.to_owned(), nearest.to_string());
}

fn reset(settings: &mut Settings, names: &[&str], why: &str, notes: &mut Vec<Note>) {
    for name in names {
        if settings.explicit(name).is_some() {
            let warning = settings.refuse(name, format!("{why}: using the default"));
            notes.push(Note::Warn(warning.to_string()));
            settings.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Machine, Note, Outside, load};

    #[test]
    fn settings_that_an_earlier_release_accepted_are_corrected_with_a_warning() {
        let machine = Machine {
            host_name: || "localhost".into(),
            cores: 1,
            outside: Outside::NOTHING,
        };
        let tiered = "remote.log.storage.system.enable=true\nrsm.config.storage.root=/a\n\
            rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";
        for (name, value, more, applied) in [
            ("group.share.record.lock.duration.ms", 120_000, "", "60000"),
            ("group.share.record.lock.duration.ms", 1000, "", "15000"),
            ("group.share.max.share.sessions", 100, "", "200"),
            ("group.streams.num.standby.replicas", 3, "", "2"),
            ("group.streams.min.session.timeout.ms", 70_000, "", "45000"),
            (
                "group.share.session.timeout.ms",
                5000,
                "group.share.min.session.timeout.ms=1",
                "45000",
            ),
            (
                "share.coordinator.state.topic.compression.codec",
                9,
                "",
                "0",
            ),
            ("log.local.retention.ms", -1, tiered, "-2"),
        ] {
            let text = format!("{name}={value}\n{more}");
            let loaded = load(Some(("file", text.as_bytes())), &[], &machine).unwrap();
            assert_eq!(loaded.config.value(name), Some(applied), "{text}");
            let names_it = |note: &Note| matches!(note, Note::Warn(it) if it.contains(name));
            assert!(loaded.notes.iter().any(names_it), "{:?}", loaded.notes);
        }
    }
}
