//! Simulated machines: a clock, one queue of what will happen, the shards of each machine's broker, and the
//! actors that use them. Most tests have one machine, [`ONLY`].
//!
//! Nothing happens but through the queue, which is ordered by time and, within a microsecond, by the
//! order of scheduling. So a seed decides everything: what differs between two runs of a seed is a
//! bug of the broker (a clock, an address, a randomly seeded map) or of this file.

mod meter;
mod operations;
mod shards;
mod show;

use crate::disk::{Crash, SimDisk};
use crate::network::{Happening, Link, Network, Told};
use crate::pipes::Pipes;
use crate::random::Random;
use crate::trace::{Trace, digest};
use crate::weather::{Concurrency, Weather};
pub use meter::{Meter, Work};
use millstream::io::Socket;
use millstream::metrics::LogReport;
use millstream::server::Worker;
use millstream::types::{Now, ShardId, Timestamp};
use operations::{Begun, Claim, InFlight};
use shards::Shard;
pub use shards::{Completions, Event, Node, SimHost};
use show::ShowTold;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

/// The calendar at the start of each run, milliseconds.
const EPOCH_MS: i64 = 1_750_000_000_000;
/// The first machine, which is the only one in most tests.
pub const ONLY: usize = 0;
/// Where its broker listens.
pub const BROKER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9092);
/// Events within one microsecond from which on the broker is taken to be spinning.
const SPINNING_EVENTS: u64 = 50_000;

/// Makes the shards of a broker from what is on the disk. Arguments: disk, listeners, seed, now.
pub type Boot<N> = Box<
    dyn FnMut(&Arc<SimDisk>, Vec<Socket>, u64, Now) -> Result<Vec<<N as Node>::Booted>, String>,
>;

/// Who uses the broker: a client.
pub trait Actor {
    /// The network has something for it.
    fn told(&mut self, told: Told, stage: &mut Stage<'_>);
    /// A time it asked for has come; `name` is its own.
    fn timer(&mut self, name: u64, stage: &mut Stage<'_>);
}

/// What an actor can do.
pub struct Stage<'a> {
    /// The clock.
    pub now_us: u64,
    /// Chance.
    pub random: &'a mut Random,
    /// Its connections.
    pub network: &'a mut Network,
    actor: usize,
    trace: &'a Rc<RefCell<Trace>>,
    timers: Vec<(u64, u64)>,
}

impl Stage<'_> {
    /// The calendar, milliseconds.
    pub fn wall_ms(&self) -> i64 {
        wall_ms(self.now_us)
    }

    /// Opens a connection to the broker at that address.
    pub fn connect(&mut self, address: SocketAddr) -> Link {
        self.network.connect(self.actor, address, self.now_us)
    }

    /// Takes the connections that a broker makes to that address.
    pub fn serve(&mut self, address: SocketAddr) {
        self.network.serve(self.actor, address);
    }

    /// Sends bytes on a connection; on one that is over they vanish.
    pub fn send(&mut self, link: Link, bytes: &[u8]) {
        self.note(format_args!(
            "{link:?} sends {} #{:x}",
            bytes.len(),
            digest(bytes)
        ));
        self.network.client_send(link, bytes, self.now_us);
    }

    /// Asks for a call of `timer(name)` after so many microseconds.
    pub fn after(&mut self, us: u64, name: u64) {
        self.timers.push((self.now_us + us, name));
    }

    /// Writes into the trace.
    pub fn note(&self, event: fmt::Arguments<'_>) {
        self.trace
            .borrow_mut()
            .note(self.now_us, format_args!("actor {}: {event}", self.actor));
    }
}

/// A shard of one run of a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Place {
    machine: usize,
    generation: u64,
    shard: ShardId,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.machine, self.shard.0)
    }
}

