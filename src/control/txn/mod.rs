//! The transaction coordinator (KIP-98, KIP-360, KIP-890), without I/O or clocks.
//!
//! Each partition of `__transaction_state` has a `Coordinator` for the transactional ids that hash to it.
//!
//! ```text
//! InitProducerId      AddPartitions        EndTxn, timeout, fencing       all markers written
//! ------------> Empty -----------> Ongoing -----------------------> Prepare ----------------> Complete
//!                                     ^------------------- AddPartitions ------------------------'
//! ```
//!
//! # Invariants
//!
//! - A change takes effect when its record is written. Replies and markers leave once that record and all earlier
//!   ones are committed, so nobody acts on a decision that a failover could take back.
//! - Nothing changes a prepared transaction except its completion. A new coordinator resends its markers.
//! - Clients never get epoch 32767: it is reserved for the markers that fence epoch 32766.
//! - Every call gets exactly one reply.
//!
//! # Differences from Apache Kafka 4.4
//!
//! - A call that needs a prepared transaction to complete is held briefly, instead of failing with
//!   CONCURRENT_TRANSACTIONS. Other calls get the answer that they would get after the completion.
//! - InitProducerId with a stale epoch does not abort the current producer's transaction.
//! - A transaction completes even if a partition has seen a newer producer epoch. Kafka leaves it prepared.

pub(crate) mod call;
mod coordinator;
mod records;
pub(crate) mod state;

pub use call::*;
pub use coordinator::{Config, Context, Coordinator, Markers, Step};
pub use state::{Outcome, Producer, State};

use crate::metadata::{Image, TRANSACTIONS_TOPIC_NAME, coordinator_in};
use crate::types::PartitionId;

/// The topic that holds the coordinators' state.
pub const TOPIC_NAME: &str = TRANSACTIONS_TOPIC_NAME;

/// The partition whose leader coordinates a transactional id, if the topic exists.
pub fn coordinator_partition(image: &Image, transactional_id: &str) -> Option<PartitionId> {
    coordinator_in(image.topic(TOPIC_NAME)?, transactional_id)
}

#[cfg(test)]
mod tests;
