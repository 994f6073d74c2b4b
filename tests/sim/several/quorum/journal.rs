//! Reads what is durable of a voter's journal, independently of the voter's own parser.

use crate::disk::SimDisk;
use crate::several::cluster::LOG_DIRS;
use millstream::batch::crc32c;
use millstream::io::{Disk, OpenMode};
use millstream::metadata::DIRECTORY;
use millstream::wire::{
    Message, QuorumCheckpoint, QuorumJournalFrame, QuorumMember, QuorumMembers, Reader,
};
use std::path::{Path, PathBuf};

const HEADER_BYTES: usize = 8;
const VOTER_ROLE: i8 = 2;

pub fn path() -> PathBuf {
    Path::new(LOG_DIRS[0])
        .join(DIRECTORY)
        .join("millstream.quorum")
}

/// Flips a bit in the last frame, if that is durable and not the first. Returns whether it has.
pub fn damage_last_frame(disk: &SimDisk) -> bool {
    let bytes = disk.content(&path()).unwrap_or_default();
    let (mut start, mut end) = (0, 0);
    while let Some(body) = intact_body(&bytes[end..]) {
        (start, end) = (end, end + HEADER_BYTES + body.len());
    }
    // Zeros alone in their sector look unwritten, and a power failure may have taken the record of the journal's end.
    let may_look_torn = (1..8).contains(&(end % 512));
    if start == 0 || end < bytes.len() || may_look_torn || bytes != disk.durable_from(&path(), 0) {
        return false;
    }
    let noise = crc32c(&bytes) as usize;
    let position = start + noise / 8 % (end - start);
    let flipped = [bytes[position] ^ (1 << (noise % 8))];
    // A sick disk may refuse either.
    let _ = disk.open(&path(), OpenMode::Write).and_then(|file| {
        disk.write_at(&file, position as u64, &flipped)?;
        disk.sync(&file)
    });
    disk.content(&path()).is_ok_and(|now| now != bytes)
}

/// All zero where there is no journal.
#[derive(Clone, Default)]
pub struct Journal {
    pub member: u64,
    pub term: u64,
    pub vote: u64,
    pub commit: u64,
    /// The index of the checkpoint.
    base: u64,
    /// From the checkpoint on.
    entries: Vec<Entry>,
    /// The frames that were read.
    bytes: Vec<u8>,
}

#[derive(Clone)]
struct Entry {
    term: u64,
    /// The member ids of the voters after it.
    voters: Vec<u64>,
    /// Its metadata batches.
    batches: Vec<u8>,
}

impl Journal {
    /// Follows the file. Returns the former journal if the file is now another member's.
    pub fn refresh(&mut self, disk: &SimDisk) -> Option<Journal> {
        let bytes = disk.durable_from(&path(), 0);
        let former = (!bytes.starts_with(&self.bytes)).then(|| std::mem::take(self));
        while let Some(body) = intact_body(&bytes[self.bytes.len()..]) {
            self.replay(&decode(body));
            let start = self.bytes.len();
            self.bytes
                .extend_from_slice(&bytes[start..start + HEADER_BYTES + body.len()]);
        }
        former.filter(|former| former.member != self.member)
    }

    fn replay(&mut self, frame: &QuorumJournalFrame<'_>) {
        (self.member, self.term) = (frame.member_id as u64, frame.term as u64);
        (self.vote, self.commit) = (frame.vote as u64, frame.commit as u64);
        if !frame.checkpoint.is_empty() {
            let checkpoint: QuorumCheckpoint<'_> = decode(&frame.checkpoint);
            self.base = checkpoint.index as u64;
            self.entries = vec![Entry {
                term: checkpoint.term as u64,
                voters: voters(&checkpoint.members),
                batches: Vec::new(),
            }];
        }
        for entry in &frame.entries {
            self.entries
                .truncate((entry.index as u64 - self.base) as usize);
            let (voters, batches) = if entry.is_membership {
                (
                    voters(&decode::<QuorumMembers<'_>>(&entry.payload).members),
                    Vec::new(),
                )
            } else {
                let last = self.entries.last().expect("entries follow a checkpoint");
                (last.voters.clone(), entry.payload.to_vec())
            };
            self.entries.push(Entry {
                term: entry.term as u64,
                voters,
                batches,
            });
        }
    }

    fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(index.checked_sub(self.base)? as usize)
    }

    /// The term and the batches of each entry after `from` up to `to`, if it has all of them and the last is of that term.
    pub fn batches(
        &self,
        from: u64,
        (to, term): (u64, u64),
    ) -> Option<impl Iterator<Item = (u64, &[u8])>> {
        (self.base <= from && self.entry(to)?.term == term).then(|| {
            let entries = (from + 1..=to).filter_map(|index| self.entry(index));
            entries.map(|entry| (entry.term, &entry.batches[..]))
        })
    }

    /// Whether it has that entry, or a checkpoint beyond it.
    pub fn has(&self, index: u64, term: u64) -> bool {
        index < self.base || self.entry(index).is_some_and(|entry| entry.term == term)
    }

    pub fn last_index(&self) -> u64 {
        self.base + self.entries.len().saturating_sub(1) as u64
    }

    pub fn commit_term(&self) -> u64 {
        self.entry(self.commit).map_or(0, |entry| entry.term)
    }

    /// The member ids of the voters that a restart would begin with.
    pub fn voters(&self) -> &[u64] {
        self.entry(self.commit).map_or(&[], |entry| &entry.voters)
    }
}

fn voters(members: &[QuorumMember<'_>]) -> Vec<u64> {
    let voters = members.iter().filter(|member| member.role == VOTER_ROLE);
    voters.map(|member| member.member_id as u64).collect()
}

fn decode<'a, M: Message<'a>>(bytes: &'a [u8]) -> M {
    M::decode(&mut Reader::new([bytes]), 0).expect("a frame with a valid CRC is well formed")
}

fn intact_body(bytes: &[u8]) -> Option<&[u8]> {
    let length = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    let body = bytes.get(HEADER_BYTES..HEADER_BYTES + length)?;
    (length > 0 && bytes[4..HEADER_BYTES] == crc32c(body).to_be_bytes()).then_some(body)
}
