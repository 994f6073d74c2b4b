//! Both clusters, their clients and their faults. Each topic has one partition.

use super::oracle::History;
use crate::random::Random;
use crate::several::ledger::Counts;
use crate::trace::Trace;
use millstream_client::internal::{
    AclBinding, CommittedOffset, MirrorDefinition, MirrorTopic, Part, mirror_topic,
};
use millstream_formats::types::{LeaderEpoch, Offset};
use millstream_mirror::Result;
use millstream_mirror::reconcile::ledger::{Changes, Ledger};
use millstream_mirror::reconcile::settings::Settings;
use millstream_mirror::reconcile::{
    Bound, Clusters, LocalGroup, Members, Positions, Progress, Side, Snapshot, SourceGroup,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

pub const MIRROR: &str = "m";
pub const TOPICS: [&str; 2] = ["hr.reviews", "orders"];
pub const OWN_TOPIC: &str = "hr.salaries";
pub const RETENTION: &str = "retention.ms";
const GROUPS: [&str; 3] = ["billing", "job", "nightly"];

#[derive(Clone, Copy, Default, Debug)]
pub struct Log {
    pub start: i64,
    pub end: i64,
    /// The first offset of an open transaction.
    pub open: Option<i64>,
    /// The offsets before the end whose batches compaction has removed.
    pub gap: i64,
}

pub struct LocalTopic {
    pub log: Log,
    pub settings: Settings,
    pub complete_ms: Option<i64>,
}

impl LocalTopic {
    pub fn is_mirrored(&self) -> bool {
        self.settings.contains_key(mirror_topic::MIRROR)
    }
}

pub struct Model {
    pub random: Random,
    pub counts: Counts,
    pub history: History,
    pub now_ms: i64,
    trace: Rc<RefCell<Trace>>,
    /// Requests fail, and the source's clients act between them.
    pub is_disturbed: bool,
    /// The requests after which the coordinator or the command dies.
    pub requests_left: Option<u64>,
    pub source_logs: BTreeMap<&'static str, Log>,
    pub source_groups: BTreeMap<String, SourceGroup>,
    pub source_acls: BTreeSet<AclBinding>,
    pub refuses_settings: bool,
    pub topics: BTreeMap<&'static str, LocalTopic>,
    pub has_own_topic: bool,
    pub groups: BTreeMap<String, LocalGroup>,
    pub acls: BTreeSet<AclBinding>,
    /// The cluster's dynamic defaults, and the mirror that they define.
    settings: Settings,
    pub definition: Option<MirrorDefinition>,
}

fn position(offset: i64) -> CommittedOffset {
    CommittedOffset {
        offset: Some(Offset(offset)),
        epoch: LeaderEpoch::UNKNOWN,
        metadata: String::new(),
    }
}

pub fn offset_in(positions: &Positions, part: &Part) -> Option<i64> {
    Some(positions.get(part)?.offset?.0)
}

impl Model {
    pub fn new(seed: u64, trace: Rc<RefCell<Trace>>) -> Model {
        let mut random = Random::new(seed);
        let (failback, log) = (
            random.one_in(3),
            Log {
                end: 20,
                ..Log::default()
            },
        );
        let mut model = Model {
            refuses_settings: random.one_in(8),
            random,
            counts: Counts::default(),
            history: History::default(),
            now_ms: 0,
            trace,
            is_disturbed: false,
            requests_left: None,
            source_logs: TOPICS.map(|name| (name, log)).into(),
            source_groups: BTreeMap::new(),
            source_acls: BTreeSet::new(),
            topics: BTreeMap::new(),
            has_own_topic: false,
            groups: GROUPS
                .map(|id| (id.to_owned(), LocalGroup::default()))
                .into(),
            acls: BTreeSet::new(),
            settings: Settings::new(),
            definition: None,
        };
        model.change_settings(
            &MirrorDefinition {
                name: MIRROR.into(),
                failback,
                ..MirrorDefinition::default()
            }
            .settings(),
        );
        for name in TOPICS.into_iter().filter(|_| failback) {
            let settings = Settings::from([(RETENTION.into(), "-1".into())]);
            model.topics.insert(
                name,
                LocalTopic {
                    log,
                    settings,
                    complete_ms: None,
                },
            );
            model.history.irreplaceable.insert(name);
            model
                .group(GROUPS[0])
                .positions
                .insert((name.into(), 0), position(log.end));
            model.commit_at_source(GROUPS[0], name, 5);
        }
        model.history.is_failback = failback;
        let shared = model.draw_acl();
        for acls in [
            &mut model.source_acls,
            &mut model.acls,
            &mut model.history.own_acls,
        ] {
            acls.insert(shared.clone());
        }
        model
    }

    pub fn note(&self, event: std::fmt::Arguments<'_>) {
        self.trace
            .borrow_mut()
            .note(self.now_ms as u64 * 1000, event);
    }

    pub fn ledger(&self) -> Ledger {
        Ledger::read(MIRROR, &self.settings)
    }

    pub fn mirrored(&self) -> impl Iterator<Item = (&'static str, &LocalTopic)> {
        self.topics
            .iter()
            .filter(|(_, it)| it.is_mirrored())
            .map(|(name, it)| (*name, it))
    }

    fn group(&mut self, id: &str) -> &mut LocalGroup {
        self.groups.get_mut(id).expect("it is one of GROUPS")
    }

    fn between(&mut self, low: i64, high: i64) -> i64 {
        self.random.between(low as u64, high.max(low) as u64) as i64
    }

    fn draw_acl(&mut self) -> AclBinding {
        let (name, pattern_type) =
            *self
                .random
                .pick(&[("*", 3), ("hr.", 4), (TOPICS[0], 3), (TOPICS[1], 3)]);
        AclBinding {
            resource_type: 2,
            resource_name: name.into(),
            pattern_type,
            principal: "User:intern".into(),
            host: "*".into(),
            operation: 3,
            permission: *self.random.pick(&[2, 3]),
        }
    }

    fn change_settings(&mut self, changes: &Changes) {
        self.note(format_args!("store {changes:?}"));
        for (key, value) in changes {
            match value {
                Some(value) => self.settings.insert(key.clone(), value.clone()),
                None => self.settings.remove(key),
            };
        }
        self.definition =
            MirrorDefinition::read(&self.settings.clone().into_iter().collect(), MIRROR);
    }

    /// Performs a request of the mirror, unless it is lost. Its response may be lost too.
    pub fn request<T>(&mut self, perform: impl FnOnce(&mut Model) -> T) -> Result<T> {
        self.now_ms += 1;
        if let Some(left) = &mut self.requests_left {
            *left = left.checked_sub(1).ok_or("the process has died")?;
        }
        if self.is_disturbed && self.random.one_in(10) {
            self.act_at_source();
        }
        if self.is_disturbed && self.random.one_in(40) {
            return Err("the request is lost".into());
        }
        let response = perform(self);
        match self.is_disturbed && self.random.one_in(40) {
            true => Err("the response is lost".into()),
            false => Ok(response),
        }
    }

    /// The leaders fetch, each with this chance in percent of catching up.
    pub fn fetch(&mut self, percent: u64) {
        for (name, topic) in &mut self.topics {
            if !topic.is_mirrored() || topic.settings.contains_key(mirror_topic::SEALED) {
                continue;
            }
            let source = self.source_logs[name];
            let limit = if self.random.percent(percent) {
                i64::MAX
            } else {
                topic.log.end + 1
            };
            topic.log.end = limit.min(source.end - source.gap);
            topic.log.open = source.open.filter(|first| *first < topic.log.end);
            if topic.log.end == source.end {
                topic.complete_ms = Some(self.now_ms);
            }
        }
    }

    pub fn stop_source_clients(&mut self) {
        self.source_logs
            .values_mut()
            .for_each(|log| log.open = None);
        self.source_groups
            .values_mut()
            .for_each(|it| it.has_members = false);
    }

    pub fn expire_records(&mut self, name: &str) {
        if let Some(topic) = self
            .topics
            .get_mut(name)
            .filter(|it| it.settings[RETENTION] != "-1")
        {
            let log = &mut topic.log;
            log.start = (log.start + self.random.below(12) as i64).min(log.open.unwrap_or(log.end));
        }
    }

    fn commit_at_source(&mut self, id: &str, topic: &str, offset: i64) {
        self.note(format_args!(
            "{id} commits {offset} in {topic} at the source"
        ));
        let group = self.source_groups.entry(id.into()).or_default();
        group.positions.insert((topic.into(), 0), position(offset));
        group.has_members = self.random.one_in(3);
        self.history
            .on_source_commit(id, topic, offset, &self.source_logs);
    }

    pub fn act_at_source(&mut self) {
        let (name, id) = (*self.random.pick(&TOPICS), *self.random.pick(&GROUPS));
        let mut log = self.source_logs[name];
        match self.random.below(12) {
            0..3 => (log.end, log.gap) = (log.end + self.between(1, 9), 0),
            3 => {
                log.open = log.open.is_none().then_some(log.end);
                (log.end, log.gap) = (log.end + 1, 0);
            }
            4 if log.open.is_none() => (log.end, log.gap) = (log.end + 1, log.gap + 1),
            5 => {
                let copied = self.topics.get(name).map_or(0, |it| it.log.end);
                log.start = self.between(log.start, copied.min(log.open.unwrap_or(copied)));
            }
            6 | 7 => {
                let acl = self.draw_acl();
                if !self.source_acls.remove(&acl) {
                    self.source_acls.insert(acl);
                }
            }
            _ => {
                let current = self
                    .source_groups
                    .get(id)
                    .and_then(|it| offset_in(&it.positions, &(name.into(), 0)));
                let is_reset = self.random.one_in(5);
                let offset =
                    self.between(current.filter(|_| !is_reset).unwrap_or(log.start), log.end);
                self.commit_at_source(id, name, offset);
            }
        }
        self.note(format_args!("{name} at the source: {log:?}"));
        self.source_logs.insert(name, log);
    }

    pub fn act_here(&mut self) {
        let (name, id) = (*self.random.pick(&TOPICS), *self.random.pick(&GROUPS));
        let (part, action) = ((name.to_owned(), 0), self.random.below(9));
        let end = self
            .topics
            .get(name)
            .filter(|it| it.is_mirrored())
            .map(|it| it.log.end);
        match (action, end) {
            (0, Some(_)) => {
                self.topics.remove(name);
                self.groups
                    .values_mut()
                    .for_each(|it| drop(it.positions.remove(&part)));
                self.history.on_topic_deleted(name);
                self.counts.add("topics deleted", 1);
            }
            (1, _) => self.expire_records(name),
            (2 | 3, Some(end))
                if offset_in(&self.groups[id].positions, &part).is_some_and(|it| it < end) =>
            {
                self.group(id).positions.insert(part, position(end));
                self.history.on_local_commit(id, name, end);
            }
            (4, _) => *self.group(id) = LocalGroup::default(),
            (5, _) => self.has_own_topic ^= true,
            (6, _) => {
                let acl = self.draw_acl();
                if !self.ledger().created_acls().contains(&acl) && self.acls.insert(acl.clone()) {
                    self.history.own_acls.insert(acl);
                }
            }
            _ => {
                self.group(id).members = match self.random.below(6) {
                    0 => Members::Unknown,
                    1 => Members::Subscribed([name.to_owned()].into()),
                    2 | 3 => Members::Subscribed([OWN_TOPIC.to_owned()].into()),
                    _ => Members::None,
                }
            }
        }
        let log = self.topics.get(name).map(|it| it.log);
        self.note(format_args!(
            "here, {name} is {log:?}, and {id} is {:?}",
            self.groups[id]
        ));
    }
}

impl Clusters for Model {
    fn now_ms(&self) -> i64 {
        self.now_ms
    }

    fn partitions(&self) -> Vec<Part> {
        Vec::from_iter(self.mirrored().map(|(name, _)| (name.to_owned(), 0)))
    }

    fn missing_partition(&self) -> Option<Part> {
        let name = TOPICS
            .into_iter()
            .find(|it| !self.topics.contains_key(it))?;
        Some((name.into(), 0))
    }

    fn superseded_offsets(&self) -> (BTreeSet<String>, Changes) {
        let topics = self.mirrored().map(|(name, it)| MirrorTopic {
            name: name.into(),
            epochs: vec![0],
            settings: Arc::new(it.settings.clone().into_iter().collect()),
        });
        self.ledger().superseded_offsets(
            self.definition.as_ref().expect("the mirror exists"),
            &Vec::from_iter(topics),
        )
    }

    fn list_offsets(&mut self, side: Side, bound: Bound, parts: &[Part]) -> BTreeMap<Part, i64> {
        let offsets = parts.iter().filter_map(|part| {
            let log = self
                .request(|model| match side {
                    Side::Source => model.source_logs[&*part.0],
                    Side::Local => model.topics[&*part.0].log,
                })
                .ok()?;
            let offset = match bound {
                Bound::Start => log.start,
                Bound::LastStable => log.open.unwrap_or(log.end),
                Bound::HighWatermark => log.end,
            };
            Some((part.clone(), offset))
        });
        offsets.collect()
    }

    fn progress(&mut self) -> Result<BTreeMap<Part, Progress>> {
        let progress = |it: &LocalTopic| Progress {
            is_copying: true,
            has_gap: false,
            complete_ms: it.complete_ms,
        };
        self.request(|model| {
            model
                .mirrored()
                .map(|(name, it)| ((name.to_owned(), 0), progress(it)))
                .collect()
        })
    }

    fn await_fetch(&mut self) -> Result<()> {
        self.request(|model| model.fetch(60))
    }

    fn is_compacted_away(&mut self, part: &Part, offsets: Range<i64>) -> Result<bool> {
        let log = self.request(|model| model.source_logs[&*part.0])?;
        let is_gap = log.end - log.gap <= offsets.start && offsets.end <= log.end;
        self.counts.add("gaps at the end", is_gap.into());
        Ok(is_gap)
    }

    fn is_skip_accepted(&self, _: &Part, _: i64) -> bool {
        false
    }

    fn source_groups(&mut self, _: bool) -> Snapshot {
        let (parts, mut snapshot) = (self.partitions(), Snapshot::default());
        for id in GROUPS {
            match self.request(|model| model.source_groups.get(id).cloned().unwrap_or_default()) {
                Ok(mut group) => {
                    group.positions.retain(|part, _| parts.contains(part));
                    if !group.positions.is_empty() {
                        snapshot.groups.insert(id.into(), group);
                    }
                }
                Err(why) => snapshot.errors.push(why),
            }
        }
        snapshot
    }

    fn local_groups(
        &mut self,
        snapshot: &Snapshot,
    ) -> Result<BTreeMap<String, Result<LocalGroup>>> {
        self.request(|_| ())?;
        let ids = snapshot.groups.keys();
        Ok(ids
            .map(|id| (id.clone(), self.request(|model| model.groups[id].clone())))
            .collect())
    }

    fn commit(&mut self, id: &str, _: &LocalGroup, positions: &Positions) -> Result<()> {
        self.request(|model| {
            for (part, position) in positions {
                model.check_commit(id, part, position.offset.expect("it is an offset").0);
                model
                    .group(id)
                    .positions
                    .insert(part.clone(), position.clone());
            }
        })
    }

    fn store(&mut self, changes: &Changes) -> Result<()> {
        match changes.is_empty() {
            true => Ok(()),
            false => self.request(|model| model.change_settings(changes)),
        }
    }
}
