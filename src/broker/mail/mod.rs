//! What shards say to each other.
//!
//! A connection lives on one shard, a partition on another. The connection's shard *asks* the
//! owner; each [`Ask`] gets exactly one [`Answer`], under the ticket that it named. Produces need credit
//! from their target (`server::post`); no other mail ever waits, so two shards cannot block each other.

mod acks;
mod active_shards;
mod balancer;
mod computation;
mod control;
mod feed;
mod inspect;
mod leader_calls;
mod listings;
mod metadata_log;
mod mirrors;
mod news;
mod owners;
mod parts;
mod quotas;
mod relay;
mod schema_registry;
mod shard_moves;
mod shares;
mod tiers;

pub(crate) use acks::{AcksMail, Lease, Review};
pub(crate) use active_shards::{ActiveShards, data_shards};
pub(crate) use balancer::{BalancerAsk, ShardLoad};
pub(crate) use computation::{Computation, Computed};
pub use control::*;
pub(crate) use feed::{FetchParams, LogOffsets, PartitionChange, SessionFeed, TailRecords};
pub use inspect::*;
pub(crate) use leader_calls::*;
pub(crate) use listings::{Page, PageAsk, PageFilter};
pub use metadata_log::*;
pub(crate) use mirrors::{MirrorRequest, RecordRead};
pub use news::*;
pub use owners::*;
pub use parts::*;
pub use quotas::*;
pub(crate) use relay::RelayMail;
pub(crate) use schema_registry::{RegistryCall, RegistryReply};
pub(crate) use shard_moves::*;
pub(crate) use shares::*;
pub(crate) use tiers::{MetadataWaiter, TiersMail};

use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::controller::{BrokerStatus, StatusResponse};
use crate::group::{AnyRequest, AnyResult, Call, Reply};
use crate::io::{File, Socket};
use crate::job::Operations;
use crate::log::Isolation;
use crate::metadata::{Image, LogPosition, Refusal};
use crate::metrics::Milestones;
use crate::replica::{ChangeAnswer, IsrChange};
use crate::share_state;
use crate::sorted::SortedSet;
use crate::txn;
use crate::types::{
    Desk, Few, NodeId, Offset, PartitionId, PartitionIndex, ReturnTo, ShardId, Timestamp, TopicId,
    Uuid,
};
use crate::wire::ErrorCode;
use bytes::Bytes;
use millstream_auth::internal::kerberos;
use millstream_client::diagnostics::Sections;
use millstream_client::internal::{BalancerStatus, MirrorReply};
use millstream_formats::internal::{ReplicaLog, ReplicaOffsetsPartitionResult};
use std::any::Any;
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// One message between two shards.
#[derive(Debug)]
pub(crate) enum Mail {
    /// A question; the answer goes to `from`.
    Ask { from: ReturnTo, ask: Ask },
    /// The answer to an ask.
    Answer {
        desk: Desk,
        ticket: u64,
        answer: Answer,
    },
    /// Tell `from` once when these partitions have `bytes` more to read than it has seen.
    Watch {
        from: ReturnTo,
        isolation: Isolation,
        seen: Few<Seen>,
        bytes: u64,
    },
    /// Cancels a [`Mail::Watch`].
    Unwatch { from: ReturnTo },
    /// There is more to read.
    Moved { ticket: u64 },
    /// The ask that follows is that of a traced request.
    Trace(Arc<Milestones>),
    /// A new connection, dealt by shard 0.
    Connection {
        socket: Socket,
        peer: SocketAddr,
        listener: usize,
    },
    /// A connection with its session, from one worker to another. Its type is private to them.
    Migrate(Box<dyn Any + Send + Sync>),
    /// A step of a partition's move between shards.
    ShardMove(Box<ShardMoveMail>),
    /// A shared journal has something for the receiver: an ended commit, room for the next, or a checkpoint.
    Journal,
    /// A connection has ended, sent to shard 0.
    LeftListener { listener: usize, address: IpAddr },
    /// The checkpoints know it, or cannot be written.
    PlaceNoted {
        partition: PartitionId,
        is_written: bool,
    },
    /// No checkpoint says anything of what lies behind the cut.
    CutNoted { partition: PartitionId },
    /// A request or response about a checkpoint that must be on disk.
    Checkpoint(Box<CheckpointMail>),
    /// The disk has failed a read of a segment (to all shards).
    Unreadable { file: File, why: Arc<str> },
    /// The disk under a log directory has failed: nothing in it is served any more.
    LogDirFailed { log_dir: usize, why: Arc<str> },
    /// A partition of the sender is not there, or is there again (to shard 0).
    Missing {
        partition: PartitionId,
        is_missing: bool,
    },
    /// The stop of the broker goes on to its next step.
    Stop(StopStep),
    /// For the state that exists once per broker.
    Control(ControlMessage),
    /// About the metadata of remote segments.
    Tiers(Box<TiersMail>),
}

