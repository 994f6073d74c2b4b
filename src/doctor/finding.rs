//! Findings with their precise kind. The released [`crate::Finding`] and [`crate::Report`] cannot gain a field, so they
//! are made from the types here, which the command line and the console serialize.

use crate::report::{Check, Setting, Severity, Skipped};
use crate::rules::Kind;
use crate::text::first_few;
use millstream_client::internal::StallCause;
use serde::Serialize;

/// What the doctor found. Its strings contain clients' text, such as group ids.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The cluster.
    pub cluster_id: String,
    /// The number of live brokers.
    pub brokers: usize,
    /// The number of topics that the user may describe.
    pub topics: usize,
    /// The number of groups that the user may list.
    pub groups: usize,
    /// How long offsets were sampled.
    pub interval_ms: u64,
    /// Critical findings first.
    pub findings: Vec<Finding>,
    /// What is worth knowing, and does not count as a finding.
    pub notes: Vec<Note>,
    /// Checks that were not made, or not in full.
    pub skipped: Vec<Skipped>,
}

impl Report {
    pub(crate) fn released(self) -> crate::Report {
        crate::Report {
            cluster_id: self.cluster_id,
            brokers: self.brokers,
            topics: self.topics,
            groups: self.groups,
            interval_ms: self.interval_ms,
            findings: self.findings.into_iter().map(Finding::released).collect(),
            skipped: self.skipped,
        }
    }
}

/// The stalls or the waits of one cause in the last hour.
#[derive(Clone, Debug, Serialize)]
pub struct Note {
    /// `stalls` or `waits`.
    pub(crate) kind: &'static str,
    pub(crate) cause: StallCause,
    pub(crate) brokers: Vec<i32>,
    /// One sentence.
    pub problem: String,
    /// Observed facts.
    pub evidence: Vec<String>,
    /// What to do.
    pub fix: &'static str,
}

/// A mistake, its evidence and its remedy.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    pub(crate) check: Check,
    pub(crate) kind: Kind,
    /// How urgent it is.
    pub severity: Severity,
    pub(crate) resource: &'static str,
    pub(crate) name: String,
    /// One sentence.
    pub problem: String,
    /// Observed facts.
    pub evidence: Vec<String>,
    /// What to do.
    pub fix: String,
    /// The settings that `fix` is about.
    pub settings: Vec<Setting>,
}

impl Finding {
    /// A finding about the resource `name`. The kind's row supplies its check, severity and type of resource.
    pub(crate) fn new(kind: Kind, name: &str, problem: String) -> Finding {
        let (check, severity, resource) = kind.row();
        Finding {
            check,
            kind,
            severity,
            resource,
            name: name.to_owned(),
            problem,
            evidence: Vec::new(),
            fix: String::new(),
            settings: Vec::new(),
        }
    }

    pub(crate) fn critical_if(mut self, is_critical: bool) -> Finding {
        if is_critical {
            self.severity = Severity::Critical;
        }
        self
    }

    /// Adds the first few of these facts.
    pub(crate) fn evidence(mut self, facts: impl IntoIterator<Item = String>) -> Finding {
        self.evidence.extend(first_few(facts.into_iter().collect()));
        self
    }

    /// Sets the remedy, and the scopes and names of its settings.
    pub(crate) fn fix(
        mut self,
        fix: impl Into<String>,
        settings: &[(&'static str, &'static str)],
    ) -> Finding {
        self.fix = fix.into();
        self.settings.extend(
            settings
                .iter()
                .map(|&(scope, name)| Setting { scope, name }),
        );
        self
    }

    pub(crate) fn released(self) -> crate::Finding {
        crate::Finding {
            check: self.check,
            severity: self.severity,
            resource: self.resource,
            name: self.name,
            problem: self.problem,
            evidence: self.evidence,
            fix: self.fix,
            settings: self.settings,
        }
    }
}
