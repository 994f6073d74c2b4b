//! The start of a request, what its handler is given, and how it responds.

use super::pending::Pending;
use super::{
    Api, Fetch, Identity, Listeners, MetadataCache, Produce, Rights, Session, Spares, api_versions,
    attribution, fetch, forwarded, login, produce, table, throttle, voters,
};
use crate::config::BrokerConfig;
use crate::io::Pieces;
use crate::log::Isolation;
use crate::mail::{Ask, Owners, Seen, TopicOwners};
use crate::metadata::{Image, Topic};
use crate::metrics::Requests;
use crate::net::{Pool, Reply};
use crate::security::Operation;
use crate::types::{Few, Now, PartitionId, PartitionIndex, ShardId};
use crate::wire::{
    ApiKey, Body, DecodeError, EncodeError, ErrorCode, Frame, Message, Obstacle, Problem,
    QuorumRequest, Reader, RequestHeader, SingleHead, SingleTopic,
};
use crate::{cost, limits};
use bytes::BytesMut;
use millstream_formats::internal::{TRACE_REQUEST, decode_request, encode_response_within};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What a handler is given, and nothing else.
pub(crate) struct Context<'a> {
    /// The time of the event that is being handled.
    pub(crate) now: Now,
    /// The cluster as this shard knows it.
    pub(crate) image: &'a Arc<Image>,
    /// The shards of its replicas.
    pub(crate) owners: &'a Owners,
    /// The broker's settings.
    pub(crate) config: &'a BrokerConfig,
    /// Who this broker is.
    pub(crate) identity: &'a Identity,
    /// The connection that the request came over.
    pub(crate) session: &'a mut Session,
    /// How many shards there are.
    pub(crate) shards: u16,
    /// Metadata answers that this shard has encoded.
    pub(crate) metadata_cache: &'a mut MetadataCache,
    /// Memory of fetches that this shard has answered.
    pub(crate) spare_fetches: &'a mut Spares<Fetch>,
    /// The same of produces.
    pub(crate) spare_produces: &'a mut Spares<Produce>,
    /// How long requests take on this shard now, as a multiple of `expected_ns`.
    pub(crate) slowness: f64,
    /// The shard's memory for bytes that come and go.
    pub(crate) pool: &'a mut Pool,
    /// This shard's figures of requests.
    pub(crate) metrics: &'a mut Requests,
    /// What the handler wants of the shards.
    pub(crate) asks: &'a mut Asks,
}

/// What a handler wants of the shards; the answers come back to its [`Pending`].
#[derive(Default)]
pub(crate) struct Asks {
    /// Each is answered once.
    pub(crate) asks: Few<(ShardId, Ask)>,
    /// Long polls to begin.
    pub(crate) watches: Few<WatchAsk>,
    /// Long polls to end.
    pub(crate) unwatches: Few<ShardId>,
}

impl Asks {
    /// Whether there is nothing to send.
    pub(crate) fn is_empty(&self) -> bool {
        self.asks.is_empty() && self.watches.is_empty() && self.unwatches.is_empty()
    }
}

/// A long poll to begin on one shard.
pub(crate) struct WatchAsk {
    /// The owner.
    pub(crate) shard: ShardId,
    /// Up to where the client reads.
    pub(crate) isolation: Isolation,
    /// The partitions, as last seen.
    pub(crate) seen: Few<Seen>,
    /// How many bytes more are worth a message.
    pub(crate) bytes: u64,
}

/// What is known of a request besides its body.
#[derive(Clone, Copy, Debug)]
pub struct Head {
    /// The API.
    pub key: ApiKey,
    /// Its version, one that the API parses.
    pub version: i16,
    /// The client's number for the request.
    pub correlation_id: i32,
    /// For how long the client is held back, which its answer says (KIP-219).
    pub(super) throttle_time_ms: i32,
    /// Where the body begins in the frame, bytes.
    pub(super) body: usize,
    /// A broker has forwarded the request in an envelope.
    pub(super) is_forwarded: bool,
}

