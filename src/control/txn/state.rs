//! The state of one transactional id, and its transitions. Each transition returns the next state and changes nothing.

use super::call::{AddMode, AddPartitions, Described, End, InitProducer, Reply, TopicPartition};
use crate::mutation::{Mutation, planted};
use crate::types::{ProducerEpoch, ProducerId, Timestamp};
use crate::wire::ErrorCode;

/// The last epoch that a client gets for a producer id.
const CLIENT_EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// The transaction version from which every transaction ends with an epoch bump (KIP-890).
pub(super) const EPOCH_BUMP_VERSION: i16 = 2;

/// Kafka's mark of a two-phase commit (KIP-939), which only its owner may end.
const NO_TIMEOUT: i32 = i32::MAX;

/// A producer id with its epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    /// The id.
    pub id: ProducerId,
    /// The epoch.
    pub epoch: ProducerEpoch,
}

impl Producer {
    fn first(id: ProducerId) -> Producer {
        Producer::new(id.0, 0)
    }

    fn bumped(self) -> Producer {
        Producer::new(self.id.0, self.epoch.0.saturating_add(1))
    }

    fn is_usable(self) -> bool {
        self.epoch <= CLIENT_EPOCH_MAX
    }

    /// This producer if a client may use its epoch, else the first epoch of `fresh_id`.
    fn or_rotated(self, fresh_id: Option<ProducerId>) -> Option<Producer> {
        if self.is_usable() {
            Some(self)
        } else {
            fresh_id.map(Producer::first)
        }
    }
}

#[doc(hidden)]
impl Producer {
    /// No producer, as requests and responses encode it.
    pub const NONE: Producer = Producer {
        id: ProducerId(-1),
        epoch: ProducerEpoch(-1),
    };

    pub fn new(id: i64, epoch: i16) -> Self {
        Producer {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        }
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Its records and offsets become visible.
    Commit,
    /// They are discarded.
    Abort,
}

/// The state of a transactional id's latest transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// The producer has not begun one.
    Empty,
    /// It has partitions and is undecided.
    Ongoing,
    /// It is decided, and its markers are being written.
    Prepare(Outcome),
    /// All its markers are committed.
    Complete(Outcome),
}

impl State {
    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Ongoing => "Ongoing",
            State::Prepare(Outcome::Commit) => "PrepareCommit",
            State::Prepare(Outcome::Abort) => "PrepareAbort",
            State::Complete(Outcome::Commit) => "CompleteCommit",
            State::Complete(Outcome::Abort) => "CompleteAbort",
        }
    }
}

#[doc(hidden)]
impl State {
    /// All states, indexed by their number in the transaction log.
    pub const ALL: [State; 6] = [
        State::Empty,
        State::Ongoing,
        State::Prepare(Outcome::Commit),
        State::Prepare(Outcome::Abort),
        State::Complete(Outcome::Commit),
        State::Complete(Outcome::Abort),
    ];
}

/// Everything that the coordinator knows about a transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Transaction {
    pub(super) producer: Producer,
    /// The producer id before the last transition.
    pub(super) previous_id: ProducerId,
    /// Replaces the producer id when the prepared transaction completes.
    pub(super) next_id: Option<ProducerId>,
    /// The producer that may have missed the last epoch bump, and may ask for it again. The log does not store it.
    pub(super) bumped_from: Option<Producer>,
    pub(super) timeout_ms: i32,
    pub(super) state: State,
    /// Sorted and distinct; empty unless the state is Ongoing or Prepare.
    pub(super) partitions: Vec<TopicPartition>,
    pub(super) started: Timestamp,
    pub(super) updated: Timestamp,
    /// The transaction version that the latest transaction follows.
    pub(super) client_version: i16,
}

/// What a call leads to.
pub(super) enum Decision {
    /// Nothing changes.
    Reply(Reply),
    /// Write this state, then reply.
    Write(Transaction, Reply),
    /// Write this abort, and decide the call again when it is complete.
    AbortFirst(Transaction),
}

