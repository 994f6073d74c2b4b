//! Compares a partition's objects with its index, and records the segments that `__remote_log_metadata` has lost.
//!
//! A leader does so once in each leader epoch, and any replica before it gives up corrupt or missing records, and after its
//! broker has skipped records of that topic. The order is: list the objects, read the topic to its end, download the
//! manifests that the index lacks (`tiers::rebuild`).

use super::deletion::BATCH_SEGMENTS;
use super::{Copier, Failures, RETRY_US};
use crate::integrity::RemoteSearch;
use crate::job::jobs;
use crate::log::Log;
use crate::mail::Outbox;
use crate::mutation::bug::Bug;
use crate::shard::data::{Leadership, Partition, PartitionSlot, Partitions};
use crate::shard::tiers::{Tiers, is_being_restored};
use crate::tiers::RemoteSegments;
use crate::tiers::rebuild::{self, Fork, Surveyor};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, Uuid};
use millstream_remote::{
    ErrorKind, METADATA_TOPIC, RemoteStorage, Result, SegmentMetadata, SegmentState, StoredSegment,
};
use std::ops::Range;
use std::sync::Arc;

/// While offsets are missing, a survey is repeated after so many task intervals: an operator may have put objects back.
const REPEAT_INTERVALS: u64 = 10;

/// A failed download discards its whole batch of manifests, so with one attempt each a store that fails some of its
/// requests would hardly ever complete a survey.
const MANIFEST_ATTEMPTS: u32 = 3;

/// The store counts as unavailable when so many of a shard's surveys have failed in a row.
const OUTAGE_FAILURES: u32 = 3;

/// What a shard's surveys show of the store, so that partitions need not each wait for their own to time out.
#[derive(Default)]
pub(super) struct Outage {
    failures: u32,
    last_failure_us: u64,
}

impl Outage {
    fn note_failure(&mut self, now_us: u64) {
        (self.failures, self.last_failure_us) = (self.failures.saturating_add(1), now_us);
    }

    /// It holds only right after a failure, when the tasks that wait for a slot are reviewed.
    pub(super) fn is_evident(&self, now_us: u64) -> bool {
        self.failures >= OUTAGE_FAILURES && now_us < self.last_failure_us + RETRY_US
    }
}

/// The surveys of one partition.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) failures: Failures,
    /// The first offsets that neither tier has.
    pub(super) missing: Option<Range<Offset>>,
    /// The span of the remote records that the log has replaced or lacks.
    pub(super) hidden: Option<Range<Offset>>,
    /// As [`read_newest`], while the survey of a replica that is to lead is running.
    newest: Option<Vec<SegmentMetadata>>,
    /// The last survey has found no manifest.
    pub(super) is_store_empty: bool,
    /// A survey has listed manifests that the index lacks, and none has completed since.
    has_unrecorded: bool,
    is_running: bool,
    /// The leader epoch of the last survey that has ended, also with a failure.
    attempted_in: Option<LeaderEpoch>,
    completed: Option<Occasion>,
    repeat_us: Option<u64>,
}

/// What a survey began under.
#[derive(Clone, Copy)]
pub(super) struct Occasion {
    pub(super) epoch: LeaderEpoch,
    /// As [`RemoteSegments::gap_count`].
    pub(super) gaps: u32,
    /// The replica waits to lead.
    pub(super) is_resuming: bool,
}

/// A survey in flight.
struct Run {
    id: PartitionId,
    occasion: Occasion,
    search: Option<RemoteSearch>,
    /// The listed segments that are still to be looked at.
    listed: Vec<StoredSegment>,
    /// As [`rebuild::abandoned`], for the search.
    abandoned: Vec<(Offset, Uuid)>,
    is_store_empty: bool,
    recorded: usize,
    has_written: bool,
    fork: Option<Fork>,
}

/// What the store has of a partition.
#[derive(Debug)]
pub(crate) struct Listing {
    /// Those that have a manifest.
    segments: Vec<StoredSegment>,
    newest: Option<Vec<SegmentMetadata>>,
}

