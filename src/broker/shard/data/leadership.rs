//! The replicas that must have a record before it is committed.

use super::waiters::Acks;
use crate::metrics::FollowerReport;
use crate::replica;
use crate::types::{Now, Offset};
use crate::wire::ErrorCode;

/// The replicas that must have a record before it is committed.
#[derive(Debug)]
pub(crate) enum Leadership {
    /// This replica, which is the only one.
    Alone,
    /// This replica and followers that are in sync.
    Leading(Box<replica::Leadership>),
    /// Another broker leads, and has said that everything before is committed.
    Following {
        /// As it said.
        high_watermark: Offset,
    },
}

impl Leadership {
    /// The high watermark, where this replica stands there.
    #[inline]
    pub(super) fn high_watermark(&mut self, now: Now, replica_end: Offset) -> Offset {
        match self {
            Leadership::Alone => replica_end,
            Leadership::Leading(leadership) => leadership.appended(now, replica_end),
            Leadership::Following { high_watermark } => replica_end.min(*high_watermark),
        }
    }

    /// Whether this broker leads the partition.
    #[inline]
    pub(crate) fn leads(&self) -> bool {
        !matches!(self, Leadership::Following { .. })
    }

    /// Whether a producer's records may be appended that are to be acknowledged so.
    #[inline]
    pub(super) fn accepts(&self, acks: Acks) -> Result<(), ErrorCode> {
        match self {
            Leadership::Alone => Ok(()),
            Leadership::Leading(leadership) => {
                let acks = if acks == Acks::Leader { 1 } else { -1 };
                let accepted = leadership.accepts(acks);
                accepted.map_err(|_| ErrorCode::NOT_ENOUGH_REPLICAS)
            }
            Leadership::Following { .. } => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    /// Whether everything is committed here that an earlier leader may have told a consumer (KIP-207).
    pub(super) fn has_proven_end(&self) -> bool {
        match self {
            Leadership::Leading(leadership) => leadership.proven_high_watermark().is_some(),
            Leadership::Alone | Leadership::Following { .. } => true,
        }
    }

    /// Whether what is committed is on as many brokers as `min.insync.replicas` wants.
    pub(crate) fn has_enough_replicas(&self) -> bool {
        match self {
            Leadership::Leading(leadership) => leadership.in_sync() != replica::MinInSync::Under,
            Leadership::Alone | Leadership::Following { .. } => true,
        }
    }

    /// Committed records that a follower lacks whose log ends there.
    pub(crate) fn lag(&self, end: Offset) -> u64 {
        match self {
            Leadership::Following { high_watermark } => {
                u64::try_from(high_watermark.0 - end.0).unwrap_or(0)
            }
            Leadership::Alone | Leadership::Leading(_) => 0,
        }
    }

    /// How far the followers are.
    pub(crate) fn followers(&self, now: Now) -> Vec<FollowerReport> {
        let Leadership::Leading(leadership) = self else {
            return Vec::new();
        };
        let followers = leadership.followers(now).map(|it| FollowerReport {
            broker: it.id,
            records: it.lag_records.unsigned_abs(),
            ms: it.lag_ms,
        });
        followers.collect()
    }

    /// Whether other brokers have the partition, too.
    #[inline]
    pub(crate) fn is_shared(&self) -> bool {
        !matches!(self, Leadership::Alone)
    }

    /// Whether a record may have to wait for other brokers.
    #[inline]
    pub(crate) fn waits_for_others(&self) -> bool {
        matches!(self, Leadership::Leading(_))
    }
}
