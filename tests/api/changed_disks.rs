//! An operator changes a stopped broker's log directories.

use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::records::{batch, values};
use crate::three::{Three, partition};
use std::fs;
use std::path::Path;

/// Broker 3 stops after the record "both", its leader 2 after "leader". `change` gets the leader's partition directory.
/// Returns the records that are left once both are in sync again.
fn records_after(change: impl FnOnce(&Path)) -> Vec<String> {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["both"]));
    until(|| three.log(3, &topic).len(), |bytes| *bytes > 0);
    three.take(3).stop();
    three.client(2).append(&topic, 0, batch(&["leader"]));
    let directory = three.broker(2).partition(&topic, 0);
    three.take(2).stop();
    change(&directory);
    three.start_broker(2);
    three.start_broker(3);
    let mut client = three.client(1);
    until(
        || partition(&mut client, &topic).map(|state| state.isr_nodes.len()),
        |in_sync| *in_sync == Some(2),
    );
    assert_eq!(three.log(2, &topic), three.log(3, &topic));
    values(&three.log(3, &topic))
}

#[test]
fn the_last_leader_keeps_records_that_moved_to_a_new_disk() {
    let records = records_after(|log| {
        let disk = log.parent().unwrap();
        let old_disk = disk.with_extension("old");
        fs::rename(disk, &old_disk).unwrap();
        fs::create_dir(disk).unwrap();
        fs::rename(old_disk.join("t-0"), log).unwrap();
    });
    assert_eq!(records, ["both", "leader"]);
}

#[test]
fn the_last_leader_does_not_truncate_others_after_its_log_was_deleted() {
    assert_eq!(
        records_after(|log| fs::remove_dir_all(log).unwrap()),
        ["both"]
    );
}

#[test]
fn the_last_leader_does_not_truncate_others_after_its_disk_was_replaced() {
    assert_eq!(
        records_after(|log| fs::remove_dir_all(log.parent().unwrap()).unwrap()),
        ["both"]
    );
}

#[test]
fn a_log_directory_with_a_copied_identity_gets_its_own() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic("t", 1);
    broker.client().append(&topic, 0, batch(&["old"]));
    broker.stop();
    let (original, added) = (directory.data(), directory.path().join("added"));
    let identity = |path: &Path| fs::read(path.join("meta.properties")).unwrap();
    let copied = identity(&original);
    fs::create_dir(&added).unwrap();
    fs::write(added.join("meta.properties"), &copied).unwrap();
    let log_dirs = format!("log.dirs={},{}", added.display(), original.display());
    let metadata_dir = format!("metadata.log.dir={}", original.display());
    let broker = Broker::start(&directory, &[&log_dirs, &metadata_dir]);
    assert_eq!(broker.client().append(&topic, 0, batch(&["new"])), 1);
    assert_eq!(identity(&original), copied);
    assert_ne!(identity(&added), copied);
}
