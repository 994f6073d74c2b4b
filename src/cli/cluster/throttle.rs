//! What moves may take of the brokers' network (KIP-73): a rate for each broker, and the replicas for which it holds.
//! Throttles that were not set for moves are left alone.

use super::plan::Move;
use crate::client::{Client, Part, To, accepted};
use crate::failure::Failure;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::types::NodeId;
use millstream_client::internal::resource::{BROKER, TOPIC};
use millstream_client::internal::{ConfigChange, Reassignment};

/// Sources of a value that was set on the topic or the broker itself.
const SET_ON_ITSELF: [i8; 2] = [1, 2];

/// Of a broker: bytes a second that it sends to followers, and that it fetches from leaders.
const RATES: [&str; 2] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
];
/// Of a topic: the replicas for which the rates hold, where they are read and where they are written.
const READ: &str = "leader.replication.throttled.replicas";
const WRITTEN: &str = "follower.replication.throttled.replicas";

/// A property to set, or to delete.
type Change = (&'static str, Option<String>);

/// Properties of a topic or a broker, by its kind and name.
type Resource<T> = (i8, String, T);

/// The throttle of some moves.
pub(super) struct Throttle<'a> {
    /// Bytes a second.
    pub(super) rate: u64,
    pub(super) moves: &'a [Move],
}

/// What was set for moves, and is taken back when they have ended.
#[derive(Default)]
pub(super) struct Limits(Vec<Resource<Vec<Change>>>);

impl Throttle<'_> {
    /// Sets it: before the moves begin. One that is there already is somebody else's, who may want to keep it.
    pub(super) fn set(&self, client: &mut Client) -> Result<Limits, Failure> {
        let resources = self.resources(&client.brokers()?);
        for (kind, name, changes) in &resources {
            let names: Vec<&'static str> = changes.iter().map(|(name, _)| *name).collect();
            let found = own(client, home(*kind, name), *kind, &[name], &names)?;
            if let Some((_, _, values)) = found.first() {
                let kind = if *kind == BROKER { "broker" } else { "topic" };
                let (property, value) = values.first_key_value().expect("it has some");
                let why = format!("{kind} {name} has a throttle already: {property}={value}");
                let advice = format!(
                    "take it away with `millstream configs alter {kind} {name} --delete {property}`, or leave --throttle out"
                );
                return Err(Failure::new(why).advise(advice));
            }
        }
        let limits = resources.iter().map(|(kind, name, changes)| {
            let deleted = changes.iter().map(|(name, _)| (*name, None));
            (*kind, name.clone(), deleted.collect())
        });
        let limits = Limits(limits.collect());
        if let Err(failure) = alter(client, &resources) {
            limits.lift(client)?;
            return Err(failure);
        }
        Ok(limits)
    }

    fn resources(&self, live: &[NodeId]) -> Vec<Resource<Vec<Change>>> {
        let mut resources = Vec::new();
        let copies = { self.moves.iter() }.filter(|it| it.adding().next().is_some());
        let brokers: SortedSet<i32> = copies
            .flat_map(|it| it.from.iter().chain(&it.to))
            .copied()
            .collect();
        // One that is down has nothing to throttle, and takes no settings.
        for id in brokers.iter().filter(|id| live.contains(&NodeId(**id))) {
            let rates = RATES.map(|name| (name, Some(self.rate.to_string())));
            resources.push((BROKER, id.to_string(), rates.to_vec()));
        }
        for (topic, (read, written)) in self.replicas() {
            let lists = [
                (READ, Some(read.join(","))),
                (WRITTEN, Some(written.join(","))),
            ];
            resources.push((TOPIC, topic.to_owned(), lists.to_vec()));
        }
        resources
    }

    /// The replicas that are read and written, by topic, as `partition:broker`.
    fn replicas(&self) -> SortedMap<&str, (Vec<String>, Vec<String>)> {
        let mut replicas: SortedMap<&str, (Vec<String>, Vec<String>)> = SortedMap::new();
        for it in { self.moves.iter() }.filter(|it| it.adding().next().is_some()) {
            let (topic, index) = &it.part;
            let (read, written) = replicas.entry(topic).or_default();
            read.extend(it.from.iter().map(|id| format!("{index}:{id}")));
            written.extend(it.adding().map(|id| format!("{index}:{id}")));
        }
        replicas
    }
}

impl Limits {
    /// What was set for the moves that are under way, here or by Kafka's tool. Of the topics in `ended` all moves may
    /// have ended.
    pub(super) fn of(
        client: &mut Client,
        moving: &SortedMap<Part, Reassignment>,
        ended: &[String],
    ) -> Result<Limits, Failure> {
        let topics = moving.keys().map(|(topic, _)| topic).chain(ended);
        let topics: SortedSet<&String> = topics.collect();
        let topics: Vec<&String> = topics.into_iter().collect();
        let (mut limits, mut brokers) = (Vec::new(), SortedSet::new());
        for (_, topic, lists) in own(client, To::Any, TOPIC, &topics, &[READ, WRITTEN])? {
            let of_topic = moving.iter().filter(|((name, _), _)| *name == topic);
            let of_topic = of_topic.map(|((_, index), it)| (*index, it));
            let Some(named) = brokers_of_moves(&lists, of_topic) else {
                continue;
            };
            brokers.extend(named);
            limits.push((TOPIC, topic, vec![(READ, None), (WRITTEN, None)]));
        }
        for id in client.brokers()? {
            if !brokers.contains(&id.0) {
                continue;
            }
            for (_, name, rates) in own(client, To::Node(id), BROKER, &[&id.to_string()], &RATES)? {
                // Moves have one rate for both ways.
                if rates.get(RATES[0]) == rates.get(RATES[1]) {
                    let rates = RATES.map(|name| (name, None));
                    limits.push((BROKER, name, rates.to_vec()));
                }
            }
        }
        Ok(Limits(limits))
    }

