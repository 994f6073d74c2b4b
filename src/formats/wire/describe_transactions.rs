//! DescribeTransactions (65): the coordinator's state of transactional ids (KIP-664).

use super::message::*;
use super::{ErrorCode, Str};

message! {
    /// Asks for the state of transactional ids.
    DescribeTransactionsRequest<'a> key 65 versions [0] flexible [0+] {
        /// The transactional ids.
        transactional_ids:  Vec<Str<'a>>  [0+];
    }
}

message! {
    /// Their state.
    DescribeTransactionsResponse<'a> key 65 versions [0] flexible [0+] {
        /// How long the client is throttled by a quota.
        throttle_time_ms:    i32                            [0+];
        /// One entry per transactional id.
        transaction_states:  Vec<DescribedTransaction<'a>>  [0+];
    }

    /// A transactional id.
    struct DescribedTransaction<'a> {
        /// Error of this id.
        error_code:                 ErrorCode                           [0+];
        /// The transactional id.
        transactional_id:           Str<'a>                             [0+];
        /// The state, such as `Ongoing`.
        transaction_state:          Str<'a>                             [0+];
        /// The producer's `transaction.timeout.ms`.
        transaction_timeout_ms:     i32                                 [0+];
        /// When the transaction started, -1 if none has.
        transaction_start_time_ms:  i64                                 [0+];
        /// The producer id.
        producer_id:                i64                                 [0+];
        /// The producer epoch.
        producer_epoch:             i16                                 [0+];
        /// The transaction's partitions that have no marker yet.
        topics:                     Vec<DescribedTransactionTopic<'a>>  [0+];
    }

    /// A topic.
    struct DescribedTransactionTopic<'a> {
        /// The name.
        topic:       Str<'a>   [0+];
        /// Its partitions.
        partitions:  Vec<i32>  [0+];
    }
}
