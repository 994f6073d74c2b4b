//! The io_uring back end.
//!
//! The ring is entered to submit what has gathered, to run the completions that the kernel has deferred, and to sleep.
//! DEFER_TASKRUN completes nothing unless the ring is entered with GETEVENTS. TASKRUN_FLAG says when that is worth it, so
//! a look without news costs no system call.
//!
//! Each wait of a connection is one poll or one receive (`read_ahead`). A multishot poll would save little, and would
//! have to be ended before its socket closes.

use super::clock::monotonic_us;
use super::error::KernelError;
use super::inflight::{Finished, InFlight, fill_bytes};
use super::kernel::KernelConfig;
use super::read_ahead::ProvidedBuffers;
use super::socket_poll::Watched;
use super::uring_fixes::Fixes;
use super::waker::Waker;
use crate::io::{Interest, Socket};
use crate::types::Places;
use io_uring::types::{CancelBuilder, Fd, SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use rustix::event::PollFlags;
use std::io::{Error, Result};
use std::os::fd::AsRawFd;
use std::time::Duration;

/// The number of completions that nothing waits for, such as messages from other rings: the slab never gives it.
const MESSAGE: u64 = u64::MAX;
/// How long a kernel at its end waits for what is on the ring.
const FAREWELL: Timespec = Timespec::new().sec(1);
/// Linux releases the locked memory of a ring some time after it was closed, whether by a probe or by a process that
/// has ended. A new ring waits so long for that memory, in microseconds.
const RELEASE_US: u64 = 1_000_000;
const RELEASE_POLL: Duration = Duration::from_millis(20);

/// The bytes that each entry has moved, or its error.
type Results<'a> = std::iter::Map<std::slice::Iter<'a, i32>, fn(&i32) -> Result<usize>>;

/// One shard's ring.
pub(super) struct Uring {
    ring: IoUring,
    buffers: Option<ProvidedBuffers>,
    /// A completion that comes twice, or for another operation, is caught by its number.
    in_flight: Places<OnRing>,
    /// Reaped, and not collected yet.
    finished: Vec<Finished>,
    /// The results of [`Uring::run_all`] in the order of its entries, and how many are missing.
    results: Vec<i32>,
    results_missing: usize,
    waker: Waker,
    fixes: Fixes,
}

/// What an entry of the ring stands for.
enum OnRing {
    Operation(InFlight),
    /// A wait for a socket that also receives.
    ReadAhead(Watched),
    /// The entry of [`Uring::run_all`] with that index.
    Immediate(usize),
    /// Waits for the waker's eventfd.
    Bell,
    /// A message to another kernel's ring.
    Message {
        to: Waker,
    },
    /// The cancellation of all others.
    Cancel,
}

impl Uring {
    /// Makes the ring, which only the calling thread may use.
    pub(super) fn new(config: &KernelConfig) -> std::result::Result<Uring, KernelError> {
        let ring = make_ring(config, monotonic_us() + RELEASE_US)
            .map_err(|error| KernelError::new("make an io_uring", error))?;
        ring.submitter()
            .register_iowq_max_workers(&mut [config.workers, config.workers])
            .map_err(|error| KernelError::new("bound the workers of an io_uring", error))?;
        if !config.worker_cores.is_empty() {
            // SAFETY: all-zero bytes are the empty set.
            let mut cores: libc::cpu_set_t = unsafe { std::mem::zeroed() };
            for &core in &config.worker_cores {
                // SAFETY: `cores` is valid, and CPU_SET ignores what lies beyond it.
                unsafe { libc::CPU_SET(core, &mut cores) };
            }
            ring.submitter()
                .register_iowq_aff(&cores)
                .map_err(|error| KernelError::new("place the workers of an io_uring", error))?;
        }
        // A seccomp filter may allow the other two calls and refuse this one.
        ring.submit()
            .map_err(|error| KernelError::new("enter an io_uring", error))?;
        let waker = Waker::new(ring.as_raw_fd())
            .map_err(|error| KernelError::new("make an eventfd", error))?;
        let fixes = Fixes::probe(&ring);
        let mut uring = Uring {
            ring,
            buffers: None,
            in_flight: Places::default(),
            finished: Vec::new(),
            results: Vec::new(),
            results_missing: 0,
            waker,
            fixes,
        };
        uring.watch_bell();
        Ok(uring)
    }

    pub(super) fn waker(&self) -> &Waker {
        &self.waker
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight.len() + self.finished.len()
    }

    /// Lets waits for sockets receive.
    pub(super) fn enable_read_ahead(&mut self, wants_timestamps: bool) {
        let has_timestamps = wants_timestamps && self.fixes.recvmsg;
        self.buffers
            .get_or_insert_with(|| ProvidedBuffers::new(has_timestamps));
    }

    pub(super) fn start(&mut self, operation: InFlight) {
        let receive = match (&operation, &self.buffers) {
            (InFlight::Poll(it), Some(buffers)) if it.interest == Interest::Readable => {
                buffers.entry(&it.socket)
            }
            _ => None,
        };
        let (entry, on_ring) = match (receive, operation) {
            (Some(entry), InFlight::Poll(watched)) => (entry, OnRing::ReadAhead(watched)),
            (_, mut operation) => (entry_of(&mut operation), OnRing::Operation(operation)),
        };
        if let Some(buffers) = &self.buffers {
            buffers
                .provide()
                .for_each(|entry| self.push(entry, MESSAGE));
        }
        let number = self.in_flight.insert(on_ring);
        self.push(entry, number);
    }

    /// Submits entries that do not wait, with whatever has gathered, and returns their results in order.
    ///
    /// # Safety
    /// The descriptors and the memory that the entries name stay valid during the call.
    pub(super) unsafe fn run_all(
        &mut self,
        entries: impl Iterator<Item = squeue::Entry>,
    ) -> Results<'_> {
        self.results.clear();
        for entry in entries {
            let number = self.in_flight.insert(OnRing::Immediate(self.results.len()));
            self.results.push(0);
            self.results_missing += 1;
            self.push(entry, number);
        }
        while self.results_missing > 0 {
            self.enter(1, None);
            self.reap();
        }
        self.results.iter().map(|result| count_or_error(*result))
    }

    /// Whether [`Uring::collect`] would only submit.
    pub(super) fn is_quiet(&mut self) -> bool {
        self.finished.is_empty() && !self.holds_back() && self.ring.completion().is_empty()
    }

    pub(super) fn wake(&mut self, other: &Waker) {
        let ring = other.ring_fd();
        if !self.fixes.msg_ring || ring < 0 {
            other.ring_bell();
            return;
        }
        let number = self.in_flight.insert(OnRing::Message { to: other.clone() });
        self.push(
            opcode::MsgRingData::new(Fd(ring), 0, MESSAGE, None).build(),
            number,
        );
    }

    pub(super) fn flush(&mut self) {
        if !self.ring.submission().is_empty() {
            self.enter(0, None);
        }
    }

    pub(super) fn collect(&mut self, finished: &mut Vec<Finished>) {
        let is_submitting = !self.ring.submission().is_empty();
        if is_submitting || self.holds_back() {
            self.enter(0, None);
        }
        // An entry that does not wait runs about twenty of the completions that the kernel has deferred, but an
        // operation on what is ready completes as it is submitted: where hundreds of connections have something,
        // those would overtake the others for ever.
        while self.reap() > 0 && self.holds_back() {
            self.enter(0, None);
        }
        finished.append(&mut self.finished);
    }

    pub(super) fn sleep(&mut self, timeout_us: Option<u64>) {
        // A push into a full ring reaps.
        if self.finished.is_empty() {
            self.enter(1, timeout_us.map(timespec));
        }
    }

    fn watch_bell(&mut self) {
        let entry = opcode::PollAdd::new(Fd(self.waker.event_fd()), libc::POLLIN as u32).build();
        let number = self.in_flight.insert(OnRing::Bell);
        self.push(entry, number);
    }

    /// Whether the kernel has completions that only an entry brings to the ring.
    fn holds_back(&mut self) -> bool {
        let queue = self.ring.submission();
        queue.taskrun() || queue.cq_overflow()
    }

    /// Takes what is on the ring; how many completions that were.
    fn reap(&mut self) -> usize {
        let mut count = 0;
        loop {
            let Some(entry) = self.ring.completion().next() else {
                return count;
            };
            count += 1;
            if entry.user_data() != MESSAGE {
                self.complete(&entry);
            }
        }
    }

    /// An entry left the ring with its result: a count, or an errno below zero.
    fn complete(&mut self, completion: &cqueue::Entry) {
        let (number, result) = (completion.user_data(), completion.result());
        match self.in_flight.remove(number).expect("it completes once") {
            // Whatever keeps it from writing at once, a disk worker repeats it and learns the real error.
            OnRing::Operation(operation) if result < 0 && operation.log_dir().is_some() => {
                self.finished
                    .push((operation, count_or_error(-libc::EAGAIN)));
            }
            OnRing::Operation(operation) => self.finished.push((operation, count_or_error(result))),
            OnRing::ReadAhead(watched) => {
                let buffers = self.buffers.as_ref().expect("they made the entry");
                buffers.complete(&watched.socket, completion);
                self.finished.push((InFlight::Poll(watched), Ok(0)));
            }
            OnRing::Immediate(index) => {
                self.results[index] = result;
                self.results_missing -= 1;
            }
            OnRing::Bell => {
                self.waker.hush();
                self.watch_bell();
            }
            OnRing::Message { to } => {
                if result < 0 {
                    // EBADFD: that ring is gone. EOVERFLOW, EAGAIN, ENOMEM: no room for a message.
                    // The eventfd wakes the other kernel if it is still there.
                    to.ring_bell();
                }
            }
            OnRing::Cancel => unreachable!("only a kernel at its end cancels"),
        }
    }

    /// Puts an entry onto the ring, entering it first if it is full.
    fn push(&mut self, entry: squeue::Entry, number: u64) {
        let entry = entry.user_data(number);
        loop {
            // SAFETY: descriptors and memory the entry names are owned by the slab, or by the caller of `run_all`,
            // until its completion was reaped.
            if unsafe { self.ring.submission().push(&entry) }.is_ok() {
                return;
            }
            self.enter(0, None);
            if self.ring.submission().is_full() {
                self.reap();
            }
        }
    }

    /// io_uring_enter(2): submits, runs deferred completions, and waits for `want` of them, at most
    /// for `timeout`. May return early: callers check, and call again.
    fn enter(&mut self, want: usize, timeout: Option<Timespec>) {
        let submitter = self.ring.submitter();
        let result = match &timeout {
            Some(timeout) => submitter.submit_with_args(want, &SubmitArgs::new().timespec(timeout)),
            None => submitter.submit_and_wait(want),
        };
        let Err(error) = result else { return };
        match error.raw_os_error() {
            // The timeout passed.
            Some(libc::ETIME) => {}
            // A signal came.
            Some(libc::EINTR) => {}
            // Too many completions wait to be reaped: reap first.
            Some(libc::EBUSY) => {}
            // No memory for a request at this moment.
            Some(libc::EAGAIN | libc::ENOMEM) => std::thread::yield_now(),
            // EBADR: a completion was lost for want of memory, and its submitter would wait for
            // ever. EEXIST: another thread uses this ring. EBADF, EFAULT, EINVAL, ENXIO, EOPNOTSUPP:
            // the ring is not what we made. None can be repaired.
            _ => panic!("io_uring_enter: {error}"),
        }
    }
}

