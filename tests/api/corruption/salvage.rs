//! Recovery has truncated a log at a corrupt batch, and the batches after it come back from the quarantine.

use super::{fill, first_segment, flip};
use crate::broker::{Broker, Directory};
use crate::changed_disks::wait_for_isr;
use crate::command_line::run_at;
use crate::delete_records::delete;
use crate::findings::await_finding;
use crate::members::until;
use crate::records::batch;
use crate::three::Three;
use millstream::wire::ErrorCode;
use std::fs;

#[test]
fn replicas_that_all_crash_with_corrupt_batches_combine_their_logs() {
    let mut three = Three::start(&["min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    let size = fill(three.broker(2), &topic);
    let intact = three.log(2, &topic);
    // Records, a length and a format.
    for (id, positions) in [
        (2, [500, 130 * size + 8]),
        (3, [20 * size + 16, 140 * size + 500]),
    ] {
        let segment = first_segment(three.broker(id), &topic);
        three.take(id).kill();
        positions
            .iter()
            .for_each(|position| flip(&segment, *position, 1));
    }
    // The second start finds the records in quarantine.
    three.start_broker(2);
    three.take(2).kill();
    three.start_broker(2);
    three.start_broker(3);
    wait_for_isr(&three, &topic, 2);
    assert!(three.log(2, &topic) == intact && three.log(3, &topic) == intact);
}

#[test]
fn a_follower_takes_from_its_quarantine_what_is_corrupt_on_its_leader() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    let size = fill(three.broker(2), &topic);
    let (intact, segment) = (three.log(2, &topic), first_segment(three.broker(3), &topic));
    three.take(3).kill();
    flip(&segment, 10 * size + 500, 1);
    flip(&first_segment(three.broker(2), &topic), 50 * size + 500, 1);
    three.start_broker(3);
    until(
        || [2, 3].map(|id| three.log(id, &topic) == intact),
        |are_equal| *are_equal == [true; 2],
    );
}

#[test]
fn the_elected_replica_keeps_the_records_after_batches_that_no_replica_has() {
    for (corrupt, bits) in [(&[0][..], 3), (&[2, 4], 3), (&[2, 4], 1)] {
        let mut three = Three::start(&["min.insync.replicas=2"]);
        let topic = three.topic_on("t", &[2, 3]);
        let values = ["a", "b", "c", "d", "e", "f"];
        for value in values {
            three.client(2).append(&topic, 0, batch(&[value]));
        }
        let size = batch(&["a"]).len() as u64;
        let segments = [2, 3].map(|id| first_segment(three.broker(id), &topic));
        [2, 3].into_iter().for_each(|id| three.take(id).kill());
        // Both logs end at the same offset, and only the less preferred replica has more in its quarantine.
        let file = fs::File::options().write(true).open(&segments[0]).unwrap();
        file.set_len(corrupt[0] * size).unwrap();
        for offset in corrupt {
            flip(&segments[1], (offset + 1) * size - 2, bits);
        }
        let kept = (0..).zip(values).filter(|(at, _)| !corrupt.contains(at));
        let expected: String = kept.map(|(_, value)| format!("{value}\n")).collect();

        let check = |three: &Three| {
            wait_for_isr(three, &topic, 2);
            until(
                || three.run("consume t --from 0 --exit", "").out,
                |out| *out == expected,
            );
            assert!(three.log(2, &topic) == three.log(3, &topic));
        };
        [2, 3].into_iter().for_each(|id| three.start_broker(id));
        check(&three);
        let offsets = format!("offsets {0} to {0} of t-0", corrupt[0]);
        await_finding(three.broker(3), "lost_records", &offsets);

        // After the next crash, its recovery does not take the gaps for damage.
        three.take(3).kill();
        three.start_broker(3);
        check(&three);
        let log = three.broker(3).said();
        assert!(!log.contains(" cut at "), "{log}");
    }
}

#[test]
fn an_election_does_not_wait_for_a_log_that_starts_within_a_batch() {
    let mut three = Three::start(&["min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    for values in [["a", "b"], ["c", "d"], ["e", "f"]] {
        three.client(2).append(&topic, 0, batch(&values));
    }
    assert_eq!(delete(&mut three.client(2), &topic, 3).0, ErrorCode::NONE);
    let segment = first_segment(three.broker(2), &topic);
    [2, 3].into_iter().for_each(|id| three.take(id).kill());
    let size = batch(&["a", "b"]).len() as u64;
    flip(&segment, 2 * size - 2, 1);

    [2, 3].into_iter().for_each(|id| three.start_broker(id));
    until(
        || three.broker(2).said(),
        |log| log.contains("cannot restore t-0 from offset 3"),
    );
    wait_for_isr(&three, &topic, 2);
    let consumed = three.run("consume t --from 3 --exit", "").ok();
    assert_eq!(consumed, "d\ne\nf\n");
}

#[test]
fn an_only_replica_stays_offline_rather_than_lose_the_records_after_synced_damage() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic("t", 1);
    for value in ["a", "b", "c", "d"] {
        broker.client().append(&topic, 0, batch(&[value]));
    }
    let (segment, size) = (first_segment(&broker, &topic), batch(&["a"]).len());
    broker.stop();
    Broker::start(&directory, &[]).kill();
    let mut damaged = fs::read(&segment).unwrap();
    damaged[size..3 * size].fill(0);
    fs::write(&segment, &damaged).unwrap();

    let remedy = format!("truncate -s {size} '{}'", segment.display());
    for stop in [Broker::kill, Broker::stop, Broker::stop] {
        let broker = Broker::start(&directory, &[]);
        until(|| broker.said(), |log| log.contains(&remedy));
        stop(broker);
        assert_eq!(fs::read(&segment).unwrap(), damaged);
    }

    fs::write(&segment, &damaged[..size]).unwrap();
    let broker = Broker::start(&directory, &[]);
    run_at(&broker, &["produce", "t"], b"e\n").ok();
    let consumed = run_at(&broker, &["consume", "t", "--from", "0", "--exit"], b"");
    assert_eq!(consumed.ok(), "a\ne\n");
    assert_eq!(broker.client().append(&topic, 0, batch(&["f"])), 5);
}

#[test]
fn a_restart_does_not_end_the_wait_for_synced_records_that_are_in_quarantine() {
    let mut three = Three::start(&["min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    for value in ["a", "b", "c", "d"] {
        three.client(2).append(&topic, 0, batch(&[value]));
    }
    let segments = [2, 3].map(|id| first_segment(three.broker(id), &topic));
    [3, 2].into_iter().for_each(|id| three.take(id).stop());
    [2, 3].into_iter().for_each(|id| three.start_broker(id));
    wait_for_isr(&three, &topic, 2);
    [2, 3].into_iter().for_each(|id| three.take(id).kill());
    let size = batch(&["a"]).len();
    for segment in &segments {
        let mut bytes = fs::read(segment).unwrap();
        bytes[size..3 * size].fill(0);
        fs::write(segment, bytes).unwrap();
    }
    // A replica lowers its checkpoints when it truncates its log.
    for id in [2, 3] {
        three.start_broker(id);
        until(|| three.broker(id).said(), |log| log.contains(" cut at "));
        three.take(id).stop();
    }
    // The controller forgets their reports.
    three.take(1).stop();
    three.start_broker(1);

    let known = three.broker(1).said().len();
    [2, 3].into_iter().for_each(|id| three.start_broker(id));
    until(
        || three.broker(1).said().split_off(known),
        |log| log.contains("every log lacks committed records"),
    );
    three
        .run("cluster elect --unclean --topic t --accept-data-loss", "")
        .ok();
    wait_for_isr(&three, &topic, 2);
    assert_eq!(three.run("consume t --from 0 --exit", "").ok(), "a\n");
}
