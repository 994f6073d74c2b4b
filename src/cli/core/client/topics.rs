//! Topics as metadata shows them, and their leaders.

use super::{Client, Deadline, To, TopicState, resource};
use crate::failure::Failure;
use millstream::sorted::SortedMap;
use millstream::types::NodeId;
use millstream::wire::{ApiKey, ErrorCode};
use millstream_client::internal::{PartitionState, RETRY_BACKOFF};
use std::thread::sleep;
use std::time::Duration;

/// How long a command waits at most for its broker to apply a change, and how often it checks.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const APPLY_POLL: Duration = Duration::from_millis(20);
/// How long a healthy broker may take for that.
const APPLY_USUAL: Duration = Duration::from_millis(200);

/// Lookups in a topic that end the command if they find nothing.
pub trait Partitions {
    /// The partition of this index.
    fn partition(&self, index: i32) -> Result<&PartitionState, Failure>;

    /// Where to send what only the partition's leader can answer.
    fn leader(&self, index: i32) -> Result<NodeId, Failure>;
}

impl Partitions for TopicState {
    fn partition(&self, index: i32) -> Result<&PartitionState, Failure> {
        self.get(index).ok_or_else(|| {
            Failure::new(format!("'{}' has no partition {index}", self.name))
                .advise(format!("it has {}, counted from 0", self.partitions.len()))
        })
    }

    fn leader(&self, index: i32) -> Result<NodeId, Failure> {
        self.partition(index)?.leader.ok_or_else(|| {
            let subject = format!("'{}' partition {index}", self.name);
            Failure::refused(&subject, ErrorCode::LEADER_NOT_AVAILABLE, None)
        })
    }
}

impl Client {
    /// One topic that is there and whose partitions have leaders; waits for both if it may be created.
    pub fn topic(&mut self, name: &str, create: bool) -> Result<TopicState, Failure> {
        let deadline = Deadline::after(self.timeout());
        loop {
            let mut topics = self.topics(Some(&[name]), create)?;
            let topic = topics.pop().filter(|topic| topic.name == name);
            let topic = topic
                .ok_or_else(|| Failure::new(format!("the broker says nothing of '{name}'")))?;
            let pending = topic.error == ErrorCode::LEADER_NOT_AVAILABLE
                || create && topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                || topic.error.is_none() && topic.partitions.iter().any(|it| it.leader.is_none());
            if pending && create && deadline.back_off() {
                continue;
            }
            return match topic.error {
                ErrorCode::NONE => Ok(topic),
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Err(unknown(name)),
                code => Err(Failure::refused(&format!("topic '{name}'"), code, None)),
            };
        }
    }

    /// Some properties of topics, as they are in force.
    pub fn topic_settings(
        &mut self,
        topics: &[&str],
        properties: &[&str],
    ) -> Result<SortedMap<String, SortedMap<String, String>>, Failure> {
        if topics.is_empty() || !self.serves(To::Any, ApiKey::DESCRIBE_CONFIGS)? {
            return Ok(SortedMap::new());
        }
        let settings = self.config_values(To::Any, resource::TOPIC, topics, properties)?;
        let settings = settings.into_iter().map(|(name, it)| (name, it.value));
        Ok(settings.collect())
    }

    /// Waits until the broker shows a change that the controller has committed, so that the next command sees it too.
    /// `is_applied` gets each topic's state, if it exists. The change stands either way, so failures are not reported.
    pub fn await_topics(
        &mut self,
        names: &[&str],
        is_applied: impl Fn(Option<&TopicState>) -> bool,
    ) {
        let deadline = Deadline::after(self.timeout().min(APPLY_TIMEOUT));
        // At first all topics are listed, because a broker logs a warning if a request names an unknown one. Only a
        // request by name tells that the user may not describe a topic, and so will never see it.
        let usual = Deadline::after(APPLY_USUAL);
        while !names.is_empty()
            && deadline.left().is_some()
            && let Ok(topics) = self.topics(usual.left().is_none().then_some(names), false)
        {
            let is_done = |name: &&str| {
                let topic = topics.iter().find(|topic| topic.name == *name);
                topic.is_some_and(|topic| topic.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
                    || is_applied(
                        topic.filter(|topic| topic.error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                    )
            };
            if names.iter().all(is_done) {
                return;
            }
            sleep(APPLY_POLL);
        }
    }

    /// The leader of a partition may have moved: waits a moment and looks again.
    pub fn topic_again(&mut self, name: &str) -> Result<TopicState, Failure> {
        sleep(RETRY_BACKOFF);
        self.topic(name, false)
    }
}

/// There is no such topic.
pub fn unknown(name: &str) -> Failure {
    Failure::missing(format!("there is no topic '{name}'"))
        .advise("`millstream topics list` shows what there is")
}
