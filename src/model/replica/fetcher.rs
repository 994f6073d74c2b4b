//! All partitions that one shard follows at one leader, over one connection with one fetch session (KIP-227).
//!
//! Call order: [`Fetcher::next_request`] after every event; its answer goes to [`Fetcher::answered`], whose steps are
//! carried out and reported back ([`Fetcher::appended`], [`Fetcher::moved`], [`Fetcher::offsets_answered`], or
//! [`Fetcher::set_aside`] if the log fails). No request goes out while records of the last answer are being appended:
//! a fetch says what the log has. Only if that takes long, as on a disk that hangs, do the other partitions go on alone.
//! [`Fetcher::follow`] is called only when no append or truncation of that partition is in flight.
//!
//! The leader's session remembers what each partition asks for. A request names only partitions that have moved, and
//! an answer only those with news, so idle partitions cost nothing. A partition that does not fetch for a while is
//! taken out of the session: otherwise the leader would answer for it at once, each time.

use super::divergence::{EpochEnd, cut};
use super::errors;
use super::tier::TierTicket;
use crate::mutation::{Mutation, planted};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId};
use std::collections::VecDeque;

/// Milliseconds until a leader is asked again that has not heard of its election yet; they double each time.
const ELECTED_BACKOFF_MS: u32 = 10;

/// How long the appends of a response hold up the other partitions, in microseconds.
const APPENDS_WAIT_US: u64 = 500_000;

/// How long a partition waits for the state with which it restarts after a remote segment, in microseconds.
const TIER_WAIT_US: u64 = 30_000_000;

/// What the settings say.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetcherConfig {
    /// `replica.fetch.backoff.ms`.
    pub backoff_ms: u32,
    /// `replica.fetch.wait.max.ms`.
    pub wait_ms_max: i32,
    /// `replica.fetch.min.bytes`.
    pub bytes_min: i32,
    /// `replica.fetch.response.max.bytes`.
    pub bytes_max: i32,
    /// `replica.fetch.max.bytes`.
    pub partition_bytes_max: i32,
}

/// How a follower's log stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The offset behind its last record.
    pub end: Offset,
    /// The leader epoch that wrote its last record, even a deleted one; [`LeaderEpoch::UNKNOWN`] if there never was one.
    pub last_epoch: LeaderEpoch,
    /// Where it begins.
    pub log_start: Offset,
    /// What it knows to be committed.
    pub high_watermark: Offset,
}

/// A request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchPlan {
    /// The session, 0 for a new one.
    pub session_id: i32,
    /// 0 begins a session with all partitions; any other names what has changed.
    pub session_epoch: i32,
    /// What is asked for.
    pub partitions: Vec<FetchPartition>,
    /// What is not asked for any more.
    pub forgotten: Vec<PartitionId>,
    /// How long the leader may wait for records.
    pub wait_ms_max: i32,
    /// How many bytes it waits for.
    pub bytes_min: i32,
    /// How many bytes it sends.
    pub bytes_max: i32,
}

/// A partition of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPartition {
    /// The partition.
    pub id: PartitionId,
    /// The epoch in which the leader leads.
    pub leader_epoch: LeaderEpoch,
    /// The first offset that is missing.
    pub offset: Offset,
    /// The epoch that wrote the record before it.
    pub last_epoch: LeaderEpoch,
    /// Where the follower's log begins.
    pub log_start: Offset,
    /// How many bytes the leader sends of it.
    pub bytes_max: i32,
}

/// A partition of an answer. Its records stay with the caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionAnswer {
    /// The partition.
    pub id: PartitionId,
    /// Kafka's error code.
    pub error: i16,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// Where the leader's log begins.
    pub log_start: Offset,
    /// Where the follower's log is not the leader's.
    pub diverging: Option<EpochEnd>,
    /// Who leads, if it is another one.
    pub current_leader: Option<(NodeId, LeaderEpoch)>,
    /// Whether records came.
    pub has_records: bool,
}

/// What is to be done with a partition's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Append the records of the answer, then [`Fetcher::appended`].
    Append(PartitionId),
    /// Remove everything from this offset on, then [`Fetcher::moved`].
    Cut(PartitionId, Offset),
    /// Remove everything and begin at this offset, then [`Fetcher::moved`].
    BeginAt(PartitionId, Offset),
    /// Ask the leader where its log begins and ends (ListOffsets, with this epoch), then
    /// [`Fetcher::offsets_answered`].
    AskOffsets(PartitionId, LeaderEpoch),
    /// The log has new marks.
    Mark(PartitionId, Marks),
}

