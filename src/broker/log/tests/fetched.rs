//! What a follower appends, and that a log which has been written to equals the one loaded from its files.

use super::compaction::Draw;
use super::legacy::{mixed, plain};
use super::*;
use crate::batch::legacy_samples::TIME;
use crate::batch::scan;

/// The end of a producer's transaction.
fn marker(at: i64, epoch: LeaderEpoch, producer: i64, commit: bool) -> Vec<u8> {
    let mut marker = Builder::new(Offset(at), epoch)
        .producer(ProducerId(producer), ProducerEpoch(0), -1)
        .transactional()
        .control();
    marker.push_control(NOW, i16::from(commit), &[0; 6]);
    marker.finish()
}

fn transactional(at: i64, producer: i64, sequence: i32) -> Vec<u8> {
    let builder = Builder::new(Offset(at), EPOCH)
        .producer(ProducerId(producer), ProducerEpoch(0), sequence)
        .transactional();
    fill(builder, 1, 10, NOW.0)
}

#[test]
fn a_follower_takes_batches_as_they_are_and_none_twice() {
    let mut store = Store::new(config());
    let first = placed(&batch(3, 10, NOW.0), Offset(5), LeaderEpoch(2));
    let staged = store.append_fetched(&first).unwrap();
    assert_eq!(
        (staged.base_offset, staged.last_offset),
        (Offset(5), Offset(7))
    );
    for at in [5, 7] {
        let again = placed(&batch(3, 10, NOW.0), Offset(at), LeaderEpoch(2));
        let refused = store.append_fetched(&again).unwrap_err();
        assert_eq!((refused.first, refused.next), (Offset(at), Offset(8)));
    }
    let last = placed(&batch(3, 10, NOW.0), Offset(i64::MAX - 2), LeaderEpoch(2));
    assert!(store.append_fetched(&last).is_err());
    store
        .append_fetched(&marker(9, LeaderEpoch(3), 7, true))
        .unwrap();
    assert_eq!(store.log.log_end(), Offset(10));
    assert_eq!(store.log.epochs().text(), "0\n2\n2 5\n3 9\n");
    assert_eq!(store.disk.log(0)[..first.len()], first);
}

#[test]
fn a_segment_begins_with_the_batch_behind_a_gap_that_no_index_spans() {
    let mut store = Store::new(config());
    let far = 3 * i64::from(i32::MAX);
    store
        .append_fetched(&placed(&batch(2, 10, NOW.0), Offset(far), EPOCH))
        .unwrap();
    store
        .append_fetched(&placed(&batch(2, 10, NOW.0), Offset(2 * far), EPOCH))
        .unwrap();
    // An old message tells only its last offset.
    store.append_fetched(&plain(1, 3 * far, 0)).unwrap();
    let bases: Vec<i64> = store.log.segments().map(|it| it.base.0).collect();
    assert_eq!(bases, [0, far, 2 * far, 3 * far - i64::from(i32::MAX)]);
    assert_eq!(store.find(Offset(5)), Ok(Offset(far)));
    assert_eq!(store.find(Offset(far + 2)), Ok(Offset(2 * far)));
    same_from_its_files(store, "far");
}

#[test]
fn messages_of_old_formats_are_taken_like_others() {
    let all = mixed();
    let mut store = Store::new(config());
    for (position, header) in scan(&all) {
        store
            .append_fetched(&all[position..position + header.size()])
            .unwrap();
    }
    assert_eq!(*store.disk.log(0), all);
    assert_eq!(store.log.log_end(), Offset(15));
    assert_eq!(
        store.log.active_segment().max_timestamp,
        Timestamp(TIME.0 + 60)
    );
    same_from_its_files(store, "old");
}

