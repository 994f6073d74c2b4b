//! What a mirror has done that neither cluster shows, in the dynamic defaults `millstream.mirror.NAME.ledger.*`.
//! Millstream 0.1.4 ignores them, and a mirror that it has stored begins with an empty ledger.

use millstream_client::internal::{
    AclBinding, MirrorDefinition, MirrorTopic, mirror_key, mirror_topic,
};
use millstream_formats::batch::crc32c;
use millstream_model::mutation::bug::Bug;
use std::collections::{BTreeMap, BTreeSet};

/// Settings by their whole names. One without a value is deleted.
pub type Changes = Vec<(String, Option<String>)>;

/// The mirror began as a failback. `mirror resume` of Millstream 0.1.4 removes that from the definition.
const FAILBACK: &str = "failback";
/// A cutover was abandoned, and may have opened some topics.
const REOPENED: &str = "reopened";
/// A failback has replaced this cluster's earlier offsets in the topics whose `since.ms` is at most this.
const OFFSETS_SINCE_MS: &str = "offsets.since.ms";
/// The groups that may skip records, one per line. A failover reports them when the source can no longer be asked.
const ENDANGERED: &str = "endangered";
/// With a bucket's number: ACLs that the mirror has created, one JSON array per line.
const ACLS: &str = "acls.";
/// A changed ACL rewrites only its bucket. Together they hold about 100,000 ACLs.
const ACL_BUCKETS: u32 = 256;
/// Kafka's longest value of a setting.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

#[derive(Clone, Debug)]
pub struct Ledger {
    mirror: String,
    entries: BTreeMap<String, String>,
}

fn key(mirror: &str, entry: &str) -> String {
    mirror_key::of(mirror, &format!("ledger.{entry}"))
}

/// The entry that ends a failback's adoption of topics.
pub(super) fn reopened(mirror: &str) -> (String, Option<String>) {
    (key(mirror, REOPENED), Some("true".into()))
}

