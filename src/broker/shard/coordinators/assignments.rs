//! Runs the assignment jobs of large groups in a thread pool, and brings their results back.

use super::groups::step;
use super::runtime::{Coordinators, active_coordinator};
use crate::group::{Assignment, AssignmentJob, Coordinator};
use crate::job::jobs;
use crate::mail::Outbox;
use crate::metadata::Image;
use crate::shard::data::Partitions;
use crate::types::{Now, PartitionId};
use std::sync::Arc;

jobs! {
    /// Computes the target assignment of a group.
    AssignGroup(_disk, job: AssignmentJob, image: Arc<Image>) in Cpu -> Assignment {
        job.run(&image)
    }
}

/// The jobs of all groups share one turn in the pool, so that they do not hold up the topics' batches.
pub(super) fn submit(
    partitions: &mut Partitions,
    id: PartitionId,
    job: AssignmentJob,
    out: &mut Outbox,
) {
    let env = partitions.env_mut();
    let image = env.image.clone();
    env.submit_for(
        id.topic,
        AssignGroup { job, image },
        out,
        move |coordinators: &mut Coordinators, partitions, now, assignment, out| {
            coordinators.finish_assignment(partitions, now, id, assignment, out)
        },
    );
}

impl Coordinators {
    /// If the coordinator has resigned, moved or paused, the result is dropped, and a heartbeat begins another job.
    fn finish_assignment(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        assignment: Assignment,
        out: &mut Outbox,
    ) {
        if let Ok((slot, _)) = active_coordinator::<Coordinator>(partitions, id, false) {
            self.run_group(partitions, now, slot, out, |coordinator, context| {
                step(coordinator.finish_assignment(context, assignment))
            });
        }
    }
}
