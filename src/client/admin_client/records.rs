//! Fetch without a session, and Produce. Sending and receiving are separate, so that leaders can work at the same time.

use super::{AdminClient, Outcome, Sent, To};
use crate::Result;
use crate::routing::version_cap;
use bytes::Bytes;
use millstream_formats::types::TopicId;
use millstream_formats::wire::{
    ErrorCode, FetchAbortedTransaction, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, Records,
};
use std::time::Duration;

/// A place to fetch from. A request may name a partition only once.
#[derive(Clone, Copy)]
pub struct Wanted {
    pub partition: i32,
    pub offset: i64,
    pub bytes_max: usize,
}

/// The bounds of a whole Fetch.
#[derive(Clone, Copy)]
pub struct FetchLimits {
    /// How long a leader without records may hold the response back.
    pub wait_ms: i32,
    pub bytes_max: i32,
    pub read_committed: bool,
}

/// The part of a Fetch response for one partition.
#[derive(Default)]
pub struct Fetched {
    pub partition: i32,
    pub error: ErrorCode,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub aborted: Vec<FetchAbortedTransaction>,
    /// The last batch may be incomplete. Only the first partition with data is sure to have a whole one.
    pub bytes: Bytes,
}

/// The part of a Produce response for one partition.
pub struct Produced {
    pub partition: i32,
    /// Negative if it is unknown.
    pub base_offset: i64,
}

impl AdminClient {
    /// Sends a Fetch. The topic is identified by its name if `topic_id` is zero.
    pub fn send_fetch(
        &mut self,
        to: To,
        (topic, topic_id): (&str, TopicId),
        wanted: &[Wanted],
        limits: FetchLimits,
    ) -> Result<Sent> {
        let partitions = wanted.iter().map(|wanted| FetchPartition {
            partition: wanted.partition,
            fetch_offset: wanted.offset,
            partition_max_bytes: wanted.bytes_max as i32,
            ..Default::default()
        });
        let topic = FetchTopic {
            topic: topic.into(),
            topic_id,
            partitions: partitions.collect(),
        };
        let request = FetchRequest {
            max_wait_ms: limits.wait_ms,
            min_bytes: i32::from(limits.wait_ms > 0),
            max_bytes: limits.bytes_max,
            isolation_level: i8::from(limits.read_committed),
            topics: [topic].into(),
            ..Default::default()
        };
        self.send(to, &request, version_cap(topic_id))
    }

    /// The partitions of a Fetch response, and the time for which the broker throttles the client.
    pub fn receive_fetch(&mut self, sent: Sent) -> Result<(Outcome<Vec<Fetched>>, Duration)> {
        let reply = self.receive(sent)?;
        let response: FetchResponse = reply.body()?;
        let partitions = response.responses.into_iter().flat_map(|it| it.partitions);
        let fetched = partitions.map(|partition| Fetched {
            partition: partition.partition_index,
            error: partition.error_code,
            high_watermark: partition.high_watermark,
            last_stable_offset: partition.last_stable_offset,
            bytes: match partition.records {
                Records::Range { start, length } => reply.slice(start..start + length),
                Records::Bytes(bytes) => bytes.into_owned().into(),
                Records::Null | Records::Hole(_) => Bytes::new(),
            },
            aborted: partition.aborted_transactions.unwrap_or_default(),
        });
        let outcome = Outcome::new(response.error_code, None, fetched.collect());
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
        Ok((outcome, throttle))
    }

    /// Sends a Produce with one batch for each of these partitions. The topic is identified as for a Fetch.
    pub fn send_produce(
        &mut self,
        to: To,
        (topic, topic_id): (&str, TopicId),
        batches: &[(i32, &[u8])],
        acks: i16,
        timeout_ms: i32,
    ) -> Result<Sent> {
        let partitions = batches.iter().map(|&(index, batch)| ProducePartition {
            index,
            records: batch.into(),
        });
        let data = ProduceTopic {
            name: topic.into(),
            topic_id,
            partition_data: partitions.collect(),
        };
        let request = ProduceRequest {
            transactional_id: None,
            acks,
            timeout_ms,
            topic_data: [data].into(),
        };
        self.send(to, &request, version_cap(topic_id))
    }

    /// The partitions of a Produce response.
    pub fn receive_produce(&mut self, sent: Sent) -> Result<Vec<Outcome<Produced>>> {
        let reply = self.receive(sent)?;
        let topics = reply.body::<ProduceResponse>()?.responses.into_iter();
        let results = topics.flat_map(|it| it.partition_responses).map(|it| {
            let produced = Produced {
                partition: it.index,
                base_offset: it.base_offset,
            };
            Outcome::new(it.error_code, it.error_message, produced)
        });
        Ok(results.collect())
    }
}
