//! Verification of segments, and what may overwrite a corrupt range.

use super::*;
use crate::log::offline::{IndexFiles, LogIndexCheck, verify_closed_segment};
use crate::log::{Corruption, Flaw};

const BATCHES: usize = 12;

/// A log of batches with two records each, whose epoch changes in the middle; its bytes, and the size of a batch.
fn written() -> (Log, Vec<u8>, usize) {
    let mut store = Store::new(LogConfig {
        index_interval_bytes: 100,
        ..config()
    });
    for number in 0..BATCHES {
        let epoch = LeaderEpoch(if number < BATCHES / 2 { 3 } else { 4 });
        store.append_as(&batch(2, 5, NOW.0), epoch).unwrap();
    }
    let bytes = store.disk.files[&(Offset(0), FileKind::Log)].clone();
    (store.log, bytes, batch(2, 5, NOW.0).len())
}

fn corruptions(log: &Log, bytes: &[u8]) -> Vec<Corruption> {
    let mut verifier = log.verifier(Offset(0));
    verifier.index = Some(log.active_index());
    let mut found = Vec::new();
    while !verifier.has_passed(log.log_end()) {
        found.extend(verifier.step(&Bytes(bytes), 200).unwrap());
    }
    found
}

#[test]
fn every_flipped_bit_is_found_in_its_batch_and_repaired_by_an_intact_copy() {
    let (log, intact, size) = written();
    assert_eq!(corruptions(&log, &intact), []);
    for bit in 0..8 * intact.len() {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let [corruption] = &corruptions(&log, &bytes)[..] else {
            panic!("bit {bit}: {:?}", corruptions(&log, &bytes));
        };
        let (start, end) = (
            corruption.bytes.start as usize,
            corruption.bytes.end as usize,
        );
        assert!(
            start == bit / 8 / size * size && end <= start + 2 * size,
            "bit {bit}: {corruption:?}"
        );
        let is_length_or_format = matches!(bit / 8 % size, 8..12 | 16);
        assert!(
            !is_length_or_format || end == start + size,
            "bit {bit}: {corruption:?}"
        );
        let offset = |position: usize| Offset(2 * (position / size) as i64);
        assert_eq!(corruption.offsets, offset(start)..offset(end), "bit {bit}");
        let usable =
            |records: &[u8]| corruption.usable_part(&records[start..], log.epochs(), false);
        assert_eq!(
            usable(&intact),
            Some((end - start, offset(end))),
            "bit {bit}"
        );
        assert_eq!(usable(&bytes), None, "bit {bit}");
    }
}

#[test]
fn the_first_batch_of_an_epoch_is_repaired_although_the_rebuilt_cache_begins_it_later() {
    let (_, intact, size) = written();
    let (start, mut epochs) = (BATCHES / 2 * size, Epochs::default());
    epochs.assign(LeaderEpoch(3), Offset(0));
    epochs.assign(LeaderEpoch(4), Offset(14));
    let corruption = Corruption {
        segment: Offset(0),
        bytes: start as u64..(start + size) as u64,
        offsets: Offset(12)..Offset(14),
        flaw: Flaw::Epoch,
    };
    let usable = |epoch: u8| {
        let mut records = intact[start..][..size].to_vec();
        records[15] = epoch;
        corruption.usable_part(&records, &epochs, false)
    };
    assert_eq!(usable(4), Some((size, Offset(14))));
    assert_eq!([2, 5].map(usable), [None, None], "other histories");
}

#[test]
fn gaps_are_not_corrupt() {
    let mut store = Store::new(config());
    for base in [0, 7, 9, 100] {
        store
            .append_fetched(&placed(&batch(2, 5, NOW.0), Offset(base), EPOCH))
            .unwrap();
    }
    assert_eq!(
        corruptions(&store.log, &store.disk.files[&(Offset(0), FileKind::Log)]),
        []
    );
}

#[test]
fn only_an_uncompacted_range_is_repaired_in_parts() {
    let (log, intact, size) = written();
    let corruption = Corruption {
        segment: Offset(0),
        bytes: 0..4 * size as u64,
        offsets: Offset(0)..Offset(8),
        flaw: Flaw::Length,
    };
    let usable =
        |is_compacted| corruption.usable_part(&intact[..2 * size + 70], log.epochs(), is_compacted);
    assert_eq!(
        [false, true].map(usable),
        [Some((2 * size, Offset(4))), None]
    );
}

