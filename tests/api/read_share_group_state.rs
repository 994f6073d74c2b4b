//! ReadShareGroupState, and the fence that it sets.

use crate::broker::Directory;
use crate::share_states::*;
use crate::three::partition;
use millstream::types::Offset;
use millstream::wire::ErrorCode;
use millstream_formats::internal::WriteStatePartition;

#[test]
fn a_read_fences_earlier_leaders_beyond_a_restart() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = broker.topic("t", 1);
    let mut share = SharePartition::new(&broker, &topic, 0);
    assert_eq!(share.read().error_code, ErrorCode::INVALID_REQUEST);
    assert_eq!(share.write(0, &[]), ErrorCode::INVALID_REQUEST);
    assert_eq!(share.initialize(4), ErrorCode::NONE);
    share.leader_epoch = -1;
    assert_eq!(share.read().error_code, ErrorCode::INVALID_REQUEST);
    share.leader_epoch = 5;
    assert_eq!((share.read().state_epoch, share.state()), (1, (4, vec![])));
    broker.kill();

    let broker = start(&directory, &[]);
    let mut share = SharePartition::new(&broker, &topic, 0);
    share.leader_epoch = 4;
    assert_eq!(share.read().error_code, ErrorCode::FENCED_LEADER_EPOCH);
    assert_eq!(share.write(9, &[]), ErrorCode::FENCED_LEADER_EPOCH);
    share.leader_epoch = 5;
    assert_eq!(share.state(), (4, vec![]));
    broker.stop();
}

#[test]
fn the_log_epoch_of_the_last_write_outlasts_reads_and_a_restart() {
    let write = |share: &mut SharePartition, log_epoch: i32| {
        let change = WriteStatePartition {
            log_epoch,
            log_epoch_start: 7,
            ..share.change(9, &[])
        };
        assert_eq!(share.write_all(1, vec![change]), ErrorCode::NONE);
    };
    let read = |share: &mut SharePartition| {
        let state = share.read();
        (state.log_epoch, state.log_epoch_start)
    };
    let directory = Directory::new();
    let settings = ["share.coordinator.snapshot.update.records.per.snapshot=2"];
    let broker = start(&directory, &settings);
    let topic = broker.topic("t", 1);
    let mut share = SharePartition::starting_at(&broker, &topic, 0, 0);
    write(&mut share, 3);
    write(&mut share, 2);
    share.leader_epoch = 5;
    assert_eq!(read(&mut share), (3, 7));
    broker.kill();

    let broker = start(&directory, &settings);
    let mut share = SharePartition::new(&broker, &topic, 0);
    share.leader_epoch = 6;
    assert_eq!(read(&mut share), (3, 7));
    // Kafka's leader and an initialization name none, so the leader's and the partition's epochs stand in.
    assert_eq!(share.write(10, &[]), ErrorCode::NONE);
    assert_eq!(read(&mut share), (6, Offset::MAX.0));
    write(&mut share, 6);
    share.state_epoch = 2;
    assert_eq!(share.initialize(20), ErrorCode::NONE);
    let current = partition(&mut broker.client(), &topic).unwrap();
    assert_eq!(read(&mut share), (current.leader_epoch, Offset::MAX.0));
    broker.stop();
}
