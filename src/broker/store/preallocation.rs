//! Allocates a log's blocks ahead of its appends.
//!
//! Ordinarily the active segment grows in steps. An allocation locks its file, so that stops while the disk makes
//! allocations slow. A busy log then allocates a spare segment, which nothing appends to, and rolls to it when the active
//! segment has no blocks left. A slow log does without preallocation until the disk is quick again.
//!
//! A spare is empty, and has the name of a deleted file, so the next start of any release, or of Kafka, removes it.

use super::{Background, Store, files, jobs};
use crate::io::{Disk, File, OpenMode, SpaceGrant, Volume};
use crate::job::{Operations, jobs};
use crate::log::{self, FileKind, Stage};
use crate::types::{Now, Offset, Timestamp};
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The first allocation follows this many bytes of appends to a file. Each later one is twice as large, up to the maximum.
const STEP_BYTES_MIN: u64 = 1 << 20;
const STEP_BYTES_MAX: u64 = 128 << 20;
/// The need for an allocation is reviewed after every so many bytes.
const REVIEW_BYTES: u64 = 256 << 10;

/// The rate of appends is measured over so many bytes.
const RATE_WINDOW_BYTES: u64 = 16 << 20;
/// A spare is sized for so many seconds of appends, and is allocated so many seconds before it is needed.
const SPARE_SECONDS: u64 = 120;
const SPARE_LEAD_SECONDS: u64 = 10;
/// A smaller spare is not worth an early roll.
const SPARE_BYTES_MIN: u64 = 256 << 20;
/// The log rolls to its spare when the active segment has fewer bytes allocated ahead.
const ROLL_MARGIN_BYTES: u64 = 4 << 20;
/// The time that a log has to fill a spare, from its allocation. A log that takes longer gives the space back.
const SPARE_AGE_MS_MAX: i64 = 600_000;

pub(super) struct Preallocation {
    /// Bytes to append before the next review.
    until_review: u64,
    /// The length up to which the active segment is allocated, and how far the next step reaches beyond its size.
    allocated: u64,
    step: u64,
    /// Absent until the disk makes allocations slow.
    spares: Option<Box<Spares>>,
}

#[derive(Default)]
struct Spares {
    /// Held while the active segment is a former spare.
    active: Option<Held>,
    next: NextSegment,
    /// The bytes appended in the current window of the rate, and when that began.
    window: Option<(u64, Timestamp)>,
    reviewed_size: u64,
    bytes_per_second: u64,
}

/// The space of a spare.
struct Held {
    grant: SpaceGrant,
    since: Timestamp,
}

impl Held {
    fn is_revoked(&self) -> bool {
        self.grant.is_revoked()
    }

    fn is_unneeded(&self, now: Timestamp) -> bool {
        self.is_revoked() || now.0.saturating_sub(self.since.0) >= SPARE_AGE_MS_MAX
    }
}

#[derive(Default)]
enum NextSegment {
    #[default]
    Absent,
    Allocating(Held),
    Ready(Held),
    /// It is being renamed to the active segment.
    Opening(Held),
    Removing,
}

/// The active segment after an append.
#[derive(Clone, Copy)]
struct Progress {
    size: u64,
    size_max: u64,
    time: Timestamp,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    /// Allocate the active segment up to that length.
    Extend(u64),
    /// Allocate a spare of so many bytes.
    Spare(u64),
    Roll,
}

impl Preallocation {
    pub(super) fn new(slot: u32) -> Preallocation {
        Preallocation {
            until_review: STEP_BYTES_MIN,
            allocated: 0,
            // Partitions with equal traffic must not preallocate at the same time.
            step: STEP_BYTES_MIN / 256 * (256 + u64::from(slot) * 159 % 256),
            spares: None,
        }
    }

    /// Counts an append, and returns whether [`Store::review_preallocation`] is due.
    #[inline]
    pub(super) fn appended(&mut self, bytes: u64) -> bool {
        self.until_review = self.until_review.saturating_sub(bytes);
        self.until_review == 0
    }

    /// Whether the next segment's file is the spare, which [`OpenSpare`] then has to rename.
    pub(super) fn begin_open(&mut self) -> bool {
        let Some(spares) = &mut self.spares else {
            return false;
        };
        spares.next = match std::mem::take(&mut spares.next) {
            NextSegment::Ready(held) if !held.is_revoked() => NextSegment::Opening(held),
            other => other,
        };
        matches!(spares.next, NextSegment::Opening(_))
    }

