//! Metrics of the groups that this broker coordinates.
//!
//! Kafka reports no lag over JMX, so the names in `kafka_consumergroup_` follow kafka_exporter. A partition's member is
//! in a metric of its own, so that the series of its lag outlive a rebalance.

use super::exposition::Text;
use super::{Scrape, Table, seconds};
use crate::metrics::table::metric_table;
use crate::monitoring::groups::{Lags, PartitionLag};
use crate::sorted::SortedMap;
use crate::types::PartitionIndex;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// A group's lag in records, and the age of the first of them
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
            "Records behind them." => per_topic(&scrape.lags, lag);
        Gauge kafka_consumergroup_current_offset_sum {consumergroup, topic}
            "The offsets that a group has committed for a topic, added up." => per_topic(&scrape.lags, offset);
    }
    /// Offsets whose leader did not answer within two seconds. The sums are absent meanwhile
    ConsumerGroups {
        Gauge millstream_consumergroup_lag_unknown
            "Committed offsets whose lag is unknown, because no leader reported the log's end."
            => scrape.lags.partitions().filter(|(_, it)| it.offset().is_some() && it.end.is_none()).count();
    }
    ConsumerGroups {
        Gauge kafka_consumergroup_members {consumergroup}
            "Members of a group." => scrape.lags.groups.iter().map(|(id, group)| (id, group.members));
        Gauge millstream_consumergroup_state {consumergroup, state, r#type}
            "The state that a group is in, and its type."
            => scrape.lags.groups.iter().map(|(id, group)| (id, group.state, group.kind, 1));
        Gauge millstream_consumergroup_owner {consumergroup, topic, partition, consumer_id, client_id, host}
            "The member that consumes a partition."
            => scrape.lags.partitions().filter_map(|(id, PartitionLag { at, .. })| {
                let owner = at.owner.as_ref()?;
                Some((id, &at.topic, at.partition, &owner.member, &owner.client_id, &owner.client_host, 1))
            });
    }
    /// 1 if the scrape omits groups because of its limit
    ConsumerGroups {
        Gauge millstream_consumergroups_cut
            "Whether groups are left out here, for there are more than are shown." => scrape.lags.is_cut;
    }
    /// The numbers of groups and of committed offsets
    ConsumerGroups {
        Gauge kafka_server_group_coordinator_metrics_group_count {protocol}
            "Groups, by their protocol." => by_protocol(complete(scrape)?);
        Gauge kafka_server_group_coordinator_metrics_offset_count
            "Offsets that groups have committed." => complete(scrape)?.partitions().count();
    }
    /// The groups of one protocol, in each state that lasts longer than a moment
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
    /// The classic groups under their older names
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

/// A sum with an unknown term is omitted: it would look like a group that catches up.
fn per_topic(lags: &Lags, value: Reader) -> impl Iterator<Item = (&str, &str, Option<f64>)> {
    let mut sums: SortedMap<(&str, &str), Option<f64>> = SortedMap::new();
    for (group, lag) in lags.partitions() {
        let sum = sums.entry((group, &lag.at.topic)).or_insert(Some(0.0));
        if lag.offset().is_some() {
            *sum = sum.zip(value(lag)).map(|(sum, term)| sum + term);
        }
    }
    sums.into_iter()
        .filter(|((group, _), _)| !lags.partial_groups.contains(*group))
        .map(|((group, topic), sum)| (group, topic, sum))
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
