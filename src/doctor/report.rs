//! The result of an examination.

use crate::finding::Finding;
use millstream_client::internal::StallCause;
use serde::Serialize;

/// What the doctor found. Its strings contain clients' text, such as group ids.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The cluster.
    pub cluster_id: String,
    /// The number of live brokers.
    pub brokers: usize,
    /// The number of topics that the user may describe.
    pub topics: usize,
    /// The number of groups that the user may list.
    pub groups: usize,
    /// How long offsets were sampled.
    pub interval_ms: u64,
    /// Critical findings first.
    pub findings: Vec<Finding>,
    /// What is worth knowing, and does not count as a finding.
    pub notes: Vec<Note>,
    /// Checks that were not made, or not in full.
    pub skipped: Vec<Skipped>,
}

/// The stalls or the waits of one cause in the last hour.
#[derive(Clone, Debug, Serialize)]
pub struct Note {
    /// `stalls` or `waits`.
    pub(crate) kind: &'static str,
    pub(crate) cause: StallCause,
    pub(crate) brokers: Vec<i32>,
    /// One sentence.
    pub problem: String,
    /// Observed facts.
    pub evidence: Vec<String>,
    /// What to do.
    pub fix: &'static str,
}

/// A configuration property.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Setting {
    /// Where it is set: `broker`, `topic`, `group`, `quota`, `producer` or `consumer`.
    pub scope: &'static str,
    /// Kafka's name.
    pub name: &'static str,
}

/// A check that lacked facts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Skipped {
    /// The check.
    pub check: Check,
    /// What was missing.
    pub reason: String,
}

/// How urgent a finding is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Records are being lost or rejected, or clients cannot work.
    Critical,
    /// Clients work, but a part of the cluster does not. `doctor` calls it a warning.
    #[serde(rename = "warning")]
    Degraded,
    /// Performance or safety is at risk.
    Warning,
    /// A state that an operator has asked for, or that costs no redundancy.
    Note,
}

impl Severity {
    /// Whether a finding of this severity makes the cluster unhealthy.
    pub fn is_unhealthy(self) -> bool {
        self <= Severity::Degraded
    }
}

macro_rules! checks {
    ($($variant:ident $name:literal $title:literal;)*) => {
        /// A kind of mistake.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
        pub enum Check {
            $(#[doc = $title] #[serde(rename = $name)] $variant,)*
        }

        impl Check {
            /// Every check.
            pub const ALL: &[Check] = &[$(Check::$variant),*];

            /// Its name in JSON.
            pub fn name(self) -> &'static str {
                match self {
                    $(Check::$variant => $name,)*
                }
            }

            /// Its name for people.
            pub fn title(self) -> &'static str {
                match self {
                    $(Check::$variant => $title,)*
                }
            }
        }
    };
}

checks! {
    IdleConsumers "idle_consumers" "More consumers than partitions";
    SessionTimeout "session_timeout" "Rebalances caused by session.timeout.ms";
    MaxPollInterval "max_poll_interval" "Rebalances caused by max.poll.interval.ms";
    GrowingLag "growing_lag" "Growing consumer lag";
    LagNearRetention "lag_near_retention" "Lag close to retention";
    LagBeyondPageCache "lag_beyond_page_cache" "Lag beyond the page cache";
    HotPartition "hot_partition" "Hot partition, or uneven leaders or disks";
    SmallBatches "small_batches" "Tiny batches";
    OversizedRecords "oversized_records" "Records too large";
    WeakReplication "weak_replication" "Replication that does not protect";
    UnavailableReplicas "unavailable_replicas" "Unavailable brokers, disks or partitions";
    AdvertisedAddress "advertised_address" "Unreachable advertised address";
    BlockingTransaction "blocking_transaction" "Transaction that holds back consumers";
}
