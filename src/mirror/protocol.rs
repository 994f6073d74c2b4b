//! The JSON documents of CallMirrors, and the client's side of a job.

use millstream_client::internal::{AdminClient, MirrorDefinition, MirroredPartition, To};
use millstream_client::{Error, Result};
use millstream_formats::types::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Answered by a [`BrokerReport`].
    Status,
    /// Answered by a [`JobStatus`], as is the next.
    Start(Box<Task>),
    Poll(u64),
}

/// Work that takes a broker longer than a request. It ends when nobody polls it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    /// Connects to both clusters as a mirror would.
    Check(MirrorDefinition),
    /// Compares the copy with the source.
    Verify {
        /// The mirror.
        name: String,
        /// Only this topic.
        topic: Option<String>,
    },
    /// Waits for the source's end, and opens the topics.
    Promote {
        /// The mirror.
        name: String,
        /// Whether the records are compared first.
        verify: bool,
        /// Whether records that the copy has deleted, and groups that may skip records, are accepted.
        #[serde(default)]
        force: bool,
    },
}

/// What a task has found or done.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// The source's.
    pub cluster_id: String,
    /// The number of topics that match, were compared or were opened.
    pub topics: usize,
    /// Their partitions.
    pub partitions: usize,
    /// The groups whose offsets were copied.
    pub groups: usize,
    /// What was compared.
    pub batches: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The first difference of each partition that has any, up to a limit.
    pub differences: Vec<String>,
    /// What else an operator should know.
    pub notes: Vec<String>,
    /// What a forced promotion has accepted.
    pub losses: Vec<String>,
}

/// A task on its broker.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct JobStatus {
    pub(crate) id: u64,
    /// What it does or waits for.
    pub progress: String,
    /// `None` while it runs.
    pub result: Option<crate::Result<Outcome>>,
}

/// What one broker knows of the mirrors.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BrokerReport {
    pub(crate) next_producer_id: i64,
    pub(crate) schema_id_floor: i32,
    pub(crate) mirrors: Vec<MirrorReport>,
    /// Those that it leads.
    pub(crate) partitions: Vec<MirroredPartition>,
}

#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MirrorReport {
    /// Without its secrets.
    pub(crate) definition: MirrorDefinition,
    pub(crate) coordinator: Option<i32>,
    pub(crate) topics: Vec<TopicStatus>,
    pub(crate) ledger_keys: Vec<String>,
    /// The groups that may skip records after a failover. `None` from Millstream 0.1.4, which does not look for them.
    pub(crate) endangered_groups: Option<Vec<String>>,
    /// From its coordinator.
    pub(crate) following: Option<Following>,
}

/// A mirror topic.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicStatus {
    /// Its name.
    pub name: String,
    /// How many it has.
    pub partitions: i32,
    /// Whether it waits to be compared with the source.
    pub is_realigning: bool,
    /// When it joined the mirror, or was last realigned.
    pub since_ms: Option<i64>,
}

/// How topics, settings, offsets and ACLs follow.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Following {
    pub(crate) problems: Vec<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) groups: usize,
    /// How long ago the source's groups had the offsets that were copied last.
    pub(crate) offsets_age_ms: Option<u64>,
}

pub(crate) fn call<T: DeserializeOwned>(
    admin: &mut AdminClient,
    to: To,
    request: &Request,
) -> Result<T> {
    let document = serde_json::to_vec(request).expect("its keys are strings");
    let response = admin
        .call_mirrors(to, &document)?
        .check("call the mirror service")?;
    serde_json::from_slice(&response).map_err(|error| {
        Error::Protocol(format!(
            "the mirror service's response is malformed: {error}"
        ))
    })
}

/// A task that a broker runs.
#[derive(Clone, Copy, Debug)]
pub struct Job {
    node: NodeId,
    id: u64,
}

impl Job {
    /// Has that broker begin the task.
    ///
    /// # Errors
    /// It does not respond, or refuses.
    pub fn start(admin: &mut AdminClient, node: i32, task: Task) -> Result<Job> {
        let node = NodeId(node);
        let status: JobStatus = call(admin, To::Node(node), &Request::Start(Box::new(task)))?;
        Ok(Job {
            node,
            id: status.id,
        })
    }

    /// Returns its status, and keeps it running for a few more seconds.
    ///
    /// # Errors
    /// Its broker does not respond, or has restarted.
    pub fn poll(self, admin: &mut AdminClient) -> Result<JobStatus> {
        call(admin, To::Node(self.node), &Request::Poll(self.id))
    }
}
