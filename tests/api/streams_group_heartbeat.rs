//! StreamsGroupHeartbeat: topologies and their topics, tasks and standbys, offsets, restarts, and what is refused.

use crate::broker::{Broker, Directory};
use crate::client::versions;
use crate::command_line::run_at;
use crate::consumers::Consumer;
use crate::members::{Member, commit, commit_request, fetch_request, offsets, the_error, until};
use crate::metadata;
use crate::settings::{BROKER, GROUP, TOPIC, set, value};
use crate::streams_members::*;
use crate::transactor::Transactor;
use crate::update_features;
use millstream::wire::*;
use millstream_formats::internal::*;

const OK: ErrorCode = ErrorCode::NONE;

fn with_input(directory: &Directory, partitions: i32, more: &[&str]) -> Broker {
    let broker = start(directory, more);
    broker.topic("input", partitions);
    broker
}

fn detail(response: &StreamsGroupHeartbeatResponse) -> &str {
    &response.status.as_ref().unwrap()[0].status_detail
}

fn partition_count(broker: &Broker, topic: &str) -> usize {
    let request = metadata::all_topics();
    let response: MetadataResponse = broker.client().call(12, &request);
    let mut topics = response.topics.iter();
    let found = topics.find(|it| it.name.as_deref() == Some(topic));
    found.map_or(0, |topic| topic.partitions.len())
}

#[test]
fn every_version_joins_stays_and_leaves() {
    let directory = Directory::new();
    let broker = with_input(
        &directory,
        3,
        &["group.streams.rack.aware.assignment.tags=zone"],
    );
    for version in versions(ApiKey::STREAMS_GROUP_HEARTBEAT) {
        let mut thread = Thread::new(&broker, "a", vec![subtopology("0", &["input"])]);
        thread.request.group_id = format!("app-{version}").into();
        let joined: StreamsGroupHeartbeatResponse = thread.client.call(version, &thread.request);
        assert_eq!((joined.error_code, joined.member_epoch), (OK, 2));
        assert_eq!(
            named(joined.active_tasks.as_ref().unwrap()),
            tasks("0_0 0_1 0_2")
        );
        assert_eq!(
            (joined.heartbeat_interval_ms, joined.task_offset_interval_ms),
            (5000, 60_000)
        );
        let (lag, expected) = match version {
            0 => (-1, vec![]),
            _ => (10_000, vec![StreamsStatus::MISSING_CLIENT_TAGS]),
        };
        assert_eq!(
            (joined.acceptable_recovery_lag, statuses(&joined)),
            (lag, expected)
        );
        let mut bare = StreamsGroupHeartbeatRequest {
            group_id: thread.request.group_id.clone(),
            member_id: "a".into(),
            member_epoch: 2,
            ..Default::default()
        };
        for epoch in [2, -1] {
            bare.member_epoch = epoch;
            let response: StreamsGroupHeartbeatResponse = thread.client.call(version, &bare);
            assert_eq!((response.error_code, response.member_epoch), (OK, epoch));
            assert_eq!(response.active_tasks, None);
        }
        assert_eq!(&*thread.describe().group_state, "Empty");
    }
}

