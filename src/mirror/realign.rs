//! Brings a topic in line with its source again, on an operator's request: a failback, or `mirror accept`.
//!
//! The topic is read-only and copies nothing meanwhile. Its records that the source lacks are saved, groups are moved
//! back, and only then a setting has its leaders truncate.

use crate::cluster::{Cluster, Reader};
use crate::compare::{Compaction, Comparison};
use crate::cutover::set_topic;
use crate::link::Link;
use crate::offsets::rewind_groups;
use crate::status::{MirrorStatus, statuses};
use crate::topics::membership;
use crate::verify::{compare_range, conclude};
use crate::{Result, diverged, label};
use millstream_client::clock::wall_ms;
use millstream_client::internal::{
    AdminClient, At, CopyState, Deadline, EPOCH_HEADROOM_MIN, MirrorTopic, Part, TopicState,
    Visibility, mirror_topic,
};
use millstream_formats::batch::Header;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// So many entries fit into a setting. Further partitions stay stopped until the next request.
const ENTRIES_MAX: usize = 800;
/// So many ranges of whole partitions fit beside them.
const RANGES_MAX: usize = 400;

/// How long the leaders may take to learn of a realignment, and to fetch again.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

/// So many offsets before the end of two logs' common epochs are compared.
const COMPARED_OFFSETS: i64 = 1000;

/// Asks for a topic with stopped partitions to be realigned.
///
/// # Errors
/// The cluster refuses, or skipping what the source has deleted could commit an aborted transaction.
pub fn accept(admin: &AdminClient, status: &MirrorStatus, topic: &str) -> Result<()> {
    let mut local = Cluster::local(admin.aside(), "");
    local.refresh_topic(topic)?;
    for copy in status
        .partitions
        .iter()
        .filter(|it| it.topic == topic && it.has_gap)
    {
        let part = (copy.topic.clone(), copy.partition);
        let stable = local.offsets(
            std::slice::from_ref(&part),
            At::Latest,
            Visibility::LastStable,
        );
        let name = label(&part);
        match stable.get(&part) {
            None => return Err(format!("the leader of {name} does not respond")),
            Some(first) if *first < copy.end => {
                return Err(format!(
                    "the transaction at offset {first} of {name} is open, and the source may have deleted its marker; \
                     delete {topic} here to copy it anew, or fail over to keep it"
                ));
            }
            Some(_) => {}
        }
    }
    set_topic(
        &mut local.admin,
        topic,
        &[(mirror_topic::REALIGN, Some("true"))],
    )
}

/// Waits until the partitions of a realigned topic that were stopped in `before` copy again.
///
/// # Errors
/// One has stopped again, or does not copy in time.
pub fn await_copying(admin: &mut AdminClient, before: &MirrorStatus, topic: &str) -> Result<()> {
    let stopped = before
        .partitions_in(CopyState::Stopped)
        .filter(|it| it.topic == topic);
    let stopped = Vec::from_iter(stopped.map(|it| it.partition));
    let [propagated, resumed] = [PROPAGATION_TIMEOUT, RESUME_TIMEOUT].map(Deadline::after);
    loop {
        let status = statuses(admin)
            .map_err(|error| error.to_string())?
            .take(&before.definition.name)?;
        // A leader knows the source's end once it has admitted or refused a response.
        let Some(late) = status.partitions.iter().find(|it| {
            it.topic == topic
                && (it.state != CopyState::Copying || it.source_end.is_none())
                && stopped.contains(&it.partition)
        }) else {
            return Ok(());
        };
        let (deadline, verdict) = match late.state {
            CopyState::Stopped => (&propagated, "has stopped again"),
            _ => (&resumed, "does not copy yet"),
        };
        if !deadline.back_off() {
            let why = late.reason.as_deref().unwrap_or("it has not fetched");
            return Err(format!("{topic}-{} {verdict}: {why}", late.partition));
        }
    }
}

