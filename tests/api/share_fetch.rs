//! ShareFetch: sessions, acquisition, waiting, and what happens to a window when its log, state or leader changes.

use crate::broker::{Directory, shard_of};
use crate::members::until;
use crate::records::{batch, builder, large, now_ms};
use crate::share_sessions::*;
use crate::three::Three;
use crate::transactor::Transactor;
use crate::{alter_client_quotas, compaction, delete_records, settings};
use bytes::Bytes;
use kafka_protocol::messages as oracle;
use kafka_protocol::protocol::{Decodable, Encodable};
use millstream::metadata::Acl;
use millstream::security::{Operation, ResourceType};
use millstream::types::{Timestamp, Uuid};
use millstream::wire::{AclCreation, ApiKey, CreateAclsRequest, CreateAclsResponse, ErrorCode};
use millstream_formats::internal::{ShareFetchRequest, ShareForgottenTopic};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

#[test]
fn version_1_as_another_implementation_speaks_it() {
    use oracle::share_fetch_request::{FetchPartition, FetchTopic};
    let topic = queue(broker(), "share-oracle", 1, &[]);
    let mut client = broker().client();
    client.append(&topic, 0, batch(&["a", "b", "c"]));
    let mut wanted = FetchTopic::default().with_partitions(vec![FetchPartition::default()]);
    wanted.topic_id = format!("{:032x}", u128::from_be_bytes(topic.id.0))
        .parse()
        .unwrap();
    let request = oracle::ShareFetchRequest::default()
        .with_group_id(Some(oracle::GroupId("share-oracle".into())))
        .with_member_id(Some("m".into()))
        .with_max_wait_ms(20_000)
        .with_max_records(1)
        .with_topics(vec![wanted]);
    let mut body = Vec::new();
    request.encode(&mut body, 1).unwrap();
    client.send_raw(ApiKey::SHARE_FETCH, 1, &body);
    let mut frame = Bytes::from(client.frame().unwrap());
    oracle::ResponseHeader::decode(&mut frame, 1).unwrap();
    let response = oracle::ShareFetchResponse::decode(&mut frame, 1).unwrap();
    assert_eq!(
        (
            response.error_code,
            response.acquisition_lock_timeout_ms,
            frame.len()
        ),
        (0, 30_000, 0)
    );
    let partition = &response.responses[0].partitions[0];
    let acquired = &partition.acquired_records[0];
    assert_eq!(
        (
            acquired.first_offset,
            acquired.last_offset,
            acquired.delivery_count
        ),
        (0, 2, 1)
    );
    assert_eq!(
        partition.records.as_deref(),
        Some(client.fetch(&topic, 0, 0).records)
    );
}

#[test]
fn a_response_has_only_the_batches_of_its_acquired_records() {
    let topic = queue(broker(), "share-batches", 1, &[]);
    (0..4).for_each(|_| _ = broker().client().append(&topic, 0, batch(&["a", "b"])));
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    let first = member.fetch(3, &[]);
    assert_eq!(
        (first.acquired(), first.offsets()),
        (vec![(0, 2, 1)], vec![0, 1, 2, 3])
    );
    assert_eq!(member.take(3), [(3, 5, 1)]);
    member.acknowledge(&[(0, 5, &[RELEASE, ACCEPT, ACCEPT, ACCEPT, ACCEPT, RELEASE])]);
    let again = member.fetch(3, &[]);
    assert_eq!(again.acquired(), [(0, 0, 2), (5, 5, 2), (6, 6, 1)]);
    assert_eq!(again.offsets(), [0, 1, 4, 5, 6, 7]);
}

