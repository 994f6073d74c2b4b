//! Who leads a partition, for clients that have asked another broker (KIP-951): they go there at once instead of
//! asking for metadata first.

use super::request::Context;
use crate::metadata::NO_LEADER;
use crate::types::{LeaderEpoch, NodeId, PartitionId};
use crate::wire::ErrorCode;

/// The leaders that one answer names.
#[derive(Default)]
pub(super) struct Leaders {
    /// Where they listen.
    pub(super) addresses: Vec<LeaderAddress>,
}

/// Where a leader listens for clients like this one.
pub(super) struct LeaderAddress {
    pub(super) id: NodeId,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) rack: Option<String>,
}

impl Leaders {
    /// The leader and its epoch, if the client is wrong about it and this broker knows better.
    pub(super) fn find(
        &mut self,
        context: &Context<'_>,
        partition: PartitionId,
        error: ErrorCode,
    ) -> Option<(NodeId, LeaderEpoch)> {
        if !matches!(
            error,
            ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH
        ) {
            return None;
        }
        let (_, assigned) = context.image.partition(partition.topic, partition.index)?;
        let leader = assigned.leader;
        if leader == NO_LEADER {
            return None;
        }
        let is_named = self.addresses.iter().any(|it| it.id == leader);
        if let Some(found) = context.reachable_broker(leader).filter(|_| !is_named) {
            self.addresses.push(LeaderAddress {
                id: leader,
                host: found.endpoint.host.clone(),
                port: found.endpoint.port,
                rack: found.broker.rack.clone(),
            });
        }
        Some((leader, assigned.leader_epoch))
    }
}
