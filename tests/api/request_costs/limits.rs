//! What a client sees at each limit.

use super::{BIG, MEMBER_METADATA_BYTES, PRODUCERS, Subject, skip_response, wait_max};
use crate::broker::Topic;
use crate::client::{fetch_request, produce_request};
use crate::consumers::Consumer;
use crate::members::{JOIN, Member, until};
use crate::records::{batch, batch_at, now_ms};
use crate::three::Three;
use crate::transactor::Transactor;
use millstream::batch::Codec;
use millstream::metadata::{Acl, Resource};
use millstream::security::{AclFilter, Operation, ResourceType};
use millstream::wire::*;
use std::io::Write;

fn describe_big_group(times: usize) -> DescribeGroupsRequest<'static> {
    DescribeGroupsRequest {
        groups: vec![BIG.into(); times],
        ..Default::default()
    }
}

#[test]
fn a_repeated_group_is_described_each_time_until_the_response_is_full() {
    let subject = Subject::start();
    let response: DescribeGroupsResponse =
        subject.broker.client().call(6, &describe_big_group(30_000));
    assert_eq!(response.groups.len(), 30_000);
    let described = response
        .groups
        .partition_point(|group| group.error_code == ErrorCode::NONE);
    assert!((1900..2100).contains(&described), "{described}");
    for group in &response.groups[..described] {
        assert_eq!(
            group.members[0].member_metadata.len(),
            MEMBER_METADATA_BYTES
        );
    }
    for group in &response.groups[described..] {
        assert_eq!(
            (group.error_code, &*group.group_id),
            (ErrorCode::POLICY_VIOLATION, BIG)
        );
        assert!(
            group
                .error_message
                .as_ref()
                .unwrap()
                .contains("limit of 192 MiB")
        );
    }
    subject.expect_log("limit of 192 MiB");
}

#[test]
fn clients_that_do_not_read_large_responses_are_disconnected_when_others_need_the_memory() {
    let subject = Subject::start();
    let mut idle = Vec::new();
    for _ in 0..15 {
        let mut client = subject.broker.client();
        client.send(5, &describe_big_group(1000));
        let has_response = client.stream.peek(&mut [0]).is_ok_and(|bytes| bytes > 0);
        idle.extend(has_response.then_some(client));
    }
    let small: DescribeGroupsResponse = subject.broker.client().call(5, &describe_big_group(2));
    assert_eq!(small.groups[1].error_code, ErrorCode::NONE);
    let describe = || {
        let mut client = subject.broker.client();
        client.send(5, &describe_big_group(1900));
        skip_response(&mut client)
    };
    until(describe, Option::is_some);
    subject.expect_log("limit of 320 MiB");
    // Those that were refused got no byte, and those that did not read get only a part.
    assert!(idle.len() >= 3);
    match std::io::copy(&mut idle[0].stream, &mut std::io::sink()) {
        Ok(bytes) => assert!(bytes < 100_000_000, "{bytes}"),
        Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset),
    }
}

#[test]
fn responses_to_a_connection_that_has_fetched_as_a_follower_are_limited_too() {
    let subject = Subject::start_with(&[]);
    let fetch = FetchRequest {
        replica_id: 7,
        ..fetch_request(&subject.topic, &[(0, 0)])
    };
    let topics = (0..250).map(|index| ListOffsetsTopic {
        name: format!("{index:032000}").into(),
        partitions: Vec::new(),
    });
    let list = ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    let mut unread = Vec::new();
    let is_refused = |_| {
        let mut client = subject.broker.client();
        let _: FetchResponse = client.call(12, &fetch);
        client.send(1, &list);
        let _ = client.stream.peek(&mut [0]);
        unread.push(client);
        subject.broker.said().contains("limit of 320 MiB")
    };
    // Otherwise the next check of the unread responses closes their connections.
    if !(0..45).any(is_refused) {
        subject.expect_log("limit of 320 MiB");
    }
}

