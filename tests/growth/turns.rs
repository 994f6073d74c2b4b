//! Work that is divided into turns, or left to other shards, still has its whole effect.

use crate::broker::Broker;
use crate::script::Line;
use millstream_client::internal::WRITEBACK_SECTION;
use serde_json::Value;
use std::collections::BTreeSet;

/// More than one turn takes, of a listing or of a pass over the partitions.
const SIZE: usize = 1200;
const CREATE_TOPICS: &str =
    "CreateTopics: topics.name=t# num_partitions=1 replication_factor=1 timeout_ms=9000 @count=N";
const CREATE_PARTITIONS: &str =
    "CreateTopics: topics.name=t num_partitions=600 replication_factor=1 timeout_ms=9000";
const AUTHORIZER: [(&str, &str); 2] = [
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS"),
];

/// The different log start offsets of `t`.
fn log_starts_after(broker: &mut Broker, ms: u64) -> Vec<String> {
    broker.call(&format!("Idle: ms={ms}"));
    let earliest = "ListOffsets: replica_id=-1 name=t partition_index=# current_leader_epoch=-1 timestamp=-2 @count=N";
    let mut offsets = broker.call(earliest).all("offset");
    offsets.dedup();
    offsets
}

fn set_default(broker: &mut Broker, name: &str, value: &str) {
    let line =
        format!("IncrementalAlterConfigs: resource_type=4 configs.name={name} value={value}");
    broker.call(&line);
}

#[test]
fn shards_spend_next_to_nothing_on_the_topics_of_others() {
    let work = |shards| {
        let mut broker = Broker::start(shards, 100, &[]);
        broker.call(&format!(
            "{CREATE_TOPICS} configs.name=retention.ms value=1000#"
        ));
        broker.rounds.total
    };
    let (one, many) = (work(1), work(32));
    assert!(
        many < one + one / 4,
        "{one} steps on one shard, {many} on 32"
    );
}

#[test]
fn clients_share_the_turns_of_a_listing_of_all_topics() {
    let mut broker = Broker::start(1, SIZE, &[]);
    broker.call(CREATE_TOPICS);
    let all = Line::parse("Metadata");
    let mut names: Vec<_> = (0..SIZE).map(|index| format!("t{index}")).collect();
    names.sort();
    assert_eq!(broker.call("Metadata").all("name"), names);
    let alone = broker.rounds;
    assert!(alone.total > 2 * alone.longest, "{alone:?}");

    broker
        .call("CreateTopics: topics.name=u num_partitions=1 replication_factor=1 timeout_ms=9000");
    names.push("u".into());
    let sockets = [(); 10].map(|()| broker.machine.connect_keeping(false));
    broker.call("Idle: ms=0");
    for socket in sockets {
        broker.send(socket, &all, 0);
    }
    for socket in sockets {
        assert_eq!(broker.receive(socket, &all).unwrap().all("name"), names);
    }
    let together = broker.rounds;
    assert!(
        together.longest < 3 * alone.longest / 2,
        "{alone:?} {together:?}"
    );
    assert!(
        together.total < 3 * alone.total / 2,
        "{alone:?} {together:?}"
    );
}

#[test]
fn a_changed_default_applies_to_every_partition_before_the_response() {
    let mut broker = Broker::start(1, 600, &[]);
    broker.call(CREATE_PARTITIONS);
    let alter = Line::parse(
        "IncrementalAlterConfigs: resource_type=4 configs.name=message.max.bytes value=500",
    );
    let produce =
        Line::parse("Produce: @version=9 acks=1 name=t index=599|# records=$batch @count=N");
    let socket = broker.machine.connect_keeping(false);
    broker.send(socket, &alter, 0);
    assert_eq!(
        broker.receive(socket, &alter).unwrap().all("error_code"),
        ["0"]
    );
    broker.send(socket, &produce, 0);
    let mut errors = broker.receive(socket, &produce).unwrap().all("error_code");
    errors.dedup();
    assert_eq!(errors, ["10"], "MESSAGE_TOO_LARGE");
}

