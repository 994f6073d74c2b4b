//! The share partition against a log of equal batches and a coordinator that merges writes as Kafka's does.

use super::AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
use super::*;
use crate::batch::{self, Builder, Header};
use crate::config::{OffsetReset, ShareDelivery};
use crate::random::Random;
use crate::share_state::StateBatch;
use crate::types::{LeaderEpoch, PartitionIndex, Timestamp};
use crate::wire::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const LOCK_US: u64 = 30_000_000;
const BATCH_BYTES: u32 = 100;

fn settings() -> ShareDelivery {
    ShareDelivery {
        offset_reset: OffsetReset::Earliest,
        is_read_committed: false,
        lock_duration_ms: (LOCK_US / 1000) as i32,
        delivery_count_limit: 5,
        record_locks_max: 100,
        may_renew: true,
        dead_letter_topic: None,
        copies_dead_letters: false,
        backoff_ms: 0,
        backoff_ms_max: 300_000,
    }
}

fn with_dead_letters() -> ShareDelivery {
    ShareDelivery {
        dead_letter_topic: Some("dlq.t".into()),
        ..settings()
    }
}

struct World {
    partition: SharePartition,
    settings: ShareDelivery,
    now_us: u64,
    batch_records: i64,
    log: Range<i64>,
    gap: Range<i64>,
    stored_start: i64,
    /// Delivery count and state by offset.
    stored: BTreeMap<i64, (i16, i8)>,
}

fn member(session: u64) -> Arc<Member> {
    Arc::new(Member {
        group: "g".into(),
        id: format!("m{session}").into(),
        session,
    })
}

fn budget(records: i64, is_strict: bool) -> Budget {
    Budget {
        records,
        bytes: i64::MAX,
        range_length: records,
        is_strict,
        is_unused: true,
    }
}

impl World {
    fn new(settings: ShareDelivery, batch_records: i64, log_end: i64) -> World {
        World {
            partition: SharePartition::load(settings.clone(), Offset(0), &[], 0),
            settings,
            now_us: 0,
            batch_records,
            log: 0..log_end,
            gap: 0..0,
            stored_start: 0,
            stored: BTreeMap::new(),
        }
    }

    /// First offset, last offset and delivery count of each range.
    fn fetch(&mut self, session: u64, mut budget: Budget) -> Vec<(i64, i64, i16)> {
        let extent_at = |Offset(offset)| {
            let (last, batch_bytes) = match self.gap.contains(&offset) {
                true => (self.gap.end - 1, None),
                false => (
                    offset - offset % self.batch_records + self.batch_records - 1,
                    Some(BATCH_BYTES),
                ),
            };
            self.log.contains(&offset).then_some(Extent {
                last: Offset(last),
                batch_bytes,
                is_marker: false,
            })
        };
        self.partition.handle_timeout(self.now_us);
        self.partition
            .next_offset(Offset(self.log.start), extent_at, self.now_us);
        let acquired =
            self.partition
                .acquire(&member(session), None, &mut budget, extent_at, self.now_us);
        acquired
            .iter()
            .map(|it| (it.first.0, it.last.0, it.delivery_count))
            .collect()
    }

    fn take(&mut self, session: u64, records: i64) -> Vec<(i64, i64, i16)> {
        self.fetch(session, budget(records, true))
    }

    fn try_acknowledge(
        &mut self,
        session: u64,
        ranges: &[(i64, i64, AcknowledgeType)],
    ) -> Result<u64, ErrorCode> {
        let ranges = ranges.iter().map(|&(first, last, kind)| Acknowledgement {
            first: Offset(first),
            last: Offset(last),
            kind,
        });
        let result =
            self.partition
                .acknowledge(&member(session), &ranges.collect::<Vec<_>>(), self.now_us);
        result.map_err(|refusal| refusal.code)
    }

