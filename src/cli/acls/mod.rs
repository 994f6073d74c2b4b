//! `millstream acls`: lists, adds, removes and explains ACLs.

mod change;
mod explain;

use crate::client::{Client, Connect};
use crate::failure::Failure;
use crate::output::{Out, Table};
use clap::{Args, Subcommand};
use millstream::metadata::Acl;
use millstream::security::{CLUSTER_NAME, Operation, Principal, ResourceType};
use millstream::wire::ErrorCode;
use millstream_client::internal::Outcome;
use serde_json::Value;
use std::fmt::Debug;

/// Lists, adds, removes and explains access control lists.
#[derive(Args)]
pub(super) struct Acls {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Lists all ACLs, or those that affect the given resources, prefixes and * included.
    List(List),
    /// Adds an ACL for each principal, host, operation and resource.
    #[command(alias = "create")]
    Add(change::Bindings),
    /// Removes exactly the ACLs that `add` creates with the same arguments.
    #[command(alias = "delete")]
    Remove(change::Bindings),
    /// Names the rule that allows or denies a principal an operation.
    Explain(explain::Explain),
}

impl Acls {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (mut client, mut out) = (Client::new(&self.connect), Out::new(self.connect.json));
        let result = match self.command {
            Command::List(list) => list.run(&mut client, &mut out),
            Command::Add(bindings) => bindings.add(&mut client, &mut out),
            Command::Remove(bindings) => bindings.remove(&mut client, &mut out),
            Command::Explain(explain) => explain.run(&mut client, &mut out),
        };
        result.and(out.flush())
    }
}

#[derive(Args)]
struct Resources {
    /// A topic; '*' is every topic.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A group.
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
    /// A transactional id.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token.
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// An owner of delegation tokens, such as User:alice.
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,
}

impl Resources {
    fn named(&self) -> Vec<(ResourceType, &str)> {
        let lists = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.delegation_token),
            (ResourceType::User, &self.user_principal),
        ];
        let named = lists.into_iter().flat_map(|(resource_type, names)| {
            names.iter().map(move |name| (resource_type, name.as_str()))
        });
        named
            .chain(
                self.cluster
                    .then_some((ResourceType::Cluster, CLUSTER_NAME)),
            )
            .collect()
    }

    fn required(&self) -> Result<Vec<(ResourceType, &str)>, Failure> {
        let named = self.named();
        if named.is_empty() {
            return Err(Failure::new("no resource is named")
                .advise("give --topic, --group, --transactional-id or --cluster"));
        }
        Ok(named)
    }
}

#[derive(Args)]
struct List {
    /// Only ACLs that affect this principal, those of User:* included.
    #[arg(long, value_parser = principal)]
    principal: Option<Principal>,
    #[command(flatten)]
    resources: Resources,
}

impl List {
    fn run(&self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let resources = self.resources.named();
        let mut acls = if resources.is_empty() {
            describe(client, None)?
        } else {
            Vec::new()
        };
        for resource in resources {
            acls.extend(describe(client, Some(resource))?);
        }
        if let Some(principal) = &self.principal {
            acls.retain(|acl| acl.principal == principal.as_str() || acl.principal == "User:*");
        }
        show(out, acls)
    }
}

/// All ACLs, or those that affect a resource.
fn describe(
    client: &mut Client,
    resource: Option<(ResourceType, &str)>,
) -> Result<Vec<Acl>, Failure> {
    let described = client.describe_acls(resource.map(|(kind, name)| (kind.code(), name)))?;
    let acls = check(described, "the ACLs")?.into_iter().map(|acl| Acl {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name,
        pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission: acl.permission,
    });
    Ok(acls.collect())
}

fn check<T>(outcome: Outcome<T>, subject: &str) -> Result<T, Failure> {
    let failure = || Failure::refused(subject, outcome.code, outcome.message.as_deref());
    match outcome.code {
        ErrorCode::NONE => Ok(outcome.value),
        ErrorCode::SECURITY_DISABLED => Err(failure().advise("set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on every node")),
        ErrorCode::UNSUPPORTED_VERSION => Err(failure().advise("raise it with `millstream cluster features upgrade`, or name single addresses")),
        _ => Err(failure()),
    }
}

fn show(out: &mut Out, mut acls: Vec<Acl>) -> Result<(), Failure> {
    acls.sort_by_cached_key(cells);
    acls.dedup();
    if out.json {
        return out.document(&acls.iter().map(to_json).collect());
    }
    if acls.is_empty() {
        return out.line("no ACLs");
    }
    let mut table = Table::new(&[
        "RESOURCE",
        "NAME",
        "PATTERN",
        "PRINCIPAL",
        "HOST",
        "OPERATION",
        "PERMISSION",
    ]);
    for acl in &acls {
        table.row(cells(acl));
    }
    out.table(&table)
}

fn cells(acl: &Acl) -> [String; 7] {
    fn name(value: Option<impl Debug>, code: i8) -> String {
        value.map_or(code.to_string(), |value| format!("{value:?}"))
    }
    [
        name(
            ResourceType::from_code(acl.resource_type),
            acl.resource_type,
        ),
        acl.resource_name.clone(),
        String::from(if acl.pattern_type == Acl::PREFIXED {
            "Prefixed"
        } else {
            "Literal"
        }),
        acl.principal.clone(),
        acl.host.clone(),
        name(Operation::from_code(acl.operation), acl.operation),
        String::from(if acl.permission == Acl::ALLOW {
            "Allow"
        } else {
            "Deny"
        }),
    ]
}

fn to_json(acl: &Acl) -> Value {
    let keys = [
        "resource_type",
        "resource_name",
        "pattern_type",
        "principal",
        "host",
        "operation",
        "permission",
    ];
    keys.into_iter().zip(cells(acl)).collect()
}

/// A name without a type is a user's.
fn principal(text: &str) -> Result<Principal, String> {
    let principal = Principal::parse(text).unwrap_or_else(|| Principal::user(text));
    if principal.name().is_empty() {
        return Err("the name is empty".into());
    }
    Ok(principal)
}

/// Accepts DescribeConfigs, describe-configs and DESCRIBE_CONFIGS.
fn operation(text: &str) -> Result<Operation, String> {
    let wanted = text.replace(['-', '_'], "");
    let mut known = Operation::VALUES.iter().copied();
    known
        .find(|operation| format!("{operation:?}").eq_ignore_ascii_case(&wanted))
        .ok_or_else(|| format!("expected one of {:?}", Operation::VALUES))
}

/// Rejects an operation that no request ever checks on this type of resource.
fn check_applies(operation: Operation, resource_type: ResourceType) -> Result<(), Failure> {
    let operations = resource_type.operations();
    if operations.contains(&operation)
        || (operation, resource_type) == (Operation::Delete, ResourceType::Cluster)
    {
        return Ok(());
    }
    Err(Failure::new(format!(
        "{operation:?} is not an operation on a {resource_type:?}"
    ))
    .advise(format!("give one of {operations:?}")))
}
