//! A follower and its leader's answers, event by event.

use super::{at_ms, partition_id};
use crate::replica::*;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId};

const CONFIG: FetcherConfig = FetcherConfig {
    backoff_ms: 1_000,
    wait_ms_max: 500,
    bytes_min: 1,
    bytes_max: 10_000,
    partition_bytes_max: 1_000,
};

fn position(end: i64, last_epoch: i32) -> Position {
    Position {
        end: Offset(end),
        last_epoch: LeaderEpoch(last_epoch),
        log_start: Offset(0),
        high_watermark: Offset(0),
    }
}

/// A fetcher that follows so many partitions, each with ten records of epoch 3.
fn following(count: usize) -> Fetcher {
    let mut fetcher = Fetcher::new(CONFIG);
    for at in 0..count {
        fetcher.follow(partition_id(at), LeaderEpoch(4), position(10, 3));
    }
    fetcher
}

fn news(at: usize) -> PartitionAnswer {
    PartitionAnswer {
        id: partition_id(at),
        error: 0,
        high_watermark: Offset(10),
        log_start: Offset(0),
        diverging: None,
        current_leader: None,
        has_records: false,
    }
}

fn records(at: usize) -> PartitionAnswer {
    PartitionAnswer {
        has_records: true,
        ..news(at)
    }
}

fn failing(at: usize, error: i16) -> PartitionAnswer {
    PartitionAnswer { error, ..news(at) }
}

/// The own log has epoch 1 up to 4 and epoch 3 up to 10.
fn epochs(_: PartitionId, epoch: LeaderEpoch) -> EpochEnd {
    let (epoch, end) = match epoch.0 {
        ..1 => return EpochEnd::UNKNOWN,
        1..3 => (1, 4),
        _ => (3, 10),
    };
    EpochEnd {
        epoch: LeaderEpoch(epoch),
        end: Offset(end),
    }
}

fn answer(fetcher: &mut Fetcher, ms: u64, partitions: &[PartitionAnswer]) -> Vec<Step> {
    fetcher.answered(at_ms(ms), 0, 77, partitions.iter().copied(), epochs)
}

fn named(plan: &FetchPlan) -> Vec<i32> {
    let ids = plan.partitions.iter().map(|it| it.id.index.0);
    ids.collect()
}

fn session(plan: &FetchPlan) -> (i32, i32) {
    (plan.session_id, plan.session_epoch)
}

#[test]
fn a_session_names_all_once_and_then_what_has_moved() {
    let mut fetcher = following(3);
    let plan = fetcher.next_request(at_ms(0)).unwrap();
    assert_eq!((session(&plan), named(&plan)), ((0, 0), vec![0, 1, 2]));
    assert_eq!(
        plan.partitions[0],
        FetchPartition {
            id: partition_id(0),
            leader_epoch: LeaderEpoch(4),
            offset: Offset(10),
            last_epoch: LeaderEpoch(3),
            log_start: Offset(0),
            bytes_max: 1_000,
        }
    );
    assert_eq!(fetcher.next_request(at_ms(1)), None);
    let id = partition_id(1);
    assert_eq!(answer(&mut fetcher, 2, &[records(1)]), [Step::Append(id)]);
    // The records are not in the log yet.
    assert_eq!(
        (fetcher.next_request(at_ms(3)), fetcher.poll_timeout()),
        (None, Some(502_000))
    );
    let marks = fetcher.appended(id, Offset(12), LeaderEpoch(4)).unwrap();
    assert_eq!(marks.high_watermark, Offset(10));
    let plan = fetcher.next_request(at_ms(4)).unwrap();
    assert_eq!((session(&plan), named(&plan)), ((77, 1), vec![1]));
    let asked = plan.partitions[0];
    assert_eq!(
        (asked.offset, asked.last_epoch),
        (Offset(12), LeaderEpoch(4))
    );
    assert_eq!(answer(&mut fetcher, 5, &[]), []);
    let plan = fetcher.next_request(at_ms(5)).unwrap();
    assert_eq!((session(&plan), named(&plan)), ((77, 2), vec![]));
}

