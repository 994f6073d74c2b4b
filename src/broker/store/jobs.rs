//! The jobs on the files of logs. Whatever touches names, lengths or durability of files is a job; shards themselves only
//! append and read.

use super::cleaning::HeldSegment;
use super::compaction::SegmentSwap;
use super::disk_errors::check_log_dir;
use super::quarantine::Reason;
use super::{compaction, files, full_disk, quarantine, topic_id};
use crate::batch::{self, Checked, Fault, Header, Rules, Target};
use crate::io::{Disk, File, FileRange, Pieces, Space};
use crate::job::{Job, Pool, jobs};
use crate::log;
use crate::types::{Offset, Timestamp};
use bytes::BytesMut;
use millstream_formats::internal::Waiting;
use std::io::Result;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

jobs! {
    /// Makes the file of the next segment. Appends wait for this one, so it does
    /// nothing else.
    OpenNext(disk, directory: PathBuf, base: Offset) in Disk -> Result<File> {
        files::open_next(disk, &directory, base).map_err(|error| check_log_dir(disk, &directory, error))
    }

    /// Opens a closed segment and reads its offset index.
    OpenSegment(disk, directory: PathBuf, base: Offset) in Disk -> Result<(File, Option<Vec<u8>>)> {
        files::open_segment(disk, &directory, base)
    }

    /// Makes what was appended to a segment durable.
    Flush(disk, file: File, doubted: Range<u64>, names: Option<PathBuf>) in Disk -> Result<()> {
        files::write_again(disk, &file, doubted)?;
        names.map_or(Ok(()), |directory| files::sync_names(disk, &directory))
    }

    /// Makes a file's bytes durable.
    Sync(disk, file: File) in Control -> Result<()> {
        disk.sync(&file)
    }

    /// Cuts a file back after a failed append.
    Truncate(disk, file: File, length: u64) in Disk -> Result<()> {
        disk.truncate(&file, length)
    }

    /// Reserves blocks ahead of the appends.
    Allocate(disk, file: File, length: u64) in Bulk -> Result<()> {
        disk.allocate(&file, length)
    }

    /// Replaces the content of files, one after the other, so that the old or the new content of
    /// each survives any crash; then removes others.
    Replace(disk, files: Vec<(PathBuf, Vec<u8>)>, unlink: Vec<PathBuf>) in Bulk -> Result<()> {
        files::replace_all(disk, &files, &unlink)
    }

    /// Replaces a checkpoint file whose entries were lowered or removed, also on a full disk.
    LowerCheckpoint(disk, path: PathBuf, content: Vec<u8>) in Bulk -> Result<()> {
        full_disk::replace_checkpoint(disk, &path, &content)
    }

    /// Writes a file whose content takes a while to make. It has its name when it is whole and durable.
    Write(disk, path: PathBuf, content: Box<dyn Content>) in Bulk -> Result<u64> {
        let content = content.bytes();
        files::write_beside(disk, &path, ".part", &content).map(|()| content.len() as u64)
    }

    /// Writes a file that can be made again; not synced.
    Note(disk, path: PathBuf, content: Vec<u8>) in Bulk -> Result<()> {
        files::note(disk, &path, &content)
    }

    /// Takes a deleted partition's directory out of the way, so that a topic of the same name can
    /// be made. It is removed at once if it cannot be renamed.
    SetAside(disk, directory: PathBuf, renamed: PathBuf) in Disk -> Result<()> {
        files::rename_or_remove(disk, &directory, &renamed)
    }

    /// Makes a partition's topic id durable.
    SyncTopicId(disk, directory: PathBuf) in Disk -> Result<()> {
        topic_id::sync(disk, &directory).map_err(|error| check_log_dir(disk, &directory, error))
    }

    /// Moves partitions' directories into the quarantine.
    Quarantine(disk, logs: Vec<(PathBuf, Reason)>, now: Timestamp) in Disk -> Result<()> {
        quarantine::admit_all(disk, &logs, now)
    }

    /// Removes a directory and its files.
    Remove(disk, directory: PathBuf) in Bulk -> Result<()> {
        files::remove_directory_with_files(disk, &directory)
    }

    /// Gives the files of segments the names of deleted ones, durably.
    DeleteSegments(disk, directory: PathBuf, segments: Vec<Offset>) in Bulk -> Result<()> {
        files::delete_segments(disk, &directory, &segments)
    }

    /// Unlinks the files of segments that were deleted.
    UnlinkDeleted(disk, directory: PathBuf, segments: Vec<Offset>) in Bulk -> Result<()> {
        files::unlink_deleted(disk, &directory, &segments)
    }

    /// Puts a compacted segment in the place of others, durably.
    SwapSegments(disk, directory: PathBuf, swap: Box<SegmentSwap>) in Bulk -> Result<()> {
        compaction::swap_segments(disk, &directory, &swap)
    }

    /// Removes what a compaction that was given up has written.
    RemoveCleaned(disk, directory: PathBuf) in Bulk -> Result<()> {
        compaction::remove_cleaned(disk, &directory)
    }

    /// Asks what room directories have.
    MeasureSpace(disk, directories: Vec<PathBuf>) in Bulk -> Vec<Result<Space>> {
        directories.iter().map(|path| disk.space(path)).collect()
    }

    /// Asks where a host may be reached; [`crate::io::literal_address`] spares it for an address.
    Resolve(disk, host: String, port: u16) in Lookup -> Result<Vec<SocketAddr>> {
        disk.resolve(&host, port)
    }

    /// Reads a range for a look-up, up to the end of the file.
    ReadHeaders(disk, file: File, range: Range<u64>, buffer: BytesMut) in Disk -> Result<BytesMut> {
        let (mut buffer, mut filled) = (buffer, 0);
        buffer.resize((range.end - range.start) as usize, 0);
        while filled < buffer.len()
            && let count @ 1.. = disk.read_at(&file, range.start + filled as u64, &mut buffer[filled..])?
        {
            filled += count;
        }
        buffer.truncate(filled);
        Ok(buffer)
    }

    /// Looks for batches without records for a reader at that offset.
    Sift(disk, range: FileRange, offset: Offset) in Disk -> Result<log::Sifted> {
        files::sift(disk, &range, offset)
    }

    /// Reads batches and inflates them.
    ReadBatches(disk, range: FileRange) in Disk -> Result<Vec<(Header, Vec<u8>)>> {
        files::read_batches(disk, &range)
    }

    /// Finds the first record of a stretch for a consumer at that offset.
    TellTime(disk, range: FileRange, offset: Offset) in Bulk -> Result<Option<Waiting>> {
        files::waiting_at(disk, &range, offset)
    }

    /// Finds an offset by time.
    LookUpTime(disk, lookup: Box<log::TimeLookup>, directory: PathBuf, held: Option<Box<HeldSegment>>)
        in Bulk -> Result<Option<log::TimeFound>>
    {
        match held {
            Some(held) => files::look_up_time_in(disk, &held, &lookup),
            None => files::look_up_time(disk, &directory, &lookup),
        }
    }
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
}