impl Drop for Uring {
    /// Cancels what is on the ring and waits for it, so that nothing is freed that the system still
    /// writes to. What does not end within a second is leaked instead.
    fn drop(&mut self) {
        let cancel = opcode::AsyncCancel2::new(CancelBuilder::any()).build();
        let number = self.in_flight.insert(OnRing::Cancel);
        self.push(cancel, number);
        let until_us = monotonic_us() + 1_000_000;
        while !self.in_flight.is_empty() && monotonic_us() < until_us {
            self.enter(1, Some(FAREWELL));
            while let Some(entry) = self.ring.completion().next() {
                if entry.user_data() != MESSAGE {
                    drop(self.in_flight.remove(entry.user_data()));
                }
            }
        }
        if !self.in_flight.is_empty() {
            std::mem::forget((std::mem::take(&mut self.in_flight), self.buffers.take()));
        }
    }
}

/// Waits for memory until `deadline_us`.
fn make_ring(config: &KernelConfig, deadline_us: u64) -> Result<IoUring> {
    loop {
        let made = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .setup_submit_all()
            .setup_cqsize(config.ring_entries * 8)
            .build(config.ring_entries);
        match made {
            Err(error) if is_out_of_memory(&error) && monotonic_us() < deadline_us => {
                std::thread::sleep(RELEASE_POLL);
            }
            made => return made,
        }
    }
}

