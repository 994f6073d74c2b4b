//! RemoveRaftVoter (81): takes a voter out of the metadata quorum (KIP-853).

use super::message::*;
use super::{ErrorCode, Str};
use crate::types::Uuid;

message! {
    /// Removes a voter.
    RemoveRaftVoterRequest<'a> key 81 versions [0] flexible [0+] {
        /// The cluster, if the sender wants it checked.
        cluster_id:          Option<Str<'a>>  [0+];
        /// The voter's node id.
        voter_id:            i32              [0+];
        /// The directory of its metadata log.
        voter_directory_id:  Uuid             [0+];
    }
}

message! {
    /// The outcome.
    RemoveRaftVoterResponse<'a> key 81 versions [0] flexible [0+] {
        /// How long the client is throttled.
        throttle_time_ms:  i32              [0+];
        /// Error of the request.
        error_code:        ErrorCode        [0+];
        /// What was wrong.
        error_message:     Option<Str<'a>>  [0+], ignorable;
    }
}
