//! Recovery of an only replica that has a corrupt batch.

use super::*;
use crate::log::recovery::FlippedBit;

#[test]
fn an_only_replica_keeps_the_batches_after_a_corrupt_one() {
    let size = from_producer(5, 0, 0, 2).len() as u64;
    let config = with_segment_bytes(3 * size);
    let mut store = Store::new(config.clone());
    for at in 0..6 {
        store.append(&from_producer(5, 0, at * 2, 2)).unwrap();
    }
    let mut intact = store.close();
    intact.keeps_corrupt = true;
    for position in [0, size, 2 * size] {
        // A record, and the last offset delta.
        for byte in [size - 2, 25] {
            let mut disk = intact.clone();
            disk.log(0)[(position + byte) as usize] ^= 1;
            let loaded = disk.load(config.clone(), 0, false);
            let damaged = Found::Damaged {
                segment: Offset(0),
                position,
                fault: Fault::Crc,
            };
            assert!(loaded.found.contains(&damaged), "{:?}", loaded.found);
            assert_eq!((loaded.cut, loaded.log.log_end()), (None, Offset(12)));
        }
    }
    // Nothing follows the last batch.
    intact.log(6)[3 * size as usize - 2] ^= 1;
    let loaded = intact.load(config, 0, false);
    assert_eq!(loaded.cut, Some((Offset(6), 2 * size)));
}

#[test]
fn an_unwritten_sector_ends_an_only_replica_unless_it_was_durable() {
    let mut store = Store::new(config());
    for _ in 0..2 {
        store.append(&batch(1, 2_000, NOW.0)).unwrap();
    }
    let mut disk = store.close();
    disk.keeps_corrupt = true;
    disk.log(0)[512..1024].fill(0);
    assert_eq!(disk.load(config(), 0, false).cut, Some((Offset(0), 0)));
    assert_eq!(disk.load(config(), 1, false).log.log_end(), Offset(2));
}

/// The byte with the sign of a batch's last offset delta.
const DELTA_SIGN: (usize, u8) = (23, 0x80);

#[test]
fn no_flipped_bit_of_a_record_is_corrected() {
    let intact = batch(2, 20, NOW.0);
    let find = |file: &[u8]| find_flipped_bit(&Bytes(file), 0).unwrap();
    assert_eq!(find(&intact), None);
    for bit in 17 * 8..intact.len() * 8 {
        let (mut file, at, mask) = (intact.clone(), bit / 8, 1 << (bit % 8));
        file[at] ^= mask;
        let expected = match (at, mask) {
            DELTA_SIGN => FlippedBit::Proven {
                position: at as u64,
                byte: 0,
            },
            _ => FlippedBit::InRecords(Header::read(&intact).unwrap()),
        };
        assert_eq!(find(&file), Some(expected), "bit {bit}");
        file[70] ^= 1;
        assert_eq!(find(&file), None, "bit {bit} and another");
    }
}

#[test]
fn only_a_well_formed_marker_is_corrected() {
    for (kind, is_marker) in [(0, true), (1, true), (2, false)] {
        let producer = builder().producer(ProducerId(5), ProducerEpoch(0), -1);
        let mut marker = producer.transactional().control();
        marker.push_control(NOW, kind, &[0; 6]);
        let intact = marker.finish();
        for bit in 17 * 8..intact.len() * 8 {
            let (mut file, at, mask) = (intact.clone(), bit / 8, 1 << (bit % 8));
            file[at] ^= mask;
            let proven = FlippedBit::Proven {
                position: at as u64,
                byte: intact[at],
            };
            let expected = (is_marker || (at, mask) == DELTA_SIGN).then_some(proven);
            assert_eq!(
                find_flipped_bit(&Bytes(&file), 0).unwrap(),
                expected,
                "bit {bit}"
            );
        }
    }
}

#[test]
fn a_flipped_bit_ends_no_only_replica_although_its_batch_looks_torn_or_like_a_marker() {
    let producer = builder().producer(ProducerId(5), ProducerEpoch(0), 0);
    let mut first = producer.transactional();
    first.push(NOW, None, Some(&[0; 12]), &[]);
    let first = first.finish();
    let mut store = Store::new(config());
    store.append(&first).unwrap();
    store.append(&batch(1, 10, NOW.0)).unwrap();
    store.disk.keeps_corrupt = true;
    let flips = (17 * 8..first.len() * 8).map(|bit| (bit / 8, 1 << (bit % 8)));
    for (at, mask) in flips.filter(|it| *it != DELTA_SIGN) {
        let mut disk = store.disk.clone();
        disk.log(0)[at] ^= mask;
        let loaded = disk.load(config(), 0, false);
        assert_eq!(
            (loaded.cut, loaded.log.log_end()),
            (None, Offset(2)),
            "{at} {mask}"
        );
    }
}

#[test]
fn a_corrupt_transactional_batch_is_kept_and_begins_no_transaction() {
    let mut store = Store::new(config());
    let producer = builder().producer(ProducerId(5), ProducerEpoch(0), 0);
    store
        .append(&fill(producer.transactional(), 2, 100, NOW.0))
        .unwrap();
    store.append(&batch(1, 10, NOW.0)).unwrap();
    let mut disk = store.disk;
    disk.keeps_corrupt = true;
    // The producer id.
    disk.log(0)[48] = 0xff;
    let loaded = disk.load(config(), 0, false);
    assert_eq!((loaded.cut, loaded.log.last_stable()), (None, Offset(3)));
}
