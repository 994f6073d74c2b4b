//! When a shard runs a round, what has gathered for it by then, and what it can do within the round.

use super::operations::Claim;
use super::show::Show;
use super::{Due, Meter, Place, World};
use millstream::io::{Completion, Operation, Task, Token};
use millstream::types::{Now, ShardId};
use std::collections::VecDeque;
use std::fmt::Debug;

/// Completions of a node's operations.
pub type Completions<N> = Vec<Completion<<<N as Node>::Task as Task>::Outcome>>;

/// One shard of a broker.
pub trait Node: Sized {
    /// What it is before its start.
    type Booted;
    /// What it runs off the shard.
    type Task: Task;
    /// What it sends to other shards.
    type Mail: Debug;

    /// Its first round.
    fn start(booted: Self::Booted, host: &mut SimHost<'_, Self>) -> Self;
    /// A round, which drains the completions.
    fn run(&mut self, host: &mut SimHost<'_, Self>, completions: &mut Completions<Self>);
    /// When it wants a round without any event, on the monotonic clock.
    fn poll_timeout(&self) -> Option<u64>;
    /// Whether a `Stop` is done with. It then gets no more rounds.
    fn is_stopped(&self) -> bool;
    /// The broker's shard, unless this is a test's own.
    fn as_worker(&self) -> Option<&millstream::server::Worker>;
    /// The log directory whose threads run a task, if it has one.
    fn log_dir_of(_task: &Self::Task) -> Option<usize> {
        None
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

pub(super) struct Shard<N: Node> {
    /// Lent out during a round.
    /// Boxed, because each round takes it out and puts it back.
    node: Option<Box<N>>,
    paused: bool,
    /// When the longest of its pauses ends.
    resumes_us: u64,
    /// A round is in the queue.
    is_waking: bool,
    timer_us: Option<u64>,
    /// What was done at once and not taken yet, then what the next poll brings.
    completions: Completions<N>,
    /// Of the operations among those that were done at once.
    pub(super) claims: Vec<Claim>,
    inbox: VecDeque<(ShardId, N::Mail)>,
    stops: usize,
}

impl<N: Node> Shard<N> {
    fn new() -> Shard<N> {
        Shard {
            node: None,
            paused: false,
            resumes_us: 0,
            is_waking: false,
            timer_us: None,
            completions: Vec::new(),
            claims: Vec::new(),
            inbox: VecDeque::new(),
            stops: 0,
        }
    }

    pub(super) fn node(&self) -> &N {
        self.node.as_ref().expect("it is between two rounds")
    }

    fn has_events(&self) -> bool {
        !self.completions.is_empty() || !self.inbox.is_empty() || self.stops > 0
    }
}

/// The world as a shard sees it during a round.
pub struct SimHost<'a, N: Node> {
    world: &'a mut World<N>,
    place: Place,
    /// The machine has died in a call of this round. The rest of the round never happened.
    is_dead: bool,
}

impl<N: Node> SimHost<'_, N> {
    /// The machine's clocks, which stand still during a round.
    pub fn now(&self) -> Now {
        self.world.machines[self.place.machine].now(self.world.now_us)
    }

    /// The world's clock, microseconds.
    pub fn world_us(&self) -> u64 {
        self.world.now_us
    }

    /// Whether messages that leave together also arrive together.
    pub fn batches_mail(&self) -> bool {
        self.world.concurrency.batches_mail
    }

    /// Starts an operation.
    pub fn submit(&mut self, token: Token, operation: Operation<N::Task>) {
        if self.is_dead {
            return;
        }
        let (world, place) = (&mut *self.world, self.place);
        if let Some(meter) = &mut world.meter {
            meter.on_submitted(place.shard, token, &operation);
        }
        if let Some(outcome) = world.submit(place, token, operation) {
            self.is_dead = world.machines[place.machine].disk.is_dead();
            world.enqueue(place, Event::Completion(Completion { token, outcome }));
        }
    }

    /// Appends the completions that are there.
    pub fn take_done(&mut self, completions: &mut Completions<N>) {
        if self.is_dead {
            return;
        }
        let shard =
            &mut self.world.machines[self.place.machine].shards[usize::from(self.place.shard.0)];
        if let Some(meter) = &mut self.world.meter {
            meter.on_completed(self.place.shard, &shard.completions);
        }
        completions.append(&mut shard.completions);
        for claim in shard.claims.drain(..) {
            self.world.claims.remove(&claim);
        }
    }

    /// Sends mail, which arrives after all earlier mail on its route.
    pub fn send(&mut self, to: ShardId, mail: N::Mail) {
        let (world, from) = (&mut *self.world, self.place);
        let count = world.machines[from.machine].shards.len();
        assert!(usize::from(to.0) < count, "mail to nobody: {to:?}");
        world.note(format_args!("{from} -> {} {mail:?}", to.0));
        if let Some(meter) = &mut world.meter {
            let idle_since_us = world.machines[from.machine].shards[usize::from(to.0)].resumes_us;
            meter.on_sent(world.now_us.saturating_sub(idle_since_us));
        }
        let wish = world.now_us + world.weather.mail.draw(&mut world.random);
        let routes = &mut world.machines[from.machine].routes;
        let last = routes.entry((from.shard, to)).or_insert(0);
        *last = wish.max(*last);
        let at_us = *last;
        let place = Place { shard: to, ..from };
        world.schedule(at_us, Due::Deliver(place, Event::Mail(from.shard, mail)));
    }

    pub fn meter(&mut self) -> Option<&mut Meter> {
        self.world.meter.as_mut()
    }

    /// Keeps the shard from its next round for so long.
    pub fn occupy(&mut self, us: u64) {
        self.world.pause_shard(self.place, us);
    }

    /// The oldest mail that has arrived, with its sender.
    pub fn next_mail(&mut self) -> Option<(ShardId, N::Mail)> {
        self.world.shard(self.place).inbox.pop_front()
    }

    /// Takes a request to stop, if one has arrived.
    pub fn take_stop(&mut self) -> bool {
        let stops = &mut self.world.shard(self.place).stops;
        let has_stop = *stops > 0;
        *stops -= usize::from(has_stop);
        has_stop
    }
}

impl<N: Node> World<N> {
    pub(super) fn start_shards(&mut self, machine: usize, booted: Vec<N::Booted>) {
        self.machines[machine].shards = booted.iter().map(|_| Shard::new()).collect();
        for (shard, booted) in booted.into_iter().enumerate() {
            let place = self.place(machine, ShardId(shard as u16));
            let node = N::start(booted, &mut self.host(place));
            self.after_round(place, Box::new(node));
        }
    }

    fn host(&mut self, place: Place) -> SimHost<'_, N> {
        SimHost {
            world: self,
            place,
            is_dead: false,
        }
    }

    /// An event reaches a shard, which wakes at once or after more has gathered.
    pub(super) fn deliver(&mut self, place: Place, event: Event<N>) {
        self.enqueue(place, event);
        let shard = self.shard(place);
        if shard.paused || shard.is_waking {
            return;
        }
        if self.random.percent(self.concurrency.prompt_wake_percent) {
            self.round(place);
        } else {
            self.wake_later(place);
        }
    }

    fn enqueue(&mut self, place: Place, event: Event<N>) {
        self.note(format_args!("{place} <- {}", Show(&event)));
        if !self.shard(place).paused && self.random.one_in(self.weather.pause_one_in) {
            let us = self.weather.pause.draw(&mut self.random);
            self.pause_shard(place, us);
        }
        let shard = self.shard(place);
        match event {
            Event::Completion(completion) => shard.completions.push(completion),
            Event::Mail(from, mail) => shard.inbox.push_back((from, mail)),
            Event::Stop => shard.stops += 1,
            Event::Timeout => unreachable!("a node compares its deadline with the clock"),
        }
    }

    fn wake_later(&mut self, place: Place) {
        self.shard(place).is_waking = true;
        let at_us = self.now_us + self.random.magnitude(1, self.concurrency.wake_us_max);
        self.schedule(at_us, Due::Wake(place));
    }

    pub(super) fn wake_shard(&mut self, place: Place) {
        self.shard(place).is_waking = false;
        self.round_if_due(place);
    }

    pub(super) fn pause_shard(&mut self, place: Place, us: u64) {
        let until_us = self.now_us + us;
        let shard = self.shard(place);
        shard.paused = true;
        shard.resumes_us = shard.resumes_us.max(until_us);
        self.schedule(until_us, Due::Resume(place));
    }

    /// A shard is back on its core, and finds what it has missed.
    pub(super) fn resume(&mut self, place: Place) {
        if self.shard(place).resumes_us <= self.now_us {
            self.shard(place).paused = false;
            self.round_if_due(place);
        }
    }

    pub(super) fn timer(&mut self, place: Place) {
        let now_us = self.now_us;
        self.shard(place).timer_us.take_if(|due| *due <= now_us);
        self.round_if_due(place);
    }

    fn round_if_due(&mut self, place: Place) {
        let is_due = self.due_us(place).is_some_and(|due| due <= self.now_us);
        let shard = self.shard(place);
        if shard.paused || shard.is_waking {
            return;
        }
        if is_due || shard.has_events() {
            self.round(place);
        } else {
            self.arm(place);
        }
    }

    /// When a shard wants a timeout, by the world's clock.
    fn due_us(&self, place: Place) -> Option<u64> {
        let machine = &self.machines[place.machine];
        let shard = &machine.shards[usize::from(place.shard.0)];
        if shard.node().is_stopped() {
            return None;
        }
        let due_us = shard.node().poll_timeout()?;
        Some(due_us.saturating_sub(machine.clock.monotonic_us))
    }

    fn round(&mut self, place: Place) {
        let Some(mut node) = self.shard(place).node.take_if(|node| !node.is_stopped()) else {
            return;
        };
        self.note(format_args!("{place} round"));
        let mut completions = std::mem::take(&mut self.polled);
        let host = &mut self.host(place);
        host.take_done(&mut completions);
        node.run(host, &mut completions);
        self.polled = completions;
        self.after_round(place, node);
    }

    fn after_round(&mut self, place: Place, node: Box<N>) {
        self.shard(place).node = Some(node);
        if self.shard(place).has_events() {
            self.wake_later(place);
        }
        self.network.close_dropped(self.now_us);
        self.after_network();
        self.arm(place);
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
}
