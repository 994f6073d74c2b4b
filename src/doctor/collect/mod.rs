//! Watches a cluster. A request that fails costs the checks that need it, not the examination.

mod groups;
mod offsets;
pub(crate) mod topics;
mod transactions;

use crate::Options;
use crate::history::{HISTORY_SECONDS, causes, fold, loaded_ms};
use crate::observation::{Broker, Observation, Stalls};
use crate::quorum::QuorumState;
use crate::report::{Check, Skipped};
use millstream_client::admin::Admin;
use millstream_client::clock::{nanoseconds, now_ns, wall_ms};
use millstream_client::diagnostics::{Diagnostics, Sections};
use millstream_client::internal::{AdminClient, Health, Outcome, Snapshot, Source, To};
use millstream_client::{Error, Result};
use millstream_formats::types::NodeId;
use millstream_formats::wire::{ApiKey, ErrorCode};
use millstream_mirror::{Statuses, broker_status};
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval is divided into this many steps...
const STEPS: u32 = 24;
/// ...of at least this length.
const STEP_MIN: Duration = Duration::from_millis(250);
/// Topics, partitions or groups in one request. Larger requests hold up a broker's other clients.
const BATCH: usize = 500;
/// The reasons that are reported for one check.
const REASONS_MAX: usize = 5;

const LAG_CHECKS: &[Check] = &[
    Check::GrowingLag,
    Check::LagNearRetention,
    Check::LagBeyondPageCache,
];

const DIAGNOSTIC_CHECKS: &[Check] = &[
    Check::SessionTimeout,
    Check::MaxPollInterval,
    Check::LagBeyondPageCache,
    Check::SmallBatches,
    Check::OversizedRecords,
    Check::AdvertisedAddress,
];

struct Collector<'a> {
    admin: &'a mut Admin,
    /// The broker that the doctor runs in, and a client that is pinned to it.
    local: Option<(i32, Admin)>,
    seen: Observation,
    skipped: Vec<Skipped>,
    /// Brokers that are not asked again, since each attempt may take a timeout.
    lost: Vec<i32>,
}

pub(crate) fn observe(
    admin: &mut Admin,
    local: Option<(i32, Admin)>,
    options: &Options,
) -> Result<(Observation, Vec<Skipped>)> {
    let mut collector = Collector {
        admin,
        local,
        seen: Observation::default(),
        skipped: Vec::new(),
        lost: Vec::new(),
    };
    collector.run(options)?;
    collector.skipped.sort_by_key(|skipped| skipped.check);
    Ok((collector.seen, collector.skipped))
}

