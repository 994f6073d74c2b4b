//! Transactions as their coordinators see them, and producers as partition leaders do.

use super::{AdminClient, ByPartition, Outcome, Parts, To, sorted_parts, strings};
use crate::Result;
use millstream_formats::types::{NodeId, Timestamp};
use millstream_formats::wire::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeProducersTopic,
    DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedProducer,
    ListTransactionsRequest, ListTransactionsResponse,
};

/// The states of a transaction whose markers are not all written.
pub const OPEN_STATES: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];

/// Which transactional ids to list. The default matches all.
#[derive(Default)]
pub struct TransactionFilter<'a> {
    pub states: &'a [&'a str],
    pub producer_ids: &'a [i64],
    pub older_than_ms: Option<i64>,
    pub pattern: Option<&'a str>,
}

/// The contents of a ListTransactions response.
#[derive(Default)]
pub struct ListedTransactions {
    pub ids: Vec<String>,
    /// The states of the filter that the broker does not know.
    pub unknown_states: Vec<String>,
}

/// A transactional id with its current or last transaction.
#[derive(Clone)]
pub struct Transaction {
    pub id: String,
    pub coordinator: NodeId,
    pub state: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: i32,
    pub started: Timestamp,
    pub partitions: Parts,
}

impl Transaction {
    /// `None` if no transaction is open.
    pub fn open_since(&self) -> Option<Timestamp> {
        OPEN_STATES.contains(&&*self.state).then_some(self.started)
    }

    /// Whether the transaction includes this partition.
    pub fn includes(&self, topic: &str, partition: i32) -> bool {
        let partitions = self.partitions.get(topic);
        partitions.is_some_and(|partitions| partitions.contains(&partition))
    }
}

impl AdminClient {
    /// ListTransactions at one coordinator.
    pub fn list_transactions(
        &mut self,
        coordinator: NodeId,
        filter: &TransactionFilter<'_>,
    ) -> Result<Outcome<ListedTransactions>> {
        let request = ListTransactionsRequest {
            state_filters: strings(filter.states),
            producer_id_filters: filter.producer_ids.to_vec(),
            duration_filter: filter.older_than_ms.unwrap_or(-1),
            transactional_id_pattern: filter.pattern.map(Into::into),
        };
        let reply = self.call(To::Node(coordinator), &request)?;
        let response: ListTransactionsResponse = reply.body()?;
        let ids = response.transaction_states.into_iter();
        let unknown = response.unknown_state_filters.into_iter();
        let listed = ListedTransactions {
            ids: ids.map(|it| it.transactional_id.into()).collect(),
            unknown_states: unknown.map(Into::into).collect(),
        };
        Ok(Outcome::new(response.error_code, None, listed))
    }

    /// DescribeTransactions. With [`To::Node`] the results name that node as coordinator, and otherwise -1.
    pub fn describe_transactions(
        &mut self,
        to: To,
        ids: &[impl AsRef<str>],
    ) -> Result<Vec<Outcome<Transaction>>> {
        let request = DescribeTransactionsRequest {
            transactional_ids: strings(ids),
        };
        let reply = self.call(to, &request)?;
        let response: DescribeTransactionsResponse = reply.body()?;
        let described = response.transaction_states.into_iter().map(|it| {
            let transaction = Transaction {
                id: it.transactional_id.into_owned(),
                coordinator: match to {
                    To::Node(node) => node,
                    To::Any | To::Controller => NodeId(-1),
                },
                state: it.transaction_state.into_owned(),
                producer_id: it.producer_id,
                producer_epoch: it.producer_epoch,
                timeout_ms: it.transaction_timeout_ms,
                started: Timestamp(it.transaction_start_time_ms),
                partitions: sorted_parts(it.topics.into_iter().map(|it| (it.topic, it.partitions))),
            };
            Outcome::new(it.error_code, None, transaction)
        });
        Ok(described.collect())
    }

    /// DescribeProducers of some partitions of a topic, at their leader.
    pub fn describe_producers(
        &mut self,
        leader: NodeId,
        topic: &str,
        partition_indexes: Vec<i32>,
    ) -> Result<ByPartition<Vec<DescribedProducer>>> {
        let topics = vec![DescribeProducersTopic {
            name: topic.into(),
            partition_indexes,
        }];
        let reply = self.call(To::Node(leader), &DescribeProducersRequest { topics })?;
        let response: DescribeProducersResponse = reply.body()?;
        let partitions = response.topics.into_iter().flat_map(|it| it.partitions);
        let described = partitions.map(|it| {
            let outcome = Outcome::new(it.error_code, it.error_message, it.active_producers);
            ((topic.to_owned(), it.partition_index), outcome)
        });
        Ok(described.collect())
    }
}
