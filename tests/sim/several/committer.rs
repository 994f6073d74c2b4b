//! A group that commits, from outside and alone: it looks for its coordinator, commits ever larger offsets and looks
//! what is there. When all is over that must be the last offset that was acknowledged, or one whose fate it was never
//! told.

use super::TOPIC;
use super::brokers::{Brokers, Heard, Question};
use super::cluster::host_number;
use super::ledger::{Ledger, PartitionKey, Phase, Recipient};
use super::plan::Plan;
use crate::conversation::Answer;
use crate::network::Told;
use crate::world::{Actor, Stage};
use millstream::metadata::OFFSETS_TOPIC_NAME;
use millstream::wire::{
    ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic, OffsetFetchGroup,
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const PACE_US: u64 = 150_000;

/// What the group may be told without a promise being broken: it looks for its coordinator again.
const NEWS: [ErrorCode; 7] = [
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::INVALID_REPLICATION_FACTOR,
];

/// See the module.
pub struct Committer {
    client: u32,
    coordinator: Option<i32>,
    next: i64,
    /// Acknowledged last.
    last: i64,
    /// The partition and the leader epoch that stored it.
    stored_in: Option<(PartitionKey, i32)>,
    /// Whose fate it was not told: they may still come.
    open: BTreeSet<i64>,
    brokers: Brokers<What>,
    ledger: Rc<RefCell<Ledger>>,
}

enum What {
    Coordinator,
    Commit(i64, Recipient),
    Fetch(Recipient),
}

impl Committer {
    /// Nothing is committed yet.
    pub fn new(client: u32, plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Committer {
        Committer {
            client,
            coordinator: None,
            next: 0,
            last: -1,
            stored_in: None,
            open: BTreeSet::new(),
            brokers: Brokers::new(&format!("committer-{client}"), plan, TOPIC),
            ledger,
        }
    }

    fn group(&self) -> String {
        format!("group-{}", self.client)
    }

    fn tick(&mut self, stage: &mut Stage<'_>) {
        if !self.brokers.give_late_ones_up(stage).is_empty() {
            self.coordinator = None;
        }
        if self.brokers.topic.is_none() {
            self.brokers.find_leaders(stage);
        } else {
            self.go_on(stage);
        }
        let wait_us = stage.random.between(1_000, PACE_US * 2);
        stage.after(wait_us, 0);
    }

    fn go_on(&mut self, stage: &mut Stage<'_>) {
        let node = match self.coordinator {
            Some(node) => node,
            None => self.brokers.any(stage),
        };
        if self.brokers.asked(node, stage) != Some(0) {
            return;
        }
        if self.coordinator.is_none() {
            let request = FindCoordinatorRequest {
                coordinator_keys: vec![self.group().into()],
                ..Default::default()
            };
            let what = (0, What::Coordinator);
            return self.brokers.ask(node, stage, 4, &request, what);
        }
        let phase = self.ledger.borrow().phase;
        match phase {
            Phase::Running => self.commit(node, stage),
            Phase::Finishing => self.fetch(node, stage),
        }
    }

    fn commit(&mut self, node: i32, stage: &mut Stage<'_>) {
        let offset = self.next;
        self.next += 1;
        self.open.insert(offset);
        let request = OffsetCommitRequest {
            group_id: self.group().into(),
            topics: vec![OffsetCommitTopic {
                name: TOPIC.into(),
                partitions: vec![OffsetCommitPartition {
                    partition_index: 0,
                    committed_offset: offset,
                    committed_metadata: Some("".into()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let what = (5_000_000, What::Commit(offset, self.recipient(node)));
        self.brokers.ask(node, stage, 8, &request, what);
    }

    fn recipient(&self, node: i32) -> Recipient {
        let ledger = self.ledger.borrow();
        let topic = ledger
            .image
            .topic(OFFSETS_TOPIC_NAME)
            .expect("there is a coordinator");
        ledger.recipient(node, (topic.id, 0))
    }

    fn fetch(&mut self, node: i32, stage: &mut Stage<'_>) {
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchGroup {
                group_id: self.group().into(),
                topics: Some(vec![OffsetFetchTopic {
                    name: TOPIC.into(),
                    partition_indexes: vec![0],
                    ..Default::default()
                }]),
                ..Default::default()
            }],
            ..Default::default()
        };
        let what = (0, What::Fetch(self.recipient(node)));
        self.brokers.ask(node, stage, 8, &request, what);
    }

    fn answered(&mut self, answer: &Answer<Question<What>>) {
        let Question::Own(what) = &answer.asked.what else {
            unreachable!("not asked here")
        };
        match what {
            What::Coordinator => {
                let body: FindCoordinatorResponse<'_> = answer.body();
                let found = &body.coordinators[0];
                if self.is_well(found.error_code) {
                    self.coordinator = Some(host_number(&found.host));
                }
            }
            What::Commit(offset, recipient) => {
                let body: OffsetCommitResponse<'_> = answer.body();
                if self.is_well(body.topics[0].partitions[0].error_code) {
                    self.open.remove(offset);
                    self.last = *offset;
                    let mut ledger = self.ledger.borrow_mut();
                    self.stored_in = Some((recipient.key, ledger.response_epoch(*recipient)));
                    ledger.counts.add("offset commits", 1);
                }
            }
            What::Fetch(recipient) => {
                let body: OffsetFetchResponse<'_> = answer.body();
                let group = &body.groups[0];
                if !self.is_well(group.error_code) {
                    return;
                }
                let found = &group.topics[0].partitions[0];
                if !self.is_well(found.error_code) {
                    return;
                }
                // As in Kafka, a deposed coordinator responds from its own state until it learns of its successor.
                let is_deposed = {
                    let mut ledger = self.ledger.borrow_mut();
                    let epoch = ledger.response_epoch(*recipient);
                    ledger.promises(recipient.key).is_superseded(epoch)
                };
                if is_deposed {
                    self.coordinator = None;
                    return;
                }
                let offset = found.committed_offset;
                let may_be_lost = self.stored_in.is_some_and(|(key, epoch)| {
                    self.ledger.borrow_mut().promises(key).has_lost_since(epoch)
                });
                assert!(
                    offset == self.last
                        || may_be_lost && offset < self.last
                        || self.open.contains(&offset),
                    "group {}: {offset} is committed, though {} was acknowledged",
                    self.client,
                    self.last
                );
                self.ledger.borrow_mut().done.insert(self.client);
            }
        }
    }

    /// Whether it went well. An error must be one that clients are used to.
    fn is_well(&mut self, error: ErrorCode) -> bool {
        if !error.is_none() {
            assert!(NEWS.contains(&error), "group {}: {error:?}", self.client);
            self.coordinator = None;
        }
        error.is_none()
    }
}

impl Actor for Committer {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let ledger = self.ledger.clone();
        let heard = self.brokers.told(told, stage, &mut ledger.borrow_mut());
        for heard in heard {
            match heard {
                Heard::Answer(answer) => self.answered(&answer),
                Heard::Lost(node) if self.coordinator == Some(node) => self.coordinator = None,
                Heard::Lost(_) => {}
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        self.tick(stage);
    }
}
