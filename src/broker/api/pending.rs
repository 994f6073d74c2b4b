//! A request that waits for answers.

use super::request::{Admission, Context, Progress};
use super::share_requests::ShareRequest;
use super::{
    alter_client_quotas, alter_configs, alter_partition_reassignments, create_partitions,
    create_topics, delete_topics, describe_quorum, elect_leaders, fetch, find_coordinator,
    forwarded, group_calls, init_producer_id, list_groups, login, metadata, produce, quorum,
    unregister_broker, update_features,
};
use crate::mail::Answer;
use crate::types::Now;

/// What a waiting request hears.
pub(crate) enum Event {
    /// An answer to one of its asks.
    Answer(Answer),
    /// A partition that it watches has more to read.
    Moved,
    /// Its deadline has passed.
    Timeout,
}

/// A request that waits, by its API.
pub enum Pending {
    /// For its time to be counted before it begins.
    Admission(Admission),
    /// For a record set to be committed.
    SingleProduce(produce::single_partition::SingleProduce),
    /// For record sets to be committed.
    Produce(Box<produce::Produce>),
    /// For bytes to read, or its deadline.
    Fetch(Box<fetch::Fetch>),
    /// For topics to be made on the way.
    Metadata(metadata::AutoCreate),
    /// For topics to be made.
    CreateTopics(create_topics::CreateTopics),
    /// For the changed configuration to be applied.
    AlterConfigs(alter_configs::AlterConfigs),
    /// For partitions to be made.
    CreatePartitions(create_partitions::CreatePartitions),
    /// For topics to be deleted.
    DeleteTopics(delete_topics::DeleteTopics),
    /// For how the quorum stands.
    DescribeQuorum(describe_quorum::DescribeQuorum),
    /// For other levels of features.
    UpdateFeatures(update_features::UpdateFeatures),
    /// For a broker to be forgotten.
    UnregisterBroker(unregister_broker::UnregisterBroker),
    /// For partitions to begin to move.
    AlterPartitionReassignments(alter_partition_reassignments::AlterPartitionReassignments),
    /// For leaders.
    ElectLeaders(elect_leaders::ElectLeaders),
    /// For quotas to be changed.
    AlterClientQuotas(alter_client_quotas::AlterClientQuotas),
    /// For a producer id.
    InitProducerId(init_producer_id::InitProducerId),
    /// For what a broker asks of its controller here.
    FromBroker(quorum::FromBroker),
    /// For the controller of the cluster.
    Forwarded(forwarded::Forwarded),
    /// For the topic of groups to be made.
    FindCoordinator(find_coordinator::FindCoordinator),
    /// For the coordinators of groups.
    Groups(Box<group_calls::GroupCalls>),
    /// For the groups of all coordinators.
    ListGroups(list_groups::ListGroups),
    /// For the delay after a failed login to end.
    FailedLogin(login::FailedLogin),
    /// For an answer that a closure takes. New APIs wait this way, and need no variant.
    Boxed(Continuation),
}

/// The rest of a handler, which runs when the next answer arrives or its next turn has come.
pub struct Continuation(Resume);

enum Resume {
    OnAnswer(Box<OnAnswer>),
    /// Microseconds on the monotonic clock.
    At(u64, Box<NextTurn>),
    /// Takes answers and its deadline alike.
    Share(Box<ShareRequest>),
}

