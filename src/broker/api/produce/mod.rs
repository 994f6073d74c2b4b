//! Produce: record sets go to the shards that own their partitions; the answer leaves when all of
//! them are done. Internal topics are the broker's to write to.
//!
//! A plain request for one partition takes the shorter handler in `single_partition.rs` instead.

mod codec;
pub(crate) mod single_partition;

use super::affinity::group_by_owner;
use super::leaders::Leaders;
use super::pending::Pending;
use super::request::{Context, Head, Progress, partition_of};
use super::{internal_topics, throttle};
use crate::batch;
use crate::io::Pieces;
use crate::mail::{Ask, ProduceAsk, ProducePart, Produced, WhyRefused, transactional_header};
use crate::metadata::Topic;
use crate::net::{Pool, Reply};
use crate::security::Operation;
use crate::sorted::SortedMap;
use crate::types::{Few, PartitionId, ShardId, Uuid};
use crate::wire::{
    DecodeError, ErrorCode, ProduceLeader, ProduceNodeEndpoint, ProducePartitionResponse,
    ProduceRecordError, ProduceResponse, ProduceTopicResponse,
};
use std::ops::Range;
use std::sync::Arc;

/// The first version whose answers name leaders.
const LEADERS_FROM: i16 = 10;

/// The memory of a request with more topics or partitions, or with longer names, is not reused.
const SPARE_ENTRIES_MAX: usize = 128;
const SPARE_NAME_BYTES_MAX: usize = 1024;

/// A produce request that waits for its partitions.
pub struct Produce {
    head: Head,
    acks: i16,
    topics: Vec<Asked>,
    /// The names of the topics. A copy is cheaper than a reference count that all shards write to.
    names: String,
    /// Empty once the request has begun.
    sets: Vec<RecordSet>,
    /// In the order of the request.
    partitions: Vec<Partition>,
    missing: usize,
    /// Bytes of the request, as its client's quota counts them.
    bytes: u64,
    /// They have been counted, or need not be.
    is_charged: bool,
}

/// A topic as it was asked for.
struct Asked {
    /// In [`Produce::names`].
    name: Range<usize>,
    /// Also if the request names the topic, unless that is unknown.
    id: Uuid,
    /// How many of its partitions.
    partitions: usize,
}

/// A partition as it was asked for, and what became of its record set.
struct Partition {
    index: i32,
    /// Where the record set lies in the frame, unless it is null. A frame's size is an int32.
    records: Option<Range<u32>>,
    produced: Option<Produced>,
}

impl Partition {
    /// The start and the length of its record set. A null one is empty.
    #[inline]
    fn records(&self) -> (usize, usize) {
        let Range { start, end } = self.records.clone().unwrap_or_default();
        (start as usize, (end - start) as usize)
    }

    #[inline]
    fn has_succeeded(&self) -> bool {
        let produced = self.produced.as_ref();
        produced.is_some_and(|it| it.error == ErrorCode::NONE && it.why.is_none())
    }
}

/// A record set that goes to its partition's shard.
struct RecordSet {
    /// In [`Produce::partitions`].
    place: u32,
    partition: PartitionId,
}

/// Whether a record set begins with a batch of a transaction. Few do: the bit that says so is looked at first.
fn is_transactional(frame: &Pieces, (start, length): (usize, usize)) -> bool {
    if !batch::may_be_transactional(attributes_of(frame, start, length)) {
        return false;
    }
    let mut head = [0; batch::HEADER_BYTES];
    let head = &mut head[..batch::HEADER_BYTES.min(length)];
    frame.copy_at(start, head);
    batch::is_transactional(head, length)
}

/// The low byte of the attributes of a record set's first batch, or 0 if the set is shorter.
#[inline]
fn attributes_of(frame: &Pieces, start: usize, length: usize) -> u8 {
    match length > batch::ATTRIBUTES_AT {
        true => frame.byte_at(start + batch::ATTRIBUTES_AT),
        false => 0,
    }
}