/// Marks of a follower's log, which follow the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marks {
    /// Everything before it is committed.
    pub high_watermark: Offset,
    /// Records before it are deleted.
    pub log_start: Offset,
}

/// Where a leader's log begins and ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderOffsets {
    /// The first offset.
    pub start: Offset,
    /// The offset behind the last record, committed or not.
    pub end: Offset,
}

/// The follower's end of one connection.
#[derive(Debug)]
pub struct Fetcher {
    config: FetcherConfig,
    session_id: i32,
    session_epoch: i32,
    under_way: bool,
    /// The last answer refused the session.
    session_refused: bool,
    paused_until_us: u64,
    /// When the appends of the last response are late, in microseconds.
    late_us: u64,
    partitions: SortedMap<PartitionId, Followed>,
    /// Partitions that may end before their leader's high watermark: only these can be throttled.
    lagging: SortedSet<PartitionId>,
    agenda: Agenda,
}

#[derive(Debug)]
struct Followed {
    leader_epoch: LeaderEpoch,
    position: Position,
    /// Nothing before this offset is asked for, though the log may end earlier: see [`Fetcher::begin_earlier`].
    floor: Offset,
    /// What the leader has told last.
    leader: Marks,
    /// The leader's log start offset as far as the log has been told it. The log's own may be later.
    taken_start: Offset,
    phase: Phase,
    /// The leader's session has it.
    in_session: bool,
    /// The next request names it; answers until then are about what it was.
    queued: bool,
    /// The log was empty under this leader and has not caught up yet, so all its records come from this leader.
    is_copying: bool,
    /// It has tried to skip the records in the remote tier, under this leader and since its last pause for that.
    has_tried_tier: bool,
    /// The leader has accepted its last fetch, and nothing has gone wrong since.
    is_accepted: bool,
    /// Errors one after the other.
    failures: u32,
    /// When it last got records, beside others: those that waited longest are named first.
    turn: u64,
}

/// A partition between two fetchers of its leader.
#[doc(hidden)]
#[derive(Debug)]
pub struct Transferred(Followed);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// It is in each request.
    Fetching,
    /// Its records are being appended.
    Appending,
    /// Its append has exceeded [`APPENDS_WAIT_US`], and the other partitions fetch without it.
    AppendingLate,
    /// The leader pushes its records. That ends like an append.
    Pushed,
    /// Its log is being cut or begun anew.
    Moving,
    /// The leader is asked where its log begins and ends.
    AsksOffsets,
    /// It fetches again at this time.
    Waiting(u64),
    /// Only [`Fetcher::follow`] goes on: another leader is about to be known, or the log has failed.
    Aside,
}

impl Phase {
    fn is_appending(self) -> bool {
        matches!(
            self,
            Phase::Appending | Phase::AppendingLate | Phase::Pushed
        )
    }
}

/// What the next request is made of.
#[derive(Default, Debug)]
struct Agenda {
    to_name: VecDeque<PartitionId>,
    forgotten: SortedSet<PartitionId>,
    timers: SortedSet<(u64, PartitionId)>,
    fetching: usize,
    appending: usize,
    turns: u64,
}

impl Agenda {
    fn enter(&mut self, id: PartitionId, followed: &mut Followed, phase: Phase) {
        self.leave_phase(id, followed.phase);
        followed.phase = phase;
        match phase {
            Phase::Fetching => {
                self.fetching += 1;
                self.name(id, followed);
                return;
            }
            Phase::Appending => {
                self.appending += 1;
                return;
            }
            Phase::Waiting(until) => {
                self.timers.insert((until, id));
            }
            Phase::AppendingLate
            | Phase::Pushed
            | Phase::Moving
            | Phase::AsksOffsets
            | Phase::Aside => {}
        }
        followed.is_accepted = false;
        self.forget(id, followed);
    }

    fn leave_phase(&mut self, id: PartitionId, phase: Phase) {
        match phase {
            Phase::Fetching => self.fetching -= 1,
            Phase::Appending => self.appending -= 1,
            Phase::Waiting(until) => {
                self.timers.remove(&(until, id));
            }
            Phase::AppendingLate
            | Phase::Pushed
            | Phase::Moving
            | Phase::AsksOffsets
            | Phase::Aside => {}
        }
    }

