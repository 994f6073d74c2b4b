//! The log's state and what moves it. `next_offset` and the tail that runs ahead are tentative; all
//! else says what is complete.

use super::aborted::Aborted;
use super::batch_order::Trusted;
use super::derive::{Derived, Entered};
use super::epochs::Epochs;
use super::failed_batches::FailedBatches;
use super::index::{Indexes, OffsetIndex};
use super::producers::{Ended, Marker, Objection, Producer, ProducerState, Producers};
use super::proven::Proven;
use super::recent::{IndexCache, Place, Recent};
use super::segment::{Segment, Tail};
use super::tier::PendingSkip;
use super::transactions::AppendOrigin;
use super::unconfirmed::Unconfirmed;
use crate::batch::Header;
use crate::mutation::{Mutation, planted};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Offset, Prefetch, ProducerEpoch, ProducerId, Timestamp};
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

/// What a log needs to know of its topic's and its broker's configuration.
#[derive(Clone, PartialEq, Debug)]
pub struct LogConfig {
    /// `segment.bytes`: a segment does not grow beyond it.
    pub segment_bytes: u64,
    /// `segment.ms`; for a compacted topic the lesser of it and `max.compaction.lag.ms`.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: segments roll earlier by a random time below it.
    pub segment_jitter_ms: i64,
    /// Any number, different for each log: what that random time is drawn from.
    pub jitter_seed: u64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u64,
    /// `segment.index.bytes`: the largest index.
    pub index_bytes_max: usize,
    /// `cleanup.policy` contains `compact`.
    pub compact: bool,
    /// `producer.id.expiration.ms`.
    pub producer_expiration_ms: i64,
    /// `flush.messages`: with so many records that are not durable, the replica stands where it did until
    /// they are. `i64::MAX` for never.
    pub flush_messages: i64,
    /// Batches whose places are remembered for readers at the tail.
    pub recent_batches: usize,
    /// Bytes of sealed segments' indexes that are kept in memory.
    pub index_cache_bytes: usize,
}

/// The end of the high watermark's reach, and where that is in the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Mark {
    pub(super) offset: Offset,
    pub(super) segment: Offset,
    /// At or before the first batch that is not covered.
    pub(super) position: u64,
}

/// The segment that is written to.
#[derive(Clone, Debug)]
pub(super) struct Active {
    pub(super) tail: Tail,
    pub(super) indexes: Indexes,
    pub(super) proven: Proven,
    pub(super) modified: Timestamp,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct StagedBatch {
    /// As it will stand in the file, but for the CRC.
    pub(super) header: Header,
    pub(super) size: u32,
    /// The largest timestamp of its records.
    pub(super) time: Timestamp,
    /// How it ends its producer's transaction.
    pub(super) marker: Option<Marker>,
    pub(super) producer: ProducerAhead,
    pub(super) segment: Offset,
    pub(super) position: u64,
    pub(super) now: Timestamp,
}

/// How a staged batch bears on the state against which its producer's next batch is checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProducerAhead {
    /// It has no producer, or a leader has checked it.
    Untracked,
    /// It is the oldest staged batch, and its producer's only one. Most complete before another follows, so the state
    /// is computed on demand.
    Deferred,
    /// It counts in `Log::producers_ahead`.
    Counted,
}

impl StagedBatch {
    /// Its producer's state after it.
    fn producer_after(&self, known: Option<&Producer>) -> Producer {
        let header = &self.header;
        match self.marker {
            None => Producer::after(known, header, header.base_offset, self.time, self.now),
            Some(marker) => Producer::after_marker(known, header, marker, self.now),
        }
    }
}

