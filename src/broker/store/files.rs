//! Files of a partition and of a log directory, through a [`Disk`]: may block, so it runs at start
//! and in tasks, never on a shard.

use super::quarantine::deleted::links;
use super::{HeldSegment, letter_case};
use crate::batch::{self, Header};
use crate::io::{Disk, File, FileInfo, FileRange, OpenMode};
use crate::log::{self, FileKind, Sealed, Sifted, Stage, TimeFound, TimeLookup};
use crate::mutation::bug::Bug;
use crate::types::{Offset, TopicId};
use bytes::Bytes;
use millstream_formats::internal::Waiting;
use millstream_formats::internal::{ColdSort, inflate};
use std::fmt;
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The largest derived or text file that is read whole: `segment.index.bytes` is an i32.
const WHOLE_FILE_BYTES_MAX: u64 = i32::MAX as u64;

/// The file that says which topic a partition's directory belongs to.
pub const PARTITION_METADATA: &str = "partition.metadata";
/// The file of a partition's leader epochs.
pub const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";

/// Makes `<topic>-<partition>/` with `partition.metadata` and an empty segment 0. A directory left by a
/// crash half-way is completed; one of another topic id is never adopted.
///
/// Nothing is synced: that the partition exists is the metadata log's knowledge, the next start makes
/// what is missing, and the first [`seal`] makes the directory durable before anything in it counts as
/// durable. (Six fsyncs each made a topic of 1,000 partitions take seconds.)
pub fn create_partition(disk: &dyn Disk, directory: &Path, topic: TopicId) -> Result<File> {
    match disk.create_directory(directory) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            letter_case::check(disk, directory)?;
        }
        created => created?,
    }
    // One without an id was left by an attempt that did not come to its end.
    if topic_of(disk, directory)?.is_some_and(|other| other != topic) {
        return Err(Error::new(
            ErrorKind::AlreadyExists,
            "it belongs to another topic id",
        ));
    }
    let text = log::partition_metadata_text(topic);
    note(disk, &directory.join(PARTITION_METADATA), text.as_bytes())?;
    disk.open(
        &directory.join(log::file_name(Offset(0), FileKind::Log)),
        OpenMode::Create,
    )
}

/// Which topic a partition's directory belongs to, where it says so.
///
/// # Errors
/// The file cannot be read.
pub fn topic_of(disk: &dyn Disk, directory: &Path) -> Result<Option<TopicId>> {
    let text = read_if_there(disk, &directory.join(PARTITION_METADATA))?;
    Ok(text.and_then(|text| log::parse_partition_metadata(&String::from_utf8_lossy(&text))))
}

/// `<topic>-<partition>.<32 hex>-stray`, cut to what a file name may have: where the directory of a partition goes
/// that no topic has. It is never removed.
pub fn stray_path(directory: &Path, unique: u128) -> PathBuf {
    let suffix = format!(".{unique:032x}-stray");
    let name = directory.file_name().unwrap_or_default();
    directory.with_file_name(super::quarantine::with_suffix(
        &name.to_string_lossy(),
        &suffix,
    ))
}

/// Makes the file of the segment at `base`. One left by a crash at the same place holds nothing that
/// was acknowledged, because recovery has seen it: it is emptied.
pub fn open_next(disk: &dyn Disk, directory: &Path, base: Offset) -> Result<File> {
    let file = disk.open(
        &directory.join(log::file_name(base, FileKind::Log)),
        OpenMode::Create,
    )?;
    // Truncating an empty file would free the space that it has allocated.
    if disk.info(&file)?.length > 0 {
        disk.truncate(&file, 0)?;
        // The journal may stand in for the first sync of an empty segment.
        disk.sync(&file)?;
    }
    Ok(file)
}

/// Trims a segment to its size (Kafka trusts sizes after a clean stop, and blocks reserved ahead are
/// given back), writes its indexes and the producer snapshot, and makes all of it durable; `doubted` bytes
/// of it, too.
pub fn seal(
    disk: &dyn Disk,
    directory: &Path,
    sealed: &Sealed,
    file: &File,
    doubted: Range<u64>,
) -> Result<()> {
    disk.truncate(file, sealed.size)?;
    write_again(disk, file, doubted)?;
    disk.set_modified(file, sealed.modified.0)?;
    write_derived(disk, directory, sealed)?;
    sync_names(disk, directory)
}