jobs! {
    ListManifests(_disk, storage: RemoteStorage, topic: Arc<str>, id: PartitionId, reads_newest: bool)
        in RemoteWrite -> Result<Listing>
    {
        let mut segments = storage.list_partition(&topic, id)?;
        segments.retain(|stored| stored.manifest_size.is_some());
        let newest = reads_newest.then(|| read_newest(&storage, &segments)).flatten();
        Ok(Listing { segments, newest })
    }

    /// The metadata of those segments whose objects are complete.
    ReadManifests(_disk, storage: RemoteStorage, listed: Vec<StoredSegment>) in RemoteWrite -> Result<Vec<SegmentMetadata>> {
        listed.iter().filter_map(|stored| read_manifest(&storage, stored).transpose()).collect()
    }
}

/// The segments with which the store's records end, if their manifests can be read. Replicas roll at different offsets, so
/// the last upload need not have the highest start offset.
fn read_newest(storage: &RemoteStorage, listed: &[StoredSegment]) -> Option<Vec<SegmentMetadata>> {
    let highest = listed.last()?;
    let latest = listed.iter().max_by_key(|it| it.modified_ms);
    let newest = std::iter::once(highest).chain(latest.filter(|it| it.id != highest.id));
    newest
        .map(|it| Some(storage.describe(it).ok()?.0))
        .collect()
}

fn read_manifest(
    storage: &RemoteStorage,
    stored: &StoredSegment,
) -> Result<Option<SegmentMetadata>> {
    let mut described = storage.describe(stored);
    for _ in 1..MANIFEST_ATTEMPTS {
        if described
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Retriable)
        {
            described = storage.describe(stored);
        }
    }
    let why = match described {
        Ok((segment, manifest)) => {
            let is_complete = stored.log_size == Some(manifest.log_object_size())
                && stored.indexes_size == Some(manifest.indexes_object_size());
            if is_complete || segment.is_borrowed() {
                return Ok(Some(segment));
            }
            "its objects do not have the sizes that its manifest gives".to_owned()
        }
        Err(error) => match error.kind() {
            // It has been deleted since the listing.
            ErrorKind::MissingObject => return Ok(None),
            ErrorKind::Damaged | ErrorKind::Unsupported => error.to_string(),
            ErrorKind::Retriable
            | ErrorKind::Denied
            | ErrorKind::MissingBucket
            | ErrorKind::Local => return Err(error),
        },
    };
    warn!("cannot add {} to {METADATA_TOPIC}: {why}", stored.name());
    Ok(None)
}

impl Survey {
    /// None is needed in the leader epoch in which the log is new.
    pub(super) fn new(new_in: Option<LeaderEpoch>) -> Survey {
        let occasion = new_in.map(|epoch| Occasion {
            epoch,
            gaps: 0,
            is_resuming: false,
        });
        Survey {
            attempted_in: new_in,
            completed: occasion,
            ..Survey::default()
        }
    }

    pub(super) fn was_attempted_in(&self, epoch: LeaderEpoch) -> bool {
        self.attempted_in == Some(epoch)
    }

    pub(super) fn has_failed_in(&self, epoch: LeaderEpoch) -> bool {
        self.was_attempted_in(epoch) && self.failures.last.is_some()
    }

    pub(super) fn is_complete_in(&self, epoch: LeaderEpoch) -> bool {
        self.completed.is_some_and(|it| it.epoch == epoch)
    }

    pub(super) fn covers(&self, wanted: Occasion) -> bool {
        self.completed.is_some_and(|it| {
            it.epoch == wanted.epoch
                && it.gaps >= wanted.gaps
                && (it.is_resuming || !wanted.is_resuming)
        })
    }

    /// Whether the remote tier is known to end within the log although no survey has completed: by the store's listing, or
    /// else by the index, if that is current.
    pub(super) fn shows_level(&self, log: &Log, remote: Option<&RemoteSegments>) -> bool {
        match &self.newest {
            Some(newest) => !newest.iter().any(|it| rebuild::is_beyond(log, it)),
            None => !self.has_unrecorded && remote.is_some_and(|it| rebuild::is_level(log, it)),
        }
    }