// Every event moves mail: a larger one costs each request a tenth more instructions.
const _: () = assert!(size_of::<Mail>() <= 128);

/// Who has opened a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    Client,
    /// Another broker or controller, which cannot do without it.
    Node,
    /// A follower, which can fetch instead.
    PushLink,
}

/// How far a lack of disk space reaches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Shortage {
    Local,
    /// It holds up a replicated partition, whose other replicas cannot stand in.
    Blocking,
}

/// What one shard wants of another.
#[derive(Debug)]
pub(crate) enum Ask {
    /// Append record sets.
    Produce(ProduceAsk),
    /// Append the record sets of the producer with this transactional id. The answer is [`Answer::Produce`].
    TransactionalProduce(Arc<str>, Box<ProduceAsk>),
    /// Append transaction markers.
    WriteMarkers(Vec<MarkerPart>),
    /// Find what a fetch may read.
    Read {
        parts: Few<ReadPart>,
        isolation: Isolation,
        replicas: Replicas,
    },
    /// The same for a follower, whose position is noted.
    Replicate {
        follower: (NodeId, i64),
        parts: Few<ReplicaPart>,
    },
    /// The same for a consumer that names the epochs of its last records, which are compared with the logs.
    ReadCompared {
        parts: Few<ReplicaPart>,
        terms: Box<(Isolation, Replicas)>,
    },
    /// The same for a fetch session, which stays subscribed to the partitions. Answered by [`Answer::Read`].
    ReadSession(SessionRead),
    /// Find offsets by time or by name.
    Offsets {
        parts: Few<OffsetPart>,
        isolation: Isolation,
    },
    /// The same, and wait for the remote tier for so many ms at most.
    OffsetsWithin(Few<OffsetPart>, Isolation, u32),
    /// Delete what lies before an offset, one part per partition, and wait for followers for so many ms at most.
    DeleteRecords(Vec<DeletePart>, i32),
    /// Have replicas lie in other log directories.
    MoveReplicas(Vec<MovePart>),
    /// Remember where absent replicas are to be created (every shard). Answered by an empty [`Answer::ReplicasMove`].
    PreferDirs(Arc<[PreferredDir]>),
    /// Ask the coordinator of a group.
    Group {
        partition: PartitionId,
        call: Box<Call>,
    },
    /// The same with a [`crate::group::Request`].
    GroupRequest {
        partition: PartitionId,
        request: Box<dyn AnyRequest>,
    },
    /// Ask the coordinator of a transactional id.
    Transaction {
        partition: PartitionId,
        call: Box<txn::Call>,
    },
    /// Have a coordinator list some of its ids. Answered by [`Answer::GroupPage`] or [`Answer::TransactionPage`].
    ListPage {
        partition: PartitionId,
        page: Box<PageAsk>,
    },
    /// Ask a share coordinator. Each call has an index.
    ShareState {
        partition: PartitionId,
        calls: Vec<(u32, share_state::Call)>,
    },
    /// Call leaders for a request, and retry for so long at most. Answered by [`Answer::LeadersCalled`].
    CallLeaders {
        calls: Vec<LeaderAsk>,
        timeout_ms: u64,
    },
    /// List the shard's transactional ids. Answered by [`Answer::Transaction`].
    ListTransactions(Arc<txn::ListFilter>),
    /// Count what a request has used of its client's quotas (any shard).
    Charge(Vec<Debit>),
    /// Count bytes of throttled partitions that went to followers, or came from leaders (any shard).
    ChargeReplicas { way: Way, bytes: u64, bound: u64 },
    /// Ask what changes nothing.
    Inspect(InspectAsk),
    /// Change or ask the cluster's metadata (shard 0).
    Admin(AdminAsk),
    /// Read what follows in the metadata log (shard 0).
    MetadataLog(LogAsk),
    /// The same for a broker that names itself.
    ObserveMetadataLog(LogAsk, Box<LogReader>),
    /// Read a snapshot of it from that byte on (shard 0).
    MetadataSnapshot(LogPosition, usize),
    /// Ask the controller for another in-sync set (shard 0).
    ChangeInSyncSet { id: PartitionId, change: IsrChange },
    /// Let the controller know in which directory a replica lies (shard 0). It is not answered.
    NoteDirectory { id: PartitionId, directory: Uuid },
    /// Drop from the checkpoints what the first image of a member does not give it (shard 0).
    ForgetStrays(Arc<Change>),
    /// Take over a new image (from shard 0).
    Install(Arc<Change>),
    /// A connection has turned out to be another node's, or such a one has ended (shard 0). It is not answered.
    CountNodeConnection {
        listener: usize,
        address: IpAddr,
        change: i32,
    },
    /// Another node has been reached at this address (shard 0). It is not answered.
    NoteNodeAddress(IpAddr),
    /// Show that the shard runs (from shard 0).
    Ping,
    /// Report a replica that has no leader, or has lost committed records (shard 0). It is not answered.
    ReportLog(Box<ReplicaLog>),
    /// Report that the image in flight will be acknowledged while logs are still being created or removed, or that an
    /// image's last such step has ended (shard 0). It is not answered.
    ReportStalledInstall(Box<InstallStall>),
    /// Take note of the median of the brokers' clocks (from shard 0). It is not answered.
    /// `None` while the controller has yet to hear the clocks of a majority.
    NoteClusterTime(Option<Timestamp>),
    /// An append to this log directory has failed for lack of space. It is not answered.
    NoteFullDisk { log_dir: usize, shortage: Shortage },
    /// What a broker adds to the heartbeat that follows (shard 0). Answered by [`Answer::ClusterTime`].
    BrokerStatus(Box<BrokerStatus>),
    /// About the topics for which this broker serves `acks=1`. It is not answered.
    Acks(AcksMail),
    /// For the balancer, or for this broker's reports to it.
    Balancer(Box<BalancerAsk>),
    /// Between a relay and a shard that it fetches for. It is not answered.
    Relay(Box<RelayMail>),
    /// For the metadata voter on shard 0.
    Quorum(Box<QuorumAsk>),
    /// For the leader of share partitions.
    Share(ShareAsk),
    /// For this broker's schema registry (the request's own shard).
    SchemaRegistry(Box<RegistryCall>),
    /// For this broker's mirror service (the request's own shard).
    Mirrors(Box<MirrorRequest>),
    /// Has a thread evaluate a client's GSSAPI token.
    Kerberos(Box<kerberos::Step>),
    /// The offsets of partitions and of their followers, each with its position in the request.
    ReplicaOffsets(Vec<(u32, PartitionId)>),
    /// Has a thread compute something.
    Compute(Computation),
    /// [`InspectAsk::Sizes`] for these partitions.
    LogSizes(Box<PartitionRange>),
    /// [`InspectAsk::Diagnostics`] for these partitions. All other figures come with the last range.
    Diagnose(Box<(Sections, Option<Arc<str>>, PartitionRange)>),
}

