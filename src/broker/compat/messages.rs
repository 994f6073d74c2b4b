//! The released messages between shards.

use super::read_result::ReadResult;
use super::task::Submissions;
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::group::{Call, Reply};
use crate::io::{File, Socket};
use crate::log::Isolation;
use crate::mail::{
    self, CheckpointMail, ClosedLog, ControlMessage, CutLog, Debit, DeletePart, HighWatermark,
    InspectAsk, Inspected, LogAnswer, LogAsk, LogReader, MarkerPart, MovePart, OffsetPart,
    OffsetResult, ProducePart, Produced, ReadPart, ReplicaPart, Replicas, SessionRead,
    SnapshotPart, StopStep, Way,
};
use crate::metadata::{Image, LogPosition};
use crate::replica::{ChangeAnswer, IsrChange};
use crate::txn;
use crate::types::{Desk, Few, NodeId, Offset, PartitionId, ReturnTo, ShardId, TopicId, Uuid};
use crate::wire::ErrorCode;
use bytes::Bytes;
use std::any::Any;
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

/// One message between two shards.
#[derive(Debug)]
pub enum Mail {
    /// A question; the answer goes to `from`.
    Ask {
        /// Where the answer goes.
        from: ReturnTo,
        /// What.
        ask: Ask,
    },
    /// The answer to an ask.
    Answer {
        /// The part of the shard that asked.
        desk: Desk,
        /// Its ticket.
        ticket: u64,
        /// The answer.
        answer: Answer,
    },
    /// Tell `from` once when these partitions have more to read than it has seen.
    Watch {
        /// The request that waits.
        from: ReturnTo,
        /// Up to where it reads.
        isolation: Isolation,
        /// The partitions, each with the end of what was readable, as last seen; see also [`in_epoch`](crate::shard::in_epoch).
        seen: Few<(PartitionId, Offset)>,
        /// How many bytes more are worth the message.
        bytes: u64,
    },
    /// Cancels a [`Mail::Watch`].
    Unwatch {
        /// The request that waited.
        from: ReturnTo,
    },
    /// There is more to read.
    Moved {
        /// The ticket that watches.
        ticket: u64,
    },
    /// A new connection, dealt by shard 0.
    Connection {
        /// Its socket.
        socket: Socket,
        /// Who it is.
        peer: SocketAddr,
        /// The listener that it came in by.
        listener: usize,
    },
    /// A connection with its session, from one worker to another. Its type is private to them.
    Migrate(Box<dyn Any + Send + Sync>),
    /// A connection has ended, sent to shard 0.
    LeftListener {
        /// The index of the listener that accepted it.
        listener: usize,
        /// Where it came from.
        address: IpAddr,
    },
    /// Short for [`Mail::LeftListener`] with the first listener.
    Left {
        /// Where it came from.
        address: IpAddr,
    },
    /// A log is durable up to there, sent to shard 0, which keeps the checkpoint.
    #[deprecated = "shards send `Mail::Control`"]
    Durable {
        /// Its log directory's index.
        log_dir: usize,
        /// The topic's name.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
        /// Everything before is on disk.
        recovery_point: Offset,
    },
    /// A log is compacted up to there, sent to shard 0, which keeps the checkpoint.
    #[deprecated = "shards send `Mail::Control`"]
    Cleaned {
        /// Its log directory's index.
        log_dir: usize,
        /// The topic's name.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
        /// The first offset that is not compacted.
        cleaned: Offset,
    },
    /// A log of the sender is about to be cut: the checkpoints forget what goes (to shard 0).
    #[deprecated = "shards send `Mail::Control`"]
    Cut {
        /// The owner, which waits for [`Mail::CutNoted`].
        from: ShardId,
        /// The log.
        log: CutLog,
    },
    /// A log of the sender is about to lie in another log directory, whose checkpoints are to know it (to shard 0).
    #[deprecated = "shards send `Mail::Control`"]
    Place {
        /// The owner, which waits for [`Mail::PlaceNoted`].
        from: ShardId,
        /// The log, in its new place.
        log: Box<ClosedLog>,
    },
    /// The checkpoints know it, or cannot be written.
    PlaceNoted {
        /// The partition.
        partition: PartitionId,
        /// Which of the two.
        is_written: bool,
    },
    /// No checkpoint says anything of what lies behind the cut.
    CutNoted {
        /// The partition.
        partition: PartitionId,
    },
    /// How far partitions with several replicas are committed, sent to shard 0, which keeps the checkpoint.
    #[deprecated = "shards send `Mail::Control`"]
    HighWatermarks(Vec<HighWatermark>),
    /// A request or response about a checkpoint that must be on disk.
    Checkpoint(Box<CheckpointMail>),
    /// The disk has failed a read of a segment (to all shards).
    Unreadable {
        /// The segment's file.
        file: File,
        /// What happened.
        why: Arc<str>,
    },
    /// The disk under a log directory has failed: nothing in it is served any more.
    LogDirFailed {
        /// Its index.
        log_dir: usize,
        /// What happened.
        why: Arc<str>,
    },
    /// A partition of the sender is not there, or is there again (to shard 0).
    Missing {
        /// Which.
        partition: PartitionId,
        /// Whether it is missing.
        is_missing: bool,
    },
    /// A log begins there, sent to shard 0, which keeps the checkpoint.
    #[deprecated = "shards send `Mail::Control`"]
    LogStart {
        /// Its log directory's index.
        log_dir: usize,
        /// The topic's name.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
        /// First offset kept.
        log_start: Offset,
        /// Base offset of its first segment.
        first_segment: Offset,
    },
    /// The stop of the broker goes on to its next step.
    Stop(StopStep),
    /// For the state that exists once per broker.
    Control(ControlMessage),
}

