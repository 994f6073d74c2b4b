//! What a log directory's disk allows at the moment. `sys` observes the disk, and stores read the result without a system
//! call.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use super::Space;

/// Spare segments hold at most one in so many of the disk's bytes.
const BUDGET_SHARE: u64 = 20;
/// They leave one in so many of its bytes free.
const KEPT_FREE_SHARE: u64 = 8;
/// They are given back when less than one in so many is free.
const FILLING_SHARE: u64 = 10;
/// One takes at most one in so many of the free bytes, because [`Disk::allocate`](super::Disk::allocate) skips more.
const GRANT_SHARE: u64 = 32;

#[derive(Default, Debug)]
pub(crate) struct Volume {
    is_allocation_slow: AtomicBool,
    is_filling: AtomicBool,
    /// The bytes that all grants may have together, and that one may have.
    budget: AtomicU64,
    grant_max: AtomicU64,
    granted: AtomicU64,
}

/// Disk space for one spare segment, returned to the budget when this is dropped.
#[derive(Debug)]
pub(crate) struct SpaceGrant {
    volume: Arc<Volume>,
    bytes: u64,
}

impl Volume {
    /// Whether an allocation would keep its file locked while it waits for the disk.
    pub(crate) fn is_allocation_slow(&self) -> bool {
        self.is_allocation_slow.load(Relaxed)
    }

    pub(crate) fn set_allocation_slow(&self, is_slow: bool) {
        self.is_allocation_slow.store(is_slow, Relaxed);
    }

    pub(crate) fn has_grants(&self) -> bool {
        self.granted.load(Relaxed) > 0
    }

    pub(crate) fn set_space(&self, Space { total, usable }: Space) {
        let room = usable.saturating_sub(total / KEPT_FREE_SHARE);
        let budget = (total / BUDGET_SHARE).min(self.granted.load(Relaxed) + room);
        self.budget.store(budget, Relaxed);
        self.grant_max.store(usable / GRANT_SHARE, Relaxed);
        self.is_filling
            .store(usable < total / FILLING_SHARE, Relaxed);
    }

    /// Grants up to `wanted` bytes, unless that would be fewer than `least`.
    pub(crate) fn grant(self: &Arc<Self>, wanted: u64, least: u64) -> Option<SpaceGrant> {
        let bytes = wanted.min(self.grant_max.load(Relaxed));
        let budget = self.budget.load(Relaxed);
        let add =
            |granted: u64| Some(granted + bytes).filter(|sum| bytes >= least && *sum <= budget);
        self.granted.try_update(Relaxed, Relaxed, add).ok()?;
        let volume = self.clone();
        Some(SpaceGrant { volume, bytes })
    }
}

impl SpaceGrant {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the disk needs the space back.
    pub(crate) fn is_revoked(&self) -> bool {
        self.volume.is_filling.load(Relaxed)
    }
}

impl Drop for SpaceGrant {
    fn drop(&mut self) {
        self.volume.granted.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_stay_within_the_budget_and_are_revoked_as_the_disk_fills() {
        let volume = Arc::new(Volume::default());
        let set_usable = |usable| {
            volume.set_space(Space {
                total: 6400,
                usable,
            })
        };
        assert!(volume.grant(100, 10).is_none(), "the space is unknown");
        set_usable(6400);
        let large = volume.grant(1000, 10).unwrap();
        assert_eq!(large.bytes(), 200);
        assert!(volume.grant(121, 10).is_none() && volume.grant(1000, 201).is_none());
        let small = volume.grant(120, 10).unwrap();
        drop(large);

        set_usable(810);
        assert!(volume.grant(11, 10).is_none() && !small.is_revoked());
        set_usable(639);
        assert!(small.is_revoked());
        drop(small);
        assert!(!volume.has_grants());
    }
}
