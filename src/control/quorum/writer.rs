//! Orders a voter's writes, and holds Raft's messages back until what they promise is synced.
//!
//! One write is in flight at a time. What Raft hands over meanwhile is staged, and shares the next sync.
//!
//! The quorum waits only for the journal. A periodic checkpoint that finds no room is withdrawn, and the journal grows
//! instead. The export, which is the segment and `quorum-state`, catches up when there is room.

use super::journal;
use super::members::Member;
use super::storage::{self, MemoryLog};
use crate::metadata::{LogPosition, QuorumState, State};
use crate::types::{Now, Uuid};
use bytes::Bytes;
use raft::eraftpb::{Entry, HardState, Message};

/// The pause before a write is retried on a full disk, in microseconds.
const RETRY_US: u64 = 500_000;
/// The pause before a deferred checkpoint or export is retried, in microseconds.
const DEFER_US: u64 = 5_000_000;
/// How long `quorum-state` may lag behind the journal, in microseconds, which keeps its syncs out of elections.
const QUORUM_STATE_DELAY_US: u64 = 1_000_000;

/// One write to a voter's files, in the order of the fields. It can be repeated.
#[derive(Clone, Debug, Default)]
pub struct DiskWrite {
    pub snapshot: Option<State>,
    pub journal: Option<JournalWrite>,
    /// The content of the file that records the journal's end, to be written once the journal is synced.
    pub journal_end: Option<Vec<u8>>,
    pub quorum_state: Option<QuorumState>,
    /// Writes `quorum-state` before the journal instead: Kafka's own would mark the first checkpoint as superseded.
    pub is_first_checkpoint: bool,
    pub segment: Option<SegmentWrite>,
}

/// A frame for the journal, which is synced.
#[derive(Clone, Debug)]
pub enum JournalWrite {
    /// It replaces the file.
    Replace(Bytes),
    /// It goes to that position.
    Append(u64, Bytes),
    /// The file is truncated to that length and synced, because the last process may have died before its sync.
    Recover(u64),
}

/// Batches for the segment that follows the checkpoint's snapshot.
#[derive(Clone, Debug)]
pub struct SegmentWrite {
    pub snapshot: LogPosition,
    pub position: u64,
    pub batches: Bytes,
    /// Whether all other segments and snapshots are deleted.
    pub is_new: bool,
    pub sync: bool,
}

/// What may happen once a write is durable.
#[derive(Default)]
pub(super) struct Released {
    pub(super) messages: Vec<Message>,
    /// The number of Raft's last `Ready` that is durable then.
    pub(super) ready: Option<u64>,
}

struct InFlight {
    write: DiskWrite,
    released: Released,
    term: u64,
    since_us: u64,
    /// Set after a failure, until the write is submitted again.
    retry_us: Option<u64>,
    has_failed: bool,
    /// Set while the write is a checkpoint that may be withdrawn.
    superseded: Option<Superseded>,
}

/// The writer's state before a periodic checkpoint.
struct Superseded {
    need: Need,
    entries: Vec<Entry>,
    batches: Vec<u8>,
    checkpoint: (u64, LogPosition),
    checkpoint_us: u64,
    journal_bytes: u64,
    segment_bytes: u64,
    is_segment_new: bool,
}

