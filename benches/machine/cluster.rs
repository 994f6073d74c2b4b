//! Several machines of one shard each on one thread, with a common clock and in-memory sockets between them.
//!
//! The cluster carries bytes and knows no protocol. Brokers take turns, one round each, and what a round has sent arrives
//! before the next broker's round. As in production, a broker is asked for its deadline after every round. The first
//! brokers are also the controllers.

#![allow(dead_code)] // not every user of the machine replicates

use super::{Machine, Nobody, PORT, ROUND_US, Wire, at};
use millstream::config::Address;
use millstream::io::{Outcome, Socket, Token};
use millstream::metadata::Image;
use millstream::server::Seat;
use millstream::types::Uuid;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// The brokers' ports count up from [`PORT`], and the controllers' down from this one.
const CONTROLLER_PORT: u16 = PORT - 1;
/// How long [`Cluster::run_until`] waits, on the cluster's clock.
const TIMEOUT_US: u64 = 60_000_000;

/// An operation that concerns another machine.
pub(super) enum NetworkEvent {
    /// To that port.
    Connect(Token, u16),
    /// That socket has output.
    Sent(i32),
    /// Of that socket.
    Shutdown(i32),
}

impl Wire {
    pub(super) fn sent_event(&self, socket: &Socket) -> Option<NetworkEvent> {
        self.remote.map(|_| NetworkEvent::Sent(socket.number()))
    }
}

/// A connection's end at a broker: the broker's index, which is its node id, and the socket.
pub type Connection = (usize, i32);

/// The brokers and their clock.
pub struct Cluster {
    machines: Vec<Machine>,
    /// By broker: when its next timer is due.
    deadlines_us: Vec<u64>,
    now_us: u64,
    /// A broker that gets no round, like a process that is stopped.
    pub frozen: Option<usize>,
    /// Called after each round of any broker.
    pub after_round: fn(),
}

impl Cluster {
    /// Starts so many brokers in new directories below `parent`, and runs until all are ready.
    pub fn start(parent: &Path, brokers: usize) -> Cluster {
        let mut machines = Vec::new();
        for index in 0..brokers {
            let cluster_id = machines
                .first()
                .map(|first: &Machine| first.rounds[0].worker().cluster_id().to_string());
            machines.push(start_node(parent, (index, 1), cluster_id, &[]));
        }
        Cluster::of(machines)
    }

    /// The same for so many nodes that are both brokers and voters.
    pub fn start_quorum(parent: &Path, voters: usize, settings: &[(&str, &str)]) -> Cluster {
        let cluster_id = || Some(Uuid([1; 16]).to_string());
        let start = |index| start_node(parent, (index, voters), cluster_id(), settings);
        Cluster::of((0..voters).map(start).collect())
    }

    fn of(machines: Vec<Machine>) -> Cluster {
        let clocks = machines.iter().map(|it| it.kernel.now.monotonic_us);
        let mut cluster = Cluster {
            now_us: clocks.max().expect("a cluster has a broker"),
            deadlines_us: vec![0; machines.len()],
            machines,
            frozen: None,
            after_round: || {},
        };
        cluster.run_until("all brokers are ready", |cluster| {
            cluster
                .machines
                .iter()
                .all(|it| it.rounds[0].worker().is_ready())
        });
        cluster
    }

    /// The controller's committed metadata.
    pub fn metadata(&self) -> &Image {
        self.machines[0].metadata()
    }

    /// The metadata that a broker shows its clients.
    pub fn metadata_of(&self, broker: usize) -> &Image {
        self.machines[broker].metadata()
    }

    /// The monotonic clock.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// A client connects. Its responses are kept, in a buffer of this initial capacity.
    pub fn connect(&mut self, broker: usize, capacity: usize) -> Connection {
        let connection = self.accept(PORT + broker as u16).expect("it listens");
        self.run();
        self.wire(connection).output.reserve(capacity);
        connection
    }

    /// Queues bytes for the broker's next round.
    pub fn send(&mut self, (broker, socket): Connection, bytes: &[u8]) {
        self.machines[broker].send(socket, bytes);
    }

    /// All that a client has received.
    pub fn received(&self, (broker, socket): Connection) -> &[u8] {
        &self.machines[broker].kernel.sockets[&socket].output
    }

    /// Sends a request, runs until there is a response, and takes all that the client has received.
    pub fn ask(&mut self, connection: Connection, request: &[u8]) -> Vec<u8> {
        self.send(connection, request);
        self.run_until("a response", |it| !it.received(connection).is_empty());
        self.wire(connection).output.split_off(0)
    }

    /// Runs until all brokers are idle and the condition holds. Until it does, the clock skips to the next timer.
    pub fn run_until(&mut self, expected: &str, holds: impl Fn(&Cluster) -> bool) {
        let timeout_us = self.now_us + TIMEOUT_US;
        self.run();
        while !holds(self) {
            self.now_us = self.next_deadline_us();
            assert!(self.now_us < timeout_us, "timed out: {expected}");
            self.run();
        }
    }

