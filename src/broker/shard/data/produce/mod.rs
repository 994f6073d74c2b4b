//! Produce, on the shard that owns the partitions: check, append, answer when committed.

mod commit;
mod conditional;
mod late_starts;
mod leader_acks;
mod markers;
mod rejections;
mod schema_ids;
mod switch;
mod traces;
mod verification;

pub(super) use conditional::takes_conditions;
pub(crate) use conditional::{LOG_ENDS_ELSEWHERE, conditional_base_offset};
pub(crate) use leader_acks::AcksGate;
pub(super) use leader_acks::{AnnouncedTopics, LeaderAcks};
pub(crate) use rejections::READ_ONLY;
pub(super) use schema_ids::SchemaIds;
pub(crate) use schema_ids::{IdLookup, RecordPart, RegisteredIds, SchemaId};
pub(super) use switch::Switches;
pub(super) use traces::Traces;
pub(crate) use verification::FirstSequences;
pub(super) use verification::Verifications;

use crate::batch::{Checked, Codec, Fault, Look, Rules, Target, TimestampType};
use crate::config::{self, Compression, TopicConfig};
use crate::io::Pieces;
use crate::job::Job;
use crate::limits::INFLATED_BYTES_MAX;
use crate::log::{AppendOrigin, Refused, TxnMarker};
use crate::mail::{ConnectionChecks, Outbox, ProduceAsk, ProducePart, Produced};
use crate::metrics::WaitFor;
use crate::mutation::{Mutation, planted};
use crate::shard::data::Partition;
use crate::shard::data::partitions::{Partitions, occupied};
use crate::shard::data::waiters::{Acks, Appended, PendingAck, Place};
use crate::shard_env::ShardEnv;
use crate::store::jobs::Inspect;
use crate::store::{Admitted, Conversion, Rejected};
use crate::types::{Now, ProducerEpoch, ProducerId, ReturnTo, Timestamp, TopicId};
use crate::wire::ErrorCode;
use conditional::expected_end;
use millstream_formats::internal::check_with_crc;
use rejections::{read_only, refuse};
use std::sync::Arc;
use verification::error_after;

/// The number of the entry of [`Partition::hold_appends`].
const HOLD: u64 = u64::MAX;
/// The same for [`Partitions::begin_switch`].
const BARRIER: u64 = u64::MAX - 1;

/// What validation needs to know of the request that a batch came in.
#[derive(Clone)]
pub(super) struct Sender {
    version: i16,
    checks: Option<Arc<ConnectionChecks>>,
}

/// How far the records of a queued batch are validated.
enum Records {
    Uncompressed,
    /// Only the header speaks for them.
    Skipped(Option<Arc<ConnectionChecks>>),
    Inspected(Option<Arc<ConnectionChecks>>),
}

impl Records {
    fn new(checked: &Checked, sender: &Sender, is_inspected: bool) -> Records {
        match (checked.header.codec_id(), is_inspected) {
            (0, _) => Records::Uncompressed,
            (_, false) => Records::Skipped(sender.checks.clone()),
            (_, true) => Records::Inspected(sender.checks.clone()),
        }
    }
}

/// A batch on its way to the store. A partition's batches get there in the order in which they came,
/// so those behind one that is being converted wait for it.
pub(crate) struct Converting {
    number: u64,
    /// `None` for a hold or a barrier, which are no batches.
    client: Option<(Place, Acks)>,
    /// `None` while it is being converted.
    ready: Option<Result<(Checked, Pieces), Fault>>,
    /// The producer of a transactional batch.
    transaction: Option<(ProducerId, ProducerEpoch)>,
    /// The error that it gets because its transaction or its leader's role has ended meanwhile.
    overtaken: Option<ErrorCode>,
    records: Records,
}

impl Converting {
    fn new(number: u64, client: (Place, Acks), checked: &Checked) -> Converting {
        let header = &checked.header;
        Converting {
            number,
            client: Some(client),
            ready: None,
            transaction: header
                .is_transactional()
                .then_some((header.producer_id, header.producer_epoch)),
            overtaken: None,
            records: Records::Uncompressed,
        }
    }

    fn without_batch(number: u64) -> Converting {
        Converting {
            number,
            client: None,
            ready: None,
            transaction: None,
            overtaken: None,
            records: Records::Uncompressed,
        }
    }

    fn barrier() -> Converting {
        Converting::without_batch(BARRIER)
    }

