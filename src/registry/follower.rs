//! Keeps this broker's copy of the state in step with the topic.
//!
//! One thread at a time reads up to the high watermark, which is a round. A request is served by the first round that
//! begins after its arrival, so concurrent requests share one. Requests work on snapshots; the state is copied only if
//! records arrive while a snapshot is in use.
//!
//! Corrupt offsets are skipped. They are read again now and then, and the state is rebuilt once one is repaired.

use crate::config::Compatibility;
use crate::host::{Fetched, NewRecord, Record, SchemasTopic, TopicError};
use crate::limits::{
    BACKOFF_MAX, CORRUPT_RANGES_MAX, OUTAGES_PER_TIMEOUT, RELOAD_PAUSE, STALL, WARNINGS_MAX,
};
use crate::memory::Budgets;
use crate::record::{self, Change, Parsed};
use crate::state::State;
use millstream_client::internal::{Deadline, lock};
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

pub struct Follower {
    pub topic: Box<dyn SchemasTopic>,
    /// How long rounds must have failed for an outage.
    outage_after: Duration,
    rounds: Mutex<Rounds>,
    round_ended: Condvar,
    replica: Mutex<Replica>,
}

/// The number of rounds that had begun at some moment.
#[derive(Clone, Copy)]
pub struct Ticket(u64);

#[derive(Default)]
struct Rounds {
    begun: u64,
    /// The number of the last one that succeeded.
    succeeded: u64,
    /// When the running one counts as stalled.
    running: Option<Deadline>,
    /// Why the last one failed.
    failure: Option<TopicError>,
    /// The number of the last one that failed.
    failed: u64,
    /// When the current series of failures becomes an outage.
    outage: Option<Deadline>,
    /// When it has lasted longer than a change of the leader takes.
    long_outage: Option<Deadline>,
    /// The number of rounds that had begun at this broker's last deletion or change of a setting.
    invalidated: u64,
}

/// Identifies a state.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    pub topic_id: Option<[u8; 16]>,
    pub next_offset: i64,
    /// It grows with each change of the state.
    pub generation: u64,
}

#[derive(Clone)]
pub struct Snapshot {
    pub state: Arc<State>,
    pub position: Position,
    /// Whether the state has reached the high watermark since it was last reset. Before that it may be one that never
    /// existed, because compaction removes records whose successors come later.
    pub is_loaded: bool,
    pub skipped_records: u64,
}

struct Replica {
    current: Snapshot,
    default_level: Compatibility,
    log_start: i64,
    leader_epoch: i32,
    /// The offset and hash of the last record.
    last: Option<(i64, u64)>,
    /// The last topic that was read, and its highest id. Clients may hold ids that a truncation has taken from the log.
    earlier: Option<([u8; 16], i32)>,
    watched: Watched,
    /// Skipped records and ranges, and versions whose id already names another schema.
    warnings: u64,
    /// The skipped ranges, in the order in which they are read again.
    corrupt: VecDeque<Range<i64>>,
    /// Whether one of them can be read by now.
    is_repaired: bool,
    budgets: Budgets,
    /// Earlier copies of the state, which requests may still use.
    retired: Vec<Weak<State>>,
    /// The topic that did not fit into memory, and when to try again.
    oversized: Option<([u8; 16], Deadline)>,
}

/// The batch that this broker has last tried to append, and what the log has in its place.
#[derive(Default)]
struct Watched {
    offset: i64,
    hashes: Vec<u64>,
    equal: usize,
    differs: bool,
}

/// What became of an append.
pub enum Outcome {
    /// The log still ends where it did.
    Open,
    Committed,
    /// The log has moved on without it.
    Lost,
    /// Compaction has removed the evidence.
    Unknown,
}

fn hash(key: &[u8], value: &Option<Vec<u8>>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, value).hash(&mut hasher);
    hasher.finish()
}

