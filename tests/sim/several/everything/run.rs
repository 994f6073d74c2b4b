//! Plays a scenario, and checks the rule after each incident.

use super::admin::{Admin, Call};
use super::copies;
use super::kinds::Kind;
use super::oracle::{Oracle, Record, describe, is_superseded};
use super::reader::{Pass, Passes, Reader};
use super::scenario::Scenario;
use super::writer::Writer;
use crate::disk::SimDisk;
use crate::random::Random;
use crate::several::faults::SECOND_US;
use crate::several::fleet::Fleet;
use crate::several::ledger::{Counts, Phase};
use crate::several::replicas::{self, partitions};
use crate::several::tiers::Bucket;
use crate::several::transactions::client::{Client, Script, Target};
use crate::several::transactions::history::{Fate, History};
use crate::several::transactions::shares::deliveries::{Deliveries, Group};
use crate::several::transactions::shares::{QUEUE, Shared, share_scripts};
use crate::several::transactions::{scripts, unsettled};
use crate::several::{HEALED_US_MAX, TOPIC};
use crate::trace::Trace;
use millstream::metadata::{Image, NO_LEADER, Resource};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

const POLL_US: u64 = 50_000;
/// With it, a transaction lasts about a second, and often spans segments.
const IDLE_PERCENT: u64 = 70;
/// For so long each of two nodes leads before the first incident, which leaves segments of several epochs in both tiers.
const WARM_UP_US: u64 = 1_200_000;
/// All partitions are read within this time, or twice as much if the store is in trouble.
const SERVED_US_MAX: u64 = 20 * SECOND_US;

/// A running scenario.
pub struct Run<'a> {
    pub scenario: &'a Scenario,
    pub fleet: Fleet<'a>,
    pub random: Random,
    pub oracle: Rc<RefCell<Oracle>>,
    pub history: Rc<RefCell<History>>,
    pub passes: Rc<RefCell<Passes>>,
    pub call: Rc<RefCell<Call>>,
    /// The settings whose last change was confirmed.
    pub confirmed: BTreeMap<(Resource, String), String>,
    /// The node that the last incident has hit.
    pub victim: usize,
    /// A node that is paused.
    pub paused: Option<usize>,
    /// The partitions whose records the oracle knows.
    pub targets: Vec<Target>,
    deliveries: Shared,
    /// What has been done to the cluster, for the report of a failure.
    events: &'a RefCell<Vec<String>>,
}

