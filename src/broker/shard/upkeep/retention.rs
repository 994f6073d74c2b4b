//! Retention: which partitions are looked at when, and when the files of deleted segments are unlinked.
//!
//! Every `log.retention.check.interval.ms` all partitions of the shard are looked at, some at a time, so that
//! connections are served between them. The rules are the log's, the files' work is the store's. A partition
//! in whose way something is in flight does not wait for the next round. The first round comes
//! `log.initial.task.delay.ms` after the logs were opened.
//!
//! A shorter retention applies one interval after the change (`changed_settings`), or sooner if appends depend on
//! it (`full_disks`).
//!
//! No segment goes by its age until its batches have confirmed what its time index says.
//!
//! A tiered log loses only local segments here, once they are copied. Its leader moves the log start (`tiers::expiry`).
//!
//! A deleted segment's files are renamed at once and unlinked after `file.delete.delay.ms`, off the shard;
//! those that are left at a stop are unlinked by the next start. While a disk is full they do not wait, and
//! rounds follow each other more closely.

use super::checkpoints::checkpoint_log_start;
use super::deletion_events::{record_deletion, retention_cause};
use super::full_disks::FullDisks;
use crate::config::{RetentionClock, TopicConfig};
use crate::limits::{
    RETENTION_NEED_US, RETENTION_PARTITIONS_PER_TURN, RETENTION_RETRY_US, RETENTION_TURN_PAUSE_US,
};
use crate::log::{AgeClock, RetentionRules};
use crate::mail::{Outbox, QuarantineEvent, Shortage};
use crate::shard::data::{Activity, Partition, PartitionSlot, Partitions};
use crate::shard::integrity::Confirmations;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::jobs::UnlinkDeleted;
use crate::tiers::{History, copy, expiry};
use crate::types::{Now, Offset};
use std::path::PathBuf;

/// The longest time between two rounds while appends fail, in microseconds.
const FULL_DISK_ROUND_US: u64 = 5_000_000;

/// The partitions that one turn looks at outside a round.
const AGAIN_PER_TURN: usize = 256;

/// How far a shard's look at its partitions has come.
#[derive(Default)]
pub(crate) struct Retention {
    /// When the next partitions are looked at; not known before the first turn.
    due_us: Option<u64>,
    /// `log.initial.task.delay.ms` starts only when the first metadata image is installed.
    awaits_image: bool,
    /// The first round has begun.
    is_begun: bool,
    /// When this round began.
    begun_us: u64,
    /// The slot with which the round goes on.
    next_slot: u32,
    /// Slots of partitions to look at again, and when.
    again: SortedSet<PartitionSlot>,
    again_us: u64,
    /// The slot with which that goes on.
    next_again: u32,
    /// When the superseded limits of the partition in a slot end, or its erasure is due.
    delayed: SortedSet<(u64, PartitionSlot)>,
    pub(crate) full_disks: FullDisks,
    /// Segments whose files are to be unlinked, by when that is and a number.
    deleted: SortedMap<(u64, u64), (PathBuf, Vec<Offset>)>,
    deletions: u64,
    /// Until then a log had no room a moment ago.
    in_need_until_us: u64,
}

impl Retention {
    /// A log has no room: what is deleted is unlinked at once.
    pub(crate) fn make_room(&mut self, now: Now) {
        self.in_need_until_us = now.monotonic_us + RETENTION_NEED_US;
        if self.is_begun {
            let round_us = self.begun_us + FULL_DISK_ROUND_US;
            self.due_us = self.due_us.map(|due_us| due_us.min(round_us));
        }
        for ((_, number), segments) in std::mem::take(&mut self.deleted) {
            self.deleted.insert((now.monotonic_us, number), segments);
        }
    }

    /// A shard has reported a full log directory.
    pub(crate) fn on_disk_full(&mut self, now: Now, log_dir: usize, shortage: Shortage) {
        self.make_room(now);
        self.full_disks.on_report(now, log_dir, shortage);
    }

