//! Fetch sessions on a broker without a kernel, where messages can be counted and time is exact.

#[allow(dead_code)]
#[path = "../benches/machine/mod.rs"]
mod machine;
#[allow(dead_code)]
#[path = "../benches/machine/requests.rs"]
mod requests;
#[allow(dead_code)]
#[path = "../benches/machine/sessions.rs"]
mod sessions;

use millstream::limits::{COPIED_APPEND_BYTES_MAX, SESSION_COPIED_BYTES_MAX};
use millstream::metadata::Acl;
use millstream::security::{Operation, ResourceType};
use millstream::types::PartitionIndex;
use millstream::wire::{AclCreation, CreateAclsRequest, ErrorCode, FetchResponse, Records};
use sessions::{SessionReader, TailSession};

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

/// The record sets of a fetch response, by partition.
fn record_sets(frame: &[u8]) -> Vec<(i32, &[u8])> {
    let response: FetchResponse<'_> = requests::decoded(17, frame);
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    let sets = partitions.filter_map(|partition| match partition.records {
        Records::Range { start, length } if length > 0 => {
            Some((partition.partition_index, &frame[4..][start..][..length]))
        }
        _ => None,
    });
    sets.collect()
}

/// What a log holds of a batch that was appended at `offset`, in leader epoch 0.
fn stored(batch: &[u8], offset: i64) -> Vec<u8> {
    [&offset.to_be_bytes(), &batch[8..12], &[0; 4], &batch[16..]].concat()
}

#[test]
fn a_waiting_fetch_gets_all_partitions_of_a_produce_in_one_response_without_a_read() {
    let (partitions, batch) = ([1, 3, 4, 6], requests::batch(1, 1000));
    let stored = stored(&batch, 0);
    for reader in [SessionReader::Consumer, SessionReader::Follower] {
        let mut session = TailSession::open(reader, 1, 8);
        let fetch = session.fetch(&[], 500);
        assert!(session.machine.ask(session.reader, &fetch).is_empty());
        let produce = requests::produce_to("bench", &partitions, &batch);
        session.machine.send(session.producer, &produce);
        let frame = session.machine.ask(session.reader, &[]);
        assert_eq!(record_sets(&frame), partitions.map(|it| (it, &stored[..])));
        assert_eq!(session.machine.take_reads(), 0, "{reader:?}");
    }
}

#[test]
fn a_session_reads_the_file_only_for_what_no_single_small_append_holds() {
    let small = requests::batch(1, 1000);
    let large = requests::batch(1, COPIED_APPEND_BYTES_MAX);
    for shards in [1, 4] {
        let mut session = TailSession::open(SessionReader::Consumer, shards, 3);
        for (partition, batch) in [(0, &small), (1, &large), (2, &small), (2, &small)] {
            let produce = requests::produce("bench", partition, batch);
            requests::assert_produced(&session.machine.ask(session.producer, &produce));
        }
        let fetch = session.fetch(&[], 500);
        let frame = session.machine.ask(session.reader, &fetch);
        let both = [stored(&small, 0), stored(&small, 1)].concat();
        assert_eq!(
            record_sets(&frame),
            [
                (0, &stored(&small, 0)[..]),
                (1, &stored(&large, 0)),
                (2, &both)
            ]
        );
        assert_eq!(session.machine.take_reads(), 2);
    }
}

#[test]
fn the_copies_that_wait_for_a_session_are_bounded() {
    let (partitions, batch) = (Vec::from_iter(0..40), requests::batch(1, 4000));
    let mut session = TailSession::open(SessionReader::Consumer, 1, 40);
    for offset in 0..2 {
        let produce = requests::produce_to("bench", &partitions, &batch);
        requests::assert_produced(&session.machine.ask(session.producer, &produce));
        let fetch = session.fetch(&[], 500);
        let frame = session.machine.ask(session.reader, &fetch);
        let stored = stored(&batch, offset);
        let expected = Vec::from_iter(partitions.iter().map(|it| (*it, &stored[..])));
        assert!(record_sets(&frame) == expected);
        let copies = (SESSION_COPIED_BYTES_MAX / batch.len()) as u64;
        assert_eq!(session.machine.take_reads(), 40 - copies);
        let confirmed = Vec::from_iter(partitions.iter().map(|it| (*it, offset + 1)));
        let fetch = session.fetch(&confirmed, 0);
        session.machine.ask(session.reader, &fetch);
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
