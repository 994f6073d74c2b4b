//! A memory budget that no single principal can take away from the others.
//!
//! Up to the limit it is first come, first served, so a sole principal can use all of it. Above the limit is a reserve of
//! another 25 %. A principal may draw on it only while it holds at most half of what the others have not taken.

use crate::sorted::SortedMap;
use millstream_auth::internal::lock;
use std::sync::{Arc, Mutex, MutexGuard};

/// A principal, as ACLs write it.
pub type Owner = Arc<str>;

/// Clones count together.
#[derive(Clone, Debug)]
pub struct FairBudget(Arc<Mutex<Ledger>>);

#[derive(Debug)]
struct Ledger {
    limit: usize,
    used: usize,
    by_owner: SortedMap<Owner, usize>,
}

/// Bytes that count until this is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: FairBudget,
    owner: Owner,
    bytes: usize,
}

impl FairBudget {
    pub fn new(limit: usize) -> FairBudget {
        FairBudget(Arc::new(Mutex::new(Ledger {
            limit,
            used: 0,
            by_owner: SortedMap::new(),
        })))
    }

    pub fn limit(&self) -> usize {
        self.ledger().limit
    }

    pub(crate) fn set_limit(&self, limit: usize) {
        self.ledger().limit = limit;
    }

    pub(crate) fn used(&self) -> usize {
        self.ledger().used
    }

    pub fn has_room(&self, owner: &str, bytes: usize) -> bool {
        self.ledger().has_room(owner, bytes)
    }

    /// `None` if the owner has no room for them.
    pub(crate) fn try_charge(&self, owner: &Owner, bytes: usize) -> Option<Charge> {
        let mut ledger = self.ledger();
        let has_room = ledger.has_room(owner, bytes);
        has_room.then(|| self.enter(&mut ledger, owner, bytes))
    }

    /// Counts bytes that are in use already, even if there is no room.
    pub fn charge(&self, owner: &Owner, bytes: usize) -> Charge {
        self.enter(&mut self.ledger(), owner, bytes)
    }

    fn enter(&self, ledger: &mut Ledger, owner: &Owner, bytes: usize) -> Charge {
        ledger.used += bytes;
        *ledger.by_owner.entry(owner.clone()).or_default() += bytes;
        Charge {
            budget: self.clone(),
            owner: owner.clone(),
            bytes,
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.0)
    }
}

impl Ledger {
    fn has_room(&self, owner: &str, bytes: usize) -> bool {
        if bytes <= self.limit.saturating_sub(self.used) {
            return true;
        }
        let own = self.by_owner.get(owner).copied().unwrap_or(0);
        let left_by_others = (self.limit + self.limit / 4).saturating_sub(self.used - own);
        own + bytes <= left_by_others / 2
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut ledger = self.budget.ledger();
        ledger.used -= self.bytes;
        if let Some(own) = ledger.by_owner.get_mut(&self.owner) {
            *own -= self.bytes;
            if *own == 0 {
                ledger.by_owner.remove(&self.owner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sole_principal_gets_the_limit_and_each_further_one_half_of_the_rest() {
        let budget = FairBudget::new(256);
        let take_all = |owner: &str| -> Vec<Charge> {
            std::iter::from_fn(|| budget.try_charge(&owner.into(), 1)).collect()
        };
        let held = ["a", "b", "c", "d", "a", "b"].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [256, 32, 16, 8, 0, 0]);
        drop(held);
        assert!(budget.used() == 0 && budget.ledger().by_owner.is_empty());
    }
}
