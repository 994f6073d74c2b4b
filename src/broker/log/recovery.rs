//! From files to a log, at start. After a clean stop sizes are believed and only the last segment's
//! tail is walked over; after a crash everything from the recovery point on is read, the log is cut
//! at the first batch that is not whole and right, and whatever is derived is built anew from the
//! batches: an index that was on disk is not believed for a segment that was recovered.
//!
//! An I/O error ends the load. It never cuts: a disk that cannot be read may hold good data.

mod compacted;
mod corrupt;
mod flipped_bit;
mod snapshots;
mod start;
mod trusted;
mod undecided;

pub(crate) use corrupt::OnCorruption;
pub(crate) use flipped_bit::{FlippedBit, find_flipped_bit};
pub(crate) use snapshots::LostSnapshot;

use super::aborted::Aborted;
use super::damage::{Fault, Found, RestoredHeader};
use super::derive::Derived;
use super::epochs::Epochs;
use super::index::{Indexes, OffsetIndex};
use super::machine::{Active, Log, LogConfig};
use super::names::FileKind;
use super::producers::{Marker, Producers};
use super::proven::Proven;
use super::scan::{Source, Walk, read_all, read_exact_at};
use super::segment::{Segment, Tail};
use super::tier::Tier;
use super::time::largest_time;
use super::unconfirmed::Unconfirmed;
use super::verify::{Corruption, Flaw, has_stray_epoch_at, is_displaced};
use crate::batch::Header;
use crate::mutation::{Mutation, planted};
use crate::types::{LeaderEpoch, Offset, Timestamp};
use bytes::Bytes;
use millstream_formats::internal::ColdSort;
use std::sync::Arc;
use std::{fmt, io};

/// The largest segment: an index has 31 bits for a position, and so has `segment.bytes`.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// The files of one segment.
pub struct SegmentFiles<'a> {
    /// The offset that names them.
    pub base: Offset,
    /// `.log`.
    pub log: &'a dyn Source,
    /// When `.log` was last changed.
    pub modified: Timestamp,
    /// `.index`.
    pub index: Option<&'a dyn Source>,
    /// `.timeindex`.
    pub timeindex: Option<&'a dyn Source>,
    /// `.txnindex`.
    pub txnindex: Option<&'a dyn Source>,
}

/// What a replica gives up when it opens its log, because its leader does not have it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cut {
    /// Everything from this offset on, and the batch that it is in the middle of.
    From(Offset),
    /// Everything: the log begins anew there.
    All(Offset),
}

impl Cut {
    /// Nothing that was known of the log at or behind this offset holds any more.
    pub fn at(self) -> Offset {
        match self {
            Cut::From(offset) | Cut::All(offset) => offset,
        }
    }
}

/// What there is of a log when it is opened.
pub struct Files<'a> {
    /// Its segments, in any order.
    pub segments: Vec<SegmentFiles<'a>>,
    /// Its `.snapshot` files by the offsets that name them.
    pub snapshots: Vec<(Offset, &'a dyn Source)>,
    /// `leader-epoch-checkpoint`, if it is there.
    pub epochs: Option<String>,
    /// From `recovery-point-offset-checkpoint`, else 0.
    pub recovery_point: Offset,
    /// From `log-start-offset-checkpoint`, else 0.
    pub log_start: Offset,
    /// It was closed in order.
    pub clean: bool,
    /// Other brokers have the partition, too.
    pub is_replicated: bool,
    /// The records that are cut.
    pub cut: Option<Cut>,
}

/// A log, and what has to be done to its files to agree with it.
#[derive(Debug)]
pub struct Loaded {
    /// The log, its high watermark at its end.
    pub log: Log,
    /// Cut this segment's `.log` to this many bytes.
    pub cut: Option<(Offset, u64)>,
    /// Delete these segments, all their files.
    pub drop_segments: Vec<Offset>,
    /// Delete these snapshots.
    pub drop_snapshots: Vec<Offset>,
    /// Write these indexes.
    pub rebuilt: Vec<Rebuilt>,
    /// Write these snapshots.
    pub snapshots: Vec<(Offset, Vec<u8>)>,
    /// Write `leader-epoch-checkpoint`.
    pub epochs: Option<String>,
    /// What was not as it should be, for the operator.
    pub found: Vec<Found>,
    /// Bytes that were read to recover.
    pub scanned: u64,
}

/// The indexes of a recovered segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rebuilt {
    /// The segment.
    pub base: Offset,
    /// Its `.index`.
    pub index: Bytes,
    /// Its `.timeindex`.
    pub timeindex: Bytes,
    /// Its `.txnindex`; none: there must be no such file.
    pub txnindex: Option<Bytes>,
}

/// A file that could not be read.
#[derive(Debug)]
pub struct LoadError {
    /// The segment's base or the snapshot's offset.
    pub base: Offset,
    /// Which file.
    pub kind: FileKind,
    /// Why.
    pub error: io::Error,
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = super::file_name(self.base, self.kind);
        write!(f, "reading {name}: {}", self.error)
    }
}

