//! Everything a shard wants done off its thread: plain values, each performed by one function over a
//! [`Disk`]. Whatever touches names, lengths or durability of files is here; shards themselves only
//! append and read.

use super::cleaning::{self, Compacted, HeldSegment};
use super::compaction::{self, Compaction, SegmentSwap};
use super::files;
use super::load::{LoadFault, LogToLoad, OpenedLog};
use super::metadata_copy::MetadataWrite;
use super::quarantine::{self, Reason, Sweep};
use super::relocation::{CopyStep, Placed, Relocation, TakePlace};
use super::topic_id;
use super::voter_files::VoterWrite;
use crate::batch::{self, Checked, Fault, Header, Rules, Target};
use crate::io::{self, Disk, File, FileRange, Pieces};
use crate::log;
use crate::types::{Offset, Timestamp, TopicId};
use std::io::Result;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// Work for the threads beside the shards. Rare beside the operations among which it stands, which are
/// moved often: what is large in it stands apart.
#[derive(Debug)]
pub enum Task {
    /// Creates a partition's directory with its topic id and an empty first segment. -> `Opened`.
    #[deprecated(note = "use `Task::Load`")]
    CreatePartition {
        /// `<log dir>/<topic>-<partition>`.
        directory: PathBuf,
        /// Written to `partition.metadata`.
        topic: TopicId,
    },
    /// Removes all files of these segments, durably. -> `Finished`.
    #[deprecated(note = "use `Task::DeleteSegments`, then `Task::UnlinkDeleted`")]
    RemoveSegments {
        /// The partition's directory.
        directory: PathBuf,
        /// Their base offsets.
        segments: Vec<Offset>,
    },
    /// Makes or opens a partition's log, or cuts it first. -> `Loaded`.
    Load(Box<LogToLoad>),
    /// Exchanges a log with a quarantine entry, then opens it. -> `Loaded`.
    SwapAndLoad(Box<quarantine::SwapAndLoad>),
    /// Makes the file of the next segment. -> `Opened`. Appends wait for this one, so it does
    /// nothing else.
    OpenNext {
        /// The partition's directory.
        directory: PathBuf,
        /// Base offset of the new segment.
        base: Offset,
    },
    /// Leaves a segment as Kafka would: trimmed, its derived files beside it, all durable.
    /// -> `Finished`.
    Seal(Arc<Seal>),
    /// Opens a closed segment and reads its offset index. -> `Segment`.
    OpenSegment {
        /// The partition's directory.
        directory: PathBuf,
        /// The segment.
        base: Offset,
    },
    /// Makes what was appended to a segment durable. -> `Finished`.
    Flush {
        /// The segment's file.
        file: File,
        /// Its bytes that [`files::write_again`] is for.
        doubted: Range<u64>,
        /// The partition's directory, where the names in it are not known to be durable yet.
        names: Option<PathBuf>,
    },
    /// Makes a file's bytes durable. -> `Finished`.
    Sync {
        /// The file.
        file: File,
    },
    /// Cuts a file back after a failed append. -> `Finished`.
    Truncate {
        /// The file.
        file: File,
        /// What stays, in bytes.
        length: u64,
    },
    /// Reserves blocks ahead of the appends. -> `Finished`.
    Allocate {
        /// The file.
        file: File,
        /// Up to which position, in bytes.
        length: u64,
    },
    /// Replaces the content of files, one after the other, so that the old or the new content of
    /// each survives any crash; then removes others. -> `Finished`.
    Replace {
        /// Paths and contents.
        files: Vec<(PathBuf, Vec<u8>)>,
        /// What goes afterwards.
        unlink: Vec<PathBuf>,
    },
    /// Replaces a checkpoint file whose entries were lowered or removed, also on a full disk. -> `Finished`.
    LowerCheckpoint {
        /// The file.
        path: PathBuf,
        /// Its new content.
        content: Vec<u8>,
    },
    /// Writes a file whose content takes a while to make. It has its name when it is whole and durable.
    /// -> `Written`.
    Write {
        /// The file.
        path: PathBuf,
        /// What makes it.
        content: Box<dyn Content>,
    },
    /// Updates a broker's copy of the metadata log. -> `Finished`.
    WriteMetadataCopy(Box<MetadataWrite>),
    /// Updates a metadata voter's journal and log. -> `Finished`.
    WriteVoterFiles(Box<VoterWrite>),
    /// Writes a file that can be made again; not synced. -> `Finished`.
    Note {
        /// The file.
        path: PathBuf,
        /// Its content.
        content: Vec<u8>,
    },
    /// Takes a deleted partition's directory out of the way, so that a topic of the same name can
    /// be made. It is removed at once if it cannot be renamed. -> `Finished`.
    SetAside {
        /// The partition's directory.
        directory: PathBuf,
        /// Its new name: `<topic>-<partition>.<32 hex>-delete`.
        renamed: PathBuf,
    },
    /// Makes a partition's topic id durable. -> `Finished`.
    SyncTopicId {
        /// The partition's directory.
        directory: PathBuf,
    },
    /// Moves partitions' directories into the quarantine. -> `Finished`.
    Quarantine {
        /// Which, and why.
        logs: Vec<(PathBuf, Reason)>,
        /// Their age counts from this time.
        now: Timestamp,
    },
    /// Enforces the quarantine's limits. -> `Swept`.
    SweepQuarantine(Box<Sweep>),
    /// Removes a directory and its files. -> `Finished`.
    Remove {
        /// The directory.
        directory: PathBuf,
    },
    /// Gives the files of segments the names of deleted ones, durably. -> `Finished`.
    DeleteSegments {
        /// The partition's directory.
        directory: PathBuf,
        /// Their bases.
        segments: Vec<Offset>,
    },
    /// Unlinks the files of segments that were deleted. -> `Finished`.
    UnlinkDeleted {
        /// The partition's directory.
        directory: PathBuf,
        /// Their bases.
        segments: Vec<Offset>,
    },
    /// Does a step of a compaction. -> `Compacted`.
    Compact(Box<Compaction>),
    /// Puts a compacted segment in the place of others, durably. -> `Finished`.
    SwapSegments {
        /// The partition's directory.
        directory: PathBuf,
        /// Which.
        swap: Box<SegmentSwap>,
    },
    /// Removes what a compaction that was given up has written. -> `Finished`.
    RemoveCleaned {
        /// The partition's directory.
        directory: PathBuf,
    },
    /// Copies more of a partition's log into another log directory. -> `Copied`.
    CopyLog(Box<CopyStep>),
    /// Copies the rest of a closed log, has the copy take its place and opens it. -> `Placed`.
    TakePlace(Box<TakePlace>),
    /// Asks what room directories have. -> `Space`.
    MeasureSpace {
        /// Which.
        directories: Vec<PathBuf>,
    },
    /// Runs a step of a TLS handshake. Touches no file. -> `TlsHandshake`.
    TlsHandshake(Box<io::HandshakeStep>),
    /// Asks where a host may be reached; [`io::literal_address`] spares it for an address. -> `Resolved`.
    Resolve {
        /// Its name.
        host: String,
        /// The port that it is to be reached at.
        port: u16,
    },
    /// Checks the records of a compressed batch, or compresses them anew. Touches no file.
    /// -> `Converted`.
    Convert(Box<Conversion>),
    /// Looks for batches without records. -> `Sifted`.
    Sift(FileRange),
    /// Reads batches and inflates them. -> `Batches`.
    ReadBatches(FileRange),
    /// Finds the time of an offset in the batch at the start of a stretch. -> `Time`.
    TellTime {
        /// The stretch.
        range: FileRange,
        /// The offset.
        offset: Offset,
    },
    /// Finds an offset by time. -> `Found`.
    LookUpTime {
        /// Segments as they were when asked.
        lookup: Box<log::TimeLookup>,
        /// The partition's directory.
        directory: PathBuf,
        /// The segment, while its files have not taken their names.
        held: Option<Box<HeldSegment>>,
    },
}

