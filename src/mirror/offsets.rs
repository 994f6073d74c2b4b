//! Reads the groups of either cluster, and commits offsets in this one. `reconcile::offsets` decides which.

use crate::cluster::Cluster;
use crate::link::{Link, whole_names};
use crate::reconcile::offsets::{below_log_start, clamp};
use crate::reconcile::{LocalGroup, Members, Positions, Snapshot, SourceGroup};
use crate::{Result, label, txn_offsets};
use millstream_client::internal::{
    At, CommittedOffset, Committer, CoordinatorKey, Deadline, Group, GroupKind, ListedGroup,
    MirrorDefinition, Part, Visibility, group_by, is_moving,
};
use millstream_formats::types::{LeaderEpoch, NodeId, Offset};
use millstream_formats::wire::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};

const GROUPS_PER_REQUEST: usize = 100;

/// See [`Clusters::source_groups`](crate::reconcile::Clusters::source_groups).
pub(crate) fn source_groups(link: &mut Link, is_final: bool) -> Snapshot {
    let (parts, mut snapshot) = (link.parts(), Snapshot::default());
    if link.definition.groups.is_empty() || parts.is_empty() {
        return snapshot;
    }
    let mut listed = list_groups(&mut link.source, &mut snapshot.errors);
    listed.retain(|group| has_offsets(group) && link.groups.is_match(&group.id));
    for (group, positions) in read_groups(&mut link.source, &listed, is_final, &parts) {
        match positions {
            Ok(positions) if positions.is_empty() => {}
            Ok(positions) => {
                let state = SourceGroup {
                    is_share: is_share(group),
                    has_members: has_members(group),
                    was_joined: !group.protocol_type.is_empty(),
                    positions,
                };
                snapshot.groups.insert(group.id.clone(), state);
            }
            Err(why) => snapshot.errors.push(why),
        }
    }
    if is_final && snapshot.errors.is_empty() {
        snapshot
            .errors
            .extend(check_unlisted(link, &snapshot).err());
    }
    snapshot
}

/// The state of each of the snapshot's groups in this cluster.
pub(crate) fn local_groups(
    link: &mut Link,
    snapshot: &Snapshot,
) -> Result<BTreeMap<String, Result<LocalGroup>>> {
    if snapshot.groups.is_empty() {
        return Ok(BTreeMap::new());
    }
    let (parts, mut errors) = (link.parts(), Vec::new());
    let mut listed = list_groups(&mut link.local, &mut errors);
    errors.pop().map_or(Ok(()), Err)?;
    listed.retain(|group| {
        (snapshot.groups.get(&group.id)).is_some_and(|it| it.is_share == is_share(group))
    });
    let mut groups = describe(&mut link.local, &listed, &parts);
    // ListGroups leaves out the groups of a coordinator that is moving, so an unlisted group may have offsets.
    for (id, SourceGroup { is_share, .. }) in &snapshot.groups {
        if !groups.contains_key(id) {
            let positions = offsets_of(&mut link.local, id, *is_share, &parts);
            groups.insert(
                id.clone(),
                positions.map(|positions| LocalGroup {
                    is_share: *is_share,
                    members: Members::None,
                    was_never_joined: false,
                    positions,
                }),
            );
        }
    }
    Ok(groups)
}

pub(crate) fn commit(
    local: &mut Cluster,
    mirror: &str,
    id: &str,
    group: &LocalGroup,
    positions: &Positions,
) -> Result<()> {
    if group.members == Members::None || positions.is_empty() {
        return write_offsets(local, id, group.is_share, positions);
    }
    txn_offsets::commit(local, &format!("millstream-mirror-{mirror}"), id, positions)
        .map_err(|why| format!("cannot commit for the group {id:?}, which has members here: {why}"))
}

/// Moves the selected groups' offsets up to the log starts of these sorted partitions. Returns what has failed.
pub(crate) fn raise_to_log_starts(
    local: &mut Cluster,
    definition: &MirrorDefinition,
    parts: &[Part],
) -> Vec<String> {
    let (starts, mut errors) = (
        local.offsets(parts, At::Earliest, Visibility::HighWatermark),
        Vec::new(),
    );
    let unknown = parts.iter().find(|part| !starts.contains_key(*part));
    errors.extend(unknown.map(|part| format!("the leader of {} does not respond", label(part))));
    if starts.values().all(|start| *start == 0) {
        return errors;
    }
    let pattern = whole_names(&definition.groups);
    let mut listed = list_groups(local, &mut errors);
    listed.retain(|group| {
        has_offsets(group) && pattern.as_ref().is_ok_and(|it| it.is_match(&group.id))
    });
    for (id, group) in describe(local, &listed, parts) {
        let result = group.and_then(|group| {
            commit(
                local,
                &definition.name,
                &id,
                &group,
                &below_log_start(&group, &starts),
            )
        });
        errors.extend(result.err());
    }
    errors
}

