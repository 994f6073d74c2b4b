//! The direct codec against the generic one, in every version.

use super::super::{Asked, is_transactional};
use super::*;
use crate::api::leaders::Leaders;
use crate::api::request::Progress;
use crate::batch::Builder;
use crate::mail::Produced;
use crate::net::Part;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use crate::wire::{ErrorCode, ProducePartition, ProduceTopic, Reader, RequestHeader};
use std::ops::RangeInclusive;

const VERSIONS: RangeInclusive<i16> = 3..=13;

fn head(version: i16, body: usize) -> Head {
    Head {
        key: ApiKey::PRODUCE,
        version,
        correlation_id: 0x0102_0304,
        throttle_time_ms: 0,
        body,
        is_forwarded: false,
    }
}

fn topic(name: &str, sets: &[&[u8]]) -> ProduceTopic<'static> {
    let partitions = sets.iter().zip(7..).map(|(set, index)| ProducePartition {
        index,
        records: Records::Bytes(set.to_vec().into()),
    });
    ProduceTopic {
        name: name.to_owned().into(),
        topic_id: Uuid([name.len() as u8; 16]),
        partition_data: partitions.collect(),
    }
}

/// The frame without its size.
fn encode(
    version: i16,
    id: Option<&'static str>,
    topics: Vec<ProduceTopic<'static>>,
) -> (Head, Vec<u8>) {
    let request = ProduceRequest {
        transactional_id: id.map(Str::from),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: topics.into_iter().collect(),
    };
    let frame = wire::encode_request(version, 1, Some("client"), &request).unwrap();
    let frame = frame.bytes[4..].to_vec();
    let mut reader = Reader::new([&frame[..]]);
    RequestHeader::decode(&mut reader).unwrap();
    (head(version, reader.position()), frame)
}

/// A request with an empty topic, an empty record set, and a transactional batch with a length of two bytes.
fn sample(version: i16, id: Option<&'static str>) -> (Head, Vec<u8>) {
    let mut batch = Builder::new(Offset(0), LeaderEpoch::UNKNOWN)
        .producer(ProducerId(1), ProducerEpoch(0), 0)
        .transactional();
    batch.push(Timestamp(0), None, Some(&[0; 70]), &[]);
    let topics = vec![
        topic("first", &[&[0; 30], &[], &batch.finish()]),
        topic("", &[]),
        topic("last", &[&[0; 3]]),
    ];
    encode(version, id, topics)
}

/// Whether the request is plain. If so, the generic decoder must agree on all of it.
fn is_plain(head: &Head, chunks: &[&[u8]]) -> bool {
    let mut frame = Pieces::new();
    chunks.iter().for_each(|chunk| frame.push((*chunk).into()));
    let (mut partitions, mut expected_partitions) = (Vec::new(), Vec::new());
    let Some(plain) = decode_plain(head, &frame, &mut partitions) else {
        return false;
    };
    let expected = decode_generic(head, &frame, &mut expected_partitions).unwrap();
    assert_eq!(plain.transactional_id, expected.transactional_id);
    assert_eq!(
        (plain.acks, plain.timeout_ms),
        (expected.acks, expected.timeout_ms)
    );
    assert_eq!(plain.topics, expected.topics);
    let fields = |it: &Partition| (it.index, it.records.clone());
    assert!(
        partitions
            .iter()
            .map(fields)
            .eq(expected_partitions.iter().map(fields))
    );
    let has_transactional = partitions
        .iter()
        .any(|it| is_transactional(&frame, it.records()));
    assert!(crate::batch::may_be_transactional(plain.attributes) || !has_transactional);
    true
}

