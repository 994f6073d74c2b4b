//! Mirrors that have stopped, or have fallen behind.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::{count, duration};
use millstream_client::internal::{CopyState, MirrorState, MirroredPartition};
use millstream_mirror::MirrorStatus;

const LAG_MS_MAX: u64 = 60_000;

pub(super) fn mirrors(seen: &Observation) -> Vec<Finding> {
    seen.mirrors
        .iter()
        .flat_map(|status| [stopped(status), lagging(status)])
        .flatten()
        .collect()
}

/// The mirror that copies a topic. The coordinators of its transactions are at the source.
pub(super) fn mirror_of<'a>(seen: &'a Observation, topic: &str) -> Option<&'a str> {
    let mut mirrors = seen.mirrors.iter();
    let status = mirrors.find(|status| status.topics.iter().any(|it| it.name == topic))?;
    Some(&status.definition.name)
}

fn with_reason(partition: &MirroredPartition) -> Option<String> {
    Some(format!(
        "{}-{}: {}",
        partition.topic,
        partition.partition,
        partition.reason.as_ref()?
    ))
}

fn stopped(status: &MirrorStatus) -> Option<Finding> {
    let name = &status.definition.name;
    let evidence = Vec::from_iter(
        status
            .partitions_in(CopyState::Stopped)
            .filter_map(with_reason),
    );
    let problem = format!(
        "Mirror {name} has stopped copying {}.",
        count(evidence.len(), "partition")
    );
    let fix = format!(
        "Find out what has happened at the source. `millstream mirror accept {name} --topic TOPIC` follows it again, and \
         `millstream mirror failover {name}` keeps the copy as it is."
    );
    (!evidence.is_empty()).then(|| {
        Finding::new(Kind::StoppedMirror, name, problem)
            .evidence(evidence)
            .fix(fix, &[])
    })
}

fn lagging(status: &MirrorStatus) -> Option<Finding> {
    let name = &status.definition.name;
    let running = || {
        status
            .partitions
            .iter()
            .filter(|it| it.state != CopyState::Stopped)
    };
    let lag_ms = running()
        .filter_map(|it| it.lag_ms)
        .chain(status.offsets_age_ms)
        .max()
        .unwrap_or(0);
    let problem = match lag_ms > LAG_MS_MAX {
        true => format!(
            "Mirror {name} is {} behind its source.",
            duration(lag_ms as f64 / 1e3)
        ),
        false if status.problems.is_empty() => return None,
        false => format!("Mirror {name} does not follow its source in full."),
    };
    let fix = match status.definition.state {
        MirrorState::Copying if status.definition.bytes_per_second.is_some() => {
            format!(
                "Remove the causes above, or raise the limit with `millstream mirror alter {name} --throttle`."
            )
        }
        MirrorState::Copying => {
            format!("Remove the causes above. `millstream mirror status {name}` shows every topic.")
        }
        MirrorState::Paused => format!("It is paused. `millstream mirror resume {name}` goes on."),
        MirrorState::Closing => {
            "A promotion or a failover was interrupted. Run it again.".to_owned()
        }
    };
    let lag = (status.lag_records > 0)
        .then(|| format!("{} not copied yet", count(status.lag_records, "record")));
    let evidence = status
        .problems
        .iter()
        .cloned()
        .chain(lag)
        .chain(running().filter_map(with_reason))
        .chain(status.notes.clone());
    Some(
        Finding::new(Kind::LaggingMirror, name, problem)
            .evidence(evidence)
            .fix(fix, &[]),
    )
}
