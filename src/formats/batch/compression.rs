//! The four codecs, in the framings that Kafka's clients write and read.
//!
//! Decompression is bounded: what a batch claims to become is never allocated before it has become
//! it, and nothing grows beyond the caller's limit.

use super::fault::Fault;
use super::header::Codec;
use flate2::bufread::GzDecoder;
use std::borrow::Cow;
use std::io::{Read, Write};
use zstd::zstd_safe;
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall;

/// xerial's magic: what Java's SnappyOutputStream opens a stream with.
pub(super) const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// xerial's header: magic, version and lowest compatible version, both 1.
pub(super) const XERIAL_HEADER: [u8; 16] = [
    0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1,
];
/// Bytes of a block before compression: Java's default, which other readers expect at most.
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// The most that snappy makes of one byte: a 3-byte copy gives at most 64.
const SNAPPY_RATIO_MAX: usize = 32;
/// The most that a zstd block becomes (RFC 8878, 3.1.1.2.4: `Block_Maximum_Size`).
const ZSTD_BLOCK_BYTES_MAX: usize = 128 * 1024;
/// The fewest bytes of a zstd block that becomes anything: its header, and the byte that it repeats.
const ZSTD_BLOCK_PACKED_BYTES_MIN: usize = 4;
/// What a gzip member opens with (RFC 1952).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
pub(super) const ZSTD_MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();
pub(super) const LZ4_MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
/// The largest window with which zstd is streamed: that of every level up to 19.
const ZSTD_STREAM_WINDOW_MAX: usize = 8 << 20;
/// The blocks of LZ4's first frame format, which does not announce their size.
const LZ4_LEGACY_BLOCK_BYTES: usize = 8 << 20;
/// Bounds the tables and buffers of any decoder, without its window. zstd's are the largest.
const DECODER_STATE_BYTES: usize = 512 * 1024;
/// Room for decompressed bytes to begin with.
const ROOM_BYTES: usize = 64 * 1024;

/// What `bytes` become. `limit` is the most bytes that the result may have.
///
/// # Errors
/// [`Fault::Undecodable`] and [`Fault::TooLargeInflated`].
pub fn decompress(codec: Codec, bytes: &[u8], limit: usize) -> Result<Vec<u8>, Fault> {
    decompress_into(codec, bytes, limit, 0)
}

/// The same into a buffer that has `capacity` bytes from the start.
pub(super) fn decompress_into(
    codec: Codec,
    bytes: &[u8],
    limit: usize,
    capacity: usize,
) -> Result<Vec<u8>, Fault> {
    match codec {
        Codec::None if bytes.len() > limit => Err(Fault::TooLargeInflated { max: limit }),
        Codec::None => Ok(bytes.to_vec()),
        Codec::Gzip | Codec::Lz4 => {
            let mut out = Vec::with_capacity(capacity);
            read_within(codec, decoder(codec, bytes)?, &mut out, limit)?;
            Ok(out)
        }
        Codec::Snappy => unsnappy(bytes, Vec::with_capacity(capacity), limit),
        Codec::Zstd => unzstd(bytes, limit, capacity),
    }
}

/// Decompresses `bytes` as they are read. They end with the first read that returns nothing.
pub(super) fn decoder(codec: Codec, bytes: &[u8]) -> Result<Box<dyn Read + '_>, Fault> {
    let undecodable = Fault::Undecodable(codec);
    Ok(match codec {
        Codec::None => Box::new(bytes),
        Codec::Gzip => Box::new(GzipMembers(GzDecoder::new(bytes))),
        Codec::Lz4 if bytes.starts_with(&LZ4_MAGIC) => {
            let decoder = lz4::Decoder::new(bytes).map_err(|_| undecodable)?;
            Box::new(Lz4Frame(Some(decoder)))
        }
        // liblz4 does not read the first frame format.
        Codec::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(bytes)),
        Codec::Zstd => Box::new(zstd::Decoder::with_buffer(bytes).map_err(|_| undecodable)?),
        Codec::Snappy => return Err(undecodable),
    })
}

/// The memory of the [`decoder`] for `bytes`. `None` if they are not to be read that way.
pub(super) fn decoder_bytes(codec: Codec, bytes: &[u8]) -> Option<usize> {
    let window = match codec {
        Codec::None | Codec::Snappy => return None,
        Codec::Gzip => 0,
        // One block as it was read, and two decompressed ones.
        Codec::Lz4 => 3 * lz4_block_bytes(bytes),
        Codec::Zstd => zstd_window(bytes).filter(|window| *window <= ZSTD_STREAM_WINDOW_MAX)?,
    };
    Some(window + DECODER_STATE_BYTES)
}