#[test]
fn invalid_requests_and_sessions_get_kafkas_errors() {
    let topic = queue(broker(), "share-errors", 1, &[]);
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    let open = ShareFetchRequest {
        max_wait_ms: 0,
        ..member.template.clone()
    };
    let at = |share_session_epoch| ShareFetchRequest {
        share_session_epoch,
        ..open.clone()
    };
    let with_acknowledgements = member.request(1, &[(0, 0, &[ACCEPT])]);
    for (request, expected) in [
        (
            ShareFetchRequest {
                group_id: None,
                ..at(0)
            },
            ErrorCode::INVALID_REQUEST,
        ),
        (
            ShareFetchRequest {
                member_id: Some("m".repeat(37).into()),
                ..at(0)
            },
            ErrorCode::INVALID_REQUEST,
        ),
        (
            ShareFetchRequest {
                is_renew_ack: true,
                ..at(0)
            },
            ErrorCode::INVALID_REQUEST,
        ),
        (with_acknowledgements, ErrorCode::INVALID_REQUEST),
        (at(1), ErrorCode::SHARE_SESSION_NOT_FOUND),
        (at(0), ErrorCode::NONE),
        (at(2), ErrorCode::INVALID_SHARE_SESSION_EPOCH),
        (at(1), ErrorCode::NONE),
        (at(-1), ErrorCode::NONE),
        (at(-1), ErrorCode::SHARE_SESSION_NOT_FOUND),
    ] {
        assert_eq!(
            member.call(&request).response.error_code,
            expected,
            "{request:?}"
        );
    }
    let mut unknown = member.template.clone();
    unknown.topics[0].partitions[0].partition_index = 1;
    assert_eq!(
        member.call(&unknown).first().error_code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    unknown.topics[0].topic_id = Uuid([7; 16]);
    assert_eq!(
        member.call(&unknown).first().error_code,
        ErrorCode::UNKNOWN_TOPIC_ID
    );
    let stranger = ShareFetchRequest {
        group_id: Some("share-never".into()),
        ..member.template.clone()
    };
    assert_eq!(
        member.call(&stranger).first().error_code,
        ErrorCode::UNKNOWN_SERVER_ERROR
    );
}

#[test]
fn sessions_are_limited_over_all_shards() {
    let directory = Directory::new();
    let broker = start(
        &directory,
        &["group.share.max.size=2", "group.share.max.share.sessions=2"],
    );
    let topic = queue(&broker, "q", 1, &[]);
    let open = |id| {
        let mut member = ShareMember::new(&broker, &topic, 1, id);
        member.template.max_wait_ms = 0;
        (member.fetch(1, &[]).response.error_code, member)
    };
    let (first, second) = (open("a"), open("b"));
    assert_eq!(
        [first.0, second.0, open("c").0],
        [
            ErrorCode::NONE,
            ErrorCode::NONE,
            ErrorCode::SHARE_SESSION_LIMIT_REACHED
        ]
    );
    drop(first);
    until(|| open("c").0, |error| *error == ErrorCode::NONE);
}

#[test]
fn a_session_is_continued_and_closed_on_any_connection() {
    let topic = queue(broker(), "share-connections", 1, &[]);
    broker().client().append(&topic, 0, batch(&["x"; 7]));
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    assert_eq!(member.take(7), [(0, 6, 1)]);
    // These connections reach every shard. Their end is not the session's.
    let mut opener = std::mem::replace(&mut member.client, broker().client());
    for offset in 0..6 {
        member.acknowledge(&[(offset, offset, &[if offset < 5 { ACCEPT } else { REJECT }])]);
        member.client = broker().client();
    }
    broker().client().append(&topic, 0, batch(&["y"]));
    assert_eq!(member.take(1), [(7, 7, 1)]);

    // The fetch that waits when the session is closed does not acquire what that releases.
    opener.send(NEWEST, &member.request(1, &[(6, 6, &[ACCEPT])]));
    until(
        || window(broker(), &topic).unwrap().start_offset,
        |start| *start == 7,
    );
    member.epoch = -1;
    member.acknowledge(&[]);
    member.client = opener;
    assert_eq!(member.receive().acquired(), []);
    let mut other = ShareMember::new(broker(), &topic, 1, "other");
    assert_eq!(other.take(9), [(7, 7, 2)]);
}

#[test]
fn a_session_that_is_opened_again_counts_once_and_ends_with_its_last_connection() {
    let directory = Directory::new();
    let broker = start(
        &directory,
        &["group.share.max.size=2", "group.share.max.share.sessions=2"],
    );
    let topic = queue(&broker, "q", 1, &[]);
    broker.client().append(&topic, 0, batch(&["a", "b", "c"]));
    let [mut old, mut new, mut other] =
        ["m", "m", "other"].map(|id| ShareMember::new(&broker, &topic, 1, id));
    assert_eq!(
        [old.take(1), new.take(1), other.take(1)],
        [[(0, 0, 1)], [(1, 1, 1)], [(2, 2, 1)]]
    );
    // The broker closes a connection that sends an unknown API.
    old.client.send_raw(ApiKey(9999), 0, &[]);
    old.client.expect_end();
    new.acknowledge(&[(1, 1, &[ACCEPT])]);
    assert_eq!(other.poll(), []);
    drop(new);
    assert_eq!(other.take(2), [(0, 0, 2)]);
}

#[test]
fn each_record_wakes_the_member_that_has_waited_longest() {
    let topic = queue(broker(), "share-fair", 1, &[]);
    let mut producer = broker().client();
    let mut members = ["a", "b", "c"].map(|id| ShareMember::new(broker(), &topic, 1, id));
    for (offset, member) in (0..).zip(&mut members) {
        producer.append(&topic, 0, batch(&["held"]));
        assert_eq!(member.take(1), [(offset, offset, 1)]);
    }
    // A fetch waits once its acknowledgement has moved the start offset.
    for (offset, member) in (0..).zip(&mut members) {
        let request = member.request(1, &[(offset, offset, &[ACCEPT])]);
        member.client.send(NEWEST, &request);
        until(
            || window(broker(), &topic).unwrap().start_offset,
            |start| *start > offset,
        );
    }
    for (offset, member) in (3..).zip(&mut members) {
        producer.append(&topic, 0, batch(&["new"]));
        assert_eq!(member.receive().acquired(), [(offset, offset, 1)]);
    }
}

#[test]
fn partitions_of_all_shards_take_turns_within_one_record_limit() {
    let topic = queue(broker(), "share-turns", 6, &[]);
    assert!((1..6).any(|index| shard_of(&topic, index, 3) != shard_of(&topic, 0, 3)));
    let mut member = ShareMember::new(broker(), &topic, 6, "m");
    for partition in 0..6 {
        let request = member.request(2, &[]);
        member.client.send(NEWEST, &request);
        broker()
            .client()
            .append(&topic, partition, batch(&["first"]));
        assert_eq!(member.receive().acquired(), [(0, 0, 1)]);
    }
    // A partition misses its turn while its batches are being verified. These members wait for that, and keep their locks.
    let mut others = Vec::new();
    for partition in 0..6 {
        broker()
            .client()
            .append(&topic, partition, batch(&["x"; 21]));
        let mut other = ShareMember::new(broker(), &topic, 1, &format!("other-{partition}"));
        other.template.topics[0].partitions[0].partition_index = partition;
        assert_eq!(other.take(1), [(1, 1, 1)]);
        others.push(other);
    }
    // Only a fetch that waits has them verified again.
    let max_wait_ms = std::mem::take(&mut member.template.max_wait_ms);
    let served = (0..6).map(|_| {
        let delivered = member.fetch(2, &[]);
        assert_eq!(delivered.acquired(), [(2, 3, 1)]);
        delivered
            .partitions()
            .find(|it| !it.acquired_records.is_empty())
            .unwrap()
            .partition_index
    });
    assert_eq!(served.collect::<BTreeSet<_>>().len(), 6);
    let mut request = member.request(500, &[]);
    request.max_wait_ms = max_wait_ms;
    request.topics.clear();
    request.forgotten_topics_data = vec![ShareForgottenTopic {
        topic_id: topic.id,
        partitions: vec![0, 1, 2, 3, 4],
    }];
    let delivered = member.call(&request);
    assert_eq!(
        (delivered.first().partition_index, delivered.acquired()),
        (5, vec![(4, 21, 1)])
    );
}

#[test]
fn one_response_has_the_records_of_all_shards_up_to_its_limit() {
    let topic = queue(broker(), "share-all-shards", 6, &[]);
    assert!((1..6).any(|index| shard_of(&topic, index, 3) != shard_of(&topic, 0, 3)));
    let mut member = ShareMember::new(broker(), &topic, 6, "m");
    // The session has every partition loaded.
    for partition in 0..6 {
        broker()
            .client()
            .append(&topic, partition, batch(&["first"]));
        assert_eq!(member.take(1), [(0, 0, 1)]);
    }
    // These members wait until the next batches are verified.
    let _others = [0, 1, 2, 3, 4, 5].map(|partition| {
        broker()
            .client()
            .append(&topic, partition, batch(&["x"; 3]));
        let mut other = ShareMember::new(broker(), &topic, 1, &format!("other-{partition}"));
        other.template.topics[0].partitions[0].partition_index = partition;
        assert_eq!(other.take(1), [(1, 1, 1)]);
        other
    });
    member.template.max_wait_ms = 0;
    let mut acquired = member.take(11);
    acquired.sort_unstable();
    assert_eq!(acquired, [&[(2, 2, 1)][..], &[(2, 3, 1); 5]].concat());
}

#[test]
fn min_bytes_are_awaited_until_the_deadline() {
    let topic = queue(broker(), "share-min-bytes", 1, &[]);
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    broker().client().append(&topic, 0, large(5000));
    member.template.min_bytes = 4000;
    assert_eq!(member.take(10), [(0, 0, 1)]);
    broker().client().append(&topic, 0, batch(&["small"]));
    member.template.max_wait_ms = 150;
    let began = Instant::now();
    assert_eq!(member.take(10), [(1, 1, 1)]);
    assert!(began.elapsed() >= Duration::from_millis(150));
}

#[test]
fn aborted_records_are_archived_by_the_broker_and_markers_are_sent_once() {
    let topic = queue(
        broker(),
        "share-committed",
        1,
        &[("share.isolation.level", "read_committed")],
    );
    let mut producer = Transactor::new(broker(), "share-committed");
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    assert_eq!(producer.produce(13, &topic, 0), ErrorCode::NONE);
    assert_eq!(member.poll(), []);
    assert_eq!(producer.end(5, false), ErrorCode::NONE);
    assert_eq!(member.take(10), [(1, 1, 1)]);
    assert_eq!(producer.produce(13, &topic, 0), ErrorCode::NONE);
    assert_eq!(member.poll(), []);
    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    assert_eq!(member.take(10), [(2, 3, 1)]);
    assert_eq!(window(broker(), &topic).unwrap().in_flight, 1);
    member.acknowledge(&[(1, 3, &[GAP, RELEASE, RELEASE])]);
    assert_eq!(member.take(10), [(2, 2, 2)]);
    member.acknowledge(&[(2, 2, &[ACCEPT])]);
    assert_eq!(member.poll(), []);
    until(
        || window(broker(), &topic).map(|it| (it.start_offset, it.lag)),
        |it| *it == Some((4, 0)),
    );
}

#[test]
fn one_response_has_the_records_of_many_transactions() {
    let topic = queue(broker(), "share-transactions", 1, &[]);
    let mut producer = Transactor::new(broker(), "share-transactions");
    for _ in 0..3 {
        assert_eq!(producer.produce(13, &topic, 0), ErrorCode::NONE);
        assert_eq!(producer.end(5, true), ErrorCode::NONE);
    }
    until(|| producer.stable(&topic).0, |offset| *offset == 6);
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    assert_eq!(member.take(500), [(0, 5, 1)]);
    // In the order of franz-go 1.21.
    let records = [0, 2, 4].map(|offset| (offset, offset, &[ACCEPT][..]));
    let gaps = [1, 3, 5].map(|offset| (offset, offset, &[GAP][..]));
    member.acknowledge(&[records, gaps].concat());
    assert_eq!(window(broker(), &topic).unwrap().start_offset, 6);
}

#[test]
fn deleted_and_compacted_records_are_skipped() {
    let directory = Directory::new();
    let broker = start(&directory, &["log.cleaner.backoff.ms=20"]);
    let configs = [
        ("cleanup.policy", "compact,delete"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let topic = broker.topic_with("q", 1, &configs);
    initialize(&broker, "q", &topic, 0, 1, 0);
    let mut client = broker.client();
    for (age, key) in (0..5)
        .rev()
        .zip(["deleted", "kept", "twice", "twice", "last"])
    {
        let mut batch = builder();
        batch.push(
            Timestamp(now_ms() - age * 1000),
            Some(key.as_bytes()),
            Some(key.as_bytes()),
            &[],
        );
        client.append(&topic, 0, batch.finish());
    }
    until(
        || compaction::cleaned(&directory, "q"),
        |cleaned| *cleaned == Some(4),
    );
    assert_eq!(
        delete_records::delete(&mut client, &topic, 1),
        (ErrorCode::NONE, 1)
    );
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    for offset in [1, 3, 4] {
        assert_eq!(member.take(1), [(offset, offset, 1)]);
        member.acknowledge(&[(offset, offset, &[ACCEPT])]);
    }
    assert_eq!(window(&broker, &topic).unwrap().start_offset, 5);
}

#[test]
fn the_start_offset_follows_the_reset_policy() {
    let topic = broker().topic("share-policy", 1);
    let mut client = broker().client();
    for age_ms in [7_200_000, 60_000] {
        client.append(
            &topic,
            0,
            crate::records::batch_at(millstream::batch::Codec::None, &[now_ms() - age_ms]),
        );
    }
    for (policy, start) in [
        ("earliest", 0),
        ("by_duration:PT1H", 1),
        ("by_duration:PT1S", 2),
        ("latest", 2),
    ] {
        let group = format!("share-policy-{policy}");
        settings::set(
            &mut client,
            settings::GROUP,
            &group,
            "share.auto.offset.reset",
            policy,
        );
        initialize(broker(), &group, &topic, 0, 1, -1);
        let mut member = ShareMember::new(broker(), &topic, 1, "m");
        member.template.group_id = Some(group.clone().into());
        member.poll();
        let found = until(
            || windows(broker()).into_iter().find(|it| it.group == group),
            Option::is_some,
        );
        assert_eq!(found.unwrap().start_offset, start, "{policy}");
    }
}

#[test]
fn records_acquired_from_the_latest_offset_return_after_a_kill() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = broker.topic("q", 1);
    broker.client().append(&topic, 0, batch(&["before"]));
    initialize(&broker, "q", &topic, 0, 1, -1);
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    member.poll();
    until(|| window(&broker, &topic), Option::is_some);
    broker.client().append(&topic, 0, batch(&["a", "b"]));
    assert_eq!(member.take(10), [(1, 2, 1)]);
    broker.kill();
    let broker = start(&directory, &[]);
    let delivered = ShareMember::new(&broker, &topic, 1, "m").fetch(10, &[]);
    assert_eq!(
        (delivered.acquired(), delivered.offsets()),
        (vec![(1, 2, 1)], vec![1, 2])
    );
}

#[test]
fn a_start_offset_beyond_the_log_is_moved_back_so_that_new_records_are_delivered() {
    let topic = queue(broker(), "share-beyond", 1, &[]);
    broker().client().append(&topic, 0, batch(&["a", "b"]));
    initialize(broker(), "share-beyond", &topic, 0, 2, 10);
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    assert_eq!(member.poll(), []);
    until(
        || window(broker(), &topic).map(|it| it.start_offset),
        |start| *start == Some(2),
    );
    broker().client().append(&topic, 0, batch(&["new"]));
    assert_eq!(member.take(1), [(2, 2, 1)]);
    member.acknowledge(&[(2, 2, &[ACCEPT])]);
}

#[test]
fn offsets_that_a_truncated_log_has_reused_are_delivered_again() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = queue(&broker, "q", 1, &[]);
    let segment = broker.partition(&topic, 0).join(format!("{:020}.log", 0));
    for value in ["kept", "lost", "lost"] {
        broker.client().append(&topic, 0, batch(&[value]));
    }
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.take(3), [(0, 2, 1)]);
    member.acknowledge(&[(0, 2, &[ACCEPT])]);
    broker.stop();
    let file = std::fs::File::options().write(true).open(segment);
    file.unwrap()
        .set_len(batch(&["kept"]).len() as u64)
        .unwrap();
    // As after a power failure, no checkpoint knows of the lost records.
    for suffix in ["", ".tmp"] {
        let name = format!("recovery-point-offset-checkpoint{suffix}");
        std::fs::remove_file(directory.data().join(name)).unwrap();
    }

    let broker = start(&directory, &[]);
    assert_eq!(broker.client().append(&topic, 0, batch(&["new"; 3])), 1);
    // Another epoch begins before the group fetches.
    broker.kill();
    let broker = start(&directory, &[]);
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.take(10), [(1, 3, 1)]);
    member.acknowledge(&[(1, 2, &[ACCEPT])]);

    broker.kill();
    let broker = start(&directory, &[]);
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.take(10), [(3, 3, 1)]);
}

