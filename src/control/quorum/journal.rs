//! A voter's journal: its member id, term, vote and Raft entries since the last checkpoint.
//!
//! The file is a sequence of frames: a 32-bit length, the CRC-32C of the body, and a [`QuorumJournalFrame`]. Each is
//! synced before the next is written, so only the last one can be torn.
//!
//! Nothing in a torn frame was acknowledged, but a damaged one may hold a vote or a committed entry. Two things tell them
//! apart. After each sync, the journal's length is written to a second file, which is not synced and so is a lower bound.
//! Beyond that bound, and in journals of 0.1.3, a torn frame is short or has a sector that was never written.

use super::codec;
use super::members::{Member, MemberId};
use super::storage::{self, Applied};
use crate::batch::{self, crc32c};
use crate::metadata::{LogFault, LogPosition, QuorumState, State};
use crate::mutation::bug::Bug;
use crate::types::{NodeId, Offset, Uuid};
use crate::wire::QuorumJournalFrame;
use raft::eraftpb::{Entry, HardState};

/// The journal's name in the directory of the metadata log.
pub const JOURNAL_NAME: &str = "millstream.quorum";

/// The file beside it that records how much of it was synced.
pub const JOURNAL_END_NAME: &str = "millstream.quorum.end";

const HEADER_BYTES: usize = 8;
/// The least that a disk writes whole or not at all.
const SECTOR_BYTES: usize = 512;

/// What a journal holds.
#[derive(Debug)]
pub struct Journal {
    pub(super) member: MemberId,
    owner: (NodeId, Uuid),
    /// Its state has only the position. `None` on a node that belongs to no quorum yet.
    pub(super) checkpoint: Option<Applied>,
    pub(super) hard_state: HardState,
    pub(super) entries: Vec<Entry>,
    /// The length of the intact frames.
    pub(super) bytes: u64,
    /// A frame after them was synced.
    pub(super) is_damaged: bool,
}

impl Journal {
    /// Reads the intact frames. `None` if the first one is damaged, or any other than the last.
    pub fn parse(bytes: &[u8]) -> Option<Journal> {
        let first: QuorumJournalFrame<'_> = codec::decode(intact_body(bytes)?)?;
        let checkpoint = if first.checkpoint.is_empty() {
            None
        } else {
            Some(Applied::decode(&first.checkpoint)?.0)
        };
        let (base, base_term) = checkpoint
            .as_ref()
            .map_or((0, 0), |checkpoint| (checkpoint.index, checkpoint.term));
        let (mut hard_state, mut entries, mut rest) = (HardState::default(), Vec::new(), bytes);
        while let Some(body) = intact_body(rest) {
            let frame: QuorumJournalFrame<'_> = codec::decode(body)?;
            hard_state.term = codec::term(frame.term)?;
            hard_state.vote = u64::try_from(frame.vote).ok()?;
            hard_state.commit = codec::index(frame.commit)?;
            for entry in &frame.entries {
                let entry = codec::entry_from_wire(entry)?;
                let kept = entry
                    .index
                    .checked_sub(base + 1)
                    .filter(|kept| *kept <= entries.len() as u64)?;
                entries.truncate(kept as usize);
                entries.push(entry);
            }
            rest = &rest[HEADER_BYTES + body.len()..];
        }
        // The damage may be in a length, so a later frame is found by the member id that each body begins with.
        let has_frame_after_damage = (1..rest.len().saturating_sub(HEADER_BYTES)).any(|start| {
            rest[start + HEADER_BYTES..].starts_with(&first.member_id.to_be_bytes())
                && intact_body(&rest[start..]).is_some()
        });
        let terms = [base_term]
            .into_iter()
            .chain(entries.iter().map(|entry: &Entry| entry.term));
        let is_consistent = (base..=base + entries.len() as u64).contains(&hard_state.commit)
            && terms.chain([hard_state.term]).is_sorted()
            && (checkpoint.is_some() || entries.is_empty());
        (is_consistent && !has_frame_after_damage && first.member_id > 0).then(|| Journal {
            member: first.member_id as u64,
            owner: (NodeId(first.node_id), first.directory),
            checkpoint,
            hard_state,
            entries,
            bytes: (bytes.len() - rest.len()) as u64,
            is_damaged: is_whole_frame(rest, bytes.len() - rest.len())
                && !Bug::DamagedFrameTruncated.is_planted(),
        })
    }

