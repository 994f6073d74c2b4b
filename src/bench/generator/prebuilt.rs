//! The batches of `--prebuilt`. Their records are encoded and compressed once; each use gets only a new header.
//!
//! The header tells a consumer all that it needs:
//!
//! ```text
//! producer id, epoch   the producer; without idempotence the id is -1, and the epoch is the producer's number
//! base sequence        how many records that producer has sent to the partition before, modulo 2^31
//! base timestamp       the due time on the coordinator's clock, in milliseconds since 1970
//! ```
//!
//! The fraction of the millisecond has no place in it, and reaches the consumers of the same process through a table.
//! Without an entry there, a batch counts as due in the middle of its millisecond.

use super::requests::Batch;
use crate::Result;
use crate::cluster::Topic;
use crate::ledger::Stream;
use crate::payload::{Payloads, key};
use crate::random::Random;
use crate::settings::{Mode, Settings};
use crate::workload::Plan;
use bytes::Bytes;
use millstream_client::clock::MILLISECOND_NS;
use millstream_client::internal::PrebuiltBatch;
use millstream_formats::batch::{CRC, CRC_START, Crc, HEADER_BYTES, Header};
use millstream_formats::internal::replace_front;
use millstream_formats::types::{ProducerEpoch, ProducerId, Timestamp};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const TEMPLATES_MAX: usize = 1 << 16;
/// An upper bound on the key and the framing of a record.
const RECORD_OVERHEAD_BYTES: usize = 8 + 16;
/// Up to this size, reading the records again is cheaper than shifting the CRC over them.
const REREAD_BYTES_MAX: usize = 4096;
const SEQUENCES: u64 = 1 << 31;
/// A consumer that is more batches than this behind finds no fractions.
const FRACTIONS: usize = 1 << 16;
/// Holds the nanoseconds of a millisecond.
const FRACTION_MASK: u64 = (1 << 20) - 1;

/// The producer id and epoch in a batch header.
#[derive(Clone, Copy)]
pub(super) struct Sender {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

impl Sender {
    /// A producer without idempotence. Brokers ignore the epoch and the sequence of its batches.
    pub(super) fn numbered(number: u32) -> Sender {
        Sender {
            id: ProducerId::NONE.0,
            epoch: number as i16,
        }
    }

    /// Its number in the ledgers.
    pub(super) fn origin(self) -> u32 {
        if self.id < 0 {
            self.epoch as u32
        } else {
            self.id as u32
        }
    }
}

/// The number of a batch's producer in the ledgers. `None` if the batch cannot be a prebuilt one.
pub(super) fn origin_of(header: &Header) -> Option<u32> {
    let (id, epoch) = (header.producer_id.0, header.producer_epoch.0);
    (header.base_sequence >= 0).then_some(Sender { id, epoch }.origin())
}

/// The record number that has this sequence number and is closest to the expected one.
pub(super) fn unwrap_sequence(sequence: i32, expected: Option<u64>) -> u64 {
    let sequence = sequence as u64;
    let wraps = (expected.unwrap_or(0) + SEQUENCES / 2).saturating_sub(sequence) / SEQUENCES;
    wraps * SEQUENCES + sequence
}

struct Template {
    header: Header,
    records: Bytes,
    value_bytes: usize,
}

impl Template {
    /// Encodes a header, with the CRC that it has in front of these records.
    fn seal(&self, header: &Header) -> [u8; HEADER_BYTES] {
        let mut bytes = header.encode();
        let front = &bytes[CRC_START..];
        let crc = if self.records.len() <= REREAD_BYTES_MAX {
            let mut crc = Crc::new();
            crc.update(front);
            crc.update(&self.records);
            crc.value()
        } else {
            let old = self.header.encode();
            replace_front(
                self.header.crc,
                &old[CRC_START..],
                front,
                self.records.len(),
            )
        };
        bytes[CRC..CRC_START].copy_from_slice(&crc.to_be_bytes());
        bytes
    }
}

/// What the producers and consumers of a process share.
pub(super) struct Prebuilt {
    /// The same for all batches, so that they are due at the pace of their records.
    pub(super) records_per_batch: u64,
    templates: Vec<Template>,
    mean_value_bytes: f64,
    epoch_ns: u64,
    /// The most partitions that a producer writes to.
    partitions: usize,
    /// Each has a hash of a batch's identity, and in [`FRACTION_MASK`] the nanoseconds that its timestamp lacks.
    fractions: Vec<AtomicU64>,
}

impl Prebuilt {
    pub(super) fn new(plan: &Plan, topics: &[Topic]) -> Result<Prebuilt> {
        let settings = &plan.settings;
        if settings.mode == Mode::Consume && topics.iter().any(|topic| !topic.has_producers) {
            return Err("--prebuilt cannot consume existing records: batch headers do not tell the size of their values".into());
        }
        let widest = topics.iter().map(|topic| topic.start_offsets.len()).max();
        let partitions = settings.active_partitions.or(widest).unwrap_or(1);
        Ok(Prebuilt::build(
            settings,
            &plan.payloads,
            plan.epoch_ns,
            partitions,
        ))
    }

