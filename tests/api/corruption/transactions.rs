//! Transactions begin and end in records that a replica has lost.

use super::{first_segment, flip, segments};
use crate::broker::{Broker, Directory, Topic};
use crate::command_line::run_at;
use crate::members::until;
use crate::records::{batch, builder, now_ms};
use crate::three::{Three, partition};
use crate::write_txn_markers::{
    UNVERIFIED, aborted, marker, open_transaction, read_committed, write,
};
use millstream::batch::scan;
use millstream::types::Timestamp;
use std::fs;

/// Leaves segments 0, 4, 9 and 14 closed. In the second, producer 7 commits, and producer 8 begins what it aborts in the
/// fourth. Producer 7 aborts its next transaction in the third.
pub(super) fn fill_with_transactions(broker: &Broker, topic: &Topic) {
    // Three of these records fill a segment.
    let fill = |count: usize| {
        for _ in 0..count {
            let (mut batch, value) = (builder(), vec![b'x'; 300_000]);
            batch.push(Timestamp(now_ms()), Some(b"key"), Some(&value[..]), &[]);
            broker.client().append(topic, 0, batch.finish());
        }
    };
    let mut client = broker.client();
    open_transaction(&mut client, topic, (7, 0));
    fill(4);
    write(&mut client, &marker(topic, (7, 0), true));
    open_transaction(&mut client, topic, (8, 0));
    fill(3);
    open_transaction(&mut client, topic, (7, 1));
    write(&mut client, &marker(topic, (7, 1), false));
    fill(3);
    write(&mut client, &marker(topic, (8, 0), false));
    fill(3);
}

#[test]
fn crash_recovery_across_a_gap_changes_no_transaction_of_a_compacted_topic() {
    let mut three = Three::start(&[
        super::SEGMENT_BYTES,
        "log.cleanup.policy=compact",
        "log.cleaner.min.compaction.lag.ms=3600000",
        UNVERIFIED,
    ]);
    let logs = ["removed", "shortened"].map(|name| {
        let topic = three.topic_on(name, &[2, 3]);
        fill_with_transactions(three.broker(2), &topic);
        (segments(three.broker(2), &topic).swap_remove(1), topic)
    });
    three.take(3).stop();
    three.take(2).stop();
    three.start_broker(2);
    three.take(2).kill();
    let [(removed, _), (shortened, _)] = &logs;
    fs::remove_file(removed).unwrap();
    let intact = fs::read(shortened).unwrap();
    let (second_batch, _) = scan(&intact).nth(1).unwrap();
    fs::write(shortened, &intact[..second_batch]).unwrap();
    // Recovery reads all segments.
    let log_dir = removed.ancestors().nth(2).unwrap();
    fs::remove_file(log_dir.join("recovery-point-offset-checkpoint")).unwrap();

    three.start_broker(2);
    let lost = || three.broker(2).said().matches("is lost").count();
    until(lost, |count| *count == logs.len());
    three.take(2).stop();
    three.start_broker(2);
    three.start_broker(3);
    for (_, topic) in &logs {
        let elect = || {
            three.run(&format!("cluster elect --topic {}", topic.name), "");
            partition(&mut three.client(2), topic).map(|it| it.leader_id)
        };
        until(elect, |leader| *leader == Some(2));
        let told = [0, 6, 9].map(|offset| {
            aborted(&until(
                || read_committed(&mut three.client(2), topic, offset),
                |fetched| !fetched.records.is_empty(),
            ))
        });
        let expected = [vec![], vec![(8, 6)], vec![(7, 10), (8, 6)]];
        assert_eq!(told, expected, "{}", topic.name);
    }
}

#[test]
fn an_only_replica_keeps_the_outcomes_of_transactions_whose_markers_are_lost() {
    let (directory, settings) = (Directory::new(), [super::SEGMENT_BYTES, UNVERIFIED]);
    let mut broker = Broker::start(&directory, &settings);
    let cases = [
        ("commit-removed", 1),
        ("abort-removed", 3),
        ("abort-shortened", 3),
    ];
    let logs = cases.map(|(name, at)| {
        let topic = broker.topic(name, 1);
        fill_with_transactions(&broker, &topic);
        (segments(&broker, &topic).swap_remove(at), topic)
    });
    broker.stop();
    let [(commit, _), (abort, _), (shortened, _)] = &logs;
    fs::remove_file(commit).unwrap();
    fs::remove_file(abort).unwrap();
    let intact = fs::read(shortened).unwrap();
    let (position, _) = scan(&intact).find(|(_, it)| it.is_control()).unwrap();
    fs::write(shortened, &intact[..position]).unwrap();

    // A clean start, and two that recover all segments.
    for _ in 0..3 {
        broker = Broker::start(&directory, &settings);
        for (_, topic) in &logs {
            let told = [0, 9, 18].map(|offset| {
                aborted(&until(
                    || read_committed(&mut broker.client(), topic, offset),
                    |fetched| !fetched.records.is_empty(),
                ))
            });
            assert!(!told[0].contains(&(7, 0)), "{}", topic.name);
            assert_eq!(told[1..], [vec![(7, 10), (8, 6)], vec![]], "{}", topic.name);
        }
        // A consumer that enters the gap never sees the marker that would end this abort.
        let after_gap = until(
            || read_committed(&mut broker.client(), &logs[1].1, 14),
            |fetched| !fetched.records.is_empty(),
        );
        assert_eq!(aborted(&after_gap), []);
        broker.kill();
        let log_dir = commit.ancestors().nth(2).unwrap();
        let _ = fs::remove_file(log_dir.join("recovery-point-offset-checkpoint"));
    }
}

#[test]
fn an_only_replica_corrects_markers_and_removes_corrupt_batches_of_internal_topics() {
    let directory = Directory::new();
    let settings = [UNVERIFIED, "offsets.topic.num.partitions=1"];
    let broker = Broker::start(&directory, &settings);
    let (topic, mut client) = (broker.topic("t", 1), broker.client());
    for epoch in [0, 1] {
        client.append(&topic, 0, batch(&["a"]));
        open_transaction(&mut client, &topic, (7, epoch));
        write(&mut client, &marker(&topic, (7, epoch), false));
    }
    for group in ["g", "h"] {
        run_at(&broker, &["consume", "t", "--group", group, "--exit"], b"");
    }
    let segment = first_segment(&broker, &topic);
    let log_dir = segment.ancestors().nth(2).unwrap();
    let offsets = log_dir.join("__consumer_offsets-0/00000000000000000000.log");
    broker.kill();
    let intact = [&segment, &offsets].map(|path| fs::read(path).unwrap());
    for (position, _) in scan(&intact[0]).filter(|(_, it)| it.is_control()) {
        // The marker's type: an abort would become a commit.
        flip(&segment, position as u64 + 69, 1);
    }
    // A record of the first batch, and the length of the second.
    flip(&offsets, 65, 4);
    flip(&offsets, scan(&intact[1]).nth(1).unwrap().0 as u64 + 9, 1);

    let broker = Broker::start(&directory, &settings);
    assert_eq!(fs::read(&segment).unwrap(), intact[0]);
    let (second, _) = scan(&intact[1]).nth(1).unwrap();
    assert!(
        fs::read(&offsets)
            .unwrap()
            .starts_with(&intact[1][second..])
    );
    let resumed = run_at(&broker, &["consume", "t", "--group", "h", "--exit"], b"");
    assert_eq!(resumed.ok(), "");
    let fetched = read_committed(&mut broker.client(), &topic, 0);
    assert_eq!(aborted(&fetched), [(7, 1), (7, 4)]);
}
