//! `cluster quorum add` and `remove`: changes the voters of the metadata quorum, one at a time (KIP-853).

use super::quorum;
use crate::client::{Client, Connect, To};
use crate::failure::Failure;
use crate::output::{Out, list};
use clap::Subcommand;
use millstream::config::{Address, Listener};
use millstream::types::Uuid;
use millstream::wire::{
    AddRaftVoterListener, AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
};
use millstream_client::internal::Quorum;
use millstream_doctor::internal::majority;
use serde_json::json;

#[derive(Subcommand)]
pub(super) enum Change {
    /// Makes a controller a voter. Start it first, so that it follows the quorum as an observer.
    Add {
        /// Its node id. Apache Kafka's controllers also need its controller listener: ID@HOST:PORT, or
        /// ID@NAME://HOST:PORT if that is not named like the leader's.
        #[arg(value_name = "ID[@HOST:PORT]", value_parser = Candidate::parse)]
        candidate: Candidate,
    },
    /// Removes a voter. Refused unless a majority of the remaining voters is caught up.
    Remove {
        /// Its node id.
        #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
        id: i32,
    },
}

/// A node that is to become a voter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Candidate {
    id: i32,
    listener_name: Option<String>,
    address: Option<Address>,
}

pub(super) struct Outcome {
    id: i32,
    directory: Uuid,
    changed: bool,
    voters: Vec<i32>,
}

impl Change {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let quorum = quorum::describe(&mut client)?;
        let (mut outcome, verb) = match self {
            Change::Add { candidate } => (add(&mut client, &quorum, candidate)?, "added"),
            Change::Remove { id } => (remove(&mut client, &quorum, id)?, "removed"),
        };
        outcome.voters.sort_unstable();
        let (id, voters) = (outcome.id, list(&outcome.voters));
        let document = json!({
            "node": id,
            "directory": outcome.directory.to_string(),
            "changed": outcome.changed,
            "voters": outcome.voters,
        });
        let line = match outcome.changed {
            true => format!("{verb} voter {id}; the voters are {voters}"),
            false => format!("node {id} is already a voter; the voters are {voters}"),
        };
        Out::new(connect.json).finish(line, &document)
    }
}

fn add(client: &mut Client, quorum: &Quorum, candidate: Candidate) -> Result<Outcome, Failure> {
    let id = candidate.id;
    let mut voters: Vec<i32> = quorum.voters.iter().map(|it| it.replica_id).collect();
    // After a disk is replaced the node is listed once for each directory; the current one fetched last.
    let replicas = quorum.observers.iter().chain(&quorum.voters);
    let directory = replicas
        .filter(|replica| replica.replica_id == id)
        .max_by_key(|replica| replica.last_fetch_timestamp)
        .map(|replica| replica.replica_directory_id)
        .ok_or_else(|| {
            Failure::missing(format!("node {id} does not follow the metadata log")).advise(
                "start it with the role controller and the voters in controller.quorum.bootstrap.servers",
            )
        })?;
    let listener = candidate.listener(quorum)?;
    let changed = match quorum.voter(id) {
        None => true,
        Some(voter) if voter.replica_directory_id != directory => {
            return Err(Failure::new(format!(
                "node {id} is a voter with the directory {}, and now runs on {directory}",
                voter.replica_directory_id
            ))
            .advise(format!("run `millstream cluster quorum remove {id}` first")));
        }
        Some(_) => match (quorum::listener(quorum, id), &listener) {
            (Some(known), Some(given)) if known != *given => {
                return Err(Failure::new(format!(
                    "node {id} is already a voter, at {known}"
                )));
            }
            _ => false,
        },
    };
    if changed {
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: client.timeout_ms(),
            voter_id: id,
            voter_directory_id: directory,
            listeners: Vec::from_iter(listener.map(|listener| AddRaftVoterListener {
                name: listener.name.into(),
                host: listener.host.into(),
                port: listener.port,
            })),
            ack_when_committed: true,
        };
        let reply = client.call(To::Any, &request)?;
        let response: AddRaftVoterResponse = reply.body()?;
        let (code, message) = (response.error_code, response.error_message);
        Failure::check(&format!("adding voter {id}"), code, message.as_deref())?;
        voters.push(id);
    }
    Ok(Outcome {
        id,
        directory,
        changed,
        voters,
    })
}

