//! Whether a read is served, verified first or refused.
//!
//! Records go from the file to the socket unread. A follower that catches up gets only verified batches, because it could
//! not tell a wrong base offset from a gap. Consumers check CRCs themselves (`suspects`).

use super::Integrity;
use crate::types::Offset;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reader {
    /// A client, or a coordinator of this broker.
    Consumer,
    /// With `is_repeated`, it asks for these records again, perhaps because it has rejected them.
    Follower { is_repeated: bool },
    /// A replica that repairs its own log.
    Repair,
}

/// How far a look-up has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Read {
    /// It has found batches in `segment`. With `begins_late`, they begin after `offset` in a log that has no gaps.
    Batches {
        offset: Offset,
        segment: Offset,
        begins_late: bool,
    },
    /// It has passed the last batch of that closed segment.
    PastEnd { segment: Offset },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    Serve,
    /// The batches are verified first, or the segment whose end was passed.
    Verify,
    /// The wanted offset is in a gap that other replicas are being asked about.
    Refuse,
}

impl Integrity<'_> {
    #[inline(always)]
    pub(crate) fn admit(self, reader: Reader, read: Read) -> Admission {
        match (read, reader) {
            // The replica that is being repaired would take the gap for compaction.
            (
                Read::Batches {
                    offset, segment, ..
                },
                Reader::Repair,
            ) if self.has_passed_gap(offset, segment) => Admission::Refuse,
            (
                Read::Batches {
                    begins_late: true, ..
                },
                _,
            )
            | (Read::Batches { .. }, Reader::Repair) => Admission::Verify,
            (Read::Batches { offset, .. }, Reader::Follower { is_repeated })
                if is_repeated || offset < self.log.high_watermark() =>
            {
                Admission::Verify
            }
            (Read::Batches { .. }, _) | (Read::PastEnd { .. }, Reader::Repair) => Admission::Serve,
            (Read::PastEnd { segment }, _) => self.admit_past_end(segment),
        }
    }

    fn admit_past_end(self, segment: Offset) -> Admission {
        if !self.suspects_gap_behind(segment) {
            Admission::Serve
        } else if self.is_gap_known(segment) {
            Admission::Refuse
        } else {
            Admission::Verify
        }
    }
}
