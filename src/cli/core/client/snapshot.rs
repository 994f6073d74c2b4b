//! The command line's snapshots of the cluster. It queries the brokers in turn.

use super::{Client, Snapshot, To};
use crate::failure::Failure;
use millstream::wire::{ApiKey, ErrorCode};
use millstream_client::Error;
use millstream_client::internal::{AdminClient, Source};

impl Source for Client {
    fn query_any<T>(
        &mut self,
        query: impl Fn(&mut AdminClient) -> Result<T, Error>,
    ) -> Result<T, Error> {
        query(&mut self.admin)
    }
}

impl Client {
    /// A snapshot with only the metadata.
    pub fn snapshot(&mut self) -> Result<Snapshot, Failure> {
        Ok(Snapshot::new(self, None, is_usable)?)
    }

    /// Adds the metadata to a snapshot.
    pub fn load_topics(&mut self, snapshot: &mut Snapshot) -> Result<(), Failure> {
        Ok(snapshot.load_metadata(self, None, is_usable)?)
    }

    /// Loads a property of these topics, if the broker serves DescribeConfigs.
    pub fn load_topic_config(
        &mut self,
        snapshot: &mut Snapshot,
        topics: &[impl AsRef<str>],
        key: &str,
    ) -> Result<(), Failure> {
        if !topics.is_empty() && self.serves(To::Any, ApiKey::DESCRIBE_CONFIGS)? {
            snapshot.load_topic_configs(self, topics, &[key])?;
        }
        Ok(())
    }
}

/// A topic that has no leader yet exists all the same.
fn is_usable(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NONE | ErrorCode::LEADER_NOT_AVAILABLE)
}
