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
use millstream_client::internal::{self, Outcome, QUORUM_TIMEOUT, Quorum, QuorumHealth};
use serde_json::{Value, json};
use std::time::Duration;

/// How long a voter has to show that it is caught up. An idle follower of Apache Kafka fetches twice a second.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

pub(super) const NO_CONTROLLER: &str = "no active controller answers";
pub(super) const OUTAGE_REMEDY: &str = "start a majority of the voters on their own disks, or if too few of those are \
    intact, run `millstream cluster recover`";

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

/// The voters, apart from `except`, that have the leader's whole log at some moment after this call begins.
///
/// One description cannot tell: a voter that has just died still shows no lag.
pub(super) fn caught_up_voters(client: &mut Client, except: &[i32]) -> Result<Vec<i32>, Failure> {
    let deadline = Deadline::after(CATCH_UP_WAIT);
    let mut quorum = describe(client)?;
    let mut since = leader_time(&quorum);
    loop {
        let others = || { quorum.voters.iter() }.filter(|it| !except.contains(&it.replica_id));
        let caught_up: Vec<i32> = others()
            .filter(|voter| is_caught_up(&quorum, voter, since))
            .map(|voter| voter.replica_id)
            .collect();
        if caught_up.len() == others().count() || deadline.left().is_none() {
            return Ok(caught_up);
        }
        std::thread::sleep(CATCH_UP_POLL);
        let next = describe(client)?;
        if next.epoch != quorum.epoch {
            // Another leader has another clock.
            since = leader_time(&next);
        }
        quorum = next;
    }
}

/// The leader's clock; `None` before DescribeQuorum v1, which added timestamps.
fn leader_time(quorum: &Quorum) -> Option<i64> {
    let leader = quorum.voter(quorum.leader);
    let leader = leader.or_else(|| {
        quorum
            .observers
            .iter()
            .find(|it| it.replica_id == quorum.leader)
    });
    Some(leader?.last_caught_up_timestamp).filter(|time| *time >= 0)
}

fn is_caught_up(quorum: &Quorum, voter: &QuorumReplica, since: Option<i64>) -> bool {
    match since {
        Some(since) => voter.last_caught_up_timestamp >= since,
        None => voter.log_end_offset >= quorum.high_watermark,
    }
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

/// How many of `voters` must agree.
pub(super) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The active controller, if the cluster tells.
pub(super) fn leader(client: &mut Client) -> Option<i32> {
    let outcome = client.describe_quorum_within(QUORUM_TIMEOUT).ok()?;
    Some(described(outcome).ok()?.leader).filter(|leader| *leader >= 0)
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
