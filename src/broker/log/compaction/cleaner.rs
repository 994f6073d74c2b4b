//! What becomes of each batch, and of each record in it (Kafka's `Cleaner`): first the dirty part is noted
//! in the map, then everything from the log's first segment on is judged by it.

use super::offset_map::OffsetMap;
use super::plan::CompactionPlan;
use super::transactions::{Behind, Transactions};
use crate::batch::{self, Contents, Fault, Header, Record};
use crate::log::aborted::Aborted;
use crate::log::producers::{LastRecord, LastRecords, Marker};
use crate::mutation::{Mutation, planted};
use crate::types::{Offset, Timestamp};
use millstream_formats::internal::{inflate, inflate_with, thin_records};
use std::sync::LazyLock;

/// How long after its delete horizon a tombstone or marker is kept for a replica that is out of sync. A replica that
/// returns later copies the log again.
const TOMBSTONE_HOLD_MS: i64 = 7 * 24 * 3_600_000;

/// What a pass of compaction knows.
#[derive(Debug)]
pub struct Cleaner {
    map: OffsetMap,
    first_dirty: Offset,
    /// Of the dirty part, while it is noted.
    noting: Transactions,
    /// Of the whole, while it is cleaned.
    transactions: Transactions,
    producers: LastRecords,
    /// Where the part that may be compacted ends.
    upper: Offset,
    now: Timestamp,
    clock_ahead_ms: u64,
    delete_retention_ms: i64,
    /// Tombstones of the old formats, which have no delete horizon, stay from there on.
    legacy_tombstones_from: Offset,
    /// A running replica is out of sync, so tombstones and markers stay for [`TOMBSTONE_HOLD_MS`] longer.
    keeps_tombstones: bool,
    /// The first batch that was kept because its records cannot be read, and why.
    unreadable: Option<(Offset, Fault)>,
}

/// What becomes of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fate {
    /// It stays as it is.
    Kept,
    /// These bytes take its place.
    Rewritten(Vec<u8>),
    /// It goes.
    Dropped,
}

impl Cleaner {
    /// Of a log for which this is planned.
    pub fn new(plan: &CompactionPlan, map: OffsetMap) -> Cleaner {
        let start = plan.sources.first().map_or(plan.upper, |first| first.base);
        Cleaner {
            map,
            first_dirty: plan.first_dirty,
            noting: Transactions::new(&plan.aborted, plan.first_dirty),
            transactions: Transactions::new(&plan.aborted, start),
            producers: plan.producers.clone(),
            upper: plan.upper,
            now: plan.now,
            clock_ahead_ms: plan.clock_ahead_ms,
            delete_retention_ms: plan.delete_retention_ms,
            legacy_tombstones_from: plan.legacy_tombstones_from(),
            keeps_tombstones: plan.keeps_tombstones,
            unreadable: None,
        }
    }

    /// Notes the keys of a batch of the dirty part. `false` if the map is full: what follows is for the
    /// next pass.
    ///
    /// # Errors
    /// It is a control batch that cannot be decompressed.
    pub fn note(&mut self, header: &Header, batch: &[u8]) -> Result<bool, Fault> {
        // Until then the log shares its table of producers, and cannot expire any.
        LazyLock::force(&self.producers);
        if header.is_control() {
            let contents = inflate(header, batch)?;
            let marker = Marker::parse(&contents.records);
            self.noting.control(header, marker);
        } else if !self.noting.data(header)
            && let Ok(contents) = inflate(header, batch)
            && whole(&contents).all(|record| record.is_ok())
        {
            for record in whole(&contents).flatten() {
                let offset = contents.header.offset_of(&record);
                let Some(key) = record.key.filter(|_| offset >= self.first_dirty) else {
                    continue;
                };
                if !self.map.put(key, offset) {
                    return Ok(false);
                }
            }
        }
        if header.last_offset() >= self.first_dirty {
            self.map.reach(header.last_offset());
        }
        Ok(true)
    }

