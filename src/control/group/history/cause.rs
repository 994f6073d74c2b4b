//! Why a group rebalances, and the words for it.

use crate::types::Now;
use millstream_client::diagnostics::{Rebalance, RebalanceCause, clip};
use millstream_client::internal::RebalanceDetails;
use std::fmt;

/// How the reason begins with which the Java consumer leaves after `max.poll.interval.ms`...
const POLL_TIMEOUT_REASON: &str = "consumer poll timeout has expired";
/// ...and joins again after a change of its topics.
const METADATA_REASON: &str = "cached metadata has changed";

/// What a member has done, or has failed to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::group) enum Cause {
    Join,
    Leave,
    /// With the name of the setting.
    SessionTimeout(&'static str),
    /// A static member has left under KIP-848, and has not returned within the session timeout.
    NoReturn,
    /// It has left, and says that it exceeded `max.poll.interval.ms`.
    PollTimeout,
    /// Its rebalance timeout has passed without its JoinGroup request...
    JoinTimeout,
    /// ...without its SyncGroup request...
    SyncTimeout,
    /// ...or while it kept what it was to revoke.
    RevocationTimeout,
    SubscriptionChange,
    MetadataChange,
    /// A member of a classic group has joined again with the same topics.
    Rejoin,
    /// A member of a streams group has another endpoint, rack or the like.
    MemberChange,
    /// The group has another assignor, or the assignor has other settings.
    AssignorChange,
    /// A classic group exceeds `group.max.size`.
    GroupSize,
}

impl Cause {
    /// The coarser cause that clients know, and its name in JSON.
    pub(super) fn category(self) -> (RebalanceCause, &'static str) {
        match self {
            Cause::Join => (RebalanceCause::Join, "join"),
            Cause::Leave => (RebalanceCause::Leave, "leave"),
            // A consumer sends SyncGroup without waiting for a poll, so one that does not has fallen silent.
            Cause::SessionTimeout(_) | Cause::NoReturn | Cause::SyncTimeout => {
                (RebalanceCause::SessionTimeout, "session_timeout")
            }
            Cause::PollTimeout | Cause::JoinTimeout | Cause::RevocationTimeout => {
                (RebalanceCause::MaxPollInterval, "max_poll_interval")
            }
            Cause::SubscriptionChange => {
                (RebalanceCause::SubscriptionChange, "subscription_change")
            }
            Cause::MetadataChange => (RebalanceCause::MetadataChange, "metadata_change"),
            Cause::Rejoin | Cause::MemberChange => (RebalanceCause::Rejoin, "rejoin"),
            Cause::AssignorChange | Cause::GroupSize => (RebalanceCause::Other, "other"),
        }
    }

    /// Whether the member is gone afterwards.
    pub(super) fn removes_member(self) -> bool {
        matches!(
            self.category().0,
            RebalanceCause::Leave
                | RebalanceCause::SessionTimeout
                | RebalanceCause::MaxPollInterval
        )
    }
}

/// A cause and its member.
pub(in crate::group) struct Trigger<'a> {
    pub(in crate::group) cause: Cause,
    pub(in crate::group) member_id: &'a str,
    pub(in crate::group) client_id: &'a str,
    /// As Kafka writes it: `/127.0.0.1`.
    pub(in crate::group) client_host: &'a str,
    /// The session timeout if that has passed, otherwise the rebalance timeout.
    pub(in crate::group) timeout_ms: i32,
    pub(in crate::group) reason: Option<&'a str>,
}

