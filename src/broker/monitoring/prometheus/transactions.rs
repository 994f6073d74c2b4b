//! Metrics of transactions: which ones block read_committed consumers, and for how long.

use super::exposition::Text;
use super::{Scrape, Table, seconds};
use crate::metrics::PartitionTransactions;
use crate::metrics::table::metric_table;
use crate::types::Timestamp;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    Transactions {
        Gauge kafka_cluster_partition_laststableoffsetlag {topic, partition}
            "Offsets that open transactions hide from read_committed consumers."
            => per_partition(scrape, |it| it.last_stable_lag)?;
    }
    /// The producer that blocks a partition, and the age of its last record there
    Transactions {
        Gauge millstream_partition_blocking_producer_id {topic, partition}
            "The producer of the partition's first open transaction."
            => per_partition(scrape, |it| it.blocker.map(|(producer, _)| producer.0))?;
        Gauge millstream_partition_blocking_producer_idle_seconds {topic, partition}
            "The age of that producer's last record in the partition."
            => per_partition(scrape, |it| it.blocker.map(|(_, last)| age_ms(scrape, last) / 1000))?;
    }
    Transactions {
        Gauge millstream_transaction_oldest_open_seconds {topic, transactional_id, producer_id}
            "The age of a topic's oldest open transaction at this coordinator."
            => scrape.transactions.as_ref()?.oldest.iter().map(|(topic, it)| {
                let age_ms = Some(age_ms(scrape, it.started)).filter(|ms| *ms >= NAMED_AFTER_MS);
                (topic, &it.transactional_id, it.producer_id, age_ms.map(seconds))
            });
        Gauge kafka_server_replicamanager_partitionswithlatetransactionscount
            "Partitions with a transaction that is idle for longer than transaction.max.timeout.ms plus five minutes."
            => scrape.transactions.as_ref()?.partitions.iter().filter(|it| it.is_late).count();
        Gauge kafka_server_replicamanager_produceridcount
            "Producers with state, summed over all replicas." => scrape.transactions.as_ref()?.producer_ids;
        Counter millstream_transaction_verification_failures_total
            "Batches rejected because their coordinator did not confirm the transaction."
            => scrape.transactions.as_ref()?.verification_failures;
    }
    /// The transactional ids that this broker coordinates, their ongoing and prepared transactions, and the transaction
    /// markers that partition leaders have not acknowledged
    Transactions {
        Gauge millstream_transactional_ids
            "Transactional ids that this broker coordinates." => scrape.transactions.as_ref()?.transactional_ids;
        Gauge millstream_transactions_open
            "Ongoing and prepared transactions." => scrape.transactions.as_ref()?.open;
        Gauge millstream_transaction_markers_pending
            "Markers that partition leaders have not acknowledged." => scrape.transactions.as_ref()?.pending_markers;
    }
};

/// Younger transactions get no series of their own: their ids would change with every scrape.
const NAMED_AFTER_MS: i64 = 1000;

fn per_partition<V>(
    scrape: &Scrape,
    value: impl Fn(&PartitionTransactions) -> V,
) -> Option<impl Iterator<Item = (&str, i32, V)>> {
    let partitions = scrape.transactions.as_ref()?.partitions.iter();
    Some(partitions.map(move |it| (&*it.topic, it.partition, value(it))))
}

fn age_ms(scrape: &Scrape, time: Timestamp) -> i64 {
    scrape.now.0.saturating_sub(time.0).max(0)
}
