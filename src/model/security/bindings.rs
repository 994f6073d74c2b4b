//! The controller's decisions about ACLs, and the filters that select them.

use super::authorizer::parse_range;
use super::{CLUSTER_NAME, Operation, ResourceType};
use crate::cost;
use crate::limits::METADATA_BATCH_RECORDS_MAX;
use crate::metadata::{Acl, AclIndex, Decision, Image, PatternAcls, Refusal, acl_record};
use crate::sorted::SortedSet;
use crate::types::Uuid;
use crate::wire::{ErrorCode, MetadataRecord, RemoveAccessControlEntryRecord};
use millstream_formats::internal::ColdSort;
use std::sync::Arc;

/// 4.4-IV1, the first metadata.version whose hosts may be address ranges.
const CIDR_METADATA_VERSION: i16 = 32;
/// The text of the ACLs in one request. It keeps their batch below the 8 MiB that Kafka's nodes read.
const CREATED_BYTES_MAX: usize = 4 << 20;
/// The ACLs in one DeleteAcls response, which lists an ACL for each filter that matches it.
const MATCHES_MAX: usize = 10 * METADATA_BATCH_RECORDS_MAX;

type Candidates<'a> = Box<dyn Iterator<Item = (&'a Uuid, &'a Acl)> + 'a>;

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
    fn candidates<'a>(&'a self, index: &'a AclIndex) -> Candidates<'a> {
        match (&self.resource_name, &self.principal) {
            (Some(name), _) => {
                let patterns = self.patterns_named(index, name).into_iter();
                Box::new(patterns.flat_map(move |pattern| self.candidates_in(pattern)))
            }
            (None, Some(principal)) => Box::new(index.of_principal(principal, [])),
            (None, None) => match self.host.as_deref().filter(|it| *it != Acl::WILDCARD) {
                Some(host) => Box::new(index.of_host(host)),
                None => Box::new(index.by_id()),
            },
        }
    }

    /// The patterns that the filter selects by its resource name.
    fn patterns_named<'a>(&self, index: &'a AclIndex, name: &str) -> Vec<&'a Arc<PatternAcls>> {
        let mut found = Vec::new();
        let all = index.patterns().iter();
        for (types, patterns) in all.filter(|(types, _)| self.has_types(**types)) {
            let (resource_type, pattern_type) = *types;
            if self.pattern_type == Self::MATCH && pattern_type == Acl::PREFIXED {
                found.extend(index.prefixes_of(resource_type, name));
                continue;
            }
            found.extend(patterns.get(name));
            if self.pattern_type == Self::MATCH && name != Acl::WILDCARD {
                found.extend(patterns.get(Acl::WILDCARD));
            }
        }
        found
    }

    fn has_types(&self, (resource_type, pattern_type): (i8, i8)) -> bool {
        [Self::ANY, resource_type].contains(&self.resource_type)
            && [Self::ANY, Self::MATCH, pattern_type].contains(&self.pattern_type)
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

    /// The patterns among which are all with an ACL that matches, by resource type, name and pattern type. The iterator
    /// outlasts the index.
    pub fn patterns(
        &self,
        index: &AclIndex,
    ) -> impl Iterator<Item = Arc<PatternAcls>> + Send + use<> {
        let named = self.resource_name.iter();
        let named = named.flat_map(|name| self.patterns_named(index, name));
        let mut named: Vec<_> = named.cloned().collect();
        named.cold_sort_by(|a, b| a.key().cmp(&b.key()));
        let all = index.patterns().iter();
        let all = all.filter(|(types, _)| self.resource_name.is_none() && self.has_types(**types));
        let all = all.map(|(_, patterns)| patterns.snapshot().map(|(_, acls)| acls).peekable());
        let mut all: Vec<_> = all.collect();
        named.into_iter().chain(std::iter::from_fn(move || {
            let heads = all.iter_mut().enumerate();
            let heads = heads.filter_map(|(at, rest)| Some((rest.peek()?.key(), at)));
            let (_, first) = heads.min()?;
            all[first].next()
        }))
    }

    /// The ACLs of a pattern among which are all that match.
    pub fn candidates_in<'a>(&'a self, pattern: &'a PatternAcls) -> Candidates<'a> {
        match &self.principal {
            Some(principal) => Box::new(pattern.of(principal)),
            None => Box::new(pattern.iter()),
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
    let owners: SortedSet<_> = acls
        .iter()
        .map(|acl| {
            let types = (acl.resource_type, acl.pattern_type);
            (types, acl.resource_name.as_str(), acl.principal.as_str())
        })
        .collect();
    let existing = owners.iter().flat_map(|&(types, name, principal)| {
        let pattern = image.acl_index().pattern(types.0, types.1, name);
        let acls = pattern.into_iter().flat_map(move |it| it.of(principal));
        acls.map(|(_, acl)| acl)
    });
    let mut known: SortedSet<_> = existing.map(identity).collect();
    let mut records = Vec::new();
    for (acl, result) in acls.iter().zip(&outcome) {
        if result.is_err() || !known.insert(identity(acl)) {
            continue;
        }
        let mut id = Uuid::from_random(random());
        while image.acl_index().find(&id).is_some() {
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
        let matches: Vec<_> = candidates
            .inspect(|_| comparisons += 1)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_indexes_find_what_a_scan_finds() {
        let (names, principals) = (
            ["*", "a", "ab", "abc", "b"],
            ["User:*", "User:u", "User:uv"],
        );
        let mut index = AclIndex::default();
        // More than a chunk holds, with removals among them.
        for number in 0..600_usize {
            let id = |number: usize| Uuid((number as u128 * 7919 % 1009).to_be_bytes());
            let acl = Acl {
                resource_type: 2 + (number % 2) as i8,
                resource_name: names[number % 5].into(),
                pattern_type: Acl::LITERAL + (number / 7 % 2) as i8,
                principal: principals[number % 3].into(),
                host: number.to_string(),
                operation: 3 + (number % 11 % 2) as i8,
                permission: Acl::DENY + (number % 13 % 2) as i8,
            };
            index.insert(id(number), acl);
            if number % 4 == 3 {
                assert!(index.remove(&id(number / 4)));
            }
        }
        let or_none = |texts: &[&str]| {
            let texts = texts.iter().map(|text| Some(text.to_string()));
            Vec::from_iter(texts.chain([None, Some("abd".into())]))
        };
        for (resource_type, pattern_type) in (1..=3).flat_map(|it| (1..=4).map(move |t| (it, t))) {
            for name in or_none(&names) {
                for principal in or_none(&principals) {
                    let (name, any) = (name.clone(), AclFilter::ANY);
                    let filter = AclFilter::new(
                        resource_type,
                        name,
                        pattern_type,
                        principal,
                        None,
                        any,
                        any,
                    );
                    let matching = |acls: Candidates<'_>| {
                        let acls = acls.filter(|(_, acl)| filter.matches(acl));
                        let mut ids = Vec::from_iter(acls.map(|(id, _)| *id));
                        ids.sort();
                        ids
                    };
                    let expected = matching(Box::new(index.iter()));
                    assert_eq!(matching(filter.candidates(&index)), expected, "{filter:?}");
                    let patterns = Vec::from_iter(filter.patterns(&index));
                    assert!(patterns.is_sorted_by(|a, b| a.key() < b.key()));
                    let listed = patterns.iter().flat_map(|it| filter.candidates_in(it));
                    assert_eq!(matching(Box::new(listed)), expected, "{filter:?}");
                }
            }
        }
    }
}
