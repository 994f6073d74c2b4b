//! The cluster's ACLs, indexed by id, resource pattern, principal and host. A change copies one chunk of each index.

use super::image::{Acl, Image};
use super::shared_map::SharedMap;
use super::table::Table;
use crate::sorted::SortedMap;
use crate::types::Uuid;
use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

impl Acl {
    /// The pattern type of an exact name, or of [`Acl::WILDCARD`].
    pub const LITERAL: i8 = 3;
    /// The pattern type of a name prefix.
    pub const PREFIXED: i8 = 4;
    /// The permission type that denies.
    pub const DENY: i8 = 2;
    /// The permission type that allows.
    pub const ALLOW: i8 = 3;
    /// Matches every resource name, or every host.
    pub const WILDCARD: &str = "*";
}

/// The ACLs of one resource pattern, by principal and id.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct PatternAcls(SharedMap<(Arc<str>, Uuid), Arc<Acl>>);

impl PatternAcls {
    /// The resource type, the name and the pattern type.
    pub(crate) fn key(&self) -> Option<(i8, &str, i8)> {
        let (_, acl) = self.iter().next()?;
        Some((acl.resource_type, &acl.resource_name, acl.pattern_type))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Uuid, &Acl)> {
        self.0.iter().map(|((_, id), acl)| (id, &**acl))
    }

    /// Those that name exactly this principal.
    pub fn of<'a>(&'a self, principal: &str) -> impl Iterator<Item = (&'a Uuid, &'a Acl)> {
        let entries = self.0.seek(move |(other, _)| **other < *principal);
        let entries = entries.take_while(move |((other, _), _)| **other == *principal);
        entries.map(|((_, id), acl)| (id, &**acl))
    }
}

/// The patterns of one resource type and pattern type, by name. None is empty.
type Patterns = SharedMap<Arc<str>, Arc<PatternAcls>>;

/// An ACL's resource type, operation and permission.
type Right = [i8; 3];

fn right(acl: &Acl) -> Right {
    [acl.resource_type, acl.operation, acl.permission]
}

/// See the module. Dereferences to the ACLs by id, which the first use after a change copies.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct AclIndex {
    by_id: Table<Uuid, Arc<Acl>, SortedMap<Uuid, Acl>>,
    /// By resource type and pattern type. No inner map is empty.
    by_pattern: SortedMap<(i8, i8), Patterns>,
    by_principal: SharedMap<(Arc<str>, Right, Uuid), Arc<Acl>>,
    /// Without those for every host, which are most.
    by_host: SharedMap<(Arc<str>, Uuid), Arc<Acl>>,
}

impl AclIndex {
    /// Adds an ACL, or replaces the one with that id.
    pub fn insert(&mut self, id: Uuid, acl: Acl) {
        self.remove(&id);
        let (principal, acl) = (Arc::<str>::from(&*acl.principal), Arc::new(acl));
        let types = (acl.resource_type, acl.pattern_type);
        let patterns = self.by_pattern.entry(types).or_default();
        let mut acls = patterns.remove(&*acl.resource_name).unwrap_or_default();
        (Arc::make_mut(&mut acls).0).insert((principal.clone(), id), acl.clone());
        patterns.insert(acl.resource_name.as_str().into(), acls);
        (self.by_principal).insert((principal, right(&acl), id), acl.clone());
        if acl.host != Acl::WILDCARD {
            (self.by_host).insert((acl.host.as_str().into(), id), acl.clone());
        }
        self.by_id.edit().insert(id, acl);
    }

    /// Returns whether there was an ACL with that id.
    pub(crate) fn remove(&mut self, id: &Uuid) -> bool {
        let Some(acl) = self.by_id.edit().remove(id) else {
            return false;
        };
        let principal = Arc::<str>::from(&*acl.principal);
        let types = (acl.resource_type, acl.pattern_type);
        let name = Arc::<str>::from(&*acl.resource_name);
        let patterns = self.by_pattern.get_mut(&types);
        let patterns = patterns.expect("every ACL is indexed");
        let acls = Arc::make_mut(patterns.get_mut(&name).expect("every ACL is indexed"));
        acls.0.remove(&(principal.clone(), *id));
        if acls.0.is_empty() {
            patterns.remove(&name);
        }
        if patterns.is_empty() {
            self.by_pattern.remove(&types);
        }
        self.by_principal.remove(&(principal, right(&acl), *id));
        self.by_host.remove(&(acl.host.as_str().into(), *id));
        true
    }

