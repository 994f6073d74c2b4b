//! A consumer of the generator, with or without a share group.

use millstream_client::consumer::Consumer;
use millstream_client::internal::{FetchListener, ShareConsumer, ShareListener};
use millstream_client::reactor::Event;
use millstream_client::{Metadata, Peer, Result, Retries, Transport};

pub(super) enum Reader {
    Plain(Box<Consumer>),
    Share(Box<ShareConsumer>),
}

/// Calls a method that both kinds have.
macro_rules! either {
    ($reader:expr, $method:ident($($argument:expr),*)) => {
        match $reader {
            Reader::Plain(consumer) => consumer.$method($($argument),*),
            Reader::Share(consumer) => consumer.$method($($argument),*),
        }
    };
}

impl Reader {
    pub(super) fn poll(&mut self, now_ns: u64, transport: &mut dyn Transport) -> Result<u64> {
        either!(self, poll(now_ns, transport))
    }

    pub(super) fn handle_event(
        &mut self,
        now_ns: u64,
        peer: Peer,
        event: Event<'_>,
        listener: &mut (impl FetchListener + ShareListener),
    ) -> Result<()> {
        match (self, event) {
            (Reader::Plain(consumer), Event::Response(response)) => {
                consumer.handle_response_detailed(now_ns, peer, response, listener)
            }
            (Reader::Share(consumer), Event::Response(response)) => {
                consumer.handle_response(now_ns, peer, response, listener)
            }
            (Reader::Plain(consumer), Event::Disconnected(error)) => {
                consumer.handle_disconnect(peer, error)
            }
            (Reader::Share(consumer), Event::Disconnected(error)) => {
                consumer.handle_disconnect(peer, error, listener)
            }
            (_, Event::Ready) => Ok(()),
        }
    }

    pub(super) fn handle_metadata(&mut self, metadata: &Metadata) {
        either!(self, handle_metadata(metadata))
    }

    pub(super) fn take_retries(&mut self) -> Retries {
        either!(self, take_retries())
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        either!(self, set_paused(is_paused))
    }

    pub(super) fn close(&mut self) {
        either!(self, close())
    }

    pub(super) fn is_ready(&self) -> bool {
        either!(self, is_ready())
    }

    pub(super) fn is_caught_up(&self) -> bool {
        either!(self, is_caught_up())
    }

    pub(super) fn is_member(&self) -> bool {
        either!(self, is_member())
    }

    /// A share consumer has no positions: it is at the end when there is nothing to acquire.
    pub(super) fn has_reached(&self, offsets: &[i64]) -> bool {
        match self {
            Reader::Plain(consumer) => consumer.has_reached(offsets),
            Reader::Share(consumer) => consumer.is_caught_up(),
        }
    }

    /// The consumer, if it has fetch sessions to close. A share consumer closes its own.
    pub(super) fn plain(&self) -> Option<&Consumer> {
        match self {
            Reader::Plain(consumer) => Some(consumer),
            Reader::Share(_) => None,
        }
    }
}
