//! The staging journal's format: the blocks of [`block`], whose checksum covers only the entries' headers.
//!
//! The entries hold batches, which have checksums of their own. Recovery checks those after a replay, as it checks
//! everything beyond the recovery point.

use super::super::block::{self, BLOCK_BYTES, CRC_BYTES, ENTRY_HEADER_BYTES, Entry};
use super::super::marker::MarkerId;
use crate::batch::crc32c;
use crate::types::Offset;
use bytes::{Buf, BytesMut};

/// The most by which so many chunks, with so many bytes in all, lengthen the finished pages of a writer beyond
/// [`PageWriter::len`].
#[inline]
pub(crate) fn space_for(chunks: usize, bytes: usize) -> usize {
    let entries = bytes + chunks * ENTRY_HEADER_BYTES;
    // Each page takes a checksum, and loses at most one header to a split or to padding.
    entries + entries / 128 + BLOCK_BYTES + CRC_BYTES + ENTRY_HEADER_BYTES
}

/// Builds the pages of one write.
#[derive(Default)]
pub(crate) struct PageWriter {
    pages: BytesMut,
    /// The end of the last page, which is still open, and the headers in it.
    page_end: usize,
    headers: Vec<u8>,
}

impl PageWriter {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.pages.len()
    }

    #[inline]
    pub(in crate::store) fn push(
        &mut self,
        marker: MarkerId,
        segment: Offset,
        mut position: u32,
        mut bytes: &[u8],
    ) {
        while !bytes.is_empty() {
            let room = (self.page_end - self.pages.len()).saturating_sub(ENTRY_HEADER_BYTES);
            if room == 0 {
                self.next_page();
                continue;
            }
            let (part, rest) = bytes.split_at(room.min(bytes.len()));
            let entry = Entry {
                marker,
                segment,
                position,
                bytes: part,
            };
            let header = entry.header();
            self.headers.extend_from_slice(&header);
            self.pages.extend_from_slice(&header);
            self.pages.extend_from_slice(part);
            position += part.len() as u32;
            bytes = rest;
        }
    }

    /// Returns whole pages, and goes on in the memory of `spare`.
    pub(crate) fn finish(&mut self, mut spare: BytesMut) -> BytesMut {
        self.close_page();
        self.page_end = 0;
        spare.clear();
        std::mem::replace(&mut self.pages, spare)
    }

    fn next_page(&mut self) {
        self.close_page();
        self.pages.extend_from_slice(&[0; CRC_BYTES]);
        self.page_end += BLOCK_BYTES;
    }

    fn close_page(&mut self) {
        if let Some(start) = self.page_end.checked_sub(BLOCK_BYTES) {
            self.pages.resize(self.page_end, 0);
            let crc = crc32c(&self.headers).to_be_bytes();
            self.pages[start..start + CRC_BYTES].copy_from_slice(&crc);
            self.headers.clear();
        }
    }
}

/// The entries of a page; `None` if it is torn or a header is corrupt.
pub(super) fn entries(mut page: &[u8]) -> Option<impl Iterator<Item = Entry<'_>>> {
    let crc = page.try_get_u32().ok()?;
    let headers: Vec<u8> = block::parse(page).flat_map(|it| it.header()).collect();
    (crc32c(&headers) == crc).then(|| block::parse(page))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(chunks: &[&[u8]]) -> BytesMut {
        let mut writer = PageWriter::default();
        for (id, bytes) in (0..).zip(chunks) {
            let before = writer.len() + space_for(1, bytes.len());
            writer.push(MarkerId(id), Offset(7), 100, bytes);
            assert!(writer.page_end <= before, "{} bytes", bytes.len());
        }
        writer.finish(BytesMut::new())
    }

    #[test]
    fn chunks_round_trip_within_their_estimate_wherever_a_page_ends() {
        let content: Vec<u8> = (0..17_000).map(|at| (at % 251) as u8).collect();
        for length in (1..70).chain(4000..4100).chain(16_250..16_400) {
            let chunks = [&content[..length], &content[..1], &content[..length]];
            let pages = encode(&chunks);
            assert_eq!(pages.len() % BLOCK_BYTES, 0);
            let mut decoded = [Vec::new(), Vec::new(), Vec::new()];
            for entry in pages
                .chunks(BLOCK_BYTES)
                .flat_map(|it| entries(it).unwrap())
            {
                let chunk = &mut decoded[entry.marker.0 as usize];
                assert_eq!(entry.position as usize, 100 + chunk.len());
                chunk.extend_from_slice(entry.bytes);
            }
            assert_eq!(decoded, chunks);
        }
    }

    #[test]
    fn page_with_a_corrupt_header_is_rejected() {
        let page = encode(&[b"records"]);
        for at in 0..CRC_BYTES + ENTRY_HEADER_BYTES {
            let mut corrupt = page.clone();
            corrupt[at] ^= 1;
            assert!(entries(&corrupt).is_none(), "{at}");
        }
        assert_eq!(entries(&[0; BLOCK_BYTES]).unwrap().count(), 0);
    }
}
