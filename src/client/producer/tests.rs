//! The producer against scripted brokers.

use super::*;
use crate::clock::SECOND_NS;
use crate::mock::{Brokers, TOPIC, metadata};
use millstream_formats::batch::{Builder, Header};
use millstream_formats::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use millstream_formats::wire::*;

const LINGER_NS: u64 = 1000;
/// A value that fills a batch by itself.
const FULL: usize = 20_000;

#[derive(Default)]
struct Results {
    acknowledged: Vec<u64>,
    commits: usize,
}

impl Listener for Results {
    fn acknowledged(&mut self, _: usize, first_record: u64, _: &[u64], _: usize) {
        self.acknowledged.push(first_record);
    }

    fn committed(&mut self, _: u64) {
        self.commits += 1;
    }
}

struct Test {
    producer: Producer,
    brokers: Brokers,
    results: Results,
    now_ns: u64,
}

impl Test {
    /// A producer with id 7 for two partitions on broker 1.
    fn new(transaction_version: Option<i16>) -> Test {
        let config = ProducerConfig {
            acks: -1,
            is_idempotent: true,
            transactional_id: transaction_version.map(|_| "id".into()),
            transaction_timeout_ms: 1000,
            codec: Codec::None,
            linger_ns: LINGER_NS,
            batch_bytes: FULL,
            request_bytes: 1 << 20,
            buffer_bytes: 1 << 20,
            in_flight: 5,
            timeout_ms: 1000,
        };
        let mut test = Test {
            producer: Producer::new(config, TOPIC, &metadata(&[1, 1], 0)).unwrap(),
            brokers: Brokers {
                transaction_version: transaction_version.unwrap_or(0),
                ..Default::default()
            },
            results: Results::default(),
            now_ns: 0,
        };
        if transaction_version.is_some() {
            test.coordinate::<FindCoordinatorRequest>(&FindCoordinatorResponse {
                node_id: 1,
                ..Default::default()
            });
        }
        test.coordinate::<InitProducerIdRequest>(&InitProducerIdResponse {
            producer_id: 7,
            ..Default::default()
        });
        test
    }

    /// Partition 0 has had sequence 0 acknowledged, and has 1 and 2 in flight.
    fn pipelining() -> Test {
        let mut test = Test::new(None);
        (0..3).for_each(|_| test.append(0, FULL));
        assert_eq!(test.sequences(1), [0]);
        test.answer(1, ErrorCode::NONE).unwrap();
        assert_eq!(test.sequences(1), [1, 2]);
        test
    }

    fn append(&mut self, partition: usize, bytes: usize) {
        self.producer.append(
            partition,
            &Record {
                created_ns: self.now_ns,
                timestamp_ms: 5,
                key: None,
                value: &[&vec![1; bytes]],
            },
        );
    }

    fn poll(&mut self) -> u64 {
        self.producer
            .poll(self.now_ns, &mut self.brokers, &mut self.results)
            .unwrap()
    }

    /// The version and the batches of the next request to a node.
    fn produced(&mut self, node: i32) -> Option<(i16, Vec<&'static [u8]>)> {
        self.poll();
        let (request, version, frame) = self
            .brokers
            .link(Peer::Leader(node))
            .request::<ProduceRequest>()?;
        let batches = request.topic_data[0]
            .partition_data
            .iter()
            .map(|partition| match partition.records {
                Records::Range { start, length } => &frame[start..start + length],
                _ => panic!("no records"),
            });
        Some((version, batches.collect()))
    }

    fn sequences(&mut self, node: i32) -> Vec<i32> {
        std::iter::from_fn(|| self.produced(node))
            .map(|(_, batches)| Header::read(batches[0]).unwrap().base_sequence)
            .collect()
    }

    fn respond(&mut self, peer: Peer, body: &impl Body<'static>) -> Result<()> {
        let response = self.brokers.link(peer).respond(body).unwrap();
        self.producer
            .handle_response(self.now_ns, peer, response, &mut self.results)
    }

    /// Answers for partition 0, and lets any backoff pass.
    fn answer(&mut self, node: i32, error_code: ErrorCode) -> Result<()> {
        let partition_responses = [ProducePartitionResponse {
            error_code,
            ..Default::default()
        }]
        .into();
        let responses = [ProduceTopicResponse {
            partition_responses,
            ..Default::default()
        }]
        .into();
        self.respond(
            Peer::Leader(node),
            &ProduceResponse {
                responses,
                ..Default::default()
            },
        )?;
        self.now_ns += SECOND_NS;
        Ok(())
    }

    /// Expects a request at the coordinator, answers it, and returns its version.
    fn coordinate<Q: Body<'static>>(&mut self, response: &impl Body<'static>) -> i16 {
        self.poll();
        let (_, version, _) = self
            .brokers
            .link(Peer::Coordinator(1))
            .request::<Q>()
            .unwrap();
        self.respond(Peer::Coordinator(1), response).unwrap();
        version
    }
}

#[test]
fn batch_equals_that_of_the_general_builder() {
    let mut test = Test::new(None);
    let mut builder =
        Builder::new(Offset(0), LeaderEpoch(-1)).producer(ProducerId(7), ProducerEpoch(0), 0);
    for bytes in (0..70).chain([8191, 8192]) {
        test.append(0, bytes);
        builder.push(Timestamp(5), None, Some(&vec![1; bytes]), &[]);
    }
    test.now_ns = LINGER_NS;
    assert_eq!(test.produced(1).unwrap().1, [builder.finish()]);
}

