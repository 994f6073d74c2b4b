//! Markers that a leader stages itself.

use super::compaction::{Draw, RETENTION_MS, RULES, compact, compacted, later};
use super::fetched::{compare, same_at_any_high_watermark, same_from_its_files};
use super::*;
use std::cell::Cell;
use std::collections::VecDeque;

fn abort(producer: i64, epoch: i16, coordinator_epoch: i32, transaction_version: i8) -> TxnMarker {
    TxnMarker {
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(epoch),
        coordinator_epoch,
        is_commit: false,
        transaction_version,
    }
}

fn transactional(producer: i64, epoch: i16, sequence: i32) -> Vec<u8> {
    let builder = builder().producer(ProducerId(producer), ProducerEpoch(epoch), sequence);
    fill(builder.transactional(), 1, 10, NOW.0)
}

impl Store {
    fn stage_from(&mut self, origin: AppendOrigin, batch: &[u8]) -> Option<Staged> {
        self.log
            .stage_from(origin, &header(batch), batch.len() as u32, NOW, EPOCH, NOW)
            .ok()
    }

    fn stage_marker(&mut self, marker: &TxnMarker) -> Result<Staged, Fenced> {
        let origin = self.log.check_marker(marker)?;
        Ok(self.stage_from(origin, &marker.encode(NOW)).unwrap())
    }

    fn append_marker(&mut self, marker: &TxnMarker) {
        let staged = self.stage_marker(marker).unwrap();
        self.finish(&staged, &marker.encode(NOW), EPOCH);
    }
}

#[test]
fn markers_are_fenced_by_staged_epochs() {
    let mut store = Store::new(config());
    store.stage(&transactional(1, 5, 0), EPOCH).unwrap();
    for (marker, expected) in [
        (abort(1, 4, 3, 1), Some(Fenced::Producer)),
        // A repeat of the previous transaction's marker must not end this one.
        (abort(1, 5, 3, 2), Some(Fenced::Producer)),
        (abort(1, 6, 3, 2), None),
        (abort(1, 6, 3, 2), None),
        (abort(1, 6, 2, 2), Some(Fenced::Coordinator)),
    ] {
        assert_eq!(store.stage_marker(&marker).err(), expected, "{marker:?}");
    }
    for origin in [AppendOrigin::Client, AppendOrigin::Coordinator] {
        assert_eq!(store.stage_from(origin, &transactional(1, 5, 1)), None);
    }
    store.stage(&transactional(2, i16::MAX, 0), EPOCH).unwrap();
    assert!(store.stage_marker(&abort(2, i16::MAX, 0, 2)).is_ok());
}

/// Stages batches and markers, valid or not, while earlier ones complete or fail. Every decision must equal that of a
/// log in which all accepted batches are complete.
fn random_leader(draw: &mut Draw, is_alone: bool) -> Store {
    let config = LogConfig {
        segment_bytes: 300 + draw.below(1500),
        index_interval_bytes: 50 + draw.below(300),
        ..config()
    };
    let (mut store, mut eager) = (Store::new(config.clone()), Store::new(config));
    store.is_alone = is_alone;
    let mut in_flight: VecDeque<(Staged, Vec<u8>)> = VecDeque::new();
    for step in 0..draw.below(200) {
        let producer = draw.below(3) as i64;
        let state = eager
            .log
            .producer_states()
            .into_iter()
            .find(|state| state.id.0 == producer);
        let epoch =
            state.map_or(1, |state| state.epoch.0) + [-1, 0, 0, 0, 0, 1][draw.below(6) as usize];
        let sequence = state
            .filter(|state| state.epoch.0 == epoch)
            .map_or(0, |state| state.last_sequence + 1);
        let (origin, batch) = match draw.below(16) {
            0 => {
                in_flight.clear();
                store.log.abandon();
                (eager.log, eager.disk) = (store.log.clone(), store.disk.clone());
                continue;
            }
            1..=4 => {
                for (staged, batch) in
                    in_flight.drain(..draw.below(in_flight.len() as u64 + 1) as usize)
                {
                    store.finish(&staged, &batch, EPOCH);
                }
                continue;
            }
            5..=8 => {
                let marker = TxnMarker {
                    is_commit: draw.below(2) == 0,
                    ..abort(
                        producer,
                        epoch,
                        (step / 20 + draw.below(2)) as i32,
                        draw.below(3) as i8,
                    )
                };
                let checked = store.log.check_marker(&marker);
                assert_eq!(checked.err(), eager.log.check_marker(&marker).err());
                let Ok(origin) = checked else { continue };
                (origin, marker.encode(NOW))
            }
            9 => (AppendOrigin::Coordinator, transactional(producer, epoch, 0)),
            10 => (
                AppendOrigin::Client,
                from_producer(producer, epoch, sequence, 1),
            ),
            _ => (
                AppendOrigin::Client,
                transactional(producer, epoch, sequence),
            ),
        };
        let staged = store.stage_from(origin, &batch);
        assert_eq!(staged, eager.stage_from(origin, &batch));
        if let Some(staged) = staged {
            eager.finish(&staged, &batch, EPOCH);
            in_flight.push_back((staged, batch));
        }
        let id = ProducerId(producer);
        assert_eq!(store.log.staged_producer(id), eager.log.staged_producer(id));
    }
    store.log.abandon();
    store
}

