//! Random operations on an [`AppendQueue`] and on a model, which keeps a row for each arrival and never moves one.

use super::*;
use crate::batch::{HEADER_BYTES, Header, TimestampType};
use crate::random::Random;
use crate::shard::data::waiters::{Acks, Place};
use crate::types::Timestamp;
use millstream_model::fixtures::test_partition;

const PAUSES: [PauseReason; 2] = [PauseReason::RemoteTierCheck, PauseReason::DirectorySwitch];
const GZIP: i16 = 1;
const TRANSACTIONAL: i16 = 0x10;

#[derive(Clone, Copy, PartialEq, Debug)]
enum State {
    Validating(ValidationId),
    AwaitingIds(ValidationId),
    Valid,
    Faulty,
    Paused(PauseReason),
    Left,
}

/// An arrival. Its index in [`World::rows`] is its number, which its recipient and its records carry too.
#[derive(Clone, Copy)]
struct Row {
    state: State,
    is_compressed: bool,
    /// A transactional producer, whose epoch is 1.
    producer: Option<ProducerId>,
    cancellation: Option<ErrorCode>,
}

struct World {
    random: Random,
    queue: AppendQueue,
    rows: Vec<Row>,
    ids: u64,
}

fn recipient(number: usize) -> Recipient {
    let (gather, index) = (number as u64, 0);
    Recipient {
        place: Place::Gathered { gather, index },
        acks: Acks::Leader,
    }
}

fn number_of(recipient: Recipient) -> usize {
    match recipient.place {
        Place::Gathered { gather, .. } => gather as usize,
        _ => unreachable!(),
    }
}

fn records(number: usize, row: Row) -> Records {
    let header = Header {
        attributes: (GZIP * i16::from(row.is_compressed))
            | row.producer.map_or(0, |_| TRANSACTIONAL),
        producer_id: row.producer.unwrap_or(ProducerId(0)),
        producer_epoch: ProducerEpoch(1),
        ..Header::decode(&[0; HEADER_BYTES])
    };
    let checked = Checked {
        header,
        size: HEADER_BYTES,
        max_timestamp: Timestamp(0),
        timestamp_type: TimestampType::CreateTime,
        has_doubtful_times: false,
    };
    let pieces = Pieces::from(&number.to_be_bytes()[..]);
    Records { checked, pieces }
}

fn number_in(records: &Records) -> usize {
    usize::from_be_bytes(records.pieces.to_vec().try_into().unwrap())
}

impl World {
    fn new(seed: u64) -> World {
        World {
            random: Random::new(seed),
            queue: AppendQueue::default(),
            rows: Vec::new(),
            ids: 0,
        }
    }

    fn is_heads(&mut self) -> bool {
        self.random.below(2) == 0
    }

    fn find(&self, state: State) -> Option<usize> {
        self.rows.iter().position(|row| row.state == state)
    }

    fn head(&self) -> Option<usize> {
        self.rows.iter().position(|row| row.state != State::Left)
    }

    /// One of the latest ids, whose validation may have ended, or the next one.
    fn some_id(&mut self) -> ValidationId {
        ValidationId((self.ids + 1).saturating_sub(self.random.below(6)))
    }

    fn arrive(&mut self, state: State) -> (QueuedBatch, Records) {
        let row = Row {
            state,
            is_compressed: self.is_heads(),
            producer: (self.is_heads() && !matches!(state, State::Paused(_)))
                .then(|| ProducerId(self.random.below(2) as i64)),
            cancellation: None,
        };
        let number = self.rows.len();
        self.rows.push(row);
        let records = records(number, row);
        let batch = QueuedBatch::new(recipient(number), &records.checked);
        (batch, records)
    }

    fn complete(&mut self, id: ValidationId) {
        let (number, is_valid) = (self.find(State::Validating(id)), self.is_heads());
        let result = match number {
            Some(number) if is_valid => Ok(records(number, self.rows[number])),
            _ => Err(Fault::NoBatch),
        };
        let completed = self.queue.complete(id, result);
        assert_eq!(completed, number.map(|it| self.rows[it].is_compressed));
        if let Some(number) = number {
            self.rows[number].state = if is_valid {
                State::Valid
            } else {
                State::Faulty
            };
        }
    }

    fn remove(&mut self, id: ValidationId) {
        let number = self.find(State::Validating(id));
        assert_eq!(self.queue.remove(id).map(number_of), number);
        if let Some(number) = number {
            self.rows[number].state = State::Left;
        }
    }

    fn await_ids(&mut self, id: ValidationId) {
        let (number, Some(first)) = (self.find(State::Validating(id)), self.rows.first()) else {
            return;
        };
        let records = number.map_or(records(0, *first), |it| records(it, self.rows[it]));
        assert_eq!(self.queue.await_schema_ids(id, records), number.is_some());
        if let Some(number) = number {
            self.rows[number].state = State::AwaitingIds(id);
        }
    }

    fn end_lookup(&mut self, id: ValidationId) {
        let number = self.find(State::AwaitingIds(id));
        assert_eq!(
            self.queue.resume_validation(id).as_ref().map(number_in),
            number
        );
        if let Some(number) = number {
            self.rows[number].state = State::Validating(id);
        }
    }

