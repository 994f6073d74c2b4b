//! AddRaftVoter (80): makes an observer of the metadata log a voter (KIP-853, KIP-1186).

use super::message::*;
use super::{ErrorCode, Str};
use crate::types::Uuid;

message! {
    /// Adds a voter.
    AddRaftVoterRequest<'a> key 80 versions [0-1] flexible [0+] {
        /// The cluster, if the sender wants it checked.
        cluster_id:          Option<Str<'a>>                [0+];
        /// How long to wait for the change.
        timeout_ms:          i32                            [0+];
        /// The new voter's node id.
        voter_id:            i32                            [0+];
        /// The directory of its metadata log.
        voter_directory_id:  Uuid                           [0+];
        /// Its controller listeners.
        listeners:           Vec<AddRaftVoterListener<'a>>  [0+];
        /// Whether the response waits until the new voter set is committed.
        ack_when_committed:  bool                           [1+]  = true;
    }

    /// A controller listener.
    struct AddRaftVoterListener<'a> {
        /// Its name.
        name:  Str<'a>  [0+];
        /// Host name or address.
        host:  Str<'a>  [0+];
        /// TCP port.
        port:  u16      [0+];
    }
}

message! {
    /// The outcome.
    AddRaftVoterResponse<'a> key 80 versions [0-1] flexible [0+] {
        /// How long the client is throttled.
        throttle_time_ms:  i32              [0+];
        /// Error of the request.
        error_code:        ErrorCode        [0+];
        /// What was wrong.
        error_message:     Option<Str<'a>>  [0+], ignorable;
    }
}
