//! The transactions of a shard's partitions and coordinators, in pages that another thread merges.

use crate::metrics::{OpenTransaction, PartitionTransactions, TransactionReport};
use crate::shard::Shard;
use crate::shard::coordinators::transaction_coordinator;
use crate::shard::data::Partition;
use crate::txn::Described;
use crate::types::{Now, PartitionId, Timestamp, Uuid};
use std::sync::Arc;

/// As in Kafka, a transaction counts as late this long after the maximum timeout.
const LATE_TRANSACTION_MARGIN_MS: i64 = 5 * 60 * 1000;
/// The partitions, the open transactions and the partitions of those on one page.
const PAGE_ENTRIES: usize = 1000;

/// Where the next page begins.
pub(crate) struct TransactionCursor {
    partition: PartitionId,
    /// The deadline and the id of the last transaction that its coordinator has reported, if it has begun.
    after: Option<(Timestamp, Arc<str>)>,
}

impl Shard {
    /// All pages at once, for the released `Event::Transactions`.
    pub(crate) fn transaction_report(&self, now: Now) -> TransactionReport {
        self.transactions_from(now, None, usize::MAX).0
    }

    /// The first page, or the one at the cursor that its predecessor has returned.
    pub(crate) fn transaction_page(
        &self,
        now: Now,
        from: Option<TransactionCursor>,
    ) -> (TransactionReport, Option<TransactionCursor>) {
        self.transactions_from(now, from, PAGE_ENTRIES)
    }

    fn transactions_from(
        &self,
        now: Now,
        from: Option<TransactionCursor>,
        mut room: usize,
    ) -> (TransactionReport, Option<TransactionCursor>) {
        let mut page = TransactionReport::default();
        if from.is_none() {
            page.pending_markers = self.partitions.leader_channel().pending_markers();
            page.verification_failures = self.partitions.verifications.failures();
        }
        let (first, mut after) = from.map_or((PartitionId::new(Uuid::ZERO, 0), None), |it| {
            (it.partition, it.after)
        });
        let prepared = self.coordinators.prepared_ids();
        for partition in self.partitions.listed_from(first) {
            let cursor = |after| TransactionCursor {
                partition: partition.id,
                after,
            };
            if room == 0 {
                return (page, Some(cursor(None)));
            }
            room -= 1;
            let after = after.take().filter(|_| partition.id == first);
            if after.is_none() {
                self.add_partition(now, partition, &prepared, &mut page);
            }
            let coordinator = transaction_coordinator(partition).into_iter();
            for (key, described) in
                coordinator.flat_map(|it| it.ongoing_transactions(after.as_ref()))
            {
                room = room.saturating_sub(1 + described.partitions.len());
                add_open(&key.1, &described, &mut page);
                if room == 0 {
                    return (page, Some(cursor(Some(key.clone()))));
                }
            }
        }
        (page, None)
    }

    /// Adds all that a partition has except for the ongoing transactions of its coordinator.
    fn add_partition(
        &self,
        now: Now,
        partition: &Partition,
        prepared: &[Arc<str>],
        page: &mut TransactionReport,
    ) {
        let log = partition.store.log();
        page.producer_ids += log.producers();
        if partition.leadership.leads() {
            let timeout_ms = i64::from(self.config().transaction_timeout_ms_max);
            let late_before = now.wall.0 - timeout_ms - LATE_TRANSACTION_MARGIN_MS;
            let blocker = log.blocking_producer();
            page.partitions.push(PartitionTransactions {
                topic: partition.topic.clone(),
                partition: partition.id.index.0,
                last_stable_lag: log.high_watermark().0 - log.last_stable().0,
                blocker,
                is_late: blocker.is_some_and(|(_, last)| (1..late_before).contains(&last.0)),
            });
        }
        if let Some(coordinator) = transaction_coordinator(partition) {
            page.transactional_ids += coordinator.id_count();
            for id in prepared {
                if let Some(described) = coordinator.describe(id) {
                    add_open(id, &described, page);
                }
            }
        }
    }
}

fn add_open(id: &Arc<str>, described: &Described, page: &mut TransactionReport) {
    page.open += 1;
    let open = OpenTransaction {
        started: described.started,
        transactional_id: id.clone(),
        producer_id: described.producer.id,
    };
    for (topic, _) in &described.partitions {
        page.add_open(topic, &open);
    }
}
