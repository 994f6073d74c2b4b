//! Who may do what, by the cluster's ACLs.
//!
//! `TOPIC-key` and `TOPIC-value` belong to their topic. Other subjects are shared: serializers register imported files
//! and record names under them, so every producer may add to them and every client may read them. What affects all
//! subjects needs AlterConfigs on the cluster.
//!
//! `TOPIC-RECORD` cannot be told from a shared name with a hyphen, so it needs no right on the topic. Only an explicit
//! Deny on the topic protects it, and only from new versions: the user's own schemas may reference the existing ones.

use super::Context;
use crate::failure::{Code, Failure, Result};
use crate::host::{Operation, Resource};
use std::collections::BTreeSet;

fn topic_of(subject: &str) -> Option<&str> {
    let topic = subject
        .strip_suffix("-value")
        .or_else(|| subject.strip_suffix("-key"))?;
    is_topic_name(topic).then_some(topic)
}

/// The topic under TopicRecordNameStrategy. Avro's and Protobuf's names have no hyphen, but those of imported files may.
fn topic_of_record(subject: &str) -> Option<&str> {
    let (topic, record) = subject.rsplit_once('-')?;
    let is_file = [".proto", ".json", ".avsc"]
        .iter()
        .any(|it| record.ends_with(it));
    (is_topic_name(topic) && !is_file).then_some(topic)
}

fn is_topic_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    !name.is_empty() && name.bytes().all(is_legal)
}

impl Context<'_> {
    fn is_administrator(&self) -> bool {
        self.caller.may(Operation::AlterConfigs, Resource::Cluster)
    }

    fn may(&self, operation: Operation, subject: &str) -> bool {
        let on_any_topic = |operation| self.caller.may(operation, Resource::AnyTopic);
        if let Some(topic) = topic_of(subject) {
            return self.caller.may(operation, Resource::Topic(topic));
        }
        let may_write = || on_any_topic(Operation::Write) || self.is_administrator();
        match operation {
            Operation::Describe | Operation::Read => *self
                .may_read_shared
                .get_or_init(|| on_any_topic(Operation::Read) || may_write()),
            Operation::Write => may_write(),
            Operation::Delete | Operation::AlterConfigs => self.is_administrator(),
        }
    }

    pub fn may_read(&self, subject: &str) -> bool {
        self.may(Operation::Describe, subject)
    }

    /// Whether one of these versions is readable. It also is if a readable one references it, because clients need both.
    pub fn may_read_any<'s>(&'s self, mut open: Vec<(&'s str, i32)>) -> bool {
        let mut seen = BTreeSet::new();
        while let Some((subject, number)) = open.pop() {
            if self.may_read(subject) {
                return true;
            }
            let referrers = self.state.referrers(subject, number);
            let referrers = referrers.map(|(subject, version)| (subject, version.number));
            open.extend(referrers.filter(|place| seen.insert(*place)));
        }
        false
    }

    pub fn require(&self, operation: Operation, subject: &str) -> Result<()> {
        if self.may(operation, subject) {
            return Ok(());
        }
        let needed = match (topic_of(subject), operation) {
            (Some(topic), _) => format!("{operation:?} on the topic {topic}"),
            (None, Operation::Describe | Operation::Read) => "Read or Write on some topic".into(),
            (None, Operation::Write) => "Write on some topic".into(),
            (None, _) => "AlterConfigs on the cluster".into(),
        };
        Err(self.denial(&format!("subject '{subject}'"), &needed))
    }

    /// What a new version needs besides Write on the subject.
    pub(super) fn require_new_version(&self, subject: &str) -> Result<()> {
        match topic_of_record(subject) {
            Some(topic) if self.caller.is_denied_write(topic) && !self.is_administrator() => {
                let purpose = format!("a new version of subject '{subject}'");
                Err(self.denial(&purpose, &format!("Write on the topic {topic}")))
            }
            _ => Ok(()),
        }
    }

    pub fn require_version(&self, subject: &str, number: i32) -> Result<()> {
        match self.may_read_any(vec![(subject, number)]) {
            true => Ok(()),
            false => self.require(Operation::Describe, subject),
        }
    }

    pub(super) fn require_administrator(&self, purpose: &str) -> Result<()> {
        match self.is_administrator() {
            true => Ok(()),
            false => Err(self.denial(purpose, "AlterConfigs on the cluster")),
        }
    }

    pub(super) fn require_settings(&self, subject: Option<&str>) -> Result<()> {
        match subject {
            Some(subject) => self.require(Operation::AlterConfigs, subject),
            None => self.require_administrator("the global settings"),
        }
    }

    pub fn denial(&self, purpose: &str, needed: &str) -> Failure {
        Code::Forbidden.because(format!(
            "{} needs {needed} for {purpose}",
            self.caller.name()
        ))
    }
}
