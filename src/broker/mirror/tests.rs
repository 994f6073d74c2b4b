//! The decisions of one mirrored partition.

use super::*;
use crate::metadata::MirrorRole;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, Timestamp, Uuid};
use millstream_model::fixtures::at_ms;

const ROUTE: Route = Route {
    leader: NodeId(1),
    epoch: LeaderEpoch(5),
    topic_id: Uuid([1; 16]),
};

fn log(start: i64, end: i64) -> CopyLog {
    CopyLog {
        leader_epoch: LeaderEpoch(10_000),
        start: Offset(start),
        committed: Offset(end),
        written: Offset(end),
        end: Offset(end),
        last_epoch: (start < end).then_some(LeaderEpoch(3)),
        takes_batches: true,
    }
}

fn copy(more: &[(&str, &str)]) -> PartitionCopy {
    let id = ROUTE.topic_id.to_string();
    let settings = [
        ("millstream.mirror", "m"),
        ("millstream.mirror.source.id", &id),
    ];
    let settings = settings
        .iter()
        .chain(more)
        .map(|(key, value)| (key.to_string(), value.to_string()));
    let role = MirrorRole::of(&settings.collect(), PartitionIndex(2)).unwrap();
    PartitionCopy::new(LeaderEpoch(10_000), role)
}

#[test]
fn a_route_needs_the_same_topic_and_room_for_its_epochs() {
    let copy = copy(&[]);
    assert_eq!(copy.check_route(ROUTE), Ok(()));
    let topic_id = Uuid([2; 16]);
    assert_eq!(
        copy.check_route(Route { topic_id, ..ROUTE }),
        Err(Ok(Stop::Recreated(topic_id)))
    );
    let epoch = LeaderEpoch(9_001);
    assert!(matches!(
        copy.check_route(Route { epoch, ..ROUTE }),
        Err(Err(_))
    ));
}

#[test]
fn the_source_must_have_the_copys_last_epoch_up_to_its_end() {
    let mut copy = copy(&[]);
    let asked = copy
        .begin_comparison(at_ms(0), ROUTE, Offset(0), &log(0, 100))
        .unwrap();
    let mut verdict = |epoch, end| copy.compare(asked, (LeaderEpoch(epoch), Offset(end)));
    let end = Offset(100);
    assert_eq!(verdict(3, 100), Ok(()));
    assert_eq!(
        verdict(3, 99),
        Err(Stop::Truncated {
            from: Some(Offset(99)),
            end
        })
    );
    assert_eq!(verdict(2, 150), Err(Stop::Truncated { from: None, end }));
    assert_eq!(verdict(-1, -1), Err(Stop::Truncated { from: None, end }));
}

#[test]
fn only_a_new_copy_or_an_operator_skips_deleted_records() {
    let admitted = |settings, log: CopyLog, first| {
        let mut copy = copy(settings);
        copy.begin_comparison(at_ms(0), ROUTE, Offset(50), &log);
        assert_eq!(copy.fetch_offset(), Offset(50));
        copy.admit(Offset(first), &log, None)
    };
    let dropped = Stop::Dropped {
        from: Offset(40),
        to: Offset(48),
    };
    assert_eq!(admitted(&[], log(0, 0), 48), Admission::BeginAt(Offset(48)));
    assert_eq!(admitted(&[], log(0, 0), 60), Admission::BeginAt(Offset(50)));
    assert_eq!(admitted(&[], log(0, 48), 48), Admission::Append);
    assert_eq!(admitted(&[], log(0, 40), 48), Admission::Refused(dropped));
    assert_eq!(admitted(&[], log(40, 40), 48), Admission::Refused(dropped));
    assert_eq!(
        admitted(&[("millstream.mirror.skips", "1:40,2:39")], log(0, 40), 48),
        Admission::Refused(dropped)
    );
    assert_eq!(
        admitted(&[("millstream.mirror.skips", "2:40")], log(0, 40), 48),
        Admission::Append
    );
}

