//! Which log directory holds which replica, as the controller is to know it (KIP-858): it lets others lead what lies
//! nowhere.

use super::{Partitions, ReplicaNews};
use crate::config::Controllers;
use crate::metadata::{Image, LOST_DIRECTORY, versions};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, Uuid};
use crate::wire::{AssignedDirectory, AssignedPartition, AssignedTopic};

/// The first and the longest pause between handovers of a partition that commits nothing, in microseconds.
const HANDOVER_PAUSE_US: (u64, u64) = (15_000_000, 3_600_000_000);

/// Paces the handovers of partitions whose appends fail. If all replicas have full disks, the leadership would
/// otherwise go round without end, and its records would use up the metadata's reserve.
#[derive(Default)]
pub(super) struct Handovers {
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
    pub(super) fn appends_failed(&mut self, partitions: &mut Partitions, now: Now, slot: u32) {
        let partition = partitions.slot(slot);
        let high_watermark = partition.store.log().high_watermark();
        if partition.leadership.leads()
            && self.admit(
                partition.id,
                partition.epoch,
                high_watermark,
                now.monotonic_us,
            )
        {
            partitions.hand_over(slot);
        }
    }

    pub(super) fn forget(&mut self, id: PartitionId) {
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

impl Partitions {
    /// A leader's log takes nothing, as a rule because its disk is full. Where another replica is in sync that one is
    /// to lead: the controller hears that there is none here, and with the next image ([`Shard::take_role`]) where it
    /// lies.
    pub(super) fn hand_over(&mut self, slot: u32) {
        let (id, me) = (self.slot(slot).id, self.config.node_id);
        let image = self.image.clone();
        let is_active = |id: &NodeId| image.broker(*id).is_some_and(|it| it.is_active());
        let has_successor = image.partition(id.topic, id.index).is_some_and(|(_, it)| {
            it.leader == me && it.isr.iter().any(|other| *other != me && is_active(other))
        });
        if has_successor {
            self.note_directory(id, None, &image);
        }
    }

    /// A replica lies in that log directory, or cannot be had: the controller hears of it where `image` says
    /// otherwise. The only node of a cluster does not report offline replicas: no other needs to know.
    pub(super) fn note_directory(
        &mut self,
        id: PartitionId,
        log_dir: Option<usize>,
        image: &Image,
    ) {
        let Some((_, assigned)) = image.partition(id.topic, id.index) else {
            return;
        };
        let is_alone = log_dir.is_none()
            && image.brokers().count() == 1
            && self.config.controllers == Controllers::Own;
        let mut replicas = assigned.replicas.iter();
        let at = replicas.position(|node| *node == self.config.node_id);
        let directory = log_dir.map_or(LOST_DIRECTORY, |at| self.placement.log_dirs[at].1);
        let is_known = at.is_none_or(|at| assigned.directories.get(at) == Some(&directory));
        if !is_alone && !is_known && image.metadata_version() >= versions::DIRECTORIES {
            self.replica_news.push(ReplicaNews::Lies { id, directory });
        }
    }
}

/// Replicas with their directories as AssignReplicasToDirs has them; sorted by partition.
pub fn by_directory(lie: impl IntoIterator<Item = (PartitionId, Uuid)>) -> Vec<AssignedDirectory> {
    let mut directories: SortedMap<Uuid, Vec<AssignedTopic>> = SortedMap::new();
    for (id, directory) in lie {
        let topics = directories.entry(directory).or_default();
        let partition = AssignedPartition {
            partition_index: id.index.0,
        };
        match topics.last_mut() {
            Some(topic) if topic.topic_id == id.topic => topic.partitions.push(partition),
            _ => topics.push(AssignedTopic {
                topic_id: id.topic,
                partitions: vec![partition],
            }),
        }
    }
    let directories = directories.into_iter();
    directories
        .map(|(id, topics)| AssignedDirectory { id, topics })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::PartitionIndex;

    #[test]
    fn leadership_that_returns_without_progress_is_handed_over_after_growing_pauses() {
        let id = PartitionId {
            topic: Uuid([1; 16]),
            index: PartitionIndex(0),
        };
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

    #[test]
    fn replicas_are_told_by_directory_and_topic() {
        let id = |topic: u8, index| PartitionId {
            topic: Uuid([topic; 16]),
            index: PartitionIndex(index),
        };
        let (one, other) = (Uuid([8; 16]), Uuid([9; 16]));
        let told = [
            (id(1, 0), one),
            (id(1, 1), other),
            (id(1, 2), one),
            (id(2, 0), one),
        ];
        let all = by_directory(told);
        let found = all.iter().flat_map(|directory| {
            directory.topics.iter().map(|topic| {
                let indexes = topic.partitions.iter().map(|it| it.partition_index);
                (directory.id, topic.topic_id, indexes.collect::<Vec<_>>())
            })
        });
        let expected = [
            (one, Uuid([1; 16]), vec![0, 2]),
            (one, Uuid([2; 16]), vec![0]),
            (other, Uuid([1; 16]), vec![1]),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