    /// The store has changed behind the index.
    pub(super) fn invalidate(&mut self) {
        self.completed = None;
    }
}

impl Copier {
    /// For a replica that has taken its role. `is_round` is set once in each task interval.
    pub(super) fn review_survey(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        (slot, remote): (PartitionSlot, &RemoteSegments),
        is_round: bool,
        out: &mut Outbox,
    ) {
        let pause_us = self.interval_us().saturating_mul(REPEAT_INTERVALS);
        let partition = partitions.slot(slot);
        let (id, leads) = (partition.id, partition.leadership.leads());
        let survey = &mut self.task(id).survey;
        if !leads {
            survey.missing = None;
        } else if is_round || survey.missing.is_some() {
            survey.missing = rebuild::missing(partition.store.log(), remote);
        }
        if !leads {
            survey.hidden = None;
        } else if is_round {
            let hidden = rebuild::hidden(partition.store.log(), remote);
            if let (None, Some(Range { start, end })) = (&survey.hidden, &hidden) {
                warn!(
                    "the store keeps other records for offsets {start} to {} of {}-{} than the log has",
                    end.plus(-1),
                    partition.topic,
                    id.index
                );
            }
            survey.hidden = hidden;
        }
        if survey.missing.is_none() {
            survey.repeat_us = None;
        } else if *survey
            .repeat_us
            .get_or_insert(now.monotonic_us.saturating_add(pause_us))
            <= now.monotonic_us
        {
            survey.invalidate();
        }
        let integrity = partition.store.integrity();
        let has_search = integrity.pending_remote_search(partition.epoch).is_some();
        if !leads && !remote.has_gaps() && !has_search {
            survey.failures = Failures::default();
            return;
        }
        let occasion = Occasion {
            epoch: partition.epoch,
            gaps: remote.gap_count(),
            is_resuming: false,
        };
        self.survey(partitions, now, id, occasion, out);
    }

    /// Begins a survey unless one has covered the occasion.
    pub(super) fn survey(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        occasion: Occasion,
        out: &mut Outbox,
    ) {
        let integrity = partitions.by_id(id).map(|it| it.store.integrity());
        let search = integrity.and_then(|it| it.pending_remote_search(occasion.epoch));
        let task = self.task(id);
        let (survey, topic) = (&mut task.survey, task.topic.clone());
        if survey.is_running {
            return;
        }
        if survey.covers(occasion) && search.is_none() {
            // A search that has failed may have ended with its log.
            survey.failures = Failures::default();
            return;
        }
        // A restore writes manifests first, and then records them in its own order.
        if is_being_restored(partitions, id) {
            survey.attempted_in = Some(occasion.epoch);
            return;
        }
        if let Some(until_us) = survey.failures.backoff.pending(now.monotonic_us) {
            return self.schedule(id, until_us);
        }
        // Producers wait for it.
        if occasion.is_resuming && !self.deletion_slots.is_free() {
            return self.deletion_slots.queue_first(id);
        }
        if !self.deletion_slots.is_free_for(id) {
            return;
        }
        self.deletion_slots.used += 1;
        self.task(id).survey.is_running = true;
        let env = partitions.env_mut();
        let storage = env.remote_storage.clone().expect("the partition is tiered");
        let run = Run {
            id,
            occasion,
            search,
            listed: Vec::new(),
            abandoned: Vec::new(),
            is_store_empty: true,
            recorded: 0,
            has_written: false,
            fork: None,
        };
        let job = ListManifests {
            storage,
            topic,
            id,
            reads_newest: occasion.is_resuming,
        };
        env.submit(
            job,
            out,
            move |tiers: &mut Tiers, partitions, now, listed, out| {
                tiers.copier.listed(partitions, now, run, listed, out);
            },
        );
    }