impl Follower {
    pub fn new(
        topic: Box<dyn SchemasTopic>,
        default_level: Compatibility,
        budgets: Budgets,
        outage_after: Duration,
    ) -> Follower {
        Follower {
            topic,
            outage_after,
            rounds: Mutex::default(),
            round_ended: Condvar::new(),
            replica: Mutex::new(Replica {
                current: Snapshot {
                    state: Arc::new(State::new(default_level)),
                    position: Position::default(),
                    is_loaded: false,
                    skipped_records: 0,
                },
                default_level,
                log_start: 0,
                leader_epoch: 0,
                last: None,
                earlier: None,
                watched: Watched::default(),
                warnings: 0,
                corrupt: VecDeque::new(),
                is_repaired: false,
                budgets,
                retired: Vec::new(),
                oversized: None,
            }),
        }
    }

    pub fn ticket(&self) -> Ticket {
        Ticket(lock(&self.rounds).begun)
    }

    pub fn snapshot(&self) -> Snapshot {
        lock(&self.replica).current.clone()
    }

    /// How long a request that can do without the topic waits for it. `None` if it is known to be unavailable.
    pub fn patience(&self) -> Option<Deadline> {
        let rounds = lock(&self.rounds);
        let stalled = rounds.running.unwrap_or_else(|| Deadline::after(STALL));
        rounds.failure.is_none().then_some(stalled)
    }

    /// Why the topic is unavailable, if it has been so for a while.
    pub fn outage(&self) -> Option<TopicError> {
        let rounds = lock(&self.rounds);
        let has_lasted = rounds.outage?.left().is_none();
        rounds.failure.clone().filter(|_| has_lasted)
    }

    /// Whether the topic has been unavailable for less than the request timeout, as while a hung leader is replaced.
    pub fn is_briefly_unavailable(&self) -> bool {
        let rounds = lock(&self.rounds);
        rounds.failure.is_some() && rounds.long_outage.is_some_and(|it| it.left().is_some())
    }

    /// Notes a write of this broker that may have made answers from the current state wrong.
    pub fn invalidate(&self) {
        let mut rounds = lock(&self.rounds);
        rounds.invalidated = rounds.begun;
    }

    /// The state as far as it is known, unless it lacks such a write.
    pub fn last_known(&self) -> Option<Snapshot> {
        let rounds = lock(&self.rounds);
        let is_valid = rounds.succeeded > rounds.invalidated;
        drop(rounds);
        Some(self.snapshot()).filter(|it| is_valid && it.is_loaded)
    }

    pub fn is_oversized(&self) -> bool {
        lock(&self.replica).oversized.is_some()
    }

    /// Reads one of the corrupt ranges again. If a part of it is intact, the next round rebuilds the state.
    pub fn check_for_repair(&self) {
        let mut replica = lock(&self.replica);
        let Some(range) = replica.corrupt.pop_front() else {
            return;
        };
        replica.corrupt.push_back(range.clone());
        drop(replica);
        if let Ok(Some(fetched)) = self.topic.read(range.start)
            && (!fetched.is_corrupt || fetched.next_offset < range.end)
        {
            lock(&self.replica).is_repaired = true;
        }
    }

