//! The controller's decisions about ACLs, and the filters that select them.

use super::authorizer::parse_range;
use super::{CLUSTER_NAME, Operation, ResourceType};
use crate::cost;
use crate::limits::METADATA_BATCH_RECORDS_MAX;
use crate::metadata::{Acl, AclIndex, Decision, Image, Refusal, acl_record};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::Uuid;
use crate::wire::{ErrorCode, MetadataRecord, RemoveAccessControlEntryRecord};

/// 4.4-IV1, the first metadata.version whose hosts may be address ranges.
const CIDR_METADATA_VERSION: i16 = 32;
/// The text of the ACLs in one request. It keeps their batch below the 8 MiB that Kafka's nodes read.
const CREATED_BYTES_MAX: usize = 4 << 20;
/// The ACLs in one DeleteAcls response, which lists an ACL for each filter that matches it.
const MATCHES_MAX: usize = 10 * METADATA_BATCH_RECORDS_MAX;

/// Selects ACLs. `None` and [`AclFilter::ANY`] match everything; the fields are those of [`Acl`].
#[derive(Clone, Debug)]
pub struct AclFilter {
    pub(crate) resource_type: i8,
    pub(crate) resource_name: Option<String>,
    pub(crate) pattern_type: i8,
    pub(crate) principal: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
}

impl AclFilter {
    /// Any resource type, pattern type, operation or permission.
    pub const ANY: i8 = 1;
    /// The pattern type that selects every ACL that affects the named resource.
    pub const MATCH: i8 = 2;

    /// The ACLs among which are all that match.
    fn candidates<'a>(&self, index: &'a AclIndex) -> Option<&'a SortedMap<Uuid, Acl>> {
        let is_exact = self.resource_type != Self::ANY
            && matches!(self.pattern_type, Acl::LITERAL | Acl::PREFIXED);
        match &self.resource_name {
            Some(name) if is_exact => {
                index.by_id_with_pattern(self.resource_type, self.pattern_type, name)
            }
            _ => Some(index),
        }
    }

    fn validate(&self) -> Result<(), Refusal> {
        let is_known = (self.resource_type == Self::ANY
            || ResourceType::from_code(self.resource_type).is_some())
            && (self.operation == Self::ANY || Operation::from_code(self.operation).is_some())
            && (Self::ANY..=Acl::PREFIXED).contains(&self.pattern_type)
            && (Self::ANY..=Acl::ALLOW).contains(&self.permission);
        if is_known {
            Ok(())
        } else {
            Err(invalid(
                "The filter has an unknown resource type, pattern type, operation or permission.",
            ))
        }
    }
}

#[doc(hidden)]
impl AclFilter {
    pub fn new(
        resource_type: i8,
        resource_name: Option<String>,
        pattern_type: i8,
        principal: Option<String>,
        host: Option<String>,
        operation: i8,
        permission: i8,
    ) -> Self {
        AclFilter {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission,
        }
    }

    pub fn matches(&self, acl: &Acl) -> bool {
        let code = |wanted, actual| wanted == Self::ANY || wanted == actual;
        let text = |wanted: &Option<String>, actual: &str| {
            wanted.as_deref().is_none_or(|wanted| wanted == actual)
        };
        let pattern = match (self.pattern_type, &self.resource_name) {
            (Self::MATCH, None) => true,
            (Self::MATCH, Some(name)) if acl.pattern_type == Acl::PREFIXED => {
                name.starts_with(&acl.resource_name)
            }
            (Self::MATCH, Some(name)) => {
                *name == acl.resource_name || acl.resource_name == Acl::WILDCARD
            }
            (wanted, name) => code(wanted, acl.pattern_type) && text(name, &acl.resource_name),
        };
        pattern
            && code(self.resource_type, acl.resource_type)
            && text(&self.principal, &acl.principal)
            && text(&self.host, &acl.host)
            && code(self.operation, acl.operation)
            && code(self.permission, acl.permission)
    }
}

/// Creates the valid ACLs. One that exists already succeeds without a record.
pub fn create_acls(
    image: &Image,
    acls: &[Acl],
    random: &mut dyn FnMut() -> [u8; 16],
) -> Decision<Vec<Result<(), Refusal>>> {
    let bytes: usize = acls.iter().map(text_bytes).sum();
    if acls.len() > METADATA_BATCH_RECORDS_MAX || bytes > CREATED_BYTES_MAX {
        let refusal = Refusal::new(
            ErrorCode::POLICY_VIOLATION,
            "Too many ACLs for one request.",
        );
        return refuse_all(acls.len(), refusal);
    }
    let outcome: Vec<_> = acls
        .iter()
        .map(|acl| validate(acl, image.metadata_version()))
        .collect();
    let patterns: SortedSet<_> = acls
        .iter()
        .map(|acl| {
            (
                acl.resource_type,
                acl.pattern_type,
                acl.resource_name.as_str(),
            )
        })
        .collect();
    let existing = patterns
        .iter()
        .flat_map(|&(resource_type, pattern_type, name)| {
            image
                .acl_index()
                .with_pattern(resource_type, pattern_type, name)
        });
    let mut known: SortedSet<_> = existing.map(identity).collect();
    let mut records = Vec::new();
    for (acl, result) in acls.iter().zip(&outcome) {
        if result.is_err() || !known.insert(identity(acl)) {
            continue;
        }
        let mut id = Uuid::from_random(random());
        while image.acls().contains_key(&id) {
            id = Uuid::from_random(random());
        }
        records.push(acl_record(id, acl));
    }
    Decision { records, outcome }
}

