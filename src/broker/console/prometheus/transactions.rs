//! Transactions at `/metrics`: which ones block read_committed consumers, and for how long.

use super::Text;
use crate::metrics::{PartitionTransactions, TransactionReport};
use crate::types::Timestamp;

/// Younger transactions get no series of their own: their ids would change with every scrape.
const NAMED_AFTER_MS: i64 = 1000;

pub(in crate::console) fn text(report: &TransactionReport, now: Timestamp) -> String {
    let mut text = Text::default();
    leaders(&mut text, report, now);
    coordinators(&mut text, report, now);
    text.text
}

fn leaders(text: &mut Text, report: &TransactionReport, now: Timestamp) {
    let mut per_partition = |name, help, value: &dyn Fn(&PartitionTransactions) -> Option<i64>| {
        text.family(name, "gauge", help);
        for partition in &report.partitions {
            if let Some(value) = value(partition) {
                let index = partition.partition.to_string();
                text.sample(
                    name,
                    &[("topic", &partition.topic), ("partition", &index)],
                    value,
                );
            }
        }
    };
    per_partition(
        "kafka_cluster_partition_laststableoffsetlag",
        "Offsets that open transactions hide from read_committed consumers.",
        &|partition| Some(partition.last_stable_lag),
    );
    per_partition(
        "millstream_partition_blocking_producer_id",
        "The producer of the partition's first open transaction.",
        &|partition| partition.blocker.map(|(producer, _)| producer.0),
    );
    per_partition(
        "millstream_partition_blocking_producer_idle_seconds",
        "The age of that producer's last record in the partition.",
        &|partition| partition.blocker.map(|(_, last)| age_ms(last, now) / 1000),
    );
    text.gauge(
        "kafka_server_replicamanager_partitionswithlatetransactionscount",
        "Partitions with a transaction that is idle for longer than transaction.max.timeout.ms plus five minutes.",
        report.partitions.iter().filter(|partition| partition.is_late).count(),
    );
    text.gauge(
        "kafka_server_replicamanager_produceridcount",
        "Producers with state, summed over all replicas.",
        report.producer_ids,
    );
    text.counter(
        "millstream_transaction_verification_failures_total",
        "Batches rejected because their coordinator did not confirm the transaction.",
        report.verification_failures,
    );
}

fn coordinators(text: &mut Text, report: &TransactionReport, now: Timestamp) {
    text.gauge(
        "millstream_transactional_ids",
        "Transactional ids that this broker coordinates.",
        report.transactional_ids,
    );
    text.gauge(
        "millstream_transactions_open",
        "Ongoing and prepared transactions.",
        report.open,
    );
    text.gauge(
        "millstream_transaction_markers_pending",
        "Markers that partition leaders have not acknowledged.",
        report.pending_markers,
    );
    const OLDEST: &str = "millstream_transaction_oldest_open_seconds";
    text.family(
        OLDEST,
        "gauge",
        "The age of a topic's oldest open transaction at this coordinator.",
    );
    for (topic, transaction) in &report.oldest {
        let age_ms = age_ms(transaction.started, now);
        if age_ms >= NAMED_AFTER_MS {
            let producer = transaction.producer_id.to_string();
            let labels = [
                ("topic", &**topic),
                ("transactional_id", &*transaction.transactional_id),
                ("producer_id", &*producer),
            ];
            text.sample(OLDEST, &labels, age_ms as f64 / 1e3);
        }
    }
}

fn age_ms(time: Timestamp, now: Timestamp) -> i64 {
    now.0.saturating_sub(time.0).max(0)
}
