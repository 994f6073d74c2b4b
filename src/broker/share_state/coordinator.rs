//! The coordinator of one partition of `__share_group_state`: its share partitions, their snapshots, and the pruning of
//! its log.

use super::batches::{merge, normalize};
use super::records::{self, Entry, GROUP_BYTES_MAX, Record};
use super::{
    Call, InitializeState, Outcome, ReadState, Reply, ShareKey, StateBatch, StateSummary,
    StoredState, WriteState,
};
use crate::log::EpochStart;
use crate::metadata::{Image, Refusal};
use crate::mutation::bug::Bug;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{LeaderEpoch, Now, Offset, Timestamp, TopicId};
use crate::wire::ErrorCode;
use millstream_formats::internal::{ShareSnapshotValue, ShareUpdateValue};

/// Batches of one share partition: more than the largest window has offsets (10,000, and 16,384 of a batch that is
/// acquired whole), and few enough for a segment of 1 MiB.
const BATCHES_MAX: usize = 32_768;

/// Records and state batches that a timeout writes before it lets the shard do other work, and for how long.
const ITEMS_PER_TURN: usize = 10_000;
const TURN_PAUSE_US: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Config {
    pub(crate) updates_per_snapshot: u32,
    pub(crate) cold_snapshot_interval_ms: u64,
    pub(crate) prune_interval_ms: u64,
}

/// What a coordinator has decided besides its replies.
#[derive(Default)]
pub(crate) struct Step {
    pub(crate) records: Vec<Record>,
    pub(crate) pruning: Option<Pruning>,
}

/// The records before `start` may be deleted once those before `end` can no longer be lost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pruning {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
}

pub(crate) struct Coordinator {
    config: Config,
    states: SortedMap<ShareKey, State>,
    /// No record that is applied from now on is before this offset.
    position: Offset,
    /// The end of the records that are applied.
    end: Offset,
    /// The end of the last records that calls have caused, and whether the next append is of that kind.
    calls_end: Offset,
    appends_for_calls: bool,
    /// A snapshot before this offset is cold. It is `calls_end` as of the last search for them.
    cold_before: Offset,
    /// What could be pruned an interval ago. Followers have had that long to write the newer snapshots to disk.
    pruning: Option<Pruning>,
    deleted_topics: SortedSet<TopicId>,
    /// `None` until the log is loaded.
    timers: Option<Timers>,
}

/// In microseconds on the monotonic clock.
struct Timers {
    cold_us: u64,
    prune_us: u64,
    /// Applies while there are deleted topics.
    deletion_us: u64,
}

struct State {
    summary: StateSummary,
    batches: Vec<StateBatch>,
    /// See [`StoredState::log_epoch`].
    log_epoch: Option<EpochStart>,
    snapshot_epoch: i32,
    created: Timestamp,
    /// Its last snapshot is not before this offset.
    snapshot_offset: Offset,
    /// Since that snapshot.
    updates: u32,
}

impl State {
    fn new(summary: StateSummary, created: Timestamp, position: Offset) -> State {
        State {
            summary,
            batches: Vec::new(),
            log_epoch: None,
            snapshot_epoch: -1,
            created,
            snapshot_offset: position,
            updates: 0,
        }
    }