#[test]
fn what_is_not_followed_any_more_is_forgotten_and_its_answers_ignored() {
    let mut fetcher = following(3);
    fetcher.next_request(at_ms(0)).unwrap();
    fetcher.unfollow(partition_id(0));
    assert_eq!(answer(&mut fetcher, 1, &[records(0)]), []);
    let plan = fetcher.next_request(at_ms(1)).unwrap();
    assert_eq!(
        (named(&plan), plan.forgotten),
        (vec![], vec![partition_id(0)])
    );
    // One that is followed anew has missed an answer: a new session tells everything again.
    fetcher.unfollow(partition_id(1));
    fetcher.follow(partition_id(1), LeaderEpoch(5), position(8, 3));
    assert_eq!(answer(&mut fetcher, 2, &[records(1)]), []);
    let plan = fetcher.next_request(at_ms(2)).unwrap();
    assert_eq!((session(&plan), named(&plan)), ((77, 0), vec![1, 2]));
    assert_eq!(plan.partitions[0].leader_epoch, LeaderEpoch(5));
}

#[test]
fn a_session_that_is_gone_begins_again_with_everything() {
    let mut fetcher = following(2);
    fetcher.next_request(at_ms(0)).unwrap();
    answer(&mut fetcher, 0, &[]);
    fetcher.next_request(at_ms(0)).unwrap();
    assert_eq!(fetcher.answered(at_ms(1), 71, 0, [], epochs), []);
    let plan = fetcher.next_request(at_ms(1)).unwrap();
    assert_eq!((session(&plan), named(&plan)), ((77, 0), vec![0, 1]));
    // That has not helped.
    fetcher.answered(at_ms(2), 70, 0, [], epochs);
    assert_eq!(
        (fetcher.next_request(at_ms(3)), fetcher.poll_timeout()),
        (None, Some(1_002_000))
    );
    let plan = fetcher.next_request(at_ms(1_002)).unwrap();
    assert_eq!((session(&plan), named(&plan)), ((0, 0), vec![0, 1]));
    answer(&mut fetcher, 1_003, &[]);
    fetcher.next_request(at_ms(1_003)).unwrap();
    fetcher.failed(at_ms(1_010));
    assert_eq!(fetcher.next_request(at_ms(2_009)), None);
    let plan = fetcher.next_request(at_ms(2_010)).unwrap();
    assert_eq!((session(&plan), named(&plan)), ((77, 0), vec![0, 1]));
    // A leader without a session for us is asked for everything each time.
    fetcher.answered(at_ms(2_011), 0, 0, [], epochs);
    let plan = fetcher.next_request(at_ms(2_011)).unwrap();
    assert_eq!((session(&plan), named(&plan)), ((0, 0), vec![0, 1]));
}

#[test]
fn without_a_session_those_come_first_that_got_nothing() {
    let mut fetcher = following(3);
    fetcher.next_request(at_ms(0)).unwrap();
    let got = [records(0), records(1)];
    fetcher.answered(at_ms(1), 0, 0, got, epochs);
    fetcher.appended(partition_id(1), Offset(11), LeaderEpoch(4));
    fetcher.appended(partition_id(0), Offset(11), LeaderEpoch(4));
    assert_eq!(named(&fetcher.next_request(at_ms(2)).unwrap()), [2, 1, 0]);
}

#[test]
fn a_log_that_has_diverged_is_cut_by_its_epochs() {
    let cut = |epoch, end| {
        let mut fetcher = following(1);
        fetcher.next_request(at_ms(0)).unwrap();
        let diverging = Some(EpochEnd {
            epoch: LeaderEpoch(epoch),
            end: Offset(end),
        });
        let told = PartitionAnswer {
            diverging,
            ..news(0)
        };
        let steps = answer(&mut fetcher, 1, &[told]);
        (fetcher, steps)
    };
    let to = |offset| vec![Step::Cut(partition_id(0), Offset(offset))];
    // The leader has less of epoch 3.
    assert_eq!(cut(3, 7).1, to(7));
    // It has none of it: its epoch 1 may be longer or shorter than ours.
    assert_eq!(cut(1, 6).1, to(4));
    assert_eq!(cut(1, 2).1, to(2));
    // We do not have its epoch 2: the next fetch names our epoch 1.
    assert_eq!(cut(2, 8).1, to(4));
    // An answer that cuts nothing would come again at once.
    for (epoch, end) in [(3, 10), (3, -1), (0, 50)] {
        let (mut fetcher, steps) = cut(epoch, end);
        assert_eq!((steps, fetcher.next_request(at_ms(1_000))), (vec![], None));
        assert!(fetcher.next_request(at_ms(1_001)).is_some());
    }
    let (mut fetcher, _) = cut(2, 8);
    assert_eq!(fetcher.next_request(at_ms(2)), None);
    fetcher.moved(partition_id(0), position(4, 1));
    let plan = fetcher.next_request(at_ms(2)).unwrap();
    let asked = plan.partitions[0];
    assert_eq!(
        (asked.offset, asked.last_epoch),
        (Offset(4), LeaderEpoch(1))
    );
    assert_eq!(plan.forgotten, []);
}

