//! What clients of a cluster have been promised, and what must hold of it:
//!
//! - one leader per epoch;
//! - an offset has one value for all who read it and for those whose record it is;
//! - what was acknowledged with acks=all, or read, stays, whatever happens to one broker at a time;
//! - what was acknowledged with acks=1 stays as long as its leader does;
//! - the records of an idempotent producer stand once each, in order, without a gap;
//! - the end of a log that a consumer was told never goes back for it.
//!
//! A broken promise is a panic: the run ends there.

use crate::history::RecordId;
use crate::records::Found;
use std::collections::{BTreeMap, BTreeSet};

/// What the clients are to do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Phase {
    /// Produce, consume and commit.
    Running,
    /// Get rid of what is produced, consume to the end, look at what is committed.
    Finishing,
}

/// What a run amounted to.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    /// Records acknowledged with acks=all.
    pub committed: u64,
    /// Records acknowledged with acks=1.
    pub written: u64,
    /// Of those, records that went with their leader.
    pub lost: u64,
    /// Records read.
    pub read: u64,
    /// Offsets of the group that were acknowledged.
    pub group_commits: u64,
    /// Leaders of partitions that were seen.
    pub leaders: u64,
    /// Reassignments that were accepted.
    pub moves: u64,
    /// Deletions of records that were acknowledged.
    pub trims: u64,
}

impl Counts {
    /// The sum of both.
    pub fn add(&mut self, other: &Counts) {
        self.committed += other.committed;
        self.written += other.written;
        self.lost += other.lost;
        self.read += other.read;
        self.group_commits += other.group_commits;
        self.leaders += other.leaders;
        self.moves += other.moves;
        self.trims += other.trims;
    }
}

#[derive(Default)]
struct Log {
    /// What is committed for good, by offset.
    values: BTreeMap<i64, RecordId>,
    /// Acknowledged by one leader alone: the offset, the record, the epoch.
    written: Vec<(i64, RecordId, i32)>,
    /// The leaders that were seen, by epoch.
    leaders: BTreeMap<i32, i32>,
}

/// All of it.
pub struct Ledger {
    /// What the clients are to do.
    pub phase: Phase,
    /// Clients that have done what the phase asks of them.
    pub done: BTreeSet<u32>,
    /// What it amounted to.
    pub counts: Counts,
    logs: BTreeMap<i32, Log>,
    /// Producers whose records stand once each and in order.
    exact: BTreeSet<u32>,
}

impl Ledger {
    /// Nothing is promised yet.
    pub fn new() -> Ledger {
        Ledger {
            phase: Phase::Running,
            done: BTreeSet::new(),
            counts: Counts::default(),
            logs: BTreeMap::new(),
            exact: BTreeSet::new(),
        }
    }

    /// That producer is idempotent.
    pub fn is_exact(&mut self, producer: u32) {
        self.exact.insert(producer);
    }

    /// Somebody says that `leader` leads in that epoch.
    pub fn led(&mut self, partition: i32, epoch: i32, leader: i32) {
        if leader <= 0 {
            return;
        }
        let leaders = &mut self.logs.entry(partition).or_default().leaders;
        let known = *leaders.entry(epoch).or_insert_with(|| {
            self.counts.leaders += 1;
            leader
        });
        assert_eq!(
            known, leader,
            "partition {partition}: two brokers lead in epoch {epoch}"
        );
    }

    /// Whether another broker has led the partition after the leader of that epoch.
    pub fn is_deposed(&self, partition: i32, epoch: i32) -> bool {
        let leaders = &self.logs[&partition].leaders;
        leaders
            .range(epoch..)
            .any(|(_, leader)| *leader != leaders[&epoch])
    }

    fn value(&mut self, partition: i32, offset: i64, id: RecordId, how: &str) {
        let values = &mut self.logs.entry(partition).or_default().values;
        let known = *values.entry(offset).or_insert(id);
        assert_eq!(
            known, id,
            "partition {partition}: offset {offset} has two values, the second one {how}"
        );
    }

    /// Acknowledged with acks=all.
    pub fn committed(&mut self, partition: i32, offset: i64, id: RecordId) {
        self.value(partition, offset, id, "acknowledged");
        self.counts.committed += 1;
    }

    /// Acknowledged with acks=1, by the leader of that epoch.
    pub fn written(&mut self, partition: i32, offset: i64, id: RecordId, epoch: i32) {
        let log = self.logs.entry(partition).or_default();
        log.written.push((offset, id, epoch));
        self.counts.written += 1;
    }

    /// A consumer has read it.
    pub fn read(&mut self, partition: i32, found: Found) {
        self.value(partition, found.offset, found.id, "read");
        self.counts.read += 1;
    }

    /// Behind the last record that is known to be committed.
    pub fn end(&self, partition: i32) -> i64 {
        let values = self.logs.get(&partition).map(|log| &log.values);
        values
            .and_then(|values| values.last_key_value())
            .map_or(0, |(offset, _)| offset + 1)
    }

    /// What must stand in the log of a replica in sync: its records from the first offset on.
    pub fn check_replica(&self, partition: i32, records: &[Found], whose: &str) {
        let Some(log) = self.logs.get(&partition) else {
            return;
        };
        let mut found = records.iter().peekable();
        for (offset, id) in &log.values {
            while found.next_if(|it| it.offset < *offset).is_some() {}
            let there = found.peek().filter(|it| it.offset == *offset);
            assert_eq!(
                there.map(|it| it.id),
                Some(*id),
                "partition {partition}: offset {offset} is committed, and is not so on {whose}"
            );
        }
    }

    /// What must stand in the log when all is over. `epoch` is its leader's, each record comes with the epoch that
    /// wrote it.
    pub fn check_log(&mut self, partition: i32, records: &[Found], epoch: i32) {
        self.check_replica(partition, records, "the leader");
        for producer in &self.exact {
            let numbers = records.iter().filter(|it| it.id.producer == *producer);
            for (expected, found) in numbers.enumerate() {
                assert_eq!(
                    found.id.number, expected as u64,
                    "partition {partition}: the records of idempotent producer {producer} at {}",
                    found.offset
                );
            }
        }
        let by_offset: BTreeMap<i64, RecordId> =
            records.iter().map(|it| (it.offset, it.id)).collect();
        let Some(log) = self.logs.get(&partition) else {
            return;
        };
        for (offset, id, written_in) in &log.written {
            if by_offset.get(offset) != Some(id) {
                assert!(
                    epoch > *written_in,
                    "partition {partition}: {id:?} at {offset} is gone, and its leader is not"
                );
                self.counts.lost += 1;
            }
        }
    }
}
