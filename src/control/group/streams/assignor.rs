//! The sticky assignor: balanced over the members, and otherwise leaving tasks where their state is.
//!
//! An active task stays with its member while that member is within its quota. Otherwise it goes to a member that has
//! its state, and last to the least loaded member of the least loaded process. Standby tasks of stateful subtopologies
//! follow the same order, and never share a process with another copy of the task.

use super::tasks::{Role, Task, Tasks};
use super::topology::Layout;
use crate::sorted::{SortedMap, SortedSet};
use millstream_formats::internal::{StreamsTaskOffset, Text};
use std::cmp::Reverse;

/// The only assignor, by Kafka's name.
pub(super) const NAME: &str = "sticky";

/// What the assignor knows of a member.
pub(super) struct Candidate<'a> {
    pub(super) process: &'a str,
    pub(super) assigned: &'a Tasks,
    /// The tasks whose state is on its disk, which a restarted member reports.
    pub(super) offsets: &'a [StreamsTaskOffset],
}

/// The tasks of each member, in the order of `members`.
pub(super) fn assign(layout: &Layout, members: &[Candidate<'_>], standbys: usize) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut plan = Plan::new(layout, members, standbys);
    // Tasks of the same partition are visited together, so that a member keeps a share of every subtopology.
    let mut order: Vec<usize> = (0..plan.tasks.len()).collect();
    order.sort_by_key(|task| plan.tasks[*task].partition);
    plan.assign_active(order.clone());
    order.retain(|task| plan.tasks[*task].is_stateful);
    order.reverse();
    plan.assign_standby(order);
    let mut assigned = vec![Tasks::new(); members.len()];
    for task in &plan.tasks {
        for (copy, member) in task.copies.iter().enumerate() {
            assigned[*member].insert(Task {
                role: if copy == 0 {
                    Role::Active
                } else {
                    Role::Standby
                },
                subtopology: task.subtopology.clone(),
                partition: task.partition,
            });
        }
    }
    assigned
}

/// Tasks, members and processes are referred to by index.
struct Plan<'a> {
    /// By subtopology, then by partition.
    tasks: Vec<PlannedTask<'a>>,
    members: Vec<PlannedMember>,
    processes: Vec<Process>,
    by_load: SortedSet<(Load, usize)>,
    standbys: usize,
    active_quota: Quota,
    total_quota: Quota,
}

struct PlannedTask<'a> {
    subtopology: &'a Text,
    partition: i32,
    is_stateful: bool,
    previous_active: Option<usize>,
    /// Other members with its state: standbys first, then the most advanced.
    with_state: Vec<usize>,
    /// The member of the active task, then those of the standbys.
    copies: Vec<usize>,
}

struct PlannedMember {
    process: usize,
    tasks: usize,
}

#[derive(Default)]
struct Process {
    tasks: usize,
    /// Each member after its number of tasks.
    members: SortedSet<(usize, usize)>,
}

/// Tasks per member, in fixed point.
type Load = usize;

impl Process {
    fn load(&self) -> Load {
        (self.tasks << 24) / self.members.len()
    }
}

/// An even share, rounded up, of the tasks that remain for the members that are not full.
struct Quota {
    tasks: usize,
    members: usize,
}

impl Quota {
    fn per_member(&self) -> usize {
        match self.members {
            0 => 0,
            members => self.tasks.div_ceil(members),
        }
    }

    /// A member now has this many tasks.
    fn count(&mut self, tasks: usize) {
        if tasks == self.per_member() {
            self.tasks -= tasks;
            self.members -= 1;
        }
    }
}

