//! The released entry points of the request handlers.

use super::convert::{engine_answer, pack, released_ask};
use super::messages::{Answer, Ask};
use super::owners;
use crate::api::pending::{self, Continuation, Pending as EnginePending};
use crate::api::request::{self, Admission, Progress as EngineProgress};
use crate::api::{
    APIS_OF_ALL_LISTENERS, Fetch, Head, Identity, MetadataCache, Produce, Rights, Session, Spares,
    alter_client_quotas, alter_configs, alter_partition_reassignments, create_partitions,
    create_topics, delete_topics, describe_quorum, elect_leaders, find_coordinator, forwarded,
    group_calls, init_producer_id, list_groups, login, metadata, produce, quorum,
    unregister_broker, update_features,
};
use crate::config::BrokerConfig;
use crate::io::Pieces;
use crate::log::Isolation;
use crate::metadata::Image;
use crate::metrics::Requests;
use crate::net::{Pool, Reply};
use crate::security::{Operation, ResourceType};
use crate::types::{Few, Now, Offset, PartitionId, ShardId};
use crate::wire::{ApiKey, DecodeError};
use std::sync::Arc;

/// What a handler is given, and nothing else.
pub struct Context<'a> {
    /// The time of the event that is being handled.
    pub now: Now,
    /// The cluster as this shard knows it.
    pub image: &'a Arc<Image>,
    /// The broker's settings.
    pub config: &'a BrokerConfig,
    /// Who this broker is.
    pub identity: &'a Identity,
    /// The connection that the request came over.
    pub session: &'a mut Session,
    /// How many shards there are.
    pub shards: u16,
    /// Metadata answers that this shard has encoded.
    pub metadata_cache: &'a mut MetadataCache,
    /// Memory of fetches that this shard has answered.
    pub spare_fetches: &'a mut Spares<Fetch>,
    /// The same of produces.
    pub spare_produces: &'a mut Spares<Produce>,
    /// How long requests take on this shard now, as a multiple of [`expected_ns`](crate::api::expected_ns).
    pub slowness: f64,
    /// The shard's memory for bytes that come and go.
    pub pool: &'a mut Pool,
    /// This shard's figures of requests.
    pub metrics: &'a mut Requests,
    /// What the handler wants of the shards.
    pub asks: &'a mut Asks,
}

/// What a handler wants of the shards; the answers come back to its [`Pending`].
#[derive(Default)]
pub struct Asks {
    /// Each is answered once.
    pub asks: Few<(ShardId, Ask)>,
    /// Long polls to begin.
    pub watches: Few<WatchAsk>,
    /// Long polls to end.
    pub unwatches: Few<ShardId>,
}

impl Asks {
    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.asks.is_empty() && self.watches.is_empty() && self.unwatches.is_empty()
    }
}

/// A long poll to begin on one shard.
pub struct WatchAsk {
    /// The owner.
    pub shard: ShardId,
    /// Up to where the client reads.
    pub isolation: Isolation,
    /// The partitions, each with the end of what was readable, as last seen.
    pub seen: Few<(PartitionId, Offset)>,
    /// How many bytes more are worth a message.
    pub bytes: u64,
}