/// For each of these topics, the entries of [`mirror_topic::SKIPS`] that name the partitions which the source has from
/// offset 0. Their copies stop rather than begin later.
pub(crate) fn whole_partitions(
    source: &mut Cluster,
    topics: &[&TopicState],
) -> BTreeMap<String, String> {
    let parts = topics
        .iter()
        .flat_map(|topic| topic.indexes().map(|index| topic.part(index)));
    let starts = source.offsets(
        &Vec::from_iter(parts),
        At::Earliest,
        Visibility::HighWatermark,
    );
    let mut entries = BTreeMap::new();
    for topic in topics {
        // Nothing may be skipped because a leader has not responded.
        let trimmed = topic
            .indexes()
            .filter(|index| starts.get(&topic.part(*index)) > Some(&0));
        entries.insert(topic.name.clone(), whole_ranges(trimmed));
    }
    entries
}

/// The entries for all partitions but these ascending ones, including those that are added later.
fn whole_ranges(trimmed: impl Iterator<Item = i32>) -> String {
    let (mut ranges, mut first) = (Vec::new(), 0);
    for index in trimmed {
        if first < index {
            if ranges.len() == RANGES_MAX {
                break;
            }
            ranges.push(format!("whole:{first}-{}", index - 1));
        }
        first = index.saturating_add(1);
    }
    ranges.push(format!("whole:{first}-{}", i32::MAX));
    ranges.join(",")
}

/// Compares the last of these offsets, whose epochs agree. Unrelated logs have equal epochs too. Returns whether both have
/// the same batch there, or their difference.
fn compare_history(link: &mut Link, part: &Part, offsets: Range<i64>) -> Result<Result<bool>> {
    let offsets = offsets.start.max(offsets.end - COMPARED_OFFSETS)..offsets.end;
    let mut headers = [BTreeMap::new(), BTreeMap::new()];
    for (cluster, headers) in [&mut link.source, &mut link.local]
        .into_iter()
        .zip(&mut headers)
    {
        let mut reader = Reader::new(cluster, part, offsets.clone());
        while let Some(batch) = reader.next()? {
            headers.insert(batch.header.last_offset(), batch.header);
        }
    }
    // Compaction removes and rewrites batches, and leaves the offsets, the time and the producer of those that stay.
    let mut is_shared = false;
    for (last, ours) in &headers[1] {
        let Some(theirs) = headers[0]
            .range(ours.base_offset..)
            .next()
            .map(|(_, it)| it)
        else {
            break;
        };
        let is_thinned = |it: &Header| it.is_thinned() || it.delete_horizon().is_some();
        let is_rewritten = (theirs.last_offset(), theirs.producer_id) == (*last, ours.producer_id)
            && (is_thinned(ours) || is_thinned(theirs));
        if theirs.base_offset <= *last && theirs != ours && !is_rewritten {
            return Ok(Err(format!(
                "{} has other records than the source at offset {last}",
                label(part)
            )));
        }
        is_shared |= theirs == ours;
    }
    Ok(Ok(is_shared))
}

/// Makes an existing topic a mirror topic, if it shares its history with the source's.
pub(crate) fn adopt(link: &mut Link, original: &TopicState) -> Result<()> {
    let name = &original.name;
    let unrelated = |why: String| {
        format!(
            "{name} is not mirrored, because {why}; save what you need, and delete {name} here to copy it anew"
        )
    };
    let count = link.local.topics[name].partitions.len();
    if count > original.partitions.len() {
        return Err(unrelated(
            "it has more partitions here than at the source".into(),
        ));
    }
    let (mut has_records, mut is_related) = (false, false);
    for part in original
        .indexes()
        .take(count)
        .map(|index| original.part(index))
    {
        let ((own_start, own_end), (start, _)) =
            (link.local.bounds(&part)?, link.source.bounds(&part)?);
        let common = common_end(link, &part)?;
        if own_start == own_end {
            continue;
        }
        if common < start {
            return Err(unrelated(format!(
                "the source has deleted records that {} lacks or shares",
                label(&part)
            )));
        }
        has_records = true;
        is_related |=
            compare_history(link, &part, start.max(own_start)..common)?.map_err(unrelated)?;
    }
    if has_records && !is_related {
        return Err(unrelated(
            "it has no record in common with the source".into(),
        ));
    }
    let settings = membership(link, original);
    let changes = settings
        .iter()
        .map(|(key, value)| (key.as_str(), Some(value.as_str())));
    let changes = Vec::from_iter(changes.chain([(mirror_topic::REALIGN, Some("true"))]));
    set_topic(&mut link.local.admin, name, &changes)?;
    tracing::info!(
        "mirror {} has taken over {name}, which is read-only now",
        link.definition.name
    );
    Ok(())
}

