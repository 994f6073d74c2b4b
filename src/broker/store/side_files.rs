//! Updates Millstream's own files after a broker that ignores them has used the log directory.
//!
//! Such a broker destroys the copy of each checkpoint that it writes (`checkpoints`). A crash or a clean-up can do that too,
//! so missing copies only prompt a comparison with Kafka's files. Besides the journals, the side files are:
//!
//! | File | After another broker |
//! |---|---|
//! | `millstream.segments` | Marked as outdated here |
//! | `millstream-log-start` | Advanced here to the start that the other broker has recorded |
//! | `millstream.aborts` | An entry applies only to a segment with the same offsets, size and leader epoch |
//! | `millstream.caught-up` | Still valid while the log reaches its offset |
//! | `millstream.moves` | Only breaks a tie between equal copies |
//! | `millstream.outdated` | Applies only while the live log has neither caught up nor got a newer leader epoch |
//! | `millstream.quorum` | Superseded by a newer `quorum-state` |
//! | `millstream.quorum.end` | Still valid: it is a lower bound for the journal of one member id |
//! | `*.remote-delete` | Names a deleted topic's id, and is dropped if the metadata has that id |
//! | `millstream.scrub` | Still valid: it only schedules the next scrub |
//! | `millstream.clock` | Still valid: that time counts as time in which the broker was stopped |
//! | `millstream.events` | Still valid: it only lacks the events of that time |
//! | `millstream.reserve` | Empty |

use super::checkpoints::StoredCheckpoint;
use super::start::AGREED_START;
use super::{caught_up, files, segment_list};
use crate::io::{Disk, OpenMode};
use crate::log::{self, EpochStart, Epochs, StartFile};
use crate::sorted::SortedMap;
use crate::types::Offset;
use std::io::Result;
use std::path::Path;

/// How often a log has moved between log directories, in decimal. After a crash between the last two renames of a move, it
/// tells the destination from the source.
const MOVES: &str = "millstream.moves";

/// With it, 0.1.6 vouches for a log in elections. A load removes it, so that it vouches for nothing after a rollback.
pub(super) const SYNCED: &str = "millstream.synced";

/// Whether a broker gives that name to a file in a partition's directory.
pub(super) fn is_log_file(name: &str) -> bool {
    let name = name.trim_end_matches(".tmp");
    let fixed = [
        files::PARTITION_METADATA,
        files::LEADER_EPOCHS,
        segment_list::FILE_NAME,
        log::abort_checksums::FILE_NAME,
        caught_up::FILE_NAME,
        SYNCED,
        AGREED_START,
        MOVES,
    ];
    log::parse_file_name(name).is_some() || fixed.contains(&name)
}

/// A file that is missing or damaged counts as no move.
pub(crate) fn move_count(disk: &dyn Disk, directory: &Path) -> Result<u64> {
    let file = files::read_if_there(disk, &directory.join(MOVES))?;
    let count = file.and_then(|text| str::from_utf8(&text).ok()?.trim().parse().ok());
    Ok(count.unwrap_or(0))
}

/// Gives a move's destination a higher count than its source has.
pub(super) fn count_move(disk: &dyn Disk, source: &Path, destination: &Path) -> Result<()> {
    let count = move_count(disk, source)?.saturating_add(1);
    files::write_whole(
        disk,
        &destination.join(MOVES),
        format!("{count}\n").as_bytes(),
    )
}

/// A file that is missing or damaged has no epochs.
pub(crate) fn read_epochs(disk: &dyn Disk, directory: &Path) -> Result<Epochs> {
    let file = files::read_if_there(disk, &directory.join(files::LEADER_EPOCHS))?;
    let epochs = file.and_then(|text| Epochs::parse(str::from_utf8(&text).ok()?));
    Ok(epochs.unwrap_or_default())
}

/// The latest log start offset that a partition's own files know of. Every broker trims the leader epochs when it deletes
/// records, but does not sync them.
pub(crate) fn witnessed_start(disk: &dyn Disk, directory: &Path) -> Result<Option<Offset>> {
    let epochs = read_epochs(disk, directory)?;
    let agreed = read_start_file(disk, directory)?;
    let by_epochs = epochs.entries().first().map(|it| it.start);
    Ok(by_epochs.max(agreed.map(|it| it.log_start)))
}