#[test]
fn a_batch_that_was_compacted_away_does_not_replace_one_of_its_size() {
    let (log, uncompacted, size) = written();
    // Of the offsets 0 to 5, this replica has only the last batch.
    let corruption = Corruption {
        segment: Offset(0),
        bytes: 0..size as u64,
        offsets: Offset(0)..Offset(6),
        flaw: Flaw::Crc,
    };
    let usable = |records: &[u8]| corruption.usable_part(records, log.epochs(), true);
    assert_eq!(usable(&uncompacted), None);
    assert_eq!(usable(&uncompacted[..size]), None);
    assert_eq!(usable(&uncompacted[2 * size..]), Some((size, Offset(6))));
}

#[test]
fn both_batches_that_overlap_behind_a_gap_are_repaired() {
    let mut store = Store::new(config());
    for offset in [0, 8, 12, 14] {
        store
            .append_fetched(&placed(&batch(2, 5, NOW.0), Offset(offset), EPOCH))
            .unwrap();
    }
    let (intact, size) = (store.disk.log(0).clone(), batch(2, 5, NOW.0).len());
    let mut bytes = intact.clone();
    bytes[2 * size + 7] ^= 4;
    let [corruption] = &corruptions(&store.log, &bytes)[..] else {
        panic!("{:?}", corruptions(&store.log, &bytes));
    };
    let usable = corruption.usable_part(&intact[size..], store.log.epochs(), true);
    assert_eq!(usable, Some((2 * size, Offset(14))));
}

#[test]
fn a_gap_behind_a_segment_with_signs_of_compaction_is_no_loss() {
    for (second, missing) in [(2, Some(Offset(4)..Offset(90))), (3, None)] {
        let mut store = Store::new(config());
        for offset in [0, second] {
            store
                .append_fetched(&placed(&batch(2, 5, NOW.0), Offset(offset), EPOCH))
                .unwrap();
        }
        let mut disk = store.close();
        disk.files.insert((Offset(90), FileKind::Log), Vec::new());
        let mut verifier = disk.load(config(), 90, true).log.verifier(Offset(0));
        assert_eq!(verifier.step(&Bytes(disk.log(0)), 1 << 20).unwrap(), None);
        assert_eq!(verifier.missing().map(|gap| gap.offsets), missing);
    }
}

#[test]
fn a_salvage_finds_every_batch_but_the_one_with_a_flipped_bit() {
    let (log, intact, size) = written();
    for bit in 8 * 2 * size..8 * 3 * size {
        let mut tail = intact.clone();
        tail[bit / 8] ^= 1 << (bit % 8);
        let (mut cursor, mut restored, mut fetched) =
            (TailCursor::default(), intact[..size].to_vec(), Vec::new());
        loop {
            let end = Offset(2 * (restored.len() / size) as i64);
            let epoch = log.epochs().epoch_of(Offset(end.0 - 1)).unwrap();
            match cursor
                .continuation(&Bytes(&tail), (Offset(0), None), end, epoch)
                .unwrap()
            {
                Continuation::Batches(batches) => restored.extend(batches),
                Continuation::Later => {
                    fetched.push(end.0);
                    restored.extend(&intact[restored.len()..][..size]);
                }
                Continuation::None => break,
                other => panic!("bit {bit}: {other:?} before an election"),
            }
        }
        assert!(
            restored == intact && fetched == [4],
            "bit {bit}: {fetched:?}"
        );
    }
}

