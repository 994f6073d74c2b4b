//! `cluster quorum`: who votes on the metadata log, who follows it, and how far each has come.

use super::check::live_brokers;
use super::health::impatient_client;
use crate::client::{Client, Connect, Deadline, accepted};
use crate::failure::Failure;
use crate::output::{Out, Table, known_json};
use crate::time;
use millstream::config::Listener;
use millstream::types::{NodeId, Timestamp};
use millstream::wire::QuorumReplica;
use millstream_client::Error;
use millstream_client::internal::{self, Cluster, Outcome, QUORUM_TIMEOUT, Quorum, QuorumHealth};
use millstream_doctor::internal::{NO_CONTROLLER, OUTAGE_REMEDY};
use serde_json::{Value, json};

/// The metadata quorum as its leader describes it.
pub(super) fn describe(client: &mut Client) -> Result<Quorum, Failure> {
    described(client.describe_quorum()?)
}

fn described(outcome: Outcome<Option<Quorum>>) -> Result<Quorum, Failure> {
    let quorum = accepted(outcome, "the quorum")?;
    quorum.ok_or_else(|| Failure::new("the broker says nothing of the metadata log"))
}

/// [`describe`], which gives up early if the voters report that they have no majority.
fn describe_or_explain(connect: &Connect) -> Result<Quorum, Failure> {
    let mut client = Client::new(connect);
    let deadline = Deadline::after(client.timeout());
    let mut limit = QUORUM_TIMEOUT;
    loop {
        // Fails if no broker answers, which says nothing about the controllers.
        let brokers = client.cluster()?.brokers;
        let error = match client.describe_quorum_within(limit) {
            Err(error) if error.is_retriable() => error,
            outcome => return described(outcome?),
        };
        let mut prober = impatient_client(connect);
        let live = live_brokers(connect, &brokers).into_iter();
        let reports =
            Vec::from_iter(live.filter_map(|id| prober.reported_health(NodeId(id), true)));
        let outage = QuorumHealth::outage(&reports);
        if outage.is_some() || !deadline.back_off() {
            let why = outage.unwrap_or_else(|| error.to_string());
            return Err(
                Failure::connection(format!("{NO_CONTROLLER}: {why}")).advise(OUTAGE_REMEDY)
            );
        }
        limit = deadline.left().unwrap_or(limit);
    }
}

/// The voters, apart from `except`, that show that they have the leader's whole log.
pub(super) fn caught_up_voters(client: &mut Client, except: &[i32]) -> Result<Vec<i32>, Failure> {
    Ok(millstream_doctor::internal::caught_up_voters(|| describe(client), except)?.1)
}

/// The first controller listener of a node.
pub(super) fn listener(quorum: &Quorum, id: i32) -> Option<Listener> {
    quorum.listeners.get(&id).map(|listener| Listener {
        name: listener.name.to_string(),
        host: listener.host.to_string(),
        port: listener.port,
    })
}

fn address(quorum: &Quorum, id: i32) -> Option<String> {
    let listener = quorum.listeners.get(&id)?;
    Some(internal::address(&listener.host, listener.port.into()))
}

/// The active controller, or -1 if the cluster does not tell. With a quorum, DescribeCluster names any broker instead.
pub(super) fn controller(client: &mut Client, cluster: &Cluster) -> i32 {
    match client.describe_quorum_within(QUORUM_TIMEOUT) {
        Ok(outcome) => described(outcome).map_or(-1, |quorum| quorum.leader),
        Err(Error::Unsupported(_)) => cluster.controller_id,
        Err(_) => -1,
    }
}

/// Shows the quorum.
pub(super) fn run(connect: &Connect) -> Result<(), Failure> {
    let quorum = describe_or_explain(connect)?;
    let end = |replicas: &[QuorumReplica]| replicas.iter().map(|it| it.log_end_offset).max();
    let log_end = end(&quorum.voters).max(end(&quorum.observers));
    let lag = |it: &QuorumReplica| match it.log_end_offset {
        0.. => log_end.map(|end| end - it.log_end_offset),
        _ => None,
    };
    let mut out = Out::new(connect.json);
    if out.json {
        let document = |it: &QuorumReplica| {
            json!({
                "node": it.replica_id,
                "directory": it.replica_directory_id.to_string(),
                "address": address(&quorum, it.replica_id),
                "log_end_offset": known_json(it.log_end_offset),
                "lag": lag(it),
                "last_fetch_timestamp": known_json(it.last_fetch_timestamp),
                "last_caught_up_timestamp": known_json(it.last_caught_up_timestamp),
            })
        };
        let voters: Vec<Value> = quorum.voters.iter().map(document).collect();
        let observers: Vec<Value> = quorum.observers.iter().map(document).collect();
        out.document(&json!({
            "leader": quorum.leader,
            "leader_epoch": quorum.epoch,
            "high_watermark": quorum.high_watermark,
            "voters": voters,
            "observers": observers,
        }))?;
        return out.flush();
    }
    out.line(format!(
        "leader {}  epoch {}  high watermark {}",
        quorum.leader, quorum.epoch, quorum.high_watermark
    ))?;
    let voters = quorum.voters.iter().map(|it| (it, "voter"));
    let observers = quorum.observers.iter().map(|it| (it, "observer"));
    let table = Table::of(voters.chain(observers))
        .column(">NODE", |(it, _)| it.replica_id)
        .column("ROLE", |(it, role)| match it.replica_id == quorum.leader {
            true => "leader",
            false => role,
        })
        .column(">LOG END", |(it, _)| it.log_end_offset)
        .optional(">LAG", |(it, _)| lag(it))
        .column("CAUGHT UP AT", |(it, _)| {
            time::format(Timestamp(it.last_caught_up_timestamp))
        })
        .optional("ADDRESS", |(it, _)| address(&quorum, it.replica_id))
        .column("DIRECTORY", |(it, _)| it.replica_directory_id)
        .build();
    out.table(&table)?;
    out.flush()
}
