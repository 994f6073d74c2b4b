//! The admin client with the command line's options, its wording of failures, and its waits.

mod errors;
mod groups;
mod librdkafka;
pub mod login;
mod offsets;
mod options;
mod profile_store;
pub mod properties;
mod snapshot;
mod times;
mod topics;

pub use errors::{accepted, required};
pub use groups::unknown_group;
pub use millstream_client::blocking::Reply;
pub use millstream_client::internal::{
    At, Committer, Deadline, Group, GroupMember, OffsetAt, Part, Parts, Snapshot, To, TopicState,
    group_by, is_stale, resource,
};
pub use options::{Connect, address};
pub use profile_store::ProfileStore;
pub use topics::{Partitions, unknown};

use super::failure::Failure;
use millstream_client::internal::{AdminClient, Cluster, Routing};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// The cluster.
pub struct Client {
    options: Arc<Connect>,
    admin: AdminClient,
}

impl Client {
    /// A client that has not connected yet.
    pub fn new(options: &Connect) -> Client {
        let options = Arc::new(options.clone());
        let admin = AdminClient::new(options.clone(), Routing::InOrder);
        Client { options, admin }
    }

    /// The options that it was created with.
    pub fn options(&self) -> &Connect {
        &self.options
    }

    /// What DescribeCluster says; fenced brokers too, where the broker can tell.
    pub fn cluster(&mut self) -> Result<Cluster, Failure> {
        accepted(self.describe_cluster()?, "the cluster")
    }
}

impl Deref for Client {
    type Target = AdminClient;

    fn deref(&self) -> &AdminClient {
        &self.admin
    }
}

impl DerefMut for Client {
    fn deref_mut(&mut self) -> &mut AdminClient {
        &mut self.admin
    }
}
