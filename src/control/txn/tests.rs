//! The coordinator's transitions. After every step, replaying the log must give the live state.

use super::coordinator::{HOLD_US, IDS_PER_TURN, RESEND_BACKOFF_US};
use super::state::Transaction;
use super::*;
use crate::types::{Now, PartitionIndex, ProducerId, ReturnTo, ShardId, Timestamp};
use crate::wire::ErrorCode;
use Outcome::{Abort, Commit};
use millstream_model::fixtures::at_us;

const CONFIG: Config = Config {
    id_expiration_ms: 600_000,
    timeout_check_ms: 10_000,
    expiration_check_ms: 60_000,
    batch_bytes_max: 1000,
};
const TIMEOUT_MS: i32 = 30_000;
const PAST_TIMEOUT_US: u64 = 41_000_000;
const LAST: i16 = i16::MAX - 1;
const FENCED: Reply = Reply::Producer(Err(ErrorCode::PRODUCER_FENCED));
const INVALID_STATE: Reply = Reply::Producer(Err(ErrorCode::INVALID_TXN_STATE));

struct Harness {
    coordinator: Coordinator,
    context: Context,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    markers: Vec<Markers>,
}

impl Harness {
    /// Transactional id "a" has producer id 7 at that epoch, and no transaction.
    fn new(cluster_version: i16, epoch: i16) -> Harness {
        let now = at_us(0);
        let mut harness = Harness {
            coordinator: Coordinator::new(CONFIG),
            context: Context {
                now,
                cluster_version,
            },
            log: Vec::new(),
            markers: Vec::new(),
        };
        assert_eq!(harness.call(init(None)), [Reply::NeedsProducerId]);
        assert_eq!(harness.call(with_id(init(None), 7)), [granted(7, 0)]);
        let aged = Transaction {
            producer: Producer::new(7, epoch),
            ..harness.coordinator.transactions["a"].clone()
        };
        harness.log[0].1 = records::encode_value(&aged, cluster_version).ok();
        harness.fail_over();
        harness
    }

    fn ongoing(cluster_version: i16, epoch: i16) -> Harness {
        let mut harness = Harness::new(cluster_version, epoch);
        assert_eq!(harness.call(add(7, epoch, 0)), [added(ErrorCode::NONE)]);
        harness
    }

    fn replayed(&self) -> Coordinator {
        let mut coordinator = Coordinator::new(CONFIG);
        for (key, value) in &self.log {
            coordinator.replay(key, value.as_deref()).unwrap();
        }
        coordinator
    }

    fn apply(&mut self, step: Step) -> Vec<Reply> {
        self.log.extend(step.records);
        self.markers.extend(step.markers);
        let durable = |coordinator: &Coordinator| -> Vec<_> {
            let all = coordinator.transactions.values();
            all.map(|entry| {
                (
                    entry.describe(),
                    entry.next_id,
                    entry.updated,
                    entry.client_version,
                )
            })
            .collect()
        };
        assert_eq!(durable(&self.coordinator), durable(&self.replayed()));
        step.replies.into_iter().map(|(_, reply)| reply).collect()
    }

    fn call(&mut self, call: Call) -> Vec<Reply> {
        let step = self
            .coordinator
            .handle(self.context, ReturnTo::request(ShardId(0), 0), call);
        self.apply(step)
    }

    fn answer_markers(&mut self, result: Result<(), ErrorCode>) -> Vec<Reply> {
        let markers = self.markers.pop().expect("markers were sent");
        let step = self.coordinator.on_markers_written(
            self.context,
            &markers.transactional_id,
            markers.producer,
            result,
        );
        self.apply(step)
    }

    fn fail_over(&mut self) {
        self.markers.clear();
        self.coordinator = self.replayed();
        let step = self.coordinator.loaded(self.context);
        self.apply(step);
    }