#[test]
fn out_of_range_asks_for_the_leaders_log_and_begins_where_it_does() {
    let id = partition_id(0);
    let asked = || {
        let mut fetcher = following(2);
        fetcher.next_request(at_ms(0)).unwrap();
        let steps = answer(&mut fetcher, 1, &[failing(0, 1)]);
        assert_eq!(steps, [Step::AskOffsets(id, LeaderEpoch(4))]);
        // The other partition goes on.
        let plan = fetcher.next_request(at_ms(1)).unwrap();
        assert_eq!((named(&plan), plan.forgotten), (vec![], vec![id]));
        answer(&mut fetcher, 1, &[]);
        fetcher
    };
    let leader = |start, end| {
        Some(LeaderOffsets {
            start: Offset(start),
            end: Offset(end),
        })
    };
    let next = |offsets| asked().offsets_answered(at_ms(2), id, offsets);
    assert_eq!(next(leader(0, 8)), Some(Step::Cut(id, Offset(8))));
    assert_eq!(next(leader(20, 30)), Some(Step::BeginAt(id, Offset(20))));
    for offsets in [leader(5, 30), leader(-1, 30), leader(8, 2), None] {
        assert_eq!(next(offsets), None);
    }
    let mut fetcher = asked();
    fetcher.offsets_answered(at_ms(2), id, leader(20, 30));
    fetcher.moved(id, position(20, -1));
    let plan = fetcher.next_request(at_ms(3)).unwrap();
    let asked = plan.partitions[0];
    assert_eq!(
        (asked.offset, asked.last_epoch),
        (Offset(20), LeaderEpoch::UNKNOWN)
    );
}

#[test]
fn errors_wait_for_time_or_for_the_next_image() {
    let after = |error, newer: bool| {
        let mut fetcher = following(1);
        fetcher.next_request(at_ms(0)).unwrap();
        let mut told = failing(0, error);
        told.current_leader = newer.then_some((NodeId(9), LeaderEpoch(5)));
        assert_eq!(answer(&mut fetcher, 0, &[told]), []);
        assert_eq!(fetcher.next_request(at_ms(0)), None);
        fetcher.poll_timeout().map(|at| at / 1000)
    };
    assert_eq!(after(74, false), None);
    assert_eq!(after(6, true), None);
    // The leader has not heard of its election yet.
    assert_eq!((after(6, false), after(75, false)), (Some(10), Some(10)));
    // Nor of a new topic.
    assert_eq!((after(3, false), after(100, false)), (Some(10), Some(10)));
    assert_eq!(after(56, false), Some(1_000));

    let mut fetcher = following(1);
    let mut now = 0;
    for pause in [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000] {
        assert!(fetcher.next_request(at_ms(now)).is_some());
        answer(&mut fetcher, now, &[failing(0, 75)]);
        assert_eq!(fetcher.next_request(at_ms(now + pause - 1)), None);
        now += pause;
    }
    fetcher.set_aside(partition_id(0));
    assert_eq!(
        (fetcher.next_request(at_ms(99_999)), fetcher.poll_timeout()),
        (None, None)
    );
    fetcher.follow(partition_id(0), LeaderEpoch(5), position(10, 3));
    assert!(fetcher.next_request(at_ms(99_999)).is_some());
}

