//! Reads the partitions of a mirror from both clusters, and compares them.

use crate::cluster::{Cluster, Reader};
use crate::compare::Comparison;
use crate::link::Link;
use crate::offsets::source_groups;
use crate::protocol::Outcome;
use crate::reconcile::cutover::judge_expired;
use crate::service::JobHandle;
use crate::status::statuses;
use crate::{Result, label};
use millstream_client::internal::{At, CopyState, Part, Visibility, in_parallel, lock};
use millstream_formats::internal::ColdSort;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

const THREADS: usize = 4;
const DIFFERENCES_MAX: usize = 1000;

/// `Err` if the logs could not be read, and else whether they are equal.
pub(crate) type Verdict = Result<Result<()>>;

/// Compares these offsets, as far as retention leaves them on both sides. `advance` hears the bytes of each batch.
pub(crate) fn compare_range(
    (source, local): (&mut Cluster, &mut Cluster),
    part: &Part,
    mut offsets: Range<i64>,
    comparison: &mut Comparison,
    advance: &dyn Fn(u64) -> Result<()>,
) -> Verdict {
    loop {
        comparison.start = offsets.start;
        let mut readers =
            [&mut *source, &mut *local].map(|cluster| Reader::new(cluster, part, offsets.clone()));
        loop {
            let [of_source, of_copy] = &mut readers;
            let next = (of_source.peek()?.cloned(), of_copy.peek()?.cloned());
            if readers.iter().any(|reader| reader.is_overtaken) {
                break;
            }
            let before = comparison.bytes;
            let done = match comparison.step(next.0.as_ref(), next.1.as_ref()) {
                Ok([false, false]) => return Ok(Ok(())),
                Ok(done) => done,
                Err(difference) => return Ok(Err(difference)),
            };
            for (reader, _) in readers.iter_mut().zip(done).filter(|(_, is_done)| *is_done) {
                reader.next()?;
            }
            advance(comparison.bytes - before)?;
        }
        let start = source.bounds(part)?.0.max(local.bounds(part)?.0);
        if start <= offsets.start {
            return Err(format!(
                "{} was truncated while it was compared",
                label(part)
            ));
        }
        offsets.start = start;
    }
}

/// The verdict on a compacted partition that was compared up to `from`. Later records may have replaced compared ones.
pub(crate) fn conclude(
    source: &mut Cluster,
    part: &Part,
    from: i64,
    comparison: &mut Comparison,
) -> Verdict {
    if comparison.has_unexplained() {
        let (start, end) = source.bounds(part)?;
        let mut reader = Reader::new(source, part, from.max(start)..end);
        while comparison.has_unexplained()
            && let Some(batch) = reader.next()?
        {
            comparison.explain_by(&batch)?;
        }
    }
    Ok(comparison.finish())
}

/// Compares a mirror's partitions, each time from where it has left off.
#[derive(Default)]
pub(crate) struct Verifier {
    /// The offset up to which each partition is equal.
    verified: BTreeMap<Part, i64>,
    /// The offsets that the source still had at the last comparison, and that this cluster had deleted.
    expired: BTreeMap<Part, Range<i64>>,
    batches: u64,
    bytes: u64,
}

