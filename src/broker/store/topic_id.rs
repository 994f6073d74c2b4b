//! A partition's topic id is durable before its first record is written.
//!
//! Creating a partition syncs nothing, so that thousands are created quickly. Instead the first append to an empty
//! log waits for `partition.metadata`, as in Kafka. Records in a directory without an id are therefore not from a
//! power failure under this release, and may belong to an earlier topic of the same name.

use super::files::PARTITION_METADATA;
use super::journal::Link;
use super::{Event, Lane, Store, files, is_of_the_disk, jobs};
use crate::io::{Disk, OpenMode};
use crate::job::{self, Operations};
use crate::log;
use crate::random::Random;
use crate::types::TopicId;
use std::io::{ErrorKind, Result};
use std::path::Path;

impl Store {
    /// Occupies the lane until the topic id is durable. With `flush.messages` and the `random` of a shard that has a
    /// journal, the same job begins the segment's stream.
    #[cold]
    pub(super) fn sync_topic_id(&mut self, random: Option<&mut Random>, out: &mut Operations) {
        let (log, active) = (self.log_state(), self.active.file());
        if self.log.config().flush_messages != i64::MAX
            && let Some(random) = random
            && let Some(stream) = self
                .durability
                .prepare_stream_of_empty_log(&log, active, random)
        {
            let job = Link::of(&mut self.journal).begin_stream(stream, &self.directory, true);
            self.lane = Lane::BeginningStream;
            return self.in_flight.submit_lane(job::operation(job), out);
        }
        self.lane = Lane::SyncingTopicId;
        let directory = self.directory.clone();
        self.in_flight
            .submit_lane(job::operation(jobs::SyncTopicId { directory }), out);
    }

    #[cold]
    pub(super) fn topic_id_synced(&mut self, result: Result<()>) -> Option<Event> {
        let Err(error) = result else {
            self.durability.topic_id_synced();
            return None;
        };
        Some(if is_of_the_disk(&error) {
            self.fail_for_good("syncing the topic id", &error, true)
        } else {
            self.appends_failed(&error.to_string())
        })
    }
}

/// Makes the content and the name of `partition.metadata` durable. The directory's own name can wait: if it is lost,
/// so are the records.
pub(super) fn sync(disk: &dyn Disk, directory: &Path) -> Result<()> {
    match sync_content(disk, directory)? {
        true => disk.sync_directory(directory),
        false => Ok(()),
    }
}

/// Returns whether the file exists. The metadata log needs none.
pub(super) fn sync_content(disk: &dyn Disk, directory: &Path) -> Result<bool> {
    match disk.open(&directory.join(PARTITION_METADATA), OpenMode::Write) {
        Ok(file) => files::write_again(disk, &file, 0..disk.info(&file)?.length).map(|()| true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The topic id in a partition's directory, of which some characters may be wrong: see [`log::is_near_topic_id`].
pub(crate) fn probable_topic_of(disk: &dyn Disk, directory: &Path) -> Result<Option<TopicId>> {
    let file = files::read_if_there(disk, &directory.join(PARTITION_METADATA))?;
    Ok(file.and_then(|file| log::salvage_partition_metadata(&file)))
}

/// Writes the topic id in place, so that a crash cannot leave a damaged file empty.
pub(super) fn restore(disk: &dyn Disk, directory: &Path, topic: TopicId) -> Result<()> {
    let text = log::partition_metadata_text(topic);
    files::note(disk, &directory.join(PARTITION_METADATA), text.as_bytes())?;
    sync(disk, directory)
}