    fn snapshot(&mut self, now: Now, position: Offset) -> Entry {
        self.snapshot_epoch = self.snapshot_epoch.wrapping_add(1);
        (self.snapshot_offset, self.updates) = (position, 0);
        Entry::Snapshot(ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch,
            state_epoch: self.summary.state_epoch,
            leader_epoch: self.summary.leader_epoch.0,
            start_offset: self.summary.start_offset.0,
            delivery_complete_count: self.summary.delivery_complete_count,
            create_timestamp: self.created.0,
            write_timestamp: now.wall.0,
            state_batches: records::to_wire(&self.batches),
            log_epoch: records::epoch_to_wire(self.log_epoch),
            log_epoch_start: records::epoch_start_to_wire(self.log_epoch),
        })
    }

    /// The record of a change that is applied already: an update, or a snapshot after enough of them.
    fn record(
        &mut self,
        config: &Config,
        now: Now,
        position: Offset,
        changed: &[StateBatch],
    ) -> Entry {
        if self.updates >= config.updates_per_snapshot {
            self.created = now.wall;
            return self.snapshot(now, position);
        }
        self.updates += 1;
        Entry::Update(ShareUpdateValue {
            snapshot_epoch: self.snapshot_epoch,
            leader_epoch: self.summary.leader_epoch.0,
            start_offset: self.summary.start_offset.0,
            delivery_complete_count: self.summary.delivery_complete_count,
            state_batches: records::to_wire(changed),
            log_epoch: records::epoch_to_wire(self.log_epoch),
            log_epoch_start: records::epoch_start_to_wire(self.log_epoch),
        })
    }

    /// A state that Kafka's coordinator has stored is at least about no record of a future epoch.
    fn assume_epoch(&mut self, current: LeaderEpoch) {
        if self.summary.start_offset != Offset::UNKNOWN {
            self.log_epoch.get_or_insert(epoch_without_start(current));
        }
    }

    fn check_leader(&self, epoch: LeaderEpoch) -> Result<(), Refusal> {
        if epoch < self.summary.leader_epoch && !Bug::ShareLeaderNotFenced.is_planted() {
            return Err(refusal(ErrorCode::FENCED_LEADER_EPOCH));
        }
        Ok(())
    }
}

impl Coordinator {
    pub(crate) fn new(config: Config) -> Coordinator {
        Coordinator {
            config,
            states: SortedMap::new(),
            position: Offset(0),
            end: Offset(0),
            calls_end: Offset(0),
            appends_for_calls: false,
            cold_before: Offset(0),
            pruning: None,
            deleted_topics: SortedSet::new(),
            timers: None,
        }
    }

