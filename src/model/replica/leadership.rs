//! One partition as its leader sees it: how far each follower has come, what is committed, and which followers are in
//! sync.
//!
//! Call order: an event ([`Leadership::appended`], [`Leadership::fetched`], [`Leadership::install`],
//! [`Leadership::change_answered`], [`Leadership::handle_timeout`]) answers the high watermark. After every event but
//! an append, [`Leadership::change_wanted`] says what to ask the controller for.
//!
//! A follower that stands at the end of the log has caught up for as long as nothing is appended. So partitions that a
//! fetch session leaves out need not be reported, and thousands of idle ones cost nothing. The exception is the first
//! fetch after [`Leadership::install`]: a follower that has left the ISR or registered again has to prove what it has.
//! Once records are appended, an idle follower's lag counts from the last request of its session ([`LastFetch`]), so
//! one that stopped fetching long ago leaves the ISR without holding producers up for `replica.lag.time.max.ms`.
//!
//! A partition with one replica has no [`Followers`], and an append costs it two stores.

use super::errors;
use super::membership::{ChangeAnswer, InSyncBroker, IsrChange, Progress, Reaction, reaction};
use crate::metadata::{Broker, Image, Partition, UNCOMPARED_DIRECTORY};
use crate::mutation::{Mutation, planted};
use crate::sorted::SortedSet;
use crate::types::{InSyncChanges, LeaderEpoch, NodeId, Now, Offset, Uuid};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Microseconds until a follower that the controller has refused may be proposed again.
const REFUSED_US: u64 = 1_000_000;
/// Microseconds that an idle follower has at least to fetch an append: its silence may have been a pause of the leader.
const IDLE_GRACE_US: u64 = 1_000_000;
/// A leader resigns when its followers were silent at this many checks in a row. Unlike a duration, a count does not
/// grow while the leader itself is paused.
pub const SILENT_CHECKS: u8 = 4;
/// Until this check it repeats a failed resignation and keeps the ISR, without which nobody could succeed it.
const RESIGNING_CHECKS_MAX: u8 = 4 * SILENT_CHECKS;
/// The broker epoch of a follower that does not tell it.
const NO_BROKER_EPOCH: i64 = -1;
/// The `acks` of a producer that waits for all replicas in sync.
const ACKS_ALL: i16 = -1;

/// Where the registrations of brokers are looked up.
pub trait Brokers {
    /// A broker's registration.
    fn broker(&self, id: NodeId) -> Option<&Broker>;
}

impl Brokers for Image {
    fn broker(&self, id: NodeId) -> Option<&Broker> {
        Image::broker(self, id).map(|broker| &**broker)
    }
}

/// What the settings say.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeadershipConfig {
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: u32,
    /// The topic's `min.insync.replicas`.
    pub min_insync: u16,
}

/// A follower's fetch that agrees with the leader's log (see [`super::compare`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerFetch {
    /// The follower.
    pub follower: NodeId,
    /// Its broker epoch; -1 from those that do not tell it.
    pub broker_epoch: i64,
    /// It has everything before this offset.
    pub offset: Offset,
    /// Where its log begins.
    pub log_start: Offset,
}

/// The time of the last request of a fetch session, which counts as a fetch of all its partitions.
#[derive(Clone, Default, Debug)]
pub struct LastFetch(Arc<AtomicU64>);

impl LastFetch {
    pub fn set(&self, now: Now) {
        self.0.store(now.monotonic_us, Ordering::Relaxed);
    }
}

/// Why a follower's fetch is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchRefusal {
    /// The leader does not know it as a replica, or not yet: UNKNOWN_LEADER_EPOCH.
    NotReplica,
    /// The broker has registered again since: NOT_LEADER_OR_FOLLOWER.
    StaleBrokerEpoch,
}

impl FetchRefusal {
    /// Kafka's error code.
    pub fn code(self) -> i16 {
        match self {
            FetchRefusal::NotReplica => errors::UNKNOWN_LEADER_EPOCH,
            FetchRefusal::StaleBrokerEpoch => errors::NOT_LEADER_OR_FOLLOWER,
        }
    }
}

/// Fewer replicas are in sync than `min.insync.replicas`: NOT_ENOUGH_REPLICAS.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotEnoughReplicas;

/// What a producer with `acks=all` is told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acknowledgement {
    /// Nothing yet.
    Awaited,
    /// Its records are committed.
    Committed,
    /// They are, but the in-sync set has become too small: NOT_ENOUGH_REPLICAS_AFTER_APPEND.
    TooFewReplicas,
}

/// The in-sync set beside `min.insync.replicas`, or beside the number of replicas if that is smaller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MinInSync {
    /// It is smaller: nothing is committed.
    Under,
    /// It is as large: one more may not leave.
    At,
    /// It is larger.
    Above,
}

