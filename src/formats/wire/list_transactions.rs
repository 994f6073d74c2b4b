//! ListTransactions (66): the transactional ids that a broker coordinates (KIP-664, KIP-994, KIP-1152).

use super::message::*;
use super::{ErrorCode, Str};

message! {
    /// Asks for the ids that match all filters.
    ListTransactionsRequest<'a> key 66 versions [0-2] flexible [0+] {
        /// States; empty for all.
        state_filters:             Vec<Str<'a>>     [0+];
        /// Producer ids; empty for all.
        producer_id_filters:       Vec<i64>         [0+];
        /// Only transactions older than this many milliseconds; negative for all.
        duration_filter:           i64              [1+]  = -1;
        /// An RE2 pattern for the whole id; null or empty for all.
        transactional_id_pattern:  Option<Str<'a>>  [2+];
    }
}

message! {
    /// The matching ids.
    ListTransactionsResponse<'a> key 66 versions [0-2] flexible [0+] {
        /// How long the client is throttled by a quota.
        throttle_time_ms:       i32                         [0+];
        /// Error of the whole request.
        error_code:             ErrorCode                   [0+];
        /// The requested states that do not exist.
        unknown_state_filters:  Vec<Str<'a>>                [0+];
        /// One entry per transactional id.
        transaction_states:     Vec<ListedTransaction<'a>>  [0+];
    }

    /// A transactional id.
    struct ListedTransaction<'a> {
        /// The transactional id.
        transactional_id:   Str<'a>  [0+];
        /// The producer id.
        producer_id:        i64      [0+];
        /// The state, such as `Ongoing`.
        transaction_state:  Str<'a>  [0+];
    }
}