    fn name(&mut self, id: PartitionId, followed: &mut Followed) {
        if !std::mem::replace(&mut followed.queued, true) {
            self.to_name.push_back(id);
        }
    }

    fn forget(&mut self, id: PartitionId, followed: &mut Followed) {
        if std::mem::take(&mut followed.in_session) {
            self.forgotten.insert(id);
        }
    }
}

impl Fetcher {
    /// A fetcher without partitions.
    pub fn new(config: FetcherConfig) -> Fetcher {
        Fetcher {
            config,
            session_id: 0,
            session_epoch: 0,
            under_way: false,
            session_refused: false,
            paused_until_us: 0,
            late_us: 0,
            partitions: SortedMap::new(),
            lagging: SortedSet::new(),
            agenda: Agenda::default(),
        }
    }

    /// Other settings are in force.
    pub fn configure(&mut self, config: FetcherConfig) {
        self.config = config;
    }

    /// Whether no partition is followed: the connection may go.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// The partition follows this leader in this epoch. One that was followed begins anew.
    pub fn follow(&mut self, id: PartitionId, leader_epoch: LeaderEpoch, position: Position) {
        self.unfollow(id);
        let mut followed = Followed {
            leader_epoch,
            position,
            floor: Offset(0),
            leader: Marks {
                high_watermark: position.high_watermark,
                log_start: position.log_start,
            },
            taken_start: Offset(0),
            phase: Phase::Aside,
            in_session: false,
            queued: false,
            is_copying: false,
            has_tried_tier: false,
            is_accepted: false,
            failures: 0,
            turn: 0,
        };
        self.agenda.enter(id, &mut followed, Phase::Fetching);
        self.partitions.insert(id, followed);
    }

    /// The partition has another leader, or is gone.
    pub fn unfollow(&mut self, id: PartitionId) {
        self.take(id);
    }

    /// The partition's log has failed: it is left alone until it is followed anew.
    pub fn set_aside(&mut self, id: PartitionId) {
        if let Some(followed) = self.partitions.get_mut(&id) {
            self.agenda.enter(id, followed, Phase::Aside);
        }
    }

    // -- requests

    /// When [`Fetcher::next_request`] may have something that it does not have now, in monotonic microseconds.
    pub fn poll_timeout(&self) -> Option<u64> {
        if self.under_way {
            return None;
        }
        if self.agenda.appending > 0 {
            return self.holds_up_others().then_some(self.late_us);
        }
        let first = self.agenda.timers.first().map(|(at, _)| *at);
        match self.agenda.fetching {
            0 => first.map(|at| at.max(self.paused_until_us)),
            _ => Some(self.paused_until_us),
        }
    }

    /// Until then no more is to be fetched of throttled partitions that are behind their leader. They are looked at
    /// again after `replica.fetch.backoff.ms` at the latest, since throttles change. To be called before
    /// [`Fetcher::next_request`], as long as it is so.
    pub fn hold_back(
        &mut self,
        now: Now,
        until_us: u64,
        is_throttled: impl Fn(PartitionId) -> bool,
    ) {
        self.leave_late_appends_out(now);
        if !self.may_ask(now) {
            return;
        }
        self.wake_waiting(now);
        let again_us = now.monotonic_us + u64::from(self.config.backoff_ms.max(1)) * 1000;
        self.lagging.retain(|id| {
            let followed = self
                .partitions
                .get_mut(id)
                .expect("lagging partitions are followed");
            let is_behind = followed.leader.high_watermark > followed.position.end;
            if followed.phase == Phase::Fetching && is_behind && is_throttled(*id) {
                let phase = Phase::Waiting(until_us.min(again_us));
                self.agenda.enter(*id, followed, phase);
            }
            is_behind
        });
    }

    /// The next request, if one is due. One is under way at a time.
    pub fn next_request(&mut self, now: Now) -> Option<FetchPlan> {
        self.leave_late_appends_out(now);
        if !self.may_ask(now) {
            return None;
        }
        self.wake_waiting(now);
        if self.agenda.fetching == 0 {
            return None;
        }
        self.under_way = true;
        // A partition is back that the session still has. What the leader has told of it meanwhile was not taken, and
        // only a new session has that told again.
        let is_back = |id| {
            self.partitions
                .get(id)
                .is_some_and(|it| it.phase == Phase::Fetching)
        };
        if self.agenda.forgotten.iter().any(is_back) {
            self.session_epoch = 0;
        }
        let (partitions, forgotten) = match self.session_epoch {
            0 => (self.name_all(), Vec::new()),
            _ => self.name_changed(),
        };
        Some(FetchPlan {
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            partitions,
            forgotten,
            wait_ms_max: self.config.wait_ms_max,
            bytes_min: self.config.bytes_min,
            bytes_max: self.config.bytes_max,
        })
    }

