//! Producer snapshots and leader epoch checkpoints that are damaged or missing.

use super::*;

/// Each batch has a segment of its own.
fn tiny_segments() -> LogConfig {
    with_segment_bytes(100)
}

/// Producer 7 begins a transaction at offset 1, among plain batches up to offset 4.
fn with_open_transaction() -> Store {
    let mut store = Store::new(tiny_segments());
    for offset in 0..5 {
        let builder = match offset {
            1 => builder()
                .producer(ProducerId(7), ProducerEpoch(0), 0)
                .transactional(),
            _ => builder(),
        };
        let batch = placed(&fill(builder, 1, 10, NOW.0), Offset(offset), EPOCH);
        store.append_fetched(&batch).unwrap();
    }
    store
}

fn snapshot(disk: &mut Disk, offset: i64) -> &mut Vec<u8> {
    let name = (Offset(offset), FileKind::Snapshot);
    disk.files.get_mut(&name).unwrap()
}

#[test]
fn open_transaction_survives_the_loss_of_all_snapshots() {
    let mut disk = with_open_transaction().close();
    disk.files
        .retain(|(_, kind), _| *kind != FileKind::Snapshot);
    for clean in [true, false] {
        let log = disk.load(tiny_segments(), 5, clean).log;
        assert_eq!(log.last_stable(), Offset(1), "clean: {clean}");
    }
}

#[test]
fn damaged_snapshots_of_older_segments_are_rebuilt() {
    let intact = with_open_transaction().close();
    let mut disk = intact.clone();
    snapshot(&mut disk, 2)[20] ^= 1;
    snapshot(&mut disk, 3).clear();
    let loaded = disk.load(tiny_segments(), 5, true);
    assert_eq!(loaded.found, [2, 3].map(|at| Found::Snapshot(Offset(at))));
    assert_eq!(disk.open(loaded).disk, intact);
}

#[test]
fn tiered_log_is_not_replayed_without_the_snapshot_at_its_local_start() {
    let mut disk = with_open_transaction().close();
    disk.files.retain(|(base, _), _| *base >= Offset(3));
    disk.is_tiered = true;
    snapshot(&mut disk, 3)[20] ^= 1;
    let loaded = disk.load(tiny_segments(), 5, true);
    assert_eq!(loaded.log.last_stable(), Offset(1), "a later one suffices");
    assert_eq!(loaded.drop_snapshots, [Offset(3)]);

    let without = disk.clone().open(loaded).disk;
    for disk in [&disk, &without] {
        let error = disk.try_load(tiny_segments(), 0, 0, false).unwrap_err();
        let lost = error.lost_snapshot().unwrap();
        assert_eq!((lost.offset, lost.epoch), (Offset(3), Some(EPOCH)));
    }
    // The earlier records were deleted, and the checkpoint of the log start offset lags.
    disk.epochs = Some("0\n1\n0 3\n".into());
    assert!(disk.try_load(tiny_segments(), 0, 0, false).is_ok());
}

#[test]
fn snapshot_that_an_upload_rebuilds_has_the_transactions_that_are_aborted_later() {
    let store = with_open_transaction();
    let segment = Bytes(&store.disk.files[&(Offset(3), FileKind::Log)]);
    let aborted = Aborted {
        producer: ProducerId(7),
        first: Offset(1),
        marker: Offset(5),
        last_stable: Offset(6),
    };
    let rebuilt = snapshot_after(&segment, Offset(3)..Offset(4), &[]).unwrap();
    let rebuilt = with_open_transactions(&rebuilt, &[aborted]);
    assert_eq!(
        last_stable_of_snapshot(Offset(4), &rebuilt),
        Some(Offset(1))
    );
}

/// Epochs with one batch and with many, in segments with several index entries. Returns each batch's segment and position.
fn with_epochs(records: usize) -> (LogConfig, Disk, Vec<(Offset, u64)>) {
    let config = LogConfig {
        segment_bytes: 1_000,
        index_interval_bytes: 100,
        ..config()
    };
    let (mut store, mut places) = (Store::new(config.clone()), Vec::new());
    for (epoch, batches) in [(0, 13), (2, 1), (5, 20), (8, 2), (12, 9)] {
        for _ in 0..batches {
            let staged = store.append_as(&batch(records, 10, NOW.0), LeaderEpoch(epoch));
            places.push(staged.map(|it| (it.segment, it.position)).unwrap());
        }
    }
    (config, store.close(), places)
}

#[test]
fn any_flipped_bit_in_the_leader_epoch_checkpoint_is_repaired() {
    for records in [1, 3] {
        let (config, mut disk, _) = with_epochs(records);
        let (right, end) = (disk.epochs.clone().unwrap(), 45 * records as i64);
        for bit in 0..8 * right.len() {
            let mut text = right.clone().into_bytes();
            text[bit / 8] ^= 1 << (bit % 8);
            disk.epochs = Some(String::from_utf8_lossy(&text).into_owned());
            for (recovery_point, clean) in [(end, true), (end / 2, false)] {
                let written = disk.load(config.clone(), recovery_point, clean).epochs;
                assert_eq!(written.as_ref(), Some(&right), "{:?}", disk.epochs);
            }
        }
    }
}

#[test]
fn batch_with_a_stray_epoch_or_offset_does_not_refute_the_checkpoint() {
    let (config, intact, places) = with_epochs(1);
    // The last batch of epoch 0, and the first of epoch 5.
    for (segment, position) in [places[12], places[14]] {
        for (byte, mask) in [(15, 8), (15, 16), (7, 4), (6, 1)] {
            let mut disk = intact.clone();
            disk.log(segment.0)[position as usize + byte] ^= mask;
            assert_eq!(disk.load(config.clone(), 45, true).epochs, None);
        }
    }
}

#[test]
fn recovery_keeps_the_start_of_an_epoch_beside_a_batch_with_a_stray_epoch() {
    let (config, intact, places) = with_epochs(1);
    // The first two batches of epoch 5, and its last but one, which gets the next epoch.
    for (at, byte, mask) in [
        (14, 12, 2),
        (14, 15, 8),
        (15, 15, 1),
        (15, 12, 2),
        (32, 15, 5 ^ 8),
    ] {
        let (mut disk, (segment, position)) = (intact.clone(), places[at]);
        disk.log(segment.0)[position as usize + byte] ^= mask;
        let rewritten = disk.load(config.clone(), 0, false).epochs;
        assert_eq!(rewritten, None, "batch {at}, byte {byte}");
    }
}