/// Makes bytes durable that an earlier process has written, whatever happened to them since: an fsync that
/// failed has left its pages in the page cache as if they were on disk, and the next one, of another process
/// too, passes them over. So they are written again, in place.
pub fn write_again(disk: &dyn Disk, file: &File, bytes: Range<u64>) -> Result<()> {
    if Bug::TrimmedToStaleLength.is_planted() {
        disk.truncate(file, disk.info(file)?.length)?;
    }
    let mut buffer = vec![0; WRITE_AGAIN_BYTES.min((bytes.end - bytes.start) as usize)];
    let mut position = bytes.start;
    while position < bytes.end {
        let wanted = buffer.len().min((bytes.end - position) as usize);
        let count = disk.read_at(file, position, &mut buffer[..wanted])?;
        if count == 0 {
            break;
        }
        write_all_at(disk, file, position, &buffer[..count])?;
        position += count as u64;
    }
    // The sync would write them too, but its failure is final and a full disk is not.
    if let Some(staged) = file.staged()
        && !Bug::SyncSkipsStaged.is_planted()
    {
        staged.write_out(disk)?;
    }
    disk.sync(file)
        .map_err(|error| Error::other(NotSynced(error)))
}

/// A sync of batches has failed. That is final, whatever the reason: the system may have dropped what it could
/// not write, and a second sync would pass over it.
#[derive(Debug)]
pub struct NotSynced(Error);

impl fmt::Display for NotSynced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fdatasync: {}", self.0)
    }
}

impl std::error::Error for NotSynced {}

/// Bytes read and written again at once.
const WRITE_AGAIN_BYTES: usize = 1 << 20;

/// Makes durable which partition a directory is, that it is there, and what lies in it.
pub fn sync_names(disk: &dyn Disk, directory: &Path) -> Result<()> {
    match disk.open(&directory.join(PARTITION_METADATA), OpenMode::Write) {
        Ok(identity) => disk.sync(&identity)?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    disk.sync_directory(directory)?;
    match directory.parent() {
        Some(parent) => disk.sync_directory(parent),
        None => Ok(()),
    }
}

/// Writes a segment's derived files, in place: if the log rolls where it was closed before, recovery already trusts them.
fn write_derived(disk: &dyn Disk, directory: &Path, sealed: &Sealed) -> Result<()> {
    let write = |base, kind, content: &[u8]| {
        let path = directory.join(log::file_name(base, kind));
        disk.sync(&overwrite(disk, &path, content)?)
    };
    write(sealed.base, FileKind::Index, &sealed.index)?;
    write(sealed.base, FileKind::TimeIndex, &sealed.timeindex)?;
    if let Some(txnindex) = &sealed.txnindex {
        write(sealed.base, FileKind::TxnIndex, txnindex)?;
    }
    if let Some((offset, snapshot)) = &sealed.snapshot {
        write(*offset, FileKind::Snapshot, snapshot)?;
    }
    Ok(())
}

/// Opens a closed segment's log, and reads its offset index if there is one.
pub fn open_segment(
    disk: &dyn Disk,
    directory: &Path,
    base: Offset,
) -> Result<(File, Option<Vec<u8>>)> {
    let file = disk.open(
        &directory.join(log::file_name(base, FileKind::Log)),
        OpenMode::Read,
    )?;
    let index = read_if_there(disk, &directory.join(log::file_name(base, FileKind::Index)))?;
    Ok((file, index))
}

/// Renames a directory, durably.
pub fn set_aside(disk: &dyn Disk, directory: &Path, renamed: &Path) -> Result<()> {
    disk.rename(directory, renamed)?;
    sync_parent(disk, directory)
}

/// Durably frees a directory's name. Renaming is quicker than deleting, but a full disk may refuse the new name. A
/// directory that is spelled in another case is another partition's, and stays.
pub(super) fn rename_or_remove(disk: &dyn Disk, directory: &Path, renamed: &Path) -> Result<()> {
    if letter_case::other_spelling(disk, directory).is_ok_and(|other| other.is_some()) {
        return Ok(());
    }
    let freed = disk
        .rename(directory, renamed)
        .or_else(|_| links::remove_log(disk, directory, &[]));
    match freed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        // The directory may be missing because an earlier attempt renamed it but failed to sync.
        _ => sync_parent(disk, directory),
    }
}

