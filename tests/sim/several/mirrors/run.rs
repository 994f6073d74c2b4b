//! Two clusters that run in turns, with their clients and the link's faults, and the course of a scenario.

use super::admin::{Admin, Call};
use super::oracle::Oracle;
use super::scenario::{Ending, Scenario};
use super::wan::{Gateway, LinkFault, SLICE_US, Wan};
use crate::disk::Crash;
use crate::random::Random;
use crate::several::consumer::Consumer;
use crate::several::faults::{CALM_US, SECOND_US};
use crate::several::fleet::Fleet;
use crate::several::founder::Founder;
use crate::several::ledger::{Counts, Ledger, Phase};
use crate::several::operator::Operator;
use crate::several::owner::Owner;
use crate::several::plan::Plan;
use crate::several::producer::Producer;
use crate::several::transactions::{self, client::Client, history::History};
use crate::several::{HEALED_US_MAX, TOPIC};
use crate::trace::Trace;
use crate::world::Actor;
use millstream::metadata::Image;
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

/// The interval between two rounds of the coordinator, and between two looks at what is awaited.
const POLL_US: u64 = 200_000;
/// The mean time between two faults of the link.
const LINK_FAULT_US: u64 = 6 * SECOND_US;
/// How long producers write to an opened topic at least.
const OPENED_US: u64 = 2 * SECOND_US;
/// For so long the brokers of the old source are killed during a failback.
const FAILBACK_FAULTS_US: u64 = 4 * SECOND_US;

/// One of the two clusters.
pub struct Site<'a> {
    pub plan: &'a Plan,
    pub fleet: Fleet<'a>,
    pub ledger: Rc<RefCell<Ledger>>,
    pub call: Rc<RefCell<Call>>,
    /// What its transactional clients share, if it has any.
    history: Option<Rc<RefCell<History>>>,
    /// The clients that report when they are done. The records of both sites' producers differ by these numbers.
    clients: Vec<u32>,
    /// When its faults end, until they have.
    heal_us: Option<u64>,
}

