//! RecoveryState: `millstream cluster recover` asks a broker for its metadata and its log ends.
//!
//! This is not an API of Kafka. Its key is far outside Kafka's range, and ApiVersions does not list it.

use super::message::*;
use super::{Octets, Str};
use crate::types::Uuid;

message! {
    /// Asks for what the broker holds.
    RecoveryStateRequest key 19795 versions [0] flexible [none] {
        /// The node that is being recovered, for the broker's log.
        controller_id:  i32  [0+];
    }
}

message! {
    /// What the broker holds.
    RecoveryStateResponse<'a> key 19795 versions [0] flexible [none] {
        /// Its cluster.
        cluster_id:       Str<'a>                    [0+];
        /// Its `node.id`.
        node_id:          i32                        [0+];
        /// Whether it is a controller itself. The remaining fields are then empty.
        is_controller:    bool                       [0+];
        /// The end offset of its committed metadata.
        metadata_end:     i64                        [0+];
        /// The epoch of the last committed batch.
        metadata_epoch:   i32                        [0+];
        /// The metadata in the format of a snapshot file; empty if it has none.
        snapshot:         Octets<'a>                 [0+];
        /// How many credentials and sensitive settings the snapshot leaves out.
        secrets_omitted:  i32                        [0+];
        /// The logs that it has open.
        logs:             Vec<RecoveryStateLog<'a>>  [0+];
    }

    /// A replica's log.
    struct RecoveryStateLog<'a> {
        /// The topic's name.
        topic:          Str<'a>  [0+];
        /// The topic's id.
        topic_id:       Uuid     [0+];
        /// The partition.
        partition:      i32      [0+];
        /// The log end offset.
        log_end:        i64      [0+];
        /// The leader epoch of the last record, or -1.
        last_epoch:     i32      [0+];
        /// The highest leader epoch that the log knows, or -1.
        highest_epoch:  i32      [0+];
    }
}
