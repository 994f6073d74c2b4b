//! Consumer lag.
//!
//! Lag by committed offsets is a sawtooth that rises between commits, so two readings say nothing about its trend. These
//! rules compare it at commits, and count as unread only records that were written before the interval.

use super::Kind;
use crate::finding::Finding;
use crate::observation::{Group, Observation, Partition, RETENTION_WARNING, Topic};
use crate::text::{count, duration, size};
use millstream_formats::internal::Lag;
use millstream_formats::types::Offset;
use std::collections::{BTreeMap, BTreeSet};

/// A smaller lag is never reported as growing.
const LAG_RECORDS_MIN: i64 = 100;
/// The lag that a commit must leave, in seconds of production.
const LAG_SECONDS_MIN: f64 = 5.0;
/// The lag of a partition without commits, in seconds of production. It exceeds the usual commit intervals.
const STALL_SECONDS_MIN: f64 = 120.0;
/// The part of the produced records by which lag must grow.
const GROWTH_MIN: f64 = 0.1;
/// The part of a broker's page cache that one group's unread records may take.
const PAGE_CACHE_WARNING: f64 = 0.5;

/// A group's commits on one partition. `commits` and `partition.ends` have an element for each sample.
struct Position<'a> {
    name: String,
    topic: &'a Topic,
    partition: &'a Partition,
    commits: &'a [i64],
}

impl Position<'_> {
    fn committed(&self) -> i64 {
        self.commits[self.commits.len() - 1]
    }

    /// The lag in a log that ends at that offset.
    fn lag(&self, end: i64) -> Lag {
        let start = self.partition.start.unwrap_or(0);
        Lag::new(Some(Offset(self.committed())), Offset(start)..Offset(end))
    }

    /// The lag at the last sample.
    fn last_lag(&self) -> Lag {
        self.lag(self.partition.ends[self.commits.len() - 1])
    }

    /// The records below `offset` that were there before the interval and are still unread.
    fn unread_below(&self, offset: i64) -> Option<i64> {
        let lag = self.lag(offset.min(self.partition.ends[0]));
        lag.records().filter(is_more_than_a_marker)
    }

    /// The records that were there before the interval, and were deleted unread.
    fn deleted(&self) -> Option<i64> {
        Some(self.lag(self.partition.ends[0]).deleted()).filter(is_more_than_a_marker)
    }

    fn unread_bytes(&self) -> Option<f64> {
        self.partition.estimate_bytes(self.unread_below(i64::MAX)?)
    }
}

/// A single offset may be a transaction marker, which not all clients commit past. Once it is deleted, no fetch can tell.
fn is_more_than_a_marker(offsets: &i64) -> bool {
    *offsets > 1
}

/// The topics that a stable group reads. It keeps the offsets of those that it has unsubscribed from until they expire.
fn assigned_topics(group: &Group) -> Option<BTreeSet<&str>> {
    let members = group
        .memberships
        .iter()
        .flat_map(|membership| &membership.members);
    let partitions = members.flat_map(|member| &member.assignment);
    let topics: BTreeSet<&str> = partitions.map(|(topic, _)| topic.as_str()).collect();
    let is_stable = group
        .memberships
        .iter()
        .any(|membership| membership.is_stable);
    (is_stable && !topics.is_empty()).then_some(topics)
}

fn positions<'a>(seen: &'a Observation, group: &'a Group) -> impl Iterator<Item = Position<'a>> {
    let assigned = assigned_topics(group);
    group
        .commits
        .iter()
        .filter_map(move |((name, index), commits)| {
            if assigned
                .as_ref()
                .is_some_and(|topics| !topics.contains(name.as_str()))
            {
                return None;
            }
            let topic = seen.topics.get(name)?;
            let partition = topic.partitions.get(index)?;
            let is_complete = !commits.is_empty() && partition.ends.len() == commits.len();
            is_complete.then(|| Position {
                name: format!("{name}-{index}"),
                topic,
                partition,
                commits,
            })
        })
}

pub(super) fn growing(seen: &Observation) -> Vec<Finding> {
    let findings = seen.groups.iter().filter_map(|(id, group)| {
        let evidence: Vec<String> = positions(seen, group)
            .filter_map(|position| growth(seen, group, &position))
            .collect();
        let problem = format!("Group {id} is falling behind its producers.");
        (!evidence.is_empty()).then(|| {
            Finding::new(Kind::GrowingLag, id, problem)
                .evidence(evidence)
                .fix(
                    "Make the consumers faster or add more, up to one per partition; beyond that, add partitions. If \
                     they wait for fetches, raise max.partition.fetch.bytes.",
                    &[("topic", "partitions"), ("consumer", "max.partition.fetch.bytes")],
                )
        })
    });
    findings.collect()
}

fn growth(seen: &Observation, group: &Group, position: &Position<'_>) -> Option<String> {
    let (ends, commits, name) = (&position.partition.ends, position.commits, &position.name);
    let produced = position.partition.growth(0, ends.len() - 1)?;
    let rate = produced as f64 / seen.seconds();
    let lag = position.last_lag().records()?;
    if produced <= 0 || lag < LAG_RECORDS_MIN {
        return None;
    }
    let advances: Vec<usize> = (1..commits.len())
        .filter(|sample| commits[*sample] != commits[sample - 1])
        .collect();
    match advances[..] {
        [] if !group.members().is_empty() && lag as f64 >= rate * STALL_SECONDS_MIN => {
            Some(format!(
                "{name}: no commit in {} while {} arrived; the lag is {}",
                duration(seen.seconds()),
                count(produced, "record"),
                count(lag, "record"),
            ))
        }
        [first, .., last] => {
            // A commit happened between two samples. These are the bounds that speak least for growth.
            let earlier = ends[first] - commits[first];
            let later = ends[last - 1] - commits[last];
            let is_growing =
                (later - earlier) as f64 > (ends[last] - ends[first]) as f64 * GROWTH_MIN;
            let seconds = seen.samples[last] - seen.samples[first];
            (is_growing && later as f64 >= rate * LAG_SECONDS_MIN).then(|| {
                format!(
                    "{name}: {:.0} records/s are produced and {:.0} consumed; the lag is {}",
                    (ends[last] - ends[first]) as f64 / seconds,
                    (commits[last] - commits[first]) as f64 / seconds,
                    count(lag, "record"),
                )
            })
        }
        _ => None,
    }
}