pub(crate) fn realign(link: &mut Link, topic: &MirrorTopic) -> Result<()> {
    let (name, original) = (&topic.name, link.original(topic)?.clone());
    let is_adopted = !topic.settings.contains_key(mirror_topic::SINCE_MS);
    let (mut cuts, mut skips, mut ends) = (Vec::new(), Vec::new(), BTreeMap::new());
    let mut compacted = Vec::new();
    let (mut obstacle, compaction) = (None, link.compaction(name)?);
    for (index, leader_epoch) in original.indexes().zip(&topic.epochs) {
        let part = original.part(index);
        // Only a leader that knows of the request has stopped appending, and it alone knows this epoch.
        let log_end = link.local.epoch_end(&part, *leader_epoch)?;
        let (last_epoch, log_end) =
            log_end.ok_or_else(|| format!("the leader of {} is behind", label(&part)))?;
        let ((own_start, own_end), (start, end)) =
            (link.local.bounds(&part)?, link.source.bounds(&part)?);
        let common = common_end(link, &part)?.min(log_end);
        let has_tail = common < log_end;
        if has_tail && cuts.len() == ENTRIES_MAX {
            continue;
        }
        // A source that was restored from a backup gives out the same epochs again.
        if let Err(why) = compare_history(link, &part, start.max(own_start)..common)? {
            return Err(format!(
                "{name} cannot be cut back, because {why} in the same epoch; save what you need, and delete {name} here to copy it anew"
            ));
        }
        if has_tail {
            if own_end < log_end {
                return Err(format!(
                    "the last records of {} are not replicated yet",
                    label(&part)
                ));
            }
            let from = common.max(own_start);
            let first = Reader::new(&mut link.local, &part, from..log_end.min(from + 1)).next()?;
            if first.is_some_and(|batch| batch.header.leader_epoch.0 < 0) {
                return Err(format!(
                    "{name} cannot be cut back, because the records of {} have no leader epochs; save what you need, and delete {name} here to copy it anew",
                    label(&part)
                ));
            }
            let epoch = epoch_at(link, &part, from, last_epoch)?;
            if !has_left_epoch(&mut link.source, &part, epoch, common)? {
                return Err(format!(
                    "{name} waits, because the source may write other records in epoch {epoch} of {}; elect a new leader there",
                    label(&part)
                ));
            }
            diverged::save(link, &original, &part, from..log_end, epoch)?;
            cuts.push(format!("{index}:{common}:{epoch}:{last_epoch}"));
            ends.insert(part.clone(), common);
            let is_tiered = topic
                .settings
                .get("remote.storage.enable")
                .is_some_and(|it| it == "true");
            if is_tiered && link.local.find_offset(&part, At::LatestTiered)? >= Some(common) {
                obstacle = Some(format!(
                    "{} has uploaded records that the source lacks",
                    label(&part)
                ));
            }
        }
        if common < start && skips.len() < ENTRIES_MAX {
            skips.push(format!("{index}:{common}"));
        }
        // Catching up may take longer than `delete.retention.ms`, so the consent covers offsets and not a time.
        if !is_adopted && common < end {
            compacted.push(format!("compacted:{index}:{end}"));
        }
        // The records that are cut may have replaced common ones, and the source may have removed tombstones meanwhile.
        if compaction == Compaction::Yes && (has_tail || is_adopted) && obstacle.is_none() {
            let (clusters, mut comparison) = (
                (&mut link.source, &mut link.local),
                Comparison::new(compaction),
            );
            let mut verdict = compare_range(
                clusters,
                &part,
                start.max(own_start)..common,
                &mut comparison,
                &|_| Ok(()),
            )?;
            if verdict.is_ok() {
                verdict = conclude(&mut link.source, &part, common, &mut comparison)?;
            }
            obstacle = verdict
                .err()
                .map(|why| format!("compaction has changed {}: {why}", label(&part)));
        }
    }
    if let Some(why) = obstacle {
        let saved = diverged::topic_for(name);
        return Err(format!(
            "{name} cannot be cut back, because {why}; its own records are in {saved}, so delete {name} here to copy it anew (tiering then needs `mirror alter -c`)"
        ));
    }
    if !ends.is_empty() {
        rewind_groups(&mut link.local, &ends)?;
    }
    let skipping = skips.len();
    skips.extend(compacted.into_iter().take(ENTRIES_MAX - skipping));
    skips.extend(whole_partitions(&mut link.source, &[&original]).into_values());
    let (cut_list, skip_list, now) = (cuts.join(","), skips.join(","), wall_ms().to_string());
    let changes = [
        (
            mirror_topic::CUTS,
            Some(&*cut_list).filter(|list| !list.is_empty()),
        ),
        (mirror_topic::SKIPS, Some(&*skip_list)),
        (mirror_topic::SINCE_MS, Some(&*now)),
        (mirror_topic::REALIGN, None),
    ];
    set_topic(&mut link.local.admin, name, &changes)?;
    let (mirror, cut) = (&link.definition.name, cuts.len());
    tracing::info!(
        "mirror {mirror} follows {name} again: {cut} partitions are cut back, and {skipping} skip deleted records"
    );
    Ok(())
}