    fn holds_up_others(&self) -> bool {
        self.agenda.appending > 0 && (self.agenda.fetching > 0 || !self.agenda.timers.is_empty())
    }

    fn leave_late_appends_out(&mut self, now: Now) {
        if self.holds_up_others() && self.late_us <= now.monotonic_us {
            for (id, followed) in self.partitions.iter_mut() {
                if followed.phase == Phase::Appending {
                    self.agenda.enter(*id, followed, Phase::AppendingLate);
                }
            }
        }
    }

    fn may_ask(&self, now: Now) -> bool {
        let busy = self.under_way || self.agenda.appending > 0;
        !busy && now.monotonic_us >= self.paused_until_us
    }

    fn wake_waiting(&mut self, now: Now) {
        while let Some(&(at, id)) = self.agenda.timers.first()
            && at <= now.monotonic_us
        {
            let followed = self
                .partitions
                .get_mut(&id)
                .expect("timers are of partitions");
            self.agenda.enter(id, followed, Phase::Fetching);
        }
    }

    fn name_all(&mut self) -> Vec<FetchPartition> {
        self.agenda.to_name.clear();
        self.agenda.forgotten.clear();
        let mut named = Vec::with_capacity(self.agenda.fetching);
        for (id, followed) in self.partitions.iter_mut() {
            followed.queued = false;
            followed.in_session = followed.phase == Phase::Fetching;
            if followed.in_session {
                named.push((followed.turn, followed.ask(*id, &self.config)));
            }
        }
        named.sort_by_key(|(turn, _)| *turn);
        named.into_iter().map(|(_, partition)| partition).collect()
    }

    fn name_changed(&mut self) -> (Vec<FetchPartition>, Vec<PartitionId>) {
        let mut named = Vec::with_capacity(self.agenda.to_name.len());
        for id in self.agenda.to_name.drain(..) {
            // Since it was queued it may have gone, or come again.
            let Some(followed) = self.partitions.get_mut(&id).filter(|it| it.queued) else {
                continue;
            };
            followed.queued = false;
            if followed.phase == Phase::Fetching {
                followed.in_session = true;
                named.push(followed.ask(id, &self.config));
            }
        }
        let forgotten = std::mem::take(&mut self.agenda.forgotten);
        (named, forgotten.into_iter().collect())
    }

    /// The connection was lost, and with it the answer.
    pub fn failed(&mut self, now: Now) {
        self.under_way = false;
        self.session_epoch = 0;
        self.pause(now);
    }

    fn pause(&mut self, now: Now) {
        self.paused_until_us = now.monotonic_us + u64::from(self.config.backoff_ms) * 1000;
    }

    // -- answers

    /// The request is answered: with an error of the whole request, or with its session and partitions.
    /// `epochs` looks up the largest epoch up to the given one in a partition's own log, and its end.
    pub fn answered(
        &mut self,
        now: Now,
        error: i16,
        session_id: i32,
        partitions: impl IntoIterator<Item = PartitionAnswer>,
        mut epochs: impl FnMut(PartitionId, LeaderEpoch) -> EpochEnd,
    ) -> Vec<Step> {
        self.under_way = false;
        if error != errors::NONE {
            self.refuse_session(now, error);
            return Vec::new();
        }
        self.session_refused = false;
        self.late_us = now.monotonic_us + APPENDS_WAIT_US;
        self.continue_session(session_id);
        let steps = partitions.into_iter().filter_map(|answer| {
            let followed = self.partitions.get_mut(&answer.id)?;
            if followed.queued || followed.phase != Phase::Fetching {
                return None;
            }
            let log_start = followed.position.log_start;
            let (phase, step) = match answer.error {
                errors::NONE => {
                    followed.failures = 0;
                    followed.take(&answer, &mut epochs)
                }
                _ => followed.react(&answer),
            };
            if followed.leader.high_watermark > followed.position.end {
                self.lagging.insert(answer.id);
            }
            let phase = match phase {
                Next::Stay => {
                    if followed.position.log_start != log_start {
                        self.agenda.name(answer.id, followed);
                    }
                    return step;
                }
                Next::Enter(phase) => phase,
                Next::WaitFrom(ms) => followed.wait(now, ms, &self.config),
            };
            self.agenda.enter(answer.id, followed, phase);
            step
        });
        steps.collect()
    }

