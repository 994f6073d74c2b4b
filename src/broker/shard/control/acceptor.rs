//! Accepts connections, enforces the connection limits, and assigns each connection its first shard. Part of the
//! control plane.

mod rates;

use crate::config::BrokerConfig;
use crate::io::{Operation, Socket, Token};
use crate::mail::{ActiveShards, Mail, Outbox};
use crate::metadata::Image;
use crate::metrics::{Wait, WaitFor, Waits};
use crate::sorted::SortedMap;
use crate::types::{Now, ShardId};
use rates::ConnectionRates;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// How long accepting pauses when the process has no descriptors left.
const ACCEPT_PAUSE_US: u64 = 100_000;

/// Connections over their address's quota that are kept open at once. Further ones are closed without a delay.
const THROTTLED_MAX: usize = 256;

/// An address with fewer connections is not the one that leaks them.
const FEW_CONNECTIONS: u32 = 32;

/// The broker's listeners.
pub(crate) struct Acceptor {
    listeners: Vec<Option<Socket>>,
    /// The earliest time in `paused` and `throttled`.
    due_us: Option<u64>,
    /// Listeners, with the time at which they accept again.
    paused: Vec<(u64, usize)>,
    /// By listener: the sum of its pauses in microseconds, each counted when it begins.
    pauses_us: Vec<u64>,
    /// Refused connections, with the time at which they are closed. The delay slows the client's retries.
    throttled: Vec<(u64, Socket)>,
    rates: ConnectionRates,
    limits: ConnectionLimits,
    shortage: Option<Shortage>,
    /// The shortages that the history has not taken yet.
    pub(crate) waits: Waits,
    /// The index of the first listener that accepts; controller listeners come last.
    first_open: usize,
    is_open: bool,
    is_closed: bool,
}

/// A time in which connections are refused for lack of descriptors. It ends when the last refused client has room.
struct Shortage {
    /// The time before this is recorded.
    since_us: u64,
    /// That client's listener and address.
    client: (usize, IpAddr),
    /// It has room while fewer connections are open.
    connections_max: usize,
}

/// Admits connections by `max.connections` and its relatives: counts those that are open.
struct ConnectionLimits {
    /// Briefly negative if the reports of two shards about one connection cross.
    per_shard: Vec<i64>,
    per_listener: Vec<u32>,
    /// By listener and address.
    per_address: SortedMap<(usize, IpAddr), u32>,
}

/// What the limit of open files leaves for connections.
#[derive(Clone, Copy)]
pub(crate) struct Descriptors {
    pub(crate) limit: usize,
    /// Each keeps a segment open.
    pub(crate) replicas: usize,
}

impl Descriptors {
    /// How many connections may be open before one is refused. Half of a reserve stays for segments and for connections
    /// to other nodes. The cluster's listeners may use the other half, and administrators at other addresses a part of it.
    fn connections_max(self, role: Role, from_address: u32) -> usize {
        let spare = self.limit.saturating_sub(self.replicas);
        let reserve = (self.limit / 4).min(spare / 2);
        spare
            - match role {
                Role::Client if from_address >= FEW_CONNECTIONS => reserve,
                Role::Client => reserve / 4 * 3,
                Role::InterBroker | Role::Controller => reserve / 2,
            }
    }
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

impl Acceptor {
    pub(crate) fn new(shards: u16) -> Acceptor {
        Acceptor {
            listeners: Vec::new(),
            due_us: None,
            throttled: Vec::new(),
            rates: ConnectionRates::default(),
            paused: Vec::new(),
            pauses_us: Vec::new(),
            limits: ConnectionLimits {
                per_shard: vec![0; shards.into()],
                per_listener: Vec::new(),
                per_address: SortedMap::new(),
            },
            shortage: None,
            waits: Waits::default(),
            first_open: usize::MAX,
            is_open: false,
            is_closed: false,
        }
    }

    /// Sets the listening sockets.
    pub(crate) fn listen(&mut self, listeners: Vec<Socket>) {
        self.limits.per_listener = vec![0; listeners.len()];
        self.pauses_us = vec![0; listeners.len()];
        self.listeners = listeners.into_iter().map(Some).collect();
    }

    pub(crate) fn pauses_us(&self) -> &[u64] {
        &self.pauses_us
    }

    /// Begins to accept.
    pub(crate) fn open(&mut self, out: &mut Outbox) {
        self.is_open = true;
        self.open_from(0, out);
    }

    /// Begins to accept on the listeners from that index on.
    pub(crate) fn open_from(&mut self, first: usize, out: &mut Outbox) {
        for index in first..self.first_open.min(self.listeners.len()) {
            self.accept(index, out);
        }
        self.first_open = self.first_open.min(first);
    }

