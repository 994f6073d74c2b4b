//! Tells what the ledgers say of each stream, and finds its partition in any of the broker's log directories.
//!
//! An earlier release's entry names only a number. Its partition is the one with the marker `NUMBER.txnindex.deleted`.

use super::block::Label;
use super::ledger::name_of;
use super::listing::{Journal, Listing, at};
use super::names::{self, JournalKind, RunId};
use super::slots::{SLOT_BYTES, Slot, StreamId, StreamState};
use super::{fence, marks, parallel};
use crate::io::{Disk, Entry, OpenMode};
use crate::log::{self, FileKind, Stage};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::quarantine::{DeletedName, EntryName, segment_bytes};
use crate::store::{files, probable_topic_of};
use crate::types::{Offset, PartitionId, PartitionIndex, TopicId};
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of a marker is at least this, far above the offsets of real segments.
const MARKER_MIN: i64 = 1 << 60;
/// How many partitions a warning names.
const NAMES_MAX: usize = 10;
/// Fewer partitions are not worth a thread that reads their topic ids.
const PARTITIONS_PER_THREAD_MIN: usize = 64;

/// A stream that is not known to have ended.
#[derive(Clone, Debug)]
pub(super) struct Stream {
    /// Those that have entries of it, all of one log directory, run and kind.
    pub(super) journals: Vec<Arc<Journal>>,
    pub(super) label: Label,
    pub(super) segment: Offset,
    /// `<topic>-<partition>`, with the topic's id if its name is unknown.
    pub(super) name: String,
    /// `None` without its slot or marker. Its log may then have been truncated, compacted or deleted since.
    pub(super) state: Option<StreamState>,
    /// No other broker has had the logs open since the crash.
    pub(super) is_fenced: bool,
    /// The directory that its batches are written to.
    pub(super) log: Option<PathBuf>,
    /// That log is as the crash left it, so the positions of the batches hold. Otherwise their offsets decide.
    pub(super) is_in_place: bool,
    /// The other directories of its partition, in service or not.
    pub(super) copies: Vec<PathBuf>,
}

impl Stream {
    pub(super) fn journal(&self) -> &Journal {
        &self.journals[0]
    }

    pub(super) fn is_durable(&self) -> bool {
        self.journal().kind == JournalKind::Durable
    }

    pub(super) fn partition(&self) -> Option<PartitionId> {
        self.journal().run.map(|_| self.label.partition())
    }

    pub(super) fn segment_path(&self, directory: &Path) -> PathBuf {
        directory.join(log::file_name(self.segment, FileKind::Log))
    }
}

struct LogDir {
    path: PathBuf,
    /// `None` for a damaged slot.
    ledgers: SortedMap<RunId, Vec<Option<Slot>>>,
    is_fenced: bool,
}

#[derive(Default)]
pub(super) struct Catalog {
    log_dirs: Vec<LogDir>,
    /// Quarantined directories too.
    by_partition: SortedMap<PartitionId, Vec<PathBuf>>,
    by_name: SortedMap<String, Vec<(PathBuf, Option<TopicId>)>>,
    /// The `-delete` directories.
    deleted: SortedMap<PartitionId, Vec<PathBuf>>,
    /// The runs of all journals and ledgers, and the marks of any run.
    runs: SortedSet<RunId>,
    marks: Vec<(RunId, PathBuf)>,
    /// These three are empty without a journal of an earlier release.
    pub(super) by_marker: SortedMap<StreamId, Vec<PathBuf>>,
    pub(super) by_segment: SortedMap<Offset, Vec<PathBuf>>,
    pub(super) unlisted: Vec<(PathBuf, Error)>,
}

impl Catalog {
    /// Adds a log directory, unless it fails. Markers are looked for only `with_markers`.
    pub(super) fn add(
        &mut self,
        disk: &dyn Disk,
        listing: &Listing,
        with_markers: bool,
        threads: usize,
    ) -> Result<()> {
        let log_dir = &listing.log_dir;
        let mut ledgers = SortedMap::new();
        for run in &listing.ledgers {
            let path = log_dir.join(run.ledger_name());
            let bytes = files::read_whole(disk, &path).map_err(at(&path))?;
            ledgers.insert(*run, bytes.chunks(SLOT_BYTES).map(Slot::decode).collect());
        }
        self.log_dirs.push(LogDir {
            path: log_dir.clone(),
            ledgers,
            is_fenced: !fence::is_lifted(disk, log_dir)?,
        });
        self.runs.extend(listing.ledgers.iter().copied());
        (self.runs).extend(listing.journals.iter().filter_map(|it| it.run));
        let partitions = Vec::from_iter(listing.subdirectories.iter().filter_map(|name| {
            let deleted = DeletedName::parse(name).map(|it| it.partition);
            let index = deleted.or_else(|| partition_index(name))?;
            Some((name, index, deleted.is_some()))
        }));
        let threads = threads.min(partitions.len() / PARTITIONS_PER_THREAD_MIN);
        let contents = parallel::map(&partitions, threads, |(name, _, is_deleted)| {
            let directory = log_dir.join(name);
            let topic = probable_topic_of(disk, &directory).unwrap_or_default();
            let files = (!is_deleted).then(|| disk.list(&directory));
            (directory, topic, files)
        });
        for ((name, index, is_deleted), (directory, topic, files)) in
            partitions.into_iter().zip(contents)
        {
            let id = topic.map(|topic| PartitionId { topic, index });
            if is_deleted {
                if let Some(id) = id {
                    self.deleted.entry(id).or_default().push(directory);
                }
                continue;
            }
            if let Some(id) = id {
                self.by_partition
                    .entry(id)
                    .or_default()
                    .push(directory.clone());
            }
            for file in files.iter().flatten().flatten() {
                let mark = marks::run_of(&file.name).map(|run| (run, directory.join(&file.name)));
                self.marks.extend(mark);
            }
            match files.filter(|_| with_markers) {
                Some(Ok(files)) => self.add_files(&directory, &files),
                Some(Err(error)) => self.unlisted.push((directory.clone(), error)),
                None => {}
            }
            self.by_name
                .entry(name.clone())
                .or_default()
                .push((directory, topic));
        }
        Ok(())
    }

