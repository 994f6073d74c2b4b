//! ShareFetch (78): acknowledges records of a share group and acquires more (KIP-932).
//!
//! A response holds whole batches and the ranges in them that the member has acquired. v2 adds the
//! acquire mode (KIP-1206) and the renewal of locks (KIP-1222).

use super::codec::inlined::{read_field, write_field};
use super::message::*;
use super::{ErrorCode, Records, Str};
use crate::types::{Few, Uuid};

message! {
    /// Asks for records.
    ShareFetchRequest<'a> key 78 versions [1-2] flexible [0+] {
        /// The share group.
        group_id:               Option<Str<'a>>           [0+];
        /// The member.
        member_id:              Option<Str<'a>>           [0+];
        /// The session's next epoch: 0 opens it, -1 closes it.
        share_session_epoch:    i32                       [0+];
        /// How long to wait for `min_bytes`.
        max_wait_ms:            i32                       [0+];
        /// How many bytes are worth an answer before that.
        min_bytes:              i32                       [0+];
        /// How many bytes to answer at most, but for a first batch that is larger.
        max_bytes:              i32                       [0+]  = i32::MAX;
        /// How many records to acquire.
        max_records:            i32                       [1+];
        /// How many records the member prefers in one acquired range.
        batch_size:             i32                       [1+];
        /// 0 may exceed `max_records` to end with a whole batch, 1 never does.
        share_acquire_mode:     i8                        [2+], ignorable;
        /// Whether the acknowledgements renew locks. Such a request fetches nothing.
        is_renew_ack:           bool                      [2+];
        /// Partitions to add to the session, and acknowledgements.
        topics:                 Few<ShareTopic>           [0+];
        /// Partitions to drop from the session.
        forgotten_topics_data:  Vec<ShareForgottenTopic>  [0+];
    }

    /// A topic of a ShareFetch or ShareAcknowledge request.
    struct ShareTopic {
        /// The id.
        topic_id:    Uuid                      [0+];
        /// Its partitions.
        partitions:  Few<ShareTopicPartition>  [0+];
    }

    /// A partition and its acknowledgements.
    struct ShareTopicPartition {
        /// The partition.
        partition_index:          i32                             [0+];
        /// In ascending order, without overlap.
        acknowledgement_batches:  Vec<ShareAcknowledgementBatch>  [0+];
    }

    /// Acknowledges a range of offsets.
    struct ShareAcknowledgementBatch {
        /// The first offset.
        first_offset:       i64      [0+];
        /// The last offset, inclusive.
        last_offset:        i64      [0+];
        /// One for the range, or one per offset: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
        acknowledge_types:  Vec<i8>  [0+];
    }

    /// Partitions to drop from a session.
    struct ShareForgottenTopic {
        /// The topic's id.
        topic_id:    Uuid      [0+];
        /// The partitions.
        partitions:  Vec<i32>  [0+];
    }
}

message! {
    /// Acquired records.
    ShareFetchResponse<'a> key 78 versions [1-2] flexible [0+] {
        /// How long the client is throttled.
        throttle_time_ms:             i32                               [0+];
        /// Error of the whole request.
        error_code:                   ErrorCode                         [0+];
        /// Its cause.
        error_message:                Option<Str<'a>>                   [0+];
        /// How long the acquired records are locked.
        acquisition_lock_timeout_ms:  i32                               [1+];
        /// The topics.
        responses:                    Few<ShareFetchTopicResponse<'a>>  [0+];
        /// Where the leaders named in partitions listen.
        node_endpoints:               Vec<ShareNodeEndpoint<'a>>        [0+];
    }

    /// A topic.
    struct ShareFetchTopicResponse<'a> {
        /// The id.
        topic_id:    Uuid                                  [0+];
        /// Its partitions.
        partitions:  Few<ShareFetchPartitionResponse<'a>>  [0+];
    }

    /// A partition and its records.
    struct ShareFetchPartitionResponse<'a> {
        /// The partition.
        partition_index:            i32                        [0+];
        /// Error of the fetch.
        error_code:                 ErrorCode                  [0+];
        /// Its cause.
        error_message:              Option<Str<'a>>            [0+];
        /// Error of the acknowledgements.
        acknowledge_error_code:     ErrorCode                  [0+];
        /// Its cause.
        acknowledge_error_message:  Option<Str<'a>>            [0+];
        /// The leader to turn to instead.
        current_leader:             ShareLeader                [0+];
        /// Whole batches, which may hold records that are not acquired.
        records:                    Records<'a>                [0+]  = Records::EMPTY;
        /// The offsets that the member has acquired, in ascending order.
        acquired_records:           Vec<ShareAcquiredRecords>  [0+];
    }

    /// A partition's leader. Both fields are 0 unless the error is about leadership.
    struct ShareLeader {
        /// The leader, -1 if unknown.
        leader_id:     i32  [0+];
        /// Its epoch, -1 if unknown.
        leader_epoch:  i32  [0+];
    }

    /// A range of acquired offsets.
    struct ShareAcquiredRecords {
        /// The first offset.
        first_offset:    i64  [0+];
        /// The last offset, inclusive.
        last_offset:     i64  [0+];
        /// Which delivery this is, from 1.
        delivery_count:  i16  [0+];
    }

    /// Where a broker listens.
    struct ShareNodeEndpoint<'a> {
        /// The broker.
        node_id:  i32              [0+];
        /// Its host.
        host:     Str<'a>          [0+];
        /// Its port.
        port:     i32              [0+];
        /// Its rack.
        rack:     Option<Str<'a>>  [0+];
    }
}
