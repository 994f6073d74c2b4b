//! The partitions of a topic whose copying counts against a broker's throttles (KIP-73).

use super::property::list_elements;
use crate::types::{NodeId, PartitionIndex};

/// Those of one topic that this broker sends, or fetches, under its throttle.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ThrottledPartitions {
    /// Every one.
    All,
    /// These, in order; mostly none.
    Some(Box<[PartitionIndex]>),
}

impl ThrottledPartitions {
    /// What `*`, or a list of `partition:broker`, says of this broker.
    pub(super) fn of(list: &str, broker: NodeId) -> ThrottledPartitions {
        let elements = list_elements(list);
        if elements.concat() == "*" {
            return ThrottledPartitions::All;
        }
        let here = elements.iter().filter_map(|element| {
            let (partition, of) = element.split_once(':')?;
            let is_here = of.parse() == Ok(broker.0);
            is_here.then(|| partition.parse().ok().map(PartitionIndex))?
        });
        let mut here: Vec<PartitionIndex> = here.collect();
        here.sort_unstable();
        ThrottledPartitions::Some(here.into())
    }

    /// Whether the partition is one of them.
    #[inline]
    pub fn contains(&self, partition: PartitionIndex) -> bool {
        match self {
            ThrottledPartitions::All => true,
            ThrottledPartitions::Some(these) => these.binary_search(&partition).is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_the_partitions_of_each_broker() {
        let named = |list, broker| {
            let throttled = ThrottledPartitions::of(list, NodeId(broker));
            (0..4)
                .filter(|it| throttled.contains(PartitionIndex(*it)))
                .collect::<Vec<_>>()
        };
        let list = "3:1,0:2,1:1,2:12";
        assert_eq!(named(list, 1), [1, 3]);
        assert_eq!(named(list, 2), [0]);
        assert_eq!(named(list, 12), [2]);
        assert_eq!(named("*", 7), [0, 1, 2, 3]);
        assert_eq!(named("*,", 7), [0, 1, 2, 3]);
        assert_eq!(named("2:7,", 7), [2]);
        assert!(named("", 1).is_empty());
    }
}