impl std::error::Error for LoadError {}

/// Opens a log (Kafka's `LogLoader`). Reads; what has to be written comes back.
///
/// # Errors
/// A file could not be read, or is none of ours. Nothing may be cut or deleted then.
pub fn load(config: LogConfig, files: Files<'_>, now: Timestamp) -> Result<Loaded, LoadError> {
    load_replica(config, files, None, Offset(0), now)
}

/// [`load`] for a log that may be committed only up to `high_watermark`, and is compacted up to `cleaned`.
pub(super) fn load_replica(
    config: LogConfig,
    files: Files<'_>,
    high_watermark: Option<Offset>,
    cleaned: Offset,
    now: Timestamp,
) -> Result<Loaded, LoadError> {
    load_in_tier(
        config,
        files,
        Tier::Local,
        high_watermark,
        cleaned,
        OnCorruption::Truncate,
        now,
    )
}

/// [`load_replica`] for a log that may have records in the remote tier.
pub(crate) fn load_in_tier(
    config: LogConfig,
    mut files: Files<'_>,
    tier: Tier,
    high_watermark: Option<Offset>,
    cleaned: Offset,
    mut on_corruption: OnCorruption,
    now: Timestamp,
) -> Result<Loaded, LoadError> {
    if let Some(huge) = files
        .segments
        .iter()
        .find(|it| it.log.length() > SEGMENT_BYTES_MAX)
    {
        let why = io::Error::new(io::ErrorKind::FileTooLarge, "no segment has 2 GiB");
        return Err(failed(huge.base, FileKind::Log)(why));
    }
    files.segments.cold_sort_by_key(|segment| segment.base);
    files.snapshots.cold_sort_by_key(|(offset, _)| *offset);
    // Its derived files speak of batches that go: only the batches themselves are believed.
    let is_sound = files.clean && files.cut.is_some();
    // A repair reopens a log with a cut beyond its end. Corruption that it has not found yet must not shorten it.
    let is_reopened = matches!(files.cut, Some(Cut::From(at)) if at > files.recovery_point);
    if is_sound && is_reopened {
        on_corruption = OnCorruption::Keep;
    }
    if let Some(cut) = files.cut {
        files.clean = false;
        files.recovery_point = files.recovery_point.min(cut.at());
    }
    let is_tiered = tier.is_tiered();
    let first = files.segments.first().map(|segment| segment.base);
    let has_remote = is_tiered && first.is_some_and(|first| files.log_start < first);
    let mut loading = Loading {
        remote_start: has_remote.then_some(files.log_start),
        now,
        is_sound,
        on_corruption,
        cleaned,
        committed: high_watermark.unwrap_or(Offset(0)),
        given_up: Vec::new(),
        found: Vec::new(),
        restored: Vec::new(),
        to_remove: Vec::new(),
        rebuilt: Vec::new(),
        snapshots: Vec::new(),
        bad_snapshots: Vec::new(),
        rebuilt_producers: None,
        disputed_batch: None,
        scanned: 0,
        config: Arc::new(config),
        files,
    };
    let mut loaded = match tier {
        Tier::Restarted(seed) => loading.start_from(*seed),
        Tier::Local | Tier::Tiered => loading.run()?,
    };
    loaded.log.is_tiered = is_tiered;
    if !loading.restored.is_empty() {
        loaded.log.damage.get_or_insert_default().headers = std::mem::take(&mut loading.restored);
    }
    if !loading.to_remove.is_empty() {
        loaded.log.damage.get_or_insert_default().to_remove =
            std::mem::take(&mut loading.to_remove);
    }
    let synced_end = loading.committed.min(loading.files.recovery_point);
    if loading.files.cut.is_none() && loaded.cut.is_some() && loaded.log.log_end() < synced_end {
        loaded.log.damage.get_or_insert_default().synced_end = Some(synced_end);
    }
    if loading.files.cut.is_some()
        && loaded
            .found
            .iter()
            .any(|it| matches!(it, Found::Cut { .. }))
    {
        loaded.log.damage.get_or_insert_default().is_cut_short = true;
    }
    if let Some(high_watermark) = high_watermark {
        loading.restore_undecided(&mut loaded.log, high_watermark)?;
    }
    Ok(loaded)
}

struct Loading<'a> {
    config: Arc<LogConfig>,
    files: Files<'a>,
    /// The log start offset, if it lies in the remote tier. `log_start` is the local one in all methods.
    remote_start: Option<Offset>,
    /// Its batches need not be checked: this process has written them, or has checked them before.
    is_sound: bool,
    on_corruption: OnCorruption,
    /// The cleaner's checkpoint.
    cleaned: Offset,
    /// The checkpoint of the high watermark.
    committed: Offset,
    /// Segments that lie wholly behind the cut.
    given_up: Vec<Offset>,
    now: Timestamp,
    found: Vec<Found>,
    restored: Vec<RestoredHeader>,
    to_remove: Vec<Corruption>,
    rebuilt: Vec<Rebuilt>,
    snapshots: Vec<(Offset, Vec<u8>)>,
    bad_snapshots: Vec<Offset>,
    /// The producers after the segment that was rebuilt last, so that the next one need not replay it.
    rebuilt_producers: Option<Producers>,
    disputed_batch: Option<Header>,
    scanned: u64,
}

