//! Opens a partition's directory: lets `log` decide about what is there and makes the files agree
//! with what it decided. Runs at start, off the shards.

mod corrections;
mod lost_aborts;
mod lost_segments;
mod padding;

use super::disk_errors::check_log_dir;
use super::files::{self, FileSource, LEADER_EPOCHS};
use super::full_disk::{replace_checkpoint, written_or_removed};
use super::lazy_files::{LazyFile, LazyFiles};
use super::quarantine::{self, Reason};
use super::start::StoredStart;
use super::{abort_checksums, caught_up, letter_case, preallocation, side_files, topic_id};
use crate::io::{Disk, File, OpenMode};
use crate::job::{Job, Pool, jobs};
use crate::log::{
    self, Cut, FileKind, Isolation, Located, Log, LogConfig, OnCorruption, SegmentFiles, Stage,
    Tier,
};
use crate::mutation::{Mutation, planted};
use crate::sorted::SortedMap;
use crate::types::{Offset, Timestamp, TopicId};
use lost_segments::{Evidence, LostSegments};
use millstream_formats::internal::ColdSort;
use millstream_remote::METADATA_TOPIC;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A partition as it was found, brought into order.
#[derive(Debug)]
pub struct OpenedLog {
    /// The log.
    pub log: Log,
    /// The active segment's file.
    pub active: File,
    /// Everything before is durable.
    pub recovery_point: Offset,
    /// Bytes that were read to recover.
    pub scanned: u64,
}

/// Why a partition cannot be opened. Nothing of it was deleted.
#[derive(Debug)]
pub enum LoadFault {
    /// The disk did not do what it was asked.
    Io(io::Error),
    /// The log cannot be made sense of.
    Log(log::LoadError),
}

impl fmt::Display for LoadFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoadFault::Io(error) => write!(f, "{error}"),
            LoadFault::Log(error) => write!(f, "{error}"),
        }
    }
}

impl From<io::Error> for LoadFault {
    fn from(error: io::Error) -> LoadFault {
        LoadFault::Io(error)
    }
}

/// The high watermark of a log in which any record may be committed. It is never written to a checkpoint.
pub(super) const UNKNOWN_HIGH_WATERMARK: Offset = Offset(-1);

/// What the checkpoints of a log directory say of a partition.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Remembered {
    /// Everything before is durable.
    pub recovery_point: Offset,
    /// Where it begins, if that is not where its first segment does.
    pub log_start: Offset,
    /// Everything before was committed.
    pub high_watermark: Offset,
    /// It is compacted up to there.
    pub cleaned: Offset,
    /// It was closed in order.
    pub clean: bool,
}

impl Remembered {
    /// What still holds when a cut has begun.
    pub fn without(self, cut: Cut) -> Remembered {
        let at = cut.at();
        Remembered {
            recovery_point: self.recovery_point.min(at),
            log_start: self.log_start.min(at),
            high_watermark: self.high_watermark.min(at),
            cleaned: self.cleaned.min(at),
            clean: false,
        }
    }
}

/// A partition's log that is to be opened: at the start, when the partition comes to this broker, when some of it
/// has to go.
#[derive(Debug)]
pub struct LogToLoad {
    /// Its directory, made if there is none.
    pub directory: PathBuf,
    /// Its topic.
    pub topic: TopicId,
    /// Its log's settings.
    pub config: LogConfig,
    /// What is known of it.
    pub remembered: Remembered,
    /// Other brokers have the partition, too.
    pub is_replicated: bool,
    /// The part that is cut before the log is opened.
    pub cut: Option<Cut>,
    /// The time.
    pub now: Timestamp,
}

impl LogToLoad {
    /// Whether there is nothing to read, as a rule: clients wait for a topic that is made.
    pub(super) fn is_likely_new(&self) -> bool {
        self.remembered == Remembered::default() && self.cut.is_none()
    }

    /// Makes what is missing, then opens it.
    ///
    /// # Errors
    /// The partition cannot be opened. Nothing of it was deleted but what was to be cut.
    pub fn run(self, disk: &dyn Disk) -> Result<OpenedLog, LoadFault> {
        self.open(disk, Tier::Local)
    }

    pub(super) fn open(self, disk: &dyn Disk, tier: Tier) -> Result<OpenedLog, LoadFault> {
        let is_only_copy = !self.is_replicated;
        self.open_with(disk, tier, is_only_copy, None)
    }

