//! Whether a mirror may be promoted, and the changes of settings that complete or abandon a cutover.

use super::ledger::{self, Changes};
use super::offsets::{Conflict, Offsets, Plan};
use super::{Bound, Clusters, Side, Snapshot};
use crate::label;
use millstream_client::internal::{MirrorDefinition, MirrorState, Part, mirror_key, mirror_topic};
use millstream_model::mutation::bug::Bug;
use std::collections::BTreeMap;
use std::ops::Range;

/// For so long the source must have received no record.
const QUIET_MS: i64 = 3000;
/// The losses of each kind that are named.
const LOSSES_MAX: usize = 10;

/// Why a promotion cannot continue.
#[derive(Debug)]
pub enum Obstacle {
    /// It may pass.
    Waiting(String),
    Final(String),
}

impl From<String> for Obstacle {
    fn from(why: String) -> Obstacle {
        Obstacle::Waiting(why)
    }
}

/// The result of a promotion's checks.
pub struct Approval {
    /// The number of groups with the source's offsets.
    pub groups: usize,
    pub notes: Vec<String>,
    /// What only a forced promotion accepts.
    pub losses: Vec<String>,
}

/// The checks of one promotion: [`Checks::quiet`] and [`Checks::before_sealing`] until both pass, and then
/// [`Checks::before_opening`]. Only the last one changes anything, and only if it finds no obstacle.
#[derive(Default)]
pub struct Checks {
    is_forced: bool,
    /// The source's high watermarks, and when they last changed.
    ends: BTreeMap<Part, i64>,
    changed_ms: Option<i64>,
}

impl Checks {
    pub fn new(is_forced: bool) -> Checks {
        Checks {
            is_forced,
            ..Checks::default()
        }
    }

    /// The source's producers have stopped, and the copy has caught up.
    pub fn quiet(&mut self, clusters: &mut dyn Clusters) -> Result<(), Obstacle> {
        self.compare_ends(clusters)?;
        match self
            .changed_ms
            .is_some_and(|ms| clusters.now_ms() - ms >= QUIET_MS)
        {
            true => Ok(()),
            false => Err(format!(
                "the source must get no record for {} seconds",
                QUIET_MS / 1000
            )
            .into()),
        }
    }

    pub fn before_sealing(
        &mut self,
        clusters: &mut dyn Clusters,
        offsets: &mut Offsets,
    ) -> Result<(), Obstacle> {
        self.check(clusters, offsets).map(drop)
    }

    /// Checks the sealed topics, and commits the groups' last offsets.
    pub fn before_opening(
        &mut self,
        clusters: &mut dyn Clusters,
        offsets: &mut Offsets,
    ) -> Result<Approval, Obstacle> {
        let (plan, approval) = self.check(clusters, offsets)?;
        offsets.apply(clusters, plan)?;
        Ok(approval)
    }

    fn check(
        &mut self,
        clusters: &mut dyn Clusters,
        offsets: &mut Offsets,
    ) -> Result<(Plan, Approval), Obstacle> {
        if let Some(part) = clusters.missing_partition() {
            return Err(format!("{} is not mirrored yet", label(&part)).into());
        }
        // The offsets come before the ends: an application commits them after it has written.
        let mut snapshot = clusters.source_groups(true);
        snapshot.errors.pop().map_or(Ok(()), Err)?;
        let own_ends = self.compare_ends(clusters)?;
        if let Some(id) = busy_group(&snapshot, &own_ends) {
            return Err(format!(
                "the group {id:?} still consumes at the source; stop it, or let it catch up"
            )
            .into());
        }
        let mut plan = offsets.plan(clusters, &snapshot, Some(&snapshot))?;
        plan.error.take().map_or(Ok(()), Err)?;
        let (lost, expired) = expired_records(clusters, &snapshot, &own_ends)?;
        let losses = [abridge(lost), abridge(plan.conflicts.losses())].concat();
        if !(losses.is_empty() || self.is_forced) {
            return Err(Obstacle::Final(format!(
                "{}; --force accepts the loss",
                losses.join("; ")
            )));
        }
        let shorter = own_ends
            .iter()
            .filter(|(part, end)| self.ends.get(*part) > Some(end));
        let shorter = shorter.map(|(part, end)| {
            format!(
                "{} continues at offset {end}, because the source has removed its last records",
                label(part)
            )
        });
        let approval = Approval {
            groups: snapshot.groups.len() - plan.conflicts.0.len(),
            notes: [
                abridge(expired),
                abridge(shorter.collect()),
                abridge(plan.conflicts.describe(&[Conflict::InUse])),
            ]
            .concat(),
            losses,
        };
        Ok((plan, approval))
    }

    /// Returns the copy's ends, if the source has no record after them.
    fn compare_ends(&mut self, clusters: &mut dyn Clusters) -> crate::Result<BTreeMap<Part, i64>> {
        let parts = clusters.partitions();
        let own_ends = clusters.list_offsets(Side::Local, Bound::HighWatermark, &parts);
        let stable = clusters.list_offsets(Side::Source, Bound::LastStable, &parts);
        let ends = clusters.list_offsets(Side::Source, Bound::HighWatermark, &parts);
        let before = std::mem::replace(&mut self.ends, ends);
        if before != self.ends || self.changed_ms.is_none() {
            self.changed_ms = Some(clusters.now_ms());
        }
        for part in &parts {
            let name = label(part);
            let (Some(&end), Some(&own_end)) = (self.ends.get(part), own_ends.get(part)) else {
                return Err(unresponsive(part));
            };
            if before.get(part).is_some_and(|it| *it != end) {
                return Err(format!(
                    "{name} still gets records at the source; stop its producers"
                ));
            }
            if stable.get(part) != Some(&end) {
                return Err(format!("{name} has an open transaction at the source"));
            }
            if own_end > end || own_end < end && !is_gap(clusters, part, own_end, end)? {
                return Err(format!(
                    "{name} ends at offset {own_end} here, and at {end} at the source"
                ));
            }
        }
        Ok(own_ends)
    }
}