#[test]
fn headers_null_values_and_extreme_timestamps_equal_those_of_the_general_builder() {
    let long = [7; 200];
    let headers: Vec<batch::RecordHeader<'_>> =
        [(&b"a"[..], None), (b"", Some(&long[..]))].repeat(40);
    for timestamps in [[-1, -1, -1], [i64::MIN, i64::MAX, 5]] {
        let (mut batch, mut builder) = (Batch::default(), Builder::new(Offset(0), LeaderEpoch(-1)));
        let contents = [(None, 0), (Some(&b""[..]), 2), (Some(&long), 80)];
        for (timestamp_ms, (value, count)) in timestamps.into_iter().zip(contents) {
            let (is_null, headers) = (value.is_none(), &headers[..count]);
            let record = Record {
                created_ns: 0,
                timestamp_ms,
                key: value,
                value: value.as_slice(),
            };
            batch.push(&record, Extras { is_null, headers });
            builder.push(Timestamp(timestamp_ms), value, value, headers);
            assert_eq!(batch.size, builder.size());
        }
        let origin = batch::Origin {
            id: -1,
            epoch: -1,
            sequence: -1,
            is_transactional: false,
        };
        assert_eq!(batch.seal(Codec::None, &origin), builder.finish());
    }
}

#[test]
fn oldest_linger_sends_all_partitions_of_the_broker() {
    let mut test = Test::new(None);
    test.append(0, 10);
    test.now_ns = LINGER_NS - 1;
    test.append(1, 10);
    assert_eq!((test.poll(), test.produced(1)), (LINGER_NS, None));
    test.now_ns = LINGER_NS;
    assert_eq!(test.produced(1).unwrap().1.len(), 2);
    assert!(
        matches!(test.answer(1, ErrorCode::NONE), Err(Error::Protocol(_))),
        "the response lacks a partition"
    );
}

#[test]
fn leader_change_resends_in_order_after_the_old_leader_has_answered() {
    let mut test = Test::pipelining();
    test.producer.handle_metadata(&metadata(&[2, 2], 1));
    test.producer.handle_metadata(&metadata(&[1, 1], 0));
    test.append(0, FULL);
    for code in [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    ] {
        assert!(test.produced(2).is_none());
        test.answer(1, code).unwrap();
    }
    assert!(test.producer.take_retries().needs_metadata);
    for sequence in 1..=3 {
        assert_eq!(test.sequences(2), [sequence]);
        test.answer(2, ErrorCode::NONE).unwrap();
    }
    assert_eq!(test.results.acknowledged, [0, 1, 2, 3]);
    assert!(test.producer.is_idle());
}

#[test]
fn only_the_failed_batch_is_resent() {
    let mut test = Test::pipelining();
    test.answer(1, ErrorCode::REQUEST_TIMED_OUT).unwrap();
    test.answer(1, ErrorCode::NONE).unwrap();
    assert_eq!(test.sequences(1), [1]);
    test.answer(1, ErrorCode::NONE).unwrap();
    assert_eq!(test.results.acknowledged, [0, 2, 1]);
}

#[test]
fn concurrent_transactions_is_an_error_for_a_producer_without_transactions() {
    let mut test = Test::pipelining();
    test.answer(1, ErrorCode::CONCURRENT_TRANSACTIONS).unwrap();
    let error = test.producer.take_retries().last_error.unwrap();
    assert_eq!(error.code(), Some(ErrorCode::CONCURRENT_TRANSACTIONS));
}

#[test]
fn disconnect_resends_and_a_sequence_gap_is_fatal() {
    let mut test = Test::pipelining();
    test.brokers.links.clear();
    test.producer
        .handle_disconnect(Peer::Leader(1), Error::Network("reset".into()))
        .unwrap();
    assert_eq!(test.sequences(1), [1]);
    assert!(
        test.answer(1, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
            .is_err()
    );
}

#[test]
fn transactions_follow_the_clusters_transaction_version() {
    for (level, produce_version, end_version, second) in [(1, 11, 4, (0, 1)), (2, 12, 5, (1, 0))] {
        let mut test = Test::new(Some(level));
        for epoch_and_sequence in [(0, 0), second] {
            test.append(0, 10);
            test.producer.commit(test.now_ns);
            if level == 1 {
                assert!(test.produced(1).is_none());
                let topic = AddPartitionsToTxnTopicResult {
                    name: TOPIC.into(),
                    results_by_partition: vec![Default::default()],
                };
                let added = AddPartitionsToTxnResponse {
                    results_by_topic_v3_and_below: vec![topic],
                    ..Default::default()
                };
                test.coordinate::<AddPartitionsToTxnRequest>(&added);
            }
            let (version, batches) = test.produced(1).unwrap();
            let header = Header::read(batches[0]).unwrap();
            assert_eq!(
                (header.producer_epoch.0, header.base_sequence),
                epoch_and_sequence
            );
            assert!(header.is_transactional() && !test.producer.may_append());
            assert!(
                test.brokers
                    .link(Peer::Coordinator(1))
                    .request::<EndTxnRequest>()
                    .is_none()
            );
            test.answer(1, ErrorCode::NONE).unwrap();
            let ended = EndTxnResponse {
                producer_id: 7,
                producer_epoch: 1,
                ..Default::default()
            };
            assert_eq!(
                (version, test.coordinate::<EndTxnRequest>(&ended)),
                (produce_version, end_version)
            );
        }
        assert_eq!(test.results.commits, 2);
    }
}
