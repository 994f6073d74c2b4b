//! A leader that cannot append, and that its ISR cannot spare (`health`), still lets another in-sync replica lead: that
//! one can serve `acks=1`. It waits until its followers have what it has acknowledged, because their disks may be full too.

use crate::shard::data::{PartitionSlot, Partitions};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Now, Offset, PartitionId};

/// The first and the longest pause between handovers of a partition that commits nothing, in microseconds.
const HANDOVER_PAUSE_US: (u64, u64) = (15_000_000, 3_600_000_000);

/// Paces the handovers of partitions whose appends fail. If all replicas have full disks, the leadership would
/// otherwise go round without end, and its records would use up the metadata's reserve.
#[derive(Default)]
pub(crate) struct Handovers {
    last: SortedMap<PartitionId, Handover>,
}

#[derive(Clone, Copy)]
struct Handover {
    epoch: LeaderEpoch,
    high_watermark: Offset,
    at_us: u64,
    pause_us: u64,
}

impl Handovers {
    pub(crate) fn cannot_append(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let high_watermark = partition.store.log().high_watermark();
        if partition.leadership.leads()
            && !partition.has_uncommitted_acks()
            && !env.aside.contains(&partition.id)
            && self.admit(
                partition.id,
                partition.epoch,
                high_watermark,
                now.monotonic_us,
            )
        {
            let id = partition.id;
            partitions.env_mut().hand_over(id);
        }
    }

    pub(crate) fn forget(&mut self, id: PartitionId) {
        self.last.remove(&id);
    }

    fn admit(
        &mut self,
        id: PartitionId,
        epoch: LeaderEpoch,
        high_watermark: Offset,
        at_us: u64,
    ) -> bool {
        let (first_us, longest_us) = HANDOVER_PAUSE_US;
        let pause_us = match self.last.get(&id) {
            Some(last) if last.epoch == epoch => return true,
            Some(last) if high_watermark <= last.high_watermark => {
                if at_us < last.at_us + last.pause_us {
                    return false;
                }
                longest_us.min(4 * last.pause_us)
            }
            _ => first_us,
        };
        let handover = Handover {
            epoch,
            high_watermark,
            at_us,
            pause_us,
        };
        self.last.insert(id, handover);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::test_partition;

    #[test]
    fn leadership_that_returns_without_progress_is_handed_over_after_growing_pauses() {
        let id = test_partition(1, 0);
        let mut handovers = Handovers::default();
        for (epoch, high_watermark, second, is_admitted) in [
            (0, 5, 0, true),
            (0, 5, 1, true),
            (3, 5, 2, false),
            (3, 5, 15, true),
            (6, 5, 74, false),
            (6, 5, 75, true),
            (9, 6, 76, true),
        ] {
            let (epoch, offset) = (LeaderEpoch(epoch), Offset(high_watermark));
            let admitted = handovers.admit(id, epoch, offset, second * 1_000_000);
            assert_eq!(admitted, is_admitted, "second {second}");
        }
    }
}