#[test]
fn a_transaction_is_undecided_until_its_marker_is_committed() {
    let mut store = Store::new(config());
    store.append_fetched(&transactional(0, 7, 0)).unwrap();
    store.append_fetched(&transactional(1, 8, 0)).unwrap();
    let mut seen = store.log.read_end(Isolation::ReadCommitted);
    store.is_alone = false;
    store.append_fetched(&marker(2, EPOCH, 7, false)).unwrap();
    store.append_fetched(&marker(3, EPOCH, 8, true)).unwrap();
    store
        .append_fetched(&placed(&batch(1, 10, NOW.0), Offset(4), EPOCH))
        .unwrap();
    let stable = |store: &mut Store, high| {
        store.log.set_high_watermark(Offset(high));
        store.log.last_stable().0
    };
    assert_eq!(
        [2, 3, 4, 5].map(|high| stable(&mut store, high)),
        [0, 1, 4, 5]
    );
    assert!(store.log.open.is_empty() && store.log.ended.is_empty());
    // A reader of committed records has all of it at once, not only what came last.
    let mut more = || store.log.more_since(&mut seen, Isolation::ReadCommitted);
    assert_eq!((more(), more()), (store.log.size(), 0));
}

#[test]
fn a_replica_begins_where_its_checkpoint_says_within_its_log() {
    let mut store = Store::new(config());
    for _ in 0..3 {
        store.append(&batch(2, 10, NOW.0)).unwrap();
    }
    for (said, begins) in [(99, 6), (4, 4), (0, 0)] {
        store.log.begin_high_watermark(Offset(said));
        assert_eq!(store.log.high_watermark(), Offset(begins));
    }
    store.log.advance_log_start(Offset(0)).unwrap();
    assert_eq!(store.log.set_high_watermark(Offset(6)), Offset(6));
}

#[test]
fn with_flush_messages_a_replica_stands_where_it_is_durable() {
    let config = LogConfig {
        flush_messages: 3,
        ..config()
    };
    let mut store = Store::new(config);
    let mut ends = Vec::new();
    for _ in 0..4 {
        store.append(&batch(1, 10, NOW.0)).unwrap();
        ends.push(store.log.replica_end().0);
    }
    assert_eq!(ends, [1, 2, 2, 2]);
    assert_eq!(store.log.wants_flush(), Some(Offset(4)));
    store.log.set_flushed(Offset(3));
    assert_eq!(store.log.replica_end(), Offset(4));
}

/// Everything in a directory but for the batches can be made of them, and is the same then.
pub(super) fn same_from_its_files(store: Store, at: &str) {
    let config = store.log.config().clone();
    let live = store.log.clone();
    let closed = store.close();
    let mut batches = closed.clone();
    batches.files.retain(|(_, kind), _| *kind == FileKind::Log);
    batches.epochs = None;
    let loaded = batches.load(config.clone(), 0, false);
    assert_eq!(
        (&loaded.cut, &loaded.drop_segments.len()),
        (&None, &0),
        "{at}"
    );
    let made = batches.open(loaded);
    compare(&live, &made.log, at);
    let (anew, expected) = (comparable(made.close()), comparable(closed.clone()));
    let names = |disk: &Disk| disk.files.keys().copied().collect::<Vec<_>>();
    assert_eq!(names(&anew), names(&expected), "{at}: derived anew");
    for (name, bytes) in &anew.files {
        assert_eq!(bytes, &expected.files[name], "{at}: {name:?} derived anew");
    }
    assert_eq!(anew, expected, "{at}: what was derived anew");
    // After a clean stop the files are believed.
    let loaded = closed.load(config, live.log_end().0, true);
    assert_eq!(loaded.scanned, 0, "{at}");
    compare(&live, &loaded.log, at);
}

/// The files without the times of batches that are not their producer's last. A snapshot has the time of a marker in
/// place of that of the batch before it, so a log that was loaded from one does not know the batch's own. A file of no
/// epochs is as good as none.
fn comparable(mut disk: Disk) -> Disk {
    const HEAD: usize = 10;
    const ENTRY: usize = 46;
    disk.epochs = disk.epochs.filter(|text| text != "0\n0\n");
    let files = disk.files.iter_mut();
    for (_, snapshot) in files.filter(|((_, kind), _)| *kind == FileKind::Snapshot) {
        snapshot[2..6].fill(0);
        for at in (HEAD..snapshot.len()).step_by(ENTRY) {
            let next = at + ENTRY;
            if next < snapshot.len() && snapshot[at..at + 8] == snapshot[next..next + 8] {
                snapshot[at + 26..at + 34].fill(0);
            }
        }
    }
    disk
}

