//! `cluster decommission` and `cluster unregister`: take a broker out of the cluster.
//!
//! Each step of a decommission is skipped if it is done, and the mark is cleared last, so the command can be repeated.

use super::balance::{PAUSE, Progress, describe, retry, set_defaults, settled};
use super::moving::warn_of_awaited_replicas;
use super::{quorum, voters};
use crate::client::{Client, Connect, To, accepted, resource};
use crate::failure::{Failure, warn};
use crate::output::{Out, plural, size};
use clap::Args;
use millstream::sorted::SortedSet;
use millstream::wire::ErrorCode;
use millstream_client::clock::now_ns;
use millstream_client::internal::{BalancerStatus, ConfigChange, DECOMMISSION, MAINTENANCE};
use millstream_doctor::internal::TWO_VOTERS;
use serde_json::json;
use std::thread::sleep;

/// Removes a broker for good: drains it, takes it out of the quorum, and unregisters it.
///
/// The broker may be running or dead. After Ctrl-C the controller goes on draining it; repeat the command to finish.
#[derive(Args)]
pub(super) struct Decommission {
    /// Its node id.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,

    /// Stop draining it. Replicas that have moved stay where they are.
    #[arg(long)]
    cancel: bool,
}

/// Makes the cluster forget a broker that is stopped and has no replicas.
#[derive(Args)]
pub(super) struct Unregister {
    /// Its node id.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,

    /// Unregister it even if it is running or has replicas, which are then offline.
    #[arg(long)]
    force: bool,
}

impl Decommission {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let mut out = Out::new(connect.json);
        let (id, text) = (self.id, self.id.to_string());
        let status = describe(&mut client, false)?;
        if self.cancel {
            set_defaults(
                &mut client,
                &[(DECOMMISSION, ConfigChange::Subtract(&text))],
            )?;
            let registered = client.cluster()?.brokers;
            if registered.iter().all(|it| it.broker_id != id) {
                return Err(unknown(id));
            }
            let document = json!({ "broker": id, "decommissioned": false });
            return out.finish(format!("broker {id} stays in the cluster"), &document);
        }
        check(&mut client, &status, id)?;
        set_defaults(&mut client, &[(DECOMMISSION, ConfigChange::Append(&text))])?;
        drain(&mut client, &mut out, id)?;

        let is_running = retry(|| is_running(&mut client, id))?;
        let was_voter = retry(|| quorum::describe(&mut client))?.voter(id).is_some();
        retry(|| remove(&mut client, id))?;
        if was_voter && !out.json {
            out.line(format!("removed voter {id}"))?;
        }
        let document = json!({
            "broker": id, "decommissioned": true, "was_voter": was_voter, "is_running": is_running,
        });
        let advice = if is_running {
            "stop it now"
        } else {
            "do not start it again"
        };
        let line = format!(
            "broker {id} is decommissioned; {advice}: a new process would join as an empty broker"
        );
        out.finish(line, &document)
    }
}

/// Removes a drained broker. If it is the active controller, the request that removes it may go unanswered.
fn remove(client: &mut Client, id: i32) -> Result<(), Failure> {
    let quorum = quorum::describe(client)?;
    if quorum.voter(id).is_some() {
        voters::remove(client, &quorum, id)?;
    }
    let outcome = client.unregister_broker(id)?;
    if outcome.code != ErrorCode::BROKER_ID_NOT_REGISTERED {
        accepted(outcome, &format!("unregistering broker {id}"))?;
    }
    clear_marks(client, id)
}

/// A later broker with this id must not inherit them. Controllers that know no marks answer INVALID_CONFIG.
fn clear_marks(client: &mut Client, id: i32) -> Result<(), Failure> {
    let text = id.to_string();
    let marks = [DECOMMISSION, MAINTENANCE].map(|name| (name, ConfigChange::Subtract(&text)));
    let outcome = client.alter_configs(To::Any, resource::BROKER, "", &marks, false)?;
    if outcome.code == ErrorCode::INVALID_CONFIG {
        return Ok(());
    }
    accepted(
        outcome,
        &format!("clearing the marks of the unregistered broker {id}"),
    )
}