#[test]
fn internal_topics_are_created_once_the_source_topics_are_in_order() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let changelog = StreamsTopicInfo {
        topic_configs: vec![StreamsKeyValue {
            key: "cleanup.policy".into(),
            value: "compact".into(),
        }],
        ..internal("join-changelog")
    };
    let writer = StreamsSubtopology {
        repartition_sink_topics: vec!["joined".into(), "free".into()],
        ..subtopology("0", &["wide"])
    };
    let join = StreamsSubtopology {
        repartition_source_topics: vec![internal("joined")],
        state_changelog_topics: vec![changelog],
        copartition_groups: vec![StreamsCopartitionGroup {
            source_topics: vec![0, 1],
            repartition_source_topics: vec![0],
            ..Default::default()
        }],
        ..subtopology("1", &["left", "right"])
    };
    let reader = StreamsSubtopology {
        repartition_source_topics: vec![internal("free")],
        ..subtopology("2", &[])
    };
    let mut thread = Thread::new(&broker, "a", vec![reader, join, writer]);
    broker.topic("wide", 3);
    let response = thread.beat();
    assert_eq!(statuses(&response), [StreamsStatus::MISSING_SOURCE_TOPICS]);
    assert!(detail(&response).ends_with("left, right"), "{response:?}");
    assert_eq!(&*thread.describe().group_state, "NotReady");

    broker.topic("left", 2);
    broker.topic("right", 1);
    let mismatched = [StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS];
    assert_eq!(statuses(&thread.beat()), mismatched);
    assert_eq!(partition_count(&broker, "joined"), 0);

    let grow = |topic, count| {
        run_at(
            &broker,
            &["topics", "alter", topic, "--partitions", count],
            b"",
        )
        .ok()
    };
    grow("right", "2");
    let response = thread.beat();
    assert_eq!(
        statuses(&response),
        [StreamsStatus::MISSING_INTERNAL_TOPICS]
    );
    assert_eq!(response.heartbeat_interval_ms, 100);
    settle(&mut [&mut thread]);
    assert_eq!(thread.active(), tasks("0_0 0_1 0_2 1_0 1_1 2_0 2_1 2_2"));
    let counts = ["joined", "free", "join-changelog"].map(|topic| partition_count(&broker, topic));
    assert_eq!(counts, [2, 3, 2]);
    let policy = value(
        &mut thread.client,
        TOPIC,
        "join-changelog",
        "cleanup.policy",
    );
    assert_eq!(policy.as_deref(), Some("compact"));

    grow("wide", "4");
    let response = thread.beat();
    assert_eq!(statuses(&response), mismatched);
    assert!(detail(&response).contains("free has 3 partitions, but needs 4"));
    assert_eq!(thread.active(), tasks(""));
}

#[test]
fn status_names_a_failed_creation_and_too_many_tasks() {
    let directory = Directory::new();
    let broker = with_input(&directory, 51, &[]);
    let mut replicated = counter();
    replicated[0].state_changelog_topics[0].replication_factor = 3;
    let response = Thread::new(&broker, "a", replicated).beat();
    assert!(
        detail(&response).contains("failed to create counts-changelog ("),
        "{response:?}"
    );
    assert_eq!(response.heartbeat_interval_ms, 5000);

    let many = (0..1000).map(|id| subtopology(&id.to_string(), &["input"]));
    let mut thread = Thread::new(&broker, "a", many.collect());
    thread.request.group_id = "large".into();
    assert!(detail(&thread.beat()).contains("exceeds the limit of 50000"));
}

#[test]
fn task_moves_only_after_it_is_revoked_and_a_lost_response_is_repeated() {
    let directory = Directory::new();
    let broker = with_input(&directory, 2, &[]);
    let [mut a, mut b] = ["a", "b"].map(|id| Thread::new(&broker, id, counter()));
    settle(&mut [&mut a]);
    assert!(b.beat().heartbeat_interval_ms < 5000);
    for _ in 0..2 {
        let lost = a.send(|_| {});
        assert_eq!(lost.member_epoch, a.request.member_epoch);
        assert_eq!(named(&lost.active_tasks.unwrap()), tasks("0_0"));
        b.beat();
        assert_eq!(
            (b.active(), &*b.describe().group_state),
            (tasks(""), "Reconciling")
        );
    }
    a.beat();
    let lost = a.send(|_| {});
    assert_eq!(lost.member_epoch, b.request.member_epoch);
    assert!(a.beat().active_tasks.is_some());
    b.beat();
    assert_eq!((a.active(), b.active()), (tasks("0_0"), tasks("0_1")));
    for wrong in [1, 99] {
        let response = a.send(|request| request.member_epoch = wrong);
        assert_eq!(response.error_code, ErrorCode::FENCED_MEMBER_EPOCH);
    }
}