    /// Another file has become the active segment. The seal of the previous one trims that.
    pub(super) fn opened(&mut self) {
        self.until_review = STEP_BYTES_MIN;
        self.truncated();
        let Some(spares) = &mut self.spares else {
            return;
        };
        spares.reviewed_size = 0;
        match std::mem::take(&mut spares.next) {
            NextSegment::Opening(held) => {
                self.allocated = held.grant.bytes();
                spares.active = Some(held);
            }
            other => spares.next = other,
        }
    }

    /// A truncation frees the blocks beyond the active segment's end.
    pub(super) fn truncated(&mut self) {
        self.allocated = 0;
        if let Some(spares) = &mut self.spares {
            spares.active = None;
        }
    }

    /// [`AllocateSpare`] or [`RemoveSpare`] has ended.
    pub(super) fn spare_job_ended(&mut self, is_ok: bool) {
        if let Some(spares) = &mut self.spares {
            spares.next = match std::mem::take(&mut spares.next) {
                NextSegment::Allocating(held) if is_ok => NextSegment::Ready(held),
                _ => {
                    // The next attempt waits for the next window.
                    spares.bytes_per_second = 0;
                    NextSegment::Absent
                }
            };
        }
    }

    /// Whether to remove the spare, and whether to roll the active segment so that its seal trims it.
    fn plan_release(&mut self, size: u64, now: Timestamp) -> (bool, bool) {
        let Some(spares) = &mut self.spares else {
            return (false, false);
        };
        let removes = matches!(&spares.next, NextSegment::Ready(held) if held.is_unneeded(now));
        if removes {
            (spares.next, spares.bytes_per_second) = (NextSegment::Removing, 0);
        }
        // An ordinary step reaches as far, so such a rest needs no grant.
        let is_small = self.allocated <= size + STEP_BYTES_MAX;
        (spares.active).take_if(|held| is_small && held.is_unneeded(now) && !held.is_revoked());
        let is_unneeded = (spares.active.as_ref()).is_some_and(|held| held.is_unneeded(now));
        (removes, is_unneeded && size > 0)
    }

    fn plan(&mut self, now: Progress, volume: Option<&Arc<Volume>>) -> Option<Action> {
        self.until_review = REVIEW_BYTES;
        if let Some(volume) = volume.filter(|volume| volume.is_allocation_slow()) {
            let spares = self.spares.get_or_insert_default();
            return spares.plan(now, self.allocated, volume);
        }
        if let Some(spares) = &mut self.spares {
            (spares.window, spares.bytes_per_second) = (None, 0);
        }
        // The step has doubled since the last allocation, so this is when half of that is used. Steps grow with what the
        // partition writes, so an idle one costs no disk space.
        let is_near = self.allocated < now.size + self.step / 4;
        let length = (now.size + self.step).min(now.size_max);
        if !is_near || length <= self.allocated || length <= now.size {
            return None;
        }
        self.allocated = length;
        self.step = (self.step * 2).min(STEP_BYTES_MAX);
        Some(Action::Extend(length))
    }
}

impl Spares {
    fn plan(&mut self, now: Progress, allocated: u64, volume: &Arc<Volume>) -> Option<Action> {
        self.measure_rate(now);
        let ahead = allocated.saturating_sub(now.size);
        match &self.next {
            NextSegment::Ready(held) => {
                let runs_out = allocated < now.size_max && ahead < ROLL_MARGIN_BYTES;
                (runs_out && !held.is_revoked()).then_some(Action::Roll)
            }
            NextSegment::Absent if ahead < self.bytes_per_second * SPARE_LEAD_SECONDS => {
                let wanted = self.bytes_per_second * SPARE_SECONDS;
                let least = SPARE_BYTES_MIN.min(now.size_max);
                let grant = volume.grant(wanted.min(now.size_max), least)?;
                let bytes = grant.bytes();
                let since = now.time;
                self.next = NextSegment::Allocating(Held { grant, since });
                Some(Action::Spare(bytes))
            }
            _ => None,
        }
    }

    fn measure_rate(&mut self, now: Progress) {
        let reviewed_size = std::mem::replace(&mut self.reviewed_size, now.size);
        let Some((bytes, since)) = &mut self.window else {
            self.window = Some((0, now.time));
            return;
        };
        *bytes += now.size.saturating_sub(reviewed_size);
        if *bytes >= RATE_WINDOW_BYTES {
            let elapsed_ms = now.time.0.abs_diff(since.0).max(1);
            self.bytes_per_second = *bytes * 1000 / elapsed_ms;
            self.window = Some((0, now.time));
        }
    }
}

