//! The active controller of a quorum, for one epoch.
//!
//! It decides on a state that includes everything it has proposed, so changes follow each other without waiting for
//! a commit, and share Raft's syncs. A response waits until the state that it was decided on is committed, and until a
//! majority has followed this leader since the request arrived: otherwise a successor may have changed that state. The
//! commit of a request's own records proves both. A refusal, or a change that changes nothing, waits for a round of the
//! read index, and so does DescribeQuorum. When the node is deposed, whatever waits is refused.
//!
//! Only the heartbeat of an unfenced broker is answered at once: the response repeats a commit, and grants no lease.

use crate::config::BrokerConfig;
use crate::controller::active::{ActiveController, Then, all_refused, refused, unclean_election};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::controller::brokers::{BrokerAnswer, BrokerAsk};
use crate::controller::{Loss, Record, Rules, Sessions};
use crate::limits;
use crate::mail::{Answer, Outbox, QuorumAnswer};
use crate::metadata::{self, Refusal, versions};
use crate::mutation::bug::Bug;
use crate::mutation::{Mutation, planted};
use crate::quorum::{Status, Voter, VoterChange};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, ReturnTo};
use crate::wire::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;

const LOG_TARGET: &str = "millstream::quorum::host::leadership";

/// Clients' changes wait while this many records are uncommitted. Brokers' requests never do.
const UNCOMMITTED_RECORDS_MAX: i64 = 5 * limits::METADATA_BATCH_RECORDS_MAX as i64;

/// What happens at a commit.
enum Held {
    Response(ReturnTo, AdminAnswer),
    VoterChanged(ReturnTo, Result<(), Refusal>),
    Fenced(String),
    UncleanElection(String),
}

pub(crate) struct Leadership {
    pub(super) epoch: LeaderEpoch,
    pub(super) active: ActiveController,
    /// Requests of brokers, and of clients, that are not decided yet.
    queues: [VecDeque<(ReturnTo, AdminAsk)>; 2],
    /// Each with the end offset that has to be committed first, and the round that has to be confirmed, or 0.
    held: VecDeque<(Offset, u64, Held)>,
    /// DescribeQuorum requests, each with its round. They wait for no commit, because they show how far that is.
    views: VecDeque<(u64, ReturnTo)>,
    /// Each with its deadline in microseconds.
    voter_changes: Vec<(ReturnTo, VoterChange, u64)>,
    /// Since when a broker has been reporting metadata that this leader lacks, in microseconds.
    pub(super) outdated_since_us: Option<u64>,
}

pub(super) fn not_controller() -> Refusal {
    Refusal::new(
        ErrorCode::NOT_CONTROLLER,
        "This node is not the active controller.",
    )
}

impl Leadership {
    pub(crate) fn new(
        epoch: LeaderEpoch,
        voter: &Voter,
        rules: Rules,
        config: &BrokerConfig,
        seed: u64,
        now: Now,
    ) -> Leadership {
        let (state, replication) = (voter.state().clone(), &config.replication);
        let sessions = Sessions::new(
            replication.session_timeout_ms,
            &state.image,
            NodeId(-1),
            now,
        );
        let active = ActiveController::new(
            rules,
            state,
            sessions,
            replication.balance_interval_ms,
            seed,
            now,
        );
        Leadership {
            epoch,
            active,
            queues: Default::default(),
            held: VecDeque::new(),
            views: VecDeque::new(),
            voter_changes: Vec::new(),
            outdated_since_us: None,
        }
    }

    pub(super) fn enqueue(&mut self, from: ReturnTo, ask: AdminAsk) {
        self.queues[usize::from(!matches!(ask, AdminAsk::Broker(_)))].push_back((from, ask));
    }

    pub(super) fn change_voter(
        &mut self,
        now: Now,
        voter: &mut Voter,
        from: ReturnTo,
        change: VoterChange,
        deadline_us: u64,
    ) {
        match voter.check_change(now, change) {
            Ok(()) => self.voter_changes.push((from, change, deadline_us)),
            refusal => self.hold_for_round(voter, Held::VoterChanged(from, refusal)),
        }
    }

