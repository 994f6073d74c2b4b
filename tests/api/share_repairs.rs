//! Share groups on logs that are damaged or truncated: no record that a replica still has is given up.

use crate::broker::{Broker, Directory, Topic};
use crate::disks::flip;
use crate::members::until;
use crate::records::batch;
use crate::share_sessions::{
    ACCEPT, Acquired, REJECT, RELEASE, SETTINGS, ShareMember, initialize, queue, start,
};
use crate::share_states::{GROUP, SharePartition};
use crate::three::Three;
use millstream::wire::ErrorCode;
use millstream_formats::internal::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ShareOffsetsRequestGroup,
    ShareOffsetsRequestTopic,
};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

fn segment(broker: &Broker, topic: &Topic, base: i64) -> PathBuf {
    broker.partition(topic, 0).join(format!("{base:020}.log"))
}

/// As a power failure does, of which no checkpoint knows.
fn keep_first_batch(path: &Path) {
    let file = File::options().write(true).open(path).unwrap();
    file.set_len(batch(&["old"]).len() as u64).unwrap();
    let log_dir = path.ancestors().nth(2).unwrap();
    for suffix in ["", ".tmp"] {
        fs::remove_file(log_dir.join(format!("recovery-point-offset-checkpoint{suffix}"))).unwrap();
    }
}

/// Fetches through errors until it acquires something. Returns that with the offsets in the batches.
fn take_eventually(member: &mut ShareMember, max_records: i32) -> (Vec<Acquired>, Vec<i64>) {
    let attempt = || {
        let delivered = member.fetch(max_records, &[]);
        let error = delivered.first().error_code;
        assert_ne!(error, ErrorCode::CORRUPT_MESSAGE);
        error
            .is_none()
            .then(|| (delivered.acquired(), delivered.offsets()))
    };
    until(attempt, Option::is_some).unwrap()
}

/// The start offset and the lag.
fn describe(broker: &Broker, group: &str, topic: &Topic) -> (i64, i64) {
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![ShareOffsetsRequestGroup {
            group_id: group.into(),
            topics: Some(vec![ShareOffsetsRequestTopic {
                topic_name: topic.name.as_str().into(),
                partitions: vec![0],
            }]),
        }],
    };
    let response: DescribeShareGroupOffsetsResponse = broker.client().call(1, &request);
    let partition = &response.groups[0].topics[0].partitions[0];
    (partition.start_offset, partition.lag)
}

#[test]
fn corrupt_batches_are_repaired_before_their_first_delivery() {
    let three = Three::start(&SETTINGS);
    let topic = three.topic_on("q", &[2, 3]);
    initialize(three.broker(2), "q", &topic, 0, 1, 0);
    let size = batch(&["a"; 3]).len();
    (0..9).for_each(|_| _ = three.client(2).append(&topic, 0, batch(&["a"; 3])));
    // A value, base offset 9 to 8, and base offset 18 to 19.
    for position in [2 * size - 2, 3 * size + 7, 6 * size + 7] {
        flip(&segment(three.broker(2), &topic, 0), position as u64, 1);
    }
    let mut member = ShareMember::new(three.broker(2), &topic, 1, "m");
    for first in (0..27).step_by(3) {
        let expected = (
            vec![(first, first + 2, 1)],
            vec![first, first + 1, first + 2],
        );
        assert_eq!(take_eventually(&mut member, 3), expected);
        let sent = ..size * (first as usize / 3 + 1);
        assert!(three.log(2, &topic)[sent] == three.log(3, &topic)[sent]);
    }
}

#[test]
fn records_are_given_up_only_if_their_delivery_was_intact() {
    const GAP: i8 = 0;
    let three = Three::start(&[&SETTINGS[..], &["group.share.delivery.count.limit=2"]].concat());
    let topic = three.topic_on("q", &[2, 3]);
    initialize(three.broker(2), "q", &topic, 0, 1, 0);
    let (size, path) = (batch(&["a"]).len(), segment(three.broker(2), &topic, 0));
    (0..4).for_each(|_| _ = three.client(2).append(&topic, 0, batch(&["a"])));
    let mut member = ShareMember::new(three.broker(2), &topic, 1, "m");
    // The verdict, the attempt that it ends, the byte that flips, and whether the repair comes first.
    let cases = [
        (REJECT, 1, size - 2, false),
        (GAP, 1, 3, false),
        (RELEASE, 2, size - 2, false),
        (REJECT, 1, size - 2, true),
    ];
    for (offset, (verdict, attempt, position, is_repaired)) in (0..).zip(cases) {
        if attempt == 2 {
            take_eventually(&mut member, 1);
            member.acknowledge(&[(offset, offset, &[RELEASE])]);
        }
        let expected = (vec![(offset, offset, attempt)], vec![offset]);
        assert_eq!(take_eventually(&mut member, 1), expected);
        flip(&path, (offset as usize * size + position) as u64, 1);
        let is_intact = || three.log(2, &topic) == three.log(3, &topic);
        if is_repaired {
            initialize(three.broker(2), "other", &topic, 0, 1, offset);
            let mut other = ShareMember::new(three.broker(2), &topic, 1, "n");
            other.template.group_id = Some("other".into());
            take_eventually(&mut other, 1);
            assert!(is_intact());
        }
        assert_eq!(
            member.try_acknowledge(&[(offset, offset, &[verdict])]),
            ErrorCode::INVALID_RECORD_STATE
        );
        assert_eq!(take_eventually(&mut member, 1), expected);
        assert!(is_intact());
        member.acknowledge(&[(offset, offset, &[verdict])]);
        assert_eq!(describe(three.broker(2), "q", &topic).0, offset + 1);
    }
}

