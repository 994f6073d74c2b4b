//! Whatever brokers and operators do, in whatever order: the promises of [`crate::metadata::PartitionChange`]
//! hold after every decision.

use super::*;
use crate::controller::{ElectionKind, Reassignment};
use crate::metadata::NO_LEADER;

const BROKERS: i32 = 5;
const SEEDS: u64 = 60;
const STEPS: usize = 250;

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(99);
        (self.0 >> 33) as usize % end
    }

    fn some(&mut self, of: &[i32]) -> Vec<i32> {
        let mut some = of.to_vec();
        for at in 0..some.len() {
            let other = self.below(some.len());
            some.swap(at, other);
        }
        some.truncate(1 + self.below(of.len()));
        some
    }
}

#[test]
fn every_decision_keeps_the_promises() {
    let mut led = 0;
    for seed in 0..SEEDS {
        let mut random = Random(seed);
        let mut world = World::empty();
        (1..=BROKERS).for_each(|id| world.join(id));
        world.configure("min.insync.replicas", ["1", "2", "3"][random.below(3)]);
        if random.below(3) == 0 {
            world.configure("unclean.leader.election.enable", "true");
        }
        world.create("t", &[&[1, 2, 3], &[2, 3, 4], &[5, 1, 2]]);
        let mut runs = [0u8; BROKERS as usize + 1];
        for step in 0..STEPS {
            let before = world.image.clone();
            let what = act(&mut world, &mut random, &mut runs);
            check(&before, &world.image)
                .unwrap_or_else(|why| panic!("seed {seed}, step {step}, {what}: {why}"));
            led += usize::from(world.partition().leader != NO_LEADER);
        }
    }
    let steps = SEEDS as usize * STEPS;
    assert!(led > steps / 4, "only {led} of {steps} steps had a leader");
}

/// Does something that may happen; refusals are as good as anything.
fn act(world: &mut World, random: &mut Random, runs: &mut [u8]) -> &'static str {
    let id = 1 + random.below(BROKERS as usize) as i32;
    let all: Vec<i32> = (1..=BROKERS).collect();
    match random.below(12) {
        0 => {
            let run = &mut runs[id as usize];
            *run = (*run + 1) % 200;
            let mut asked = registration(id, *run);
            if random.below(2) == 0 {
                asked.previous_epoch = world.epoch(id);
            }
            let _ = world.register(&asked);
            "a new process"
        }
        1 => {
            world.now.monotonic_us += 4_000_000;
            world.fence_silent();
            "time"
        }
        2 => {
            let _ = world.beat(id, |it| it.want_shut_down = true);
            "a broker about to stop"
        }
        3 if random.below(4) == 0 => {
            let _ = world.beat(id, |it| it.offline_log_dirs = vec![directory(id)]);
            "a failed directory"
        }
        4 if random.below(4) == 0 => {
            let decision = world.unregister(NodeId(id));
            let _ = world.apply(decision);
            "an unregistered broker"
        }
        5 => {
            let wanted = Reassignment {
                topic: "t".into(),
                index: PartitionIndex(random.below(3) as i32),
                replicas: (random.below(3) > 0).then(|| nodes(&random.some(&all))),
            };
            let decision = world.cluster().reassign(&[wanted], true);
            world.apply(decision);
            "a move"
        }
        6 => {
            let kind = [ElectionKind::Preferred, ElectionKind::Unclean][random.below(2)];
            let decision = world.cluster().elect_leaders(kind, None);
            world.apply(decision);
            "an election"
        }
        7 | 8 if world.partition().leader != NO_LEADER => {
            let leader = world.partition().leader.0;
            let replicas: Vec<i32> = world.partition().replicas.iter().map(|id| id.0).collect();
            let mut isr = random.some(&replicas);
            isr.retain(|id| *id != leader);
            isr.push(leader);
            let wish = world.wish(&isr);
            world.alter(&wish);
            "another in-sync set"
        }
        _ => {
            let _ = world.beat(id, |_| {});
            "a heartbeat"
        }
    }
}

fn check(before: &Image, after: &Image) -> Result<(), String> {
    for (topic, index, now) in after.partitions() {
        let fails = |what: &str| Err(format!("{what}: {now:?}"));
        let are_replicas = |of: &[NodeId]| of.iter().all(|id| now.replicas.contains(id));
        let can_lead = |id: &NodeId| {
            let at = now.replicas.iter().position(|it| it == id);
            let broker = after.broker(*id).filter(|it| it.is_active());
            broker.is_some_and(|it| at.is_some_and(|at| it.has_online(now.directories[at])))
        };
        if !are_replicas(&now.isr) || !are_replicas(&now.elr) {
            return fails("a strange replica");
        }
        if !are_replicas(&now.adding) || !are_replicas(&now.removing) {
            return fails("a strange replica on the move");
        }
        if now.isr.iter().any(|id| now.elr.contains(id)) {
            return fails("in sync and eligible");
        }
        if now.leader != NO_LEADER && !(now.isr.contains(&now.leader) && can_lead(&now.leader)) {
            return fails("a leader that cannot lead");
        }
        if now.leader == NO_LEADER && now.isr.iter().any(can_lead) {
            return fails("no leader");
        }
        let (_, old) = before.partition(topic.id, index).expect("it was there");
        if now.partition_epoch < old.partition_epoch
            || now != old && now.partition_epoch == old.partition_epoch
        {
            return fails("the partition's epoch");
        }
        if now.leader_epoch < old.leader_epoch
            || now.leader != old.leader && now.leader_epoch == old.leader_epoch
        {
            return fails("the leader's epoch");
        }
    }
    Ok(())
}