    fn listed(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut run: Run,
        listed: Result<Listing>,
        out: &mut Outbox,
    ) {
        let listing = match listed {
            Ok(listed) => listed,
            Err(error) => {
                self.outage.note_failure(now.monotonic_us);
                return self.end_survey(partitions, now, &run, Err(error), out);
            }
        };
        self.outage = Outage::default();
        self.checks.answered_us = now.monotonic_us;
        if let Some(task) = self.tasks.get_mut(&run.id) {
            task.survey.newest = listing.newest;
        }
        run.listed = listing.segments;
        run.is_store_empty = run.listed.is_empty();
        if run.is_store_empty || Bug::RemoteMetadataNotRebuilt.is_planted() {
            return self.end_survey(partitions, now, &run, Ok(true), out);
        }
        // The metadata topic may be unavailable, and other partitions need their listings to take writes.
        let yields_slot = run.occasion.is_resuming && run.subject(partitions).is_none();
        if yields_slot {
            self.schedule(run.id, now.monotonic_us);
            self.release(partitions, now, |copier| &mut copier.deletion_slots, out);
        }
        partitions.env_mut().refresh_remote_metadata(
            run.id,
            out,
            move |tiers: &mut Tiers, partitions: &mut Partitions, now, out| {
                tiers.copier.deletion_slots.used += usize::from(yields_slot);
                let Some((partition, remote)) = run.subject(partitions) else {
                    return tiers
                        .copier
                        .end_survey(partitions, now, &run, Ok(false), out);
                };
                let (tier, surveyor) = ((partition.store.log(), remote), run.surveyor(partition));
                let damaged = run.search.as_ref().map(|it| &it.offsets);
                if let Some(damaged) = damaged {
                    run.abandoned = rebuild::abandoned(tier, &run.listed, damaged);
                }
                run.listed =
                    rebuild::unrecorded(tier, std::mem::take(&mut run.listed), surveyor, damaged);
                run.listed.reverse();
                tiers.copier.read_manifests(partitions, now, run, out);
            },
        );
    }

    /// Continues with the oldest segments that remain.
    fn read_manifests(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut run: Run,
        out: &mut Outbox,
    ) {
        if run.listed.is_empty() {
            return self.end_survey(partitions, now, &run, Ok(true), out);
        }
        if let Some(task) = self.tasks.get_mut(&run.id) {
            task.survey.has_unrecorded = true;
        }
        let rest = run.listed.len().saturating_sub(BATCH_SEGMENTS);
        let env = partitions.env_mut();
        let job = ReadManifests {
            storage: env.remote_storage.clone().expect("the partition is tiered"),
            listed: run.listed.split_off(rest),
        };
        env.submit(
            job,
            out,
            move |tiers: &mut Tiers, partitions, now, segments, out| match segments {
                Ok(segments) => tiers.copier.record(partitions, now, run, segments, out),
                Err(error) => tiers
                    .copier
                    .end_survey(partitions, now, &run, Err(error), out),
            },
        );
    }

    fn record(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut run: Run,
        mut segments: Vec<SegmentMetadata>,
        out: &mut Outbox,
    ) {
        let Some((partition, remote)) = run.subject(partitions) else {
            return self.end_survey(partitions, now, &run, Ok(false), out);
        };
        if matches!(partition.leadership, Leadership::Alone) {
            let (tiers, me) = (
                (partition.store.log(), remote),
                partitions.env().config.node_id,
            );
            run.fork = run.fork.or_else(|| Fork::find(tiers, &segments, me));
            if let Some(fork) = run.fork {
                fork.separate(tiers, &mut segments);
            }
        }
        let (log, surveyor) = (partition.store.log(), run.surveyor(partition));
        let damaged = run.search.as_ref().map(|it| &it.offsets);
        let mut records = rebuild::records(remote, segments, |segment| {
            rebuild::is_only_source((log, remote), segment, surveyor, damaged)
        });
        run.has_written |= !records.is_empty();
        let is_finished = |it: &&SegmentMetadata| it.state == SegmentState::CopyFinished;
        run.recorded += records.iter().filter(is_finished).count();
        let Some(last) = records.pop() else {
            return self.read_manifests(partitions, now, run, out);
        };
        // The records of one partition are committed in order.
        let env = partitions.env_mut();
        for record in records {
            env.write_remote_metadata(Arc::new(record), out, |_: &mut Tiers, _, _, _| {});
        }
        env.write_remote_metadata(
            Arc::new(last),
            out,
            move |tiers: &mut Tiers, partitions: &mut Partitions, now, out| {
                tiers.copier.read_manifests(partitions, now, run, out);
            },
        );
    }