pub(super) fn remove(client: &mut Client, quorum: &Quorum, id: i32) -> Result<Outcome, Failure> {
    let voters = quorum.voters.iter().map(|voter| voter.replica_id);
    let voters: Vec<i32> = voters.filter(|voter| *voter != id).collect();
    let directory = quorum.voter(id).map(|voter| voter.replica_directory_id);
    let directory = directory.ok_or_else(|| {
        Failure::missing(format!("node {id} is not a voter"))
            .advise(format!("the voters are {}", list(&voters)))
    })?;
    if voters.is_empty() {
        return Err(Failure::not_safe(format!("node {id} is the only voter"))
            .advise("add another one first"));
    }
    // The new voter set takes effect before it is committed, so without its majority the quorum would be lost.
    let caught_up = quorum::caught_up_voters(client, &[id])?;
    if caught_up.len() < majority(voters.len()) {
        let mut behind = voters;
        behind.retain(|voter| !caught_up.contains(voter));
        return Err(Failure::not_safe(format!(
            "without voter {id} the quorum has no majority; down or lagging: {}",
            list(&behind)
        ))
        .advise("start or remove those first"));
    }
    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: id,
        voter_directory_id: directory,
    };
    let reply = client.call(To::Any, &request)?;
    let response: RemoveRaftVoterResponse = reply.body()?;
    let (code, message) = (response.error_code, response.error_message);
    Failure::check(&format!("removing voter {id}"), code, message.as_deref())?;
    Ok(Outcome {
        id,
        directory,
        changed: true,
        voters,
    })
}

impl Candidate {
    fn parse(text: &str) -> Result<Candidate, String> {
        let invalid = || "neither a node id nor id@host:port".to_owned();
        let mut parts = text.trim().splitn(2, '@');
        let id = parts.next().and_then(|id| id.parse().ok());
        let mut candidate = Candidate {
            id: id.filter(|id| *id >= 0).ok_or_else(invalid)?,
            listener_name: None,
            address: None,
        };
        if let Some(endpoint) = parts.next() {
            let (name, address) = endpoint.split_once("://").unwrap_or(("", endpoint));
            let address = Address::parse(address).filter(|it| !it.host.is_empty() && it.port > 0);
            candidate.address = Some(address.ok_or_else(invalid)?);
            candidate.listener_name = (!name.is_empty()).then(|| name.to_ascii_uppercase());
        }
        Ok(candidate)
    }

    fn listener(self, quorum: &Quorum) -> Result<Option<Listener>, Failure> {
        let Some(address) = self.address else {
            return Ok(None);
        };
        let of_leader = || Some(quorum::listener(quorum, quorum.leader)?.name);
        let name = self.listener_name.or_else(of_leader).ok_or_else(|| {
            Failure::new("the leader of the quorum names no controller listener")
                .advise(format!("write {}@NAME://{address}", self.id))
        })?;
        Ok(Some(Listener {
            name,
            host: address.host,
            port: address.port,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_has_an_id_and_perhaps_a_listener() {
        let named = Candidate::parse("4@quorum://[::1]:9093").unwrap();
        assert_eq!(named.listener_name.as_deref(), Some("QUORUM"));
        assert_eq!((named.id, named.address), (4, Address::parse("[::1]:9093")));
        assert_eq!(Candidate::parse("0@a:1").unwrap().listener_name, None);
        assert_eq!(Candidate::parse("4").unwrap().address, None);
        for bad in ["4@", "a:1", "-1@a:1", "x@a:1", "4@a", "4@:1", "4@a:0"] {
            assert!(Candidate::parse(bad).is_err(), "{bad}");
        }
    }
}
