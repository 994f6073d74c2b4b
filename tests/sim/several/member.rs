//! Members of a consumer group (KIP-848), of which all but the first come and go. Across coordinators, no two get
//! one partition in one epoch, and in the end they share all partitions.
//!
//! As in Kafka, a group without members and offsets is deleted, and the next one of its name counts its epochs from the start.
//! That takes a tombstone in the coordinator's log.

use super::TOPIC;
use super::brokers::{Brokers, Heard};
use super::ledger::{Ledger, Phase};
use super::plan::Plan;
use crate::network::Told;
use crate::world::{Actor, Stage};
use millstream::batch::{HEADER_BYTES, records, scan};
use millstream::metadata::OFFSETS_TOPIC_NAME;
use millstream::types::PartitionIndex;
use millstream::wire::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ConsumerGroupTopicPartitions,
    ErrorCode, GroupLogRecord, GroupRecord,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The size of the group. No topic has fewer partitions.
pub const MEMBERS: usize = 2;

const GROUP: &str = "members";

/// What the members have been told.
#[derive(Default)]
pub struct Assignments {
    /// The member, by epoch and partition.
    owners: BTreeMap<(i32, i32), Owner>,
    /// The epochs and partitions that were assigned since the last [`Assignments::check`], and whether to another owner.
    unchecked: Vec<((i32, i32), bool)>,
    /// Each member's epoch and number of partitions, since the faults have ended.
    settled: BTreeMap<u32, (i32, usize)>,
}

struct Owner {
    client: u32,
    /// How many groups had reached that epoch when it got the partition.
    groups: usize,
}

impl Assignments {
    /// Checks that a partition's next owner in one epoch belongs to a later group. `read_logs` returns the batches of the
    /// coordinator's replicas.
    pub fn check(&mut self, read_logs: impl FnOnce() -> Vec<Vec<u8>>) {
        if self.unchecked.is_empty() {
            return;
        }
        let logs = read_logs();
        for ((epoch, partition), is_reassigned) in self.unchecked.drain(..) {
            let groups = logs.iter().map(|log| count_groups(log, epoch)).max();
            let owner = self
                .owners
                .get_mut(&(epoch, partition))
                .expect("it was assigned");
            assert!(
                !is_reassigned || groups > Some(owner.groups),
                "two members have partition {partition} in epoch {epoch}"
            );
            owner.groups = owner.groups.max(groups.unwrap_or(0));
        }
    }
}

/// How many groups of this name have reached that epoch.
fn count_groups(log: &[u8], epoch: i32) -> usize {
    let (mut count, mut has_reached) = (0, false);
    for (position, header) in scan(log).filter(|(_, header)| !header.is_control()) {
        for record in records(&log[position + HEADER_BYTES..position + header.size()]) {
            let record = record.expect("a valid record");
            let decoded = GroupRecord::decode(record.key.expect("a key"), record.value);
            if let Ok(GroupLogRecord::Known(GroupRecord::ConsumerGroupMetadata(key, value))) =
                decoded
                && key.group_id == GROUP
            {
                let had_reached = has_reached;
                has_reached = value.is_some_and(|it| had_reached || it.epoch == epoch);
                count += usize::from(has_reached && !had_reached);
            }
        }
    }
    count
}

/// See the module.
pub struct Member {
    client: u32,
    stays: bool,
    partitions: usize,
    /// Kept until it fails, so that deposed coordinators are asked too.
    coordinator: Option<i32>,
    epoch: i32,
    owned: Vec<ConsumerGroupTopicPartitions>,
    brokers: Brokers<()>,
    ledger: Rc<RefCell<Ledger>>,
}

impl Member {
    /// One that has not joined yet.
    pub fn new(client: u32, stays: bool, plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Member {
        Member {
            client,
            stays,
            partitions: plan.partitions as usize,
            coordinator: None,
            epoch: 0,
            owned: Vec::new(),
            brokers: Brokers::new("member", plan, TOPIC),
            ledger,
        }
    }

    fn heartbeat(&mut self, stage: &mut Stage<'_>) -> Option<()> {
        let ledger = self.ledger.borrow();
        let leader = ledger
            .image
            .topic(OFFSETS_TOPIC_NAME)?
            .partitions
            .get(&PartitionIndex(0))?
            .leader;
        let machine = super::cluster::registered_machine(&ledger.image, leader)?;
        let known = self.coordinator.filter(|_| ledger.phase == Phase::Running);
        let host = *self.coordinator.insert(known.unwrap_or(machine as i32 + 1));
        self.brokers
            .asked(host, stage)
            .filter(|pending| *pending == 0)?;
        let leaves = !self.stays
            && self.epoch > 0
            && ledger.phase == Phase::Running
            && stage.random.one_in(6);
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: format!("member-{}", self.client).into(),
            member_epoch: if leaves { -1 } else { self.epoch },
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(self.owned.clone()),
            ..Default::default()
        };
        self.brokers.ask(host, stage, 1, &request, (5_000_000, ()));
        Some(())
    }

    fn on_response(&mut self, response: ConsumerGroupHeartbeatResponse<'_>) {
        match response.error_code {
            ErrorCode::NONE if response.member_epoch > 0 => {
                let before = std::mem::replace(&mut self.epoch, response.member_epoch);
                if let Some(assignment) = response.assignment {
                    self.owned = assignment.topic_partitions;
                }
                self.check_assignment(self.epoch != before);
            }
            ErrorCode::NONE
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::GROUP_ID_NOT_FOUND => {
                (self.epoch, self.owned) = (0, Vec::new());
            }
            ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => self.coordinator = None,
            error => panic!("member {}: {error:?}", self.client),
        }
    }

    fn check_assignment(&self, is_new_epoch: bool) {
        let ledger = &mut *self.ledger.borrow_mut();
        let offsets = ledger
            .image
            .topic(OFFSETS_TOPIC_NAME)
            .map(|topic| (topic.id, 0));
        // A group that has lost records repeats epochs.
        let has_lost = offsets.is_none_or(|key| ledger.promises(key).has_lost());
        let owned = || self.owned.iter().flat_map(|topic| &topic.partitions);
        let Assignments {
            owners,
            unchecked,
            settled,
        } = &mut ledger.assignments;
        for partition in owned() {
            let (key, client) = ((self.epoch, *partition), self.client);
            let mut is_news = is_new_epoch;
            let owner = owners.entry(key).or_insert_with(|| {
                ledger.counts.add("group assignments", 1);
                is_news = true;
                Owner { client, groups: 1 }
            });
            let is_reassigned = std::mem::replace(&mut owner.client, client) != client;
            if (is_news || is_reassigned) && !has_lost {
                unchecked.push((key, is_reassigned));
            }
        }
        if ledger.phase == Phase::Finishing {
            settled.insert(self.client, (self.epoch, owned().count()));
            let shares = || {
                settled
                    .values()
                    .filter(|(epoch, count)| *epoch == self.epoch && *count > 0)
                    .map(|(_, count)| count)
            };
            if (shares().count(), shares().sum()) == (MEMBERS, self.partitions) {
                ledger.done.extend(settled.keys());
            }
        }
    }
}

impl Actor for Member {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let heard = self
            .brokers
            .told(told, stage, &mut self.ledger.borrow_mut());
        for event in heard {
            match event {
                Heard::Answer(answer) => self.on_response(answer.body()),
                Heard::Lost(_) => self.coordinator = None,
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        if !self.brokers.give_late_ones_up(stage).is_empty() {
            self.coordinator = None;
        }
        self.heartbeat(stage);
        let wait_us = stage.random.between(50_000, 600_000);
        stage.after(wait_us, 0);
    }
}