/// A follower, for people.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerState {
    /// The follower.
    pub id: NodeId,
    /// Whether it is in sync.
    pub in_sync: bool,
    /// It has everything before this offset; nothing before its first fetch.
    pub end: Option<Offset>,
    /// Where its log begins; nothing before its first fetch.
    pub log_start: Option<Offset>,
    /// Records that it does not have yet; all of them before its first fetch.
    pub lag_records: i64,
    /// Milliseconds since it had everything, 0 if it has; nothing if it never had under this leader.
    pub lag_ms: Option<u64>,
}

/// A partition that this broker leads, in one leader epoch.
#[derive(Clone, Debug)]
pub struct Leadership {
    me: NodeId,
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    config: LeadershipConfig,
    /// Where the own replica ends.
    end: Offset,
    high_watermark: Offset,
    /// Where the log ended when this leadership began.
    epoch_start: Offset,
    /// Nothing where this is the only replica.
    followers: Option<Box<Followers>>,
}

/// The new replica of a reassignment that replaces one by another. It does not count towards `min.insync.replicas` while
/// it is in neither the ISR nor the ELR.
///
/// Kafka counts it, so that a topic with fewer replicas than that minimum commits nothing during the copy. The controller
/// counts it too, and keeps an ELR meanwhile. That stays correct: such a topic commits only while all the other replicas are
/// in sync, and so while the ELR is empty.
fn replacement(partition: &Partition) -> Option<NodeId> {
    let is_candidate = |id: &NodeId| partition.isr.contains(id) || partition.elr.contains(id);
    match (&partition.adding[..], &partition.removing[..]) {
        ([new], [_]) if !is_candidate(new) => Some(*new),
        _ => None,
    }
}

#[derive(Clone, Debug)]
struct Followers {
    all: Vec<Follower>,
    /// Members of the in-sync set, the leader among them.
    isr_count: usize,
    /// Replicas that a reassignment adds, which do not count as missing.
    adding_count: usize,
    /// See [`replacement`].
    replacement: Option<NodeId>,
    own_broker_epoch: i64,
    change: Progress,
    /// What has become of changes since [`Leadership::take_changes`].
    changes: InSyncChanges,
    /// At how many checks in a row no active follower had fetched.
    silent_checks: u8,
}

#[derive(Clone, Debug)]
struct Follower {
    id: NodeId,
    /// In the committed in-sync set.
    in_sync: bool,
    /// An open change adds it to the in-sync set.
    joining: bool,
    /// The controller has added it, and no image says so yet.
    awaits_image: bool,
    /// Not in sync, but so close that the high watermark waits for it. Otherwise it could run after it forever.
    awaited: bool,
    /// Where its records lie.
    directory: Uuid,
    /// The epoch of its registration.
    registered: Option<i64>,
    /// Neither fenced nor shutting down, and the directory has not failed.
    active: bool,
    fenced: bool,
    /// The broker epoch that it fetched with.
    broker_epoch: Option<i64>,
    end: Offset,
    log_start: Offset,
    /// It has registered again or left the ISR, and has not caught up since. It is not awaited, however recent its last
    /// catch-up is: unlike in Kafka, producers do not wait while a restarted broker copies what it has missed.
    has_backlog: bool,
    /// When it last had everything.
    caught_up_us: Option<u64>,
    /// That time, while `caught_up_us` is cleared because it was silent. It is only reported.
    before_silence_us: Option<u64>,
    /// Its last fetch, and where the leader's log ended then.
    last_fetch: Option<(u64, Offset)>,
    /// An earlier time and end of the leader's log, which its confirmations have not reached yet.
    milestone: (u64, Offset),
    /// Since when it has been asking for the same records again, in microseconds.
    stuck_since_us: Option<u64>,
    /// The fetch session in which it last read the partition.
    session: Option<LastFetch>,
    /// The controller has refused it; it is not proposed before.
    refused_until_us: u64,
    /// At how many checks in a row it was behind and had not fetched.
    silent_checks: u8,
}

impl Follower {
    /// Whether the high watermark waits for it.
    fn counts_for_commit(&self) -> bool {
        self.in_sync || self.joining || self.awaited
    }

    fn new(id: NodeId) -> Follower {
        Follower {
            id,
            in_sync: false,
            joining: false,
            awaits_image: false,
            awaited: false,
            directory: Uuid::ZERO,
            registered: None,
            active: false,
            fenced: true,
            broker_epoch: None,
            end: Offset::UNKNOWN,
            log_start: Offset::UNKNOWN,
            has_backlog: false,
            caught_up_us: None,
            before_silence_us: None,
            last_fetch: None,
            milestone: (0, Offset::UNKNOWN),
            stuck_since_us: None,
            session: None,
            refused_until_us: 0,
            silent_checks: 0,
        }
    }

