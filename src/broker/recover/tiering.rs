//! Finds the topics that have remote segments, in the logs of `__remote_log_metadata`.
//!
//! A topic that is recovered without `remote.storage.enable` would start at its local segments.

use super::source::{entries, segments};
use super::{Origin, RecoverError, Source, at};
use crate::batch;
use crate::io::Disk;
use crate::log::{self, FileKind};
use crate::sorted::SortedSet;
use crate::store::files;
use crate::types::{TopicId, Uuid};
use millstream_remote::{METADATA_TOPIC, MetadataRecord, SegmentState, decode_record};

/// The segments that any replica of the metadata topic names, by topic.
#[derive(Default)]
struct Segments {
    named: SortedSet<(TopicId, Uuid)>,
    deleted: SortedSet<(TopicId, Uuid)>,
}

/// Only directories are read: a running broker has a copy of the metadata, and so of the topics' settings.
pub(super) fn tiered_topics(
    disk: &dyn Disk,
    sources: &[&Source],
) -> Result<SortedSet<TopicId>, RecoverError> {
    let mut found = Segments::default();
    for source in sources {
        let Origin::Directory(root, _) = &source.origin else {
            continue;
        };
        for replica in source
            .replicas
            .iter()
            .filter(|it| it.topic == METADATA_TOPIC)
        {
            let directory = root.join(format!("{METADATA_TOPIC}-{}", replica.id.index));
            for base in segments(&entries(disk, &directory).map_err(at(&directory))?) {
                let path = directory.join(log::file_name(base, FileKind::Log));
                let file = files::read_if_there(disk, &path).map_err(at(&path))?;
                found.add_file(&file.unwrap_or_default());
            }
        }
    }
    let live = found.named.iter().filter(|it| !found.deleted.contains(*it));
    Ok(live.map(|(topic, _)| *topic).collect())
}

impl Segments {
    /// Skips what is corrupt.
    fn add_file(&mut self, file: &[u8]) {
        for (position, header) in batch::scan(file) {
            let whole = &file[position..position + header.size()];
            let Ok(contents) = batch::verify(whole).and_then(|_| batch::contents(&header, whole))
            else {
                continue;
            };
            for record in batch::records(&contents.records).map_while(Result::ok) {
                let (partition, id, state) = match decode_record(record.value.unwrap_or_default()) {
                    Ok(MetadataRecord::Segment(it)) => (it.partition, it.id, it.state),
                    Ok(MetadataRecord::Update(it)) => (it.partition, it.id, it.state),
                    Ok(MetadataRecord::PartitionDeletion(_)) | Err(_) => continue,
                };
                let set = match state {
                    SegmentState::CopyStarted | SegmentState::CopyFinished => &mut self.named,
                    SegmentState::DeleteStarted | SegmentState::DeleteFinished => &mut self.deleted,
                };
                set.insert((partition.topic, id));
            }
        }
    }
}
