//! A mirror's decisions on group offsets, topic settings, ACLs and cutovers, without I/O, threads or clocks. The service
//! runs them against two clusters, and the simulation against a model of both.
//!
//! They are made from what both clusters hold, including the mirror's [`ledger`], and keep three rules:
//!
//! - No group skips a record, even with `auto.offset.reset=latest`.
//! - A refused or interrupted command changes nothing that deletes.
//! - Nothing is removed that the mirror did not create.

#![allow(missing_docs, reason = "public only for the simulation")]

pub mod acls;
pub mod cutover;
pub mod ledger;
pub mod offsets;
pub mod settings;

use crate::Result;
use ledger::Changes;
use millstream_client::internal::{CommittedOffset, Part};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A group's committed offsets.
pub type Positions = BTreeMap<Part, CommittedOffset>;

/// The source's selected groups that have offsets in mirrored partitions.
#[derive(Clone, Default, Debug)]
pub struct Snapshot {
    pub groups: BTreeMap<String, SourceGroup>,
    /// Why some groups may be missing.
    pub errors: Vec<String>,
}

#[derive(Clone, Default, Debug)]
pub struct SourceGroup {
    pub is_share: bool,
    pub has_members: bool,
    /// Its consumers join it, instead of assigning partitions themselves.
    pub was_joined: bool,
    pub positions: Positions,
}

/// A group of this cluster.
#[derive(Clone, Default, Debug)]
pub struct LocalGroup {
    pub is_share: bool,
    pub members: Members,
    /// It is known that no consumer has joined it here.
    pub was_never_joined: bool,
    pub positions: Positions,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub enum Members {
    #[default]
    None,
    /// They consume only these topics.
    Subscribed(BTreeSet<String>),
    /// They may consume any topic.
    Unknown,
}

impl Members {
    pub fn may_consume(&self, topic: &str) -> bool {
        match self {
            Members::None => false,
            Members::Subscribed(topics) => topics.contains(topic),
            Members::Unknown => true,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    Source,
    Local,
}

/// An offset of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bound {
    Start,
    LastStable,
    HighWatermark,
}

/// What its leader reports of a mirrored partition.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// Its log has been compared with the source's, and it is fetching.
    pub is_copying: bool,
    /// It has stopped because the source has deleted its next records.
    pub has_gap: bool,
    /// When the source last had nothing that the copy lacks.
    pub complete_ms: Option<i64>,
}

/// Both clusters of a mirror. Either may change between two calls, and a call that fails may have taken effect.
pub trait Clusters {
    /// A monotonic time.
    fn now_ms(&self) -> i64;

    /// The partitions that both clusters have, sorted.
    fn partitions(&self) -> Vec<Part>;

    /// A selected partition that has yet to be created here.
    fn missing_partition(&self) -> Option<Part>;

    /// The result of [`ledger::Ledger::superseded_offsets`].
    fn superseded_offsets(&self) -> (BTreeSet<String>, Changes);

    /// Partitions whose leader does not respond are left out.
    fn list_offsets(&mut self, side: Side, bound: Bound, parts: &[Part]) -> BTreeMap<Part, i64>;

    fn progress(&mut self) -> Result<BTreeMap<Part, Progress>>;

    /// Gives the leaders time for a fetch, and reads the source's metadata again.
    fn await_fetch(&mut self) -> Result<()>;

    /// Whether there is evidence that the source's compaction has left no batch at these offsets.
    fn is_compacted_away(&mut self, part: &Part, offsets: Range<i64>) -> Result<bool>;

    /// Whether an operator has accepted that the source has deleted the records from this offset on.
    fn is_skip_accepted(&self, part: &Part, offset: i64) -> bool;

    /// With `is_final`, an offset that an open transaction is about to change is an error.
    fn source_groups(&mut self, is_final: bool) -> Snapshot;

    /// The state of each of the snapshot's groups in this cluster.
    fn local_groups(&mut self, snapshot: &Snapshot)
    -> Result<BTreeMap<String, Result<LocalGroup>>>;

    fn commit(&mut self, id: &str, group: &LocalGroup, positions: &Positions) -> Result<()>;

    /// Changes the mirror's settings.
    fn store(&mut self, changes: &Changes) -> Result<()>;
}
