//! A transactional producer that sends one request per method, and retries only what clients retry.

use crate::broker::{Broker, Topic};
use crate::client::{Client, FETCH, fetch_request, produce_request};
use crate::members::{self, until};
use crate::records::{builder, now_ms};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::*;

pub struct Transactor {
    pub client: Client,
    pub name: Str<'static>,
    pub id: i64,
    pub epoch: i16,
}

pub fn is_final(error: ErrorCode) -> bool {
    ![
        ErrorCode::CONCURRENT_TRANSACTIONS,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ]
    .contains(&error)
}

impl Transactor {
    /// A new instance of a transactional id, whose group has the same name.
    pub fn new(broker: &Broker, name: &str) -> Transactor {
        Transactor::with_timeout(broker, name, 600_000)
    }

    pub fn with_timeout(broker: &Broker, name: &str, transaction_timeout_ms: i32) -> Transactor {
        let (mut client, name) = (broker.client(), Str::from(name.to_owned()));
        for key_type in [0, 1] {
            let request = FindCoordinatorRequest {
                key: name.clone(),
                key_type,
                ..Default::default()
            };
            until(
                || client.call(3, &request),
                |found: &FindCoordinatorResponse| found.error_code.is_none(),
            );
        }
        let request = InitProducerIdRequest {
            transactional_id: Some(name.clone()),
            transaction_timeout_ms,
            ..Default::default()
        };
        let response = until(
            || client.call(5, &request),
            |response: &InitProducerIdResponse| is_final(response.error_code),
        );
        assert_eq!(response.error_code, ErrorCode::NONE);
        Transactor {
            client,
            name,
            id: response.producer_id,
            epoch: response.producer_epoch,
        }
    }

    /// AddPartitionsToTxn as a client.
    pub fn add(&mut self, version: i16, topic: &str, partitions: &[i32]) -> Vec<ErrorCode> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.name.clone(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.into(),
                partitions: partitions.to_vec(),
            }],
            ..Default::default()
        };
        let add = || {
            codes(
                &self
                    .client
                    .call::<AddPartitionsToTxnResponse>(version, &request)
                    .results_by_topic_v3_and_below,
            )
        };
        until(add, |codes| is_final(codes[0]))
    }

    pub fn add_offsets(&mut self, version: i16) -> ErrorCode {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: self.name.clone(),
        };
        until(
            || {
                self.client
                    .call::<AddOffsetsToTxnResponse>(version, &request)
                    .error_code
            },
            |error| is_final(*error),
        )
    }

    /// Writes one record to partition 0.
    pub fn produce(&mut self, version: i16, topic: &Topic, sequence: i32) -> ErrorCode {
        let mut batch = builder()
            .producer(ProducerId(self.id), ProducerEpoch(self.epoch), sequence)
            .transactional();
        batch.push(Timestamp(now_ms()), None, Some(b"value"), &[]);
        let mut request = produce_request(-1, topic, vec![(0, batch.finish())]);
        request.transactional_id = Some(self.name.clone());
        let produce = || {
            self.client
                .call::<ProduceResponse>(version, &request)
                .responses[0]
                .partition_responses[0]
                .error_code
        };
        until(produce, |error| {
            is_final(*error) && *error != ErrorCode::NOT_ENOUGH_REPLICAS
        })
    }

    /// Commits an offset of partition 0 without naming a member.
    pub fn commit_offset(&mut self, version: i16, topic: &Topic, offset: i64) -> ErrorCode {
        self.commit_offset_as(version, topic, offset, ("", -1))
    }

    pub fn commit_offset_as(
        &mut self,
        version: i16,
        topic: &Topic,
        committed_offset: i64,
        (member, generation): (&str, i32),
    ) -> ErrorCode {
        let partitions = vec![TxnOffsetCommitPartition {
            committed_offset,
            ..Default::default()
        }];
        let request = TxnOffsetCommitRequest {
            transactional_id: self.name.clone(),
            group_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            generation_id_or_member_epoch: generation,
            member_id: member.into(),
            group_instance_id: None,
            topics: vec![TxnOffsetCommitTopic {
                name: topic.name.as_str().into(),
                topic_id: topic.id,
                partitions,
            }],
        };
        let commit = || {
            self.client
                .call::<TxnOffsetCommitResponse>(version, &request)
                .topics[0]
                .partitions[0]
                .error_code
        };
        until(commit, |error| is_final(*error))
    }

    /// EndTxn. Adopts the returned epoch, and waits for the markers.
    pub fn end(&mut self, version: i16, committed: bool) -> ErrorCode {
        let request = EndTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        let response = until(
            || self.client.call(version, &request),
            |response: &EndTxnResponse| is_final(response.error_code),
        );
        if response.producer_id >= 0 {
            (self.id, self.epoch) = (response.producer_id, response.producer_epoch);
        }
        until(
            || self.describe(),
            |described| !described.transaction_state.starts_with("Prepare"),
        );
        response.error_code
    }

    pub fn describe(&mut self) -> DescribedTransaction<'static> {
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![self.name.clone()],
        };
        let describe = || {
            self.client
                .call::<DescribeTransactionsResponse>(0, &request)
                .transaction_states
                .remove(0)
        };
        until(describe, |described| is_final(described.error_code))
    }

    /// The group's offset of partition 0.
    pub fn offset(&mut self, topic: &Topic, require_stable: bool) -> Result<i64, ErrorCode> {
        let request = OffsetFetchRequest {
            require_stable,
            ..members::fetch_request(&self.name, topic, &[0])
        };
        let response = until(
            || self.client.call(8, &request),
            |response: &OffsetFetchResponse| is_final(response.groups[0].error_code),
        );
        let partition = &response.groups[0].topics[0].partitions[0];
        if partition.error_code.is_none() {
            Ok(partition.committed_offset)
        } else {
            Err(partition.error_code)
        }
    }

    /// The last stable offset of partition 0, and the first offsets of its aborted transactions.
    pub fn stable(&mut self, topic: &Topic) -> (i64, Vec<i64>) {
        let request = FetchRequest {
            isolation_level: 1,
            ..fetch_request(topic, &[(0, 0)])
        };
        let response = self.client.fetch_all(FETCH, &request).remove(0).response;
        let aborted = response
            .aborted_transactions
            .iter()
            .flatten()
            .map(|aborted| aborted.first_offset);
        (response.last_stable_offset, aborted.collect())
    }
}

pub fn codes(topics: &[AddPartitionsToTxnTopicResult<'_>]) -> Vec<ErrorCode> {
    let partitions = topics.iter().flat_map(|topic| &topic.results_by_partition);
    partitions
        .map(|partition| partition.partition_error_code)
        .collect()
}

/// How a fenced producer is told, in the APIs that learned PRODUCER_FENCED in version 2.
pub fn fenced(version: i16) -> ErrorCode {
    if version < 2 {
        ErrorCode::INVALID_PRODUCER_EPOCH
    } else {
        ErrorCode::PRODUCER_FENCED
    }
}
