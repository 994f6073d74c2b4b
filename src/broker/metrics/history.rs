//! The broker's last hour by the second. One thread appends, and shards read pages.

use crate::sorted::SortedMap;
use crate::types::ShardId;
use millstream_auth::internal::lock;
use millstream_client::internal::{History, Second, StallCause};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

const SECONDS_MAX: usize = 3_600;
/// With more stalls than this, the oldest seconds keep only their longest ones.
const STALLS_MAX: usize = 16_000;
const STALLS_PER_THINNED_SECOND: usize = 2;
/// A page ends once it has so many seconds and stalls in all, because a shard encodes it.
const PAGE_ITEMS: usize = 200;

/// The stalls or waits of one cause on one shard since the start.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct StallTotal {
    /// Those whose longest part has this cause.
    pub(crate) count: u64,
    pub(crate) us: u64,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct HistoryLog {
    threshold_us: u64,
    state: Mutex<State>,
}

#[derive(Default, Debug)]
struct State {
    seconds: VecDeque<Second>,
    /// The number of the oldest second.
    first: u64,
    /// How many of the oldest seconds have been thinned.
    thinned: usize,
    stalls: usize,
    /// By shard, whether they are waits, and cause.
    totals: SortedMap<(ShardId, bool, StallCause), StallTotal>,
}

impl HistoryLog {
    pub(crate) fn new(threshold_us: Option<u64>) -> HistoryLog {
        HistoryLog {
            threshold_us: threshold_us.unwrap_or(0),
            state: Mutex::default(),
        }
    }

    /// Adds a second with all of its stalls, and keeps the longest `stalls_max` of them.
    pub(crate) fn push(&self, mut second: Second, stalls_max: usize) {
        let state = &mut *self.lock();
        for stall in &second.stalls {
            let key = |cause| (ShardId(stall.shard), stall.is_wait, cause);
            state.totals.entry(key(stall.cause)).or_default().count += 1;
            for (cause, us) in &stall.parts {
                state.totals.entry(key(*cause)).or_default().us += us;
            }
        }
        keep_longest(&mut second, stalls_max);
        state.stalls += second.stalls.len();
        if state.seconds.len() == SECONDS_MAX
            && let Some(oldest) = state.seconds.pop_front()
        {
            state.first += 1;
            state.thinned = state.thinned.saturating_sub(1);
            state.stalls -= oldest.stalls.len();
        }
        state.seconds.push_back(second);
        while state.stalls > STALLS_MAX
            && let Some(old) = state.seconds.get_mut(state.thinned)
        {
            state.stalls -= keep_longest(old, STALLS_PER_THINNED_SECOND);
            state.thinned += 1;
        }
    }

    /// The page that begins with that second, which counts from the end if it is negative.
    pub(crate) fn page(&self, from: i64) -> History {
        let state = self.lock();
        let count = state.seconds.len() as u64;
        let skipped = match u64::try_from(from) {
            Ok(from) => from.saturating_sub(state.first).min(count),
            Err(_) => count.saturating_sub(from.unsigned_abs()),
        };
        let mut items = 0;
        let fits = |second: &&Second| {
            let fits = items < PAGE_ITEMS;
            items += 1 + second.stalls.len();
            fits
        };
        let seconds = state.seconds.range(skipped as usize..).take_while(fits);
        let seconds: Vec<Second> = seconds.cloned().collect();
        let end = skipped + seconds.len() as u64;
        History {
            threshold_us: self.threshold_us,
            next: state.first + end,
            has_more: end < count,
            seconds,
            ..History::default()
        }
    }

    /// Whether they are waits, their cause, and their total.
    pub(crate) fn totals(&self, shard: ShardId) -> Vec<(bool, StallCause, StallTotal)> {
        let state = self.lock();
        let own = state.totals.iter().filter(|((of, ..), _)| *of == shard);
        own.map(|((_, is_wait, cause), total)| (*is_wait, *cause, *total))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// Also orders the stalls by time. Returns how many it has dropped.
fn keep_longest(second: &mut Second, count: usize) -> usize {
    let stalls = &mut second.stalls;
    let dropped = stalls.len().saturating_sub(count);
    stalls.cold_sort_by_key(|stall| Reverse(stall.duration_us));
    stalls.truncate(count);
    stalls.shrink_to_fit();
    stalls.cold_sort_by_key(|stall| stall.at_us);
    second.stalls_omitted += dropped as u64;
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_client::internal::Stall;

    fn second(at_ms: i64, stalls: u64) -> Second {
        let stall = |duration_us| Stall {
            duration_us,
            cause: StallCause::Stolen,
            parts: vec![(StallCause::Stolen, duration_us)],
            ..Stall::default()
        };
        Second {
            at_ms,
            stalls: (1..=stalls).map(stall).collect(),
            ..Second::default()
        }
    }

    fn all(log: &HistoryLog) -> Vec<Second> {
        let (mut seconds, mut from) = (Vec::new(), 0);
        loop {
            let page = log.page(from);
            seconds.extend(page.seconds);
            if !page.has_more {
                return seconds;
            }
            from = page.next as i64;
        }
    }

    #[test]
    fn an_hour_is_kept_with_bounded_stalls_and_complete_totals() {
        let log = HistoryLog::new(Some(1));
        (0..4_000).for_each(|at| log.push(second(at, 12), 10));
        let seconds = all(&log);
        assert!(seconds.iter().map(|it| it.at_ms).eq(400..4_000));
        assert!(seconds.iter().map(|it| it.stalls.len()).sum::<usize>() <= STALLS_MAX);
        let shape = |it: &Second| (it.stalls.len(), it.stalls_omitted, it.stalls[0].duration_us);
        assert_eq!(shape(&seconds[0]), (2, 10, 12));
        assert_eq!(shape(&seconds[3_599]), (10, 2, 12));
        let (count, us) = (4_000 * 12, 4_000 * 78);
        assert_eq!(
            log.totals(ShardId(0)),
            [(false, StallCause::Stolen, StallTotal { count, us })]
        );
    }

    #[test]
    fn pages_begin_anywhere() {
        let log = HistoryLog::new(None);
        (0..5).for_each(|at| log.push(second(at, 0), 10));
        for (from, first) in [(3, 3), (-2, 3), (i64::MIN, 0), (i64::MAX, 5)] {
            let page = log.page(from);
            assert!(
                page.seconds.iter().map(|it| it.at_ms).eq(first..5),
                "{from}"
            );
            assert_eq!((page.next, page.has_more), (5, false));
        }
    }
}