    /// Takes over what the metadata says of its broker.
    fn register(&mut self, broker: Option<&Broker>) {
        let registered = broker.map(|broker| broker.epoch);
        if registered != self.registered && self.broker_epoch == Some(NO_BROKER_EPOCH) {
            // It may have begun anew since it fetched, with less than it had.
            self.broker_epoch = None;
        }
        self.registered = registered;
        self.active = broker.is_some_and(|it| {
            it.is_active()
                && (it.has_online(self.directory) || self.directory == UNCOMPARED_DIRECTORY)
        });
        self.fenced = broker.is_none_or(|broker| broker.fenced);
    }

    /// Whether its broker may be in an in-sync set (KIP-841, KIP-903).
    fn is_eligible(&self) -> bool {
        let epoch_holds = match self.broker_epoch {
            None => false,
            Some(NO_BROKER_EPOCH) => true,
            epoch => epoch == self.registered,
        };
        self.active && (epoch_holds || planted(Mutation::InSyncWithoutEpochs))
    }

    /// The time from which its lag counts if it had all records until `now`.
    fn idle_until_us(&self, now: Now, lag_ms_max: u32) -> u64 {
        let Some(session) = &self.session else {
            return now.monotonic_us;
        };
        let silence_us_max = (u64::from(lag_ms_max) * 1000).saturating_sub(IDLE_GRACE_US);
        let earliest_us = now.monotonic_us.saturating_sub(silence_us_max);
        session.0.load(Ordering::Relaxed).max(earliest_us)
    }

    /// When it will have been behind for too long; nothing while it is not behind.
    fn expires_us(&self, leader_end: Offset, lag_ms_max: u32) -> Option<u64> {
        let behind = self.end < leader_end;
        let allowed = u64::from(lag_ms_max) * 1000;
        behind.then(|| self.caught_up_us.map_or(0, |at| at + allowed + 1))
    }

    fn is_caught_up(&self, now: Now, leader_end: Offset, lag_ms_max: u32) -> bool {
        self.expires_us(leader_end, lag_ms_max)
            .is_none_or(|at| now.monotonic_us < at)
    }
}

impl Leadership {
    /// This broker, `me`, leads `partition` from now on. Its log ends at `own_end` and was committed up to
    /// `high_watermark`, as far as it knows.
    pub fn new(
        now: Now,
        me: NodeId,
        partition: &Partition,
        brokers: &impl Brokers,
        config: LeadershipConfig,
        own_end: Offset,
        high_watermark: Offset,
    ) -> Leadership {
        let mut leadership = Leadership {
            me,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            config,
            end: own_end,
            high_watermark: high_watermark.min(own_end),
            epoch_start: own_end,
            followers: None,
        };
        leadership.take_over(partition, brokers);
        for follower in leadership.followers.iter_mut().flat_map(|it| &mut it.all) {
            // It has the whole time to show up.
            follower.caught_up_us = follower.in_sync.then_some(now.monotonic_us);
        }
        leadership.raise(now);
        leadership
    }

    /// The metadata has changed: the partition, in the same leader epoch, or the registration of a broker that holds
    /// it. An older partition changes nothing.
    pub fn install(&mut self, now: Now, partition: &Partition, brokers: &impl Brokers) -> Offset {
        assert_eq!(
            partition.leader_epoch, self.leader_epoch,
            "another leader epoch is another leadership"
        );
        if partition.partition_epoch > self.partition_epoch {
            self.partition_epoch = partition.partition_epoch;
            self.take_over(partition, brokers);
        } else if let Some(followers) = &mut self.followers {
            if partition.partition_epoch == self.partition_epoch {
                // The response to a change that completes a reassignment names only the ISR.
                followers.adding_count = partition.adding.len();
                followers.replacement = replacement(partition);
                for follower in &mut followers.all {
                    follower.awaits_image = false;
                }
            }
            followers.register(self.me, brokers);
        }
        self.raise(now)
    }

    /// Other settings are in force.
    pub fn configure(&mut self, now: Now, config: LeadershipConfig) -> Offset {
        self.config = config;
        self.raise(now)
    }

    fn take_over(&mut self, partition: &Partition, brokers: &impl Brokers) {
        let me = self.me;
        let (mut known, mut changes) = (Vec::new(), InSyncChanges::default());
        if let Some(mut before) = self.followers.take() {
            before.count_installed(&partition.isr);
            (known, changes) = (before.all, before.changes);
        }
        let others = partition.replicas.iter().filter(|id| **id != me);
        let all: Vec<Follower> = others
            .map(|id| {
                let at = known.iter().position(|follower| follower.id == *id);
                let mut follower =
                    at.map_or_else(|| Follower::new(*id), |at| known.swap_remove(at));
                let in_sync = partition.isr.contains(id);
                if follower.in_sync && !in_sync {
                    // It may have lost its log: only a new fetch makes it eligible again.
                    follower.broker_epoch = None;
                }
                follower.in_sync = in_sync;
                (follower.joining, follower.awaits_image) = (false, false);
                follower.directory = partition.directory_of(*id).unwrap_or_default();
                follower
            })
            .collect();
        if all.is_empty() {
            return;
        }
        let mut followers = Followers {
            isr_count: 1 + all.iter().filter(|it| it.in_sync).count(),
            adding_count: partition.adding.len(),
            replacement: replacement(partition),
            own_broker_epoch: NO_BROKER_EPOCH,
            change: Progress::Settled,
            changes,
            silent_checks: 0,
            all,
        };
        followers.register(me, brokers);
        self.followers = Some(Box::new(followers));
    }

