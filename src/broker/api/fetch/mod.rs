//! Fetch: asks all owners at once, waits for enough bytes, answers in the order of the request.
//!
//! A fetch within a session reads only the partitions that have changed ([`incremental`]). Any other
//! fetch that finds too little watches the high watermarks of its partitions. Each owner tells it
//! once when its share has grown; then it asks all owners again. What goes out is decided here: at
//! most `max_bytes` over all partitions, but never less than the first batch of the first partition
//! that has any (KIP-74); a later partition whose first batch does not fit any more, or is larger than
//! what is wanted of that partition, gets nothing.
//!
//! A follower is sent so much a second of throttled partitions (KIP-73). When that is used up, those in which it is out
//! of sync are answered as if they had nothing new; a fetch that waits for nothing else asks again when there is room.
//!
//! An unknown or unauthorized partition does not end the wait for the others: its client would ask again without a
//! pause, for as long as it names that partition. Any other error is answered at once.

mod incremental;
mod request;
mod response;
mod session;
pub(super) mod single_partition;
mod streaming;

pub use session::FetchSession;

use super::affinity::by_owner;
use super::pending::{Event, Pending};
use super::request::{Context, Head, Progress, WatchAsk, isolation, partition_of};
use super::{repeats, throttle};
use crate::cost;
use crate::io::{AppendedBytes, FileRange, Pieces};
use crate::limits;
use crate::log::Isolation;
use crate::mail::{Answer, Ask, Elsewhere, ReadPart, ReadResult, ReplicaPart, Replicas, Seen};
use crate::metadata::{Image, TOPIC_NAME_BYTES_MAX, Topic};
use crate::net::Reply;
use crate::quota::UsedUp;
use crate::security::{Operation, ResourceType};
use crate::sorted::SortedSet;
use crate::types::{Few, LeaderEpoch, NodeId, Offset, ShardId, TopicId, Uuid};
use crate::wire::{
    DecodeError, ErrorCode, FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse,
    FetchTopic, FetchTopicResponse,
};
use incremental::SessionPart;
use session::{FINAL_EPOCH, INITIAL_EPOCH, Key, Undo, Wanted};
use std::sync::Arc;

/// A fetch that waits.
pub struct Fetch {
    head: Head,
    parts: Few<FetchPart>,
    bytes_max: u64,
    bytes_min: u64,
    isolation: Isolation,
    replicas: Replicas,
    follower: Option<Follower>,
    access: Access,
    began_us: u64,
    deadline_us: u64,
    session_id: i32,
    incremental: bool,
    /// Owners that have not answered yet.
    missing: usize,
    /// The first round is complete.
    has_read: bool,
    watching: SortedSet<ShardId>,
    /// The deadline has passed: the next complete round is answered, whatever it holds.
    is_late: bool,
    /// Woken by the first shard of a burst, it waits for the others until then.
    gathers_until_us: Option<u64>,
    /// Records of a partition have had to be downloaded from the remote tier.
    awaits_download: bool,
    /// Something moved while a round was under way.
    moved: bool,
    /// What is to be sent unless the client's quota holds it back.
    charging: Option<Charging>,
    /// Bytes of each topic in an answer that may yet be held back; without a quota they count at once.
    sent: Option<Vec<(TopicId, u64)>>,
    /// Bytes of throttled partitions in an answer to a follower.
    throttled: u64,
}

/// The broker that fetches for its own log.
#[derive(Clone, Copy)]
struct Follower {
    id: NodeId,
    broker_epoch: i64,
    /// The owners know how far it has come.
    has_told: bool,
}

/// The topics that a request may read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// A consumer needs READ on each.
    PerTopic,
    /// A replica with CLUSTER_ACTION.
    All,
    /// A client that names a replica id without CLUSTER_ACTION.
    Denied,
}

/// An answer whose bytes are being counted.
struct Charging {
    reply: Reply,
    undo: Vec<Undo>,
}

