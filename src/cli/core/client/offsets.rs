//! Offsets by time: one question per leader, asked again where a leader has moved.

use super::{At, Client, Deadline, OffsetAt, Partitions, To, TopicState, group_by, is_stale};
use crate::failure::Failure;
use millstream::sorted::SortedMap;
use millstream::wire::ApiKey;
use millstream_client::internal::Visibility;

impl Client {
    /// Like [`Client::offsets`], but waits up to the timeout while one of the partitions has no leader.
    pub fn await_offsets(
        &mut self,
        topic: &mut TopicState,
        wanted: &SortedMap<i32, At>,
        committed: bool,
    ) -> Result<SortedMap<i32, OffsetAt>, Failure> {
        let deadline = Deadline::after(self.timeout());
        loop {
            let found = self.offsets(topic, wanted, committed);
            let mut partitions = topic.partitions.iter();
            let is_leaderless =
                partitions.any(|it| it.leader.is_none() && wanted.contains_key(&it.index));
            if found.is_ok() || !is_leaderless || deadline.left().is_none() {
                return found;
            }
            *topic = self.topic_again(&topic.name)?;
        }
    }

    /// The offsets of these partitions at these times. With `committed`, the end is where the first
    /// undecided transaction begins.
    pub fn offsets(
        &mut self,
        topic: &mut TopicState,
        wanted: &SortedMap<i32, At>,
        committed: bool,
    ) -> Result<SortedMap<i32, OffsetAt>, Failure> {
        let deadline = Deadline::after(self.timeout());
        let mut found = SortedMap::new();
        let (visibility, timeout_ms) = (Visibility::of_consumer(committed), self.timeout_ms());
        loop {
            let left = wanted
                .iter()
                .filter(|(index, _)| !found.contains_key(*index));
            let led =
                left.map(|(&index, &at)| Ok((topic.leader(index)?, (&*topic.name, index, at))));
            let mut is_moved = false;
            for (leader, asked) in group_by(led.collect::<Result<Vec<_>, Failure>>()?) {
                let to = To::Node(leader);
                let answers = match self.list_offsets(to, &asked, visibility, timeout_ms) {
                    // The metadata names a leader that has died until it is fenced.
                    Err(error) if error.is_retriable() && deadline.left().is_some() => {
                        is_moved = true;
                        continue;
                    }
                    answers => answers?,
                };
                let asks_for_largest = asked.iter().any(|(.., at)| *at == At::MaxTimestamp);
                if asks_for_largest && self.newest(to, ApiKey::LIST_OFFSETS)? < 7 {
                    return Err(Failure::new(format!(
                        "broker {leader} is too old to find the largest timestamp"
                    )));
                }
                for ((_, index), answer) in answers {
                    match answer.result() {
                        Ok(offset) => drop(found.insert(index, offset)),
                        Err(code) if is_stale(code) && deadline.left().is_some() => is_moved = true,
                        Err(code) => {
                            let subject = format!("'{}' partition {index}", topic.name);
                            return Err(Failure::refused(&subject, code, None));
                        }
                    }
                }
            }
            match is_moved {
                true => *topic = self.topic_again(&topic.name)?,
                false if wanted.keys().all(|index| found.contains_key(index)) => return Ok(found),
                false => return Err(Failure::new("the broker left partitions out of its answer")),
            }
        }
    }
}