#[test]
fn a_source_without_epochs_that_ends_early_stops_the_copy() {
    let mut copy = copy(&[]);
    let route = Route {
        epoch: LeaderEpoch::UNKNOWN,
        ..ROUTE
    };
    assert_eq!(
        copy.begin_comparison(at_ms(0), route, Offset(0), &log(0, 100)),
        None
    );
    assert_eq!(copy.out_of_range(route), Ok(()));
    assert!(copy.out_of_range(route).is_err());
}

#[test]
fn a_copy_is_complete_as_of_the_last_fetch_whose_records_are_committed() {
    let mut copy = copy(&[]);
    for fetch in 1..=100 {
        copy.on_fetched(Offset(10 * fetch as i64), fetch, Some(fetch - 1));
    }
    assert_eq!(
        copy.standing(&log(0, 5), Some(100)),
        (Some(Offset(1000)), None)
    );
    for committed in [500, 900, 995] {
        let (_, complete_us) = copy.standing(&log(0, committed), Some(100));
        assert!(
            complete_us <= Some(committed as u64 / 10),
            "{complete_us:?}"
        );
    }
    assert_eq!(copy.standing(&log(0, 1000), Some(300)).1, Some(300));
    // Later fetches of its connection say nothing of a partition that has left it.
    copy.enter(Stage::Unrouted, Some(300));
    assert_eq!(copy.standing(&log(0, 1000), Some(900)).1, Some(300));
}

#[test]
fn tombstones_are_safe_from_the_latest_time_that_is_known() {
    let mut copy = copy(&[("millstream.mirror.since.ms", "1000")]);
    assert_eq!(copy.safe_for_ms(at_ms(9000), None), 8000);
    assert_eq!(copy.safe_for_ms(at_ms(9000), Some(Timestamp(2000))), 7000);
    copy.begin_comparison(at_ms(5000), ROUTE, Offset(0), &log(0, 0));
    assert_eq!(copy.safe_for_ms(at_ms(9000), Some(Timestamp(2000))), 4000);
}

#[test]
fn empty_log_skips_deleted_records_only_if_the_source_never_had_them_while_mirrored() {
    let skips = |entries, complete_ms| {
        let mut copy = copy(&[
            ("millstream.mirror.since.ms", "1000"),
            ("millstream.mirror.skips", entries),
        ]);
        copy.begin_comparison(at_ms(0), ROUTE, Offset(50), &log(0, 0));
        copy.admit(Offset(50), &log(0, 0), Some(Timestamp(complete_ms)))
            == Admission::BeginAt(Offset(50))
    };
    assert!(!skips("whole:0-0,whole:2-9", 0));
    assert!(skips("whole:0-1,whole:3-9", 2000));
    assert!(skips("2:0,whole:0-9", 2000));
    // A topic that 0.1.4 has created goes by the mirror's stored time.
    assert!(skips("", 999) && !skips("", 1000));
}

#[test]
fn last_record_is_compared_if_the_log_names_an_epoch_that_its_batches_lack() {
    // As 0.1.4 has stored a copy in an old message format.
    let stored = CopyLog {
        last_epoch: Some(LeaderEpoch(10_000)),
        ..log(20, 60)
    };
    let offset = Offset(59);
    for (original, verdict) in [
        (Some(7), Ok(())),
        (None, Ok(())),
        (Some(8), Err(Stop::Replaced(offset))),
    ] {
        let mut copy = copy(&[]);
        assert!(
            copy.needs_last_record(ROUTE, &stored) && !copy.needs_last_record(ROUTE, &log(20, 60))
        );
        copy.on_last_record(LastRecord {
            offset,
            epoch: Some(LeaderEpoch::UNKNOWN),
            checksum: Some(7),
        });
        assert_eq!(
            copy.begin_comparison(at_ms(0), ROUTE, Offset(20), &stored),
            None
        );
        assert_eq!(copy.fetch_offset(), offset);
        assert_eq!(copy.compare_last_record(original), verdict);
    }
}
