//! The transactions that keep a last stable offset from advancing.

use super::Collector;
use crate::observation::TopicPartition;
use crate::open_transaction::OpenTransactions;
use crate::report::Check;
use millstream_client::internal::Snapshot;
use std::collections::BTreeMap;

const CHECKS: &[Check] = &[Check::BlockingTransaction];

impl Collector<'_> {
    /// `first` are the last stable offsets at the start of the interval.
    pub(super) fn find_blockers(
        &mut self,
        snapshot: &Snapshot,
        first: &BTreeMap<TopicPartition, i64>,
    ) {
        let mut stuck = self.stable_offsets(snapshot);
        stuck.retain(|id, offset| {
            let end = self
                .seen
                .partition(id)
                .and_then(|partition| partition.ends.first());
            first.get(id) == Some(&*offset) && end > Some(&*offset)
        });
        let partitions =
            Vec::from_iter(stuck.keys().map(|(topic, index)| (topic.as_str(), *index)));
        let mut found = OpenTransactions::find(self, snapshot, &partitions);
        for error in found.errors {
            self.skip(CHECKS, error.to_string());
        }
        found.open.retain(|it| {
            stuck.get(&(it.topic.clone(), it.partition))
                == Some(&it.producer.current_txn_start_offset)
        });
        if found.open.iter().any(|it| it.is_unknown) {
            let reason = "an open transaction is unknown; it needs Describe on all transactional ids, and all coordinators";
            self.skip(CHECKS, reason.to_owned());
        }
        self.seen.blockers = found.open;
    }
}
