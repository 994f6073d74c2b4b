//! Kafka's simple assignor: balanced first, then sticky. With more members than partitions, each partition goes to
//! `ceil(members / partitions)` of them.
//!
//! Topics with the same subscribers are balanced together. Kafka does so only if all subscriptions are equal.

use crate::group::partitions::Partitions;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{PartitionIndex, TopicId};
use std::cmp::Reverse;
use std::sync::Arc;

/// As ShareGroupDescribe names it.
pub const ASSIGNOR_NAME: &str = "simple";

/// A member's topics and its previous target.
pub(super) struct Subscriber {
    pub(super) topics: Arc<SortedSet<TopicId>>,
    pub(super) held: Partitions,
}

/// The members' targets, in their order.
pub(super) fn assign(assignable: &Partitions, members: &[Subscriber]) -> Vec<Partitions> {
    let mut by_subscribers: SortedMap<Vec<usize>, Vec<(TopicId, PartitionIndex)>> =
        SortedMap::new();
    let mut pairs = members.windows(2);
    if pairs.all(|it| Arc::ptr_eq(&it[0].topics, &it[1].topics)) {
        let is_wanted = |topic| members.first().is_some_and(|it| it.topics.contains(&topic));
        let partitions = assignable.iter().filter(|(topic, _)| is_wanted(*topic));
        by_subscribers.insert((0..members.len()).collect(), partitions.collect());
    } else {
        for (topic, indexes) in assignable.topics() {
            let subscribers = (0..members.len()).filter(|at| members[*at].topics.contains(&topic));
            let partitions = by_subscribers.entry(subscribers.collect()).or_default();
            partitions.extend(indexes.iter().map(|index| (topic, *index)));
        }
    }
    by_subscribers.retain(|members, partitions| !members.is_empty() && !partitions.is_empty());
    let mut targets = vec![Vec::new(); members.len()];
    for (subscribers, partitions) in &by_subscribers {
        let held = subscribers.iter().map(|at| {
            let held = members[*at].held.iter();
            held.filter_map(|it| partitions.binary_search(&it).ok())
                .collect()
        });
        for (at, shares) in subscribers
            .iter()
            .zip(balance(partitions.len(), held.collect()))
        {
            let shares = shares.into_iter().map(|share| partitions[share]);
            targets[*at].extend(shares.map(|(topic, index)| (topic, vec![index])));
        }
    }
    targets.into_iter().map(Partitions::of).collect()
}

/// Changes the members' lists of the partitions `0..partitions` as little as balance allows.
fn balance(partitions: usize, mut held: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
    let members = held.len();
    let sharing = members.div_ceil(partitions);
    let total = partitions * sharing;
    // The larger quotas go to the members that hold the most.
    let mut order: Vec<usize> = (0..members).collect();
    order.sort_by_key(|member| Reverse(held[*member].len()));
    let mut quotas = vec![total / members; members];
    for member in &order[..total % members] {
        quotas[*member] += 1;
    }

    let mut free = vec![sharing; partitions];
    for (list, quota) in held.iter_mut().zip(&quotas) {
        let mut kept = 0;
        list.retain(|partition| {
            let keeps = kept < *quota && free[*partition] > 0;
            kept += usize::from(keeps);
            free[*partition] -= usize::from(keeps);
            keeps
        });
    }

    // Every member gets its first partition before any gets a second.
    let mut vacancies: Vec<(usize, usize)> = (0..members)
        .flat_map(|member| (held[member].len()..quotas[member]).map(move |round| (round, member)))
        .collect();
    vacancies.sort_unstable();
    let free =
        (0..partitions).flat_map(|partition| std::iter::repeat_n(partition, free[partition]));
    for ((_, member), mut partition) in vacancies.into_iter().zip(free) {
        // Shared partitions make quotas of at most two, so this member has no other. It trades with one that lacks it.
        if sharing > 1
            && held[member].contains(&partition)
            && let Some(other) = held.iter_mut().find(|list| !list.contains(&partition))
        {
            std::mem::swap(&mut other[0], &mut partition);
        }
        held[member].push(partition);
    }
    held
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;

    #[test]
    fn assignments_stay_balanced_and_sticky_while_members_and_partitions_change() {
        let mut held: Vec<Vec<usize>> = Vec::new();
        for step in 0..3000usize {
            let (partitions, members) = (1 + step / 7 % 11, 1 + step * step / 3 % 23);
            held.resize(members, Vec::new());
            held.rotate_left(step % members);
            held.iter_mut()
                .for_each(|list| list.retain(|it| *it < partitions));
            held = balance(partitions, held);
            let sizes = || held.iter().map(Vec::len);
            assert!(sizes().min() >= Some(1) && sizes().max() <= sizes().min().map(|min| min + 1));
            for partition in 0..partitions {
                let holders = held.iter().filter(|list| list.contains(&partition));
                assert_eq!(holders.count(), members.div_ceil(partitions), "{held:?}");
            }
            assert_eq!(balance(partitions, held.clone()), held);
        }
    }

    #[test]
    fn new_member_takes_only_its_share() {
        let held = balance(6, vec![vec![0, 1, 2], vec![3, 4, 5], vec![]]);
        assert_eq!(held, [vec![0, 1], vec![3, 4], vec![2, 5]]);
    }

    #[test]
    fn members_get_only_their_topics() {
        let (a, b) = (Uuid([1; 16]), Uuid([2; 16]));
        let of = |topics: &[TopicId]| {
            Partitions::of(topics.iter().map(|it| (*it, vec![PartitionIndex(0)])))
        };
        let member = |topics: &[TopicId]| Subscriber {
            topics: Arc::new(topics.iter().copied().collect()),
            held: of(&[b]),
        };
        let targets = assign(&of(&[a, b]), &[member(&[a]), member(&[a, b]), member(&[])]);
        assert_eq!(targets, [of(&[a]), of(&[a, b]), of(&[])]);
    }
}
