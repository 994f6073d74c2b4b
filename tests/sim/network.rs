//! A network in memory that delays, cuts into segments, pushes back and resets. The fault model
//! stands in `main.rs`.
//!
//! A connection is two pipes. A pipe has bytes on their way (events of the world), bytes that have
//! arrived unread, and a window that bounds both together. A broker's end is driven by operations;
//! an actor's end by commands of its [`Actor`](crate::world::Actor), to which happenings are told.
//! Who is called, a broker or an actor, is found by address; a broker's host is its IP address.
//! What must happen later is put on `schedule`; sockets of which the readiness may have changed are
//! put on `touched`.
//!
//! Between two hosts the way can be cut, each direction by itself, and takes longer if it is made to. What meets a
//! cut waits there, as TCP sends it again, and arrives when the way has healed. A way may have a limited bandwidth, which
//! its busy connections share. Actors share one host, [`ACTORS`].

use crate::disk::Closed;
use crate::random::Random;
use crate::weather::NetworkWeather;
use bytes::{Bytes, BytesMut};
use millstream::io::{Interest, Socket};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{Error, Read, Result};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// A connection, as its client names it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Link(pub u64);

/// How a connection ended for its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// The broker closed it in order.
    Closed,
    /// The broker closed it while it had bytes unread, or received bytes after that.
    ResetByBroker,
    /// The network or a crash cut it.
    Cut,
}

/// What a client is told of its connections.
#[derive(Debug)]
pub enum Told {
    /// It stands.
    Connected(Link),
    /// Nobody listens.
    Refused(Link),
    /// A broker has connected to an address that this actor serves.
    Called(Link),
    /// Bytes from the broker.
    Received(Link, Vec<u8>),
    /// It is over.
    Ended(Link, Ending),
}

/// What happens in the network at a later time.
#[derive(Debug)]
pub enum Happening {
    /// A connection attempt reaches the end that is called.
    Knock(Link),
    /// The end that called learns the answer.
    Answer(Link, bool),
    /// Bytes reach an end.
    Data(Link, Side, Vec<u8>),
    /// The end of a stream reaches an end.
    Fin(Link, Side),
    /// A reset reaches an end.
    Reset(Link, Side, Ending),
    /// The other end has read so many bytes: room for more.
    Room(Link, Side, u64),
    /// The client gets to read.
    ClientReads(Link),
    /// 200 ms after a send with MSG_MORE to that end.
    Uncork(Link, Side),
}

/// An end of a connection; of a pipe, the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// A broker's.
    Broker,
    /// An actor's, or that of a broker that has called another one.
    Client,
}

impl Side {
    const BOTH: [Side; 2] = [Side::Broker, Side::Client];

    fn other(self) -> Side {
        match self {
            Side::Broker => Side::Client,
            Side::Client => Side::Broker,
        }
    }
}

/// Where actors are, unless they serve another address.
pub const ACTORS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// From one host to another.
pub type Way = (IpAddr, IpAddr);

/// A firewall rule against what one host sends to one port of another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Filter {
    /// The host that connects.
    pub from: IpAddr,
    /// The listener.
    pub to: SocketAddr,
    /// Packets are answered with a reset. Otherwise they are dropped, and their senders wait.
    pub rejects: bool,
}

/// Bytes of one segment at most, before the network's weather cuts it smaller.
const SEGMENT_BYTES: usize = 16 * 1024;
const UNCORK_US: u64 = 200_000;

/// All connections of the simulated machine.
pub struct Network {
    weather: NetworkWeather,
    random: Random,
    /// What to do later: (when, what).
    pub schedule: Vec<(u64, Happening)>,
    /// Sockets that may have become ready.
    pub touched: Vec<i32>,
    /// What to tell which actor.
    pub told: Vec<(usize, Told)>,
    closed: Arc<Closed>,
    sockets: BTreeMap<i32, Kind>,
    sockets_made: i32,
    connections: BTreeMap<Link, Connection>,
    /// Actors that are called at these addresses.
    serving: BTreeMap<SocketAddr, usize>,
    links_made: u64,
    cut_ways: BTreeSet<Way>,
    filters: BTreeSet<Filter>,
    /// Connections on which nothing reaches the client.
    stalled: BTreeSet<Link>,
    /// What has met a cut or a stall, in order.
    held: Vec<(Way, Happening)>,
    /// Microseconds that a way takes beside what the weather says.
    detours: BTreeMap<Way, u64>,
    bandwidths: BTreeMap<Way, Bandwidth>,
    /// Count of resets that the network made.
    pub resets: u64,
}

/// The limit of a way.
struct Bandwidth {
    bytes_per_second: u64,
    /// Until when each connection is sending, in microseconds.
    busy_until_us: BTreeMap<Link, u64>,
}

impl Bandwidth {
    /// Queues bytes behind those of their connection, and returns when they have left.
    fn transmit(&mut self, link: Link, bytes: u64, now_us: u64) -> u64 {
        self.busy_until_us.retain(|_, until_us| *until_us > now_us);
        let others = self.busy_until_us.keys().filter(|it| **it != link).count() as u64;
        let until_us = self.busy_until_us.entry(link).or_insert(now_us);
        *until_us += bytes * (others + 1) * 1_000_000 / self.bytes_per_second;
        *until_us
    }
}