struct FetchPart {
    key: Key,
    /// Of the reader's log: the epoch of its last record, and where it begins.
    replica: (LeaderEpoch, Offset),
    target: Result<ReadPart, ErrorCode>,
    result: Option<ReadResult>,
    /// A copy of the partition's newest records. It stands in for the file if it has all that is to be sent.
    appended: Option<Arc<AppendedBytes>>,
    /// There may be records, which are not sent before there is room for them in the throttle.
    is_held_back: bool,
    session: SessionPart,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request = request::decode(head, &frame)?;
    if let Some(refused) = context.limit_topics(
        head,
        request.topics.len() + request.forgotten_topics_data.len(),
    ) {
        return Ok(refused);
    }
    let replica = request.replica_id.max(request.replica_state.replica_id);
    let access = match replica {
        // A broker that repairs its log reads as a consumer does, with the rights of a follower.
        ..0 if request.replica_state.replica_id == -2
            && context.may_on_cluster(Operation::ClusterAction) =>
        {
            Access::All
        }
        ..0 => Access::PerTopic,
        _ if context.authorize_cluster(Operation::ClusterAction).is_ok() => Access::All,
        _ => Access::Denied,
    };
    let follower = (replica >= 0 && access == Access::All).then_some(Follower {
        id: NodeId(replica),
        broker_epoch: request.replica_state.replica_epoch,
        has_told: false,
    });
    context.session.is_follower = access == Access::All;
    if follower.is_some()
        && let Some(cluster_id) = &request.cluster_id
        && **cluster_id != *context.identity.cluster_id
    {
        return Ok(refuse_all(
            head,
            &request,
            ErrorCode::INCONSISTENT_CLUSTER_ID,
        ));
    }
    let isolation = match isolation(request.isolation_level) {
        _ if follower.is_some() => Isolation::Replica,
        // A repair needs the batches that consumers are spared. Debugging tools name no broker epoch.
        _ if access == Access::All && request.replica_state.replica_epoch >= 0 => {
            Isolation::Replica
        }
        Some(isolation) => isolation,
        None => return Ok(refuse_all(head, &request, ErrorCode::UNKNOWN_SERVER_ERROR)),
    };
    let (session_id, incremental, wanted) = match enter_session(context, head, &request) {
        Ok(entered) => entered,
        Err(error) => {
            let response = FetchResponse {
                error_code: error,
                ..Default::default()
            };
            return Ok(head.reply(&response));
        }
    };
    let bytes_max = (request.max_bytes.max(0) as u64)
        .min(context.config.fetch_bytes_max)
        .min(match follower {
            None => throttle::fetch_bytes_max(context).unwrap_or(u64::MAX),
            Some(_) => u64::MAX,
        });
    // A denied topic is authorized once, not for each of its partitions.
    let mut denied: Option<Key> = None;
    let mut targets = Targets::new(head, access, bytes_max);
    let parts = wanted.into_iter().enumerate().map(|(at, (key, wanted))| {
        const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let target = match denied
            .as_ref()
            .is_some_and(|denied| denied.has_topic_of(&key))
        {
            true => Err(DENIED),
            false => targets.resolve(context, at as u32, &key, wanted),
        };
        if matches!(target, Err(DENIED)) {
            denied = Some(key.clone());
        }
        FetchPart {
            target,
            replica: (LeaderEpoch(wanted.last_epoch), Offset(wanted.log_start)),
            key,
            result: None,
            appended: None,
            is_held_back: false,
            session: SessionPart::default(),
        }
    });
    let parts: Few<FetchPart> = parts.collect();
    let terms = Terms {
        isolation,
        replicas: match &*request.rack_id {
            _ if follower.is_some() => Replicas::Leader,
            "" => replicas(head.version, request.session_epoch),
            _ if !context.config.replication.sends_to_racks => {
                replicas(head.version, request.session_epoch)
            }
            rack => Replicas::InRack(rack.into()),
        },
        follower,
        access,
        bytes_max,
        min_bytes: request.min_bytes,
        max_wait_ms: if exceeds_cluster(context.image, parts.len()) {
            0
        } else {
            request.max_wait_ms
        },
        session_id,
        incremental,
    };
    Ok(terms.begin(context, head, parts))
}

/// Whether that many distinct partitions include too many unknown ones to keep them in memory.
#[inline]
fn exceeds_cluster(image: &Image, partitions: usize) -> bool {
    partitions > cost::SURPLUS_FETCH_PARTITIONS_MAX
        && partitions - cost::SURPLUS_FETCH_PARTITIONS_MAX > image.partition_count()
}

