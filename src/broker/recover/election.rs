//! Chooses a partition's leader from the ISR in the newest metadata and from where the surviving logs end.

use crate::metadata::Partition;
use crate::types::{LeaderEpoch, NodeId, Offset};

/// What survives of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// An in-sync or eligible replica leads.
    Complete,
    /// The in-sync replicas are on brokers that did not report them. The partition is offline until one returns.
    Waiting,
    /// No replica is known to have every acknowledged record. The likeliest one leads.
    Uncertain,
    /// No log was found. The partition starts empty.
    Empty,
}

/// A replica of the partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) node: NodeId,
    pub(super) log: LogState,
    /// Its broker runs and is not fenced.
    pub(super) is_active: bool,
}

/// What is known about a replica's log. A greater value makes a better leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum LogState {
    Lost,
    Unknown,
    /// The epoch of the last record, and the log end offset.
    Ends(LeaderEpoch, Offset),
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Election {
    /// The replicas that may lead, the chosen one first. Never empty.
    pub(super) eligible: Vec<NodeId>,
    pub(super) outcome: Outcome,
}

/// Elects among the candidates; `None` if there are none. `controller` is the node that lost its disk.
pub(super) fn elect(
    partition: &Partition,
    candidates: &[Candidate],
    controller: NodeId,
) -> Option<Election> {
    let was_in_sync = |candidate: &Candidate| {
        let node = &candidate.node;
        *node != controller && (partition.isr.contains(node) || partition.elr.contains(node))
    };
    let last_epoch = |candidate: &Candidate| match candidate.log {
        LogState::Ends(epoch, _) => Some(epoch),
        LogState::Lost | LogState::Unknown => None,
    };
    let current = Some(partition.leader_epoch);
    // Records of a later epoch prove that the ISR in the metadata is outdated.
    let is_outdated = candidates
        .iter()
        .any(|candidate| candidate.node != controller && last_epoch(candidate) > current);
    let in_sync = candidates.iter().filter(|candidate| was_in_sync(candidate));
    let mut outcome = match in_sync.map(|candidate| candidate.log).max() {
        Some(LogState::Ends(..)) if !is_outdated => Outcome::Complete,
        Some(LogState::Unknown) if !is_outdated => Outcome::Waiting,
        _ if candidates
            .iter()
            .all(|candidate| candidate.log == LogState::Lost) =>
        {
            Outcome::Empty
        }
        _ => Outcome::Uncertain,
    };
    let may_lead = |candidate: &&Candidate| match outcome {
        // A follower of the current leader may have joined the ISR in a change that no copy has.
        Outcome::Complete => {
            was_in_sync(candidate)
                || (candidate.node != controller && last_epoch(candidate) == current)
        }
        Outcome::Waiting => was_in_sync(candidate),
        Outcome::Uncertain | Outcome::Empty => true,
    };
    // Reversed, so that the preferred replica wins a tie.
    let best = candidates
        .iter()
        .rev()
        .filter(may_lead)
        .max_by_key(|candidate| {
            let is_leader = candidate.node == partition.leader;
            // A running leader keeps appending, so a follower that was asked later only seems to be ahead.
            let still_leads =
                is_leader && candidate.is_active && !is_outdated && last_epoch(candidate).is_some();
            let is_survivor = candidate.node != controller;
            (
                still_leads,
                candidate.log,
                is_survivor,
                was_in_sync(candidate),
                candidate.is_active,
                is_leader,
            )
        })?;
    // The copy of a broker that was stopped or cut off lacks its own removal from the ISR, after which the
    // controller's node may have acknowledged records alone.
    let has_running_replica = candidates
        .iter()
        .any(|candidate| was_in_sync(candidate) && candidate.is_active);
    let own = candidates
        .iter()
        .find(|candidate| candidate.node == controller);
    if outcome == Outcome::Complete
        && (partition.isr.contains(&controller) || partition.elr.contains(&controller))
        && let Some(own) = own.filter(|own| own.log > best.log)
    {
        // A later epoch may also stem from a backup that ran apart from the cluster.
        let is_known_epoch = last_epoch(own) <= current;
        if !is_known_epoch {
            outcome = Outcome::Uncertain;
        }
        if is_known_epoch || !has_running_replica {
            let eligible = vec![controller];
            return Some(Election { eligible, outcome });
        }
    }
    let equals = candidates
        .iter()
        .filter(|other| other.node != best.node && other.log == best.log && was_in_sync(other));
    let eligible = [best].into_iter().chain(equals);
    Some(Election {
        eligible: eligible.map(|candidate| candidate.node).collect(),
        outcome,
    })
}

