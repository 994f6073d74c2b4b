//! Compressed batches with faulty records, on topics whose settings demand no look inside.

use super::{refused, with_body};
use crate::broker::{Broker, Directory};
use crate::client::{PRODUCE, produce_request};
use crate::metrics::metric;
use crate::records::{batch_at, batch_in, changed, headers, now_ms, put};
use millstream::batch::{ATTRIBUTES, Codec, HEADER_BYTES, LENGTH, LENGTH_END, MAX_TIMESTAMP};
use millstream::wire::{ErrorCode, ProduceResponse};

const INSPECTED: &str = "millstream_compressed_batches_inspected_total";

fn correct() -> Vec<u8> {
    batch_in(Codec::Lz4, &["a"])
}

/// Its only record has offset delta 1.
fn faulty() -> Vec<u8> {
    with_body(Codec::Lz4, 8, &[0, 0, 2, 2, b'k', 2, b'v', 0])
}

/// A zstd frame with one stored block, which announces a window of 256 MiB.
fn too_wide() -> Vec<u8> {
    changed(batch_in(Codec::None, &["a"]), |batch| {
        let records = batch.split_off(HEADER_BYTES);
        batch.extend([0x28, 0xb5, 0x2f, 0xfd, 0, 0x90]);
        batch.extend(&(records.len() << 3 | 1).to_le_bytes()[..3]);
        batch.extend(records);
        let length = (batch.len() - LENGTH_END) as i32;
        put(batch, LENGTH, &length.to_be_bytes());
        put(batch, ATTRIBUTES, &(Codec::Zstd as i16).to_be_bytes());
    })
}

#[test]
fn every_batch_is_validated_and_pipelined_ones_keep_their_order() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=2"]);
    let (topic, mut client) = (broker.topic("t", 2), broker.client());
    for _ in 0..150 {
        client.append(&topic, 0, correct());
    }
    assert_eq!(metric(&broker, INSPECTED), 150);
    let plain = batch_in(Codec::None, &["a"]);
    for set in [correct(), faulty(), plain, faulty(), correct()] {
        let sets = vec![(0, set.clone()), (1, set)];
        client.send(PRODUCE, &produce_request(-1, &topic, sets));
    }
    let offsets = [4, 3, 2, 1, 0].map(|back| {
        let response: ProduceResponse = client.receive_earlier(PRODUCE, back);
        response.responses[0].partition_responses[0].base_offset
    });
    assert_eq!(offsets, [150, -1, 151, -1, 152]);
    let faults = metric(&broker, "millstream_compressed_batches_faulty_total");
    assert_eq!(faults, 4);
}

#[test]
fn a_frame_that_java_cannot_read_is_refused() {
    let response = refused("check-zstd-window", PRODUCE, &[], too_wide());
    assert_eq!(response.error_code, ErrorCode::UNKNOWN_SERVER_ERROR);
}

#[test]
fn validation_by_batch_decompresses_only_what_a_header_cannot_vouch_for() {
    let directory = Directory::new();
    let settings = ["num.shards=1", "millstream.produce.validation=batch"];
    let broker = Broker::start(&directory, &settings);
    let (topic, mut client) = (broker.topic("t", 1), broker.client());
    client.append(&topic, 0, faulty());
    assert_eq!(client.produce(&topic, 0, too_wide()).base_offset, -1);
    assert_eq!(metric(&broker, INSPECTED), 0);

    let now = now_ms();
    let timeless = changed(batch_at(Codec::Lz4, &[now, now + 1]), |batch| {
        put(batch, MAX_TIMESTAMP, &(-1_i64).to_be_bytes());
    });
    client.append(&topic, 0, timeless);
    let stored = headers(client.fetch(&topic, 0, 1).records);
    assert_eq!(stored[0].max_timestamp.0, now + 1);

    let settings = [("message.timestamp.before.max.ms", "600000")];
    let limited = broker.topic_with("limited", 1, &settings);
    let late = batch_at(Codec::Lz4, &[now, now - 1_200_000, now]);
    let response = client.produce(&limited, 0, late);
    assert_eq!(response.error_code, ErrorCode::INVALID_TIMESTAMP);
    assert_eq!(response.record_errors[0].batch_index, 1);
}