/// The partition's agreed start, unless its file is missing or damaged.
pub(crate) fn read_start_file(disk: &dyn Disk, directory: &Path) -> Result<Option<StartFile>> {
    let file = files::read_if_there(disk, &directory.join(AGREED_START))?;
    Ok(file.and_then(|file| StartFile::parse(&file)))
}

/// Must precede the repair of the `checkpoints`, which restores their copies. `log_starts` is the name of one of them.
pub(crate) fn reconcile(
    disk: &dyn Disk,
    log_dir: &Path,
    checkpoints: &[StoredCheckpoint],
    log_starts: &str,
) {
    let is_foreign = StoredCheckpoint::are_from_another_broker(checkpoints);
    if is_foreign {
        segment_list::mark_outdated(disk, log_dir);
    }
    // A broker that was killed may have written only this checkpoint.
    let rewritten = checkpoints
        .iter()
        .find(|it| it.has_name(log_starts) && it.lacks_copy())
        .filter(|it| is_foreign || it.was_replaced(disk));
    let mut starts = SortedMap::new();
    for ((topic, index), start) in rewritten.map(StoredCheckpoint::offsets).unwrap_or_default() {
        starts.insert(format!("{topic}-{index}"), start);
    }
    if is_foreign || !starts.is_empty() {
        adopt_log_starts(disk, log_dir, &starts, is_foreign);
    }
}

fn adopt_log_starts(
    disk: &dyn Disk,
    log_dir: &Path,
    starts: &SortedMap<String, Offset>,
    is_foreign: bool,
) {
    let mut replaced = Vec::new();
    for entry in disk.list(log_dir).unwrap_or_default() {
        let (directory, checkpointed) =
            (log_dir.join(&entry.name), starts.get(&entry.name).copied());
        let read = |name| files::read_whole(disk, &directory.join(name)).unwrap_or_default();
        let stored = StartFile::parse(&read(AGREED_START));
        if stored.is_none() && checkpointed.is_none() {
            continue;
        }
        let epochs = Epochs::parse(&String::from_utf8_lossy(&read(files::LEADER_EPOCHS)));
        let first_epoch = epochs.as_ref().and_then(|it| it.entries().first());
        if let Some(file) = adopted_start(stored.as_ref(), checkpointed, first_epoch, is_foreign) {
            let path = directory.join(AGREED_START);
            let written = files::note(disk, &path, &file.encode());
            // The loss of a new file only leaves remote records condemned, so it needs no sync.
            if stored.is_some() || written.is_err() {
                replaced.push((path, written));
            }
        }
    }
    for (path, written) in replaced {
        if let Err(error) = sync_or_remove(disk, &path, written) {
            warn!("failed to update {}: {error}", path.display());
        }
    }
}

/// An outdated file would bring deleted records back, while a log without one trusts its own start.
fn sync_or_remove(disk: &dyn Disk, path: &Path, written: Result<()>) -> Result<()> {
    let synced = written.and_then(|()| disk.sync(&disk.open(path, OpenMode::Write)?));
    synced.or_else(|_| {
        files::unlink_if_there(disk, path)?;
        files::sync_parent(disk, path)
    })
}

/// The file that replaces the `stored` one, if another broker has deleted records since that was written.
///
/// Every broker trims the leader epochs when it deletes records. If they begin exactly at the checkpointed start, that is no
/// damaged number, and the deletion gets its mark in the remote store.
fn adopted_start(
    stored: Option<&StartFile>,
    checkpointed: Option<Offset>,
    first_epoch: Option<&EpochStart>,
    is_foreign: bool,
) -> Option<StartFile> {
    let confirmed = first_epoch.filter(|it| Some(it.start) == checkpointed);
    let start = match confirmed {
        Some(first) => first.start,
        // A log that starts with its first segment has no entry in the checkpoint.
        None if is_foreign && stored.is_some() => checkpointed.or(first_epoch.map(|it| it.start))?,
        None => return None,
    };
    let deletion = confirmed.map(|it| (it.start, it.epoch));
    let deletion = deletion.or(stored.and_then(|it| it.unmarked_deletion));
    (start > stored.map_or(Offset(0), |it| it.log_start))
        .then(|| StartFile::agreed_at(start, deletion))
}
