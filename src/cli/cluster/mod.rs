//! `millstream cluster`: the brokers, what they can do, and how their replicas are.

mod apis;
mod balance;
mod check;
mod decommission;
mod dev;
mod dir_moves;
mod elect;
mod feature_levels;
mod features;
mod give_up;
mod health;
mod lag;
mod log_dirs;
mod maintenance;
mod moving;
mod overview;
mod plan;
mod quorum;
mod recover;
mod rejoin;
mod replicas;
mod selection;
pub(crate) mod survey;
mod throttle;
mod voters;

pub(super) use check::live_brokers;

use super::client::{Client, Connect};
use super::failure::Failure;
use super::output::{Out, Table};
use clap::{Args, Subcommand};
use millstream_client::internal::address;
use serde_json::{Value, json};

/// Shows cluster health, moves leaders and replicas, manages the metadata quorum and runs a local trial cluster.
///
/// Without a subcommand, shows the brokers, their replication lag, and under-replicated and offline partitions.
#[derive(Args)]
pub(super) struct Cluster {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Shows the cluster's id and its brokers.
    Describe,
    ApiVersions(apis::ApiVersions),
    /// Shows the supported and finalized feature levels, or changes them.
    Features {
        #[command(subcommand)]
        change: Option<feature_levels::Change>,
    },
    LogDirs(log_dirs::LogDirs),
    /// Shows the voters and observers of the metadata quorum with their lag, or changes the voters.
    Quorum {
        #[command(subcommand)]
        change: Option<voters::Change>,
    },
    Health(health::Health),
    Check(check::Check),
    Maintenance(maintenance::Maintenance),
    Elect(elect::Elect),
    Replicas(replicas::Replicas),
    Move(moving::MoveReplicas),
    Balance(balance::Balance),
    Decommission(decommission::Decommission),
    Unregister(decommission::Unregister),
    Recover(recover::Recover),
    Dev(dev::Dev),
}

impl Cluster {
    pub(super) fn run(self) -> Result<(), Failure> {
        let Some(command) = self.command else {
            return overview::run(&self.connect);
        };
        match command {
            Command::Describe => describe(&self.connect),
            Command::ApiVersions(versions) => versions.run(&self.connect),
            Command::Features { change: None } => features::run(&self.connect),
            Command::Features {
                change: Some(change),
            } => change.run(&self.connect),
            Command::LogDirs(directories) => directories.run(&self.connect),
            Command::Quorum { change: None } => quorum::run(&self.connect),
            Command::Quorum {
                change: Some(change),
            } => change.run(&self.connect),
            Command::Health(health) => health.run(&self.connect),
            Command::Check(check) => check.run(&self.connect),
            Command::Maintenance(maintenance) => maintenance.run(&self.connect),
            Command::Elect(elect) => elect.run(&self.connect),
            Command::Replicas(replicas) => replicas.run(&self.connect),
            Command::Recover(recover) => recover.run(&self.connect),
            Command::Move(replicas) => replicas.run(&self.connect),
            Command::Balance(balance) => balance.run(&self.connect),
            Command::Decommission(broker) => broker.run(&self.connect),
            Command::Unregister(broker) => broker.run(&self.connect),
            Command::Dev(dev) => {
                self.connect.report_ignored();
                dev.run(&self.connect)
            }
        }
    }
}

fn describe(connect: &Connect) -> Result<(), Failure> {
    let mut client = Client::new(connect);
    let response = client.cluster()?;
    let controller = quorum::controller(&mut client, &response);
    let mut out = Out::new(connect.json);
    if out.json {
        let brokers: Vec<Value> = response
            .brokers
            .iter()
            .map(|broker| {
                json!({
                    "id": broker.broker_id,
                    "host": broker.host,
                    "port": broker.port,
                    "rack": broker.rack,
                    "fenced": broker.is_fenced,
                })
            })
            .collect();
        out.document(&json!({
            "cluster_id": response.cluster_id,
            "controller": controller,
            "brokers": brokers,
        }))?;
        return out.flush();
    }
    out.line(format!("cluster {}", response.cluster_id))?;
    let mut table = Table::new(&[">BROKER", "ADDRESS", "RACK", "STATE"]);
    for broker in &response.brokers {
        let mut state = Vec::new();
        if broker.is_fenced {
            state.push("fenced");
        }
        if broker.broker_id == controller {
            state.push("controller");
        }
        table.row([
            broker.broker_id.to_string(),
            address(&broker.host, broker.port),
            broker.rack.as_deref().unwrap_or("-").to_owned(),
            super::output::list(&state),
        ]);
    }
    out.table(&table)?;
    out.flush()
}
