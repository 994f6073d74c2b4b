//! DescribeGroups, ListGroups and DeleteGroups.

use super::call::{Call, Delete, Describe, Described, ListFilter, ListedGroup, Reply};
use super::context::Draft;
use super::coordinator::{Context, Coordinator};
use super::kind::{Group, Kind};
use super::records;
use crate::types::ReturnTo;
use crate::wire::{ErrorCode, Str};
use std::ops::Bound;
use std::sync::Arc;

/// A group's state follows from its members, of which this many take as long as listing another group.
const MEMBERS_PER_STEP: usize = 32;

/// Kafka's name of the state of a group that does not exist.
const DEAD: &str = "Dead";

/// Every state and type that a listed group can have.
const LISTED_NAMES: [&str; 11] = [
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "Stable",
    "NotReady",
    "classic",
    "consumer",
    "share",
    "streams",
];

#[doc(hidden)]
impl ListFilter {
    /// The same filter with a few names at most, because each is compared with every group.
    pub fn of(states: &[Str<'_>], types: &[Str<'_>]) -> ListFilter {
        let reduce = |requested: &[Str<'_>]| {
            let is_requested = |name: &&str| requested.iter().any(|text| is_named(text, name));
            // No listed group is dead. An empty filter would match every group.
            let nothing = (!requested.is_empty()).then_some(DEAD);
            let names = LISTED_NAMES.into_iter().filter(is_requested).chain(nothing);
            names.map(String::from).collect()
        };
        ListFilter {
            states: reduce(states),
            types: reduce(types),
        }
    }
}

#[doc(hidden)]
impl Coordinator {
    /// ListGroups for about `limit` groups after an id, of which the filter may drop some. Also returns the last id
    /// that it has looked at, unless no group is left.
    pub fn list_page(
        &self,
        filter: &ListFilter,
        after: Option<&str>,
        limit: usize,
    ) -> (Vec<ListedGroup>, Option<Arc<str>>) {
        let asked_for = |asked: &[String], name: &str| {
            debug_assert!(LISTED_NAMES.contains(&name), "{name}");
            asked.is_empty() || asked.iter().any(|text| is_named(text, name))
        };
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = self.by_id.range::<str, _>((from, Bound::Unbounded));
        let (mut page, mut steps) = (Vec::new(), 0);
        while let Some((id, number)) = rest.next() {
            let group = &self.groups[number];
            let entry = listed(group);
            if asked_for(&filter.states, entry.state) && asked_for(&filter.types, entry.kind) {
                page.push(entry);
            }
            steps += 1 + group.kind.member_count() / MEMBERS_PER_STEP;
            if steps >= limit {
                return (page, rest.next().map(|_| id.clone()));
            }
        }
        (page, None)
    }
}

fn is_named(text: &str, name: &str) -> bool {
    text.trim().eq_ignore_ascii_case(name)
}

impl Coordinator {
    /// DescribeGroups.
    pub(in crate::group) fn describe(&self, describe: &Describe) -> Described {
        match self.get(&describe.group).map(|group| &group.kind) {
            Some(Kind::Classic(classic)) => classic.describe(),
            other => {
                let why = match other {
                    Some(_) => format!("Group {} is not a classic group.", describe.group),
                    None => format!("Group {} not found.", describe.group),
                };
                let dead = Described {
                    state: DEAD,
                    ..Described::refused(ErrorCode::NONE)
                };
                match describe.knows_group_id_not_found {
                    true => Described {
                        error: ErrorCode::GROUP_ID_NOT_FOUND,
                        message: Some(why),
                        ..dead
                    },
                    false => dead,
                }
            }
        }
    }

    /// DeleteGroups. A group with more offsets than a batch holds is deleted in several turns, and
    /// answered in the last. A member that joins meanwhile stops it; offsets committed meanwhile are deleted, too.
    pub(in crate::group) fn delete(
        &mut self,
        context: &mut Context<'_>,
        caller: ReturnTo,
        delete: Delete,
        draft: &mut Draft,
    ) {
        let Some(group) = self.get(&delete.group) else {
            return draft.reply(caller, Reply::Deleted(ErrorCode::GROUP_ID_NOT_FOUND));
        };
        if let Err(error) = group.kind.check_delete() {
            return draft.reply(caller, Reply::Deleted(error));
        }
        match self.begin_share_group_deletion(context, &delete.group, draft) {
            Ok(false) => {}
            // The change holds this reply until the state, and then the group, is deleted.
            Ok(true) => return draft.reply(caller, Reply::Deleted(ErrorCode::NONE)),
            Err(refusal) => return draft.reply(caller, Reply::Deleted(refusal.code)),
        }
        if self.forget_group(&delete.group, draft) {
            return draft.reply(caller, Reply::Deleted(ErrorCode::NONE));
        }
        if !draft.has_records() {
            return draft.reply(caller, Reply::Deleted(ErrorCode::UNKNOWN_SERVER_ERROR));
        }
        self.maintenance
            .defer(context.now, caller, Call::Delete(delete));
    }

    /// Writes the end of all of a group's offsets, then of the group itself. Returns false if only a
    /// part of it fits.
    pub(in crate::group) fn forget_group(&self, id: &str, draft: &mut Draft) -> bool {
        let Some(group) = self.get(id) else {
            return true;
        };
        for (topic, partitions) in group.offsets.topics() {
            for (index, _) in partitions {
                let record = records::no_offset(id, topic, index);
                if !record.is_some_and(|record| draft.push(record)) {
                    return false;
                }
            }
        }
        for (topic, index) in self.pending.of_group(id) {
            if group.offsets.get(topic, index).is_none()
                && !records::no_offset(id, topic, index).is_some_and(|record| draft.push(record))
            {
                return false;
            }
        }
        group.end().is_some_and(|end| draft.push_all(end))
    }
}

/// A group for a listing.
pub(in crate::group) fn listed(group: &Group) -> ListedGroup {
    ListedGroup {
        group: group.id.clone(),
        protocol_type: group.kind.protocol_type(),
        state: group.kind.state_name(),
        kind: group.kind.type_name(),
    }
}
