//! What one leader and one follower do, event by event, and a model of several brokers.

mod fetcher;
mod leadership;
mod model;
mod world;

use crate::fixtures::{at_ms, test_partition};
use crate::metadata::{Broker, Partition};
use crate::replica::Brokers;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId, Uuid};

fn partition_id(index: usize) -> PartitionId {
    test_partition(7, index as i32)
}

/// The brokers that the metadata knows.
#[derive(Clone, Default, Debug)]
struct Registered(SortedMap<NodeId, Broker>);

impl Brokers for Registered {
    fn broker(&self, id: NodeId) -> Option<&Broker> {
        self.0.get(&id)
    }
}

/// A broker that has just registered: fenced, as a controller leaves it.
fn broker(id: NodeId, epoch: i64) -> Broker {
    Broker {
        id,
        incarnation: Uuid::ZERO,
        epoch,
        endpoints: Vec::new(),
        features: Vec::new(),
        rack: Some(format!("rack-{}", id.0 % 2)),
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
        cordoned_log_dirs: None,
    }
}

/// A partition that its first replica leads, with all in sync.
fn partition(replicas: &[i32]) -> Partition {
    let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
    Partition {
        directories: Vec::new(),
        isr: replicas.clone(),
        removing: Vec::new(),
        adding: Vec::new(),
        leader: replicas[0],
        recovering: false,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        replicas,
    }
}

/// A small generator of random numbers (SplitMix64).
struct Random(u64);

impl Random {
    fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    fn below(&mut self, end: usize) -> usize {
        (self.draw() % end as u64) as usize
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.draw() % 100 < percent
    }
}

fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

fn offset(at: usize) -> Offset {
    Offset(at as i64)
}
