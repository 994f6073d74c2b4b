//! How soon a member is to send its next heartbeat, by which it hears of changes: each answer says so.
//!
//! A member that has its partitions is told an interval by which a small group notices a change within
//! half a second. The more members the shard hears of, the longer the interval, so that their heartbeats
//! take no more than a small part of its time. A member that waits is told to come when there is
//! something to be had: when the next target may be computed, or, while others give up partitions, in
//! pauses that grow with the time that it has waited. What is set is the longest that is told.
//!
//! Clients write a line to their logs whenever the interval is another one than before. So it moves in
//! few steps, each twice the one before.

use super::config::GroupConfig;
use super::offload::LargeGroups;
use crate::limits::{
    HEARTBEAT_INTERVAL_MS_IDLE, HEARTBEAT_INTERVAL_MS_WAITING, HEARTBEATS_PER_SECOND_IDLE,
    HEARTBEATS_PER_SECOND_WAITING, HEARTBEATS_PER_SESSION_MIN,
};
use crate::metadata::Image;

/// The times by which a group goes, ms: its own settings, or else the broker's.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    /// `*.session.timeout.ms`.
    pub(super) session_ms: i32,
    /// `*.heartbeat.interval.ms`.
    pub(super) heartbeat_ms: i32,
    /// `*.assignment.interval.ms`.
    pub(super) assignment_ms: i32,
    /// The same for a large group, for which Kafka's default applies.
    pub(super) large_assignment_ms: i32,
}

impl Times {
    /// These defaults under the group's own settings, whose names begin with `prefix`.
    pub(super) fn of_group(self, group: &str, image: &Image, prefix: &str) -> Times {
        let Some(own) = image.group_configs(group) else {
            return self;
        };
        let set = |name: &str, least: i32, otherwise: i32| {
            let value = own.get(&format!("{prefix}.{name}"));
            let value = value.and_then(|value| value.trim().parse().ok());
            value.filter(|ms| *ms >= least).unwrap_or(otherwise)
        };
        Times {
            session_ms: set("session.timeout.ms", 1, self.session_ms),
            heartbeat_ms: set("heartbeat.interval.ms", 1, self.heartbeat_ms),
            assignment_ms: set("assignment.interval.ms", 0, self.assignment_ms),
            large_assignment_ms: set("assignment.interval.ms", 0, self.large_assignment_ms),
        }
    }

    /// Those of a consumer group.
    pub(super) fn of(
        group: &str,
        image: &Image,
        config: &GroupConfig,
        large: &LargeGroups,
    ) -> Times {
        let defaults = Times {
            session_ms: config.consumer_session_timeout_ms,
            heartbeat_ms: config.consumer_heartbeat_interval_ms,
            assignment_ms: config.consumer_assignment_interval_ms,
            large_assignment_ms: large.consumer_interval_ms,
        };
        defaults.of_group(group, image, "consumer")
    }
}

/// For what a member waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    /// It has all that it is to have.
    Nothing,
    /// Nothing comes before so many ms have passed.
    For(i64),
    /// It may come at any moment, and has been waited for so many ms.
    Since(i64),
}

impl Wait {
    /// It can be had now.
    pub(super) const OVER: Wait = Wait::For(0);
}

/// After how many ms a member is to send its next heartbeat, where the shard hears of so many members.
pub(super) fn interval_ms(wait: Wait, times: &Times, members: usize) -> i32 {
    let shared_ms = |per_second: usize| (members * 1000 / per_second) as i64;
    let longest_ms = times
        .heartbeat_ms
        .min(times.session_ms / HEARTBEATS_PER_SESSION_MIN)
        .max(1);
    let idle_ms = doubled(
        HEARTBEAT_INTERVAL_MS_IDLE,
        shared_ms(HEARTBEATS_PER_SECOND_IDLE),
    );
    let busy_ms = shared_ms(HEARTBEATS_PER_SECOND_WAITING);
    let interval_ms = match wait {
        Wait::For(ms) if ms <= 2 * idle_ms => ms.max(busy_ms),
        Wait::Nothing | Wait::For(_) => idle_ms,
        Wait::Since(ms) => {
            let pause_ms = busy_ms.max(ms / PAUSES_PER_WAIT);
            doubled(HEARTBEAT_INTERVAL_MS_WAITING, pause_ms).min(idle_ms)
        }
    };
    interval_ms.clamp(1, i64::from(longest_ms)) as i32
}