/// Record sets for partitions of one shard. Answered when this broker has written them or, for acks=-1, when
/// they are committed. Also where the client wants no answer (acks=0): its connection's slot is what keeps it
/// from sending faster than the disk writes.
#[derive(Debug)]
pub struct ProduceAsk {
    /// One per partition of the request.
    pub parts: Few<ProducePart>,
    /// The request's version: zstd needs 7.
    pub version: i16,
    /// What the producer waits for: -1 for every replica that counts, 0 and 1 for this one.
    pub acks: i16,
    /// How long for other replicas, in ms.
    pub timeout_ms: i32,
}

impl ProduceAsk {
    pub(super) fn into_engine(self) -> mail::ProduceAsk {
        mail::ProduceAsk {
            parts: self.parts,
            version: self.version,
            acks: self.acks,
            timeout_ms: self.timeout_ms,
        }
    }

    /// Without the connection's checks, compressed batches are sampled by partition only.
    pub(super) fn from_engine(ask: mail::ProduceAsk) -> ProduceAsk {
        ProduceAsk {
            parts: ask.parts,
            version: ask.version,
            acks: ask.acks,
            timeout_ms: ask.timeout_ms,
        }
    }
}

/// What one shard wants of another.
#[derive(Debug)]
pub enum Ask {
    /// Append record sets.
    Produce(ProduceAsk),
    /// Append the record sets of the producer with this transactional id. The answer is [`Answer::Produce`].
    TransactionalProduce(Arc<str>, Box<ProduceAsk>),
    /// Append transaction markers.
    WriteMarkers(Vec<MarkerPart>),
    /// Find what a fetch may read.
    Read {
        /// One per partition.
        parts: Few<ReadPart>,
        /// What the client may see.
        isolation: Isolation,
        /// Whom it reads from.
        replicas: Replicas,
    },
    /// The same for a follower, whose position is noted.
    Replicate {
        /// The follower, and its broker epoch.
        follower: (NodeId, i64),
        /// One per partition.
        parts: Few<ReplicaPart>,
    },
    /// The same for a fetch session, which stays subscribed to the partitions. Answered by [`Answer::Read`].
    ReadSession(SessionRead),
    /// Find offsets by time or by name.
    Offsets {
        /// One per partition.
        parts: Few<OffsetPart>,
        /// What the one who asks may see.
        isolation: Isolation,
    },
    /// Delete what lies before an offset, one part per partition, and wait for followers for so many ms at most.
    DeleteRecords(Vec<DeletePart>, i32),
    /// Have replicas lie in other log directories.
    MoveReplicas(Vec<MovePart>),
    /// Ask the coordinator of a group.
    Group {
        /// The partition of `__consumer_offsets` that the group hashes to.
        partition: PartitionId,
        /// What.
        call: Box<Call>,
    },
    /// Ask the coordinator of a transactional id.
    Transaction {
        /// The partition of `__transaction_state` that the id hashes to.
        partition: PartitionId,
        /// The request.
        call: Box<txn::Call>,
    },
    /// List the shard's transactional ids. Answered by [`Answer::Transaction`].
    ListTransactions(Arc<txn::ListFilter>),
    /// Count what a request has used of its client's quotas (any shard).
    Charge(Vec<Debit>),
    /// Count bytes of throttled partitions that went to followers, or came from leaders (any shard).
    ChargeReplicas {
        /// Which way they went.
        way: Way,
        /// How many.
        bytes: u64,
        /// How many are allowed in a second.
        bound: u64,
    },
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
    /// Hand a request on to the controller of the cluster (shard 0).
    Forward {
        /// The request with its header, without its size.
        frame: Bytes,
        /// Who sent it.
        client: IpAddr,
    },
    /// Ask the controller for another in-sync set (shard 0).
    ChangeInSyncSet {
        /// The partition.
        id: PartitionId,
        /// What is wanted.
        change: IsrChange,
    },
    /// Let the controller know in which directory a replica lies (shard 0). It is not answered.
    NoteDirectory {
        /// The partition.
        id: PartitionId,
        /// The directory.
        directory: Uuid,
    },
    /// Drop from the checkpoints what the first image of a member does not give it (shard 0).
    ForgetStrays(Arc<Change>),
    /// Take over a new image (from shard 0).
    Install(Arc<Change>),
    /// For the metadata voter on shard 0, or another request without a variant of its own.
    Quorum(Box<QuorumAsk>),
}

