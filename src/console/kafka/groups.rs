//! Consumer groups: their members, committed offsets and lag.

use super::topics::{PerPartition, Place};
use super::{View, refusal};
use millstream::sorted::SortedMap;
use millstream::wire::ErrorCode;
use millstream_client::Result;
use millstream_client::internal::{Committer, Group, GroupKind, ListedGroup, Outcome, group_by};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

const GROUPS_PER_REQUEST: usize = 50;
/// Committed offsets and start offsets that one call loads. The lag of further groups is unknown.
const OFFSETS_MAX: usize = 500_000;

/// A number for each partition of some groups, by group id.
pub type PerGroup = BTreeMap<String, PerPartition>;

/// Applies [`OFFSETS_MAX`] to all coordinators and kinds of groups together.
#[derive(Default)]
pub(super) struct OffsetBudget {
    loaded: AtomicUsize,
    has_skipped_groups: AtomicBool,
}

impl OffsetBudget {
    /// Fetches the offsets of a few groups at a time, while the budget lasts.
    pub(super) fn load<G, T>(
        &self,
        groups: &[G],
        mut fetch: impl FnMut(&[G]) -> Result<Vec<(T, PerPartition)>>,
    ) -> Result<Vec<(T, PerPartition)>> {
        let mut all = Vec::new();
        for groups in groups.chunks(GROUPS_PER_REQUEST) {
            if self.loaded.load(Ordering::Relaxed) > OFFSETS_MAX {
                self.has_skipped_groups.store(true, Ordering::Relaxed);
                break;
            }
            let fetched = fetch(groups)?;
            let count = fetched.iter().flat_map(|it| it.1.iter()).count();
            self.loaded.fetch_add(count, Ordering::Relaxed);
            all.extend(fetched);
        }
        Ok(all)
    }
}

pub fn group_json(group: &ListedGroup) -> Value {
    json!({
        "id": group.id,
        "state": group.state,
        "kind": group.kind.to_ascii_lowercase(),
        "coordinator": group.coordinator.0,
    })
}

impl View<'_> {
    /// The groups of all coordinators, by id.
    pub fn groups(&self) -> Vec<ListedGroup> {
        let listed = self.query_all(|admin, node| {
            let listed = admin.list_groups(node, &[], &[])?;
            listed.check("list the groups")
        });
        let mut groups: Vec<ListedGroup> = listed.into_values().flatten().collect();
        groups.sort_by(|a, b| a.id.cmp(&b.id));
        groups.dedup_by(|a, b| a.id == b.id);
        groups
    }

    /// Unlike FindCoordinator, this never creates the offsets topic.
    pub fn group(&self, id: &str) -> Result<ListedGroup> {
        let found = self.groups().into_iter().find(|group| group.id == id);
        found.ok_or_else(|| {
            let message = "it does not exist, its coordinator is down, or you may not describe it";
            let operation = format!("find group {id}");
            refusal(operation, ErrorCode::GROUP_ID_NOT_FOUND, Some(message))
        })
    }

    /// The members of those groups that the viewer may describe.
    pub fn describe_groups(&self, groups: &[ListedGroup]) -> BTreeMap<String, Group> {
        let described = self.query_each(&by_coordinator(groups), |admin, node, groups| {
            let mut described = Vec::new();
            for kind in [
                GroupKind::Classic,
                GroupKind::Consumer,
                GroupKind::Share,
                GroupKind::Streams,
            ] {
                let of_kind = groups.iter().filter(|group| group.described_as() == kind);
                let ids: Vec<&String> = of_kind.map(|group| &group.id).collect();
                described.extend(admin.describe_groups(node, kind, &ids)?);
            }
            Ok(described)
        });
        let groups = described.into_values().flatten().filter_map(Outcome::ok);
        let groups = groups.map(|mut group| {
            // The bytes of another protocol may happen to decode as a consumer's.
            if group.kind == GroupKind::Classic && group.protocol_type != "consumer" {
                group.members.iter_mut().for_each(|it| it.assigned.clear());
            }
            (group.id.clone(), group)
        });
        groups.collect()
    }

    /// The committed offsets of those groups that the viewer may describe; of share groups, the start offsets.
    /// The second map has the lags of the share groups, which do not follow from their offsets.
    pub fn committed(&self, groups: &[ListedGroup]) -> (PerGroup, PerGroup) {
        let budget = OffsetBudget::default();
        let committed = self.query_each(&by_coordinator(groups), |admin, node, groups| {
            budget.load(groups, |groups| {
                let mut committed = Vec::new();
                let ids: Vec<&String> = groups.iter().map(|group| &group.id).collect();
                for (group, fetched) in admin.fetch_offsets(node, &ids, Committer::OUTSIDE, None)? {
                    let Some(partitions) = fetched.ok() else {
                        continue;
                    };
                    let mut offsets = PerPartition::default();
                    for ((topic, index), committed) in partitions {
                        if let Some(offset) = committed.ok().and_then(|it| it.offset) {
                            offsets.insert(&topic, index, offset.0);
                        }
                    }
                    committed.push((group, offsets));
                }
                Ok(committed)
            })
        });
        let (starts, share_lags) = self.share_offsets(groups, &budget);
        if budget.has_skipped_groups.into_inner() {
            self.warn("There are too many offsets to show the lag of every group.".into());
        }
        let committed = committed.into_values().flatten().chain(starts);
        (committed.collect(), share_lags)
    }

    /// Loads the topics that these offsets belong to, and returns the high watermarks of their partitions.
    pub fn high_watermarks(&mut self, committed: &PerGroup) -> Result<PerPartition> {
        let offsets = committed.values().flat_map(PerPartition::iter);
        let partitions: Vec<(&str, i32)> =
            offsets.map(|(topic, index, _)| (topic, index)).collect();
        let names = committed.values().flat_map(|offsets| offsets.0.keys());
        let mut names: Vec<&str> = names.map(String::as_str).collect();
        names.sort_unstable();
        names.dedup();
        self.load(Some(&names))?;
        Ok(self.offsets(&partitions, Place::HighWatermark))
    }
}

fn by_coordinator(groups: &[ListedGroup]) -> SortedMap<i32, Vec<&ListedGroup>> {
    group_by(groups.iter().map(|group| (group.coordinator.0, group)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_of_one_load_count_against_the_next() {
        let budget = OffsetBudget::default();
        let load = |groups: usize, offsets_per_request: usize| {
            let loaded = budget.load(&vec![(); groups], |_| {
                let offsets = (0..offsets_per_request as i32).map(|index| (index, 0));
                let topics = [("t".to_owned(), offsets.collect())];
                Ok(vec![((), PerPartition(BTreeMap::from(topics)))])
            });
            let has_skipped = budget.has_skipped_groups.load(Ordering::Relaxed);
            (loaded.unwrap().len(), has_skipped)
        };
        assert_eq!(load(1, OFFSETS_MAX - 1), (1, false));
        assert_eq!(load(3 * GROUPS_PER_REQUEST, 1), (2, true));
    }
}
