//! The balancer's plan and progress, as DescribeBalancer shows them.

use super::Balancer;
use super::planning::{NO_LEADER_REASON, Plan, PlannedMove};
use super::survey::{Member, State};
use crate::config::BalancerConfig;
use crate::metadata::{Image, NO_LEADER, ReplicaCopy};
use crate::types::{NodeId, Now};
use millstream_client::internal::{BalancerStatus, BrokerBalance, PartitionMove};

/// The most moves that a status lists.
const MOVES_MAX: usize = 1000;
/// A copy that has not grown for so long is stalled, in microseconds.
const STALLED_US: u64 = 60_000_000;
const NO_SPACE_REASON: &str = "a controller's metadata disk is full: free some space on it";

impl Balancer {
    pub(super) fn status(
        &self,
        image: &Image,
        now: Now,
        config: &BalancerConfig,
        dry_run: bool,
    ) -> BalancerStatus {
        let is_preview = dry_run && !config.is_enabled;
        let plan = if is_preview {
            &self.preview
        } else {
            &self.plan
        };
        let (plan, is_balancing) = (plan.as_ref(), config.is_enabled || dry_run);
        let running = image.balancer_copies();
        let running = running.filter_map(|copy| self.running_move(image, now, config, &copy));
        let brokers = self.survey.members.iter().enumerate();
        let brokers = brokers.map(|(index, member)| {
            let shares = plan.map(|plan| plan.shares[index]).unwrap_or_default();
            let mut broker = self.broker(member, is_balancing);
            (broker.before, broker.after) = shares;
            broker.before.replicas = image.broker_load(member.id).replicas.into();
            broker
        });
        let mut status = BalancerStatus {
            enabled: config.is_enabled,
            throttle_bytes_per_second: image.balancer_rate(),
            baseline_p99_us: self.throttle.baseline_p99_us(),
            produce_p99_us: self.throttle.p99_us(),
            brokers: brokers.collect(),
            moves: running.collect(),
            ..BalancerStatus::default()
        };
        for running in &status.moves {
            status.replica_moves += 1;
            status.bytes_to_copy += running.bytes - running.copied_bytes;
        }
        let is_copying = status.moves.iter().any(|it| it.reason.is_none());
        let hindrance = self.lacks_space.then_some(NO_SPACE_REASON);
        let mut is_only_too_full = false;
        if let Some(plan) = plan {
            add_planned(&mut status, image, plan, hindrance);
            let pause = self.survey.pause.clone();
            let overfull = plan.overfull.first().map(|id| {
                let why = match plan.filled_by_other_files.contains(id) {
                    true => "other files than its replicas fill it: remove them",
                    false => "no other broker has room",
                };
                format!("the disk of broker {id} is above the limit, and {why}")
            });
            let too_full = plan.too_full_for_share.first().map(|id| {
                format!("broker {id} has less than its share, but its disk is too near the limit to take more")
            });
            let obstacle = overfull.or(pause);
            is_only_too_full = obstacle.is_none() && too_full.is_some();
            status.reason = obstacle.or(too_full).filter(|_| is_balancing);
        }
        let is_stuck = status.reason.is_some() || !status.moves.is_empty();
        let is_draining = image.brokers_to_decommission().next().is_some();
        let is_moving = |plan: &Plan| {
            let has_planned = !plan.copies.is_empty() || !plan.reorders.is_empty();
            let may_start = has_planned && hindrance.is_none();
            is_copying || may_start || !plan.is_final && status.moves.is_empty()
        };
        let state = match plan {
            None if is_copying => "moving",
            None if is_balancing || is_draining => "starting",
            _ if is_preview && !is_draining => "off",
            Some(plan) if is_moving(plan) => "moving",
            _ if is_stuck => "waiting",
            _ if config.is_enabled => "balanced",
            _ => "off",
        };
        status.is_as_even_as_disks_allow =
            state == "waiting" && is_only_too_full && status.moves.is_empty();
        status.state = state.into();
        status
    }

