//! Principals and authorization, with the semantics of Kafka's `StandardAuthorizer`.

pub(crate) mod authorizer;
pub(crate) mod bindings;
pub(crate) mod principal;
pub(crate) mod requester;
pub(crate) mod resource;

pub use authorizer::{Authorizer, Rule, TopicFilter, host_address};
pub use bindings::AclFilter;
pub use bindings::{create_acls, delete_acls};
pub use principal::Principal;
pub use requester::Requester;
pub use resource::{CLUSTER_NAME, Operation, ResourceType};

/// The log target of the audit log: who was denied what, and who changed what.
pub const AUDIT: &str = "millstream::audit";
