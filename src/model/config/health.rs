//! The settings of elections by logs, of failure detection and of the scrubber.

use super::BrokerConfig;
use crate::mutation::bug::Bug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The default heartbeat interval under a controller that detects dead machines, in ms.
const QUICK_HEARTBEAT_MS: u64 = 250;

/// Whether a broker's heartbeats have the quick interval, which depends on the controller that answers them. All clones of
/// its configuration share it.
#[derive(Clone, Default, Debug)]
pub struct Heartbeats(Arc<AtomicBool>);

impl Heartbeats {
    pub fn set_quick(&self, is_quick: bool) {
        self.0.store(is_quick, Ordering::Relaxed);
    }
}

impl BrokerConfig {
    /// The interval under the present controller.
    pub(super) fn applied_heartbeat_interval_ms(&self) -> u64 {
        match self.heartbeats.0.load(Ordering::Relaxed) {
            true => self.quick_heartbeat_interval_ms(),
            false => self.replication.heartbeat_interval_ms,
        }
    }
}

#[doc(hidden)]
impl BrokerConfig {
    pub fn heartbeats(&self) -> Heartbeats {
        self.heartbeats.clone()
    }

    /// How long an election by logs waits for replicas that need not have every committed record.
    pub fn unclean_recovery_timeout_ms(&self) -> u64 {
        self.number("millstream.unclean.recovery.timeout.ms")
    }

    /// Whether that timeout also ends the wait for committed records that are known to be missing.
    pub fn accepts_loss_after_timeout(&self) -> bool {
        self.is_set("millstream.unclean.recovery.timeout.ms")
    }

    /// The time from enabling unclean elections until those of the partitions that are already offline.
    pub fn unclean_election_interval_ms(&self) -> u64 {
        self.number("unclean.leader.election.interval.ms")
    }

    /// The heartbeat interval under a controller of Millstream.
    pub fn quick_heartbeat_interval_ms(&self) -> u64 {
        if self.is_set("broker.heartbeat.interval.ms") {
            self.replication.heartbeat_interval_ms
        } else {
            QUICK_HEARTBEAT_MS
        }
    }

    /// Whether the partitions of a broker whose machine is unreachable may fail over before its session ends.
    pub fn detects_dead_machines(&self) -> bool {
        !self.is_set("broker.session.timeout.ms") && !Bug::DeadMachineAwaited.is_planted()
    }

    /// Whether a leader acts on followers that do not fetch at all before they count as lagging.
    pub fn detects_silent_followers(&self) -> bool {
        !self.is_set("replica.lag.time.max.ms") && !Bug::SilentFollowerAwaited.is_planted()
    }

    /// The time between two scrubs of a log; `None` if logs are not scrubbed.
    pub fn scrub_interval_ms(&self) -> Option<u64> {
        self.number::<i64>("millstream.scrub.interval.ms")
            .try_into()
            .ok()
            .filter(|_| !Bug::LogsNotScrubbed.is_planted())
    }

    /// The time between two checks for files that were taken away; `None` on a host without real files.
    pub fn file_check_interval_ms(&self) -> Option<u64> {
        (self.host().io_backend).map(|_| self.number("millstream.file.check.interval.ms"))
    }

    pub fn scrub_bytes_per_second(&self) -> u64 {
        self.number("millstream.scrub.bytes.per.second")
    }
}
