//! Watches whether all replicas of a run's topics are in sync. A cluster gets faster when a slow follower leaves the ISR,
//! and that follower's catch-up later loads its disk with earlier records.

use crate::cluster::Cluster;
use crate::units::brokers;
use crate::workload::Plan;
use crate::{Result, progress};
use millstream_client::admin::Admin;
use millstream_client::clock::{MILLISECOND_NS, SECOND_NS, now_ns};
use millstream_client::internal::{ClusterState, To};
use std::collections::BTreeSet;
use std::time::Duration;

/// A broker that hangs delays a reading by this much, and then another one is asked.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(3);
const ATTEMPTS: usize = 2;
const POLL_NS: u64 = 250 * MILLISECOND_NS;
/// A search goes on without a follower that has not caught up within this time.
const CATCH_UP_NS_MAX: u64 = 120 * SECOND_NS;

/// The brokers of a run's topics at one moment. The sets are empty if the cluster did not answer.
#[derive(Default)]
pub(crate) struct Replicas {
    /// Those that have a replica.
    holders: BTreeSet<i32>,
    /// Those that are missing from an ISR.
    pub(crate) out_of_sync: BTreeSet<i32>,
    /// A follower may have fallen behind although `out_of_sync` does not list it.
    pub(crate) has_unwatched_followers: bool,
}

impl Replicas {
    /// Whether the run's records may go to this broker.
    pub(crate) fn may_use(&self, node: i32) -> bool {
        self.holders.is_empty() || self.holders.contains(&node)
    }
}

pub(crate) struct ReplicaWatch {
    admin: Admin,
    topics: Vec<String>,
    has_several_brokers: bool,
    /// Whether a producer or consumer waits for the high watermark. Otherwise a slow follower delays no client, and it
    /// stays in the ISR until it lags by `replica.lag.time.max.ms`.
    awaits_followers: bool,
    /// The followers that a search no longer waits for.
    abandoned: BTreeSet<i32>,
}

impl ReplicaWatch {
    pub(crate) fn new(plan: &Plan, cluster: &Cluster) -> ReplicaWatch {
        let mut config = plan.client.clone();
        config.timeout = config.timeout.min(REQUEST_TIMEOUT_MAX);
        ReplicaWatch {
            admin: Admin::new(config, plan.bootstrap.clone()),
            topics: cluster.topic_names(),
            has_several_brokers: cluster.metadata.brokers.len() > 1,
            awaits_followers: plan.settings.acks == -1 || plan.settings.fan_out() > 0,
            abandoned: BTreeSet::new(),
        }
    }

    /// Uses new connections, because brokers close those that were idle during a long measurement.
    pub(crate) fn read(&mut self) -> Replicas {
        let client = self.admin.client();
        *client = client.aside();
        self.poll()
    }

    fn poll(&mut self) -> Replicas {
        let states = self.request_metadata();
        let topics = states.iter().flat_map(|state| &state.topics);
        let mut replicas = Replicas::default();
        for partition in topics.clone().flat_map(|topic| &topic.partitions) {
            replicas.holders.extend(&partition.replicas);
            replicas.out_of_sync.extend(partition.out_of_sync());
            replicas.has_unwatched_followers |=
                partition.replicas.len() > 1 && !self.awaits_followers;
        }
        let described = topics.filter(|topic| !topic.partitions.is_empty());
        if BTreeSet::from_iter(described.map(|topic| &topic.name)).len() < self.topics.len() {
            replicas.has_unwatched_followers |= self.has_several_brokers;
        } else {
            (self.abandoned).retain(|node| replicas.out_of_sync.contains(node));
        }
        replicas
    }

    /// The metadata of a sick broker may be stale, so at least one other broker is asked.
    fn request_metadata(&mut self) -> Vec<ClusterState> {
        let topics = Vec::from_iter(self.topics.iter().map(String::as_str));
        let client = self.admin.client();
        let Some(first) = (0..ATTEMPTS).find_map(|_| client.metadata(To::Any, Some(&topics)).ok())
        else {
            return Vec::new();
        };
        let nodes = first.brokers.keys().take(2);
        let others = nodes.filter_map(|node| client.metadata(To::Node(*node), Some(&topics)).ok());
        let mut states = Vec::from_iter(others);
        states.push(first);
        states
    }

    /// The brokers that are out of sync, and that a search still waits for. A broker that has stepped aside for a slow disk
    /// looks like one that is down, so both count.
    pub(crate) fn lagging(&self, replicas: &Replicas) -> BTreeSet<i32> {
        &replicas.out_of_sync - &self.abandoned
    }

    /// Waits until no follower lags. `pause` sleeps briefly, or fails to end the wait.
    pub(crate) fn settle(&mut self, pause: &dyn Fn() -> Result<()>) -> Result<Replicas> {
        let (start_ns, mut replicas) = (now_ns(), self.read());
        let mut lagging = self.lagging(&replicas);
        if !lagging.is_empty() {
            progress(&format!("waiting for {} to catch up", brokers(&lagging)));
        }
        while !lagging.is_empty() {
            if now_ns() > start_ns + CATCH_UP_NS_MAX {
                progress(&format!("warning: going on without {}", brokers(&lagging)));
                self.abandoned.append(&mut lagging);
                break;
            }
            let next_ns = now_ns() + POLL_NS;
            while now_ns() < next_ns {
                pause()?;
            }
            replicas = self.poll();
            lagging = self.lagging(&replicas);
        }
        Ok(replicas)
    }
}
