//! EndTxn (26): commits or aborts a transaction (KIP-98).
//!
//! From version 5 on, ending a transaction bumps the producer epoch (KIP-890).

use super::message::*;
use super::{ErrorCode, Str};

message! {
    /// Ends a transaction.
    EndTxnRequest<'a> key 26 versions [0-5] flexible [3+] {
        /// The transactional id.
        transactional_id:  Str<'a>  [0+];
        /// The producer id.
        producer_id:       i64      [0+];
        /// The producer epoch.
        producer_epoch:    i16      [0+];
        /// True to commit, false to abort.
        committed:         bool     [0+];
    }
}

message! {
    /// The result, with the producer id and epoch for the next transaction.
    EndTxnResponse key 26 versions [0-5] flexible [3+] {
        /// How long the client is throttled by a quota.
        throttle_time_ms:  i32        [0+];
        /// Error of the whole request.
        error_code:        ErrorCode  [0+];
        /// The producer id.
        producer_id:       i64        [5+]  = -1, ignorable;
        /// The producer epoch.
        producer_epoch:    i16        [5+]  = -1, ignorable;
    }
}
