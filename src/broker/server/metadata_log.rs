//! The metadata log at a start: read and judged without a change, then brought into order and written.
//!
//! A directory that this broker cannot serve is left as it was. So everything that could speak against it is
//! asked of a copy in memory: [`MetadataLog::read`] replays what is there and adds, in memory too, what this
//! start has to say; only [`MetadataLog::open`] touches the files.

use super::boot::{StartError, at, make_directories};
use super::recent_metadata::recent_batches;
use crate::config::{BrokerConfig, TopicConfig};
use crate::controller::Rules;
use crate::controller_host::single::{Controller, ControllerSeed, Reserve};
use crate::io::Disk;
use crate::log::{self, FileKind, LogConfig, Stage};
use crate::metadata::{
    self, Identity, Image, LogPosition, Quorum, QuorumState, Snapshot, Snapshots, State, VoterNode,
};
use crate::shard_env::log_config;
use crate::sorted::SortedSet;
use crate::store::{self, OpenedLog, Store, files, reserve};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, TopicId, Uuid};
use crate::wire::{MetadataRecord, UnregisterBrokerRecord};
use crate::{batch, limits};
use millstream_formats::internal::ColdSort;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The metadata log as it was found, and what this start adds to it.
pub(super) struct MetadataLog {
    path: PathBuf,
    node: NodeId,
    /// There was none: this start begins it.
    is_new: bool,
    /// What it leads to, this start's own records included.
    state: State,
    /// This start's records, to be written.
    opening: Vec<u8>,
    /// Where they begin.
    end: Offset,
    epoch: LeaderEpoch,
    quorum_state: QuorumState,
    /// Whole snapshots and what lies behind the newest.
    snapshots: Snapshots,
    now: Now,
}

impl MetadataLog {
    /// Reads the log, judges it and decides what this start writes. `directory` is the id of the log
    /// directory that holds it.
    ///
    /// # Errors
    /// What keeps this node from serving it.
    pub(super) fn read(
        config: &Arc<BrokerConfig>,
        disk: &dyn Disk,
        directory: Uuid,
        identity: &Identity,
        now: Now,
    ) -> Result<MetadataLog, StartError> {
        let root = &config.metadata_log_dir;
        let path = root.join(metadata::DIRECTORY);
        let fault = |error: &dyn fmt::Display| StartError(format!("{}: {error}", path.display()));
        let node = config.node_id;
        let found = read_state(disk, &path).map_err(|error| fault(&error))?;
        let text = files::read_if_there(disk, &path.join(QuorumState::NAME));
        let quorum_state = match text.map_err(|error| fault(&error))? {
            Some(text) => Some(
                QuorumState::parse(&String::from_utf8_lossy(&text))
                    .map_err(|error| fault(&error))?,
            ),
            None => None,
        };
        let state = found.state;
        let end = state.position.end;
        super::voter_start::check_journal_is_exported(disk, &path, quorum_state.as_ref(), end)
            .map_err(|why| fault(&why))?;
        let is_new = state.image.metadata_version() == 0;
        let voters = quorum_state.as_ref().and_then(|it| it.voters.as_deref());
        let check = |state: &State, voters: Option<&[NodeId]>| {
            metadata::check_state(state, node, Some(directory), voters)
                .map_err(|refused| fault(&refused))
        };
        if !is_new {
            check(&state, voters)?;
        }
        let epoch = state.next_epoch(quorum_state.as_ref());
        let file = files::read_if_there(disk, &root.join(metadata::BOOTSTRAP_FILE))
            .map_err(|error| fault(&error))?;
        // A directory that Kafka has formatted without initial controllers has a static quorum.
        let is_formatted = file.is_some() || found.bootstrap.is_some();
        let founds_quorum = is_new && !is_formatted && state.quorum.voters.is_none();
        let kraft_version_1 = founds_quorum || state.quorum.kraft_version > 0;
        let quorum_state = QuorumState {
            leader: Some(node),
            epoch: epoch.0,
            voted: None,
            voted_directory: Uuid::ZERO,
            voters: (!kraft_version_1).then(|| vec![node]),
        };
        let mut opening = Opening {
            state,
            bytes: Vec::new(),
            epoch,
            now,
        };
        opening.open_epoch(founds_quorum, directory, identity);
        if is_new {
            let from = match (&file, &found.bootstrap) {
                (Some(bytes), _) | (None, Some(bytes)) => {
                    metadata::read_bootstrap(bytes).map_err(|error| fault(&error))?
                }
                (None, None) => Vec::new(),
            };
            metadata::check_bootstrap(&from).map_err(|refused| fault(&refused))?;
            if opening.state.image.in_transaction() {
                // Of a first start that did not come to its end.
                opening.append(&[metadata::abort_transaction()]);
            }
            let minimum = config.topic_defaults.insync_replicas_min;
            opening.append(&metadata::bootstrap_for(&from, minimum));
            check(&opening.state, None)?;
        }
        for batch in metadata::start_controller(&opening.state.image, identity) {
            opening.append(&batch);
        }
        if !config.is_broker()
            && let Some(former) = opening.state.image.broker(node)
        {
            let record = UnregisterBrokerRecord {
                broker_id: node.0,
                broker_epoch: former.epoch,
            };
            opening.append(&[MetadataRecord::UnregisterBroker(record)]);
        }
        let behind = found.behind_snapshot + opening.bytes.len() as u64;
        Ok(MetadataLog {
            snapshots: Snapshots::new(found.snapshots, behind, now),
            path,
            node,
            is_new,
            state: opening.state,
            opening: opening.bytes,
            end,
            epoch,
            quorum_state,
            now,
        })
    }