    /// A metadata image has been installed.
    pub(crate) fn on_image(&mut self) {
        self.awaits_image = false;
    }

    /// When it wants to hear that time has passed.
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        let round_us = self.due_us.or((!self.awaits_image).then_some(0));
        if self.again.is_empty() && self.deleted.is_empty() && self.delayed.is_empty() {
            return round_us;
        }
        let again_us = (!self.again.is_empty()).then_some(self.again_us);
        let unlink_us = self.deleted.keys().next().map(|(due_us, _)| *due_us);
        let delayed_us = self.delayed.first().map(|(due_us, _)| *due_us);
        let due_us = [round_us, again_us, unlink_us, delayed_us];
        due_us.into_iter().flatten().min()
    }

    /// The partition in this slot does not wait for the next round.
    pub(crate) fn look_again(&mut self, slot: PartitionSlot) {
        self.again.insert(slot);
    }

    /// Does what is due of retention.
    pub(crate) fn retain(
        &mut self,
        partitions: &mut Partitions,
        confirmations: &mut Confirmations,
        now: Now,
        out: &mut Outbox,
    ) {
        let now = partitions.env_mut().expiry_time(now);
        if partitions.env().is_stopping() {
            return *self = Retention {
                due_us: Some(u64::MAX),
                ..Retention::default()
            };
        }
        match self.due_us {
            None if partitions.env().image_offset.0 < 0 => self.awaits_image = true,
            // A clock or a setting that is put right soon after the start deletes nothing.
            None => {
                let delay_ms = partitions.env().config.initial_task_delay_ms;
                let delay_us = delay_ms.saturating_mul(1000);
                self.due_us = Some(now.monotonic_us.saturating_add(delay_us));
            }
            Some(due_us) if now.monotonic_us >= due_us => {
                self.go_on_retaining(partitions, confirmations, now, out)
            }
            Some(_) => {}
        }
        for _ in 0..AGAIN_PER_TURN {
            let Some(&(due_us, slot)) = self.delayed.first().filter(|it| it.0 <= now.monotonic_us)
            else {
                break;
            };
            self.delayed.remove(&(due_us, slot));
            self.look_again(slot);
        }
        if now.monotonic_us >= self.again_us {
            self.look_at_next_again(partitions, confirmations, now, out);
        }
        self.unlink_deleted(partitions, now, out);
    }

    /// Takes the next slots of `again`. A changed default can put all partitions there.
    fn look_at_next_again(
        &mut self,
        partitions: &mut Partitions,
        confirmations: &mut Confirmations,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut rest = self.again.range(PartitionSlot(self.next_again)..).copied();
        let slots: Vec<_> = rest.by_ref().take(AGAIN_PER_TURN).collect();
        (self.next_again, self.again_us) = match rest.next() {
            Some(next) => (next.0, now.monotonic_us),
            None => (0, now.monotonic_us.saturating_add(RETENTION_RETRY_US)),
        };
        for slot in slots {
            self.again.remove(&slot);
            self.trim(partitions, confirmations, slot, now, out);
        }
    }

    /// A log directory has no room for its log starts: the segments before them are deleted without delay.
    pub(crate) fn free_deleted_segments(
        &mut self,
        partitions: &Partitions,
        now: Now,
        log_dir: usize,
    ) {
        self.make_room(now);
        for (slot, partition) in partitions.iter() {
            if partition.log_dir == log_dir
                && partition.store.durable_log_start() < partition.store.log().log_start()
            {
                self.look_again(slot);
            }
        }
    }

    /// Looks at the next partitions of the round.
    fn go_on_retaining(
        &mut self,
        partitions: &mut Partitions,
        confirmations: &mut Confirmations,
        now: Now,
        out: &mut Outbox,
    ) {
        if self.next_slot == 0 {
            self.is_begun = true;
            self.begun_us = now.monotonic_us;
        }
        let first = self.next_slot;
        let end = (first + RETENTION_PARTITIONS_PER_TURN).min(partitions.slot_count());
        let is_over = end == partitions.slot_count();
        let interval_us = partitions
            .env()
            .config
            .retention_check_ms
            .saturating_mul(1000);
        let due_us;
        (self.next_slot, due_us) = match is_over {
            true => (0, self.begun_us.saturating_add(interval_us)),
            false => (end, now.monotonic_us + RETENTION_TURN_PAUSE_US),
        };
        self.due_us = Some(due_us);
        let clock = partitions.env().config.retention_clock;
        for slot in (first..end).map(PartitionSlot) {
            self.trim(partitions, confirmations, slot, now, out);
            let Some(partition) = partitions.get_mut(slot) else {
                continue;
            };
            partition.store.retry_epochs(&mut out.operations);
            let rules = applied_retention_rules(partition, clock);
            let due_us = now
                .monotonic_us
                .saturating_add(file_delete_delay_us(partition));
            if (partition.store).schedule_erasure(rules.as_ref(), due_us, now) {
                // All of the segment may be deleted by then.
                self.delayed.insert((due_us, slot));
            }
        }
    }

    fn trim(
        &mut self,
        partitions: &mut Partitions,
        confirmations: &mut Confirmations,
        slot: PartitionSlot,
        now: Now,
        out: &mut Outbox,
    ) {
        let clock = partitions.env().config.retention_clock;
        let idle_ms = i64::try_from(partitions.env().config.retention_check_ms).unwrap_or(i64::MAX);
        let is_begun = self.is_begun;
        if partitions.get(slot).is_some() {
            self.review_delays(partitions, slot, now);
        }
        if !partitions
            .get(slot)
            .is_some_and(|partition| partition.may_begin(Activity::Retention))
        {
            return;
        }
        let (partition, env) = partitions.slot_with_env(slot);
        let local_rules = local_retention_rules(partition, clock)
            .map(|rules| partition.cleanup_delays.local(rules));
        let remote = env.remote_segments(partition.id).map(|it| &**it);
        let rules = applied_retention_rules(partition, clock)
            .map(|rules| expiry::rules_without_copying(partition.store.log(), remote, rules));
        let mut confirmed = |rules: RetentionRules| match !is_begun
            || confirmations.admits_retention(partition, &rules, now.wall)
        {
            true => rules,
            false => RetentionRules { ms: -1, ..rules },
        };
        let local_rules = local_rules.map(&mut confirmed);
        let rules = rules.filter(|_| local_rules.is_none()).map(confirmed);
        let store = &mut partition.store;
        if !is_begun {
            // Settings may change before the first round, too, but only deleted records go.
            if store.durable_log_start() < store.log().log_start() {
                // The checkpoint may lack space, which rolling a fully deleted segment frees.
                store.apply_retention(None, i64::MAX, now, &mut out.operations);
            } else {
                store.delete_old_segments(&mut out.operations);
            }
        } else if let Some(rules) = local_rules {
            let log = store.log();
            // The empty stand-in for a lost file stays until its repair, since another replica may have the only copy.
            let has_lost_file = store.integrity().corruptions().any(|it| it.bytes.end == 0);
            let copied_end = match remote {
                None => log.local_log_start(),
                Some(remote) if has_lost_file => {
                    remote.copied_until(History::of(log), log.local_log_start())
                }
                Some(remote) => copy::deletable_end(log, remote),
            };
            store.apply_local_retention(&rules, copied_end, idle_ms, now, &mut out.operations);
        } else {
            let start = store.log().log_start();
            let rules = rules.as_ref();
            let cause = rules.filter(|_| env.events.is_recording());
            let cause = cause.and_then(|rules| retention_cause(store.log(), rules, now));
            if store.apply_retention(rules, idle_ms, now, &mut out.operations) {
                let deleted = start..store.log().log_start();
                if let Some(cause) = cause {
                    record_deletion(env, now, partition, deleted, &cause);
                }
                out.send_control(partition.log_start());
            }
        }
        let store = &partition.store;
        if store.is_to_trim() || local_rules.is_some() && store.durability().epochs().is_writing() {
            self.look_again(slot);
        }
        if store.log().is_tiered() && store.durable_log_start() < store.log().log_start() {
            // No segment's name says where a tiered log starts.
            checkpoint_log_start(partitions, slot, out);
        }
        partitions.wake_readers(slot, out);
    }

    /// Ends the superseded limits of a partition whose time is over or whose disk is full.
    fn review_delays(&mut self, partitions: &mut Partitions, slot: PartitionSlot, now: Now) {
        let (partition, env) = partitions.slot_with_env(slot);
        let Some(next_us) = partition.cleanup_delays.expire(now.monotonic_us) else {
            return;
        };
        self.delayed.insert((next_us, slot));
        if self.full_disks.ends_delays(partition, env, now) {
            let is_copied = local_retention_rules(partition, env.config.retention_clock).is_some();
            partition.cleanup_delays.release_disk(is_copied);
        }
    }

    /// The files of segments have the names of deleted ones. Only now may the checkpoint forget the log's
    /// start: with the segments still there, it is what keeps their records deleted.
    pub(crate) fn segments_deleted(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        segments: Vec<Offset>,
        out: &mut Outbox,
    ) {
        let partition = partitions.slot(slot);
        out.send_control(partition.log_start());
        QuarantineEvent::Deleted(partition.id, partition.store.durably_deleted_end()).send(out);
        let delay_us = file_delete_delay_us(partition);
        let directory = partition.store.directory().to_owned();
        partitions.metrics_mut().segments_deleted(segments.len());

        self.deletions += 1;
        let due_us = match now.monotonic_us < self.in_need_until_us {
            true => now.monotonic_us,
            false => now.monotonic_us.saturating_add(delay_us),
        };
        let key = (due_us, self.deletions);
        self.deleted.insert(key, (directory, segments));
    }

    /// Each deletion is a task of its own, so that other tasks get their turn between them.
    fn unlink_deleted(&mut self, partitions: &mut Partitions, now: Now, out: &mut Outbox) {
        while let Some(first) = self.deleted.first_entry()
            && first.key().0 <= now.monotonic_us
        {
            let (directory, segments) = first.remove();
            partitions.env_mut().submit_cleanup_at(
                &directory.clone(),
                UnlinkDeleted {
                    directory,
                    segments,
                },
                "files of deleted segments stay until the next start",
                out,
            );
        }
    }
}

