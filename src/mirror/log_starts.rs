//! The copy follows the source's log start offsets, so that records which the source has deleted are deleted here too.
//!
//! A log also starts later when it has lost its first segment. The copy may then have the only records, so it keeps what a
//! Millstream source reports as lost.

use crate::link::Link;
use crate::status::statuses;
use crate::{Result, label};
use millstream_client::internal::{At, CopyState, Part, Visibility};
use std::collections::BTreeMap;
use std::ops::Range;

/// The offsets that each partition has lost just before the source's log start. The source forgets them at its restart.
pub(crate) type Losses = BTreeMap<Part, Range<i64>>;

/// Deletes the records of these sorted partitions that lie before the source's log start. With `is_final`, a partition
/// that cannot follow now is an error; otherwise it waits for the next call.
pub(crate) fn follow(
    link: &mut Link,
    parts: &[Part],
    losses: &mut Losses,
    is_final: bool,
) -> Result<()> {
    let [own_starts, source_starts] = [&mut link.local, &mut link.source]
        .map(|cluster| cluster.offsets(parts, At::Earliest, Visibility::HighWatermark));
    let mut behind = BTreeMap::new();
    for part in parts {
        match own_starts.get(part).zip(source_starts.get(part)) {
            Some((own, source)) if own < source => drop(behind.insert(part, (*own, *source))),
            None if is_final => {
                return Err(format!("the log start of {} is unknown", label(part)));
            }
            _ => {}
        }
    }
    losses.retain(|part, lost| {
        source_starts
            .get(part)
            .is_none_or(|start| *start == lost.end)
            && parts.binary_search(part).is_ok()
    });
    let mut reports = BTreeMap::new();
    for (part, (_, source)) in &mut behind {
        if !losses.contains_key(*part)
            && let Some(leader) = link.source.partition(part).and_then(|it| it.leader)
        {
            let report = reports.entry(leader).or_insert_with(|| {
                let health = link
                    .source
                    .call(|admin| Ok(admin.reported_health(leader, false)));
                health.ok().flatten().unwrap_or_default()
            });
            let mut lost = report.lost.iter();
            let lost = lost.find(|it| {
                (&it.topic, it.partition) == (&part.0, part.1) && it.last == *source - 1
            });
            losses.extend(lost.map(|it| ((*part).clone(), it.first..*source)));
        }
        *source = losses.get(*part).map_or(*source, |lost| lost.start);
    }
    behind.retain(|_, (own, source)| own < source);
    if behind.is_empty() {
        return Ok(());
    }
    let status = link.local.call(statuses)?.take(&link.definition.name)?;
    let mut starts = BTreeMap::new();
    for partition in &status.partitions {
        let part = (partition.topic.clone(), partition.partition);
        let Some(&(own, source)) = behind.get(&part) else {
            continue;
        };
        // In any other state the source may contradict the copy, which may then have the only records.
        let start = match partition.state {
            CopyState::Copying if source <= partition.end => source,
            CopyState::Sealed => source.min(partition.end),
            _ if is_final => return Err(format!("{} is not sealed yet", label(&part))),
            _ => continue,
        };
        if own < start {
            starts.insert(part, start);
        }
    }
    link.local.delete_records(&starts)
}