    fn is_barrier(&self) -> bool {
        self.number == BARRIER
    }

    /// Whether it holds back the partition's appends.
    fn is_hold(&self) -> bool {
        self.number == HOLD
    }

    fn is_ready(&self) -> bool {
        self.ready.is_some()
    }

    fn place(&self) -> Place {
        self.client.expect("it is a batch").0
    }

    fn bytes(&self) -> usize {
        match &self.ready {
            Some(Ok((_, pieces))) => pieces.len(),
            _ => 0,
        }
    }

    /// Whether it is a transactional batch of this producer.
    fn is_of(&self, producer: ProducerId) -> bool {
        self.transaction.is_some_and(|(id, _)| id == producer)
    }

    /// Markers do not wait for conversions, so one may end the transaction before the batch is appended.
    pub(crate) fn on_marker(&mut self, marker: &TxnMarker) {
        if let Some((id, epoch)) = self.transaction
            && id == marker.producer_id
            && marker.may_end(epoch)
        {
            self.overtaken = Some(error_after(marker, epoch));
        }
    }
}

impl Partition {
    /// Queues a batch that is not ready, and returns its number. Later batches wait for it.
    fn reserve_turn(
        &mut self,
        env: &mut ShardEnv,
        client: (Place, Acks),
        checked: &Checked,
    ) -> u64 {
        let number = env.next_ticket();
        let converting = Converting::new(number, client, checked);
        self.converting.push_back(converting);
        number
    }

    /// Queues the batches of a partition that is at rest, and refuses its markers, until [`Partitions::release_appends`]
    /// or [`Partitions::refuse_held_appends`]. It is not at rest meanwhile.
    pub(crate) fn hold_appends(&mut self) {
        let hold = Converting::without_batch(HOLD);
        self.converting.push_front(hold);
    }
}

/// How the batches of one request are validated for one topic.
struct Validation {
    /// The configuration that it was derived from. Only compared: none is replaced during a request.
    config: *const TopicConfig,
    rules: Rules,
    target: Option<Target>,
}

impl Validation {
    #[inline]
    fn new(config: &TopicConfig, env: &ShardEnv, now: Now, version: i16) -> Validation {
        let validate_all = env.config.validate_records;
        // To a clock that is behind, every record would come from the future.
        let behind_ms = env.clock.behind_ms(now);
        let target = target(config);
        // Larger ones are not inflated anyway.
        let is_bounded = (config.record_bytes_max as usize) < INFLATED_BYTES_MAX;
        // A header has the largest timestamp, but not the smallest.
        let limits_age = config.timestamp_before_max_ms < i64::MAX
            && config.timestamp_type == config::TimestampType::CreateTime;
        let inside = validate_all || config.cleanup_policy.compact || is_bounded || limits_age;
        let rules = Rules {
            max_message_bytes: config.max_message_bytes as usize,
            record_bytes_max: config.record_bytes_max as usize,
            compacted: config.cleanup_policy.compact,
            timestamp_type: match config.timestamp_type {
                config::TimestampType::CreateTime => TimestampType::CreateTime,
                config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: config.timestamp_before_max_ms,
            timestamp_after_max_ms: config.timestamp_after_max_ms.saturating_add(behind_ms),
            // Records with an early stamp would expire as soon as the clock is corrected.
            now: match config.timestamp_type {
                config::TimestampType::CreateTime => now.wall,
                config::TimestampType::LogAppendTime => {
                    Timestamp(now.wall.0.saturating_add(behind_ms))
                }
            },
            produce_version: version,
            compressed: match inside || target.is_some() {
                true => Look::Later,
                false => Look::Header,
            },
        };
        Validation {
            config,
            rules,
            target,
        }
    }
}

impl Partitions {
    #[inline(never)]
    pub(crate) fn produce(&mut self, now: Now, from: ReturnTo, ask: ProduceAsk, out: &mut Outbox) {
        if self.traces.is_active() {
            self.traces.on_produce(now, self.env.id, from);
        }
        let (mut parts, version, checks) = (ask.parts, ask.version, ask.checks);
        let sender = Sender { version, checks };
        let gather = match parts.len() {
            1 => None,
            count => Some(self.responses.open_produce(from, count)),
        };
        let acks = Acks::new(ask.acks, ask.timeout_ms, now);
        self.prefetch_appends(parts.iter().map(|part| part.partition));
        let mut validation = None;
        for part in &mut parts {
            let index = part.index;
            let place = match gather {
                None => Place::Alone { to: from, index },
                Some(gather) => Place::Gathered { gather, index },
            };
            let request = (&sender, &mut validation);
            if let Err(refused) = self.take::<false>(now, (place, acks), part, request, out) {
                self.refuse_or_hold((place, acks), part, &sender, refused, out);
            }
        }
    }

