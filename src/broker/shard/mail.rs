//! What shards say to each other.
//!
//! A connection lives on one shard, a partition on another. The connection's shard *asks* the
//! owner; each [`Ask`] gets exactly one [`Answer`], under the ticket that it named. Produces need credit
//! from their target (`server::post`); no other mail ever waits, so two shards cannot block each other.

use super::admin::{AdminAnswer, AdminAsk, Change};
use super::checkpoints::{CheckpointMail, CutLog, HighWatermark};
use super::delete_records::DeletePart;
use super::inspect::{InspectAsk, Inspected};
use super::moves::MovePart;
use super::published::{LogAnswer, LogAsk, LogReader, SnapshotPart};
use super::quotas::{Debit, Way};
use super::voter::{QuorumAnswer, QuorumAsk};
use crate::group::{Call, Reply};
use crate::io::{File, FileRange, Pieces, Socket};
use crate::log::{Aborted, Isolation};
use crate::metadata::LogPosition;
use crate::replica::{ChangeAnswer, IsrChange};
use crate::store::Remembered;
use crate::txn;
use crate::types::{
    Desk, Few, LeaderEpoch, NodeId, Offset, PartitionId, ReturnTo, ShardId, Timestamp, Uuid,
};
use crate::wire::ErrorCode;
use bytes::Bytes;
use std::any::Any;
use std::net::{IpAddr, SocketAddr};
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
        /// The partitions, each with the end of what was readable, as last seen; see also [`super::in_epoch`].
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
    Control(super::ControlMessage),
}

/// The steps of a clean stop. Shard 0 leads: it hears from every shard that a step is done before
/// it orders the next.
#[derive(Debug)]
pub enum StopStep {
    /// Accept nothing new, answer what was asked, close connections.
    Drain,
    /// No connection is left on the sending shard.
    Drained,
    /// Close the logs.
    Close,
    /// The sender's logs are closed and end there.
    Closed(Vec<ClosedLog>),
    /// Everything is on disk: the threads may end.
    End,
}

/// Where a log stood when it was closed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClosedLog {
    /// Its log directory's index.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// Base offset of its first segment.
    pub first_segment: Offset,
    /// What the checkpoints are to say of it.
    pub remembered: Remembered,
}

/// What one shard wants of another.
#[derive(Debug)]
pub enum Ask {
    /// Append record sets.
    Produce(ProduceAsk),
    /// Append the record sets of the producer with this transactional id. The answer is [`Answer::Produce`].
    TransactionalProduce(Arc<str>, Box<ProduceAsk>),
    /// Append transaction markers.
    WriteMarkers(Vec<super::MarkerPart>),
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
    ReadSession(super::SessionRead),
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
    /// For the metadata voter on shard 0.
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

/// One partition's record set.
#[derive(Debug)]
pub struct ProducePart {
    /// Its place in the request.
    pub index: u32,
    /// The partition.
    pub partition: PartitionId,
    /// The record set, as it arrived.
    pub records: Pieces,
}

/// How a record set fared.
#[derive(Clone, Debug)]
pub struct Produced {
    /// `NONE` if it is in the log.
    pub error: ErrorCode,
    /// Offset of its first record.
    pub base: Offset,
    /// The time its records were given, for LogAppendTime; else -1.
    pub append_time: Timestamp,
    /// First offset of the log.
    pub log_start: Offset,
    /// What is wrong, if there is more to say than the error does.
    pub why: Option<Box<WhyRefused>>,
}

/// What is wrong with a record set.
#[derive(Clone, Default, Debug)]
pub struct WhyRefused {
    /// Faults of single records: index in the batch, and what is wrong.
    pub records: Vec<(i32, String)>,
    /// For people.
    pub message: String,
}

impl Produced {
    /// Not in the log.
    pub fn refused(error: ErrorCode) -> Produced {
        Produced {
            error,
            base: Offset::UNKNOWN,
            append_time: Timestamp::NONE,
            log_start: Offset::UNKNOWN,
            why: None,
        }
    }
}

/// One partition of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct ReadPart {
    /// Its place in the request.
    pub index: u32,
    /// The partition.
    pub partition: PartitionId,
    /// First offset wanted.
    pub offset: Offset,
    /// Bytes wanted at most, but for a first batch that is larger.
    pub bytes_max: u64,
    /// The leader epoch the client knows, or unknown (KIP-320).
    pub epoch: LeaderEpoch,
}

