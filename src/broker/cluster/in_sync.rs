//! What leaders on all shards ask the controller for: other in-sync sets (AlterPartition). One request is under
//! way at a time; what comes meanwhile goes together into the next.

use super::Question;
use super::link::{Link, Request};
use super::peers::{PeerContext, Peers};
use crate::controller::brokers::{alteration, alteration_result};
use crate::mail::{Answer, Outbox};
use crate::replica::{ChangeAnswer, IsrChange};
use crate::sorted::SortedMap;
use crate::types::{NodeId, PartitionId, ReturnTo};
use crate::wire::{AlterPartitionRequest, AlterPartitionResponse, AlterPartitionTopic, ErrorCode};

/// Partitions in one request. Shard 0 handles its response in one piece, at a few microseconds for each.
const PARTITIONS_PER_REQUEST_MAX: usize = 500;

/// A change that a leader wants.
#[derive(Debug)]
pub struct Proposal {
    /// Where the answer goes.
    pub from: ReturnTo,
    /// The partition.
    pub id: PartitionId,
    /// Its in-sync set as it is to be.
    pub change: IsrChange,
}

impl Proposal {
    pub(super) fn answer(&self, answer: ChangeAnswer, out: &mut Outbox) {
        let answer = Answer::InSyncSet {
            id: self.id,
            partition_epoch: self.change.partition_epoch,
            answer,
        };
        out.answer(self.from, answer);
    }
}

/// The changes that are to be asked for.
#[derive(Default)]
pub(super) struct InSyncSets {
    waiting: SortedMap<PartitionId, Proposal>,
    is_asked: bool,
}

impl InSyncSets {
    pub(super) fn add(&mut self, proposal: Proposal) {
        // A newer wish for the same partition takes the place of one that was not asked for.
        self.waiting.insert(proposal.id, proposal);
    }

    /// Asks the active controller for the changes that wait.
    pub(super) fn ask(
        &mut self,
        (node, broker_epoch): (NodeId, i64),
        link: &mut Link,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if self.is_asked || self.waiting.is_empty() {
            return;
        }
        let waiting = std::iter::from_fn(|| self.waiting.pop_first());
        let batch = waiting.take(PARTITIONS_PER_REQUEST_MAX);
        let proposals: Vec<Proposal> = batch.map(|(_, proposal)| proposal).collect();
        let mut topics: Vec<AlterPartitionTopic> = Vec::new();
        for Proposal { id, change, .. } in &proposals {
            let partition = alteration(*id, change);
            match topics.last_mut() {
                Some(topic) if topic.topic_id == id.topic => topic.partitions.push(partition),
                _ => topics.push(AlterPartitionTopic {
                    topic_id: id.topic,
                    partitions: vec![partition],
                }),
            }
        }
        let request = AlterPartitionRequest {
            broker_id: node.0,
            broker_epoch,
            topics,
        };
        self.is_asked = true;
        let question = Question::InSyncSets(proposals);
        link.send(Request::AlterPartition(request), question, peers, context);
    }

    /// The controller has answered.
    pub(super) fn answered(
        &mut self,
        proposals: &[Proposal],
        response: &AlterPartitionResponse,
        out: &mut Outbox,
    ) {
        self.is_asked = false;
        let mut results = SortedMap::new();
        for topic in &response.topics {
            for result in &topic.partitions {
                results.insert((topic.topic_id, result.partition_index), result);
            }
        }
        for proposal in proposals {
            let key = (proposal.id.topic, proposal.id.index.0);
            let answer = match response.error_code {
                ErrorCode::NONE => alteration_result(results.get(&key).copied()),
                error => ChangeAnswer::Refused(error.0),
            };
            proposal.answer(answer, out);
        }
    }

    /// The controller has not answered.
    pub(super) fn lost(&mut self, proposals: &[Proposal], out: &mut Outbox) {
        self.is_asked = false;
        for proposal in proposals {
            proposal.answer(ChangeAnswer::Lost, out);
        }
    }
}
