//! How far replicas are behind their leaders. Every broker is asked for its own logs, the leaders first: records that
//! arrive meanwhile are not counted as lag. What a broker does not tell stays unknown.

use crate::client::{At, Client, Part, Parts, Snapshot, To};
use crate::failure::Failure;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::sys::clock;
use millstream::types::{NodeId, Offset};
use millstream_client::Error;
use millstream_client::internal::{AdminClient, OffsetLookup, Source, Visibility, in_parallel};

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
    pub(super) fn of(client: &mut Client, snapshot: &mut Snapshot) -> Result<Lags, Failure> {
        let mut survey = Survey {
            live: snapshot.brokers.keys().copied().collect(),
            client,
            silent: SortedSet::new(),
        };
        let (mut leaders, mut followers) = (Vec::new(), Vec::new());
        for (topic, partition) in snapshot.partitions().filter(|(_, it)| !it.is_offline()) {
            for &id in &partition.replicas {
                let replica = (topic.part(partition.index), NodeId(id));
                match partition.leader == Some(NodeId(id)) {
                    true => leaders.push(replica),
                    false => followers.push(replica),
                }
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
            survey.measure(snapshot, &behind, &mut lags)?;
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

/// Questions to all brokers at once.
struct Survey<'a> {
    client: &'a mut Client,
    live: Vec<NodeId>,
    silent: SortedSet<NodeId>,
}

impl Source for Survey<'_> {
    fn query_any<T>(
        &mut self,
        query: impl Fn(&mut AdminClient) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.client.query_any(query)
    }

    /// Each request has a connection of its own. A broker that does not respond is not queried again.
    fn query_brokers<W: Sync, T: Send>(
        &mut self,
        mut requests: Vec<(i32, W)>,
        query: impl Fn(&mut AdminClient, To, &W) -> Result<T, Error> + Sync,
    ) -> Vec<(i32, Result<T, Error>)> {
        let responds = |node| self.live.contains(&node) && !self.silent.contains(&node);
        requests.retain(|(node, _)| responds(NodeId(*node)));
        let client: &AdminClient = self.client;
        let results = in_parallel(&requests, |(node, request)| {
            (
                *node,
                query(&mut client.aside(), To::Node(NodeId(*node)), request),
            )
        });
        for (node, result) in &results {
            if result.as_ref().is_err_and(|error| error.code().is_none()) {
                self.silent.insert(NodeId(*node));
            }
        }
        results
    }
}

impl Survey<'_> {
    /// One end of each log.
    fn offsets(&mut self, replicas: &[Replica], at: At) -> SortedMap<Replica, i64> {
        let lookup = OffsetLookup {
            visibility: Visibility::OwnLog,
            partitions_per_request: usize::MAX,
            remote_timeout_ms: self.client.timeout_ms(),
        };
        let wanted = replicas
            .iter()
            .map(|((topic, index), node)| (node.0, (&**topic, *index, at)));
        let mut offsets = SortedMap::new();
        for (node, found) in lookup.run(self, wanted) {
            let found = found.into_iter().flatten();
            offsets.extend(
                found.filter_map(|(part, it)| Some(((part, NodeId(node)), it.ok()?.offset?.0))),
            );
        }
        offsets
    }

    /// Bytes of each log's segments.
    fn sizes(&mut self, snapshot: &mut Snapshot, replicas: &[Replica]) -> SortedMap<Replica, i64> {
        let mut by_broker: SortedMap<i32, Parts> = SortedMap::new();
        for ((topic, index), broker) in replicas {
            let parts = by_broker.entry(broker.0).or_default();
            parts.entry(topic.clone()).or_default().push(*index);
        }
        snapshot.load_log_dirs(
            self,
            by_broker.iter().map(|(node, parts)| (*node, Some(parts))),
        );
        let sizes = snapshot.replica_sizes();
        sizes
            .map(|(node, topic, index, bytes)| (((topic.to_owned(), index), NodeId(node)), bytes))
            .collect()
    }

    /// Adds bytes and age to the lag of followers, which end there. Sizes are compared only where both logs begin at
    /// the same offset and nothing is compacted; else they do not tell what is missing.
    fn measure(
        &mut self,
        snapshot: &mut Snapshot,
        behind: &[(Replica, Offset)],
        lags: &mut SortedMap<Replica, Lag>,
    ) -> Result<(), Failure> {
        let mut both: SortedSet<Replica> = SortedSet::new();
        let mut names: SortedSet<&str> = SortedSet::new();
        for (follower, _) in behind {
            both.insert(follower.clone());
            both.extend(leader_of(snapshot, follower));
            names.insert(&follower.0.0);
        }
        let both: Vec<Replica> = both.into_iter().collect();
        let names: Vec<&str> = names.into_iter().collect();
        self.client
            .load_topic_config(snapshot, &names, "cleanup.policy")?;
        let (starts, sizes) = (
            self.offsets(&both, At::Earliest),
            self.sizes(snapshot, &both),
        );
        for (follower, _) in behind {
            let name = &follower.0.0;
            let leader = leader_of(snapshot, follower);
            let leader = leader.as_ref();
            let start = leader.and_then(|leader| starts.get(leader));
            let deletes_only = snapshot
                .topic_config(name, "cleanup.policy")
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
                let topic = snapshot.topics.get(name);
                let times = topic.map(|it| self.client.times(it, &ends.collect()));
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

fn leader_of(snapshot: &Snapshot, (part, _): &Replica) -> Option<Replica> {
    Some((part.clone(), NodeId(snapshot.leader(&part.0, part.1)?)))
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
