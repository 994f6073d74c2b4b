//! Watches the mirror while it runs: the leaders' committed batches on both sites' disks, and why partitions stop.

use super::run::Run;
use super::settings;
use crate::several::ledger::PartitionKey;
use crate::several::{SCRATCH, stored};
use millstream::batch::{Header, scan};
use millstream::metrics::LogReport;
use millstream::types::{PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// The intervals between two looks at the partitions' states, and at their logs.
const STATES_US: u64 = 100_000;
const LOGS_US: u64 = 1_000_000;

/// How the source contradicts the copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stop {
    Truncated,
    Recreated,
    /// With the last offset that it has deleted.
    Dropped(i64),
    Tombstones,
}

impl Stop {
    fn parse(reason: &str) -> Stop {
        if let Some(offsets) = reason.strip_suffix(" before they were copied") {
            let last = offsets.rsplit(' ').next().and_then(|it| it.parse().ok());
            Stop::Dropped(last.expect("an offset"))
        } else if reason.contains("lost or replaced") {
            Stop::Truncated
        } else if reason.contains("created again") {
            Stop::Recreated
        } else {
            assert!(reason.contains("tombstones"), "{reason}");
            Stop::Tombstones
        }
    }
}

/// A mirrored partition as one of its leaders reports it.
#[derive(Clone, Debug)]
pub struct Status {
    pub machine: usize,
    pub topic: String,
    pub key: PartitionKey,
    pub leader_epoch: i32,
    pub state: String,
    pub reason: Option<String>,
    pub stop: Option<Stop>,
    /// Its high watermark.
    pub end: i64,
}

/// A batch that was committed at the source.
struct Original {
    bytes: Vec<u8>,
    /// The leader epoch of the batch that ended where it begins.
    follows: Option<i32>,
}

/// See the module.
#[derive(Default)]
pub struct Oracle {
    /// The source's id of each topic that is or was a copy.
    pub origins: BTreeMap<TopicId, TopicId>,
    /// The offsets behind which the operator has accepted a gap.
    pub skips: BTreeSet<(PartitionKey, i64)>,
    /// The partitions of a mirror that has ended, when they were sealed.
    pub sealed: Vec<Status>,
    pub is_promoted: bool,
    /// By partition, base offset and leader epoch.
    originals: BTreeMap<(PartitionKey, i64, i32), Original>,
    stops: BTreeSet<(PartitionKey, Stop)>,
}

impl Oracle {
    /// Checks that a batch of a copy without compaction begins where the last one has ended.
    pub fn check_contiguous(&self, name: &str, key: PartitionKey, end: i64, header: &Header) {
        let base = header.base_offset.0;
        assert!(
            base == end || base > end && self.skips.contains(&(key, end)),
            "{name}-{}: the copy has a gap from offset {end} to {base}",
            key.1
        );
    }
}

