//! From a topology and the cluster's topics to the partition counts of the internal topics and the number of tasks.
//!
//! The counts must be the ones that Kafka derives: either coordinator checks the topics that the other has created.

use super::memory;
use super::validate::TASK_INPUTS_MAX;
use crate::cost::BATCH_ENTRIES_MAX;
use crate::group::request::Refusal;
use crate::metadata::{Image, NewTopic, java_hash};
use crate::sorted::{SortedMap, SortedSet};
use crate::wire::ErrorCode;
use millstream_formats::internal::{
    ColdSort, StreamsStatus, StreamsSubtopology, StreamsTopicInfo, StreamsTopology, Text,
};
use std::fmt::Display;
use std::sync::Arc;

/// How many topics a status names.
const NAMED_MAX: usize = 3;

/// A group's topology.
#[derive(Debug)]
pub(super) struct Topology {
    pub(super) epoch: i32,
    /// In the order in which Kafka visits them.
    pub(super) subtopologies: Vec<StreamsSubtopology>,
    /// The subtopology that reads each input topic.
    pub(super) readers: SortedMap<Text, Text>,
    /// The input and changelog topics, of which the group's metadata hash is made.
    pub(super) required: SortedSet<Arc<str>>,
    /// Its estimated memory.
    pub(super) bytes: usize,
}

/// A topology applied to the topics that have this hash.
#[derive(Debug)]
pub(super) struct Configured {
    pub(super) hash: i64,
    pub(super) layout: Result<Layout, NotReady>,
}

/// The tasks of a topology whose topics are in order.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) subtopologies: SortedMap<Text, SubtopologyLayout>,
    /// The partition counts of the internal topics.
    pub(super) internal_topics: SortedMap<Text, i32>,
    /// The tasks of all subtopologies.
    pub(super) task_count: usize,
}

#[derive(Debug)]
pub(super) struct SubtopologyLayout {
    pub(super) tasks: i32,
    pub(super) is_stateful: bool,
    /// The input topics and their partition counts.
    pub(super) inputs: SortedMap<Text, i32>,
}

/// Why a group has no tasks.
#[derive(Debug)]
pub(super) struct NotReady {
    pub(super) status: StreamsStatus,
    /// As many of the missing internal topics as the controller creates at once.
    pub(super) to_create: Vec<NewTopic>,
}

enum Obstacle {
    NotReady(NotReady),
    Invalid(&'static str),
}

impl Obstacle {
    fn status(code: i8, detail: String) -> Obstacle {
        Obstacle::NotReady(NotReady {
            status: StreamsStatus::new(code, detail),
            to_create: Vec::new(),
        })
    }

    fn partitioning(detail: String) -> Obstacle {
        Obstacle::status(StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS, detail)
    }
}

/// The partition counts of existing topics, and the counts decided for internal ones.
struct Counts<'a> {
    image: &'a Image,
    decided: SortedMap<&'a str, i32>,
}

impl Counts<'_> {
    fn existing(&self, topic: &str) -> Option<i32> {
        Some(self.image.topic(topic)?.partitions.len() as i32)
    }

    fn of(&self, topic: &str) -> i32 {
        let decided = || self.decided.get(topic).copied();
        self.existing(topic).or_else(decided).unwrap_or(0)
    }

    /// The count that all of these topics have, if there are any.
    fn common(&self, topics: &SortedSet<&str>) -> Result<Option<i32>, Obstacle> {
        let Some(first) = topics.first() else {
            return Ok(None);
        };
        let count = self.of(first);
        match topics.iter().find(|topic| self.of(topic) != count) {
            None => Ok(Some(count)),
            Some(other) => Err(Obstacle::partitioning(format!(
                "Topics {first} and {other} must be copartitioned, but have {count} and {} partitions.",
                self.of(other)
            ))),
        }
    }
}

impl Topology {
    pub(super) fn new(topology: StreamsTopology) -> Topology {
        let mut subtopologies = topology.subtopologies;
        // Kafka keeps them in a HashMap, and the counts of some repartition topics depend on the order of its buckets.
        let buckets = (subtopologies.len() * 4).div_ceil(3);
        let buckets = buckets.next_power_of_two().max(16);
        subtopologies.cold_sort_by_cached_key(|subtopology| {
            let hash = java_hash(&subtopology.subtopology_id).cast_unsigned();
            (hash ^ (hash >> 16)) as usize % buckets
        });
        let (mut readers, mut required) = (SortedMap::new(), SortedSet::new());
        for subtopology in &subtopologies {
            for topic in subtopology.input_topics() {
                readers.insert(topic.clone(), subtopology.subtopology_id.clone());
                required.insert(topic.0.clone());
            }
            let changelogs = subtopology.state_changelog_topics.iter();
            required.extend(changelogs.map(|topic| topic.name.0.clone()));
        }
        Topology {
            epoch: topology.epoch,
            bytes: subtopologies.iter().map(memory::subtopology_bytes).sum(),
            subtopologies,
            readers,
            required,
        }
    }

