//! A driver that gives each client one plaintext connection to one server, which need not serve metadata.
//!
//! It has two controls that a measurement of single requests needs and the reactor lacks: it can spin before it
//! sleeps, and it sets `SO_RCVLOWAT` so that a large response does not wake it for every TCP segment. It never
//! reconnects.

use millstream_client::clock::{nanoseconds, now_ns};
use millstream_client::reactor::{Event, Waker};
use millstream_client::{Connection, Error, NEVER, Peer, Result, Transport};
use mio::net::TcpStream;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use nix::libc;
use nix::sys::socket::{setsockopt, sockopt::SetUsize};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

/// The only peer of every client.
pub(super) const SERVER: Peer = Peer::Leader(0);

const TIMER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);
const EVENTS_MAX: usize = 512;
/// Bounds the time in which a thread notices the end of the run.
const WAIT_MAX: Duration = Duration::from_millis(50);

#[derive(Clone)]
struct LowWater;

nix::setsockopt_impl!(
    LowWater,
    libc::SOL_SOCKET,
    libc::SO_RCVLOWAT,
    usize,
    SetUsize
);

pub(super) struct Direct {
    poll: Poll,
    events: Events,
    timer: TimerFd,
    timer_ns: u64,
    spin_ns: u64,
    low_water_max: usize,
    /// By client.
    links: Vec<Link>,
    /// Failed writes, for the next dispatch to report.
    failures: Vec<(usize, Error)>,
}

/// The connection of one client.
pub(super) struct Link {
    socket: Framed<TcpStream>,
    connection: Connection,
    low_water: usize,
}

