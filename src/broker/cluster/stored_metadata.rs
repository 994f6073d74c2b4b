//! Reads a broker's copy of the metadata log at start-up.
//!
//! Only what is known to be committed counts, because the broker refuses every controller that lacks it. A missing,
//! stale or damaged copy never prevents a start: the controllers supply the rest.

use super::lineage::LastBatch;
use crate::batch;
use crate::config::BrokerConfig;
use crate::io::Disk;
use crate::log::{self, FileKind, Stage};
use crate::metadata::{self, QuorumState, State};
use crate::store::files;
use crate::types::{Offset, Uuid};
use millstream_formats::internal::ColdSort;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The committed metadata that a broker finds on its own disk.
pub struct StoredMetadata {
    pub(super) directory: PathBuf,
    /// The size at which a snapshot replaces the segment.
    pub(super) segment_bytes_max: u64,
    /// False on a voter, whose log is in that directory.
    pub(super) is_written: bool,
    pub(super) state: State,
    pub(super) last_batch: Option<LastBatch>,
    /// With the changes that a quorum may yet drop, on which the broker may have acted.
    newest: metadata::Image,
}

impl StoredMetadata {
    /// Reads the copy in `metadata.log.dir` without changing it. Blocks.
    pub fn read(config: &BrokerConfig, disk: &dyn Disk) -> StoredMetadata {
        let directory = config.metadata_log_dir.join(metadata::DIRECTORY);
        let read = read_log(disk, &directory, committed_end);
        let (replay, newest) = read.unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                let path = directory.display();
                warn!(
                    "cannot read the copy of the metadata log in {path}, fetching it again: {error}"
                );
            }
            (Replay::from(State::new()), metadata::Image::new())
        });
        StoredMetadata {
            state: replay.state,
            last_batch: replay.last_batch,
            newest,
            ..StoredMetadata::empty(config)
        }
    }

    /// The image with all that is stored, although a quorum may yet drop its last changes. Blocks.
    pub(crate) fn newest_image(config: &BrokerConfig, disk: &dyn Disk) -> metadata::Image {
        let directory = config.metadata_log_dir.join(metadata::DIRECTORY);
        let replay = read_log(disk, &directory, |_, _| Offset::MAX);
        replay.map_or_else(|_| metadata::Image::new(), |(it, _)| it.state.image)
    }

    pub(crate) fn image(&self) -> &metadata::Image {
        &self.state.image
    }

    pub(crate) fn newest(&self) -> &metadata::Image {
        &self.newest
    }

    pub(super) fn empty(config: &BrokerConfig) -> StoredMetadata {
        StoredMetadata {
            directory: config.metadata_log_dir.join(metadata::DIRECTORY),
            segment_bytes_max: config.metadata_bytes_between_snapshots,
            is_written: config.voter().is_none(),
            state: State::new(),
            last_batch: None,
            newest: metadata::Image::new(),
        }
    }
}

/// The `quorum-state` of a copy that holds only committed batches. Epoch 0 marks it: Kafka records a higher one before
/// it fetches. The voters keep the directory from being served as a controller's.
pub(super) fn quorum_state_of_copy(state: &State) -> QuorumState {
    let controllers = state.image.controllers().map(|controller| controller.id);
    QuorumState {
        leader: None,
        epoch: 0,
        voted: None,
        voted_directory: Uuid::ZERO,
        voters: (state.quorum.kraft_version == 0).then(|| controllers.collect()),
    }
}

/// Whether a snapshot can hold this state: it has a metadata version and no open transaction.
pub(super) fn is_complete(state: &State) -> bool {
    state.image.metadata_version() > 0 && !state.image.in_transaction()
}

/// Also returns the image at the end of the log.
fn read_log(
    disk: &dyn Disk,
    directory: &Path,
    end_of: fn(&State, Option<&QuorumState>) -> Offset,
) -> io::Result<(Replay, metadata::Image)> {
    let entries = disk.list(directory)?;
    let names = || entries.iter().map(|entry| entry.name.as_str());
    let base = match names().filter_map(metadata::parse_snapshot_name).max() {
        Some(position) if position.end > Offset(0) => {
            let bytes =
                files::read_whole(disk, &directory.join(metadata::snapshot_name(position)))?;
            State::from_snapshot(&bytes, position).map_err(io::Error::other)?
        }
        _ => State::new(),
    };
    let mut segments: Vec<Offset> = names()
        .filter_map(log::parse_file_name)
        .filter(|(_, kind, stage)| *kind == FileKind::Log && *stage == Stage::Live)
        .map(|(base, ..)| base)
        .collect();
    segments.cold_sort();
    let started = segments.partition_point(|segment| *segment <= base.position.end);
    let replay_until = |end: Offset| -> io::Result<Replay> {
        let mut replay = Replay::from(base.clone());
        for segment in &segments[started.saturating_sub(1)..] {
            let path = directory.join(log::file_name(*segment, FileKind::Log));
            replay.add(&files::read_whole(disk, &path)?, end);
        }
        Ok(replay)
    };
    let mut replay = replay_until(Offset::MAX)?;
    let newest = replay.state.image.clone();
    let text = files::read_if_there(disk, &directory.join(QuorumState::NAME))?;
    let quorum = text.and_then(|text| QuorumState::parse(&String::from_utf8_lossy(&text)).ok());
    let end = end_of(&replay.state, quorum.as_ref());
    if end < replay.complete_end {
        replay = replay_until(end)?;
    }
    if replay.is_damaged || replay.state.position.end != replay.complete_end {
        replay = replay_until(replay.complete_end)?;
    }
    Ok((replay, newest))
}

/// An offset below which a log is certainly committed. A Kafka broker also stores batches that a quorum may drop.
fn committed_end(state: &State, quorum: Option<&QuorumState>) -> Offset {
    let dynamic_voters = state.quorum.voters.as_ref().map(Vec::len);
    let voters = dynamic_voters.or_else(|| quorum?.voters.as_ref().map(Vec::len));
    if voters == Some(1) || quorum.is_some_and(|quorum| quorum.epoch == 0) {
        return Offset::MAX;
    }
    // A broker is unfenced only after it has applied its registration, whose offset is its epoch.
    let unfenced = state.image.brokers().filter(|broker| !broker.fenced);
    Offset(unfenced.map(|broker| broker.epoch).max().unwrap_or(0))
}

struct Replay {
    state: State,
    last_batch: Option<LastBatch>,
    /// The last offset at which the state was complete.
    complete_end: Offset,
    /// A batch could not be applied; the state may hold a part of it.
    is_damaged: bool,
}

impl From<State> for Replay {
    fn from(state: State) -> Replay {
        Replay {
            complete_end: state.position.end,
            state,
            last_batch: None,
            is_damaged: false,
        }
    }
}

impl Replay {
    /// Applies the batches of a segment that lie below `end`.
    fn add(&mut self, segment: &[u8], end: Offset) {
        for (start, header) in batch::scan(segment) {
            let before = self.state.position;
            if self.is_damaged || before.end >= end || header.next_offset() > end {
                return;
            }
            if header.next_offset() <= before.end {
                continue;
            }
            let bytes = &segment[start..start + header.size()];
            // The checksum does not cover the epoch, which only a leader change raises.
            let has_valid_epoch = header.leader_epoch == before.epoch
                || (header.is_control() && header.leader_epoch > before.epoch);
            self.is_damaged = !has_valid_epoch || self.state.replay_log(bytes) != Ok(bytes.len());
            if !self.is_damaged && is_complete(&self.state) {
                self.complete_end = self.state.position.end;
                self.last_batch = Some(LastBatch { before, header });
            }
        }
    }
}