enum Kind {
    Listener {
        address: SocketAddr,
        open: bool,
        backlog: VecDeque<Link>,
    },
    Connection(Link, Side),
}

/// The owner of the client's end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Client {
    Actor(usize),
    Host(IpAddr),
}

struct Connection {
    /// Whom it was to reach.
    address: SocketAddr,
    /// Which end that is.
    called: Side,
    /// The owner of the broker's end.
    host: IpAddr,
    client_is: Client,
    to_broker: Pipe,
    to_client: Pipe,
    broker: End,
    client: End,
    /// The client's bytes that did not fit the window yet.
    client_out: VecDeque<u8>,
    client_half_closes: bool,
    client_reads_at: Option<u64>,
    slow: bool,
    /// The network or a crash has cut it: however it ends, that is why.
    cut: bool,
}

#[derive(Default)]
struct Pipe {
    arrived: VecDeque<u8>,
    corked: Vec<u8>,
    used: u64,
    last_us: u64,
    fin_sent: bool,
    fin_arrived: bool,
    /// Cut: a segment was lost, so nothing behind it arrives.
    broken: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    /// Called, and not accepted yet.
    Waiting,
    /// A broker's that has called and has no answer yet.
    Calling(i32),
    /// A broker's that has called where nobody listens.
    Refused(i32),
    /// A socket of a broker, or 0 for an actor.
    Open(i32),
    /// Shut down by its broker, still held.
    ShutDown(i32),
    /// The reset has been seen; the error is still to be told.
    Reset(i32),
    Gone,
}

impl Network {
    /// No connection, nobody listening.
    pub fn new(weather: NetworkWeather, random: Random) -> Network {
        Network {
            weather,
            random,
            schedule: Vec::new(),
            touched: Vec::new(),
            told: Vec::new(),
            closed: Arc::new(Closed::default()),
            sockets: BTreeMap::new(),
            sockets_made: 0,
            connections: BTreeMap::new(),
            serving: BTreeMap::new(),
            links_made: 0,
            cut_ways: BTreeSet::new(),
            filters: BTreeSet::new(),
            stalled: BTreeSet::new(),
            held: Vec::new(),
            detours: BTreeMap::new(),
            bandwidths: BTreeMap::new(),
            resets: 0,
        }
    }

    /// Changes delays and faults.
    pub fn set_weather(&mut self, weather: NetworkWeather) {
        if weather.slow_reader_one_in == 0 {
            for connection in self.connections.values_mut() {
                connection.slow = false;
            }
        }
        self.weather = weather;
    }

    /// A listening socket for a broker.
    pub fn listen(&mut self, address: SocketAddr) -> Socket {
        self.socket(Kind::Listener {
            address,
            open: true,
            backlog: VecDeque::new(),
        })
    }

    /// Sockets of brokers that are still open, listeners not counted.
    pub fn open_sockets(&self) -> usize {
        let is_connection = |kind: &&Kind| matches!(kind, Kind::Connection(..));
        self.sockets.values().filter(is_connection).count()
    }

    /// Whether that connection's client reads slowly.
    pub fn is_slow(&self, link: Link) -> bool {
        self.connections[&link].slow
    }

    /// The address that a connection was made to.
    pub fn called_address(&self, link: Link) -> SocketAddr {
        self.connections[&link].address
    }

    fn socket(&mut self, kind: Kind) -> Socket {
        self.sockets_made += 1;
        self.sockets.insert(self.sockets_made, kind);
        Socket::new(self.sockets_made, self.closed.clone())
    }

    fn latency(&mut self) -> u64 {
        self.weather.latency.draw(&mut self.random)
    }

    fn detour(&self, way: Way) -> u64 {
        self.detours.get(&way).copied().unwrap_or(0)
    }

    fn next_link(&mut self) -> Link {
        self.links_made += 1;
        Link(self.links_made)
    }

    /// A connection attempt is on its way.
    fn call(&mut self, link: Link, connection: Connection, now_us: u64) {
        let way = connection.way(connection.called);
        self.connections.insert(link, connection);
        let at = now_us + self.latency() + self.detour(way);
        self.schedule.push((at, Happening::Knock(link)));
    }

    // -- ways

    /// Nothing arrives by that way until it is healed.
    pub fn cut_way(&mut self, way: Way) {
        self.cut_ways.insert(way);
    }

    /// What is sent by that way takes so much longer, microseconds.
    pub fn slow_way(&mut self, way: Way, us: u64) {
        self.detours.insert(way, us);
    }

    /// That way carries so many bytes per second, or any number.
    pub fn limit_way(&mut self, way: Way, bytes_per_second: Option<u64>) {
        match bytes_per_second {
            Some(bytes_per_second) => {
                let bandwidth = Bandwidth {
                    bytes_per_second,
                    busy_until_us: BTreeMap::new(),
                };
                self.bandwidths.insert(way, bandwidth)
            }
            None => self.bandwidths.remove(&way),
        };
    }