#[test]
fn first_tasks_after_a_change_of_the_standby_count_include_the_standbys() {
    let directory = Directory::new();
    let broker = with_input(&directory, 2, &[]);
    let [mut a, mut b] = ["a", "b"].map(|id| {
        let mut thread = Thread::new(&broker, id, counter());
        thread.request.process_id = Some(id.into());
        thread
    });
    settle(&mut [&mut a, &mut b]);
    let mut alter = |name, value| set(&mut b.client, GROUP, "app", name, value);
    alter("streams.assignment.interval.ms", "1000");
    alter("streams.num.standby.replicas", "1");
    let owning_nothing = || a.send(|request| request.active_tasks = Some(Vec::new()));
    let response = crate::members::until(owning_nothing, |it| it.standby_tasks.is_some());
    assert_eq!(named(&response.standby_tasks.unwrap()), b.active());
}

#[test]
fn standbys_are_in_other_processes_and_take_over_without_a_gap() {
    let directory = Directory::new();
    let broker = with_input(&directory, 6, &[]);
    let [mut a, mut b, mut c, mut d] =
        [("a", 1), ("b", 1), ("c", 2), ("d", 3)].map(|(id, process)| {
            let mut thread = Thread::new(&broker, id, counter());
            thread.request.process_id = Some(process.to_string().into());
            thread.request.user_endpoint = Some(StreamsEndpoint {
                host: id.into(),
                port: process,
            });
            thread
        });
    settle(&mut [&mut a, &mut b]);
    set(
        &mut a.client,
        GROUP,
        "app",
        "streams.num.standby.replicas",
        "1",
    );
    settle(&mut [&mut a, &mut b]);
    assert_eq!(a.standby().len() + b.standby().len(), 0);

    settle(&mut [&mut a, &mut b, &mut c, &mut d]);
    let all = [&a, &b, &c, &d];
    assert_eq!(
        all.map(|it| it.active().len() + it.standby().len())
            .iter()
            .sum::<usize>(),
        12
    );
    for (thread, endpoint) in all.iter().zip(&a.endpoints) {
        let partitions = |topics: &[StreamsTopicPartitions]| -> Tasks {
            let partitions = topics.iter().flat_map(|topic| &topic.partitions);
            partitions
                .map(|partition| format!("0_{partition}"))
                .collect()
        };
        assert_eq!(
            Some(&endpoint.user_endpoint),
            thread.request.user_endpoint.as_ref()
        );
        assert_eq!(partitions(&endpoint.active_partitions), thread.active());
        assert_eq!(partitions(&endpoint.standby_partitions), thread.standby());
    }
    assert_eq!(
        (a.endpoints.len(), a.beat().partitions_by_user_endpoint),
        (4, None)
    );

    assert_eq!([a.leave(-1), b.leave(-1)], [OK; 2]);
    for _ in 0..4 {
        for thread in [&mut c, &mut d] {
            let had = &thread.active() | &thread.standby();
            thread.beat();
            assert!(had.is_subset(&(&thread.active() | &thread.standby())));
        }
    }
    assert_eq!((c.active(), c.standby()), (d.standby(), d.active()));
    assert_eq!(
        (c.active().len(), d.active().len(), c.endpoints.len()),
        (3, 3, 2)
    );
}

#[test]
fn restarted_members_get_the_tasks_whose_state_they_have_after_the_initial_delay() {
    let directory = Directory::new();
    let broker = with_input(&directory, 2, &[]);
    broker.topic("counts-changelog", 2);
    set(
        &mut broker.client(),
        GROUP,
        "app",
        "streams.initial.rebalance.delay.ms",
        "1000",
    );
    let [mut a, mut b] = [("a", 1), ("b", 0)].map(|(id, partition)| {
        let mut thread = Thread::new(&broker, id, counter());
        thread.request.task_offsets = Some(vec![StreamsTaskOffset {
            subtopology_id: "0".into(),
            partition,
            offset: 7,
        }]);
        thread
    });
    assert_eq!(statuses(&a.beat()), [StreamsStatus::ASSIGNMENT_DELAYED]);
    assert_eq!((a.request.member_epoch, a.active()), (1, tasks("")));
    settle(&mut [&mut b, &mut a]);
    assert_eq!((a.active(), b.active()), (tasks("0_1"), tasks("0_0")));
}

