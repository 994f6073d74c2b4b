//! Looks at all replicas from outside: what is committed is on every one that is in sync, and where two logs have a
//! record of one leader at one offset, it is the same record.

use super::TOPIC;
use super::cluster::{CONTROLLER, DATA};
use super::ledger::Ledger;
use crate::disk::SimDisk;
use crate::history::RecordId;
use crate::records::{self, Found};
use crate::world::World;
use millstream::batch::scan;
use millstream::io::Disk;
use millstream::log::Epochs;
use millstream::metadata::{Image, Partition};
use millstream::server::Worker;
use millstream::store::files::LEADER_EPOCHS;
use millstream::types::{NodeId, TopicId};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The node on a machine.
pub fn node(machine: usize) -> NodeId {
    NodeId(machine as i32 + 1)
}

fn machine(node: NodeId) -> usize {
    node.0 as usize - 1
}

/// The cluster as its controller knows it, if that runs.
pub fn image(world: &World<Worker>) -> Option<&Image> {
    world.machines[CONTROLLER].first().map(Worker::image)
}

/// The partitions of all topics, or of the one that is produced to.
pub fn partitions(image: &Image) -> impl Iterator<Item = (&str, i32, &Partition)> {
    let all = image.partitions();
    all.map(|(topic, index, partition)| (&*topic.name, index.0, partition))
}

fn id_of(image: &Image, topic: &str) -> TopicId {
    image.topic(topic).expect("it is there").id
}

/// Who leads what, for people.
pub fn describe(image: &Image) -> String {
    let all = partitions(image).map(|(topic, index, it)| {
        format!(
            "{topic}-{index} of {:?} leader {} of epoch {} in sync {:?} eligible {:?} last {:?}",
            it.replicas, it.leader, it.leader_epoch.0, it.isr, it.elr, it.last_known_elr
        )
    });
    all.collect::<Vec<_>>().join("; ")
}

/// Machines that have lost their power, each with the epoch of its broker then. Until another process has registered,
/// the in-sync sets name replicas that may be gone.
pub type Unpowered = BTreeMap<usize, i64>;

/// How far each partition is committed, by topic and index: what any of its replicas has ever known.
pub type Marks = BTreeMap<(TopicId, i32), i64>;

/// Where a log ends and how far it is committed, by machine, topic and partition.
type Ends = BTreeMap<(usize, TopicId, i32), (i64, i64)>;

fn ends(world: &mut World<Worker>) -> Ends {
    let mut ends = Ends::new();
    for machine in 0..world.machines.len() {
        for log in world.logs(machine) {
            let key = (machine, log.topic_id, log.partition);
            ends.insert(key, (log.log_end.0, log.high_watermark.0));
        }
    }
    ends
}

/// Learns how far the partitions are committed.
pub fn note_marks(world: &mut World<Worker>, marks: &mut Marks) {
    raise(marks, &ends(world));
}

fn raise(marks: &mut Marks, ends: &Ends) {
    for ((_, topic, index), (_, here)) in ends {
        let mark = marks.entry((*topic, *index)).or_insert(0);
        *mark = (*mark).max(*here);
    }
}

/// Checks where all logs end: what is committed stays so, and is on every replica in sync.
pub fn check_ends(
    world: &mut World<Worker>,
    unpowered: &Unpowered,
    marks: &mut Marks,
    ledger: &Ledger,
) {
    let ends = ends(world);
    raise(marks, &ends);
    let Some(image) = image(world) else { return };
    for (topic, index, partition) in partitions(image) {
        let mark = marks
            .get(&(id_of(image, topic), index))
            .copied()
            .unwrap_or(0);
        let known = if topic == TOPIC { ledger.end(index) } else { 0 };
        let committed = mark.max(known);
        for id in &partition.isr {
            let end = ends.get(&(machine(*id), id_of(image, topic), index));
            let Some((end, _)) = end.filter(|_| !unpowered.contains_key(&machine(*id))) else {
                continue;
            };
            assert!(
                *end >= committed,
                "{topic}-{index} is committed up to {committed}, and ends at {end} on broker {id}, which is in sync"
            );
        }
    }
}

/// Checks what is in the logs of the brokers that run.
pub fn check_contents(world: &mut World<Worker>, unpowered: &Unpowered, ledger: &Ledger) {
    let ends = ends(world);
    let Some(image) = image(world) else { return };
    for (topic, index, partition) in partitions(image).filter(|(topic, ..)| *topic == TOPIC) {
        let mut seen: BTreeMap<(i64, i32), RecordId> = BTreeMap::new();
        for id in &partition.replicas {
            let at = machine(*id);
            if !ends.contains_key(&(at, id_of(image, topic), index)) {
                continue;
            }
            let (records, epochs) = read(&world.machines[at].disk, topic, index);
            for (record, epoch) in records.iter().zip(epochs) {
                let known = *seen.entry((record.offset, epoch)).or_insert(record.id);
                assert_eq!(
                    known, record.id,
                    "{topic}-{index}: the leader of epoch {epoch} has written two records at {}",
                    record.offset
                );
            }
            if partition.isr.contains(id) && !unpowered.contains_key(&at) {
                ledger.check_replica(index, &records, &format!("broker {id}, which is in sync"));
            }
        }
    }
}

