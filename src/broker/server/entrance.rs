//! Where connections come in: the listeners, and how many connections may be open. Kept by shard 0, which
//! deals them to the shards.

use super::complaints::Complaints;
use crate::config::BrokerConfig;
use crate::io::{Operation, Socket, Token};
use crate::shard::{Mail, Outbox};
use crate::sorted::SortedMap;
use crate::types::{Now, ShardId};
use std::io;
use std::net::{IpAddr, SocketAddr};

/// How long accepting pauses when the process has no descriptors left.
const ACCEPT_PAUSE_US: u64 = 100_000;

/// The broker's listeners.
pub(super) struct Entrance {
    listeners: Vec<Option<Socket>>,
    accept_again_us: Option<u64>,
    /// Listeners that accept again at `accept_again_us`.
    paused: Vec<usize>,
    limits: ConnectionLimits,
    is_open: bool,
    is_closed: bool,
}

/// Admits connections by `max.connections` and its relatives: counts those that are open.
struct ConnectionLimits {
    per_shard: Vec<u32>,
    per_listener: Vec<u32>,
    /// By listener and address.
    per_address: SortedMap<(usize, IpAddr), u32>,
}

/// Who uses a listener. Clients cannot use up the connections of the other two.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Client,
    /// The inter-broker listener, if clients have another one (KIP-402).
    InterBroker,
    Controller,
}

impl Role {
    fn of(listener: usize, config: &BrokerConfig) -> Role {
        match config.listeners.get(listener) {
            None => Role::Controller,
            Some(listener)
                if config.listeners.len() > 1 && listener.name == config.inter_broker_listener =>
            {
                Role::InterBroker
            }
            Some(_) => Role::Client,
        }
    }
}

impl Entrance {
    pub(super) fn new(listeners: Vec<Socket>, shards: u16) -> Entrance {
        let per_listener = vec![0; listeners.len()];
        Entrance {
            listeners: listeners.into_iter().map(Some).collect(),
            accept_again_us: None,
            paused: Vec::new(),
            limits: ConnectionLimits {
                per_shard: vec![0; shards.into()],
                per_listener,
                per_address: SortedMap::new(),
            },
            is_open: false,
            is_closed: false,
        }
    }

    /// Begins to accept.
    pub(super) fn open(&mut self, out: &mut Outbox) {
        self.is_open = true;
        for index in 0..self.listeners.len() {
            self.accept(index, out);
        }
    }

    /// Whether it has begun to accept.
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Takes nobody in any more.
    pub(super) fn close(&mut self, out: &mut Outbox) {
        self.is_closed = true;
        self.accept_again_us = None;
        for (index, listener) in self.listeners.iter().enumerate() {
            if let Some(socket) = listener.clone() {
                let token = Token::Listener(index as u32);
                out.operations.push((token, Operation::Shutdown { socket }));
            }
        }
    }

    /// When it wants [`Entrance::handle_timeout`], microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.accept_again_us
    }

    /// Accepts again where that was paused long enough.
    pub(super) fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        if self
            .accept_again_us
            .is_some_and(|at| at <= now.monotonic_us)
        {
            self.accept_again_us = None;
            for index in std::mem::take(&mut self.paused) {
                self.accept(index, out);
            }
        }
    }

    fn accept(&mut self, index: usize, out: &mut Outbox) {
        if let Some(listener) = &self.listeners[index] {
            let operation = Operation::Accept {
                listener: listener.clone(),
            };
            out.operations
                .push((Token::Listener(index as u32), operation));
        }
    }

    /// A connection has come in, or could not.
    pub(super) fn accepted(
        &mut self,
        now: Now,
        index: usize,
        result: io::Result<(Socket, SocketAddr)>,
        config: &BrokerConfig,
        complaints: &mut Complaints,
        out: &mut Outbox,
    ) {
        if self.is_closed {
            self.listeners[index] = None;
            return;
        }
        match result {
            Ok((socket, peer)) => {
                match self.limits.enter(index, peer.ip(), config) {
                    Ok(to) => {
                        let mail = Mail::Connection {
                            socket,
                            peer,
                            listener: index,
                        };
                        out.mail.push_back((to, mail));
                    }
                    // Dropping the socket closes it, which is what Kafka does.
                    Err(why) if complaints.may_say(now) => {
                        tracing::warn!(%peer, "connection refused: {why}");
                    }
                    Err(_) => {}
                }
                self.accept(index, out);
            }
            Err(error) => {
                tracing::warn!(
                    "accepting pauses for {} ms: {error}",
                    ACCEPT_PAUSE_US / 1000
                );
                self.paused.push(index);
                self.accept_again_us = Some(now.monotonic_us + ACCEPT_PAUSE_US);
            }
        }
    }

    /// A connection of that shard has ended.
    pub(super) fn left(&mut self, shard: ShardId, listener: usize, address: IpAddr) {
        self.limits.left(shard, listener, address);
    }
}

