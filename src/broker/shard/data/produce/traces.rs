//! Notes when the batches of traced requests are written, synced and committed on this shard.

use crate::metrics::{Milestone, Milestones};
use crate::shard::data::leadership::Leadership;
use crate::shard::data::responses::Responses;
use crate::shard::data::waiters::Acks;
use crate::shard::data::{Partition, PartitionSlot};
use crate::sorted::SortedMap;
use crate::types::{Now, Offset, ReturnTo, ShardId};
use std::sync::Arc;

/// Requests that have ended are forgotten this often, and whenever their number has doubled.
const SWEEP_INTERVAL_US: u64 = 100_000;
const SWEEP_REQUESTS_MIN: usize = 16;

#[derive(Default)]
pub(crate) struct Traces {
    requests: SortedMap<ReturnTo, Arc<Milestones>>,
    /// By slot: the log's end and the replica's at the last commit. A batch reaches a milestone when one passes it.
    ends: Vec<(Offset, Offset)>,
    swept_us: u64,
    left_by_sweep: usize,
    is_active: bool,
}

impl Traces {
    #[inline(always)]
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// The request's ask follows.
    pub(crate) fn insert(&mut self, now: Now, shard: ShardId, milestones: Arc<Milestones>) {
        if self.requests.len() >= SWEEP_REQUESTS_MIN.max(2 * self.left_by_sweep) {
            self.sweep(now);
        }
        milestones.reach(Milestone::Received, shard, now.monotonic_us);
        self.requests.insert(milestones.request, milestones);
        self.is_active = true;
    }

    /// A produce may come later than its trace, because it needs credit.
    #[cold]
    #[inline(never)]
    pub(super) fn on_produce(&self, now: Now, shard: ShardId, from: ReturnTo) {
        if let Some(milestones) = self.requests.get(&from) {
            milestones.reach(Milestone::Received, shard, now.monotonic_us);
        }
    }

    /// To be called after the partition's high watermark has been set, and before its waiters are released.
    #[cold]
    #[inline(never)]
    pub(super) fn on_commit(
        &mut self,
        now: Now,
        shard: ShardId,
        slot: PartitionSlot,
        partition: &Partition,
        responses: &mut Responses,
    ) {
        let (log, slot, now_us) = (partition.store.log(), slot.index(), now.monotonic_us);
        if self.ends.len() <= slot {
            self.ends.resize(slot + 1, (Offset(0), Offset(0)));
        }
        let (written, synced) = (log.log_end(), log.replica_end());
        let (was_written, was_synced) = std::mem::replace(&mut self.ends[slot], (written, synced));
        for ack in partition.waiters.below(written) {
            let is_written = ack.last >= was_written;
            let is_synced = (was_synced..synced).contains(&ack.last);
            let is_committed = ack.acks != Acks::Leader && ack.last < log.high_watermark();
            if !(is_written || is_synced || is_committed) {
                continue;
            }
            let request = responses.request_of(ack.place);
            let Some(milestones) = request.and_then(|it| self.requests.get(&it)) else {
                continue;
            };
            if is_written {
                milestones.reach(Milestone::Validated, shard, ack.since_us);
                milestones.reach(Milestone::Written, shard, now_us);
            }
            if is_synced {
                milestones.reach(Milestone::Synced, shard, now_us);
            } else if is_committed
                && let Leadership::Leading(leadership) = &partition.leadership
                && milestones.reach(Milestone::Committed, shard, now_us)
                && let Some(follower) = leadership.slowest_follower(ack.last, now)
            {
                milestones.set_follower(follower);
            }
        }
        if now_us >= self.swept_us + SWEEP_INTERVAL_US {
            self.sweep(now);
        }
    }

    /// Forgets the requests that no connection waits for.
    fn sweep(&mut self, now: Now) {
        self.requests.retain(|_, it| it.is_awaited());
        (self.swept_us, self.left_by_sweep) = (now.monotonic_us, self.requests.len());
        self.is_active = !self.requests.is_empty();
    }
}