    fn resume(&mut self, reason: PauseReason) {
        let head = self
            .head()
            .filter(|it| self.rows[*it].state == State::Paused(reason));
        assert_eq!(self.queue.is_paused_by(reason), head.is_some());
        assert_eq!(self.queue.resume(reason), head.is_some());
        if let Some(head) = head {
            self.rows[head].state = State::Left;
        }
    }

    fn write_marker(&mut self) {
        let marker = TxnMarker {
            producer_id: ProducerId(self.random.below(2) as i64),
            producer_epoch: ProducerEpoch(self.random.below(3) as i16),
            coordinator_epoch: 0,
            is_commit: true,
            transaction_version: 1,
        };
        self.queue.on_marker(&marker);
        for row in &mut self.rows {
            row.cancellation = match marker.producer_epoch.0 {
                _ if row.producer != Some(marker.producer_id) => continue,
                0 => continue,
                1 => Some(ErrorCode::INVALID_TXN_STATE),
                _ => Some(ErrorCode::INVALID_PRODUCER_EPOCH),
            };
        }
    }

    /// Only the oldest arrival that has not left may leave, with its own records and its latest cancellation.
    fn pop(&mut self) -> Option<ReadyBatch> {
        let head = self
            .head()
            .filter(|it| matches!(self.rows[*it].state, State::Valid | State::Faulty));
        let ready = self.queue.pop_ready();
        assert_eq!(
            ready.as_ref().map(|it| number_of(it.batch.recipient())),
            head
        );
        let (ready, row) = (ready?, &mut self.rows[head?]);
        let number = ready.result.as_ref().ok().map(number_in);
        assert_eq!(number, head.filter(|_| row.state == State::Valid));
        assert_eq!(ready.batch.cancellation(), row.cancellation);
        row.state = State::Left;
        Some(ready)
    }

    /// Parks the ready batches and two new ones, as a closed log does, and ends the switch either way.
    fn switch(&mut self) {
        let before = self.rows.clone();
        let mut parked = Vec::new();
        while let Some(ready) = self.pop() {
            parked.push(number_of(ready.batch.recipient()));
            self.queue.park(ready);
        }
        let later = [usize::MAX - 1, usize::MAX];
        for number in later {
            let part = ProducePart {
                index: 0,
                partition: test_partition(1, 0),
                records: Pieces::default(),
            };
            (self.queue).park_unvalidated(Unvalidated::Plain(recipient(number), part, 9));
        }
        self.check();
        // A log reopens only after its queue has run empty.
        let unvalidated = if self.head().is_none() && self.is_heads() {
            self.rows = before;
            self.queue.unpark()
        } else {
            let taken = self.queue.take_parked();
            let numbers = taken
                .validated
                .iter()
                .map(|it| number_of(it.batch.recipient()));
            assert_eq!(Vec::from_iter(numbers), parked);
            taken.unvalidated
        };
        assert!(
            unvalidated
                .iter()
                .map(|it| number_of(it.recipient()))
                .eq(later)
        );
    }

    fn check(&self) {
        assert_eq!(self.queue.is_empty(), self.head().is_none());
        for producer in [0, 1].map(ProducerId) {
            let is_queued = |row: &Row| row.state != State::Left && row.producer == Some(producer);
            let expected = self.rows.iter().any(is_queued);
            assert_eq!(self.queue.has_transactional_batch(producer), expected);
        }
    }

    fn step(&mut self) {
        let (id, reason) = (self.some_id(), PAUSES[usize::from(self.is_heads())]);
        match self.random.below(32) {
            0..3 => {
                let (batch, records) = self.arrive(State::Valid);
                self.queue.push_ready(batch, records);
            }
            3..5 => {
                self.ids += 1;
                let id = ValidationId(self.ids);
                let (batch, _) = self.arrive(State::Validating(id));
                self.queue.push_validating(id, batch);
            }
            5 => {
                self.arrive(State::Paused(reason));
                self.queue.pause(reason);
            }
            6 => {
                let error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
                self.queue.cancel_all(error);
                (self.rows.iter_mut()).for_each(|row| row.cancellation = Some(error));
            }
            7 => self.write_marker(),
            8..10 => self.remove(id),
            10..12 => self.switch(),
            12..14 => self.await_ids(id),
            14..17 => self.end_lookup(id),
            17..21 => self.resume(reason),
            21..27 => self.complete(id),
            _ => drop(self.pop()),
        }
        self.check();
    }

    /// Ends every wait.
    fn drain(&mut self) {
        while let Some(head) = self.head() {
            match self.rows[head].state {
                State::Validating(id) => self.complete(id),
                State::AwaitingIds(id) => self.end_lookup(id),
                State::Paused(reason) => self.resume(reason),
                _ => drop(self.pop()),
            }
        }
        self.check();
    }
}

#[test]
fn every_batch_leaves_once_in_arrival_order_and_none_passes_a_blocked_head() {
    for seed in 0..300 {
        let mut world = World::new(seed);
        for _ in 0..4 {
            (0..60).for_each(|_| world.step());
            world.drain();
        }
    }
}
