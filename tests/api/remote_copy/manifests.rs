//! The store lists manifests that cannot be downloaded.

use super::*;
use crate::records::batch;
use std::os::unix::fs::symlink;

#[test]
fn emptied_replica_waits_for_listed_manifests_that_fail_to_download() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    fill(&mut broker.client(), &topic, 3);
    await_local_start(&broker, &topic, 2);
    let log = broker.partition(&topic, 0);
    broker.stop();
    // The log keeps its leader epochs, so it counts as used, and an empty index would clear it to lead.
    for entry in fs::read_dir(&log).unwrap().flatten() {
        if entry.file_name().to_string_lossy().starts_with(['0', 'm']) {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    fs::remove_dir_all(directory.data().join(format!("{METADATA_TOPIC}-0"))).unwrap();
    // A link to a directory is listed as an object, and reading it fails.
    let objects = fs::read_dir(remote.partition(&topic)).unwrap().flatten();
    let manifest = objects
        .map(|entry| entry.path())
        .find(|path| path.extension().is_some_and(|it| it == "rsm-manifest"))
        .unwrap();
    let saved = remote.directory.path().join("manifest");
    fs::rename(&manifest, &saved).unwrap();
    symlink(directory.path(), &manifest).unwrap();

    let broker = remote.broker(&directory, &[]);
    until(|| broker.said(), |log| log.contains("Is a directory"));
    let mut client = broker.client();
    let mut produce = || client.produce(&topic, 0, batch(&["new"]));
    assert_eq!(produce().error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    fs::rename(saved, manifest).unwrap();
    let accepted = until(produce, |it| it.error_code == ErrorCode::NONE);
    assert_eq!(accepted.base_offset, 3, "the lost record had offset 2");
}