#[test]
fn large_requests_of_many_connections_wait_for_memory_and_are_all_answered() {
    let subject = Subject::start();
    subject.deny_everything();
    let request = DescribeGroupsRequest {
        groups: vec!["g".into(); 30_000],
        ..Default::default()
    };
    let resident_bytes = subject.broker.resident_bytes();
    let mut clients: Vec<_> = (0..100).map(|_| subject.broker.client()).collect();
    let frame = encode_request(5, 1, None, &request).unwrap().bytes;
    let (start, last_byte) = frame.split_at(frame.len() - 1);
    for part in [start, last_byte] {
        clients
            .iter_mut()
            .for_each(|client| client.stream.write_all(part).unwrap());
    }
    assert!(
        clients
            .iter_mut()
            .all(|client| skip_response(client).is_some())
    );
    let status = std::fs::read_to_string(format!("/proc/{}/status", subject.broker.pid())).unwrap();
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    let peak_kib: u64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
    // Their 3,000,000 names would take 56 bytes each at once.
    assert!(peak_kib * 1024 < resident_bytes + (110 << 20), "{peak}");
}

#[test]
fn a_deferred_request_is_refused_if_those_in_progress_do_not_end() {
    let three = Three::start(&["num.shards=1"]);
    let topic = three.topic_on("t", &[1, 2]);
    three.client(1).append(&topic, 0, batch(&["a"]));
    three.broker(2).pause();
    let partitions = (0..10_000).map(|partition_index| DeleteRecordsPartition {
        partition_index,
        offset: 1,
    });
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "t".into(),
            partitions: partitions.collect(),
        }],
        timeout_ms: i32::MAX,
    };
    // Seven fill the shard's memory for requests, and wait for the follower.
    let mut clients: Vec<_> = (0..8).map(|_| three.client(1)).collect();
    clients
        .iter_mut()
        .for_each(|client| client.send(1, &request));
    let is_refused = || three.broker(1).said().contains("limit of 64 MiB for 10 s");
    crate::sasl::wait_until("the refusal", is_refused);
    three.broker(2).resume();
    assert_eq!(clients.iter_mut().filter_map(skip_response).count(), 7);
}

#[test]
fn large_group_members_share_one_limit_until_they_leave() {
    let subject = Subject::start();
    let member = |index: usize| {
        let mut member = Member::of(&subject.broker, &format!("group-{index}"));
        member.session_timeout_ms = 1_800_000;
        member.get_id();
        member.metadata = vec![0; 7 << 20];
        member
    };
    let join = |member: &mut Member| {
        let request = member.join_request();
        let response = member.client.try_call::<JoinGroupResponse>(JOIN, &request);
        response.map(|response| response.error_code)
    };
    let mut members: Vec<Member> = (0..37).map(member).collect();
    let errors: Vec<_> = members.iter_mut().map(join).collect();
    assert_eq!(errors[..36], [Some(ErrorCode::NONE); 36]);
    assert_eq!(errors[36], None);
    subject.expect_log("limit of 256 MiB");
    assert_eq!(members[0].leave(), ErrorCode::NONE);
    assert_eq!(join(&mut member(37)), Some(ErrorCode::NONE));
}

#[test]
fn a_fetch_of_far_more_partitions_than_exist_neither_waits_nor_gets_a_session() {
    let subject = Subject::start();
    for (count, max_wait_ms, has_session) in [(5204, 0, true), (5205, i32::MAX, false)] {
        let partitions: Vec<_> = (1..=count).map(|partition| (partition, 0)).collect();
        let request = FetchRequest {
            session_epoch: 0,
            max_wait_ms,
            ..fetch_request(&subject.topic, &partitions)
        };
        let response: FetchResponse = subject.broker.client().call(12, &request);
        assert_eq!(response.session_id != 0, has_session);
    }
}

