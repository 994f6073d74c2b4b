//! The stages of one traced request, while it is under way. See [`RequestTrace`] for what its client receives.

use super::milestones::{Milestone, Milestones};
use crate::types::ShardId;
use millstream_formats::internal::{RequestTrace, TRACE_STEPS_MAX, TraceStage, TraceStep};

/// The stages that follow a request's handler, in the order of their steps.
const RESPONSE_STAGES: [TraceStage; 4] = [
    TraceStage::EarlierRequests,
    TraceStage::DiskRead,
    TraceStage::FullSocket,
    TraceStage::Send,
];

/// The steps of a request so far. Times are microseconds on the monotonic clock.
pub(crate) struct Timeline {
    trace: RequestTrace,
    /// That of the connection.
    shard: ShardId,
    end_us: u64,
}

impl Timeline {
    pub(crate) fn new(shard: ShardId, start_us: u64, arrival_us: u64) -> Timeline {
        Timeline {
            trace: RequestTrace {
                start_us,
                arrival_us: saturate(arrival_us.saturating_sub(start_us)),
                ..RequestTrace::default()
            },
            shard,
            end_us: start_us,
        }
    }

    pub(crate) fn end_us(&self) -> u64 {
        self.end_us
    }

    /// Adds a step on the connection's shard, unless the timeline has reached that time.
    pub(crate) fn extend(&mut self, stage: TraceStage, until_us: u64) {
        self.extend_on(self.shard, stage, until_us);
    }

    fn extend_on(&mut self, ShardId(shard): ShardId, stage: TraceStage, until_us: u64) {
        if until_us <= self.end_us {
            return;
        }
        let duration_us = saturate(until_us - self.end_us);
        self.end_us = until_us;
        let steps = &mut self.trace.steps;
        let is_full = steps.len() + RESPONSE_STAGES.len() == TRACE_STEPS_MAX;
        match steps.last_mut() {
            Some(last) if is_full || (last.stage, last.shard) == (stage, shard) => {
                last.duration_us = last.duration_us.saturating_add(duration_us);
            }
            _ => steps.push(TraceStep {
                stage,
                shard,
                duration_us,
            }),
        }
    }

    /// The stage of a message between the connection's shard and that one.
    fn transfer(&self, shard: ShardId) -> TraceStage {
        match shard == self.shard {
            true => TraceStage::Queue,
            false => TraceStage::OtherShard,
        }
    }

    /// Adds the steps of a produce whose partitions have all answered.
    pub(crate) fn end_produce(&mut self, milestones: &Milestones, now_us: u64) {
        let mut last = self.shard;
        for (milestone, stage) in [
            (Milestone::Received, None),
            (Milestone::Validated, Some(TraceStage::Validation)),
            (Milestone::Written, Some(TraceStage::Append)),
            (Milestone::Synced, Some(TraceStage::Sync)),
            (Milestone::Committed, Some(TraceStage::Follower)),
        ] {
            if let Some((shard, at_us)) = milestones.get(milestone) {
                self.extend_on(shard, stage.unwrap_or(self.transfer(shard)), at_us);
                last = shard;
            }
        }
        self.extend(self.transfer(last), now_us);
        self.trace.follower = milestones.follower().map(|it| it.0);
    }

    /// Adds the steps of a fetch whose partitions have all been looked up.
    pub(crate) fn end_lookup(&mut self, milestones: &Milestones, now_us: u64) {
        let received = milestones.get(Milestone::Received);
        let received = received.filter(|(_, at_us)| *at_us >= self.end_us);
        let (shard, at_us) = received.unwrap_or((self.shard, 0));
        self.extend_on(shard, self.transfer(shard), at_us);
        self.extend_on(shard, TraceStage::Lookup, now_us);
    }

    /// Adds a fetch's wait for records. It absorbs an earlier wait, and the lookups that found too little since.
    pub(crate) fn end_wait(&mut self, stage: TraceStage, now_us: u64) {
        let steps = &mut self.trace.steps;
        let is_wait =
            |step: &TraceStep| matches!(step.stage, TraceStage::LongPoll | TraceStage::RemoteRead);
        if let Some(first) = steps.iter().position(is_wait) {
            for step in steps.drain(first..) {
                self.end_us -= u64::from(step.duration_us);
            }
        }
        self.extend(stage, now_us);
    }

    /// The trace with the durations of [`RESPONSE_STAGES`]. Its size does not depend on them.
    pub(crate) fn with_response(&self, durations_us: [u64; RESPONSE_STAGES.len()]) -> RequestTrace {
        let mut trace = self.trace.clone();
        let steps = RESPONSE_STAGES.into_iter().zip(durations_us);
        trace.steps.extend(steps.map(|(stage, us)| TraceStep {
            stage,
            shard: self.shard.0,
            duration_us: saturate(us),
        }));
        trace
    }
}

fn saturate(us: u64) -> u32 {
    u32::try_from(us).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ReturnTo;
    use TraceStage::*;

    fn steps(timeline: &Timeline) -> Vec<(TraceStage, u16, u32)> {
        let steps = timeline.trace.steps.iter();
        Vec::from_iter(steps.map(|step| (step.stage, step.shard, step.duration_us)))
    }

    #[test]
    fn each_stage_of_a_produce_ends_with_its_last_shard() {
        let milestones = Milestones::new(ReturnTo::request(ShardId(0), 1));
        for (shard, times) in [
            (1, [110, 110, 150, 150, 900]),
            (2, [130, 130, 140, 400, 400]),
        ] {
            let all = [
                Milestone::Received,
                Milestone::Validated,
                Milestone::Written,
                Milestone::Synced,
                Milestone::Committed,
            ];
            for (milestone, at_us) in all.into_iter().zip(times) {
                milestones.reach(milestone, ShardId(shard), at_us);
            }
        }
        let mut timeline = Timeline::new(ShardId(0), 100, 100);
        timeline.extend(Queue, 105);
        timeline.end_produce(&milestones, 910);
        assert_eq!(
            steps(&timeline),
            [
                (Queue, 0, 5),
                (OtherShard, 2, 25),
                (Append, 1, 20),
                (Sync, 2, 250),
                (Follower, 1, 500),
                (OtherShard, 0, 10)
            ]
        );
    }

    #[test]
    fn a_fetch_that_is_woken_many_times_has_one_wait() {
        let milestones = Milestones::new(ReturnTo::request(ShardId(0), 1));
        let mut timeline = Timeline::new(ShardId(0), 0, 0);
        for round in 0..100 {
            timeline.end_wait(LongPoll, round * 1000);
            milestones.reach(Milestone::Received, ShardId(1), round * 1000 + 5);
            timeline.end_lookup(&milestones, round * 1000 + 20);
        }
        let round = [(OtherShard, 1, 5), (Lookup, 1, 15)];
        assert_eq!(
            steps(&timeline),
            [&round[..], &[(LongPoll, 0, 98_980)], &round].concat()
        );
    }
}
