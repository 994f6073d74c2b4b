//! Numbers and submits a store's operations, and remembers those that run beside its appends.

use super::durability::{PendingSeal, Step};
use super::jobs::ReadHeaders;
use super::removed_segments::Occasion;
use crate::io::{File, Operation, Patience, Residence, Token};
use crate::job::{BoxedJob, Job, LogDirIndex, Operations};
use crate::sorted::SortedMap;
use crate::types::Offset;
use bytes::BytesMut;
use std::ops::Range;

/// What runs beside the lane.
pub(super) enum Background {
    Syncing(Step),
    Opening {
        base: Offset,
        /// The store's when it began: after a swap the file may be another.
        generation: u32,
    },
    /// Blocks are being reserved. A seal trims what is reserved too much, so one of the same file
    /// waits here for its turn.
    Reserving {
        then: Option<PendingSeal>,
    },
    /// The spare segment is allocated or removed.
    Spare,
    Headers {
        file: File,
        range: Range<u64>,
    },
    Epochs,
    /// The active segment gets its stream or more space for staging.
    PreparingStaging,
    /// That agreed start is being written.
    AgreedStart(Offset),
    /// The list of closed segments is written.
    Listing,
    /// The checksums of the transaction indexes are written.
    AbortChecksums,
    /// The time at which the replica was caught up is written.
    CaughtUp,
    /// Files of segments that are out of the log get their new names.
    Deleting {
        /// How many segments.
        count: usize,
    },
    /// Files that were taken away are looked for and restored.
    Restoring(Occasion),
    /// A step of a compaction.
    Compacting,
    /// Compacted segments take their places in the directory.
    Swapping,
    /// What a compaction that was given up has written goes.
    RemovingCleaned {
        /// None may follow until the next start.
        bars: bool,
    },
}

pub(super) struct InFlight {
    slot: u32,
    /// The log directory whose threads run the jobs.
    log_dir: Option<LogDirIndex>,
    last_number: u32,
    /// The number of the lane's latest operation.
    lane_number: u32,
    background: SortedMap<u32, Background>,
}

impl InFlight {
    pub(super) fn new(slot: u32) -> InFlight {
        InFlight {
            slot,
            log_dir: None,
            last_number: 0,
            lane_number: 0,
            background: SortedMap::new(),
        }
    }

    pub(super) fn set_slot(&mut self, slot: u32) {
        self.slot = slot;
    }

    pub(super) fn set_log_dir(&mut self, log_dir: usize) {
        self.log_dir = log_dir.try_into().ok();
    }

    /// Only a shard names the log directory.
    #[inline]
    pub(super) fn is_on_shard(&self) -> bool {
        self.log_dir.is_some()
    }

    #[inline]
    pub(super) fn lane_number(&self) -> u32 {
        self.lane_number
    }

    #[inline]
    pub(super) fn has_background(&self) -> bool {
        !self.background.is_empty()
    }

    /// The lowest number of such an operation.
    pub(super) fn find(&self, is_meant: impl Fn(&Background) -> bool) -> Option<u32> {
        let found = self.background.iter().find(|(_, it)| is_meant(it));
        found.map(|(number, _)| *number)
    }

    pub(super) fn has(&self, is_meant: impl Fn(&Background) -> bool) -> bool {
        self.background.values().any(is_meant)
    }

    /// Has a seal wait for the preallocation in flight. Gives it back if there is none.
    pub(super) fn hold_for_allocation(&mut self, seal: PendingSeal) -> Option<PendingSeal> {
        for background in self.background.values_mut() {
            if let Background::Reserving { then: then @ None } = background {
                *then = Some(seal);
                return None;
            }
        }
        Some(seal)
    }

    #[inline]
    pub(super) fn next_number(&mut self) -> u32 {
        self.last_number = self.last_number.wrapping_add(1);
        self.last_number
    }

    /// The lane begins something that is no operation of the store.
    #[inline]
    pub(super) fn advance_lane(&mut self) {
        self.lane_number = self.next_number();
    }

    #[inline]
    pub(super) fn submit_lane(&mut self, mut operation: Operation<BoxedJob>, out: &mut Operations) {
        if let Operation::Task(job) = &mut operation {
            job.set_log_dir(self.log_dir);
        }
        self.advance_lane();
        out.push((self.token(self.lane_number), operation));
    }

    pub(super) fn submit(&mut self, what: Background, job: impl Job, out: &mut Operations) {
        let number = self.next_number();
        self.expect(number, what);
        let mut job = BoxedJob::new(job);
        job.set_log_dir(self.log_dir);
        out.push((self.token(number), Operation::Task(job)));
    }

    /// Reads headers in this range, after those that `buffer` already has.
    pub(super) fn read_headers(
        &mut self,
        number: u32,
        file: File,
        range: Range<u64>,
        buffer: BytesMut,
        out: &mut Operations,
    ) {
        let position = range.start + buffer.len() as u64;
        let length = range.end - position;
        let is_staged = file
            .staged()
            .is_some_and(|it| it.read(position, length, |_| ()) != Residence::File(length));
        let read = if is_staged {
            // Only jobs see staged bytes. Readers at the end of a log find their batches without a scan.
            let (file, range) = (file.clone(), range.clone());
            let mut job = BoxedJob::new(ReadHeaders {
                file,
                range,
                buffer,
            });
            job.set_log_dir(self.log_dir);
            Operation::Task(job)
        } else {
            Operation::Read {
                file: file.clone(),
                position,
                length: length as usize,
                buffer,
                patience: Patience::Hot,
            }
        };
        self.expect(number, Background::Headers { file, range });
        out.push((self.token(number), read));
    }

    /// Notes that a completion with this number will come.
    #[inline]
    pub(super) fn expect(&mut self, number: u32, what: Background) {
        self.background.insert(number, what);
    }

    #[inline]
    pub(super) fn complete(&mut self, number: u32) -> Background {
        let background = self.background.remove(&number);
        background.expect("completions answer operations")
    }

    #[inline]
    fn token(&self, operation: u32) -> Token {
        Token::Partition {
            slot: self.slot,
            operation,
        }
    }
}
