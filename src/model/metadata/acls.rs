//! The cluster's ACLs, indexed by id and by resource pattern.

use super::image::{Acl, Image};
use crate::sorted::SortedMap;
use crate::types::Uuid;
use std::cmp::Ordering;
use std::ops::{Bound, Deref};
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

/// The ACLs of one resource pattern. Copies of an index share them.
type PatternAcls = Arc<SortedMap<Uuid, Acl>>;

/// See the module. Dereferences to the ACLs by id.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct AclIndex {
    by_id: SortedMap<Uuid, Acl>,
    /// By resource type and pattern type, then by name. No inner map is empty.
    by_pattern: SortedMap<(i8, i8), SortedMap<Arc<str>, PatternAcls>>,
}

impl AclIndex {
    /// Adds an ACL, or replaces the one with that id.
    pub fn insert(&mut self, id: Uuid, acl: Acl) {
        self.remove(&id);
        let names = self
            .by_pattern
            .entry((acl.resource_type, acl.pattern_type))
            .or_default();
        let acls = names.entry(acl.resource_name.as_str().into()).or_default();
        Arc::make_mut(acls).insert(id, acl.clone());
        self.by_id.insert(id, acl);
    }

    pub(crate) fn remove(&mut self, id: &Uuid) -> Option<Acl> {
        let acl = self.by_id.remove(id)?;
        let (types, name) = (
            (acl.resource_type, acl.pattern_type),
            acl.resource_name.as_str(),
        );
        let names = self
            .by_pattern
            .get_mut(&types)
            .expect("every ACL is indexed");
        let acls = Arc::make_mut(names.get_mut(name).expect("every ACL is indexed"));
        acls.remove(id);
        if acls.is_empty() {
            names.remove(name);
        }
        if names.is_empty() {
            self.by_pattern.remove(&types);
        }
        Some(acl)
    }

    /// The ACLs with exactly that resource pattern.
    pub(crate) fn with_pattern(
        &self,
        resource_type: i8,
        pattern_type: i8,
        name: &str,
    ) -> impl Iterator<Item = &Acl> {
        let acls = self.by_id_with_pattern(resource_type, pattern_type, name);
        acls.into_iter().flat_map(|acls| acls.values())
    }

    /// The same by id, if there are any.
    pub(crate) fn by_id_with_pattern(
        &self,
        resource_type: i8,
        pattern_type: i8,
        name: &str,
    ) -> Option<&SortedMap<Uuid, Acl>> {
        let names = self.by_pattern.get(&(resource_type, pattern_type))?;
        names.get(name).map(|acls| &**acls)
    }

    /// The wildcard sorts before letters and digits, so its ACLs are nearly always found without a search.
    fn with_wildcard(&self, resource_type: i8) -> impl Iterator<Item = &Acl> {
        let names = self.by_pattern.get(&(resource_type, Acl::LITERAL));
        let acls = names.and_then(|names| {
            let (first, acls) = names.iter().next()?;
            match (**first).cmp(Acl::WILDCARD) {
                Ordering::Less => names.get(Acl::WILDCARD),
                Ordering::Equal => Some(acls),
                Ordering::Greater => None,
            }
        });
        acls.into_iter().flat_map(|acls| acls.values())
    }

    /// Searches backwards from `name`, and skips every run of patterns that diverge from it.
    fn with_prefix_of(&self, resource_type: i8, name: &str) -> impl Iterator<Item = &Acl> {
        let prefixes = self.by_pattern.get(&(resource_type, Acl::PREFIXED));
        let mut end = Bound::Included(name);
        let patterns = std::iter::from_fn(move || {
            loop {
                let (prefix, acls) = prefixes?
                    .range::<str, _>((Bound::Unbounded, end))
                    .next_back()?;
                let shared = name
                    .chars()
                    .zip(prefix.chars())
                    .take_while(|(left, right)| left == right);
                let shared: usize = shared.map(|(character, _)| character.len_utf8()).sum();
                if shared == prefix.len() {
                    end = Bound::Excluded(&name[..shared]);
                    return Some(acls);
                }
                end = Bound::Included(&name[..shared]);
            }
        });
        patterns.flat_map(|acls| acls.values())
    }
}

#[doc(hidden)]
impl AclIndex {
    /// The ACLs whose pattern matches a resource, the most specific pattern first.
    pub fn matching(&self, resource_type: i8, name: &str) -> impl Iterator<Item = &Acl> {
        self.with_pattern(resource_type, Acl::LITERAL, name)
            .chain(self.with_prefix_of(resource_type, name))
            .chain(self.with_wildcard(resource_type))
    }
}

impl Deref for AclIndex {
    type Target = SortedMap<Uuid, Acl>;

    fn deref(&self) -> &SortedMap<Uuid, Acl> {
        &self.by_id
    }
}

#[doc(hidden)]
impl Image {
    /// The ACLs. While a `Weak` refers to the index, any change gives it another address.
    pub fn acl_index(&self) -> &Arc<AclIndex> {
        &self.acls
    }
}
