//! The journals, which hold batches that their segments may lack, and their replay.
//!
//! A log directory has one durable journal, and a staging journal for each shard under load. With group commit, one sync
//! of the former stands for the syncs of many segments. With [`staging`], one write stands for many writes. Invariants of both:
//!
//! - An entry names its topic id, partition, segment and position, so pages can be written and read in any order.
//! - It also names its *stream*: the entries of one segment, for as long as none of the segment's bytes changes. A stream
//!   counts until the [`ledger`] says that it has ended, which is durable before a truncation, a seal or a deletion.
//! - The log directory has a [`fence`] against other brokers before the first entry is written, and until none is left. The
//!   broker's other log directories get theirs at the same time.
//! - A partition's directory has one of the [`marks`] for as long as it has a stream.
//! - A replay ([`place`]) drops a batch only if its stream has ended, a log has the same records, or a log shows that they
//!   were deleted or truncated. It quarantines a batch that fits no log ([`unplaced`]), and a partition whose batches
//!   cannot be read or written stays offline ([`pending`]).
//!
//! Of the durable journal:
//!
//! - Its streams end only after a sync of their segment.
//! - Commits share no page of the page cache and no block of the file system, so none rewrites what another has made durable.
//! - A partition's commits count in the order in which they began. So everything before a committed range is durable, in the
//!   segment or in the journal.
//! - It is written in laps. One is overwritten only after a checkpoint, which syncs the segments of its entries.
//! - Whatever it cannot take is flushed directly, by a sync of its segment.
//!
//! `store/durability/journal.rs` is a partition's side of group commit, and `shard/data/journal/durable` the
//! shard's. The staging journal is a file of its own, so that topics without `flush.messages` wait for no device. Batches
//! with `flush.messages=1` are staged without an entry in it, because nothing acknowledges them before their commit.

mod block;
mod by_offset;
mod by_position;
mod catalog;
mod commit;
pub(crate) mod fence;
mod ledger;
mod link;
mod listing;
mod markers;
mod marks;
mod names;
mod only_replica;
mod page;
mod parallel;
mod pending;
mod place;
mod read;
mod replay;
mod scan;
mod slots;
mod spool;
pub(crate) mod staging;
mod unplaced;
mod window;

pub(crate) use block::space_for;
pub(super) use block::{ENTRY_HEADER_BYTES, Label};
pub(crate) use commit::{COMMITS_MAX, Commit, FillJournal, JournalFile, OpenJournal};
pub(crate) use ledger::{Guarded, Ledger, LogChange};
pub(super) use link::{Link, StreamKey};
pub use marks::marks_absent_journal;
pub(crate) use names::{JournalKind, is_unplaced_entry, journal_kind};
pub(crate) use only_replica::LoadBesideUnplaced;
pub(crate) use page::PageWriter;
pub(crate) use pending::Pending;
pub use read::{Journaled, Unwritten, read_journals};
pub(crate) use replay::replay;
pub use replay::{REPLAY_SYNC_THREADS, Replayed, replay_journals};
pub(crate) use unplaced::Refetched;
