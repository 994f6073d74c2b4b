//! Simulated machines: a clock, one queue of what will happen, the shards of each machine's broker, and the
//! actors that use them. Most tests have one machine, [`ONLY`].
//!
//! Nothing happens but through the queue, which is ordered by time and, within a microsecond, by the
//! order of scheduling. So a seed decides everything: what differs between two runs of a seed is a
//! bug of the broker (a clock, an address, a randomly seeded map) or of this file.

use crate::disk::{Crash, SimDisk};
use crate::network::{Happening, Link, Network, Told};
use crate::pipes::Pipes;
use crate::random::Random;
use crate::trace::{Trace, digest, digest_parts};
use crate::weather::Weather;
use millstream::io::{
    Completion, Disk, FileRange, Operation, Outcome, Patience, Pipe, Socket, Task, Token,
};
use millstream::limits::{COLD_READ_BYTES_MAX, IOVECS_MAX};
use millstream::metrics::LogReport;
use millstream::types::{Now, ShardId, Timestamp};
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::fmt::{self, Debug};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

/// The calendar at the start of each run, milliseconds.
const EPOCH_MS: i64 = 1_750_000_000_000;
/// The first machine, which is the only one in most tests.
pub const ONLY: usize = 0;
/// Where its broker listens.
pub const BROKER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9092);
/// Characters of a task or a message that are shown.
const ABRIDGED_CHARS: usize = 200;
/// Events within one microsecond from which on the broker is taken to be spinning.
const SPINNING_EVENTS: u64 = 50_000;

/// One shard of a broker.
pub trait Node: Sized {
    /// What it runs off the shard.
    type Task: Task;
    /// What it sends to other shards.
    type Mail: Debug;

    /// Called once.
    fn start(&mut self, now: Now, out: &mut Outbox<Self>);
    /// Something happened.
    fn handle(&mut self, now: Now, event: Event<Self>, out: &mut Outbox<Self>);
    /// When it wants a `Timeout`, on the monotonic clock.
    fn poll_timeout(&self) -> Option<u64>;
    /// Whether a `Stop` is done with.
    fn is_stopped(&self) -> bool;
    /// What it tells of its logs, if it has any.
    fn logs(&mut self, _now: Now) -> Vec<LogReport> {
        Vec::new()
    }
    /// Whether it has opened its logs and accepts connections. Known to shard 0.
    fn is_ready(&self) -> bool {
        true
    }
}

/// What a shard wants done.
pub struct Outbox<N: Node> {
    /// Operations, in the order of submission.
    pub operations: Vec<(Token, Operation<N::Task>)>,
    /// Mail to other shards.
    pub mail: Vec<(ShardId, N::Mail)>,
}

impl<N: Node> Default for Outbox<N> {
    fn default() -> Self {
        Outbox {
            operations: Vec::new(),
            mail: Vec::new(),
        }
    }
}

/// What a shard hears.
pub enum Event<N: Node> {
    /// An operation is done.
    Completion(Completion<<N::Task as Task>::Outcome>),
    /// From another shard.
    Mail(ShardId, N::Mail),
    /// The time it asked for has come.
    Timeout,
    /// It shall stop in order.
    Stop,
}

/// Makes the shards of a broker from what is on the disk. Arguments: disk, listeners, seed, now.
pub type Boot<N> = Box<dyn FnMut(&Arc<SimDisk>, Vec<Socket>, u64, Now) -> Result<Vec<N>, String>>;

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
    /// An operation takes effect.
    Perform(u64),
    /// A shard hears something, if it is still there.
    Deliver(Place, Event<N>),
    /// A shard asked to be called now.
    Timer(Place),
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

struct Shard<N: Node> {
    node: N,
    paused: bool,
    /// When the longest of its pauses ends.
    resumes_us: u64,
    /// What came while it was paused.
    held: VecDeque<Event<N>>,
    timer_us: Option<u64>,
}

