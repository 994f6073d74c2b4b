//! A fetch within a session. Its parts are only the partitions that may have something to report: those that the request
//! names, those that had records or an error last time, and those whose owners have published a change. A consumer that
//! keeps up with a partition on another shard needs only the last kind (`streaming`).

use super::session::{FetchSession, Undo};
use super::streaming::Tail;
use super::{Fetch, FetchPart, Targets};
use crate::api::affinity::by_owner;
use crate::api::request::Context;
use crate::mail::{
    Ask, FetchParams, PartitionChange, ReadResult, ReplicaPart, Replicas, SessionRead,
};
use crate::types::{Few, LeaderEpoch, Offset, ShardId};
use crate::wire::ErrorCode;

/// The state of a part that belongs to a session.
#[derive(Clone, Copy, Default)]
pub(super) struct SessionPart {
    /// The session's id for the partition.
    pub(super) entry: u32,
    /// Its rank in the response.
    pub(super) turn: u64,
    /// The next round reads it.
    pub(super) is_stale: bool,
    /// Its last read has begun a streaming subscription.
    is_streaming: bool,
    /// Records were found, even if the response has no room for them.
    pub(super) has_records: bool,
    /// The leader may have forgotten the follower's position, which only a new request can report.
    is_unreported: bool,
}

/// A connection has one fetch at a time, so nothing closes the session while that is pending.
pub(super) fn session<'a>(context: &'a mut Context<'_>) -> &'a mut FetchSession {
    context
        .session
        .fetch_session
        .as_mut()
        .expect("a session outlives its fetch")
}

impl Fetch {
    pub(super) fn has_session(&self) -> bool {
        self.session_id != 0
    }

    /// The first round of reads.
    #[inline(never)]
    pub(super) fn begin_in_session(&mut self, context: &mut Context<'_>) {
        let params = FetchParams {
            isolation: self.isolation,
            replicas: self.replicas.clone(),
            follower: self
                .follower
                .map(|follower| (follower.id, follower.broker_epoch)),
            bytes_max: self.bytes_max,
            follows_commits: self.follows_commits(context),
        };
        let (now, grants_epoch) = (context.now, context.grants_epoch());
        let stale = session(context).begin_fetch(now, params, grants_epoch);
        self.parts.reserve(stale.len());
        let mut targets = Targets::new(&self.head, self.access, self.bytes_max);
        for entry in &stale {
            if context.shards > 1
                && session(context)
                    .entry(*entry)
                    .is_some_and(|it| it.resume_streaming())
            {
                continue;
            }
            if let Some(at) = self.include(context, &mut targets, *entry) {
                self.parts[at].session.is_stale = true;
            }
        }
        session(context).recycle(stale);
        self.take_changes(context, true);
        self.read_stale(context, true);
    }

    /// A later round. It asks no shard if the owners have published all that it needs.
    #[inline(never)]
    pub(super) fn refresh(&mut self, context: &mut Context<'_>) {
        for part in &mut self.parts {
            // Records may have been throttled, or compacted while the request waited for more.
            part.session.is_stale = part.session.has_records;
            // A fetch that waits for `min_bytes` holds the copies of one round only.
            part.appended = None;
        }
        self.take_changes(context, false);
        self.read_stale(context, false);
        if self.follower.is_some() {
            self.hold_back(context);
        }
    }

    fn take_changes(&mut self, context: &mut Context<'_>, is_first: bool) {
        let feed = session(context).feed().clone();
        let mut targets = Targets::new(&self.head, self.access, self.bytes_max);
        feed.take(|published| {
            if context.shards > 1 && session(context).has_seen(published.entry, &published.change) {
                return;
            }
            let known = self.parts.len();
            let Some(at) = self.include(context, &mut targets, published.entry) else {
                return;
            };
            let part = &mut self.parts[at];
            if part.target.is_err() {
                session(context).end_streaming(published.entry);
                // A partition that is deleted during the wait ends it.
                self.is_late |= !is_first && at == known;
                return;
            }
            if published.appended.is_some() {
                part.appended = published.appended;
            }
            // Only partitions that were read without an error are idle.
            let idle = || ReadResult::refused(ErrorCode::NONE);
            let mut change = published.change;
            if context.shards > 1 {
                let now = context.now;
                let Some(rest) = session(context).stream(now, is_first, part, change) else {
                    return;
                };
                change = rest;
            }
            match change {
                PartitionChange::Offsets(_) if part.session.is_stale || part.has_failed() => {}
                PartitionChange::Offsets(offsets) => {
                    offsets.apply_to(part.result.get_or_insert_with(idle))
                }
                PartitionChange::Records(result, _) => {
                    part.result = Some(result);
                    part.session.is_stale = false;
                    part.session.has_records = true;
                }
                PartitionChange::Stale | PartitionChange::Tail(_) => {
                    part.session.is_stale = true;
                    if !is_first {
                        part.result.get_or_insert_with(idle);
                        part.session.is_unreported = self.follower.is_some();
                    }
                }
            }
        });
    }