    fn refuse_session(&mut self, now: Now, error: i16) {
        self.session_epoch = 0;
        if error == errors::FETCH_SESSION_ID_NOT_FOUND {
            self.session_id = 0;
        }
        let is_about_session = matches!(
            error,
            errors::FETCH_SESSION_ID_NOT_FOUND | errors::INVALID_FETCH_SESSION_EPOCH
        );
        // A full fetch is the remedy; if it has not helped, there is no hurry.
        if std::mem::replace(&mut self.session_refused, true) || !is_about_session {
            self.pause(now);
        }
    }

    fn continue_session(&mut self, session_id: i32) {
        let is_new = self.session_epoch == 0;
        self.session_epoch = match self.session_epoch {
            // The leader keeps no session for us, or has taken another for ours.
            _ if session_id == 0 || !is_new && session_id != self.session_id => 0,
            i32::MAX => 1,
            epoch => epoch + 1,
        };
        self.session_id = session_id;
    }

    /// The records of the last answer are in the log, which now ends at `end`. Answers its new marks.
    pub fn appended(
        &mut self,
        id: PartitionId,
        end: Offset,
        last_epoch: LeaderEpoch,
    ) -> Option<Marks> {
        let followed = self.partitions.get_mut(&id)?;
        if !followed.phase.is_appending() {
            return None;
        }
        followed.floor = Offset(0);
        followed.position.end = end;
        followed.position.last_epoch = last_epoch;
        self.agenda.turns += 1;
        followed.turn = self.agenda.turns;
        self.agenda.enter(id, followed, Phase::Fetching);
        followed.mark()
    }

    /// The records of the last answer could not be appended, or only the first of them. After a pause they are fetched
    /// from where the log stands, if it is open.
    pub fn append_failed(&mut self, now: Now, id: PartitionId, position: Option<Position>) {
        if let Some(followed) = self.partitions.get_mut(&id)
            && followed.phase.is_appending()
        {
            followed.position = position.unwrap_or(followed.position);
            let phase = followed.wait(now, self.config.backoff_ms, &self.config);
            self.agenda.enter(id, followed, phase);
        }
    }

    /// The log ends in the middle of the first batch of the last answer: records were deleted up to there. If nothing
    /// before counts any more, here or at the leader, the log is to begin anew with that batch, then
    /// [`Fetcher::moved`]. Says whether it is. The same offset is asked for again: the leader serves no earlier one.
    pub fn begin_earlier(&mut self, id: PartitionId) -> bool {
        let followed = self.partitions.get_mut(&id);
        let Some(followed) = followed.filter(|it| it.phase.is_appending()) else {
            return false;
        };
        if followed.position.log_start.max(followed.leader.log_start) < followed.position.end {
            return false;
        }
        followed.floor = followed.position.end;
        self.agenda.enter(id, followed, Phase::Moving);
        true
    }

    /// The log was cut, begun anew or opened in another directory, and stands there. Records that were on their way into
    /// it are gone.
    pub fn moved(&mut self, id: PartitionId, position: Position) {
        let Some(followed) = self.partitions.get_mut(&id) else {
            return;
        };
        if followed.phase == Phase::Moving || followed.phase.is_appending() {
            followed.position = position;
            followed.taken_start = followed.taken_start.min(position.log_start);
            self.lagging.insert(id);
            self.agenda.enter(id, followed, Phase::Fetching);
        } else if followed.position.log_start > position.log_start.max(followed.taken_start) {
            // The log has got records back before its start.
            followed.position.log_start = position.log_start.max(followed.taken_start);
            self.agenda.name(id, followed);
        }
    }