    /// Whether a member's topology is this one, in any order of the subtopologies.
    pub(super) fn equals(&self, other: &StreamsTopology) -> bool {
        self.epoch == other.epoch && by_id(&self.subtopologies) == by_id(&other.subtopologies)
    }

    /// # Errors
    /// STREAMS_INVALID_TOPOLOGY if the partition count of a repartition topic does not follow from the source topics.
    pub(super) fn configure(&self, image: &Image, hash: i64) -> Result<Configured, Refusal> {
        let layout = match self.lay_out(image) {
            Ok(layout) => Ok(layout),
            Err(Obstacle::NotReady(not_ready)) => Err(not_ready),
            Err(Obstacle::Invalid(message)) => {
                return Err(Refusal::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message));
            }
        };
        Ok(Configured { hash, layout })
    }

    fn lay_out(&self, image: &Image) -> Result<Layout, Obstacle> {
        let sources = self.subtopologies.iter().flat_map(|it| &it.source_topics);
        let missing: SortedSet<&Text> = sources.filter(|it| image.topic(it).is_none()).collect();
        if !missing.is_empty() {
            return Err(Obstacle::status(
                StreamsStatus::MISSING_SOURCE_TOPICS,
                format!("Source topics are missing: {}", summarize(missing.iter())),
            ));
        }
        let mut counts = Counts {
            image,
            decided: SortedMap::new(),
        };
        counts.decided = self.repartition_counts(&counts)?;
        self.copartition(&mut counts)?;
        let mut layout = Layout::default();
        let mut internal: SortedMap<&Text, (&StreamsTopicInfo, i32)> = SortedMap::new();
        let mut task_inputs = 0_usize;
        for subtopology in &self.subtopologies {
            let inputs = subtopology.input_topics();
            let inputs: SortedMap<_, _> = inputs.map(|it| (it.clone(), counts.of(it))).collect();
            let tasks = inputs.values().copied().max().unwrap_or(0).max(0);
            layout.task_count = layout.task_count.saturating_add(tasks as usize);
            task_inputs = task_inputs.saturating_add(tasks as usize * inputs.len());
            for topic in &subtopology.repartition_source_topics {
                let count = match topic.partitions {
                    0 => counts.decided[&*topic.name],
                    fixed => fixed,
                };
                internal.insert(&topic.name, (topic, count));
            }
            let changelogs = &subtopology.state_changelog_topics;
            internal.extend(changelogs.iter().map(|topic| (&topic.name, (topic, tasks))));
            let entry = SubtopologyLayout {
                tasks,
                is_stateful: !changelogs.is_empty(),
                inputs,
            };
            let id = subtopology.subtopology_id.clone();
            layout.subtopologies.insert(id, entry);
        }
        if task_inputs > TASK_INPUTS_MAX {
            return Err(Obstacle::partitioning(format!(
                "The tasks have {task_inputs} inputs, which exceeds the limit of {TASK_INPUTS_MAX}."
            )));
        }
        let mut missing = Vec::new();
        for (name, (topic, count)) in internal {
            match counts.existing(name) {
                None => missing.push((topic, count)),
                Some(found) if found == count => {}
                Some(found) => {
                    return Err(Obstacle::partitioning(format!(
                        "Internal topic {name} has {found} partitions, but needs {count}."
                    )));
                }
            }
            layout.internal_topics.insert(name.clone(), count);
        }
        if missing.is_empty() {
            return Ok(layout);
        }
        let names = summarize(missing.iter().map(|(topic, _)| &topic.name));
        Err(Obstacle::NotReady(NotReady {
            status: StreamsStatus::new(
                StreamsStatus::MISSING_INTERNAL_TOPICS,
                format!("Internal topics are missing: {names}"),
            ),
            to_create: first_batch(&missing),
        }))
    }

    /// A repartition topic without a fixed count gets that of the widest input of the first subtopology that writes it,
    /// as far as the inputs are known when that subtopology is visited.
    fn repartition_counts<'a>(
        &'a self,
        counts: &Counts<'_>,
    ) -> Result<SortedMap<&'a str, i32>, Obstacle> {
        let mut slots: SortedMap<&str, usize> = SortedMap::new();
        let mut slot = |name: &'a Text| {
            let next = slots.len();
            *slots.entry(&**name).or_insert(next)
        };
        let mut pending = Vec::new();
        for subtopology in &self.subtopologies {
            let sources = subtopology.source_topics.iter();
            let widest = sources.filter_map(|topic| counts.existing(topic)).max();
            let inputs = subtopology.repartition_source_topics.iter();
            let inputs: Vec<usize> = inputs.map(|topic| slot(&topic.name)).collect();
            let sinks = subtopology.repartition_sink_topics.iter();
            pending.push((widest, inputs, sinks.map(&mut slot).collect::<Vec<usize>>()));
        }
        let mut decided: Vec<Option<i32>> = vec![None; slots.len()];
        for topic in self.repartition_topics().filter(|it| it.partitions != 0) {
            decided[slots[&*topic.name]] = Some(topic.partitions);
        }
        while !pending.is_empty() {
            let before = pending.len();
            pending.retain(|(widest, inputs, sinks)| {
                let count = inputs.iter().map(|it| decided[*it]).fold(*widest, Ord::max);
                for sink in sinks {
                    decided[*sink] = decided[*sink].or(count);
                }
                sinks.iter().any(|sink| decided[*sink].is_none())
            });
            if pending.len() == before {
                return Err(Obstacle::Invalid(
                    "The partition counts of the repartition topics do not follow from the source topics.",
                ));
            }
        }
        let decided = slots
            .iter()
            .map(|(name, slot)| Some((*name, decided[*slot]?)));
        decided.collect::<Option<_>>().ok_or(Obstacle::Invalid(
            "A repartition topic is read, but no subtopology writes it.",
        ))
    }

    /// Gives the repartition topics of each copartition group the count of its other topics.
    fn copartition<'a>(&'a self, counts: &mut Counts<'a>) -> Result<(), Obstacle> {
        let name = |topic: &'a StreamsTopicInfo| &*topic.name;
        let repartitioned: SortedSet<&str> = self.repartition_topics().map(name).collect();
        let fixed = self.repartition_topics().filter(|it| it.partitions != 0);
        let fixed: SortedSet<&str> = fixed.map(name).collect();
        let mut fixed_count = None;
        for subtopology in &self.subtopologies {
            for group in &subtopology.copartition_groups {
                let sources = pick(&subtopology.source_topics, &group.source_topics);
                let others = pick(
                    &subtopology.repartition_source_topics,
                    &group.repartition_source_topics,
                );
                let topics = sources.map(|topic| &**topic).chain(others.map(name));
                let (internal, external): (SortedSet<&str>, SortedSet<&str>) =
                    topics.partition(|topic| repartitioned.contains(topic));
                let mut count = counts.common(&external)?;
                if count.is_none() && !internal.is_empty() {
                    // As in Kafka, all fixed counts of the topology decide, also those outside the group.
                    if fixed_count.is_none() {
                        fixed_count = counts.common(&fixed)?;
                    }
                    count = fixed_count.or_else(|| internal.iter().map(|it| counts.of(it)).max());
                }
                let Some(count) = count else {
                    continue;
                };
                for topic in internal {
                    if fixed.contains(&topic) && counts.of(topic) != count {
                        return Err(Obstacle::partitioning(format!(
                            "Repartition topic {topic} has {} partitions, but is copartitioned with topics of {count}.",
                            counts.of(topic)
                        )));
                    }
                    counts.decided.insert(topic, count);
                }
            }
        }
        Ok(())
    }

    fn repartition_topics(&self) -> impl Iterator<Item = &StreamsTopicInfo> {
        let subtopologies = self.subtopologies.iter();
        subtopologies.flat_map(|subtopology| &subtopology.repartition_source_topics)
    }
}