    /// The own replica has everything before `own_end`.
    #[inline]
    pub fn appended(&mut self, now: Now, own_end: Offset) -> Offset {
        debug_assert!(own_end >= self.end, "a leader's log does not shrink");
        let Some(followers) = &mut self.followers else {
            self.end = own_end;
            self.high_watermark = own_end;
            return own_end;
        };
        for follower in &mut followers.all {
            if follower.end >= self.end {
                let until_us = follower.idle_until_us(now, self.config.lag_ms_max);
                follower.caught_up_us = follower.caught_up_us.max(Some(until_us));
            }
        }
        self.end = own_end;
        self.raise(now)
    }

    /// A follower has fetched.
    pub fn fetched(&mut self, now: Now, fetch: FollowerFetch) -> Result<Offset, FetchRefusal> {
        let followers = self.followers.iter_mut().flat_map(|it| &mut it.all);
        let follower = { followers }
            .find(|it| it.id == fetch.follower)
            .ok_or(FetchRefusal::NotReplica)?;
        let told = fetch.broker_epoch != NO_BROKER_EPOCH;
        if told
            && follower
                .registered
                .is_some_and(|epoch| epoch > fetch.broker_epoch)
        {
            return Err(FetchRefusal::StaleBrokerEpoch);
        }
        if follower.broker_epoch.replace(fetch.broker_epoch) != Some(fetch.broker_epoch)
            && !(follower.in_sync || follower.joining)
        {
            (follower.has_backlog, follower.last_fetch) = (true, None);
        }
        if fetch.offset >= self.end {
            follower.caught_up_us = Some(now.monotonic_us);
            follower.has_backlog = false;
        } else if let Some((at, leader_end)) = follower.last_fetch
            && fetch.offset >= leader_end
        {
            // It has what there was when it last asked. Under steady load it never has more.
            follower.caught_up_us = follower.caught_up_us.max(Some(at));
            follower.has_backlog = false;
        }
        let is_repeated = fetch.offset == follower.end
            && follower
                .last_fetch
                .is_some_and(|(_, end)| fetch.offset < end);
        follower.stuck_since_us = follower
            .stuck_since_us
            .or(Some(now.monotonic_us))
            .filter(|_| is_repeated);
        follower.last_fetch = Some((now.monotonic_us, self.end));
        follower.end = fetch.offset;
        follower.log_start = fetch.log_start;
        Ok(self.raise(now))
    }

    /// Raises the high watermark to what the in-sync set has, an open change's members and those about to join
    /// included. It stays where it is while too few are in sync (KAFKA-15583).
    fn raise(&mut self, now: Now) -> Offset {
        let min_insync = self.min_insync();
        let Some(followers) = &mut self.followers else {
            self.high_watermark = self.end;
            return self.end;
        };
        let mut common = self.end;
        for follower in &mut followers.all {
            follower.awaited = !follower.in_sync
                && !follower.joining
                && !follower.has_backlog
                && follower.is_eligible()
                && follower.is_caught_up(now, self.end, self.config.lag_ms_max);
            if follower.counts_for_commit() && !planted(Mutation::CommittedBeforeFollowers) {
                common = common.min(follower.end);
            }
        }
        if followers.isr_count >= min_insync {
            self.high_watermark = self.high_watermark.max(common);
        }
        self.high_watermark
    }

    /// `min.insync.replicas`, or the number of replicas if that is smaller.
    fn min_insync(&self) -> usize {
        let followers = self.followers.as_ref();
        let replicas =
            followers.map_or(1, |it| it.all.len() + usize::from(it.replacement.is_none()));
        replicas.min(self.config.min_insync.into())
    }

    // -- the in-sync set

    /// When [`Leadership::handle_timeout`] is due, in monotonic microseconds.
    pub fn poll_timeout(&self) -> Option<u64> {
        let followers = self.followers.as_deref()?;
        let lag_ms_max = self.config.lag_ms_max;
        let settled = followers.change == Progress::Settled && !self.is_resigning();
        let due = followers.all.iter().flat_map(|follower| {
            let waited_for = follower.awaited || settled && follower.in_sync;
            let expires = waited_for.then(|| follower.expires_us(self.end, lag_ms_max));
            let joins = settled && self.may_join(follower);
            let joins = joins.then_some(follower.refused_until_us);
            expires.flatten().into_iter().chain(joins)
        });
        let again = match followers.change {
            Progress::Again(at, _) => Some(at),
            _ => None,
        };
        due.chain(again).min()
    }

