//! Reads what the journals of a log directory add to its segments, for tools that change nothing.

use super::block::Label;
use super::by_position::{last_segment, read};
use super::catalog::{self, Catalog, Stream};
use super::listing::{Journal, Listing, at};
use super::scan::{self, Sink};
use super::slots::{Slot, StreamState};
use super::window::{Span, Window};
use crate::batch::Header;
use crate::io::{Disk, OpenMode};
use crate::sorted::SortedMap;
use crate::types::Offset;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How many bytes of batches are compared with their segments at once.
const WINDOW_BYTES: usize = 8 << 20;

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
    /// The journals with entries whose ledger is missing or damaged. A replay may quarantine truncated records of those.
    pub without_ledger: Vec<PathBuf>,
    /// Of journals that are torn or corrupt.
    pub warnings: Vec<String>,
    /// The warning of journals that seem to have been removed. It means nothing while a broker creates and removes them.
    pub missing: Option<String>,
}

/// Reads the journals of a log directory. Takes no lock and changes nothing. Holds only the bytes that the segments lack.
///
/// # Errors
/// The directory, a ledger or a journaled segment cannot be read.
pub fn read_journals(disk: &dyn Disk, log_dir: &Path) -> Result<Journaled> {
    let listing = Listing::read(disk, log_dir)?;
    let mut journaled = Journaled::default();
    if listing.is_empty() {
        return Ok(journaled);
    }
    let mut catalog = Catalog::default();
    let with_markers = listing.journals.iter().any(|it| it.run.is_none());
    catalog.add(disk, &listing, with_markers, 1)?;
    let mut segments = SortedMap::new();
    for journal in &listing.journals {
        let mut reader = Reader {
            disk,
            catalog: &catalog,
            journal,
            slots: catalog.slots(journal),
            numbers: SortedMap::new(),
            paths: Vec::new(),
            window: Window::default(),
            segments: &mut segments,
            lacks_ledger: false,
            result: Ok(()),
        };
        let scanned = scan::scan(disk, journal, &mut reader);
        reader.drain();
        reader.result?;
        journaled
            .without_ledger
            .extend(reader.lacks_ledger.then(|| journal.path.clone()));
        journaled
            .warnings
            .extend(journal.warning(scanned.invalid_blocks));
        journaled
            .unreadable
            .extend(scanned.error.map(|it| journal.explain(&it)));
    }
    let segments = segments.into_iter();
    journaled.unwritten = segments
        .filter_map(|(path, it)| it.into_unwritten(path))
        .collect();
    journaled.missing = catalog.missing_journal_warning(disk, &listing);
    Ok(journaled)
}

/// What the journals have for one segment.
struct Segment {
    /// A running broker may write more meanwhile.
    length: u64,
    /// The bytes that reach beyond that length, by their position and whether they are damaged.
    beyond: SortedMap<(u64, bool), Vec<u8>>,
    holes: Vec<(u64, Vec<u8>)>,
}

impl Segment {
    fn add(&mut self, span: Span<'_>, is_damaged: bool) {
        if span.end() > self.length {
            let known = self.beyond.entry((span.position, is_damaged)).or_default();
            if known.len() < span.bytes.len() {
                *known = span.bytes.to_vec();
            }
        }
    }

    fn into_unwritten(self, segment: PathBuf) -> Option<Unwritten> {
        let mut bytes = Vec::new();
        for ((position, _), more) in self.beyond {
            let present = (self.length + bytes.len() as u64).checked_sub(position);
            bytes.extend_from_slice(
                present
                    .and_then(|it| more.get(it as usize..))
                    .unwrap_or_default(),
            );
        }
        (!bytes.is_empty() || !self.holes.is_empty()).then_some(Unwritten {
            segment,
            position: self.length,
            bytes,
            holes: self.holes,
        })
    }
}

/// The scan of one journal.
struct Reader<'a> {
    disk: &'a dyn Disk,
    catalog: &'a Catalog,
    journal: &'a Arc<Journal>,
    slots: &'a [Option<Slot>],
    /// The index of each stream's segment in `paths`.
    numbers: SortedMap<(Label, Offset), Option<usize>>,
    paths: Vec<PathBuf>,
    window: Window,
    segments: &'a mut SortedMap<PathBuf, Segment>,
    lacks_ledger: bool,
    result: Result<()>,
}

impl Reader<'_> {
    /// `None` unless the stream's batches belong at their positions.
    fn add_stream(&mut self, stream: &Stream, log: &Path) -> Result<Option<usize>> {
        if stream.state != Some(StreamState::Open)
            || !stream.is_durable() && last_segment(self.disk, log)? != Some(stream.segment)
        {
            return Ok(None);
        }
        let path = stream.segment_path(log);
        let length = match self.disk.open(&path, OpenMode::Read) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => self.disk.info(&opened?)?.length,
        };
        self.segments.entry(path.clone()).or_insert(Segment {
            length,
            beyond: SortedMap::new(),
            holes: Vec::new(),
        });
        self.paths.push(path);
        Ok(Some(self.paths.len() - 1))
    }

    fn drain(&mut self) {
        self.window.drain(&mut |number, span| {
            let path = &self.paths[number];
            let segment = self.segments.get_mut(path).expect("it was added");
            let length = segment
                .length
                .saturating_sub(span.position)
                .min(span.bytes.len() as u64);
            let file = self.disk.open(path, OpenMode::Read);
            match file.and_then(|it| read(self.disk, &it, span.position, length)) {
                Ok(stored) => segment.holes.extend(hole_in(span, &stored)),
                Err(error) => self.result = Err(at(path)(error)),
            }
            segment.add(span, false);
        });
    }
}

impl Sink for Reader<'_> {
    fn select(&mut self, label: Label, segment: Offset) -> Option<usize> {
        if let Some(number) = self.numbers.get(&(label, segment)) {
            return *number;
        }
        if catalog::has_ended(self.slots, self.journal, label) {
            return None;
        }
        let stream = self
            .catalog
            .resolve(self.disk, self.journal, label, segment);
        self.lacks_ledger |= stream.state.is_none() && self.journal.run.is_some();
        let mut number = None;
        if let Some(log) = &stream.log {
            match self.add_stream(&stream, log) {
                Ok(added) => number = added,
                Err(error) => self.result = Err(at(log)(error)),
            }
        }
        self.numbers.insert((label, segment), number);
        number
    }

    fn intact(&mut self, stream: usize, position: u64, batch: &[u8]) {
        self.window.push(stream, position, batch);
        if self.window.size() >= WINDOW_BYTES {
            self.drain();
        }
    }

    fn damaged(&mut self, stream: usize, position: u64, bytes: &[u8]) {
        if Header::find(bytes).is_some() {
            let segment = self
                .segments
                .get_mut(&self.paths[stream])
                .expect("it was added");
            segment.add(Span { position, bytes }, true);
        }
    }
}

/// The part of a span that a file lacks, with its position, if the file differs only by zeros.
fn hole_in(span: Span<'_>, stored: &[u8]) -> Option<(u64, Vec<u8>)> {
    if span.bytes.starts_with(stored) {
        return None;
    }
    let differs = |at: &usize| stored[*at] != span.bytes[*at];
    let (first, last) = (
        (0..stored.len()).find(differs)?,
        (0..stored.len()).rfind(differs)?,
    );
    let is_hole = (first..=last).filter(differs).all(|at| stored[at] == 0);
    is_hole.then(|| {
        (
            span.position + first as u64,
            span.bytes[first..=last].to_vec(),
        )
    })
}
