//! `log quarantine export`: the records of quarantine entries as JSON lines that `produce` reads.

use super::batches::{Batch, Next};
use super::describe::record_json;
use super::places::{self, Kind};
use super::quarantine::{Entry, failure};
use super::staged::Staged;
use crate::failure::Failure;
use crate::output::Out;
use millstream::log::{FileKind, Stage};
use millstream::types::Offset;
use millstream::wire::{ControlRecord, control_type};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// Prints every readable record once, and fails afterwards if some were not.
pub(super) fn print(entries: &[Entry], out: &mut Out) -> Result<(), Failure> {
    if let Some(other) = entries.iter().find(|entry| entry.topic != entries[0].topic) {
        let what = format!(
            "the entries are of several topics, such as {} and {}",
            entries[0].topic, other.topic
        );
        return Err(Failure::new(what).advise("choose one with --topic, or name an entry"));
    }
    let mut first_damage = None;
    let mut staged = Staged::default();
    // A replica that has moved away and back has left the same batches in two entries.
    let mut printed = BTreeSet::new();
    let mut entries_by_partition = BTreeMap::<_, usize>::new();
    for entry in entries {
        *entries_by_partition.entry(entry.partition).or_default() += 1;
    }
    for entry in entries {
        let has_sibling = entries_by_partition[&entry.partition] > 1;
        let segments = segments(entry)?;
        let mut markers = Markers::default();
        read(&mut staged, &segments, |batch| Ok(markers.note(batch)))?;
        let damage = read(&mut staged, &segments, |batch| {
            let identity = (entry.partition, batch.header.base_offset, batch.header.crc);
            if batch.header.is_control()
                || markers.is_aborted(batch)
                || has_sibling && !printed.insert(identity)
            {
                return Ok(true);
            }
            print_batch(entry, batch, out)
        })?;
        first_damage = first_damage.or(damage);
    }
    staged.finish()?;
    first_damage.map_or(Ok(()), |place| {
        let what = format!("damaged records were left out, the first in {place}");
        Err(Failure::new(what).advise("`millstream log verify` shows the damage"))
    })
}

/// The entry's segments by offset. The `.swap` file of an interrupted compaction may be the only copy of its records.
fn segments(entry: &Entry) -> Result<Vec<PathBuf>, Failure> {
    let files = places::entries(&entry.path)?.0.into_iter();
    Ok(files
        .filter(|(_, kind)| {
            matches!(
                kind,
                Kind::Segment(_, FileKind::Log, Stage::Live | Stage::Swap)
            )
        })
        .map(|(path, _)| path)
        .collect())
}

/// Gives each intact batch once to `take`, which says whether it could decode it. Returns the first damaged place.
fn read(
    staged: &mut Staged,
    segments: &[PathBuf],
    mut take: impl FnMut(&Batch<'_>) -> Result<bool, Failure>,
) -> Result<Option<String>, Failure> {
    let mut damage = None;
    let mut last = None;
    let overlaps = segments
        .iter()
        .any(|path| path.extension().is_some_and(|stage| stage == "swap"));
    for path in segments {
        let mut batches = staged.open(path)?;
        loop {
            let position = match batches.next().map_err(|error| failure(path, &error))? {
                Next::End | Next::Rest { zero: true, .. } => break,
                Next::Rest { position, .. } => position,
                Next::Batch(batch) if overlaps && Some(batch.header.base_offset) <= last => {
                    continue;
                }
                Next::Batch(batch) if batch.check().is_ok() && take(&batch)? => {
                    last = Some(batch.header.base_offset);
                    continue;
                }
                Next::Batch(batch) => batch.position,
            };
            damage.get_or_insert_with(|| format!("{} at byte {position}", path.display()));
        }
    }
    Ok(damage)
}

fn print_batch(entry: &Entry, batch: &Batch<'_>, out: &mut Out) -> Result<bool, Failure> {
    let mut printed = Ok(());
    let decoded = batch.records(|header, record| {
        let mut line = record_json(header, record, false);
        if let Some(object) = line.as_object_mut() {
            object.shift_remove("type");
            object.shift_insert(0, "topic".into(), entry.topic.as_str().into());
            object.shift_insert(1, "partition".into(), entry.partition.into());
        }
        if printed.is_ok() {
            printed = out.object(&line);
        }
    });
    printed.map(|()| decoded.is_ok())
}

/// Whether each transaction marker aborts, by producer id and offset.
#[derive(Default)]
struct Markers(BTreeMap<(i64, Offset), bool>);

impl Markers {
    fn note(&mut self, batch: &Batch<'_>) -> bool {
        if !batch.header.is_control() {
            return true;
        }
        let decoded = batch.records(|header, record| {
            let kind = ControlRecord::decode_key(record.key.unwrap_or_default());
            let aborts = matches!(kind, Ok(control_type::ABORT));
            self.0
                .insert((header.producer_id.0, header.base_offset), aborts);
        });
        decoded.is_ok()
    }

    fn is_aborted(&self, batch: &Batch<'_>) -> bool {
        let producer = batch.header.producer_id.0;
        let next = self.0.range((producer, batch.header.base_offset)..).next();
        batch.header.is_transactional()
            && next.is_some_and(|((owner, _), aborts)| *owner == producer && *aborts)
    }
}