impl Collector<'_> {
    fn run(&mut self, options: &Options) -> Result<()> {
        self.find_brokers()?;
        let mut snapshot = self.list_topics()?;
        let first = self.first_diagnostics();
        self.describe_configs(&mut snapshot);
        self.first_remote_health(&mut snapshot, first.keys().copied());
        self.read_marks(&mut snapshot);
        self.list_groups();
        self.describe_groups(0);
        self.describe_share_groups(0);
        let stable_offsets = self.stable_offsets(&snapshot);
        self.sample(&snapshot, options.interval);
        self.describe_groups(1);
        self.describe_share_groups(1);
        self.last_diagnostics(&mut snapshot, first, options);
        self.read_share_windows();
        self.seen.now_ms = self
            .seen
            .diagnostics()
            .map(|diagnostics| diagnostics.now_ms)
            .max()
            .unwrap_or_else(wall_ms);
        self.measure_retention(&snapshot);
        self.measure_sizes(&mut snapshot);
        self.find_blockers(&snapshot, &stable_offsets);
        if let Err(error) = self.confirm_replicas(&mut snapshot) {
            self.skip(&[Check::UnavailableReplicas], error.to_string());
        }
        self.seen.snapshot = snapshot;
        let cluster = self.admin.client().describe_cluster().ok();
        let registered = cluster.into_iter().flat_map(|it| it.value.brokers);
        self.seen.registered = registered.map(|it| it.broker_id).collect();
        self.seen.quorum = QuorumState::observe(self.admin.client()).ok();
        self.read_stalls();
        self.read_mirrors();
        Ok(())
    }

    /// Only brokers that keep a history have mirrors. Others would log the request as an error.
    fn read_mirrors(&mut self) {
        let mut reports = Vec::new();
        for node in self.reachable() {
            if self.seen.brokers[&node].stalls.shards > 0 {
                let (client, to) = self.client(Some(node));
                reports.extend(broker_status(client, to));
            }
        }
        self.seen.mirrors = Statuses::of(reports).mirrors;
    }

    /// Only brokers that serve diagnostics are asked. No check needs the history, so a failure skips none.
    fn read_stalls(&mut self) {
        for node in self.reachable() {
            if self.seen.brokers[&node].diagnostics.is_none() {
                continue;
            }
            let (client, to) = self.client(Some(node));
            let Ok(Some(history)) = client.history(to, -i64::from(HISTORY_SECONDS)) else {
                continue;
            };
            let totals = [false, true].map(|of_waits| causes(&history.seconds, of_waits));
            let all = fold(&history.seconds);
            self.seen.brokers.entry(node).or_default().stalls = Stalls {
                // Releases before 0.1.5 report no such number, and have all shards active.
                shards: match all.active_shards {
                    0 => history.shards,
                    active => active,
                },
                now_ms: history.now_ms,
                length_ms: all.length_ms,
                loaded_ms: loaded_ms(&history.seconds),
                causes: totals.concat(),
            };
        }
    }

    /// The client for a broker or for any, and where it is to send.
    fn client(&mut self, node: Option<i32>) -> (&mut AdminClient, To) {
        let admin = match &mut self.local {
            Some((local, direct)) if node == Some(*local) => direct,
            _ => &mut *self.admin,
        };
        let to = node.map_or(To::Any, |node| To::Node(NodeId(node)));
        (admin.client(), to)
    }

    /// Connects to each broker, and to all but the local one at its advertised address.
    fn find_brokers(&mut self) -> Result<()> {
        let cluster = self.admin.cluster()?;
        for (node, address) in cluster.brokers {
            let (client, to) = self.client(Some(node));
            let cluster_id = client.metadata(to, Some(&[])).map(|it| it.cluster_id);
            let broker = Broker {
                address,
                ..Broker::default()
            };
            self.seen.brokers.insert(node, broker);
            match cluster_id {
                Ok(id) if id == cluster.cluster_id => {}
                Ok(id) => {
                    self.unreachable(node, Error::Network(format!("cluster {id} answers there")))
                }
                Err(error) => self.unreachable(node, error),
            }
        }
        self.seen.cluster_id = cluster.cluster_id;
        Ok(())
    }

    fn unreachable(&mut self, node: i32, why: Error) {
        if let Some(broker) = self.seen.brokers.get_mut(&node) {
            broker.failure = Some(why);
        }
        self.lose(node, format!("broker {node} is unreachable"));
    }

    fn lose(&mut self, node: i32, reason: String) {
        self.lost.push(node);
        let needs_only_metadata =
            |check: &Check| matches!(check, Check::WeakReplication | Check::UnavailableReplicas);
        let checks = Check::ALL.iter().copied();
        let checks: Vec<Check> = checks.filter(|check| !needs_only_metadata(check)).collect();
        self.skip(&checks, reason);
    }

    fn reachable(&self) -> Vec<i32> {
        let nodes = self.seen.brokers.keys().copied();
        nodes.filter(|node| !self.lost.contains(node)).collect()
    }

    fn first_diagnostics(&mut self) -> BTreeMap<i32, Diagnostics> {
        let mut all = BTreeMap::new();
        for node in self.reachable() {
            match self.diagnostics(node, Sections::PARTITIONS) {
                Some(diagnostics) if diagnostics.node != node => {
                    let why = format!("broker {} answers there", diagnostics.node);
                    self.unreachable(node, Error::Network(why));
                }
                Some(diagnostics) => {
                    all.insert(node, diagnostics);
                }
                None => {}
            }
        }
        all
    }

    /// `nodes` are the brokers that serve diagnostics.
    fn first_remote_health(&mut self, snapshot: &mut Snapshot, nodes: impl Iterator<Item = i32>) {
        if !self.seen.has_tiered_topics() {
            return;
        }
        for node in nodes {
            let remote = self.health(snapshot, node).map(|health| health.remote);
            self.seen.brokers.entry(node).or_default().first_remote = remote;
        }
        let unknown = self
            .seen
            .brokers
            .iter()
            .filter(|(_, broker)| broker.first_remote.is_none());
        for node in Vec::from_iter(unknown.map(|(node, _)| *node)) {
            self.skip(
                &[Check::UnavailableReplicas],
                format!("broker {node} has not reported on its uploads"),
            );
        }
    }

    fn last_diagnostics(
        &mut self,
        snapshot: &mut Snapshot,
        mut first: BTreeMap<i32, Diagnostics>,
        options: &Options,
    ) {
        let mut sections = Sections::PARTITIONS | Sections::REBALANCES | Sections::CLIENTS;
        if self.seen.has_tiered_topics() {
            sections = sections | Sections::LOG_DIRS;
        }
        for node in self.reachable() {
            let both = first
                .remove(&node)
                .and_then(|first| Some([first, self.diagnostics(node, sections)?]));
            let last = both.as_ref().map(|both| &both[1]);
            if last.is_some_and(|last| last.clients_truncated) {
                let reason = format!("broker {node} has more clients than it keeps track of");
                self.skip(
                    &[Check::AdvertisedAddress, Check::LagBeyondPageCache],
                    reason,
                );
            }
            let health = last.and_then(|_| self.health(snapshot, node));
            let broker = self.seen.brokers.entry(node).or_default();
            broker.health = health.unwrap_or_default();
            broker.page_cache_bytes = options
                .page_cache_bytes
                .or(last.and_then(|last| last.memory_bytes));
            broker.diagnostics = both;
        }
    }

    fn health(&mut self, snapshot: &mut Snapshot, node: i32) -> Option<Health> {
        snapshot.load_diagnostics(self, [node]);
        match snapshot.diagnostics.get(&node)? {
            Ok(diagnostics) => diagnostics.health.clone(),
            Err(error) => {
                self.skip(
                    &[Check::UnavailableReplicas],
                    format!("broker {node}: {error}"),
                );
                None
            }
        }
    }

    fn diagnostics(&mut self, node: i32, sections: Sections) -> Option<Diagnostics> {
        let (client, to) = self.client(Some(node));
        let reason = match client.diagnostics(to, sections, None) {
            Ok(Some(diagnostics)) => return Some(diagnostics),
            Ok(None) => format!("broker {node} does not serve Millstream's diagnostics"),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                "the diagnostics need Describe on the cluster".to_owned()
            }
            Err(error) => format!("broker {node}: {error}"),
        };
        self.skip(DIAGNOSTIC_CHECKS, reason);
        None
    }

    /// Samples committed offsets and then high watermarks, so that no lag is negative.
    fn sample(&mut self, snapshot: &Snapshot, interval: Duration) {
        let step_ns = nanoseconds((interval / STEPS).max(STEP_MIN));
        let start_ns = now_ns();
        loop {
            let elapsed_ns = now_ns() - start_ns;
            self.sample_commits();
            self.sample_ends(snapshot);
            self.seen.samples.push(elapsed_ns as f64 / 1e9);
            if elapsed_ns >= nanoseconds(interval) {
                break;
            }
            let next_ns = (elapsed_ns + step_ns).min(nanoseconds(interval));
            let pause_ns = (start_ns + next_ns).saturating_sub(now_ns());
            std::thread::sleep(Duration::from_nanos(pause_ns));
        }
        let samples = self.seen.samples.len();
        for group in self.seen.groups.values_mut() {
            group.commits.retain(|_, offsets| offsets.len() == samples);
        }
        let topics = self.seen.topics.values_mut();
        for partition in topics.flat_map(|topic| topic.partitions.values_mut()) {
            if partition.ends.len() != samples {
                partition.ends.clear();
            }
        }
    }

    /// Makes a call of this API at a broker or at any. On failure, the `checks` are skipped.
    fn ask<T>(
        &mut self,
        node: Option<i32>,
        api: ApiKey,
        checks: &[Check],
        call: impl FnOnce(&mut AdminClient, To) -> Result<T>,
    ) -> Option<T> {
        if node.is_some_and(|node| self.lost.contains(&node)) {
            return None;
        }
        let (client, to) = self.client(node);
        let result = call(client, to);
        result
            .inspect_err(|error| self.fail(node, api, checks, error))
            .ok()
    }

    /// Skips the `checks` for a failed call, and gives up on a broker that does not respond.
    fn fail(&mut self, node: Option<i32>, api: ApiKey, checks: &[Check], error: &Error) {
        match node.filter(|_| is_unresponsive(error)) {
            Some(node) => {
                self.lose(node, format!("broker {node}: {error}"));
                self.skip(checks, format!("broker {node}: {error}"));
            }
            None => self.skip(checks, format!("{api}: {error}")),
        }
    }

    /// The value of a part of the snapshot. If it is missing, the `checks` are skipped; after a refusal, for `subject`.
    fn value_of<'p, T>(
        &mut self,
        part: &'p Result<T>,
        (node, api): (Option<i32>, ApiKey),
        checks: &[Check],
        subject: std::fmt::Arguments<'_>,
    ) -> Option<&'p T> {
        let value = part.as_ref().inspect_err(|error| match error.code() {
            Some(code) => self.skip(checks, format!("{subject}: {}", code.name())),
            None => self.fail(node, api, checks, error),
        });
        value.ok()
    }

    /// Whether the outcome has no error. Otherwise the `checks` are skipped for `subject`.
    fn is_ok<T>(
        &mut self,
        outcome: &Outcome<T>,
        checks: &[Check],
        subject: std::fmt::Arguments<'_>,
    ) -> bool {
        if !outcome.code.is_none() {
            self.skip(checks, format!("{subject}: {}", outcome.code.name()));
        }
        outcome.code.is_none()
    }

    fn skip(&mut self, checks: &[Check], reason: String) {
        for &check in checks {
            let known = || self.skipped.iter().filter(|skipped| skipped.check == check);
            if known().count() < REASONS_MAX && known().all(|skipped| skipped.reason != reason) {
                let reason = reason.clone();
                self.skipped.push(Skipped { check, reason });
            }
        }
    }
}

impl Source for Collector<'_> {
    fn query_any<T>(&mut self, query: impl Fn(&mut AdminClient) -> Result<T>) -> Result<T> {
        query(self.admin.client())
    }

    /// Lost brokers are left out, and so are the remaining requests of one that does not respond.
    fn query_brokers<W: Sync, T: Send>(
        &mut self,
        requests: Vec<(i32, W)>,
        query: impl Fn(&mut AdminClient, To, &W) -> Result<T> + Sync,
    ) -> Vec<(i32, Result<T>)> {
        let (mut lost, mut results) = (self.lost.clone(), Vec::new());
        for (node, request) in requests {
            if lost.contains(&node) {
                continue;
            }
            let (client, to) = self.client(Some(node));
            let result = query(client, to, &request);
            if result.as_ref().is_err_and(is_unresponsive) {
                lost.push(node);
            }
            results.push((node, result));
        }
        results
    }
}

fn is_unresponsive(error: &Error) -> bool {
    matches!(error, Error::Network(_) | Error::Timeout { .. })
}
