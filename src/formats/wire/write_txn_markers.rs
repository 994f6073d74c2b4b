//! WriteTxnMarkers (27): appends commit or abort markers to partitions. Coordinators send it, and so do
//! operators who abort a hanging transaction (KIP-664).

use super::message::*;
use super::{ErrorCode, Str};

message! {
    /// Appends markers.
    WriteTxnMarkersRequest<'a> key 27 versions [1-2] flexible [1+] {
        /// The markers.
        markers:  Vec<WritableTxnMarker<'a>>  [0+];
    }

    /// The marker of one transaction.
    struct WritableTxnMarker<'a> {
        /// The producer id.
        producer_id:          i64                              [0+];
        /// The producer epoch.
        producer_epoch:       i16                              [0+];
        /// True for a commit, false for an abort.
        transaction_result:   bool                             [0+];
        /// The topics.
        topics:               Vec<WritableTxnMarkerTopic<'a>>  [0+];
        /// The leader epoch of the coordinator's partition of `__transaction_state`.
        coordinator_epoch:    i32                              [0+];
        /// The transaction's protocol: from 2 on, the marker carries a bumped epoch (KIP-1228).
        transaction_version:  i8                               [2+], ignorable;
    }

    /// A topic.
    struct WritableTxnMarkerTopic<'a> {
        /// The name.
        name:               Str<'a>   [0+];
        /// Its partitions.
        partition_indexes:  Vec<i32>  [0+];
    }
}

message! {
    /// The result for each partition.
    WriteTxnMarkersResponse<'a> key 27 versions [1-2] flexible [1+] {
        /// The markers, by producer id.
        markers:  Vec<WritableTxnMarkerResult<'a>>  [0+];
    }

    /// The marker of one transaction.
    struct WritableTxnMarkerResult<'a> {
        /// The producer id.
        producer_id:  i64                                    [0+];
        /// The topics.
        topics:       Vec<WritableTxnMarkerTopicResult<'a>>  [0+];
    }

    /// A topic.
    struct WritableTxnMarkerTopicResult<'a> {
        /// The name.
        name:        Str<'a>                                [0+];
        /// Its partitions.
        partitions:  Vec<WritableTxnMarkerPartitionResult>  [0+];
    }

    /// A partition.
    struct WritableTxnMarkerPartitionResult {
        /// The partition.
        partition_index:  i32        [0+];
        /// Error of this partition.
        error_code:       ErrorCode  [0+];
    }
}
