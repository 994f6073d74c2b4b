//! Members that leave, and that are removed.

use super::heartbeat::View;
use super::member::Current;
use super::plan::Plan;
use super::{Consumer, ConsumerEntry, Refusal};
use crate::group::call::{ConsumerHeartbeat, Leaving};
use crate::group::membership::LEAVES_FOR_A_WHILE;
use crate::group::partitions::Partitions;
use crate::sorted::SortedSet;
use crate::wire::ErrorCode;
use std::sync::Arc;

impl Consumer {
    /// A member that leaves by a heartbeat.
    pub(super) fn leaver(&self, beat: &ConsumerHeartbeat) -> Result<Arc<str>, Refusal> {
        self.speaker(&beat.member, beat.instance.as_deref())?;
        Ok(beat.member.as_str().into())
    }

    /// A member that leaves by LeaveGroup. An administrator removes a static member without knowing its id.
    pub(super) fn classic_leaver(&self, leaving: &Leaving) -> Result<Arc<str>, Refusal> {
        let Some(instance) = &leaving.instance else {
            self.member(&leaving.member)?;
            return Ok(leaving.member.as_str().into());
        };
        let Some((holder, _)) = self.static_member(instance) else {
            let why = format!("There is no static member {instance} in the group.");
            return Err(Refusal::new(ErrorCode::UNKNOWN_MEMBER_ID, why));
        };
        if !leaving.member.is_empty() {
            self.speaker(&leaving.member, Some(instance))?;
        }
        Ok(holder.clone())
    }

    /// What is to be written when a static member goes for a while: it keeps what it has, until it comes
    /// back under another id or its session is over.
    pub(super) fn go_away(&self, id: &Arc<str>) -> Result<Vec<ConsumerEntry>, Refusal> {
        let before = &self.member(id)?.current;
        let current = Current {
            epoch: LEAVES_FOR_A_WHILE,
            revoking: Partitions::new(),
            since: before.since.moved_to(&before.assigned, before.epoch),
            ..before.clone()
        };
        Ok(vec![ConsumerEntry::Current(id.clone(), Some(current))])
    }

    /// What is to be written when these members are removed.
    pub(super) fn remove(
        &self,
        ids: &SortedSet<Arc<str>>,
        view: &mut View<'_>,
    ) -> Result<Vec<ConsumerEntry>, Refusal> {
        let mut plan = Plan::of(self);
        let mut regexes = SortedSet::new();
        for id in ids {
            regexes.extend(self.member(id)?.profile.regex.clone());
            plan.remove(id);
        }
        for regex in regexes {
            if plan.regex_members(&regex) == 0 {
                plan.write(ConsumerEntry::Regex(regex, None));
            }
        }
        let hash = plan.hash(view.hashes, view.timing.image);
        plan.raise_epoch(hash)?;
        Ok(plan.finish())
    }
}
