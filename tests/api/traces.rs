//! The trace at the end of Produce and Fetch responses, for a connection that has asked for it.

use crate::alter_client_quotas::{alter, set};
use crate::broker::{self, Broker, Directory, Topic, shard_of};
use crate::client::{Client, FETCH, PRODUCE, fetch_request, fetched, produce_request};
use crate::members::until;
use crate::metrics::metric;
use crate::neighbours::with_request_memory;
use crate::records::{batch, large, values};
use crate::tiers_command::run;
use millstream::wire::{
    ErrorCode, FetchRequest, MetadataRequest, MetadataResponse, ProduceResponse, encode_request,
};
use millstream_formats::internal::{RequestTrace, TraceStage};
use serde_json::Value;
use std::io::Write;
use std::process::Command;

/// A client whose first request, an ApiVersions v3, has had the tag 19795 in its header.
fn traced(broker: &Broker) -> Client {
    let mut client = broker.client();
    let header = b"\0\x12\0\x03\0\0\0\0\0\x05tests\x01\xd3\x9a\x01\0";
    let frame = [&header[..], b"\x02a\x021\0"].concat();
    let size = (frame.len() as u32).to_be_bytes();
    client
        .stream
        .write_all(&[&size[..], &frame].concat())
        .unwrap();
    client.frame().expect("a response");
    client
}

fn produce(
    client: &mut Client,
    version: i16,
    topic: &Topic,
    sets: Vec<(i32, Vec<u8>)>,
) -> (ProduceResponse<'static>, Option<RequestTrace>) {
    client.send(version, &produce_request(-1, topic, sets));
    let (response, frame) = client.receive(version);
    (response, RequestTrace::find(frame))
}

fn fetch(client: &mut Client, request: &FetchRequest<'_>) -> (Vec<u8>, RequestTrace) {
    client.send(FETCH, request);
    let (response, frame) = client.receive(FETCH);
    let records = fetched(response, frame)[0].records.to_vec();
    (records, RequestTrace::find(frame).expect("a trace"))
}

fn time_us(trace: &RequestTrace, stage: TraceStage) -> u32 {
    let steps = trace.steps.iter().filter(|step| step.stage == stage);
    steps.map(|step| step.duration_us).sum()
}

#[test]
fn only_successful_flexible_responses_of_a_connection_that_has_asked_have_a_trace() {
    let broker = broker::shared();
    let topic = broker.topic("traced", 2);
    let sets =
        |partitions: &[i32]| Vec::from_iter(partitions.iter().map(|it| (*it, batch(&["a"]))));
    let mut client = traced(broker);
    for partitions in [&[0][..], &[0, 1]] {
        for version in [8, 9, PRODUCE] {
            let (response, trace) = produce(&mut client, version, &topic, sets(partitions));
            assert_eq!(
                response.responses[0].partition_responses.len(),
                partitions.len()
            );
            assert_eq!(trace.is_some(), version >= 9, "v{version}");
        }
    }
    let (refused, trace) = produce(&mut client, PRODUCE, &topic, sets(&[0, 9]));
    let error = refused.responses[0].partition_responses[1].error_code;
    assert_eq!(
        (error, trace),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None)
    );
    client.send(PRODUCE, &produce_request(0, &topic, sets(&[1])));
    let (records, _) = fetch(&mut client, &fetch_request(&topic, &[(0, 0)]));
    assert_eq!(values(&records), ["a"; 7]);
    let (_, trace) = produce(&mut broker.client(), PRODUCE, &topic, sets(&[0]));
    assert_eq!(trace, None);
}

#[test]
fn a_durable_produce_names_the_shard_of_its_partition() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=2"]);
    let topic = broker.topic_with("durable", 4, &[("flush.messages", "1")]);
    let mut client = traced(&broker);
    let mut crossings = 0;
    for index in 0..4 {
        let (_, trace) = produce(&mut client, PRODUCE, &topic, vec![(index, batch(&["a"]))]);
        let trace = trace.unwrap();
        let is_write = |stage| matches!(stage, TraceStage::Append | TraceStage::Sync);
        let writes = Vec::from_iter(trace.steps.iter().filter(|step| is_write(step.stage)));
        let owner = shard_of(&topic, index, 2);
        assert!(time_us(&trace, TraceStage::Sync) > 0, "{trace:?}");
        assert!(writes.iter().all(|step| step.shard == owner), "{trace:?}");
        let is_remote = trace.steps.last().unwrap().shard != owner;
        assert_eq!(time_us(&trace, TraceStage::OtherShard) > 0, is_remote);
        assert_eq!(trace.follower, None);
        crossings += usize::from(is_remote);
    }
    assert!(crossings > 0);
}

