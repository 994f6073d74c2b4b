//! Which group offsets a mirror commits. Every round compares the offsets of both clusters.
//!
//! An offset advances only once the copy has every record and marker that the source had just after it was read. An
//! application that continues from it finds all that it had written by then, so a failover may repeat its work but loses
//! none. What cannot skip a record is committed at once: a rewind, and the log start in place of an offset that
//! `auto.offset.reset` would replace.
//!
//! A local offset ahead of the source's may be a local consumer's, because Kafka does not record the committer. It is
//! rewound in two cases: this coordinator has seen it at or behind the source's offset, or consumers have joined the
//! group at the source but never here. Otherwise it is kept and reported.

use super::{Bound, Clusters, LocalGroup, Members, Positions, Side, Snapshot};
use crate::{Result, label};
use millstream_client::internal::{CommittedOffset, Part};
use millstream_formats::internal::ColdCollect;
use millstream_formats::types::{LeaderEpoch, Offset};
use millstream_model::mutation::bug::Bug;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// After this time, a snapshot checks whether the source still has the records that it waits for.
const PATIENCE_MS: i64 = 10_000;

/// Why a group's offset in a partition is not the source's, from the least to the most serious.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Conflict {
    /// Members here consume the topic.
    InUse,
    /// The group has read further here. It skips records, unless it was its application that read them.
    Ahead,
    /// Members here may consume the topic, and have no valid offset.
    NoOffset,
}

/// The most serious conflict of each group.
#[derive(Clone, Default, Debug)]
pub struct Conflicts(pub BTreeMap<String, (Conflict, Part)>);

impl Conflicts {
    /// A line for each group with one of these conflicts.
    pub fn describe(&self, kinds: &[Conflict]) -> Vec<String> {
        let selected = self.0.iter().filter(|(_, (kind, _))| kinds.contains(kind));
        Vec::from_iter(selected.map(|(id, (kind, part))| {
            let name = label(part);
            match kind {
                Conflict::InUse => format!("the group {id:?} has members here, so its offset in {name} is not copied"),
                Conflict::Ahead => format!(
                    "the group {id:?} has read further in {name} here than at the source; delete it here to take the source's offsets, or there to keep these"
                ),
                Conflict::NoOffset => format!(
                    "the group {id:?} has members here but no offset in {name}, and may skip its records; stop them until the offset is copied"
                ),
            }
        }))
    }

    /// The same for the groups that may skip records.
    pub fn losses(&self) -> Vec<String> {
        self.describe(&[Conflict::Ahead, Conflict::NoOffset])
    }

    fn add(&mut self, id: &str, kind: Conflict, part: &Part) {
        if self.0.get(id).is_none_or(|(known, _)| *known < kind) {
            self.0.insert(id.to_owned(), (kind, part.clone()));
        }
    }
}

/// A snapshot that waits for the copy.
struct Pending {
    snapshot: Snapshot,
    /// From before its first offset was read until after its last.
    read_ms: Range<i64>,
    /// The source's high watermarks after that.
    ends: BTreeMap<Part, i64>,
}

#[derive(Default)]
pub(super) struct Plan {
    commits: Vec<(String, LocalGroup, Positions)>,
    pub(super) conflicts: Conflicts,
    /// An offset has to wait for the copy.
    is_behind: bool,
    /// Why a group or a partition is left out.
    pub(super) error: Option<String>,
}

#[derive(Default)]
pub struct Offsets {
    pending: Option<Pending>,
    /// The last offsets here that are the mirror's, or that the source had reached too, by group.
    copied: BTreeMap<String, BTreeMap<Part, Option<Offset>>>,
    /// The partitions whose last batches the source has compacted away before.
    compacted: BTreeSet<Part>,
    /// When the last snapshot that was copied in full was taken, and its number of groups.
    pub synced: Option<(i64, usize)>,
    /// The partition for which a snapshot has waited unusually long.
    pub awaited: Option<Part>,
    pub conflicts: Conflicts,
}

