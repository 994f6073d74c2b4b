//! Finds the journals of a log directory, their streams, and the partitions that those belong to.
//!
//! An earlier release's entry names only a number. Its partition is the one with the marker `NUMBER.txnindex.deleted`.

use super::block::{self, BLOCK_BYTES, Entry, Format};
use super::ledger::name_of;
use super::names::{self, JournalKind, RunId};
use super::place::{self, Extent};
use super::slots::{SLOT_BYTES, Slot, StreamId, StreamState};
use super::{fence, page, staging};
use crate::io::{Disk, FileRange, OpenMode};
use crate::log::{self, FileKind, Stage};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::quarantine::EntryName;
use crate::store::{files, probable_topic_of};
use crate::types::{Offset, PartitionId, PartitionIndex, TopicId};
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

/// The number of a marker is at least this, far above the offsets of real segments.
const MARKER_MIN: i64 = 1 << 60;
/// How many partitions a warning names.
const NAMES_MAX: usize = 10;

/// Journaled bytes that a segment's file lacks.
#[derive(Debug)]
pub struct Unwritten {
    /// The file.
    pub segment: PathBuf,
    /// Its length.
    pub position: u64,
    /// What follows. A replay stops before a batch that is torn or corrupt.
    pub bytes: Vec<u8>,
    /// What belongs at these positions, where a power failure has left zeros.
    pub holes: Vec<(u64, Vec<u8>)>,
}

/// What the journals of a log directory have and its segments lack.
#[derive(Default, Debug)]
pub struct Journaled {
    /// At most one for each segment.
    pub unwritten: Vec<Unwritten>,
    /// The cause and the remedy for each journal that cannot be read in full.
    pub unreadable: Vec<String>,
    /// The journals with entries whose ledger is missing or damaged. A replay writes none of those to a log.
    pub without_ledger: Vec<PathBuf>,
    /// Of journals that are torn or corrupt, or seem to have been removed.
    pub warnings: Vec<String>,
}

/// Reads the journals of a log directory. Takes no lock and changes nothing.
///
/// # Errors
/// The directory, a ledger or a journaled segment cannot be read.
pub fn read_journals(disk: &dyn Disk, log_dir: &Path) -> Result<Journaled> {
    let listing = Listing::read(disk, log_dir)?;
    let mut journaled = Journaled::default();
    if listing.is_empty() {
        return Ok(journaled);
    }
    let catalog = Catalog::read(disk, &listing)?;
    let mut longest: SortedMap<PathBuf, Unwritten> = SortedMap::new();
    let end = |it: &Unwritten| it.position + it.bytes.len() as u64;
    for journal in &listing.journals {
        let content = journal.read(disk, &catalog);
        let invalid_blocks = journal.invalid_blocks(&content);
        journaled.warnings.extend(journal.warning(invalid_blocks));
        journaled
            .unreadable
            .extend(content.error.map(|it| journal.explain(&it)));
        if let Some(run) = journal.run
            && content
                .streams
                .iter()
                .any(|it| catalog.slot(run, it.id).is_none())
        {
            journaled.without_ledger.push(journal.path.clone());
        }
        for stream in content.streams {
            for directory in catalog.targets(&stream) {
                let found = place::unwritten(disk, &directory, journal.kind, &stream);
                let Some(mut found) = found.map_err(at(&directory))? else {
                    continue;
                };
                if let Some(mut other) = longest.remove(&found.segment) {
                    if end(&found) <= end(&other) {
                        std::mem::swap(&mut found, &mut other);
                    }
                    found.holes.append(&mut other.holes);
                }
                longest.insert(found.segment.clone(), found);
            }
        }
    }
    journaled.unwritten = longest.into_values().collect();
    (journaled.warnings).extend(catalog.missing_journal_warning(disk, &listing)?);
    Ok(journaled)
}

