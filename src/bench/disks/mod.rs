//! Watches whether the brokers' disks keep up with a load. A broker acknowledges records that are only in the page
//! cache, so its clients notice a slow disk only once that is full.
//!
//! A thread for each Millstream broker polls its unwritten bytes, from which [`pace`] judges. For other brokers, a search
//! watches those disks that are [`local`].

mod local;
mod pace;

use crate::causes::to_seconds;
use crate::cluster::Cluster;
use crate::replicas::Replicas;
use crate::units::{bytes, bytes_per_second, seconds};
use crate::workload::Plan;
use crate::{Result, progress};
use local::LocalDisk;
use millstream_client::admin::Admin;
use millstream_client::clock::now_ns;
use millstream_client::diagnostics::clip;
use millstream_client::internal::{LogDirWriteback, To, lock};
use pace::{Pace, Rates, Reading};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// A search needs the disk's speed within a few percent; other runs need only the verdict.
const SEARCH_POLL: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(250);
/// A broker with many segments is polled less often: after so many times its quickest response.
const PAUSE_PER_RESPONSE: f64 = 10.0;
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a broker may take for the reading at the end of a measurement.
const READING_SECONDS_MAX: f64 = 2.0;
/// Of one broker.
const LOG_DIRS_MAX: usize = 128;
/// A shorter wait for the disks is not announced.
const ANNOUNCED_SECONDS: f64 = 1.0;
/// A disk has a backlog if the bytes that wait for it exceed so many seconds of its load, and a few writeback steps.
const BACKLOG_SECONDS: f64 = 1.0;
const BACKLOG_BYTES_MIN: f64 = 4e6;

/// What the brokers' disks did during one measurement.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Writeback {
    pub(crate) log_dirs: Vec<LogDirLoad>,
    pub(crate) unwatched_brokers: Vec<i32>,
    /// The topics have `flush.messages=1`, so what their segments have not written is on the disks in a journal.
    pub(crate) is_synced: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LogDirLoad {
    pub(crate) node: i32,
    pub(crate) path: String,
    pub(crate) appended_bytes_per_second: f64,
    pub(crate) written_bytes_per_second: f64,
    /// At the end.
    pub(crate) unwritten_bytes: f64,
    /// Those of them that waited for the disk, if the broker reports that.
    pub(crate) queued_bytes: f64,
    /// The rate at which the disk writes while it has a backlog. `None` if it has not had one.
    pub(crate) speed_bytes_per_second: Option<f64>,
    pub(crate) kept_up: bool,
    /// The broker's kernel does not tell which pages it has written, so a short overload may go unnoticed.
    pub(crate) is_lower_bound: bool,
}

/// Why the disks are not known to have kept up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Doubt {
    /// A disk is slower than its load.
    Behind,
    /// A disk had a backlog at the end, and wrote too little of it to show a speed.
    Backlog,
    Unwatched,
    PartlyWatched,
    /// Most of the load stayed in the page cache.
    HardlyUsed,
    /// Nothing reached the segments: the brokers refused the records, or still have them only in a staging journal.
    Unused,
}

impl Writeback {
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        match (&self.log_dirs[..], &self.unwatched_brokers[..]) {
            _ if self.behind().is_some() => Some(Doubt::Behind),
            _ if self.backlogged().is_some() => Some(Doubt::Backlog),
            ([], _) => Some(Doubt::Unwatched),
            (_, [_, ..]) => Some(Doubt::PartlyWatched),
            _ if self.sum(|it| it.appended_bytes_per_second) == 0.0 => Some(Doubt::Unused),
            _ => self.was_hardly_used().then_some(Doubt::HardlyUsed),
        }
    }

    /// A directory that has [`Doubt::Backlog`].
    pub(crate) fn backlogged(&self) -> Option<&LogDirLoad> {
        self.log_dirs.iter().find(|it| {
            let limit = BACKLOG_BYTES_MIN.max(BACKLOG_SECONDS * it.appended_bytes_per_second);
            it.speed_bytes_per_second.is_none() && it.queued_bytes > limit
        })
    }

    /// The directory whose disk has the least headroom, with the factor by which the load could grow.
    pub(crate) fn tightest(&self) -> Option<(&LogDirLoad, f64)> {
        let loaded = (self.log_dirs.iter()).filter(|it| it.appended_bytes_per_second > 0.0);
        let factors = loaded.filter_map(|it| {
            Some((
                it,
                it.speed_bytes_per_second? / it.appended_bytes_per_second,
            ))
        });
        factors.min_by(|a, b| a.0.kept_up.cmp(&b.0.kept_up).then(a.1.total_cmp(&b.1)))
    }

    /// The same, if its disk did not keep up.
    pub(crate) fn behind(&self) -> Option<(&LogDirLoad, f64)> {
        self.tightest().filter(|(log_dir, _)| !log_dir.kept_up)
    }

    pub(crate) fn sum(&self, of: fn(&LogDirLoad) -> f64) -> f64 {
        self.log_dirs.iter().map(of).sum()
    }

    /// Whether most of the load stayed in memory, without showing any disk's speed.
    pub(crate) fn was_hardly_used(&self) -> bool {
        let written = self.sum(|it| it.written_bytes_per_second);
        !self.is_synced
            && self.tightest().is_none()
            && self.sum(|it| it.appended_bytes_per_second) > 2.0 * written
    }
}