    /// That way is as it was. What has waited there arrives now, before all that was sent later.
    pub fn heal_way(&mut self, way: Way, now_us: u64) {
        self.cut_ways.remove(&way);
        self.detours.remove(&way);
        self.release(way, now_us);
    }

    /// The rule applies to new and to open connections.
    pub fn add_filter(&mut self, filter: Filter) {
        self.filters.insert(filter);
    }

    /// Breaks the open connections that the rule applies to. Both ends hear of it at once, as when a proxy between them ends.
    pub fn close_connections(&mut self, filter: Filter) {
        let open = self.connections.iter().filter(|(_, connection)| {
            connection.client_is == Client::Host(filter.from) && connection.address == filter.to
        });
        for link in Vec::from_iter(open.map(|(link, _)| *link)) {
            self.connection_mut(link).cut = true;
            self.reset_arrives(link, Side::Broker, Ending::Cut);
            self.reset_arrives(link, Side::Client, Ending::Cut);
        }
    }

    /// What the rule has dropped is sent again, and arrives now.
    pub fn remove_filter(&mut self, filter: Filter, now_us: u64) {
        self.filters.remove(&filter);
        self.release((filter.from, filter.to.ip()), now_us);
    }

    /// The rule that meets something on its way to a listener's host, and its connection.
    fn filter_of(&self, what: &Happening) -> Option<(Filter, Link)> {
        let (Happening::Knock(link)
        | Happening::Data(link, Side::Broker, _)
        | Happening::Fin(link, Side::Broker)
        | Happening::Reset(link, Side::Broker, _)
        | Happening::Room(link, Side::Client, _)) = what
        else {
            return None;
        };
        let connection = &self.connections[link];
        let applies = |filter: &&Filter| {
            connection.client_is == Client::Host(filter.from) && connection.address == filter.to
        };
        Some((*self.filters.iter().find(applies)?, *link))
    }

    fn connection_mut(&mut self, link: Link) -> &mut Connection {
        self.connections
            .get_mut(&link)
            .expect("never removed early")
    }

    /// The sender gets a reset, and the listener's end hears nothing more until it sends something itself.
    fn reject(&mut self, link: Link, what: &Happening, now_us: u64) {
        let connection = self.connection_mut(link);
        connection.to_broker.broken = true;
        if matches!(what, Happening::Knock(_)) {
            connection.broker = End::Gone;
            let at = now_us + self.latency();
            self.schedule.push((at, Happening::Answer(link, false)));
        } else if !matches!(what, Happening::Reset(..)) {
            self.reset(link, Side::Client, now_us, Ending::Cut);
        }
    }

    /// Stalls the responses on the `nth` oldest open connection from `host` to `address`, if there is one.
    pub fn stall(&mut self, host: IpAddr, address: SocketAddr, nth: usize) -> Option<Link> {
        let mut open = self.connections.iter().filter(|(_, connection)| {
            connection.client_is == Client::Host(host)
                && connection.address == address
                && matches!(connection.client, End::Open(_))
        });
        let (link, _) = open.nth(nth)?;
        self.stalled.insert(*link);
        Some(*link)
    }

    /// Ends a stall.
    pub fn resume(&mut self, link: Link, now_us: u64) {
        self.stalled.remove(&link);
        self.release(self.connections[&link].way(Side::Client), now_us);
    }

    /// Delivers what is held on that way, unless it is still cut or stalled.
    fn release(&mut self, way: Way, now_us: u64) {
        let held = self.held.extract_if(.., |(its, _)| *its == way);
        for (_, what) in held.collect::<Vec<_>>() {
            self.happen(what, now_us);
        }
    }

    /// All ways are as they were.
    pub fn heal_all(&mut self, now_us: u64) {
        self.bandwidths.clear();
        for filter in self.filters.clone() {
            self.remove_filter(filter, now_us);
        }
        for link in self.stalled.clone() {
            self.resume(link, now_us);
        }
        let ways = self.cut_ways.iter().chain(self.detours.keys());
        for way in ways.copied().collect::<BTreeSet<_>>() {
            self.heal_way(way, now_us);
        }
    }

    /// The way that something takes which is about to arrive.
    fn way_of(&self, what: &Happening) -> Option<Way> {
        let (link, to) = match what {
            Happening::Knock(link) => (link, self.connections[link].called),
            Happening::Answer(link, _) => (link, self.connections[link].called.other()),
            Happening::Data(link, side, _)
            | Happening::Fin(link, side)
            | Happening::Reset(link, side, _) => (link, *side),
            Happening::Room(link, side, _) => (link, side.other()),
            Happening::ClientReads(_) | Happening::Uncork(..) => return None,
        };
        Some(self.connections[link].way(to))
    }

    // -- an actor's end

    /// A client wants a connection to a broker.
    pub fn connect(&mut self, actor: usize, address: SocketAddr, now_us: u64) -> Link {
        let link = self.next_link();
        let slow = self.random.one_in(self.weather.slow_reader_one_in);
        let client = (Client::Actor(actor), End::Open(0));
        let mut connection =
            Connection::new(address, Side::Broker, (address.ip(), End::Waiting), client);
        connection.slow = slow;
        self.call(link, connection, now_us);
        link
    }