    /// The index of the entry's part, which is added if necessary. `None` if the session has forgotten the entry.
    #[inline(always)]
    fn include<'a>(
        &mut self,
        context: &mut Context<'a>,
        targets: &mut Targets<'a>,
        id: u32,
    ) -> Option<usize> {
        let entry = session(context).entry(id)?;
        if self
            .parts
            .get(entry.part)
            .is_some_and(|part| part.session.entry == id)
        {
            return Some(entry.part);
        }
        entry.part = self.parts.len();
        let (key, wanted, turn) = (entry.key.clone(), entry.wanted, entry.turn);
        self.parts.push(FetchPart {
            target: targets.resolve(context, id, &key, wanted),
            replica: (LeaderEpoch(wanted.last_epoch), Offset(wanted.log_start)),
            key,
            result: None,
            appended: None,
            is_held_back: false,
            session: SessionPart {
                entry: id,
                turn,
                ..SessionPart::default()
            },
        });
        Some(self.parts.len() - 1)
    }

    fn read_stale(&mut self, context: &mut Context<'_>, is_first: bool) {
        let stale = self.parts.iter().filter(|part| part.session.is_stale);
        let reads = stale.filter_map(|stale| {
            let (part, (last_epoch, log_start)) = (stale.target.ok()?, stale.replica);
            Some((
                part.partition,
                ReplicaPart {
                    part,
                    last_epoch,
                    log_start,
                },
            ))
        });
        let owners = by_owner(context, reads);
        self.missing = owners.len();
        for (owner, parts) in owners {
            let is_streaming = context.shards > 1 && self.begin_reads(context, owner, &parts);
            let feed = session(context).feed().clone();
            let read = SessionRead {
                feed,
                parts,
                is_first,
                is_streaming,
            };
            context.asks.asks.push((owner, Ask::ReadSession(read)));
        }
    }

    /// Clears the streaming position of each partition that is about to be read. Returns whether the read starts streaming.
    #[inline(never)]
    fn begin_reads(
        &mut self,
        context: &mut Context<'_>,
        owner: ShardId,
        reads: &[ReplicaPart],
    ) -> bool {
        // A follower's fetch has to reach the owner, and a consumer in a rack may be sent elsewhere at any time.
        let is_streaming = owner != context.session.request.shard
            && self.follower.is_none()
            && !matches!(self.replicas, Replicas::InRack(_));
        for read in reads {
            let entry = session(context)
                .entry(read.part.index)
                .expect("it has a part");
            entry.tail = None;
            self.parts[entry.part].session.is_streaming = is_streaming;
        }
        is_streaming
    }

    /// Takes an owner's results, each with the id of its entry.
    #[inline(never)]
    pub(super) fn take_session_results(
        &mut self,
        context: &mut Context<'_>,
        results: Few<(u32, ReadResult)>,
    ) {
        let image = context.image;
        let (session, parts) = (session(context), &mut self.parts[..]);
        for (id, result) in results {
            let entry = session.entry(id).expect("only a request removes entries");
            let part = &mut parts[entry.part];
            part.session.has_records |= result.range.is_some();
            if part.session.is_streaming {
                entry.tail = Tail::after(&result, entry.wanted);
            }
            part.take(result, image);
        }
    }

    /// Waits for `bytes` more. Returns false instead if there are changes to take first.
    pub(super) fn wait_in_session(&self, context: &mut Context<'_>, bytes: u64) -> bool {
        let request = context.session.request;
        session(context).feed().wait(request, bytes)
    }

    /// Whether the session has readable partitions besides the parts.
    pub(super) fn has_idle_partitions(&self, context: &mut Context<'_>) -> bool {
        self.has_session() && session(context).len() > self.parts.len()
    }

    /// What restores the session if the response is throttled instead of sent.
    pub(super) fn undo_log(&self, context: &mut Context<'_>) -> Vec<Undo> {
        let parts = self.parts.iter().filter(|_| self.incremental);
        parts
            .filter_map(|part| session(context).undo_of(part.session.entry))
            .collect()
    }
}

impl FetchPart {
    /// Whether reading it again would find nothing to report, unless its owner publishes a change.
    pub(super) fn is_idle(&self) -> bool {
        !self.session.has_records
            && !self.session.is_unreported
            && self.error() == ErrorCode::NONE
            && !self.is_sent_away()
    }
}
