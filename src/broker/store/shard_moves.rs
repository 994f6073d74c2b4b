//! What a move between shards needs of a store.

use super::durability::Step;
use super::{Background, Lane, Store};
use crate::job::Operations;

impl Store {
    /// Whether it has no failure to retry, no corruption and no checkpoint to wait for.
    pub(crate) fn is_healthy(&self) -> bool {
        self.health.is_faultless()
            && !self.owes_sync()
            && !matches!(self.lane, Lane::Suspended)
            && self.integrity().corruptions().next().is_none()
    }

    /// Whether a segment that has rolled is being synced.
    pub(crate) fn is_sealing(&self) -> bool {
        self.in_flight
            .has(|it| matches!(it, Background::Syncing(Step::Seal(_))))
    }

    /// [`Store::end_staging`], after which it does not begin again until [`Store::resume_staging`].
    pub(crate) fn suspend_staging(&mut self, out: &mut Operations) {
        self.staging.is_suspended = true;
        self.end_staging(out);
    }

    pub(crate) fn resume_staging(&mut self) {
        self.staging.is_suspended = false;
    }

    /// Has its completions go to that slot.
    pub(crate) fn set_slot(&mut self, slot: u32) {
        assert!(
            self.is_quiet(),
            "a store changes its slot when nothing is in flight"
        );
        self.in_flight.set_slot(slot);
    }
}
