//! The transactions that are open in partitions, matched with their coordinators' state.

use millstream_client::internal::{
    AdminClient, Outcome, Part, Snapshot, Source, To, Transaction, TransactionFilter, group_by,
};
use millstream_client::{Error, Result};
use millstream_formats::types::{NodeId, Timestamp};
use millstream_formats::wire::{DescribedProducer, ErrorCode};
use std::collections::{BTreeMap, BTreeSet};

/// A transactional id that only a user with rights on all of them may describe.
const UNUSED_ID: &str = "any transactional id";
const STATE_TOPIC: &str = "__transaction_state";
const IDS_PER_REQUEST: usize = 500;

/// The result of a search in some partitions.
#[derive(Default)]
pub struct OpenTransactions {
    /// By partition and start offset.
    pub open: Vec<OpenTransaction>,
    /// Why some may be missing or unknown.
    pub errors: Vec<Error>,
}

impl OpenTransactions {
    /// Asks the leaders in the snapshot, and then all coordinators. It needs Read on the topics.
    pub fn find(
        source: &mut impl Source,
        snapshot: &Snapshot,
        partitions: &[(&str, i32)],
    ) -> OpenTransactions {
        let mut found = OpenTransactions::default();
        let producers = found.producers(source, snapshot, partitions);
        if producers.is_empty() {
            return found;
        }
        let ids = BTreeSet::from_iter(producers.values().map(|it| it.producer_id));
        let (owners, is_complete) =
            found
                .owners(source, &Vec::from_iter(ids))
                .unwrap_or_else(|error| {
                    found.errors.push(error);
                    (Vec::new(), false)
                });
        // A transaction that has ended between the two requests would look hanging.
        let still_open = found.producers(source, snapshot, partitions);
        let producers = producers
            .into_iter()
            .filter(|(key, _)| still_open.contains_key(key));
        let open = producers.map(|(((topic, partition), _), producer)| {
            let owner = owners
                .iter()
                .find(|it| it.producer_id == producer.producer_id);
            OpenTransaction {
                topic,
                partition,
                producer,
                owner: owner.cloned(),
                is_unknown: !is_complete && owner.is_none(),
            }
        });
        found.open = open.collect();
        found
    }

    /// By partition and by the offset at which the transaction starts.
    fn producers(
        &mut self,
        source: &mut impl Source,
        snapshot: &Snapshot,
        partitions: &[(&str, i32)],
    ) -> BTreeMap<(Part, i64), DescribedProducer> {
        let led = partitions
            .iter()
            .filter_map(|&(topic, index)| Some(((snapshot.leader(topic, index)?, topic), index)));
        let requests = group_by(led)
            .into_iter()
            .map(|request| (request.0.0, request));
        let described = source.query_brokers(
            requests.collect(),
            |client, _, ((leader, topic), indexes)| {
                client.describe_producers(NodeId(*leader), topic, indexes.clone())
            },
        );
        let mut open = BTreeMap::new();
        for (_, described) in described {
            for (part, producers) in self.value_of(described).into_iter().flatten() {
                let producers =
                    producers.check(&format!("describe the producers of {}-{}", part.0, part.1));
                for producer in self.value_of(producers).into_iter().flatten() {
                    if let start @ 0.. = producer.current_txn_start_offset {
                        open.insert((part.clone(), start), producer);
                    }
                }
            }
        }
        open
    }

    /// The transactional ids of these producers, and whether that list is complete. Coordinators silently omit the ids that
    /// the user may not describe, and those of partitions that they do not lead.
    fn owners(
        &mut self,
        source: &mut impl Source,
        producer_ids: &[i64],
    ) -> Result<(Vec<Transaction>, bool)> {
        let before = Snapshot::new(source, Some(&[STATE_TOPIC]), |_| true)?;
        let requests = before.brokers.keys().map(|node| (node.0, *node));
        let listed = source.query_brokers(requests.collect(), |client, _, node| {
            list(client, *node, producer_ids)
        });
        let listed = Vec::from_iter(listed.into_iter().filter_map(|(_, it)| self.value_of(it)));
        let after = Snapshot::new(source, Some(&[STATE_TOPIC]), |_| true)?;
        let leaders = |snapshot: &Snapshot| -> Option<Vec<NodeId>> {
            snapshot.partitions().map(|(_, it)| it.leader).collect()
        };
        let unused =
            source.query_any(|client| client.describe_transactions(To::Any, &[UNUSED_ID]))?;
        let is_complete = listed.len() == before.brokers.len()
            && leaders(&before).is_some_and(|first| Some(first) == leaders(&after))
            && unused
                .iter()
                .all(|it| it.code != ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
        Ok((listed.concat(), is_complete))
    }

    fn value_of<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.errors.push(error)).ok()
    }
}

/// The transactional ids of these producers at one coordinator.
fn list(
    client: &mut AdminClient,
    coordinator: NodeId,
    producer_ids: &[i64],
) -> Result<Vec<Transaction>> {
    let filter = TransactionFilter {
        producer_ids,
        ..Default::default()
    };
    let listed = client.list_transactions(coordinator, &filter)?;
    let mut described = Vec::new();
    for ids in listed
        .check("list the transactions")?
        .ids
        .chunks(IDS_PER_REQUEST)
    {
        described.extend(client.describe_transactions(To::Node(coordinator), ids)?);
    }
    described.retain(|it: &Outcome<Transaction>| it.code != ErrorCode::TRANSACTIONAL_ID_NOT_FOUND);
    described
        .into_iter()
        .map(|it| it.check("describe a transaction"))
        .collect()
}

/// A producer's records in one partition that no marker follows.
pub struct OpenTransaction {
    /// The partition's topic.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// What the leader knows of the producer.
    pub producer: DescribedProducer,
    /// The transactional id that has the producer id.
    pub owner: Option<Transaction>,
    /// It has no owner, but that may be among the ids that the coordinators have not listed.
    pub is_unknown: bool,
}

impl OpenTransaction {
    /// The transaction whose coordinator will write the marker. Without one, this transaction is hanging.
    pub fn coordinated(&self) -> Option<&Transaction> {
        self.owner.as_ref().filter(|owner| {
            owner.open_since().is_some() && owner.includes(&self.topic, self.partition)
        })
    }

    /// Its coordinator's state, `Hanging` or `Unknown`.
    pub fn state(&self) -> &str {
        let uncoordinated = if self.is_unknown {
            "Unknown"
        } else {
            "Hanging"
        };
        self.coordinated()
            .map_or(uncoordinated, |transaction| &transaction.state)
    }

    /// When it started or, if it is hanging, the timestamp of its last record.
    pub fn since(&self) -> Timestamp {
        let started = self.coordinated().and_then(Transaction::open_since);
        started.unwrap_or(Timestamp(self.producer.last_timestamp))
    }
}