/// Makes the creation, renaming or removal of `path` durable.
pub(super) fn sync_parent(disk: &dyn Disk, path: &Path) -> Result<()> {
    path.parent()
        .map_or(Ok(()), |parent| disk.sync_directory(parent))
}

/// Removes a directory with its contents. As in Kafka, a symbolic link is removed and not followed.
///
/// The newest segment goes first and the topic id last, so an interrupted removal leaves the start of a log that no
/// other topic adopts.
pub fn remove_directory_with_files(disk: &dyn Disk, directory: &Path) -> Result<()> {
    match disk.unlink(directory) {
        // A disk in memory may keep directories apart from files.
        Err(error) if matches!(error.kind(), ErrorKind::IsADirectory | ErrorKind::NotFound) => {}
        result => return result,
    }
    let mut entries = disk.list(directory)?;
    entries.reverse();
    entries.cold_sort_by_key(|entry| entry.name == PARTITION_METADATA);
    for entry in entries {
        remove_directory_with_files(disk, &directory.join(entry.name))?;
    }
    disk.remove_directory(directory)
}

/// A segment's files, its batches first: a start does without a file derived from batches that are gone.
const KINDS: [FileKind; 5] = [
    FileKind::Log,
    FileKind::Index,
    FileKind::TimeIndex,
    FileKind::TxnIndex,
    FileKind::Snapshot,
];

/// Removes all files of segments and the names of the files durably, the oldest first.
pub fn remove_segments(disk: &dyn Disk, directory: &Path, segments: &[Offset]) -> Result<()> {
    for base in segments {
        for kind in KINDS {
            unlink_if_there(disk, &directory.join(log::file_name(*base, kind)))?;
        }
    }
    disk.sync_directory(directory)
}

/// Takes segments out of the log as Kafka does: their files are renamed, durably and the oldest first, and
/// unlinked later by [`unlink_deleted`], or by the next start.
pub fn delete_segments(disk: &dyn Disk, directory: &Path, segments: &[Offset]) -> Result<()> {
    for base in segments {
        for kind in KINDS {
            let from = directory.join(log::file_name(*base, kind));
            let to = directory.join(log::staged_file_name(*base, kind, Stage::Deleted));
            match disk.rename(&from, &to) {
                // The longer name needs room in the directory, which only the deletion can make.
                Err(error) if super::full_disk::is_disk_full(&error) => {
                    unlink_if_there(disk, &from)?
                }
                result => if_there(result)?,
            }
        }
    }
    disk.sync_directory(directory)
}

/// Unlinks what [`delete_segments`] has renamed. Its directory may be gone, too.
pub fn unlink_deleted(disk: &dyn Disk, directory: &Path, segments: &[Offset]) -> Result<()> {
    for base in segments {
        for kind in KINDS {
            let name = log::staged_file_name(*base, kind, Stage::Deleted);
            unlink_if_there(disk, &directory.join(name))?;
        }
    }
    Ok(())
}

/// unlink that is content where there is nothing.
pub fn unlink_if_there(disk: &dyn Disk, path: &Path) -> Result<()> {
    if_there(disk.unlink(path))
}