#[test]
fn a_shorter_default_retention_waits_one_interval_on_every_partition() {
    let settings = [
        ("log.retention.check.interval.ms", "10000"),
        ("log.initial.task.delay.ms", "0"),
    ];
    let mut broker = Broker::start(1, 600, &settings);
    broker.call(CREATE_PARTITIONS);
    broker.call("Produce: @version=9 acks=1 name=t index=# records=$batch @count=N");
    // A periodic check falls into each of these delays.
    broker.call("Idle: ms=5000");
    set_default(&mut broker, "log.retention.ms", "1");
    assert_eq!(log_starts_after(&mut broker, 9000), ["0"]);
    set_default(&mut broker, "log.retention.ms", "-1");
    assert_eq!(log_starts_after(&mut broker, 21_000), ["0"]);
    set_default(&mut broker, "log.retention.ms", "1");
    assert_eq!(log_starts_after(&mut broker, 9000), ["0"]);
    assert_eq!(log_starts_after(&mut broker, 2000), ["1"]);
}

#[test]
fn another_retention_clock_waits_one_interval_on_every_partition() {
    let settings = [
        ("log.retention.check.interval.ms", "10000"),
        ("log.initial.task.delay.ms", "0"),
        ("log.retention.ms", "3600000"),
        ("millstream.retention.clock", "appends"),
    ];
    let mut broker = Broker::start(1, 600, &settings);
    broker.call(CREATE_PARTITIONS);
    broker.call("Produce: @version=9 acks=1 name=t index=# records=$old_batch @count=N");
    // A periodic check follows the change at once.
    assert_eq!(log_starts_after(&mut broker, 19_900), ["0"]);
    set_default(&mut broker, "millstream.retention.clock", "records");
    assert_eq!(log_starts_after(&mut broker, 9000), ["0"]);
    assert_eq!(log_starts_after(&mut broker, 2000), ["1"]);
}

#[test]
fn listings_in_waves_have_every_partition_once() {
    let mut broker = Broker::start(4, SIZE, &[]);
    broker.call(CREATE_TOPICS);
    broker.call(CREATE_PARTITIONS);
    let described = broker.call("DescribeLogDirs");
    assert_eq!(described.all("name").len(), SIZE + 1);
    let indexes = described.all("partition_index");
    assert_eq!(indexes.len(), SIZE + 600);
    assert_eq!(BTreeSet::from_iter(indexes).len(), 600);

    let document = broker
        .call("DescribeDiagnostics: sections=-1")
        .all("document");
    let document: Value = serde_json::from_str(&document[0]).unwrap();
    let all = |name: &str| document[name].as_array().unwrap();
    let counts = all("shards")
        .iter()
        .map(|it| it["partitions"].as_u64().unwrap());
    assert_eq!((counts.len(), counts.sum()), (4, SIZE as u64 + 600));
    assert_eq!(all("partitions").len(), SIZE + 600);
    assert_eq!(all("topics").len(), SIZE + 1);
}

#[test]
fn an_election_of_all_partitions_lists_the_settled_topics_too() {
    let mut broker = Broker::start(1, 20, &[]);
    broker.call(CREATE_TOPICS);
    let elected = broker.call("ElectLeaders: timeout_ms=1000");
    assert_eq!(elected.all("topic").len(), 20);
    assert!(elected.all("partition_id").is_empty());
}

#[test]
fn a_crowded_acl_pattern_is_described_whole_and_in_its_place() {
    let mut broker = Broker::start(1, SIZE, &AUTHORIZER);
    for (name, count) in [("a", "1"), ("b", "N"), ("c", "1")] {
        broker.call(&format!(
            "CreateAcls: resource_type=2 resource_name={name} resource_pattern_type=3 principal=User:u# host=* operation=3 \
             permission_type=3 @count={count}"
        ));
    }
    let all =
        "DescribeAcls: resource_type_filter=1 pattern_type_filter=1 operation=1 permission_type=1";
    let described = broker.call(all);
    assert_eq!(described.all("resource_name"), ["a", "b", "c"]);
    assert_eq!(described.all("principal").len(), SIZE + 2);
}