    /// Compares it with the content of [`JOURNAL_END_NAME`], unless that is torn or of another member.
    pub fn check_end(&mut self, record: &[u8]) {
        let Some(([member, index, bytes], [])) = intact_body(record).map(|it| it.as_chunks::<8>())
        else {
            return;
        };
        let [member, index, bytes] = [*member, *index, *bytes].map(u64::from_be_bytes);
        let base = self.checkpoint.as_ref().map_or(0, |it| it.index);
        self.is_damaged |= member == self.member
            && (base, self.bytes) < (index, bytes)
            && !Bug::DamagedFrameTruncated.is_planted();
    }

    /// Whether it was written for that node and directory, and not copied from another.
    pub fn belongs_to(&self, node: NodeId, directory: Uuid) -> bool {
        self.owner == (node, directory)
    }

    /// Applies every entry, committed or not, to the state of [`Journal::snapshot`].
    pub fn replay(&self, state: &mut State) -> Result<(), LogFault> {
        self.entries
            .iter()
            .try_for_each(|entry| state.replay_log(storage::batches(entry)).map(drop))
    }

    /// The metadata snapshot that the journal continues, if the node belongs to a quorum.
    pub fn snapshot(&self) -> Option<LogPosition> {
        self.checkpoint
            .as_ref()
            .map(|checkpoint| checkpoint.state.position)
    }

    /// The end of the metadata log after the last entry, committed or not.
    pub fn log_end(&self) -> Offset {
        let last = self
            .entries
            .iter()
            .rev()
            .find_map(|entry| batch::scan(storage::batches(entry)).last());
        last.map_or(
            self.snapshot().map_or(Offset(0), |position| position.end),
            |(_, header)| header.next_offset(),
        )
    }

    /// Whether Apache Kafka or a single controller has continued the log since. A voter's own `quorum-state` names no
    /// leader, no vote, and no epoch that an intact journal lacks.
    pub fn is_superseded(&self, quorum_state: Option<&QuorumState>) -> bool {
        self.checkpoint.is_some()
            && quorum_state.is_some_and(|state| {
                state.leader.is_some()
                    || state.voted.is_some()
                    || (i64::from(state.epoch) > self.hard_state.term as i64 && !self.is_damaged)
            })
    }
}

pub(super) fn frame<'a>(
    member: &Member,
    checkpoint: Option<&Applied>,
    hard_state: &HardState,
    entries: impl Iterator<Item = &'a Entry>,
) -> Vec<u8> {
    let checkpoint = checkpoint.map_or_else(Vec::new, |checkpoint| checkpoint.encode(&[]));
    with_header(&codec::encode(&QuorumJournalFrame {
        member_id: member.id as i64,
        node_id: member.node.0,
        directory: member.directory,
        checkpoint: checkpoint[..].into(),
        term: hard_state.term as i32,
        vote: hard_state.vote as i64,
        commit: hard_state.commit as i64,
        entries: entries.map(codec::entry_to_wire).collect(),
    }))
}

/// Records that a member's journal, which begins with the checkpoint at that index, is synced up to that length.
pub(super) fn end_record(member: MemberId, index: u64, bytes: u64) -> Vec<u8> {
    with_header([member, index, bytes].map(u64::to_be_bytes).as_flattened())
}

fn with_header(body: &[u8]) -> Vec<u8> {
    [
        &(body.len() as u32).to_be_bytes()[..],
        &crc32c(body).to_be_bytes(),
        body,
    ]
    .concat()
}

/// Whether the bytes from that position to the end of the file are one frame, of which every sector was written.
fn is_whole_frame(tail: &[u8], position: usize) -> bool {
    let Some((header, body @ [_, ..])) = tail.split_first_chunk::<HEADER_BYTES>() else {
        return false;
    };
    let length = (body.len() as u32).to_be_bytes();
    if header[..4] != length && header[4..] != crc32c(body).to_be_bytes() {
        return false;
    }
    // The high bytes of a length and the last byte of a body are zero anyway.
    let first = length.iter().take_while(|byte| **byte == 0).count();
    let telling = &tail[first..tail.len() - 1];
    let to_boundary = SECTOR_BYTES - (position + first) % SECTOR_BYTES;
    let (head, others) = telling.split_at(to_boundary.min(telling.len()));
    let mut sectors = [head].into_iter().chain(others.chunks(SECTOR_BYTES));
    sectors.all(|sector| sector.iter().any(|byte| *byte != 0))
}

fn body(bytes: &[u8]) -> Option<&[u8]> {
    let length = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    bytes
        .get(HEADER_BYTES..)?
        .get(..length)
        .filter(|body| !body.is_empty())
}