#[test]
fn a_reset_reaches_new_members_and_fences_old_ones() {
    let topic = queue(broker(), "share-reset", 1, &[]);
    broker().client().append(&topic, 0, batch(&["a", "b", "c"]));
    let mut old = ShareMember::new(broker(), &topic, 1, "old");
    assert_eq!(old.take(3), [(0, 2, 1)]);
    old.acknowledge(&[(0, 2, &[ACCEPT])]);
    initialize(broker(), "share-reset", &topic, 0, 2, 1);
    let mut new = ShareMember::new(broker(), &topic, 1, "new");
    assert_eq!(new.take(3), [(1, 2, 1)]);
    initialize(broker(), "share-reset", &topic, 0, 3, 0);
    assert_eq!(
        new.try_acknowledge(&[(1, 2, &[ACCEPT])]),
        ErrorCode::NOT_LEADER_OR_FOLLOWER
    );
    assert_eq!(new.take(3), [(0, 2, 1)]);
}

#[test]
fn a_new_leader_keeps_counts_and_pauses_and_the_old_one_names_it() {
    let three = Three::start(&SETTINGS);
    let topic = three.topic_on("q", &[1, 2]);
    settings::set(
        &mut three.client(1),
        settings::GROUP,
        "q",
        "millstream.share.redelivery.backoff.ms",
        "300",
    );
    initialize(three.broker(1), "q", &topic, 0, 1, 0);
    three
        .client(1)
        .append(&topic, 0, batch(&["accepted", "released", "held"]));
    let mut member = ShareMember::new(three.broker(1), &topic, 1, "m");
    assert_eq!(member.take(3), [(0, 2, 1)]);
    member.acknowledge(&[(0, 1, &[ACCEPT, RELEASE])]);
    three.move_to(&topic, &[2, 3]);
    let refused = until(
        || member.fetch(1, &[]).first().clone(),
        |it| it.current_leader.leader_id == 2,
    );
    assert_eq!(refused.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let (mut member, began) = (
        ShareMember::new(three.broker(2), &topic, 1, "m"),
        Instant::now(),
    );
    let mut acquired = member.take(1);
    acquired.extend(member.take(1));
    acquired.sort_unstable();
    assert_eq!(acquired, [(1, 1, 2), (2, 2, 1)]);
    assert!(began.elapsed() >= Duration::from_millis(300));
}

#[test]
fn a_client_beyond_its_quota_gets_its_records_and_is_throttled() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = queue(&broker, "q", 1, &[]);
    broker.client().append(&topic, 0, large(500_000));
    let quota = [alter_client_quotas::set("consumer_byte_rate", 10_000.0)];
    alter_client_quotas::alter(
        &mut broker.client(),
        1,
        &[("client-id", Some("tests"))],
        &quota,
    );
    let delivered = ShareMember::new(&broker, &topic, 1, "m").fetch(1, &[]);
    assert_eq!(delivered.acquired(), [(0, 0, 1)]);
    assert!(delivered.response.throttle_time_ms > 0);
}

