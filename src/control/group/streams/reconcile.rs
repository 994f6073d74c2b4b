//! A member's next step towards its target: first it revokes what is no longer its own, then it gets what is free.
//!
//! A task that changes its role on the same member is never absent in between, so that the client keeps its state
//! stores open: an active task is demoted at once, and a standby stays until the active task has been released.

use super::Streams;
use super::tasks::{Current, Role, State, Task, Tasks};
use crate::group::request::Refusal;
use crate::wire::ErrorCode;

/// A member's target, and what it has reported.
pub(super) struct Goal<'a> {
    /// The id under which the group knows its tasks.
    pub(super) holder: &'a str,
    pub(super) process: &'a str,
    pub(super) epoch: i32,
    pub(super) target: &'a Tasks,
    /// `None` if the heartbeat does not say.
    pub(super) owned: Option<&'a Tasks>,
}

impl Goal<'_> {
    fn may_own_any(&self, tasks: &Tasks) -> bool {
        self.owned.is_none_or(|owned| !owned.is_disjoint(tasks))
    }
}

impl Streams {
    /// The member's next assignment, if it can change.
    pub(super) fn reconcile(
        &self,
        current: &Current,
        goal: &Goal<'_>,
    ) -> Result<Option<Current>, Refusal> {
        let revoking_epoch = match current.state {
            State::Stable if current.epoch == goal.epoch => return Ok(None),
            State::Unrevoked if goal.may_own_any(&current.revoking) => return Ok(None),
            State::Stable | State::Unreleased => current.epoch,
            State::Unrevoked => current.epoch.saturating_add(1),
            State::Unknown if goal.owned.is_some_and(Tasks::is_empty) => goal.epoch,
            State::Unknown => {
                let message = "The member's state is unknown: give up all tasks and rejoin.";
                return Err(Refusal::new(ErrorCode::FENCED_MEMBER_EPOCH, message));
            }
        };
        let next = self.next_assignment(current, goal, revoking_epoch);
        // A member that still waits needs no record, and keeps its previous epoch.
        let is_same = (next.epoch, next.state) == (current.epoch, current.state)
            && (&next.assigned, &next.revoking) == (&current.assigned, &current.revoking);
        Ok((!is_same).then_some(next))
    }

    fn next_assignment(&self, current: &Current, goal: &Goal<'_>, revoking_epoch: i32) -> Current {
        let had = |task: &Task, role| current.assigned.contains(&task.in_role(role));
        let (mut assigned, mut revoking): (Tasks, Tasks) =
            (current.assigned.iter().cloned()).partition(|task| goal.target.contains(task));
        let (mut granted, mut is_waiting) = (Tasks::new(), false);
        for task in goal.target.difference(&current.assigned) {
            if task.role == Role::Active {
                for replica in [Role::Standby, Role::Warmup].map(|role| task.in_role(role)) {
                    if revoking.remove(&replica) {
                        assigned.insert(replica);
                    }
                }
            }
            if self.is_unreleased(task, goal)
                || task.role == Role::Warmup && had(task, Role::Active)
            {
                is_waiting = true;
            } else if task.role != Role::Active && Role::ALL.iter().any(|role| had(task, *role)) {
                // A demoted active task stays in `revoking`: its next owner waits for the release.
                revoking.remove(&task.in_role(Role::Standby));
                revoking.remove(&task.in_role(Role::Warmup));
                assigned.insert(task.clone());
            } else {
                granted.insert(task.clone());
            }
        }
        let (state, epoch) = if !revoking.is_empty() && goal.may_own_any(&revoking) {
            (State::Unrevoked, revoking_epoch)
        } else {
            revoking.clear();
            for task in granted {
                assigned.remove(&task.in_role(Role::Standby));
                assigned.remove(&task.in_role(Role::Warmup));
                assigned.insert(task);
            }
            let state = if is_waiting {
                State::Unreleased
            } else {
                State::Stable
            };
            (state, goal.epoch)
        };
        let active = assigned.iter().chain(&revoking);
        let since = active.filter(|task| task.role == Role::Active).map(|task| {
            let kept = current.since.get(task).filter(|_| had(task, Role::Active));
            (task.clone(), kept.copied().unwrap_or(goal.epoch))
        });
        Current {
            since: since.collect(),
            epoch,
            previous_epoch: current.epoch,
            state,
            assigned,
            revoking,
        }
    }

    /// Whether another member runs the task that is to become active, or holds it in the same process.
    fn is_unreleased(&self, task: &Task, goal: &Goal<'_>) -> bool {
        Role::ALL.into_iter().any(|role| {
            let holders = self.holders.get(&task.in_role(role)).into_iter().flatten();
            let mut others = holders.filter(|holder| &***holder != goal.holder);
            others.any(|holder| {
                let member = self.membership.members.get(holder);
                (role, task.role) == (Role::Active, Role::Active)
                    || member.is_some_and(|member| &*member.profile.process_id == goal.process)
            })
        })
    }
}
