//! A shard's timers. Each deadline is derived from the state of its owner, so none can go stale.

use super::Shard;
use crate::mail::Outbox;
use crate::shard::replication::look_after_followers;
use crate::shard::shares::Shares;
use crate::shard::upkeep::tell_high_watermarks;
use crate::types::Now;

/// Declares the timers as `deadline => action`, in the order in which they fire when several are due.
macro_rules! timers {
    (|$shard:ident, $now:ident, $out:ident| $($deadline:expr => $fire:expr;)*) => {
        impl Shard {
            /// When it wants its next timeout, microseconds on the monotonic clock.
            pub fn poll_timeout(&self) -> Option<u64> {
                let $shard = self;
                Some(u64::MAX$(.min($deadline.unwrap_or(u64::MAX)))*)
            }

            /// Fires the timers that are due.
            pub(crate) fn on_timeout(&mut self, $now: Now, $out: &mut Outbox) {
                let $shard = self;
                $(if $deadline.is_some_and(|due_us| due_us <= $now.monotonic_us) {
                    $fire;
                })*
            }
        }
    };
}

timers! { |shard, now, out|
    shard.control.acceptor.poll_timeout() => shard.control.acceptor.handle_timeout(now, out);
    shard.quotas.poll_timeout() => shard.quotas.expire_leases(now);
    shard.control.checkpoints.poll_timeout() =>
        shard.control.checkpoints.write_checkpoints(shard.partitions.env_mut(), now, out);
    shard.partitions.producer_expiry_due_us() => shard.partitions.expire_producers(now);
    shard.partitions.flush_due_us() => shard.partitions.flush_what_is_due(now, out);
    shard.partitions.linger_due_us() => shard.partitions.end_lingering();
    shard.partitions.staging_due_us() => shard.partitions.tick_staging(now, out);
    shard.partitions.acks_due_us() => shard.partitions.give_late_acks_up(now, out);
    shard.upkeep.deletions.poll_timeout() =>
        shard.upkeep.deletions.answer_deletions(&mut shard.partitions, now, out);
    shard.control.sweeper.poll_timeout() =>
        shard.control.sweeper.sweep_if_due(shard.partitions.env_mut(), now, out);
    shard.control.controller_due_us(shard.partitions.env()) =>
        shard.control.on_controller_timeout(shard.partitions.env_mut(), now, out);
    shard.partitions.replica_timers().followers_due_us() =>
        look_after_followers(&mut shard.partitions, now, out);
    shard.partitions.write_check_due_us() =>
        for slot in shard.replication.health.check_writes(&mut shard.partitions, now) {
            shard.replication.handovers.cannot_append(&mut shard.partitions, now, slot);
        };
    shard.replication.health.poll_timeout() => shard.replication.health.review(&mut shard.partitions, now);
    shard.partitions.replica_timers().high_watermarks_due_us() =>
        tell_high_watermarks(&mut shard.partitions, out);
    shard.shares.poll_timeout(&shard.readers) => shard.with_shares(now, out, Shares::handle_timeout);
    shard.coordinators.poll_timeout() =>
        shard.coordinators.do_what_is_due_of_groups(&mut shard.partitions, now, out);
    shard.coordinators.has_ready_loads(&shard.readers).then_some(0) =>
        shard.coordinators.go_on_loading_groups(&mut shard.partitions, &mut shard.readers, now, out);
    shard.tiers.poll_timeout() => shard.handle_tiers_timeout(now, out);
    shard.tiers.copier.has_resumable().then_some(0) => shard.resume_after_archives(now, out);
    shard.tiers.restores.poll_timeout() => shard.continue_restores(now, out);
    shard.partitions.leader_channel().poll_timeout() => {
        let (leaders, env) = shard.partitions.leader_channel_with_env();
        let results = leaders.route(env, now, out);
        shard.on_leader_results(now, results, out);
    };
    shard.readers.remote_due_us() => shard.readers.drive_remote(&mut shard.partitions, now, out);
    shard.upkeep.retention.poll_timeout() =>
        shard.upkeep.retention.retain(&mut shard.partitions, &mut shard.integrity.confirmations, now, out);
    shard.integrity.scrubber.poll_timeout(&shard.readers) =>
        shard.integrity.scrubber.handle_timeout(&mut shard.partitions, &mut shard.readers, now, out);
    shard.lifecycle.missing.poll_timeout() => shard.try_missing(now, out);
    shard.upkeep.moves.poll_timeout() =>
        if let Some(slot) = shard.upkeep.moves.go_on_moving(&mut shard.partitions, now, out) {
            shard.close_to_move(now, slot, out);
        };
    shard.control.controller.as_ref().and_then(|it| it.metadata_snapshot_due_us(shard.partitions.env())) =>
        shard.control.controller().snapshot_metadata(shard.partitions.env_mut(), now, out);
    shard.upkeep.cleaner.compaction_due_us(&shard.partitions) =>
        shard.upkeep.cleaner.compact(&mut shard.partitions, &mut shard.integrity.confirmations, now, out);
    shard.integrity.confirmations.poll_timeout(&shard.readers) =>
        for (waiter, slot) in shard.integrity.confirmations.handle_timeout(&mut shard.partitions, &mut shard.readers, now, out) {
            shard.upkeep.on_confirmed(waiter, slot);
        };
}
