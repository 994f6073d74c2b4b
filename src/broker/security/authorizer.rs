//! Decides whether a principal may perform an operation on a resource.

use super::{Operation, Principal, Requester, ResourceType};
use crate::metadata::{Acl, AclIndex};
use ipnet::IpNet;
use std::fmt;
use std::net::IpAddr;

/// Evaluates ACLs for one client.
pub struct Authorizer<'a> {
    /// The cluster's ACLs.
    pub acls: &'a AclIndex,
    /// `super.users`.
    pub super_users: &'a [String],
    /// `allow.everyone.if.no.acl.found`.
    pub allow_if_no_acl: bool,
    /// The client's principal.
    pub principal: &'a Principal,
    /// The client's address.
    pub address: IpAddr,
}

/// The rule that decided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule<'a> {
    /// The principal is in `super.users`.
    SuperUser,
    /// This ACL allows or denies the operation.
    Acl(&'a Acl),
    /// The resource has ACLs, but none allows the operation.
    NoMatchingAcl,
    /// The resource has no ACLs.
    NoAcls {
        /// `allow.everyone.if.no.acl.found`.
        allowed: bool,
    },
}

impl Rule<'_> {
    /// Whether the operation is allowed.
    pub fn allows(self) -> bool {
        match self {
            Rule::SuperUser => true,
            Rule::Acl(acl) => acl.permission == Acl::ALLOW,
            Rule::NoMatchingAcl => false,
            Rule::NoAcls { allowed } => allowed,
        }
    }
}

impl<'a> Authorizer<'a> {
    /// Finds the deciding rule. A matching DENY overrides every ALLOW.
    pub fn decide(
        &self,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Rule<'a> {
        if self.is_super_user() {
            return Rule::SuperUser;
        }
        let mut fallback = Rule::NoAcls {
            allowed: self.allow_if_no_acl,
        };
        let mut allowing = None;
        for acl in self.acls.matching(resource_type.code(), name) {
            fallback = Rule::NoMatchingAcl;
            if !self.applies(acl) {
                continue;
            }
            let implied = || {
                Operation::from_code(acl.operation).is_some_and(|named| named.implies(operation))
            };
            if acl.permission != Acl::ALLOW {
                if names_operation(acl, operation) {
                    return Rule::Acl(acl);
                }
            } else if allowing.is_none() && (names_operation(acl, operation) || implied()) {
                allowing = Some(acl);
            }
        }
        allowing.map_or(fallback, Rule::Acl)
    }

    /// Whether the operation is allowed on at least one resource of the type (KIP-679).
    pub fn allows_on_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        // Kafka probes this name, which covers super users and `allow.everyone.if.no.acl.found`.
        if self.decide(operation, resource_type, "hardcode").allows() {
            return true;
        }
        let has = |acl: &Acl, permission| {
            acl.permission == permission && names_operation(acl, operation) && self.applies(acl)
        };
        let of_type = self
            .acls
            .values()
            .filter(|acl| acl.resource_type == resource_type.code());
        of_type.filter(|acl| has(acl, Acl::ALLOW)).any(|allow| {
            let overlapping = self
                .acls
                .matching(allow.resource_type, &allow.resource_name);
            !overlapping
                .filter(|acl| has(acl, Acl::DENY))
                .any(|deny| covers(deny, allow))
        })
    }

    pub(crate) fn is_super_user(&self) -> bool {
        self.super_users
            .iter()
            .any(|user| user == self.principal.as_str())
    }

    fn applies(&self, acl: &Acl) -> bool {
        (acl.principal == self.principal.as_str() || acl.principal == "User:*")
            && host_matches(&acl.host, self.address.to_canonical())
    }
}

/// The topics that a client other than a super user may describe, for work that outlives its request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicFilter {
    pub(crate) client: Requester,
    pub(crate) allow_if_no_acl: bool,
}

impl TopicFilter {
    pub(crate) fn allows(&self, acls: &AclIndex, topic: &str) -> bool {
        let authorizer = Authorizer {
            acls,
            super_users: &[],
            allow_if_no_acl: self.allow_if_no_acl,
            principal: &self.client.principal,
            address: self.client.address,
        };
        authorizer
            .decide(Operation::Describe, ResourceType::Topic, topic)
            .allows()
    }
}

fn names_operation(acl: &Acl, operation: Operation) -> bool {
    acl.operation == operation.code() || acl.operation == Operation::All.code()
}

/// Whether `outer`, which matches the name in `inner`, matches every resource that `inner` does.
fn covers(outer: &Acl, inner: &Acl) -> bool {
    let is_wildcard =
        |acl: &Acl| acl.pattern_type == Acl::LITERAL && acl.resource_name == Acl::WILDCARD;
    is_wildcard(outer)
        || !is_wildcard(inner)
            && (outer.pattern_type == Acl::PREFIXED || inner.pattern_type == Acl::LITERAL)
}

/// Kafka compares a single address as text, so `::1` matches nothing and `0:0:0:0:0:0:0:1` does.
fn host_matches(pattern: &str, address: IpAddr) -> bool {
    if pattern == Acl::WILDCARD {
        true
    } else if pattern.contains('/') {
        pattern
            .parse::<IpNet>()
            .is_ok_and(|range| range.contains(&address))
    } else {
        pattern.parse() == Ok(address) && pattern == host_address(address)
    }
}

/// An address as Java prints it, which is how ACLs name hosts.
pub fn host_address(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address
            .segments()
            .map(|segment| format!("{segment:x}"))
            .join(":"),
    }
}

impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rule::SuperUser => f.write_str("the principal is in super.users"),
            Rule::Acl(acl) => write!(f, "ACL {acl}"),
            Rule::NoMatchingAcl => f.write_str("no ACL of the resource allows it"),
            Rule::NoAcls { allowed } => write!(
                f,
                "the resource has no ACLs and allow.everyone.if.no.acl.found is {allowed}"
            ),
        }
    }
}

/// One line, with every name quoted and escaped.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn name(value: Option<impl fmt::Debug>) -> String {
            value.map_or("Unknown".into(), |value| format!("{value:?}"))
        }
        let permission = if self.permission == Acl::ALLOW {
            "Allow"
        } else {
            "Deny"
        };
        let prefix = if self.pattern_type == Acl::PREFIXED {
            " prefix"
        } else {
            ""
        };
        write!(
            f,
            "{permission} {:?} from {:?} to {} {}{prefix} {:?}",
            self.principal,
            self.host,
            name(Operation::from_code(self.operation)),
            name(ResourceType::from_code(self.resource_type)),
            self.resource_name
        )
    }
}
