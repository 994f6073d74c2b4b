//! Tells the errors of a failed disk from those of one operation.

use super::files::NotSynced;
use crate::io::{Disk, OpenMode};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::{error, fmt};

/// EIO, ENODATA (a medium error), EBADMSG and EUCLEAN (a checksum or structure of the file system is wrong) and ESTALE.
const DISK_ERRORS: [i32; 5] = [5, 61, 74, 117, 116];

/// The file that shows whether a log directory takes new files. Kafka ignores it if a crash leaves it behind.
const PROBE: &str = ".millstream.probe";

/// No file can be created in the log directory.
#[derive(Debug)]
struct Unwritable(io::Error);

impl fmt::Display for Unwritable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the log directory takes no new file: {}", self.0)
    }
}

impl error::Error for Unwritable {}

/// Explains why `path`, an entry of a log directory, could not be written. The error becomes one of the disk if that
/// directory is gone or refuses other files too.
pub(super) fn check_log_dir(disk: &dyn Disk, path: &Path, error: io::Error) -> io::Error {
    let is_refusal = |error: &io::Error| {
        matches!(
            error.kind(),
            ErrorKind::PermissionDenied | ErrorKind::NotADirectory | ErrorKind::NotFound
        )
    };
    if !is_refusal(&error) {
        return error;
    }
    let probe = path.with_file_name(PROBE);
    match disk.open(&probe, OpenMode::Create) {
        Ok(_) => drop(disk.unlink(&probe)),
        Err(refusal) if is_refusal(&refusal) => return io::Error::other(Unwritable(refusal)),
        Err(_) => {}
    }
    error
}

/// The error for a log directory whose path leads elsewhere now.
pub(super) fn log_dir_gone() -> io::Error {
    io::Error::other(Unwritable(io::Error::other(
        "it was removed, renamed or unmounted",
    )))
}

/// Whether [`check_log_dir`] has found the log directory to be at fault.
pub(crate) fn is_log_dir_unwritable(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<Unwritable>())
}

/// Whether an error speaks of the disk and not of this one operation: what it has of other files is
/// not to be trusted either.
pub(crate) fn is_of_the_disk(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<NotSynced>())
        || is_log_dir_unwritable(error)
        || error.kind() == ErrorKind::ReadOnlyFilesystem
        || error
            .raw_os_error()
            .is_some_and(|code| DISK_ERRORS.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrupt_file_system_is_a_failed_disk_and_a_full_one_is_not() {
        let is_failed = |code| is_of_the_disk(&io::Error::from_raw_os_error(code));
        assert_eq!([5, 61, 74, 116, 117].map(is_failed), [true; 5]);
        // ENOSPC, EDQUOT, EMFILE
        assert_eq!([28, 122, 24].map(is_failed), [false; 3]);
    }
}