    /// Runs until the clock has reached that time.
    pub fn run_to(&mut self, time_us: u64) {
        self.run();
        while self.next_deadline_us() < time_us {
            self.now_us = self.next_deadline_us();
            self.run();
        }
        self.now_us = self.now_us.max(time_us);
    }

    fn next_deadline_us(&self) -> u64 {
        let running = (0..self.machines.len()).filter(|broker| self.frozen != Some(*broker));
        running.fold(u64::MAX, |due_us, broker| {
            due_us.min(self.deadlines_us[broker])
        })
    }

    /// Runs until no broker has an event or a timer that is due.
    fn run(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for broker in 0..self.machines.len() {
                let (machine, deadline_us) =
                    (&mut self.machines[broker], &mut self.deadlines_us[broker]);
                if machine.kernel.awake == 0 && *deadline_us > self.now_us
                    || self.frozen == Some(broker)
                {
                    continue;
                }
                machine.kernel.now = at(self.now_us);
                machine.round(0, Some(*deadline_us));
                *deadline_us = machine.rounds[0]
                    .worker()
                    .poll_timeout()
                    .unwrap_or(u64::MAX);
                (self.after_round)();
                self.now_us += ROUND_US;
                self.deliver(broker);
                is_busy = true;
            }
        }
    }

    fn deliver(&mut self, broker: usize) {
        while !self.machines[broker].kernel.network.is_empty() {
            match self.machines[broker].kernel.network.remove(0) {
                NetworkEvent::Connect(token, port) => {
                    let socket = self
                        .link(broker, port)
                        .ok_or(ErrorKind::ConnectionRefused.into());
                    self.machines[broker]
                        .kernel
                        .complete(0, token, Outcome::Connecting(socket));
                }
                NetworkEvent::Sent(socket) => self.transfer((broker, socket)),
                NetworkEvent::Shutdown(socket) => {
                    let local = (broker, socket);
                    for end in self.wire(local).remote.into_iter().chain([local]) {
                        self.wire(end).is_closed = true;
                        // Completes a poll.
                        self.send(end, &[]);
                    }
                }
            }
        }
    }

    /// Moves a socket's output to the input of its other end.
    fn transfer(&mut self, from: Connection) {
        let wire = self.wire(from);
        if let Some(to) = wire.remote.filter(|_| !wire.output.is_empty()) {
            let mut bytes = std::mem::take(&mut wire.output);
            self.send(to, &bytes);
            bytes.clear();
            self.wire(from).output = bytes;
        }
    }

    /// Connects a new socket of that broker to a port.
    fn link(&mut self, broker: usize, port: u16) -> Option<Socket> {
        let remote = self.accept(port)?;
        let local = (broker, self.machines[broker].kernel.open_socket());
        self.wire(remote).remote = Some(local);
        self.wire(local).remote = Some(remote);
        self.wire(local).keeps_output = true;
        Some(Socket::new(local.1, Arc::new(Nobody)))
    }

    fn accept(&mut self, port: u16) -> Option<Connection> {
        let broker = usize::from(
            port.checked_sub(PORT)
                .unwrap_or_else(|| CONTROLLER_PORT - port),
        );
        let machine = &mut self.machines[broker];
        let connection = (broker, machine.queue_connection(port)?);
        self.wire(connection).keeps_output = true;
        Some(connection)
    }

    fn wire(&mut self, (broker, socket): Connection) -> &mut Wire {
        self.machines[broker]
            .kernel
            .sockets
            .get_mut(&socket)
            .expect("it is connected")
    }
}

/// Without a `controller` to join, the broker becomes it.
/// The first `voters` nodes are controllers. One without a cluster id is the only one.
fn start_node(
    parent: &Path,
    (index, voters): (usize, usize),
    cluster_id: Option<String>,
    settings: &[(&str, &str)],
) -> Machine {
    let address = |voter: usize| Address {
        host: "127.0.0.1".into(),
        port: CONTROLLER_PORT - voter as u16,
    };
    let servers = Vec::from_iter((0..voters).map(address));
    let mut ports = vec![PORT + index as u16];
    let mut listeners = format!("PLAINTEXT://127.0.0.1:{}", ports[0]);
    let mut roles = "broker";
    if let Some(own) = servers.get(index) {
        ports.push(own.port);
        listeners += &format!(",CONTROLLER://{own}");
        roles = "broker,controller";
    }
    let list = Vec::from_iter(servers.iter().map(Address::to_string)).join(",");
    let own = [
        ("node.id", &*index.to_string()),
        ("process.roles", roles),
        ("listeners", &*listeners),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", &*list),
    ];
    let seat = cluster_id.map(|cluster_id| Seat {
        servers,
        cluster_id,
    });
    Machine::start_node(parent, 1, &[&own, settings].concat(), &ports, seat)
}
