//! A shard's timers. Each deadline is derived from the state of its owner, so none can go stale.

use super::{Outbox, Shard};
use crate::types::Now;

/// Declares the timers, in the order in which they fire when several are due.
macro_rules! timers {
    ($($name:ident),*) => {
        #[derive(Clone, Copy)]
        enum Timer {
            $($name),*
        }

        const TIMERS: &[Timer] = &[$(Timer::$name),*];

        /// Unrolled, because it runs before every poll.
        fn earliest_us(shard: &Shard) -> u64 {
            u64::MAX$(.min(shard.deadline_us(Timer::$name).unwrap_or(u64::MAX)))*
        }
    };
}

timers!(
    Accept,
    QuotaLeases,
    Checkpoints,
    ProducerExpiry,
    Flush,
    ProduceTimeout,
    DeleteRecords,
    Quarantine,
    Controller,
    IsrShrink,
    HighWatermarks,
    Groups,
    GroupLoad,
    LeaderRequests,
    Retention,
    OfflineReplicas,
    Moves,
    MetadataSnapshot,
    Compaction
);

impl Shard {
    /// When it wants [`Shard::handle_timeout`], microseconds on the monotonic clock.
    pub fn poll_timeout(&self) -> Option<u64> {
        Some(earliest_us(self))
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        for &timer in TIMERS {
            if self
                .deadline_us(timer)
                .is_some_and(|due_us| due_us <= now.monotonic_us)
            {
                self.fire(timer, now, out);
            }
        }
    }

    #[inline(always)]
    fn deadline_us(&self, timer: Timer) -> Option<u64> {
        match timer {
            Timer::QuotaLeases => self.quotas.poll_timeout(),
            Timer::Accept => self.control.acceptor.poll_timeout(),
            Timer::Checkpoints => self.control.checkpoints.poll_timeout(),
            Timer::ProducerExpiry => Some(self.partitions.expire_us),
            Timer::Flush => self.partitions.flushes.first().map(|(due_us, _)| *due_us),
            Timer::ProduceTimeout => self.partitions.late_acks.first().map(|(due_us, _)| *due_us),
            Timer::DeleteRecords => self.deletions.poll_timeout(),
            Timer::Quarantine => self.control.sweeper.poll_timeout(),
            Timer::Controller => self.control.control_due_us(&self.partitions),
            Timer::IsrShrink => Some(self.partitions.followers_due_us),
            Timer::HighWatermarks => self.partitions.high_watermarks_due_us,
            Timer::Groups => self
                .coordinators
                .group_timers
                .first()
                .map(|(due_us, _)| *due_us),
            Timer::GroupLoad => self
                .coordinators
                .has_ready_loads(&self.partitions)
                .then_some(0),
            Timer::LeaderRequests => self.partitions.leader_channel.poll_timeout(),
            Timer::Retention => self.retention.poll_timeout(),
            Timer::OfflineReplicas => self.missing.poll_timeout(),
            Timer::Moves => self.moves.poll_timeout(),
            Timer::MetadataSnapshot => self.control.metadata_snapshot_due_us(&self.partitions),
            Timer::Compaction => self.cleaner.compaction_due_us(&self.partitions),
        }
    }

    fn fire(&mut self, timer: Timer, now: Now, out: &mut Outbox) {
        match timer {
            Timer::QuotaLeases => self.quotas.expire_leases(now),
            Timer::Accept => self.control.acceptor.handle_timeout(now, out),
            Timer::Checkpoints => self
                .control
                .write_checkpoints(&mut self.partitions, now, out),
            Timer::ProducerExpiry => self.partitions.expire_producers(now),
            Timer::Flush => self.partitions.flush_what_is_due(now, out),
            Timer::ProduceTimeout => self.partitions.give_late_acks_up(now, out),
            Timer::DeleteRecords => self
                .deletions
                .answer_deletions(&mut self.partitions, now, out),
            Timer::Quarantine => {
                self.control
                    .sweep_quarantine_if_due(&mut self.partitions, now, out)
            }
            Timer::Controller => self.control.control(&mut self.partitions, now, out),
            Timer::IsrShrink => self.partitions.look_after_followers(now, out),
            Timer::HighWatermarks => self.partitions.tell_high_watermarks(now, out),
            Timer::Groups => {
                self.coordinators
                    .do_what_is_due_of_groups(&mut self.partitions, now, out)
            }
            Timer::GroupLoad => {
                self.coordinators
                    .go_on_loading_groups(&mut self.partitions, now, out)
            }
            Timer::LeaderRequests => self.route_leader_requests(now, out),
            Timer::Retention => self.retention.retain(&mut self.partitions, now, out),
            Timer::OfflineReplicas => self.try_missing(now, out),
            Timer::Moves => {
                if let Some(slot) = self.moves.go_on_moving(&mut self.partitions, now, out) {
                    self.close_to_move(now, slot, out);
                }
            }
            Timer::MetadataSnapshot => {
                self.control
                    .snapshot_metadata(&mut self.partitions, now, out)
            }
            Timer::Compaction => self
                .cleaner
                .compact(&mut self.partitions, &self.moves, now, out),
        }
    }
}