    /// Time has passed: a follower that has been behind for too long is not waited for any more.
    pub fn handle_timeout(&mut self, now: Now) -> Offset {
        self.raise(now)
    }

    /// What to ask the controller for: followers that have been behind for too long leave the in-sync set, one that has
    /// caught up joins it. One change is open at a time; it is told once, and again after an error that may pass.
    pub fn change_wanted(&mut self, now: Now) -> Option<IsrChange> {
        let change = match &self.followers.as_deref()?.change {
            Progress::Again(at, change) if *at <= now.monotonic_us => change.clone(),
            Progress::Settled if !self.is_resigning() => self.propose(now)?,
            _ => return None,
        };
        let followers = self.followers.as_deref_mut()?;
        for follower in &mut followers.all {
            let member = change.isr.iter().any(|it| it.id == follower.id);
            follower.joining = member && !follower.in_sync;
        }
        followers.change = Progress::Asked(change.clone());
        Some(change)
    }

    fn propose(&self, now: Now) -> Option<IsrChange> {
        let followers = self.followers.as_deref()?;
        let lag_ms_max = self.config.lag_ms_max;
        let stays = |it: &Follower| it.in_sync && it.is_caught_up(now, self.end, lag_ms_max);
        let staying = followers.all.iter().filter(|it| stays(it)).count();
        // Some leave, or one joins: a follower that the controller refuses does not keep others in.
        let joins = match staying + 1 == followers.isr_count {
            false => None,
            true => Some(
                followers
                    .all
                    .iter()
                    .find(|it| self.may_join(it) && it.refused_until_us <= now.monotonic_us)?,
            ),
        };
        let own = InSyncBroker {
            id: self.me,
            broker_epoch: followers.own_broker_epoch,
        };
        let members = followers.all.iter().filter(|it| stays(it)).chain(joins);
        let members = members.map(|it| InSyncBroker {
            id: it.id,
            broker_epoch: it.broker_epoch.unwrap_or(NO_BROKER_EPOCH),
        });
        Some(IsrChange {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: std::iter::once(own).chain(members).collect(),
            recovering: false,
        })
    }

    /// Whether a follower has all that is committed, and keeps up. What lies before this leader's epoch may have been
    /// committed by the leader before it. Where too few are in sync nothing more is committed: then one that is gone has
    /// all of it, and would join and leave again without end.
    fn may_join(&self, follower: &Follower) -> bool {
        follower.awaited && follower.end >= self.high_watermark && follower.end >= self.epoch_start
    }

    /// The change that was made on `partition_epoch` is answered. An answer that comes after a newer image is ignored.
    ///
    /// A shrink takes effect only with its image. The controller may have moved the removed followers to the ELR under
    /// a `min.insync.replicas` that this leader has not received yet, and the ELR must have every committed record.
    pub fn change_answered(
        &mut self,
        now: Now,
        partition_epoch: i32,
        answer: ChangeAnswer,
    ) -> Offset {
        let Some(followers) = self.followers.as_deref_mut() else {
            return self.high_watermark;
        };
        let asked = match &followers.change {
            Progress::Asked(change) if change.partition_epoch == partition_epoch => change.clone(),
            _ => return self.high_watermark,
        };
        if !asked.includes(self.me) {
            // Whatever has become of a resignation, waiting for the whole ISR stays safe. The next check repeats it,
            // unless the controller does not know resignations.
            if answer == ChangeAnswer::Refused(errors::INVALID_REQUEST) {
                followers.silent_checks = 0;
            }
            followers.change = Progress::Settled;
            return self.raise(now);
        }
        let reaction = match answer {
            ChangeAnswer::Changed {
                leader_epoch,
                partition_epoch,
                isr,
            } => {
                if leader_epoch == self.leader_epoch && partition_epoch >= self.partition_epoch {
                    followers.count(isr.len());
                    if followers.loses_member(&isr) && !planted(Mutation::ShrunkBeforeImage) {
                        followers.change = Progress::AwaitsImage;
                        return self.raise(now);
                    }
                    self.partition_epoch = partition_epoch;
                    followers.settle(|id| isr.contains(&id));
                    return self.raise(now);
                }
                Reaction::AwaitImage
            }
            ChangeAnswer::Refused(code) => {
                followers.changes.failures += 1;
                reaction(code)
            }
            ChangeAnswer::Lost => Reaction::Retry,
        };
        match reaction {
            Reaction::AwaitImage if planted(Mutation::OldLeaderAcknowledges) => {
                followers.settle(|id| asked.isr.iter().any(|member| member.id == id));
            }
            Reaction::AwaitImage => followers.change = Progress::AwaitsImage,
            Reaction::Retry => followers.change = Progress::again(now.monotonic_us, asked),
            Reaction::Withdraw => {
                for follower in followers.all.iter_mut().filter(|it| it.joining) {
                    follower.joining = false;
                    follower.refused_until_us = now.monotonic_us + REFUSED_US;
                }
                followers.change = Progress::Settled;
            }
        }
        self.raise(now)
    }