fn file_delete_delay_us(partition: &Partition) -> u64 {
    let delay_ms = partition.config.file_delete_delay_ms.unsigned_abs();
    delay_ms.saturating_mul(1000)
}

/// The rules by which a partition's segments are deleted now, while a shorter retention may still be waiting.
pub(crate) fn applied_retention_rules(
    partition: &Partition,
    clock: RetentionClock,
) -> Option<RetentionRules> {
    retention_rules(&partition.config, clock).map(|rules| partition.cleanup_delays.total(rules))
}

/// By which rules segments of a topic are deleted; nothing where they are not.
pub(crate) fn retention_rules(
    config: &TopicConfig,
    clock: RetentionClock,
) -> Option<RetentionRules> {
    config.cleanup_policy.delete.then_some(RetentionRules {
        bytes: config.retention_bytes,
        ms: config.retention_ms,
        clock: age_clock(clock),
    })
}

/// The rules for the local segments of a partition that is copied to the remote tier, whatever its `cleanup.policy`.
pub(crate) fn local_retention_rules(
    partition: &Partition,
    clock: RetentionClock,
) -> Option<RetentionRules> {
    let tiering = partition.tiering.as_ref()?;
    (tiering.is_enabled && !tiering.is_copy_disabled).then(|| RetentionRules {
        bytes: tiering.local_retention_bytes,
        ms: tiering.local_retention_ms,
        clock: age_clock(clock),
    })
}

fn age_clock(clock: RetentionClock) -> AgeClock {
    match clock {
        RetentionClock::Records => AgeClock::Records,
        RetentionClock::Appends => AgeClock::Appends,
    }
}