    fn open_with(
        mut self,
        disk: &dyn Disk,
        tier: Tier,
        is_only_copy: bool,
        unwritten: Option<&UnwrittenSnapshot>,
    ) -> Result<OpenedLog, LoadFault> {
        let mut names = match names_in(disk, &self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            names => Some(names?),
        };
        let mut has_quarantined = false;
        if names.is_some()
            && self.cut.is_none()
            && let Some(reason) = self.check_topic_id(disk)?
        {
            quarantine::admit_all(disk, &[(self.directory.clone(), reason)], self.now)?;
            has_quarantined = true;
            self.remembered = Remembered::default();
            names = None;
        }
        let is_segment = |name: &String| {
            matches!(
                log::parse_file_name(name),
                Some((_, FileKind::Log, Stage::Live))
            )
        };
        if !names.iter().flatten().any(is_segment) {
            let active = files::create_partition(disk, &self.directory, self.topic)
                .map_err(|error| check_log_dir(disk, &self.directory, error))?;
            // Of a directory that is new there is nothing to read.
            if names.is_none() && self.is_likely_new() {
                let mut log = Log::empty(self.config, Offset(0), self.now);
                log.has_quarantined = has_quarantined;
                log.set_tiered(tier.is_tiered());
                return Ok(OpenedLog {
                    log,
                    active,
                    recovery_point: Offset(0),
                    scanned: 0,
                });
            }
        }
        let is_compacted = self.config.compact;
        let has_file = |wanted: &str| names.iter().flatten().any(|name| name == wanted);
        let has_abort_checksums = has_file(log::abort_checksums::FILE_NAME);
        let has_caught_up = has_file(caught_up::FILE_NAME);
        let stored_start = names.and_then(|names| StoredStart::read(disk, &self.directory, &names));
        let name = self
            .directory
            .file_name()
            .unwrap_or_default()
            .to_string_lossy();
        // The remote metadata is rebuilt from the store where it is corrupt.
        let is_replayed = name.starts_with("__") && !name.starts_with(METADATA_TOPIC);
        let on_corruption = match is_only_copy {
            false => OnCorruption::Truncate,
            true if is_replayed => OnCorruption::Remove,
            true => OnCorruption::Keep,
        };
        let mut opened = open_cut(
            disk,
            &self.directory,
            self.config,
            self.remembered,
            (self.is_replicated, on_corruption, tier, unwritten),
            self.cut,
            self.now,
        )?;
        preallocation::trim_inherited(disk, &opened.active);
        let end = opened.log.log_end();
        opened.log.set_cleaned(self.remembered.cleaned.min(end));
        opened.log.has_quarantined |= has_quarantined;
        if let Some(stored) = stored_start {
            stored.apply(&self.directory, &mut opened.log);
        }
        if has_abort_checksums {
            abort_checksums::read(disk, &self.directory, &mut opened.log);
        }
        if has_caught_up {
            opened.log.caught_up = caught_up::read(disk, &self.directory);
        }
        if is_compacted {
            opened.log.expect_emptied();
        }
        Ok(opened)
    }

    /// Why the existing directory is not this partition's, if it is not. An id with flipped bits is repaired. An only
    /// replica gets a missing id back: earlier releases did not sync it, and no other broker has the records.
    fn check_topic_id(&self, disk: &dyn Disk) -> io::Result<Option<Reason>> {
        if files::topic_of(disk, &self.directory)? == Some(self.topic) {
            return Ok(None);
        }
        letter_case::check(disk, &self.directory)?;
        match topic_id::probable_topic_of(disk, &self.directory)? {
            Some(stored) if log::is_near_topic_id(stored, self.topic) => {
                let (directory, name) = (self.directory.display(), files::PARTITION_METADATA);
                warn!(%directory, "{name} is damaged and is rewritten");
            }
            Some(_) => return Ok(Some(Reason::Unassigned)),
            None if planted(Mutation::AdoptedWithoutTopicId) => return Ok(None),
            None if self.is_replicated => return Ok(Some(Reason::Unidentified)),
            None => {}
        }
        topic_id::restore(disk, &self.directory, self.topic).map(|()| None)
    }
}

