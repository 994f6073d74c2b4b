//! A write that is durable when it completes, and the aligned memory that direct I/O needs for it.

use super::File;
use memmap2::MmapMut;
use std::fmt;
use std::io::Result;
use std::ops::{Deref, DerefMut};

/// Overwrites whole blocks of a file. Until it completes, any of its sectors may or may not be on the device.
#[derive(Debug)]
pub(crate) struct DurableWrite {
    /// Opened for these writes alone, and used by one at a time: Linux reports a failed writeback once per open file.
    pub(crate) file: File,
    pub(crate) position: u64,
    pub(crate) buffer: AlignedBuffer,
}

/// A buffer of fixed capacity that starts at a page boundary. Only the pages that have been used take memory.
pub(crate) struct AlignedBuffer {
    memory: MmapMut,
    length: usize,
}

impl AlignedBuffer {
    pub(crate) fn with_capacity(bytes: usize) -> Result<AlignedBuffer> {
        let memory = MmapMut::map_anon(bytes)?;
        Ok(AlignedBuffer { memory, length: 0 })
    }

    pub(crate) fn capacity(&self) -> usize {
        self.memory.len()
    }

    pub(crate) fn clear(&mut self) {
        self.length = 0;
    }

    /// Adds so many bytes within the capacity, and returns them. They are zero unless they have been used before.
    #[inline(always)]
    pub(crate) fn grow(&mut self, bytes: usize) -> &mut [u8] {
        let start = self.length;
        self.length += bytes;
        &mut self.memory[start..self.length]
    }

    /// Adds zeros up to a multiple of `alignment`, a power of two that divides the capacity.
    #[inline]
    pub(crate) fn pad(&mut self, alignment: usize) {
        let missing = self.length.wrapping_neg() & (alignment - 1);
        if missing > 0 {
            self.grow(missing).fill(0);
        }
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        &self.memory[..self.length]
    }
}

impl DerefMut for AlignedBuffer {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[..self.length]
    }
}

impl fmt::Debug for AlignedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuffer({} bytes)", self.length)
    }
}
