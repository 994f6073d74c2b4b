//! A second broker that exists only in the metadata, so that a client can fetch as its follower.

#![allow(dead_code)] // not every user of the machine replicates

use super::Machine;
use millstream::controller::Registration;
use millstream::metadata::Image;
use millstream::server::Event;
use millstream::shard::{AdminAsk, Ask, BrokerAsk, Mail};
use millstream::types::{Desk, NodeId, ShardId, Uuid};
use millstream::wire::BrokerHeartbeatRequest;

impl Machine {
    /// The committed metadata.
    pub fn metadata(&self) -> &Image {
        self.rounds[0].worker().image()
    }

    /// Registers and unfences a broker without listeners next to broker `own`. Returns its broker epoch.
    pub fn register_peer(&mut self, own: NodeId, peer: NodeId) -> i64 {
        let mut broker = (**self.metadata().broker(own).expect("registered")).clone();
        (broker.id, broker.fenced) = (peer, true);
        broker.endpoints = Default::default();
        broker.log_dirs = vec![Uuid([7; 16])];
        self.send_to_controller(BrokerAsk::Register(Box::new(Registration {
            cluster_id: self.rounds[0].worker().cluster_id().to_string(),
            previous_epoch: -1,
            is_migrating: false,
            broker,
        })));
        let broker_epoch = self.metadata().broker(peer).expect("registered").epoch;
        self.send_to_controller(BrokerAsk::Beat(BrokerHeartbeatRequest {
            broker_id: peer.0,
            broker_epoch,
            current_metadata_offset: broker_epoch,
            ..Default::default()
        }));
        broker_epoch
    }

    /// The response goes to the console, which ignores it.
    fn send_to_controller(&mut self, request: BrokerAsk) {
        let mail = Mail::Ask {
            from: Desk::Console.of(ShardId(0)),
            ask: Ask::Admin(AdminAsk::Broker(request)),
        };
        self.kernel.command = Some(Event::Mail(ShardId(0), mail).into());
        self.round(0, None);
        self.run();
    }
}
