//! Decides whether this node founds the quorum, and from which log.
//!
//! A majority is not enough: a voter with a lost disk and one that never started would found a second cluster beside
//! the third. So every voter has to report that it belongs to no quorum. The one with the newest metadata log then
//! founds it, which is also how a stopped quorum of Apache Kafka, or a single controller, is taken over.

use super::members::{Member, Role};
use super::peers::{Peers, Probe, Status};
use crate::config::VoterConfig;
use crate::metadata::{self, Quorum, State};
use crate::mutation::{Mutation, planted};
use crate::types::{LeaderEpoch, NodeId, Now, Offset};
use crate::wire::{ControlRecord, LeaderChangeMessage, LeaderChangeVoter};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;

/// The advice to a new controller that waits for others behind a shared name.
pub const FOUND_ALONE: &str = "To found a cluster with this controller alone, put its IP address in that setting, \
                                      or format its directory with `kafka-storage format --standalone`";

/// What `kafka-storage format` has left for a new log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Format {
    #[default]
    None,
    Bootstrap,
    InitialVoters,
}

/// What a node that belongs to no quorum has found beside its metadata log.
#[derive(Debug, Default)]
pub struct FoundLog {
    /// The epoch in `quorum-state`.
    pub epoch: i32,
    /// The voters of the quorum that wrote the log, or that the directory was formatted for.
    pub voters: Vec<NodeId>,
    pub format: Format,
    /// The checked bootstrap records, in the format of a snapshot.
    pub bootstrap: Option<Vec<u8>>,
    pub has_partitions: bool,
    /// `min.insync.replicas`, which a new log records.
    pub insync_replicas_min: u32,
}

/// The voters of the new quorum and its first epoch.
///
/// # Errors
/// What this node waits for.
pub(super) fn plan(
    now: Now,
    own: &Status,
    state: &State,
    found: &FoundLog,
    config: &VoterConfig,
    peers: &Peers,
) -> Result<(Vec<Member>, u64), String> {
    if let Some(peer) = peers.current(now).find(|peer| peer.quorum_id.is_some()) {
        let node = peer.member.node;
        return Err(if peer.epoch < own.log.epoch.0 as u64 {
            format!(
                "node {node} belongs to a quorum with older metadata than this node has: stop it and remove its {}",
                metadata::DIRECTORY
            )
        } else {
            format!(
                "waiting for the quorum of node {node} to admit this node, which needs a majority of its voters; if that is lost for good, run `millstream cluster recover`"
            )
        });
    }
    // A new log may be that of a replaced disk, formatted for itself alone, so any silent controller may have the real one.
    let is_awaited = |probe: Probe| {
        probe == Probe::Untried
            || (probe == Probe::Failed
                && own.log.end == Offset(0)
                && !planted(Mutation::QuorumFoundedByMajority))
    };
    if let Some((address, _)) = peers.servers.iter().find(|(_, probe)| is_awaited(*probe)) {
        return Err(format!(
            "waiting for the controller at {address}: all controllers have to run once to found the quorum"
        ));
    }
    if let Some(node) = duplicate_node(own, peers) {
        return Err(duplicate_id(node));
    }
    let nodes = expected_voters(own, found, config, peers)?;
    if !nodes.contains(&own.member.node) {
        return Err(
            "waiting for the voters that the metadata log names; this node is not among them"
                .into(),
        );
    }
    // The name may not list the other controllers yet. Only stored voters show that this node is meant to be alone.
    if config.has_shared_name && nodes.len() == 1 && found.voters.is_empty() {
        return Err(format!(
            "waiting for another controller: the name in controller.quorum.bootstrap.servers led only to this one. Restart \
             this node once it lists the others. {FOUND_ALONE}"
        ));
    }
    let mut voters = vec![own];
    for node in nodes.iter().filter(|node| **node != own.member.node) {
        match peers.of_node(now, *node) {
            Some(status) => voters.push(status),
            None if planted(Mutation::QuorumFoundedByMajority) => {}
            None => {
                return Err(format!(
                    "waiting for voter {node}: all voters have to run once to found the quorum"
                ));
            }
        }
    }
    if planted(Mutation::QuorumFoundedByMajority) && 2 * voters.len() <= nodes.len() {
        return Err("waiting for a majority of the voters".into());
    }
    let age = |status: &Status| (status.log.epoch, status.log.end);
    let rank = |status: &Status| (age(status), status.format, Reverse(status.member.node));
    let better_voter = voters.iter().copied().find(|voter| rank(voter) > rank(own));
    if let Some(founder) =
        better_voter.or_else(|| peers.current(now).find(|peer| age(peer) > age(own)))
    {
        return Err(format!(
            "waiting for node {} to found the quorum",
            founder.member.node
        ));
    }
    // Every committed batch is on a majority, so the newest of any majority of logs has them all.
    let logs = voters
        .iter()
        .filter(|voter| voter.log.end > Offset(0))
        .count();
    // A founding that was interrupted leaves a log in which no node has registered.
    let is_used = state.image.brokers().count() + state.image.controllers().count() > 0;
    let has_history = is_used || voters.iter().any(|voter| voter.has_partitions);
    if has_history && 2 * logs <= nodes.len() {
        return Err(format!(
            "only {logs} of {} voters have the metadata log of this cluster: restore their disks, or run `millstream cluster recover`",
            nodes.len()
        ));
    }
    let epoch = voters.iter().map(|voter| voter.epoch).max().unwrap_or(0) + 1;
    let mut members: Vec<Member> = voters
        .iter()
        .map(|voter| Member {
            role: Role::Voter,
            ..voter.member.clone()
        })
        .collect();
    members.cold_sort_by_key(|member| member.node);
    Ok((members, epoch))
}

