//! Fetch sessions on a broker without a kernel, where messages can be counted and time is exact.

#[allow(dead_code)]
#[path = "../benches/machine/mod.rs"]
mod machine;
#[allow(dead_code)]
#[path = "../benches/machine/requests.rs"]
mod requests;
#[path = "../benches/machine/sessions.rs"]
mod sessions;

use millstream::metadata::Acl;
use millstream::security::{Operation, ResourceType};
use millstream::types::PartitionIndex;
use millstream::wire::{AclCreation, CreateAclsRequest, ErrorCode, FetchResponse};
use sessions::{SessionReader, TailSession};

// A machine's directory is named after its number of shards, so each test has numbers of its own.

#[test]
fn a_fetch_woken_by_one_partition_takes_three_messages_on_any_number_of_shards() {
    const OF_THE_PRODUCE: u64 = 2;
    const CYCLES: u64 = 100;
    for reader in [SessionReader::Consumer, SessionReader::Follower] {
        for shards in [16, 64] {
            let mut session = TailSession::open(reader, shards, 64);
            machine::take_traffic();
            (0..CYCLES).for_each(|_| session.assert_at_tail());
            let messages = machine::take_traffic().messages;
            println!("{reader:?}, {shards} shards: {messages} messages in {CYCLES} cycles");
            assert!(messages <= (3 + OF_THE_PRODUCE) * CYCLES);
        }
    }
}

#[test]
fn a_fetch_of_idle_partitions_asks_no_shard() {
    for reader in [SessionReader::Consumer, SessionReader::Follower] {
        let mut session = TailSession::open(reader, 4, 8);
        machine::take_traffic();
        let fetch = session.fetch(&[], 0);
        assert!(!session.machine.ask(session.reader, &fetch).is_empty());
        assert_eq!(machine::take_traffic().messages, 0);
    }
}

fn isr_size(session: &TailSession, partition: i32) -> usize {
    let found = session
        .machine
        .metadata()
        .partition(session.topic, PartitionIndex(partition));
    found.unwrap().1.isr.len()
}

fn pass_seconds(session: &mut TailSession, seconds: u32) {
    (0..seconds * 4).for_each(|_| session.machine.advance(250_000));
}

#[test]
fn an_idle_follower_that_fetches_has_the_full_lag_time_for_an_append() {
    let mut session = TailSession::open(SessionReader::Follower, 2, 2);
    pass_seconds(&mut session, 100);
    session.assert_at_tail();
    pass_seconds(&mut session, 29);
    assert_eq!(isr_size(&session, 0), 2);
    pass_seconds(&mut session, 2);
    assert_eq!(
        [0, 1].map(|partition| isr_size(&session, partition)),
        [1, 2]
    );
}

#[test]
fn a_follower_that_stopped_fetching_leaves_the_isr_with_the_next_append_and_can_rejoin() {
    let mut session = TailSession::open(SessionReader::Follower, 3, 2);
    pass_seconds(&mut session, 100);
    let produce = requests::produce("bench", 0, &requests::batch(1, 10));
    assert!(session.machine.ask(session.producer, &produce).is_empty());
    pass_seconds(&mut session, 2);
    assert_eq!(isr_size(&session, 0), 1);
    let fetch = session.fetch(&[(0, 1)], 0);
    session.machine.ask(session.reader, &fetch);
    assert_eq!(isr_size(&session, 0), 2);
}

#[test]
fn a_new_acl_applies_to_the_idle_partitions_of_an_open_session() {
    let settings = [
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("allow.everyone.if.no.acl.found", "true"),
        ("millstream.ignore.unsupported", "acls"),
    ];
    for (reader, resource, name, operation) in [
        (
            SessionReader::Consumer,
            ResourceType::Topic,
            "bench",
            Operation::Read,
        ),
        (
            SessionReader::Follower,
            ResourceType::Cluster,
            "kafka-cluster",
            Operation::ClusterAction,
        ),
    ] {
        let mut session = TailSession::open_with(reader, 1, 2, &settings);
        session.assert_at_tail();
        let creations = [(Operation::All, Acl::ALLOW), (operation, Acl::DENY)].map(
            |(operation, permission_type)| AclCreation {
                resource_type: resource.code(),
                resource_name: name.into(),
                resource_pattern_type: Acl::LITERAL,
                principal: "User:ANONYMOUS".into(),
                host: Acl::WILDCARD.into(),
                operation: operation.code(),
                permission_type,
            },
        );
        let admin = session.machine.connect();
        session.machine.ask(
            admin,
            &requests::frame(
                3,
                &CreateAclsRequest {
                    creations: creations.into(),
                },
            ),
        );
        let fetch = session.fetch(&[], 500);
        let frame = session.machine.ask(session.reader, &fetch);
        let response: FetchResponse<'_> = requests::decoded(17, &frame);
        let results = response.responses[0]
            .partitions
            .iter()
            .map(|partition| (partition.error_code, partition.records.len()));
        assert_eq!(
            results.collect::<Vec<_>>(),
            [(ErrorCode::TOPIC_AUTHORIZATION_FAILED, 0); 2],
            "{reader:?}"
        );
    }
}
