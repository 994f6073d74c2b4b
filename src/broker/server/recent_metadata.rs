//! Reads the end of a controller's metadata log at start-up. Brokers compare their last batch with it, and continue
//! from there without a snapshot.

use crate::batch;
use crate::io::Disk;
use crate::limits;
use crate::log::{self, FileKind};
use crate::metadata::LogPosition;
use crate::store::{Store, files};
use bytes::Bytes;

/// The newest batches, oldest first, each with the position after it. Nothing before a gap or damage is included.
pub(super) fn recent_batches(disk: &dyn Disk, store: &Store) -> Vec<(LogPosition, Bytes)> {
    let segments: Vec<_> = store.log().segments().map(|segment| segment.base).collect();
    let mut recent = Vec::new();
    let (mut end, mut total) = (store.log().log_end(), 0);
    'segments: for base in segments.into_iter().rev() {
        let path = store.directory().join(log::file_name(base, FileKind::Log));
        let Ok(segment) = files::read_whole(disk, &path) else {
            break;
        };
        let starts: Vec<usize> = batch::scan(&segment).map(|(start, _)| start).collect();
        for start in starts.into_iter().rev() {
            let (_, header) = batch::scan(&segment[start..])
                .next()
                .expect("a batch starts there");
            let bytes = &segment[start..start + header.size()];
            if total > limits::PUBLISHED_METADATA_BYTES
                || header.next_offset() != end
                || batch::verify(bytes).is_err()
            {
                break 'segments;
            }
            let epoch = header.leader_epoch;
            recent.push((LogPosition { end, epoch }, Bytes::copy_from_slice(bytes)));
            end = header.base_offset;
            total += bytes.len();
        }
    }
    recent.reverse();
    recent
}