    /// Where the leader's log begins and ends; nothing if it did not say.
    ///
    /// A log that ends before ours was led by a broker that did not have all of ours: ours is cut. One that begins
    /// behind our end has lost what comes next for us: we begin there. Otherwise it has grown since, and we go on.
    pub fn offsets_answered(
        &mut self,
        now: Now,
        id: PartitionId,
        leader: Option<LeaderOffsets>,
    ) -> Option<Step> {
        let followed = self.partitions.get_mut(&id)?;
        if followed.phase != Phase::AsksOffsets {
            return None;
        }
        followed.floor = Offset(0);
        let own_end = followed.position.end;
        let (phase, step) = match leader {
            Some(leader) if leader.start < Offset(0) || leader.end < leader.start => (
                followed.wait(now, self.config.backoff_ms, &self.config),
                None,
            ),
            None => (
                followed.wait(now, self.config.backoff_ms, &self.config),
                None,
            ),
            Some(leader) if leader.end < own_end => {
                (Phase::Moving, Some(Step::Cut(id, leader.end)))
            }
            Some(leader) if leader.start > own_end => {
                (Phase::Moving, Some(Step::BeginAt(id, leader.start)))
            }
            Some(_) => (followed.wait(now, ELECTED_BACKOFF_MS, &self.config), None),
        };
        self.agenda.enter(id, followed, phase);
        step
    }
}

