//! What a log knows of its idempotent and transactional producers (KIP-98): the last batches of each,
//! to recognise a retry; its epoch, to fence its past; its open transaction, which holds the last
//! stable offset back.
//!
//! ```text
//! .snapshot:  0 i16 version 1 | 2 u32 CRC-32C of 6.. | 6 i32 count | 10 entries of 46 bytes:
//!   0 i64 producer id        8 i16 epoch             10 i32 last sequence (-1: no batch)
//!  14 i64 last offset       22 i32 its batch's last offset delta
//!  26 i64 timestamp         34 i32 coordinator epoch 38 i64 first offset of the open transaction (-1)
//! ```
//!
//! Kafka writes one entry per producer, its last batch, and so forgets the four before at each start.
//! We write one for each batch that we remember, the oldest first: Kafka, which lets a later entry of
//! a producer replace an earlier one, reads what it would have written; we read them all.
//!
//! Expiry counts from a producer's last append, not from its record's timestamp: that is the client's, and may lie in
//! any year. No file has the time of an append, so a load estimates it.

use crate::batch::{self, Header};
use crate::limits::PRODUCER_WINDOW_BATCHES;
use crate::log::aborted::Aborted;
use crate::log::producer_table::ProducerTable;
use crate::sorted::SortedMap;
use crate::types::{Offset, ProducerEpoch, ProducerId, Timestamp};
use std::fmt;
use std::panic::UnwindSafe;
use std::sync::{Arc, LazyLock};

const SNAPSHOT_HEAD_BYTES: usize = 10;
const SNAPSHOT_ENTRY_BYTES: usize = 46;
const NO_SEQUENCE: i32 = -1;
/// The snapshot of more producers takes too long for a shard.
const INLINE_SNAPSHOT_PRODUCERS_MAX: usize = 2048;

/// A position among the producers of a log, from which their expiry continues.
#[derive(Clone, Copy)]
pub(crate) struct ExpiryCursor {
    next: ProducerId,
    /// How many more producers it may examine.
    allowance: usize,
}

impl ExpiryCursor {
    pub(crate) const START: ExpiryCursor = ExpiryCursor {
        next: ProducerId(i64::MIN),
        allowance: usize::MAX,
    };

    pub(crate) fn allow(&mut self, producers: usize) {
        self.allowance = producers;
    }
}

/// A batch that a producer may send again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Remembered {
    first_sequence: i32,
    last_sequence: i32,
    pub(crate) first: Offset,
    pub(crate) last: Offset,
    pub(crate) timestamp: Timestamp,
}

/// A producer's newest batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Window {
    /// The newest is last. Unused entries come first, and are those of [`Window::EMPTY`].
    entries: [Remembered; PRODUCER_WINDOW_BATCHES],
    unused: u8,
}

impl Window {
    const EMPTY: Window = Window {
        entries: [Remembered {
            first_sequence: NO_SEQUENCE,
            last_sequence: NO_SEQUENCE,
            first: Offset::UNKNOWN,
            last: Offset::UNKNOWN,
            timestamp: Timestamp::NONE,
        }; PRODUCER_WINDOW_BATCHES],
        unused: PRODUCER_WINDOW_BATCHES as u8,
    };

    /// The oldest first.
    #[inline]
    fn batches(&self) -> &[Remembered] {
        &self.entries[usize::from(self.unused)..]
    }

    #[inline]
    fn push(&mut self, batch: Remembered) {
        self.entries.copy_within(1.., 0);
        self.entries[PRODUCER_WINDOW_BATCHES - 1] = batch;
        self.unused = self.unused.saturating_sub(1);
    }
}

/// One producer, as of some batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Producer {
    pub(super) epoch: ProducerEpoch,
    /// Of this epoch.
    window: Window,
    timestamp: Timestamp,
    pub(super) coordinator_epoch: i32,
    pub(super) open_since: Option<Offset>,
    heard: Timestamp,
}

/// A producer as DescribeProducers shows it (KIP-664).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerState {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
    /// The sequence number of its last record, or -1.
    pub last_sequence: i32,
    /// The largest timestamp of its last batch.
    pub timestamp: Timestamp,
    /// The epoch of the coordinator that wrote its last marker, or -1.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub open_since: Option<Offset>,
}