    /// Brokers that connect to that address reach this actor.
    pub fn serve(&mut self, actor: usize, address: SocketAddr) {
        self.serving.insert(address, actor);
    }

    /// A client sends; what does not fit the window waits.
    pub fn client_send(&mut self, link: Link, bytes: &[u8], now_us: u64) {
        let Some(connection) = self.connections.get_mut(&link) else {
            return;
        };
        if connection.client == End::Open(0) {
            connection.client_out.extend(bytes);
            self.pump(link, now_us);
        }
    }

    /// A client has nothing more to send, and still reads.
    pub fn client_half_close(&mut self, link: Link, now_us: u64) {
        if let Some(connection) = self.connections.get_mut(&link) {
            connection.client_half_closes = true;
            self.pump(link, now_us);
        }
    }

    /// A client is done with it, or rather breaks it off.
    pub fn client_close(&mut self, link: Link, abruptly: bool, now_us: u64) {
        let Some(connection) = self.connections.get_mut(&link) else {
            return;
        };
        if connection.client != End::Open(0) {
            return;
        }
        connection.client = End::Gone;
        if abruptly || !connection.to_client.arrived.is_empty() {
            let at = now_us + self.latency();
            self.schedule
                .push((at, Happening::Reset(link, Side::Broker, Ending::Cut)));
        } else {
            connection.client_half_closes = true;
            self.pump(link, now_us);
        }
    }

    /// Sends what the window takes of a client's bytes.
    fn pump(&mut self, link: Link, now_us: u64) {
        let window = self.weather.window_bytes;
        loop {
            let connection = self.connections.get_mut(&link).expect("the caller has it");
            let pipe = &mut connection.to_broker;
            let room = window.saturating_sub(pipe.used) as usize;
            let count = room.min(connection.client_out.len()).min(SEGMENT_BYTES);
            if count == 0 {
                let done = connection.client_out.is_empty();
                if done && connection.client_half_closes && !pipe.fin_sent {
                    pipe.fin_sent = true;
                    self.fly(
                        link,
                        Side::Broker,
                        now_us,
                        Happening::Fin(link, Side::Broker),
                    );
                }
                return;
            }
            pipe.used += count as u64;
            let bytes = take_front(&mut connection.client_out, count);
            let data = Happening::Data(link, Side::Broker, bytes);
            self.fly(link, Side::Broker, now_us, data);
        }
    }

    /// Puts something on its way, behind all that is on the same way.
    fn fly(&mut self, link: Link, to: Side, now_us: u64, what: Happening) {
        let way = self.connections[&link].way(to);
        let latency = self.latency() + self.detour(way);
        let sent_us = match (&what, self.bandwidths.get_mut(&way)) {
            (Happening::Data(.., bytes), Some(it)) => it.transmit(link, bytes.len() as u64, now_us),
            _ => now_us,
        };
        let connection = self.connections.get_mut(&link).expect("the caller has it");
        let pipe = connection.pipe(to);
        pipe.last_us = pipe.last_us.max(sent_us + latency);
        self.schedule.push((pipe.last_us, what));
    }

    // -- time

    /// What was scheduled happens.
    pub fn happen(&mut self, what: Happening, now_us: u64) {
        if !self.filters.is_empty()
            && let Some((filter, link)) = self.filter_of(&what)
        {
            if filter.rejects {
                return self.reject(link, &what, now_us);
            }
            return self.held.push(((filter.from, filter.to.ip()), what));
        }
        let is_stalled = matches!(
            &what,
            Happening::Data(link, Side::Client, _) | Happening::Fin(link, Side::Client) if self.stalled.contains(link)
        );
        if (is_stalled || !self.cut_ways.is_empty())
            && let Some(way) = self.way_of(&what)
            && (is_stalled || self.cut_ways.contains(&way))
        {
            return self.held.push((way, what));
        }
        match what {
            Happening::Knock(link) => self.knock(link, now_us),
            Happening::Answer(link, accepted) => self.answer(link, accepted),
            Happening::Data(link, side, bytes) => self.data(link, side, bytes, now_us),
            Happening::Fin(link, side) => {
                let connection = self.connection_mut(link);
                if connection.pipe(side).broken {
                    return;
                }
                connection.pipe(side).fin_arrived = true;
                self.arrived(link, side, now_us);
            }
            Happening::Reset(link, side, ending) => self.reset_arrives(link, side, ending),
            Happening::Room(link, side, count) => {
                let connection = self.connection_mut(link);
                connection.pipe(side).used -= count;
                let writer = side.other();
                match connection.actor(writer) {
                    Some(_) => self.pump(link, now_us),
                    None => self.touch(link, writer),
                }
            }
            Happening::ClientReads(link) => self.client_reads(link, now_us),
            Happening::Uncork(link, to) => self.flush(link, to, now_us),
        }
    }

