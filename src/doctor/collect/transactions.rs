//! The transactions that keep a last stable offset from advancing.

use super::{BATCH, Collector};
use crate::observation::{Blocker, TopicPartition, Transaction};
use crate::open_transaction::hides_transactions;
use crate::report::Check;
use millstream_client::internal::{self, OPEN_STATES, Snapshot, TransactionFilter};
use millstream_formats::types::NodeId;
use millstream_formats::wire::ApiKey;
use std::collections::BTreeMap;

const CHECKS: &[Check] = &[Check::BlockingTransaction];

const STATE_TOPIC: &str = "__transaction_state";

/// Open transactions by producer id.
type Open = BTreeMap<i64, internal::Transaction>;

impl Collector<'_> {
    /// `first` are the last stable offsets at the start of the interval.
    pub(super) fn find_blockers(
        &mut self,
        snapshot: &Snapshot,
        first: &BTreeMap<TopicPartition, i64>,
    ) {
        let mut stuck = self.stable_offsets(snapshot);
        stuck.retain(|id, offset| {
            let end = self
                .seen
                .partition(id)
                .and_then(|partition| partition.ends.first());
            first.get(id) == Some(&*offset) && end > Some(&*offset)
        });
        if stuck.is_empty() {
            return;
        }
        // Coordinators are asked before leaders, so that a transaction which ends in between does not seem to hang.
        let (open, is_complete) = self.open_transactions();
        let mut is_conclusive = None;
        for (id, offset) in stuck {
            let Some((producer_id, last_written_ms)) = self.blocking_producer(&id, offset) else {
                continue;
            };
            let transaction = open
                .get(&producer_id)
                .filter(|open| open.includes(&id.0, id.1))
                .map(|open| Transaction {
                    id: open.id.clone(),
                    started_ms: open.started.0,
                    timeout_ms: open.timeout_ms,
                });
            if transaction.is_some()
                || (is_complete
                    && *is_conclusive.get_or_insert_with(|| self.sees_all_transactions()))
            {
                self.seen.blockers.push(Blocker {
                    partition: id,
                    offset,
                    producer_id,
                    last_written_ms,
                    transaction,
                });
            }
        }
    }

    /// Whether a transaction that no coordinator lists is one that hangs. Aborting any other would break its atomicity.
    /// Coordinators silently omit the ids that the user may not describe, and those of offline partitions.
    fn sees_all_transactions(&mut self) -> bool {
        let is_offline = self
            .seen
            .partitions()
            .any(|(topic, _, partition)| topic == STATE_TOPIC && partition.is_offline);
        if is_offline {
            self.skip(CHECKS, format!("a partition of {STATE_TOPIC} is offline"));
            return false;
        }
        let api = ApiKey::DESCRIBE_TRANSACTIONS;
        let is_denied = self.ask(None, api, CHECKS, hides_transactions);
        if is_denied == Some(true) {
            let reason =
                "an open transaction is unknown; it needs Describe on all transactional ids";
            self.skip(CHECKS, reason.to_owned());
        }
        is_denied == Some(false)
    }

    /// The open transactions, and whether every coordinator has answered.
    fn open_transactions(&mut self) -> (Open, bool) {
        let mut open = Open::new();
        let mut is_complete = self.lost.is_empty();
        let filter = TransactionFilter {
            states: &OPEN_STATES,
            ..Default::default()
        };
        for node in self.reachable() {
            let listed = self.ask(
                Some(node),
                ApiKey::LIST_TRANSACTIONS,
                CHECKS,
                |client, _| client.list_transactions(NodeId(node), &filter),
            );
            is_complete &= listed.is_some();
            let listed = listed.unwrap_or_default();
            let subject = format_args!("the transactions of broker {node}");
            is_complete &= self.is_ok(&listed, CHECKS, subject);
            for ids in listed.value.ids.chunks(BATCH) {
                let api = ApiKey::DESCRIBE_TRANSACTIONS;
                let described = self.ask(Some(node), api, CHECKS, |client, to| {
                    client.describe_transactions(to, ids)
                });
                is_complete &= described.is_some();
                for described in described.unwrap_or_default() {
                    let subject = format_args!("transaction {}", described.value.id);
                    is_complete &= self.is_ok(&described, CHECKS, subject);
                    open.insert(described.value.producer_id, described.value);
                }
            }
        }
        (open, is_complete)
    }

    /// The id and the last timestamp of the producer whose open transaction starts at `offset`.
    fn blocking_producer(&mut self, id: &TopicPartition, offset: i64) -> Option<(i64, i64)> {
        let leader = self.seen.partition(id)?.leader?;
        let api = ApiKey::DESCRIBE_PRODUCERS;
        let described = self.ask(Some(leader), api, CHECKS, |client, _| {
            client.describe_producers(NodeId(leader), &id.0, vec![id.1])
        });
        let (_, producers) = described?.pop()?;
        let subject = format_args!("the producers of {}-{}", id.0, id.1);
        self.is_ok(&producers, CHECKS, subject);
        let mut producers = producers.ok()?.into_iter();
        let producer = producers.find(|producer| producer.current_txn_start_offset == offset)?;
        Some((producer.producer_id, producer.last_timestamp))
    }
}
