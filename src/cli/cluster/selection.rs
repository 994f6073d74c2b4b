//! Partitions as a command line selects them.

use crate::client::{Client, Part, Partitions, TopicState};
use crate::failure::Failure;
use clap::Args;
use millstream::sorted::SortedSet;

#[derive(Args)]
pub(super) struct Selection {
    /// Only the partitions of these topics.
    #[arg(short, long, value_name = "TOPIC", value_delimiter = ',')]
    pub(super) topic: Vec<String>,

    /// Only these partitions of each topic.
    #[arg(
        short,
        long,
        value_name = "NUMBER",
        value_delimiter = ',',
        requires = "topic"
    )]
    pub(super) partition: Vec<i32>,
}

impl Selection {
    /// The selected topics, or all, with only their selected partitions. Fails if a named one does not exist.
    pub(super) fn topics(&self, client: &mut Client) -> Result<Vec<TopicState>, Failure> {
        if self.topic.is_empty() {
            return Ok(client.snapshot()?.topics.into_values().collect());
        }
        let names: SortedSet<&String> = self.topic.iter().collect();
        let topics = names.into_iter().map(|name| {
            let mut topic = client.topic(name, false)?;
            for index in &self.partition {
                topic.partition(*index)?;
            }
            topic.partitions.retain(|it| self.has_index(it.index));
            Ok(topic)
        });
        topics.collect()
    }

    pub(super) fn contains(&self, (topic, index): &Part) -> bool {
        (self.topic.is_empty() || self.topic.contains(topic)) && self.has_index(*index)
    }

    fn has_index(&self, index: i32) -> bool {
        self.partition.is_empty() || self.partition.contains(&index)
    }
}