#[test]
fn a_corrupt_batch_without_a_copy_stops_the_queue_until_it_is_reset() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = queue(&broker, "q", 1, &[]);
    (0..3).for_each(|_| _ = broker.client().append(&topic, 0, batch(&["a"])));
    flip(
        &segment(&broker, &topic, 0),
        2 * batch(&["a"]).len() as u64 - 2,
        1,
    );
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.take(3), [(0, 0, 1)]);
    member.acknowledge(&[(0, 0, &[ACCEPT])]);
    assert_eq!(
        member.fetch(3, &[]).first().error_code,
        ErrorCode::CORRUPT_MESSAGE
    );
    assert_eq!(describe(&broker, "q", &topic), (1, 2));
    initialize(&broker, "q", &topic, 0, 2, 2);
    assert_eq!(
        ShareMember::new(&broker, &topic, 1, "n").take(3),
        [(2, 2, 1)]
    );
}

#[test]
fn a_lost_segment_is_awaited() {
    let settings = [
        "log.segment.bytes=1048576",
        "millstream.unclean.recovery.timeout.ms=100",
    ];
    let mut three = Three::start(&[&SETTINGS[..], &settings[..]].concat());
    let topic = three.topic_on("q", &[2, 3]);
    initialize(three.broker(2), "q", &topic, 0, 1, 1);
    let value = "x".repeat(600_000);
    (0..3).for_each(|_| _ = three.client(2).append(&topic, 0, batch(&[&value])));
    let lost = segment(three.broker(2), &topic, 1);
    three.take(3).stop();
    three.take(2).stop();
    fs::remove_file(lost).unwrap();
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    until(
        || three.client(2).fetch(&topic, 0, 1).response.error_code,
        |error| *error == ErrorCode::KAFKA_STORAGE_ERROR,
    );

    let mut member = ShareMember::new(three.broker(2), &topic, 1, "m");
    assert_eq!(
        member.fetch(1, &[]).first().error_code,
        ErrorCode::KAFKA_STORAGE_ERROR
    );
    three.start_broker(3);
    assert_eq!(take_eventually(&mut member, 1), (vec![(1, 1, 1)], vec![1]));
}

#[test]
fn a_reset_past_records_that_are_lost_later_is_corrected_before_any_fetch() {
    let mut three = Three::start(&SETTINGS);
    let topic = three.topic_on("q", &[2]);
    (0..3).for_each(|_| _ = three.client(2).append(&topic, 0, batch(&["old"])));
    initialize(three.broker(2), "q", &topic, 0, 1, 3);
    let path = segment(three.broker(2), &topic, 0);
    three.take(2).stop();
    keep_first_batch(&path);
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    assert_eq!(three.client(2).append(&topic, 0, batch(&["new"; 4])), 1);
    for id in [1, 2] {
        until(
            || describe(three.broker(id), "q", &topic),
            |described| *described == (1, 4),
        );
    }
    assert_eq!(
        ShareMember::new(three.broker(2), &topic, 1, "m").take(9),
        [(1, 4, 1)]
    );
}

#[test]
fn state_that_kafkas_leader_wrote_is_checked_against_the_log() {
    let directory = Directory::new();
    let mut broker = start(&directory, &[]);
    let topic = broker.topic("q", 1);
    let mut share = SharePartition::starting_at(&broker, &topic, 0, 0);
    (0..3).for_each(|_| _ = broker.client().append(&topic, 0, batch(&["old"])));
    assert_eq!(share.write(3, &[]), ErrorCode::NONE);
    let path = segment(&broker, &topic, 0);
    broker.stop();
    keep_first_batch(&path);
    broker = start(&directory, &[]);
    assert_eq!(broker.client().append(&topic, 0, batch(&["new"; 4])), 1);
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    member.template.group_id = Some(GROUP.into());
    assert_eq!(member.take(9), [(1, 4, 1)]);
}
