//! A follower's log: it takes what its leader has, byte for byte, and gives up what its leader does not have. A cut
//! that is interrupted at any call of the disk is done by the next one, and what comes in the place of what went is
//! all that is ever found there.

use crate::compaction;
use crate::disk::{Crash, SimDisk};
use crate::random::Random;
use bytes::BytesMut;
use millstream::batch::{self, Builder};
use millstream::io::{Disk, Operation, Pieces, Token};
use millstream::log::{self, Cut, FileKind, Isolation, LogConfig, Stage};
use millstream::store::{
    Event, FetchFault, Found, LogToLoad, OpenedLog, Remembered, Store, Submissions, Want,
};
use millstream::types::{LeaderEpoch, Now, Offset, Timestamp, Uuid};
use std::path::Path;

const DIRECTORY: &str = "/p-0";
const TIME: Now = Now {
    monotonic_us: 0,
    wall: Timestamp(1_700_000_000_000),
};
/// Batches of the log that is cut, each of two records.
const BATCHES: i64 = 20;

fn config() -> LogConfig {
    LogConfig {
        compact: false,
        ..compaction::config()
    }
}

/// Two records from `offset` on, as the leader of that epoch has written them.
fn batch(offset: i64, epoch: i32) -> Vec<u8> {
    let mut builder = Builder::new(Offset(offset), LeaderEpoch(epoch));
    for _ in 0..2 {
        builder.push(TIME.wall, None, Some(&[epoch as u8; 40]), &[]);
    }
    builder.finish()
}

fn open(disk: &SimDisk, remembered: Remembered, cut: Option<Cut>) -> Result<OpenedLog, String> {
    let load = LogToLoad {
        directory: DIRECTORY.into(),
        topic: Uuid([7; 16]),
        config: config(),
        remembered,
        is_replicated: true,
        cut,
        now: TIME.wall,
    };
    load.run(disk).map_err(|fault| fault.to_string())
}

/// A follower's store on its disk.
struct Follower {
    disk: SimDisk,
    store: Store,
    waiting: Submissions,
}

impl Follower {
    fn new(disk: SimDisk, opened: OpenedLog) -> Follower {
        let OpenedLog {
            log,
            active,
            recovery_point,
            ..
        } = opened;
        Follower {
            store: Store::new(0, DIRECTORY.into(), log, active, recovery_point),
            disk,
            waiting: Submissions::new(),
        }
    }

    fn take(&mut self, records: &[u8], leader: i32) -> Result<Offset, FetchFault> {
        let pieces = Pieces::from(records);
        let fetched = self
            .store
            .append_fetched(pieces, LeaderEpoch(leader), TIME)?;
        self.settle();
        assert_eq!(self.store.log().log_end(), fetched.next);
        Ok(fetched.next)
    }

    /// Lets everything end that is under way, and what that brings about.
    fn settle(&mut self) {
        self.store.drive(TIME, &mut self.waiting);
        while !self.waiting.is_empty() {
            let (token, operation) = self.waiting.remove(0);
            let outcome = self.disk.perform(operation);
            let Token::Partition { operation, .. } = token else {
                panic!("{token:?} is no partition");
            };
            let event = self.store.handle(operation, outcome, &mut self.waiting);
            if let Some(Event::Offline { why, .. }) = event {
                panic!("offline: {why}");
            }
            self.store.drive(TIME, &mut self.waiting);
        }
    }

    /// Closes the log in order.
    fn close(mut self) -> (SimDisk, Remembered) {
        self.store.close(&mut self.waiting);
        self.settle();
        let remembered = self.store.remembered();
        assert!(remembered.clean);
        (self.disk, remembered)
    }
}

fn new_disk() -> SimDisk {
    let disk = SimDisk::new(Random::new(1));
    disk.create_directory(Path::new(DIRECTORY))
        .expect("calm weather");
    disk
}

/// Several segments of epoch 1, closed in order.
fn set_up() -> (SimDisk, Remembered) {
    let disk = new_disk();
    let opened = open(&disk, Remembered::default(), None).expect("calm weather");
    let mut follower = Follower::new(disk, opened);
    let all: Vec<u8> = (0..BATCHES).flat_map(|at| batch(2 * at, 1)).collect();
    follower.take(&all, 1).expect("sound batches");
    assert!(follower.store.log().segments().count() > 3);
    follower.close()
}