impl Offsets {
    /// One round. A group that fails does not hold up the others.
    pub fn reconcile(&mut self, clusters: &mut dyn Clusters) -> Result<()> {
        let taken_ms = clusters.now_ms();
        let has_all_partitions = clusters.missing_partition().is_none();
        let current = match &self.pending {
            Some(pending) if Bug::PendingSnapshotReused.is_planted() => pending.snapshot.clone(),
            _ => clusters.source_groups(false),
        };
        let read_ms = taken_ms..clusters.now_ms();
        if current.errors.is_empty() {
            self.copied.retain(|id, _| current.groups.contains_key(id));
        }
        let plan = self.plan(clusters, &current, None)?;
        let is_behind = plan.is_behind;
        let result = self
            .apply(clusters, plan)
            .and(current.errors.first().cloned().map_or(Ok(()), Err));
        let result = result.and_then(|()| clusters.store(&clusters.superseded_offsets().1));
        self.awaited = None;
        if is_behind {
            return result.and(self.advance(clusters, &current, read_ms));
        }
        self.pending = None;
        if result.is_ok() && has_all_partitions {
            self.synced = Some((taken_ms, current.groups.len()));
        }
        result
    }

    /// Commits the pending snapshot if the copy has caught up with it.
    fn advance(
        &mut self,
        clusters: &mut dyn Clusters,
        current: &Snapshot,
        read_ms: Range<i64>,
    ) -> Result<()> {
        let parts = clusters.partitions();
        let mut pending = match self.pending.take() {
            Some(pending) => pending,
            None => {
                let ends = clusters.list_offsets(Side::Source, Bound::HighWatermark, &parts);
                if let Some(part) = parts.iter().find(|it| !ends.contains_key(*it)) {
                    return Err(format!(
                        "the leader of {} at the source does not respond",
                        label(part)
                    ));
                }
                // The groups' applications may have written to a new topic.
                clusters.await_fetch()?;
                Pending {
                    snapshot: current.clone(),
                    read_ms,
                    ends,
                }
            }
        };
        let is_late = clusters.now_ms() - pending.read_ms.start > PATIENCE_MS;
        if is_late {
            let ends = clusters.list_offsets(Side::Source, Bound::HighWatermark, &parts);
            // The source has lost records, so the copy may never come so far.
            if ends
                .iter()
                .any(|(part, end)| pending.ends.get(part) > Some(end))
            {
                return Ok(());
            }
            let starts = clusters.list_offsets(Side::Source, Bound::Start, &parts);
            // A partition that has joined since then is awaited up to its present end.
            for (part, end) in ends {
                pending.ends.entry(part).or_insert(end);
            }
            for (part, end) in &mut pending.ends {
                if starts.get(part) >= Some(end) {
                    *end = 0;
                }
            }
        }
        let lagging = self.lagging_partition(clusters, &pending, is_late);
        if lagging != Ok(None) {
            self.pending = Some(pending);
            self.awaited = lagging?.filter(|_| is_late);
            return Ok(());
        }
        let plan = self.plan(clusters, current, Some(&pending.snapshot))?;
        self.apply(clusters, plan)?;
        if pending.snapshot.errors.is_empty() && current.errors.is_empty() {
            self.synced = Some((pending.read_ms.start, pending.snapshot.groups.len()));
        }
        Ok(())
    }

    /// A partition of which the copy lacks records or markers that the source had when the snapshot was read.
    fn lagging_partition(
        &mut self,
        clusters: &mut dyn Clusters,
        pending: &Pending,
        is_late: bool,
    ) -> Result<Option<Part>> {
        if let Some(part) = clusters.missing_partition() {
            return Ok(Some(part));
        }
        let parts = clusters.partitions();
        self.compacted
            .retain(|part| parts.binary_search(part).is_ok());
        let stable = clusters.list_offsets(Side::Local, Bound::LastStable, &parts);
        let progress = clusters.progress()?;
        for part in parts {
            let (Some(&stable), Some(progress)) = (stable.get(&part), progress.get(&part)) else {
                return Ok(Some(part));
            };
            let end = pending.ends.get(&part).copied().unwrap_or(0);
            if stable >= end {
                // A log that has diverged may be long enough, with other records.
                if progress.has_gap || progress.complete_ms >= Some(pending.read_ms.end) {
                    continue;
                }
                if !is_late {
                    return Ok(Some(part));
                }
            }
            let may_probe = progress.is_copying && (is_late || self.compacted.contains(&part));
            if !(may_probe
                && clusters.is_compacted_away(&part, stable..end.max(stable.saturating_add(1)))?)
            {
                return Ok(Some(part));
            }
            self.compacted.insert(part);
        }
        Ok(None)
    }

