//! Plays what is in store for a cluster, and looks whether it keeps its promises.

use super::cluster;
use super::committer::Committer;
use super::consumer::Consumer;
use super::founder::Founder;
use super::ledger::{Counts, Ledger, Phase};
use super::operator::Operator;
use super::plan::{Fault, Plan};
use super::producer::Producer;
use super::replicas::{self, Marks, Unpowered};
use super::{HEALED_US_MAX, TOPIC};
use crate::disk::Crash;
use crate::network::Way;
use crate::random::Random;
use crate::trace::Trace;
use crate::weather::Weather;
use crate::world::World;
use millstream::metadata::Image;
use millstream::server::Worker;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// How often is looked whether logs were cut or the metadata has changed. Then, and for a while, it is looked where all
/// logs end, which takes longer.
const GLANCE_US: u64 = 20_000;
const ALERT_US: u64 = 120_000;
/// How long a log that was cut is looked at all the time: it may have too little only until its next fetch.
const CUT_US: u64 = 20_000;
const CUT_GLANCE_US: u64 = 1_000;
/// How often that is done in any case.
const LOOK_US: u64 = 500_000;
/// Every so many times what is in them is read, too.
const LOOKS_PER_READ: u64 = 20;
/// A broker that has done nothing is heard of again so long after it goes on, at the latest.
const HEARD_AGAIN_US: u64 = 1_000_000;

/// What is to be done at a time.
enum Deed {
    Begin(Fault),
    Boot(usize),
    Heal(Vec<Way>),
}

/// The result of a run.
#[derive(Clone, Copy, Default, Debug)]
pub struct Summary {
    /// The hash of everything that happened.
    pub hash: u64,
    /// How much that was.
    pub events: u64,
    /// Faults that came about: crashes, losses of power, stops, pauses, cuts, slow ways.
    pub faults: [u64; 6],
    /// How long the slowest cluster took to heal, ms.
    pub healed_ms: u64,
    /// What it amounted to.
    pub counts: Counts,
}

impl Summary {
    /// The sum of both.
    pub fn add(&mut self, other: &Summary) {
        self.hash ^= other.hash;
        self.events += other.events;
        for (sum, more) in self.faults.iter_mut().zip(other.faults) {
            *sum += more;
        }
        self.healed_ms = self.healed_ms.max(other.healed_ms);
        self.counts.add(&other.counts);
    }
}

/// Plays a plan. Panics when a promise is broken.
pub fn play(plan: &Plan, trace: &Rc<RefCell<Trace>>) -> Summary {
    let mut run = Run::new(plan, trace);
    run.rage();
    run.heal();
    run.finish()
}

struct Run<'a> {
    plan: &'a Plan,
    world: World<Worker>,
    trace: Rc<RefCell<Trace>>,
    ledger: Rc<RefCell<Ledger>>,
    clients: u32,
    /// The cluster as its controller last knew it.
    known: Image,
    /// What is to be done, by time.
    agenda: BTreeMap<(u64, u64), Deed>,
    noted: u64,
    looks: u64,
    looked_us: u64,
    /// Until when it is looked at every glance.
    alert_until_us: u64,
    /// Files that were cut, and until when it is looked at them.
    cuts: u64,
    cut_until_us: u64,
    marks: Marks,
    unpowered: Unpowered,
    /// Machines that were killed, or have lost their power, until another process has registered.
    crashed: Unpowered,
    /// The machine that has lost its power, until it has all again.
    recovering: Option<usize>,
    /// Until when some broker may be silent although it runs.
    silent_until_us: u64,
    /// Brokers that were asked to stop, with how long they are to be gone.
    stopping: BTreeMap<usize, u64>,
    summary: Summary,
}

