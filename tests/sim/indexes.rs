//! The indexes of a closed segment, when the process is killed while it writes them. Recovery trusts them unread.

use crate::alone::{Alone, PARTITION, disk, run_until};
use crate::compaction::config;
use crate::disk::Crash;
use millstream::batch::Builder;
use millstream::io::{Disk, Operation};
use millstream::log::{self, Cut, FileKind};
use millstream::store::{Task, files, open_partition};
use millstream::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::control_type::ABORT;
use std::path::{Path, PathBuf};

const DIRECTORY: &str = "/data/t-0";
const NOW: Timestamp = Timestamp(1_700_000_000_000);

fn path(base: i64, kind: FileKind) -> PathBuf {
    Path::new(DIRECTORY).join(log::file_name(Offset(base), kind))
}

#[test]
fn a_roll_never_empties_the_indexes_of_an_earlier_close() {
    for calls in 1.. {
        let disk = disk();
        let mut alone = Alone::new(disk.clone());
        alone.install();
        alone.produce(1);
        alone.settle();
        // A truncation closes the log, as a clean shutdown does.
        let cut = Cut::From(Offset(1));
        assert_eq!(alone.shard.truncate(PARTITION, cut, &mut alone.out), Ok(()));
        alone.settle();
        let time_index = || disk.content(&path(0, FileKind::TimeIndex)).unwrap();
        let closed = time_index();
        assert!(!closed.is_empty());

        // The next record is past segment.ms.
        alone.now.wall.0 += 8 * 24 * 3_600_000;
        alone.produce(1);
        run_until(&mut alone, |alone| {
            let mut operations = alone.out.operations.iter();
            operations.any(|(_, operation)| matches!(operation, Operation::Task(Task::Seal(_))))
        });
        disk.die_after(calls);
        alone.finish_operations();
        let was_killed = disk.is_dead();
        drop(alone);
        disk.crash(Crash::Kill);
        assert_eq!(time_index(), closed, "call {calls}");
        if !was_killed {
            break;
        }
    }
}

#[test]
fn an_interrupted_rebuild_does_not_lose_the_aborted_transactions() {
    let batch = |offset| {
        Builder::new(Offset(offset), LeaderEpoch(0))
            .transactional()
            .producer(ProducerId(1), ProducerEpoch(0), 0)
    };
    let (mut aborted, mut marker) = (batch(0), batch(1).control());
    aborted.push(NOW, None, Some(b"aborted"), &[]);
    marker.push_control(NOW, ABORT, &[0; 6]);
    let segment = [aborted.finish(), marker.finish()].concat();
    let mut plain = Builder::new(Offset(2), LeaderEpoch(0));
    plain.push(NOW, None, Some(b"plain"), &[]);
    let next_segment = plain.finish();
    for calls in 1.. {
        let disk = disk();
        disk.create_directory(Path::new(DIRECTORY)).unwrap();
        for (base, batches) in [(0, &segment), (2, &next_segment)] {
            files::write_whole(&*disk, &path(base, FileKind::Log), batches).unwrap();
        }
        let (directory, recovery_point) = (Path::new(DIRECTORY), Offset(3));
        let open = || {
            open_partition(
                &*disk,
                directory,
                config(),
                recovery_point,
                Offset(0),
                true,
                NOW,
            )
        };
        disk.die_after(calls);
        let was_killed = open().is_err();
        disk.crash(Crash::Kill);
        assert!(open().is_ok());
        let index = disk.content(&path(0, FileKind::TxnIndex));
        assert!(index.is_ok_and(|index| !index.is_empty()), "call {calls}");
        if !was_killed {
            break;
        }
    }
}
