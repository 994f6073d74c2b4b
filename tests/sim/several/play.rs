//! Plays what is in store for a cluster, and looks whether it keeps its promises.

use super::balancer::check_even;
use super::committer::Committer;
use super::consumer::Consumer;
use super::faults::CALM_US;
use super::fleet::Fleet;
use super::founder::Founder;
use super::guard::Guard;
use super::ledger::{Counts, Ledger, Phase};
use super::member::{MEMBERS, Member};
use super::operator::Operator;
use super::owner::Owner;
use super::plan::{Plan, Theme};
use super::producer::Producer;
use super::quorum;
use super::{HEALED_US_MAX, PAUSE_US_MAX};
use crate::random::Random;
use crate::trace::Trace;
use crate::world::Actor;
use millstream::types::Offset;
use std::cell::RefCell;
use std::ops::AddAssign;
use std::rc::Rc;

/// The interval between two checks whether the cluster has healed.
const POLL_US: u64 = 100_000;
/// Producers that together exceed a tiny request budget.
const BURST_PRODUCERS: u32 = 6;
/// A healthy cluster commits their records within this time.
const BURST_US_MAX: u64 = 6_000_000;

/// Virtual time within which controllers that are shut down together have ended. A broker may drain for 10 s, waiting
/// for the response to a request that it has forwarded.
const SHUTDOWN_US_MAX: u64 = 15_000_000;

/// The balancer has finished when no replica has moved for so long, which must be the case within the second time.
const BALANCED_US: u64 = 8_000_000;
const BALANCING_US_MAX: u64 = 90_000_000;

/// The result of a run.
#[derive(Clone, Default, Debug)]
pub struct Summary {
    /// The hash of everything that happened.
    pub hash: u64,
    /// How much that was.
    pub events: u64,
    /// How long the slowest cluster took to heal, ms.
    pub healed_ms: u64,
    /// The longest time for which a sick machine kept a partition from acknowledging, ms.
    pub pause_ms: u64,
    /// What it amounted to.
    pub counts: Counts,
}

impl AddAssign for Summary {
    fn add_assign(&mut self, other: Summary) {
        self.hash ^= other.hash;
        self.events += other.events;
        self.healed_ms = self.healed_ms.max(other.healed_ms);
        self.pause_ms = self.pause_ms.max(other.pause_ms);
        self.counts += other.counts;
    }
}

/// Plays a plan. Panics when a promise is broken.
pub fn play(plan: &Plan, trace: &Rc<RefCell<Trace>>) -> Summary {
    let fleet = Fleet::start(plan, trace);
    let mut run = Run {
        plan,
        ledger: fleet.audit.ledger.clone(),
        fleet,
        random: Random::new(plan.seed).fork("clients"),
        clients: 0,
        metadata_end: None,
    };
    run.add_clients();
    let pause_us = run.run_faults();
    run.fleet.heal();
    let quorum = run
        .fleet
        .audit
        .quorum
        .as_ref()
        .map(|quorum| quorum.ledger.clone());
    run.metadata_end = quorum
        .as_ref()
        .and_then(|ledger| Some(ledger.borrow().head()?.position.end));
    // A topic that is created again and again is no steady load.
    if plan.has_balancer && plan.has_records() && !plan.has(Theme::Topics) {
        run.await_balance();
    }
    run.ledger.borrow_mut().phase = Phase::Finishing;
    let healed_us = run.settle(HEALED_US_MAX, "not healed");
    if plan.has(Theme::Budget) {
        run.burst();
    }
    let Fleet { world, audit, .. } = &mut run.fleet;
    audit.check_ends(world);
    audit.check_contents(world, |_| true);
    let replicas = audit.replicas(world);
    replicas.check_at_last(&mut run.ledger.borrow_mut());
    if plan.theme.is_of_quorum() {
        run.shut_down();
    }
    let mut counts = run.ledger.take().counts;
    if let Some(quorum) = quorum {
        counts += quorum.borrow().counts.clone();
    }
    Summary {
        hash: trace.borrow().hash(),
        events: trace.borrow().count(),
        healed_ms: healed_us / 1_000,
        pause_ms: pause_us / 1_000,
        counts,
    }
}

struct Run<'a> {
    plan: &'a Plan,
    fleet: Fleet<'a>,
    ledger: Rc<RefCell<Ledger>>,
    random: Random,
    /// Actors that have to report when they are done.
    clients: u32,
    /// Where the quorum's log ended when the faults did.
    metadata_end: Option<Offset>,
}