/// One partition's log. See the module's page for the order of calls.
#[derive(Clone, Debug)]
pub struct Log {
    /// The same for many logs, mostly: one copy stays in the processor's caches, a copy each does not.
    pub(super) config: Arc<LogConfig>,
    pub(super) sealed: VecDeque<Segment>,
    pub(super) active: Active,
    pub(super) log_start: Offset,
    /// See [`Log::local_log_start`].
    pub(super) local_start: Offset,
    pub(super) is_tiered: bool,
    pub(super) high: Mark,
    pub(super) log_end: Offset,
    /// Everything before is durable.
    flushed: Offset,
    /// Records before this offset may be only in memory until they are flushed, so they await a flush even if
    /// `flush.messages` has been raised since.
    pub(crate) volatile_end: Offset,
    /// See [`Log::replica_end`].
    replica_end: Offset,
    /// Segments below have been compacted.
    pub(super) cleaned: Offset,
    /// Segments below may hold batches without records.
    pub(super) emptied_below: Offset,
    pub(super) epochs: Epochs,
    pub(super) producers: Producers,
    /// The transactions that were aborted, by their markers: 32 bytes each, while their batches and the
    /// marker take hundreds.
    pub(super) aborted: VecDeque<Aborted>,
    /// Where those transactions begin that are open, or whose end is not committed.
    pub(super) open: SortedMap<Offset, Mark>,
    /// The markers that have ended a transaction and are not committed, by its first offset.
    pub(super) ended: SortedMap<Offset, Offset>,
    pub(super) recent: Recent,
    pub(crate) trusted: Trusted,
    pub(super) indexes: IndexCache,
    pub(super) staged: VecDeque<StagedBatch>,
    pub(super) ahead: Tail,
    /// Producers with staged batches, as they will be, and how many batches those are.
    producers_ahead: SortedMap<ProducerId, (Producer, usize)>,
    failed_batches: FailedBatches,
    /// A refused batch was due to roll: the next one does.
    pub(super) roll_due: bool,
    /// The place of the sealed segment that was read last: a consumer of a backlog stays in one for long.
    pub(super) last_read: usize,
    /// Compaction keeps expired tombstones and markers, because a replica may lack them.
    pub(super) keeps_tombstones: bool,
    /// When this replica last noted that it had all committed records, and its high watermark then.
    pub(crate) caught_up: Option<(Timestamp, Offset)>,
    /// The disk was too full for the derived files when the log was loaded.
    lacks_derived_files: bool,
    /// Loading it may have added an entry to the quarantine.
    pub(crate) has_quarantined: bool,
    pub(crate) pending_skip: PendingSkip,
    /// What loading it has left for the other replicas to repair.
    pub(crate) damage: Option<Box<super::Damage>>,
    /// What loading it has found of the agreed start, for its store.
    pub(crate) agreed_start: Option<Box<super::AgreedStart>>,
    /// The offsets of the batch that was last when the log was opened, if its epoch was news to the epoch checkpoint.
    pub(super) doubted_batch: Option<std::ops::Range<Offset>>,
    /// A local batch for which the epoch checkpoint had a later epoch, and was believed, when the log was opened.
    pub(crate) disputed_batch: Option<Box<Header>>,
    /// The checkpoint's epoch of the last remote-only record, if a local batch has overruled it.
    pub(super) overruled_epoch: Option<LeaderEpoch>,
    pub(crate) unconfirmed: Unconfirmed,
    /// The high watermark follows [`Log::replica_end`] by itself.
    is_sole_replica: bool,
}

/// Where a batch is to be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Staged {
    /// The first record's offset, to be put into the header.
    pub base_offset: Offset,
    /// The last record's offset.
    pub last_offset: Offset,
    /// The base of the segment it goes to.
    pub segment: Offset,
    /// Where in that segment.
    pub position: u64,
    /// Bytes.
    pub size: u32,
    /// The segment does not exist yet: [`Log::roll`] to it when everything staged before is complete.
    pub roll_first: bool,
}

/// Why a batch is not appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refused {
    /// It is there already: the producer gets the same answer again (KIP-98), once `completed`.
    Duplicate {
        /// The first record's offset.
        base_offset: Offset,
        /// The last record's offset.
        last_offset: Offset,
        /// The largest timestamp of the batch that is there.
        append_time: Timestamp,
        /// Whether it is on the file; else it is staged, and done when [`Log::log_end`] has passed
        /// `last_offset`.
        completed: bool,
    },
    /// OUT_OF_ORDER_SEQUENCE_NUMBER (45).
    OutOfOrderSequence {
        /// The last sequence number that the log has, or -1.
        last_sequence: i32,
    },
    /// An earlier batch of its producer was lost to a failed append, and has to come first: KAFKA_STORAGE_ERROR (56).
    BehindFailedBatch,
    /// INVALID_PRODUCER_EPOCH (47).
    StaleEpoch {
        /// The producer's epoch.
        current: ProducerEpoch,
    },
    /// Its producer has a transaction open, of which it is no part: INVALID_TXN_STATE (48).
    BesideTransaction,
    /// Larger than `segment.bytes`: RECORD_LIST_TOO_LARGE (18).
    SegmentTooSmall,
}

/// What [`Log::complete`] has moved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Completed {
    /// The first offset that is new.
    pub from: Offset,
    /// The log's end now.
    pub log_end: Offset,
    /// Bytes that are new.
    pub bytes: u64,
    /// `leader-epoch-checkpoint` is to be written anew.
    pub epochs_changed: bool,
}

