//! Collects a bounded number of scanned batches, and hands them on as spans, so that a segment takes few system calls.

use crate::batch::{self, Header};

/// A span ends with the batch that reaches this size.
pub(super) const SPAN_BYTES: usize = 512 * 1024;

/// Whole batches that follow each other in a segment.
#[derive(Clone, Copy)]
pub(super) struct Span<'a> {
    pub(super) position: u64,
    pub(super) bytes: &'a [u8],
}

impl<'a> Span<'a> {
    pub(super) fn is_empty(self) -> bool {
        self.bytes.is_empty()
    }

    pub(super) fn end(self) -> u64 {
        self.position + self.bytes.len() as u64
    }

    pub(super) fn first(self) -> Option<Header> {
        Header::find(self.bytes)
    }

    pub(super) fn after(self, bytes: usize) -> Span<'a> {
        Span {
            position: self.position + bytes as u64,
            bytes: &self.bytes[bytes..],
        }
    }

    /// The batch that has the byte at this index, and all later ones.
    pub(super) fn batches_from(self, index: usize) -> Span<'a> {
        if index >= self.bytes.len() {
            return self.after(self.bytes.len());
        }
        let found = batch::scan(self.bytes).find(|(at, header)| index < at + header.size());
        self.after(found.map_or(self.bytes.len(), |(at, _)| at))
    }

    /// The first batch that differs from what a file has in this place, and all later ones.
    pub(super) fn missing_in(self, stored: &[u8]) -> Span<'a> {
        if self.bytes.starts_with(stored) {
            return self.batches_from(stored.len());
        }
        self.batches_from(
            self.bytes
                .iter()
                .zip(stored)
                .take_while(|(a, b)| a == b)
                .count(),
        )
    }
}

/// Adjacent batches of a stream in the window's memory.
#[derive(Clone, Copy)]
struct Slot {
    stream: u32,
    position: u32,
    start: u32,
    length: u32,
}

#[derive(Default)]
pub(super) struct Window {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
}

impl Window {
    /// The memory in use.
    pub(super) fn size(&self) -> usize {
        self.bytes.len() + size_of_val(&self.slots[..])
    }

    pub(super) fn push(&mut self, stream: usize, position: u64, batch: &[u8]) {
        let (stream, position, length) = (stream as u32, position as u32, batch.len() as u32);
        match self.slots.last_mut() {
            Some(last)
                if (last.stream, last.position + last.length) == (stream, position)
                    && (last.length as usize) < SPAN_BYTES =>
            {
                last.length += length;
            }
            _ => self.slots.push(Slot {
                stream,
                position,
                start: self.bytes.len() as u32,
                length,
            }),
        }
        self.bytes.extend_from_slice(batch);
    }

    /// Empties the window. The spans of a stream come together, in the order of their positions.
    pub(super) fn drain(&mut self, take: &mut dyn FnMut(usize, Span<'_>)) {
        self.slots
            .sort_unstable_by_key(|it| (u64::from(it.stream) << 32) | u64::from(it.position));
        let mut span = Vec::new();
        for (index, slot) in self.slots.iter().enumerate() {
            span.extend_from_slice(&self.bytes[slot.start as usize..][..slot.length as usize]);
            let end = slot.position + slot.length;
            let next = self.slots.get(index + 1);
            if span.len() >= SPAN_BYTES
                || next.is_none_or(|it| (it.stream, it.position) != (slot.stream, end))
            {
                let position = u64::from(end) - span.len() as u64;
                take(
                    slot.stream as usize,
                    Span {
                        position,
                        bytes: &span,
                    },
                );
                span.clear();
            }
        }
        self.bytes.clear();
        self.slots.clear();
    }
}