/// How far a request has come.
pub(crate) enum Progress {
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

/// Takes a request. The frame is without its length. Also tells the API and the version as which it is counted, if it
/// is of an API that is served.
pub(crate) fn begin(context: &mut Context<'_>, frame: Pieces) -> (Option<(ApiKey, i16)>, Progress) {
    if !context.session.login.is_valid(context.now) {
        return (None, login::intercept(context, frame));
    }
    if context.is_for_controllers() {
        return begin_for_controllers(context, frame);
    }
    let frame = match produce::single_partition::begin(context, frame) {
        Ok((version, progress)) => return (Some((ApiKey::PRODUCE, version)), progress),
        Err(another) => another,
    };
    if let Some((version, progress)) = fetch::single_partition::begin(context, &frame) {
        return (Some((ApiKey::FETCH, version)), progress);
    }
    let head = match head(context, &frame) {
        Ok(head) => head,
        Err(error) => return (None, Progress::Disconnect(error.to_string())),
    };
    match table::find(context, head.key) {
        Some(api) if api.listeners == Listeners::BrokerUnadvertised => {
            (None, api.enter(context, head, frame))
        }
        Some(api) => {
            let (key, version) = (head.key, head.version);
            let progress = api.enter(context, head, frame);
            (Some((context.session.counted_as(key), version)), progress)
        }
        None => (None, head.not_served()),
    }
}

/// The same for what comes in by a controller's listener.
pub(super) fn begin_for_controllers(
    context: &mut Context<'_>,
    frame: Pieces,
) -> (Option<(ApiKey, i16)>, Progress) {
    let head = match head(context, &frame) {
        Ok(head) => head,
        Err(error) => return (None, Progress::Disconnect(error.to_string())),
    };
    let progress = match table::find(context, head.key) {
        Some(api) => api.enter(context, head, frame),
        None => head.not_served(),
    };
    if !context.session.reads_metadata
        && [ApiKey::FETCH, ApiKey::FETCH_SNAPSHOT, QuorumRequest::KEY].contains(&head.key)
    {
        context.session.reads_metadata = context.may_on_cluster(Operation::ClusterAction);
    }
    // Only brokers read the metadata log.
    context.session.is_follower = true;
    let api = match progress {
        Progress::Disconnect(_) => None,
        _ if head.key == QuorumRequest::KEY => None,
        _ => Some((context.session.counted_as(head.key), head.version)),
    };
    (api, progress)
}

/// Reads a request's header, and notes what the client calls itself and whether it asks for traces.
pub(super) fn head(context: &mut Context<'_>, frame: &Pieces) -> Result<Head, DecodeError> {
    let mut reader = Reader::new(frame.chunks());
    let header = RequestHeader::decode(&mut reader)?;
    if context.session.client_id.as_deref() != header.client_id.as_deref() {
        context.session.client_id = header.client_id.as_deref().map(Arc::from);
    }
    let tags_at = header.tagged_fields_position();
    if reader.position() == tags_at + TRACE_REQUEST.len() {
        let tags = (tags_at..reader.position()).map(|at| frame.byte_at(at));
        context.session.wants_traces |= tags.eq(TRACE_REQUEST);
    }
    Ok(Head {
        key: header.api_key,
        version: header.api_version,
        correlation_id: header.correlation_id,
        throttle_time_ms: 0,
        body: reader.position(),
        is_forwarded: false,
    })
}

/// A request whose time is being counted before it begins: its client has a quota.
pub struct Admission {
    api: &'static Api,
    head: Head,
    frame: Pieces,
}

impl Admission {
    /// It is counted.
    pub(super) fn charged(mut self, context: &mut Context<'_>, held_ms: i32) -> Progress {
        context.session.hold(context.now, held_ms);
        self.head.throttle_time_ms = held_ms;
        self.api.take(context, &self.head, self.frame)
    }
}

impl Api {
    /// Begins a request, unless its version is not served, or its client's time has to be counted first.
    pub(super) fn enter(
        &'static self,
        context: &mut Context<'_>,
        mut head: Head,
        frame: Pieces,
    ) -> Progress {
        if !(self.parsed_from..=self.advertised.1).contains(&head.version) {
            if head.key == ApiKey::API_VERSIONS {
                head.version = 0;
                return api_versions::unsupported(&head);
            }
            return head.not_served();
        }
        if frame.len() > head.text_bytes_max() && head.key != ApiKey::PRODUCE {
            return head.too_large();
        }
        // A quota must not delay heartbeats, and the forwarding broker has charged its client.
        let is_exempt = self.listeners == Listeners::Controller || head.is_forwarded;
        if is_exempt || throttle::admits(context, &head, frame.len() as u64) {
            return self.take(context, &head, frame);
        }
        Progress::Wait(Pending::Admission(Admission {
            api: self,
            head,
            frame,
        }))
    }

