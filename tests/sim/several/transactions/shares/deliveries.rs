//! What the members of share groups were delivered and have answered, and the checks of the promises.

use super::QUEUE;
use crate::history::RecordId;
use crate::several::TOPIC;
use crate::several::transactions::client::Target;
use crate::several::transactions::history::History;
use std::collections::BTreeMap;

/// A share group and its settings.
#[derive(Clone, Debug)]
pub struct Group {
    pub name: String,
    /// When its members join.
    pub start_us: u64,
    /// The share of their turns that they skip, which makes a run cheaper.
    pub idle_percent: u64,
    pub is_earliest: bool,
    pub is_read_committed: bool,
    pub copies_dead_letters: bool,
    pub lock_ms: u64,
    pub delivery_limit: u64,
    pub backoff_ms: u64,
}

/// The longest pause before a redelivery.
pub const BACKOFF_MS_MAX: u64 = 4_000;

/// Kafka's acknowledge types.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// A group's index, a partition and an offset.
pub type RecordKey = (usize, Target, i64);

/// A lock of a record that the current leader has given to a share session.
#[derive(Clone, Copy, Debug)]
pub struct Lock {
    pub session: u64,
    pub leader_epoch: i32,
    /// It does not expire earlier.
    pub until_us: u64,
}

#[derive(Default, Debug)]
struct Record {
    id: Option<RecordId>,
    /// A member has processed it, and has said so.
    is_accepted: bool,
    is_dead_letter: bool,
    /// Its last delivery was corrupt, so it must not be given up.
    is_unreadable: bool,
    /// When its acceptance or rejection was first answered.
    finished_us: Option<u64>,
    /// When a release was answered, and the earliest end of the pause that follows.
    pause_us: Option<(u64, u64)>,
    locks: Vec<Lock>,
    /// An acknowledgement got no response, and may end its member's next lock.
    has_stray_request: bool,
}

/// Two sessions had a lock of one record, unless one had ended by then.
struct Overlap {
    key: RecordKey,
    leader_epoch: i32,
    at_us: u64,
    /// Those that have not been seen alive since.
    unconfirmed: Vec<u64>,
}

/// See the module.
#[derive(Default)]
pub struct Deliveries {
    pub groups: Vec<Group>,
    /// The topics and the groups' settings exist.
    pub is_set_up: bool,
    /// The acknowledged records of [`QUEUE`], by partition and offset.
    pub queued: BTreeMap<(i32, i64), RecordId>,
    records: BTreeMap<RecordKey, Record>,
    overlaps: Vec<Overlap>,
    sessions: u64,
}

impl Deliveries {
    pub fn new(groups: Vec<Group>) -> Deliveries {
        Deliveries {
            groups,
            ..Deliveries::default()
        }
    }

    /// A number for a new share session.
    pub fn open_session(&mut self) -> u64 {
        self.sessions += 1;
        self.sessions
    }

    /// A fetch that was sent at `sent_us` has acquired a record. It has a `lock` if its broker led all the while.
    pub fn on_delivery(
        &mut self,
        key: RecordKey,
        id: Option<RecordId>,
        lock: Option<Lock>,
        (sent_us, now_us): (u64, u64),
    ) {
        let record = self.records.entry(key).or_default();
        if let Some(id) = id {
            assert_eq!(*record.id.get_or_insert(id), id, "{key:?} has changed");
            record.is_unreadable = false;
        }
        let Some(lock) = lock else {
            return;
        };
        assert!(
            record.finished_us.is_none_or(|at_us| at_us >= sent_us),
            "{key:?} has returned after its acknowledgement was answered: {record:?}"
        );
        assert!(
            record
                .pause_us
                .is_none_or(|(from_us, until_us)| from_us >= sent_us || until_us <= now_us),
            "{key:?} has returned during its pause, at {now_us}: {record:?}"
        );
        record
            .locks
            .retain(|other| other.until_us > now_us && other.session != lock.session);
        let others = record.locks.iter();
        for other in others.filter(|other| other.leader_epoch == lock.leader_epoch) {
            if lock.until_us > now_us && !record.has_stray_request {
                self.overlaps.push(Overlap {
                    key,
                    leader_epoch: lock.leader_epoch,
                    at_us: now_us,
                    unconfirmed: vec![other.session, lock.session],
                });
            }
        }
        record.locks.push(lock);
    }

