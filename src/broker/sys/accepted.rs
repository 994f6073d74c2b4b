//! The connections that a broker has accepted, for a thread that must close them while their shard is blocked.

use super::socket;
use crate::io::{Socket, SocketIdentity, Token};
use millstream_auth::internal::lock;
use std::sync::{Arc, Mutex, MutexGuard};

/// Keeps no socket open. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct AcceptedSockets(Arc<Mutex<Vec<(Token, SocketIdentity)>>>);

impl AcceptedSockets {
    /// Notes a socket with the token of its listener.
    pub(crate) fn add(&self, listener: Token, socket: &Socket) {
        let mut sockets = self.lock();
        if sockets.len() == sockets.capacity() {
            sockets.retain(|(_, socket)| socket.is_open());
            // At least as many additions as there are sockets pay for the next sweep.
            let open = sockets.len();
            sockets.reserve(open);
        }
        sockets.push((listener, socket.identity()));
    }

    /// Shuts down the connections of the listeners with an index below `listeners`. Their shards close them when they can.
    pub(crate) fn shut_down(&self, listeners: usize) {
        let is_chosen = |token: &Token| matches!(token, Token::Listener(index) if (*index as usize) < listeners);
        let chosen: Vec<_> = self
            .lock()
            .extract_if(.., |(token, _)| is_chosen(token))
            .collect();
        for socket in chosen.iter().filter_map(|(_, socket)| socket.upgrade()) {
            socket::shut_down(&socket);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Token, SocketIdentity)>> {
        lock(&self.0)
    }
}