impl Run<'_> {
    fn add_clients(&mut self) {
        let (plan, world) = (self.plan, &mut self.fleet.world);
        for client in self
            .fleet
            .audit
            .quorum
            .iter()
            .flat_map(|audit| quorum::clients(plan, audit))
        {
            world.add_actor(client, world.now_us());
        }
        if !plan.has_records() {
            return;
        }
        if plan.has_acls {
            self.add_client(Guard::new(self.clients, plan, self.ledger.clone()));
        }
        if plan.theme == Theme::SickMachines {
            let producer =
                Producer::steady(self.clients, plan, &mut self.random, self.ledger.clone());
            self.add_client(producer);
        }
        self.add_actor(Founder::new(plan, self.ledger.clone()));
        self.add_actor(Operator::new(plan, self.ledger.clone()));
        for topic in &plan.owned_topics {
            self.add_actor(Owner::new(topic, plan, self.ledger.clone()));
        }
        for _ in 0..plan.producers {
            let producer = Producer::new(self.clients, plan, &mut self.random, self.ledger.clone());
            self.add_client(producer);
        }
        for _ in 0..plan.consumers {
            let consumer = Consumer::new(self.clients, plan, &mut self.random, self.ledger.clone());
            self.add_client(consumer);
        }
        for _ in 0..plan.committers {
            self.add_client(Committer::new(self.clients, plan, self.ledger.clone()));
        }
        // A committer has the offsets topic created.
        for index in (0..MEMBERS).filter(|_| plan.committers > 0) {
            self.add_client(Member::new(
                self.clients,
                index == 0,
                plan,
                self.ledger.clone(),
            ));
        }
    }

    fn add_actor(&mut self, actor: impl Actor + 'static) {
        let world = &mut self.fleet.world;
        world.add_actor(Box::new(actor), world.now_us());
    }

    fn add_client(&mut self, client: impl Actor + 'static) {
        self.add_actor(client);
        self.clients += 1;
    }

    /// The time of faults. Returns the longest pause of a partition, if the cluster has a healthy majority throughout.
    fn run_faults(&mut self) -> u64 {
        if self.plan.theme != Theme::SickMachines {
            self.fleet.run_for(self.plan.duration_us);
            return 0;
        }
        let mut longest_us = 0;
        for _ in 0..self.plan.duration_us / POLL_US {
            self.fleet.run_for(POLL_US);
            let ledger = self.ledger.borrow();
            for partition in 0..self.plan.partitions {
                let since_us = ledger
                    .acknowledged_us
                    .get(&partition)
                    .copied()
                    .unwrap_or(CALM_US);
                let pause_us = self.fleet.world.now_us().saturating_sub(since_us);
                assert!(
                    pause_us <= PAUSE_US_MAX,
                    "partition {partition} has taken no write for {} ms: {:?}",
                    pause_us / 1_000,
                    self.plan.faults
                );
                longest_us = longest_us.max(pause_us);
            }
        }
        longest_us
    }

    /// Runs under load until the replicas are in sync and stay where they are.
    fn await_balance(&mut self) {
        self.ledger.borrow_mut().is_steady = true;
        let (mut waited_us, mut unchanged_us, mut last) = (0, 0, Vec::new());
        while unchanged_us < BALANCED_US {
            assert!(
                waited_us < BALANCING_US_MAX,
                "the balancer's moves do not end: {last:?}"
            );
            self.fleet.run_for(POLL_US);
            let image = &self.ledger.borrow().image;
            let is_whole = image.brokers().all(|it| it.is_active())
                && image
                    .partitions()
                    .all(|(.., it)| it.isr.len() == it.replicas.len());
            let replicas = image
                .partitions()
                .map(|(.., it)| it.replicas.clone())
                .collect();
            let is_unchanged = std::mem::replace(&mut last, replicas) == last;
            unchanged_us = if is_whole && is_unchanged {
                unchanged_us + POLL_US
            } else {
                0
            };
            waited_us += POLL_US;
        }
        check_even(&self.ledger.borrow().image);
    }

    /// Shuts all controllers down under load.
    fn shut_down(&mut self) {
        self.fleet
            .shut_down([1, 5_000, self.plan.timeout_us][self.plan.seed as usize % 3]);
        let until_us = self.fleet.world.now_us() + SHUTDOWN_US_MAX;
        while let Some(machine) = self.fleet.running_controller() {
            assert!(
                self.fleet.world.now_us() < until_us,
                "machine {machine} does not shut down"
            );
            self.fleet.run_for(POLL_US);
        }
    }

    /// Producers that wait for replication must not keep the followers' fetches out.
    fn burst(&mut self) {
        for _ in 0..BURST_PRODUCERS {
            let producer = Producer::burst(
                self.clients,
                self.plan,
                &mut self.random,
                self.ledger.clone(),
            );
            self.add_client(producer);
        }
        self.settle(BURST_US_MAX, "a burst of produce requests is stalled");
        self.ledger.borrow_mut().counts.add("bursts", 1);
    }

    /// Runs until all clients are done and all replicas are equal. Returns how long that took.
    fn settle(&mut self, limit_us: u64, complaint: &str) -> u64 {
        let mut waited_us = 0;
        while let Some(unsettled) = self.unsettled() {
            assert!(
                waited_us < limit_us,
                "{complaint} after {} s: {unsettled}",
                limit_us / 1_000_000
            );
            self.fleet.run_for(POLL_US);
            waited_us += POLL_US;
        }
        waited_us
    }

    /// What is still missing, in words.
    fn unsettled(&mut self) -> Option<String> {
        if !self.fleet.is_steady() {
            return Some("a process is stopping or down".into());
        }
        let Fleet { world, audit, .. } = &self.fleet;
        let unhealed = audit
            .quorum
            .as_ref()
            .and_then(|audit| quorum::unhealed(world, audit, self.plan, self.metadata_end));
        if let Some(missing) = unhealed.or_else(|| self.fleet.unrepaired()) {
            return Some(missing);
        }
        let replicas = self.fleet.audit.replicas(&mut self.fleet.world);
        let done = &self.ledger.borrow().done;
        let busy = (0..self.clients).find(|client| !done.contains(client));
        replicas
            .unequal()
            .or_else(|| busy.map(|client| format!("client {client} is not done")))
            .or_else(|| replicas.wrong_epochs())
            .or_else(|| replicas.tiering_backlog())
    }
}
