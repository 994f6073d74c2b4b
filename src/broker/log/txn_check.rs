//! Checks a segment's transaction index against its batches.
//!
//! A missing entry shows aborted records to `read_committed` consumers, and a wrong one may hide committed records. Entries
//! keep offsets of batches that have been compacted or deleted since, so each is checked by its effect on readers.

use super::aborted::{Aborted, parse_aborted};
use super::producers::{Marker, Producers};
use crate::batch::Header;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Offset, ProducerId, Timestamp};
use std::collections::VecDeque;

/// The first offset of each producer's open transaction.
pub(crate) type OpenTransactions = SortedMap<ProducerId, Offset>;

/// Follows a pass over all batches of a segment.
#[derive(Debug)]
pub(super) struct TxnCheck {
    base: Offset,
    log_start: Offset,
    /// The producer snapshot may list transactions that are gone.
    is_compacted: bool,
    /// The stored entries whose markers the pass has not reached.
    stored: VecDeque<Aborted>,
    /// The current or next transaction of each producer that has been seen.
    transactions: SortedMap<ProducerId, Transaction>,
    /// [`Transaction::earliest`] of any other producer.
    earliest: Offset,
    /// [`Transaction::first`] of the open transactions.
    open: SortedSet<Offset>,
    /// Whether `open` has all transactions that began in earlier segments.
    is_open_complete: bool,
    /// The transactions that are open at the segment's base, if they are known.
    inherited: Option<OpenTransactions>,
    rebuilt: Vec<u8>,
    is_wrong: bool,
}

#[derive(Clone, Copy, Default, Debug)]
struct Transaction {
    /// Before this offset the producer's batches may belong to another transaction.
    earliest: Offset,
    /// Its first batch that is known to be in the log.
    first: Option<Offset>,
    /// Its first offset in an earlier segment.
    inherited: Option<Offset>,
}

impl TxnCheck {
    /// `inherited` comes from the pass over the previous segment, and stands in for a missing producer snapshot.
    pub(super) fn new(
        base: Offset,
        log_start: Offset,
        is_compacted: bool,
        inherited: Option<OpenTransactions>,
    ) -> TxnCheck {
        TxnCheck {
            base,
            log_start,
            is_compacted,
            stored: VecDeque::new(),
            transactions: SortedMap::new(),
            earliest: Offset(0),
            open: SortedSet::new(),
            is_open_complete: base <= log_start,
            inherited,
            rebuilt: Vec::new(),
            is_wrong: false,
        }
    }

    /// Takes the transaction index, and the producer snapshot at the segment's base. A missing file is empty.
    pub(super) fn load(&mut self, index: &[u8], snapshot: &[u8]) {
        let stored = parse_aborted(self.base, index);
        (self.is_wrong, self.stored) = (stored.is_none(), stored.unwrap_or_default().into());
        if let Some(producers) = Producers::parse(self.base, snapshot, Timestamp::NONE) {
            self.inherited = Some(producers.open_by_producer());
        }
        let Some(inherited) = &self.inherited else {
            return;
        };
        self.is_open_complete = true;
        if !self.is_compacted {
            self.earliest = self.base;
        }
        for (&id, &since) in inherited.iter() {
            let first = Some(since).filter(|since| !self.is_compacted && *since >= self.log_start);
            self.open.extend(first);
            self.is_open_complete &= first.is_some();
            self.transactions.insert(
                id,
                Transaction {
                    earliest: first.unwrap_or(Offset(0)),
                    first,
                    inherited: Some(since),
                },
            );
        }
    }

    /// Takes the next batch.
    pub(super) fn pass(&mut self, header: &Header, marker: Option<Marker>) {
        if !header.is_transactional() || !header.has_producer() {
            return;
        }
        let after = |earliest| Transaction {
            earliest,
            ..Transaction::default()
        };
        let transaction = self
            .transactions
            .entry(header.producer_id)
            .or_insert(after(self.earliest));
        if header.is_control() {
            let ended = std::mem::replace(transaction, after(header.next_offset()));
            if let Some(first) = ended.first {
                self.open.remove(&first);
            }
            if marker.is_some_and(|marker| !marker.commit) {
                self.check_abort(header, ended);
            }
        } else if transaction.first.is_none()
            && header.record_count > 0
            && header.last_offset() >= self.log_start
        {
            transaction.first = Some(header.base_offset);
            self.open.insert(header.base_offset);
        }
    }

    fn check_abort(&mut self, header: &Header, ended: Transaction) {
        let (producer, marker) = (header.producer_id, header.base_offset);
        while self
            .stored
            .pop_front_if(|entry| entry.marker < marker)
            .is_some()
        {
            self.is_wrong = true;
        }
        let last_stable = self.open.first().copied().unwrap_or(header.next_offset());
        let stored = self.stored.pop_front_if(|entry| entry.marker == marker);
        let valid = stored.filter(|entry| {
            // A snapshot that was rebuilt after a deletion knows nothing before the log's start.
            let is_deleted =
                (Offset(0)..self.log_start).contains(&entry.first) && ended.earliest <= self.base;
            entry.producer == producer
                && (entry.first >= ended.earliest || is_deleted)
                && entry.first <= ended.first.unwrap_or(marker)
                && entry.last_stable <= last_stable
        });
        self.is_wrong |= valid.is_none() && (stored.is_some() || ended.first.is_some());
        // A last stable offset that is too low only makes readers look further.
        let last_stable = if self.is_open_complete {
            last_stable
        } else {
            last_stable.min(self.log_start)
        };
        let derived = ended.inherited.or(ended.first).map(|first| Aborted {
            producer,
            first,
            marker,
            last_stable,
        });
        self.rebuilt
            .extend(valid.or(derived).iter().flat_map(Aborted::encode));
    }

    /// After the last batch: what the next segment inherits.
    pub(super) fn open_transactions(&self) -> Option<OpenTransactions> {
        let open = self
            .transactions
            .iter()
            .filter_map(|(id, it)| Some((*id, it.inherited.or(it.first)?)));
        (self.inherited.is_some() || self.base <= self.log_start).then(|| open.collect())
    }

    /// After the last batch: the correct index, if the stored one is wrong.
    pub(super) fn finish(self) -> Option<Vec<u8>> {
        (self.is_wrong || !self.stored.is_empty()).then_some(self.rebuilt)
    }
}
