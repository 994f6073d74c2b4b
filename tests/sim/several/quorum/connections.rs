//! A client's connections to the listeners of all nodes.

use super::ledger::Ledger;
use crate::conversation::{Answer, Conversation, News};
use crate::history::History;
use crate::network::Told;
use crate::several::cluster::{CONTROLLER_PORT, SASL_PORT, listeners};
use crate::several::plan::Plan;
use crate::world::Stage;
use std::net::SocketAddr;

/// How many election timeouts a client waits for a response: long enough for a deposed leader to notice.
const PATIENCE_TIMEOUTS: u64 = 4;

/// The connection to one listener. `T` is what the client remembers of a request.
pub struct Connection<T> {
    machine: usize,
    address: SocketAddr,
    pub conversation: Conversation<T>,
}

impl<T> Connection<T> {
    pub fn is_controller(&self) -> bool {
        self.address.port() == CONTROLLER_PORT
    }
}

pub struct Connections<T> {
    all: Vec<Connection<T>>,
    /// The one that has responded last, unless that was an error. It may lead to a deposed leader.
    preferred: Option<usize>,
    patience_us: u64,
    excuses: History,
}

impl<T> Connections<T> {
    pub fn new(name: &str, plan: &Plan, includes_brokers: bool) -> Connections<T> {
        let all = (0..plan.machines.len()).flat_map(|machine| {
            let listeners = listeners(plan, machine)
                .into_iter()
                .filter(|(_, address)| address.port() != SASL_PORT);
            listeners.map(move |(_, address)| Connection {
                machine,
                address,
                conversation: Conversation::new(name.to_owned()),
            })
        });
        let mut excuses = History::new();
        // Nodes are shut down, too.
        excuses.stopped_us = u64::MAX;
        Connections {
            all: all
                .filter(|connection| includes_brokers || connection.is_controller())
                .collect(),
            preferred: None,
            patience_us: PATIENCE_TIMEOUTS * plan.timeout_us,
            excuses,
        }
    }

    /// An open connection with fewer requests than that in flight: mostly to a leader, else to any node.
    pub fn pick(
        &mut self,
        in_flight_max: usize,
        ledger: &Ledger,
        stage: &mut Stage<'_>,
    ) -> Option<&mut Connection<T>> {
        for Connection { conversation, .. } in &mut self.all {
            if conversation.is_late(stage, self.patience_us) {
                conversation.close(stage.random.one_in(2), stage);
            }
        }
        let leader = self.all.iter().position(|connection| {
            connection.machine == ledger.leader && connection.is_controller()
        });
        let any = stage.random.below(self.all.len() as u64) as usize;
        let first = stage.random.one_in(5).then_some(any);
        let index = [first, self.preferred, leader, Some(any)]
            .into_iter()
            .flatten()
            .find(|index| {
                let Connection {
                    machine,
                    address,
                    conversation,
                } = &mut self.all[*index];
                conversation.open_to(*address, stage);
                conversation.is_open()
                    && conversation.unanswered() < in_flight_max
                    && !ledger.foreign.contains(machine)
            })?;
        Some(&mut self.all[index])
    }

    /// Whether no request is in flight.
    pub fn is_idle(&self) -> bool {
        self.all
            .iter()
            .all(|connection| connection.conversation.unanswered() == 0)
    }

    /// Hands each response to `handle`, which returns whether it was a success.
    pub fn told(
        &mut self,
        told: Told,
        stage: &mut Stage<'_>,
        mut handle: impl FnMut(&Answer<T>) -> bool,
    ) {
        let Some(index) = self
            .all
            .iter()
            .position(|connection| connection.conversation.is_about(&told))
        else {
            return;
        };
        let conversation = &mut self.all[index].conversation;
        let (news, answers) = conversation.told(told, stage, &self.excuses);
        if news == News::Over {
            self.preferred.take_if(|preferred| *preferred == index);
        }
        for answer in &answers {
            self.preferred = handle(answer).then_some(index);
        }
    }
}