fn describe(
    local: &mut Cluster,
    listed: &[ListedGroup],
    parts: &[Part],
) -> BTreeMap<String, Result<LocalGroup>> {
    let groups = read_groups(local, listed, false, parts)
        .into_iter()
        .map(|(group, positions)| {
            let state = positions.and_then(|positions| {
                Ok(LocalGroup {
                    is_share: is_share(group),
                    members: members(local, group)?,
                    was_never_joined: group.protocol_type.is_empty() && group.is_of_consumers(),
                    positions,
                })
            });
            (group.id.clone(), state)
        });
    groups.collect()
}

fn members(local: &mut Cluster, group: &ListedGroup) -> Result<Members> {
    if !has_members(group) {
        return Ok(Members::None);
    }
    if !group.is_of_consumers() {
        return Ok(Members::Unknown);
    }
    let mut described = local.call(|admin| {
        admin.describe_groups(group.coordinator, group.described_as(), &[&group.id])
    })?;
    let topics = described.pop().and_then(|it| subscriptions(it.ok()?));
    Ok(topics.map_or(Members::Unknown, Members::Subscribed))
}

/// `None` during a rebalance. A regular expression shows in the assignment.
fn subscriptions(group: Group) -> Option<BTreeSet<String>> {
    let mut topics = BTreeSet::new();
    for member in group.members {
        topics.extend(member.topics);
        topics.extend(member.assigned.keys().cloned());
    }
    (group.state == "Stable" && !topics.is_empty()).then_some(topics)
}

/// The offsets of each of these groups in these sorted partitions.
fn read_groups<'a>(
    cluster: &mut Cluster,
    listed: &'a [ListedGroup],
    is_stable: bool,
    parts: &[Part],
) -> Vec<(&'a ListedGroup, Result<Positions>)> {
    let mut results = Vec::new();
    for ((coordinator, is_share), groups) in
        group_by(listed.iter().map(|it| ((it.coordinator, is_share(it)), it)))
    {
        for groups in groups.chunks(GROUPS_PER_REQUEST) {
            let ids = Vec::from_iter(groups.iter().map(|it| it.id.clone()));
            let mut read = read_offsets(cluster, coordinator, &ids, (is_share, is_stable), parts)
                .map(BTreeMap::from_iter);
            results.extend(groups.iter().map(|&group| {
                let found = read
                    .as_mut()
                    .map(|all| all.remove(&group.id))
                    .map_err(|why| why.clone());
                (
                    group,
                    found.and_then(|it| positions_or_error(cluster, &group.id, it)),
                )
            }));
        }
    }
    results
}

fn positions_or_error(
    cluster: &Cluster,
    id: &str,
    found: Option<std::result::Result<Positions, ErrorCode>>,
) -> Result<Positions> {
    match found {
        Some(Ok(positions)) => Ok(positions),
        Some(Err(ErrorCode::GROUP_ID_NOT_FOUND)) => Ok(Positions::new()),
        Some(Err(code)) => Err(format!(
            "{} answers {} for the group {id:?}",
            cluster.name,
            code.name()
        )),
        None => Err(format!(
            "{} does not answer for the group {id:?}",
            cluster.name
        )),
    }
}

/// Moves the offsets of this cluster's groups back to the new ends of these partitions.
pub(crate) fn rewind_groups(local: &mut Cluster, ends: &BTreeMap<Part, i64>) -> Result<()> {
    let (parts, mut gaps) = (Vec::from_iter(ends.keys().cloned()), Vec::new());
    let groups = list_groups(local, &mut gaps);
    gaps.pop().map_or(Ok(()), Err)?;
    for group in &groups {
        let (id, is_share) = (&group.id, is_share(group));
        let mut positions = offsets_of(local, id, is_share, &parts)?;
        positions.retain(|part, it| it.offset > Some(Offset(ends[part])));
        if let Some(((topic, _), _)) = positions.first_key_value().filter(|_| has_members(group)) {
            return Err(format!(
                "{topic} waits, because the group {id:?} has read records that are to be cut; stop its members"
            ));
        }
        positions
            .iter_mut()
            .for_each(|(part, it)| *it = clamp(it, &(0..ends[part])));
        write_offsets(local, id, is_share, &positions)?;
    }
    Ok(())
}

/// ListGroups leaves out the groups of a coordinator that is moving, without an error. So the source is asked by name for
/// each group here that the snapshot lacks.
fn check_unlisted(link: &mut Link, snapshot: &Snapshot) -> Result<()> {
    let (parts, mut gaps) = (link.parts(), Vec::new());
    for group in list_groups(&mut link.local, &mut gaps) {
        let (id, is_share) = (&group.id, is_share(&group));
        if snapshot.groups.contains_key(id) || !link.groups.is_match(id) || !has_offsets(&group) {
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

fn is_share(group: &ListedGroup) -> bool {
    group.described_as() == GroupKind::Share
}

fn has_offsets(group: &ListedGroup) -> bool {
    group.is_of_consumers() || matches!(group.described_as(), GroupKind::Share | GroupKind::Streams)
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
    let found = read_offsets(
        cluster,
        coordinator,
        &[id.to_owned()],
        (is_share, false),
        parts,
    )?
    .pop();
    positions_or_error(cluster, id, found.map(|(_, it)| it))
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
