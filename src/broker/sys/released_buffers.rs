//! The buffers of [`read_ahead`](super::read_ahead) on their way back from any shard to the ring that owns them.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// A bit for each buffer that nobody uses. All reads of a buffer happen before the ring takes it and has it overwritten.
pub(super) struct ReleasedBuffers(AtomicU32);

impl ReleasedBuffers {
    pub(super) fn all() -> ReleasedBuffers {
        ReleasedBuffers(AtomicU32::new(u32::MAX))
    }

    #[inline]
    pub(super) fn release(&self, buffer: u16) {
        self.0.fetch_or(1 << buffer, Release);
    }

    /// Takes all of them, or none while there are fewer than `count_min`.
    #[inline]
    pub(super) fn take(&self, count_min: u32) -> u32 {
        match self.0.load(Relaxed).count_ones() >= count_min {
            true => self.0.swap(0, Acquire),
            false => 0,
        }
    }
}