impl LogDirLoad {
    fn new(node: i32, path: &str, rates: Rates, unwritten_bytes: f64) -> LogDirLoad {
        LogDirLoad {
            node,
            path: path.to_owned(),
            appended_bytes_per_second: rates.appended,
            written_bytes_per_second: rates.written,
            unwritten_bytes,
            queued_bytes: 0.0,
            speed_bytes_per_second: rates.speed,
            kept_up: rates.kept_up,
            is_lower_bound: false,
        }
    }

    /// A clause that names the disk, its speed and its load.
    pub(crate) fn evidence(&self) -> String {
        format!(
            "the disk of broker {} ({}) writes {}, and was given {}",
            self.node,
            self.path,
            bytes_per_second(self.speed_bytes_per_second.unwrap_or(0.0)),
            bytes_per_second(self.appended_bytes_per_second)
        )
    }
}

/// Dropping it ends the threads without waiting for them.
pub(crate) struct DiskWatch {
    nodes: Vec<i32>,
    /// Each with the channel that requests a reading at once.
    reporting: Vec<(Sender<()>, Arc<Mutex<Broker>>)>,
    /// Each with the brokers that use it, and their directories.
    local: Vec<(LocalDisk, Vec<(i32, String)>)>,
    /// How long a disk may write nothing, in seconds.
    patience: f64,
    is_synced: bool,
}

/// It is never locked during a request.
#[derive(Default)]
struct Broker {
    node: i32,
    log_dirs: BTreeMap<String, Pace>,
    is_lower_bound: bool,
    /// When the last request that has ended was sent, and whether it succeeded.
    polled_seconds: f64,
    is_answering: bool,
}

fn now() -> f64 {
    to_seconds(now_ns())
}

impl DiskWatch {
    pub(crate) fn start(plan: &Plan, cluster: &Cluster) -> Result<DiskWatch> {
        let is_search = plan.settings.max_rate;
        let mut watch = DiskWatch {
            nodes: cluster.metadata.brokers.keys().copied().collect(),
            reporting: Vec::new(),
            local: Vec::new(),
            patience: plan.client.timeout.as_secs_f64(),
            is_synced: cluster.syncs_every_record,
        };
        for (node, address) in &cluster.writeback_brokers {
            let broker = Arc::new(Mutex::new(Broker {
                node: *node,
                ..Broker::default()
            }));
            let admin = Admin::pinned(plan.client.clone(), address.clone());
            let ((sender, requests), shared) = (channel(), broker.clone());
            let interval = if is_search { SEARCH_POLL } else { POLL };
            thread::Builder::new()
                .name(format!("writeback-{node}"))
                .spawn(move || poll(admin, &shared, &requests, interval))?;
            watch.reporting.push((sender, broker));
        }
        let local_dirs = cluster.local_log_dirs.iter();
        for (node, path) in local_dirs
            .filter(|(node, _)| is_search && !cluster.writeback_brokers.contains_key(node))
        {
            let Some(disk) = LocalDisk::open(path) else {
                continue;
            };
            let user = (*node, path.display().to_string());
            match (watch.local.iter_mut()).find(|(it, _)| it.statistics == disk.statistics) {
                Some((_, users)) => users.push(user),
                None => watch.local.push((disk, vec![user])),
            }
        }
        Ok(watch)
    }