impl Store {
    /// Begins what the appends since the last review call for.
    #[inline(never)]
    pub(super) fn review_preallocation(&mut self, out: &mut Operations) {
        let is_extending = |it: &Background| matches!(it, Background::Reserving { then: None });
        if self.in_flight.has(is_extending) {
            return;
        }
        let (segment, file) = (self.log.active_segment(), self.active.file());
        let progress = Progress {
            size: segment.size,
            size_max: self.log.config().segment_bytes,
            time: segment.modified,
        };
        match self.preallocation.plan(progress, file.volume()) {
            Some(Action::Extend(length)) => {
                let file = file.clone();
                let what = Background::Reserving { then: None };
                (self.in_flight).submit(what, jobs::Allocate { file, length }, out);
            }
            Some(Action::Spare(bytes)) => {
                let directory = self.directory.clone();
                let job = AllocateSpare { directory, bytes };
                self.in_flight.submit(Background::Spare, job, out);
            }
            Some(Action::Roll) if !self.queue.iter().any(|it| it.staged.roll_first) => {
                self.log.end_segment();
            }
            _ => {}
        }
    }

    /// The bytes that its spare and the rest of a former one have allocated, and that hold no records yet.
    pub(crate) fn spare_bytes(&self) -> u64 {
        let Preallocation {
            allocated,
            spares: Some(spares),
            ..
        } = &self.preallocation
        else {
            return 0;
        };
        let next = match &spares.next {
            NextSegment::Ready(held) | NextSegment::Opening(held) => held.grant.bytes(),
            NextSegment::Absent | NextSegment::Allocating(_) | NextSegment::Removing => 0,
        };
        let rest = allocated.saturating_sub(self.log.active_segment().size);
        next + spares.active.as_ref().map_or(0, |_| rest)
    }

    /// Whether it has a spare, or the active segment is a former one.
    pub(crate) fn holds_spares(&self) -> bool {
        let spares = self.preallocation.spares.as_ref();
        spares.is_some_and(|it| it.active.is_some() || !matches!(it.next, NextSegment::Absent))
    }

    /// Gives back what spares have allocated, if the log has slowed down or the disk is filling up.
    pub(crate) fn release_unneeded_spares(&mut self, now: Now, out: &mut Operations) {
        if self.is_shut() {
            return;
        }
        let size = self.log.active_segment().size;
        let (removes_spare, rolls) = self.preallocation.plan_release(size, now.wall);
        if removes_spare {
            let directory = self.directory.clone();
            (self.in_flight).submit(Background::Spare, RemoveSpare { directory }, out);
        }
        if rolls {
            self.roll_soon(now, out);
        }
    }
}

/// Frees the blocks that a log's active segment had ahead when it was opened, since no grant accounts for them. A failure
/// leaves them to the seal.
pub(super) fn trim_inherited(disk: &dyn Disk, active: &File) {
    if active.bytes_ahead_at_open() > ROLL_MARGIN_BYTES
        && let Ok(info) = disk.info(active)
        && disk.truncate(active, info.length).is_ok()
    {
        let _ = disk.set_modified(active, info.modified_ms);
    }
}

fn spare_path(directory: &Path) -> PathBuf {
    let name = log::staged_file_name(Offset::MAX, FileKind::Index, Stage::Deleted);
    directory.join(name)
}

fn rename_spare(disk: &dyn Disk, directory: &Path, base: Offset) -> Result<()> {
    let segment = directory.join(log::file_name(base, FileKind::Log));
    // A file that a crash has left there must be emptied durably, which a rename would not do.
    match disk.open(&segment, OpenMode::Read) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            disk.rename(&spare_path(directory), &segment)
        }
        _ => Err(ErrorKind::AlreadyExists.into()),
    }
}