struct InFlight<T: Task> {
    place: Place,
    token: Token,
    operation: Operation<T>,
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
        self.shards.iter().all(|shard| shard.node.is_stopped())
    }

    /// The broker's first shard, if it runs.
    pub fn first(&self) -> Option<&N> {
        self.shards.first().map(|shard| &shard.node)
    }

    /// The broker's shards.
    pub fn nodes(&self) -> impl Iterator<Item = &N> {
        self.shards.iter().map(|shard| &shard.node)
    }

    /// Where its broker listens.
    fn host(&self) -> IpAddr {
        self.addresses[0].ip()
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
    trace: Rc<RefCell<Trace>>,
    /// The machines.
    pub machines: Vec<Machine<N>>,
    /// The network.
    pub network: Network,
    in_flight: BTreeMap<u64, InFlight<N::Task>>,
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
            in_flight: BTreeMap::new(),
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
        let shards = nodes.into_iter().map(|node| Shard {
            node,
            paused: false,
            resumes_us: 0,
            held: VecDeque::new(),
            timer_us: None,
        });
        self.machines[machine].shards = shards.collect();
        for shard in 0..self.machines[machine].shards.len() {
            let mut out = Outbox::default();
            let place = self.place(machine, ShardId(shard as u16));
            self.shard(place).node.start(now, &mut out);
            self.after_call(place, out);
        }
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
        let machine = &mut self.machines[machine];
        let now = machine.now(self.now_us);
        let shards = machine.shards.iter_mut();
        shards.flat_map(|shard| shard.node.logs(now)).collect()
    }

    /// Whether the broker on that machine has finished its start.
    pub fn is_ready(&self, machine: usize) -> bool {
        self.machines[machine]
            .shards
            .first()
            .is_some_and(|shard| shard.node.is_ready())
    }

    /// The process of a stopped broker ends.
    pub fn end_process(&mut self, machine: usize) {
        let is_stopped = self.machines[machine].is_stopped();
        assert!(is_stopped, "the process ends by itself");
        self.note(format_args!("process {machine} ended"));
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
            Due::Deliver(..) | Due::Timer(..) | Due::Resume(..) => {}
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

    fn deliver(&mut self, place: Place, event: Event<N>) {
        if !self.shard(place).paused && self.random.one_in(self.weather.pause_one_in) {
            let us = self.weather.pause.draw(&mut self.random);
            self.pause_shard(place, us);
        }
        if self.shard(place).paused {
            self.shard(place).held.push_back(event);
        } else {
            self.hear(place, event);
        }
    }

    fn pause_shard(&mut self, place: Place, us: u64) {
        let until_us = self.now_us + us;
        let shard = self.shard(place);
        shard.paused = true;
        shard.resumes_us = shard.resumes_us.max(until_us);
        self.schedule(until_us, Due::Resume(place));
    }

    /// A shard is back on its core, and hears what it missed, in order.
    fn resume(&mut self, place: Place) {
        if self.shard(place).resumes_us > self.now_us {
            return;
        }
        while let Some(event) = self.shard(place).held.pop_front() {
            self.hear(place, event);
        }
        self.shard(place).paused = false;
        self.shard(place).timer_us = None;
        self.arm(place);
    }

    fn hear(&mut self, place: Place, event: Event<N>) {
        self.note(format_args!("{place} <- {}", Show(&event)));
        self.handle(place, event);
    }

    fn timer(&mut self, place: Place) {
        let now_us = self.now_us;
        let shard = self.shard(place);
        if shard.paused {
            return;
        }
        if shard.timer_us.is_some_and(|due| due <= now_us) {
            shard.timer_us = None;
        }
        match self.due_us(place) {
            Some(due) if due <= now_us => {
                self.note(format_args!("{place} <- timeout"));
                self.handle(place, Event::Timeout);
            }
            _ => self.arm(place),
        }
    }

    /// When a shard wants a timeout, by the world's clock.
    fn due_us(&self, place: Place) -> Option<u64> {
        let machine = &self.machines[place.machine];
        let shard = &machine.shards[usize::from(place.shard.0)];
        let due_us = shard.node.poll_timeout()?;
        Some(due_us.saturating_sub(machine.clock.monotonic_us))
    }

    fn handle(&mut self, place: Place, event: Event<N>) {
        let mut out = Outbox::default();
        let now = self.machines[place.machine].now(self.now_us);
        self.shard(place).node.handle(now, event, &mut out);
        self.after_call(place, out);
    }

    fn after_call(&mut self, from: Place, out: Outbox<N>) {
        for (token, operation) in out.operations {
            self.submit(from, token, operation);
        }
        for (to, mail) in out.mail {
            let count = self.machines[from.machine].shards.len();
            assert!(usize::from(to.0) < count, "mail to nobody: {to:?}");
            self.note(format_args!("{from} -> {} {mail:?}", to.0));
            let wish = self.now_us + self.weather.mail.draw(&mut self.random);
            let routes = &mut self.machines[from.machine].routes;
            let last = routes.entry((from.shard, to)).or_insert(0);
            *last = wish.max(*last);
            let at_us = *last;
            let place = Place { shard: to, ..from };
            let mail = Event::Mail(from.shard, mail);
            self.schedule(at_us, Due::Deliver(place, mail));
        }
        self.network.close_dropped(self.now_us);
        self.after_network();
        self.arm(from);
    }

    /// Sees to it that a shard's next timeout is in the queue.
    fn arm(&mut self, place: Place) {
        let Some(due) = self.due_us(place) else {
            return;
        };
        let due = due.max(self.now_us);
        let shard = self.shard(place);
        if shard.timer_us.is_none_or(|armed| armed > due) {
            shard.timer_us = Some(due);
            self.schedule(due, Due::Timer(place));
        }
    }

    // -- operations

    fn submit(&mut self, place: Place, token: Token, operation: Operation<N::Task>) {
        self.note(format_args!("{place} {token:?} {}", Show(&operation)));
        self.check_contract(place, &operation);
        self.operations_made += 1;
        let id = self.operations_made;
        let disk = &self.weather.disk;
        let random = &mut self.random;
        let delay = match &operation {
            Operation::Accept { .. } | Operation::Poll { .. } => None,
            Operation::Connect { .. }
            | Operation::Receive { .. }
            | Operation::Send { .. }
            | Operation::Shutdown { .. } => Some(random.below(3)),
            Operation::SendFile { .. } | Operation::Drain { .. } => Some(random.below(5)),
            Operation::Fill { .. } => Some(disk.read.draw(random)),
            Operation::Append { .. } => Some(disk.append.draw(random)),
            Operation::Read { patience, .. } => Some(match patience {
                Patience::Hot if random.percent(80) => random.below(5),
                _ => disk.read.draw(random),
            }),
            Operation::Task(_) => {
                Some(disk.task.draw(random) + self.machines[place.machine].task_delay_us)
            }
        };
        let socket = match &operation {
            Operation::Accept { listener: socket } | Operation::Poll { socket, .. } => {
                Some(socket.number())
            }
            _ => None,
        };
        self.in_flight.insert(
            id,
            InFlight {
                place,
                token,
                operation,
            },
        );
        match (delay, socket) {
            (Some(delay), _) => self.schedule(self.now_us + delay, Due::Perform(id)),
            (None, Some(socket)) => {
                self.waiting.entry(socket).or_default().push(id);
                if self.network.false_alarm(socket) {
                    self.schedule(self.now_us + 5, Due::Perform(id));
                } else {
                    self.wake(socket);
                }
            }
            (None, None) => unreachable!("accepts and polls have a socket"),
        }
    }

    /// What `io` demands of the submitter of operations.
    fn check_contract(&mut self, place: Place, operation: &Operation<N::Task>) {
        if let Some(place) = claim(place.machine, operation) {
            let is_free = self.claims.insert(place);
            assert!(
                is_free,
                "submitted while its like is in flight: {}",
                Show(operation)
            );
        }
        match operation {
            Operation::Append { pieces, .. } => {
                assert!(!pieces.is_empty(), "an append of nothing");
                assert!(pieces.chunk_count() <= IOVECS_MAX, "{pieces:?}");
            }
            Operation::Send { parts, .. } => {
                assert!(
                    parts.iter().any(|part| !part.is_empty()),
                    "a send of nothing"
                );
                assert!(parts.len() <= IOVECS_MAX, "a send of {} parts", parts.len());
            }
            Operation::SendFile { range, .. } => assert!(range.length > 0, "{range:?}"),
            Operation::Fill { range } => {
                let length = range.length;
                assert!(
                    length > 0 && length <= COLD_READ_BYTES_MAX as u64,
                    "{range:?}"
                );
            }
            Operation::Drain { bytes, .. } => assert!(*bytes > 0, "a drain of nothing"),
            Operation::Read { length, buffer, .. } => {
                assert!(*length > 0, "a read of nothing");
                let spare = buffer.capacity() - buffer.len();
                assert!(*length <= spare, "a read of {length} into room for {spare}");
            }
            _ => {}
        }
    }

    /// An operation takes effect, and its completion goes on its way.
    fn perform(&mut self, id: u64) {
        let Some(InFlight {
            place,
            token,
            operation,
        }) = self.in_flight.remove(&id)
        else {
            return;
        };
        let now_us = self.now_us;
        let machine = place.machine;
        if let Some(place) = claim(machine, &operation) {
            self.claims.remove(&place);
        }
        let disk = self.machines[machine].disk.clone();
        self.machines[machine].set_disk_clock(now_us);
        let mut delay = self.random.below(4);
        let outcome = match operation {
            Operation::Accept { listener } => {
                self.unwait(listener.number(), id);
                match self.network.accept(listener.number()) {
                    Some(result) => Outcome::Accepted(result),
                    None => {
                        // The client is gone: the listener goes on waiting.
                        self.waiting.entry(listener.number()).or_default().push(id);
                        let operation = Operation::Accept { listener };
                        let waits = InFlight {
                            place,
                            token,
                            operation,
                        };
                        self.in_flight.insert(id, waits);
                        return;
                    }
                }
            }
            Operation::Connect { address } => {
                let host = self.machines[machine].host();
                Outcome::Connecting(Ok(self.network.dial(host, address, now_us)))
            }
            Operation::Poll { socket, interest } => {
                self.unwait(socket.number(), id);
                Outcome::Ready(interest)
            }
            Operation::Receive {
                socket,
                mut buffers,
            } => {
                let result = self.network.receive(socket.number(), &mut buffers, now_us);
                Outcome::Received { buffers, result }
            }
            Operation::Send {
                socket,
                parts,
                more,
            } => Outcome::Sent(self.network.send(socket.number(), &parts, more, now_us)),
            Operation::SendFile {
                socket,
                range,
                more,
            } => Outcome::SentFile(self.send_file(&disk, &socket, &range, more)),
            Operation::Fill { range } => Outcome::Filled(self.fill(machine, &range)),
            Operation::Drain {
                socket,
                pipe,
                bytes,
                more,
            } => {
                let result = self.drain(machine, (&socket, &pipe), more);
                let is_empty = matches!(result, Ok(count) if count == bytes);
                let pipe = (!is_empty).then_some(pipe);
                Outcome::Drained { pipe, result }
            }
            Operation::Shutdown { socket } => {
                self.network.shutdown(socket.number(), now_us);
                Outcome::ShutDown
            }
            Operation::Append {
                file,
                position,
                pieces,
            } => {
                delay = self.weather.disk.append.draw(&mut self.random);
                let result = disk.append(&file, position, &pieces);
                Outcome::Appended {
                    pieces,
                    result,
                    took_ns: delay * 1_000,
                }
            }
            Operation::Read {
                file,
                position,
                length,
                mut buffer,
                ..
            } => {
                let mut into = vec![0; length];
                let result = disk.read_at(&file, position, &mut into);
                if let Ok(count) = result {
                    buffer.extend_from_slice(&into[..count]);
                }
                Outcome::Read { buffer, result }
            }
            Operation::Task(task) => {
                delay = self.weather.disk.task.draw(&mut self.random);
                Outcome::Done(task.run(&*disk))
            }
        };
        let completion = Event::Completion(Completion { token, outcome });
        self.schedule(now_us + delay, Due::Deliver(place, completion));
        self.network.close_dropped(now_us);
        self.after_network();
    }

    fn send_file(
        &mut self,
        disk: &SimDisk,
        socket: &Socket,
        range: &FileRange,
        more: bool,
    ) -> std::io::Result<Option<usize>> {
        let room = self.network.send_room(socket.number())?;
        match disk.cached(range, room)? {
            None => Ok(None),
            Some(bytes) if bytes.is_empty() => Ok(Some(0)),
            Some(bytes) => {
                let sent = self.network.sent(socket.number(), bytes, more, self.now_us);
                Ok(Some(sent))
            }
        }
    }

    /// A pipe with some of the range, unless there is none to be had.
    fn fill(
        &mut self,
        machine: usize,
        range: &FileRange,
    ) -> std::io::Result<Option<(Pipe, usize)>> {
        if self.random.one_in(8) {
            return Ok(None);
        }
        let mut bytes = vec![0; range.length as usize];
        let machine = &mut self.machines[machine];
        let count = machine
            .disk
            .read_at(&range.file, range.position, &mut bytes)?;
        bytes.truncate(count);
        Ok(Some((machine.pipes.fill(bytes), count)))
    }

    fn drain(
        &mut self,
        machine: usize,
        (socket, pipe): (&Socket, &Pipe),
        more: bool,
    ) -> std::io::Result<usize> {
        let room = self.network.send_room(socket.number())?;
        let content = self.machines[machine].pipes.content(pipe);
        let bytes = content.drain(..room.min(content.len())).collect();
        Ok(self.network.sent(socket.number(), bytes, more, self.now_us))
    }

    /// A broker dies: of what was in flight some had its effect, some not, some in part.
    fn perform_some(&mut self, machine: usize) {
        let disk = self.machines[machine].disk.clone();
        let in_flight = self
            .in_flight
            .extract_if(.., |_, it| it.place.machine == machine);
        let mut left: Vec<_> = in_flight.map(|(_, it)| it).collect();
        self.random.shuffle(&mut left);
        for operation in left {
            if self.random.one_in(3) || disk.is_dead() {
                continue;
            }
            match operation.operation {
                Operation::Append {
                    file,
                    position,
                    pieces,
                } => {
                    let most = if self.random.one_in(2) {
                        pieces.len()
                    } else {
                        self.random.below(pieces.len() as u64) as usize
                    };
                    disk.append_part(&file, position, &pieces, most);
                }
                Operation::Task(task) => {
                    if self.random.one_in(2) {
                        disk.die_after(self.random.between(1, 12));
                    }
                    task.run(&*disk);
                }
                _ => {}
            }
        }
    }

    fn forget_broker(&mut self, machine: usize) {
        let it = &mut self.machines[machine];
        it.generation += 1;
        it.shards.clear();
        it.routes.clear();
        self.in_flight.retain(|_, it| it.place.machine != machine);
        self.claims.retain(|(its, ..)| *its != machine);
        let in_flight = &self.in_flight;
        self.waiting.retain(|_, waiting| {
            waiting.retain(|id| in_flight.contains_key(id));
            !waiting.is_empty()
        });
        self.queue.retain(|next| match &next.0.due {
            Due::Perform(id) => in_flight.contains_key(id),
            Due::Deliver(place, _) | Due::Timer(place) | Due::Resume(place) => {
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

    /// Completes the accepts and polls of a socket that is ready for them.
    fn wake(&mut self, socket: i32) {
        let Some(waiting) = self.waiting.get(&socket) else {
            return;
        };
        for id in waiting.clone() {
            let ready = match &self.in_flight[&id].operation {
                Operation::Accept { .. } => self.network.has_backlog(socket),
                Operation::Poll { interest, .. } => self.network.is_ready(socket, *interest),
                _ => unreachable!("only accepts and polls wait"),
            };
            if ready {
                self.unwait(socket, id);
                let at_us = self.now_us + self.random.below(10);
                self.schedule(at_us, Due::Perform(id));
            }
        }
    }

    fn unwait(&mut self, socket: i32, id: u64) {
        if let Some(waiting) = self.waiting.get_mut(&socket) {
            waiting.retain(|other| *other != id);
            if waiting.is_empty() {
                self.waiting.remove(&socket);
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

/// What operations in flight must not share: the end of a file, or one direction of a socket, on a machine.
type Claim = (usize, Direction, i32);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Direction {
    IntoFile,
    IntoSocket,
    OutOfSocket,
}

fn claim<T: Task>(machine: usize, operation: &Operation<T>) -> Option<Claim> {
    let (direction, number) = match operation {
        Operation::Append { file, .. } => (Direction::IntoFile, file.number()),
        Operation::Send { socket, .. }
        | Operation::SendFile { socket, .. }
        | Operation::Drain { socket, .. } => (Direction::IntoSocket, socket.number()),
        Operation::Receive { socket, .. } => (Direction::OutOfSocket, socket.number()),
        _ => return None,
    };
    Some((machine, direction, number))
}

fn wall_ms(now_us: u64) -> i64 {
    EPOCH_MS + (now_us / 1000) as i64
}

/// The canonical text of what passes between the broker and the world: bytes as their digest.
struct Show<'a, T>(&'a T);

impl<T: Task> fmt::Display for Show<'_, Operation<T>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Operation::Accept { listener } => write!(f, "accept on {listener:?}"),
            Operation::Connect { address } => write!(f, "connect to {address}"),
            Operation::Poll { socket, interest } => write!(f, "poll {socket:?} {interest:?}"),
            Operation::Receive { socket, buffers } => {
                let room: usize = buffers.iter().map(|b| b.capacity() - b.len()).sum();
                write!(f, "receive {socket:?} room {room}")
            }
            Operation::Send {
                socket,
                parts,
                more,
            } => {
                let length: usize = parts.iter().map(|part| part.len()).sum();
                let digest = digest_parts(parts.iter().map(|part| &part[..]));
                write!(f, "send {socket:?} {length} #{digest:x}")?;
                f.write_str(if *more { " more" } else { "" })
            }
            Operation::SendFile {
                socket,
                range,
                more,
            } => {
                let (at, length) = (range.position, range.length);
                write!(f, "sendfile {socket:?} {:?} {at}+{length}", range.file)?;
                f.write_str(if *more { " more" } else { "" })
            }
            Operation::Fill { range } => {
                let (at, length) = (range.position, range.length);
                write!(f, "fill a pipe from {:?} {at}+{length}", range.file)
            }
            Operation::Drain {
                socket,
                pipe,
                bytes,
                more,
            } => {
                write!(f, "drain {pipe:?} into {socket:?} {bytes}")?;
                f.write_str(if *more { " more" } else { "" })
            }
            Operation::Shutdown { socket } => write!(f, "shutdown {socket:?}"),
            Operation::Append {
                file,
                position,
                pieces,
            } => {
                let digest = digest_parts(pieces.chunks());
                write!(f, "append {file:?} {position}+{} #{digest:x}", pieces.len())
            }
            Operation::Read {
                file,
                position,
                length,
                patience,
                ..
            } => write!(f, "read {file:?} {position}+{length} {patience:?}"),
            Operation::Task(task) => abridged(f, task),
        }
    }
}

impl<N: Node> fmt::Display for Show<'_, Event<N>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Event::Completion(Completion { token, outcome }) => {
                write!(f, "{token:?} ")?;
                match outcome {
                    Outcome::Received { result, .. } => write!(f, "received {}", Count(result)),
                    Outcome::Sent(result) => write!(f, "sent {}", Count(result)),
                    Outcome::SentFile(Ok(None)) => write!(f, "sent nothing: cold"),
                    Outcome::SentFile(Ok(Some(count))) => write!(f, "sent {count} of a file"),
                    Outcome::SentFile(Err(error)) => {
                        write!(f, "sent of a file: {:?}", error.kind())
                    }
                    Outcome::Appended { result, .. } => write!(f, "appended {}", Count(result)),
                    Outcome::Read { buffer, result } => {
                        write!(f, "read {} #{:x}", Count(result), digest(buffer))
                    }
                    Outcome::Accepted(Ok((socket, _))) => write!(f, "accepted {socket:?}"),
                    Outcome::Accepted(Err(error)) => write!(f, "accepted {:?}", error.kind()),
                    Outcome::Connecting(Ok(socket)) => write!(f, "connecting {socket:?}"),
                    Outcome::Connecting(Err(error)) => write!(f, "connecting {:?}", error.kind()),
                    Outcome::Ready(interest) => write!(f, "ready {interest:?}"),
                    Outcome::Filled(Ok(None)) => write!(f, "no pipe"),
                    Outcome::Filled(Ok(Some((pipe, count)))) => {
                        write!(f, "filled {pipe:?} {count}")
                    }
                    Outcome::Filled(Err(error)) => write!(f, "filled: {:?}", error.kind()),
                    Outcome::Drained { result, .. } => write!(f, "drained {}", Count(result)),
                    Outcome::ShutDown => write!(f, "shut down"),
                    Outcome::Done(outcome) => abridged(f, outcome),
                }
            }
            Event::Mail(from, mail) => write!(f, "from {} {}", from.0, Abridged(mail)),
            Event::Timeout => write!(f, "timeout"),
            Event::Stop => write!(f, "stop"),
        }
    }
}

/// The beginning of what may be long, and a digest of all of it.
struct Abridged<'a, T>(&'a T);

impl<T: Debug> fmt::Display for Abridged<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        abridged(f, self.0)
    }
}

fn abridged(f: &mut fmt::Formatter<'_>, of: &impl Debug) -> fmt::Result {
    let text = format!("{of:?}");
    match text.char_indices().nth(ABRIDGED_CHARS) {
        None => f.write_str(&text),
        Some((cut, _)) => write!(f, "{}... #{:x}", &text[..cut], digest(text.as_bytes())),
    }
}

struct Count<'a>(&'a std::io::Result<usize>);

impl fmt::Display for Count<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Ok(count) => write!(f, "{count}"),
            Err(error) => write!(f, "{:?}", error.kind()),
        }
    }
}

struct ShowTold<'a>(&'a Told);

impl fmt::Display for ShowTold<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Told::Received(link, bytes) => write!(f, "{link:?} received {}", bytes.len()),
            other => write!(f, "{other:?}"),
        }
    }
}
