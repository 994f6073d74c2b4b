//! What the load generator needs of a [`Producer`] beyond its stable methods.

use super::batch::{Batch, Extras, RecordHeader};
use super::{Outcomes, Producer, Record};
use crate::{Peer, Response, Result, Transport};
use bytes::Bytes;
use millstream_formats::batch::HEADER_BYTES;
use millstream_formats::types::Offset;

/// An encoded batch. The header is separate, so that many batches can share their records.
pub struct PrebuiltBatch {
    /// With idempotence, it has the values of [`Producer::identity`], and [`Producer::appended`] modulo 2^31 as its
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

/// An upper bound on the bytes that headers add to a record.
pub fn record_header_bytes(headers: &[RecordHeader<'_>]) -> usize {
    /// Two varints.
    const LENGTHS_BYTES: usize = 10;
    headers
        .iter()
        .map(|(name, value)| LENGTHS_BYTES + name.len() + value.map_or(0, <[u8]>::len))
        .sum()
}

impl Producer {
    /// [`Producer::poll`] for a [`ProduceListener`].
    #[doc(hidden)]
    pub fn poll_detailed(
        &mut self,
        now_ns: u64,
        transport: &mut dyn Transport,
        listener: &mut dyn ProduceListener,
    ) -> Result<u64> {
        self.poll_with(now_ns, transport, listener)
    }

    /// [`Producer::handle_response`] for a [`ProduceListener`].
    #[doc(hidden)]
    pub fn handle_response_detailed(
        &mut self,
        now_ns: u64,
        peer: Peer,
        response: Response<'_>,
        listener: &mut dyn ProduceListener,
    ) -> Result<()> {
        self.handle_response_with(now_ns, peer, response, listener)
    }

    /// The id and epoch of an idempotent producer that has them. They change only with transactions.
    #[doc(hidden)]
    pub fn identity(&self) -> Option<(i64, i16)> {
        self.transactions.producer.filter(|(id, _)| *id >= 0)
    }

    /// [`Producer::append`] for a record with headers.
    #[doc(hidden)]
    pub fn append_with_headers(
        &mut self,
        partition: usize,
        record: &Record<'_>,
        headers: &[RecordHeader<'_>],
    ) {
        debug_assert!(self.may_append());
        let size =
            record.key.map_or(0, <[u8]>::len) + record.value_bytes() + record_header_bytes(headers);
        if !self.fits_open_batch(partition, size) {
            self.open_batch(partition);
        }
        let is_null = false;
        self.push(partition, record, Extras { is_null, headers });
    }

    /// Appends a whole batch, which does not linger. [`Producer::may_append`] must be true, and the producer must not be
    /// transactional.
    #[doc(hidden)]
    pub fn append_prebuilt(&mut self, index: usize, prebuilt: PrebuiltBatch) {
        debug_assert!(self.may_append() && self.config.transactional_id.is_none());
        self.open_batch(index);
        let partition = &mut self.partitions[index];
        partition.appended += prebuilt.record_count as u64;
        let batch = partition.batches.back_mut().expect("a batch is open");
        batch.fill(prebuilt);
        self.buffered_bytes += batch.size;
    }
}