#[test]
fn marks_follow_the_leaders_as_far_as_the_log_goes_and_never_go_back() {
    let mut fetcher = following(1);
    let mut told = |high, start| {
        fetcher.next_request(at_ms(0)).unwrap();
        let told = PartitionAnswer {
            high_watermark: Offset(high),
            log_start: Offset(start),
            ..news(0)
        };
        let steps = answer(&mut fetcher, 0, &[told]);
        steps.first().map(|step| match step {
            Step::Mark(_, marks) => (marks.high_watermark.0, marks.log_start.0),
            step => panic!("{step:?}"),
        })
    };
    assert_eq!(told(8, 0), Some((8, 0)));
    assert_eq!(told(8, 0), None);
    assert_eq!(told(5, 0), None);
    assert_eq!(told(20, 3), Some((10, 3)));
    let plan = fetcher.next_request(at_ms(1)).unwrap();
    assert_eq!(plan.partitions[0].log_start, Offset(3));
}

#[test]
fn idle_partitions_cost_nothing() {
    let mut fetcher = following(5_000);
    assert_eq!(named(&fetcher.next_request(at_ms(0)).unwrap()).len(), 5_000);
    answer(&mut fetcher, 0, &[]);
    for ms in 1..100 {
        let plan = fetcher.next_request(at_ms(ms)).unwrap();
        assert_eq!(plan.partitions.capacity() + plan.forgotten.capacity(), 0);
        assert_eq!(answer(&mut fetcher, ms, &[]).capacity(), 0);
    }
}

#[test]
fn throttled_partitions_that_are_behind_wait_and_the_others_do_not() {
    let mut fetcher = following(3);
    fetcher.next_request(at_ms(0)).unwrap();
    // The first two lack records of their leader's, the last has all.
    let behind = |at| PartitionAnswer {
        high_watermark: Offset(90),
        ..news(at)
    };
    answer(&mut fetcher, 1, &[behind(0), behind(1), news(2)]);
    let is_throttled = |id| id != partition_id(1);
    fetcher.hold_back(at_ms(2), 5_000_000, is_throttled);
    let plan = fetcher.next_request(at_ms(2)).unwrap();
    assert_eq!(plan.forgotten, [partition_id(0)]);
    // While an answer is awaited nothing changes.
    fetcher.hold_back(at_ms(3), 5_000_000, |_| true);
    answer(&mut fetcher, 3, &[]);
    // Throttles may change, so it is looked at again after the pause.
    fetcher.hold_back(at_ms(1_002), 5_000_000, is_throttled);
    let plan = fetcher.next_request(at_ms(1_002)).unwrap();
    assert!(named(&plan).is_empty());
    answer(&mut fetcher, 1_003, &[]);
    let plan = fetcher.next_request(at_ms(2_002)).unwrap();
    assert_eq!(named(&plan), [0], "nobody holds it back any more");
}

#[test]
fn a_follower_whose_partitions_are_all_held_back_sleeps_until_there_is_room() {
    let mut fetcher = following(1);
    fetcher.next_request(at_ms(0)).unwrap();
    let behind = PartitionAnswer {
        high_watermark: Offset(90),
        ..news(0)
    };
    answer(&mut fetcher, 1, &[behind]);
    fetcher.hold_back(at_ms(2), 300_000, |_| true);
    assert_eq!(
        (fetcher.next_request(at_ms(2)), fetcher.poll_timeout()),
        (None, Some(300_000))
    );
    assert_eq!(named(&fetcher.next_request(at_ms(300)).unwrap()), [0]);
}

#[test]
fn after_an_append_that_failed_half_way_the_rest_is_fetched() {
    let mut fetcher = following(1);
    fetcher.next_request(at_ms(0)).expect("a request");
    answer(&mut fetcher, 1, &[records(0)]);
    fetcher.append_failed(at_ms(2), partition_id(0), Some(position(14, 4)));
    assert_eq!(fetcher.next_request(at_ms(3)), None);
    let asked = fetcher
        .next_request(at_ms(1_002))
        .expect("a request")
        .partitions[0];
    assert_eq!(
        (asked.offset, asked.last_epoch),
        (Offset(14), LeaderEpoch(4))
    );
}

