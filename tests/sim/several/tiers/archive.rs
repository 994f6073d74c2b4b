//! The remote tier as the checks see it: the bucket, and the records of `__remote_log_metadata` on any disk. It shares no
//! code with the broker's index.

use super::Bucket;
use crate::disk::SimDisk;
use crate::several::cluster::LOG_DIRS;
use crate::several::stored;
use millstream::batch::{HEADER_BYTES, records, scan, verify};
use millstream::metrics::LogReport;
use millstream::types::{Offset, TopicId, Uuid};
use millstream_remote::{
    METADATA_TOPIC, MetadataRecord, ObjectStore, SegmentMetadata, SegmentState, decode_record,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// See the module.
pub struct Archive {
    /// Each in the latest state that any disk has.
    segments: BTreeMap<Uuid, SegmentMetadata>,
    keys: BTreeSet<String>,
    /// The batches of finished segments by topic, partition, last offset and leader epoch.
    batches: BTreeMap<(TopicId, i32, i64, i32), Vec<u8>>,
}

impl Archive {
    /// Panics if a finished segment is not what its metadata says.
    pub fn read(bucket: &Bucket, disks: &[Arc<SimDisk>]) -> Archive {
        let mut archive = Archive {
            segments: segments(disks),
            keys: bucket.keys(),
            batches: BTreeMap::new(),
        };
        for segment in archive
            .segments
            .values()
            .filter(|it| it.state == SegmentState::CopyFinished)
        {
            let (name, mut bytes) = (segment.name(), Vec::new());
            let has = |suffix| archive.keys.contains(&format!("{name}.{suffix}"));
            // Those of a deleted topic may go first.
            if !has("indexes")
                || !has("rsm-manifest")
                || bucket
                    .objects
                    .get(&format!("{name}.log"), None, &mut bytes)
                    .is_err()
            {
                continue;
            }
            let mut next = segment.start_offset;
            for (position, header) in scan(&bytes) {
                let batch = &bytes[position..position + header.size()];
                // As in Kafka, the epochs begin at the log start offset.
                let epoch = segment
                    .leader_epochs
                    .iter()
                    .rfind(|(_, start)| *start <= header.last_offset());
                assert!(
                    verify(batch).is_ok()
                        && header.base_offset == next
                        && epoch.is_none_or(|(epoch, _)| *epoch == header.leader_epoch),
                    "{name} has a wrong batch at offset {next}: {header:?} in {segment:?}"
                );
                next = header.next_offset();
                let key = (
                    segment.partition.topic,
                    segment.partition.index.0,
                    next.0 - 1,
                    header.leader_epoch.0,
                );
                archive.batches.insert(key, batch.to_vec());
            }
            assert_eq!(
                next,
                segment.end_offset.plus(1),
                "{name} ends elsewhere than its metadata says"
            );
        }
        archive
    }

    /// A replica's local segments, and what they lack from finished remote segments as far as its leader epochs lead there.
    pub fn complete(&self, disk: &SimDisk, log: &LogReport, local: &[u8]) -> Vec<u8> {
        let (epochs, mut bytes) = (stored::epochs(disk, log), Vec::new());
        let fill = |bytes: &mut Vec<u8>, from: Offset, to: Offset| {
            let key = |offset: Offset| (log.topic_id, log.partition, offset.0, i32::MIN);
            for (&(.., last, epoch), batch) in self.batches.range(key(from)..key(to.max(from))) {
                if epochs
                    .epoch_of(Offset(last))
                    .is_some_and(|own| own.0 == epoch)
                {
                    bytes.extend(batch);
                }
            }
        };
        let mut next = log.log_start;
        for (position, header) in scan(local) {
            fill(&mut bytes, next, header.base_offset);
            bytes.extend(&local[position..position + header.size()]);
            next = next.max(header.next_offset());
        }
        fill(&mut bytes, next, log.log_end);
        bytes
    }

    /// Work that a leader still has to do for its partition, in words. If its records do not `expire` within the run, only a
    /// user's deletion removes those below the log start.
    pub fn backlog(&self, log: &LogReport, expire: bool) -> Option<String> {
        let mut finished = BTreeSet::new();
        let name = format!("{}-{}", log.topic, log.partition);
        for segment in self.segments.values() {
            match segment.state {
                _ if (segment.partition.topic, segment.partition.index.0)
                    != (log.topic_id, log.partition) => {}
                SegmentState::DeleteFinished => {}
                SegmentState::DeleteStarted => {
                    return Some(format!("{} is not deleted", segment.name()));
                }
                _ if segment.end_offset < log.log_start
                    && (expire || self.is_marked(log, segment)) =>
                {
                    return Some(format!(
                        "{} is below the start of {name}, {}",
                        segment.name(),
                        log.log_start
                    ));
                }
                // A dangling copy stays until finished segments cover it, which the active segment may prevent.
                SegmentState::CopyStarted | SegmentState::CopyFinished => {
                    finished.insert(segment.name());
                }
            }
        }
        let prefix = format!("{}-{}/{}/", log.topic, log.topic_id, log.partition);
        let is_known = |key: &&String| {
            key.rsplit_once('.')
                .is_some_and(|(name, _)| finished.contains(name))
        };
        let orphan = self
            .keys
            .iter()
            .filter(|key| key.starts_with(&prefix))
            .find(|key| !is_known(key))?;
        Some(format!("{orphan} is an orphan"))
    }

    /// Whether the bucket has the mark of a deletion of all the segment's records.
    fn is_marked(&self, log: &LogReport, segment: &SegmentMetadata) -> bool {
        let folder = format!("{}-{}/{}.marks/", log.topic, log.topic_id, log.partition);
        let mut marks = self.keys.iter().filter_map(|key| {
            let numbers = key.strip_prefix(&folder)?.strip_suffix(".deleted")?;
            let (end, epoch) = numbers.split_once('-')?;
            Some((end.parse::<i64>().ok()?, epoch.parse::<i32>().ok()?))
        });
        marks.any(|(end, epoch)| {
            segment.end_offset.0 < end && segment.leader_epochs.iter().all(|it| it.0.0 <= epoch)
        })
    }
}

fn segments(disks: &[Arc<SimDisk>]) -> BTreeMap<Uuid, SegmentMetadata> {
    let (mut segments, mut states) = (BTreeMap::new(), BTreeMap::new());
    for file in disks.iter().flat_map(|disk| metadata_files(disk)) {
        let batches =
            scan(&file).map(|(position, header)| &file[position..position + header.size()]);
        for record in batches
            .take_while(|batch| verify(batch).is_ok())
            .flat_map(|batch| records(&batch[HEADER_BYTES..]))
        {
            let value = record.expect("a valid record").value.expect("a value");
            match decode_record(value).expect("a valid value") {
                MetadataRecord::Segment(segment) => drop(segments.insert(segment.id, segment)),
                MetadataRecord::Update(update) => {
                    let state = states.entry(update.id).or_insert(update.state);
                    *state = std::cmp::max_by_key(*state, update.state, |state| *state as i8);
                }
                record => panic!("no broker writes {record:?}"),
            }
        }
    }
    for (id, segment) in &mut segments {
        segment.state = states.get(id).copied().unwrap_or(segment.state);
    }
    segments
}

fn metadata_files(disk: &SimDisk) -> Vec<Vec<u8>> {
    let mut files = Vec::new();
    for log_dir in LOG_DIRS.map(Path::new) {
        let names = disk.names(log_dir).unwrap_or_default();
        for name in names.iter().filter(|name| name.starts_with(METADATA_TOPIC)) {
            let directory = log_dir.join(name);
            let names = disk.names(&directory).unwrap_or_default();
            let logs = names.iter().filter(|name| name.ends_with(".log"));
            files.extend(logs.map(|name| crate::staging::segment(disk, &directory.join(name))));
        }
    }
    files
}