type OnAnswer = dyn FnOnce(&mut Context<'_>, Answer) -> Progress + Send;
type NextTurn = dyn FnOnce(&mut Context<'_>) -> Progress + Send;

impl Continuation {
    pub(crate) fn deadline_us(&self) -> Option<u64> {
        match &self.0 {
            Resume::OnAnswer(_) => None,
            Resume::At(due_us, _) => Some(*due_us),
            Resume::Share(request) => request.deadline_us(),
        }
    }
}

impl Pending {
    /// Waits for one answer, and passes it to `resume`.
    pub(crate) fn boxed(
        resume: impl FnOnce(&mut Context<'_>, Answer) -> Progress + Send + 'static,
    ) -> Pending {
        Pending::Boxed(Continuation(Resume::OnAnswer(Box::new(resume))))
    }

    /// Lets the shard serve its other connections, and calls `resume` in the next round of the event loop.
    pub(super) fn next_turn(
        now: Now,
        resume: impl FnOnce(&mut Context<'_>) -> Progress + Send + 'static,
    ) -> Pending {
        Pending::at(now.monotonic_us + 1, resume)
    }

    /// Calls `resume` at that time, in microseconds on the monotonic clock.
    pub(crate) fn at(
        due_us: u64,
        resume: impl FnOnce(&mut Context<'_>) -> Progress + Send + 'static,
    ) -> Pending {
        Pending::Boxed(Continuation(Resume::At(due_us, Box::new(resume))))
    }

    pub(super) fn share(request: Box<ShareRequest>) -> Pending {
        Pending::Boxed(Continuation(Resume::Share(request)))
    }

    /// When it wants to hear [`Event::Timeout`], microseconds on the monotonic clock.
    pub(crate) fn deadline_us(&self) -> Option<u64> {
        match self {
            Pending::Fetch(fetch) => fetch.deadline_us(),
            Pending::FailedLogin(login) => Some(login.deadline_us),
            Pending::Boxed(continuation) => continuation.deadline_us(),
            Pending::FromBroker(quorum::FromBroker::Envelope(_, _, inner)) => inner.deadline_us(),
            _ => None,
        }
    }

    /// Takes what it waited for.
    pub(crate) fn handle(self, context: &mut Context<'_>, event: Event) -> Progress {
        match (self, event) {
            (Pending::Admission(it), Event::Answer(Answer::Charged { held_ms })) => {
                it.charged(context, held_ms)
            }
            (Pending::SingleProduce(it), Event::Answer(Answer::Produce(parts))) => {
                it.answered(context, parts)
            }
            (Pending::Produce(it), Event::Answer(Answer::Produce(parts))) => {
                it.answered(context, parts)
            }
            (Pending::Produce(it), Event::Answer(Answer::Charged { held_ms })) => {
                it.charged(context, held_ms)
            }
            (Pending::FromBroker(it), event) => it.handle(context, event),
            (Pending::Fetch(it), event) => it.handle(context, event),
            (Pending::Metadata(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(context, answer)
            }
            (Pending::CreateTopics(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(context, answer)
            }
            (Pending::AlterConfigs(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(answer)
            }
            (Pending::AlterConfigs(it), Event::Answer(Answer::Forwarded(response))) => {
                it.decided(response)
            }
            (Pending::CreatePartitions(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(context, answer)
            }
            (Pending::DeleteTopics(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(context, answer)
            }
            (Pending::InitProducerId(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(answer)
            }
            (Pending::DescribeQuorum(it), Event::Answer(Answer::Inspected(answer))) => {
                it.answered(context.now, answer)
            }
            (Pending::UpdateFeatures(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(answer)
            }
            (Pending::UnregisterBroker(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(answer)
            }
            (Pending::AlterPartitionReassignments(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(answer)
            }
            (Pending::ElectLeaders(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(context, answer)
            }
            (Pending::AlterClientQuotas(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(answer)
            }
            (Pending::Forwarded(it), Event::Answer(Answer::Forwarded(response))) => {
                it.answered(context, response)
            }
            (Pending::FindCoordinator(it), Event::Answer(Answer::Admin(answer))) => {
                it.answered(context, answer)
            }
            (Pending::Groups(it), Event::Answer(Answer::Group(reply))) => {
                it.answered(context, *reply)
            }
            (Pending::ListGroups(it), Event::Answer(Answer::GroupPage(page))) => {
                it.answered(context, *page)
            }
            (Pending::FailedLogin(login), Event::Timeout) => login.finish(),
            (Pending::Boxed(Continuation(Resume::OnAnswer(resume))), Event::Answer(answer)) => {
                resume(context, answer)
            }
            (Pending::Boxed(Continuation(Resume::At(_, resume))), Event::Timeout) => {
                resume(context)
            }
            (Pending::Boxed(Continuation(Resume::Share(request))), event) => {
                request.handle(context, event)
            }
            (_, Event::Answer(answer)) => unreachable!("nobody asked for {answer:?}"),
            (waiting, Event::Moved | Event::Timeout) => Progress::Wait(waiting),
        }
    }

    /// Whether it, or the shards that it asked, hold pieces of its frame.
    pub(crate) fn lends_pieces(&self) -> bool {
        matches!(
            self,
            Pending::SingleProduce(_) | Pending::Produce(_) | Pending::Admission(_)
        )
    }

    /// The connection is gone: what the request began is ended.
    pub(crate) fn abandon(self, context: &mut Context<'_>) {
        match self {
            Pending::Fetch(mut fetch) => fetch.abandon(context),
            Pending::Boxed(Continuation(Resume::Share(request))) => request.abandon(),
            _ => {}
        }
    }
}