/// A segment as it was found or recovered.
struct Read {
    segment: Segment,
    /// The offset behind its last record.
    end: Offset,
    indexes: Indexes,
    aborted: Vec<Aborted>,
    first_timestamp: Option<Timestamp>,
    /// The last batch, unless the one before is known to have the same epoch.
    lone_batch: Option<Header>,
    fault: Option<Fault>,
}

impl Read {
    fn txnindex(&self) -> Option<Bytes> {
        let entries = self.aborted.iter().flat_map(Aborted::encode);
        (!self.aborted.is_empty()).then(|| entries.collect())
    }
}

impl Loading<'_> {
    fn run(&mut self) -> Result<Loaded, LoadError> {
        let first = self.files.segments.first().map(|segment| segment.base);
        let (first, given_up_from) = match (first, self.files.cut) {
            (_, Some(Cut::All(start))) => return Ok(self.start_anew(start)),
            (Some(first), Some(Cut::From(end))) if end <= first => match self.remote_start {
                None => return Ok(self.start_anew(end)),
                // The producer state at `end` is unknown. The leader sends a log this short to the remote tier for it.
                Some(start) if end < first => return Ok(self.start_anew(start.min(end))),
                Some(_) => (first, Some(end)),
            },
            (None, _) => return Ok(self.start_anew(self.files.log_start)),
            (Some(first), cut) => (first, cut.map(Cut::at)),
        };
        let log_start = self.files.log_start.max(first);
        let log_start = given_up_from.map_or(log_start, |end| log_start.min(end));
        if let Some(end) = given_up_from {
            let segments = &mut self.files.segments;
            let kept = segments
                .partition_point(|segment| segment.base < end)
                .max(1);
            self.given_up = segments.drain(kept..).map(|it| it.base).collect();
        }
        let mut epochs = self.read_epochs(log_start)?;
        let Outcome {
            mut segments,
            last,
            cut,
            dropped: mut drop_segments,
            mut producers,
            mut aborted,
        } = match self.files.clean {
            true => self.read_clean(log_start)?,
            false => self.recover_all(log_start, &mut epochs)?,
        };
        drop_segments.extend(&self.given_up);
        let log_end = last.end;
        if log_end < log_start {
            self.found.push(Found::BelowLogStart(log_start));
            return Ok(self.start_anew(log_start));
        }
        epochs.cut_after(log_end);
        if let Some(end) = given_up_from {
            // An epoch goes with its first batch. Where none goes, one may have begun at the log's end.
            let is_shorter = cut.is_some() || !drop_segments.is_empty();
            epochs.give_up_from(if is_shorter { log_end } else { end });
        }
        epochs.cut_before(self.remote_start.unwrap_or(log_start));

        producers.estimate_last_appends(self.now, |offset| {
            let after = segments.partition_point(|segment| segment.base <= offset);
            let segment = &segments[after.checked_sub(1)?];
            // Compaction gives a merged segment the time of its newest part.
            let is_compacted = after < segments.len() && segment.base < self.cleaned;
            (!is_compacted).then_some(segment.modified)
        });
        segments.truncate(segments.len() - 1);
        aborted.extend(last.aborted);
        // Also where the last segment is empty: the next start takes this snapshot and reads no batch.
        producers.reach(log_end);
        let newest_known = self.newest_snapshot(log_start, log_end);
        if newest_known.is_none_or(|newest| newest < log_end) {
            match self.files.clean {
                true => self.snapshots.extend(producers.take_snapshot()),
                // The clean stop writes it, which is durable then. Here each idle partition would wait for an fsync.
                false => self.find_snapshot(&mut producers),
            }
        }
        if self.files.cut.is_none() {
            let bases = segments.iter().chain([&last.segment]).map(|it| it.base);
            self.repair_snapshots(bases, log_start)?;
        }
        let drop_snapshots =
            self.snapshots_to_drop(log_start, log_end, &segments, last.segment.base);
        let tail = Tail::found(
            &self.config,
            &last.segment,
            last.first_timestamp,
            self.now,
            &last.indexes,
        );
        let active = Active {
            tail,
            indexes: last.indexes,
            proven: Proven::default(),
            modified: last.segment.modified,
        };
        let text = epochs.text();
        let changed = self.files.epochs.as_ref() != Some(&text);
        let write_epochs = changed && (self.files.epochs.is_some() || !epochs.entries().is_empty());
        let begun: Vec<Offset> = producers.open().filter(|it| *it >= log_start).collect();
        let mut log = Log::assemble(
            self.config.clone(),
            segments.into(),
            active,
            log_start,
            log_end,
            epochs,
            (producers, aborted.into()),
        );
        log.log_start = self.remote_start.unwrap_or(log_start);
        let stored = self.files.epochs.as_deref().and_then(Epochs::parse);
        let doubted = last.lone_batch.filter(|batch| {
            let known = stored
                .as_ref()
                .and_then(|stored| stored.epoch_of(batch.base_offset));
            known.is_some_and(|known| known < batch.leader_epoch)
        });
        log.doubted_batch = doubted.map(|batch| batch.base_offset..batch.next_offset());
        log.disputed_batch = self.disputed_batch.map(Box::new);
        let last_remote = log_start.plus(-1);
        let claimed = stored.and_then(|it| it.epoch_of(last_remote));
        log.overruled_epoch = claimed.filter(|it| Some(*it) > log.epochs.epoch_of(last_remote));
        self.mark_transaction_starts(&mut log, &begun)?;
        log.unconfirmed = Unconfirmed::of(&log, &self.rebuilt, &self.found);
        let mut rebuilt = std::mem::take(&mut self.rebuilt);
        rebuilt.retain(|it| it.base != last.segment.base || !self.has(it));
        Ok(Loaded {
            log,
            cut,
            drop_segments,
            drop_snapshots,
            rebuilt,
            snapshots: std::mem::take(&mut self.snapshots),
            epochs: write_epochs.then_some(text),
            found: std::mem::take(&mut self.found),
            scanned: self.scanned,
        })
    }

    /// Keeps the snapshot of the log's end that an earlier clean stop has written, if it is still true.
    fn find_snapshot(&mut self, producers: &mut Producers) {
        let end = producers.end();
        let mut snapshots = self.files.snapshots.iter();
        let found = snapshots.find(|(offset, _)| *offset == end);
        if let Some((_, source)) = found
            && read_all(*source).is_ok_and(|file| producers.takes_for_snapshot(&file))
        {
            self.bad_snapshots.retain(|offset| *offset != end);
        }
    }

    /// Whether a segment's files hold already what was built anew.
    fn has(&self, rebuilt: &Rebuilt) -> bool {
        let holds = |source: Option<&dyn Source>, wanted: Option<&Bytes>| match (source, wanted) {
            (Some(source), Some(wanted)) => {
                source.length() == wanted.len() as u64
                    && read_all(source).is_ok_and(|file| file == *wanted)
            }
            (source, wanted) => source.is_none() && wanted.is_none(),
        };
        let mut segments = self.files.segments.iter();
        segments
            .find(|files| files.base == rebuilt.base)
            .is_some_and(|files| {
                holds(files.index, Some(&rebuilt.index))
                    && holds(files.timeindex, Some(&rebuilt.timeindex))
                    && holds(files.txnindex, rebuilt.txnindex.as_ref())
            })
    }
}

