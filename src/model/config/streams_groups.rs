//! The settings of streams groups (KIP-1071) that are not plain values of a group.

use super::BrokerConfig;
use super::property::list_elements;
use crate::sorted::SortedMap;

#[doc(hidden)]
impl BrokerConfig {
    pub fn serves_streams_groups(&self) -> bool {
        let protocols = self.value("group.coordinator.rebalance.protocols");
        list_elements(protocols.unwrap_or_default()).contains(&"streams")
    }

    pub fn streams_group_size_max(&self) -> i32 {
        self.number("group.streams.max.size")
    }

    /// The tags that the members of a group with these settings of its own should have. The broker's file and
    /// settings from earlier releases may have empty ones, which no member can have.
    pub fn streams_rack_aware_tags(&self, own: Option<&SortedMap<String, String>>) -> Vec<String> {
        let tags: String = self.group_setting(own, "streams.rack.aware.assignment.tags");
        let tags = list_elements(&tags).into_iter();
        tags.filter(|tag| !tag.is_empty())
            .map(String::from)
            .collect()
    }
}