    fn acknowledge(&mut self, session: u64, ranges: &[(i64, i64, AcknowledgeType)]) {
        self.try_acknowledge(session, ranges).unwrap();
        self.write(true, true);
    }

    /// Returns the number of batches in the write.
    fn write(&mut self, is_applied: bool, is_answered: bool) -> usize {
        if !self.partition.wants_write() {
            return 0;
        }
        let update = self.partition.begin_write();
        if is_applied {
            for batch in &update.batches {
                for offset in batch.first.0..=batch.last.0 {
                    let stored = self.stored.entry(offset).or_default();
                    *stored = (*stored).max((batch.delivery_count, batch.state));
                }
            }
            self.stored_start = self.stored_start.max(update.start_offset.0);
            self.stored = self.stored.split_off(&self.stored_start);
        }
        self.partition
            .end_write(is_answered.then_some(update.start_offset), self.now_us);
        update.batches.len()
    }

    fn fail_over(&mut self) {
        let batches = self
            .stored
            .iter()
            .map(|(&offset, &(delivery_count, state))| StateBatch {
                first: Offset(offset),
                last: Offset(offset),
                state,
                delivery_count,
            });
        let batches: Vec<_> = batches.collect();
        self.partition = SharePartition::load(
            self.settings.clone(),
            Offset(self.stored_start),
            &batches,
            self.now_us,
        );
    }

    fn pass(&mut self, us: u64) {
        self.now_us += us;
        self.partition.handle_timeout(self.now_us);
        self.write(true, true);
    }
}

#[test]
fn nothing_is_delivered_before_the_start_offset_is_stored() {
    let mut world = World::new(settings(), 10, 20);
    world.partition = SharePartition::starting_at(settings(), Offset(15));
    assert_eq!(world.take(1, 10), []);
    world.write(true, false);
    assert_eq!(world.take(1, 10), []);
    world.write(true, true);
    assert_eq!(
        (world.stored_start, world.take(1, 10)),
        (15, vec![(15, 19, 1)])
    );
}

#[test]
fn only_the_record_limit_mode_splits_a_batch() {
    let mut world = World::new(settings(), 10, 100);
    assert_eq!(world.fetch(1, budget(3, false)), [(0, 9, 1)]);
    assert_eq!(world.take(2, 3), [(10, 12, 1)]);
    assert_eq!(
        world.fetch(
            3,
            Budget {
                range_length: 10,
                ..budget(25, false)
            }
        ),
        [(13, 29, 1), (30, 39, 1)]
    );
}

#[test]
fn only_the_first_batch_may_exceed_the_bytes() {
    let mut world = World::new(settings(), 10, 100);
    assert_eq!(
        world.fetch(
            1,
            Budget {
                bytes: 1,
                ..budget(50, true)
            }
        ),
        [(0, 9, 1)]
    );
    assert_eq!(
        world.fetch(
            1,
            Budget {
                bytes: 299,
                ..budget(50, true)
            }
        ),
        [(10, 29, 1)]
    );
}

#[test]
fn acknowledgements_apply_together_or_not_at_all() {
    let mut world = World::new(settings(), 10, 100);
    assert_eq!(
        world.try_acknowledge(1, &[(0, 0, Accept)]),
        Err(ErrorCode::INVALID_RECORD_STATE)
    );
    world.take(1, 5);
    world.take(2, 5);
    assert_eq!(
        world.try_acknowledge(1, &[(0, 1, Accept), (4, 5, Accept)]),
        Err(ErrorCode::INVALID_RECORD_STATE)
    );
    assert_eq!(
        world.try_acknowledge(2, &[(5, i64::MAX, Accept)]),
        Err(ErrorCode::INVALID_REQUEST)
    );
    world.acknowledge(1, &[(0, 1, Accept), (3, 3, Gap), (4, 4, Reject)]);
    assert_eq!(
        world.try_acknowledge(1, &[(3, 3, Accept)]),
        Err(ErrorCode::INVALID_RECORD_STATE)
    );
    assert_eq!(world.stored_start, 2);
    let window = world.partition.describe(Offset(100), 0);
    assert_eq!((window.lag, window.in_flight), (96, 6));
}

