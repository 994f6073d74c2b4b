//! What a node reports of its trials of a restart.

use super::{AdminClient, ExtendedDiagnostics, HEALTH_SECTION, To};
use crate::Result;
use crate::diagnostics::Sections;
use millstream_formats::types::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// With [`HEALTH_SECTION`], this has a trial begin. The response does not wait for it.
pub const TRIAL_SECTION: Sections = Sections(1 << 8);

/// The last trial of a node.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartTrial {
    /// The number of trials that have ended.
    pub completed: u64,
    /// What `completed` will be once all that were requested have ended.
    pub awaited: u64,
    /// Empty if a restart would work.
    pub failures: Vec<TrialFailure>,
    /// The properties of its listeners that a restart would change, so that other nodes cannot try them yet.
    pub untried_settings: Vec<String>,
}

/// Something that a restart would fail at.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TrialFailure {
    /// Its kind.
    pub step: TrialStep,
    /// The listener or the directory, if the cause does not name it.
    pub subject: String,
    /// The error.
    pub cause: String,
    /// The node that was connected to.
    pub peer: Option<i32>,
    /// The running process cannot make that connection, so it would not reach the peer after the peer's restart.
    pub affects_running: bool,
    /// A restart of this node would mend it.
    pub affects_only_running: bool,
    /// Nothing has answered at the peer's address.
    pub is_unreachable: bool,
    /// The trial before has failed there too.
    pub is_repeated: bool,
}

/// See [`TrialFailure`].
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrialStep {
    /// Reading the properties.
    Configuration,
    /// Loading the stores, keytabs and logins.
    Credentials,
    /// Logging in to the KDC.
    Kerberos,
    /// Connecting and logging in to a node.
    Connection,
    /// Writing to a log directory.
    Disk,
    /// Checking the addresses and the contents of the directories.
    Start,
    /// One of a later release.
    #[default]
    #[serde(other)]
    Other,
}

impl TrialStep {
    /// What the operator has to do, as a sentence.
    pub fn remedy(self) -> &'static str {
        match self {
            TrialStep::Configuration => "Correct the properties file.",
            TrialStep::Credentials => "Correct the store, keytab or login, or restore the old one.",
            TrialStep::Kerberos => "Restore the KDC, or give the keytab the current key.",
            TrialStep::Connection => {
                "Check both nodes' certificates, trust stores, logins and ACLs, the peer's advertised.listeners and its log, and the network between them."
            }
            TrialStep::Disk => {
                "Check that the directory is mounted and writable, and that its disk responds."
            }
            TrialStep::Start => "`millstream serve --check` shows whether that is corrected.",
            TrialStep::Other => "See the node's log.",
        }
    }
}

impl TrialFailure {
    /// Whether both are failures of the same attempt, whatever their causes.
    pub fn is_about(&self, other: &TrialFailure) -> bool {
        (self.step, &self.subject) == (other.step, &other.subject)
    }
}

impl fmt::Display for TrialFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.step, self.subject.as_str()) {
            (_, "") => f.write_str(&self.cause),
            (TrialStep::Connection, subject) => {
                write!(f, "a new connection to {subject} fails: {}", self.cause)
            }
            (_, subject) => write!(f, "{subject}: {}", self.cause),
        }
    }
}

impl AdminClient {
    /// Has a Millstream broker begin a trial. Its result is there once [`RestartTrial::completed`] has reached the returned
    /// number. Releases without trials return `None`.
    ///
    /// # Errors
    /// The request has failed, or needs Describe on the cluster.
    pub fn request_restart_trial(&mut self, node: NodeId) -> Result<Option<u64>> {
        let sections = Sections(HEALTH_SECTION.0 | TRIAL_SECTION.0);
        let described: ExtendedDiagnostics = self
            .with_connection(To::Node(node), |connection| {
                connection.describe_diagnostics(sections, None)
            })?;
        Ok(described
            .health
            .and_then(|it| Some(it.restart_trial?.awaited)))
    }
}