/// What a log holds of a producer that is to be had nowhere else.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LastRecord {
    /// The last offset of its last batch, if it has sent one in its epoch.
    pub(crate) data: Option<Offset>,
    /// Its epoch.
    pub(crate) epoch: ProducerEpoch,
}

/// The last records of all producers. They are listed at the first use, which is off the shard.
pub(crate) type LastRecords = Arc<LazyLock<LastRecordMap, ListLastRecords>>;
type LastRecordMap = SortedMap<ProducerId, LastRecord>;
type ListLastRecords = Box<dyn FnOnce() -> LastRecordMap + Send + UnwindSafe>;

/// Why a batch of an idempotent producer is not appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Objection {
    Duplicate(Remembered),
    StaleEpoch(ProducerEpoch),
    OutOfOrder {
        last_sequence: i32,
    },
    /// It does not belong to the transaction that its producer has open.
    BesideTransaction,
}

impl Producer {
    /// Whether the next batch of this producer may be appended (KIP-98, and KIP-360 for producers
    /// that are not known: those start anywhere).
    #[inline(always)]
    pub(crate) fn judge(known: Option<&Producer>, batch: &Header) -> Result<(), Objection> {
        let Some(known) = known else {
            return Ok(());
        };
        let last = known.newest();
        if batch.producer_epoch < known.epoch {
            return Err(Objection::StaleEpoch(known.epoch));
        }
        let expected = if batch.producer_epoch > known.epoch {
            0
        } else {
            let is_repeated = |remembered: &&Remembered| {
                remembered.first_sequence == batch.base_sequence
                    && remembered.last_sequence == batch.last_sequence()
            };
            // The whole array has a fixed length, so this test is unrolled.
            if known
                .window
                .entries
                .iter()
                .any(|it| it.first_sequence == batch.base_sequence)
                && let Some(remembered) = known.window.batches().iter().find(is_repeated)
            {
                return Err(Objection::Duplicate(*remembered));
            }
            last.map_or(0, |last| advance(last.last_sequence, 1))
        };
        if batch.base_sequence != expected {
            return Err(Objection::OutOfOrder {
                last_sequence: last.map_or(NO_SEQUENCE, |last| last.last_sequence),
            });
        }
        match known.open_since.is_some() && !batch.is_transactional() {
            true => Err(Objection::BesideTransaction),
            false => Ok(()),
        }
    }

    /// The producer after one more batch, which begins at `first`.
    pub(crate) fn after(
        known: Option<&Producer>,
        batch: &Header,
        first: Offset,
        timestamp: Timestamp,
        now: Timestamp,
    ) -> Producer {
        let mut producer = known.map_or_else(|| Producer::new(batch.producer_epoch), |it| *it);
        producer.append(batch, first, timestamp, now);
        producer
    }

    /// [`Producer::after`] in place.
    #[inline(always)]
    fn append(&mut self, batch: &Header, first: Offset, timestamp: Timestamp, now: Timestamp) {
        if self.epoch != batch.producer_epoch {
            // A new epoch forgets the batches; a transaction stays open until its marker.
            self.epoch = batch.producer_epoch;
            self.window = Window::EMPTY;
        }
        self.window.push(Remembered {
            first_sequence: batch.base_sequence,
            last_sequence: batch.last_sequence(),
            first,
            last: first.plus(batch.last_offset_delta as i64),
            timestamp,
        });
        self.timestamp = timestamp;
        self.heard = now;
        if batch.is_transactional() {
            self.open_since = self.open_since.or(Some(first));
        }
    }

    /// The producer after the control batch that holds `marker`.
    pub(super) fn after_marker(
        known: Option<&Producer>,
        batch: &Header,
        marker: Marker,
        now: Timestamp,
    ) -> Producer {
        let same_epoch = known.filter(|known| known.epoch == batch.producer_epoch);
        Producer {
            open_since: None,
            coordinator_epoch: marker.coordinator_epoch,
            timestamp: batch.max_timestamp,
            heard: now,
            ..same_epoch
                .copied()
                .unwrap_or_else(|| Producer::new(batch.producer_epoch))
        }
    }