/// The offset and the epoch of each batch that is on the disk, in order.
fn batches(disk: &SimDisk) -> Vec<(i64, i32)> {
    let names = disk.list(Path::new(DIRECTORY)).expect("calm weather");
    let mut logs: Vec<_> = names
        .into_iter()
        .filter(|entry| {
            let parsed = log::parse_file_name(&entry.name);
            matches!(parsed, Some((_, FileKind::Log, Stage::Live)))
        })
        .map(|entry| entry.name)
        .collect();
    logs.sort();
    let mut found = Vec::new();
    for name in logs {
        let path = Path::new(DIRECTORY).join(name);
        let file = disk.content(&path).expect("calm weather");
        for (position, header) in batch::scan(&file) {
            let whole = &file[position..position + header.size()];
            assert!(header.crc_holds(whole), "damage at {position}");
            found.push((header.base_offset.0, header.leader_epoch.0));
        }
    }
    found
}

#[test]
fn a_record_set_is_taken_whole_or_not_at_all() {
    let disk = new_disk();
    let opened = open(&disk, Remembered::default(), None).expect("calm weather");
    let mut follower = Follower::new(disk, opened);
    let mut records = [batch(0, 1), batch(2, 2), batch(4, 3)].concat();
    let whole = batch(0, 1).len() + batch(2, 2).len();
    // The last one was written by a later leader than the one that was asked.
    assert_eq!(follower.take(&records, 2), Ok(Offset(4)));
    // What is cut off comes again.
    assert_eq!(
        follower.take(&records[whole..][..90], 3),
        Err(FetchFault::NoBatch { position: 0 })
    );
    let more = [batch(4, 3), batch(6, 3)].concat();
    assert_eq!(follower.take(&more[..more.len() - 1], 3), Ok(Offset(6)));
    // Nothing of a set is taken in which anything is wrong.
    let mut damaged = [batch(6, 3), batch(8, 3)].concat();
    *damaged.last_mut().expect("bytes") ^= 1;
    let offset = Offset(8);
    assert_eq!(follower.take(&damaged, 3), Err(FetchFault::Crc { offset }));
    let twice = [batch(6, 3), batch(6, 3)].concat();
    assert!(matches!(
        follower.take(&twice, 3),
        Err(FetchFault::Misplaced(_))
    ));
    assert_eq!(follower.store.log().next_offset(), Offset(6));
    records.truncate(whole);
    records.extend(batch(4, 3));
    let name = log::file_name(Offset(0), FileKind::Log);
    let on_disk = follower.disk.content(&Path::new(DIRECTORY).join(name));
    assert_eq!(on_disk.expect("calm weather")[..records.len()], records);
}

#[test]
fn replicas_read_what_is_not_committed_from_the_file() {
    let disk = new_disk();
    let opened = open(&disk, Remembered::default(), None).expect("calm weather");
    let mut follower = Follower::new(disk, opened);
    let records = [batch(0, 1), batch(2, 1), batch(4, 1)].concat();
    follower.take(&records, 1).expect("sound batches");
    let mut find = |offset, isolation| {
        let want = Want {
            offset: Offset(offset),
            bytes_max: 1 << 20,
            isolation,
        };
        follower.store.find(&want, &mut follower.waiting)
    };
    assert!(matches!(find(0, Isolation::ReadUncommitted), Found::End));
    let Found::Slice(slice) = find(2, Isolation::Replica) else {
        panic!("a replica has to have it")
    };
    let size = batch(0, 1).len() as u64;
    assert_eq!((slice.range.position, slice.range.length), (size, 2 * size));
    assert!(matches!(find(6, Isolation::Replica), Found::End));
    follower.store.set_high_watermark(Offset(4));
    let want = Want {
        offset: Offset(2),
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
    };
    let Found::Slice(slice) = follower.store.find(&want, &mut follower.waiting) else {
        panic!("it is committed")
    };
    assert_eq!(slice.range.length, size);
}

