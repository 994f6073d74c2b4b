//! Every pair of activities, and the transitions that are asserted.

use super::*;
use Activity::*;

const CUT: Cut = Cut::From(Offset(7));
const TIME: Timestamp = Timestamp(0);
const TRUNCATION: [Life; 5] = [
    Life::Cutting(CutStep::Emptying(CUT)),
    Life::Cutting(CutStep::Closing(CUT)),
    Life::Cutting(CutStep::Noting(CUT)),
    Life::Cutting(CutStep::Noted(CUT, TIME)),
    Life::Cutting(CutStep::Truncated),
];
const SWITCH: [Life; 2] = [
    Life::Moving(MoveStep::Emptying(TIME)),
    Life::Moving(MoveStep::Closing(TIME)),
];
const SHUTDOWN: [Life; 2] = [Life::Closing, Life::Closed];
const DYING: Life = Life::Dying { install: 1 };

/// Whether the activity of a row may begin (`+`) or not (`-`) while that of a column runs. The columns are the rows in the
/// same order, without the steps, which never run.
#[rustfmt::skip]
const PAIRS: &[(Activity, &str)] = &[
    //                      Tr TC DS Sh De   Ro Re   Co   DM FL DR Sa Si SS   PR PO AT
    (Truncation,           "-  -  -  -  -    -  +    +    +  +  +  +  +  +    +  +  +"),
    (TruncationCheckpoint, "+  -  -  -  -    -  -    +    +  +  +  +  +  +    +  +  +"),
    (DirectorySwitch,      "-  -  -  -  -    -  -    -    +  +  +  +  +  +    +  +  +"),
    (Shutdown,             "+  +  +  -  -    -  -    +    +  +  +  +  +  +    +  +  +"),
    (Deletion,             "+  +  +  +  -    +  +    +    +  +  +  +  +  +    +  +  +"),
    (Reopen,               "+  +  +  -  -    -  -    -    +  +  +  +  +  +    +  +  +"),
    (Repair,               "-  -  -  -  -    -  -    -    +  +  +  +  +  +    +  +  +"),
    (Compaction,           "-  -  -  -  -    -  -    -    -  +  +  +  +  +    +  +  +"),
    (DirectoryMove,        "+  +  -  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (FutureLogRemoval,     "+  +  +  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (DeleteRecords,        "+  +  +  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (Salvage,              "+  +  +  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (Sickness,             "+  +  +  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (ShareStateChange,     "+  +  +  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (PendingRole,          "+  +  +  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (PassedOver,           "+  +  +  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (AbandonedTail,        "+  +  +  +  +    +  +    +    +  +  +  +  +  +    +  +  +"),
    (RoleChange,           "-  -  -  -  -    -  +    +    +  +  +  +  +  +    +  +  +"),
    (Retention,            "-  +  -  -  -    -  +    +    +  +  +  +  +  +    +  +  +"),
    (CompactionStep,       "-  -  -  -  -    -  -    +    +  +  +  +  +  +    +  +  +"),
    (DirectoryCopy,        "-  -  -  -  -    -  -    -    +  +  +  +  +  +    +  +  +"),
    (Scrub,                "-  -  -  -  +    -  +    +    +  +  +  +  +  +    +  +  +"),
    (Tiering,              "-  -  -  -  -    -  +    +    +  +  +  +  +  +    -  +  +"),
    (ShardMove,            "-  -  -  -  -    -  -    -    -  -  -  -  -  -    -  -  -"),
];

fn after(lives: &[Life]) -> PartitionState {
    let mut state = PartitionState::new();
    lives.iter().for_each(|life| state.enter(*life));
    state
}

/// A partition on which nothing else runs.
fn during(activity: Activity) -> PartitionState {
    let mut state = PartitionState::new();
    match activity {
        Truncation => state = after(&TRUNCATION[..1]),
        TruncationCheckpoint => state = after(&TRUNCATION[..3]),
        DirectorySwitch => state = after(&SWITCH),
        Shutdown => state = after(&SHUTDOWN),
        Deletion => state.enter(DYING),
        PendingRole => state.set_pending_role(Turn::Report),
        PassedOver => state.update_passed_over(true, false),
        AbandonedTail => state.abandon_tail(LeaderEpoch(3), Offset(7)),
        _ if activity.kind() == Kind::Claim => state.set_claimed(activity, true),
        _ => state.begin(activity),
    }
    assert_eq!(running(&state), [activity]);
    state
}

fn running(state: &PartitionState) -> Vec<Activity> {
    let all = Activity::ALL.iter().copied();
    all.filter(|it| state.is_running(*it)).collect()
}

#[test]
fn every_pair_of_activities_overlaps_as_specified() {
    let rows: Vec<Activity> = PAIRS.iter().map(|(activity, _)| *activity).collect();
    assert_eq!(rows, Activity::ALL, "every activity has a row");
    let columns = rows.iter().filter(|it| it.kind() != Kind::Step);
    for (activity, cells) in PAIRS {
        assert!(PartitionState::new().allows(*activity), "{activity:?}");
        let cells: Vec<&str> = cells.split_whitespace().collect();
        assert_eq!(cells.len(), columns.clone().count(), "{activity:?}");
        for (other, cell) in columns.clone().zip(cells) {
            let is_allowed = during(*other).allows(*activity);
            assert_eq!(is_allowed, cell == "+", "{activity:?} during {other:?}");
        }
    }
}

#[test]
fn every_pair_of_lives_follows_as_specified() {
    // The columns are the rows in the same order.
    #[rustfmt::skip]
    let pairs: [(&[Life], &str); 11] = [
        (&[],              "-   + - - - -   + -   + -   +"),
        (&TRUNCATION[..1], "+   - + + - -   - -   + -   +"),
        (&TRUNCATION[..2], "+   - - + - -   - -   + -   +"),
        (&TRUNCATION[..3], "+   - - - + -   - -   + -   +"),
        (&TRUNCATION[..4], "+   - - - - +   - -   + -   +"),
        (&TRUNCATION,      "+   - - - - -   - -   + -   +"),
        (&SWITCH[..1],     "+   - - - - -   - +   + -   +"),
        (&SWITCH,          "+   - - - - -   - -   + -   +"),
        (&SHUTDOWN[..1],   "-   - - - - -   - -   - +   +"),
        (&SHUTDOWN,        "-   - - - - -   - -   - -   +"),
        (&[DYING],         "-   - - - - -   - -   - -   -"),
    ];
    let lives = pairs.map(|(path, _)| after(path).life());
    for (path, cells) in pairs {
        let state = after(path);
        let expected: Vec<bool> = cells.split_whitespace().map(|it| it == "+").collect();
        let actual = lives.map(|next| state.may_enter(next));
        assert_eq!(expected, actual, "after {:?}", state.life());
    }
}

#[test]
fn a_truncation_allows_retention_only_while_it_waits_for_checkpoints() {
    let allowed = [1, 2, 3, 4, 5].map(|steps| after(&TRUNCATION[..steps]).allows(Retention));
    assert_eq!(allowed, [false, false, true, false, true]);
}

#[test]
fn a_truncation_does_not_close_the_log_before_a_repair_has_ended() {
    let mut state = during(Repair);
    state.enter(TRUNCATION[0]);
    assert!(!state.may_enter(TRUNCATION[1]) && !state.may_enter(TRUNCATION[2]));
    state.end(Repair);
    TRUNCATION[1..].iter().for_each(|life| state.enter(*life));
    state.enter(Life::Serving);
    assert_eq!(running(&state), []);
}

#[test]
fn a_deletion_replaces_a_directory_switch_but_not_its_job() {
    let mut state = after(&SWITCH);
    state.begin(Reopen);
    assert!(!state.may_enter(Life::Serving));
    state.enter(DYING);
    assert_eq!(running(&state), [Deletion, Reopen]);
    state.end(Reopen);
    assert!(!state.has_file_job());
}

#[test]
fn a_pending_role_ends_when_it_is_taken_or_withdrawn() {
    let mut state = during(PendingRole);
    assert!(matches!(state.take_pending_role(), Turn::Report));
    assert_eq!(running(&state), []);
    state.set_pending_role(Turn::Report);
    state.set_pending_role(None);
    assert_eq!(running(&state), []);
}

#[test]
fn a_replica_stays_passed_over_until_it_is_in_sync_and_compared() {
    let mut state = during(PassedOver);
    state.update_passed_over(false, false);
    assert!(state.is_running(PassedOver));
    state.update_passed_over(true, true);
    assert!(state.is_running(PassedOver));
    state.update_passed_over(false, true);
    assert!(!state.is_running(PassedOver));
}

#[test]
fn an_abandoned_tail_is_taken_once_in_a_later_epoch() {
    let mut state = during(AbandonedTail);
    assert_eq!(state.take_abandoned_tail(LeaderEpoch(3)), None);
    assert_eq!(state.take_abandoned_tail(LeaderEpoch(4)), Some(Offset(7)));
    assert_eq!(state.take_abandoned_tail(LeaderEpoch(4)), None);
    assert_eq!(running(&state), []);
}

#[test]
#[should_panic(expected = "Repair cannot begin during {Compaction}")]
fn beginning_an_excluded_activity_panics() {
    during(Compaction).begin(Repair);
}

#[test]
#[should_panic(expected = "Repair ends twice")]
fn ending_an_activity_that_does_not_run_panics() {
    PartitionState::new().end(Repair);
}

#[test]
#[should_panic(expected = "Serving cannot follow Dying")]
fn serving_a_deleted_partition_panics() {
    during(Deletion).enter(Life::Serving);
}

#[test]
#[should_panic(expected = "the role cannot change during {Truncation, PendingRole}")]
fn changing_the_role_during_a_truncation_panics() {
    let mut state = during(Truncation);
    state.set_pending_role(Turn::Report);
    state.take_pending_role();
}
