//! Tells the controller which log directories hold this broker's replicas (AssignReplicasToDirs). One request is
//! under way at a time; what it does not settle is told again.

use super::Question;
use super::link::{Link, Request};
use super::peers::{PeerContext, Peers};
use crate::controller::brokers::by_directory;
use crate::metadata::{Image, NO_LEADER};
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, PartitionId, TopicId, Uuid};
use crate::wire::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, ErrorCode};

/// Replicas of one request, as in Kafka.
const REPLICAS_MAX: usize = 2250;
/// The pause after an answer that settles nothing.
const AGAIN_US: u64 = 1_000_000;

/// Where replicas lie.
pub type Places = SortedMap<PartitionId, Uuid>;

/// What the controller is still to hear.
#[derive(Default)]
pub(super) struct Directories {
    waiting: Places,
    is_asked: bool,
    again_us: u64,
}

impl Directories {
    /// A replica lies there.
    pub(super) fn note(&mut self, id: PartitionId, directory: Uuid) {
        self.waiting.insert(id, directory);
    }

    /// Whether the controller has acknowledged every assignment.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_asked && self.waiting.is_empty()
    }

    /// Tells these again, unless there is newer news.
    pub(super) fn repeat(&mut self, places: Places) {
        for (id, directory) in places {
            self.waiting.entry(id).or_insert(directory);
        }
    }

    /// When [`Directories::tell`] has something to do, microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        (!self.is_asked && !self.waiting.is_empty()).then_some(self.again_us)
    }

    /// Tells the active controller what it does not know.
    pub(super) fn tell(
        &mut self,
        (node, broker_epoch): (NodeId, i64),
        link: &mut Link,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let due_us = self.poll_timeout();
        if broker_epoch < 0 || due_us.is_none_or(|due_us| due_us > context.now.monotonic_us) {
            return;
        }
        let told: Places = self
            .waiting
            .iter()
            .take(REPLICAS_MAX)
            .map(|(id, it)| (*id, *it))
            .collect();
        for id in told.keys() {
            self.waiting.remove(id);
        }
        let request = AssignReplicasToDirsRequest {
            broker_id: node.0,
            broker_epoch,
            directories: by_directory(told.iter().map(|(id, it)| (*id, *it))),
        };
        self.is_asked = true;
        link.send(
            Request::AssignReplicas(request),
            Question::Directories(told),
            peers,
            context,
        );
    }

    /// The controller has answered.
    pub(super) fn answered(
        &mut self,
        told: Places,
        response: &AssignReplicasToDirsResponse,
        now: Now,
    ) {
        match response.error_code {
            ErrorCode::NONE => self.is_asked = false,
            // Controllers before KIP-858 do not note directories.
            ErrorCode::UNSUPPORTED_VERSION => {
                self.is_asked = false;
                self.waiting.clear();
            }
            ErrorCode::NOT_CONTROLLER => {
                self.lost(told, now);
                // A replica that steps aside holds producers up until the successor hears of it.
                self.again_us = now.monotonic_us + super::controllers::AGAIN_US;
            }
            _ => self.lost(told, now),
        }
    }

    /// The controller has not answered, or does not decide now.
    pub(super) fn lost(&mut self, told: Places, now: Now) {
        self.is_asked = false;
        self.again_us = now.monotonic_us + AGAIN_US;
        for (id, directory) in told {
            // What was noted since is newer.
            self.waiting.entry(id).or_insert(directory);
        }
    }
}

/// The assignments that left their partition without a leader. Apache Kafka's controller elects by the directory that a
/// replica had before the assignment, so only a second one makes it a candidate.
pub(super) fn to_repeat(
    node: NodeId,
    before: &Image,
    image: &Image,
    touched: &[TopicId],
) -> Places {
    let mut places = Places::new();
    let Some(broker) = image.broker(node).filter(|broker| broker.is_active()) else {
        return places;
    };
    for topic in touched.iter().filter_map(|id| image.topic_by_id(*id)) {
        for (&index, partition) in &topic.partitions {
            if partition.leader == NO_LEADER
                && let Some(directory) = partition.directory_of(node)
                && let Some((_, previous)) = before.partition(topic.id, index)
                && previous.directory_of(node) != Some(directory)
                && broker.log_dirs.contains(&directory)
            {
                places.insert(PartitionId::new(topic.id, index.0), directory);
            }
        }
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::{at_us, test_partition};

    #[test]
    fn what_was_not_answered_is_told_again_unless_it_has_changed() {
        let id = test_partition(1, 0);
        let now = at_us(7);
        let mut directories = Directories::default();
        let told: Places = [(id, Uuid([8; 16]))].into_iter().collect();
        directories.lost(told.clone(), now);
        assert_eq!(directories.waiting, told);
        assert_eq!(
            directories.poll_timeout(),
            Some(now.monotonic_us + AGAIN_US)
        );
        let newer: Places = [(id, Uuid([9; 16]))].into_iter().collect();
        directories.note(id, Uuid([9; 16]));
        directories.lost(told, now);
        assert_eq!(directories.waiting, newer);
    }
}