pub(super) fn by_id(subtopologies: &[StreamsSubtopology]) -> SortedMap<&str, &StreamsSubtopology> {
    let subtopologies = subtopologies.iter();
    subtopologies.map(|it| (&*it.subtopology_id, it)).collect()
}

fn pick<'a, T>(list: &'a [T], indexes: &'a [i16]) -> impl Iterator<Item = &'a T> {
    let indexes = indexes.iter();
    indexes.filter_map(|index| list.get(usize::try_from(*index).ok()?))
}

/// The first topics whose metadata records fit into one batch, and at least one.
fn first_batch(missing: &[(&StreamsTopicInfo, i32)]) -> Vec<NewTopic> {
    let (mut topics, mut records) = (Vec::new(), 0);
    for (topic, partitions) in missing {
        records += 1 + partitions.unsigned_abs() as usize + topic.topic_configs.len();
        if records > BATCH_ENTRIES_MAX && !topics.is_empty() {
            break;
        }
        let configs = topic.topic_configs.iter();
        let configs =
            configs.map(|config| (config.key.to_string(), Some(config.value.to_string())));
        topics.push(NewTopic {
            name: topic.name.to_string(),
            partitions: *partitions,
            replication_factor: match topic.replication_factor {
                0 => -1,
                factor => factor,
            },
            assignments: Vec::new(),
            configs: configs.collect(),
        });
    }
    topics
}

/// The first few items, and how many more there are.
pub fn summarize(mut items: impl Iterator<Item = impl Display>) -> String {
    let named = items.by_ref().take(NAMED_MAX).map(|item| item.to_string());
    let named = named.collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
