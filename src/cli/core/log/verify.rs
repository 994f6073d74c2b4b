//! `log verify`: whether the files are what a broker relies on.
//!
//! Checked are the batches (whole, CRC, records that can be read, offsets and epochs that ascend), the
//! indexes by the scrubber's rules, the producer snapshots' CRC, and the checkpoints against the logs and
//! their checksummed copies. What a crash has kept a broker from writing, and recovery rebuilds, is no damage.

use super::batches::{Batch, Next};
use super::places::{Kind, entries, holds_metadata, is_directory, kind_of, partition_of};
use super::staged::Staged;
use crate::failure::Failure;
use crate::output::Out;
use clap::Args;
use millstream::internal::{
    BatchOrderCheck, IndexFiles, LogIndexCheck, check_leader_epochs, is_snapshot,
    marks_absent_journal, read_checkpoint_copy,
};
use millstream::log::{
    Epochs, FileKind, OffsetCheckpoint, Stage, file_name, parse_offsets, parse_partition_metadata,
};
use millstream::metadata::{CleanShutdown, MetaProperties, State, parse_snapshot_name};
use millstream::shard::RECOVERY_POINTS;
use millstream::sorted::SortedMap;
use millstream::store::files::LEADER_EPOCHS;
use millstream::store::quarantine::EntryName;
use millstream::sys::Files;
use millstream::types::Offset;
use millstream::wire::{MetadataRecord, Reader};
use serde_json::{Value, json};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Checks CRCs, offsets, indexes and checkpoints; exits with 1 if anything is wrong.
#[derive(Args)]
pub(super) struct Verify {
    /// Segments (.log), partition directories, or a whole log directory.
    #[arg(required = true)]
    path: Vec<PathBuf>,

    /// Check only batch headers and CRCs, not the records.
    #[arg(long)]
    shallow: bool,

    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// What was looked at and what was found.
#[derive(Default)]
struct Findings {
    shallow: bool,
    partitions: u64,
    segments: u64,
    batches: u64,
    records: u64,
    bytes: u64,
    staged: Staged,
    /// The bytes that were only in journals.
    staged_bytes: u64,
    /// By log directory; `None` unless its next start recovers the logs.
    recovery_points: SortedMap<PathBuf, Option<OffsetCheckpoint>>,
    /// Which file, and what is wrong with it.
    problems: Vec<(PathBuf, String)>,
}

/// Whether a partition's file marks a journal that is not beside the partition, which may be reached through a link.
fn is_without_its_journal(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_absent = |path: io::Result<PathBuf>| {
        let log_dir = path.as_ref().ok().and_then(|it| it.ancestors().nth(2));
        log_dir.is_some_and(|it| marks_absent_journal(&Files, it, &name))
    };
    is_absent(std::path::absolute(file)) && is_absent(fs::canonicalize(file))
}

impl Verify {
    pub(super) fn print(self, writer: Box<dyn Write>) -> Result<(), Failure> {
        let mut findings = Findings {
            shallow: self.shallow,
            ..Findings::default()
        };
        for path in &self.path {
            match is_directory(path)? {
                true => findings.directory(path)?,
                false => findings.file(path)?,
            }
        }
        let staged = std::mem::take(&mut findings.staged);
        findings.problems.extend(staged.into_problems());
        findings.show(Out::to(writer, self.json))
    }
}

/// Where the segments before the present one have led.
struct Walk {
    order: BatchOrderCheck,
    indexes: LogIndexCheck,
}

/// What is known of a partition while its segments are gone through.
struct Partition<'a> {
    directory: &'a Path,
    epochs: Option<Epochs>,
    metadata: bool,
    /// Where the next start begins to recover the log, if it does.
    recovery_point: Option<Offset>,
}

impl Partition<'_> {
    /// Whether the segment that ends at this offset has rolled but is not sealed yet. Its producer snapshot is written last.
    fn is_unsealed(&self, end: Offset) -> bool {
        let snapshot = self.directory.join(file_name(end, FileKind::Snapshot));
        self.recovery_point
            .is_some_and(|from| match fs::metadata(snapshot) {
                Ok(file) => file.len() == 0 && from < end,
                Err(_) => from <= end,
            })
    }
}

impl Findings {
    fn problem(&mut self, path: &Path, what: impl Into<String>) {
        self.problems.push((path.to_owned(), what.into()));
    }

    /// See [`Partition::recovery_point`].
    fn recovery_point(&mut self, partition: &Path) -> Option<Offset> {
        let partition = fs::canonicalize(partition).ok()?;
        let log_dir = partition.parent()?;
        let points = self.recovery_points.entry(log_dir.to_owned());
        let points = points
            .or_insert_with(|| unclean_recovery_points(log_dir))
            .as_ref()?;
        Some(
            points
                .get(&partition_of(&partition)?)
                .copied()
                .unwrap_or_default(),
        )
    }