/// What the segments come to.
struct Outcome {
    segments: Vec<Segment>,
    /// The last of them.
    last: Read,
    /// Where its file is to be cut.
    cut: Option<(Offset, u64)>,
    /// Segments behind the cut.
    dropped: Vec<Offset>,
    producers: Producers,
    /// What was aborted in all segments but the last.
    aborted: Vec<Aborted>,
}

impl Loading<'_> {
    /// The segment that holds the recovery point.
    fn first_to_recover(&self) -> usize {
        let files = &self.files;
        let after = files
            .segments
            .partition_point(|it| it.base <= files.recovery_point);
        after.saturating_sub(1)
    }

    /// After a crash: recovers from the segment that holds the recovery point on.
    fn recover_all(
        &mut self,
        log_start: Offset,
        epochs: &mut Epochs,
    ) -> Result<Outcome, LoadError> {
        let count = self.files.segments.len();
        let from = self.first_to_recover();
        let base = self.files.segments[from].base;
        let mut producers = self.producers_at(base.max(log_start), log_start)?;
        // Of batches that are read again only those are believed.
        let snapshots = self.files.snapshots.iter().map(|(offset, _)| *offset);
        self.bad_snapshots
            .extend(snapshots.filter(|offset| *offset > producers.end()));
        if base > log_start {
            self.snapshot(base, &mut producers);
        }
        let mut segments = Vec::with_capacity(count);
        let mut aborted = Vec::new();
        for at in 0..from {
            // The records of a segment may be durable before it is closed, which completes its indexes. The last
            // file that closing writes is the snapshot of the producers behind the segment.
            let mut snapshots = self.files.snapshots.iter();
            let is_closed = at + 1 < from
                || base < self.files.recovery_point
                || snapshots.any(|(offset, _)| *offset == base);
            segments.push(match is_closed {
                true => self.read_sealed(at, log_start, &mut aborted)?,
                false => {
                    let read = self.rebuild_sealed(at, FileKind::TimeIndex, log_start)?;
                    aborted.extend(read.aborted);
                    read.segment
                }
            });
        }
        for at in from..count {
            let mut read = self.recover(at, &mut producers, Some(epochs))?;
            if let Some(after) = self.pass_damaged_closed(at, &read)? {
                segments.push(self.read_sealed(at, log_start, &mut aborted)?);
                producers = after;
                continue;
            }
            segments.push(read.segment);
            let segment = &self.files.segments[at];
            let length = segment.log.length();
            let lost = self
                .has_lost_end(at, read.end, log_start)
                .then_some(Fault::EndLost);
            let Some(fault) = self.to_cut(at, &read)?.or(lost) else {
                if at + 1 == count {
                    return Ok(Outcome {
                        segments,
                        last: read,
                        cut: None,
                        dropped: Vec::new(),
                        producers,
                        aborted,
                    });
                }
                self.keep_aborts_in_gap(at, &mut read, &mut producers)?;
                let next = self.files.segments[at + 1].base;
                if next > log_start {
                    self.snapshot_after(read.end, next, &mut producers)?;
                }
                aborted.extend(read.aborted);
                continue;
            };
            self.forget_compacted_transactions(&mut producers)?;
            let behind = &self.files.segments[at + 1..];
            let is_asked = fault == Fault::GivenUp;
            if !is_asked {
                self.found.push(Found::Cut {
                    segment: segment.base,
                    position: read.segment.size,
                    bytes: length - read.segment.size,
                    fault,
                    durable: read.end < self.files.recovery_point,
                });
            }
            if !behind.is_empty() && !is_asked {
                self.found.push(Found::Dropped {
                    segments: behind.len(),
                    bytes: behind.iter().map(|segment| segment.log.length()).sum(),
                });
            }
            return Ok(Outcome {
                segments,
                cut: Some((segment.base, read.segment.size)),
                dropped: behind.iter().map(|segment| segment.base).collect(),
                last: read,
                producers,
                aborted,
            });
        }
        unreachable!("the last segment ends the loop")
    }

    /// Whether a power failure has taken the last batches of a replica's segment, which now ends at `end`, and has left
    /// the next segment. A follower only fetches behind its log's end, so the gap would stay in a replica that counts as
    /// in sync. The only copy of a log keeps what it has.
    ///
    /// Compaction leaves gaps, too, but only in closed segments, and closing ends with the snapshot after the segment.
    /// Snapshots can be deleted or left unwritten on a full disk, so the cleaner's checkpoint counts as well.
    /// A gap that was copied from a compacted leader just before the crash cannot be told apart, and is fetched again.
    fn has_lost_end(&self, at: usize, end: Offset, log_start: Offset) -> bool {
        let files = &self.files;
        let Some(next) = files.segments.get(at + 1) else {
            return false;
        };
        let is_gap = end >= files.recovery_point && end.max(log_start) < next.base;
        let is_closed = || {
            next.base <= self.cleaned
                || files
                    .snapshots
                    .iter()
                    .any(|(offset, _)| *offset == next.base)
        };
        let is_ignored = self.config.compact && planted(Mutation::CompactedGapKept);
        files.is_replicated && is_gap && !is_closed() && !is_ignored
    }

    /// The producers as of a segment's base, behind every batch before it, which may be a gap away. A start
    /// keeps the snapshots of bases; of another offset one would be gone after the next.
    fn snapshot(&mut self, base: Offset, producers: &mut Producers) {
        producers.reach(base);
        self.snapshots.extend(producers.take_snapshot());
    }

    /// After a clean stop: believes the sealed segments, walks over the last one's tail.
    fn read_clean(&mut self, log_start: Offset) -> Result<Outcome, LoadError> {
        let count = self.files.segments.len();
        let mut segments = Vec::with_capacity(count);
        let mut aborted = Vec::new();
        for at in 0..count - 1 {
            segments.push(self.read_sealed(at, log_start, &mut aborted)?);
        }
        let mut cut = None;
        let at = count - 1;
        let base = self.files.segments[at].base;
        let mut damaged = self.damaged_index(at)?;
        let mut trusted = match damaged {
            None => self.trust_last(at)?,
            Some(_) => None,
        };
        // No verification covers an entry beyond the log's end, and it would abort all that its producer commits.
        if let Some(last) = &trusted
            && last.aborted.last().is_some_and(|it| it.marker >= last.end)
        {
            (damaged, trusted) = (Some(FileKind::TxnIndex), None);
        }
        if let Some(kind) = damaged {
            self.found.push(Found::Index {
                segment: base,
                kind,
            });
        }
        let last = match trusted {
            Some(last) => last,
            None => {
                let mut producers = self.producers_at(base.max(log_start), log_start)?;
                let last = self.recover(at, &mut producers, None)?;
                if let Some(fault) = self.to_cut(at, &last)? {
                    let length = self.files.segments[at].log.length();
                    cut = Some((base, last.segment.size));
                    self.found.push(Found::Cut {
                        segment: base,
                        position: last.segment.size,
                        bytes: length - last.segment.size,
                        fault,
                        durable: last.end < self.files.recovery_point,
                    });
                }
                self.rebuilt_producers = Some(producers);
                last
            }
        };
        segments.push(last.segment);
        let producers = self.producers_at(last.end, log_start)?;
        Ok(Outcome {
            segments,
            last,
            cut,
            dropped: Vec::new(),
            producers,
            aborted,
        })
    }

    /// A sealed segment, and what was aborted in it.
    fn read_sealed(
        &mut self,
        at: usize,
        log_start: Offset,
        aborted: &mut Vec<Aborted>,
    ) -> Result<Segment, LoadError> {
        match self.damaged_index(at)? {
            None => {
                aborted.extend(self.trusted_aborted(at)?);
                self.trust(at)
            }
            Some(kind) => {
                let read = self.rebuild_sealed(at, kind, log_start)?;
                aborted.extend(read.aborted);
                Ok(read.segment)
            }
        }
    }

    /// Reads a segment batch by batch and builds anew what is derived from it. Stops at the first
    /// batch that is not whole and right, unless that is kept.
    fn recover(
        &mut self,
        at: usize,
        producers: &mut Producers,
        mut epochs: Option<&mut Epochs>,
    ) -> Result<Read, LoadError> {
        let files = &self.files.segments[at];
        let base = files.base;
        let next = self.files.segments.get(at + 1).map(|next| next.base);
        let length = files.log.length();
        let given_up_from = self.files.cut.map_or(Offset(i64::MAX), Cut::at);
        let mut walk = match self.is_sound {
            true => Walk::headers(files.log, length),
            false => Walk::whole(files.log, length),
        };
        let mut tail = Tail::new(&self.config, base, self.now);
        let mut read = Read {
            segment: tail.segment(files.modified),
            end: base,
            indexes: Indexes::default(),
            aborted: Vec::new(),
            first_timestamp: None,
            lone_batch: None,
            fault: None,
        };
        let before = epochs
            .as_ref()
            .and_then(|it| it.epoch_of(Offset(base.0 - 1)));
        let mut epoch = before.unwrap_or(LeaderEpoch::UNKNOWN);
        // The log's first batch has no predecessor, so its cached epoch is the lower bound.
        let cached = epochs.as_ref().and_then(|it| it.epoch_of(base));
        let mut first_epoch = cached.filter(|_| before.is_none());
        while tail.size < length {
            let position = tail.size;
            let header = walk.header(position).map_err(failed(base, FileKind::Log))?;
            let holds = match header {
                Some(header) if !self.is_sound || self.keeps_corrupt() => {
                    walk.crc_holds(position, &header)
                }
                _ => Ok(header.is_some()),
            };
            let mut holds = holds.map_err(failed(base, FileKind::Log))?;
            let intact = header.filter(|_| holds);
            let restored = self.restored_header(at, &mut walk, position, read.end, intact);
            let restored = restored.map_err(failed(base, FileKind::Log))?;
            self.restored.extend(restored);
            let header = restored.map(|it| it.header).or(header);
            holds |= restored.is_some();
            let mut kept = None;
            if !holds {
                let found = self.header_of_kept(at, &mut walk, position, read.end);
                kept = found.map_err(failed(base, FileKind::Log))?;
            }
            if let Some(kept) = kept {
                if self.on_corruption == OnCorruption::Remove {
                    self.to_remove.push(Corruption {
                        segment: base,
                        bytes: position..position + kept.size() as u64,
                        offsets: read.end..kept.next_offset(),
                        flaw: Flaw::Crc,
                    });
                }
                self.found.push(Found::Damaged {
                    segment: base,
                    position,
                    fault: header.map_or(Fault::NotWhole, |_| Fault::Crc),
                });
                holds = true;
            }
            holds |= self.is_sound;
            let Some(header) = kept.or(header) else {
                let format = walk.newer_format(position);
                let format = format.map_err(failed(base, FileKind::Log))?;
                read.fault = Some(format.map_or(Fault::NotWhole, Fault::Format));
                break;
            };
            let reaches_over = next.is_some_and(|next| header.last_offset() >= next);
            let fits = follows(&header, base, read.end) && !reaches_over;
            let is_old =
                header.is_legacy() || is_far(&header, base) && next.is_some() && !reaches_over;
            if !fits && !is_old {
                read.fault = Some(Fault::Offsets);
                break;
            }
            if fits && header.base_offset > read.end && !header.is_legacy() {
                let following = walk.header(position + header.size() as u64);
                let is_wrong = match following.map_err(failed(base, FileKind::Log))? {
                    Some(following) => is_displaced(&header, read.end, &following),
                    None => {
                        next.is_none()
                            && self.files.is_replicated
                            && self.is_doubtful_end(&header, read.end)
                    }
                };
                if is_wrong {
                    read.fault = Some(Fault::Offsets);
                    break;
                }
            }
            if fits && header.last_offset() >= given_up_from {
                read.fault = Some(Fault::GivenUp);
                break;
            }
            if !holds || !fits {
                read.fault = Some(match (holds, fits) {
                    (true, _) => Fault::OldOffsets,
                    (false, true) => Fault::Crc,
                    (false, false) => Fault::Offsets,
                });
                break;
            }
            let time = largest_time(files.log, position, &header);
            let time = time.map_err(failed(base, FileKind::Log))?;
            let marker = marker(&mut walk, position, &header);
            let marker = marker.map_err(failed(base, FileKind::Log))?;
            // A cache that agreed with a corrupt epoch would hide it from the verifier.
            let exceeded = first_epoch.take().filter(|it| *it < header.leader_epoch);
            let is_stray = (header.leader_epoch != epoch || exceeded.is_some())
                && has_stray_epoch_at(
                    &mut walk,
                    position,
                    &header,
                    exceeded.unwrap_or(epoch),
                    epochs.as_deref(),
                )
                .map_err(failed(base, FileKind::Log))?;
            read.lone_batch = (header.leader_epoch != epoch).then_some(header);
            epoch = if is_stray { epoch } else { header.leader_epoch };
            let mut derived = Derived {
                tail: &mut tail,
                indexes: &mut read.indexes,
                epochs: epochs.as_deref_mut().filter(|_| !is_stray),
                producers: &mut *producers,
            };
            let entered = derived.enter(&self.config, &header, time, marker, self.now);
            read.aborted
                .extend(entered.ended.and_then(|ended| ended.aborted));
            read.first_timestamp.get_or_insert(time);
            read.end = header.next_offset();
        }
        self.scanned += tail.size;
        if let Some(entry) = tail.time_entry() {
            read.indexes.add_time(base, entry);
        }
        read.segment = tail.segment(files.modified);
        if planted(Mutation::StaleIndex) && read.fault.is_some() {
            self.keep_stale_index(at, &mut read)?;
        }
        self.rebuilt.push(Rebuilt {
            base,
            index: Bytes::copy_from_slice(&read.indexes.offsets),
            timeindex: Bytes::copy_from_slice(&read.indexes.times),
            txnindex: read.txnindex(),
        });
        Ok(read)
    }

    /// What is wrong where a segment is to be cut, if it is.
    ///
    /// # Errors
    /// What is there may be valid: then nothing is.
    fn to_cut(&self, at: usize, read: &Read) -> Result<Option<Fault>, LoadError> {
        match read.fault {
            // No CRC covers the format. A replica quarantines the batch, and fetches it again.
            Some(Fault::Format(_)) if self.files.is_replicated => Ok(read.fault),
            Some(fault) if fault.may_be_valid() => {
                let position = read.segment.size;
                let why = format!("at {position}: {fault}; nothing of the partition was changed");
                let error = io::Error::new(io::ErrorKind::InvalidData, why);
                Err(failed(self.files.segments[at].base, FileKind::Log)(error))
            }
            fault => Ok(fault),
        }
    }

    /// A sealed segment whose index is missing: built anew. The segment is kept whatever is found in
    /// it: the segments behind it are good.
    fn rebuild_sealed(
        &mut self,
        at: usize,
        kind: FileKind,
        log_start: Offset,
    ) -> Result<Read, LoadError> {
        let base = self.files.segments[at].base;
        self.found.push(Found::Index {
            segment: base,
            kind,
        });
        let mut producers = self.producers_at(base.max(log_start), log_start)?;
        let mut read = self.recover(at, &mut producers, None)?;
        self.keep_aborts_in_gap(at, &mut read, &mut producers)?;
        if let Some(fault) = read.fault {
            self.found.push(Found::Damaged {
                segment: base,
                position: read.segment.size,
                fault,
            });
            read.segment.size = self.files.segments[at].log.length();
        }
        self.rebuilt_producers = Some(producers);
        Ok(read)
    }

    /// The planted bug: the index still speaks of batches behind the cut.
    fn keep_stale_index(&self, at: usize, read: &mut Read) -> Result<(), LoadError> {
        let files = &self.files.segments[at];
        if let Some(index) = files.index {
            let old = read_all(index).map_err(failed(files.base, FileKind::Index))?;
            if old.len() > read.indexes.offsets.len() {
                read.indexes.offsets = old;
                return Ok(());
            }
        }
        let entry = super::OffsetEntry {
            offset: read.end,
            position: read.segment.size + 1,
        };
        read.indexes.add_offset(files.base, entry);
        Ok(())
    }

    /// The producers at `target`: from the newest good snapshot at or below it and above the log's
    /// start, then batch by batch.
    fn producers_at(&mut self, target: Offset, log_start: Offset) -> Result<Producers, LoadError> {
        let mut producers = self.newest_intact_snapshot(target, log_start)?;
        match self.rebuilt_producers.take() {
            Some(rebuilt) if rebuilt.end() > producers.end() && rebuilt.end() <= target => {
                producers = rebuilt;
            }
            _ => self.forget_compacted_transactions(&mut producers)?,
        }
        let from = producers.end();
        if from >= target {
            return Ok(producers);
        }
        for (at, files) in self.files.segments.iter().enumerate() {
            let next = self.files.segments.get(at + 1).map(|next| next.base);
            if files.base >= target || next.is_some_and(|next| next <= from) {
                continue;
            }
            let mut position = self.floor(at, from)?;
            let mut walk = Walk::headers(files.log, files.log.length());
            let error = failed(files.base, FileKind::Log);
            while let Some(header) = walk.header(position).map_err(&error)? {
                if header.base_offset >= target {
                    break;
                }
                // No CRC has been looked at. Offsets that are those of the next segment are damage: they
                // would put the producers into a snapshot beyond the log, which is never read.
                let reaches_over = next.is_some_and(|next| header.last_offset() >= next);
                if header.last_offset() >= from && !reaches_over {
                    let marker = marker(&mut walk, position, &header).map_err(&error)?;
                    producers.replay(&header, marker, self.now);
                }
                position += header.size() as u64;
            }
        }
        Ok(producers)
    }

    /// Where to begin in a segment to find `offset`, by its index if that fits.
    fn floor(&self, at: usize, offset: Offset) -> Result<u64, LoadError> {
        let files = &self.files.segments[at];
        // After a crash an index may point anywhere, and so may one that is being built anew.
        let anew = self.rebuilt.iter().any(|it| it.base == files.base);
        let wanted = self.files.clean && !anew && offset > files.base;
        let Some(index) = files.index.filter(|_| wanted) else {
            return Ok(0);
        };
        let bytes = read_all(index).map_err(failed(files.base, FileKind::Index))?;
        let index = OffsetIndex::new(files.base, &bytes);
        match index.fits(files.log.length()) {
            true => Ok(index.floor(offset).0),
            false => Ok(0),
        }
    }

    fn newest_snapshot(&self, log_start: Offset, log_end: Offset) -> Option<Offset> {
        let offsets = self.files.snapshots.iter().map(|(offset, _)| *offset);
        offsets
            .filter(|offset| !self.is_before_start(*offset, log_start) && *offset <= log_end)
            .filter(|offset| !self.bad_snapshots.contains(offset))
            .max()
    }

    /// Kept is one snapshot per segment base, and the newest.
    fn snapshots_to_drop(
        &self,
        log_start: Offset,
        log_end: Offset,
        sealed: &[Segment],
        active: Offset,
    ) -> Vec<Offset> {
        let written = self.snapshots.iter().map(|(offset, _)| *offset).max();
        let newest = self.newest_snapshot(log_start, log_end).max(written);
        let bases: Vec<Offset> = sealed.iter().map(|s| s.base).chain([active]).collect();
        let offsets = self.files.snapshots.iter().map(|(offset, _)| *offset);
        offsets
            .filter(|offset| {
                let kept = Some(*offset) == newest || bases.binary_search(offset).is_ok();
                let bad = self.bad_snapshots.contains(offset);
                let outside = self.is_before_start(*offset, log_start) || *offset > log_end;
                let rewritten = self.snapshots.iter().any(|(at, _)| at == offset);
                (!kept || bad || outside) && !rewritten
            })
            .collect()
    }
}