#[test]
fn a_crowd_of_reports_is_served_a_few_at_a_time() {
    let mut broker = Broker::start(1, SIZE, &[]);
    broker.call(CREATE_TOPICS);
    let all = Line::parse("DescribeLogDirs");
    broker.play(&all).unwrap();
    let alone = broker.rounds;
    let sockets = [(); 60].map(|()| broker.machine.connect_keeping(false));
    broker.call("Idle: ms=0");
    for socket in sockets {
        broker.send(socket, &all, 0);
    }
    for socket in sockets {
        assert_eq!(
            broker.receive(socket, &all).unwrap().all("name").len(),
            SIZE
        );
    }
    let together = broker.rounds;
    assert!(
        together.longest < 20 * alone.longest,
        "{alone:?} {together:?}"
    );
}

/// A job outlasts a connection that closes, so the limit of connections would not bound the queue.
#[test]
fn only_a_few_reports_wait_for_the_cpu_pool() {
    let queued_jobs = |request: &str, clients: usize| {
        let (mut broker, line) = (Broker::start(1, 1, &[]), Line::parse(request));
        let sockets = Vec::from_iter((0..clients).map(|_| broker.machine.connect_keeping(false)));
        broker.machine.withhold_jobs("Computation");
        for socket in &sockets {
            broker.send(*socket, &line, 0);
        }
        broker.call("Idle: ms=500");
        let queued = broker.machine.release_jobs();
        for socket in sockets {
            assert!(broker.receive(socket, &line).is_some(), "{request}");
        }
        queued
    };
    let writeback = format!("DescribeDiagnostics: sections={}", WRITEBACK_SECTION.0);
    for request in [&*writeback, "DescribeEvents: broker_id=-1", "CopyEvents"] {
        // The broker also has jobs of its own.
        let own = queued_jobs(request, 0);
        assert_eq!(queued_jobs(request, 60), own + 8, "{request}");
    }
}

#[test]
fn the_acls_of_a_host_are_deleted_and_no_others() {
    let mut broker = Broker::start(1, 3, &AUTHORIZER);
    for host in ["*", "10.0.0.1", "10.0.0.10"] {
        broker.call(&format!(
            "CreateAcls: resource_type=2 resource_name=t# resource_pattern_type=3 principal=User:u host={host} operation=3 \
             permission_type=3 @count=N"
        ));
    }
    let any = "resource_type_filter=1 pattern_type_filter=1 operation=1 permission_type=1";
    for (host, count) in [("10.0.0.1", 3), ("10.0.0.1", 0), ("*", 3), ("10.0.0.10", 3)] {
        let deleted = broker.call(&format!("DeleteAcls: {any} host_filter={host}"));
        assert_eq!(deleted.all("host"), vec![host; count]);
    }
}

#[test]
fn a_checkpoint_is_formatted_off_the_shard() {
    let [small, large] = [crate::SIZE, 10 * crate::SIZE].map(|size| {
        let mut broker = Broker::start(1, size, &[]);
        broker.call(CREATE_TOPICS);
        for _ in 0..3 {
            broker.call("Produce: @version=9 acks=1 name=t# index=0 records=$batch @count=N");
        }
        broker.call("DeleteRecords: name=t# partition_index=0 offset=1 timeout_ms=9000 @count=N");
        let deleted =
            broker.call("DeleteRecords: name=t7 partition_index=0 offset=2 timeout_ms=9000");
        assert_eq!(deleted.all("low_watermark"), ["2"]);
        broker.rounds.longest
    });
    assert_eq!(crate::growth("A log start", small, large), None);
}

#[test]
fn a_topic_that_takes_several_turns_has_every_partition_before_the_response() {
    let mut broker = Broker::start(1, 600, &[]);
    let socket = broker.machine.connect_keeping(false);
    let produce = "Produce: @version=9 acks=1 name=t index=# records=$batch @count=N";
    for line in [CREATE_PARTITIONS, produce].map(Line::parse) {
        broker.send(socket, &line, 0);
        let mut errors = broker.receive(socket, &line).unwrap().all("error_code");
        errors.dedup();
        assert_eq!(errors, ["0"], "{}", line.title);
    }
}