    pub(super) fn take(&self, context: &mut Context<'_>, head: &Head, frame: Pieces) -> Progress {
        // No entry takes less than a byte.
        if frame.len() > cost::BATCH_ENTRIES_MAX
            && let Some(check) = self.batch_limit
            && let Some(refused) = check(head, &frame).transpose()
        {
            return refused.unwrap_or_else(|error| head.undecodable(error));
        }
        if self.forwarding == table::Forwarding::Always && forwarded::has_others(context) {
            return forwarded::begin(context, head, &frame);
        }
        context.session.caller.api = head.key;
        let progress = match self.rights {
            Rights::Cluster(operation, denied) if context.authorize_cluster(operation).is_err() => {
                denied(head, &frame)
            }
            _ => (self.begin)(context, head, frame),
        };
        if self.forwarding != table::Forwarding::Never {
            context.route_changes(head);
        } else if context.is_for_voter() {
            voters::route_to_voter(context);
        }
        progress.unwrap_or_else(|error| head.undecodable(error))
    }
}

impl Head {
    /// That of a request that was read without the tables.
    pub(super) fn of_lone(key: ApiKey, head: &SingleHead<'_>) -> Head {
        Head {
            key,
            version: head.version,
            correlation_id: head.correlation_id,
            throttle_time_ms: 0,
            body: 0,
            is_forwarded: false,
        }
    }

    pub(super) fn not_served(&self) -> Progress {
        let (name, version) = (self.key.name(), self.version);
        Progress::Disconnect(format!("{name} version {version} is not served"))
    }

    #[cold]
    pub(super) fn undecodable(&self, error: DecodeError) -> Progress {
        match error.problem {
            Problem::Elements(_) => self.too_large(),
            _ => Progress::Disconnect(error.to_string()),
        }
    }

    #[cold]
    pub(super) fn too_large(&self) -> Progress {
        Progress::Disconnect(format!("{}: {}", self.key.name(), cost::request_limit()))
    }

    /// An Envelope is limited by the request in it, and voters exchange whole metadata batches.
    pub(super) fn text_bytes_max(&self) -> usize {
        if self.key == ApiKey::ENVELOPE || self.key == QuorumRequest::KEY {
            usize::MAX
        } else {
            cost::REQUEST_BYTES_MAX
        }
    }

    /// The body of the request.
    pub(super) fn decode<'a, M: Message<'a>>(&self, frame: &'a Pieces) -> Result<M, DecodeError> {
        let mut reader = Reader::new(frame.chunks());
        reader.skip(self.body)?;
        decode_request(reader, self.version, self.text_bytes_max())
    }

    /// A response without file parts.
    pub(super) fn reply<'a, B: Body<'a>>(&self, body: &B) -> Progress {
        respond_with(self.encode(body))
    }

    /// A response whose error needs an explanation in the log, such as one of the limits in [`cost`].
    pub(super) fn refuse<'a, B: Body<'a>>(&self, body: &B, limit: String) -> Progress {
        let mut frame = self.encode(body);
        if let Some(refusal) = frame.as_mut().ok().and_then(|frame| frame.refusal.as_mut()) {
            refusal.texts = vec![limit];
        }
        respond_with(frame)
    }

    /// The same for the answers that are given all the time: their bytes lie in the shard's pieces.
    pub(super) fn reply_from<'a, B: Body<'a>>(&self, pool: &mut Pool, body: &B) -> Progress {
        respond_with(self.encode_from(pool, 0, body))
    }

    /// Encodes into the pool's memory, with room for `extra_bytes` more than usual.
    pub(super) fn encode_from<'a, B: Body<'a>>(
        &self,
        pool: &mut Pool,
        extra_bytes: usize,
        body: &B,
    ) -> Result<Frame, String> {
        let memory =
            pool.lend_for_read((limits::REPLY_BYTES_USUAL + extra_bytes).min(limits::PIECE_BYTES));
        let room = memory.capacity();
        match self.encode_into(memory, body) {
            Ok(mut frame) if frame.bytes.len() <= room => {
                let bytes = frame.bytes.split();
                pool.give_back_read(std::mem::replace(&mut frame.bytes, bytes), false);
                Ok(frame)
            }
            // It has outgrown the piece, or it is gone with the error.
            other => {
                pool.forfeit();
                other
            }
        }
    }

    /// A response that does not fit its version is a mistake of ours, which costs the client its
    /// connection and not everybody the broker.
    pub(super) fn encode<'a, B: Body<'a>>(&self, body: &B) -> Result<Frame, String> {
        self.encode_into(BytesMut::with_capacity(RESPONSE_BYTES_USUAL), body)
    }

    pub(super) fn encode_into<'a, B: Body<'a>>(
        &self,
        memory: BytesMut,
        body: &B,
    ) -> Result<Frame, String> {
        let (version, correlation_id) = (self.version, self.correlation_id);
        let bytes_max = cost::ENCODED_AT_ONCE_BYTES_MAX;
        self.checked(encode_response_within(
            memory,
            bytes_max,
            version,
            correlation_id,
            body,
        ))
    }