/// A member that waits looks again after this part of the time that it has waited.
const PAUSES_PER_WAIT: i64 = 8;

/// The first of `least`, twice it, four times it ... that is enough.
fn doubled(least: i64, enough: i64) -> i64 {
    let mut ms = least;
    while ms < enough {
        ms *= 2;
    }
    ms
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMES: Times = Times {
        session_ms: 45_000,
        heartbeat_ms: 5_000,
        assignment_ms: 1_000,
        large_assignment_ms: 1_000,
    };
    const WAITS: [Wait; 9] = [
        Wait::Nothing,
        Wait::For(0),
        Wait::For(300),
        Wait::For(1_000),
        Wait::For(60_000),
        Wait::Since(0),
        Wait::Since(1_000),
        Wait::Since(60_000),
        Wait::Since(i64::MAX / 16),
    ];

    #[test]
    fn a_small_group_hears_of_a_change_within_half_a_second() {
        for members in [0, 1, 3, 20, 200] {
            assert_eq!(interval_ms(Wait::Nothing, &TIMES, members), 500);
        }
    }

    #[test]
    fn thousands_of_members_take_no_more_than_their_part_of_a_shard() {
        for members in (0..100_000).step_by(700) {
            let beats = |wait| members * 1000 / interval_ms(wait, &UNBOUNDED, members) as usize;
            assert!(beats(Wait::Nothing) <= HEARTBEATS_PER_SECOND_IDLE);
            for wait in WAITS {
                assert!(beats(wait) <= HEARTBEATS_PER_SECOND_WAITING.max(1000 * members.min(1)));
            }
        }
    }

    const UNBOUNDED: Times = Times {
        session_ms: i32::MAX,
        heartbeat_ms: i32::MAX,
        assignment_ms: 1_000,
        large_assignment_ms: 1_000,
    };

    #[test]
    fn what_is_set_is_the_longest_and_leaves_a_session_several_heartbeats() {
        for members in [1, 1_000, 1_000_000] {
            for wait in WAITS {
                for (heartbeat_ms, session_ms, longest_ms) in [
                    (5_000, 45_000, 5_000),
                    (60, 45_000, 60),
                    (5_000, 6_000, 2_000),
                    (1, 2, 1),
                ] {
                    let times = Times {
                        heartbeat_ms,
                        session_ms,
                        ..TIMES
                    };
                    let told_ms = interval_ms(wait, &times, members);
                    assert!((1..=longest_ms).contains(&told_ms), "{wait:?} {told_ms}");
                }
            }
        }
        assert_eq!(interval_ms(Wait::Nothing, &TIMES, 1_000_000), 5_000);
    }

    #[test]
    fn who_waits_comes_when_there_is_something_to_be_had() {
        assert_eq!(interval_ms(Wait::For(730), &TIMES, 3), 730);
        assert_eq!(interval_ms(Wait::Since(0), &TIMES, 3), 100);
        // However long others take, looking after them comes to few heartbeats.
        let (mut waited_ms, mut beats) = (0, 0);
        while waited_ms < 300_000 {
            let pause_ms = i64::from(interval_ms(Wait::Since(waited_ms), &UNBOUNDED, 3));
            assert!(pause_ms <= 500 && pause_ms <= 100.max(waited_ms / 4));
            waited_ms += pause_ms;
            beats += 1;
        }
        assert!(beats < 700, "{beats}");
    }

    #[test]
    fn a_client_is_told_few_different_intervals() {
        let told = |members| interval_ms(Wait::Nothing, &TIMES, members);
        let told: crate::sorted::SortedSet<i32> = (0..100_000).map(told).collect();
        assert!(told.len() <= 5, "{told:?}");
    }
}
