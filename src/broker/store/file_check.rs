//! A store's side of restoring files that were taken away while its log is open (`removed_segments`).
//!
//! An active segment that has lost its name is rolled, and restored as a closed one. Appends so never wait for the copy,
//! and a sync of theirs is of a file that has a name. Every log is checked once more before it is closed. Invariants:
//!
//! - The store's own removals are never undone. Retention takes a segment out of the log before it renames the files, and
//!   waits for a running check. Compaction and repairs do not run beside one.
//! - The descriptor of a segment that could not be restored stays open until the segment leaves the log.
//! - A log with a lost segment is reopened only when all that it has open is restored, because it would come back shorter.

use super::log_dir_check::KnownDirectory;
use super::removed_segments::{
    DirectoryStamp, ExpectedFiles, ExpectedSegment, Occasion, Restoration, RestoreFiles,
};
use super::{Background, Event, Lane, Store, is_log_dir_unwritable, segment_list};
use crate::integrity::FileCheck;
use crate::io::{File, Inodes};
use crate::job::Operations;
use crate::log::{self, FileKind, Segment};
use crate::types::{Now, Offset};
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;

#[derive(Default)]
pub(super) struct FileCheckState {
    pub(super) log_dir: Option<KnownDirectory>,
    /// That of the directory when it was last found complete.
    stamp: DirectoryStamp,
    /// The first and the last segment that were taken away while they were active, until all are restored.
    removed_active: Option<Box<RangeInclusive<Offset>>>,
}

impl FileCheckState {
    fn was_removed_while_active(&self, base: Offset) -> bool {
        (self.removed_active.as_ref()).is_some_and(|bases| bases.contains(&base))
    }
}

pub(crate) struct FileChecks<'a>(&'a mut Store);

/// What the periodic check and the diagnostics read of a store.
#[derive(Clone, Copy)]
pub(crate) struct FileView<'a>(&'a Store);

impl<'a> FileView<'a> {
    pub(crate) fn of(store: &'a Store) -> FileView<'a> {
        FileView(store)
    }

    /// `None` on a disk in memory.
    pub(crate) fn inodes(self) -> Option<&'static Inodes> {
        self.0.active.file().inodes()
    }

    pub(crate) fn stamp(self) -> DirectoryStamp {
        self.0.file_check.stamp
    }

    /// The segments without a file, each with the cause.
    pub(crate) fn unrestored(self) -> impl Iterator<Item = (PathBuf, &'a str)> {
        let unrestored = self.0.closed.unrestored();
        unrestored.map(move |(base, cause)| (self.path(base), cause))
    }

    fn path(self, base: Offset) -> PathBuf {
        self.0.directory.join(log::file_name(base, FileKind::Log))
    }

    /// For an inspection.
    pub(crate) fn expected(self) -> ExpectedFiles {
        self.expected_on(Occasion::Suspicion)
    }

    /// For a log that takes no more appends.
    pub(crate) fn expected_at_close(self) -> ExpectedFiles {
        self.expected_on(Occasion::Close)
    }

