//! The committed offsets of the source's groups follow.
//!
//! A snapshot of them is committed here only once the copy has every record and every marker that the source had just
//! after it. An application that continues from it then finds all that it had written by then, so a failover may repeat
//! its work but loses none. Until then, a group without an offset here is put at the log start, which loses none either.

use crate::cluster::Cluster;
use crate::cutover::status;
use crate::link::Link;
use crate::protocol::Following;
use crate::timer::Timer;
use crate::{Result, label};
use millstream_client::clock::{now_ns, wall_ms};
use millstream_client::internal::{
    At, CommittedOffset, Committer, CoordinatorKey, Deadline, GroupKind, ListedGroup, Part,
    Visibility, group_by, is_moving,
};
use millstream_formats::internal::ColdCollect;
use millstream_formats::types::{LeaderEpoch, NodeId, Offset};
use millstream_formats::wire::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

const GROUPS_PER_REQUEST: usize = 100;
/// A snapshot that has waited this long no longer waits for records that the source has lost or deleted. New groups then
/// get their first offsets, at this interval.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time in which the copy of an idle partition is confirmed: two waits of a fetch, and a little more.
const CONFIRMATION: Duration = Duration::from_millis(600);
/// How often offsets that have not changed are looked up here again: they expire.
const RECHECK_INTERVAL: Duration = Duration::from_secs(600);

type Positions = BTreeMap<Part, CommittedOffset>;

#[derive(Clone, PartialEq, Eq)]
struct GroupOffsets {
    is_share: bool,
    positions: Positions,
}

pub(crate) struct Snapshot {
    taken_ns: u64,
    /// When its last offset had been read.
    read_ms: i64,
    groups: BTreeMap<String, GroupOffsets>,
    /// The groups with members.
    active: BTreeSet<String>,
    /// Why some offsets are missing.
    pub(crate) gaps: Vec<String>,
    /// The source's high watermarks after it.
    ends: BTreeMap<Part, i64>,
}

impl Snapshot {
    /// With `is_stable`, an offset that an open transaction is about to change is a gap.
    pub(crate) fn take(link: &mut Link, parts: &[Part], is_stable: bool) -> Snapshot {
        let mut snapshot = Snapshot {
            taken_ns: now_ns(),
            read_ms: 0,
            groups: BTreeMap::new(),
            active: BTreeSet::new(),
            gaps: Vec::new(),
            ends: BTreeMap::new(),
        };
        if link.definition.groups.is_empty() {
            return snapshot;
        }
        let mut listed = list_groups(&mut link.source, &mut snapshot.gaps);
        listed.retain(|group| {
            let has_offsets = group.is_of_consumers()
                || matches!(group.described_as(), GroupKind::Share | GroupKind::Streams);
            has_offsets && link.groups.is_match(&group.id)
        });
        snapshot.active = listed
            .iter()
            .filter(|it| has_members(it))
            .map(|it| it.id.clone())
            .collect();
        let by_request = listed.into_iter().map(|it| {
            (
                (it.coordinator, it.described_as() == GroupKind::Share),
                it.id,
            )
        });
        for ((coordinator, is_share), ids) in group_by(by_request) {
            for ids in ids.chunks(GROUPS_PER_REQUEST) {
                match read_offsets(
                    &mut link.source,
                    coordinator,
                    ids,
                    (is_share, is_stable),
                    parts,
                ) {
                    Ok(groups) => groups
                        .into_iter()
                        .for_each(|(id, positions)| match positions {
                            Ok(positions) if positions.is_empty() => {}
                            Ok(positions) => drop(snapshot.groups.insert(
                                id,
                                GroupOffsets {
                                    is_share,
                                    positions,
                                },
                            )),
                            Err(code) => snapshot.gaps.push(format!(
                                "the source answers {} for the group {id:?}",
                                code.name()
                            )),
                        }),
                    Err(why) => snapshot.gaps.push(why),
                }
            }
        }
        snapshot.read_ms = wall_ms();
        snapshot
    }