    /// A log directory or a partition's.
    fn directory(&mut self, directory: &Path) -> Result<(), Failure> {
        let (files, directories) = entries(directory)?;
        let is_partition = files
            .iter()
            .any(|(_, kind)| matches!(kind, Kind::Segment(..) | Kind::PartitionMetadata));
        if is_partition {
            return self.partition(directory, &files).map(|_| ());
        }
        let mut ends = SortedMap::new();
        let mut found = false;
        for path in &directories {
            let stray = path
                .file_name()
                .and_then(|name| EntryName::parse(name.to_str()?));
            // A quarantine entry is not in service, and may be there because it is damaged.
            if stray.is_some_and(|name| name.admitted.is_some()) {
                continue;
            }
            let (files, _) = entries(path)?;
            if !files
                .iter()
                .any(|(_, kind)| matches!(kind, Kind::Segment(..)))
            {
                continue;
            }
            found = true;
            let end = self.partition(path, &files)?;
            if let Some(partition) = partition_of(path).filter(|_| stray.is_none()) {
                ends.insert(partition, end);
            }
        }
        if !found && files.is_empty() {
            let name = directory.display();
            return Err(Failure::new(format!("{name}: there is no log in it"))
                .advise("give a directory of log.dirs or of a partition"));
        }
        for (path, kind) in &files {
            self.beside(path, *kind, &ends)?;
        }
        Ok(())
    }

    /// A file in the log directory itself.
    fn beside(
        &mut self,
        path: &Path,
        kind: Kind,
        ends: &SortedMap<(String, i32), Offset>,
    ) -> Result<(), Failure> {
        match kind {
            Kind::Offsets => {
                let text = String::from_utf8_lossy(&read(path)?).into_owned();
                if read_checkpoint_copy(&Files, path).is_some_and(|copy| copy != text.as_bytes()) {
                    self.problem(
                        path,
                        "differs from its checksummed copy: the next start restores it",
                    );
                    return Ok(());
                }
                let Some(offsets) = parse_offsets(&text) else {
                    self.problem(path, "cannot be read");
                    return Ok(());
                };
                for ((topic, index), offset) in offsets {
                    if let Some(end) = ends.get(&(topic.clone(), index))
                        && offset > *end
                    {
                        self.problem(
                            path,
                            format!("{topic}-{index} is at {offset}, its log ends at {end}"),
                        );
                    }
                }
            }
            Kind::Text if path.ends_with(MetaProperties::NAME) => {
                let text = String::from_utf8_lossy(&read(path)?).into_owned();
                if let Err(fault) = MetaProperties::parse(&text) {
                    self.problem(path, fault.why);
                }
            }
            Kind::Batches => self.snapshot(path)?,
            _ => {}
        }
        Ok(())
    }

    /// A single file.
    fn file(&mut self, path: &Path) -> Result<(), Failure> {
        match kind_of(path) {
            Some(Kind::Segment(base, FileKind::Log, _)) => {
                let directory = path.parent().unwrap_or(Path::new("."));
                let partition = Partition {
                    directory,
                    epochs: None,
                    metadata: holds_metadata(path),
                    recovery_point: None,
                };
                let mut walk = Walk {
                    order: BatchOrderCheck::new(base),
                    indexes: LogIndexCheck::new(None),
                };
                self.segment(&partition, path, base, None, &mut walk)
            }
            Some(Kind::Batches) => self.snapshot(path),
            _ => Err(
                Failure::new(format!("{}: cannot be verified by itself", path.display()))
                    .advise("give a .log, a partition's directory or a log directory"),
            ),
        }
    }