    /// Compares the source's `current` offsets with this cluster's. None advances beyond the `confirmed` snapshot.
    pub(super) fn plan(
        &mut self,
        clusters: &mut dyn Clusters,
        current: &Snapshot,
        confirmed: Option<&Snapshot>,
    ) -> Result<Plan> {
        let groups = clusters.local_groups(current)?;
        let parts: BTreeSet<&Part> = current
            .groups
            .values()
            .flat_map(|it| it.positions.keys())
            .cold_collect();
        let parts = Vec::from_iter(parts.into_iter().cloned());
        let starts = clusters.list_offsets(Side::Local, Bound::Start, &parts);
        let ends = clusters.list_offsets(Side::Local, Bound::HighWatermark, &parts);
        let (superseded, _) = clusters.superseded_offsets();
        let mut plan = Plan::default();
        for (id, group) in groups {
            let group = match group {
                Ok(it) if it.members != Members::None && Bug::ActiveGroupIgnored.is_planted() => {
                    continue;
                }
                Ok(group) => group,
                Err(why) => {
                    plan.error = Some(why);
                    continue;
                }
            };
            let confirmed = confirmed.and_then(|it| it.groups.get(&id));
            let (copied, mut commits) =
                (self.copied.entry(id.clone()).or_default(), Positions::new());
            let is_unused = current.groups[&id].was_joined && group.was_never_joined;
            for (part, source) in &current.groups[&id].positions {
                let (Some(&start), Some(&end)) = (starts.get(part), ends.get(part)) else {
                    plan.error = Some(format!("{} has no leader here that responds", label(part)));
                    continue;
                };
                if Bug::CopiedOffsetTrusted.is_planted() && copied.get(part) == Some(&source.offset)
                {
                    continue;
                }
                let local = group.positions.get(part);
                let offset = local.and_then(|it| it.offset);
                let is_in_use = group.members.may_consume(&part.0);
                let is_superseded =
                    superseded.contains(&part.0) || Bug::UnknownOffsetRewound.is_planted();
                if offset <= source.offset
                    || is_unused && !copied.contains_key(part)
                    || is_superseded && (is_in_use || !copied.contains_key(part))
                {
                    copied.insert(part.clone(), offset);
                }
                let state = OffsetState {
                    source,
                    confirmed: confirmed.and_then(|it| it.positions.get(part)),
                    local,
                    log: start..end,
                    is_copied: copied.get(part) == Some(&offset),
                    is_in_use,
                };
                match state.decide() {
                    Ok(commit) => {
                        plan.is_behind |=
                            commit.as_ref().map_or(offset, |it| it.offset) < source.offset;
                        commits.extend(commit.map(|it| (part.clone(), it)));
                    }
                    Err(conflict) => plan.conflicts.add(&id, conflict, part),
                }
            }
            if !commits.is_empty() {
                plan.commits.push((id, group, commits));
            }
        }
        Ok(plan)
    }

    pub(super) fn apply(&mut self, clusters: &mut dyn Clusters, mut plan: Plan) -> Result<()> {
        self.conflicts = plan.conflicts;
        for (id, group, positions) in plan.commits {
            match clusters.commit(&id, &group, &positions) {
                Ok(()) => {
                    let offsets = positions.into_iter().map(|(part, it)| (part, it.offset));
                    self.copied.entry(id).or_default().extend(offsets);
                }
                Err(why) => plan.error = Some(why),
            }
        }
        plan.error.map_or(Ok(()), Err)
    }
}

