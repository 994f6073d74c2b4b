//! How busy each shard is, and where a connection should therefore run.
//!
//! The figures are hints. Updates may race, and each shard overwrites its figure with the next measurement.

use crate::mail::ActiveShards;
use crate::types::ShardId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A shard publishes its utilization after this much work.
const PUBLISH_AFTER_WORK_US: u64 = 50_000;
/// A shard that has not published for this long counts as idle: it works less than a tenth of the time.
const STALE_US: u64 = 500_000;
/// A shard takes connections up to this utilization, in thousandths...
const ACCEPT_MAX: u64 = 700;
/// ...and sheds them above this one.
const SHED_MIN: u64 = 900;
/// A shorter burst or stall sheds nothing.
const SHED_AFTER_US: u64 = 1_000_000;
/// After shedding, a shard takes no connection for this long. Otherwise they would return at once.
const COOL_DOWN_US: u64 = 10_000_000;

/// The figures of all shards, with one shard's measurement in progress.
#[derive(Clone)]
pub(super) struct Utilization {
    gauges: Arc<[Gauge]>,
    worked_us: u64,
    since_us: u64,
    /// For how long all measurements have been above [`SHED_MIN`].
    overloaded_us: u64,
}

#[derive(Default)]
#[repr(align(64))]
struct Gauge {
    permille: AtomicU64,
    at_us: AtomicU64,
    accepts_from_us: AtomicU64,
}

impl Utilization {
    pub(super) fn new(shards: u16) -> Utilization {
        Utilization {
            gauges: (0..shards).map(|_| Gauge::default()).collect(),
            worked_us: 0,
            since_us: 0,
            overloaded_us: 0,
        }
    }

    /// Counts a round of the event loop. Returns the utilization in thousandths whenever a measurement ends.
    #[inline]
    pub(super) fn worked(&mut self, shard: ShardId, began_us: u64, worked_us: u64) -> Option<u64> {
        self.worked_us += worked_us;
        (self.worked_us >= PUBLISH_AFTER_WORK_US).then(|| self.publish(shard, began_us + worked_us))
    }

    #[cold]
    fn publish(&mut self, shard: ShardId, now_us: u64) -> u64 {
        let elapsed_us = now_us.saturating_sub(self.since_us).max(self.worked_us);
        let permille = self.worked_us * 1000 / elapsed_us;
        self.overloaded_us = if permille > SHED_MIN {
            self.overloaded_us + elapsed_us
        } else {
            0
        };
        self.set(shard, permille, now_us);
        (self.worked_us, self.since_us) = (0, now_us);
        permille
    }

    fn get(&self, shard: ShardId, now_us: u64) -> u64 {
        let gauge = &self.gauges[usize::from(shard.0)];
        if gauge.at_us.load(Relaxed) + STALE_US < now_us {
            0
        } else {
            gauge.permille.load(Relaxed)
        }
    }

    /// The mean of the active shards, in thousandths.
    pub(super) fn mean(&self, active: ActiveShards, now_us: u64) -> u64 {
        let sum: u64 = active.ids().map(|shard| self.get(shard, now_us)).sum();
        sum / u64::from(active.count())
    }

    fn set(&self, shard: ShardId, permille: u64, now_us: u64) {
        let gauge = &self.gauges[usize::from(shard.0)];
        gauge.permille.store(permille, Relaxed);
        gauge.at_us.store(now_us, Relaxed);
    }

    /// The active shard to which a connection that takes `cost` thousandths of a core should migrate: the `owner` of its data
    /// if that has room, or the least busy one if its own is overloaded. The cost is booked at once, so that the
    /// connections of a hot partition do not all converge on one core.
    pub(super) fn choose(
        &self,
        (current, active): (ShardId, ActiveShards),
        owner: Option<ShardId>,
        cost: u64,
        now_us: u64,
    ) -> Option<ShardId> {
        let load = |shard: &ShardId| self.get(*shard, now_us);
        let own = load(&current);
        let cost = cost.min(own.max(PUBLISH_AFTER_WORK_US * 1000 / STALE_US));
        let accepts_from_us = |shard: ShardId| &self.gauges[usize::from(shard.0)].accepts_from_us;
        let has_room = |shard: &ShardId| {
            *shard != current
                && active.contains(*shard)
                && load(shard) + cost <= ACCEPT_MAX
                && accepts_from_us(*shard).load(Relaxed) <= now_us
        };
        let mut target = owner.filter(has_room);
        if target.is_none() && own > SHED_MIN && self.overloaded_us >= SHED_AFTER_US {
            accepts_from_us(current).store(now_us + COOL_DOWN_US, Relaxed);
            target = active.ids().filter(has_room).min_by_key(load);
        }
        let target = target?;
        self.set(target, load(&target) + cost, now_us);
        self.set(current, own.saturating_sub(cost), now_us);
        Some(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_US: u64 = 1_000_000;

    fn on(shard: u16) -> (ShardId, ActiveShards) {
        (ShardId(shard), ActiveShards::new(3, 3))
    }

    /// The view of shard 0 after one second.
    fn with_loads(loads: [u64; 3]) -> Utilization {
        let mut all = vec![Utilization::new(3); 3];
        for (shard, permille) in (0u16..).zip(loads) {
            all[usize::from(shard)].worked(
                ShardId(shard),
                NOW_US - permille * 1000,
                permille * 1000,
            );
        }
        all.swap_remove(0)
    }

    #[test]
    fn inactive_shard_gets_no_connection() {
        let all = with_loads([990, 900, 0]);
        let current = (ShardId(0), ActiveShards::new(3, 2));
        assert_eq!(all.choose(current, Some(ShardId(2)), 100, NOW_US), None);
        assert_eq!(all.mean(current.1, NOW_US), 945);
    }

    #[test]
    fn short_burst_sheds_nothing() {
        let mut all = with_loads([100, 0, 0]);
        all.worked(ShardId(0), NOW_US, 200_000);
        assert_eq!(all.choose(on(0), None, 100, NOW_US + 200_000), None);
    }

    #[test]
    fn owner_attracts_connections_only_while_it_has_room() {
        let all = with_loads([800, 500, 0]);
        let choose = |now_us| all.choose(on(0), Some(ShardId(1)), 100, now_us);
        assert_eq!(
            [NOW_US; 3].map(choose),
            [Some(ShardId(1)), Some(ShardId(1)), None]
        );
        assert_eq!(choose(2 * NOW_US), Some(ShardId(1)));
    }

    #[test]
    fn overloaded_shard_sheds_connections_unless_that_only_moves_the_overload() {
        let all = with_loads([990, 500, 100]);
        let choose = |cost| all.choose(on(0), Some(ShardId(0)), cost, NOW_US);
        assert_eq!([950, 100, 100].map(choose), [None, Some(ShardId(2)), None]);
        let back = |now_us| all.choose(on(2), Some(ShardId(0)), 100, now_us);
        assert_eq!(
            [2 * NOW_US, NOW_US + COOL_DOWN_US].map(back),
            [None, Some(ShardId(0))]
        );
    }
}