    /// Takes nobody in any more.
    pub(crate) fn close(&mut self, out: &mut Outbox) {
        self.is_closed = true;
        self.due_us = None;
        self.paused.clear();
        self.throttled.clear();
        for (index, listener) in self.listeners.iter().enumerate() {
            if let Some(socket) = listener.clone() {
                let token = Token::Listener(index as u32);
                out.operations.push((token, Operation::Shutdown { socket }));
            }
        }
    }

    /// When it wants [`Acceptor::handle_timeout`], microseconds.
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// Accepts again where that was paused long enough.
    pub(crate) fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        self.throttled
            .retain(|(at_us, _)| *at_us > now.monotonic_us);
        let due: Vec<_> = self
            .paused
            .extract_if(.., |(at_us, _)| *at_us <= now.monotonic_us)
            .collect();
        for (_, index) in due {
            self.accept(index, out);
        }
        self.update_timer();
    }

    fn update_timer(&mut self) {
        let closes = self.throttled.iter().map(|(at_us, _)| *at_us);
        self.due_us = self
            .paused
            .iter()
            .map(|(at_us, _)| *at_us)
            .chain(closes)
            .min();
    }

    fn pause(&mut self, now: Now, index: usize, for_us: u64) {
        self.paused.push((now.monotonic_us + for_us, index));
        self.pauses_us[index] += for_us;
        self.update_timer();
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
    pub(crate) fn accepted(
        &mut self,
        now: Now,
        index: usize,
        result: io::Result<(Socket, SocketAddr)>,
        (config, active, descriptors): (&BrokerConfig, ActiveShards, Descriptors),
        image: &Image,
        out: &mut Outbox,
    ) -> Result<(), (SocketAddr, String)> {
        if self.is_closed {
            self.listeners[index] = None;
            return Ok(());
        }
        match result {
            Ok((socket, peer)) => {
                let (role, now_ms) = (Role::of(index, config), now.monotonic_us / 1000);
                if role != Role::Controller
                    && let Some(throttle_ms) =
                        self.rates.charge_address(peer.ip(), image, config, now_ms)
                {
                    if self.throttled.len() < THROTTLED_MAX {
                        self.throttled
                            .push((now.monotonic_us + throttle_ms * 1000, socket));
                        self.update_timer();
                    }
                    self.accept(index, out);
                    return Err((peer, "its address exceeds connection_creation_rate".into()));
                }
                match self
                    .rates
                    .charge_listener(index, role == Role::Client, config, now_ms)
                {
                    Some(pause_ms) => self.pause(now, index, pause_ms * 1000),
                    None => self.accept(index, out),
                }
                // Dropping a refused socket closes it, which is what Kafka does.
                let to = self
                    .check_descriptors(now, (index, peer.ip()), role, descriptors)
                    .and_then(|()| self.limits.enter(index, peer.ip(), config, active))
                    .map_err(|why| (peer, why))?;
                let mail = Mail::Connection {
                    socket,
                    peer,
                    listener: index,
                };
                out.mail.push_back((to, mail));
            }
            Err(error) => {
                warn!(
                    "accepting pauses for {} ms: {error}",
                    ACCEPT_PAUSE_US / 1000
                );
                self.pause(now, index, ACCEPT_PAUSE_US);
            }
        }
        Ok(())
    }

    fn check_descriptors(
        &mut self,
        now: Now,
        client: (usize, IpAddr),
        role: Role,
        descriptors: Descriptors,
    ) -> Result<(), String> {
        let open = self.limits.open();
        let from_address = self.limits.per_address.get(&client).copied().unwrap_or(0);
        let connections_max = descriptors.connections_max(role, from_address);
        if open < connections_max {
            self.end_shortage_if(now, |it| it.client == client);
            return Ok(());
        }
        let since_us = (self.shortage.as_ref()).map_or(now.monotonic_us, |it| it.since_us);
        self.shortage = Some(Shortage {
            since_us,
            client,
            connections_max,
        });
        Err(format!(
            "{open} connections are open, {from_address} of them from {}, and the rest of the limit of {} open \
             files is reserved; raise LimitNOFILE= or `ulimit -n`",
            client.1, descriptors.limit
        ))
    }

    fn end_shortage_if(&mut self, now: Now, has_ended: impl FnOnce(&mut Shortage) -> bool) {
        if let Some(Shortage { since_us, .. }) = self.shortage.take_if(has_ended) {
            let until_us = now.monotonic_us.max(since_us);
            self.waits.record(WaitFor::Descriptors, since_us, until_us);
        }
    }

    /// The long shortages of descriptors since the last call. One that has not ended counts up to now.
    pub(crate) fn take_waits(&mut self, now_us: u64) -> Vec<Wait> {
        if let Some(shortage) = &mut self.shortage
            && self.waits.is_long(shortage.since_us.min(now_us), now_us)
        {
            let from_us = std::mem::replace(&mut shortage.since_us, now_us);
            self.waits.record(WaitFor::Descriptors, from_us, now_us);
        }
        self.waits.take()
    }

    pub(super) fn migrated(&mut self, from: ShardId, to: ShardId) {
        self.limits.per_shard[usize::from(from.0)] -= 1;
        self.limits.per_shard[usize::from(to.0)] += 1;
    }

    /// A connection of that shard has ended.
    pub(crate) fn left(&mut self, now: Now, shard: ShardId, listener: usize, address: IpAddr) {
        self.limits.left(shard, listener, address);
        let open = self.limits.open();
        self.end_shortage_if(now, |it| open < it.connections_max);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }
}

impl ConnectionLimits {
    fn open(&self) -> usize {
        self.per_listener.iter().sum::<u32>() as usize
    }