pub(super) fn compare(live: &Log, loaded: &Log, at: &str) {
    let marks = |log: &Log| (log.log_start(), log.last_stable(), log.log_end());
    assert_eq!(marks(live), marks(loaded), "{at}");
    assert_eq!(live.epochs(), loaded.epochs(), "{at}");
    assert_eq!(live.producer_states(), loaded.producer_states(), "{at}");
    assert_eq!(live.aborted, loaded.aborted, "{at}");
    assert_eq!(live.open, loaded.open, "{at}: where transactions begin");
    let segments = |log: &Log| -> Vec<_> { log.segments().map(|it| (it.base, it.size)).collect() };
    assert_eq!(segments(live), segments(loaded), "{at}");
}

/// Appends of a leader, of a follower behind gaps, transactions and their ends, in any order.
fn random_log(draw: &mut Draw) -> Store {
    random_replica(draw, true)
}

/// The same; nothing is committed unless the replica is alone.
fn random_replica(draw: &mut Draw, is_alone: bool) -> Store {
    let config = LogConfig {
        segment_bytes: 1200 + draw.below(3000),
        index_interval_bytes: 50 + draw.below(500),
        ..config()
    };
    let mut store = Store::new(config);
    store.is_alone = is_alone;
    let mut sequences = SortedMap::new();
    let mut epoch = LeaderEpoch(0);
    for _ in 0..draw.below(80) {
        let end = store.log.log_end().0;
        let producer = 1 + draw.below(4) as i64;
        let gap = [0, 0, 0, 1 + draw.below(5) as i64][draw.below(4) as usize];
        let (records, value) = (1 + draw.below(4) as usize, draw.below(200) as usize);
        let time = NOW.0 - draw.below(50) as i64;
        let is_open = store.log.producer_states().into_iter();
        let is_open = is_open
            .filter(|it| it.id.0 == producer)
            .any(|it| it.open_since.is_some());
        match draw.below(8) {
            0 | 1 => {
                let appended = store.append_as(&batch(records, value, time), epoch);
                appended.expect("it has no producer");
            }
            2 => {
                let bytes = placed(&batch(records, value, time), Offset(end + gap), epoch);
                store.append_fetched(&bytes).unwrap();
            }
            3 => epoch = LeaderEpoch(epoch.0 + 1),
            4 if is_open => {
                let commit = draw.below(2) == 0;
                store
                    .append_fetched(&marker(end + gap, epoch, producer, commit))
                    .unwrap();
            }
            kind => {
                let sequence: &mut i32 = sequences.entry(producer).or_insert(0);
                let builder = Builder::new(Offset(end), epoch);
                let id = ProducerId(producer);
                let mut builder = builder.producer(id, ProducerEpoch(0), *sequence);
                if is_open || kind == 7 {
                    builder = builder.transactional();
                }
                let bytes = fill(builder, records, value, time);
                match kind {
                    5 => store.append_fetched(&bytes).map(|_| ()).unwrap(),
                    _ => store.append_as(&bytes, epoch).map(|_| ()).unwrap(),
                }
                *sequence += records as i32;
            }
        }
    }
    store
}

#[test]
fn a_log_equals_the_one_that_is_loaded_from_its_files() {
    for seed in 1..400 {
        same_from_its_files(random_log(&mut Draw(seed)), &format!("seed {seed}"));
    }
}

#[test]
fn the_last_stable_offset_survives_a_reload_with_a_lagging_high_watermark() {
    for seed in 1..400 {
        let mut draw = Draw(seed);
        let store = random_replica(&mut draw, false);
        same_at_any_high_watermark(store, &mut draw, &format!("seed {seed}"));
    }
}