#[test]
fn a_log_that_is_opened_anew_during_an_append_holds_no_other_partition_up() {
    let mut fetcher = following(2);
    fetcher.next_request(at_ms(0)).expect("a request");
    answer(&mut fetcher, 1, &[records(0)]);
    assert_eq!(fetcher.next_request(at_ms(2)), None);
    fetcher.moved(partition_id(0), position(12, 3));
    let plan = fetcher.next_request(at_ms(3)).expect("a request");
    assert_eq!(plan.partitions[0].offset, Offset(12));
}

#[test]
fn a_log_that_ends_in_the_middle_of_a_batch_begins_anew_only_if_all_of_it_is_deleted() {
    let mut fetcher = following(2);
    fetcher.next_request(at_ms(0)).expect("a request");
    let from = |at, start| PartitionAnswer {
        log_start: Offset(start),
        ..records(at)
    };
    answer(&mut fetcher, 1, &[from(0, 10), from(1, 9)]);
    assert!(fetcher.begin_earlier(partition_id(0)));
    assert!(!fetcher.begin_earlier(partition_id(1)));
    fetcher.append_failed(at_ms(1), partition_id(1), None);
    fetcher.moved(partition_id(0), position(8, -1));
    let plan = fetcher.next_request(at_ms(2)).expect("a request");
    assert_eq!(
        (named(&plan), plan.partitions[0].offset),
        (vec![0], Offset(10))
    );
}

#[test]
fn an_append_that_hangs_holds_the_other_partitions_up_for_half_a_second() {
    let mut fetcher = following(2);
    fetcher.next_request(at_ms(0)).unwrap();
    answer(&mut fetcher, 100, &[records(0), records(1)]);
    fetcher.appended(partition_id(1), Offset(11), LeaderEpoch(4));
    assert_eq!(fetcher.next_request(at_ms(599)), None);
    assert_eq!(fetcher.poll_timeout(), Some(600_000));
    let plan = fetcher.next_request(at_ms(600)).unwrap();
    assert_eq!(
        (named(&plan), plan.forgotten),
        (vec![1], vec![partition_id(0)])
    );

    answer(&mut fetcher, 700, &[]);
    fetcher.appended(partition_id(0), Offset(12), LeaderEpoch(4));
    let plan = fetcher.next_request(at_ms(700)).unwrap();
    assert_eq!(
        (named(&plan), plan.partitions[0].offset),
        (vec![0], Offset(12))
    );
}

#[test]
fn late_seed_restarts_a_log_that_has_not_moved() {
    const OFFSET_MOVED_TO_TIERED_STORAGE: i16 = 109;
    let (id, moved) = (
        partition_id(0),
        [failing(0, OFFSET_MOVED_TO_TIERED_STORAGE)],
    );
    let timed_out = || {
        let mut fetcher = following(1);
        fetcher.next_request(at_ms(0)).unwrap();
        answer(&mut fetcher, 0, &moved);
        let ticket = fetcher.await_tier(at_ms(0), id, true, || false).unwrap();
        fetcher.next_request(at_ms(30_000)).unwrap();
        assert!(!fetcher.awaits_tier(ticket));
        (fetcher, ticket)
    };

    // During the backoff before the next inquiry, but not in another leader epoch.
    let (mut fetcher, ticket) = timed_out();
    answer(&mut fetcher, 30_001, &moved);
    assert!(fetcher.may_restart_after_tier(ticket));
    fetcher.follow(id, LeaderEpoch(5), position(10, 3));
    assert!(!fetcher.may_restart_after_tier(ticket));

    // During a fetch, whose response is then ignored.
    let (mut fetcher, ticket) = timed_out();
    assert!(fetcher.may_restart_after_tier(ticket));
    fetcher.restart_after_tier(id);
    fetcher.moved(id, position(50, 4));
    assert!(answer(&mut fetcher, 30_001, &[records(0)]).is_empty());
    let plan = fetcher.next_request(at_ms(30_002)).unwrap();
    assert_eq!(plan.partitions[0].offset, Offset(50));

    // Not once the leader has sent records after all.
    let (mut fetcher, ticket) = timed_out();
    answer(&mut fetcher, 30_001, &[records(0)]);
    assert!(!fetcher.may_restart_after_tier(ticket));
    fetcher.appended(id, Offset(12), LeaderEpoch(4));
    assert!(!fetcher.may_restart_after_tier(ticket));
}