enum Due<N: Node> {
    /// An operation takes effect, or a task takes a step.
    Perform(u64),
    /// A shard hears something, if it is still there.
    Deliver(Place, Event<N>),
    /// A shard asked to be called now.
    Timer(Place),
    /// A shard looks at what has gathered.
    Wake(Place),
    /// A shard's pause is over.
    Resume(Place),
    Network(Happening),
    ActorTimer(usize, u64),
}

struct Scheduled<N: Node> {
    at_us: u64,
    sequence: u64,
    due: Due<N>,
}

impl<N: Node> PartialEq for Scheduled<N> {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}
impl<N: Node> Eq for Scheduled<N> {}
impl<N: Node> PartialOrd for Scheduled<N> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl<N: Node> Ord for Scheduled<N> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at_us, self.sequence).cmp(&(other.at_us, other.sequence))
    }
}

/// How far a machine's clocks are ahead of the world's.
#[derive(Clone, Copy, Default, Debug)]
pub struct Clock {
    /// The monotonic one, microseconds.
    pub monotonic_us: u64,
    /// The calendar, milliseconds.
    pub wall_ms: i64,
}

/// A machine, and the broker on it if one runs.
pub struct Machine<N: Node> {
    /// Its disk.
    pub disk: Arc<SimDisk>,
    /// How much longer than the weather says its tasks take, microseconds.
    pub task_delay_us: u64,
    /// Where its broker listens, all on one host.
    addresses: Vec<SocketAddr>,
    clock: Clock,
    pipes: Pipes,
    boot: Boot<N>,
    generation: u64,
    shards: Vec<Shard<N>>,
    /// The latest delivery on each route of mail, microseconds.
    routes: BTreeMap<(ShardId, ShardId), u64>,
}

impl<N: Node> Machine<N> {
    /// Whether a broker runs.
    pub fn is_up(&self) -> bool {
        !self.shards.is_empty()
    }

    /// Whether every shard is done with its stop.
    pub fn is_stopped(&self) -> bool {
        self.shards.iter().all(|shard| shard.node().is_stopped())
    }

    /// The broker's first shard, if it runs.
    pub fn first(&self) -> Option<&Worker> {
        self.nodes().next()
    }

    /// The broker's shards.
    pub fn nodes(&self) -> impl Iterator<Item = &Worker> {
        self.shards
            .iter()
            .filter_map(|shard| shard.node().as_worker())
    }

    /// Where its broker listens.
    fn host(&self) -> IpAddr {
        self.addresses[0].ip()
    }

    /// Sets its calendar so far ahead of the world's, in milliseconds.
    pub fn set_wall_offset(&mut self, wall_ms: i64) {
        self.clock.wall_ms = wall_ms;
    }

    /// Its clocks at that time of the world's.
    pub fn now(&self, now_us: u64) -> Now {
        Now {
            monotonic_us: now_us + self.clock.monotonic_us,
            wall: Timestamp(wall_ms(now_us) + self.clock.wall_ms),
        }
    }

    fn set_disk_clock(&self, now_us: u64) {
        self.disk.set_now(now_us, self.now(now_us).wall.0);
    }
}

/// Everything.
pub struct World<N: Node> {
    now_us: u64,
    events_now: u64,
    queue: BinaryHeap<Reverse<Scheduled<N>>>,
    sequence: u64,
    seed: u64,
    random: Random,
    weather: Weather,
    /// How shards and tasks overlap.
    pub concurrency: Concurrency,
    /// With one, rounds take time.
    pub meter: Option<Meter>,
    trace: Rc<RefCell<Trace>>,
    /// The machines.
    pub machines: Vec<Machine<N>>,
    /// The network.
    pub network: Network,
    in_flight: BTreeMap<u64, InFlight<N::Task>>,
    /// Tasks, by the number that they had in `in_flight`.
    begun: BTreeMap<u64, Begun<N::Task>>,
    /// Empty between rounds.
    polled: Completions<N>,
    claims: BTreeSet<Claim>,
    operations_made: u64,
    /// Accepts and polls by socket.
    waiting: BTreeMap<i32, Vec<u64>>,
    actors: Vec<Option<Box<dyn Actor>>>,
}

