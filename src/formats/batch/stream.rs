//! Reads a batch record by record, for callers that need only times, offsets or a few records.
//!
//! Only the decoder's window is in memory. Snappy, the old formats and zstd frames with a huge window are decompressed as
//! a whole instead. Either counts against the budget for decompression.

use super::budget::{Lease, WhenSpent, lease};
use super::builder::put_record;
use super::compression::{decoder, decoder_bytes};
use super::contents::{Origin, inflate_within};
use super::fault::Fault;
use super::header::{Codec, HEADER_BYTES, Header};
use crate::limits::INFLATED_BYTES_MAX;
use crate::types::{Offset, Timestamp};
use std::io::{BufRead, BufReader, Cursor};

const BUFFER_BYTES: usize = 32 << 10;

/// The records of a batch, up to their end or the first malformed one.
pub struct RecordStream<'a> {
    header: Header,
    source: Box<dyn BufRead + 'a>,
    /// In the decompressed bytes.
    position: usize,
    /// Where the current record ends.
    record_end: usize,
    /// Of the current record.
    timestamp_delta: i64,
    offset_delta: i32,
    _lease: Option<Lease>,
}

impl<'a> RecordStream<'a> {
    /// Waits for memory. `batch` is whole, and begins with `header`.
    ///
    /// # Errors
    /// It cannot be decompressed.
    pub fn open(header: &Header, batch: &'a [u8]) -> Result<Self, Fault> {
        Self::open_within(header, batch, INFLATED_BYTES_MAX, WhenSpent::Wait)
    }

    /// The same with a lower limit for a batch that has to be decompressed as a whole.
    ///
    /// # Errors
    /// It cannot be decompressed within that limit.
    pub fn open_within(
        header: &Header,
        batch: &'a [u8],
        whole_bytes_max: usize,
        when_spent: WhenSpent,
    ) -> Result<Self, Fault> {
        if let Some(codec) = header.codec().filter(|_| !header.is_legacy())
            && let Some(bytes) = decoder_bytes(codec, &batch[HEADER_BYTES..])
        {
            let lease = lease(bytes + BUFFER_BYTES, when_spent);
            let decoder = decoder(codec, &batch[HEADER_BYTES..])?;
            let source = BufReader::with_capacity(BUFFER_BYTES, decoder);
            return Ok(Self::new(*header, Box::new(source), Some(lease)));
        }
        let whole = inflate_within(
            header,
            batch,
            Origin::Log,
            |_| 0,
            whole_bytes_max,
            when_spent,
        )?;
        let source = Box::new(Cursor::new(whole.contents.records));
        Ok(Self::new(whole.contents.header, source, whole.lease))
    }

    fn new(header: Header, source: Box<dyn BufRead + 'a>, lease: Option<Lease>) -> Self {
        RecordStream {
            header,
            source,
            position: 0,
            record_end: 0,
            timestamp_delta: 0,
            offset_delta: 0,
            _lease: lease,
        }
    }

    /// As [`super::Contents::header`].
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The decompressed bytes that it has passed.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The offset and the timestamp of a batch's first record that matches. The batch is decompressed only that far.
    ///
    /// # Errors
    /// As [`RecordStream::next_record`].
    pub fn find(
        header: &Header,
        batch: &[u8],
        matches: impl Fn(Offset, Timestamp) -> bool,
    ) -> Result<Option<(Offset, Timestamp)>, Fault> {
        let mut records = RecordStream::open(header, batch)?;
        while let Some((offset, timestamp)) = records.next_record()? {
            if matches(offset, timestamp) {
                return Ok(Some((offset, timestamp)));
            }
        }
        Ok(None)
    }

    /// Moves to the next record, and returns its offset and timestamp. Call it no more after `None` or an error.
    ///
    /// # Errors
    /// The batch cannot be decompressed that far, or has exceeded [`INFLATED_BYTES_MAX`].
    pub fn next_record(&mut self) -> Result<Option<(Offset, Timestamp)>, Fault> {
        if unless_malformed(self.read_head())?.is_none() {
            return Ok(None);
        }
        let header = &self.header;
        let offset = header
            .base_offset
            .0
            .saturating_add(self.offset_delta.into());
        let timestamp = match header.is_log_append_time() {
            true => header.max_timestamp,
            false => Timestamp(header.base_timestamp.0.wrapping_add(self.timestamp_delta)),
        };
        Ok(Some((Offset(offset), timestamp)))
    }

    /// Appends the current record without its headers, unless it is malformed. Its key and value are truncated to
    /// `bytes_max` together.
    ///
    /// # Errors
    /// As [`RecordStream::next_record`].
    pub fn copy_record(&mut self, into: &mut Vec<u8>, bytes_max: usize) -> Result<(), Fault> {
        let Some(key) = unless_malformed(self.field(bytes_max))? else {
            return Ok(());
        };
        let room = bytes_max - key.as_ref().map_or(0, Vec::len);
        if let Some(value) = unless_malformed(self.field(room))? {
            put_record(
                into,
                &mut Vec::new(),
                self.timestamp_delta,
                self.offset_delta,
                (key.as_deref(), value.as_deref()),
                std::iter::empty(),
            );
        }
        Ok(())
    }

