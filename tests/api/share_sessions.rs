//! A member of a share group as the leader of its partitions sees it. Leaders do not check membership, so tests
//! initialize the group's state themselves and need no group coordinator.

use crate::broker::{Broker, Directory, Topic};
use crate::client::Client;
use crate::members::until;
use crate::records::{Seen, seen};
use crate::settings;
use millstream::wire::{
    DescribeDiagnosticsRequest, DescribeDiagnosticsResponse, ErrorCode, FindCoordinatorRequest,
    FindCoordinatorResponse, Records,
};
use millstream_client::internal::{ExtendedDiagnostics, HEALTH_SECTION, SharePartitionWindow};
use millstream_formats::internal::*;
use std::sync::OnceLock;

pub const NEWEST: i16 = 2;

pub const GAP: i8 = 0;
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// A small state topic, and locks that may be short.
pub const SETTINGS: [&str; 4] = [
    "num.shards=3",
    "share.coordinator.state.topic.num.partitions=3",
    "group.share.min.record.lock.duration.ms=1000",
    "offsets.topic.num.partitions=1",
];

/// First offset, last offset, and one type or one per offset.
pub type Ack<'a> = (i64, i64, &'a [i8]);

/// First offset, last offset and delivery count.
pub type Acquired = (i64, i64, i16);

pub fn broker() -> &'static Broker {
    static SHARED: OnceLock<Broker> = OnceLock::new();
    SHARED.get_or_init(|| crate::broker::lasting(&SETTINGS))
}

pub fn start(directory: &Directory, settings: &[&str]) -> Broker {
    Broker::start(directory, &[&SETTINGS, settings].concat())
}

/// Sets a partition's start offset as a group coordinator does, at the share coordinator that `broker` names.
pub fn initialize(
    broker: &Broker,
    group: &str,
    topic: &Topic,
    partition: i32,
    state_epoch: i32,
    start_offset: i64,
) {
    let find = FindCoordinatorRequest {
        key_type: 2,
        coordinator_keys: vec![format!("{group}:{}:{partition}", topic.id).into()],
        ..Default::default()
    };
    let request = InitializeShareGroupStateRequest {
        group_id: group.into(),
        topics: vec![InitializeStateTopic {
            topic_id: topic.id,
            partitions: vec![InitializeStatePartition {
                partition,
                state_epoch,
                start_offset,
            }],
        }],
    };
    let attempt = || {
        let found = broker
            .client()
            .call::<FindCoordinatorResponse>(6, &find)
            .coordinators
            .remove(0);
        if found.error_code != ErrorCode::NONE {
            return found.error_code;
        }
        let response: InitializeShareGroupStateResponse =
            Client::connect(found.port as u16).call(0, &request);
        response.results[0].partitions[0].error_code
    };
    until(attempt, |error| *error == ErrorCode::NONE);
}

/// A topic, and a group of the same name with these settings that starts at its first record.
pub fn queue(
    broker: &Broker,
    name: &str,
    partitions: i32,
    group_settings: &[(&str, &str)],
) -> Topic {
    let topic = broker.topic(name, partitions);
    for (key, value) in group_settings {
        settings::set(&mut broker.client(), settings::GROUP, name, key, value);
    }
    (0..partitions).for_each(|partition| initialize(broker, name, &topic, partition, 1, 0));
    topic
}

/// The window of the topic's first partition, while it is loaded.
pub fn window(broker: &Broker, topic: &Topic) -> Option<SharePartitionWindow> {
    windows(broker)
        .into_iter()
        .find(|it| it.topic == topic.name && it.partition == 0)
}

pub fn windows(broker: &Broker) -> Vec<SharePartitionWindow> {
    let request = DescribeDiagnosticsRequest {
        sections: HEALTH_SECTION.0,
        group_id: None,
    };
    let response: DescribeDiagnosticsResponse = broker.client().call(0, &request);
    let document: ExtendedDiagnostics = serde_json::from_slice(&response.document).unwrap();
    document.share_partitions
}

pub struct ShareMember {
    pub client: Client,
    pub epoch: i32,
    /// What every fetch is made from.
    pub template: ShareFetchRequest<'static>,
}

pub struct Delivered {
    pub response: ShareFetchResponse<'static>,
    frame: &'static [u8],
}

