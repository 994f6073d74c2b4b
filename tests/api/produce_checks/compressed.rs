//! Compressed batches with faulty records, on topics whose settings demand no look inside.

use super::{refused, with_body};
use crate::broker::{Broker, Directory, Topic};
use crate::client::{Client, PRODUCE, produce_request};
use crate::metrics::metric;
use crate::records::{batch_at, batch_in, now_ms};
use millstream::batch::Codec;
use millstream::wire::{ErrorCode, ProduceResponse};

/// More than a connection's probation.
const TRUSTED_AFTER: usize = 120;
const SAMPLE_INTERVAL: usize = 509;
const INSPECTED: &str = "millstream_compressed_batches_inspected_total";

fn correct() -> Vec<u8> {
    batch_in(Codec::Lz4, &["a"])
}

/// Its only record has offset delta 1.
fn faulty() -> Vec<u8> {
    with_body(Codec::Lz4, 8, &[0, 0, 2, 2, b'k', 2, b'v', 0])
}

fn start(directory: &Directory) -> (Broker, Topic) {
    let settings = ["num.shards=2"];
    let broker = Broker::start(directory, &settings);
    // Such a topic takes no samples of its own for timestamps.
    let topic = broker.topic_with("t", 2, &[("message.timestamp.type", "LogAppendTime")]);
    (broker, topic)
}

/// A connection whose probation is over.
fn trusted(broker: &Broker, topic: &Topic, name: &str) -> Client {
    let mut client = broker.client_named(name);
    for _ in 0..TRUSTED_AFTER {
        client.append(topic, 0, correct());
    }
    client
}

fn is_refused(client: &mut Client, topic: &Topic, partition: i32) -> bool {
    let error = client.produce(topic, partition, faulty()).error_code;
    assert!([ErrorCode::NONE, ErrorCode::UNKNOWN_SERVER_ERROR].contains(&error));
    error != ErrorCode::NONE
}

#[test]
fn a_new_connections_pipelined_batches_are_inspected_and_keep_their_order() {
    let directory = Directory::new();
    let (broker, topic) = start(&directory);
    trusted(&broker, &topic, "other");
    let mut client = broker.client_named("buggy");
    let plain = batch_in(Codec::None, &["a"]);
    for set in [correct(), faulty(), plain, faulty(), correct()] {
        let sets = vec![(0, set.clone()), (1, set)];
        client.send(PRODUCE, &produce_request(-1, &topic, sets));
    }
    let offsets = [4, 3, 2, 1, 0].map(|back| {
        let response: ProduceResponse = client.receive_earlier(PRODUCE, back);
        response.responses[0].partition_responses[1].base_offset
    });
    assert_eq!(offsets, [0, -1, 1, -1, 2]);
    let faults = metric(&broker, "millstream_compressed_batches_faulty_total");
    assert_eq!(faults, 4);
    let log = broker.said();
    let mut warnings = log.lines().filter(|it| it.contains("refused a compressed"));
    assert!(warnings.next().is_some_and(|it| it.contains("buggy")));
    assert_eq!(warnings.next(), None);
}

#[test]
fn a_sampled_fault_puts_all_connections_of_its_client_under_full_checks() {
    let directory = Directory::new();
    let (broker, topic) = start(&directory);
    let [mut client, mut sibling, mut other] =
        ["buggy", "buggy", "other"].map(|name| trusted(&broker, &topic, name));
    assert!((0..SAMPLE_INTERVAL).any(|_| is_refused(&mut client, &topic, 0)));
    let mut reconnected = trusted(&broker, &topic, "buggy");
    for client in [&mut client, &mut sibling, &mut reconnected] {
        assert!((0..2).all(|partition| is_refused(client, &topic, partition)));
    }
    let inspected = metric(&broker, INSPECTED);
    for _ in 0..SAMPLE_INTERVAL {
        other.append(&topic, 0, correct());
    }
    assert_eq!(metric(&broker, INSPECTED), inspected + 1);
}

#[test]
fn batches_that_are_pipelined_behind_a_faulty_sample_are_refused_too() {
    let directory = Directory::new();
    let (broker, topic) = start(&directory);
    let mut client = trusted(&broker, &topic, "buggy");
    let mut is_accepted = Vec::new();
    while is_accepted.len() < SAMPLE_INTERVAL {
        for _ in 0..50 {
            client.send(PRODUCE, &produce_request(-1, &topic, vec![(0, faulty())]));
        }
        is_accepted.extend((0..50).rev().map(|back| {
            let response: ProduceResponse = client.receive_earlier(PRODUCE, back);
            response.responses[0].partition_responses[0].base_offset >= 0
        }));
    }
    let first_refused = is_accepted.iter().position(|it| !it).expect("a sample");
    assert!(!is_accepted[first_refused..].contains(&true));
}

#[test]
fn the_limit_on_age_applies_to_each_compressed_record() {
    let settings = [("message.timestamp.before.max.ms", "600000")];
    let now = now_ms();
    let late = batch_at(Codec::Lz4, &[now, now - 1_200_000, now]);
    let response = refused("check-compressed-age", PRODUCE, &settings, late.clone());
    assert_eq!(response.record_errors[0].batch_index, 1);

    let broker = crate::broker::shared();
    let topic = broker.topic_with("check-compressed-age-later", 1, &settings);
    let mut client = broker.client_named("punctual at first");
    for _ in 0..TRUSTED_AFTER {
        client.append(&topic, 0, batch_at(Codec::Lz4, &[now, now + 1]));
    }
    let response = client.produce(&topic, 0, late);
    assert_eq!(response.error_code, ErrorCode::INVALID_TIMESTAMP);
}
