//! The shard's memory for receiving and for reading small stretches of files: pieces of 64 KiB, the
//! one used last handed out first, so that it is still in the processor's cache.
//!
//! A piece is one handle ([`BytesMut`]) on its unused rest. A receiver takes the handle, splits off
//! what arrived and gives the rest back for the next receive of *any* connection. A piece whose rest
//! is too small to be of use waits in `exhausted` until the ranges split from it are dropped; then it
//! is whole again. In a steady state nothing is allocated.
//!
//! Receives begin anywhere in a cache line: to align them saves nothing.
//!
//! Invariants:
//! - Every handle in the pool has length 0.
//! - At most `kept_max` handles wait on each of the two lists; a piece beyond is freed with its last
//!   range.

use crate::limits::{COLD_BUFFERS_MAX, COLD_READ_BYTES_MAX, PIECE_BYTES, RECEIVE_SPACE_BYTES_MIN};
use bytes::BytesMut;
use std::collections::VecDeque;

/// How many exhausted pieces are asked, from each end of the list, whether they are free again.
const RECLAIM_PROBES: usize = 16;

/// Pieces of one shard.
pub struct Pool {
    kept_max: usize,
    /// Pieces with space, the one used last at the end.
    ready: Vec<BytesMut>,
    /// Pieces without, the one exhausted last at the end.
    exhausted: VecDeque<BytesMut>,
    /// Handles of the large buffers for cold reads that are not lent out; some still in use by sends.
    cold: Vec<BytesMut>,
    cold_made: usize,
    /// Emptied lists of buffers, for the next receive.
    lists: Vec<Vec<BytesMut>>,
    pieces_made: u64,
    lent: usize,
}

impl Pool {
    /// A pool that keeps at most `kept_max` pieces with space, and as many without.
    pub fn new(kept_max: usize) -> Pool {
        Pool {
            kept_max,
            ready: Vec::new(),
            exhausted: VecDeque::new(),
            cold: Vec::new(),
            cold_made: 0,
            lists: Vec::new(),
            pieces_made: 0,
            lent: 0,
        }
    }

    /// Changes how many pieces it keeps, and frees the others.
    pub(crate) fn keep_at_most(&mut self, kept_max: usize) {
        self.kept_max = kept_max;
        self.ready.truncate(kept_max);
        self.exhausted.truncate(kept_max);
    }

    /// Lends buffers for one receive: at least one, at most `pieces_max`, no more than it takes to
    /// hold `bytes`.
    pub fn lend(&mut self, bytes: usize, pieces_max: usize) -> Vec<BytesMut> {
        let mut buffers = self.lists.pop().unwrap_or_default();
        let mut space = 0;
        while buffers.is_empty() || (space < bytes && buffers.len() < pieces_max) {
            let piece = self.piece(RECEIVE_SPACE_BYTES_MIN);
            space += piece.capacity();
            buffers.push(piece);
        }
        self.lent += buffers.len();
        buffers
    }

    /// Takes back what [`lend`](Pool::lend) gave, emptied. The last one, filled least, is the next to
    /// be used.
    pub fn give_back(&mut self, mut buffers: Vec<BytesMut>) {
        assert!(self.lent >= buffers.len(), "a buffer that was never lent");
        self.lent -= buffers.len();
        // In reverse: a receive fills them in order, so the first one untouched is to come out next.
        while let Some(piece) = buffers.pop() {
            self.keep(piece);
        }
        if self.lists.len() < self.kept_max {
            self.lists.push(buffers);
        }
    }

    /// Lends a buffer for a read of at most `bytes`: with less space when large ones are short, but
    /// never with none, and with all of it when `bytes` fit a piece.
    pub fn lend_for_read(&mut self, bytes: usize) -> BytesMut {
        self.lent += 1;
        if bytes <= PIECE_BYTES {
            return self.piece(bytes);
        }
        let free = self
            .cold
            .iter_mut()
            .position(|buffer| buffer.try_reclaim(COLD_READ_BYTES_MAX));
        match free {
            Some(at) => self.cold.swap_remove(at),
            None if self.cold_made < COLD_BUFFERS_MAX => {
                self.cold_made += 1;
                BytesMut::with_capacity(COLD_READ_BYTES_MAX)
            }
            None => self.piece(PIECE_BYTES),
        }
    }

    /// Takes back what [`lend_for_read`](Pool::lend_for_read) gave for `bytes`, emptied.
    pub fn give_back_read(&mut self, mut buffer: BytesMut, was_large: bool) {
        assert!(self.lent > 0, "a buffer that was never lent");
        self.lent -= 1;
        if was_large {
            buffer.clear();
            self.cold.push(buffer);
        } else {
            self.keep(buffer);
        }
    }

    /// Takes note that what [`lend_for_read`](Pool::lend_for_read) gave, a piece, does not come back.
    pub fn forfeit(&mut self) {
        assert!(self.lent > 0, "a buffer that was never lent");
        self.lent -= 1;
    }

    /// Pieces allocated since the start: it stands still in a steady state.
    pub fn pieces_made(&self) -> u64 {
        self.pieces_made
    }

    /// Buffers lent and not yet given back: one or more per receive or read in flight.
    pub fn lent(&self) -> usize {
        self.lent
    }

    /// A piece with at least `space` bytes free.
    #[inline]
    fn piece(&mut self, space: usize) -> BytesMut {
        debug_assert!(space <= PIECE_BYTES);
        match self.ready.pop_if(|last| last.capacity() >= space) {
            Some(piece) => piece,
            None => self.find_piece(space),
        }
    }

