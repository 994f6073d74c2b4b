//! How far groups are behind: what they have committed, held against the logs, with the time at which
//! what they have not consumed was written.
//!
//! It is reckoned here, by the thread that answers, when somebody asks; no commit, fetch or produce knows
//! of it. The shards are asked in portions ([`limits::GROUP_STANDINGS_PER_PAGE`],
//! [`limits::GROUP_TIMES_PER_TURN`]), and records are read by the threads for such work, each once: what
//! is told of a place stays true, so it is kept while a group is there.
//!
//! Up to [`OFFSETS_READ_MAX`] offsets are read and summed. `selection` then chooses those that are shown by their lag.

mod selection;

use super::{ClusterView, LocalLog, Said, Watched};
use crate::group::{Bookmark, Standing, StandingOffset, Told};
use crate::limits;
use crate::metadata::{OFFSETS_TOPIC_NAME, coordinator_in};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Offset, PartitionId, PartitionIndex, ShardId, Timestamp};
use millstream_formats::internal::{ColdSort, Lag, Waiting};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

/// The offsets and groups that one scrape reads. Each takes about 150 bytes meanwhile.
pub(super) const OFFSETS_READ_MAX: usize = 1_000_000;
/// How often one scrape reads them while coordinators move between shards.
const READS_MAX: u32 = 2;

/// All groups of a broker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Lags {
    /// By id.
    pub(super) groups: SortedMap<Arc<str>, GroupLag>,
    /// The offsets that were read, and those of them whose lag is unknown.
    pub(super) offsets: usize,
    pub(super) unknown: usize,
    /// Whether there are more than are shown.
    pub(super) is_cut: bool,
    /// Whether there are more than are read.
    pub(super) has_unread: bool,
    /// Whether groups may be missing, because of that or of a silent shard.
    pub(super) is_partial: bool,
    /// Groups of which offsets may be missing.
    partial_groups: SortedSet<Arc<str>>,
}

/// One group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct GroupLag {
    /// Kafka's name of the type.
    pub(super) kind: &'static str,
    /// Kafka's name of the state.
    pub(super) state: &'static str,
    /// How many members it has.
    pub(super) members: usize,
    /// Those that are shown, by topic and partition.
    pub(super) partitions: Vec<PartitionLag>,
    /// Those that are shown, by name. Each is summed over all of its partitions.
    pub(super) topics: Vec<TopicLag>,
    /// Its lag in all topics; nothing if a part of it is unknown, or if it has no offsets.
    pub(super) records: Option<i64>,
    /// Whether more than that sum is shown.
    is_shown: bool,
}

/// The sums of one group in one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct TopicLag {
    pub(super) topic: Arc<str>,
    pub(super) offsets: i128,
    /// Nothing if a term is unknown: the sum would look like a group that catches up.
    pub(super) records: Option<i64>,
}

/// One partition that a group has committed an offset of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PartitionLag {
    /// The offset, and who consumes the partition.
    pub(super) at: StandingOffset,
    /// Nothing if no leader reports the log's offsets.
    lag: Option<Lag>,
    /// How long the oldest record that is not consumed has been there, ms; 0 if there is none. Nothing
    /// where that is not known.
    pub(super) behind_ms: Option<i64>,
}

impl PartitionLag {
    /// The offset; none where a client has committed -1, by which it says that there is none.
    pub(super) fn offset(&self) -> Option<Offset> {
        Some(self.at.offset).filter(|offset| offset.0 >= 0)
    }

    /// Records that are not consumed.
    pub(super) fn records(&self) -> Option<i64> {
        self.lag?.records()
    }
}

/// The offset of a record that a group is at.
type Place = (PartitionId, Offset);

/// When records were written that groups are at. Nothing for what could not be told: it is asked again.
#[derive(Debug, Default)]
pub(super) struct Times {
    known: SortedMap<Place, Waiting>,
    /// For how many scrapes in a row a place has been wanted and not looked up.
    waiting: SortedMap<Place, u32>,
}