impl Ledger {
    /// Reads it from the cluster's dynamic defaults.
    pub fn read(mirror: &str, settings: &BTreeMap<String, String>) -> Ledger {
        let prefix = key(mirror, "");
        let entries = settings.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix(&prefix)?.to_owned(), value.clone()))
        });
        Ledger {
            mirror: mirror.to_owned(),
            entries: entries.collect(),
        }
    }

    /// The whole names of its settings.
    pub fn keys(&self) -> Vec<String> {
        Vec::from_iter(self.entries.keys().map(|entry| key(&self.mirror, entry)))
    }

    /// Whether the topics may have records that only this cluster has.
    pub fn is_failback(&self, definition: &MirrorDefinition) -> bool {
        definition.failback
            || self.entries.contains_key(FAILBACK) && !Bug::ReopenDropsFailback.is_planted()
    }

    /// What has to be stored before a topic is adopted.
    pub fn record_failback(&self, definition: &MirrorDefinition) -> Changes {
        let is_missing = definition.failback && !self.entries.contains_key(FAILBACK);
        Vec::from_iter(is_missing.then(|| (key(&self.mirror, FAILBACK), Some("true".into()))))
    }

    /// Whether an existing topic may be taken over. That would truncate one that a cutover has opened.
    pub fn may_adopt(&self, definition: &MirrorDefinition) -> bool {
        definition.failback && !self.entries.contains_key(REOPENED)
    }

    /// The topics in which this cluster's offsets may predate a failback, and what to store once they are replaced. The
    /// output of what a group had read here may be among the diverged records, so even a lower offset replaces them.
    pub fn superseded_offsets(
        &self,
        definition: &MirrorDefinition,
        topics: &[MirrorTopic],
    ) -> (BTreeSet<String>, Changes) {
        let parse = |text: Option<&String>| text?.parse::<i64>().ok();
        let replaced_ms = parse(self.entries.get(OFFSETS_SINCE_MS));
        let (mut names, mut newest_ms) = (BTreeSet::new(), None);
        for topic in topics.iter().filter(|_| self.is_failback(definition)) {
            let since_ms = parse(topic.settings.get(mirror_topic::SINCE_MS));
            if since_ms.is_none() || since_ms > replaced_ms {
                names.insert(topic.name.clone());
                newest_ms = newest_ms.max(since_ms);
            }
        }
        let change =
            newest_ms.map(|ms| (key(&self.mirror, OFFSETS_SINCE_MS), Some(ms.to_string())));
        (names, Vec::from_iter(change))
    }

    /// What a coordinator has last stored with [`Ledger::record_endangered_groups`].
    pub(crate) fn endangered_groups(&self) -> Vec<String> {
        let lines = self.entries.get(ENDANGERED).map_or("", String::as_str);
        Vec::from_iter(lines.lines().map(str::to_owned))
    }

    /// What has to be stored so that these warnings outlast their coordinator.
    pub(crate) fn record_endangered_groups(&self, warnings: &[String]) -> Changes {
        let lines = warnings.join("\n");
        let lines = String::from_iter(lines.chars().take(VALUE_BYTES_MAX / size_of::<char>()));
        let value = (!lines.is_empty()).then(|| lines.trim_end().to_owned());
        let has_changed = value.as_ref() != self.entries.get(ENDANGERED);
        Vec::from_iter(has_changed.then(|| (key(&self.mirror, ENDANGERED), value)))
    }

    /// The ACLs that the mirror has created, or is about to.
    pub fn created_acls(&self) -> BTreeSet<AclBinding> {
        let buckets = self
            .entries
            .iter()
            .filter(|(entry, _)| entry.starts_with(ACLS));
        buckets
            .flat_map(|(_, lines)| lines.lines().filter_map(decode))
            .collect()
    }

    /// Replaces them, and returns what has to be stored. An ACL that does not fit counts as the cluster's own.
    pub(super) fn set_created_acls(&mut self, acls: &BTreeSet<AclBinding>) -> Changes {
        let mut entries = self.entries.clone();
        entries.retain(|entry, _| !entry.starts_with(ACLS));
        for line in acls.iter().map(encode) {
            let bucket = crc32c(line.as_bytes()) % ACL_BUCKETS;
            let lines = entries.entry(format!("{ACLS}{bucket}")).or_default();
            if lines.len() + line.len() < VALUE_BYTES_MAX {
                lines.extend((!lines.is_empty()).then_some('\n'));
                lines.push_str(&line);
            }
        }
        let before = std::mem::replace(&mut self.entries, entries);
        let all = BTreeSet::from_iter(before.keys().chain(self.entries.keys())).into_iter();
        let changed = all.filter(|entry| before.get(*entry) != self.entries.get(*entry));
        Vec::from_iter(
            changed.map(|entry| (key(&self.mirror, entry), self.entries.get(entry).cloned())),
        )
    }
}

fn encode(acl: &AclBinding) -> String {
    let fields = (
        acl.resource_type,
        &acl.resource_name,
        acl.pattern_type,
        &acl.principal,
        &acl.host,
        acl.operation,
        acl.permission,
    );
    serde_json::to_string(&fields).expect("it has only strings and numbers")
}

fn decode(line: &str) -> Option<AclBinding> {
    let (resource_type, resource_name, pattern_type, principal, host, operation, permission) =
        serde_json::from_str(line).ok()?;
    Some(AclBinding {
        resource_type,
        resource_name,
        pattern_type,
        principal,
        host,
        operation,
        permission,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_acls_round_trip_and_a_change_rewrites_one_bucket() {
        let acl = |number| decode(&format!(r#"[2,"t\n{number}",3,"User:\"a","*",3,3]"#)).unwrap();
        let mut acls = BTreeSet::from_iter((0..2000).map(acl));
        let changes = Ledger::read("m", &BTreeMap::new()).set_created_acls(&acls);
        let stored = BTreeMap::from_iter(
            changes
                .into_iter()
                .map(|(key, value)| (key, value.unwrap())),
        );
        let mut ledger = Ledger::read("m", &stored);
        assert_eq!(ledger.created_acls(), acls);
        assert!(Ledger::read("m2", &stored).created_acls().is_empty());
        acls.pop_first();
        assert_eq!(ledger.set_created_acls(&acls).len(), 1);
    }
}
