//! The threads that perform one shard's cold reads and slow appends under epoll, as io_uring's workers do for a ring.
//!
//! They are apart from the task pools, where an append would wait behind syncs. The pool grows while all its threads are
//! busy, so operations on a disk that hangs do not hold up those on another. Workers start each other: the shard never
//! pays for a new thread.

use super::files::Files;
use super::inflight::{Finished, InFlight, fill_bytes};
use super::kernel::KernelConfig;
use super::retry::retry;
use super::topology::{process_cpus, restrict_to};
use super::waker::Waker;
use crate::io::Disk;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use std::io::Result;
use std::ptr::null_mut;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A worker ends after so long without work, unless it is the last idle one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a pool that is dropped waits for its operations.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const STACK_BYTES: usize = 256 << 10;

/// The shard's side of the pool.
pub(super) struct DiskWorkers {
    queue: Sender<Transferred>,
    results: Receiver<(Transferred, Result<usize>)>,
    /// Submitted and not collected.
    pending: usize,
}

/// The workers' side.
struct Pool {
    queue: Receiver<Transferred>,
    results: Sender<(Transferred, Result<usize>)>,
    waker: Waker,
    cpus: Vec<usize>,
    threads_max: usize,
    threads: AtomicUsize,
    /// Threads without an operation, those that are starting included.
    idle: AtomicUsize,
}

/// An operation on its way between threads.
struct Transferred(InFlight);

// SAFETY: only the vectors of an append are not `Send`. They point into its pieces, which move with them.
unsafe impl Send for Transferred {}

impl DiskWorkers {
    /// Starts the first worker. `waker` is woken for each result.
    pub(super) fn start(config: &KernelConfig, waker: Waker) -> Result<DiskWorkers> {
        let ((queue, operations), (finished, results)) = (unbounded(), unbounded());
        let pool = Arc::new(Pool {
            queue: operations,
            results: finished,
            waker,
            // A new thread inherits the CPU of the pinned shard.
            cpus: if config.worker_cores.is_empty() {
                process_cpus()
            } else {
                config.worker_cores.clone()
            },
            threads_max: (config.workers as usize).max(1),
            threads: AtomicUsize::new(0),
            idle: AtomicUsize::new(0),
        });
        pool.grow()?;
        Ok(DiskWorkers {
            queue,
            results,
            pending: 0,
        })
    }

    pub(super) fn len(&self) -> usize {
        self.pending
    }

    pub(super) fn submit(&mut self, operation: InFlight) {
        self.pending += 1;
        let sent = self.queue.send(Transferred(operation));
        assert!(sent.is_ok(), "one worker lives as long as the queue");
    }

    pub(super) fn has_finished(&self) -> bool {
        !self.results.is_empty()
    }

    pub(super) fn collect(&mut self, finished: &mut Vec<Finished>) {
        while self.pending > 0
            && let Ok((Transferred(operation), result)) = self.results.try_recv()
        {
            self.pending -= 1;
            finished.push((operation, result));
        }
    }
}

impl Drop for DiskWorkers {
    /// Workers are not joined, because one may hang in its disk. It owns what its operation needs.
    fn drop(&mut self) {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while self.pending > 0 && self.results.recv_deadline(deadline).is_ok() {
            self.pending -= 1;
        }
    }
}

impl Pool {
    /// Starts another worker, unless the pool is at its limit.
    fn grow(self: &Arc<Pool>) -> Result<()> {
        let one_more = |threads| (threads < self.threads_max).then_some(threads + 1);
        if self
            .threads
            .fetch_update(Relaxed, Relaxed, one_more)
            .is_err()
        {
            return Ok(());
        }
        self.idle.fetch_add(1, Relaxed);
        let pool = self.clone();
        let builder = std::thread::Builder::new().name("disk-io".into());
        let started = builder.stack_size(STACK_BYTES).spawn(move || pool.work());
        started.map(drop).inspect_err(|_| {
            self.idle.fetch_sub(1, Relaxed);
            self.threads.fetch_sub(1, Relaxed);
        })
    }

    fn work(self: Arc<Pool>) {
        restrict_to(&self.cpus);
        while let Some(mut operation) = self.next() {
            if self.idle.fetch_sub(1, Relaxed) == 1
                && let Err(error) = self.grow()
            {
                // The limit of threads is reached. The existing ones do the work.
                tracing::debug!("failed to start a disk thread: {error}");
            }
            let result = perform(&mut operation.0);
            self.idle.fetch_add(1, Relaxed);
            if self.results.send((operation, result)).is_ok() {
                self.waker.wake();
            }
        }
        self.threads.fetch_sub(1, Relaxed);
    }

    /// `None` if this worker is to end.
    fn next(&self) -> Option<Transferred> {
        let leave = |idle| (idle > 1).then(|| idle - 1);
        loop {
            match self.queue.recv_timeout(IDLE_TIMEOUT) {
                Ok(operation) => return Some(operation),
                Err(RecvTimeoutError::Timeout)
                    if self.idle.fetch_update(Relaxed, Relaxed, leave).is_err() => {}
                Err(_) => return None,
            }
        }
    }
}

/// Blocks in the operation's system call.
fn perform(operation: &mut InFlight) -> Result<usize> {
    match operation {
        InFlight::Append {
            file,
            position,
            vectors,
            ..
        } => {
            let (count, position) = (vectors.len() as i32, *position as i64);
            // SAFETY: the vectors point into the operation's pieces, which pwritev only reads.
            retry(|| unsafe { libc::pwritev(file.number(), vectors.as_ptr(), count, position) })
        }
        // A filter of system calls that refuses io_uring may refuse pwritev2 too.
        InFlight::DurableWrite { write, already, .. } => {
            let position = write.position + *already as u64;
            let count = Files.write_at(&write.file, position, &write.buffer[*already..])?;
            Files.sync(&write.file).map(|()| count)
        }
        InFlight::Read {
            file,
            position,
            length,
            buffer,
            already,
            ..
        } => {
            let into = &mut buffer.spare_capacity_mut()[..*length - *already];
            let position = (*position + *already as u64) as i64;
            // SAFETY: `into` is writable for its whole length.
            retry(|| unsafe {
                libc::pread(
                    file.number(),
                    into.as_mut_ptr().cast(),
                    into.len(),
                    position,
                )
            })
        }
        InFlight::Fill { range, pipe, .. } => {
            let (file, mut position) = (range.file.number(), range.position as i64);
            // SAFETY: the operation holds both descriptors open, and a pipe has no offset.
            retry(|| unsafe {
                libc::splice(
                    file,
                    &raw mut position,
                    pipe.write_end(),
                    null_mut(),
                    fill_bytes(range),
                    0,
                )
            })
        }
        InFlight::Accept { .. } | InFlight::Poll(_) => unreachable!("epoll watches sockets"),
    }
}
