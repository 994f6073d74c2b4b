//! Tests of single voters, whose messages are passed by hand.

use super::*;
use crate::quorum::journal;
use crate::wire::NoOpRecord;
use millstream_model::fixtures::at_us;

const NOW: Now = at_us(0);

fn member(id: MemberId) -> Member {
    Member {
        id,
        node: NodeId(id as i32),
        directory: Uuid::ZERO,
        endpoints: Vec::new(),
        role: Role::Voter,
    }
}

/// Of three voters. It has no `metadata.version`, so no voter installs it.
fn checkpoint(index: u64) -> Applied {
    let mut applied = Applied {
        quorum_id: Uuid([1; 16]),
        index,
        term: 1,
        members: (1..=3).map(member).collect(),
        ..Applied::default()
    };
    applied.state.position = LogPosition::new(5, 1);
    applied
}

fn start(id: MemberId) -> Voter {
    let hard_state = HardState {
        term: 1,
        commit: 1,
        ..HardState::default()
    };
    let frame = journal::frame(&member(id), Some(&checkpoint(1)), &hard_state, [].iter());
    let seed = Seed {
        config: VoterConfig {
            static_voters: Vec::new(),
            servers: Vec::new(),
            listener: String::new(),
            election_timeout_ms: 1000,
            fetch_timeout_ms: None,
            auto_join: false,
            is_broker: false,
            has_shared_name: false,
            bytes_between_snapshots: 1 << 20,
            snapshot_interval_ms: 0,
        },
        node: member(id).node,
        directory: Uuid::ZERO,
        endpoints: Vec::new(),
        incarnation: Uuid::ZERO,
        journal: Journal::parse(&frame),
        state: checkpoint(1).state,
        found: FoundLog::default(),
        random: Box::new(|| 4),
    };
    let mut voter = Voter::new(seed, NOW);
    write(&mut voter);
    voter
}

fn run_tasks(voter: &mut Voter) {
    while let Some(task) = voter.take_tasks().pop() {
        voter.on_task_done(NOW, task.run());
    }
}

/// Completes all writes. Returns whether there was any.
fn write(voter: &mut Voter) -> bool {
    let mut has_written = false;
    loop {
        voter.process_ready(NOW);
        if voter.poll_write(NOW).is_none() {
            return has_written;
        }
        voter.on_written();
        has_written = true;
    }
}

/// Passes messages between two voters until they have none, and drops those for the third. Returns whether either wrote.
fn exchange(one: &mut Voter, other: &mut Voter) -> bool {
    let mut has_written = false;
    let (mut from, mut to) = (one, other);
    loop {
        has_written |= write(from) | write(to);
        if !from.has_messages() && !to.has_messages() {
            return has_written;
        }
        let status = from.status().unwrap();
        for bundle in from.take_bundles() {
            to.on_bundle(NOW, &status, &bundle.bytes);
        }
        (from, to) = (to, from);
    }
}

fn elect(candidate: &mut Voter, other: &mut Voter) {
    candidate.node.campaign().unwrap();
    exchange(candidate, other);
    run_tasks(candidate);
    run_tasks(other);
    assert!(candidate.can_propose());
}

#[test]
fn a_follower_confirms_the_leader_without_a_write() {
    let (mut leader, mut follower) = (start(1), start(2));
    elect(&mut leader, &mut follower);
    let round = leader.request_round();
    leader.process_ready(NOW);
    assert!(leader.confirmed_round() < round);
    assert!(!exchange(&mut leader, &mut follower));
    assert_eq!(leader.confirmed_round(), round);
}

#[test]
fn a_deposed_leader_is_not_confirmed() {
    let (mut deposed, mut follower, mut third) = (start(1), start(2), start(3));
    elect(&mut deposed, &mut follower);
    elect(&mut follower, &mut third);
    assert!(deposed.can_propose());
    let round = deposed.request_round();
    exchange(&mut deposed, &mut third);
    assert!(deposed.confirmed_round() < round && deposed.leader_epoch().is_none());
}

