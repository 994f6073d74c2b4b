//! Offsets of consumer groups: who may commit and ask, by which epoch.

use super::super::calls::{commit_errors, committing, fetching};
use super::*;

fn committed(bench: &mut Bench, commit: Commit) -> ErrorCode {
    commit_errors(bench.call(Call::Commit(commit)))[0]
}

fn fetched(bench: &mut Bench, fetch: FetchOffsets) -> ErrorCode {
    match bench.call(Call::Fetch(fetch)) {
        Reply::OffsetsFetched(fetched) => fetched.error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_member_commits_by_its_epoch_and_no_other() {
    let mut bench = Bench::new();
    bench.beats(joins("a", &["t"]));
    bench.beats(joins("b", &["t"]));
    let commit = |member: &str, epoch| committing(member, epoch, &[("t", 0, 5)]);
    assert_eq!(committed(&mut bench, commit("a", 2)), ErrorCode::NONE);
    let stale = ErrorCode::STALE_MEMBER_EPOCH;
    for epoch in [0, 1, 3, -1] {
        assert_eq!(committed(&mut bench, commit("a", epoch)), stale);
    }
    let unknown = ErrorCode::UNKNOWN_MEMBER_ID;
    assert_eq!(committed(&mut bench, commit("x", 2)), unknown);
    assert_eq!(committed(&mut bench, commit("", -1)), unknown);
    let old = Commit {
        knows_member_epochs: false,
        ..commit("a", 2)
    };
    let unsupported = ErrorCode::UNSUPPORTED_VERSION;
    assert_eq!(committed(&mut bench, old), unsupported);
    assert_eq!(bench.offsets(), [("t".to_string(), 0, 5)]);
}

/// KIP-1251: the heartbeat by which the member got to its new epoch may cross the commit.
#[test]
fn a_commit_by_an_earlier_epoch_is_taken_for_what_the_member_has_had_since() {
    let mut bench = Bench::new();
    bench.add_topic("t", 4);
    let all = bench.of("t", &[0, 1, 2, 3]);
    bench.beats(joins("a", &["t"]));
    bench.beats(joins("b", &["t"]));
    let kept = bench.beats(beat("a", 2)).assignment.expect("its half");
    let lost = all.without(&kept);
    let index = |partitions: &Partitions| partitions.iter().next().expect("a partition").1.0;
    let (kept_index, lost_index) = (index(&kept), index(&lost));
    let commit = |member: &str, epoch, partitions: &[i32]| {
        let offsets: Vec<(&str, i32, i64)> = partitions.iter().map(|it| ("t", *it, 5)).collect();
        committing(member, epoch, &offsets)
    };
    // What it has yet to give up is its own, too.
    let both = [kept_index, lost_index];
    assert_eq!(
        committed(&mut bench, commit("a", 2, &both)),
        ErrorCode::NONE
    );
    bench.beats(owns("a", 2, &kept));
    bench.beats(beat("b", 3));
    let stale = ErrorCode::STALE_MEMBER_EPOCH;
    for (member, epoch, partitions, expected) in [
        ("a", 2, &[kept_index][..], ErrorCode::NONE),
        ("a", 3, &[kept_index], ErrorCode::NONE),
        ("a", 1, &[kept_index], stale),
        ("a", 4, &[kept_index], stale),
        // It is another member's now; and one that is not its own spoils the whole commit.
        ("a", 2, &[lost_index], stale),
        ("a", 2, &both, stale),
        ("b", 2, &[lost_index], stale),
        ("b", 3, &[lost_index], ErrorCode::NONE),
    ] {
        let error = committed(&mut bench, commit(member, epoch, partitions));
        assert_eq!(error, expected, "{member} {epoch} {partitions:?}");
    }
    // So it is after a restart.
    bench.reload();
    let again = commit("a", 2, &[kept_index]);
    assert_eq!(committed(&mut bench, again), ErrorCode::NONE);
}

#[test]
fn an_administrator_commits_while_there_are_no_members() {
    let mut bench = Bench::new();
    bench.beats(joins("a", &["t"]));
    bench.beats(beat("a", -1));
    let commit = committing("", -1, &[("t", 0, 5)]);
    assert_eq!(committed(&mut bench, commit), ErrorCode::NONE);
}

#[test]
fn a_member_asks_by_its_epoch_and_who_says_nothing_is_told() {
    let mut bench = Bench::new();
    bench.beats(joins("a", &["t"]));
    let asking = |member: Option<&str>, member_epoch| FetchOffsets {
        member: member.map(str::to_string),
        member_epoch,
        ..fetching(None)
    };
    assert_eq!(fetched(&mut bench, asking(None, -1)), ErrorCode::NONE);
    assert_eq!(fetched(&mut bench, asking(Some("a"), 2)), ErrorCode::NONE);
    for (member, epoch, error) in [
        (Some("a"), 3, ErrorCode::STALE_MEMBER_EPOCH),
        (Some("a"), -1, ErrorCode::STALE_MEMBER_EPOCH),
        (Some("x"), 1, ErrorCode::UNKNOWN_MEMBER_ID),
        (None, 1, ErrorCode::UNKNOWN_MEMBER_ID),
    ] {
        assert_eq!(fetched(&mut bench, asking(member, epoch)), error);
    }
}

#[test]
fn offsets_of_topics_that_members_read_stay() {
    let mut bench = Bench::new();
    bench.beats(joins("a", &["t"]));
    let commit = committing("a", 2, &[("t", 0, 5), ("u", 0, 6)]);
    bench.call(Call::Commit(commit));
    let partition = vec![PartitionIndex(0)];
    let delete = Call::DeleteOffsets(DeleteOffsets {
        group: "g".to_string(),
        topics: vec![
            ("t".to_string(), partition.clone()),
            ("u".to_string(), partition),
        ],
    });
    let Reply::OffsetsDeleted(deleted) = bench.call(delete) else {
        panic!("another reply")
    };
    assert_eq!(
        deleted.topics[0].1[0].1,
        ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC
    );
    assert_eq!(deleted.topics[1].1[0].1, ErrorCode::NONE);
    assert_eq!(bench.offsets(), [("t".to_string(), 0, 5)]);
}

#[test]
fn offsets_that_nobody_reads_expire_after_their_commit_and_an_empty_group_goes_with_the_last() {
    let mut bench = Bench::with(GroupConfig {
        offsets_retention_ms: 100_000,
        offsets_retention_check_interval_ms: 1_000,
        ..assigning_at_once()
    });
    bench.beats(joins("a", &["t"]));
    let commit = committing("a", 2, &[("t", 0, 5), ("u", 0, 6)]);
    bench.call(Call::Commit(commit));
    for _ in 0..5 {
        bench.pass_ms(30_000);
        bench.beats(beat("a", 2));
    }
    assert_eq!(bench.offsets(), [("t".to_string(), 0, 5)]);
    bench.beats(beat("a", -1));
    bench.pass_ms(2_000);
    assert_eq!(bench.state("g"), "Dead");
}

#[test]
fn a_member_that_speaks_the_classic_protocol_commits_by_its_generation() {
    let mut bench = Bench::new();
    bench.beats(joins("a", &["t"]));
    let joined = bench.join_now(join(""));
    let commit = |generation| Commit {
        knows_member_epochs: false,
        ..committing(&joined.member, generation, &[("t", 0, 5)])
    };
    let right = commit(joined.generation);
    assert_eq!(committed(&mut bench, right), ErrorCode::NONE);
    assert_eq!(
        committed(&mut bench, commit(7)),
        ErrorCode::ILLEGAL_GENERATION
    );
}