    /// Decides and proposes what is due and what waits. Nothing is, while the leadership is being handed over.
    pub(crate) fn decide(
        &mut self,
        now: Now,
        voter: &mut Voter,
        config: &Arc<BrokerConfig>,
        out: &mut Outbox,
    ) {
        self.advance_voter_changes(now, voter, out);
        if !voter.can_propose() {
            return;
        }
        if let Some(batch) = voter.control_batch(now, &self.active.state) {
            self.active
                .state
                .replay_log(&batch)
                .expect("the batch was made for this state");
            voter.propose(batch);
        }
        if self
            .active
            .poll_timeout()
            .is_some_and(|due_us| due_us <= now.monotonic_us)
        {
            let records = self.active.decide_due(now, config);
            self.propose(now, voter, records);
        }
        while let Some((from, ask)) = self.next_request(voter) {
            let nodes = voter.members().iter().map(|member| member.node);
            self.active.other_controllers = nodes.filter(|node| *node != config.node_id).collect();
            let (full_nodes, majority_has_room) = voter.full_voters(now);
            self.active.shortage.update(full_nodes);
            self.active.shortage.replaceable_leader = majority_has_room.then_some(config.node_id);
            let broker = match &ask {
                AdminAsk::Broker(BrokerAsk::Beat(heartbeat)) => Some(NodeId(heartbeat.broker_id)),
                AdminAsk::Broker(BrokerAsk::Register(registration)) => {
                    // The quorum has seen that node restart, so the session of its previous process is over.
                    let broker = &registration.broker;
                    if let Some(known) = self.active.state.image.broker(broker.id)
                        && known.incarnation != broker.incarnation
                        && voter.runs_as(now, broker.id, broker.incarnation)
                    {
                        let epoch = known.epoch;
                        self.active.on_broker_lost(broker.id, epoch, Loss::Ended);
                    }
                    None
                }
                _ => None,
            };
            let (records, Then::Answer(_, response)) =
                self.active.decide_within_limits(now, config, from, ask)
            else {
                unreachable!("every request has a response")
            };
            let has_records = !records.is_empty();
            let is_routine = !has_records
                && broker.is_some_and(|broker| self.is_routine_heartbeat(voter, broker, &response));
            self.propose(now, voter, records);
            if is_routine || planted(Mutation::ResponseBeforeCommit) {
                out.answer(from, Answer::Admin(response));
            } else if has_records || Bug::LeadershipNotConfirmed.is_planted() {
                self.hold(Held::Response(from, response));
            } else {
                self.hold_for_round(voter, Held::Response(from, response));
            }
        }
    }

    fn next_request(&mut self, voter: &Voter) -> Option<(ReturnTo, AdminAsk)> {
        let uncommitted = self.active.state.position.end.0 - voter.state().position.end.0;
        let [brokers, clients] = &mut self.queues;
        brokers
            .pop_front()
            .or_else(|| clients.pop_front_if(|_| uncommitted < UNCOMMITTED_RECORDS_MAX))
    }

    /// Whether the response to a heartbeat tells only that the broker is unfenced, and that is committed.
    fn is_routine_heartbeat(&self, voter: &Voter, broker: NodeId, response: &AdminAnswer) -> bool {
        matches!(response, AdminAnswer::Broker(BrokerAnswer::Beaten(response))
            if response.error_code == ErrorCode::NONE && !response.is_fenced && !response.should_shut_down)
            && voter.state().image.broker(broker) == self.active.state.image.broker(broker)
    }

    /// Registers the controllers whose processes the metadata does not know yet.
    pub(super) fn register_controllers(&mut self, now: Now, voter: &mut Voter) {
        let image = &self.active.state.image;
        if !voter.can_propose()
            || self.active.state.position.epoch != self.epoch
            || image.metadata_version() < versions::CONTROLLER_REGISTRATION
        {
            return;
        }
        let own = voter.status();
        let is_registered = |status: &Status| {
            image.controllers().any(|known| {
                (known.id, known.incarnation) == (status.member.node, status.incarnation)
            })
        };
        // While a voter is being replaced, two members have its node id.
        let is_unique = |status: &Status| {
            voter
                .members()
                .iter()
                .filter(|member| member.node == status.member.node)
                .count()
                == 1
        };
        let unregistered = voter
            .member_statuses(now)
            .chain(&own)
            .filter(|status| is_unique(status) && !is_registered(status));
        let records = unregistered.map(|status| {
            metadata::register_controller(&metadata::Controller {
                id: status.member.node,
                incarnation: status.incarnation,
                zk_migration_ready: false,
                endpoints: status.member.endpoints.clone(),
                features: status.features.clone(),
            })
        });
        let records = records.collect();
        self.propose(now, voter, records);
    }