#[test]
fn streams_assignment_interval() {
    const INTERVAL: &str = "group.streams.assignment.interval.ms";
    let directory = Directory::new();
    let broker = with_input(
        &directory,
        2,
        &["group.streams.max.assignment.interval.ms=600000"],
    );
    let [mut a, mut b] = ["a", "b"].map(|id| Thread::new(&broker, id, counter()));
    settle(&mut [&mut a]);
    set(&mut a.client, BROKER, "", INTERVAL, "600000");
    assert_eq!(statuses(&b.beat()), [StreamsStatus::ASSIGNMENT_DELAYED]);
    assert_eq!(&*b.describe().group_state, "Assigning");
    set(&mut a.client, BROKER, "", INTERVAL, "0");
    settle(&mut [&mut a, &mut b]);
    assert_eq!(b.active().len(), 1);
}

#[test]
fn static_member_returns_to_its_tasks_without_a_rebalance() {
    let directory = Directory::new();
    let broker = with_input(&directory, 2, &["group.streams.max.size=2"]);
    let [mut old, mut new] = ["old", "new"].map(|id| {
        let mut thread = Thread::new(&broker, id, counter());
        thread.request.instance_id = Some("i".into());
        thread.request.process_id = Some("p".into());
        thread
    });
    let mut other = Thread::new(&broker, "other", counter());
    settle(&mut [&mut old, &mut other]);
    let third = Thread::new(&broker, "third", counter()).send(|_| {});
    assert_eq!(third.error_code, ErrorCode::GROUP_MAX_SIZE_REACHED);
    assert_eq!(
        new.send(|_| {}).error_code,
        ErrorCode::UNRELEASED_INSTANCE_ID
    );
    assert_eq!(old.leave(-2), OK);
    assert_eq!(other.beat().active_tasks, None);
    assert_eq!(new.beat().member_epoch, old.request.member_epoch);
    assert_eq!(
        (new.active(), &*new.describe().group_state),
        (old.active(), "Stable")
    );
    assert_eq!(old.send(|_| {}).error_code, ErrorCode::FENCED_INSTANCE_ID);
}

#[test]
fn members_that_are_silent_or_do_not_revoke_are_removed() {
    let directory = Directory::new();
    let broker = with_input(&directory, 2, &[]);
    let [mut a, mut b] = ["a", "b"].map(|id| Thread::new(&broker, id, counter()));
    a.request.rebalance_timeout_ms = 100;
    settle(&mut [&mut a]);
    b.beat();
    until(
        || a.send(|_| {}).error_code,
        |error| *error == ErrorCode::UNKNOWN_MEMBER_ID,
    );
    settle(&mut [&mut b]);
    assert_eq!(b.active().len(), 2);
    set(
        &mut b.client,
        GROUP,
        "app",
        "streams.heartbeat.interval.ms",
        "50",
    );
    set(
        &mut b.client,
        GROUP,
        "app",
        "streams.session.timeout.ms",
        "100",
    );
    assert_eq!(b.beat().heartbeat_interval_ms, 50);
    until(|| b.describe().group_state, |state| &**state == "Empty");
}

#[test]
fn shutdown_is_told_to_all_members_until_the_group_is_empty() {
    let directory = Directory::new();
    let broker = with_input(&directory, 1, &[]);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| Thread::new(&broker, id, counter()));
    settle(&mut [&mut a, &mut b]);
    a.request.shutdown_application = true;
    assert_eq!(a.leave(-1), OK);
    assert_eq!(statuses(&b.beat()), [StreamsStatus::SHUTDOWN_APPLICATION]);
    assert_eq!(b.leave(-1), OK);
    assert_eq!(statuses(&c.beat()), [0_i8; 0]);
}