impl<N: Node> World<N> {
    /// A machine with an empty disk, where nothing runs.
    pub fn new(seed: u64, weather: Weather, trace: Rc<RefCell<Trace>>, boot: Boot<N>) -> World<N> {
        let mut world = World::without_machines(seed, weather, trace);
        world.add_machine(vec![BROKER], Clock::default(), boot);
        world
    }

    /// A network that no machine is connected to yet.
    pub fn without_machines(seed: u64, weather: Weather, trace: Rc<RefCell<Trace>>) -> World<N> {
        let random = Random::new(seed);
        World {
            now_us: 1_000_000,
            events_now: 0,
            queue: BinaryHeap::new(),
            sequence: 0,
            seed,
            random: random.fork("world"),
            trace,
            machines: Vec::new(),
            network: Network::new(weather.network.clone(), random.fork("network")),
            weather,
            concurrency: Concurrency::draw(seed),
            meter: None,
            in_flight: BTreeMap::new(),
            begun: BTreeMap::new(),
            polled: Vec::new(),
            claims: BTreeSet::new(),
            operations_made: 0,
            waiting: BTreeMap::new(),
            actors: Vec::new(),
        }
    }

    /// Adds a machine with an empty disk, whose broker will listen at these addresses of one host.
    pub fn add_machine(&mut self, addresses: Vec<SocketAddr>, clock: Clock, boot: Boot<N>) {
        let label = match self.machines.len() {
            ONLY => "disk".to_owned(),
            number => format!("disk {number}"),
        };
        let disk = SimDisk::new(Random::new(self.seed).fork(&label));
        disk.set_weather(self.weather.disk.clone());
        self.machines.push(Machine {
            disk: Arc::new(disk),
            task_delay_us: 0,
            addresses,
            clock,
            pipes: Pipes::default(),
            boot,
            generation: 0,
            shards: Vec::new(),
            routes: BTreeMap::new(),
        });
    }

    /// The clock, microseconds.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// Changes delays and faults.
    pub fn set_weather(&mut self, weather: Weather) {
        for machine in &self.machines {
            machine.disk.set_weather(weather.disk.clone());
        }
        self.network.set_weather(weather.network.clone());
        self.weather = weather;
    }

    /// Adds an actor; its timer 0 comes at `first_us`.
    pub fn add_actor(&mut self, actor: Box<dyn Actor>, first_us: u64) {
        self.actors.push(Some(actor));
        let id = self.actors.len() - 1;
        self.schedule(first_us, Due::ActorTimer(id, 0));
    }

    /// Starts a machine's broker from its disk. With `dies_after`, the machine dies at that call of the disk.
    pub fn boot(&mut self, machine: usize, dies_after: Option<u64>) -> Result<(), String> {
        let now_us = self.now_us;
        let seed = self.random.next();
        let it = &mut self.machines[machine];
        assert!(!it.is_up(), "one broker on a machine");
        it.generation += 1;
        it.set_disk_clock(now_us);
        let listen = |address: &SocketAddr| self.network.listen(*address);
        let listeners = it.addresses.iter().map(listen).collect();
        let now = it.now(now_us);
        if let Some(calls) = dies_after {
            it.disk.die_after(calls);
        }
        let result = (it.boot)(&it.disk, listeners, seed, now);
        self.network.close_dropped(now_us);
        let said = match &result {
            Ok(nodes) => format!("{} shards", nodes.len()),
            Err(error) => error.clone(),
        };
        self.note(format_args!("boot {machine}: {said}"));
        let nodes = result?;
        assert!(!nodes.is_empty(), "a broker of no shards");
        self.start_shards(machine, nodes);
        Ok(())
    }

