//! Work for a request that grows with the stored state, and so must not run in one piece on a shard.

use super::pending::Pending;
use super::request::{Context, Progress};
use crate::mail::{Answer, Ask, Computation, PartitionRange};
use crate::types::{PartitionId, ShardId};

/// The partitions of the cluster that one wave covers.
const WAVE_PARTITIONS: usize = 512;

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

/// [`compute`] for the work that makes the response.
pub(super) fn respond(
    context: &mut Context<'_>,
    work: impl FnOnce() -> Progress + Send + 'static,
) -> Progress {
    compute(context, work, |_, response| response)
}

/// Asks all shards about one range of partitions after another, and calls `resume` with the answers in the order of their
/// ranges. The shards serve other requests between two waves.
///
/// All shards are asked about a partition at the same time, so one that moves between two waves is still reported once.
pub(super) fn ask_in_waves(
    context: &mut Context<'_>,
    ask: impl Fn(PartitionRange) -> Ask + Send + 'static,
    resume: impl FnOnce(&mut Context<'_>, Vec<Answer>) -> Progress + Send + 'static,
) -> Progress {
    let waves = Waves {
        ask,
        resume,
        answers: Vec::new(),
    };
    waves.begin(context, PartitionRange::all().start)
}

struct Waves<MakeAsk, Resume> {
    ask: MakeAsk,
    resume: Resume,
    answers: Vec<Answer>,
}

impl<MakeAsk, Resume> Waves<MakeAsk, Resume>
where
    MakeAsk: Fn(PartitionRange) -> Ask + Send + 'static,
    Resume: FnOnce(&mut Context<'_>, Vec<Answer>) -> Progress + Send + 'static,
{
    fn begin(self, context: &mut Context<'_>, start: PartitionId) -> Progress {
        let end = context.image.partition_after(start, WAVE_PARTITIONS);
        let range = PartitionRange { start, end };
        let asks = (0..context.shards).map(|shard| (ShardId(shard), (self.ask)(range)));
        context.asks.asks.extend(asks);
        self.wait(context.shards, end)
    }

    fn wait(mut self, missing: u16, next: Option<PartitionId>) -> Progress {
        Progress::Wait(Pending::boxed(move |context, answer| {
            self.answers.push(answer);
            match (missing - 1, next) {
                (0, None) => (self.resume)(context, self.answers),
                (0, Some(start)) => {
                    let begin = move |context: &mut Context<'_>| self.begin(context, start);
                    Progress::Wait(Pending::next_turn(context.now, begin))
                }
                (missing, _) => self.wait(missing, next),
            }
        }))
    }
}