    /// Takes a reading of each broker that answers in time. `pause` sleeps briefly, or fails to end the wait.
    pub(crate) fn read(&self, pause: &dyn Fn() -> Result<()>) -> Result<()> {
        let asked = now();
        for (sender, _) in &self.reporting {
            // It fails only if the thread has panicked.
            let _ = sender.send(());
        }
        while now() < asked + READING_SECONDS_MAX
            && (self.reporting.iter()).any(|(_, broker)| lock(broker).polled_seconds < asked)
        {
            pause()?;
        }
        Ok(())
    }

    /// Waits until the disks have written what is queued now, so that the next trial does not pay for the last one.
    pub(crate) fn settle(&mut self, pause: &dyn Fn() -> Result<()>) -> Result<()> {
        self.read(pause)?;
        let targets = self.last_readings();
        let (start, mut is_announced) = (now(), false);
        let (mut fewest, mut fewest_at) = (f64::INFINITY, start);
        loop {
            let left = self
                .last_readings()
                .into_iter()
                .filter_map(|(key, reading)| {
                    let target = targets.get(&key)?;
                    let missing = target.written() + target.queued - reading.written();
                    Some(missing.clamp(0.0, reading.queued))
                });
            let left: f64 = left.sum();
            if left <= 0.0 {
                break;
            } else if left < fewest {
                (fewest, fewest_at) = (left, now());
            } else if now() > fewest_at + self.patience {
                let (left, patience) = (bytes(left), seconds(self.patience));
                return Err(format!(
                    "the brokers' disks have {left} to write, and wrote none of it within {patience} (--timeout)"
                )
                .into());
            }
            if !is_announced && now() > start + ANNOUNCED_SECONDS {
                progress(&format!("waiting for the disks to write {}", bytes(left)));
                is_announced = true;
            }
            pause()?;
        }
        (self.local.iter_mut()).try_for_each(|(disk, _)| disk.sync(pause))
    }

    /// By broker and directory, of the brokers that answer.
    fn last_readings(&self) -> BTreeMap<(i32, String), Reading> {
        let mut readings = BTreeMap::new();
        for (_, broker) in &self.reporting {
            let broker = lock(broker);
            for (path, pace) in broker.log_dirs.iter().filter(|_| broker.is_answering) {
                readings.extend(pace.last().map(|it| ((broker.node, path.clone()), it)));
            }
        }
        readings
    }

    /// Judges a load that was offered for `seconds`, after [`DiskWatch::read`] or [`DiskWatch::settle`].
    /// `replicas` are those before the load. The disk of a broker that was out of sync counts as unwatched, because its
    /// catch-up is not part of the load.
    pub(crate) fn judge(
        &self,
        window: &Range<f64>,
        seconds: f64,
        replicas: &Replicas,
    ) -> Writeback {
        let mut log_dirs = Vec::new();
        for (_, broker) in &self.reporting {
            let broker = &mut *lock(broker);
            if !replicas.may_use(broker.node) || replicas.out_of_sync.contains(&broker.node) {
                continue;
            }
            for (path, pace) in &mut broker.log_dirs {
                let last = pace.at(window.end).unwrap_or_default();
                log_dirs.extend(pace.judge(window, seconds).map(|rates| LogDirLoad {
                    queued_bytes: last.queued,
                    is_lower_bound: broker.is_lower_bound,
                    ..LogDirLoad::new(broker.node, path, rates, last.unwritten)
                }));
            }
        }
        let mut watched = BTreeSet::from_iter(log_dirs.iter().map(|it| it.node));
        for (disk, users) in &self.local {
            if let Some(((rates, unwritten), (node, path))) =
                disk.judge(window.end, seconds).zip(users.first())
            {
                log_dirs.push(LogDirLoad::new(*node, path, rates, unwritten));
                watched.extend(users.iter().map(|(node, _)| *node));
            }
        }
        let nodes = self
            .nodes
            .iter()
            .copied()
            .filter(|node| replicas.may_use(*node));
        Writeback {
            log_dirs,
            unwatched_brokers: nodes.filter(|node| !watched.contains(node)).collect(),
            is_synced: self.is_synced,
        }
    }
}

