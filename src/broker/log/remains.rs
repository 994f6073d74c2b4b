//! What is intact in a corrupt range of which no other copy exists.

use super::{Corruption, Epochs};
use crate::batch::{HEADER_BYTES, Header, MAGIC_V2};
use crate::types::Offset;
use std::ops::Range;

/// The bytes of a batch that its length does not count.
const UNCOUNTED_BYTES: usize = 12;

/// What replaces a corrupt range.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Remains {
    pub(crate) batches: Vec<u8>,
    /// The offsets that they lack.
    pub(crate) lost: Range<Offset>,
}

impl Corruption {
    /// `bytes` are those of the range.
    pub(crate) fn remains(&self, bytes: &[u8], epochs: &Epochs) -> Remains {
        let (mut rest, mut bytes, mut batches) = (self.clone(), bytes, Vec::new());
        while let Some(header) = rest.leading_header(bytes, epochs) {
            batches.extend_from_slice(&header.encode());
            batches.extend_from_slice(&bytes[HEADER_BYTES..header.size()]);
            (bytes, rest.offsets.start) = (&bytes[header.size()..], header.next_offset());
        }
        let remains = rest.remains_of_end(bytes, epochs);
        batches.extend(remains.batches);
        Remains { batches, ..remains }
    }

    /// The header of the first of several batches, if at most its leader epoch is wrong.
    fn leading_header(&self, bytes: &[u8], epochs: &Epochs) -> Option<Header> {
        let stored = Header::read(bytes).filter(|it| {
            self.contains(it)
                && it.base_offset == self.offsets.start
                && it.size() < bytes.len()
                && it.crc_holds(&bytes[..it.size()])
        })?;
        let cached = epochs.epoch_of(stored.base_offset);
        Some(Header {
            leader_epoch: cached.unwrap_or(stored.leader_epoch),
            ..stored
        })
    }

    fn remains_of_end(&self, bytes: &[u8], epochs: &Epochs) -> Remains {
        let start = self.offsets.start;
        if let Some(header) = self.true_header(bytes, epochs) {
            return Remains {
                batches: [&header.encode()[..], &bytes[HEADER_BYTES..]].concat(),
                lost: start..start,
            };
        }
        let (position, first) = self
            .intact_suffix(bytes)
            .unwrap_or((bytes.len(), self.offsets.end));
        Remains {
            batches: bytes[position..].to_vec(),
            lost: start..first,
        }
    }

    /// The header of the one batch that fills the range, if only fields outside its CRC are wrong.
    fn true_header(&self, bytes: &[u8], epochs: &Epochs) -> Option<Header> {
        let stored = Header::read(bytes)?;
        let mut header = Header {
            length: i32::try_from(bytes.len() - UNCOUNTED_BYTES).ok()?,
            magic: MAGIC_V2,
            ..stored
        };
        if self.offsets.start.plus(header.last_offset_delta.into()) == self.offsets.end.plus(-1) {
            header.base_offset = self.offsets.start;
        }
        let cached = epochs.epoch_of(header.base_offset);
        header.leader_epoch = cached.unwrap_or(stored.leader_epoch);
        (self.contains(&header) && header.crc_holds(bytes)).then_some(header)
    }

    /// The position and the first offset of the consecutive intact batches that end with the range. A batch inside a
    /// record's value is not one of them, because the rest of that record follows it.
    fn intact_suffix(&self, bytes: &[u8]) -> Option<(usize, Offset)> {
        let (mut position, mut next, mut run) = (0, self.offsets.start, None);
        while position < bytes.len() {
            let rest = &bytes[position..];
            let header = Header::read(rest).filter(|it| {
                self.contains(it) && rest.get(..it.size()).is_some_and(|all| it.crc_holds(all))
            });
            let Some(header) = header else {
                (position, run) = (position + 1, None);
                continue;
            };
            if run.is_none() || header.base_offset != next {
                run = Some((position, header.base_offset));
            }
            (position, next) = (position + header.size(), header.next_offset());
        }
        run.filter(|_| next == self.offsets.end)
    }

    fn contains(&self, header: &Header) -> bool {
        header.is_plausible()
            && header.base_offset >= self.offsets.start
            && header.last_offset() < self.offsets.end
    }
}