fn is_out_of_memory(error: &Error) -> bool {
    error.raw_os_error() == Some(libc::ENOMEM)
}

/// Fails if there is no memory for so many more rings. Some kernels count them against RLIMIT_MEMLOCK.
pub(super) fn probe_memory(
    config: &KernelConfig,
    count: usize,
) -> std::result::Result<(), KernelError> {
    let deadline_us = monotonic_us() + RELEASE_US;
    let rings: Result<Vec<IoUring>> = (0..count).map(|_| make_ring(config, deadline_us)).collect();
    match rings {
        Err(error) if is_out_of_memory(&error) => {
            Err(KernelError::new("make an io_uring for each shard", error))
        }
        // The limit of open files has not been raised yet.
        _ => Ok(()),
    }
}

/// The entry points into the heap memory of `operation`, which does not move with it.
fn entry_of(operation: &mut InFlight) -> squeue::Entry {
    match operation {
        InFlight::Accept { listener, .. } => poll_entry(listener, PollFlags::IN),
        InFlight::Poll(watched) => poll_entry(&watched.socket, watched.events()),
        InFlight::Append {
            file,
            position,
            vectors,
            ..
        } => opcode::Writev::new(Fd(file.number()), vectors.as_ptr(), vectors.len() as u32)
            .offset(*position)
            // In one of several log directories, it must not reach the ring's workers (`disk_workers`).
            .rw_flags(file.log_dir().map_or(0, |_| libc::RWF_NOWAIT))
            .build(),
        // A worker submits it: the submitter of a direct write sleeps while the device's queue is full or suspended.
        InFlight::DurableWrite { write, already, .. } => {
            let rest = &write.buffer[*already..];
            opcode::Write::new(Fd(write.file.number()), rest.as_ptr(), rest.len() as u32)
                .offset(write.position + *already as u64)
                .rw_flags(libc::RWF_DSYNC)
                .build()
                .flags(squeue::Flags::ASYNC)
        }
        InFlight::Read {
            file,
            position,
            length,
            buffer,
            already,
            ..
        } => {
            let into = buffer.spare_capacity_mut().as_mut_ptr().cast();
            opcode::Read::new(Fd(file.number()), into, (*length - *already) as u32)
                .offset(*position + *already as u64)
                .build()
                .flags(squeue::Flags::ASYNC)
        }
        // A worker performs it, whatever the flags: it may wait for the disk, and the pipe is empty.
        InFlight::Fill { range, pipe, .. } => {
            let (file, position) = (Fd(range.file.number()), range.position as i64);
            let length = fill_bytes(range) as u32;
            opcode::Splice::new(file, position, Fd(pipe.write_end()), -1, length).build()
        }
    }
}

fn poll_entry(socket: &Socket, events: PollFlags) -> squeue::Entry {
    opcode::PollAdd::new(Fd(socket.number()), u32::from(events.bits())).build()
}

fn count_or_error(result: i32) -> Result<usize> {
    usize::try_from(result).map_err(|_| Error::from_raw_os_error(-result))
}

fn timespec(duration_us: u64) -> Timespec {
    Timespec::new()
        .sec(duration_us / 1_000_000)
        .nsec((duration_us % 1_000_000 * 1_000) as u32)
}
