//! Keeps the broker's copy of the metadata log current, and holds each image back until the copy has it.
//!
//! A full, failed or stalled disk holds nothing back: the copy then lags, and catches up with a snapshot later.

use super::observer::{Observer, Unsaved};
use super::stored_metadata::{StoredMetadata, quorum_state_of_copy};
use crate::metadata::{self, LogPosition, QuorumState, State};
use crate::store::{Content, MetadataReset, MetadataWrite};
use crate::types::{Now, Offset};
use bytes::Bytes;
use std::io;
use std::path::PathBuf;

/// How long an image waits for the disk, in microseconds.
const STALL_US: u64 = 1_000_000;
/// The pause after a failed write, in microseconds.
const RETRY_US: u64 = 2_000_000;

/// Decides what is written to the copy. One write is in flight at a time.
pub(super) struct CopyWriter {
    directory: PathBuf,
    segment_bytes_max: u64,
    is_written: bool,
    /// The newest state that the broker may act on.
    released: State,
    /// Unknown at the start and after a failure, when the files may end with a torn or unsynced write.
    segment: Option<Segment>,
    phase: Phase,
    /// The last write failed, which is logged once.
    is_failing: bool,
}

struct Segment {
    base: Offset,
    bytes: u64,
    end: LogPosition,
}

/// Batches, with the states before and after them.
struct Update {
    base: State,
    batches: Bytes,
    end: State,
}

enum Phase {
    Idle,
    /// A write in flight. Images wait for it until the deadline, which is `None` once it has stalled.
    Writing(Box<Update>, Option<u64>),
    /// The write is retried at that time.
    Failed(Box<Update>, u64),
}

#[derive(Debug)]
struct SnapshotOf(State);

impl Content for SnapshotOf {
    fn bytes(self: Box<Self>) -> Vec<u8> {
        self.0.snapshot()
    }
}

impl CopyWriter {
    pub(super) fn new(stored: &StoredMetadata) -> CopyWriter {
        CopyWriter {
            directory: stored.directory.clone(),
            segment_bytes_max: stored.segment_bytes_max,
            is_written: stored.is_written,
            released: stored.state.clone(),
            segment: None,
            phase: Phase::Idle,
            is_failing: false,
        }
    }

    /// The newest state that the broker may act on.
    pub(super) fn released(&self) -> &State {
        &self.released
    }

    /// When [`CopyWriter::poll_write`] is due without new metadata, in microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        match self.phase {
            Phase::Idle => None,
            Phase::Writing(_, until_us) => until_us,
            Phase::Failed(_, retry_us) => Some(retry_us),
        }
    }

    /// The next write to submit, if any.
    pub(super) fn poll_write(
        &mut self,
        now: Now,
        observer: &mut Observer,
    ) -> Option<MetadataWrite> {
        if !self.is_written {
            if observer.take_unsaved().is_some() {
                self.released = observer.state().clone();
            }
            return None;
        }
        let now_us = now.monotonic_us;
        let (is_ready, holds_back) = match &mut self.phase {
            Phase::Idle => (true, true),
            Phase::Writing(_, until_us) => {
                until_us.take_if(|until_us| *until_us <= now_us);
                (false, until_us.is_some())
            }
            Phase::Failed(_, retry_us) => (*retry_us <= now_us, false),
        };
        if !holds_back && self.released.position != observer.state().position {
            self.released = observer.state().clone();
        }
        if !is_ready {
            return None;
        }
        let update = match (
            observer.take_unsaved(),
            std::mem::replace(&mut self.phase, Phase::Idle),
        ) {
            (Some(Unsaved { base, batches }), _) => Box::new(Update {
                base,
                batches: batches.into(),
                end: observer.state().clone(),
            }),
            (None, Phase::Failed(update, _)) => update,
            (None, _) => return None,
        };
        let write = self.plan(&update);
        self.phase = Phase::Writing(update, holds_back.then_some(now_us + STALL_US));
        Some(write)
    }

    /// Handles the result of the write in flight.
    pub(super) fn handle_written(&mut self, now: Now, result: io::Result<()>) {
        let Phase::Writing(update, until_us) = std::mem::replace(&mut self.phase, Phase::Idle)
        else {
            unreachable!("a write is in flight")
        };
        let path = self.directory.display();
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        if let Err(error) = result {
            if !was_failing {
                warn!("cannot update the copy of the metadata log in {path}, retrying: {error}");
            }
            self.segment = None;
            self.phase = Phase::Failed(update, now.monotonic_us + RETRY_US);
            return;
        }
        if was_failing {
            info!("the copy of the metadata log in {path} is current again");
        }
        if until_us.is_some() {
            self.released = update.end;
        }
    }

    /// A new snapshot ends before the batches, so that the copy keeps a last batch to verify controllers with.
    fn plan(&mut self, Update { base, batches, end }: &Update) -> MetadataWrite {
        let current = self.segment.take().filter(|segment| {
            segment.end == base.position && segment.bytes < self.segment_bytes_max
        });
        let reset = current.is_none().then(|| MetadataReset {
            snapshot: (base.position.end > Offset(0)).then(|| {
                let content: Box<dyn Content> = Box::new(SnapshotOf(base.clone()));
                (metadata::snapshot_name(base.position), content)
            }),
            quorum_state: (QuorumState::NAME, quorum_state_of_copy(end).format()),
        });
        let (segment, position) = current.map_or((base.position.end, 0), |segment| {
            (segment.base, segment.bytes)
        });
        self.segment = Some(Segment {
            base: segment,
            bytes: position + batches.len() as u64,
            end: end.position,
        });
        // Kafka's controllers write a no-op record twice a second, which is not worth a sync.
        let is_no_op = end.image.shares_all_with(&base.image)
            && end.image.producer_ids() == base.image.producer_ids();
        MetadataWrite {
            directory: self.directory.clone(),
            sync: reset.is_some() || !is_no_op,
            reset,
            segment,
            position,
            batches: batches.clone(),
        }
    }
}
