//! Queries partition leaders for the lag metrics. It sends a consumer's requests to the inter-broker listener, so a
//! leader may also be Apache Kafka, which demands Read on the topic.
//!
//! Each leader is queried on a thread of its own: a silent one delays neither a shard nor the other leaders' results.

use crate::api::origin::LAG_CLIENT_ID;
use crate::config::{Address, ListenerSpec};
use crate::limits::GROUP_STANDINGS_PER_PAGE;
use crate::metadata::Image;
use crate::metrics::TransactionReport;
use crate::monitoring::{Cluster, LocalLog};
use crate::server::outbound::{Outbound, Reply, time_left};
use crate::shard::address_of;
use crate::sorted::SortedMap;
use crate::sys::monotonic_us;
use crate::types::{Few, NodeId, Offset, PartitionId, ShardId};
use crate::wire::{
    Body, FetchPartition, FetchRequest, FetchResponse, FetchTopic, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, Records,
};
use crossbeam_channel::{Sender, unbounded};
use millstream_formats::internal::Waiting;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The time for one query of all leaders. A scrape makes two, and Prometheus waits ten seconds.
const QUERY_US_MAX: u64 = 2_000_000;
/// The bytes that one query receives from one leader.
const QUERY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Enough for a run of markers and the header behind it. The first batch of a response is complete whatever the limits.
const FETCH_BYTES: i32 = 4096;
const LIST_OFFSETS_VERSION: i16 = 6;
/// The first version with topic ids.
const FETCH_VERSION: i16 = 13;
const CONSUMER: i32 = -1;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The leaders of the cluster's partitions.
pub(super) struct Leaders {
    /// The inter-broker listener, which a node that is only a controller lacks.
    pub(super) listener: Option<Arc<ListenerSpec>>,
    pub(super) shards: super::Shards,
}

impl Cluster for Leaders {
    fn image(&self) -> Option<Arc<Image>> {
        self.shards.image()
    }

    fn transactions(&self) -> Option<TransactionReport> {
        self.shards.transactions()
    }

    fn local_logs(&self, partitions: &[PartitionId]) -> Vec<LocalLog> {
        let mut logs = Vec::new();
        for portion in partitions.chunks(GROUP_STANDINGS_PER_PAGE) {
            let portion = portion.to_vec();
            let by_owner = self.shards.query(ShardId(0), move |worker, _| {
                let mut by_owner: SortedMap<ShardId, Vec<PartitionId>> = SortedMap::new();
                for id in portion {
                    by_owner.entry(worker.owner(id)).or_default().push(id);
                }
                by_owner
            });
            for (shard, ids) in by_owner.unwrap_or_default() {
                let found = self.shards.query(shard, move |worker, _| {
                    let logs = ids.into_iter().filter_map(|id| {
                        let (readable, is_led) = worker.engine().readable_offsets(id)?;
                        Some(LocalLog {
                            id,
                            shard,
                            readable,
                            is_led,
                        })
                    });
                    logs.collect::<Vec<_>>()
                });
                // A shard that says nothing is not waited for again.
                let Some(found) = found else {
                    return logs;
                };
                logs.extend(found);
            }
        }
        logs
    }

    fn offsets(
        &self,
        image: &Arc<Image>,
        partitions: &[PartitionId],
    ) -> SortedMap<PartitionId, Range<Offset>> {
        let ranges = self.query(
            image,
            partitions,
            |id| id,
            |leader, partitions, results| {
                let starts = leader.list_offsets(partitions, EARLIEST)?;
                for (id, end) in leader.list_offsets(partitions, LATEST)? {
                    if let Some(start) = starts.get(&id) {
                        let _ = results.send((id, *start..end));
                    }
                }
                Ok(())
            },
        );
        ranges.into_iter().collect()
    }

    fn timestamps(
        &self,
        image: &Arc<Image>,
        records: &[(PartitionId, Offset)],
    ) -> Vec<((PartitionId, Offset), Waiting)> {
        self.query(
            image,
            records,
            |(id, _)| id,
            |leader, records, results| {
                for &(id, offset) in records {
                    if let Some(timestamp) = leader.timestamp(id, offset)? {
                        let _ = results.send(((id, offset), timestamp));
                    }
                }
                Ok(())
            },
        )
    }
}

