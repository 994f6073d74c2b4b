//! Kafka's formats, and the words and bounds that all of Millstream shares.
//!
//! Nothing here knows a socket, a file or a clock. The broker's library re-exports these modules, so they are
//! `millstream::wire` and so on everywhere else.

pub mod batch;
mod cold;
mod lag;
pub mod limits;
mod quorum_figures;
pub mod sorted;
pub mod types;
pub mod wire;

/// For the other libraries of the workspace. They do not re-export this module, which is unstable.
#[doc(hidden)]
pub mod internal {
    pub use crate::batch::budget::WhenSpent;
    pub use crate::batch::check::check_with_crc;
    pub use crate::batch::contents::{Inflated, inflate, inflate_now, inflate_with};
    pub use crate::batch::crc::{extend_crc32c, replace_front};
    pub use crate::batch::stream::RecordStream;
    pub use crate::batch::thin::thin_records;
    pub use crate::cold::{ColdCollect, ColdSort};
    pub use crate::lag::{Lag, Waiting};
    pub use crate::quorum_figures::{QuorumCounters, QuorumFigures};
    pub use crate::wire::alter_share_group_offsets::*;
    pub use crate::wire::bounded::{ArrayEncoder, decode_request, encode_response_within};
    pub use crate::wire::call_mirrors::*;
    pub use crate::wire::call_schema_registry::*;
    pub use crate::wire::copy_events::*;
    pub use crate::wire::delete_share_group_offsets::*;
    pub use crate::wire::delete_share_group_state::*;
    pub use crate::wire::describe_balancer::{DescribeBalancerRequest, DescribeBalancerResponse};
    pub use crate::wire::describe_events::*;
    pub use crate::wire::describe_history::{DescribeHistoryRequest, DescribeHistoryResponse};
    pub use crate::wire::describe_replica_offsets::*;
    pub use crate::wire::describe_share_group_offsets::*;
    pub use crate::wire::extended_heartbeat::{
        AcksAnnouncement, ExtendedHeartbeatRequest, ExtendedHeartbeatResponse, LoadReport,
        ReplicaLoad, ReplicaLog,
    };
    pub use crate::wire::initialize_share_group_state::*;
    pub use crate::wire::open_push::*;
    pub use crate::wire::read_share_group_state::*;
    pub use crate::wire::read_share_group_state_summary::*;
    pub use crate::wire::share_acknowledge::*;
    pub use crate::wire::share_fetch::*;
    pub use crate::wire::share_group_describe::*;
    pub use crate::wire::share_group_heartbeat::*;
    pub use crate::wire::share_group_records::*;
    pub use crate::wire::share_state_records::*;
    pub use crate::wire::streams_group_describe::*;
    pub use crate::wire::streams_group_heartbeat::*;
    pub use crate::wire::streams_group_records::*;
    pub use crate::wire::streams_group_topology_description_update::*;
    pub use crate::wire::text::Text;
    pub use crate::wire::trace::*;
    pub use crate::wire::write_share_group_state::*;
}