/// Proposes one record at that offset. Returns the end of the log after it.
fn propose(leader: &mut Voter, end: Offset) -> Offset {
    let record = [NoOpRecord::default().into()];
    let batch = metadata::encode_batch(&record, end, leader.epoch(), NOW.wall, 20);
    leader.propose(batch);
    end.plus(1)
}

#[test]
fn entries_behind_a_replay_wait_for_it() {
    let (mut leader, mut follower) = (start(1), start(2));
    elect(&mut leader, &mut follower);
    let before = leader.state().position.end;
    let mut end = before;
    for _ in 0..2 {
        end = propose(&mut leader, end);
        exchange(&mut leader, &mut follower);
    }
    for voter in [&mut leader, &mut follower] {
        assert_eq!(voter.state().position.end, before);
        assert!(voter.take_events().is_empty());
        run_tasks(voter);
        assert_eq!(voter.state().position.end, end);
        assert_eq!(voter.take_events().len(), 2);
    }
}

#[test]
fn a_voter_does_not_campaign_while_it_replays() {
    let (mut leader, mut follower) = (start(1), start(2));
    elect(&mut leader, &mut follower);
    propose(&mut leader, checkpoint(1).state.position.end);
    exchange(&mut leader, &mut follower);
    let mut ticks = (1..).map(|tick| at_us(tick * 100_000));
    let mut campaigns = |voter: &mut Voter| {
        (ticks.by_ref().take(3 * ELECTION_TICKS)).for_each(|now| voter.handle_timeout(now));
        voter.node.raft.state != StateRole::Follower
    };
    assert!(!campaigns(&mut follower));
    run_tasks(&mut follower);
    assert!(campaigns(&mut follower));
}

#[test]
fn a_new_leader_decides_nothing_before_its_replay_has_ended() {
    let (mut first, mut second, mut third) = (start(1), start(2), start(3));
    elect(&mut first, &mut second);
    let end = propose(&mut first, checkpoint(1).state.position.end);
    exchange(&mut first, &mut second);
    second.node.campaign().unwrap();
    exchange(&mut second, &mut third);
    assert_eq!(second.node.raft.state, StateRole::Leader);
    assert!(!second.can_propose());
    run_tasks(&mut second);
    assert!(second.can_propose());
    assert_eq!(second.state().position.end, end);
}

#[test]
fn nothing_is_written_after_a_refused_snapshot() {
    let mut voter = start(2);
    // A write is staged, which would record the snapshot's commit index without the snapshot.
    voter.writer.stage(&[]);
    let offered = checkpoint(9);
    let mut snapshot = offered.raft_snapshot();
    snapshot.data = offered.encode(&offered.state.snapshot()).into();
    let mut message = Message {
        msg_type: MessageType::MsgSnapshot,
        term: 1,
        ..Message::default()
    };
    message.set_snapshot(snapshot);
    let bundle = codec::encode_bundle(2, &[message], &EpochHistory::default());
    voter.on_bundle(NOW, &start(1).status().unwrap(), &bundle);
    run_tasks(&mut voter);
    let failure = voter.failure().unwrap();
    assert!(failure.starts_with("failed to install"), "{failure}");
    assert!(voter.poll_write(NOW).is_none());
    assert!(voter.is_settled() && voter.last_write().is_none());
}

/// For how many ms an elected leader and its follower keep their roles once they hear nothing.
fn patience_ms(fetch_timeout_ms: Option<u64>) -> [u64; 2] {
    let (mut leader, mut follower) = (start(1), start(2));
    elect(&mut leader, &mut follower);
    [leader, follower].map(|mut voter| {
        voter.config.fetch_timeout_ms = fetch_timeout_ms;
        let mut times = (0..20_000).step_by(100);
        let ended = times.find(|ms| {
            let monotonic_us = NOW.monotonic_us + ms * 1000;
            voter.handle_timeout(Now {
                monotonic_us,
                ..NOW
            });
            voter.leader().is_none()
        });
        ended.expect("the leadership ends")
    })
}

#[test]
fn written_fetch_timeout_is_the_least_patience_with_silence() {
    for ms in patience_ms(None) {
        assert!(ms <= 2_000, "{ms}");
    }
    for ms in patience_ms(Some(8_000)) {
        assert!((7_900..=9_000).contains(&ms), "{ms}");
    }
}