/// The replicas that a client reads (KIP-392).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Replicas {
    /// The leader.
    Leader,
    /// Whichever it asks.
    Any,
    /// The same, and the leader sends it to one in its rack.
    InRack(Arc<str>),
}

/// One partition of a follower's fetch.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaPart {
    /// What it wants.
    pub part: ReadPart,
    /// The epoch that has written its last record.
    pub last_epoch: LeaderEpoch,
    /// Where its log begins.
    pub log_start: Offset,
}

/// What a fetch gets of one partition.
#[derive(Clone, Debug)]
pub struct ReadResult {
    /// `NONE`, or why there is nothing.
    pub error: ErrorCode,
    /// Whether `range` lies in a closed segment, so that nothing will be added to it.
    pub is_sealed: bool,
    /// Whether the partition is one of those of which this broker sends followers only so much a second.
    pub is_throttled: bool,
    /// Size of the first batch in `range`.
    pub first_batch: u32,
    /// Offset after the last committed record.
    pub high_watermark: Offset,
    /// Offset of the first record of an open transaction, else the high watermark.
    pub last_stable: Offset,
    /// First offset of the log.
    pub log_start: Offset,
    /// Up to where such a reader may read.
    pub readable_to: Offset,
    /// The bytes, if there are any.
    pub range: Option<FileRange>,
    /// The transactions of which `range` may hold aborted records; only for readers of committed records.
    pub aborted: Box<[Aborted]>,
    /// Where to go on instead, for those that are sent away.
    pub elsewhere: Option<Box<Elsewhere>>,
}

/// Where a reader is to go on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Elsewhere {
    /// A follower's log parts from this one: at the end of that epoch, which is there.
    Diverging(LeaderEpoch, Offset),
    /// A consumer is nearer to that replica.
    Replica(NodeId),
}

// Every event moves mail: a larger one costs each request a tenth more instructions.
const _: () = assert!(size_of::<Mail>() <= 128);

impl ReadResult {
    /// Nothing, from a partition that is not known here.
    pub fn refused(error: ErrorCode) -> ReadResult {
        ReadResult {
            error,
            high_watermark: Offset::UNKNOWN,
            last_stable: Offset::UNKNOWN,
            log_start: Offset::UNKNOWN,
            readable_to: Offset::UNKNOWN,
            range: None,
            first_batch: 0,
            is_sealed: false,
            is_throttled: false,
            aborted: Box::default(),
            elsewhere: None,
        }
    }
}

/// One partition of a ListOffsets request.
#[derive(Clone, Copy, Debug)]
pub struct OffsetPart {
    /// Its place in the request.
    pub index: u32,
    /// The partition.
    pub partition: PartitionId,
    /// A time, or one of Kafka's names for an offset: -1 to -6.
    pub timestamp: i64,
    /// The leader epoch the client knows, or unknown.
    pub epoch: LeaderEpoch,
    /// Whether only the partition's leader may answer.
    pub of_leader: bool,
}

/// An offset found.
#[derive(Clone, Copy, Debug)]
pub struct OffsetResult {
    /// `NONE`, or why there is nothing.
    pub error: ErrorCode,
    /// The offset, or -1.
    pub offset: Offset,
    /// The record's timestamp, or -1.
    pub timestamp: Timestamp,
    /// Its leader epoch, or -1.
    pub epoch: LeaderEpoch,
}

impl OffsetResult {
    /// No offset.
    pub fn refused(error: ErrorCode) -> OffsetResult {
        OffsetResult {
            error,
            offset: Offset::UNKNOWN,
            timestamp: Timestamp::NONE,
            epoch: LeaderEpoch::UNKNOWN,
        }
    }
}
