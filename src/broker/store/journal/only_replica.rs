//! Opens an only replica that has lost or [unplaced](super::unplaced) records, so that it does not give their offsets to others.

use super::by_position::last_segment;
use super::ledger::{Ledger, name_of};
use super::unplaced::{Unplaced, adopt_all, read_entry};
use crate::batch::{self, Header};
use crate::io::Disk;
use crate::job::{Job, jobs};
use crate::log::{self, FileKind, PendingSkip};
use crate::sorted::SortedMap;
use crate::store::{LoadFault, LoadOnlyCopy, LogToLoad, OpenedLog, Remembered, Store, files};
use crate::types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp};
use millstream_remote::METADATA_TOPIC;
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;
use std::sync::Arc;

impl Store {
    /// Has the offsets of the records that the log has lost at its end skipped before the replica leads.
    pub(crate) fn skip_before_leading(&mut self) {
        self.log.pending_skip = PendingSkip::AfterComparison;
    }
}

jobs! {
    /// Opens an only replica that may have unplaced records. It takes those that continue it, and skips the offsets of the others.
    /// A tiered log skips them only if it `is_compared` with the remote tier, and otherwise has a [`PendingSkip`].
    /// The offsets before `lost_end` are skipped as well.
    LoadBesideUnplaced(disk, load: LogToLoad, is_tiered: bool, is_compared: bool, lost_end: Offset, id: PartitionId,
        ledgers: Vec<Arc<Ledger>>)
        in Bulk -> std::result::Result<OpenedLog, LoadFault>
    {
        let mut unplaced = Vec::from_iter(ledgers.iter().flat_map(|it| it.take_unplaced(id)));
        unplaced.retain(|it| !disk.list(&it.path).is_err_and(|error| error.kind() == ErrorKind::NotFound));
        let result = open_beside(disk, &load, is_tiered, is_compared, lost_end, &mut unplaced);
        if !result.as_ref().is_ok_and(|it| it.log.pending_skip == PendingSkip::None) {
            ledgers[0].note_unplaced(id, unplaced);
        }
        result
    }
}

fn open_beside(
    disk: &dyn Disk,
    load: &LogToLoad,
    is_tiered: bool,
    is_compared: bool,
    lost_end: Offset,
    unplaced: &mut Vec<Unplaced>,
) -> std::result::Result<OpenedLog, LoadFault> {
    let directory = &load.directory;
    let refuse = |what: &str, Unplaced { path, .. }: &Unplaced| {
        LoadFault::Io(Error::other(format!(
            "{} {what}, and its newest records are in {}: put the directory back, or remove those records with \
             `millstream log quarantine purge` to go on without them, which reuses their offsets",
            directory.display(),
            path.display()
        )))
    };
    // The leaders of tiered partitions write its lost records again, from the manifests in the store.
    let is_rebuilt = name_of(directory)
        .rsplit_once('-')
        .is_some_and(|(topic, _)| topic == METADATA_TOPIC);
    if let Some(first) = unplaced.first() {
        match last_segment(disk, directory) {
            // A stream begins only once its partition's directory is durable, so no power failure has taken it.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(refuse("is missing", first));
            }
            Ok(None) if !is_tiered && !is_rebuilt && load.remembered.recovery_point > Offset(0) => {
                return Err(refuse("has no segment", first));
            }
            _ => {}
        }
    }
    let open_from = |clean: bool, recovery_point: Offset| {
        let load = LogToLoad {
            directory: directory.clone(),
            config: load.config.clone(),
            remembered: Remembered {
                clean,
                recovery_point,
                ..load.remembered
            },
            ..*load
        };
        LoadOnlyCopy { load, is_tiered }.run(disk)
    };
    let open = |clean: bool| open_from(clean, load.remembered.recovery_point);
    let mut opened = open(load.remembered.clean)?;
    let used_end =
        |unplaced: &[Unplaced]| unplaced.iter().map(|it| it.end).fold(lost_end, Offset::max);
    if used_end(unplaced) <= opened.log.log_end() {
        return Ok(opened);
    }
    let is_entry = |it: &Unplaced| super::is_unplaced_entry(&name_of(&it.path));
    let (entries, journals): (Vec<_>, Vec<_>) = unplaced.drain(..).partition(is_entry);
    let (left, has_grown) = adopt_all(
        disk,
        entries.into_iter().map(|it| it.path).collect(),
        directory,
    );
    unplaced.extend(left.into_iter().chain(journals));
    if has_grown {
        opened = open(false)?;
    }
    let skipped = opened.log.log_end()..used_end(unplaced);
    if skipped.is_empty() {
        return Ok(opened);
    }
    if is_tiered && !is_compared {
        opened.log.pending_skip = PendingSkip::AfterComparison;
        return Ok(opened);
    }
    let bytes = filling(&opened, &skipped, markers(disk, unplaced, skipped.start))?;
    let (first, last) = (skipped.start, skipped.end.plus(-1));
    let active = opened.log.active_segment();
    if lost_end <= first {
        files::write_all_at(disk, &opened.active, active.size, &bytes)?;
        disk.sync(&opened.active)?;
        warn!(directory = %directory.display(), "offsets {first} to {last} are skipped, because their records are unplaced");
        return open(false);
    }
    // A lost segment had this name, so it takes the place of the filling when it is put back.
    let path = directory.join(log::file_name(first, FileKind::Log));
    files::replace(disk, &path, &bytes)?;
    warn!(
        "offsets {first} to {last} are skipped, because their records are lost. To restore them, stop the broker before \
         producers return, remove {}, and put the lost files back",
        path.display()
    );
    open_from(false, load.remembered.recovery_point.min(active.base))
}