    pub(super) fn new(epoch: ProducerEpoch) -> Producer {
        Producer {
            epoch,
            window: Window::EMPTY,
            timestamp: Timestamp::NONE,
            coordinator_epoch: -1,
            open_since: None,
            heard: Timestamp::NONE,
        }
    }

    fn has_marker(&self) -> bool {
        self.coordinator_epoch >= 0
    }

    #[inline]
    fn newest(&self) -> Option<&Remembered> {
        let Window { entries, unused } = &self.window;
        entries
            .last()
            .filter(|_| usize::from(*unused) < entries.len())
    }
}

/// How a transaction ended, from its marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Marker {
    pub(crate) commit: bool,
    pub(crate) coordinator_epoch: i32,
}

impl Marker {
    /// Reads the body (behind the header) of a control batch. `None` if its record is not the end of
    /// a transaction: KRaft has control records of its own.
    pub(crate) fn parse(body: &[u8]) -> Option<Marker> {
        let record = batch::records(body).next()?.ok()?;
        let kind = i16::from_be_bytes(record.key?.get(2..4)?.try_into().ok()?);
        let coordinator_epoch = i32::from_be_bytes(record.value?.get(2..6)?.try_into().ok()?);
        match kind {
            0 | 1 => Some(Marker {
                commit: kind == 1,
                coordinator_epoch,
            }),
            _ => None,
        }
    }
}

/// A transaction that its marker has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ended {
    /// The offset of its first record.
    pub(crate) first: Offset,
    /// The offset of the marker.
    pub(crate) marker: Offset,
    /// What the transaction index says of it.
    pub(crate) aborted: Option<Aborted>,
}

/// All producers of a log, as of [`end`](Producers::end).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Producers {
    known: ProducerTable,
    /// Open transactions by their first offset.
    open: SortedMap<Offset, ProducerId>,
    /// How many of the known producers have a marker.
    with_markers: usize,
    end: Offset,
    snapshot_at: Offset,
}

/// The state for a snapshot file that a job encodes.
#[derive(Clone)]
pub(crate) struct DeferredSnapshot {
    end: Offset,
    producers: Arc<SortedMap<ProducerId, Producer>>,
}

impl Producers {
    /// Nobody is known; the state covers everything below `end`.
    pub(crate) fn none(end: Offset) -> Producers {
        Producers {
            end,
            snapshot_at: end,
            ..Producers::default()
        }
    }

    /// Prefetches the first two producers, which are all that most partitions have.
    pub(crate) fn prefetch(&self, prefetch: crate::types::Prefetch) {
        let known = self.known.current();
        if let Some(first) = known.keys().next() {
            let bytes = known.len().min(2) * size_of::<(ProducerId, Producer)>();
            prefetch(std::ptr::from_ref(first).cast(), bytes);
        }
    }

    /// Whether a snapshot has the version, the length and the CRC that it should.
    pub(crate) fn is_intact(file: &[u8]) -> bool {
        let Some((head, entries)) = file.split_at_checked(SNAPSHOT_HEAD_BYTES) else {
            return false;
        };
        let crc = u32::from_be_bytes(head[2..6].try_into().expect("4 bytes"));
        let count = i32::from_be_bytes(head[6..10].try_into().expect("4 bytes"));
        let whole = entries.len() as i64 == i64::from(count) * SNAPSHOT_ENTRY_BYTES as i64;
        head[..2] == [0, 1] && whole && crc == batch::crc32c(&file[6..])
    }

