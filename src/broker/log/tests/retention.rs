//! Which segments are past retention, against Kafka's three passes done naively, and what is to be expected.

use super::*;
use crate::types::{Keeper, Outlook};

const DAY: i64 = 24 * 3600 * 1000;

fn rules(bytes: i64, ms: i64) -> RetentionRules {
    let clock = AgeClock::Records;
    RetentionRules { bytes, ms, clock }
}

/// Ten segments of a batch each, whose records are a day apart; the last one was written a day ago.
fn ten_days() -> (Store, i64) {
    let size = batch(1, 1000, 0).len() as u64;
    let config = with_segment_bytes(size + 1);
    let mut store = Store::new(config);
    for day in (1..=10).rev() {
        store
            .append(&batch(1, 1000, NOW.0 - day * DAY))
            .expect("in order");
    }
    assert_eq!(store.log.segments().count(), 10);
    (store, size as i64)
}

#[test]
fn a_log_may_be_old_if_the_clock_is_behind_its_newest_record() {
    let (store, _) = ten_days();
    let may_be_old = |days: i64| {
        store
            .log
            .may_be_older_than(2 * DAY, Timestamp(NOW.0 + days * DAY))
    };
    assert_eq!([-2, -1, 0, 1].map(may_be_old), [true, false, false, true]);
}

#[test]
fn segments_go_while_the_log_without_them_has_its_size() {
    let (store, size) = ten_days();
    let from = |bytes| store.log.retained_from(&rules(bytes, -1), NOW);
    assert_eq!(from(-1), Offset(0));
    assert_eq!(from(10 * size), Offset(0));
    assert_eq!(from(9 * size + 1), Offset(0));
    assert_eq!(from(9 * size), Offset(1));
    assert_eq!(from(size), Offset(9));
    assert_eq!(from(0), Offset(10), "the active one, too");
}

#[test]
fn segments_go_whose_newest_record_is_too_old() {
    let (store, _) = ten_days();
    let from = |ms| store.log.retained_from(&rules(-1, ms), NOW);
    assert_eq!(from(-1), Offset(0));
    assert_eq!(from(10 * DAY), Offset(0));
    assert_eq!(from(10 * DAY - 1), Offset(1));
    assert_eq!(from(DAY), Offset(9));
    assert_eq!(from(0), Offset(10));
}

#[test]
fn a_record_from_the_future_keeps_its_segment_and_those_behind_it() {
    let size = batch(1, 1000, 0).len() as u64;
    let config = with_segment_bytes(size + 1);
    let mut store = Store::new(config);
    let future = NOW.0 + 1000 * DAY;
    for time in [NOW.0 - 9 * DAY, future, NOW.0 - 8 * DAY] {
        store.append(&batch(1, 1000, time)).expect("in order");
    }
    let by_records = rules(-1, DAY);
    assert_eq!(store.log.retained_from(&by_records, NOW), Offset(1));
    store.log.advance_log_start(Offset(1)).expect("committed");
    store.log.remove_oldest().expect("sealed");
    let outlook = store.log.outlook(Some(&by_records), NOW);
    assert_eq!(outlook.next, Some(Timestamp(future + DAY)));
    let keeper = Keeper::FutureRecord(Timestamp(future));
    assert_eq!(outlook.kept_by, Some(keeper));
    // All were appended now, whatever they say.
    let by_appends = RetentionRules {
        clock: AgeClock::Appends,
        ..by_records
    };
    assert_eq!(store.log.retained_from(&by_appends, NOW), Offset(1));
    let later = Timestamp(NOW.0 + DAY + 1);
    assert_eq!(store.log.retained_from(&by_appends, later), Offset(3));
}

#[test]
fn nothing_goes_that_followers_lack() {
    let (mut store, size) = ten_days();
    store.is_alone = false;
    store
        .append(&batch(1, 1000, NOW.0 - DAY))
        .expect("in order");
    assert_eq!(store.log.high_watermark(), Offset(10));
    let from = |bytes, ms| store.log.retained_from(&rules(bytes, ms), NOW);
    assert_eq!(from(0, -1), Offset(10));
    assert_eq!(from(size, 0), Offset(10));
}

#[test]
fn a_log_at_rest_rolls_when_segment_ms_has_passed() {
    let mut store = Store::new(config());
    let week = store.log.config().segment_ms;
    let at = |ms| Timestamp(NOW.0 + ms);
    assert!(!store.log.is_due_to_roll(0, at(2 * week)), "it is empty");
    store.append(&batch(1, 10, NOW.0)).expect("in order");
    assert!(!store.log.is_due_to_roll(0, at(week)));
    assert!(store.log.is_due_to_roll(0, at(week + 1)));
    // One that still gets records rolls with them, as in Kafka.
    assert!(!store.log.is_due_to_roll(week + 2, at(week + 1)));
}

#[test]
fn old_record_timestamps_do_not_roll_an_idle_log_early() {
    let mut store = Store::new(config());
    let week = store.log.config().segment_ms;
    let at = |ms| Timestamp(NOW.0 + ms);
    store.append(&batch(1, 10, NOW.0 - 365 * DAY)).unwrap();
    assert!(!store.log.is_due_to_roll(0, at(week)));
    assert!(store.log.is_due_to_roll(0, at(week + 1)));
    // The time that its records span counts.
    store.append(&batch(1, 10, NOW.0 - 364 * DAY)).unwrap();
    assert!(!store.log.is_due_to_roll(0, at(week - DAY)));
    assert!(store.log.is_due_to_roll(0, at(week - DAY + 1)));
}

