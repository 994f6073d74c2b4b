//! The job that makes the balancer's plans.

use crate::controller::balancer::{PlanRequest, Plans};
use crate::job::jobs;

jobs! {
    /// It is background work: producers wait for the pool that compresses and validates.
    MakePlans(_disk, request: Box<PlanRequest>) in Bulk -> Plans {
        request.run()
    }
}