/// Opens the log in `directory`; one without a segment begins at `log_start`.
///
/// # Errors
/// The log cannot be opened. Nothing of it was deleted.
pub fn open_partition(
    disk: &dyn Disk,
    directory: &Path,
    config: LogConfig,
    recovery_point: Offset,
    log_start: Offset,
    clean: bool,
    now: Timestamp,
) -> Result<OpenedLog, LoadFault> {
    let known = Remembered {
        recovery_point,
        log_start,
        clean,
        ..Remembered::default()
    };
    open_cut(
        disk,
        directory,
        config,
        known,
        (false, OnCorruption::Truncate, Tier::Local, None),
        None,
        now,
    )
}

/// The same without what is to be cut. A process that dies meanwhile leaves a log that ends somewhere between
/// there and its old end.
fn open_cut(
    disk: &dyn Disk,
    directory: &Path,
    config: LogConfig,
    remembered: Remembered,
    (is_replicated, on_corruption, tier, unwritten): (
        bool,
        OnCorruption,
        Tier,
        Option<&UnwrittenSnapshot>,
    ),
    cut: Option<Cut>,
    now: Timestamp,
) -> Result<OpenedLog, LoadFault> {
    let Remembered {
        recovery_point,
        log_start,
        clean,
        ..
    } = remembered;
    let lazy_files = LazyFiles::new(disk, directory);
    let mut sources: SortedMap<(Offset, FileKind), LazyFile<'_>> = SortedMap::new();
    let epochs = files::read_if_there(disk, &directory.join(LEADER_EPOCHS))?;
    let epochs = epochs.map(|text| String::from_utf8_lossy(&text).into_owned());
    let mut names = names_in(disk, directory)?;
    if names.iter().any(|name| name == side_files::SYNCED) {
        files::unlink_if_there(disk, &directory.join(side_files::SYNCED))?;
    }
    let evidence = if tier.is_tiered() {
        Evidence::Indexes
    } else {
        Evidence::Epochs {
            checkpoint: epochs.as_deref(),
            is_clean_start: clean && cut.is_none(),
        }
    };
    let lost = LostSegments::find(
        disk,
        directory,
        &mut names,
        is_replicated,
        log_start,
        evidence,
    )?;
    if !is_replicated {
        lost_aborts::adopt(disk, directory, &mut names)?;
    }
    for name in tidy(disk, directory, names, lost.bases())? {
        if let Some((base, kind, Stage::Live)) = log::parse_file_name(&name) {
            let mode = if kind == FileKind::Log {
                OpenMode::Write
            } else {
                OpenMode::Read
            };
            sources.insert((base, kind), lazy_files.add(name, mode)?);
        }
    }
    let has_quarantined = padding::trim(disk, directory, &mut sources, &lost, now)?;
    let source = |base, kind| sources.get(&(base, kind)).map(|it| it as &dyn log::Source);
    let segments = || {
        sources
            .iter()
            .filter(|((_, kind), _)| *kind == FileKind::Log)
            .map(|((base, _), log)| SegmentFiles {
                base: *base,
                log,
                modified: log.modified(),
                index: source(*base, FileKind::Index),
                timeindex: source(*base, FileKind::TimeIndex),
                txnindex: source(*base, FileKind::TxnIndex),
            })
    };
    let snapshots = || {
        sources
            .iter()
            .filter(|((_, kind), _)| *kind == FileKind::Snapshot)
            .map(|((offset, _), source)| (*offset, source as &dyn log::Source))
            .chain(unwritten.map(|it| (it.offset, it as &dyn log::Source)))
    };
    let high_watermark = is_replicated.then_some(remembered.high_watermark);
    // The log has just been closed, so its recovery point is its end.
    let is_superseded = matches!(&tier, Tier::Restarted(seed) if seed.supersedes(recovery_point));
    let is_tiered = tier.is_tiered();
    let load = |tier: Tier| {
        let found = log::Files {
            segments: segments().collect(),
            snapshots: snapshots().collect(),
            epochs: epochs.clone(),
            recovery_point,
            log_start,
            clean,
            is_replicated,
            cut,
        };
        let (config, cleaned) = (config.clone(), remembered.cleaned);
        log::load_in_tier(
            config,
            found,
            tier,
            high_watermark,
            cleaned,
            on_corruption,
            now,
        )
        .map_err(LoadFault::Log)
    };
    let mut loaded = load(tier)?;
    for _ in 0..corrections::FLIPPED_BITS_MAX {
        if on_corruption == OnCorruption::Truncate
            || !corrections::correct_flipped_bit(disk, directory, &loaded)?
        {
            break;
        }
        loaded = load(Tier::of(is_tiered))?;
    }
    if on_corruption != OnCorruption::Truncate {
        corrections::check_no_loss(directory, &loaded, source)?;
    }
    let removed = corrections::remove_batches(disk, directory, &loaded.log, now)?;
    if !removed.is_empty() {
        let how = (is_replicated, on_corruption, Tier::of(is_tiered), unwritten);
        let mut opened = open_cut(disk, directory, config, remembered, how, cut, now)?;
        opened.log.has_quarantined = true;
        opened
            .log
            .damage
            .get_or_insert_default()
            .lost
            .extend(removed);
        return Ok(opened);
    }
    loaded
        .keep_remote_epochs(epochs.as_deref(), segments())
        .map_err(LoadFault::Log)?;
    loaded.log.has_quarantined |= has_quarantined;
    let active_base = loaded.log.active_segment().base;
    let active = sources.get(&(active_base, FileKind::Log));
    let active = active.map(LazyFile::open).transpose()?;
    drop(sources);
    drop(lazy_files);
    for found in &loaded.found {
        warn!(directory = %directory.display(), "{found}");
    }
    corrections::write_restored_headers(disk, directory, &loaded.log)?;
    // Without checkpoints, recovery may have taken a gap left by compaction for a segment's lost end.
    let is_uncertain = cut.is_none()
        && remembered.high_watermark <= Offset(0)
        && loaded.log.config().compact
        && !loaded.drop_segments.is_empty();
    // The checkpoint lags, so acknowledged records may follow a corrupt batch that lies beyond it.
    let has_bad_batch = loaded.found.iter().any(|found| match found {
        log::Found::Cut { fault, .. } => {
            is_replicated || matches!(fault, log::Fault::Crc | log::Fault::Offsets)
        }
        _ => false,
    });
    if let Some(reason) = committed_loss(remembered, cut, loaded.log.log_end())
        .filter(|_| !is_superseded)
        .or((is_uncertain || has_bad_batch).then_some(Reason::Damaged))
    {
        quarantine::save_truncated(disk, directory, &mut loaded, recovery_point, reason, now)?;
    }
    lost.note_gaps(&mut loaded.log, remembered.cleaned > Offset(0))?;
    if !apply(disk, directory, &loaded)? {
        warn!(directory = %directory.display(), "the disk is full: the log is opened without some index files");
        loaded.log.note_unwritten_files();
    }
    let active = match active {
        Some(file) if !loaded.drop_segments.contains(&active_base) => file,
        _ => {
            let path = directory.join(log::file_name(active_base, FileKind::Log));
            let file = disk.open(&path, OpenMode::Create)?;
            if active_base > Offset(0) {
                // Its name says where the log begins: without it the next start would begin at 0.
                disk.sync_directory(directory)?;
            }
            file
        }
    };
    let log_end = loaded.log.log_end();
    let mut recovery_point = match clean {
        true if cut.is_none() => log_end,
        // What is left of it was durable before, and is so now.
        true => recovery_point.min(log_end),
        // Closed segments have been synced just now; the active one will be when it is closed.
        false => recovery_point.min(log_end).max(active_base),
    };
    if log_end.0 - recovery_point.0 >= loaded.log.config().flush_messages {
        // What is there may be acknowledged to a producer that comes again, or be read.
        files::write_again(disk, &active, behind(&mut loaded.log, recovery_point))?;
        files::sync_names(disk, directory)?;
        recovery_point = log_end;
    }
    Ok(OpenedLog {
        recovery_point,
        log: loaded.log,
        active,
        scanned: loaded.scanned,
    })
}

