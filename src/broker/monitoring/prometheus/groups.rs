//! Metrics of the groups that this broker coordinates.
//!
//! Kafka reports no lag over JMX, so the names in `kafka_consumergroup_` follow kafka_exporter. A partition's member is
//! in a metric of its own, so that the series of its lag outlive a rebalance.

use super::exposition::Text;
use super::{Scrape, Table, seconds};
use crate::metrics::table::metric_table;
use crate::monitoring::groups::{Lags, PartitionLag, TopicLag};
use crate::types::PartitionIndex;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// A group's lag in records, and the age of the first record that the group has not consumed
    ConsumerGroups {
        Gauge kafka_consumergroup_lag {consumergroup, topic, partition}
            "Records behind it." => per_partition(&scrape.lags, lag);
        Gauge kafka_consumergroup_lag_seconds {consumergroup, topic, partition}
            "How long the first of them has been there, by its timestamp; 0 if there is none."
            => per_partition(&scrape.lags, |it| it.behind_ms.map(seconds));
    }
    /// The committed offset, and the time of its commit
    ConsumerGroups {
        Gauge kafka_consumergroup_current_offset {consumergroup, topic, partition}
            "The offset that a group has committed." => per_partition(&scrape.lags, offset);
        Gauge millstream_consumergroup_commit_timestamp_seconds {consumergroup, topic, partition}
            "When it was committed, seconds since 1970."
            => per_partition(&scrape.lags, |it| (it.at.committed.0 >= 0).then(|| seconds(it.at.committed.0)));
    }
    /// Lag and committed offsets, summed over a topic
    ConsumerGroups {
        Gauge kafka_consumergroup_lag_sum {consumergroup, topic}
            "Records behind them." => per_topic(&scrape.lags, |it| Some(it.records? as f64));
        Gauge kafka_consumergroup_current_offset_sum {consumergroup, topic}
            "The offsets that a group has committed for a topic, added up." => per_topic(&scrape.lags, |it| Some(it.offsets as f64));
    }
    /// A group's lag in records, summed over all of its topics. Every group with offsets has it
    ConsumerGroups {
        Gauge millstream_consumergroup_lag_records {consumergroup}
            "Records that a group has not consumed, in all topics."
            => scrape.lags.groups.iter().map(|(id, group)| (id, group.records.map(|it| it as f64)));
    }
    /// Committed offsets whose lag is unknown, because the partition's leader did not answer within two seconds, or
    /// because they lie beyond the log's end. The sums of lag are absent meanwhile
    ConsumerGroups {
        Gauge millstream_consumergroup_lag_unknown
            "Committed offsets whose lag is unknown, because no leader reported the log's end, or they lie beyond it."
            => scrape.lags.unknown;
    }
    ConsumerGroups {
        Gauge kafka_consumergroup_members {consumergroup}
            "Members of a group." => scrape.lags.shown_groups().map(|(id, group)| (id, group.members));
        Gauge millstream_consumergroup_state {consumergroup, state, r#type}
            "The state that a group is in, and its type."
            => scrape.lags.shown_groups().map(|(id, group)| (id, group.state, group.kind, 1));
        Gauge millstream_consumergroup_owner {consumergroup, topic, partition, consumer_id, client_id, host}
            "The member that consumes a partition."
            => scrape.lags.partitions().filter_map(|(id, PartitionLag { at, .. })| {
                let owner = at.owner.as_ref()?;
                Some((id, &at.topic, at.partition, &owner.member, &owner.client_id, &owner.client_host, 1))
            });
    }
    /// 1 if there are too many series for one scrape, so that those with the least lag are omitted
    ConsumerGroups {
        Gauge millstream_consumergroups_cut
            "Whether the series with the least lag are left out, because there are too many." => scrape.lags.is_cut;
    }
    /// 1 if the broker has more offsets than a scrape reads, so that the lag of some groups is unknown
    ConsumerGroups {
        Gauge millstream_consumergroups_unread
            "Whether some groups were not read at all, because there are too many offsets." => scrape.lags.has_unread;
    }
    /// The numbers of groups and of committed offsets
    ConsumerGroups {
        Gauge kafka_server_group_coordinator_metrics_group_count {protocol}
            "Groups, by their protocol." => by_protocol(complete(scrape)?);
        Gauge kafka_server_group_coordinator_metrics_offset_count
            "Offsets that groups have committed." => complete(scrape)?.offsets;
    }
    /// The number of classic, consumer, share and streams groups in each state. States that last only a moment are not
    /// reported
    ConsumerGroups {
        Gauge kafka_server_group_coordinator_metrics_classic_group_count {state}
            "Groups of that protocol, by their state."
            => by_state(complete(scrape)?, "classic", ["Empty", "PreparingRebalance", "CompletingRebalance", "Stable"]);
        Gauge kafka_server_group_coordinator_metrics_consumer_group_count {state}
            "Groups of that protocol, by their state."
            => by_state(complete(scrape)?, "consumer", ["Empty", "Assigning", "Reconciling", "Stable"]);
        Gauge kafka_server_group_coordinator_metrics_share_group_count {state}
            "Groups of that protocol, by their state." => by_state(complete(scrape)?, "share", ["Empty", "Stable"]);
        Gauge kafka_server_group_coordinator_metrics_streams_group_count {state}
            "Groups of that protocol, by their state."
            => by_state(complete(scrape)?, "streams", ["Empty", "NotReady", "Assigning", "Reconciling", "Stable"]);
    }
    /// The number of classic groups, in total and by state, under Kafka's older metric names
    ConsumerGroups {
        Gauge kafka_coordinator_group_groupmetadatamanager_numgroups
            "Classic groups." => by_protocol(complete(scrape)?)[0].1;
        Gauge kafka_coordinator_group_groupmetadatamanager_numgroupsempty
            "Classic groups without members." => classic_in(complete(scrape)?, "Empty");
        Gauge kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance
            "Classic groups whose members are joining." => classic_in(complete(scrape)?, "PreparingRebalance");
        Gauge kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance
            "Classic groups that await their assignment." => classic_in(complete(scrape)?, "CompletingRebalance");
        Gauge kafka_coordinator_group_groupmetadatamanager_numgroupsstable
            "Stable classic groups." => classic_in(complete(scrape)?, "Stable");
    }
};