    /// The result says whether the survey is complete, or was given up.
    fn end_survey(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        run: &Run,
        result: Result<bool>,
        out: &mut Outbox,
    ) {
        let (settings, index) = (self.settings(), run.id.index);
        if let Some(task) = self.tasks.get_mut(&run.id) {
            let (survey, topic) = (&mut task.survey, &task.topic);
            if run.recorded > 0 {
                warn!(
                    "added {} remote segments of {topic}-{index} to {METADATA_TOPIC} from their manifests",
                    run.recorded
                );
            }
            (survey.is_running, survey.attempted_in) = (false, Some(run.occasion.epoch));
            survey.newest = None;
            match result {
                Ok(true) => {
                    (survey.completed, survey.repeat_us) = (Some(run.occasion), None);
                    (survey.failures, survey.is_store_empty) =
                        (Failures::default(), run.is_store_empty);
                    survey.has_unrecorded = false;
                    task.is_round_due = true;
                    // A segment that was only started may be finished by the next survey.
                    let search = run.search.as_ref().filter(|_| !run.has_written);
                    if let (Some(search), Some(slot)) = (search, partitions.slot_of(run.id)) {
                        let store = &mut partitions.slot(slot).store;
                        store.repairs().set_abandoned_uploads(run.abandoned.clone());
                        store.repairs().complete_remote_search(search);
                        if store.integrity().known_gaps().next().is_some() {
                            partitions.want_repair(run.id);
                        }
                    }
                }
                Ok(false) => {
                    let (first_ms, max_ms) =
                        (settings.retry_backoff_ms, settings.retry_backoff_ms_max);
                    let backoff = &mut survey.failures.backoff;
                    backoff.pause(now.monotonic_us, first_ms, max_ms, 1.0);
                }
                Err(error) => {
                    let message =
                        format!("failed to list the remote segments of {topic}-{index}: {error}");
                    let env = partitions.env_mut();
                    survey.failures.note(env, now, &settings, message);
                }
            }
        }
        self.release(partitions, now, |copier| &mut copier.deletion_slots, out);
        self.schedule(run.id, now.monotonic_us);
    }
}

impl Run {
    fn surveyor(&self, partition: &Partition) -> Surveyor {
        match partition.leadership {
            Leadership::Alone => Surveyor::Sole,
            _ if self.occasion.is_resuming => Surveyor::Sole,
            Leadership::Leading(_) => Surveyor::Leader,
            Leadership::Following { .. } => Surveyor::Follower,
        }
    }

    /// The partition and its index, unless the leader epoch has changed.
    fn subject<'a>(
        &self,
        partitions: &'a Partitions,
    ) -> Option<(&'a Partition, &'a RemoteSegments)> {
        let partition = partitions.by_id(self.id)?;
        let remote = partitions.env().remote_segments(self.id)?;
        let is_current =
            partition.epoch == self.occasion.epoch && remote.is_current_in(partition.epoch);
        is_current.then_some((partition, &**remote))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_evident_only_right_after_several_failures() {
        let mut outage = Outage::default();
        let evident = [10, 20, 30].map(|now_us| {
            outage.note_failure(now_us);
            outage.is_evident(now_us)
        });
        assert_eq!(evident, [false, false, true]);
        assert!(!outage.is_evident(30 + RETRY_US));
    }
}