    // -- producers

    /// Whether a producer's records may be appended.
    pub fn accepts(&self, acks: i16) -> Result<(), NotEnoughReplicas> {
        if acks == ACKS_ALL && self.in_sync() == MinInSync::Under {
            return Err(NotEnoughReplicas);
        }
        Ok(())
    }

    /// What a producer with `acks=all` is told whose records end at `end`.
    pub fn acknowledges(&self, end: Offset) -> Acknowledgement {
        if self.high_watermark < end {
            Acknowledgement::Awaited
        } else if self.in_sync() == MinInSync::Under {
            Acknowledgement::TooFewReplicas
        } else {
            Acknowledgement::Committed
        }
    }

    /// The offset before which all in-sync replicas have the records. Unlike the high watermark, it advances while they are
    /// fewer than `min.insync.replicas`.
    #[cold]
    pub fn replicated_end(&self) -> Offset {
        let followers = self.followers.iter().flat_map(|it| &it.all);
        let ends = followers
            .filter(|it| it.counts_for_commit())
            .map(|it| it.end);
        ends.fold(self.end, Offset::min).max(self.high_watermark)
    }

    // -- consumers

    /// Everything before it is committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The high watermark, once it is at least as high as any that an earlier leader has told. Before that, a client
    /// that asks for the end of the log gets OFFSET_NOT_AVAILABLE (KIP-207).
    pub fn proven_high_watermark(&self) -> Option<Offset> {
        (self.high_watermark >= self.epoch_start).then_some(self.high_watermark)
    }

    /// The replica that a consumer of this rack is to read `offset` from; nothing if it is the leader (KIP-392).
    pub fn read_from(&self, rack: &str, offset: Offset, brokers: &impl Brokers) -> Option<NodeId> {
        let followers = self.followers.as_deref()?;
        let is_near = |id| {
            let broker = brokers.broker(id);
            broker.is_some_and(|broker| !broker.fenced && broker.rack.as_deref() == Some(rack))
        };
        if rack.is_empty() || is_near(self.me) {
            return None;
        }
        let near = followers.all.iter().filter(|it| {
            it.in_sync && it.log_start <= offset && offset <= it.end && is_near(it.id)
        });
        near.max_by_key(|it| (it.end, it.caught_up_us, it.id))
            .map(|it| it.id)
    }

    /// The least offset at which the log of a replica begins, fenced ones left out: records before it are deleted
    /// everywhere. [`Offset::UNKNOWN`] until all have fetched.
    pub fn low_watermark(&self, own_log_start: Offset) -> Offset {
        let followers = self.followers.iter().flat_map(|it| &it.all);
        let starts = followers.filter(|it| !it.fenced).map(|it| it.log_start);
        starts.fold(own_log_start, Offset::min)
    }

    // -- people

    /// The leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// How the in-sync set stands beside `min.insync.replicas`.
    pub fn in_sync(&self) -> MinInSync {
        let Some(followers) = &self.followers else {
            return MinInSync::At;
        };
        match followers.isr_count.cmp(&self.min_insync()) {
            std::cmp::Ordering::Less => MinInSync::Under,
            std::cmp::Ordering::Equal => MinInSync::At,
            std::cmp::Ordering::Greater => MinInSync::Above,
        }
    }

    /// Whether replicas are missing in the in-sync set. Those that a reassignment adds are not missed.
    pub fn is_under_replicated(&self) -> bool {
        let followers = self.followers.as_deref();
        followers.is_some_and(|it| it.isr_count + it.adding_count < it.all.len() + 1)
    }

    /// Whether a follower that runs, or that the high watermark waits for, lacks records before that offset.
    pub fn has_follower_before(&self, offset: Offset) -> bool {
        let mut followers = self.followers.iter().flat_map(|it| &it.all);
        followers.any(|it| (it.active || it.counts_for_commit()) && it.end < offset)
    }

    /// What has become of changes since this was last asked.
    pub fn take_changes(&mut self) -> InSyncChanges {
        let followers = self.followers.as_deref_mut();
        followers.map_or(InSyncChanges::default(), |it| {
            std::mem::take(&mut it.changes)
        })
    }

    /// The followers as they stand.
    pub fn followers(&self, now: Now) -> impl Iterator<Item = FollowerState> {
        let all = self.followers.iter().flat_map(|it| &it.all);
        all.map(move |it| FollowerState {
            id: it.id,
            in_sync: it.in_sync,
            end: (it.end >= Offset(0)).then_some(it.end),
            log_start: (it.log_start >= Offset(0)).then_some(it.log_start),
            lag_records: (self.end.0 - it.end.0.max(0)).max(0),
            lag_ms: match it.end >= self.end {
                true => Some(0),
                false => (it.caught_up_us.or(it.before_silence_us))
                    .map(|at| now.monotonic_us.saturating_sub(at) / 1000),
            },
        })
    }
}