/// Whether clients may not write to the topic. Kafka lets those that go by its tools' own name.
pub(super) fn is_closed(context: &Context<'_>, topic: &Topic) -> bool {
    internal_topics::is_internal(&topic.name)
        && context.session.client_id.as_deref() != Some("__admin_client")
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let mut produce = context.spare_produces.take().unwrap_or_else(|| {
        Box::new(Produce {
            head: *head,
            acks: 0,
            topics: Vec::new(),
            names: String::new(),
            sets: Vec::new(),
            partitions: Vec::new(),
            missing: 0,
            bytes: 0,
            is_charged: false,
        })
    });
    let Produce {
        topics,
        names,
        sets,
        partitions,
        ..
    } = &mut *produce;
    let request = codec::decode(head, &frame, partitions)?;
    if let Some(refused) = context.limit_topics(head, request.topics.len()) {
        return Ok(refused);
    }
    let (acks, timeout_ms) = (request.acks, request.timeout_ms);
    let mut first = 0;
    for asked in &request.topics {
        let topic = match head.version {
            13.. => context.topic_by_id(Operation::Write, asked.id),
            _ => context.topic(Operation::Write, &asked.name),
        };
        // The error of every partition that exists.
        let refusal = match topic {
            Ok(_) if !(-1..=1).contains(&acks) => Some(ErrorCode::INVALID_REQUIRED_ACKS),
            Ok(topic) if is_closed(context, topic) => Some(ErrorCode::INVALID_TOPIC_EXCEPTION),
            _ => None,
        };
        let of_topic = &mut partitions[first..first + asked.partitions];
        for (data, place) in of_topic.iter_mut().zip(first as u32..) {
            let target = topic.and_then(|topic| partition_of(topic, data.index));
            let error = match (target, refusal) {
                (Err(error), _) | (Ok(_), Some(error)) => error,
                // No record set at all: Kafka calls it an invalid record.
                (Ok(_), None) if data.records.is_none() => ErrorCode::INVALID_RECORD,
                (Ok(partition), None) => {
                    sets.push(RecordSet { place, partition });
                    continue;
                }
            };
            data.produced = Some(Produced::refused(error));
        }
        first += asked.partitions;
        let name_start = names.len();
        names.push_str(topic.map_or(&*asked.name, |topic| &*topic.name));
        topics.push(Asked {
            name: name_start..names.len(),
            id: topic.map_or(asked.id, |topic| topic.id),
            partitions: asked.partitions,
        });
    }
    let mut transactional_id = None;
    if batch::may_be_transactional(request.attributes)
        && partitions
            .iter()
            .any(|partition| is_transactional(&frame, partition.records()))
    {
        let id = request.transactional_id.as_deref();
        match check_transaction(context, id, &frame, sets, partitions) {
            Ok(id) => transactional_id = Some(id),
            Err(error) => {
                for partition in partitions {
                    partition.produced = Some(Produced {
                        why: Some(Box::new(WhyRefused {
                            message: error.message().to_owned(),
                            ..Default::default()
                        })),
                        ..Produced::refused(error)
                    });
                }
                sets.clear();
            }
        }
    }
    drop(request);
    (produce.head, produce.acks, produce.is_charged) = (*head, acks, false);
    (produce.missing, produce.bytes) = (produce.sets.len(), frame.len() as u64);
    let groups = cut(context, frame, &produce.sets, &produce.partitions);
    produce.sets.clear();
    context.asks.asks.reserve(groups.len());
    for (owner, parts) in groups {
        if context.shards > 1 {
            context.session.affinity.record(
                context.now,
                owner,
                parts.iter().map(|part| part.records.len() as u64).sum(),
            );
        }
        let ask = ProduceAsk {
            parts,
            version: head.version,
            acks,
            timeout_ms,
        };
        let ask = match &transactional_id {
            None => Ask::Produce(ask),
            Some(id) => Ask::TransactionalProduce(Arc::clone(id), Box::new(ask)),
        };
        context.asks.asks.push((owner, ask));
    }
    Ok(produce.progress(context))
}

/// The transactional id of a request with transactional batches. As in Kafka, an error fails the whole request.
#[inline(never)]
fn check_transaction(
    context: &Context<'_>,
    id: Option<&str>,
    frame: &Pieces,
    sets: &[RecordSet],
    partitions: &[Partition],
) -> Result<Arc<str>, ErrorCode> {
    let id = id.ok_or(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)?;
    context.authorize_transactional_id(Operation::Write, id)?;
    let mut producers = sets
        .iter()
        .map(|set| partitions[set.place as usize].records())
        .filter_map(|(start, length)| transactional_header(frame, start, length))
        .map(|header| (header.producer_id, header.producer_epoch));
    let first = producers.next();
    if producers.any(|producer| Some(producer) != first) {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    }
    Ok(id.into())
}