impl Job for Arc<Seal> {
    type Output = Result<()>;

    fn pool(&self) -> Pool {
        Pool::Bulk
    }

    fn run(self, disk: &dyn Disk) -> Self::Output {
        files::seal(
            disk,
            &self.directory,
            &self.sealed,
            &self.file,
            self.doubted.clone(),
        )
    }
}

/// A seal whose producer snapshot is too large to be encoded on the shard.
#[derive(Debug)]
pub(super) struct SealWithSnapshot {
    pub(super) seal: Arc<Seal>,
    pub(super) snapshot: log::DeferredSnapshot,
}

impl Job for SealWithSnapshot {
    type Output = Result<()>;

    fn pool(&self) -> Pool {
        Pool::Bulk
    }

    fn run(self, disk: &dyn Disk) -> Self::Output {
        let SealWithSnapshot { seal, snapshot } = self;
        let sealed = log::Sealed {
            snapshot: Some(snapshot.encode()),
            ..seal.sealed.clone()
        };
        files::seal(
            disk,
            &seal.directory,
            &sealed,
            &seal.file,
            seal.doubted.clone(),
        )
    }
}

impl Job for Conversion {
    type Output = std::result::Result<(Checked, Pieces), Fault>;

    fn pool(&self) -> Pool {
        Pool::Cpu
    }

    fn run(self, _: &dyn Disk) -> Self::Output {
        let bytes = self.pieces.to_vec();
        let (checked, converted) = batch::convert(&bytes, &self.checked, &self.rules, self.target)?;
        let pieces = match converted {
            Some(bytes) => Pieces::from(&bytes[..]),
            None => self.pieces,
        };
        Ok((checked, pieces))
    }
}