    /// All segments of a partition; returns where its log ends.
    fn partition(
        &mut self,
        directory: &Path,
        files: &[(PathBuf, Kind)],
    ) -> Result<Offset, Failure> {
        self.partitions += 1;
        let mut partition = Partition {
            directory,
            epochs: None,
            metadata: holds_metadata(directory),
            recovery_point: self.recovery_point(directory),
        };
        let mut logs: Vec<(Offset, &Path)> = Vec::new();
        let mut without_id = None;
        for (path, kind) in files {
            match kind {
                Kind::Segment(base, FileKind::Log, Stage::Live) => logs.push((*base, path)),
                Kind::Segment(end, FileKind::Snapshot, Stage::Live)
                    if !is_snapshot(&read(path)?) && !partition.is_unsealed(*end) =>
                {
                    self.problem(
                        path,
                        "damaged: a broker rebuilds it from the log or the remote tier",
                    );
                }
                Kind::Epochs => {
                    let text = String::from_utf8_lossy(&read(path)?).into_owned();
                    partition.epochs = Epochs::parse(&text);
                    if partition.epochs.is_none() {
                        self.problem(path, "cannot be read");
                    }
                }
                Kind::PartitionMetadata => {
                    let text = String::from_utf8_lossy(&read(path)?).into_owned();
                    without_id = parse_partition_metadata(&text).is_none().then_some(path);
                }
                Kind::Batches => self.snapshot(path)?,
                _ => {}
            }
        }
        if files.iter().any(|(path, _)| is_without_its_journal(path)) {
            self.problem(
                directory,
                "may lack its newest records, which were in a journal of its log directory: run `millstream log \
                 replay` on the original log directories, and copy it again",
            );
        }
        logs.sort();
        let first = logs.first().map_or(Offset(0), |(base, _)| *base);
        let mut walk = Walk {
            order: BatchOrderCheck::new(first),
            indexes: LogIndexCheck::new(partition.epochs.as_ref()),
        };
        if let Some(epochs) = &partition.epochs {
            let bases: Vec<Offset> = logs.iter().map(|(base, _)| *base).collect();
            let refuted_at = check_leader_epochs(&Files, directory, epochs, &bases)
                .map_err(|error| Failure::new(format!("{}: {error}", directory.display())))?;
            if let Some(offset) = refuted_at {
                self.problem(
                    &directory.join(LEADER_EPOCHS),
                    format!("wrong about the batch of offset {offset}: the next start rebuilds it"),
                );
                partition.epochs = None;
            }
        }
        for (at, (base, path)) in logs.iter().enumerate() {
            let next_base = logs.get(at + 1).map(|(base, _)| *base);
            self.segment(&partition, path, *base, next_base, &mut walk)?;
        }
        let end = walk.order.next_offset();
        // The topic id is synced only before the first record, and recovery writes it again.
        let is_unsynced = partition.recovery_point == Some(Offset(0)) && end == Offset(0);
        if let Some(path) = without_id.filter(|_| !is_unsynced) {
            self.problem(path, "names no topic id: Kafka would set the log aside");
        }
        Ok(end)
    }

    /// One segment with its indexes.
    fn segment(
        &mut self,
        partition: &Partition<'_>,
        path: &Path,
        base: Offset,
        next_base: Option<Offset>,
        walk: &mut Walk,
    ) -> Result<(), Failure> {
        self.segments += 1;
        if let Some(what) = walk.order.begin_segment(base) {
            self.problem(path, what);
        }
        let beside = |kind| partition.directory.join(file_name(base, kind));
        let is_unsealed = next_base.is_some_and(|end| partition.is_unsealed(end));
        let index = |kind| match is_unsealed {
            true => Ok(None),
            false => read_if_there(&beside(kind)),
        };
        let indexes = IndexFiles {
            offsets: index(FileKind::Index)?,
            times: index(FileKind::TimeIndex)?,
            transactions: index(FileKind::TxnIndex)?,
        };
        walk.indexes.begin_segment(base, next_base, indexes);
        let unreadable = |error| Failure::new(format!("{}: {error}", path.display()));
        let mut batches = self.staged.open(path)?;
        self.staged_bytes += batches.staged_bytes();
        loop {
            let batch = match batches.next().map_err(unreadable)? {
                Next::End => break,
                Next::Batch(batch) => batch,
                Next::Rest {
                    position,
                    bytes,
                    zero,
                    cut,
                } => {
                    walk.indexes.skip(u64::MAX, Offset(i64::MAX));
                    let what = match (zero, cut) {
                        (true, _) => "zeros, not a batch",
                        (_, true) => "a batch that is cut off",
                        _ => "not a batch",
                    };
                    let more = next_base.map_or("", |_| ", and more segments follow");
                    self.problem(
                        path,
                        format!("the last {bytes} bytes, at {position}, are {what}{more}"),
                    );
                    break;
                }
            };
            self.batches += 1;
            self.bytes += batch.bytes.len() as u64;
            self.batch(partition, path, &batch, walk);
        }
        if let Some(what) = walk.order.end_segment(next_base) {
            self.problem(path, what);
        }
        let snapshot = file_name(walk.order.next_offset(), FileKind::Snapshot);
        let has_snapshot = partition.directory.join(snapshot).exists();
        for (kind, what) in walk.indexes.end_segment(has_snapshot) {
            self.problem(&beside(kind), what);
        }
        Ok(())
    }

