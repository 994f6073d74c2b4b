//! A record batch from its first record to its acknowledgement. Without compression, a value is copied once.

use super::Record;
use super::extension::PrebuiltBatch;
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

/// A header's name and value.
pub(super) type RecordHeader<'a> = (&'a [u8], Option<&'a [u8]>);

/// What a [`Record`] cannot express.
#[derive(Clone, Copy, Default)]
pub(super) struct Extras<'a> {
    /// Whether a value without parts is null rather than empty.
    pub(super) is_null: bool,
    pub(super) headers: &'a [RecordHeader<'a>],
}

#[derive(Default)]
pub(super) struct Batch {
    /// Space for the header, then the records. Empty once the batch is sealed.
    buffer: Vec<u8>,
    /// The bytes that every attempt sends. Those of a prebuilt batch lack the header.
    pub(super) sealed: Option<Bytes>,
    /// Its `records` move to `sealed`.
    prebuilt: Option<PrebuiltBatch>,
    /// Before compression, unless it is prebuilt.
    pub(super) size: usize,
    /// How many records were appended to the partition before this batch.
    pub(super) first_record: u64,
    /// [`Record::created_ns`] of each record, or one time for a prebuilt batch.
    pub(super) created_ns: Vec<u64>,
    pub(super) value_bytes: usize,
    base_timestamp: i64,
    max_timestamp: i64,
}

impl Batch {
    /// Makes an empty batch a prebuilt one.
    pub(super) fn fill(&mut self, prebuilt: PrebuiltBatch) {
        self.size = HEADER_BYTES + prebuilt.records.len();
        self.value_bytes = prebuilt.value_bytes;
        self.created_ns.push(prebuilt.created_ns);
        self.prebuilt = Some(prebuilt);
    }

    /// The header that precedes the sealed bytes of a prebuilt batch.
    pub(super) fn separate_header(&self) -> Option<&[u8; HEADER_BYTES]> {
        self.prebuilt.as_ref().map(|prebuilt| &prebuilt.header)
    }

    /// Whether records can still be added.
    pub(super) fn is_open(&self) -> bool {
        self.sealed.is_none() && self.prebuilt.is_none()
    }

    pub(super) fn record_count(&self) -> usize {
        let prebuilt = self.prebuilt.as_ref();
        prebuilt.map_or(self.created_ns.len(), |prebuilt| prebuilt.record_count)
    }

    /// Its size in a request. It is exact once the batch is not open.
    pub(super) fn sent_bytes(&self) -> usize {
        match (&self.prebuilt, &self.sealed) {
            (None, Some(sealed)) => sealed.len(),
            _ => self.size,
        }
    }

    pub(super) fn push(&mut self, record: &Record<'_>, Extras { is_null, headers }: Extras<'_>) {
        let buffer = &mut self.buffer;
        if self.created_ns.is_empty() {
            buffer.resize(HEADER_BYTES, 0);
            self.base_timestamp = record.timestamp_ms;
            self.max_timestamp = Timestamp::NONE.0;
        }
        self.max_timestamp = self.max_timestamp.max(record.timestamp_ms);
        let key = record.key.unwrap_or_default();
        let value_bytes = record.value_bytes();
        let prefix = [
            record.timestamp_ms.wrapping_sub(self.base_timestamp),
            self.created_ns.len() as i64,
            length(record.key),
        ];
        let value_length = if is_null { -1 } else { value_bytes as i64 };
        let header_fields = || headers.iter().flat_map(|&(name, it)| [Some(name), it]);
        // The attributes take one byte.
        let mut size = 1 + prefix.into_iter().map(varint_bytes).sum::<usize>() + key.len();
        size += varint_bytes(value_length) + value_bytes + varint_bytes(headers.len() as i64);
        for field in header_fields() {
            size += varint_bytes(length(field)) + field.map_or(0, <[u8]>::len);
        }
        put_varint(buffer, size as i32);
        buffer.push(0);
        for field in prefix {
            put_varlong(buffer, field);
        }
        buffer.extend_from_slice(key);
        put_varint(buffer, value_length as i32);
        for part in record.value {
            buffer.extend_from_slice(part);
        }
        put_varint(buffer, headers.len() as i32);
        for field in header_fields() {
            put_varlong(buffer, length(field));
            buffer.extend_from_slice(field.unwrap_or_default());
        }
        self.size = buffer.len();
        self.value_bytes += value_bytes;
        self.created_ns.push(record.created_ns);
    }

    pub(super) fn seal(&mut self, codec: Codec, origin: &Origin) -> Bytes {
        if let Some(prebuilt) = &mut self.prebuilt {
            let records = std::mem::take(&mut prebuilt.records);
            return self.sealed.insert(records).clone();
        }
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
            prebuilt,
            mut created_ns,
            ..
        }: Batch,
    ) {
        let buffer = match prebuilt {
            Some(_) => Some(Vec::new()),
            None => sealed
                .filter(|bytes| bytes.is_unique() && self.bytes < Self::BYTES_MAX)
                .map(Vec::from),
        };
        if let Some(mut bytes) = buffer {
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

/// The length that precedes a field.
fn length(field: Option<&[u8]>) -> i64 {
    field.map_or(-1, |bytes| bytes.len() as i64)
}

fn varint_bytes(value: i64) -> usize {
    let zigzag = ((value << 1) ^ (value >> 63)) as u64;
    (zigzag | 1).ilog2() as usize / 7 + 1
}
