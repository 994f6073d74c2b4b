//! What a shard tells its connections to other nodes.

use crate::config::Address;
use crate::replica::{IsrChange, Position};
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId, Uuid};

/// What has become of a partition that other brokers have, too.
#[derive(Clone, PartialEq, Debug)]
pub enum ReplicaNews {
    /// It follows that broker from there.
    Follow {
        /// The partition.
        id: PartitionId,
        /// Its leader.
        leader: NodeId,
        /// Where that listens for brokers, if it does.
        address: Option<Address>,
        /// The leader's epoch.
        epoch: LeaderEpoch,
        /// Where the log here stands.
        position: Position,
    },
    /// It follows nobody.
    Unfollow(PartitionId),
    /// What was fetched is in the log, which ends there now.
    Appended {
        /// The partition.
        id: PartitionId,
        /// Behind its last record.
        end: Offset,
        /// The epoch that has written that.
        last_epoch: LeaderEpoch,
    },
    /// What was fetched could not be appended, or not all of it.
    Failed(PartitionId),
    /// Its log ends in the middle of the batch that the leader has sent, which begins at that offset.
    BeginsEarlier(PartitionId, Offset),
    /// Its log was cut, and stands there.
    Moved {
        /// The partition.
        id: PartitionId,
        /// Where.
        position: Position,
    },
    /// Its records lie in that log directory, which the metadata do not say.
    Lies {
        /// The partition.
        id: PartitionId,
        /// The directory.
        directory: Uuid,
    },
    /// Its leader here wants another in-sync set.
    Change {
        /// The partition.
        id: PartitionId,
        /// What it asks the controller for.
        change: IsrChange,
    },
    /// On the shard of the controller: a change is committed, which may have changed the brokers.
    Brokers,
    /// Transaction markers or verifications are queued for other brokers.
    LeaderRequests,
}