/// Where a consumer's fetch from `offset` starts in the first segment, if it gets anything.
fn fetch_position(follower: &mut Follower, offset: i64) -> Option<u64> {
    let want = Want {
        offset: Offset(offset),
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
    };
    let segment = Path::new(DIRECTORY).join(log::file_name(Offset(0), FileKind::Log));
    loop {
        let mut found = follower.store.find(&want, &mut follower.waiting);
        if let Found::ReadHeaders(scan) = found {
            let bytes = follower.disk.content(&segment).unwrap();
            let mut reads = Submissions::new();
            let started = follower
                .store
                .read_headers(&scan, BytesMut::new(), &mut reads);
            assert!(started.is_ok());
            let Some((_, Operation::Read { position, .. })) = reads.pop() else {
                panic!("no read was submitted");
            };
            let headers = &bytes[position as usize..];
            found = follower
                .store
                .scanned(&scan, headers, &want, &mut follower.waiting);
        }
        match found {
            Found::Slice(slice) => return Some(slice.range.position),
            Found::End => return None,
            Found::Opening(_) => follower.settle(),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_fetch_from_a_compacted_offset_stops_at_the_high_watermark() {
    let size = batch(0, 1).len() as u64;
    // The batch after the gap is among the recent ones, or it is found by its header and then by the index.
    for later_batches in [1, 8] {
        let disk = new_disk();
        let opened = open(&disk, Remembered::default(), None).unwrap();
        let mut follower = Follower::new(disk, opened);
        // A follower takes a last batch behind a gap only at the start of a response.
        for offsets in [vec![0, 2], (10..).step_by(2).take(later_batches).collect()] {
            let records: Vec<u8> = offsets
                .into_iter()
                .flat_map(|offset| batch(offset, 1))
                .collect();
            follower.take(&records, 1).unwrap();
        }
        follower.store.set_high_watermark(Offset(10));
        for _ in 0..2 {
            assert_eq!(fetch_position(&mut follower, 3), Some(size));
            assert_eq!(fetch_position(&mut follower, 6), None);
        }
        follower.store.set_high_watermark(Offset(12));
        assert_eq!(fetch_position(&mut follower, 6), Some(2 * size));
    }
}

#[test]
fn a_cut_that_is_interrupted_is_done_by_the_next_one() {
    let (disk, remembered) = set_up();
    let all = batches(&disk);
    assert_eq!(all.len() as i64, BATCHES);
    for at in [0, 7, 22, 2 * BATCHES] {
        let cut = Cut::From(Offset(at));
        let expected: Vec<_> = all.iter().copied().filter(|it| it.0 + 1 < at).collect();
        for how in [Crash::Kill, Crash::PowerLoss] {
            let mut calls = 1;
            loop {
                let (disk, _) = set_up();
                disk.die_after(calls);
                let interrupted = open(&disk, remembered, Some(cut));
                let died = disk.is_dead();
                assert_eq!(interrupted.is_err(), died, "call {calls}");
                drop(interrupted);
                disk.crash(how);
                // The checkpoints had forgotten what was to go.
                let known = remembered.without(cut);
                let opened = open(&disk, known, None).expect("calm weather");
                let found = batches(&disk);
                let here = format!("{how:?} at call {calls} of a cut at {at}");
                assert!(all.starts_with(&found), "{here}: {found:?}");
                assert!(found.len() >= expected.len(), "{here}: {found:?}");
                drop(opened);
                let opened = open(&disk, known, Some(cut)).expect("calm weather");
                assert_eq!(batches(&disk), expected, "{here}");
                let epochs = opened.log.epochs().entries();
                assert!(
                    epochs.iter().all(|it| it.start.0 < at),
                    "{here}: {epochs:?}"
                );
                if !died {
                    break;
                }
                calls += 1;
            }
            assert!(calls > 10, "only {calls} calls");
        }
    }
}

/// What the new leader has written in the place of what went is not durable yet when the power is cut.
#[test]
fn nothing_of_what_was_given_up_comes_back() {
    for seed in 0..200 {
        let (disk, remembered) = set_up();
        let at = 2 * (seed % BATCHES);
        let cut = Cut::From(Offset(at));
        let opened = open(&disk, remembered, Some(cut)).expect("calm weather");
        let mut follower = Follower::new(disk, opened);
        let end = follower.store.log().log_end().0;
        assert_eq!(end, at);
        let mut random = Random::new(seed as u64);
        let more = 1 + random.below(30) as i64;
        for added in 0..more {
            let records = batch(end + 2 * added, 2);
            follower.take(&records, 2).expect("sound batches");
        }
        let Follower { disk, store, .. } = follower;
        let durable = store.log().flushed().0;
        drop(store);
        disk.crash(Crash::PowerLoss);
        let known = remembered.without(cut);
        let known = Remembered {
            recovery_point: Offset(known.recovery_point.0.max(durable)),
            ..known
        };
        let opened = open(&disk, known, None).expect("calm weather");
        let there = batches(&disk);
        let expected: Vec<_> = (0..at / 2 + more)
            .map(|it| (2 * it, if 2 * it < at { 1 } else { 2 }))
            .collect();
        assert!(expected.starts_with(&there), "seed {seed}, {at}: {there:?}");
        assert!(opened.log.log_end().0 >= durable, "seed {seed}");
        let epochs = opened.log.epochs().entries();
        let is_right = |it: &log::EpochStart| it.start.0 == if it.epoch.0 == 1 { 0 } else { at };
        assert!(epochs.iter().all(is_right), "seed {seed}, {at}: {epochs:?}");
    }
}
