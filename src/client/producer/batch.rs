//! A record batch from its first record to its acknowledgement. Without compression, a value is copied once.

use super::Record;
use bytes::Bytes;
use millstream_formats::batch::{
    CRC, CRC_START, Codec, HEADER_BYTES, Header, LENGTH_END, MAGIC_V2, TRANSACTIONAL, compress,
    crc32c, put_varint, put_varlong,
};
use millstream_formats::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

/// The producer's fields of a batch header.
pub(super) struct Origin {
    pub(super) id: i64,
    pub(super) epoch: i16,
    pub(super) sequence: i32,
    pub(super) is_transactional: bool,
}

#[derive(Default)]
pub(super) struct Batch {
    /// Space for the header, then the records. Empty once the batch is sealed.
    buffer: Vec<u8>,
    /// The bytes that every attempt sends.
    pub(super) sealed: Option<Bytes>,
    /// Before compression.
    pub(super) size: usize,
    /// How many records were appended to the partition before this batch.
    pub(super) first_record: u64,
    /// [`Record::created_ns`] of each record.
    pub(super) created_ns: Vec<u64>,
    pub(super) value_bytes: usize,
    base_timestamp: i64,
    max_timestamp: i64,
}

impl Batch {
    pub(super) fn push(&mut self, record: &Record<'_>) {
        let buffer = &mut self.buffer;
        if self.created_ns.is_empty() {
            buffer.resize(HEADER_BYTES, 0);
            self.base_timestamp = record.timestamp_ms;
        }
        self.max_timestamp = self.max_timestamp.max(record.timestamp_ms);
        let key = record.key.unwrap_or_default();
        let value_bytes = record.value_bytes();
        let prefix = [
            record.timestamp_ms - self.base_timestamp,
            self.created_ns.len() as i64,
            record.key.map_or(-1, |key| key.len() as i64),
        ];
        let varints =
            prefix.into_iter().map(varint_bytes).sum::<usize>() + varint_bytes(value_bytes as i64);
        // The attributes and the count of headers take one byte each.
        put_varint(buffer, (varints + key.len() + value_bytes + 2) as i32);
        buffer.push(0);
        for field in prefix {
            put_varlong(buffer, field);
        }
        buffer.extend_from_slice(key);
        put_varint(buffer, value_bytes as i32);
        for part in record.value {
            buffer.extend_from_slice(part);
        }
        buffer.push(0);
        self.size = buffer.len();
        self.value_bytes += value_bytes;
        self.created_ns.push(record.created_ns);
    }

    pub(super) fn seal(&mut self, codec: Codec, origin: &Origin) -> Bytes {
        let mut bytes = std::mem::take(&mut self.buffer);
        if codec != Codec::None {
            let compressed = compress(codec, &bytes[HEADER_BYTES..]);
            bytes.truncate(HEADER_BYTES);
            bytes.extend_from_slice(&compressed);
        }
        let record_count = self.created_ns.len() as i32;
        let header = Header {
            base_offset: Offset(0),
            length: (bytes.len() - LENGTH_END) as i32,
            leader_epoch: LeaderEpoch(-1),
            magic: MAGIC_V2,
            crc: 0,
            attributes: codec as i16
                | if origin.is_transactional {
                    TRANSACTIONAL
                } else {
                    0
                },
            last_offset_delta: record_count - 1,
            base_timestamp: Timestamp(self.base_timestamp),
            max_timestamp: Timestamp(self.max_timestamp),
            producer_id: ProducerId(origin.id),
            producer_epoch: ProducerEpoch(origin.epoch),
            base_sequence: origin.sequence,
            record_count,
        };
        bytes[..HEADER_BYTES].copy_from_slice(&header.encode());
        let crc = crc32c(&bytes[CRC_START..]);
        bytes[CRC..CRC_START].copy_from_slice(&crc.to_be_bytes());
        self.sealed.insert(bytes.into()).clone()
    }
}

/// Allocations of completed batches, reused to avoid page faults and regrowth.
#[derive(Default)]
pub(super) struct Pool {
    free: Vec<Batch>,
    bytes: usize,
}

impl Pool {
    const BYTES_MAX: usize = 16 << 20;

    pub(super) fn take(&mut self, first_record: u64) -> Batch {
        let batch = self.free.pop().unwrap_or_default();
        self.bytes -= batch.buffer.capacity();
        Batch {
            first_record,
            ..batch
        }
    }

    pub(super) fn recycle(
        &mut self,
        Batch {
            sealed,
            mut created_ns,
            ..
        }: Batch,
    ) {
        if let Some(mut bytes) = sealed
            .filter(|bytes| bytes.is_unique() && self.bytes < Self::BYTES_MAX)
            .map(Vec::from)
        {
            bytes.clear();
            created_ns.clear();
            self.bytes += bytes.capacity();
            self.free.push(Batch {
                buffer: bytes,
                created_ns,
                ..Batch::default()
            });
        }
    }
}

fn varint_bytes(value: i64) -> usize {
    let zigzag = ((value << 1) ^ (value >> 63)) as u64;
    (zigzag | 1).ilog2() as usize / 7 + 1
}
