//! Looks at all replicas from outside: what is committed is on every one that is in sync, and where two logs have a
//! record of one leader at one offset, it is the same record.

use super::cluster::registered_machine;
use super::elections::Elections;
use super::ledger::{Ledger, PartitionKey};
use super::mirrors;
use super::stored::{self, Stored};
use super::tiers::{Archive, Bucket};
use super::{COMPACTED, SCRATCH, TOPIC};
use crate::disk::SimDisk;
use crate::world::World;
use millstream::batch::scan;
use millstream::internal::Round;
use millstream::metadata::{Image, NO_LEADER, OFFSETS_TOPIC_NAME, Partition};
use millstream::metrics::LogReport;
use millstream::types::{NodeId, Offset};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The partitions of all topics.
pub fn partitions(image: &Image) -> impl Iterator<Item = (&str, PartitionKey, &Partition)> {
    let all = image.partitions();
    all.map(|(topic, index, partition)| (&*topic.name, (topic.id, index.0), partition))
}

/// A partition's state, for people.
pub fn describe((topic, (_, index), partition): (&str, PartitionKey, &Partition)) -> String {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
    format!(
        "{topic}-{index} on {:?} adding {:?} leader {} epoch {} ISR {:?} ELR {:?} last known {:?}",
        ids(&partition.replicas),
        ids(&partition.adding),
        partition.leader,
        partition.leader_epoch.0,
        ids(&partition.isr),
        ids(&partition.elr),
        ids(&partition.last_known_elr)
    )
}

/// The open logs of the cluster at one moment.
pub struct Replicas {
    image: Image,
    /// By machine and partition.
    logs: BTreeMap<(usize, PartitionKey), LogReport>,
    /// Where pushed replicas end without the records that wait for a sync.
    pushed_ends: BTreeMap<(usize, PartitionKey), i64>,
    disks: Vec<Arc<SimDisk>>,
    bucket: Option<Arc<Bucket>>,
    archive: OnceCell<Archive>,
}

impl Replicas {
    /// The logs of these machines.
    pub fn of(
        world: &mut World<Round>,
        machines: impl Iterator<Item = usize>,
        image: &Image,
        bucket: Option<Arc<Bucket>>,
    ) -> Replicas {
        let (mut logs, mut pushed_ends) = (BTreeMap::new(), BTreeMap::new());
        for machine in machines {
            // A log that could not be opened is reported without segments.
            for mut log in world
                .logs(machine)
                .into_iter()
                .filter(|log| log.segments > 0 || !log.is_offline)
            {
                log.is_led = log.is_led && !mirrors::may_await_cut(world, machine, image, &log);
                let key = (machine, (log.topic_id, log.partition));
                pushed_ends.extend(
                    world
                        .pushed_replica_end(machine, &log)
                        .map(|end| (key, end)),
                );
                logs.insert(key, log);
            }
        }
        let disks = world.machines.iter().map(|machine| machine.disk.clone());
        Replicas {
            image: image.clone(),
            logs,
            pushed_ends,
            disks: disks.collect(),
            bucket,
            archive: OnceCell::new(),
        }
    }

    fn log(&self, node: NodeId, key: PartitionKey) -> Option<(&SimDisk, &LogReport)> {
        let machine = registered_machine(&self.image, node)?;
        Some((&self.disks[machine], self.logs.get(&(machine, key))?))
    }

    /// The records of a replica, if it is open.
    pub fn records(&self, node: NodeId, key: PartitionKey) -> Option<Vec<Stored>> {
        self.log(node, key)
            .map(|(disk, log)| stored::read_from(log, &self.batches(disk, log)))
    }

    fn archive(&self) -> Option<&Archive> {
        let bucket = self.bucket.as_ref()?;
        Some(
            self.archive
                .get_or_init(|| Archive::read(bucket, &self.disks)),
        )
    }

    /// What a replica has in both tiers.
    fn batches(&self, disk: &SimDisk, log: &LogReport) -> Vec<u8> {
        let local = stored::segments(disk, log);
        match self.archive() {
            Some(archive) if [TOPIC, SCRATCH].contains(&&*log.topic) => {
                archive.complete(disk, log, &local)
            }
            _ => local,
        }
    }