/// A segment that is complete. The store keeps it, too, to try again when the disk was full.
#[derive(Debug)]
pub struct Seal {
    /// The partition's directory.
    pub directory: PathBuf,
    /// The derived files.
    pub sealed: log::Sealed,
    /// The segment's file.
    pub file: File,
    /// Its bytes that [`files::write_again`] is for.
    pub doubted: Range<u64>,
}

/// The content of a file, made off the shards.
pub trait Content: Send + std::fmt::Debug {
    /// Makes it.
    fn bytes(self: Box<Self>) -> Vec<u8>;
}

/// A batch that is too much work for a shard's thread.
#[derive(Debug)]
pub struct Conversion {
    /// The batch.
    pub pieces: Pieces,
    /// What the shard has found.
    pub checked: Checked,
    /// What its topic demands.
    pub rules: Rules,
    /// The codec that its topic wants, if any.
    pub target: Option<Target>,
    /// Only the records' largest timestamp is asked for: where they cannot be read, the header's word for it
    /// stands.
    pub only_time: bool,
}

/// How a task ended.
#[derive(Debug)]
pub enum TaskOutcome {
    /// The file that was made.
    Opened(Result<File>),
    /// A partition's log.
    Loaded(Box<std::result::Result<OpenedLog, LoadFault>>),
    /// A closed segment's file and the bytes of its offset index, if there is one.
    Segment(Result<(File, Option<Vec<u8>>)>),
    /// A batch as it is to be stored.
    Converted(Box<std::result::Result<(Checked, Pieces), Fault>>),
    /// How many bytes were written.
    Written(Result<u64>),
    /// Success or failure, nothing else.
    Finished(Result<()>),
    /// The room of each directory, in their order.
    Space(Vec<Result<io::Space>>),
    /// The session after the step.
    TlsHandshake(Box<io::HandshakeStep>),
    /// Where a host may be reached, the best address first.
    Resolved(Result<Vec<SocketAddr>>),
    /// What a stretch has for a reader.
    Sifted(Result<log::Sifted>),
    /// What was found by time.
    Found(Result<Option<log::TimeFound>>),
    /// The end of a step.
    Compacted(Box<Compacted>),
    /// What of a log is copied now, and how many bytes this step has copied.
    Copied(Box<(Relocation, Result<u64>)>),
    /// What remains in the quarantine.
    Swept(Box<Sweep>),
    /// Where a log lies now.
    Placed(Box<Placed>),
    /// When a record was written.
    Time(Result<Option<Timestamp>>),
    /// The batches that lie whole in a stretch, each with the bytes of its records.
    Batches(Result<Vec<(Header, Vec<u8>)>>),
}