/// The answer to the [`Ask`] of the same name.
#[derive(Debug)]
pub(crate) enum Answer {
    /// By the parts' index.
    Produce(Few<(u32, Produced)>),
    /// By the parts' index: `NONE` once the marker is committed.
    MarkersWritten(Vec<(u32, ErrorCode)>),
    /// By the parts' index.
    Read(Few<(u32, ReadResult)>),
    /// By the parts' index.
    Offsets(Few<(u32, OffsetResult)>),
    /// By the parts' index: the log's start afterwards.
    RecordsDeleted(Vec<(u32, Result<Offset, ErrorCode>)>),
    /// By the parts' index: whether they move, or lie there.
    ReplicasMove(Vec<(u32, ErrorCode)>),
    /// The coordinator's reply.
    Group(Box<Reply>),
    /// Its response to a request.
    GroupRequest(AnyResult),
    /// From a group coordinator to its own shard: the intent of this change is committed.
    ShareStateChange(Box<ShareStateChange>),
    /// The transaction coordinator's reply.
    Transaction(Box<txn::Reply>),
    /// Some groups of one coordinator.
    GroupPage(Box<Page<crate::group::ListedGroup>>),
    /// Some transactional ids of one coordinator.
    TransactionPage(Box<Page<txn::Listed>>),
    /// By the calls' index.
    ShareState(Vec<(u32, share_state::Outcome)>),
    /// In the order of the calls.
    LeadersCalled(Vec<LeaderOutcome>),
    /// It is counted.
    Charged { held_ms: i32 },
    /// What was asked.
    Inspected(Inspected),
    /// The result of [`Ask::Compute`].
    Computed(Computed),
    /// By the parts' index.
    ReplicaOffsets(Vec<(u32, Result<ReplicaOffsetsPartitionResult, ErrorCode>)>),
    /// What became of it.
    Admin(AdminAnswer),
    /// What follows.
    MetadataLog(LogAnswer),
    /// A part of the snapshot, if there is that one.
    MetadataSnapshot(Option<SnapshotPart>),
    /// The controller's response with its header; nothing if none answers.
    Forwarded(Option<Bytes>),
    /// What the controller says of a change.
    InSyncSet {
        id: PartitionId,
        partition_epoch: i32,
        answer: ChangeAnswer,
    },
    /// The checkpoints are without them.
    StraysForgotten,
    /// The image is in force on that shard.
    Installed,
    /// The shard runs.
    Ping,
    /// The cluster's time, and what else the controller adds to a heartbeat's response.
    ClusterTime(StatusResponse),
    /// The balancer's status.
    Balancer(Box<Result<BalancerStatus, Refusal>>),
    /// The metadata voter's response, where no other variant fits.
    Quorum(Box<QuorumAnswer>),
    /// The outcome of a share fetch or an acknowledgement.
    Share(ShareAnswer),
    /// The registry's response.
    SchemaRegistry(Box<RegistryReply>),
    /// The mirror service's response.
    Mirrors(Box<MirrorReply>),
    /// What has come of a GSSAPI token.
    Kerberos(Box<Result<kerberos::Outcome, kerberos::Failure>>),
}

