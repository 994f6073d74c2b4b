//! A busy log on a disk with slow allocations, crashed at each call of the disk from before its first spare segment until it
//! has rolled to its second. The next start finds every record that was durable, and no spare.

use crate::compaction::config;
use crate::disk::{Crash, SimDisk};
use crate::random::Random;
use millstream::batch::{Builder, Checked, Header, TimestampType};
use millstream::io::{Disk, Pieces, Token};
use millstream::log::LogConfig;
use millstream::store::{OpenedLog, Store, Submissions, files, open_partition};
use millstream::types::{LeaderEpoch, Now, Offset, Timestamp, Uuid};
use std::path::Path;

const DIRECTORY: &str = "/p-0";
const SPARE: &str = "09223372032559808511.index.deleted";
const NOW: Now = Now {
    monotonic_us: 0,
    wall: Timestamp(1_700_000_000_000),
};
/// A log measures its rate over 16 MiB before it allocates a spare. Each batch has one record of 1 MiB.
const BATCHES_WITHOUT_SPARE: i64 = 16;

struct Partition<'a> {
    disk: &'a SimDisk,
    store: Store,
    random: Random,
}

impl Partition<'_> {
    fn open(
        disk: &SimDisk,
        flush_messages: i64,
        recovery_point: Offset,
        seed: u64,
    ) -> Partition<'_> {
        let config = LogConfig {
            segment_bytes: 5 << 19,
            compact: false,
            flush_messages,
            ..config()
        };
        let (directory, start) = (Path::new(DIRECTORY), Offset(0));
        let opened = open_partition(
            disk,
            directory,
            config,
            recovery_point,
            start,
            false,
            NOW.wall,
        );
        let OpenedLog { log, active, .. } =
            opened.unwrap_or_else(|fault| panic!("it does not open: {fault}"));
        let store = Store::new(0, directory.into(), log, active, recovery_point);
        let random = Random::new(seed);
        Partition {
            disk,
            store,
            random,
        }
    }

    /// Appends a batch, and runs all operations that follow from it. Their order varies, because a seal that ends after the
    /// rename of a spare would make that durable by chance.
    fn append(&mut self, batch: &[u8]) {
        let checked = Checked {
            header: Header::read(batch).expect("a batch"),
            size: batch.len(),
            max_timestamp: NOW.wall,
            timestamp_type: TimestampType::CreateTime,
            has_doubtful_times: false,
        };
        let admitted = self
            .store
            .append(&checked, Pieces::from(batch), LeaderEpoch(0), NOW);
        admitted.expect("the log is online");
        let mut waiting = Submissions::new();
        while !self.disk.is_dead() {
            self.store.drive(NOW, &mut waiting);
            if waiting.is_empty() {
                return;
            }
            let (
                Token::Partition {
                    operation: number, ..
                },
                operation,
            ) = waiting.remove(*self.random.pick(&[0, waiting.len() - 1]))
            else {
                unreachable!("a store's tokens name its partition");
            };
            self.store
                .handle(number, self.disk.perform(operation), &mut waiting);
        }
    }

    fn has_spare(&self) -> bool {
        let names = self.disk.names(Path::new(DIRECTORY));
        names
            .expect("the directory exists")
            .iter()
            .any(|it| it == SPARE)
    }
}

/// Returns whether the crash came before the end of the scene.
fn crash_after(calls: u64, how: Crash, flush_messages: i64, batch: &[u8]) -> bool {
    let disk = &SimDisk::new(Random::new(calls));
    disk.slow_down_allocations();
    files::create_partition(disk, Path::new(DIRECTORY), Uuid([7; 16])).expect("calm weather");
    disk.sync_directory(Path::new("/")).expect("calm weather");
    let mut partition = Partition::open(disk, flush_messages, Offset(0), calls);
    (0..BATCHES_WITHOUT_SPARE).for_each(|_| partition.append(batch));
    assert!(!partition.has_spare());

    let recovery_point = partition.store.log().flushed();
    disk.die_after(calls);
    let mut rolls_to_spares = 0;
    while !disk.is_dead() && rolls_to_spares < 2 {
        let (log, had_spare) = (partition.store.log(), partition.has_spare());
        assert!(
            log.log_end().0 < 2 * BATCHES_WITHOUT_SPARE,
            "no spare is used"
        );
        let (base, created) = (log.active_segment().base, disk.segments_created());
        partition.append(batch);
        // A segment that was not created has been renamed.
        let has_rolled = partition.store.log().active_segment().base != base;
        rolls_to_spares += u32::from(had_spare && has_rolled && disk.segments_created() == created);
    }
    let kept = match how {
        Crash::Kill => partition.store.log().log_end(),
        Crash::PowerLoss => partition.store.log().flushed(),
    };
    let is_interrupted = disk.is_dead();
    drop(partition);
    disk.crash(how);

    let mut partition = Partition::open(disk, flush_messages, recovery_point, calls);
    let (log, case) = (
        partition.store.log(),
        format!("{how:?} after {calls} calls"),
    );
    let end = log.log_end();
    assert!(end >= kept, "{case}: the log ends at {end}, not at {kept}");
    let bytes: u64 = log.segments().map(|it| it.size).sum();
    assert_eq!(bytes, end.0 as u64 * batch.len() as u64, "{case}");
    assert!(!partition.has_spare(), "{case}: the spare keeps its space");
    partition.append(batch);
    assert_eq!(partition.store.log().log_end(), end.plus(1), "{case}");
    is_interrupted
}

fn crash_at_each_call(how: Crash, flush_messages: i64) {
    let mut builder = Builder::new(Offset(0), LeaderEpoch(0));
    builder.push(NOW.wall, None, Some(&vec![7; 1 << 20]), &[]);
    let (batch, mut calls) = (builder.finish(), 0);
    while crash_after(calls, how, flush_messages, &batch) {
        calls += 1;
    }
}

#[test]
fn flushed_records_in_a_spare_survive_a_power_loss() {
    crash_at_each_call(Crash::PowerLoss, 1);
}

#[test]
fn written_records_in_a_spare_survive_a_kill() {
    crash_at_each_call(Crash::Kill, i64::MAX);
}
