//! The parts of produces, fetches and other requests to partitions, and their results.

use super::SessionFeed;
use crate::batch::{self, HEADER_BYTES, Header};
use crate::io::{FileRange, Pieces};
use crate::log::{Aborted, TxnMarker};
use crate::types::{Few, LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, Timestamp};
use crate::wire::ErrorCode;
use std::ops::Deref;
use std::sync::Arc;

/// Record sets for partitions of one shard. Answered when this broker has written them or, for acks=-1, when
/// they are committed. Also where the client wants no answer (acks=0): its connection's slot is what keeps it
/// from sending faster than the disk writes.
#[derive(Debug)]
pub(crate) struct ProduceAsk {
    /// One per partition of the request.
    pub(crate) parts: Few<ProducePart>,
    /// The request's version: zstd needs 7.
    pub(crate) version: i16,
    /// What the producer waits for: -1 for every replica that counts, 0 and 1 for this one.
    pub(crate) acks: i16,
    /// How long for other replicas, in ms.
    pub(crate) timeout_ms: i32,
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
    /// The leader, which has it wait if only batches without records are left. kafka-go would start over at such a batch.
    LeaderWithRecords,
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
    /// Its base offset if it was found without reading its header, else [`Offset::UNKNOWN`]. No CRC covers that field, so
    /// a response takes it from here instead of the file.
    pub base_offset: Offset,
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
    pub aborted: AbortedList,
    /// Where to go on instead, for those that are sent away.
    pub elsewhere: Option<Box<Elsewhere>>,
}

/// Aborted transactions. Most reads have none, and the list takes one word of their messages.
#[derive(Clone, Default, Debug)]
pub struct AbortedList(Option<Box<Box<[Aborted]>>>);

impl From<Vec<Aborted>> for AbortedList {
    #[inline]
    fn from(aborted: Vec<Aborted>) -> AbortedList {
        AbortedList((!aborted.is_empty()).then(|| Box::new(aborted.into())))
    }
}

impl Deref for AbortedList {
    type Target = [Aborted];

    #[inline]
    fn deref(&self) -> &[Aborted] {
        self.0.as_deref().map_or(&[], |aborted| aborted)
    }
}

/// Where a reader is to go on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Elsewhere {
    /// A follower's log parts from this one: at the end of that epoch, which is there.
    Diverging(LeaderEpoch, Offset),
    /// A consumer is nearer to that replica.
    Replica(NodeId),
}

impl ReadResult {
    /// As `readable_to`: the records are being downloaded from the remote tier, and a long poll is woken when they are here.
    pub(crate) const AWAITS_DOWNLOAD: Offset = Offset(-2);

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
            base_offset: Offset::UNKNOWN,
            is_sealed: false,
            is_throttled: false,
            aborted: AbortedList::default(),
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

/// One partition of a DeleteRecords request.
#[derive(Clone, Copy, Debug)]
pub struct DeletePart {
    /// Its place in the request.
    pub index: u32,
    /// The partition.
    pub partition: PartitionId,
    /// The first offset that stays, or -1: the high watermark.
    pub offset: i64,
}

/// A replica that is to lie elsewhere.
#[derive(Clone, Copy, Debug)]
pub struct MovePart {
    /// Its place in the request.
    pub index: u32,
    /// The partition.
    pub partition: PartitionId,
    /// The log directory's index.
    pub log_dir: usize,
}

/// A marker for one partition.
#[derive(Clone, Copy, Debug)]
pub struct MarkerPart {
    pub(crate) index: u32,
    pub(crate) partition: PartitionId,
    pub(crate) marker: TxnMarker,
}

/// Reads partitions for a fetch session, and subscribes it to them.
#[derive(Debug)]
pub struct SessionRead {
    pub(crate) feed: Arc<SessionFeed>,
    /// Each part's index is the session's id for the partition.
    pub(crate) parts: Few<ReplicaPart>,
    /// The request has just arrived, so a follower's offsets count as its progress.
    pub(crate) is_first: bool,
    /// The subscriptions publish all new records, whether a request waits or not, so the next one need not ask.
    pub(crate) is_streaming: bool,
}

/// What a long poll has read of a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    pub(crate) partition: PartitionId,
    /// The end of what was readable.
    pub(crate) readable_to: Offset,
    /// Set for a follower that serves consumers, which also waits for commits.
    pub(crate) high_watermark: Option<Offset>,
    /// The leader epoch that the fetch is valid in, or unknown.
    pub(crate) epoch: LeaderEpoch,
}

/// The log directory for a replica that this broker does not have yet.
#[derive(Debug)]
pub(crate) struct PreferredDir {
    pub(crate) topic: Arc<str>,
    pub(crate) index: PartitionIndex,
    pub(crate) log_dir: usize,
}

impl PreferredDir {
    /// Beyond so many, the oldest is forgotten: a misspelled topic never arrives.
    pub(crate) const ENTRIES_MAX: usize = 10_000;
}

/// The header of the record set at `start`, if it begins with a transactional batch that has a producer id.
pub(crate) fn transactional_header(bytes: &Pieces, start: usize, length: usize) -> Option<Header> {
    if length < HEADER_BYTES {
        return None;
    }
    let mut head = [0; HEADER_BYTES];
    bytes.copy_at(start, &mut head);
    Header::read(&head)
        .filter(|header| batch::is_transactional(&head, length) && header.has_producer())
}