    fn expected_on(self, occasion: Occasion) -> ExpectedFiles {
        let store = self.0;
        let (log, integrity) = (&store.log, store.integrity());
        let active = log.active_segment().base;
        // While the next segment has no file, the store still holds that of the one before.
        let held = match store.active.unopened() {
            None => Some(active),
            // The metadata log's reserve may be about to replace an empty file, which the store then holds.
            Some(_) if !store.in_flight.is_on_shard() => None,
            Some(next) => store.before(next),
        };
        // A repair or a compaction has changed the closed segments, and the log does not describe them.
        let is_outdated = integrity.awaits_reopen() || store.cleaning.has_transit();
        let is_on_shard = store.in_flight.is_on_shard();
        let unsealed_end = store.durability.first_unsealed_end();
        let describe = |(segment, next): (Segment, Segment)| {
            let (base, is_active) = (segment.base, segment.base == active);
            let file = match held == Some(base) {
                true => Some(store.active.file()),
                false => store.closed.get(base),
            };
            // The controller makes up for the other segments of the metadata log with a snapshot.
            let is_checked =
                held == Some(base) || !is_active && !is_outdated && (is_on_shard || file.is_some());
            is_checked.then(|| ExpectedSegment {
                segment,
                file: file.cloned(),
                is_active,
                is_recent: is_active || store.file_check.was_removed_while_active(base),
                is_damaged: !is_active && integrity.corruptions().any(|it| it.segment == base),
                has_indexes: !is_active && segment.size > 0 && next.base < unsealed_end,
            })
        };
        let successors = log.segments().skip(1).chain([log.active_segment()]);
        let epochs = store.durability.epochs();
        let is_listing = store.in_flight.has(|it| matches!(it, Background::Listing));
        let has_list =
            is_on_shard && !is_outdated && !is_listing && log.segments().nth(1).is_some();
        ExpectedFiles {
            directory: store.directory.clone(),
            log_dir: store.file_check.log_dir.clone(),
            topic: store.journal.as_ref().map(|link| link.partition.topic),
            segments: log
                .segments()
                .zip(successors)
                .filter_map(describe)
                .collect(),
            newest: store.active_file(),
            list: has_list
                .then(|| segment_list::if_needed(integrity.segment_list(), log))
                .flatten(),
            has_epochs: !(log.epochs().entries().is_empty()
                || epochs.is_stale()
                || epochs.is_writing()),
            stamp: store.file_check.stamp,
            occasion,
        }
    }
}