    /// Reads the snapshot named `end`; `None` if it is damaged.
    pub(crate) fn parse(end: Offset, file: &[u8], now: Timestamp) -> Option<Producers> {
        let entries = Producers::is_intact(file).then(|| &file[SNAPSHOT_HEAD_BYTES..])?;
        let mut producers = Producers::none(end);
        for entry in entries.as_chunks::<SNAPSHOT_ENTRY_BYTES>().0 {
            let long = |at: usize| i64::from_be_bytes(entry[at..at + 8].try_into().expect("8"));
            let int = |at: usize| i32::from_be_bytes(entry[at..at + 4].try_into().expect("4"));
            let id = ProducerId(long(0));
            let epoch = ProducerEpoch(i16::from_be_bytes(
                entry[8..10].try_into().expect("2 bytes"),
            ));
            let (last_sequence, last, delta) = (int(10), long(14), int(22));
            let before = producers.known.get(id).filter(|known| {
                let newest = known.newest().map(|newest| newest.last);
                known.epoch == epoch && newest.is_some_and(|newest| newest < Offset(last))
            });
            let mut producer = before.copied().unwrap_or_else(|| Producer::new(epoch));
            producer.timestamp = Timestamp(long(26));
            producer.coordinator_epoch = int(34);
            producer.heard = now;
            if last >= 0 && last_sequence >= 0 && (0..=last).contains(&i64::from(delta)) {
                producer.window.push(Remembered {
                    first_sequence: advance(last_sequence, -i64::from(delta)),
                    last_sequence,
                    first: Offset(last - i64::from(delta)),
                    last: Offset(last),
                    timestamp: producer.timestamp,
                });
            }
            if long(38) >= 0 {
                producer.open_since = Some(Offset(long(38)));
            }
            producers.set(id, producer);
        }
        Some(producers)
    }

