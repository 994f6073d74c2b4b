//! The epoll driver: the connections of many clients on one thread.
//!
//! The caller numbers its clients and loops: poll each client with its [`Reactor::transport`], then
//! [`Reactor::flush`], [`Reactor::wait`] and [`Reactor::dispatch`]. Deadlines use a timerfd, because the timeout
//! of `epoll_wait` is in whole milliseconds.

use crate::blocking::resolve;
use crate::clock::{MILLISECOND_NS, nanoseconds, now_ns};
use crate::routing::RETRY_BACKOFF_NS;
use crate::{Config, Connection, Error, Metadata, NEVER, Peer, Response, Result, Transport};
use mio::net::TcpStream;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

pub use mio::Waker;

const TIMER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);
const EVENTS_MAX: usize = 1024;
/// How often timeouts and reconnection backoffs are checked.
const SWEEP_NS: u64 = 50 * MILLISECOND_NS;

/// What happened on a connection. Its client must be polled after each event.
pub enum Event<'a> {
    /// A response arrived.
    Response(Response<'a>),
    /// The connection failed; its requests in flight get no response.
    Disconnected(Error),
    /// The handshake or a backoff has ended, or the write queue has drained.
    Ready,
}

enum State {
    Closed,
    Backoff {
        until_ns: u64,
    },
    /// Reported by the next dispatch.
    Failed(Error),
    Open(TcpStream, Box<Connection>),
}

struct Slot {
    client: usize,
    peer: Peer,
    state: State,
    /// Rotates through the addresses of a host.
    attempts: usize,
    /// When bytes last arrived, or nothing was awaited.
    progress_ns: u64,
}

/// Sockets, their epoll instance and a timer.
pub struct Reactor {
    config: Config,
    brokers: BTreeMap<i32, String>,
    poll: Poll,
    events: Events,
    timer: TimerFd,
    timer_ns: u64,
    sweep_ns: u64,
    /// Indexed by token.
    slots: Vec<Slot>,
    tokens: BTreeMap<(usize, Peer), usize>,
    unflushed: Vec<usize>,
    asks_for_traces: bool,
}