/// Why a log that is about to end at `log_end` loses committed records, if it may. Records before its start offset
/// were deleted on purpose.
fn committed_loss(before: Remembered, cut: Option<Cut>, log_end: Offset) -> Option<Reason> {
    let (lost_from, reason) = match cut {
        Some(_) if before.high_watermark == UNKNOWN_HIGH_WATERMARK => {
            return Some(Reason::Truncated);
        }
        Some(Cut::All(_)) => (before.log_start, Reason::Truncated),
        Some(_) => (log_end.max(before.log_start), Reason::Truncated),
        // The checkpoint of the high watermark may be older than that of the recovery point, or missing.
        None if log_end < before.recovery_point => return Some(Reason::Damaged),
        None => (log_end, Reason::Damaged),
    };
    (lost_from < before.high_watermark).then_some(reason)
}

/// Where in the active segment lies what is not before the recovery point: the bytes.
pub(super) fn behind(log: &mut Log, recovery_point: Offset) -> Range<u64> {
    let from = match log.locate(recovery_point, Isolation::Replica) {
        Located::At { position, .. } => position,
        Located::Scan { from, .. } => from,
        Located::LoadIndex { .. } | Located::End | Located::OutOfRange => 0,
    };
    from..log.active_segment().size
}

/// Finishes or undoes what a crash interrupted. Returns the names that are there then. The offset indexes of
/// `lost` segments stay.
fn tidy(
    disk: &dyn Disk,
    directory: &Path,
    names: Vec<String>,
    lost: &[Offset],
) -> Result<Vec<String>, LoadFault> {
    let mut ends = SortedMap::new();
    for base in log::swaps_to_finish(&names) {
        let name = format!("{}.swap", log::file_name(base, FileKind::Log));
        let file = disk.open(&directory.join(name), OpenMode::Read)?;
        ends.insert(base, log::next_offset(base, &FileSource::new(disk, file)?)?);
    }
    let mut plan = log::plan_tidy(&names, &ends);
    plan.unlink.retain(|name| !matches!(log::parse_file_name(name), Some((base, FileKind::Index, Stage::Live)) if lost.contains(&base)));
    for name in &plan.unlink {
        // Retention may be unlinking its `.deleted` files at the same time.
        files::unlink_if_there(disk, &directory.join(name))?;
    }
    if !plan.unlink.is_empty() && !plan.rename.is_empty() {
        // Without its suffix a file does not say any more what it covers.
        disk.sync_directory(directory)?;
    }
    for (from, to) in &plan.rename {
        disk.rename(&directory.join(from), &directory.join(to))?;
    }
    if plan.unlink.is_empty() && plan.rename.is_empty() {
        return Ok(names);
    }
    disk.sync_directory(directory)?;
    Ok(names_in(disk, directory)?)
}

