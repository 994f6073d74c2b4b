//! `cluster log-dirs give-up`: lets the replicas of a missing log directory restart empty.
//!
//! The consent is a dynamic setting of the broker that names the directories. It is removed afterwards, so that it does not
//! apply to a disk that returns and goes missing again.

use crate::client::{Client, Connect, Deadline, Part, To, accepted, resource};
use crate::failure::Failure;
use crate::output::{Out, counted};
use clap::Args;
use millstream::types::NodeId;
use millstream_client::internal::{
    ConfigChange, LOST_DIRECTORY_IDS, OfflineReason, OfflineReplica,
};
use millstream_doctor::internal::name_partitions;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Gives up the records in a broker's missing log directories, so that the replicas that wait for them restart empty.
///
/// A partition with one replica then reuses its offsets. Any other goes on with what its remaining replicas have. Without
/// --accept-data-loss, names the partitions and exits with 3.
#[derive(Args)]
pub(super) struct GiveUp {
    /// The broker whose disk is lost.
    #[arg(long, value_name = "ID")]
    broker: i32,

    /// Confirm that acknowledged records may be lost for good.
    #[arg(long)]
    accept_data_loss: bool,
}

impl GiveUp {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let held = self.held(&mut client)?;
        let parts: BTreeSet<Part> = held
            .iter()
            .map(|it| (it.topic.clone(), it.partition))
            .collect();
        let named = name_partitions(&parts);
        if !held.is_empty() {
            if !self.accept_data_loss {
                let mut why = format!("this may lose acknowledged records of {named}");
                let sole = without_other_replicas(&mut client, &parts)?;
                if !sole.is_empty() {
                    why += &format!("; no other replica exists of {}", name_partitions(sole));
                }
                return Err(Failure::not_safe(why)
                    .advise("mount the disk and restart the broker if you can, or else add --accept-data-loss"));
            }
            self.release(&mut client, &held)?;
        }
        let mut out = Out::new(connect.json);
        if out.json {
            let documents = parts
                .iter()
                .map(|(topic, index)| json!({"topic": topic, "partition": index}));
            out.document(
                &json!({"broker": self.broker, "partitions": Value::from_iter(documents)}),
            )?;
        } else if parts.is_empty() {
            out.line(format!(
                "no replica of broker {} waits for a missing log directory",
                self.broker
            ))?;
        } else {
            out.line(format!(
                "gave up {}: {named}",
                counted(parts.len(), "replica")
            ))?;
        }
        out.flush()
    }

    /// The replicas that wait for a missing directory.
    fn held(&self, client: &mut Client) -> Result<Vec<OfflineReplica>, Failure> {
        let diagnostics = client.extended_diagnostics(To::Node(NodeId(self.broker)))?;
        let mut offline = diagnostics.health.unwrap_or_default().offline;
        offline.retain(|it| it.reason == OfflineReason::MissingDirectory);
        Ok(offline)
    }

    fn release(&self, client: &mut Client, held: &[OfflineReplica]) -> Result<(), Failure> {
        let ids: BTreeSet<&str> = held.iter().map(|it| it.cause.as_str()).collect();
        let list = Vec::from_iter(ids.iter().copied()).join(",");
        self.alter(client, ConfigChange::Set(&list))?;
        let is_pending =
            |held: &Vec<OfflineReplica>| held.iter().any(|it| ids.contains(it.cause.as_str()));
        let left = Deadline::after(client.timeout()).retry(|| self.held(client), is_pending)?;
        if is_pending(&left) {
            return Err(Failure::new(
                "the directories are given up, but the broker still waits for them",
            )
            .advise("check `millstream cluster health`, and run the command again"));
        }
        self.alter(client, ConfigChange::Delete)
    }

    fn alter(&self, client: &mut Client, change: ConfigChange<'_>) -> Result<(), Failure> {
        let (to, name) = (To::Node(NodeId(self.broker)), self.broker.to_string());
        let changes = [(LOST_DIRECTORY_IDS, change)];
        let outcome = client.alter_configs(to, resource::BROKER, &name, &changes, false)?;
        accepted(outcome, &format!("the settings of broker {name}"))
    }
}

fn without_other_replicas<'a>(
    client: &mut Client,
    parts: &'a BTreeSet<Part>,
) -> Result<Vec<&'a Part>, Failure> {
    let topics = client.topics(None, false)?;
    let sole = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter().filter(|it| it.replicas.len() == 1);
        partitions.filter_map(|it| parts.get(&(topic.name.clone(), it.index)))
    });
    Ok(sole.collect())
}
