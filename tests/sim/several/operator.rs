//! Does what people do to a cluster that serves, at any moment: moves replicas, changes their number and elects
//! preferred leaders. Beside the clients' topic it has one of its own, which it fills, trims, deletes and makes again.
//! Any request may be refused; the cluster has to keep its promises all the same, and to heal.

use super::brokers::{Brokers, Heard, Question};
use super::ledger::{Ledger, Phase};
use super::{REPLICAS_MAX, TOPIC};
use crate::conversation::Answer;
use crate::history::RecordId;
use crate::network::Told;
use crate::records;
use crate::world::{Actor, Stage};
use millstream::batch::Codec;
use millstream::metadata::OFFSETS_TOPIC_NAME;
use millstream::wire::*;
use std::cell::RefCell;
use std::rc::Rc;

/// The operator's own topic, of one partition.
const SCRATCH: &str = "scratch";
/// How long a broker may take for a request.
const TIMEOUT_MS: i32 = 1_000;

/// What was asked.
#[derive(Clone, Copy)]
enum Request {
    Reassign,
    Elect,
    Create,
    Delete,
    Produce,
    DeleteRecords,
}

/// See the module.
pub struct Operator {
    number: u32,
    /// Of the clients' topic.
    partitions: i32,
    nodes: Vec<i32>,
    /// The offset of the last batch that was written to the own topic.
    written: i64,
    produced: u64,
    brokers: Brokers<Request>,
    ledger: Rc<RefCell<Ledger>>,
}

impl Operator {
    /// The client of that number, beside a topic of so many partitions.
    pub fn new(
        number: u32,
        partitions: i32,
        brokers: usize,
        ledger: Rc<RefCell<Ledger>>,
    ) -> Operator {
        Operator {
            number,
            partitions,
            nodes: (1..=brokers as i32).collect(),
            written: 0,
            produced: 0,
            brokers: Brokers::new("operator", brokers, SCRATCH),
            ledger,
        }
    }

    fn act(&mut self, stage: &mut Stage<'_>) {
        let what = match stage.random.below(40) {
            0..=3 => Request::Reassign,
            4 => Request::Elect,
            5 => Request::Delete,
            6..=14 => Request::Create,
            15..=20 => Request::DeleteRecords,
            _ => Request::Produce,
        };
        let node = match (what, self.brokers.leader(0)) {
            (Request::Produce | Request::DeleteRecords, Some((leader, _))) => leader,
            _ => self.brokers.any(stage),
        };
        if self.brokers.asked(node, stage) != Some(0) {
            return;
        }
        let asked = (TIMEOUT_MS as u64 * 1_000, what);
        match what {
            Request::Reassign => {
                let request = self.reassignment(stage);
                self.brokers.ask(node, stage, 0, &request, asked);
            }
            Request::Elect => {
                let request = ElectLeadersRequest {
                    topic_partitions: None,
                    ..Default::default()
                };
                self.brokers.ask(node, stage, 2, &request, asked);
            }
            Request::Create => self.brokers.ask(node, stage, 7, &creation(), asked),
            Request::Delete => {
                let request = DeleteTopicsRequest {
                    topic_names: vec![SCRATCH.into()],
                    ..Default::default()
                };
                self.brokers.ask(node, stage, 5, &request, asked);
            }
            Request::Produce => {
                let request = self.batch();
                self.brokers.ask(node, stage, 9, &request, asked);
            }
            Request::DeleteRecords => {
                let offset = self.written + stage.random.below(6) as i64;
                self.brokers.ask(node, stage, 2, &deletion(offset), asked);
            }
        }
    }

    /// Any partition goes to any brokers, or its move is called off.
    fn reassignment(
        &mut self,
        stage: &mut Stage<'_>,
    ) -> AlterPartitionReassignmentsRequest<'static> {
        let random = &mut stage.random;
        let index = random.below(self.partitions as u64) as i32;
        let (name, partition_index) =
            *random.pick(&[(TOPIC, index), (SCRATCH, 0), (OFFSETS_TOPIC_NAME, 0)]);
        random.shuffle(&mut self.nodes);
        let count = random.between(1, REPLICAS_MAX) as usize;
        let replicas = random.percent(90).then(|| self.nodes[..count].to_vec());
        AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: name.into(),
                partitions: vec![ReassignablePartition {
                    partition_index,
                    replicas,
                }],
            }],
            ..Default::default()
        }
    }

    fn batch(&mut self) -> ProduceRequest<'static> {
        let lengths = [100; 5];
        let first = RecordId {
            producer: self.number,
            number: self.produced,
        };
        self.produced += lengths.len() as u64;
        let batch = records::batch(first, &lengths, 0, Codec::None, None);
        ProduceRequest {
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![ProduceTopic {
                name: SCRATCH.into(),
                partition_data: vec![ProducePartition {
                    index: 0,
                    records: Records::Bytes(batch.into()),
                }]
                .into(),
                ..Default::default()
            }]
            .into(),
            ..Default::default()
        }
    }

    fn answered(&mut self, answer: &Answer<Question<Request>>) {
        let counts = &mut self.ledger.borrow_mut().counts;
        match answer.asked.what {
            Question::Own(Request::Produce) => {
                let body: ProduceResponse<'_> = answer.body();
                self.written = body.responses[0].partition_responses[0].base_offset.max(0);
            }
            Question::Own(Request::Reassign) => {
                let body: AlterPartitionReassignmentsResponse<'_> = answer.body();
                let all = body.responses.iter().flat_map(|it| &it.partitions);
                counts.moves += all.filter(|it| it.error_code.is_none()).count() as u64;
            }
            Question::Own(Request::DeleteRecords) => {
                let body: DeleteRecordsResponse<'_> = answer.body();
                counts.trims += u64::from(body.topics[0].partitions[0].low_watermark > 0);
            }
            _ => {}
        }
    }
}

fn creation() -> CreateTopicsRequest<'static> {
    let settings = [
        ("internal.segment.bytes", "2000"),
        ("retention.ms", "-1"),
        ("flush.messages", "7"),
    ];
    let configs = settings.map(|(name, value)| CreateTopicConfig {
        name: name.into(),
        value: Some(value.into()),
    });
    CreateTopicsRequest {
        topics: vec![CreateTopic {
            name: SCRATCH.into(),
            num_partitions: 1,
            replication_factor: 2,
            assignments: Vec::new(),
            configs: configs.into(),
        }],
        timeout_ms: TIMEOUT_MS,
        validate_only: false,
    }
}

fn deletion(offset: i64) -> DeleteRecordsRequest<'static> {
    DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: SCRATCH.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset,
            }],
        }],
        timeout_ms: TIMEOUT_MS,
    }
}

impl Actor for Operator {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let all = self
            .brokers
            .told(told, stage, &mut self.ledger.borrow_mut());
        for heard in all {
            if let Heard::Answer(answer) = heard {
                self.answered(&answer);
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        if self.ledger.borrow().phase == Phase::Finishing {
            self.ledger.borrow_mut().done.insert(self.number);
            return self.brokers.leave(stage);
        }
        self.brokers.give_late_ones_up(stage);
        self.act(stage);
        self.brokers.find_leaders(stage);
        let pause_us = stage.random.magnitude(5_000, 400_000);
        stage.after(pause_us, 0);
    }
}
