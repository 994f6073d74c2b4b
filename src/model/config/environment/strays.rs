//! `KAFKA_CFG_*` variables in an environment for apache/kafka or Confluent, whose images give them no effect.
//!
//! One may be a leftover that has never applied, or a setting that the node relies on. Each gets the reading that keeps
//! more data, and a warning.

use super::translation::Translation;
use super::variables::Variable;
use crate::config::load::{Note, Settings};

/// In their order of precedence, with their units in ms.
const RETENTION_TIMES: [(&str, i64); 3] = [
    ("log.retention.ms", 1),
    ("log.retention.minutes", 60_000),
    ("log.retention.hours", 3_600_000),
];

/// Applies the variables on top of all others, except those that would delete data sooner.
pub(super) fn apply(translation: &mut Translation<'_>, strays: Vec<(String, Variable)>) {
    let (mut applied, mut ignored) = (Vec::new(), Vec::new());
    for (property, variable) in strays {
        let (before, name) = (translation.settings.clone(), variable.name.clone());
        translation.set_variable(property.clone(), variable);
        match kept(&before, &property).zip(kept(&translation.settings, &property)) {
            Some((without, with)) if with < without => {
                translation.settings = before;
                ignored.push(name);
            }
            _ => applied.push(name),
        }
    }
    translation.warn_of(
        ignored.into_iter(),
        "data could be lost, and the other variables are written for images that ignore KAFKA_CFG_*. \
         Remove CFG_ from a name to apply it",
    );
    if !applied.is_empty() {
        translation.notes.push(Note::Warn(format!(
            "applying {}, although the other variables are written for images that ignore KAFKA_CFG_*: \
             remove each, or remove CFG_ from its name",
            applied.join(", ")
        )));
    }
}

/// How much data the settings keep, by the measure that the property bears on. `None` if it bears on none, or if a value
/// is malformed.
fn kept(settings: &Settings, property: &str) -> Option<i64> {
    let limit = |name: &str, unit: i64| {
        let number: i64 = settings.get(name)?.trim().parse().ok()?;
        Some(match number {
            ..0 => i64::MAX,
            _ => number.saturating_mul(unit),
        })
    };
    match property {
        "log.retention.ms" | "log.retention.minutes" | "log.retention.hours" => {
            let mut times = RETENTION_TIMES.into_iter();
            let (name, unit) = times.find(|(name, _)| settings.get(name).is_some())?;
            limit(name, unit)
        }
        "log.retention.bytes" | "log.cleaner.delete.retention.ms" | "offsets.retention.minutes" => {
            limit(property, 1)
        }
        "unclean.leader.election.enable" => {
            let is_unclean = settings.get(property)?.trim().eq_ignore_ascii_case("true");
            Some(i64::from(!is_unclean))
        }
        _ => None,
    }
}
