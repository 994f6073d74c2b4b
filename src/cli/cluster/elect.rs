//! `cluster elect`: preferred and unclean leader elections (KIP-183, KIP-460).

use super::selection::Selection;
use crate::client::{Client, Connect, Part, To, TopicState, group_by};
use crate::failure::Failure;
use crate::output::{Out, Table, counted};
use clap::Args;
use millstream::sorted::SortedMap;
use millstream::types::NodeId;
use millstream::wire::{ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopic, ErrorCode};
use millstream_client::internal::PartitionState;
use millstream_doctor::internal::name_partitions;
use serde_json::{Value, json};

/// The partitions of one request. A controller decides a request in one batch of records, whose size is limited.
const BATCH: usize = 1000;

/// Makes the preferred replica, the first of its list, the leader of each partition.
///
/// Exits with 1 if an election fails, as it does for a replica that is out of sync or in maintenance.
#[derive(Args)]
pub(super) struct Elect {
    #[command(flatten)]
    selection: Selection,

    /// Give each partition without a leader one that is out of sync. With --partition, also let replicas truncate
    /// committed records that the leader lacks. Needs --accept-data-loss.
    #[arg(long, requires = "topic")]
    unclean: bool,

    /// Confirm that --unclean may lose acknowledged records for good.
    #[arg(long, requires = "unclean")]
    accept_data_loss: bool,
}

/// The election of one partition.
struct Election {
    before: Option<NodeId>,
    after: Option<NodeId>,
    error: ErrorCode,
    message: Option<String>,
}

impl Elect {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        if self.unclean && !self.accept_data_loss {
            return Err(
                Failure::not_safe("an unclean election may lose acknowledged records").advise(
                    "start the brokers of the replicas if you can, or else add --accept-data-loss",
                ),
            );
        }
        let mut client = Client::new(connect);
        let mut elections = SortedMap::new();
        for topic in self.selection.topics(&mut client)? {
            for partition in topic.partitions.iter().filter(|it| self.is_due(it)) {
                let election = Election {
                    before: partition.leader,
                    after: partition.leader,
                    // Until the response names the partition.
                    error: ErrorCode::UNKNOWN_SERVER_ERROR,
                    message: None,
                };
                elections.insert(topic.part(partition.index), election);
            }
        }
        let parts: Vec<Part> = elections.keys().cloned().collect();
        for batch in parts.chunks(BATCH) {
            self.elect(&mut client, batch, &mut elections)?;
        }
        elections.retain(|_, it| it.error != ErrorCode::ELECTION_NOT_NEEDED);
        self.find_leaders(&mut client, &mut elections)?;
        let printed = show(&mut Out::new(connect.json), &elections);
        // A failure comes first, because a closed pipe alone would exit with 0.
        let failed = elections.iter().filter(|(_, it)| !it.error.is_none());
        let (parts, failed): (Vec<&Part>, Vec<&Election>) = failed.unzip();
        let Some(first) = failed.first() else {
            return printed;
        };
        let subject = format!("no leader was elected for {}", name_partitions(parts));
        let failure = Failure::refused(&subject, first.error, first.message.as_deref());
        Err(match first.error {
            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE => failure
                .advise("`millstream cluster` shows whether its broker is down, out of sync or in maintenance"),
            ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE => failure.advise("start the broker of any replica"),
            _ => failure,
        })
    }

    fn is_due(&self, partition: &PartitionState) -> bool {
        match self.unclean {
            true => partition.leader.is_none() || !self.selection.partition.is_empty(),
            false => partition.leader.map(|it| it.0) != partition.replicas.first().copied(),
        }
    }

    fn elect(
        &self,
        client: &mut Client,
        batch: &[Part],
        elections: &mut SortedMap<Part, Election>,
    ) -> Result<(), Failure> {
        let topics = group_by(batch.iter().map(|(topic, index)| (topic.as_str(), *index)));
        let topics = topics
            .into_iter()
            .map(|(topic, partitions)| ElectLeadersTopic {
                topic: topic.into(),
                partitions,
            });
        let request = ElectLeadersRequest {
            election_type: i8::from(self.unclean),
            topic_partitions: Some(topics.collect()),
            timeout_ms: client.timeout_ms(),
        };
        let reply = client.call(To::Controller, &request)?;
        let response: ElectLeadersResponse = reply.body()?;
        Failure::check("the elections", response.error_code, None)?;
        for topic in &response.replica_election_results {
            for result in &topic.partition_result {
                let part = (topic.topic.to_string(), result.partition_id);
                if let Some(election) = elections.get_mut(&part) {
                    election.error = result.error_code;
                    election.message = result.error_message.as_deref().map(str::to_owned);
                }
            }
        }
        Ok(())
    }

    /// Waits until the bootstrap broker shows the new leaders, and notes them.
    fn find_leaders(
        &self,
        client: &mut Client,
        elections: &mut SortedMap<Part, Election>,
    ) -> Result<(), Failure> {
        let mut names: Vec<&str> = elections.keys().map(|(topic, _)| topic.as_str()).collect();
        names.dedup();
        if names.is_empty() {
            return Ok(());
        }
        let is_stale = |topic: &TopicState, partition: &PartitionState| {
            let election = elections.get(&topic.part(partition.index));
            // An unclean election never replaces a leader.
            let changes =
                |it: &&Election| it.error.is_none() && !(self.unclean && it.before.is_some());
            election
                .filter(changes)
                .is_some_and(|it| it.before == partition.leader)
        };
        client.await_topics(&names, |topic| {
            topic.is_none_or(|topic| !topic.partitions.iter().any(|it| is_stale(topic, it)))
        });
        for topic in client.topics(None, false)? {
            for partition in &topic.partitions {
                if let Some(election) = elections.get_mut(&topic.part(partition.index)) {
                    election.after = partition.leader;
                }
            }
        }
        Ok(())
    }
}

fn show(out: &mut Out, elections: &SortedMap<Part, Election>) -> Result<(), Failure> {
    if out.json {
        let documents = elections.iter().map(|((topic, index), it)| {
            json!({
                "topic": topic,
                "partition": index,
                "old_leader": it.before.map(|id| id.0),
                "leader": it.after.map(|id| id.0),
                "error": (!it.error.is_none()).then(|| it.error.name()),
            })
        });
        out.document(&json!({"elections": Value::from_iter(documents)}))?;
    } else if elections.is_empty() {
        out.line("no election is needed")?;
    } else {
        let table = Table::of(elections)
            .column("TOPIC", |((topic, _), _)| topic)
            .column(">PARTITION", |((_, index), _)| index)
            .optional(">OLD-LEADER", |(_, it)| it.before)
            .optional(">LEADER", |(_, it)| it.after)
            .optional("ERROR", |(_, it)| {
                (!it.error.is_none()).then(|| it.error.name())
            })
            .build();
        out.table(&table)?;
        let held = elections.values().filter(|it| it.error.is_none()).count();
        out.line(format!("{} held", counted(held, "election")))?;
    }
    out.flush()
}
