//! Opening a log: after a clean stop, after a crash, after damage.

use super::*;
use crate::batch::{CRC, CRC_START, Codec, MAX_TIMESTAMP, PRODUCER_ID, crc32c};

/// Twelve batches of two records, three to a segment, by one producer; stopped cleanly.
fn stopped() -> (LogConfig, Disk, u64) {
    let size = from_producer(5, 0, 0, 2).len() as u64;
    let config = LogConfig {
        segment_bytes: 3 * size,
        index_interval_bytes: size,
        ..config()
    };
    let mut store = Store::new(config.clone());
    for at in 0..12 {
        store.append(&from_producer(5, 0, at * 2, 2)).unwrap();
    }
    (config, store.close(), size)
}

fn finds_all(store: &mut Store, from: i64, to: i64) {
    for offset in from..to {
        assert_eq!(store.find(Offset(offset)), Ok(Offset(offset & !1)));
    }
    assert_eq!(store.find(Offset(to)), Err(Located::End));
}

#[test]
fn a_clean_stop_leaves_nothing_to_do() {
    let (config, disk, _) = stopped();
    let loaded = disk.load(config, 24, true);
    assert_eq!(loaded.found, []);
    assert_eq!(loaded.scanned, 0);
    assert_eq!((&loaded.cut, &loaded.rebuilt.len()), (&None, &0));
    assert_eq!((&loaded.epochs, &loaded.snapshots.len()), (&None, &0));
    assert_eq!(loaded.drop_snapshots, []);
    assert_eq!(loaded.log.log_end(), Offset(24));
    assert_eq!(loaded.log.high_watermark(), Offset(24));
    let mut store = disk.open(loaded);
    finds_all(&mut store, 0, 24);
    // The producer is known: a retry of any of its five last batches is one, and its next follows.
    for sequence in [22, 14, 16] {
        assert!(matches!(
            store.append(&from_producer(5, 0, sequence, 2)),
            Err(Refused::Duplicate { base_offset, .. }) if base_offset == Offset(sequence.into())
        ));
    }
    assert!(matches!(
        store.append(&from_producer(5, 0, 12, 2)),
        Err(Refused::OutOfOrderSequence { .. })
    ));
    assert_eq!(
        store
            .append(&from_producer(5, 0, 24, 2))
            .unwrap()
            .base_offset,
        Offset(24)
    );
}

#[test]
fn a_crash_of_an_idle_log_leaves_nothing_to_write_either() {
    let (config, mut disk, size) = stopped();
    let loaded = disk.load(config.clone(), 24, false);
    assert_eq!(loaded.found, []);
    assert_eq!(loaded.scanned, 3 * size);
    assert_eq!((&loaded.rebuilt.len(), &loaded.snapshots.len()), (&0, &0));
    assert_eq!(loaded.drop_snapshots, []);
    assert!(!loaded.log.wants_snapshot());
    // An index that says something else is written, and a snapshot that does is none.
    disk.files.get_mut(&(Offset(18), FileKind::Index)).unwrap()[0] ^= 1;
    disk.files
        .get_mut(&(Offset(24), FileKind::Snapshot))
        .unwrap()[9] ^= 1;
    let loaded = disk.load(config, 24, false);
    let rebuilt = loaded.rebuilt.iter().map(|it| it.base);
    assert_eq!(rebuilt.collect::<Vec<_>>(), [Offset(18)]);
    assert_eq!(loaded.drop_snapshots, [Offset(24)]);
    assert!(loaded.log.wants_snapshot());
}

#[test]
fn the_snapshot_that_a_crash_has_kept_from_a_log_comes_with_the_clean_stop() {
    let (config, mut disk, _) = stopped();
    let snapshot = (Offset(24), FileKind::Snapshot);
    let before = disk.files.remove(&snapshot);
    let loaded = disk.load(config.clone(), 24, false);
    assert_eq!(loaded.snapshots.len(), 0);
    let disk = disk.open(loaded).close();
    assert_eq!(disk.files.get(&snapshot), before.as_ref());
    assert!(!disk.load(config, 24, true).log.wants_snapshot());
}