#[test]
fn a_shutdown_ends_a_waiting_fetch() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = queue(&broker, "q", 1, &[]);
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    let request = member.request(1, &[]);
    member.client.send(NEWEST, &request);
    until(|| window(&broker, &topic), Option::is_some);
    broker.stop();
    assert_eq!(member.receive().acquired(), []);
}

#[test]
fn fetches_and_acknowledgements_need_read_on_the_topic_and_the_group() {
    let directory = Directory::new();
    let authorizer = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let broker = start(&directory, &authorizer);
    let topic = queue(&broker, "q", 1, &[]);
    broker.client().append(&topic, 0, batch(&["a", "b"]));
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.take(1), [(0, 0, 1)]);
    let deny = |resource_type: ResourceType| {
        let creations = vec![AclCreation {
            resource_type: resource_type.code(),
            resource_name: "q".into(),
            resource_pattern_type: Acl::LITERAL,
            principal: "User:ANONYMOUS".into(),
            host: Acl::WILDCARD.into(),
            operation: Operation::Read.code(),
            permission_type: Acl::DENY,
        }];
        let _: CreateAclsResponse = broker.client().call(3, &CreateAclsRequest { creations });
    };
    deny(ResourceType::Topic);
    let denied = member.fetch(1, &[(0, 0, &[ACCEPT])]);
    let errors = [
        denied.first().error_code,
        denied.first().acknowledge_error_code,
        member.try_acknowledge(&[(0, 0, &[ACCEPT])]),
    ];
    assert_eq!(
        (errors, denied.offsets()),
        ([ErrorCode::TOPIC_AUTHORIZATION_FAILED; 3], vec![])
    );
    deny(ResourceType::Group);
    let errors = [
        member.fetch(1, &[]).response.error_code,
        member.try_acknowledge(&[]),
    ];
    assert_eq!(errors, [ErrorCode::GROUP_AUTHORIZATION_FAILED; 2]);
}