impl<'a> Plan<'a> {
    fn new(layout: &'a Layout, candidates: &[Candidate<'_>], standbys: usize) -> Plan<'a> {
        let mut tasks = Vec::new();
        let mut ranges: SortedMap<&str, (usize, i32)> = SortedMap::new();
        for (id, subtopology) in &layout.subtopologies {
            ranges.insert(id, (tasks.len(), subtopology.tasks));
            tasks.extend((0..subtopology.tasks).map(|partition| PlannedTask {
                subtopology: id,
                partition,
                is_stateful: subtopology.is_stateful,
                previous_active: None,
                with_state: Vec::new(),
                copies: Vec::new(),
            }));
        }
        let index_of = |subtopology: &str, partition: i32| {
            let (first, count) = ranges.get(subtopology)?;
            let exists = (0..*count).contains(&partition);
            exists.then(|| first + partition as usize)
        };
        let mut process_ids: SortedMap<&str, usize> = SortedMap::new();
        let (mut members, mut processes) = (Vec::new(), Vec::<Process>::new());
        let mut states = Vec::new();
        for (member, candidate) in candidates.iter().enumerate() {
            let process = *process_ids.entry(candidate.process).or_insert_with(|| {
                processes.push(Process::default());
                processes.len() - 1
            });
            processes[process].members.insert((0, member));
            members.push(PlannedMember { process, tasks: 0 });
            let mut known: SortedMap<usize, (bool, i64)> = SortedMap::new();
            for reported in candidate.offsets {
                let task = index_of(&reported.subtopology_id, reported.partition);
                known.extend(task.map(|task| (task, (false, reported.offset))));
            }
            for assigned in candidate.assigned {
                match (
                    index_of(&assigned.subtopology, assigned.partition),
                    assigned.role,
                ) {
                    (None, _) => {}
                    (Some(task), Role::Active) => tasks[task].previous_active = Some(member),
                    (Some(task), _) => known.entry(task).or_default().0 = true,
                }
            }
            states.extend(
                known
                    .into_iter()
                    .map(|(task, rank)| (task, Reverse(rank), member)),
            );
        }
        states.sort_unstable();
        for (task, _, member) in states {
            tasks[task].with_state.push(member);
        }
        let standbys = standbys.min(processes.len() - 1);
        let stateful = tasks.iter().filter(|task| task.is_stateful).count();
        Plan {
            by_load: (0..processes.len()).map(|process| (0, process)).collect(),
            active_quota: Quota {
                tasks: tasks.len(),
                members: members.len(),
            },
            total_quota: Quota {
                tasks: tasks.len() + stateful * standbys,
                members: members.len(),
            },
            tasks,
            members,
            processes,
            standbys,
        }
    }

    fn assign_active(&mut self, mut order: Vec<usize>) {
        order.retain(|task| {
            let previous = self.tasks[*task].previous_active;
            let previous = previous.filter(|it| self.may_take(*it, *task, &self.active_quota));
            previous.map(|member| self.add(*task, member)).is_none()
        });
        order.retain(|task| {
            let member = self.member_with_state(*task, &self.active_quota);
            member.map(|member| self.add(*task, member)).is_none()
        });
        order.sort_unstable();
        for task in order {
            self.add_to_least_loaded(task);
        }
    }

    fn assign_standby(&mut self, mut order: Vec<usize>) {
        for task in order.iter().copied() {
            for _ in 0..self.standbys {
                let quota = &self.total_quota;
                let previous = self.tasks[task].previous_active;
                let previous = previous.filter(|member| self.may_take(*member, task, quota));
                match previous.or_else(|| self.member_with_state(task, quota)) {
                    Some(member) => self.add(task, member),
                    None => break,
                }
            }
        }
        order.sort_unstable_by_key(|task| Reverse(*task));
        for task in order {
            for _ in self.tasks[task].copies.len()..=self.standbys {
                self.add_to_least_loaded(task);
            }
        }
    }

    fn has_copy(&self, process: usize, task: usize) -> bool {
        let mut copies = self.tasks[task].copies.iter();
        copies.any(|member| self.members[*member].process == process)
    }

    fn may_take(&self, member: usize, task: usize, quota: &Quota) -> bool {
        let member = &self.members[member];
        member.tasks < quota.per_member() && !self.has_copy(member.process, task)
    }

    fn member_with_state(&self, task: usize, quota: &Quota) -> Option<usize> {
        let members = self.tasks[task].with_state.iter().copied();
        members
            .filter(|member| self.may_take(*member, task, quota))
            .min_by_key(|member| {
                let member = &self.members[*member];
                (self.processes[member.process].load(), member.tasks)
            })
    }

    fn add_to_least_loaded(&mut self, task: usize) {
        let mut processes = self.by_load.iter().map(|(_, process)| *process);
        let process = processes.find(|process| !self.has_copy(*process, task));
        let process = process.expect("a task has fewer standbys than there are processes");
        let least_loaded = self.processes[process].members.first();
        let (_, member) = *least_loaded.expect("a process has a member");
        self.add(task, member);
    }

    fn add(&mut self, task: usize, index: usize) {
        let member = &mut self.members[index];
        let process = &mut self.processes[member.process];
        self.by_load.remove(&(process.load(), member.process));
        process.members.remove(&(member.tasks, index));
        member.tasks += 1;
        process.tasks += 1;
        process.members.insert((member.tasks, index));
        self.by_load.insert((process.load(), member.process));
        let copies = &mut self.tasks[task].copies;
        if copies.is_empty() {
            self.active_quota.count(member.tasks);
        }
        self.total_quota.count(member.tasks);
        copies.push(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::streams::topology::SubtopologyLayout;

    fn layout(tasks: i32) -> Layout {
        let subtopology = |is_stateful| SubtopologyLayout {
            tasks,
            is_stateful,
            inputs: SortedMap::new(),
        };
        Layout {
            subtopologies: [
                ("0".into(), subtopology(false)),
                ("1".into(), subtopology(true)),
            ]
            .into(),
            ..Layout::default()
        }
    }

    fn run(layout: &Layout, threads: usize, previous: &[Tasks], standbys: usize) -> Vec<Tasks> {
        let names: Vec<String> = (0..previous.len())
            .map(|it| (it / threads).to_string())
            .collect();
        let members = names
            .iter()
            .zip(previous)
            .map(|(process, assigned)| Candidate {
                process,
                assigned,
                offsets: &[],
            });
        assign(layout, &members.collect::<Vec<_>>(), standbys)
    }

    fn active(tasks: &Tasks) -> Tasks {
        tasks
            .iter()
            .filter(|it| it.role == Role::Active)
            .cloned()
            .collect()
    }

    #[test]
    fn growing_group_stays_complete_balanced_and_sticky() {
        for (tasks, threads, standbys) in [(1, 1, 2), (7, 1, 1), (12, 2, 1), (30, 3, 2), (16, 4, 0)]
        {
            let (layout, mut previous) = (layout(tasks), Vec::new());
            for members in 1..=12_usize {
                previous.push(Tasks::new());
                let next = run(&layout, threads, &previous, standbys);
                let mut processes: SortedMap<Task, SortedSet<usize>> = SortedMap::new();
                for (member, task) in next
                    .iter()
                    .enumerate()
                    .flat_map(|(at, it)| it.iter().map(move |it| (at, it)))
                {
                    let holders = processes.entry(task.in_role(Role::Active)).or_default();
                    assert!(
                        holders.insert(member / threads),
                        "{task:?} is twice in a process"
                    );
                }
                let copies = members.div_ceil(threads).min(1 + standbys);
                for (task, holders) in &processes {
                    assert_eq!(
                        holders.len(),
                        if &*task.subtopology == "1" { copies } else { 1 }
                    );
                }
                let counts: Vec<usize> = next.iter().map(|it| active(it).len()).collect();
                let total = 2 * tasks as usize;
                assert_eq!((processes.len(), counts.iter().sum()), (total, total));
                let share = total / members..=total.div_ceil(members);
                assert!(
                    counts.iter().all(|count| share.contains(count)),
                    "{counts:?}"
                );
                let moved = previous.iter().zip(&next);
                let moved: usize = moved
                    .map(|(old, new)| active(old).difference(new).count())
                    .sum();
                assert!(
                    moved <= *share.end(),
                    "{moved} tasks moved for one of {members} members"
                );
                previous = next;
            }
        }
    }
}