    /// Runs a round, or shares one that began after the ticket was taken.
    pub fn catch_up(&self, ticket: Ticket, deadline: Deadline) -> Result<(), TopicError> {
        let mut rounds = lock(&self.rounds);
        let failed = rounds.failed;
        while rounds.succeeded <= ticket.0 && rounds.running.is_some() {
            let left = deadline
                .left()
                .ok_or_else(|| TopicError("reading it takes too long".into()))?;
            let waited = self.round_ended.wait_timeout(rounds, left);
            rounds = waited.unwrap_or_else(PoisonError::into_inner).0;
            if let Some(failure) = rounds.failure.as_ref().filter(|_| rounds.failed > failed) {
                return Err(failure.clone());
            }
        }
        if rounds.succeeded > ticket.0 {
            return Ok(());
        }
        if let Some(failure) = rounds.failure.as_ref().filter(|_| rounds.begun > ticket.0) {
            return Err(failure.clone());
        }
        rounds.begun += 1;
        rounds.running = Some(Deadline::after(STALL));
        drop(rounds);

        let outage = Deadline::after(self.outage_after);
        let result = self.read_to_end(deadline);
        let mut rounds = lock(&self.rounds);
        let had_failed = rounds.failure.is_some();
        rounds.running = None;
        rounds.failure = result.clone().err();
        if result.is_ok() {
            (rounds.succeeded, rounds.outage) = (rounds.begun, None);
        } else {
            rounds.failed = rounds.begun;
            if rounds.outage.is_none() {
                let long = Deadline::after(self.outage_after * OUTAGES_PER_TIMEOUT);
                (rounds.outage, rounds.long_outage) = (Some(outage), Some(long));
            }
        }
        drop(rounds);
        self.round_ended.notify_all();
        match &result {
            Ok(()) if had_failed => {
                tracing::info!("the schema registry has caught up with its topic")
            }
            Err(error) if !had_failed => {
                tracing::warn!("the schema registry cannot read its topic: {error}")
            }
            _ => {}
        }
        result
    }

    fn read_to_end(&self, deadline: Deadline) -> Result<(), TopicError> {
        self.check_oversized()?;
        loop {
            let from = lock(&self.replica).current.position.next_offset;
            let fetched = self.topic.read(from).inspect_err(|_| {
                // Tombstones of what has been read may expire before the topic is back.
                let mut replica = lock(&self.replica);
                if !replica.current.is_loaded {
                    replica.reset();
                }
            })?;
            let Some(fetched) = fetched else {
                let mut replica = lock(&self.replica);
                if replica.current.position.topic_id.is_some() {
                    tracing::warn!("the schema registry is empty, because its topic was deleted");
                    replica.reset();
                }
                let mut state = State::new(replica.default_level);
                state.reserve_ids(self.topic.id_floor().saturating_sub(1));
                replica.current.state = Arc::new(state);
                replica.current.is_loaded = true;
                return Ok(());
            };
            if let Some(cause) = self.divergence(&fetched)? {
                tracing::warn!("the schema registry rebuilds its state, because {cause}");
                lock(&self.replica).reset();
            } else {
                while !fetched.records.is_empty() && !lock(&self.replica).may_change_state() {
                    let busy = || TopicError("slow requests hold too much memory".into());
                    thread::sleep(deadline.left().ok_or_else(busy)?.min(BACKOFF_MAX));
                }
                let id_floor = self.topic.id_floor();
                let parsed = record::parse_all(&fetched.records);
                if lock(&self.replica).advance(&fetched, parsed, id_floor)? {
                    return Ok(());
                }
            }
            if deadline.left().is_none() {
                return Err(TopicError("it is still being loaded".into()));
            }
        }
    }

    /// Fails while the topic is known not to fit into memory.
    fn check_oversized(&self) -> Result<(), TopicError> {
        let Some((id, retry)) = lock(&self.replica).oversized else {
            return Ok(());
        };
        // A read outside the log fetches no records.
        let is_same = self
            .topic
            .read(i64::MAX)?
            .is_some_and(|it| it.topic_id == id);
        let mut replica = lock(&self.replica);
        if is_same && retry.left().is_some() {
            return Err(replica.out_of_memory());
        }
        replica.oversized = None;
        Ok(())
    }

