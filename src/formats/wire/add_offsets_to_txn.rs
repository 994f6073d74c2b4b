//! AddOffsetsToTxn (25): adds a group's partition of `__consumer_offsets` to a transaction (KIP-98).

use super::message::*;
use super::{ErrorCode, Str};

message! {
    /// Announces a transactional offset commit.
    AddOffsetsToTxnRequest<'a> key 25 versions [0-4] flexible [3+] {
        /// The transactional id.
        transactional_id:  Str<'a>  [0+];
        /// The producer id.
        producer_id:       i64      [0+];
        /// The producer epoch.
        producer_epoch:    i16      [0+];
        /// The group.
        group_id:          Str<'a>  [0+];
    }
}

message! {
    /// The result.
    AddOffsetsToTxnResponse key 25 versions [0-4] flexible [3+] {
        /// How long the client is throttled by a quota.
        throttle_time_ms:  i32        [0+];
        /// Error of the whole request.
        error_code:        ErrorCode  [0+];
    }
}