/// Whether the source has compacted away everything after the copy's end, or has deleted it with an operator's consent.
fn is_gap(clusters: &mut dyn Clusters, part: &Part, own_end: i64, end: i64) -> crate::Result<bool> {
    if clusters.is_skip_accepted(part, own_end) {
        let starts = clusters.list_offsets(Side::Source, Bound::Start, std::slice::from_ref(part));
        return Ok(starts.get(part) == Some(&end));
    }
    clusters.is_compacted_away(part, own_end..end)
}

/// A group whose members may yet commit, because it has not reached these ends.
fn busy_group<'a>(snapshot: &'a Snapshot, ends: &BTreeMap<Part, i64>) -> Option<&'a str> {
    let busy = snapshot.groups.iter().find(|(_, group)| {
        // A consumer does not read past the marker that ends a log, and so may never commit that.
        let mut positions = group.positions.iter();
        group.has_members
            && positions.any(|(part, it)| {
                it.offset.map(|it| it.0.saturating_add(1)) < ends.get(part).copied()
            })
    });
    busy.map(|(id, _)| id.as_str())
}

/// The records that the source still serves, and that this cluster has deleted: the losses, and notes on the rest.
fn expired_records(
    clusters: &mut dyn Clusters,
    snapshot: &Snapshot,
    own_ends: &BTreeMap<Part, i64>,
) -> crate::Result<(Vec<String>, Vec<String>)> {
    let parts = Vec::from_iter(own_ends.keys().cloned());
    let own_starts = clusters.list_offsets(Side::Local, Bound::Start, &parts);
    let starts = clusters.list_offsets(Side::Source, Bound::Start, &parts);
    let (mut losses, mut notes) = (Vec::new(), Vec::new());
    for (part, own_end) in own_ends {
        let (Some(own_start), Some(start)) = (own_starts.get(part), starts.get(part)) else {
            return Err(unresponsive(part));
        };
        if own_start > start && !Bug::LogStartsIgnored.is_planted() {
            match judge_expired(snapshot, part, *start..*own_start, own_start < own_end) {
                Ok(note) => notes.push(note),
                Err(loss) => losses.push(loss),
            }
        }
    }
    Ok((losses, notes))
}

/// Describes offsets that only the source still has. Both sides roll segments and apply retention in their own time, so
/// these are a loss only if a group has yet to read them, or if the copy has no other records.
pub(crate) fn judge_expired(
    snapshot: &Snapshot,
    part: &Part,
    offsets: Range<i64>,
    has_other_records: bool,
) -> Result<String, String> {
    let reader = snapshot.groups.iter().find(|(_, group)| {
        let committed = group.positions.get(part).and_then(|it| it.offset);
        committed.is_some_and(|offset| offset.0 < offsets.end)
    });
    let (name, first, last) = (label(part), offsets.start, offsets.end - 1);
    let text = format!(
        "this cluster has deleted offsets {first} to {last} of {name}, which the source still has"
    );
    match reader {
        Some((id, _)) => Err(format!("{text} and the group {id:?} has not finished")),
        None if has_other_records => Ok(text),
        None => Err(text),
    }
}

fn unresponsive(part: &Part) -> String {
    format!("a leader of {} does not respond", label(part))
}

/// Replaces the end of a long list by its length.
pub(crate) fn abridge(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > LOSSES_MAX {
        let rest = lines.split_off(LOSSES_MAX).len();
        lines.push(format!("and {rest} more like that"));
    }
    lines
}

/// One request to the controller. A command may be interrupted after any of them, and each can be repeated.
#[derive(Debug)]
pub enum Step {
    Mirror(Changes),
    /// Deletes these settings of a topic.
    Unset(String, &'static [&'static str]),
}

pub fn state_setting(name: &str, state: MirrorState) -> (String, Option<String>) {
    (
        mirror_key::of(name, mirror_key::STATE),
        Some(state.name().to_owned()),
    )
}

/// Has a paused or closing mirror copy again.
pub fn reopen(definition: &MirrorDefinition, topics: Vec<String>) -> Vec<Step> {
    let name = &definition.name;
    let (mut steps, mut changes) = (Vec::new(), vec![state_setting(name, MirrorState::Copying)]);
    if definition.state == MirrorState::Closing {
        steps.extend(
            topics
                .into_iter()
                .map(|it| Step::Unset(it, &[mirror_topic::SEALED])),
        );
        changes.extend(definition.failback.then(|| ledger::reopened(name)));
        if Bug::ReopenDropsFailback.is_planted() {
            changes.push((mirror_key::of(name, mirror_key::FAILBACK), None));
        }
    }
    steps.push(Step::Mirror(changes));
    steps
}

/// Makes these sealed topics ordinary ones, and removes the mirror with its ledger.
pub fn open(
    definition: &MirrorDefinition,
    topics: Vec<String>,
    ledger_keys: &[String],
) -> Vec<Step> {
    let keys = definition.settings().into_iter().map(|(key, _)| key);
    let removal = keys
        .chain(ledger_keys.iter().cloned())
        .map(|key| (key, None));
    let steps = topics
        .into_iter()
        .map(|it| Step::Unset(it, &mirror_topic::ALL));
    steps.chain([Step::Mirror(removal.collect())]).collect()
}
