//! What opening a log can find wrong with its files, in words for the operator.

use super::names::FileKind;
use crate::batch::Header;
use crate::types::Offset;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

/// What a replica lacks after its log was opened.
#[derive(Clone, Default, Debug)]
pub(crate) struct Damage {
    /// Where the records are that recovery has truncated.
    pub(crate) quarantine_entry: Option<PathBuf>,
    /// Where the synced, committed records ended by the checkpoints, if recovery has truncated some of them.
    pub(crate) synced_end: Option<Offset>,
    /// A truncation has met damage before its offset, so the log ends earlier than was asked for.
    pub(crate) is_cut_short: bool,
    /// The offsets of lost segments.
    pub(crate) gaps: Vec<super::Corruption>,
    /// The same for a sole replica, which has nowhere to copy them from.
    pub(crate) lost: Vec<Range<Offset>>,
    /// The log was opened as if the files had these.
    pub(crate) headers: Vec<RestoredHeader>,
    /// Corrupt batches in the order of their discovery, which have to leave the files before the log is opened again.
    pub(crate) to_remove: Vec<super::Corruption>,
    /// Where corrupt ranges began before the log was reopened.
    pub(crate) formerly_corrupt: Vec<Offset>,
}

/// The true header of a batch in which a bit outside the CRC has flipped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestoredHeader {
    pub(crate) segment: Offset,
    pub(crate) position: u64,
    pub(crate) header: Header,
}

/// Something that was not as it should be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Found {
    /// The log is cut: what follows is not a whole and right batch.
    Cut {
        /// The segment.
        segment: Offset,
        /// Where in its file.
        position: u64,
        /// Bytes that go.
        bytes: u64,
        /// What is wrong there.
        fault: Fault,
        /// It lies below the recovery point: not a torn write, but damage to what was durable.
        durable: bool,
    },
    /// Segments behind the cut go.
    Dropped {
        /// How many.
        segments: usize,
        /// Their bytes.
        bytes: u64,
    },
    /// A sealed segment, or a batch of a log's only replica, is damaged. It is kept as it is.
    Damaged {
        /// The segment.
        segment: Offset,
        /// Where in its file.
        position: u64,
        /// What is wrong there.
        fault: Fault,
    },
    /// An index was missing or could not be one; it is built anew.
    Index {
        /// The segment.
        segment: Offset,
        /// Which.
        kind: FileKind,
    },
    /// A producer snapshot is damaged; an older one is used.
    Snapshot(Offset),
    /// `leader-epoch-checkpoint` is missing, damaged or older than the batches; it is built anew.
    Epochs,
    /// The whole log lies below its start: it begins anew there.
    BelowLogStart(Offset),
}

/// What is wrong where a batch should begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// No header, or its length reaches beyond the file: a torn write, zeros, something else.
    NotWhole,
    /// Its bytes are not those that were written.
    Crc,
    /// Its offsets do not follow the ones before, or do not belong into the segment: they may be those of
    /// the next.
    Offsets,
    /// The same of a batch that is sound otherwise and of a kind that old brokers have written so: a message
    /// of format 0 or 1, or one too far behind the segment's base for its index.
    OldOffsets,
    /// A sound batch of a format that is not known yet.
    Format(i8),
    /// The file ends, before the offset at which the next segment begins.
    EndLost,
    /// Nothing: the log is to be cut there.
    GivenUp,
}

impl Fault {
    /// Whether what is there may be valid: it is not to be cut away.
    pub(super) fn may_be_valid(self) -> bool {
        matches!(self, Fault::OldOffsets | Fault::Format(_))
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let log = |base: &Offset| super::file_name(*base, FileKind::Log);
        match self {
            Found::Cut {
                segment,
                position,
                bytes,
                fault,
                durable,
            } => {
                let durable = match durable {
                    true => ", below the recovery point: the disk has damaged it",
                    false => "",
                };
                let log = log(segment);
                write!(
                    f,
                    "{log} cut at {position}: {fault}, {bytes} bytes go{durable}"
                )
            }
            Found::Dropped { segments, bytes } => {
                write!(f, "{segments} segments behind the cut go, {bytes} bytes")
            }
            Found::Damaged {
                segment,
                position,
                fault,
            } => write!(f, "{} is damaged at {position}: {fault}", log(segment)),
            Found::Index { segment, kind } => {
                let name = super::file_name(*segment, *kind);
                write!(f, "{name} is missing or damaged and was built anew")
            }
            Found::Snapshot(offset) => {
                let name = super::file_name(*offset, FileKind::Snapshot);
                write!(f, "{name} is damaged and goes")
            }
            Found::Epochs => {
                write!(
                    f,
                    "leader-epoch-checkpoint is missing or damaged and was built anew"
                )
            }
            Found::BelowLogStart(start) => {
                write!(
                    f,
                    "all records lie below the log's start and go; it begins at {start}"
                )
            }
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::NotWhole => write!(f, "there is no whole batch"),
            Fault::Crc => write!(f, "the CRC does not match"),
            Fault::Offsets => write!(f, "the offsets do not follow"),
            Fault::OldOffsets => write!(
                f,
                "a sound batch of an old broker has offsets that do not follow"
            ),
            Fault::EndLost => write!(f, "its end has not reached the disk"),
            Fault::GivenUp => write!(f, "the leader does not have what follows"),
            Fault::Format(format) => write!(f, "a sound batch has the unknown format {format}"),
        }
    }
}