    /// The ACLs with exactly that resource pattern, if there are any.
    pub(crate) fn pattern(
        &self,
        resource_type: i8,
        pattern_type: i8,
        name: &str,
    ) -> Option<&Arc<PatternAcls>> {
        (self.by_pattern.get(&(resource_type, pattern_type))?).get(name)
    }

    /// The patterns by resource type and pattern type.
    pub(crate) fn patterns(&self) -> &SortedMap<(i8, i8), Patterns> {
        &self.by_pattern
    }

    /// The patterns that match a resource, the most specific first.
    pub(crate) fn patterns_matching<'a>(
        &'a self,
        resource_type: i8,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<PatternAcls>> {
        let literal = self.pattern(resource_type, Acl::LITERAL, name).into_iter();
        literal
            .chain(self.prefixes_of(resource_type, name))
            .chain(self.wildcard(resource_type))
    }

    /// The wildcard sorts before letters and digits, so its ACLs are nearly always found without a search.
    fn wildcard(&self, resource_type: i8) -> Option<&Arc<PatternAcls>> {
        let patterns = self.by_pattern.get(&(resource_type, Acl::LITERAL))?;
        let (first, acls) = patterns.iter().next()?;
        match (**first).cmp(Acl::WILDCARD) {
            Ordering::Less => patterns.get(Acl::WILDCARD),
            Ordering::Equal => Some(acls),
            Ordering::Greater => None,
        }
    }

    /// Searches backwards from `name`, and skips every run of patterns that diverge from it.
    pub(crate) fn prefixes_of<'a>(
        &'a self,
        resource_type: i8,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<PatternAcls>> {
        let prefixes = self.by_pattern.get(&(resource_type, Acl::PREFIXED));
        // The remaining prefixes are those that compare with `end` as `last` at most.
        let (mut end, mut last) = (name, Ordering::Equal);
        std::iter::from_fn(move || {
            loop {
                let (prefix, acls) = prefixes?.last_where(|other| (**other).cmp(end) <= last)?;
                let shared = name
                    .chars()
                    .zip(prefix.chars())
                    .take_while(|(left, right)| left == right);
                end = &name[..shared.map(|(it, _)| it.len_utf8()).sum::<usize>()];
                if end.len() == prefix.len() {
                    last = Ordering::Less;
                    return Some(acls);
                }
                last = Ordering::Equal;
            }
        })
    }

    /// The ACLs that name exactly this host, which is not the wildcard.
    pub(crate) fn of_host<'a>(&'a self, host: &str) -> impl Iterator<Item = (&'a Uuid, &'a Acl)> {
        let entries = self.by_host.seek(move |(other, _)| **other < *host);
        let entries = entries.take_while(move |((other, _), _)| **other == *host);
        entries.map(|((_, id), acl)| (id, &**acl))
    }

    /// The ACLs that name exactly this principal, and whose resource type, operation and permission begin with `right`.
    pub(crate) fn of_principal<'a, const N: usize>(
        &'a self,
        principal: &str,
        right: [i8; N],
    ) -> impl Iterator<Item = (&'a Uuid, &'a Acl)> {
        let compare = move |(other, other_right, _): &(Arc<str>, Right, Uuid)| {
            (&**other, &other_right[..N]).cmp(&(principal, &right[..]))
        };
        let entries = self.by_principal.seek(move |key| compare(key).is_lt());
        let entries = entries.take_while(move |(key, _)| compare(key).is_eq());
        entries.map(|((.., id), acl)| (id, &**acl))
    }
}

#[doc(hidden)]
impl AclIndex {
    /// All ACLs.
    pub fn by_id(&self) -> impl Iterator<Item = (&Uuid, &Acl)> {
        self.by_id.iter().map(|(id, acl)| (id, &**acl))
    }

    /// The ACL with that id.
    pub fn find(&self, id: &Uuid) -> Option<&Acl> {
        self.by_id.get(id).map(|acl| &**acl)
    }

    /// The ACLs whose pattern matches a resource, the most specific pattern first.
    pub fn matching(&self, resource_type: i8, name: &str) -> impl Iterator<Item = &Acl> {
        let patterns = self.patterns_matching(resource_type, name);
        patterns.flat_map(|acls| acls.iter().map(|(_, acl)| acl))
    }
}

impl Deref for AclIndex {
    type Target = SortedMap<Uuid, Acl>;

    fn deref(&self) -> &SortedMap<Uuid, Acl> {
        self.by_id.plain(|id, acl| (*id, Acl::clone(acl)))
    }
}

#[doc(hidden)]
impl Image {
    /// The ACLs. While a `Weak` refers to the index, any change gives it another address.
    pub fn acl_index(&self) -> &Arc<AclIndex> {
        &self.acls
    }
}