    /// The snapshot file, named by [`end`](Producers::end).
    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(self.known.iter())
    }

    /// The snapshot file, if anything was appended since the last one.
    pub(crate) fn take_snapshot(&mut self) -> Option<(Offset, Vec<u8>)> {
        self.wants_snapshot().then(|| {
            self.snapshot_at = self.end;
            (self.end, self.encode())
        })
    }

    /// The same in constant time, if there are many producers.
    pub(crate) fn take_large_snapshot(&mut self) -> Option<DeferredSnapshot> {
        (self.wants_snapshot() && self.len() > INLINE_SNAPSHOT_PRODUCERS_MAX).then(|| {
            self.snapshot_at = self.end;
            DeferredSnapshot {
                end: self.end,
                producers: self.known.freeze(),
            }
        })
    }

    /// Whether anything was appended since the last snapshot.
    pub(crate) fn wants_snapshot(&self) -> bool {
        self.end > self.snapshot_at
    }

    /// Takes a snapshot file that is there for one of now, if it says the same.
    pub(crate) fn takes_for_snapshot(&mut self, file: &[u8]) -> bool {
        let is_same = file == self.encode();
        if is_same {
            self.snapshot_at = self.end;
        }
        is_same
    }

    /// The log ends at `end`, and everything below has been taken in (Kafka's `updateMapEndOffset`): the
    /// last batch may lie further down.
    pub(crate) fn reach(&mut self, end: Offset) {
        self.end = end;
    }

    /// The offset below which every batch is accounted for.
    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    #[inline]
    pub(crate) fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.known.get(id)
    }

    /// How many producers are known.
    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    /// Everybody, by id.
    pub(crate) fn states(&self) -> Vec<ProducerState> {
        let known = self.known.iter();
        known
            .map(|(id, producer)| ProducerState {
                id: *id,
                epoch: producer.epoch,
                last_sequence: producer
                    .newest()
                    .map_or(NO_SEQUENCE, |newest| newest.last_sequence),
                timestamp: producer.timestamp,
                coordinator_epoch: producer.coordinator_epoch,
                open_since: producer.open_since,
            })
            .collect()
    }

    /// Makes the next [`Producers::last_records`] take constant time, if there are many producers.
    pub(super) fn prepare_last_records(&mut self) {
        if self.len() > INLINE_SNAPSHOT_PRODUCERS_MAX && !self.known.is_shared() {
            self.known.freeze();
        }
    }

    /// What each has sent last.
    pub(crate) fn last_records(&self) -> LastRecords {
        let known = self.known.clone();
        Arc::new(LazyLock::new(Box::new(move || {
            let last = |producer: &Producer| LastRecord {
                data: producer.newest().map(|newest| newest.last),
                epoch: producer.epoch,
            };
            known.iter().map(|(id, it)| (*id, last(it))).collect()
        })))
    }

    /// Whether a coordinator has written a marker for any of them.
    pub(crate) fn has_markers(&self) -> bool {
        self.with_markers > 0
    }

    /// The last snapshot that was taken could not be written.
    pub(crate) fn forget_snapshot(&mut self) {
        self.snapshot_at = Offset(0);
    }

    /// The first offsets of the open transactions.
    pub(crate) fn open(&self) -> impl Iterator<Item = Offset> {
        self.open.keys().copied()
    }

    /// Whether a transaction that begins there is open.
    pub(crate) fn is_open_since(&self, first: Offset) -> bool {
        self.open.contains_key(&first)
    }

    #[inline]
    pub(super) fn has_open_transactions(&self) -> bool {
        !self.open.is_empty()
    }

    /// The first offset of the oldest open transaction.
    pub(crate) fn first_open(&self) -> Option<Offset> {
        self.open.keys().next().copied()
    }

    /// That transaction's producer, and the timestamp of its last batch.
    pub(super) fn first_open_producer(&self) -> Option<(ProducerId, Timestamp)> {
        let id = self.open.values().next()?;
        Some((*id, self.known.get(*id)?.timestamp))
    }

    /// Takes in a batch that is in the log. A marker ends its producer's transaction, which is returned.
    #[inline(always)]
    pub(crate) fn replay(
        &mut self,
        batch: &Header,
        marker: Option<Marker>,
        now: Timestamp,
    ) -> Option<Ended> {
        self.end = batch.next_offset();
        if !batch.has_producer() {
            return None;
        }
        if batch.is_control() {
            return self.replay_marker(batch, marker?, now);
        }
        if batch.base_sequence >= 0 {
            match self.known.current_mut(batch.producer_id) {
                Some(producer) if !batch.is_transactional() && producer.open_since.is_none() => {
                    producer.append(batch, batch.base_offset, batch.max_timestamp, now);
                }
                _ => self.replay_with_insert(batch, now),
            }
        }
        None
    }

    /// For a producer that is new or in a transaction.
    #[inline(never)]
    fn replay_with_insert(&mut self, batch: &Header, now: Timestamp) {
        let new = || Producer::new(batch.producer_epoch);
        let producer = self.known.get_or_insert_with(batch.producer_id, new);
        producer.append(batch, batch.base_offset, batch.max_timestamp, now);
        if let Some(first) = producer.open_since {
            self.open.insert(first, batch.producer_id);
        }
    }

    #[inline(never)]
    fn replay_marker(&mut self, batch: &Header, marker: Marker, now: Timestamp) -> Option<Ended> {
        let known = self.known.get(batch.producer_id);
        let producer = Producer::after_marker(known, batch, marker, now);
        let open_since = known.and_then(|known| known.open_since);
        if let Some(first) = open_since {
            self.open.remove(&first);
        }
        self.set(batch.producer_id, producer);
        open_since.map(|first| Ended {
            first,
            marker: batch.base_offset,
            aborted: (!marker.commit).then(|| Aborted {
                producer: batch.producer_id,
                first,
                marker: batch.base_offset,
                last_stable: self.first_open().unwrap_or(self.end),
            }),
        })
    }

    /// Drops producers that have written nothing for `expiration_ms` and have no transaction open, as far as the cursor
    /// may advance. Returns how many, and whether it has reached the end.
    pub(crate) fn expire(
        &mut self,
        now: Timestamp,
        expiration_ms: i64,
        cursor: &mut ExpiryCursor,
    ) -> (usize, bool) {
        let first = std::mem::replace(&mut cursor.next, ExpiryCursor::START.next);
        // The next pass finds the table free again.
        if self.known.is_shared() {
            return (0, true);
        }
        let known = self.known.merged();
        let (mut expired, mut is_complete) = (Vec::new(), true);
        for (id, producer) in known.range(first..) {
            if cursor.allowance == 0 {
                (cursor.next, is_complete) = (*id, false);
                break;
            }
            cursor.allowance -= 1;
            let silent_ms = now.0.saturating_sub(producer.heard.0);
            if producer.open_since.is_none() && silent_ms >= expiration_ms {
                expired.push(*id);
            }
        }
        // From the back, a removal moves the fewest entries.
        for id in expired.iter().rev() {
            self.with_markers -= usize::from(known.remove(id).is_some_and(|it| it.has_marker()));
        }
        (expired.len(), is_complete)
    }

    /// Estimates when each producer last appended, so that a load does not restart its expiry. `modified` gives the
    /// modification time of the segment with an offset, unless that is deleted or compacted. The record's timestamp
    /// covers those cases and markers, whose offsets a snapshot lacks.
    pub(super) fn estimate_last_appends(
        &mut self,
        now: Timestamp,
        modified: impl Fn(Offset) -> Option<Timestamp>,
    ) {
        for producer in self.known.merged().values_mut() {
            let by_segment = producer.newest().and_then(|batch| modified(batch.last));
            let by_record = Some(producer.timestamp).filter(|time| *time <= now);
            producer.heard = by_segment.max(by_record).map_or(now, |time| time.min(now));
        }
    }

    /// The first offset of each producer's open transaction.
    pub(super) fn open_by_producer(&self) -> SortedMap<ProducerId, Offset> {
        self.open.iter().map(|(first, id)| (*id, *first)).collect()
    }

    /// Ends an open transaction without a marker.
    pub(super) fn forget_transaction(&mut self, first: Offset) {
        let id = self.open.remove(&first);
        if let Some(producer) = id.and_then(|id| self.known.merged().get_mut(&id)) {
            producer.open_since = None;
        }
    }

    /// Notes that a producer's transaction has been open since `first`.
    pub(super) fn reopen_transaction(&mut self, id: ProducerId, first: Offset) {
        let known = self.known.get(id).copied();
        let mut producer = known.unwrap_or_else(|| Producer::new(ProducerEpoch(0)));
        if let Some(later) = producer.open_since.replace(first) {
            self.open.remove(&later);
        }
        self.set(id, producer);
    }

    fn set(&mut self, id: ProducerId, producer: Producer) {
        if let Some(first) = producer.open_since {
            self.open.insert(first, id);
        }
        self.with_markers += usize::from(producer.has_marker());
        self.with_markers -= usize::from(self.known.get(id).is_some_and(Producer::has_marker));
        self.known.insert(id, producer);
    }
}

