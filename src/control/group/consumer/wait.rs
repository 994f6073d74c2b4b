//! For what a member of a consumer group waits, which decides its heartbeat interval.

use super::plan::Plan;
use super::{Consumer, State};
use crate::group::coordinator::{Context, Coordinator};
use crate::group::offload::LargeGroups;
use crate::group::pace::{Times, Wait};
use crate::metadata::Image;
use crate::types::Timestamp;

/// What decides when and where a group's next target is computed.
#[derive(Clone, Copy)]
pub(super) struct Timing<'a> {
    pub(super) now: Timestamp,
    pub(super) times: Times,
    pub(super) large_groups: LargeGroups,
    pub(super) image: &'a Image,
}

impl Coordinator {
    pub(super) fn timing<'c>(&self, context: &Context<'c>, group: &str) -> Timing<'c> {
        Timing {
            now: context.now.wall,
            times: Times::of(group, context.image, &self.config, &self.large_groups),
            large_groups: self.large_groups,
            image: context.image,
        }
    }
}

impl Consumer {
    /// For what that member waits.
    pub(super) fn wait(&self, id: &str, timing: &Timing<'_>) -> Wait {
        let now = timing.now;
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
            return Plan::of(self).target_wait(timing);
        }
        let regex = member.profile.regex.as_ref();
        match regex.is_some_and(|regex| !self.regexes.contains_key(regex)) {
            true if self.lookup.is_some() => Wait::Since(0),
            true => Wait::For(self.lookup_due_in_ms(now)),
            false => Wait::Nothing,
        }
    }
}
