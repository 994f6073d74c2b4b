//! What producers have attempted and readers have seen. A transaction's number is its index, and also the offset that it
//! commits.

use super::client::Target;
use super::request::Request;
use crate::history::RecordId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What is known of a transaction's end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// Nobody has asked to commit it.
    Uncommitted,
    /// Its commit was sent.
    InDoubt,
    /// Its commit was acknowledged, or a part of it was read.
    Committed,
}

/// One transaction.
#[derive(Debug)]
pub struct Transaction {
    /// The number of its transactional id and group.
    pub worker: u32,
    /// The numbers of its records that nobody has read.
    pub unread: BTreeSet<u64>,
    /// Whether it commits an offset.
    pub has_offset: bool,
    /// How it has ended.
    pub fate: Fate,
}

/// See the module.
#[derive(Default)]
pub struct History {
    /// The topics exist.
    pub is_set_up: bool,
    /// The topic is compacted. Its keys are unique, so only aborted records are removed.
    pub is_compacted: bool,
    /// Files have been damaged, so a consumer may meet corruption, and has to fetch again.
    pub has_damage: bool,
    /// The offsets that held a transaction marker just before the damage. They have no record, however corrupt they are.
    pub exposed_markers: BTreeSet<(Target, i64)>,
    /// The clients send no new requests.
    pub is_paused: bool,
    /// The share of their turns that producers and repeated readers skip, which makes a run cheaper.
    pub idle_percent: u64,
    /// Producers abort half of their transactions, and not a fifth.
    pub aborts_often: bool,
    /// All transactions.
    pub transactions: Vec<Transaction>,
    /// Requests to be sent on another connection, each from a time on.
    pub delayed: Vec<(u64, Request)>,
    /// The workers that have yet to commit after the faults.
    pub unfinished: BTreeSet<u32>,
    /// How far each partition is read.
    positions: BTreeMap<i32, i64>,
    /// The records that were read, by partition and offset.
    records: BTreeMap<(i32, i64), RecordId>,
    /// The result of each worker's last stable fetch, unless an offset was pending.
    pub stable_offsets: BTreeMap<u32, Option<i64>>,
}

impl History {
    /// How far a partition is read.
    pub fn position(&self, partition: i32) -> i64 {
        self.positions.get(&partition).copied().unwrap_or(0)
    }

    /// The records that were read, by partition and offset.
    pub fn records(&self) -> &BTreeMap<(i32, i64), RecordId> {
        &self.records
    }

    /// A partition's first reader has got these records and has come to `position`.
    pub fn on_read(&mut self, partition: i32, position: i64, records: &[(i64, RecordId)]) {
        for &(offset, id) in records {
            let transaction = self.on_visible(id.producer as usize, "a record");
            assert!(
                transaction.unread.remove(&id.number),
                "{id:?} is read twice"
            );
            self.records.insert((partition, offset), id);
        }
        self.positions.insert(partition, position);
    }

    /// Another reader has got these records at these offsets. They must be what the first reader has got there.
    pub fn on_reread(&self, partition: i32, offsets: Range<i64>, records: &[(i64, RecordId)]) {
        let end = self.position(partition).clamp(offsets.start, offsets.end);
        let first = self
            .records
            .range((partition, offsets.start)..(partition, end));
        let expected: Vec<_> = first.map(|((_, offset), id)| (*offset, *id)).collect();
        let known = records.partition_point(|(offset, _)| *offset < end);
        assert_eq!(
            records[..known],
            expected,
            "partition {partition} has changed at {offsets:?}"
        );
    }

    /// A part of a transaction is visible, so all of it must become visible.
    pub fn on_visible(&mut self, number: usize, part: &str) -> &mut Transaction {
        let transaction = &mut self.transactions[number];
        assert!(
            transaction.fate != Fate::Uncommitted,
            "{part} of uncommitted transaction {number} is visible"
        );
        transaction.fate = Fate::Committed;
        transaction
    }

    /// The latest offset that a worker is known to have committed, or -1.
    pub fn committed_offset(&self, worker: u32) -> i64 {
        let latest = self.transactions.iter().rposition(|transaction| {
            transaction.worker == worker
                && transaction.has_offset
                && transaction.fate == Fate::Committed
        });
        latest.map_or(-1, |number| number as i64)
    }

    /// A promise that is not fulfilled yet, in words.
    pub fn unsettled(&self) -> Option<String> {
        if let Some(worker) = self.unfinished.first() {
            return Some(format!("worker {worker} cannot commit"));
        }
        for (number, transaction) in self.transactions.iter().enumerate() {
            if transaction.fate == Fate::Committed && !transaction.unread.is_empty() {
                return Some(format!(
                    "transaction {number} has lost records: {transaction:?}"
                ));
            }
        }
        self.stable_offsets.iter().find_map(|(worker, stable)| {
            let expected = self.committed_offset(*worker);
            (*stable != Some(expected)).then(|| {
                format!("the stable offset of worker {worker} is {stable:?}, not {expected}")
            })
        })
    }
}
