//! Requests to the node that keeps the metadata log: reads of the log, and those to a voter.

use crate::controller::admin::AdminAsk;
use crate::metadata::{LogPosition, Refusal};
use crate::quorum::{Member, MemberId, ReplicaView, Status, VoterChange};
use crate::types::{LeaderEpoch, NodeId, Offset, Timestamp, Uuid};
use crate::wire::QuorumRequest;
use bytes::Bytes;

/// The high watermark by which a broker reports that the controller lacks its history, which offsets and epochs alone may
/// not show. No log is that long, and Kafka's controllers ignore it.
pub(crate) const HISTORY_REJECTED: Offset = Offset(i64::MAX - 1);

/// The sender of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct LogReader {
    pub(crate) id: NodeId,
    pub(crate) directory: Uuid,
    /// Its high watermark, if it names one and this cluster's id.
    pub(crate) committed: Option<Offset>,
}

/// What its fetches show of an observer.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ReaderProgress {
    pub(crate) id: NodeId,
    pub(crate) directory: Uuid,
    pub(crate) log_end: Offset,
    pub(crate) fetched: Timestamp,
    /// When it last had the whole log.
    pub(crate) caught_up: Option<Timestamp>,
    pub(crate) fetched_us: u64,
    /// The end of the log at its last fetch.
    pub(crate) leader_end: Offset,
}

/// A broker's question for what follows in the metadata log.
#[derive(Clone, Copy, Debug)]
pub struct LogAsk {
    /// Where the broker has come to.
    pub after: LogPosition,
    /// Until when it waits for more, microseconds.
    pub until_us: u64,
}

/// What it gets.
#[derive(Clone, Debug)]
pub enum LogAnswer {
    /// Batches, perhaps none, and how far the log is committed.
    Batches(Bytes, Offset),
    /// The log does not go back so far: a snapshot comes first.
    Snapshot(LogPosition),
    /// The broker's log differs from this one after that position, or before.
    Diverging(LogPosition),
}

/// A part of a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotPart {
    /// The bytes from the position on that was asked for.
    pub bytes: Bytes,
    /// How many the whole has.
    pub size: usize,
}

/// A request to the voter.
#[derive(Debug)]
pub enum QuorumAsk {
    /// From another controller. -> [`QuorumAnswer::Status`].
    Exchange(Status, QuorumRequest<'static>),
    /// The sender has committed a batch of that epoch, if one is given. -> [`QuorumAnswer::View`].
    View(Option<LeaderEpoch>),
    /// Waits for a proof that this node leads. -> [`QuorumAnswer::LeaderView`].
    LeaderView,
    /// A fetch from the leader of that epoch. -> `Answer::MetadataLog`, or a view if this node is not that leader.
    Log(LeaderEpoch, LogAsk, Option<LogReader>),
    /// -> `Answer::MetadataSnapshot`.
    Snapshot(LogPosition, usize),
    /// -> `Answer::Admin`.
    Admin(AdminAsk),
    /// With its deadline in microseconds. -> [`QuorumAnswer::VoterChanged`].
    ChangeVoter(VoterChange, u64),
    /// For the watch of any controller's node. It has no response.
    Pulse(Pulse),
}

/// A sign of life of another node on a controller listener, or the end of the connection that carried it.
#[derive(Clone, Copy, Debug)]
pub struct Pulse {
    pub(crate) node: NodeId,
    pub(crate) source: PulseSource,
    /// Tells the sender's connections apart.
    pub(crate) connection: u64,
    /// The sender has closed the connection.
    pub(crate) is_closed: bool,
}

/// The sender of a heartbeat or of a status, with what identifies its process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PulseSource {
    Broker { epoch: i64 },
    Voter { incarnation: Uuid },
}

impl Pulse {
    pub(crate) fn is_status(&self) -> bool {
        matches!(self.source, PulseSource::Voter { .. })
    }
}

/// The voter's response.
#[derive(Debug)]
pub enum QuorumAnswer {
    Status(Option<Status>),
    /// In place of a status: the journal of that member is damaged.
    Damaged(MemberId),
    View(QuorumView),
    /// `None` unless a majority has followed this node since the request arrived.
    LeaderView(Option<QuorumView>),
    VoterChanged(Result<(), Refusal>),
}

/// The quorum as this node knows it.
#[derive(Debug)]
pub struct QuorumView {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) leader: Option<Member>,
    /// Whether this node leads, and has committed the first batch of its epoch.
    pub(crate) is_serving: bool,
    pub(crate) high_watermark: Offset,
    pub(crate) replicas: Vec<ReplicaView>,
    /// The brokers that fetch the log from this node.
    pub(crate) readers: Vec<ReaderProgress>,
}