    fn advance(&mut self, us: u64) -> Vec<Reply> {
        let at = |monotonic_us| Now {
            wall: Timestamp(monotonic_us as i64 / 1000),
            monotonic_us,
        };
        let until_us = self.context.now.monotonic_us + us;
        let mut replies = Vec::new();
        while let Some(due_us) = self
            .coordinator
            .poll_timeout()
            .filter(|due_us| *due_us <= until_us)
        {
            self.context.now = at(due_us.max(self.context.now.monotonic_us));
            let step = self.coordinator.handle_timeout(self.context);
            assert!(step.records.len() <= IDS_PER_TURN);
            replies.extend(self.apply(step));
        }
        self.context.now = at(until_us);
        replies
    }

    fn state(&self) -> State {
        self.coordinator.transactions["a"].state
    }
}

fn init(expected_epoch: Option<i16>) -> Call {
    let expected = expected_epoch.map(|epoch| Producer::new(7, epoch));
    Call::InitProducer(InitProducer {
        transactional_id: "a".into(),
        timeout_ms: TIMEOUT_MS,
        expected,
        fresh_id: None,
    })
}

fn add(id: i64, epoch: i16, partition: i32) -> Call {
    let partitions = vec![("t".into(), PartitionIndex(partition))];
    Call::AddPartitions(AddPartitions {
        transactional_id: "a".into(),
        producer: Producer::new(id, epoch),
        partitions,
        mode: AddMode::Add,
    })
}

fn end(version: i16, epoch: i16, outcome: Outcome) -> Call {
    Call::End(End {
        transactional_id: "a".into(),
        producer: Producer::new(7, epoch),
        outcome,
        bumps_epoch: version == 2,
        fresh_id: None,
    })
}

fn with_id(mut call: Call, id: i64) -> Call {
    if let Call::InitProducer(InitProducer { fresh_id, .. }) | Call::End(End { fresh_id, .. }) =
        &mut call
    {
        *fresh_id = Some(ProducerId(id));
    }
    call
}

fn in_mode(mut call: Call, mode: AddMode) -> Call {
    if let Call::AddPartitions(add) = &mut call {
        add.mode = mode;
    }
    call
}

fn granted(id: i64, epoch: i16) -> Reply {
    Reply::Producer(Ok(Producer::new(id, epoch)))
}

fn added(code: ErrorCode) -> Reply {
    Reply::Partitions("a".into(), vec![code])
}

#[test]
fn end_without_an_ongoing_transaction_follows_kip_890() {
    // The previous transaction's outcome, then the replies to: abort again, abort the next, commit again, commit the next.
    for (previous, replies) in [
        (None, [FENCED, granted(7, 6), FENCED, INVALID_STATE]),
        (
            Some(Abort),
            [granted(7, 5), granted(7, 6), INVALID_STATE, INVALID_STATE],
        ),
        (
            Some(Commit),
            [INVALID_STATE, granted(7, 6), granted(7, 5), INVALID_STATE],
        ),
    ] {
        for ((epoch, outcome), reply) in [(4, Abort), (5, Abort), (4, Commit), (5, Commit)]
            .into_iter()
            .zip(replies)
        {
            let mut harness = Harness::new(2, 5);
            if let Some(previous) = previous {
                harness = Harness::ongoing(2, 4);
                harness.call(end(2, 4, previous));
                harness.answer_markers(Ok(()));
            }
            assert_eq!(
                harness.call(end(2, epoch, outcome)),
                [reply],
                "{previous:?} {epoch} {outcome:?}"
            );
        }
    }
}

#[test]
fn next_transaction_is_held_until_the_markers_are_written() {
    let mut harness = Harness::ongoing(2, 0);
    assert_eq!(harness.call(end(2, 0, Commit)), [granted(7, 1)]);
    assert_eq!(harness.call(add(7, 1, 1)), []);
    assert_eq!(
        harness.call(end(2, 0, Commit)),
        [granted(7, 1)],
        "a retry need not wait"
    );
    assert_eq!(
        harness.call(add(7, 0, 2)),
        [added(ErrorCode::PRODUCER_FENCED)]
    );
    assert_eq!(harness.answer_markers(Ok(())), [added(ErrorCode::NONE)]);
    assert_eq!(
        harness.coordinator.transactions["a"].partitions,
        [("t".into(), PartitionIndex(1))]
    );
    assert_eq!(harness.call(end(2, 0, Commit)), [FENCED], "a late EndTxn");
}

