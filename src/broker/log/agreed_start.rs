//! The *agreed start* of a replica: the offset below which the partition's records were deleted on purpose.
//!
//! Followers take over the log start offset that their leader announces, so a leader announces only this one. It moves with
//! DeleteRecords, with a leader's retention, and with a leader's announcement. A log may start later for a reason of its own:
//! a follower's retention, the end of tiering, lost files, a wrong checkpoint. The offsets in between are *in doubt*, until
//! the replica has copied them or the other replicas have confirmed that they are gone (`replica::StartInquiry`).
//!
//! The agreed start is kept in a file that Apache Kafka ignores. A log without it, or with a damaged one, trusts its own
//! start. The file also takes a deletion along when the directory is moved by hand (`server/inventory/moved_logs.rs`):
//!
//! ```text
//! <crc32c of the rest, in hex>
//! <agreed start> <log start offset> <1 if the remote records in doubt are deleted, 2 if all have expired, else 0> [<end> <leader epoch>]
//! <the leader epochs of the offsets in doubt, as in leader-epoch-checkpoint>
//! ```
//!
//! The last two numbers are a DeleteRecords request whose mark the remote store still lacks (`tiers::grace`).
//! `store::side_files` updates the file after a broker that ignores it has moved the log start offset.

use super::checkpoint::{checksum_line, offset};
use super::epochs::Epochs;
use super::machine::Log;
use crate::mutation::bug::Bug;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Offset};
use std::ops::Range;

/// The longest time for which a leader's followers and retention wait for the running replicas' answers, in microseconds.
const HOLD_US_MAX: u64 = 10_000_000;

/// Who waits at a leader's offsets in doubt. Each stage includes the lower ones, and a doubt only descends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Hold {
    Nobody,
    /// Consumers and share groups never return to an offset that they have passed, so they wait until every assigned replica
    /// has answered.
    Readers,
    /// The running replicas are being asked. Followers and retention wait too.
    Everyone,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaRole {
    /// No other replica could contradict this one.
    #[default]
    Sole,
    Leader,
    /// Also a replica of a partition without a leader.
    Follower,
}

/// Why a log's start has moved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StartCause {
    /// This process has applied the topic's retention.
    Retention,
    /// Tiering was turned off, which deletes the records that no replica has locally.
    TieringEnded,
    Unknown,
}

/// Why another replica is no source for the offsets in doubt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoSource {
    /// It has deleted them too.
    Deleted,
    /// What it has of them is older than `retention.ms`.
    Expired,
    /// It has none of them on its disk.
    Lacks,
    /// It does not tell, or has them in a form that cannot be copied.
    Refuses,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct AgreedStart {
    offset: Offset,
    role: ReplicaRole,
    /// Present exactly if the log starts after `offset`.
    doubt: Option<Box<Doubt>>,
    /// The lowest agreed start that the file may have after a crash; `None` if there is no file.
    stored: Option<Offset>,
    /// The file has the present state, or is being written with it.
    is_written: bool,
    /// This process has witnessed that the records before this offset were deleted on purpose.
    confirmed_end: Offset,
    /// The log start offset before this process moved it back.
    restored_end: Offset,
    /// See [`AgreedStart::unmarked_deletion`].
    unmarked_deletion: Option<(Offset, LeaderEpoch)>,
}

#[derive(Clone, Debug)]
struct Doubt {
    log_start: Offset,
    /// The history of these offsets as far as it is known. It keeps a copy from taking records that were never committed.
    epochs: Epochs,
    cause: StartCause,
    /// Only this replica's retention has removed them, so readers do not wait for a stopped replica.
    is_expired: bool,
    /// The replicas that were assigned when tiering ended, and have not answered since. `None` if those are unknown.
    unheard: Option<Vec<NodeId>>,
    answers: SortedMap<NodeId, NoSource>,
    /// The sources that had not answered a leader at the last review.
    awaited: Vec<NodeId>,
    hold: Hold,
    /// The first review since the doubt or the role has changed, in microseconds.
    reviewed_us: Option<u64>,
}

impl Doubt {
    fn new(log_start: Offset, epochs: Epochs, cause: StartCause) -> Box<Doubt> {
        Box::new(Doubt {
            log_start,
            epochs,
            cause,
            is_expired: cause == StartCause::Retention,
            unheard: None,
            answers: SortedMap::new(),
            awaited: Vec::new(),
            hold: Hold::Everyone,
            reviewed_us: None,
        })
    }

