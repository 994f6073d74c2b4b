//! Share sessions: the partitions that a member fetches from this broker, and the epoch of its next request.
//!
//! A session belongs to a member of a group under one principal, on whichever connection and shard a request arrives. It
//! ends with its final epoch or with the connection that opened it last, and its end releases the member's records. Opening
//! it again keeps them acquired, as in Kafka.
//!
//! The broker's table is locked for one lookup per request. A session's own lock is contended only by its member. The table
//! is locked first where both are.

use super::affinity::by_owner;
use super::request::{Context, partition_of};
use crate::cost::ShareSessionPermit;
use crate::mail::{Ask, ShareAsk};
use crate::metadata::{Refusal, SHARE_VERSION};
use crate::security::{Operation, Principal};
use crate::share::Member;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Few, PartitionId};
use crate::wire::ErrorCode;
use millstream_auth::internal::lock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

pub(super) const INITIAL_EPOCH: i32 = 0;
pub(super) const FINAL_EPOCH: i32 = -1;

/// Kafka's limit: the length of a UUID.
const MEMBER_ID_CHARS_MAX: usize = 36;
/// How many partitions a session may have beyond the number in the cluster.
const SURPLUS_PARTITIONS_MAX: usize = 1000;

/// A broker's share sessions. Clones refer to the same.
#[derive(Clone, Default, Debug)]
pub(crate) struct ShareSessions(Arc<Mutex<Table>>);

#[derive(Default, Debug)]
struct Table {
    /// By member id.
    sessions: SortedMap<Box<str>, Vec<OpenSession>>,
    /// How many connections have opened a session.
    connections: u64,
}

#[derive(Debug)]
struct OpenSession {
    session: Arc<ShareSession>,
    /// The number of the connection that it ends with.
    connection: u64,
    _permit: ShareSessionPermit,
}

#[derive(Debug)]
pub(super) struct ShareSession {
    pub(super) member: Arc<Member>,
    principal: Principal,
    state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct State {
    next_epoch: i32,
    /// As the client has named them: they need not exist.
    pub(super) partitions: SortedSet<PartitionId>,
    /// Dropped from the session. The member may still hold records of them.
    forgotten: SortedSet<PartitionId>,
    /// Counts fetches, each of which starts with another partition.
    pub(super) turn: usize,
    /// The group's setting, as last heard from a partition.
    pub(super) lock_duration_ms: i32,
    /// Cancels the fetches in flight when the session is closed or opened again.
    pub(super) cancelled: Arc<AtomicBool>,
}

impl ShareSessions {
    fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.0)
    }
}

impl Table {
    fn find(
        &mut self,
        principal: &Principal,
        group: &str,
        member_id: &str,
    ) -> Option<&mut OpenSession> {
        let mut sessions = self.sessions.get_mut(member_id)?.iter_mut();
        sessions.find(|it| *it.session.member.group == *group && it.session.principal == *principal)
    }

    fn number_connection(&mut self) -> u64 {
        self.connections += 1;
        self.connections
    }

    /// Returns whether the session was open.
    fn remove(&mut self, member: &Member) -> bool {
        let Some(sessions) = self.sessions.get_mut(&member.id) else {
            return false;
        };
        let is_it = |it: &OpenSession| it.session.member.session == member.session;
        let Some(index) = sessions.iter().position(is_it) else {
            return false;
        };
        sessions.swap_remove(index);
        if sessions.is_empty() {
            self.sessions.remove(&member.id);
        }
        true
    }
}

impl ShareSession {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// The group and member of a request that may be served.
pub(super) fn identify<'a>(
    context: &Context<'_>,
    group: Option<&'a str>,
    member_id: Option<&'a str>,
) -> Result<(&'a str, &'a str), Refusal> {
    if context.image.feature(SHARE_VERSION) < 1 {
        return Err(Refusal::new(
            ErrorCode::UNSUPPORTED_VERSION,
            "Share groups need share.version 1 or later.",
        ));
    }
    let group = group.ok_or_else(|| {
        Refusal::new(
            ErrorCode::INVALID_REQUEST,
            "Invalid group id in the request.",
        )
    })?;
    context
        .authorize_group(Operation::Read, group)
        .map_err(|error| Refusal::new(error, ""))?;
    let member_id = member_id
        .filter(|id| !id.is_empty() && id.chars().nth(MEMBER_ID_CHARS_MAX).is_none())
        .ok_or_else(|| {
            Refusal::new(
                ErrorCode::INVALID_REQUEST,
                "Invalid member id in the request.",
            )
        })?;
    Ok((group, member_id))
}

