//! `cluster check --stop N`: whether nodes can be stopped without making anything unavailable.

use super::moving::REASSIGNMENTS;
use super::quorum;
use super::rejoin::{self, Outlook};
use crate::client::{Client, Connect, Part, required};
use crate::failure::{Failure, warn};
use crate::output::{Out, counted, list, plural};
use clap::Args;
use millstream::config::Address;
use millstream::wire::DescribeClusterBroker;
use millstream_client::internal::{MIN_ISR, PartitionState, in_parallel, present};
use millstream_doctor::internal::{majority, name_partitions};
use serde_json::{Value, json};
use std::time::Duration;

/// A broker that takes longer to accept a connection and answer ApiVersions counts as down.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks whether nodes can be stopped now. Exits with 0 if so, 3 if not, and 1 if it cannot tell.
///
/// Stopping is not safe if a partition would go offline or below min.insync.replicas, a reassignment would stall, the
/// metadata quorum would lose its majority, or the node would not rejoin. For that, every broker tries new connections,
/// logins and writes with its current files. Only topics that the user may describe are checked.
#[derive(Args)]
pub(super) struct Check {
    /// The node ids of brokers or controllers that would be down at the same time.
    #[arg(long, required = true, value_name = "ID,...", value_delimiter = ',')]
    stop: Vec<i32>,
}

/// A partition with a replica on a node that is to stop.
struct Partition {
    part: Part,
    replicas: Vec<i32>,
    /// The ISR without the nodes that are down or to be stopped.
    remaining: Vec<i32>,
    min_in_sync: usize,
    is_moving: bool,
}

/// What stopping would do to a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Harm {
    Offline,
    UnderMinIsr,
    Reassignment,
}

/// A reason for a verdict, for people and for programs.
pub(super) struct Reason {
    pub(super) message: String,
    pub(super) document: Value,
}

impl Check {
    pub(super) fn run(mut self, connect: &Connect) -> Result<(), Failure> {
        self.stop.sort_unstable();
        self.stop.dedup();
        let Outlook {
            reasons,
            untried,
            untried_settings,
        } = self.reasons(&mut Client::new(connect))?;
        let nodes = format!(
            "{} {}",
            plural(self.stop.len() as u64, "node"),
            list(&self.stop)
        );
        let mut out = Out::new(connect.json);
        let mut print = || {
            if out.json {
                let documents: Vec<&Value> = reasons.iter().map(|it| &it.document).collect();
                let safe = reasons.is_empty();
                let mut document = json!({"stop": self.stop, "safe": safe, "reasons": documents});
                if !untried.is_empty() {
                    document["untried"] = json!(untried);
                }
                if !untried_settings.is_empty() {
                    document["untried_settings"] = json!(untried_settings);
                }
                out.document(&document)?;
            } else if reasons.is_empty() {
                out.line(format!("{nodes} can be stopped"))?;
            } else {
                reasons.iter().try_for_each(|it| out.line(&it.message))?;
            }
            out.flush()
        };
        let printed = print();
        // The verdict comes first, because a closed pipe alone would exit with 0.
        if !reasons.is_empty() {
            return Err(Failure::not_safe(format!(
                "{nodes} cannot be stopped safely now"
            )));
        }
        printed
    }

    /// The reasons against stopping, and what could not be tried.
    fn reasons(&self, client: &mut Client) -> Result<Outlook, Failure> {
        let quorum = quorum::describe(client)?;
        let brokers = client.cluster()?.brokers;
        let replicas = quorum.voters.iter().chain(&quorum.observers);
        let mut nodes: Vec<i32> = replicas.map(|replica| replica.replica_id).collect();
        nodes.extend(brokers.iter().map(|broker| broker.broker_id));
        nodes.sort_unstable();
        nodes.dedup();
        if let Some(id) = self.stop.iter().find(|id| !nodes.contains(id)) {
            return Err(Failure::missing(format!("there is no node {id}"))
                .advise(format!("the nodes are {}", list(&nodes))));
        }

        let mut reasons = Vec::new();
        if self.stop.iter().any(|id| quorum.voter(*id).is_some()) {
            let voters: Vec<i32> = quorum.voters.iter().map(|it| it.replica_id).collect();
            let remaining = quorum::caught_up_voters(client, &self.stop)?;
            reasons.extend(quorum_reason(&voters, &remaining, &self.stop));
        }
        let live = live_brokers(client.options(), &brokers);
        let partitions = self.partitions(client, &live)?;
        for harm in [Harm::Offline, Harm::UnderMinIsr, Harm::Reassignment] {
            let harmed = partitions.iter().filter(|it| it.harm() == Some(harm));
            reasons.extend(harm.reason(&harmed.collect::<Vec<_>>()));
        }
        let is_down = |id| brokers.iter().any(|it| it.broker_id == id) && !live.contains(&id);
        let mut outlook = rejoin::outlook(client, &self.stop, &live, nodes.len() > 1, is_down)?;
        outlook.reasons.splice(..0, reasons);
        let is_fenced = |id| brokers.iter().any(|it| it.broker_id == id && it.is_fenced);
        for &id in outlook.untried.iter().filter(|id| !is_fenced(**id)) {
            let cause = match is_down(id) {
                true => "this command cannot reach it",
                false => "it reports no trials",
            };
            warn(format_args!("the restart of node {id} is untried: {cause}"));
        }
        Ok(outlook)
    }