/// A share group's change of state, with the replies that wait for its result.
#[derive(Debug)]
pub(crate) struct ShareStateChange {
    /// Of `__consumer_offsets`.
    pub(crate) partition: PartitionId,
    pub(crate) change: crate::group::share::StateChange,
    pub(crate) held: Vec<(ReturnTo, Answer)>,
    /// Why the intent may not be committed.
    pub(crate) error: Option<ErrorCode>,
}

/// What a shard reports of an install that makes no progress.
#[derive(Debug)]
pub(crate) enum InstallStall {
    /// With the partitions, by topic name, whose log or checkpoint entries the shard has yet to remove.
    Begun(SortedSet<(Arc<str>, PartitionIndex)>),
    Ended,
}

/// A new image on its way to the shards.
#[derive(Debug)]
pub(crate) struct Change {
    /// The cluster as it is now.
    pub(crate) image: Arc<Image>,
    /// The shards of its replicas.
    pub(crate) owners: Owners,
    /// The offset of the last metadata record in it.
    pub(crate) offset: Offset,
    /// The topics that differ from before.
    pub(crate) touched: Vec<TopicId>,
    /// Those of them that were deleted, or of which this broker has lost a replica.
    pub(crate) departing: Vec<TopicId>,
    pub(crate) has_new_topics: bool,
    /// By shard: those of the touched that it may have to act on. Without an entry, that is all.
    pub(crate) touched_by_shard: Vec<Vec<TopicId>>,
    /// The replicas that cannot be created yet, because an older log is still being removed from their directory.
    pub(crate) postponed: Arc<SortedSet<PartitionId>>,
}

impl Change {
    pub(crate) fn touched_on(&self, shard: ShardId) -> &[TopicId] {
        let own = self.touched_by_shard.get(usize::from(shard.0));
        own.unwrap_or(&self.touched)
    }

    /// The replicas that it takes from a broker, by topic name.
    pub(crate) fn departed<'a>(
        &'a self,
        before: &'a Image,
        node: NodeId,
    ) -> impl Iterator<Item = (Arc<str>, PartitionIndex)> {
        let topics = self
            .departing
            .iter()
            .filter_map(|id| before.topic_by_id(*id));
        topics.flat_map(move |topic| {
            let partitions = topic.partitions.iter();
            partitions.filter_map(move |(&index, partition)| {
                let id = PartitionId {
                    topic: topic.id,
                    index,
                };
                (partition.replicas.contains(&node) && !self.image.has_replica(id, node))
                    .then(|| (topic.name.clone(), index))
            })
        })
    }
}

/// What a shard puts out: operations for the kernel, mail for shards (its own too).
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// For the kernel.
    pub(crate) operations: Operations,
    /// For shards, in order.
    pub(crate) mail: VecDeque<(ShardId, Mail)>,
}

impl Outbox {
    /// Sends an answer to the shard that asked.
    pub(crate) fn answer(&mut self, to: ReturnTo, answer: Answer) {
        self.mail.push_back((
            to.shard,
            Mail::Answer {
                desk: to.desk,
                ticket: to.ticket,
                answer,
            },
        ));
    }

    /// Sends a message to each of that many shards.
    pub(crate) fn broadcast(&mut self, shards: u16, mail: impl Fn() -> Mail) {
        self.mail
            .extend((0..shards).map(|shard| (ShardId(shard), mail())));
    }
}