#[test]
fn a_long_name_above_many_partitions_is_refused_before_it_is_copied() {
    let subject = Subject::start();
    let describe = |name: String, partitions: i32| {
        let topics = vec![DescribeProducersTopic {
            name: name.into(),
            partition_indexes: (0..partitions).collect(),
        }];
        let request = DescribeProducersRequest { topics };
        subject
            .broker
            .client()
            .try_call::<DescribeProducersResponse>(0, &request)
    };
    let response = describe("x".repeat(32_000), 100).unwrap();
    let last = &response.topics[0].partitions[99];
    assert_eq!(last.error_code, ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert!(
        last.error_message
            .as_ref()
            .unwrap()
            .starts_with("Topic name is invalid")
    );
    assert!(describe("x".repeat(249), 99_000).is_some());
    assert!(describe("x".repeat(32_000), 99_000).is_none());
    subject.expect_log(
        "DescribeProducers: the request exceeds the limit of 100000 array elements or 8 MiB",
    );
}

#[test]
fn a_request_lists_at_most_ten_thousand_topics_more_than_there_are_partitions() {
    let subject = Subject::start();
    let describe = |count: usize| {
        let topic = DescribeProducersTopic {
            name: "unknown".into(),
            partition_indexes: vec![0],
        };
        let request = DescribeProducersRequest {
            topics: vec![topic; count],
        };
        subject
            .broker
            .client()
            .try_call::<DescribeProducersResponse>(0, &request)
    };
    // 200 partitions, and two of each internal topic.
    assert_eq!(describe(10_204).unwrap().topics.len(), 10_204);
    assert!(describe(10_205).is_none());
    subject.expect_log("limit of 10000 more topics");
}

#[test]
fn repeated_partitions_are_answered_until_they_copy_too_much_state() {
    let subject = Subject::start();
    let mut client = subject.broker.client();
    let topics = vec![DescribeProducersTopic {
        name: BIG.into(),
        partition_indexes: [vec![0; 1000], vec![1]].concat(),
    }];
    let response: DescribeProducersResponse = client.call(0, &DescribeProducersRequest { topics });
    let partitions = &response.topics[0].partitions;
    assert_eq!(partitions[2].active_producers.len(), PRODUCERS as usize);
    assert_eq!(partitions[999].error_code, ErrorCode::POLICY_VIOLATION);
    assert!(
        partitions[999]
            .error_message
            .as_ref()
            .unwrap()
            .contains("limit")
    );
    assert_eq!(partitions[1000].error_code, ErrorCode::NONE);

    for (times, error, entries) in [
        (200, ErrorCode::NONE, 200),
        (300, ErrorCode::POLICY_VIOLATION, 0),
    ] {
        let request = OffsetFetchRequest {
            group_id: BIG.into(),
            topics: Some(vec![crate::members::fetch_topic(
                &subject.topic,
                &vec![0; times],
            )]),
            ..Default::default()
        };
        let response: OffsetFetchResponse = client.call(7, &request);
        assert_eq!(response.error_code, error);
        assert_eq!(
            response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .count(),
            entries
        );
    }
}

#[test]
fn a_produce_response_names_a_limited_number_of_records() {
    let subject = Subject::start();
    let too_late = batch_at(Codec::None, &[now_ms() + 86_400_000; 1000]);
    let sets = (0..30).map(|partition| (partition, too_late.clone()));
    let request = produce_request(1, &subject.topic, sets.collect());
    let response: ProduceResponse = subject.broker.client().call(9, &request);
    let partitions = &response.responses[0].partition_responses;
    assert!(
        partitions
            .iter()
            .all(|partition| partition.error_code == ErrorCode::INVALID_TIMESTAMP)
    );
    assert_eq!(
        partitions
            .iter()
            .flat_map(|partition| &partition.record_errors)
            .count(),
        10_000
    );
}

#[test]
fn a_fetch_session_keeps_no_name_that_no_topic_can_have() {
    let subject = Subject::start();
    let mut client = subject.broker.client();
    let mut fetch = |name_bytes: usize, session_id: i32, session_epoch: i32| -> FetchResponse {
        let topic = Topic {
            name: "x".repeat(name_bytes),
            ..subject.topic
        };
        let request = FetchRequest {
            session_id,
            session_epoch,
            ..fetch_request(&topic, &[(0, 0)])
        };
        client.call(12, &request)
    };
    assert_eq!(fetch(250, 0, 0).session_id, 0);
    let session_id = fetch(249, 0, 0).session_id;
    assert_ne!(session_id, 0);
    assert_eq!(
        fetch(250, session_id, 1).error_code,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );
}

#[test]
fn validating_topics_places_no_more_partitions_than_creating_them() {
    let subject = Subject::start();
    let topics = (0..3).map(|n| CreateTopic {
        name: format!("t{n}").into(),
        num_partitions: 400,
        replication_factor: 1,
        ..Default::default()
    });
    let mut request = CreateTopicsRequest {
        topics: topics.collect(),
        validate_only: true,
        ..Default::default()
    };
    request.topics[1].num_partitions = 9700;
    let response: CreateTopicsResponse = subject.broker.client().call(7, &request);
    let errors: Vec<_> = response
        .topics
        .iter()
        .map(|topic| topic.error_code)
        .collect();
    assert_eq!(
        errors,
        [
            ErrorCode::NONE,
            ErrorCode::POLICY_VIOLATION,
            ErrorCode::NONE
        ]
    );
}

#[test]
fn a_batch_of_changes_is_decided_up_to_its_limit_and_refused_as_a_whole_beyond_it() {
    let subject = Subject::start();
    let mut client = subject.broker.client();
    for (users, expected) in [
        (10_001, ErrorCode::POLICY_VIOLATION),
        (500, ErrorCode::NONE),
    ] {
        let upsertions = (0..users).map(|n| ScramCredentialUpsertion {
            name: format!("user-{n}").into(),
            mechanism: 1,
            iterations: 4096,
            salt: b"salt".into(),
            salted_password: b"salted".into(),
        });
        let request = AlterUserScramCredentialsRequest {
            upsertions: upsertions.collect(),
            deletions: Vec::new(),
        };
        let response: AlterUserScramCredentialsResponse = client.call(0, &request);
        let results = response
            .results
            .iter()
            .filter(|result| result.error_code == expected);
        assert_eq!(results.count(), users);
    }
    subject.expect_log("exceeds the limit of 10000 entries");
    subject.expect_log(r#"from 127.0.0.1 set a SCRAM credential of user "user-499""#);
    assert!(!subject.broker.said().contains("user-500"));
}

#[test]
fn pages_of_unknown_topics_end_with_a_cursor() {
    let subject = Subject::start();
    let names: Vec<Str> = (0..5000).map(|n| format!("a{n:04}").into()).collect();
    let topics = names
        .iter()
        .map(|name| DescribeTopicPartitionsTopic { name: name.clone() });
    let mut request = DescribeTopicPartitionsRequest {
        topics: topics.collect(),
        response_partition_limit: 100,
        cursor: None,
    };
    let mut pages = Vec::new();
    loop {
        let response: DescribeTopicPartitionsResponse = subject.broker.client().call(0, &request);
        pages.push(response.topics);
        let Some(next) = response.next_cursor else {
            break;
        };
        request.cursor = Some(DescribeTopicPartitionsCursor {
            topic_name: next.topic_name,
            partition_index: next.partition_index,
        });
    }
    assert_eq!(pages.len(), 3);
    assert!(
        pages
            .iter()
            .flatten()
            .flat_map(|topic| &topic.name)
            .eq(&names)
    );
}

#[test]
fn filters_that_scan_all_acls_are_limited_and_exact_ones_are_not() {
    let subject = Subject::start();
    // A filter with a resource name uses the index. One with only an operation is compared with every ACL.
    let delete = |by_name: bool| {
        let filters = (0..1000).map(|n| DeleteAclsFilter {
            resource_type_filter: ResourceType::Topic.code(),
            resource_name_filter: by_name.then(|| format!("acl-{n}").into()),
            pattern_type_filter: Acl::LITERAL,
            principal_filter: None,
            host_filter: None,
            operation: if by_name {
                AclFilter::ANY
            } else {
                Operation::IdempotentWrite.code()
            },
            permission_type: AclFilter::ANY,
        });
        let request = DeleteAclsRequest {
            filters: filters.collect(),
        };
        let mut response: DeleteAclsResponse = subject.broker.client().call(3, &request);
        response.filter_results.pop().unwrap()
    };
    let refused = delete(false);
    assert_eq!(refused.error_code, ErrorCode::POLICY_VIOLATION);
    assert!(
        refused
            .error_message
            .unwrap()
            .contains("limit of 2000000 comparisons")
    );
    assert_eq!(delete(true).matching_acls[0].resource_name, "acl-999");
}

#[test]
fn long_lists_in_settings_take_linear_time() {
    let subject = Subject::start();
    let replicas: Vec<_> = (0..4500)
        .map(|partition| format!("{partition}:1"))
        .collect();
    let resources = (0..20).map(|n| IncrementalAlterConfigsResource {
        resource_type: Resource::TOPIC,
        resource_name: format!("t{n}").into(),
        configs: vec![IncrementalAlterConfigsProperty {
            name: "leader.replication.throttled.replicas".into(),
            config_operation: 2,
            value: Some(replicas.join(",").into()),
        }],
    });
    let request = IncrementalAlterConfigsRequest {
        resources: resources.collect(),
        validate_only: true,
    };
    let wait = subject.wait_during(|| {
        let response: IncrementalAlterConfigsResponse = subject.broker.client().call(1, &request);
        assert_eq!(
            response.responses[0].error_code,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        );
    });
    assert!(wait <= wait_max(), "{wait:?}");
}

/// The costliest to compile, and to match.
fn costly_patterns() -> [String; 6] {
    [
        format!("(?i){}", r"[\x{0}-\x{10ffff}]".repeat(450)),
        format!("(?i){}", r"[\x{0}-\x{10ffff}]".repeat(2)),
        r"\w".repeat(4096),
        r"(?i)\pL".repeat(1100),
        format!("{}a{}", "(".repeat(2700), ")*".repeat(2700)),
        "(.*[ab].{0,900}){4}x".into(),
    ]
}

fn list_transactions(pattern: &str) -> ListTransactionsRequest<'static> {
    ListTransactionsRequest {
        transactional_id_pattern: Some(pattern.to_owned().into()),
        ..Default::default()
    }
}

/// A name whose every suffix leads an automaton into a new state.
fn irregular_name(seed: u64, bytes: u64) -> String {
    let letter = |at: u64| ['a', 'b', 'c'][((seed * bytes + at).pow(2) % 1009 % 3) as usize];
    (0..bytes).map(letter).collect()
}

#[test]
fn no_pattern_for_transactional_ids_stalls_the_shard_even_if_pipelined() {
    let subject = Subject::start();
    for id in (0..4)
        .map(|seed| irregular_name(seed, 200))
        .chain(["é".into()])
    {
        Transactor::new(&subject.broker, &id);
    }
    for pattern in costly_patterns() {
        let wait = subject.wait_during(|| {
            let mut client = subject.broker.client();
            (0..6).for_each(|_| client.send(2, &list_transactions(&pattern)));
            (0..6).for_each(|_| assert!(skip_response(&mut client).is_some()));
        });
        println!("{wait:?} for {pattern:.40}");
        assert!(wait <= wait_max(), "{wait:?} for {pattern:.40}");
    }
    let list = |pattern: &str| -> ListTransactionsResponse {
        subject.broker.client().call(2, &list_transactions(pattern))
    };
    assert_eq!(list("(?i)[É]").transaction_states[0].transactional_id, "é");
    assert_eq!(
        list(&costly_patterns()[0]).error_code,
        ErrorCode::POLICY_VIOLATION
    );
    subject.expect_log("exceeds the limit of 32 Unicode classes");
    Transactor::new(&subject.broker, &irregular_name(0, 30_000));
    assert_eq!(
        list(&costly_patterns()[5]).error_code,
        ErrorCode::POLICY_VIOLATION
    );
    assert_eq!(list("[abc]+").transaction_states.len(), 5);
}

#[test]
fn no_subscription_pattern_stalls_the_shard() {
    let subject = Subject::start();
    for seed in 0..10 {
        subject.broker.topic(&irregular_name(seed, 249), 1);
    }
    let mut groups = 0..;
    for pattern in costly_patterns() {
        let wait = subject.wait_during(|| {
            let group = format!("group-{}", groups.next().unwrap());
            let mut consumer = Consumer::of(&subject.broker, &group, "member", &[]);
            consumer.regex = Some(format!("{BIG}|{}", &pattern[..pattern.len().min(8188)]));
            let response = consumer.ask(&consumer.request());
            if response.error_code != ErrorCode::INVALID_REGULAR_EXPRESSION {
                until(
                    || (consumer.beat(), consumer.owned.len()),
                    |(_, owned)| *owned > 0,
                );
            }
        });
        println!("{wait:?} for {pattern:.40}");
        assert!(wait <= wait_max(), "{wait:?} for {pattern:.40}");
    }
}