/// The names in a log directory.
pub(super) struct Listing {
    log_dir: PathBuf,
    /// The durable ones first.
    pub(super) journals: Vec<Journal>,
    pub(super) ledgers: Vec<RunId>,
    subdirectories: Vec<String>,
}

impl Listing {
    pub(super) fn read(disk: &dyn Disk, log_dir: &Path) -> Result<Listing> {
        let (mut journals, mut ledgers, mut subdirectories) = (Vec::new(), Vec::new(), Vec::new());
        for entry in disk.list(log_dir)? {
            if let Some((kind, run)) = names::parse_journal(&entry) {
                let path = log_dir.join(entry.name);
                journals.push(Journal { path, kind, run });
            } else if entry.is_directory {
                subdirectories.push(entry.name);
            } else {
                ledgers.extend(RunId::of_ledger(&entry.name));
            }
        }
        let log_dir = log_dir.to_owned();
        Ok(Listing {
            log_dir,
            journals,
            ledgers,
            subdirectories,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.journals.is_empty() && self.ledgers.is_empty()
    }

    /// Whether it has a journal that earlier releases would ignore.
    pub(super) fn needs_fence(&self) -> bool {
        self.journals.iter().any(|it| it.run.is_some())
    }

    /// Removes the journals, which must not outlive the fence or their ledgers, and then those.
    pub(super) fn remove(&self, disk: &dyn Disk) -> Result<()> {
        for Journal { path, .. } in &self.journals {
            files::remove_directory_with_files(disk, path).map_err(at(path))?;
        }
        disk.sync_directory(&self.log_dir)?;
        fence::lift(disk, &self.log_dir)?;
        for run in &self.ledgers {
            disk.unlink(&self.log_dir.join(run.ledger_name()))?;
        }
        Ok(())
    }
}

pub(super) struct Journal {
    /// Its file, or the directory of a staging journal.
    pub(super) path: PathBuf,
    pub(super) kind: JournalKind,
    pub(super) run: Option<RunId>,
}

pub(super) struct Content {
    /// Those that have not ended.
    pub(super) streams: Vec<Stream>,
    invalid_blocks: u64,
    /// Why some or all of the file could not be read.
    pub(super) error: Option<Error>,
}

/// What one journal has of a stream.
pub(super) struct Stream {
    pub(super) run: Option<RunId>,
    pub(super) id: StreamId,
    /// Zero without a run.
    pub(super) partition: PartitionId,
    pub(super) segment: Offset,
    pub(super) extents: Vec<Extent>,
}

impl Journal {
    fn file(&self) -> PathBuf {
        match self.kind {
            JournalKind::Durable => self.path.clone(),
            JournalKind::Staging => self.path.join(staging::JOURNAL),
        }
    }

    /// Adds the remedy to the error of an unreadable journal.
    pub(super) fn explain(&self, error: &Error) -> String {
        format!(
            "{error}; repair it, or move {} out of the log directory to give up its records. A running broker then needs a restart",
            self.path.display()
        )
    }

    /// Includes the corrupt batches of a durable journal, whose block checksums do not cover the records.
    pub(super) fn invalid_blocks(&self, content: &Content) -> u64 {
        if self.kind != JournalKind::Durable || self.run.is_none() {
            return content.invalid_blocks;
        }
        let extents = content.streams.iter().flat_map(|stream| &stream.extents);
        content.invalid_blocks + extents.map(Extent::corrupt_batches).sum::<u64>()
    }

    pub(super) fn warning(&self, invalid_blocks: u64) -> Option<String> {
        (invalid_blocks > 0 && self.kind == JournalKind::Durable).then(|| {
            format!(
                "{} is torn or corrupt. A power failure tears only unacknowledged writes; otherwise check the disk, because \
                 records that no other replica has may be lost",
                self.path.display()
            )
        })
    }

    pub(super) fn read(&self, disk: &dyn Disk, catalog: &Catalog) -> Content {
        let path = self.file();
        let (bytes, error) = match files::read_if_there(disk, &path) {
            Ok(bytes) => (bytes.unwrap_or_default(), None),
            Err(error) => (
                readable_blocks(disk, &path, &error).unwrap_or_default(),
                Some(at(&path)(error)),
            ),
        };
        let format = self.run.map_or(Format::Legacy, |_| Format::Labeled);
        let (mut entries, mut invalid_blocks) = (Vec::new(), 0);
        for page in bytes.chunks(BLOCK_BYTES) {
            let take = |entry| entries.push(entry);
            invalid_blocks += u64::from(!read_page(page, self.kind, format, take));
        }
        entries.retain(|it| catalog.state(self.run, it.label.stream()) != StreamState::Ended);
        entries.sort_unstable_by_key(|it| (it.label, it.segment, it.start()));
        let streams = entries.chunk_by(|a, b| (a.label, a.segment) == (b.label, b.segment));
        let streams = streams.map(|entries| Stream {
            run: self.run,
            id: entries[0].label.stream(),
            partition: entries[0].label.partition(),
            segment: entries[0].segment,
            extents: Extent::assemble(entries),
        });
        Content {
            streams: streams.collect(),
            invalid_blocks,
            error,
        }
    }
}

/// Returns whether all checksums are right. A durable journal may have either kind of page.
fn read_page<'a>(
    page: &'a [u8],
    kind: JournalKind,
    format: Format,
    take: impl FnMut(Entry<'a>),
) -> bool {
    if kind == JournalKind::Durable
        && let Some(entries) = block::entries(page, format)
    {
        entries.for_each(take);
        return true;
    }
    page::read_frames(page, format, take)
}

/// What is left of a file with bad sectors.
fn readable_blocks(disk: &dyn Disk, path: &Path, error: &Error) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // That is the error of a file which is too large.
    if error.kind() != ErrorKind::InvalidData {
        let file = disk.open(path, OpenMode::Read)?;
        for position in (0..disk.info(&file)?.length).step_by(BLOCK_BYTES) {
            let range = FileRange {
                file: file.clone(),
                position,
                length: BLOCK_BYTES as u64,
            };
            bytes.extend(files::read_range(disk, &range).unwrap_or_default());
        }
    }
    Ok(bytes)
}

/// The ledgers and the partitions of a log directory.
#[derive(Default)]
pub(super) struct Catalog {
    log_dir: PathBuf,
    /// `None` for a damaged slot.
    pub(super) ledgers: SortedMap<RunId, Vec<Option<Slot>>>,
    /// Quarantined directories too.
    by_partition: SortedMap<PartitionId, Vec<PathBuf>>,
    topic_ids: SortedMap<String, Option<TopicId>>,
    /// These three are empty without a journal of an earlier release.
    pub(super) by_marker: SortedMap<StreamId, Vec<PathBuf>>,
    pub(super) by_segment: SortedMap<Offset, Vec<PathBuf>>,
    pub(super) unlisted: Vec<(PathBuf, Error)>,
}

impl Catalog {
    pub(super) fn read(disk: &dyn Disk, listing: &Listing) -> Result<Catalog> {
        let log_dir = &listing.log_dir;
        let mut catalog = Catalog {
            log_dir: log_dir.clone(),
            ..Catalog::default()
        };
        for run in &listing.ledgers {
            let path = log_dir.join(run.ledger_name());
            let bytes = files::read_whole(disk, &path).map_err(at(&path))?;
            catalog
                .ledgers
                .insert(*run, bytes.chunks(SLOT_BYTES).map(Slot::decode).collect());
        }
        let has_markers = listing.journals.iter().any(|it| it.run.is_none());
        for name in &listing.subdirectories {
            let Some(index) = partition_index(name) else {
                continue;
            };
            let directory = log_dir.join(name);
            let topic = probable_topic_of(disk, &directory).unwrap_or_default();
            catalog.topic_ids.insert(name.clone(), topic);
            if let Some(topic) = topic {
                let known = catalog.by_partition.entry(PartitionId { topic, index });
                known.or_default().push(directory.clone());
            }
            if has_markers && let Err(error) = catalog.list_files(disk, &directory) {
                catalog.unlisted.push((directory, error));
            }
        }
        Ok(catalog)
    }

