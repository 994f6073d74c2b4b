//! The sessions of brokers: when each was last heard of, and how much of the metadata it has. None of it is
//! in the log.

use super::Loss;
use crate::metadata::Image;
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, Offset, Uuid};

/// How often the controller looks within `broker.session.timeout.ms`.
const LOOKS_IN_A_SESSION: u64 = 8;

/// How long before a leader's first request to resign a successor's last heartbeat may be, in microseconds. The leader
/// has missed its followers for longer, so one that hangs has no such heartbeat.
const RECENT_US: u64 = 3_000_000;
/// For so long after its last request to resign, a broker succeeds no other, in microseconds.
const RESIGNING_US: u64 = 5_000_000;
/// The most rounds of preferred elections that leave out a broker after it has resigned.
const SKIPPED_ROUNDS_MAX: u8 = 16;

/// The sessions of all brokers.
#[derive(Clone, Debug)]
pub struct Sessions {
    timeout_us: u64,
    /// When [`Sessions::look`] is next due.
    look_us: u64,
    brokers: SortedMap<NodeId, Session>,
    /// The controller's node. The session of its broker never expires: they are one process. In a quorum of several
    /// voters it is no node, because there every broker sends heartbeats over a connection.
    pub(super) own: NodeId,
    /// The incarnation of that broker, the only one that may register with this id.
    pub(super) own_incarnation: Option<Uuid>,
}

/// A broker that follows the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Observer {
    /// The broker.
    pub id: NodeId,
    /// The end of what it has applied.
    pub log_end: Offset,
    /// When it was last heard of, microseconds on the monotonic clock.
    pub heard_us: u64,
}

/// The session of a registration.
#[derive(Clone, Debug)]
pub(super) struct Session {
    /// The registration.
    pub epoch: i64,
    /// The offset of its record: a broker that has applied it knows of its registration.
    pub registered_at: i64,
    /// The last metadata record that the broker says it has applied, -1 before it says.
    pub offset: i64,
    /// Where the log ended when the broker's leaders moved away, once it is about to stop.
    pub leaves_at: Option<i64>,
    /// It has registered after an unclean shutdown, and has not been unfenced yet.
    pub is_restarting_uncleanly: bool,
    /// Its process has ended.
    is_over: bool,
    responsiveness: Responsiveness,
    heard_us: u64,
    /// When its last heartbeat arrived, in microseconds. Unlike `heard_us`, it allows for no pause of the controller.
    heartbeat_us: Option<u64>,
    /// The first and the last of its latest series of requests to resign, in microseconds.
    resigning_us: Option<(u64, u64)>,
    /// How many rounds of preferred elections leave it out after its last resignation, and how many of them remain.
    skipped_rounds: (u8, u8),
}

impl Session {
    fn seems_ended(&self) -> bool {
        matches!(
            self.responsiveness,
            Responsiveness::Lost(Loss::Ended) | Responsiveness::FailedOver(Loss::Ended)
        )
    }
}

/// Why a session has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SessionEnd {
    Timeout {
        ms: u64,
    },
    ProcessEnded,
    /// The broker is unreachable, and all its partitions can do without it.
    Unresponsive,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Responsiveness {
    Responsive,
    /// Its partitions have yet to be considered for an early failover. A broker that a write blocks counts as unreachable.
    Lost(Loss),
    FailedOver(Loss),
}

impl Sessions {
    /// A controller takes over: each broker that is not fenced has a session from now on, of
    /// `broker.session.timeout.ms`. The controller's own broker, `own`, has none until it registers
    /// again: its previous process has ended.
    pub fn new(timeout_ms: u64, image: &Image, own: NodeId, now: Now) -> Sessions {
        let mut sessions = Sessions {
            timeout_us: timeout_ms.saturating_mul(1000),
            look_us: now.monotonic_us,
            brokers: SortedMap::new(),
            own,
            own_incarnation: None,
        };
        for broker in image.brokers().filter(|it| !it.fenced && it.id != own) {
            sessions.begin(broker.id, broker.epoch, broker.epoch, now);
        }
        sessions
    }

    fn remote(&self) -> impl Iterator<Item = (&NodeId, &Session)> {
        self.brokers.iter().filter(|(id, _)| **id != self.own)
    }

    /// `broker.session.timeout.ms` has changed.
    pub fn set_timeout_ms(&mut self, timeout_ms: u64) {
        self.timeout_us = timeout_ms.saturating_mul(1000);
    }

    /// When the next session ends if its broker stays silent, microseconds on the monotonic clock. Then
    /// [`super::Cluster::fence_silent`] has something to do.
    pub fn poll_timeout(&self) -> Option<u64> {
        self.remote().map(|(_, session)| self.end_us(session)).min()
    }

    /// When [`Sessions::look`] is next due, microseconds on the monotonic clock.
    pub fn look_timeout(&self) -> Option<u64> {
        self.remote().next().map(|_| self.look_us)
    }

