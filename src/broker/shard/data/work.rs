//! An estimate of the work that a partition causes its shard, by which partitions move between shards.

use crate::limits::{REQUEST_BYTE_COST_NS, REQUEST_COST_NS};
use crate::metrics::Traffic;

/// Nanoseconds for appending or locating one record set: half of a request, whose other half is its connection's.
const RECORD_SET_NS: u64 = REQUEST_COST_NS as u64 / 2;
const BYTE_NS: u64 = REQUEST_BYTE_COST_NS as u64;

/// The work of clients follows from the partition's [`Traffic`], so that their requests count nothing twice.
#[derive(Default)]
pub(crate) struct Work {
    /// The estimate at the last sample, less the work for fetched records since then.
    sampled_ns: u64,
    /// All that a follower has appended.
    pub(crate) fetched_bytes: u64,
}

impl Work {
    /// A follower has appended a record set.
    pub(crate) fn add_fetched(&mut self, bytes: u64) {
        self.fetched_bytes += bytes;
        self.sampled_ns = self
            .sampled_ns
            .wrapping_sub(RECORD_SET_NS + bytes * BYTE_NS);
    }

    /// The nanoseconds since the last sample.
    pub(super) fn sample(&mut self, traffic: &Traffic) -> u64 {
        let record_sets_ns = (traffic.produces + traffic.fetches).wrapping_mul(RECORD_SET_NS);
        let total_ns = record_sets_ns.wrapping_add(traffic.bytes_in * BYTE_NS);
        total_ns.wrapping_sub(std::mem::replace(&mut self.sampled_ns, total_ns))
    }
}