/// The message for a node id that two controllers have.
pub fn duplicate_id(node: NodeId) -> String {
    format!("two of the configured controllers have node.id={node}: give each an id of its own")
}

/// A node id that different members report at the configured addresses.
fn duplicate_node(own: &Status, peers: &Peers) -> Option<NodeId> {
    let mut members = vec![(own.member.node, own.member.id)];
    for (_, probe) in &peers.servers {
        if let Probe::Answered(id) = probe {
            members.extend(peers.get(*id).map(|peer| (peer.status.member.node, *id)));
        }
    }
    members.cold_sort();
    members.dedup();
    let pair = members.windows(2).find(|pair| pair[0].0 == pair[1].0)?;
    Some(pair[0].0)
}

fn expected_voters(
    own: &Status,
    found: &FoundLog,
    config: &VoterConfig,
    peers: &Peers,
) -> Result<Vec<NodeId>, String> {
    let mut nodes = found.voters.clone();
    if nodes.is_empty() {
        nodes.extend(config.static_voters.iter().map(|(node, _)| *node));
    }
    if nodes.is_empty() {
        for (address, probe) in &peers.servers {
            let node = match probe {
                Probe::Answered(id) if *id == own.member.id => Some(own.member.node),
                Probe::Answered(id) => peers.get(*id).map(|peer| peer.status.member.node),
                Probe::Untried | Probe::Failed => None,
            };
            nodes.push(node.ok_or_else(|| format!("waiting for the controller at {address}: all voters have to run once to found the quorum"))?);
        }
    }
    nodes.cold_sort();
    nodes.dedup();
    Ok(nodes)
}