    /// Decides a call, and adds its record to the step.
    pub(crate) fn handle(
        &mut self,
        now: Now,
        image: &Image,
        call: Call,
        step: &mut Step,
    ) -> Outcome {
        let key = call.key().clone();
        check_fields(&call)?;
        let Some(current) = current_epoch(image, &key) else {
            return Err(refusal(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        };
        let (entry, reply) = match call {
            Call::Initialize(call) => (self.initialize(now, call, current)?, Reply::Done),
            Call::Read(call) => self.read(now, &call, current)?,
            Call::Write(call) => (Some(self.write(now, &call, current)?), Reply::Done),
            Call::Delete(_) => {
                let deleted = self.states.remove(&key);
                (deleted.map(|_| Entry::Tombstone), Reply::Done)
            }
            Call::Summarize(_) => {
                let state = self.states.get(&key);
                let summary = state.map_or(StateSummary::UNINITIALIZED, |state| state.summary);
                (None, Reply::Summary(summary))
            }
        };
        if let Some(entry) = entry {
            step.records.push(records::encode(&key, &entry));
            self.appends_for_calls = true;
        }
        Ok(reply)
    }

    fn initialize(
        &mut self,
        now: Now,
        call: InitializeState,
        current: LeaderEpoch,
    ) -> Result<Option<Entry>, Refusal> {
        let has_start = call.start_offset != Offset::UNKNOWN;
        let summary = StateSummary {
            state_epoch: call.state_epoch,
            leader_epoch: LeaderEpoch(0),
            start_offset: call.start_offset,
            delivery_complete_count: if has_start { 0 } else { -1 },
        };
        let mut state = State::new(summary, now.wall, self.position);
        state.log_epoch = has_start.then(|| epoch_without_start(current));
        if let Some(old) = self.states.get(&call.key) {
            let is_same = old.summary.start_offset == call.start_offset && old.batches.is_empty();
            if call.state_epoch == old.summary.state_epoch && is_same {
                return Ok(None);
            }
            // Leaders raise the state epoch too, so an equal one does not prove that the call is a repetition.
            if call.state_epoch <= old.summary.state_epoch {
                return Err(refusal(ErrorCode::FENCED_STATE_EPOCH));
            }
            state.snapshot_epoch = old.snapshot_epoch;
            state.summary.leader_epoch = old.summary.leader_epoch;
        }
        let entry = state.snapshot(now, self.position);
        self.states.insert(call.key, state);
        Ok(Some(entry))
    }

    fn read(
        &mut self,
        now: Now,
        call: &ReadState,
        current: LeaderEpoch,
    ) -> Result<(Option<Entry>, Reply), Refusal> {
        let state = self.states.get_mut(&call.key);
        let state = state.ok_or_else(|| uninitialized("Read"))?;
        state.check_leader(call.leader_epoch)?;
        state.summary.leader_epoch = call.leader_epoch;
        let stored = StoredState {
            state_epoch: state.summary.state_epoch,
            start_offset: state.summary.start_offset,
            batches: state.batches.clone(),
            log_epoch: state.log_epoch,
        };
        state.assume_epoch(current.max(call.leader_epoch));
        let entry = state.record(&self.config, now, self.position, &[]);
        Ok((Some(entry), Reply::State(stored)))
    }

    fn write(
        &mut self,
        now: Now,
        call: &WriteState,
        current: LeaderEpoch,
    ) -> Result<Entry, Refusal> {
        let state = self.states.get_mut(&call.key);
        let state = state.ok_or_else(|| uninitialized("Write"))?;
        state.check_leader(call.leader_epoch)?;
        let summary = &mut state.summary;
        if call.state_epoch != summary.state_epoch {
            return Err(refusal(ErrorCode::FENCED_STATE_EPOCH));
        }
        let start = summary.start_offset.max(call.start_offset);
        let changed = normalize(&call.batches, start);
        let merged = merge(&state.batches, &changed, start);
        if merged.len().max(changed.len()) > BATCHES_MAX {
            return Err(too_many_batches());
        }
        // The count is relative to the start offset, and a late write must not lower it.
        if call.start_offset > summary.start_offset {
            summary.delivery_complete_count = call.delivery_complete_count;
        } else if call.start_offset == summary.start_offset {
            summary.delivery_complete_count = summary
                .delivery_complete_count
                .max(call.delivery_complete_count);
        }
        summary.start_offset = start;
        state.batches = merged;
        // Kafka's leaders name the epoch in which they have loaded the state, also if they have led later ones since.
        let assumed = epoch_without_start(current.max(call.leader_epoch));
        let written = call.log_epoch.unwrap_or(assumed);
        // A late write does not lower it.
        let newer = state.log_epoch.filter(|it| it.epoch > written.epoch);
        state.log_epoch = newer.or(Some(written));
        Ok(state.record(&self.config, now, self.position, &changed))
    }

    /// The records that are replayed next are between these offsets.
    pub(crate) fn begin_batch(&mut self, base: Offset, end: Offset) {
        (self.position, self.end) = (base, end);
    }

    /// Applies a record of the log.
    pub(crate) fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        let (key, entry) = records::decode(key, value)?;
        match entry {
            Entry::Tombstone => {
                self.states.remove(&key);
            }
            Entry::Snapshot(snapshot) => {
                // Kafka's coordinators write leader epoch 0 at an initialization, and keep the fence in memory.
                let old = self.states.get(&key);
                let fence = old.map_or(LeaderEpoch::UNKNOWN, |old| old.summary.leader_epoch);
                let summary = StateSummary {
                    state_epoch: snapshot.state_epoch,
                    leader_epoch: fence.max(LeaderEpoch(snapshot.leader_epoch)),
                    start_offset: Offset(snapshot.start_offset),
                    delivery_complete_count: snapshot.delivery_complete_count,
                };
                let state = State {
                    batches: records::sanitized(&snapshot.state_batches, summary.start_offset),
                    log_epoch: records::epoch_from_wire(
                        snapshot.log_epoch,
                        snapshot.log_epoch_start,
                    ),
                    snapshot_epoch: snapshot.snapshot_epoch,
                    ..State::new(summary, Timestamp(snapshot.create_timestamp), self.position)
                };
                self.states.insert(key, state);
            }
            // Its snapshot may be pruned, and then a newer one or a tombstone follows.
            Entry::Update(update) => {
                let absent = State::new(StateSummary::UNINITIALIZED, Timestamp(0), self.position);
                let state = self.states.entry(key).or_insert(absent);
                let summary = &mut state.summary;
                if update.start_offset != -1 {
                    summary.start_offset = Offset(update.start_offset);
                }
                summary.leader_epoch = summary.leader_epoch.max(LeaderEpoch(update.leader_epoch));
                summary.delivery_complete_count = update.delivery_complete_count;
                let changed = records::sanitized(&update.state_batches, summary.start_offset);
                state.batches = merge(&state.batches, &changed, summary.start_offset);
                state.log_epoch =
                    records::epoch_from_wire(update.log_epoch, update.log_epoch_start);
                state.updates = state.updates.saturating_add(1);
            }
        }
        Ok(())
    }

    /// The whole log is replayed.
    pub(crate) fn loaded(&mut self, now: Now) {
        (self.position, self.calls_end, self.cold_before) = (self.end, self.end, self.end);
        self.timers = Some(Timers {
            cold_us: now.monotonic_us + self.config.cold_snapshot_interval_ms * 1000,
            prune_us: now.monotonic_us + self.config.prune_interval_ms * 1000,
            deletion_us: 0,
        });
    }

    /// Forgets all state.
    pub(crate) fn unload(&mut self) {
        *self = Coordinator::new(self.config);
    }

    /// The records of the last step end at this offset.
    pub(crate) fn on_append(&mut self, last: Offset) {
        (self.position, self.end) = (last.plus(1), last.plus(1));
        if std::mem::take(&mut self.appends_for_calls) {
            self.calls_end = self.end;
        }
    }

    /// Has the next timeout delete the share partitions of these topics.
    pub(crate) fn on_topics_deleted(&mut self, topics: &[TopicId]) {
        if !self.states.is_empty() {
            self.deleted_topics.extend(topics.iter().copied());
        }
    }

    /// When [`Coordinator::handle_timeout`] is due, in microseconds on the monotonic clock.
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        let timers = self.timers.as_ref()?;
        let due_us = timers.cold_us.min(timers.prune_us);
        Some(match self.deleted_topics.is_empty() {
            true => due_us,
            false => due_us.min(timers.deletion_us),
        })
    }

