//! Topics that require registered schema ids.

use crate::broker::{Broker, Directory, Topic};
use crate::client::{Client, produce_request};
use crate::command_line::run_at;
use crate::members::until;
use crate::records::{builder, headers, now_ms};
use crate::schema_registry::{LISTENER, Registry};
use crate::three::Three;
use millstream::batch::Codec;
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::*;

const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const HEADER: &[u8] = b"__value_schema_id";

fn framed(id: i32) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), b"payload"].concat()
}

fn of_values(codec: Codec, values: &[Option<&[u8]>]) -> Vec<u8> {
    let mut builder = builder().codec(codec);
    for value in values {
        builder.push(Timestamp(now_ms()), Some(b"key"), *value, &[]);
    }
    builder.finish()
}

fn of_id(id: i32) -> Vec<u8> {
    of_values(Codec::None, &[Some(&framed(id))])
}

/// The first response that is not the retriable error of a stalled machine.
fn produce(
    client: &mut Client,
    topic: &Topic,
    records: &[u8],
) -> ProducePartitionResponse<'static> {
    until(
        || client.produce(topic, 0, records.to_vec()),
        |response| response.error_code != ErrorCode::NOT_ENOUGH_REPLICAS,
    )
}

/// The index of the refused record, and the reason.
fn refusal(client: &mut Client, topic: &Topic, records: &[u8]) -> (i32, String) {
    let response = produce(client, topic, records);
    assert_eq!(response.error_code, ErrorCode::INVALID_RECORD);
    let message = response.error_message.unwrap().to_string();
    (response.record_errors[0].batch_index, message)
}

#[test]
fn values_need_an_id_of_their_subject_in_a_prefix_or_a_header() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER, "num.shards=2"]);
    let (registry, client) = (Registry::of(&broker), &mut broker.client());
    let topic = broker.topic_with("t", 1, &[VALUES]);
    let (_, why) = refusal(client, &topic, &of_id(1));
    assert_eq!(
        why,
        "the value has schema id 1, which is not registered under subject t-value"
    );
    let (own, of_key) = (
        registry.register("t-value", "a"),
        registry.register("t-key", "b"),
    );
    // It spans several of the broker's buffers.
    let valid = [framed(own), vec![0; 100_000]].concat();
    for codec in [Codec::None, Codec::Lz4] {
        let accepted = of_values(codec, &[Some(&valid), None, Some(&valid)]);
        assert_eq!(
            produce(client, &topic, &accepted).error_code,
            ErrorCode::NONE
        );
        for invalid in [&framed(of_key)[..], b"plain text", &framed(own)[..4], b""] {
            let records = of_values(codec, &[Some(&valid), Some(invalid), Some(&valid)]);
            let (index, why) = refusal(client, &topic, &records);
            assert!(
                index == 1 && why.ends_with("subject t-value"),
                "{index}: {why}"
            );
        }
    }

    let detailed = registry.with("Confluent-Accept-Unknown-Properties: true\r\n");
    let (_, version) = detailed.call("GET /subjects/t-value/versions/1", "");
    let guid = version["guid"].as_str().unwrap();
    let bytes = u128::from_str_radix(&guid.replace('-', ""), 16).unwrap();
    let with_header = |guid: u128, value: &[u8]| {
        let (mut builder, id) = (builder(), [&[1][..], &guid.to_be_bytes()].concat());
        builder.push(
            Timestamp(now_ms()),
            None,
            Some(value),
            &[(HEADER, Some(&id))],
        );
        builder.finish()
    };
    assert_eq!(
        produce(client, &topic, &with_header(bytes, b"bare")).base_offset,
        6
    );
    // A consumer reads the header first.
    let (_, why) = refusal(client, &topic, &with_header(1, &framed(own)));
    assert!(
        why.contains("id 00000000-0000-0000-0000-000000000001,"),
        "{why}"
    );

    let recompressing = broker.topic_with("z", 1, &[VALUES, ("compression.type", "zstd")]);
    refusal(client, &recompressing, &of_id(own));
    registry.register("z-value", "a");
    assert_eq!(produce(client, &recompressing, &of_id(own)).base_offset, 0);
    assert_eq!(
        headers(client.fetch(&recompressing, 0, 0).records)[0].codec(),
        Some(Codec::Zstd)
    );

    // A running serializer has the id of a soft-deleted version in its cache.
    assert_eq!(registry.call("DELETE /subjects/t-value", "").0, 200);
    refusal(client, &topic, &of_id(100));
    assert_eq!(
        produce(client, &topic, &of_id(own)).error_code,
        ErrorCode::NONE
    );
    assert_eq!(
        registry
            .call("DELETE /subjects/t-value?permanent=true", "")
            .0,
        200
    );
    until(
        || client.produce(&topic, 0, of_id(own)).error_code,
        |it| *it == ErrorCode::INVALID_RECORD,
    );
}