    /// Ends a machine's broker unasked, in the middle of whatever it is doing.
    pub fn crash(&mut self, machine: usize, how: Crash) {
        self.note(format_args!("crash {machine}: {how:?}"));
        self.machines[machine].set_disk_clock(self.now_us);
        if !self.machines[machine].disk.is_dead() {
            self.perform_some(machine);
        }
        self.forget_broker(machine);
        self.machines[machine].disk.crash(how);
        let host = self.machines[machine].host();
        self.network.crash(host, self.now_us);
    }

    /// Asks a broker to stop in order: its first shard is told.
    pub fn ask_to_stop(&mut self, machine: usize) {
        self.note(format_args!("stop {machine}"));
        let due = Due::Deliver(self.place(machine, ShardId(0)), Event::Stop);
        self.schedule(self.now_us, due);
    }

    /// All shards of a broker are off their cores for so long: its process is stopped, and goes on later.
    pub fn pause(&mut self, machine: usize, us: u64) {
        self.note(format_args!("pause {machine}: {us}"));
        for shard in 0..self.machines[machine].shards.len() {
            self.pause_shard(self.place(machine, ShardId(shard as u16)), us);
        }
    }

    /// What a broker tells of its logs.
    pub fn logs(&mut self, machine: usize) -> Vec<LogReport> {
        let machine = &self.machines[machine];
        let now = machine.now(self.now_us);
        machine
            .nodes()
            .flat_map(|worker| worker.log_reports(now))
            .collect()
    }

    /// How far a replica on that machine may confirm records, if they are pushed to it.
    pub fn pushed_replica_end(&mut self, machine: usize, log: &LogReport) -> Option<i64> {
        let id = millstream::types::PartitionId {
            topic: log.topic_id,
            index: millstream::types::PartitionIndex(log.partition),
        };
        let mut workers = self.machines[machine].nodes();
        workers.find_map(|worker| Some(worker.pushed_replica_end(id)?.0))
    }

    /// Whether the broker on that machine has finished its start.
    pub fn is_ready(&self, machine: usize) -> bool {
        self.machines[machine].first().is_some_and(Worker::is_ready)
    }

    /// The process of a stopped broker ends.
    pub fn end_process(&mut self, machine: usize) {
        let is_stopped = self.machines[machine].is_stopped();
        assert!(is_stopped, "the process ends by itself");
        self.note(format_args!("process {machine} ended"));
        self.finish_tasks(machine);
        self.forget_broker(machine);
        self.network.close_dropped(self.now_us);
        self.machines[machine].disk.crash(Crash::Kill);
        let host = self.machines[machine].host();
        self.network.crash(host, self.now_us);
    }

    /// Changes the ways between hosts: see [`Network`].
    pub fn change_ways(&mut self, change: impl FnOnce(&mut Network, u64)) {
        change(&mut self.network, self.now_us);
        self.after_network();
    }

    /// Lets the clock run until `until_us`.
    pub fn run_until(&mut self, until_us: u64) {
        self.run_while(until_us, |_| true);
    }

    /// Lets the clock run while `goes_on`, at most until `until_us`. Whether it ended before that.
    pub fn run_while(&mut self, until_us: u64, goes_on: impl Fn(&Self) -> bool) -> bool {
        while goes_on(self) {
            match self.queue.peek() {
                Some(Reverse(next)) if next.at_us <= until_us => self.step(),
                _ => {
                    self.now_us = self.now_us.max(until_us);
                    return false;
                }
            }
        }
        true
    }

    fn step(&mut self) {
        let Reverse(next) = self.queue.pop().expect("just seen");
        if next.at_us > self.now_us {
            self.now_us = next.at_us;
            self.events_now = 0;
        }
        self.events_now += 1;
        assert!(
            self.events_now < SPINNING_EVENTS,
            "the broker spins: {SPINNING_EVENTS} events and the clock stands still"
        );
        match next.due {
            Due::Perform(id) => self.perform(id),
            Due::Deliver(place, event) if self.is_there(place) => self.deliver(place, event),
            Due::Timer(place) if self.is_there(place) => self.timer(place),
            Due::Resume(place) if self.is_there(place) => self.resume(place),
            Due::Wake(place) if self.is_there(place) => self.wake_shard(place),
            Due::Deliver(..) | Due::Timer(..) | Due::Wake(..) | Due::Resume(..) => {}
            Due::Network(happening) => {
                self.network.happen(happening, self.now_us);
                self.after_network();
            }
            Due::ActorTimer(actor, name) => self.act(actor, |actor, stage| {
                actor.timer(name, stage);
            }),
        }
    }

