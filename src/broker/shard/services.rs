//! The parts of a shard that submit jobs, and where their continuations find them.

use super::Shard;
use crate::controller_host::single::Controller;
use crate::controller_host::voter::VoterHost;
use crate::mail::Outbox;
use crate::shard::control::{Checkpoints, ControlPlane, DiskSpace, Sweeper};
use crate::shard::coordinators::Coordinators;
use crate::shard::data::{Journals, Partitions, Readers};
use crate::shard::integrity::{Confirmations, IntegrityService, Salvages, Scrubber};
use crate::shard::replication::{FinishedJob, ReplicationService, Seeds};
use crate::shard::shares::Shares;
use crate::shard::tiers::Tiers;
use crate::shard::upkeep::Moves;
use crate::shard_env::{Service, ShardEnv};
use crate::types::Now;
use std::any::Any;

/// Declares each service as `type, context => how a continuation is called`. The partitions that it wakes are settled after it.
macro_rules! services {
    (|$shard:ident, $now:ident, $out:ident, $then:ident| $($service:ty, $context:ty => $call:expr;)*) => {$(
        impl Service for $service {
            type Context = $context;

            fn resume($shard: &mut dyn Any, $now: Now, $out: &mut Outbox, $then: impl FnOnce(&mut Self, &mut $context, &mut Outbox)) {
                let $shard: &mut Shard = $shard.downcast_mut().expect("only shards run continuations");
                $call;
                while let Some(slot) = $shard.partitions.pop_woken() {
                    $shard.settle($now, slot, $out);
                }
            }
        }
    )*};
}

services! { |shard, now, out, then|
    Shard, () => then(shard, &mut (), out);
    ShardEnv, () => then(shard.partitions.env_mut(), &mut (), out);
    Partitions, () => then(&mut shard.partitions, &mut (), out);
    Journals, () => {
        then(&mut shard.partitions.journals, &mut (), out);
        shard.end_commits(now, out);
    };
    Readers, Partitions => then(&mut shard.readers, &mut shard.partitions, out);
    Coordinators, Partitions => then(&mut shard.coordinators, &mut shard.partitions, out);
    Tiers, Partitions => then(&mut shard.tiers, &mut shard.partitions, out);
    Shares, Partitions => {
        then(&mut shard.shares, &mut shard.partitions, out);
        shard.with_shares(now, out, Shares::advance_resumed);
    };
    Moves, Partitions => then(&mut shard.upkeep.moves, &mut shard.partitions, out);
    Scrubber, Partitions => then(&mut shard.integrity.scrubber, &mut shard.partitions, out);
    Confirmations, Partitions => then(&mut shard.integrity.confirmations, &mut shard.partitions, out);
    IntegrityService, Partitions => then(&mut shard.integrity, &mut shard.partitions, out);
    Salvages, Partitions => {
        then(&mut shard.integrity.salvages, &mut shard.partitions, out);
        let step = shard.integrity.salvages.take_step();
        shard.replicator().continue_repair(now, step, out);
    };
    Seeds, ShardEnv => then(&mut shard.replication.seeds, shard.partitions.env_mut(), out);
    ReplicationService, Option<FinishedJob> => {
        let mut job = None;
        then(&mut shard.replication, &mut job, out);
        let step = job.and_then(|job| shard.replicator().on_job(now, job, out));
        shard.finish_truncation(now, step, out);
    };
    ControlPlane, ShardEnv => then(&mut shard.control, shard.partitions.env_mut(), out);
    Checkpoints, ShardEnv => then(&mut shard.control.checkpoints, shard.partitions.env_mut(), out);
    Sweeper, ShardEnv => then(&mut shard.control.sweeper, shard.partitions.env_mut(), out);
    DiskSpace, ShardEnv => then(&mut shard.control.space, shard.partitions.env_mut(), out);
    Controller, ShardEnv => shard.control.with_controller(shard.partitions.env_mut(), out, then);
    VoterHost, ShardEnv => {
        let host = shard.control.voter.as_mut().expect("a voter stays on its shard");
        then(host, shard.partitions.env_mut(), out);
    };
}