/// The memory that [`decompress`] needs besides its result.
pub(super) fn scratch_bytes(codec: Codec, bytes: &[u8]) -> usize {
    match codec {
        Codec::Lz4 => 3 * lz4_block_bytes(bytes) + DECODER_STATE_BYTES,
        _ => DECODER_STATE_BYTES,
    }
}

/// The largest block that a frame announces.
fn lz4_block_bytes(frame: &[u8]) -> usize {
    match frame.strip_prefix(&LZ4_MAGIC) {
        Some([_flags, descriptor, ..]) => 1 << (8 + 2 * (descriptor >> 4 & 7)),
        _ => LZ4_LEGACY_BLOCK_BYTES,
    }
}

/// The largest window of these frames (RFC 8878, 3.1.1.1.2). `None` unless they are all ordinary frames.
fn zstd_window(mut frames: &[u8]) -> Option<usize> {
    const SINGLE_SEGMENT: u8 = 0x20;
    let mut largest = None;
    while !frames.is_empty() {
        let [flags, descriptor] = *frames.strip_prefix(&ZSTD_MAGIC)?.first_chunk()?;
        let window = match flags & SINGLE_SEGMENT {
            0 => zstd_window_of(descriptor),
            _ => zstd_safe::get_frame_content_size(frames).ok()??,
        };
        largest = largest.max(Some(usize::try_from(window).ok()?));
        frames = frames.get(zstd_safe::find_frame_compressed_size(frames).ok()?..)?;
    }
    largest
}

/// The window that a frame's descriptor announces.
pub(super) fn zstd_window_of(descriptor: u8) -> u64 {
    (8 + u64::from(descriptor & 7)) << (7 + (descriptor >> 3))
}

/// Java's LZ4 frames within messages of format 0 have a wrong checksum of the frame's description: it
/// covers the magic, too. Returns the frame with the right one, which decoders check.
pub(super) fn mend_lz4_checksum(frame: &[u8]) -> Cow<'_, [u8]> {
    const CONTENT_SIZE: u8 = 0x08;
    const DICTIONARY: u8 = 0x01;
    let Some(flags) = frame.get(LZ4_MAGIC.len()) else {
        return Cow::Borrowed(frame);
    };
    let size = if flags & CONTENT_SIZE == 0 { 0 } else { 8 };
    let dictionary = if flags & DICTIONARY == 0 { 0 } else { 4 };
    let end = LZ4_MAGIC.len() + 2 + size + dictionary;
    if frame.len() <= end {
        return Cow::Borrowed(frame);
    }
    let mut corrected = frame.to_vec();
    corrected[end] = (xxh32_of_few(&frame[LZ4_MAGIC.len()..end]) >> 8) as u8;
    Cow::Owned(corrected)
}

/// xxHash, 32 bits, seed 0, of fewer than 16 bytes.
fn xxh32_of_few(bytes: &[u8]) -> u32 {
    const PRIMES: [u32; 5] = [
        0x9e37_79b1,
        0x85eb_ca77,
        0xc2b2_ae3d,
        0x27d4_eb2f,
        0x1656_67b1,
    ];
    debug_assert!(bytes.len() < 16);
    let mut hash = PRIMES[4].wrapping_add(bytes.len() as u32);
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        let word = u32::from_le_bytes(*word);
        hash = hash.wrapping_add(word.wrapping_mul(PRIMES[2]));
        hash = hash.rotate_left(17).wrapping_mul(PRIMES[3]);
    }
    for byte in rest {
        hash = hash.wrapping_add(u32::from(*byte).wrapping_mul(PRIMES[4]));
        hash = hash.rotate_left(11).wrapping_mul(PRIMES[0]);
    }
    hash = (hash ^ hash >> 15).wrapping_mul(PRIMES[1]);
    hash = (hash ^ hash >> 13).wrapping_mul(PRIMES[2]);
    hash ^ hash >> 16
}

/// How records are to be compressed: a topic's `compression.type` and `compression.*.level`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Target {
    /// The codec.
    pub codec: Codec,
    /// Its level, in its own scale; snappy has none.
    pub level: i32,
}

