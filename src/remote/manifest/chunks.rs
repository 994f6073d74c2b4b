//! Compressed segments: the list of their chunks' sizes, and a sink that decompresses chunks as they arrive.

use crate::Manifest;
use base64::Engine;
use std::io::{self, Read, Write};
use std::ops::Range;
use zstd::stream::raw::{DParameter, Decoder, Operation};

/// The most chunks of a compressed segment: 2 GiB in chunks of 1 KiB. The plugin advises 4 MiB.
const CHUNKS_MAX: u64 = 2 << 20;

/// The window that any chunk may have: 8 MiB, as with every level up to 19.
const WINDOW_LOG: u32 = 23;

/// zstd's largest block.
const OUTPUT_BYTES: usize = 128 << 10;

/// Where each of `count` chunks ends in the object.
///
/// The text is base64 of zstd of: the count; if it exceeds 1, the smallest size, the bytes per difference, and the
/// difference to the smallest for all but the last chunk; the last size.
pub(crate) fn decode_ends(text: &str, count: u64) -> Option<Box<[u64]>> {
    fn take(bytes: &mut &[u8], width: usize) -> Option<u64> {
        let field = bytes.split_off(..width)?;
        Some(
            field
                .iter()
                .fold(0, |value, &byte| value << 8 | u64::from(byte)),
        )
    }
    if count > CHUNKS_MAX {
        return None;
    }
    let frame = base64::engine::general_purpose::STANDARD
        .decode(text)
        .ok()?;
    let mut decoded = Vec::new();
    let decoder = zstd::stream::read::Decoder::with_buffer(&frame[..]).ok()?;
    decoder
        .take(4 * count + 10)
        .read_to_end(&mut decoded)
        .ok()?;
    let bytes = &mut &decoded[..];
    if take(bytes, 4)? != count {
        return None;
    }
    let mut ends = Vec::new();
    let mut end = 0;
    if count > 1 {
        let smallest = take(bytes, 4)?;
        let width = take(bytes, 1).filter(|width| (1..=4).contains(width))?;
        for _ in 1..count {
            end += smallest + take(bytes, width as usize)?;
            ends.push(end);
        }
    }
    if count > 0 {
        ends.push(end + take(bytes, 4)?);
    }
    let none_is_empty = ends.first() != Some(&0) && ends.is_sorted_by(|a, b| a < b);
    (bytes.is_empty() && none_is_empty).then(|| ends.into())
}

/// Takes the stored bytes of whole chunks, and passes on a range of the original bytes.
pub(crate) struct Decompressor<'a> {
    manifest: &'a Manifest,
    ends: &'a [u64],
    wanted: Range<u64>,
    sink: &'a mut dyn Write,
    decoder: Decoder<'static>,
    output: Vec<u8>,
    chunk: usize,
    /// The next position in the object.
    stored: u64,
    /// The next position in the original file.
    original: u64,
    /// Why the chunks are invalid, once a write has failed for that reason.
    pub(crate) damage: Option<String>,
}

impl<'a> Decompressor<'a> {
    /// `wanted` is not empty and lies within the segment.
    pub(crate) fn new(
        manifest: &'a Manifest,
        ends: &'a [u64],
        wanted: Range<u64>,
        sink: &'a mut dyn Write,
    ) -> io::Result<Self> {
        let chunk = (wanted.start / manifest.chunk_size()) as usize;
        // A frame announces its window, and the decoder would allocate up to 128 MiB for it.
        let chunk_log = manifest.chunk_size().min(1 << 26).ilog2() + 1;
        let mut decoder = Decoder::new()?;
        decoder.set_parameter(DParameter::WindowLogMax(chunk_log.max(WINDOW_LOG)))?;
        Ok(Decompressor {
            manifest,
            ends,
            wanted,
            sink,
            decoder,
            output: vec![0; OUTPUT_BYTES],
            chunk,
            stored: chunk.checked_sub(1).map_or(0, |previous| ends[previous]),
            original: chunk as u64 * manifest.chunk_size(),
            damage: None,
        })
    }

    /// The bytes of the object that remain to be written.
    pub(crate) fn stored_range(&self) -> Range<u64> {
        self.stored..self.ends[((self.wanted.end - 1) / self.manifest.chunk_size()) as usize]
    }

    fn damaged(&mut self, why: &str) -> io::Error {
        self.damage = Some(format!("chunk {} {why}", self.chunk));
        io::ErrorKind::InvalidData.into()
    }
}

impl Write for Decompressor<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(&stored_end) = self.ends.get(self.chunk) else {
            return Err(self.damaged("is not in the manifest"));
        };
        let original_end =
            ((self.chunk as u64 + 1) * self.manifest.chunk_size()).min(self.manifest.size());
        let length = (stored_end - self.stored).min(bytes.len() as u64) as usize;
        let mut input = &bytes[..length];
        let is_frame_complete = loop {
            let status = match self.decoder.run_on_buffers(input, &mut self.output) {
                Ok(status) => status,
                Err(error) => return Err(self.damaged(&format!("cannot be decompressed: {error}"))),
            };
            input = &input[status.bytes_read..];
            let (start, end) = (self.original, self.original + status.bytes_written as u64);
            if end > original_end {
                return Err(self.damaged("is longer than the manifest says"));
            }
            let position = |position: u64| (position.clamp(start, end) - start) as usize;
            self.sink
                .write_all(&self.output[position(self.wanted.start)..position(self.wanted.end)])?;
            self.original = end;
            if input.is_empty() && (status.remaining == 0 || status.bytes_written < OUTPUT_BYTES) {
                break status.remaining == 0;
            }
        };
        self.stored += length as u64;
        if self.stored == stored_end {
            if !is_frame_complete || self.original != original_end {
                return Err(self.damaged("is shorter than the manifest says"));
            }
            self.chunk += 1;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}