/// When a checkpoint is due.
#[derive(Clone, Copy)]
pub(super) struct CheckpointRules {
    pub(super) journal_bytes: u64,
    /// 0 for never.
    pub(super) interval_us: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Need {
    Nothing,
    Append,
    Recover,
    Checkpoint,
}

pub(super) struct Writer {
    rules: CheckpointRules,
    need: Need,
    entries: Vec<Entry>,
    batches: Vec<u8>,
    staged: Released,
    in_flight: Option<InFlight>,
    /// The index and the snapshot of the last checkpoint.
    checkpoint: (u64, LogPosition),
    checkpoint_us: u64,
    journal_bytes: u64,
    segment_bytes: u64,
    /// Whether the other segments and snapshots are still to be deleted.
    is_segment_new: bool,
    /// Set while a checkpoint is deferred: when it is retried.
    checkpoint_retry_us: Option<u64>,
    /// The same for the export.
    export_retry_us: Option<u64>,
    /// The term in the synced journal; `None` before the first write of this member in this process.
    durable_term: Option<u64>,
    quorum_state: Option<QuorumState>,
    quorum_state_due_us: Option<u64>,
}

impl Writer {
    /// Continues a journal of that length, or starts one.
    pub(super) fn new(
        rules: CheckpointRules,
        log: &MemoryLog,
        journal_bytes: Option<u64>,
        now: Now,
    ) -> Writer {
        Writer {
            rules,
            need: if journal_bytes.is_some() {
                Need::Recover
            } else {
                Need::Checkpoint
            },
            entries: Vec::new(),
            batches: Vec::new(),
            staged: Released::default(),
            in_flight: None,
            checkpoint: (log.applied.index, log.applied.state.position),
            checkpoint_us: now.monotonic_us,
            journal_bytes: journal_bytes.unwrap_or(0),
            segment_bytes: 0,
            is_segment_new: false,
            checkpoint_retry_us: None,
            export_retry_us: None,
            durable_term: None,
            quorum_state: None,
            quorum_state_due_us: None,
        }
    }

    pub(super) fn durable_term(&self) -> Option<u64> {
        self.durable_term
    }

    pub(super) fn is_writing(&self) -> bool {
        self.in_flight
            .as_ref()
            .is_some_and(|write| write.retry_us.is_none())
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.need == Need::Nothing
    }

    /// Whether the journal has all that Raft has handed over.
    pub(super) fn is_synced(&self) -> bool {
        self.need == Need::Nothing
            && self
                .in_flight
                .as_ref()
                .is_none_or(|write| write.write.journal.is_none())
    }

    pub(super) fn is_failing(&self) -> bool {
        self.in_flight
            .as_ref()
            .is_some_and(|write| write.has_failed)
    }

    /// Whether the write in flight is a checkpoint that the journal can do without.
    pub(super) fn is_optional(&self) -> bool {
        self.in_flight
            .as_ref()
            .is_some_and(|write| write.superseded.is_some())
    }

    /// For how long the write in flight has been under way, in microseconds.
    pub(super) fn waited_us(&self, now: Now) -> u64 {
        self.in_flight
            .as_ref()
            .map_or(0, |write| now.monotonic_us.saturating_sub(write.since_us))
    }

    /// Stages a new term, vote or entries.
    pub(super) fn stage(&mut self, entries: &[Entry]) {
        self.entries.extend_from_slice(entries);
        if self.need == Need::Nothing {
            self.need = Need::Append;
        }
    }

    pub(super) fn stage_checkpoint(&mut self) {
        self.need = Need::Checkpoint;
    }

    pub(super) fn stage_committed(&mut self, batches: &[u8]) {
        self.batches.extend_from_slice(batches);
    }

    /// Holds messages and a `Ready` until everything staged so far is synced. Returns them if it is.
    pub(super) fn hold(&mut self, messages: Vec<Message>, ready: u64) -> Option<Released> {
        let held = match &mut self.in_flight {
            _ if self.need != Need::Nothing => &mut self.staged,
            Some(write) if write.write.journal.is_some() => &mut write.released,
            _ => {
                return Some(Released {
                    messages,
                    ready: Some(ready),
                });
            }
        };
        held.messages.extend(messages);
        held.ready = Some(ready);
        None
    }