impl Target {
    /// The codec at the level that Kafka's producers and brokers take by default (KIP-390).
    pub const fn new(codec: Codec) -> Target {
        let level = match codec {
            Codec::None | Codec::Snappy => 0,
            Codec::Gzip => GZIP_LEVEL_DEFAULT,
            Codec::Lz4 => LZ4_LEVEL_DEFAULT,
            Codec::Zstd => zstd::DEFAULT_COMPRESSION_LEVEL,
        };
        Target { codec, level }
    }

    /// Bounds the compressor's tables for an input of so many bytes.
    pub(super) fn table_bytes(self, input: usize) -> usize {
        let most = match (self.codec, self.level) {
            (Codec::Zstd, 13..) => 128 << 20,
            (Codec::Zstd, 10..) => 48 << 20,
            (Codec::Zstd, 4..) => 16 << 20,
            _ => 2 << 20,
        };
        input.saturating_mul(32).min(most)
    }
}

/// zlib's own default.
const GZIP_LEVEL_DEFAULT: i32 = -1;
/// Stands for lz4's fast compressor; any other level for the thorough one.
const LZ4_LEVEL_DEFAULT: i32 = 9;

/// `bytes` compressed, at Kafka's default levels (gzip 6, lz4's fast one, zstd 3).
pub fn compress(codec: Codec, bytes: &[u8]) -> Vec<u8> {
    compress_to(Target::new(codec), bytes)
}

/// `bytes` compressed.
pub fn compress_to(target: Target, bytes: &[u8]) -> Vec<u8> {
    const MEMORY: &str = "writing to memory does not fail";
    match target.codec {
        Codec::None => bytes.to_vec(),
        Codec::Gzip => {
            let level = u32::try_from(target.level).unwrap_or(6);
            let level = flate2::Compression::new(level.min(9));
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
            encoder.write_all(bytes).expect(MEMORY);
            encoder.finish().expect(MEMORY)
        }
        Codec::Snappy => snappy(bytes),
        // Kafka's own: independent blocks of 64 KiB, no content size, no checksum of the content.
        Codec::Lz4 if target.level != LZ4_LEVEL_DEFAULT => {
            let mut encoder = lz4::EncoderBuilder::new()
                .level(u32::try_from(target.level).unwrap_or(1))
                .block_size(lz4::BlockSize::Max64KB)
                .block_mode(lz4::BlockMode::Independent)
                .checksum(lz4::ContentChecksum::NoChecksum)
                .build(Vec::new())
                .expect("lz4 has memory");
            encoder.write_all(bytes).expect(MEMORY);
            let (bytes, result) = encoder.finish();
            result.expect(MEMORY);
            bytes
        }
        Codec::Lz4 => {
            let info = lz4_flex::frame::FrameInfo::new()
                .block_size(lz4_flex::frame::BlockSize::Max64KB)
                .block_mode(lz4_flex::frame::BlockMode::Independent);
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(bytes).expect(MEMORY);
            encoder.finish().expect(MEMORY)
        }
        Codec::Zstd => {
            // The tables of higher levels grow with such an input, to 640 MiB.
            let level = match bytes.len() > ZSTD_STREAM_WINDOW_MAX {
                true => target.level.min(19),
                false => target.level,
            };
            zstd::bulk::compress(bytes, level).expect("the destination has room for the worst case")
        }
    }
}

/// Reads to the end, or to one byte beyond what `limit` leaves.
pub(super) fn read_within(
    codec: Codec,
    from: impl Read,
    out: &mut Vec<u8>,
    limit: usize,
) -> Result<(), Fault> {
    let room = (limit - out.len()) as u64;
    from.take(room.saturating_add(1))
        .read_to_end(out)
        .map_err(|_| Fault::Undecodable(codec))?;
    if out.len() > limit {
        return Err(Fault::TooLargeInflated { max: limit });
    }
    Ok(())
}

/// One gzip member after the other; what follows the last and is none is ignored, as Java does.
struct GzipMembers<'a>(GzDecoder<&'a [u8]>);

impl Read for GzipMembers<'_> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        loop {
            let count = self.0.read(into)?;
            let rest = *self.0.get_ref();
            if count > 0 || into.is_empty() || !rest.starts_with(&GZIP_MAGIC) {
                return Ok(count);
            }
            self.0 = GzDecoder::new(rest);
        }
    }
}

/// One frame, decoded by liblz4 as in Java and librdkafka. Other decoders accept blocks that it refuses.
struct Lz4Frame<'a>(Option<lz4::Decoder<&'a [u8]>>);

