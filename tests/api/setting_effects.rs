//! Every dynamic setting that the table of properties marks as used has a test of its effect.

use millstream::config::{PROPERTIES, Scope, Support, Update};
use std::collections::BTreeSet;

/// Each property that may change while the broker runs, has an effect, and is a topic's or a broker's:
/// and the test that shows the effect.
const EFFECTS: &[(&str, &str)] = &[
    (
        "confluent.key.schema.validation",
        "each_property_requires_ids_while_it_is_set",
    ),
    (
        "confluent.value.schema.validation",
        "each_property_requires_ids_while_it_is_set",
    ),
    (
        "redpanda.key.schema.id.validation",
        "each_property_requires_ids_while_it_is_set",
    ),
    (
        "redpanda.value.schema.id.validation",
        "each_property_requires_ids_while_it_is_set",
    ),
    (
        "confluent.key.subject.name.strategy",
        "only_the_topic_name_strategy_is_accepted",
    ),
    (
        "confluent.value.subject.name.strategy",
        "only_the_topic_name_strategy_is_accepted",
    ),
    (
        "redpanda.key.subject.name.strategy",
        "only_the_topic_name_strategy_is_accepted",
    ),
    (
        "redpanda.value.subject.name.strategy",
        "only_the_topic_name_strategy_is_accepted",
    ),
    (
        "cordoned.log.dirs",
        "new_partitions_keep_out_of_cordoned_directories",
    ),
    (
        "unclean.leader.election.enable",
        "unclean_leader_election_enable",
    ),
    (
        "transaction.partition.verification.enable",
        "transaction_verification",
    ),
    (
        "group.streams.assignment.interval.ms",
        "streams_assignment_interval",
    ),
    (
        "group.share.assignment.interval.ms",
        "share_assignment_interval",
    ),
    (
        "group.consumer.assignment.interval.ms",
        "consumer_assignment_interval",
    ),
    (
        "errors.deadletterqueue.auto.create.topics.enable",
        "a_dead_letter_topic_is_created_once_that_is_enabled",
    ),
    (
        "errors.deadletterqueue.group.enable",
        "a_record_waits_through_a_kill_until_its_dead_letter_topic_is_usable",
    ),
    (
        "errors.deadletterqueue.topic.name.prefix",
        "a_record_waits_through_a_kill_until_its_dead_letter_topic_is_usable",
    ),
    (
        "follower.fetch.last.tiered.offset.enable",
        "a_new_replica_copies_only_what_is_not_uploaded_and_can_lead",
    ),
    (
        "remote.fetch.max.wait.ms",
        "remote_fetch_max_wait_ms_extends_a_shorter_wait",
    ),
    (
        "remote.list.offsets.request.timeout.ms",
        "a_hanging_store_delays_only_what_needs_it",
    ),
    (
        "remote.log.index.file.cache.total.size.bytes",
        "remote_index_cache_drops_indexes_beyond_its_size",
    ),
    (
        "remote.log.manager.fetch.max.bytes.per.second",
        "remote_fetch_quota_holds_downloads_back_until_it_is_raised",
    ),
    // of uploads to the remote tier
    (
        "remote.storage.enable",
        "disabled_copying_keeps_the_remote_tier_and_disabled_tiering_deletes_it",
    ),
    (
        "remote.log.copy.disable",
        "disabled_copying_keeps_the_remote_tier_and_disabled_tiering_deletes_it",
    ),
    (
        "remote.log.delete.on.disable",
        "disabled_copying_keeps_the_remote_tier_and_disabled_tiering_deletes_it",
    ),
    (
        "local.retention.ms",
        "copied_segments_leave_the_disk_and_the_log_keeps_its_start_epochs_and_producers",
    ),
    (
        "log.local.retention.ms",
        "copied_segments_leave_the_disk_and_the_log_keeps_its_start_epochs_and_producers",
    ),
    (
        "local.retention.bytes",
        "retention_and_delete_records_cover_both_tiers",
    ),
    (
        "log.local.retention.bytes",
        "retention_and_delete_records_cover_both_tiers",
    ),
    (
        "remote.copy.lag.ms",
        "copy_lag_delays_uploads_by_time_or_size",
    ),
    (
        "remote.copy.lag.bytes",
        "copy_lag_delays_uploads_by_time_or_size",
    ),
    (
        "log.remote.copy.lag.ms",
        "copy_lag_delays_uploads_by_time_or_size",
    ),
    (
        "log.remote.copy.lag.bytes",
        "copy_lag_delays_uploads_by_time_or_size",
    ),
    (
        "remote.log.manager.copy.max.bytes.per.second",
        "copy_quota_delays_uploads",
    ),
    (
        "remote.log.reader.threads",
        "thread_counts_apply_at_the_next_start",
    ),
    (
        "remote.log.manager.copier.thread.pool.size",
        "thread_counts_apply_at_the_next_start",
    ),
    (
        "remote.log.manager.expiration.thread.pool.size",
        "thread_counts_apply_at_the_next_start",
    ),
    // of a topic, and of brokers as its default
    ("cleanup.policy", "cleanup_policy_compacts"),
    ("compression.gzip.level", "compression_type_and_levels"),
    ("compression.lz4.level", "compression_type_and_levels"),
    ("compression.type", "compression_type_and_levels"),
    ("compression.zstd.level", "compression_type_and_levels"),
    ("delete.retention.ms", "delete_retention_ms"),
    ("flush.messages", "flush_messages"),
    ("flush.ms", "flush_ms"),
    ("index.interval.bytes", "index_interval_and_size"),
    ("internal.segment.bytes", "internal_segment_bytes"),
    ("log.cleaner.delete.retention.ms", "delete_retention_ms"),
    (
        "log.cleaner.max.compaction.lag.ms",
        "dirty_ratio_and_lags_of_compaction",
    ),
    (
        "log.cleaner.min.cleanable.ratio",
        "dirty_ratio_and_lags_of_compaction",
    ),
    (
        "log.cleaner.min.compaction.lag.ms",
        "dirty_ratio_and_lags_of_compaction",
    ),
    ("log.cleanup.policy", "cleanup_policy_compacts"),
    ("log.flush.interval.messages", "flush_messages"),
    ("log.flush.interval.ms", "flush_ms"),
    ("log.index.interval.bytes", "index_interval_and_size"),
    ("log.index.size.max.bytes", "index_interval_and_size"),
    (
        "log.message.timestamp.after.max.ms",
        "message_timestamp_bounds",
    ),
    (
        "log.message.timestamp.before.max.ms",
        "message_timestamp_bounds",
    ),
    ("log.message.timestamp.type", "message_timestamp_type"),
    ("log.roll.jitter.ms", "segment_jitter_ms"),
    ("log.roll.ms", "segment_ms"),
    ("log.segment.bytes", "segment_bytes"),
    (
        "max.compaction.lag.ms",
        "dirty_ratio_and_lags_of_compaction",
    ),
    (
        "max.decompressed.message.bytes",
        "max_decompressed_message_bytes",
    ),
    ("max.message.bytes", "max_message_bytes"),
    ("message.max.bytes", "max_message_bytes"),
    ("message.timestamp.after.max.ms", "message_timestamp_bounds"),
    (
        "message.timestamp.before.max.ms",
        "message_timestamp_bounds",
    ),
    ("message.timestamp.type", "message_timestamp_type"),
    (
        "min.cleanable.dirty.ratio",
        "dirty_ratio_and_lags_of_compaction",
    ),
    (
        "min.compaction.lag.ms",
        "dirty_ratio_and_lags_of_compaction",
    ),
    (
        "min.insync.replicas",
        "min_insync_replicas_beyond_the_replicas_is_no_bound_as_in_kafka",
    ),
    ("segment.bytes", "segment_bytes"),
    ("segment.index.bytes", "index_interval_and_size"),
    ("segment.jitter.ms", "segment_jitter_ms"),
    ("segment.ms", "segment_ms"),
    (
        "file.delete.delay.ms",
        "retention_and_the_delay_of_deletions",
    ),
    (
        "log.retention.bytes",
        "retention_and_the_delay_of_deletions",
    ),
    ("log.retention.ms", "retention_and_the_delay_of_deletions"),
    (
        "log.segment.delete.delay.ms",
        "retention_and_the_delay_of_deletions",
    ),
    ("retention.bytes", "retention_and_the_delay_of_deletions"),
    ("retention.ms", "retention_and_the_delay_of_deletions"),
    // of brokers
    (
        "follower.replication.throttled.replicas",
        "a_throttled_follower_fetches_no_faster_than_it_may",
    ),
    (
        "leader.replication.throttled.replicas",
        "a_throttled_replica_waits_while_those_in_sync_get_their_records",
    ),
    (
        "listener.security.protocol.map",
        "listeners_stay_as_they_were_opened",
    ),
    ("listeners", "listeners_stay_as_they_were_opened"),
    (
        "log.cleaner.threads",
        "one_shard_compacts_as_many_logs_at_once_as_the_cleaner_has_threads",
    ),
    (
        "num.replica.fetchers",
        "num_replica_fetchers_connections_carry_the_traffic_and_are_optional",
    ),
    ("log.cleaner.backoff.ms", "what_compaction_may_take"),
    ("log.cleaner.dedupe.buffer.size", "what_compaction_may_take"),
    (
        "log.cleaner.io.buffer.load.factor",
        "what_compaction_may_take",
    ),
    ("log.cleaner.io.buffer.size", "what_compaction_may_take"),
    (
        "log.cleaner.io.max.bytes.per.second",
        "what_compaction_may_take",
    ),
    (
        "max.connections",
        "max_connections_and_those_of_one_address",
    ),
    (
        "max.connections.per.ip",
        "max_connections_and_those_of_one_address",
    ),
    (
        "max.connections.per.ip.overrides",
        "max_connections_and_those_of_one_address",
    ),
    (
        "num.recovery.threads.per.data.dir",
        "recovery_threads_count_at_the_next_start",
    ),
    (
        "millstream.retention.clock",
        "retention_counts_from_the_last_append",
    ),
    ("producer.id.expiration.ms", "producer_id_expiration_ms"),
    // of the controller
    (
        "millstream.balancer.enable",
        "disabling_cancels_its_own_copies_and_not_an_operators",
    ),
    (
        "millstream.balancer.rebuild.timeout.ms",
        "rebuild_begins_when_the_configured_timeout_ends",
    ),
    (
        "millstream.balancer.disk.max.percent",
        "settings_limit_what_is_copied",
    ),
    (
        "millstream.balancer.excluded.topics",
        "settings_limit_what_is_copied",
    ),
    (
        "millstream.balancer.max.copies.per.broker",
        "settings_limit_what_is_copied",
    ),
    (
        "millstream.balancer.latency.ratio",
        "rate_rises_above_its_minimum_only_within_the_latency_ratio",
    ),
    (
        "millstream.balancer.min.bytes.per.second",
        "rate_rises_above_its_minimum_only_within_the_latency_ratio",
    ),
    (
        "millstream.balancer.max.bytes.per.second",
        "throttled_decommission_survives_its_command_and_blocks_no_producer",
    ),
    (
        "millstream.decommission.brokers",
        "throttled_decommission_survives_its_command_and_blocks_no_producer",
    ),
    (
        "millstream.remote.reclaim.enable",
        "reclaim_gives_all_replicas_the_condemned_segments_back",
    ),
    (
        "millstream.restore.leader.epoch",
        "restored_topic_survives_a_failover_and_its_deletion_leaves_the_archive",
    ),
    (
        "millstream.lost.directory.ids",
        "only_replica_waits_for_its_disk_until_it_is_given_up",
    ),
    (
        "millstream.maintenance.brokers",
        "broker_in_maintenance_leads_only_what_it_must_until_it_is_disabled",
    ),
    (
        "millstream.mirror",
        "batches_are_copied_unchanged_with_their_epochs_producers_and_markers",
    ),
    (
        "millstream.mirror.source.id",
        "recreated_topic_stops_the_partition",
    ),
    (
        "millstream.mirror.epoch",
        "promotion_waits_for_transactions_and_opens_the_topics_with_the_last_offsets",
    ),
    (
        "millstream.mirror.sealed",
        "failover_aborts_open_transactions_and_fences_their_producers",
    ),
    (
        "millstream.mirror.since.ms",
        "tombstone_that_was_removed_before_it_was_copied_stops_the_partition",
    ),
    (
        "millstream.mirror.realign",
        "truncated_source_stops_the_partition_and_accept_keeps_the_lost_records",
    ),
    (
        "millstream.mirror.cuts",
        "failback_across_compacted_records_truncates_only_once",
    ),
    (
        "millstream.mirror.skips",
        "records_deleted_before_they_were_copied_stop_the_partition",
    ),
];