#[test]
fn a_torn_tail_is_cut_wherever_it_is_torn() {
    let (config, disk, size) = stopped();
    for torn in 1..size {
        let mut disk = disk.clone();
        let log = disk.log(18);
        log.truncate((2 * size + torn) as usize);
        disk.files.remove(&(Offset(24), FileKind::Snapshot));
        let loaded = disk.load(config.clone(), 18, false);
        assert_eq!(loaded.cut, Some((Offset(18), 2 * size)));
        assert_eq!(loaded.drop_segments, []);
        assert_eq!(
            loaded.found,
            [Found::Cut {
                segment: Offset(18),
                position: 2 * size,
                bytes: torn,
                fault: Fault::NotWhole,
                durable: false
            }]
        );
        assert_eq!(loaded.log.log_end(), Offset(22));
        // Only the segment that holds the recovery point was read.
        assert_eq!(loaded.scanned, 2 * size);
        let mut store = disk.open(loaded);
        finds_all(&mut store, 0, 22);
        let next = store.append(&from_producer(5, 0, 22, 2)).unwrap();
        assert_eq!(next.base_offset, Offset(22));
        finds_all(&mut store, 0, 24);
    }
}

#[test]
fn a_base_offset_that_is_far_off_is_not_believed_after_a_clean_stop() {
    let (config, mut disk, size) = stopped();
    // The base offset of the last batch, which no CRC covers, and the index entry that leads to it.
    let last = 2 * size as usize;
    disk.log(18)[last..last + 8].copy_from_slice(&(i64::MAX - 1).to_be_bytes());
    disk.files.insert((Offset(18), FileKind::Index), Vec::new());
    let loaded = disk.load(config, 24, true);
    assert_eq!(loaded.cut, Some((Offset(18), 2 * size)));
    assert_eq!(
        loaded.found,
        [Found::Cut {
            segment: Offset(18),
            position: 2 * size,
            bytes: size,
            fault: Fault::Offsets,
            durable: true
        }]
    );
    let mut store = disk.open(loaded);
    finds_all(&mut store, 0, 22);
    let next = store.append(&from_producer(6, 0, 0, 2)).unwrap();
    assert_eq!(next.base_offset, Offset(22));
}

#[test]
fn a_corrupt_last_offset_does_not_move_the_log_end_after_a_clean_stop() {
    // The last offset delta of the last batch grows, or shrinks.
    for (byte, mask) in [(24, 0x80), (26, 1)] {
        let (config, mut disk, size) = stopped();
        disk.log(18)[2 * size as usize + byte] ^= mask;
        disk.files.insert((Offset(18), FileKind::Index), Vec::new());
        let loaded = disk.load(config, 24, true);
        assert_eq!(loaded.cut, Some((Offset(18), 2 * size)));
        assert_eq!(loaded.log.log_end(), Offset(22));
    }
}

#[test]
fn batches_that_do_not_tell_their_times_are_judged_by_their_records() {
    let said = |codec, time| {
        let mut batch = fill(builder().codec(codec), 3, 10, time);
        batch[MAX_TIMESTAMP..PRODUCER_ID].copy_from_slice(&(-1_i64).to_be_bytes());
        let crc = crc32c(&batch[CRC_START..]);
        batch[CRC..CRC_START].copy_from_slice(&crc.to_be_bytes());
        batch
    };
    let mut store = Store::new(config());
    store.append(&said(Codec::Gzip, NOW.0)).unwrap();
    let sealed = store.log.roll(Offset(3), NOW);
    assert!(sealed.timeindex.is_empty());
    store.write(sealed);
    store.append(&said(Codec::Zstd, NOW.0 + 10)).unwrap();
    let disk = store.close();
    for clean in [true, false] {
        let loaded = disk.load(config(), 0, clean);
        let store = disk.clone().open(loaded);
        let newest = store.log.segments().map(|it| it.max_timestamp.0 - NOW.0);
        assert_eq!(newest.collect::<Vec<_>>(), [2, 12]);
        let found = |target| {
            let lookup = store.log.time_lookup(target, Isolation::ReadUncommitted)?;
            let file = |kind| &store.disk.files[&(lookup.segment, kind)][..];
            let log = Bytes(file(FileKind::Log));
            let (index, times) = (file(FileKind::Index), file(FileKind::TimeIndex));
            let found = lookup.run(&log, Some(index), Some(times));
            found.expect("it is read").map(|found| found.offset.0)
        };
        let since = |ms| found(TimeTarget::AtOrAfter(Timestamp(NOW.0 + ms)));
        assert_eq!([1, 2, 3, 11].map(since), [1, 2, 3, 4].map(Some));
        assert_eq!(since(13), None);
        assert_eq!(found(TimeTarget::Largest), Some(5));
    }
}

