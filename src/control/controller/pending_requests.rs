//! Keeps the clients' requests that replace a leader until it has handed over ([`super::handovers`]): preferred elections,
//! and the cancellation of a reassignment whose new replica leads.
//!
//! The rest of such a request takes effect at once. Each item that waits has the error of [`awaits_handover`] in the
//! response, and is decided again when an announcement or a partition changes. The response leaves when no item waits any
//! more, or when the time is up.

use super::active::{ActiveController, Then, all_refused};
use super::admin::{AdminAnswer, AdminAsk, Alteration};
use super::{Cluster, Draft, ElectionKind, Reassignment, Record};
use crate::metadata::Refusal;
use crate::metadata::announced_acks::announcing_broker;
use crate::types::{NodeId, Now, PartitionIndex, ReturnTo};
use crate::wire::ErrorCode;

/// How long a request waits, in microseconds: for a heartbeat of the leader, and for its handover. A forwarded request holds
/// up the later ones of its broker meanwhile.
const PATIENCE_US: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct PendingRequests(Vec<Pending>);

pub(super) struct Pending {
    from: ReturnTo,
    answer: AdminAnswer,
    /// The items of AlterPartitionReassignments. An election has none.
    moves: Vec<Reassignment>,
    until_us: u64,
    /// The metadata has changed since it was last decided.
    is_stale: bool,
}

/// A topic's name, a partition, and its result in the response.
type Item<'a> = (&'a str, PartitionIndex, &'a mut Result<(), Refusal>);

/// The error of an item whose leader has yet to hand over.
pub(super) fn awaits_handover(leader: NodeId) -> Refusal {
    let why = format!(
        "Broker {leader} stays the leader, because its followers may lack records that it has acknowledged with acks=1. \
         Try again when they have caught up."
    );
    Refusal::new(ErrorCode::REQUEST_TIMED_OUT, why)
}

/// What [`Pending::new`] needs of a request.
pub(super) fn moves_of(ask: &AdminAsk) -> Vec<Reassignment> {
    match ask {
        AdminAsk::ForClient(change) => moves_of(&change.ask),
        AdminAsk::Alter(Alteration::Reassign { moves, .. }) => moves.clone(),
        _ => Vec::new(),
    }
}

impl Pending {
    pub(super) fn new(
        now: Now,
        from: ReturnTo,
        answer: AdminAnswer,
        moves: Vec<Reassignment>,
    ) -> Pending {
        Pending {
            from,
            answer,
            moves,
            until_us: now.monotonic_us + PATIENCE_US,
            is_stale: false,
        }
    }

    fn due_us(&self) -> u64 {
        if self.is_stale { 0 } else { self.until_us }
    }

    fn waiting_items(&mut self) -> Vec<Item<'_>> {
        let answer = match &mut self.answer {
            AdminAnswer::ForClient(result) => &mut result.answer,
            answer => answer,
        };
        let mut items: Vec<Item<'_>> = Vec::new();
        match answer {
            AdminAnswer::Elected(Ok(topics)) => {
                for (name, results) in topics {
                    for (index, result) in results {
                        items.push((name.as_str(), *index, result));
                    }
                }
            }
            AdminAnswer::Altered(results) => {
                for (wanted, result) in self.moves.iter().zip(results) {
                    items.push((wanted.topic.as_str(), wanted.index, result));
                }
            }
            _ => {}
        }
        items.retain(
            |(.., result)| matches!(result, Err(why) if why.code == ErrorCode::REQUEST_TIMED_OUT),
        );
        items
    }
}

impl PendingRequests {
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.0.iter().map(Pending::due_us).min()
    }

    pub(super) fn note_records(&mut self, records: &[Record]) {
        let may_matter = |record: &Record| {
            matches!(record, Record::PartitionChange(_)) || announcing_broker(record).is_some()
        };
        if !self.0.is_empty() && records.iter().any(may_matter) {
            self.0.iter_mut().for_each(|it| it.is_stale = true);
        }
    }
}

impl ActiveController {
    /// Responds, or keeps the request and asks the leaders that it waits for.
    pub(super) fn respond_or_keep(&mut self, now: Now, mut request: Pending) -> Then {
        let has_time = now.monotonic_us < request.until_us;
        let waiting = request.waiting_items();
        if waiting.is_empty() || !has_time {
            return Then::Answer(request.from, request.answer);
        }
        for (name, index, _) in waiting {
            let topic = self.state.image.topic(name);
            if let Some(partition) = topic.and_then(|it| it.partitions.get(&index)) {
                self.leader_moves.handovers.urge(partition.leader);
            }
        }
        self.pending_requests.0.push(request);
        Then::Nothing
    }

    /// The next progress of a request that waits for a handover. It has to precede the leader's next announcement.
    pub fn decide_pending(&mut self, now: Now) -> Option<(Vec<Record>, Then)> {
        loop {
            let requests = &mut self.pending_requests.0;
            let due = (requests.iter()).position(|it| it.due_us() <= now.monotonic_us)?;
            let mut request = requests.remove(due);
            request.is_stale = false;
            let records = self.decide_again(&mut request);
            if let AdminAnswer::ForClient(result) = &mut request.answer {
                self.attribute(now, &records, result);
            }
            let then = self.respond_or_keep(now, request);
            if !records.is_empty() || matches!(then, Then::Answer(..)) {
                return Some((records, then));
            }
        }
    }

    fn decide_again(&self, request: &mut Pending) -> Vec<Record> {
        let cluster = Cluster::new(&self.state.image, &self.rules);
        let (mut draft, is_election) = (Draft::new(cluster.image), request.moves.is_empty());
        for (name, index, result) in request.waiting_items() {
            *result = if is_election {
                match draft.elect(&self.log_elections, ElectionKind::Preferred, name, index) {
                    // The same handover has let the preferred replica return by itself.
                    Err(why) if why.code == ErrorCode::ELECTION_NOT_NEEDED => Ok(()),
                    result => result,
                }
            } else {
                let cancellation = Reassignment {
                    topic: name.to_owned(),
                    index,
                    replicas: None,
                };
                draft.reassign(&cluster, &cancellation, true)
            };
        }
        draft.records
    }

    /// Fails the requests that wait, because this controller cannot go on with them. Returns their responses.
    pub fn refuse_pending(&mut self, why: &Refusal) -> Vec<(ReturnTo, AdminAnswer)> {
        let requests = self.pending_requests.0.drain(..);
        (requests.map(|it| (it.from, all_refused(it.answer, why)))).collect()
    }
}
