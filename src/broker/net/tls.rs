//! The TLS layer of a link, between its socket and its frames and sender.
//!
//! Records are decrypted and encrypted on the shard, from and into pool pieces. Each step of the handshake runs as a
//! task, which takes the session with it.
//!
//! A send that the sender asks for is encrypted `GATHER_BYTES_MAX` at a time, and is reported to the sender when its
//! last record has left. The sender therefore never sees a short send, and never polls.

use super::disconnect::Disconnect;
use super::frames::Frames;
use super::pool::Pool;
use super::sender::Sender;
use crate::io::{HandshakeStep, Interest, Operation, Socket, Task};
use crate::limits::{GATHER_BYTES_MAX, PIECE_BYTES, PIECES_PER_RECEIVE};
use crate::metrics::Requests;
use bytes::{Buf, Bytes, BytesMut};
use millstream_auth::tls::{RECORD_BYTES_MAX, TlsError, TlsSession};
use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;

/// Room for a record's header, padding and tag under any cipher suite, and for a key update in front of it.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// A piece with less room takes no further record.
const RECORD_SPACE_BYTES_MIN: usize = 1024;

pub(super) struct Tls {
    /// Absent while a handshake step runs, and after a failure or the close.
    session: Option<TlsSession>,
    /// The part of the sender's send that is not yet encrypted.
    plaintext: VecDeque<Bytes>,
    /// The length of that send, or 0 if there is none.
    send_bytes: usize,
    /// Its MSG_MORE.
    more: bool,
    ciphertext: VecDeque<Bytes>,
    writing: Writing,
    /// Why encrypting failed. The poll that follows reports it.
    failure: Option<TlsError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    Idle,
    /// The socket was full: a poll comes next.
    Blocked,
    Polling,
    Sending,
}

impl Tls {
    pub(super) fn new(session: TlsSession) -> Tls {
        Tls {
            session: Some(session),
            plaintext: VecDeque::new(),
            send_bytes: 0,
            more: false,
            ciphertext: VecDeque::new(),
            writing: Writing::Idle,
            failure: None,
        }
    }

    pub(super) fn is_established(&self) -> bool {
        self.session
            .as_ref()
            .is_some_and(TlsSession::is_established)
    }

    /// Whether the peer sent `close_notify`.
    pub(super) fn is_closed_by_peer(&self) -> bool {
        self.session.as_ref().is_some_and(TlsSession::is_closed)
    }

    pub(super) fn in_flight(&self) -> bool {
        matches!(self.writing, Writing::Polling | Writing::Sending)
    }

    #[inline(never)]
    pub(super) fn has_output(&self) -> bool {
        !self.ciphertext.is_empty()
            || self
                .session
                .as_ref()
                .is_some_and(|session| session.output_bytes() > 0)
    }

    /// Moves received bytes into the session.
    pub(super) fn feed(&mut self, buffers: &mut [BytesMut]) {
        let Some(session) = &mut self.session else {
            return;
        };
        for buffer in buffers {
            if session.is_established() {
                session.feed_mut(buffer.split());
            } else {
                // A handshake in the task queue must not pin a piece.
                session.feed_mut(BytesMut::from(&buffer[..]));
            }
        }
    }

    /// Gives up the session for the next step of its handshake, unless that is complete.
    pub(super) fn begin_step(
        &mut self,
        client: Option<IpAddr>,
        now_us: u64,
    ) -> Option<Box<HandshakeStep>> {
        self.session
            .take_if(|session| !session.is_established())
            .map(|session| HandshakeStep::new(session, client, now_us))
    }

    /// Takes the session back. Of one that has failed, only the alert is kept.
    pub(super) fn end_step(&mut self, step: HandshakeStep) -> Result<(), TlsError> {
        let HandshakeStep {
            mut session,
            result,
            ..
        } = step;
        self.ciphertext.extend(take_output(&mut session));
        result?;
        self.session = Some(session);
        Ok(())
    }

    /// Decrypts all complete records into `frames`, and returns the number of plaintext bytes.
    pub(super) fn decrypt(
        &mut self,
        frames: &mut Frames,
        pool: &mut Pool,
    ) -> Result<usize, TlsError> {
        let Some(mut session) = self.session.take_if(|session| session.is_established()) else {
            return Ok(0);
        };
        let mut total = 0;
        while session.has_input() {
            let mut pieces = pool.lend(1, 1);
            let result = session.read_into(&mut pieces[0]);
            let plaintext = pieces[0].split();
            pool.give_back(pieces);
            result?;
            if plaintext.is_empty() {
                break;
            }
            total += plaintext.len();
            frames.push(plaintext);
        }
        if session.output_bytes() > PIECE_BYTES {
            return Err(TlsError::Protocol(
                "the peer causes alerts without reading them".into(),
            ));
        }
        self.session = Some(session);
        Ok(total)
    }