    fn read_head(&mut self) -> Result<(), Fault> {
        let rest = self.record_end.checked_sub(self.position);
        self.consume(rest.ok_or(Fault::RecordLength)?, |_| {})?;
        let length = usize::try_from(self.varint()?).map_err(|_| Fault::RecordLength)?;
        self.record_end = self.position + length;
        // The attributes.
        self.consume(1, |_| {})?;
        self.timestamp_delta = self.varlong()?;
        self.offset_delta = self.varint()?;
        match self.position < self.record_end {
            true => Ok(()),
            false => Err(Fault::RecordLength),
        }
    }

    /// The start of the next key or value.
    fn field(&mut self, bytes_max: usize) -> Result<Option<Vec<u8>>, Fault> {
        let Ok(length) = usize::try_from(self.varint()?) else {
            return Ok(None);
        };
        if self.position + length > self.record_end {
            return Err(Fault::RecordLength);
        }
        let (mut field, kept) = (Vec::new(), length.min(bytes_max));
        self.consume(kept, |part| field.extend_from_slice(part))?;
        self.consume(length - kept, |_| {})?;
        Ok(Some(field))
    }

    fn varint(&mut self) -> Result<i32, Fault> {
        i32::try_from(self.varlong()?).map_err(|_| Fault::Varint)
    }

    fn varlong(&mut self) -> Result<i64, Fault> {
        let (mut value, mut byte) = (0_u64, 0);
        for shift in (0..70).step_by(7) {
            self.consume(1, |part| byte = part[0])?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err(Fault::Varint)
    }

    /// Passes the next `count` bytes to `take`, in parts that are not empty.
    fn consume(&mut self, mut count: usize, mut take: impl FnMut(&[u8])) -> Result<(), Fault> {
        let codec = self.header.codec().unwrap_or(Codec::None);
        while count > 0 {
            let Ok(buffer) = self.source.fill_buf() else {
                return Err(Fault::Undecodable(codec));
            };
            let length = buffer.len().min(count);
            if length == 0 {
                return Err(Fault::RecordsMissing);
            }
            self.position += length;
            if self.position > INFLATED_BYTES_MAX && codec != Codec::None {
                return Err(Fault::TooLargeInflated {
                    max: INFLATED_BYTES_MAX,
                });
            }
            take(&buffer[..length]);
            self.source.consume(length);
            count -= length;
        }
        Ok(())
    }
}

fn unless_malformed<T>(result: Result<T, Fault>) -> Result<Option<T>, Fault> {
    match result {
        Err(fault @ (Fault::Undecodable(_) | Fault::TooLargeInflated { .. })) => Err(fault),
        result => Ok(result.ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::builder::assemble;
    use crate::batch::{Builder, compress, records};
    use crate::types::LeaderEpoch;

    /// Three records from offset 10 on, of which the second is larger than the buffer.
    fn batch(codec: Codec, pack: impl Fn(&[u8]) -> Vec<u8>) -> (Header, Vec<u8>) {
        let mut builder = Builder::new(Offset(10), LeaderEpoch(0));
        builder.push(Timestamp(7), None, None, &[]);
        builder.push(Timestamp(5), Some(b"key"), Some(&[1; 100_000]), &[]);
        builder.push(Timestamp(9), None, Some(b"last"), &[(b"name", None)]);
        let plain = builder.finish();
        let mut header = Header::find(&plain).unwrap();
        header.attributes |= codec as i16;
        let batch = assemble(header, &pack(&plain[HEADER_BYTES..]));
        (Header::find(&batch).unwrap(), batch)
    }

    #[test]
    fn every_codec_yields_the_same_times_and_copies() {
        use Codec::{Gzip, Lz4, Snappy, Zstd};
        for codec in [Codec::None, Gzip, Snappy, Lz4, Zstd] {
            let (header, batch) = batch(codec, |plain| match codec {
                Gzip | Zstd => plain
                    .chunks(999)
                    .flat_map(|it| compress(codec, it))
                    .collect(),
                _ => compress(codec, plain),
            });
            let mut stream = RecordStream::open(&header, &batch).unwrap();
            let (mut seen, mut copies) = (Vec::new(), Vec::new());
            while let Some((offset, timestamp)) = stream.next_record().unwrap() {
                seen.push((offset.0, timestamp.0));
                if offset.0 > 10 {
                    stream.copy_record(&mut copies, 5).unwrap();
                }
            }
            assert_eq!(seen, [(10, 7), (11, 5), (12, 9)], "{codec:?}");
            let copies: Vec<_> = records(&copies).map(Result::unwrap).collect();
            assert_eq!(copies[0].key.unwrap(), b"key");
            assert_eq!(copies[0].value.unwrap(), [1, 1]);
            assert_eq!(copies[1].value.unwrap(), b"last");
            assert_eq!(header.offset_of(&copies[1]), Offset(12));
        }
    }

    #[test]
    fn a_truncated_frame_is_an_error_and_a_truncated_record_the_end() {
        let count = |(header, batch): (Header, Vec<u8>)| -> Result<u32, Fault> {
            let (mut stream, mut count) = (RecordStream::open(&header, &batch)?, 0);
            while stream.next_record()?.is_some() {
                count += 1;
            }
            Ok(count)
        };
        for codec in [Codec::Gzip, Codec::Zstd] {
            let frame = batch(codec, |plain| compress(codec, plain)[..20].to_vec());
            assert_eq!(count(frame), Err(Fault::Undecodable(codec)));
            let record = batch(codec, |plain| compress(codec, &plain[..9]));
            assert_eq!(count(record), Ok(1));
        }
    }
}
