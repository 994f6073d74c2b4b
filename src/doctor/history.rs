//! Summaries of a broker's seconds, for the doctor, `stats` and the console. The figures are a peer's, so sums saturate.

use millstream_client::internal::{Second, Stage, StagePercentiles, Stall, StallCause};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How many seconds a broker keeps.
pub const HISTORY_SECONDS: u32 = 3_600;

/// The time that stalls or waits have spent on one cause.
#[derive(Clone, Debug)]
pub struct CauseTotal {
    /// The cause.
    pub cause: StallCause,
    /// Whether these are waits.
    pub is_wait: bool,
    /// Added up over the shards.
    pub us: u64,
    /// Its part of the time of all stalls, or of all waits.
    pub share: f64,
    /// The longest that has this as its main cause.
    pub longest: Option<Stall>,
}

/// The causes of the stalls or of the waits, the largest first.
pub fn causes(seconds: &[Second], of_waits: bool) -> Vec<CauseTotal> {
    let totals = sum_by_key(seconds.iter().flat_map(|second| match of_waits {
        true => &second.waited_us,
        false => &second.stalled_us,
    }));
    let all_us = total_us(&totals).max(1);
    let totals = totals.into_iter().map(|(cause, us)| CauseTotal {
        cause,
        is_wait: of_waits,
        us,
        share: us as f64 / all_us as f64,
        longest: listed(seconds, of_waits)
            .filter(|stall| stall.cause == cause)
            .max_by_key(|stall| stall.duration_us)
            .cloned(),
    });
    totals.collect()
}

/// The length of the seconds in which any shard was mostly busy.
pub(crate) fn loaded_ms(seconds: &[Second]) -> u64 {
    let is_loaded = |second: &&Second| second.busy_percent.iter().any(|percent| *percent > 50);
    let loaded = seconds.iter().filter(is_loaded);
    loaded.map(|it| it.length_ms).fold(0, u64::saturating_add)
}

/// The longest stalls or waits, the longest first.
pub fn longest(seconds: &[Second], of_waits: bool, count: usize) -> Vec<&Stall> {
    let mut stalls = Vec::from_iter(listed(seconds, of_waits));
    stalls.sort_by_key(|stall| Reverse(stall.duration_us));
    stalls.truncate(count);
    stalls
}

fn listed(seconds: &[Second], of_waits: bool) -> impl Iterator<Item = &Stall> {
    let stalls = seconds.iter().flat_map(|second| &second.stalls);
    stalls.filter(move |stall| stall.is_wait == of_waits)
}

