//! Whether the processes of the other brokers live, as their controller sees it.
//!
//! A broker that is silent is fenced when its session ends, after seconds. But when a process dies, its machine closes
//! its connections, and refuses new ones: that is seen within milliseconds. So each broker has a connection on which
//! nothing is asked. If that ends and the next one is refused, the broker's session is over.
//!
//! A broker that never had such a connection is left to its session: its address may be one that only others reach.

use super::peers::{PeerContext, PeerId, Peers};
use crate::shard::{Shard, address_of};
use crate::sorted::SortedMap;
use crate::types::NodeId;

/// The brokers that are watched.
#[derive(Default)]
pub(super) struct Watch(SortedMap<NodeId, Watched>);

struct Watched {
    peer: PeerId,
    /// The epoch of its registration: of its process.
    epoch: i64,
    /// The process had a connection.
    was_reached: bool,
}

impl Watch {
    /// Turns to the brokers that the image has now.
    pub(super) fn turn(&mut self, shard: &Shard, peers: &mut Peers, context: &mut PeerContext<'_>) {
        let (image, config) = (shard.committed_image(), shard.config());
        let is_there = |id: NodeId, epoch: i64| {
            let broker = image.broker(id);
            broker.is_some_and(|it| !it.fenced && it.epoch == epoch)
        };
        let gone = self.0.iter().filter(|(id, it)| !is_there(**id, it.epoch));
        for id in gone.map(|(id, _)| *id).collect::<Vec<_>>() {
            let watched = self.0.remove(&id).expect("just seen");
            peers.remove(watched.peer, context);
        }
        for broker in image.brokers() {
            if broker.id == config.node_id || broker.fenced || self.0.contains_key(&broker.id) {
                continue;
            }
            if let Some(address) = address_of(image, broker.id, &config.inter_broker_listener) {
                let watched = Watched {
                    peer: peers.watch(address, context),
                    epoch: broker.epoch,
                    was_reached: false,
                };
                self.0.insert(broker.id, watched);
            }
        }
    }

    /// A connection stands.
    pub(super) fn connected(&mut self, peer: PeerId, shard: &mut Shard) {
        if let Some((id, watched)) = self.0.iter_mut().find(|(_, it)| it.peer == peer) {
            watched.was_reached = true;
            shard.process_reached(*id);
        }
    }

    /// A connection has ended, or did not come about.
    pub(super) fn lost(&mut self, peer: PeerId, peers: &Peers, shard: &mut Shard) {
        let mut all = self.0.iter();
        if let Some((id, watched)) = all.find(|(_, it)| it.peer == peer)
            && watched.was_reached
            && peers.refuses(peer)
        {
            shard.process_ended(*id, watched.epoch);
        }
    }
}
