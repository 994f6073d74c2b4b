//! The compressed frames that a producer may send: those that Kafka's Java readers decode.
//!
//! The codecs' own libraries read more. A batch that only they can read would stop every Java consumer of its partition.
//! Stored batches are read without these restrictions.

use super::compression::{
    LZ4_MAGIC, XERIAL_HEADER, XERIAL_MAGIC, ZSTD_MAGIC, decoder, decompress_into, read_within,
    zstd_window_of,
};
use super::fault::Fault;
use super::header::Codec;

/// The bytes that [`check_opening`] reads: a magic number, flags and a descriptor.
pub(super) const OPENING_BYTES: usize = 6;

/// The default limit of libzstd's streaming decoder, which Java uses.
const ZSTD_WINDOW_MAX: u64 = 128 << 20;
const ZSTD_SINGLE_SEGMENT: u8 = 0x20;

const LZ4_INDEPENDENT_BLOCKS: u8 = 0x20;
const LZ4_BLOCK_CHECKSUMS: u8 = 0x10;
const LZ4_CONTENT_SIZE: u8 = 0x08;
const LZ4_DICTIONARY: u8 = 0x01;
/// In a block's length, for a block that is not compressed.
const LZ4_STORED: u32 = 1 << 31;

/// Refuses what the first bytes of compressed records already show to be unreadable.
pub(super) fn check_opening(codec: Codec, opening: &[u8; OPENING_BYTES]) -> Result<(), Fault> {
    let [.., flags, descriptor] = *opening;
    let unsupported = match codec {
        Codec::Lz4 if !opening.starts_with(&LZ4_MAGIC) || flags & LZ4_DICTIONARY != 0 => {
            return Err(Fault::Undecodable(codec));
        }
        Codec::Lz4 if flags & LZ4_INDEPENDENT_BLOCKS == 0 => "lz4 blocks that depend on each other",
        Codec::Zstd
            if opening.starts_with(&ZSTD_MAGIC)
                && flags & ZSTD_SINGLE_SEGMENT == 0
                && zstd_window_of(descriptor) > ZSTD_WINDOW_MAX =>
        {
            "a zstd window of more than 128 MiB"
        }
        _ => return Ok(()),
    };
    Err(Fault::UnsupportedFrame(unsupported))
}

/// [`decompress_into`] for a producer's records, whose opening has passed. For zstd, it needs as much memory again as the
/// result has.
pub(super) fn decompress_produced(
    codec: Codec,
    bytes: &[u8],
    limit: usize,
    capacity: usize,
) -> Result<Vec<u8>, Fault> {
    match codec {
        // Only the streaming decoder holds blocks and matches to the frame's window.
        Codec::Zstd => {
            let mut out = Vec::with_capacity(capacity);
            read_within(codec, decoder(codec, bytes)?, &mut out, limit)?;
            Ok(out)
        }
        Codec::Lz4 if lz4_continues_after_empty_block(bytes) == Some(true) => Err(
            Fault::UnsupportedFrame("records that follow an empty lz4 block"),
        ),
        Codec::Snappy if snappy_has_outdated_stream(bytes) == Some(true) => Err(
            Fault::UnsupportedFrame("a further snappy stream of a version below 1"),
        ),
        _ => decompress_into(codec, bytes, limit, capacity),
    }
}

/// Java takes an empty block for the end of the frame. `None` if the frame is cut off.
fn lz4_continues_after_empty_block(frame: &[u8]) -> Option<bool> {
    let flags = *frame.get(LZ4_MAGIC.len())?;
    let bytes_if = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // The descriptor ends with a checksum of one byte.
    let mut rest = frame.get(OPENING_BYTES + bytes_if(LZ4_CONTENT_SIZE, 8) + 1..)?;
    let mut has_ended = false;
    loop {
        let (length, after) = rest.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        // A compressed block of one byte is a token without literals.
        let is_empty = length == LZ4_STORED || length == 1;
        if length == 0 || has_ended && !is_empty {
            return Some(length != 0);
        }
        has_ended |= is_empty;
        let size = (length & !LZ4_STORED) as usize + bytes_if(LZ4_BLOCK_CHECKSUMS, 4);
        rest = after.get(size..)?;
    }
}