/// Whom a client reads that speaks this version. Since 11 it can be told where else to read.
/// kafka-go speaks version 10 without a session.
fn replicas(version: i16, session_epoch: i32) -> Replicas {
    match version {
        11.. => Replicas::Any,
        10 if session_epoch == FINAL_EPOCH => Replicas::LeaderWithRecords,
        _ => Replicas::Leader,
    }
}

/// Refuses a request as a whole. Before version 13 clients look for the error at each partition.
fn refuse_all(head: &Head, request: &FetchRequest<'_>, error: ErrorCode) -> Progress {
    let partitions = |topic: &FetchTopic| {
        let partitions = topic.partitions.iter();
        let refused = partitions.map(|it| FetchPartitionResponse {
            partition_index: it.partition,
            error_code: error,
            high_watermark: Offset::UNKNOWN.0,
            ..Default::default()
        });
        refused.collect()
    };
    let topics = request.topics.iter().filter(|_| head.version < 13);
    let responses = topics.map(|topic| FetchTopicResponse {
        topic: topic.topic.as_ref().into(),
        partitions: partitions(topic),
        ..Default::default()
    });
    head.reply(&FetchResponse {
        error_code: error,
        session_id: request.session_id,
        responses: responses.collect(),
        ..Default::default()
    })
}

/// What a fetch wants, besides its partitions.
struct Terms {
    isolation: Isolation,
    replicas: Replicas,
    follower: Option<Follower>,
    access: Access,
    /// Bytes to answer at most, but for a first batch that is larger.
    bytes_max: u64,
    min_bytes: i32,
    max_wait_ms: i32,
    session_id: i32,
    incremental: bool,
}

impl Terms {
    /// Asks for the partitions for the first time.
    fn begin(self, context: &mut Context<'_>, head: &Head, parts: Few<FetchPart>) -> Progress {
        let max_wait_us = self.max_wait_ms.max(0) as u64 * 1000;
        let mut fetch = context.spare_fetches.place(Fetch {
            head: *head,
            parts,
            bytes_max: self.bytes_max,
            bytes_min: self.min_bytes.max(0) as u64,
            isolation: self.isolation,
            replicas: self.replicas,
            follower: self.follower,
            access: self.access,
            began_us: context.now.monotonic_us,
            deadline_us: context.now.monotonic_us + max_wait_us,
            session_id: self.session_id,
            incremental: self.incremental,
            missing: 0,
            has_read: false,
            watching: SortedSet::new(),
            is_late: max_wait_us == 0,
            gathers_until_us: None,
            awaits_download: false,
            moved: false,
            charging: None,
            sent: None,
            throttled: 0,
        });
        if fetch.has_session() {
            fetch.begin_in_session(context);
        } else {
            fetch.ask(context);
        }
        fetch.progress(context)
    }
}

/// What the request names, in its order. Of a partition that it names twice, the last counts.
fn wanted(image: &Image, head: &Head, request: &FetchRequest<'_>) -> Few<(Key, Wanted)> {
    let mut wanted = Few::with_capacity(request.topics.iter().map(|it| it.partitions.len()).sum());
    for topic in &request.topics {
        let name = name_of(image, head, &topic.topic, topic.topic_id);
        for partition in &topic.partitions {
            let key = Key {
                topic: name.clone(),
                topic_id: topic.topic_id,
                partition: partition.partition,
            };
            wanted.push((key, wanted_of(partition)));
        }
    }
    // Clients sort what they name by topic and partition, or nearly so; none names a partition twice.
    if !wanted.is_sorted_by(|(a, _), (b, _)| a < b) {
        let firsts = repeats::first_partition_indexes(
            &request.topics,
            |topic| {
                (
                    u128::from_be_bytes(topic.topic_id.0),
                    repeats::name_key(&topic.topic),
                )
            },
            |topic| topic.partitions.iter().map(|partition| partition.partition),
        );
        for (index, first) in firsts.iter().enumerate() {
            wanted[*first].1 = wanted[index].1;
        }
        let mut is_first = firsts
            .into_iter()
            .enumerate()
            .map(|(index, first)| index == first);
        wanted.retain(|_| is_first.next() == Some(true));
    }
    wanted
}

#[inline]
fn wanted_of(partition: &FetchPartition) -> Wanted {
    Wanted {
        offset: partition.fetch_offset,
        bytes_max: partition.partition_max_bytes,
        epoch: partition.current_leader_epoch,
        last_epoch: partition.last_fetched_epoch,
        log_start: partition.log_start_offset,
    }
}

