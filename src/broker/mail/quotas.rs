//! What is charged to quotas.

use crate::metadata::QuotaOwner;

/// What is counted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Resource {
    /// Bytes of produce requests.
    Produced,
    /// Bytes of fetch responses.
    Fetched,
    /// Percent of one thread's time.
    Time,
}

/// What a request has used of one resource.
#[derive(Clone, PartialEq, Debug)]
pub struct Debit {
    /// Of what.
    pub resource: Resource,
    /// Whose quota it is.
    pub owner: QuotaOwner,
    /// How much.
    pub amount: f64,
    /// The quota, per second.
    pub bound: f64,
    /// Whether it is not used after all if the client has to be held back: a fetch that is, brings
    /// nothing.
    pub only_if_free: bool,
}

/// Which way records of throttled partitions go.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Way {
    /// To followers.
    Out,
    /// From leaders.
    In,
}
