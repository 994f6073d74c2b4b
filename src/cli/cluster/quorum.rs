//! `cluster quorum`: who votes on the metadata log, who follows it, and how far each has come.

use crate::client::{Client, Connect, Deadline, To};
use crate::failure::Failure;
use crate::output::{Out, Table, known_json};
use crate::time;
use millstream::config::{Address, Listener};
use millstream::metadata::METADATA_TOPIC_NAME;
use millstream::sorted::SortedMap;
use millstream::types::Timestamp;
use millstream::wire::{
    DescribeQuorumPartition, DescribeQuorumRequest, DescribeQuorumResponse, DescribeQuorumTopic,
    QuorumReplica,
};
use serde_json::{Value, json};
use std::time::Duration;

/// How long a voter has to show that it is caught up. An idle follower of Apache Kafka fetches twice a second.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// The metadata quorum as its leader describes it.
pub(super) struct Quorum {
    pub(super) leader: i32,
    epoch: i32,
    high_watermark: i64,
    pub(super) voters: Vec<QuorumReplica>,
    pub(super) observers: Vec<QuorumReplica>,
    /// The first controller listener of each node that the leader names.
    pub(super) listeners: SortedMap<i32, Listener>,
}

impl Quorum {
    pub(super) fn describe(client: &mut Client) -> Result<Quorum, Failure> {
        let reply = client.call(To::Any, &request())?;
        let response: DescribeQuorumResponse = reply.body()?;
        let refused = |code, message: Option<&str>| Failure::refused("the quorum", code, message);
        if !response.error_code.is_none() {
            let message = response.error_message.as_deref();
            return Err(refused(response.error_code, message));
        }
        let partition = response.topics.first().and_then(|it| it.partitions.first());
        let partition =
            partition.ok_or_else(|| Failure::new("the broker says nothing of the metadata log"))?;
        if !partition.error_code.is_none() {
            let message = partition.error_message.as_deref();
            return Err(refused(partition.error_code, message));
        }
        let listeners = response.nodes.iter().filter_map(|node| {
            let first = node.listeners.first()?;
            let listener = Listener {
                name: first.name.to_string(),
                host: first.host.to_string(),
                port: first.port,
            };
            Some((node.node_id, listener))
        });
        Ok(Quorum {
            leader: partition.leader_id,
            epoch: partition.leader_epoch,
            high_watermark: partition.high_watermark,
            voters: partition.current_voters.clone(),
            observers: partition.observers.clone(),
            listeners: listeners.collect(),
        })
    }

    pub(super) fn voter(&self, id: i32) -> Option<&QuorumReplica> {
        self.voters.iter().find(|voter| voter.replica_id == id)
    }

    /// The voters, apart from `except`, that have the leader's whole log at some moment after this call begins.
    ///
    /// One description cannot tell: a voter that has just died still shows no lag.
    pub(super) fn caught_up_voters(
        client: &mut Client,
        except: &[i32],
    ) -> Result<Vec<i32>, Failure> {
        let deadline = Deadline::after(CATCH_UP_WAIT);
        let mut quorum = Quorum::describe(client)?;
        let mut since = quorum.leader_time();
        loop {
            let others = || { quorum.voters.iter() }.filter(|it| !except.contains(&it.replica_id));
            let caught_up: Vec<i32> = others()
                .filter(|voter| quorum.is_caught_up(voter, since))
                .map(|voter| voter.replica_id)
                .collect();
            if caught_up.len() == others().count() || deadline.left().is_none() {
                return Ok(caught_up);
            }
            std::thread::sleep(CATCH_UP_POLL);
            let next = Quorum::describe(client)?;
            if next.epoch != quorum.epoch {
                // Another leader has another clock.
                since = next.leader_time();
            }
            quorum = next;
        }
    }

    /// The leader's clock; `None` before DescribeQuorum v1, which added timestamps.
    fn leader_time(&self) -> Option<i64> {
        let leader = self.voter(self.leader);
        let leader = leader.or_else(|| {
            self.observers
                .iter()
                .find(|it| it.replica_id == self.leader)
        });
        Some(leader?.last_caught_up_timestamp).filter(|time| *time >= 0)
    }

    fn is_caught_up(&self, voter: &QuorumReplica, since: Option<i64>) -> bool {
        match since {
            Some(since) => voter.last_caught_up_timestamp >= since,
            None => voter.log_end_offset >= self.high_watermark,
        }
    }

    fn address(&self, id: i32) -> Option<String> {
        let listener = self.listeners.get(&id)?;
        let address = Address {
            host: listener.host.clone(),
            port: listener.port,
        };
        Some(address.to_string())
    }
}

/// How many of `voters` must agree.
pub(super) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The active controller, if the cluster tells.
pub(super) fn leader(client: &mut Client) -> Option<i32> {
    Some(Quorum::describe(client).ok()?.leader).filter(|leader| *leader >= 0)
}

fn request() -> DescribeQuorumRequest<'static> {
    DescribeQuorumRequest {
        topics: vec![DescribeQuorumTopic {
            topic_name: METADATA_TOPIC_NAME.into(),
            partitions: vec![DescribeQuorumPartition { partition_index: 0 }],
        }],
    }
}

/// Shows the quorum.
pub(super) fn run(connect: &Connect) -> Result<(), Failure> {
    let quorum = Quorum::describe(&mut Client::new(connect))?;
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
                "address": quorum.address(it.replica_id),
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
    let mut table = Table::new(&[
        ">NODE",
        "ROLE",
        ">LOG END",
        ">LAG",
        "CAUGHT UP AT",
        "ADDRESS",
        "DIRECTORY",
    ]);
    let voters = quorum.voters.iter().map(|it| (it, "voter"));
    let observers = quorum.observers.iter().map(|it| (it, "observer"));
    for (it, role) in voters.chain(observers) {
        let role = match it.replica_id == quorum.leader {
            true => "leader",
            false => role,
        };
        table.row([
            it.replica_id.to_string(),
            role.to_owned(),
            it.log_end_offset.to_string(),
            lag(it).map_or("-".to_owned(), |lag| lag.to_string()),
            time::format(Timestamp(it.last_caught_up_timestamp)),
            quorum
                .address(it.replica_id)
                .unwrap_or_else(|| "-".to_owned()),
            it.replica_directory_id.to_string(),
        ]);
    }
    out.table(&table)?;
    out.flush()
}