    pub(crate) fn handle_timeout(&mut self, now: Now, image: &Image) -> Step {
        let mut step = Step::default();
        let Some(mut timers) = self.timers.take() else {
            return step;
        };
        let now_us = now.monotonic_us;
        // First, while every snapshot that it counts on is before `end`.
        if timers.prune_us <= now_us {
            timers.prune_us = now_us + self.config.prune_interval_ms * 1000;
            let needed = self.states.values().map(|state| state.snapshot_offset);
            let start = match Bug::ShareSnapshotPruned.is_planted() {
                true => needed.max(),
                false => needed.min(),
            };
            step.pruning = self.pruning.replace(Pruning {
                start: start.unwrap_or(self.end),
                end: self.end,
            });
        }
        if !self.deleted_topics.is_empty() && timers.deletion_us <= now_us {
            timers.deletion_us = now_us + TURN_PAUSE_US;
            self.delete_topics(&mut step);
        }
        if timers.cold_us <= now_us {
            timers.cold_us = match self.snapshot_cold(now, image, &mut step) {
                true => now_us + self.config.cold_snapshot_interval_ms * 1000,
                false => now_us + TURN_PAUSE_US,
            };
        }
        self.timers = Some(timers);
        step
    }

    fn delete_topics(&mut self, step: &mut Step) {
        let keys = self.states.keys();
        let deleted = keys.filter(|key| self.deleted_topics.contains(&key.partition.topic));
        let deleted: Vec<ShareKey> = deleted.take(ITEMS_PER_TURN).cloned().collect();
        if deleted.len() < ITEMS_PER_TURN {
            self.deleted_topics.clear();
        }
        for key in deleted {
            self.states.remove(&key);
            step.records.push(records::encode(&key, &Entry::Tombstone));
        }
    }