#[test]
fn a_repeated_acknowledgement_waits_for_the_write_of_the_first() {
    let mut world = World::new(settings(), 10, 10);
    world.take(1, 10);
    let version = world.try_acknowledge(1, &[(0, 9, Accept)]).unwrap();
    assert_eq!(world.try_acknowledge(1, &[(0, 9, Accept)]), Ok(version));
    world.write(false, false);
    assert!(world.partition.stored_version() < version);
    assert_eq!(world.write(true, true), 0, "the start offset says it all");
    assert_eq!(
        (world.partition.stored_version(), world.stored_start),
        (version, 10)
    );
}

#[test]
fn an_expired_lock_is_redelivered_unless_it_was_renewed() {
    let mut world = World::new(settings(), 4, 4);
    world.take(1, 4);
    world.pass(LOCK_US - 1);
    assert_eq!(world.try_acknowledge(1, &[(0, 1, Renew)]), Ok(0));
    assert!(!world.partition.wants_write());
    world.pass(1);
    assert_eq!(world.take(2, 4), [(2, 3, 2)]);
    assert_eq!(
        world.try_acknowledge(1, &[(2, 2, Accept)]),
        Err(ErrorCode::INVALID_RECORD_STATE)
    );
    world.partition.configure(
        ShareDelivery {
            may_renew: false,
            ..settings()
        },
        world.now_us,
    );
    assert_eq!(
        world.try_acknowledge(1, &[(0, 1, Renew)]),
        Err(ErrorCode::INVALID_RECORD_STATE)
    );
    world.acknowledge(1, &[(0, 1, Accept)]);
}

#[test]
fn a_session_releases_only_its_own_records_and_they_wait_for_the_write() {
    let mut world = World::new(settings(), 4, 4);
    world.take(1, 2);
    world.take(2, 2);
    world.partition.release_session(2, 0);
    assert_eq!(world.take(3, 4), []);
    world.write(true, true);
    assert_eq!(world.take(3, 4), [(2, 3, 2)]);
}

#[test]
fn batch_that_is_longer_than_the_window_fills_it() {
    let mut world = World::new(settings(), 3000, 6000);
    assert_eq!(world.fetch(1, budget(500, false)), [(0, 2999, 1)]);
    assert_eq!(world.take(2, 500), []);
    let window = world.partition.describe(Offset(6000), 0);
    assert_eq!((window.in_flight, window.blocked), (3000, true));
}

#[test]
fn one_held_record_blocks_the_window() {
    let mut world = World::new(settings(), 10, 500);
    assert_eq!(world.take(1, 500), [(0, 99, 1)]);
    world.acknowledge(1, &[(1, 99, Accept)]);
    assert_eq!(world.take(2, 500), []);
    let window = world.partition.describe(Offset(500), 7000);
    let oldest = window.oldest.unwrap();
    assert!(window.blocked);
    assert_eq!(
        (oldest.offset, oldest.member.as_deref(), oldest.age_ms),
        (0, Some("m1"), 7)
    );
    world.acknowledge(1, &[(0, 0, Accept)]);
    assert_eq!(world.take(2, 500), [(100, 199, 1)]);
}

#[test]
fn a_huge_batch_overshoots_the_window_by_a_bounded_amount() {
    let mut world = World::new(settings(), 1 << 30, 1 << 30);
    assert_eq!(world.fetch(1, budget(1, false)), [(0, 16_483, 1)]);
}

#[test]
fn suspect_records_are_halved_and_tried_alone_at_last() {
    let mut world = World::new(settings(), 16, 16);
    let mut lengths = Vec::new();
    for _ in 0..6 {
        let [(first, last, _)] = world.fetch(1, budget(500, false))[..] else {
            panic!("one range")
        };
        lengths.push(last - first + 1);
        world.acknowledge(1, &[(first, last, Release)]);
    }
    assert_eq!(lengths, [16, 16, 16, 8, 1, 1]);
    assert_eq!(world.stored_start, 2);
}