/// The derived files of a segment that is complete (at a roll) or at rest (at a clean stop).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sealed {
    /// The segment.
    pub base: Offset,
    /// Bytes of its `.log`, to which the file is to be trimmed.
    pub size: u64,
    /// When its last record was appended, which the file is to say after it was trimmed.
    pub modified: Timestamp,
    /// Its `.index`.
    pub index: Bytes,
    /// Its `.timeindex`.
    pub timeindex: Bytes,
    /// Its `.txnindex`, if a transaction was aborted in it.
    pub txnindex: Option<Bytes>,
    /// The producer snapshot and the offset that names it; none if nothing came since the last one.
    pub snapshot: Option<(Offset, Vec<u8>)>,
}

impl Log {
    /// A log without records, its first segment at `base`.
    pub fn empty(config: impl Into<Arc<LogConfig>>, base: Offset, created: Timestamp) -> Log {
        let config = config.into();
        let tail = Tail::new(&config, base, created);
        let active = Active {
            tail,
            indexes: Indexes::default(),
            proven: Proven::default(),
            modified: created,
        };
        let producers = Producers::none(base);
        Log::assemble(
            config,
            VecDeque::new(),
            active,
            base,
            base,
            Epochs::default(),
            (producers, VecDeque::new()),
        )
    }

    /// A log from its parts, nothing staged, the high watermark at its end.
    pub(super) fn assemble(
        config: Arc<LogConfig>,
        sealed: VecDeque<Segment>,
        active: Active,
        log_start: Offset,
        log_end: Offset,
        epochs: Epochs,
        (producers, aborted): (Producers, VecDeque<Aborted>),
    ) -> Log {
        let mut log = Log {
            recent: Recent::new(config.recent_batches),
            trusted: Trusted::default(),
            indexes: IndexCache::new(config.index_cache_bytes),
            ahead: active.tail,
            high: Mark {
                offset: log_end,
                segment: active.tail.base,
                position: active.tail.size,
            },
            config,
            sealed,
            active,
            log_start,
            local_start: log_start,
            is_tiered: false,
            log_end,
            flushed: log_end,
            volatile_end: Offset(i64::MIN),
            replica_end: log_end,
            cleaned: Offset(0),
            emptied_below: Offset(0),
            epochs,
            producers,
            aborted,
            open: SortedMap::new(),
            ended: SortedMap::new(),
            staged: VecDeque::new(),
            producers_ahead: SortedMap::new(),
            failed_batches: FailedBatches::default(),
            roll_due: false,
            last_read: 0,
            keeps_tombstones: false,
            caught_up: None,
            lacks_derived_files: false,
            has_quarantined: false,
            pending_skip: PendingSkip::None,
            damage: None,
            agreed_start: None,
            doubted_batch: None,
            disputed_batch: None,
            overruled_epoch: None,
            unconfirmed: Unconfirmed::default(),
            is_sole_replica: false,
        };
        log.settle(log_start, log.high, log_end);
        log
    }

    /// The first offset that readers may have, from either tier.
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The offset behind the last record that every in-sync replica has.
    pub fn high_watermark(&self) -> Offset {
        self.high.offset
    }

    /// The offset below which every transaction is decided, at most the high watermark. It is decided when its
    /// marker is committed, not before: another leader may not have that.
    #[inline]
    pub fn last_stable(&self) -> Offset {
        match self.producers.has_open_transactions() || !self.ended.is_empty() {
            true => self.first_undecided(),
            false => self.high.offset,
        }
    }

    #[inline(never)]
    fn first_undecided(&self) -> Offset {
        let mut undecided = self.producers.first_open();
        if let Some(ended) = self.ended.keys().next()
            && !planted(Mutation::StableBeforeMarkerCommitted)
        {
            undecided = Some(undecided.map_or(*ended, |open| open.min(*ended)));
        }
        match undecided {
            Some(first) => first.clamp(self.log_start, self.high.offset),
            None => self.high.offset,
        }
    }

    /// How far this replica stands, for its leader and for producers with acks=1: the log's end or, while
    /// `flush.messages` demands it, what is durable. It does not go back.
    pub fn replica_end(&self) -> Offset {
        self.replica_end
    }

    /// The offset behind the last complete record.
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// The offset that the next staged batch gets.
    pub fn next_offset(&self) -> Offset {
        match self.staged.back() {
            Some(last) => last.header.next_offset(),
            None => self.log_end,
        }
    }

    /// Batches that are staged and not complete.
    pub fn staged(&self) -> usize {
        self.staged.len()
    }

    /// The configuration in force.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Has the next batch begin a segment: what is before it can then go as a whole.
    pub fn end_segment(&mut self) {
        self.roll_due = true;
    }

    /// Puts another configuration into force, for what is staged from now on.
    pub fn set_config(&mut self, config: impl Into<Arc<LogConfig>>) {
        self.config = config.into();
    }

