//! What Metadata omits about replicas: running reassignments, and eligible leaders.

use super::{AdminClient, Outcome, Part, To};
use crate::{NEWEST, Result};
use millstream_formats::internal::ColdSort;
use millstream_formats::sorted::SortedMap;
use millstream_formats::wire::{
    ApiKey, DescribeTopicPartitionsCursor, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, DescribeTopicPartitionsTopic,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use std::time::Duration;

/// A running reassignment of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    /// The replicas before it began.
    pub from: Vec<i32>,
    /// The replicas that it adds.
    pub adding: Vec<i32>,
}

/// The running reassignments.
pub type Reassignments = SortedMap<Part, Reassignment>;
/// The replicas outside the ISR that may lead all the same (KIP-966).
pub type EligibleLeaders = SortedMap<Part, Vec<i32>>;

impl AdminClient {
    /// ListPartitionReassignments, for all topics.
    pub fn list_reassignments(&mut self) -> Result<Outcome<Reassignments>> {
        self.list_reassignments_within(To::Controller, self.timeout())
    }

    /// The same, waiting no longer than `limit`. A broker holds the request while there is no active controller.
    pub(super) fn list_reassignments_within(
        &mut self,
        to: To,
        limit: Duration,
    ) -> Result<Outcome<Reassignments>> {
        let request = ListPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            topics: None,
        };
        let sent = self.send(to, &request, NEWEST)?;
        let reply = self.receive_within(sent, limit.min(self.timeout()))?;
        let response: ListPartitionReassignmentsResponse = reply.body()?;
        let mut found = Reassignments::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let (mut from, adding) = (partition.replicas, partition.adding_replicas);
                from.retain(|id| !adding.contains(id));
                let part = (topic.name.to_string(), partition.partition_index);
                found.insert(part, Reassignment { from, adding });
            }
        }
        let (code, message) = (response.error_code, response.error_message);
        Ok(Outcome::new(code, message, found))
    }

    /// All pages of DescribeTopicPartitions for these topics; `None` if the broker is too old to serve it.
    pub fn eligible_leaders(
        &mut self,
        topics: &[impl AsRef<str>],
    ) -> Result<Option<EligibleLeaders>> {
        if !self.serves(To::Any, ApiKey::DESCRIBE_TOPIC_PARTITIONS)? {
            return Ok(None);
        }
        let mut found = EligibleLeaders::new();
        let mut names: Vec<&str> = topics.iter().map(AsRef::as_ref).collect();
        names.cold_sort();
        let mut cursor = None;
        while !names.is_empty() {
            let topics = names
                .iter()
                .map(|&name| DescribeTopicPartitionsTopic { name: name.into() });
            let request = DescribeTopicPartitionsRequest {
                topics: topics.collect(),
                cursor: cursor.take(),
                ..Default::default()
            };
            let reply = self.call(To::Any, &request)?;
            let response: DescribeTopicPartitionsResponse = reply.body()?;
            for topic in &response.topics {
                let name = topic.name.as_deref().unwrap_or_default();
                found.extend(topic.partitions.iter().map(|it| {
                    let eligible = it.eligible_leader_replicas.clone().unwrap_or_default();
                    ((name.to_owned(), it.partition_index), eligible)
                }));
            }
            let Some(next) = &response.next_cursor else {
                break;
            };
            // Finished topics are not requested again, and a page without progress ends the listing.
            let before = names.len();
            names.retain(|name| **name >= *next.topic_name);
            if names.len() == before && response.topics.iter().all(|it| it.partitions.is_empty()) {
                break;
            }
            cursor = Some(DescribeTopicPartitionsCursor {
                topic_name: next.topic_name.to_string().into(),
                partition_index: next.partition_index,
            });
        }
        Ok(Some(found))
    }
}
