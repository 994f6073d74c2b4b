//! When a replica of a compacted partition last had all committed records.
//!
//! Compaction keeps a tombstone for `delete.retention.ms` after its commit, so a replica that was caught up more recently
//! cannot have missed one. Record timestamps do not tell, because producers choose them, and neither do file times, which
//! a restore from a backup renews. So the time is in a file of its own: `MILLISECONDS HIGH_WATERMARK CRC`.
//!
//! The file is not synced, and is renewed only now and then. An old or lost one can only cause a needless copy of the log.

use super::{Background, Store, files, jobs};
use crate::batch::crc32c;
use crate::io::Disk;
use crate::job::Operations;
use crate::types::{Now, Offset, Timestamp};
use std::path::Path;

pub(super) const FILE_NAME: &str = "millstream.caught-up";

/// The file is renewed so many times within `delete.retention.ms`, but not more often than once a minute.
const RENEWALS: i64 = 8;
const RENEWAL_MS_MIN: i64 = 60_000;

impl Store {
    /// The high watermark has just advanced, and the log has all records before the leader's.
    #[inline(never)]
    pub(crate) fn note_caught_up(
        &mut self,
        delete_retention_ms: i64,
        now: Now,
        out: &mut Operations,
    ) {
        let renewal_ms = (delete_retention_ms / RENEWALS).max(RENEWAL_MS_MIN);
        if self.was_caught_up_within(renewal_ms, now)
            || self.is_shut()
            || self.in_flight.has(|it| matches!(it, Background::CaughtUp))
        {
            return;
        }
        let high_watermark = self.log.high_watermark();
        self.log.caught_up = Some((now.wall, high_watermark));
        let job = jobs::Note {
            path: self.directory.join(FILE_NAME),
            content: encode(now.wall, high_watermark).into_bytes(),
        };
        self.in_flight.submit(Background::CaughtUp, job, out);
    }

    /// Whether the log still has the records with which it was caught up less than `ms` ago.
    pub(super) fn was_caught_up_within(&self, ms: i64, now: Now) -> bool {
        self.log.caught_up.is_some_and(|(time, high_watermark)| {
            (0..ms).contains(&now.wall.0.saturating_sub(time.0))
                && high_watermark <= self.log.log_end()
        })
    }
}

/// A file that is damaged or cannot be read counts as missing.
pub(super) fn read(disk: &dyn Disk, directory: &Path) -> Option<(Timestamp, Offset)> {
    let text = String::from_utf8(files::read_whole(disk, &directory.join(FILE_NAME)).ok()?).ok()?;
    let mut numbers = text.split(' ').map(|number| number.parse().ok());
    let (time, high_watermark) = (Timestamp(numbers.next()??), Offset(numbers.next()??));
    (text == encode(time, high_watermark)).then_some((time, high_watermark))
}

fn encode(time: Timestamp, high_watermark: Offset) -> String {
    let numbers = format!("{} {}", time.0, high_watermark.0);
    format!("{numbers} {:08x}\n", crc32c(numbers.as_bytes()))
}
