//! What a connection that answers and one that asks have in common: a socket, the frames cut from what it
//! brings, and the bytes that are to go to it. It knows neither requests nor answers, and every byte of both
//! directions passes through it.
//!
//! Invariant: at most one receiving operation (a poll for something to read or a handshake step counts) and one
//! sending operation are in flight. `frames` and `sender` hold plaintext; only the link makes operations of them.

use super::disconnect::Disconnect;
use super::frames::Frames;
use super::pool::Pool;
use super::sender::{ColdMode, Sender};
use super::tls::Tls;
use crate::io::{Interest, Operation, Socket, Task};
use crate::limits::{PIECES_PER_RECEIVE, RECEIVES_PER_TURN};
use crate::metrics::Requests;
use bytes::BytesMut;
use millstream_auth::tls::{TlsError, TlsSession};
use std::io;
use std::net::IpAddr;

/// A socket and the bytes that pass through it.
pub(super) struct Link {
    socket: Socket,
    /// What has come and is not yet handed out.
    pub(super) frames: Frames,
    /// What is to go.
    pub(super) sender: Sender,
    tls: Option<Box<Tls>>,
    reading: Reading,
    /// The last receive filled its buffers, so another one will find something.
    more_to_receive: bool,
    receives_in_a_row: u32,
    /// Bytes of the last frame with its length: the next one is likely to be as long.
    pub(super) usual_bytes: usize,
    /// Bytes that have come in all.
    pub(super) bytes_received: u64,
    /// The peer sends no more.
    pub(super) end_of_stream: bool,
    shutting_down: bool,
}

/// The receiving operation in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reading {
    Idle,
    Polling,
    Receiving {
        space: usize,
    },
    /// A task runs a step of the TLS handshake.
    Handshaking,
}

impl Link {
    /// Nothing has come, and nothing is to go.
    pub(super) fn new(socket: Socket, cold_mode: ColdMode) -> Link {
        Link {
            socket,
            frames: Frames::default(),
            sender: Sender::new(cold_mode),
            tls: None,
            reading: Reading::Idle,
            more_to_receive: false,
            receives_in_a_row: 0,
            usual_bytes: 1,
            bytes_received: 0,
            end_of_stream: false,
            shutting_down: false,
        }
    }

    /// Whether a receiving operation is in flight.
    #[inline]
    pub(super) fn is_reading(&self) -> bool {
        self.reading != Reading::Idle
    }

    /// Whether any operation is in flight.
    pub(super) fn in_flight(&self) -> bool {
        self.is_reading()
            || self.sender.in_flight()
            || self.shutting_down
            || self.tls.as_deref().is_some_and(Tls::in_flight)
    }

    /// Receives if something is there, and waits for the socket if not, or if it is the turn of others.
    #[inline(always)]
    pub(super) fn next_receive<T: Task>(&mut self, pool: &mut Pool) -> Operation<T> {
        debug_assert!(!self.is_reading(), "one receiving operation at a time");
        let socket = self.socket.clone();
        if !self.more_to_receive || self.receives_in_a_row >= RECEIVES_PER_TURN {
            self.reading = Reading::Polling;
            let interest = Interest::Readable;
            return Operation::Poll { socket, interest };
        }
        self.receives_in_a_row += 1;
        let wanted = match self.frames.missing() {
            0 => self.usual_bytes,
            missing => missing,
        };
        let buffers = pool.lend(wanted, PIECES_PER_RECEIVE);
        let space = buffers.iter().map(BytesMut::capacity).sum();
        self.reading = Reading::Receiving { space };
        Operation::Receive { socket, buffers }
    }

    /// The socket has something to read.
    #[inline]
    pub(super) fn readable(&mut self) {
        assert_eq!(self.reading, Reading::Polling);
        self.reading = Reading::Idle;
        self.expect_bytes();
    }

    /// Something may be there: the next operation receives without waiting.
    #[inline]
    pub(super) fn expect_bytes(&mut self) {
        self.more_to_receive = true;
        self.receives_in_a_row = 0;
    }

