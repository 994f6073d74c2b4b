//! What a generator must know if it makes only a part of the load.

use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// One of `count` generators, to which the clients of a run are assigned round-robin.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Portion {
    pub(crate) index: usize,
    pub(crate) count: usize,
}

impl Portion {
    pub(crate) const WHOLE: Portion = Portion { index: 0, count: 1 };

    pub(super) fn select<T>(self, clients: Vec<T>) -> Vec<T> {
        clients
            .into_iter()
            .skip(self.index)
            .step_by(self.count)
            .collect()
    }
}

/// How far this process's clock is ahead of the coordinator's, on which the stamps in records count.
#[derive(Clone, Default)]
pub(crate) struct ClockOffset(Arc<AtomicI64>);

impl ClockOffset {
    pub(crate) fn set(&self, offset_ns: i64) {
        self.0.store(offset_ns, Relaxed);
    }

    /// A copy that later estimates do not change.
    pub(super) fn fixed(&self) -> ClockOffset {
        ClockOffset(Arc::new(self.0.load(Relaxed).into()))
    }

    pub(crate) fn to_local(&self, coordinator_ns: u64) -> u64 {
        coordinator_ns.saturating_add_signed(self.0.load(Relaxed))
    }

    pub(super) fn to_coordinator(&self, local_ns: u64) -> u64 {
        local_ns.saturating_sub_signed(self.0.load(Relaxed))
    }
}
