//! One turn of a quorum's active controller, from its requests to entries that can be proposed. It runs off the shard
//! unless it is routine.

use crate::config::BrokerConfig;
use crate::controller::active::{ActiveController, Then, replay_decided};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::controller::brokers::{BrokerAnswer, BrokerAsk};
use crate::controller::{Loss, Record};
use crate::limits;
use crate::metadata::Broker;
use crate::types::{LeaderEpoch, NodeId, Now, Offset, ReturnTo};
use crate::wire::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;

/// Clients' changes wait while this many records are uncommitted. Brokers' requests never do.
pub(super) const UNCOMMITTED_RECORDS_MAX: i64 = 5 * limits::METADATA_BATCH_RECORDS_MAX as i64;

/// What concerns a broker. The order matters, because a heartbeat refutes an earlier loss.
pub(super) enum BrokerInput {
    Request {
        from: ReturnTo,
        ask: AdminAsk,
        /// It is the registration of a process that the quorum sees running as that node.
        is_confirmed: bool,
    },
    Loss(NodeId, i64, Loss),
}

/// What the controller is to decide.
pub(super) struct Turn {
    pub(super) now: Now,
    pub(super) epoch: LeaderEpoch,
    pub(super) config: Arc<BrokerConfig>,
    pub(super) committed: Offset,
    pub(super) of_brokers: Vec<BrokerInput>,
    pub(super) of_clients: VecDeque<(ReturnTo, AdminAsk)>,
}

pub(super) struct Decided {
    pub(super) decisions: Vec<Decision>,
    /// The requests of clients that have to wait for commits.
    pub(super) undecided: VecDeque<(ReturnTo, AdminAsk)>,
}

pub(super) struct Decision {
    /// All batches of its records, so that they commit together. Empty if it changes nothing.
    pub(super) entry: Vec<u8>,
    /// Where the log ends after them.
    pub(super) end: Offset,
    /// Log lines for the commit.
    pub(super) fenced: Vec<String>,
    pub(super) unclean_elections: Vec<String>,
    pub(super) events: Vec<millstream_client::internal::Event>,
    pub(super) response: Option<(ReturnTo, AdminAnswer)>,
    /// The registration of a broker whose heartbeat response tells only that it is unfenced.
    pub(super) unfenced: Option<Arc<Broker>>,
}

impl Turn {
    pub(super) fn is_routine(&self, active: &ActiveController) -> bool {
        let is_routine = |input: &BrokerInput| match input {
            BrokerInput::Request { ask, .. } => active.is_routine(self.now, ask),
            BrokerInput::Loss(..) => false,
        };
        self.of_clients.is_empty()
            && !active.has_due_decision(self.now)
            && self.of_brokers.iter().all(is_routine)
    }

    pub(super) fn run(mut self, active: &mut ActiveController) -> Decided {
        let (mut decisions, was_due) = (Vec::new(), is_due(active, self.now));
        if was_due {
            active.sessions.look(self.now);
        }
        for input in std::mem::take(&mut self.of_brokers) {
            match input {
                BrokerInput::Loss(id, epoch, loss) => active.on_broker_lost(id, epoch, loss),
                BrokerInput::Request {
                    from,
                    ask,
                    is_confirmed,
                } => {
                    if is_confirmed {
                        end_previous_session(active, &ask);
                    }
                    decisions.push(self.decide(active, from, ask));
                }
            }
        }
        // A failover has to know every loss, and a session must not end while its heartbeat waits.
        if was_due || is_due(active, self.now) {
            while let Some((records, then)) = active.decide_pending(self.now) {
                decisions.push(Decision {
                    response: response_of(then),
                    ..Decision::of(active, self.now, self.epoch, &records)
                });
            }
            let records = active.decide_due(self.now, &self.config);
            decisions.push(Decision::of(active, self.now, self.epoch, &records));
        }
        while active.state.position.end.0 - self.committed.0 < UNCOMMITTED_RECORDS_MAX
            && let Some((from, ask)) = self.of_clients.pop_front()
        {
            decisions.push(self.decide(active, from, ask));
        }
        Decided {
            decisions,
            undecided: self.of_clients,
        }
    }

    fn decide(&self, active: &mut ActiveController, from: ReturnTo, ask: AdminAsk) -> Decision {
        let broker = match &ask {
            AdminAsk::Broker(BrokerAsk::Beat(heartbeat)) => Some(NodeId(heartbeat.broker_id)),
            _ => None,
        };
        let (records, then) = active.decide_within_limits(self.now, &self.config, from, ask);
        let response = response_of(then);
        let stays_unfenced = records.is_empty()
            && matches!(&response, Some((_, AdminAnswer::Broker(BrokerAnswer::Beaten(response))))
                if response.error_code == ErrorCode::NONE && !response.is_fenced && !response.should_shut_down);
        let broker = broker.filter(|_| stays_unfenced);
        Decision {
            response,
            unfenced: broker.and_then(|id| active.state.image.broker(id).cloned()),
            ..Decision::of(active, self.now, self.epoch, &records)
        }
    }
}

impl Decision {
    /// Encodes the records, and applies them to the state on which the next decision is made.
    pub(super) fn of(
        active: &mut ActiveController,
        now: Now,
        epoch: LeaderEpoch,
        records: &[Record],
    ) -> Decision {
        active.note_records(now, records);
        let events = active.take_events(now, records);
        let (state, mut entry, mut unclean_elections) = (&mut active.state, Vec::new(), Vec::new());
        for records in records.chunks(limits::METADATA_BATCH_RECORDS_MAX) {
            entry.extend(state.batch_of(records, epoch, now.wall));
            unclean_elections.extend(replay_decided(state, records, epoch, now));
        }
        Decision {
            entry,
            end: state.position.end,
            fenced: active.take_fenced(),
            unclean_elections,
            events,
            response: None,
            unfenced: None,
        }
    }
}

fn response_of(then: Then) -> Option<(ReturnTo, AdminAnswer)> {
    match then {
        Then::Answer(to, response) => Some((to, response)),
        Then::Nothing => None,
        Then::GoOn(..) | Then::Leave(_) => unreachable!("only a single controller splits a change"),
    }
}

pub(super) fn is_due(active: &ActiveController, now: Now) -> bool {
    (active.poll_timeout()).is_some_and(|due_us| due_us <= now.monotonic_us)
}

/// The quorum has seen that node restart, so the session of its previous process is over.
fn end_previous_session(active: &mut ActiveController, ask: &AdminAsk) {
    if let AdminAsk::Broker(BrokerAsk::Register(registration)) = ask
        && let Some(known) = active.state.image.broker(registration.broker.id)
        && known.incarnation != registration.broker.incarnation
    {
        let (id, epoch) = (known.id, known.epoch);
        active.on_broker_lost(id, epoch, Loss::Ended);
    }
}
