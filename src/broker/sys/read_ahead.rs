//! Waits for a socket with a receive on the ring, so that the wake-up brings the bytes without another system call.
//!
//! The kernel picks one of the shard's few buffers when bytes arrive, so an idle connection holds none. The filled buffer
//! stays with the socket, also across shards, until its receives have copied it. While no buffer is free, the wait ends as
//! a poll does. A connection has one wait or receive in flight at a time, which keeps its bytes in order.
//!
//! The receives are single-shot: a multishot one would keep reading from a connection that is muted. Buffers are
//! provided by entries, because some distribution kernels confuse receives that share a mapped ring (liburing issue 1538).

use super::arrivals::{Arrivals, Control};
use super::released_buffers::ReleasedBuffers;
use super::socket;
use crate::io::Socket;
use bytes::BytesMut;
use io_uring::types::Fd;
use io_uring::{cqueue, opcode, squeue};
use millstream_auth::internal::lock;
use std::cell::UnsafeCell;
use std::io::{Error, Result};
use std::ops::Range;
use std::ptr::null_mut;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::sync::{Arc, Mutex, MutexGuard};

/// One for each bit of [`Memory::released`].
pub(super) const BUFFERS: u16 = 32;
/// Copying more than this costs more than the system call.
pub(super) const BUFFER_BYTES: usize = 8 * 1024;
/// After a larger receive, so many waits of that socket are polls.
const POLLS_AFTER_BULK: u8 = 8;
/// Buffers go back to the kernel once so many are free, so that neighbours share an entry.
const PROVIDED_AT_ONCE: u32 = 8;
const MEMORY_BYTES: usize = BUFFERS as usize * BUFFER_BYTES;
const GROUP: u16 = 0;
/// IORING_RECVSEND_POLL_FIRST: the socket has just been drained.
const POLL_FIRST: u16 = 1;

/// The provided buffers of one ring. They have to outlive its receives.
pub(super) struct ProvidedBuffers {
    memory: Arc<Memory>,
    /// Whether receives tell when their bytes arrived.
    has_timestamps: bool,
}

struct Memory {
    bytes: *mut [u8],
    /// The buffers that neither the kernel nor a [`Lease`] has.
    released: ReleasedBuffers,
}

// SAFETY: each buffer has one user at a time: the kernel or a `Lease`.
unsafe impl Send for Memory {}
// SAFETY: the same.
unsafe impl Sync for Memory {}

/// A buffer that the kernel has filled.
struct Lease {
    memory: Arc<Memory>,
    buffer: u16,
    unread: Range<usize>,
    /// When they arrived, in microseconds since the epoch.
    wall_us: Option<i64>,
}

/// What a receive with a timestamp names besides its buffer.
struct Message(UnsafeCell<(libc::msghdr, Control)>);

// SAFETY: only the one wait of its socket uses it, from its entry to its completion.
unsafe impl Send for Message {}
// SAFETY: the same.
unsafe impl Sync for Message {}

impl Default for Message {
    fn default() -> Message {
        Message(UnsafeCell::new((socket::message(&mut []), Control::new())))
    }
}

/// A socket's attachment.
#[derive(Default)]
struct Inbox {
    /// An error is kept too, because a socket reports it only once.
    received: Mutex<Option<Result<Lease>>>,
    /// Mirrors `received`, so that an empty inbox costs no lock.
    is_filled: AtomicBool,
    polls_left: AtomicU8,
    message: Message,
}

impl ProvidedBuffers {
    pub(super) fn new(has_timestamps: bool) -> ProvidedBuffers {
        let memory = Arc::new(Memory {
            bytes: Box::into_raw(vec![0; MEMORY_BYTES].into_boxed_slice()),
            released: ReleasedBuffers::all(),
        });
        ProvidedBuffers {
            memory,
            has_timestamps,
        }
    }

    /// The entry that waits for a socket's next bytes, unless a poll suits it better.
    pub(super) fn entry(&self, socket: &Socket) -> Option<squeue::Entry> {
        let inbox = Inbox::of(socket);
        if let left @ 1.. = inbox.polls_left.load(Relaxed) {
            inbox.polls_left.store(left - 1, Relaxed);
            return None;
        }
        let fd = Fd(socket.number());
        let entry = if self.has_timestamps {
            // SAFETY: no other wait of this socket is in flight.
            let (message, control) = unsafe { &mut *inbox.message.0.get() };
            control.attach(message);
            // Without a vector it fills the whole buffer.
            let receive = opcode::RecvMsg::new(fd, message);
            receive.buf_group(GROUP).ioprio(POLL_FIRST).build()
        } else {
            let receive = opcode::Recv::new(fd, null_mut(), BUFFER_BYTES as u32);
            receive.buf_group(GROUP).ioprio(POLL_FIRST).build()
        };
        Some(entry.flags(squeue::Flags::BUFFER_SELECT))
    }

