//! SCRAM users and ACLs.

use super::{Context, Output, Paging, Result, parse};
use millstream::wire::ErrorCode;
use serde::Deserialize;
use serde_json::{Value, json};

/// Kafka's names, by their codes.
const MECHANISMS: &str = "Unknown SCRAM-SHA-256 SCRAM-SHA-512";
const RESOURCE_TYPES: &str = "Unknown Any Topic Group Cluster TransactionalId DelegationToken User";
const PATTERN_TYPES: &str = "Unknown Any Match Literal Prefixed";
const PERMISSIONS: &str = "Unknown Any Deny Allow";
const OPERATIONS: &str = "Unknown Any All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs \
    AlterConfigs IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit";

#[derive(Deserialize)]
struct Request {
    #[serde(default)]
    paging: Paging,
}

pub fn users(context: &Context, body: &[u8]) -> Result<Output> {
    let Request { paging } = parse(body)?;
    let client = &context.viewer.client;
    let described = client.query_own(|admin| admin.describe_users(&[]))?;
    let mut users = described.check("list the users")?;
    users.retain(|(user, _)| paging.matches(user));
    users.sort_by(|a, b| a.0.cmp(&b.0));
    let document = paging.select(users).document(|(user, credentials)| {
        let credentials = credentials.value.iter();
        let credentials =
            credentials.map(|info| json!([name(MECHANISMS, info.mechanism), info.iterations]));
        json!({ "name": user, "credentials": credentials.collect::<Value>() })
    });
    Ok(document.into())
}

pub fn acls(context: &Context, body: &[u8]) -> Result<Output> {
    let Request { paging } = parse(body)?;
    let client = &context.viewer.client;
    let described = client.query_own(|admin| admin.describe_acls(None))?;
    let is_enforced = described.code != ErrorCode::SECURITY_DISABLED;
    let acls = match is_enforced {
        true => described.check("list the ACLs")?,
        false => Vec::new(),
    };
    let mut acls: Vec<_> = acls
        .iter()
        .filter(|acl| paging.matches(&acl.principal) || paging.matches(&acl.resource_name))
        .collect();
    acls.sort_by_key(|&acl| {
        (
            &acl.principal,
            acl.resource_type,
            &acl.resource_name,
            acl.operation,
        )
    });
    let mut document = paging.select(acls).document(|acl| {
        json!({
            "principal": acl.principal,
            "permission": name(PERMISSIONS, acl.permission),
            "operation": name(OPERATIONS, acl.operation),
            "resource_type": name(RESOURCE_TYPES, acl.resource_type),
            "resource": acl.resource_name,
            "pattern": name(PATTERN_TYPES, acl.pattern_type),
            "host": acl.host,
        })
    });
    document["enforced"] = is_enforced.into();
    Ok(document.into())
}

fn name(names: &'static str, code: i8) -> &'static str {
    let found = usize::try_from(code)
        .ok()
        .and_then(|code| names.split(' ').nth(code));
    found.unwrap_or("Unknown")
}