impl<'a> Site<'a> {
    fn start(plan: &'a Plan, trace: &Rc<RefCell<Trace>>) -> Site<'a> {
        let fleet = Fleet::start(plan, trace);
        let mut site = Site {
            plan,
            ledger: fleet.audit.ledger.clone(),
            call: Rc::default(),
            history: None,
            clients: Vec::new(),
            heal_us: Some(fleet.world.now_us() + plan.duration_us),
            fleet,
        };
        site.add_actor(Admin::new(plan, site.call.clone(), site.ledger.clone()));
        site
    }

    fn add_actor(&mut self, actor: impl Actor + 'static) {
        let world = &mut self.fleet.world;
        world.add_actor(Box::new(actor), world.now_us());
    }

    fn next_client(&mut self) -> u32 {
        let client = (100 * self.plan.site.expect("it is a site") + self.clients.len()) as u32;
        self.clients.push(client);
        client
    }

    fn add_producers(&mut self, random: &mut Random) {
        for _ in 0..self.plan.producers.min(2) {
            let (client, ledger) = (self.next_client(), self.ledger.clone());
            self.add_actor(Producer::new(client, self.plan, random, ledger));
        }
    }

    fn add_consumer_and_operator(&mut self, random: &mut Random) {
        let (client, ledger) = (self.next_client(), self.ledger.clone());
        self.add_actor(Consumer::new(client, self.plan, random, ledger.clone()));
        self.add_actor(Operator::new(self.plan, ledger));
    }

    fn add_topics(&mut self) {
        let (plan, ledger) = (self.plan, self.ledger.clone());
        self.add_actor(Founder::new(plan, ledger.clone()));
        for topic in &plan.owned_topics {
            self.add_actor(Owner::new(topic, plan, ledger.clone()));
        }
    }

    fn add_transactions(&mut self, random: &mut Random) {
        let history = Rc::new(RefCell::new(History::default()));
        let scripts = transactions::scripts(self.plan, random, &mut history.borrow_mut());
        for script in scripts {
            let ledger = self.ledger.clone();
            self.add_actor(Client::new(script, self.plan, ledger, history.clone()));
        }
        self.history = Some(history);
    }

    fn heal(&mut self) {
        self.fleet.heal();
        self.ledger.borrow_mut().is_steady = true;
        if let Some(bucket) = &self.fleet.audit.bucket {
            bucket.make_reliable();
        }
    }

    fn stop_clients(&self) {
        self.ledger.borrow_mut().phase = Phase::Finishing;
    }

    /// What keeps it from being at rest, in words. Transactional clients are paused once they are done.
    fn unsettled(&mut self) -> Option<String> {
        if self.heal_us.is_some() || !self.fleet.is_steady() {
            return Some("it has faults".into());
        }
        if let Some(history) = self.history.clone() {
            if let Some(unsettled) = transactions::unsettled(&mut self.fleet, &history) {
                return Some(unsettled);
            }
            history.borrow_mut().is_paused = true;
            self.history = None;
        }
        let replicas = self.fleet.audit.replicas(&mut self.fleet.world);
        let is_busy = |client: &&u32| !self.ledger.borrow().done.contains(*client);
        let busy = self.clients.iter().find(is_busy);
        (replicas.unequal())
            .or_else(|| busy.map(|client| format!("client {client} is not done")))
            .or_else(|| self.fleet.unrepaired())
            .or_else(|| replicas.wrong_epochs())
            .or_else(|| replicas.tiering_backlog())
    }

    fn check_at_last(&mut self, has_transactions: bool) {
        let Fleet { world, audit, .. } = &mut self.fleet;
        audit.check_ends(world);
        audit.check_contents(world, |_| true);
        // Each replica compacts those topics in its own time.
        if !has_transactions {
            let replicas = audit.replicas(world);
            replicas.check_at_last(&mut self.ledger.borrow_mut());
        }
    }
}

/// See the module.
pub struct Run<'a> {
    pub scenario: &'a Scenario,
    pub sites: [Site<'a>; 2],
    /// The site that is copied. A failback exchanges the roles.
    pub source: usize,
    pub oracle: Oracle,
    pub random: Random,
    wan: Rc<RefCell<Wan>>,
    /// The source's lossy elections so far.
    losses: u64,
}

/// Plays a scenario. Panics when a promise is broken.
pub fn play(scenario: &Scenario, trace: &Rc<RefCell<Trace>>) -> Counts {
    let mut run = Run::start(scenario, trace);
    run.define_mirror();
    match scenario.ending {
        Ending::None => run.catch_up(),
        Ending::Promotion => {
            run.promote();
            run.use_opened_topics();
        }
        Ending::Failover | Ending::Failback => {
            while run.now_us() < scenario.failover_us || run.image(1).topic(TOPIC).is_none() {
                run.insist("the creation of the copy", |run| {
                    run.coordinate();
                    run.image(1).topic(TOPIC).map(drop)
                });
                run.run_for(POLL_US);
            }
            run.wan.borrow_mut().fault = Some((LinkFault::Stall, u64::MAX));
            run.fail_over();
            run.use_opened_topics();
        }
    }
    if scenario.ending == Ending::Failback {
        run.fail_back();
    }
    run.finish()
}

impl<'a> Run<'a> {
    fn start(scenario: &'a Scenario, trace: &Rc<RefCell<Trace>>) -> Run<'a> {
        let mut random = Random::new(scenario.seed).fork("run");
        let mut sites = [0, 1].map(|site| Site::start(&scenario.plans[site], trace));
        let wan = Rc::new(RefCell::new(Wan::default()));
        wan.borrow_mut().latency_us = scenario.latency_us;
        for (index, site) in sites.iter_mut().enumerate() {
            let remote_machines = scenario.plans[1 - index].machines.len();
            site.add_actor(Gateway::new(index, remote_machines, wan.clone()));
        }
        let [source, copy] = &mut sites;
        source.fleet.world.note(format_args!("{scenario:?}"));
        if scenario.has_transactions {
            source.add_transactions(&mut random);
        } else {
            source.add_topics();
            source.add_producers(&mut random);
            source.add_consumer_and_operator(&mut random);
            copy.add_consumer_and_operator(&mut random);
        }
        Run {
            scenario,
            sites,
            source: 0,
            oracle: Oracle::default(),
            random,
            wan,
            losses: 0,
        }
    }

    /// The site that copies.
    pub fn copy(&self) -> usize {
        1 - self.source
    }

    pub fn now_us(&self) -> u64 {
        self.sites[0].fleet.world.now_us()
    }

    /// When the faults of both sites have ended.
    pub fn faults_end_us(&self) -> u64 {
        let ends = self.sites.iter().filter_map(|site| site.heal_us);
        ends.max().unwrap_or(0)
    }

    /// The metadata of a site's controller.
    pub fn image(&self, site: usize) -> Image {
        self.sites[site].ledger.borrow().image.clone()
    }

    pub fn count(&self, kind: &'static str, count: usize) {
        let ledger = &mut self.sites[0].ledger.borrow_mut();
        ledger.counts.add(kind, count as u64);
    }

    pub fn note(&self, event: fmt::Arguments<'_>) {
        let world = &self.sites[0].fleet.world;
        world.note(format_args!("mirror: {event}"));
    }

    /// Gives each site one turn.
    pub fn step(&mut self) {
        let now_us = self.now_us();
        for (index, site) in self.sites.iter_mut().enumerate() {
            if site.heal_us.take_if(|at_us| *at_us <= now_us).is_some() {
                site.heal();
                if index == 0 {
                    site.stop_clients();
                }
            }
            site.fleet.world.note(format_args!("site {index}"));
            site.fleet.run_for(SLICE_US);
        }
        if (CALM_US..self.faults_end_us()).contains(&now_us) {
            self.disturb_link();
        }
        self.observe();
    }

    pub fn run_for(&mut self, us: u64) {
        (0..us / SLICE_US).for_each(|_| self.step());
    }

    /// A fault that follows a loss at the source lets its log grow past the copy's end unseen.
    fn disturb_link(&mut self) {
        let now_us = self.now_us();
        let ledger = self.sites[self.source].ledger.borrow();
        let losses = ledger.counts.0.get("lossy elections").copied().unwrap_or(0);
        drop(ledger);
        let has_lost = std::mem::replace(&mut self.losses, losses) < losses;
        let one_in = if has_lost {
            2
        } else {
            LINK_FAULT_US / SLICE_US
        };
        if self.wan.borrow().fault_at(now_us).is_some() || !self.random.one_in(one_in) {
            return;
        }
        let machines = self.sites[self.source].plan.machines.len();
        let machine = self.random.below(machines as u64) as usize;
        let faults = [
            LinkFault::Stall,
            LinkFault::Reset,
            LinkFault::StallOf(machine),
        ];
        let fault = *self.random.pick(&faults[..if has_lost { 2 } else { 3 }]);
        let shortest_us = if has_lost { 2 * SECOND_US } else { 50_000 };
        let us = self.random.magnitude(shortest_us, 5 * SECOND_US);
        self.note(format_args!("{fault:?} for {us} us"));
        self.wan.borrow_mut().fault = Some((fault, now_us + us));
        self.count("link faults", 1);
    }

    /// Runs until nothing is awaited, which must be the case soon after the faults.
    pub fn wait(&mut self, mut awaited: impl FnMut(&mut Self) -> Option<String>) {
        let until_us = self.now_us().max(self.faults_end_us()) + HEALED_US_MAX;
        while let Some(what) = awaited(self) {
            assert!(self.now_us() < until_us, "not settled: {what}");
            self.run_for(POLL_US);
        }
    }

    fn unsettled(&mut self, site: usize) -> Option<String> {
        let what = self.sites[site].unsettled()?;
        Some(format!("site {site}: {what}"))
    }

    /// Coordinates until the source is at rest and the copy has all of it.
    pub fn drain(&mut self) {
        self.wait(|run| {
            run.coordinate();
            run.unsettled(run.source).or_else(|| run.lag())
        });
    }

    /// The same, until the copy's faults have ended too.
    fn catch_up(&mut self) {
        let copy = self.copy();
        self.wait(|run| {
            run.coordinate();
            if run.sites[copy].heal_us.is_none() {
                run.sites[copy].stop_clients();
            }
            (run.unsettled(run.source))
                .or_else(|| run.unsettled(copy))
                .or_else(|| run.lag())
        });
    }

    /// The producers of `several` write no keys, which a compacted topic needs.
    fn use_opened_topics(&mut self) {
        if !super::settings::is_compacted(&self.image(1), TOPIC) {
            self.sites[1].add_producers(&mut self.random);
        }
        self.run_for(OPENED_US);
    }

    /// The old source returns, and mirrors the new one while its brokers are killed.
    fn fail_back(&mut self) {
        self.wait(|run| run.unsettled(0));
        self.wan.borrow_mut().fault = None;
        self.source = 1;
        self.define_mirror();
        self.adopt(TOPIC);
        let until_us = self.now_us() + FAILBACK_FAULTS_US;
        while self.now_us() < until_us {
            let Site { fleet, plan, .. } = &mut self.sites[0];
            let machine = self.random.below(plan.machines.len() as u64) as usize;
            if self.random.one_in(5) && fleet.is_steady() && fleet.world.is_ready(machine) {
                fleet.halt(&[machine], Some(Crash::Kill));
                fleet.resume(&[machine]);
            }
            self.coordinate();
            self.run_for(POLL_US);
        }
        self.sites[1].stop_clients();
        self.catch_up();
        self.count("failbacks", 1);
    }

    fn finish(mut self) -> Counts {
        self.run_for(self.faults_end_us().saturating_sub(self.now_us()));
        self.sites.iter().for_each(Site::stop_clients);
        self.wait(|run| run.unsettled(0).or_else(|| run.unsettled(1)));
        self.check_logs();
        let mut counts = Counts::default();
        for site in &mut self.sites {
            site.check_at_last(self.scenario.has_transactions);
        }
        self.compare_topics();
        for site in &self.sites {
            counts += site.ledger.borrow().counts.clone();
        }
        counts
    }
}