#[test]
fn a_segment_that_is_larger_than_any_is_not_opened() {
    struct Huge;
    impl Source for Huge {
        fn length(&self) -> u64 {
            1 << 31
        }
        fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<usize> {
            panic!("its length says enough");
        }
    }
    let error = load(config(), only_segment(&Huge), NOW).unwrap_err();
    assert_eq!(error.error.kind(), io::ErrorKind::FileTooLarge);
}

#[test]
fn a_batch_that_reaches_into_the_next_segment_is_where_a_recovery_cuts() {
    let (config, mut disk, size) = stopped();
    let last = 2 * size as usize;
    disk.log(6)[last..last + 8].copy_from_slice(&15_i64.to_be_bytes());
    let loaded = disk.load(config, 6, false);
    assert_eq!(loaded.cut, Some((Offset(6), 2 * size)));
    assert_eq!(loaded.drop_segments, [Offset(12), Offset(18)]);
    assert_eq!(loaded.log.log_end(), Offset(10));
    finds_all(&mut disk.open(loaded), 0, 10);
}

#[test]
fn a_snapshot_of_batches_that_a_recovery_does_not_find_goes() {
    let (config, mut disk, _) = stopped();
    // The batches of 18 to 23 are gone without a trace, and a later segment is there.
    disk.log(18).clear();
    disk.files.insert((Offset(30), FileKind::Log), Vec::new());
    assert!(disk.files.contains_key(&(Offset(24), FileKind::Snapshot)));
    let loaded = disk.load(config.clone(), 18, false);
    assert_eq!(loaded.drop_snapshots, [Offset(24)]);
    assert_eq!(loaded.log.log_end(), Offset(30));
    let known = loaded.log.producer_states();
    assert_eq!(known[0].last_sequence, 17);
    let store = disk.open(loaded);
    let again = store.close().load(config, 30, true);
    assert_eq!(again.log.producer_states(), known);
}

#[test]
fn an_epoch_that_was_said_to_begin_later_than_its_batches_begins_with_them() {
    let mut store = Store::new(config());
    for (epoch, sequence) in [(3, 0), (4, 2), (4, 4)] {
        let batch = from_producer(5, 0, sequence, 2);
        store.append_as(&batch, LeaderEpoch(epoch)).unwrap();
    }
    let mut disk = store.disk;
    let good = disk.epochs.clone();
    assert_eq!(good.as_deref(), Some("0\n2\n3 0\n4 2\n"));
    for damaged in ["0\n2\n3 0\n4 20\n", "0\n2\n3 1\n4 20\n"] {
        disk.epochs = Some(damaged.into());
        let loaded = disk.load(config(), 0, false);
        assert_eq!(loaded.log.epochs().text(), good.clone().unwrap());
        assert_eq!(loaded.epochs, good);
    }
}

#[test]
fn a_recovery_below_the_start_of_the_log_keeps_the_newest_epoch_without_records() {
    let mut store = Store::new(config());
    for sequence in [0, 2, 4] {
        let batch = from_producer(5, 0, sequence, 2);
        store.append_as(&batch, LeaderEpoch(3)).unwrap();
    }
    // The log begins within its first segment, and a leader that has written nothing came last.
    let mut disk = store.disk;
    disk.epochs = Some("0\n2\n3 4\n7 6\n".into());
    let loaded = disk.try_load(config(), 0, 4, false).expect("no I/O error");
    assert_eq!(loaded.log.epochs().text(), "0\n2\n3 4\n7 6\n");
    assert_eq!(loaded.epochs, None);
}

