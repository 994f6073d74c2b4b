//! AddPartitionsToTxn (24): registers partitions with a transaction's coordinator (KIP-98).
//!
//! Clients send versions 0 to 3. Brokers send version 4 or later, which batches transactions and can verify
//! partitions without adding them (KIP-890).

use super::message::*;
use super::{ErrorCode, Str};

message! {
    /// Adds or verifies partitions.
    AddPartitionsToTxnRequest<'a> key 24 versions [0-5] flexible [3+] {
        /// The transactions.
        transactions:                   Vec<AddPartitionsToTxnTransaction<'a>>  [4+];
        /// The transactional id.
        v3_and_below_transactional_id:  Str<'a>                                 [0-3];
        /// The producer id.
        v3_and_below_producer_id:       i64                                     [0-3];
        /// The producer epoch.
        v3_and_below_producer_epoch:    i16                                     [0-3];
        /// The topics.
        v3_and_below_topics:            Vec<AddPartitionsToTxnTopic<'a>>        [0-3];
    }

    /// A transaction.
    struct AddPartitionsToTxnTransaction<'a> {
        /// The transactional id.
        transactional_id:  Str<'a>                           [4+];
        /// The producer id.
        producer_id:       i64                               [4+];
        /// The producer epoch.
        producer_epoch:    i16                               [4+];
        /// Only checks that the partitions are in the transaction.
        verify_only:       bool                              [4+];
        /// The topics.
        topics:            Vec<AddPartitionsToTxnTopic<'a>>  [4+];
    }

    /// A topic.
    struct AddPartitionsToTxnTopic<'a> {
        /// The name.
        name:        Str<'a>   [0+];
        /// Its partitions.
        partitions:  Vec<i32>  [0+];
    }
}

message! {
    /// The result for each partition.
    AddPartitionsToTxnResponse<'a> key 24 versions [0-5] flexible [3+] {
        /// How long the client is throttled by a quota.
        throttle_time_ms:               i32                                     [0+];
        /// Error of the whole request.
        error_code:                     ErrorCode                               [4+], ignorable;
        /// The transactions.
        results_by_transaction:         Vec<AddPartitionsToTxnResult<'a>>       [4+];
        /// The topics.
        results_by_topic_v3_and_below:  Vec<AddPartitionsToTxnTopicResult<'a>>  [0-3];
    }

    /// A transaction.
    struct AddPartitionsToTxnResult<'a> {
        /// The transactional id.
        transactional_id:  Str<'a>                                 [4+];
        /// The topics.
        topic_results:     Vec<AddPartitionsToTxnTopicResult<'a>>  [4+];
    }

    /// A topic.
    struct AddPartitionsToTxnTopicResult<'a> {
        /// The name.
        name:                  Str<'a>                                 [0+];
        /// Its partitions.
        results_by_partition:  Vec<AddPartitionsToTxnPartitionResult>  [0+];
    }

    /// A partition.
    struct AddPartitionsToTxnPartitionResult {
        /// The partition.
        partition_index:       i32        [0+];
        /// Error of this partition.
        partition_error_code:  ErrorCode  [0+];
    }
}
