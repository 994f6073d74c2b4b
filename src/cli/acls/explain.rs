//! `acls explain`: runs the broker's authorizer on the cluster's ACLs and one broker's settings.

use super::{Resources, check_applies, describe, operation, principal, to_json};
use crate::client::{Client, To};
use crate::failure::Failure;
use crate::output::Out;
use clap::Args;
use millstream::metadata::{Acl, AclIndex, Resource};
use millstream::security::{Authorizer, CLUSTER_NAME, Operation, Principal, ResourceType, Rule};
use millstream::types::Uuid;
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr};

const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

#[derive(Args)]
pub(super) struct Explain {
    /// The principal: alice, or User:alice.
    #[arg(value_parser = principal)]
    principal: Principal,
    /// The operation, such as read, write or describe-configs.
    #[arg(value_parser = operation)]
    operation: Operation,
    /// The client's IP address. Without it, only ACLs for every host apply.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    #[command(flatten)]
    resources: Resources,
}

impl Explain {
    pub(super) fn run(&self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let [(resource_type, name)] = self.resources.required()?[..] else {
            return Err(Failure::new("several resources are named").advise("explain one at a time"));
        };
        let (principal, operation) = (&self.principal, self.operation);
        check_applies(operation, resource_type)?;
        let mut described = describe(client, Some((resource_type, name)))?;
        let cluster_suffices = resource_type == ResourceType::Topic
            && matches!(operation, Operation::Create | Operation::Delete);
        if cluster_suffices {
            described.extend(describe(
                client,
                Some((ResourceType::Cluster, CLUSTER_NAME)),
            )?);
        }
        let mut acls = AclIndex::default();
        for (id, acl) in (0u128..).zip(described) {
            acls.insert(Uuid(id.to_be_bytes()), acl);
        }
        let mut notes = Vec::new();
        let [super_users, allow_everyone] = settings(client, &mut notes)?;
        let super_users: Vec<String> = super_users
            .split(';')
            .map(|user| user.trim().to_owned())
            .collect();
        let authorizer = Authorizer {
            acls: &acls,
            super_users: &super_users,
            allow_if_no_acl: allow_everyone.trim().eq_ignore_ascii_case("true"),
            principal,
            address: self.host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        };
        let mut rule = authorizer.decide(operation, resource_type, name);
        if cluster_suffices && !rule.allows() {
            let on_cluster = authorizer.decide(operation, ResourceType::Cluster, CLUSTER_NAME);
            if on_cluster.allows() {
                notes.push(format!(
                    "the reason is that of {operation:?} on the cluster, which overrides the topic's: {rule}"
                ));
                rule = on_cluster;
            }
        }
        if operation == Operation::IdempotentWrite && !rule.allows() {
            notes.push("Write on any topic also allows a client to get a producer id".to_owned());
        }
        let depends_on_host = |acl: &Acl| {
            acl.host != Acl::WILDCARD
                && [principal.as_str(), "User:*"].contains(&acl.principal.as_str())
        };
        if self.host.is_none() && rule != Rule::SuperUser && acls.values().any(depends_on_host) {
            notes.push("some ACLs apply only to certain hosts: give --host".to_owned());
        }
        if out.json {
            let acl = match rule {
                Rule::Acl(acl) => Some(to_json(acl)),
                _ => None,
            };
            return out.document(&json!({ "allowed": rule.allows(), "reason": rule.to_string(), "acl": acl, "notes": notes }));
        }
        let verdict = if rule.allows() { "allowed" } else { "denied" };
        out.line(format!(
            "{principal} is {verdict} {operation:?} on {resource_type:?} {name:?}"
        ))?;
        out.line(format!("reason: {rule}"))?;
        notes
            .iter()
            .try_for_each(|note| out.line(format!("note: {note}")))
    }
}

/// The authorizer's settings on the first broker. Apache Kafka hides their values.
fn settings(client: &mut Client, notes: &mut Vec<String>) -> Result<[String; 2], Failure> {
    let broker = client
        .brokers()?
        .first()
        .copied()
        .ok_or_else(|| Failure::new("the cluster has no live broker"))?;
    let keys = [SUPER_USERS, ALLOW_EVERYONE];
    let (to, names) = (To::Node(broker), [broker.to_string()]);
    let mut described = client.describe_configs(
        to,
        Resource::BROKER,
        &names,
        Some(&keys),
        Default::default(),
    )?;
    let configs = described.pop().and_then(|(_, result)| result.ok());
    Ok(keys.map(|name| {
        let value = configs.as_ref().and_then(|configs| {
            match configs.iter().find(|config| config.name == name) {
                Some(config) => config.value.as_deref(),
                None => Some(""),
            }
        });
        if value.is_none() {
            notes.push(format!(
                "broker {broker} does not reveal {name}, which is assumed to be unset"
            ));
        }
        value.unwrap_or_default().to_owned()
    }))
}