impl<'a> Run<'a> {
    fn new(plan: &'a Plan, trace: &Rc<RefCell<Trace>>) -> Run<'a> {
        let weather = plan.weather.clone();
        let mut world = World::without_machines(plan.seed, weather, trace.clone());
        cluster::build(&mut world, &plan.brokers, &plan.settings);
        let mut run = Run {
            plan,
            world,
            trace: trace.clone(),
            ledger: Rc::new(RefCell::new(Ledger::new())),
            clients: 0,
            known: Image::new(),
            agenda: BTreeMap::new(),
            noted: 0,
            looks: 0,
            looked_us: 0,
            alert_until_us: 0,
            cuts: 0,
            cut_until_us: 0,
            marks: Marks::new(),
            unpowered: Unpowered::new(),
            crashed: Unpowered::new(),
            recovering: None,
            silent_until_us: 0,
            stopping: BTreeMap::new(),
            summary: Summary::default(),
        };
        run.add_clients();
        run
    }

    fn add_clients(&mut self) {
        let (plan, count) = (self.plan, self.plan.brokers.len());
        let random = &mut Random::new(plan.seed).fork("clients");
        let ledger = || self.ledger.clone();
        let start_us = self.world.now_us();
        let settings = vec![
            ("min.insync.replicas", plan.min_in_sync.to_string()),
            ("internal.segment.bytes", plan.segment_bytes.to_string()),
        ];
        let founder = Founder::new((plan.partitions, plan.replicas), settings, count, ledger());
        self.world.add_actor(Box::new(founder), start_us + 100_000);
        for _ in 0..plan.producers {
            let producer = Producer::new(self.clients, count, random, ledger());
            self.world.add_actor(Box::new(producer), start_us);
            self.clients += 1;
        }
        for _ in 0..plan.consumers {
            let consumer = Consumer::new(self.clients, count, random, ledger());
            self.world.add_actor(Box::new(consumer), start_us);
            self.clients += 1;
        }
        if plan.has_operator {
            let operator = Operator::new(self.clients, plan.partitions, count, ledger());
            self.world.add_actor(Box::new(operator), start_us);
            self.clients += 1;
        }
        for _ in 0..plan.committers {
            let committer = Committer::new(self.clients, count, ledger());
            self.world.add_actor(Box::new(committer), start_us);
            self.clients += 1;
        }
    }

    fn note(&mut self, at_us: u64, deed: Deed) {
        self.noted += 1;
        self.agenda.insert((at_us, self.noted), deed);
    }

    /// The time of faults.
    fn rage(&mut self) {
        let start_us = self.world.now_us();
        for machine in 0..self.plan.brokers.len() {
            self.boot(machine);
        }
        self.take_detours(self.plan.detours.keys().copied());
        for (at_us, fault) in self.plan.faults.clone() {
            self.note(start_us + at_us, Deed::Begin(fault));
        }
        self.run_until(start_us + self.plan.duration_us);
    }

    /// No more faults: what is down starts, what is cut heals.
    fn heal(&mut self) {
        self.world.set_weather(Weather::calm());
        self.world
            .change_ways(|network, now_us| network.heal_all(now_us));
        let now_us = self.world.now_us();
        for (_, deed) in std::mem::take(&mut self.agenda) {
            if let Deed::Boot(machine) = deed {
                self.note(now_us, Deed::Boot(machine));
            }
        }
        for gone_us in self.stopping.values_mut() {
            *gone_us = 0;
        }
    }

    /// Everybody gets what was promised, and all replicas are equal.
    fn finish(mut self) -> Summary {
        self.ledger.borrow_mut().phase = Phase::Finishing;
        let healed_us = self.world.now_us();
        while !self.is_finished() {
            let now_us = self.world.now_us();
            if now_us >= healed_us + HEALED_US_MAX {
                self.complain();
            }
            self.run_until(now_us + GLANCE_US);
        }
        self.summary.healed_ms = (self.world.now_us() - healed_us) / 1_000;
        let mut ledger = self.ledger.borrow_mut();
        replicas::check_at_last(&mut self.world, &mut ledger);
        let trace = self.trace.borrow();
        Summary {
            hash: trace.hash(),
            events: trace.count(),
            counts: ledger.counts,
            ..self.summary
        }
    }

    fn is_finished(&mut self) -> bool {
        let all_done = self.ledger.borrow().done.len() == self.clients as usize;
        all_done
            && self.agenda.is_empty()
            && self.stopping.is_empty()
            && replicas::are_equal(&mut self.world)
            && replicas::wrong_epochs(&self.world).is_none()
    }

    /// Says what is missing.
    fn complain(&mut self) -> ! {
        let done = self.ledger.borrow().done.clone();
        let left: Vec<u32> = (0..self.clients).filter(|it| !done.contains(it)).collect();
        let mut replicas = String::new();
        for machine in 0..self.world.machines.len() {
            for log in self.world.logs(machine) {
                let (topic, index) = (&log.topic, log.partition);
                let (end, mark) = (log.log_end, log.high_watermark);
                replicas += &format!(" {}:{topic}-{index} {mark}/{end}", machine + 1);
            }
        }
        if let Some(wrong) = replicas::wrong_epochs(&self.world) {
            replicas += &format!("; {wrong}");
        }
        let image = replicas::image(&self.world).map(replicas::describe);
        panic!(
            "not healed after {} s: clients {left:?} are not done; {}; logs{replicas}",
            HEALED_US_MAX / 1_000_000,
            image.unwrap_or_default()
        );
    }

    /// Lets time pass, and does what is on the agenda.
    fn run_until(&mut self, until_us: u64) {
        loop {
            let next = self.agenda.first_key_value().map(|((at_us, _), _)| *at_us);
            let next_us = next.map_or(until_us, |at_us| at_us.min(until_us));
            while self.world.now_us() < next_us {
                let now_us = self.world.now_us();
                let glance_us = match now_us < self.cut_until_us {
                    true => now_us + CUT_GLANCE_US,
                    false => now_us + GLANCE_US,
                };
                let cuts = self.cuts;
                let is_whole = |world: &World<Worker>| cuts_of(world) == cuts;
                self.world.run_while(glance_us.min(next_us), is_whole);
                self.glance();
            }
            match next.filter(|at_us| *at_us <= until_us) {
                None => return,
                Some(_) => {
                    let (_, deed) = self.agenda.pop_first().expect("just seen");
                    self.act(deed);
                }
            }
        }
    }

    fn act(&mut self, deed: Deed) {
        match deed {
            Deed::Begin(fault) => self.begin(fault),
            Deed::Boot(machine) => self.boot(machine),
            Deed::Heal(ways) => {
                self.world.change_ways(|network, now_us| {
                    ways.iter().for_each(|way| network.heal_way(*way, now_us));
                });
                self.take_detours(ways.into_iter());
            }
        }
    }

    /// These ways are as slow as they always are.
    fn take_detours(&mut self, ways: impl Iterator<Item = Way>) {
        let detours = &self.plan.detours;
        self.world.change_ways(|network, _| {
            for (way, us) in ways.filter_map(|way| detours.get_key_value(&way)) {
                network.slow_way(*way, *us);
            }
        });
    }

    fn boot(&mut self, machine: usize) {
        if let Err(error) = self.world.boot(machine, None) {
            panic!("broker {} does not start: {error}", machine + 1);
        }
    }

    fn begin(&mut self, fault: Fault) {
        let now_us = self.world.now_us();
        if self.plan.min_in_sync == 1 && !self.unpowered.is_empty() {
            // What is committed may be on one disk alone, and the controller does not know yet on which.
            return;
        }
        if let Fault::Pause(_, us) | Fault::Cut(_, us) | Fault::Slow(_, _, us) = &fault {
            let until_us = now_us + us + HEARD_AGAIN_US;
            self.silent_until_us = self.silent_until_us.max(until_us);
        }
        let is_up = |machine: usize| {
            self.world.machines[machine].is_up() && !self.stopping.contains_key(&machine)
        };
        let kind = match fault {
            // For the controller a broker that dies may have lost records: two of them at once are too many.
            Fault::Crash(machine, _, us) if is_up(machine) && self.recovering.is_some() => {
                self.world.pause(machine, us);
                3
            }
            Fault::Crash(machine, how, down_us) if is_up(machine) => {
                let loses = how == Crash::PowerLoss && self.may_lose_power();
                let how = if loses { how } else { Crash::Kill };
                let broker = self.known.broker(replicas::node(machine));
                let epoch = broker.map_or(-1, |it| it.epoch);
                self.crashed.insert(machine, epoch);
                // What it has committed goes on being so.
                replicas::note_marks(&mut self.world, &mut self.marks);
                if loses {
                    self.unpowered.insert(machine, epoch);
                    self.recovering = Some(machine);
                }
                self.world.crash(machine, how);
                self.note(now_us + down_us, Deed::Boot(machine));
                usize::from(loses)
            }
            Fault::Stop(machine, down_us) if is_up(machine) => {
                self.world.ask_to_stop(machine);
                self.stopping.insert(machine, down_us);
                2
            }
            Fault::Pause(machine, us) if is_up(machine) => {
                self.world.pause(machine, us);
                3
            }
            Fault::Cut(ways, us) => {
                self.world.change_ways(|network, _| {
                    ways.iter().for_each(|way| network.cut_way(*way));
                });
                self.note(now_us + us, Deed::Heal(ways));
                4
            }
            Fault::Slow(way, detour_us, us) => {
                self.world
                    .change_ways(|network, _| network.slow_way(way, detour_us));
                self.note(now_us + us, Deed::Heal(vec![way]));
                5
            }
            _ => return,
        };
        self.summary.faults[kind] += 1;
    }

    /// Whether what is committed survives the loss of one disk's cache: it is on another one, whose broker the
    /// controller can trust.
    fn may_lose_power(&self) -> bool {
        let Some(image) = replicas::image(&self.world) else {
            return false;
        };
        let mut partitions = replicas::partitions(image);
        let are_safe = partitions.all(|(.., it)| it.isr.len() > 1);
        // Where one replica in sync is enough, the controller may take the one that has lost its log for the last.
        let all_stay = self.world.now_us() >= self.silent_until_us && self.stopping.is_empty();
        let is_known = self.plan.min_in_sync > 1 || all_stay;
        // A move may leave that broker with the only replica.
        are_safe && is_known && self.crashed.is_empty() && !self.plan.has_operator
    }

    /// Looks what has happened, and whether all is as it should be.
    fn glance(&mut self) {
        for machine in 0..self.world.machines.len() {
            let it = &self.world.machines[machine];
            if !it.is_up() || !it.is_stopped() {
                continue;
            }
            let Some(down_us) = self.stopping.remove(&machine) else {
                let why = it.first().and_then(Worker::failure);
                panic!("broker {} stops by itself: {why:?}", machine + 1);
            };
            self.world.end_process(machine);
            let at_us = self.world.now_us() + down_us;
            self.note(at_us, Deed::Boot(machine));
        }
        let mut is_alert = false;
        if let Some(image) = replicas::image(&self.world)
            && !image.shares_all_with(&self.known)
        {
            is_alert = true;
            self.known = image.clone();
            for (_, index, it) in replicas::partitions(image).filter(|it| it.0 == TOPIC) {
                self.ledger
                    .borrow_mut()
                    .led(index, it.leader_epoch.0, it.leader.0);
            }
            let mut trace = self.trace.borrow_mut();
            trace.note(
                self.world.now_us(),
                format_args!("the cluster: {}", replicas::describe(image)),
            );
            let is_old = |machine: &usize, epoch: &mut i64| {
                let broker = image.broker(replicas::node(*machine));
                broker.is_some_and(|it| it.epoch == *epoch)
            };
            self.unpowered.retain(is_old);
            self.crashed.retain(is_old);
            self.recovering = self.recovering.filter(|machine| {
                let id = replicas::node(*machine);
                let mut held =
                    replicas::partitions(image).filter(|(.., it)| it.replicas.contains(&id));
                self.crashed.contains_key(machine) || held.any(|(.., it)| !it.isr.contains(&id))
            });
        }
        let now_us = self.world.now_us();
        let cuts = cuts_of(&self.world);
        if std::mem::replace(&mut self.cuts, cuts) != cuts {
            self.cut_until_us = now_us + CUT_US;
            is_alert = true;
        }
        if is_alert {
            self.alert_until_us = now_us + ALERT_US;
        }
        if now_us < self.alert_until_us || now_us >= self.looked_us + LOOK_US {
            self.looked_us = now_us;
            self.look();
        }
    }

    fn look(&mut self) {
        let ledger = self.ledger.borrow();
        replicas::check_ends(&mut self.world, &self.unpowered, &mut self.marks, &ledger);
        self.looks += 1;
        if self.looks.is_multiple_of(LOOKS_PER_READ) {
            replicas::check_contents(&mut self.world, &self.unpowered, &ledger);
        }
    }
}

fn cuts_of(world: &World<Worker>) -> u64 {
    world.machines.iter().map(|it| it.disk.cuts()).sum()
}
