//! The broker's history, and the accounting of its stalls.
//!
//! Each shard notes the rounds that were late or slow, with its thread's counters (`watch`). Once a second the thread
//! `history` collects those and the shards' figures, reads the machine's counters, decides the causes (`causes`), and
//! appends a second to the `HistoryLog` (`sampler`). So a shard reads no file of the machine.

mod causes;
mod sampler;
mod watch;

pub(super) use sampler::Sampler;
pub(super) use watch::{Probe, Watch};

use super::worker::{Figures, Lap};
use crate::sys::{SlowCall, ThreadUsage};
use crate::types::ShardId;

/// A wait of requests is recorded from so many times the threshold of stalls.
const WAIT_FACTOR: u64 = 5;

/// What a shard has seen since its last sample. Times are microseconds of the monotonic clock.
struct Sample {
    shard: ShardId,
    at_us: u64,
    figures: Figures,
    slow_rounds: Vec<SlowRound>,
    /// Slow writes and jobs that ran off the shard.
    disk_operations: Vec<SlowCall>,
}

/// A round that ended long after its work was there.
#[derive(Clone, Default, Debug)]
struct SlowRound {
    /// When it could have begun.
    due_us: u64,
    /// How long the shard went on waiting after that.
    gap_us: u64,
    ended_us: u64,
    /// The thread's counters since a moment shortly before.
    usage: ThreadUsage,
    /// For how long since that moment the shard was not asleep, and how often it was.
    awake_us: u64,
    sleeps: u64,
    /// The longest of its slow system calls, and the time in all of them.
    call: Option<SlowCall>,
    calls_us: u64,
    /// The longest of its handlers.
    lap: Option<Lap>,
}
