//! An only replica loses the end of its log, or all of it.

use super::first_segment;
use crate::broker::{Broker, Directory};
use crate::findings::await_health;
use crate::records::batch;
use crate::tiers_command::run;
use std::fs;

#[test]
fn only_replica_reports_a_lost_directory_segment_or_tail() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let [folder, segment, tail, _] = ["folder", "segment", "tail", "intact"].map(|name| {
        let topic = broker.topic(name, 1);
        for _ in 0..2 {
            broker.client().append(&topic, 0, batch(&["a", "b"]));
        }
        first_segment(&broker, &topic)
    });
    broker.stop();
    fs::remove_dir_all(folder.parent().unwrap()).unwrap();
    fs::remove_file(segment).unwrap();
    let bytes = fs::read(&tail).unwrap();
    fs::write(tail, &bytes[..bytes.len() / 2]).unwrap();

    let broker = Broker::start(&directory, &[]);
    await_health(&broker, "lost_records", "3 ranges");
    let report = run(&broker, "doctor -i 1 --json").out;
    for lost in [
        "0 to 3 of folder-0",
        "0 to 3 of segment-0",
        "2 to 3 of tail-0",
    ] {
        assert!(report.contains(lost), "{report}");
        assert!(broker.said().contains(lost), "{lost}");
    }
}
