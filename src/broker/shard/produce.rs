//! Produce, on the shard that owns the partitions: check, append, answer when committed.

use super::commit::Acks;
use super::mail::{Answer, ProduceAsk, ProducePart, Produced, WhyRefused};
use super::verification::error_after;
use super::{Outbox, Partition, Partitions, Parts, ReturnTo, Shard, Waiting};
use crate::batch::{self, Checked, Codec, Fault, Look, Rules, Target, TimestampType};
use crate::config::{self, Compression, TopicConfig};
use crate::io::Pieces;
use crate::limits::INFLATED_BYTES_MAX;
use crate::log::{Refused, TxnMarker};
use crate::mutation::{Mutation, planted};
use crate::store::{Admitted, Conversion, Rejected, Task, TaskOutcome};
use crate::types::{Few, Now, Offset, ProducerEpoch, ProducerId, Timestamp};
use crate::wire::ErrorCode;

/// A produce that waits for its batch to be written, or committed.
pub(super) struct PendingAck {
    pub(super) last: Offset,
    /// When it went to the store.
    pub(super) since_us: u64,
    pub(super) place: Place,
    pub(super) acks: Acks,
    pub(super) produced: Produced,
}

impl PendingAck {
    /// Until when it waits for other replicas.
    pub(super) fn until_us(&self) -> u64 {
        match self.acks {
            Acks::All { until_us } => until_us,
            Acks::Leader => u64::MAX,
        }
    }
}

/// Where the answer for one record set belongs.
#[derive(Clone, Copy)]
pub(super) enum Place {
    /// By itself: the shard was asked for one record set, as by most requests.
    Alone { to: ReturnTo, index: u32 },
    /// In one answer with other record sets.
    Gathered { gather: u64, index: u32 },
}

/// A batch on its way to the store. A partition's batches get there in the order in which they came,
/// so those behind one that is being converted wait for it.
pub(super) struct Converting {
    number: u64,
    place: Place,
    acks: Acks,
    /// `None` while it is being converted.
    ready: Option<Result<(Checked, Pieces), Fault>>,
    /// The producer of a transactional batch.
    transaction: Option<(ProducerId, ProducerEpoch)>,
    /// The error that it gets because its transaction has ended meanwhile.
    overtaken: Option<ErrorCode>,
}

impl Converting {
    fn new(number: u64, (place, acks): (Place, Acks), checked: &Checked) -> Converting {
        let header = &checked.header;
        Converting {
            number,
            place,
            acks,
            ready: None,
            transaction: header
                .is_transactional()
                .then_some((header.producer_id, header.producer_epoch)),
            overtaken: None,
        }
    }

    /// Whether it is a transactional batch of this producer.
    pub(super) fn is_of(&self, producer: ProducerId) -> bool {
        self.transaction.is_some_and(|(id, _)| id == producer)
    }

    /// Markers do not wait for conversions, so one may end the transaction before the batch is appended.
    pub(super) fn on_marker(&mut self, marker: &TxnMarker) {
        if let Some((id, epoch)) = self.transaction
            && id == marker.producer_id
            && marker.may_end(epoch)
        {
            self.overtaken = Some(error_after(marker, epoch));
        }
    }
}

impl Partitions {
    pub(super) fn produce(&mut self, now: Now, from: ReturnTo, ask: ProduceAsk, out: &mut Outbox) {
        let gather = match ask.parts.len() {
            1 => None,
            count => {
                let parts = Parts::Produce(Few::with_capacity(count));
                Some(self.open_gather(from, count, parts))
            }
        };
        let acks = Acks::new(ask.acks, ask.timeout_ms, now);
        for part in ask.parts {
            let index = part.index;
            let place = match gather {
                None => Place::Alone { to: from, index },
                Some(gather) => Place::Gathered { gather, index },
            };
            if let Err(refused) = self.take(now, (place, acks), part, ask.version, out) {
                self.produced(place, refused, out);
            }
        }
    }