impl Produce {
    /// Takes the answer of one shard.
    pub(super) fn answered(
        mut self: Box<Self>,
        context: &mut Context<'_>,
        parts: Few<(u32, Produced)>,
    ) -> Progress {
        self.record(parts);
        self.progress(context)
    }

    /// Whether other shards have yet to answer after one that answers for `partitions`.
    pub(crate) fn awaits_more_than(&self, partitions: usize) -> bool {
        self.missing > partitions
    }

    /// Stores the results of one shard.
    #[inline(always)]
    pub(crate) fn record(&mut self, mut parts: Few<(u32, Produced)>) {
        self.missing -= parts.len();
        // In place: consuming a `Few` copies it first.
        for (place, produced) in &mut parts {
            let why = produced.why.take();
            self.partitions[*place as usize].produced = Some(Produced { why, ..*produced });
        }
    }

    /// Its bytes are counted.
    pub(super) fn charged(self: Box<Self>, context: &mut Context<'_>, held_ms: i32) -> Progress {
        context.session.hold(context.now, held_ms);
        self.finish(context, held_ms)
    }

    fn progress(mut self: Box<Self>, context: &mut Context<'_>) -> Progress {
        if self.missing > 0 {
            return Progress::Wait(Pending::Produce(self));
        }
        if !self.is_charged {
            self.is_charged = true;
            if throttle::produced(context, self.bytes, self.acks != 0) {
                return Progress::Wait(Pending::Produce(self));
            }
        }
        self.finish(context, 0)
    }

    fn finish(mut self: Box<Self>, context: &mut Context<'_>, throttle_time_ms: i32) -> Progress {
        let progress = if !self.partitions.iter().all(Partition::has_succeeded) {
            let mut leaders = Leaders::default();
            let hints = self.hints(context, &mut leaders);
            self.answer(context.pool, throttle_time_ms, &hints, &leaders)
        } else if self.acks == 0 {
            Progress::NoReply
        } else {
            let frame = codec::encode_success(&self, throttle_time_ms, context.pool);
            Progress::Reply(Reply::from(frame))
        };
        if self.topics.len().max(self.partitions.len()) <= SPARE_ENTRIES_MAX
            && self.names.len() <= SPARE_NAME_BYTES_MAX
        {
            self.topics.clear();
            self.names.clear();
            self.partitions.clear();
            context.spare_produces.take_back(self);
        }
        progress
    }

    /// By the partitions' place: who leads those that this broker does not lead.
    fn hints(
        &self,
        context: &Context<'_>,
        leaders: &mut Leaders,
    ) -> SortedMap<usize, ProduceLeader> {
        let mut hints = SortedMap::new();
        let mut places = self.partitions.iter().enumerate();
        for topic in &self.topics {
            let partitions = places.by_ref().take(topic.partitions);
            let Some(known) = context.image.topic_by_id(topic.id) else {
                partitions.for_each(drop);
                continue;
            };
            for (place, partition) in partitions {
                let produced = partition.produced.as_ref().expect("none is missing");
                let hint = hint(
                    context,
                    leaders,
                    &self.head,
                    known,
                    partition.index,
                    produced,
                );
                if hint != ProduceLeader::default() {
                    hints.insert(place, hint);
                }
            }
        }
        hints
    }

    fn answer(
        &self,
        pool: &mut Pool,
        throttle_time_ms: i32,
        hints: &SortedMap<usize, ProduceLeader>,
        leaders: &Leaders,
    ) -> Progress {
        let places = self.partitions.iter().enumerate();
        let mut results = places.map(|(place, partition)| {
            let produced = partition.produced.as_ref();
            let leader = hints.get(&place).cloned().unwrap_or_default();
            (partition.index, produced.expect("none is missing"), leader)
        });
        if self.acks == 0 {
            let mut errors = results.map(|(_, produced, _)| produced.error);
            let first = errors.find(|error| *error != ErrorCode::NONE);
            return unanswered(first.unwrap_or(ErrorCode::NONE));
        }
        let responses = self.topics.iter().map(|topic| ProduceTopicResponse {
            name: self.names[topic.name.clone()].into(),
            topic_id: topic.id,
            partition_responses: results
                .by_ref()
                .take(topic.partitions)
                .map(|(index, produced, leader)| response(index, produced, leader))
                .collect(),
        });
        let response = ProduceResponse {
            responses: responses.collect(),
            throttle_time_ms,
            node_endpoints: endpoints(leaders),
        };
        self.head.reply_from(pool, &response)
    }
}