fn intact_body(bytes: &[u8]) -> Option<&[u8]> {
    body(bytes).filter(|body| bytes[4..HEADER_BYTES] == crc32c(body).to_be_bytes())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::quorum::members::Role;

    /// The only voter of a quorum, and its first checkpoint.
    pub(crate) fn single_voter() -> (Member, Applied) {
        let member = Member {
            id: 7,
            node: NodeId(1),
            directory: Uuid::ZERO,
            endpoints: Vec::new(),
            role: Role::Voter,
        };
        let mut checkpoint = Applied {
            quorum_id: Uuid([1; 16]),
            index: 1,
            term: 1,
            members: vec![member.clone()],
            ..Default::default()
        };
        checkpoint.state.position = LogPosition::new(5, 1);
        (member, checkpoint)
    }

    fn frames() -> Vec<Vec<u8>> {
        let (member, checkpoint) = single_voter();
        let state = |term| HardState {
            term,
            vote: 7,
            commit: 1,
            ..Default::default()
        };
        let entry = |index, term| Entry {
            index,
            term,
            ..Default::default()
        };
        vec![
            frame(&member, Some(&checkpoint), &state(1), [].iter()),
            frame(&member, None, &state(2), [entry(2, 2), entry(3, 2)].iter()),
            frame(&member, None, &state(3), [entry(3, 3)].iter()),
        ]
    }

    fn terms(journal: &Journal) -> Vec<u64> {
        journal.entries.iter().map(|entry| entry.term).collect()
    }

    #[test]
    fn later_entries_replace_a_conflicting_suffix() {
        let journal = Journal::parse(&frames().concat()).unwrap();
        assert_eq!(
            (
                terms(&journal),
                journal.hard_state.term,
                journal.hard_state.vote
            ),
            (vec![2, 3], 3, 7)
        );
    }

    #[test]
    fn torn_last_frame_is_dropped() {
        let (frames, whole) = (frames(), frames().concat());
        let intact = frames[0].len() + frames[1].len();
        for length in intact..whole.len() {
            let mut zeroed = whole[..length].to_vec();
            zeroed.resize(whole.len() + 100, 0);
            for torn in [&whole[..length], &zeroed] {
                if torn.starts_with(&whole) {
                    continue;
                }
                let journal = Journal::parse(torn).unwrap();
                assert_eq!(
                    (terms(&journal), journal.bytes, journal.is_damaged),
                    (vec![2, 2], intact as u64, false)
                );
            }
        }
    }

    #[test]
    fn last_frame_without_one_of_its_sectors_is_torn() {
        let frame = with_header(&[&[0xab; 1100][..], &[0]].concat());
        for position in 0..SECTOR_BYTES {
            assert!(is_whole_frame(&frame, position), "{position}");
            for sector in 0..4 {
                let mut file = [&vec![0; position][..], &frame].concat();
                if let Some(lost) = file.chunks_mut(SECTOR_BYTES).nth(sector) {
                    lost.fill(0);
                }
                let tail = &file[position..];
                assert!(
                    tail == frame || !is_whole_frame(tail, position),
                    "{position}, {sector}"
                );
            }
        }
    }

    #[test]
    fn flipped_bit_in_the_last_frame_is_damage_without_an_end_record() {
        let whole = frames().concat();
        assert!(!Journal::parse(&whole).unwrap().is_damaged);
        for bit in 8 * (whole.len() - frames()[2].len())..8 * whole.len() {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Journal::parse(&bytes).unwrap().is_damaged, "{bit}");
        }
    }

    #[test]
    fn journal_that_ends_before_its_end_record_is_damaged() {
        let whole = frames().concat();
        let (end, intact) = (whole.len() as u64, whole.len() - frames()[2].len());
        let is_damaged = |length: usize, record: &[u8]| {
            let mut journal = Journal::parse(&whole[..length]).unwrap();
            journal.check_end(record);
            journal.is_damaged
        };
        let record = end_record(7, 1, end);
        assert!(!is_damaged(whole.len(), &record));
        assert!((intact..whole.len()).all(|length| is_damaged(length, &record)));
        // Records from before the last sync, of an earlier journal, of another member, and a torn one.
        for other in [
            end_record(7, 1, intact as u64),
            end_record(7, 0, end),
            end_record(9, 1, end),
            record[..20].to_vec(),
        ] {
            assert!(!is_damaged(intact + 9, &other));
        }
    }

    #[test]
    fn damage_before_a_synced_frame_is_refused() {
        for position in 0..frames()[1].len() {
            let mut frames = frames();
            frames[1][position] ^= 1;
            assert!(Journal::parse(&frames.concat()).is_none(), "{position}");
        }
    }
}
