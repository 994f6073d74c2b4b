//! Decides whether a principal may perform an operation on a resource.

use super::{Operation, Principal, Requester, ResourceType};
use crate::metadata::{Acl, AclIndex, PatternAcls};
use ipnet::IpNet;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// The principal of an ACL for all users.
const ANY_USER: &str = "User:*";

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
        for pattern in self.acls.patterns_matching(resource_type.code(), name) {
            fallback = Rule::NoMatchingAcl;
            for acl in self.applying(pattern) {
                let implied = || {
                    Operation::from_code(acl.operation)
                        .is_some_and(|named| named.implies(operation))
                };
                if acl.permission != Acl::ALLOW {
                    if names_operation(acl, operation) {
                        return Rule::Acl(acl);
                    }
                } else if allowing.is_none() && (names_operation(acl, operation) || implied()) {
                    allowing = Some(acl);
                }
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
        let is_denied = |allow: &Acl| {
            let overlapping =
                (self.acls).patterns_matching(allow.resource_type, &allow.resource_name);
            let mut acls = overlapping.flat_map(|pattern| self.applying(pattern));
            acls.any(|acl| {
                acl.permission == Acl::DENY && names_operation(acl, operation) && covers(acl, allow)
            })
        };
        self.principals().any(|principal| {
            [operation, Operation::All].into_iter().any(|named| {
                let right = [resource_type.code(), named.code(), Acl::ALLOW];
                let mut allows = self.acls.of_principal(principal, right);
                allows.any(|(_, allow)| self.is_for_host(allow) && !is_denied(allow))
            })
        })
    }

    /// What an ACL for this client may name as its principal.
    fn principals(&self) -> impl Iterator<Item = &str> {
        [self.principal.as_str(), ANY_USER].into_iter()
    }

    /// The ACLs of a pattern that are for this client.
    fn applying(&self, pattern: &'a PatternAcls) -> impl Iterator<Item = &'a Acl> {
        let acls = self
            .principals()
            .flat_map(move |principal| pattern.of(principal));
        acls.map(|(_, acl)| acl)
            .filter(move |acl| self.is_for_host(acl))
    }

    fn is_for_host(&self, acl: &Acl) -> bool {
        host_matches(&acl.host, self.address.to_canonical())
    }
}

#[doc(hidden)]
impl<'a> Authorizer<'a> {
    pub fn is_super_user(&self) -> bool {
        self.super_users
            .iter()
            .any(|user| user == self.principal.as_str())
    }
}

/// The topics that a client other than a super user may describe, for work that outlives its request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicFilter {
    pub(crate) client: Requester,
    pub(crate) allow_if_no_acl: bool,
}

#[doc(hidden)]
impl TopicFilter {
    pub fn new(client: Requester, allow_if_no_acl: bool) -> Self {
        TopicFilter {
            client,
            allow_if_no_acl,
        }
    }

    pub fn allows(&self, acls: &AclIndex, topic: &str) -> bool {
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
        parse_range(pattern).is_some_and(|range| range.contains(&address))
    } else {
        pattern.parse() == Ok(address) && pattern == host_address(address)
    }
}