pub(super) fn beyond_end(seen: &Observation) -> Vec<Finding> {
    let findings = seen.groups.iter().filter_map(|(id, group)| {
        let evidence = positions(seen, group).filter_map(|position| {
            let (name, committed, lag) = (&position.name, position.committed(), position.last_lag());
            (lag.beyond_end() > 0)
                .then(|| format!("{name}: the offset is {committed}, and the log ends at {}", lag.end()))
        });
        let evidence: Vec<String> = evidence.collect();
        let problem = format!("Group {id} has committed an offset beyond the end of a partition.");
        (!evidence.is_empty()).then(|| {
            Finding::new(Kind::OffsetBeyondEnd, id, problem)
                .critical_if(!group.members().is_empty())
                .evidence(evidence)
                .fix(
                    "Its consumers may skip records, or get none until the log reaches that offset. Stop them, and move the \
                     offset with `millstream groups reset`.",
                    &[],
                )
        })
    });
    findings.collect()
}

pub(super) fn near_retention(seen: &Observation) -> Vec<Finding> {
    let findings = seen.groups.iter().filter_map(|(id, group)| {
        let (mut lost, mut at_risk, mut settings) = (Vec::new(), Vec::new(), Vec::new());
        for position in positions(seen, group) {
            let (name, partition) = (&position.name, position.partition);
            let by_time = position.topic.retention("retention.ms");
            let by_size = position.topic.retention("retention.bytes");
            if by_time.is_none() && by_size.is_none() {
                continue;
            }
            if let Some(records) = position.deleted() {
                lost.push(format!("{name}: {} deleted unread", count(records, "record")));
                settings.extend(by_time.map(|_| ("topic", "retention.ms")));
                settings.extend(by_size.map(|_| ("topic", "retention.bytes")));
            } else if let Some(limit) = by_time
                && let Some(records) = partition.first_safe.and_then(|safe| position.unread_below(safe))
            {
                at_risk.push(format!(
                    "{name}: {} are older than {:.0} % of retention.ms ({})",
                    count(records, "unread record"),
                    RETENTION_WARNING * 100.0,
                    duration(limit as f64 / 1e3),
                ));
                settings.push(("topic", "retention.ms"));
            } else if let Some((limit, bytes)) = by_size.zip(position.unread_bytes())
                && bytes >= limit as f64 * RETENTION_WARNING
            {
                at_risk.push(format!(
                    "{name}: about {} are unread, and retention.bytes is {}",
                    size(bytes),
                    size(limit as f64),
                ));
                settings.push(("topic", "retention.bytes"));
            }
        }
        settings.sort_unstable();
        settings.dedup();
        let (kind, problem) = match (lost.len(), at_risk.len()) {
            (0, 0) => return None,
            (0, _) => (Kind::LagNearRetention, format!("Retention will soon delete records that group {id} has not read.")),
            _ => (Kind::UnreadRecordsDeleted, format!("Retention or delete-records has deleted records that group {id} had not read.")),
        };
        let is_active = !group.members().is_empty();
        let fix = if is_active {
            "Raise the topic's retention until the group has caught up, and add consumers."
        } else {
            "The group has no members. Raise the topic's retention and start its consumers, or delete the group if it \
             is no longer used."
        };
        let finding = Finding::new(kind, id, problem)
            .critical_if(is_active && !lost.is_empty())
            .evidence(lost.into_iter().chain(at_risk))
            .fix(fix, &settings);
        Some(finding)
    });
    findings.collect()
}

pub(super) fn beyond_page_cache(seen: &Observation) -> Vec<Finding> {
    let active = seen
        .groups
        .iter()
        .filter(|(_, group)| !group.members().is_empty());
    let findings = active.filter_map(|(id, group)| {
        let mut by_leader: BTreeMap<i32, f64> = BTreeMap::new();
        for position in positions(seen, group) {
            if let Some((leader, bytes)) = position.partition.leader.zip(position.unread_bytes()) {
                *by_leader.entry(leader).or_default() += bytes;
            }
        }
        let evidence = by_leader.into_iter().filter_map(|(node, bytes)| {
            let cache = seen.brokers.get(&node)?.page_cache_bytes? as f64;
            (bytes >= cache * PAGE_CACHE_WARNING).then(|| {
                let (bytes, cache) = (size(bytes), size(cache));
                format!("about {bytes} are unread on broker {node}, whose page cache holds at most {cache}")
            })
        });
        let evidence: Vec<String> = evidence.collect();
        let problem = format!("The lag of group {id} is outgrowing the page cache.");
        (!evidence.is_empty()).then(|| {
            Finding::new(Kind::LagBeyondPageCache, id, problem)
                .evidence(evidence)
                .fix(
                    "Add consumers before their reads go to the disk, give the brokers more memory, or compress the records.",
                    &[("producer", "compression.type")],
                )
        })
    });
    findings.collect()
}