#[test]
fn an_outlook_says_when_the_next_segment_goes_and_how_large_the_log_becomes() {
    let (store, size) = ten_days();
    let outlook = |bytes, ms| store.log.outlook(Some(&rules(bytes, ms)), NOW);
    let by_age = outlook(-1, 20 * DAY);
    assert_eq!(by_age.next, Some(Timestamp(NOW.0 + 10 * DAY)));
    assert_eq!(by_age.kept_by, None);
    // One segment a day.
    let per_day = by_age.bytes_per_second.expect("it is old enough") * 86_400.0 / size as f64;
    assert!((0.99..1.01).contains(&per_day), "{per_day}");
    let segments = by_age.bytes_max.expect("it has a bound") as f64 / size as f64;
    assert!((20.0..22.0).contains(&segments), "{segments}");
    let by_size = outlook(14 * size, -1);
    let days = (by_size.next.expect("it goes").0 - NOW.0) as f64 / DAY as f64;
    assert!((4.9..5.1).contains(&days), "{days}");
    let segments = by_size.bytes_max.expect("it has a bound") as f64 / size as f64;
    assert!((15.0..15.1).contains(&segments), "{segments}");
    // What is past retention goes at the next check.
    assert_eq!(outlook(-1, DAY).next, Some(NOW));
    let Outlook {
        next: None,
        kept_by: Some(Keeper::NoBound),
        bytes_max: None,
        ..
    } = outlook(-1, -1)
    else {
        panic!("{:?}", outlook(-1, -1));
    };
    assert_eq!(
        store.log.outlook(None, NOW).kept_by,
        Some(Keeper::Policy),
        "nothing is deleted"
    );
}

#[test]
fn nothing_is_forecast_from_a_few_moments() {
    let mut store = Store::new(config());
    let rate = |store: &Store, now| {
        let outlook = store.log.outlook(Some(&rules(-1, DAY)), now);
        assert_eq!(
            outlook.bytes_max.is_some(),
            outlook.bytes_per_second.is_some()
        );
        outlook.bytes_per_second
    };
    assert_eq!(rate(&store, NOW), Some(0.0), "it is empty");
    store.append(&batch(1, 10, NOW.0)).expect("in order");
    let after = |seconds: i64| Timestamp(NOW.0 + seconds * 1000);
    assert_eq!(rate(&store, after(1)), None);
    assert_eq!(rate(&store, after(599)), None);
    let bytes = batch(1, 10, 0).len() as f64;
    assert_eq!(rate(&store, after(600)), Some(bytes / 600.0));
    // How long it is kept is known, and how large it can become where its size has a bound.
    let outlook = store.log.outlook(Some(&rules(1000, DAY)), after(1));
    assert_eq!(outlook.next, Some(Timestamp(NOW.0 + DAY)));
    assert!(outlook.bytes_max.is_some());
}

/// Kafka's passes, each over what the one before has left.
fn naive(store: &Store, rules: &RetentionRules, now: Timestamp) -> Offset {
    let ends = store.log.segments().skip(1).map(|it| it.base);
    let ends: Vec<Offset> = ends.chain([store.log.log_end()]).collect();
    let mut left: Vec<(Segment, Offset)> = store.log.segments().zip(ends).collect();
    let start = store.log.log_start();
    left.retain(|(_, end)| *end > start || *end == store.log.log_end());
    let size: u64 = left.iter().map(|(it, _)| it.size).sum();
    let mut from = start;
    if rules.bytes >= 0 {
        let mut size = size as i64;
        while let Some((first, end)) = left.first()
            && first.size > 0
            && size - first.size as i64 >= rules.bytes
        {
            size -= first.size as i64;
            from = *end;
            left.remove(0);
        }
    }
    if rules.ms >= 0 {
        while let Some((first, end)) = left.first()
            && first.size > 0
            && now.0 - first.largest_timestamp().0 > rules.ms
        {
            from = *end;
            left.remove(0);
        }
    }
    from
}

#[test]
fn it_agrees_with_the_passes_done_one_after_the_other() {
    let mut state = 7u64;
    let mut draw = move |below: u64| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) % below
    };
    for _ in 0..300 {
        let config = with_segment_bytes(2_000);
        let mut store = Store::new(config);
        for _ in 0..draw(20) {
            let time = NOW.0 - draw(30) as i64 * DAY + 3 * DAY;
            let value = draw(1500) as usize;
            store.append(&batch(1, value, time)).expect("in order");
        }
        let start = Offset(draw(store.log.log_end().0 as u64 + 1) as i64);
        store.log.advance_log_start(start).expect("committed");
        let rules = rules(draw(20_000) as i64 - 1_000, (draw(25) as i64 - 1) * DAY);
        let expected = naive(&store, &rules, NOW);
        assert_eq!(store.log.retained_from(&rules, NOW), expected, "{rules:?}");
    }
}
