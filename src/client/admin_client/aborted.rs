//! The batches that a `read_committed` fetch must skip.

use millstream_formats::batch::{HEADER_BYTES, Header, records};
use millstream_formats::sorted::SortedSet;
use millstream_formats::types::ProducerId;
use millstream_formats::wire::{ControlRecord, FetchAbortedTransaction, control_type};

/// Which batches of an answer belong to aborted transactions (KIP-98): a producer's from the first
/// offset on that the broker names, to its marker.
pub struct Aborted<'a> {
    /// By first offset, the next one first.
    to_come: Vec<&'a FetchAbortedTransaction>,
    open: SortedSet<ProducerId>,
}

impl<'a> Aborted<'a> {
    pub fn new(transactions: &'a [FetchAbortedTransaction]) -> Aborted<'a> {
        let mut to_come: Vec<_> = transactions.iter().collect();
        to_come.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Aborted {
            to_come,
            open: SortedSet::new(),
        }
    }

    /// Whether this batch, the next one, is to be passed over.
    pub fn covers(&mut self, header: &Header, batch: &[u8]) -> bool {
        while let Some(transaction) = self.to_come.last()
            && transaction.first_offset <= header.last_offset().0
        {
            self.open.insert(ProducerId(transaction.producer_id));
            self.to_come.pop();
        }
        if header.is_control() {
            if is_abort(batch) {
                self.open.remove(&header.producer_id);
            }
            return true;
        }
        header.is_transactional() && self.open.contains(&header.producer_id)
    }
}

/// Whether a control batch aborts a transaction.
fn is_abort(batch: &[u8]) -> bool {
    let record = records(&batch[HEADER_BYTES..]).next();
    let key = record.and_then(Result::ok).and_then(|record| record.key);
    key.is_some_and(|key| ControlRecord::decode_key(key) == Ok(control_type::ABORT))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_formats::batch::Builder;
    use millstream_formats::types::{LeaderEpoch, Offset, ProducerEpoch, Timestamp};

    fn batch(base: i64, producer: i64, control: Option<i16>) -> Vec<u8> {
        let mut batch = Builder::new(Offset(base), LeaderEpoch(0)).transactional();
        batch = batch.producer(ProducerId(producer), ProducerEpoch(0), 0);
        match control {
            Some(kind) => {
                batch = batch.control();
                batch.push_control(Timestamp(0), kind, &[0; 6]);
            }
            None => batch.push(Timestamp(0), None, Some(b"v"), &[]),
        }
        batch.finish()
    }

    #[test]
    fn an_aborted_transaction_is_passed_over_up_to_its_marker() {
        let aborted = [
            FetchAbortedTransaction {
                producer_id: 1,
                first_offset: 0,
            },
            FetchAbortedTransaction {
                producer_id: 2,
                first_offset: 4,
            },
        ];
        let mut aborted = Aborted::new(&aborted);
        let mut covered = |base, producer, control| {
            let bytes = batch(base, producer, control);
            let header = Header::read(&bytes).unwrap();
            aborted.covers(&header, &bytes)
        };
        assert!(covered(0, 1, None));
        assert!(!covered(1, 2, None), "its aborted transaction begins later");
        assert!(covered(2, 1, Some(0)), "the marker");
        assert!(!covered(3, 1, None), "behind its marker");
        assert!(covered(4, 2, None));
        assert!(covered(5, 1, Some(1)), "another's commit");
        assert!(covered(6, 2, None), "which does not end it");
    }
}
