//! Takes the batches of journals to their logs, or else to the quarantine, with bounded memory.
//!
//! A pass scans each journal once, through a [`Window`]. Batches that a log has, or that fit their position at once, are
//! done. The others wait in a [`Spool`] until the end of the pass, when each stream's are tried in order: by position,
//! and then by offset. Another pass follows only if one has failed in part, for lack of space for example, and made progress.

use super::block::Label;
use super::by_offset::{Place, StoredLog};
use super::by_position::{self, Target};
use super::catalog::{self, Catalog, Stream};
use super::listing::{Journal, at};
use super::names::{JournalKind, RunId};
use super::scan::{self, Scanned, Sink};
use super::slots::{Slot, StreamState};
use super::spool::{Chain, Spool};
use super::unplaced::{self, Kept};
use super::window::{Span, Window};
use crate::batch::{self, Header};
use crate::io::{Disk, OpenMode};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::checkpoints::{CLEANED, LOG_STARTS, NamedOffsets};
use crate::store::files;
use crate::types::{LeaderEpoch, Offset};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The window takes an eighth of the journals' size within these bounds, and the spool's memory half as much.
const WINDOW_BYTES_MIN: u64 = 4096;
const WINDOW_BYTES_MAX: u64 = 7 << 20;
/// The window of a broker with many partitions has so many bytes for each stream, fewer than an open log takes.
const WINDOW_BYTES_PER_STREAM: usize = 2048;
/// How many segments are searched in all for the batches of an earlier release that have no marker.
const SEARCHES_MAX: usize = 1_000_000;

/// What has become of a stream.
pub(super) struct Outcome {
    pub(super) stream: Stream,
    /// Bytes written to segments, whether they had been lost or not.
    pub(super) bytes: u64,
    /// The segments to sync before its journals are removed.
    pub(super) segments: SortedSet<PathBuf>,
    /// The batches that fit no log, and their entry, which needs a sync too.
    pub(super) kept: Option<(Kept, Result<PathBuf>)>,
    /// Why its log still lacks batches.
    pub(super) failure: Option<Error>,
}

struct Progress {
    outcome: Outcome,
    target: Target,
    /// The spans that this pass has not placed, the offset of the first, and the latest leader epoch in them.
    waiting: Chain,
    first_offset: Offset,
    last_epoch: LeaderEpoch,
    /// The log that has batches of an earlier release's stream without a marker. Another log may have the same.
    witness: Option<PathBuf>,
    /// The end of its last intact batch.
    intact_end: u64,
    is_done: bool,
}

/// The journals that share a numbering of streams.
type Series = (PathBuf, Option<RunId>, JournalKind);

pub(super) struct Placement<'a> {
    disk: &'a dyn Disk,
    log_dirs: &'a [PathBuf],
    /// Only the first pass of a start discovers streams.
    catalog: Option<&'a Catalog>,
    streams: Vec<Progress>,
    /// The index of each in `streams`.
    numbers: SortedMap<Series, Numbers>,
    checkpoints: NamedOffsets<'a>,
    open_files_max: usize,
    searches_left: usize,
}

type Numbers = SortedMap<(u64, Offset, Label), usize>;