/// Refuses a decommission that could not finish.
fn check(client: &mut Client, status: &BalancerStatus, id: i32) -> Result<(), Failure> {
    if status.brokers.iter().all(|broker| broker.id != id) && !is_marked(client, id)? {
        return Err(unknown(id));
    }
    let quorum = quorum::describe(client)?;
    if quorum.voter(id).is_some() && quorum.voters.len() == 1 {
        return Err(
            Failure::not_safe(format!("broker {id} is the only controller"))
                .advise("add another voter first"),
        );
    }
    let is_leaving = |broker: i32| {
        let mut brokers = status.brokers.iter();
        broker == id || brokers.any(|it| it.id == broker && it.state == "decommissioning")
    };
    let registered = client.cluster()?.brokers;
    let remaining = registered
        .iter()
        .filter(|it| !is_leaving(it.broker_id))
        .count();
    if remaining == 0 {
        return Err(Failure::not_safe(format!("broker {id} is the last broker")));
    }
    let mut leaders = SortedSet::new();
    for topic in client.topics(None, false)? {
        for partition in topic
            .partitions
            .iter()
            .filter(|it| it.replicas.contains(&id))
        {
            let name = format!("{}-{}", topic.name, partition.index);
            // A running copy has one replica more than its partition will.
            let mut moves = status.moves.iter();
            let moving = moves.find(|it| it.topic == topic.name && it.partition == partition.index);
            let factor = moving.map_or(partition.replicas.len(), |it| it.from.len());
            if factor > remaining {
                return Err(Failure::not_safe(format!(
                    "{name} has {factor} replicas, and only {remaining} {} would remain",
                    plural(remaining as u64, "broker")
                ))
                .advise("add a broker, or lower the replication factor with `millstream cluster move -r`"));
            }
            leaders.extend(partition.leader.map(|leader| leader.0));
            if partition.leader.is_none() {
                return Err(
                    Failure::not_safe(format!("{name} has no leader to copy it from")).advise(
                        "start one of its replicas, elect a leader uncleanly, or delete the topic",
                    ),
                );
            }
        }
    }
    warn_of_awaited_replicas(client, leaders, |_, replica| replica == id);
    if quorum.voter(id).is_some() && quorum.voters.len() == 3 {
        warn(format_args!(
            "without node {id} the metadata quorum has {TWO_VOTERS}"
        ));
    }
    Ok(())
}

/// An interrupted decommission may have left nothing but the mark.
fn is_marked(client: &mut Client, id: i32) -> Result<bool, Failure> {
    Ok(client.marks()?.value.decommission.contains(&id))
}

/// Waits until the broker has no replica.
fn drain(client: &mut Client, out: &mut Out, id: i32) -> Result<(), Failure> {
    let mut progress = Progress::default();
    loop {
        let status = settled(client, false)?;
        let Some(broker) = status.brokers.iter().find(|it| it.id == id) else {
            return Ok(());
        };
        if broker.state != "decommissioning" {
            return Err(Failure::new(format!(
                "the decommission of broker {id} was cancelled"
            )));
        }
        let (replicas, bytes) = (broker.before.replicas, broker.before.bytes);
        if replicas == 0 {
            return Ok(());
        }
        let noun = plural(replicas, "replica");
        let moves = status.moves.iter();
        let leaving = moves.filter(|it| it.from.contains(&id) && !it.to.contains(&id));
        let bytes = leaving.fold(bytes, |left, it| left.saturating_sub(it.copied_bytes));
        let time_left = progress.time_left(bytes, now_ns());
        let bytes = size(bytes);
        let line = format!("broker {id} has {replicas} {noun} with {bytes} left{time_left}");
        progress.show(out, line, &status, |it| it.from.contains(&id))?;
        sleep(PAUSE);
    }
}

impl Unregister {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let (mut client, id) = (Client::new(connect), self.id);
        let counts = client.snapshot()?.replica_counts();
        let replicas = counts.get(&id).map_or(0, |it| it.replicas as u64);
        if !self.force {
            if replicas > 0 {
                let noun = plural(replicas, "replica");
                return Err(Failure::not_safe(format!("broker {id} has {replicas} {noun}")).advise(format!(
                    "run `millstream cluster decommission {id}` or `millstream cluster move --empty {id}`, or use --force"
                )));
            }
            if is_running(&mut client, id)? {
                return Err(Failure::not_safe(format!("broker {id} is running"))
                    .advise("stop it first, or use --force"));
            }
        }
        let outcome = client.unregister_broker(id)?;
        if outcome.code == ErrorCode::BROKER_ID_NOT_REGISTERED {
            return Err(unknown(id));
        }
        accepted(outcome, &format!("unregistering broker {id}"))?;
        // With replicas left, a decommission goes on draining it.
        if replicas == 0 {
            clear_marks(&mut client, id)?;
        }
        let document = json!({ "broker": id, "unregistered": true });
        Out::new(connect.json).finish(format!("unregistered broker {id}"), &document)
    }
}

fn is_running(client: &mut Client, id: i32) -> Result<bool, Failure> {
    let brokers = client.cluster()?.brokers;
    Ok(brokers.iter().any(|it| it.broker_id == id && !it.is_fenced))
}

fn unknown(id: i32) -> Failure {
    Failure::missing(format!("there is no broker {id}"))
        .advise("`millstream cluster` shows which there are")
}
