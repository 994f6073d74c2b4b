//! The file with which 0.1.6 notes that a log directory has a durable journal.

use super::listing::Listing;
use crate::io::Disk;
use crate::store::files;
use std::io::Result;

const HAS_JOURNAL: &str = "millstream.commits";

/// Precedes the removal of the journals, which 0.1.6 would otherwise miss after a rollback.
pub(super) fn forget_journal(disk: &dyn Disk, listing: &Listing) -> Result<()> {
    match listing.has_file(HAS_JOURNAL) {
        true => files::unlink_if_there(disk, &listing.log_dir.join(HAS_JOURNAL)),
        false => Ok(()),
    }
}
