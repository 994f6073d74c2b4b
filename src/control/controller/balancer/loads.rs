//! What brokers report of their load with their heartbeats, while the controller asks for it.
//!
//! Each report has the disk space and the producers' latencies. The list of a broker's replicas is requested less often,
//! and arrives in pages.

use super::throttle::{Latencies, Sample};
use crate::metadata::Image;
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, PartitionId};
use millstream_formats::internal::{ColdSort, LoadReport, ReplicaLoad};
use std::sync::Arc;

/// The most replicas in one heartbeat.
pub const REPLICAS_PER_REPORT_MAX: usize = 2000;

/// A broker that has sent nothing for so long does not report, in microseconds.
const SILENCE_US: u64 = 10_000_000;
/// The time between two lists of replicas, and what each replica adds to it, in microseconds.
const LIST_INTERVAL_US: u64 = 1_000_000;
const LIST_INTERVAL_US_PER_REPLICA: u64 = 3_000;
/// A larger size or rate is a mistake. The sum over all partitions cannot overflow.
const BYTES_MAX: i64 = 1 << 44;

/// What the controller asks a broker for. The numbers are part of the heartbeat's response.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum LoadRequest {
    #[default]
    Nothing = 0,
    Totals = 1,
    Replicas = 2,
}

impl LoadRequest {
    pub fn from_code(code: i8) -> LoadRequest {
        match code {
            1 => LoadRequest::Totals,
            2 => LoadRequest::Replicas,
            _ => LoadRequest::Nothing,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reporting {
    Awaited,
    Current,
    /// The broker is down, runs Apache Kafka, or runs a release without a balancer.
    Silent,
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct ReplicaSize {
    pub(super) bytes: u64,
    /// What producers write to this replica, so the sum over a partition's replicas does not depend on its leader.
    pub(super) bytes_per_second: u64,
}

impl ReplicaSize {
    /// What two replicas say of their partition.
    pub(super) fn merge(self, other: ReplicaSize) -> ReplicaSize {
        ReplicaSize {
            bytes: self.bytes.max(other.bytes),
            bytes_per_second: self.bytes_per_second + other.bytes_per_second,
        }
    }
}

/// The latest figures of a broker.
#[derive(Clone, Default)]
pub(super) struct BrokerLoad {
    pub(super) disk_bytes: u64,
    pub(super) free_bytes: u64,
    /// Sorted.
    replicas: Arc<[(PartitionId, ReplicaSize)]>,
}

impl BrokerLoad {
    pub(super) fn replica(&self, id: PartitionId) -> Option<ReplicaSize> {
        let position = self.replicas.binary_search_by_key(&id, |it| it.0).ok()?;
        Some(self.replicas[position].1)
    }
}

#[derive(Default)]
struct Reports {
    broker_epoch: i64,
    load: BrokerLoad,
    /// When the last report arrived, or the first was asked for. Until there is a list, only its pages count.
    heard_us: u64,
    listed_us: Option<u64>,
    pages: Vec<(PartitionId, ReplicaSize)>,
    copied_bytes: u64,
}

#[derive(Default)]
pub(super) struct Loads {
    brokers: SortedMap<NodeId, Reports>,
    latencies: Latencies,
}

impl Loads {
    /// Awaits the reports of brokers that have become active, and forgets the others.
    pub(super) fn follow(&mut self, image: &Image, now: Now) {
        self.brokers.retain(|id, reports| {
            let broker = image.broker(*id);
            broker.is_some_and(|it| it.is_active() && it.epoch == reports.broker_epoch)
        });
        for broker in image.brokers().filter(|it| it.is_active()) {
            self.brokers.entry(broker.id).or_insert_with(|| Reports {
                broker_epoch: broker.epoch,
                heard_us: now.monotonic_us,
                ..Reports::default()
            });
        }
    }

    /// Takes what a heartbeat has brought, and returns the request for the next one.
    pub(super) fn on_report(
        &mut self,
        image: &Image,
        now: Now,
        id: NodeId,
        report: Option<LoadReport>,
    ) -> LoadRequest {
        let Some(reports) = self.brokers.get_mut(&id) else {
            return LoadRequest::Nothing;
        };
        let (now_us, assigned) = (now.monotonic_us, image.broker_load(id).replicas);
        if let Some(report) = report {
            self.latencies
                .add(&Latencies::from_counts(&report.produce_latencies));
            reports.add(now_us, &report, assigned as usize);
        }
        let interval_us = LIST_INTERVAL_US + LIST_INTERVAL_US_PER_REPLICA * u64::from(assigned);
        match reports.listed_us {
            Some(listed_us) if now_us < listed_us + interval_us => LoadRequest::Totals,
            _ => LoadRequest::Replicas,
        }
    }

    pub(super) fn reporting(&self, id: NodeId, now: Now) -> Reporting {
        match self.brokers.get(&id) {
            Some(reports) if now.monotonic_us < reports.heard_us + SILENCE_US => {
                match reports.listed_us {
                    Some(_) => Reporting::Current,
                    None => Reporting::Awaited,
                }
            }
            _ => Reporting::Silent,
        }
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&BrokerLoad> {
        self.brokers.get(&id).map(|reports| &reports.load)
    }

    /// The largest replica's size, and the partition's traffic.
    pub(super) fn partition(&self, image: &Image, id: PartitionId) -> ReplicaSize {
        let nodes = image.partition(id.topic, id.index).into_iter();
        let nodes = nodes.flat_map(|(_, partition)| &partition.replicas);
        let replicas = nodes.filter_map(|node| self.get(*node)?.replica(id));
        replicas.fold(ReplicaSize::default(), ReplicaSize::merge)
    }

    /// What has been reported since the last call, `elapsed_us` ago.
    pub(super) fn take_sample(&mut self, elapsed_us: u64, has_copied: bool) -> Sample {
        let brokers = self.brokers.values_mut();
        let copied = brokers.map(|it| std::mem::take(&mut it.copied_bytes)).max();
        Sample {
            latencies: std::mem::take(&mut self.latencies),
            has_copied,
            bytes_per_second: copied.unwrap_or(0) as f64 * 1e6 / elapsed_us.max(1) as f64,
        }
    }
}

impl Reports {
    fn add(&mut self, now_us: u64, report: &LoadReport, assigned: usize) {
        self.load.disk_bytes = report.disk_bytes.clamp(0, 1 << 60) as u64;
        self.load.free_bytes = (report.free_bytes.max(0) as u64).min(self.load.disk_bytes);
        let copied_bytes = bounded(report.copied_bytes);
        self.copied_bytes = self.copied_bytes.saturating_add(copied_bytes);
        if self.listed_us.is_some() {
            self.heard_us = now_us;
        }
        if report.first_replica == 0 {
            self.pages.clear();
        }
        // After a lost page the rest of its list is ignored.
        if usize::try_from(report.first_replica) != Ok(self.pages.len()) {
            return;
        }
        self.heard_us = now_us;
        let page = report.replicas.iter().take(REPLICAS_PER_REPORT_MAX);
        self.pages.extend(page.map(replica_size));
        if !report.has_more_replicas || self.pages.len() > assigned + REPLICAS_PER_REPORT_MAX {
            self.pages.cold_sort_by_key(|(id, _)| *id);
            self.load.replicas = std::mem::take(&mut self.pages).into();
            self.listed_us = Some(now_us);
        }
    }
}

fn replica_size(replica: &ReplicaLoad) -> (PartitionId, ReplicaSize) {
    let id = PartitionId::new(replica.topic_id, replica.partition);
    let size = ReplicaSize {
        bytes: bounded(replica.bytes),
        bytes_per_second: bounded(replica.bytes_per_second),
    };
    (id, size)
}

fn bounded(bytes: i64) -> u64 {
    bytes.clamp(0, BYTES_MAX) as u64
}
