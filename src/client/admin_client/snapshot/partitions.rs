//! What follows from a snapshot's parts: the states of partitions, and the load of brokers.

use super::{Snapshot, present};
use crate::admin_client::{LogDir, Part, PartitionState, TopicState};
use millstream_formats::sorted::SortedMap;
use millstream_formats::types::NodeId;

/// The topic property that [`Snapshot::min_isr`] reads.
pub const MIN_ISR: &str = "min.insync.replicas";

/// What a degraded partition means for clients, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Availability {
    /// They can neither write nor read.
    Offline,
    /// They cannot write with `acks=all`.
    UnderMinIsr,
    /// They can do both, but a copy is missing.
    UnderReplicated,
}

/// A partition that is offline or under-replicated.
#[derive(Clone, Copy)]
pub struct Degraded<'a> {
    pub topic: &'a str,
    pub partition: &'a PartitionState,
    /// 1 if it is unknown.
    pub min_isr: usize,
}

impl Degraded<'_> {
    pub fn part(&self) -> Part {
        (self.topic.to_owned(), self.partition.index)
    }

    /// An offline partition may be so too.
    pub fn is_under_min_isr(&self) -> bool {
        self.partition.in_sync.len() < self.min_isr
    }

    /// The worst state that applies.
    pub fn availability(&self) -> Availability {
        if self.partition.is_offline() {
            Availability::Offline
        } else if self.is_under_min_isr() {
            Availability::UnderMinIsr
        } else {
            Availability::UnderReplicated
        }
    }
}

/// The replicas that are assigned to a broker.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ReplicaCounts {
    pub replicas: usize,
    pub leaders: usize,
    pub out_of_sync: usize,
}

impl Snapshot {
    /// By topic and index.
    pub fn partitions(&self) -> impl Iterator<Item = (&TopicState, &PartitionState)> {
        let topics = self.topics.values();
        topics.flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
    }

    pub fn leader(&self, topic: &str, index: i32) -> Option<i32> {
        Some(self.topics.get(topic)?.get(index)?.leader?.0)
    }

    /// [`MIN_ISR`] as the leader applies it: at most the number of replicas.
    pub fn min_isr(&self, topic: &str, partition: &PartitionState) -> Option<usize> {
        let configured: usize = self.topic_config(topic, MIN_ISR)?.parse().ok()?;
        Some(configured.min(partition.replicas.len()))
    }

    /// The topics whose [`MIN_ISR`] is needed for [`Snapshot::degraded`].
    pub fn degraded_topics(&self) -> Vec<String> {
        let mut names: Vec<&str> = self.incomplete().map(|it| it.topic).collect();
        names.dedup();
        names.into_iter().map(str::to_owned).collect()
    }

    /// By topic and index. A partition that accepts writes is not degraded by the replicas that it is known to be adding.
    pub fn degraded(&self) -> impl Iterator<Item = Degraded<'_>> {
        self.incomplete().filter(|it| {
            it.availability() != Availability::UnderReplicated
                || self.is_under_replicated(it.topic, it.partition)
        })
    }

    /// The partitions that are offline, or have a replica outside the ISR.
    fn incomplete(&self) -> impl Iterator<Item = Degraded<'_>> {
        let partitions = self.partitions();
        let degraded = partitions.filter(|(_, it)| it.is_offline() || it.is_under_replicated());
        degraded.map(|(topic, partition)| Degraded {
            topic: &topic.name,
            partition,
            min_isr: self.min_isr(&topic.name, partition).unwrap_or(1),
        })
    }

    /// Whether a replica is outside the ISR, other than those that a reassignment is known to be adding.
    pub fn is_under_replicated(&self, topic: &str, partition: &PartitionState) -> bool {
        partition.out_of_sync().any(|id| {
            let running = present(self.reassignments.as_ref())
                .and_then(|all| all.get(&(topic.to_owned(), partition.index)));
            running.is_none_or(|it| !it.adding.contains(&id))
        })
    }

    /// The brokers that are known to be in maintenance.
    pub fn in_maintenance(&self) -> &[i32] {
        present(self.marks.as_ref()).map_or(&[], |marks| &marks.maintenance)
    }

    /// Whether this replica is in sync, online, and not known to be in maintenance.
    pub fn can_lead(&self, partition: &PartitionState, id: i32) -> bool {
        partition.in_sync.contains(&id)
            && !partition.offline.contains(&id)
            && !self.in_maintenance().contains(&id)
    }

    /// By broker. One that is fenced or unregistered may still have replicas.
    pub fn replica_counts(&self) -> SortedMap<i32, ReplicaCounts> {
        let mut all: SortedMap<i32, ReplicaCounts> = SortedMap::new();
        for (_, partition) in self.partitions() {
            for &id in &partition.replicas {
                let counts = all.entry(id).or_default();
                counts.replicas += 1;
                counts.leaders += usize::from(partition.leader == Some(NodeId(id)));
                counts.out_of_sync += usize::from(!partition.in_sync.contains(&id));
            }
        }
        all
    }

    /// The broker, topic, partition and bytes of each replica in the loaded log directories.
    pub fn replica_sizes(&self) -> impl Iterator<Item = (i32, &str, i32, i64)> {
        self.log_dirs.iter().flat_map(|(&node, dirs)| {
            let sizes = dirs.iter().flatten().flat_map(LogDir::sizes);
            sizes.map(move |(topic, index, bytes)| (node, topic, index, bytes))
        })
    }

    /// The same for the leaders alone.
    pub fn leader_sizes(&self) -> impl Iterator<Item = (&str, i32, i64)> {
        self.replica_sizes()
            .filter_map(|(node, topic, index, bytes)| {
                (self.leader(topic, index) == Some(node)).then_some((topic, index, bytes))
            })
    }
}
