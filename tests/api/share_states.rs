//! A client of the share coordinator that plays a group coordinator and a partition's leader.

use crate::broker::{Broker, Directory, Topic};
use crate::client::Client;
use crate::members::{FIND, until};
use crate::metadata;
use crate::transactor::is_final;
use millstream::batch::{HEADER_BYTES, records, scan};
use millstream::types::Uuid;
use millstream::wire::*;
use millstream_formats::internal::*;

pub const STATE_TOPIC: &str = "__share_group_state";
pub const GROUP: &str = "share:group";
pub const ONE_COORDINATOR: &str = "share.coordinator.state.topic.num.partitions=1";

pub const AVAILABLE: i8 = 0;
pub const ACKNOWLEDGED: i8 = 2;
pub const ARCHIVED: i8 = 4;

/// First and last offset, state, delivery count.
pub type Batch = (i64, i64, i8, i16);

/// A broker with one share coordinator.
pub fn start(directory: &Directory, settings: &[&str]) -> Broker {
    Broker::start(
        directory,
        &[&["num.shards=2", ONE_COORDINATOR], settings].concat(),
    )
}

pub fn find(client: &mut Client, key: &str) -> FindCoordinatorResult<'static> {
    let request = FindCoordinatorRequest {
        key_type: 2,
        coordinator_keys: vec![key.to_owned().into()],
        ..Default::default()
    };
    let mut response: FindCoordinatorResponse = client.call(FIND, &request);
    response.coordinators.remove(0)
}

/// One share partition of [`GROUP`], and a connection to its coordinator.
pub struct SharePartition {
    pub client: Client,
    pub topic_id: Uuid,
    pub partition: i32,
    pub state_epoch: i32,
    pub leader_epoch: i32,
}

impl SharePartition {
    /// Waits until its coordinator is loaded.
    pub fn new(broker: &Broker, topic: &Topic, partition: i32) -> SharePartition {
        let key = format!("{GROUP}:{}:{partition}", topic.id);
        let connect = || {
            let found = find(&mut broker.client(), &key);
            let mut share = SharePartition {
                client: Client::connect(u16::try_from(found.port).ok()?),
                topic_id: topic.id,
                partition,
                state_epoch: 1,
                leader_epoch: 0,
            };
            is_final(share.summary(1).error_code).then_some(share)
        };
        let mut connected = None;
        let attempt = || {
            connected = connect();
            connected.is_some()
        };
        until(attempt, |is_connected| *is_connected);
        connected.expect("it is connected")
    }

    /// The same, initialized.
    pub fn starting_at(
        broker: &Broker,
        topic: &Topic,
        partition: i32,
        start: i64,
    ) -> SharePartition {
        let mut share = SharePartition::new(broker, topic, partition);
        let error = until(|| share.initialize(start), |error| is_final(*error));
        assert_eq!(error, ErrorCode::NONE);
        share
    }

    pub fn initialize(&mut self, start_offset: i64) -> ErrorCode {
        let request = InitializeShareGroupStateRequest {
            group_id: GROUP.into(),
            topics: vec![InitializeStateTopic {
                topic_id: self.topic_id,
                partitions: vec![InitializeStatePartition {
                    partition: self.partition,
                    state_epoch: self.state_epoch,
                    start_offset,
                }],
            }],
        };
        let response: InitializeShareGroupStateResponse = self.client.call(0, &request);
        self.only_error(&response.results)
    }