#[doc(hidden)]
impl Fetcher {
    /// Whether the partition follows this leader.
    pub fn follows(&self, id: PartitionId) -> bool {
        self.partitions.contains_key(&id)
    }

    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// Its partitions, in order.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.partitions.keys().copied()
    }

    /// Has the next request begin a session, because it takes a new connection.
    pub fn end_session(&mut self) {
        self.session_epoch = 0;
    }

    /// Whether the partition has been handed over, and is not back yet.
    pub fn is_pushed(&self, id: PartitionId) -> bool {
        (self.partitions.get(&id)).is_some_and(|it| it.phase == Phase::Pushed)
    }

    /// Removes a partition. For [`Fetcher::put`], the leader must have answered everything that it was asked about it.
    pub fn take(&mut self, id: PartitionId) -> Option<Transferred> {
        let mut followed = self.partitions.remove(&id)?;
        self.lagging.remove(&id);
        self.agenda.leave_phase(id, followed.phase);
        self.agenda.forget(id, &mut followed);
        Some(Transferred(followed))
    }

    /// Continues a partition where another fetcher of the same leader has left it. An append in progress holds up no other.
    pub fn put(&mut self, id: PartitionId, Transferred(mut followed): Transferred) {
        let phase = match std::mem::replace(&mut followed.phase, Phase::Aside) {
            Phase::Appending => Phase::AppendingLate,
            phase => phase,
        };
        (followed.queued, followed.is_accepted, followed.turn) = (false, false, 0);
        self.agenda.enter(id, &mut followed, phase);
        self.partitions.insert(id, followed);
        self.lagging.insert(id);
    }

    /// Whether a request is due, whose partitions [`Fetcher::hand_over`] may take.
    pub fn may_hand_over(&self, now: Now) -> bool {
        self.may_ask(now) && self.agenda.fetching > 0
    }

    /// Offers `join` the partitions that have all committed records. Those that it takes are pushed, and not fetched until
    /// [`Fetcher::appended`] or [`Fetcher::moved`].
    pub fn hand_over(&mut self, join: &mut dyn FnMut(FetchPartition) -> bool) {
        for (id, followed) in self.partitions.iter_mut() {
            if followed.phase == Phase::Fetching
                && followed.is_accepted
                && followed.position.end >= followed.leader.high_watermark
                && join(followed.ask(*id, &self.config))
            {
                followed.is_copying = false;
                self.agenda.enter(*id, followed, Phase::Pushed);
            }
        }
    }

    /// [`Fetcher::append_failed`], which also returns the log's new marks: retention, which makes room for the next
    /// append, stops at the high watermark.
    pub fn append_failed_with_marks(
        &mut self,
        now: Now,
        id: PartitionId,
        position: Option<Position>,
    ) -> Option<Marks> {
        if !self.partitions.get(&id)?.phase.is_appending() {
            return None;
        }
        self.append_failed(now, id, position);
        self.partitions.get_mut(&id)?.mark()
    }

    /// Declines a [`Step::Cut`]. The logs are compared again after a pause.
    pub fn decline_truncation(&mut self, now: Now, id: PartitionId) {
        if let Some(followed) = self.partitions.get_mut(&id) {
            let phase = followed.wait(now, self.config.backoff_ms, &self.config);
            self.agenda.enter(id, followed, phase);
        }
    }

    /// Has the next request name the partition although it has not moved.
    pub fn name_again(&mut self, id: PartitionId) {
        if let Some(followed) = self.partitions.get_mut(&id) {
            self.agenda.name(id, followed);
        }
    }

    /// Gives up the records of the last response, to copy the leader's log from its start, then [`Fetcher::moved`].
    /// Returns the leader's offsets, or nothing if such a copy is already under way.
    pub fn restart_copy(&mut self, id: PartitionId) -> Option<Marks> {
        let followed = self.partitions.get_mut(&id)?;
        let Marks {
            log_start,
            high_watermark,
        } = followed.leader;
        // A replica that has all committed records may be in the ISR, and must keep them.
        let is_lagging = followed.position.end < high_watermark;
        if followed.is_copying
            || !is_lagging
            || log_start < Offset(0)
            || planted(Mutation::TombstoneMissed)
        {
            return None;
        }
        self.agenda.enter(id, followed, Phase::Moving);
        Some(followed.leader)
    }

    /// Has a partition wait for a [`super::TierInquiry`]: after OFFSET_MOVED_TO_TIERED_STORAGE, or if `is_wanted` in the place
    /// of the first append to an empty log that lacks committed records. Two required inquiries have a backoff between them.
    pub fn await_tier(
        &mut self,
        now: Now,
        id: PartitionId,
        is_required: bool,
        is_wanted: impl FnOnce() -> bool,
    ) -> Option<TierTicket> {
        let followed = self.partitions.get_mut(&id)?;
        let Position { end, log_start, .. } = followed.position;
        let is_due = match followed.phase {
            Phase::Waiting(_) => is_required && !std::mem::take(&mut followed.has_tried_tier),
            Phase::Appending => {
                let is_first = followed.is_copying && log_start == end && !followed.has_tried_tier;
                is_first && !is_required && is_wanted()
            }
            _ => false,
        };
        if !is_due {
            return None;
        }
        let until_us = now.monotonic_us + TIER_WAIT_US;
        followed.has_tried_tier = true;
        self.agenda.enter(id, followed, Phase::Waiting(until_us));
        Some(TierTicket {
            id,
            leader_epoch: followed.leader_epoch,
            own_end: end,
            is_required,
            until_us,
        })
    }

    /// Whether the partition still waits for that inquiry.
    pub fn awaits_tier(&self, ticket: TierTicket) -> bool {
        self.partitions.get(&ticket.id).is_some_and(|it| {
            (it.leader_epoch, it.phase) == (ticket.leader_epoch, Phase::Waiting(ticket.until_us))
        })
    }

    /// Whether the log may restart with the result of that inquiry. The result of a required one may come late, as long as
    /// the log has not moved: a slow store might otherwise miss every inquiry.
    pub fn may_restart_after_tier(&self, ticket: TierTicket) -> bool {
        let is_stuck = self.partitions.get(&ticket.id).is_some_and(|it| {
            (it.leader_epoch, it.position.end) == (ticket.leader_epoch, ticket.own_end)
                && matches!(it.phase, Phase::Fetching | Phase::Waiting(_))
        });
        self.awaits_tier(ticket) || ticket.is_required && is_stuck
    }

    /// The partition fetches again, after a backoff if it cannot do without the remote tier.
    pub fn give_up_tier(&mut self, now: Now, ticket: TierTicket) {
        if self.awaits_tier(ticket)
            && let Some(followed) = self.partitions.get_mut(&ticket.id)
        {
            followed.has_tried_tier = !ticket.is_required;
            let phase = match ticket.is_required {
                true => followed.wait(now, self.config.backoff_ms, &self.config),
                false => Phase::Fetching,
            };
            self.agenda.enter(ticket.id, followed, phase);
        }
    }

    /// The log restarts after a remote segment, then [`Fetcher::moved`].
    pub fn restart_after_tier(&mut self, id: PartitionId) {
        if let Some(followed) = self.partitions.get_mut(&id) {
            followed.floor = Offset(0);
            self.agenda.enter(id, followed, Phase::Moving);
        }
    }

    /// The offsets that the partition's log should have taken over from the leader by now.
    pub fn marks(&self, id: PartitionId) -> Option<Marks> {
        let followed = self.partitions.get(&id)?;
        Some(Marks {
            high_watermark: followed.position.high_watermark,
            log_start: followed.taken_start,
        })
    }
}

