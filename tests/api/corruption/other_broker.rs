//! A broker that ignores Millstream's side files has deleted records, which must not look like damage.

use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::remote_reads::{SEGMENT, TIERED, fill, list, settings, wait_for_local_start};
use crate::three::Three;
use crate::tiers_command::run;
use std::fs;
use std::path::Path;

const LOG_STARTS: &str = "log-start-offset-checkpoint";

/// Writes what Apache Kafka and 0.1.3 write for DeleteRecords on `t-0`, whose records all have leader epoch 0.
fn delete_records(log: &Path, before: i64) {
    let temporary = log.with_file_name(LOG_STARTS).with_extension("tmp");
    fs::write(&temporary, format!("0\n1\nt 0 {before}\n")).unwrap();
    fs::rename(temporary, log.with_file_name(LOG_STARTS)).unwrap();
    let epochs = log.join("leader-epoch-checkpoint");
    fs::write(epochs, format!("0\n1\n0 {before}\n")).unwrap();
}

#[test]
fn deletion_under_another_broker_is_not_undone_by_a_replica_that_has_missed_it() {
    let mut three = Three::start(&[
        super::SEGMENT_BYTES,
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=50",
        "replica.fetch.backoff.ms=50",
    ]);
    let topic = three.topic_on("t", &[2, 3]);
    let segments = super::fill_segments(three.broker(2), &topic);
    let log = three.broker(2).partition(&topic, 0);
    until(
        || log.join("millstream-log-start").exists(),
        |exists| *exists,
    );
    let third = segments[2].file_stem().unwrap().to_str().unwrap();
    // The other broker is killed after the first deletion. After the second it removes the segments and shuts down.
    for (start, is_clean) in [(60, false), (third.parse().unwrap(), true)] {
        three.take(3).stop();
        three.take(2).stop();
        delete_records(&log, start);
        if is_clean {
            fs::write(log.with_file_name(LOG_STARTS), "0\n0\n").unwrap();
            fs::remove_file(log.with_file_name("recovery-point-offset-checkpoint.tmp")).unwrap();
            for segment in &segments[..2] {
                for extension in ["log", "index", "timeindex"] {
                    fs::remove_file(segment.with_extension(extension)).unwrap();
                }
            }
        }
        three.start_broker(2);
        three.wait_for_leader(&topic, 2);
        three.start_broker(3);
        let starts = || [2, 3].map(|id| list(&mut three.client(id), &topic, -2).offset);
        until(starts, |starts| *starts == [start; 2]);
    }
}

#[test]
fn deletion_under_another_broker_condemns_no_remote_records() {
    let (store, directory) = (Directory::new(), Directory::new());
    let broker = Broker::start(&directory, &settings(&store));
    let topic = broker.topic_with("t", 1, &TIERED);
    fill(&mut broker.client(), &topic, 0..2 * SEGMENT + 1);
    wait_for_local_start(&mut broker.client(), &topic, 2 * SEGMENT);
    let log = broker.partition(&topic, 0);
    broker.stop();
    delete_records(&log, SEGMENT + 5);

    let broker = Broker::start(&directory, &settings(&store));
    let marks = store.data().join(format!("t-{}/0.marks", topic.id));
    let mark = marks.join(format!("{:020}-0.deleted", SEGMENT + 5));
    until(|| mark.exists(), |exists| *exists);
    run(&broker, "cluster health --wait").ok();
    assert!(!broker.said().contains("has passed the remote offsets"));
}