    /// Proposes the records of one decision as one entry, so that they commit together.
    fn propose(&mut self, now: Now, voter: &mut Voter, records: Vec<Record>) {
        if records.is_empty() {
            return;
        }
        self.active.note_records(now, &records);
        let (state, mut entry, mut unclean) = (&mut self.active.state, Vec::new(), Vec::new());
        for records in records.chunks(limits::METADATA_BATCH_RECORDS_MAX) {
            entry.extend(state.batch_of(records, self.epoch, now.wall));
            for record in records {
                unclean.extend(unclean_election(&state.image, record));
                let replayed =
                    state.replay_appended(std::slice::from_ref(record), self.epoch, now.wall);
                replayed.expect("what was decided on this image applies to it");
            }
        }
        voter.propose(entry);
        let fenced = self.active.take_fenced().into_iter().map(Held::Fenced);
        for held in fenced.chain(unclean.into_iter().map(Held::UncleanElection)) {
            self.hold(held);
        }
    }

    fn hold(&mut self, held: Held) {
        self.held
            .push_back((self.active.state.position.end, 0, held));
    }

    fn hold_for_round(&mut self, voter: &mut Voter, held: Held) {
        let end = self.active.state.position.end;
        self.held.push_back((end, voter.request_round(), held));
    }

    pub(super) fn hold_view(&mut self, voter: &mut Voter, from: ReturnTo) {
        self.views.push_back((voter.request_round(), from));
    }

    pub(super) fn pop_confirmed_view(&mut self, voter: &Voter) -> Option<ReturnTo> {
        let confirmed = voter.confirmed_round();
        let (_, to) = self.views.pop_front_if(|(round, _)| *round <= confirmed)?;
        Some(to)
    }

    /// Releases what is committed and confirmed. Returns the number of unclean elections that this includes.
    pub(super) fn release(&mut self, voter: &Voter, out: &mut Outbox) -> u64 {
        let (committed, confirmed) = (voter.state().position.end, voter.confirmed_round());
        let mut unclean_elections = 0;
        while let Some((.., held)) = self
            .held
            .pop_front_if(|(end, round, _)| *end <= committed && *round <= confirmed)
        {
            unclean_elections += u64::from(matches!(held, Held::UncleanElection(_)));
            match held {
                Held::Response(to, response) => out.answer(to, Answer::Admin(response.audited())),
                Held::VoterChanged(to, result) => answer_voter_change(out, to, result),
                Held::Fenced(line) | Held::UncleanElection(line) => {
                    warn!(target: LOG_TARGET, "{line}")
                }
            }
        }
        unclean_elections
    }

    fn advance_voter_changes(&mut self, now: Now, voter: &mut Voter, out: &mut Outbox) {
        for (from, change, deadline_us) in std::mem::take(&mut self.voter_changes) {
            let node = change.node;
            if voter.advance_change(now, change) {
                // The change may have been proposed for an earlier request.
                self.hold_for_round(voter, Held::VoterChanged(from, Ok(())));
            } else if now.monotonic_us < deadline_us {
                self.voter_changes.push((from, change, deadline_us));
            } else {
                let why = if voter.members().iter().all(|member| member.node != node) {
                    format!(
                        "Controller {node} has not contacted the quorum: start it with the voters in controller.quorum.bootstrap.servers."
                    )
                } else {
                    format!(
                        "The change of voter {node} was not committed in time: check its directory id, and that it is caught up."
                    )
                };
                answer_voter_change(
                    out,
                    from,
                    Err(Refusal::new(ErrorCode::REQUEST_TIMED_OUT, why)),
                );
            }
        }
    }

    /// Ends the epoch. A held change may still be committed by the successor, so its outcome is unknown.
    pub(super) fn resign(self, out: &mut Outbox) {
        let why = not_controller();
        for (.., held) in self.held {
            match held {
                Held::Response(to, response) if planted(Mutation::DeposedControllerResponds) => {
                    out.answer(to, Answer::Admin(response));
                }
                Held::Response(to, response) => {
                    out.answer(to, Answer::Admin(all_refused(response, &why)))
                }
                Held::VoterChanged(to, _) => answer_voter_change(out, to, Err(why.clone())),
                Held::Fenced(_) | Held::UncleanElection(_) => {}
            }
        }
        for (from, ask) in self.queues.into_iter().flatten() {
            out.answer(from, Answer::Admin(refused(&ask, &why)));
        }
        for (_, to) in self.views {
            out.answer(to, Answer::Quorum(Box::new(QuorumAnswer::LeaderView(None))));
        }
        for (from, ..) in self.voter_changes {
            answer_voter_change(out, from, Err(why.clone()));
        }
    }
}

fn answer_voter_change(out: &mut Outbox, to: ReturnTo, result: Result<(), Refusal>) {
    out.answer(
        to,
        Answer::Quorum(Box::new(QuorumAnswer::VoterChanged(result))),
    );
}