    /// A segment of the dirty part is noted as a whole, and `next` begins the one behind it: there may be
    /// a gap before.
    pub fn noted_up_to(&mut self, next: Offset) {
        self.map.reach(next.plus(-1));
    }

    /// The offset behind what is noted, at which the log is dirty after this pass.
    pub fn end(&self) -> Offset {
        self.map
            .latest()
            .map_or(self.first_dirty, |latest| latest.plus(1))
    }

    /// How many keys are noted.
    pub fn keys(&self) -> usize {
        self.map.len()
    }

    /// The offset of the first batch that was kept because its records cannot be read, and why.
    pub(crate) fn unreadable(&self) -> Option<&(Offset, Fault)> {
        self.unreadable.as_ref()
    }

    /// What becomes of a batch; the batches of the log come in their order, from its first segment on.
    /// With it the aborted transaction that the segment's index goes on to name.
    ///
    /// # Errors
    /// It is a control batch that cannot be decompressed.
    pub fn clean(
        &mut self,
        header: &Header,
        batch: &[u8],
    ) -> Result<(Fate, Option<Aborted>), Fault> {
        self.clean_within(header, batch, usize::MAX)
    }

    /// [`Cleaner::clean`] for a segment with little room. If the batch would exceed `bytes_max`, its delete horizon or
    /// its upgrade to format 2 is left to a later pass.
    pub(super) fn clean_within(
        &mut self,
        header: &Header,
        batch: &[u8],
        bytes_max: usize,
    ) -> Result<(Fate, Option<Aborted>), Fault> {
        let is_control = header.is_control();
        let mut named = None;
        // What stands for nothing any more: an aborted batch, a marker without batches before it.
        let stands_for_nothing = if is_control {
            let contents = inflate(header, batch)?;
            let marker = Marker::parse(&contents.records);
            match self.transactions.control(header, marker) {
                Behind::Batches(aborted) => {
                    named = aborted;
                    false
                }
                Behind::Nothing => true,
                Behind::Other => false,
            }
        } else {
            self.transactions.data(header)
        };
        let goes = match is_control {
            true => stands_for_nothing && self.is_due(header),
            false => stands_for_nothing,
        };
        if goes {
            return Ok((self.without_records(header), named));
        }
        let filtered = self.filter(header, batch, stands_for_nothing, bytes_max);
        let fate = filtered.unwrap_or_else(|fault| {
            self.unreadable.get_or_insert((header.base_offset, fault));
            Fate::Kept
        });
        Ok((fate, named))
    }

    /// What becomes of a batch that loses all its records.
    fn without_records(&self, header: &Header) -> Fate {
        if self.is_last_of_producer(header) || header.next_offset() == self.upper {
            Fate::Rewritten(batch::emptied(header))
        } else {
            Fate::Dropped
        }
    }

    /// Removes the records that are superseded or expired. A marker `is_unused` when its transaction has no batch left.
    fn filter(
        &self,
        header: &Header,
        batch: &[u8],
        is_unused: bool,
        bytes_max: usize,
    ) -> Result<Fate, Fault> {
        // Thinning and recompressing need up to three more copies of the records.
        let contents = inflate_with(header, batch, |bytes| 3 * bytes)?;
        let (is_legacy, is_control) = (header.is_legacy(), header.is_control());
        let mut header = contents.header;
        let mut stays = Vec::new();
        let mut waits_to_go = is_unused;
        // The offset deltas of the first and the last record that stay.
        let mut span = None;
        for record in whole(&contents) {
            let record = record?;
            let is_kept = is_control || self.keeps(&header, &record, is_legacy);
            stays.push(is_kept);
            if is_kept {
                waits_to_go |= record.value.is_none();
                let first = span.map_or(record.offset_delta, |(first, _)| first);
                span = Some((first, record.offset_delta));
            }
        }
        let Some((first, last)) = span else {
            return Ok(self.without_records(&header));
        };
        // The batch of an old message begins and ends with the records that stay: no producer's sequence numbers hang on
        // its offsets.
        let shift = if is_legacy { first } else { 0 };
        if is_legacy {
            header.base_offset = header.base_offset.plus(first.into());
            header.last_offset_delta = last - first;
        }
        let kept = || {
            let records = whole(&contents).flatten().zip(&stays);
            records
                .filter(|(_, stays)| **stays)
                .map(|(record, _)| Record {
                    offset_delta: record.offset_delta - shift,
                    ..record
                })
        };
        let keeps_all = !stays.contains(&false);
        let horizon = header.delete_horizon();
        let new_horizon = (horizon.is_none() && waits_to_go).then(|| self.horizon());
        // A legacy message is converted to format 2, even if it keeps all its records.
        if keeps_all && !is_legacy && new_horizon.is_none() {
            return Ok(Fate::Kept);
        }
        let rewritten = thin_records(&header, kept(), horizon.or(new_horizon));
        Ok(if rewritten.len() <= bytes_max {
            Fate::Rewritten(rewritten)
        } else if keeps_all {
            Fate::Kept
        } else {
            Fate::Rewritten(thin_records(&header, kept(), horizon))
        })
    }