#[test]
fn a_salvage_passes_the_gaps_of_compaction_but_no_corrupt_batch() {
    let batches = [0, 2, 10, 20].map(|base| placed(&batch(2, 5, NOW.0), Offset(base), EPOCH));
    let after_second = |tail: &[u8], compacted_end: Option<i64>| {
        let segment = (Offset(0), compacted_end.map(Offset));
        let found = TailCursor::default().continuation(&Bytes(tail), segment, Offset(4), EPOCH);
        found.unwrap()
    };
    let (tail, size) = (batches.concat(), batches[0].len());
    assert_eq!(
        after_second(&tail, Some(30)),
        Continuation::Batches(batches[2].clone())
    );
    assert_eq!(after_second(&tail, None), Continuation::Later);
    assert_eq!(
        after_second(&tail[..3 * size], Some(11)),
        Continuation::Later
    );
    // Recovery may have cut at the first batch because its base offset is too low.
    assert_eq!(after_second(&tail[size..], Some(30)), Continuation::Later);
    for (byte, bits) in [(size - 1, 1), (7, 16), (7, 10)] {
        let mut tail = tail.clone();
        tail[2 * size + byte] ^= bits;
        assert_eq!(
            after_second(&tail, Some(30)),
            Continuation::Later,
            "{byte} {bits}"
        );
    }
}

#[test]
fn an_elected_replica_skips_one_corrupt_batch_unless_it_is_torn_or_may_be_a_marker() {
    type Damage<'a> = &'a dyn Fn(&mut [u8]);
    // The epoch before it must be a known one.
    const EPOCH: LeaderEpoch = LeaderEpoch(3);
    let batches = [4, 6, 8].map(|base| placed(&batch(2, 600, NOW.0), Offset(base), EPOCH));
    let size = batches[0].len();
    let after = |damage: Damage<'_>, last_epoch| {
        let mut tail = batches.concat();
        tail[100] ^= 3;
        damage(&mut tail);
        let mut cursor = TailCursor::at_start(true);
        let found = cursor.continuation(&Bytes(&tail), (Offset(0), None), Offset(4), last_epoch);
        found.unwrap()
    };
    let rest = Continuation::AfterCorrupt(batches[1..].concat());
    assert_eq!(after(&|_| (), EPOCH), rest);
    assert_eq!(after(&|_| (), LeaderEpoch::UNKNOWN), rest);
    assert_eq!(
        after(&|_| (), LeaderEpoch(EPOCH.0 - 1)),
        Continuation::Later
    );
    let damages: [(&str, Damage<'_>); 5] = [
        ("a sector", &|tail| tail[130..130 + 512].fill(0)),
        ("its end", &|tail| tail[size - 8..size].fill(0)),
        ("the control flag", &|tail| tail[22] |= 0x20),
        ("its base offset", &|tail| tail[7] ^= 1),
        ("the next batch", &|tail| tail[size + 100] ^= 1),
    ];
    for (what, damage) in damages {
        assert_eq!(after(damage, EPOCH), Continuation::Later, "{what}");
    }
}

#[test]
fn an_elected_replica_skips_records_with_any_flipped_bit_and_corrects_a_marker() {
    const EPOCH: LeaderEpoch = LeaderEpoch(3);
    let of = |sequence| {
        let batch = Builder::new(Offset(4), EPOCH).transactional();
        batch.producer(ProducerId(5), ProducerEpoch(0), sequence)
    };
    // These records have the size of a marker, and end with zeros like a torn write.
    let (mut records, mut marker) = (of(0), of(-1).control());
    records.push(NOW, None, Some(&[0; 12]), &[]);
    marker.push_control(NOW, 0, &[0; 6]);
    let rest = placed(&batch(2, 5, NOW.0), Offset(5), EPOCH);
    for (first, is_marker) in [(records.finish(), false), (marker.finish(), true)] {
        for bit in 8 * 17..8 * first.len() {
            let mut tail = [&first[..], &rest].concat();
            tail[bit / 8] ^= 1 << (bit % 8);
            let is_negative = !Header::read(&tail).unwrap().is_plausible();
            let expected = match is_marker || is_negative {
                true => Continuation::Corrected(first.clone()),
                false => Continuation::AfterCorrupt(rest.clone()),
            };
            let mut cursor = TailCursor::at_start(true);
            let found = cursor.continuation(&Bytes(&tail), (Offset(0), None), Offset(4), EPOCH);
            assert_eq!(found.unwrap(), expected, "bit {bit}");
        }
    }
}

