//! How far groups are behind: what they have committed, held against the logs, with the time at which
//! what they have not consumed was written.
//!
//! It is reckoned here, by the thread that answers, when somebody asks; no commit, fetch or produce knows
//! of it. The shards are asked in portions ([`limits::GROUP_STANDINGS_PER_PAGE`],
//! [`limits::GROUP_TIMES_PER_TURN`]), and records are read by the threads for such work, each once: what
//! is told of a place stays true, so it is kept while a group is there.
//!
//! The number of offsets shown is bounded ([`limits::GROUP_OFFSETS_SHOWN_MAX`]): shard after shard, by the
//! partition of `__consumer_offsets` and the group's id, so that those shown stay the same ones.

use super::{ClusterView, Said, Watched};
use crate::group::{Standing, StandingOffset};
use crate::limits;
use crate::metrics::LogReport;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Offset, PartitionId, ShardId, Timestamp};
use millstream_formats::internal::ColdSort;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::Arc;

/// All groups of a broker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Lags {
    /// By id.
    pub(super) groups: SortedMap<Arc<str>, GroupLag>,
    /// Whether there are more than are shown.
    pub(super) is_cut: bool,
    /// Whether groups may be missing, because of the limit or of a silent shard.
    pub(super) is_partial: bool,
    /// Groups of which offsets may be missing.
    pub(super) partial_groups: SortedSet<Arc<str>>,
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
    /// By topic and partition.
    pub(super) partitions: Vec<PartitionLag>,
}

/// One partition that a group has committed an offset of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PartitionLag {
    /// The offset, and who consumes the partition.
    pub(super) at: StandingOffset,
    /// The leader's high watermark; nothing if no leader reports it.
    pub(super) end: Option<Offset>,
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
        Some((self.end?.0 - self.offset()?.0).max(0))
    }
}

/// When records were written that groups are at. Nothing for what could not be told: it is asked again.
#[derive(Debug, Default)]
pub(super) struct Times(SortedMap<(PartitionId, Offset), Timestamp>);

/// A place in a log whose time is wanted.
struct Wanted {
    /// The shard whose replica has the record; without one, it is fetched from the leader.
    shard: Option<ShardId>,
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
    let mut lags = Lags {
        is_partial: said.iter().any(|said| !said.answers),
        ..Lags::default()
    };
    let mut now = Timestamp::NONE;
    for shard in said.iter().filter(|said| said.answers) {
        let at = collect(watched, shard.report.core.shard, &mut lags);
        now = now.max(at);
    }
    let logs = Logs::of(said, view);
    let offsets = logs.leader_offsets(&lags);
    let mut wanted: SortedMap<(PartitionId, Offset), Wanted> = SortedMap::new();
    for lag in lags.groups.values_mut().flat_map(|it| &mut it.partitions) {
        let Some(id) = logs.id(&lag.at) else {
            continue;
        };
        let Some(range) = offsets.get(&id) else {
            continue;
        };
        lag.end = Some(range.end);
        let Some(records) = lag.records() else {
            continue;
        };
        if records == 0 {
            lag.behind_ms = Some(0);
        } else if range.contains(&lag.at.offset) {
            let replica = logs
                .find(&lag.at)
                .filter(|(_, log)| readable(log).contains(&lag.at.offset));
            let shard = replica.map(|(shard, _)| shard);
            wanted.insert((id, lag.at.offset), Wanted { shard, records });
        }
    }
    times.learn(watched, view, &wanted);
    for lag in lags.groups.values_mut().flat_map(|it| &mut it.partitions) {
        let place = logs.id(&lag.at).map(|id| (id, lag.at.offset));
        if let Some(written) = place.and_then(|place| times.0.get(&place))
            && lag.behind_ms.is_none()
        {
            lag.behind_ms = Some((now.0 - written.0).max(0));
        }
    }
    lags
}

/// Adds a shard's groups, as far as they are shown. Returns when it told of them.
fn collect(watched: &Watched, shard: ShardId, lags: &mut Lags) -> Timestamp {
    let shown = |lags: &Lags| -> usize {
        let groups = lags.groups.values();
        groups.map(|group| 1 + group.partitions.len()).sum()
    };
    let mut room = limits::GROUP_OFFSETS_SHOWN_MAX.saturating_sub(shown(lags));
    let mut from = None;
    let mut at = Timestamp::NONE;
    let mut last_group = None;
    // A shard that says nothing is not waited for again.
    'pages: while let Some(page) = (watched.standings)(shard, from.take()) {
        at = page.at;
        for standing in page.standings {
            if room == 0 {
                lags.is_cut = true;
                break 'pages;
            }
            room -= 1;
            let is_whole = standing.offsets.len() <= room;
            last_group = Some(standing.group.clone());
            lags.add(standing, &mut room);
            if !is_whole {
                lags.is_cut = true;
                break 'pages;
            }
        }
        from = page.next;
        if from.is_none() {
            return at;
        }
    }
    lags.is_partial = true;
    lags.partial_groups.extend(last_group);
    at
}

