//! The sends and receives of one step of a round, which share one submission of the ring.
//!
//! None of them waits: each ends as its system call with MSG_DONTWAIT would. So a connection holds no buffer while it is
//! idle, and sees the same outcomes under epoll. A lone transfer is a direct call, which costs less.

use super::arrivals::{Arrivals, Control};
use super::read_ahead;
use super::socket::{self, STACK_VECTORS};
use super::uring::Uring;
use crate::io::{Completion, Outcome, Socket, Token};
use bytes::{Bytes, BytesMut};
use io_uring::types::Fd;
use io_uring::{opcode, squeue};
use smallvec::SmallVec;
use std::io::Result;

pub(super) struct Transfer {
    pub(super) token: Token,
    pub(super) socket: Socket,
    pub(super) payload: Payload,
}

pub(super) enum Payload {
    Send {
        parts: SmallVec<[Bytes; 2]>,
        more: bool,
    },
    Receive {
        buffers: Vec<BytesMut>,
        /// Takes the time of arrival, if that is wanted.
        control: Option<Control>,
    },
}

/// The transfers that have not been performed, and the memory for their submission.
#[derive(Default)]
pub(super) struct Transfers {
    queued: Vec<Transfer>,
    vectors: Vec<libc::iovec>,
    messages: Vec<libc::msghdr>,
}

impl Transfers {
    #[inline]
    pub(super) fn push(&mut self, transfer: Transfer) {
        self.queued.push(transfer);
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    /// Performs all, and appends their completions in order.
    pub(super) fn perform<O>(
        &mut self,
        ring: Option<&mut Uring>,
        arrivals: &mut Arrivals,
        done: &mut Vec<Completion<O>>,
    ) {
        match ring {
            Some(ring) if self.queued.len() > 1 => self.submit(ring, arrivals, done),
            _ => done.extend(self.queued.drain(..).map(|it| it.call(arrivals))),
        }
    }

    fn submit<O>(
        &mut self,
        ring: &mut Uring,
        arrivals: &mut Arrivals,
        done: &mut Vec<Completion<O>>,
    ) {
        let Transfers {
            queued,
            vectors,
            messages,
        } = self;
        // Entries point into both lists, which therefore must not move as they fill.
        vectors.clear();
        vectors.reserve(queued.len() * STACK_VECTORS);
        messages.clear();
        messages.reserve(queued.len());
        let entries = queued.iter_mut().map(|it| it.entry(vectors, messages));
        // SAFETY: the transfers, their bytes and both lists stay as they are until the call returns.
        let results = unsafe { ring.run_all(entries) };
        for (mut transfer, result) in queued.drain(..).zip(results) {
            if let (Payload::Receive { buffers, .. }, Ok(count)) = (&mut transfer.payload, &result)
            {
                // SAFETY: the kernel has filled so many bytes of the spare capacities, in order.
                unsafe { socket::note_received(buffers, *count) };
            }
            done.push(transfer.complete(result, arrivals));
        }
    }
}

impl Transfer {
    fn call<O>(mut self, arrivals: &mut Arrivals) -> Completion<O> {
        let number = self.socket.number();
        let result = match &mut self.payload {
            Payload::Send { parts, more } => socket::send(number, parts, *more),
            Payload::Receive { buffers, control } => {
                socket::receive(number, buffers, control.as_mut())
            }
        };
        self.complete(result, arrivals)
    }

    /// Adds at most [`STACK_VECTORS`] vectors and one message.
    fn entry(
        &mut self,
        vectors: &mut Vec<libc::iovec>,
        messages: &mut Vec<libc::msghdr>,
    ) -> squeue::Entry {
        let (fd, first) = (Fd(self.socket.number()), vectors.len());
        let (is_send, flags, control) = match &mut self.payload {
            Payload::Send { parts, more } => {
                vectors.extend(socket::send_vectors(parts));
                (true, socket::send_flags(parts, *more), None)
            }
            Payload::Receive { buffers, control } => {
                vectors.extend(socket::receive_vectors(buffers));
                assert!(vectors.len() > first, "{}", socket::NO_ROOM);
                (false, libc::MSG_DONTWAIT, control.as_mut())
            }
        };
        if let ([only], None) = (&vectors[first..], &control) {
            let (start, length) = (
                only.iov_base.cast::<u8>(),
                only.iov_len.min(i32::MAX as usize) as u32,
            );
            return match is_send {
                true => opcode::Send::new(fd, start, length).flags(flags).build(),
                false => opcode::Recv::new(fd, start, length).flags(flags).build(),
            };
        }
        messages.push(socket::message(&mut vectors[first..]));
        let message = messages.last_mut().expect("just pushed");
        if let Some(control) = control {
            control.attach(message);
        }
        match is_send {
            true => opcode::SendMsg::new(fd, message)
                .flags(flags as u32)
                .build(),
            false => opcode::RecvMsg::new(fd, message)
                .flags(flags as u32)
                .build(),
        }
    }

    #[inline]
    fn complete<O>(self, result: Result<usize>, arrivals: &mut Arrivals) -> Completion<O> {
        let outcome = match self.payload {
            Payload::Send { more, .. } => {
                if !more {
                    socket::uncork(&self.socket);
                }
                Outcome::Sent(result)
            }
            Payload::Receive { buffers, control } => {
                if let Ok(count) = result {
                    arrivals.note(&self.socket, control.and_then(|it| it.wall_us()));
                    read_ahead::note_received(&self.socket, count);
                }
                Outcome::Received { buffers, result }
            }
        };
        Completion {
            token: self.token,
            outcome,
        }
    }
}
