//! A shard's side of the two journals, which share their format and their replay (`store/journal`).
//!
//! - [`staging`] turns many small appends into one write, and moves them to their segments later.
//! - [`durable`] turns the syncs of many partitions into one.

mod durable;
mod staging;

pub(crate) use durable::{Journals, Lap, OpenJournalFile, SharedJournal};
pub(crate) use staging::{JOURNAL_SLOT, Journaled, Staging};