    /// The caller hears whether anything listens there.
    fn answer(&mut self, link: Link, accepted: bool) {
        let connection = self.connection_mut(link);
        let caller = connection.called.other();
        let actor = connection.actor(caller);
        let end = connection.end_mut(caller);
        match (*end, actor) {
            (End::Open(0), Some(actor)) => {
                let told = if accepted {
                    Told::Connected(link)
                } else {
                    *end = End::Gone;
                    Told::Refused(link)
                };
                self.told.push((actor, told));
            }
            (End::Calling(number), None) => {
                *end = match accepted {
                    true => End::Open(number),
                    false => End::Refused(number),
                };
                self.touched.push(number);
            }
            // It has given up.
            _ => {}
        }
    }

    /// A connection attempt reaches an actor, if it still serves that address; whether it does.
    fn reach_actor(&mut self, link: Link) -> bool {
        let connection = &self.connections[&link];
        let actor = self.serving.get(&connection.address).copied();
        let is_there = connection.client == End::Open(0);
        let Some(actor) = actor.filter(|_| is_there) else {
            return false;
        };
        self.told.push((actor, Told::Called(link)));
        true
    }

    fn reach_broker(&mut self, link: Link) -> bool {
        let wanted = self.connections[&link].address;
        let listener = self
            .sockets
            .iter_mut()
            .find_map(|(number, kind)| match kind {
                Kind::Listener {
                    address,
                    open: true,
                    backlog,
                } if *address == wanted => Some((*number, backlog)),
                _ => None,
            });
        let Some((number, backlog)) = listener else {
            return false;
        };
        backlog.push_back(link);
        self.touched.push(number);
        true
    }

    fn knock(&mut self, link: Link, now_us: u64) {
        let called = self.connections[&link].called;
        let accepted = match called {
            Side::Broker => self.reach_broker(link),
            Side::Client => self.reach_actor(link),
        };
        if !accepted {
            let connection = self.connections.get_mut(&link).expect("just made");
            *connection.end_mut(called) = End::Gone;
        }
        let back = self.connections[&link].way(called.other());
        let at = now_us + self.latency() + self.detour(back);
        self.schedule.push((at, Happening::Answer(link, accepted)));
    }

    fn data(&mut self, link: Link, side: Side, bytes: Vec<u8>, now_us: u64) {
        if self.connection_mut(link).pipe(side).broken {
            return;
        }
        if self.random.one_in(self.weather.reset_one_in) {
            self.connection_mut(link).pipe(side).broken = true;
            self.cut(link, now_us);
            return;
        }
        let connection = self.connection_mut(link);
        match connection.end(side) {
            End::Waiting | End::Calling(_) | End::Open(_) => {
                connection.pipe(side).arrived.extend(bytes);
                self.arrived(link, side, now_us);
            }
            // A shut down socket takes no more, and one that is gone answers with a reset.
            End::ShutDown(_) | End::Gone => {
                let ending = match side {
                    Side::Broker => Ending::ResetByBroker,
                    Side::Client => Ending::Cut,
                };
                self.reset(link, side.other(), now_us, ending);
            }
            End::Reset(_) | End::Refused(_) => {}
        }
    }

    /// An end has something to read.
    fn arrived(&mut self, link: Link, side: Side, now_us: u64) {
        match self.connections[&link].actor(side) {
            Some(_) => self.client_may_read(link, now_us),
            None => self.touch(link, side),
        }
    }

    /// The network breaks a connection: both ends hear of it, each in its time.
    pub fn cut(&mut self, link: Link, now_us: u64) {
        self.resets += 1;
        let connection = self.connections.get_mut(&link);
        connection.expect("never removed early").cut = true;
        for side in [Side::Broker, Side::Client] {
            let at = now_us + self.latency();
            self.schedule
                .push((at, Happening::Reset(link, side, Ending::Cut)));
        }
    }

    fn reset_arrives(&mut self, link: Link, side: Side, ending: Ending) {
        let lose_unread = self.random.one_in(2);
        let connection = self.connection_mut(link);
        let Some(actor) = connection.actor(side) else {
            let end = connection.end_mut(side);
            match *end {
                End::Open(number) | End::Calling(number) => *end = End::Reset(number),
                End::Waiting => *end = End::Reset(0),
                End::ShutDown(_) | End::Reset(_) | End::Refused(_) | End::Gone => return,
            }
            if lose_unread {
                connection.pipe(side).arrived.clear();
            }
            return self.touch(link, side);
        };
        if connection.client == End::Open(0) {
            let ending = if connection.cut { Ending::Cut } else { ending };
            connection.client = End::Gone;
            connection.client_out.clear();
            self.told.push((actor, Told::Ended(link, ending)));
        }
    }

    fn client_may_read(&mut self, link: Link, now_us: u64) {
        let connection = self.connection_mut(link);
        if connection.client_reads_at.is_none() {
            let wait = if connection.slow {
                self.random.between(1_000, 60_000)
            } else {
                self.random.between(1, 50)
            };
            let connection = self.connections.get_mut(&link).expect("just had it");
            connection.client_reads_at = Some(now_us + wait);
            self.schedule
                .push((now_us + wait, Happening::ClientReads(link)));
        }
    }