#[test]
fn records_and_their_dead_letters_are_read_from_the_remote_tier() {
    let (directory, store) = (Directory::new(), Directory::new());
    let root = format!("rsm.config.storage.root={}", store.path().display());
    let tiering = [
        &root,
        "rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        "remote.log.storage.system.enable=true",
        "rlmm.config.remote.log.metadata.topic.num.partitions=1",
        "remote.log.manager.task.interval.ms=30",
        "log.retention.check.interval.ms=20",
        "log.initial.task.delay.ms=0",
    ];
    let broker = start(&directory, &tiering);
    let configs = [
        ("remote.storage.enable", "true"),
        ("internal.segment.bytes", "400"),
        ("local.retention.bytes", "1"),
    ];
    let topic = broker.topic_with("q", 1, &configs);
    let dead = broker.topic_with(
        "dlq.q",
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    let (mut client, values) = (
        broker.client(),
        ["a", "b", "c"].map(|value| value.repeat(250)),
    );
    for value in &values {
        client.append(&topic, 0, batch(&[value]));
    }
    for (key, value) in [("topic.name", "dlq.q"), ("copy.record.enable", "true")] {
        settings::set(
            &mut client,
            settings::GROUP,
            "q",
            &format!("errors.deadletterqueue.{key}"),
            value,
        );
    }
    initialize(&broker, "q", &topic, 0, 1, 0);
    let second_segment = broker.partition(&topic, 0).join(format!("{:020}.log", 1));
    until(|| second_segment.exists(), |exists| !exists);
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    for value in &values {
        assert_eq!(&member.fetch(1, &[]).records()[0].value, value);
    }
    member.acknowledge(&[(0, 2, &[REJECT, ACCEPT, ACCEPT])]);
    until(
        || crate::records::values(client.fetch(&dead, 0, 0).records),
        |letters| letters[..] == values[..1],
    );
}