/// The call, file, client and follower of a stall, as a phrase.
pub fn detail(stall: &Stall) -> Option<String> {
    let parts = [
        stall.what.clone(),
        stall.file.clone(),
        stall.client_id.as_ref().map(|id| format!("client {id:?}")),
        stall.follower.map(|id| format!("follower {id}")),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Folds the seconds that begin within the same multiple of `length_ms`.
pub fn periods(seconds: &[Second], length_ms: u32) -> Vec<Second> {
    let period = |second: &Second| second.at_ms.div_euclid(length_ms.max(1).into());
    let runs = seconds.chunk_by(|a, b| period(a) == period(b));
    runs.map(fold).collect()
}

/// Consecutive seconds as one, which lists no stalls. Counts and times are added up, and their lists begin with the
/// largest. Percentiles cannot be merged, so they and the shards' load are the highest of any second.
pub fn fold(seconds: &[Second]) -> Second {
    let sum = |of: fn(&Second) -> u64| seconds.iter().map(of).fold(0, u64::saturating_add);
    let mut stages: BTreeMap<Stage, StagePercentiles> = BTreeMap::new();
    for next in seconds.iter().flat_map(|second| &second.stages) {
        let all = stages.entry(next.stage).or_default();
        *all = StagePercentiles {
            stage: next.stage,
            count: all.count.saturating_add(next.count),
            p50_us: all.p50_us.max(next.p50_us),
            p99_us: all.p99_us.max(next.p99_us),
            max_us: all.max_us.max(next.max_us),
        };
    }
    let mut busy_percent: Vec<u8> = Vec::new();
    for second in seconds {
        busy_percent.resize(busy_percent.len().max(second.busy_percent.len()), 0);
        for (highest, percent) in busy_percent.iter_mut().zip(&second.busy_percent) {
            *highest = (*highest).max(*percent);
        }
    }
    let mut silent_shards = Vec::from_iter(seconds.iter().flat_map(|it| it.silent_shards.clone()));
    silent_shards.sort_unstable();
    silent_shards.dedup();
    Second {
        at_ms: seconds.first().map_or(0, |second| second.at_ms),
        length_ms: sum(|it| it.length_ms),
        records_in: sum(|it| it.records_in),
        requests: sum(|it| it.requests),
        bytes_received: sum(|it| it.bytes_received),
        bytes_sent: sum(|it| it.bytes_sent),
        busy_percent,
        active_shards: seconds.iter().map(|it| it.active_shards).max().unwrap_or(0),
        silent_shards,
        steal_us: sum(|it| it.steal_us),
        stages: stages.into_values().collect(),
        events: sum_by_key(seconds.iter().flat_map(|it| &it.events)),
        stalled_us: sum_by_key(seconds.iter().flat_map(|it| &it.stalled_us)),
        waited_us: sum_by_key(seconds.iter().flat_map(|it| &it.waited_us)),
        stalls: Vec::new(),
        stalls_omitted: sum(|it| it.stalls_omitted.saturating_add(it.stalls.len() as u64)),
    }
}

/// The time of all causes.
pub fn total_us(parts: &[(StallCause, u64)]) -> u64 {
    parts.iter().map(|(_, us)| *us).fold(0, u64::saturating_add)
}

/// The largest first.
fn sum_by_key<'a, K: Copy + Ord + 'a>(pairs: impl Iterator<Item = &'a (K, u64)>) -> Vec<(K, u64)> {
    let mut sums: BTreeMap<K, u64> = BTreeMap::new();
    for (key, value) in pairs {
        let sum = sums.entry(*key).or_default();
        *sum = sum.saturating_add(*value);
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, sum)| Reverse(*sum));
    sums
}

#[cfg(test)]
mod tests {
    use super::*;
    use StallCause::{Stolen, Unknown};

    fn second(at_ms: i64, p99_us: u64, stalled_us: &[(StallCause, u64)]) -> Second {
        Second {
            at_ms,
            length_ms: 1_000,
            records_in: u64::MAX,
            busy_percent: vec![1, p99_us as u8],
            stages: vec![StagePercentiles {
                stage: Stage::Produce,
                count: 2,
                p99_us,
                ..StagePercentiles::default()
            }],
            stalled_us: stalled_us.to_vec(),
            ..Second::default()
        }
    }

    #[test]
    fn periods_add_counts_and_keep_the_highest_percentile() {
        let seconds = [
            second(9_500, 1, &[]),
            second(10_500, 70, &[(Stolen, 1), (Unknown, 2)]),
            second(11_500, 30, &[(Unknown, 1)]),
        ];
        let folded = periods(&seconds, 10_000);
        assert_eq!((folded.len(), &folded[0]), (2, &seconds[0]));
        let last = &folded[1];
        assert_eq!((last.at_ms, last.length_ms), (10_500, 2_000));
        assert_eq!((last.stages[0].count, last.stages[0].p99_us), (4, 70));
        assert_eq!(last.records_in, u64::MAX);
        assert_eq!(last.busy_percent, [1, 70]);
        assert_eq!(last.stalled_us, [(Unknown, 3), (Stolen, 1)]);
        let shares = causes(&seconds, false).into_iter().map(|it| it.share);
        assert_eq!(Vec::from_iter(shares), [0.75, 0.25]);
        assert!(causes(&seconds, true).is_empty());
    }
}
