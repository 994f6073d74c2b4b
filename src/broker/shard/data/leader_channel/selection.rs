//! Takes a few records out of fetched batches, without decompressing more than it must.

use crate::batch::{self, Fault, Header};
use crate::mail::Selection;
use crate::types::Offset;
use millstream_formats::internal::RecordStream;
use std::io;

/// The whole batches at the start of `bytes`, each with its selected records. Every selected record before the end of the
/// last batch is among them, if it exists. A damaged batch is an error only if it is the first.
pub(crate) fn select_records(
    bytes: &[u8],
    selection: &Selection,
    decoded_bytes_max: usize,
) -> io::Result<Vec<(Header, bytes::Bytes)>> {
    let (mut batches, mut size, mut decoded) = (Vec::new(), 0, 0);
    for (position, header) in batch::scan(bytes) {
        let whole = &bytes[position..position + header.size()];
        let (header, records) = match select(&header, whole, selection, size, &mut decoded) {
            Ok(selected) => selected,
            Err(fault) if batches.is_empty() => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    fault.to_string(),
                ));
            }
            Err(_) => break,
        };
        size += records.len();
        batches.push((header, records.into()));
        if size >= selection.bytes_max
            || decoded > decoded_bytes_max
            || selection.offsets.last() <= Some(&header.last_offset())
        {
            break;
        }
    }
    Ok(batches)
}

/// `size` is that of the records which were selected before. `decoded` counts the bytes that are decompressed.
fn select(
    header: &Header,
    whole: &[u8],
    selection: &Selection,
    size: usize,
    decoded: &mut usize,
) -> Result<(Header, Vec<u8>), Fault> {
    batch::verify(whole)?;
    let offsets = &selection.offsets;
    let offsets = &offsets[..offsets.partition_point(|it| *it <= header.last_offset())];
    let mut records = Vec::new();
    // An old message tells only its last offset.
    let is_inside = |last: &&Offset| **last >= header.base_offset || header.is_legacy();
    let Some(&last) = offsets.last().filter(is_inside) else {
        return Ok((*header, records));
    };
    let mut stream = RecordStream::open(header, whole)?;
    let mut header = *stream.header();
    while let Some((offset, _)) = stream.next_record()? {
        if offsets.binary_search(&offset).is_ok() {
            stream.copy_record(&mut records, selection.bytes_max)?;
            if size + records.len() >= selection.bytes_max {
                // Only a record that lies about its offset precedes its batch.
                header.last_offset_delta = (offset.0 - header.base_offset.0).max(0) as i32;
                break;
            }
        }
        if offset >= last {
            break;
        }
    }
    *decoded += stream.position();
    Ok((header, records))
}