/// Reads an address range in the spellings that Kafka's controller stores, so that no DENY is skipped as unreadable.
pub(super) fn parse_range(text: &str) -> Option<IpNet> {
    let (address, prefix) = text.split_once('/')?;
    if address.contains(':') {
        let bare = address
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        let without_zone = bare.unwrap_or(address).split('%').next()?;
        let address: Ipv6Addr = without_zone.parse().ok()?;
        // Clients with a mapped address count as IPv4, so such a range would match none.
        if address.to_ipv4_mapped().is_some() {
            return None;
        }
        return IpNet::new(address.into(), prefix.parse().ok()?).ok();
    }
    // Leading zeros are decimal.
    let number = |digits: &str, length_max: usize| {
        let is_plain = digits.len() <= length_max && !digits.starts_with('+');
        digits.parse::<u8>().ok().filter(|_| is_plain)
    };
    let (mut parts, mut octets) = (address.split('.'), [0u8; 4]);
    for octet in &mut octets {
        *octet = number(parts.next()?, 3)?;
    }
    if parts.next().is_some() {
        return None;
    }
    IpNet::new(octets.into(), number(prefix, 2)?).ok()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;

    fn acl(permission: i8, operation: Operation, pattern_type: i8, name: &str) -> Acl {
        Acl {
            resource_type: ResourceType::Topic.code(),
            resource_name: name.into(),
            pattern_type,
            principal: "User:alice".into(),
            host: Acl::WILDCARD.into(),
            operation: operation.code(),
            permission,
        }
    }

    fn index(acls: impl IntoIterator<Item = Acl>) -> AclIndex {
        let mut index = AclIndex::default();
        for (id, acl) in (1u128..).zip(acls) {
            index.insert(Uuid(id.to_be_bytes()), acl);
        }
        index
    }

    fn allows(acls: &AclIndex, operation: Operation, topic: &str) -> bool {
        let authorizer = Authorizer {
            acls,
            super_users: &[],
            allow_if_no_acl: false,
            principal: &Principal::user("alice"),
            address: [127, 0, 0, 1].into(),
        };
        authorizer
            .decide(operation, ResourceType::Topic, topic)
            .allows()
    }

    #[test]
    fn a_denying_prefix_is_found_among_any_other_prefixes() {
        // The two accented letters share their first byte.
        let names = ["a", "è", "é", "aa", "aè", "aé", "éa", "éé", "aéa", "aéé"];
        for chosen in 0..1u32 << names.len() {
            let is_chosen = |at: &usize| (chosen >> at) & 1 == 1;
            let prefixes = (0..names.len()).filter(is_chosen).map(|at| names[at]);
            // The index offers longer prefixes first, so each has to be passed to reach a shorter one.
            for denied in prefixes.clone().take(2) {
                let acls = index(prefixes.clone().map(|prefix| {
                    let permission = if prefix == denied {
                        Acl::DENY
                    } else {
                        Acl::ALLOW
                    };
                    acl(permission, Operation::Read, Acl::PREFIXED, prefix)
                }));
                for name in names {
                    let expected = !name.starts_with(denied)
                        && prefixes.clone().any(|prefix| name.starts_with(prefix));
                    let allowed = allows(&acls, Operation::Read, name);
                    assert_eq!(allowed, expected, "{name} under {acls:?}");
                }
            }
        }
    }

    #[test]
    fn a_wildcard_is_found_whatever_sorts_before_it() {
        for other in ["!", "a"] {
            let read = |name| acl(Acl::ALLOW, Operation::Read, Acl::LITERAL, name);
            assert!(allows(
                &index([read(other), read("*")]),
                Operation::Read,
                "t"
            ));
            assert!(!allows(&index([read(other)]), Operation::Read, "t"));
        }
    }

    #[test]
    fn only_allowing_an_operation_implies_describe() {
        let read = |permission| acl(permission, Operation::Read, Acl::LITERAL, "t");
        let acls = index([read(Acl::ALLOW), read(Acl::DENY)]);
        assert!(allows(&acls, Operation::Describe, "t"));
        assert!(!allows(&acls, Operation::Read, "t"));
        assert!(!allows(&acls, Operation::DescribeConfigs, "t"));
    }

    #[test]
    fn a_client_has_the_acls_of_its_own_principal_and_of_all_users() {
        let of = |principal: &str, permission, operation| Acl {
            principal: principal.into(),
            ..acl(permission, operation, Acl::PREFIXED, "t")
        };
        let neighbours = ["User:", "User:alic", "User:alice2", "User:bob"];
        let choices = [
            of("User:alice", Acl::ALLOW, Operation::Write),
            of(ANY_USER, Acl::ALLOW, Operation::All),
            of("User:alice", Acl::DENY, Operation::All),
            of(ANY_USER, Acl::DENY, Operation::Write),
        ];
        for chosen in 0..1 << choices.len() {
            for permission in [Acl::ALLOW, Acl::DENY] {
                let own = (0..choices.len()).filter(|at| (chosen >> at) & 1 == 1);
                let others = neighbours.map(|it| of(it, permission, Operation::Write));
                let acls = index(own.map(|at| choices[at].clone()).chain(others));
                let expected = (1..4).contains(&chosen);
                assert_eq!(allows(&acls, Operation::Write, "t1"), expected, "{acls:?}");
                let authorizer = Authorizer {
                    acls: &acls,
                    super_users: &[],
                    allow_if_no_acl: false,
                    principal: &Principal::user("alice"),
                    address: [127, 0, 0, 1].into(),
                };
                let on_any = authorizer.allows_on_any(Operation::Write, ResourceType::Topic);
                assert_eq!(on_any, expected, "{acls:?}");
            }
        }
    }

    #[test]
    fn hosts_match_as_in_kafka() {
        for (pattern, address, expected) in [
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.10", false),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("::1", "::1", false),
            ("10.0.0.9/24", "10.0.0.255", true),
            ("10.0.0.0/24", "10.0.1.0", false),
            ("010.000.0.0/08", "10.9.9.9", true),
            ("10.0.0.0.0/8", "10.0.0.1", false),
            ("[2001:db8::]/032", "2001:db8::7", true),
            ("2001:db8::/32", "2001:db8::7", true),
            ("::/0", "10.0.0.1", false),
            ("localhost", "127.0.0.1", false),
        ] {
            let matches = host_matches(pattern, address.parse().unwrap());
            assert_eq!(matches, expected, "{pattern} and {address}");
        }
    }
}
