//! A finding, and how each tool presents it.

use crate::report::{Check, Setting, Severity};
use crate::rules::{Kind, Tool};
use crate::text::first_few;
use serde::Serialize;
use serde_json::{Value, json};

/// A mistake, its evidence and its remedy.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// Its general category.
    pub check: Check,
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
    #[serde(skip)]
    summary: Option<String>,
    #[serde(skip)]
    details: Option<Value>,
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
            summary: None,
            details: None,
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

    /// A finding that one clause in lower case states in full, such as `broker 3 is down`.
    pub(crate) fn stating(kind: Kind, name: &str, clause: String) -> Finding {
        let mut problem = format!("{clause}.");
        if let Some(initial) = problem.get_mut(..1) {
            initial.make_ascii_uppercase();
        }
        Finding::new(kind, name, problem).summarized(clause)
    }

    /// Sets the text of [`Finding::summary`].
    pub(crate) fn summarized(mut self, summary: String) -> Finding {
        self.summary = Some(summary);
        self
    }

    /// Sets the members of [`Finding::details`].
    pub(crate) fn detailed(mut self, details: Value) -> Finding {
        self.details = Some(details);
        self
    }

    /// The name of its kind in this tool's output.
    pub fn kind_in(&self, tool: Tool) -> Option<&'static str> {
        self.kind.name_in(tool)
    }

    /// The finding on one line. By default that is the problem, the first fact and the remedy.
    pub fn summary(&self) -> String {
        self.summary.clone().unwrap_or_else(|| {
            let mut line = self.problem.trim_end_matches('.').to_owned();
            if let Some(initial) = line.get_mut(..1) {
                initial.make_ascii_lowercase();
            }
            if let Some(fact) = self.evidence.first() {
                line += &format!(" ({fact})");
            }
            format!("{line}. {}", self.fix)
        })
    }

    /// An object with the facts for programs. By default it has the evidence.
    pub fn details(&self) -> Value {
        (self.details.clone()).unwrap_or_else(|| json!({"evidence": self.evidence}))
    }

    /// How many partitions its details list.
    pub fn partition_count(&self) -> usize {
        let listed = (self.details.as_ref()).and_then(|it| it["partitions"].as_array());
        listed.map_or(0, Vec::len)
    }
}
