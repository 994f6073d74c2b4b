//! Metrics of replicas, and of the cluster as the controller sees it.

use super::exposition::Text;
use super::{Scrape, Table};
use crate::metadata::NO_LEADER;
use crate::metrics::table::metric_table;
use crate::metrics::{ClusterReport, ControllerCounters, FollowerReport, LogReport, MemberReport};
use crate::monitoring::window::Count;
use crate::sorted::SortedSet;
use crate::types::NodeId;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// This broker's replicas, those that it leads, and those in a failed log directory
    Replication {
        Gauge kafka_server_replicamanager_partitioncount
            "Partitions on this broker." => scrape.logs().count();
        Gauge kafka_server_replicamanager_leadercount
            "Partitions that it leads." => count_led(scrape, |_| true);
        Gauge kafka_server_replicamanager_offlinereplicacount
            "Partitions whose log directory has failed." => scrape.logs().filter(|it| it.is_offline).count();
    }
    /// Of the partitions that this broker leads, how many are under-replicated, below `min.insync.replicas`, exactly at
    /// `min.insync.replicas`, and being reassigned
    Replication {
        Gauge kafka_server_replicamanager_underreplicatedpartitions
            "Partitions that it leads, with replicas out of sync."
            => count_led(scrape, |it| it.insync_replicas < it.replicas);
        Gauge kafka_server_replicamanager_underminisrpartitioncount
            "Partitions that it leads, with fewer replicas in sync than min.insync.replicas."
            => count_led(scrape, is_under_min_isr);
        Gauge kafka_server_replicamanager_atminisrpartitioncount
            "Partitions that it leads, with just min.insync.replicas in sync." => count_led(scrape, is_at_min_isr);
        Gauge kafka_server_replicamanager_reassigningpartitions
            "Partitions that it leads, on the move." => count_led(scrape, |it| it.is_reassigning);
    }
    /// The numbers of a partition's replicas and in-sync replicas. The other three show whether the partition is
    /// under-replicated, below `min.insync.replicas`, or exactly at it. Followers report 0, so that a sum over brokers
    /// counts a partition once
    Replication {
        Gauge kafka_cluster_partition_replicascount {topic, partition}
            "Its replicas." => scrape.per_log(|it| if it.is_led { it.replicas } else { 0 });
        Gauge kafka_cluster_partition_insyncreplicascount {topic, partition}
            "Those in sync." => scrape.per_log(|it| if it.is_led { it.insync_replicas } else { 0 });
        Gauge kafka_cluster_partition_underreplicated {topic, partition}
            "Whether a replica is out of sync." => scrape.per_log(|it| it.is_led && it.insync_replicas < it.replicas);
        Gauge kafka_cluster_partition_underminisr {topic, partition}
            "Whether fewer are in sync than it wants." => scrape.per_log(|it| it.is_led && is_under_min_isr(it));
        Gauge kafka_cluster_partition_atminisr {topic, partition}
            "Whether just as many are in sync as it wants." => scrape.per_log(|it| it.is_led && is_at_min_isr(it));
    }
    /// ISR changes of this broker, and those that the controller refused
    Replication {
        Counter kafka_server_replicamanager_isrshrinks_total
            "Followers fell out of sync." => scrape.sum(|it| it.in_sync_changes.shrinks);
        Counter kafka_server_replicamanager_isrexpands_total
            "Followers came into sync." => scrape.sum(|it| it.in_sync_changes.expands);
        Counter kafka_server_replicamanager_failedisrupdates_total
            "The controller refused another in-sync set." => scrape.sum(|it| it.in_sync_changes.failures);
    }
    /// Each follower's lag, reported by the leader
    Replication {
        Gauge millstream_follower_lag_records {topic, partition, broker}
            "Records that a follower of this broker lacks." => per_follower(scrape, |it| it.records);
        Gauge millstream_follower_lag_seconds {topic, partition, broker}
            "For how long a follower of this broker has lacked some; none if it never had all."
            => per_follower(scrape, |it| Some(it.ms? as f64 / 1e3));
    }
    /// The largest lag of a follower on this broker, in records
    Replication {
        Gauge kafka_server_replicafetchermanager_maxlag {clientId}
            "The most records that a partition here lacks of its leader's."
            => [("Replica", scrape.logs().map(|it| it.lag).max().unwrap_or(0))];
    }
    /// How many times per second a shard hears from a leader that it follows, by a fetch response or a push. The metric
    /// reports the lowest such rate. It is 0 if this broker follows no leader
    Replication {
        Gauge kafka_server_replicafetchermanager_minfetchrate {clientId}
            "The fewest responses per second that a shard gets from one of its leaders."
            => [("Replica", lowest_fetch_rate(scrape)?)];
    }
    /// Bytes received from leaders, bytes sent to followers, and bytes received for replicas that are being reassigned to
    /// this broker
    Replication {
        Counter kafka_server_brokertopicmetrics_replicationbytesin_total
            "Bytes of records from leaders." => scrape.sum(|it| it.replicated.bytes);
        Counter kafka_server_brokertopicmetrics_replicationbytesout_total
            "Bytes of records sent to followers." => scrape.sum(|it| it.counters.bytes_replicated);
        Counter kafka_server_brokertopicmetrics_reassignmentbytesin_total
            "Bytes of records from leaders, for replicas that move here."
            => scrape.sum(|it| it.replicated.bytes_for_moves);
    }
    /// Throttled replication traffic that this broker sends as a leader, and that it fetches as a follower, in bytes
    /// per second
    Replication {
        Gauge kafka_server_leaderreplication_byte_rate
            "Bytes a second of throttled partitions that went to followers." => scrape.recent.throttled?.0;
        Gauge kafka_server_followerreplication_byte_rate
            "Bytes a second of throttled partitions that came from leaders." => scrape.recent.throttled?.1;
    }
    /// Partitions without a leader in the cluster. Every broker reports it, so take the maximum
    Replication {
        Gauge millstream_offline_partitions
            "Partitions of the cluster without a leader, as far as this broker knows." => offline_partitions(scrape)?;
    }

    /// 1 on the active controller, and 0 on other nodes
    Controller {
        Gauge kafka_controller_kafkacontroller_activecontrollercount
            "Whether this is the controller." => member(scrape).map(|_| cluster(scrape).is_some())?;
    }
    /// The cluster's active and fenced brokers, its topics and its partitions
    Controller {
        Gauge kafka_controller_kafkacontroller_activebrokercount
            "Brokers in service." => cluster(scrape)?.brokers_active;
        Gauge kafka_controller_kafkacontroller_fencedbrokercount
            "Brokers out of service." => cluster(scrape)?.brokers_fenced;
        Gauge kafka_controller_kafkacontroller_globaltopiccount
            "Topics." => cluster(scrape)?.topics;
        Gauge kafka_controller_kafkacontroller_globalpartitioncount
            "Partitions of all topics." => cluster(scrape)?.partitions;
    }
    /// Partitions without a leader, and partitions that are not led by their preferred replica
    Controller {
        // The metadata need not know of a disk that has failed here.
        Gauge kafka_controller_kafkacontroller_offlinepartitionscount
            "Partitions without a leader."
            => cluster(scrape)?.partitions_offline + count_led(scrape, |it| it.is_offline);
        Gauge kafka_controller_kafkacontroller_preferredreplicaimbalancecount
            "Partitions not led by their first replica." => cluster(scrape)?.partitions_elsewhere;
    }
    /// On every controller: the unclean leader elections that it has made, which may have lost records
    Controller {
        Counter kafka_controller_controllerstats_uncleanleaderelections_total
            "Leaders elected that were not in sync." => controller(scrape)?.unclean_elections;
    }
    /// On every controller: failed writes of the metadata log and its snapshots
    Controller {
        Gauge kafka_controller_kafkacontroller_metadataerrorcount
            "Failed writes of the metadata log and its snapshots." => controller(scrape)?.metadata_errors;
    }

    Disk {
        Gauge kafka_log_logmanager_offlinelogdirectorycount
            "Log directories whose disk has failed." => member(scrape)?.log_dirs_offline;
    }
    Process {
        Gauge kafka_server_kafkaserver_brokerstate
            "1: starting, 3: serving, 6: leaving the cluster." => member(scrape)?.state;
    }
};

