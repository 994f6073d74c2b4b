//! The transactions that are open in a topic's partitions, matched with their coordinators' state.

use super::coordinators;
use super::retry;
use crate::client::{Client, Partitions, To};
use crate::failure::Failure;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::wire::{DescribedProducer, ErrorCode};
use millstream_client::internal::TransactionFilter;
use millstream_doctor::internal::{OpenTransaction, hides_transactions};

/// The open transactions of a topic or of one of its partitions, by partition and start offset.
pub(super) fn open_transactions(
    client: &mut Client,
    topic: &str,
    partition: Option<i32>,
) -> Result<Vec<OpenTransaction>, Failure> {
    let producers = producers_in_transactions(client, topic, partition)?;
    if producers.is_empty() {
        return Ok(Vec::new());
    }
    let ids: SortedSet<i64> = producers
        .values()
        .map(|producer| producer.producer_id)
        .collect();
    let filters = TransactionFilter {
        producer_ids: &Vec::from_iter(ids),
        ..Default::default()
    };
    let was_offline = is_coordinator_offline(client)?;
    let owners = coordinators::list(client, &filters)?;
    let is_incomplete =
        was_offline || is_coordinator_offline(client)? || hides_transactions(client, To::Any)?;
    // A transaction that has ended between the two requests would look hanging.
    let still_open = producers_in_transactions(client, topic, partition)?;
    let open = producers
        .into_iter()
        .filter(|(key, _)| still_open.contains_key(key))
        .map(|((partition, _), producer)| {
            OpenTransaction::new(
                (topic.to_owned(), partition),
                producer,
                &owners,
                is_incomplete,
            )
        });
    Ok(open.collect())
}

/// Brokers list the transactions of the partitions that they lead, and say nothing of the others.
fn is_coordinator_offline(client: &mut Client) -> Result<bool, Failure> {
    let topics = client.topics(Some(&["__transaction_state"]), false)?;
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.any(|partition| partition.leader.is_none()))
}

fn producers_in_transactions(
    client: &mut Client,
    name: &str,
    only: Option<i32>,
) -> Result<SortedMap<(i32, i64), DescribedProducer>, Failure> {
    retry(client, &format!("topic '{name}'"), |client| {
        let topic = client.topic(name, false)?;
        let partitions = match only {
            Some(index) => std::slice::from_ref(topic.partition(index)?),
            None => &topic.partitions[..],
        };
        let mut by_leader = SortedMap::<_, Vec<i32>>::new();
        for partition in partitions {
            let Some(leader) = partition.leader else {
                return Ok(Err(ErrorCode::LEADER_NOT_AVAILABLE));
            };
            by_leader.entry(leader).or_default().push(partition.index);
        }
        let mut open = SortedMap::new();
        for (leader, indexes) in by_leader {
            for ((_, index), producers) in client.describe_producers(leader, name, indexes)? {
                if !producers.code.is_none() {
                    return Ok(Err(producers.code));
                }
                for producer in producers.value {
                    if producer.current_txn_start_offset >= 0 {
                        open.insert((index, producer.current_txn_start_offset), producer);
                    }
                }
            }
        }
        Ok(Ok(open))
    })
}
