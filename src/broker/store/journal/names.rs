//! The names of journals in a log directory.
//!
//! They include the run, a number for one life of a broker's process in one log directory. So journals that cannot be
//! replayed yet stay beside the next run's, and merging two directories overwrites none. Releases up to 0.1.4 have no run
//! in theirs, and do not take a name with one for a journal.

use crate::io::Entry;
use crate::types::ShardId;

const DURABLE_PREFIX: &str = "millstream.journal.";
const LEDGER_SUFFIX: &str = ".ledger";
const STAGING_PREFIX: &str = "millstream.staging.";
/// Other brokers may advise moving an unknown directory, and print its name.
const STAGING_SUFFIX: &str = ".do-not-move.run-millstream-0.1.5-log-replay";
const LEGACY_STAGING_SUFFIX: &str = ".run-millstream-log-replay";
pub(super) const UNPLACED_SUFFIX: &str = "-unplaced-stray";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum JournalKind {
    Durable,
    Staging,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct RunId(pub(super) u32);

impl RunId {
    /// The file of a durable journal, or the directory of a staging journal.
    pub(super) fn journal_name(self, kind: JournalKind, shard: ShardId) -> String {
        let (run, shard) = (self.0, shard.0);
        match kind {
            JournalKind::Durable => format!("{DURABLE_PREFIX}{run:08x}.{shard}"),
            JournalKind::Staging => format!("{STAGING_PREFIX}{run:08x}.{shard}{STAGING_SUFFIX}"),
        }
    }

    pub(super) fn ledger_name(self) -> String {
        format!("{DURABLE_PREFIX}{:08x}{LEDGER_SUFFIX}", self.0)
    }

    pub(super) fn of_ledger(name: &str) -> Option<RunId> {
        RunId::parse(
            name.strip_prefix(DURABLE_PREFIX)?
                .strip_suffix(LEDGER_SUFFIX)?,
        )
    }

    fn parse(text: &str) -> Option<RunId> {
        let run = u32::from_str_radix(text, 16).ok()?;
        (format!("{run:08x}") == text).then_some(RunId(run))
    }
}

/// A journal's kind, and its run unless it is an earlier release's.
pub(super) fn parse_journal(entry: &Entry) -> Option<(JournalKind, Option<RunId>)> {
    let (kind, stem) = match entry.name.strip_prefix(STAGING_PREFIX) {
        Some(rest) if entry.is_directory => {
            let stem = rest.strip_suffix(STAGING_SUFFIX);
            (
                JournalKind::Staging,
                stem.or(rest.strip_suffix(LEGACY_STAGING_SUFFIX))?,
            )
        }
        _ => (
            JournalKind::Durable,
            entry.name.strip_prefix(DURABLE_PREFIX)?,
        ),
    };
    let (run, shard) = match stem.split_once('.') {
        Some((run, shard)) => (Some(RunId::parse(run)?), shard),
        None => (None, stem),
    };
    shard.parse::<u16>().is_ok().then_some((kind, run))
}

pub(crate) fn journal_kind(entry: &Entry) -> Option<JournalKind> {
    parse_journal(entry).map(|(kind, _)| kind)
}

/// Whether this names a quarantine entry with batches that a replay could not place.
pub(crate) fn is_unplaced_entry(name: &str) -> bool {
    name.ends_with(UNPLACED_SUFFIX)
}
