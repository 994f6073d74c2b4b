//! The records of a batch in any format, decompressed: the one way to them for whatever reads a log.

use super::budget::{Charge, Lease, WhenSpent, lease};
use super::compression::{decompress_into, scratch_bytes};
use super::fault::Fault;
use super::frames::decompress_produced;
use super::header::{Codec, HEADER_BYTES, Header};
use super::legacy;
use crate::limits::INFLATED_BYTES_MAX;
use bytes::Bytes;
use std::borrow::Cow;
use std::ops::Deref;

/// The first limit with which [`inflate`] tries a batch: a multiple of its size, and at least this.
const FIRST_LIMIT_RATIO: usize = 8;
const FIRST_LIMIT_MIN: usize = 512 << 10;
/// No limit lies between these two. glibc maps a buffer of 32 MiB by itself, and unmaps it when it is freed. A smaller one
/// stays in its thread's arena, outside the budget.
const ARENA_LIMIT_MAX: usize = 8 << 20;
const MAPPED_LIMIT_MIN: usize = 32 << 20;

/// Where a batch comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Log,
    /// It is being validated: see [`super::frames`].
    Producer,
}

/// See [`contents`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Contents<'a> {
    /// What the records' offsets and times are relative to. For a batch of format 2 it is its own; for an old
    /// message that of the batch that format 2 would have, of which length and CRC mean nothing.
    pub header: Header,
    /// For [`super::records`].
    pub records: Cow<'a, [u8]>,
}

/// The records of `batch`, which `header` begins and which is whole.
///
/// # Errors
/// They cannot be decompressed, or become more than [`INFLATED_BYTES_MAX`]; a message of an old format makes
/// no sense.
pub fn contents<'a>(header: &Header, batch: &'a [u8]) -> Result<Contents<'a>, Fault> {
    contents_within(header, batch, Origin::Log, INFLATED_BYTES_MAX, 0)
}

/// [`Contents`] that count against the budget for decompression until they are dropped.
pub struct Inflated<'a> {
    pub(super) contents: Contents<'a>,
    pub(super) lease: Option<Lease>,
}

impl<'a> Deref for Inflated<'a> {
    type Target = Contents<'a>;

    fn deref(&self) -> &Contents<'a> {
        &self.contents
    }
}

impl Inflated<'_> {
    /// The records for another thread. Large ones count until it drops them, which must not wait for a job. The caller
    /// bounds how many small ones it keeps.
    pub fn into_shared(self) -> (Header, Bytes) {
        let mut records = self.contents.records.into_owned();
        records.shrink_to_fit();
        let _charge = self.lease.and_then(|it| it.hand_over(records.len()));
        (
            self.contents.header,
            Bytes::from_owner(Charged { records, _charge }),
        )
    }
}

struct Charged {
    records: Vec<u8>,
    _charge: Option<Charge>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.records
    }
}

/// [`contents`] within the process's budget for decompression. It may wait for memory, so it is not for shards.
///
/// # Errors
/// As [`contents`].
pub fn inflate<'a>(header: &Header, batch: &'a [u8]) -> Result<Inflated<'a>, Fault> {
    inflate_with(header, batch, |_| 0)
}

/// The same for a caller that must not wait, and decompresses one batch at a time. Others wait longer instead.
///
/// # Errors
/// As [`contents`].
pub fn inflate_now<'a>(header: &Header, batch: &'a [u8]) -> Result<Inflated<'a>, Fault> {
    inflate_within(
        header,
        batch,
        Origin::Log,
        |_| 0,
        INFLATED_BYTES_MAX,
        WhenSpent::Overdraw,
    )
}

/// [`inflate`] for a caller that needs `workspace(n)` bytes more to process `n` bytes of records.
///
/// # Errors
/// As [`contents`].
pub fn inflate_with<'a>(
    header: &Header,
    batch: &'a [u8],
    workspace: impl Fn(usize) -> usize,
) -> Result<Inflated<'a>, Fault> {
    inflate_within(
        header,
        batch,
        Origin::Log,
        workspace,
        INFLATED_BYTES_MAX,
        WhenSpent::Wait,
    )
}

/// The size is not known beforehand, so it tries growing limits. It holds no memory while it waits for the next.
pub(super) fn inflate_within<'a>(
    header: &Header,
    batch: &'a [u8],
    origin: Origin,
    workspace: impl Fn(usize) -> usize,
    bytes_max: usize,
    when_spent: WhenSpent,
) -> Result<Inflated<'a>, Fault> {
    let Some(codec) = header.codec().filter(|codec| *codec != Codec::None) else {
        let (contents, lease) = (contents(header, batch)?, None);
        return Ok(Inflated { contents, lease });
    };
    // An old message is decompressed into a growing buffer, and then rewritten.
    let (copies, scratch) = match header.is_legacy() {
        true => (4, scratch_bytes(codec, &[])),
        // The streaming decoder's window holds the records a second time.
        false if (origin, codec) == (Origin::Producer, Codec::Zstd) => {
            (2, scratch_bytes(codec, &[]))
        }
        false => (1, scratch_bytes(codec, &batch[HEADER_BYTES..])),
    };
    let mut limit = (batch.len() * FIRST_LIMIT_RATIO).max(FIRST_LIMIT_MIN);
    loop {
        if limit > ARENA_LIMIT_MAX {
            limit = limit.max(MAPPED_LIMIT_MIN);
        }
        limit = limit.min(bytes_max);
        let lease = Some(lease(
            copies * limit + scratch + workspace(limit),
            when_spent,
        ));
        // One more byte shows that the limit is exceeded.
        match contents_within(header, batch, origin, limit, limit + 1) {
            Err(Fault::TooLargeInflated { .. }) if limit < bytes_max => limit *= 4,
            result => return result.map(|contents| Inflated { contents, lease }),
        }
    }
}

fn contents_within<'a>(
    header: &Header,
    batch: &'a [u8],
    origin: Origin,
    limit: usize,
    capacity: usize,
) -> Result<Contents<'a>, Fault> {
    if header.is_legacy() {
        let (header, records) = legacy::upgrade(header, batch, limit)?;
        let records = Cow::Owned(records);
        return Ok(Contents { header, records });
    }
    let body = &batch[HEADER_BYTES..];
    let codec = header.codec();
    let records = match codec.ok_or(Fault::UnknownCodec(header.codec_id()))? {
        Codec::None => Cow::Borrowed(body),
        codec => Cow::Owned(match origin {
            Origin::Log => decompress_into(codec, body, limit, capacity)?,
            Origin::Producer => decompress_produced(codec, body, limit, capacity)?,
        }),
    };
    Ok(Contents {
        header: *header,
        records,
    })
}
