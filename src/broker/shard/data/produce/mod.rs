//! Produce, on the shard that owns the partition: validate a batch, append it, and respond when it is committed.
//!
//! ```text
//! Partitions::produce -> accept -----------------------> append -> store -> commit -> response
//!                          \-> AppendQueue -> append_ready -^
//! ```
//!
//! Most batches take the upper path, and reach the store in the call that brings them. Once its request is read
//! (`net/connection.rs` and `net/budget.rs` say when), a batch can wait in these places before its append. The first two
//! are on the shard of its connection.
//!
//! | Where | Why | Who waits behind it |
//! |---|---|---|
//! | `server/worker/shard_moves` | The partition moves to another shard | The partition's batches |
//! | `server/post.rs` | Too many produces to the partition's shard are unanswered | All later produces to that shard |
//! | [`verification`] | The batch opens a transaction, which its coordinator must confirm | Its producer's batches |
//! | The [`queue`] | A job decompresses or converts the batch ([`validation`]) | The partition's batches |
//! | | The registry is asked for a schema id ([`schema_ids`]) | |
//! | | A new leader compares its log with the remote tier ([`append`]) | |
//! | | The log switches to another log directory ([`switch`]) | |
//!
//! [`append`] gives the batch its offsets. The store begins its write at the end of the round, or earlier if much has
//! gathered, once the partition's previous write or roll has ended. `Shard::on_appended` takes the completion.
//!
//! The response waits among the partition's `Waiters` until [`commit`] releases it. With `acks=all`, that is when the high
//! watermark has passed the batch. With `acks=1`, it is when the leader has written the batch, and synced it if
//! `flush.messages` demands that, unless [`leader_acks`] holds it back.
//!
//! Transaction [`markers`] bypass the queue, and cancel the waiting batches of their transaction. A [`conditional`] append
//! is rejected unless the queue is empty.

mod append;
mod commit;
mod conditional;
mod late_starts;
mod leader_acks;
mod markers;
mod queue;
mod rejections;
mod schema_ids;
mod switch;
mod traces;
mod validation;
mod verification;

pub(crate) use conditional::{LOG_ENDS_ELSEWHERE, conditional_base_offset};
pub(super) use leader_acks::{AnnouncedTopics, LeaderAcks};
pub(super) use queue::AppendQueue;
pub(crate) use rejections::READ_ONLY;
pub(super) use schema_ids::SchemaIds;
pub(crate) use schema_ids::{IdLookup, RecordPart, RegisteredIds, SchemaId};
pub(super) use switch::Switches;
pub(super) use traces::Traces;
pub(crate) use verification::FirstSequences;
pub(super) use verification::Verifications;

use crate::batch::{Codec, Look};
use crate::mail::{Outbox, ProduceAsk, ProducePart, Produced};
use crate::shard::data::partitions::{Partitions, occupied};
use crate::shard::data::waiters::{Acks, Place};
use crate::store::Conversion;
use crate::types::{Now, ReturnTo};
use crate::wire::ErrorCode;
use conditional::expected_end;
use millstream_formats::internal::check_with_crc;
use queue::{QueuedBatch, Records};
use rejections::read_only;
use std::sync::Arc;
use validation::TopicRules;

/// Where the result for a batch goes, and what it waits for.
#[derive(Clone, Copy)]
struct Recipient {
    place: Place,
    acks: Acks,
}

impl Partitions {
    /// Handles this shard's part of a Produce request without a transactional id.
    #[inline(never)]
    pub(crate) fn produce(&mut self, now: Now, from: ReturnTo, ask: ProduceAsk, out: &mut Outbox) {
        if self.traces.is_active() {
            self.traces.on_produce(now, self.env.id, from);
        }
        let (mut parts, version) = (ask.parts, ask.version);
        let gather = match parts.len() {
            1 => None,
            count => Some(self.responses.open_produce(from, count)),
        };
        let acks = Acks::new(ask.acks, ask.timeout_ms, now);
        self.prefetch_appends(parts.iter().map(|part| part.partition));
        let mut last_rules = None;
        for part in &mut parts {
            let index = part.index;
            let place = match gather {
                None => Place::Alone { to: from, index },
                Some(gather) => Place::Gathered { gather, index },
            };
            let recipient = &Recipient { place, acks };
            if let Err(rejection) =
                self.accept::<false>(now, recipient, part, version, &mut last_rules, out)
            {
                self.reject_or_park(recipient, part, version, rejection, out);
            }
        }
    }

    /// Handles one record set that has passed verification, needs none, or was parked.
    #[inline(never)]
    fn produce_part(
        &mut self,
        now: Now,
        recipient: Recipient,
        mut part: ProducePart,
        version: i16,
        out: &mut Outbox,
    ) {
        if let Err(rejection) =
            self.accept::<false>(now, &recipient, &mut part, version, &mut None, out)
        {
            self.reject_or_park(&recipient, &mut part, version, rejection, out);
        }
    }

