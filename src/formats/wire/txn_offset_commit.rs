//! TxnOffsetCommit (28): offsets that take effect when their transaction commits (KIP-98, KIP-447).
//!
//! Version 5 adds the group's partition to the transaction implicitly (KIP-890). Version 6 identifies topics
//! by id (KIP-1319).

use super::message::*;
use super::{ErrorCode, Str};
use crate::types::Uuid;

message! {
    /// Commits offsets in a transaction.
    TxnOffsetCommitRequest<'a> key 28 versions [0-6] flexible [3+] {
        /// The transactional id.
        transactional_id:               Str<'a>                        [0+];
        /// The group.
        group_id:                       Str<'a>                        [0+];
        /// The producer id.
        producer_id:                    i64                            [0+];
        /// The producer epoch.
        producer_epoch:                 i16                            [0+];
        /// The generation of a classic group or the epoch of a member, -1 if unknown.
        generation_id_or_member_epoch:  i32                            [3+]  = -1;
        /// The member, empty if unknown.
        member_id:                      Str<'a>                        [3+];
        /// The member's `group.instance.id`, null for a dynamic member.
        group_instance_id:              Option<Str<'a>>                [3+];
        /// The topics.
        topics:                         Vec<TxnOffsetCommitTopic<'a>>  [0+];
    }

    /// A topic.
    struct TxnOffsetCommitTopic<'a> {
        /// The name.
        name:        Str<'a>                            [0-5], ignorable;
        /// The id.
        topic_id:    Uuid                               [6+], ignorable;
        /// Its partitions.
        partitions:  Vec<TxnOffsetCommitPartition<'a>>  [0+];
    }

    /// The offset of a partition.
    struct TxnOffsetCommitPartition<'a> {
        /// The partition.
        partition_index:         i32              [0+];
        /// The next offset to read.
        committed_offset:        i64              [0+];
        /// The leader epoch of the last record read, -1 if none.
        committed_leader_epoch:  i32              [2+]  = -1, ignorable;
        /// Client metadata that is stored with the offset.
        committed_metadata:      Option<Str<'a>>  [0+];
    }
}

message! {
    /// The result for each partition.
    TxnOffsetCommitResponse<'a> key 28 versions [0-6] flexible [3+] {
        /// How long the client is throttled by a quota.
        throttle_time_ms:  i32                                    [0+];
        /// The topics.
        topics:            Vec<TxnOffsetCommitTopicResponse<'a>>  [0+];
    }

    /// A topic.
    struct TxnOffsetCommitTopicResponse<'a> {
        /// The name.
        name:        Str<'a>                                [0-5], ignorable;
        /// The id.
        topic_id:    Uuid                                   [6+], ignorable;
        /// Its partitions.
        partitions:  Vec<TxnOffsetCommitPartitionResponse>  [0+];
    }

    /// A partition.
    struct TxnOffsetCommitPartitionResponse {
        /// The partition.
        partition_index:  i32        [0+];
        /// Error of this partition.
        error_code:       ErrorCode  [0+];
    }
}
