//! Work for a request that grows with the stored state, and so must not run in one piece on a shard.

use super::pending::Pending;
use super::request::{Context, Progress};
use crate::cost::Charge;
use crate::mail::{Answer, Ask, Computation, PartitionRange};
use crate::types::{PartitionId, ShardId};

/// The partitions of the cluster that one wave covers.
const WAVE_PARTITIONS: usize = 512;
/// The first and the longest pause of a request that waits for others to end, in microseconds.
const ADMISSION_PAUSE_US: (u64, u64) = (1_000, 128_000);

/// Runs `work` on a thread of the CPU pool, and then `resume` with its result.
pub(super) fn compute<T: Send + 'static>(
    context: &mut Context<'_>,
    work: impl FnOnce() -> T + Send + 'static,
    resume: impl FnOnce(&mut Context<'_>, T) -> Progress + Send + 'static,
) -> Progress {
    let ask = Ask::Compute(Computation::new(work));
    (context.asks.asks).push((context.session.request.shard, ask));
    Progress::Wait(Pending::boxed(|context, answer| match answer {
        Answer::Computed(result) => resume(context, result.into_inner()),
        answer => unreachable!("a computation is not answered by {answer:?}"),
    }))
}

/// [`compute`] for the work that makes the response. It waits while too many reports are in progress.
pub(super) fn respond(
    context: &mut Context<'_>,
    work: impl FnOnce() -> Progress + Send + 'static,
) -> Progress {
    let begin = move |context: &mut Context<'_>, charge| respond_admitted(context, charge, work);
    await_admission(context, ADMISSION_PAUSE_US.0, Box::new(begin))
}

/// The job holds the charge, because it outlasts a connection that closes.
fn respond_admitted(
    context: &mut Context<'_>,
    charge: Charge,
    work: impl FnOnce() -> Progress + Send + 'static,
) -> Progress {
    let job = move || {
        let response = work();
        drop(charge);
        response
    };
    compute(context, job, |_, response| response)
}

type Begin = dyn FnOnce(&mut Context<'_>, Charge) -> Progress + Send;

/// Only a few reports are in progress at once. That bounds their memory, and the queue of the CPU pool.
fn await_admission(context: &mut Context<'_>, pause_us: u64, begin: Box<Begin>) -> Progress {
    let owner = context.session.principal().as_owner();
    if let Some(charge) = context.session.client_memory.begin_report(owner) {
        return begin(context, charge);
    }
    let next_pause_us = ADMISSION_PAUSE_US.1.min(2 * pause_us);
    let retry = move |context: &mut Context<'_>| await_admission(context, next_pause_us, begin);
    Progress::Wait(Pending::at(context.now.monotonic_us + pause_us, retry))
}

/// Asks all shards about one range of partitions after another. The shards serve other requests between two waves.
/// `prepare` then returns the work that makes the response from the answers, which are in the order of their ranges.
///
/// All shards are asked about a partition at the same time, so one that moves between two waves is still reported once.
pub(super) fn respond_from_waves<Work>(
    context: &mut Context<'_>,
    ask: impl Fn(PartitionRange) -> Ask + Send + 'static,
    prepare: impl FnOnce(&mut Context<'_>) -> Work + Send + 'static,
) -> Progress
where
    Work: FnOnce(Vec<Answer>) -> Progress + Send + 'static,
{
    let finish = |context: &mut Context<'_>, answers, charge| {
        let work = prepare(context);
        respond_admitted(context, charge, move || work(answers))
    };
    let waves = Waves {
        ask: Box::new(ask),
        finish: Box::new(finish),
        answers: Vec::new(),
    };
    let begin = move |context: &mut Context<'_>, charge| {
        waves.begin(context, PartitionRange::all().start, charge)
    };
    await_admission(context, ADMISSION_PAUSE_US.0, Box::new(begin))
}

type Finish = dyn FnOnce(&mut Context<'_>, Vec<Answer>, Charge) -> Progress + Send;

struct Waves {
    ask: Box<dyn Fn(PartitionRange) -> Ask + Send>,
    finish: Box<Finish>,
    answers: Vec<Answer>,
}

impl Waves {
    fn begin(self, context: &mut Context<'_>, start: PartitionId, charge: Charge) -> Progress {
        let end = context.image.partition_after(start, WAVE_PARTITIONS);
        let range = PartitionRange { start, end };
        let asks = (0..context.shards).map(|shard| (ShardId(shard), (self.ask)(range)));
        context.asks.asks.extend(asks);
        self.wait(context.shards, end, charge)
    }

    fn wait(mut self, missing: u16, next: Option<PartitionId>, charge: Charge) -> Progress {
        Progress::Wait(Pending::boxed(move |context, answer| {
            self.answers.push(answer);
            match (missing - 1, next) {
                (0, None) => (self.finish)(context, self.answers, charge),
                (0, Some(start)) => {
                    let begin = move |context: &mut Context<'_>| self.begin(context, start, charge);
                    Progress::Wait(Pending::next_turn(context.now, begin))
                }
                (missing, _) => self.wait(missing, next, charge),
            }
        }))
    }
}
