//! Topics whose records must have a registered schema id.
//!
//! A shard caches the ids of such a topic's subjects, and never waits for the registry. A batch with an unknown id keeps
//! its place in its partition's append queue while the registry's thread catches up with `_schemas`. It is refused for good only
//! by a lookup that began after the batch had arrived, and so has seen every id that its producer can have been given.

mod scan;

pub(crate) use scan::{RecordPart, SchemaId};

use super::queue::{QueuedBatch, Records, ValidationId};
use super::validation::{STAYS_QUEUED, submit_validation};
use crate::batch::{self, Checked, Codec, Fault, HEADER_BYTES};
use crate::config::RequiredIds;
use crate::io::Pieces;
use crate::job::jobs;
use crate::mail::{Outbox, Produced, WhyRefused};
use crate::shard::data::Partition;
use crate::shard::data::partitions::{PartitionSlot, Partitions, Slots, occupied};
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
    earlier: Vec<Waiter>,
    later: Vec<Waiter>,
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

/// A batch in an append queue that waits for a lookup.
struct Waiter {
    slot: PartitionSlot,
    id: ValidationId,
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
    /// Queues a batch that is compressed or has to be, and has a job validate it and find its ids.
    pub(super) fn scan_in_job(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        batch: QueuedBatch,
        conversion: Conversion,
        out: &mut Outbox,
    ) {
        let id = self.begin_validation(slot, batch);
        let (partition, env) = self.slot_with_env(slot);
        let (topic, required) = (partition.id.topic, partition.required_ids());
        let job = ConvertAndScan {
            conversion,
            required,
        };
        let then = move |partitions: &mut Partitions, now, result, out: &mut Outbox| {
            partitions.on_scanned(now, slot, id, result, out);
        };
        submit_validation(env, now, topic, slot, job, out, then);
    }

    fn on_scanned(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        id: ValidationId,
        result: Result<Scanned, Fault>,
        out: &mut Outbox,
    ) {
        let (records, used) = match result {
            Ok((checked, pieces, used)) => (Records { checked, pieces }, used),
            Err(fault) => return self.complete_validation(now, slot, id, Err(fault), out),
        };
        match self.check_used_ids(now, slot, used) {
            Ok(None) => self.complete_validation(now, slot, id, Ok(records), out),
            Ok(Some(used)) => self.await_schema_ids(slot, id, records, used),
            Err(rejection) => self.fail_validation(now, slot, id, rejection, out),
        }
    }

    /// Scans an uncompressed batch. Returns its ids if the batch has to wait for a lookup.
    pub(super) fn ids_to_look_up(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        checked: &Checked,
        pieces: &Pieces,
    ) -> Result<Option<UsedIds>, Produced> {
        debug_assert!(checked.header.codec() == Some(Codec::None));
        let (count, required) = (checked.header.record_count, self.slot(slot).required_ids());
        let used = used_ids(pieces.chunks(), HEADER_BYTES, count, required);
        self.check_used_ids(now, slot, used)
    }

    /// Returns the ids of a scan, unless the cache has them all.
    #[inline(always)]
    fn check_used_ids(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        used: Result<UsedIds, ScanError>,
    ) -> Result<Option<UsedIds>, Produced> {
        let partition = occupied(&mut self.slots, slot);
        let used = used.map_err(|error| reject_scanned(partition, error))?;
        let is_known = self.schema_ids.knows_ids(partition, now, &used)?;
        Ok((!is_known).then_some(used))
    }

    /// Has a batch in validation wait for the next lookup of its topic's ids.
    pub(super) fn await_schema_ids(
        &mut self,
        slot: PartitionSlot,
        id: ValidationId,
        records: Records,
        used: UsedIds,
    ) {
        let partition = occupied(&mut self.slots, slot);
        let is_queued = partition.append_queue.await_schema_ids(id, records);
        assert!(is_queued, "{STAYS_QUEUED}");
        let topic = self
            .schema_ids
            .topics
            .entry(partition.id.topic)
            .or_default();
        topic.later.push(Waiter { slot, id, used });
        self.schema_ids.look_up_ids(partition);
    }

    /// Takes the response to a lookup, and decides the batches that waited for it.
    pub(crate) fn on_registered_ids(
        &mut self,
        now: Now,
        topic: TopicId,
        response: RegisteredIds,
        out: &mut Outbox,
    ) {
        let RegisteredIds { ids, failure } = response;
        let decided =
            self.schema_ids
                .on_lookup(&mut self.slots, now, topic, ids, failure.is_none());
        for (unknown, Waiter { slot, id, .. }) in decided {
            let records = self.slot(slot).append_queue.resume_validation(id);
            let records = records.expect(STAYS_QUEUED);
            let refused = unknown.map(|((part, schema_id), index)| match &failure {
                Some(cause) => {
                    let (partition, header) = (self.slot(slot).id, &records.checked.header);
                    if header.has_producer() {
                        self.verifications.note_first(now, partition, header);
                    }
                    unavailable(cause)
                }
                None => {
                    let (name, subject) = (part.name(), part.subject(&self.slot(slot).topic));
                    let why = format!(
                        "the {name} has schema id {schema_id}, which is not registered under subject {subject}"
                    );
                    reject_record(self.slot(slot), Some(index), why)
                }
            });
            match refused {
                Some(refused) => self.fail_validation(now, slot, id, refused, out),
                None => self.complete_validation(now, slot, id, Ok(records), out),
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
    ) -> Vec<(Option<UnknownId>, Waiter)> {
        let topic = self.topics.entry(id).or_default();
        match is_complete {
            true => topic.ids = ids,
            // The registry may be halfway through the topic.
            false => topic.ids.extend(ids),
        }
        (topic.updated_us, topic.is_looking_up) = (Some(now.monotonic_us), false);
        let mut decided = Vec::new();
        for waiter in std::mem::take(&mut topic.earlier) {
            decided.push((topic.first_unknown(&waiter.used), waiter));
        }
        for waiter in std::mem::take(&mut topic.later) {
            match topic.first_unknown(&waiter.used) {
                None => decided.push((None, waiter)),
                Some(_) => topic.later.push(waiter),
            }
        }
        if let Some(slot) = topic.later.first().map(|waiter| waiter.slot) {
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
