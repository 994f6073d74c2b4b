//! Answers to "all topics", encoded once: clients ask for them again and again, and with 10,000
//! partitions one is 400 KB. They hold until the image changes; each is sent as it lies here, behind
//! the eight bytes of its own size and correlation id.
//!
//! An answer is encoded in turns. All requests that wait for it share that work, and do one turn in a round between them.

use super::listing::{BYTE_NS, CHUNK_BYTES, ITEM_NS};
use super::request::{Head, Progress};
use crate::cost;
use crate::metadata::{Image, Topic};
use crate::net::{Part, Parts, Reply};
use crate::types::Now;
use crate::wire::{EncodeError, MetadataResponse, Refusal};
use bytes::{Bytes, BytesMut};
use millstream_auth::internal::lock;
use millstream_formats::internal::ArrayEncoder;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// Answers kept: versions and options that clients of one cluster differ in.
const ANSWERS_MAX: usize = 8;

/// Size and correlation id.
const OWN_BYTES: usize = 8;

/// What an answer depends on besides the image.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) version: i16,
    pub(super) listener: usize,
    pub(super) with_topic_operations: bool,
    pub(super) cluster_operations: i32,
}

/// Encoded answers of one shard.
#[derive(Default)]
pub struct MetadataCache {
    image: Option<Arc<Image>>,
    answers: VecDeque<(Key, SharedAnswer)>,
}

impl MetadataCache {
    /// The answer for this image, if it has been begun.
    pub(super) fn find(&self, image: &Arc<Image>, key: Key) -> Option<SharedAnswer> {
        let is_current = self.image.as_ref().is_some_and(|of| Arc::ptr_eq(of, image));
        let mut answers = self.answers.iter().filter(|_| is_current);
        let (_, answer) = answers.find(|(of, _)| *of == key)?;
        Some(answer.clone())
    }

    /// Begins an answer, which is `empty` with the image's topics.
    pub(super) fn begin(
        &mut self,
        image: &Arc<Image>,
        key: Key,
        empty: MetadataResponse<'static>,
    ) -> SharedAnswer {
        if !self.image.as_ref().is_some_and(|of| Arc::ptr_eq(of, image)) {
            self.image = Some(image.clone());
            self.answers.clear();
        }
        let bytes_max = cost::ENCODED_AT_ONCE_BYTES_MAX;
        let draft = Draft {
            empty,
            topics: Box::new(image.topic_snapshot()),
            encoder: ArrayEncoder::new::<MetadataResponse<'_>>(key.version, bytes_max),
            chunks: Vec::new(),
            last_turn_us: None,
        };
        let answer = SharedAnswer(Arc::new(Mutex::new(State::Draft(Box::new(draft)))));
        self.answers.truncate(ANSWERS_MAX - 1);
        self.answers.push_front((key, answer.clone()));
        answer
    }
}

/// An answer that outlives its place in the cache while requests wait for it. Only one shard takes the lock.
#[derive(Clone)]
pub(super) struct SharedAnswer(Arc<Mutex<State>>);

enum State {
    Draft(Box<Draft>),
    /// The frame, in chunks.
    Encoded(Vec<Bytes>),
    /// Why it cannot be sent.
    Failed(String),
}

struct Draft {
    empty: MetadataResponse<'static>,
    topics: Box<dyn Iterator<Item = Arc<Topic>> + Send>,
    encoder: ArrayEncoder,
    chunks: Vec<Bytes>,
    last_turn_us: Option<u64>,
}

impl SharedAnswer {
    /// Encodes further topics, and returns the response once there is one. `push` encodes a topic, and returns the
    /// estimated time that the entry's size does not reflect.
    pub(super) fn advance(
        &self,
        now: Now,
        head: &Head,
        push: impl FnMut(&Topic, &mut ArrayEncoder) -> Result<usize, EncodeError>,
    ) -> Option<Progress> {
        let (mut state, mut refusal) = (lock(&self.0), None);
        if let State::Draft(draft) = &mut *state {
            let turn = draft.take_turn(now, head, push).transpose()?;
            let State::Draft(draft) = std::mem::replace(&mut *state, State::Encoded(Vec::new()))
            else {
                unreachable!("it has just had its turn")
            };
            *state = match turn.and_then(|()| draft.finish(head, &mut refusal)) {
                Ok(chunks) => State::Encoded(chunks),
                Err(why) => State::Failed(why),
            };
        }
        match &*state {
            State::Draft(_) => None,
            State::Failed(why) => Some(Progress::Disconnect(why.clone())),
            State::Encoded(chunks) => {
                let mut own = BytesMut::from(&chunks[0][..OWN_BYTES]);
                own[4..].copy_from_slice(&head.correlation_id.to_be_bytes());
                let start = [own.freeze(), chunks[0].slice(OWN_BYTES..)];
                let all = start.into_iter().chain(chunks[1..].iter().cloned());
                let parts = Parts::from_iter(all.map(Part::Bytes));
                Some(Progress::Reply(Reply { parts, refusal }))
            }
        }
    }
}

impl Draft {
    /// Returns `Some` once all topics are encoded.
    fn take_turn(
        &mut self,
        now: Now,
        head: &Head,
        mut push: impl FnMut(&Topic, &mut ArrayEncoder) -> Result<usize, EncodeError>,
    ) -> Result<Option<()>, String> {
        if self.last_turn_us.replace(now.monotonic_us) == Some(now.monotonic_us) {
            return Ok(None);
        }
        let mut spent_ns = 0;
        while spent_ns < cost::LISTING_TURN_NS {
            let Some(topic) = self.topics.next() else {
                return Ok(Some(()));
            };
            let before = self.encoder.total_bytes();
            spent_ns += push(&topic, &mut self.encoder).map_err(|error| head.unencodable(error))?;
            let total = self.encoder.total_bytes();
            spent_ns += ITEM_NS + (total - before) * BYTE_NS;
            if total > cost::ENCODED_AT_ONCE_BYTES_MAX {
                let limit = cost::response_limit(cost::ENCODED_AT_ONCE_BYTES_MAX);
                return Err(format!("{}: {limit}", head.key.name()));
            }
            if self.encoder.chunk_bytes() >= CHUNK_BYTES {
                self.chunks.push(self.encoder.take_chunk().freeze());
            }
        }
        Ok(None)
    }

    fn finish(self, head: &Head, refusal: &mut Option<Box<Refusal>>) -> Result<Vec<Bytes>, String> {
        let finished = self.encoder.finish(head.correlation_id, &self.empty);
        let (start, last) = finished.map_err(|error| head.unencodable(error))?;
        *refusal = start.refusal;
        let mut chunks = self.chunks;
        chunks.insert(0, start.bytes.freeze());
        chunks.extend(Some(last.freeze()).filter(|last| !last.is_empty()));
        Ok(chunks)
    }
}
