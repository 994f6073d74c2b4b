//! Looks for another registry. Those of Confluent and Karapace elect their writer in a group of protocol type `sr`.

use super::{CLIENT_ID, Host, View};
use crate::group::ListFilter;
use crate::metadata::{NO_LEADER, OFFSETS_TOPIC_NAME};
use crate::server::outbound::Outbound;
use crate::sorted::SortedSet;
use crate::sys::monotonic_us;
use crate::types::NodeId;
use crate::wire::{ListGroupsRequest, ListGroupsResponse};
use std::io;
use std::thread;
use std::time::Duration;

const PROTOCOL_TYPE: &str = "sr";
/// The states of a classic group that has members.
const STATES: [&str; 3] = ["PreparingRebalance", "CompletingRebalance", "Stable"];
/// The first version that filters by state.
const VERSION: i16 = 4;
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The time for the search, in which a dead coordinator is usually replaced, and for one attempt of it.
const SEARCH_US: u64 = 4_000_000;
const ATTEMPT_US: u64 = 2_000_000;
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Host {
    /// The id of another registry's group that has members. It blocks for a few seconds at most.
    ///
    /// # Errors
    /// If a group coordinator does not answer.
    pub fn group_of_other_registry(&self) -> Result<Option<String>, String> {
        let deadline_us = monotonic_us() + SEARCH_US;
        loop {
            match self.ask_coordinators() {
                Err(_) if monotonic_us() < deadline_us => thread::sleep(RETRY_PAUSE),
                found => return found,
            }
        }
    }

    fn ask_coordinators(&self) -> Result<Option<String>, String> {
        let view = &self.view()?;
        let Some(topic) = view.image.topic(OFFSETS_TOPIC_NAME) else {
            return Ok(None);
        };
        let mut leaders: SortedSet<NodeId> =
            topic.partitions.values().map(|it| it.leader).collect();
        if leaders.contains(&NO_LEADER) {
            return Err(format!("a partition of {OFFSETS_TOPIC_NAME} has no leader"));
        }
        leaders.remove(&view.config.node_id);
        thread::scope(|scope| {
            let spawn = |leader: NodeId| {
                let thread = thread::Builder::new().name("registry-groups".into());
                (
                    leader,
                    thread.spawn_scoped(scope, move || ask_broker(view, leader)),
                )
            };
            let threads: Vec<_> = leaders.into_iter().map(spawn).collect();
            let mut found = self.ask_own_shards()?;
            for (leader, thread) in threads {
                let listed = thread.and_then(|it| it.join().expect("a panic ends the process"));
                found = found
                    .or(listed
                        .map_err(|error| format!("broker {leader} does not answer ({error})"))?);
            }
            Ok(found)
        })
    }

    /// A broker without others has no login for itself, and may not reach the address that it advertises.
    fn ask_own_shards(&self) -> Result<Option<String>, String> {
        let shards = self.shards()?;
        for shard in shards.ids() {
            let filter = ListFilter {
                states: STATES.map(String::from).into(),
                types: Vec::new(),
            };
            let groups = shards.query(shard, move |worker, _| worker.engine().list_groups(&filter));
            let groups = groups.ok_or("this broker is stalled or stopping")?;
            let mut groups = groups.map_err(|error| error.message())?.into_iter();
            if let Some(found) = groups.find(|it| *it.protocol_type == *PROTOCOL_TYPE) {
                return Ok(Some(found.group.to_string()));
            }
        }
        Ok(None)
    }
}

fn ask_broker(view: &View, broker: NodeId) -> io::Result<Option<String>> {
    let deadline_us = monotonic_us() + ATTEMPT_US;
    let mut connection =
        Outbound::to_broker((&view.image, &view.config), broker, CLIENT_ID, deadline_us)?;
    let request = ListGroupsRequest {
        states_filter: STATES.into_iter().map(Into::into).collect(),
        ..Default::default()
    };
    let reply = connection.call(VERSION, &request, RESPONSE_BYTES_MAX)?;
    let response: ListGroupsResponse = reply.body()?;
    if !response.error_code.is_none() {
        return Err(io::Error::other(response.error_code.message()));
    }
    let found = (response.groups.iter()).find(|it| *it.protocol_type == *PROTOCOL_TYPE);
    Ok(found.map(|it| it.group_id.to_string()))
}
