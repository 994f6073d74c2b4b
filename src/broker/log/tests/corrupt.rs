//! Recovery of an only replica that has a corrupt batch.

use super::*;

#[test]
fn an_only_replica_keeps_the_batches_after_a_corrupt_one() {
    let size = from_producer(5, 0, 0, 2).len() as u64;
    let config = LogConfig {
        segment_bytes: 3 * size,
        ..config()
    };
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