    /// Appends one record set of a transactional request. It is verified, or needs no verification.
    #[inline(never)]
    pub(super) fn produce_part(
        &mut self,
        now: Now,
        (place, acks): (Place, Acks),
        part: ProducePart,
        version: i16,
        out: &mut Outbox,
    ) {
        if let Err(refused) = self.take(now, (place, acks), part, version, out) {
            self.produced(place, refused, out);
        }
    }

    /// Checks a record set and sends it on its way into the log.
    #[inline(always)]
    fn take(
        &mut self,
        now: Now,
        (place, acks): (Place, Acks),
        part: ProducePart,
        version: i16,
        out: &mut Outbox,
    ) -> Result<(), Produced> {
        let validate_all = self.config.validate_records;
        let timing = self.metrics.check_begins();
        let (slot, partition) = self.serving(part.partition).map_err(Produced::refused)?;
        if partition.turn.is_some() {
            // Its next epoch begins when the log is at rest. Under steady load it never would be.
            return Err(Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        partition
            .leadership
            .accepts(acks)
            .map_err(Produced::refused)?;
        let config = &partition.config;
        let target = target(config);
        // Larger ones are not inflated anyway.
        let is_bounded = (config.record_bytes_max as usize) < INFLATED_BYTES_MAX;
        let inside = validate_all || config.cleanup_policy.compact || is_bounded;
        let rules = Rules {
            max_message_bytes: config.max_message_bytes as usize,
            record_bytes_max: config.record_bytes_max as usize,
            compacted: config.cleanup_policy.compact,
            timestamp_type: match config.timestamp_type {
                config::TimestampType::CreateTime => TimestampType::CreateTime,
                config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: config.timestamp_before_max_ms,
            timestamp_after_max_ms: config.timestamp_after_max_ms,
            now: now.wall,
            produce_version: version,
            compressed: match inside || target.is_some() {
                true => Look::Later,
                false => Look::Header,
            },
        };
        let mut records = part.records;
        let length = records.len();
        partition.traffic.produces += 1;
        let checked = batch::check(records.chunks(), length, &rules)
            .map_err(|fault| self.reject_batch(now, slot, &fault, length))?;
        self.metrics.checked(timing);
        if length > checked.size {
            records = records.split_to(checked.size);
        }
        let codec = checked.header.codec().expect("a checked batch has one");
        // As Kafka, which looks at every batch of a topic with a codec of its own.
        let looks = (inside || target.is_some()) && codec != Codec::None;
        let converts = looks || target.is_some_and(|target| target.codec != codec);
        let has_claim = codec != Codec::None && checked.timestamp_type == TimestampType::CreateTime;
        let samples = has_claim && !converts && self.slot(slot).times.wants();
        if converts || samples || checked.has_doubtful_times {
            let conversion = Conversion {
                pieces: records,
                checked,
                rules,
                target,
                only_time: samples && !checked.has_doubtful_times,
            };
            self.convert(slot, (place, acks), conversion, out);
        } else if self.slot(slot).converting.is_empty() {
            self.append(now, slot, (place, acks), checked, records, out);
        } else {
            self.slot(slot).converting.push_back(Converting {
                ready: Some(Ok((checked, records))),
                ..Converting::new(0, (place, acks), &checked)
            });
        }
        Ok(())
    }

    fn convert(
        &mut self,
        slot: u32,
        (place, acks): (Place, Acks),
        conversion: Conversion,
        out: &mut Outbox,
    ) {
        let number = self.tickets;
        let converting = Converting::new(number, (place, acks), &conversion.checked);
        self.slot(slot).converting.push_back(converting);
        let waiting = Waiting::Converted { slot, number };
        self.submit_task(waiting, Task::Convert(Box::new(conversion)), out);
    }

    /// A conversion has ended: it and what waited behind it go on.
    pub(super) fn converted(
        &mut self,
        now: Now,
        slot: u32,
        number: u64,
        outcome: TaskOutcome,
        out: &mut Outbox,
    ) {
        let TaskOutcome::Converted(result) = outcome else {
            unreachable!("a conversion converts")
        };
        let partition = self.slot(slot);
        if let Ok((checked, _)) = &*result
            && checked.timestamp_type == TimestampType::CreateTime
        {
            partition.times.saw(&checked.header, checked.max_timestamp);
        }
        let mut converting = partition.converting.iter_mut();
        let ended = converting.find(|it| it.number == number && it.ready.is_none());
        ended.expect("it waits for its end").ready = Some(*result);
        loop {
            let converting = &mut self.slot(slot).converting;
            if converting.front().is_none_or(|first| first.ready.is_none()) {
                return;
            }
            let first = converting.pop_front().expect("just seen");
            if let Some(error) = first.overtaken {
                self.produced(first.place, Produced::refused(error), out);
                continue;
            }
            match first.ready.expect("just seen") {
                Ok((checked, pieces)) => {
                    let client = (first.place, first.acks);
                    self.append(now, slot, client, checked, pieces, out);
                }
                Err(fault) => {
                    let refused = self.reject_batch(now, slot, &fault, 0);
                    self.produced(first.place, refused, out);
                }
            }
        }
    }

    /// Hands a batch to the store; answered when what its producer waits for has come.
    fn append(
        &mut self,
        now: Now,
        slot: u32,
        (place, acks): (Place, Acks),
        checked: Checked,
        pieces: Pieces,
        out: &mut Outbox,
    ) {
        let partition = self.slot(slot);
        if !partition.leadership.leads() {
            // It stepped down while the batch was being converted.
            let moved = Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            return self.produced(place, moved, out);
        }
        let bytes = pieces.len() as u64;
        let appended = partition
            .store
            .append(&checked, pieces, partition.epoch, now);
        self.note_drive(slot);
        self.gathered_bytes += if appended.is_ok() { bytes } else { 0 };
        let partition = self.slot(slot);
        let admitted = match appended {
            Ok(admitted) => {
                let records = admitted.last.0 - admitted.base.0 + 1;
                partition.traffic.messages_in += records as u64;
                partition.traffic.bytes_in += bytes;
                admitted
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
                return self.produced(place, failed, out);
            }
            Err(Rejected::Closing) => {
                let elsewhere = Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                return self.produced(place, elsewhere, out);
            }
            Err(Rejected::Refused(refused)) => {
                partition.traffic.produces_failed += 1;
                let mut produced = refuse(&refused);
                produced.log_start = partition.store.log().log_start();
                self.record_rejected_append(now, slot, &refused, bytes);
                return self.produced(place, produced, out);
            }
        };
        let log = partition.store.log();
        let produced = Produced {
            error: ErrorCode::NONE,
            base: admitted.base,
            append_time: admitted.append_time,
            log_start: log.log_start(),
            why: None,
        };
        let reached = match acks {
            Acks::All { .. } => log.high_watermark(),
            Acks::Leader => log.replica_end(),
        };
        if admitted.last < reached || planted(Mutation::AcknowledgedBeforeWritten) {
            return self.produced(place, produced, out);
        }
        let ack = PendingAck {
            last: admitted.last,
            since_us: now.monotonic_us,
            place,
            acks,
            produced,
        };
        self.await_commit(slot, ack, out);
    }

    pub(super) fn produced(&mut self, place: Place, mut produced: Produced, out: &mut Outbox) {
        if let (Some(why), Place::Gathered { gather, .. }) = (&mut produced.why, &place) {
            self.limit_record_errors(*gather, why);
        }
        match place {
            Place::Alone { to, index } => {
                out.answer(to, Answer::Produce(Few::from_buf([(index, produced)])));
            }
            Place::Gathered { gather, index } => self.gather(gather, out, |parts| match parts {
                Parts::Produce(parts) => parts.push((index, produced)),
                Parts::Markers(parts) => parts.push((index, produced.error)),
                _ => unreachable!("a produce gathers produces"),
            }),
        }
    }
}

impl Shard {
    /// Answers those that wait for a batch that is not in the log, for that reason. What is in it waits on for other
    /// replicas, unless its log is not to be had any more.
    pub(super) fn appends_failed(&mut self, slot: u32, why: &str, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        let log_end = match partition.store.is_offline() {
            true => Offset(0),
            false => partition.store.log().log_end(),
        };
        for ack in partition.waiters.take_from(log_end) {
            let mut failed = Produced::refused(ErrorCode::KAFKA_STORAGE_ERROR);
            failed.why = Some(Box::new(WhyRefused {
                records: Vec::new(),
                message: format!("the broker cannot write to its disk: {why}"),
            }));
            self.partitions.produced(ack.place, failed, out);
        }
        self.coordinators
            .group_appends_failed(&mut self.partitions, slot, out);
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

/// Refuses a record set of so many bytes, and counts it as Kafka does.
pub(super) fn refuse_in(partition: &mut Partition, fault: &Fault, bytes: usize) -> Produced {
    let mut refused = refuse_fault(fault);
    match refused.error {
        ErrorCode::MESSAGE_TOO_LARGE => partition.traffic.bytes_rejected += bytes as u64,
        // Nor does Kafka call this a failed request.
        ErrorCode::CORRUPT_MESSAGE => {}
        _ => {
            partition.traffic.produces_failed += 1;
            // Kafka tells where the log begins once a batch has got that far.
            if !matches!(
                fault,
                Fault::NoBatch | Fault::OldMagic(_) | Fault::TwoBatches
            ) {
                refused.log_start = partition.store.log().log_start();
            }
        }
    }
    refused
}

/// The table from what is wrong with a batch to Kafka's code for it.
fn refuse_fault(fault: &Fault) -> Produced {
    let error = match fault {
        Fault::Length(_) | Fault::UnknownMagic(_) | Fault::Size(_) | Fault::Crc { .. } => {
            ErrorCode::CORRUPT_MESSAGE
        }
        Fault::ZstdTooEarly { .. } => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
        Fault::TooLarge { .. } | Fault::TooLargeInflated { .. } => ErrorCode::MESSAGE_TOO_LARGE,
        Fault::UnknownCodec(_)
        | Fault::OffsetDelta { .. }
        | Fault::Undecodable(_)
        | Fault::LinkedBlocks => ErrorCode::UNKNOWN_SERVER_ERROR,
        Fault::Records {
            timestamp: true, ..
        } => ErrorCode::INVALID_TIMESTAMP,
        Fault::NoBatch
        | Fault::OldMagic(_)
        | Fault::TwoBatches
        | Fault::BaseOffset(_)
        | Fault::Count { .. }
        | Fault::Control
        | Fault::NoSequence
        | Fault::Records { .. }
        | Fault::BytesRemain
        | Fault::RecordsMissing
        | Fault::RecordLength
        | Fault::RecordTooLarge { .. }
        | Fault::Varint
        | Fault::RecordHeaders => ErrorCode::INVALID_RECORD,
    };
    let mut produced = Produced::refused(error);
    let records = match fault {
        Fault::Records { first, .. } => &first[..],
        _ => &[],
    };
    produced.why = Some(Box::new(WhyRefused {
        records: records
            .iter()
            .map(|record| (record.index, record.to_string()))
            .collect(),
        message: fault.to_string(),
    }));
    produced
}

/// The same for what the log refuses. A duplicate is not an error.
fn refuse(refused: &Refused) -> Produced {
    match refused {
        Refused::OutOfOrderSequence { .. } => {
            Produced::refused(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
        }
        Refused::StaleEpoch { .. } => Produced::refused(ErrorCode::INVALID_PRODUCER_EPOCH),
        Refused::BesideTransaction => Produced::refused(ErrorCode::INVALID_TXN_STATE),
        Refused::SegmentTooSmall => Produced::refused(ErrorCode::RECORD_LIST_TOO_LARGE),
        Refused::Duplicate { .. } => unreachable!("a duplicate is answered like the original"),
    }
}
