//! Values shared by the unit tests of this package and of those above it.

use crate::types::{Now, PartitionId, Timestamp, TopicId, Uuid};
use crate::wire::{MetadataRecord, PartitionRecord};

/// A time at which the wall clock reads 0.
pub const fn at_us(monotonic_us: u64) -> Now {
    let wall = Timestamp(0);
    Now { monotonic_us, wall }
}

/// A new partition that its first replica leads, with all replicas in sync.
pub fn new_partition(topic_id: TopicId, index: i32, replicas: &[i32]) -> MetadataRecord<'static> {
    MetadataRecord::Partition(PartitionRecord {
        partition_id: index,
        topic_id,
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        leader: replicas[0],
        leader_epoch: 0,
        partition_epoch: 0,
        ..Default::default()
    })
}

/// A partition of the topic whose id repeats that byte.
pub fn test_partition(topic: u8, index: i32) -> PartitionId {
    PartitionId::new(Uuid([topic; 16]), index)
}

/// A time at which both clocks agree.
pub fn at_ms(ms: u64) -> Now {
    Now {
        monotonic_us: ms * 1000,
        wall: Timestamp(ms as i64),
    }
}
