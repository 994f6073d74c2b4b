//! Tells the errors of a failed disk from those of one operation.

use super::files::NotSynced;
use std::io;

/// EIO, ENODATA (a medium error), EBADMSG and EUCLEAN (a checksum or structure of the file system is wrong) and ESTALE.
const DISK_ERRORS: [i32; 5] = [5, 61, 74, 117, 116];

/// Whether an error speaks of the disk and not of this one operation: what it has of other files is
/// not to be trusted either.
pub(crate) fn is_of_the_disk(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<NotSynced>())
        || error.kind() == io::ErrorKind::ReadOnlyFilesystem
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