    /// What tiered storage has yet to upload or to delete, in words.
    pub fn tiering_backlog(&self) -> Option<String> {
        if self.bucket.as_ref()?.has_late_writes() {
            return Some("a write to the store is under way".into());
        }
        let tiered = self
            .logs
            .iter()
            .filter(|(_, log)| [TOPIC, SCRATCH].contains(&&*log.topic));
        // A follower rolls elsewhere than its leader, so its last closed segment may not be uploaded in full.
        if let Some(((machine, _), log)) = tiered.clone().find(|(_, log)| log.segments > 3) {
            return Some(format!(
                "{}-{} has {} local segments on machine {machine}",
                log.topic, log.partition, log.segments
            ));
        }
        tiered.filter(|(_, log)| log.is_led).find_map(|(_, log)| {
            let topic = millstream::metadata::Resource::topic(&log.topic);
            let retention = self.image.config_value(&topic, "retention.ms");
            let retention_ms = retention.and_then(|it| it.parse::<i64>().ok());
            let expire = retention_ms.is_some_and(|ms| (0..=10_000).contains(&ms));
            self.archive()?.backlog(log, expire)
        })
    }

    /// Checks where all logs end: what is committed stays so, and is on every replica in the ISR or the ELR.
    pub fn check_ends(&self, elections: &Elections, ledger: &mut Ledger) {
        for ((machine, key), log) in &self.logs {
            if log.is_led {
                ledger.log_starts.insert(*key, log.log_start.0);
            }
            if mirrors::is_empty_copy(&self.image, log) {
                continue;
            }
            let epoch = ledger.views[*machine].epoch(*key);
            let promises = ledger.promises(*key);
            if !promises.has_lost() || log.is_led && !promises.has_lost_since(epoch) {
                promises.high_watermark = promises.high_watermark.max(log.high_watermark.0);
            }
        }
        for (_, key, partition) in partitions(&self.image) {
            let promises = ledger.promises(key);
            let committed = promises.high_watermark.max(promises.end());
            // Without a leader, the ELR may hold a damaged replica for want of a better one. Its election is judged instead.
            let elr = partition.elr.iter().filter(|node| {
                partition.leader != NO_LEADER && !elections.was_impersonated(**node, key)
            });
            let isr = partition
                .isr
                .iter()
                .filter(|node| !elections.is_last_resort(**node, key));
            for node in isr.chain(elr) {
                if let Some((_, log)) = self.log(*node, key) {
                    let machine = registered_machine(&self.image, *node).expect("it has a log");
                    let end = *self
                        .pushed_ends
                        .get(&(machine, key))
                        .unwrap_or(&log.log_end.0);
                    assert!(
                        end >= committed || !elections.is_accountable(*node),
                        "{} is committed up to {committed}, and ends at {end} on broker {node} of its ISR or ELR",
                        promises.name
                    );
                }
            }
        }
    }

    /// Checks the records of the topics that `is_wanted`.
    pub fn check_contents(
        &self,
        elections: &Elections,
        ledger: &Ledger,
        is_wanted: impl Fn(&str) -> bool,
    ) {
        for (topic, key, partition) in partitions(&self.image) {
            if topic == OFFSETS_TOPIC_NAME || !is_wanted(topic) {
                continue;
            }
            let mut seen = BTreeMap::new();
            for node in &partition.replicas {
                let Some(records) = self.records(*node, key) else {
                    continue;
                };
                for record in &records {
                    let known = *seen
                        .entry((record.offset, record.epoch))
                        .or_insert(record.id);
                    assert_eq!(
                        known, record.id,
                        "{topic}-{}: two records of epoch {} at offset {}",
                        key.1, record.epoch, record.offset
                    );
                }
                if partition.isr.contains(node)
                    && elections.is_accountable(*node)
                    && !elections.is_last_resort(*node, key)
                {
                    ledger.check_replica(topic, key, &records, node.0);
                }
            }
        }
    }