#[test]
fn damage_in_a_sealed_segment_does_not_lead_the_producers_beyond_the_log() {
    let (config, mut disk, size) = stopped();
    // The segment of 18 is an empty one at 30 instead, and what the producers were is known of 18 alone.
    disk.files.retain(|(offset, kind), _| match kind {
        FileKind::Snapshot => *offset == Offset(18),
        _ => *offset < Offset(18),
    });
    for kind in [FileKind::Log, FileKind::Index, FileKind::TimeIndex] {
        disk.files.insert((Offset(30), kind), Vec::new());
    }
    // No index entry leads past the damage.
    disk.files.insert((Offset(12), FileKind::Index), Vec::new());
    // The last offset delta of 14: in a sealed segment no CRC is looked at after a clean stop.
    let field = size as usize + 23;
    disk.log(12)[field..field + 4].copy_from_slice(&(1_i32 << 20).to_be_bytes());
    let loaded = disk.load(config.clone(), 30, true);
    assert_eq!(loaded.log.log_end(), Offset(30));
    let known = loaded.log.producer_states();
    assert_eq!(known[0].last_sequence, 17);
    // The next start takes the producers as this one knew them, and reads no batch.
    let snapshots: Vec<Offset> = loaded.snapshots.iter().map(|(at, _)| *at).collect();
    assert_eq!(snapshots, [Offset(30)]);
    let again = disk.open(loaded).close().load(config, 30, true);
    assert_eq!(again.log.producer_states(), known);
}

#[test]
fn an_index_that_is_built_anew_hides_no_batch_from_the_producers() {
    let (config, mut disk, size) = stopped();
    // What the producers were is known of 20, where the damaged index of 18 leads past a batch.
    let mut store = Store::new(config.clone());
    for at in 0..10 {
        store.append(&from_producer(5, 0, at * 2, 2)).unwrap();
    }
    let snapshot = (Offset(20), FileKind::Snapshot);
    let known = store.close().files.remove(&snapshot).expect("at its end");
    disk.files
        .retain(|(_, kind), _| *kind != FileKind::Snapshot);
    disk.files.insert(snapshot, known);
    let entry = [2_u32.to_be_bytes(), (2 * size as u32).to_be_bytes()].concat();
    disk.files.insert((Offset(18), FileKind::Index), entry);
    disk.files.remove(&(Offset(18), FileKind::TimeIndex));
    let loaded = disk.load(config, 24, true);
    let mut store = disk.open(loaded);
    assert!(matches!(
        store.append(&from_producer(5, 0, 20, 2)),
        Err(Refused::Duplicate { base_offset, .. }) if base_offset == Offset(20)
    ));
}

#[test]
fn who_wrote_below_the_log_start_alone_is_known_after_every_crash() {
    let (config, mut disk, size) = stopped();
    // 9 in the first segment, which lies below the log's start, and 5; their snapshot is that of 18, which
    // is behind the last batch of 12. The next segment begins further on.
    let mut store = Store::new(config.clone());
    store.append(&from_producer(9, 0, 0, 2)).unwrap();
    for at in 0..8 {
        store.append(&from_producer(5, 0, at * 2, 2)).unwrap();
    }
    let snapshot = (Offset(18), FileKind::Snapshot);
    let known = store.close().files.remove(&snapshot).expect("at its end");
    disk.files
        .retain(|(offset, kind), _| *kind != FileKind::Snapshot && *offset < Offset(18));
    disk.files.insert(snapshot, known);
    let batch = placed(&from_producer(5, 0, 16, 2), Offset(30), EPOCH);
    assert_eq!(batch.len() as u64, size);
    disk.files.insert((Offset(30), FileKind::Log), batch);
    for _ in 0..3 {
        let loaded = disk.try_load(config.clone(), 30, 8, false);
        let loaded = loaded.expect("no I/O error");
        let known = loaded.log.producer_states();
        let ids: Vec<i64> = known.iter().map(|it| it.id.0).collect();
        assert_eq!(ids, [5, 9]);
        disk = disk.open(loaded).disk;
    }
}