    /// Lets a connection in and names the active shard with the fewest.
    fn enter(
        &mut self,
        listener: usize,
        address: IpAddr,
        config: &BrokerConfig,
        active: ActiveShards,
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
        // The controller runs on shard 0.
        let shards = active.ids().filter(|_| role != Role::Controller);
        let shard = shards
            .min_by_key(|shard| self.per_shard[usize::from(shard.0)])
            .unwrap_or(ShardId(0));
        self.per_shard[usize::from(shard.0)] += 1;
        Ok(shard)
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
    use millstream_model::fixtures::at_us;

    const BROKERS: usize = 0;
    const CLIENTS: usize = 1;
    const CONTROLLER: usize = 2;

    #[test]
    fn a_leak_leaves_descriptors_to_other_addresses_the_cluster_and_segments() {
        let limits = |limit, replicas| {
            let descriptors = Descriptors { limit, replicas };
            [
                (Role::Client, 500),
                (Role::Client, 0),
                (Role::Controller, 500),
            ]
            .map(|(role, from_address)| descriptors.connections_max(role, from_address))
        };
        assert_eq!(limits(2048, 48), [1488, 1616, 1744]);
        assert_eq!(limits(100_000, 99_000), [500, 625, 750]);
    }

    #[test]
    fn shortage_of_descriptors_lasts_from_a_refusal_until_that_client_has_room() {
        let [leaker, other] = [1, 2].map(|host| (0, IpAddr::from([127, 0, 0, host])));
        let mut acceptor = Acceptor::new(1);
        acceptor.waits.threshold_us = 10;
        acceptor.limits.per_listener = vec![300];
        acceptor.limits.per_address.insert(leaker, 300);
        let admits = |acceptor: &mut Acceptor, now_us, client| {
            let descriptors = Descriptors {
                limit: 400,
                replicas: 0,
            };
            (acceptor.check_descriptors(at_us(now_us), client, Role::Client, descriptors)).is_ok()
        };
        let waits = |acceptor: &mut Acceptor, now_us| {
            let waits = acceptor.take_waits(now_us).into_iter();
            Vec::from_iter(waits.map(|it| (it.from_us, it.until_us)))
        };
        assert!(waits(&mut acceptor, 50).is_empty());
        assert!(!admits(&mut acceptor, 100, leaker));
        assert!(admits(&mut acceptor, 120, other));
        assert!(!admits(&mut acceptor, 140, leaker));
        assert_eq!(waits(&mut acceptor, 200), [(100, 200)]);
        acceptor.left(at_us(250), ShardId(0), leaker.0, leaker.1);
        assert_eq!(waits(&mut acceptor, 300), [(200, 250)]);
        assert!(waits(&mut acceptor, 400).is_empty());
    }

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
            let shard = limits
                .enter(
                    CLIENTS,
                    address,
                    &config,
                    ActiveShards::new(config.shards, u16::MAX),
                )
                .unwrap();
            let refusal = limits
                .enter(
                    CLIENTS,
                    address,
                    &config,
                    ActiveShards::new(config.shards, u16::MAX),
                )
                .unwrap_err();
            assert!(refusal.starts_with(&format!("{limit}=1")), "{refusal}");
            limits
                .enter(
                    BROKERS,
                    address,
                    &config,
                    ActiveShards::new(config.shards, u16::MAX),
                )
                .expect(limit);
            limits
                .enter(
                    CONTROLLER,
                    address,
                    &config,
                    ActiveShards::new(config.shards, u16::MAX),
                )
                .expect(limit);
            limits.left(shard, BROKERS, address);
            limits.left(shard, CLIENTS, address);
            limits
                .enter(
                    CLIENTS,
                    address,
                    &config,
                    ActiveShards::new(config.shards, u16::MAX),
                )
                .expect(limit);
        }
    }
}
