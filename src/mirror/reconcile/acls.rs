//! Which ACLs a mirror creates and deletes. It copies those on its topics, its groups and all transactional ids, and
//! deletes only what its ledger lists. An ACL enters the ledger before it is created and leaves it after it is deleted,
//! so an interruption does not keep a revoked permission alive.

use super::ledger::{Changes, Ledger};
use millstream_client::internal::AclBinding;
use millstream_formats::internal::ColdCollect;
use millstream_model::mutation::bug::Bug;
use std::collections::BTreeSet;

/// Kafka's resource types, pattern types and permission types.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const TRANSACTIONAL_ID: i8 = 5;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;

/// The resources of this cluster.
pub struct Scope<'a> {
    pub mirrored_topics: BTreeSet<&'a str>,
    /// Without the brokers' internal topics.
    pub other_topics: Vec<&'a str>,
    /// Whether a group is selected. `None` if the mirror copies no groups.
    pub groups: Option<&'a dyn Fn(&str) -> bool>,
}

#[derive(Debug)]
pub enum Step {
    Store(Changes),
    Create(Vec<AclBinding>),
    Delete(Vec<AclBinding>),
}

pub struct Plan {
    /// Each may begin only after the one before it has succeeded.
    pub steps: [Step; 4],
    /// The ACLs on mirrored resources that the mirror would delete or narrow if it had created them.
    pub kept: Vec<AclBinding>,
}

pub fn plan(
    scope: &Scope<'_>,
    source: &BTreeSet<AclBinding>,
    local: &BTreeSet<AclBinding>,
    mut ledger: Ledger,
) -> Plan {
    let selected = source.iter().filter(|acl| scope.selects(acl));
    let wanted: BTreeSet<AclBinding> = selected.flat_map(|acl| scope.narrow(acl)).cold_collect();
    // No Allow takes effect before the Deny that limits it, or outlives it.
    let (denies, allows) = by_permission(wanted.difference(local));
    let missing = [denies, allows].concat();
    let mut created = ledger.created_acls();
    created.retain(|acl| local.contains(acl));
    created.extend(missing.iter().cloned());
    if Bug::SharedAclClaimed.is_planted() {
        created.extend(wanted.iter().cloned());
    }
    let claim = ledger.set_created_acls(&created);
    // A Deny that has come to cover one of this cluster's own topics may be all that protects it.
    let is_protective = |acl: &AclBinding| acl.permission == DENY && source.contains(acl);
    let unwanted = local
        .difference(&wanted)
        .filter(|acl| scope.selects(acl) && !is_protective(acl));
    let (revoked, kept): (Vec<_>, Vec<_>) = unwanted.partition(|acl| created.remove(*acl));
    let (denies, allows) = by_permission(revoked.into_iter());
    Plan {
        steps: [
            Step::Store(claim),
            Step::Create(missing),
            Step::Delete([allows, denies].concat()),
            Step::Store(ledger.set_created_acls(&created)),
        ],
        kept: kept.into_iter().cloned().collect(),
    }
}

fn by_permission<'a>(
    acls: impl Iterator<Item = &'a AclBinding>,
) -> (Vec<AclBinding>, Vec<AclBinding>) {
    acls.cloned().partition(|acl| acl.permission == DENY)
}

impl Scope<'_> {
    fn selects(&self, acl: &AclBinding) -> bool {
        let name = acl.resource_name.as_str();
        match (acl.resource_type, acl.pattern_type) {
            (TOPIC, LITERAL) => name == "*" || self.mirrored_topics.contains(name),
            (TOPIC, PREFIXED) => self.mirrored_topics.iter().any(|it| it.starts_with(name)),
            (GROUP, LITERAL) => self
                .groups
                .is_some_and(|selects| name == "*" || selects(name)),
            (GROUP, PREFIXED) => self.groups.is_some(),
            (TRANSACTIONAL_ID, LITERAL | PREFIXED) => true,
            _ => false,
        }
    }

    /// An ACL that also covers one of this cluster's own topics is replaced by one for each mirrored topic that it covers.
    fn narrow(&self, acl: &AclBinding) -> Vec<AclBinding> {
        let covers = |topic: &&str| match (acl.resource_type, acl.pattern_type) {
            (TOPIC, PREFIXED) => topic.starts_with(&acl.resource_name),
            (TOPIC, _) => acl.resource_name == "*",
            _ => false,
        };
        if !self.other_topics.iter().any(covers) {
            return vec![acl.clone()];
        }
        let literal = |topic: &str| AclBinding {
            resource_name: topic.to_owned(),
            pattern_type: LITERAL,
            ..acl.clone()
        };
        self.mirrored_topics
            .iter()
            .copied()
            .filter(covers)
            .map(literal)
            .collect()
    }
}
