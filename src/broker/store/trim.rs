//! The front of a log: what is deleted there, and which files go with it.

use super::{Background, Event, Lane, Store, is_of_the_disk, jobs};
use crate::integrity::FileCheck;
use crate::job::Operations;
use crate::log::{RetentionRules, StartCause};
use crate::types::{Now, Offset};
use std::io;

impl Store {
    /// Takes out of the log what is past retention by these rules, and all segments before the log's start;
    /// [`Event::SegmentsDeleted`] says when their files have gone. Says whether the log's start has moved.
    ///
    /// The active segment rolls when it has deleted records, so that they can leave the disk, and when a
    /// log that has had no record for `idle_ms` has passed `segment.ms`.
    pub(crate) fn apply_retention(
        &mut self,
        rules: Option<&RetentionRules>,
        idle_ms: i64,
        now: Now,
        out: &mut Operations,
    ) -> bool {
        if self.is_offline() {
            return false;
        }
        let start = self.log.local_log_start();
        let from = rules.map_or(start, |rules| self.log.retained_from(rules, now.wall));
        let from = self.integrity().retention_limit(from);
        let moved = from > start;
        if moved {
            let epochs = self.log.epochs().clone();
            let deleted = self.move_log_start(from, out);
            deleted.expect("retention ends at the high watermark");
            self.agreed_start
                .start_moved(from, &epochs, StartCause::Retention);
        }
        let is_due = self.log.is_due_to_roll(idle_ms, now.wall);
        self.roll_and_delete(is_due, now, out);
        moved
    }

    /// [`Store::apply_retention`] for the local segments of a tiered log, whose records before `copied_end` are in
    /// the remote tier. No other segment goes, and the log start offset stays.
    ///
    /// Only closed segments are copied, so the active one rolls when it is all that keeps the log above the rules.
    pub(crate) fn apply_local_retention(
        &mut self,
        rules: &RetentionRules,
        copied_end: Offset,
        idle_ms: i64,
        now: Now,
        out: &mut Operations,
    ) {
        if self.is_offline() {
            return;
        }
        let expired_end = self.log.retained_from(rules, now.wall);
        let deletable_end = expired_end.min(copied_end);
        let first_kept = self.log.segments().rfind(|it| it.base <= deletable_end);
        if let Some(start) = first_kept.map(|segment| segment.base)
            && start > self.log.local_log_start()
        {
            if !self.durability.epochs().has_begun_sync() {
                self.write_epochs(out);
            }
            if self.durability.epochs().has_ended_sync() {
                self.log.advance_local_start(start);
            }
        }
        let is_expired =
            expired_end == self.log.log_end() && copied_end >= self.log.active_segment().base;
        let is_due = is_expired || self.log.is_due_to_roll(idle_ms, now.wall);
        self.roll_and_delete(is_due, now, out);
    }

    fn roll_and_delete(&mut self, is_due: bool, now: Now, out: &mut Operations) {
        self.write_agreed_start(out);
        let is_all_deleted = self.log.local_log_start() == self.log.next_offset();
        let has_deleted = self.log.local_log_start() > self.log.active_segment().base;
        let is_due = is_due || has_deleted;
        let is_at_rest = matches!(self.lane, Lane::Idle) && self.log.staged() == 0;
        if has_deleted && !is_at_rest {
            // A busy log may never be at rest.
            self.log.end_segment();
        }
        let rolls = is_due && is_at_rest && self.log.active_segment().size > 0;
        // The lane is busy while staging ends.
        self.staging.delays_roll =
            self.is_staging() && (rolls || is_due && self.staging.delays_roll);
        if self.staging.delays_roll {
            self.end_staging(out);
        } else if rolls {
            self.roll(self.log.log_end(), now, out);
        } else if let Some(base) = self.active.unopened()
            && is_all_deleted
            && is_at_rest
            && !self.durability.epochs().is_writing()
        {
            // Until the next segment has a file, the space of the last one cannot be freed.
            self.active.use_epochs_if_full();
            self.open_next(base, out);
        }
        self.delete_old_segments(out);
    }

    /// Whether segments lie before the log's start, or their files where they were: something in flight is
    /// in the way.
    pub fn is_to_trim(&self) -> bool {
        let next = self.oldest_two().map(|(_, next)| next);
        let is_before_start = next.is_some_and(|next| next <= self.log.local_log_start());
        !self.is_offline()
            && (is_before_start || !self.removed.is_empty() || self.staging.delays_roll)
    }

