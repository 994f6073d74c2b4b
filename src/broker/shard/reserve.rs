//! Disk space set aside for the controller's next start, which has to write a new epoch, a registration and leader
//! changes before retention can free anything. The start releases the reserve, and the controller renews it once it
//! serves.

use crate::io::{Disk, File, OpenMode};
use crate::metadata::Image;
use crate::store::Task;
use crate::types::Now;
use std::path::Path;

/// An empty file with blocks allocated beyond its end, in the metadata log's directory.
const NAME: &str = "millstream.reserve";
const BASE_BYTES: u64 = 256 << 10;
/// Two leader changes and a line in each checkpoint file.
const PARTITION_BYTES: u64 = 512;
/// The delay before the reserve follows a metadata change, and before a failed allocation is retried.
const DELAY_US: u64 = 10_000_000;

#[derive(Default)]
pub(crate) struct Reserve {
    file: Option<File>,
    allocated_bytes: u64,
    due_us: Option<u64>,
}

impl Reserve {
    /// Frees the reserve in that directory. A node that cannot have one still starts.
    pub(crate) fn release(disk: &dyn Disk, directory: &Path) -> Reserve {
        let file = disk.open(&directory.join(NAME), OpenMode::Create);
        let file = file.and_then(|file| disk.truncate(&file, 0).map(|()| file));
        Reserve {
            file: file.ok(),
            allocated_bytes: 0,
            due_us: Some(0),
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(super) fn review_later(&mut self, now: Now) {
        self.due_us.get_or_insert(now.monotonic_us + DELAY_US);
    }

    /// The allocation that is due for a cluster of this size, if any.
    pub(super) fn poll_task(&mut self, now: Now, image: &Image) -> Option<Task> {
        self.due_us.take_if(|due_us| *due_us <= now.monotonic_us)?;
        let length = BASE_BYTES + PARTITION_BYTES * image.partitions().count() as u64;
        let file = self
            .file
            .clone()
            .filter(|_| length > self.allocated_bytes)?;
        self.allocated_bytes = length;
        Some(Task::Allocate { file, length })
    }

    pub(super) fn allocation_failed(&mut self, now: Now) {
        self.allocated_bytes = 0;
        self.review_later(now);
    }
}
