//! A broker's place in its cluster: registers with the controller, keeps its session by heartbeats, is
//! unfenced when its logs are open, and takes its leave (KIP-631).
//!
//! ```text
//! Registering -> CatchingUp -> Opening -> Joining -> Serving -> Leaving -> Gone
//! ```

use crate::metadata::{self, Broker, Identity, Image};
use crate::types::{Now, Offset, Uuid};
use crate::wire::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, ErrorCode, RegisteredFeature,
};

/// The pause after a registration that was refused, in microseconds, as in Kafka.
const REGISTER_AGAIN_US: u64 = 2_000_000;
/// The pause before asking again whether the broker may stop.
const LEAVE_AGAIN_US: u64 = 100_000;

/// How far a broker has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// No controller has taken it yet.
    Registering,
    /// It reads the metadata log.
    CatchingUp,
    /// It has the metadata and opens its logs.
    Opening,
    /// Its logs are open: it waits to be unfenced.
    Joining,
    /// It may lead partitions.
    Serving,
    /// Its partitions get other leaders.
    Leaving,
    /// It may stop.
    Gone,
}

/// One run of one broker in its cluster.
pub struct Membership {
    identity: Identity,
    cluster_id: String,
    /// The epoch of the run before, if that one ended in order.
    previous_epoch: i64,
    phase: Phase,
    epoch: i64,
    /// When the next request is due, microseconds.
    due_us: u64,
    /// One is under way.
    asks: bool,
    /// The last metadata record that the controller knows to be in force here.
    told_applied: Offset,
    /// What the last heartbeat said of the log directories.
    told: LogDirs,
    /// The controller is to hear of the log directories, for which its metadata had no words before.
    registers_again: bool,
    interval_us: u64,
    registration_timeout_us: u64,
    /// Until when a controller has to take the broker.
    register_until_us: u64,
}

/// What a heartbeat says of the log directories.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct LogDirs {
    /// Those that have failed.
    pub failed: Vec<Uuid>,
    /// Those that take no new partitions; nothing where the cluster has no words for that.
    pub cordoned: Option<Vec<Uuid>>,
}

/// A request to the active controller.
#[derive(Debug)]
pub enum Said<'a> {
    /// Take this broker.
    Register(BrokerRegistrationRequest<'a>),
    /// It lives.
    Beat(BrokerHeartbeatRequest),
}

impl Membership {
    /// A run that begins.
    pub fn new(
        identity: Identity,
        cluster_id: String,
        previous_epoch: i64,
        interval_ms: u64,
        registration_timeout_ms: u64,
        now: Now,
    ) -> Membership {
        Membership {
            identity,
            cluster_id,
            previous_epoch,
            phase: Phase::Registering,
            epoch: -1,
            due_us: 0,
            asks: false,
            told_applied: Offset(-1),
            told: LogDirs::default(),
            registers_again: false,
            interval_us: interval_ms * 1000,
            registration_timeout_us: registration_timeout_ms * 1000,
            register_until_us: now.monotonic_us + registration_timeout_ms * 1000,
        }
    }

    /// How far it has come.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The epoch of the registration, -1 before it.
    pub fn epoch(&self) -> i64 {
        self.epoch
    }