    fn build(
        settings: &Settings,
        payloads: &Payloads,
        epoch_ns: u64,
        partitions: usize,
    ) -> Prebuilt {
        let count = records_per_batch(payloads, settings.batch_size);
        let mut random = Random::new(2);
        let templates = Vec::from_iter(batch_values(payloads, count).map(|values| {
            let value_bytes = values.clone().map(|(_, value)| value.len()).sum();
            let records =
                values.map(|(number, value)| (key(settings, number as u64, &mut random), value));
            let bytes = Batch::new(settings.compression, records).bytes;
            Template {
                header: Header::read(&bytes).expect("a batch has a header"),
                records: bytes.slice(HEADER_BYTES..),
                value_bytes,
            }
        }));
        let value_bytes: usize = templates.iter().map(|it| it.value_bytes).sum();
        Prebuilt {
            records_per_batch: count as u64,
            mean_value_bytes: value_bytes as f64 / (templates.len() * count) as f64,
            templates,
            epoch_ns,
            partitions,
            fractions: (0..FRACTIONS).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// After compression.
    pub(super) fn batch_bytes_max(&self) -> usize {
        let sizes = self.templates.iter().map(|it| it.header.size());
        sizes.max().unwrap_or(HEADER_BYTES)
    }

    /// The bytes of so many values of the mean size.
    pub(super) fn value_bytes(&self, records: u64) -> u64 {
        (records as f64 * self.mean_value_bytes).round() as u64
    }

    /// A producer's batch with this number, which follows `first_record` records in its partition. `due_ns` is on the
    /// coordinator's clock.
    pub(super) fn batch(
        &self,
        number: usize,
        sender: Sender,
        (partition, first_record): (usize, u64),
        due_ns: u64,
    ) -> PrebuiltBatch {
        let template = &self.templates[number % self.templates.len()];
        let wall_ns = self.epoch_ns.saturating_add(due_ns);
        let timestamp = Timestamp((wall_ns / MILLISECOND_NS) as i64);
        let header = Header {
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer_id: ProducerId(sender.id),
            producer_epoch: ProducerEpoch(sender.epoch),
            base_sequence: (first_record % SEQUENCES) as i32,
            ..template.header
        };
        let (entry, hash) = self.fraction((sender.origin(), partition), &header);
        entry.store(hash | (wall_ns % MILLISECOND_NS), Relaxed);
        PrebuiltBatch {
            header: template.seal(&header),
            records: template.records.clone(),
            record_count: self.records_per_batch as usize,
            value_bytes: template.value_bytes,
            created_ns: due_ns,
        }
    }

    /// When a fetched batch was due, on the coordinator's clock.
    pub(super) fn due_ns(&self, stream: Stream, header: &Header) -> u64 {
        let (entry, hash) = self.fraction(stream, header);
        let fraction_ns = match entry.load(Relaxed) {
            found if found & !FRACTION_MASK == hash => found & FRACTION_MASK,
            _ => MILLISECOND_NS / 2,
        };
        (header.base_timestamp.0.max(0) as u64)
            .saturating_mul(MILLISECOND_NS)
            .saturating_add(fraction_ns)
            .saturating_sub(self.epoch_ns)
    }

    /// The entry of a batch, and the hash that marks it as this batch's. A producer's batches have adjacent entries.
    fn fraction(&self, (origin, partition): Stream, header: &Header) -> (&AtomicU64, u64) {
        let mix = |value: u64| value.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let round = u64::from(header.base_sequence as u32) / self.records_per_batch;
        let position =
            (mix(u64::from(origin) + 1) >> 8) + round * self.partitions as u64 + partition as u64;
        // An entry that was never written matches no batch.
        let hash = (mix(position) | (1 << 63)) & !FRACTION_MASK;
        (&self.fractions[position as usize % FRACTIONS], hash)
    }
}

/// The values of each batch with their numbers: all values in order, and from the start again to fill the last batch.
fn batch_values(
    payloads: &Payloads,
    count: usize,
) -> impl Iterator<Item = impl Iterator<Item = (usize, &[u8])> + Clone> {
    let values = &payloads.values;
    (0..values.len().div_ceil(count).min(TEMPLATES_MAX)).map(move |batch| {
        let numbers = batch * count..(batch + 1) * count;
        numbers.map(move |number| (number, &values[number % values.len()][..]))
    })
}

/// How many records are due at once.
pub(crate) fn records_per_arrival(plan: &Plan) -> usize {
    match plan.settings.prebuilt {
        true => records_per_batch(&plan.payloads, plan.settings.batch_size),
        false => 1,
    }
}

/// About as many records as fit, such that no batch of several exceeds `batch_size` before compression.
fn records_per_batch(payloads: &Payloads, batch_size: usize) -> usize {
    let room = batch_size.saturating_sub(HEADER_BYTES);
    let mut count = room / (payloads.mean_bytes as usize + RECORD_OVERHEAD_BYTES);
    while count > 1 {
        let sizes = batch_values(payloads, count).map(|values| {
            let sizes = values.map(|(_, value)| value.len() + RECORD_OVERHEAD_BYTES);
            sizes.sum::<usize>()
        });
        match sizes.max() {
            Some(largest) if largest > room => count = count * room / largest,
            _ => break,
        }
    }
    count.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::parse_settings;
    use millstream_formats::batch::{Look, Rules, TimestampType, check, contents, records};

    const EPOCH_NS: u64 = 1_700_000_000_000_000_000;
    const DUE_NS: u64 = 5_000_123_456;

    fn prebuilt(flags: &str) -> (Prebuilt, Payloads) {
        let (settings, _) = parse_settings(flags.split(' ').map(Into::into).collect()).unwrap();
        let payloads = Payloads::generated(&settings).unwrap();
        (Prebuilt::build(&settings, &payloads, EPOCH_NS, 4), payloads)
    }

    #[test]
    fn patched_batch_passes_the_checks_of_a_broker_with_its_values_intact() {
        let rules = Rules {
            max_message_bytes: 64 << 10,
            record_bytes_max: usize::MAX,
            compacted: true,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: 0,
            timestamp_after_max_ms: 0,
            now: Timestamp(1_700_000_005_000),
            produce_version: 12,
            compressed: Look::Inside,
        };
        for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
            for size in ["0", "1KiB", "64KiB"] {
                let (prebuilt, payloads) = prebuilt(&format!(
                    "--prebuilt -z {codec} --batch-size {size} -s 10..300 --payloads 500"
                ));
                let mut values = payloads.values.iter().cycle();
                for (number, sender) in [Sender::numbered(7), Sender { id: 7, epoch: 2 }]
                    .into_iter()
                    .enumerate()
                {
                    let batch = prebuilt.batch(number, sender, (3, SEQUENCES + 9), DUE_NS);
                    let bytes = [&batch.header[..], &batch.records[..]].concat();
                    let header = check([&bytes[..]].into_iter(), bytes.len(), &rules)
                        .unwrap()
                        .header;
                    assert_eq!((origin_of(&header), header.base_sequence), (Some(7), 9));
                    assert_eq!(header.record_count as usize, batch.record_count);
                    for record in records(&contents(&header, &bytes).unwrap().records) {
                        assert_eq!(record.unwrap().value, values.next().map(Vec::as_slice));
                    }
                }
            }
        }
    }

    #[test]
    fn batches_of_mixed_values_stay_within_the_batch_size() {
        let (prebuilt, _) = prebuilt("--prebuilt -s 1..4KiB --batch-size 32KiB");
        assert!((20 << 10..=32 << 10).contains(&prebuilt.batch_bytes_max()));
    }

    #[test]
    fn due_time_is_exact_in_the_same_process_and_within_its_millisecond_elsewhere() {
        let [(own, _), (other, _)] = ["--prebuilt --payloads 1"; 2].map(prebuilt);
        let headers = [0, 1].map(|partition| {
            let due_ns = DUE_NS + partition as u64;
            Header::decode(
                &own.batch(0, Sender::numbered(1), (partition, 0), due_ns)
                    .header,
            )
        });
        assert_eq!(own.due_ns((1, 0), &headers[0]), DUE_NS);
        assert_eq!(own.due_ns((1, 1), &headers[1]), DUE_NS + 1);
        assert_eq!(other.due_ns((1, 0), &headers[0]), 5_000_500_000);
    }

    #[test]
    fn sequence_is_unwrapped_forwards_and_backwards() {
        assert_eq!(unwrap_sequence(i32::MAX, None), SEQUENCES - 1);
        assert_eq!(unwrap_sequence(5, Some(SEQUENCES - 3)), SEQUENCES + 5);
        assert_eq!(
            unwrap_sequence(i32::MAX, Some(2 * SEQUENCES + 3)),
            2 * SEQUENCES - 1
        );
    }
}