    /// Appends one record set of a transactional request. It is verified, or needs no verification.
    #[inline(never)]
    fn produce_part(
        &mut self,
        now: Now,
        (place, acks): (Place, Acks),
        mut part: ProducePart,
        sender: &Sender,
        out: &mut Outbox,
    ) {
        if let Err(refused) =
            self.take::<false>(now, (place, acks), &mut part, (sender, &mut None), out)
        {
            self.refuse_or_hold((place, acks), &mut part, sender, refused, out);
        }
    }

    /// [`Partitions::take`] for a partition with a pending role, or with rules that most topics lack.
    #[inline(never)]
    fn take_diverted(
        &mut self,
        now: Now,
        client: (Place, Acks),
        part: &mut ProducePart,
        sender: &Sender,
        out: &mut Outbox,
    ) -> Result<(), Produced> {
        self.take::<true>(now, client, part, (sender, &mut None), out)
    }

    /// Checks a record set and sends it on its way into the log. `validation` is that of the request's previous one.
    #[inline(always)]
    fn take<const IS_DIVERTED: bool>(
        &mut self,
        now: Now,
        (place, acks): (Place, Acks),
        part: &mut ProducePart,
        (sender, validation): (&Sender, &mut Option<Validation>),
        out: &mut Outbox,
    ) -> Result<(), Produced> {
        let timing = self.metrics.check_begins();
        let Some((slot, partition)) = self.find_inline(part.partition) else {
            return Err(Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        };
        partition.check_open().map_err(Produced::refused)?;
        if !IS_DIVERTED && partition.state.diverts_batches() {
            std::hint::cold_path();
            return self.take_diverted(now, (place, acks), part, sender, out);
        }
        if IS_DIVERTED && partition.state.has_pending_role() {
            // Its next epoch begins when the log is at rest. Under steady load it never would be.
            return Err(Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        if IS_DIVERTED && let Some(role) = partition.mirror() {
            return Err(read_only(&partition.topic, &role.mirror));
        }
        partition
            .leadership
            .accepts(acks)
            .map_err(Produced::refused)?;
        partition.traffic.produces += 1;
        let config = Arc::as_ptr(&partition.config);
        let Validation { rules, target, .. } = match validation {
            Some(previous) if previous.config == config => previous,
            _ => {
                let partition = self.slots[slot as usize].as_ref().expect("it is served");
                validation.insert(Validation::new(
                    &partition.config,
                    &self.env,
                    now,
                    sender.version,
                ))
            }
        };
        let records = &mut part.records;
        if IS_DIVERTED
            && let Some(end) = expected_end(records)
            && takes_conditions(self, slot)
        {
            let (checked, mut pieces) =
                self.check_condition(now, slot, acks, records, end, rules)?;
            self.append(now, slot, (place, acks), &checked, &mut pieces, out);
            return Ok(());
        }
        let length = records.len();
        let result = check_with_crc(records.chunks(), length, rules, self.short_crc);
        let checked = match &result {
            Ok(checked) => checked,
            Err(fault) => return Err(self.reject_batch(now, slot, fault, length)),
        };
        self.metrics.checked(timing);
        if length > checked.size {
            *records = records.split_to(checked.size);
        }
        let (mut converts, mut samples) = (false, false);
        if checked.header.codec_id() != 0 || target.is_some() {
            let codec = checked.header.codec().expect("a checked batch has one");
            // As Kafka, which looks at every batch of a topic with a codec of its own.
            let looks = rules.compressed == Look::Later && codec != Codec::None;
            let recompresses = target.is_some_and(|target| target.codec != codec);
            if recompresses {
                let records = u64::try_from(checked.header.record_count).unwrap_or(0);
                self.metrics.records_recompressed += records;
            }
            converts = looks || recompresses;
            if codec != Codec::None && !converts {
                let has_claim = checked.timestamp_type == TimestampType::CreateTime;
                let checks = sender.checks.as_deref();
                samples = checks.is_some_and(|it| it.wants_inspection(now, &checked.header))
                    || has_claim && self.slot(slot).times.wants();
            }
        }
        if IS_DIVERTED && self.slot(slot).required_ids().any() {
            if converts || checked.header.codec_id() != 0 {
                let conversion = Conversion {
                    pieces: std::mem::take(records),
                    checked: *checked,
                    rules: *rules,
                    target: *target,
                    only_time: false,
                };
                self.inflate_and_check_ids(now, slot, (place, acks), conversion, out);
                let queued = self.slot(slot).converting.back_mut();
                queued.expect("it has its turn").records = Records::new(checked, sender, true);
                return Ok(());
            }
            let partition = occupied(&mut self.slots, slot);
            let (ids, env) = (&mut self.schema_ids, &mut self.env);
            if !ids.check_ids_or_hold(
                (slot, partition),
                env,
                now,
                (place, acks),
                checked,
                records,
            )? {
                return Ok(());
            }
            if partition.converting.is_empty()
                && self
                    .verifications
                    .overtakes_retry(partition, &checked.header)
            {
                return Err(Produced::refused(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
            }
        }
        if converts || samples || checked.has_doubtful_times {
            let conversion = Conversion {
                pieces: std::mem::take(records),
                checked: *checked,
                rules: *rules,
                target: *target,
                only_time: false,
            };
            self.convert(now, slot, (place, acks), sender, conversion, out);
        } else if self.slot(slot).converting.is_empty() {
            self.append(now, slot, (place, acks), checked, records, out);
        } else {
            self.slot(slot).converting.push_back(Converting {
                ready: Some(Ok((*checked, std::mem::take(records)))),
                records: Records::new(checked, sender, false),
                ..Converting::new(0, (place, acks), checked)
            });
        }
        Ok(())
    }

    fn convert(
        &mut self,
        now: Now,
        slot: u32,
        (place, acks): (Place, Acks),
        sender: &Sender,
        conversion: Conversion,
        out: &mut Outbox,
    ) {
        let (partition, env) = self.slot_with_env(slot);
        let (checked, rules, number) = (conversion.checked, conversion.rules, env.next_ticket());
        partition.converting.push_back(Converting {
            records: Records::new(&checked, sender, true),
            ..Converting::new(number, (place, acks), &checked)
        });
        let (at, then) = ((partition.id.topic, slot), after_job(slot, number, rules));
        if rules.compressed == Look::Later || checked.has_doubtful_times {
            submit_conversion(env, now, at, conversion, out, then);
        } else {
            let pieces = conversion.pieces;
            submit_conversion(
                env,
                now,
                at,
                Inspect {
                    pieces,
                    checked,
                    rules,
                },
                out,
                then,
            );
        }
    }

    /// Refuses a batch that is not ready, and lets later ones go on.
    fn refuse_turn(
        &mut self,
        now: Now,
        slot: u32,
        number: u64,
        refused: Produced,
        out: &mut Outbox,
    ) {
        let converting = &mut self.slot(slot).converting;
        let position = converting.iter().position(|it| it.number == number);
        let batch = position.and_then(|position| converting.remove(position));
        let place = batch.expect("it waits for its end").place();
        self.responses.add(place, refused, out);
        self.append_ready(now, slot, out);
    }

    /// A conversion has ended: it and what waited behind it go on.
    fn converted(
        &mut self,
        now: Now,
        slot: u32,
        number: u64,
        result: Result<(Checked, Pieces), Fault>,
        out: &mut Outbox,
    ) {
        let partition = occupied(&mut self.slots, slot);
        if let Ok((checked, _)) = &result
            && checked.timestamp_type == TimestampType::CreateTime
        {
            partition.times.saw(&checked.header, checked.max_timestamp);
        }
        let mut converting = partition.converting.iter_mut();
        let ended = converting.find(|it| it.number == number && it.ready.is_none());
        let ended = ended.expect("it waits for its end");
        if let Records::Inspected(checks) = &ended.records {
            self.metrics.batches_inspected += 1;
            match &result {
                Ok((checked, _)) => {
                    if let Some(checks) = checks {
                        checks.record_pass(&checked.header);
                    }
                }
                // Neither a size limit nor this broker's clock says anything about the client.
                Err(
                    Fault::TooLarge { .. }
                    | Fault::TooLargeInflated { .. }
                    | Fault::RecordTooLarge { .. },
                ) => {}
                Err(Fault::Records {
                    timestamp: true, ..
                }) if self.env.clock.is_unconfirmed(now) => {}
                Err(fault) => {
                    self.metrics.batches_faulty += 1;
                    if let Some(checks) = checks {
                        checks.record_fault(now, &partition.topic, fault);
                    }
                }
            }
        }
        ended.ready = Some(result);
        self.append_ready(now, slot, out);
    }

    pub(crate) fn release_appends(&mut self, now: Now, slot: u32, out: &mut Outbox) {
        let converting = &mut self.slot(slot).converting;
        if converting.front().is_some_and(Converting::is_hold) {
            converting.pop_front();
            self.append_ready(now, slot, out);
            self.wake(slot);
        }
    }

    /// Ends a hold, and has the producers of its batches look for the leader.
    pub(crate) fn refuse_held_appends(&mut self, now: Now, slot: u32, out: &mut Outbox) {
        let converting = &mut self.slot(slot).converting;
        if converting.front().is_some_and(Converting::is_hold) {
            for batch in converting {
                batch.overtaken = Some(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            self.release_appends(now, slot, out);
        }
    }

    /// Appends the queued batches up to the first that has to wait.
    fn append_ready(&mut self, now: Now, slot: u32, out: &mut Outbox) {
        loop {
            let converting = &mut self.slot(slot).converting;
            if converting.front().is_none_or(|first| first.ready.is_none()) {
                return;
            }
            let first = converting.pop_front().expect("just seen");
            let (place, acks) = first.client.expect("a hold is never ready");
            if let Some(error) = first.overtaken {
                self.responses.add(place, Produced::refused(error), out);
                continue;
            }
            let partition = occupied(&mut self.slots, slot);
            if partition.store.is_shut() && matches!(first.ready, Some(Ok(_))) {
                self.switches
                    .hold_checked(partition, &mut self.responses, first, out);
                continue;
            }
            match first.ready.expect("just seen") {
                Ok((checked, _))
                    if self
                        .verifications
                        .overtakes_retry(partition, &checked.header) =>
                {
                    let refused = Produced::refused(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
                    self.responses.add(place, refused, out);
                }
                Ok((checked, mut pieces)) => {
                    self.append(now, slot, (place, acks), &checked, &mut pieces, out);
                }
                Err(fault) => {
                    let refused = self.reject_batch(now, slot, &fault, 0);
                    self.responses.add(place, refused, out);
                }
            }
        }
    }

    /// Hands a batch to the store; answered when what its producer waits for has come.
    #[inline(always)]
    fn append(
        &mut self,
        now: Now,
        slot: u32,
        (place, acks): (Place, Acks),
        checked: &Checked,
        pieces: &mut Pieces,
        out: &mut Outbox,
    ) {
        let partition = self.slots[slot as usize].as_mut().expect("a slot in use");
        if !partition.leadership.leads() {
            // It stepped down while the batch was being converted.
            let moved = Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            return self.responses.add(place, moved, out);
        }
        let (late_starts, log) = (&mut self.verifications.late_starts, partition.store.log());
        if late_starts.concerns(log, &checked.header)
            && let Err(deferred) =
                late_starts.admit(now, (partition.id, partition.epoch), log, &checked.header)
        {
            return self.responses.add(place, deferred, out);
        }
        let bytes = pieces.len() as u64;
        let (store, epoch) = (&mut partition.store, partition.epoch);
        let appended = store.append_from(AppendOrigin::Client, checked, pieces, epoch, now);
        if partition.claim_drive() {
            self.to_drive.push(slot);
        }
        let admitted = match appended {
            Ok(admitted) => {
                let records = admitted.last.0 - admitted.base.0 + 1;
                partition.traffic.messages_in += records as u64;
                self.metrics.records_in += records as u64;
                partition.traffic.bytes_in += bytes;
                self.gathered_bytes += bytes;
                admitted
            }
            // The producer starts over with a new epoch.
            Err(Rejected::Refused(Refused::Duplicate {
                base_offset,
                append_time,
                ..
            })) if self.env.newest_image.producer_id_floor() > 0
                && partition
                    .collides_with_copied(base_offset, append_time == checked.max_timestamp) =>
            {
                let refused = Produced::refused(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
                return self.responses.add(place, refused, out);
            }
            Err(Rejected::Refused(Refused::Duplicate {
                base_offset,
                last_offset,
                append_time,
                ..
            })) => Admitted {
                base: base_offset,
                last: last_offset,
                append_time: match checked.timestamp_type {
                    TimestampType::CreateTime => Timestamp::NONE,
                    TimestampType::LogAppendTime => append_time,
                },
            },
            Err(Rejected::Offline) => {
                let failed = Produced::refused(ErrorCode::KAFKA_STORAGE_ERROR);
                return self.responses.add(place, failed, out);
            }
            Err(Rejected::Closing) => {
                let elsewhere = Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                return self.responses.add(place, elsewhere, out);
            }
            Err(Rejected::Refused(refused)) => {
                partition.traffic.produces_failed += 1;
                let mut produced = refuse(&refused);
                produced.log_start = partition.store.log().log_start();
                self.record_rejected_append(now, slot, &refused, bytes);
                return self.responses.add(place, produced, out);
            }
        };
        let log = partition.store.log();
        let appended = Appended {
            base: admitted.base,
            append_time: admitted.append_time,
            log_start: log.log_start(),
        };
        let reached = match acks {
            Acks::All { .. } => log.high_watermark(),
            Acks::Leader => {
                (partition.leader_acks).answered_end(log.replica_end(), log.high_watermark())
            }
        };
        if admitted.last < reached || planted(Mutation::AcknowledgedBeforeWritten) {
            return self
                .responses
                .add(place, appended.result(ErrorCode::NONE), out);
        }
        let ack = PendingAck {
            last: admitted.last,
            since_us: now.monotonic_us,
            place,
            acks,
            appended,
        };
        match partition.leadership.waits_for_others() {
            true => self.await_commit(slot, ack, out),
            false => partition.waiters.insert(ack),
        }
    }
}

type Converted = Result<(Checked, Pieces), Fault>;

/// Continues the queued batch with that number when its job has ended.
fn after_job(
    slot: u32,
    number: u64,
    rules: Rules,
) -> impl FnOnce(&mut Partitions, Now, Converted, &mut Outbox) + Send + Sync + 'static {
    move |partitions, now, result, out| {
        if result.is_err() {
            inspect_queued(partitions, now, slot, rules, out);
        }
        partitions.converted(now, slot, number, result, out);
    }
}

/// Inspects the compressed batches that were let through while a faulty one was being inspected.
fn inspect_queued(
    partitions: &mut Partitions,
    now: Now,
    slot: u32,
    rules: Rules,
    out: &mut Outbox,
) {
    let (partition, env) = partitions.slot_with_env(slot);
    for batch in &mut partition.converting {
        if let Records::Skipped(checks) = &mut batch.records
            && let Some(Ok((checked, pieces))) = batch.ready.take_if(|ready| ready.is_ok())
        {
            (batch.number, batch.records) = (env.next_ticket(), Records::Inspected(checks.take()));
            let (job, then) = (
                Inspect {
                    pieces,
                    checked,
                    rules,
                },
                after_job(slot, batch.number, rules),
            );
            submit_conversion(env, now, (partition.id.topic, slot), job, out, then);
        }
    }
}

/// The codec that a topic wants for its batches, if it wants one.
fn target(config: &TopicConfig) -> Option<Target> {
    let target = |codec, level| Some(Target { codec, level });
    match config.compression {
        Compression::Producer => None,
        Compression::Uncompressed => Some(Target::new(Codec::None)),
        Compression::Gzip => target(Codec::Gzip, config.gzip_level),
        Compression::Snappy => Some(Target::new(Codec::Snappy)),
        Compression::Lz4 => target(Codec::Lz4, config.lz4_level),
        Compression::Zstd => target(Codec::Zstd, config.zstd_level),
    }
}

/// Runs a job on a batch of the partition in that slot, in its topic's turn, and records the wait for the history.
fn submit_conversion<J: Job>(
    env: &mut ShardEnv,
    now: Now,
    (topic, slot): (TopicId, u32),
    job: J,
    out: &mut Outbox,
    then: impl FnOnce(&mut Partitions, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
) {
    let queued_us = now.monotonic_us;
    env.submit_for(
        topic,
        job,
        out,
        move |partitions: &mut Partitions, _, now, result, out| {
            let waits = &mut partitions.metrics.waits;
            waits.record(WaitFor::Compression, queued_us, now.monotonic_us);
            then(partitions, now, result, out);
            partitions.wake(slot);
        },
    );
}