    fn list_files(&mut self, disk: &dyn Disk, directory: &Path) -> Result<()> {
        for file in disk.list(directory)? {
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
        Ok(())
    }

    /// Opening a log would remove its marker too, but with a sync of its directory.
    pub(super) fn remove_markers(&self, disk: &dyn Disk) {
        for (id, directories) in &self.by_marker {
            let name =
                log::staged_file_name(Offset(id.0 as i64), FileKind::TxnIndex, Stage::Deleted);
            for directory in directories {
                let _ = disk.unlink(&directory.join(&name));
            }
        }
    }

    /// Names the partitions with an open stream whose run has no journal of its kind. That is no proof of a loss, because a
    /// stream may begin before its journal exists.
    pub(super) fn missing_journal_warning(
        &self,
        disk: &dyn Disk,
        listing: &Listing,
    ) -> Result<Option<String>> {
        let present = listing.journals.iter().filter(|it| {
            !disk
                .open(&it.file(), OpenMode::Read)
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        });
        let present = Vec::from_iter(present.map(|it| (it.run, it.kind)));
        let mut names = SortedSet::new();
        for (run, slots) in &self.ledgers {
            for slot in slots.iter().flatten() {
                if slot.state == StreamState::Open && !present.contains(&(Some(*run), slot.kind)) {
                    names.insert(slot.directory.as_str());
                }
            }
        }
        // A finished replay lifts the fence before it removes the ledgers.
        if names.is_empty() || fence::is_lifted(disk, &self.log_dir)? {
            return Ok(None);
        }
        let mut list = Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ");
        if names.len() > NAMES_MAX {
            list += &format!(" and {} more", names.len() - NAMES_MAX);
        }
        Ok(Some(format!(
            "{} lacks the journal of {list}: either the broker crashed before it needed one, or it was removed and these \
             replicas may have lost their newest records",
            self.log_dir.display()
        )))
    }

    pub(super) fn slot(&self, run: RunId, stream: StreamId) -> Option<&Slot> {
        self.ledgers.get(&run)?.get(stream.slot())?.as_ref()
    }

    /// Without its slot or marker, a stream may or may not have been truncated.
    fn state(&self, run: Option<RunId>, stream: StreamId) -> StreamState {
        let known = match run {
            Some(run) => self.slot(run, stream).map(|it| it.state_of(stream)),
            None => self.by_marker.get(&stream).map(|_| StreamState::Open),
        };
        known.unwrap_or(StreamState::Detached)
    }

    fn recorded_name(&self, stream: &Stream) -> Option<&str> {
        let slot = self.slot(stream.run?, stream.id)?;
        (slot.generation == stream.id.generation()).then_some(&slot.directory)
    }

    /// The directories of a stream's partition, in service or not.
    pub(super) fn directories(&self, stream: &Stream) -> &[PathBuf] {
        let found = match stream.run {
            Some(_) => self.by_partition.get(&stream.partition),
            None => self.by_marker.get(&stream.id),
        };
        found.map_or(&[], Vec::as_slice)
    }

    /// The directories that a stream's batches are written to.
    pub(super) fn targets(&self, stream: &Stream) -> Vec<PathBuf> {
        if self.state(stream.run, stream.id) != StreamState::Open {
            return Vec::new();
        }
        // Opening the log repairs a topic id that is missing or has flipped bits.
        let topic = stream.partition.topic;
        if let Some(name) = self.recorded_name(stream)
            && let Some(stored) = self.topic_ids.get(name)
            && stored.is_none_or(|it| it == topic || log::is_near_topic_id(it, topic))
        {
            return vec![self.log_dir.join(name)];
        }
        let mut found = self.directories(stream).to_vec();
        if stream.run.is_some() {
            // What a broker has quarantined is another log. An operator may have renamed this one.
            let is_live = |it: &PathBuf| EntryName::parse(&name_of(it)).is_none();
            let has_live = found.iter().any(is_live);
            found.retain(|it| {
                EntryName::parse(&name_of(it)).is_none_or(|it| !has_live && it.admitted.is_none())
            });
        }
        found
    }

    /// `<topic>-<partition>`, with the topic's id if its name is unknown.
    pub(super) fn partition_name(&self, stream: &Stream) -> String {
        let found = self.directories(stream).first().map(|it| name_of(it));
        let name = self.recorded_name(stream).map(str::to_owned).or(found);
        match (name, stream.run) {
            (Some(name), _) => match EntryName::parse(&name) {
                Some(entry) => format!("{}-{}", entry.topic, entry.partition),
                None => name,
            },
            (None, Some(_)) => format!("{}-{}", stream.partition.topic, stream.partition.index),
            (None, None) => "unknown-0".to_owned(),
        }
    }
}

/// `None` unless the directory holds a log. Others, such as `lost+found`, may be unreadable.
fn partition_index(name: &str) -> Option<PartitionIndex> {
    match EntryName::parse(name) {
        Some(entry) => (!names::is_unplaced_entry(name)).then_some(entry.partition),
        None => name.rsplit_once('-')?.1.parse().ok().map(PartitionIndex),
    }
}

pub(super) fn at(path: &Path) -> impl Fn(Error) -> Error {
    move |error| {
        let message = format!("cannot replay the journal: {}: {error}", path.display());
        Error::new(error.kind(), message)
    }
}

#[cfg(test)]
mod tests {
    use super::super::block::Label;
    use super::super::page::PageWriter;
    use super::*;
    use crate::batch::{Builder, crc32c};
    use crate::types::{LeaderEpoch, Timestamp};