/// Opens the member's session, or empties the one that it has. It now ends with this connection.
pub(super) fn open(
    context: &mut Context<'_>,
    group: &str,
    member_id: &str,
) -> Result<Arc<ShareSession>, Refusal> {
    let sessions = context.session.share_sessions.clone();
    let mut table = sessions.table();
    let connection =
        *(context.session.share_connection).get_or_insert_with(|| table.number_connection());
    if let Some(open) = table.find(context.session.principal(), group, member_id) {
        open.connection = connection;
        let session = open.session.clone();
        let mut state = session.state();
        drop(table);
        state.next_epoch = 1;
        std::mem::take(&mut state.cancelled).store(true, Ordering::Relaxed);
        let partitions = state.partitions.iter().copied().collect();
        drop(state);
        forget(context, &session, partitions);
        return Ok(session);
    }
    let limit = context.config.share_sessions_max();
    let owner = context.session.principal().as_owner();
    let Some(permit) = context
        .session
        .client_memory
        .open_share_session(owner, limit)
    else {
        let why = format!(
            "The broker has {limit} share sessions, which is its group.share.max.share.sessions."
        );
        return Err(Refusal::new(ErrorCode::SHARE_SESSION_LIMIT_REACHED, why));
    };
    let session = Arc::new(ShareSession {
        member: Arc::new(Member {
            group: group.into(),
            id: member_id.into(),
            session: permit.number,
        }),
        principal: context.session.principal().clone(),
        state: Mutex::new(State {
            next_epoch: 1,
            partitions: SortedSet::new(),
            forgotten: SortedSet::new(),
            turn: 0,
            lock_duration_ms: context
                .config
                .share_delivery(context.image.group_configs(group))
                .lock_duration_ms,
            cancelled: Arc::default(),
        }),
    });
    let namesakes = table.sessions.entry(member_id.into()).or_default();
    namesakes.push(OpenSession {
        session: session.clone(),
        connection,
        _permit: permit,
    });
    Ok(session)
}

/// Takes the next request of an open session.
pub(super) fn advance(
    context: &Context<'_>,
    group: &str,
    member_id: &str,
    epoch: i32,
) -> Result<Arc<ShareSession>, Refusal> {
    let invalid_epoch = || Refusal::new(ErrorCode::INVALID_SHARE_SESSION_EPOCH, "");
    if epoch == INITIAL_EPOCH {
        return Err(invalid_epoch());
    }
    let session = (context.session.share_sessions.table())
        .find(context.session.principal(), group, member_id)
        .map(|it| it.session.clone())
        .ok_or_else(|| Refusal::new(ErrorCode::SHARE_SESSION_NOT_FOUND, ""))?;
    if epoch != FINAL_EPOCH {
        let mut state = session.state();
        if epoch != state.next_epoch {
            return Err(invalid_epoch());
        }
        state.next_epoch = epoch.checked_add(1).unwrap_or(1);
    }
    Ok(session)
}

/// Adds partitions to a session. One that grows too large is closed.
pub(super) fn add(
    context: &mut Context<'_>,
    session: &ShareSession,
    mut partitions: impl Iterator<Item = PartitionId>,
) -> Result<(), Refusal> {
    let limit = context.image.partition_count() + SURPLUS_PARTITIONS_MAX;
    let mut state = session.state();
    let is_too_large =
        partitions.any(|id| state.partitions.insert(id) && state.partitions.len() > limit);
    drop(state);
    if is_too_large {
        close(context, session);
        let why = format!(
            "A share session may have {SURPLUS_PARTITIONS_MAX} partitions more than the cluster."
        );
        return Err(Refusal::new(ErrorCode::SHARE_SESSION_LIMIT_REACHED, why));
    }
    Ok(())
}

/// Drops partitions from a session. As in Kafka, their records stay acquired.
pub(super) fn forget(
    context: &mut Context<'_>,
    session: &ShareSession,
    mut partitions: Vec<PartitionId>,
) {
    let image = context.image;
    let exists = |id: &PartitionId| {
        image
            .topic_by_id(id.topic)
            .is_some_and(|it| partition_of(it, id.index.0).is_ok())
    };
    let mut state = session.state();
    partitions.retain(|id| state.partitions.remove(id) && exists(id));
    if partitions.is_empty() {
        return;
    }
    state.forgotten.retain(exists);
    for id in &partitions {
        state.forgotten.insert(*id);
    }
    drop(state);
    leave(context, &session.member, partitions, false);
}

pub(super) fn close(context: &mut Context<'_>, session: &ShareSession) {
    let was_open = (context.session.share_sessions.table()).remove(&session.member);
    if was_open {
        release(context, session);
    }
}

/// Closes the sessions that end with this connection.
pub(crate) fn close_all(context: &mut Context<'_>) {
    let connection = context.session.share_connection;
    let mut table = context.session.share_sessions.table();
    let sessions: Few<Arc<ShareSession>> = (table.sessions.values().flatten())
        .filter(|it| Some(it.connection) == connection)
        .map(|it| it.session.clone())
        .collect();
    for session in &sessions {
        table.remove(&session.member);
    }
    drop(table);
    for session in &sessions {
        release(context, session);
    }
}

/// A fetch that an owner takes before it sees the cancellation precedes this release there.
fn release(context: &mut Context<'_>, session: &ShareSession) {
    let state = session.state();
    state.cancelled.store(true, Ordering::Relaxed);
    let partitions = state.partitions.iter().chain(state.forgotten.iter());
    let partitions = partitions
        .copied()
        .filter(|id| context.image.partition(id.topic, id.index).is_some())
        .collect();
    drop(state);
    leave(context, &session.member, partitions, true);
}

fn leave(
    context: &mut Context<'_>,
    member: &Arc<Member>,
    partitions: Vec<PartitionId>,
    releases: bool,
) {
    for (owner, partitions) in by_owner(context, partitions.into_iter().map(|id| (id, id))) {
        let ask = ShareAsk::Leave {
            member: member.clone(),
            partitions,
            releases,
        };
        context.asks.asks.push((owner, Ask::Share(ask)));
    }
}