    fn add_files(&mut self, directory: &Path, files: &[Entry]) {
        for file in files {
            let directories = match log::parse_file_name(&file.name) {
                Some((Offset(id @ MARKER_MIN..), FileKind::TxnIndex, Stage::Deleted)) => {
                    self.by_marker.entry(StreamId(id as u64)).or_default()
                }
                Some((base, FileKind::Log, Stage::Live)) => {
                    self.by_segment.entry(base).or_default()
                }
                _ => continue,
            };
            directories.push(directory.to_owned());
        }
    }

    /// Removes the marks of the journals that were replayed, and the markers. Opening a log would remove those too, but with
    /// a sync of its directory.
    pub(super) fn remove_markers(&self, disk: &dyn Disk) {
        for (_, mark) in self.marks.iter().filter(|(run, _)| self.runs.contains(run)) {
            let _ = disk.unlink(mark);
        }
        for (id, directories) in &self.by_marker {
            let name =
                log::staged_file_name(Offset(id.0 as i64), FileKind::TxnIndex, Stage::Deleted);
            for directory in directories {
                let _ = disk.unlink(&directory.join(&name));
            }
        }
    }

    fn log_dir(&self, path: &Path) -> &LogDir {
        let found = self.log_dirs.iter().find(|it| it.path == path);
        found.expect("the log directory was added")
    }

    /// The slots of the journal's ledger, if it has one.
    pub(super) fn slots(&self, journal: &Journal) -> &[Option<Slot>] {
        let ledgers = &self.log_dir(journal.log_dir()).ledgers;
        journal
            .run
            .and_then(|run| ledgers.get(&run))
            .map_or(&[], Vec::as_slice)
    }

    /// Describes a stream that has not [ended](has_ended).
    pub(super) fn resolve(
        &self,
        disk: &dyn Disk,
        journal: &Arc<Journal>,
        label: Label,
        segment: Offset,
    ) -> Stream {
        let mut stream = Stream {
            journals: vec![journal.clone()],
            label,
            segment,
            name: "unknown-0".to_owned(),
            state: None,
            is_fenced: self.log_dir(journal.log_dir()).is_fenced,
            log: None,
            is_in_place: false,
            copies: Vec::new(),
        };
        let is_own = |directory: &PathBuf| directory.parent() == Some(journal.log_dir());
        let (recorded, mut directories) = match stream.partition() {
            Some(partition) => {
                let slot = own_slot(self.slots(journal), journal, label);
                stream.state = slot.map(|it| it.state_of(label.stream()));
                let slot = slot.filter(|it| it.generation == label.stream().generation());
                let recorded = slot.map(|it| it.directory.as_str());
                stream.name = recorded.map_or_else(
                    || format!("{}-{}", partition.topic, partition.index),
                    str::to_owned,
                );
                (recorded, self.directories(partition, recorded))
            }
            None => {
                let marked = self.by_marker.get(&label.stream());
                stream.state = marked.map(|_| StreamState::Open);
                // Other brokers remove the markers of all logs.
                stream.is_fenced =
                    marked.is_some() || self.by_marker.values().flatten().any(is_own);
                (None, marked.cloned().unwrap_or_default())
            }
        };
        if let (None, Some(directory)) = (recorded, directories.first()) {
            stream.name = partition_name(directory);
        }
        let mut logs = match journal.run {
            Some(_) => writable(&directories),
            None => directories.clone(),
        };
        let is_trusted = stream.state == Some(StreamState::Open) && stream.is_fenced;
        if is_trusted && logs.iter().any(is_own) {
            logs.retain(|it| is_own(it));
        }
        if logs.iter().any(|it| Some(&*name_of(it)) == recorded) {
            logs.retain(|it| Some(&*name_of(it)) == recorded);
        }
        stream.log = longest(disk, logs, journal.log_dir());
        stream.is_in_place = is_trusted && stream.log.as_ref().is_some_and(is_own);
        directories.retain(|it| Some(it) != stream.log.as_ref());
        stream.copies = directories;
        if stream.state.is_none() {
            // A deletion ends its partition's streams first.
            let deleted = self.deleted.get(&label.partition());
            stream.copies.extend(deleted.into_iter().flatten().cloned());
        }
        stream
    }

