//! What requests cost on many shards, counted in messages and wake-ups on a broker without a kernel.

#[allow(dead_code)]
#[path = "../benches/machine/mod.rs"]
mod machine;
#[allow(dead_code)]
#[path = "../benches/machine/requests.rs"]
mod requests;

use machine::{Machine, take_traffic};
use millstream::wire::{AlterClientQuotasRequest, ProduceResponse};
use std::path::Path;

const TOPIC: &str = "t";

/// A broker with one connection and one topic, and a partition on that connection's shard.
fn start(
    name: &str,
    shards: u16,
    partitions: i32,
    settings: &[(&str, &str)],
) -> (Machine, i32, i32) {
    let mut machine = Machine::start(
        &Path::new(env!("CARGO_TARGET_TMPDIR")).join(name),
        shards,
        settings,
    );
    // The first connection may be on shard 0.
    machine.connect();
    let socket = machine.connect();
    let topic =
        requests::created(&machine.ask(socket, &requests::create_topic(TOPIC, partitions, &[])));
    let local = machine.partition_on_shard_of(socket, topic, shards);
    take_traffic();
    (machine, socket, local)
}

/// Sends a request every 20 ms for a second. Returns the messages that the first and the last one took.
fn messages_over_a_second(
    machine: &mut Machine,
    socket: i32,
    request: impl Fn(i32) -> Vec<u8>,
    check: fn(&[u8]),
) -> (u64, u64) {
    let messages: Vec<u64> = (0..50)
        .map(|turn| {
            machine.advance(20_000);
            take_traffic();
            check(&machine.ask(socket, &request(turn)));
            take_traffic().messages
        })
        .collect();
    (messages[0], messages[49])
}

#[test]
fn pipelined_produces_share_their_wakeups() {
    let (mut machine, socket, _) = start("batches", 16, 30, &[]);
    let partitions: Vec<i32> = (0..30).collect();
    let request = requests::produce_to(TOPIC, &partitions, &requests::batch(1, 10));
    requests::assert_produced(&machine.ask(socket, &request));
    take_traffic();
    machine.ask(socket, &request.repeat(5));
    let traffic = take_traffic();
    // Neither the control shard nor the connection's own gets a message.
    assert_eq!(traffic.messages, 5 * 2 * 14);
    assert!(traffic.wakeups <= 14 + 2, "{traffic:?}");
}

#[test]
fn producer_migrates_to_the_owner_with_its_pipeline_in_order() {
    let (mut machine, socket, local) = start("producer", 4, 4, &[]);
    for partition in [(local + 1) % 4, local] {
        // Each request is in sequence only if all before it were appended in order.
        let request = |turn: i32| {
            (3 * turn..3 * turn + 3)
                .flat_map(|sequence| {
                    requests::produce(TOPIC, partition, &requests::idempotent_batch(sequence, 100))
                })
                .collect()
        };
        let check = |answers: &[u8]| {
            answers
                .chunks(answers.len() / 3)
                .for_each(requests::assert_produced)
        };
        assert_eq!(
            messages_over_a_second(&mut machine, socket, request, check),
            (6, 0)
        );
    }
}

#[test]
fn consumer_migrates_to_the_owner() {
    let (mut machine, socket, local) = start("consumer", 4, 8, &[]);
    let all: Vec<i32> = (0..8).collect();
    requests::assert_produced(&machine.ask(
        socket,
        &requests::produce_to(TOPIC, &all, &requests::batch(1, 100)),
    ));
    for partitions in [&[(local + 1) % 4][..], &[local, local + 4]] {
        let request = |_| requests::fetch_from(TOPIC, partitions, 0, 1000);
        assert_eq!(
            messages_over_a_second(&mut machine, socket, request, requests::assert_fetched),
            (2, 0)
        );
    }
}

#[test]
fn connection_without_a_main_shard_stays() {
    let (mut machine, socket, local) = start("spread", 4, 4, &[]);
    let others = [1, 2, 3].map(|step| (local + step) % 4);
    let request = |_| requests::produce_to(TOPIC, &others, &requests::batch(1, 100));
    assert_eq!(
        messages_over_a_second(&mut machine, socket, request, requests::assert_produced),
        (6, 6)
    );
}

#[test]
fn quota_binds_across_shards_without_messages() {
    let (mut machine, socket, local) = start("quota", 4, 4, &[]);
    let mut quota = AlterClientQuotasRequest::default();
    quota.entries.push(Default::default());
    let entry = &mut quota.entries[0];
    entry.entity.push(Default::default());
    entry.entity[0].entity_type = "client-id".into();
    entry.entity[0].entity_name = Some("bench".into());
    entry.ops.push(Default::default());
    (entry.ops[0].key, entry.ops[0].value) = ("producer_byte_rate".into(), 10_000.0);
    let request = requests::produce(TOPIC, local, &requests::batch(1, 30_000));
    let throttle_ms = |machine: &mut Machine, socket| {
        let answer = machine.ask(socket, &request);
        requests::decoded::<ProduceResponse<'_>>(9, &answer).throttle_time_ms
    };
    assert_eq!(throttle_ms(&mut machine, socket), 0);
    machine.ask(socket, &requests::frame(1, &quota));
    take_traffic();
    // Ten seconds of the quota are free.
    for _ in 0..3 {
        assert_eq!(throttle_ms(&mut machine, socket), 0);
    }
    assert_eq!(take_traffic().messages, 0);
    let other = machine.connect();
    assert!((2000..2100).contains(&throttle_ms(&mut machine, other)));
}

#[test]
fn shards_take_turns_with_the_request_budget() {
    let settings = [
        ("queued.max.request.bytes", "100000"),
        ("socket.request.max.bytes", "100000"),
    ];
    let (mut machine, socket, local) = start("budget", 4, 4, &settings);
    let other = machine.connect();
    let request = requests::produce(TOPIC, local, &requests::batch(1, 90_000));
    let (front, back) = request.split_at(50_000);
    assert!(machine.ask(socket, front).is_empty());
    assert!(
        machine.ask(other, &request).is_empty(),
        "the first frame holds the budget"
    );
    requests::assert_produced(&machine.ask(socket, back));
    machine.advance(5_000);
    requests::assert_fetched(&machine.ask(other, &requests::fetch(TOPIC, local, 1, 1000)));
}