fn names_in(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<String>> {
    let entries = disk.list(directory)?.into_iter();
    Ok(entries.map(|entry| entry.name).collect())
}

/// Makes the files agree with the log that was decided on. The cut comes first and is durable before
/// anything that was derived from it. Returns whether the disk had room for all derived files.
fn apply(disk: &dyn Disk, directory: &Path, loaded: &log::Loaded) -> io::Result<bool> {
    let path = |base: Offset, kind| directory.join(log::file_name(base, kind));
    // The newest first: after a crash no segment is missing between others.
    let mut dropped = loaded.drop_segments.clone();
    dropped.cold_sort();
    for base in dropped.iter().rev() {
        for kind in [
            FileKind::Log,
            FileKind::Index,
            FileKind::TimeIndex,
            FileKind::TxnIndex,
        ] {
            files::unlink_if_there(disk, &path(*base, kind))?;
        }
    }
    for offset in &loaded.drop_snapshots {
        files::unlink_if_there(disk, &path(*offset, FileKind::Snapshot))?;
    }
    if let Some((base, length)) = loaded.cut {
        if !dropped.is_empty() {
            // Otherwise a power failure could bring them back behind a gap.
            disk.sync_directory(directory)?;
        }
        let file = disk.open(&path(base, FileKind::Log), OpenMode::Write)?;
        disk.truncate(&file, length)?;
        disk.sync(&file)?;
    }
    let active = loaded.log.active_segment().base;
    let mut closed = false;
    let mut is_complete = true;
    for rebuilt in &loaded.rebuilt {
        // What is derived from the active segment is made durable when that is sealed. With three
        // fsyncs for each, 10,000 idle partitions took 19 s to start after a kill.
        let write = match rebuilt.base == active {
            true => files::note,
            false => files::write_whole,
        };
        if rebuilt.base != active {
            closed = true;
            let file = disk.open(&path(rebuilt.base, FileKind::Log), OpenMode::Write)?;
            let info = disk.info(&file)?;
            files::write_again(disk, &file, 0..info.length)?;
            // Retention and the list of segments go by this time. Only the file's owner may set it.
            let _ = disk.set_modified(&file, info.modified_ms);
            // A missing offset index makes the next load repeat the rebuild, so it is removed first and written last.
            files::unlink_if_there(disk, &path(rebuilt.base, FileKind::Index))?;
        }
        let paths = [FileKind::Index, FileKind::TimeIndex, FileKind::TxnIndex]
            .map(|kind| path(rebuilt.base, kind));
        let [index, timeindex, txnindex] = &paths;
        // It may be the only record of aborts whose markers are lost, so neither a crash nor a full disk may empty it.
        let keeps_txnindex = rebuilt.base != active
            && (rebuilt.txnindex.as_ref()).is_some_and(|content| {
                files::read_whole(disk, txnindex).is_ok_and(|it| it == *content)
            });
        let written = match &rebuilt.txnindex {
            Some(content) if keeps_txnindex => files::write_in_place(disk, txnindex, content),
            Some(content) => write(disk, txnindex, content),
            None => files::unlink_if_there(disk, txnindex),
        };
        let written = written
            .and_then(|()| write(disk, timeindex, &rebuilt.timeindex))
            .and_then(|()| write(disk, index, &rebuilt.index));
        let replaced = if keeps_txnindex { &paths[..2] } else { &paths };
        is_complete &= written_or_removed(disk, written, replaced)?;
    }
    for (offset, snapshot) in &loaded.snapshots {
        let path = path(*offset, FileKind::Snapshot);
        is_complete &=
            written_or_removed(disk, files::write_whole(disk, &path, snapshot), &[path])?;
    }
    let is_shorter = loaded.cut.is_some() || !loaded.drop_segments.is_empty();
    if let Some(epochs) = &loaded.epochs {
        // Epochs of batches that are gone must not come back with others in their place.
        let write = match is_shorter {
            _ if loaded.log.is_tiered() => replace_checkpoint,
            true => files::replace,
            false => files::note,
        };
        let path = directory.join(LEADER_EPOCHS);
        is_complete &= written_or_removed(disk, write(disk, &path, epochs.as_bytes()), &[path])?;
    }
    if closed || is_shorter || !is_complete {
        disk.sync_directory(directory)?;
    }
    Ok(is_complete)
}

/// Opens the log of a partition that may have records in the remote tier.
#[derive(Debug)]
pub(crate) struct LoadTiered(pub(crate) LogToLoad);

impl Job for LoadTiered {
    type Output = Result<OpenedLog, LoadFault>;

    fn pool(&self) -> Pool {
        self.0.pool()
    }

    fn run(self, disk: &dyn Disk) -> Self::Output {
        self.0.open(disk, Tier::Tiered)
    }
}

/// A producer snapshot that the disk has no room for. The next load downloads it again, if it still needs it.
struct UnwrittenSnapshot {
    offset: Offset,
    content: Vec<u8>,
}

impl log::Source for UnwrittenSnapshot {
    fn length(&self) -> u64 {
        self.content.len() as u64
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        let mut rest = self.content.get(position as usize..).unwrap_or_default();
        io::Read::read(&mut rest, into)
    }
}

jobs! {
    /// Opens a log whose other replicas are all being added, and so may lack any of its records.
    LoadOnlyCopy(disk, load: LogToLoad, is_tiered: bool) in Bulk -> Result<OpenedLog, LoadFault> {
        load.open_with(disk, Tier::of(is_tiered), true, None)
    }

    /// Opens a log with the producer snapshot at `offset`, which it has lost. That needs no free space, because only an
    /// open log can make any.
    LoadWithSnapshot(disk, load: LogToLoad, is_tiered: bool, offset: Offset, snapshot: Vec<u8>)
        in Bulk -> Result<OpenedLog, LoadFault>
    {
        let name = log::file_name(offset, FileKind::Snapshot);
        let (path, tier) = (load.directory.join(&name), Tier::of(is_tiered));
        // In place, which reuses the blocks of a damaged file.
        let written = files::write_in_place(disk, &path, &snapshot);
        if !written_or_removed(disk, written, &[path])? {
            warn!(directory = %load.directory.display(), "the disk is full: {name} is restored only in memory");
            let is_only_copy = !load.is_replicated;
            return load.open_with(disk, tier, is_only_copy, Some(&UnwrittenSnapshot { offset, content: snapshot }));
        }
        disk.sync_directory(&load.directory)?;
        info!(directory = %load.directory.display(), "restored {name}");
        load.open(disk, tier)
    }
}

impl Job for LogToLoad {
    type Output = Result<OpenedLog, LoadFault>;

    fn pool(&self) -> Pool {
        if self.is_likely_new() {
            Pool::Disk
        } else {
            Pool::Bulk
        }
    }

    fn run(self, disk: &dyn Disk) -> Self::Output {
        LogToLoad::run(self, disk)
    }
}
