//! What is known to be damaged in a replica's log, and what is done about it next. `shard/integrity` runs the repairs.
//!
//! | File | Decides |
//! |---|---|
//! | `ranges` | Which ranges are corrupt or missing |
//! | `gaps` | When the other replicas have been asked enough about missing offsets |
//! | `patch` | What another replica's records repair |
//! | `excision` | When corrupt ranges without another copy may be given up |
//! | `reads` | Whether a read is served, verified first or refused |
//! | `removed` | When the directory of an open log is searched for removed segments |
//! | `segment_list` | Which segments a log has lost while it was closed |
//! | `suspects` | Which reads are verified afterwards |
//!
//! A store holds its log's [`DamagedRanges`], so that they end with the files that they describe.

mod excision;
mod gaps;
mod patch;
mod ranges;
mod reads;
mod removed;
mod segment_list;
mod silence;
mod suspects;

pub(crate) use excision::RemoteSearch;
pub(crate) use gaps::GapVerdict;
pub(crate) use patch::Patch;
pub(crate) use ranges::{DamagedRanges, Integrity, Repairs};
pub(crate) use reads::{Admission, Read, Reader};
pub(crate) use removed::FileCheck;
pub(crate) use segment_list::{Difference, SegmentList};
pub(crate) use suspects::{Suspect, Suspects};