    /// Takes it back.
    pub(super) fn lift(&self, client: &mut Client) -> Result<(), Failure> {
        alter(client, &self.0)
    }
}

/// The brokers for which a topic's lists throttle these moves; nothing if they were not set for moves: then they are
/// `*`, or lack replicas that are read or written.
fn brokers_of_moves<'a>(
    lists: &SortedMap<&'static str, String>,
    moving: impl Iterator<Item = (i32, &'a Reassignment)>,
) -> Option<SortedSet<i32>> {
    let list = |name| -> Option<SortedSet<(i32, i32)>> {
        let replicas = lists.get(name)?.split(',').map(|replica| {
            let (partition, broker) = replica.trim().split_once(':')?;
            Some((partition.parse().ok()?, broker.parse().ok()?))
        });
        replicas.collect()
    };
    let (read, written) = (list(READ)?, list(WRITTEN)?);
    let mut copied = moving.filter(|(_, it)| !it.adding.is_empty());
    let names_all = copied.all(|(index, it)| {
        { it.from.iter() }.all(|id| read.contains(&(index, *id))) && { it.adding.iter() }
            .all(|id| written.contains(&(index, *id)))
    });
    let brokers = read.iter().chain(&written).map(|(_, broker)| *broker);
    names_all.then(|| brokers.collect())
}

/// Which of these have some of the properties themselves, with their values.
fn own(
    client: &mut Client,
    to: To,
    kind: i8,
    names: &[&String],
    properties: &[&'static str],
) -> Result<Vec<Resource<SortedMap<&'static str, String>>>, Failure> {
    let described =
        client.describe_configs(to, kind, names, Some(properties), Default::default())?;
    let found = described.into_iter().filter_map(|(name, result)| {
        let own = { result.value.iter() }.filter(|it| SET_ON_ITSELF.contains(&it.config_source));
        let own = own.filter_map(|it| {
            let name = properties.iter().find(|name| ***name == *it.name)?;
            let value = it.value.as_deref().filter(|value| !value.is_empty())?;
            Some((*name, value.to_owned()))
        });
        let own: SortedMap<&'static str, String> = own.collect();
        (!own.is_empty()).then_some((kind, name, own))
    });
    Ok(found.collect())
}

/// Who tells and takes the settings of something: a broker its own.
fn home(kind: i8, name: &str) -> To {
    let id = (kind == BROKER).then(|| name.parse().ok()).flatten();
    id.map_or(To::Controller, |id| To::Node(NodeId(id)))
}

fn alter(client: &mut Client, resources: &[Resource<Vec<Change>>]) -> Result<(), Failure> {
    for (kind, name, changes) in resources {
        let changes = changes.iter().map(|(name, value)| {
            let change = value.as_deref().map(ConfigChange::Set);
            (*name, change.unwrap_or(ConfigChange::Delete))
        });
        let changes: Vec<_> = changes.collect();
        let result = client.alter_configs(home(*kind, name), *kind, name, &changes, false)?;
        accepted(result, &format!("the throttle of '{name}'"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_throttled_where_they_are_read_and_written() {
        let moves = [(0, [1, 2], [1, 4]), (1, [2, 3], [4, 3])].map(|(index, from, to)| Move {
            part: ("orders".to_owned(), index),
            from: from.to_vec(),
            to: to.to_vec(),
        });
        let throttle = Throttle {
            rate: 1,
            moves: &moves,
        };
        let replicas = throttle.replicas();
        let (read, written) = &replicas["orders"];
        assert_eq!(read.join(","), "0:1,0:2,1:2,1:3");
        assert_eq!(written.join(","), "0:4,1:4");
    }

    #[test]
    fn a_throttle_is_that_of_moves_if_it_names_their_replicas() {
        let moving = |from: &[i32], adding: &[i32]| Reassignment {
            from: from.to_vec(),
            adding: adding.to_vec(),
        };
        let brokers = |read: &str, written: &str, moving: &[Reassignment]| {
            let lists = [(READ, read), (WRITTEN, written)];
            let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
            let lists = lists.map(|(name, list)| (name, list.to_owned())).collect();
            let brokers = brokers_of_moves(&lists, (0..).zip(moving));
            brokers.map(|it| it.into_iter().collect::<Vec<i32>>())
        };
        let moves = [moving(&[1, 2], &[4]), moving(&[3], &[])];
        let all = Some(vec![1, 2, 4]);
        assert_eq!(brokers("0:1,0:2", "0:4", &moves), all);
        // Another partition's move has ended.
        assert_eq!(brokers("0:1,0:2,5:1", "0:4,5:2", &moves), all);
        assert_eq!(brokers("0:1,0:2", "0:4", &[]), all);
        for (read, written) in [
            ("*", "*"),
            ("0:1", "0:4"),
            ("0:1,0:2", ""),
            ("0:1,0:2", "0:3"),
        ] {
            assert_eq!(brokers(read, written, &moves), None, "{read} {written}");
        }
    }
}