impl<'a> Placement<'a> {
    pub(super) fn new(
        disk: &'a dyn Disk,
        log_dirs: &'a [PathBuf],
        catalog: Option<&'a Catalog>,
    ) -> Placement<'a> {
        Placement {
            disk,
            log_dirs,
            catalog,
            streams: Vec::new(),
            numbers: SortedMap::new(),
            checkpoints: NamedOffsets::new(disk),
            // A running broker needs the descriptors for itself.
            open_files_max: catalog.map_or(0, |_| disk.open_files_max() / 2),
            searches_left: SEARCHES_MAX,
        }
    }

    /// Adds a stream that an earlier placement has not finished.
    pub(super) fn resume(&mut self, stream: Stream) {
        let numbers = self.numbers.entry(series(stream.journal())).or_default();
        numbers.insert(key(stream.label, stream.segment), self.streams.len());
        self.streams.push(Progress::new(stream));
    }

    /// Returns what the first scan has found of each journal, with any later error, and the streams.
    pub(super) fn run(mut self, journals: &[Arc<Journal>]) -> (Vec<Scanned>, Vec<Outcome>) {
        let length = |it: &Arc<Journal>| {
            Ok(self
                .disk
                .info(&self.disk.open(&it.file(), OpenMode::Read)?)?
                .length)
        };
        let total: u64 = journals
            .iter()
            .map(length)
            .map(|it: Result<u64>| it.unwrap_or(0))
            .sum();
        let window_bytes = (total / 8).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX) as usize;
        let (mut results, mut restored) = (Vec::<Scanned>::new(), 0);
        loop {
            let mut spool = Spool::new(self.disk, self.log_dirs, window_bytes / 2);
            let mut window = Window::default();
            for (index, journal) in journals.iter().enumerate() {
                let is_needed =
                    |it: &Progress| !it.is_done && it.outcome.stream.journals.contains(journal);
                if index == results.len() {
                    results.push(self.scan(journal, (&mut window, window_bytes), &mut spool));
                } else if self.streams.iter().any(is_needed) {
                    let error = self
                        .scan(journal, (&mut window, window_bytes), &mut spool)
                        .error;
                    results[index].error = results[index].error.take().or(error);
                }
            }
            drop(window);
            self.catalog = None;
            let appended = self.settle(&spool);
            let total = self.streams.iter().map(|it| it.target.restored).sum();
            let has_progress = std::mem::replace(&mut restored, total) < total || appended > 0;
            if !has_progress || self.streams.iter().all(|it| it.is_done) {
                break;
            }
            for progress in self.streams.iter_mut().filter(|it| !it.is_done) {
                (progress.waiting, progress.outcome.failure) = (Chain::default(), None);
            }
        }
        (
            results,
            self.streams
                .into_iter()
                .map(Progress::into_outcome)
                .collect(),
        )
    }

    fn scan(
        &mut self,
        journal: &Arc<Journal>,
        (window, window_bytes): (&mut Window, usize),
        spool: &mut Spool<'a>,
    ) -> Scanned {
        let disk = self.disk;
        let mut scan = Scan {
            slots: self.catalog.map_or(&[], |it| it.slots(journal)),
            numbers: self.numbers.remove(&series(journal)).unwrap_or_default(),
            placement: self,
            journal,
            window,
            window_bytes,
            spool,
        };
        let scanned = scan::scan(disk, journal, &mut scan);
        scan.drain();
        let numbers = scan.numbers;
        self.numbers.insert(series(journal), numbers);
        scanned
    }

    /// Places a span at once, or spools it.
    fn offer(&mut self, number: usize, mut span: Span<'_>, spool: &mut Spool<'_>) {
        let (disk, progress) = (self.disk, &mut self.streams[number]);
        let Outcome {
            stream, failure, ..
        } = &mut progress.outcome;
        progress.intact_end = progress.intact_end.max(span.end());
        if let Some(log) = &stream.log {
            let written = progress.target.write(disk, stream, log, span);
            if number >= self.open_files_max {
                progress.target.close(disk, stream);
            }
            match written {
                Ok(rest) => span = rest,
                Err(error) => {
                    failure.get_or_insert_with(|| at(&stream.segment_path(log))(error));
                    return;
                }
            }
        }
        if let Some(witness) = &progress.witness {
            span = by_position::missing_in(disk, &stream.segment_path(witness), span);
        }
        if let (None, None, Some(catalog)) = (stream.journal().run, stream.state, self.catalog) {
            let candidates = catalog
                .by_segment
                .get(&stream.segment)
                .into_iter()
                .flatten();
            for candidate in candidates.take(self.searches_left) {
                if span.is_empty() {
                    break;
                }
                self.searches_left -= 1;
                let rest = by_position::missing_in(disk, &stream.segment_path(candidate), span);
                if rest.position > span.position {
                    (span, progress.witness) = (rest, Some(candidate.clone()));
                }
            }
        }
        let (Some(first), Some((_, last))) = (span.first(), batch::scan(span.bytes).last()) else {
            return;
        };
        progress.first_offset = progress.first_offset.min(first.base_offset);
        progress.last_epoch = progress.last_epoch.max(last.leader_epoch);
        if let Err(error) = spool.push(&mut progress.waiting, span) {
            failure.get_or_insert_with(|| at(&stream.journal().path)(error));
        }
    }

    /// Ends a pass. Returns the bytes that were appended by offset.
    fn settle(&mut self, spool: &Spool<'_>) -> u64 {
        let ended = self.ended_by_successors();
        let mut by_log: SortedMap<Option<PathBuf>, Vec<usize>> = SortedMap::new();
        for (number, progress) in self
            .streams
            .iter_mut()
            .enumerate()
            .filter(|(_, it)| !it.is_done)
        {
            if ended.contains(&number) || progress.write_in_order(self.disk, spool) {
                progress.is_done = progress.outcome.failure.is_none();
            } else {
                let log = progress
                    .outcome
                    .stream
                    .log
                    .as_ref()
                    .or(progress.witness.as_ref());
                by_log.entry(log.cloned()).or_default().push(number);
            }
            progress.target.close(self.disk, &progress.outcome.stream);
        }
        let groups = by_log.into_iter();
        groups
            .map(|(log, numbers)| self.settle_by_offset(log.as_deref(), numbers, spool))
            .sum()
    }

    /// The streams without a slot of whose slot the journals have a later generation.
    fn ended_by_successors(&self) -> SortedSet<usize> {
        let mut latest = SortedMap::new();
        let slot = |it: &Stream| {
            (
                it.journal().log_dir().to_owned(),
                it.journal().run,
                it.label.stream().slot(),
            )
        };
        let streams = self.streams.iter().map(|it| &it.outcome.stream).enumerate();
        let unknown = streams.filter(|(_, it)| it.state.is_none() && it.partition().is_some());
        for (_, stream) in unknown.clone() {
            let generation: &mut u32 = latest.entry(slot(stream)).or_default();
            *generation = stream.label.stream().generation().max(*generation);
        }
        let ended = unknown.filter(|(_, it)| it.label.stream().generation() < latest[&slot(it)]);
        ended.map(|(number, _)| number).collect()
    }

    fn settle_by_offset(
        &mut self,
        directory: Option<&Path>,
        mut numbers: Vec<usize>,
        spool: &Spool<'_>,
    ) -> u64 {
        let mut log = match directory
            .map(|it| StoredLog::open(self.disk, it).map_err(at(it)))
            .transpose()
        {
            Ok(log) => log,
            Err(error) => {
                for number in numbers {
                    self.streams[number].outcome.failure =
                        Some(Error::new(error.kind(), error.to_string()));
                }
                return 0;
            }
        };
        // Of two streams that continue the log, the one with the later leader follows the other's truncation.
        numbers.cold_sort_by_key(|it| {
            (
                self.streams[*it].first_offset,
                Reverse(self.streams[*it].last_epoch),
            )
        });
        while let Some(log) = &mut log {
            let before = log.appended_bytes;
            numbers.retain(|number| !self.streams[*number].append(log, spool));
            if log.appended_bytes == before {
                break;
            }
        }
        for number in numbers {
            let progress = &mut self.streams[number];
            if progress.outcome.failure.is_none() {
                progress.outcome.failure = progress
                    .keep(self.disk, log.as_mut(), spool, &mut self.checkpoints)
                    .err();
                progress.is_done = progress.outcome.failure.is_none();
            }
        }
        log.map_or(0, |it| it.appended_bytes)
    }
}

