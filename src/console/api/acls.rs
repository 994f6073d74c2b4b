//! ACLs: the list, and adding and deleting bindings.

use super::{Context, Failure, Output, Paging, Result, confirm, parse, refuse};
use millstream::metadata::Acl;
use millstream::security::{Operation, Principal, ResourceType, host_address};
use millstream::wire::ErrorCode;
use millstream_client::internal::AclBinding;
use millstream_doctor::internal::mistakes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt;

/// Kafka's names, by their codes.
const RESOURCE_TYPES: &str = "Unknown Any Topic Group Cluster TransactionalId DelegationToken User";
const PATTERN_TYPES: &str = "Unknown Any Match Literal Prefixed";
const PERMISSIONS: &str = "Unknown Any Deny Allow";
const OPERATIONS: &str = "Unknown Any All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs \
    AlterConfigs IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit";

/// A binding as the pages have it.
#[derive(Serialize, Deserialize)]
struct Rule {
    principal: String,
    permission: String,
    operation: String,
    resource_type: String,
    resource: String,
    pattern: String,
    host: String,
}

pub fn list(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        #[serde(default)]
        paging: Paging,
        /// Only the ACLs that affect this user.
        user: Option<String>,
    }

    let Request { paging, user } = parse(body)?;
    let affects_user = |acl: &&AclBinding| {
        let named = acl.principal.strip_prefix("User:");
        user.is_none() || named == user.as_deref() || named == Some(Acl::WILDCARD)
    };
    let client = &context.viewer.client;
    let described = client.query_own(|admin| admin.describe_acls(None))?;
    let is_enforced = described.code != ErrorCode::SECURITY_DISABLED;
    let acls = match is_enforced {
        true => described.check("list the ACLs")?,
        false => Vec::new(),
    };
    let mut acls: Vec<_> = acls
        .iter()
        .filter(affects_user)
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
    let mut document = paging.select(acls).document(|acl| json!(Rule::of(acl)));
    document["enforced"] = is_enforced.into();
    let operations = ResourceType::VALUES.iter().map(|kind| {
        let operations = kind.operations().iter().chain([&Operation::All]);
        let names: Vec<&str> = operations.map(|it| name(OPERATIONS, it.code())).collect();
        json!([name(RESOURCE_TYPES, kind.code()), names])
    });
    document["operations"] = operations.collect::<Value>();
    Ok(document.into())
}

pub fn add(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        acls: Vec<Rule>,
    }

    let Request { mut acls } = parse(body)?;
    if acls.is_empty() {
        return Err(Failure::invalid("Choose at least one operation."));
    }
    acls.iter_mut().try_for_each(Rule::normalize)?;
    let bindings: Vec<AclBinding> = acls.iter().map(Rule::binding).collect::<Result<_>>()?;
    let results = context.admin().create_acls(&bindings)?;
    for (rule, _) in acls
        .iter()
        .zip(&results)
        .filter(|(_, it)| it.code.is_none())
    {
        context.audit(format_args!("added the ACL {rule}"));
    }
    for result in results {
        result.check("add the ACL")?;
    }
    Ok(json!({}).into())
}

pub fn delete(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        acl: Rule,
        confirmation: String,
    }

    let Request { acl, confirmation } = parse(body)?;
    confirm(&acl.principal, &confirmation)?;
    let mut admin = context.admin();
    let result = admin.delete_acls(&[acl.binding()?])?.pop();
    if !result.unwrap_or_default().check("delete the ACL")? {
        return Err(Failure::not_found("There is no such ACL."));
    }
    context.audit(format_args!("deleted the ACL {acl}"));
    Ok(json!({}).into())
}

impl Rule {
    fn of(acl: &AclBinding) -> Rule {
        Rule {
            principal: acl.principal.clone(),
            permission: name(PERMISSIONS, acl.permission).into(),
            operation: name(OPERATIONS, acl.operation).into(),
            resource_type: name(RESOURCE_TYPES, acl.resource_type).into(),
            resource: acl.resource_name.clone(),
            pattern: name(PATTERN_TYPES, acl.pattern_type).into(),
            host: acl.host.clone(),
        }
    }

    /// It never has the codes of a filter, so deleting it deletes no other binding.
    fn binding(&self) -> Result<AclBinding> {
        Ok(AclBinding {
            resource_type: code(RESOURCE_TYPES, &self.resource_type)?,
            resource_name: self.resource.clone(),
            pattern_type: code(PATTERN_TYPES, &self.pattern)?,
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: code(OPERATIONS, &self.operation)?,
            permission: code(PERMISSIONS, &self.permission)?,
        })
    }

    /// Spells a new rule as brokers match it, and rejects one that they would store but never match.
    fn normalize(&mut self) -> Result<()> {
        let principal = Principal::parse(&self.principal);
        let principal = principal.unwrap_or_else(|| Principal::user(&self.principal));
        if principal.name().is_empty() {
            return Err(Failure::invalid("The principal has no name."));
        }
        self.principal = principal.to_string();
        // Brokers validate ranges themselves.
        if self.host != Acl::WILDCARD && !self.host.contains('/') {
            let message =
                "The host must be *, an IP address or a range. ACLs never match host names.";
            self.host = host_address(self.host.parse().map_err(|_| Failure::invalid(message))?);
        }
        refuse(mistakes::in_principal(&self.principal))?;
        refuse(mistakes::in_resource(
            &self.resource,
            self.pattern == "Prefixed",
        ))
    }
}

/// For the log, once [`Rule::binding`] has accepted the names that are not quoted.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {:?} from {:?} to {} {} {:?} ({})",
            self.permission,
            self.principal,
            self.host,
            self.operation,
            self.resource_type,
            self.resource,
            self.pattern
        )
    }
}

fn name(names: &'static str, code: i8) -> &'static str {
    let found = usize::try_from(code)
        .ok()
        .and_then(|code| names.split(' ').nth(code));
    found.unwrap_or("Unknown")
}

fn code(names: &str, name: &str) -> Result<i8> {
    let is_concrete = !matches!(name, "Unknown" | "Any" | "Match");
    let found = names
        .split(' ')
        .zip(0..)
        .find(|(known, _)| is_concrete && *known == name);
    let invalid = || Failure::invalid(format!("'{name:.40}' cannot be part of an ACL."));
    found.map(|(_, code)| code).ok_or_else(invalid)
}