/// One group in one partition.
struct OffsetState<'a> {
    source: &'a CommittedOffset,
    /// An offset of the source that the copy has caught up with.
    confirmed: Option<&'a CommittedOffset>,
    local: Option<&'a CommittedOffset>,
    /// The copy's log start and high watermark.
    log: Range<i64>,
    /// `local` is not the progress of a consumer that has overtaken the source here.
    is_copied: bool,
    is_in_use: bool,
}

impl OffsetState<'_> {
    /// What to commit, if anything.
    fn decide(&self) -> std::result::Result<Option<CommittedOffset>, Conflict> {
        let start = Some(Offset(self.log.start));
        let wanted = clamp(self.source, &self.log);
        let confirmed = self
            .confirmed
            .map(|it| match it.offset < self.source.offset {
                true => clamp(it, &self.log),
                false => wanted.clone(),
            });
        let Some(local) = self.local.filter(|it| it.offset >= start) else {
            // Kafka Streams keeps its stream time in the metadata, which is wrong for an earlier offset.
            let seed = CommittedOffset {
                offset: start,
                epoch: LeaderEpoch::UNKNOWN,
                metadata: String::new(),
            };
            return match self.is_in_use {
                true => Err(Conflict::NoOffset),
                false if wanted.offset == start => Ok(Some(wanted)),
                false => Ok(confirmed.or(Some(seed))),
            };
        };
        if self.is_in_use {
            return Err(Conflict::InUse);
        }
        if local.offset > wanted.offset {
            return match self.is_copied || local.offset <= self.source.offset {
                true => Ok(Some(wanted)),
                false => Err(Conflict::Ahead),
            };
        }
        if local.offset == self.source.offset {
            return Ok((local.metadata != wanted.metadata).then_some(wanted));
        }
        Ok(confirmed.filter(|it| it.offset > local.offset))
    }
}

/// The nearest offset from which a consumer can fetch. Any other would be replaced by `auto.offset.reset`.
pub fn clamp(position: &CommittedOffset, log: &Range<i64>) -> CommittedOffset {
    let offset = position
        .offset
        .map(|it| Offset(it.0.max(log.start).min(log.end)));
    CommittedOffset {
        offset,
        epoch: if offset == position.offset {
            position.epoch
        } else {
            LeaderEpoch::UNKNOWN
        },
        metadata: position.metadata.clone(),
    }
}

/// What a failover commits for a group: retention may have passed its offsets since the source was last reached.
pub fn below_log_start(group: &LocalGroup, starts: &BTreeMap<Part, i64>) -> Positions {
    let commits = group.positions.iter().filter_map(|(part, position)| {
        let valid = clamp(position, &(*starts.get(part)?..i64::MAX));
        (valid != *position && !group.members.may_consume(&part.0)).then(|| (part.clone(), valid))
    });
    commits.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> CommittedOffset {
        CommittedOffset {
            offset: Some(Offset(offset)),
            epoch: LeaderEpoch(4),
            metadata: String::new(),
        }
    }

    #[test]
    fn clamped_offset_loses_its_epoch() {
        let moved = |offset| CommittedOffset {
            epoch: LeaderEpoch::UNKNOWN,
            ..at(offset)
        };
        assert_eq!(
            [1, 7, 8].map(|it| clamp(&at(it), &(2..7))),
            [moved(2), at(7), moved(7)]
        );
    }

    #[test]
    fn offset_advances_only_if_confirmed_and_rewinds_only_if_copied() {
        for (local, confirmed, is_copied, expected) in [
            (None, None, false, Ok(Some(2))),
            (Some(1), None, false, Ok(Some(2))),
            (Some(3), None, true, Ok(None)),
            (Some(3), Some(4), false, Ok(Some(4))),
            (Some(3), Some(9), true, Ok(Some(5))),
            (Some(8), None, true, Ok(Some(5))),
            (Some(8), Some(5), false, Err(Conflict::Ahead)),
        ] {
            let (local, confirmed) = (local.map(at), confirmed.map(at));
            let state = OffsetState {
                source: &at(5),
                confirmed: confirmed.as_ref(),
                local: local.as_ref(),
                log: 2..10,
                is_copied,
                is_in_use: false,
            };
            assert_eq!(state.decide().map(|it| Some(it?.offset?.0)), expected);
        }
    }
}
