//! Push replication: a leader sends new records to its in-sync followers without waiting for a fetch.
//!
//! A *link* is a connection that a follower's shard has opened to one shard of a leader. A partition that has caught up
//! leaves the fetch session and *joins* a link, which the leader checks like a fetch. The leader then sends all new
//! appends, in one frame per link and round. The follower confirms each partition's offset when a fetch could report it, so a
//! partition that waits for a sync delays no other.
//!
//! Push has no error handling of its own. After anything unusual, either side ends the partition's push, and Fetch deals
//! with it: a new epoch, a replica that leaves the ISR or falls far behind, a throttle, a failed append, a move.
//!
//! Invariants:
//! - Only completed appends are sent, so a follower never has a record that its leader's log lacks.
//! - A follower appends only in the leader epoch in which it joined, and only at its log's end.
//! - A partition is pushed or fetched, never both. It fetches again once all pushed records are appended and, where
//!   `flush.messages` demands it, durable.
//! - Unsent records stay in the log. A link holds less than two windows of them on either side.

mod follower;
mod leader;
mod protocol;

pub(crate) use follower::PushedReplicas;
pub(super) use leader::PushLinks;
pub(crate) use leader::{LinkOutput, Pusher};
pub(crate) use protocol::{
    FOLLOWER_FRAME_BYTES_MAX, FollowerMessage, Handle, Join, LeaderMessage, MalformedFrame,
    OutgoingFrame, Records, window_bytes,
};
