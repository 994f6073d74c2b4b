//! An operation that may wait: the owner of every descriptor, buffer and vector that the system may still touch.

use super::socket_poll::Watched;
use crate::io::{DurableWrite, File, FileRange, Pieces, Pipe, Socket, Token};
use crate::limits::COLD_READ_BYTES_MAX;
use bytes::BytesMut;
use std::io::Result;

/// One operation in a back end.
pub(super) enum InFlight {
    /// Waits until the listener has a connection.
    Accept { token: Token, listener: Socket },
    /// Waits for a socket.
    Poll(Watched),
    /// WRITEV of `vectors`, which point into `pieces`.
    Append {
        token: Token,
        file: File,
        position: u64,
        pieces: Pieces,
        vectors: Vec<libc::iovec>,
        /// When it was submitted first.
        began_ns: u64,
    },
    /// WRITE with RWF_DSYNC of the buffer, after the `already` bytes of short writes.
    DurableWrite {
        token: Token,
        write: DurableWrite,
        already: usize,
    },
    /// READ into the spare capacity of `buffer`, after `already` bytes were read directly.
    Read {
        token: Token,
        file: File,
        position: u64,
        length: usize,
        buffer: BytesMut,
        already: usize,
    },
    /// SPLICE of the first [`fill_bytes`] of a range into an empty pipe.
    Fill {
        token: Token,
        range: FileRange,
        pipe: Pipe,
    },
}

impl InFlight {
    /// The [`File::log_dir`] of its file.
    #[inline]
    pub(super) fn log_dir(&self) -> Option<usize> {
        match self {
            InFlight::Append { file, .. } | InFlight::Read { file, .. } => file.log_dir(),
            InFlight::DurableWrite { write, .. } => write.file.log_dir(),
            InFlight::Fill { range, .. } => range.file.log_dir(),
            InFlight::Accept { .. } | InFlight::Poll(_) => None,
        }
    }
}

/// An operation with the bytes that it has moved, or its error.
pub(super) type Finished = (InFlight, Result<usize>);

/// How much of a range one fill moves at most.
pub(super) fn fill_bytes(range: &FileRange) -> usize {
    range.length.min(COLD_READ_BYTES_MAX as u64) as usize
}