/// A place in a log whose time is wanted.
struct Wanted {
    /// The shard whose replica has the record; without one, it is fetched from the leader.
    shard: Option<ShardId>,
    /// Where the log is read, which lies behind the markers that were found before. `None` if all is known.
    from: Option<Offset>,
    /// Whether a group has its largest lag there.
    is_largest: bool,
    /// How many records lie behind it.
    records: i64,
}

/// Asks the shards, and remembers the times.
pub(super) fn gather(
    watched: &Watched,
    said: &[Said],
    view: Option<&ClusterView<'_>>,
    times: &mut Times,
) -> Lags {
    let is_partial = said.iter().any(|said| !said.answers);
    let may_move = said.len() > 1 && !is_partial;
    let owners = || view.filter(|_| may_move).map(coordinator_shards);
    let (mut before, mut attempts) = (owners(), 1..READS_MAX);
    let (mut lags, now) = loop {
        let mut lags = Lags {
            is_partial,
            ..Lags::default()
        };
        let (mut now, mut room) = (Timestamp::NONE, OFFSETS_READ_MAX);
        for shard in said.iter().filter(|said| said.answers) {
            now = now.max(lags.read(watched, shard.report.core.shard, None, &mut room));
        }
        // Shards are read one after another, so a coordinator that moves may be missed.
        let has_moved = std::mem::replace(&mut before, owners()) != before;
        lags.is_partial |= has_moved;
        if !has_moved || attempts.next().is_none() {
            break (lags, now);
        }
    };
    lags.measure(watched, &Logs::of(said, view), times, now);
    lags.sum_up();
    lags.select(limits::GROUP_OFFSETS_SHOWN_MAX);
    lags
}

/// The shard of each partition of `__consumer_offsets` that this broker leads.
fn coordinator_shards(view: &ClusterView<'_>) -> SortedMap<PartitionId, ShardId> {
    let Some(topic) = view.image.topic(OFFSETS_TOPIC_NAME) else {
        return SortedMap::new();
    };
    let ids = (topic.partitions.iter()).map(|(index, _)| PartitionId::new(topic.id, index.0));
    let logs = view.cluster.local_logs(&Vec::from_iter(ids)).into_iter();
    let led = logs.filter(|log| log.is_led);
    led.map(|log| (log.id, log.shard)).collect()
}

/// One group, at a cost that depends on no other group or partition.
pub(super) fn gather_one(watched: &Watched, view: &ClusterView<'_>, group: &str) -> Lags {
    let mut lags = Lags::default();
    let topic = view.image.topic(OFFSETS_TOPIC_NAME);
    let coordinator = topic.and_then(|topic| coordinator_in(topic, group));
    let Some(log) = view.cluster.local_logs(coordinator.as_slice()).pop() else {
        return lags;
    };
    let mut room = limits::GROUP_OFFSETS_SHOWN_MAX;
    let now = lags.read(watched, log.shard, Some((log.id.index, group)), &mut room);
    let topics = lags.partitions().filter_map(|(_, lag)| {
        let topic = view.image.topic(&lag.at.topic)?;
        Some((PartitionId::new(topic.id, lag.at.partition.0), &*topic.name))
    });
    let names: SortedMap<PartitionId, &str> = topics.collect();
    let ids: Vec<PartitionId> = names.keys().copied().collect();
    let local = view.cluster.local_logs(&ids).into_iter();
    let logs = Logs {
        local: local
            .map(|it| ((names[&it.id], it.id.index.0), it))
            .collect(),
        view: Some(view),
    };
    lags.measure(watched, &logs, &mut Times::default(), now);
    lags
}

