//! Raft's ReadIndex: proves that this node still led at some moment after a request arrived, without a clock or a write.
//!
//! The leader numbers its rounds. A voter that echoes a round in the leader's term has not voted in a later term before
//! that round began, so a majority of echoes rules out an earlier successor. Requests that wait together share a round.
//!
//! The library's own rounds travel in the context of heartbeats, which voters of 0.1.3 drop. So a round is an empty append
//! after an index that no log reaches: every follower rejects it, names that index, and changes nothing.

use super::members::MemberId;
use crate::sorted::SortedMap;
use raft::eraftpb::{Message, MessageType};

/// The index that stands for round 0.
const FIRST_INDEX: u64 = 1 << 61;

/// The rounds of one term. They are numbered from 1.
#[derive(Default)]
pub(super) struct ReadIndex {
    wanted: u64,
    sent: u64,
    confirmed: u64,
    /// The last round may have been lost.
    is_overdue: bool,
    /// The last round that each member has echoed.
    echoed: SortedMap<MemberId, u64>,
}

impl ReadIndex {
    /// A round that has not begun yet.
    pub(super) fn request(&mut self) -> u64 {
        self.wanted = self.sent + 1;
        self.wanted
    }

    /// The last round that a majority has echoed. It proves all earlier ones too.
    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    pub(super) fn on_tick(&mut self) {
        self.is_overdue = true;
    }

    /// Takes a message of the leader's term. Returns whether it is an echo, which the library must not see.
    pub(super) fn on_message(&mut self, message: &Message) -> bool {
        let round = message.index.checked_sub(FIRST_INDEX);
        let Some(round) = round.filter(|_| message.msg_type == MessageType::MsgAppendResponse)
        else {
            return false;
        };
        if round <= self.sent {
            let echoed = self.echoed.entry(message.from).or_default();
            *echoed = round.max(*echoed);
        }
        true
    }

    /// Counts the echoes, and begins a round if one is wanted and none is in flight.
    pub(super) fn poll(
        &mut self,
        (leader, term): (MemberId, u64),
        voters: impl Iterator<Item = MemberId>,
        outgoing: &mut Vec<Message>,
    ) {
        if self.confirmed >= self.wanted {
            return;
        }
        let voters: Vec<MemberId> = voters.collect();
        self.count(&voters);
        if self.confirmed >= self.wanted || self.confirmed < self.sent && !self.is_overdue {
            return;
        }
        (self.sent, self.is_overdue) = (self.sent + 1, false);
        self.echoed.insert(leader, self.sent);
        self.count(&voters);
        let followers = voters.into_iter().filter(|voter| *voter != leader);
        outgoing.extend(followers.map(|to| Message {
            msg_type: MessageType::MsgAppend,
            from: leader,
            to,
            term,
            index: FIRST_INDEX + self.sent,
            log_term: term,
            ..Default::default()
        }));
    }

    fn count(&mut self, voters: &[MemberId]) {
        let echoed = |voter| self.echoed.get(voter).copied().unwrap_or(0);
        let mut rounds: Vec<u64> = voters.iter().map(echoed).collect();
        rounds.sort_unstable_by(|one, other| other.cmp(one));
        let of_majority = rounds.get(voters.len() / 2).copied().unwrap_or(0);
        self.confirmed = self.confirmed.max(of_majority);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages that member 1 sends to a quorum of that size.
    fn poll(rounds: &mut ReadIndex, voters: u64) -> Vec<Message> {
        let mut outgoing = Vec::new();
        rounds.poll((1, 7), 1..=voters, &mut outgoing);
        outgoing
    }

    fn echo(rounds: &mut ReadIndex, from: MemberId, round: u64) {
        assert!(rounds.on_message(&Message {
            msg_type: MessageType::MsgAppendResponse,
            from,
            index: FIRST_INDEX + round,
            reject: true,
            ..Default::default()
        }));
    }

    #[test]
    fn a_round_needs_a_majority_of_the_voters() {
        let mut rounds = ReadIndex::default();
        assert!(poll(&mut rounds, 4).is_empty(), "no round is wanted");
        let round = rounds.request();
        assert_eq!(poll(&mut rounds, 4).len(), 3);
        // One voter twice, an observer, and a round that has not begun.
        for (from, round) in [(2, round), (2, round), (9, round), (3, round + 1)] {
            echo(&mut rounds, from, round);
        }
        poll(&mut rounds, 4);
        assert!(rounds.confirmed() < round);
        echo(&mut rounds, 3, round);
        assert!(poll(&mut rounds, 4).is_empty());
        assert_eq!(rounds.confirmed(), round);
    }

    #[test]
    fn requests_during_a_round_share_the_next_one() {
        let mut rounds = ReadIndex::default();
        let first = rounds.request();
        poll(&mut rounds, 3);
        let second = rounds.request();
        assert!(poll(&mut rounds, 3).is_empty());
        assert_eq!(rounds.request(), second);
        echo(&mut rounds, 2, first);
        assert_eq!(poll(&mut rounds, 3).len(), 2);
        assert!((first..second).contains(&rounds.confirmed()));
    }

    #[test]
    fn a_lost_round_is_replaced_at_the_next_tick() {
        let mut rounds = ReadIndex::default();
        let round = rounds.request();
        poll(&mut rounds, 3);
        rounds.on_tick();
        let again = poll(&mut rounds, 3);
        echo(&mut rounds, 3, again[0].index - FIRST_INDEX);
        poll(&mut rounds, 3);
        assert!(rounds.confirmed() >= round);
    }

    #[test]
    fn a_sole_voter_confirms_its_rounds_itself() {
        let mut rounds = ReadIndex::default();
        let round = rounds.request();
        assert!(poll(&mut rounds, 1).is_empty());
        assert_eq!(rounds.confirmed(), round);
    }
}
