//! Runs a script with one request in flight. It stays with a leader until that fails it, so it also talks to deposed
//! ones.

use super::history::History;
use crate::conversation::Answer;
use crate::network::Told;
use crate::several::TOPIC;
use crate::several::brokers::{Brokers, Heard, Question};
use crate::several::ledger::Ledger;
use crate::several::plan::Plan;
use crate::world::{Actor, Stage};
use millstream::batch::verify;
use millstream::types::PartitionIndex;
use millstream::wire::{Body, ErrorCode};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

const TICK_US_MAX: u64 = 120_000;

/// The errors after which clients repeat a request.
const RETRIABLE: [ErrorCode; 10] = [
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
];

/// A broker's response.
pub type Response = Answer<Question<()>>;
/// A topic and a partition.
pub type Target = (&'static str, i32);

/// The behaviour of one client.
pub trait Script {
    /// No request is in flight: it may send one.
    fn poll(&mut self, context: &mut Context<'_, '_>);
    /// The response to its request.
    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>);
    /// Its request gets no response, and may still take effect.
    fn on_disconnect(&mut self) {}
}

/// What a script works with.
pub struct Context<'a, 'stage> {
    /// Time and chance.
    pub stage: &'a mut Stage<'stage>,
    /// The cluster's metadata and the run's counts.
    pub ledger: &'a mut Ledger,
    /// What all scripts have done and seen.
    pub history: &'a mut History,
    router: &'a mut Router,
}

struct Router {
    brokers: Brokers<()>,
    leaders: BTreeMap<Target, i32>,
    in_flight: Option<i32>,
}

impl Context<'_, '_> {
    /// The leader and its epoch according to the controller.
    pub fn leader(&self, (topic, index): Target) -> Option<(i32, i32)> {
        let partition = self
            .ledger
            .image
            .topic(topic)?
            .partitions
            .get(&PartitionIndex(index))?;
        (partition.leader.0 > 0).then_some((partition.leader.0, partition.leader_epoch.0))
    }

    /// Sends a request to the last known leader if it is connected, and returns its id.
    pub fn send<'b>(&mut self, target: Target, version: i16, body: &impl Body<'b>) -> Option<i32> {
        let known = self.router.leaders.get(&target).copied();
        let node = known.or(self.leader(target).map(|(node, _)| node))?;
        self.router.leaders.insert(target, node);
        self.send_to(node, version, body)
    }

    /// Sends a request to a broker if it is connected, and returns its id.
    pub fn send_to<'b>(&mut self, node: i32, version: i16, body: &impl Body<'b>) -> Option<i32> {
        self.router.brokers.asked(node, self.stage)?;
        self.router
            .brokers
            .ask(node, self.stage, version, body, (0, ()));
        self.router.in_flight = Some(node);
        Some(node)
    }

    /// Whether the error is retriable, in which case the leaders are looked up again.
    pub fn retries(&mut self, error: ErrorCode) -> bool {
        let is_retriable = RETRIABLE.contains(&error)
            || self.history.has_damage && error == ErrorCode::CORRUPT_MESSAGE;
        if is_retriable {
            self.router.leaders.clear();
        }
        is_retriable
    }

    /// Whether a batch that was fetched from an uncompacted log may be the one at `offset` after damage. The CRC does not
    /// cover its base offset.
    pub fn is_damaged(&self, batch: &[u8], offset: i64) -> bool {
        self.history.has_damage && !verify(batch).is_ok_and(|header| header.base_offset.0 == offset)
    }

    /// Whether a client that makes load skips this turn.
    pub fn is_idle(&mut self) -> bool {
        let percent = self.history.idle_percent;
        percent > 0 && self.stage.random.percent(percent)
    }

    /// Counts one event.
    pub fn count(&mut self, kind: &'static str) {
        self.ledger.counts.add(kind, 1);
    }
}

/// See the module.
pub struct Client {
    script: Box<dyn Script>,
    router: Router,
    ledger: Rc<RefCell<Ledger>>,
    history: Rc<RefCell<History>>,
}

impl Client {
    /// A client without connections.
    pub fn new(
        script: Box<dyn Script>,
        plan: &Plan,
        ledger: Rc<RefCell<Ledger>>,
        history: Rc<RefCell<History>>,
    ) -> Client {
        let router = Router {
            brokers: Brokers::new("transactions", plan, TOPIC),
            leaders: BTreeMap::new(),
            in_flight: None,
        };
        Client {
            script,
            router,
            ledger,
            history,
        }
    }

    fn resume(&mut self, response: Option<&Response>, stage: &mut Stage<'_>) {
        let (ledger, history) = (
            &mut *self.ledger.borrow_mut(),
            &mut *self.history.borrow_mut(),
        );
        self.router.in_flight = None;
        let mut context = Context {
            stage,
            ledger,
            history,
            router: &mut self.router,
        };
        match response {
            Some(response) => self.script.on_response(response, &mut context),
            None => self.script.poll(&mut context),
        }
    }

    fn on_disconnect(&mut self, node: i32) {
        self.router.leaders.retain(|_, leader| *leader != node);
        if self
            .router
            .in_flight
            .take_if(|asked| *asked == node)
            .is_some()
        {
            self.script.on_disconnect();
        }
    }
}

impl Actor for Client {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let heard = self
            .router
            .brokers
            .told(told, stage, &mut self.ledger.borrow_mut());
        for event in heard {
            match event {
                Heard::Answer(response) => self.resume(Some(&response), stage),
                Heard::Lost(node) => self.on_disconnect(node),
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        for node in self.router.brokers.give_late_ones_up(stage) {
            self.on_disconnect(node);
        }
        if self.router.in_flight.is_none() && !self.history.borrow().is_paused {
            self.resume(None, stage);
        }
        let wait_us = stage.random.between(1_000, TICK_US_MAX);
        stage.after(wait_us, 0);
    }
}