#[test]
fn stuck_markers_hold_calls_only_once() {
    let mut harness = Harness::ongoing(1, 0);
    harness.call(end(1, 0, Abort));
    assert_eq!(harness.call(add(7, 0, 0)), []);
    let busy = [added(ErrorCode::CONCURRENT_TRANSACTIONS)];
    assert_eq!(harness.advance(HOLD_US), busy);
    assert_eq!(harness.call(add(7, 0, 0)), busy);
}

#[test]
fn unload_answers_held_calls_and_reload_backs_off() {
    let mut harness = Harness::ongoing(2, 0);
    assert_eq!(harness.call(init(None)), []);
    assert_eq!(
        harness.coordinator.unload()[0].1,
        Reply::Producer(Err(ErrorCode::NOT_COORDINATOR))
    );
    let sent = std::mem::take(&mut harness.markers);
    for (key, value) in &harness.log {
        harness.coordinator.replay(key, value.as_deref()).unwrap();
    }
    assert_eq!(harness.coordinator.loaded(harness.context).markers, []);
    harness.advance(RESEND_BACKOFF_US);
    assert_eq!(harness.markers, sent);
}

#[test]
fn fenced_coordinator_leaves_the_markers_to_its_successor() {
    for version in 0..=2 {
        let mut harness = Harness::ongoing(version, 0);
        harness.call(end(version, 0, Commit));
        let sent = harness.markers.clone();
        harness.answer_markers(Err(ErrorCode::TRANSACTION_COORDINATOR_FENCED));
        harness.advance(PAST_TIMEOUT_US);
        assert_eq!(harness.state(), State::Prepare(Commit));
        assert_eq!(harness.markers, []);
        harness.fail_over();
        assert_eq!(harness.markers, sent);
        harness.answer_markers(Ok(()));
        assert_eq!(harness.state(), State::Complete(Commit));
    }
}

#[test]
fn new_instance_aborts_the_ongoing_transaction_at_a_higher_epoch() {
    for version in 0..=2 {
        let mut harness = Harness::ongoing(version, 3);
        assert_eq!(harness.call(init(Some(2))), [FENCED]);
        assert_eq!(harness.state(), State::Ongoing);
        assert_eq!(harness.call(init(None)), []);
        assert_eq!(
            (harness.markers[0].producer, harness.markers[0].outcome),
            (Producer::new(7, 4), Abort)
        );
        assert_eq!(harness.call(init(Some(3))), [FENCED]);
        assert_eq!(harness.answer_markers(Ok(())), [granted(7, 5)]);
        assert_eq!(harness.call(end(version, 3, Commit)), [FENCED]);
    }
}

#[test]
fn own_epoch_bump_is_idempotent_across_the_last_epoch() {
    let mut harness = Harness::new(2, LAST - 1);
    for _ in 0..2 {
        assert_eq!(harness.call(init(Some(LAST - 1))), [granted(7, LAST)]);
    }
    assert_eq!(harness.call(init(Some(LAST))), [Reply::NeedsProducerId]);
    for fresh_id in 8..11 {
        assert_eq!(
            harness.call(with_id(init(Some(LAST)), fresh_id)),
            [granted(8, 0)]
        );
    }
    assert_eq!(harness.call(init(None)), [granted(8, 1)]);
    assert_eq!(harness.call(init(Some(LAST))), [FENCED]);
}

#[test]
fn commit_at_the_last_epoch_rotates_the_producer_id() {
    let mut harness = Harness::ongoing(2, LAST);
    assert_eq!(harness.call(end(2, LAST, Commit)), [Reply::NeedsProducerId]);
    assert_eq!(
        harness.call(with_id(end(2, LAST, Commit), 8)),
        [granted(8, 0)]
    );
    harness.fail_over();
    assert_eq!(harness.markers[0].producer, Producer::new(7, i16::MAX));
    assert_eq!(harness.call(end(2, LAST, Commit)), [granted(8, 0)]);
    harness.answer_markers(Ok(()));
    harness.fail_over();
    assert_eq!(harness.call(end(2, LAST, Commit)), [granted(8, 0)]);
    assert_eq!(
        harness.call(add(7, LAST, 0)),
        [added(ErrorCode::INVALID_PRODUCER_ID_MAPPING)]
    );
    assert_eq!(harness.call(add(8, 0, 0)), [added(ErrorCode::NONE)]);
}

