//! A transactional producer's requests, as values that can be sent again later.

use super::COORDINATORS;
use super::client::{Context, Response, Target};
use crate::history::RecordId;
use crate::records;
use crate::several::TOPIC;
use millstream::batch::Builder;
use millstream::metadata::{OFFSETS_TOPIC_NAME, coordinating_partition};
use millstream::txn;
use millstream::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::*;

/// The timeout of every transaction.
pub const TIMEOUT_MS: i32 = 2_500;
/// The id and epoch of a producer that starts.
pub const NO_PRODUCER: (i64, i16) = (-1, -1);

/// What a request asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// InitProducerId.
    Init,
    /// AddPartitionsToTxn.
    AddPartition(i32),
    /// Produce: partition, sequence and record.
    Produce(i32, i32, RecordId),
    /// AddOffsetsToTxn.
    AddOffsets,
    /// TxnOffsetCommit.
    CommitOffset(i64),
    /// EndTxn with a commit.
    Commit,
    /// EndTxn with an abort.
    Abort,
}

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// The number of its transactional id and group.
    pub worker: u32,
    /// Producer id and epoch.
    pub producer: (i64, i16),
    /// Whether it follows transaction version 2.
    pub bumps_epoch: bool,
    /// What it asks for.
    pub action: Action,
}

/// A worker's group, and the partition of its coordinator.
pub fn group(worker: u32) -> (String, Target) {
    let group = format!("group-{worker}");
    let index = coordinating_partition(&group, COORDINATORS);
    (group, (OFFSETS_TOPIC_NAME, index.0))
}

impl Request {
    /// Returns whether there was a connection to send it on.
    pub fn send(&self, context: &mut Context<'_, '_>) -> bool {
        let transactional_id = Str::from(format!("worker-{}", self.worker));
        let coordinator = (
            txn::TOPIC_NAME,
            coordinating_partition(&transactional_id, COORDINATORS).0,
        );
        let (group_id, group_coordinator) = group(self.worker);
        let (producer_id, producer_epoch) = self.producer;
        // Each API's first version with epoch bumps follows its last one without.
        let newer = i16::from(self.bumps_epoch);
        let sent = match self.action {
            Action::Init => {
                let request = InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: TIMEOUT_MS,
                    producer_id,
                    producer_epoch,
                };
                context.send(coordinator, 5, &request)
            }
            Action::AddPartition(index) => {
                let request = AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: transactional_id,
                    v3_and_below_producer_id: producer_id,
                    v3_and_below_producer_epoch: producer_epoch,
                    v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                        name: TOPIC.into(),
                        partitions: vec![index],
                    }],
                    ..Default::default()
                };
                context.send(coordinator, 3, &request)
            }
            Action::Produce(index, sequence, id) => {
                let mut batch = Builder::new(Offset(0), LeaderEpoch(-1))
                    .producer(
                        ProducerId(producer_id),
                        ProducerEpoch(producer_epoch),
                        sequence,
                    )
                    .transactional();
                let value = records::value(id, 0);
                batch.push(
                    Timestamp(context.stage.wall_ms()),
                    Some(&value),
                    Some(&value),
                    &[],
                );
                let partition = ProducePartition {
                    index,
                    records: Records::Bytes(batch.finish().into()),
                };
                let topic = ProduceTopic {
                    name: TOPIC.into(),
                    partition_data: vec![partition].into(),
                    ..Default::default()
                };
                let request = ProduceRequest {
                    transactional_id: Some(transactional_id),
                    acks: -1,
                    timeout_ms: 1_000,
                    topic_data: vec![topic].into(),
                };
                context.send((TOPIC, index), 11 + newer, &request)
            }
            Action::AddOffsets => {
                let request = AddOffsetsToTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    group_id: group_id.into(),
                };
                context.send(coordinator, 4, &request)
            }
            Action::CommitOffset(committed_offset) => {
                let partitions = vec![TxnOffsetCommitPartition {
                    committed_offset,
                    ..Default::default()
                }];
                let topics = vec![TxnOffsetCommitTopic {
                    name: TOPIC.into(),
                    partitions,
                    ..Default::default()
                }];
                let request = TxnOffsetCommitRequest {
                    transactional_id,
                    group_id: group_id.into(),
                    producer_id,
                    producer_epoch,
                    topics,
                    ..Default::default()
                };
                context.send(group_coordinator, 4 + newer, &request)
            }
            Action::Commit | Action::Abort => {
                let request = EndTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    committed: self.action == Action::Commit,
                };
                context.send(coordinator, 4 + newer, &request)
            }
        };
        sent.is_some()
    }

    /// The response's error, and the producer id and epoch to continue with.
    pub fn result(
        &self,
        response: &Response,
        context: &Context<'_, '_>,
    ) -> (ErrorCode, (i64, i16)) {
        let mut producer = self.producer;
        let error = match self.action {
            Action::Init => {
                let body: InitProducerIdResponse = response.body();
                producer = (body.producer_id, body.producer_epoch);
                body.error_code
            }
            Action::AddPartition(_) => {
                let body: AddPartitionsToTxnResponse<'_> = response.body();
                body.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            }
            Action::Produce(..) => {
                response.body::<ProduceResponse<'_>>().responses[0].partition_responses[0]
                    .error_code
            }
            Action::AddOffsets => response.body::<AddOffsetsToTxnResponse>().error_code,
            Action::CommitOffset(_) => {
                response.body::<TxnOffsetCommitResponse<'_>>().topics[0].partitions[0].error_code
            }
            Action::Commit | Action::Abort => {
                let body: EndTxnResponse = response.body();
                if self.bumps_epoch {
                    producer = (body.producer_id, body.producer_epoch);
                }
                body.error_code
            }
        };
        context
            .stage
            .note(format_args!("{self:?}: {error:?} {producer:?}"));
        (error, producer)
    }
}