impl ConnectionLimits {
    /// Lets a connection in and names the shard with the fewest.
    fn enter(
        &mut self,
        listener: usize,
        address: IpAddr,
        config: &BrokerConfig,
    ) -> Result<ShardId, String> {
        let role = Role::of(listener, config);
        let of_broker: u32 = self.per_listener.iter().take(config.listeners.len()).sum();
        if role == Role::Client && of_broker >= config.connections_max {
            return Err(format!("max.connections={} are in", config.connections_max));
        }
        if let Some((property, most)) = config.listener_connections_max(listener)
            && self.per_listener[listener] >= most
        {
            return Err(format!("{property}={most} is reached"));
        }
        let from_here: u32 = (0..self.per_listener.len())
            .filter(|other| Role::of(*other, config) == role)
            .filter_map(|other| self.per_address.get(&(other, address)))
            .sum();
        let most = config
            .connections_per_ip_overrides
            .get(&address)
            .copied()
            .unwrap_or(config.connections_per_ip_max);
        if from_here >= most {
            return Err(format!(
                "max.connections.per.ip={most} are in from {address}"
            ));
        }
        self.per_listener[listener] += 1;
        *self.per_address.entry((listener, address)).or_default() += 1;
        let shards = self.per_shard.iter_mut().enumerate();
        let (shard, count) = shards
            .min_by_key(|(_, count)| **count)
            .expect("a shard exists");
        *count += 1;
        Ok(ShardId(shard as u16))
    }

    fn left(&mut self, shard: ShardId, listener: usize, address: IpAddr) {
        self.per_listener[listener] -= 1;
        self.per_shard[shard.0 as usize] -= 1;
        let from_here = self
            .per_address
            .get_mut(&(listener, address))
            .expect("it was counted in");
        *from_here -= 1;
        if *from_here == 0 {
            self.per_address.remove(&(listener, address));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKERS: usize = 0;
    const CLIENTS: usize = 1;
    const CONTROLLER: usize = 2;

    #[test]
    fn clients_cannot_use_up_the_connections_of_the_cluster() {
        for limit in [
            "max.connections",
            "max.connections.per.ip",
            "listener.name.clients.max.connections",
        ] {
            let config = BrokerConfig::of(&[
                ("listeners", "PLAINTEXT://:1,CLIENTS://:2,CONTROLLER://:3"),
                (
                    "listener.security.protocol.map",
                    "PLAINTEXT:PLAINTEXT,CLIENTS:PLAINTEXT",
                ),
                ("controller.listener.names", "CONTROLLER"),
                (limit, "1"),
            ])
            .unwrap();
            let mut limits = ConnectionLimits {
                per_shard: vec![0],
                per_listener: vec![0; 3],
                per_address: SortedMap::new(),
            };
            let address = IpAddr::from([127, 0, 0, 1]);
            let shard = limits.enter(CLIENTS, address, &config).unwrap();
            let refusal = limits.enter(CLIENTS, address, &config).unwrap_err();
            assert!(refusal.starts_with(&format!("{limit}=1")), "{refusal}");
            limits.enter(BROKERS, address, &config).expect(limit);
            limits.enter(CONTROLLER, address, &config).expect(limit);
            limits.left(shard, BROKERS, address);
            limits.left(shard, CLIENTS, address);
            limits.enter(CLIENTS, address, &config).expect(limit);
        }
    }
}