    /// The controller runs. If it comes later than it should, it stood still, and could hear nobody meanwhile: that
    /// time does not count as silence.
    pub fn look(&mut self, now: Now) {
        let late_us = now.monotonic_us.saturating_sub(self.look_us);
        for session in self.brokers.values_mut() {
            session.heard_us = (session.heard_us + late_us).min(now.monotonic_us);
        }
        let often_us = self.timeout_us / LOOKS_IN_A_SESSION;
        self.look_us = now.monotonic_us.saturating_add(often_us);
    }

    /// The brokers of which something was heard.
    pub fn observers(&self) -> impl Iterator<Item = Observer> {
        self.remote().map(|(id, session)| Observer {
            id: *id,
            log_end: Offset(session.offset.saturating_add(1)),
            heard_us: session.heard_us,
        })
    }

    /// A broker has registered.
    pub(super) fn begin(&mut self, id: NodeId, epoch: i64, registered_at: i64, now: Now) {
        let session = Session {
            epoch,
            registered_at,
            offset: -1,
            leaves_at: None,
            is_restarting_uncleanly: false,
            is_over: false,
            responsiveness: Responsiveness::Responsive,
            heard_us: now.monotonic_us,
            heartbeat_us: None,
            resigning_us: None,
            skipped_rounds: (0, 0),
        };
        self.brokers.insert(id, session);
    }

    /// The broker that has just registered had not shut down cleanly.
    pub(super) fn note_unclean_shutdown(&mut self, id: NodeId) {
        if let Some(session) = self.brokers.get_mut(&id) {
            session.is_restarting_uncleanly = true;
        }
    }

    /// The brokers that have registered after an unclean shutdown, and have not been unfenced yet.
    pub(super) fn restarting_uncleanly(&self) -> impl Iterator<Item = NodeId> {
        let restarting = self
            .brokers
            .iter()
            .filter(|(_, session)| session.is_restarting_uncleanly);
        restarting.map(|(id, _)| *id)
    }

    /// Whether that registration has a session.
    pub(super) fn has(&self, id: NodeId, epoch: i64) -> bool {
        self.brokers.get(&id).is_some_and(|it| it.epoch == epoch)
    }

    /// A broker that has a session has sent a heartbeat.
    pub(super) fn hear(&mut self, id: NodeId, offset: i64, now: Now) -> &mut Session {
        let session = self.brokers.get_mut(&id).expect("it has begun");
        session.heard_us = now.monotonic_us;
        session.heartbeat_us = Some(now.monotonic_us);
        session.is_over = false;
        if session.seems_ended() {
            session.responsiveness = Responsiveness::Responsive;
        }
        session.offset = offset;
        session
    }

    /// The process of a broker that had registered with this epoch has ended. Its session does, too.
    pub fn process_ended(&mut self, id: NodeId, epoch: i64) {
        if let Some(session) = self.brokers.get_mut(&id).filter(|it| it.epoch == epoch) {
            session.is_over = true;
        }
    }

    /// The broker of this registration is reachable and not blocked.
    pub(super) fn note_responsive(&mut self, id: NodeId, epoch: i64) {
        if let Some(session) = self.brokers.get_mut(&id).filter(|it| it.epoch == epoch) {
            session.responsiveness = Responsiveness::Responsive;
        }
    }

    /// Makes an early failover due, unless this loss or a more certain one is known. The session goes on.
    pub(super) fn note_loss(&mut self, id: NodeId, epoch: i64, loss: Loss) {
        if let Some(session) = self.brokers.get_mut(&id).filter(|it| it.epoch == epoch) {
            let is_known = match session.responsiveness {
                Responsiveness::Responsive => false,
                Responsiveness::Lost(known) | Responsiveness::FailedOver(known) => {
                    known == loss || known == Loss::Ended
                }
            };
            if !is_known {
                session.responsiveness = Responsiveness::Lost(loss);
            }
        }
    }

    pub(super) fn is_unresponsive(&self, id: NodeId) -> bool {
        let session = self.brokers.get(&id);
        session.is_some_and(|it| it.is_over || it.responsiveness != Responsiveness::Responsive)
    }

    /// Whether the broker has not been heard since [`Loss::Ended`].
    pub(super) fn seems_ended(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(Session::seems_ended)
    }

    pub(super) fn is_early_failover_due(&self) -> bool {
        (self.remote()).any(|(_, it)| matches!(it.responsiveness, Responsiveness::Lost(_)))
    }

    /// The next broker that has become unresponsive, with its epoch and what is known of it.
    pub(super) fn take_early_failover(&mut self) -> Option<(NodeId, i64, Loss)> {
        let mut sessions = self.brokers.iter_mut().filter(|(id, _)| **id != self.own);
        sessions.find_map(|(id, session)| {
            let Responsiveness::Lost(loss) = session.responsiveness else {
                return None;
            };
            session.responsiveness = Responsiveness::FailedOver(loss);
            Some((*id, session.epoch, loss))
        })
    }

