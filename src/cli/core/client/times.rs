//! When records were written, by fetching the batch that each lies in: what every broker can be asked.

use super::{Client, Partitions, To, TopicState};
use crate::failure::Failure;
use millstream::log::{Source, time_at};
use millstream::sorted::SortedMap;
use millstream::types::{NodeId, Offset, Timestamp};
use millstream_client::internal::{FetchLimits, Wanted};
use millstream_formats::internal::Waiting;
use std::io::{self, Read};

const LIMITS: FetchLimits = FetchLimits {
    wait_ms: 0,
    bytes_max: 50 * 1024 * 1024,
    read_committed: false,
};
/// Bytes of one partition, but for its first batch: that is all that is wanted.
const PARTITION_BYTES_MAX: usize = 64 * 1024;

impl Client {
    /// When the first record at or behind each of these offsets was written. What cannot be told is left
    /// out: the offset is not in the log, a leader has moved.
    pub fn times(
        &mut self,
        topic: &TopicState,
        wanted: &SortedMap<i32, Offset>,
    ) -> Result<SortedMap<i32, Timestamp>, Failure> {
        self.look_at_batches(topic, wanted, time_in)
    }

    /// Like [`Client::times`], but for the first unconsumed record at each offset. Transaction markers do not count.
    pub fn waiting(
        &mut self,
        topic: &TopicState,
        wanted: &SortedMap<i32, Offset>,
    ) -> Result<SortedMap<i32, Waiting>, Failure> {
        self.look_at_batches(topic, wanted, Waiting::among)
    }

    fn look_at_batches<T>(
        &mut self,
        topic: &TopicState,
        wanted: &SortedMap<i32, Offset>,
        look: fn(&[u8], Offset) -> Option<T>,
    ) -> Result<SortedMap<i32, T>, Failure> {
        let mut left = wanted.clone();
        let mut found = SortedMap::new();
        // An answer has the first batch of one partition at least, and of as many as there is room for.
        loop {
            let before = left.len();
            let mut by_leader: SortedMap<NodeId, Vec<Wanted>> = SortedMap::new();
            for (index, offset) in &left {
                if let Some(leader) = topic.partition(*index)?.leader {
                    by_leader.entry(leader).or_default().push(Wanted {
                        partition: *index,
                        offset: offset.0,
                        bytes_max: PARTITION_BYTES_MAX,
                    });
                }
            }
            for (leader, wanted) in by_leader {
                let sent =
                    self.send_fetch(To::Node(leader), (&topic.name, topic.id), &wanted, LIMITS)?;
                for answer in self.receive_fetch(sent)?.0.value {
                    if !answer.error.is_none() {
                        left.remove(&answer.partition);
                    } else if !answer.bytes.is_empty()
                        && let Some(offset) = left.remove(&answer.partition)
                    {
                        found.extend(look(&answer.bytes, offset).map(|it| (answer.partition, it)));
                    }
                }
            }
            if left.is_empty() || left.len() == before {
                return Ok(found);
            }
        }
    }
}

/// When the first record at or behind `offset` in these batches was written.
fn time_in(bytes: &[u8], offset: Offset) -> Option<Timestamp> {
    let places = millstream::batch::scan(bytes).map(|(position, _)| position as u64);
    let times = places.map(|position| time_at(&Bytes(bytes), position, offset).ok().flatten());
    times.flatten().find(|time| time.0 >= 0)
}

/// What came, as a file.
struct Bytes<'a>(&'a [u8]);

impl Source for Bytes<'_> {
    fn length(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        let start = usize::try_from(position).unwrap_or(usize::MAX);
        self.0.get(start..).unwrap_or_default().read(into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream::batch::Builder;
    use millstream::types::LeaderEpoch;

    #[test]
    fn the_time_is_that_of_the_first_record_at_or_behind_the_offset() {
        let mut bytes = Vec::new();
        for base in [0, 3, 10] {
            let mut batch = Builder::new(Offset(base), LeaderEpoch(0));
            for record in base..base + 3 {
                batch.push(Timestamp(1_000 + record), None, Some(b"v"), &[]);
            }
            bytes.extend(batch.finish());
        }
        let time = |bytes: &[u8], offset| time_in(bytes, Offset(offset)).map(|it| it.0);
        assert_eq!(time(&bytes, 1), Some(1_001));
        assert_eq!(time(&bytes, 4), Some(1_004));
        assert_eq!(time(&bytes, 7), Some(1_010), "in a gap, the next");
        assert_eq!(time(&bytes, 13), None);
        // The last batch of an answer may be cut off.
        let cut = bytes.len() - 1;
        assert_eq!(time(&bytes[..cut], 4), Some(1_004));
        assert_eq!(time(&bytes[..cut], 11), None);
        assert_eq!(time(&[], 0), None);
    }
}
