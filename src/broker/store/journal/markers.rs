//! Carries the partitions' [`synced_marker`]s across a replay, which changes the times that they are judged by. If a journal is
//! missing or is a copy, they are removed before the replay removes the traces of that.

use super::by_offset::CLEAN_SHUTDOWN;
use super::listing::Listing;
use super::names::JournalKind;
use super::replay::Replayed;
use super::{fence, parallel};
use crate::io::{Disk, OpenMode};
use crate::store::synced_marker::{self, Finding, Times};
use crate::store::{files, is_of_the_disk};
use crate::types::Uuid;
use std::io::Result;
use std::path::{Path, PathBuf};

/// It exists while its log directory has a durable journal, and holds a length that the journal has reached, in decimal. The ledger
/// does not show that there is a journal, because a lone flush begins a stream and then syncs its segment.
pub(super) const HAS_JOURNAL: &str = "millstream.commits";

/// Follows the sync that has made the journal so long. The file's content need not be durable.
pub(super) fn note_journal(disk: &dyn Disk, log_dir: &Path, bytes: u64) -> Result<()> {
    let content = format!("{bytes:020}\n");
    files::note(disk, &log_dir.join(HAS_JOURNAL), content.as_bytes())
}

/// Whether no durable journal is as long as the one that was noted.
fn is_journal_missing(disk: &dyn Disk, listing: &Listing) -> bool {
    let content = files::read_whole(disk, &listing.log_dir.join(HAS_JOURNAL)).unwrap_or_default();
    let noted = String::from_utf8_lossy(&content).trim().parse();
    let mut durable = (listing.journals.iter()).filter(|it| it.kind == JournalKind::Durable);
    !durable.any(|journal| {
        let info = (disk.open(&journal.path, OpenMode::Read)).and_then(|file| disk.info(&file));
        info.is_ok_and(|it| it.length >= *noted.as_ref().unwrap_or(&1))
    })
}

/// Precedes the removal of a journal whose records the segments have.
pub(super) fn forget_journal(disk: &dyn Disk, log_dir: &Path) -> Result<()> {
    files::unlink_if_there(disk, &log_dir.join(HAS_JOURNAL))
}

/// The markers of one log directory, as they were before the replay.
#[derive(Default)]
pub(super) struct Markers {
    /// The partitions' directories, each with the process that its marker names if that is genuine.
    found: Vec<(PathBuf, Option<Uuid>)>,
    /// Why none of them holds.
    fault: Option<&'static str>,
    has_journal_note: bool,
}

impl Markers {
    pub(super) fn inspect(disk: &dyn Disk, listing: &Listing, threads: usize) -> Markers {
        let directories = listing.subdirectories.iter();
        let directories = Vec::from_iter(directories.map(|name| listing.log_dir.join(name)));
        let findings = parallel::map(&directories, threads, |it| synced_marker::inspect(disk, it));
        let found = directories.into_iter().zip(findings);
        let found = Vec::from_iter(found.filter_map(|(directory, finding)| match finding {
            Finding::Absent => None,
            Finding::Genuine(incarnation) => Some((directory, Some(incarnation))),
            Finding::Void => Some((directory, None)),
        }));
        let has_journal_note = listing.has_file(HAS_JOURNAL);
        let journals = listing.journals.iter();
        let mut durable = journals.filter(|it| it.kind == JournalKind::Durable);
        let fault = if found.is_empty() {
            None
        } else if has_journal_note && is_journal_missing(disk, listing)
            || listing.is_empty() && fence::is_raised(disk, &listing.log_dir).unwrap_or(true)
        {
            Some("the journal is missing, or has shrunk")
        } else if durable.any(|it| Times::of(disk, &it.path).is_some_and(|it| it.is_backdated())) {
            Some("the journal was copied, or its attributes were changed")
        } else {
            None
        };
        Markers {
            found,
            fault,
            has_journal_note,
        }
    }

    /// Removes the markers that no longer hold: all of them, if the journal is not whole. The others are renewed if it has
    /// written to segments. This precedes the removal of the journals.
    pub(super) fn settle(
        self,
        disk: &dyn Disk,
        listing: &Listing,
        replayed: &Replayed,
        threads: usize,
    ) -> Result<()> {
        let fault = if !replayed.failures.is_empty() {
            Some("the replay is incomplete")
        } else if replayed.invalid_blocks > 0 && !replayed.unplaced.is_empty() {
            // Either alone is what a power failure does to the commits in flight.
            Some("the journal has records behind a corrupt block")
        } else {
            self.fault
        };
        let results = parallel::map(&self.found, threads, |(directory, incarnation)| {
            let is_kept = incarnation.filter(|_| fault.is_none()).is_some_and(|it| {
                listing.journals.is_empty() || synced_marker::write(disk, directory, it).is_ok()
            });
            match is_kept {
                true => Ok(()),
                false => synced_marker::remove(disk, directory),
            }
        });
        let void = self
            .found
            .iter()
            .filter(|it| fault.is_some() || it.1.is_none());
        // A clean shutdown backdates the last segments too, and needs no evidence.
        if let Some((first, _)) = void
            .clone()
            .next()
            .filter(|_| !listing.has_file(CLEAN_SHUTDOWN))
        {
            info!(
                "nothing shows that {} has all its acknowledged records (logs without that evidence: {}): {}",
                first.display(),
                void.count(),
                fault.unwrap_or("files were copied or removed, or their attributes were changed")
            );
        }
        // Any other failure concerns one partition, whose load meets it too.
        let mut errors = results.into_iter().filter_map(Result::err);
        errors.find(is_of_the_disk).map_or(Ok(()), Err)?;
        match self.has_journal_note && listing.is_empty() {
            true => forget_journal(disk, &listing.log_dir),
            false => Ok(()),
        }
    }
}
