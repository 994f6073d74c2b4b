//! Detects stored state that is about records which the log has lost, in an unclean election or a power failure. Other
//! records take their offsets, and must not count as finished.
//!
//! Only committed records are delivered, and a clean failover keeps those. So the state never reaches beyond the end of the
//! epoch in which it was written, unless the log was truncated.

use crate::log::{EpochStart, Epochs};
use crate::share_state::StoredState;
use crate::types::{LeaderEpoch, Offset};
use std::ops::Range;

/// Where delivery has to start again, if the state does not fit a leader's log with these epochs and offsets.
pub(crate) fn start_after_truncation(
    stored: &StoredState,
    epochs: &Epochs,
    log: Range<Offset>,
) -> Option<Offset> {
    let diverged = stored.log_epoch.and_then(|written| {
        let end = divergence(written, epochs.end_offset_for(written.epoch, log.end))?;
        Some(end.max(log.start))
    });
    // Without an epoch, only state beyond the log shows a loss. The first epoch has replaced nothing.
    let overrun = (end_of(stored) > log.end).then(|| match epochs.entries().last() {
        Some(current) if current.epoch.0 > 0 => current.start.min(log.end),
        _ => log.end,
    });
    restart(stored, diverged.into_iter().chain(overrun).min()?)
}

/// The same on another broker, from the leader's response to OffsetForLeaderEpoch for the state's epoch.
pub(crate) fn start_after_epoch_end(
    stored: &StoredState,
    epoch_end: (LeaderEpoch, Offset),
) -> Option<Offset> {
    restart(stored, divergence(stored.log_epoch?, epoch_end)?)
}

/// From where the log may have other records than it had in that epoch.
fn divergence(written: EpochStart, (found, end): (LeaderEpoch, Offset)) -> Option<Offset> {
    // If this log lacks the epoch, an older one may have other records at its offsets.
    let end = if found < written.epoch {
        end.min(written.start)
    } else {
        end
    };
    (found.0 >= 0 && end.0 >= 0).then_some(end)
}

fn restart(stored: &StoredState, reused_from: Offset) -> Option<Offset> {
    (reused_from < end_of(stored)).then_some(stored.start_offset.min(reused_from))
}

fn end_of(stored: &StoredState) -> Offset {
    let last = stored.batches.last();
    last.map_or(stored.start_offset, |batch| batch.last.plus(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::share_state::StateBatch;

    /// A state at that start offset, written in an epoch that began at an offset.
    fn state(start: i64, written: Option<(i32, i64)>) -> StoredState {
        StoredState {
            start_offset: Offset(start),
            log_epoch: written.map(|(epoch, start)| EpochStart {
                epoch: LeaderEpoch(epoch),
                start: Offset(start),
            }),
            ..StoredState::default()
        }
    }

    /// The new start offset in a log that runs from its first epoch to offset 100.
    fn restart(stored: &StoredState, entries: &[(i32, i64)]) -> Option<i64> {
        let mut epochs = Epochs::default();
        for &(epoch, start) in entries {
            epochs.assign(LeaderEpoch(epoch), Offset(start));
        }
        let log = Offset(entries[0].1)..Offset(100);
        start_after_truncation(stored, &epochs, log).map(|start| start.0)
    }

    #[test]
    fn clean_failovers_keep_the_state() {
        let stored = state(50, Some((1, 10)));
        assert_eq!(restart(&stored, &[(0, 0), (1, 10)]), None);
        assert_eq!(restart(&stored, &[(1, 10), (2, 50), (5, 70)]), None);
        // The writer's epoch had no records.
        assert_eq!(restart(&state(50, Some((2, 50))), &[(1, 0), (3, 50)]), None);
    }

    #[test]
    fn delivery_restarts_where_the_writers_epoch_ends_however_many_followed() {
        let stored = state(50, Some((1, 10)));
        assert_eq!(restart(&stored, &[(1, 10), (2, 49)]), Some(49));
        assert_eq!(restart(&stored, &[(1, 10), (2, 30), (7, 80)]), Some(30));
        assert_eq!(restart(&stored, &[(0, 0), (2, 5)]), Some(5));
    }

    #[test]
    fn a_batch_of_lost_records_restarts_the_window() {
        let mut stored = state(20, Some((1, 0)));
        stored.batches.push(StateBatch {
            first: Offset(35),
            last: Offset(40),
            state: 2,
            delivery_count: 1,
        });
        assert_eq!(restart(&stored, &[(1, 0), (2, 41)]), None);
        assert_eq!(restart(&stored, &[(1, 0), (2, 40)]), Some(20));
    }

    #[test]
    fn an_older_leaders_log_that_returns_is_delivered_from_where_it_was_replaced() {
        let stored = state(50, Some((2, 30)));
        assert_eq!(restart(&stored, &[(1, 0), (3, 60)]), Some(30));
    }

    #[test]
    fn an_epoch_that_retention_has_removed_ended_at_the_log_start_at_the_latest() {
        let stored = state(50, Some((1, 10)));
        assert_eq!(restart(&stored, &[(3, 50)]), None);
        assert_eq!(restart(&stored, &[(3, 70)]), None);
        assert_eq!(restart(&stored, &[(3, 40)]), Some(40));
    }

    #[test]
    fn state_of_an_unknown_epoch_is_compared_with_the_log_end() {
        for written in [None, Some((9, 0))] {
            assert_eq!(restart(&state(100, written), &[(0, 0), (2, 30)]), None);
            assert_eq!(restart(&state(101, written), &[(0, 0), (2, 30)]), Some(30));
            assert_eq!(restart(&state(101, written), &[(0, 0)]), Some(100));
        }
        assert_eq!(restart(&state(-1, None), &[(2, 30)]), None);
    }
}
