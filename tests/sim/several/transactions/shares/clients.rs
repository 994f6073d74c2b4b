//! The clients around the share groups: their setup, the producer of the queue, and the reader of dead letters.

use super::deliveries::{BACKOFF_MS_MAX, Group};
use super::{DEAD_LETTERS, QUEUE, QUEUE_PARTITIONS, Shared};
use crate::history::RecordId;
use crate::random::Random;
use crate::records::{self, identify};
use crate::several::TOPIC;
use crate::several::ledger::Phase;
use crate::several::plan::Plan;
use crate::several::transactions::client::{Context, Response, Script};
use millstream::batch::{self, Codec, HEADER_BYTES};
use millstream::metadata::Resource;
use millstream::wire::*;
use std::ops::Range;

const FEATURE: &str = "share.version";
const UPGRADE: i8 = 1;

/// Repeats its requests until the controller's metadata shows their effect. The groups' settings come before the topics,
/// so a broker that knows a topic knows them too.
pub struct ShareSetup {
    shared: Shared,
    node: i32,
    topics: Vec<CreateTopic<'static>>,
}

impl ShareSetup {
    pub fn new(plan: &Plan, shared: Shared, random: &mut Random) -> ShareSetup {
        let mut topics = vec![
            (QUEUE, QUEUE_PARTITIONS, ("retention.ms", "-1")),
            (
                DEAD_LETTERS,
                1,
                ("errors.deadletterqueue.group.enable", "true"),
            ),
        ];
        // Otherwise the first group has it created. Small segments are deleted when the log is pruned.
        if random.one_in(2) {
            topics.push(("__share_group_state", 2, ("retention.ms", "-1")));
        }
        let topics = topics
            .into_iter()
            .map(|(name, num_partitions, (key, value))| {
                let segment_bytes = *random.pick(&[8_000, 1 << 20]);
                let configs = [
                    (key, value.to_owned()),
                    ("internal.segment.bytes", segment_bytes.to_string()),
                    ("max.message.bytes", "4000".to_owned()),
                    ("min.insync.replicas", plan.min_in_sync.to_string()),
                ];
                let configs = configs.map(|(name, value)| CreateTopicConfig {
                    name: name.into(),
                    value: Some(value.into()),
                });
                CreateTopic {
                    name: name.into(),
                    num_partitions,
                    replication_factor: plan.replicas,
                    assignments: Vec::new(),
                    configs: configs.into(),
                }
            });
        ShareSetup {
            shared,
            node: plan.node(plan.brokers.start).0,
            topics: topics.collect(),
        }
    }
}

fn settings(group: &Group) -> IncrementalAlterConfigsResource<'static> {
    let reset = if group.is_earliest {
        "earliest"
    } else {
        "latest"
    };
    let isolation = if group.is_read_committed {
        "read_committed"
    } else {
        "read_uncommitted"
    };
    let settings = [
        ("share.auto.offset.reset", reset.to_owned()),
        ("share.isolation.level", isolation.to_owned()),
        ("share.record.lock.duration.ms", group.lock_ms.to_string()),
        (
            "share.delivery.count.limit",
            group.delivery_limit.to_string(),
        ),
        ("share.partition.max.record.locks", "100".to_owned()),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS.to_owned()),
        (
            "errors.deadletterqueue.copy.record.enable",
            group.copies_dead_letters.to_string(),
        ),
        (
            "millstream.share.redelivery.backoff.ms",
            group.backoff_ms.to_string(),
        ),
        (
            "millstream.share.redelivery.backoff.max.ms",
            BACKOFF_MS_MAX.to_string(),
        ),
    ];
    let configs = settings.map(|(name, value)| IncrementalAlterConfigsProperty {
        name: name.into(),
        config_operation: 0,
        value: Some(value.into()),
    });
    IncrementalAlterConfigsResource {
        resource_type: Resource::GROUP,
        resource_name: group.name.clone().into(),
        configs: configs.into(),
    }
}

impl Script for ShareSetup {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        let mut shared = self.shared.borrow_mut();
        if shared.is_set_up || !context.history.is_set_up {
            return;
        }
        let image = &context.ledger.image;
        let is_configured = |group: &Group| {
            let resource = Resource {
                kind: Resource::GROUP,
                name: group.name.clone(),
            };
            image
                .config_value(&resource, "share.isolation.level")
                .is_some()
        };
        if image.feature(FEATURE) < 2 {
            let update = FeatureUpdate {
                feature: FEATURE.into(),
                max_version_level: 2,
                upgrade_type: UPGRADE,
                ..Default::default()
            };
            let request = UpdateFeaturesRequest {
                feature_updates: vec![update],
                ..Default::default()
            };
            context.send_to(self.node, 2, &request);
        } else if !shared.groups.iter().all(is_configured) {
            let request = IncrementalAlterConfigsRequest {
                resources: shared.groups.iter().map(settings).collect(),
                validate_only: false,
            };
            context.send_to(self.node, 1, &request);
        } else if self.topics.iter().any(|it| image.topic(&it.name).is_none()) {
            let request = CreateTopicsRequest {
                topics: self.topics.clone(),
                timeout_ms: 1_000,
                validate_only: false,
            };
            context.send_to(self.node, 7, &request);
        } else {
            shared.is_set_up = true;
        }
    }

    fn on_response(&mut self, _response: &Response, _context: &mut Context<'_, '_>) {}
}