    /// Returns whether no cold snapshot is left. It also notices topics that were deleted while no coordinator was loaded.
    fn snapshot_cold(&mut self, now: Now, image: &Image, step: &mut Step) -> bool {
        let (cold_before, position) = (self.cold_before, self.position);
        let mut items = 0;
        self.states.retain(|key, state| {
            if state.snapshot_offset >= cold_before || items >= ITEMS_PER_TURN {
                return true;
            }
            items += 1 + state.batches.len();
            let exists = image.topic_by_id(key.partition.topic).is_some();
            if let Some(current) = current_epoch(image, key) {
                state.assume_epoch(current);
            }
            let entry = match exists {
                true => state.snapshot(now, position),
                false => Entry::Tombstone,
            };
            step.records.push(records::encode(key, &entry));
            exists
        });
        if items < ITEMS_PER_TURN {
            self.cold_before = self.calls_end;
        }
        items < ITEMS_PER_TURN
    }
}

fn current_epoch(image: &Image, key: &ShareKey) -> Option<LeaderEpoch> {
    let (_, partition) = image.partition(key.partition.topic, key.partition.index)?;
    Some(partition.leader_epoch)
}

fn epoch_without_start(epoch: LeaderEpoch) -> EpochStart {
    EpochStart {
        epoch,
        start: Offset::MAX,
    }
}

fn check_fields(call: &Call) -> Result<(), Refusal> {
    let (leader_epoch, state_epoch, start, batches) = match call {
        Call::Initialize(call) => (0, call.state_epoch, call.start_offset, &[][..]),
        Call::Read(call) => (call.leader_epoch.0, 0, Offset(0), &[][..]),
        Call::Write(call) => (
            call.leader_epoch.0,
            call.state_epoch,
            call.start_offset,
            &call.batches[..],
        ),
        Call::Delete(_) | Call::Summarize(_) => (0, 0, Offset(0), &[][..]),
    };
    let key = call.key();
    let problem = if key.group.is_empty() || key.group.len() > GROUP_BYTES_MAX {
        "The group id is empty or too long."
    } else if key.partition.index.0 < 0 {
        "The partition id cannot be a negative number."
    } else if leader_epoch < 0 {
        "The leader epoch cannot be a negative number."
    } else if state_epoch < 0 {
        "The state epoch cannot be a negative number."
    } else if start < Offset::UNKNOWN || start > Offset::MAX {
        "The start offset is out of range."
    } else if !batches.iter().all(StateBatch::is_valid) {
        "A state batch has invalid offsets."
    } else if batches.len() > BATCHES_MAX {
        return Err(too_many_batches());
    } else {
        return Ok(());
    };
    Err(Refusal::new(ErrorCode::INVALID_REQUEST, problem))
}

fn refusal(code: ErrorCode) -> Refusal {
    Refusal::new(code, code.message())
}

fn uninitialized(operation: &str) -> Refusal {
    Refusal::new(
        ErrorCode::INVALID_REQUEST,
        format!("{operation} operation on uninitialized share partition not allowed."),
    )
}

fn too_many_batches() -> Refusal {
    Refusal::new(
        ErrorCode::INVALID_REQUEST,
        format!("A share partition cannot have more than {BATCHES_MAX} state batches."),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::test_partition;

    #[test]
    fn a_replayed_snapshot_lowers_the_leader_epoch_only_after_a_tombstone() {
        let mut coordinator = Coordinator::new(Config {
            updates_per_snapshot: 1,
            cold_snapshot_interval_ms: 1,
            prune_interval_ms: 1,
        });
        let key = ShareKey {
            group: "g".into(),
            partition: test_partition(1, 0),
        };
        let mut replay = |entry: Entry| {
            let (record_key, value) = records::encode(&key, &entry);
            coordinator.replay(&record_key, value.as_deref()).unwrap();
            let state = coordinator.states.get(&key);
            state.map(|state| state.summary.leader_epoch.0)
        };
        let snapshot = |leader_epoch| {
            Entry::Snapshot(ShareSnapshotValue {
                leader_epoch,
                ..Default::default()
            })
        };
        assert_eq!(replay(snapshot(5)), Some(5));
        assert_eq!(replay(snapshot(0)), Some(5));
        assert_eq!(replay(Entry::Tombstone), None);
        assert_eq!(replay(snapshot(0)), Some(0));
    }
}