#[test]
fn live_log_equals_recovered_log_for_any_appends_and_markers() {
    let mut aborted = 0;
    for seed in 1..400 {
        let store = random_leader(&mut Draw(seed), true);
        aborted += store.log.aborted.len();
        same_from_its_files(store, &format!("seed {seed}"));
    }
    assert!(aborted > 400, "only {aborted} transactions were aborted");
}

#[test]
fn live_log_equals_recovered_log_with_a_lagging_high_watermark() {
    let mut unreplicated = 0;
    for seed in 1..400 {
        let mut draw = Draw(seed);
        let store = random_leader(&mut draw, false);
        unreplicated += store.log.ended.len();
        same_at_any_high_watermark(store, &mut draw, &format!("seed {seed}"));
    }
    assert!(unreplicated > 400, "only {unreplicated} transactions ended");
}

#[test]
fn open_and_aborted_transactions_survive_deleted_indexes_and_snapshots() {
    for seed in 1..100 {
        let store = random_leader(&mut Draw(seed), true);
        let live = store.log.clone();
        let mut disk = store.close();
        disk.files.retain(|(_, kind), _| *kind == FileKind::Log);
        for clean in [false, true] {
            let loaded = disk.load(live.config().clone(), live.log_end().0, clean);
            compare(&live, &loaded.log, &format!("seed {seed}, clean: {clean}"));
        }
    }
}

#[test]
fn an_old_snapshot_does_not_reopen_a_transaction_that_compaction_has_removed() {
    let mut store = Store::new(compacted());
    let keyed = |producer| {
        let mut builder = builder()
            .producer(ProducerId(producer), ProducerEpoch(0), 0)
            .transactional();
        builder.push(NOW, Some(b"key"), Some(b"value"), &[]);
        builder.finish()
    };
    store.append(&keyed(1)).unwrap();
    store.append(&keyed(2)).unwrap();
    // The snapshot at 2 has both transactions open.
    store.log.end_segment();
    store.append_marker(&abort(1, 1, 0, 2));
    store.append_marker(&TxnMarker {
        is_commit: true,
        ..abort(2, 1, 0, 2)
    });
    store.log.end_segment();
    store.append(&batch(1, 10, NOW.0)).unwrap();
    store.log.set_flushed(Offset(5));
    // Keeps the segments apart.
    store.log.set_config(LogConfig {
        segment_bytes: 1,
        ..compacted()
    });
    for time in [NOW, NOW, later(RETENTION_MS)] {
        store.log.set_cleaned(Offset(0));
        compact(&mut store, &RULES, time, 1 << 20);
    }
    assert_eq!(header(store.disk.log(2)).record_count, 0, "the marker");
    store.disk.high_watermark = Some(Offset(3));
    let mut loaded = store.disk.load(compacted(), 2, false).log;
    assert_eq!(loaded.last_stable(), Offset(1), "the second one is known");
    loaded.set_high_watermark(Offset(5));
    assert_eq!(loaded.last_stable(), Offset(5));
}

/// Counts the bytes that are read.
struct Metered<'a>(Bytes<'a>, Cell<u64>);

impl Source for Metered<'_> {
    fn length(&self) -> u64 {
        self.0.length()
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read_at(position, into)?;
        self.1.set(self.1.get() + count as u64);
        Ok(count)
    }
}

#[test]
fn recovery_does_not_rescan_a_segment_for_each_unreplicated_transaction() {
    let mut store = Store::new(config());
    for epoch in 0..500 {
        store.append(&transactional(1, epoch, 0)).unwrap();
        store.append_marker(&abort(1, epoch + 1, 0, 2));
    }
    let log = Metered(Bytes(store.disk.log(0)), Cell::new(0));
    let files = Files {
        is_replicated: true,
        ..only_segment(&log)
    };
    let loaded = load_replica(config(), files, Some(Offset(0)), Offset(0), NOW).unwrap();
    assert_eq!(loaded.log.open.len(), 500);
    assert!(log.1.get() < 5 * log.length(), "{} bytes read", log.1.get());
}
