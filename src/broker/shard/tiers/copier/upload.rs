//! The upload of one segment: COPY_SEGMENT_STARTED is committed, the objects are written, COPY_SEGMENT_FINISHED is
//! committed. Each attempt has a new id, so that a late request of an earlier one cannot touch its objects.

use super::{Copier, Failures, RETRY_US, in_state};
use crate::config::TopicTiering;
use crate::job::jobs;
use crate::log::{Corruption, FileKind, Flaw, Segment, Summary, file_name};
use crate::mail::Outbox;
use crate::shard::data::{Leadership, PartitionSlot, Partitions};
use crate::shard::integrity::rewrite_indexes;
use crate::shard::tiers::Tiers;
use crate::store::upload::{Defect, SegmentUpload};
use crate::tiers::RemoteSegments;
use crate::tiers::copy::{self, CopyLag, NextCopy};
use crate::types::{Now, Offset, Uuid};
use millstream_remote::{Error, RemoteStorage, SegmentIndexes, SegmentMetadata, SegmentState};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The uploads of one partition.
#[derive(Default)]
pub(super) struct Uploads {
    current: Option<Attempt>,
    pub(super) failures: Failures,
    /// The producer snapshot at that offset, which no file has.
    rebuilt_snapshot: Option<(Offset, Vec<u8>)>,
}

#[derive(Clone)]
struct Attempt {
    segment: Arc<SegmentMetadata>,
    /// The store's when the attempt began.
    generation: u32,
    is_cancelled: Arc<AtomicBool>,
}

#[derive(Debug)]
pub(crate) struct Uploaded {
    /// The segment's custom metadata.
    result: Result<Option<Box<[u8]>>, Error>,
    defect: Option<Defect>,
    summary: Option<Summary>,
    rebuilt_snapshot: Option<Vec<u8>>,
}

jobs! {
    /// Verifies a segment while it writes its objects.
    UploadSegment(
        disk,
        storage: RemoteStorage,
        segment: Arc<SegmentMetadata>,
        upload: Box<SegmentUpload>,
        snapshot: Option<Vec<u8>>,
        is_cancelled: Arc<AtomicBool>
    ) in RemoteWrite -> Uploaded {
        let (mut reader, files) = match upload.open(disk, snapshot.as_deref(), is_cancelled) {
            Ok(opened) => opened,
            Err(error) => {
                let defect = (error.kind() == std::io::ErrorKind::NotFound).then_some(Defect::Removed);
                return Uploaded { result: Err(Error::local(error)), defect, summary: None, rebuilt_snapshot: None };
            }
        };
        let indexes = SegmentIndexes {
            offset: files.index,
            timestamp: files.time_index,
            producer_snapshot: files.snapshot,
            leader_epoch: files.epochs,
            transaction: files.txn_index,
        };
        let checked = reader.check().map_err(Error::local);
        Uploaded {
            result: checked.and_then(|()| storage.copy_segment(&segment, &mut reader, &indexes)),
            defect: reader.defect,
            summary: reader.summary,
            rebuilt_snapshot: files.is_snapshot_rebuilt.then_some(indexes.producer_snapshot),
        }
    }
}

impl Uploads {
    pub(super) fn current_id(&self) -> Option<Uuid> {
        self.current.as_ref().map(|attempt| attempt.segment.id)
    }

    pub(super) fn cancel(&self) {
        if let Some(attempt) = &self.current {
            attempt.is_cancelled.store(true, Relaxed);
        }
    }

    /// This broker no longer copies the partition.
    pub(super) fn resign(&mut self) {
        self.cancel();
        (self.failures, self.rebuilt_snapshot) = (Failures::default(), None);
    }
}