    /// Why the log is no longer a continuation of the state.
    fn divergence(&self, fetched: &Fetched) -> Result<Option<&'static str>, TopicError> {
        let replica = lock(&self.replica);
        let Position {
            topic_id,
            next_offset,
            ..
        } = replica.current.position;
        let new = fetched.records.iter().filter(|it| it.offset >= next_offset);
        let has_gap = (new.count() as i64) < fetched.next_offset.saturating_sub(next_offset);
        let last = replica
            .last
            .filter(|_| fetched.leader_epoch != replica.leader_epoch);
        let cause = match topic_id {
            None => return Ok(None),
            Some(id) if id != fetched.topic_id => Some("its topic was recreated"),
            _ if fetched.high_watermark < next_offset => Some("its topic was truncated"),
            _ if fetched.log_start > replica.log_start => {
                Some("the start of its topic was deleted")
            }
            _ if replica.is_repaired => Some("corrupt records of its topic were repaired"),
            _ if has_gap && replica.current.is_loaded => {
                Some("compaction may have removed an unread tombstone")
            }
            _ => None,
        };
        drop(replica);
        let (None, Some((offset, expected))) = (cause, last) else {
            return Ok(cause);
        };
        let records = self.topic.read(offset)?.unwrap_or_default().records;
        let differs = |it: &Record| it.offset == offset && hash(&it.key, &it.value) != expected;
        Ok(records
            .iter()
            .any(differs)
            .then_some("a new leader of its topic has other records"))
    }

    /// Prepares for [`Follower::outcome`]. Returns false if the state is no longer the one at `position`.
    pub fn watch(&self, position: Position, records: &[NewRecord]) -> bool {
        let hashes = records.iter().map(|it| hash(&it.key, &it.value)).collect();
        let mut replica = lock(&self.replica);
        replica.watched = Watched {
            offset: position.next_offset,
            hashes,
            ..Watched::default()
        };
        replica.current.position == position
    }

    pub fn outcome(&self, expected: Position) -> Outcome {
        let replica = lock(&self.replica);
        let (position, watched) = (replica.current.position, &replica.watched);
        let is_same_topic = expected
            .topic_id
            .is_none_or(|id| position.topic_id == Some(id));
        let appended = position.next_offset - watched.offset;
        if position == expected || !replica.current.is_loaded {
            Outcome::Open
        } else if !is_same_topic || watched.differs || appended < watched.hashes.len() as i64 {
            Outcome::Lost
        } else if watched.equal == watched.hashes.len() {
            Outcome::Committed
        } else {
            Outcome::Unknown
        }
    }
}

impl Replica {
    fn reset(&mut self) {
        let Snapshot {
            state, position, ..
        } = &self.current;
        let Some(topic_id) = position.topic_id else {
            return;
        };
        self.earlier = Some((topic_id, state.highest_id()));
        self.current = Snapshot {
            state: Arc::new(State::new(self.default_level)),
            position: Position {
                generation: position.generation + 1,
                ..Position::default()
            },
            is_loaded: false,
            skipped_records: 0,
        };
        (self.warnings, self.is_repaired) = (0, false);
        self.corrupt.clear();
        self.last = None;
        (self.watched.equal, self.watched.differs) = (0, false);
    }

    fn out_of_memory(&self) -> TopicError {
        let limit = self.budgets.loaded >> 20;
        TopicError(format!(
            "its schemas need more than {limit} MiB: set millstream.schema.registry.memory.bytes above that, and give the broker more memory if it has none to spare"
        ))
    }

    /// Whether there is memory for the copy that a change makes while requests use the state.
    fn may_change_state(&mut self) -> bool {
        self.retired.retain(|it| it.strong_count() > 0);
        let state = &self.current.state;
        Arc::strong_count(state) == 1
            || self.retired.len() * state.clone_bytes() <= self.budgets.state / 4
    }

    fn skip_corrupt(&mut self, range: Range<i64>) {
        let count = range.end - range.start;
        Arc::make_mut(&mut self.current.state).skip_ids(count);
        self.current.skipped_records += count.unsigned_abs();
        self.warnings += 1;
        if self.warnings <= WARNINGS_MAX {
            let (first, last) = (range.start, range.end - 1);
            tracing::error!(
                "the schema registry skips offsets {first} to {last} of its topic, which are corrupt"
            );
        }
        if self.corrupt.len() < CORRUPT_RANGES_MAX {
            self.corrupt.push_back(range);
        }
    }

