//! The owner of a topic of one partition, which it creates and fills with acks=all. In [`COMPACTED`] it writes,
//! overwrites and deletes keys. In [`super::SCRATCH`] it deletes records, and deletes and recreates the topic, most
//! often while a replica is away.

use super::COMPACTED;
use super::brokers::{Brokers, Heard, Question};
use super::ledger::{Ledger, PartitionKey, Phase, Recipient};
use super::plan::{OwnedTopic, Plan};
use super::replicas::partitions;
use super::stored::Stored;
use crate::conversation::Answer;
use crate::history::RecordId;
use crate::network::Told;
use crate::random::Random;
use crate::records::value;
use crate::world::{Actor, Stage};
use millstream::batch::Builder;
use millstream::types::{LeaderEpoch, Offset, Timestamp};
use millstream::wire::*;
use std::cell::RefCell;
use std::rc::Rc;

/// How long a broker may take for a request.
const TIMEOUT_MS: i32 = 1_000;
const TIMEOUT_US: u64 = TIMEOUT_MS as u64 * 1_000;
/// Keys below this one are overwritten. The others are written once and deleted at most once.
const HOT_KEYS: u64 = 4;
/// The age of a new record: more than the brokers' clocks are off, so that it may be compacted at once.
const AGE_MS: i64 = 20_000;

enum Request {
    /// The keys and values of a batch.
    Produce(Recipient, Vec<(u64, Option<RecordId>)>),
    /// The deletion's number in the ledger.
    DeleteRecords(usize),
    CreateTopic,
    DeleteTopic,
}

/// See the module.
pub struct Owner {
    topic: OwnedTopic,
    next: RecordId,
    /// Keys with an acknowledged value and no tombstone.
    live_keys: Vec<u64>,
    brokers: Brokers<Request>,
    ledger: Rc<RefCell<Ledger>>,
}

impl Owner {
    /// The owner of that topic.
    pub fn new(topic: &OwnedTopic, plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Owner {
        Owner {
            topic: topic.clone(),
            next: RecordId {
                producer: u16::MAX.into(),
                number: HOT_KEYS,
            },
            live_keys: Vec::new(),
            brokers: Brokers::new(topic.name, plan, topic.name),
            ledger,
        }
    }

    fn act(&mut self, stage: &mut Stage<'_>) {
        let state = partitions(&self.ledger.borrow().image)
            .find(|(name, ..)| *name == self.topic.name)
            .map(|(_, key, partition)| (key, partition.isr.len() < partition.replicas.len()));
        let Some((key, is_degraded)) = state else {
            return self.create_topic(stage);
        };
        let leader = self
            .brokers
            .leader(0)
            .filter(|_| self.brokers.topic == Some(key.0));
        let Some((leader, _)) = leader else {
            return self.brokers.find_leaders(stage);
        };
        if self.brokers.asked(leader, stage) != Some(0) {
            return self.brokers.find_leaders(stage);
        }
        if self.topic.is_recreated && stage.random.one_in(if is_degraded { 30 } else { 150 }) {
            let request = DeleteTopicsRequest {
                topic_names: vec![self.topic.name.into()],
                ..Default::default()
            };
            let pending = (TIMEOUT_US, Request::DeleteTopic);
            return self.brokers.ask(leader, stage, 5, &request, pending);
        }
        self.produce(leader, key, stage);
    }

    fn create_topic(&mut self, stage: &mut Stage<'_>) {
        let Some(host) = self.brokers.idle(stage) else {
            return;
        };
        let configs = self
            .topic
            .settings
            .iter()
            .map(|(name, value)| CreateTopicConfig {
                name: (*name).into(),
                value: Some(value.as_str().into()),
            });
        let request = CreateTopicsRequest {
            topics: vec![CreateTopic {
                name: self.topic.name.into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: vec![CreateTopicAssignment {
                    partition_index: 0,
                    broker_ids: self.topic.replicas.clone(),
                }],
                configs: configs.collect(),
            }],
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
        };
        let pending = (TIMEOUT_US, Request::CreateTopic);
        self.brokers.ask(host, stage, 7, &request, pending);
    }

    fn next_record(
        &mut self,
        partition: PartitionKey,
        random: &mut Random,
    ) -> (u64, Option<RecordId>) {
        if !self.live_keys.is_empty() && random.one_in(4) {
            let index = random.below(self.live_keys.len() as u64) as usize;
            let key = self.live_keys.swap_remove(index);
            self.ledger
                .borrow_mut()
                .promises(partition)
                .deleted_keys
                .insert(key);
            return (key, None);
        }
        self.next.number += 1;
        let key = if random.one_in(2) {
            random.below(HOT_KEYS)
        } else {
            self.next.number
        };
        (key, Some(self.next))
    }

    fn produce(&mut self, leader: i32, partition: PartitionKey, stage: &mut Stage<'_>) {
        let records: Vec<_> = (0..stage.random.between(1, 4))
            .map(|_| self.next_record(partition, stage.random))
            .collect();
        let mut batch = Builder::new(Offset(0), LeaderEpoch(-1));
        for (key, id) in &records {
            let timestamp = Timestamp(stage.wall_ms() - AGE_MS);
            let value = id.map(|id| value(id, 60));
            batch.push(timestamp, Some(&key.to_be_bytes()), value.as_deref(), &[]);
        }
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![ProduceTopic {
                name: self.topic.name.into(),
                topic_id: partition.0,
                partition_data: vec![ProducePartition {
                    index: 0,
                    records: Records::Bytes(batch.finish().into()),
                }]
                .into(),
            }]
            .into(),
            ..Default::default()
        };
        let recipient = self.ledger.borrow().recipient(leader, partition);
        let pending = (TIMEOUT_US, Request::Produce(recipient, records));
        self.brokers.ask(leader, stage, 13, &request, pending);
    }

