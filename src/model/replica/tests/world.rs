//! The world of the model: logs in memory, links that lose what is on them, and a small controller.
//!
//! Fault model: messages of one connection keep their order, those of several do not. A lost connection loses what is
//! on it, in both directions. A crash may lose the end of a log that was not flushed. But one member of the in-sync set
//! and the eligible replicas always has all of its log: no replication survives less. The controller does not fail.
//! Each broker learns of the metadata late, but in order.

use super::{Registered, broker, mix, partition};
use crate::metadata::{NO_LEADER, Partition};
use crate::mutation::{Mutation, planted};
use crate::replica::{ChangeAnswer, EpochEnd, IsrChange, Position};
use crate::types::{LeaderEpoch, NodeId, Offset};
use std::rc::Rc;

pub const PARTITIONS: usize = 2;

/// A record. `chain` is a digest of it and of all before it, so that equal ones end equal logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record {
    pub epoch: LeaderEpoch,
    pub value: u64,
    pub chain: u64,
}

/// A replica's log.
#[derive(Default, Debug)]
pub struct Log {
    /// From offset 0 on. Those before `start` are deleted and kept for their digests.
    pub records: Vec<Record>,
    pub start: usize,
    /// For each leader epoch, where it began.
    epochs: Vec<(LeaderEpoch, usize)>,
    /// So many records survive a crash.
    pub flushed: usize,
    pub high_watermark: usize,
}

impl Log {
    pub fn end(&self) -> Offset {
        super::offset(self.records.len())
    }

    /// Whether it begins with these records, those before `deleted` left out.
    pub fn holds(&self, records: &[Record], deleted: usize) -> bool {
        let count = records.len();
        let Some(own) = self.records.get(..count) else {
            return false;
        };
        let is_same =
            |(own, other): (&Record, &Record)| (own.epoch, own.value) == (other.epoch, other.value);
        let from = deleted.max(self.start).min(count);
        own.last().map(|it| it.chain) == records.last().map(|it| it.chain)
            || own[from..].iter().zip(&records[from..]).all(is_same)
    }

    pub fn append(&mut self, epoch: LeaderEpoch, value: u64) {
        self.begin_epoch(epoch);
        let before = self.records.last().map_or(0, |last| last.chain);
        let chain = mix(before ^ mix(value ^ (epoch.0 as u64) << 48));
        self.records.push(Record {
            epoch,
            value,
            chain,
        });
    }

    /// What is written from now on is of this epoch. Others that begin as late have no records and give way, even newer
    /// ones: a leader without records may be followed by one that has older ones.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        if self.epochs.last().is_none_or(|(last, _)| *last != epoch) {
            let end = self.records.len();
            let precedes = |(it, start): &(LeaderEpoch, usize)| *it < epoch && *start < end;
            self.epochs.retain(precedes);
            self.epochs.push((epoch, end));
        }
    }

    /// Deletes what lies before this offset, all of it committed.
    pub fn delete_before(&mut self, start: usize) {
        if start > self.start {
            let in_force = self.epochs.partition_point(|(_, it)| *it <= start);
            self.epochs.drain(..in_force.saturating_sub(1));
            if let Some((_, first)) = self.epochs.first_mut() {
                *first = start.max(*first);
            }
            self.start = start;
            self.flushed = self.flushed.max(start);
        }
    }

    /// Begins anew at an offset, before which `committed` is deleted.
    pub fn begin_at(&mut self, committed: &[Record]) {
        *self = Log {
            records: committed.to_vec(),
            start: committed.len(),
            epochs: Vec::new(),
            flushed: committed.len(),
            high_watermark: committed.len(),
        };
    }

    pub fn cut(&mut self, to: usize) {
        self.start = self.start.min(to);
        self.records.truncate(to);
        self.epochs.retain(|(_, start)| *start < to);
        self.flushed = self.flushed.min(to);
        self.high_watermark = self.high_watermark.min(to);
    }

    pub fn epoch_end(&self, epoch: LeaderEpoch) -> EpochEnd {
        let known = self.epochs.partition_point(|(it, _)| *it <= epoch);
        let next = self.epochs.get(known).map(|(_, start)| *start);
        match (known, next) {
            (0, None) => EpochEnd::UNKNOWN,
            (0, Some(start)) => EpochEnd {
                epoch,
                end: super::offset(start),
            },
            (_, None) if self.epochs[known - 1].0 < epoch => EpochEnd::UNKNOWN,
            (_, next) => EpochEnd {
                epoch: self.epochs[known - 1].0,
                end: next.map_or(self.end(), super::offset),
            },
        }
    }

    pub fn position(&self) -> Position {
        let last = self.records[self.start..].last();
        Position {
            end: self.end(),
            last_epoch: last.map_or(LeaderEpoch::UNKNOWN, |last| last.epoch),
            log_start: super::offset(self.start),
            high_watermark: super::offset(self.high_watermark),
        }
    }
}

/// The metadata at one moment.
#[derive(Clone, Debug)]
pub struct Metadata {
    pub partitions: [Partition; PARTITIONS],
    pub brokers: Registered,
}

/// Elects, fences and decides about in-sync sets, by Kafka's rules (KIP-497, KIP-903, KIP-966).
pub struct Controller {
    pub now: Metadata,
    /// What the brokers learn, one after the other.
    pub history: Vec<Rc<Metadata>>,
    min_insync: usize,
    epochs: i64,
}