/// Whether every replica is in sync and has the same log as the others.
pub fn are_equal(world: &mut World<Worker>) -> bool {
    let ends = ends(world);
    let Some(image) = image(world) else {
        return false;
    };
    partitions(image).all(|(topic, index, partition)| {
        let end = |id: &NodeId| ends.get(&(machine(*id), id_of(image, topic), index));
        let mut all = partition.replicas.iter().map(end);
        let first = all.next().flatten();
        let is_committed = first.is_some_and(|(end, mark)| end == mark);
        is_committed
            && partition.isr.len() == partition.replicas.len()
            && all.all(|other| other == first)
    })
}

/// A replica whose `leader-epoch-checkpoint` contradicts one of its batches, in words.
pub fn wrong_epochs(world: &World<Worker>) -> Option<String> {
    for (topic, index, partition) in partitions(image(world)?).filter(|it| it.0 == TOPIC) {
        for id in &partition.replicas {
            let disk = &world.machines[machine(*id)].disk;
            let text = disk.content(&directory(topic, index).join(LEADER_EPOCHS));
            let text = String::from_utf8(text.unwrap_or_default()).unwrap_or_default();
            let epochs = Epochs::parse(&text).unwrap_or_default();
            for batch in records::read(&whole(disk, topic, index)) {
                let (offset, epoch) = (batch.header.last_offset(), batch.header.leader_epoch);
                if epochs.epoch_of(offset) != Some(epoch) {
                    return Some(format!(
                        "epoch {epoch} has written {topic}-{index} at {offset}, broker {id} has {text:?}"
                    ));
                }
            }
        }
    }
    None
}

/// When all is over: the logs are equal, byte by byte, and hold what they must.
pub fn check_at_last(world: &mut World<Worker>, ledger: &mut Ledger) {
    let logs: Vec<_> = (0..world.machines.len())
        .flat_map(|at| world.logs(at))
        .collect();
    let image = image(world).expect("the controller runs");
    for (topic, index, partition) in partitions(image) {
        // Each replica drops deleted records in its own time.
        let own = logs
            .iter()
            .filter(|it| *it.topic == *topic && it.partition == index);
        let start = own.map(|it| it.log_start).max().unwrap_or_default();
        let log = |id: &NodeId| {
            let mut bytes = whole(&world.machines[machine(*id)].disk, topic, index);
            let deleted = scan(&bytes).take_while(|(_, header)| header.last_offset() < start);
            let deleted: usize = deleted.map(|(_, header)| header.size()).sum();
            bytes.split_off(deleted)
        };
        let first = log(&partition.replicas[0]);
        for id in &partition.replicas {
            let other = log(id);
            if other != first {
                let same = first.iter().zip(&other).take_while(|(a, b)| a == b);
                panic!(
                    "{topic}-{index}: from byte {} on the log of broker {id} is not that of {}: {} and {} bytes",
                    same.count(),
                    partition.replicas[0],
                    other.len(),
                    first.len()
                );
            }
        }
        if topic == TOPIC {
            let disk = &world.machines[machine(partition.replicas[0])].disk;
            let (records, _) = read(disk, topic, index);
            ledger.check_log(index, &records, partition.leader_epoch.0);
        }
    }
}

fn directory(topic: &str, index: i32) -> PathBuf {
    Path::new(DATA).join(format!("{topic}-{index}"))
}

/// The segments of a log, one behind the other.
fn whole(disk: &SimDisk, topic: &str, index: i32) -> Vec<u8> {
    let directory = directory(topic, index);
    let entries = disk.list(&directory).unwrap_or_default();
    let mut names: Vec<String> = entries.into_iter().map(|entry| entry.name).collect();
    names.retain(|name| name.ends_with(".log"));
    names.sort();
    let content = |name: &String| disk.content(&directory.join(name)).unwrap_or_default();
    names.iter().map(content).collect::<Vec<_>>().concat()
}

/// The records of a log, and the epoch that has written each.
fn read(disk: &SimDisk, topic: &str, index: i32) -> (Vec<Found>, Vec<i32>) {
    let (mut found, mut epochs) = (Vec::new(), Vec::new());
    for batch in records::read(&whole(disk, topic, index)) {
        let epoch = batch.header.leader_epoch.0;
        epochs.extend(batch.records.iter().map(|_| epoch));
        found.extend(batch.records);
    }
    (found, epochs)
}
