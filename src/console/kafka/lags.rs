//! The lag of groups in each of their partitions.

use super::View;
use super::groups::PerGroup;
use super::records::fetch;
use super::topics::{PerPartition, Place};
use millstream::types::{Offset, Timestamp};
use millstream_client::internal::{Wanted, group_by};
use millstream_formats::internal::{Lag, Waiting};
use std::collections::BTreeMap;

/// What one call fetches from one leader.
const FETCHED_BYTES_MAX: usize = 8 << 20;
/// A round trip costs about as much as these bytes.
const ROUND_TRIP_BYTES: usize = 32 << 10;
/// Enough for a run of markers and the header behind it. The first batch is returned whatever the limit.
const FETCH_BYTES: usize = 4096;

/// The lags of one group.
#[derive(Default)]
pub struct GroupLags<'a> {
    /// `None` for a partition whose leader has not answered.
    partitions: BTreeMap<(&'a str, i32), Option<Lag>>,
    /// A share group has its own lags, which leave out finished records.
    share_lags: Option<&'a PerPartition>,
}

impl GroupLags<'_> {
    pub fn of(&self, topic: &str, index: i32) -> Option<Lag> {
        *self.partitions.get(&(topic, index))?
    }

    pub fn records(&self, topic: &str, index: i32) -> Option<i64> {
        match self.share_lags {
            Some(lags) => lags.get(topic, index),
            None => self.of(topic, index)?.records(),
        }
    }

    /// Unknown if the group has no partitions, or if the lag of one is unknown.
    pub fn total(&self) -> Option<i64> {
        self.partitions.first_key_value()?;
        self.partitions
            .keys()
            .try_fold(0i64, |sum, &(topic, index)| {
                Some(sum.saturating_add(self.records(topic, index)?))
            })
    }

    /// The sum over the partitions whose lag is known, if there are any.
    pub fn known_total(&self) -> Option<i64> {
        let known = self
            .partitions
            .keys()
            .filter_map(|&(topic, index)| self.records(topic, index));
        known.reduce(i64::saturating_add)
    }

    /// The age of the oldest waiting record, if that of every partition is known.
    pub fn age_ms(&self, now_ms: i64) -> Option<i64> {
        let ages = self
            .partitions
            .values()
            .map(|lag| (*lag)?.age_ms(Timestamp(now_ms)));
        ages.collect::<Option<Vec<_>>>()?.into_iter().max()
    }
}

impl View<'_> {
    /// The lags of these offsets, of which a negative one is no commit. `ends` are high watermarks that were read after them.
    pub fn lags<'a>(
        &self,
        committed: &'a PerGroup,
        share_lags: &'a PerGroup,
        ends: &PerPartition,
    ) -> BTreeMap<&'a str, GroupLags<'a>> {
        let offsets = committed.values().flat_map(PerPartition::iter);
        let lagging =
            offsets.filter(|&(topic, index, offset)| ends.get(topic, index) > Some(offset));
        let lagging = Vec::from_iter(lagging.map(|(topic, index, _)| (topic, index)));
        let starts = self.offsets(&lagging, Place::Start);
        let lag = |topic, index, offset| {
            let end = ends.get(topic, index)?;
            let start = if offset < end {
                starts.get(topic, index)?
            } else {
                end
            };
            Some(Lag::new(Some(Offset(offset)), Offset(start)..Offset(end)))
        };
        let groups = committed.iter().map(|(id, offsets)| {
            let partitions = offsets.iter();
            let partitions = partitions
                .map(|(topic, index, offset)| ((topic, index), lag(topic, index, offset)));
            let lags = GroupLags {
                partitions: partitions.collect(),
                share_lags: share_lags.get(id),
            };
            (id.as_str(), lags)
        });
        groups.collect()
    }

    /// Looks for the first waiting record of each chosen lag. It needs Read on the topics, and omits what exceeds its budget.
    pub fn find_waiting<'a, 'b: 'a>(
        &self,
        groups: impl IntoIterator<Item = &'a mut GroupLags<'b>>,
        is_chosen: impl Fn((&str, i32), &Lag) -> bool,
    ) {
        let partitions = groups.into_iter().flat_map(|group| &mut group.partitions);
        let lags = partitions.filter_map(|(id, lag)| Some((*id, lag.as_mut()?)));
        let lags = lags.filter(|(id, lag)| lag.unread_from().is_some() && is_chosen(*id, lag));
        let mut lags = Vec::from_iter(lags);
        let led = lags
            .iter()
            .enumerate()
            .filter_map(|(at, ((topic, index), lag))| {
                Some((self.leader(topic, *index)?, (at, *topic, *index, **lag)))
            });
        let found = self.query_each(&group_by(led), |admin, _, places| {
            let (mut found, mut spent) = (Vec::new(), 0);
            for &(at, topic, partition, mut lag) in places {
                while let Some(offset) = lag.unread_from().filter(|_| spent <= FETCHED_BYTES_MAX) {
                    let wanted = Wanted {
                        partition,
                        offset: offset.0,
                        bytes_max: FETCH_BYTES,
                    };
                    let Some(fetched) = fetch(admin, topic, &[wanted], false)?.pop() else {
                        return Ok(found);
                    };
                    spent += fetched.bytes.len().max(ROUND_TRIP_BYTES);
                    let Some(waiting) = Waiting::among(&fetched.bytes, offset) else {
                        break;
                    };
                    lag.learn(waiting);
                }
                found.push((at, lag));
            }
            Ok(found)
        });
        for (at, lag) in found.into_values().flatten() {
            *lags[at].1 = lag;
        }
    }
}
