//! Everything about mirrors but the copying of batches, which the leaders' shards do.
//!
//! ```text
//! service        a broker's threads: one for its calls, one for each mirror that it coordinates, one for each job
//! protocol       the documents of CallMirrors
//! status         the reports of all brokers, put together
//! cluster        a client of either cluster, by partition
//! link           both clusters of one mirror
//! reconcile      the decisions on offsets, settings, ACLs and cutovers, without I/O
//! requests       what those decisions read and change, on a link
//! timer          when periodic work is due
//! topics         new topics, partitions and settings follow
//! log_starts     so do deletions of records
//! offsets        and the offsets of groups
//! txn_offsets    the offsets of groups that have members here
//! share_groups   the settings of share groups
//! acls           and ACLs
//! realign        a copy that differs from its source is cut back: failback, and `mirror accept`
//! diverged       the records that such a cut removes are saved in a topic
//! compare        whether two logs have the same records, without I/O
//! verify         the same for the partitions of a mirror
//! promote        a planned move
//! transactions   what a failover does with transactions, without I/O
//! schema_ids     the ids that a registry must not give out after a move
//! failover       an unplanned move
//! cutover        the steps that both moves share
//! ```
//!
//! The service is a Kafka client of its own cluster too. All that must survive it is in settings, so any broker can take
//! over at any time, and every step can be repeated.

mod acls;
mod cluster;
mod compare;
mod cutover;
mod diverged;
mod failover;
mod link;
mod log_starts;
mod offsets;
mod promote;
mod protocol;
mod realign;
pub mod reconcile;
mod requests;
mod schema_ids;
mod service;
mod share_groups;
mod status;
mod timer;
mod topics;
mod transactions;
mod txn_offsets;
mod verify;

pub use cutover::{raise_producer_ids, remove, reopen, set_mirror, set_topic};
pub use failover::{FailedOver, LastRecord, fail_over};
pub use link::whole_names;
pub use protocol::{Job, JobStatus, Outcome, Task, TopicStatus};
pub use realign::{accept, await_copying};
pub use service::start;
pub use status::{MirrorStatus, Report, Statuses, broker_status, statuses};
pub use transactions::{Doubt, Ending, MARGIN_MS, Place};

/// An error is one line for an operator.
pub type Result<T> = std::result::Result<T, String>;

/// `topic-partition`.
fn label((topic, index): &millstream_client::internal::Part) -> String {
    format!("{topic}-{index}")
}
