//! Produce of one record set: the shorter way from [`wire::SingleProduce`] to its answer.
//!
//! It is only taken where nothing stands against the request: whatever would be refused before it reaches its
//! partition, and everything of a client that may have a quota, goes the way of all others.

use super::{attributes_of, endpoints, hint, is_closed, response, unanswered};
use crate::api::leaders::Leaders;
use crate::api::pending::Pending;
use crate::api::request::{Context, Head, Progress, partition_of};
use crate::batch::may_be_transactional;
use crate::io::Pieces;
use crate::limits;
use crate::mail::{Ask, ProduceAsk, ProducePart, Produced};
use crate::net::Reply;
use crate::security::Operation;
use crate::types::{Few, PartitionId, Uuid};
use crate::wire::{
    self, ApiKey, ErrorCode, ProduceResponse, ProduceTopicResponse, SingleAnswer, SingleTopic,
};

/// A produce request that waits for its record set.
pub struct SingleProduce {
    head: Head,
    acks: i16,
    partition: i32,
    answer: SingleAnswer,
}

/// Begins such a request, and tells its version; gives any other frame back.
#[inline]
pub(in crate::api) fn begin(
    context: &mut Context<'_>,
    mut frame: Pieces,
) -> Result<(i16, Progress), Pieces> {
    let byte_at = |at| frame.byte_at(at);
    let read = wire::SingleProduce::read(frame.first_chunk(), frame.len(), byte_at);
    let Some((request, partition)) = read.and_then(|it| Some((it, target(context, &frame, &it)?)))
    else {
        return Err(frame);
    };
    let mut memory = context.pool.lend_for_read(limits::REPLY_BYTES_USUAL);
    let waiting = SingleProduce {
        head: Head::of_lone(ApiKey::PRODUCE, &request.head),
        acks: request.acks,
        partition: request.partition,
        answer: request.answer(&mut memory),
    };
    context.pool.give_back_read(memory, false);
    let (version, start, length) = (request.head.version, request.start, request.length);
    let (acks, timeout_ms) = (request.acks, request.timeout_ms);
    frame.keep(start, length);
    let part = ProducePart {
        index: 0,
        partition,
        records: frame,
    };
    let parts = Few::from_buf([part]);
    let ask = Ask::Produce(ProduceAsk {
        parts,
        version,
        acks,
        timeout_ms,
    });
    let owner = context.record_transfer(partition, length as u64);
    context.asks.asks.push((owner, ask));
    Ok((version, Progress::Wait(Pending::SingleProduce(waiting))))
}

/// Where the record set belongs, if nothing is known that speaks against it.
#[inline(always)]
fn target(
    context: &Context<'_>,
    frame: &Pieces,
    request: &wire::SingleProduce<'_>,
) -> Option<PartitionId> {
    let attributes = attributes_of(frame, request.start, request.length);
    let is_plain = context.is_as_before(&request.head)
        && (-1..=1).contains(&request.acks)
        && !may_be_transactional(attributes);
    if !is_plain {
        return None;
    }
    let topic = context.lone_topic(&request.topic)?;
    let is_open = !is_closed(context, topic) && context.may_use_topic(Operation::Write, topic);
    is_open.then(|| partition_of(topic, request.partition).ok())?
}

impl SingleProduce {
    /// Takes the answer of the partition's shard.
    pub(in crate::api) fn answered(
        self,
        context: &Context<'_>,
        parts: Few<(u32, Produced)>,
    ) -> Progress {
        let [(_, produced)] = &parts[..] else {
            unreachable!("one record set was sent");
        };
        if self.acks == 0 {
            return unanswered(produced.error);
        }
        if produced.error == ErrorCode::NONE {
            let (base, log_start) = (produced.base, produced.log_start);
            let frame = self.answer.finish(base, produced.append_time, log_start);
            return Progress::Reply(Reply::from(frame.freeze()));
        }
        let mut leaders = Leaders::default();
        let topic = context.lone_topic(&self.answer.topic());
        let leader = topic.map(|topic| {
            let (head, partition) = (&self.head, self.partition);
            hint(context, &mut leaders, head, topic, partition, produced)
        });
        let (name, topic_id) = match self.answer.topic() {
            SingleTopic::Name(name) => (String::from_utf8_lossy(name), Uuid::ZERO),
            SingleTopic::Id(id) => ("".into(), id),
        };
        let topic = ProduceTopicResponse {
            name,
            topic_id,
            partition_responses: Few::from_buf([response(
                self.partition,
                produced,
                leader.unwrap_or_default(),
            )]),
        };
        self.head.reply(&ProduceResponse {
            responses: Few::from_buf([topic]),
            node_endpoints: endpoints(&leaders),
            ..Default::default()
        })
    }
}

impl SingleProduce {
    /// The partition, unless its topic has been deleted.
    #[cold]
    pub(crate) fn partition(&self, image: &crate::metadata::Image) -> Option<PartitionId> {
        let topic = match self.answer.topic() {
            SingleTopic::Id(id) => image.topic_by_id(id),
            SingleTopic::Name(name) => image.topic(std::str::from_utf8(name).ok()?),
        };
        partition_of(topic?, self.partition).ok()
    }
}