impl Progress {
    fn new(stream: Stream) -> Progress {
        Progress {
            outcome: Outcome {
                stream,
                bytes: 0,
                segments: SortedSet::new(),
                kept: None,
                failure: None,
            },
            target: Target::default(),
            waiting: Chain::default(),
            first_offset: Offset::MAX,
            last_epoch: LeaderEpoch::UNKNOWN,
            witness: None,
            intact_end: 0,
            is_done: false,
        }
    }

    fn into_outcome(self) -> Outcome {
        let mut outcome = self.outcome;
        outcome.bytes += self.target.written;
        if let (Some(log), 1..) = (&outcome.stream.log, self.target.written) {
            outcome.segments.insert(outcome.stream.segment_path(log));
        }
        outcome
    }

    /// Writes the waiting spans to their positions. Returns whether nothing is left to try by offset.
    fn write_in_order(&mut self, disk: &dyn Disk, spool: &Spool<'_>) -> bool {
        let Outcome {
            stream, failure, ..
        } = &mut self.outcome;
        let Some(log) = stream.log.as_ref().filter(|_| stream.is_in_place) else {
            return self.waiting.is_empty();
        };
        let mut is_complete = true;
        let result = spool.read(self.waiting, &mut |span| {
            is_complete &= self.target.write(disk, stream, log, span)?.is_empty();
            Ok(())
        });
        if let Err(error) = result {
            failure.get_or_insert_with(|| at(&stream.segment_path(log))(error));
        }
        is_complete || failure.is_some()
    }

