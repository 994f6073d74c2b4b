//! A producer of a cluster: sends batches to the leaders, and again until they are acknowledged.

use super::TOPIC;
use super::brokers::{Brokers, Heard, Question};
use super::ledger::{Ledger, Phase, Recipient};
use super::plan::{Plan, Theme};
use super::stored::Stored;
use crate::conversation::Answer;
use crate::history::RecordId;
use crate::network::Told;
use crate::random::Random;
use crate::records;
use crate::world::{Actor, Stage};
use millstream::batch::Codec;
use millstream::wire::{
    ErrorCode, InitProducerIdRequest, InitProducerIdResponse, ProducePartition, ProduceRequest,
    ProduceResponse, ProduceTopic, Records,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// Batches of a partition that an idempotent producer has under way at most: brokers remember five.
const IN_FLIGHT_MAX: u64 = 5;
/// Batches after which a producer rests, more or less.
const BURST_BATCHES: u64 = 40;
const REST_US_MAX: u64 = 5_000_000;
/// The longest pause before a refused batch is sent again.
const BACKOFF_US_MAX: u64 = 400_000;

/// What a producer may be told without a promise being broken: it asks again.
const NEWS: [ErrorCode; 9] = [
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::KAFKA_STORAGE_ERROR,
];

/// See the module.
pub struct Producer {
    client: u32,
    acks: i16,
    is_idempotent: bool,
    in_flight_max: usize,
    version: i16,
    pace_us: u64,
    /// The range of the timeouts of its requests.
    timeout_ms: (u64, u64),
    /// It makes nothing until then.
    rests_until_us: u64,
    is_steady: bool,
    only_partition: Option<i32>,
    identity: Option<i64>,
    lanes: BTreeMap<i32, Lane>,
    brokers: Brokers<What>,
    ledger: Rc<RefCell<Ledger>>,
}

/// What it sends to a partition.
#[derive(Default)]
struct Lane {
    next_number: u64,
    pending: VecDeque<Batch>,
    /// How many of them are under way.
    sent: usize,
    /// To whom.
    to: Option<i32>,
    /// The partition's leaders know this producer. Before that one batch is under way at a time: as in Kafka any first
    /// sequence is accepted (KIP-360), also that of a batch whose predecessor was refused a moment before.
    is_known: bool,
    /// Counts how often it began anew: answers to what it sent before that are for those records only.
    round: u32,
    /// Bumped after a legitimate loss, as Kafka's producer does (KIP-360).
    producer_epoch: i16,
    /// The record with sequence 0 in that epoch.
    first_number: u64,
    /// The oldest leader epoch that may have stored a batch of that producer epoch.
    leader_epoch: i32,
    /// Nothing is sent until then.
    retry_us: u64,
}

#[derive(Clone)]
struct Batch {
    first: u64,
    lengths: Vec<usize>,
}

enum What {
    Identity,
    Batch {
        partition: i32,
        round: u32,
        first: u64,
        count: usize,
        recipient: Recipient,
    },
}

impl Producer {
    /// One of a kind that is drawn.
    pub fn new(
        client: u32,
        plan: &Plan,
        random: &mut Random,
        ledger: Rc<RefCell<Ledger>>,
    ) -> Producer {
        let (acks, is_idempotent) =
            *random.pick(&[(-1, true), (-1, true), (-1, false), (1, false)]);
        // The bound on its pauses is for topics without acks=1, which `outages` has.
        let acks = if plan.theme == Theme::SickMachines {
            -1
        } else {
            acks
        };
        if is_idempotent {
            ledger.borrow_mut().idempotent.insert(client);
        }
        let in_flight_max = match is_idempotent {
            true => random.between(1, IN_FLIGHT_MAX) as usize,
            false => 1,
        };
        Producer {
            client,
            acks,
            is_idempotent,
            in_flight_max,
            version: random.between(9, 13) as i16,
            pace_us: random.magnitude(4_000, 60_000),
            timeout_ms: (100, 3_000),
            rests_until_us: 0,
            is_steady: false,
            only_partition: None,
            identity: None,
            lanes: BTreeMap::new(),
            brokers: Brokers::new(&format!("producer-{client}"), plan, TOPIC),
            ledger,
        }
    }

    /// An idempotent one that sends a full window to every partition at once, and waits as long as Kafka's does.
    pub fn burst(
        client: u32,
        plan: &Plan,
        random: &mut Random,
        ledger: Rc<RefCell<Ledger>>,
    ) -> Producer {
        ledger.borrow_mut().idempotent.insert(client);
        let mut producer = Producer {
            acks: -1,
            is_idempotent: true,
            in_flight_max: IN_FLIGHT_MAX as usize,
            pace_us: 2_000,
            timeout_ms: (30_000, 30_000),
            ..Producer::new(client, plan, random, ledger)
        };
        for partition in 0..plan.partitions {
            let lane = producer.lanes.entry(partition).or_default();
            (0..=IN_FLIGHT_MAX).for_each(|_| lane.add_batch(random));
        }
        producer
    }

    /// One that never rests and soon sends again, so that its pauses are the cluster's.
    pub fn steady(
        client: u32,
        plan: &Plan,
        random: &mut Random,
        ledger: Rc<RefCell<Ledger>>,
    ) -> Producer {
        Producer {
            pace_us: 30_000,
            timeout_ms: (300, 300),
            is_steady: true,
            lanes: BTreeMap::new(),
            ..Producer::burst(client, plan, random, ledger)
        }
    }

    /// One that writes to no other partition.
    pub fn only_to(mut self, partition: i32) -> Producer {
        self.only_partition = Some(partition);
        self
    }

    /// One with these acks, which begins at that time and never rests.
    pub fn with_acks(self, acks: i16, start_us: u64) -> Producer {
        let is_idempotent = self.is_idempotent && acks == -1;
        if !is_idempotent {
            self.ledger.borrow_mut().idempotent.remove(&self.client);
        }
        Producer {
            acks,
            is_idempotent,
            in_flight_max: if is_idempotent { self.in_flight_max } else { 1 },
            pace_us: self.pace_us.max(20_000),
            rests_until_us: start_us,
            is_steady: true,
            ..self
        }
    }

    /// Sends nothing but one record of that size to each of the first partitions, and waits as long as Kafka's producer.
    pub fn in_bulk(mut self, partitions: i32, bytes: usize) -> Producer {
        let start_us = std::mem::replace(&mut self.rests_until_us, u64::MAX);
        self.timeout_ms = (30_000, 30_000);
        for partition in 0..partitions {
            let lane = self.lanes.entry(partition).or_default();
            let lengths = vec![bytes];
            lane.pending.push_back(Batch { first: 0, lengths });
            (lane.next_number, lane.retry_us) = (1, start_us);
        }
        self
    }

    fn tick(&mut self, stage: &mut Stage<'_>) {
        for node in self.brokers.give_late_ones_up(stage) {
            self.lost(node);
        }
        if self.brokers.topic.is_none() {
            self.brokers.find_leaders(stage);
        } else if self.is_idempotent && self.identity.is_none() {
            self.ask_for_identity(stage);
        } else {
            self.make(stage);
            self.pump(stage);
        }
        let mut ledger = self.ledger.borrow_mut();
        let is_done = self.lanes.values().all(|lane| lane.pending.is_empty());
        if ledger.phase == Phase::Finishing && is_done {
            ledger.done.insert(self.client);
            return;
        }
        let wait_us = stage.random.between(1_000, self.pace_us * 2);
        stage.after(wait_us, 0);
    }

    fn ask_for_identity(&mut self, stage: &mut Stage<'_>) {
        let node = self.brokers.any(stage);
        if self.brokers.asked(node, stage) == Some(0) {
            let request = InitProducerIdRequest {
                transaction_timeout_ms: 60_000,
                ..Default::default()
            };
            let what = (0, What::Identity);
            self.brokers.ask(node, stage, 4, &request, what);
        }
    }

    /// Makes a batch for some partition.
    fn make(&mut self, stage: &mut Stage<'_>) {
        let is_over = self.ledger.borrow().phase != Phase::Running;
        if is_over || stage.now_us < self.rests_until_us {
            return;
        }
        if !self.is_steady && stage.random.one_in(BURST_BATCHES) {
            let rest_us = stage.random.magnitude(100_000, REST_US_MAX);
            self.rests_until_us = stage.now_us + rest_us;
        }
        let partitions = self.brokers.partitions();
        let any = stage.random.below(partitions as u64) as i32;
        let partition = self.only_partition.unwrap_or(any);
        let lane = self.lanes.entry(partition).or_default();
        if lane.pending.len() < IN_FLIGHT_MAX as usize {
            lane.add_batch(stage.random);
        }
    }

    fn pump(&mut self, stage: &mut Stage<'_>) {
        for partition in self.lanes.keys().copied().collect::<Vec<_>>() {
            let lane = &self.lanes[&partition];
            if lane.sent >= lane.room(self.in_flight_max) || stage.now_us < lane.retry_us {
                continue;
            }
            let Some((leader, _)) = self.brokers.leader(partition) else {
                self.brokers.find_leaders(stage);
                continue;
            };
            if lane.sent > 0 && lane.to != Some(leader) {
                // What is under way elsewhere ends first.
                continue;
            }
            if self.brokers.asked(leader, stage).is_none() {
                self.brokers.find_leaders(stage);
                continue;
            }
            self.send(partition, leader, stage);
        }
    }

    fn send(&mut self, partition: i32, leader: i32, stage: &mut Stage<'_>) {
        let lane = self.lanes.get_mut(&partition).expect("it has batches");
        while lane.sent < lane.room(self.in_flight_max) {
            let batch = &lane.pending[lane.sent];
            let id = RecordId {
                producer: self.client,
                number: batch.first,
            };
            let sequence = (batch.first - lane.first_number) as i32;
            let identity = self.identity.map(|id| (id, lane.producer_epoch, sequence));
            let bytes = records::batch(id, &batch.lengths, stage.wall_ms(), Codec::None, identity);
            let topic_id = self.brokers.topic.expect("it has leaders");
            if let ledger @ Ledger {
                retention_ms: Some(_),
                ..
            } = &mut *self.ledger.borrow_mut()
            {
                for number in (batch.first..).take(batch.lengths.len()) {
                    let key = ((topic_id, partition), RecordId { number, ..id });
                    ledger.sent_ms.entry(key).or_insert(stage.wall_ms());
                }
            }
            let timeout_ms = stage.random.magnitude(self.timeout_ms.0, self.timeout_ms.1) as i32;
            let request = ProduceRequest {
                acks: self.acks,
                timeout_ms,
                topic_data: vec![ProduceTopic {
                    name: TOPIC.into(),
                    topic_id,
                    partition_data: vec![ProducePartition {
                        index: partition,
                        records: Records::Bytes(bytes.into()),
                    }]
                    .into(),
                }]
                .into(),
                ..Default::default()
            };
            let what = What::Batch {
                partition,
                round: lane.round,
                first: batch.first,
                count: batch.lengths.len(),
                recipient: self
                    .ledger
                    .borrow()
                    .recipient(leader, (topic_id, partition)),
            };
            let wait_us = timeout_ms as u64 * 1_000;
            let what = (wait_us, what);
            self.brokers
                .ask(leader, stage, self.version, &request, what);
            lane.sent += 1;
            lane.to = Some(leader);
        }
    }

    fn answered(&mut self, answer: &Answer<Question<What>>, stage: &mut Stage<'_>) {
        match &answer.asked.what {
            Question::Own(What::Identity) => {
                let body: InitProducerIdResponse = answer.body();
                if body.error_code.is_none() {
                    self.identity.get_or_insert(body.producer_id);
                }
            }
            Question::Own(What::Batch {
                partition,
                round,
                first,
                count,
                recipient,
            }) => {
                let body: ProduceResponse<'_> = answer.body();
                let result = &body.responses[0].partition_responses[0];
                let error = result.error_code;
                let at = (*partition, *round, *first);
                if !error.is_none() {
                    stage.note(format_args!("{partition} #{first}: {error:?}"));
                    self.refused(at, *recipient, error);
                    let lane = self.lanes.get_mut(partition).expect("it was sent");
                    lane.retry_us = stage.now_us + stage.random.below(BACKOFF_US_MAX);
                    return self.brokers.find_leaders(stage);
                }
                self.note(*recipient, (*first, *count), result.base_offset);
                if self.acks == -1 {
                    self.ledger
                        .borrow_mut()
                        .acknowledged_us
                        .insert(*partition, stage.now_us);
                }
                let lane = self.lanes.get_mut(partition).expect("it was sent");
                let is_next = lane.pending.front().is_some_and(|it| it.first == *first);
                if lane.round == *round && is_next {
                    lane.is_known = true;
                    lane.pending.pop_front();
                    lane.sent -= 1;
                }
            }
            Question::Leaders => unreachable!("not asked here"),
        }
    }

    /// A promise was given.
    fn note(&self, recipient: Recipient, (first, count): (u64, usize), base: i64) {
        let mut ledger = self.ledger.borrow_mut();
        let epoch = ledger.response_epoch(recipient);
        for at in 0..count as u64 {
            let id = RecordId {
                producer: self.client,
                number: first + at,
            };
            let offset = base + at as i64;
            let promises = ledger.promises(recipient.key);
            if self.acks == -1 {
                promises.commit(Stored {
                    offset,
                    epoch,
                    key: None,
                    id: Some(id),
                });
                ledger.counts.add("acks=all records", 1);
            } else {
                promises.written.push((offset, id, epoch));
                ledger.counts.add("acks=1 records", 1);
            }
        }
    }

    fn refused(
        &mut self,
        (partition, round, first): (i32, u32, u64),
        recipient: Recipient,
        error: ErrorCode,
    ) {
        let lane = self.lanes.get_mut(&partition).expect("it was sent");
        if lane.round != round {
            return;
        }
        let is_next = lane.pending.front().is_some_and(|it| it.first == first);
        let is_excused = error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER && {
            let mut ledger = self.ledger.borrow_mut();
            let epoch = ledger.response_epoch(recipient);
            let promises = ledger.promises(recipient.key);
            let has_lost = promises.has_lost_since(lane.leader_epoch);
            if has_lost {
                lane.bump_epoch(epoch);
            }
            // A batch behind a refused one is out of order. Without a loss, the first one is so only for a broker
            // that itself responds in a superseded epoch: it lacks what its successor has acknowledged.
            has_lost || !is_next || promises.is_superseded(epoch)
        };
        assert!(
            is_excused || NEWS.contains(&error),
            "producer {}: partition {partition}, record {first}: {error:?}",
            self.client
        );
        lane.begin_anew();
    }

    fn lost(&mut self, node: i32) {
        let lanes = self.lanes.values_mut();
        for lane in lanes.filter(|it| it.sent > 0 && it.to == Some(node)) {
            lane.begin_anew();
        }
    }
}

impl Lane {
    fn add_batch(&mut self, random: &mut Random) {
        let count = random.between(1, 4);
        let lengths = (0..count).map(|_| random.magnitude(16, 300) as usize);
        self.pending.push_back(Batch {
            first: self.next_number,
            lengths: lengths.collect(),
        });
        self.next_number += count;
    }

    fn bump_epoch(&mut self, leader_epoch: i32) {
        self.producer_epoch += 1;
        self.first_number = self.pending[0].first;
        self.leader_epoch = leader_epoch;
        self.is_known = false;
    }

    /// How many batches may be under way.
    fn room(&self, in_flight_max: usize) -> usize {
        let max = if self.is_known { in_flight_max } else { 1 };
        self.pending.len().min(max)
    }

    fn begin_anew(&mut self) {
        self.sent = 0;
        self.round += 1;
    }
}

impl Actor for Producer {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let ledger = self.ledger.clone();
        let heard = self.brokers.told(told, stage, &mut ledger.borrow_mut());
        for heard in heard {
            match heard {
                Heard::Answer(answer) => self.answered(&answer, stage),
                Heard::Lost(node) => {
                    self.lost(node);
                    self.brokers.find_leaders(stage);
                }
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        self.tick(stage);
    }
}
