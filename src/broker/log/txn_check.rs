//! Checks a segment's transaction index against its batches.
//!
//! A missing entry shows aborted records to `read_committed` consumers, and a wrong one may hide committed records. Entries
//! keep offsets of batches that have been compacted or deleted since, so each is checked by its effect on readers.

use super::aborted::{Aborted, parse_aborted};
use super::producers::{Marker, Producers};
use super::unconfirmed::{TransactionsAtEnd, TxnSummary};
use crate::batch::Header;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Offset, ProducerId, Timestamp};
use std::collections::VecDeque;
use std::ops::Range;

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
    /// [`Transaction::inherited`] of those that compaction may have removed.
    maybe_open: SortedSet<Offset>,
    /// Whether `open` has all transactions that began in earlier segments.
    is_open_complete: bool,
    /// The transactions that are open at the segment's base, if they are known.
    inherited: Option<OpenTransactions>,
    rebuilt: Vec<Aborted>,
    /// The first thing that is wrong with the stored index.
    mismatch: Option<String>,
    /// The first marker after the last stored entry that needs one.
    first_unindexed: Option<Offset>,
    /// See [`TxnCheck::accepting_later_starts`]: the offsets that the pass has yet to reach, each with its entry's marker.
    later_starts: Option<SortedMap<Offset, Offset>>,
    /// See [`TransactionsAtEnd::undecided`].
    undecided: Option<Range<Offset>>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Transaction {
    /// Before this offset the producer's batches may belong to another transaction.
    earliest: Offset,
    /// Its first batch that is known to be in the log.
    first: Option<Offset>,
    /// Its first offset in an earlier segment.
    inherited: Option<Offset>,
    /// Its first batch before corrupt or missing ones, which may have had its marker.
    interrupted: Option<Offset>,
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
            maybe_open: SortedSet::new(),
            is_open_complete: base <= log_start,
            inherited,
            rebuilt: Vec::new(),
            mismatch: None,
            first_unindexed: None,
            later_starts: None,
            undecided: None,
        }
    }

    /// Accepts a last stable offset at which a transaction begins after the marker. A follower of Apache Kafka writes that
    /// if it appends both together. Local reads would stop at such an entry too early, so a broker replaces it.
    pub(super) fn accepting_later_starts(self) -> TxnCheck {
        TxnCheck {
            later_starts: Some(SortedMap::new()),
            ..self
        }
    }

    /// Takes the transaction index, and the producer snapshot at the segment's base. A missing file is empty.
    pub(super) fn load(&mut self, index: &[u8], snapshot: &[u8]) {
        self.begin_segment(self.base, index);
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
            self.maybe_open.extend(self.is_compacted.then_some(since));
            self.is_open_complete &= first.is_some();
            self.transactions.insert(
                id,
                Transaction {
                    earliest: first.unwrap_or(Offset(0)),
                    first,
                    inherited: Some(since),
                    interrupted: None,
                },
            );
        }
    }

    /// Continues the pass in a segment with this transaction index.
    pub(super) fn begin_segment(&mut self, base: Offset, index: &[u8]) {
        let stored = parse_aborted(base, index);
        self.mismatch = stored.is_none().then(|| "cannot be read".to_owned());
        (self.base, self.stored) = (base, stored.unwrap_or_default().into());
        (self.rebuilt, self.first_unindexed) = (Vec::new(), None);
        if let Some(starts) = &mut self.later_starts {
            starts.clear();
        }
    }

    /// Takes the next batch.
    pub(super) fn pass(&mut self, header: &Header, marker: Option<Marker>) {
        while let Some((start, abort)) = self.pop_later_start(header.next_offset()) {
            // Compaction may have removed its batch.
            let is_gone = start < header.base_offset;
            if !is_gone && (!header.is_transactional() || header.is_control()) {
                self.mismatch.get_or_insert_with(|| unmatched(abort));
            }
        }
        if !header.is_transactional() || !header.has_producer() {
            return;
        }
        if header.is_control() {
            let ended = self.end_transaction(header.producer_id, header.next_offset());
            if marker.is_some_and(|marker| !marker.commit) {
                self.check_abort(header, ended);
            }
            return;
        }
        let transaction = self
            .transactions
            .entry(header.producer_id)
            .or_insert(Transaction::after(self.earliest));
        if transaction.first.is_none()
            && header.record_count > 0
            && header.last_offset() >= self.log_start
        {
            transaction.first = Some(header.base_offset);
            self.open.insert(header.base_offset);
        }
    }

    /// Passes offsets whose batches are corrupt or missing. Their entries stay, and any transaction may have ended there.
    pub(super) fn skip(&mut self, offsets: Range<Offset>) {
        while self.pop_later_start(offsets.end).is_some() {}
        self.drop_entries_before(offsets.start);
        while let Some(entry) = self.stored.pop_front_if(|it| it.marker < offsets.end) {
            self.end_transaction(entry.producer, entry.marker.plus(1));
            self.rebuilt.push(entry);
        }
        for transaction in self.transactions.values_mut() {
            *transaction = Transaction {
                interrupted: transaction.start(),
                ..Transaction::after(transaction.earliest)
            };
        }
        (self.open, self.maybe_open) = Default::default();
        self.is_open_complete = false;
    }

    /// The corrupt batches that the pass has just skipped, up to `end`, may include a marker. A transaction that is open
    /// there without an entry was committed or has continued, unless the index has lost its entry.
    pub(super) fn note_unreadable_marker(&mut self, end: Offset) {
        let unknown = (!self.knows_base()).then_some(self.log_start);
        let earlier = self.undecided.as_ref().map(|it| it.start);
        if let Some(start) = [self.first_open(), unknown].into_iter().flatten().min() {
            self.undecided = Some(earlier.map_or(start, |it| it.min(start))..end);
        }
    }

    pub(super) fn has_undecided(&self) -> bool {
        self.undecided.is_some()
    }

    fn first_open(&self) -> Option<Offset> {
        let transactions = self.transactions.values();
        transactions.filter_map(Transaction::start).min()
    }

    fn pop_later_start(&mut self, before: Offset) -> Option<(Offset, Offset)> {
        let starts = self.later_starts.as_mut()?;
        starts
            .first_key_value()
            .filter(|(start, _)| **start < before)?;
        starts.pop_first()
    }

    fn end_transaction(&mut self, producer: ProducerId, next: Offset) -> Transaction {
        let ended = self.transactions.insert(producer, Transaction::after(next));
        let ended = ended.unwrap_or(Transaction::after(self.earliest));
        if let Some(first) = ended.first {
            self.open.remove(&first);
        }
        if let Some(first) = ended.inherited {
            self.maybe_open.remove(&first);
        }
        ended
    }

    fn drop_entries_before(&mut self, offset: Offset) {
        while let Some(entry) = self.stored.pop_front_if(|entry| entry.marker < offset) {
            self.mismatch.get_or_insert_with(|| surplus(&entry));
        }
    }

    fn check_abort(&mut self, header: &Header, ended: Transaction) {
        let (producer, marker) = (header.producer_id, header.base_offset);
        self.drop_entries_before(marker);
        let last_stable = self.open.first().copied().unwrap_or(header.next_offset());
        let stored = self.stored.pop_front_if(|entry| entry.marker == marker);
        let stored = stored.map(|entry| match &mut self.later_starts {
            Some(starts) if self.open.is_empty() && entry.last_stable > last_stable => {
                starts.insert(entry.last_stable, marker);
                Aborted {
                    last_stable,
                    ..entry
                }
            }
            _ => entry,
        });
        let valid = stored.filter(|entry| {
            // A snapshot that was rebuilt after a deletion knows nothing before the log's start.
            let is_deleted =
                (Offset(0)..self.log_start).contains(&entry.first) && ended.earliest <= self.base;
            entry.producer == producer
                && (entry.first >= ended.earliest || is_deleted)
                && entry.first <= ended.first.unwrap_or(marker)
                && entry.last_stable <= last_stable
        });
        let is_wrong = valid.is_none() && (stored.is_some() || ended.first.is_some());
        if is_wrong && stored.is_none() && self.stored.is_empty() {
            self.first_unindexed.get_or_insert(marker);
        } else if is_wrong {
            self.mismatch.get_or_insert_with(|| unmatched(marker));
        }
        // A lower first offset is true if the earlier batches are gone. Otherwise it would hide another transaction's records.
        let lowest = match self.inherited {
            Some(_) => ended.start().map_or(self.base, |it| it.min(self.base)),
            None => Offset(0),
        };
        // A last stable offset that is too low only makes readers look further. An inherited transaction that compaction has
        // removed has no records that a lower first offset could hide.
        let valid = valid.map(|entry| Aborted {
            first: ended
                .inherited
                .filter(|_| self.is_compacted)
                .map_or(entry.first, |it| it.min(entry.first))
                .max(lowest),
            last_stable: self
                .maybe_open
                .first()
                .map_or(entry.last_stable, |it| entry.last_stable.min(*it)),
            ..entry
        });
        let last_stable = if self.is_open_complete {
            last_stable
        } else {
            last_stable.min(self.log_start)
        };
        let first = if is_wrong {
            ended.start()
        } else {
            ended.inherited
        };
        let derived = first.map(|first| Aborted {
            producer,
            first,
            marker,
            last_stable,
        });
        self.rebuilt.extend(valid.or(derived));
    }

    /// Whether the transactions that are open at the segment's base are known, after [`TxnCheck::load`].
    pub(super) fn knows_base(&self) -> bool {
        self.inherited.is_some() || self.base <= self.log_start
    }

    /// After the last batch: what the next segment inherits.
    pub(super) fn open_transactions(&self) -> Option<OpenTransactions> {
        let open = self
            .transactions
            .iter()
            .filter_map(|(id, it)| Some((*id, it.start()?)));
        self.knows_base().then(|| open.collect())
    }

    /// After the last batch of a segment that ends before `end`.
    pub(super) fn summary(&self, end: Offset, is_intact: bool) -> TxnSummary {
        TxnSummary {
            aborted: self.rebuilt.clone(),
            knows_base: self.knows_base(),
            at_end: TransactionsAtEnd {
                end,
                last_stable: self.first_open().unwrap_or(end),
                undecided: self.undecided.clone(),
                open: self.open_transactions().filter(|_| is_intact),
            },
        }
    }

    /// After the last batch: what is wrong with the stored index. Unless that `is_complete`, it may lack its last entries.
    pub(super) fn mismatch(&self, is_complete: bool) -> Option<String> {
        let unindexed = self.first_unindexed.filter(|_| is_complete);
        let starts = self.later_starts.as_ref();
        let unreached = starts.and_then(|starts| starts.values().next().copied());
        self.mismatch
            .clone()
            .or_else(|| unindexed.or(unreached).map(unmatched))
            .or_else(|| self.stored.front().map(surplus))
    }

    pub(super) fn rebuilt(&self) -> Vec<u8> {
        self.rebuilt.iter().flat_map(Aborted::encode).collect()
    }
}

impl Transaction {
    fn after(earliest: Offset) -> Transaction {
        Transaction {
            earliest,
            ..Transaction::default()
        }
    }

    /// The lowest offset at which it may have a batch, if it may be open.
    fn start(&self) -> Option<Offset> {
        self.interrupted.or(self.inherited).or(self.first)
    }
}

fn unmatched(marker: Offset) -> String {
    format!("the transaction index does not match the abort marker at offset {marker}")
}

fn surplus(entry: &Aborted) -> String {
    let offset = entry.marker;
    format!("the transaction index has an entry for offset {offset}, which is no abort marker")
}
