//! The clients of the model. Any error or lost connection fails the run.

use crate::conversation::{Conversation, News};
use crate::history::{History, RecordId};
use crate::network::Told;
use crate::records::batch;
use crate::world::{Actor, Stage};
use millstream::batch::{Codec, Header};
use millstream::wire::{
    CreateTopic, CreateTopicConfig, CreateTopicsRequest, CreateTopicsResponse, FetchPartition,
    FetchRequest, FetchResponse, FetchTopic, ProducePartition, ProduceRequest, ProduceResponse,
    ProduceTopic, Records,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

const TOPIC: &str = "load";
/// Each has one record.
pub const BATCHES_PER_REQUEST: u64 = 32;
const VALUE_BYTES: usize = 100;

/// What a test and its clients share.
#[derive(Default)]
pub struct Load {
    pub has_topic: bool,
    /// The mean time between two requests of a producer. With 0, it keeps `in_flight_max` requests in flight.
    pub interval_us: u64,
    pub in_flight_max: usize,
    pub acknowledged: u64,
    /// The records that the consumer has read, and the responses that had any.
    pub consumed: u64,
    pub fetches: u64,
}

type Shared = Rc<RefCell<Load>>;

/// Creates the topic.
pub struct Founder {
    pub load: Shared,
    pub partitions: i32,
    pub is_durable: bool,
    pub conversation: Conversation<()>,
}

impl Actor for Founder {
    fn timer(&mut self, _: u64, stage: &mut Stage<'_>) {
        self.conversation.open(stage);
    }

    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let (news, answers) = self.conversation.told(told, stage, &History::new());
        if news == News::Connected {
            let flush = CreateTopicConfig {
                name: "flush.messages".into(),
                value: Some("1".into()),
            };
            let request = CreateTopicsRequest {
                topics: vec![CreateTopic {
                    name: TOPIC.into(),
                    num_partitions: self.partitions,
                    replication_factor: 1,
                    assignments: Vec::new(),
                    configs: Vec::from_iter(self.is_durable.then_some(flush)),
                }],
                timeout_ms: 30_000,
                validate_only: false,
            };
            self.conversation.ask(stage, 7, &request, 0, ());
        }
        for answer in answers {
            let response: CreateTopicsResponse<'_> = answer.body();
            assert!(response.topics[0].error_code.is_none(), "{response:?}");
            self.load.borrow_mut().has_topic = true;
            self.conversation.close(false, stage);
        }
    }
}

/// Sends each request's batches to partitions that are evenly spaced from a random one, as keys would spread them.
pub struct Producer {
    load: Shared,
    partitions: u64,
    batch: Vec<u8>,
    conversation: Conversation<()>,
    history: History,
}

impl Producer {
    pub fn new(load: Shared, partitions: i32) -> Producer {
        let id = RecordId {
            producer: 0,
            number: 0,
        };
        Producer {
            load,
            partitions: partitions as u64,
            batch: batch(id, &[VALUE_BYTES], 1_750_000_000_000, Codec::None, None),
            conversation: Conversation::new("producer".into()),
            history: History::new(),
        }
    }

    fn produce(&mut self, stage: &mut Stage<'_>) {
        let stretch = self.partitions / BATCHES_PER_REQUEST;
        let partitions = (0..BATCHES_PER_REQUEST).map(|at| ProducePartition {
            index: (at * stretch + stage.random.below(stretch)) as i32,
            records: Records::Bytes(self.batch[..].into()),
        });
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: 30_000,
            topic_data: [ProduceTopic {
                name: TOPIC.into(),
                topic_id: Default::default(),
                partition_data: partitions.collect(),
            }]
            .into_iter()
            .collect(),
        };
        self.conversation.ask(stage, 9, &request, 0, ());
    }

    fn has_room(&self) -> bool {
        self.conversation.is_open()
            && self.conversation.unanswered() < self.load.borrow().in_flight_max
    }
}

impl Actor for Producer {
    fn timer(&mut self, _: u64, stage: &mut Stage<'_>) {
        self.conversation.open(stage);
        if self.has_room() {
            self.produce(stage);
        }
        let interval_us = self.load.borrow().interval_us.max(1_000);
        let pause_us = stage.random.between(interval_us / 2, interval_us * 3 / 2);
        stage.after(pause_us, 0);
    }

    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let (news, answers) = self.conversation.told(told, stage, &self.history);
        assert_ne!(news, News::Over);
        for answer in answers {
            let response: ProduceResponse<'_> = answer.body();
            let results = &response.responses[0].partition_responses;
            assert!(
                results.iter().all(|it| it.error_code.is_none()),
                "{response:?}"
            );
            self.load.borrow_mut().acknowledged += results.len() as u64;
        }
        while self.load.borrow().interval_us == 0 && self.has_room() {
            self.produce(stage);
        }
    }
}

/// Follows all partitions in one session, and checks that their offsets are consecutive.
pub struct Consumer {
    load: Shared,
    offsets: Vec<i64>,
    /// The partitions whose offsets the next request names.
    changed: BTreeMap<i32, i64>,
    session: (i32, i32),
    conversation: Conversation<()>,
    history: History,
}

impl Consumer {
    pub fn new(load: Shared, partitions: i32) -> Consumer {
        Consumer {
            load,
            offsets: vec![0; partitions as usize],
            changed: (0..partitions).map(|index| (index, 0)).collect(),
            session: (0, 0),
            conversation: Conversation::new("consumer".into()),
            history: History::new(),
        }
    }
}

impl Actor for Consumer {
    fn timer(&mut self, _: u64, stage: &mut Stage<'_>) {
        self.conversation.open(stage);
    }

    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let (news, answers) = self.conversation.told(told, stage, &self.history);
        assert_ne!(news, News::Over);
        for answer in answers {
            let (response, mut load): (FetchResponse<'_>, _) =
                (answer.body(), self.load.borrow_mut());
            assert!(response.error_code.is_none(), "{response:?}");
            self.session = (response.session_id, self.session.1 + 1);
            for result in response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions)
            {
                assert!(result.error_code.is_none(), "{result:?}");
                let Records::Range { start, length } = result.records else {
                    continue;
                };
                let mut bytes = &answer.frame[start..start + length];
                let offset = &mut self.offsets[result.partition_index as usize];
                while let Some(header) = Header::read(bytes) {
                    assert_eq!(header.base_offset.0, *offset);
                    (*offset, load.consumed) = (*offset + 1, load.consumed + 1);
                    self.changed.insert(result.partition_index, *offset);
                    bytes = bytes.get(header.size()..).unwrap_or_default();
                }
            }
            load.fetches += u64::from(!self.changed.is_empty());
        }
        if self.conversation.is_open() && self.conversation.unanswered() == 0 {
            let changed = std::mem::take(&mut self.changed).into_iter();
            let partitions = changed.map(|(partition, fetch_offset)| FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            });
            let topic = FetchTopic {
                topic: TOPIC.into(),
                partitions: partitions.collect(),
                ..Default::default()
            };
            let request = FetchRequest {
                session_id: self.session.0,
                session_epoch: self.session.1,
                max_wait_ms: 500,
                min_bytes: 1,
                max_bytes: 50 << 20,
                topics: [topic].into_iter().collect(),
                ..Default::default()
            };
            self.conversation.ask(stage, 12, &request, 500_000, ());
        }
    }
}