#[test]
fn invalid_requests_and_topologies_change_nothing() {
    type Change = fn(&mut StreamsGroupHeartbeatRequest);
    fn first(request: &mut StreamsGroupHeartbeatRequest) -> &mut StreamsSubtopology {
        &mut request.topology.as_mut().unwrap().subtopologies[0]
    }
    let requests: [Change; 9] = [
        |it| it.member_id = " ".into(),
        |it| it.rebalance_timeout_ms = -1,
        |it| it.topology = None,
        |it| it.member_epoch = 1,
        |it| it.standby_tasks = None,
        |it| (it.member_epoch, it.topology) = (-2, None),
        |it| it.client_tags = Some(vec![StreamsKeyValue::default(); 300]),
        |it| first(it).source_topic_regex = vec![".*".into()],
        |it| {
            let offset = StreamsTaskOffset {
                subtopology_id: "0".into(),
                ..Default::default()
            };
            it.task_offsets = Some(vec![offset; 2]);
        },
    ];
    let topologies: [Change; 10] = [
        |it| first(it).source_topics.clear(),
        |it| first(it).source_topics = vec!["no spaces".into()],
        |it| first(it).source_topics = vec!["__consumer_offsets".into()],
        |it| first(it).source_topics = vec!["input".into(); 10_001],
        |it| first(it).state_changelog_topics[0].partitions = 1,
        |it| first(it).repartition_source_topics = vec![internal("unwritten")],
        |it| {
            *first(it) = StreamsSubtopology {
                repartition_source_topics: vec![internal("loop")],
                repartition_sink_topics: vec!["loop".into()],
                ..subtopology("0", &[])
            }
        },
        |it| {
            first(it).copartition_groups = vec![StreamsCopartitionGroup {
                source_topics: vec![1],
                ..Default::default()
            }]
        },
        |it| {
            it.topology
                .as_mut()
                .unwrap()
                .subtopologies
                .extend(counter())
        },
        |it| {
            let many = (1..=1000).map(|id| subtopology(&id.to_string(), &["input"]));
            it.topology.as_mut().unwrap().subtopologies.extend(many);
        },
    ];
    let directory = Directory::new();
    let broker = with_input(&directory, 1, &[]);
    let [mut a, mut b] = ["a", "b"].map(|id| Thread::new(&broker, id, counter()));
    for (changes, error) in [
        (&requests[..], ErrorCode::INVALID_REQUEST),
        (&topologies[..], ErrorCode::STREAMS_INVALID_TOPOLOGY),
    ] {
        for (index, change) in changes.iter().enumerate() {
            let response = a.send(change);
            assert_eq!(response.error_code, error, "{index}: {response:?}");
        }
    }
    assert_eq!(a.describe().error_code, ErrorCode::GROUP_ID_NOT_FOUND);

    a.request.topology.as_mut().unwrap().epoch = 1;
    settle(&mut [&mut a]);
    let unknown_task = a.send(|it| it.active_tasks.as_mut().unwrap()[0].partitions.push(1));
    let update = b.send(|it| it.topology.as_mut().unwrap().epoch = 2);
    assert_eq!(
        [unknown_task.error_code, update.error_code],
        [ErrorCode::INVALID_REQUEST; 2]
    );
    assert_eq!(statuses(&b.beat()), [StreamsStatus::STALE_TOPOLOGY]);
}

#[test]
fn older_epoch_commits_only_for_tasks_that_the_member_has_kept() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = broker.topic("input", 2);
    let [mut a, mut b] = ["a", "b"].map(|id| Thread::new(&broker, id, counter()));
    settle(&mut [&mut a]);
    let old = a.request.member_epoch;
    settle(&mut [&mut a, &mut b]);
    let new = a.request.member_epoch;
    let (stale, unknown) = (ErrorCode::STALE_MEMBER_EPOCH, ErrorCode::UNKNOWN_MEMBER_ID);
    for (version, member, epoch, partition, expected) in [
        (9, "a", new, 0, OK),
        (9, "a", old, 0, OK),
        (9, "a", old, 1, stale),
        (9, "a", old - 1, 0, stale),
        (9, "a", new + 1, 0, stale),
        (9, "b", old, 1, stale),
        (9, "", -1, 0, unknown),
        (8, "a", new, 0, ErrorCode::UNSUPPORTED_VERSION),
    ] {
        let request = OffsetCommitRequest {
            member_id: member.into(),
            generation_id_or_member_epoch: epoch,
            ..commit_request("app", &topic, &[(partition, 5)])
        };
        let response: OffsetCommitResponse = a.client.call(version, &request);
        assert_eq!(
            the_error(&response),
            expected,
            "{member} {epoch} {partition}"
        );
    }
    for (member, epoch, expected) in [("a", new, OK), ("a", old, stale), ("c", new, unknown)] {
        let mut request = fetch_request("app", &topic, &[0]);
        request.groups[0].member_id = Some(member.into());
        request.groups[0].member_epoch = epoch;
        let response: OffsetFetchResponse = a.client.call(9, &request);
        assert_eq!(response.groups[0].error_code, expected);
    }
    let mut producer = Transactor::new(&broker, "app");
    for (member, expected) in [
        (("b", old), ErrorCode::ILLEGAL_GENERATION),
        (("c", new), unknown),
        (("", -1), OK),
        (("a", old), OK),
    ] {
        assert_eq!(producer.commit_offset_as(5, &topic, 9, member), expected);
    }
    assert_eq!(producer.end(5, true), OK);
    assert_eq!(offsets(&mut a.client, "app", &topic, &[0, 1]), [9, -1]);
}