impl Lags {
    /// Adds a shard's groups, or only one of a coordinator, as far as there is room. Returns when it told of them.
    fn read(
        &mut self,
        watched: &Watched,
        shard: ShardId,
        only: Option<(PartitionIndex, &str)>,
        room: &mut usize,
    ) -> Timestamp {
        let mut from = only.map(|(coordinator, group)| Bookmark {
            coordinator,
            told: Some(Told {
                group: group.into(),
                // Before its first offset.
                offset: Some(("".into(), PartitionIndex(i32::MIN))),
            }),
        });
        let mut at = Timestamp::NONE;
        let mut last_group = None;
        // A shard that says nothing is not waited for again.
        'pages: while let Some(page) = (watched.standings)(shard, from.take()) {
            at = page.at;
            for standing in page.standings {
                if only.is_some_and(|(_, group)| *standing.group != *group) {
                    return at;
                }
                last_group = Some(standing.group.clone());
                let Some(left) = room.checked_sub(1 + standing.offsets.len()) else {
                    (self.is_cut, self.has_unread, *room) = (true, true, 0);
                    break 'pages;
                };
                *room = left;
                self.add(standing);
            }
            from = page.next;
            if from.is_none() {
                return at;
            }
        }
        self.is_partial = true;
        self.partial_groups.extend(last_group);
        at
    }

    /// Finds out how far each offset is behind, in records and in time.
    fn measure(&mut self, watched: &Watched, logs: &Logs<'_>, times: &mut Times, now: Timestamp) {
        let offsets = logs.leader_offsets(self);
        let mut wanted: SortedMap<Place, Wanted> = SortedMap::new();
        for group in self.groups.values_mut() {
            let mut largest: Option<(i64, Place)> = None;
            for lag in &mut group.partitions {
                let Some((id, range)) = logs.id(&lag.at).and_then(|id| offsets.get_key_value(&id))
                else {
                    continue;
                };
                let found = lag.lag.insert(Lag::new(Some(lag.at.offset), range.clone()));
                let Some((next, records)) = found.unread_from().zip(found.records()) else {
                    continue;
                };
                let place = (*id, next);
                if let Some(waiting) = times.known.get(&place) {
                    found.learn(*waiting);
                }
                let from = found.unread_from();
                let replica = logs.find(&lag.at);
                let replica = replica.filter(|log| log.readable.contains(&from.unwrap_or(next)));
                wanted.entry(place).or_insert(Wanted {
                    shard: replica.map(|log| log.shard),
                    from,
                    is_largest: false,
                    records,
                });
                largest = largest.max(Some((records, place)));
            }
            if let Some(wanted) = largest.and_then(|(_, place)| wanted.get_mut(&place)) {
                wanted.is_largest = true;
            }
        }
        times.learn(watched, logs.view, &wanted);
        let lags = self.groups.values_mut().flat_map(|it| &mut it.partitions);
        for partition in lags {
            let Some(lag) = &mut partition.lag else {
                continue;
            };
            let place = logs.id(&partition.at).zip(lag.next());
            if let Some(waiting) = place.and_then(|place| times.known.get(&place)) {
                lag.learn(*waiting);
            }
            partition.behind_ms = lag.age_ms(now);
        }
    }

    /// Sums over all offsets, before some are left out.
    fn sum_up(&mut self) {
        let add = |sum: Option<i64>, term: Option<i64>| Some(sum?.saturating_add(term?));
        for (id, group) in &mut self.groups {
            self.offsets += group.partitions.len();
            let committed = group.partitions.iter().filter(|it| it.offset().is_some());
            self.unknown += committed.filter(|it| it.records().is_none()).count();
            if self.partial_groups.contains(id) {
                continue;
            }
            for lags in group.partitions.chunk_by(|a, b| a.at.topic == b.at.topic) {
                let committed = || lags.iter().filter(|it| it.offset().is_some());
                group.topics.push(TopicLag {
                    topic: lags[0].at.topic.clone(),
                    offsets: committed().map(|it| i128::from(it.at.offset.0)).sum(),
                    records: committed().try_fold(0, |sum, it| add(Some(sum), it.records())),
                });
            }
            let records = group.topics.iter().map(|topic| topic.records);
            group.records = records.reduce(add).flatten();
        }
    }

    fn add(&mut self, standing: Standing) {
        let Standing {
            group,
            kind,
            state,
            members,
            offsets,
        } = standing;
        let lag = self.groups.entry(group).or_insert_with(|| GroupLag {
            kind,
            state,
            members,
            partitions: Vec::new(),
            topics: Vec::new(),
            records: None,
            is_shown: true,
        });
        // It may have changed since the page before.
        (lag.kind, lag.state, lag.members) = (kind, state, members);
        for at in offsets {
            // Two shards report a coordinator that has moved between them.
            let last = lag
                .partitions
                .last()
                .map(|it| (&it.at.topic, it.at.partition));
            if last < Some((&at.topic, at.partition)) {
                lag.partitions.push(PartitionLag {
                    at,
                    lag: None,
                    behind_ms: None,
                });
            }
        }
    }

    /// The groups of which more than their sum is shown.
    pub(super) fn shown_groups(&self) -> impl Iterator<Item = (&Arc<str>, &GroupLag)> {
        self.groups.iter().filter(|(_, group)| group.is_shown)
    }

    /// Every partition of every group, with the group's id.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&str, &PartitionLag)> {
        self.groups.iter().flat_map(|(group, lag)| {
            let partitions = lag.partitions.iter();
            partitions.map(move |partition| (&**group, partition))
        })
    }

    /// For programs.
    pub(super) fn document(&self, watched: &Watched) -> Value {
        let groups = self.shown_groups().map(|(id, group)| {
            let partitions = group.partitions.iter().map(|lag| {
                let owner = lag.at.owner.as_ref();
                json!({
                    "topic": &*lag.at.topic,
                    "partition": lag.at.partition.0,
                    "offset": lag.at.offset.0,
                    "log_end": lag.lag.map(|it| it.end().0),
                    "lag": lag.records(),
                    "behind_ms": lag.behind_ms,
                    "committed_ms": (lag.at.committed.0 >= 0).then_some(lag.at.committed.0),
                    "member": owner.map(|owner| &*owner.member),
                    "client_id": owner.map(|owner| &*owner.client_id),
                    "host": owner.map(|owner| &*owner.client_host),
                })
            });
            json!({
                "group": &**id,
                "type": group.kind,
                "state": group.state,
                "members": group.members,
                "partitions": partitions.collect::<Vec<_>>(),
            })
        });
        json!({
            "node": watched.node,
            "cluster_id": &*watched.cluster_id,
            "groups": groups.collect::<Vec<_>>(),
            "is_cut": self.is_cut,
        })
    }
}