    fn broker(&self, member: &Member, is_balancing: bool) -> BrokerBalance {
        let disk = self.loads.get(member.id).filter(|load| load.disk_bytes > 0);
        let state = match member.state {
            State::Lost if !is_balancing => State::Away,
            state => state,
        };
        BrokerBalance {
            id: member.id.0,
            rack: member.rack.clone(),
            state: state.name().into(),
            disk_bytes: disk.map(|load| load.disk_bytes),
            free_bytes: disk.map(|load| load.free_bytes),
            ..BrokerBalance::default()
        }
    }

    fn running_move(
        &self,
        image: &Image,
        now: Now,
        config: &BalancerConfig,
        copy: &ReplicaCopy,
    ) -> Option<PartitionMove> {
        let (topic, partition) = image.partition(copy.partition.topic, copy.partition.index)?;
        let mut to = partition.replicas.clone();
        to.retain(|node| *node != copy.from);
        let size = self.loads.partition(image, copy.partition);
        let running = self.running.get(&copy.partition);
        let is_stalled = running.is_some_and(|it| it.progress.1 + STALLED_US <= now.monotonic_us);
        let reason = if partition.leader == NO_LEADER {
            Some(NO_LEADER_REASON.to_owned())
        } else if !image.broker(copy.to).is_some_and(|it| it.is_active()) {
            Some(format!("broker {} is away", copy.to))
        } else if is_stalled {
            let (to, leader) = (copy.to, partition.leader);
            Some(format!(
                "the copy makes no progress: see the logs of broker {to} and of its leader, broker {leader}"
            ))
        } else {
            // A target divides the rate equally among its copies.
            let sharing = self.running.values().filter(|it| it.copy.to == copy.to);
            let share = config.bytes_per_second_max / sharing.count().max(1) as u64;
            (size.bytes_per_second >= share).then(|| {
                "it is written faster than its share of millstream.balancer.max.bytes.per.second".to_owned()
            })
        };
        Some(PartitionMove {
            topic: topic.name.to_string(),
            partition: copy.partition.index.0,
            from: ids(&copy.replicas_before(partition)),
            to: ids(&to),
            goal: copy.goal.clone(),
            state: if reason.is_some() {
                "waiting"
            } else {
                "copying"
            }
            .into(),
            reason,
            bytes: size.bytes,
            copied_bytes: self.copied_bytes(copy).min(size.bytes),
        })
    }
}

/// `hindrance` is why no move can start.
fn add_planned(
    status: &mut BalancerStatus,
    image: &Image,
    plan: &Plan,
    hindrance: Option<&'static str>,
) {
    let waiting = plan.waiting.iter().map(|(it, reason)| (it, Some(*reason)));
    let planned = plan
        .copies
        .iter()
        .chain(&plan.reorders)
        .map(|it| (it, hindrance));
    for (planned, reason) in waiting.chain(planned) {
        status.replica_moves += planned.copies;
        status.bytes_to_copy += planned.copies * planned.bytes;
        status.leader_moves += u64::from(planned.copies == 0 && reason.is_none());
        if status.moves.len() < MOVES_MAX {
            status.moves.extend(planned_move(image, planned, reason));
        } else {
            status.moves_omitted += 1;
        }
    }
}

fn planned_move(
    image: &Image,
    planned: &PlannedMove,
    reason: Option<&str>,
) -> Option<PartitionMove> {
    Some(PartitionMove {
        topic: image.topic_by_id(planned.partition.topic)?.name.to_string(),
        partition: planned.partition.index.0,
        from: ids(&planned.from),
        to: ids(&planned.to),
        goal: planned.goal.name().into(),
        state: if reason.is_some() {
            "waiting"
        } else {
            "planned"
        }
        .into(),
        reason: reason.map(str::to_owned),
        bytes: planned.copies * planned.bytes,
        copied_bytes: 0,
    })
}

fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}
