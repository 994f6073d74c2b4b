//! The cluster at one moment, as `cluster health` and the console observe it.

use crate::collect::topics::{disk, topic};
use crate::finding::Finding;
use crate::observation::{Broker, Observation};
use crate::open_transaction::OpenTransaction;
use crate::quorum::QuorumState;
use crate::rules::{self, Tool};
use millstream_client::clock::wall_ms;
use millstream_client::internal::{Health, Snapshot, present};
use millstream_mirror::MirrorStatus;
use std::collections::BTreeMap;

/// What a tool has loaded. A rule whose facts are missing finds nothing.
#[derive(Default)]
pub struct Status {
    /// The cluster.
    pub cluster_id: String,
    /// A broker whose log directories could not be requested counts as down.
    pub snapshot: Snapshot,
    /// All brokers, including the fenced ones where the cluster lists them.
    pub registered: Vec<i32>,
    /// What each Millstream broker knows to be wrong.
    pub reports: BTreeMap<i32, Health>,
    /// The metadata quorum.
    pub quorum: Option<QuorumState>,
    /// By partition and start offset.
    pub transactions: Vec<OpenTransaction>,
    /// They explain transactions that have no coordinator here.
    pub mirrors: Vec<MirrorStatus>,
    /// A broker that is to be drained. Its full disk is no finding, and neither are the replicas that it then lacks.
    pub to_drain: Option<i32>,
}

impl Status {
    /// The findings that this tool shows, with causes before their effects.
    pub fn findings(mut self, tool: Tool) -> Vec<Finding> {
        let brokers = self.snapshot.brokers.iter().map(|(node, address)| {
            let dirs = self.snapshot.log_dirs.get(&node.0);
            let failure = dirs.and_then(|it| it.as_ref().err());
            let disks = present(dirs).into_iter().flatten().filter_map(disk);
            let broker = Broker {
                address: address.clone(),
                failure: failure.filter(|it| it.code().is_none()).cloned(),
                health: self.reports.remove(&node.0).unwrap_or_default(),
                disks: disks.collect(),
                ..Broker::default()
            };
            (node.0, broker)
        });
        let seen = Observation {
            cluster_id: self.cluster_id,
            now_ms: wall_ms(),
            brokers: brokers.collect(),
            topics: self.snapshot.topics.values().map(topic).collect(),
            snapshot: self.snapshot,
            registered: self.registered,
            quorum: self.quorum,
            blockers: self.transactions,
            mirrors: self.mirrors,
            to_drain: self.to_drain,
            ..Observation::default()
        };
        rules::findings(&seen, tool)
    }
}
