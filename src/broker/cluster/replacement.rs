//! A single controller finds out that it has been replaced.
//!
//! After `cluster recover` on another machine the brokers follow the new controller. If the old one wakes or starts again,
//! no broker calls it. It would fence them all, lead their partitions alone, and acknowledge records that never reach the
//! cluster. So it asks each silent broker about a partition. Only this controller issues leader epochs, and a broker that
//! knows a later one proves that there is another.

use super::peers::{PeerContext, PeerId, Peers};
use super::{Question, debug_fetch};
use crate::io::Pieces;
use crate::metadata::Image;
use crate::shard::{Shard, address_of};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Now, PartitionId};
use crate::wire::{ErrorCode, FetchPartition};

/// The first and the longest pause between two questions to a broker, in microseconds.
const PAUSE_US: (u64, u64) = (250_000, 4_000_000);

#[derive(Default)]
pub(super) struct Replacement {
    brokers: SortedMap<NodeId, Witness>,
}

/// Another registered broker.
#[derive(Default)]
struct Witness {
    /// When it is asked unless it is heard before, in microseconds.
    due_us: u64,
    /// Questions since it was last heard.
    attempts: u32,
    inquiry: Option<Inquiry>,
}

struct Inquiry {
    peer: PeerId,
    id: PartitionId,
    epoch: LeaderEpoch,
}

impl Replacement {
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        let idle = self.brokers.values().filter(|it| it.inquiry.is_none());
        idle.map(|witness| witness.due_us).min()
    }

    /// Turns to the brokers that the image has now.
    pub(super) fn turn(&mut self, shard: &Shard) {
        if !shard.has_controller() {
            return;
        }
        let image = shard.committed_image();
        self.brokers
            .retain(|id, witness| witness.inquiry.is_some() || image.broker(*id).is_some());
        for broker in image.brokers().filter(|it| it.id != shard.config().node_id) {
            self.brokers.entry(broker.id).or_default();
        }
    }

    /// A broker has sent a heartbeat.
    pub(super) fn heard(&mut self, now: Now, id: NodeId, shard: &Shard) {
        if let Some(witness) = self.brokers.get_mut(&id) {
            let session_us = shard.config().replication.session_timeout_ms * 1000;
            witness.due_us = now.monotonic_us.saturating_add(session_us / 3);
            witness.attempts = 0;
        }
    }

    /// Calls the brokers that are due.
    pub(super) fn drive(
        &mut self,
        shard: &Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let now_us = context.now.monotonic_us;
        for (node, witness) in self.brokers.iter_mut() {
            if witness.inquiry.is_some() || now_us < witness.due_us {
                continue;
            }
            let image = shard.committed_image();
            let address = address_of(image, *node, &shard.config().inter_broker_listener);
            let subject = subject(image, *node, witness.attempts);
            witness.due_us = now_us + (PAUSE_US.0 << witness.attempts.min(8)).min(PAUSE_US.1);
            witness.attempts = witness.attempts.saturating_add(1);
            witness.inquiry = address.zip(subject).map(|(address, (id, epoch))| Inquiry {
                peer: peers.add_quietly(address, context),
                id,
                epoch,
            });
        }
    }

    pub(super) fn connected(
        &mut self,
        peer: PeerId,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let mut inquiries = self.brokers.values().filter_map(|it| it.inquiry.as_ref());
        let Some(inquiry) = inquiries.find(|it| it.peer == peer && peers.is_connected(peer)) else {
            return;
        };
        // A broker that follows this controller knows no such epoch, and reads nothing. A recovery skips far beyond it.
        let partition = FetchPartition {
            partition: inquiry.id.index.0,
            current_leader_epoch: inquiry.epoch.0.saturating_add(1),
            ..Default::default()
        };
        let request = debug_fetch::request(inquiry.id.topic, partition, -1);
        peers.ask(
            peer,
            debug_fetch::VERSION,
            &request,
            Question::Replacement,
            context,
        );
    }

    /// Ends the inquiry on that connection, with its response if there is one.
    pub(super) fn finish(
        &mut self,
        peer: PeerId,
        frame: Option<&Pieces>,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let mut witnesses = self.brokers.iter_mut();
        let Some((node, inquiry)) = witnesses.find_map(|(node, witness)| {
            Some((*node, witness.inquiry.take_if(|it| it.peer == peer)?))
        }) else {
            return;
        };
        peers.remove(peer, context);
        let Inquiry { id, epoch, .. } = inquiry;
        // This controller may have raised the epoch itself since it asked.
        let current = shard.committed_image().partition(id.topic, id.index);
        if let Some((topic, _)) = current.filter(|(_, it)| it.leader_epoch == epoch)
            && let Some(partition) = frame.and_then(debug_fetch::partition_of)
            && partition.error_code == ErrorCode::FENCED_LEADER_EPOCH
        {
            let why = format!(
                "this controller has been replaced or is outdated: broker {node} knows a later leader epoch of {}-{} \
                 than {epoch}. If another controller runs, do not start this node again; otherwise run `millstream \
                 cluster recover`",
                topic.name, id.index
            );
            shard.fail(why);
        }
    }
}

/// A partition of that broker, and its leader epoch. Each attempt takes another, because a topic may have been deleted.
fn subject(image: &Image, node: NodeId, attempt: u32) -> Option<(PartitionId, LeaderEpoch)> {
    let firsts = || {
        image.topics_of_broker(node).filter_map(|topic| {
            let mut partitions = topic.partitions.iter();
            let (index, partition) = partitions.find(|(_, it)| it.replicas.contains(&node))?;
            let id = PartitionId {
                topic: topic.id,
                index: *index,
            };
            Some((id, partition.leader_epoch))
        })
    };
    let wrapped = || firsts().nth((attempt as usize).checked_rem(firsts().count())?);
    firsts().nth(attempt as usize).or_else(wrapped)
}