    /// Appends the waiting batches that continue the log. Returns whether it has them all, or has failed.
    fn append(&mut self, log: &mut StoredLog<'_>, spool: &Spool<'_>) -> bool {
        let Outcome {
            stream,
            failure,
            bytes,
            segments,
            ..
        } = &mut self.outcome;
        let Some(directory) = &stream.log else {
            return false;
        };
        let (mut may_append, mut is_complete) = (stream.state != Some(StreamState::Detached), true);
        let before = log.appended_bytes;
        let result = spool.read(self.waiting, &mut |span| {
            log.compare(
                span,
                Some(stream.segment),
                &mut may_append,
                &mut |place, _, _| {
                    is_complete &= place == Place::Stored;
                    Ok(())
                },
            )
        });
        *bytes += log.appended_bytes - before;
        segments.extend(std::mem::take(&mut log.relied_on));
        if let Err(error) = result {
            failure.get_or_insert_with(|| at(directory)(error));
            return true;
        }
        self.is_done = is_complete && failure.is_none();
        is_complete
    }

    /// Quarantines the waiting batches that no log has, unless they were deleted on purpose.
    fn keep(
        &mut self,
        disk: &dyn Disk,
        mut log: Option<&mut StoredLog<'_>>,
        spool: &Spool<'_>,
        checkpoints: &mut NamedOffsets<'_>,
    ) -> Result<()> {
        let stream = &self.outcome.stream;
        // A stream that has not ended was neither truncated nor sealed. Another broker may have reused its offsets.
        let may_have_ended = stream.state.is_none() && stream.is_fenced;
        // A log that was moved by hand has left its checkpoints behind. Those of a third directory may be another topic's.
        let own = stream.journal().log_dir();
        let log_dirs = [
            stream.log.as_deref().and_then(Path::parent).unwrap_or(own),
            own,
        ];
        let mut checkpointed = |name| {
            log_dirs
                .map(|it| checkpoints.get(it, name, &stream.name))
                .into_iter()
                .max()?
        };
        let mut deleted_before = Offset(0);
        if stream.log.is_some() {
            let cleaned = checkpointed(CLEANED).filter(|_| may_have_ended);
            deleted_before = checkpointed(LOG_STARTS).max(cleaned).unwrap_or_default();
        }
        let is_dropped = |place: Place, header: &Header| match place {
            Place::Stored => true,
            Place::Superseded | Place::BeforeStart if may_have_ended => true,
            _ => header.next_offset() <= deleted_before,
        };
        let mut copies = SortedSet::new();
        let mut batches = |take: &mut dyn FnMut(&Header, &[u8]) -> Result<()>| {
            spool.read(self.waiting, &mut |mut span| {
                for segment in stream.copies.iter().map(|it| stream.segment_path(it)) {
                    let rest = by_position::missing_in(disk, &segment, span);
                    copies.extend((rest.position > span.position).then_some(segment));
                    span = rest;
                }
                let Some(log) = &mut log else {
                    return batch::scan(span.bytes)
                        .try_for_each(|(at, it)| take(&it, &span.bytes[at..][..it.size()]));
                };
                log.compare(
                    span,
                    Some(stream.segment),
                    &mut false,
                    &mut |place, header, bytes| {
                        if is_dropped(place, header) {
                            Ok(())
                        } else {
                            take(header, bytes)
                        }
                    },
                )
            })
        };
        if let Some(kept) = Kept::measure(&mut batches).map_err(at(&stream.journal().path))? {
            let entry = kept.entry(log_dirs[0], &stream.name);
            let stored_topic = || files::topic_of(disk, stream.log.as_ref()?).ok()?;
            let topic = stream.partition().map(|it| it.topic).or_else(stored_topic);
            let written = unplaced::write_entry(disk, &entry, topic, &kept, &mut batches);
            self.outcome.kept = Some((kept, written));
        }
        if let Some(log) = log {
            log.relied_on.clear();
        }
        self.outcome.segments.extend(copies);
        Ok(())
    }
}

