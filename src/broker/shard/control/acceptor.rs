//! Accepts connections, enforces the connection limits, and assigns each connection its first shard. Part of the
//! control plane.
//!
//! The limits count clients. Other nodes need connections in proportion to their shards and their traffic, so only the
//! limit of open files refuses them, or a limit of zero. `server/worker/admission.rs` finds out which are theirs.
//!
//! An address's `connection_creation_rate` also counts only clients. It exists to spare the broker handshakes, so a
//! connection above it is closed before its own, unless the address is known as a node's.

mod node_addresses;
mod rates;

use crate::config::BrokerConfig;
use crate::io::{Operation, Socket, Token};
use crate::mail::{ActiveShards, Mail, Origin, Outbox};
use crate::metadata::Image;
use crate::metrics::{Wait, WaitFor, Waits};
use crate::shard_env::Descriptors;
use crate::sorted::SortedMap;
use crate::types::{Now, ShardId};
use node_addresses::NodeAddresses;
use rates::ConnectionRates;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// How long accepting pauses when the process has no descriptors left.
const ACCEPT_PAUSE_US: u64 = 100_000;

/// Connections over their address's quota that are kept open at once. Further ones are closed without a delay.
const THROTTLED_MAX: usize = 256;
const RATE_EXCEEDED: &str = "its address exceeds connection_creation_rate";

/// An address with fewer connections is not the one that leaks them.
const FEW_CONNECTIONS: u32 = 32;

/// The most candidates that are open at once.
const CANDIDATES_MAX: usize = 256;

/// What has become of an accept.
pub(crate) enum Accepted {
    /// The connection is on its way to a shard, or there is none.
    Done,
    Candidate(Candidate),
    /// It is closed, for that reason.
    Refused(SocketAddr, String),
}

/// A connection for which clients have no room, but which may be another node's.
pub(crate) struct Candidate {
    pub(crate) socket: Socket,
    pub(crate) peer: SocketAddr,
    pub(crate) listener: usize,
    /// The limit that it exceeds.
    pub(crate) refusal: String,
    /// Whether it has counted against its address's rate. One that was above the quota has not.
    pub(crate) is_charged: bool,
    /// How many may be open.
    pub(crate) candidates_max: usize,
}

/// A listener and a peer's address.
type Source = (usize, IpAddr);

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
    node_addresses: NodeAddresses,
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
    client: Source,
    /// It has room while fewer connections are open.
    connections_max: usize,
}

/// Admits connections by `max.connections` and its relatives: counts those that are open.
struct ConnectionLimits {
    /// Briefly negative if the reports of two shards about one connection cross.
    per_shard: Vec<i64>,
    per_listener: Vec<u32>,
    per_address: SortedMap<Source, u32>,
    /// How many of those are other nodes'. They too may be negative briefly.
    nodes_per_listener: Vec<i32>,
    nodes_per_address: SortedMap<Source, i32>,
}

