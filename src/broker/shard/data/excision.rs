//! Gives up corrupt records of which no other copy exists, once they hold back an upload or every follower.
//!
//! Until then they stay, and consumers are told of them. Afterwards they are a gap, as after the loss of a segment.

use super::partitions::{PartitionSlot, Partitions};
use crate::integrity::RemoteSearch;
use crate::mail::{Outbox, QuarantineEvent};
use crate::shard::data::Activity;
use crate::tiers::History;
use crate::types::{Now, Offset};
use millstream_remote::METADATA_TOPIC;
use std::io;
use std::ops::Range;

const LOG_TARGET: &str = "millstream::shard::data::partitions::excision";

impl Partitions {
    /// Continues to give up the corrupt ranges of the segment that holds `from`. The caller knows that no other replica has
    /// a record from there on, and calls again while it is held back. Returns false if the ranges stay.
    #[cold]
    pub(crate) fn give_up_corrupt(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        from: Offset,
        out: &mut Outbox,
    ) -> bool {
        let (partition, env) = self.slot_with_env(slot);
        let log = partition.store.log();
        let Some(base) = partition.store.integrity().excisable_segment(now, from) else {
            return false;
        };
        // A coordinator would load an older state without noticing. The remote metadata is rebuilt from the store.
        if partition.topic.starts_with("__") && &*partition.topic != METADATA_TOPIC {
            return false;
        }
        let next = log.segments().find(|it| it.base > base).map(|it| it.base);
        let end = next.unwrap_or(log.log_end());
        if partition.is_tiered() {
            let is_only_local = env.remote_segments(partition.id).is_some_and(|remote| {
                let first = remote.walk(History::of(log), from).next();
                remote.is_current_in(partition.epoch) && first.is_none_or(|it| it.start >= end)
            });
            if !is_only_local {
                return false;
            }
        }
        if env.is_stopping()
            || !partition.may_begin(Activity::Repair)
            || partition.store.integrity().has_pending_file_check()
        {
            return true;
        }
        let has_followers = partition.leadership.waits_for_others();
        if next.is_none() {
            partition.store.roll_soon(now, &mut out.operations);
            return true;
        }
        let search = RemoteSearch {
            epoch: partition.epoch,
            offsets: from..end,
        };
        if (!partition.is_tiered() || partition.store.repairs().require_remote_search(search))
            && let Some(job) = partition.store.excise(base, from, has_followers, now.wall)
        {
            partition.state.begin(Activity::Repair);
            env.submit_in(
                partition.log_dir,
                job,
                out,
                move |partitions: &mut Partitions, _, now, lost, out: &mut Outbox| {
                    partitions.excised(now, slot, base, lost, out);
                },
            );
        }
        true
    }

    fn excised(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        base: Offset,
        lost: io::Result<Vec<Range<Offset>>>,
        out: &mut Outbox,
    ) {
        self.end(slot, Activity::Repair);
        let partition = self.slot(slot);
        let (id, topic) = (partition.id, &partition.topic);
        let name = format!("{topic}-{}", id.index);
        let mut repairs = partition.store.repairs();
        let lost = match lost {
            Ok(lost) => lost,
            Err(error) => {
                error!(target: LOG_TARGET, "failed to rewrite the corrupt segment {base} of {name}: {error}");
                repairs.postpone_excision(now);
                return;
            }
        };
        QuarantineEvent::Admitted.send(out);
        warn!(target: LOG_TARGET, "rewrote segment {base} of {name} without its corruption");
        for offsets in lost {
            error!(
                target: LOG_TARGET,
                "gave up offsets {} to {} of {name}, which no replica has intact: consumers skip them",
                offsets.start,
                offsets.end.plus(-1)
            );
            repairs.add_lost_range(offsets);
        }
        repairs.request_reopen();
        self.want_repair(id);
    }
}
