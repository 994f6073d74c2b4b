//! Requests for one topic, and what their responses say.

use millstream::batch::{self, Builder, Header};
use millstream::sys;
use millstream::types::{LeaderEpoch, Offset};
use millstream::wire::{
    self, Body, CreateTopic, CreateTopicsRequest, CreateTopicsResponse, ErrorCode, FetchPartition,
    FetchRequest, FetchResponse, FetchTopic, ProducePartition, ProduceRequest, ProduceResponse,
    ProduceTopic, Records,
};

pub const TOPIC: &str = "orders";
pub const PARTITIONS: i32 = 6;
/// Longer than any test waits, so that only records end a long poll.
const TIMEOUT_MS: i32 = 3_600_000;

/// A request with its length.
fn encode<'a>(version: i16, body: &impl Body<'a>) -> Vec<u8> {
    let frame = wire::encode_request(version, 1, Some("released"), body).unwrap();
    frame.bytes.to_vec()
}

/// Takes a response with its length.
fn decode<'a, B: Body<'a>>(version: i16, frame: &'a [u8]) -> B {
    wire::decode_response([&frame[4..]], version).unwrap().1
}

pub fn create_topic() -> Vec<u8> {
    let topic = CreateTopic {
        name: TOPIC.into(),
        num_partitions: PARTITIONS,
        replication_factor: 1,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        validate_only: false,
    };
    encode(7, &request)
}

pub fn created(frame: &[u8]) -> ErrorCode {
    decode::<CreateTopicsResponse>(7, frame).topics[0].error_code
}

pub fn batch_of(value: &str) -> Vec<u8> {
    let mut builder = Builder::new(Offset(0), LeaderEpoch(-1));
    builder.push(sys::clock().wall, None, Some(value.as_bytes()), &[]);
    builder.finish()
}

/// The value of a record set that is one batch of one record.
pub fn value_of(bytes: &[u8]) -> String {
    let header = Header::find(bytes).unwrap();
    let contents = batch::contents(&header, bytes).unwrap();
    let records: Vec<_> = batch::records(&contents.records).collect();
    assert_eq!(records.len(), 1);
    let value = records[0].as_ref().unwrap().value.unwrap();
    String::from_utf8(value.to_vec()).unwrap()
}

pub fn produce(partitions: &[i32], value: &str) -> Vec<u8> {
    let partition = |&index| ProducePartition {
        index,
        records: Records::Bytes(batch_of(value).into()),
    };
    let topic = ProduceTopic {
        name: TOPIC.into(),
        partition_data: partitions.iter().map(partition).collect(),
        ..ProduceTopic::default()
    };
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: TIMEOUT_MS,
        topic_data: [topic].into(),
    };
    encode(9, &request)
}

/// The offset of each partition's record.
pub fn produced(frame: &[u8]) -> Vec<i64> {
    let response: ProduceResponse = decode(9, frame);
    let partitions = response.responses[0].partition_responses.iter();
    partitions
        .inspect(|partition| assert_eq!(partition.error_code, ErrorCode::NONE))
        .map(|partition| partition.base_offset)
        .collect()
}

/// A long poll of all partitions, from these offsets.
pub fn fetch(offsets: [i64; PARTITIONS as usize]) -> Vec<u8> {
    let partition = |(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    };
    let topic = FetchTopic {
        topic: TOPIC.into(),
        partitions: (0..).zip(offsets).map(partition).collect(),
        ..FetchTopic::default()
    };
    let request = FetchRequest {
        max_wait_ms: TIMEOUT_MS,
        min_bytes: 1,
        topics: [topic].into(),
        ..FetchRequest::default()
    };
    encode(12, &request)
}

/// The partitions that have a record, with its value.
pub fn fetched(frame: &[u8]) -> Vec<(i32, String)> {
    let response: FetchResponse = decode(12, frame);
    let mut values = Vec::new();
    for partition in &response.responses[0].partitions {
        assert_eq!(partition.error_code, ErrorCode::NONE);
        let bytes = match &partition.records {
            Records::Bytes(bytes) => bytes,
            Records::Range { start, length } => &frame[4 + start..][..*length],
            Records::Null | Records::Hole(_) => &[][..],
        };
        if !bytes.is_empty() {
            values.push((partition.partition_index, value_of(bytes)));
        }
    }
    values
}