impl Descriptors {
    /// How many connections may be open before one is refused. Half of a reserve stays for segments and for connections
    /// to other nodes. The cluster's listeners may use the other half, and administrators at other addresses a part of it.
    fn connections_max(self, role: Role, from_address: u32) -> usize {
        let reserve = self.reserve();
        self.spare()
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

/// Whether other nodes connect to that listener.
pub(crate) fn serves_nodes(listener: usize, config: &BrokerConfig) -> bool {
    (config.listeners.get(listener)).is_none_or(|it| it.name == config.inter_broker_listener)
}

impl Acceptor {
    pub(crate) fn new(shards: u16) -> Acceptor {
        Acceptor {
            listeners: Vec::new(),
            due_us: None,
            throttled: Vec::new(),
            rates: ConnectionRates::default(),
            node_addresses: NodeAddresses::default(),
            paused: Vec::new(),
            pauses_us: Vec::new(),
            limits: ConnectionLimits::new(shards.into(), 0),
            shortage: None,
            waits: Waits::default(),
            first_open: usize::MAX,
            is_open: false,
            is_closed: false,
        }
    }

    /// Sets the listening sockets.
    pub(crate) fn listen(&mut self, listeners: Vec<Socket>) {
        self.limits = ConnectionLimits::new(self.limits.per_shard.len(), listeners.len());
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
    ) -> Accepted {
        if self.is_closed {
            self.listeners[index] = None;
            return Accepted::Done;
        }
        match result {
            Ok((socket, peer)) => {
                let (role, now_ms) = (Role::of(index, config), now.monotonic_us / 1000);
                let source = (index, peer.ip());
                let may_be_node = self.may_be_node(source, config, image, descriptors);
                let throttle_ms = match role {
                    Role::Controller => None,
                    _ => self.rates.charge_address(peer.ip(), image, config, now_ms),
                };
                if let Some(throttle_ms) = throttle_ms
                    && !(may_be_node && self.node_addresses.contains(peer.ip(), image, config))
                {
                    if self.throttled.len() < THROTTLED_MAX {
                        self.throttled
                            .push((now.monotonic_us + throttle_ms * 1000, socket));
                        self.update_timer();
                    }
                    self.accept(index, out);
                    return Accepted::Refused(peer, RATE_EXCEEDED.into());
                }
                // As in Kafka, an address above its quota cannot use up the rate of all others.
                let charge =
                    || (self.rates).charge_listener(index, role == Role::Client, config, now_ms);
                match throttle_ms.is_none().then(charge).flatten() {
                    Some(pause_ms) => self.pause(now, index, pause_ms * 1000),
                    None => self.accept(index, out),
                }
                let mut checked = match throttle_ms {
                    Some(_) => Err(RATE_EXCEEDED.into()),
                    None => self.check_client(now, source, config, descriptors),
                };
                if may_be_node && role == Role::InterBroker {
                    checked = checked.and_then(|()| self.check_push_link(descriptors));
                }
                if let Err(refusal) = checked {
                    // Dropping a refused socket closes it, which is what Kafka does.
                    return match may_be_node {
                        true => Accepted::Candidate(Candidate {
                            socket,
                            peer,
                            listener: index,
                            refusal,
                            is_charged: role != Role::Controller && throttle_ms.is_none(),
                            candidates_max: (descriptors.reserve() / 8).clamp(1, CANDIDATES_MAX),
                        }),
                        false => Accepted::Refused(peer, refusal),
                    };
                }
                let to = self.limits.lightest_shard(role, active);
                self.limits.enter(source, to);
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
        Accepted::Done
    }

    /// Whether another node could be admitted from there.
    fn may_be_node(
        &self,
        source: Source,
        config: &BrokerConfig,
        image: &Image,
        descriptors: Descriptors,
    ) -> bool {
        let has_peers = Role::of(source.0, config) == Role::Controller
            || image.brokers().any(|broker| broker.id != config.node_id);
        serves_nodes(source.0, config)
            && has_peers
            && self.limits.open() < descriptors.connections_max(Role::InterBroker, 0)
            // A limit of zero closes a listener, or leaves it to the addresses with an override.
            && check_limits(source, Clients::default(), config).is_ok()
    }

    /// Counts a candidate on shard 0, and names the shard that it should migrate to.
    pub(crate) fn admit_candidate(
        &mut self,
        now: Now,
        source: Source,
        (origin, is_charged): (Origin, bool),
        (config, active, descriptors): (&BrokerConfig, ActiveShards, Descriptors),
        image: &Image,
    ) -> Result<ShardId, String> {
        let (role, now_ms) = (Role::of(source.0, config), now.monotonic_us / 1000);
        if origin != Origin::Client {
            self.identify_node(now, source.1, is_charged);
        }
        match origin {
            Origin::Client => {
                self.check_client(now, source, config, descriptors)?;
                if !is_charged
                    && role != Role::Controller
                    && (self.rates.charge_address(source.1, image, config, now_ms)).is_some()
                {
                    return Err(RATE_EXCEEDED.into());
                }
            }
            Origin::PushLink => self.check_push_link(descriptors)?,
            Origin::Node => {}
        }
        let target = self.limits.lightest_shard(role, active);
        self.limits.enter(source, ShardId(0));
        if origin != Origin::Client {
            self.limits.count_node(source, 1);
        }
        Ok(target)
    }

    /// A connection that was admitted as a client's has turned out to be a node's, or a node's connection has ended.
    pub(crate) fn count_node_connection(
        &mut self,
        now: Now,
        source: Source,
        change: i32,
        config: &BrokerConfig,
    ) {
        self.limits.count_node(source, change);
        if change > 0 {
            let is_charged = Role::of(source.0, config) != Role::Controller;
            self.identify_node(now, source.1, is_charged);
        }
    }

    fn identify_node(&mut self, now: Now, address: IpAddr, is_charged: bool) {
        self.note_node_address(now, address);
        if is_charged {
            self.rates.refund_address(address);
        }
    }

    pub(crate) fn note_node_address(&mut self, now: Now, address: IpAddr) {
        self.node_addresses.insert(address, now.monotonic_us);
    }

    fn check_client(
        &mut self,
        now: Now,
        source: Source,
        config: &BrokerConfig,
        descriptors: Descriptors,
    ) -> Result<(), String> {
        self.check_descriptors(now, source, Role::of(source.0, config), descriptors)?;
        check_limits(source, self.limits.clients(source, config), config)
    }

    /// A push link is optional, and so leaves the reserve of descriptors alone.
    fn check_push_link(&self, descriptors: Descriptors) -> Result<(), String> {
        if self.limits.open() < descriptors.connections_max(Role::Client, FEW_CONNECTIONS) {
            return Ok(());
        }
        Err(format!(
            "the rest of the limit of {} open files is reserved for what the cluster needs; raise LimitNOFILE= or `ulimit -n`",
            descriptors.limit
        ))
    }

    fn check_descriptors(
        &mut self,
        now: Now,
        client: Source,
        role: Role,
        descriptors: Descriptors,
    ) -> Result<(), String> {
        let open = self.limits.open();
        let from_address = self.limits.clients_at(client);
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

/// The connections of clients that count against a new one.
#[derive(Clone, Copy, Default)]
struct Clients {
    of_broker: u32,
    of_listener: u32,
    of_address: u32,
}

fn check_limits(
    (listener, address): Source,
    clients: Clients,
    config: &BrokerConfig,
) -> Result<(), String> {
    if Role::of(listener, config) == Role::Client && clients.of_broker >= config.connections_max {
        return Err(format!("max.connections={} are in", config.connections_max));
    }
    if let Some((property, most)) = config.listener_connections_max(listener)
        && clients.of_listener >= most
    {
        return Err(format!("{property}={most} is reached"));
    }
    let most = config
        .connections_per_ip_overrides
        .get(&address)
        .copied()
        .unwrap_or(config.connections_per_ip_max);
    if clients.of_address >= most {
        return Err(format!(
            "max.connections.per.ip={most} are in from {address}"
        ));
    }
    Ok(())
}

impl ConnectionLimits {
    fn new(shards: usize, listeners: usize) -> ConnectionLimits {
        ConnectionLimits {
            per_shard: vec![0; shards],
            per_listener: vec![0; listeners],
            per_address: SortedMap::new(),
            nodes_per_listener: vec![0; listeners],
            nodes_per_address: SortedMap::new(),
        }
    }

    fn open(&self) -> usize {
        self.per_listener.iter().sum::<u32>() as usize
    }

    fn clients_at(&self, source: Source) -> u32 {
        let all = self.per_address.get(&source).copied().unwrap_or(0);
        all.saturating_add_signed(-self.nodes_per_address.get(&source).copied().unwrap_or(0))
    }

    fn clients(&self, (listener, address): Source, config: &BrokerConfig) -> Clients {
        let of_listener =
            |it: usize| self.per_listener[it].saturating_add_signed(-self.nodes_per_listener[it]);
        let (listeners, role) = (0..self.per_listener.len(), Role::of(listener, config));
        let of_brokers = listeners.clone().take(config.listeners.len());
        Clients {
            of_broker: of_brokers.map(of_listener).sum(),
            of_listener: of_listener(listener),
            of_address: listeners
                .filter(|other| Role::of(*other, config) == role)
                .map(|other| self.clients_at((other, address)))
                .sum(),
        }
    }

    /// The active shard with the fewest connections.
    fn lightest_shard(&self, role: Role, active: ActiveShards) -> ShardId {
        // The controller runs on shard 0.
        let shards = active.ids().filter(|_| role != Role::Controller);
        shards
            .min_by_key(|shard| self.per_shard[usize::from(shard.0)])
            .unwrap_or(ShardId(0))
    }

    fn enter(&mut self, source: Source, shard: ShardId) {
        self.per_listener[source.0] += 1;
        *self.per_address.entry(source).or_default() += 1;
        self.per_shard[usize::from(shard.0)] += 1;
    }

    fn count_node(&mut self, source: Source, change: i32) {
        self.nodes_per_listener[source.0] += change;
        let count = self.nodes_per_address.entry(source).or_default();
        *count += change;
        if *count == 0 {
            self.nodes_per_address.remove(&source);
        }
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
            let mut limits = ConnectionLimits::new(1, 3);
            let address = IpAddr::from([127, 0, 0, 1]);
            let enter = |limits: &mut ConnectionLimits, listener| {
                let source = (listener, address);
                check_limits(source, limits.clients(source, &config), &config)
                    .map(|()| limits.enter(source, ShardId(0)))
            };
            enter(&mut limits, CLIENTS).unwrap();
            let refusal = enter(&mut limits, CLIENTS).unwrap_err();
            assert!(refusal.starts_with(&format!("{limit}=1")), "{refusal}");
            enter(&mut limits, BROKERS).expect(limit);
            enter(&mut limits, CONTROLLER).expect(limit);
            limits.count_node((BROKERS, address), 1);
            limits.left(ShardId(0), CLIENTS, address);
            enter(&mut limits, CLIENTS).expect(limit);
            enter(&mut limits, BROKERS).expect(limit);
        }
    }

    #[test]
    fn a_push_link_leaves_the_reserve_of_descriptors_to_fetches() {
        let config = BrokerConfig::of(&[]).unwrap();
        let descriptors = Descriptors {
            limit: 400,
            replicas: 0,
        };
        let limits = (&config, ActiveShards::new(1, 1), descriptors);
        let mut acceptor = Acceptor::new(1);
        acceptor.limits = ConnectionLimits::new(1, 1);
        acceptor.limits.per_listener = vec![299];
        let source = (0, IpAddr::from([127, 0, 0, 1]));
        let admitted = [Origin::PushLink, Origin::PushLink, Origin::Node].map(|origin| {
            let image = Image::default();
            (acceptor.admit_candidate(at_us(0), source, (origin, true), limits, &image)).is_ok()
        });
        assert_eq!(admitted, [true, false, true]);
    }
}