/// Where an answer leads a partition.
enum Next {
    Stay,
    Enter(Phase),
    /// It waits so many milliseconds after the first error, twice as many after the next.
    WaitFrom(u32),
}

impl Followed {
    fn ask(&self, id: PartitionId, config: &FetcherConfig) -> FetchPartition {
        FetchPartition {
            id,
            leader_epoch: self.leader_epoch,
            offset: self.position.end.max(self.floor),
            last_epoch: self.position.last_epoch,
            log_start: self.position.log_start,
            bytes_max: config.partition_bytes_max,
        }
    }

    /// An answer without an error.
    fn take(
        &mut self,
        answer: &PartitionAnswer,
        epochs: &mut impl FnMut(PartitionId, LeaderEpoch) -> EpochEnd,
    ) -> (Next, Option<Step>) {
        let id = answer.id;
        let is_empty = self.position.log_start == self.position.end;
        if let Some(leader) = answer.diverging {
            let mut to = cut(leader, epochs(id, leader.epoch), self.position.end);
            if planted(Mutation::TruncatedToHighWatermark) {
                to = self.position.high_watermark;
            }
            // An empty log may name an epoch in which nothing was written. The leader's older one then takes its place.
            if is_empty && to == self.position.end && leader.epoch < self.position.last_epoch {
                self.position.last_epoch = leader.epoch;
                return (Next::Enter(Phase::Fetching), None);
            }
            // Anything else would be asked again and answered again.
            let gets_on = (Offset(0)..self.position.end).contains(&to);
            return match gets_on {
                true => (Next::Enter(Phase::Moving), Some(Step::Cut(id, to))),
                false => (Next::WaitFrom(u32::MAX), None),
            };
        }
        self.leader = Marks {
            high_watermark: answer.high_watermark,
            log_start: answer.log_start,
        };
        self.is_accepted = true;
        self.is_copying =
            (self.is_copying || is_empty) && self.position.end < answer.high_watermark;
        if answer.has_records {
            return (Next::Enter(Phase::Appending), Some(Step::Append(id)));
        }
        (Next::Stay, self.mark().map(|marks| Step::Mark(id, marks)))
    }

    fn react(&mut self, answer: &PartitionAnswer) -> (Next, Option<Step>) {
        let newer_leader =
            { answer.current_leader }.is_some_and(|(_, epoch)| epoch > self.leader_epoch);
        match answer.error {
            errors::OFFSET_OUT_OF_RANGE => (
                Next::Enter(Phase::AsksOffsets),
                Some(Step::AskOffsets(answer.id, self.leader_epoch)),
            ),
            errors::FENCED_LEADER_EPOCH => (Next::Enter(Phase::Aside), None),
            errors::NOT_LEADER_OR_FOLLOWER if newer_leader => (Next::Enter(Phase::Aside), None),
            // The leader's image is older than ours.
            errors::NOT_LEADER_OR_FOLLOWER
            | errors::UNKNOWN_LEADER_EPOCH
            | errors::UNKNOWN_TOPIC_ID
            | errors::UNKNOWN_TOPIC_OR_PARTITION => (Next::WaitFrom(ELECTED_BACKOFF_MS), None),
            _ => (Next::WaitFrom(u32::MAX), None),
        }
    }

    /// Waits `ms`, doubled with each error in a row, and `replica.fetch.backoff.ms` at most.
    fn wait(&mut self, now: Now, ms: u32, config: &FetcherConfig) -> Phase {
        let doubled = u64::from(ms) << self.failures.min(16);
        self.failures += 1;
        let ms = doubled.min(config.backoff_ms.into());
        Phase::Waiting(now.monotonic_us + ms * 1000)
    }

    /// Moves the log's marks after the leader's, if they move. They never go back: what was committed is.
    fn mark(&mut self) -> Option<Marks> {
        let position = &mut self.position;
        let high_watermark = self.leader.high_watermark.min(position.end);
        let high_watermark = high_watermark.max(position.high_watermark);
        // Only what is committed can have been deleted.
        let log_start = self.leader.log_start.min(high_watermark);
        let log_start = log_start.max(self.taken_start);
        let moves = (high_watermark, log_start) != (position.high_watermark, self.taken_start);
        self.taken_start = log_start;
        position.high_watermark = high_watermark;
        position.log_start = position.log_start.max(log_start);
        moves.then_some(Marks {
            high_watermark,
            log_start,
        })
    }
}