    /// A partition with a replica that is out of sync or has uncommitted records, in words.
    pub fn unequal(&self) -> Option<String> {
        partitions(&self.image).find_map(|(topic, key, partition)| {
            let logs = partition.replicas.iter().map(|node| self.log(*node, key));
            let ends: Vec<_> = logs
                .map(|log| log.map(|(_, log)| (log.high_watermark.0, log.log_end.0)))
                .collect();
            let are_equal = partition.isr.len() == partition.replicas.len()
                && ends[0].is_some_and(|(committed, end)| committed == end)
                && ends.iter().all(|other| *other == ends[0]);
            (!are_equal).then(|| format!("{}: {ends:?}", describe((topic, key, partition))))
        })
    }

    /// A replica whose `leader-epoch-checkpoint` contradicts one of its batches, in words.
    pub fn wrong_epochs(&self) -> Option<String> {
        for (_, key, partition) in partitions(&self.image).filter(|(topic, ..)| *topic == TOPIC) {
            for node in &partition.replicas {
                let (disk, log) = self.log(*node, key)?;
                let epochs = stored::epochs(disk, log);
                for (_, header) in scan(&stored::segments(disk, log)) {
                    let (offset, epoch) = (header.last_offset(), header.leader_epoch);
                    if epochs.epoch_of(offset) != Some(epoch) {
                        return Some(format!(
                            "epoch {epoch} has written {TOPIC}-{} at {offset}, broker {node} has {epochs:?}",
                            key.1
                        ));
                    }
                }
            }
        }
        None
    }

    /// When all is over: the logs are equal, byte by byte unless each is compacted in its own time.
    pub fn check_at_last(&self, ledger: &mut Ledger) {
        for (topic, key, partition) in partitions(&self.image) {
            let open = |node: &NodeId| self.log(*node, key).expect("the cluster has healed");
            let (disk, leader) = open(&partition.leader);
            if topic == COMPACTED {
                let removed = leader.log_end.0 as usize - stored::read(disk, leader).len();
                ledger.counts.add("records compacted", removed as u64);
                continue;
            }
            // Each replica drops deleted records, and compacts committed offsets, in its own time.
            let starts = partition.replicas.iter().map(|node| {
                let (disk, log) = open(node);
                match topic {
                    OFFSETS_TOPIC_NAME => uncompacted_from(disk, log),
                    _ => log.log_start,
                }
            });
            let start = starts.max().unwrap_or_default();
            let retained = |node: &NodeId| {
                let (disk, log) = open(node);
                let mut bytes = self.batches(disk, log);
                let deleted = scan(&bytes).take_while(|(_, header)| header.last_offset() < start);
                let deleted: usize = deleted.map(|(_, header)| header.size()).sum();
                bytes.split_off(deleted)
            };
            let expected = retained(&partition.leader);
            for node in &partition.replicas {
                let found = retained(node);
                assert!(
                    found == expected,
                    "{topic}-{}: the log of broker {node} differs from its leader's: {} and {} bytes",
                    key.1,
                    found.len(),
                    expected.len()
                );
            }
            if topic == TOPIC {
                let records = stored::read_from(leader, &self.batches(disk, leader));
                ledger.check_log(key, &records, partition.leader_epoch.0);
            }
        }
    }
}

/// The offset after the last record that compaction has removed, and after the last batch that it has rewritten.
fn uncompacted_from(disk: &SimDisk, log: &LogReport) -> Offset {
    let records = stored::read(disk, log);
    let contiguous = records
        .iter()
        .rev()
        .zip(1..)
        .take_while(|(record, back)| record.offset == log.log_end.0 - back);
    let bytes = stored::segments(disk, log);
    let rewritten = scan(&bytes)
        .filter(|(_, it)| it.delete_horizon().is_some() || it.record_count <= it.last_offset_delta);
    rewritten.map(|(_, header)| header.next_offset()).fold(
        Offset(log.log_end.0 - contiguous.count() as i64),
        Offset::max,
    )
}