impl<'a> FileChecks<'a> {
    pub(crate) fn of(store: &'a mut Store) -> FileChecks<'a> {
        FileChecks(store)
    }

    /// The directory had that stamp, and was found complete afterwards.
    pub(crate) fn confirm(self, stamp: DirectoryStamp) {
        self.0.file_check.stamp = stamp;
        // Somebody has put the files back.
        self.0.closed.set_unrestored(Vec::new());
    }

    /// Asks for a check, unless one is pending.
    pub(crate) fn suspect(self) {
        if !self.0.integrity().has_pending_file_check() {
            self.0.repairs().set_file_check(FileCheck::Suspected);
        }
    }

    /// Begins the check that was asked for, unless a roll has to end first. Returns whether one was asked for.
    pub(crate) fn begin(self, now: Now, out: &mut Operations) -> bool {
        let store = self.0;
        let occasion = match store.integrity().file_check() {
            FileCheck::Suspected => Occasion::Suspicion,
            FileCheck::Requested => Occasion::FailedRead,
            FileCheck::Idle | FileCheck::Running => return false,
        };
        let active = store.log.active_segment();
        if store.file_check.was_removed_while_active(active.base) && active.size > 0 {
            store.roll_soon(now, out);
        }
        if !matches!(
            store.lane,
            Lane::Rolling { .. } | Lane::RenamingSubstitute { .. }
        ) {
            store.repairs().set_file_check(FileCheck::Running);
            submit(store, occasion, out);
        }
        true
    }

    /// Begins the check before the log is closed, if it needs one. Its end seals the active segment.
    pub(super) fn begin_last(self, out: &mut Operations) -> bool {
        let store = self.0;
        let is_due = store.in_flight.is_on_shard()
            && !store.is_offline()
            && FileView(store).inodes().is_some();
        if is_due {
            submit(store, Occasion::Close, out);
        }
        is_due
    }

    pub(super) fn end(
        self,
        occasion: Occasion,
        result: io::Result<Restoration>,
        out: &mut Operations,
    ) -> Option<Event> {
        let store = self.0;
        if occasion != Occasion::Close {
            store.repairs().set_file_check(FileCheck::Idle);
        }
        if store.is_offline() {
            return None;
        }
        match result {
            Ok(mut outcome) => {
                if let Some(error) = fatal_error(store, &mut outcome, occasion) {
                    let is_disk = is_log_dir_unwritable(&error);
                    return Some(store.fail_for_good("restoring removed files", &error, is_disk));
                }
                apply(store, occasion, outcome, out);
            }
            Err(error) => {
                let directory = store.directory.display();
                error!(%directory, "failed to look for removed files: {error}");
            }
        }
        if occasion == Occasion::Close && is_at_rest(store) {
            store.seal_to_close(out);
        }
        None
    }
}

fn submit(store: &mut Store, occasion: Occasion, out: &mut Operations) {
    let expected = FileView(store).expected_on(occasion);
    let job = RestoreFiles { expected };
    (store.in_flight).submit(Background::Restoring(occasion), job, out);
}

fn is_at_rest(store: &Store) -> bool {
    matches!(store.lane, Lane::Idle) && store.log.staged() == 0 && !store.is_staging()
}

/// A log without its active segment must neither be opened again nor count as cleanly closed.
fn fatal_error(store: &Store, outcome: &mut Restoration, occasion: Occasion) -> Option<io::Error> {
    let closes_records = occasion == Occasion::Close && store.log.active_segment().size > 0;
    match (&outcome.active, outcome.unrestored.first()) {
        (Some((base, None)), Some((_, cause))) if closes_records => {
            let why =
                format!("the records from offset {base} on are lost with their segment: {cause}");
            Some(io::Error::other(why))
        }
        _ => outcome.fatal.take(),
    }
}

fn apply(store: &mut Store, occasion: Occasion, outcome: Restoration, out: &mut Operations) {
    for base in outcome.restored {
        store.closed.remove(base);
    }
    for (base, cause) in &outcome.unrestored {
        let is_new = store.closed.unrestored().all(|known| known.0 != *base);
        let path = FileView(store).path(*base);
        let path = path.display();
        if occasion == Occasion::Close {
            error!("{path} was taken away, and the log is closed without it: {cause}");
        } else if is_new {
            error!("{path} was taken away, and cannot be restored yet: {cause}");
        }
    }
    let is_complete = outcome.unrestored.is_empty();
    store.closed.set_unrestored(outcome.unrestored);
    if outcome.has_differed {
        // The indexes of the active segment and the producer snapshot may be gone too.
        store.touched = true;
        store.log.note_unwritten_files();
    }
    if outcome.lacks_epochs {
        store.write_epochs(out);
    }
    if occasion == Occasion::Close {
        return;
    }
    let unnamed = (outcome.active).and_then(|(base, file)| adopt(store, base, file, out));
    if let Some(base) = unnamed {
        let recent = store
            .file_check
            .removed_active
            .get_or_insert_with(|| Box::new(base..=base));
        **recent = *recent.start()..=base;
        if store.log.active_segment().base == base {
            store.log.end_segment();
        }
        store.repairs().set_file_check(match occasion {
            Occasion::FailedRead => FileCheck::Requested,
            Occasion::Suspicion | Occasion::Close => FileCheck::Suspected,
        });
    } else if is_complete {
        store.file_check.removed_active = None;
        if outcome.needs_reopen {
            store.repairs().request_reopen();
        }
    }
}

/// Continues in the active segment's new file, if that has all its bytes. Otherwise returns the segment's base offset.
fn adopt(
    store: &mut Store,
    base: Offset,
    file: Option<File>,
    out: &mut Operations,
) -> Option<Offset> {
    let active = store.log.active_segment();
    match file {
        // The file was created for an empty segment.
        Some(_) if active.base != base || active.size > 0 => Some(base),
        Some(file) if is_at_rest(store) && !store.durability.has_marker(base) => {
            store.active.replace(file);
            store.preallocation.truncated();
            None
        }
        Some(_) => {
            store.end_staging(out);
            store.retire_marker(base, out);
            Some(base)
        }
        None => Some(base),
    }
}