fn series(journal: &Journal) -> Series {
    (journal.log_dir().to_owned(), journal.run, journal.kind)
}

/// The stream's id comes first, because it decides most comparisons.
fn key(label: Label, segment: Offset) -> (u64, Offset, Label) {
    (label.stream().0, segment, label)
}

/// The scan of one journal.
struct Scan<'s, 'a> {
    placement: &'s mut Placement<'a>,
    journal: &'s Arc<Journal>,
    slots: &'a [Option<Slot>],
    numbers: Numbers,
    window: &'s mut Window,
    window_bytes: usize,
    spool: &'s mut Spool<'a>,
}

impl Scan<'_, '_> {
    fn drain(&mut self) {
        self.window
            .drain(&mut |number, span| self.placement.offer(number, span, self.spool));
    }
}

impl Sink for Scan<'_, '_> {
    fn select(&mut self, label: Label, segment: Offset) -> Option<usize> {
        let Placement {
            disk,
            catalog,
            streams,
            ..
        } = self.placement;
        let number = match self.numbers.get(&key(label, segment)) {
            Some(number) => *number,
            None if catalog::has_ended(self.slots, self.journal, label) => return None,
            None => {
                let stream = (*catalog)?.resolve(*disk, self.journal, label, segment);
                self.numbers.insert(key(label, segment), streams.len());
                streams.push(Progress::new(stream));
                streams.len() - 1
            }
        };
        let Progress {
            outcome, is_done, ..
        } = &mut streams[number];
        let journals = &mut outcome.stream.journals;
        if !journals.iter().any(|it| Arc::ptr_eq(it, self.journal)) {
            journals.push(self.journal.clone());
        }
        (!*is_done).then_some(number)
    }

    fn intact(&mut self, stream: usize, position: u64, batch: &[u8]) {
        self.window.push(stream, position, batch);
        if self.window.size()
            >= self
                .window_bytes
                .max(self.placement.streams.len() * WINDOW_BYTES_PER_STREAM)
        {
            self.drain();
        }
    }

    fn damaged(&mut self, stream: usize, position: u64, bytes: &[u8]) {
        self.drain();
        let Progress {
            outcome,
            intact_end,
            ..
        } = &self.placement.streams[stream];
        if let (Some(log), JournalKind::Staging) = (&outcome.stream.log, self.journal.kind)
            && position >= *intact_end
            && self.placement.catalog.is_some()
        {
            warn!(
                target: "millstream::store::journal::staging::replay",
                "the last {} staged bytes of {} are torn or corrupt",
                bytes.len(),
                outcome.stream.segment_path(log).display()
            );
        }
    }
}