/// Whether the source's record at that offset has another epoch, or will have. Replicas and later leaders tell the records
/// that are cut from their successors by nothing else.
fn has_left_epoch(source: &mut Cluster, part: &Part, epoch: i32, offset: i64) -> Result<bool> {
    let current = source.partition(part).map_or(-1, |it| it.leader_epoch.0);
    // This cluster has written them after a failover, in an epoch that the headroom keeps apart from the source's.
    if current.saturating_add(EPOCH_HEADROOM_MIN) <= epoch {
        return Ok(true);
    }
    Ok(match source.epoch_end(part, epoch.min(current))? {
        Some((found, end)) if end > offset => found != epoch,
        _ => current > epoch,
    })
}

/// The offset up to which the leader epochs of both logs agree (KIP-279).
fn common_end(link: &mut Link, part: &Part) -> Result<i64> {
    let epoch_of = |cluster: &Cluster| cluster.partition(part).map_or(-1, |it| it.leader_epoch.0);
    let mut epoch = epoch_of(&link.source).min(epoch_of(&link.local));
    while epoch >= 0
        && let Some((own_epoch, own_end)) = link.local.epoch_end(part, epoch)?
        && let Some((source_epoch, source_end)) = link.source.epoch_end(part, own_epoch)?
    {
        if source_epoch >= own_epoch {
            return Ok(own_end.min(source_end));
        }
        epoch = source_epoch;
    }
    // A log without epochs can only be too short.
    Ok(link.local.bounds(part)?.1.min(link.source.bounds(part)?.1))
}

/// The leader epoch of the record at that offset here, in a log whose last epoch is `epoch`.
fn epoch_at(link: &mut Link, part: &Part, offset: i64, mut epoch: i32) -> Result<i32> {
    while epoch > 0
        && let Some((earlier, end)) = link.local.epoch_end(part, epoch - 1)?
        && end > offset
    {
        epoch = earlier;
    }
    Ok(epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_ranges_leave_out_only_trimmed_partitions() {
        assert_eq!(
            whole_ranges([0, 3, 4].into_iter()),
            "whole:1-2,whole:5-2147483647"
        );
        let crowded = whole_ranges((0..5000).step_by(2));
        assert!(crowded.ends_with(",whole:799-799,whole:801-2147483647"));
    }
}