    fn client_reads(&mut self, link: Link, now_us: u64) {
        let short = self.random.one_in(self.weather.short_receive_one_in);
        let some = self.random.between(1, 4_000) as usize;
        let connection = self.connection_mut(link);
        connection.client_reads_at = None;
        let Some(actor) = connection.actor(Side::Client) else {
            unreachable!("only actors read at times of their own");
        };
        if connection.client != End::Open(0) {
            return;
        }
        let pipe = &mut connection.to_client;
        let count = if short || connection.slow {
            some.min(pipe.arrived.len())
        } else {
            pipe.arrived.len()
        };
        if count > 0 {
            let bytes = take_front(&mut pipe.arrived, count);
            let more = !pipe.arrived.is_empty() || pipe.fin_arrived;
            self.told.push((actor, Told::Received(link, bytes)));
            let at = now_us + self.latency();
            self.schedule
                .push((at, Happening::Room(link, Side::Client, count as u64)));
            if more {
                self.client_may_read(link, now_us);
            }
        } else if pipe.fin_arrived {
            let ending = if connection.cut {
                Ending::Cut
            } else {
                Ending::Closed
            };
            connection.client = End::Gone;
            self.told.push((actor, Told::Ended(link, ending)));
        }
    }

    fn touch(&mut self, link: Link, side: Side) {
        if let End::Open(number) | End::ShutDown(number) | End::Reset(number) =
            self.connections[&link].end(side)
        {
            self.touched.push(number);
        }
    }

    // -- a broker's end

    /// connect(2) without waiting, by the broker of that host.
    pub fn dial(&mut self, host: IpAddr, address: SocketAddr, now_us: u64) -> Socket {
        let link = self.next_link();
        let actor = self.serving.get(&address).copied();
        let side = match actor {
            Some(_) => Side::Broker,
            None => Side::Client,
        };
        let socket = self.socket(Kind::Connection(link, side));
        let calling = End::Calling(socket.number());
        let connection = match actor {
            Some(actor) => {
                let client = (Client::Actor(actor), End::Open(0));
                Connection::new(address, Side::Client, (host, calling), client)
            }
            None => {
                let client = (Client::Host(host), calling);
                Connection::new(address, Side::Broker, (address.ip(), End::Waiting), client)
            }
        };
        self.call(link, connection, now_us);
        socket
    }

    /// accept(2); `None` if nobody waits.
    pub fn accept(&mut self, listener: i32) -> Option<Result<(Socket, SocketAddr)>> {
        let Some(Kind::Listener { open, backlog, .. }) = self.sockets.get_mut(&listener) else {
            panic!("accept on socket {listener}, which does not listen");
        };
        if !*open {
            return Some(Err(Error::from_raw_os_error(libc::EINVAL)));
        }
        let link = *backlog.front()?;
        if self.random.one_in(self.weather.accept_error_one_in) {
            return Some(Err(Error::from_raw_os_error(libc::EMFILE)));
        }
        backlog.pop_front();
        let socket = self.socket(Kind::Connection(link, Side::Broker));
        let number = socket.number();
        let connection = self.connections.get_mut(&link).expect("it knocked");
        connection.broker = match connection.broker {
            End::Waiting => End::Open(number),
            _ => End::Reset(number),
        };
        let port = 40_000 + (link.0 % 20_000) as u16;
        let from = match connection.client_is {
            Client::Actor(_) => ACTORS,
            Client::Host(host) => host,
        };
        Some(Ok((socket, SocketAddr::new(from, port))))
    }

    /// Whether an accept would give something.
    pub fn has_backlog(&self, listener: i32) -> bool {
        match self.sockets.get(&listener) {
            Some(Kind::Listener { open, backlog, .. }) => !open || !backlog.is_empty(),
            _ => false,
        }
    }

    /// Whether the socket is ready, or falsely said to be.
    pub fn is_ready(&mut self, socket: i32, interest: Interest) -> bool {
        let window = self.weather.window_bytes;
        let (connection, side) = self.connection(socket);
        match (connection.end(side), interest) {
            (End::ShutDown(_) | End::Reset(_) | End::Refused(_), _) => true,
            (End::Calling(_), _) => false,
            (_, Interest::Readable) => {
                let pipe = connection.pipe(side);
                !pipe.arrived.is_empty() || pipe.fin_arrived
            }
            (_, Interest::Writable) => connection.pipe(side.other()).used <= window - window / 3,
        }
    }

    /// Whether to answer a poll although nothing is ready. Whether a connection stands is never told falsely.
    pub fn false_alarm(&mut self, socket: i32) -> bool {
        let is_drawn = self.random.one_in(self.weather.spurious_one_in);
        let is_calling = match self.sockets.get(&socket) {
            Some(Kind::Connection(link, side)) => {
                matches!(self.connections[link].end(*side), End::Calling(_))
            }
            _ => false,
        };
        is_drawn && !is_calling
    }

