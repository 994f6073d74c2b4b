//! Scripted scenes in which a voter returns to a quorum that has gone on without it, with or without its commits.

use super::journal;
use super::writer::{Writer, needless_removal};
use crate::conversation::Conversation;
use crate::disk::Crash;
use crate::history::History;
use crate::network::Told;
use crate::several::cluster::{self, CONTROLLER_PORT, LOG_DIRS, host};
use crate::several::plan::{Plan, Theme};
use crate::trace::{Detail, Trace};
use crate::weather::Weather;
use crate::world::{Actor, Clock, Stage, World};
use millstream::internal::{Bug, Round};
use millstream::io::{Disk, OpenMode};
use millstream::metadata::LogPosition;
use millstream::server::{VoterProbe, VoterProgress};
use millstream::wire::{AlterClientQuotasResponse, ErrorCode};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;

const TIMEOUT_US: u64 = 200_000;
const SEEDS: u64 = 4;
/// The machine of a broker that is no controller.
const BROKER: usize = 3;

/// Three controllers, a broker that is not started, and a client that keeps changing quotas.
struct Scene(World<Round>);

impl Scene {
    /// With `compacts`, every voter takes a snapshot after each change; otherwise never.
    fn new(seed: u64, compacts: bool) -> Scene {
        let mut scene = Scene::started(seed, compacts, true);
        scene.commit(&[0, 1, 2], 10);
        scene
    }

    /// Without the client, so that the leader has nothing uncommitted.
    fn idle(seed: u64) -> Scene {
        let mut scene = Scene::started(seed, false, false);
        scene.commit(&[0, 1, 2], 3);
        scene.0.run_until(scene.0.now_us() + 3 * TIMEOUT_US);
        scene
    }

    fn started(seed: u64, compacts: bool, has_writer: bool) -> Scene {
        let snapshot_bytes: u64 = if compacts { 1 } else { 20 << 20 };
        let settings = [
            ("controller.quorum.election.timeout.ms", TIMEOUT_US / 1_000),
            (
                "metadata.log.max.record.bytes.between.snapshots",
                snapshot_bytes,
            ),
        ];
        let mut plan = Plan {
            seed,
            voters: 3,
            machines: vec![(1, Clock::default()); 3],
            brokers: BROKER..BROKER,
            log_dirs: 1,
            is_static: true,
            timeout_us: TIMEOUT_US,
            settings: Vec::from(settings.map(|(name, value)| (name, value.to_string()))),
            ..Plan::draw(Theme::RestoredVoters.seed(0))
        };
        let trace = Rc::new(RefCell::new(Trace::new(Detail::Count)));
        let mut world: World<Round> = World::without_machines(seed, Weather::calm(), trace);
        let writer = Writer::new(0, &plan, Rc::default());
        plan.machines.push((1, Clock::default()));
        plan.brokers = BROKER..BROKER + 1;
        cluster::build(&mut world, &plan);
        if has_writer {
            world.add_actor(Box::new(writer), world.now_us());
        }
        let mut scene = Scene(world);
        scene.start(&[0, 1, 2]);
        scene
    }

    fn start(&mut self, machines: &[usize]) {
        for machine in machines {
            self.0.boot(*machine, None).expect("it starts");
        }
    }

    fn kill(&mut self, machines: &[usize]) {
        for machine in machines {
            self.0.crash(*machine, Crash::Kill);
        }
    }

    fn progress(&self, machine: usize) -> VoterProgress {
        probe(&self.0, machine).progress
    }

    fn position(&self, machine: usize) -> LogPosition {
        probe(&self.0, machine).state.position
    }

    /// The leader, then the other two.
    fn roles(&self) -> [usize; 3] {
        let is_leader = |machine: &usize| {
            self.0.machines[*machine].is_up() && self.progress(*machine).is_leader
        };
        let leader = (0..3).find(is_leader).expect("a voter leads");
        [leader, (leader + 1) % 3, (leader + 2) % 3]
    }

    /// Runs until these voters have applied that index. Returns why one of them has stopped instead.
    fn run_to(&mut self, machines: &[usize], index: u64) -> Option<String> {
        let failure = |world: &World<Round>| {
            machines
                .iter()
                .find_map(|machine| Some(world.machines[*machine].first()?.failure()?.to_owned()))
        };
        let until_us = self.0.now_us() + 1_000 * TIMEOUT_US;
        let has_ended = self.0.run_while(until_us, |world| {
            let lags = |machine: &usize| probe(world, *machine).progress.applied < index;
            failure(world).is_none() && machines.iter().any(lags)
        });
        assert!(has_ended, "machines {machines:?} do not reach {index}");
        failure(&self.0)
    }