const _: () = assert!(size_of::<io::Operation<Task>>() <= 104);
const _: () = assert!(size_of::<io::Completion<TaskOutcome>>() <= 96);

#[expect(deprecated, reason = "released tasks are still performed")]
impl io::Task for Task {
    type Outcome = TaskOutcome;

    fn is_cpu_bound(&self) -> bool {
        matches!(self, Task::Convert(_))
    }

    fn is_control(&self) -> bool {
        matches!(
            self,
            Task::Sync { .. } | Task::WriteMetadataCopy(_) | Task::WriteVoterFiles(_)
        )
    }

    fn is_awaited(&self) -> bool {
        match self {
            Task::Load(load) => load.is_likely_new(),
            Task::SwapAndLoad(_) | Task::RemoveSegments { .. } => false,
            Task::CreatePartition { .. }
            | Task::OpenNext { .. }
            | Task::OpenSegment { .. }
            | Task::Sync { .. }
            | Task::Flush { .. }
            | Task::Truncate { .. }
            | Task::TakePlace(_)
            | Task::WriteMetadataCopy(_)
            | Task::WriteVoterFiles(_)
            | Task::Convert(_)
            | Task::Sift(_)
            | Task::ReadBatches(_)
            | Task::SyncTopicId { .. }
            | Task::Quarantine { .. }
            | Task::SetAside { .. } => true,
            Task::Seal(_)
            | Task::Allocate { .. }
            | Task::Replace { .. }
            | Task::LowerCheckpoint { .. }
            | Task::Write { .. }
            | Task::Note { .. }
            | Task::SweepQuarantine(_)
            | Task::Remove { .. }
            | Task::DeleteSegments { .. }
            | Task::UnlinkDeleted { .. }
            | Task::Compact(_)
            | Task::SwapSegments { .. }
            | Task::RemoveCleaned { .. }
            | Task::CopyLog(_)
            | Task::MeasureSpace { .. }
            | Task::Resolve { .. }
            | Task::TlsHandshake(_)
            | Task::TellTime { .. }
            | Task::LookUpTime { .. } => false,
        }
    }

    fn is_name_lookup(&self) -> bool {
        matches!(self, Task::Resolve { .. })
    }

    fn is_handshake(&self) -> bool {
        matches!(self, Task::TlsHandshake(_))
    }

    fn tls_handshake(step: Box<io::HandshakeStep>) -> Option<Task> {
        Some(Task::TlsHandshake(step))
    }

    fn completed_tls_handshake(outcome: TaskOutcome) -> Option<Box<io::HandshakeStep>> {
        match outcome {
            TaskOutcome::TlsHandshake(step) => Some(step),
            _ => None,
        }
    }