impl<'a> Run<'a> {
    /// Starts the nodes and the clients.
    pub fn start(
        scenario: &'a Scenario,
        events: &'a RefCell<Vec<String>>,
        trace: &Rc<RefCell<Trace>>,
    ) -> Run<'a> {
        let plan = &scenario.plan;
        let mut random = Random::new(plan.seed).fork("run");
        let groups = [false, true].map(|is_late| Group {
            name: format!("share-{}", u8::from(is_late)),
            start_us: if is_late { u64::MAX } else { 0 },
            idle_percent: if is_late { 0 } else { IDLE_PERCENT },
            is_earliest: true,
            is_read_committed: !is_late || random.one_in(2),
            copies_dead_letters: random.one_in(2),
            lock_ms: 2_000,
            delivery_limit: 5,
            backoff_ms: 0,
        });
        let mut targets = vec![(TOPIC, 0), (QUEUE, 0), (QUEUE, 1)];
        targets.extend(scenario.topics.iter().map(|topic| (topic.name, 0)));
        let mut run = Run {
            scenario,
            fleet: Fleet::start(plan, trace),
            random,
            oracle: Rc::new(RefCell::new(Oracle::new(&scenario.topics))),
            history: Rc::default(),
            passes: Rc::default(),
            call: Rc::default(),
            confirmed: BTreeMap::new(),
            victim: 0,
            paused: None,
            targets,
            deliveries: Rc::new(RefCell::new(Deliveries::new(groups.into()))),
            events,
        };
        run.fleet
            .world
            .note(format_args!("{scenario}: {plan:?} {:?}", scenario.topics));
        run.history.borrow_mut().idle_percent = IDLE_PERCENT;
        run.history.borrow_mut().aborts_often = true;
        if !scenario.has(Kind::StoreTrouble) {
            run.bucket().make_reliable();
        }
        run.add_clients();
        run
    }

    fn add_clients(&mut self) {
        let plan = &self.scenario.plan;
        let mut all = scripts(plan, &mut self.random, &mut self.history.borrow_mut());
        all.extend(share_scripts(plan, &self.deliveries, &mut self.random));
        all.push(Box::new(Writer::new(
            &self.scenario.topics,
            self.oracle.clone(),
        )));
        for target in &self.targets {
            all.push(Box::new(Reader::new(*target, self.passes.clone())));
        }
        for script in all {
            self.add_client(script, self.history.clone());
        }
        // With a history of its own, it is not paused with the others.
        self.add_client(Box::new(Admin(self.call.clone())), Rc::default());
    }

    fn add_client(&mut self, script: Box<dyn Script>, history: Rc<RefCell<History>>) {
        let ledger = self.fleet.audit.ledger.clone();
        let client = Client::new(script, &self.scenario.plan, ledger, history);
        let world = &mut self.fleet.world;
        world.add_actor(Box::new(client), world.now_us());
    }

    /// Panics when the rule is broken.
    pub fn play(mut self) -> Counts {
        self.require(HEALED_US_MAX, |run| {
            (!run.history.borrow().is_set_up).then(|| "the cluster does not start".into())
        });
        for topic in &self.scenario.topics {
            self.create(topic);
        }
        let first = self.any_machine();
        for machine in [first, (first + 1) % self.machines().len()] {
            self.fleet.run_for(WARM_UP_US);
            self.prefer(machine);
        }
        self.fleet.run_for(WARM_UP_US);
        for (index, kind) in self.scenario.incidents.iter().enumerate() {
            self.await_health();
            if self.scenario.has(Kind::Moves) {
                self.begin_moves();
            }
            self.perform(*kind, self.scenario.damages[index]);
            self.mend();
            self.lead(self.victim);
            if index + 1 == self.scenario.incidents.len() {
                self.start_late_group();
            }
            self.fleet.run_for(self.scenario.lead_us);
            self.verify();
        }
        self.finish()
    }

    fn finish(mut self) -> Counts {
        self.await_health();
        // What a node has got wrong may have spread to the others.
        self.lead((self.victim + 1) % self.machines().len());
        self.fleet.heal();
        self.start_late_group();
        for group in &mut self.deliveries.borrow_mut().groups {
            group.idle_percent = 0;
        }
        self.history.borrow_mut().idle_percent = 0;
        self.fleet.audit.ledger.borrow_mut().phase = Phase::Finishing;
        self.require(2 * HEALED_US_MAX, |run| {
            unsettled(&mut run.fleet, &run.history)
                .or_else(|| run.deliveries.borrow().unsettled(&run.history.borrow()))
        });
        self.verify();
        self.count("seconds", (self.fleet.world.now_us() / SECOND_US) as usize);
        self.fleet.audit.ledger.take().counts
    }

    fn lead(&mut self, machine: usize) {
        self.note(format!("machine {machine} is made the leader"));
        self.prefer(machine);
    }

    /// The second share group begins with the oldest records, and may meet damage in them before any other consumer.
    fn start_late_group(&mut self) {
        let now_us = self.fleet.world.now_us();
        for group in &mut self.deliveries.borrow_mut().groups {
            group.start_us = group.start_us.min(now_us);
        }
    }

    /// Reads all partitions, and compares them with the oracle.
    pub fn verify(&mut self) {
        let missing = self.read_all();
        if !missing.is_empty() {
            self.fail(&missing);
        }
        self.require(SECOND_US, |run| {
            let image = run.image();
            run.confirmed.iter().find_map(|((resource, name), value)| {
                let found = image.config_value(resource, name);
                (found != Some(value)).then(|| {
                    format!("{name}={value} was confirmed for {resource:?}, which has {found:?}")
                })
            })
        });
    }

    /// Returns the records that are owed and were not served.
    fn read_all(&mut self) -> Vec<Record> {
        let mut owed = self.committed();
        owed.retain(|record| self.is_owed(record));
        for record in &owed {
            // A log that has lost its end gives those offsets to new records.
            let mut passes = self.passes.borrow_mut();
            passes.destroyed.remove(&(record.0, record.1));
        }
        for target in &self.targets {
            let offsets = || owed.iter().filter(|it| it.0 == *target).map(|it| it.1);
            let pass = Pass {
                position: offsets().min().filter(|_| target.0 != TOPIC).unwrap_or(0),
                end: offsets().max().map_or(0, |last| last + 1),
                is_done: offsets().next().is_none(),
                ..Pass::default()
            };
            self.passes.borrow_mut().by_target.insert(*target, pass);
        }
        let limit_us = SERVED_US_MAX * (1 + u64::from(self.scenario.has(Kind::StoreTrouble)));
        self.wait(limit_us, |run| {
            run.passes.borrow().by_target.values().all(|it| it.is_done)
        });
        self.check_nothing_aborted();
        self.count("records verified", owed.len());
        let passes = self.passes.borrow();
        let served = |record: &Record| &passes.by_target[&record.0].served;
        owed.retain(|record| {
            served(record).get(&record.1) != Some(&record.2) && self.is_owed(record)
        });
        let absent = owed.len();
        owed.retain(|record| !is_superseded(record, served(record)));
        self.count("records compacted", absent - owed.len());
        owed
    }

    /// The first reader of the transactions has compared each outcome with its marker.
    fn check_nothing_aborted(&self) {
        let (history, passes) = (self.history.borrow(), self.passes.borrow());
        let served = passes.by_target[&(TOPIC, 0)].served.iter();
        let aborted = served.filter(|(offset, id)| {
            history.transactions[id.producer as usize].fate == Fate::Uncommitted
                || **offset < history.position(0) && !history.records().contains_key(&(0, **offset))
        });
        let aborted = describe(aborted.map(|(offset, id)| ((TOPIC, 0), *offset, *id)));
        assert!(aborted.is_empty(), "aborted records are served: {aborted}");
    }

    fn fail(&mut self, missing: &[Record]) -> ! {
        let mut report = describe(missing.iter().copied());
        let mut is_stuck = false;
        for ((topic, index), pass) in &self.passes.borrow().by_target {
            if !pass.is_done {
                let (offset, obstacle) = (pass.position, pass.obstacle);
                report +=
                    &format!("; a consumer of {topic}-{index} is stuck at {offset}: {obstacle:?}");
                is_stuck = true;
            }
        }
        let machines = self.machines().into_iter();
        let places = machines.map(|it| (format!("machine {it}"), self.on_disks(&[it])));
        for (place, copies) in places.chain([("the bucket".into(), self.in_bucket())]) {
            let count = missing.iter().filter(|it| copies.contains(it)).count();
            report += &format!("; {place} has {count}");
        }
        let is_transient = !is_stuck && {
            self.fleet.run_for(SERVED_US_MAX / 4);
            self.read_all().is_empty()
        };
        let verdict = match is_transient {
            true => "are skipped for a while",
            false => "are not served",
        };
        panic!("{} records {verdict}: {report}", missing.len());
    }

    fn committed(&self) -> Vec<Record> {
        let mut records: Vec<Record> = self.oracle.borrow().acknowledged().collect();
        let (history, deliveries) = (self.history.borrow(), self.deliveries.borrow());
        for (topic, known) in [(TOPIC, history.records()), (QUEUE, &deliveries.queued)] {
            let known = known.iter();
            records.extend(known.map(|((index, offset), id)| ((topic, *index), *offset, *id)));
        }
        records
    }

    fn is_owed(&self, record: &Record) -> bool {
        let world = &self.fleet.world;
        let now_ms = world.machines[0].now(world.now_us()).wall.0;
        self.oracle.borrow().is_owed(record, now_ms)
    }

    /// Changes the files of some machines in an instant, and gives up the records whose last intact copy that destroys.
    pub fn destroy(&mut self, machines: &[usize], change: impl FnOnce(&mut Self)) {
        let before = self.on_disks(machines);
        change(self);
        let after = self.on_disks(machines);
        let mut lost: BTreeSet<Record> = before.difference(&after).copied().collect();
        if !lost.is_empty() {
            lost = &(&lost - &self.on_disks(&self.machines())) - &self.in_bucket();
        }
        if !lost.is_empty() {
            let records = describe(lost.iter().copied());
            self.note(format!("that destroys the last copy of {records}"));
            self.count("records destroyed", lost.len());
            let offsets = lost.iter().map(|record| (record.0, record.1));
            self.passes.borrow_mut().destroyed.extend(offsets);
            self.oracle.borrow_mut().release(lost);
        }
    }

    /// The records that any of these machines holds intact.
    pub fn on_disks(&self, machines: &[usize]) -> BTreeSet<Record> {
        let on_disk = |machine: &usize| copies::on_disk(&self.disk(*machine), &self.targets);
        machines.iter().flat_map(on_disk).collect()
    }

    /// The records that the bucket holds intact.
    pub fn in_bucket(&self) -> BTreeSet<Record> {
        copies::in_bucket(self.bucket(), &self.targets)
    }

    fn bucket(&self) -> &Bucket {
        let bucket = self.fleet.audit.bucket.as_ref();
        bucket.expect("the plan is tiered")
    }

    /// A node, a voter or a replica that is not in service, in words.
    pub fn unhealthy(&self) -> Option<String> {
        let (world, image) = (&self.fleet.world, self.image());
        if let Some(machine) = self.machines().into_iter().find(|it| !world.is_ready(*it)) {
            return Some(format!("machine {machine} is not ready"));
        }
        let mut all = partitions(&image);
        all.find(|(.., it)| it.leader == NO_LEADER || it.isr.len() < it.replicas.len())
            .map(replicas::describe)
            .or_else(|| self.fleet.missing_voter())
    }

    /// Runs until all nodes, voters and replicas are in service.
    pub fn await_health(&mut self) {
        self.require(HEALED_US_MAX, |run| {
            let refusal = run.fleet.refusal();
            assert!(refusal.is_none(), "a node gives up late: {refusal:?}");
            run.unhealthy()
        });
    }

    /// Runs until the condition holds or the time is over. Returns whether it holds.
    pub fn wait(&mut self, limit_us: u64, mut holds: impl FnMut(&mut Self) -> bool) -> bool {
        let until_us = self.fleet.world.now_us() + limit_us;
        while !holds(self) {
            if self.fleet.world.now_us() >= until_us {
                return false;
            }
            self.fleet.run_for(POLL_US);
        }
        true
    }

    /// Runs until nothing is `missing`, which must be the case within that time.
    pub fn require(&mut self, limit_us: u64, mut missing: impl FnMut(&mut Self) -> Option<String>) {
        let mut last = None;
        self.wait(limit_us, |run| {
            last = missing(run);
            last.is_none()
        });
        if let Some(last) = last {
            panic!("after {} s: {last}", limit_us / SECOND_US);
        }
    }

    /// The controller's metadata.
    pub fn image(&self) -> Image {
        self.fleet.audit.ledger.borrow().image.clone()
    }

    pub fn disk(&self, machine: usize) -> Arc<SimDisk> {
        self.fleet.world.machines[machine].disk.clone()
    }

    pub fn machines(&self) -> Vec<usize> {
        self.scenario.plan.brokers.clone().collect()
    }

    pub fn any_machine(&mut self) -> usize {
        let machines = self.machines();
        *self.random.pick(&machines)
    }

    /// Any machine whose node runs.
    pub fn running_machine(&mut self) -> usize {
        let mut machines = self.machines();
        machines.retain(|it| self.fleet.world.machines[*it].is_up() && self.paused != Some(*it));
        *self.random.pick(&machines)
    }

    /// Adds an event to the trace and to the report of a failure.
    pub fn note(&self, event: String) {
        let world = &self.fleet.world;
        world.note(format_args!("operator: {event}"));
        let at_ms = world.now_us() / 1_000;
        self.events
            .borrow_mut()
            .push(format!("{at_ms} ms: {event}"));
    }

    pub fn count(&self, kind: &'static str, count: usize) {
        let mut ledger = self.fleet.audit.ledger.borrow_mut();
        ledger.counts.add(kind, count as u64);
    }
}
