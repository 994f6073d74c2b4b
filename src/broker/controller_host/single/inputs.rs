//! The requests and lost brokers that the controller has yet to decide.
//!
//! Brokers go before clients, because a heartbeat extends its session only when it is decided. A broker's loss keeps its place
//! among the brokers' requests: an earlier heartbeat would otherwise unfence the broker again.

use crate::controller::Loss;
use crate::controller::admin::AdminAsk;
use crate::types::{NodeId, ReturnTo};
use std::collections::VecDeque;

type Request = (ReturnTo, AdminAsk);
/// A broker, its epoch, and how it was lost.
type LostBroker = (NodeId, i64, Loss);

#[derive(Default)]
pub(super) struct Inputs {
    of_brokers: VecDeque<BrokerInput>,
    of_clients: VecDeque<Request>,
}

enum BrokerInput {
    Request(Request),
    Loss(LostBroker),
}

impl Inputs {
    pub(super) fn push_request(&mut self, request: Request) {
        match request.1 {
            AdminAsk::Broker(_) => self.of_brokers.push_back(BrokerInput::Request(request)),
            _ => self.of_clients.push_back(request),
        }
    }

    pub(super) fn push_loss(&mut self, lost: LostBroker) {
        let is_same = |it: &BrokerInput| matches!(it, BrokerInput::Loss(it) if *it == lost);
        if !self.of_brokers.iter().any(is_same) {
            self.of_brokers.push_back(BrokerInput::Loss(lost));
        }
    }

    /// Returns a request that was taken but not decided.
    pub(super) fn put_back(&mut self, request: Request) {
        match request.1 {
            AdminAsk::Broker(_) => self.of_brokers.push_front(BrokerInput::Request(request)),
            _ => self.of_clients.push_front(request),
        }
    }

    /// The next request, and the losses that precede it.
    pub(super) fn take_turn(&mut self) -> (Vec<LostBroker>, Option<Request>) {
        let mut losses = Vec::new();
        while let Some(input) = self.of_brokers.pop_front() {
            match input {
                BrokerInput::Loss(lost) => losses.push(lost),
                BrokerInput::Request(request) => return (losses, Some(request)),
            }
        }
        (losses, self.of_clients.pop_front())
    }

    pub(super) fn has_requests(&self) -> bool {
        let is_request = |it: &BrokerInput| matches!(it, BrokerInput::Request(_));
        !self.of_clients.is_empty() || self.of_brokers.iter().any(is_request)
    }

    pub(super) fn has_losses(&self) -> bool {
        (self.of_brokers.iter()).any(|it| matches!(it, BrokerInput::Loss(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::brokers::BrokerAsk;
    use crate::types::{Desk, ShardId};

    #[test]
    fn heartbeats_overtake_clients_and_losses_overtake_no_heartbeat() {
        let from = |ticket| ReturnTo {
            ticket,
            ..Desk::Cluster.of(ShardId(0))
        };
        let heartbeat = || AdminAsk::Broker(BrokerAsk::Beat(Default::default()));
        let mut inputs = Inputs::default();
        inputs.push_request((from(1), AdminAsk::ProducerId));
        inputs.push_request((from(2), AdminAsk::ProducerId));
        let (_, undecided) = inputs.take_turn();
        inputs.push_request((from(3), heartbeat()));
        for _ in 0..2 {
            inputs.push_loss((NodeId(7), 1, Loss::Unreachable));
        }
        inputs.push_request((from(4), heartbeat()));
        inputs.put_back(undecided.unwrap());

        let turns = [(); 4].map(|()| {
            let (losses, request) = inputs.take_turn();
            (losses.len(), request.unwrap().0.ticket)
        });
        assert_eq!(turns, [(0, 3), (1, 4), (0, 1), (0, 2)]);
        assert!(!inputs.has_requests() && !inputs.has_losses());
    }
}
