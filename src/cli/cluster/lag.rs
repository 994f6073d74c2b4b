//! How far replicas are behind their leaders. Every broker is asked for its own logs, the leaders first: records that
//! arrive meanwhile are not counted as lag. What a broker does not tell stays unknown.

use crate::client::{At, Client, Part, Parts, To, TopicState};
use crate::failure::Failure;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::sys::clock;
use millstream::types::{NodeId, Offset};
use millstream_client::Error;
use millstream_client::internal::{AdminClient, Visibility};
use std::thread;

/// A partition's log on a broker.
pub(super) type Replica = (Part, NodeId);

/// What a replica lacks of its leader's log.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Lag {
    pub(super) records: Option<i64>,
    pub(super) bytes: Option<i64>,
    /// The age of the oldest record that it lacks.
    pub(super) ms: Option<i64>,
}

impl Lag {
    pub(super) const NONE: Lag = Lag {
        records: Some(0),
        bytes: Some(0),
        ms: Some(0),
    };

    /// The age for programs.
    pub(super) fn seconds(self) -> Option<f64> {
        self.ms.map(|ms| ms as f64 / 1e3)
    }

    /// Of several replicas: the sums, and the largest age. Unknown as soon as one of them is.
    pub(super) fn and(self, other: Lag) -> Lag {
        Lag {
            records: self.records.zip(other.records).map(|(a, b)| a + b),
            bytes: self.bytes.zip(other.bytes).map(|(a, b)| a + b),
            ms: self.ms.zip(other.ms).map(|(a, b)| a.max(b)),
        }
    }
}

/// The lag of all replicas of some topics.
pub(super) struct Lags {
    replicas: SortedMap<Replica, Lag>,
    /// Live brokers that did not answer.
    pub(super) silent: SortedSet<NodeId>,
}

impl Lags {
    /// Asks the brokers.
    pub(super) fn of(client: &mut Client, topics: &[TopicState]) -> Result<Lags, Failure> {
        let mut survey = Survey {
            live: client.brokers()?,
            client,
            silent: SortedSet::new(),
        };
        let (mut leaders, mut followers) = (Vec::new(), Vec::new());
        for (part, leader, replica) in replicas(topics) {
            match leader == Some(replica) {
                true => leaders.push((part, replica)),
                false if leader.is_some() => followers.push((part, replica)),
                false => {}
            }
        }
        // A partition that nobody else has lags behind nobody.
        let followed: SortedSet<&Part> = followers.iter().map(|(part, _)| part).collect();
        let alone = |(part, _): &Replica| !followed.contains(part);
        let asked: Vec<Replica> = { leaders.iter() }
            .filter(|it| !alone(it))
            .cloned()
            .collect();
        let ends: SortedMap<Part, i64> = survey
            .offsets(&asked, At::Latest)
            .into_iter()
            .map(|((part, _), end)| (part, end))
            .collect();
        let own_ends = survey.offsets(&followers, At::Latest);
        let mut lags: SortedMap<Replica, Lag> = { leaders.iter() }
            .map(|leader| (leader.clone(), Lag::NONE))
            .collect();
        let mut behind = Vec::new();
        for follower in followers {
            let (end, own_end) = (ends.get(&follower.0), own_ends.get(&follower));
            let lag = match end.zip(own_end) {
                None => Lag::default(),
                Some((end, own_end)) if own_end >= end => Lag::NONE,
                Some((end, own_end)) => {
                    behind.push((follower.clone(), Offset(*own_end)));
                    Lag {
                        records: Some(end - own_end),
                        ..Lag::default()
                    }
                }
            };
            lags.insert(follower, lag);
        }
        if !behind.is_empty() {
            survey.measure(topics, &behind, &mut lags)?;
        }
        Ok(Lags {
            replicas: lags,
            silent: survey.silent,
        })
    }

    /// One replica's; unknown if nobody leads the partition.
    pub(super) fn get(&self, replica: &Replica) -> Lag {
        self.replicas.get(replica).copied().unwrap_or_default()
    }
}

/// Every replica with its partition's leader.
fn replicas(topics: &[TopicState]) -> impl Iterator<Item = (Part, Option<NodeId>, NodeId)> {
    topics.iter().flat_map(|topic| {
        topic.partitions.iter().flat_map(|partition| {
            let part = topic.part(partition.index);
            let replicas = partition.replicas.iter();
            replicas.map(move |id| (part.clone(), partition.leader, NodeId(*id)))
        })
    })
}

/// Bytes of the logs that a broker has of these partitions.
pub(super) fn sizes_at(
    client: &mut AdminClient,
    broker: NodeId,
    parts: &Parts,
) -> Result<Vec<(Part, i64)>, Error> {
    let dirs = client
        .describe_log_dirs(To::Node(broker), Some(parts))?
        .value;
    let sizes = dirs.iter().flat_map(|dir| dir.sizes());
    let sizes = sizes.map(|(topic, index, bytes)| ((topic.to_owned(), index), bytes));
    Ok(sizes.collect())
}

/// Questions to all brokers at once.
struct Survey<'a> {
    client: &'a mut Client,
    live: Vec<NodeId>,
    silent: SortedSet<NodeId>,
}