    /// Keeps what such an entry has received for [`take`].
    pub(super) fn complete(&self, socket: &Socket, completion: &cqueue::Entry) {
        let (inbox, result) = (Inbox::of(socket), completion.result());
        // SAFETY: the kernel writes it only during the wait, which has ended.
        let (_, control) = unsafe { &*inbox.message.0.get() };
        let lease = cqueue::buffer_select(completion.flags()).map(|buffer| Lease {
            memory: self.memory.clone(),
            buffer,
            unread: 0..result.max(0) as usize,
            wall_us: control.wall_us(),
        });
        let received = match -result {
            ..0 => Ok(lease.expect("received bytes have a buffer")),
            // The socket is unchanged, so a direct receive finds its bytes or its end.
            0 | libc::ENOBUFS | libc::ENOMEM | libc::EAGAIN | libc::EINTR | libc::ECANCELED => {
                return;
            }
            errno => Err(Error::from_raw_os_error(errno)),
        };
        let earlier = inbox.lock().replace(received);
        assert!(
            earlier.is_none(),
            "a socket with unread bytes does not wait"
        );
        inbox.is_filled.store(true, Relaxed);
        note_received(socket, result.max(0) as usize);
    }

    /// The entries that give the free buffers to the kernel. Only a failed one completes.
    pub(super) fn provide(&self) -> impl Iterator<Item = squeue::Entry> + use<> {
        let start = self.memory.buffer(0);
        let mut free = u64::from(self.memory.released.take(PROVIDED_AT_ONCE));
        std::iter::from_fn(move || {
            let first = (free != 0).then_some(free.trailing_zeros() as u16)?;
            let count = (free >> first).trailing_ones() as u16;
            free &= u64::MAX << (first + count);
            let address = start.wrapping_add(usize::from(first) * BUFFER_BYTES);
            let entry =
                opcode::ProvideBuffers::new(address, BUFFER_BYTES as i32, count, GROUP, first);
            Some(entry.build().flags(squeue::Flags::SKIP_SUCCESS))
        })
    }
}

/// Whether [`take`] has a result.
#[inline]
pub(super) fn is_pending(socket: &Socket) -> bool {
    Inbox::if_filled(socket).is_some()
}

/// Performs a receive into the spare capacity of `buffers` from what was read ahead, if anything was.
pub(super) fn take(
    socket: &Socket,
    buffers: &mut [BytesMut],
    arrivals: &mut Arrivals,
) -> Option<Result<usize>> {
    let inbox = Inbox::if_filled(socket)?;
    let mut received = inbox.lock();
    let result = received.take()?.map(|mut lease| {
        if arrivals.wants(socket) {
            arrivals.note(socket, lease.wall_us);
        }
        let count = buffers.iter_mut().map(|it| lease.read(it)).sum();
        *received = (!lease.unread.is_empty()).then_some(Ok(lease));
        count
    });
    inbox.is_filled.store(received.is_some(), Relaxed);
    Some(result)
}

/// Notes the size of a receive from the socket itself.
#[inline]
pub(super) fn note_received(socket: &Socket, bytes: usize) {
    if bytes >= BUFFER_BYTES {
        Inbox::of(socket)
            .polls_left
            .store(POLLS_AFTER_BULK, Relaxed);
    }
}

impl Inbox {
    fn of(socket: &Socket) -> &Inbox {
        socket.attachment().unwrap_or_else(|| {
            socket.attach(Inbox::default());
            socket
                .attachment()
                .expect("a socket has no other attachment")
        })
    }

    fn if_filled(socket: &Socket) -> Option<&Inbox> {
        socket
            .attachment::<Inbox>()
            .filter(|it| it.is_filled.load(Relaxed))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Result<Lease>>> {
        lock(&self.received)
    }
}

impl Lease {
    fn read(&mut self, into: &mut BytesMut) -> usize {
        let count = self.unread.len().min(into.capacity() - into.len());
        let start = self
            .memory
            .buffer(self.buffer)
            .wrapping_add(self.unread.start);
        // SAFETY: the kernel has written these bytes, and gets the buffer back only when the lease ends.
        into.extend_from_slice(unsafe { std::slice::from_raw_parts(start, count) });
        self.unread.start += count;
        count
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.memory.released.release(self.buffer);
    }
}

impl Memory {
    fn buffer(&self, index: u16) -> *mut u8 {
        self.bytes
            .cast::<u8>()
            .wrapping_add(usize::from(index) * BUFFER_BYTES)
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: this is the box of `ProvidedBuffers::new`, and the ring and all leases are gone.
        drop(unsafe { Box::from_raw(self.bytes) });
    }
}