    /// Whether there was no metadata before this start.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// The cluster as it is when this start has written its records.
    pub(super) fn image(&self) -> &Image {
        &self.state.image
    }

    /// Where the log ended before this start.
    pub(super) fn end(&self) -> Offset {
        self.end
    }

    /// The epoch that this start opens.
    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Brings the files into order and writes what this start adds.
    ///
    /// # Errors
    /// When the disk does not do what it is asked.
    pub(super) fn open(
        self,
        config: &BrokerConfig,
        disk: &dyn Disk,
        cluster_id: &str,
        seed: u64,
    ) -> Result<Controller, StartError> {
        let (path, now) = (self.path, self.now);
        let root = &config.metadata_log_dir;
        let fault = |error: &dyn fmt::Display| StartError(format!("{}: {error}", path.display()));
        make_directories(disk, root, &mut Vec::new()).map_err(|error| at(root, &error))?;
        make_partition(disk, &path).map_err(|error| fault(&error))?;
        let settings = metadata_log_config(config);
        let open = |recovery_point: Offset, start: Offset| {
            store::open_partition(
                disk,
                &path,
                settings.clone(),
                recovery_point,
                start,
                false,
                now.wall,
            )
            .map_err(|error| fault(&error))
        };
        // What the newest snapshot holds is not read again.
        let mut found = open(self.snapshots.end(), Offset(0))?;
        if found.log.log_end() < self.end {
            // A log that ends before its snapshot does begins anew behind it, as in Kafka.
            found = open(Offset(0), self.end)?;
        }
        if found.log.log_end() != self.end {
            let (end, found) = (self.end, found.log.log_end());
            return Err(fault(&format_args!(
                "its records end at {end}, its files say {found}: restore the directory from a copy"
            )));
        }
        let reserve = path.join(reserve::NAME);
        let replace = |name: &str, text: &str| {
            let write = || store::replace_checkpoint(disk, &path.join(name), text.as_bytes());
            match write() {
                // A copy-on-write file system cannot reuse the blocks of the old file.
                Err(error) if store::is_disk_full(&error) && disk.unlink(&reserve).is_ok() => {
                    write()
                }
                result => result,
            }
            .map_err(|error| fault(&error))
        };
        replace(QuorumState::NAME, &self.quorum_state.format())?;
        if found.log.lead(self.epoch) {
            replace(files::LEADER_EPOCHS, &found.log.epochs().text())?;
        }
        let mut appended = append_durably(disk, &found, &self.opening);
        let next_segment = path.join(log::file_name(self.end, FileKind::Log));
        if appended.as_ref().is_err_and(store::is_disk_full)
            && disk.rename(&reserve, &next_segment).is_ok()
        {
            found = open(self.snapshots.end(), Offset(0))?;
            appended = append_durably(disk, &found, &self.opening);
        }
        appended.map_err(|error| fault(&error))?;
        let known = found.log.active_segment().base;
        drop(found);
        let opened = open(known, Offset(0))?;
        // Whatever names were made above, or in a start that a crash cut short.
        files::sync_names(disk, &path).map_err(|error| fault(&error))?;
        assert_eq!(
            opened.log.log_end(),
            self.state.position.end,
            "the log is what was replayed"
        );
        let reserve = Reserve::new(path.clone());
        // All of it was written again and synced above.
        let store = Store::new(
            Controller::TOKEN_SLOT,
            path,
            opened.log,
            opened.active,
            self.state.position.end,
        );
        let recent = recent_batches(disk, &store);
        let mut controller = Controller::new(ControllerSeed {
            node: self.node,
            epoch: self.epoch,
            store,
            state: self.state,
            snapshots: self.snapshots,
            missing: SortedSet::new(),
            files_max: disk.open_files_max(),
            seed,
            rules: Rules {
                cluster_id: cluster_id.to_owned(),
                node: self.node,
                unclean_leader_election: config.replication.elects_uncleanly,
            },
            session_timeout_ms: config.replication.session_timeout_ms,
            balance_interval_ms: config.replication.balance_interval_ms,
            now,
        });
        controller.keep_reserve(reserve);
        Ok(controller.with_recent_batches(recent))
    }
}