#[test]
fn timeout_at_the_last_epoch_never_grants_the_reserved_one() {
    for call in [end(2, LAST, Abort), init(Some(LAST))] {
        let mut harness = Harness::ongoing(2, LAST);
        harness.advance(PAST_TIMEOUT_US);
        harness.answer_markers(Ok(()));
        assert_eq!(
            harness.call(add(7, i16::MAX, 0)),
            [added(ErrorCode::PRODUCER_FENCED)]
        );
        assert_eq!(harness.call(end(2, LAST, Commit)), [INVALID_STATE]);
        assert_eq!(harness.call(call.clone()), [Reply::NeedsProducerId]);
        assert_eq!(harness.call(with_id(call.clone(), 8)), [granted(8, 0)]);
        assert_eq!(harness.call(call), [granted(8, 0)]);
    }
}

#[test]
fn timeout_counts_from_the_first_partition_across_a_failover() {
    let mut harness = Harness::ongoing(1, 0);
    harness.advance(29_000_000);
    harness.call(add(7, 0, 1));
    harness.fail_over();
    assert_eq!(harness.state(), State::Ongoing);
    harness.advance(10_000_000);
    assert_eq!(harness.markers[0].partitions.len(), 2);
    assert_eq!(harness.call(end(1, 0, Commit)), [FENCED]);
}

#[test]
fn idle_ids_expire_in_turns_and_prepared_ones_stay() {
    let mut harness = Harness::ongoing(2, 0);
    let idle = harness.log[0].1.clone();
    for number in 0..IDS_PER_TURN + 10 {
        harness.log.push((
            records::encode_key(&format!("idle-{number}")).unwrap(),
            idle.clone(),
        ));
    }
    harness.fail_over();
    harness.advance(590_000_000);
    assert_eq!(harness.coordinator.transactions.len(), IDS_PER_TURN + 11);
    harness.advance(200_000_000);
    assert_eq!(
        (harness.coordinator.transactions.len(), harness.state()),
        (1, State::Prepare(Abort))
    );
}

#[test]
fn transaction_that_fills_a_batch_can_still_commit() {
    let mut harness = Harness::new(2, LAST);
    let refused = (0..300)
        .find(|partition| harness.call(add(7, LAST, *partition)) != [added(ErrorCode::NONE)]);
    assert_eq!(
        harness.call(with_id(end(2, LAST, Commit), 8)),
        [granted(8, 0)]
    );
    assert_eq!(Some(harness.markers[0].partitions.len() as i32), refused);
}

#[test]
fn record_version_follows_the_feature_and_truncated_records_are_rejected() {
    for (cluster_version, record_version) in [(0, 0), (1, 1), (2, 1)] {
        let mut harness = Harness::ongoing(cluster_version, 0);
        let (key, value) = harness.log.pop().unwrap();
        let value = value.unwrap();
        assert_eq!(key, [0, 0, 0, 1, b'a']);
        assert_eq!(value[..2], [0, record_version]);
        for length in 0..value.len() {
            assert!(
                harness
                    .coordinator
                    .replay(&key, Some(&value[..length]))
                    .is_err()
            );
        }
        assert_eq!(harness.state(), State::Ongoing);
    }
}

