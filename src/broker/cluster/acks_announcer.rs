//! Announces the topics for which this broker serves `acks=1` ([`crate::metadata::announced_acks`]), on shard 0.
//!
//! ```text
//! shard: Request -> heartbeat -> metadata log -> image on all shards -> Permit
//! Review -> shards: Reviewed -> heartbeat with fewer topics -> metadata log
//! ```
//!
//! Invariants:
//! - A topic is permitted only when all shards have the image that announces it, and so every earlier election.
//! - A topic is withdrawn only when no shard serves it, and all that was acknowledged for it is committed.
//! - One announcement or review is under way at a time. Requests wait for it, so a controller that has asked for a
//!   handover sees the withdrawal before the topic is announced again.
//! - From the beginning of a controlled shutdown on, nothing is permitted. The broker asks for successors only when its
//!   followers have caught up, or have had the time after which they are out of sync. That heartbeat withdraws the committed
//!   topics, whose eligible leader replicas may then succeed it.
//!
//! The first invariant does not hold under a controller that records no announcements, where they would protect nothing.
//!
//! An announcement protects a leader only while its session lasts, so the shards also need a lease ([`renewal`]).

mod renewal;

use crate::mail::{AcksMail, Outbox, Review};
use crate::metadata::announced_acks::ANNOUNCED_TOPICS_MAX;
use crate::sorted::SortedSet;
use crate::types::{Now, ShardId, TopicId};
use millstream_formats::internal::AcksAnnouncement;
use renewal::{Renewal, lease_us};
use std::sync::Arc;

/// A topic is withdrawn after one to two of these intervals without `acks=1`, in microseconds.
const IDLE_US: u64 = 300_000_000;
/// A handover waits for the followers so many times, with this pause in microseconds.
const HANDOVER_ROUNDS: u32 = 40;
const HANDOVER_PAUSE_US: u64 = 25_000;

/// What the announcer needs to know of its broker.
#[derive(Clone, Copy)]
pub(super) struct Installed {
    /// The version of the announcement in the image that all shards have.
    pub(super) version: i64,
    /// See `Installer::completed_moves`.
    pub(super) moves: Option<u64>,
    /// See `QuorumLink::is_quorum_down`.
    pub(super) is_quorum_down: bool,
}

pub(super) struct AcksAnnouncer {
    shards: u16,
    session_us: u64,
    /// `replica.lag.time.max.ms`, in microseconds.
    lag_us_max: u64,
    /// The latest announcement, and the topics that it stands for.
    announcement: AcksAnnouncement,
    topics: SortedSet<TopicId>,
    requested: SortedSet<TopicId>,
    stage: Stage,
    wants_handover: bool,
    idle_review_us: u64,
    /// Whether the active controller records announcements, and when it last answered a heartbeat, in microseconds.
    is_recorded: bool,
    answered_us: u64,
    /// `None` if the controller is in this process, where the broker's session never ends.
    renewal: Option<Renewal>,
    shutdown: Option<Shutdown>,
}

#[derive(Clone, Copy)]
enum Shutdown {
    /// It waits for the followers since then, in microseconds.
    Draining(u64),
    Drained,
}

enum Stage {
    Settled,
    /// The announcement is on its way.
    Announcing,
    Reviewing(Round),
}

/// One round of a review.
struct Round {
    kind: Review,
    number: u32,
    /// When the next round may begin, in microseconds.
    next_us: u64,
    missing: u16,
    needed: SortedSet<TopicId>,
    moves: Option<u64>,
}

impl Round {
    /// No shard has reported a partition that was between two of them.
    fn is_complete(&self, installed: Installed) -> bool {
        self.moves.is_some() && self.moves == installed.moves
    }

    /// The shards have given up all topics.
    fn is_drained(&self, installed: Installed) -> bool {
        self.is_complete(installed) && self.needed.is_empty()
    }
}

impl AcksAnnouncer {
    /// The first [`AcksAnnouncer::drive`] permits nothing, and has to precede the first image.
    pub(super) fn new(
        shards: u16,
        session_ms: u64,
        lag_ms_max: u64,
        is_remote: bool,
    ) -> AcksAnnouncer {
        AcksAnnouncer {
            shards,
            session_us: session_ms.saturating_mul(1000),
            lag_us_max: lag_ms_max.saturating_mul(1000),
            announcement: AcksAnnouncement::default(),
            topics: SortedSet::new(),
            requested: SortedSet::new(),
            stage: Stage::Announcing,
            wants_handover: false,
            idle_review_us: 0,
            is_recorded: true,
            answered_us: 0,
            renewal: is_remote.then(Renewal::new),
            shutdown: None,
        }
    }