    fn run(self, disk: &dyn Disk) -> TaskOutcome {
        use TaskOutcome::*;
        match self {
            Task::CreatePartition { directory, topic } => {
                Opened(files::create_partition(disk, &directory, topic))
            }
            Task::RemoveSegments {
                directory,
                segments,
            } => Finished(files::remove_segments(disk, &directory, &segments)),
            Task::Load(load) => Loaded(Box::new(load.run(disk))),
            Task::SwapAndLoad(swap) => Loaded(Box::new(swap.run(disk))),
            Task::OpenNext { directory, base } => Opened(files::open_next(disk, &directory, base)),
            Task::Seal(seal) => Finished(files::seal(
                disk,
                &seal.directory,
                &seal.sealed,
                &seal.file,
                seal.doubted.clone(),
            )),
            Task::OpenSegment { directory, base } => {
                Segment(files::open_segment(disk, &directory, base))
            }
            Task::Flush {
                file,
                doubted,
                names,
            } => {
                let flushed = files::write_again(disk, &file, doubted);
                Finished(flushed.and_then(|()| match names {
                    Some(directory) => files::sync_names(disk, &directory),
                    None => Ok(()),
                }))
            }
            Task::Sync { file } => Finished(disk.sync(&file)),
            Task::Truncate { file, length } => Finished(disk.truncate(&file, length)),
            Task::Allocate { file, length } => Finished(disk.allocate(&file, length)),
            Task::Replace { files, unlink } => Finished(files::replace_all(disk, &files, &unlink)),
            Task::LowerCheckpoint { path, content } => {
                Finished(super::full_disk::replace_checkpoint(disk, &path, &content))
            }
            Task::Write { path, content } => {
                let content = content.bytes();
                let written = files::write_beside(disk, &path, ".part", &content);
                Written(written.map(|()| content.len() as u64))
            }
            Task::WriteMetadataCopy(write) => Finished(write.run(disk)),
            Task::WriteVoterFiles(write) => Finished(write.run(disk)),
            Task::Note { path, content } => Finished(files::note(disk, &path, &content)),
            Task::SetAside { directory, renamed } => {
                Finished(files::rename_or_remove(disk, &directory, &renamed))
            }
            Task::SyncTopicId { directory } => Finished(topic_id::sync(disk, &directory)),
            Task::Quarantine { logs, now } => Finished(quarantine::admit_all(disk, &logs, now)),
            Task::SweepQuarantine(mut sweep) => {
                sweep.run(disk);
                Swept(sweep)
            }
            Task::Remove { directory } => {
                Finished(files::remove_directory_with_files(disk, &directory))
            }
            Task::DeleteSegments {
                directory,
                segments,
            } => Finished(files::delete_segments(disk, &directory, &segments)),
            Task::UnlinkDeleted {
                directory,
                segments,
            } => Finished(files::unlink_deleted(disk, &directory, &segments)),
            Task::Compact(mut pass) => {
                let (bytes, result) = pass.step(disk);
                TaskOutcome::Compacted(Box::new(cleaning::Compacted {
                    pass,
                    bytes,
                    result,
                }))
            }
            Task::SwapSegments { directory, swap } => {
                Finished(compaction::swap_segments(disk, &directory, &swap))
            }
            Task::RemoveCleaned { directory } => {
                Finished(compaction::remove_cleaned(disk, &directory))
            }
            Task::CopyLog(step) => Copied(Box::new(step.run(disk))),
            Task::TakePlace(step) => TaskOutcome::Placed(Box::new(step.run(disk))),
            Task::MeasureSpace { directories } => {
                Space(directories.iter().map(|path| disk.space(path)).collect())
            }
            Task::TlsHandshake(step) => TlsHandshake(step.run()),
            Task::Resolve { host, port } => Resolved(disk.resolve(&host, port)),
            Task::Convert(conversion) => Converted(Box::new(conversion.run())),
            Task::Sift(range) => Sifted(files::sift(disk, &range)),
            Task::ReadBatches(range) => Batches(files::read_batches(disk, &range)),
            Task::LookUpTime {
                lookup,
                directory,
                held,
            } => Found(match held {
                Some(held) => files::look_up_time_in(disk, &held, &lookup),
                None => files::look_up_time(disk, &directory, &lookup),
            }),
            Task::TellTime { range, offset } => Time(files::time_at(disk, &range, offset)),
        }
    }
}

impl Conversion {
    fn run(self) -> std::result::Result<(Checked, Pieces), Fault> {
        let bytes = self.pieces.to_vec();
        let (checked, converted) =
            match batch::convert(&bytes, &self.checked, &self.rules, self.target) {
                Err(_) if self.only_time => (self.checked, None),
                result => result?,
            };
        let pieces = match converted {
            Some(bytes) => Pieces::from(&bytes[..]),
            None => self.pieces,
        };
        Ok((checked, pieces))
    }
}