/// The name that a key has: the image's own where it has one.
fn name_of(image: &Image, head: &Head, name: &str, id: Uuid) -> Arc<str> {
    match head.version {
        13.. => match image.topic_by_id(id) {
            Some(topic) => topic.name.clone(),
            None => Arc::default(),
        },
        _ => match image.topic(name) {
            Some(topic) => topic.name.clone(),
            None => name.into(),
        },
    }
}

/// Opens, continues or closes the fetch session; returns its id, whether the answer is incremental,
/// and the partitions to fetch outside of a session.
#[allow(clippy::type_complexity)]
fn enter_session(
    context: &mut Context<'_>,
    head: &Head,
    request: &FetchRequest<'_>,
) -> Result<(i32, bool, Few<(Key, Wanted)>), ErrorCode> {
    let image = context.image;
    let wanted = || wanted(image, head, request);
    let session = &mut *context.session;
    // A session keeps its names, so that those of many requests would add up.
    let has_invalid_name = || {
        request
            .topics
            .iter()
            .any(|it| it.topic.len() > TOPIC_NAME_BYTES_MAX)
    };
    match request.session_epoch {
        FINAL_EPOCH => {
            if session
                .fetch_session
                .as_ref()
                .is_some_and(|open| open.id() == request.session_id)
            {
                session.fetch_session = None;
            }
            Ok((0, false, wanted()))
        }
        INITIAL_EPOCH => {
            let wanted = wanted();
            if wanted.len() > limits::FETCH_SESSION_PARTITIONS_MAX
                || exceeds_cluster(context.image, wanted.len())
                || has_invalid_name()
            {
                return Ok((0, false, wanted));
            }
            let id = session.next_fetch_session_id();
            let open = FetchSession::open(id, head.version, wanted);
            session.fetch_session = Some(open);
            Ok((id, false, Few::new()))
        }
        epoch => {
            let open = session
                .fetch_session
                .as_mut()
                .ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
            open.advance(request.session_id, epoch, head.version)?;
            let named = request.topics.iter().map(|topic| topic.partitions.len());
            // A partition that is named twice counts once.
            let has_room = open.has_room_for(named.sum()) || open.has_room_for(wanted().len());
            if !has_room || has_invalid_name() {
                // The client opens another one, which will be served without a session.
                session.fetch_session = None;
                context.metrics.fetch_session_evictions += 1;
                return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
            }
            for topic in &request.topics {
                let name = name_of(image, head, &topic.topic, topic.topic_id);
                let partitions = topic.partitions.iter();
                open.update_topic(
                    &Key::of_topic(name, topic.topic_id),
                    partitions.map(|partition| (partition.partition, wanted_of(partition))),
                );
            }
            open.forget(request.forgotten_topics_data.iter().flat_map(|topic| {
                let name = name_of(context.image, head, &topic.topic, topic.topic_id);
                topic.partitions.iter().map(move |partition| Key {
                    topic: name.clone(),
                    topic_id: topic.topic_id,
                    partition: *partition,
                })
            }));
            if exceeds_cluster(context.image, open.len()) {
                session.fetch_session = None;
                context.metrics.fetch_session_evictions += 1;
                return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
            }
            if open.is_empty() {
                // As in Kafka: the session is over, and what the request names is answered outside of one.
                session.fetch_session = None;
                return Ok((0, false, wanted()));
            }
            Ok((open.id(), true, Few::new()))
        }
    }
}

/// Resolves and authorizes partitions while one event is handled. Consecutive partitions of a topic share the look-up.
struct Targets<'a> {
    version: i16,
    access: Access,
    bytes_max: u64,
    /// The topic that was last found readable.
    last: Option<&'a Topic>,
}

impl<'a> Targets<'a> {
    fn new(head: &Head, access: Access, bytes_max: u64) -> Targets<'a> {
        Targets {
            version: head.version,
            access,
            bytes_max,
            last: None,
        }
    }

    #[inline]
    fn resolve(
        &mut self,
        context: &Context<'a>,
        index: u32,
        key: &Key,
        wanted: Wanted,
    ) -> Result<ReadPart, ErrorCode> {
        let last = self.last.filter(|last| match self.version {
            13.. => last.id == key.topic_id,
            _ => Arc::ptr_eq(&last.name, &key.topic) || last.name == key.topic,
        });
        let topic = match last {
            Some(topic) => topic,
            None => readable_topic(context, self.version, self.access, key)?,
        };
        self.last = Some(topic);
        Ok(ReadPart {
            index,
            partition: partition_of(topic, key.partition)?,
            offset: Offset(wanted.offset),
            bytes_max: (wanted.bytes_max.max(0) as u64).min(self.bytes_max),
            epoch: LeaderEpoch(wanted.epoch),
        })
    }
}

