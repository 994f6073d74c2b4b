//! The threads that perform one shard's cold reads and slow appends under epoll, as io_uring's workers do for a ring.
//!
//! They are apart from the task pools, where an append would wait behind syncs. The pool grows while all its threads are
//! busy, so operations on a disk that hangs do not hold up those on another. A shard that has never needed it has no
//! thread in it.

use super::files::Files;
use super::inflight::{Finished, InFlight, fill_bytes};
use super::kernel::KernelConfig;
use super::retry::retry;
use super::thread_pool::{ThreadPool, ThreadSpec};
use super::topology::process_cpus;
use super::waker::Waker;
use crate::io::Disk;
use crossbeam_channel::{Receiver, Sender, unbounded};
use std::io::Result;
use std::ptr::null_mut;
use std::time::{Duration, Instant};

/// How long a pool that is dropped waits for its operations.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const STACK_BYTES: usize = 256 << 10;

/// The shard's side of the pool.
pub(super) struct DiskWorkers {
    pool: Option<ThreadPool<Transferred>>,
    cpus: Vec<usize>,
    threads_max: usize,
    waker: Waker,
    finished: Sender<(Transferred, Result<usize>)>,
    results: Receiver<(Transferred, Result<usize>)>,
    /// Submitted and not collected.
    pending: usize,
}

/// An operation on its way between threads.
struct Transferred(InFlight);

// SAFETY: only the vectors of an append are not `Send`. They point into its pieces, which move with them.
unsafe impl Send for Transferred {}

impl DiskWorkers {
    /// `waker` is woken for each result.
    pub(super) fn new(config: &KernelConfig, waker: Waker) -> DiskWorkers {
        let (finished, results) = unbounded();
        DiskWorkers {
            pool: None,
            // A new thread inherits the CPU of the pinned shard.
            cpus: if config.worker_cores.is_empty() {
                process_cpus()
            } else {
                config.worker_cores.clone()
            },
            threads_max: config.workers as usize,
            waker,
            finished,
            results,
            pending: 0,
        }
    }

    #[cold]
    fn start_pool(&self) -> Result<ThreadPool<Transferred>> {
        let spec = ThreadSpec {
            name: Box::new(|_| "disk-io".into()),
            threads_max: self.threads_max,
            cpus: self.cpus.clone(),
            yields: false,
            stack_bytes: Some(STACK_BYTES),
        };
        let (finished, waker) = (self.finished.clone(), self.waker.clone());
        ThreadPool::start(spec, move |operation| finish(operation, &finished, &waker))
    }

    pub(super) fn len(&self) -> usize {
        self.pending
    }

    pub(super) fn submit(&mut self, operation: InFlight) {
        self.pending += 1;
        if self.pool.is_none() {
            self.pool = self.start_pool().ok();
        }
        match &self.pool {
            Some(pool) => pool.queue().send(Transferred(operation)),
            // The system's limit of threads is reached, and blocking the shard is better than failing the operation.
            None => finish(Transferred(operation), &self.finished, &self.waker),
        }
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

fn finish(
    mut operation: Transferred,
    finished: &Sender<(Transferred, Result<usize>)>,
    waker: &Waker,
) {
    let result = perform(&mut operation.0);
    if finished.send((operation, result)).is_ok() {
        waker.wake();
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
