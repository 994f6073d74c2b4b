//! The pages of metrics for a test that runs the shards' rounds itself.

use super::{Shards, node_with};
use crate::monitoring::Node;
use crate::server::round::Command;
use crate::server::worker::{Event, Worker};
use crate::types::ShardId;
use crossbeam_channel::{Receiver, unbounded};
use std::sync::Arc;
use std::time::Duration;

/// What a node has asked of each shard.
pub struct Commands(Vec<Receiver<(ShardId, Event)>>);

impl Commands {
    /// A command that waits, and the shard that has to run it.
    pub fn take(&self) -> Option<(ShardId, Command)> {
        let mut inboxes = self.0.iter().zip(0..);
        inboxes.find_map(|(inbox, shard)| Some((ShardId(shard), Command(inbox.try_recv().ok()?.1))))
    }
}

/// The node of that worker's broker. It connects to no leader, and takes no shard for silent within an hour.
pub fn detached_node(worker: &Worker) -> (Node, Commands) {
    let config = worker.config();
    let (senders, inboxes) = (0..config.shards).map(|_| unbounded()).unzip();
    let shards = Shards {
        patience: Duration::from_secs(3600),
        ..Shards::new(senders, Arc::default(), Arc::default())
    };
    let node = node_with(config, worker.cluster_id(), shards, Vec::new(), None);
    (node, Commands(inboxes))
}