    pub(super) fn on_mail(&mut self, mail: AcksMail) {
        match (mail, &mut self.stage) {
            (AcksMail::Request(topic), _) => drop(self.requested.insert(topic)),
            (AcksMail::Reviewed(topics), Stage::Reviewing(round)) => {
                round.missing -= 1;
                round.needed.extend(topics);
            }
            (mail, _) => unreachable!("{mail:?} is not expected by the announcer"),
        }
    }

    /// A heartbeat is sent.
    pub(super) fn on_heartbeat_request(&mut self, now: Now, wants_fence: bool) {
        if let Some(renewal) = &mut self.renewal {
            renewal.on_request(now);
            if wants_fence {
                renewal.revoke();
            }
        }
    }

    /// A controller has accepted that heartbeat. Returns whether there is news for the next one.
    pub(super) fn on_heartbeat(&mut self, now: Now, is_fenced: bool) -> bool {
        self.answered_us = now.monotonic_us;
        let Some(renewal) = &mut self.renewal else {
            return false;
        };
        if is_fenced {
            renewal.revoke();
            return false;
        }
        let has_ended = renewal.extend(now, self.session_us);
        let is_repeated = has_ended && self.is_recorded && !self.topics.is_empty();
        if is_repeated {
            self.announcement.version += 1;
            renewal.await_version(self.announcement.version);
        }
        is_repeated
    }

    /// The controller's `broker.session.timeout.ms`, which need not be this broker's.
    pub(super) fn set_session_ms(&mut self, session_ms: u64) {
        self.session_us = session_ms.saturating_mul(1000);
    }

    /// When the leases end that were renewed no later than this broker's, in microseconds.
    pub(super) fn leases_end_us(&self) -> u64 {
        self.answered_us.saturating_add(lease_us(self.session_us))
    }

    pub(super) fn begin_shutdown(&mut self, now: Now) {
        (self.shutdown).get_or_insert(Shutdown::Draining(now.monotonic_us));
    }

    /// When a shutdown gives up on the followers, in microseconds: a session after they are due to leave the ISR. Without a
    /// controller, this broker's own session ends before that.
    fn shutdown_deadline_us(&self, since_us: u64) -> u64 {
        let lagged_us = since_us.saturating_add(self.lag_us_max);
        (self.answered_us.clamp(since_us, lagged_us)).saturating_add(self.session_us)
    }

    /// Whether a controlled shutdown still waits for records that were acknowledged before their commit.
    pub(super) fn is_draining(&self) -> bool {
        matches!(self.shutdown, Some(Shutdown::Draining(_)))
    }

    pub(super) fn set_recorded(&mut self, is_recorded: bool) {
        self.is_recorded = is_recorded;
    }

    pub(super) fn begin_handover(&mut self) {
        self.wants_handover = true;
    }

    /// What a heartbeat has to carry, if the committed metadata have this version. A controller that records none gets it
    /// too, because the first heartbeat to its successor must have it.
    pub(super) fn unrecorded(&self, version: i64) -> Option<AcksAnnouncement> {
        (version < self.announcement.version).then(|| self.announcement.clone())
    }