    /// The base of the oldest segment that has files under their own names.
    pub fn first_segment(&self) -> Offset {
        let first = self.removed.first().copied();
        first.unwrap_or_else(|| {
            self.log
                .segments()
                .next()
                .expect("a log has a segment")
                .base
        })
    }

    /// Deletes the records before `offset` for the whole partition: on DeleteRecords, or because the leader has. That holds
    /// also if this log starts later already. Returns whether the agreed start has moved.
    ///
    /// # Errors
    /// Above the high watermark, which is returned: OFFSET_OUT_OF_RANGE.
    pub(crate) fn delete_before(
        &mut self,
        offset: Offset,
        out: &mut Operations,
    ) -> Result<bool, Offset> {
        let moves = offset > self.agreed_start.offset();
        self.move_log_start(offset, out)?;
        self.update_agreed_start(out, |start| start.agree(offset));
        Ok(moves)
    }

    /// [`Store::delete_before`] if that moves the log's start. Returns whether it has.
    ///
    /// # Errors
    /// Above the high watermark, which is returned: OFFSET_OUT_OF_RANGE.
    pub(crate) fn advance_log_start(
        &mut self,
        offset: Offset,
        out: &mut Operations,
    ) -> Result<bool, Offset> {
        match offset > self.log.log_start() {
            true => self.delete_before(offset, out),
            false => Ok(false),
        }
    }

    fn move_log_start(&mut self, offset: Offset, out: &mut Operations) -> Result<(), Offset> {
        let before = self.log.epochs().entries().to_vec();
        self.log.advance_log_start(offset)?;
        if before != self.log.epochs().entries() {
            self.write_epochs(out);
        }
        Ok(())
    }

    /// Takes the segments out of the log that lie before its start, and has their files renamed. A fetch
    /// under way holds its file, so it is sent all the same.
    ///
    /// A segment of which something is in flight stays until the next call: its indexes are being
    /// written, or its file is being opened; and so do all while the log is compacted. The renaming is an
    /// operation of the store, so that the partition's directory is not given to another topic meanwhile.
    pub(crate) fn delete_old_segments(&mut self, out: &mut Operations) {
        if self.is_offline() {
            return;
        }
        while let Some((base, next)) = self.oldest_two() {
            let is_before_start = next <= self.log.local_log_start();
            if !is_before_start || self.cleaning.is_compacting() || self.is_at_work_on(base, next) {
                break;
            }
            let Some(segment) = self.log.remove_oldest() else {
                break;
            };
            assert_eq!(segment.base, base, "the oldest segment goes first");
            self.closed.remove(base);
            self.cleaning.lift_bar(base);
            self.durability.segment_deleted(next);
            self.removed.push(base);
        }
        self.rename_removed(out);
    }

    /// Renames the files of the removed segments that the list of segments no longer names.
    pub(super) fn rename_removed(&mut self, out: &mut Operations) {
        self.update_segment_list(out);
        let count = self.removed.partition_point(|base| self.is_unlisted(*base));
        let under_way = self
            .in_flight
            .has(|it| matches!(it, Background::Deleting { .. }));
        if count > 0 && !under_way {
            let task = jobs::DeleteSegments {
                directory: self.directory.clone(),
                segments: self.removed[..count].to_vec(),
            };
            self.in_flight
                .submit(Background::Deleting { count }, task, out);
        }
    }

    /// The files of that many segments have their new names, or some still have the old ones: then the next
    /// call of [`Store::trim`] tries again.
    pub(super) fn deleted(&mut self, count: usize, result: io::Result<()>) -> Option<Event> {
        if self.is_offline() {
            return None;
        }
        match result {
            Ok(()) => {
                let segments = self.removed.drain(..count).collect();
                Some(Event::SegmentsDeleted { segments })
            }
            Err(error) if is_of_the_disk(&error) => {
                Some(self.fail_for_good("deleting segments", &error, true))
            }
            Err(error) => {
                let directory = self.directory.display();
                warn!(%directory, "old segments cannot be deleted yet: {error}");
                None
            }
        }
    }

    fn oldest_two(&self) -> Option<(Offset, Offset)> {
        let mut bases = self.log.segments().map(|segment| segment.base);
        Some((bases.next()?, bases.next()?))
    }

    fn is_at_work_on(&self, base: Offset, next: Offset) -> bool {
        // Until the next file is open, the one before is all that says where the log is.
        self.active.unopened() == Some(next)
            || self.durability.pins_segment(base..next)
            || self.integrity().file_check() == FileCheck::Running
            || self
                .in_flight
                .has(|it| matches!(it, Background::Opening { base: at, .. } if *at == base))
    }
}
