//! The promises, checked against what the clients have really done.

use super::model::{Log, Model, RETENTION, offset_in};
use millstream_client::internal::{AclBinding, Part};
use millstream_mirror::reconcile::offsets::{Conflict, Conflicts};
use millstream_mirror::reconcile::{Clusters, Members};
use std::collections::{BTreeMap, BTreeSet};

/// A group and a topic.
type Key = (String, String);
type Logs = BTreeMap<&'static str, Log>;

#[derive(Default)]
pub struct History {
    pub is_failback: bool,
    /// The topics that this cluster had before the failback.
    pub irreplaceable: BTreeSet<&'static str>,
    /// The topics that a cutover has opened.
    pub opened: BTreeSet<String>,
    /// The topics that have been through an undisturbed round. Until then a failback replaces any offset.
    settled: BTreeSet<&'static str>,
    pub own_acls: BTreeSet<AclBinding>,
    /// Each commit at the source, with its logs at that time.
    source_commits: BTreeMap<Key, Vec<(i64, Logs)>>,
    /// The last commit of a consumer here.
    local_commits: BTreeMap<Key, i64>,
}

impl History {
    pub fn on_source_commit(&mut self, id: &str, topic: &str, offset: i64, logs: &Logs) {
        self.source_commits
            .entry((id.into(), topic.into()))
            .or_default()
            .push((offset, logs.clone()));
    }

    pub fn on_local_commit(&mut self, id: &str, topic: &str, offset: i64) {
        if !self.is_failback || self.settled.contains(topic) {
            self.local_commits.insert((id.into(), topic.into()), offset);
        }
    }

    pub fn on_topic_deleted(&mut self, topic: &str) {
        self.irreplaceable.remove(topic);
        self.settled.remove(topic);
        self.local_commits.retain(|key, _| key.1 != topic);
    }

    /// The source's logs when the group first reached that offset there.
    fn logs_at(&self, key: &Key, offset: i64) -> Option<&Logs> {
        let mut commits = self.source_commits.get(key)?.iter();
        commits.find(|(it, _)| *it >= offset).map(|(_, logs)| logs)
    }
}

/// A group of the source in one mirrored topic.
#[derive(Debug)]
struct Consumer<'a> {
    id: &'a str,
    topic: &'a str,
    /// The first offset of the copy that it has not consumed at the source.
    next: i64,
    /// Its offset here, unless a fetch from there is out of range.
    offset: Option<i64>,
    end: i64,
    has_members: bool,
}

