//! Topics whose records must have a registered schema id.
//!
//! A shard caches the ids of such a topic's subjects, and never waits for the registry. A batch with an unknown id keeps
//! its place in its partition's queue while the registry's thread catches up with `_schemas`. It is refused for good only
//! by a lookup that began after the batch had arrived, and so has seen every id that its producer can have been given.

mod scan;

pub(crate) use scan::{RecordPart, SchemaId};

use super::submit_conversion;
use crate::batch::{self, Checked, Codec, Fault, HEADER_BYTES};
use crate::config::RequiredIds;
use crate::io::Pieces;
use crate::job::jobs;
use crate::mail::{Outbox, Produced, WhyRefused};
use crate::shard::data::Partition;
use crate::shard::data::partitions::{Partitions, Slots, occupied};
use crate::shard::data::waiters::{Acks, Place};
use crate::shard_env::ShardEnv;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::Conversion;
use crate::types::{Now, ShardId, TopicId};
use crate::wire::ErrorCode;
use millstream_formats::internal::inflate;
use scan::{IDS_MAX, ScanError, UsedIds, used_ids};
use std::sync::Arc;

/// A batch has older ids looked up again, without waiting for that.
const REFRESH_US: u64 = 1_000_000;
/// Older ids are not used, because their schemas may have been deleted long ago.
const EXPIRY_US: u64 = 30_000_000;

/// A shard's request for the ids of a topic's subjects.
pub(crate) struct IdLookup {
    pub(crate) shard: ShardId,
    pub(crate) topic: TopicId,
    pub(crate) name: Arc<str>,
}

/// The response to an [`IdLookup`].
pub(crate) struct RegisteredIds {
    pub(crate) ids: SortedSet<(RecordPart, SchemaId)>,
    /// Why newer ones may be missing.
    pub(crate) failure: Option<Arc<str>>,
}

type SendLookup = Box<dyn Fn(IdLookup) + Send + Sync>;

#[derive(Default)]
pub(crate) struct SchemaIds {
    /// Never blocks. Each lookup is answered once.
    send: Option<(ShardId, SendLookup)>,
    topics: SortedMap<TopicId, TopicIds>,
    next_sweep_us: u64,
}

#[derive(Default)]
struct TopicIds {
    ids: SortedSet<(RecordPart, SchemaId)>,
    /// When the last lookup was answered.
    updated_us: Option<u64>,
    is_looking_up: bool,
    /// The batches that had arrived when the lookup in flight was sent, and those that have come since.
    earlier: Vec<Held>,
    later: Vec<Held>,
}

impl TopicIds {
    fn is_older(&self, now: Now, age_us: u64) -> bool {
        (self.updated_us).is_none_or(|updated_us| now.monotonic_us >= updated_us + age_us)
    }

    fn first_unknown(&self, used: &UsedIds) -> Option<UnknownId> {
        let unknown = used.iter().filter(|(id, _)| !self.ids.contains(id));
        unknown.min_by_key(|(_, index)| *index).copied()
    }
}

/// A batch that has its turn in its partition's queue.
struct Held {
    slot: u32,
    number: u64,
    checked: Checked,
    pieces: Pieces,
    used: UsedIds,
}

/// An id, and the index of the first record that has it.
type UnknownId = ((RecordPart, SchemaId), i32);

type Scanned = (Checked, Pieces, Result<UsedIds, ScanError>);

jobs! {
    /// Checks the records of a batch that is compressed or has to be, and finds their ids.
    ConvertAndScan(disk, conversion: Conversion, required: RequiredIds) in Cpu -> Result<Scanned, Fault> {
        let Conversion { checked, pieces, .. } = &conversion;
        let (header, bytes) = (checked.header, pieces.to_vec());
        // The memory for decompression is released before the conversion waits for its own.
        let used = used_ids_of(&inflate(&header, &bytes)?.records, header.record_count, required);
        let (checked, pieces) = conversion.run(disk)?;
        Ok((checked, pieces, used))
    }
}

fn used_ids_of(records: &[u8], count: i32, required: RequiredIds) -> Result<UsedIds, ScanError> {
    // The scan follows the fields, and a consumer may follow the records' lengths.
    if batch::records(records).any(|record| record.is_err()) {
        return Err(ScanError::Malformed);
    }
    used_ids([records].into_iter(), 0, count, required)
}

