//! What compaction has to know of transactions (Kafka's `CleanedTransactionMetadata`): which batches were
//! aborted, and whether anything of a transaction is left before its marker. It reads a log from its
//! start, batch by batch.

use crate::batch::Header;
use crate::log::aborted::Aborted;
use crate::log::producers::Marker;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Offset, ProducerId};
use std::collections::VecDeque;

/// See the module.
#[derive(Debug)]
pub(super) struct Transactions {
    /// Aborted transactions that begin further on, by their first offset.
    coming: VecDeque<Aborted>,
    /// Those that have begun and whose marker has not been met.
    aborted: SortedMap<ProducerId, Ongoing>,
    /// Producers with batches in a transaction that was not aborted, and whose marker has not been met.
    committed: SortedSet<ProducerId>,
}

#[derive(Clone, Copy, Debug)]
struct Ongoing {
    aborted: Aborted,
    /// Whether a batch of it was met.
    has_batches: bool,
}

/// What a marker is still for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Behind {
    /// Batches of its transaction stand before it. If it was aborted, the index of aborted transactions
    /// goes on saying so.
    Batches(Option<Aborted>),
    /// Nothing: it may go.
    Nothing,
    /// It ends no transaction; it stays.
    Other,
}

impl Transactions {
    /// Of a log that is read from `start` on, with these aborted transactions.
    pub(super) fn new(aborted: &[Aborted], start: Offset) -> Transactions {
        let mut coming: Vec<Aborted> = aborted
            .iter()
            .filter(|aborted| aborted.marker >= start)
            .copied()
            .collect();
        coming.sort_by_key(|aborted| aborted.first);
        Transactions {
            coming: coming.into(),
            aborted: SortedMap::new(),
            committed: SortedSet::new(),
        }
    }

    /// Takes in a batch of records. Whether it was aborted.
    pub(super) fn data(&mut self, batch: &Header) -> bool {
        self.advance_to(batch);
        if !batch.is_transactional() {
            return false;
        }
        match self.aborted.get_mut(&batch.producer_id) {
            Some(ongoing) => {
                ongoing.has_batches = true;
                true
            }
            None => {
                self.committed.insert(batch.producer_id);
                false
            }
        }
    }

    /// Takes in a control batch with this marker, if it is one.
    pub(super) fn control(&mut self, batch: &Header, marker: Option<Marker>) -> Behind {
        self.advance_to(batch);
        let id = batch.producer_id;
        match marker {
            // Emptied already: it stood for its producer's epoch.
            None if batch.record_count == 0 => Behind::Nothing,
            None => Behind::Other,
            Some(marker) if marker.commit => match self.committed.remove(&id) {
                true => Behind::Batches(None),
                false => Behind::Nothing,
            },
            Some(_) => match self.aborted.remove(&id) {
                Some(ongoing) if ongoing.has_batches => Behind::Batches(Some(ongoing.aborted)),
                _ => Behind::Nothing,
            },
        }
    }

    /// Begins the aborted transactions up to a batch. One whose marker is lost ends at that marker's offset all the same.
    fn advance_to(&mut self, batch: &Header) {
        let (first, last) = (batch.base_offset, batch.last_offset());
        let end_if_passed = |ongoing: &mut SortedMap<ProducerId, Ongoing>, id: ProducerId| {
            if ongoing.get(&id).is_some_and(|it| it.aborted.marker < first) {
                ongoing.remove(&id);
            }
        };
        while let Some(aborted) = self.coming.pop_front_if(|next| next.first <= last) {
            end_if_passed(&mut self.aborted, aborted.producer);
            self.aborted.entry(aborted.producer).or_insert(Ongoing {
                aborted,
                has_batches: false,
            });
        }
        end_if_passed(&mut self.aborted, batch.producer_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Builder;
    use crate::types::{LeaderEpoch, ProducerEpoch, Timestamp};

    #[test]
    fn an_abort_ends_at_its_offset_although_the_marker_is_lost() {
        let producer = ProducerId(7);
        let aborted = [(0, 3), (4, 5), (8, 9)].map(|(first, marker)| Aborted {
            producer,
            first: Offset(first),
            marker: Offset(marker),
            last_stable: Offset(marker + 1),
        });
        let mut transactions = Transactions::new(&aborted, Offset(0));
        let verdicts = [0, 6, 8, 10].map(|offset| {
            let mut batch = Builder::new(Offset(offset), LeaderEpoch(0))
                .producer(producer, ProducerEpoch(0), 0)
                .transactional();
            batch.push(Timestamp(0), None, None, &[]);
            transactions.data(&Header::read(&batch.finish()).unwrap())
        });
        assert_eq!(verdicts, [true, false, true, false]);
    }
}