    // -- shards

    fn place(&self, machine: usize, shard: ShardId) -> Place {
        Place {
            machine,
            generation: self.machines[machine].generation,
            shard,
        }
    }

    fn is_there(&self, place: Place) -> bool {
        self.machines[place.machine].generation == place.generation
    }

    fn shard(&mut self, place: Place) -> &mut Shard<N> {
        &mut self.machines[place.machine].shards[usize::from(place.shard.0)]
    }

    fn forget_broker(&mut self, machine: usize) {
        let it = &mut self.machines[machine];
        it.generation += 1;
        it.shards.clear();
        it.routes.clear();
        self.in_flight.retain(|_, it| it.place.machine != machine);
        self.begun.retain(|_, it| it.place.machine != machine);
        self.claims.retain(|(its, ..)| *its != machine);
        let in_flight = &self.in_flight;
        self.waiting.retain(|_, waiting| {
            waiting.retain(|id| in_flight.contains_key(id));
            !waiting.is_empty()
        });
        self.queue.retain(|next| match &next.0.due {
            Due::Perform(id) => in_flight.contains_key(id) || self.begun.contains_key(id),
            Due::Deliver(place, _) | Due::Timer(place) | Due::Wake(place) | Due::Resume(place) => {
                place.machine != machine
            }
            Due::Network(_) | Due::ActorTimer(..) => true,
        });
    }

    // -- network

    /// Takes what the network has for the queue, the shards and the actors.
    fn after_network(&mut self) {
        loop {
            for (at_us, happening) in std::mem::take(&mut self.network.schedule) {
                self.schedule(at_us, Due::Network(happening));
            }
            let touched = std::mem::take(&mut self.network.touched);
            for socket in &touched {
                self.wake(*socket);
            }
            let told = std::mem::take(&mut self.network.told);
            if told.is_empty() && touched.is_empty() {
                return;
            }
            for (actor, told) in told {
                if self.trace.borrow().is_loud() {
                    self.note(format_args!("actor {actor} is told {}", ShowTold(&told)));
                }
                self.act(actor, |actor, stage| actor.told(told, stage));
            }
        }
    }

    // -- actors

    fn act(&mut self, id: usize, with: impl FnOnce(&mut dyn Actor, &mut Stage<'_>)) {
        let mut actor = self.actors[id]
            .take()
            .expect("actors do not call each other");
        let mut stage = Stage {
            now_us: self.now_us,
            random: &mut self.random,
            network: &mut self.network,
            actor: id,
            trace: &self.trace,
            timers: Vec::new(),
        };
        with(&mut *actor, &mut stage);
        let timers = stage.timers;
        self.actors[id] = Some(actor);
        for (at_us, name) in timers {
            self.schedule(at_us, Due::ActorTimer(id, name));
        }
        for (at_us, happening) in std::mem::take(&mut self.network.schedule) {
            self.schedule(at_us, Due::Network(happening));
        }
    }

    // -- bookkeeping

    fn schedule(&mut self, at_us: u64, due: Due<N>) {
        self.sequence += 1;
        self.queue.push(Reverse(Scheduled {
            at_us: at_us.max(self.now_us),
            sequence: self.sequence,
            due,
        }));
    }

    /// Writes into the trace.
    pub fn note(&self, event: fmt::Arguments<'_>) {
        self.trace.borrow_mut().note(self.now_us, event);
    }
}

fn wall_ms(now_us: u64) -> i64 {
    EPOCH_MS + (now_us / 1000) as i64
}