impl Verifier {
    /// Compares the offsets that both sides have of these partitions, which both clusters' metadata must name.
    pub(crate) fn verify(
        &mut self,
        link: &mut Link,
        parts: &[Part],
        job: &JobHandle,
    ) -> Result<Outcome> {
        let starts =
            |cluster: &mut Cluster| cluster.offsets(parts, At::Earliest, Visibility::HighWatermark);
        // The copy's ends come first, so that they are not beyond the source's.
        let (own_starts, own_ends) = (starts(&mut link.local), link.local.ends(parts));
        let (source_starts, source_ends) = (starts(&mut link.source), link.source.ends(parts));
        let (mut work, mut differences, mut uncopied) = (Vec::new(), Vec::new(), 0);
        self.expired.clear();
        for part in parts {
            let bounds = |starts: &BTreeMap<Part, i64>, ends: &BTreeMap<Part, i64>| {
                Some((*starts.get(part)?, *ends.get(part)?))
            };
            let (own_start, own_end) =
                bounds(&own_starts, &own_ends).map_or_else(|| link.local.bounds(part), Ok)?;
            let (start, end) = bounds(&source_starts, &source_ends)
                .map_or_else(|| link.source.bounds(part), Ok)?;
            if own_end > end {
                differences.push(format!(
                    "{}: the copy ends at offset {own_end}, and the source at {end}",
                    label(part)
                ));
                continue;
            }
            uncopied += end - own_end;
            let from = start
                .max(own_start)
                .max(self.verified.get(part).copied().unwrap_or(0));
            if own_start > start {
                self.expired.insert(part.clone(), start..own_start);
            }
            if from < own_end {
                work.push((part, from..own_end));
            }
        }
        let mut names = Vec::from_iter(work.iter().map(|(part, _)| &*part.0));
        names.dedup();
        let compactions = link.compactions(&names)?;
        let (total, read) = (work.len(), AtomicU64::new(self.bytes));
        let (queue, shared) = (
            Mutex::new(work.into_iter().enumerate()),
            Mutex::new((&mut *self, &mut differences)),
        );
        let link = &*link;
        let results = in_parallel(&vec![(); THREADS.min(total)], |()| {
            let (mut source, mut local) = (link.source.aside(), link.local.aside());
            while let Some((number, (part, offsets))) = { lock(&queue).next() } {
                let advance = |bytes: u64| {
                    let before = read.fetch_add(bytes, Ordering::Relaxed);
                    match before >> 20 == (before + bytes) >> 20 {
                        true => Ok(()),
                        false => job.report(format!(
                            "comparing partition {} of {total}: {} MiB",
                            number + 1,
                            before >> 20
                        )),
                    }
                };
                job.check()?;
                let compaction = compactions.get(&part.0).copied().unwrap_or_default();
                let (mut comparison, end) = (Comparison::new(compaction), offsets.end);
                let mut verdict = compare_range(
                    (&mut source, &mut local),
                    part,
                    offsets,
                    &mut comparison,
                    &advance,
                )?;
                if verdict.is_ok() {
                    verdict = conclude(&mut source, part, end, &mut comparison)?;
                }
                let (verifier, differences) = &mut *lock(&shared);
                verifier.batches += comparison.batches;
                verifier.bytes += comparison.bytes;
                match verdict {
                    Ok(()) => drop(verifier.verified.insert(part.clone(), end)),
                    Err(difference) => differences.push(format!("{}: {difference}", label(part))),
                }
            }
            Ok(())
        });
        results.into_iter().collect::<Result<()>>()?;
        differences.cold_sort();
        differences.truncate(DIFFERENCES_MAX);
        let note =
            (uncopied > 0).then(|| format!("the copy ends {uncopied} offsets before the source"));
        let deleted = self.expired.keys().next().map(|part| {
            let (count, name) = (self.expired.len(), label(part));
            format!("the source has older records that this cluster has deleted, in {count} partitions such as {name}")
        });
        Ok(Outcome {
            topics: parts.chunk_by(|a, b| a.0 == b.0).count(),
            partitions: parts.len(),
            batches: self.batches,
            bytes: self.bytes,
            differences,
            notes: note.into_iter().chain(deleted).collect(),
            ..Outcome::default()
        })
    }
}

/// The records that only the source still has, if they count as a loss.
fn missing_records(link: &mut Link, verifier: &Verifier) -> Result<Vec<String>> {
    if verifier.expired.is_empty() {
        return Ok(Vec::new());
    }
    let mut snapshot = source_groups(link, false);
    snapshot.errors.pop().map_or(Ok(()), Err)?;
    let missing = verifier.expired.iter().filter_map(|(part, offsets)| {
        judge_expired(
            &snapshot,
            part,
            offsets.clone(),
            verifier.verified.contains_key(part),
        )
        .err()
    });
    Ok(missing.collect())
}

/// `mirror verify`.
pub(crate) fn verify(link: &mut Link, only: Option<&str>, job: &JobHandle) -> Result<Outcome> {
    if let Some(name) = only {
        link.topics.retain(|topic| topic.name == name);
        if link.topics.is_empty() {
            return Err(format!("{name} is no topic of the mirror"));
        }
    }
    link.source.refresh()?;
    link.local.refresh()?;
    let mut verifier = Verifier::default();
    let mut outcome = verifier.verify(link, &link.parts(), job)?;
    outcome
        .differences
        .extend(missing_records(link, &verifier)?);
    outcome.differences.extend(
        link.topics
            .iter()
            .filter_map(|topic| link.original(topic).err()),
    );
    // The offsets that both sides have may be equal, although the source contradicts the copy.
    let status = link.local.call(statuses)?.take(&link.definition.name)?;
    let stopped = status
        .partitions_in(CopyState::Stopped)
        .filter(|it| link.topic(&it.topic).is_some());
    outcome.differences.extend(stopped.map(|it| {
        let why = it.reason.as_deref().unwrap_or_default();
        format!("{}-{} has stopped: {why}", it.topic, it.partition)
    }));
    let missing = link
        .selected()
        .filter(|it| only.is_none() && link.topic(&it.name).is_none());
    outcome
        .differences
        .extend(missing.map(|topic| format!("{} is not mirrored", topic.name)));
    outcome.differences.truncate(DIFFERENCES_MAX);
    Ok(outcome)
}