    /// Deletes some records now and then. A queue is emptied after every batch, until it has lost records: the
    /// later ones stay, so that the checks can miss them.
    fn delete_records(&mut self, partition: PartitionKey, end: i64, stage: &mut Stage<'_>) {
        let mut ledger = self.ledger.borrow_mut();
        let offset = if self.topic.is_queue && !ledger.promises(partition).has_lost() {
            end
        } else if !self.topic.is_queue && stage.random.one_in(10) {
            (end - stage.random.magnitude(1, 100) as i64 + 1).max(0)
        } else {
            return;
        };
        let Some((leader, _)) = self.brokers.leader(0) else {
            return;
        };
        if self.brokers.asked(leader, stage).is_none() {
            return;
        }
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: self.topic.name.into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: 0,
                    offset,
                }],
            }],
            timeout_ms: TIMEOUT_MS,
        };
        let pending = (
            TIMEOUT_US,
            Request::DeleteRecords(ledger.begin_deletion(offset)),
        );
        self.brokers.ask(leader, stage, 2, &request, pending);
    }

    fn acknowledged(
        &mut self,
        recipient: Recipient,
        base: i64,
        records: &[(u64, Option<RecordId>)],
    ) {
        let mut ledger = self.ledger.borrow_mut();
        let epoch = ledger.response_epoch(recipient);
        for (offset, &(key, id)) in (base..).zip(records) {
            ledger.promises(recipient.key).commit(Stored {
                offset,
                epoch,
                key: Some(key),
                id,
            });
            ledger.counts.add("tombstones", u64::from(id.is_none()));
            if self.topic.name == COMPACTED && id.is_some() && key >= HOT_KEYS {
                self.live_keys.push(key);
            }
        }
    }

    fn answered(&mut self, answer: &Answer<Question<Request>>, stage: &mut Stage<'_>) {
        match &answer.asked.what {
            Question::Own(Request::Produce(recipient, records)) => {
                let body: ProduceResponse<'_> = answer.body();
                let result = &body.responses[0].partition_responses[0];
                if !result.error_code.is_none() {
                    return self.brokers.find_leaders(stage);
                }
                self.acknowledged(*recipient, result.base_offset, records);
                if self.topic.name != COMPACTED {
                    let end = result.base_offset + records.len() as i64;
                    self.delete_records(recipient.key, end, stage);
                }
            }
            Question::Own(Request::DeleteRecords(number)) => {
                let body: DeleteRecordsResponse<'_> = answer.body();
                let has_deleted = body.topics[0].partitions[0].low_watermark > 0;
                let mut ledger = self.ledger.borrow_mut();
                ledger.complete_deletion(*number);
                ledger.counts.add("record deletions", has_deleted.into());
            }
            Question::Own(Request::DeleteTopic) => {
                let body: DeleteTopicsResponse<'_> = answer.body();
                let has_deleted = body.responses[0].error_code.is_none();
                self.ledger
                    .borrow_mut()
                    .counts
                    .add("topic deletions", has_deleted.into());
            }
            Question::Own(Request::CreateTopic) | Question::Leaders => {}
        }
    }
}

impl Actor for Owner {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let all = self
            .brokers
            .told(told, stage, &mut self.ledger.borrow_mut());
        for heard in all {
            if let Heard::Answer(answer) = heard {
                self.answered(&answer, stage);
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        if self.ledger.borrow().phase == Phase::Finishing {
            return self.brokers.leave(stage);
        }
        self.brokers.give_late_ones_up(stage);
        self.act(stage);
        let pause_us = stage.random.magnitude(20_000, 250_000);
        stage.after(pause_us, 0);
    }
}
