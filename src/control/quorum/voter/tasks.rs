//! The work of a voter that grows with the metadata, and so is done off the shard: the replay of committed entries, and
//! the encoding and decoding of snapshots.
//!
//! To Raft, the first is an application that applies asynchronously, and the others are a delay of the network.

use super::{Bundle, Event, Voter};
use crate::batch::{self, Header};
use crate::metadata::{LogPosition, State};
use crate::quorum::codec::{self, Received};
use crate::quorum::members::MemberId;
use crate::quorum::peers::Status;
use crate::quorum::storage::{self, Applied};
use crate::types::Now;
use bytes::Bytes;
use raft::StateRole;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use std::collections::VecDeque;

/// The entries of one replay. Each batch of theirs becomes an event.
const REPLAYED_ENTRIES_MAX: usize = 256;
/// The bundles that wait behind a snapshot. Raft repeats what further ones had.
const DELAYED_BUNDLES_MAX: usize = 64;

/// What [`Voter::take_tasks`] hands out.
pub struct Task(Work);

enum Work {
    Replay(State, Vec<Entry>),
    Encode(Applied, Box<Message>),
    Decode(Status, Vec<Received>),
}

/// The result of a task, for [`Voter::on_task_done`].
pub struct TaskResult(Done);

enum Done {
    Replayed(Result<Replayed, String>),
    /// With the member id under which it was sent.
    Encoded(MemberId, Bundle),
    /// Without messages if a snapshot is malformed.
    Decoded(Status, Option<Vec<Received>>),
}

struct Replayed {
    state: State,
    /// Each with the position after it.
    batches: Vec<(Header, LogPosition, Bytes)>,
    entries: Vec<Entry>,
}

/// Its sender and its bytes.
type ReceivedBundle = (Status, Vec<u8>);

#[derive(Default)]
pub(super) struct Tasks {
    ready: Vec<Task>,
    /// Committed entries that are neither applied nor being replayed.
    pub(super) committed: VecDeque<Entry>,
    is_replaying: bool,
    pub(super) encoded: Vec<Bundle>,
    /// The member whose snapshot is being decoded, and its later bundles.
    decoding: Option<(MemberId, Vec<ReceivedBundle>)>,
}

impl Tasks {
    /// Whether every entry that Raft has handed over as committed is applied.
    pub(super) fn has_applied_all(&self) -> bool {
        self.committed.is_empty() && !self.is_replaying
    }

    /// Drops the messages if another member's snapshot is being decoded. Only one of the two leads, and sends again.
    pub(super) fn decode(&mut self, sender: &Status, messages: Vec<Received>) {
        if self.decoding.is_none() {
            self.decoding = Some((sender.member.id, Vec::new()));
            (self.ready).push(Task(Work::Decode(sender.clone(), messages)));
        }
    }

    /// Keeps a bundle from overtaking its sender's snapshot, which Raft would then send again. Returns whether it does.
    pub(super) fn delay(&mut self, sender: &Status, bytes: &[u8]) -> bool {
        let decoding = self.decoding.as_mut();
        let Some((_, delayed)) = decoding.filter(|(id, _)| *id == sender.member.id) else {
            return false;
        };
        if delayed.len() < DELAYED_BUNDLES_MAX {
            delayed.push((sender.clone(), bytes.to_vec()));
        }
        true
    }
}

impl Task {
    pub fn run(self) -> TaskResult {
        TaskResult(match self.0 {
            Work::Replay(state, entries) => Done::Replayed(replay(state, entries)),
            Work::Encode(applied, mut message) => {
                let (from, to) = (message.from, message.to);
                message.mut_snapshot().data = applied.encode(&applied.state.snapshot()).into();
                let bundle = Bundle {
                    to,
                    bytes: codec::encode_bundle(to, &[*message], &applied.epochs),
                    has_snapshot: true,
                };
                Done::Encoded(from, bundle)
            }
            Work::Decode(sender, messages) => {
                let loaded = messages.into_iter().map(Received::load_snapshot);
                Done::Decoded(sender, loaded.collect())
            }
        })
    }
}

