//! Which series of lag a scrape shows when there are too many.
//!
//! Each group that is behind keeps the partition in which it is furthest behind, so that an alert on the age of its
//! lag fires however many partitions of other groups are busy. The rest goes by age and then by records. Equal ones go
//! by the group's id, so that the same series are shown each time.

use super::{GroupLag, Lags, PartitionLag};
use std::cmp::Reverse;

/// The higher, the sooner it is shown: whether it leads its group, the lag in whole minutes, and in records.
type Rank = (bool, i64, i64);

impl Lags {
    /// Keeps so many partitions, as many sums of topics, and the members and state of as many groups.
    pub(super) fn select(&mut self, limit: usize) {
        let groups = || self.groups.values();
        let partitions: Vec<Rank> = groups().flat_map(partition_ranks).collect();
        let topics = groups().flat_map(|group| &group.topics);
        let topics: Vec<Rank> = topics
            .map(|it| (false, 0, it.records.unwrap_or(0)))
            .collect();
        let groups = groups().map(|group| partition_ranks(group).max().unwrap_or_default());
        let groups: Vec<Rank> = groups.collect();
        self.is_cut |= partitions.len().max(groups.len()) > limit;
        let [mut partitions, mut topics, mut groups] =
            [partitions, topics, groups].map(|ranks| highest(&ranks, limit).into_iter());
        for group in self.groups.values_mut() {
            group.partitions.retain(|_| partitions.next() == Some(true));
            group.topics.retain(|_| topics.next() == Some(true));
            group.is_shown = groups.next() == Some(true);
        }
    }
}

fn partition_ranks(group: &GroupLag) -> impl Iterator<Item = Rank> {
    let lag = |it: &PartitionLag| (it.behind_ms.unwrap_or(0), it.records().unwrap_or(0));
    let lags = move || group.partitions.iter().map(lag).enumerate();
    let furthest = lags().max_by_key(|(at, lag)| (*lag, Reverse(*at)));
    lags().map(move |(at, (behind_ms, records))| {
        let leads = records > 0 && furthest.is_some_and(|(furthest, _)| furthest == at);
        (leads, behind_ms / 60_000, records)
    })
}

/// For each rank, whether it is among the `limit` highest. Of equal ones, the first are.
fn highest(ranks: &[Rank], limit: usize) -> Vec<bool> {
    let mut is_kept = vec![true; ranks.len()];
    if ranks.len() > limit {
        let mut order: Vec<usize> = (0..ranks.len()).collect();
        order.select_nth_unstable_by_key(limit, |at| (Reverse(ranks[*at]), *at));
        order[limit..].iter().for_each(|at| is_kept[*at] = false);
    }
    is_kept
}
