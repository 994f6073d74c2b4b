//! The shards that serve partitions and clients at the moment. `server/worker/shard_moves` changes their number.

use crate::types::ShardId;
use std::ops::Range;

/// With this many shards, shard 0 runs only the control plane.
const DEDICATED_CONTROL_SHARDS_MIN: u16 = 16;

/// The shards that can own partitions and serve clients.
pub(crate) fn data_shards(shards: u16) -> Range<u16> {
    u16::from(shards >= DEDICATED_CONTROL_SHARDS_MIN)..shards
}

/// The first few data shards. Their number is a power of two unless it is all of them, so doubling it splits the work
/// of each shard in two and moves nothing else.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ActiveShards {
    first: u16,
    all: u16,
    count: u16,
}

impl ActiveShards {
    /// The fewest that are at least `count`, on a broker with that many shards.
    pub(crate) fn new(shards: u16, count: u16) -> ActiveShards {
        let data = data_shards(shards);
        let one = ActiveShards {
            first: data.start,
            all: data.len() as u16,
            count: 1,
        };
        one.at_least(count.into())
    }

    pub(crate) fn at_least(self, count: usize) -> ActiveShards {
        let count = count.clamp(self.count.into(), self.all.into()) as u16;
        ActiveShards {
            count: count.next_power_of_two().min(self.all),
            ..self
        }
    }

    /// The next lower number, or one.
    pub(crate) fn halved(self) -> ActiveShards {
        ActiveShards {
            count: (self.count.next_power_of_two() / 2).max(1),
            ..self
        }
    }

    #[inline]
    pub(crate) fn count(self) -> u16 {
        self.count
    }

    pub(crate) fn is_all(self) -> bool {
        self.count == self.all
    }

    pub(crate) fn ids(self) -> impl Iterator<Item = ShardId> + Clone {
        (self.first..self.first + self.count).map(ShardId)
    }

    pub(crate) fn contains(self, shard: ShardId) -> bool {
        (self.first..self.first + self.count).contains(&shard.0)
    }

    /// The active shard that does the work of a data shard.
    pub(crate) fn fold(self, home: ShardId) -> ShardId {
        let index = home.0.saturating_sub(self.first);
        ShardId(self.first + index % self.count)
    }

    /// Among how many shards this one divides a budget of the broker. An inactive one has only partitions that have yet to leave.
    pub(crate) fn budget_shares(self, shard: ShardId) -> u16 {
        match self.contains(shard) {
            true => self.count,
            false => self.all,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_is_a_power_of_two_or_all() {
        let counts = [0, 1, 3, 8, 9, 23, 1024].map(|least| ActiveShards::new(24, least).count());
        assert_eq!(counts, [1, 1, 4, 8, 16, 23, 23]);
        let all = ActiveShards::new(24, 1024);
        assert_eq!(all.halved().count(), 16);
        assert_eq!(all.at_least(2), all);
        assert_eq!(ActiveShards::new(1, 1).halved().count(), 1);
    }

    #[test]
    fn doubling_moves_work_only_to_the_new_shards() {
        let mut active = ActiveShards::new(24, 1);
        assert!(
            active.ids().eq([ShardId(1)]),
            "shard 0 is the control plane's"
        );
        while !active.is_all() {
            let more = active.at_least(2 * usize::from(active.count()));
            for home in data_shards(24).map(ShardId) {
                let (before, after) = (active.fold(home), more.fold(home));
                assert!(more.contains(after) && (after == before || !active.contains(after)));
                assert_eq!(active.fold(after), before);
            }
            active = more;
        }
    }
}