#[test]
fn every_setting_that_is_claimed_to_change_something_has_a_test_of_its_effect() {
    let changes = PROPERTIES.iter().filter(|it| match it.scope {
        Scope::Topic(_) => true,
        // What the file refers to is filled in when it is read.
        Scope::Broker if it.name == "config.providers" => false,
        // tests/proofs/tls alters these on secured listeners: TLS settings and the rate apply, login settings are refused.
        Scope::Broker
            if [
                "ssl.",
                "sasl.",
                "principal.builder.class",
                "max.connection.creation.rate",
            ]
            .iter()
            .any(|prefix| it.name.starts_with(prefix)) =>
        {
            false
        }
        Scope::Broker => it.update != Update::ReadOnly,
        Scope::Group(_) | Scope::ClientMetrics => false,
    });
    let claimed = changes.filter(|it| it.support == Support::Used);
    let claimed: BTreeSet<&str> = claimed.map(|it| it.name).collect();
    let shown: BTreeSet<&str> = EFFECTS.iter().map(|(name, _)| *name).collect();
    assert_eq!(shown, claimed);
    let tests = [
        include_str!("dynamic_settings.rs"),
        include_str!("changed_disks.rs"),
        include_str!("connections/fetchers.rs"),
        include_str!("cordoned_log_dirs.rs"),
        include_str!("other_brokers.rs"),
        include_str!("balancer.rs"),
        include_str!("maintenance.rs"),
        include_str!("mirrors/contradictions.rs"),
        include_str!("mirrors/copying.rs"),
        include_str!("mirrors/moves.rs"),
        include_str!("schema_ids.rs"),
        include_str!("remote_copy.rs"),
        include_str!("remote_copy/recovery.rs"),
        include_str!("tiering_settings.rs"),
        include_str!("remote_followers.rs"),
        include_str!("remote_reads.rs"),
        include_str!("tiers_command.rs"),
        include_str!("share_acknowledge.rs"),
        include_str!("share_group_heartbeat.rs"),
        include_str!("streams_group_heartbeat.rs"),
        include_str!("../../src/control/controller/tests/balancer.rs"),
        include_str!("../sim/log_directories.rs"),
    ];
    for (name, test) in EFFECTS {
        let head = format!("#[test]\nfn {test}()");
        let is_there = tests.iter().any(|it| it.contains(&head));
        assert!(is_there, "{name}: there is no test {test}");
    }
}