    /// Runs until these voters have applied so many more entries. Returns the last index.
    fn commit(&mut self, machines: &[usize], entries: u64) -> u64 {
        let applied = machines.iter().map(|it| self.progress(*it).applied);
        let index = applied.max().expect("some voter runs") + entries;
        assert_eq!(self.run_to(machines, index), None);
        index
    }
}

/// A client that sends one change without effect to one controller.
struct NeedlessChange {
    address: SocketAddr,
    conversation: Conversation<()>,
    result: Rc<Cell<Option<ErrorCode>>>,
}

impl Actor for NeedlessChange {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let (_, answers) = self.conversation.told(told, stage, &History::new());
        for answer in &answers {
            let response: AlterClientQuotasResponse<'_> = answer.body();
            self.result.set(Some(response.entries[0].error_code));
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        self.conversation.open_to(self.address, stage);
        if self.conversation.is_open() {
            self.conversation.ask(stage, 1, &needless_removal(), 0, ());
        } else {
            stage.after(TIMEOUT_US / 100, 0);
        }
    }
}

impl Scene {
    fn change_nothing_at(&mut self, machine: usize) -> ErrorCode {
        let (result, now_us) = (Rc::new(Cell::new(None)), self.0.now_us());
        let client = NeedlessChange {
            address: SocketAddr::new(host(machine), CONTROLLER_PORT),
            conversation: Conversation::new("needless".into()),
            result: result.clone(),
        };
        self.0.add_actor(Box::new(client), now_us);
        self.0
            .run_while(now_us + 100 * TIMEOUT_US, |_| result.get().is_none());
        result.get().expect("the controller responds")
    }
}

fn probe(world: &World<Round>, machine: usize) -> VoterProbe<'_> {
    let worker = world.machines[machine].first().expect("it runs");
    worker.voter_probe().expect("it is a voter")
}

/// Two voters commit changes, after an election if `elects`. Then one of them is restored, and goes on with the third.
/// Returns whether those have used the epoch of the lost changes again.
fn survivor_meets_a_fork(seed: u64, compacts: bool, elects: bool) -> bool {
    let (mut scene, log_dir) = (Scene::new(seed, compacts), Path::new(LOG_DIRS[0]));
    let [survivor, restored, lagging] = scene.roles();
    scene.kill(&[lagging]);
    let backup = scene.0.machines[restored].disk.copy(log_dir);
    let shared = scene.position(survivor);
    if elects {
        scene.kill(&[survivor]);
        scene.start(&[survivor]);
    }
    let index = scene.commit(&[survivor, restored], 20);
    let lost = scene.position(survivor);
    scene.kill(&[survivor, restored]);

    scene.0.machines[restored].disk.replace(log_dir, &backup);
    scene.start(&[restored, lagging]);
    assert_eq!(scene.run_to(&[restored, lagging], index + 20), None);
    let forked = scene.position(restored);

    // The refusal leaves the survivor's files as they are, so a restart does not get past it.
    for _ in 0..2 {
        scene.start(&[survivor]);
        let failure = scene.run_to(&[survivor], index + 20).unwrap_or_default();
        assert!(
            failure.contains("lacks metadata that this voter has committed"),
            "seed {seed}: the survivor of {lost:?} meets {forked:?} with {failure:?}"
        );
        let kept = scene.position(survivor);
        assert!(
            shared < kept && kept.end <= lost.end && kept.epoch == lost.epoch,
            "seed {seed}: the survivor of {lost:?} has {kept:?}"
        );
        scene.kill(&[survivor]);
    }
    forked.epoch == lost.epoch
}

#[test]
fn a_voter_refuses_a_leader_that_lacks_its_commits() {
    for compacts in [true, false] {
        for seed in 0..SEEDS {
            assert!(!survivor_meets_a_fork(seed, compacts, false));
        }
    }
}

#[test]
fn a_voter_refuses_a_fork_that_reuses_its_epoch() {
    for compacts in [true, false] {
        let reuses = (0..SEEDS).filter(|seed| survivor_meets_a_fork(*seed, compacts, true));
        assert!(reuses.count() > 0, "no seed has used an epoch twice");
    }
}

