//! What Millstream's brokers add to their heartbeats: the logs of leaderless partitions, their clocks, their load, and
//! the topics for which they serve `acks=1`.
//!
//! A status reaches the controller just before its heartbeat, whose decision then includes what follows from it.

use super::active::ActiveController;
use super::balancer::LoadRequest;
use super::log_election::{Timeout, partition_of};
use super::support::marker_feature;
use super::{Answer, Cluster, Draft, Loss};
use crate::config::BrokerConfig;
use crate::metadata::announced_acks::{EARLY_FAILOVER_FEATURE, announcement_record};
use crate::metadata::{Broker, LOG_REPORTS};
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, Offset, Timestamp};
use crate::wire::{BrokerHeartbeatRequest, BrokerHeartbeatResponse, RegisteredFeature};
use millstream_formats::internal::{AcksAnnouncement, ColdSort, LoadReport, ReplicaLog};

/// The most logs in one heartbeat. Each leads to at most two records.
pub const LOGS_PER_HEARTBEAT_MAX: usize = 2000;

#[derive(Debug)]
pub struct BrokerStatus {
    pub broker: NodeId,
    pub broker_epoch: i64,
    /// The broker's time, without the jumps of its clock.
    pub clock: Timestamp,
    pub logs: Vec<ReplicaLog>,
    pub load: Option<LoadReport>,
    pub acks: Option<AcksAnnouncement>,
    /// A write blocks one of its shards.
    pub is_stalled: bool,
}

/// What the controller adds to the heartbeat's response.
#[derive(Clone, Copy, Default, Debug)]
pub struct StatusResponse {
    /// The median of the brokers' clocks, if the controller knows enough of them.
    pub cluster_time: Option<Timestamp>,
    pub load_request: LoadRequest,
    /// A change of leader waits for the broker to withdraw its announcement of `acks=1`.
    pub wants_handover: bool,
}

/// The latest status of each registered broker, with the time of its arrival in microseconds.
pub(super) type Statuses = SortedMap<NodeId, (BrokerStatus, u64)>;

/// The features by which a broker declares what its statuses contain.
pub fn status_features<'a>() -> [RegisteredFeature<'a>; 2] {
    [LOG_REPORTS, EARLY_FAILOVER_FEATURE].map(marker_feature)
}

impl ActiveController {
    /// Stores a status, unless it is of another registration.
    pub fn on_status(&mut self, now: Now, mut status: BrokerStatus) -> Option<StatusResponse> {
        let image = &self.state.image;
        image
            .broker(status.broker)
            .filter(|broker| broker.epoch == status.broker_epoch)?;
        status.logs.truncate(LOGS_PER_HEARTBEAT_MAX);
        let load_request = self
            .balancer
            .on_report(image, now, status.broker, status.load.take());
        let wants_handover = self.leader_moves.handovers.take_request(status.broker);
        self.statuses
            .insert(status.broker, (status, now.monotonic_us));
        self.statuses.retain(|id, _| image.broker(*id).is_some());
        Some(StatusResponse {
            cluster_time: self.cluster_time(now),
            load_request,
            wants_handover,
        })
    }

    /// The lower median of the brokers' clocks, once those of a majority are known. A fenced broker's counts too, so that
    /// a starting broker cannot confirm its own wrong clock while the others restart.
    fn cluster_time(&self, now: Now) -> Option<Timestamp> {
        let has_clock =
            |broker: &Broker| broker.features.iter().any(|(name, ..)| name == LOG_REPORTS);
        let brokers = self
            .state
            .image
            .brokers()
            .filter(|broker| has_clock(broker))
            .count();
        let mut clocks: Vec<i64> = self
            .statuses
            .values()
            .map(|(status, at_us)| {
                status
                    .clock
                    .0
                    .saturating_add_unsigned(now.monotonic_us.saturating_sub(*at_us) / 1000)
            })
            .collect();
        clocks.cold_sort();
        (2 * clocks.len() > brokers).then(|| Timestamp(clocks[(clocks.len() - 1) / 2]))
    }

    /// Decides a heartbeat together with its status.
    pub(super) fn heartbeat(
        &mut self,
        now: Now,
        config: &BrokerConfig,
        request: &BrokerHeartbeatRequest,
    ) -> Answer<BrokerHeartbeatResponse> {
        let (node, epoch) = (NodeId(request.broker_id), request.broker_epoch);
        let status = self.statuses.get_mut(&node).map(|(status, _)| status);
        let status = status.filter(|status| status.broker_epoch == epoch);
        let (acks, is_stalled) = status.map_or((None, false), |it| (it.acks.take(), it.is_stalled));
        let broker = self.state.image.broker(node);
        let stays_fenced = is_stalled && broker.is_some_and(|it| it.fenced);
        let record = broker
            .zip(acks)
            .and_then(|(broker, acks)| announcement_record(&self.state.image, broker, &acks));
        let request = BrokerHeartbeatRequest {
            want_fence: request.want_fence || stays_fenced,
            // The election of its successors has to see what it withdraws, so it follows the next heartbeat.
            want_shut_down: request.want_shut_down && record.is_none(),
            ..request.clone()
        };
        let mut decision = self.heartbeat_with_logs(now, config, &request);
        let Ok(response) = &decision.outcome else {
            return decision;
        };
        match is_stalled {
            true => self.sessions.note_loss(node, epoch, Loss::Unreachable),
            false => self.sessions.note_responsive(node, epoch),
        }
        if !response.is_fenced && !is_stalled {
            self.leader_moves.note_heartbeat(node, now);
        }
        decision.records.extend(record);
        decision
    }

    /// Replicas that have lost records leave the ELR before their broker is unfenced, and logs are compared after that.
    fn heartbeat_with_logs(
        &mut self,
        now: Now,
        config: &BrokerConfig,
        request: &BrokerHeartbeatRequest,
    ) -> Answer<BrokerHeartbeatResponse> {
        let (image, end, node) = (
            &self.state.image,
            self.state.position.end,
            NodeId(request.broker_id),
        );
        self.log_elections.prune(image, now);
        if image.broker(node).is_some() {
            self.log_elections.note_heartbeat(node, now);
        }
        let status = self
            .statuses
            .get_mut(&node)
            .filter(|(status, _)| status.broker_epoch == request.broker_epoch);
        let logs = status
            .map(|(status, _)| std::mem::take(&mut status.logs))
            .unwrap_or_default();
        if logs.is_empty() {
            let cluster = Cluster::new(image, &self.rules);
            return cluster.heartbeat(&mut self.sessions, now, end, request);
        }
        let mut draft = Draft::new(image);
        for log in logs.iter().filter(|log| log.has_lost_records) {
            draft.revoke_eligibility(node, partition_of(log));
        }
        let end = Offset(end.0 + draft.records.len() as i64);
        let decision = draft
            .cluster(&self.rules)
            .heartbeat(&mut self.sessions, now, end, request);
        if decision.outcome.is_err() {
            return decision;
        }
        draft.add(decision.records);
        self.log_elections
            .add(&draft.image, node, request.broker_epoch, &logs);
        let timeout = Timeout {
            ms: config.unclean_recovery_timeout_ms(),
            accepts_loss: config.accepts_loss_after_timeout(),
        };
        for log in &logs {
            let record = self
                .log_elections
                .elect(&draft.image, partition_of(log), now, timeout);
            draft.add(record);
        }
        draft.decide(decision.outcome)
    }
}
