//! The released result of a read, which lacks the base offset of its first batch.

use crate::io::FileRange;
use crate::log::Aborted;
use crate::mail::{self, Elsewhere};
use crate::types::Offset;
use crate::wire::ErrorCode;

/// What a fetch gets of one partition.
#[derive(Clone, Debug)]
pub struct ReadResult {
    /// `NONE`, or why there is nothing.
    pub error: ErrorCode,
    /// Whether `range` lies in a closed segment, so that nothing will be added to it.
    pub is_sealed: bool,
    /// Whether the partition is one of those of which this broker sends followers only so much a second.
    pub is_throttled: bool,
    /// Size of the first batch in `range`.
    pub first_batch: u32,
    /// Offset after the last committed record.
    pub high_watermark: Offset,
    /// Offset of the first record of an open transaction, else the high watermark.
    pub last_stable: Offset,
    /// First offset of the log.
    pub log_start: Offset,
    /// Up to where such a reader may read.
    pub readable_to: Offset,
    /// The bytes, if there are any.
    pub range: Option<FileRange>,
    /// The transactions of which `range` may hold aborted records; only for readers of committed records.
    pub aborted: Box<[Aborted]>,
    /// Where to go on instead, for those that are sent away.
    pub elsewhere: Option<Box<Elsewhere>>,
}

impl ReadResult {
    /// Nothing, from a partition that is not known here.
    pub fn refused(error: ErrorCode) -> ReadResult {
        ReadResult::from_engine(mail::ReadResult::refused(error))
    }

    pub(super) fn from_engine(result: mail::ReadResult) -> ReadResult {
        ReadResult {
            error: result.error,
            is_sealed: result.is_sealed,
            is_throttled: result.is_throttled,
            first_batch: result.first_batch,
            high_watermark: result.high_watermark,
            last_stable: result.last_stable,
            log_start: result.log_start,
            readable_to: result.readable_to,
            range: result.range,
            aborted: (*result.aborted).into(),
            elsewhere: result.elsewhere,
        }
    }

    pub(super) fn into_engine(self) -> mail::ReadResult {
        mail::ReadResult {
            base_offset: Offset::UNKNOWN,
            error: self.error,
            is_sealed: self.is_sealed,
            is_throttled: self.is_throttled,
            first_batch: self.first_batch,
            high_watermark: self.high_watermark,
            last_stable: self.last_stable,
            log_start: self.log_start,
            readable_to: self.readable_to,
            range: self.range,
            aborted: self.aborted.into_vec().into(),
            elsewhere: self.elsewhere,
        }
    }
}
