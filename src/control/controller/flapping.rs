//! Keeps leadership away from a broker that fails again and again.
//!
//! Leaders return to a broker within seconds, where Kafka takes up to `leader.imbalance.check.interval.seconds`. Each
//! further failure would be another outage, so from the second one on the broker is held back, twice as long each time.

use crate::sorted::SortedMap;
use crate::types::{NodeId, Now};

/// The hold after a second failure, and the longest one, in microseconds.
const HOLD_US: (u64, u64) = (20_000_000, 300_000_000);
/// Failures are forgotten when the broker has worked for this long after its hold, in microseconds.
const FORGET_US: u64 = 600_000_000;

#[derive(Default)]
pub(super) struct Flapping(SortedMap<NodeId, Failures>);

struct Failures {
    hold_us: u64,
    /// The end of the hold, once the broker has returned.
    until_us: Option<u64>,
}

impl Flapping {
    /// The broker has been fenced, or its partitions have failed over.
    pub(super) fn on_failure(&mut self, id: NodeId, now: Now) {
        self.0.retain(|_, it| {
            (it.until_us).is_none_or(|until_us| now.monotonic_us < until_us + FORGET_US)
        });
        let failures = self.0.entry(id).or_insert(Failures {
            hold_us: 0,
            until_us: None,
        });
        if failures.until_us.take().is_some() {
            failures.hold_us = (2 * failures.hold_us).clamp(HOLD_US.0, HOLD_US.1);
        }
    }

    /// The broker is active and responsive. Returns whether it had failed.
    pub(super) fn on_heartbeat(&mut self, id: NodeId, now: Now) -> bool {
        let Some(failures) = self.0.get_mut(&id).filter(|it| it.until_us.is_none()) else {
            return false;
        };
        failures.until_us = Some(now.monotonic_us + failures.hold_us);
        if failures.hold_us > 0 {
            warn!(
                "broker {id} has failed repeatedly, so its partitions return to it in {} s, after a clean restart, \
                 or with `millstream cluster elect`",
                failures.hold_us / 1_000_000
            );
        }
        true
    }

    pub(super) fn on_clean_restart(&mut self, id: NodeId) {
        self.0.remove(&id);
    }

    pub(super) fn is_held(&self, id: NodeId, now: Now) -> bool {
        (self.0.get(&id)).is_some_and(|it| {
            it.until_us
                .is_none_or(|until_us| now.monotonic_us < until_us)
        })
    }

    /// When the holds end, in microseconds.
    pub(super) fn ends_us(&self) -> impl Iterator<Item = u64> {
        self.0.values().filter_map(|it| it.until_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::at_us;

    const BROKER: NodeId = NodeId(1);

    /// The hold in seconds after a failure at that second.
    fn fail(flapping: &mut Flapping, second: u64) -> u64 {
        let now = at_us(second * 1_000_000);
        // An early failover and the fence that follows it are one failure.
        flapping.on_failure(BROKER, now);
        flapping.on_failure(BROKER, now);
        assert!(flapping.is_held(BROKER, now) && flapping.on_heartbeat(BROKER, now));
        assert!(!flapping.on_heartbeat(BROKER, now));
        flapping.ends_us().next().unwrap() / 1_000_000 - second
    }

    #[test]
    fn hold_doubles_up_to_kafkas_interval_until_the_broker_has_worked_for_long() {
        let mut flapping = Flapping::default();
        let holds = [0, 10, 20, 30, 40, 50, 60, 960].map(|second| fail(&mut flapping, second));
        assert_eq!(holds, [0, 20, 40, 80, 160, 300, 300, 0]);
        flapping.on_clean_restart(BROKER);
        assert_eq!(fail(&mut flapping, 970), 0);
    }
}