impl Transaction {
    /// InitProducerId for an unknown transactional id. Flink relies on the first epoch being 0.
    pub(super) fn create(call: &InitProducer, now: Timestamp) -> Decision {
        let Some(id) = call.fresh_id else {
            return Decision::Reply(Reply::NeedsProducerId);
        };
        let producer = Producer::first(id);
        let created = Transaction {
            producer,
            previous_id: id,
            next_id: None,
            bumped_from: call.expected,
            timeout_ms: call.timeout_ms,
            state: State::Empty,
            partitions: Vec::new(),
            started: Timestamp::NONE,
            updated: now,
            client_version: 0,
        };
        Decision::Write(created, Reply::Producer(Ok(producer)))
    }

    pub(super) fn init_producer(
        &self,
        call: &InitProducer,
        cluster_version: i16,
        now: Timestamp,
    ) -> Result<Decision, ErrorCode> {
        let is_ongoing = self.state == State::Ongoing;
        let producer = if call
            .expected
            .is_none_or(|expected| expected == self.producer)
        {
            self.producer.bumped()
        } else if call.expected == self.bumped_from && !is_ongoing {
            self.producer
        } else {
            return Err(ErrorCode::PRODUCER_FENCED);
        };
        if is_ongoing {
            return Ok(Decision::AbortFirst(Transaction {
                bumped_from: call.expected,
                ..self.fence(cluster_version, now)
            }));
        }
        let Some(producer) = producer.or_rotated(call.fresh_id) else {
            return Ok(Decision::Reply(Reply::NeedsProducerId));
        };
        let next = Transaction {
            producer,
            bumped_from: call.expected,
            timeout_ms: call.timeout_ms,
            started: Timestamp::NONE,
            ..self.transition(State::Empty, now)
        };
        Ok(Decision::Write(next, Reply::Producer(Ok(producer))))
    }

    pub(super) fn add_partitions(
        &self,
        call: &AddPartitions,
        now: Timestamp,
    ) -> Result<Decision, ErrorCode> {
        self.check_producer(call.producer)?;
        if !call.producer.is_usable() {
            return Err(ErrorCode::PRODUCER_FENCED);
        }
        let contains =
            |partition: &TopicPartition| self.partitions.binary_search(partition).is_ok();
        if call.mode == AddMode::Verify {
            let codes = call.partitions.iter().map(|partition| {
                if contains(partition) {
                    ErrorCode::NONE
                } else {
                    ErrorCode::TRANSACTION_ABORTABLE
                }
            });
            return Ok(Decision::Reply(Reply::Partitions(
                call.transactional_id.clone(),
                codes.collect(),
            )));
        }
        let reply = Reply::Partitions(
            call.transactional_id.clone(),
            vec![ErrorCode::NONE; call.partitions.len()],
        );
        let is_ongoing = self.state == State::Ongoing;
        if is_ongoing && call.partitions.iter().all(contains) {
            return Ok(Decision::Reply(reply));
        }
        let mut next = Transaction {
            started: if is_ongoing { self.started } else { now },
            client_version: client_version(call.mode == AddMode::AddImplicitly),
            ..self.transition(State::Ongoing, now)
        };
        next.partitions.extend_from_slice(&call.partitions);
        next.partitions.sort();
        next.partitions.dedup();
        Ok(Decision::Write(next, reply))
    }

    pub(super) fn end(&self, call: &End, now: Timestamp) -> Result<Decision, ErrorCode> {
        if let State::Complete(outcome) = self.state
            && self.was_ended_by(call)
        {
            if outcome != call.outcome {
                return Err(ErrorCode::INVALID_TXN_STATE);
            }
            return Ok(self.repeat_end(call, now));
        }
        self.check_producer(call.producer)?;
        // A client that adds partitions implicitly cannot know whether a failed produce has begun the transaction.
        let may_be_empty = call.bumps_epoch && call.outcome == Outcome::Abort;
        let is_ongoing = self.state == State::Ongoing;
        if !is_ongoing && !may_be_empty {
            return Err(ErrorCode::INVALID_TXN_STATE);
        }
        let bumps_epoch = call.bumps_epoch && !planted(Mutation::EpochNotBumped);
        let mut next = Transaction {
            started: if is_ongoing { self.started } else { now },
            client_version: client_version(bumps_epoch),
            ..self.transition(State::Prepare(call.outcome), now)
        };
        if !bumps_epoch {
            return Ok(Decision::Write(next, Reply::Producer(Ok(self.producer))));
        }
        next.producer = self.producer.bumped();
        next.bumped_from = Some(self.producer);
        let Some(successor) = next.producer.or_rotated(call.fresh_id) else {
            return Ok(Decision::Reply(Reply::NeedsProducerId));
        };
        next.next_id = (successor != next.producer).then_some(successor.id);
        Ok(Decision::Write(next, Reply::Producer(Ok(successor))))
    }