/// Java checks the version of every stream but the first. `None` if the bytes are not in xerial's framing.
fn snappy_has_outdated_stream(bytes: &[u8]) -> Option<bool> {
    bytes.starts_with(&XERIAL_MAGIC).then_some(())?;
    let mut rest = bytes.get(XERIAL_HEADER.len()..)?;
    while let Some((length, after)) = rest.split_first_chunk() {
        rest = match rest.strip_prefix(&XERIAL_MAGIC) {
            Some(version) if i32::from_be_bytes(*version.first_chunk()?) < 1 => return Some(true),
            Some(_) => rest.get(XERIAL_HEADER.len()..)?,
            None => after.get(u32::from_be_bytes(*length) as usize..)?,
        };
    }
    Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &[u8] = b"abcdefgh";

    /// How many bytes the frame becomes, if it is accepted. The expected results are those of kafka-clients 4.4.
    fn accepted(codec: Codec, parts: &[&[u8]]) -> Option<usize> {
        let frame = parts.concat();
        check_opening(codec, frame.first_chunk().unwrap()).ok()?;
        let plain = decompress_produced(codec, &frame, 1 << 20, 0).ok()?;
        assert_eq!(decompress_into(codec, &frame, 1 << 20, 0).unwrap(), plain);
        Some(plain.len())
    }

    #[test]
    fn zstd_frames_keep_to_a_window_of_at_most_128_mib() {
        let frame = |window: u8, kind: usize, size: usize, content: &[u8]| {
            let block = (size << 3 | kind << 1 | 1).to_le_bytes();
            [&ZSTD_MAGIC[..], &[0, window], &block[..3], content].concat()
        };
        let stored = |window, content: &[u8]| frame(window, 0, content.len(), content);
        let zstd = |parts: &[&[u8]]| accepted(Codec::Zstd, parts);
        let (small, widest, too_wide) = (stored(0, TEXT), stored(0x88, TEXT), stored(0x89, TEXT));
        let skippable = b"\x50\x2a\x4d\x18\x01\0\0\0x";
        assert_eq!(zstd(&[&widest]), Some(8));
        assert_eq!(zstd(&[skippable, &small, &small, skippable]), Some(16));
        assert_eq!(zstd(&[&too_wide]), None);
        assert_eq!(zstd(&[&small, &too_wide]), None);
        assert_eq!(zstd(&[&stored(0, &[0; 2000])]), None);
        assert_eq!(zstd(&[&frame(0x50, 1, 200_000, b"a")]), None);
        assert_eq!(zstd(&[&small, b"x"]), None);
        let stored_earlier = decompress_into(Codec::Zstd, &too_wide, 100, 0);
        assert_eq!(stored_earlier.as_deref(), Ok(TEXT));
    }

    #[test]
    fn lz4_frames_have_the_current_format_and_blocks_that_liblz4_reads() {
        const OPENING: &[u8] = b"\x04\x22\x4d\x18\x60\x40\x82";
        const END: &[u8] = &[0; 4];
        let block = |flag: u32, content: &[u8]| {
            [&(content.len() as u32 | flag).to_le_bytes()[..], content].concat()
        };
        let ending_with = |literals: u8| {
            let last = vec![b'z'; literals.into()];
            block(0, &[b"\x84", TEXT, &[8, 0, literals << 4], &last].concat())
        };
        let lz4 = |parts: &[&[u8]]| accepted(Codec::Lz4, parts);
        let text = block(LZ4_STORED, TEXT);
        assert_eq!(lz4(&[OPENING, &text, END, b"behind"]), Some(8));
        assert_eq!(lz4(&[OPENING, &text]), None);
        assert_eq!(lz4(&[OPENING, &ending_with(5), END]), Some(21));
        assert_eq!(lz4(&[OPENING, &ending_with(4), END]), None);
        for empty in [block(LZ4_STORED, b""), block(0, &[0])] {
            assert_eq!(lz4(&[OPENING, &text, &empty, END]), Some(8));
            assert_eq!(lz4(&[OPENING, &text, &empty, &text, END]), None);
        }
        let legacy = [b"\x02\x21\x4c\x18", &ending_with(5)[..]].concat();
        assert_eq!(lz4(&[&legacy]), None);
        assert!(decompress_into(Codec::Lz4, &legacy, 100, 0).is_ok());
    }

    #[test]
    fn only_the_first_snappy_stream_may_have_any_version() {
        let raw = [b"\x08\x1c", TEXT].concat();
        let stream = |version: u8| {
            let fields = [0, 0, 0, version, 0, 0, 0, 1, 0, 0, 0, 10];
            [&XERIAL_MAGIC[..], &fields, &raw].concat()
        };
        let snappy = |parts: &[&[u8]]| accepted(Codec::Snappy, parts);
        assert_eq!(snappy(&[&raw]), Some(8));
        assert_eq!(snappy(&[&stream(0), &stream(1)]), Some(16));
        assert_eq!(snappy(&[&stream(1), &stream(0)]), None);
    }
}
