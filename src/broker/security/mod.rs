//! Principals and authorization, with the semantics of Kafka's `StandardAuthorizer`.

mod authorizer;
mod bindings;
mod principal;
mod requester;
mod resource;

pub use authorizer::{Authorizer, Rule, TopicFilter, host_address};
pub use bindings::AclFilter;
pub(crate) use bindings::{create_acls, delete_acls};
pub use principal::Principal;
pub use requester::Requester;
pub use resource::{CLUSTER_NAME, Operation, ResourceType};

/// The log target of the audit log: who was denied what, and who changed what.
pub const AUDIT: &str = "millstream::audit";