/// Only quotas are lost, which no comparison of two snapshots shows.
#[test]
fn a_broker_stops_a_leader_that_lacks_its_metadata_and_offers_a_snapshot() {
    for seed in 0..SEEDS {
        let (mut scene, log_dir) = (Scene::new(seed, true), Path::new(LOG_DIRS[0]));
        scene.start(&[BROKER]);
        scene.commit(&[0, 1, 2], 20);
        let [lost, restored, lagging] = scene.roles();
        scene.kill(&[lagging]);
        let backup = scene.0.machines[restored].disk.copy(log_dir);
        let index = scene.commit(&[lost, restored], 20);
        scene.kill(&[lost, restored, BROKER]);

        let fork = [restored, lagging];
        scene.0.machines[restored].disk.replace(log_dir, &backup);
        scene.start(&fork);
        assert_eq!(scene.run_to(&fork, index + 40), None);
        // After a restart they serve only what follows their snapshots.
        scene.kill(&fork);
        scene.start(&fork);
        let index = scene.commit(&fork, 10);

        scene.start(&[BROKER]);
        let failure = scene.run_to(&fork, index + 100).unwrap_or_default();
        assert!(
            failure.contains("broker 4 has committed metadata that this controller lacks"),
            "seed {seed}: {failure:?}"
        );
    }
}

#[test]
fn a_long_absent_voter_catches_up_by_snapshot_across_elections() {
    for seed in 0..SEEDS {
        let mut scene = Scene::new(seed, true);
        let [first, second, absent] = scene.roles();
        let before = scene.progress(absent);
        scene.kill(&[absent]);
        for _ in 0..5 {
            let [leader, ..] = scene.roles();
            scene.kill(&[leader]);
            scene.start(&[leader]);
            scene.commit(&[first, second], 10);
        }
        // Both others have restarted from a snapshot or compacted their logs since.
        scene.start(&[absent]);
        scene.commit(&[first, second, absent], 10);
        let after = scene.progress(absent);
        assert_eq!(after.member, before.member, "seed {seed}");
        assert!(after.applied_term >= before.term + 5, "seed {seed}");
    }
}

#[test]
fn a_deposed_leader_does_not_confirm_a_change_that_looks_like_none() {
    for (bug, expected) in [
        (None, ErrorCode::NOT_CONTROLLER),
        (Some(Bug::LeadershipNotConfirmed), ErrorCode::NONE),
    ] {
        Bug::plant(bug);
        let mut scene = Scene::idle(0);
        let [deposed, second, third] = scene.roles();
        assert_eq!(scene.change_nothing_at(deposed), ErrorCode::NONE);
        let term = scene.progress(deposed).term;
        scene.0.pause(deposed, 10 * TIMEOUT_US);
        for other in [second, third] {
            let way = (host(other), host(deposed));
            scene.0.change_ways(|network, _| network.cut_way(way));
        }
        scene.0.run_until(scene.0.now_us() + 9 * TIMEOUT_US);
        assert!(scene.progress(second).applied_term > term);
        assert_eq!(scene.change_nothing_at(deposed), expected, "{bug:?}");
        Bug::plant(None);
    }
}

#[test]
fn a_voter_whose_journal_has_lost_its_end_elects_nobody_and_is_refilled() {
    let mut scene = Scene::new(0, false);
    let [survivor, damaged, lagging] = scene.roles();
    scene.kill(&[lagging]);
    let disk = scene.0.machines[damaged].disk.clone();
    let (member, length) = (
        scene.progress(damaged).member,
        disk.content(&journal::path()).unwrap().len(),
    );
    let index = scene.commit(&[survivor, damaged], 5);
    scene.kill(&[survivor, damaged]);
    let file = disk.open(&journal::path(), OpenMode::Write).unwrap();
    disk.truncate(&file, length as u64).unwrap();

    // The first start leaves the evidence for the second.
    scene.start(&[lagging]);
    for _ in 0..2 {
        scene.start(&[damaged]);
        scene.0.run_until(scene.0.now_us() + 5 * TIMEOUT_US);
        assert!(!scene.progress(damaged).is_leader && !scene.progress(lagging).is_leader);
        scene.kill(&[damaged]);
    }
    scene.start(&[damaged, survivor]);
    assert_eq!(scene.run_to(&[0, 1, 2], index + 5), None);
    assert_ne!(scene.progress(damaged).member, member);
}