    /// When [`AcksAnnouncer::drive`] is next due, in microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        let due_us = match &self.stage {
            Stage::Settled => (!self.topics.is_empty()).then_some(self.idle_review_us),
            Stage::Announcing => None,
            Stage::Reviewing(round) => (round.missing == 0).then_some(round.next_us),
        };
        match self.shutdown {
            None => due_us,
            Some(Shutdown::Draining(since_us)) => {
                let until_us = self.shutdown_deadline_us(since_us);
                Some(due_us.unwrap_or(until_us).min(until_us))
            }
            Some(Shutdown::Drained) => None,
        }
    }

    /// Goes on as far as it can. Returns whether there is news for a heartbeat.
    pub(super) fn drive(&mut self, now: Now, installed: Installed, out: &mut Outbox) -> bool {
        let announced = if self.is_recorded {
            installed.version
        } else {
            i64::MAX
        };
        if let Some(lease) = (self.renewal.as_mut()).and_then(|it| it.publish(now, announced)) {
            self.broadcast(&AcksMail::Lease(lease), out);
        }
        match self.shutdown {
            Some(Shutdown::Draining(since_us)) => {
                let until_us = self.shutdown_deadline_us(since_us);
                let is_reviewed =
                    matches!(&self.stage, Stage::Reviewing(round) if round.missing == 0);
                // Nothing has been acknowledged ahead of the followers since the lease ended.
                let is_hopeless =
                    installed.is_quorum_down && self.leases_end_us() <= now.monotonic_us;
                let is_over = until_us <= now.monotonic_us || is_hopeless && is_reviewed;
                if self.drain(now.monotonic_us, installed, out) {
                    self.shutdown = Some(Shutdown::Drained);
                } else if is_over {
                    warn!(
                        "stopping although followers may lack records that were acknowledged with acks=1, which are lost if another replica is elected"
                    );
                    self.shutdown = Some(Shutdown::Drained);
                }
                return !self.is_draining();
            }
            Some(Shutdown::Drained) => return false,
            None => {}
        }
        let version = self.announcement.version;
        while self.step(now.monotonic_us, installed, out) {}
        self.is_recorded && self.announcement.version > version
    }

    /// Reviews the shards for a shutdown. Returns whether no follower is left to wait for.
    fn drain(&mut self, now_us: u64, installed: Installed, out: &mut Outbox) -> bool {
        match &self.stage {
            _ if self.topics.is_empty() => return true,
            Stage::Reviewing(round) if round.missing > 0 => {}
            Stage::Reviewing(round) if round.kind == Review::Departure => {
                if round.is_complete(installed) {
                    self.topics.retain(|topic| round.needed.contains(topic));
                }
                self.announce();
                return true;
            }
            Stage::Reviewing(round) if round.is_drained(installed) && installed.is_quorum_down => {
                return true;
            }
            Stage::Reviewing(round) if round.is_drained(installed) => {
                self.begin_round(now_us, (Review::Departure, 1), installed, out);
            }
            Stage::Reviewing(round) if now_us < round.next_us => {}
            _ => self.begin_round(now_us, (Review::Shutdown, 1), installed, out),
        }
        false
    }

    /// Returns whether another step may follow at once.
    fn step(&mut self, now_us: u64, installed: Installed, out: &mut Outbox) -> bool {
        match &mut self.stage {
            Stage::Announcing => {
                if self.is_recorded && installed.version < self.announcement.version {
                    return false;
                }
                self.permit(out);
                self.stage = Stage::Settled;
            }
            Stage::Settled if !self.requested.is_empty() => {
                if self.topics.is_empty() {
                    self.idle_review_us = now_us + IDLE_US;
                }
                self.topics.extend(std::mem::take(&mut self.requested));
                self.announce();
            }
            Stage::Settled => {
                let kind = match std::mem::take(&mut self.wants_handover) {
                    _ if self.topics.is_empty() => return false,
                    true => Review::Handover,
                    false if self.idle_review_us <= now_us => Review::Idle,
                    false => return false,
                };
                self.idle_review_us = now_us + IDLE_US;
                self.begin_round(now_us, (kind, 1), installed, out);
            }
            Stage::Reviewing(round) if round.missing > 0 => return false,
            Stage::Reviewing(round) => {
                let is_drained = round.is_drained(installed);
                if round.kind == Review::Handover && !is_drained && round.number < HANDOVER_ROUNDS {
                    let (next, next_us) = ((round.kind, round.number + 1), round.next_us);
                    if next_us <= now_us {
                        self.begin_round(now_us, next, installed, out);
                    }
                    return false;
                }
                if round.is_complete(installed) {
                    self.topics.retain(|topic| round.needed.contains(topic));
                }
                // What stays is in both announcements.
                self.permit(out);
                self.announce();
            }
        }
        true
    }

    fn announce(&mut self) {
        let has_all_topics = self.topics.len() > ANNOUNCED_TOPICS_MAX;
        let listed = self.topics.iter().copied().filter(|_| !has_all_topics);
        let next = AcksAnnouncement {
            version: self.announcement.version,
            has_all_topics,
            topics: listed.collect(),
        };
        if next != self.announcement {
            self.announcement = next;
            self.announcement.version += 1;
        }
        self.stage = Stage::Announcing;
    }

    fn permit(&self, out: &mut Outbox) {
        self.broadcast(&AcksMail::Permit(Arc::new(self.topics.clone())), out);
    }

    fn begin_round(
        &mut self,
        now_us: u64,
        (kind, number): (Review, u32),
        installed: Installed,
        out: &mut Outbox,
    ) {
        self.broadcast(&AcksMail::Review(kind), out);
        self.stage = Stage::Reviewing(Round {
            kind,
            number,
            next_us: now_us + HANDOVER_PAUSE_US,
            missing: self.shards,
            needed: SortedSet::new(),
            moves: installed.moves,
        });
    }

    fn broadcast(&self, mail: &AcksMail, out: &mut Outbox) {
        out.broadcast(self.shards, || mail.clone().sent_by(ShardId(0)));
    }
}

#[cfg(test)]
mod tests;
