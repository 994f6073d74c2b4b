//! Measures how long a connection spends on frames that have arrived in part. A peer sends a frame as a whole, so that is
//! time in which the network holds bytes back.

/// A TLS record begins with its type, two bytes of version and two of length.
const RECORD_HEADER_BYTES: u8 = 5;
const RECORD_LENGTH_AT: u8 = 3;

#[derive(Default)]
pub(super) struct TransferTime {
    total_us: u64,
    /// The last receive, if it has left a frame incomplete.
    since_us: Option<u64>,
    /// How much of the current TLS record's header has arrived, and how much of its body has not. A small frame shows no
    /// plaintext until all of it is there.
    header_bytes: u8,
    missing_bytes: usize,
}

impl TransferTime {
    pub(super) fn total_us(&self) -> u64 {
        self.total_us
    }

    /// A receive has been handled.
    #[inline]
    pub(super) fn on_receive(&mut self, now_us: u64, is_within_frame: bool) {
        if let Some(since_us) = self.since_us {
            self.total_us += now_us.saturating_sub(since_us);
        }
        self.since_us = (is_within_frame || self.header_bytes > 0).then_some(now_us);
    }

    /// The time since the last receive does not count, because the socket was not read.
    pub(super) fn skip(&mut self) {
        self.since_us = None;
    }

    /// Follows the boundaries of the TLS records.
    pub(super) fn on_ciphertext(&mut self, mut bytes: &[u8]) {
        while let Some((&first, rest)) = bytes.split_first() {
            if self.header_bytes < RECORD_HEADER_BYTES {
                if self.header_bytes >= RECORD_LENGTH_AT {
                    self.missing_bytes = self.missing_bytes << 8 | usize::from(first);
                }
                (self.header_bytes, bytes) = (self.header_bytes + 1, rest);
            } else {
                let count = self.missing_bytes.min(bytes.len());
                (self.missing_bytes, bytes) = (self.missing_bytes - count, &bytes[count..]);
            }
            if (self.header_bytes, self.missing_bytes) == (RECORD_HEADER_BYTES, 0) {
                self.header_bytes = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_within_a_frame_or_a_tls_record_counts() {
        let records = [&[23, 3, 3, 1, 0][..], &[9; 256]].concat().repeat(2);
        for cut in 0..=records.len() {
            let mut time = TransferTime::default();
            for (now_us, bytes) in [(10, &records[..cut]), (17, &records[cut..]), (90, &[][..])] {
                time.on_ciphertext(bytes);
                time.on_receive(now_us, false);
            }
            assert_eq!(time.total_us(), if cut % 261 == 0 { 0 } else { 7 }, "{cut}");
        }
    }
}