impl DeferredSnapshot {
    /// The offset that names the file, and its content.
    pub(crate) fn encode(&self) -> (Offset, Vec<u8>) {
        (self.end, encode(self.producers.iter()))
    }
}

impl fmt::Debug for DeferredSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} producers at {}", self.producers.len(), self.end)
    }
}

fn encode<'a>(producers: impl Iterator<Item = (&'a ProducerId, &'a Producer)>) -> Vec<u8> {
    let mut file = vec![0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    let mut count = 0i32;
    for (id, producer) in producers {
        let batches = producer.window.batches();
        let last = batches.len().max(1);
        for at in 0..last {
            let is_newest = at + 1 == last;
            let (last_sequence, last_offset, delta) = match batches.get(at) {
                Some(batch) => (
                    batch.last_sequence,
                    batch.last.0,
                    (batch.last.0 - batch.first.0) as i32,
                ),
                None => (NO_SEQUENCE, -1, 0),
            };
            let timestamp = match batches.get(at) {
                Some(batch) if !is_newest => batch.timestamp,
                _ => producer.timestamp,
            };
            let open_since = producer.open_since.filter(|_| is_newest);
            file.extend_from_slice(&id.0.to_be_bytes());
            file.extend_from_slice(&producer.epoch.0.to_be_bytes());
            file.extend_from_slice(&last_sequence.to_be_bytes());
            file.extend_from_slice(&last_offset.to_be_bytes());
            file.extend_from_slice(&delta.to_be_bytes());
            file.extend_from_slice(&timestamp.0.to_be_bytes());
            file.extend_from_slice(&producer.coordinator_epoch.to_be_bytes());
            file.extend_from_slice(&open_since.map_or(-1, |first| first.0).to_be_bytes());
            count += 1;
        }
    }
    file[6..10].copy_from_slice(&count.to_be_bytes());
    let crc = batch::crc32c(&file[6..]);
    file[2..6].copy_from_slice(&crc.to_be_bytes());
    file
}

/// A sequence `by` further on; 2^31-1 is followed by 0.
fn advance(sequence: i32, by: i64) -> i32 {
    (i64::from(sequence) + by).rem_euclid(1 << 31) as i32
}
