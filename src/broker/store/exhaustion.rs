//! The errors of a machine that has run out of disk space or file descriptors.

use std::io::Error;

/// errno(3): the machine has no more files to open.
const ENFILE: i32 = 23;
/// The process may open no more files.
pub const EMFILE: i32 = 24;
/// There is no room on the disk, or no inode.
const ENOSPC: i32 = 28;
/// The user's quota is used up.
const EDQUOT: i32 = 122;

/// The system's words, and what to do.
pub fn advice(error: &Error) -> String {
    let advice = match error.raw_os_error() {
        Some(EMFILE) => "raise the limit of open files (ulimit -n, LimitNOFILE= of a systemd unit)",
        Some(ENFILE) => "raise fs.file-max (sysctl)",
        Some(ENOSPC) => "make room, of blocks or of inodes (df -h, df -i)",
        Some(EDQUOT) => "raise the quota of the user that runs the broker",
        _ => return error.to_string(),
    };
    format!("{error}: {advice}")
}

/// Whether something could not be made or opened because there was no room for it: on the disk, or among
/// the open files.
pub fn is_for_want_of_room(error: &Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(EMFILE | ENFILE | ENOSPC | EDQUOT)
    )
}
