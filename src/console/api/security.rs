//! SCRAM users and ACLs.

use super::{Context, Output, Paging, Result, parse};
use crate::kafka::check;
use millstream::wire::{
    DescribeAclsRequest, DescribeAclsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ErrorCode,
};
use millstream_client::NEWEST;
use serde::Deserialize;
use serde_json::{Value, json};

/// Kafka's names, by their codes.
const MECHANISMS: &str = "Unknown SCRAM-SHA-256 SCRAM-SHA-512";
const RESOURCE_TYPES: &str = "Unknown Any Topic Group Cluster TransactionalId DelegationToken User";
const PATTERN_TYPES: &str = "Unknown Any Match Literal Prefixed";
const PERMISSIONS: &str = "Unknown Any Deny Allow";
const OPERATIONS: &str = "Unknown Any All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs \
    AlterConfigs IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit";
const ANY: i8 = 1;

#[derive(Deserialize)]
struct Request {
    #[serde(default)]
    paging: Paging,
}

pub fn users(context: &Context, body: &[u8]) -> Result<Output> {
    let Request { paging } = parse(body)?;
    let request = DescribeUserScramCredentialsRequest { users: None };
    let client = &context.viewer.client;
    let reply = client.query_own(|admin| admin.call(None, &request, NEWEST))?;
    let response: DescribeUserScramCredentialsResponse = reply.body()?;
    check(
        "list the users",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    let mut users = response.results;
    users.retain(|user| paging.matches(&user.user));
    users.sort_by(|a, b| a.user.cmp(&b.user));
    let document = paging.select(users).document(|user| {
        let credentials = user.credential_infos.iter();
        let credentials =
            credentials.map(|info| json!([name(MECHANISMS, info.mechanism), info.iterations]));
        json!({ "name": user.user, "credentials": credentials.collect::<Value>() })
    });
    Ok(document.into())
}

pub fn acls(context: &Context, body: &[u8]) -> Result<Output> {
    let Request { paging } = parse(body)?;
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let client = &context.viewer.client;
    let reply = client.query_own(|admin| admin.call(None, &request, NEWEST))?;
    let response: DescribeAclsResponse = reply.body()?;
    let is_enforced = response.error_code != ErrorCode::SECURITY_DISABLED;
    if is_enforced {
        check(
            "list the ACLs",
            response.error_code,
            response.error_message.as_deref(),
        )?;
    }
    let resources = response.resources.iter();
    let mut acls: Vec<_> = resources
        .flat_map(|resource| resource.acls.iter().map(move |acl| (acl, resource)))
        .filter(|(acl, resource)| {
            paging.matches(&acl.principal) || paging.matches(&resource.resource_name)
        })
        .collect();
    acls.sort_by_key(|&(acl, resource)| {
        (
            &acl.principal,
            resource.resource_type,
            &resource.resource_name,
            acl.operation,
        )
    });
    let mut document = paging.select(acls).document(|(acl, resource)| {
        json!({
            "principal": acl.principal,
            "permission": name(PERMISSIONS, acl.permission_type),
            "operation": name(OPERATIONS, acl.operation),
            "resource_type": name(RESOURCE_TYPES, resource.resource_type),
            "resource": resource.resource_name,
            "pattern": name(PATTERN_TYPES, resource.pattern_type),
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