#[test]
fn a_salvage_appends_nothing_of_another_history() {
    let (_, tail, _) = written();
    for epoch in [2, 5] {
        let found = TailCursor::default().continuation(
            &Bytes(&tail),
            (Offset(0), None),
            Offset(12),
            LeaderEpoch(epoch),
        );
        assert!(!matches!(found.unwrap(), Continuation::Batches(_)));
    }
}

/// Three producers whose transactions overlap each other and several segments.
fn with_transactions() -> Store {
    let mut store = Store::new(with_segment_bytes(1_000));
    for offset in 0..60 {
        let of = |sequence| {
            Builder::new(Offset(offset), EPOCH)
                .producer(ProducerId(offset % 3), ProducerEpoch(0), sequence)
                .transactional()
        };
        let batch = if offset % 4 == 3 {
            let mut marker = of(-1).control();
            marker.push_control(NOW, (offset % 5 == 0).into(), &[0; 6]);
            marker.finish()
        } else {
            fill(of(0), 1, 10, NOW.0)
        };
        store.append_fetched(&batch).unwrap();
    }
    store
}

fn corrected_txnindex(
    store: &Store,
    base: Offset,
    index: &[u8],
    has_snapshot: bool,
) -> Option<Vec<u8>> {
    let file = |kind| {
        store
            .disk
            .files
            .get(&(base, kind))
            .cloned()
            .unwrap_or_default()
    };
    let mut verifier = store.log.verifier(base);
    store.log.check_transactions(&mut verifier, None);
    verifier.load_transactions(
        index,
        &if has_snapshot {
            file(FileKind::Snapshot)
        } else {
            Vec::new()
        },
    );
    assert_eq!(
        verifier
            .step(&Bytes(&file(FileKind::Log)), 1 << 20)
            .unwrap(),
        None
    );
    verifier.correct_indexes().pop().map(|(_, index)| index)
}

#[test]
fn a_lost_transaction_index_is_rebuilt_and_no_flipped_bit_of_one_reaches_readers() {
    let store = with_transactions();
    let indexes: Vec<_> = store
        .disk
        .files
        .iter()
        .filter(|((_, kind), _)| *kind == FileKind::TxnIndex)
        .collect();
    assert!(indexes.len() > 3);
    for (&(base, _), intact) in indexes {
        for has_snapshot in [true, false] {
            assert_eq!(corrected_txnindex(&store, base, intact, has_snapshot), None);
        }
        assert_eq!(
            corrected_txnindex(&store, base, &[], true).as_ref(),
            Some(intact)
        );
        let expected = parse_aborted(base, intact).unwrap();
        let hidden = |entry: &Aborted| {
            (entry.first.0..=entry.marker.0)
                .filter(|offset| offset % 3 == entry.producer.0)
                .collect::<Vec<_>>()
        };
        for bit in 0..8 * intact.len() {
            let mut index = intact.clone();
            index[bit / 8] ^= 1 << (bit % 8);
            let found = parse_aborted(
                base,
                &corrected_txnindex(&store, base, &index, true).unwrap_or(index),
            )
            .unwrap();
            assert_eq!(found.len(), expected.len());
            for (found, expected) in found.iter().zip(&expected) {
                assert!(
                    hidden(found) == hidden(expected) && found.last_stable <= expected.last_stable,
                    "bit {bit}: {found:?}"
                );
            }
        }
    }
}

/// Loads a log and verifies what a reader of that offset waits for. Returns the log and the verified segments.
fn confirmed_for(disk: &Disk, config: LogConfig, offset: Offset) -> (Log, Vec<Offset>) {
    let (mut log, mut verified) = (disk.load(config, 60, true).log, Vec::new());
    while let Some(base) = log.next_abort_check(log.rest_of_segment(offset)) {
        let file = |kind| disk.files.get(&(base, kind)).map_or(&[][..], |file| file);
        let mut verifier = log.verifier(base);
        log.check_transactions(&mut verifier, None);
        verifier.load_transactions(file(FileKind::TxnIndex), file(FileKind::Snapshot));
        while !verifier.is_at_end() {
            verifier.step(&Bytes(file(FileKind::Log)), 200).unwrap();
        }
        log.confirm(verifier.summary().unwrap());
        verified.push(base);
        assert!(verified.len() < 20, "{verified:?}");
    }
    (log, verified)
}

