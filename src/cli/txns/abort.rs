//! `txns abort`.

use super::partitions::open_transactions;
use super::{coordinators, retry};
use crate::client::{Client, Connect, Partitions, To};
use crate::failure::Failure;
use crate::output::Out;
use clap::Args;
use millstream::wire::{
    ErrorCode, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use serde_json::json;

/// Aborts an ongoing transaction and fences its producer, or aborts a hanging transaction in one partition.
#[derive(Args)]
pub(super) struct Abort {
    /// The transactional id of an ongoing transaction.
    #[arg(value_name = "TRANSACTIONAL-ID", required_unless_present = "topic", conflicts_with_all = ["topic", "partition", "start_offset"])]
    id: Option<String>,

    /// The topic of a hanging transaction.
    #[arg(long, requires_all = ["partition", "start_offset"])]
    topic: Option<String>,

    /// Its partition.
    #[arg(long, requires = "topic")]
    partition: Option<i32>,

    /// Its first offset, as `millstream txns describe --topic` shows it.
    #[arg(long, value_name = "OFFSET", requires = "topic")]
    start_offset: Option<i64>,
}

impl Abort {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let (mut client, out) = (Client::new(connect), Out::new(connect.json));
        match (self.id, self.topic, self.partition, self.start_offset) {
            (Some(id), ..) => {
                let producer = abort_ongoing(&mut client, &id)?;
                out.finish(
                    format!(
                        "fenced producer {producer} of '{id}'; its uncommitted records are aborted"
                    ),
                    &json!({ "transactional_id": id, "producer_id": producer }),
                )
            }
            (None, Some(topic), Some(partition), Some(offset)) => {
                let producer = abort_hanging(&mut client, &topic, partition, offset)?;
                out.finish(
                    format!(
                        "aborted the transaction of producer {producer} at offset {offset} of {topic}-{partition}"
                    ),
                    &json!({ "topic": topic, "partition": partition, "start_offset": offset, "producer_id": producer }),
                )
            }
            _ => unreachable!("clap requires one of the two forms"),
        }
    }
}

/// Returns the producer id.
fn abort_ongoing(client: &mut Client, id: &str) -> Result<i64, Failure> {
    let transaction = coordinators::describe(client, id)?;
    if transaction.state != "Ongoing" {
        return Err(Failure::new(format!(
            "'{id}' has no ongoing transaction: its state is {}",
            transaction.state
        )));
    }
    coordinators::fence(client, &transaction)?;
    Ok(transaction.producer_id)
}

/// Returns the producer id.
fn abort_hanging(
    client: &mut Client,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<i64, Failure> {
    let subject = format!("offset {offset} of {topic}-{partition}");
    let open = open_transactions(client, topic, Some(partition))?;
    let Some(open) = open
        .iter()
        .find(|open| open.producer.current_txn_start_offset == offset)
    else {
        return Err(
            Failure::missing(format!("no open transaction starts at {subject}")).advise(format!(
                "`millstream txns describe --topic {topic}` shows the open ones"
            )),
        );
    };
    // Its other partitions could still be committed.
    if let Some(owner) = open.coordinated() {
        return Err(Failure::new(format!(
            "the transaction at {subject} is not hanging: '{}' is {}",
            owner.id, owner.state
        ))
        .advise("abort it in all of its partitions by its transactional id"));
    }
    if open.is_unknown {
        return Err(Failure::new(format!(
            "the transaction at {subject} may be committed: a partition of __transaction_state has no leader, or \
             you may not describe all transactional ids"
        ))
        .advise("start the brokers of that partition, or ask as a user who may"));
    }
    let request = WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            producer_id: open.producer.producer_id,
            producer_epoch: open.producer.producer_epoch as i16,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: topic.into(),
                partition_indexes: vec![partition],
            }],
            // A higher one would fence the real coordinator.
            coordinator_epoch: open.producer.coordinator_epoch.max(0),
            transaction_version: 0,
        }],
    };
    retry(
        client,
        &format!("failed to abort the transaction at {subject}"),
        |client| {
            let leader = client.topic(topic, false)?.leader(partition)?;
            let reply = client.call(To::Node(leader), &request)?;
            let response: WriteTxnMarkersResponse = reply.body()?;
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let result = topics.flat_map(|topic| &topic.partitions).next();
            match result.map(|result| result.error_code) {
                Some(ErrorCode::NONE) => Ok(Ok(open.producer.producer_id)),
                Some(error) => Ok(Err(error)),
                None => Err(Failure::new(format!(
                    "broker {leader} sent no result for the marker"
                ))),
            }
        },
    )
}
