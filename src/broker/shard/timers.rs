//! A shard's timers. Each deadline is derived from the state of its owner, so none can go stale.

use super::Shard;
use crate::mail::Outbox;
use crate::shard::integrity::Waiter;
use crate::shard::replication::look_after_followers;
use crate::shard::shares::Shares;
use crate::shard::upkeep::{report_recovery_points, tell_high_watermarks};
use crate::types::Now;

/// Declares the timers as `name: deadline => action`, in the order in which they fire when several are due.
macro_rules! timers {
    (|$shard:ident, $now:ident, $out:ident| $($name:literal: $deadline:expr => $fire:expr;)*) => {
        impl Shard {
            /// When it wants its next timeout, microseconds on the monotonic clock.
            pub fn poll_timeout(&self) -> Option<u64> {
                let $shard = self;
                Some(u64::MAX$(.min($deadline.unwrap_or(u64::MAX)))*)
            }

            /// Fires the timers that are due, and tells `fired` the name of each.
            pub(crate) fn on_timeout(&mut self, $now: Now, $out: &mut Outbox, mut fired: impl FnMut(&'static str)) {
                let $shard = self;
                $(if $deadline.is_some_and(|due_us| due_us <= $now.monotonic_us) {
                    $fire;
                    fired($name);
                })*
            }
        }
    };
}

timers! { |shard, now, out|
    "the acceptor": shard.control.acceptor.poll_timeout() => shard.control.acceptor.handle_timeout(now, out);
    "quota leases": shard.quotas.poll_timeout() => shard.quotas.expire_leases(now);
    "checkpoints": shard.control.checkpoints.poll_timeout() =>
        shard.control.checkpoints.write_checkpoints(shard.partitions.env_mut(), now, out);
    "producer expiry": shard.partitions.producer_expiry_due_us() => shard.partitions.expire_producers(now);
    "group commit": shard.partitions.journals.poll_timeout() => shard.partitions.journals.wake();
    "recovery points": shard.partitions.flushes.report_due_us() => report_recovery_points(&mut shard.partitions, out);
    "flush.ms": shard.partitions.flushes.poll_timeout() => shard.partitions.flush_what_is_due(now, out);
    "staging": shard.partitions.staging.poll_timeout() => {
        let (staging, context) = &mut shard.partitions.staging_with_context();
        staging.handle_timeout(context, now, out);
    };
    "produce timeouts": shard.partitions.acks_due_us() => shard.partitions.give_late_acks_up(now, out);
    "log directory switches": shard.partitions.switches.poll_timeout() => shard.partitions.check_switches(now, out);
    "topic deletions": shard.upkeep.deletions.poll_timeout() =>
        shard.upkeep.deletions.answer_deletions(&mut shard.partitions, now, out);
    "the quarantine": shard.control.sweeper.poll_timeout() =>
        shard.control.sweeper.sweep_if_due(shard.partitions.env_mut(), now, out);
    "the controller": shard.control.controller_due_us(shard.partitions.env()) =>
        shard.control.on_controller_timeout(shard.partitions.env_mut(), now, out);
    "followers": shard.partitions.replica_timers().followers_due_us() =>
        look_after_followers(&mut shard.partitions, now, out);
    "push heartbeats": shard.partitions.push_links.poll_timeout() => shard.replicator().into_pusher().handle_timeout(now);
    "pushed log starts": shard.partitions.pushed.starts_due_us => shard.follower().report_log_starts(now);
    "pending writes": shard.partitions.writers.poll_timeout() =>
        for slot in shard.replication.health.check_writes(&mut shard.partitions, now, out) {
            shard.replication.handovers.cannot_append(&mut shard.partitions, now, slot);
        };
    "replica health": shard.replication.health.poll_timeout() =>
        shard.replication.health.review(&mut shard.partitions, now, out);
    "high watermarks": shard.partitions.replica_timers().high_watermarks_due_us() =>
        tell_high_watermarks(&mut shard.partitions, out);
    "share groups": shard.shares.poll_timeout(&shard.readers) => shard.with_shares(now, out, Shares::handle_timeout);
    "coordinators": shard.coordinators.poll_timeout() =>
        shard.coordinators.do_what_is_due_of_groups(&mut shard.partitions, now, out);
    "loading coordinators": shard.coordinators.has_ready_loads(&shard.readers).then_some(0) =>
        shard.coordinators.go_on_loading_groups(&mut shard.partitions, &mut shard.readers, now, out);
    "tiered storage": shard.tiers.poll_timeout() => {
        shard.tiers.handle_timeout(&mut shard.partitions, now, out);
        // A role, a truncation or a shutdown may have waited for the appends that a check has held.
        while let Some(slot) = shard.partitions.pop_woken() {
            shard.settle(now, slot, out);
        }
    };
    "remote archives": shard.tiers.copier.has_resumable().then_some(0) => shard.replicator().resume_after_archives(now, out);
    "remote restores": shard.tiers.restores.poll_timeout() => shard.replicator().continue_restores(now, out);
    "calls to leaders": shard.partitions.leader_channel().poll_timeout() => {
        let (leaders, env) = shard.partitions.leader_channel_with_env();
        let results = leaders.route(env, now, out);
        shard.on_leader_results(now, results, out);
    };
    "remote reads": shard.readers.remote_due_us() => shard.readers.drive_remote(&mut shard.partitions, now, out);
    "retention": shard.upkeep.retention.poll_timeout() =>
        shard.upkeep.retention.retain(&mut shard.partitions, &mut shard.integrity.confirmations, now, out);
    "spare segments": shard.partitions.spare_holders.poll_timeout() => shard.partitions.release_unneeded_spares(now, out);
    "disk space": shard.control.space.poll_timeout() => shard.control.space.end_round(shard.partitions.env_mut(), now, out);
    "the scrubber": shard.integrity.scrubber.poll_timeout(&shard.readers) =>
        shard.integrity.scrubber.handle_timeout(&mut shard.partitions, &mut shard.readers, now, out);
    "file checks": shard.lifecycle.file_watch.poll_timeout() => shard.check_files(now, out);
    "changed metadata": (shard.lifecycle.install_turns.is_some() || shard.lifecycle.review.is_some()).then_some(0) =>
        match shard.lifecycle.install_turns {
            Some(_) => shard.take_install_turn(now, out),
            None => _ = shard.take_review_step(now, None, out),
        };
    "stalled installs": shard.lifecycle.install_watch.poll_timeout() =>
        if let Some(install) = shard.lifecycle.check_install(shard.partitions.env_mut(), |it| shard.control.checkpoints.outdated_entries(it), now, out) {
            shard.in_force(install, out);
        };
    "missing partitions": shard.lifecycle.missing.poll_timeout() => shard.try_missing(now, out);
    "moves between log directories": shard.upkeep.moves.poll_timeout() =>
        if let Some(slot) = shard.upkeep.moves.go_on_moving(&mut shard.partitions, now, out) {
            shard.close_to_move(now, slot, out);
        };
    "metadata snapshots": shard.control.controller.as_ref().and_then(|it| it.metadata_snapshot_due_us(shard.partitions.env())) =>
        shard.control.controller().snapshot_metadata(shard.partitions.env_mut(), now, out);
    "compaction": shard.upkeep.cleaner.compaction_due_us(&shard.partitions) =>
        shard.upkeep.cleaner.compact(&mut shard.partitions, &mut shard.integrity.confirmations, now, out);
    "corruption checks": shard.integrity.confirmations.poll_timeout(&shard.readers) =>
        for (waiter, slot) in shard.integrity.confirmations.handle_timeout(&mut shard.partitions, &mut shard.readers, now, out) {
            match waiter {
                Waiter::Reassignment => shard.replicator().take_turn_if_due(now, slot, out),
                _ => shard.upkeep.on_confirmed(waiter, slot),
            }
        };
}