#[test]
fn empty_groups_change_their_type_and_keep_their_offsets() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = broker.topic("input", 1);
    let listed = || {
        let response: ListGroupsResponse = broker.client().call(5, &ListGroupsRequest::default());
        let group = &response.groups[0];
        format!(
            "{} {} {}",
            group.group_type, group.protocol_type, group.group_state
        )
    };
    let delete = || {
        let request = DeleteGroupsRequest {
            groups_names: vec!["app".into()],
        };
        let response: DeleteGroupsResponse = broker.client().call(2, &request);
        response.results[0].error_code
    };
    for round in 0..2 {
        let mut classic = Member::of(&broker, "app");
        classic.settle(b"all");
        if round == 0 {
            assert_eq!(classic.commit(&topic, &[(0, 3)]), OK);
        }
        let mut thread = Thread::new(&broker, "a", counter());
        assert_eq!(
            thread.send(|_| {}).error_code,
            ErrorCode::GROUP_ID_NOT_FOUND
        );
        assert_eq!(classic.leave(), OK);

        settle(&mut [&mut thread]);
        assert_eq!(listed(), "streams streams Stable");
        assert_eq!(offsets(&mut thread.client, "app", &topic, &[0]), [3]);
        let mut classic = Member::of(&broker, "app");
        let request = classic.join_request();
        let refused: JoinGroupResponse = classic.client.call(9, &request);
        assert_eq!(refused.error_code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        let mut consumer = Consumer::of(&broker, "app", "c", &["input"]);
        let request = consumer.request();
        let refused: ConsumerGroupHeartbeatResponse = consumer.client.call(1, &request);
        assert_eq!(refused.error_code, ErrorCode::GROUP_ID_NOT_FOUND);
        assert_eq!(delete(), ErrorCode::NON_EMPTY_GROUP);
        assert_eq!(thread.leave(-1), OK);
    }
    assert_eq!((delete(), delete()), (OK, ErrorCode::GROUP_ID_NOT_FOUND));
    assert_eq!(offsets(&mut broker.client(), "app", &topic, &[0]), [-1]);
}

#[test]
fn offsets_of_input_topics_expire_only_when_the_group_is_empty() {
    let directory = Directory::new();
    let broker = start(&directory, &["offsets.retention.check.interval.ms=20"]);
    let (input, other) = (broker.topic("input", 1), broker.topic("other", 1));
    let mut client = broker.client();
    commit(&mut client, "app", &input, &[(0, 1)]);
    let mut thread = Thread::new(&broker, "a", counter());
    settle(&mut [&mut thread]);
    assert_eq!(thread.leave(-1), OK);
    // Only old versions can ask for a retention below a minute.
    for topic in [&input, &other] {
        let request = OffsetCommitRequest {
            retention_time_ms: 1000,
            ..commit_request("app", topic, &[(0, 2)])
        };
        assert_eq!(the_error(&client.call(4, &request)), OK);
    }
    let mut thread = Thread::new(&broker, "a", counter());
    thread.beat();
    until(
        || offsets(&mut client, "app", &other, &[0]),
        |found| *found == [-1],
    );
    assert_eq!(offsets(&mut client, "app", &input, &[0]), [2]);
    assert_eq!(thread.leave(-1), OK);
    until(
        || thread.describe().error_code,
        |error| *error == ErrorCode::GROUP_ID_NOT_FOUND,
    );
}