    pub fn read(&mut self) -> ReadStatePartitionResult<'static> {
        let request = ReadShareGroupStateRequest {
            group_id: GROUP.into(),
            topics: self.read_topics(),
        };
        let mut response: ReadShareGroupStateResponse = self.client.call(0, &request);
        response.results[0].partitions.remove(0)
    }

    /// The start offset and the batches.
    pub fn state(&mut self) -> (i64, Vec<Batch>) {
        let read = until(|| self.read(), |read| is_final(read.error_code));
        assert_eq!(read.error_code, ErrorCode::NONE);
        let batches = read.state_batches.iter();
        let batches = batches.map(|it| {
            (
                it.first_offset,
                it.last_offset,
                it.delivery_state,
                it.delivery_count,
            )
        });
        (read.start_offset, batches.collect())
    }

    pub fn change(&self, start_offset: i64, batches: &[Batch]) -> WriteStatePartition {
        let batches = batches.iter().map(|batch| ShareStateBatch {
            first_offset: batch.0,
            last_offset: batch.1,
            delivery_state: batch.2,
            delivery_count: batch.3,
        });
        WriteStatePartition {
            partition: self.partition,
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset,
            delivery_complete_count: 0,
            state_batches: batches.collect(),
            ..Default::default()
        }
    }

    pub fn write(&mut self, start_offset: i64, batches: &[Batch]) -> ErrorCode {
        self.write_all(1, vec![self.change(start_offset, batches)])
    }

    pub fn write_all(&mut self, version: i16, partitions: Vec<WriteStatePartition>) -> ErrorCode {
        let request = WriteShareGroupStateRequest {
            group_id: GROUP.into(),
            topics: vec![WriteStateTopic {
                topic_id: self.topic_id,
                partitions,
            }],
        };
        let response: WriteShareGroupStateResponse = self.client.call(version, &request);
        self.only_error(&response.results)
    }

    pub fn delete(&mut self) -> ErrorCode {
        let request = DeleteShareGroupStateRequest {
            group_id: GROUP.into(),
            topics: vec![DeleteStateTopic {
                topic_id: self.topic_id,
                partitions: vec![DeleteStatePartition {
                    partition: self.partition,
                }],
            }],
        };
        let response: DeleteShareGroupStateResponse = self.client.call(0, &request);
        self.only_error(&response.results)
    }

    pub fn summary(&mut self, version: i16) -> StateSummaryPartitionResult<'static> {
        let request = ReadShareGroupStateSummaryRequest {
            group_id: GROUP.into(),
            topics: self.read_topics(),
        };
        let mut response: ReadShareGroupStateSummaryResponse = self.client.call(version, &request);
        response.results[0].partitions.remove(0)
    }

    pub fn read_topics(&self) -> Vec<ReadStateTopic> {
        vec![ReadStateTopic {
            topic_id: self.topic_id,
            partitions: vec![ReadStatePartition {
                partition: self.partition,
                leader_epoch: self.leader_epoch,
            }],
        }]
    }

    fn only_error(&self, results: &[ShareStateTopicResult<'_>]) -> ErrorCode {
        let [
            ShareStateTopicResult {
                topic_id,
                partitions,
            },
        ] = results
        else {
            panic!("{results:?}")
        };
        assert_eq!((*topic_id, partitions.len()), (self.topic_id, 1));
        assert_eq!(partitions[0].partition, self.partition);
        partitions[0].error_code
    }
}

pub fn state_topic(client: &mut Client) -> (Topic, MetadataTopicResponse<'static>) {
    let request = metadata::by_name(&[STATE_TOPIC], false);
    let mut response: MetadataResponse = client.call(12, &request);
    let described = response.topics.remove(0);
    let topic = Topic {
        name: STATE_TOPIC.into(),
        id: described.topic_id,
    };
    (topic, described)
}

/// The keys and values in a partition of `__share_group_state` that has not been pruned.
pub fn state_records(client: &mut Client, partition: i32) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let (topic, _) = state_topic(client);
    let bytes = client.fetch(&topic, partition, 0).records;
    let bodies = scan(bytes).map(|(at, header)| &bytes[at + HEADER_BYTES..at + header.size()]);
    let all = bodies.flat_map(records).map(Result::unwrap);
    all.map(|record| {
        (
            record.key.unwrap().to_vec(),
            record.value.map(<[u8]>::to_vec),
        )
    })
    .collect()
}