#[inline(never)]
fn readable_topic<'a>(
    context: &Context<'a>,
    version: i16,
    access: Access,
    key: &Key,
) -> Result<&'a Topic, ErrorCode> {
    let topic = match version {
        13.. => context
            .image
            .topic_by_id(key.topic_id)
            .ok_or_else(|| error_of_unknown_id(context.image, key)),
        _ => context
            .image
            .topic(&key.topic)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    };
    match (access, topic) {
        (Access::Denied, _) => return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        (Access::All, _) | (Access::PerTopic, Err(ErrorCode::UNKNOWN_TOPIC_ID)) => {}
        (Access::PerTopic, Ok(topic)) => context.authorize_topic(Operation::Read, topic)?,
        // An unauthorized client does not learn whether the name exists.
        (Access::PerTopic, Err(_)) => {
            context.authorize(Operation::Read, ResourceType::Topic, &key.topic)?
        }
    }
    Ok(topic?)
}

/// What is wrong with an id that no topic has. A session remembers which topic had it: Kafka tells a client
/// that this is gone, or that it was made anew.
fn error_of_unknown_id(image: &Image, key: &Key) -> ErrorCode {
    match image.topic(&key.topic) {
        _ if key.topic.is_empty() => ErrorCode::UNKNOWN_TOPIC_ID,
        Some(topic) if partition_of(topic, key.partition).is_ok() => {
            ErrorCode::INCONSISTENT_TOPIC_ID
        }
        _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

impl Fetch {
    /// When it has to be answered.
    pub(crate) fn deadline_us(&self) -> Option<u64> {
        let deadline_us = self.gathers_until_us.unwrap_or(self.deadline_us);
        (!self.is_late && self.charging.is_none()).then_some(deadline_us)
    }

    /// Whether it waits for shards to answer, and not for records.
    pub(crate) fn is_looking_up(&self) -> bool {
        self.missing > 0 || self.charging.is_some()
    }

    pub(crate) fn awaits_download(&self) -> bool {
        self.awaits_download
    }

    /// Takes an answer, a movement, or the deadline.
    pub(super) fn handle(mut self: Box<Self>, context: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer(Answer::Read(parts)) => {
                self.missing -= 1;
                let awaits_download = |(_, result): &(u32, ReadResult)| {
                    result.readable_to == ReadResult::AWAITS_DOWNLOAD
                };
                if parts.iter().any(awaits_download) {
                    self.await_download(context);
                }
                if self.has_session() {
                    self.take_session_results(context, parts);
                } else {
                    for (index, result) in parts {
                        self.parts[index as usize].take(result, context.image);
                    }
                }
                if self.follower.is_some() {
                    self.hold_back(context);
                }
            }
            Event::Answer(Answer::Charged { held_ms }) => return self.charged(context, held_ms),
            Event::Answer(answer) => unreachable!("a fetch did not ask for {answer:?}"),
            // What is being counted is on its way.
            Event::Moved | Event::Timeout if self.charging.is_some() => {
                return Progress::Wait(Pending::Fetch(self));
            }
            // What it waited for may already be in the round that is under way; if not, that round
            // ends short and asks again.
            Event::Moved if self.missing > 0 => self.moved = true,
            Event::Moved if context.shards > 1 && self.awaits_rest_of_burst(context) => {
                return Progress::Wait(Pending::Fetch(self));
            }
            Event::Moved => self.ask(context),
            Event::Timeout if self.gathers_until_us.is_some() => self.end_burst(context),
            Event::Timeout => {
                self.is_late = true;
                if self.missing == 0 {
                    self.ask(context);
                }
            }
        }
        self.progress(context)
    }

    /// Leaves throttled partitions without records where the follower is out of sync, as long as the throttle has no
    /// room. A fetch that waits does so until then at most.
    fn hold_back(&mut self, context: &Context<'_>) {
        let bound = context.config.replication.sent_rate_max;
        let until_us = { context.session.replicas_used_up }.until_us(context.now, bound);
        let Some(follower) = self.follower.map(|it| it.id) else {
            return;
        };
        for part in &mut self.parts {
            let (Ok(target), Some(result)) = (&part.target, &mut part.result) else {
                continue;
            };
            part.is_held_back = until_us.is_some() && result.is_throttled && {
                let id = target.partition;
                let partition = context.image.partition(id.topic, id.index);
                !partition.is_some_and(|(_, it)| it.isr.contains(&follower))
            };
            if let Some(until_us) = until_us.filter(|_| part.is_held_back)
                && result.range.take().is_some()
            {
                result.is_sealed = false;
                self.deadline_us = self.deadline_us.min(until_us);
            }
        }
    }

    /// A partition's records are on their way from the remote tier. The fetch is answered as soon as any partition has
    /// records, and waits for `remote.fetch.max.wait.ms` even if it has asked for less.
    #[cold]
    fn await_download(&mut self, context: &Context<'_>) {
        let until_us = self.began_us + context.config.remote_fetch_wait_ms_max() * 1000;
        if until_us > self.deadline_us.max(context.now.monotonic_us) {
            (self.deadline_us, self.is_late) = (until_us, false);
        }
        (self.bytes_min, self.awaits_download) = (1, true);
    }

    /// The client is gone.
    pub(super) fn abandon(&mut self, context: &mut Context<'_>) {
        self.unwatch(context);
    }

    fn ask(&mut self, context: &mut Context<'_>) {
        self.unwatch(context);
        self.moved = false;
        if self.has_session() {
            return self.refresh(context);
        }
        if let Some(follower) = &mut self.follower
            && !std::mem::replace(&mut follower.has_told, true)
        {
            let follower = (follower.id, follower.broker_epoch);
            return self.ask_with_epochs(context, |parts| Ask::Replicate { follower, parts });
        }
        if self.follower.is_none() && self.parts.iter().any(|part| part.replica.0.0 >= 0) {
            let terms = Box::new((self.isolation, self.replicas.clone()));
            return self.ask_with_epochs(context, |parts| Ask::ReadCompared {
                parts,
                terms: terms.clone(),
            });
        }
        let asked = self.parts.iter().filter_map(|part| {
            let part = *part.target.as_ref().ok()?;
            Some((part.partition, part))
        });
        let owners = by_owner(context, asked);
        self.missing = owners.len();
        for (owner, parts) in owners {
            context.asks.asks.push((
                owner,
                Ask::Read {
                    parts,
                    isolation: self.isolation,
                    replicas: self.replicas.clone(),
                },
            ));
        }
    }

    /// Has the owners compare the reader's last epochs with their logs: the first time a follower asks, when they also note
    /// how far it has come, and for a consumer that names any.
    #[inline(never)]
    fn ask_with_epochs(
        &mut self,
        context: &mut Context<'_>,
        ask: impl Fn(Few<ReplicaPart>) -> Ask,
    ) {
        let asked = self.parts.iter().filter_map(|it| {
            let part = *it.target.as_ref().ok()?;
            let (last_epoch, log_start) = it.replica;
            let replica = ReplicaPart {
                part,
                last_epoch,
                log_start,
            };
            Some((part.partition, replica))
        });
        let owners = by_owner(context, asked);
        self.missing = owners.len();
        for (owner, parts) in owners {
            context.asks.asks.push((owner, ask(parts)));
        }
    }

    fn progress(mut self: Box<Self>, context: &mut Context<'_>) -> Progress {
        if self.missing == 0 && !self.has_read {
            self.has_read = true;
            let of_follower = self.follower.is_some();
            context
                .metrics
                .record_fetch_read(of_follower, self.began_us, context.now);
        }
        while self.missing == 0 {
            let Some(bytes) = self.lacking_bytes(context) else {
                return self.charge(context);
            };
            if self.has_session() {
                if self.wait_in_session(context, bytes) {
                    break;
                }
            } else if !self.moved {
                self.watch(context, bytes);
                break;
            }
            self.ask(context);
        }
        Progress::Wait(Pending::Fetch(self))
    }

    /// The bytes to wait for, or `None` if the response is due.
    #[inline]
    fn lacking_bytes(&self, context: &mut Context<'_>) -> Option<u64> {
        let (mut is_urgent, mut is_any_known, mut bytes) = (false, false, 0);
        for part in &self.parts {
            // What lies in a closed segment goes out by itself: no more will come there.
            is_urgent |= part.has_failed() || part.is_sent_away() || part.is_sealed();
            is_any_known |= !part.is_unknown();
            bytes += part.available();
        }
        let enough = bytes.min(self.bytes_max) >= self.bytes_min.min(self.bytes_max);
        let is_due = self.is_late
            || is_urgent
            || enough
            || !(is_any_known || self.has_idle_partitions(context))
            || self.owes_high_watermark(context);
        (!is_due).then(|| self.bytes_min.min(self.bytes_max) - bytes)
    }

    /// Whether this is a follower's fetch and consumers read from followers, which serve only what they know to be
    /// committed. Elsewhere the high watermark travels with the next records, which saves a round trip per produce.
    fn follows_commits(&self, context: &Context<'_>) -> bool {
        self.follower.is_some() && context.config.replication.sends_to_racks
    }

    /// Whether the follower's session has an outdated high watermark that it needs at once.
    fn owes_high_watermark(&self, context: &Context<'_>) -> bool {
        let session = context.session.fetch_session.as_ref();
        self.follows_commits(context)
            && session.is_some_and(|session| {
                session.id() == self.session_id
                    && self.parts.iter().any(|part| {
                        !part.is_held_back
                            && session.lacks_high_watermark(
                                part.session.entry,
                                part.state().high_watermark,
                            )
                    })
            })
    }

    /// Asks to be told of `bytes` more. With several owners, at least one of them has its share of
    /// what is missing once all of it is there.
    fn watch(&mut self, context: &mut Context<'_>, bytes: u64) {
        let follows_commits = self.follows_commits(context);
        let bytes = if follows_commits { 1 } else { bytes };
        let seen = { self.parts.iter() }.filter(|part| !part.is_held_back);
        let seen = seen.filter_map(|part| {
            let ReadPart {
                partition, epoch, ..
            } = *part.target.as_ref().ok()?;
            let result = part.result.as_ref()?;
            let seen = Seen {
                partition,
                readable_to: result.readable_to,
                high_watermark: follows_commits.then_some(result.high_watermark),
                epoch,
            };
            Some((partition, seen))
        });
        let owners = by_owner(context, seen);
        let share = bytes.div_ceil(owners.len().max(1) as u64);
        for (owner, seen) in owners {
            self.watching.insert(owner);
            context.asks.watches.push(WatchAsk {
                shard: owner,
                isolation: self.isolation,
                seen,
                bytes: share,
            });
        }
    }

    fn unwatch(&mut self, context: &mut Context<'_>) {
        // Most have never watched.
        if !self.watching.is_empty() {
            let watching = std::mem::take(&mut self.watching);
            context.asks.unwatches.extend(watching);
        }
    }

    /// Answers, or has the answer counted first if a quota binds the client.
    fn charge(mut self: Box<Self>, context: &mut Context<'_>) -> Progress {
        let is_client = self.follower.is_none();
        let mut undo = Vec::new();
        if is_client && throttle::binds_fetches(context) {
            self.sent = Some(Vec::new());
            undo = self.undo_log(context);
        }
        let reply = match self.reply(context) {
            Progress::Reply(reply) => reply,
            end => return end,
        };
        let is_counted = match is_client {
            true => throttle::fetched(context, reply.len()),
            false => throttle::replicated(context, self.throttled),
        };
        if !is_counted {
            self.leaves(context);
            // They hold files open, and memory if they are many.
            self.parts = Few::new();
            context.spare_fetches.take_back(self);
            return Progress::Reply(reply);
        }
        self.charging = Some(Charging { reply, undo });
        Progress::Wait(Pending::Fetch(self))
    }

    /// The answer is counted: it leaves, or an empty one in its place. As in Kafka, a session that
    /// would have begun with it does not, and one that goes on has been told nothing.
    fn charged(mut self, context: &mut Context<'_>, held_ms: i32) -> Progress {
        let charging = self.charging.take().expect("an answer was counted");
        if self.follower.is_some() {
            let bound = context.config.replication.sent_rate_max.unwrap_or(u64::MAX);
            context.session.replicas_used_up = UsedUp::new(context.now, held_ms, bound);
            return Progress::Reply(charging.reply);
        }
        if held_ms == 0 {
            self.leaves(context);
            return Progress::Reply(charging.reply);
        }
        context.session.hold(context.now, held_ms);
        if self.incremental {
            incremental::session(context).undo(charging.undo);
        } else if self.has_session() {
            context.session.fetch_session = None;
        }
        let response = FetchResponse {
            throttle_time_ms: held_ms,
            session_id: if self.incremental { self.session_id } else { 0 },
            ..Default::default()
        };
        self.head.reply(&response)
    }

    /// Counts the records of an answer that leaves after all.
    fn leaves(&mut self, context: &mut Context<'_>) {
        for (topic, bytes) in self.sent.take().into_iter().flatten() {
            context.metrics.bytes_out(topic, bytes);
        }
    }
}

impl FetchPart {
    /// Takes what its owner has found.
    #[inline]
    fn take(&mut self, mut result: ReadResult, image: &Image) {
        if result.error == ErrorCode::NOT_LEADER_OR_FOLLOWER && self.is_deleted(image) {
            result.error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        }
        self.result = Some(result);
    }

    /// Whether a partition that its owner does not find has been deleted meanwhile.
    #[cold]
    fn is_deleted(&self, image: &Image) -> bool {
        let Ok(target) = &self.target else {
            return false;
        };
        let before = self.result.as_ref();
        let was_there = before.is_some_and(|before| before.error == ErrorCode::NONE);
        match image.partition(target.partition.topic, target.partition.index) {
            None => true,
            // The only replica has no other leader to look for.
            Some((_, partition)) => was_there && partition.replicas.len() == 1,
        }
    }

    /// Whether there was no such partition for this client when the fetch began.
    fn is_unknown(&self) -> bool {
        matches!(
            self.target,
            Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        )
    }

    /// Whether there is one, and it cannot be read.
    fn has_failed(&self) -> bool {
        self.error() != ErrorCode::NONE && !self.is_unknown()
    }

    fn error(&self) -> ErrorCode {
        match (&self.target, &self.result) {
            (Err(error), _) => *error,
            (Ok(_), Some(result)) => result.error,
            (Ok(_), None) => ErrorCode::NONE,
        }
    }

    fn range(&self) -> Option<&FileRange> {
        self.result.as_ref()?.range.as_ref()
    }

    /// Bytes that wait to be read.
    fn available(&self) -> u64 {
        self.range().map_or(0, |range| range.length)
    }

    /// Where the reader is to go on instead.
    fn elsewhere(&self) -> Option<&Elsewhere> {
        self.result.as_ref()?.elsewhere.as_deref()
    }

    /// Whether what is asked for is not to be had here.
    fn is_sent_away(&self) -> bool {
        self.elsewhere().is_some()
    }

    /// Whether they lie in a segment that is closed.
    fn is_sealed(&self) -> bool {
        self.result.as_ref().is_some_and(|it| it.is_sealed)
    }

    /// What of them may go out when `left` bytes are.
    fn allowed(&self, left: u64, is_first: bool) -> Option<FileRange> {
        let length = self.allowed_bytes(left, is_first);
        let range = self.range().filter(|_| length > 0)?;
        Some(FileRange {
            length,
            ..range.clone()
        })
    }

    #[inline]
    fn allowed_bytes(&self, left: u64, is_first: bool) -> u64 {
        let (Ok(target), Some(result)) = (&self.target, &self.result) else {
            return 0;
        };
        let available = self.available();
        let whole_first = u64::from(result.first_batch).min(available);
        match is_first {
            true => available.min(left.max(whole_first)),
            // A batch that does not fit whole is of no use to anybody.
            false if left.min(target.bytes_max) < whole_first => 0,
            false => available.min(left),
        }
    }

    fn state(&self) -> State {
        let unknown = Offset::UNKNOWN;
        self.result.as_ref().map_or(
            State {
                high_watermark: unknown,
                last_stable: unknown,
                log_start: unknown,
            },
            |it| State {
                high_watermark: it.high_watermark,
                last_stable: it.last_stable,
                log_start: it.log_start,
            },
        )
    }
}

struct State {
    high_watermark: Offset,
    last_stable: Offset,
    log_start: Offset,
}