#[cfg(test)]
mod tests {
    use super::LogState::{Lost, Unknown};
    use super::Outcome::{Complete, Empty, Uncertain, Waiting};
    use super::*;

    fn ends(epoch: i32, offset: i64) -> LogState {
        LogState::Ends(LeaderEpoch(epoch), Offset(offset))
    }

    /// Replicas 1 to 3 in leader epoch 5. The first of `isr` leads, and node 1 is the controller.
    fn elected(isr: &[i32], logs: [LogState; 3]) -> (Vec<i32>, Outcome) {
        elected_among(&[2, 3], isr, logs)
    }

    fn elected_among(running: &[i32], isr: &[i32], logs: [LogState; 3]) -> (Vec<i32>, Outcome) {
        let partition = Partition {
            replicas: (1..=3).map(NodeId).collect(),
            directories: Vec::new(),
            isr: isr.iter().copied().map(NodeId).collect(),
            removing: Vec::new(),
            adding: Vec::new(),
            leader: NodeId(isr[0]),
            recovering: false,
            leader_epoch: LeaderEpoch(5),
            partition_epoch: 9,
            elr: Vec::new(),
            last_known_elr: Vec::new(),
        };
        let candidate = |(id, log)| Candidate {
            node: NodeId(id),
            log,
            is_active: running.contains(&id) && log != Unknown,
        };
        let candidates: Vec<Candidate> = (1..).zip(logs).map(candidate).collect();
        let election = elect(&partition, &candidates, NodeId(1)).unwrap();
        (
            election.eligible.iter().map(|node| node.0).collect(),
            election.outcome,
        )
    }

    #[test]
    fn the_controllers_replica_is_not_eligible_beside_another() {
        assert_eq!(
            elected(&[1, 2], [ends(6, 3), ends(5, 9), Lost]),
            (vec![2], Uncertain)
        );
        assert_eq!(elected(&[1, 2, 3], [ends(5, 9); 3]), (vec![2, 3], Complete));
        assert_eq!(elected(&[1], [ends(5, 9); 3]), (vec![2], Uncertain));
    }

    #[test]
    fn the_controllers_replica_leads_if_it_has_outlived_the_others() {
        let elected = |own| elected_among(&[], &[1, 2], [own, ends(5, 7), Lost]);
        assert_eq!(elected(ends(5, 9)), (vec![1], Complete));
        assert_eq!(elected(ends(6, 9)), (vec![1], Uncertain));
        assert_eq!(elected(ends(5, 6)), (vec![2], Complete));
    }

    #[test]
    fn the_controllers_longer_log_leads_beside_a_running_broker_unless_it_may_be_a_fork() {
        let elected = |own| elected(&[1, 2], [own, ends(5, 7), Lost]);
        assert_eq!(elected(ends(5, 9)), (vec![1], Complete));
        assert_eq!(elected(ends(6, 9)), (vec![2], Uncertain));
    }

    #[test]
    fn an_isr_change_that_no_copy_has_loses_no_record() {
        let logs = [Lost, ends(5, 7), ends(5, 9)];
        assert_eq!(elected(&[1, 2, 3], logs), (vec![3], Complete));
        assert_eq!(elected(&[1, 2], logs), (vec![3], Complete));
    }

    #[test]
    fn a_diverged_log_outside_the_isr_does_not_lead() {
        assert_eq!(
            elected(&[1, 2], [Lost, ends(3, 7), ends(4, 9)]),
            (vec![2], Complete)
        );
    }

    #[test]
    fn a_running_leader_stays_unless_a_later_epoch_has_records() {
        assert_eq!(
            elected(&[2, 3], [Lost, ends(5, 7), ends(5, 9)]),
            (vec![2], Complete)
        );
        assert_eq!(
            elected(&[2, 3], [Lost, ends(5, 7), ends(6, 6)]),
            (vec![3], Uncertain)
        );
    }

    #[test]
    fn a_stale_replica_does_not_replace_an_absent_in_sync_one() {
        assert_eq!(
            elected(&[1, 3], [Lost, ends(5, 7), Unknown]),
            (vec![3], Waiting)
        );
    }

    #[test]
    fn without_an_in_sync_replica_the_most_advanced_log_leads() {
        assert_eq!(
            elected(&[1], [ends(5, 9), ends(5, 7), Lost]),
            (vec![1], Uncertain)
        );
        assert_eq!(elected(&[1], [Lost, Lost, Unknown]), (vec![3], Uncertain));
        assert_eq!(elected(&[1], [Lost; 3]).1, Empty);
    }
}