impl Times {
    /// Forgets what is wanted no more, and asks for what is not known: first where most lies behind it, and
    /// for every group before any second place. Half of the lookups are reserved for places at which a group has stayed
    /// since an earlier scrape, so that a stopped consumer with a small lag is found among many busy ones.
    fn learn(
        &mut self,
        watched: &Watched,
        view: Option<&ClusterView<'_>>,
        wanted: &SortedMap<Place, Wanted>,
    ) {
        self.known.retain(|place, _| wanted.contains_key(place));
        let mut unknown: Vec<_> = wanted
            .iter()
            .filter(|(_, wanted)| wanted.from.is_some())
            .map(|(place, wanted)| (place, wanted, self.waiting.get(place).map_or(0, |it| *it)))
            .collect();
        let limit = limits::GROUP_TIMES_PER_PAGE.min(unknown.len());
        let by_lag = |wanted: &Wanted| Reverse((wanted.is_largest, wanted.records));
        unknown.cold_sort_by_key(|(_, wanted, _)| by_lag(wanted));
        unknown[limit / 2..].cold_sort_by_key(|(.., waited)| Reverse(*waited));
        let deferred = unknown.drain(limit..);
        let mut deferred: Vec<_> = deferred.map(|(at, _, waited)| (*at, waited + 1)).collect();
        deferred.cold_sort();
        self.waiting = deferred.into_iter().collect();
        // The places whose lookups begin at each offset.
        let mut places: SortedMap<Place, Vec<Place>> = SortedMap::new();
        let mut by_shard: SortedMap<ShardId, Vec<Place>> = SortedMap::new();
        let mut remote = Vec::new();
        for (place, wanted, _) in unknown {
            let from = (place.0, wanted.from.unwrap_or(place.1));
            places.entry(from).or_default().push(*place);
            match wanted.shard {
                Some(shard) => by_shard.entry(shard).or_default().push(from),
                None => remote.push(from),
            }
        }
        let mut found = view.map_or_else(Vec::new, |it| it.cluster.timestamps(&it.image, &remote));
        for (shard, lookups) in by_shard {
            for portion in lookups.chunks(limits::GROUP_TIMES_PER_TURN) {
                let Some(told) = (watched.times)(shard, portion) else {
                    break;
                };
                let told = portion.iter().zip(told);
                found.extend(told.filter_map(|(from, waiting)| Some((*from, waiting?))));
            }
        }
        for (from, waiting) in found {
            let places = places.remove(&from).into_iter().flatten();
            self.known.extend(places.map(|place| (place, waiting)));
        }
    }
}

