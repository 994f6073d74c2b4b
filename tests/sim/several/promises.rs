//! What clients were promised about one partition:
//!
//! - one leader per epoch, and only a leader acknowledges;
//! - an offset has one value for all who read it and for those whose record it is;
//! - what was acknowledged with acks=all, or read, stays, except for the losses that `mod.rs` lists;
//! - what was acknowledged with acks=1 stays as long as its leader does;
//! - compaction keeps the newest value of each key, and a deleted key does not return.
//!
//! A promise carries the leader epoch in which it was made, because a deposed leader may go on making promises after
//! an election that voids them.

use super::stored::{Stored, find};
use crate::history::RecordId;
use std::collections::{BTreeMap, BTreeSet};

/// See the module.
#[derive(Default)]
pub struct Promises {
    /// The partition's name, for messages.
    pub name: String,
    /// Keys for which a tombstone was sent, acknowledged or not.
    pub deleted_keys: BTreeSet<u64>,
    /// Acknowledged by one leader alone: the offset, the record, the epoch.
    pub written: Vec<(i64, RecordId, i32)>,
    /// The largest high watermark since the last loss.
    pub high_watermark: i64,
    committed: BTreeMap<i64, Stored>,
    /// Node ids, by epoch.
    leaders: BTreeMap<i32, i32>,
    /// Elections that may have lost records: what the new leader had, by its epoch.
    losses: BTreeMap<i32, Vec<Stored>>,
}

impl Promises {
    /// Somebody says that `leader` leads in that epoch. Returns whether that is news.
    pub fn led(&mut self, epoch: i32, leader: i32) -> bool {
        if leader <= 0 {
            return false;
        }
        let known = self.leaders.insert(epoch, leader);
        assert!(
            known.is_none_or(|known| known == leader),
            "{}: two brokers lead in epoch {epoch}",
            self.name
        );
        known.is_none()
    }

    /// The first epoch from `since` on in which that node leads.
    pub fn epoch_led_by(&self, node: i32, since: i32) -> i32 {
        let mut leaders = self.leaders.range(since..);
        let Some((epoch, _)) = leaders.find(|(_, leader)| **leader == node) else {
            panic!(
                "{}: broker {node} responds as the leader and has not led since epoch {since}",
                self.name
            );
        };
        *epoch
    }

    /// Whether another broker has led after the leader of that epoch.
    pub fn is_superseded(&self, epoch: i32) -> bool {
        let mut later = self.leaders.range(epoch..);
        later.any(|(_, leader)| *leader != self.leaders[&epoch])
    }

    /// An election has legitimately lost all but these records. Returns the number of promises that are void.
    pub fn lose(&mut self, epoch: i32, survivors: Vec<Stored>) -> usize {
        let before = self.committed.len();
        self.committed
            .retain(|_, promised| contains(&survivors, promised));
        self.losses.insert(epoch, survivors);
        self.high_watermark = 0;
        before - self.committed.len()
    }

    /// The operator has a mirror truncate the partition to that offset, from that epoch on.
    pub fn cut(&mut self, epoch: i32, offset: i64) {
        let high_watermark = self.high_watermark.min(offset);
        let survivors = self.committed.range(..offset).map(|(_, it)| *it).collect();
        self.lose(epoch, survivors);
        self.high_watermark = high_watermark;
    }

    /// Drops the promises about records that retention may have deleted.
    pub fn forget(&mut self, has_expired: impl Fn(Option<RecordId>) -> bool) {
        self.committed
            .retain(|_, promised| !has_expired(promised.id));
        self.written.retain(|(_, id, _)| !has_expired(Some(*id)));
    }

    /// Checks that an election by logs keeps every committed record which that broker has.
    pub fn check_not_given_up(&self, records: &[Stored], survivors: &[Stored], node: i32) {
        for promised in self.committed.values() {
            assert!(
                contains(survivors, promised) || !contains(records, promised),
                "{}: {promised:?} is committed and intact on broker {node}, and the new leader lacks it",
                self.name
            );
        }
    }

    /// The last epoch up to this one that began with a loss.
    pub fn last_loss(&self, epoch: i32) -> Option<i32> {
        let last = self.losses.range(..=epoch).next_back();
        last.map(|(epoch, _)| *epoch)
    }

    /// Whether a later epoch began with a loss.
    pub fn has_lost_since(&self, epoch: i32) -> bool {
        self.losses.range(epoch + 1..).next().is_some()
    }

    /// Whether any epoch began with a loss.
    pub fn has_lost(&self) -> bool {
        !self.losses.is_empty()
    }

    /// The leader of `record.epoch` has acknowledged the record with acks=all, or served it.
    pub fn commit(&mut self, record: Stored) {
        let mut later_losses = self.losses.range(record.epoch + 1..);
        if later_losses.any(|(_, survivors)| !contains(survivors, &record)) {
            return;
        }
        let known = self.committed.entry(record.offset).or_insert(record);
        assert_eq!(
            known.id, record.id,
            "{}: offset {} has two values",
            self.name, record.offset
        );
    }

    /// The offset after the last record that a client knows to be committed.
    pub fn end(&self) -> i64 {
        let last = self.committed.last_key_value();
        last.map_or(0, |(offset, _)| offset + 1)
    }

    /// Checks an in-sync replica of a topic without compaction.
    pub fn check_records(
        &self,
        records: &[Stored],
        is_deleted: impl Fn(&Stored) -> bool,
        node: i32,
    ) {
        for promised in self.committed.values() {
            assert!(
                contains(records, promised) || is_deleted(promised),
                "{}: {promised:?} is committed, and in-sync broker {node} has {:?}",
                self.name,
                find(records, promised.offset)
            );
        }
    }

    /// Checks an in-sync replica of a compacted topic.
    pub fn check_keys(&self, records: &[Stored], node: i32) {
        let newest: BTreeMap<_, _> = records.iter().map(|record| (record.key, record)).collect();
        for promised in self.committed.values() {
            let key = promised.key.expect("a compacted topic has keys");
            let found = newest.get(&promised.key);
            if found.is_some_and(|found| found.offset > promised.offset) {
                continue;
            }
            let value = found.and_then(|found| found.id);
            assert!(
                promised.id.is_some() || value.is_none(),
                "{}: key {key} was deleted at offset {} and is back on in-sync broker {node}: {found:?}",
                self.name,
                promised.offset
            );
            assert!(
                value == promised.id || self.deleted_keys.contains(&key),
                "{}: {promised:?} is committed, and in-sync broker {node} has {found:?} for its key",
                self.name
            );
        }
    }

    /// Checks the records acknowledged with acks=1 against the leader of `epoch`. Returns how many are gone.
    pub fn check_written(&self, records: &[Stored], epoch: i32) -> u64 {
        let mut lost = 0;
        for (offset, id, written_in) in &self.written {
            if find(records, *offset).is_none_or(|found| found.id != Some(*id)) {
                assert!(
                    epoch > *written_in,
                    "{}: {id:?} at {offset} is gone, and its leader is not",
                    self.name
                );
                lost += 1;
            }
        }
        lost
    }
}

fn contains(records: &[Stored], promised: &Stored) -> bool {
    find(records, promised.offset).is_some_and(|found| found.id == promised.id)
}