#[test]
fn a_checkpoint_of_epochs_that_is_older_than_durable_batches_is_built_anew() {
    let config = LogConfig {
        segment_bytes: 1_000,
        index_interval_bytes: 100,
        ..config()
    };
    let mut store = Store::new(config.clone());
    let mut texts = vec![String::new(), Epochs::default().text()];
    for (epoch, batches) in [(0, 13), (2, 1), (3, 20), (7, 9)] {
        for _ in 0..batches {
            let appended = store.append_as(&batch(2, 50, NOW.0), LeaderEpoch(epoch));
            appended.expect("it fits");
        }
        texts.push(store.log.epochs().text());
    }
    let right = texts.pop().expect("the newest");
    assert_eq!(right, "0\n4\n0 0\n2 26\n3 28\n7 68\n");
    // This replica has led at 60 without writing.
    texts.push("0\n4\n0 0\n2 26\n3 28\n5 60\n".into());
    // Records before 30 were deleted, and the checkpoint of log starts does not say so.
    texts.push("0\n2\n3 30\n7 68\n".into());
    let closed = store.close();
    let mut rolled = closed.clone();
    rolled.files.insert((Offset(86), FileKind::Log), Vec::new());
    for mut disk in [closed, rolled] {
        for (recovery_point, clean) in [(0, false), (40, false), (86, false), (86, true)] {
            disk.epochs = Some(right.clone());
            let loaded = disk.load(config.clone(), recovery_point, clean);
            assert_eq!((loaded.epochs, loaded.found), (None, vec![]));
            for old in &texts {
                disk.epochs = Some(old.clone());
                let loaded = disk.load(config.clone(), recovery_point, clean);
                assert_eq!(
                    loaded.epochs.as_ref(),
                    Some(&right),
                    "{old:?} {recovery_point} {clean}"
                );
            }
        }
    }
}

#[test]
fn only_live_batches_contradict_the_leader_epoch_checkpoint() {
    let at = |base| placed(&batch(2, 50, NOW.0), Offset(base), LeaderEpoch(0));
    let mut disk = Disk {
        epochs: Some("0\n1\n0 116\n".into()),
        ..Disk::default()
    };
    disk.files
        .insert((Offset(0), FileKind::Log), [at(0), at(2)].concat());
    disk.files.insert((Offset(116), FileKind::Log), at(116));
    for (log_start, rewritten) in [
        (2, Some("0\n1\n0 2\n")),
        (3, Some("0\n1\n0 3\n")),
        (4, None),
    ] {
        let loaded = disk.try_load(config(), 118, log_start, true).unwrap();
        assert_eq!(loaded.epochs.as_deref(), rewritten, "{log_start}");
    }
    // Damage may hide live batches.
    *disk.log(0) = [at(0), vec![0xff; 100], at(4)].concat();
    let loaded = disk.try_load(config(), 118, 2, true).unwrap();
    assert_eq!(loaded.epochs.as_deref(), Some("0\n1\n0 2\n"));
}

#[test]
fn a_replica_is_cut_where_a_segment_has_lost_its_end() {
    let each = batch(1, 100, NOW.0);
    let config = with_segment_bytes(4 * each.len() as u64);
    let mut store = Store::new(config.clone());
    for _ in 0..6 {
        store.append(&each).expect("it fits");
    }
    let mut disk = Disk {
        is_replicated: true,
        ..store.disk
    };
    disk.log(0).truncate(2 * each.len());
    let end = |disk: &Disk, compact, recovery_point| {
        let config = LogConfig {
            compact,
            ..config.clone()
        };
        disk.load(config, recovery_point, false).log.log_end().0
    };
    assert_eq!(end(&disk, false, 0), 6, "the segment was closed");
    assert_eq!(end(&disk, true, 0), 6, "compaction has left the gap");
    disk.files.retain(|(_, kind), _| *kind == FileKind::Log);
    assert_eq!(end(&disk, false, 0), 2);
    assert_eq!(end(&disk, false, 3), 6, "the gap was durable");
    assert_eq!(end(&disk, true, 0), 2, "only closed segments are compacted");
    disk.is_replicated = false;
    assert_eq!(end(&disk, false, 0), 6, "there is no other copy");
}

