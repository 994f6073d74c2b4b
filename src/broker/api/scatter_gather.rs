//! Requests about partitions that several shards own: each owner gets one message with its parts, and the results come
//! back in the order of the request. Produce and fetch have their own paths, which do not allocate.

use super::affinity::by_owner;
use super::pending::Pending;
use super::request::{Context, Progress};
use crate::mail::{Answer, Ask};
use crate::types::{Few, PartitionId};

/// Topics in the order of the request, each with the numbers and the outcomes of its partitions.
pub(super) type Gathered<Outcome> = Vec<(String, Vec<(i32, Outcome)>)>;

/// Collects a request's partitions. An owner receives a `Part` for each, and returns an `Outcome`.
pub(super) struct ScatterGather<Part, Outcome> {
    parts: Vec<(PartitionId, Part)>,
    outcomes: Outcomes<Outcome>,
}

struct Outcomes<Outcome> {
    /// Each with the length of `partitions` at its end.
    topics: Vec<(String, usize)>,
    partitions: Vec<(i32, Option<Outcome>)>,
    missing: usize,
}

impl<Part, Outcome: Send + 'static> ScatterGather<Part, Outcome> {
    pub(super) fn new() -> Self {
        ScatterGather {
            parts: Vec::new(),
            outcomes: Outcomes {
                topics: Vec::new(),
                partitions: Vec::new(),
                missing: 0,
            },
        }
    }

    /// Adds a partition for its owner. `part` gets the index that the owner returns with the outcome.
    pub(super) fn ask(&mut self, partition: PartitionId, part: impl FnOnce(u32) -> Part) {
        self.parts
            .push((partition, part(self.outcomes.partitions.len() as u32)));
        self.outcomes.partitions.push((partition.index.0, None));
        self.outcomes.missing += 1;
    }

    /// Adds a partition that no shard is asked about.
    pub(super) fn refuse(&mut self, partition: i32, outcome: Outcome) {
        self.outcomes.partitions.push((partition, Some(outcome)));
    }

    /// Whether partitions were added since the last [`ScatterGather::end_topic`].
    pub(super) fn has_open_topic(&self) -> bool {
        let end = self.outcomes.topics.last().map_or(0, |(_, end)| *end);
        self.outcomes.partitions.len() > end
    }

    /// Names the topic of the partitions that were added since the last call.
    pub(super) fn end_topic(&mut self, name: &str) {
        self.outcomes
            .topics
            .push((name.to_owned(), self.outcomes.partitions.len()));
    }

    /// Sends each owner the `message` of its parts, reads the answers with `unpack`, and responds after the last one.
    pub(super) fn run<Unpacked: IntoIterator<Item = (u32, Outcome)> + 'static>(
        self,
        context: &mut Context<'_>,
        message: impl Fn(Few<Part>) -> Ask,
        unpack: fn(Answer) -> Option<Unpacked>,
        respond: impl FnOnce(Gathered<Outcome>) -> Progress + Send + 'static,
    ) -> Progress {
        debug_assert!(!self.has_open_topic(), "every partition has a topic");
        for (owner, parts) in by_owner(context, self.parts) {
            context.asks.asks.push((owner, message(parts)));
        }
        self.outcomes.gather(unpack, respond)
    }
}

impl<Outcome: Send + 'static> Outcomes<Outcome> {
    fn gather<Unpacked: IntoIterator<Item = (u32, Outcome)> + 'static>(
        mut self,
        unpack: fn(Answer) -> Option<Unpacked>,
        respond: impl FnOnce(Gathered<Outcome>) -> Progress + Send + 'static,
    ) -> Progress {
        if self.missing == 0 {
            return respond(self.into_topics());
        }
        Progress::Wait(Pending::boxed(move |_, answer| {
            for (index, outcome) in unpack(answer).expect("a shard answers what it was asked") {
                self.partitions[index as usize].1 = Some(outcome);
                self.missing -= 1;
            }
            self.gather(unpack, respond)
        }))
    }

    fn into_topics(self) -> Gathered<Outcome> {
        let partitions = self.partitions.into_iter();
        let mut partitions =
            partitions.map(|(number, outcome)| (number, outcome.expect("none is missing")));
        let mut start = 0;
        let topics = self.topics.into_iter().map(|(name, end)| {
            let count = end - std::mem::replace(&mut start, end);
            (name, partitions.by_ref().take(count).collect())
        });
        topics.collect()
    }
}
