//! Where a group is in each partition: what it has committed, where the log ends, how far that is apart
//! in records and in time, and who consumes it.

use super::watched::Watched;
use crate::client::{At, Client, Committer, Group, GroupMember, Part, Partitions, Parts, group_by};
use crate::failure::{Failure, warn};
use millstream::sorted::SortedMap;
use millstream::sys::clock;
use millstream::types::{LeaderEpoch, Offset, Timestamp};
use millstream::wire::ErrorCode;
use millstream_formats::internal::{Lag, Waiting};

/// One partition of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Position {
    pub(super) offset: Option<Offset>,
    /// The leader epoch that was committed with it.
    pub(super) epoch: Option<LeaderEpoch>,
    /// What the client has left with it.
    pub(super) metadata: String,
    /// Unknown if the partition is gone or has no leader.
    pub(super) lag: Option<Lag>,
    /// How long the oldest record that is not consumed has been there, ms; 0 if there is none.
    pub(super) behind_ms: Option<i64>,
    /// When it was committed, where the broker tells.
    pub(super) committed: Option<Timestamp>,
    /// The member that consumes it: its id, host and client id.
    pub(super) owner: Option<[String; 3]>,
}

impl Position {
    /// Records that are not consumed.
    pub(super) fn records(&self) -> Option<i64> {
        self.lag?.records()
    }

    /// The high watermark.
    pub(super) fn end(&self) -> Option<Offset> {
        self.lag.map(|lag| lag.end())
    }
}

/// Looks up where a group is in everything that it has committed or been given.
pub(super) fn of(
    client: &mut Client,
    group: &Group,
    watched: &mut Watched,
) -> Result<SortedMap<Part, Position>, Failure> {
    let mut positions: SortedMap<Part, Position> = SortedMap::new();
    let committed = client.committed(&group.id, Committer::OUTSIDE, None)?;
    let committed = committed.map_err(|code| {
        Failure::refused(&format!("the offsets of group '{}'", group.id), code, None)
    })?;
    for (part, it) in committed {
        let position = positions.entry(part).or_default();
        position.offset = it.offset;
        position.epoch = (it.epoch.0 >= 0).then_some(it.epoch);
        position.metadata = it.metadata;
    }
    for member in &group.members {
        for (topic, indexes) in &member.assigned {
            for index in indexes {
                let position = positions.entry((topic.clone(), *index)).or_default();
                position.owner = Some(owner(member));
            }
        }
    }
    add_lags(client, &mut positions)?;
    let now = clock().wall;
    for (part, told) in watched.of(client, group) {
        if let Some(position) = positions.get_mut(&part)
            && position.offset.unwrap_or(Offset::UNKNOWN) == told.offset
        {
            position.committed = told.committed;
            let waiting = match (told.caught_up_at, told.behind_ms) {
                (Some(end), _) => Some(Waiting::NoneBefore(end)),
                (None, ms) => ms.map(|ms| Waiting::Since(Timestamp(now.0.saturating_sub(ms)))),
            };
            if let Some((lag, waiting)) = position.lag.as_mut().zip(waiting) {
                lag.learn(waiting);
            }
        }
    }
    while find_waiting(client, &mut positions)? {}
    for ((topic, index), position) in &mut positions {
        position.behind_ms = position.lag.and_then(|lag| lag.age_ms(now));
        if position.lag.is_some_and(|lag| lag.beyond_end() > 0) {
            warn(format!(
                "the offset of group '{}' lies beyond the end of {topic}-{index}, so its consumers may skip records or get \
                 none; `millstream groups reset` moves it",
                group.id
            ));
        }
    }
    Ok(positions)
}

fn owner(member: &GroupMember) -> [String; 3] {
    [&member.id, &member.host, &member.client_id].map(String::clone)
}

/// Asks where the logs start and end, as far as there are logs.
fn add_lags(client: &mut Client, positions: &mut SortedMap<Part, Position>) -> Result<(), Failure> {
    for (name, indexes) in parts(positions.keys()) {
        let mut topics = client.topics(Some(&[&name]), false)?;
        let Some(mut topic) = topics.pop().filter(|topic| topic.error.is_none()) else {
            continue;
        };
        let has_leader = |index: &i32| {
            let partition = topic.partition(*index);
            partition.is_ok_and(|partition| partition.leader.is_some())
        };
        let led = Vec::from_iter(indexes.iter().copied().filter(has_leader));
        let wanted = |at: At| led.iter().map(|index| (*index, at)).collect();
        let starts = client.offsets(&mut topic, &wanted(At::Earliest), false)?;
        for (index, end) in client.offsets(&mut topic, &wanted(At::Latest), false)? {
            let log = starts.get(&index).and_then(|it| it.offset).zip(end.offset);
            if let Some(position) = positions.get_mut(&(name.clone(), index)) {
                position.lag = log.map(|(start, end)| Lag::new(position.offset, start..end));
            }
        }
    }
    Ok(())
}

/// Reads the logs whose first waiting record is not known yet. Returns whether any has only got past markers or a gap.
fn find_waiting(
    client: &mut Client,
    positions: &mut SortedMap<Part, Position>,
) -> Result<bool, Failure> {
    let mut wanted: SortedMap<String, SortedMap<i32, Offset>> = SortedMap::new();
    for ((topic, index), position) in positions.iter() {
        if let Some(offset) = position.lag.and_then(|lag| lag.unread_from()) {
            let of_topic = wanted.entry(topic.clone()).or_default();
            of_topic.insert(*index, offset);
        }
    }
    let mut has_more = false;
    for (name, offsets) in wanted {
        let mut topics = client.topics(Some(&[&name]), false)?;
        let Some(topic) = topics.pop().filter(|it| it.error == ErrorCode::NONE) else {
            continue;
        };
        for (index, waiting) in client.waiting(&topic, &offsets)? {
            let position = positions.get_mut(&(name.clone(), index));
            if let Some(lag) = position.and_then(|it| it.lag.as_mut()) {
                lag.learn(waiting);
                has_more |= lag.unread_from().is_some();
            }
        }
    }
    Ok(has_more)
}

/// Partitions by their topics.
pub(super) fn parts<'a>(of: impl IntoIterator<Item = &'a Part>) -> Parts {
    group_by(of.into_iter().cloned())
}
