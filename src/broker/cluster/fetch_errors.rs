//! Decides which errors in a leader's fetch responses are logged. Brokers apply a metadata change at slightly different
//! times, so a brief error is normal after every election and topic creation. One that persists is logged once.

use crate::sorted::SortedMap;
use crate::types::{Now, PartitionId};
use crate::wire::ErrorCode;

/// How long an error has to last, in microseconds.
const PERSISTENT_US: u64 = 5_000_000;

/// The current errors of one leader, by partition; `None` stands for the whole request.
#[derive(Default)]
pub(super) struct FetchErrors {
    failing: SortedMap<Option<PartitionId>, Failure>,
}

struct Failure {
    since_us: u64,
    logged: Option<ErrorCode>,
}

impl FetchErrors {
    /// Records the result of a fetch. Returns whether it is to be logged.
    pub(super) fn record(&mut self, now: Now, of: Option<PartitionId>, error: ErrorCode) -> bool {
        if error == ErrorCode::NONE {
            self.failing.remove(&of);
            return false;
        }
        let failure = self.failing.entry(of).or_insert(Failure {
            since_us: now.monotonic_us,
            logged: None,
        });
        now.monotonic_us >= failure.since_us + PERSISTENT_US
            && failure.logged.replace(error) != Some(error)
    }

    /// The partition no longer follows this leader.
    pub(super) fn forget(&mut self, id: PartitionId) {
        self.failing.remove(&Some(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::at_us;

    #[test]
    fn only_a_persistent_error_is_logged_and_only_once() {
        let mut errors = FetchErrors::default();
        let mut is_logged = |seconds: u64, error| {
            let now = at_us(seconds * 1_000_000);
            errors.record(now, None, error)
        };
        assert!(!is_logged(0, ErrorCode::UNKNOWN_TOPIC_ID));
        assert!(!is_logged(1, ErrorCode::NONE));
        assert!(!is_logged(6, ErrorCode::UNKNOWN_TOPIC_ID));
        assert!(is_logged(11, ErrorCode::UNKNOWN_TOPIC_ID));
        assert!(!is_logged(12, ErrorCode::UNKNOWN_TOPIC_ID));
    }
}