/// Whether a batch's offsets can be: behind those before it, and near enough to the segment's base for
/// its index. No CRC covers the base offset.
fn follows(header: &Header, base: Offset, end: Offset) -> bool {
    header.base_offset >= end && !is_far(header, base)
}

/// Whether a batch is too far behind the segment's base for its index. Compaction in old versions of Kafka
/// has written such segments.
fn is_far(header: &Header, base: Offset) -> bool {
    header.last_offset().0.saturating_sub(base.0) > i64::from(i32::MAX)
}

/// How a transaction ended, if the batch says so.
pub(super) fn marker(
    walk: &mut Walk<'_>,
    position: u64,
    header: &Header,
) -> io::Result<Option<Marker>> {
    match header.is_control() && header.has_producer() {
        true => Ok(Marker::parse(walk.control_body(position, header)?)),
        false => Ok(None),
    }
}

/// The last whole entry of an index file; empty if there is none.
pub(crate) fn last_entry(source: &dyn Source, entry_bytes: usize) -> io::Result<Vec<u8>> {
    let entries = source.length() / entry_bytes as u64;
    let Some(last) = entries.checked_sub(1) else {
        return Ok(Vec::new());
    };
    let mut bytes = vec![0; entry_bytes];
    read_exact_at(source, last * entry_bytes as u64, &mut bytes)?;
    Ok(bytes)
}

pub(super) fn failed(base: Offset, kind: FileKind) -> impl Fn(io::Error) -> LoadError {
    move |error| LoadError { base, kind, error }
}