    /// recvmsg(2) without waiting.
    pub fn receive(&mut self, socket: i32, buffers: &mut [BytesMut], now_us: u64) -> Result<usize> {
        let spare: usize = buffers.iter().map(|b| b.capacity() - b.len()).sum();
        assert!(
            spare > 0,
            "a receive into no room at all looks like the end of the stream"
        );
        let short = self.random.one_in(self.weather.short_receive_one_in);
        let chance = self.random.next();
        let (link, side) = self.place(socket);
        let connection = self.connection_mut(link);
        let end = connection.end(side);
        let pipe = connection.pipe(side);
        match end {
            End::ShutDown(_) => return Ok(0),
            End::Calling(_) => return Err(Error::from_raw_os_error(libc::EAGAIN)),
            End::Refused(_) => return Err(Error::from_raw_os_error(libc::ECONNREFUSED)),
            End::Waiting | End::Open(_) | End::Reset(_) | End::Gone => {}
        }
        let mut count = pipe.arrived.len().min(spare);
        if count == 0 {
            return match end {
                End::Reset(_) => Err(Error::from_raw_os_error(libc::ECONNRESET)),
                _ if pipe.fin_arrived => Ok(0),
                _ => Err(Error::from_raw_os_error(libc::EAGAIN)),
            };
        }
        if short {
            count = 1 + (chance % count as u64) as usize;
        }
        let mut left = count;
        for buffer in buffers {
            let take = left.min(buffer.capacity() - buffer.len());
            let (front, back) = pipe.arrived.as_slices();
            let from_front = take.min(front.len());
            buffer.extend_from_slice(&front[..from_front]);
            buffer.extend_from_slice(&back[..take - from_front]);
            pipe.arrived.drain(..take);
            left -= take;
        }
        let at = now_us + self.latency();
        self.schedule
            .push((at, Happening::Room(link, side, count as u64)));
        Ok(count)
    }

    /// How many bytes a send may take now.
    pub fn send_room(&mut self, socket: i32) -> Result<usize> {
        let window = self.weather.window_bytes;
        let (connection, side) = self.connection(socket);
        match connection.end(side) {
            End::ShutDown(_) => return Err(Error::from_raw_os_error(libc::EPIPE)),
            End::Reset(_) => return Err(Error::from_raw_os_error(libc::ECONNRESET)),
            End::Refused(_) => return Err(Error::from_raw_os_error(libc::ECONNREFUSED)),
            End::Calling(_) => return Err(Error::from_raw_os_error(libc::EAGAIN)),
            End::Waiting | End::Open(_) | End::Gone => {}
        }
        let room = window.saturating_sub(connection.pipe(side.other()).used) as usize;
        if room == 0 {
            return Err(Error::from_raw_os_error(libc::EAGAIN));
        }
        if room > 1 && self.random.one_in(self.weather.short_send_one_in) {
            return Ok(self.random.between(1, room as u64 - 1) as usize);
        }
        Ok(room)
    }

    /// sendmsg(2) without waiting.
    pub fn send(&mut self, socket: i32, parts: &[Bytes], more: bool, now_us: u64) -> Result<usize> {
        let room = self.send_room(socket)?;
        let mut bytes = Vec::new();
        for part in parts {
            bytes.extend_from_slice(&part[..part.len().min(room - bytes.len())]);
        }
        Ok(self.sent(socket, bytes, more, now_us))
    }

    /// Takes bytes for which `send_room` said there is room.
    pub fn sent(&mut self, socket: i32, bytes: Vec<u8>, more: bool, now_us: u64) -> usize {
        let count = bytes.len();
        let (link, side) = self.place(socket);
        let to = side.other();
        let pipe = self.connection(socket).0.pipe(to);
        pipe.used += count as u64;
        pipe.corked.extend(bytes);
        if more {
            self.schedule
                .push((now_us + UNCORK_US, Happening::Uncork(link, to)));
        } else {
            self.flush(link, to, now_us);
        }
        count
    }

    fn flush(&mut self, link: Link, to: Side, now_us: u64) {
        let connection = self.connection_mut(link);
        let mut bytes = std::mem::take(&mut connection.pipe(to).corked);
        while !bytes.is_empty() {
            let rest = bytes.split_off(bytes.len().min(SEGMENT_BYTES));
            let data = Happening::Data(link, to, bytes);
            self.fly(link, to, now_us, data);
            bytes = rest;
        }
    }

    /// shutdown(2) both ways.
    pub fn shutdown(&mut self, socket: i32, now_us: u64) {
        if let Some(Kind::Listener { open, backlog, .. }) = self.sockets.get_mut(&socket) {
            *open = false;
            for link in std::mem::take(backlog) {
                self.close(link, Side::Broker, now_us);
            }
            self.touched.push(socket);
            return;
        }
        let (link, side) = self.place(socket);
        let end = self.connection(socket).0.end_mut(side);
        if let End::Open(number) | End::Calling(number) = *end {
            *end = End::ShutDown(number);
            self.fin(link, side.other(), now_us);
        }
        self.touched.push(socket);
    }

    fn fin(&mut self, link: Link, to: Side, now_us: u64) {
        self.flush(link, to, now_us);
        let connection = self.connection_mut(link);
        let pipe = connection.pipe(to);
        if !pipe.fin_sent {
            pipe.fin_sent = true;
            self.fly(link, to, now_us, Happening::Fin(link, to));
        }
    }