impl Attempt {
    /// The partition's slot, if this broker still leads with the log that the attempt has read, and needs the segment.
    fn slot_if_wanted(&self, partitions: &mut Partitions) -> Option<PartitionSlot> {
        let (slot, partition) = partitions.leading(self.segment.partition).ok()?;
        let is_wanted = partition.is_tiered()
            && partition.store.generation() == self.generation
            && partition.store.log().log_start() <= self.segment.end_offset
            && !self.is_cancelled.load(Relaxed);
        is_wanted.then_some(slot)
    }

    fn is_of_resigned_only_replica(&self, partitions: &mut Partitions) -> bool {
        let (id, env) = (self.segment.partition, partitions.env());
        let assigned = env.newest_image.partition(id.topic, id.index);
        let is_only = assigned.is_some_and(|(_, it)| it.replicas == [env.config.node_id]);
        is_only && partitions.leading(id).is_err()
    }
}

impl Copier {
    pub(super) fn review_uploads(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        (remote, tiering): (&RemoteSegments, TopicTiering),
        out: &mut Outbox,
    ) {
        let (settings, now_us) = (self.settings(), now.monotonic_us);
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, store, log) = (partition.id, &partition.store, partition.store.log());
        let task = self.tasks.get_mut(&id).expect("it is being reviewed");
        let uploads = &mut task.uploads;
        if uploads.current.is_some() {
            return;
        }
        if let Some(until_us) = uploads.failures.backoff.pending(now_us) {
            return self.schedule(id, until_us);
        }
        let or_retention = |lag, retention| if lag == -1 { retention } else { lag };
        let lag = CopyLag {
            ms: or_retention(tiering.copy_lag_ms, tiering.local_retention_ms),
            bytes: or_retention(tiering.copy_lag_bytes, tiering.local_retention_bytes),
        };
        let copied_end = copy::copied_end(log, remote);
        let (segment, end) =
            match copy::next_copy(log, copied_end, store.sealed_end(), lag, now.wall) {
                NextCopy::Ready(segment, end) => (segment, end),
                NextCopy::Unstable => return self.schedule(id, now_us + RETRY_US),
                NextCopy::None => return uploads.failures = Failures::default(),
            };
        let corruptions = store
            .integrity()
            .corruptions()
            .filter(|it| it.segment == segment.base);
        if let Some(first) = corruptions.min_by_key(|it| it.bytes.start) {
            let (topic, index) = (&partition.topic, id.index);
            let obstacle = describe_obstacle(first, store.directory(), end);
            let message = format!(
                "failed to copy segment {} of {topic}-{index}: {obstacle}",
                segment.base
            );
            let is_only_copy = matches!(partition.leadership, Leadership::Alone)
                && !task.survey.has_failed_in(partition.epoch);
            if is_only_copy && partitions.give_up_corrupt(now, slot, copied_end, out) {
                return self.schedule(id, now_us + RETRY_US);
            }
            // It is logged even if it follows another failure, because it names the remedy.
            uploads.failures.last.take_if(|last| *last != message);
            uploads
                .failures
                .note(partitions.env_mut(), now, &settings, message);
            return self.schedule(id, now_us);
        }
        // Metadata without an epoch is invalid, and the leader of a mirrored partition begins none.
        if log.epochs().epoch_of(end.plus(-1)).is_none() {
            let message = format!(
                "failed to copy segment {} of {}-{}: its records have no leader epoch; a mirrored topic gets one when its mirror ends",
                segment.base, partition.topic, id.index
            );
            uploads.failures.note(env, now, &settings, message);
            return self.schedule(id, now_us);
        }
        if !self.upload_slots.is_free_for(id) {
            return;
        }
        let plugin_limit = env
            .config
            .remote_config()
            .and_then(|it| it.upload_rate_limit());
        let rate = settings
            .copy_bytes_per_second
            .min(plugin_limit.unwrap_or(u64::MAX));
        let window_us = settings.copy_quota_window_us;
        match self.pacer.acquire(now_us, segment.size, rate, window_us) {
            Ok(()) => self.begin_upload(partitions, now, slot, (segment, end), out),
            Err(until_us) => {
                self.upload_slots.throttle(id, until_us);
                self.note_deadline(until_us);
            }
        }
    }

    fn begin_upload(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        (segment, end): (Segment, Offset),
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let log = partition.store.log();
        let metadata = Arc::new(SegmentMetadata {
            topic: partition.topic.clone(),
            partition: partition.id,
            id: Uuid::from_random(env.random.bytes()),
            start_offset: segment.base,
            end_offset: end.plus(-1),
            max_timestamp: segment.largest_timestamp(),
            broker: env.config.node_id,
            event_timestamp: now.wall,
            leader_epochs: copy::epochs_between(log, segment.base, end),
            size: u32::try_from(segment.size).expect("no segment has 2 GiB"),
            custom_metadata: None,
            state: SegmentState::CopyStarted,
            txn_index_empty: !log.has_abort_markers(segment.base..end),
        });
        let attempt = Attempt {
            segment: metadata.clone(),
            generation: partition.store.generation(),
            is_cancelled: Arc::default(),
        };
        let uploads = &mut self
            .tasks
            .get_mut(&partition.id)
            .expect("it is being reviewed")
            .uploads;
        uploads.current = Some(attempt.clone());
        let snapshot = uploads
            .rebuilt_snapshot
            .as_ref()
            .filter(|(offset, _)| *offset == segment.base);
        let job = UploadSegment {
            storage: env.remote_storage.clone().expect("the partition is tiered"),
            segment: metadata.clone(),
            upload: Box::new(partition.store.upload(&segment)),
            snapshot: snapshot.map(|(_, snapshot)| snapshot.clone()),
            is_cancelled: attempt.is_cancelled.clone(),
        };
        self.upload_slots.used += 1;
        env.write_remote_metadata(
            metadata,
            out,
            move |tiers: &mut Tiers, partitions: &mut Partitions, now, out| {
                if attempt.slot_if_wanted(partitions).is_none() {
                    return tiers.copier.abandon(partitions, now, &attempt, None, out);
                }
                tiers.copier.counters.copy_requests += 1;
                partitions.env_mut().submit(
                    job,
                    out,
                    move |tiers: &mut Tiers, partitions, now, uploaded, out| {
                        tiers
                            .copier
                            .uploaded(partitions, now, attempt, uploaded, out);
                    },
                );
            },
        );
    }

    fn uploaded(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        attempt: Attempt,
        uploaded: Uploaded,
        out: &mut Outbox,
    ) {
        let Some(slot) = attempt.slot_if_wanted(partitions) else {
            if uploaded.result.is_ok() && attempt.is_of_resigned_only_replica(partitions) {
                // As after a crash, the next leadership deletes the objects unless the log has lost their records.
                return self.end_upload(partitions, now, &attempt, None, out);
            }
            return self.abandon(partitions, now, &attempt, None, out);
        };
        let segment = &attempt.segment;
        partitions.slot(slot).store.confirm(uploaded.summary);
        match uploaded.defect {
            Some(Defect::Corrupt(corruption)) => partitions.add_corruption(slot, corruption),
            Some(Defect::Gap(gap)) => partitions.add_gap(slot, gap),
            Some(Defect::Indexes(indexes)) => {
                rewrite_indexes(partitions, slot, segment.start_offset, indexes, out)
            }
            Some(Defect::Removed) => partitions.request_file_check(slot),
            Some(Defect::Metadata) | None => {}
        }
        let bytes_max = self.settings().custom_metadata_bytes_max;
        let custom_metadata = match uploaded.result {
            Ok(Some(custom)) if custom.len() > bytes_max => {
                let cause =
                    "its custom metadata exceeds remote.log.metadata.custom.metadata.max.bytes";
                return self.abandon(partitions, now, &attempt, Some(cause.into()), out);
            }
            Ok(custom) => custom,
            Err(error) => {
                return self.abandon(partitions, now, &attempt, Some(error.to_string()), out);
            }
        };
        if let Some(task) = self.tasks.get_mut(&segment.partition) {
            let end = segment.end_offset.plus(1);
            task.uploads.rebuilt_snapshot =
                uploaded.rebuilt_snapshot.map(|snapshot| (end, snapshot));
        }
        let env = partitions.env_mut();
        let mut finished = in_state(segment, SegmentState::CopyFinished, env, now);
        Arc::make_mut(&mut finished).custom_metadata = custom_metadata;
        env.write_remote_metadata(
            finished,
            out,
            move |tiers: &mut Tiers, partitions: &mut Partitions, now, out| {
                let segment = &attempt.segment;
                let remote = partitions.env().remote_segments(segment.partition);
                let recorded =
                    remote.and_then(|remote| remote.get(segment.start_offset, segment.id));
                let is_finished = recorded.is_some_and(|it| it.state == SegmentState::CopyFinished);
                if is_finished {
                    tiers.copier.counters.copy_bytes += u64::from(segment.size);
                }
                let is_refused = !is_finished && attempt.slot_if_wanted(partitions).is_some();
                let failure = is_refused
                    .then(|| "the metadata topic does not list the copy as finished".into());
                tiers
                    .copier
                    .end_upload(partitions, now, &attempt, failure, out);
            },
        );
    }

    /// Nobody else finishes an attempt, so its objects can go whoever leads now.
    fn abandon(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        attempt: &Attempt,
        failure: Option<String>,
        out: &mut Outbox,
    ) {
        let env = partitions.env_mut();
        let segment = in_state(&attempt.segment, SegmentState::DeleteStarted, env, now);
        env.write_remote_metadata(
            segment.clone(),
            out,
            move |tiers: &mut Tiers, partitions: &mut Partitions, _, out| {
                // A leader finds it in its index.
                if partitions.leading(segment.partition).is_err() {
                    tiers
                        .copier
                        .delete_abandoned(partitions.env_mut(), segment, out);
                }
            },
        );
        self.end_upload(partitions, now, attempt, failure, out);
    }

    fn end_upload(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        attempt: &Attempt,
        failure: Option<String>,
        out: &mut Outbox,
    ) {
        let (settings, segment) = (self.settings(), &attempt.segment);
        let (id, topic, base) = (segment.partition, &segment.topic, segment.start_offset);
        self.counters.copy_errors += u64::from(failure.is_some());
        let uploads = self.tasks.get_mut(&id).map(|task| &mut task.uploads);
        if let Some(uploads) = uploads.filter(|it| it.current_id() == Some(segment.id)) {
            uploads.current = None;
            if let Some(cause) = failure {
                let message = format!(
                    "failed to copy segment {base} of {topic}-{}: {cause}",
                    id.index
                );
                uploads
                    .failures
                    .note(partitions.env_mut(), now, &settings, message);
            } else if std::mem::take(&mut uploads.failures).last.is_some() {
                info!(
                    "copies of {topic}-{} to the remote tier work again",
                    id.index
                );
            }
        }
        self.release(partitions, now, |copier| &mut copier.upload_slots, out);
        self.schedule(id, now.monotonic_us);
    }
}

/// Why a segment that ends before `end` waits, and what ends the wait. It is never copied as it is, because replicas
/// would then delete their intact copies.
fn describe_obstacle(corruption: &Corruption, directory: &Path, end: Offset) -> String {
    let (first, last) = (corruption.offsets.start, corruption.offsets.end.plus(-1));
    if corruption.flaw == Flaw::Missing {
        return format!(
            "offsets {first} to {last} are missing until all other replicas have answered; start or reassign those that \
             are down"
        );
    }
    let path = directory.join(file_name(corruption.segment, FileKind::Log));
    format!(
        "offsets {first} to {last} await repair; if no replica has them, stop this broker and give up offsets {first} to \
         {} with `truncate -s {} '{}'`",
        end.plus(-1),
        corruption.bytes.start,
        path.display()
    )
}