    /// The same where the piece used last is too full.
    #[inline(never)]
    fn find_piece(&mut self, space: usize) -> BytesMut {
        if let Some(at) = self.ready.iter().rposition(|p| p.capacity() >= space) {
            return self.ready.remove(at);
        }
        if let Some(piece) = self.reclaimed() {
            return piece;
        }
        self.pieces_made += 1;
        BytesMut::with_capacity(PIECE_BYTES)
    }

    /// An exhausted piece that nobody uses any more. The newest are asked first (they are hot), then
    /// the oldest (they are the likeliest to be free).
    fn reclaimed(&mut self) -> Option<BytesMut> {
        let count = self.exhausted.len();
        let newest = (0..count).rev().take(RECLAIM_PROBES);
        let oldest = 0..count.saturating_sub(RECLAIM_PROBES).min(RECLAIM_PROBES);
        let at = newest
            .chain(oldest)
            .find(|at| self.exhausted[*at].try_reclaim(PIECE_BYTES))?;
        self.exhausted.remove(at)
    }

    fn keep(&mut self, mut piece: BytesMut) {
        piece.clear();
        if piece.capacity() >= RECEIVE_SPACE_BYTES_MIN {
            if self.ready.len() < self.kept_max {
                self.ready.push(piece);
            }
            return;
        }
        if self.exhausted.len() == self.kept_max {
            self.exhausted.pop_front();
        }
        self.exhausted.push_back(piece);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the first `bytes` of space of what a receive was lent, as the kernel does.
    fn fill(buffers: &mut [BytesMut], mut bytes: usize) -> Vec<BytesMut> {
        let mut got = Vec::new();
        for buffer in buffers {
            let count = bytes.min(buffer.capacity());
            buffer.resize(count, 7);
            bytes -= count;
            got.push(buffer.split());
        }
        got
    }

    #[test]
    fn the_rest_of_a_piece_serves_the_next_receive() {
        let mut pool = Pool::new(4);
        let mut first = pool.lend(1, 16);
        assert_eq!(first.len(), 1);
        let got = fill(&mut first, 100);
        let end = got[0].as_ptr_range().end;
        pool.give_back(first);
        let second = pool.lend(1, 16);
        assert_eq!(second[0].as_ptr(), end);
        assert_eq!(second[0].capacity(), PIECE_BYTES - 100);
        pool.give_back(second);
        assert_eq!((pool.pieces_made(), pool.lent()), (1, 0));
    }

    #[test]
    fn a_large_remainder_is_lent_several_pieces_but_not_more() {
        let mut pool = Pool::new(32);
        let buffers = pool.lend(PIECE_BYTES * 2 + 1, 16);
        assert_eq!(buffers.len(), 3);
        pool.give_back(buffers);
        let buffers = pool.lend(usize::MAX, 16);
        assert_eq!(buffers.len(), 16);
        pool.give_back(buffers);
    }

    #[test]
    fn a_steady_state_allocates_nothing() {
        let mut pool = Pool::new(64);
        let mut in_use = VecDeque::new();
        let mut made = 0;
        for round in 0..10_000usize {
            let bytes = 1 + round * 7919 % (3 * PIECE_BYTES);
            let mut buffers = pool.lend(bytes, 16);
            in_use.push_back(fill(&mut buffers, bytes));
            pool.give_back(buffers);
            if in_use.len() > 4 {
                in_use.pop_front();
            }
            if round == 100 {
                made = pool.pieces_made();
            }
        }
        assert_eq!(pool.pieces_made(), made);
        assert!(made < 32, "{made} pieces");
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut pool = Pool::new(2);
        let many: Vec<_> = (0..10).map(|_| pool.lend(1, 1)).collect();
        many.into_iter().for_each(|buffers| pool.give_back(buffers));
        assert_eq!(pool.ready.len(), 2);
        let mut pinned = Vec::new();
        for _ in 0..10 {
            let mut buffers = pool.lend(1, 1);
            pinned.push(fill(&mut buffers, PIECE_BYTES));
            pool.give_back(buffers);
        }
        assert_eq!(pool.exhausted.len(), 2);
        assert_eq!(pool.lent(), 0);
    }

    #[test]
    fn cold_buffers_are_bounded_and_used_again() {
        let mut pool = Pool::new(4);
        let mut lent: Vec<_> = (0..COLD_BUFFERS_MAX)
            .map(|_| pool.lend_for_read(COLD_READ_BYTES_MAX))
            .collect();
        assert!(lent.iter().all(|b| b.capacity() == COLD_READ_BYTES_MAX));
        let small = pool.lend_for_read(COLD_READ_BYTES_MAX);
        assert_eq!(small.capacity(), PIECE_BYTES);
        pool.give_back_read(small, false);

        let mut one = lent.pop().unwrap();
        one.resize(COLD_READ_BYTES_MAX, 1);
        let sending = one.split().freeze();
        pool.give_back_read(one, true);
        assert_eq!(
            pool.lend_for_read(COLD_READ_BYTES_MAX).capacity(),
            PIECE_BYTES
        );
        drop(sending);
        assert_eq!(
            pool.lend_for_read(COLD_READ_BYTES_MAX).capacity(),
            COLD_READ_BYTES_MAX
        );
    }
}