/// Stops or kills a replica that has committed nothing, and loads it with any checkpoints. Both logs must be equal at
/// each high watermark from the checkpointed one on.
pub(super) fn same_at_any_high_watermark(store: Store, draw: &mut Draw, at: &str) {
    let mut live = store.log.clone();
    let end = live.log_end().0;
    let checkpointed = draw.below(end as u64 + 1) as i64;
    let recovery_point = draw.below(end as u64 + 1) as i64;
    let (mut disk, clean) = match draw.below(3) {
        0 => (store.disk, false),
        kind => (store.close(), kind == 1),
    };
    disk.high_watermark = Some(Offset(checkpointed));
    let mut loaded = disk.load(live.config().clone(), recovery_point, clean).log;
    loaded.begin_high_watermark(Offset(checkpointed));
    for committed in (checkpointed..=end).map(Offset) {
        live.set_high_watermark(committed);
        loaded.set_high_watermark(committed);
        compare(&live, &loaded, &format!("{at}, committed to {committed}"));
    }
}

/// A log that was closed and is cut has what lies before, and nothing knows of the rest.
#[test]
fn a_cut_leaves_the_log_as_it_was_before_the_first_batch_that_goes() {
    for seed in 1..400 {
        let mut draw = Draw(seed);
        let store = random_log(&mut draw);
        let (config, log_end) = (store.log.config().clone(), store.log.log_end().0);
        let disk = store.close();
        let to = draw.below(log_end as u64 + 2) as i64;
        let clean = draw.below(4) > 0;
        let at = &format!("seed {seed}, {to} of {log_end}");
        let recovery_point = if clean { log_end } else { 0 };
        let cut = Some(Cut::From(Offset(to)));
        let loaded = disk.load_cut(config.clone(), recovery_point, 0, clean, cut);
        let loaded = loaded.unwrap();
        assert_eq!(loaded.found, [], "{at}");
        let logs = disk
            .files
            .iter()
            .filter(|((_, kind), _)| *kind == FileKind::Log);
        let batches = logs
            .flat_map(|(_, bytes)| scan(bytes))
            .map(|(_, header)| header);
        let kept = batches.filter(|it| it.last_offset().0 < to);
        let end = kept.map(|it| it.next_offset().0).max().unwrap_or(0);
        let cut = disk.open(loaded);
        // An empty segment says where the log goes on.
        let active = cut.log.active_segment();
        let expected = if active.size == 0 { active.base.0 } else { end };
        assert_eq!(cut.log.log_end(), Offset(expected), "{at}");
        assert!((end..=to.max(end)).contains(&expected), "{at}: {expected}");
        let epochs = cut.log.epochs().entries();
        assert!(epochs.iter().all(|it| it.start.0 < to), "{at}: {epochs:?}");
        same_from_its_files(cut, at);
    }
}

#[test]
fn a_log_that_begins_anew_has_nothing_of_before() {
    let mut draw = Draw(7);
    let store = random_log(&mut draw);
    let (config, log_end) = (store.log.config().clone(), store.log.log_end());
    let disk = store.close();
    for start in [0, 3, log_end.0 + 1000] {
        let cut = Some(Cut::All(Offset(start)));
        let loaded = disk
            .load_cut(config.clone(), log_end.0, 0, true, cut)
            .unwrap();
        let store = disk.clone().open(loaded);
        let log = &store.log;
        assert_eq!((log.log_start().0, log.log_end().0), (start, start));
        assert_eq!((log.epochs().entries(), log.producers()), (&[][..], 0));
        assert_eq!(store.disk.epochs.as_deref(), Some("0\n0\n"));
        assert_eq!(store.disk.files.len(), 1);
    }
}

#[test]
fn a_gap_at_a_roll_lies_inside_the_new_segment() {
    let size = batch(2, 10, NOW.0).len() as u64;
    let mut store = Store::new(with_segment_bytes(size));
    for offset in [0, 50] {
        store
            .append_fetched(&placed(&batch(2, 10, NOW.0), Offset(offset), EPOCH))
            .unwrap();
    }
    let bases: Vec<i64> = store.log.segments().map(|it| it.base.0).collect();
    assert_eq!(bases, [0, 2]);
    assert_eq!(store.find(Offset(2)), Ok(Offset(50)));
}
