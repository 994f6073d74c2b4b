//! The admin client with the command line's options, its wording of failures, and its waits.

mod errors;
mod groups;
mod librdkafka;
pub(super) mod login;
mod offsets;
mod options;
mod profile_store;
pub(super) mod properties;
mod snapshot;
mod times;
mod topics;

pub(super) use errors::{accepted, required};
pub(super) use groups::unknown_group;
pub(super) use millstream_client::blocking::Reply;
pub(super) use millstream_client::internal::{
    At, Committer, Deadline, Group, GroupMember, OffsetAt, Part, Parts, Snapshot, To, TopicState,
    group_by, is_stale, resource,
};
pub(super) use options::{Connect, address};
pub(super) use profile_store::ProfileStore;
pub(super) use topics::{Partitions, unknown};

use super::failure::Failure;
use millstream_client::internal::{AdminClient, Cluster, Routing};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// The cluster.
pub(super) struct Client {
    options: Arc<Connect>,
    admin: AdminClient,
}

impl Client {
    /// A client that has not connected yet.
    pub(super) fn new(options: &Connect) -> Client {
        let options = Arc::new(options.clone());
        let admin = AdminClient::new(options.clone(), Routing::InOrder);
        Client { options, admin }
    }

    /// The options that it was created with.
    pub(super) fn options(&self) -> &Connect {
        &self.options
    }

    /// What DescribeCluster says; fenced brokers too, where the broker can tell.
    pub(super) fn cluster(&mut self) -> Result<Cluster, Failure> {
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
