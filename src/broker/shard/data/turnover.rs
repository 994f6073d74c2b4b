//! Tells a walk that takes several turns which partitions have arrived or left in between.

use crate::types::PartitionId;
use millstream_auth::internal::lock;
use std::sync::{Arc, Mutex, Weak};

/// The partitions that were listed or unlisted since it was made. Dropping it ends the subscription.
#[derive(Default)]
pub(crate) struct Turnover(Arc<Mutex<Vec<PartitionId>>>);

impl Turnover {
    pub(crate) fn pop(&self) -> Option<PartitionId> {
        lock(&self.0).pop()
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }
}

#[derive(Default)]
pub(super) struct TurnoverSubscribers(Vec<Weak<Mutex<Vec<PartitionId>>>>);

impl TurnoverSubscribers {
    pub(super) fn subscribe(&mut self) -> Turnover {
        let turnover = Turnover::default();
        self.0.retain(|it| it.strong_count() > 0);
        self.0.push(Arc::downgrade(&turnover.0));
        turnover
    }

    pub(super) fn notify(&self, ids: impl Iterator<Item = PartitionId> + Clone) {
        for subscriber in self.0.iter().filter_map(Weak::upgrade) {
            lock(&subscriber).extend(ids.clone());
        }
    }
}
