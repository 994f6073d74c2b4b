//! BrokerHeartbeat with Millstream's tagged fields, which other controllers and brokers skip.

use super::ErrorCode;
use super::message::*;
use crate::types::Uuid;

message! {
    /// BrokerHeartbeatRequest, with the broker's clock, logs and load.
    ExtendedHeartbeatRequest key 63 versions [0-2] flexible [0+] {
        /// The broker.
        broker_id:                i32                [0+];
        /// The epoch of its registration.
        broker_epoch:             i64                [0+]  = -1;
        /// The offset of the last metadata record that it has applied.
        current_metadata_offset:  i64                [0+];
        /// Whether it wants to be fenced.
        want_fence:               bool               [0+];
        /// Whether it wants to stop.
        want_shut_down:           bool               [0+];
        /// Its log directories that failed.
        offline_log_dirs:         Vec<Uuid>          [1+]  tag 0;
        /// Its log directories that take no new partitions.
        cordoned_log_dirs:        Option<Vec<Uuid>>  [2+]  tag 1;
        /// Its time in ms, without the jumps of its clock; -1 from a broker that sends none of these fields.
        clock_ms:                 i64                [0+]  tag 19795 = -1;
        /// Its replicas that have no leader, or have lost committed records.
        logs:                     Vec<ReplicaLog>    [0+]  tag 19796;
        /// Its load, if the last response has asked for it.
        load:                     Option<LoadReport> [0+]  tag 19797;
        /// Its latest announcement, until its metadata have it.
        acks:                     Option<AcksAnnouncement> [0+]  tag 19798;
        /// A write blocks one of its shards.
        is_stalled:               bool               [0+]  tag 19799;
    }

    /// The topics for which a broker may acknowledge records that are not replicated yet.
    struct AcksAnnouncement {
        /// Grows with each announcement of the broker's process. Version 0 has no topic.
        version:         i64        [0+];
        /// There are too many topics to list.
        has_all_topics:  bool       [0+];
        /// Their ids.
        topics:          Vec<Uuid>  [0+];
    }

    /// What the controller's balancer needs to know of a broker.
    struct LoadReport {
        /// The size of the log directories that take new partitions.
        disk_bytes:         i64               [0+];
        /// Their free space.
        free_bytes:         i64               [0+];
        /// What it has fetched for reassignments since the last report.
        copied_bytes:       i64               [0+];
        /// Its produce requests since then, counted by duration: eight buckets for each doubling of the microseconds.
        produce_latencies:  Vec<i32>          [0+];
        /// The position of `replicas` in the list of all, or -1 if the report has no part of that list.
        first_replica:      i32               [0+]  = -1;
        /// A page of that list.
        replicas:           Vec<ReplicaLoad>  [0+];
        /// Whether the next report continues it.
        has_more_replicas:  bool              [0+];
    }

    /// The size and the traffic of a replica.
    struct ReplicaLoad {
        /// The topic.
        topic_id:          Uuid  [0+];
        /// The partition.
        partition:         i32   [0+];
        /// The size of its log.
        bytes:             i64   [0+];
        /// The recent rate at which it has been produced to as the leader.
        bytes_per_second:  i64   [0+];
    }

    /// Where a replica's log ends.
    struct ReplicaLog {
        /// The topic.
        topic_id:          Uuid  [0+];
        /// The partition.
        partition:         i32   [0+];
        /// The partition's leader epoch, in which the log does not change.
        leader_epoch:      i32   [0+];
        /// The leader epoch of the last record, or -1.
        last_epoch:        i32   [0+];
        /// The log end offset.
        log_end:           i64   [0+];
        /// The highest high watermark that the replica remembers. It exceeds the log end offset after a loss.
        committed_end:     i64   [0+];
        /// The log is shorter than its checkpoints say, so the replica must leave the ELR.
        has_lost_records:  bool  [0+];
        /// Only the header of the last batch, where no CRC covers it, speaks for `last_epoch`.
        is_epoch_doubted:  bool  [0+];
        /// The replica is appending records from its quarantine, and reports again.
        is_salvaging:      bool  [0+];
        /// Its quarantine has later records, which it appends once another replica has sent those in between.
        has_later_records: bool  [0+];
        /// The log has no record, so `last_epoch` may be that of a leader which it has only followed.
        is_empty:          bool  [0+]  tag 0;
        /// After a loss, where the records ended that were both committed and synced; otherwise 0. Tag 1 is 0.1.6's.
        synced_end:        i64   [0+]  tag 2;
    }
}

message! {
    /// BrokerHeartbeatResponse, with the cluster's time.
    ExtendedHeartbeatResponse key 63 versions [0-2] flexible [0+] {
        /// How long the quota holds the broker back.
        throttle_time_ms:  i32        [0+];
        /// Error of the request.
        error_code:        ErrorCode  [0+];
        /// Whether the broker has about all metadata.
        is_caught_up:      bool       [0+];
        /// Whether it is fenced.
        is_fenced:         bool       [0+]  = true;
        /// Whether it may stop now.
        should_shut_down:  bool       [0+];
        /// The controller reads the request's extensions.
        is_extended:       bool       [0+]  tag 19795;
        /// The median of the brokers' clocks in ms, or -1 while too few are known.
        cluster_time_ms:   i64        [0+]  tag 19796 = -1;
        /// What the next heartbeat is to report of the load: 0 nothing, 1 the totals, 2 also the replicas.
        load_request:      i8         [0+]  tag 19797;
        /// The controller records announcements of `acks=1`.
        records_acks:      bool       [0+]  tag 19798;
        /// It waits for the broker to withdraw its announcement, in order to elect preferred leaders.
        wants_handover:    bool       [0+]  tag 19799;
        /// The controller's `broker.session.timeout.ms`, or 0 from a release that does not report it.
        session_ms:        i64        [0+]  tag 19800;
    }
}