    /// A partition of which the copy lacks records or markers that the source had when these offsets were read.
    fn awaited(&mut self, link: &mut Link, parts: &[Part]) -> Result<Option<Part>> {
        if let Some(part) = link.uncreated() {
            return Ok(Some(part));
        }
        let awaited = Vec::from_iter(self.ends.keys().cloned());
        let stable = (link.local).offsets(&awaited, At::Latest, Visibility::LastStable);
        self.ends.retain(|part, end| stable.get(part) < Some(end));
        if let Some(part) = self.ends.keys().next() {
            return Ok(Some(part.clone()));
        }
        // A log that has diverged may be long enough, with other records.
        let status = status(&mut link.local.admin, &link.definition.name)?;
        let mut unconfirmed = (status.partitions.iter())
            .filter(|it| !it.has_gap && status.complete_ms_of(it) < Some(self.read_ms))
            .map(|it| (it.topic.clone(), it.partition));
        Ok(unconfirmed.find(|part| parts.binary_search(part).is_ok()))
    }

    /// A group whose members may yet commit, because it has not reached these ends.
    pub(crate) fn busy_group(&self, ends: &BTreeMap<Part, i64>) -> Option<&str> {
        let is_behind = |group: &GroupOffsets| {
            // A consumer does not read past the marker that ends a log, and so may never commit that.
            (group.positions.iter())
                .any(|(part, it)| it.offset.map(|offset| offset.0 + 1) < ends.get(part).copied())
        };
        let mut active = self
            .groups
            .iter()
            .filter(|(id, _)| self.active.contains(*id));
        active
            .find(|(_, group)| is_behind(group))
            .map(|(id, _)| id.as_str())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CommitMode {
    /// Commits the source's offsets.
    Follow,
    /// Commits the log start, and only where the offset is missing or below it.
    Seed,
}

#[derive(Default)]
pub(crate) struct Offsets {
    pending: Option<Snapshot>,
    /// The source's offsets that were last dealt with.
    followed: BTreeMap<String, GroupOffsets>,
    recheck: Timer,
    seeding: Timer,
    /// What this broker has committed here.
    written: BTreeMap<String, BTreeMap<Part, i64>>,
    /// When the last snapshot that was committed was taken, and its number of groups.
    last: Option<(u64, usize)>,
    /// The groups that have members here.
    in_use: BTreeSet<String>,
    /// For those that consumers here have moved beyond the source's offsets, one such partition.
    ahead: BTreeMap<String, Part>,
}

impl Offsets {
    pub(crate) fn follow(&mut self, link: &mut Link, report: &mut Following) -> Result<()> {
        let parts = link.parts();
        if parts.is_empty() {
            return Ok(());
        }
        if self.recheck.tick(RECHECK_INTERVAL) {
            self.followed.clear();
        }
        let pending = self.pending.take();
        let is_new = pending.is_none();
        let mut snapshot = pending.unwrap_or_else(|| Snapshot::take(link, &parts, false));
        let gaps = snapshot.gaps.iter();
        (report.problems).extend(gaps.map(|why| format!("group offsets do not follow: {why}")));
        if is_new {
            if snapshot.groups == self.followed {
                return self.commit(link, &snapshot, CommitMode::Follow);
            }
            snapshot.ends = link.source.ends(&parts);
            if let Some(part) = parts.iter().find(|it| !snapshot.ends.contains_key(*it)) {
                self.seed(link, &snapshot)?;
                return Err(format!(
                    "group offsets wait, because the leader of {} at the source does not respond",
                    label(part)
                ));
            }
            thread::sleep(CONFIRMATION);
            // The groups' applications may have written to a new topic.
            link.source.refresh()?;
        }
        let is_late = Duration::from_nanos(now_ns() - snapshot.taken_ns) > PATIENCE;
        snapshot
            .ends
            .retain(|part, _| parts.binary_search(part).is_ok());
        if is_late {
            let awaited = Vec::from_iter(snapshot.ends.keys().cloned());
            let ends = link.source.ends(&awaited);
            // The source has lost records, so the copy may never come so far.
            if ends
                .iter()
                .any(|(part, end)| snapshot.ends.get(part) > Some(end))
            {
                return Ok(());
            }
            let starts = link
                .source
                .offsets(&awaited, At::Earliest, Visibility::HighWatermark);
            snapshot
                .ends
                .retain(|part, end| starts.get(part) < Some(end));
        }
        let Some(part) = snapshot.awaited(link, &parts)? else {
            return self.commit(link, &snapshot, CommitMode::Follow);
        };
        if is_late {
            let awaited = label(&part);
            report.notes.push(format!(
                "group offsets wait until {awaited} has caught up and its transactions have ended"
            ));
            self.seed(link, &snapshot)?;
        }
        self.pending = Some(snapshot);
        Ok(())
    }

    /// Keeps `auto.offset.reset` from skipping the records of groups whose offsets have to wait.
    fn seed(&mut self, link: &mut Link, snapshot: &Snapshot) -> Result<()> {
        match self.seeding.tick(PATIENCE) {
            true => self.commit(link, snapshot, CommitMode::Seed),
            false => Ok(()),
        }
    }

    /// When the source's groups had the offsets that were copied last, and how many groups those were.
    pub(crate) fn last(&self) -> Option<(u64, usize)> {
        self.last
    }

    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let in_use = self.in_use.iter();
        let in_use = in_use
            .map(|id| format!("the group {id:?} has members here, so its offsets do not follow"));
        in_use.chain(self.conflicts())
    }

    /// The groups that would skip records, unless their applications are the ones that have read them here.
    pub(crate) fn conflicts(&self) -> impl Iterator<Item = String> {
        self.ahead.iter().map(|(id, part)| {
            format!(
                "the group {id:?} has read further in {} here than at the source; delete it here to take the source's offsets, or there to keep these",
                label(part)
            )
        })
    }

    /// Commits the last snapshot of a promotion, whatever was committed before.
    pub(crate) fn finish(&mut self, link: &mut Link, snapshot: &Snapshot) -> Result<usize> {
        self.pending = None;
        self.followed.clear();
        check_unlisted(link, snapshot)?;
        self.commit(link, snapshot, CommitMode::Follow)?;
        Ok(snapshot.groups.len() - self.in_use.len())
    }

    fn commit(&mut self, link: &mut Link, snapshot: &Snapshot, mode: CommitMode) -> Result<()> {
        let is_seed = mode == CommitMode::Seed;
        let changed = snapshot
            .groups
            .iter()
            .filter(|(id, group)| self.followed.get(*id) != Some(group));
        let changed = Vec::from_iter(changed);
        let parts: BTreeSet<Part> = changed
            .iter()
            .flat_map(|(_, group)| group.positions.keys().cloned())
            .cold_collect();
        let at = if is_seed { At::Earliest } else { At::Latest };
        let limits = (link.local).offsets(&Vec::from_iter(parts), at, Visibility::HighWatermark);
        let mut gaps = Vec::new();
        let here = if changed.is_empty() {
            Vec::new()
        } else {
            list_groups(&mut link.local, &mut gaps)
        };
        let here: BTreeMap<&str, &ListedGroup> = here
            .iter()
            .map(|group| (group.id.as_str(), group))
            .cold_collect();
        self.in_use.retain(|id| snapshot.groups.contains_key(id));
        self.ahead.retain(|id, _| snapshot.groups.contains_key(id));
        self.written
            .retain(|id, _| snapshot.groups.contains_key(id) || !snapshot.gaps.is_empty());
        self.followed
            .retain(|id, _| snapshot.groups.contains_key(id));
        // Without the whole list, a group that has had members here would pass for a new one.
        let mut failure = gaps.pop();
        for (id, group) in changed
            .into_iter()
            .filter(|_| failure.is_none())
            .collect::<Vec<_>>()
        {
            let listed = here.get(id.as_str());
            self.ahead.remove(id);
            if listed.is_some_and(|it| has_members(it)) {
                self.in_use.insert(id.clone());
                continue;
            }
            self.in_use.remove(id);
            // In a failback, the output of what the group has read here may be among the diverged records.
            // The protocol type of a share group does not tell whether it has had members.
            let is_ours = link.definition.failback
                || group.is_share
                || listed.is_none_or(|it| it.protocol_type.is_empty());
            match self.commit_group(link, (id, group), &limits, is_ours, mode) {
                Ok(()) if is_seed || self.ahead.contains_key(id) => {}
                Ok(()) => drop(self.followed.insert(id.clone(), group.clone())),
                Err(why) => failure = Some(why),
            }
        }
        if let Some(why) = failure {
            return Err(format!("group offsets do not follow: {why}"));
        }
        if !is_seed && snapshot.gaps.is_empty() {
            self.last = Some((snapshot.taken_ns, snapshot.groups.len()));
        }
        Ok(())
    }

    fn commit_group(
        &mut self,
        link: &mut Link,
        (id, group): (&String, &GroupOffsets),
        limits: &BTreeMap<Part, i64>,
        is_ours: bool,
        mode: CommitMode,
    ) -> Result<()> {
        let is_seed = mode == CommitMode::Seed;
        let parts = Vec::from_iter(group.positions.keys().cloned());
        let current = offsets_of(&mut link.local, id, group.is_share, &parts)?;
        let written = self.written.entry(id.clone()).or_default();
        let (mut commits, mut unknown_end) = (Positions::new(), None);
        for (part, position) in &group.positions {
            let Some(limit) = limits.get(part) else {
                unknown_end = Some(part);
                continue;
            };
            let (mut wanted, have) = (clamped(position, *limit), current.get(part));
            if is_seed {
                // Kafka Streams keeps its stream time there.
                wanted.metadata.clear();
            }
            if !(is_seed && have.is_some_and(|it| it.offset >= wanted.offset))
                && replaces(&wanted, have, is_ours, written.get(part).copied())
            {
                commits.insert(part.clone(), wanted);
            } else if have.is_some_and(|it| it.offset > position.offset) && !is_seed {
                self.ahead.insert(id.clone(), part.clone());
            }
        }
        write_offsets(&mut link.local, id, group.is_share, &commits)?;
        written.extend(
            commits
                .into_iter()
                .filter_map(|(part, it)| Some((part, it.offset?.0))),
        );
        unknown_end.map_or(Ok(()), |part| {
            Err(format!("{} has no leader here that responds", label(part)))
        })
    }
}

/// An offset never points beyond the copy.
fn clamped(position: &CommittedOffset, end: i64) -> CommittedOffset {
    match position.offset > Some(Offset(end)) {
        true => CommittedOffset {
            offset: Some(Offset(end)),
            epoch: LeaderEpoch::UNKNOWN,
            metadata: position.metadata.clone(),
        },
        false => position.clone(),
    }
}

/// An offset goes back only if no consumer here has committed it: the group has what this broker last wrote, or, if that is
/// not known, `is_ours`.
fn replaces(
    wanted: &CommittedOffset,
    have: Option<&CommittedOffset>,
    is_ours: bool,
    written: Option<i64>,
) -> bool {
    have.is_none_or(|have| {
        let is_copied = written.map_or(is_ours, |offset| have.offset == Some(Offset(offset)));
        wanted.offset > have.offset
            || is_copied && (wanted.offset, &wanted.metadata) != (have.offset, &have.metadata)
    })
}

/// Moves the offsets of this cluster's groups back to the new ends of these partitions.
pub(crate) fn rewind_groups(local: &mut Cluster, ends: &BTreeMap<Part, i64>) -> Result<()> {
    let (parts, mut gaps) = (Vec::from_iter(ends.keys().cloned()), Vec::new());
    let groups = list_groups(local, &mut gaps);
    gaps.pop().map_or(Ok(()), Err)?;
    for group in &groups {
        let (id, is_share) = (&group.id, group.described_as() == GroupKind::Share);
        let mut positions = offsets_of(local, id, is_share, &parts)?;
        positions.retain(|part, it| it.offset > Some(Offset(ends[part])));
        if let Some(((topic, _), _)) = positions.first_key_value().filter(|_| has_members(group)) {
            return Err(format!(
                "{topic} waits, because the group {id:?} has read records that are to be cut; stop its members"
            ));
        }
        positions
            .iter_mut()
            .for_each(|(part, it)| *it = clamped(it, ends[part]));
        write_offsets(local, id, is_share, &positions)?;
    }
    Ok(())
}

/// ListGroups leaves out the groups of a coordinator that is moving, without an error. So the source is asked by name for
/// each group here that the snapshot lacks.
fn check_unlisted(link: &mut Link, snapshot: &Snapshot) -> Result<()> {
    let (parts, mut gaps) = (link.parts(), Vec::new());
    for group in list_groups(&mut link.local, &mut gaps) {
        let (id, is_share) = (&group.id, group.described_as() == GroupKind::Share);
        if snapshot.groups.contains_key(id) || !link.groups.is_match(id) || has_members(&group) {
            continue;
        }
        let key = CoordinatorKey::Group(id.clone());
        let is_hidden = link.source.call(|admin| admin.find_coordinator(&key))?.code
            == ErrorCode::GROUP_AUTHORIZATION_FAILED;
        if is_hidden {
            continue;
        }
        match offsets_of(&mut link.source, id, is_share, &parts) {
            Ok(positions) if positions.is_empty() => {}
            Ok(_) => return Err(format!("the source does not list the group {id:?}")),
            // The source may have no share groups at all.
            Err(_) if is_share => {}
            Err(why) => return Err(why),
        }
    }
    gaps.pop().map_or(Ok(()), Err)
}

fn has_members(group: &ListedGroup) -> bool {
    !["Empty", "Dead", ""].contains(&group.state.as_str())
}

pub(crate) fn list_groups(cluster: &mut Cluster, gaps: &mut Vec<String>) -> Vec<ListedGroup> {
    let mut groups = Vec::new();
    for node in cluster.brokers.clone() {
        match cluster.call(|admin| admin.list_groups(node, &[], &[])?.check("list the groups")) {
            Ok(listed) => groups.extend(listed),
            Err(why) => gaps.push(why),
        }
    }
    groups
}

type Read = Vec<(String, std::result::Result<Positions, ErrorCode>)>;

/// The offsets of these groups in these sorted partitions.
fn read_offsets(
    cluster: &mut Cluster,
    coordinator: NodeId,
    ids: &[String],
    (is_share, is_stable): (bool, bool),
    parts: &[Part],
) -> Result<Read> {
    let is_wanted = |part: &Part| parts.binary_search(part).is_ok();
    if is_share {
        let groups = cluster
            .call(|admin| admin.share_offsets(coordinator, ids))?
            .into_iter();
        let position = |offset| CommittedOffset {
            offset,
            epoch: LeaderEpoch::UNKNOWN,
            metadata: String::new(),
        };
        return Ok(Vec::from_iter(groups.map(|(id, outcome)| {
            let wanted = outcome
                .result()
                .map(|all| all.into_iter().filter(|(part, _)| is_wanted(part)));
            (
                id,
                wanted.and_then(|all| {
                    known(all.map(|(part, it)| (part, it.result().map(|it| position(it.start)))))
                }),
            )
        })));
    }
    let groups = cluster.call(|admin| match is_stable {
        true => admin.fetch_stable_offsets(coordinator, ids),
        false => admin.fetch_offsets(coordinator, ids, Committer::OUTSIDE, None),
    })?;
    Ok(Vec::from_iter(groups.into_iter().map(|(id, outcome)| {
        let wanted = outcome
            .result()
            .map(|all| all.into_iter().filter(|(part, _)| is_wanted(part)));
        (
            id,
            wanted.and_then(|all| known(all.map(|(part, it)| (part, it.result())))),
        )
    })))
}

/// The partitions that have an offset, or the first error.
fn known(
    results: impl Iterator<Item = (Part, std::result::Result<CommittedOffset, ErrorCode>)>,
) -> std::result::Result<Positions, ErrorCode> {
    let results =
        results.filter(|(_, result)| !result.as_ref().is_ok_and(|it| it.offset.is_none()));
    results.map(|(part, result)| Ok((part, result?))).collect()
}

fn coordinator_of(cluster: &mut Cluster, id: &str) -> Result<NodeId> {
    let key = CoordinatorKey::Group(id.to_owned());
    let deadline = Deadline::after(cluster.admin.timeout());
    cluster.call(|admin| {
        deadline
            .retry(|| admin.find_coordinator(&key), |it| is_moving(it.code))?
            .check("find the coordinator")
    })
}

fn offsets_of(
    cluster: &mut Cluster,
    id: &str,
    is_share: bool,
    parts: &[Part],
) -> Result<Positions> {
    let coordinator = coordinator_of(cluster, id)?;
    match read_offsets(
        cluster,
        coordinator,
        &[id.to_owned()],
        (is_share, false),
        parts,
    )?
    .pop()
    {
        Some((_, Ok(positions))) => Ok(positions),
        None | Some((_, Err(ErrorCode::GROUP_ID_NOT_FOUND))) => Ok(Positions::new()),
        Some((_, Err(code))) => Err(format!(
            "{} answers {} for the group {id:?}",
            cluster.name,
            code.name()
        )),
    }
}

fn write_offsets(
    local: &mut Cluster,
    id: &str,
    is_share: bool,
    positions: &Positions,
) -> Result<()> {
    let offsets = positions.iter().filter_map(|((topic, index), it)| {
        Some((&**topic, *index, (it.offset?, it.epoch, &*it.metadata)))
    });
    let offsets = Vec::from_iter(offsets);
    if offsets.is_empty() {
        return Ok(());
    }
    let coordinator = coordinator_of(local, id)?;
    let results = local.call(|admin| match is_share {
        true => {
            let starts = offsets
                .iter()
                .map(|&(topic, index, (offset, ..))| (topic, index, offset));
            admin.alter_share_offsets(coordinator, id, &Vec::from_iter(starts))
        }
        false => admin.commit_offsets_with(coordinator, id, Committer::OUTSIDE, &offsets),
    })?;
    match results
        .into_iter()
        .find(|(_, outcome)| !outcome.code.is_none())
    {
        None => Ok(()),
        Some((part, it)) => Err(format!(
            "this cluster answers {} for {} of the group {id:?}",
            it.code.name(),
            label(&part)
        )),
    }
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
    fn an_offset_beyond_the_copy_loses_its_epoch() {
        assert_eq!(clamped(&at(7), 7), at(7));
        assert_eq!(
            clamped(&at(8), 7),
            CommittedOffset {
                epoch: LeaderEpoch::UNKNOWN,
                ..at(7)
            }
        );
    }

    #[test]
    fn only_a_copied_offset_goes_back() {
        assert!(replaces(&at(5), None, false, None));
        assert!(replaces(&at(9), Some(&at(8)), false, None));
        assert!(replaces(&at(5), Some(&at(8)), true, Some(8)));
        assert!(
            !replaces(&at(5), Some(&at(8)), true, Some(6)),
            "a consumer without a group has moved on"
        );
        assert!(replaces(&at(5), Some(&at(8)), false, Some(8)));
        assert!(
            !replaces(&at(5), Some(&at(8)), false, None),
            "the group has had members"
        );
        assert!(!replaces(&at(8), Some(&at(8)), true, Some(8)));
    }
}