#[doc(hidden)]
impl Leadership {
    /// How many followers have been asking for the records at that offset again since that time or longer.
    pub fn followers_stuck_at(&self, offset: Offset, since_us: u64) -> usize {
        let followers = self.followers.as_deref().map_or(&[][..], |it| &it.all);
        followers
            .iter()
            .filter(|it| it.stuck_since_us.is_some_and(|us| us <= since_us) && it.end == offset)
            .count()
    }

    /// Whether [`Leadership::expire_silent_followers`] has expired the follower, which has not caught up since.
    pub fn is_expired_for_silence(&self, id: NodeId) -> bool {
        let mut followers = self.followers.iter().flat_map(|it| &it.all);
        followers
            .any(|it| it.id == id && it.caught_up_us.is_none() && it.before_silence_us.is_some())
    }

    /// Whether the high watermark waits for a follower whose log ends at `offset`, and that the image's ISR lacks.
    pub fn awaits_joiner_at(&self, offset: Offset) -> bool {
        let mut followers = self.followers.iter().flat_map(|it| &it.all);
        followers.any(|it| (it.awaited || it.joining || it.awaits_image) && it.end == offset)
    }

    /// The follower, whose fetch with this broker epoch was accepted, has the partition in a fetch session.
    pub fn track_session(&mut self, (id, broker_epoch): (NodeId, i64), session: &LastFetch) {
        let mut followers = self
            .followers
            .iter_mut()
            .flat_map(|followers| &mut followers.all);
        if let Some(follower) = followers.find(|follower| follower.id == id)
            && follower.broker_epoch == Some(broker_epoch)
            && follower
                .session
                .as_ref()
                .is_none_or(|known| !Arc::ptr_eq(&known.0, &session.0))
        {
            follower.session = Some(session.clone());
        }
    }

    /// Whether the follower is in the ISR, and registered with that broker epoch.
    pub fn is_in_sync(&self, id: NodeId, broker_epoch: i64) -> bool {
        let mut followers = self.followers.iter().flat_map(|it| &it.all);
        followers.any(|it| it.id == id && it.in_sync && it.registered == Some(broker_epoch))
    }

    /// [`Leadership::fetched`] for a follower that confirms pushed records.
    ///
    /// With several frames in flight, no confirmation reaches the end that the log had at the previous one, which is how a
    /// fetch proves that it keeps up. So the lag counts from the time of the last milestone that the follower has reached.
    #[inline]
    pub fn confirmed(&mut self, now: Now, position: FollowerFetch) -> Result<Offset, FetchRefusal> {
        let followers = self
            .followers
            .as_deref_mut()
            .map_or(&mut [][..], |it| &mut it.all);
        if let Some(follower) = followers.iter_mut().find(|it| it.id == position.follower) {
            // A confirmation of only the log start offset is no repeated fetch.
            follower.last_fetch = None;
            let (at_us, end) = follower.milestone;
            if position.offset >= end {
                follower.caught_up_us = follower.caught_up_us.map(|us| us.max(at_us));
                follower.milestone = (now.monotonic_us, self.end);
            }
        }
        self.fetched(now, position)
    }

    /// Whether ISR changes wait for the outcome of a resignation.
    pub fn is_resigning(&self) -> bool {
        let checks = self.followers.as_ref().map_or(0, |it| it.silent_checks);
        (SILENT_CHECKS..RESIGNING_CHECKS_MAX).contains(&checks)
    }

    /// Whether no change of the ISR is open, and no resignation.
    pub fn is_settled(&self) -> bool {
        let change = self.followers.as_ref().map(|it| &it.change);
        matches!(change, None | Some(Progress::Settled)) && !self.is_resigning()
    }

    /// The followers that have fetched since that time, in microseconds.
    pub fn followers_heard_since(&self, since_us: u64) -> impl Iterator<Item = NodeId> {
        let followers = self.followers.iter().flat_map(|it| &it.all);
        let heard = followers.filter(move |it| {
            let session_us = it.session.as_ref().map(|it| it.0.load(Ordering::Relaxed));
            session_us.max(it.last_fetch.map(|(at_us, _)| at_us)) >= Some(since_us)
        });
        heard.map(|it| it.id)
    }

    /// The follower that the commit of `offset` has waited for last. That is the one furthest behind of those that still
    /// hold it up, or the one whose fetch is being handled. Otherwise the commit has stopped waiting for a follower that
    /// lacks the record: the one that was caught up most recently.
    pub fn slowest_follower(&self, offset: Offset, now: Now) -> Option<NodeId> {
        let followers = || self.followers.iter().flat_map(|it| &it.all);
        let lacking = || followers().filter(|it| it.end <= offset);
        let holding = lacking().filter(|it| it.counts_for_commit());
        let is_now = |(at_us, _)| at_us == now.monotonic_us;
        let fetcher =
            || followers().find(|it| it.counts_for_commit() && it.last_fetch.is_some_and(is_now));
        let dropped = || lacking().max_by_key(|it| it.caught_up_us);
        let slowest = holding.min_by_key(|it| it.end);
        slowest.or_else(fetcher).or_else(dropped).map(|it| it.id)
    }