impl Reactor {
    /// A reactor, and the handle with which other threads interrupt [`Reactor::wait`].
    pub fn new(config: Config) -> io::Result<(Reactor, Waker)> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), WAKER)?;
        let timer = TimerFd::new(
            ClockId::CLOCK_MONOTONIC,
            TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC,
        )?;
        poll.registry().register(
            &mut SourceFd(&timer.as_fd().as_raw_fd()),
            TIMER,
            Interest::READABLE,
        )?;
        let reactor = Reactor {
            config,
            brokers: BTreeMap::new(),
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            timer,
            timer_ns: NEVER,
            sweep_ns: 0,
            slots: Vec::new(),
            tokens: BTreeMap::new(),
            unflushed: Vec::new(),
            asks_for_traces: false,
        };
        Ok((reactor, waker))
    }

    /// Updates the addresses for new connections.
    pub fn handle_metadata(&mut self, metadata: &Metadata) {
        self.brokers.clone_from(&metadata.brokers);
    }

    /// The connections of one client.
    pub fn transport(&mut self, client: usize, now_ns: u64) -> impl Transport {
        ClientTransport {
            reactor: self,
            client,
            now_ns,
        }
    }

    /// Whether every request has been written to its socket.
    pub fn is_flushed(&self) -> bool {
        !self.slots.iter().any(
            |slot| matches!(&slot.state, State::Open(_, connection) if connection.wants_write()),
        )
    }

    /// Writes the requests that clients have queued.
    pub fn flush(&mut self) {
        for token in self.unflushed.drain(..) {
            let slot = &mut self.slots[token];
            let State::Open(stream, connection) = &mut slot.state else {
                continue;
            };
            if connection.wants_write() {
                connection.mark_sent(now_ns());
            }
            if let Err(error) = connection.write_to(stream) {
                slot.state = State::Failed(error);
                self.sweep_ns = 0;
            }
        }
    }

    /// Sleeps until a socket is ready or the deadline passes. It may return earlier.
    pub fn wait(&mut self, deadline_ns: u64) -> io::Result<()> {
        let deadline_ns = deadline_ns.min(self.sweep_ns);
        let timeout = (deadline_ns <= now_ns()).then_some(Duration::ZERO);
        if timeout.is_none() && deadline_ns != self.timer_ns {
            let expiration = Expiration::OneShot(Duration::from_nanos(deadline_ns).into());
            self.timer
                .set(expiration, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
            self.timer_ns = deadline_ns;
        }
        match self.poll.poll(&mut self.events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            result => result,
        }
    }

    /// Serves the sockets that [`Reactor::wait`] found ready, and passes each event to `handle` with its client.
    pub fn dispatch(&mut self, mut handle: impl FnMut(usize, Peer, Event<'_>)) {
        self.dispatch_timed(|client, peer, event, _| handle(client, peer, event));
    }

    /// Has new connections ask Millstream brokers for a trace in each Produce and Fetch response.
    #[doc(hidden)]
    pub fn ask_for_traces(&mut self) {
        self.asks_for_traces = true;
    }

    /// [`Reactor::dispatch`], and with a response also the time at which its request was sent.
    #[doc(hidden)]
    pub fn dispatch_timed(&mut self, mut handle: impl FnMut(usize, Peer, Event<'_>, Option<u64>)) {
        let now_ns = now_ns();
        for event in &self.events {
            if let Some(slot) = self.slots.get_mut(event.token().0)
                && let Err(error) = slot.serve(event, now_ns, &mut handle)
            {
                slot.state = State::Failed(error);
                self.sweep_ns = 0;
            }
        }
        self.events.clear();
        if now_ns >= self.sweep_ns {
            self.sweep_ns = now_ns + SWEEP_NS;
            for slot in &mut self.slots {
                if let Some(event) = slot.sweep(now_ns, nanoseconds(self.config.timeout)) {
                    handle(slot.client, slot.peer, event, None);
                }
            }
        }
    }

    fn connect(&self, token: usize) -> Result<State> {
        let slot = &self.slots[token];
        let (Peer::Leader(node) | Peer::Coordinator(node)) = slot.peer;
        let unavailable = || Error::Network(format!("broker {node} is not available"));
        let address = self.brokers.get(&node).ok_or_else(unavailable)?;
        let targets = resolve(address)?;
        let target = targets
            .get(slot.attempts % targets.len().max(1))
            .ok_or_else(unavailable)?;
        let mut connection = Connection::new(&self.config, address)?;
        connection.asks_for_traces = self.asks_for_traces;
        let stream = TcpStream::connect(*target).and_then(|mut stream| {
            stream.set_nodelay(true)?;
            self.poll.registry().register(
                &mut stream,
                Token(token),
                Interest::READABLE | Interest::WRITABLE,
            )?;
            Ok(stream)
        });
        let stream = stream.map_err(|error| connection.io_error(&error))?;
        Ok(State::Open(stream, Box::new(connection)))
    }
}

impl Slot {
    fn serve(
        &mut self,
        event: &mio::event::Event,
        now_ns: u64,
        handle: &mut impl FnMut(usize, Peer, Event<'_>, Option<u64>),
    ) -> Result<()> {
        let State::Open(stream, connection) = &mut self.state else {
            return Ok(());
        };
        let was_blocked = !connection.is_established() || connection.wants_write();
        let is_closed = event.is_read_closed() || event.is_error();
        let mut is_readable = event.is_readable() || is_closed;
        while is_readable {
            is_readable = connection.read_from(&*stream)?;
            while let (sent_ns, Some(response)) = (
                connection.oldest_sent_ns(),
                connection.poll_response(now_ns)?,
            ) {
                handle(self.client, self.peer, Event::Response(response), sent_ns);
            }
        }
        if is_closed {
            return Err(connection.closed());
        }
        self.progress_ns = now_ns;
        if connection.write_to(stream)? && was_blocked && connection.is_established() {
            handle(self.client, self.peer, Event::Ready, None);
        }
        Ok(())
    }

    fn sweep(&mut self, now_ns: u64, timeout_ns: u64) -> Option<Event<'static>> {
        let error = match &self.state {
            State::Failed(error) => error.clone(),
            State::Open(_, connection)
                if connection.awaited().is_none() && !connection.wants_write() =>
            {
                self.progress_ns = now_ns;
                return None;
            }
            State::Open(_, connection) if now_ns > self.progress_ns + timeout_ns => {
                connection.timed_out()
            }
            State::Backoff { until_ns } if now_ns >= *until_ns => {
                self.state = State::Closed;
                return Some(Event::Ready);
            }
            State::Open(..) | State::Backoff { .. } | State::Closed => return None,
        };
        self.attempts += 1;
        self.state = State::Backoff {
            until_ns: now_ns + RETRY_BACKOFF_NS,
        };
        Some(Event::Disconnected(error))
    }
}

struct ClientTransport<'a> {
    reactor: &'a mut Reactor,
    client: usize,
    now_ns: u64,
}

impl Transport for ClientTransport<'_> {
    fn connection(&mut self, peer: Peer) -> Option<&mut Connection> {
        let (reactor, client) = (&mut *self.reactor, self.client);
        let token = *reactor.tokens.entry((client, peer)).or_insert_with(|| {
            reactor.slots.push(Slot {
                client,
                peer,
                state: State::Closed,
                attempts: 0,
                progress_ns: 0,
            });
            reactor.slots.len() - 1
        });
        if matches!(reactor.slots[token].state, State::Closed) {
            reactor.slots[token].state = reactor.connect(token).unwrap_or_else(State::Failed);
            reactor.slots[token].progress_ns = self.now_ns;
        }
        let state = &mut reactor.slots[token].state;
        let State::Open(_, connection) = state else {
            return None;
        };
        // Bytes that are queued already are listed for the flush, or wait for the socket to become writable.
        if !connection.wants_write() {
            reactor.unflushed.push(token);
        }
        let is_ready = connection.poll_ready(self.now_ns).unwrap_or_else(|error| {
            *state = State::Failed(error);
            false
        });
        match state {
            State::Open(_, connection) if is_ready => Some(connection),
            _ => None,
        }
    }
}
