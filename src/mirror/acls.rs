//! On request, the source's ACLs on mirrored topics, on the groups whose offsets follow, and on transactional ids follow.
//!
//! An ACL is deleted here when it disappears at the source, and when only this cluster has it on a mirrored topic's own
//! name. Nothing tells a copied ACL from one of this cluster's, so other ones stay if no coordinator saw them go.

use crate::Result;
use crate::link::Link;
use crate::timer::Timer;
use millstream_client::internal::{AclBinding, MirrorTopic};
use millstream_formats::internal::ColdCollect;
use std::collections::BTreeSet;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
const ACLS_PER_REQUEST: usize = 1000;

/// Kafka's resource types and pattern types.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const TRANSACTIONAL_ID: i8 = 5;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

#[derive(Default)]
pub(crate) struct Acls {
    pub(crate) timer: Timer,
    /// Those that the source had in the last round.
    copied: BTreeSet<AclBinding>,
}

impl Acls {
    pub(crate) fn follow(&mut self, link: &mut Link) -> Result<()> {
        if !link.definition.acls || !self.timer.is_due() {
            return Ok(());
        }
        self.copy(link)
            .map_err(|why| format!("ACLs do not follow: {why}"))?;
        self.timer.restart(INTERVAL);
        Ok(())
    }

    fn copy(&mut self, link: &mut Link) -> Result<()> {
        let all = link
            .source
            .call(|admin| admin.describe_acls(None)?.check("describe the ACLs"))?;
        let wanted: BTreeSet<AclBinding> = all
            .into_iter()
            .filter(|acl| is_selected(link, acl))
            .flat_map(|acl| narrowed(link, acl))
            .cold_collect();
        let here = link
            .local
            .call(|admin| admin.describe_acls(None)?.check("describe the ACLs"))?;
        let here = BTreeSet::from_iter(here);
        let missing = Vec::from_iter(wanted.difference(&here).cloned());
        for acls in missing.chunks(ACLS_PER_REQUEST) {
            link.local.call(|admin| {
                admin
                    .create_acls(acls)?
                    .into_iter()
                    .try_for_each(|it| it.check("create an ACL"))
            })?;
        }
        let is_of_copy = |acl: &AclBinding| {
            let topic = link
                .topic(&acl.resource_name)
                .filter(|topic| link.original(topic).is_ok());
            (acl.resource_type, acl.pattern_type) == (TOPIC, LITERAL) && topic.is_some()
        };
        let revoked = here
            .difference(&wanted)
            .filter(|acl| is_of_copy(acl) || self.copied.contains(acl) && is_selected(link, acl));
        for acls in Vec::from_iter(revoked.cloned()).chunks(ACLS_PER_REQUEST) {
            link.local.call(|admin| {
                admin
                    .delete_acls(acls)?
                    .into_iter()
                    .try_for_each(|it| it.check("delete an ACL").map(drop))
            })?;
        }
        self.copied = wanted;
        Ok(())
    }
}

/// An ACL that also covers one of this cluster's own topics is replaced by one for each mirrored topic that it covers.
fn narrowed(link: &Link, acl: AclBinding) -> Vec<AclBinding> {
    let covers = |topic: &str| match (acl.resource_type, acl.pattern_type) {
        (TOPIC, PREFIXED) => topic.starts_with(&acl.resource_name),
        (TOPIC, _) => acl.resource_name == "*",
        _ => false,
    };
    let mut topics = link.local.topics.values();
    if !topics
        .any(|it| covers(&it.name) && !it.holds_broker_state() && link.topic(&it.name).is_none())
    {
        return vec![acl];
    }
    let covered = link.topics.iter().filter(|it| covers(&it.name));
    let literal = |topic: &MirrorTopic| AclBinding {
        resource_name: topic.name.clone(),
        pattern_type: LITERAL,
        ..acl.clone()
    };
    covered.map(literal).collect()
}

fn is_selected(link: &Link, acl: &AclBinding) -> bool {
    let name = acl.resource_name.as_str();
    match (acl.resource_type, acl.pattern_type) {
        (TOPIC, LITERAL) => name == "*" || link.topic(name).is_some(),
        (TOPIC, PREFIXED) => link.topics.iter().any(|topic| topic.name.starts_with(name)),
        (GROUP, _) if link.definition.groups.is_empty() => false,
        (GROUP, LITERAL) => name == "*" || link.groups.is_match(name),
        (GROUP, PREFIXED) | (TRANSACTIONAL_ID, LITERAL | PREFIXED) => true,
        _ => false,
    }
}
