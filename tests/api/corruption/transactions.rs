//! Transactions begin and end in records that a replica has lost.

use super::segments;
use crate::broker::{Broker, Topic};
use crate::members::until;
use crate::records::{builder, now_ms};
use crate::three::{Three, partition};
use crate::write_txn_markers::{
    UNVERIFIED, aborted, marker, open_transaction, read_committed, write,
};
use millstream::batch::scan;
use millstream::types::Timestamp;
use std::fs;

/// Leaves segments 0, 4, 9 and 14 closed. In the second, producer 7 commits, and producer 8 begins what it aborts in the
/// fourth. Producer 7 aborts its next transaction in the third.
fn fill_with_transactions(broker: &Broker, topic: &Topic) {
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
