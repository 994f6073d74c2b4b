//! An empty file in a partition's directory for each open stream, so that a copy of the directory shows that a journal may
//! have records which its segments lack.
//!
//! A mark is named like a deleted time index of an offset that no log reaches, so every broker removes it when it opens the
//! log, Apache Kafka too. Its number has the run and the stream's slot. A replay places nothing by it.

use super::listing::Listing;
use super::names::RunId;
use super::slots::StreamId;
use crate::io::{Disk, OpenMode};
use crate::log::{self, FileKind, Stage};
use crate::types::Offset;
use std::path::Path;

const NUMBER_MIN: i64 = 1 << 61;
const SLOT_BITS: u32 = 28;

pub(super) fn name(run: RunId, stream: StreamId) -> String {
    let slot = stream.slot() as i64 % (1 << SLOT_BITS);
    let number = NUMBER_MIN + (i64::from(run.0) << SLOT_BITS) + slot;
    log::staged_file_name(Offset(number), FileKind::TimeIndex, Stage::Deleted)
}

/// The run that has made a mark of that name.
pub(super) fn run_of(name: &str) -> Option<RunId> {
    match log::parse_file_name(name)? {
        (Offset(number @ NUMBER_MIN..), FileKind::TimeIndex, Stage::Deleted) => {
            let run = (number - NUMBER_MIN) >> SLOT_BITS;
            run.try_into().ok().map(RunId)
        }
        _ => None,
    }
}

/// Whether a file of that name, in a partition of that log directory, is the mark of a journal that is not there.
pub fn marks_absent_journal(disk: &dyn Disk, log_dir: &Path, name: &str) -> bool {
    run_of(name).is_some_and(|run| {
        let has_journal = |listing: Listing| listing.journals.iter().any(|it| it.run == Some(run));
        let ledger = disk.open(&log_dir.join(run.ledger_name()), OpenMode::Read);
        ledger.is_err() && !Listing::read(disk, log_dir).is_ok_and(has_journal)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_names_its_run_and_is_removed_when_the_log_opens() {
        for run in [0, 7, u32::MAX].map(RunId) {
            let mark = name(run, StreamId::new(1_000_000, 3));
            assert_eq!(run_of(&mark), Some(run));
            let plan = log::plan_tidy(std::slice::from_ref(&mark), &Default::default());
            assert_eq!(plan.unlink, [mark]);
        }
        assert_eq!(run_of("00000000000000000042.timeindex.deleted"), None);
    }
}