/// How a produce with acks=0 ends. As in Kafka, a failure closes the connection, since there is no answer.
pub(super) fn unanswered(error: ErrorCode) -> Progress {
    match error {
        ErrorCode::NONE => Progress::NoReply,
        error => Progress::Disconnect(format!("a produce with acks=0 failed: {}", error.name())),
    }
}

/// Who leads the partition, if the client has to go there.
pub(super) fn hint(
    context: &Context<'_>,
    leaders: &mut Leaders,
    head: &Head,
    topic: &Topic,
    index: i32,
    produced: &Produced,
) -> ProduceLeader {
    let partition = partition_of(topic, index).ok();
    let partition = partition.filter(|_| head.version >= LEADERS_FROM);
    let found = partition.and_then(|it| leaders.find(context, it, produced.error));
    found.map_or(ProduceLeader::default(), |(leader, epoch)| ProduceLeader {
        leader_id: leader.0,
        leader_epoch: epoch.0,
    })
}

/// Where the leaders listen that an answer names.
pub(super) fn endpoints(leaders: &Leaders) -> Vec<ProduceNodeEndpoint<'_>> {
    let addresses = leaders.addresses.iter().map(|it| ProduceNodeEndpoint {
        node_id: it.id.0,
        host: it.host.as_str().into(),
        port: it.port.into(),
        rack: it.rack.as_deref().map(Into::into),
    });
    addresses.collect()
}

pub(super) fn response(
    index: i32,
    produced: &Produced,
    current_leader: ProduceLeader,
) -> ProducePartitionResponse<'_> {
    let why = produced.why.as_deref();
    let records = why.into_iter().flat_map(|why| &why.records);
    ProducePartitionResponse {
        index,
        error_code: produced.error,
        base_offset: produced.base.0,
        log_append_time_ms: produced.append_time.0,
        log_start_offset: produced.log_start.0,
        record_errors: records
            .map(|(index, message)| ProduceRecordError {
                batch_index: *index,
                batch_index_error_message: Some(message.as_str().into()),
            })
            .collect(),
        error_message: why.map(|why| why.message.as_str().into()),
        current_leader,
    }
}

/// Cuts the record sets out of the frame, in which they lie in ascending order, and groups them by their owners.
fn cut(
    context: &Context<'_>,
    frame: Pieces,
    sets: &[RecordSet],
    partitions: &[Partition],
) -> Few<(ShardId, Few<ProducePart>)> {
    let mut uncut = Uncut { frame, at: 0 };
    if context.shards > 1 || sets.is_empty() {
        let sets = sets.iter().map(|set| (set.partition, set));
        return group_by_owner(
            context,
            sets,
            #[inline(always)]
            |set| uncut.cut(set, partitions),
        );
    }
    let parts = match sets {
        [only] => Few::from_buf([uncut.cut(only, partitions)]),
        _ => Few::from_vec(sets.iter().map(|set| uncut.cut(set, partitions)).collect()),
    };
    Few::from_buf([(ShardId(0), parts)])
}

/// A frame from position `at` on.
struct Uncut {
    frame: Pieces,
    at: usize,
}

impl Uncut {
    #[inline(always)]
    fn cut(&mut self, set: &RecordSet, partitions: &[Partition]) -> ProducePart {
        let (start, length) = partitions[set.place as usize].records();
        self.frame.advance(start - self.at);
        self.at = start + length;
        ProducePart {
            index: set.place,
            partition: set.partition,
            records: self.frame.split_to(length),
        }
    }
}

impl Produce {
    /// The first partition whose result is missing, or else the first of all.
    #[cold]
    pub(crate) fn awaited_partition(&self) -> Option<PartitionId> {
        let topics = self.topics.iter();
        let topics = topics.flat_map(|topic| std::iter::repeat_n(topic.id, topic.partitions));
        let (topic, partition) = topics
            .zip(&self.partitions)
            .min_by_key(|(_, partition)| partition.produced.is_some())?;
        let index = crate::types::PartitionIndex(partition.index);
        Some(PartitionId { topic, index })
    }
}
