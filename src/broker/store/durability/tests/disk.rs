//! What a power failure leaves of one log, by the weakest promises of a disk. It knows nothing of `Durability`.
//!
//! A job has no effect until it has succeeded. A sync covers the bytes that its file had when it began, and those of an
//! earlier process only if it has written them again. A segment whose name, or whose directory's, was never synced is lost. A journal entry is
//! replayed only while its stream is open.

use super::RECORD_BYTES;
use crate::store::journal::StreamKey;
use crate::types::Offset;
use std::ops::Range;

#[derive(Clone, Debug)]
pub(super) struct Disk {
    is_directory_named: bool,
    segments: Vec<Segment>,
    streams: Vec<(StreamKey, Offset)>,
    /// The journal, oldest entry first.
    entries: Vec<Entry>,
}

#[derive(Clone, Default, Debug)]
struct Segment {
    base: Offset,
    size: u64,
    synced: u64,
    /// So many bytes at the start may be clean in the page cache without being on the disk.
    inherited: u64,
    is_named: bool,
    has_indexes: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    stream: StreamKey,
    segment: Offset,
    bytes: Range<u64>,
    is_in_old_half: bool,
}

#[derive(Clone, Debug)]
pub(super) struct FileSync {
    segment: Offset,
    size: u64,
    rewritten: Range<u64>,
}

/// What a job does to the disk.
#[derive(Clone, Debug)]
pub(super) enum Write {
    Seal {
        sync: FileSync,
    },
    Flush {
        sync: FileSync,
        with_names: bool,
    },
    Checkpoint {
        sync: FileSync,
        end: Option<StreamKey>,
    },
    Stream {
        stream: StreamKey,
        segment: Offset,
        with_names: bool,
    },
    Entry {
        stream: StreamKey,
        segment: Offset,
        bytes: Range<u64>,
    },
}

impl Write {
    fn synced_segment(&self) -> Option<Offset> {
        match self {
            Write::Seal { sync } | Write::Flush { sync, .. } | Write::Checkpoint { sync, .. } => {
                Some(sync.segment)
            }
            Write::Stream { .. } | Write::Entry { .. } => None,
        }
    }
}

impl Disk {
    pub(super) fn new(inherited: u64) -> Disk {
        let segment = Segment {
            size: inherited,
            inherited,
            ..Segment::default()
        };
        Disk {
            is_directory_named: false,
            segments: vec![segment],
            streams: Vec::new(),
            entries: Vec::new(),
        }
    }

    pub(super) fn append(&mut self, bytes: u64) {
        self.segments.last_mut().unwrap().size += bytes;
    }

    pub(super) fn roll(&mut self, base: Offset) {
        self.segments.push(Segment {
            base,
            ..Segment::default()
        });
    }

    pub(super) fn begin_sync(&mut self, segment: Offset, rewritten: Range<u64>) -> FileSync {
        FileSync {
            segment,
            size: self.segment(segment).size,
            rewritten,
        }
    }

    /// Panics if a job must not begin now.
    pub(super) fn check_start(&self, write: &Write, in_flight: &[&Write]) {
        let Some(segment) = write.synced_segment() else {
            return;
        };
        let has_stream = self
            .streams
            .iter()
            .any(|(_, journaled)| *journaled == segment);
        let is_beginning_stream = in_flight.iter().any(
            |it| matches!(it, Write::Stream { segment: journaled, .. } if *journaled == segment),
        );
        assert!(
            !(matches!(write, Write::Seal { .. }) && (has_stream || is_beginning_stream)),
            "a segment with a stream is sealed"
        );
        let is_syncing = in_flight
            .iter()
            .any(|it| it.synced_segment() == Some(segment));
        assert!(
            !(has_stream && is_syncing),
            "syncs of a segment with a stream overlap"
        );
    }

    pub(super) fn apply(&mut self, write: Write) {
        self.is_directory_named |= matches!(
            write,
            Write::Seal { .. }
                | Write::Flush {
                    with_names: true,
                    ..
                }
                | Write::Stream {
                    with_names: true,
                    ..
                }
        );
        match write {
            Write::Seal { sync } => {
                let segment = self.sync(sync);
                (segment.is_named, segment.has_indexes) = (true, true);
            }
            Write::Flush { sync, with_names } => self.sync(sync).is_named |= with_names,
            Write::Checkpoint { sync, end } => {
                self.sync(sync);
                self.streams.retain(|(stream, _)| Some(*stream) != end);
            }
            Write::Stream {
                stream, segment, ..
            } => {
                self.segment(segment).is_named = true;
                self.streams.push((stream, segment));
            }
            Write::Entry {
                stream,
                segment,
                bytes,
            } => self.entries.push(Entry {
                stream,
                segment,
                bytes,
                is_in_old_half: false,
            }),
        }
    }

    fn sync(&mut self, sync: FileSync) -> &mut Segment {
        let segment = self.segment(sync.segment);
        if sync.rewritten.start == 0 && sync.rewritten.end >= segment.inherited {
            segment.inherited = 0;
        }
        segment.synced = segment.synced.max(sync.size);
        segment
    }

    fn segment(&mut self, base: Offset) -> &mut Segment {
        self.segments.iter_mut().find(|it| it.base == base).unwrap()
    }

    pub(super) fn switch_halves(&mut self) {
        for entry in &mut self.entries {
            entry.is_in_old_half = true;
        }
    }

    pub(super) fn overwrite_old_half(&mut self) {
        self.entries.retain(|entry| !entry.is_in_old_half);
    }

    /// The end of the first closed segment that lacks its indexes.
    pub(super) fn first_unsealed_end(&self) -> Option<Offset> {
        let unsealed = self.segments.windows(2).find(|pair| !pair[0].has_indexes);
        unsealed.map(|pair| pair[1].base)
    }

    /// The first offset that is missing after a power failure and a replay of the journal.
    pub(super) fn surviving_end(&self) -> Offset {
        let mut end = Offset(0);
        for segment in &self.segments {
            let bytes = self.surviving_bytes(segment);
            end = segment.base.plus((bytes / RECORD_BYTES) as i64);
            if bytes < segment.size {
                break;
            }
        }
        end
    }

    fn surviving_bytes(&self, segment: &Segment) -> u64 {
        if !self.is_directory_named || !segment.is_named || segment.inherited > 0 {
            return 0;
        }
        let replayed = self.entries.iter().filter(|entry| {
            entry.segment == segment.base && self.streams.contains(&(entry.stream, entry.segment))
        });
        replayed.fold(segment.synced, |bytes, entry| {
            match entry.bytes.start <= bytes {
                true => bytes.max(entry.bytes.end),
                false => bytes,
            }
        })
    }
}