/// Deletes the ACLs that match any filter, and returns the matches of each.
pub fn delete_acls(
    image: &Image,
    filters: &[AclFilter],
) -> Decision<Vec<Result<Vec<Acl>, Refusal>>> {
    let (mut ids, mut match_count, mut match_bytes) = (SortedSet::new(), 0, 0);
    let mut outcome = Vec::with_capacity(filters.len());
    let mut comparisons = 0;
    for filter in filters {
        if comparisons > cost::ACL_COMPARISONS_MAX {
            let why = format!(
                "The filters exceed the limit of {} comparisons with ACLs; send fewer at once.",
                cost::ACL_COMPARISONS_MAX
            );
            return refuse_all(
                filters.len(),
                Refusal::new(ErrorCode::POLICY_VIOLATION, why),
            );
        }
        let candidates = filter.candidates(image.acl_index());
        comparisons += candidates.map_or(0, SortedMap::len);
        let matches: Vec<_> = candidates
            .into_iter()
            .flatten()
            .filter(|(_, acl)| filter.matches(acl))
            .collect();
        outcome.push(filter.validate().map(|()| {
            ids.extend(matches.iter().map(|(id, _)| **id));
            matches.iter().map(|(_, acl)| Acl::clone(acl)).collect()
        }));
        match_count += matches.len();
        match_bytes += matches
            .iter()
            .map(|(_, acl)| text_bytes(acl))
            .sum::<usize>();
        if ids.len() > METADATA_BATCH_RECORDS_MAX
            || match_count > MATCHES_MAX
            || match_bytes > cost::DELETED_ACL_BYTES_MAX
        {
            let why = format!(
                "One request can delete at most {METADATA_BATCH_RECORDS_MAX} ACLs of {} bytes in all.",
                cost::DELETED_ACL_BYTES_MAX
            );
            return refuse_all(filters.len(), invalid(why));
        }
    }
    let records = ids
        .into_iter()
        .map(|id| MetadataRecord::RemoveAccessControlEntry(RemoveAccessControlEntryRecord { id }));
    Decision {
        records: records.collect(),
        outcome,
    }
}

fn text_bytes(acl: &Acl) -> usize {
    acl.resource_name.len() + acl.principal.len() + acl.host.len()
}

fn identity(acl: &Acl) -> ([i8; 4], [&str; 3]) {
    (
        [
            acl.resource_type,
            acl.pattern_type,
            acl.operation,
            acl.permission,
        ],
        [&acl.resource_name, &acl.principal, &acl.host],
    )
}

fn validate(acl: &Acl, metadata_version: i16) -> Result<(), Refusal> {
    let is_range = acl.host.contains('/');
    let why =
        if acl.resource_type == ResourceType::Cluster.code() && acl.resource_name != CLUSTER_NAME {
            format!("The name of the cluster resource must be {CLUSTER_NAME}.")
        } else if acl.resource_name.is_empty() {
            "The resource name is empty.".into()
        } else if ResourceType::from_code(acl.resource_type).is_none() {
            format!("Invalid resource type {}.", acl.resource_type)
        } else if !matches!(acl.pattern_type, Acl::LITERAL | Acl::PREFIXED) {
            "The pattern type must be LITERAL or PREFIXED.".into()
        } else if Operation::from_code(acl.operation).is_none() {
            format!("Invalid operation {}.", acl.operation)
        } else if !matches!(acl.permission, Acl::ALLOW | Acl::DENY) {
            "The permission must be ALLOW or DENY.".into()
        } else if !acl.principal.contains(':') {
            format!("{:?} is not a principal such as User:alice.", acl.principal)
        } else if acl.host.is_empty() {
            "The host is empty.".into()
        } else if is_range && metadata_version < CIDR_METADATA_VERSION {
            let why = "An address range as host needs metadata.version 4.4-IV1 or later.";
            return Err(Refusal::new(ErrorCode::UNSUPPORTED_VERSION, why));
        } else if is_range && parse_range(&acl.host).is_none() {
            format!("{:?} is not an address range such as 10.0.0.0/8.", acl.host)
        } else {
            return Ok(());
        };
    Err(invalid(why))
}

fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, why)
}

fn refuse_all<T: Clone>(count: usize, refusal: Refusal) -> Decision<Vec<Result<T, Refusal>>> {
    Decision {
        records: Vec::new(),
        outcome: vec![Err(refusal); count],
    }
}