    fn batch(
        &mut self,
        partition: &Partition<'_>,
        path: &Path,
        batch: &Batch<'_>,
        walk: &mut Walk,
    ) {
        let header = &batch.header;
        let place = format!(
            "the batch of offset {} at {}",
            header.base_offset, batch.position
        );
        if let Err(fault) = batch.check() {
            self.problem(path, format!("{place}: {fault}"));
            let end = batch.position + batch.bytes.len() as u64;
            walk.indexes.skip(end, header.next_offset());
        } else {
            walk.indexes.pass(batch.position, header, batch.bytes);
            if !self.shallow {
                match self.records(partition, path, batch) {
                    Ok(count) => self.records += count,
                    Err(what) => self.problem(path, format!("{place}: {what}")),
                }
            }
        }
        for what in walk.order.pass(header, partition.epochs.as_ref()) {
            self.problem(path, format!("{place}: {what}"));
        }
    }

    /// Goes through the records; returns how many.
    fn records(
        &mut self,
        partition: &Partition<'_>,
        path: &Path,
        batch: &Batch<'_>,
    ) -> Result<u64, String> {
        let header = &batch.header;
        let mut before = -1;
        let mut disorder = None;
        let mut unknown = Vec::new();
        let count = batch
            .records(|within, record| {
                let delta = record.offset_delta;
                if delta <= before || delta > within.last_offset_delta {
                    disorder.get_or_insert(delta);
                }
                before = delta;
                if partition.metadata && !header.is_control() {
                    let value = record.value.unwrap_or_default();
                    if let Err(error) = MetadataRecord::decode(&mut Reader::new([value])) {
                        unknown.push((header.base_offset.plus(delta.into()), error));
                    }
                }
            })
            .map_err(|fault| fault.to_string())?;
        for (offset, error) in unknown {
            self.problem(path, format!("the record of offset {offset}: {error}"));
        }
        if let Some(delta) = disorder {
            return Err(format!(
                "a record's offset is out of order, {delta} after the first"
            ));
        }
        if count != header.record_count && !header.is_legacy() {
            return Err(format!(
                "{count} records, its header says {}",
                header.record_count
            ));
        }
        Ok(count as u64)
    }

    /// A snapshot of the metadata log.
    fn snapshot(&mut self, path: &Path) -> Result<(), Failure> {
        let name = path.file_name().and_then(|name| name.to_str());
        let Some(position) = name.and_then(parse_snapshot_name) else {
            return Ok(());
        };
        if let Err(fault) = State::from_snapshot(&read(path)?, position) {
            self.problem(path, fault.to_string());
        }
        Ok(())
    }

    fn show(self, mut out: Out) -> Result<(), Failure> {
        if out.json {
            let problems: Vec<Value> = self
                .problems
                .iter()
                .map(|(path, what)| json!({ "path": path.display().to_string(), "problem": what }))
                .collect();
            out.document(&json!({
                "partitions": self.partitions,
                "segments": self.segments,
                "batches": self.batches,
                "records": self.records,
                "bytes": self.bytes,
                "staged_bytes": self.staged_bytes,
                "problems": problems,
            }))?;
        } else {
            for (path, what) in &self.problems {
                out.line(format!("{}: {what}", path.display()))?;
            }
            if self.staged_bytes > 0 {
                out.line(format!(
                    "{} bytes are only in staging journals or durable ones: the broker or `millstream log replay` writes \
                     them to their segments",
                    self.staged_bytes
                ))?;
            }
            let records = match self.shallow {
                true => String::new(),
                false => format!(", records {}", self.records),
            };
            out.line(format!(
                "partitions {}, segments {}, batches {}{records}, bytes {}: {}",
                self.partitions,
                self.segments,
                self.batches,
                self.bytes,
                match self.problems.len() {
                    0 => "all is well".to_owned(),
                    1 => "1 problem".to_owned(),
                    count => format!("{count} problems"),
                }
            ))?;
        }
        out.flush()?;
        match self.problems.len() {
            0 => Ok(()),
            _ => Err(Failure::new("the log is damaged").advise(
                "keep a copy: after a crash a broker cuts a log at its first bad batch and makes its \
                 indexes anew; what is cut is only on other replicas",
            )),
        }
    }
}

/// The recovery points of a log directory, unless its broker has shut down cleanly.
fn unclean_recovery_points(log_dir: &Path) -> Option<OffsetCheckpoint> {
    let has = |name| log_dir.join(name).exists();
    (has(MetaProperties::NAME) && !has(CleanShutdown::NAME)).then(|| {
        let text = fs::read_to_string(log_dir.join(RECOVERY_POINTS));
        parse_offsets(&text.unwrap_or_default()).unwrap_or_default()
    })
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(|error| Failure::new(format!("{}: {error}", path.display())))
}

fn read_if_there(path: &Path) -> Result<Option<Vec<u8>>, Failure> {
    match path.exists() {
        true => read(path).map(Some),
        false => Ok(None),
    }
}
