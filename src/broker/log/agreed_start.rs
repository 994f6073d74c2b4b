//! The *agreed start* of a replica: the offset below which the partition's records were deleted on purpose.
//!
//! Followers take over the log start offset that their leader announces, so a leader announces only this one. It moves with
//! DeleteRecords, with a leader's retention, and with a leader's announcement. A log may start later for a reason of its own:
//! a follower's retention, the end of tiering, lost files, a wrong checkpoint. The offsets in between are *in doubt*, until
//! the replica has copied them or the other replicas have confirmed that they are gone (`replica::StartInquiry`).
//!
//! The agreed start is kept in a file that Apache Kafka ignores. The file never deletes a record, and a log without it, or
//! with a damaged one, trusts its own start:
//!
//! ```text
//! <crc32c of the rest, in hex>
//! <agreed start> <log start offset> <1 if the remote records in doubt are deleted, else 0>
//! <the leader epochs of the offsets in doubt, as in leader-epoch-checkpoint>
//! ```

use super::checkpoint::{checksum_line, offset};
use super::epochs::Epochs;
use super::machine::Log;
use crate::mutation::bug::Bug;
use crate::sorted::SortedMap;
use crate::types::{NodeId, Offset};
use std::ops::Range;

/// The longest time for which a leader's readers wait for the other replicas' answers, in microseconds.
const HOLD_US_MAX: u64 = 10_000_000;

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
}

#[derive(Clone, Debug)]
struct Doubt {
    log_start: Offset,
    /// The history of these offsets as far as it is known. It keeps a copy from taking records that were never committed.
    epochs: Epochs,
    cause: StartCause,
    answers: SortedMap<NodeId, NoSource>,
    /// A leader has stopped holding its readers up.
    is_released: bool,
    /// The first review since the doubt or the role has changed, in microseconds.
    reviewed_us: Option<u64>,
}

impl Doubt {
    fn new(log_start: Offset, epochs: Epochs, cause: StartCause) -> Box<Doubt> {
        Box::new(Doubt {
            log_start,
            epochs,
            cause,
            answers: SortedMap::new(),
            is_released: false,
            reviewed_us: None,
        })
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
        let text = str::from_utf8(file).ok()?;
        let (checksum, rest) = text.split_at(text.find('\n')? + 1);
        if checksum != checksum_line(rest.as_bytes()) {
            return None;
        }
        let (line, epochs) = rest.split_once('\n')?;
        let mut words = line.split(' ');
        let (stored, stored_start) = (offset(words.next()?)?, offset(words.next()?)?);
        let cause = match words.next()? == "1" || !log.is_tiered() {
            true => StartCause::TieringEnded,
            false => StartCause::Unknown,
        };
        let (older, log_start) = (Epochs::parse(epochs)?, log.log_start());
        let doubt = (stored < log_start).then(|| {
            // The checkpoint is not synced, so it may lack epochs.
            let newer = checkpoint
                .filter(|epochs| epochs.epoch_of(log_start) == log.epochs().epoch_of(log_start));
            let epochs = match newer {
                Some(newer) if newer.epoch_of(stored_start).is_some() => join(&older, &newer),
                _ if log_start <= stored_start => older,
                newer => newer.unwrap_or_default(),
            };
            Doubt::new(log_start, epochs, cause)
        });
        Some(AgreedStart {
            offset: stored.min(log_start),
            role: ReplicaRole::Follower,
            doubt,
            stored: Some(stored),
            is_written: stored_start == log_start,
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
        match (role, self.in_doubt()) {
            (ReplicaRole::Sole, Some(offsets)) => self.agree(offsets.end),
            _ => {
                let before = self.doubt.take();
                self.doubt = before.map(|it| Doubt::new(it.log_start, it.epochs, it.cause));
            }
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
            // Records in doubt are older than those that have expired, but their copy is given a chance to begin.
            ReplicaRole::Leader => cause == StartCause::Retention && !self.holds_readers(),
            ReplicaRole::Follower => false,
        };
        if is_decided || Bug::OwnLogStartAnnounced.is_planted() {
            return self.agree(log_start);
        }
        let doubt = match self.doubt.take() {
            None => Doubt::new(log_start, epochs.clone(), cause),
            Some(older) => {
                let cause = match cause {
                    StartCause::TieringEnded => cause,
                    _ => older.cause,
                };
                Doubt::new(log_start, join(&older.epochs, epochs), cause)
            }
        };
        self.doubt = Some(doubt);
        self.is_written = false;
    }

    /// Takes over from the store that had the log before it was opened again.
    pub(crate) fn inherit(&mut self, before: &AgreedStart, log_start: Offset) {
        self.offset = before.offset.min(log_start);
        self.is_written &= self.stored == Some(self.offset);
        self.doubt = match &before.doubt {
            _ if self.offset == log_start => None,
            Some(doubt) if log_start == doubt.log_start => Some(doubt.clone()),
            Some(doubt) if log_start < doubt.log_start => {
                Some(Doubt::new(log_start, doubt.epochs.clone(), doubt.cause))
            }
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

    // -- the other replicas

    /// Whether a leader cannot tell yet where the partition starts.
    pub(crate) fn holds_readers(&self) -> bool {
        self.role == ReplicaRole::Leader && self.doubt.as_ref().is_some_and(|it| !it.is_released)
    }

    /// Whether a read of that offset has to wait for that.
    pub(crate) fn holds_read(&self, offset: Offset) -> bool {
        self.holds_readers() && self.in_doubt().is_some_and(|it| it.contains(&offset))
    }

    /// Whether a follower whose log has these offsets, and ends before the leader's starts, must not be told so yet: it would
    /// discard them.
    pub(crate) fn holds_follower(&self, follower: NodeId, offsets: Range<Offset>) -> bool {
        let may_be_source = offsets.start.max(self.offset) < offsets.end;
        let is_unasked = self
            .doubt
            .as_ref()
            .is_some_and(|it| !it.answers.contains_key(&follower));
        self.holds_readers() || may_be_source && is_unasked
    }

    pub(crate) fn note_answer(&mut self, source: NodeId, answer: NoSource) {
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
        doubt.is_released |= !is_waiting || waited_us >= HOLD_US_MAX;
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
            let log_start = doubt.log_start;
            self.agree(log_start);
            return Vec::new();
        }
        unanswered
    }

    // -- the file

    /// The agreed start after a crash, if that may be lower than the present one.
    pub(crate) fn lagging_offset(&self) -> Option<Offset> {
        self.stored.filter(|stored| *stored < self.offset)
    }

    /// The content of the file, if that is due. A log that has no front to lose needs none, nor does an only replica.
    pub(crate) fn begin_write(&mut self, log: &Log) -> Option<Vec<u8>> {
        let has_front = self.doubt.is_some() || log.active_segment().base > Offset(0);
        let is_needed = self.stored.is_some() || self.role != ReplicaRole::Sole && has_front;
        if self.is_written || !is_needed {
            return None;
        }
        self.is_written = true;
        self.stored = Some(
            self.stored
                .map_or(self.offset, |stored| stored.min(self.offset)),
        );
        let mut epochs = self
            .doubt
            .as_ref()
            .map(|it| it.epochs.clone())
            .unwrap_or_default();
        epochs.cut_before(self.offset);
        epochs.give_up_from(log.log_start());
        let is_remote_deleted = u8::from(self.cause() == Some(StartCause::TieringEnded));
        let rest = format!(
            "{} {} {is_remote_deleted}\n{}",
            self.offset,
            log.log_start(),
            epochs.text()
        );
        Some((checksum_line(rest.as_bytes()) + &rest).into_bytes())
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