type Reader = fn(&PartitionLag) -> Option<f64>;

fn offset(partition: &PartitionLag) -> Option<f64> {
    Some(partition.offset()?.0 as f64)
}

fn lag(partition: &PartitionLag) -> Option<f64> {
    Some(partition.records()? as f64)
}

fn per_partition(
    lags: &Lags,
    value: Reader,
) -> impl Iterator<Item = (&str, &str, PartitionIndex, Option<f64>)> {
    let partitions = lags.partitions();
    partitions.map(move |(group, it)| (group, &*it.at.topic, it.at.partition, value(it)))
}

fn per_topic(
    lags: &Lags,
    value: fn(&TopicLag) -> Option<f64>,
) -> impl Iterator<Item = (&str, &str, Option<f64>)> {
    lags.groups.iter().flat_map(move |(id, group)| {
        let topics = group.topics.iter();
        topics.map(move |it| (&**id, &*it.topic, value(it)))
    })
}

/// Groups are counted only if none is missing.
fn complete(scrape: &Scrape) -> Option<&Lags> {
    (!scrape.lags.is_partial).then_some(&scrape.lags)
}

fn by_protocol(lags: &Lags) -> [(&'static str, usize); 4] {
    ["classic", "consumer", "share", "streams"].map(|protocol| {
        let groups = lags.groups.values().filter(|it| it.kind == protocol);
        (protocol, groups.count())
    })
}

fn classic_in(lags: &Lags, state: &'static str) -> usize {
    by_state(lags, "classic", [state])[0].1
}

fn by_state<const N: usize>(
    lags: &Lags,
    protocol: &str,
    states: [&'static str; N],
) -> [(&'static str, usize); N] {
    states.map(|state| {
        let groups = lags.groups.values().filter(|it| it.kind == protocol);
        (state, groups.filter(|it| it.state == state).count())
    })
}
