//! Shows another thread that a shard is blocked in an inline append.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the beginnings and the ends of one shard's inline appends. Only that shard writes it, and it has a cache line of its own.
#[derive(Default, Debug)]
#[repr(align(128))]
pub(crate) struct InlineWrites(AtomicU64);

impl InlineWrites {
    /// Runs a write that may block.
    #[inline]
    pub(crate) fn during<T>(&self, write: impl FnOnce() -> T) -> T {
        let count = self.0.load(Ordering::Relaxed);
        self.0.store(count + 1, Ordering::Relaxed);
        let result = write();
        self.0.store(count + 2, Ordering::Relaxed);
        result
    }

    /// Identifies the write in progress, if there is one.
    pub(crate) fn current(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|count| count % 2 == 1)
    }
}