    /// Whether `call` is about the transaction that has completed.
    fn was_ended_by(&self, call: &End) -> bool {
        if !call.bumps_epoch {
            return call.producer == self.producer;
        }
        let was_rotated = call.producer.id == self.previous_id
            && call.producer.epoch == CLIENT_EPOCH_MAX
            && self.producer.epoch.0 == 0;
        was_rotated || call.producer.bumped() == self.producer
    }

    /// A timeout at the last epoch leaves no usable one, so the producer id is rotated when the client returns.
    fn repeat_end(&self, call: &End, now: Timestamp) -> Decision {
        match self.producer.or_rotated(call.fresh_id) {
            None => Decision::Reply(Reply::NeedsProducerId),
            Some(producer) if producer == self.producer => {
                Decision::Reply(Reply::Producer(Ok(producer)))
            }
            Some(producer) => {
                let next = Transaction {
                    producer,
                    ..self.transition(self.state, now)
                };
                Decision::Write(next, Reply::Producer(Ok(producer)))
            }
        }
    }

    /// Aborts the ongoing transaction with a higher epoch, so that its partitions reject the producer's late batches.
    pub(super) fn fence(&self, cluster_version: i16, now: Timestamp) -> Transaction {
        debug_assert_eq!(self.state, State::Ongoing);
        let bumps_epoch = cluster_version >= EPOCH_BUMP_VERSION && self.producer.is_usable();
        Transaction {
            producer: self.producer.bumped(),
            bumped_from: bumps_epoch.then_some(self.producer),
            client_version: client_version(bumps_epoch),
            ..self.transition(State::Prepare(Outcome::Abort), now)
        }
    }

    /// The state after all markers are written, if the transaction is prepared.
    pub(super) fn completed(&self, now: Timestamp) -> Option<Transaction> {
        let State::Prepare(outcome) = self.state else {
            return None;
        };
        Some(Transaction {
            producer: self.next_id.map_or(self.producer, Producer::first),
            ..self.transition(State::Complete(outcome), now)
        })
    }

    /// The time after which an ongoing transaction is aborted.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        let times_out = self.state == State::Ongoing && self.timeout_ms != NO_TIMEOUT;
        times_out.then(|| Timestamp(self.started.0.saturating_add(self.timeout_ms.into())))
    }

    pub(super) fn has_expired(&self, now: Timestamp, expiration_ms: i64) -> bool {
        matches!(self.state, State::Empty | State::Complete(_))
            && now.0.saturating_sub(self.updated.0) >= expiration_ms
    }

    pub(super) fn describe(&self) -> Described {
        Described {
            producer: self.producer,
            state: self.state,
            timeout_ms: self.timeout_ms,
            started: self.started,
            partitions: self.partitions.clone(),
        }
    }

    fn check_producer(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if producer.epoch != self.producer.epoch {
            Err(ErrorCode::PRODUCER_FENCED)
        } else {
            Ok(())
        }
    }

    fn transition(&self, state: State, now: Timestamp) -> Transaction {
        Transaction {
            previous_id: self.producer.id,
            next_id: None,
            state,
            partitions: match state {
                State::Ongoing | State::Prepare(_) => self.partitions.clone(),
                State::Empty | State::Complete(_) => Vec::new(),
            },
            updated: now,
            ..*self
        }
    }
}

fn client_version(bumps_epoch: bool) -> i16 {
    if bumps_epoch { EPOCH_BUMP_VERSION } else { 0 }
}