    /// The log in service that has a partition's records.
    pub(super) fn live_log(
        &self,
        disk: &dyn Disk,
        partition: PartitionId,
        preferred: &Path,
    ) -> Option<PathBuf> {
        let mut logs = self.directories(partition, None);
        logs.retain(|it| is_live(it));
        longest(disk, logs, preferred)
    }

    /// The directories of that name in all log directories.
    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = &PathBuf> {
        self.by_name.get(name).into_iter().flatten().map(|it| &it.0)
    }

    fn directories(&self, partition: PartitionId, recorded: Option<&str>) -> Vec<PathBuf> {
        let mut found = self
            .by_partition
            .get(&partition)
            .cloned()
            .unwrap_or_default();
        // Opening the log repairs a topic id that is missing or has flipped bits.
        for (directory, stored) in recorded
            .and_then(|it| self.by_name.get(it))
            .into_iter()
            .flatten()
        {
            if stored.is_none_or(|it| log::is_near_topic_id(it, partition.topic))
                && !found.contains(directory)
            {
                found.push(directory.clone());
            }
        }
        found
    }

    /// Names the partitions with an open stream whose run has no journal of its kind. That is no proof of a loss, because a
    /// stream may begin before its journal exists.
    pub(super) fn missing_journal_warning(
        &self,
        disk: &dyn Disk,
        listing: &Listing,
    ) -> Option<String> {
        let present = listing.journals.iter().filter(|it| {
            !disk
                .open(&it.file(), OpenMode::Read)
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        });
        let present = Vec::from_iter(present.map(|it| (it.run, it.kind)));
        let log_dir = self.log_dir(&listing.log_dir);
        let mut names = SortedSet::new();
        for (run, slots) in &log_dir.ledgers {
            for slot in slots.iter().flatten() {
                if slot.state == StreamState::Open && !present.contains(&(Some(*run), slot.kind)) {
                    names.insert(slot.directory.as_str());
                }
            }
        }
        // A finished replay lifts the fence before it removes the ledgers.
        if names.is_empty() || !log_dir.is_fenced {
            return None;
        }
        let mut list = Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ");
        if names.len() > NAMES_MAX {
            list += &format!(" and {} more", names.len() - NAMES_MAX);
        }
        Some(format!(
            "{} lacks the journal of {list}: either the broker crashed before it needed one, or it was removed and these \
             replicas may have lost their newest records",
            log_dir.path.display()
        ))
    }
}

/// Whether the slots of the journal's ledger say that the stream has ended.
pub(super) fn has_ended(slots: &[Option<Slot>], journal: &Journal, label: Label) -> bool {
    own_slot(slots, journal, label)
        .is_some_and(|it| it.state_of(label.stream()) == StreamState::Ended)
}

/// The ledgers of 0.1.5 have the same name in all log directories, so merging two can leave a journal with another's.
fn own_slot<'a>(slots: &'a [Option<Slot>], journal: &Journal, label: Label) -> Option<&'a Slot> {
    let slot = slots.get(label.stream().slot())?.as_ref()?;
    let is_foreign = slot.generation == label.stream().generation()
        && (slot.kind != journal.kind
            || partition_index(&slot.directory) != Some(label.partition().index));
    (!is_foreign).then_some(slot)
}

fn is_live(directory: &Path) -> bool {
    EntryName::parse(&name_of(directory)).is_none()
}

/// What a broker has quarantined is another log. An operator may have renamed this one.
fn writable(directories: &[PathBuf]) -> Vec<PathBuf> {
    let has_live = directories.iter().any(|it| is_live(it));
    let is_writable = |it: &&PathBuf| {
        EntryName::parse(&name_of(it)).is_none_or(|it| !has_live && it.admitted.is_none())
    };
    directories.iter().filter(is_writable).cloned().collect()
}

/// Of several copies of a log, the one in the `preferred` log directory unless it is empty, or else the largest.
fn longest(disk: &dyn Disk, mut logs: Vec<PathBuf>, preferred: &Path) -> Option<PathBuf> {
    if logs.len() <= 1 {
        return logs.pop();
    }
    logs.into_iter().max_by_key(|it| {
        let bytes = segment_bytes(disk, it).unwrap_or(0);
        (bytes > 0, it.parent() == Some(preferred), bytes)
    })
}

fn partition_name(directory: &Path) -> String {
    let name = name_of(directory);
    EntryName::parse(&name).map_or(name.clone(), |it| format!("{}-{}", it.topic, it.partition))
}

/// `None` unless the directory holds a log. Others, such as `lost+found`, may be unreadable.
pub(super) fn partition_index(name: &str) -> Option<PartitionIndex> {
    match EntryName::parse(name) {
        Some(entry) => (!names::is_unplaced_entry(name)).then_some(entry.partition),
        None => name.rsplit_once('-')?.1.parse().ok().map(PartitionIndex),
    }
}