#[test]
fn gaps_and_deleted_records_are_archived_but_held_ones_stay_held() {
    let mut world = World::new(settings(), 10, 1 << 40);
    world.gap = 10..20;
    assert_eq!(world.take(1, 15), [(0, 9, 1), (20, 24, 1)]);
    world.acknowledge(1, &[(0, 9, Release)]);
    world.log.start = 1 << 30;
    assert_eq!(world.take(2, 5), []);
    assert_eq!(world.partition.start(), Offset(20));
    world.try_acknowledge(1, &[(20, 24, Accept)]).unwrap();
    assert_eq!(world.take(2, 5), [(1 << 30, (1 << 30) + 4, 1)]);
}

#[test]
fn the_pause_before_a_redelivery_grows_and_survives_a_failover() {
    let mut world = World::new(
        ShareDelivery {
            backoff_ms: 100,
            ..settings()
        },
        1,
        1,
    );
    world.take(1, 1);
    for (count, pause_us) in [(2, 100_000), (3, 200_000), (4, 400_000)] {
        world.acknowledge(1, &[(0, 0, Release)]);
        if count == 4 {
            world.fail_over();
        }
        assert_eq!(
            world.partition.poll_timeout(),
            Some(world.now_us + pause_us)
        );
        world.pass(pause_us - 1);
        assert_eq!(world.take(1, 1), []);
        world.pass(1);
        assert_eq!(world.take(1, 1), [(0, 0, count)]);
    }
}

#[test]
fn a_partition_stays_loaded_for_a_record_whose_pause_has_ended() {
    for (backoff_ms, is_idle) in [(0, true), (100, false)] {
        let settings = ShareDelivery {
            backoff_ms,
            ..settings()
        };
        let mut world = World::new(settings, 1, 1);
        world.take(1, 1);
        world.acknowledge(1, &[(0, 0, Release)]);
        world.pass(100_000);
        assert_eq!(world.partition.is_idle(), is_idle);
        assert_eq!(world.take(2, 1), [(0, 0, 2)]);
        world.acknowledge(2, &[(0, 0, Accept)]);
        assert!(world.partition.is_idle());
    }
}

#[test]
fn a_rejected_record_holds_the_start_offset_until_its_dead_letter_is_committed() {
    let mut world = World::new(with_dead_letters(), 3, 3);
    world.take(1, 3);
    world
        .try_acknowledge(1, &[(0, 1, Reject), (2, 2, Accept)])
        .unwrap();
    assert_eq!(world.partition.dead_letters(10), []);
    world.write(true, true);
    world.fail_over();
    let letters = world.partition.dead_letters(1);
    assert_eq!(
        letters,
        [DeadLetter {
            offset: Offset(0),
            delivery_count: 1,
            cause: Cause::Rejected
        }]
    );
    assert_eq!((world.take(1, 3), world.stored_start), (vec![], 0));
    world.partition.archive(&letters, 0);
    assert_eq!(world.partition.start(), Offset(1));
    world.partition.configure(settings(), 0);
    assert_eq!(
        world.partition.start(),
        Offset(3),
        "without a dead-letter topic nothing waits"
    );
}

