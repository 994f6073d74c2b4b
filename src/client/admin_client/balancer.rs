//! The plan and the progress of the controller's balancer.

use super::{AdminClient, Outcome, To};
use crate::{Error, Result};
use millstream_formats::internal::{DescribeBalancerRequest, DescribeBalancerResponse};
use serde::{Deserialize, Serialize};

/// The JSON document of DescribeBalancer.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancerStatus {
    /// `millstream.balancer.enable`. Decommissioned brokers are drained without it.
    pub enabled: bool,
    /// `off`, `starting`, `balanced`, `moving` or `waiting`.
    pub state: String,
    /// Why nothing starts, if that has one reason for the whole cluster.
    pub reason: Option<String>,
    /// It waits only because a broker's disk is too full for its share. With unequal disks that lasts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_as_even_as_disks_allow: bool,
    /// The limit for each broker's copies, while there are any.
    pub throttle_bytes_per_second: Option<u64>,
    /// Producers' p99 without copies, and now.
    pub baseline_p99_us: Option<u64>,
    pub produce_p99_us: Option<u64>,
    /// The totals of all running and planned moves.
    pub leader_moves: u64,
    pub replica_moves: u64,
    pub bytes_to_copy: u64,
    pub brokers: Vec<BrokerBalance>,
    /// Running moves first, then waiting and planned ones. The list is cut at a limit.
    pub moves: Vec<PartitionMove>,
    pub moves_omitted: u64,
}

/// One broker now, and after the plan.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerBalance {
    pub id: i32,
    pub rack: Option<String>,
    /// `active`, `maintenance`, `decommissioning`, `away`, or `lost` once its replicas are rebuilt elsewhere.
    pub state: String,
    /// The size of its disks and their free space, if it reports them.
    pub disk_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    pub before: BrokerShare,
    pub after: BrokerShare,
}

/// What a broker holds and serves.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerShare {
    pub leaders: u64,
    pub replicas: u64,
    pub bytes: u64,
    /// The traffic of the partitions that it leads.
    pub bytes_per_second: u64,
}

/// A change of one partition's replicas, or of their order.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionMove {
    pub topic: String,
    pub partition: i32,
    /// Replicas with the preferred leader first. `to` is empty if the partition should move but has no place to go.
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    /// `decommission`, `rebuild`, `rack`, `disk`, `bytes` or `leaders`.
    pub goal: String,
    /// `planned`, `waiting` or `copying`.
    pub state: String,
    /// Why it waits.
    pub reason: Option<String>,
    pub bytes: u64,
    pub copied_bytes: u64,
}

impl AdminClient {
    /// DescribeBalancer. With `dry_run`, a disabled balancer plans as if it were enabled.
    pub fn describe_balancer(&mut self, dry_run: bool) -> Result<Outcome<BalancerStatus>> {
        let reply = self.call_extension(To::Any, &DescribeBalancerRequest { dry_run })?;
        let response: DescribeBalancerResponse = reply.body()?;
        let status = match response.error_code.is_none() {
            true => serde_json::from_slice(&response.document).map_err(|error| {
                Error::Protocol(format!("the balancer's status is malformed: {error}"))
            })?,
            false => BalancerStatus::default(),
        };
        let (code, message) = (response.error_code, response.error_message);
        Ok(Outcome::new(code, message, status))
    }
}