    /// The next write to submit, if any.
    pub(super) fn poll(
        &mut self,
        now: Now,
        member: &Member,
        hard_state: &HardState,
        log: &mut MemoryLog,
    ) -> Option<DiskWrite> {
        let now_us = now.monotonic_us;
        if let Some(write) = &mut self.in_flight {
            return write
                .retry_us
                .take_if(|due_us| *due_us <= now_us)
                .map(|_| write.write.clone());
        }
        let is_old = self.rules.interval_us > 0
            && now_us >= self.checkpoint_us.saturating_add(self.rules.interval_us);
        let is_due = |retry_us: Option<u64>| retry_us.is_none_or(|due_us| due_us <= now_us);
        let mut need = std::mem::replace(&mut self.need, Need::Nothing);
        let mut superseded = None;
        if log.applied.index > self.checkpoint.0
            && self.durable_term.is_some()
            && need != Need::Checkpoint
            && (is_old || self.journal_bytes >= self.rules.journal_bytes)
            && is_due(self.checkpoint_retry_us)
        {
            superseded = Some(Superseded {
                need: std::mem::replace(&mut need, Need::Checkpoint),
                entries: std::mem::take(&mut self.entries),
                batches: std::mem::take(&mut self.batches),
                checkpoint: self.checkpoint,
                checkpoint_us: self.checkpoint_us,
                journal_bytes: self.journal_bytes,
                segment_bytes: self.segment_bytes,
                is_segment_new: self.is_segment_new,
            });
        }
        let mut write = DiskWrite::default();
        let mut released = Released::default();
        match need {
            Need::Nothing => {}
            Need::Recover => {
                write.journal = Some(JournalWrite::Recover(self.journal_bytes));
                // What was staged since the start follows in a write of its own.
                self.need = Need::Append;
            }
            Need::Append => {
                let frame = journal::frame(member, None, hard_state, self.entries.iter());
                let position = self.journal_bytes;
                self.journal_bytes += frame.len() as u64;
                write.journal = Some(JournalWrite::Append(position, frame.into()));
            }
            Need::Checkpoint => {
                let checkpoint = Some(&log.applied).filter(|applied| applied.index > 0);
                let frame = journal::frame(member, checkpoint, hard_state, log.unapplied());
                write.snapshot = checkpoint.map(|applied| applied.state.clone());
                (self.journal_bytes, self.segment_bytes, self.checkpoint_us) =
                    (frame.len() as u64, 0, now_us);
                write.journal = Some(JournalWrite::Replace(frame.into()));
                write.is_first_checkpoint = self.checkpoint.0 == 0;
                log.compact(self.checkpoint.0.min(log.applied.index));
                self.checkpoint = (log.applied.index, log.applied.state.position);
                self.batches.clear();
            }
        }
        write.journal_end = (write.journal.is_some())
            .then(|| journal::end_record(member.id, self.checkpoint.0, self.journal_bytes));
        if matches!(need, Need::Append | Need::Checkpoint) {
            self.entries.clear();
            released = std::mem::take(&mut self.staged);
        }
        let is_new = matches!(need, Need::Recover | Need::Checkpoint);
        if log.applied.index > 0 && (is_new || is_due(self.export_retry_us)) {
            self.is_segment_new |= is_new;
            write.segment =
                (self.is_segment_new || !self.batches.is_empty()).then(|| self.segment_write());
            let current = quorum_state(hard_state.term, log);
            if self.quorum_state.as_ref() != Some(&current) && need != Need::Recover {
                let due_us = *self
                    .quorum_state_due_us
                    .get_or_insert(now_us + QUORUM_STATE_DELAY_US);
                if is_new || due_us <= now_us || self.export_retry_us.is_some() {
                    self.quorum_state_due_us = None;
                    self.quorum_state = Some(current.clone());
                    write.quorum_state = Some(current);
                }
            }
        }
        if write.journal.is_none() && write.segment.is_none() && write.quorum_state.is_none() {
            return None;
        }
        let term = hard_state.term;
        self.in_flight = Some(InFlight {
            write: write.clone(),
            released,
            term,
            since_us: now_us,
            retry_us: None,
            has_failed: false,
            superseded,
        });
        Some(write)
    }