#[test]
fn dead_letters_fill_one_batch_and_an_oversized_copy_is_left_out() {
    let mut builder = Builder::new(Offset(7), LeaderEpoch(0));
    for value in [&[1; 10][..], &[2; 2000], &[3; 10]] {
        builder.push(Timestamp(1), Some(b"k"), Some(value), &[]);
    }
    let original = builder.finish();
    let originals = [(
        Header::read(&original).unwrap(),
        original[batch::HEADER_BYTES..].to_vec().into(),
    )];
    let letters = [7, 8, 9].map(|offset| DeadLetter {
        offset: Offset(offset),
        delivery_count: 5,
        cause: Cause::DeliveryLimit,
    });
    let origin = Origin {
        group: "g",
        topic: "t",
        partition: PartitionIndex(2),
    };
    let encode = |letters| {
        let encoded = encode_dead_letters(&origin, letters, &originals, 1000, Timestamp(5));
        assert!(encoded.batch.len() <= 1000 && batch::verify(&encoded.batch).is_ok());
        let records = batch::records(&encoded.batch[batch::HEADER_BYTES..]);
        let values: Vec<_> = records
            .map(|record| record.unwrap().value.map(|value| value[0]))
            .collect();
        (values, encoded.omits_copy)
    };
    assert_eq!(encode(&letters[..]), (vec![Some(1)], false));
    assert_eq!(encode(&letters[1..]), (vec![None, Some(3)], true));
}

#[test]
fn random_histories_lose_nothing_and_never_share_or_return_a_record() {
    const RECORDS: i64 = 200;
    for seed in 0..30 {
        let mut random = Random::new(seed);
        let mut draw = |bound: u64| random.draw() % bound;
        let settings = ShareDelivery {
            backoff_ms: draw(2) as i64 * 500,
            record_locks_max: 30,
            ..with_dead_letters()
        };
        let mut world = World::new(settings, 5, RECORDS);
        // The holder and the end of its lock, by offset.
        let mut held = BTreeMap::<i64, (u64, u64)>::new();
        let (mut accepted, mut finished, mut dead) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let mut unanswered = Vec::new();
        for step in 0.. {
            assert!(step < 100_000, "seed {seed} makes no progress");
            if world.stored_start == RECORDS {
                break;
            }
            let session = draw(3);
            held.retain(|_, (_, until_us)| *until_us > world.now_us);
            match draw(40) {
                0..10 => {
                    for (first, last, _) in
                        world.fetch(session, budget(1 + draw(8) as i64, draw(2) == 0))
                    {
                        for offset in first..=last {
                            assert!(
                                !finished.contains(&offset),
                                "seed {seed}: {offset} returned"
                            );
                            let before = held.insert(offset, (session, world.now_us + LOCK_US));
                            assert_eq!(before, None, "seed {seed}: {offset} is held twice");
                        }
                    }
                }
                10..22 => {
                    let own = held.iter().filter(|(_, (holder, _))| *holder == session);
                    let kinds = [Accept, Accept, Release, Release, Reject];
                    let ranges: Vec<_> = own
                        .take(4)
                        .map(|(offset, _)| (*offset, *offset, kinds[draw(5) as usize]))
                        .collect();
                    let version = world.try_acknowledge(session, &ranges).unwrap();
                    for (offset, _, kind) in ranges {
                        held.remove(&offset);
                        accepted.extend((kind == Accept).then_some(offset));
                        unanswered.extend((kind != Release).then_some((version, offset)));
                    }
                }
                22..30 => _ = world.write(true, true),
                30..32 => _ = world.write(draw(2) == 0, false),
                32..35 => {
                    let letters = world.partition.dead_letters(3);
                    dead.extend(letters.iter().map(|letter| letter.offset.0));
                    world.partition.archive(&letters, world.now_us);
                }
                35..38 => world.now_us += draw(LOCK_US / 2),
                38 => {
                    world.partition.release_session(session, world.now_us);
                    held.retain(|_, (holder, _)| *holder != session);
                }
                _ => {
                    world.fail_over();
                    held.clear();
                    unanswered.clear();
                }
            }
            let answered = unanswered.extract_if(.., |(version, _)| {
                *version <= world.partition.stored_version()
            });
            finished.extend(answered.map(|(_, offset)| offset));
        }
        assert_eq!(accepted.union(&dead).count() as i64, RECORDS, "seed {seed}");
    }
}