impl ShareMember {
    /// A member of the topic's group that reads its first `partitions` in the record limit mode.
    pub fn new(broker: &Broker, topic: &Topic, partitions: i32, id: &str) -> ShareMember {
        let partitions = (0..partitions).map(|partition_index| ShareTopicPartition {
            partition_index,
            ..Default::default()
        });
        let template = ShareFetchRequest {
            group_id: Some(topic.name.clone().into()),
            member_id: Some(id.to_owned().into()),
            max_wait_ms: 20_000,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            share_acquire_mode: 1,
            topics: [ShareTopic {
                topic_id: topic.id,
                partitions: partitions.collect(),
            }]
            .into(),
            ..Default::default()
        };
        ShareMember {
            client: broker.client(),
            epoch: 0,
            template,
        }
    }

    /// The session's next fetch, which acknowledges records of the first partition.
    pub fn request(&mut self, max_records: i32, acks: &[Ack<'_>]) -> ShareFetchRequest<'static> {
        let mut request = ShareFetchRequest {
            share_session_epoch: self.epoch,
            max_records,
            ..self.template.clone()
        };
        let batches =
            acks.iter().map(
                |(first_offset, last_offset, types)| ShareAcknowledgementBatch {
                    first_offset: *first_offset,
                    last_offset: *last_offset,
                    acknowledge_types: types.to_vec(),
                },
            );
        request.topics[0].partitions[0].acknowledgement_batches = batches.collect();
        self.epoch += 1;
        request
    }

    pub fn call(&mut self, request: &ShareFetchRequest<'_>) -> Delivered {
        self.client.send(NEWEST, request);
        self.receive()
    }

    pub fn receive(&mut self) -> Delivered {
        let (response, frame) = self.client.receive(NEWEST);
        Delivered { response, frame }
    }

    pub fn fetch(&mut self, max_records: i32, acks: &[Ack<'_>]) -> Delivered {
        let request = self.request(max_records, acks);
        self.call(&request)
    }

    /// Waits for records.
    pub fn take(&mut self, max_records: i32) -> Vec<Acquired> {
        self.fetch(max_records, &[]).acquired()
    }

    /// Takes what is available within a moment.
    pub fn poll(&mut self) -> Vec<Acquired> {
        let request = ShareFetchRequest {
            max_wait_ms: 50,
            ..self.request(500, &[])
        };
        self.call(&request).acquired()
    }

    pub fn acknowledge_request(&mut self, acks: &[Ack<'_>]) -> ShareAcknowledgeRequest<'static> {
        let fetch = self.request(0, acks);
        ShareAcknowledgeRequest {
            group_id: fetch.group_id,
            member_id: fetch.member_id,
            share_session_epoch: fetch.share_session_epoch,
            is_renew_ack: acks.iter().any(|(_, _, types)| types.contains(&RENEW)),
            topics: fetch.topics,
        }
    }

    /// The error of the request, or else of the first partition.
    pub fn send_acknowledge(
        &mut self,
        version: i16,
        request: &ShareAcknowledgeRequest<'_>,
    ) -> ErrorCode {
        let response: ShareAcknowledgeResponse = self.client.call(version, request);
        response
            .responses
            .first()
            .map_or(response.error_code, |topic| topic.partitions[0].error_code)
    }

    pub fn try_acknowledge(&mut self, acks: &[Ack<'_>]) -> ErrorCode {
        let request = self.acknowledge_request(acks);
        self.send_acknowledge(NEWEST, &request)
    }

    #[track_caller]
    pub fn acknowledge(&mut self, acks: &[Ack<'_>]) {
        assert_eq!(self.try_acknowledge(acks), ErrorCode::NONE);
    }
}

impl Delivered {
    pub fn partitions(&self) -> impl Iterator<Item = &ShareFetchPartitionResponse<'static>> {
        assert_eq!(
            self.response.error_code,
            ErrorCode::NONE,
            "{:?}",
            self.response.error_message
        );
        self.response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
    }

    pub fn first(&self) -> &ShareFetchPartitionResponse<'static> {
        self.partitions().next().expect("a partition")
    }

    /// Of all partitions, none of which has an error.
    pub fn acquired(&self) -> Vec<Acquired> {
        let ranges = self.partitions().flat_map(|partition| {
            let errors = (partition.error_code, partition.acknowledge_error_code);
            assert_eq!(errors, (ErrorCode::NONE, ErrorCode::NONE), "{partition:?}");
            &partition.acquired_records
        });
        ranges
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect()
    }

    /// All records in the batches, acquired or not.
    pub fn records(&self) -> Vec<Seen> {
        let records = self
            .partitions()
            .flat_map(|partition| match partition.records {
                Records::Range { start, length } => seen(&self.frame[start..start + length]),
                ref other => panic!("{other:?} in place of records"),
            });
        records.collect()
    }

    pub fn offsets(&self) -> Vec<i64> {
        self.records().iter().map(|record| record.offset).collect()
    }
}