    /// The same doubt up to that offset, about which all sources are asked again.
    fn renewed(&self, log_start: Offset) -> Box<Doubt> {
        let mut doubt = Doubt::new(log_start, self.epochs.clone(), self.cause);
        (doubt.is_expired, doubt.unheard) = (self.is_expired, self.unheard.clone());
        doubt
    }
}

/// The content of the file.
#[derive(Default)]
pub(crate) struct StartFile {
    pub(crate) agreed: Offset,
    pub(crate) log_start: Offset,
    reason: u8,
    pub(crate) unmarked_deletion: Option<(Offset, LeaderEpoch)>,
    epochs: Epochs,
}

impl StartFile {
    /// The file of a log that has no offsets in doubt.
    pub(crate) fn agreed_at(
        log_start: Offset,
        unmarked_deletion: Option<(Offset, LeaderEpoch)>,
    ) -> StartFile {
        StartFile {
            agreed: log_start,
            log_start,
            unmarked_deletion,
            ..StartFile::default()
        }
    }

    /// `None` if it is damaged.
    pub(crate) fn parse(file: &[u8]) -> Option<StartFile> {
        let text = str::from_utf8(file).ok()?;
        let (checksum, rest) = text.split_at(text.find('\n')? + 1);
        if checksum != checksum_line(rest.as_bytes()) {
            return None;
        }
        let (line, epochs) = rest.split_once('\n')?;
        let mut words = line.split(' ');
        Some(StartFile {
            agreed: offset(words.next()?)?,
            log_start: offset(words.next()?)?,
            reason: words.next()?.parse().ok()?,
            unmarked_deletion: match words.next() {
                Some(end) => Some((offset(end)?, LeaderEpoch(words.next()?.parse().ok()?))),
                None => None,
            },
            epochs: Epochs::parse(epochs)?,
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let unmarked = self.unmarked_deletion;
        let unmarked = unmarked.map_or(String::new(), |(end, epoch)| format!(" {end} {}", epoch.0));
        let rest = format!(
            "{} {} {}{unmarked}\n{}",
            self.agreed,
            self.log_start,
            self.reason,
            self.epochs.text()
        );
        (checksum_line(rest.as_bytes()) + &rest).into_bytes()
    }
}

impl AgreedStart {
    /// That of a log without the file.
    pub(crate) fn trusting(log_start: Offset) -> AgreedStart {
        AgreedStart {
            offset: log_start,
            ..AgreedStart::default()
        }
    }

    /// That of a log which has just been opened, unless the file is damaged. `checkpoint` is `leader-epoch-checkpoint` as it
    /// was before that.
    pub(crate) fn load(file: &[u8], checkpoint: Option<Epochs>, log: &Log) -> Option<AgreedStart> {
        let StartFile {
            agreed: stored,
            log_start: stored_start,
            reason,
            unmarked_deletion,
            epochs: older,
        } = StartFile::parse(file)?;
        let cause = match reason == 1 || !log.is_tiered() {
            true => StartCause::TieringEnded,
            false => StartCause::Unknown,
        };
        let log_start = log.log_start();
        let doubt = (stored < log_start).then(|| {
            // The checkpoint is not synced, so it may lack epochs.
            let newer = checkpoint
                .filter(|epochs| epochs.epoch_of(log_start) == log.epochs().epoch_of(log_start));
            let epochs = match newer {
                Some(newer) if newer.epoch_of(stored_start).is_some() => join(&older, &newer),
                _ if log_start <= stored_start => older,
                newer => newer.unwrap_or_default(),
            };
            let mut doubt = Doubt::new(log_start, epochs, cause);
            doubt.is_expired = reason == 2 && log_start <= stored_start;
            doubt
        });
        Some(AgreedStart {
            offset: stored.min(log_start),
            role: ReplicaRole::Follower,
            doubt,
            stored: Some(stored),
            is_written: stored_start == log_start,
            // A crash before the checkpoint has undone the deletion, which was not acknowledged.
            unmarked_deletion: unmarked_deletion.filter(|(end, _)| *end <= log_start),
            ..AgreedStart::default()
        })
    }

    #[inline]
    pub(crate) fn offset(&self) -> Offset {
        self.offset
    }

    /// The offsets between the agreed start and the log start offset, if there are any.
    pub(crate) fn in_doubt(&self) -> Option<Range<Offset>> {
        Some(self.offset..self.doubt.as_ref()?.log_start)
    }

    /// [`AgreedStart::in_doubt`], unless retention has removed those records.
    pub(crate) fn unexpired_in_doubt(&self) -> Option<Range<Offset>> {
        let doubt = self.doubt.as_ref().filter(|it| !it.is_expired)?;
        Some(self.offset..doubt.log_start)
    }

    /// The offsets before the agreed start whose deletion this process has not witnessed. A replica that was reassigned
    /// without an answer may have had them, so the end of tiering does not explain them.
    pub(crate) fn unconfirmed(&self) -> Range<Offset> {
        self.confirmed_end..self.offset
    }

    /// Whether the log lacks these offsets only because its start was moved back over them.
    pub(crate) fn is_restoring(&self, offsets: &Range<Offset>) -> bool {
        offsets.end <= self.restored_end
    }

    pub(crate) fn cause(&self) -> Option<StartCause> {
        Some(self.doubt.as_ref()?.cause)
    }

    /// The epochs of the offsets in doubt, followed by those of the log.
    pub(crate) fn history(&self, log: &Log) -> Epochs {
        match &self.doubt {
            Some(doubt) => join(&doubt.epochs, log.epochs()),
            None => log.epochs().clone(),
        }
    }

    pub(crate) fn role(&self) -> ReplicaRole {
        self.role
    }

    /// Begins a leader epoch in that role. The other replicas are asked again.
    pub(crate) fn set_role(&mut self, role: ReplicaRole) {
        self.role = role;
        self.doubt = self.doubt.take().map(|it| it.renewed(it.log_start));
        if role == ReplicaRole::Sole {
            self.end_doubt();
        }
    }

    /// Gives the records in doubt up, since no assigned replica has them.
    fn end_doubt(&mut self) {
        if let Some(doubt) = self.doubt.take() {
            if doubt.is_expired || doubt.unheard.as_ref().is_some_and(Vec::is_empty) {
                self.confirmed_end = doubt.log_start;
            }
            self.agree(doubt.log_start);
        }
    }

    /// The records before that offset, which the log no longer has, are deleted on purpose.
    pub(crate) fn agree(&mut self, offset: Offset) {
        if offset > self.offset {
            self.offset = offset;
            self.is_written = false;
            self.doubt.take_if(|doubt| doubt.log_start <= offset);
        }
    }

    /// This replica has moved its log start offset. `epochs` are the log's from before that.
    pub(crate) fn start_moved(&mut self, log_start: Offset, epochs: &Epochs, cause: StartCause) {
        let is_decided = match self.role {
            ReplicaRole::Sole => true,
            // Retention deletes the older records in doubt too, so it first waits for the running replicas' answers.
            ReplicaRole::Leader => {
                cause == StartCause::Retention && !self.is_asking_running_replicas()
            }
            ReplicaRole::Follower => false,
        };
        if is_decided || Bug::OwnLogStartAnnounced.is_planted() {
            self.confirmed_end = log_start;
            return self.agree(log_start);
        }
        let doubt = match self.doubt.take() {
            None => Doubt::new(log_start, epochs.clone(), cause),
            Some(older) => {
                let mut doubt = older.renewed(log_start);
                doubt.epochs = join(&older.epochs, epochs);
                doubt.is_expired &= cause == StartCause::Retention;
                if cause == StartCause::TieringEnded {
                    doubt.cause = cause;
                }
                doubt
            }
        };
        self.doubt = Some(doubt);
        self.is_written = false;
    }

    /// Notes the other replicas at the moment at which the end of tiering has moved the log start offset.
    pub(crate) fn expect_answers(&mut self, replicas: Vec<NodeId>) {
        if let Some(doubt) = &mut self.doubt {
            doubt.unheard = Some(replicas);
        }
    }

    /// Takes over from the store that had the log before it was opened again.
    pub(crate) fn inherit(&mut self, before: &AgreedStart, log_start: Offset) {
        self.offset = before.offset.min(log_start);
        self.is_written &= self.stored == Some(self.offset);
        self.confirmed_end = before.confirmed_end.min(self.offset);
        let unmarked = before
            .unmarked_deletion
            .filter(|(end, _)| *end <= log_start);
        self.is_written &= std::mem::replace(&mut self.unmarked_deletion, unmarked) == unmarked;
        let restored = before.in_doubt().filter(|it| log_start < it.end);
        self.restored_end = before
            .restored_end
            .max(restored.map_or(Offset(0), |it| it.end));
        self.doubt = match &before.doubt {
            _ if self.offset == log_start => None,
            Some(doubt) if log_start == doubt.log_start => Some(doubt.clone()),
            Some(doubt) if log_start < doubt.log_start => Some(doubt.renewed(log_start)),
            // The log has restarted further on, and knows nothing of the offsets that it has skipped.
            _ => {
                self.is_written = false;
                Some(Doubt::new(
                    log_start,
                    Epochs::default(),
                    StartCause::Unknown,
                ))
            }
        };
        self.role = before.role;
        if self.role == ReplicaRole::Sole {
            self.agree(log_start);
        }
    }

    // -- the remote store

    /// The end and the leader epoch of a user's deletion that this replica has executed, until its mark is in the store.
    pub(crate) fn unmarked_deletion(&self) -> Option<(Offset, LeaderEpoch)> {
        self.unmarked_deletion
    }

    /// Notes a user's deletion in a tiered log. Returns the end of its mark, which includes an earlier unmarked deletion.
    pub(crate) fn await_mark(&mut self, end: Offset, epoch: LeaderEpoch) -> Offset {
        let end = self
            .unmarked_deletion
            .map_or(end, |(earlier, _)| earlier.max(end));
        (self.unmarked_deletion, self.is_written) = (Some((end, epoch)), false);
        end
    }

    pub(crate) fn mark_written(&mut self) {
        (self.unmarked_deletion, self.is_written) = (None, false);
    }

    // -- the other replicas

    /// A leader's offsets in doubt, while the hold is at least at that stage.
    fn held(&self, hold: Hold) -> Option<Range<Offset>> {
        let doubt = self.doubt.as_ref()?;
        (self.role == ReplicaRole::Leader && doubt.hold >= hold)
            .then_some(self.offset..doubt.log_start)
    }

    /// Whether a leader expects to learn within moments where the partition starts.
    pub(crate) fn is_asking_running_replicas(&self) -> bool {
        self.held(Hold::Everyone).is_some()
    }

    /// The offsets that consumers and share groups must not be led past.
    pub(crate) fn held_for_readers(&self) -> Option<Range<Offset>> {
        self.held(Hold::Readers)
    }

    /// Whether a read of that offset has to wait for an answer.
    pub(crate) fn holds_read(&self, offset: Offset) -> bool {
        self.held_for_readers()
            .is_some_and(|it| it.contains(&offset))
    }

    /// The offsets that a leader holds for replicas that are stopped or do not answer, and those replicas.
    pub(crate) fn awaited(&self) -> Option<(Range<Offset>, &[NodeId])> {
        let doubt = self.doubt.as_ref().filter(|it| it.hold < Hold::Everyone)?;
        Some((self.held_for_readers()?, doubt.awaited.as_slice()))
    }

    /// Whether a follower whose log has these offsets, and ends before the leader's starts, must not be told so yet: it would
    /// discard them.
    pub(crate) fn holds_follower(&self, follower: NodeId, offsets: Range<Offset>) -> bool {
        let may_be_source = offsets.start.max(self.offset) < offsets.end;
        let is_unasked = self
            .doubt
            .as_ref()
            .is_some_and(|it| !it.answers.contains_key(&follower));
        self.is_asking_running_replicas() || may_be_source && is_unasked
    }

    pub(crate) fn note_answer(&mut self, source: NodeId, answer: NoSource) {
        if let Some(unheard) = self.doubt.as_mut().and_then(|it| it.unheard.as_mut())
            && answer != NoSource::Refuses
        {
            unheard.retain(|node| *node != source);
        }
        // A follower asks again, since its leader may still copy the records itself.
        if let Some(doubt) = &mut self.doubt
            && (self.role == ReplicaRole::Leader
                || matches!(answer, NoSource::Expired | NoSource::Refuses))
        {
            doubt.answers.insert(source, answer);
        }
    }

    /// Draws conclusions from the answers so far. `sources` are a follower's leader, or a leader's followers, each with
    /// whether it is running. Returns those that have not answered; a leader waits for all of them.
    pub(crate) fn review(
        &mut self,
        now_us: u64,
        sources: &[(NodeId, bool)],
    ) -> Vec<(NodeId, bool)> {
        let Some(doubt) = &mut self.doubt else {
            return Vec::new();
        };
        let unanswered: Vec<_> = sources
            .iter()
            .copied()
            .filter(|(node, _)| !doubt.answers.contains_key(node))
            .collect();
        if self.role != ReplicaRole::Leader {
            return unanswered;
        }
        let is_waiting = unanswered.iter().any(|(_, is_running)| *is_running);
        let waited_us = now_us.saturating_sub(*doubt.reviewed_us.get_or_insert(now_us));
        doubt.hold = doubt.hold.min(if is_waiting && waited_us < HOLD_US_MAX {
            Hold::Everyone
        } else if unanswered.is_empty() || doubt.is_expired {
            Hold::Nobody
        } else {
            Hold::Readers
        });
        doubt.awaited = unanswered.iter().map(|(node, _)| *node).collect();
        let has_answer = |wanted: &[NoSource]| {
            sources.iter().any(|(node, _)| {
                doubt
                    .answers
                    .get(node)
                    .is_some_and(|it| wanted.contains(it))
            })
        };
        let is_gone = unanswered.is_empty() && !has_answer(&[NoSource::Refuses]);
        // Retention does not wait for a stopped replica, which would bring records back if the topic's limits were raised.
        let has_witness = doubt.cause == StartCause::Retention
            && !is_waiting
            && has_answer(&[NoSource::Deleted, NoSource::Expired]);
        if is_gone || has_witness {
            self.end_doubt();
            return Vec::new();
        }
        unanswered
    }

    // -- the file

    /// The agreed start after a crash, if that may be lower than the present one.
    pub(crate) fn lagging_offset(&self) -> Option<Offset> {
        self.stored.filter(|stored| *stored < self.offset)
    }

    /// The content of the file, if that is due. A log that has no front to lose needs none, nor does an only replica,
    /// except for a deletion that is unmarked, or whose records are still in a segment. A tiered log records every start, so
    /// that a later one is known to be another broker's.
    pub(crate) fn begin_write(&mut self, log: &Log) -> Option<Vec<u8>> {
        if self.is_written {
            return None;
        }
        let has_front = self.doubt.is_some() || log.active_segment().base > Offset(0);
        let first_base = log.segments().next().map_or(self.offset, |it| it.base);
        // What retention has deleted would only expire again.
        let has_deleted_records = self.offset > first_base.max(self.confirmed_end);
        let is_needed = self.stored.is_some()
            || has_deleted_records
            || self.unmarked_deletion.is_some()
            || log.is_tiered() && log.log_start() > Offset(0)
            || self.role != ReplicaRole::Sole && has_front;
        if !is_needed {
            return None;
        }
        self.is_written = true;
        let without_file = if has_deleted_records {
            first_base
        } else {
            self.offset
        };
        self.stored = Some(self.stored.unwrap_or(without_file).min(self.offset));
        let mut epochs = self
            .doubt
            .as_ref()
            .map(|it| it.epochs.clone())
            .unwrap_or_default();
        epochs.cut_before(self.offset);
        epochs.give_up_from(log.log_start());
        let reason = match self.doubt.as_deref() {
            Some(doubt) if doubt.is_expired => 2,
            Some(doubt) if doubt.cause == StartCause::TieringEnded => 1,
            _ => 0,
        };
        let file = StartFile {
            agreed: self.offset,
            log_start: log.log_start(),
            reason,
            unmarked_deletion: self.unmarked_deletion,
            epochs,
        };
        Some(file.encode())
    }

    /// The file durably has that agreed start.
    pub(crate) fn write_succeeded(&mut self, offset: Offset) {
        self.stored = Some(offset);
    }

    /// The write is to be repeated. `is_removed` says that the file is durably gone.
    pub(crate) fn write_failed(&mut self, is_removed: bool) {
        self.is_written = false;
        self.stored.take_if(|_| is_removed);
    }
}

/// One history from two that overlap or meet. The newer one prevails.
fn join(older: &Epochs, newer: &Epochs) -> Epochs {
    let mut epochs = older.clone();
    if let Some(first) = newer.entries().first() {
        epochs.give_up_from(first.start);
    }
    for entry in newer.entries() {
        epochs.assign(entry.epoch, entry.start);
    }
    epochs
}

#[cfg(test)]
mod tests;
