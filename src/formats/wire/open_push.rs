//! OpenPush (10060): a follower turns its connection into a push link. After a response without an error, the connection
//! carries the frames of push replication instead of requests.
//!
//! This is not an API of Kafka. ApiVersions lists it only to a client whose software name is [`REPLICA_SOFTWARE_NAME`].

use super::message::*;
use super::{ErrorCode, Str};
use crate::types::Uuid;

/// The software name with which a follower asks for its leader's API versions.
pub const REPLICA_SOFTWARE_NAME: &str = "millstream-replica";

message! {
    /// Opens a link to the leader's shard that owns a partition.
    OpenPushRequest<'a> key 10060 versions [0] flexible [none] {
        /// The follower's cluster.
        cluster_id:     Option<Str<'a>>  [0+];
        /// The follower.
        replica_id:     i32              [0+];
        /// The partition's topic.
        topic_id:       Uuid             [0+];
        /// Its index.
        partition:      i32              [0+];
        /// The leader pauses while this many bytes are unconfirmed.
        window_bytes:   i32              [0+];
        /// The time between two heartbeats of the leader.
        heartbeat_ms:   i32              [0+];
    }
}

message! {
    /// The last response on the connection, unless it has an error.
    OpenPushResponse key 10060 versions [0] flexible [none] {
        /// Why there is no link.
        error_code:     ErrorCode        [0+];
        /// The shard that serves the link.
        shard:          i32              [0+];
    }
}