impl Run<'_> {
    /// Does the checks that are due.
    pub fn observe(&mut self) {
        if self.now_us().is_multiple_of(STATES_US) {
            self.statuses();
        }
        if self.now_us().is_multiple_of(LOGS_US) {
            self.check_logs();
        }
    }

    /// What the copy's leaders report, deposed ones too. Panics if a partition has stopped without a cause.
    pub fn statuses(&mut self) -> Vec<Status> {
        let image = self.image(self.copy());
        let origins = settings::mirror_topics(&image).map(|(topic, origin)| (topic.id, origin));
        self.oracle.origins.extend(origins);
        let (world, mut statuses) = (&self.sites[self.copy()].fleet.world, Vec::new());
        for (index, machine) in world.machines.iter().enumerate() {
            let now = machine.now(world.now_us());
            for worker in machine.nodes() {
                let partitions = worker.mirrored_partitions(now);
                let logs = (!partitions.is_empty()).then(|| worker.log_reports(now));
                statuses.extend(partitions.into_iter().filter_map(|it| {
                    let is_its =
                        |log: &&LogReport| *log.topic == *it.topic && log.partition == it.partition;
                    let log = logs.iter().flatten().find(is_its)?;
                    let state = format!("{:?}", it.state);
                    let reason = it.reason.as_deref().filter(|_| state == "Stopped");
                    Some(Status {
                        machine: index,
                        key: (log.topic_id, it.partition),
                        stop: reason.map(Stop::parse),
                        topic: it.topic,
                        leader_epoch: it.leader_epoch,
                        state,
                        reason: it.reason,
                        end: it.end,
                    })
                }));
            }
        }
        for status in &statuses {
            if let Some(stop) = status.stop
                && self.oracle.stops.insert((status.key, stop))
            {
                self.check_cause(status, stop);
            }
        }
        statuses
    }

    /// Whether a status is that of the partition's leader according to the controller.
    pub fn is_current(&self, status: &Status) -> bool {
        let image = self.image(self.copy());
        let partition = image.partition(status.key.0, PartitionIndex(status.key.1));
        partition.is_some_and(|(_, it)| it.leader_epoch.0 == status.leader_epoch)
    }

    fn check_cause(&self, status: &Status, stop: Stop) {
        self.note(format_args!("{status:?}"));
        let origin = self.oracle.origins[&status.key.0];
        let mut ledger = self.sites[self.source].ledger.borrow_mut();
        let (kind, has_cause) = match stop {
            Stop::Truncated => (
                "stops at truncated logs",
                ledger.promises((origin, status.key.1)).has_lost(),
            ),
            Stop::Recreated => (
                "stops at recreated topics",
                ledger.image.topic_by_id(origin).is_none(),
            ),
            Stop::Dropped(last) => (
                "stops at deleted records",
                status.topic == SCRATCH && last < ledger.deleted_before(),
            ),
            Stop::Tombstones => {
                let retention =
                    settings::value(&ledger.image, &status.topic, "delete.retention.ms");
                let retention_ms = retention.and_then(|it| it.parse::<u64>().ok());
                let may_have_passed = retention_ms.is_some_and(|ms| ms * 1_000 <= self.now_us());
                ("stops at tombstones", may_have_passed)
            }
        };
        assert!(has_cause, "{status:?} has stopped without a cause");
        ledger.counts.add(kind, 1);
    }

    /// The logs that a site's brokers lead, each with the bytes of its local segments.
    fn led_logs(&mut self, site: usize) -> Vec<(LogReport, Vec<u8>)> {
        let (selected, fleet, mut logs) =
            (self.selected(), &mut self.sites[site].fleet, Vec::new());
        for machine in 0..fleet.world.machines.len() {
            if fleet.audit.impostors.contains(&machine) {
                continue;
            }
            for log in fleet.world.logs(machine) {
                if log.is_led && !log.is_offline && selected.contains(&&*log.topic) {
                    let bytes = stored::segments(&fleet.world.machines[machine].disk, &log);
                    logs.push((log, bytes));
                }
            }
        }
        logs
    }

    /// Each committed batch of the copy that was seen at the source has the same bytes, and follows the same batch.
    pub fn check_logs(&mut self) {
        for (log, bytes) in self.led_logs(self.source) {
            for (header, batch, before) in committed(&log, &bytes) {
                let key = (log.topic_id, log.partition);
                let key = (key, header.base_offset.0, header.leader_epoch.0);
                let original = self.oracle.originals.entry(key);
                original.or_insert_with(|| Original {
                    bytes: batch.to_vec(),
                    follows: adjacent_epoch(before, &header),
                });
            }
        }
        let image = self.image(self.copy());
        for (log, bytes) in self.led_logs(self.copy()) {
            let origin = self.oracle.origins.get(&log.topic_id);
            let Some(origin) = origin.filter(|_| image.topic_by_id(log.topic_id).is_some()) else {
                continue;
            };
            let (name, index) = (&*log.topic, log.partition);
            let is_compacted = settings::is_compacted(&image, name);
            for (header, batch, before) in committed(&log, &bytes) {
                let (base, epoch) = (header.base_offset.0, header.leader_epoch.0);
                // The files of uploaded segments are deleted in any order.
                if let Some(before) = before.filter(|_| !is_compacted && !self.scenario.is_tiered())
                {
                    let (key, end) = ((log.topic_id, index), before.next_offset().0);
                    self.oracle.check_contiguous(name, key, end, &header);
                }
                let key = ((*origin, index), base, epoch);
                let Some(original) = self.oracle.originals.get(&key) else {
                    continue;
                };
                assert!(
                    is_compacted || original.bytes == batch,
                    "{name}-{index}: the batch at offset {base} differs from the source's"
                );
                if let Some((own, source)) = adjacent_epoch(before, &header).zip(original.follows) {
                    assert!(
                        own == source,
                        "{name}-{index}: the batch at offset {base} follows one of epoch {own} in the copy, and one of \
                         epoch {source} at the source"
                    );
                }
            }
        }
    }

    /// A partition that has neither caught up with its source nor stopped for good, in words.
    pub fn lag(&mut self) -> Option<String> {
        let (source, copy) = (self.image(self.source), self.image(self.copy()));
        let statuses = self.statuses();
        let world = &mut self.sites[self.source].fleet.world;
        let logs = Vec::from_iter((0..world.machines.len()).flat_map(|it| world.logs(it)));
        for original in self.selected().iter().filter_map(|it| source.topic(it)) {
            let name = &*original.name;
            let Some(topic) = copy.topic(name) else {
                return Some(format!("{name} is not mirrored"));
            };
            for (index, _) in original.partitions.iter() {
                let (key, original_key) = ((topic.id, index.0), (original.id, index.0));
                let is_its = |it: &&Status| it.key == key && self.is_current(it);
                let status = statuses.iter().find(is_its);
                let leads =
                    |it: &&LogReport| it.is_led && (it.topic_id, it.partition) == original_key;
                let log = logs.iter().find(leads);
                let is_done = status.zip(log).is_some_and(|(status, log)| {
                    // A copy that may skip deleted records does so with the next batch.
                    let awaits_batch = log.log_start == log.log_end
                        && self.oracle.skips.contains(&(key, status.end));
                    self.stays_stopped(status)
                        || ["Copying", "Sealed"].contains(&&*status.state)
                            && status.reason.is_none()
                            && self.oracle.origins.get(&topic.id) == Some(&original.id)
                            && (status.end == log.log_end.0 || awaits_batch)
                });
                if !is_done {
                    let bounds = log.map(|log| (log.log_start, log.log_end));
                    return Some(format!(
                        "{name}-{index} is {status:?}, and {bounds:?} at the source"
                    ));
                }
            }
        }
        None
    }
}

/// The batches between a log's start and its high watermark, each with the header of the one before.
fn committed<'a>(
    log: &'a LogReport,
    bytes: &'a [u8],
) -> impl Iterator<Item = (Header, &'a [u8], Option<Header>)> {
    let mut last = None;
    scan(bytes)
        .filter(|(_, it)| {
            log.log_start < it.next_offset() && it.next_offset() <= log.high_watermark
        })
        .map(move |(at, it)| (it, &bytes[at..at + it.size()], last.replace(it)))
}

/// The leader epoch of the batch before that one, unless there is a gap between them.
fn adjacent_epoch(before: Option<Header>, header: &Header) -> Option<i32> {
    let before = before.filter(|it| it.next_offset() == header.base_offset)?;
    Some(before.leader_epoch.0)
}