    /// Applies the records, and returns whether the high watermark is reached.
    fn advance(
        &mut self,
        fetched: &Fetched,
        parsed: Vec<Parsed>,
        id_floor: i32,
    ) -> Result<bool, TopicError> {
        if !fetched.records.is_empty() && Arc::strong_count(&self.current.state) > 1 {
            self.retired.push(Arc::downgrade(&self.current.state));
        }
        if fetched.is_corrupt {
            self.skip_corrupt(self.current.position.next_offset..fetched.next_offset);
        }
        let current = &mut self.current;
        let from = current.position.next_offset;
        if current.position.topic_id.is_none() {
            current.position.topic_id = Some(fetched.topic_id);
            current.is_loaded = false;
            if let Some((_, highest)) = self.earlier.filter(|(id, _)| *id == fetched.topic_id) {
                Arc::make_mut(&mut current.state).reserve_ids(highest);
            }
            // Each deleted record may have given an id, which records in other topics still name.
            let deleted = fetched.log_start.clamp(0, i64::from(i32::MAX / 2)) as i32;
            Arc::make_mut(&mut current.state).reserve_ids(deleted);
        }
        (self.log_start, self.leader_epoch) = (fetched.log_start, fetched.leader_epoch);
        let mut last = None;
        let mut next_offset = fetched.next_offset.max(fetched.log_start).max(from);
        let records = fetched.records.iter().zip(parsed);
        for (record, parsed) in records.filter(|(record, _)| record.offset >= from) {
            if current.state.bytes() > self.budgets.loaded {
                self.oversized = Some((fetched.topic_id, Deadline::after(RELOAD_PAUSE)));
                next_offset = record.offset;
                break;
            }
            let is_applied = matches!(parsed.change, Change::Version(.., Some(_)));
            if let Some(reason) = Arc::make_mut(&mut current.state).apply(record, parsed) {
                current.skipped_records += u64::from(!is_applied);
                self.warnings += 1;
                if self.warnings <= WARNINGS_MAX {
                    let (offset, reason) = (record.offset, reason.escape_debug());
                    tracing::warn!(
                        "the schema registry does not use all of the record at offset {offset}: {reason}"
                    );
                }
            }
            self.watched.compare(record);
            current.position.generation += 1;
            last = Some(record);
        }
        self.last = last
            .map(|it| (it.offset, hash(&it.key, &it.value)))
            .or(self.last);
        current.position.next_offset = next_offset;
        if self.oversized.is_some() {
            // A partial state serves nothing.
            if !current.is_loaded {
                self.reset();
            }
            return Err(self.out_of_memory());
        }
        if next_offset < fetched.high_watermark {
            let stuck = || TopicError(format!("nothing can be read at offset {from}"));
            return (next_offset > from).then_some(false).ok_or_else(stuck);
        }
        if !current.is_loaded {
            Arc::make_mut(&mut current.state).skip_ids(fetched.lost_records);
        }
        let reserved = id_floor.saturating_sub(1);
        if reserved > current.state.highest_id() {
            Arc::make_mut(&mut current.state).reserve_ids(reserved);
        }
        if !std::mem::replace(&mut current.is_loaded, true) && next_offset > 0 {
            let ((subjects, versions, _), skipped) =
                (current.state.counts(), current.skipped_records);
            tracing::info!(
                "the schema registry has loaded {versions} versions of {subjects} subjects, and skipped {skipped} records"
            );
        }
        Ok(true)
    }
}

impl Watched {
    fn compare(&mut self, record: &Record) {
        let index = usize::try_from(record.offset - self.offset).ok();
        match index.and_then(|index| self.hashes.get(index)) {
            Some(expected) if *expected == hash(&record.key, &record.value) => self.equal += 1,
            Some(_) => self.differs = true,
            None => {}
        }
    }
}
