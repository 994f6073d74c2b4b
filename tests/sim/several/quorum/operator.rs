//! Removes and adds voters, the leader too. While the cluster heals, it adds every controller that is no voter.

use super::connections::Connections;
use super::ledger::Ledger;
use crate::conversation::Answer;
use crate::network::Told;
use crate::several::plan::{Plan, Theme};
use crate::world::{Actor, Stage};
use millstream::types::NodeId;
use millstream::wire::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, ErrorCode, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
};
use std::cell::RefCell;
use std::rc::Rc;

const EXPECTED_ERRORS: [ErrorCode; 5] = [
    ErrorCode::NOT_CONTROLLER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::DUPLICATE_VOTER,
    ErrorCode::VOTER_NOT_FOUND,
    ErrorCode::INVALID_REQUEST,
];

/// The node of a request, and the index of the set of voters at which it was sent.
type Request = (NodeId, usize);

pub struct Operator {
    voters: usize,
    timeout_us: u64,
    removes: bool,
    connections: Connections<Request>,
    ledger: Rc<RefCell<Ledger>>,
}

impl Operator {
    /// Only for clusters whose voters change on request: in all others, a lost voter has to return without one.
    pub fn new(plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Option<Operator> {
        let removes = plan.theme == Theme::Membership;
        (removes || (plan.theme == Theme::Growth && !plan.is_static)).then(|| Operator {
            voters: plan.voters,
            timeout_us: plan.timeout_us,
            removes,
            connections: Connections::new("operator", plan, true),
            ledger,
        })
    }

    fn send(&mut self, stage: &mut Stage<'_>) {
        let ledger = self.ledger.borrow();
        let Some(voters) = ledger.voter_sets.last() else {
            return;
        };
        let nodes = (1..=self.voters as i32).map(NodeId);
        let missing: Vec<_> = nodes.filter(|node| !voters.contains(node)).collect();
        let is_removal =
            self.removes && !ledger.is_healing && (missing.is_empty() || stage.random.one_in(3));
        let node = match is_removal {
            true if stage.random.one_in(3) => NodeId(ledger.leader as i32 + 1),
            true => *stage.random.pick(voters),
            false if missing.is_empty() => return,
            false => *stage.random.pick(&missing),
        };
        let Some(connection) = self.connections.pick(1, &ledger, stage) else {
            return;
        };
        let what = (node, ledger.voter_sets.len() - 1);
        if is_removal {
            let request = RemoveRaftVoterRequest {
                voter_id: node.0,
                ..Default::default()
            };
            connection.conversation.ask(stage, 0, &request, 0, what);
        } else {
            let request = AddRaftVoterRequest {
                voter_id: node.0,
                timeout_ms: (2 * self.timeout_us / 1_000) as i32,
                ..Default::default()
            };
            connection.conversation.ask(stage, 1, &request, 0, what);
        }
    }
}

/// Returns whether the change is acknowledged.
fn on_response(answer: &Answer<Request>, ledger: &mut Ledger) -> bool {
    let is_addition = answer.asked.key == ApiKey::ADD_RAFT_VOTER;
    let error = if is_addition {
        answer.body::<AddRaftVoterResponse<'_>>().error_code
    } else {
        answer.body::<RemoveRaftVoterResponse<'_>>().error_code
    };
    if !error.is_none() {
        assert!(
            EXPECTED_ERRORS.contains(&error),
            "{}: {}",
            answer.asked.key.name(),
            error.name()
        );
        return false;
    }
    let (node, since) = answer.asked.what;
    let sets = &ledger.voter_sets[since..];
    assert!(
        sets.iter()
            .any(|voters| voters.contains(&node) == is_addition),
        "{} of node {node} is acknowledged, but the voters were {sets:?}",
        answer.asked.key.name()
    );
    ledger.count(if is_addition {
        "added voters"
    } else {
        "removed voters"
    });
    true
}

impl Actor for Operator {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        self.connections.told(told, stage, |answer| {
            on_response(answer, &mut self.ledger.borrow_mut())
        });
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        self.send(stage);
        let pause_us = stage
            .random
            .magnitude(self.timeout_us / 16, 2 * self.timeout_us);
        stage.after(pause_us, 0);
    }
}
