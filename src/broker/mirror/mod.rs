//! The decisions of a leader that copies its partition from another cluster. They take no I/O and no clock.
//!
//! ```text
//! metadata of the source -> route -> its log start, and the end of the copy's last epoch -> fetch -> admit -> append
//! ```
//!
//! Invariants:
//! - The copy is a beginning of the source's log, but for what an operator has accepted. It is compared again whenever
//!   the source's leader epoch changes, and fetches name that epoch.
//! - Without a topic id or leader epochs, each comparison also fetches the copy's last record from the source.
//! - Nothing here removes a record. A source that contradicts the copy stops the partition.
//! - A batch is appended only where the last one ended.

mod copy;
mod progress;

pub(crate) use copy::{Admission, CopyLog, LastRecord, PartitionCopy, Route, Stage, Stop};

#[cfg(test)]
mod tests;