    /// A periodic check, with the brokers that have fetched anything since the last one. Returns the leader's
    /// resignation, the ISR without it, once all active followers have been silent for [`SILENT_CHECKS`].
    ///
    /// It takes two of them, because one follower's silence may be its own fault. A leader that may commit alone stays
    /// while it has uncommitted records: they would be lost, and shrinking the ISR commits them.
    pub fn check_followers(&mut self, heard: &SortedSet<NodeId>) -> Option<IsrChange> {
        let must_stay = self.min_insync() <= 1 && self.high_watermark < self.end;
        let followers = self.followers.as_deref_mut()?;
        let active = || followers.all.iter().filter(|it| it.active);
        if must_stay || active().count() < 2 || active().any(|it| heard.contains(&it.id)) {
            followers.silent_checks = 0;
            return None;
        }
        followers.silent_checks = followers.silent_checks.saturating_add(1);
        if followers.silent_checks < SILENT_CHECKS || followers.change != Progress::Settled {
            return None;
        }
        let successors = followers.all.iter().filter(|it| it.in_sync);
        let successors = successors.map(|it| InSyncBroker {
            id: it.id,
            broker_epoch: it.registered.unwrap_or(NO_BROKER_EPOCH),
        });
        let change = IsrChange {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: successors.collect(),
            recovering: false,
        };
        if change.isr.is_empty() {
            return None;
        }
        followers.change = Progress::Asked(change.clone());
        Some(change)
    }

    /// The same check for a leader that must not resign, whatever it has heard.
    pub fn forget_silence(&mut self) {
        if let Some(followers) = &mut self.followers {
            followers.silent_checks = 0;
        }
    }

    /// The same check for single followers. One that has held records up for [`SILENT_CHECKS`] while another fetches
    /// counts as lagging at once, if the partition can spare it. Returns whether there is one.
    pub fn expire_silent_followers(&mut self, heard: &SortedSet<NodeId>) -> bool {
        let min_insync = self.min_insync();
        let Some(followers) = self.followers.as_deref_mut() else {
            return false;
        };
        let staying = 1 + followers
            .all
            .iter()
            .filter(|it| it.in_sync && heard.contains(&it.id))
            .count();
        let is_dispensable = staying >= min_insync.max(2)
            && 2 * staying + followers.adding_count > followers.all.len();
        let mut has_expired = false;
        for follower in &mut followers.all {
            let holds_up = (follower.in_sync || follower.awaited)
                && follower.end < self.end
                && !heard.contains(&follower.id);
            follower.silent_checks = if holds_up {
                follower.silent_checks.saturating_add(1)
            } else {
                0
            };
            if is_dispensable && follower.silent_checks >= SILENT_CHECKS {
                follower.before_silence_us =
                    (follower.caught_up_us.take()).or(follower.before_silence_us);
                has_expired = true;
            }
        }
        has_expired
    }
}

impl Followers {
    fn register(&mut self, me: NodeId, brokers: &impl Brokers) {
        let own = brokers.broker(me);
        self.own_broker_epoch = own.map_or(NO_BROKER_EPOCH, |broker| broker.epoch);
        for follower in &mut self.all {
            follower.register(brokers.broker(follower.id));
        }
    }

    /// The controller has made an in-sync set of that size of the present one, as it was asked to.
    fn count(&mut self, members: usize) {
        self.changes.shrinks += u64::from(members < self.isr_count);
        self.changes.expands += u64::from(members > self.isr_count);
    }

    /// An image brings this in-sync set, maybe before the answer to the change that has made it.
    fn count_installed(&mut self, isr: &[NodeId]) {
        if let Progress::Asked(change) = &self.change
            && change.isr.len() == isr.len()
            && change.isr.iter().all(|member| isr.contains(&member.id))
        {
            self.count(isr.len());
        }
    }

    /// Whether `isr` lacks a follower that is in the ISR now.
    fn loses_member(&self, isr: &[NodeId]) -> bool {
        self.all
            .iter()
            .any(|follower| follower.in_sync && !isr.contains(&follower.id))
    }

    /// The in-sync set is this one, and no change is open.
    fn settle(&mut self, is_member: impl Fn(NodeId) -> bool) {
        for follower in &mut self.all {
            follower.in_sync = is_member(follower.id);
            follower.awaits_image |= std::mem::take(&mut follower.joining) && follower.in_sync;
        }
        self.isr_count = 1 + self.all.iter().filter(|it| it.in_sync).count();
        // Kafka 4.2 admits it without completing the reassignment, if another replica is out of sync and so maybe in the ELR.
        self.replacement = self.replacement.filter(|id| !is_member(*id));
        self.change = Progress::Settled;
    }
}