    #[cold]
    pub(super) fn unencodable(&self, error: EncodeError) -> String {
        let bytes_max = cost::ENCODED_AT_ONCE_BYTES_MAX;
        if matches!(error.obstacle, Obstacle::TooLong(bytes) if bytes > bytes_max) {
            return format!("{}: {}", self.key.name(), cost::response_limit(bytes_max));
        }
        error!("a response that cannot be written: {error}");
        error.to_string()
    }

    pub(super) fn checked(&self, encoded: Result<Frame, EncodeError>) -> Result<Frame, String> {
        let mut frame = encoded.map_err(|error| self.unencodable(error))?;
        if self.throttle_time_ms > 0 {
            frame.set_throttle_time(self.throttle_time_ms);
        }
        Ok(frame)
    }
}

/// Most responses fit, so that they are allocated once.
const RESPONSE_BYTES_USUAL: usize = 256;

#[inline]
pub(super) fn respond_with(encoded: Result<Frame, String>) -> Progress {
    match encoded {
        Ok(frame) => Progress::Reply(Reply {
            refusal: frame.refusal,
            ..Reply::from(frame.bytes.freeze())
        }),
        Err(why) => Progress::Disconnect(why),
    }
}

impl Context<'_> {
    /// The shard that owns a partition.
    pub(super) fn owner(&self, partition: PartitionId) -> ShardId {
        TopicOwners::new(self.owners, partition.topic, self.shards).get(partition.index)
    }

    /// Ends a request that lists more topics than any client has reason to.
    #[inline]
    pub(super) fn limit_topics(&self, head: &Head, count: usize) -> Option<Progress> {
        let is_excessive = count > cost::SURPLUS_TOPICS_MAX
            && count - cost::SURPLUS_TOPICS_MAX > self.image.partition_count();
        is_excessive
            .then(|| Progress::Disconnect(format!("{}: {}", head.key.name(), cost::topic_limit())))
    }

    /// Attributes the metadata changes that a handler has just requested, and addresses them to the controller.
    pub(super) fn route_changes(&mut self, head: &Head) {
        attribution::attribute_changes(self, head);
        if self.is_for_voter() {
            voters::route_to_voter(self);
        }
    }

    /// Whether the connection came in by a controller's listener.
    pub(super) fn is_for_controllers(&self) -> bool {
        self.session.listener >= self.config.listeners.len()
    }

    /// Whether it came in by the controller listener of a node in a quorum of several.
    pub(super) fn is_for_voter(&self) -> bool {
        self.is_for_controllers() && self.config.voter().is_some()
    }

    /// Whether a client calls itself as it did before, and has no quota: then nothing has to be noted or
    /// counted for its request.
    #[inline]
    pub(super) fn is_as_before(&self, head: &SingleHead<'_>) -> bool {
        let client = self.session.client_id.as_deref().map(str::as_bytes);
        head.client_id == client
            && (self.image.shared_quotas().is_empty() || throttle::is_exempt(self))
    }

    /// The topic that is meant, if there is one.
    pub(super) fn lone_topic(&self, topic: &SingleTopic<'_>) -> Option<&Arc<Topic>> {
        match topic {
            SingleTopic::Id(id) => self.image.topic_by_id(*id),
            SingleTopic::Name(name) => self.image.topic_by_bytes(name),
        }
    }

    /// The shard that owns the metadata log.
    pub(super) const CONTROLLER: ShardId = ShardId(0);

    pub(super) fn ask_controller(&mut self, ask: Ask) {
        self.asks.asks.push((Self::CONTROLLER, ask));
    }
}

/// What a client may see at that isolation level. Kafka refuses a request with any other.
pub(super) fn isolation(level: i8) -> Option<Isolation> {
    match level {
        0 => Some(Isolation::ReadUncommitted),
        1 => Some(Isolation::ReadCommitted),
        _ => None,
    }
}

/// A log directory's path as it is on this machine, which is how clients name it.
pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The partition of that index, if the topic has it.
#[inline]
pub(super) fn partition_of(topic: &Topic, index: i32) -> Result<PartitionId, ErrorCode> {
    // They have no gaps, and their number is known without a walk through them.
    match usize::try_from(index).is_ok_and(|index| index < topic.partitions.len()) {
        true => Ok(PartitionId {
            topic: topic.id,
            index: PartitionIndex(index),
        }),
        false => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    }
}