impl Controller {
    pub fn new(nodes: usize, min_insync: usize) -> Controller {
        let ids: Vec<i32> = (0..nodes as i32).collect();
        let mut brokers = Registered::default();
        for id in ids.iter().copied().map(NodeId) {
            let mut registered = broker(id, 0);
            registered.fenced = false;
            brokers.0.insert(id, registered);
        }
        let partitions = std::array::from_fn(|at| {
            let mut replicas = ids.clone();
            replicas.rotate_left(at);
            partition(&replicas)
        });
        let now = Metadata {
            partitions,
            brokers,
        };
        Controller {
            history: vec![Rc::new(now.clone())],
            now,
            min_insync: min_insync.min(nodes),
            epochs: 0,
        }
    }

    /// The same controller, to try something on.
    pub fn trial(&self) -> Controller {
        Controller {
            now: self.now.clone(),
            history: Vec::new(),
            ..*self
        }
    }

    fn publish(&mut self) {
        self.history.push(Rc::new(self.now.clone()));
    }

    fn is_active(&self, id: NodeId) -> bool {
        self.now.brokers.0.get(&id).is_some_and(|it| it.is_active())
    }

    /// The in-sync set of a partition becomes this one, and leads on, or another of it, or an eligible replica.
    fn change(&mut self, at: usize, isr: Vec<NodeId>, prefer: Option<NodeId>) {
        let before = self.now.partitions[at].clone();
        let leads = |id: &NodeId| self.is_active(*id);
        let mut after = before.clone();
        after.isr = isr;
        after.elr = match after.isr.len() >= self.min_insync {
            true => Vec::new(),
            false => { before.replicas.iter() }
                .filter(|id| before.elr.contains(id) || before.isr.contains(id))
                .filter(|id| !after.isr.contains(id))
                .copied()
                .collect(),
        };
        let stays = after.isr.contains(&before.leader) && leads(&before.leader);
        let in_sync = after.replicas.iter().filter(|id| after.isr.contains(id));
        let leader = prefer
            .filter(|id| after.isr.contains(id) && leads(id))
            .or(stays.then_some(before.leader))
            .or_else(|| in_sync.copied().find(leads))
            .or_else(|| after.elr.iter().copied().find(leads));
        after.leader = leader.unwrap_or(NO_LEADER);
        if let Some(leader) = leader
            && !after.isr.contains(&leader)
        {
            after.isr = vec![leader];
            after.elr.retain(|id| *id != leader);
        }
        if after.leader != before.leader {
            after.leader_epoch.0 += 1;
        }
        if after != before {
            after.partition_epoch += 1;
            self.now.partitions[at] = after;
        }
    }

    pub fn fence(&mut self, id: NodeId) {
        self.now.brokers.0.get_mut(&id).expect("registered").fenced = true;
        for at in 0..PARTITIONS {
            let mut isr = self.now.partitions[at].isr.clone();
            isr.retain(|it| *it != id);
            self.change(at, isr, None);
        }
        self.publish();
    }

    pub fn unfence(&mut self, id: NodeId) {
        self.now.brokers.0.get_mut(&id).expect("registered").fenced = false;
        for at in 0..PARTITIONS {
            if self.now.partitions[at].leader == NO_LEADER {
                let isr = self.now.partitions[at].isr.clone();
                self.change(at, isr, None);
            }
        }
        self.publish();
    }

    /// Another member of the in-sync set leads, if it can.
    pub fn prefer(&mut self, at: usize, leader: NodeId) {
        let isr = self.now.partitions[at].isr.clone();
        self.change(at, isr, Some(leader));
        self.publish();
    }

    /// A broker begins anew. One that may have lost the end of its logs is eligible for nothing.
    pub fn register(&mut self, id: NodeId, lost: bool) -> i64 {
        self.fence(id);
        if lost && !planted(Mutation::EligibleTakenBlindly) {
            for partition in &mut self.now.partitions {
                if partition.elr.contains(&id) {
                    partition.elr.retain(|it| *it != id);
                    partition.partition_epoch += 1;
                }
            }
        }
        self.epochs += 1;
        self.now.brokers.0.insert(id, broker(id, self.epochs));
        self.publish();
        self.epochs
    }

    /// AlterPartition.
    pub fn alter(
        &mut self,
        from: NodeId,
        epoch: i64,
        at: usize,
        asked: &IsrChange,
    ) -> ChangeAnswer {
        let registered = &self.now.brokers.0;
        let partition = &self.now.partitions[at];
        let blind = planted(Mutation::InSyncWithoutEpochs);
        let outdated = asked.partition_epoch < partition.partition_epoch;
        let ineligible = asked.isr.iter().any(|it| {
            let broker = registered.get(&it.id).expect("registered");
            !broker.is_active()
                || !blind && it.broker_epoch != -1 && it.broker_epoch != broker.epoch
        });
        let error = if registered[&from].epoch != epoch {
            Some(77)
        } else if asked.leader_epoch < partition.leader_epoch {
            Some(74)
        } else if outdated && !blind {
            Some(95)
        } else if partition.leader != from || asked.isr.iter().all(|it| it.id != from) {
            Some(42)
        } else if ineligible {
            Some(107)
        } else {
            None
        };
        if let Some(code) = error {
            return ChangeAnswer::Refused(code);
        }
        self.change(at, asked.isr.iter().map(|it| it.id).collect(), None);
        self.publish();
        let partition = &self.now.partitions[at];
        ChangeAnswer::Changed {
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.clone(),
        }
    }
}
