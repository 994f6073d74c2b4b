//! A leader of the quorum that cannot be reached. The other controllers name it until they have elected another one:
//! meanwhile they are asked now and then, and it is called ever more rarely.

use super::Leader;
use crate::types::Now;

/// The first pause before such a leader is called again, in microseconds; each further one is twice as long.
const PAUSE_US_MIN: u64 = 100_000;
/// The longest.
const PAUSE_US_MAX: u64 = 1_000_000;

/// The leader that could not be reached last, if it was not reached since.
#[derive(Default)]
pub(super) struct Absent(Option<Missed>);

struct Missed {
    leader: Leader,
    pause_us: u64,
    until_us: u64,
}

impl Absent {
    /// That leader could not be reached.
    pub(super) fn miss(&mut self, now: Now, leader: &Leader) {
        let before = self.0.take().filter(|it| it.leader == *leader);
        let pause_us = before.map_or(PAUSE_US_MIN, |it| (it.pause_us * 2).min(PAUSE_US_MAX));
        self.0 = Some(Missed {
            leader: leader.clone(),
            pause_us,
            until_us: now.monotonic_us + pause_us,
        });
    }

    /// Whether that leader is not to be called yet.
    pub(super) fn is_pausing(&self, now: Now, leader: &Leader) -> bool {
        let missed = self.0.as_ref().filter(|it| it.leader == *leader);
        missed.is_some_and(|it| now.monotonic_us < it.until_us)
    }

    /// The leader has answered.
    pub(super) fn reached(&mut self) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::at_us;

    #[test]
    fn an_absent_leader_is_called_ever_more_rarely_and_its_successor_at_once() {
        let leader = |node: i32| {
            let port = 9000 + node;
            Leader::new(node, 3, "controller", port).expect("a leader")
        };
        let mut absent = Absent::default();
        let mut now_us = 0;
        for pause_us in [100_000, 200_000, 400_000, 800_000, 1_000_000, 1_000_000] {
            absent.miss(at_us(now_us), &leader(1));
            assert!(absent.is_pausing(at_us(now_us + pause_us - 1), &leader(1)));
            assert!(!absent.is_pausing(at_us(now_us), &leader(2)));
            now_us += pause_us;
            assert!(!absent.is_pausing(at_us(now_us), &leader(1)));
        }
        absent.reached();
        absent.miss(at_us(now_us), &leader(1));
        assert!(!absent.is_pausing(at_us(now_us + PAUSE_US_MIN), &leader(1)));
    }
}