    /// The write of a clean shutdown, to follow all others. It adds the entries that are not known to be committed to
    /// the segment, as a voter of Apache Kafka would have them: only then does its election find the newest log.
    pub(super) fn last_write(&mut self, term: u64, log: &MemoryLog) -> Option<DiskWrite> {
        if log.applied.index == 0 {
            return None;
        }
        self.batches
            .extend(log.unapplied().flat_map(storage::batches));
        Some(DiskWrite {
            quorum_state: Some(quorum_state(term, log)),
            segment: Some(SegmentWrite {
                sync: true,
                ..self.segment_write()
            }),
            ..DiskWrite::default()
        })
    }

    fn segment_write(&mut self) -> SegmentWrite {
        let (position, batches) = (self.segment_bytes, std::mem::take(&mut self.batches));
        self.segment_bytes += batches.len() as u64;
        SegmentWrite {
            snapshot: self.checkpoint.1,
            position,
            batches: batches.into(),
            is_new: std::mem::take(&mut self.is_segment_new),
            sync: false,
        }
    }

    pub(super) fn on_written(&mut self) -> Released {
        let done = self.finish();
        let has_exported = done.write.segment.is_some() || done.write.quorum_state.is_some();
        if has_exported && self.export_retry_us.take().is_some() {
            info!("the metadata segment is up to date again");
        }
        done.released
    }

    /// The journal is durable, but the export has found no room.
    pub(super) fn defer_export(&mut self, now: Now, why: &str) -> Released {
        let done = self.finish();
        if let Some(segment) = done.write.segment {
            self.batches.splice(0..0, segment.batches);
            self.segment_bytes = segment.position;
            self.is_segment_new |= segment.is_new;
        }
        if done.write.quorum_state.is_some() {
            self.quorum_state = None;
        }
        let retry_us = now.monotonic_us + DEFER_US;
        if self.export_retry_us.replace(retry_us).is_none() {
            warn!("the metadata segment lags behind the journal until there is room: {why}");
        }
        done.released
    }

    /// Withdraws a checkpoint for which [`Writer::is_optional`] holds. What it was to sync is appended instead.
    pub(super) fn defer_checkpoint(&mut self, now: Now, why: &str) -> Released {
        let done = self.in_flight.take().expect("a write is in flight");
        let before = done.superseded.expect("the checkpoint is optional");
        self.entries.splice(0..0, before.entries);
        self.batches.splice(0..0, before.batches);
        (self.checkpoint, self.checkpoint_us) = (before.checkpoint, before.checkpoint_us);
        (self.journal_bytes, self.segment_bytes) = (before.journal_bytes, before.segment_bytes);
        self.is_segment_new = before.is_segment_new;
        if done.write.quorum_state.is_some() {
            self.quorum_state = None;
        }
        let retry_us = now.monotonic_us + DEFER_US;
        if self.checkpoint_retry_us.replace(retry_us).is_none() {
            warn!("the metadata snapshot is deferred until there is room: {why}");
        }
        if before.need == Need::Nothing {
            return done.released;
        }
        self.stage(&[]);
        self.staged.messages.splice(0..0, done.released.messages);
        self.staged.ready = self.staged.ready.or(done.released.ready);
        Released::default()
    }

    /// Ends the write in flight, whose journal is durable.
    fn finish(&mut self) -> InFlight {
        let done = self.in_flight.take().expect("a write is in flight");
        if matches!(
            done.write.journal,
            Some(JournalWrite::Append(..) | JournalWrite::Replace(_))
        ) {
            self.durable_term = Some(done.term);
        }
        if done.write.snapshot.is_some() && self.checkpoint_retry_us.take().is_some() {
            info!("the deferred metadata snapshot is written");
        }
        done
    }