/// The logs that groups consume.
struct Logs<'a> {
    /// This broker's online replicas, by topic and partition.
    local: SortedMap<(&'a str, i32), LocalLog>,
    view: Option<&'a ClusterView<'a>>,
}

impl<'a> Logs<'a> {
    fn of(said: &'a [Said], view: Option<&'a ClusterView<'a>>) -> Logs<'a> {
        let reports = said.iter().map(|said| &said.report.core);
        let logs = reports.flat_map(|report| {
            let logs = report.logs.iter().filter(|log| !log.is_offline);
            logs.map(move |log| {
                let local = LocalLog {
                    id: PartitionId::new(log.topic_id, log.partition),
                    shard: report.shard,
                    readable: log.log_start..log.high_watermark,
                    is_led: log.is_led,
                };
                ((&*log.topic, log.partition), local)
            })
        });
        Logs {
            local: logs.collect(),
            view,
        }
    }

    fn find<'s>(&'s self, at: &'s StandingOffset) -> Option<&'s LocalLog> {
        self.local.get(&(&*at.topic, at.partition.0))
    }

    fn id(&self, at: &StandingOffset) -> Option<PartitionId> {
        if let Some(log) = self.find(at) {
            return Some(log.id);
        }
        Some(PartitionId {
            topic: self.view?.image.topic(&at.topic)?.id,
            index: at.partition,
        })
    }

    /// The readable offsets of each consumed partition on its leader. A follower may be behind by any amount.
    fn leader_offsets(&self, lags: &Lags) -> SortedMap<PartitionId, Range<Offset>> {
        let mut offsets = SortedMap::new();
        let (mut remote, mut outdated) = (SortedSet::new(), SortedSet::new());
        for (_, lag) in lags.partitions() {
            match self.find(&lag.at) {
                Some(log) if log.is_led => {
                    offsets.insert(log.id, log.readable.clone());
                    // The shards' reports are older than the committed offsets.
                    if lag.at.offset > log.readable.end {
                        outdated.insert(log.id);
                    }
                }
                _ => remote.extend(self.id(&lag.at)),
            }
        }
        if let Some(view) = self.view {
            let current = view.cluster.local_logs(&Vec::from_iter(outdated));
            offsets.extend(current.into_iter().map(|log| (log.id, log.readable)));
            let remote: Vec<PartitionId> = remote.into_iter().collect();
            offsets.extend(view.cluster.offsets(&view.image, &remote));
        }
        offsets
    }
}
