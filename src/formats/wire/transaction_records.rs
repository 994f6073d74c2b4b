//! The records of `__transaction_state`.
//!
//! A key is an int16 type, always 0, and a [`TransactionLogKey`]. A value is an int16 version and a
//! [`TransactionLogValue`]; a tombstone expires the transactional id.

use super::Str;
use super::message::*;

message! {
    /// The key of a transactional id's state.
    TransactionLogKey<'a> versions [0] flexible [none] {
        /// The transactional id.
        transactional_id:  Str<'a>  [0+];
    }
}

message! {
    /// The whole state of a transactional id.
    TransactionLogValue<'a> versions [0-1] flexible [1+] {
        /// The current producer id.
        producer_id:                           i64                                   [0+];
        /// The producer id before this change.
        previous_producer_id:                  i64                                   [1+]  tag 0 = -1;
        /// The id that replaces one with exhausted epochs when the transaction completes.
        next_producer_id:                      i64                                   [1+]  tag 1 = -1;
        /// The current producer epoch.
        producer_epoch:                        i16                                   [0+];
        /// How long a transaction may stay open.
        transaction_timeout_ms:                i32                                   [0+];
        /// 0 Empty, 1 Ongoing, 2 PrepareCommit, 3 PrepareAbort, 4 CompleteCommit, 5 CompleteAbort.
        transaction_status:                    i8                                    [0+];
        /// The partitions of the transaction, null in the state Empty.
        transaction_partitions:                Option<Vec<TransactionLogTopic<'a>>>  [0+]  = Some(Vec::new());
        /// The time of this change.
        transaction_last_update_timestamp_ms:  i64                                   [0+];
        /// When the first partition was added, or -1.
        transaction_start_timestamp_ms:        i64                                   [0+];
        /// 2 if the transaction ends with an epoch bump (KIP-890).
        client_transaction_version:            i16                                   [1+]  tag 2;
        /// The epoch of the next producer id, for two-phase commit (KIP-939).
        next_producer_epoch:                   i16                                   [1+]  tag 3 = -1;
    }

    /// A topic in a transaction.
    struct TransactionLogTopic<'a> {
        /// The topic's name.
        topic:          Str<'a>   [0+];
        /// Its partitions in the transaction.
        partition_ids:  Vec<i32>  [0+];
    }
}