jobs! {
    /// Creates a log's spare segment.
    AllocateSpare(disk, directory: PathBuf, bytes: u64) in Bulk -> Result<()> {
        let path = spare_path(&directory);
        let allocated = disk.open(&path, OpenMode::Create).and_then(|file| disk.allocate(&file, bytes));
        if allocated.is_err() {
            let _ = disk.unlink(&path);
        }
        allocated
    }

    /// Frees the blocks of a spare segment.
    RemoveSpare(disk, directory: PathBuf) in Bulk -> Result<()> {
        files::unlink_if_there(disk, &spare_path(&directory))
    }

    /// [`jobs::OpenNext`] with the spare as its file. Like a new name, the rename is durable with the segment's first sync.
    OpenSpare(disk, directory: PathBuf, base: Offset) in Disk -> Result<File> {
        if rename_spare(disk, &directory, base).is_err() {
            let _ = disk.unlink(&spare_path(&directory));
        }
        crate::job::Job::run(jobs::OpenNext { directory, base }, disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Space;

    const MIB: u64 = 1 << 20;
    const SEGMENT_BYTES: u64 = 1024 * MIB;

    fn slow_volume(usable_percent: u64) -> Arc<Volume> {
        let volume = Arc::new(Volume::default());
        volume.set_allocation_slow(true);
        volume.set_space(Space {
            total: 100 * 10 * SEGMENT_BYTES,
            usable: usable_percent * 10 * SEGMENT_BYTES,
        });
        volume
    }

    /// Appends a MiB at a time. Returns the actions, each with the segment's size in MiB.
    fn append(volume: &Arc<Volume>, mib: i64, ms_per_mib: i64) -> Vec<(u64, Action)> {
        let (mut preallocation, mut size, mut actions) = (Preallocation::new(0), 0, Vec::new());
        for at in 0..mib {
            size += MIB;
            assert!(preallocation.appended(MIB));
            let progress = Progress {
                size,
                size_max: SEGMENT_BYTES,
                time: Timestamp(at * ms_per_mib),
            };
            let action = preallocation.plan(progress, Some(volume));
            actions.extend(action.map(|action| (size / MIB, action)));
            if matches!(action, Some(Action::Spare(_))) {
                preallocation.spare_job_ended(true);
            }
            if action == Some(Action::Roll) || size == SEGMENT_BYTES {
                preallocation.begin_open();
                preallocation.opened();
                size = 0;
            }
        }
        actions
    }

    #[test]
    fn preallocation_stays_ahead_of_the_data_and_in_proportion_to_it() {
        const APPEND_BYTES: u64 = 16 * 1024;
        for slot in 0..4 {
            let mut preallocation = Preallocation::new(slot);
            let (mut allocated, mut jobs) = (0, 0);
            for size in (1..=32 * 1024).map(|appends| appends * APPEND_BYTES) {
                let progress = Progress {
                    size,
                    size_max: u64::MAX,
                    time: Timestamp(0),
                };
                if preallocation.appended(APPEND_BYTES)
                    && let Some(Action::Extend(length)) = preallocation.plan(progress, None)
                {
                    (allocated, jobs) = (length, jobs + 1);
                }
                assert!(size < STEP_BYTES_MIN || size < allocated, "{size}");
                assert!(allocated <= 3 * size, "{allocated} for {size}");
            }
            assert!(jobs <= 13, "{jobs}");
        }
    }

    #[test]
    fn busy_log_on_a_slow_disk_rolls_early_once_and_then_fills_whole_spares() {
        let volume = slow_volume(50);
        let spare = Action::Spare(SEGMENT_BYTES);
        assert_eq!(
            append(&volume, 2000, 20),
            [(17, spare), (18, Action::Roll), (525, spare), (525, spare)]
        );
        assert!(!volume.has_grants());
    }

    #[test]
    fn log_that_has_slowed_down_gives_its_space_back() {
        let volume = slow_volume(50);
        let held = || Held {
            grant: volume.grant(SEGMENT_BYTES, 0).unwrap(),
            since: Timestamp(0),
        };
        let mut preallocation = Preallocation::new(0);
        preallocation.allocated = SEGMENT_BYTES;
        let spares = preallocation.spares.get_or_insert_default();
        (spares.active, spares.next) = (Some(held()), NextSegment::Ready(held()));
        let (early, late) = (Timestamp(SPARE_AGE_MS_MAX - 1), Timestamp(SPARE_AGE_MS_MAX));
        assert_eq!(preallocation.plan_release(MIB, early), (false, false));
        assert_eq!(preallocation.plan_release(MIB, late), (true, true));
        assert_eq!(preallocation.plan_release(1000 * MIB, late), (false, false));
        assert!(!volume.has_grants());
    }

    #[test]
    fn slow_log_or_full_disk_gets_no_spare() {
        assert_eq!(append(&slow_volume(50), 100, 1000), []);
        assert_eq!(append(&slow_volume(12), 100, 20), []);
    }
}