fn replay(mut state: State, entries: Vec<Entry>) -> Result<Replayed, String> {
    let mut batches = Vec::new();
    for entry in &entries {
        let mut replayed = 0;
        for (start, header) in batch::scan(storage::batches(entry)) {
            let bytes = entry.data.slice(start..start + header.size());
            let follows = header.base_offset == state.position.end
                && header.leader_epoch.0 as u64 == entry.term;
            if !follows || state.replay_log(&bytes).map_err(|it| it.to_string())? < bytes.len() {
                break;
            }
            replayed += bytes.len();
            batches.push((header, state.position, bytes));
        }
        if replayed < entry.data.len() {
            let end = state.position.end;
            return Err(format!(
                "its batch does not continue the log at offset {end}"
            ));
        }
    }
    Ok(Replayed {
        state,
        batches,
        entries,
    })
}

impl Voter {
    /// The tasks to run, in any order.
    pub fn take_tasks(&mut self) -> Vec<Task> {
        self.divert_snapshots();
        std::mem::take(&mut self.tasks.ready)
    }

    /// Turns the snapshots among the outgoing messages into tasks. One from a log that has been replaced is dropped.
    pub(super) fn divert_snapshots(&mut self) {
        let is_snapshot = |message: &mut Message| message.msg_type == MessageType::MsgSnapshot;
        for message in self.outgoing.extract_if(.., is_snapshot) {
            if let Some(applied) = self.node.store().take_offered(message.get_snapshot()) {
                self.tasks
                    .ready
                    .push(Task(Work::Encode(applied, Box::new(message))));
            }
        }
    }

    /// Returns the metadata that the result has replaced, which may take long to drop. [`Voter::process_ready`] follows.
    pub fn on_task_done(&mut self, now: Now, result: TaskResult) -> Option<State> {
        match result.0 {
            Done::Replayed(replayed) => {
                self.tasks.is_replaying = false;
                let before = replayed.and_then(|replayed| {
                    let before = self.take_replayed(replayed);
                    self.apply_committed().map(|()| before)
                });
                return before.map_err(|why| self.fail_to_apply(&why)).ok();
            }
            Done::Encoded(from, bundle) if from == self.own.id => self.tasks.encoded.push(bundle),
            Done::Encoded(..) => {}
            Done::Decoded(sender, messages) => {
                let (_, delayed) = self.tasks.decoding.take().expect("it was being decoded");
                if self.listens_to(&sender) {
                    self.step_all(now, &sender, messages);
                }
                for (sender, bytes) in delayed {
                    self.receive(now, &sender, &bytes);
                }
            }
        }
        None
    }

    /// Applies the committed entries in order: changes of the members at once, and metadata by a task.
    pub(super) fn apply_committed(&mut self) -> Result<(), String> {
        let is_normal = |entry: &Entry| entry.entry_type == EntryType::EntryNormal;
        while !self.tasks.is_replaying
            && let Some(entry) = self.tasks.committed.front()
        {
            if !is_normal(entry) {
                let entry = self.tasks.committed.pop_front().expect("just seen");
                self.apply_members(&entry)?;
                continue;
            }
            let next = || self.tasks.committed.pop_front_if(|entry| is_normal(entry));
            let entries = Vec::from_iter(std::iter::from_fn(next).take(REPLAYED_ENTRIES_MAX));
            self.tasks.is_replaying = true;
            (self.tasks.ready).push(Task(Work::Replay(self.state().clone(), entries)));
        }
        self.report_applied();
        Ok(())
    }

    pub(super) fn fail_to_apply(&mut self, why: &str) {
        self.halt(format!(
            "failed to apply a committed change of the metadata: {why}"
        ));
    }

    /// Returns the previous state.
    fn take_replayed(&mut self, replayed: Replayed) -> State {
        let records = match self.node.raft.state {
            StateRole::Leader => &mut self.meter.counters.records_appended,
            _ => &mut self.meter.counters.records_fetched,
        };
        let applied = &mut self.node.mut_store().applied;
        let last = replayed.entries.last().expect("a replay has an entry");
        (applied.index, applied.term) = (last.index, last.term);
        let mut epoch = applied.state.position.epoch;
        for (header, position, bytes) in replayed.batches {
            if header.leader_epoch != std::mem::replace(&mut epoch, position.epoch) {
                applied.epochs.begin(&header);
            }
            *records += u64::try_from(header.record_count).unwrap_or(0);
            self.meter.applied_timestamp = Some(header.max_timestamp);
            self.writer.stage_committed(&bytes);
            self.events.push(Event::Committed(position, bytes));
        }
        std::mem::replace(&mut applied.state, replayed.state)
    }
}
