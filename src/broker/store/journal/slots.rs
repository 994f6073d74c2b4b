//! The ledger's format: slots of one sector, each overwritten in place. Numbers are big-endian.
//!
//! ```text
//! slot    crc32c of the rest: u32, generation: u32, state: u8, is staging: u8, the partition directory's name, zeros
//! ```
//!
//! A stream's id is its slot and generation. A slot passes to the next generation only after its stream has ended, so it
//! speaks for all earlier ones. Slots are durable before they are used, so an invalid one is damaged.

use super::names::JournalKind;
use crate::batch::crc32c;
use crate::io::{Disk, File};
use crate::store::files;
use bytes::Buf;
use std::cmp::Ordering;
use std::io::Result;

pub(super) const SLOT_BYTES: usize = 512;

/// In the journal of an earlier release, this is the number of a marker file instead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct StreamId(pub(super) u64);

impl StreamId {
    pub(super) fn new(slot: usize, generation: u32) -> StreamId {
        StreamId(((slot as u64) << 32) | u64::from(generation))
    }

    pub(super) fn slot(self) -> usize {
        (self.0 >> 32) as usize
    }

    pub(super) fn generation(self) -> u32 {
        self.0 as u32
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StreamState {
    /// Its batches belong in their segment.
    Open,
    /// Its batches have reached their segment, or their partition was deleted.
    Ended,
    /// Its log may have changed without having all its batches. They are kept as unplaced records, which only a start
    /// gives to a log that they continue.
    Detached,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Slot {
    pub(super) generation: u32,
    pub(super) state: StreamState,
    pub(super) kind: JournalKind,
    pub(super) directory: String,
}

impl Slot {
    pub(super) const UNUSED: Slot = Slot {
        generation: 0,
        state: StreamState::Ended,
        kind: JournalKind::Durable,
        directory: String::new(),
    };

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut rest = self.generation.to_be_bytes().to_vec();
        rest.extend([self.state as u8, self.kind as u8]);
        rest.extend_from_slice(self.directory.as_bytes());
        rest.resize(SLOT_BYTES - 4, 0);
        [&crc32c(&rest).to_be_bytes()[..], &rest].concat()
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Slot> {
        if bytes.len() != SLOT_BYTES || bytes.get_u32() != crc32c(bytes) {
            return None;
        }
        let states = [StreamState::Open, StreamState::Ended, StreamState::Detached];
        let kinds = [JournalKind::Durable, JournalKind::Staging];
        let slot = Slot {
            generation: bytes.get_u32(),
            state: *states.get(usize::from(bytes.get_u8()))?,
            kind: *kinds.get(usize::from(bytes.get_u8()))?,
            directory: str::from_utf8(bytes)
                .ok()?
                .trim_end_matches('\0')
                .to_owned(),
        };
        (!slot.directory.contains('/')).then_some(slot)
    }

    pub(super) fn write(&self, disk: &dyn Disk, ledger: &File, index: usize) -> Result<()> {
        files::write_all_at(disk, ledger, (index * SLOT_BYTES) as u64, &self.encode())
    }

    /// The state of any stream of this slot.
    pub(super) fn state_of(&self, stream: StreamId) -> StreamState {
        match stream.generation().cmp(&self.generation) {
            Ordering::Less => StreamState::Ended,
            Ordering::Equal => self.state,
            // The beginning of a staged stream is not synced.
            Ordering::Greater => StreamState::Open,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_round_trips_and_rejects_any_damage() {
        let slot = Slot {
            generation: 7,
            state: StreamState::Detached,
            kind: JournalKind::Staging,
            directory: "x".repeat(255),
        };
        let bytes = slot.encode();
        assert_eq!(Slot::decode(&bytes), Some(slot));
        assert_eq!(Slot::decode(&[0; SLOT_BYTES]), None);
        for at in 0..SLOT_BYTES {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= 1;
            assert_eq!(Slot::decode(&corrupt).or(Slot::decode(&bytes[..at])), None);
        }
    }
}