impl Lags {
    fn add(&mut self, standing: Standing, room: &mut usize) {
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
        });
        // It may have changed since the page before.
        (lag.kind, lag.state, lag.members) = (kind, state, members);
        for at in offsets.into_iter().take(*room) {
            *room -= 1;
            lag.partitions.push(PartitionLag {
                at,
                end: None,
                behind_ms: None,
            });
        }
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
        let groups = self.groups.iter().map(|(id, group)| {
            let partitions = group.partitions.iter().map(|lag| {
                let owner = lag.at.owner.as_ref();
                json!({
                    "topic": &*lag.at.topic,
                    "partition": lag.at.partition.0,
                    "offset": lag.at.offset.0,
                    "log_end": lag.end.map(|end| end.0),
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
    /// Forgets what is wanted no more, and asks for what is not known: first where most lies behind it.
    fn learn(
        &mut self,
        watched: &Watched,
        view: Option<&ClusterView<'_>>,
        wanted: &SortedMap<(PartitionId, Offset), Wanted>,
    ) {
        self.0.retain(|place, _| wanted.contains_key(place));
        let mut unknown: Vec<_> = wanted
            .iter()
            .filter(|(place, _)| !self.0.contains_key(place))
            .collect();
        unknown.cold_sort_by_key(|(_, wanted)| std::cmp::Reverse(wanted.records));
        let mut by_shard: SortedMap<ShardId, Vec<(PartitionId, Offset)>> = SortedMap::new();
        let mut remote = Vec::new();
        for (place, wanted) in unknown.into_iter().take(limits::GROUP_TIMES_PER_PAGE) {
            match wanted.shard {
                Some(shard) => by_shard.entry(shard).or_default().push(*place),
                None => remote.push(*place),
            }
        }
        if let Some(view) = view {
            self.0.extend(view.cluster.timestamps(&view.image, &remote));
        }
        for (shard, places) in by_shard {
            for portion in places.chunks(limits::GROUP_TIMES_PER_TURN) {
                let Some(told) = (watched.times)(shard, portion) else {
                    break;
                };
                let known = portion.iter().zip(told);
                let known = known.filter_map(|(place, time)| Some((*place, time?)));
                self.0.extend(known);
            }
        }
    }
}

/// The logs that groups consume.
struct Logs<'a> {
    /// This broker's online replicas, by topic and partition.
    local: SortedMap<(&'a str, i32), (ShardId, &'a LogReport)>,
    view: Option<&'a ClusterView<'a>>,
}

impl<'a> Logs<'a> {
    fn of(said: &'a [Said], view: Option<&'a ClusterView<'a>>) -> Logs<'a> {
        let reports = said.iter().map(|said| &said.report.core);
        let logs = reports.flat_map(|report| {
            let logs = report.logs.iter().filter(|log| !log.is_offline);
            logs.map(move |log| ((&*log.topic, log.partition), (report.shard, log)))
        });
        Logs {
            local: logs.collect(),
            view,
        }
    }

    fn find(&self, at: &StandingOffset) -> Option<(ShardId, &'a LogReport)> {
        self.local.get(&(&*at.topic, at.partition.0)).copied()
    }

    fn id(&self, at: &StandingOffset) -> Option<PartitionId> {
        if let Some((_, log)) = self.find(at) {
            return Some(partition_id(log));
        }
        Some(PartitionId {
            topic: self.view?.image.topic(&at.topic)?.id,
            index: at.partition,
        })
    }

    /// The readable offsets of each consumed partition on its leader. A follower may be behind by any amount.
    fn leader_offsets(&self, lags: &Lags) -> SortedMap<PartitionId, Range<Offset>> {
        let mut offsets = SortedMap::new();
        let mut remote = Vec::new();
        for (_, lag) in lags.partitions() {
            match self.find(&lag.at) {
                Some((_, log)) if log.is_led => {
                    offsets.insert(partition_id(log), readable(log));
                }
                _ => remote.extend(self.id(&lag.at)),
            }
        }
        if let Some(view) = self.view {
            remote.cold_sort();
            remote.dedup();
            offsets.extend(view.cluster.offsets(&view.image, &remote));
        }
        offsets
    }
}

fn readable(log: &LogReport) -> Range<Offset> {
    log.log_start..log.high_watermark
}

fn partition_id(log: &LogReport) -> PartitionId {
    PartitionId::new(log.topic_id, log.partition)
}
