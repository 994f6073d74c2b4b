//! The sockets of one generator thread.

use super::direct::Direct;
use millstream_client::clock::now_ns;
use millstream_client::reactor::{Event, Reactor};
use millstream_client::{Metadata, Peer, Transport};
use std::io;

pub(super) enum Driver {
    /// Connections to the brokers of the metadata, reopened when they fail.
    Cluster(Box<Reactor>),
    Direct(Direct),
}

impl Driver {
    /// Lets a client queue its requests, and writes them.
    pub(super) fn poll<T>(
        &mut self,
        client: usize,
        now_ns: u64,
        poll: impl FnOnce(&mut dyn Transport) -> T,
    ) -> T {
        match self {
            Driver::Cluster(reactor) => {
                let polled = poll(&mut reactor.transport(client, now_ns));
                reactor.flush();
                polled
            }
            Driver::Direct(direct) => direct.poll(client, poll),
        }
    }

    /// Waits for a socket or the deadline. Returns the nanoseconds without work.
    pub(super) fn wait(&mut self, deadline_ns: u64) -> io::Result<u64> {
        match self {
            Driver::Cluster(reactor) => {
                let sleep_ns = now_ns();
                reactor.wait(deadline_ns)?;
                Ok(now_ns().min(deadline_ns).saturating_sub(sleep_ns))
            }
            Driver::Direct(direct) => direct.wait(deadline_ns),
        }
    }

    /// With a cluster's response, `handle` also gets the time at which its request was sent.
    pub(super) fn dispatch(&mut self, mut handle: impl FnMut(usize, Peer, Event<'_>, Option<u64>)) {
        match self {
            Driver::Cluster(reactor) => reactor.dispatch_timed(handle),
            Driver::Direct(direct) => {
                direct.dispatch(|client, peer, event| handle(client, peer, event, None));
            }
        }
    }

    pub(super) fn handle_metadata(&mut self, metadata: &Metadata) {
        if let Driver::Cluster(reactor) = self {
            reactor.handle_metadata(metadata);
        }
    }

    pub(super) fn is_flushed(&self) -> bool {
        match self {
            Driver::Cluster(reactor) => reactor.is_flushed(),
            Driver::Direct(direct) => direct.is_flushed(),
        }
    }
}