    pub(super) fn on_failed(&mut self, now: Now) {
        let write = self.in_flight.as_mut().expect("a write is in flight");
        (write.retry_us, write.has_failed) = (Some(now.monotonic_us + RETRY_US), true);
        // The new journal may have its name already.
        write.superseded = None;
    }
}

fn quorum_state(term: u64, log: &MemoryLog) -> QuorumState {
    let voters = log
        .applied
        .members
        .iter()
        .filter(|member| member.is_voter());
    QuorumState {
        leader: None,
        epoch: term as i32,
        voted: None,
        voted_directory: Uuid::ZERO,
        voters: (log.applied.state.quorum.kraft_version == 0)
            .then(|| voters.map(|member| member.node).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::Journal;
    use crate::quorum::journal::tests::single_voter;
    use millstream_model::fixtures::at_us;

    /// A writer whose checkpoint is due whenever an entry has been applied, and its journal.
    struct Fixture {
        writer: Writer,
        member: Member,
        log: MemoryLog,
        now: Now,
        journal: Vec<u8>,
    }

    impl Fixture {
        fn new() -> Fixture {
            let (member, applied) = single_voter();
            let log = MemoryLog::new(applied, HardState::default());
            let rules = CheckpointRules {
                journal_bytes: 1,
                interval_us: 0,
            };
            let now = at_us(0);
            let mut fixture = Fixture {
                writer: Writer::new(rules, &log, None, now),
                member,
                log,
                now,
                journal: Vec::new(),
            };
            fixture.write_journal();
            fixture.writer.on_written();
            fixture
        }

        fn poll(&mut self) -> Option<DiskWrite> {
            let hard_state = HardState {
                term: 1,
                commit: self.log.applied.index,
                ..HardState::default()
            };
            self.writer
                .poll(self.now, &self.member, &hard_state, &mut self.log)
        }

        /// Performs the journal's part of the next write.
        fn write_journal(&mut self) -> DiskWrite {
            let write = self.poll().expect("a write is due");
            match &write.journal {
                Some(JournalWrite::Replace(frame)) => self.journal = frame.to_vec(),
                Some(JournalWrite::Append(position, frame)) => {
                    assert_eq!(*position, self.journal.len() as u64);
                    self.journal.extend_from_slice(frame);
                }
                _ => {}
            }
            write
        }

        fn propose(&mut self, index: u64) {
            let entries = [Entry {
                index,
                term: 1,
                ..Entry::default()
            }];
            self.log.append(&entries);
            self.writer.stage(&entries);
            assert!(self.writer.hold(vec![Message::default()], index).is_none());
        }
    }

    #[test]
    fn entries_of_a_deferred_checkpoint_are_appended_before_they_are_acknowledged() {
        let mut fixture = Fixture::new();
        fixture.propose(2);
        fixture.log.applied.index = 2;
        fixture.writer.stage_committed(b"two");
        assert!(fixture.poll().unwrap().snapshot.is_some() && fixture.writer.is_optional());
        fixture.propose(3);
        let released = fixture.writer.defer_checkpoint(fixture.now, "full");
        assert_eq!((released.ready, released.messages.len()), (None, 0));

        let segment = fixture.write_journal().segment.unwrap();
        assert_eq!((&segment.batches[..], segment.is_new), (&b"two"[..], false));
        let released = fixture.writer.on_written();
        assert_eq!((released.ready, released.messages.len()), (Some(3), 2));
        assert_eq!(Journal::parse(&fixture.journal).unwrap().entries.len(), 2);

        assert!(fixture.poll().is_none());
        fixture.now.monotonic_us += DEFER_US;
        assert!(fixture.poll().unwrap().snapshot.is_some());
        fixture.writer.defer_checkpoint(fixture.now, "full");
        assert!(
            fixture.writer.is_synced(),
            "a retry adds nothing to the journal"
        );
    }

    #[test]
    fn deferred_export_holds_nothing_back_and_catches_up() {
        let mut fixture = Fixture::new();
        fixture.propose(2);
        fixture.writer.stage_committed(b"one");
        fixture.write_journal();
        let released = fixture.writer.defer_export(fixture.now, "full");
        assert_eq!(released.ready, Some(2));

        fixture.writer.stage_committed(b"two");
        assert!(fixture.poll().is_none() && !fixture.writer.is_failing());
        fixture.now.monotonic_us += DEFER_US;
        let segment = fixture.poll().unwrap().segment.unwrap();
        assert_eq!(
            (segment.position, &segment.batches[..]),
            (0, &b"onetwo"[..])
        );
    }
}
