//! For what a member of a consumer group waits, which decides its heartbeat interval.

use super::{Consumer, State};
use crate::group::pace::{Times, Wait};
use crate::group::partitions::Partitions;
use crate::types::Timestamp;

impl Consumer {
    pub(super) fn target_due_in_ms(&self, now: Timestamp, times: &Times) -> i64 {
        self.membership
            .target_due_in_ms(now, times, Partitions::is_empty)
    }

    /// For what that member waits.
    pub(super) fn wait(&self, id: &str, now: Timestamp, times: &Times) -> Wait {
        let Some(member) = self.membership.members.get(id) else {
            return Wait::Nothing;
        };
        if member.current.state == State::Unreleased {
            return Wait::Since(
                now.0
                    .saturating_sub(self.membership.target_epoch.computed.0)
                    .max(0),
            );
        }
        if self.needs_target() {
            return Wait::For(self.target_due_in_ms(now, times));
        }
        let regex = member.profile.regex.as_ref();
        match regex.is_some_and(|regex| !self.regexes.contains_key(regex)) {
            true if self.lookup.is_some() => Wait::Since(0),
            true => Wait::For(self.lookup_due_in_ms(now)),
            false => Wait::Nothing,
        }
    }
}
