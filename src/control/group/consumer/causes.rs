//! Why a consumer group's epoch is raised, for the history of rebalances.

use super::{Consumer, Profile};
use crate::group::history::Trigger;
use crate::types::Now;
use millstream_client::diagnostics::{Rebalance, RebalanceCause};
use std::sync::Arc;

/// A group and one of its members before a call of that member.
pub(super) struct Before {
    epoch: i32,
    profile: Option<Arc<Profile>>,
}

impl Consumer {
    pub(super) fn before_call(&self, member_id: &str) -> Before {
        Before {
            epoch: self.membership.epoch,
            profile: self
                .membership
                .members
                .get(member_id)
                .map(|member| member.profile.clone()),
        }
    }

    /// The rebalance that a member's call has caused, if any.
    pub(super) fn caused_by_call(
        &self,
        now: Now,
        (group, member_id): (&str, &str),
        before: &Before,
        reason: Option<&str>,
    ) -> Option<Rebalance> {
        let profile = &self.membership.members.get(member_id)?.profile;
        let cause = match &before.profile {
            Some(old) if Arc::ptr_eq(old, profile) && self.membership.epoch == before.epoch => {
                return None;
            }
            // A new regular expression raises the epoch later, when it has been resolved.
            Some(old) if old.topics != profile.topics || old.regex != profile.regex => {
                RebalanceCause::SubscriptionChange
            }
            _ if self.membership.epoch == before.epoch => return None,
            None => RebalanceCause::Join,
            Some(old) if old.assignor != profile.assignor => RebalanceCause::Other,
            Some(_) => RebalanceCause::MetadataChange,
        };
        let event = self.caused_by(now, (group, member_id), cause, reason)?;
        Some(Rebalance {
            generation: before.epoch,
            ..event
        })
    }

    /// The event of a member that ends the current epoch.
    pub(super) fn caused_by(
        &self,
        now: Now,
        (group, member_id): (&str, &str),
        cause: RebalanceCause,
        reason: Option<&str>,
    ) -> Option<Rebalance> {
        let profile = &self.membership.members.get(member_id)?.profile;
        let trigger = Trigger {
            cause,
            member_id,
            client_id: &profile.client_id,
            client_host: &profile.client_host,
            timeout_ms: profile.rebalance_timeout_ms,
            reason,
        };
        Some(trigger.event(now, group, "consumer", self.membership.epoch))
    }
}