#[test]
fn a_reader_waits_only_for_the_segments_that_decide_its_transactions() {
    let store = with_transactions();
    let (live, mut disk) = (store.log.clone(), store.close());
    disk.files
        .retain(|(_, kind), _| *kind != FileKind::TxnIndex);
    let mut without_snapshots = disk.clone();
    without_snapshots
        .files
        .retain(|(at, kind), _| *kind != FileKind::Snapshot || at.0 == 60);
    for offset in (0..60).map(Offset) {
        let end = live.rest_of_segment(offset).end;
        for (disk, has_snapshots) in [(&disk, true), (&without_snapshots, false)] {
            let (log, verified) = confirmed_for(disk, config(), offset);
            assert_eq!(
                log.aborted_between(offset, end),
                live.aborted_between(offset, end),
                "{offset}"
            );
            assert!(
                !has_snapshots || verified.len() <= 2,
                "{offset}: {verified:?}"
            );
        }
    }
    assert!(!live.has_unconfirmed_aborts(Offset(0)));
}

#[test]
fn a_corrupt_batch_changes_no_aborted_transaction() {
    let store = with_transactions();
    let (live, mut disk) = (store.log.clone(), store.close());
    let base = live.segments().nth(1).unwrap().base;
    let (intact, mut end) = (disk.log(base.0).clone(), 0);
    while end < intact.len() {
        end += header(&intact[end..]).size();
        disk.log(base.0)[end - 1] ^= 1;
        assert_eq!(
            confirmed_for(&disk, config(), base).0.aborted,
            live.aborted,
            "{end}"
        );
        *disk.log(base.0) = intact.clone();
    }
}

#[test]
fn an_abort_in_a_compacted_log_covers_its_records_in_earlier_segments() {
    let store = with_transactions();
    let (live, mut disk) = (store.log.clone(), store.close());
    let base = live.segments().nth(1).unwrap().base;
    let index = disk.files.get_mut(&(base, FileKind::TxnIndex)).unwrap();
    let mut entries = parse_aborted(base, index).unwrap();
    assert!(entries[0].first < base);
    entries[0].first = base;
    *index = entries.iter().flat_map(Aborted::encode).collect();
    let compacted = LogConfig {
        compact: true,
        ..config()
    };
    assert_eq!(
        confirmed_for(&disk, compacted, Offset(0)).0.aborted,
        live.aborted
    );
}

#[test]
fn log_verify_and_tiers_verify_accept_the_last_stable_offset_of_a_kafka_follower() {
    let of = |offset, producer| {
        Builder::new(Offset(offset), EPOCH)
            .producer(ProducerId(producer), ProducerEpoch(0), 0)
            .transactional()
    };
    let mut marker = of(1, 7).control();
    marker.push_control(NOW, 0, &[0; 6]);
    let batches = [
        fill(of(0, 7), 1, 5, NOW.0),
        marker.finish(),
        placed(&batch(2, 5, NOW.0), Offset(2), EPOCH),
        fill(of(4, 8), 1, 5, NOW.0),
    ];
    let accepted = (2..7).filter(|last_stable| {
        let entry = Aborted {
            producer: ProducerId(7),
            first: Offset(0),
            marker: Offset(1),
            last_stable: Offset(*last_stable),
        };
        let files = || IndexFiles {
            offsets: None,
            times: None,
            transactions: Some(entry.encode().to_vec()),
        };
        let (segment, epochs) = (batches.concat(), crate::log::Epochs::default());
        let remote =
            verify_closed_segment(&Bytes(&segment), Offset(0)..Offset(5), files(), &epochs);
        let (mut check, mut position) = (LogIndexCheck::new(None), 0);
        check.begin_segment(Offset(0), Some(Offset(5)), files());
        for batch in &batches {
            check.pass(position, &header(batch), batch);
            position += batch.len() as u64;
        }
        let is_accepted = check.end_segment(false).is_empty();
        assert_eq!(remote.unwrap().is_none(), is_accepted, "{last_stable}");
        is_accepted
    });
    assert_eq!(Vec::from_iter(accepted), [2, 4]);
}