impl Partitions {
    /// Takes a batch that needs a job.
    pub(super) fn inflate_and_check_ids(
        &mut self,
        now: Now,
        slot: u32,
        client: (Place, Acks),
        conversion: Conversion,
        out: &mut Outbox,
    ) {
        let number = occupied(&mut self.slots, slot).reserve_turn(
            &mut self.env,
            client,
            &conversion.checked,
        );
        let job = ConvertAndScan {
            conversion,
            required: self.slot(slot).required_ids(),
        };
        let topic = self.slot(slot).id.topic;
        submit_conversion(
            &mut self.env,
            now,
            (topic, slot),
            job,
            out,
            move |partitions, now, result, out| {
                partitions.on_scanned(now, slot, number, result, out);
            },
        );
    }

    fn on_scanned(
        &mut self,
        now: Now,
        slot: u32,
        number: u64,
        result: Result<Scanned, Fault>,
        out: &mut Outbox,
    ) {
        let (checked, pieces, used) = match result {
            Ok(scanned) => scanned,
            Err(fault) => return self.converted(now, slot, number, Err(fault), out),
        };
        let partition = occupied(&mut self.slots, slot);
        let verdict = used
            .map_err(|error| reject_scanned(partition, error))
            .and_then(|used| Ok((self.schema_ids.knows_ids(partition, now, &used)?, used)));
        match verdict {
            Ok((true, _)) => self.converted(now, slot, number, Ok((checked, pieces)), out),
            Ok((false, used)) => self.schema_ids.hold_for_lookup(
                partition,
                Held {
                    slot,
                    number,
                    checked,
                    pieces,
                    used,
                },
            ),
            Err(refused) => self.refuse_turn(now, slot, number, refused, out),
        }
    }

    /// Takes the response to a lookup, and decides the batches that waited for it.
    pub(crate) fn on_registered_ids(
        &mut self,
        now: Now,
        id: TopicId,
        RegisteredIds { ids, failure }: RegisteredIds,
        out: &mut Outbox,
    ) {
        let decided = self
            .schema_ids
            .on_lookup(&mut self.slots, now, id, ids, failure.is_none());
        for (unknown, held) in decided {
            let (slot, number) = (held.slot, held.number);
            let refused = unknown.map(|((part, id), index)| match &failure {
                Some(cause) => {
                    let (id, header) = (self.slot(slot).id, &held.checked.header);
                    if header.has_producer() {
                        self.verifications.note_first(now, id, header);
                    }
                    unavailable(cause)
                }
                None => {
                    let (name, subject) = (part.name(), part.subject(&self.slot(slot).topic));
                    let why = format!(
                        "the {name} has schema id {id}, which is not registered under subject {subject}"
                    );
                    reject_record(self.slot(slot), Some(index), why)
                }
            });
            match refused {
                Some(refused) => self.refuse_turn(now, slot, number, refused, out),
                None => self.converted(now, slot, number, Ok((held.checked, held.pieces)), out),
            }
            self.wake(slot);
        }
        self.schema_ids.sweep(now);
    }
}

impl SchemaIds {
    pub(crate) fn look_up_ids_with(&mut self, shard: ShardId, send: SendLookup) {
        self.send = Some((shard, send));
    }

    /// Returns whether an uncompressed batch may go on. If not, it has been taken to wait for a lookup.
    pub(super) fn check_ids_or_hold(
        &mut self,
        (slot, partition): (u32, &mut Partition),
        env: &mut ShardEnv,
        now: Now,
        client: (Place, Acks),
        checked: &Checked,
        pieces: &mut Pieces,
    ) -> Result<bool, Produced> {
        debug_assert!(checked.header.codec() == Some(Codec::None));
        let (count, required) = (checked.header.record_count, partition.required_ids());
        let used = used_ids(pieces.chunks(), HEADER_BYTES, count, required)
            .map_err(|error| reject_scanned(partition, error))?;
        if self.knows_ids(partition, now, &used)? {
            return Ok(true);
        }
        let held = Held {
            slot,
            number: partition.reserve_turn(env, client, checked),
            checked: *checked,
            pieces: std::mem::take(pieces),
            used,
        };
        self.hold_for_lookup(partition, held);
        Ok(false)
    }

