//! The batches of a remote segment as a file for the verifier, which reads it almost sequentially.

use millstream::log::Source;
use millstream_remote::{Error, Manifest, RemoteStorage, SegmentMetadata};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Read};

/// Bytes of one download: a multiple of the chunks in which Aiven's plugin compresses by default.
const WINDOW_BYTES: u64 = 8 << 20;
/// The verifier returns to the start of a batch that may have begun in the previous window.
const WINDOWS_MAX: usize = 2;

pub(super) struct RemoteBatches<'a> {
    storage: &'a RemoteStorage,
    segment: &'a SegmentMetadata,
    manifest: &'a Manifest,
    /// The latest downloads by their positions, the newest first.
    windows: RefCell<VecDeque<(u64, Vec<u8>)>>,
}

impl<'a> RemoteBatches<'a> {
    pub(super) fn new(
        storage: &'a RemoteStorage,
        segment: &'a SegmentMetadata,
        manifest: &'a Manifest,
    ) -> RemoteBatches<'a> {
        RemoteBatches {
            storage,
            segment,
            manifest,
            windows: RefCell::default(),
        }
    }
}

/// The store's error behind a failed read.
pub(super) fn cause(error: io::Error) -> Error {
    error.downcast().unwrap_or_else(Error::local)
}

impl Source for RemoteBatches<'_> {
    fn length(&self) -> u64 {
        self.manifest.size()
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        let start = position - position % WINDOW_BYTES;
        let mut windows = self.windows.borrow_mut();
        let known = windows.iter().position(|(at, _)| *at == start);
        if known.is_none() {
            windows.truncate(WINDOWS_MAX - 1);
            let mut bytes = Vec::new();
            self.storage
                .fetch_range(
                    self.segment,
                    self.manifest,
                    start..start + WINDOW_BYTES,
                    &mut bytes,
                )
                .map_err(io::Error::other)?;
            windows.push_front((start, bytes));
        }
        let (_, bytes) = &windows[known.unwrap_or(0)];
        let mut rest = bytes.get((position - start) as usize..).unwrap_or_default();
        rest.read(into)
    }
}