    #[test]
    fn intact_batches_are_found_in_blocks_and_frames_whichever_page_is_lost() {
        let mut frames = PageWriter::new(crc32c);
        let (label, segment, mut content) = (Label::numbered(1), Offset(0), Vec::new());
        for offset in 0..5 {
            let mut builder = Builder::new(Offset(offset), LeaderEpoch(0));
            builder.push(Timestamp(0), None, Some(&[1; 3000]), &[]);
            let (bytes, position) = (&builder.finish()[..], content.len() as u32);
            frames.push_contiguous(&label, segment, position, bytes);
            content.extend_from_slice(bytes);
        }
        let size = content.len() / 5;
        let batches = |journal: &[u8]| {
            let mut entries = Vec::new();
            for page in journal.chunks(BLOCK_BYTES) {
                read_page(page, JournalKind::Durable, Format::Labeled, |it| {
                    entries.push(it)
                });
            }
            let mut found = Vec::new();
            for span in Extent::assemble(&entries)
                .iter()
                .flat_map(Extent::intact_spans)
            {
                let (start, end) = (span.position as usize, span.end() as usize);
                assert!(span.bytes == content[start..end]);
                found.extend(start / size..end / size);
            }
            found
        };
        let frames = frames.into_pages().to_vec();
        let blocks = block::from_pages(&frames);
        for (mut journal, after_flip) in [(frames, &[0, 1, 3, 4][..]), (blocks, &[0, 3, 4])] {
            assert_eq!(batches(&journal), [0, 1, 2, 3, 4]);
            assert_eq!(batches(&journal[..BLOCK_BYTES]), [0]);
            assert_eq!(batches(&journal[BLOCK_BYTES..]), [2, 3, 4]);
            journal[2 * BLOCK_BYTES - 100] ^= 1;
            assert_eq!(batches(&journal), after_flip);
        }
    }
}
