//! The size of the metadata's [reserve](crate::store::reserve), when a voter measures its disk, and when a single
//! controller renews its reserve.
//!
//! That reserve is an empty file. It becomes the next segment when an append fails, also at a start. Snapshots wait
//! while it is missing, because each ends the segment, which then loses its allocated space.

use crate::metadata::Image;
use crate::store::VoterWrite;
use crate::types::Now;
use std::path::{Path, PathBuf};

const BASE_BYTES: u64 = 4 << 20;
/// The leader and ISR changes of some restarts and handovers.
const REPLICA_BYTES: u64 = 2048;
/// The delay before the reserve follows a metadata change.
const DELAY_US: u64 = 10_000_000;
/// How often a voter measures its disk, and a single controller tries to replace a reserve that is in use.
const CHECK_INTERVAL_US: u64 = 1_000_000;
/// A voter also measures its disk whenever it has appended this much.
const CHECK_INTERVAL_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct Reserve {
    /// The metadata log's directory; `None` if the controller keeps no reserve.
    directory: Option<PathBuf>,
    may_exist: bool,
    is_in_use: bool,
    allocated_bytes: u64,
    /// The size of the allocation in flight.
    allocating_bytes: Option<u64>,
    due_us: Option<u64>,
}

impl Reserve {
    /// The size of the reserve for this cluster, on a large disk.
    pub(crate) fn bytes_for(image: &Image) -> u64 {
        let loads = image.brokers().map(|broker| image.broker_load(broker.id));
        BASE_BYTES + REPLICA_BYTES * loads.map(|load| u64::from(load.replicas)).sum::<u64>()
    }

    /// The reserve that the last process may have left in that directory.
    pub(crate) fn new(directory: PathBuf) -> Reserve {
        Reserve {
            directory: Some(directory),
            may_exist: true,
            due_us: Some(0),
            ..Reserve::default()
        }
    }

    /// Whether this process has yet to allocate it, or has used it.
    pub(super) fn is_missing(&self) -> bool {
        self.directory.is_some() && self.allocated_bytes == 0
    }

    /// Whether the metadata log may be writing into the reserve, and there has been no room for another.
    pub(super) fn is_in_use(&self) -> bool {
        self.is_in_use
    }

    /// Gives the reserve to the metadata log. Returns whether there may have been one.
    pub(crate) fn take(&mut self, now: Now) -> bool {
        if !std::mem::take(&mut self.may_exist) {
            return false;
        }
        (self.allocated_bytes, self.is_in_use) = (0, true);
        // An allocation in flight may end before or after the file is renamed, so it does not count.
        self.allocating_bytes = self.allocating_bytes.and(Some(0));
        self.due_us = Some(now.monotonic_us + CHECK_INTERVAL_US);
        true
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us.filter(|_| self.allocating_bytes.is_none())
    }

    pub(super) fn review_later(&mut self, now: Now) {
        self.due_us.get_or_insert(now.monotonic_us + DELAY_US);
    }

    /// The allocation that is due for a cluster of this size, if any.
    pub(crate) fn poll_job(&mut self, now: Now, image: &Image) -> Option<VoterWrite> {
        self.poll_timeout()
            .filter(|due_us| *due_us <= now.monotonic_us)?;
        self.due_us = None;
        let bytes = Reserve::bytes_for(image);
        let directory = self
            .directory
            .clone()
            .filter(|_| bytes > self.allocated_bytes)?;
        self.allocating_bytes = Some(bytes);
        Some(VoterWrite {
            directory,
            reserve_bytes: bytes,
            renews_reserve_file: true,
            ..VoterWrite::default()
        })
    }

    /// The allocation has ended. Only a lack of space is retried.
    pub(super) fn on_allocated(&mut self, now: Now, lacks_space: bool) {
        match self.allocating_bytes.take() {
            Some(bytes @ 1..) if !lacks_space => {
                (self.allocated_bytes, self.may_exist, self.is_in_use) = (bytes, true, false)
            }
            _ if self.is_missing() => {
                self.is_in_use = true;
                self.due_us = Some(now.monotonic_us + CHECK_INTERVAL_US);
            }
            _ => self.review_later(now),
        }
    }
}

/// Schedules a voter's measurements of its free space. Writes into its reserve succeed, so they do not show a full disk.
#[derive(Default)]
pub(crate) struct SpaceCheck {
    due_us: u64,
    appended_bytes: usize,
    is_in_flight: bool,
}

impl SpaceCheck {
    pub(crate) fn on_append(&mut self, bytes: usize) {
        self.appended_bytes += bytes;
    }

    /// The measurement that is due, if any. The voter's ticks call this often enough.
    pub(crate) fn poll_job(
        &mut self,
        now: Now,
        directory: &Path,
        image: &Image,
    ) -> Option<VoterWrite> {
        let is_due = self.due_us <= now.monotonic_us || self.appended_bytes >= CHECK_INTERVAL_BYTES;
        if self.is_in_flight || !is_due {
            return None;
        }
        *self = SpaceCheck {
            due_us: now.monotonic_us + CHECK_INTERVAL_US,
            appended_bytes: 0,
            is_in_flight: true,
        };
        Some(VoterWrite {
            directory: directory.to_owned(),
            reserve_bytes: Reserve::bytes_for(image),
            checks_room: true,
            ..VoterWrite::default()
        })
    }

    pub(crate) fn on_measured(&mut self) {
        self.is_in_flight = false;
    }
}