/// The first marker of each producer in the entries, from that offset on. Without it, the producer's next transaction would
/// decide the outcome of the one that is open in the log.
fn markers(disk: &dyn Disk, unplaced: &[Unplaced], from: Offset) -> SortedMap<Offset, Vec<u8>> {
    let mut by_producer: SortedMap<ProducerId, (Offset, Vec<u8>)> = SortedMap::new();
    for Unplaced { path, .. } in unplaced {
        // The markers before any damage still count.
        let _ = read_entry(disk, path, &mut |span| {
            for (at, header) in
                batch::scan(span.bytes).filter(|(_, it)| it.is_control() && it.base_offset >= from)
            {
                if by_producer
                    .get(&header.producer_id)
                    .is_none_or(|(known, _)| header.base_offset < *known)
                {
                    by_producer.insert(
                        header.producer_id,
                        (
                            header.base_offset,
                            span.bytes[at..][..header.size()].to_vec(),
                        ),
                    );
                }
            }
            Ok(())
        });
    }
    by_producer.into_values().collect()
}

/// What fills these offsets at a log's end: the markers, and batches without records, as compaction leaves them. Unlike at a
/// gap, consumers reach the log end offset.
fn filling(
    opened: &OpenedLog,
    offsets: &Range<Offset>,
    markers: SortedMap<Offset, Vec<u8>>,
) -> Result<Vec<u8>> {
    let active = opened.log.active_segment();
    if offsets.end > active.base.plus(i32::MAX.into()) {
        let why = format!(
            "its unplaced records end at offset {}, too far ahead to skip: purge them",
            offsets.end
        );
        return Err(Error::new(ErrorKind::InvalidData, why));
    }
    let leader_epoch = opened.log.epochs().latest().unwrap_or(LeaderEpoch(0));
    let (mut bytes, mut next) = (Vec::new(), offsets.start);
    for (offset, mut marker) in markers {
        let header = Header::find(&marker).expect("it was scanned");
        if offset >= next {
            bytes.extend(empty_batch(next..offset, leader_epoch));
            marker[..batch::STAMP_BYTES].copy_from_slice(
                &Header {
                    leader_epoch,
                    ..header
                }
                .encode_stamp(),
            );
            bytes.extend(marker);
            next = header.next_offset();
        }
    }
    bytes.extend(empty_batch(next..offsets.end, leader_epoch));
    Ok(bytes)
}

/// Nothing if there are no offsets.
fn empty_batch(offsets: Range<Offset>, leader_epoch: LeaderEpoch) -> Vec<u8> {
    if offsets.is_empty() {
        return Vec::new();
    }
    batch::emptied(&Header {
        base_offset: offsets.start,
        length: 0,
        leader_epoch,
        magic: batch::MAGIC_V2,
        crc: 0,
        attributes: 0,
        last_offset_delta: (offsets.end.0 - offsets.start.0 - 1) as i32,
        base_timestamp: Timestamp::NONE,
        max_timestamp: Timestamp::NONE,
        producer_id: ProducerId(-1),
        producer_epoch: ProducerEpoch(-1),
        base_sequence: -1,
        record_count: 0,
    })
}