impl Survey<'_> {
    /// Asks each broker for its own replicas, side by side. One that does not answer is not asked again.
    fn ask<T: Send>(
        &mut self,
        replicas: &[Replica],
        ask: impl Fn(&mut AdminClient, NodeId, &Parts) -> Result<Vec<(Part, T)>, Error> + Sync,
    ) -> SortedMap<Replica, T> {
        let mut by_broker: SortedMap<NodeId, Parts> = SortedMap::new();
        for ((topic, index), broker) in replicas {
            if self.live.contains(broker) && !self.silent.contains(broker) {
                let parts = by_broker.entry(*broker).or_default();
                parts.entry(topic.clone()).or_default().push(*index);
            }
        }
        let (client, ask) = (&*self.client, &ask);
        let answers = thread::scope(|scope| {
            let asked = by_broker.iter().map(|(broker, parts)| {
                let mut own = client.aside();
                (*broker, scope.spawn(move || ask(&mut own, *broker, parts)))
            });
            let asked: Vec<_> = asked.collect();
            let answers = asked.into_iter().map(|(broker, thread)| {
                let answer = thread.join().expect("a question does not panic");
                (broker, answer)
            });
            answers.collect::<Vec<_>>()
        });
        let mut found = SortedMap::new();
        for (broker, answer) in answers {
            match answer {
                Ok(parts) => {
                    found.extend(parts.into_iter().map(|(part, it)| ((part, broker), it)));
                }
                Err(_) => {
                    self.silent.insert(broker);
                }
            }
        }
        found
    }

    /// One end of each log.
    fn offsets(&mut self, replicas: &[Replica], at: At) -> SortedMap<Replica, i64> {
        self.ask(replicas, |client, broker, parts| {
            let wanted = parts.iter().flat_map(|(name, indexes)| {
                indexes.iter().map(move |index| (name.as_str(), *index, at))
            });
            let (wanted, timeout_ms) = (Vec::from_iter(wanted), client.timeout_ms());
            let found =
                client.list_offsets(To::Node(broker), &wanted, Visibility::OwnLog, timeout_ms)?;
            let told = found
                .into_iter()
                .filter_map(|(part, it)| Some((part, it.ok()?.offset?.0)));
            Ok(told.collect())
        })
    }

    /// Bytes of each log's segments.
    fn sizes(&mut self, replicas: &[Replica]) -> SortedMap<Replica, i64> {
        self.ask(replicas, sizes_at)
    }

    /// Adds bytes and age to the lag of followers, which end there. Sizes are compared only where both logs begin at
    /// the same offset and nothing is compacted; else they do not tell what is missing.
    fn measure(
        &mut self,
        topics: &[TopicState],
        behind: &[(Replica, Offset)],
        lags: &mut SortedMap<Replica, Lag>,
    ) -> Result<(), Failure> {
        let topic = |name: &str| { topics.iter() }.find(|it| it.name == name);
        let leader_of = |(name, index): &Part| topic(name)?.get(*index)?.leader;
        let mut both: SortedSet<Replica> = SortedSet::new();
        let mut names: SortedSet<&str> = SortedSet::new();
        for (follower, _) in behind {
            let leader = leader_of(&follower.0).map(|leader| (follower.0.clone(), leader));
            both.extend([follower.clone()].into_iter().chain(leader));
            names.insert(&follower.0.0);
        }
        let both: Vec<Replica> = both.into_iter().collect();
        let names: Vec<&str> = names.into_iter().collect();
        let policies = self.client.topic_settings(&names, &["cleanup.policy"])?;
        let (starts, sizes) = (self.offsets(&both, At::Earliest), self.sizes(&both));
        for (follower, _) in behind {
            let name = &follower.0.0;
            let leader = leader_of(&follower.0).map(|leader| (follower.0.clone(), leader));
            let leader = leader.as_ref();
            let start = leader.and_then(|leader| starts.get(leader));
            let deletes_only = policies
                .get(name)
                .and_then(|it| it.get("cleanup.policy"))
                .is_some_and(|policy| !policy.contains("compact"));
            if deletes_only && start.is_some() && start == starts.get(follower) {
                let size = leader.and_then(|leader| sizes.get(leader));
                let missing = size.zip(sizes.get(follower)).map(|(all, own)| all - own);
                let lag = lags.entry(follower.clone()).or_default();
                lag.bytes = missing.filter(|bytes| *bytes >= 0);
            }
        }
        // One question has one offset for each partition, so the followers of a partition take turns.
        let mut left: Vec<&(Replica, Offset)> = behind.iter().collect();
        while !left.is_empty() {
            let mut wanted: SortedMap<&str, SortedMap<i32, (Offset, NodeId)>> = SortedMap::new();
            left.retain(|(((name, index), broker), end)| {
                let of_topic = wanted.entry(name).or_default();
                let is_taken = of_topic.contains_key(index);
                if !is_taken {
                    of_topic.insert(*index, (*end, *broker));
                }
                is_taken
            });
            for (name, followers) in wanted {
                let ends = followers.iter().map(|(index, (end, _))| (*index, *end));
                // A leader that does not answer leaves the age unknown.
                let times = topic(name).map(|it| self.client.times(it, &ends.collect()));
                let now = clock().wall;
                for (index, written) in times.and_then(Result::ok).unwrap_or_default() {
                    let follower = ((name.to_owned(), index), followers[&index].1);
                    lags.entry(follower).or_default().ms = Some((now.0 - written.0).max(0));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_of_several_replicas_is_known_if_that_of_each_is() {
        let one = Lag {
            records: Some(5),
            bytes: None,
            ms: Some(70),
        };
        let sum = Lag {
            records: Some(5),
            bytes: None,
            ms: Some(70),
        };
        assert_eq!(one.and(Lag::NONE), sum);
        let other = Lag {
            records: Some(2),
            bytes: Some(9),
            ms: Some(90),
        };
        let sum = Lag {
            records: Some(7),
            bytes: None,
            ms: Some(90),
        };
        assert_eq!(one.and(other), sum);
        assert_eq!(other.and(Lag::default()), Lag::default());
    }
}