fn member(scrape: &Scrape) -> Option<MemberReport> {
    scrape.reports().find_map(|report| report.member)
}

fn cluster(scrape: &Scrape) -> Option<ClusterReport> {
    scrape.reports().find_map(|report| report.cluster)
}

/// Standby controllers report too. Otherwise a failover would end an alert, and `rate` would miss what a new leader does
/// before its first scrape.
fn controller(scrape: &Scrape) -> Option<ControllerCounters> {
    let mut reports = scrape.shard_reports()?;
    reports.find_map(|report| report.controller.or(report.voter))
}

/// A leader that was not followed throughout the window has no rate yet.
fn lowest_fetch_rate(scrape: &Scrape) -> Option<f64> {
    let (mut has_leaders, mut rates) = (false, Vec::new());
    for report in scrape.shard_reports()? {
        for (leader, _) in &report.leader_responses {
            let count = Count::Responses(report.core.shard, *leader);
            rates.extend(scrape.recent.rate(count));
            has_leaders = true;
        }
    }
    match has_leaders {
        true => rates.into_iter().reduce(f64::min),
        false => Some(0.0),
    }
}

fn count_led(scrape: &Scrape, counts: fn(&LogReport) -> bool) -> usize {
    let logs = scrape.logs();
    logs.filter(|log| log.is_led && counts(log)).count()
}

fn is_under_min_isr(log: &LogReport) -> bool {
    log.insync_replicas < log.insync_replicas_min
}

fn is_at_min_isr(log: &LogReport) -> bool {
    log.insync_replicas == log.insync_replicas_min
}

fn per_follower<V>(
    scrape: &Scrape,
    value: fn(&FollowerReport) -> V,
) -> impl Iterator<Item = (&str, i32, NodeId, V)> {
    scrape.logs().flat_map(move |log| {
        let followers = log.followers.iter();
        followers.map(move |it| (&*log.topic, log.partition, it.broker, value(it)))
    })
}

/// Every broker reports this, because the controllers may be Apache Kafka's, or down.
fn offline_partitions(scrape: &Scrape) -> Option<usize> {
    let partitions = scrape.image.as_ref()?.partitions();
    let mut offline: SortedSet<_> = partitions
        .filter(|(_, _, partition)| partition.leader == NO_LEADER)
        .map(|(topic, index, _)| (topic.id, index.0))
        .collect();
    let failed = scrape.logs().filter(|log| log.is_offline && log.is_led);
    offline.extend(failed.map(|log| (log.topic_id, log.partition)));
    Some(offline.len())
}