fn if_there(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Replaces files one after the other, then unlinks others; what is not there to unlink is gone
/// already.
pub fn replace_all(
    disk: &dyn Disk,
    files: &[(PathBuf, Vec<u8>)],
    unlink: &[PathBuf],
) -> Result<()> {
    for (path, content) in files {
        replace(disk, path, content)?;
    }
    for path in unlink {
        unlink_if_there(disk, path)?;
    }
    Ok(())
}

/// Writes `content` beside `path`, syncs it, renames it over `path` and syncs the directory: after a
/// crash there is either the old content or the new.
pub fn replace(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<()> {
    write_beside(disk, path, ".tmp", content)
}

/// The same by way of a file whose name ends with that.
pub fn write_beside(disk: &dyn Disk, path: &Path, suffix: &str, content: &[u8]) -> Result<()> {
    let mut beside = path.as_os_str().to_owned();
    beside.push(suffix);
    let beside = PathBuf::from(beside);
    let written = write_whole(disk, &beside, content);
    if let Err(error) = written.and_then(|()| disk.rename(&beside, path)) {
        // On a full disk what was written of it would only take more room.
        let _ = disk.unlink(&beside);
        return Err(error);
    }
    match path.parent() {
        Some(parent) => disk.sync_directory(parent),
        None => Ok(()),
    }
}

/// Makes `path` hold exactly `content`, as long as the machine keeps its power: for what can be made
/// again.
pub fn note(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<()> {
    overwrite(disk, path, content).map(drop)
}

/// Overwrites and syncs a file without giving up its blocks.
pub(super) fn write_in_place(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<()> {
    note(disk, path, content)?;
    disk.sync(&disk.open(path, OpenMode::Write)?)
}

/// Makes `path` hold exactly `content`, without emptying it first.
fn overwrite(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<File> {
    let file = disk.open(path, OpenMode::Create)?;
    write_all_at(disk, &file, 0, content)?;
    // A cut is dear even where there is nothing to cut.
    if disk.info(&file)?.length > content.len() as u64 {
        disk.truncate(&file, content.len() as u64)?;
    }
    Ok(file)
}

/// Makes `path` hold exactly `content`, durable but for its name.
pub fn write_whole(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    disk.truncate(&file, 0)?;
    write_all_at(disk, &file, 0, content)?;
    disk.sync(&file)
}

/// Writes all of `bytes`, going on after short writes.
pub fn write_all_at(disk: &dyn Disk, file: &File, position: u64, bytes: &[u8]) -> Result<()> {
    crate::io::write_all_at(disk, file, position, bytes)
}

/// The whole content of a file that is expected to be small.
pub fn read_whole(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    read_open(disk, &file)
}

/// The same of an open file.
pub fn read_open(disk: &dyn Disk, file: &File) -> Result<Vec<u8>> {
    let length = disk.info(file)?.length;
    if length > WHOLE_FILE_BYTES_MAX {
        return Err(Error::new(
            ErrorKind::InvalidData,
            format!("{length} bytes are too many"),
        ));
    }
    let mut content = vec![0; length as usize];
    let mut done = 0;
    while done < content.len() {
        match disk.read_at(file, done as u64, &mut content[done..])? {
            0 => break,
            count => done += count,
        }
    }
    content.truncate(done);
    Ok(content)
}

/// The content, or `None` where there is no such file.
pub fn read_if_there(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>> {
    match read_whole(disk, path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// mkdir that is content with an existing directory.
pub fn make_directory(disk: &dyn Disk, path: &Path) -> Result<()> {
    match disk.create_directory(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Finds an offset by time: opens what the look-up names and lets it read.
pub fn look_up_time(
    disk: &dyn Disk,
    directory: &Path,
    lookup: &TimeLookup,
) -> Result<Option<TimeFound>> {
    let path = |kind| directory.join(log::file_name(lookup.segment, kind));
    let file = disk.open(&path(FileKind::Log), OpenMode::Read)?;
    let source = FileSource::new(disk, file)?;
    let (index, timeindex) = match lookup.wants_indexes() {
        true => (
            read_if_there(disk, &path(FileKind::Index))?,
            read_if_there(disk, &path(FileKind::TimeIndex))?,
        ),
        false => (None, None),
    };
    lookup.run(&source, index.as_deref(), timeindex.as_deref())
}

/// The same in a segment that is held open.
pub fn look_up_time_in(
    disk: &dyn Disk,
    held: &HeldSegment,
    lookup: &TimeLookup,
) -> Result<Option<TimeFound>> {
    let source = FileSource::new(disk, held.log.clone())?;
    lookup.run(&source, Some(&held.index), Some(&held.timeindex))
}

/// What a range, which begins with a whole batch, has for a consumer at `offset`.
pub fn waiting_at(disk: &dyn Disk, range: &FileRange, offset: Offset) -> Result<Option<Waiting>> {
    // The first headers usually tell, however large the first batch is.
    let mut start = [0; 4096];
    let start = &mut start[..range.length.min(4096) as usize];
    let found = Waiting::among(read_into(disk, &range.file, range.position, start)?, offset);
    match found {
        None => Ok(Waiting::among(&read_range(disk, range)?, offset)),
        found => Ok(found),
    }
}

/// Looks through a stretch of a segment for batches without records from `offset` on.
pub fn sift(disk: &dyn Disk, range: &FileRange, offset: Offset) -> Result<Sifted> {
    let source = FileSource::new(disk, range.file.clone())?;
    log::sift(&source, range.position, range.length, offset)
}

/// The batches that lie whole in a range, each with the bytes of its records. One that does not hold what
/// its CRC says, or cannot be inflated, ends the file as far as anybody knows.
pub fn read_batches(disk: &dyn Disk, range: &FileRange) -> Result<Vec<(Header, Vec<u8>)>> {
    let bytes = read_range(disk, range)?;
    batch::scan(&bytes)
        .map(|(position, header)| decode_batch(&header, &bytes[position..position + header.size()]))
        .map(|decoded| decoded.map(|(header, records)| (header, records.to_vec())))
        .collect()
}

/// The bytes of a range, as far as the file reaches.
pub(crate) fn read_range(disk: &dyn Disk, range: &FileRange) -> Result<Vec<u8>> {
    let mut bytes = vec![0; range.length as usize];
    let count = read_into(disk, &range.file, range.position, &mut bytes)?.len();
    bytes.truncate(count);
    Ok(bytes)
}

/// Fills the buffer from that position, as far as the file reaches.
pub(super) fn read_into<'a>(
    disk: &dyn Disk,
    file: &File,
    position: u64,
    buffer: &'a mut [u8],
) -> Result<&'a [u8]> {
    let mut count = 0;
    while count < buffer.len() {
        match disk.read_at(file, position + count as u64, &mut buffer[count..])? {
            0 => break,
            more => count += more,
        }
    }
    Ok(&buffer[..count])
}

/// Checks and inflates the whole batches at the start of `bytes`, until their records exceed `bytes_max`. A damaged batch
/// is an error only if it is the first, so it does not keep those before it from being read.
pub(crate) fn decode_batches(bytes: &[u8], bytes_max: usize) -> Result<Vec<(Header, Bytes)>> {
    let (mut batches, mut inflated) = (Vec::new(), 0);
    for (position, header) in batch::scan(bytes) {
        match decode_batch(&header, &bytes[position..position + header.size()]) {
            Ok((header, records)) => {
                inflated += records.len();
                batches.push((header, records));
            }
            Err(error) if batches.is_empty() => return Err(error),
            Err(_) => break,
        }
        if inflated > bytes_max {
            break;
        }
    }
    Ok(batches)
}

pub(crate) fn decode_batch(header: &Header, whole: &[u8]) -> Result<(Header, Bytes)> {
    let wrong = |fault: batch::Fault| Error::new(ErrorKind::InvalidData, fault.to_string());
    batch::verify(whole).map_err(wrong)?;
    Ok(inflate(header, whole).map_err(wrong)?.into_shared())
}

/// A file's bytes, for what reads logs.
pub struct FileSource<'a> {
    disk: &'a dyn Disk,
    file: File,
    info: FileInfo,
}

impl<'a> FileSource<'a> {
    /// Wraps an open file, whose length it takes now.
    pub fn new(disk: &'a dyn Disk, file: File) -> Result<Self> {
        let info = disk.info(&file)?;
        Ok(FileSource { disk, file, info })
    }

    pub(super) fn page_bytes(&self) -> u64 {
        self.file.page_bytes()
    }
}

impl log::Source for FileSource<'_> {
    fn length(&self) -> u64 {
        self.info.length
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> Result<usize> {
        self.disk.read_at(&self.file, position, into)
    }
}

#[cfg(test)]
mod tests {
    use super::decode_batches;
    use crate::batch::Builder;
    use crate::types::{LeaderEpoch, Offset, Timestamp};

    #[test]
    fn decoding_stops_at_the_limit_and_before_a_damaged_batch() {
        let mut bytes = Vec::new();
        for offset in 0..3 {
            let mut builder = Builder::new(Offset(offset), LeaderEpoch(0));
            builder.push(Timestamp(1), None, Some(&[7; 100][..]), &[]);
            bytes.extend(builder.finish());
        }
        let size = bytes.len() / 3;
        assert_eq!(decode_batches(&bytes, 150).unwrap().len(), 2);
        bytes[2 * size - 2] ^= 1;
        assert_eq!(decode_batches(&bytes, usize::MAX).unwrap().len(), 1);
        assert!(decode_batches(&bytes[size..], usize::MAX).is_err());
    }
}
