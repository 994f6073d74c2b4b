//! The transactions that keep a last stable offset from advancing.

use super::{BATCH, Collector};
use crate::observation::{Blocker, TopicPartition, Transaction};
use crate::report::Check;
use millstream_client::NEWEST;
use millstream_formats::wire::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeProducersTopic,
    DescribeTransactionsRequest, DescribeTransactionsResponse, ErrorCode, ListTransactionsRequest,
    ListTransactionsResponse,
};
use std::collections::BTreeMap;

const CHECKS: &[Check] = &[Check::BlockingTransaction];

const OPEN_STATES: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];

const STATE_TOPIC: &str = "__transaction_state";
/// A transactional id that only a user with rights on all of them may describe.
const UNUSED_ID: &str = "any transactional id";

/// Open transactions by producer id, each with its partitions.
type Open = BTreeMap<i64, (Transaction, Vec<TopicPartition>)>;

impl Collector<'_> {
    /// `first` are the last stable offsets at the start of the interval.
    pub(super) fn find_blockers(&mut self, first: &BTreeMap<TopicPartition, i64>) {
        let mut stuck = self.stable_offsets();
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
                .filter(|(_, partitions)| partitions.contains(&id))
                .map(|(transaction, _)| transaction.clone());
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
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![UNUSED_ID.into()],
        };
        let is_denied = self.ask(None, (&request, NEWEST), CHECKS, |_, reply| {
            let response: DescribeTransactionsResponse = reply.body()?;
            let mut states = response.transaction_states.iter();
            Ok(states
                .any(|state| state.error_code == ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED))
        });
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
        let request = ListTransactionsRequest {
            state_filters: OPEN_STATES.into_iter().map(Into::into).collect(),
            ..Default::default()
        };
        for node in self.reachable() {
            let ids = self.ask(Some(node), (&request, NEWEST), CHECKS, |this, reply| {
                let response: ListTransactionsResponse = reply.body()?;
                let subject = format_args!("the transactions of broker {node}");
                is_complete &= this.is_ok(response.error_code, CHECKS, subject);
                let listed = response.transaction_states.into_iter();
                Ok(Vec::from_iter(
                    listed.map(|listed| listed.transactional_id.into_owned()),
                ))
            });
            is_complete &= ids.is_some();
            for ids in ids.unwrap_or_default().chunks(BATCH) {
                is_complete &= self.describe_transactions(node, ids, &mut open) == Some(true);
            }
        }
        (open, is_complete)
    }

    fn describe_transactions(
        &mut self,
        node: i32,
        ids: &[String],
        open: &mut Open,
    ) -> Option<bool> {
        let request = DescribeTransactionsRequest {
            transactional_ids: ids.iter().map(Into::into).collect(),
        };
        self.ask(Some(node), (&request, NEWEST), CHECKS, |this, reply| {
            let mut is_complete = true;
            for state in reply
                .body::<DescribeTransactionsResponse>()?
                .transaction_states
            {
                let subject = format_args!("transaction {}", state.transactional_id);
                is_complete &= this.is_ok(state.error_code, CHECKS, subject);
                let partitions = state.topics.iter().flat_map(|topic| {
                    let partitions = topic.partitions.iter();
                    partitions.map(|index| (topic.topic.to_string(), *index))
                });
                let transaction = Transaction {
                    id: state.transactional_id.to_string(),
                    started_ms: state.transaction_start_time_ms,
                    timeout_ms: state.transaction_timeout_ms,
                };
                open.insert(state.producer_id, (transaction, partitions.collect()));
            }
            Ok(is_complete)
        })
    }

    /// The id and the last timestamp of the producer whose open transaction starts at `offset`.
    fn blocking_producer(&mut self, id: &TopicPartition, offset: i64) -> Option<(i64, i64)> {
        let leader = self.seen.partition(id)?.leader?;
        let request = DescribeProducersRequest {
            topics: vec![DescribeProducersTopic {
                name: id.0.as_str().into(),
                partition_indexes: vec![id.1],
            }],
        };
        self.ask(Some(leader), (&request, NEWEST), CHECKS, |this, reply| {
            let response: DescribeProducersResponse = reply.body()?;
            let subject = format_args!("the producers of {}-{}", id.0, id.1);
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let producer = partitions
                .filter(|partition| this.is_ok(partition.error_code, CHECKS, subject))
                .flat_map(|partition| &partition.active_producers)
                .find(|producer| producer.current_txn_start_offset == offset);
            Ok(producer.map(|producer| (producer.producer_id, producer.last_timestamp)))
        })?
    }
}
