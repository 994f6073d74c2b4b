//! What a round costs on one machine, in the model of `scaling`.
//!
//! Instructions are those of `benches/instructions/instructions.txt`. The kernel's times were measured on two virtual
//! CPUs over loopback. Caches, memory bandwidth, locks and the work of pool threads cost nothing.

use millstream::io::{Completion, Operation, Outcome, Task, Token};
use millstream::types::ShardId;
use std::collections::{BTreeMap, BTreeSet};

const INSTRUCTION_NS: f64 = 0.5;
/// From `produce-1k` and `produce-64-partitions`, and for a message from `produce-64-partitions-64-shards`.
const REQUEST_INSTRUCTIONS: f64 = 4_300.0;
const BATCH_INSTRUCTIONS: f64 = 5_000.0;
const MESSAGE_INSTRUCTIONS: f64 = 850.0;
/// Notifying a shard that runs or spins, and one that sleeps, which it does after so many microseconds.
const NOTIFY_NS: f64 = 500.0;
const WAKE_NS: f64 = 8_000.0;
const SPIN_US: u64 = 100;
/// A call, and each byte that it receives or writes.
const SOCKET_NS: (f64, f64) = (3_500.0, 0.25);
const WRITE_NS: (f64, f64) = (2_000.0, 0.25);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Work {
    Requests,
    Batches,
    /// Messages between shards, and waking their receivers.
    Messages,
    Sockets,
    Files,
}

#[derive(Default)]
pub struct Meter {
    /// By how much the machine is slower than that, so that a load that saturates it takes less time to simulate.
    slowdown: f64,
    round_ns: f64,
    /// Since the last [`Meter::reset`].
    pub spent_ns: BTreeMap<Work, f64>,
    pub busy_us: BTreeMap<ShardId, u64>,
    pub messages: u64,
    pub commits: u64,
    pub commits_in_flight_max: usize,
    commits_in_flight: BTreeSet<(ShardId, Token)>,
}

impl Meter {
    pub fn new(slowdown: f64) -> Meter {
        Meter {
            slowdown,
            ..Meter::default()
        }
    }

    pub fn reset(&mut self) {
        *self = Meter {
            commits_in_flight: std::mem::take(&mut self.commits_in_flight),
            ..Meter::new(self.slowdown)
        };
    }

    fn spend(&mut self, work: Work, ns: f64) {
        self.round_ns += ns * self.slowdown;
        *self.spent_ns.entry(work).or_default() += ns * self.slowdown;
    }

    pub(super) fn on_submitted<T: Task>(
        &mut self,
        shard: ShardId,
        token: Token,
        operation: &Operation<T>,
    ) {
        match operation {
            Operation::Append { pieces, .. } => {
                self.spend(Work::Files, WRITE_NS.0 + WRITE_NS.1 * pieces.len() as f64);
            }
            Operation::Receive { .. } | Operation::Send { .. } | Operation::SendFile { .. } => {
                self.spend(Work::Sockets, SOCKET_NS.0);
            }
            Operation::Task(task) => {
                self.spend(Work::Files, WAKE_NS);
                if format!("{task:?}").contains("Commit {") {
                    self.commits += 1;
                    self.commits_in_flight.insert((shard, token));
                    self.commits_in_flight_max =
                        self.commits_in_flight_max.max(self.commits_in_flight.len());
                }
            }
            _ => {}
        }
    }

    pub(super) fn on_completed<T>(&mut self, shard: ShardId, completions: &[Completion<T>]) {
        for completion in completions {
            self.commits_in_flight.remove(&(shard, completion.token));
            if let Outcome::Received {
                result: Ok(bytes), ..
            } = completion.outcome
            {
                self.spend(Work::Sockets, SOCKET_NS.1 * bytes as f64);
            }
        }
    }

    /// A batch of messages goes to a shard that has been idle for so long.
    pub(super) fn on_sent(&mut self, idle_us: u64) {
        let is_asleep = idle_us as f64 > SPIN_US as f64 * self.slowdown;
        self.spend(Work::Messages, if is_asleep { WAKE_NS } else { NOTIFY_NS });
    }

    /// Takes a shard's `Round::work_counts` before and after a round. Returns its length in microseconds.
    pub fn end_round(&mut self, shard: ShardId, before: [u64; 3], after: [u64; 3]) -> u64 {
        let kinds = [
            (Work::Requests, REQUEST_INSTRUCTIONS),
            (Work::Batches, BATCH_INSTRUCTIONS),
            (Work::Messages, MESSAGE_INSTRUCTIONS),
        ];
        for (at, (work, instructions)) in kinds.into_iter().enumerate() {
            self.spend(
                work,
                (after[at] - before[at]) as f64 * instructions * INSTRUCTION_NS,
            );
        }
        self.messages += after[2] - before[2];
        let us = (std::mem::take(&mut self.round_ns) / 1000.0).round() as u64;
        *self.busy_us.entry(shard).or_default() += us;
        us
    }
}