/// Appends to the active segment and syncs all of it. After a failure the log is as it was.
fn append_durably(disk: &dyn Disk, opened: &OpenedLog, batches: &[u8]) -> io::Result<()> {
    let (file, size) = (&opened.active, opened.log.active_segment().size);
    files::write_all_at(disk, file, size, batches)
        // What was there may be the work of a process whose sync failed.
        .and_then(|()| files::write_again(disk, file, 0..size + batches.len() as u64))
        .inspect_err(|_| drop(disk.truncate(file, size)))
}

/// Makes the directory and its first segment where they are missing, and removes what a snapshot or a
/// deletion has left that a crash cut short.
fn make_partition(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let names = names_in(disk, path)?;
    for name in &names {
        if metadata::is_left_of_snapshot(name) {
            disk.unlink(&path.join(name))?;
        }
    }
    let identity = path.join(files::PARTITION_METADATA);
    if files::read_if_there(disk, &identity)?.is_some() {
        return Ok(());
    }
    if segments(&names).is_empty() {
        files::create_partition(disk, path, TopicId::METADATA_TOPIC)?;
    } else {
        let text = log::partition_metadata_text(TopicId::METADATA_TOPIC);
        files::note(disk, &identity, text.as_bytes())?;
    }
    Ok(())
}

/// What a start appends, collected and replayed.
struct Opening {
    state: State,
    bytes: Vec<u8>,
    epoch: LeaderEpoch,
    now: Now,
}

impl Opening {
    /// The control records with which an epoch opens; a new log says who votes, too.
    fn open_epoch(&mut self, founds_quorum: bool, directory: Uuid, identity: &Identity) {
        let mut records = vec![metadata::leader_change(identity.node)];
        let quorum = &self.state.quorum;
        if founds_quorum {
            let endpoints = identity.controller_endpoints.iter();
            let voter = VoterNode {
                id: identity.node,
                directory,
                endpoints: endpoints
                    .map(|it| (it.name.clone(), it.host.clone(), it.port))
                    .collect(),
            };
            records.extend(
                Quorum {
                    kraft_version: 1,
                    voters: Some(vec![voter]),
                }
                .records(),
            );
        } else if self.state.position.end == Offset(0) && quorum.kraft_version > 0 {
            // The file that a format leaves is not a part of the log: the first leader repeats it there.
            records.extend(quorum.records());
        }
        let base = self.state.position.end;
        self.push(metadata::encode_control_batch(
            &records,
            base,
            self.epoch,
            self.now.wall,
        ));
    }