    fn keeps(&self, header: &Header, record: &Record<'_>, is_legacy: bool) -> bool {
        let offset = header.offset_of(record);
        if self.map.latest().is_none_or(|latest| offset > latest) {
            return true;
        }
        // A record without a key has no place in a compacted log; it is from before it was one.
        let Some(key) = record.key else {
            return false;
        };
        let is_newest =
            self.map
                .get(key)
                .is_none_or(|newest| match planted(Mutation::NewestCompactedAway) {
                    true => offset < newest,
                    false => offset >= newest,
                });
        let is_due = || match is_legacy {
            true => !self.keeps_tombstones && offset < self.legacy_tombstones_from,
            false => self.is_due(header),
        };
        // An unreadable batch may hold an earlier record of the key.
        is_newest && (record.value.is_some() || self.unreadable.is_some() || !is_due())
    }

    /// Whether tombstones in this batch, or the marker that it is, have waited long enough.
    fn is_due(&self, header: &Header) -> bool {
        let hold_ms = if self.keeps_tombstones {
            TOMBSTONE_HOLD_MS
        } else {
            0
        };
        header
            .delete_horizon()
            .is_some_and(|horizon| horizon.0.saturating_add(hold_ms) <= self.now.0)
    }

    fn horizon(&self) -> Timestamp {
        let wall_ms = self.now.0.saturating_add_unsigned(self.clock_ahead_ms);
        Timestamp(wall_ms.saturating_add(self.delete_retention_ms))
    }

    /// Whether its producer's sequence number, or at least its epoch, is to be had nowhere else.
    fn is_last_of_producer(&self, header: &Header) -> bool {
        if !header.has_producer() {
            return false;
        }
        match self.producers.get(&header.producer_id) {
            Some(LastRecord {
                data: Some(last), ..
            }) => header.last_offset() == *last,
            Some(LastRecord { data: None, epoch }) => {
                header.is_control() && header.producer_epoch == *epoch
            }
            None => false,
        }
    }
}

/// The records: as many as the header says, each at an offset of the batch, and nothing behind them.
pub(super) fn whole<'a>(
    contents: &'a Contents<'_>,
) -> impl Iterator<Item = Result<Record<'a>, Fault>> + use<'a> {
    let last = contents.header.last_offset_delta;
    let mut left = contents.header.record_count;
    let mut records = batch::records(&contents.records);
    std::iter::from_fn(move || match (records.next(), left) {
        (Some(_), ..=0) => {
            records = batch::records(&[]);
            Some(Err(Fault::BytesRemain))
        }
        (Some(Ok(record)), _) if !(0..=last).contains(&record.offset_delta) => {
            Some(Err(Fault::OffsetDelta {
                expected: last,
                found: record.offset_delta,
            }))
        }
        (Some(record), _) => {
            left -= 1;
            Some(record)
        }
        (None, 1..) => {
            left = 0;
            Some(Err(Fault::RecordsMissing))
        }
        (None, _) => None,
    })
}
