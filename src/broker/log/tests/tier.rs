//! A log whose first segments are only in the remote tier.

use super::*;

fn small_segments() -> LogConfig {
    with_segment_bytes(100)
}

/// Offsets 0 to 5 in the epochs 0 to 5, a segment each, of which those from 3 on are local. Only offset 0 has a producer.
fn tiered() -> Disk {
    let mut store = Store::new(small_segments());
    store.append(&from_producer(7, 0, 0, 1)).unwrap();
    for epoch in 1..6 {
        store
            .append_as(&batch(1, 10, NOW.0), LeaderEpoch(epoch))
            .unwrap();
    }
    let mut disk = store.disk;
    disk.epochs = Some(store.log.epochs().text());
    disk.files.retain(|(base, _), _| *base >= Offset(3));
    disk.is_tiered = true;
    disk
}

fn load_from_1(disk: &Disk, cut: Option<Cut>) -> Loaded {
    disk.load_cut(small_segments(), 0, 1, false, cut).unwrap()
}

/// The log start, the local start, the end, and the epochs.
fn shape(log: &Log) -> (i64, i64, i64, Vec<i32>) {
    let epochs = log.epochs().entries().iter().map(|entry| entry.epoch.0);
    (
        log.log_start().0,
        log.local_log_start().0,
        log.log_end().0,
        epochs.collect(),
    )
}

#[test]
fn recovery_keeps_the_start_the_epochs_and_the_producers_of_the_remote_tier() {
    let mut loaded = load_from_1(&tiered(), None);
    assert_eq!(shape(&loaded.log), (1, 3, 6, vec![1, 2, 3, 4, 5]));
    assert_eq!(loaded.log.producers(), 1);
    assert!(!loaded.drop_snapshots.contains(&Offset(3)));
    assert!(loaded.log.is_remote_only(Offset(2)));
    assert_eq!(
        loaded.log.locate(Offset(2), Isolation::Replica),
        Located::OutOfRange
    );

    loaded.log.set_tiered(false);
    assert_eq!(shape(&loaded.log), (3, 3, 6, vec![3, 4, 5]));
}

#[test]
fn outdated_epoch_checkpoint_is_completed_from_the_local_batches() {
    let mut disk = tiered();
    disk.epochs = Some("0\n4\n0 0\n1 1\n2 2\n3 3\n".into());
    let loaded = disk.try_load(small_segments(), 5, 1, false).unwrap();
    assert_eq!(shape(&loaded.log), (1, 3, 6, vec![1, 2, 3, 4, 5]));
}

#[test]
fn truncation_to_the_local_start_keeps_the_remote_tier() {
    let disk = tiered();
    let loaded = load_from_1(&disk, Some(Cut::From(Offset(3))));
    let reloaded = load_from_1(&disk.open(loaded).disk, None).log;
    assert_eq!(shape(&reloaded), (1, 3, 3, vec![1, 2]));
    assert_eq!(
        (reloaded.producers(), reloaded.last_fetched_epoch()),
        (1, LeaderEpoch(2))
    );
}

#[test]
fn truncation_into_the_remote_tier_empties_the_log_at_its_start() {
    let loaded = load_from_1(&tiered(), Some(Cut::From(Offset(2))));
    assert_eq!(shape(&loaded.log), (1, 1, 1, vec![1]));
}

#[test]
fn seed_is_refused_unless_its_files_are_intact() {
    let disk = tiered();
    let epochs = disk.epochs.as_deref().unwrap().as_bytes();
    let snapshot = &disk.files[&(Offset(3), FileKind::Snapshot)];
    assert!(LogSeed::new(Offset(4), Offset(3), epochs, snapshot).is_err());
    assert!(LogSeed::new(Offset(1), Offset(3), &epochs[1..], snapshot).is_err());
    assert!(LogSeed::new(Offset(1), Offset(3), epochs, &snapshot[1..]).is_err());
    let seed = LogSeed::new(Offset(1), Offset(3), epochs, snapshot).unwrap();
    let (log, _) = seed.into_log(small_segments().into(), NOW);
    assert_eq!((shape(&log), log.producers()), ((1, 3, 3, vec![1, 2]), 1));
}