    /// Whether the cache has all these ids. Fails if it has not, and nobody answers lookups.
    fn knows_ids(
        &mut self,
        partition: &Partition,
        now: Now,
        used: &UsedIds,
    ) -> Result<bool, Produced> {
        if used.is_empty() {
            return Ok(true);
        }
        if self.send.is_none() {
            return Err(unavailable("this broker does not run one"));
        }
        let id = partition.id.topic;
        let Some(topic) = self.topics.get(&id) else {
            return Ok(false);
        };
        if topic.is_older(now, EXPIRY_US) || topic.first_unknown(used).is_some() {
            return Ok(false);
        }
        if topic.is_older(now, REFRESH_US) {
            self.look_up_ids(partition);
        }
        Ok(true)
    }

    fn hold_for_lookup(&mut self, partition: &Partition, held: Held) {
        let topic = self.topics.entry(partition.id.topic).or_default();
        topic.later.push(held);
        self.look_up_ids(partition);
    }

    /// Sends a lookup for the topic of that partition, unless one is in flight.
    fn look_up_ids(&mut self, partition: &Partition) {
        let topic = self.topics.entry(partition.id.topic).or_default();
        if let Some((shard, send)) = &self.send
            && !topic.is_looking_up
        {
            topic.is_looking_up = true;
            topic.earlier = std::mem::take(&mut topic.later);
            send(IdLookup {
                shard: *shard,
                topic: partition.id.topic,
                name: partition.topic.clone(),
            });
        }
    }

    /// Updates the cache. Returns the batches that are done waiting, each with its first unknown id.
    fn on_lookup(
        &mut self,
        slots: &mut Slots,
        now: Now,
        id: TopicId,
        ids: SortedSet<(RecordPart, SchemaId)>,
        is_complete: bool,
    ) -> Vec<(Option<UnknownId>, Held)> {
        let topic = self.topics.entry(id).or_default();
        match is_complete {
            true => topic.ids = ids,
            // The registry may be halfway through the topic.
            false => topic.ids.extend(ids),
        }
        (topic.updated_us, topic.is_looking_up) = (Some(now.monotonic_us), false);
        let mut decided = Vec::new();
        for held in std::mem::take(&mut topic.earlier) {
            decided.push((topic.first_unknown(&held.used), held));
        }
        for held in std::mem::take(&mut topic.later) {
            match topic.first_unknown(&held.used) {
                None => decided.push((None, held)),
                Some(_) => topic.later.push(held),
            }
        }
        if let Some(slot) = topic.later.first().map(|held| held.slot) {
            self.look_up_ids(occupied(slots, slot));
        }
        decided
    }

    /// Evicts the cached ids of idle topics.
    fn sweep(&mut self, now: Now) {
        if now.monotonic_us >= self.next_sweep_us {
            self.next_sweep_us = now.monotonic_us + EXPIRY_US;
            self.topics
                .retain(|_, topic| topic.is_looking_up || !topic.is_older(now, EXPIRY_US));
        }
    }
}

#[cold]
fn reject_scanned(partition: &mut Partition, error: ScanError) -> Produced {
    let (index, why) = match error {
        ScanError::NoId(part, index) => {
            let (name, subject) = (part.name(), part.subject(&partition.topic));
            let why = format!(
                "the {name} has no schema id, and the topic requires one of subject {subject}"
            );
            (Some(index), why)
        }
        ScanError::TooManyIds => (
            None,
            format!("the batch has more than {IDS_MAX} different schema ids"),
        ),
        ScanError::Malformed => (None, "a record is malformed".to_owned()),
    };
    reject_record(partition, index, why)
}

fn reject_record(partition: &mut Partition, index: Option<i32>, message: String) -> Produced {
    partition.traffic.produces_failed += 1;
    let records = index.map(|index| (index, message.clone()));
    Produced {
        log_start: partition.store.log().log_start(),
        why: Some(Box::new(WhyRefused {
            records: records.into_iter().collect(),
            message,
        })),
        ..Produced::refused(ErrorCode::INVALID_RECORD)
    }
}

/// Every client retries this error, and without a metadata refresh.
fn unavailable(cause: &str) -> Produced {
    Produced {
        why: Some(Box::new(WhyRefused {
            records: Vec::new(),
            message: format!("failed to look up a schema id in the registry: {cause}"),
        })),
        ..Produced::refused(ErrorCode::NOT_ENOUGH_REPLICAS)
    }
}
