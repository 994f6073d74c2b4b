//! A request that a connection has brought for the broker's mirror service.

use crate::types::{Offset, PartitionId};
use std::fmt;

/// The document of a CallMirrors request, which may hold secrets.
pub(crate) struct MirrorRequest {
    pub(crate) document: Vec<u8>,
    /// Whether its user has AlterConfigs on the cluster.
    pub(crate) may_alter: bool,
}

impl fmt::Debug for MirrorRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MirrorRequest({} bytes)", self.document.len())
    }
}

/// The read of one record, for the comparison of a mirrored partition with its source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordRead {
    pub(crate) partition: PartitionId,
    pub(crate) offset: Offset,
    /// The number of the comparison.
    pub(crate) attempt: u64,
    pub(crate) is_of_source: bool,
}
