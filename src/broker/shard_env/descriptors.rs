//! How the limit of open files is divided between connections and closed segments.

#[derive(Clone, Copy)]
pub(crate) struct Descriptors {
    pub(crate) limit: usize,
    /// Each keeps a segment open.
    pub(crate) replicas: usize,
}

impl Descriptors {
    /// What the replicas leave.
    pub(crate) fn spare(self) -> usize {
        self.limit.saturating_sub(self.replicas)
    }

    /// The part of that which is kept from clients. No accepted connection takes its last half.
    pub(crate) fn reserve(self) -> usize {
        (self.limit / 4).min(self.spare() / 2)
    }

    /// How many closed segments may stay open. That leaves as much for rolls and for connections to other nodes.
    pub(crate) fn closed_segments_max(self) -> usize {
        self.reserve() / 4
    }
}
