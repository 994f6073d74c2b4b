//! What a shard and the relay that fetches for it say to each other (`cluster/followers/relay.rs`).

use super::{Ask, Mail, Outbox};
use crate::config::Address;
use crate::io::Pieces;
use crate::types::{Desk, NodeId, PartitionId, ShardId};
use bytes::Bytes;

/// A link is named by a number of the shard that has opened it.
#[derive(Debug)]
pub(crate) enum RelayMail {
    /// To the relay: opens a link, if it is new, and asks for [`RelayMail::Ready`].
    Open(u64, NodeId, Address),
    /// From the relay: for a while, a partition that joins is fetched at once.
    Ready(u64),
    /// To the relay: a follower's frames.
    Frames(u64, Bytes),
    /// From the relay: a leader's frame.
    Frame(u64, Pieces),
    /// To the relay.
    Close(u64),
    /// From the relay.
    Closed(u64),
    /// From the relay: these partitions were in its last request, which may have overtaken their own fetcher's.
    Overtaken(Vec<PartitionId>),
}

impl RelayMail {
    pub(crate) fn send(self, from: ShardId, to: ShardId, out: &mut Outbox) {
        let (from, ask) = (Desk::Cluster.of(from), Ask::Relay(Box::new(self)));
        out.mail.push_back((to, Mail::Ask { from, ask }));
    }
}