    /// Does what close(2) does for the sockets whose last holder is gone.
    pub fn close_dropped(&mut self, now_us: u64) {
        for number in self.closed.take() {
            match self.sockets.remove(&number) {
                None => {}
                Some(Kind::Listener { backlog, .. }) => {
                    for link in backlog {
                        self.close(link, Side::Broker, now_us);
                    }
                }
                Some(Kind::Connection(link, side)) => self.close(link, side, now_us),
            }
        }
    }

    fn close(&mut self, link: Link, side: Side, now_us: u64) {
        let connection = self.connection_mut(link);
        let was = std::mem::replace(connection.end_mut(side), End::Gone);
        let unread = !connection.pipe(side).arrived.is_empty();
        let other = side.other();
        match was {
            End::Waiting => self.reset(link, other, now_us, Ending::Cut),
            End::Open(_) | End::ShutDown(_) if unread => {
                self.reset(link, other, now_us, Ending::ResetByBroker);
            }
            End::Open(_) | End::ShutDown(_) | End::Calling(_) => self.fin(link, other, now_us),
            End::Reset(_) | End::Refused(_) | End::Gone => {}
        }
    }

    /// A reset may overtake what is on the same way.
    fn reset(&mut self, link: Link, side: Side, now_us: u64, ending: Ending) {
        let detour = match self.detour(self.connections[&link].way(side)) {
            0 => 0,
            us => self.random.below(us + 1),
        };
        let at = now_us + self.latency() + detour;
        self.schedule
            .push((at, Happening::Reset(link, side, ending)));
    }

    /// The process of a host's broker is gone: each peer hears of it, some after what was on its way,
    /// some before.
    pub fn crash(&mut self, host: IpAddr, now_us: u64) {
        let connections = &self.connections;
        self.sockets.retain(|_, kind| match kind {
            Kind::Listener { address, .. } => address.ip() != host,
            Kind::Connection(link, side) => connections[link].host(*side) != Some(host),
        });
        // Those of this host are no longer there; what others have closed is closed in order.
        self.close_dropped(now_us);
        let links: Vec<Link> = self.connections.keys().copied().collect();
        for (link, side) in links
            .into_iter()
            .flat_map(|link| Side::BOTH.map(|side| (link, side)))
        {
            let connection = self.connections.get_mut(&link).expect("just listed");
            if connection.host(side) != Some(host) {
                continue;
            }
            let was = std::mem::replace(connection.end_mut(side), End::Gone);
            let other = side.other();
            connection.cut = true;
            connection.pipe(other).corked.clear();
            if was != End::Gone || connection.end(other) != End::Gone {
                self.reset(link, other, now_us, Ending::Cut);
            }
        }
    }

    /// Which end of which connection a socket is.
    fn place(&self, socket: i32) -> (Link, Side) {
        match self.sockets.get(&socket) {
            Some(Kind::Connection(link, side)) => (*link, *side),
            _ => panic!("socket {socket} is not a connection"),
        }
    }

    fn connection(&mut self, socket: i32) -> (&mut Connection, Side) {
        let (link, side) = self.place(socket);
        let connection = self.connections.get_mut(&link);
        (connection.expect("never removed early"), side)
    }
}

impl Connection {
    fn new(
        address: SocketAddr,
        called: Side,
        (host, broker): (IpAddr, End),
        (client_is, client): (Client, End),
    ) -> Connection {
        Connection {
            address,
            called,
            host,
            client_is,
            to_broker: Pipe::default(),
            to_client: Pipe::default(),
            broker,
            client,
            client_out: VecDeque::new(),
            client_half_closes: false,
            client_reads_at: None,
            slow: false,
            cut: false,
        }
    }

    /// The actor at that end, if there is one.
    fn actor(&self, side: Side) -> Option<usize> {
        match (side, self.client_is) {
            (Side::Client, Client::Actor(actor)) => Some(actor),
            _ => None,
        }
    }

    /// The host of the broker at that end, if there is one.
    fn host(&self, side: Side) -> Option<IpAddr> {
        match (side, self.client_is) {
            (Side::Broker, _) => Some(self.host),
            (Side::Client, Client::Host(host)) => Some(host),
            (Side::Client, Client::Actor(_)) => None,
        }
    }

    /// From the other end to that one.
    fn way(&self, to: Side) -> Way {
        let host = |side| self.host(side).unwrap_or(ACTORS);
        (host(to.other()), host(to))
    }

    fn end(&self, side: Side) -> End {
        match side {
            Side::Broker => self.broker,
            Side::Client => self.client,
        }
    }

    fn end_mut(&mut self, side: Side) -> &mut End {
        match side {
            Side::Broker => &mut self.broker,
            Side::Client => &mut self.client,
        }
    }

    fn pipe(&mut self, to: Side) -> &mut Pipe {
        match to {
            Side::Broker => &mut self.to_broker,
            Side::Client => &mut self.to_client,
        }
    }
}

/// Removes the first bytes of a queue. Collecting a `drain` would copy them one by one.
fn take_front(queue: &mut VecDeque<u8>, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    queue.read_exact(&mut bytes).expect("the queue has them");
    bytes
}