    /// Whether that registration has sent a heartbeat since shortly before `asked_us`, when the leader first asked to
    /// resign, and does not miss its own followers.
    pub(super) fn may_succeed(&self, id: NodeId, epoch: i64, asked_us: u64, now: Now) -> bool {
        self.brokers.get(&id).is_some_and(|session| {
            let (heartbeat_us, resigning_us) = (session.heartbeat_us, session.resigning_us);
            session.epoch == epoch
                && !self.is_unresponsive(id)
                && heartbeat_us.is_some_and(|at_us| asked_us < at_us + RECENT_US)
                && resigning_us
                    .is_none_or(|(_, last_us)| last_us + RESIGNING_US <= now.monotonic_us)
        })
    }

    /// A broker has asked to resign. Returns when it first did, in microseconds: it repeats the request until every
    /// successor has sent a heartbeat, however rare those are. A pause of a third of a session ends the series.
    pub(super) fn resigning(&mut self, id: NodeId, now: Now) -> u64 {
        let now_us = now.monotonic_us;
        let Some(session) = self.brokers.get_mut(&id) else {
            return now_us;
        };
        let pause_us_max = (self.timeout_us / 3).max(RESIGNING_US);
        let first_us = match session.resigning_us {
            Some((first_us, last_us)) if now_us.saturating_sub(last_us) < pause_us_max => first_us,
            _ => now_us,
        };
        session.resigning_us = Some((first_us, now_us));
        first_us
    }

    /// A broker has given up a partition because its followers cannot reach it. Only leading again shows whether they
    /// can, and stalls the partition if not, so each further attempt waits twice as long.
    pub(super) fn resigned(&mut self, id: NodeId) {
        if let Some(session) = self.brokers.get_mut(&id)
            && let (last, 0) = session.skipped_rounds
        {
            warn!(
                "broker {id} sends heartbeats, but its followers do not reach it, so they lead in its place: check the \
                 network to its inter-broker listener"
            );
            let rounds = (2 * last).clamp(1, SKIPPED_ROUNDS_MAX);
            session.skipped_rounds = (rounds, rounds);
        }
    }

    /// Begins a round of preferred elections, and returns the brokers that it leaves out.
    pub(crate) fn skip_round(&mut self) -> Vec<NodeId> {
        let skipped = self.brokers.iter_mut().filter_map(|(id, session)| {
            session.skipped_rounds.1 = session.skipped_rounds.1.checked_sub(1)?;
            Some(*id)
        });
        skipped.collect()
    }

    /// Whether the next round of preferred elections leaves the broker out.
    pub(super) fn is_skipped(&self, id: NodeId) -> bool {
        let session = self.brokers.get(&id);
        session.is_some_and(|session| session.skipped_rounds.1 > 0)
    }

    /// A broker may go: another process may register in its place at once.
    pub(super) fn end(&mut self, id: NodeId) {
        self.brokers.remove(&id);
    }

    /// Whether the broker of this registration was heard of lately.
    pub(super) fn is_live(&self, id: NodeId, epoch: i64, now: Now) -> bool {
        let session = self.brokers.get(&id);
        session.is_some_and(|it| it.epoch == epoch && now.monotonic_us < self.end_us(it))
    }

    /// The sessions that have ended, and why.
    pub(super) fn ends(&self, now: Now) -> Vec<(NodeId, SessionEnd)> {
        let ended = self
            .remote()
            .filter(|(_, it)| now.monotonic_us >= self.end_us(it));
        let ends = ended.map(
            |(id, session)| match (session.is_over, session.responsiveness) {
                (false, _) => (
                    *id,
                    SessionEnd::Timeout {
                        ms: self.timeout_us / 1000,
                    },
                ),
                (true, Responsiveness::FailedOver(Loss::Unreachable)) => {
                    (*id, SessionEnd::Unresponsive)
                }
                (true, _) => (*id, SessionEnd::ProcessEnded),
            },
        );
        ends.collect()
    }

    /// Takes out the brokers that have been silent for too long.
    pub(super) fn take_silent(&mut self, now: Now) -> Vec<(NodeId, i64)> {
        let silent = self.remote();
        let silent = silent.filter(|(_, it)| now.monotonic_us >= self.end_us(it));
        let silent: Vec<_> = silent.map(|(id, it)| (*id, it.epoch)).collect();
        for (id, _) in &silent {
            self.brokers.remove(id);
        }
        silent
    }

    /// How far the slowest active broker is that seems to run; `i64::MAX` if there is none.
    pub(super) fn lowest_offset(&self, image: &Image) -> i64 {
        let is_active = |id: &NodeId| image.broker(*id).is_some_and(|it| it.is_active());
        let active = self
            .brokers
            .iter()
            .filter(|(id, it)| it.leaves_at.is_none() && !it.seems_ended() && is_active(id));
        active.map(|(_, it)| it.offset).min().unwrap_or(i64::MAX)
    }

    fn end_us(&self, session: &Session) -> u64 {
        match session.is_over {
            true => 0,
            false => session.heard_us.saturating_add(self.timeout_us),
        }
    }
}

#[doc(hidden)]
impl Sessions {
    /// Lets the broker of this process register.
    pub fn admit_own_broker(&mut self, incarnation: Uuid) {
        self.own_incarnation = Some(incarnation);
    }
}