#[test]
fn group_survives_a_crash_in_the_middle_of_a_rebalance() {
    let directory = Directory::new();
    let standby = ["group.streams.num.standby.replicas=1"];
    let broker = with_input(&directory, 4, &standby);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| Thread::new(&broker, id, counter()));
    settle(&mut [&mut a, &mut b]);
    c.beat();
    a.beat();
    b.beat();
    let before = a.describe();
    assert_eq!(&*before.group_state, "Reconciling");
    broker.kill();

    let broker = start(&directory, &standby);
    for thread in [&mut a, &mut b, &mut c] {
        thread.client = broker.client();
    }
    assert_eq!(a.describe().members, before.members);
    settle(&mut [&mut c, &mut a, &mut b]);
    assert_eq!(a.describe().group_epoch, before.group_epoch);
    broker.kill();

    let hasty = [
        "group.streams.heartbeat.interval.ms=50",
        "group.streams.session.timeout.ms=100",
    ];
    let broker = start(&directory, &hasty);
    a.client = broker.client();
    until(|| a.describe().group_state, |state| &**state == "Empty");
}

#[test]
fn rights_on_the_group_and_the_topics_are_needed_and_creation_uses_the_callers() {
    let directory = Directory::new();
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let broker = with_input(&directory, 1, &settings);
    // Any ACL on a resource denies what it does not allow.
    let allow_only = |resource_type, name: &'static str, operation| {
        let creations = vec![AclCreation {
            resource_type,
            resource_name: name.into(),
            resource_pattern_type: 3,
            principal: "User:ANONYMOUS".into(),
            host: "*".into(),
            operation,
            permission_type: 3,
        }];
        let response: CreateAclsResponse =
            broker.client().call(3, &CreateAclsRequest { creations });
        assert_eq!(response.results[0].error_code, OK);
    };
    let (topic, group, cluster) = (2, 3, 4);
    let (read, create, alter, describe) = (3, 5, 7, 8);
    allow_only(cluster, "kafka-cluster", alter);
    allow_only(group, "app", describe);
    allow_only(topic, "counts-changelog", create);
    let mut thread = Thread::new(&broker, "a", counter());
    assert_eq!(
        thread.send(|_| {}).error_code,
        ErrorCode::GROUP_AUTHORIZATION_FAILED
    );
    allow_only(group, "app", read);
    assert_eq!(
        thread.send(|_| {}).error_code,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
    );

    allow_only(topic, "other-changelog", describe);
    let subtopology = &mut thread.request.topology.as_mut().unwrap().subtopologies[0];
    subtopology.state_changelog_topics = vec![internal("other-changelog")];
    assert!(detail(&thread.beat()).ends_with("not authorized to create other-changelog"));
    allow_only(topic, "other-changelog", create);
    settle(&mut [&mut thread]);

    allow_only(topic, "input", create);
    let described = thread.describe();
    assert_eq!(described.error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!((described.topology, described.members.len()), (None, 0));
}

#[test]
fn feature_level_and_protocol_list_turn_streams_groups_off() {
    for by_feature in [true, false] {
        let directory = Directory::new();
        let protocols = ["group.coordinator.rebalance.protocols=classic,consumer"];
        let broker = start(&directory, if by_feature { &[] } else { &protocols });
        if by_feature {
            let request = update_features::update("streams.version", 0, 2);
            let response: UpdateFeaturesResponse = broker.client().call(2, &request);
            assert_eq!(response.error_code, OK);
        }
        let mut thread = Thread::new(&broker, "a", counter());
        let errors = [thread.send(|_| {}).error_code, thread.describe().error_code];
        assert_eq!(errors, [ErrorCode::UNSUPPORTED_VERSION; 2]);
    }
}
