//! What the load generator needs of a [`Producer`] beyond its stable methods.

use super::batch::{Batch, Extras, RecordHeader};
use super::{Outcomes, Producer, Record};
use crate::{Peer, Response, Result, Transport};
use bytes::Bytes;
use millstream_formats::batch::HEADER_BYTES;
use millstream_formats::types::Offset;

/// An encoded batch. The header is separate, so that many batches can share their records.
pub struct PrebuiltBatch {
    /// With idempotence, it has the values of [`producer_identity`], and [`Producer::appended`] modulo 2^31 as its
    /// base sequence.
    pub header: [u8; HEADER_BYTES],
    /// The bytes after the header.
    pub records: Bytes,
    /// The number of records.
    pub record_count: usize,
    /// The bytes of their values.
    pub value_bytes: usize,
    /// It is returned with the acknowledgement.
    pub created_ns: u64,
}

/// A batch that was acknowledged, or with `acks=0` handed to its connection.
pub struct AcknowledgedBatch<'a> {
    /// Its partition.
    pub partition: usize,
    /// The value that [`Producer::appended`] had before its first record.
    pub first_record: u64,
    /// The number of records.
    pub record_count: usize,
    /// One time for each record, or only one if the batch was prebuilt.
    pub created_ns: &'a [u64],
    /// The bytes of its values.
    pub value_bytes: usize,
    /// Its size after compression, with the header.
    pub batch_bytes: usize,
}

/// Receives a producer's results, in more detail than a [`Listener`](super::Listener).
pub trait ProduceListener {
    /// A batch is complete.
    fn acknowledged(&mut self, batch: &AcknowledgedBatch<'_>);

    /// The commit that was requested at this time has succeeded.
    fn committed(&mut self, requested_ns: u64);
}

impl Outcomes for dyn ProduceListener + '_ {
    fn written(&mut self, partition: usize, batch: &Batch, _: Option<Offset>) {
        self.acknowledged(&AcknowledgedBatch {
            partition,
            first_record: batch.first_record,
            record_count: batch.record_count(),
            created_ns: &batch.created_ns,
            value_bytes: batch.value_bytes,
            batch_bytes: batch.sent_bytes(),
        });
    }

    fn transaction_committed(&mut self, requested_ns: u64) {
        self.committed(requested_ns);
    }
}

/// [`Producer::poll`] for a [`ProduceListener`].
pub fn poll_producer(
    producer: &mut Producer,
    now_ns: u64,
    transport: &mut dyn Transport,
    listener: &mut dyn ProduceListener,
) -> Result<u64> {
    producer.poll_with(now_ns, transport, listener)
}

/// [`Producer::handle_response`] for a [`ProduceListener`].
pub fn handle_producer_response(
    producer: &mut Producer,
    now_ns: u64,
    peer: Peer,
    response: Response<'_>,
    listener: &mut dyn ProduceListener,
) -> Result<()> {
    producer.handle_response_with(now_ns, peer, response, listener)
}

/// The id and epoch of an idempotent producer that has them. They change only with transactions.
pub fn producer_identity(producer: &Producer) -> Option<(i64, i16)> {
    producer.transactions.producer.filter(|(id, _)| *id >= 0)
}

/// An upper bound on the bytes that headers add to a record.
pub fn record_header_bytes(headers: &[RecordHeader<'_>]) -> usize {
    /// Two varints.
    const LENGTHS_BYTES: usize = 10;
    headers
        .iter()
        .map(|(name, value)| LENGTHS_BYTES + name.len() + value.map_or(0, <[u8]>::len))
        .sum()
}

/// [`Producer::append`] for a record with headers.
pub fn append_with_headers(
    producer: &mut Producer,
    partition: usize,
    record: &Record<'_>,
    headers: &[RecordHeader<'_>],
) {
    debug_assert!(producer.may_append());
    let size =
        record.key.map_or(0, <[u8]>::len) + record.value_bytes() + record_header_bytes(headers);
    if !producer.fits_open_batch(partition, size) {
        producer.open_batch(partition);
    }
    let is_null = false;
    producer.push(partition, record, Extras { is_null, headers });
}

/// Appends a whole batch, which does not linger. [`Producer::may_append`] must be true, and the producer must not be
/// transactional.
pub fn append_prebuilt(producer: &mut Producer, index: usize, prebuilt: PrebuiltBatch) {
    debug_assert!(producer.may_append() && producer.config.transactional_id.is_none());
    producer.open_batch(index);
    let partition = &mut producer.partitions[index];
    partition.appended += prebuilt.record_count as u64;
    let batch = partition.batches.back_mut().expect("a batch is open");
    batch.fill(prebuilt);
    producer.buffered_bytes += batch.size;
}
