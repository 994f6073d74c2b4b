//! Share partitions move to another shard with their partition. Records stay acquired, and the fetches and
//! acknowledgements that wait go along.
//!
//! A fetch lists the owners as they were when it began. One that misses a partition ends without its records, and the
//! member's next fetch finds it.

use super::{Entry, ShareContext, Shares};
use crate::shard::data::Partitions;
use crate::types::PartitionId;

/// The share partitions of a partition between two shards.
pub(crate) struct DetachedShares(Vec<Entry>);

impl Shares {
    /// Whether a share partition waits for a call or a verification, whose result comes to this shard.
    pub(crate) fn awaits_results(&self, id: PartitionId) -> bool {
        let numbers = self.numbers.get(&id).into_iter().flat_map(|it| it.values());
        numbers
            .filter_map(|number| self.entries.get(*number))
            .any(|entry| {
                entry.is_state_in_flight()
                    || entry.verifications.is_in_flight()
                    || entry.dead_letters.is_busy
            })
    }

    /// Takes out the share partitions of a partition that [awaits no result](Shares::awaits_results).
    pub(crate) fn detach(
        &mut self,
        context: &mut ShareContext<'_>,
        id: PartitionId,
    ) -> DetachedShares {
        self.departed.insert(id);
        let numbers = self.numbers.get(&id).into_iter().flat_map(|it| it.values());
        let numbers = Vec::from_iter(numbers.copied());
        let entries = numbers.into_iter().map(|number| {
            let mut entry = *self.take(context, number);
            // The read and the queued write would be continued here.
            entry.delivery.forget_batches();
            entry.state.is_write_queued = false;
            entry
        });
        let entries = entries.collect();
        self.update_deadline();
        DetachedShares(entries)
    }

    pub(crate) fn attach(&mut self, context: &mut ShareContext<'_>, detached: DetachedShares) {
        for mut entry in detached.0 {
            let number = self.entries.open();
            entry.number = number;
            self.put(context, Box::new(entry));
            self.advance(context, number);
        }
        self.update_deadline();
    }

    /// The table of owners now has the new shard of these partitions.
    pub(crate) fn on_owners_changed(&mut self, moved: &[PartitionId]) {
        for id in moved {
            self.departed.remove(id);
        }
    }

    /// Whether a fetch names a partition that has gone to another shard.
    pub(super) fn has_moved(&self, partitions: &Partitions, id: PartitionId) -> bool {
        let env = partitions.env();
        partitions.by_id(id).is_none() && (self.departed.contains(&id) || env.owner(id) != env.id)
    }
}
