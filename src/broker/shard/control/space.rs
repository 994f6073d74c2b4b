//! The size and the free space of the log directories, for DescribeLogDirs, the diagnostics and the balancer.
//!
//! A request waits for a new measurement of each directory, but not for long: a directory whose disk hangs is reported
//! with its last known figures. It has one measurement in flight at most, and later requests do not wait for that one. The
//! periodic check of the log directories measures them too, so that those figures are recent.

use crate::io::Space;
use crate::mail::{Answer, BalancerAsk, Inspected, Outbox};
use crate::shard_env::ShardEnv;
use crate::store::jobs::MeasureSpace;
use crate::types::{Now, ReturnTo, ShardId};
use std::io;

/// How long a request waits for measurements, in microseconds.
const PATIENCE_US: u64 = 1_000_000;
/// A directory counts as stalled once its measurement has taken so long, in microseconds.
const STALL_US: u64 = 5_000_000;

/// Who wants the figures.
#[derive(Clone, Copy)]
pub(crate) enum SpaceReader {
    Request(ReturnTo),
    Balancer,
}

/// Measures in rounds, so that each reader gets figures that were taken after it asked (shard 0).
#[derive(Default)]
pub(crate) struct DiskSpace {
    directories: Vec<Directory>,
    /// The readers of the current round, and those that have come since it began.
    readers: Vec<SpaceReader>,
    next_readers: Vec<SpaceReader>,
    /// When the current round ends at the latest.
    due_us: Option<u64>,
}

struct Directory {
    /// `None` if the last measurement has failed.
    last: Option<Space>,
    measurement: Measurement,
    began_us: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Measurement {
    Idle,
    Awaited,
    /// It has outlasted its round.
    Overdue,
}

impl DiskSpace {
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(crate) fn is_stalled(&self, now: Now, log_dir: usize) -> bool {
        self.directories.get(log_dir).is_some_and(|it| {
            it.measurement == Measurement::Overdue && now.monotonic_us >= it.began_us + STALL_US
        })
    }

    /// Renews the figures, and reports them to the reader if there is one.
    pub(crate) fn measure(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        reader: Option<SpaceReader>,
        out: &mut Outbox,
    ) {
        self.next_readers.extend(reader);
        if self.due_us.is_none() {
            self.begin_round(env, now, out);
        }
    }

    fn begin_round(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        self.readers = std::mem::take(&mut self.next_readers);
        self.due_us = Some(now.monotonic_us + PATIENCE_US);
        let unmeasured = || Directory {
            last: Some(Space::UNKNOWN),
            measurement: Measurement::Idle,
            began_us: 0,
        };
        (self.directories).resize_with(env.placement.log_dirs.len(), unmeasured);
        for (log_dir, directory) in self.directories.iter_mut().enumerate() {
            if directory.measurement != Measurement::Idle
                || env.failed_dirs.contains(&log_dir)
                || env.is_closing_logs()
            {
                continue;
            }
            (directory.measurement, directory.began_us) = (Measurement::Awaited, now.monotonic_us);
            let directories = vec![env.placement.log_dirs[log_dir].0.clone()];
            let then = move |space: &mut DiskSpace,
                             env: &mut ShardEnv,
                             now,
                             mut measured: Vec<io::Result<Space>>,
                             out: &mut Outbox| {
                space.on_measured(env, now, log_dir, measured.remove(0), out);
            };
            env.submit_in(log_dir, MeasureSpace { directories }, out, then);
        }
        self.end_round_if_complete(env, now, out);
    }

    fn on_measured(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        log_dir: usize,
        measured: io::Result<Space>,
        out: &mut Outbox,
    ) {
        let directory = &mut self.directories[log_dir];
        if let (Err(error), Some(_)) = (&measured, directory.last) {
            error!("{}: {error}", env.placement.log_dirs[log_dir].0.display());
        }
        (directory.last, directory.measurement) = (measured.ok(), Measurement::Idle);
        self.end_round_if_complete(env, now, out);
    }

    fn end_round_if_complete(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let is_awaited = |it: &Directory| it.measurement == Measurement::Awaited;
        if !self.directories.iter().any(is_awaited) {
            self.end_round(env, now, out);
        }
    }

    /// Reports what is known.
    pub(crate) fn end_round(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        self.due_us = None;
        let mut figures = Vec::new();
        for (log_dir, directory) in self.directories.iter_mut().enumerate() {
            if directory.measurement == Measurement::Awaited {
                directory.measurement = Measurement::Overdue;
            }
            let has_failed = env.failed_dirs.contains(&log_dir);
            figures.push(directory.last.filter(|_| !has_failed));
        }
        for reader in std::mem::take(&mut self.readers) {
            match reader {
                SpaceReader::Request(from) => {
                    out.answer(from, Answer::Inspected(Inspected::Space(figures.clone())));
                }
                SpaceReader::Balancer => {
                    BalancerAsk::DisksMeasured(open_space(env, &figures)).send(ShardId(0), out);
                }
            }
        }
        if !self.next_readers.is_empty() {
            self.begin_round(env, now, out);
        }
    }
}

/// The sum over the directories that take new replicas. If all are cordoned, they all count.
fn open_space(env: &ShardEnv, figures: &[Option<Space>]) -> Space {
    let cordoned = &env.config.cordoned_log_dirs;
    let is_open = |index: &usize| !cordoned.contains(index) || cordoned.len() == figures.len();
    let each = || {
        (0..figures.len())
            .filter(is_open)
            .filter_map(|it| figures[it])
    };
    Space {
        total: each().map(|space| space.total).sum(),
        usable: each().map(|space| space.usable).sum(),
    }
}
