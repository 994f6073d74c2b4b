//! The balancer's running copies and their rate. They are dynamic settings of the whole cluster, which Apache Kafka keeps
//! without understanding them. The active controller writes them, and the target of each copy throttles it.

use super::image::{Image, Partition, Resource};
use super::records::config_record;
use crate::types::{NodeId, PartitionId, Uuid};
use crate::wire::MetadataRecord;

/// `topic id:partition:from:to:goal`, separated by commas.
const COPIES: &str = "millstream.balancer.state.copies";
const RATE: &str = "millstream.balancer.state.bytes.per.second";

/// So many fit into a value of Kafka's greatest length.
pub const BALANCER_COPIES_MAX: usize = 450;

/// A reassignment that replaces one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaCopy {
    pub partition: PartitionId,
    pub from: NodeId,
    pub to: NodeId,
    pub goal: String,
}

impl ReplicaCopy {
    fn parse(text: &str) -> Option<ReplicaCopy> {
        let mut fields = text.split(':');
        let topic = Uuid::parse(fields.next()?)?;
        let mut number = || fields.next()?.parse::<i32>().ok();
        let (index, from, to) = (number()?, number()?, number()?);
        Some(ReplicaCopy {
            partition: PartitionId::new(topic, index),
            from: NodeId(from),
            to: NodeId(to),
            goal: fields.next()?.to_owned(),
        })
    }

    /// The partition's replicas before this copy began, in their order.
    pub fn replicas_before(&self, partition: &Partition) -> Vec<NodeId> {
        let others = partition.replicas.iter().filter(|id| **id != self.from);
        others
            .map(|id| if *id == self.to { self.from } else { *id })
            .collect()
    }

    fn format(&self) -> String {
        let (PartitionId { topic, index }, goal) = (self.partition, &self.goal);
        format!("{topic}:{index}:{}:{}:{goal}", self.from, self.to)
    }
}

#[doc(hidden)]
impl Image {
    /// The recorded copies that have not been completed, cancelled or replaced by an operator.
    pub fn balancer_copies(&self) -> impl Iterator<Item = ReplicaCopy> {
        let list = self.config_value(&Resource::cluster(), COPIES).into_iter();
        let entries = list.flat_map(|list| list.split(',').take(BALANCER_COPIES_MAX));
        entries.filter_map(ReplicaCopy::parse).filter(|copy| {
            let found = self.partition(copy.partition.topic, copy.partition.index);
            found.is_some_and(|(_, it)| it.adding == [copy.to] && it.removing == [copy.from])
        })
    }

    /// The bytes per second that each broker may fetch for those copies; 0 while they are paused.
    pub fn balancer_rate(&self) -> Option<u64> {
        self.config_value(&Resource::cluster(), RATE)?.parse().ok()
    }

    pub fn has_balancer_state(&self) -> bool {
        let settings = self.cluster_config();
        settings.contains_key(COPIES) || settings.contains_key(RATE)
    }
}

/// The records that give the image this state.
pub fn record_balancer_state(
    image: &Image,
    copies: &[ReplicaCopy],
    rate: Option<u64>,
) -> Vec<MetadataRecord<'static>> {
    let entries: Vec<String> = copies.iter().map(ReplicaCopy::format).collect();
    let values = [
        (RATE, rate.map(|rate| rate.to_string())),
        (COPIES, (!entries.is_empty()).then(|| entries.join(","))),
    ];
    let changed = values
        .into_iter()
        .filter(|(name, value)| image.config_value(&Resource::cluster(), name) != value.as_deref());
    let records =
        changed.map(|(name, value)| config_record(Resource::BROKER, "", name, value.as_deref()));
    records.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::test_partition;

    #[test]
    fn the_longest_list_of_copies_fits_into_a_setting() {
        let copy = ReplicaCopy {
            partition: test_partition(255, i32::MAX),
            from: NodeId(i32::MAX),
            to: NodeId(i32::MAX - 1),
            goal: "decommission".into(),
        };
        let text = copy.format();
        assert!((text.len() + 1) * BALANCER_COPIES_MAX <= i16::MAX as usize);
        assert_eq!(ReplicaCopy::parse(&text), Some(copy));
        assert_eq!(ReplicaCopy::parse(&text[..30]), None);
    }
}
