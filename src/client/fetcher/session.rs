//! The fetches to one leader, in a fetch session (KIP-227) if the configuration asks for one.
//!
//! After the first request, a session lists only the partitions whose position changed. It restarts when its
//! partitions or their leader epochs change.

use super::FetchedTopic;
use crate::consumer::ConsumerConfig;
use crate::error::check;
use crate::routing::version_cap;
use crate::{Connection, Error, NEWEST, Response, Result};
use millstream_formats::types::TopicId;
use millstream_formats::wire::{
    ErrorCode, FetchAbortedTransaction, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    Records,
};
use std::collections::BTreeMap;
use std::ops::Range;

/// The slot of a topic, which is its index among the fetcher's topics, and a partition.
pub(super) type Key = (usize, i32);
/// The slots by topic id and name.
pub(super) type Slots = BTreeMap<(TopicId, String), usize>;

/// The part of a Fetch response for one partition.
pub(super) struct PartitionData {
    pub(super) key: Key,
    pub(super) code: ErrorCode,
    pub(super) high_watermark: i64,
    pub(super) last_stable_offset: i64,
    pub(super) aborted: Vec<FetchAbortedTransaction>,
    /// Where the batches are in the frame.
    pub(super) records: Range<usize>,
}

#[derive(Default)]
pub(super) struct Session {
    /// Leader epochs by partition.
    pub(super) partitions: BTreeMap<Key, i32>,
    pub(super) id: i32,
    /// 0 if the next request must list all partitions.
    pub(super) epoch: i32,
    /// Partitions whose position the broker does not know yet.
    pub(super) advanced: Vec<Key>,
    /// The first partition whose records the last response left out in favour of earlier ones.
    pub(super) passed_over: Option<Key>,
    pub(super) out_of_range: Vec<Key>,
    pub(super) sent_ns: Option<u64>,
    /// The request in flight is for other partitions, so its response is discarded.
    pub(super) is_stale: bool,
    pub(super) has_fetched: bool,
    pub(super) is_caught_up: bool,
    pub(super) retry_ns: u64,
}

impl Session {
    pub(super) fn send(
        &mut self,
        config: &ConsumerConfig,
        max_wait_ms: i32,
        topics: &[FetchedTopic],
        connection: &mut Connection,
    ) -> Result<()> {
        let passed_over = self.passed_over.take();
        if self.epoch == 0 {
            // Partitions take turns, so that `max_bytes` starves none. Only the first gets a batch beyond the limits.
            let last = self.advanced.last();
            let next = last.map_or((0, 0), |&(slot, index)| (slot, index.saturating_add(1)));
            let first = passed_over.unwrap_or(next);
            let rotated = self
                .partitions
                .range(first..)
                .chain(self.partitions.range(..first));
            self.advanced = rotated.map(|(key, _)| *key).collect();
        }
        let listed = self.advanced.chunk_by(|a, b| a.0 == b.0).map(|run| {
            let FetchedTopic { state, positions } = &topics[run[0].0];
            let partitions = run.iter().map(|key| FetchPartition {
                partition: key.1,
                current_leader_epoch: self.partitions[key],
                fetch_offset: positions[&key.1].next.0,
                partition_max_bytes: config.partition_max_bytes,
                ..Default::default()
            });
            FetchTopic {
                topic: state.name.as_str().into(),
                topic_id: state.id,
                partitions: partitions.collect(),
            }
        });
        let request = FetchRequest {
            max_wait_ms,
            min_bytes: config.min_bytes,
            max_bytes: config.max_bytes,
            isolation_level: config.read_committed.into(),
            session_id: self.id,
            session_epoch: if config.uses_sessions { self.epoch } else { -1 },
            topics: listed.collect(),
            ..Default::default()
        };
        self.advanced.clear();
        let caps = topics.iter().map(|topic| version_cap(topic.state.id));
        connection.send(&request, caps.min().unwrap_or(NEWEST))
    }

    /// Advances the session, and returns the partitions of the response in its order.
    pub(super) fn accept(
        &mut self,
        response: Response<'_>,
        topics: &[FetchedTopic],
        slots: &Slots,
    ) -> Result<Vec<PartitionData>> {
        let body: FetchResponse = response.body()?;
        let continues = body.error_code.is_none() && body.session_id != 0;
        self.epoch = if continues {
            self.epoch.checked_add(1).unwrap_or(1)
        } else {
            0
        };
        check(body.error_code, None, || {
            let names: Vec<&str> = topics.iter().map(|it| it.state.name.as_str()).collect();
            format!("fetch from {}", names.join(", "))
        })?;
        self.id = body.session_id;
        let mut accepted = Vec::new();
        for topic in body.responses {
            let slot = if topic.topic_id.is_zero() {
                FetchedTopic::search(topics, &topic.topic).ok()
            } else {
                let next = slots.range((topic.topic_id, String::new())..).next();
                next.and_then(|((id, _), slot)| (*id == topic.topic_id).then_some(*slot))
            };
            for partition in topic.partitions {
                let (index, code) = (partition.partition_index, partition.error_code);
                let key = slot.map(|slot| (slot, index));
                let Some(key) = key.filter(|key| self.partitions.contains_key(key)) else {
                    let name = slot.map_or(&*topic.topic, |slot| &topics[slot].state.name);
                    return Err(Error::Protocol(format!(
                        "a Fetch response has {name}-{index}, which was not requested"
                    )));
                };
                let records = match partition.records {
                    Records::Range { start, length } if code.is_none() => start..start + length,
                    _ => 0..0,
                };
                if !records.is_empty() {
                    self.advanced.push(key);
                } else if !self.advanced.is_empty()
                    && topics[key.0].positions[&index].next.0 < partition.high_watermark
                {
                    self.passed_over.get_or_insert(key);
                }
                accepted.push(PartitionData {
                    key,
                    code,
                    high_watermark: partition.high_watermark,
                    last_stable_offset: partition.last_stable_offset,
                    aborted: partition.aborted_transactions.unwrap_or_default(),
                    records,
                });
            }
        }
        Ok(accepted)
    }
}