impl Leaders {
    /// Runs `work` for each leader's share of `items`, and returns the results that arrive in time.
    fn query<T: Copy + Send + 'static, R: Send + 'static>(
        &self,
        image: &Arc<Image>,
        items: &[T],
        partition_of: fn(T) -> PartitionId,
        work: fn(&mut Connection, &[T], &Sender<R>) -> io::Result<()>,
    ) -> Vec<R> {
        let Some(listener) = &self.listener else {
            return Vec::new();
        };
        let mut by_leader: SortedMap<NodeId, Vec<T>> = SortedMap::new();
        for item in items {
            let id = partition_of(*item);
            if let Some((_, partition)) = image.partition(id.topic, id.index) {
                by_leader.entry(partition.leader).or_default().push(*item);
            }
        }
        let deadline_us = monotonic_us() + QUERY_US_MAX;
        let (sender, results) = unbounded();
        for (leader, items) in by_leader {
            let Some(address) = address_of(image, leader, &listener.name) else {
                continue;
            };
            let (image, sender, listener) = (image.clone(), sender.clone(), listener.clone());
            // Not joined, because name resolution has no timeout.
            let spawned = std::thread::Builder::new()
                .name("lag".into())
                .spawn(move || {
                    let outcome = Connection::open(&address, &listener, image, deadline_us)
                        .and_then(|mut connection| work(&mut connection, &items, &sender));
                    if let Err(error) = outcome {
                        debug!("lag query to broker {leader} at {address} failed: {error}");
                    }
                });
            if let Err(error) = spawned {
                warn!("cannot start the lag query to broker {leader}: {error}");
            }
        }
        drop(sender);
        let next = || {
            results
                .recv_timeout(time_left(deadline_us).unwrap_or_default())
                .ok()
        };
        std::iter::from_fn(next).collect()
    }
}

/// A blocking connection to a leader, for one query.
struct Connection {
    outbound: Outbound,
    image: Arc<Image>,
    bytes_left: usize,
}

impl Connection {
    fn open(
        address: &Address,
        listener: &ListenerSpec,
        image: Arc<Image>,
        deadline_us: u64,
    ) -> io::Result<Connection> {
        Ok(Connection {
            outbound: Outbound::open(address, listener, LAG_CLIENT_ID, deadline_us)?,
            image,
            bytes_left: QUERY_BYTES_MAX,
        })
    }

    fn list_offsets(
        &mut self,
        partitions: &[PartitionId],
        timestamp: i64,
    ) -> io::Result<SortedMap<PartitionId, Offset>> {
        let image = self.image.clone();
        let mut by_topic: SortedMap<&str, Vec<ListOffsetsPartition>> = SortedMap::new();
        for id in partitions {
            if let Some((topic, partition)) = image.partition(id.topic, id.index) {
                by_topic
                    .entry(&topic.name)
                    .or_default()
                    .push(ListOffsetsPartition {
                        partition_index: id.index.0,
                        current_leader_epoch: partition.leader_epoch.0,
                        timestamp,
                        ..Default::default()
                    });
            }
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic {
                name: name.into(),
                partitions,
            });
        let request = ListOffsetsRequest {
            replica_id: CONSUMER,
            topics: topics.collect(),
            ..Default::default()
        };
        let reply = self.call(LIST_OFFSETS_VERSION, &request)?;
        let response: ListOffsetsResponse = reply.body()?;
        let mut offsets = SortedMap::new();
        for listed in &response.topics {
            let Some(topic) = image.topic(&listed.name) else {
                continue;
            };
            for partition in &listed.partitions {
                if partition.error_code.is_none() && partition.offset >= 0 {
                    let id = PartitionId::new(topic.id, partition.partition_index);
                    offsets.insert(id, Offset(partition.offset));
                }
            }
        }
        Ok(offsets)
    }

    fn timestamp(&mut self, id: PartitionId, offset: Offset) -> io::Result<Option<Waiting>> {
        let request = FetchRequest {
            replica_id: CONSUMER,
            max_wait_ms: 0,
            min_bytes: 0,
            max_bytes: FETCH_BYTES,
            topics: Few::from_iter([FetchTopic {
                topic_id: id.topic,
                partitions: Few::from_iter([FetchPartition {
                    partition: id.index.0,
                    fetch_offset: offset.0,
                    partition_max_bytes: FETCH_BYTES,
                    ..Default::default()
                }]),
                ..Default::default()
            }]),
            ..Default::default()
        };
        let reply = self.call(FETCH_VERSION, &request)?;
        let response: FetchResponse = reply.body()?;
        let partition = response
            .responses
            .first()
            .and_then(|topic| topic.partitions.first());
        let batch = partition.and_then(|partition| match &partition.records {
            Records::Range { start, length } => reply.frame.get(*start..start + length),
            Records::Bytes(bytes) => Some(&bytes[..]),
            Records::Null | Records::Hole(_) => None,
        });
        Ok(batch.and_then(|batch| Waiting::among(batch, offset)))
    }

    fn call<'a>(&mut self, version: i16, request: &impl Body<'a>) -> io::Result<Reply> {
        let reply = self.outbound.call(version, request, self.bytes_left)?;
        self.bytes_left -= reply.frame.len();
        Ok(reply)
    }
}
