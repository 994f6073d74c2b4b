//! What a connection that answers and one that asks have in common: a socket, the frames cut from what it
//! brings, and the bytes that are to go to it. It knows neither requests nor answers, and every byte of both
//! directions passes through it.
//!
//! Invariant: at most one receiving operation (a poll for something to read counts) and one sending operation
//! are in flight.

use super::frames::Frames;
use super::pool::Pool;
use super::sender::{ColdMode, Sender};
use crate::io::{Interest, Operation, Socket, Task};
use crate::limits::{PIECES_PER_RECEIVE, RECEIVES_PER_TURN};
use bytes::BytesMut;
use std::io;

/// A socket and the bytes that pass through it.
pub(super) struct Link {
    socket: Socket,
    /// What has come and is not yet handed out.
    pub(super) frames: Frames,
    /// What is to go.
    pub(super) sender: Sender,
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
    Receiving { space: usize },
}

impl Link {
    /// Nothing has come, and nothing is to go.
    pub(super) fn new(socket: Socket, cold_mode: ColdMode) -> Link {
        Link {
            socket,
            frames: Frames::default(),
            sender: Sender::new(cold_mode),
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
        self.is_reading() || self.sender.in_flight() || self.shutting_down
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

    /// Keeps what a receive has brought, to be cut into frames.
    pub(super) fn keep(&mut self, buffers: &mut [BytesMut]) {
        for buffer in buffers.iter_mut().filter(|buffer| !buffer.is_empty()) {
            self.frames.push(buffer.split());
        }
    }

    /// What to do next so that what is to go goes.
    #[inline]
    pub(super) fn next_send<T: Task>(&mut self, pool: &mut Pool) -> Option<Operation<T>> {
        self.sender.next_operation(&self.socket, pool)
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