impl Trigger<'_> {
    /// A cause without a member.
    pub(in crate::group) fn of_group(cause: Cause) -> Trigger<'static> {
        Trigger {
            cause,
            member_id: "",
            client_id: "",
            client_host: "",
            timeout_ms: 0,
            reason: None,
        }
    }

    /// It ends this generation or epoch of a group.
    pub(in crate::group) fn at(&self, now: Now, protocol: &str, generation: i32) -> RebalanceStart {
        let reason = self.reason.filter(|reason| !reason.is_empty());
        let says = |start| reason.is_some_and(|reason| reason.starts_with(start));
        RebalanceStart {
            now,
            cause: match self.cause {
                Cause::Leave if says(POLL_TIMEOUT_REASON) => Cause::PollTimeout,
                Cause::Rejoin if says(METADATA_REASON) => Cause::MetadataChange,
                cause => cause,
            },
            details: RebalanceDetails {
                protocol: protocol.to_owned(),
                generation,
                member_id: clip(self.member_id).to_owned(),
                client_id: clip(self.client_id).to_owned(),
                client_host: clip(self.client_host.trim_start_matches('/')).to_owned(),
                timeout_ms: self.timeout_ms,
                reason: reason.map(|reason| clip(reason).to_owned()),
                ..RebalanceDetails::default()
            },
        }
    }
}

/// What has begun a rebalance, or prolonged one. It is displayed as the clause after "because".
#[derive(Debug)]
pub(in crate::group) struct RebalanceStart {
    pub(super) now: Now,
    pub(super) cause: Cause,
    pub(super) details: RebalanceDetails,
}

impl RebalanceStart {
    pub(super) fn to_diagnostics(&self, group: &str) -> Rebalance {
        let details = self.details.clone();
        Rebalance {
            at_ms: self.now.wall.0,
            group: group.to_owned(),
            protocol: details.protocol,
            generation: details.generation,
            cause: self.cause.category().0,
            member_id: details.member_id,
            client_id: details.client_id,
            client_host: details.client_host,
            timeout_ms: details.timeout_ms,
            reason: details.reason,
            rejoined: false,
        }
    }
}

impl fmt::Display for RebalanceStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RebalanceDetails {
            member_id,
            client_id,
            client_host,
            timeout_ms,
            ..
        } = &self.details;
        let client = match client_host.is_empty() {
            true => format!("member {member_id:?}"),
            false => format!("client {client_id:?} (member {member_id:?} on {client_host})"),
        };
        let missed = |what: &str| {
            format!(
                "{client} did not {what} within max.poll.interval.ms={timeout_ms} and was removed"
            )
        };
        let topics_changed = "the subscribed topics or their partitions changed";
        let clause = match self.cause {
            Cause::Join => format!("{client} joined"),
            Cause::Leave => format!("{client} left"),
            Cause::SessionTimeout(setting) => {
                format!("{client} sent no heartbeat within {setting}={timeout_ms} and was removed")
            }
            Cause::NoReturn => format!(
                "static {client} left, did not return within consumer.session.timeout.ms={timeout_ms} and was removed"
            ),
            Cause::PollTimeout => {
                format!("{client} exceeded max.poll.interval.ms={timeout_ms} and left")
            }
            Cause::JoinTimeout => missed("rejoin"),
            Cause::SyncTimeout => format!(
                "{client} fell silent during a rebalance, sent no SyncGroup within {timeout_ms} ms and was removed"
            ),
            Cause::RevocationTimeout => missed("revoke its partitions"),
            Cause::SubscriptionChange => format!("{client} changed its subscription"),
            Cause::MetadataChange if member_id.is_empty() => topics_changed.to_owned(),
            Cause::MetadataChange => format!("{topics_changed}, which {client} noticed"),
            Cause::Rejoin => format!("{client} rejoined with the same subscription"),
            Cause::MemberChange => format!("{client} changed its member metadata"),
            Cause::AssignorChange => {
                format!("the assignor or its settings changed with a heartbeat of {client}")
            }
            Cause::GroupSize if member_id.is_empty() => {
                "the group has more members than group.max.size".to_owned()
            }
            Cause::GroupSize => format!("{client} was removed to keep within group.max.size"),
        };
        f.write_str(&clause)?;
        match &self.details.reason {
            Some(reason) if self.cause != Cause::PollTimeout => {
                write!(f, ", with the reason {reason:?}")
            }
            _ => Ok(()),
        }
    }
}
