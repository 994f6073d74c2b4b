//! Resource types and operations. `Debug` prints the names that `kafka-acls` takes.

use crate::wire::ErrorCode;

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// An operation that an ACL allows or denies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
#[repr(i8)]
pub enum Operation {
    /// Every operation; only in ACLs.
    All = 2,
    /// Fetch records, join a group, commit offsets.
    Read = 3,
    /// Produce records, run transactions.
    Write = 4,
    /// Create topics.
    Create = 5,
    /// Delete topics, records, groups or offsets.
    Delete = 6,
    /// Add partitions; on the cluster, change ACLs, users and assignments.
    Alter = 7,
    /// See a resource and its state.
    Describe = 8,
    /// Act as a broker.
    ClusterAction = 9,
    /// Read configurations and quotas.
    DescribeConfigs = 10,
    /// Change configurations and quotas.
    AlterConfigs = 11,
    /// Obtain a producer id.
    IdempotentWrite = 12,
    /// Create delegation tokens for another user.
    CreateTokens = 13,
    /// List another user's delegation tokens.
    DescribeTokens = 14,
    /// Take part in two-phase commits (KIP-939).
    TwoPhaseCommit = 15,
}

impl Operation {
    /// Every variant, by code.
    pub const VALUES: &[Operation] = &[
        Self::All,
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Alter,
        Self::Describe,
        Self::ClusterAction,
        Self::DescribeConfigs,
        Self::AlterConfigs,
        Self::IdempotentWrite,
        Self::CreateTokens,
        Self::DescribeTokens,
        Self::TwoPhaseCommit,
    ];

    /// The number in Kafka's protocol.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The variant with that number.
    pub fn from_code(code: i8) -> Option<Operation> {
        Self::VALUES
            .iter()
            .copied()
            .find(|value| value.code() == code)
    }

    /// Whether allowing this operation allows `other` too. Denying it implies nothing.
    pub(super) fn implies(self, other: Operation) -> bool {
        matches!(
            (self, other),
            (
                Self::Read | Self::Write | Self::Delete | Self::Alter,
                Self::Describe
            ) | (Self::AlterConfigs, Self::DescribeConfigs)
        )
    }
}

/// The type of resource that an ACL protects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
#[repr(i8)]
pub enum ResourceType {
    /// A topic.
    Topic = 2,
    /// A group.
    Group = 3,
    /// The cluster, named [`CLUSTER_NAME`].
    Cluster = 4,
    /// A transactional id.
    TransactionalId = 5,
    /// A delegation token, named by its id.
    DelegationToken = 6,
    /// The owner of delegation tokens, named by its principal.
    User = 7,
}

impl ResourceType {
    /// Every variant, by code.
    pub const VALUES: &[ResourceType] = &[
        Self::Topic,
        Self::Group,
        Self::Cluster,
        Self::TransactionalId,
        Self::DelegationToken,
        Self::User,
    ];

    /// The number in Kafka's protocol.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The variant with that number.
    pub fn from_code(code: i8) -> Option<ResourceType> {
        Self::VALUES
            .iter()
            .copied()
            .find(|value| value.code() == code)
    }

    /// The operations that apply to this type.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

#[doc(hidden)]
impl ResourceType {
    /// The error for a denied operation.
    pub fn authorization_error(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Self::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Self::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Self::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            Self::DelegationToken | Self::User => ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        }
    }
}
