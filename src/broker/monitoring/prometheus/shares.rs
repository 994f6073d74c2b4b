//! Metrics of share groups, as the leader of their partitions sees them.

use super::exposition::Text;
use super::{Scrape, Table};
use crate::metrics::ShareCounters;
use crate::metrics::table::metric_table;
use crate::sorted::SortedMap;
use millstream_client::internal::SharePartitionWindow;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    ShareGroups {
        Gauge millstream_share_lag_records {group, topic}
            "Records that the group has not finished." => per_topic(scrape, SUM, |it| it.lag)?;
    }
    /// Records that members hold, records that wait for redelivery, and records that wait to be written to the
    /// dead-letter topic
    ShareGroups {
        Gauge millstream_share_in_flight_records {group, topic}
            "Records that members hold." => per_topic(scrape, SUM, |it| it.in_flight)?;
        Gauge millstream_share_delayed_records {group, topic}
            "Records that wait for their redelivery." => per_topic(scrape, SUM, |it| it.delayed)?;
        Gauge millstream_share_archiving_records {group, topic}
            "Records that wait for their dead letters." => per_topic(scrape, SUM, |it| it.dead_letters_pending)?;
    }
    ShareGroups {
        Gauge millstream_share_delivery_count_max {group, topic}
            "The highest number of delivery attempts among the unfinished records."
            => per_topic(scrape, MAX, |it| it.max_attempts.into())?;
        Gauge millstream_share_oldest_record_seconds {group, topic}
            "How long the start offset has stayed at the same unfinished record, as the maximum over partitions."
            => per_topic(scrape, MAX, |it| it.oldest.as_ref().map_or(0, |oldest| (oldest.age_ms / 1000) as i64))?;
        Gauge millstream_share_blocked_partitions {group, topic}
            "Partitions whose window is full while more records wait."
            => per_topic(scrape, SUM, |it| it.blocked.into())?;
    }
    /// Partitions whose dead letters cannot be written. The affected records keep the window from moving on
    ShareGroups {
        Gauge millstream_share_dead_letter_failing_partitions {group, topic}
            "Partitions whose dead letters cannot be written."
            => per_topic(scrape, SUM, |it| it.dead_letter_error.is_some().into())?;
    }
    /// All deliveries of records, and the redeliveries among them
    ShareGroups {
        Counter millstream_share_records_acquired_total
            "Deliveries of records to share groups." => total(scrape, |it| it.acquired)?;
        Counter millstream_share_records_redelivered_total
            "Deliveries after the first." => total(scrape, |it| it.redelivered)?;
    }
    /// Acknowledgements by type, and expired locks. Records that a member still holds when its session ends count as
    /// released
    ShareGroups {
        Counter millstream_share_records_accepted_total
            "Records that members accepted." => total(scrape, |it| it.accepted)?;
        Counter millstream_share_records_released_total
            "Records that members released, or held when their session ended." => total(scrape, |it| it.released)?;
        Counter millstream_share_records_rejected_total
            "Records that members rejected." => total(scrape, |it| it.rejected)?;
        Counter millstream_share_records_renewed_total
            "Locks that members renewed." => total(scrape, |it| it.renewed)?;
        Counter millstream_share_records_expired_total
            "Locks that expired." => total(scrape, |it| it.expired)?;
    }
    /// Dead letters that were committed, and failed attempts to write dead letters
    ShareGroups {
        Counter millstream_share_dead_letters_total
            "Dead letters that are committed." => total(scrape, |it| it.dead_letters)?;
        Counter millstream_share_dead_letter_failures_total
            "Failed attempts to write dead letters." => total(scrape, |it| it.dead_letter_failures)?;
    }
    /// Writes to share coordinators, and failed reads and writes
    ShareGroups {
        Counter millstream_share_state_writes_total
            "Writes of delivery state to share coordinators." => total(scrape, |it| it.state_writes)?;
        Counter millstream_share_state_failures_total
            "Failed reads and writes of delivery state." => total(scrape, |it| it.state_failures)?;
    }
    /// Open sessions, limited by `group.share.max.share.sessions`
    ShareGroups {
        Gauge millstream_share_sessions
            "Open share sessions." => scrape.shard_reports()?.map(|it| it.shares.sessions).max()?;
    }
};

/// How the values of a topic's partitions combine.
type Combine = fn(i64, i64) -> i64;
const SUM: Combine = i64::saturating_add;
const MAX: Combine = i64::max;

fn per_topic(
    scrape: &Scrape,
    combine: Combine,
    value: fn(&SharePartitionWindow) -> i64,
) -> Option<impl Iterator<Item = (&str, &str, i64)>> {
    let mut topics: SortedMap<(&str, &str), i64> = SortedMap::new();
    for window in scrape.shard_reports()?.flat_map(|it| &it.shares.partitions) {
        let combined = topics.entry((&window.group, &window.topic)).or_default();
        *combined = combine(*combined, value(window));
    }
    let topics = topics.into_iter();
    Some(topics.map(|((group, topic), value)| (group, topic, value)))
}

fn total(scrape: &Scrape, value: fn(&ShareCounters) -> u64) -> Option<u64> {
    let reports = scrape.shard_reports()?;
    Some(reports.map(|it| value(&it.shares.counters)).sum())
}