    /// All segments, ascending, the active one last.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = Segment> + '_ {
        let active = self.active.tail.segment(self.active.modified);
        self.sealed.iter().copied().chain([active])
    }

    /// The segment that is written to.
    pub fn active_segment(&self) -> Segment {
        self.active.tail.segment(self.active.modified)
    }

    /// Bytes of all segments.
    pub fn size(&self) -> u64 {
        self.segments().map(|segment| segment.size).sum()
    }

    /// The leader epochs.
    pub fn epochs(&self) -> &Epochs {
        &self.epochs
    }

    /// The epoch that a follower sends with its fetch: that of its last record. A log whose records are all deleted
    /// can diverge too, so it names the epoch of its end offset or, if that is lost, the oldest possible one.
    pub(crate) fn last_fetched_epoch(&self) -> LeaderEpoch {
        let is_emptied = self.log_start == self.log_end && self.log_end > Offset(0);
        if is_emptied && !planted(Mutation::EmptiedLogNamesNoEpoch) {
            return self.epochs.latest().unwrap_or(LeaderEpoch(0));
        }
        let last = self.epochs.epoch_of(Offset(self.log_end.0 - 1));
        last.unwrap_or(LeaderEpoch::UNKNOWN)
    }

    /// The base offset of the last batch, if its header and the epoch checkpoint disagreed about its epoch.
    pub(crate) fn doubted_batch(&self) -> Option<Offset> {
        let batch = self
            .doubted_batch
            .as_ref()
            .filter(|it| it.end == self.log_end);
        batch.map(|batch| batch.start)
    }

    /// Notes that the load could not write all indexes, snapshots or epochs.
    pub(crate) fn note_unwritten_files(&mut self) {
        self.lacks_derived_files = true;
        self.producers.forget_snapshot();
    }

    /// Whether [`Log::note_unwritten_files`] was called.
    pub(crate) fn lacks_derived_files(&self) -> bool {
        self.lacks_derived_files
    }

    /// How many producers are known.
    pub fn producers(&self) -> usize {
        self.producers.len()
    }

    /// The producers that are known, by id, as of the log's end.
    pub fn producer_states(&self) -> Vec<ProducerState> {
        self.producers.states()
    }

    /// Decides about a batch that passed its checks and gives it its place. Kafka's order: size,
    /// roll, then sequence. `max_timestamp` is what the header will say.
    pub fn stage(
        &mut self,
        batch: &Header,
        size: u32,
        max_timestamp: Timestamp,
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<Staged, Refused> {
        self.stage_from(AppendOrigin::Client, batch, size, max_timestamp, epoch, now)
    }

    /// [`Log::stage`] for any origin. Inlined, so that the produce path does not branch on it.
    #[inline(always)]
    pub(crate) fn stage_from(
        &mut self,
        origin: AppendOrigin,
        batch: &Header,
        size: u32,
        max_timestamp: Timestamp,
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<Staged, Refused> {
        if u64::from(size) > self.config.segment_bytes {
            return Err(Refused::SegmentTooSmall);
        }
        if matches!(origin, AppendOrigin::Client) && !self.failed_batches.is_empty() {
            self.failed_batches.admit(batch, epoch, now)?;
        }
        let base_offset = self.next_offset();
        let last_offset = base_offset.plus(batch.last_offset_delta.into());
        let roll_first = self.ahead.size > 0
            && (self.roll_due
                || self
                    .ahead
                    .must_roll(&self.config, size, last_offset, max_timestamp, now));
        let (validated, marker) = match origin {
            AppendOrigin::Client => (self.judge(batch), None),
            AppendOrigin::Coordinator => (self.check_producer_epoch(batch), None),
            AppendOrigin::Marker(marker) => (Ok(()), Some(marker)),
        };
        if let Err(objection) = validated {
            self.roll_due = roll_first;
            return Err(objection);
        }
        self.roll_due = false;
        if roll_first {
            self.ahead = Tail::new(&self.config, base_offset, now);
        }
        let added = self
            .ahead
            .add(&self.config, size, last_offset, max_timestamp);
        let producer = match batch.has_producer() {
            false => ProducerAhead::Untracked,
            true if self.staged.is_empty() => ProducerAhead::Deferred,
            true => ProducerAhead::Counted,
        };
        self.staged.push_back(StagedBatch {
            header: Header {
                base_offset,
                max_timestamp,
                leader_epoch: epoch,
                ..*batch
            },
            size,
            time: max_timestamp,
            marker,
            producer,
            segment: self.ahead.base,
            position: added.position,
            now,
        });
        if producer == ProducerAhead::Counted {
            self.count_newest();
        }
        if planted(Mutation::HighWatermarkEarly) {
            self.high.offset = self.next_offset();
        }
        Ok(Staged {
            base_offset,
            last_offset,
            segment: self.ahead.base,
            position: added.position,
            size,
            roll_first,
        })
    }

    /// Prefetches what an append touches outside the log itself.
    pub(crate) fn prefetch_append(&self, prefetch: Prefetch) {
        let first = self.staged.as_slices().0.as_ptr();
        prefetch(first.cast(), size_of::<StagedBatch>());
        prefetch(self.active.indexes.offsets.as_ptr_range().end.cast(), 1);
        self.recent.prefetch(prefetch);
        self.producers.prefetch(prefetch);
    }

    /// A producer's state after all staged batches.
    #[inline]
    pub(super) fn staged_producer(&self, id: ProducerId) -> Option<Cow<'_, Producer>> {
        if let Some((producer, _)) = self.producers_ahead.get(&id) {
            return Some(Cow::Borrowed(producer));
        }
        let known = self.producers.get(id);
        match self.deferred_batch(id) {
            Some(batch) => Some(Cow::Owned(batch.producer_after(known))),
            None => known.map(Cow::Borrowed),
        }
    }

    #[inline]
    fn deferred_batch(&self, id: ProducerId) -> Option<&StagedBatch> {
        let oldest = self.staged.front()?;
        (oldest.producer == ProducerAhead::Deferred && oldest.header.producer_id == id)
            .then_some(oldest)
    }

    fn check_producer_epoch(&self, header: &Header) -> Result<(), Refused> {
        match self.producer_epoch(header.producer_id) {
            Some(current) if current > header.producer_epoch => {
                Err(Refused::StaleEpoch { current })
            }
            _ => Ok(()),
        }
    }

    #[inline(always)]
    fn judge(&self, header: &Header) -> Result<(), Refused> {
        if !header.has_producer() {
            return Ok(());
        }
        let staged;
        let known = if self.staged.is_empty() {
            self.producers.get(header.producer_id)
        } else {
            staged = self.staged_producer(header.producer_id);
            staged.as_deref()
        };
        Producer::judge(known, header).map_err(|objection| match objection {
            Objection::Duplicate(batch) => Refused::Duplicate {
                base_offset: batch.first,
                last_offset: batch.last,
                append_time: batch.timestamp,
                completed: batch.last < self.log_end,
            },
            Objection::StaleEpoch(current) => Refused::StaleEpoch { current },
            Objection::OutOfOrder { last_sequence } => {
                Refused::OutOfOrderSequence { last_sequence }
            }
            Objection::BesideTransaction => Refused::BesideTransaction,
        })
    }

    /// Enters the newest staged batch in `producers_ahead`, and with it a deferred batch of its producer.
    #[inline(never)]
    fn count_newest(&mut self) {
        let newest = self.staged.back().expect("just staged");
        let id = newest.header.producer_id;
        let next = newest.producer_after(self.staged_producer(id).as_deref());
        let mut staged = self.producers_ahead.get(&id).map_or(0, |(_, count)| *count);
        if self.deferred_batch(id).is_some() {
            self.staged[0].producer = ProducerAhead::Counted;
            staged += 1;
        }
        self.producers_ahead.insert(id, (next, staged + 1));
    }

    /// The oldest `count` staged batches are on the file.
    pub fn complete(&mut self, count: usize) -> Completed {
        assert!(count <= self.staged.len(), "{count} were not staged");
        let (from, size) = (self.log_end, self.active.tail.size);
        let mut epochs_changed = false;
        for _ in 0..count {
            epochs_changed |= self.complete_oldest();
        }
        self.end_completions();
        Completed {
            from,
            log_end: self.log_end,
            bytes: self.active.tail.size - size,
            epochs_changed,
        }
    }

    /// The oldest staged batch is on the file. Returns whether the leader epochs have changed.
    /// [`Log::end_completions`] follows the last batch of an append.
    #[inline(always)]
    pub(crate) fn complete_oldest(&mut self) -> bool {
        let epochs_changed = self.enter_oldest();
        match self.staged.len() {
            // The next batch then takes the same cache lines.
            1 => self.staged.clear(),
            _ => drop(self.staged.pop_front()),
        }
        epochs_changed
    }

    #[inline(never)]
    fn uncount(ahead: &mut SortedMap<ProducerId, (Producer, usize)>, id: ProducerId) {
        let (_, staged) = ahead.get_mut(&id).expect("it was staged");
        *staged -= 1;
        if *staged == 0 {
            ahead.remove(&id);
        }
    }

    #[inline(always)]
    pub(crate) fn end_completions(&mut self) {
        if self.staged.is_empty() {
            self.meet();
        }
        let log_end = self.log_end;
        if !self.awaits_flush(log_end) {
            self.replica_end = log_end;
        }
        self.commit_if_sole_replica();
    }

    /// Applies the oldest pending batch, whose append has completed. Returns whether the leader epochs have changed.
    #[inline(always)]
    fn enter_oldest(&mut self) -> bool {
        let batch = self.staged.front().expect("a batch is staged");
        let StagedBatch { header, size, .. } = batch;
        let active = &mut self.active;
        assert!(
            (active.tail.base, active.tail.size) == (batch.segment, batch.position),
            "a batch for {} at {} is complete, the log is at {} {}",
            batch.segment,
            batch.position,
            active.tail.base,
            active.tail.size
        );
        let entries = active.indexes.offsets.len();
        let mut derived = Derived {
            tail: &mut active.tail,
            indexes: &mut active.indexes,
            epochs: Some(&mut self.epochs),
            producers: &mut self.producers,
        };
        let Entered {
            added,
            ended,
            epochs_changed,
        } = derived.enter(&self.config, header, batch.time, batch.marker, batch.now);
        if added.offset.is_some() {
            let before = OffsetIndex::new(active.tail.base, &active.indexes.offsets[..entries]);
            active.proven.append(before, header.base_offset);
        }
        active.modified = batch.now;
        let place = Place {
            segment: batch.segment,
            position: batch.position,
            size: *size,
        };
        let (first, last) = (header.base_offset, header.last_offset());
        self.recent.push(first, last, place);
        self.trusted.on_append(first, batch.now);
        if batch.producer == ProducerAhead::Counted {
            Log::uncount(&mut self.producers_ahead, header.producer_id);
        }
        if header.is_transactional() {
            self.enter_transactional(first, place, ended);
        }
        self.settle(self.log_start, self.high, last.plus(1));
        epochs_changed
    }

    /// Takes note of where a transaction begins, until its end is committed.
    #[cold]
    fn enter_transactional(&mut self, first: Offset, place: Place, ended: Option<Ended>) {
        if self.producers.is_open_since(first) {
            let mark = Mark {
                offset: first,
                segment: place.segment,
                position: place.position,
            };
            self.open.insert(first, mark);
        }
        if let Some(ended) = ended {
            self.ended.insert(ended.first, ended.marker);
            self.aborted.extend(ended.aborted);
        }
    }

    /// Whether a log that ends there has so many records that are not durable that they have to be made so
    /// before they count. Kafka flushes within the append that crosses `flush.messages`; here that append waits
    /// for the flush, and whatever comes meanwhile waits for the same one or the next.
    fn awaits_flush(&self, log_end: Offset) -> bool {
        (log_end.0 - self.flushed.0 >= self.config.flush_messages
            || self.flushed < self.volatile_end)
            && !planted(Mutation::FlushNotAwaited)
    }

    /// The offset up to which to flush, if [`Log::replica_end`] waits for that.
    pub fn wants_flush(&self) -> Option<Offset> {
        self.awaits_flush(self.log_end).then_some(self.log_end)
    }

    /// Everything before is durable.
    pub fn flushed(&self) -> Offset {
        self.flushed
    }

    /// Everything before `offset` is durable, or, from a start, nothing from there on is known to be.
    pub fn set_flushed(&mut self, offset: Offset) {
        self.flushed = offset;
        self.replica_end = match self.awaits_flush(self.log_end) {
            true => self.replica_end.max(offset),
            false => self.log_end,
        };
        self.commit_if_sole_replica();
    }

    /// With `true`, the high watermark follows [`Log::replica_end`] from now on.
    #[deprecated(note = "call `set_high_watermark` with `replica_end` after each append and flush")]
    pub fn set_sole_replica(&mut self, sole: bool) {
        self.is_sole_replica = sole;
        self.commit_if_sole_replica();
    }

    #[inline]
    fn commit_if_sole_replica(&mut self) {
        if self.is_sole_replica {
            self.commit_replica_end();
        }
    }

    #[cold]
    fn commit_replica_end(&mut self) {
        self.set_high_watermark(self.replica_end);
    }

    /// The append failed and the file is cut back: all staged batches are forgotten.
    pub fn abandon(&mut self) {
        self.failed_batches.add(&self.staged);
        self.staged.clear();
        self.producers_ahead.clear();
        self.ahead = self.active.tail;
        if self.high.offset > self.log_end {
            self.high.offset = self.log_end;
        }
    }

    /// Seals the active segment and opens the next, at the log's end or where the next batch begins behind a
    /// gap: the log then ends there, as it does when it is loaded. What is staged must be meant for the new one.
    pub fn roll(&mut self, new_base: Offset, now: Timestamp) -> Sealed {
        assert!(
            new_base >= self.log_end && new_base > self.active.tail.base,
            "a roll to {new_base} at {}, behind the segment {}",
            self.log_end,
            self.active.tail.base
        );
        self.producers.reach(new_base);
        let sealed = self.seal();
        let next = Active {
            tail: Tail::new(&self.config, new_base, now),
            indexes: Indexes::default(),
            proven: Proven::default(),
            modified: now,
        };
        let old = std::mem::replace(&mut self.active, next);
        self.sealed.push_back(old.tail.segment(old.modified));
        self.indexes
            .put_with(old.tail.base, sealed.index.clone(), old.proven);
        match self.staged.front() {
            Some(first) => assert!(
                (first.segment, first.position) == (new_base, 0),
                "a roll to {new_base}, but the next batch goes to {} at {}",
                first.segment,
                first.position
            ),
            None => self.ahead = self.active.tail,
        }
        if self.high.offset == self.log_end {
            self.high.segment = new_base;
            self.high.position = 0;
        }
        self.settle(self.log_start, self.high, new_base);
        sealed
    }

    /// The derived files of the active segment, for a clean stop.
    pub fn close_files(&mut self) -> Sealed {
        assert!(
            self.staged.is_empty(),
            "a log with staged batches is not at rest"
        );
        let indexes = self.active.indexes.clone();
        let sealed = self.seal();
        // The log may go on: the index stays, the entry forced upon the time index too.
        self.active.indexes = Indexes {
            times: sealed.timeindex.to_vec(),
            ..indexes
        };
        self.ahead = self.active.tail;
        sealed
    }

    fn seal(&mut self) -> Sealed {
        let Active {
            tail,
            indexes,
            modified,
            ..
        } = &mut self.active;
        if let Some(entry) = tail.time_entry() {
            indexes.add_time(tail.base, entry);
        }
        let first = self.aborted.partition_point(|it| it.marker < tail.base);
        let aborted = self.aborted.range(first..);
        let txnindex: Vec<u8> = aborted.flat_map(|entry| entry.encode()).collect();
        Sealed {
            base: tail.base,
            size: tail.size,
            modified: *modified,
            index: std::mem::take(&mut indexes.offsets).into(),
            timeindex: std::mem::take(&mut indexes.times).into(),
            txnindex: (!txnindex.is_empty()).then(|| txnindex.into()),
            snapshot: self.producers.take_snapshot(),
        }
    }

    /// This broker leads with this epoch from the log's end on. Says whether
    /// `leader-epoch-checkpoint` is to be written anew.
    pub fn lead(&mut self, epoch: LeaderEpoch) -> bool {
        assert!(self.staged.is_empty(), "a term begins between appends");
        self.epochs.assign(epoch, self.log_end)
    }

    /// Every in-sync replica has what is below `offset`; bounded to the log. The watermark does not
    /// go back. Returns it.
    #[inline(always)]
    pub fn set_high_watermark(&mut self, offset: Offset) -> Offset {
        let offset = offset.min(self.log_end);
        if offset > self.high.offset {
            let mark = self.mark(offset);
            if !self.ended.is_empty() {
                self.decide(offset);
            }
            self.settle(self.log_start, mark, self.log_end);
        }
        self.high.offset
    }

    /// The transactions whose markers lie below `committed` are decided.
    #[cold]
    fn decide(&mut self, committed: Offset) {
        let open = &mut self.open;
        self.ended.retain(|first, marker| {
            let is_decided = *marker < committed;
            if is_decided {
                open.remove(first);
            }
            !is_decided
        });
    }

    /// What this log has behind `offset` is not known to be committed: a replica that was loaded begins where its
    /// checkpoint says. Bounded to the log.
    pub fn begin_high_watermark(&mut self, offset: Offset) {
        assert!(self.staged.is_empty(), "a replica begins without appends");
        let offset = offset.clamp(self.local_start, self.log_end);
        let mark = self.mark(offset);
        self.decide(offset);
        self.settle(self.log_start, mark, self.log_end);
    }

    /// Records below `offset` are deleted (DeleteRecords, retention). `Err` above the high watermark:
    /// OFFSET_OUT_OF_RANGE. Says whether the log's start moved; `leader-epoch-checkpoint` then may
    /// have changed as well.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<bool, Offset> {
        if offset > self.high.offset {
            return Err(self.high.offset);
        }
        if offset <= self.log_start {
            return Ok(false);
        }
        self.settle(offset, self.high, self.log_end);
        self.local_start = self.local_start.max(offset);
        self.epochs.cut_before(offset);
        Ok(true)
    }

    /// Takes the oldest segment out of the log, its records with it unless the log is tiered, so that its
    /// files can be deleted. `None` for the active one, and while it holds records above the high watermark.
    pub fn remove_oldest(&mut self) -> Option<Segment> {
        self.sealed.front()?;
        let end = self
            .sealed
            .get(1)
            .map_or(self.active.tail.base, |next| next.base);
        if end > self.high.offset {
            return None;
        }
        let removed = self.sealed.pop_front()?;
        self.indexes.remove(removed.base);
        let first = self.aborted.partition_point(|it| it.marker < end);
        self.aborted.drain(..first);
        self.local_start = self.local_start.max(end);
        if end > self.log_start && !self.is_tiered {
            self.settle(end, self.high, self.log_end);
            self.epochs.cut_before(end);
        }
        Some(removed)
    }

    /// Whether [`Log::close_files`] has a producer snapshot that is on no disk.
    pub fn wants_snapshot(&self) -> bool {
        self.producers.wants_snapshot()
    }

    /// Forgets producers not heard of for `producer.id.expiration.ms`. Returns how many.
    pub fn expire_producers(&mut self, now: Timestamp) -> usize {
        let mut cursor = super::ExpiryCursor::START;
        let expiration_ms = self.config.producer_expiration_ms;
        self.producers.expire(now, expiration_ms, &mut cursor).0
    }

    /// A bounded step of [`Log::expire_producers`]. Returns whether the cursor has reached the last producer, and so is at
    /// the start again.
    pub(crate) fn expire_producers_from(
        &mut self,
        cursor: &mut super::ExpiryCursor,
        now: Timestamp,
    ) -> bool {
        let expiration_ms = self.config.producer_expiration_ms;
        self.producers.expire(now, expiration_ms, cursor).1
    }

    /// Takes the producer snapshot of a roll to `new_base` if it is large. [`Log::roll`] then encodes none.
    pub(crate) fn defer_snapshot(&mut self, new_base: Offset) -> Option<super::DeferredSnapshot> {
        self.producers.reach(new_base);
        self.producers.take_large_snapshot()
    }

    /// Where `offset` lies, or a position before it.
    #[inline]
    pub(super) fn mark(&self, offset: Offset) -> Mark {
        if offset == self.log_end {
            return Mark {
                offset,
                segment: self.active.tail.base,
                position: self.active.tail.size,
            };
        }
        self.mark_within(offset)
    }

    #[inline(never)]
    fn mark_within(&self, offset: Offset) -> Mark {
        if let Some(mark) = self.open.get(&offset) {
            return *mark;
        }
        if let Some((place, _)) = self.recent.find(offset) {
            return Mark {
                offset,
                segment: place.segment,
                position: place.position,
            };
        }
        let segment = self.segment_of(offset).base;
        Mark {
            offset,
            segment,
            position: self.known_index(segment).floor(offset).0,
        }
    }

    /// A segment's offset index; empty if it is a sealed one whose index is not in memory.
    pub(super) fn known_index(&self, segment: Offset) -> OffsetIndex<'_> {
        let bytes: &[u8] = match segment == self.active.tail.base {
            true => &self.active.indexes.offsets,
            false => self.indexes.peek(segment).map_or(&[], |index| index),
        };
        OffsetIndex::new(segment, bytes)
    }

    /// The last segment whose base is at or below `offset`, else the first.
    pub(super) fn segment_of(&self, offset: Offset) -> Segment {
        if offset >= self.active.tail.base {
            return self.active_segment();
        }
        let sealed = self.sealed.get(self.sealed_at(offset));
        sealed.copied().unwrap_or_else(|| self.active_segment())
    }

    /// The place of that segment among the sealed ones.
    pub(super) fn sealed_at(&self, offset: Offset) -> usize {
        let begins_before = |at| Some(self.sealed.get(at)?.base <= offset);
        let last = self.last_read;
        if begins_before(last) == Some(true) && begins_before(last + 1) != Some(true) {
            return last;
        }
        let after = self
            .sealed
            .partition_point(|segment| segment.base <= offset);
        after.saturating_sub(1)
    }

    /// Nothing is staged: what ran ahead must be where the completed has come to.
    #[inline(always)]
    fn meet(&mut self) {
        let (ahead, tail) = (&self.ahead, &self.active.tail);
        assert!(
            (ahead.base, ahead.size) == (tail.base, tail.size) && self.producers_ahead.is_empty(),
            "staged to {} {}, completed to {} {}",
            ahead.base,
            ahead.size,
            tail.base,
            tail.size
        );
        self.ahead = self.active.tail;
    }

    /// The only place where the log's marks move.
    #[inline(always)]
    fn settle(&mut self, log_start: Offset, high: Mark, log_end: Offset) {
        (self.log_start, self.high, self.log_end) = (log_start, high, log_end);
        let early = planted(Mutation::HighWatermarkEarly);
        // The last stable offset is clamped to these two.
        assert!(
            log_start <= high.offset && (high.offset <= log_end || early),
            "log start {}, high watermark {}, log end {}",
            self.log_start,
            self.high.offset,
            self.log_end
        );
    }
}
