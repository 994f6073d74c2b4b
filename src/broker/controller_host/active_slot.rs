//! Holds the active controller, which a [`MetadataJob`](crate::metadata_job::MetadataJob) borrows for each decision that
//! may be long. Whatever else needs the controller waits here until it is back.

use crate::config::BrokerConfig;
use crate::controller::BrokerStatus;
use crate::controller::active::ActiveController;
use crate::controller::balancer::Plans;
use crate::mail::{Answer, Outbox};
use crate::metadata::Refusal;
use crate::types::{Now, ReturnTo};
use crate::wire::ErrorCode;

/// A use of the active controller that leads to no record.
pub(crate) enum Call {
    /// The status that precedes a heartbeat, with the time of its arrival. It has to be answered before that heartbeat.
    Status(ReturnTo, Now, Box<BrokerStatus>),
    DescribeBalancer {
        from: ReturnTo,
        dry_run: bool,
    },
    Planned(Box<Plans>),
}

impl Call {
    /// Responds as a node that is not the active controller.
    pub(crate) fn refuse(self, out: &mut Outbox) {
        match self {
            Call::Status(from, ..) => out.answer(from, Answer::ClusterTime(Default::default())),
            Call::DescribeBalancer { from, .. } => {
                out.answer(from, Answer::Balancer(Box::new(Err(not_controller()))));
            }
            Call::Planned(_) => {}
        }
    }
}

pub(super) fn not_controller() -> Refusal {
    Refusal::new(
        ErrorCode::NOT_CONTROLLER,
        "This node is not the active controller.",
    )
}

/// Responds to the requests that wait for a handover.
pub(super) fn refuse_pending(active: &mut ActiveController, why: &Refusal, out: &mut Outbox) {
    for (to, response) in active.refuse_pending(why) {
        out.answer(to, Answer::Admin(response));
    }
}

pub(super) struct ActiveSlot {
    active: Option<Box<ActiveController>>,
    waiting: Vec<Call>,
}

impl ActiveSlot {
    pub(super) fn new(active: ActiveController) -> ActiveSlot {
        ActiveSlot {
            active: Some(Box::new(active)),
            waiting: Vec::new(),
        }
    }

    /// `None` while it is lent.
    pub(super) fn get(&self) -> Option<&ActiveController> {
        self.active.as_deref()
    }

    pub(super) fn get_mut(&mut self) -> Option<&mut ActiveController> {
        self.active.as_deref_mut()
    }

    pub(super) fn lend(&mut self) -> Box<ActiveController> {
        self.active.take().expect("it is lent to one job at a time")
    }

    pub(super) fn take_back(
        &mut self,
        active: Box<ActiveController>,
        now: Now,
        config: &BrokerConfig,
        out: &mut Outbox,
    ) {
        self.active = Some(active);
        for call in std::mem::take(&mut self.waiting) {
            self.call(now, config, call, out);
        }
    }

    /// Makes the call now, or when the controller is back.
    pub(super) fn call(&mut self, now: Now, config: &BrokerConfig, call: Call, out: &mut Outbox) {
        let Some(active) = &mut self.active else {
            return self.waiting.push(call);
        };
        match call {
            Call::Status(from, arrived, status) => {
                let response = active.on_status(arrived, *status);
                out.answer(from, Answer::ClusterTime(response.unwrap_or_default()));
            }
            Call::DescribeBalancer { from, dry_run } => {
                let status = active.describe_balancer(now, config, dry_run);
                out.answer(from, Answer::Balancer(Box::new(Ok(status))));
            }
            Call::Planned(plans) => active.balancer.on_planned(*plans),
        }
    }

    /// Refuses the calls and requests that wait. Returns the controller unless it is lent.
    pub(super) fn close(mut self, out: &mut Outbox) -> Option<Box<ActiveController>> {
        self.waiting.into_iter().for_each(|call| call.refuse(out));
        if let Some(active) = &mut self.active {
            refuse_pending(active, &not_controller(), out);
        }
        self.active
    }
}