    /// A member has acquired a record, and cannot read it.
    pub fn on_unreadable(&mut self, key: RecordKey) {
        let record = self.record(key);
        record.is_unreadable = record.finished_us.is_none() && !record.is_dead_letter;
    }

    /// A verdict has succeeded, from a member that could read the record or not.
    pub fn check_readable(&mut self, key: RecordKey, was_readable: bool) {
        let record = self.record(key);
        record.is_unreadable &= !was_readable;
        assert!(
            !record.is_unreadable || record.is_accepted,
            "{key:?} is given up because it was delivered corrupt: {record:?}"
        );
    }

    /// A session has taken a request that was sent at `sent_us`, so it was open until then.
    pub fn on_session_alive(
        &mut self,
        session: u64,
        sent_us: u64,
        leader_epoch: impl Fn(Target) -> Option<i32>,
    ) {
        self.overlaps
            .retain(|overlap| leader_epoch(overlap.key.1) == Some(overlap.leader_epoch));
        for overlap in self.overlaps.iter_mut().filter(|it| it.at_us <= sent_us) {
            overlap.unconfirmed.retain(|other| *other != session);
            assert!(
                !overlap.unconfirmed.is_empty(),
                "two members held {:?} at {}",
                overlap.key,
                overlap.at_us
            );
        }
    }

    /// A member sends its verdict.
    pub fn on_verdict(&mut self, key: RecordKey, session: u64, verdict: Verdict) {
        let record = self.record(key);
        record.is_accepted |= verdict == Verdict::Accept;
        if verdict != Verdict::Renew {
            record.locks.retain(|lock| lock.session != session);
        }
    }

    /// The verdict on a record with that delivery count has succeeded.
    pub fn on_answer(
        &mut self,
        key: RecordKey,
        session: u64,
        (verdict, delivery_count): (Verdict, i16),
        (sent_us, now_us): (u64, u64),
    ) {
        let group = &self.groups[key.0];
        let pause_ms = (group.backoff_ms << (delivery_count - 1)).min(BACKOFF_MS_MAX);
        let lock_us = group.lock_ms * 1000;
        let record = self.record(key);
        match verdict {
            Verdict::Gap | Verdict::Accept | Verdict::Reject => {
                record.finished_us.get_or_insert(now_us);
            }
            Verdict::Release => record.pause_us = Some((now_us, sent_us + pause_ms * 1000)),
            Verdict::Renew => {
                for lock in record.locks.iter_mut().filter(|it| it.session == session) {
                    lock.until_us = sent_us + lock_us;
                }
            }
        }
    }

    /// The verdict on a record gets no response.
    pub fn on_stray_verdict(&mut self, key: RecordKey) {
        self.record(key).has_stray_request = true;
    }

    /// The dead-letter topic names a record, perhaps with a copy.
    pub fn on_dead_letter(&mut self, key: RecordKey, copy: Option<RecordId>) {
        let record = self.records.entry(key).or_default();
        record.is_dead_letter = true;
        if let Some(id) = copy {
            assert_eq!(
                *record.id.get_or_insert(id),
                id,
                "the dead letter of {key:?}"
            );
        }
    }

    /// A promise that is not fulfilled yet, in words.
    pub fn unsettled(&self, history: &History) -> Option<String> {
        if !self.is_set_up {
            return Some("the share groups are not set up".into());
        }
        for (index, group) in self.groups.iter().enumerate() {
            for (topic, committed) in [(TOPIC, history.records()), (QUEUE, &self.queued)] {
                for (&(partition, offset), id) in committed {
                    let target = (topic, partition);
                    let key = (index, target, offset);
                    let record = self.records.get(&key);
                    let found = record.and_then(|record| record.id);
                    assert!(found.is_none_or(|it| it == *id), "{key:?} is not {id:?}");
                    let has_begun = || {
                        self.records
                            .range((index, target, 0)..=key)
                            .next()
                            .is_some()
                    };
                    if !record
                        .is_some_and(|it| it.is_accepted || it.is_dead_letter && !it.is_unreadable)
                        && (group.is_earliest || has_begun())
                    {
                        return Some(format!(
                            "{key:?} is neither accepted nor a dead letter: {record:?}"
                        ));
                    }
                }
            }
        }
        None
    }

    fn record(&mut self, key: RecordKey) -> &mut Record {
        self.records.get_mut(&key).expect("it was delivered")
    }
}