    fn append(&mut self, records: &[MetadataRecord<'_>]) {
        let batch = self.state.batch_of(records, self.epoch, self.now.wall);
        self.push(batch);
    }

    fn push(&mut self, batch: Vec<u8>) {
        let sound = self
            .state
            .replay_log(&batch)
            .expect("a batch of our own makes sense");
        assert_eq!(sound, batch.len(), "a batch of our own is sound");
        self.bytes.extend_from_slice(&batch);
    }
}

/// What the files say.
pub(super) struct Found {
    pub(super) state: State,
    snapshots: Vec<Snapshot>,
    /// Bytes of batches that are not in the newest snapshot.
    behind_snapshot: u64,
    /// The snapshot of nothing, in which a format leaves the records of a new log.
    pub(super) bootstrap: Option<Vec<u8>>,
}

/// Replays the newest snapshot and the log behind it.
pub(super) fn read_state(disk: &dyn Disk, path: &Path) -> Result<Found, Box<dyn fmt::Display>> {
    let io = |error: io::Error| -> Box<dyn fmt::Display> { Box::new(error) };
    let log = |fault: metadata::LogFault| -> Box<dyn fmt::Display> { Box::new(fault) };
    let names = names_in(disk, path).map_err(io)?;
    let mut positions: Vec<LogPosition> = names
        .iter()
        .filter_map(|name| metadata::parse_snapshot_name(name))
        .collect();
    positions.cold_sort();
    let mut found = Found {
        state: State::new(),
        snapshots: Vec::new(),
        behind_snapshot: 0,
        bootstrap: None,
    };
    for position in &positions {
        let is_newest = Some(position) == positions.last();
        let path = path.join(metadata::snapshot_name(*position));
        let file = disk.open(&path, crate::io::OpenMode::Read).map_err(io)?;
        let bytes = match is_newest || position.end == Offset(0) {
            true => files::read_open(disk, &file).map_err(io)?,
            // Of the others only the age matters, which their first batch tells.
            false => read_front(disk, &file).map_err(io)?,
        };
        if is_newest {
            found.state = State::from_snapshot(&bytes, *position).map_err(log)?;
        }
        found.snapshots.push(Snapshot {
            position: *position,
            bytes: disk.info(&file).map_err(io)?.length,
            made: batch::scan(&bytes)
                .next()
                .map_or(found.state.timestamp, |(_, header)| header.max_timestamp),
        });
        if position.end == Offset(0) {
            found.bootstrap = Some(bytes);
        }
    }
    let begin = found.state.position.end;
    let bases = segments(&names);
    for (at, base) in bases.iter().enumerate() {
        if bases.get(at + 1).is_some_and(|next| *next <= begin) {
            continue;
        }
        let name = log::file_name(*base, FileKind::Log);
        let bytes = files::read_whole(disk, &path.join(name)).map_err(io)?;
        let sound = found.state.replay_log(&bytes).map_err(log)?;
        let mut batches = batch::scan(&bytes[..sound]);
        let first_behind = batches.find(|(_, header)| header.last_offset() >= begin);
        found.behind_snapshot += first_behind.map_or(0, |(at, _)| (sound - at) as u64);
        if sound < bytes.len() {
            // The rest is cut off, as Kafka does at every start.
            break;
        }
    }
    Ok(found)
}

/// As many bytes as the first batch of a snapshot may have, and more.
fn read_front(disk: &dyn Disk, file: &crate::io::File) -> io::Result<Vec<u8>> {
    let mut front = vec![0; limits::SNAPSHOT_FRONT_BYTES];
    let count = disk.read_at(file, 0, &mut front)?;
    front.truncate(count);
    Ok(front)
}

/// The names in a directory; none where there is no directory.
fn names_in(disk: &dyn Disk, path: &Path) -> io::Result<Vec<String>> {
    match disk.list(path) {
        Ok(entries) => Ok(entries.into_iter().map(|entry| entry.name).collect()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Whether a directory is that of a log.
pub(super) fn has_segments(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    Ok(!segments(&names_in(disk, path)?).is_empty())
}

/// Whether a metadata log holds more than formatting leaves: a snapshot past offset 0, or a segment that is not empty.
pub(super) fn has_records(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    let names = names_in(disk, path)?;
    for base in segments(&names) {
        let name = log::file_name(base, FileKind::Log);
        let segment = disk.open(&path.join(name), crate::io::OpenMode::Read)?;
        if disk.info(&segment)?.length > 0 {
            return Ok(true);
        }
    }
    Ok(names
        .iter()
        .filter_map(|name| metadata::parse_snapshot_name(name))
        .any(|position| position.end > Offset(0)))
}

/// The bases of the log's segments, ascending.
fn segments(names: &[String]) -> Vec<Offset> {
    let parsed = names.iter().filter_map(|name| log::parse_file_name(name));
    let mut bases: Vec<Offset> = parsed
        .filter(|(_, kind, stage)| *kind == FileKind::Log && *stage == Stage::Live)
        .map(|(base, ..)| base)
        .collect();
    bases.cold_sort();
    bases
}

fn metadata_log_config(config: &BrokerConfig) -> LogConfig {
    let topic = TopicConfig {
        segment_bytes: config.metadata_segment_bytes,
        segment_ms: config.metadata_segment_ms,
        segment_jitter_ms: 0,
        // Every append to it is synced.
        flush_messages: i64::MAX,
        ..config.topic_defaults.clone()
    };
    let id = PartitionId::new(TopicId::METADATA_TOPIC, 0);
    log_config(config, &topic, id)
}