#[test]
fn each_property_requires_ids_while_it_is_set() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let (topic, client) = (broker.topic("t", 1), &mut broker.client());
    let configs =
        |arguments: &[&str]| run_at(&broker, &[&["configs"], arguments].concat(), b"").ok();
    let plain = of_values(Codec::None, &[Some(b"plain")]);
    for (name, subject) in [
        ("confluent.key.schema.validation", "t-key"),
        ("redpanda.key.schema.id.validation", "t-key"),
        ("confluent.value.schema.validation", "t-value"),
        ("redpanda.value.schema.id.validation", "t-value"),
    ] {
        assert!(!configs(&["describe", "topic", "t", "--all"]).contains(name));
        configs(&["alter", "topic", "t", "--set", &format!("{name}=TRUE")]);
        assert!(configs(&["describe", "topic", "t"]).contains(name));
        assert!(refusal(client, &topic, &plain).1.ends_with(subject));
        configs(&["alter", "topic", "t", "--delete", name]);
        client.append(&topic, 0, plain.clone());
    }
    let required = broker.topic_with("required", 1, &[VALUES]);
    broker.stop();
    let broker = Broker::start(&directory, &[]);
    refusal(&mut broker.client(), &required, &plain);
}

#[test]
fn only_the_topic_name_strategy_is_accepted() {
    let broker = crate::broker::shared();
    broker.topic("subject-name-strategies", 1);
    for part in [
        "confluent.key",
        "confluent.value",
        "redpanda.key",
        "redpanda.value",
    ] {
        let set = |strategy| {
            let setting = format!(
                "{part}.subject.name.strategy=io.confluent.kafka.serializers.subject.{strategy}"
            );
            run_at(
                broker,
                &[
                    "configs",
                    "alter",
                    "topic",
                    "subject-name-strategies",
                    "--set",
                    &setting,
                ],
                b"",
            )
        };
        set("TopicNameStrategy").ok();
        assert!(
            set("RecordNameStrategy")
                .failed(1)
                .contains("TopicNameStrategy")
        );
    }
}

#[test]
fn new_id_is_accepted_at_once_and_in_order_by_a_broker_without_the_listener() {
    let mut three = Three::start(&[]);
    three.take(2).stop();
    three.start_broker_with(2, &[LISTENER]);
    let registry = Registry::of(three.broker(2));
    three.topic_on("_schemas", &[3]);
    three
        .run(
            "configs alter topic _schemas --set cleanup.policy=compact",
            "",
        )
        .ok();
    let (topic, client) = (three.topic_on("t", &[1]), &mut three.client(1));
    three
        .run(
            "configs alter topic t --set confluent.value.schema.validation=true",
            "",
        )
        .ok();
    let first = registry.register("t-value", "first");
    assert_eq!(produce(client, &topic, &of_id(first)).base_offset, 0);
    for round in 0..5 {
        let new = registry.register("t-value", &format!("new{round}"));
        // The batch with the known id must not overtake the one that waits for a lookup.
        let batches = [(new, 0), (first, 1)].map(|(id, index)| {
            let mut builder =
                builder().producer(ProducerId(7), ProducerEpoch(0), 2 * round + index);
            builder.push(Timestamp(now_ms()), None, Some(&framed(id)), &[]);
            (0, builder.finish())
        });
        let request = produce_request(-1, &topic, batches.into());
        let response: ProduceResponse = client.call(13, &request);
        let responses = &response.responses[0].partition_responses;
        if responses[0].error_code == ErrorCode::NOT_ENOUGH_REPLICAS {
            // The machine has stalled.
            break;
        }
        let offsets = responses
            .iter()
            .map(|it| (it.error_code, it.base_offset - i64::from(2 * round)));
        assert_eq!(
            offsets.collect::<Vec<_>>(),
            [(ErrorCode::NONE, 1), (ErrorCode::NONE, 2)]
        );
    }

    // Without `_schemas`, known ids are accepted, and others may be retried.
    let unseen = registry.register("other-value", "unseen");
    three.take(3).kill();
    client.append(&topic, 0, of_id(first));
    let of_new_producer = |id, sequence| {
        let mut builder = builder().producer(ProducerId(8), ProducerEpoch(0), sequence);
        builder.push(Timestamp(now_ms()), None, Some(&framed(id)), &[]);
        builder.finish()
    };
    let unknown = client.produce(&topic, 0, of_new_producer(unseen, 0));
    assert_eq!(
        unknown.error_code,
        ErrorCode::NOT_ENOUGH_REPLICAS,
        "{:?}",
        unknown.error_message
    );
    client.append(&topic, 0, of_id(first));

    // The refused batch is its producer's first, so the second must wait for the retry.
    let second = client.produce(&topic, 0, of_new_producer(first, 1));
    assert_eq!(second.error_code, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    three.start_broker_with(3, &[]);
    assert_eq!(registry.register("t-value", "unseen"), unseen);
    for (id, sequence) in [(unseen, 0), (first, 1)] {
        let response = produce(client, &topic, &of_new_producer(id, sequence));
        assert_eq!(response.error_code, ErrorCode::NONE);
    }
}
