//! Sets of tasks, a member's current assignment, and their forms in messages and records.

use crate::sorted::{SortedMap, SortedSet};
use millstream_formats::internal::{
    StreamsAssignment, StreamsGroupCurrentMemberAssignmentValue, StreamsOwnedTasks, StreamsTaskIds,
    Text,
};

/// What a member does with a task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Role {
    Active,
    Standby,
    /// Kafka 4.4 defines warm-up tasks and assigns none. They occur only in the records of later releases.
    Warmup,
}

impl Role {
    pub(super) const ALL: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];
}

/// A task in one role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::group) struct Task {
    pub(super) role: Role,
    pub(super) subtopology: Text,
    pub(super) partition: i32,
}

impl Task {
    pub(super) fn in_role(&self, role: Role) -> Task {
        Task {
            role,
            ..self.clone()
        }
    }
}

pub(super) type Tasks = SortedSet<Task>;

/// The tasks of three lists, in the order of [`Role::ALL`].
pub(super) fn from_lists(lists: [&[StreamsTaskIds]; 3]) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, list) in Role::ALL.into_iter().zip(lists) {
        for ids in list {
            tasks.extend(ids.partitions.iter().map(|partition| Task {
                role,
                subtopology: ids.subtopology_id.clone(),
                partition: *partition,
            }));
        }
    }
    tasks
}

pub(super) fn from_assignment(assignment: &StreamsAssignment) -> Tasks {
    from_lists([
        &assignment.active_tasks,
        &assignment.standby_tasks,
        &assignment.warmup_tasks,
    ])
}

pub(super) fn to_assignment(tasks: &Tasks) -> StreamsAssignment {
    StreamsAssignment {
        active_tasks: to_list(tasks, Role::Active),
        standby_tasks: to_list(tasks, Role::Standby),
        warmup_tasks: to_list(tasks, Role::Warmup),
    }
}

/// The tasks of one role, sorted.
pub(super) fn to_list(tasks: &Tasks, role: Role) -> Vec<StreamsTaskIds> {
    let mut list: Vec<StreamsTaskIds> = Vec::new();
    for task in tasks.iter().filter(|task| task.role == role) {
        match list.last_mut() {
            Some(last) if last.subtopology_id == task.subtopology => {
                last.partitions.push(task.partition);
            }
            _ => list.push(StreamsTaskIds {
                subtopology_id: task.subtopology.clone(),
                partitions: vec![task.partition],
            }),
        }
    }
    list
}

/// How far a member is from its target. The numbers are those of the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum State {
    #[default]
    Stable = 1,
    /// It has yet to revoke tasks.
    Unrevoked = 2,
    /// Others have yet to revoke tasks of its target.
    Unreleased = 3,
    /// A later release has written a state that this one does not know.
    Unknown = 127,
}

/// What a member has.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::group) struct Current {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) state: State,
    pub(super) assigned: Tasks,
    pub(super) revoking: Tasks,
    /// The epoch in which each active task of the two was assigned.
    pub(super) since: SortedMap<Task, i32>,
}

impl Current {
    pub(super) fn is_at(&self, target_epoch: i32) -> bool {
        self.state == State::Stable && self.epoch == target_epoch
    }

    /// Whether its rebalance timeout runs.
    pub(super) fn is_revoking(&self) -> bool {
        self.state == State::Unrevoked && self.epoch >= 0
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &Task> {
        self.assigned.iter().chain(&self.revoking)
    }

    pub(super) fn holds(&self, task: &Task) -> bool {
        self.assigned.contains(task) || self.revoking.contains(task)
    }

    pub(super) fn from_record(value: &StreamsGroupCurrentMemberAssignmentValue) -> Current {
        let mut since = SortedMap::new();
        let mut read = |lists: [&Vec<StreamsOwnedTasks>; 3]| {
            let mut tasks = Tasks::new();
            for (role, list) in Role::ALL.into_iter().zip(lists) {
                for owned in list {
                    // Without epochs, the tasks count as assigned in the member's epoch.
                    let epochs = owned.assignment_epochs.as_ref();
                    let epochs = epochs.filter(|epochs| epochs.len() == owned.partitions.len());
                    for (index, partition) in owned.partitions.iter().enumerate() {
                        let task = Task {
                            role,
                            subtopology: owned.subtopology_id.clone(),
                            partition: *partition,
                        };
                        if role == Role::Active {
                            let epoch = epochs.map_or(value.member_epoch, |epochs| epochs[index]);
                            since.insert(task.clone(), epoch);
                        }
                        tasks.insert(task);
                    }
                }
            }
            tasks
        };
        let assigned = read([
            &value.active_tasks,
            &value.standby_tasks,
            &value.warmup_tasks,
        ]);
        let revoking = read([
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ]);
        let known = [State::Stable, State::Unrevoked, State::Unreleased];
        let state = known.into_iter().find(|it| *it as i8 == value.state);
        Current {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            state: state.unwrap_or(State::Unknown),
            assigned,
            revoking,
            since,
        }
    }

    pub(super) fn to_record(&self) -> StreamsGroupCurrentMemberAssignmentValue {
        let write = |tasks: &Tasks, role: Role| {
            let owned = to_list(tasks, role).into_iter().map(|ids| {
                let epochs = ids.partitions.iter().filter_map(|partition| {
                    let task = Task {
                        role,
                        subtopology: ids.subtopology_id.clone(),
                        partition: *partition,
                    };
                    self.since.get(&task).copied()
                });
                StreamsOwnedTasks {
                    assignment_epochs: Some(epochs.collect()),
                    subtopology_id: ids.subtopology_id,
                    partitions: ids.partitions,
                }
            });
            owned.collect()
        };
        StreamsGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state as i8,
            active_tasks: write(&self.assigned, Role::Active),
            standby_tasks: write(&self.assigned, Role::Standby),
            warmup_tasks: write(&self.assigned, Role::Warmup),
            active_tasks_pending_revocation: write(&self.revoking, Role::Active),
            standby_tasks_pending_revocation: write(&self.revoking, Role::Standby),
            warmup_tasks_pending_revocation: write(&self.revoking, Role::Warmup),
        }
    }
}
