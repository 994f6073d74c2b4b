//! A transactional producer, and the client that delivers its delayed and repeated requests.

use super::client::{Context, Response, Script};
use super::history::{Fate, Transaction};
use super::request::{Action, NO_PRODUCER, Request, TIMEOUT_MS};
use crate::history::RecordId;
use crate::several::ledger::Phase;
use crate::several::plan::Plan;
use millstream::wire::ErrorCode;
use std::collections::{BTreeMap, VecDeque};

/// What a producer may get after a timeout or a rival has aborted its transaction, or from a deposed broker.
const FATAL: [ErrorCode; 6] = [
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::TRANSACTION_ABORTABLE,
];

/// See the module.
pub struct Producer {
    /// The request in flight, or the next one.
    request: Request,
    /// The actions after it.
    remaining: VecDeque<Action>,
    /// A second instance with the same transactional id, which stops with the faults.
    is_rival: bool,
    partitions: i32,
    sequences: BTreeMap<i32, i32>,
    transaction: usize,
    /// A request of this epoch may arrive late.
    has_stray_request: bool,
    paused_until_us: u64,
}

impl Producer {
    /// An instance that has no producer id yet.
    pub fn new(worker: u32, bumps_epoch: bool, is_rival: bool, plan: &Plan) -> Producer {
        Producer {
            request: Request {
                worker,
                producer: NO_PRODUCER,
                bumps_epoch,
                action: Action::Init,
            },
            remaining: VecDeque::new(),
            is_rival,
            partitions: plan.partitions,
            sequences: BTreeMap::new(),
            transaction: 0,
            has_stray_request: false,
            paused_until_us: 0,
        }
    }

    fn plan_transaction(&mut self, context: &mut Context<'_, '_>) {
        let random = &mut *context.stage.random;
        self.transaction = context.history.transactions.len();
        let (records, has_offset) = (random.between(1, 3), random.one_in(2));
        for number in 0..records {
            let partition = random.below(self.partitions as u64) as i32;
            if !self.request.bumps_epoch {
                self.remaining.push_back(Action::AddPartition(partition));
            }
            let sequence = self.sequences.entry(partition).or_default();
            let id = RecordId {
                producer: self.transaction as u32,
                number,
            };
            self.remaining
                .push_back(Action::Produce(partition, *sequence, id));
            *sequence += 1;
        }
        if has_offset {
            if !self.request.bumps_epoch {
                self.remaining.push_back(Action::AddOffsets);
            }
            self.remaining
                .push_back(Action::CommitOffset(self.transaction as i64));
        }
        let abort_one_in = if context.history.aborts_often { 2 } else { 5 };
        self.remaining.push_back(if random.one_in(abort_one_in) {
            Action::Abort
        } else {
            Action::Commit
        });
        context.history.transactions.push(Transaction {
            worker: self.request.worker,
            unread: (0..records).collect(),
            has_offset,
            fate: Fate::Uncommitted,
        });
    }

    fn advance(&mut self, context: &mut Context<'_, '_>) {
        if self.remaining.is_empty() {
            if self.has_stray_request && !self.request.bumps_epoch {
                return self.restart(self.request.producer, 300_000, context);
            }
            self.plan_transaction(context);
            // The other transactions race with the markers of their predecessor.
            if context.stage.random.one_in(2) {
                self.pause(400_000, context);
            }
        }
        self.request.action = self
            .remaining
            .pop_front()
            .expect("a transaction has actions");
        if context.ledger.phase == Phase::Running {
            self.misbehave(context);
        }
        self.poll(context);
    }

    fn misbehave(&mut self, context: &mut Context<'_, '_>) {
        let is_write = matches!(
            self.request.action,
            Action::Produce(..) | Action::CommitOffset(_)
        );
        match context.stage.random.below(200) {
            0 => self.pause(2_000 * TIMEOUT_MS as u64, context),
            1..=2 => self.restart(NO_PRODUCER, 300_000, context),
            3..=4 => self.restart(self.request.producer, 1, context),
            5..=16 if is_write => {
                self.delay_request(context);
                self.remaining.clear();
                self.request.action = Action::Abort;
            }
            17..=32 => self.delay_request(context),
            _ => {}
        }
    }

    fn delay_request(&mut self, context: &mut Context<'_, '_>) {
        self.note_commit(context);
        self.has_stray_request = true;
        let due_us = context.stage.now_us + context.stage.random.magnitude(1_000, 1_000_000);
        context.history.delayed.push((due_us, self.request));
    }

    fn note_commit(&self, context: &mut Context<'_, '_>) {
        if self.request.action == Action::Commit {
            let fate = &mut context.history.transactions[self.transaction].fate;
            if *fate == Fate::Uncommitted {
                *fate = Fate::InDoubt;
            }
        }
    }

    /// Abandons the transaction, and asks for a new epoch as `producer`.
    fn restart(&mut self, producer: (i64, i16), pause_us_max: u64, context: &mut Context<'_, '_>) {
        self.remaining.clear();
        (self.request.producer, self.request.action) = (producer, Action::Init);
        self.pause(pause_us_max, context);
    }

    fn pause(&mut self, us_max: u64, context: &mut Context<'_, '_>) {
        self.paused_until_us = context.stage.now_us + context.stage.random.below(us_max);
    }
}

impl Script for Producer {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        // A finished worker leaves its last transaction to the timeout.
        let is_finished = !context.history.unfinished.contains(&self.request.worker)
            && matches!(
                self.request.action,
                Action::Commit | Action::Abort | Action::Init
            );
        let has_stopped = is_finished || self.is_rival && context.ledger.phase == Phase::Finishing;
        if context.history.is_set_up
            && !has_stopped
            && self.paused_until_us <= context.stage.now_us
            && !context.is_idle()
            && self.request.send(context)
        {
            self.note_commit(context);
        }
    }

    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let (error, producer) = self.request.result(response, context);
        if context.retries(error) {
            return;
        }
        if !error.is_none() {
            assert!(FATAL.contains(&error), "{:?}: {error:?}", self.request);
            context.count("fenced producers");
            return self.restart(
                NO_PRODUCER,
                if self.is_rival { 4_000_000 } else { 500_000 },
                context,
            );
        }
        match self.request.action {
            Action::Commit => {
                context.count("commits");
                context.history.transactions[self.transaction].fate = Fate::Committed;
                if context.ledger.phase == Phase::Finishing {
                    context.history.unfinished.remove(&self.request.worker);
                }
            }
            Action::Abort => context.count("aborts"),
            _ => {}
        }
        if std::mem::replace(&mut self.request.producer, producer) != producer {
            self.sequences.clear();
            self.has_stray_request = false;
        }
        self.advance(context);
    }

    fn on_disconnect(&mut self) {
        self.has_stray_request = true;
    }
}

/// Sends each delayed request once.
#[derive(Default)]
pub struct Replayer {
    in_flight: Option<Request>,
}

impl Script for Replayer {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        for index in 0..context.history.delayed.len() {
            let (due_us, request) = context.history.delayed[index];
            if due_us <= context.stage.now_us && request.send(context) {
                context.history.delayed.swap_remove(index);
                self.in_flight = Some(request);
                return;
            }
        }
    }

    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let request = self.in_flight.take().expect("a request was sent");
        let (error, _) = request.result(response, context);
        if !error.is_none() && !context.retries(error) {
            assert!(FATAL.contains(&error), "late {request:?}: {error:?}");
            context.count("late requests rejected");
        }
    }
}
