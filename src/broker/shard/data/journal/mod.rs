//! A shard's side of the two journals, which share their format and their replay (`store/journal`).
//!
//! - [`staging`] turns many small appends into one write, and moves them to their segments later.
//! - [`durable`] turns the syncs of many partitions into one.
//!
//! Neither knows which of its records were deleted since, so both erase every record after a while.

mod durable;
mod staging;

pub(crate) use durable::{Journals, Lap, OpenJournalFile, SharedJournal};
pub(crate) use staging::{JOURNAL_SLOT, Journaled, Staging};

use crate::shard_env::ShardEnv;

/// The bounds of [`lifetime_us`], in ms. Each erasure costs a write or a sync for every partition in the journal.
const LIFETIME_MS_MIN: u64 = 10_000;
const LIFETIME_MS_MAX: u64 = 60_000;

/// How long a journal keeps records before it begins to erase them, in microseconds.
fn lifetime_us(env: &ShardEnv) -> u64 {
    let delay_ms = env.config.topic_defaults.file_delete_delay_ms;
    (delay_ms.unsigned_abs()).clamp(LIFETIME_MS_MIN, LIFETIME_MS_MAX) * 1000
}
