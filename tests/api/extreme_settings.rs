//! The largest value of a setting does not end the broker.

use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::records::{batch, values};
use crate::tiers_command::run;

#[test]
fn topic_with_the_longest_times_rolls_and_deletes_segments() {
    let directory = Directory::new();
    let often = [
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=50",
    ];
    let broker = Broker::start(&directory, &often);
    let longest = [
        "delete.retention.ms",
        "file.delete.delay.ms",
        "flush.ms",
        "message.timestamp.after.max.ms",
        "min.compaction.lag.ms",
        "retention.ms",
        "segment.ms",
    ];
    let mut settings = longest.map(|name| (name, "9223372036854775807")).to_vec();
    settings.push(("internal.segment.bytes", "120"));
    let (topic, mut client) = (broker.topic_with("t", 1, &settings), broker.client());
    for value in ["0", "1", "2"] {
        client.append(&topic, 0, batch(&[value]));
    }
    run(&broker, "topics delete-records t --before 2").ok();
    let first = broker.partition(&topic, 0).join("00000000000000000000.log");
    until(|| first.exists(), |exists| !exists);
    assert_eq!(values(client.fetch(&topic, 0, 2).records), ["2"]);
    broker.stop();
}