impl Model {
    fn consumers(&self) -> Vec<Consumer<'_>> {
        let mut consumers = Vec::new();
        for (topic, local) in self.mirrored() {
            let (part, Log { start, end, .. }) = ((topic.to_owned(), 0), local.log);
            for (id, source) in &self.source_groups {
                let group = &self.groups[id];
                consumers.extend(offset_in(&source.positions, &part).map(|next| Consumer {
                    id,
                    topic,
                    next: next.clamp(start, end),
                    offset:
                        offset_in(&group.positions, &part).filter(|it| (start..=end).contains(it)),
                    end,
                    has_members: group.members.may_consume(topic),
                }));
            }
        }
        consumers
    }

    pub fn check_commit(&mut self, id: &str, part: &Part, offset: i64) {
        let (topic, group) = (&*part.0, &self.groups[id]);
        self.note(format_args!(
            "the mirror commits {offset} in {topic} for {id}"
        ));
        let (key, log) = ((id.to_owned(), topic.to_owned()), self.topics[topic].log);
        assert!(
            !group.members.may_consume(topic),
            "the mirror overwrites a member's offset"
        );
        assert!(
            (log.start..=log.end).contains(&offset),
            "{offset} is outside of {log:?}"
        );
        self.counts.add(
            "commits beside members",
            (group.members != Members::None).into(),
        );
        if let Some(before) = offset_in(&group.positions, part).filter(|it| *it > offset) {
            let has_moved = self.history.local_commits.get(&key) == Some(&before)
                && self.history.logs_at(&key, before).is_none();
            assert!(
                !has_moved,
                "the mirror rewinds a consumer of {id} from {before} to {offset}"
            );
            self.counts.add("rewinds", 1);
        } else if offset > log.start {
            let Some(logs) = self.history.logs_at(&key, offset) else {
                panic!("{id} skips to {offset}, where it has never been");
            };
            for (name, local) in self.mirrored() {
                assert!(
                    local.log.end >= logs[name].end - logs[name].gap,
                    "{id} advances before its output in {name} is copied"
                );
            }
        }
    }

    /// No group would skip a record if the topics opened now, apart from the exceptions that are reported.
    pub fn check_groups(&self, conflicts: &Conflicts, includes_members: bool) {
        for it in self.consumers() {
            let is_reported = conflicts
                .0
                .get(it.id)
                .is_some_and(|(kind, _)| *kind != Conflict::InUse);
            let is_excused = match (it.offset, it.has_members) {
                (Some(_), true) => true,
                (Some(_), false) => is_reported,
                (None, true) => is_reported || !includes_members,
                (None, false) => false,
            };
            assert!(
                it.offset.unwrap_or(it.end) <= it.next || is_excused,
                "{} skips records of {}: {it:?}",
                it.id,
                it.topic
            );
        }
    }

    /// No group without members would repeat a record.
    pub fn check_caught_up(&self) {
        for it in self.consumers() {
            assert!(
                it.has_members || it.offset >= Some(it.next),
                "an offset stays behind: {it:?}"
            );
        }
    }

    pub fn check_promotion(&self, notes: &[String]) {
        assert_eq!(self.missing_partition(), None, "it is not promoted");
        for (name, local) in self.mirrored() {
            let (copy, source) = (local.log, self.source_logs[name]);
            let part = (name.to_owned(), 0);
            let mut offsets = self
                .source_groups
                .values()
                .filter_map(|it| offset_in(&it.positions, &part));
            let has_expired = copy.start < copy.end
                && offsets.all(|offset| offset >= copy.start)
                && notes
                    .iter()
                    .any(|it| it.contains(&format!("to {} of {name}-0", copy.start - 1)));
            assert!(
                (copy.start <= source.start || has_expired) && copy.end >= source.end - source.gap,
                "the promoted {name} lacks records: {copy:?} of {source:?}"
            );
        }
        self.check_groups(&Conflicts::default(), true);
        self.check_caught_up();
    }

    pub fn check_undisturbed_round(&mut self, conflicts: &Conflicts) {
        self.check_groups(conflicts, true);
        let mirrored = Vec::from_iter(self.mirrored().map(|(name, _)| name));
        for topic in &mirrored {
            let permissions = |acls: &BTreeSet<AclBinding>| {
                let matching = acls
                    .iter()
                    .filter(|it| it.resource_name == "*" || topic.starts_with(&it.resource_name));
                BTreeSet::from_iter(matching.map(|it| it.permission))
            };
            let expected = &permissions(&self.source_acls) | &permissions(&self.history.own_acls);
            assert_eq!(
                permissions(&self.acls),
                expected,
                "the permissions on {topic}"
            );
        }
        self.history.settled.extend(mirrored);
    }

    pub fn check_nothing_deleted(&self) {
        let deleted = self.history.own_acls.difference(&self.acls).next();
        assert_eq!(deleted, None, "the mirror deletes the cluster's own ACL");
        for name in &self.history.irreplaceable {
            assert_eq!(
                self.topics[name].settings[RETENTION], "-1",
                "the failback shortens the retention of {name}"
            );
        }
        for (name, _) in self.mirrored() {
            assert!(
                !self.history.opened.contains(name),
                "the failback takes over {name}, which was opened"
            );
        }
    }
}
