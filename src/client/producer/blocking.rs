//! The producer on the blocking connections of an admin client.
//!
//! A partition has one batch at a time. The caller decides when batches are sent, supplies new metadata between
//! attempts, and decides when to give up.

use super::batch::{Batch, Extras, RecordHeader};
use super::{Outcomes, Partition, Producer, ProducerConfig, Record};
use crate::admin_client::{AdminClient, To, TopicState};
use crate::round::Round;
use crate::routing::Route;
use crate::{Error, NEVER, Peer, Result};
use millstream_formats::batch::Codec;
use millstream_formats::sorted::SortedMap;
use millstream_formats::types::{Offset, Timestamp};
use millstream_formats::wire::ProducePartitionResponse;
use std::mem::take;

/// The acknowledged records of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Written {
    /// How many.
    pub records: u64,
    /// The offset of the first. It is unknown with `acks=0`.
    pub first: Option<Offset>,
    /// The offset of the last.
    pub last: Option<Offset>,
}

/// Why not all batches were acknowledged.
#[derive(Debug)]
pub struct SendError {
    /// The fatal error, else the last retriable one.
    pub error: Error,
    /// If the error has a code: the partition, and the broker's most specific explanation.
    pub rejected: Option<(i32, Option<String>)>,
}

#[derive(Default)]
struct Tally {
    written: SortedMap<i32, Written>,
    rejected: Option<(i32, Option<String>)>,
}

/// A producer for one topic.
pub struct BlockingProducer {
    producer: Producer,
    tally: Tally,
}

impl BlockingProducer {
    /// A producer that is not idempotent yet.
    pub fn new(topic: &TopicState, acks: i16, codec: Codec, timeout_ms: i32) -> BlockingProducer {
        let config = ProducerConfig {
            acks,
            is_idempotent: false,
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            codec,
            linger_ns: 0,
            batch_bytes: usize::MAX,
            request_bytes: usize::MAX,
            buffer_bytes: usize::MAX,
            in_flight: 1,
            timeout_ms,
        };
        BlockingProducer {
            producer: Producer::on_route(config, Route::of(topic)),
            tally: Tally::default(),
        }
    }

    /// Gets a producer id from any broker, in one attempt.
    pub fn enable_idempotence(&mut self, admin: &mut AdminClient) -> Result<()> {
        let transactions = &mut self.producer.transactions;
        let reply = admin.with_connection(To::Any, |connection| {
            connection.send_with(|core| transactions.request_id(core))?;
            connection.receive()
        })?;
        transactions.handle_response(reply.response()).map(drop)
    }

    /// Replaces the topic's id, partitions and leaders, so it also follows a topic that was recreated.
    pub fn set_topic(&mut self, topic: &TopicState) {
        let Producer {
            route, partitions, ..
        } = &mut self.producer;
        *route = Route::of(topic);
        let count = route.partitions.len().max(partitions.len());
        route.partitions.resize(count, Default::default());
        partitions.resize_with(count, Partition::default);
    }

    /// The uncompressed size of a partition's batch, if it has one.
    pub fn batch_bytes(&self, partition: i32) -> Option<usize> {
        let partition = self.producer.partitions.get(partition as usize)?;
        partition.batches.back().map(|batch| batch.size)
    }

    /// Adds a record to the partition's batch, which must not have been sent.
    pub fn append(
        &mut self,
        partition: i32,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader<'_>],
    ) -> Result<()> {
        let (producer, index) = (&mut self.producer, partition as usize);
        let known = producer.partitions.get(index).ok_or_else(|| {
            let topic = &producer.route.topic;
            Error::Protocol(format!("the metadata lacks a partition of topic {topic}"))
        })?;
        match known.batches.back() {
            Some(batch) => assert!(batch.sealed.is_none(), "append during a retry"),
            None => producer.open_batch(index),
        }
        let record = Record {
            created_ns: 0,
            timestamp_ms: timestamp.0,
            key,
            value: value.as_slice(),
        };
        let is_null = value.is_none();
        producer.push(index, &record, Extras { is_null, headers });
        Ok(())
    }

    /// Whether every record has been acknowledged.
    pub fn is_idle(&self) -> bool {
        self.producer.is_idle()
    }

    /// The partitions that have a batch, ascending.
    pub fn unacknowledged(&self) -> impl Iterator<Item = i32> {
        let partitions = (0..).zip(&self.producer.partitions);
        partitions.filter_map(|(index, it)| (!it.batches.is_empty()).then_some(index))
    }

    /// What has been acknowledged, by partition.
    pub fn written(&self) -> &SortedMap<i32, Written> {
        &self.tally.written
    }

    /// Sends every batch whose partition has a leader, and waits for the responses. After a retriable error, the next
    /// call sends the remaining batches with the same sequence numbers.
    pub fn send(&mut self, admin: &mut AdminClient) -> std::result::Result<(), SendError> {
        let result = self.exchange(admin);
        let Some(error) = result.err().or(self.producer.take_retries().last_error) else {
            return Ok(());
        };
        let rejected = (self.tally.rejected.take()).filter(|_| error.code().is_some());
        Err(SendError { error, rejected })
    }

    /// Carries on after a lost connection: a retry would duplicate what the other leaders have written.
    fn exchange(&mut self, admin: &mut AdminClient) -> Result<()> {
        let BlockingProducer { producer, tally } = self;
        // The caller has waited for any backoff.
        producer.find_sendable(NEVER);
        let mut due = take(&mut producer.nodes);
        due.retain(|_, node| node.is_due);
        let mut round = Round::new(admin, due.keys().copied())?;
        let has_responses = producer.config.acks != 0;
        for (&id, node) in &mut due {
            let sent = round.send(id, |connection| {
                let sent = producer.send(id, &mut node.sendable, connection)?;
                let node = producer.nodes.entry(id).or_default();
                node.requests.push_back(sent);
                if !has_responses {
                    connection.expect_no_response();
                }
                Ok(())
            });
            match sent {
                Ok(()) if has_responses => {}
                Ok(()) => {
                    producer.nodes.remove(&id);
                    for index in &node.sendable {
                        producer.acknowledge(*index, None, tally);
                    }
                }
                Err(error) => producer.handle_disconnect(Peer::Leader(id), error)?,
            }
        }
        for id in due.into_keys() {
            match round.receive(id) {
                Some(Ok(reply)) => producer.handle_produce(0, id, reply.body()?, tally)?,
                Some(Err(error)) => producer.handle_disconnect(Peer::Leader(id), error)?,
                None => {}
            }
        }
        Ok(())
    }
}

impl Outcomes for Tally {
    fn written(&mut self, partition: usize, batch: &Batch, base_offset: Option<Offset>) {
        let records = batch.created_ns.len() as i64;
        let written = self.written.entry(partition as i32).or_default();
        written.records += records as u64;
        if let Some(base) = base_offset {
            written.first = written.first.or(Some(base));
            written.last = Some(Offset(base.0.saturating_add(records - 1)));
        }
    }

    fn rejected(&mut self, result: &ProducePartitionResponse<'_>) {
        let of_record = result.record_errors.first();
        let of_record = of_record.and_then(|it| it.batch_index_error_message.as_deref());
        let message = of_record.or(result.error_message.as_deref());
        self.rejected = Some((result.index, message.map(str::to_owned)));
    }
}