/// The state that the quorum starts from: the founder's log, closed by an epoch of its own, so that a snapshot can
/// hold it.
pub(super) fn genesis(
    now: Now,
    mut state: State,
    found: &FoundLog,
    founder: NodeId,
    members: &[Member],
    epoch: LeaderEpoch,
) -> Result<State, String> {
    let is_new = state.image.metadata_version() == 0;
    // As with a single controller, only a directory that was formatted for static voters keeps them out of the log.
    let kraft_version = if is_new && found.format == Format::None {
        1
    } else {
        state.quorum.kraft_version
    };
    let mut controls = vec![leader_change(founder, members)];
    if kraft_version > 0 {
        controls.extend(
            Quorum {
                kraft_version,
                voters: Some(members.iter().map(Member::voter_node).collect()),
            }
            .records(),
        );
    }
    let opening = metadata::encode_control_batch(&controls, state.position.end, epoch, now.wall);
    state
        .replay_log(&opening)
        .map_err(|fault| fault.to_string())?;
    let mut records = Vec::new();
    if state.image.in_transaction() {
        records.push(metadata::abort_transaction());
    }
    if is_new {
        let bootstrap = found
            .bootstrap
            .as_deref()
            .map(metadata::read_bootstrap)
            .transpose()
            .map_err(|fault| fault.to_string())?;
        records.extend(metadata::bootstrap_for(
            &bootstrap.unwrap_or_default(),
            found.insync_replicas_min,
        ));
    }
    if !records.is_empty() {
        let batch = state.batch_of(&records, epoch, now.wall);
        state
            .replay_log(&batch)
            .map_err(|fault| fault.to_string())?;
    }
    metadata::check_features(&state).map_err(|refused| refused.to_string())?;
    Ok(state)
}

/// The record that opens a leader's epoch. The library does not tell who has voted, so only the leader is listed.
pub(super) fn leader_change(leader: NodeId, members: &[Member]) -> ControlRecord<'static> {
    let voter = |node: NodeId| LeaderChangeVoter {
        voter_id: node.0,
        ..Default::default()
    };
    ControlRecord::LeaderChange(LeaderChangeMessage {
        version: 0,
        leader_id: leader.0,
        voters: members
            .iter()
            .filter(|member| member.is_voter())
            .map(|member| voter(member.node))
            .collect(),
        granting_voters: vec![voter(leader)],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Address;
    use crate::types::Uuid;
    use millstream_model::fixtures::at_us;

    /// The plan of a new controller that has found only itself behind a shared name.
    fn plan_alone(format: Format, voters: &[NodeId]) -> Result<(Vec<Member>, u64), String> {
        let config = VoterConfig {
            static_voters: Vec::new(),
            servers: vec![Address::parse("127.0.0.1:9093").unwrap()],
            listener: "CONTROLLER".into(),
            election_timeout_ms: 1_000,
            fetch_timeout_ms: None,
            auto_join: false,
            is_broker: false,
            has_shared_name: true,
            bytes_between_snapshots: 1 << 20,
            snapshot_interval_ms: 60_000,
        };
        let state = State::new();
        let own = Status {
            member: Member {
                id: 1,
                node: NodeId(1),
                directory: Uuid::ZERO,
                endpoints: Vec::new(),
                role: Role::Observer,
            },
            incarnation: Uuid::ZERO,
            features: Vec::new(),
            quorum_id: None,
            epoch: 0,
            log: state.position,
            format,
            has_partitions: false,
            auto_join: false,
            is_disk_full: false,
            leader: Vec::new(),
        };
        let found = FoundLog {
            voters: voters.to_vec(),
            format,
            ..FoundLog::default()
        };
        let mut peers = Peers::new(&config);
        peers.servers[0].1 = Probe::Answered(own.member.id);
        let now = at_us(0);
        plan(now, &own, &state, &found, &config, &peers)
    }

    #[test]
    fn only_a_stored_voter_founds_alone_behind_a_shared_name() {
        for format in [Format::None, Format::Bootstrap] {
            let waiting = plan_alone(format, &[]).unwrap_err();
            assert!(waiting.contains("--standalone"), "{waiting}");
        }
        let (members, _) = plan_alone(Format::InitialVoters, &[NodeId(1)]).unwrap();
        assert_eq!(members.len(), 1);
    }
}