    /// The partitions that count on a node that is to stop: it is in their ISR, or is running and catching up.
    fn partitions(&self, client: &mut Client, live: &[i32]) -> Result<Vec<Partition>, Failure> {
        let mut snapshot = client.snapshot()?;
        if let Some((name, code)) = snapshot.topic_errors.first_key_value() {
            return Err(Failure::refused(&format!("topic '{name}'"), *code, None));
        }
        let is_affected = |partition: &PartitionState| {
            self.stop.iter().any(|id| {
                let has_replica =
                    partition.replicas.contains(id) && !partition.offline.contains(id);
                has_replica && (partition.in_sync.contains(id) || live.contains(id))
            })
        };
        snapshot.topics.retain(|_, topic| {
            topic.partitions.retain(is_affected);
            !topic.partitions.is_empty()
        });
        let names: Vec<String> = snapshot.topics.keys().cloned().collect();
        client.load_topic_config(&mut snapshot, &names, MIN_ISR)?;
        required(snapshot.load_reassignments(client), REASSIGNMENTS)?;
        let moves = present(snapshot.reassignments.as_ref());
        let partitions = snapshot.partitions().map(|(topic, partition)| {
            let min_in_sync = snapshot.min_isr(&topic.name, partition).ok_or_else(|| {
                Failure::new(format!("cannot read {MIN_ISR} of '{}'", topic.name))
                    .advise("the check needs DescribeConfigs on every topic; if the topic was just deleted, try again")
            })?;
            let mut remaining = partition.in_sync.clone();
            remaining.retain(|id| live.contains(id) && !self.stop.contains(id));
            let part = topic.part(partition.index);
            Ok(Partition {
                is_moving: moves.is_some_and(|moves| moves.contains_key(&part)),
                part,
                replicas: partition.replicas.clone(),
                remaining,
                min_in_sync,
            })
        });
        partitions.collect()
    }
}

/// The unfenced brokers that respond. One that has crashed stays in its ISRs until its session expires.
pub(crate) fn live_brokers(connect: &Connect, brokers: &[DescribeClusterBroker<'_>]) -> Vec<i32> {
    let connect = connect.with_timeout_max(PROBE_TIMEOUT);
    let unfenced: Vec<_> = brokers.iter().filter(|broker| !broker.is_fenced).collect();
    let probes = in_parallel(&unfenced, |broker| {
        let address = Address {
            host: broker.host.to_string(),
            port: u16::try_from(broker.port).ok()?,
        };
        connect.open(&address.to_string()).ok()?;
        Some(broker.broker_id)
    });
    probes.into_iter().flatten().collect()
}

fn quorum_reason(voters: &[i32], remaining: &[i32], stop: &[i32]) -> Option<Reason> {
    let needed = majority(voters.len());
    if remaining.len() >= needed {
        return None;
    }
    let mut behind = voters.to_vec();
    behind.retain(|id| !remaining.contains(id) && !stop.contains(id));
    let mut message = format!(
        "the metadata quorum would lose its majority: it needs {needed} of {}, and {} would be left",
        counted(voters.len(), "voter"),
        remaining.len(),
    );
    if !behind.is_empty() {
        message += &format!("; down or lagging: {}", list(&behind));
    }
    let document = json!({
        "kind": "quorum",
        "message": message,
        "voters": voters,
        "remaining": remaining,
        "majority": needed,
    });
    Some(Reason { message, document })
}

impl Partition {
    fn harm(&self) -> Option<Harm> {
        if self.remaining.is_empty() {
            Some(Harm::Offline)
        } else if self.remaining.len() < self.min_in_sync {
            Some(Harm::UnderMinIsr)
        } else {
            self.is_moving.then_some(Harm::Reassignment)
        }
    }

    fn document(&self) -> Value {
        json!({
            "topic": self.part.0,
            "partition": self.part.1,
            "replicas": self.replicas,
            "remaining": self.remaining,
            "min_in_sync": self.min_in_sync,
        })
    }
}

impl Harm {
    fn reason(self, partitions: &[&Partition]) -> Option<Reason> {
        if partitions.is_empty() {
            return None;
        }
        let (kind, consequence) = match self {
            Harm::Offline => ("offline", "would be offline"),
            Harm::UnderMinIsr => ("under_min_in_sync", "would be below min.insync.replicas"),
            Harm::Reassignment => ("reassignment", "would be interrupted in a reassignment"),
        };
        let count = counted(partitions.len(), "partition");
        let named = name_partitions(partitions.iter().map(|it| &it.part));
        let mut message = format!("{count} {consequence}: {named}");
        let lacks_spare = |it: &&Partition| it.replicas.len() <= it.min_in_sync;
        if partitions.iter().any(lacks_spare) {
            message += "; a topic needs more replicas than its min.insync.replicas to spare one";
        }
        let partitions: Vec<Value> = partitions.iter().map(|it| it.document()).collect();
        let document = json!({"kind": kind, "message": message, "partitions": partitions});
        Some(Reason { message, document })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quorum_needs_a_majority_of_all_voters() {
        let message = |voters: &[i32], remaining: &[i32]| {
            quorum_reason(voters, remaining, &[1]).map(|reason| reason.message)
        };
        assert_eq!(message(&[1, 2, 3], &[2, 3]), None);
        assert_eq!(message(&[1, 2, 3, 4, 5], &[2, 3, 5]), None);
        assert!(message(&[1, 2], &[2]).is_some());
        assert_eq!(
            message(&[1, 2, 3, 4], &[2, 4]).unwrap(),
            "the metadata quorum would lose its majority: it needs 3 of 4 voters, and 2 would be left; \
             down or lagging: 3"
        );
    }
}