/// Appends batches of several records to the queue, each once.
pub struct QueueProducer {
    shared: Shared,
    /// The partition and the numbers of the last batch.
    sent: (i32, Range<u64>),
}

impl QueueProducer {
    pub fn new(shared: Shared) -> QueueProducer {
        QueueProducer {
            shared,
            sent: (0, 0..0),
        }
    }
}

impl Script for QueueProducer {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        if !self.shared.borrow().is_set_up
            || context.ledger.phase != Phase::Running
            || context.is_idle()
        {
            return;
        }
        let index = context.stage.random.below(QUEUE_PARTITIONS as u64) as i32;
        let (number, count) = (self.sent.1.end, context.stage.random.between(1, 5));
        self.sent = (index, number..number + count);
        let first = RecordId {
            producer: 0,
            number,
        };
        let (lengths, now_ms) = (vec![0; count as usize], context.stage.wall_ms());
        let batch = records::batch(first, &lengths, now_ms, Codec::None, None);
        let partition = ProducePartition {
            index,
            records: Records::Bytes(batch.into()),
        };
        let topic = ProduceTopic {
            name: QUEUE.into(),
            partition_data: vec![partition].into(),
            ..Default::default()
        };
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: 1_000,
            topic_data: vec![topic].into(),
        };
        context.send((QUEUE, index), 11, &request);
    }

    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let body: ProduceResponse<'_> = response.body();
        let result = &body.responses[0].partition_responses[0];
        if context.retries(result.error_code) {
            return;
        }
        assert_eq!(result.error_code, ErrorCode::NONE);
        for (offset, number) in (result.base_offset..).zip(self.sent.1.clone()) {
            let id = RecordId {
                producer: 0,
                number,
            };
            self.shared
                .borrow_mut()
                .queued
                .insert((self.sent.0, offset), id);
        }
    }
}

/// Consumes the dead-letter topic.
pub struct LetterReader {
    shared: Shared,
    position: i64,
}

impl LetterReader {
    pub fn new(shared: Shared) -> LetterReader {
        LetterReader {
            shared,
            position: 0,
        }
    }

    fn on_letter(&self, letter: &batch::Record<'_>, context: &mut Context<'_, '_>) {
        let header = |name: &str| {
            let name = format!("__dlq.errors.{name}");
            let found = { letter.headers }.find(|(key, _)| *key == name.as_bytes());
            let value = found.and_then(|(_, value)| value).expect("a header");
            std::str::from_utf8(value).expect("text")
        };
        let mut shared = self.shared.borrow_mut();
        let group = shared
            .groups
            .iter()
            .position(|it| it.name == header("group"));
        let group = group.expect("a known group");
        let topic = if header("topic") == QUEUE {
            QUEUE
        } else {
            TOPIC
        };
        let target = (topic, header("partition").parse().expect("a number"));
        let key = (group, target, header("offset").parse().expect("a number"));
        let (copy, settings) = (letter.value.map(identify), &shared.groups[group]);
        if topic == QUEUE {
            assert_eq!(copy.is_some(), settings.copies_dead_letters, "{key:?}");
        } else if let Some(id) = copy.filter(|_| settings.is_read_committed) {
            context
                .history
                .on_visible(id.producer as usize, "a dead letter");
        }
        shared.on_dead_letter(key, copy);
        context.count("dead letters");
    }
}

impl Script for LetterReader {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        let partition = FetchPartition {
            fetch_offset: self.position,
            partition_max_bytes: 100_000,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: DEAD_LETTERS.into(),
            partitions: vec![partition].into(),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            topics: vec![topic].into(),
            ..Default::default()
        };
        // With its epoch unnamed, a deposed leader would answer for ever.
        if let Some((node, _)) = context.leader((DEAD_LETTERS, 0)) {
            context.send_to(node, 12, &request);
        }
    }

    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let body: FetchResponse<'_> = response.body();
        let Records::Range { start, length } = body.responses[0].partitions[0].records else {
            return;
        };
        let bytes = &response.frame[start..start + length];
        for (position, header) in batch::scan(bytes) {
            if context.is_damaged(&bytes[position..position + header.size()], self.position) {
                break;
            }
            for letter in batch::records(&bytes[position + HEADER_BYTES..position + header.size()])
            {
                self.on_letter(&letter.expect("a valid record"), context);
            }
            self.position = header.next_offset().0;
        }
    }
}
