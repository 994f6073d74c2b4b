//! InitializeShareGroupState, and the topic of the share coordinators.

use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::records::batch;
use crate::share_states::*;
use millstream::metadata::coordinating_partition;
use millstream::types::Offset;
use millstream::wire::*;

#[test]
fn a_higher_state_epoch_resets_and_the_same_one_changes_nothing() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let mut share = SharePartition::starting_at(&broker, &broker.topic("t", 1), 0, -1);
    assert_eq!(share.state(), (-1, vec![]));
    assert_eq!(share.initialize(-1), ErrorCode::NONE);
    assert_eq!(share.initialize(5), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(
        share.write(10, &[(12, 12, ACKNOWLEDGED, 1)]),
        ErrorCode::NONE
    );
    assert_eq!(share.initialize(-1), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(share.initialize(10), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(share.state(), (10, vec![(12, 12, ACKNOWLEDGED, 1)]));

    share.state_epoch = 2;
    assert_eq!(share.initialize(3), ErrorCode::NONE);
    assert_eq!(share.state(), (3, vec![]));
    share.state_epoch = 1;
    assert_eq!(share.initialize(0), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(share.write(10, &[]), ErrorCode::FENCED_STATE_EPOCH);
    share.state_epoch = 3;
    assert_eq!(share.write(10, &[]), ErrorCode::FENCED_STATE_EPOCH);

    assert_eq!(share.initialize(-2), ErrorCode::INVALID_REQUEST);
    share.partition = 1;
    assert_eq!(share.initialize(0), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    share.partition = -1;
    assert_eq!(share.initialize(0), ErrorCode::INVALID_REQUEST);
    (share.partition, share.state_epoch) = (0, -1);
    assert_eq!(share.initialize(0), ErrorCode::INVALID_REQUEST);
    broker.stop();
}

#[test]
fn earlier_leaders_stay_fenced_after_a_reset() {
    let assert_fenced = |share: &mut SharePartition| {
        (share.state_epoch, share.leader_epoch) = (2, 4);
        assert_eq!(share.read().error_code, ErrorCode::FENCED_LEADER_EPOCH);
        assert_eq!(share.write(9, &[]), ErrorCode::FENCED_LEADER_EPOCH);
    };
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = broker.topic("t", 1);
    let mut share = SharePartition::starting_at(&broker, &topic, 0, 0);
    share.leader_epoch = 5;
    assert_eq!(share.state(), (0, vec![]));
    share.state_epoch = 2;
    assert_eq!(share.initialize(3), ErrorCode::NONE);
    assert_fenced(&mut share);
    broker.kill();

    let broker = start(&directory, &[]);
    let mut share = SharePartition::new(&broker, &topic, 0);
    assert_fenced(&mut share);
    share.leader_epoch = 5;
    assert_eq!(share.state(), (3, vec![]));
    broker.stop();
}

#[test]
fn the_first_lookup_creates_an_internal_topic_with_kafkas_records() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &["share.coordinator.state.topic.num.partitions=7"],
    );
    let (topic, mut client) = (broker.topic("t", 1), broker.client());
    for key in [
        "g",
        "g:0",
        &format!(":{}:0", topic.id),
        &format!("g:{}:x", topic.id),
    ] {
        assert_eq!(
            find(&mut client, key).error_code,
            ErrorCode::INVALID_REQUEST,
            "{key}"
        );
    }
    assert!(state_topic(&mut client).1.partitions.is_empty());

    let mut share = SharePartition::starting_at(&broker, &topic, 0, 5);
    assert_eq!(share.write(6, &[(8, 9, ACKNOWLEDGED, 1)]), ErrorCode::NONE);
    let (log, described) = state_topic(&mut client);
    assert!(described.is_internal && described.partitions.len() == 7);
    let produced = client.produce(&log, 0, batch(&["v"]));
    assert_eq!(produced.error_code, ErrorCode::INVALID_TOPIC_EXCEPTION);

    let index = coordinating_partition(&format!("{GROUP}:{}:0", topic.id), 7);
    let records = until(|| state_records(&mut client, index.0), |all| all.len() == 2);
    let key = |kind| [&[0, kind, 0, 11], GROUP.as_bytes(), &topic.id.0, &[0; 4]].concat();
    let long = i64::to_be_bytes;
    // Tag 0 is the count of completed deliveries. Kafka skips tags 19795 and 19796, the log's epoch and its start.
    let tags = [
        &[3, 0, 4, 0, 0, 0, 0][..],
        &[0xd3, 0x9a, 1, 4, 0, 0, 0, 0],
        &[0xd4, 0x9a, 1, 8],
        &long(Offset::MAX.0),
    ]
    .concat();
    let snapshot = records[0].1.as_ref().unwrap();
    assert_eq!(records[0].0, key(0));
    assert_eq!(
        snapshot[..22],
        [&[0; 9][..], &[1, 0, 0, 0, 0], &long(5)].concat()
    );
    assert_eq!(snapshot[38..], [&[1][..], &tags].concat());
    let batch = [&[2][..], &long(8), &long(9), &[2, 0, 1, 0]].concat();
    let update = [&[0; 10][..], &long(6), &batch, &tags].concat();
    assert_eq!(records[1], (key(1), Some(update)));
    broker.stop();
}
