//! Creates the producers and consumers of a plan.

use super::ClockOffset;
use super::client::{Client, Role};
use super::prebuilt::Prebuilt;
use super::reader::Reader;
use super::source::{Recipe, Source};
use crate::Result;
use crate::cluster::{Cluster, Topic, unique_id};
use crate::ledger::Ledger;
use crate::settings::{Mode, Rate, Settings};
use crate::workload::Plan;
use millstream_client::clock::nanoseconds;
use millstream_client::consumer::{Consumer, ConsumerConfig, Subscription};
use millstream_client::internal::{ShareConfig, ShareConsumer};
use millstream_client::producer::{Producer, ProducerConfig};
use millstream_formats::types::Uuid;
use std::sync::Arc;
use std::time::Duration;

const TRANSACTION_TIMEOUT_MS: i32 = 60_000;

pub(super) fn producers(
    plan: &Plan,
    cluster: &Cluster,
    clock: &ClockOffset,
    prebuilt: Option<Arc<Prebuilt>>,
) -> Result<Vec<Client>> {
    let settings = &plan.settings;
    let recipe = Arc::new(Recipe {
        run_id: cluster.run_id,
        clock: clock.clone(),
        settings: settings.clone(),
        payloads: plan.payloads.clone(),
        prebuilt,
    });
    let mut clients = Vec::new();
    for (index, topic) in cluster
        .topics
        .iter()
        .enumerate()
        .filter(|(_, topic)| topic.has_producers)
    {
        let partitions = settings
            .active_partitions
            .unwrap_or(topic.start_offsets.len());
        for number in 0..settings.producers {
            let config = ProducerConfig {
                acks: settings.acks,
                is_idempotent: settings.is_idempotent(),
                transactional_id: settings
                    .transaction_records
                    .map(|_| cluster.client_name(&topic.name, number)),
                transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
                codec: settings.compression,
                linger_ns: nanoseconds(settings.linger),
                batch_bytes: settings.batch_size,
                request_bytes: settings.max_request_size,
                buffer_bytes: buffer_bytes(&recipe, partitions, cluster.metadata.brokers.len()),
                in_flight: settings.max_in_flight,
                timeout_ms: milliseconds(plan.client.timeout),
            };
            let producer = Producer::new(config, &topic.name, &cluster.metadata)?;
            let source = Source::new(producer, clients.len() as u32, partitions, recipe.clone());
            clients.push(Client {
                role: Role::Producer(Box::new(source)),
                topic: index,
                group: None,
                ledger: Ledger::default(),
            });
        }
    }
    Ok(clients)
}

/// A closed loop keeps its buffer full, so it gets only what the requests in flight and one batch per partition
/// need. More would add nothing but queueing time.
fn buffer_bytes(recipe: &Recipe, partitions: usize, brokers: usize) -> usize {
    let settings = &recipe.settings;
    if settings.rate != Rate::Unlimited {
        return settings.buffer_memory;
    }
    let batch = match &recipe.prebuilt {
        Some(prebuilt) => prebuilt.batch_bytes_max(),
        None => settings.batch_size.max(recipe.payloads.max_bytes + 128),
    };
    let requests = (batch * partitions).min(settings.max_request_size.max(batch) * brokers);
    settings
        .buffer_memory
        .min(requests.saturating_mul(settings.max_in_flight) + batch * partitions)
}

pub(super) fn consumers(settings: &Settings, cluster: &Cluster) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    for (index, topic) in cluster.topics.iter().enumerate() {
        for group in 0..settings.fan_out() {
            for rank in 0..settings.consumers {
                let mut reader = reader(settings, cluster, topic, group, rank)?;
                reader.set_paused(settings.mode == Mode::Consume);
                clients.push(Client {
                    role: Role::Consumer(reader),
                    topic: index,
                    group: Some(group),
                    ledger: Ledger::default(),
                });
            }
        }
    }
    Ok(clients)
}

fn reader(
    settings: &Settings,
    cluster: &Cluster,
    topic: &Topic,
    group: usize,
    rank: usize,
) -> Result<Reader> {
    let max_wait_ms = milliseconds(settings.fetch_max_wait);
    let (min_bytes, max_bytes) = (
        settings.fetch_min_bytes as i32,
        settings.fetch_max_bytes as i32,
    );
    if let Some(records) = settings.share_records {
        let config = ShareConfig {
            group_id: topic.groups[group].clone(),
            member_id: unique_uuid().to_string(),
            max_records: records as i32,
            max_wait_ms,
            min_bytes,
            max_bytes,
        };
        let consumer = ShareConsumer::new(config, vec![topic.name.clone()], &cluster.metadata);
        return Ok(Reader::Share(Box::new(consumer)));
    }
    let config = ConsumerConfig {
        read_committed: settings.reads_committed(),
        max_wait_ms,
        min_bytes,
        max_bytes,
        partition_max_bytes: settings.partition_fetch_bytes as i32,
        commit_interval_ns: nanoseconds(settings.commit_interval),
        uses_sessions: settings.fetch_sessions,
    };
    let subscription = match topic.groups.get(group) {
        Some(id) => Subscription::Group(id.clone()),
        None => Subscription::Assigned(
            (rank..topic.start_offsets.len())
                .step_by(settings.consumers)
                .collect(),
        ),
    };
    let offsets = topic.start_offsets.clone();
    let consumer = Consumer::new(
        config,
        &topic.name,
        subscription,
        offsets,
        &cluster.metadata,
    )?;
    Ok(Reader::Plain(Box::new(consumer)))
}

fn unique_uuid() -> Uuid {
    Uuid::from_random(std::array::from_fn(|_| unique_id() as u8))
}

fn milliseconds(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
