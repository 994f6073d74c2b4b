//! The end of a segment that is in memory and in a journal, but not yet in its file.
//!
//! The buffer is attached to the segment's [`File`] handle, so every reader of that handle sees it. Invariants:
//!
//! - Everything before the staged bytes is in the file. They leave memory only after a write has succeeded.
//! - They never change, so any thread may write them at any time, also while another one does.
//! - A *run* is what was pushed between two snapshots. A write takes whole runs, the oldest first.

use super::{Disk, File, FileIdentity, Pieces, write_all_at};
use bytes::Bytes;
use millstream_auth::internal::lock;
use std::collections::VecDeque;
use std::io::{ErrorKind, Result};
use std::sync::{Mutex, MutexGuard};

pub(crate) struct StagedBytes {
    /// The handle through which the bytes are written, unless they are only to be read.
    writer: Option<FileIdentity>,
    /// Never held across I/O.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The position in the file of the first byte.
    start: u64,
    closed_runs: VecDeque<Bytes>,
    closed_bytes: usize,
    open_run: Vec<u8>,
}

/// Where the beginning of a range is.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Residence<T> {
    /// The reader's result.
    Memory(T),
    /// So many of its bytes are in the file.
    File(u64),
}

/// What a push has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Backlog {
    /// The sizes in bytes before it.
    pub(crate) run: usize,
    pub(crate) total: usize,
    /// Where the next one is likely to write.
    pub(crate) end_address: usize,
}

impl StagedBytes {
    pub(super) fn new(writer: Option<&File>) -> StagedBytes {
        StagedBytes {
            writer: writer.map(File::identity),
            state: Mutex::default(),
        }
    }

    /// Adds the bytes that belong at `position`. A new run gets room for `capacity` bytes.
    #[inline]
    pub(crate) fn push<'a>(
        &self,
        position: u64,
        chunks: impl Iterator<Item = &'a [u8]>,
        capacity: usize,
    ) -> Backlog {
        let state = &mut *self.lock();
        let (run, total) = (state.open_run.len(), state.len());
        if total == 0 {
            state.start = position;
        }
        assert!(state.end() == position, "staged bytes are contiguous");
        if run == 0 {
            state.open_run.reserve_exact(capacity);
        }
        chunks.for_each(|chunk| state.open_run.extend_from_slice(chunk));
        Backlog {
            run,
            total,
            end_address: state.open_run.as_ptr_range().end.addr(),
        }
    }

    /// Calls `read` with the first bytes of a range, at least one, unless they are in the file.
    #[inline]
    pub(crate) fn read<T>(
        &self,
        position: u64,
        length: u64,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Residence<T> {
        let state = self.lock();
        if state.len() == 0 || position >= state.end() {
            return Residence::File(length);
        }
        if position < state.start {
            return Residence::File(length.min(state.start - position));
        }
        let mut skipped = (position - state.start) as usize;
        let mut run = &state.open_run[..];
        for closed in &state.closed_runs {
            if skipped < closed.len() {
                run = closed;
                break;
            }
            skipped -= closed.len();
        }
        let rest = &run[skipped..];
        Residence::Memory(read(&rest[..length.min(rest.len() as u64) as usize]))
    }

    /// The position after the last byte, if there is any.
    pub(crate) fn end(&self) -> Option<u64> {
        let state = self.lock();
        (state.len() > 0).then(|| state.end())
    }

    /// Whether the run that begins at `position` has left memory.
    pub(crate) fn is_written(&self, position: u64) -> bool {
        self.lock().start > position
    }

    /// A copy of all bytes, for an append that writes them. [`StagedBytes::release`] follows its success.
    pub(crate) fn copy(&self) -> Pieces {
        let mut pieces = Pieces::new();
        for run in self.snapshot().1 {
            pieces.push(run[..].into());
        }
        pieces
    }

    /// Frees the runs that end at or before `end`.
    pub(crate) fn release(&self, end: u64) {
        let state = &mut *self.lock();
        while let Some(run) = state.closed_runs.front()
            && state.start + run.len() as u64 <= end
        {
            state.start += run.len() as u64;
            state.closed_bytes -= run.len();
            state.closed_runs.pop_front();
        }
    }

    /// Frees all bytes without writing them.
    pub(crate) fn discard(&self) {
        self.lock().close_run();
        self.release(u64::MAX);
    }

    /// Writes all that is staged now to the file.
    pub(crate) fn write_out(&self, disk: &dyn Disk) -> Result<()> {
        let (mut position, runs) = self.snapshot();
        for run in runs {
            let file = self.writer.as_ref().and_then(FileIdentity::upgrade);
            let file = file.ok_or(ErrorKind::NotFound)?;
            write_all_at(disk, &file, position, &run)?;
            position += run.len() as u64;
            self.release(position);
        }
        Ok(())
    }

    fn snapshot(&self) -> (u64, VecDeque<Bytes>) {
        let mut state = self.lock();
        state.close_run();
        (state.start, state.closed_runs.clone())
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl State {
    fn len(&self) -> usize {
        self.closed_bytes + self.open_run.len()
    }

    fn end(&self) -> u64 {
        self.start + self.len() as u64
    }

    fn close_run(&mut self) {
        if !self.open_run.is_empty() {
            self.closed_bytes += self.open_run.len();
            let run = std::mem::take(&mut self.open_run);
            self.closed_runs.push_back(run.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(staged: &StagedBytes, position: u64, bytes: &str) -> (usize, usize) {
        let backlog = staged.push(position, [bytes.as_bytes()].into_iter(), 0);
        (backlog.run, backlog.total)
    }

    fn read(staged: &StagedBytes, position: u64, length: u64) -> Residence<Vec<u8>> {
        staged.read(position, length, <[u8]>::to_vec)
    }

    #[test]
    fn bytes_are_read_from_memory_until_their_run_is_released() {
        let staged = StagedBytes::new(None);
        let memory = |text: &str| Residence::Memory(text.as_bytes().to_vec());
        assert_eq!(read(&staged, 0, 9), Residence::File(9));
        assert_eq!(push(&staged, 100, "abc"), (0, 0));
        assert_eq!(push(&staged, 103, "de"), (3, 3));
        assert_eq!(staged.copy().to_vec(), b"abcde");
        assert_eq!(push(&staged, 105, "fg"), (0, 5));

        assert_eq!(read(&staged, 90, 50), Residence::File(10));
        assert_eq!(read(&staged, 101, 50), memory("bcde"));
        assert_eq!(read(&staged, 105, 1), memory("f"));
        assert_eq!(read(&staged, 107, 4), Residence::File(4));

        staged.release(104);
        assert!(!staged.is_written(100));
        staged.release(105);
        assert!(staged.is_written(100) && !staged.is_written(105));
        assert_eq!(read(&staged, 101, 50), Residence::File(4));
        assert_eq!(staged.end(), Some(107));

        staged.discard();
        assert!(staged.is_written(105) && staged.end().is_none());
        assert_eq!(push(&staged, 200, "h"), (0, 0));
        assert_eq!(read(&staged, 200, 9), memory("h"));
    }
}