/// How far a request has come.
pub enum Progress {
    /// Answered.
    Reply(Reply),
    /// Done, and the client expects no answer (acks=0).
    NoReply,
    /// Answers are awaited.
    Wait(Pending),
    /// The client cannot be answered; it is disconnected for that reason.
    Disconnect(String),
    /// The connection is closed for that reason once the reply has been sent.
    ReplyAndDisconnect(Box<Reply>, &'static str),
}

/// The rights that a request needs.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum Access {
    /// None.
    Open,
    /// An operation on the cluster, checked before the handler runs. The function answers a denied request.
    Cluster(
        Operation,
        fn(&Head, &Pieces) -> Result<Progress, DecodeError>,
    ),
    /// Operations that the handler checks, because the request names the resources.
    Resources(&'static [(Operation, ResourceType)]),
}

impl Rights {
    pub(crate) const fn released(self) -> Access {
        match self {
            Rights::Open => Access::Open,
            Rights::Cluster(operation, _) => Access::Cluster(operation, deny),
            Rights::Resources(rights) => Access::Resources(rights),
        }
    }
}

/// Answers a denied request of an API that needs an operation on the cluster.
fn deny(head: &Head, frame: &Pieces) -> Result<Progress, DecodeError> {
    let denied = APIS_OF_ALL_LISTENERS
        .iter()
        .find_map(|api| match api.rights {
            Rights::Cluster(_, denied) if api.key == head.key => Some(denied),
            _ => None,
        });
    match denied {
        Some(denied) => denied(head, frame).map(released_progress),
        None => Ok(Progress::Disconnect(
            "the request needs no operation on the cluster".into(),
        )),
    }
}

/// What a waiting request hears.
pub enum Event {
    /// An answer to one of its asks.
    Answer(Answer),
    /// A partition that it watches has more to read.
    Moved,
    /// Its deadline has passed.
    Timeout,
}

/// The released type of [`Pending::DescribeLogDirs`], of which there is no value.
pub struct DescribeLogDirs(std::convert::Infallible);

/// A request that waits, by its API.
pub enum Pending {
    /// For its time to be counted before it begins.
    Admission(Admission),
    /// For a record set to be committed.
    SingleProduce(produce::single_partition::SingleProduce),
    /// For record sets to be committed.
    Produce(Box<Produce>),
    /// For bytes to read, or its deadline.
    Fetch(Box<Fetch>),
    /// For offsets.
    #[deprecated(note = "the request waits as `Pending::Boxed`")]
    ListOffsets(Continuation),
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
    /// For logs to begin further on.
    #[deprecated(note = "the request waits as `Pending::Boxed`")]
    DeleteRecords(Continuation),
    /// For the sizes of all logs.
    #[deprecated(note = "the request waits as `Pending::Boxed`")]
    DescribeLogDirs(DescribeLogDirs),
    /// For the state of producers.
    #[deprecated(note = "the request waits as `Pending::Boxed`")]
    DescribeProducers(Continuation),
    /// For the ends of epochs.
    #[deprecated(note = "the request waits as `Pending::Boxed`")]
    OffsetForLeaderEpoch(Continuation),
    /// For partitions to be on their way.
    #[deprecated(note = "the request waits as `Pending::Boxed`")]
    AlterReplicaLogDirs(Continuation),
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
    /// For the groups of all shards.
    ListGroups(list_groups::ListGroups),
    /// For the delay after a failed login to end.
    FailedLogin(login::FailedLogin),
    /// For an answer that a closure takes. New APIs wait this way, and need no variant.
    Boxed(Continuation),
}

conversions! {
    shared [
        Admission(a), SingleProduce(a), Produce(a), Fetch(a), Metadata(a), CreateTopics(a), AlterConfigs(a),
        CreatePartitions(a), DeleteTopics(a), DescribeQuorum(a), UpdateFeatures(a),
        UnregisterBroker(a), AlterPartitionReassignments(a), ElectLeaders(a), AlterClientQuotas(a), InitProducerId(a),
        FromBroker(a), Forwarded(a), FindCoordinator(a), Groups(a), ListGroups(a), FailedLogin(a), Boxed(a),
    ]
    fn engine_pending(Pending) {
        Pending::ListOffsets(rest)
        | Pending::DeleteRecords(rest)
        | Pending::DescribeProducers(rest)
        | Pending::OffsetForLeaderEpoch(rest)
        | Pending::AlterReplicaLogDirs(rest) => EnginePending::Boxed(rest),
        Pending::DescribeLogDirs(DescribeLogDirs(never)) => match never {},
    }
    fn released_pending(EnginePending) {}
}

/// Takes a request. The frame is without its length. Also tells the API and the version as which it is counted, if it
/// is of an API that is served.
pub fn begin(context: &mut Context<'_>, frame: Pieces) -> (Option<(ApiKey, i16)>, Progress) {
    let (api, progress) = context.lend(|context| request::begin(context, frame));
    (api, released_progress(progress))
}

impl Pending {
    /// When it wants to hear [`Event::Timeout`], microseconds on the monotonic clock.
    pub fn deadline_us(&self) -> Option<u64> {
        match self {
            Pending::Fetch(fetch) => fetch.deadline_us(),
            Pending::FailedLogin(login) => Some(login.deadline_us),
            Pending::Boxed(continuation) => continuation.deadline_us(),
            Pending::FromBroker(quorum::FromBroker::Envelope(_, _, inner)) => inner.deadline_us(),
            _ => None,
        }
    }

    /// Takes what it waited for.
    pub fn handle(self, context: &mut Context<'_>, event: Event) -> Progress {
        let event = match event {
            Event::Answer(answer) => pending::Event::Answer(engine_answer(answer)),
            Event::Moved => pending::Event::Moved,
            Event::Timeout => pending::Event::Timeout,
        };
        released_progress(context.lend(|context| engine_pending(self).handle(context, event)))
    }

    /// Whether it, or the shards that it asked, hold pieces of its frame.
    pub fn lends_pieces(&self) -> bool {
        matches!(
            self,
            Pending::SingleProduce(_) | Pending::Produce(_) | Pending::Admission(_)
        )
    }

    /// The connection is gone: what the request began is ended.
    pub fn abandon(self, context: &mut Context<'_>) {
        context.lend(|context| engine_pending(self).abandon(context));
    }
}

impl Context<'_> {
    fn lend<T>(&mut self, act: impl FnOnce(&mut request::Context<'_>) -> T) -> T {
        let mut asks = request::Asks::default();
        let result = act(&mut request::Context {
            now: self.now,
            image: self.image,
            owners: &owners::of(self.image),
            config: self.config,
            identity: self.identity,
            session: self.session,
            shards: self.shards,
            metadata_cache: self.metadata_cache,
            spare_fetches: self.spare_fetches,
            spare_produces: self.spare_produces,
            slowness: self.slowness,
            pool: self.pool,
            metrics: self.metrics,
            asks: &mut asks,
        });
        let watches = asks.watches.into_iter().map(|watch| WatchAsk {
            shard: watch.shard,
            isolation: watch.isolation,
            seen: watch.seen.into_iter().map(pack).collect(),
            bytes: watch.bytes,
        });
        self.asks.watches.extend(watches);
        self.asks.unwatches.extend(asks.unwatches);
        self.asks.asks.extend(
            asks.asks
                .into_iter()
                .map(|(to, ask)| (to, released_ask(ask))),
        );
        result
    }
}

fn released_progress(progress: EngineProgress) -> Progress {
    match progress {
        EngineProgress::Reply(reply) => Progress::Reply(reply),
        EngineProgress::NoReply => Progress::NoReply,
        EngineProgress::Wait(pending) => Progress::Wait(released_pending(pending)),
        EngineProgress::Disconnect(why) => Progress::Disconnect(why),
        EngineProgress::ReplyAndDisconnect(reply, why) => Progress::ReplyAndDisconnect(reply, why),
    }
}