impl Read for Lz4Frame<'_> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let count = self.0.as_mut().map_or(Ok(0), |it| it.read(into))?;
        let ended = self.0.take_if(|_| count == 0 && !into.is_empty());
        match ended.is_some_and(|it| it.finish().1.is_err()) {
            true => Err(std::io::ErrorKind::UnexpectedEof.into()),
            false => Ok(count),
        }
    }
}

fn unzstd(bytes: &[u8], limit: usize, capacity: usize) -> Result<Vec<u8>, Fault> {
    // In one call, into a buffer that grows: a stream would hold a window as large as the frame
    // claims to need (128 MiB), whatever it contains.
    let undecodable = |_| Fault::Undecodable(Codec::Zstd);
    let mut decoder = zstd::bulk::Decompressor::new().map_err(undecodable)?;
    // The library calls the room too small for some frames that no room would be large enough for.
    let blocks_max = bytes.len().div_ceil(ZSTD_BLOCK_PACKED_BYTES_MIN);
    let most = blocks_max.saturating_mul(ZSTD_BLOCK_BYTES_MAX);
    let room_max = most.min(limit);
    let guess = bytes.len().saturating_mul(8).max(ROOM_BYTES);
    let mut room = guess.max(capacity).min(room_max);
    loop {
        let mut out = Vec::with_capacity(room);
        let Err(error) = decoder.decompress_to_buffer(bytes, &mut out) else {
            return if out.len() > limit {
                Err(Fault::TooLargeInflated { max: limit })
            } else {
                Ok(out)
            };
        };
        let too_small = error
            .get_ref()
            .and_then(|error| error.downcast_ref::<zstd::Error>())
            .is_some_and(|error| error.is(ZSTD_error_dstSize_tooSmall));
        if !too_small {
            return Err(Fault::Undecodable(Codec::Zstd));
        }
        if room >= limit {
            return Err(Fault::TooLargeInflated { max: limit });
        }
        if room >= most {
            return Err(Fault::Undecodable(Codec::Zstd));
        }
        room = room.saturating_mul(4).min(room_max);
    }
}

/// xerial's framing: header, then blocks of i32 length and raw snappy. Without the header: one raw
/// block, as librdkafka reads and some clients write it.
fn unsnappy(bytes: &[u8], mut out: Vec<u8>, limit: usize) -> Result<Vec<u8>, Fault> {
    const UNDECODABLE: Fault = Fault::Undecodable(Codec::Snappy);
    if !bytes.starts_with(&XERIAL_MAGIC) {
        unsnappy_block(bytes, &mut out, limit)?;
        return Ok(out);
    }
    let mut rest = bytes.get(XERIAL_HEADER.len()..).ok_or(UNDECODABLE)?;
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        if rest.starts_with(&XERIAL_MAGIC) {
            // Streams may be concatenated.
            rest = rest.get(XERIAL_HEADER.len()..).ok_or(UNDECODABLE)?;
            continue;
        }
        let length = usize::try_from(i32::from_be_bytes(*length)).map_err(|_| UNDECODABLE)?;
        let (block, after) = after.split_at_checked(length).ok_or(UNDECODABLE)?;
        unsnappy_block(block, &mut out, limit)?;
        rest = after;
    }
    if rest.is_empty() {
        Ok(out)
    } else {
        Err(UNDECODABLE)
    }
}

fn unsnappy_block(block: &[u8], out: &mut Vec<u8>, limit: usize) -> Result<(), Fault> {
    let undecodable = |_| Fault::Undecodable(Codec::Snappy);
    let claimed = snap::raw::decompress_len(block).map_err(undecodable)?;
    if claimed > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
        return Err(Fault::Undecodable(Codec::Snappy));
    }
    if claimed > limit - out.len() {
        return Err(Fault::TooLargeInflated { max: limit });
    }
    let start = out.len();
    out.resize(start + claimed, 0);
    let made = snap::raw::Decoder::new()
        .decompress(block, &mut out[start..])
        .map_err(undecodable)?;
    debug_assert_eq!(made, claimed);
    Ok(())
}

fn snappy(bytes: &[u8]) -> Vec<u8> {
    let mut out = XERIAL_HEADER.to_vec();
    let mut encoder = snap::raw::Encoder::new();
    for block in bytes.chunks(XERIAL_BLOCK_BYTES) {
        let packed = encoder
            .compress_vec(block)
            .expect("a block is far below 4 GiB");
        out.extend_from_slice(&(packed.len() as i32).to_be_bytes());
        out.extend_from_slice(&packed);
    }
    out
}