    /// [`Partitions::accept`] for a partition with a pending role, or with rules that most topics lack: a mirror, required
    /// schema ids, or conditional appends. It is a second instance, so that other partitions test one flag for all of them.
    #[inline(never)]
    fn accept_diverted(
        &mut self,
        now: Now,
        recipient: &Recipient,
        part: &mut ProducePart,
        version: i16,
        out: &mut Outbox,
    ) -> Result<(), Produced> {
        self.accept::<true>(now, recipient, part, version, &mut None, out)
    }

    /// Validates a record set, and appends or queues its batch. `last_rules` caches the rules of the request's previous
    /// record set.
    #[inline(always)]
    fn accept<const IS_DIVERTED: bool>(
        &mut self,
        now: Now,
        recipient: &Recipient,
        part: &mut ProducePart,
        version: i16,
        last_rules: &mut Option<TopicRules>,
        out: &mut Outbox,
    ) -> Result<(), Produced> {
        let timing = self.metrics.check_begins();
        let Some((slot, partition)) = self.find_inline(part.partition) else {
            return Err(Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        };
        partition.check_open().map_err(Produced::refused)?;
        if !IS_DIVERTED && partition.state.diverts_batches() {
            std::hint::cold_path();
            return self.accept_diverted(now, recipient, part, version, out);
        }
        if IS_DIVERTED && partition.state.has_pending_role() {
            // The next leader epoch begins when the log is at rest. Under steady load it never would be.
            return Err(Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        if IS_DIVERTED && let Some(role) = partition.mirror() {
            return Err(read_only(&partition.topic, &role.mirror));
        }
        let acks = recipient.acks;
        partition
            .leadership
            .accepts(acks)
            .map_err(Produced::refused)?;
        partition.traffic.produces += 1;

        let config = Arc::as_ptr(&partition.config);
        let TopicRules { rules, target, .. } = match last_rules {
            Some(last) if last.config == config => last,
            _ => {
                let config = &occupied(&mut self.slots, slot).config;
                last_rules.insert(TopicRules::new(config, &self.env, now, version))
            }
        };
        let records = &mut part.records;
        if IS_DIVERTED
            && let Some(end) = expected_end(records)
            && self.takes_conditions(slot)
        {
            let (checked, mut pieces) =
                self.check_condition(now, slot, acks, records, end, rules)?;
            self.append(now, slot, recipient, &checked, &mut pieces, out);
            return Ok(());
        }
        let length = records.len();
        let result = check_with_crc(records.chunks(), length, rules, self.crc);
        let checked = match &result {
            Ok(checked) => checked,
            Err(fault) => return Err(self.reject_batch(now, slot, fault, length)),
        };
        self.metrics.checked(timing);
        if length > checked.size {
            *records = records.split_to(checked.size);
        }

        let mut converts = false;
        if checked.header.codec_id() != 0 || target.is_some() {
            let codec = checked.header.codec().expect("a checked batch has one");
            let inspects = rules.compressed == Look::Later && codec != Codec::None;
            let recompresses = target.is_some_and(|target| target.codec != codec);
            if recompresses {
                let records = u64::try_from(checked.header.record_count).unwrap_or(0);
                self.metrics.records_recompressed += records;
            }
            converts = inspects || recompresses;
        }
        let conversion = |pieces| Conversion {
            pieces,
            checked: *checked,
            rules: *rules,
            target: *target,
        };
        if IS_DIVERTED && self.slot(slot).required_ids().any() {
            if converts || checked.header.codec_id() != 0 {
                let batch = QueuedBatch::new(*recipient, checked);
                self.scan_in_job(now, slot, batch, conversion(std::mem::take(records)), out);
                return Ok(());
            }
            if let Some(used) = self.ids_to_look_up(now, slot, checked, records)? {
                let id = self.begin_validation(slot, QueuedBatch::new(*recipient, checked));
                self.await_schema_ids(slot, id, Records::take(checked, records), used);
                return Ok(());
            }
            let partition = occupied(&mut self.slots, slot);
            if partition.append_queue.is_empty()
                && self
                    .verifications
                    .overtakes_retry(partition, &checked.header)
            {
                return Err(Produced::refused(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
            }
        }

        if converts || checked.has_doubtful_times {
            let batch = QueuedBatch::new(*recipient, checked);
            self.validate_in_job(now, slot, batch, conversion(std::mem::take(records)), out);
        } else if self.slot(slot).append_queue.is_empty() {
            self.append(now, slot, recipient, checked, records, out);
        } else {
            let batch = QueuedBatch::new(*recipient, checked);
            let queue = &mut self.slot(slot).append_queue;
            queue.push_ready(batch, Records::take(checked, records));
        }
        Ok(())
    }
}