impl Direct {
    pub(super) fn new(
        mut links: Vec<Link>,
        spin_ns: u64,
        low_water_max: usize,
    ) -> io::Result<(Direct, Waker)> {
        let poll = Poll::new()?;
        let registry = poll.registry();
        let waker = Waker::new(registry, WAKER)?;
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC)?;
        let timer_fd = timer.as_fd().as_raw_fd();
        registry.register(&mut SourceFd(&timer_fd), TIMER, Interest::READABLE)?;
        for (index, link) in links.iter_mut().enumerate() {
            let interest = Interest::READABLE | Interest::WRITABLE;
            registry.register(&mut link.socket.stream, Token(index), interest)?;
        }
        let direct = Direct {
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            timer,
            timer_ns: NEVER,
            spin_ns,
            low_water_max: low_water_max.max(1),
            links,
            failures: Vec::new(),
        };
        Ok((direct, waker))
    }

    pub(super) fn poll<T>(
        &mut self,
        client: usize,
        poll: impl FnOnce(&mut dyn Transport) -> T,
    ) -> T {
        let link = &mut self.links[client];
        let polled = poll(link);
        if let Err(error) = link.connection.write_to(&link.socket.stream) {
            self.failures.push((client, error));
        }
        polled
    }

    /// Spins, then sleeps. Both count as idle time, which it returns.
    pub(super) fn wait(&mut self, deadline_ns: u64) -> io::Result<u64> {
        self.collect(Duration::ZERO)?;
        let start_ns = now_ns();
        let limit_ns = deadline_ns.min(start_ns + nanoseconds(WAIT_MAX));
        let mut now = start_ns;
        while self.events.is_empty() && self.failures.is_empty() && now < limit_ns {
            if now - start_ns >= self.spin_ns {
                self.sleep(deadline_ns)?;
                return Ok(now_ns() - start_ns);
            }
            self.collect(Duration::ZERO)?;
            now = now_ns();
        }
        Ok(now - start_ns)
    }

    fn sleep(&mut self, deadline_ns: u64) -> io::Result<()> {
        // The timeout of `epoll_wait` is in whole milliseconds.
        if deadline_ns != NEVER && deadline_ns != self.timer_ns {
            let expiration = Expiration::OneShot(Duration::from_nanos(deadline_ns).into());
            self.timer
                .set(expiration, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
            self.timer_ns = deadline_ns;
        }
        self.collect(WAIT_MAX)
    }

    fn collect(&mut self, timeout: Duration) -> io::Result<()> {
        match self.poll.poll(&mut self.events, Some(timeout)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            result => result,
        }
    }

    pub(super) fn dispatch(&mut self, mut handle: impl FnMut(usize, Peer, Event<'_>)) {
        for event in &self.events {
            let client = event.token().0;
            if let Some(link) = self.links.get_mut(client)
                && let Err(error) = link.serve(event, self.low_water_max, |event| {
                    handle(client, SERVER, event)
                })
            {
                self.failures.push((client, error));
            }
        }
        for (client, error) in self.failures.drain(..) {
            handle(client, SERVER, Event::Disconnected(error));
        }
    }

    pub(super) fn is_flushed(&self) -> bool {
        !self.links.iter().any(|link| link.connection.wants_write())
    }
}

impl Link {
    pub(super) fn new(stream: std::net::TcpStream, connection: Connection) -> io::Result<Link> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok(Link {
            socket: Framed::new(TcpStream::from_std(stream)),
            connection,
            low_water: 1,
        })
    }

    fn serve(
        &mut self,
        event: &mio::event::Event,
        low_water_max: usize,
        mut handle: impl FnMut(Event<'_>),
    ) -> Result<()> {
        let connection = &mut self.connection;
        let was_blocked = !connection.is_established() || connection.wants_write();
        // A closed socket is read to its end, where `read_from` fails.
        let is_closed = event.is_read_closed() || event.is_error();
        let mut is_readable = event.is_readable();
        while is_readable || is_closed {
            is_readable = connection.read_from(&mut self.socket)?;
            // The time matters only to SASL.
            while let Some(response) = connection.poll_response(0)? {
                handle(Event::Response(response));
            }
        }
        let low_water = self.socket.missing.clamp(1, low_water_max);
        if std::mem::replace(&mut self.low_water, low_water) != low_water {
            setsockopt(&self.socket.stream, LowWater, &low_water)
                .map_err(|error| Error::Network(format!("failed to set SO_RCVLOWAT: {error}")))?;
        }
        if connection.write_to(&self.socket.stream)? && was_blocked {
            handle(Event::Ready);
        }
        Ok(())
    }
}

impl Transport for Link {
    fn connection(&mut self, _: Peer) -> Option<&mut Connection> {
        Some(&mut self.connection).filter(|connection| connection.is_established())
    }
}

/// Follows the size prefixes in the bytes that are read.
struct Framed<R> {
    stream: R,
    /// The bytes of the current frame that are certain to arrive.
    missing: usize,
    /// An incomplete size prefix.
    prefix: Vec<u8>,
}

impl<R> Framed<R> {
    fn new(stream: R) -> Framed<R> {
        Framed {
            stream,
            missing: 0,
            prefix: Vec::new(),
        }
    }
}

impl<R: Read> Read for Framed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        let mut rest = &buffer[..count];
        while let Some((byte, after)) = rest.get(self.missing..).and_then(<[u8]>::split_first) {
            self.prefix.push(*byte);
            self.missing = 0;
            if let Some(prefix) = self.prefix.first_chunk() {
                self.missing = u32::from_be_bytes(*prefix) as usize;
                self.prefix.clear();
            }
            rest = after;
        }
        self.missing -= rest.len();
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_bytes_follow_the_frames_for_every_read_size() {
        let bytes = [0, 0, 0, 3, 9, 9, 9, 0, 0, 0, 0, 0, 0, 0, 2, 9, 9];
        let missing = [0, 0, 0, 3, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0];
        for size in 1..=bytes.len() {
            let (mut framed, mut total) = (Framed::new(&bytes[..]), 0);
            while total < bytes.len() {
                total += framed.read(&mut vec![0; size]).unwrap();
                assert_eq!(framed.missing, missing[total - 1], "reads of {size}");
            }
        }
    }
}
