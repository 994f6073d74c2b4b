//! Spreads the partitions of a leader that goes over their other in-sync replicas.
//!
//! Kafka elects the next replica in order, and shuffles that order at placement. Here the replica whose broker leads the
//! fewest partitions succeeds, which also serves assignments that always name the same replica second. The choice is
//! only among ISR members that may all be elected, and an available preferred replica always comes first.

use super::image::Image;
use crate::sorted::SortedMap;
use crate::types::NodeId;

/// Brokers that lead up to this many partitions count as equally loaded, so a small cluster follows the replica order.
pub const FEW_LEADERSHIPS: u32 = 12;

/// The brokers' leaderships during the elections of one decision.
#[derive(Default)]
pub struct Successors {
    /// Copied at the first election, because most decisions have none.
    leaderships: Option<SortedMap<NodeId, u32>>,
}

impl Successors {
    /// The first of the least loaded candidates.
    pub(super) fn choose(
        &mut self,
        image: &Image,
        candidates: impl Iterator<Item = NodeId>,
    ) -> Option<NodeId> {
        let leaderships = self.leaderships(image);
        candidates.min_by_key(|id| leaderships.get(id).map_or(0, |it| *it).max(FEW_LEADERSHIPS))
    }

    /// Accounts for an election that `image` does not show yet.
    pub(super) fn note_election(&mut self, image: &Image, before: NodeId, after: NodeId) {
        let leaderships = self.leaderships(image);
        *leaderships.entry(after).or_default() += 1;
        if let Some(count) = leaderships.get_mut(&before) {
            *count = count.saturating_sub(1);
        }
    }

    fn leaderships(&mut self, image: &Image) -> &mut SortedMap<NodeId, u32> {
        self.leaderships
            .get_or_insert_with(|| image.leaderships().clone())
    }
}
