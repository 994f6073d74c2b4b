//! Finds the share groups and streams groups of a cluster, which only Apache Kafka's brokers serve.

use super::features::GROUP_FEATURES;
use crate::client::{Client, Connect, To, accepted};
use crate::failure::Failure;
use millstream::sorted::SortedSet;
use millstream::types::NodeId;
use millstream::wire::ApiKey;

const NAMED_MAX: usize = 10;
const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// A warning for each type of group that a migration would stop, and for each broker that cannot be asked.
pub(super) fn warnings(connect: &Connect, brokers: &[i32]) -> Vec<String> {
    let mut client = Client::new(connect);
    let mut warnings = Vec::new();
    for (_, api, kind) in GROUP_FEATURES {
        let mut groups = SortedSet::new();
        for broker in brokers {
            match list(&mut client, NodeId(*broker), api, kind) {
                Ok(listed) => groups.extend(listed),
                Err(failure) => warnings.push(format!(
                    "cannot list the {kind} groups of broker {broker}: {failure}"
                )),
            }
        }
        // A group whose coordinator has moved to a Millstream broker is not listed.
        if !groups.is_empty() {
            warnings.push(name_groups(kind, &groups));
        } else if kind == "share" && client.topic(SHARE_STATE_TOPIC, false).is_ok() {
            warnings.push(format!(
                "the cluster has had share groups ({SHARE_STATE_TOPIC} exists), which stop on Millstream brokers"
            ));
        }
    }
    warnings
}

fn list(
    client: &mut Client,
    broker: NodeId,
    api: ApiKey,
    kind: &str,
) -> Result<Vec<String>, Failure> {
    if !client.serves(To::Node(broker), api)? {
        return Ok(Vec::new());
    }
    let listed = client.list_groups(broker, &[], &[kind.into()])?;
    let groups = accepted(listed, "ListGroups")?.into_iter();
    let groups = groups.filter(|group| group.kind.eq_ignore_ascii_case(kind));
    Ok(groups.map(|group| group.id).collect())
}

fn name_groups(kind: &str, groups: &SortedSet<String>) -> String {
    let named: Vec<&str> = groups.iter().take(NAMED_MAX).map(String::as_str).collect();
    let mut warning = format!(
        "Millstream does not serve {kind} groups, so these stop if it replaces their brokers: {}",
        named.join(", ")
    );
    if groups.len() > NAMED_MAX {
        warning += &format!(" and {} more", groups.len() - NAMED_MAX);
    }
    warning
}