fn poll(mut admin: Admin, broker: &Mutex<Broker>, requests: &Receiver<()>, interval: Duration) {
    let mut quickest = PAUSE_MAX.as_secs_f64();
    loop {
        let sent = now();
        let reported = admin.client().writeback(To::Any);
        let received = now();
        quickest = quickest.min(received - sent);
        let log_dirs = reported.ok().map(|it| it.log_dirs);
        lock(broker).add(sent..received, log_dirs);
        let pause = Duration::from_secs_f64(quickest * PAUSE_PER_RESPONSE);
        if requests.recv_timeout(pause.clamp(interval, PAUSE_MAX))
            == Err(RecvTimeoutError::Disconnected)
        {
            return;
        }
    }
}

impl Broker {
    /// Takes the response to a request, or `None` if that has failed.
    fn add(&mut self, round_trip: Range<f64>, log_dirs: Option<Vec<LogDirWriteback>>) {
        (self.polled_seconds, self.is_answering) = (round_trip.start, log_dirs.is_some());
        let log_dirs = log_dirs.unwrap_or_default();
        if !log_dirs.is_empty() {
            self.is_lower_bound = log_dirs.iter().any(|it| it.is_lower_bound);
        }
        for log_dir in log_dirs.iter().take(LOG_DIRS_MAX) {
            let path = clip(&log_dir.path);
            if self.log_dirs.len() < LOG_DIRS_MAX || self.log_dirs.contains_key(path) {
                let unwritten = log_dir.unwritten_bytes.min(log_dir.appended_bytes);
                self.log_dirs
                    .entry(path.to_owned())
                    .or_default()
                    .add(Reading {
                        // A request waits on its way there, behind the load; its response does not.
                        seconds: round_trip.end,
                        appended: log_dir.appended_bytes as f64,
                        unwritten: unwritten as f64,
                        queued: log_dir.queued_bytes.min(unwritten) as f64,
                    });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_reports_are_bounded() {
        let mut broker = Broker::default();
        for round in 0..3 {
            let log_dirs = (0..1000).map(|index| LogDirWriteback {
                path: format!("{round}/{index}"),
                unwritten_bytes: u64::MAX,
                queued_bytes: u64::MAX,
                ..LogDirWriteback::default()
            });
            broker.add(0.0..1.0, Some(log_dirs.collect()));
        }
        assert_eq!(broker.log_dirs.len(), LOG_DIRS_MAX);
        let last = broker.log_dirs["0/0"].last().unwrap();
        assert_eq!((last.written(), last.queued), (0.0, 0.0));
    }

    #[test]
    fn disk_of_unknown_speed_is_doubted_if_it_has_a_backlog_or_wrote_little() {
        let doubt = |written_bytes_per_second, queued_bytes| {
            let log_dirs = vec![LogDirLoad {
                appended_bytes_per_second: 10e6,
                written_bytes_per_second,
                queued_bytes,
                kept_up: true,
                ..LogDirLoad::default()
            }];
            Writeback {
                log_dirs,
                ..Writeback::default()
            }
            .doubt()
        };
        assert_eq!(doubt(9e6, 5e6), None);
        assert_eq!(doubt(6e6, 40e6), Some(Doubt::Backlog));
        assert_eq!(doubt(1e6, 0.0), Some(Doubt::HardlyUsed));
        assert_eq!(Writeback::default().doubt(), Some(Doubt::Unwatched));
    }

    #[test]
    fn slowest_disk_of_the_cluster_decides() {
        let log_dir = |node, speed: Option<f64>| LogDirLoad {
            node,
            appended_bytes_per_second: 100.0,
            speed_bytes_per_second: speed,
            kept_up: speed.is_none_or(|speed| speed >= 100.0),
            ..LogDirLoad::default()
        };
        let mut writeback = Writeback {
            log_dirs: vec![log_dir(1, None), log_dir(2, Some(150.0))],
            ..Writeback::default()
        };
        assert!(writeback.behind().is_none());
        (writeback.log_dirs).extend([log_dir(3, Some(50.0)), log_dir(4, Some(80.0))]);
        let (slowest, factor) = writeback.behind().unwrap();
        assert_eq!((slowest.node, factor), (3, 0.5));
    }
}