#[test]
fn a_load_does_not_restart_the_expiry_of_producers() {
    let day = config().producer_expiration_ms;
    let ago = |ms| Timestamp(NOW.0 - ms);
    let mut store = Store::new(config());
    // One segment each: the producer, its record's timestamp, and when the segment was last written.
    let history = [
        (0, ago(2 * day), ago(2 * day)),
        (1, Timestamp(NOW.0 + day), ago(2 * day)),
        (2, ago(day / 2), ago(day / 2)),
        (3, ago(1000 * day), ago(day / 4)),
    ];
    for (id, time, modified) in history {
        let builder = builder().producer(ProducerId(id), ProducerEpoch(0), 0);
        store.log.end_segment();
        store.append(&fill(builder, 1, 1, time.0)).unwrap();
        store.disk.modified.insert(Offset(id), modified);
    }
    let mut disk = store.close();
    // Retention has deleted the first producer's batch.
    disk.files.retain(|(base, _), _| *base > Offset(0));
    for clean in [true, false] {
        let mut log = disk.load(config(), 4, clean).log;
        for (after_ms, expected) in [(0, &[2, 3][..]), (day / 2, &[3]), (day, &[])] {
            log.expire_producers(Timestamp(NOW.0 + after_ms));
            let states = log.producer_states();
            let known: Vec<i64> = states.iter().map(|state| state.id.0).collect();
            assert_eq!(known, expected, "clean: {clean}, after {after_ms} ms");
        }
    }
}

#[test]
fn a_recovery_cuts_before_a_batch_whose_base_offset_has_grown() {
    // The middle batch is contradicted by its successor, the last by nothing.
    for (batch, recovery_point, clean) in [(1, 18, false), (2, 18, false), (2, 24, true)] {
        let (config, mut disk, size) = stopped();
        disk.is_replicated = true;
        disk.log(18)[(batch * size) as usize + 6] ^= 1;
        disk.files.insert((Offset(18), FileKind::Index), Vec::new());
        let loaded = disk.load(config, recovery_point, clean);
        assert_eq!(loaded.cut, Some((Offset(18), batch * size)));
        assert_eq!(loaded.log.log_end(), Offset(18 + 2 * batch as i64));
    }
}

#[test]
fn a_gap_before_the_last_batch_stays_if_the_recovery_point_confirms_it() {
    let (config, mut disk, size) = stopped();
    disk.is_replicated = true;
    disk.log(18)[2 * size as usize + 6] ^= 1;
    let loaded = disk.load(config, 280, false);
    assert_eq!((loaded.cut, loaded.log.log_end()), (None, Offset(280)));
}

#[test]
fn a_gap_before_the_last_batch_stays_if_the_high_watermark_confirms_it() {
    let (config, mut disk, size) = stopped();
    (disk.is_replicated, disk.high_watermark) = (true, Some(Offset(280)));
    disk.log(18)[2 * size as usize + 6] ^= 1;
    assert_eq!(disk.load(config, 18, false).cut, None);
}

fn three_batches_of_epoch_two() -> Disk {
    let mut store = Store::new(config());
    for _ in 0..3 {
        store
            .append_as(&batch(1, 10, NOW.0), LeaderEpoch(2))
            .unwrap();
    }
    store.close()
}

#[test]
fn a_recovery_does_not_learn_an_epoch_that_its_neighbours_contradict() {
    let mut disk = three_batches_of_epoch_two();
    disk.log(0)[batch(1, 10, NOW.0).len() + 15] ^= 2;
    assert_eq!(
        disk.load(config(), 0, false).log.epochs().text(),
        "0\n1\n2 0\n"
    );
}

#[test]
fn a_recovery_keeps_the_cached_epoch_of_a_first_batch_with_a_corrupt_one() {
    let mut disk = three_batches_of_epoch_two();
    disk.log(0)[14] ^= 32;
    let log = disk.load(config(), 0, false).log;
    assert_eq!(log.epochs().text(), "0\n1\n2 0\n");
    let bytes = Bytes(&disk.files[&(Offset(0), FileKind::Log)]);
    let found = log.verifier(Offset(0)).step(&bytes, 1 << 20).unwrap();
    assert_eq!(found.map(|it| it.offsets), Some(Offset(0)..Offset(1)));
}