    /// The registration of another process that has taken over this broker's id, if the image has one.
    pub fn successor<'a>(&self, image: &'a Image) -> Option<&'a Broker> {
        let registered = image.broker(self.identity.node).map(|broker| &**broker);
        registered.filter(|broker| {
            self.epoch >= 0
                && broker.epoch > self.epoch
                && broker.incarnation != self.identity.incarnation
        })
    }

    /// When [`Membership::next`] has something to say, microseconds.
    pub fn poll_timeout(&self) -> Option<u64> {
        (!self.asks && self.phase != Phase::Gone).then_some(self.due_us)
    }

    /// The metadata is in force up to there. A broker may join when it has read its own registration, which lies at its
    /// epoch: the controller hears of that at once.
    pub fn applied(&mut self, now: Now, offset: Offset) {
        if self.phase == Phase::CatchingUp
            && self.told_applied.0 < self.epoch
            && offset.0 >= self.epoch
        {
            self.due_us = now.monotonic_us;
        }
    }

    /// Reports a new metadata offset at once: another broker's controlled shutdown waits for it.
    pub fn report_offset(&mut self, now: Now, offset: Offset) {
        if self.phase == Phase::Serving && self.told_applied < offset {
            self.due_us = now.monotonic_us;
        }
    }

    /// There is no connection for heartbeats. The next one carries a heartbeat at once, because a controller notices the
    /// end of this process by the end of that connection.
    pub(super) fn disconnected(&mut self, now: Now) {
        if self.phase == Phase::Serving {
            self.due_us = self.due_us.min(now.monotonic_us);
        }
    }

    /// Sends the next heartbeat at once.
    pub(super) fn hurry(&mut self, now: Now) {
        if self.phase != Phase::Registering {
            self.due_us = self.due_us.min(now.monotonic_us);
        }
    }

    pub(super) fn set_interval_ms(&mut self, interval_ms: u64) {
        self.interval_us = interval_ms * 1000;
    }

    /// Whether the log directories have changed since the last heartbeat.
    pub fn has_unsent(&self, log_dirs: &LogDirs) -> bool {
        self.phase == Phase::Serving && self.told != *log_dirs
    }

    /// The epoch for the clean-shutdown marker. A process that never registered has not touched the logs.
    pub fn shutdown_epoch(&self) -> i64 {
        if self.epoch < 0 {
            self.previous_epoch
        } else {
            self.epoch
        }
    }

    /// Stops without a controlled shutdown.
    pub fn leave_at_once(&mut self) {
        self.phase = Phase::Gone;
    }

    /// What to tell the controller now, if anything. `applied` is the last metadata record that is in
    /// force. News of log directories do not wait for the next heartbeat.
    pub fn next(&mut self, now: Now, applied: Offset, log_dirs: LogDirs) -> Option<Said<'_>> {
        let is_due = self.poll_timeout()? <= now.monotonic_us;
        if !is_due && !self.has_unsent(&log_dirs) {
            return None;
        }
        self.asks = true;
        // An event before the response brings the next request forward.
        self.due_us = u64::MAX;
        if self.phase == Phase::Registering || self.registers_again {
            return Some(Said::Register(self.registration()));
        }
        self.told_applied = applied;
        self.told = log_dirs.clone();
        Some(Said::Beat(BrokerHeartbeatRequest {
            broker_id: self.identity.node.0,
            broker_epoch: self.epoch,
            current_metadata_offset: applied.0,
            want_fence: matches!(self.phase, Phase::CatchingUp | Phase::Opening),
            want_shut_down: self.phase == Phase::Leaving,
            offline_log_dirs: log_dirs.failed,
            cordoned_log_dirs: log_dirs.cordoned,
        }))
    }

    fn registration(&self) -> BrokerRegistrationRequest<'_> {
        let identity = &self.identity;
        BrokerRegistrationRequest {
            broker_id: identity.node.0,
            cluster_id: self.cluster_id.as_str().into(),
            incarnation_id: identity.incarnation,
            listeners: metadata::endpoints_to_wire(&identity.endpoints),
            features: metadata::supported_features()
                .into_iter()
                .map(|(name, min, max)| RegisteredFeature {
                    name: name.into(),
                    min_supported_version: min,
                    max_supported_version: max,
                })
                .collect(),
            rack: identity.rack.as_deref().map(Into::into),
            is_migrating_zk_broker: false,
            log_dirs: identity.log_dirs.clone(),
            previous_broker_epoch: self.previous_epoch,
        }
    }

    /// The controller has answered a registration.
    ///
    /// # Errors
    /// One after which no further attempt helps.
    pub fn registered(
        &mut self,
        now: Now,
        response: &BrokerRegistrationResponse,
    ) -> Result<(), ErrorCode> {
        self.asks = false;
        if std::mem::take(&mut self.registers_again) {
            self.due_us = now.monotonic_us;
            if response.error_code == ErrorCode::NONE {
                self.epoch = response.broker_epoch;
            }
            return Ok(());
        }
        match response.error_code {
            ErrorCode::NONE => {
                self.epoch = response.broker_epoch;
                self.phase = Phase::CatchingUp;
                self.due_us = now.monotonic_us;
                Ok(())
            }
            error @ (ErrorCode::INCONSISTENT_CLUSTER_ID
            | ErrorCode::INVALID_REGISTRATION
            | ErrorCode::UNSUPPORTED_VERSION) => Err(error),
            // The session of the run before, as a rule, which ends by itself.
            error if now.monotonic_us >= self.register_until_us => Err(error),
            _ => {
                self.due_us = now.monotonic_us + REGISTER_AGAIN_US;
                Ok(())
            }
        }
    }

    /// The controller has answered a heartbeat. Says whether the phase is another one now.
    pub fn beaten(&mut self, now: Now, response: &BrokerHeartbeatResponse) -> bool {
        self.asks = false;
        self.due_us = self.due_us.min(now.monotonic_us + self.interval_us);
        if self.phase == Phase::CatchingUp && response.error_code == ErrorCode::STALE_BROKER_EPOCH {
            // `cluster recover` loses a registration that no broker had fetched. No log is open yet.
            (self.phase, self.epoch) = (Phase::Registering, -1);
            self.register_until_us = now.monotonic_us + self.registration_timeout_us;
            return true;
        }
        if response.error_code != ErrorCode::NONE {
            let is_final = matches!(
                response.error_code,
                ErrorCode::STALE_BROKER_EPOCH | ErrorCode::KAFKA_STORAGE_ERROR
            );
            if self.phase == Phase::Leaving && is_final {
                self.phase = Phase::Gone;
                return true;
            }
            return false;
        }
        let next = match self.phase {
            Phase::CatchingUp if response.is_caught_up => Phase::Opening,
            Phase::Joining if !response.is_fenced => Phase::Serving,
            Phase::Leaving if response.should_shut_down => Phase::Gone,
            Phase::Leaving => {
                self.due_us = now.monotonic_us + LEAVE_AGAIN_US;
                return false;
            }
            _ => return false,
        };
        self.phase = next;
        true
    }

    /// The request could not be answered: it is tried again.
    pub fn failed(&mut self, now: Now, pause_us: u64) {
        self.asks = false;
        self.due_us = now.monotonic_us + pause_us;
    }

    /// The logs that the metadata gives this broker are open.
    pub fn opened(&mut self, now: Now) {
        if self.phase == Phase::Opening {
            self.phase = Phase::Joining;
            self.due_us = now.monotonic_us;
        }
    }

    /// The metadata can name log directories from now on: the broker tells of its own, as the same process.
    pub fn register_again(&mut self, now: Now) {
        if self.phase == Phase::Serving && !self.registers_again {
            self.registers_again = true;
            self.due_us = now.monotonic_us;
        }
    }

    /// The broker is to stop: others are to lead its partitions first.
    pub fn leave(&mut self, now: Now) {
        self.phase = match self.phase {
            Phase::Registering => Phase::Gone,
            Phase::Gone => return,
            _ => Phase::Leaving,
        };
        self.due_us = now.monotonic_us;
    }

    /// No controller has taken the broker for too long.
    pub fn is_overdue(&self, now: Now) -> bool {
        self.phase == Phase::Registering && now.monotonic_us >= self.register_until_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeId;
    use millstream_model::fixtures::at_us;

    const INTERVAL_US: u64 = 2_000_000;

    fn begun() -> Membership {
        let identity = Identity {
            node: NodeId(3),
            incarnation: Uuid([3; 16]),
            endpoints: Vec::new(),
            controller_endpoints: Vec::new(),
            rack: None,
            log_dirs: vec![Uuid([8; 16])],
            cordoned_log_dirs: Vec::new(),
        };
        Membership::new(
            identity,
            "c".into(),
            -1,
            INTERVAL_US / 1000,
            60_000,
            at_us(0),
        )
    }

    fn register(it: &mut Membership, now: Now, epoch: i64) {
        assert!(matches!(
            it.next(now, Offset(-1), LogDirs::default()),
            Some(Said::Register(_))
        ));
        let response = BrokerRegistrationResponse {
            broker_epoch: epoch,
            ..Default::default()
        };
        it.registered(now, &response).expect("taken");
    }

    /// The next heartbeat, and its answer.
    fn beat(
        it: &mut Membership,
        now: Now,
        answer: &BrokerHeartbeatResponse,
    ) -> BrokerHeartbeatRequest {
        let Some(Said::Beat(request)) = it.next(now, Offset(9), LogDirs::default()) else {
            panic!("a heartbeat is due");
        };
        it.beaten(now, answer);
        request
    }

    fn answer(is_caught_up: bool, is_fenced: bool) -> BrokerHeartbeatResponse {
        BrokerHeartbeatResponse {
            is_caught_up,
            is_fenced,
            ..Default::default()
        }
    }

    fn serving() -> Membership {
        let mut it = begun();
        register(&mut it, at_us(1), 40);
        assert!(beat(&mut it, at_us(1), &answer(true, true)).want_fence);
        it.opened(at_us(2));
        assert!(!beat(&mut it, at_us(2), &answer(true, false)).want_fence);
        assert_eq!(it.phase(), Phase::Serving);
        it
    }

    #[test]
    fn a_broker_is_unfenced_when_its_logs_are_open_and_stops_when_it_may() {
        let mut it = serving();
        assert!(
            it.next(at_us(INTERVAL_US), Offset(9), LogDirs::default())
                .is_none()
        );
        assert_eq!(it.poll_timeout(), Some(2 + INTERVAL_US));
        it.leave(at_us(3));
        assert!(beat(&mut it, at_us(3), &answer(true, false)).want_shut_down);
        assert_eq!(it.phase(), Phase::Leaving);
        let now = at_us(3 + LEAVE_AGAIN_US);
        let last = BrokerHeartbeatResponse {
            should_shut_down: true,
            ..answer(true, false)
        };
        beat(&mut it, now, &last);
        assert_eq!((it.phase(), it.poll_timeout()), (Phase::Gone, None));
    }

    #[test]
    fn a_broker_that_has_read_its_registration_says_so_at_once() {
        let mut it = begun();
        register(&mut it, at_us(1), 40);
        beat(&mut it, at_us(1), &answer(false, true));
        it.applied(at_us(2), Offset(39));
        assert_eq!(it.poll_timeout(), Some(1 + INTERVAL_US));
        it.applied(at_us(3), Offset(40));
        assert_eq!(it.poll_timeout(), Some(3));
        let Some(Said::Beat(said)) = it.next(at_us(3), Offset(40), LogDirs::default()) else {
            panic!("a heartbeat is due");
        };
        assert_eq!(said.current_metadata_offset, 40);
        it.beaten(at_us(4), &answer(false, true));
        it.applied(at_us(5), Offset(41));
        assert_eq!(it.poll_timeout(), Some(4 + INTERVAL_US));
    }

    #[test]
    fn a_refused_registration_is_tried_again_until_it_is_hopeless_or_late() {
        let mut it = begun();
        let refused = |error_code| BrokerRegistrationResponse {
            error_code,
            ..Default::default()
        };
        it.next(at_us(1), Offset(-1), LogDirs::default())
            .expect("a registration");
        let duplicate = refused(ErrorCode::DUPLICATE_BROKER_REGISTRATION);
        assert_eq!(it.registered(at_us(1), &duplicate), Ok(()));
        assert_eq!(it.poll_timeout(), Some(1 + REGISTER_AGAIN_US));
        let late = at_us(60_000_000);
        assert!(it.is_overdue(late));
        assert_eq!(it.registered(late, &duplicate), Err(duplicate.error_code));
        let foreign = refused(ErrorCode::INCONSISTENT_CLUSTER_ID);
        assert_eq!(it.registered(at_us(2), &foreign), Err(foreign.error_code));
    }

    #[test]
    fn a_lost_registration_is_repeated_only_before_the_logs_are_opened() {
        let stale = BrokerHeartbeatResponse {
            error_code: ErrorCode::STALE_BROKER_EPOCH,
            ..Default::default()
        };
        let (mut starting, late_us) = (begun(), 100_000_000);
        register(&mut starting, at_us(1), 40);
        beat(&mut starting, at_us(late_us), &stale);
        let retry = at_us(late_us + INTERVAL_US);
        assert!(!starting.is_overdue(retry));
        register(&mut starting, retry, 50);
        assert_eq!(starting.epoch(), 50);

        let mut running = serving();
        beat(&mut running, at_us(late_us), &stale);
        assert_eq!((running.phase(), running.epoch()), (Phase::Serving, 40));
    }

    #[test]
    fn news_of_log_directories_are_told_at_once_and_once() {
        let mut it = serving();
        let news = LogDirs {
            failed: vec![Uuid([8; 16])],
            cordoned: Some(vec![Uuid([9; 16])]),
        };
        let Some(Said::Beat(told)) = it.next(at_us(3), Offset(9), news.clone()) else {
            panic!("there are news");
        };
        assert_eq!(told.offline_log_dirs, news.failed);
        assert_eq!(told.cordoned_log_dirs, news.cordoned);
        it.beaten(at_us(4), &answer(true, false));
        assert!(it.next(at_us(5), Offset(9), news).is_none());
    }

    #[test]
    fn a_broker_that_serves_registers_again_and_goes_on() {
        let mut it = serving();
        it.register_again(at_us(5));
        register(&mut it, at_us(5), 77);
        assert_eq!((it.phase(), it.epoch()), (Phase::Serving, 77));
        assert_eq!(
            beat(&mut it, at_us(5), &answer(true, false)).broker_epoch,
            77
        );
    }
}