/// The answer to the [`Ask`] of the same name.
#[derive(Debug)]
pub enum Answer {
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
    /// The transaction coordinator's reply.
    Transaction(Box<txn::Reply>),
    /// It is counted.
    Charged {
        /// For how long the client is to be held back, or replicas are, in ms.
        held_ms: i32,
    },
    /// What was asked.
    Inspected(Inspected),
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
        /// The partition.
        id: PartitionId,
        /// The partition epoch that the change was made on.
        partition_epoch: i32,
        /// The answer.
        answer: ChangeAnswer,
    },
    /// The checkpoints are without them.
    StraysForgotten,
    /// The image is in force on that shard.
    Installed,
    /// The metadata voter's response, where no other variant fits.
    Quorum(Box<QuorumAnswer>),
}

impl From<CheckpointMail> for Mail {
    fn from(mail: CheckpointMail) -> Mail {
        Mail::Checkpoint(Box::new(mail))
    }
}

/// A request that programs pass on unread.
#[derive(Debug)]
pub struct QuorumAsk(pub(super) mail::Ask);

// As released. Programs cannot observe the payload.
impl std::panic::UnwindSafe for QuorumAsk {}
impl std::panic::RefUnwindSafe for QuorumAsk {}

/// A response that programs pass on unread.
#[derive(Debug)]
pub struct QuorumAnswer(pub(super) AssertUnwindSafe<mail::Answer>);

/// A new image on its way to the shards.
#[derive(Debug)]
pub struct Change {
    /// The cluster as it is now.
    pub image: Arc<Image>,
    /// The offset of the last metadata record in it.
    pub offset: Offset,
    /// The topics that differ from before.
    pub touched: Vec<TopicId>,
}

/// What a shard puts out: operations for the kernel, mail for shards (its own too).
#[derive(Debug, Default)]
pub struct Outbox {
    /// For the kernel.
    pub operations: Submissions,
    /// For shards, in order.
    pub mail: VecDeque<(ShardId, Mail)>,
}

impl Change {
    /// Has every shard take it over; each answers [`Answer::Installed`] to `from`.
    pub fn send(self: &Arc<Self>, from: ReturnTo, shards: u16, out: &mut Outbox) {
        for shard in 0..shards {
            let ask = Ask::Install(self.clone());
            out.mail
                .push_back((ShardId(shard), Mail::Ask { from, ask }));
        }
    }
}

impl Outbox {
    /// Sends an answer to the shard that asked.
    pub fn answer(&mut self, to: ReturnTo, answer: Answer) {
        let (desk, ticket) = (to.desk, to.ticket);
        self.mail.push_back((
            to.shard,
            Mail::Answer {
                desk,
                ticket,
                answer,
            },
        ));
    }
}

impl Ask {
    /// Whether this is a JoinGroup or SyncGroup request, which may wait for other members.
    #[deprecated(note = "match on `Ask::Group`")]
    pub fn waits_for_clients(&self) -> bool {
        matches!(self, Ask::Group { call, .. } if matches!(**call, Call::Join(_) | Call::Sync(_)))
    }
}

impl Answer {
    /// Whether this is a JoinGroup or SyncGroup response.
    #[deprecated(note = "match on `Answer::Group`")]
    pub fn waited_for_clients(&self) -> bool {
        matches!(self, Answer::Group(reply) if matches!(**reply, Reply::Joined(_) | Reply::Synced(_)))
    }
}