    /// A receive has ended: how many bytes came. Without any, `end_of_stream` says whether more may come.
    #[inline(always)]
    pub(super) fn received(&mut self, result: io::Result<usize>) -> io::Result<usize> {
        let Reading::Receiving { space } = self.reading else {
            panic!("a receive ended that was not begun");
        };
        self.reading = Reading::Idle;
        match result {
            Ok(count) => {
                self.end_of_stream = count == 0;
                self.more_to_receive = count == space;
                self.bytes_received += count as u64;
                Ok(count)
            }
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock => {
                    self.more_to_receive = false;
                    Ok(0)
                }
                io::ErrorKind::Interrupted => Ok(0),
                _ => Err(error),
            },
        }
    }

    /// See [`Socket::take_arrival_us`].
    #[inline]
    pub(super) fn take_arrival_us(&self) -> Option<u64> {
        self.socket.take_arrival_us()
    }

    /// Keeps what a receive has brought, to be cut into frames.
    pub(super) fn keep(&mut self, buffers: &mut [BytesMut]) {
        for buffer in buffers.iter_mut().filter(|buffer| !buffer.is_empty()) {
            self.frames.push(buffer.split());
        }
    }

    /// What to do next so that what is to go goes.
    #[inline]
    pub(super) fn next_send<T: Task>(&mut self, pool: &mut Pool) -> Option<Operation<T>> {
        match &mut self.tls {
            None => self.sender.next_operation(&self.socket, pool),
            Some(tls) => tls.next_operation(&mut self.sender, &self.socket, pool),
        }
    }

    /// Completes a poll for room.
    pub(super) fn writable(&mut self) -> Result<(), TlsError> {
        match &mut self.tls {
            None => self.sender.writable(),
            Some(tls) => tls.writable(&mut self.sender)?,
        }
        Ok(())
    }

    /// Completes a send and returns how many bytes left.
    #[inline(always)]
    pub(super) fn sent(
        &mut self,
        result: io::Result<usize>,
        metrics: &mut Requests,
        now_us: u64,
    ) -> Result<usize, Disconnect> {
        match &mut self.tls {
            None => self.sender.sent(result, metrics, now_us),
            Some(tls) => tls.sent(result, &mut self.sender, metrics, now_us),
        }
    }

    /// Encrypts everything from the first byte on.
    pub(super) fn enable_tls(&mut self, session: TlsSession) {
        self.sender.disable_sendfile();
        self.tls = Some(Box::new(Tls::new(session)));
    }

    #[inline]
    pub(super) fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether it uses TLS and has no established session.
    pub(super) fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.is_established())
    }

    /// Whether TLS records have yet to leave. Those of the handshake are unknown to the sender.
    #[inline]
    pub(super) fn has_tls_output(&self) -> bool {
        self.tls.as_deref().is_some_and(Tls::has_output)
    }

    /// Passes what a receive has brought to the TLS session.
    pub(super) fn feed_tls(&mut self, mut buffers: Vec<BytesMut>, pool: &mut Pool) {
        self.tls
            .as_mut()
            .expect("the link uses TLS")
            .feed(&mut buffers);
        pool.give_back(buffers);
    }

    /// The task for the next step of an incomplete handshake. Nothing is received while it runs.
    pub(super) fn begin_handshake_step<T: Task>(
        &mut self,
        client: Option<IpAddr>,
        now_us: u64,
    ) -> Option<Operation<T>> {
        let task = T::tls_handshake(self.tls.as_mut()?.begin_step(client, now_us)?);
        self.reading = Reading::Handshaking;
        Some(Operation::Task(
            task.expect("the owner of a TLS link runs handshakes"),
        ))
    }

    /// Completes that task.
    pub(super) fn end_handshake_step<T: Task>(
        &mut self,
        outcome: T::Outcome,
    ) -> Result<(), TlsError> {
        assert_eq!(self.reading, Reading::Handshaking);
        self.reading = Reading::Idle;
        let step = T::completed_tls_handshake(outcome).expect("a link starts no other task");
        self.tls
            .as_mut()
            .expect("the link uses TLS")
            .end_step(*step)
    }

    /// Adds the plaintext of all complete records to the frames, and returns its length.
    pub(super) fn decrypt(&mut self, pool: &mut Pool) -> Result<usize, TlsError> {
        let tls = self.tls.as_mut().expect("the link uses TLS");
        let count = tls.decrypt(&mut self.frames, pool)?;
        self.end_of_stream |= tls.is_closed_by_peer();
        Ok(count)
    }

    /// Drops what is unsent, before the shutdown. Returns the send of TLS's `close_notify`, if one can leave.
    pub(super) fn stop_sending<T: Task>(&mut self) -> Option<Operation<T>> {
        self.sender.clear();
        self.tls.as_mut()?.close(&mut self.sender, &self.socket)
    }

    /// Sends nothing until the connection stands or has failed.
    pub(super) fn await_connection<T: Task>(&mut self) -> Operation<T> {
        self.sender.await_room(&self.socket)
    }

    /// Ends the connection in both directions.
    pub(super) fn shut_down<T: Task>(&mut self) -> Operation<T> {
        self.shutting_down = true;
        let socket = self.socket.clone();
        Operation::Shutdown { socket }
    }

    /// It is ended.
    pub(super) fn was_shut_down(&mut self) {
        assert!(self.shutting_down);
        self.shutting_down = false;
    }
}
