//! Evens leadership while a broker is away or in maintenance.
//!
//! Its partitions can go only to their other replicas. With one replica per rack, the other brokers of its rack get none.
//! Those stand in for the preferred leaders of other partitions, on the brokers that have taken over too many. A broker
//! gives up no more than it has taken over, so an uneven assignment is left alone.
//!
//! The result does not depend on who leads the partitions that it considers, so it holds once it is carried out.

use crate::metadata::{FEW_LEADERSHIPS, Image, Partition};
use crate::sorted::SortedMap;
use crate::types::{NodeId, PartitionId};

/// How far from the mean a broker may stay.
const TOLERANCE: f64 = 0.07;
/// A broker that stands in for one may be relieved by a third in the next pass.
const PASSES_MAX: usize = 4;

/// The in-sync replicas that should lead although the preferred one could.
pub(super) type StandIns = SortedMap<PartitionId, NodeId>;

#[derive(Clone, Copy, Default)]
struct Load {
    leads: i32,
    /// How many more that is than with all brokers present.
    inherited: i32,
}

pub(super) fn choose(image: &Image, is_fit: impl Fn(PartitionId, NodeId) -> bool) -> StandIns {
    let in_maintenance: Vec<NodeId> = image.brokers_in_maintenance().collect();
    let present = (image.brokers()).filter(|it| it.is_active() && !in_maintenance.contains(&it.id));
    let mut loads: SortedMap<NodeId, Load> = present.map(|it| (it.id, Load::default())).collect();
    let mut stand_ins = StandIns::new();
    if loads.is_empty() || loads.len() == image.brokers().count() {
        return stand_ins;
    }
    let mut candidates: Vec<(PartitionId, NodeId, &Partition)> = Vec::new();
    for (topic, index, partition) in image.partitions() {
        let Some(&preferred) = partition.replicas.first() else {
            continue;
        };
        let is_present = loads.contains_key(&preferred);
        let can_lead = is_present && partition.isr.contains(&preferred);
        if let Some(load) = loads.get_mut(if can_lead {
            &preferred
        } else {
            &partition.leader
        }) {
            load.leads += 1;
            load.inherited += i32::from(!is_present);
        }
        // The new leader of an internal topic has to load a coordinator.
        let is_settled = partition.adding.is_empty() && partition.removing.is_empty();
        if can_lead && is_settled && !topic.name.starts_with("__") {
            let topic = topic.id;
            candidates.push((PartitionId { topic, index }, preferred, partition));
        }
    }
    let mean = image.partition_count() as f64 / loads.len() as f64;
    if mean <= f64::from(FEW_LEADERSHIPS) {
        return stand_ins;
    }
    let deviation = |load: Load| f64::from(load.leads) / mean - 1.0;
    for _ in 0..PASSES_MAX {
        let before = stand_ins.len();
        candidates.retain(|&(id, preferred, partition)| {
            let from = loads[&preferred];
            let helps = |to: &Load| {
                let is_needed = deviation(from) > TOLERANCE || deviation(*to) < -TOLERANCE;
                is_needed && from.inherited > 0 && to.leads + 1 < from.leads
            };
            let isr = partition.isr.iter().copied();
            let helpful =
                isr.filter(|node| loads.get(node).is_some_and(helps) && is_fit(id, *node));
            let Some(node) = helpful.min_by_key(|node| loads[node].leads) else {
                return true;
            };
            for (node, change) in [(preferred, -1), (node, 1)] {
                let load = loads.entry(node).or_default();
                (load.leads, load.inherited) = (load.leads + change, load.inherited + change);
            }
            stand_ins.insert(id, node);
            false
        });
        if stand_ins.len() == before {
            break;
        }
    }
    stand_ins
}