#[test]
fn old_protocol_repeats_only_the_same_outcome_at_the_same_epoch() {
    assert_eq!(Harness::new(1, 5).call(end(1, 5, Abort)), [INVALID_STATE]);
    for (outcome, opposite) in [(Commit, Abort), (Abort, Commit)] {
        let mut harness = Harness::ongoing(1, 5);
        assert_eq!(harness.call(end(1, 5, outcome)), [granted(7, 5)]);
        for state in [State::Prepare(outcome), State::Complete(outcome)] {
            let records = harness.log.len();
            assert_eq!(harness.call(end(1, 5, outcome)), [granted(7, 5)]);
            assert_eq!(harness.call(end(1, 5, opposite)), [INVALID_STATE]);
            assert_eq!(harness.call(end(1, 4, outcome)), [FENCED]);
            assert_eq!(harness.call(end(1, 6, outcome)), [FENCED]);
            assert_eq!((harness.state(), harness.log.len()), (state, records));
            if !harness.markers.is_empty() {
                harness.answer_markers(Ok(()));
            }
        }
    }
}

/// A Flink job that is restored from a checkpoint commits like this.
#[test]
fn old_end_txn_commits_a_transaction_of_the_new_protocol_at_its_epoch() {
    let mut harness = Harness::new(2, 5);
    harness.call(in_mode(add(7, 5, 0), AddMode::AddImplicitly));
    harness.fail_over();
    assert_eq!(harness.call(end(1, 5, Commit)), [granted(7, 5)]);
    let markers = &harness.markers[0];
    assert_eq!(
        (markers.producer, markers.transaction_version),
        (Producer::new(7, 5), 0)
    );
}

#[test]
fn verification_confirms_only_the_partitions_of_the_ongoing_transaction() {
    let verify = |id, epoch, partition| in_mode(add(id, epoch, partition), AddMode::Verify);
    let mut harness = Harness::ongoing(1, 5);
    let records = harness.log.len();
    for (call, code) in [
        (verify(7, 5, 0), ErrorCode::NONE),
        (verify(7, 5, 1), ErrorCode::TRANSACTION_ABORTABLE),
        (verify(7, 4, 0), ErrorCode::PRODUCER_FENCED),
        (verify(8, 5, 0), ErrorCode::INVALID_PRODUCER_ID_MAPPING),
    ] {
        assert_eq!(harness.call(call), [added(code)]);
    }
    assert_eq!(harness.log.len(), records);
    harness.call(end(1, 5, Commit));
    assert_eq!(
        harness.call(verify(7, 5, 0)),
        [added(ErrorCode::TRANSACTION_ABORTABLE)],
        "the partition may have its marker already"
    );
}

#[test]
fn timed_out_producer_may_continue_only_at_transaction_version_2() {
    for (version, reply) in [(1, FENCED), (2, granted(7, 6))] {
        let mut harness = Harness::ongoing(version, 5);
        harness.advance(PAST_TIMEOUT_US);
        harness.answer_markers(Ok(()));
        assert_eq!(harness.state(), State::Complete(Abort));
        assert_eq!(harness.call(init(Some(5))), [reply]);
    }
}

#[test]
fn own_epoch_bump_aborts_the_ongoing_transaction_once() {
    for version in 0..=2 {
        let mut harness = Harness::ongoing(version, 5);
        assert_eq!(harness.call(init(Some(5))), []);
        assert_eq!(harness.answer_markers(Ok(())), [granted(7, 6)]);
        assert_eq!(harness.call(add(7, 6, 0)), [added(ErrorCode::NONE)]);
        assert_eq!(harness.call(init(Some(5))), [FENCED], "a late retry");
        assert_eq!(harness.state(), State::Ongoing);
    }
}

#[test]
fn transaction_completes_although_a_partition_has_a_newer_producer_epoch() {
    let mut harness = Harness::ongoing(2, 0);
    harness.call(end(2, 0, Commit));
    harness.answer_markers(Err(ErrorCode::INVALID_PRODUCER_EPOCH));
    assert_eq!(harness.state(), State::Complete(Commit));
}

#[test]
fn two_phase_commit_that_kafka_began_never_times_out() {
    let mut harness = Harness::ongoing(2, 0);
    let two_phase = Transaction {
        timeout_ms: i32::MAX,
        started: Timestamp(-i64::from(i32::MAX)),
        ..harness.coordinator.transactions["a"].clone()
    };
    harness.log[1].1 = records::encode_value(&two_phase, 2).ok();
    harness.fail_over();
    harness.advance(PAST_TIMEOUT_US);
    assert_eq!(harness.state(), State::Ongoing);
}