#[test]
fn a_throttle_time_is_in_the_trace_of_the_request_that_waits_for_it() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1", "quota.window.num=2"]);
    let topic = broker.topic("t", 1);
    let quota = [set("producer_byte_rate", 500_000.0)];
    alter(
        &mut broker.client(),
        1,
        &[("client-id", Some("tests"))],
        &quota,
    );
    let mut client = traced(&broker);
    // A request that is sent only after the throttle time has not waited for it.
    let mut next = || {
        let (response, _) = produce(&mut client, PRODUCE, &topic, vec![(0, large(300_000))]);
        let (_, trace) = produce(&mut client, PRODUCE, &topic, vec![(0, batch(&["a"]))]);
        let waited_ms = time_us(&trace.unwrap(), TraceStage::Quota) / 1000;
        (response.throttle_time_ms, waited_ms as i32)
    };
    let (throttled_ms, waited_ms) = until(&mut next, |(_, waited_ms)| *waited_ms > 0);
    assert_eq!(waited_ms, throttled_ms);
}

#[test]
fn a_request_that_waits_for_request_memory_says_so() {
    let directory = Directory::new();
    let broker = with_request_memory(&directory, 2_000_000);
    let topic = broker.topic("t", 1);
    let request = produce_request(1, &topic, vec![(0, large(900_000))]);
    let frame = encode_request(PRODUCE, 1, Some("tests"), &request).unwrap();
    let (start, rest) = frame.bytes.split_at(500_000);
    let mut clients = [(); 6].map(|()| traced(&broker));
    for client in &mut clients {
        produce(client, PRODUCE, &topic, vec![(0, batch(&["a"]))]);
    }
    for client in &mut clients {
        client.stream.write_all(start).unwrap();
    }
    let parked = || metric(&broker, "millstream_requests_parked_total");
    until(parked, |count| *count >= 2);
    let traces = std::thread::scope(|scope| {
        let threads = clients.each_mut().map(|client| {
            scope.spawn(move || {
                client.stream.write_all(rest).unwrap();
                RequestTrace::find(&client.frame().unwrap()).unwrap()
            })
        });
        threads.map(|thread| thread.join().unwrap())
    });
    for stage in [TraceStage::RequestMemory, TraceStage::Socket] {
        assert!(traces.iter().any(|it| time_us(it, stage) > 0), "{traces:?}");
    }
}

#[machine::needs(disk)]
#[test]
fn a_fetch_tells_its_long_poll_its_cold_reads_and_its_full_socket() {
    let directory = Directory::new();
    let settings = [
        "num.shards=1",
        "millstream.backlog.bytes.per.second=20000000",
    ];
    let broker = Broker::start(&directory, &settings);
    let topic = broker.topic("t", 1);
    let mut client = traced(&broker);
    let mut request = fetch_request(&topic, &[(0, 0)]);
    request.max_wait_ms = 50;
    let (_, trace) = fetch(&mut client, &request);
    assert!(trace.duration_us() >= 50_000, "{trace:?}");
    assert!(time_us(&trace, TraceStage::LongPoll) > 0, "{trace:?}");

    for _ in 0..12 {
        client.append(&topic, 0, large(1_000_000));
    }
    request.topics[0].partitions[0].partition_max_bytes = 50 << 20;
    client.send(FETCH, &request);
    let waits = || run(&broker, "stats --stalls").out;
    until(waits, |out| out.contains("full_socket"));
    let trace = RequestTrace::find(&client.frame().unwrap()).unwrap();
    assert!(
        time_us(&trace, TraceStage::FullSocket) >= 10_000,
        "{trace:?}"
    );

    let segment = broker.partition(&topic, 0).join("00000000000000000000.log");
    let mut read_cold = || {
        let evict = r#"sync "$0" && dd if="$0" iflag=nocache count=0 status=none"#;
        let evicted = Command::new("sh")
            .args(["-c", evict])
            .arg(&segment)
            .status();
        assert!(evicted.unwrap().success());
        time_us(&fetch(&mut client, &request).1, TraceStage::DiskRead)
    };
    until(&mut read_cold, |us| *us >= 100_000);
    until(waits, |out| out.contains("disk_read"));
}

#[test]
fn the_time_behind_a_long_poll_does_not_make_a_request_slow() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    let topic = broker.topic("t", 1);
    let mut client = broker.client_named("idle");
    let mut request = fetch_request(&topic, &[(0, 0)]);
    request.max_wait_ms = 2000;
    client.send(FETCH, &request);
    for _ in 0..2 {
        client.send(12, &MetadataRequest::default());
    }
    client.frame().expect("the fetch's response");
    for back in [1, 0] {
        client.receive_earlier::<MetadataResponse>(12, back);
    }
    let slow: Value = serde_json::from_str(&run(&broker, "stats --slow --json").ok()).unwrap();
    for request in slow["slow_requests"].as_array().unwrap() {
        let queue_us = request["queue_us"].as_u64().unwrap_or(0);
        assert!(
            request["client_id"] != "idle" || queue_us < 1_900_000,
            "{request}"
        );
    }
}