#[test]
fn plain_requests_decode_like_the_generic_codec_wherever_their_chunks_end() {
    for version in VERSIONS {
        for id in [None, Some("id")] {
            let (head, frame) = sample(version, id);
            assert!(is_plain(&head, &[&frame]), "v{version}");
            let cuts = (0..frame.len()).map(|at| frame.split_at(at));
            let generic = cuts.filter(|(front, back)| !is_plain(&head, &[front, back]));
            assert!(generic.count() <= "idfirstlast".len(), "v{version}");
        }
    }
    let (head, frame) = sample(13, None);
    assert!(is_plain(&head, &frame.chunks(1).collect::<Vec<_>>()));
}

#[test]
fn damaged_requests_are_plain_only_if_the_generic_codec_agrees() {
    for version in VERSIONS {
        let (head, mut frame) = sample(version, Some("id"));
        for at in head.body..frame.len() {
            assert!(!is_plain(&head, &[&frame[..at]]));
            let byte = frame[at];
            for damaged in [0, 1, 0x7f, 0x80, 0xff, byte.wrapping_add(1)] {
                frame[at] = damaged;
                is_plain(&head, &[&frame]);
            }
            frame[at] = byte;
        }
    }
}

#[test]
fn requests_near_a_cost_limit_are_left_to_the_generic_codec() {
    let is_plain = |id, topics| {
        let (head, frame) = encode(12, id, topics);
        is_plain(&head, &[&frame])
    };
    let sets = vec![&[][..]; limits::REQUEST_ELEMENTS_MAX];
    assert!(is_plain(None, vec![topic("t", &sets[1..])]));
    assert!(!is_plain(None, vec![topic("t", &sets)]));
    assert!(!is_plain(None, vec![topic("t", &[]); PLAIN_TOPICS_MAX + 1]));
    let name = "n".repeat(PLAIN_NAME_BYTES_MAX);
    assert!(is_plain(None, vec![topic(&name, &sets[..1])]));
    assert!(!is_plain(Some("i"), vec![topic(&name, &sets[..1])]));
}

#[test]
fn fallback_for_a_null_record_set_lists_each_partition_once() {
    let mut topic = topic("t", &[b"set", b""]);
    topic.partition_data[1].records = Records::Null;
    let (head, frame) = encode(9, None, vec![topic]);
    let mut partitions = Vec::new();
    decode(&head, &Pieces::from(&frame[..]), &mut partitions).unwrap();
    let found = partitions.iter().map(|it| (it.index, it.records.is_some()));
    assert!(found.eq([(7, true), (8, false)]));
}

/// A request that has succeeded, with these numbers of partitions in its topics.
fn succeeded(version: i16, counts: &[usize]) -> Produce {
    let topics = counts.iter().enumerate().map(|(at, count)| Asked {
        name: at..2 * at + 1,
        id: Uuid([at as u8 + 1; 16]),
        partitions: *count,
    });
    let partitions = (0..counts.iter().sum::<usize>() as i64).map(|at| Partition {
        index: at as i32,
        records: None,
        produced: Some(Produced {
            error: ErrorCode::NONE,
            base: Offset(at << 33),
            append_time: Timestamp(at - 1),
            log_start: Offset(at + 5),
            why: None,
        }),
    });
    Produce {
        head: head(version, 0),
        acks: -1,
        topics: topics.collect(),
        names: "abcdefgh".to_owned(),
        sets: Vec::new(),
        partitions: partitions.collect(),
        missing: 0,
        bytes: 0,
        is_charged: true,
    }
}

#[test]
fn successful_responses_equal_those_of_the_generic_codec() {
    let mut pool = Pool::new(4);
    for version in VERSIONS {
        for counts in [&[][..], &[1], &[3, 0, 200], &[2000]] {
            let produce = succeeded(version, counts);
            let generic = produce.answer(&mut pool, 77, &SortedMap::new(), &Leaders::default());
            let Progress::Reply(reply) = generic else {
                panic!("no response");
            };
            let Some(Part::Bytes(expected)) = reply.parts.first() else {
                panic!("no bytes");
            };
            assert_eq!(
                encode_success(&produce, 77, &mut pool),
                *expected,
                "v{version}"
            );
            assert_eq!(pool.lent(), 0);
        }
    }
}