    /// The next sending operation: of records, or a read that the sender needs first.
    #[inline(never)]
    pub(super) fn next_operation<T: Task>(
        &mut self,
        sender: &mut Sender,
        socket: &Socket,
        pool: &mut Pool,
    ) -> Option<Operation<T>> {
        match self.writing {
            Writing::Polling | Writing::Sending => return None,
            Writing::Blocked => {
                self.writing = Writing::Polling;
                return Some(Operation::Poll {
                    socket: socket.clone(),
                    interest: Interest::Writable,
                });
            }
            Writing::Idle => {}
        }
        if self.ciphertext.is_empty() {
            self.ciphertext
                .extend(self.session.as_mut().and_then(take_output));
        }
        if self.ciphertext.is_empty() && self.is_established() {
            match sender.next_operation(socket, pool) {
                Some(Operation::Send { parts, more, .. }) => {
                    self.send_bytes = parts.iter().map(Bytes::len).sum();
                    self.plaintext.extend(parts);
                    self.more = more;
                }
                Some(read @ Operation::Read { .. }) => return Some(read),
                Some(other) => panic!("{other:?} would bypass TLS"),
                None => {}
            }
            if let Err(error) = self.encrypt(pool) {
                (self.session, self.failure) = (None, Some(error));
                self.writing = Writing::Blocked;
                return self.next_operation(sender, socket, pool);
            }
        }
        self.send(socket)
    }

    fn send<T: Task>(&mut self, socket: &Socket) -> Option<Operation<T>> {
        if self.ciphertext.is_empty() {
            return None;
        }
        self.writing = Writing::Sending;
        Some(Operation::Send {
            socket: socket.clone(),
            parts: self.ciphertext.iter().cloned().collect(),
            more: self.more || !self.plaintext.is_empty(),
        })
    }

    fn encrypt(&mut self, pool: &mut Pool) -> Result<(), TlsError> {
        let Some(session) = self.session.as_mut().filter(|_| !self.plaintext.is_empty()) else {
            return Ok(());
        };
        // The extra piece holds the overhead, so that a full read from a segment leaves in one send.
        let wanted = (self.send_bytes + self.send_bytes / 64 + RECORD_SPACE_BYTES_MIN)
            .min(GATHER_BYTES_MAX + PIECE_BYTES);
        let mut pieces = pool.lend(wanted, PIECES_PER_RECEIVE);
        let result = pieces
            .iter_mut()
            .try_for_each(|piece| encrypt_into(session, &mut self.plaintext, piece));
        let filled = pieces.iter_mut().filter(|piece| !piece.is_empty());
        self.ciphertext
            .extend(filled.map(|piece| piece.split().freeze()));
        pool.give_back(pieces);
        result
    }

    /// Completes a poll for room: this layer's, or the sender's for a connection to be made.
    pub(super) fn writable(&mut self, sender: &mut Sender) -> Result<(), TlsError> {
        match self.writing {
            Writing::Polling => self.writing = Writing::Idle,
            _ => sender.writable(),
        }
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Completes a send of records.
    #[inline(never)]
    pub(super) fn sent(
        &mut self,
        result: io::Result<usize>,
        sender: &mut Sender,
        metrics: &mut Requests,
        now_us: u64,
    ) -> Result<usize, Disconnect> {
        self.writing = Writing::Idle;
        let count = match result {
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                metrics.counters.sends_blocked += 1;
                0
            }
            Err(error) => return Err(Disconnect::Broken(error)),
        };
        consume(&mut self.ciphertext, count, |_| {});
        if !self.ciphertext.is_empty() {
            self.writing = Writing::Blocked;
        } else if self.plaintext.is_empty() && self.send_bytes > 0 {
            self.more = false;
            sender.sent(Ok(std::mem::take(&mut self.send_bytes)), metrics, now_us)?;
        }
        Ok(count)
    }

    /// Drops what is unsent. Between two sends, it makes one attempt to send `close_notify`.
    pub(super) fn close<T: Task>(
        &mut self,
        sender: &mut Sender,
        socket: &Socket,
    ) -> Option<Operation<T>> {
        let is_between_sends = self.writing == Writing::Idle && self.ciphertext.is_empty();
        if std::mem::take(&mut self.send_bytes) > 0 {
            sender.abandon_send();
        }
        self.plaintext.clear();
        self.ciphertext.clear();
        let mut session = self
            .session
            .take()
            .filter(|session| is_between_sends && session.is_established())?;
        session.close();
        self.ciphertext.extend(take_output(&mut session));
        self.send(socket)
    }
}

fn take_output(session: &mut TlsSession) -> Option<Bytes> {
    (session.output_bytes() > 0).then(|| session.take_output())
}

/// Fills the piece with records that are as large as possible. Only a record that spans parts is copied first.
fn encrypt_into(
    session: &mut TlsSession,
    parts: &mut VecDeque<Bytes>,
    piece: &mut BytesMut,
) -> Result<(), TlsError> {
    let mut joined = Vec::new();
    while let Some(front) = parts.front()
        && piece.capacity() - piece.len() >= RECORD_SPACE_BYTES_MIN
    {
        let length = (piece.capacity() - piece.len() - RECORD_OVERHEAD_BYTES).min(RECORD_BYTES_MAX);
        if front.len() >= length || parts.len() == 1 {
            session.write_to(&front[..length.min(front.len())], piece)?;
            consume(parts, length, |_| {});
        } else {
            joined.clear();
            joined.reserve(length);
            consume(parts, length, |bytes| joined.extend_from_slice(bytes));
            session.write_to(&joined, piece)?;
        }
    }
    Ok(())
}

/// Removes up to `count` bytes from the front and shows them to `visit`.
fn consume(parts: &mut VecDeque<Bytes>, mut count: usize, mut visit: impl FnMut(&[u8])) {
    while count > 0
        && let Some(front) = parts.front_mut()
    {
        let taken = count.min(front.len());
        visit(&front[..taken]);
        front.advance(taken);
        count -= taken;
        if front.is_empty() {
            parts.pop_front();
        }
    }
}
