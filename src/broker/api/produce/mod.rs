//! Produce: record sets go to the shards that own their partitions; the answer leaves when all of
//! them are done. Internal topics are the broker's to write to.

pub(super) mod single_partition;

use super::leaders::Leaders;
use super::{Context, Head, Pending, Progress, by_owner, internal_topics, partition_of, throttle};
use crate::batch;
use crate::io::Pieces;
use crate::metadata::Topic;
use crate::net::Pool;
use crate::shard::{Ask, ProduceAsk, ProducePart, Produced, WhyRefused};
use crate::sorted::SortedMap;
use crate::types::{Few, PartitionId, Uuid};
use crate::wire::{
    DecodeError, ErrorCode, ProduceLeader, ProduceNodeEndpoint, ProducePartitionResponse,
    ProduceRecordError, ProduceRequest, ProduceResponse, ProduceTopicResponse, Records,
};
use std::sync::Arc;

/// The first version whose answers name leaders.
const LEADERS_FROM: i16 = 10;

/// A produce request that waits for its partitions.
pub struct Produce {
    head: Head,
    acks: i16,
    topics: Few<Asked>,
    /// In the order of the request.
    partitions: Few<Partition>,
    missing: usize,
    /// Bytes of the request, as its client's quota counts them.
    bytes: u64,
    /// They have been counted, or need not be.
    is_charged: bool,
}

/// A topic as it was asked for.
struct Asked {
    topic: Name,
    id: Uuid,
    /// How many of its partitions.
    partitions: usize,
}

/// A partition as it was asked for, and what became of its record set.
struct Partition {
    index: i32,
    produced: Option<Produced>,
}

/// The name of a topic.
enum Name {
    Of(Arc<Topic>),
    Unknown(String),
}

impl Name {
    fn text(&self) -> &str {
        match self {
            Name::Of(topic) => &topic.name,
            Name::Unknown(name) => name,
        }
    }
}

/// One record set of the request, before it is cut from the frame.
struct RecordSet {
    start: usize,
    length: usize,
    place: u32,
    partition: PartitionId,
}

/// Whether a record set begins with a batch of a transaction. Few do: the bit that says so is looked at first.
fn is_transactional(frame: &Pieces, records: &Records<'_>) -> bool {
    let Records::Range { start, length } = records else {
        return false;
    };
    if !may_be_transactional(frame, *start, *length) {
        return false;
    }
    let mut head = [0; batch::HEADER_BYTES];
    let head = &mut head[..batch::HEADER_BYTES.min(*length)];
    frame.copy_at(*start, head);
    batch::is_transactional(head, *length)
}

/// Whether that bit is set, if the record set has come so far.
pub(super) fn may_be_transactional(frame: &Pieces, start: usize, length: usize) -> bool {
    length > batch::ATTRIBUTES_AT
        && batch::may_be_transactional(frame.byte_at(start + batch::ATTRIBUTES_AT))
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
    let request: ProduceRequest<'_> = head.decode(&frame)?;
    let (acks, timeout_ms) = (request.acks, request.timeout_ms);
    let mut topics = Few::with_capacity(request.topic_data.len());
    let mut sets = Few::new();
    let mut partitions = Few::new();
    let has_id = request.transactional_id.is_some();
    let mut lacks_id = false;
    for asked in &request.topic_data {
        let topic = match head.version {
            13.. => context
                .image
                .topic_by_id(asked.topic_id)
                .ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
            _ => context
                .image
                .topic(&asked.name)
                .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        };
        let is_closed = topic.is_ok_and(|topic| is_closed(context, topic));
        for data in &asked.partition_data {
            let target = match topic {
                _ if !(-1..=1).contains(&acks) => Err(ErrorCode::INVALID_REQUIRED_ACKS),
                Err(error) => Err(error),
                Ok(topic) => partition_of(topic, data.index),
            };
            let target = match is_closed {
                true => target.and(Err(ErrorCode::INVALID_TOPIC_EXCEPTION)),
                false => target,
            };
            let refused = match (target, &data.records) {
                (Err(error), _) => Some(Produced::refused(error)),
                (Ok(partition), Records::Range { start, length }) => {
                    sets.push(RecordSet {
                        start: *start,
                        length: *length,
                        place: partitions.len() as u32,
                        partition,
                    });
                    None
                }
                // No record set at all: Kafka calls it an invalid record.
                (Ok(_), _) => Some(Produced::refused(ErrorCode::INVALID_RECORD)),
            };
            lacks_id |= !has_id && is_transactional(&frame, &data.records);
            partitions.push(Partition {
                index: data.index,
                produced: refused,
            });
        }
        topics.push(Asked {
            topic: match topic {
                Ok(topic) => Name::Of(topic.clone()),
                Err(_) => Name::Unknown(asked.name.to_string()),
            },
            id: asked.topic_id,
            partitions: asked.partition_data.len(),
        });
    }
    drop(request);
    if lacks_id {
        // Kafka looks at this before all else, and refuses the request as a whole.
        let error = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
        for partition in &mut partitions {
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
    let produce = context.spare_produces.place(Produce {
        head: *head,
        acks,
        topics,
        partitions,
        missing: sets.len(),
        bytes: frame.len() as u64,
        is_charged: false,
    });
    let parts = cut(frame, sets);
    for (owner, parts) in by_owner(context, parts) {
        let ask = ProduceAsk {
            parts,
            version: head.version,
            acks,
            timeout_ms,
        };
        context.asks.asks.push((owner, Ask::Produce(ask)));
    }
    Ok(produce.progress(context))
}

impl Produce {
    /// Takes the answer of one shard.
    pub(super) fn answered(
        mut self: Box<Self>,
        context: &mut Context<'_>,
        parts: Few<(u32, Produced)>,
    ) -> Progress {
        self.missing -= parts.len();
        for (place, produced) in parts {
            self.partitions[place as usize].produced = Some(produced);
        }
        self.progress(context)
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
        let mut leaders = Leaders::default();
        let hints = self.hints(context, &mut leaders);
        let progress = self.answer(context.pool, throttle_time_ms, &hints, &leaders);
        // They hold topics, and memory if they are many.
        self.topics = Few::new();
        self.partitions = Few::new();
        context.spare_produces.take_back(self);
        progress
    }

    /// By the partitions' place: who leads those that this broker does not lead.
    fn hints(
        &self,
        context: &Context<'_>,
        leaders: &mut Leaders,
    ) -> SortedMap<usize, ProduceLeader> {
        let mut hints = SortedMap::new();
        let produced = |partition: &Partition| {
            let produced = partition.produced.as_ref();
            produced.is_some_and(|it| it.error == ErrorCode::NONE)
        };
        if self.partitions.iter().all(produced) {
            return hints;
        }
        let mut places = self.partitions.iter().enumerate();
        for topic in &self.topics {
            let partitions = places.by_ref().take(topic.partitions);
            let Name::Of(known) = &topic.topic else {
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
            name: topic.topic.text().into(),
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

/// Cuts the record sets out of the frame; they lie in it in ascending order.
fn cut(
    mut frame: Pieces,
    sets: Few<RecordSet>,
) -> impl Iterator<Item = (PartitionId, ProducePart)> {
    let mut at = 0;
    sets.into_iter().map(move |set| {
        frame.advance(set.start - at);
        let records = frame.split_to(set.length);
        at = set.start + set.length;
        let part = ProducePart {
            index: set.place,
            partition: set.partition,
            records,
        };
        (set.partition, part)
    })
}
